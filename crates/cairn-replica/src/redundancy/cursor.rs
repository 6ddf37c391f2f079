//! The position of a scan of blobs, and the pages that the verdict, the survey and the previews read from it.

use std::ops::Bound;
use std::sync::Arc;

use cairn_types::{BlobId, ChunkId};
use serde::{Deserialize, Serialize};

use crate::catalog_port::{Blob, BlobPage, IncompletePosition, PortResult, ZoneSet};
use crate::losses::Losses;
use crate::replicator::Replicator;

/// Where a scan continues. The survey's note stores the names of the variants.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum BlobCursor {
    /// The scan reads blobs in ID order, after this one.
    All(Option<BlobId>),
    /// The scan reads the index of incomplete blobs from here.
    Incomplete(Option<IncompletePosition>),
    /// The scan reads the blobs with known losses from here.
    Lost(BlobId),
}

impl BlobCursor {
    pub fn after(blob: BlobId) -> Self {
        Self::All(Some(blob))
    }
}

/// The encoding of a cursor in a preview's note: the blob, and the missing zones of a position in the index.
pub(crate) mod in_preview {
    use cairn_types::BlobId;
    use serde::ser::Error as _;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    use super::{BlobCursor, IncompletePosition, ZoneSet};

    #[derive(Serialize, Deserialize)]
    struct StoredCursor {
        blob: BlobId,
        /// Empty outside the index. An incomplete blob lacks at least one zone.
        missing: ZoneSet,
    }

    #[expect(clippy::ref_option, reason = "serde passes a reference to the field")]
    pub fn serialize<S: Serializer>(cursor: &Option<BlobCursor>, serializer: S) -> Result<S::Ok, S::Error> {
        let stored = match *cursor {
            None | Some(BlobCursor::All(None) | BlobCursor::Incomplete(None)) => None,
            Some(BlobCursor::All(Some(blob))) => Some(StoredCursor { blob, missing: ZoneSet::EMPTY }),
            Some(BlobCursor::Incomplete(Some(IncompletePosition { missing, blob }))) => Some(StoredCursor { blob, missing }),
            Some(BlobCursor::Lost(_)) => return Err(S::Error::custom("a preview reads the known losses in ID order")),
        };
        stored.serialize(serializer)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<BlobCursor>, D::Error> {
        let Some(StoredCursor { blob, missing }) = Option::deserialize(deserializer)? else { return Ok(None) };
        if missing.is_empty() {
            return Ok(Some(BlobCursor::after(blob)));
        }
        Ok(Some(BlobCursor::Incomplete(Some(IncompletePosition { missing, blob }))))
    }
}

/// The first `limit` blobs that have known losses, from this chunk on.
fn blobs_with_losses(losses: &Losses, from: Bound<ChunkId>, limit: usize) -> Vec<BlobId> {
    let mut ids = Vec::new();
    for (chunk, _) in losses.range((from, Bound::Unbounded)) {
        if ids.len() == limit {
            break;
        }
        if ids.last() != Some(&chunk.blob) {
            ids.push(chunk.blob);
        }
    }
    ids
}

impl Replicator {
    /// A page of all blobs.
    pub(crate) async fn all_blobs_page(&self, after: Option<BlobId>) -> PortResult<BlobPage<BlobCursor>> {
        let page = self.catalog.blobs(after, self.config.survey_page).await?;
        Ok(BlobPage { blobs: page.blobs, next: page.next.map(BlobCursor::after) })
    }

    /// A page of the blobs that lack a copy in one of these zones.
    pub(crate) async fn incomplete_blobs_page(
        &self,
        zones: ZoneSet,
        from: Option<IncompletePosition>,
    ) -> PortResult<BlobPage<BlobCursor>> {
        let page = self.catalog.incomplete(zones, from, self.config.survey_page).await?;
        Ok(BlobPage { blobs: page.blobs, next: page.next.map(|next| BlobCursor::Incomplete(Some(next))) })
    }

    /// A page of the blobs that have known losses.
    pub(crate) async fn lost_blobs_page(&self, losses: &Losses, after: Option<BlobId>) -> PortResult<BlobPage<BlobCursor>> {
        let limit = self.config.survey_page;
        let from = after.map_or(Bound::Unbounded, |blob| Bound::Excluded(ChunkId { blob, ordinal: u32::MAX }));
        let ids = blobs_with_losses(losses, from, limit);
        let next = ids.get(limit - 1).copied().map(BlobCursor::after);
        Ok(BlobPage { blobs: self.live_blobs(ids).await?, next })
    }

    /// One page of the verdict's scan. After the incomplete blobs, that scan reads the other blobs with known losses.
    pub(crate) async fn scan_page(&self, from: BlobCursor, losses: &Losses) -> PortResult<BlobPage<BlobCursor>> {
        match from {
            BlobCursor::All(after) => self.all_blobs_page(after).await,
            BlobCursor::Incomplete(from) => {
                let page = self.incomplete_blobs_page(ZoneSet::ALL, from).await?;
                let first_loss = losses.keys().next().map(|first| BlobCursor::Lost(first.blob));
                Ok(BlobPage { blobs: page.blobs, next: page.next.or(first_loss) })
            }
            BlobCursor::Lost(blob) => {
                let limit = self.config.survey_page;
                let incarnations = self.incarnations();
                let mut ids = blobs_with_losses(losses, Bound::Included(ChunkId { blob, ordinal: 0 }), limit + 1);
                let next = ids.get(limit).copied().map(BlobCursor::Lost);
                ids.truncate(limit);
                let mut blobs = self.live_blobs(ids).await?;
                blobs.retain(|blob| blob.content.missing(&incarnations).is_empty());
                Ok(BlobPage { blobs, next })
            }
        }
    }

    /// Like [`Replicator::scan_page`], but it adds the first page of the known losses if that is the next one.
    pub(crate) async fn first_page(&self, from: BlobCursor, losses: &Losses) -> PortResult<BlobPage<BlobCursor>> {
        let mut page = self.scan_page(from, losses).await?;
        if let Some(lost @ BlobCursor::Lost(_)) = page.next {
            let more = self.scan_page(lost, losses).await?;
            page.blobs.extend(more.blobs);
            page.next = more.next;
        }
        Ok(page)
    }

    /// Those of the blobs that exist and are not pending deletion.
    pub(crate) async fn live_blobs(&self, ids: Vec<BlobId>) -> PortResult<Vec<Arc<Blob>>> {
        let blobs = self.catalog.blobs_by_id(ids).await?;
        Ok(blobs.into_iter().flatten().filter(|blob| !blob.pending_deletion).collect())
    }
}
