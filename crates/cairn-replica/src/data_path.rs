//! The writes and reads that clients wait for.
//!
//! [`write`](mod@write) and [`read`] perform the I/O. [`placement`], [`progress`], [`read_plan`] and [`sizing`] make their
//! decisions.

pub mod budget;
pub(crate) mod chunk_cache;
pub(crate) mod copy;
pub(crate) mod downloads;
mod frames;
pub(crate) mod hinted_read;
pub(crate) mod large_reads;
pub mod placement;
pub mod probe;
pub mod progress;
pub mod read;
pub mod read_plan;
pub(crate) mod read_spread;
pub(crate) mod rewrite;
pub(crate) mod shard_read;
pub mod sizing;
mod stragglers;
pub mod write;

use std::sync::Arc;

use crate::catalog_port::BlobCatalog;
use crate::replicator::{Replicator, ReplicatorConfig};
use crate::zones::Zones;

impl Replicator {
    /// Starts the replica layer. Must be called in a Tokio runtime. No session is open until [`crate::SessionSupervisor`] opens
    /// one.
    #[must_use]
    pub fn start(zones: Arc<Zones>, catalog: Arc<BlobCatalog>, config: ReplicatorConfig) -> Arc<Self> {
        let (replicator, queues) = Self::new(zones, catalog, config);
        replicator.queues.start(stragglers::registration_job(&replicator, queues.stragglers_queue));
        replicator.queues.start(stragglers::discard_job(&replicator, queues.deletes));
        replicator
    }
}
