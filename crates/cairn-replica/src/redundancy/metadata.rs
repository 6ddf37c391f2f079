//! What a read needs of each zone besides chunks: its copy of the catalog, and its shares of the master keys (B16).

use std::sync::Arc;

use cairn_mutation::{Rule, holds};
use cairn_types::ZoneIndex;
use cairn_types::ids::ZONE_COUNT;
use futures::future::BoxFuture;

use super::{Condition, CopyState};
use crate::catalog_port::PerZone;
use crate::replicator::Replicator;

/// The metadata in the zones of an embedded store. In clustered mode, PostgreSQL and the master key file hold it.
pub trait ZoneMetadata: Send + Sync {
    /// Each zone's catalog. One in which corruption was found is [`CopyState::Unverified`]. Does no I/O.
    fn catalogs(&self) -> PerZone<CopyState>;

    /// Reads each zone's shares. A zone that does not respond in time is [`CopyState::Unverified`].
    fn key_shares(&self) -> BoxFuture<'_, PerZone<CopyState>>;

    /// Reports that a lost row was deleted, so that the corrupt catalogs can be replaced now (L11).
    fn lost_row_deleted(&self);
}

/// The states that [`ZoneMetadata`] reports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MetadataCopies {
    /// Each zone's copy of the catalog.
    pub catalogs: PerZone<CopyState>,
    /// Each zone's shares of the master keys.
    pub key_shares: PerZone<CopyState>,
}

impl MetadataCopies {
    /// The condition of the rows that can be read. Any of them may be among the corrupt rows of a zone.
    pub(super) fn catalog(self) -> Condition {
        let copies = ZoneIndex::ALL.map(|zone| (zone, self.catalogs[zone.get()]));
        if holds(Rule::B16Catalog) { Condition::of(&copies, 1, None).min(Condition::AtRisk) } else { Condition::Healthy }
    }

    /// The condition of the master keys. A running gateway has the keys in memory, so they are never unreadable. An offline zone
    /// still has its share.
    pub(super) fn master_key(self) -> Condition {
        let present = self.key_shares.iter().filter(|state| **state == CopyState::Present).count();
        if present == ZONE_COUNT || !holds(Rule::B16Shares) {
            Condition::Healthy
        } else if self.key_shares.contains(&CopyState::Missing) {
            Condition::AtRisk
        } else {
            Condition::Degraded
        }
    }
}

impl Replicator {
    /// Makes the verdict cover this metadata. Only the first call has an effect.
    pub fn cover_metadata(&self, metadata: Arc<dyn ZoneMetadata>) {
        self.metadata.get_or_init(|| metadata);
    }

    /// Whether corruption was found in every copy of the catalog that is online, so that some rows may be unreadable.
    #[must_use]
    pub fn has_only_corrupt_catalogs(&self) -> bool {
        let catalogs = self.metadata.get().map(|metadata| metadata.catalogs());
        catalogs.is_some_and(|catalogs| catalogs.contains(&CopyState::Unverified) && !catalogs.contains(&CopyState::Present))
    }

    /// See [`ZoneMetadata::lost_row_deleted`].
    pub fn lost_row_deleted(&self) {
        if let Some(metadata) = self.metadata.get() {
            metadata.lost_row_deleted();
        }
    }

    pub(super) async fn metadata_copies(&self) -> Option<MetadataCopies> {
        let metadata = self.metadata.get()?;
        let key_shares = metadata.key_shares().await;
        Some(MetadataCopies { catalogs: metadata.catalogs(), key_shares })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn b16_metadata_is_classified_by_the_zones_that_have_it() {
        use Condition::{AtRisk, Degraded, Healthy};
        use CopyState::{Missing, Present, Unavailable, Unverified};
        for (states, catalog, master_key) in [
            ([Present; 3], Healthy, Healthy),
            ([Present, Present, Unavailable], Degraded, Degraded),
            ([Present, Unverified, Unverified], AtRisk, Degraded),
            ([Present, Present, Missing], Degraded, AtRisk),
            ([Unavailable; 3], AtRisk, Degraded),
        ] {
            let copies = MetadataCopies { catalogs: states, key_shares: states };
            assert_eq!((copies.catalog(), copies.master_key()), (catalog, master_key), "{states:?}");
        }
    }
}
