//! Quorum writes, hedged reads, repair, scrub and garbage collection over any three zones (rules B and S).
//!
//! Zones may hang, fail, lose their data or flip bits, and gateways may stop at any step. The crate still guarantees:
//!
//! - A chunk that is handed to a commit is durable in two zones, in the incarnations that the catalog records as current (B3).
//! - A reader gets verified bytes or an error, never corrupt data or a mix of versions (B1, S4).
//! - A copy is registered either by its blob's commit or by a later commit under the session that wrote it. Otherwise it is
//!   garbage (B4).
//! - A referenced copy is never deleted before its blob is pending deletion (B5), and garbage is collected in bounded time (S2).
//! - Memory is bounded, and a slow, hung or offline zone does not slow clients down.
//!
//! | Module | Job |
//! |---|---|
//! | [`data_path`] | The writes and reads that clients wait for. |
//! | [`jobs`] | Background jobs: repair, scrub, audit, compaction, garbage collection and session renewal. |
//! | [`redundancy`] | The verdict on health, and the known losses. |
//! | [`checkpoint`] | The saved position of a long scan. |
//! | [`recovery`] | Finds lost chunks in retired contents. |
//! | [`zones`] | All zone I/O, with deadlines, circuit breakers and latency statistics. |
//! | [`replicator`] | The state that these modules share in one gateway. |
//! | [`catalog_port`] | The only interface to the catalog. |
//! | `simulation` | Deterministic tests under injected faults. |
//!
//! Decisions are separate from I/O. Modules marked "No I/O" take state and events and return actions, which a driver then
//! performs. docs/design/replication.md has the design.

pub mod catalog_port;
pub mod checkpoint;
mod corrections;
pub mod data_path;
mod hold;
pub mod jobs;
mod leaseholder;
mod losses;
pub mod previews;
pub mod recovery;
pub mod redundancy;
pub mod replicator;
mod retired;
pub mod shared_disks;
pub mod tasks;
mod volume_index;
mod writer_session;
pub mod zones;

#[cfg(test)]
mod simulation;

pub use data_path::hinted_read::HintedRead;
pub use data_path::read::{self, BlobReader, ReadError, ReadRequest};
pub use data_path::write::{BlobWriter, FinishedWrite, WriteError};
pub use hold::Hold;
pub use jobs::corrupt_copies::fuzz_saved_report;
pub use jobs::corruption_queue::CorruptionReport;
pub use jobs::session::SessionSupervisor;
pub use jobs::{audit, collector, compact, repair, scrub, session, transfer};
pub use replicator::{Replicator, ReplicatorConfig};
pub use writer_session::WriterSession;
pub use zones::{Zones, ZonesConfig};
