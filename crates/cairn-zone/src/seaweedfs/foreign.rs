//! Recognizes a copy of the catalog from before the incarnation's first volume (P8).
//!
//! An outdated catalog normally notices that the cluster lacks a recorded seal, but this copy has recorded no seal. However, a
//! volume is recorded before it gets its first chunk (L7). A chunk or a renewed seal in an unrecorded volume of the incarnation's
//! collection therefore proves that another catalog has used the cluster.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use cairn_types::SessionId;
use futures::future::BoxFuture;

use super::SeaweedZone;
use super::core::Core;
use super::format::first_key;
use super::masters::Listing;
use super::record::ClusterRecord;
use crate::ZoneError;

impl Core {
    /// The listed volumes that `record` lacks, if another catalog has used one of them.
    pub async fn foreign_volumes(&self, listing: &Listing, record: &ClusterRecord) -> Result<BTreeSet<u32>, ZoneError> {
        if self.disregards_foreign.load(Ordering::SeqCst) {
            return Ok(BTreeSet::new());
        }
        let is_unrecorded = |volume: &u32| !record.volumes.contains_key(volume) && !record.declared_lost.contains(volume);
        let unrecorded: BTreeSet<u32> = listing.volumes.keys().copied().filter(is_unrecorded).collect();
        for volume in &unrecorded {
            let has_chunks = !self.window(*volume, first_key(SessionId(0))).await?.needles.is_empty();
            if has_chunks || self.has_newer_seals(*volume).await? {
                return Ok(unrecorded);
            }
        }
        Ok(BTreeSet::new())
    }
}

impl SeaweedZone {
    /// Lets the next probe start the incarnation beside these volumes of another catalog, which must have stopped. Returns false
    /// and changes nothing if the incarnation has started.
    pub fn disregard_foreign_volumes<'a>(&'a self, volumes: &'a BTreeSet<u32>) -> BoxFuture<'a, bool> {
        Box::pin(async move {
            let core = &self.core;
            if core.record_cache.seen().record.expected().next().is_some() {
                return false;
            }
            core.disregards_foreign.store(true, Ordering::SeqCst);
            for volume in volumes {
                // Delete the volume's latest seal, so that the other catalog is refused if it returns. The first seal stays, so
                // that the other catalog can take the cluster back.
                let mut seals = core.seals_in(*volume).await.unwrap_or_default();
                seals.sort_by_key(|seal| seal.number);
                if let [_, .., latest] = seals[..] {
                    let _ = core.remove(&[latest.fid(*volume)]).await;
                }
            }
            true
        })
    }
}
