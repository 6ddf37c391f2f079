//! The PostgreSQL backend: the same rows and the same state machine as the embedded backend, stored in SQL tables (ADR 13).
//!
//! It keeps the guarantees in the crate's documentation as follows:
//!
//! - **A command is one transaction** at READ COMMITTED. It takes its locks before it reads (`locks`), so its result still holds
//!   when it commits.
//! - **An acknowledged commit is durable**, because every connection sets and checks the settings for that (`connection`, P3).
//! - **A commit whose response is lost is resolved** from the row of its connection's lane (P2).
//! - **A query is one snapshot**, taken after the call, on a server that has recently committed a heartbeat (R1, P4).
//!   While there is none, the standbys serve it (P6, P10).

mod acked_commits;
mod allow_list;
mod cloudnativepg;
mod columns;
mod connection;
mod early_reads;
mod failure;
mod fast_path;
mod fence;
mod folders;
pub mod fuzz;
mod heartbeat;
mod idle;
mod inspect;
mod locks;
mod lookups;
mod machine;
mod major_upgrade;
mod members;
mod outage;
mod patroni;
mod pool;
mod pooler;
mod prefetch;
mod primary_monitor;
mod probes;
mod queries;
mod reads;
mod row_cache;
mod rows;
mod schema;
mod server_reports;
mod sessions;
mod settings;
mod standbys;
mod timekeeper;
mod tls;
mod upkeep;
mod writes;

pub use machine::{BackupReport, PostgresMachine};
pub use members::Quorum;

pub use crate::Generations;
pub use cloudnativepg::{CloudNativePg, CloudNativePgSettings, CloudNativePgState};
pub use inspect::{InactiveSlot, Inspected, inspect};
pub use patroni::{ElectionSettings, EtcdUser, Patroni, PatroniSettings};
pub use schema::migrate;
pub use server_reports::{ServerReport, ServerRole};
pub use settings::{ConnectionString, EarlyFailover, Endpoint, PostgresSettings, Primary, Replication, ServerInstance, Witness};
pub use tls::TlsSettings;
pub use upkeep::{HeldSnapshot, Upkeep};

/// The catalog on PostgreSQL.
pub type PostgresCatalog = crate::BackendCatalog<PostgresMachine>;
