//! Finds the object versions that need unreadable chunks. It reads the rows of all versions, and no data.
//!
//! A blob does not record the versions that reference it, so there is no shorter way.

mod recovery;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use cairn_catalog::state::tables::{CURRENT, NONCURRENT, read_current_key, read_noncurrent_key};
use cairn_catalog::{FoundBlob, ListRows, ManifestParts, ManifestPosition};
use cairn_replica::catalog_port::Blob;
pub use cairn_replica::redundancy::{Amount, Condition, Figures, Losses, Verdict};
use cairn_types::codec::Record as _;
use cairn_types::records::{Body, Extent, ManifestId, Salt, VersionRecord, VersionRow};
use cairn_types::{BlobId, BucketId, ETag};

pub(crate) use self::recovery::{job, recover_with_key};
use crate::api::{StoreError, StoreResult};
use crate::core::Core;
use crate::encryption::frames::WHOLE_OBJECT;
use crate::error::store_error;
use crate::store::Store;

/// Versions per page.
const PAGE: u32 = 500;
/// The most blobs or parts in one query.
const BATCH: usize = 64;

/// A position in the scan. The current versions come first.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Cursor {
    /// Whether the scan has reached the noncurrent versions.
    pub is_noncurrent: bool,
    /// The last row that was read in that table.
    pub after: Option<Bytes>,
}

/// A version that cannot be read in full.
pub struct UnreadableVersion {
    /// Its bucket.
    pub bucket: BucketId,
    /// Its key.
    pub key: String,
    /// Its record.
    pub version: VersionRecord,
    /// The worst condition of its chunks.
    pub condition: Condition,
    /// The position after it.
    pub cursor: Cursor,
    bodies: Vec<StoredBody>,
}

/// A whole object or one part: the unit that has an ETag and a frame key.
struct StoredBody {
    etag: ETag,
    /// Its part number and salt.
    name: (u32, Salt),
    pieces: Vec<Piece>,
}

enum Piece {
    Inline(Bytes),
    /// A range of one chunk.
    Chunk(Arc<Blob>, u32, Range<usize>),
}

fn by_id(blobs: impl IntoIterator<Item = FoundBlob>) -> BTreeMap<BlobId, Arc<Blob>> {
    blobs.into_iter().map(|found| (found.0, Blob::new(found))).collect()
}

/// Cuts extents at the ends of chunks. An extent whose blob is gone is left out, because its version was deleted meanwhile.
fn pieces(extents: &[Extent], blobs: &BTreeMap<BlobId, Arc<Blob>>, inline: Vec<Bytes>) -> Vec<Piece> {
    let (mut pieces, mut inline) = (Vec::new(), inline.into_iter());
    for extent in extents {
        let Extent::Blob { id, offset, length } = *extent else {
            pieces.extend(inline.next().map(Piece::Inline));
            continue;
        };
        let Some(blob) = blobs.get(&id).filter(|blob| !blob.pending_deletion) else { continue };
        let mut start = 0;
        for (chunk, record) in (0..).zip(&blob.content.chunks) {
            let end = start + u64::from(record.data_length);
            let (from, to) = (offset.max(start), offset.saturating_add(length).min(end));
            pieces.extend(
                (from < to).then(|| Piece::Chunk(Arc::clone(blob), chunk, (from - start) as usize..(to - start) as usize)),
            );
            start = end;
        }
    }
    pieces
}

impl Core {
    fn worst(&self, body: &StoredBody, losses: &Losses) -> Condition {
        let of = |piece: &Piece| match piece {
            Piece::Inline(_) => Condition::Healthy,
            Piece::Chunk(blob, chunk, _) => self.replicator.condition(blob, *chunk, losses),
        };
        body.pieces.iter().map(of).max().unwrap_or(Condition::Healthy)
    }

    /// The parts of a manifest that cannot be read.
    async fn unreadable_parts(&self, manifest: ManifestId, losses: &Losses) -> StoreResult<Vec<StoredBody>> {
        let mut bodies = Vec::new();
        for first in (0..).step_by(BATCH) {
            let request =
                ManifestParts { manifest, from: ManifestPosition::Ordinal(first), limit: BATCH as u32, with_content: true };
            let page = match self.query(|catalog| catalog.manifest_parts(request.clone())).await {
                // The version was deleted meanwhile.
                Err(StoreError::NoSuchVersion) => break,
                page => page?,
            };
            let blobs = by_id(page.blobs);
            let parts = page.parts.into_iter().map(|part| StoredBody {
                etag: part.etag,
                name: (part.span.number, part.salt.unwrap_or_default()),
                pieces: pieces(&part.content.extents, &blobs, part.content.inline),
            });
            bodies.extend(parts.filter(|part| self.worst(part, losses).is_unreadable()));
            if !page.is_truncated {
                break;
            }
        }
        Ok(bodies)
    }
}

impl Store {
    /// The unreadable versions in one page of rows, and where the next page starts.
    pub async fn unreadable_versions(
        &self,
        from: Cursor,
        losses: &Losses,
    ) -> StoreResult<(Vec<UnreadableVersion>, Option<Cursor>)> {
        let (core, table) = (&self.core, if from.is_noncurrent { NONCURRENT } else { CURRENT });
        let page = core.query(|catalog| catalog.rows(ListRows { table, after: from.after.clone(), limit: PAGE })).await?;
        let (mut versions, mut ids) = (Vec::new(), BTreeSet::new());
        for (row, value) in &page.rows {
            let VersionRow::Version(version) = VersionRow::decode(value)? else { continue };
            if let Body::Extents(extents) = &version.details.body {
                ids.extend(
                    extents.iter().filter_map(|extent| if let Extent::Blob { id, .. } = extent { Some(*id) } else { None }),
                );
            }
            versions.push((row, version));
        }
        let mut blobs = BTreeMap::new();
        for some in ids.into_iter().collect::<Vec<_>>().chunks(BATCH) {
            blobs.extend(by_id(core.query(|catalog| catalog.blobs(some.to_vec())).await?.into_iter().flatten()));
        }
        let mut found = Vec::new();
        for (row, version) in versions {
            let bodies = match &version.details.body {
                Body::Empty | Body::Inline(_) => continue,
                Body::Extents(extents) => {
                    vec![StoredBody {
                        etag: version.summary.etag,
                        name: WHOLE_OBJECT,
                        pieces: pieces(extents, &blobs, Vec::new()),
                    }]
                }
                Body::Manifest { id, .. } => core.unreadable_parts(*id, losses).await?,
            };
            if let Some(condition) =
                bodies.iter().map(|body| core.worst(body, losses)).max().filter(|worst| worst.is_unreadable())
            {
                let name = if from.is_noncurrent {
                    read_noncurrent_key(row).map(|(bucket, key, _)| (bucket, key))
                } else {
                    read_current_key(row).map(|(bucket, key)| (bucket, key.to_vec()))
                };
                let (bucket, key) = name.map_err(store_error)?;
                let (key, cursor) = (String::from_utf8_lossy(&key).into_owned(), Cursor { after: Some(row.clone()), ..from });
                found.push(UnreadableVersion { bucket, key, version, condition, cursor, bodies });
            }
        }
        let next = match page.rows.last().filter(|_| page.is_truncated) {
            Some((last, _)) => Some(Cursor { after: Some(last.clone()), ..from }),
            None => (!from.is_noncurrent).then_some(Cursor { is_noncurrent: true, after: None }),
        };
        Ok((found, next))
    }
}
