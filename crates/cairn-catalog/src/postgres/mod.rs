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

mod allow_list;
mod any_name;
mod backups;
mod columns;
mod connection;
mod failover;
mod failure;
mod fast_path;
mod fence;
mod folders;
#[cfg(feature = "fuzz")]
pub mod fuzz;
mod housekeeping;
mod idle;
mod inspect;
mod locks;
mod lookups;
mod machine;
mod peek;
mod pool;
mod pooler;
mod prefetch;
mod queries;
mod reads;
mod row_cache;
mod rows;
mod schema;
mod sessions;
mod settings;
mod snapshot;
mod statements;
mod test_commits;
mod timekeeper;
mod tls;
mod upkeep;
mod writes;

pub use failover::members::{Members, Quorum, QuorumKind};
pub use machine::PostgresMachine;

pub use crate::Generations;
pub use any_name::accept_any_name;
pub use backups::{BackupReport, Backups, PendingRestore};
pub use failover::approvals::{Approvals, ApprovedTimelines};
pub use failover::cloudnativepg::{CloudNativePg, CloudNativePgSettings, CloudNativePgState, GateDriver};
pub use failover::decisions;
pub use failover::election::Divergence;
pub use failover::gate;
pub use failover::gate_report::{ReportSession, ServerLogin};
pub use failover::gate_view;
pub use failover::patroni::{ElectionSettings, EtcdUser, LeaderLockError, Patroni, PatroniSettings, etcd, key_prefix};
pub use failover::promote;
pub use failover::protection::{Blocked, Coverage, GateState, Protection};
pub use failover::server_reports::{ServerReport, ServerRole};
pub use failover::witness::{Confirmation, EarlyFailover, Witness};
pub use housekeeping::{Housekeeping, UsagePass};
pub use inspect::{InactiveSlot, Inspected, ServerAddresses, inspect, server_addresses};
pub use peek::peek_note;
pub use schema::migrate;
pub use settings::{ConnectionString, Endpoint, Failover, PostgresSettings, Primary, Replication, ServerInstance};
pub use snapshot::PostgresSnapshot;
pub use test_commits::TestCommits;
pub use tls::TlsSettings;
pub use upkeep::{HeldSnapshot, Upkeep};

/// The catalog on PostgreSQL.
pub type PostgresCatalog = crate::Catalog<PostgresMachine>;
