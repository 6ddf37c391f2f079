//! Verifies the current copies of chunks before their retired ones are deleted (B14).
//!
//! The verdict reads no chunks, so it does not know whether a rebuild's copies are still intact.

use std::collections::BTreeSet;

use cairn_jobs::Context;
use cairn_types::ChunkId;

use crate::catalog_port::{Blob, Layout, PortResult, ZoneSet};
use crate::redundancy::KnownLoss;
use crate::replicator::Replicator;

impl Replicator {
    /// Whether the chunk of each of these stored copies or shards is intact. A chunk counts as intact if it is unreferenced, or
    /// if all its current copies pass a read. Reports corruption to repair, and reads at the rate of the caller's job.
    pub async fn are_intact(&self, stored: &[ChunkId], context: &Context) -> PortResult<bool> {
        let chunks: BTreeSet<ChunkId> =
            stored.iter().map(|id| ChunkId { ordinal: Layout::of_stored(id.ordinal).1, ..*id }).collect();
        let mut are_intact = true;
        for id in chunks {
            // A backup may still read a blob that is pending deletion (S5).
            let blob = self.catalog.blob(id.blob).await?.filter(|blob| !blob.pending_deletion || self.is_held());
            if let Some(blob) = blob.filter(|blob| blob.content.ordinals().contains(&id.ordinal)) {
                are_intact &= self.is_intact(&blob, id.ordinal, context).await?;
            }
        }
        Ok(are_intact)
    }

    /// Like [`Replicator::are_intact`], for every chunk of the store. Use it when the retired contents cannot be listed.
    pub async fn is_everything_intact(&self, context: &Context) -> PortResult<bool> {
        let mut after = None;
        let mut are_intact = true;
        loop {
            let page = self.catalog.blobs(after, self.config.survey_page).await?;
            let ids = page.blobs.iter().flat_map(|blob| blob.content.ordinals().map(|chunk| blob.chunk_id(chunk)));
            // The page gets old while it is read, so each chunk's record is loaded again.
            are_intact &= self.are_intact(&ids.collect::<Vec<_>>(), context).await?;
            after = page.next;
            if after.is_none() {
                return Ok(are_intact);
            }
        }
    }

    async fn is_intact(&self, blob: &Blob, chunk: u32, context: &Context) -> PortResult<bool> {
        let slots = blob.content.layout.slots(chunk).into_iter();
        let stored = slots.filter_map(|(ordinal, _)| blob.chunk(ordinal));
        let bytes: u64 = stored.map(|record| u64::from(record.data_length)).sum();
        context.throttle(bytes).await;
        context.record_progress();
        Ok(self.loss(blob.chunk_id(chunk)).await? == Some(KnownLoss::Unneeded)
            || self.check_copies(blob, chunk, ZoneSet::ALL).await?)
    }
}
