//! What the loss or the drain of a part of a zone would do to the data of one catalog database (ADR 50).

use cairn_replica::catalog_port::PortError;
use cairn_replica::redundancy::{Amount, Figures};
use cairn_types::ZoneIndex;

use crate::api::{StoreError, StoreResult};
use crate::store::Store;

fn unavailable(PortError(why): PortError) -> StoreError {
    StoreError::Unavailable(why)
}

impl Store {
    /// See [`cairn_replica::Replicator::figures_without`].
    pub async fn figures_without(&self, zone: ZoneIndex, volumes: Option<&[u32]>) -> StoreResult<Figures> {
        self.core.replicator.figures_without(zone, volumes).await.map_err(unavailable)
    }

    /// See [`cairn_replica::Replicator::crowded_without`].
    pub async fn crowded_without(&self, zone: ZoneIndex, volumes: &[u32], disks_left: usize) -> StoreResult<Amount> {
        self.core.replicator.crowded_without(zone, volumes, disks_left).await.map_err(unavailable)
    }

    /// See [`cairn_replica::Replicator::accept_shared_disks`].
    pub async fn accept_shared_disks(&self, server: &str, is_accepted: bool) -> StoreResult<()> {
        self.core.replicator.accept_shared_disks(server, is_accepted).await.map_err(unavailable)
    }
}
