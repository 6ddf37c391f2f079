//! Gives the verdict the states of the zones' catalogs and key shares (B16).

use std::sync::Arc;

use cairn_catalog::embedded::log::replicated::Replicated;
use cairn_catalog::embedded::log::supervisor::ZonePhase;
use cairn_catalog::embedded::machine::CatalogMachine;
use cairn_replica::redundancy::ZoneMetadata;
use cairn_types::ZoneIndex;
use cairn_types::ids::ZONE_COUNT;
use cairn_zone::CopyState;
use futures::future::BoxFuture;

use crate::master_key::ShareSupervisor;

pub(super) struct Metadata {
    pub log: Arc<Replicated<CatalogMachine>>,
    pub key_shares: Arc<ShareSupervisor>,
}

impl ZoneMetadata for Metadata {
    fn catalogs(&self) -> [CopyState; ZONE_COUNT] {
        ZoneIndex::ALL.map(|zone| match self.log.zones()[zone.get()].borrow().phase {
            ZonePhase::Voting if self.log.copies().is_corrupt(zone) => CopyState::Unverified,
            ZonePhase::Voting => CopyState::Present,
            _ => CopyState::Unavailable,
        })
    }

    fn key_shares(&self) -> BoxFuture<'_, [CopyState; ZONE_COUNT]> {
        Box::pin(self.key_shares.share_states())
    }

    fn lost_row_deleted(&self) {
        self.log.copies().retry_replacement();
    }
}
