//! Finds the object versions and open uploads that need unreadable data. It reads their rows, and no data.
//!
//! A blob does not record the versions that reference it, so all rows must be scanned.

pub(crate) mod census;
mod proof;
mod recovery;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_catalog::state::tables::{
    CURRENT, INLINE, NONCURRENT, NumberedKey, PARTS, UPLOADS, inline_key, part_key, read_current_key, read_noncurrent_key,
    read_part_key, read_upload_key,
};
use cairn_catalog::state::{extents_of, upload_id};
use cairn_catalog::{CatalogError, CatalogResult, FoundBlob, ImportRows, ImportedRow, InlineBody, ListRows};
use cairn_catalog::{KeptId, KeptSelection, ListKept};
use cairn_mutation::{Rule, holds};
use cairn_replica::catalog_port::{Blob, PortError, with_timeout};
use cairn_replica::previews::LostBlobs;
pub use cairn_replica::redundancy::{Amount, Condition, CopyState, Figures, KnownLoss, Losses, LostBody, LostRows, Verdict};
use cairn_types::codec::Record as _;
use cairn_types::records::{Body, Extent, InlineId, ManifestId, PartRecord, Salt, UploadRecord, VersionRow};
use cairn_types::{BlobId, BucketId, ETag, ObjectMetadata, UploadId, VersionId};
use tokio::time::Instant;

pub use self::proof::{Evidence, Proof};
pub(crate) use self::recovery::{job, recover_with_key};
use crate::api::{Digests, StoreError, StoreResult};
use crate::core::Core;
use crate::encryption::frames::WHOLE_OBJECT;
use crate::error::store_error;
use crate::store::Store;

/// Rows per page.
const PAGE: u32 = 500;
/// The most blobs or parts in one query.
const BATCH: usize = 64;
/// How long an acceptance of losses waits for an offline zone. The zone may be offline to receive a copy of the catalog, and that
/// copy fails at the lost row (L11).
const REJOIN_WAIT: Duration = Duration::from_secs(5);

/// The tables that the scan reads, in its order.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum Stage {
    /// The current versions.
    #[default]
    Current,
    /// The noncurrent versions.
    Noncurrent,
    /// The open uploads.
    Uploads,
}

/// A position in the scan.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Cursor {
    /// The table.
    pub stage: Stage,
    /// The last row that was read in that table.
    pub after: Option<Bytes>,
}

/// What needs the data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Holder {
    /// An object version.
    Version(VersionId),
    /// A multipart upload that is not complete.
    Upload(UploadId),
}

/// A version or an open upload that cannot be read in full.
pub struct UnreadableVersion {
    /// Its bucket.
    pub bucket: BucketId,
    /// Its key.
    pub key: String,
    /// Its ID.
    pub holder: Holder,
    /// Its size in bytes. For an upload, that of all its parts.
    pub length: u64,
    /// The worst condition of its data.
    pub condition: Condition,
    /// The position after it.
    pub cursor: Cursor,
    metadata: ObjectMetadata,
    bodies: Vec<StoredBody>,
}

/// A whole object or one part: the unit that has an ETag and a frame key.
struct StoredBody {
    digests: Digests,
    /// Its part number and salt.
    name: (u32, Salt),
    pieces: Vec<Piece>,
}

enum Piece {
    Inline(InlineId),
    /// A range of one chunk.
    Chunk(Arc<Blob>, u32, Range<usize>),
}

type Blobs = BTreeMap<BlobId, Arc<Blob>>;

fn by_id(blobs: impl IntoIterator<Item = FoundBlob>) -> Blobs {
    blobs.into_iter().map(|found| (found.0, Blob::new(found))).collect()
}

/// Cuts extents at the ends of chunks. An extent whose blob is gone is left out, because its version was deleted meanwhile.
fn pieces(extents: &[Extent], blobs: &Blobs) -> Vec<Piece> {
    let mut pieces = Vec::new();
    for extent in extents {
        match *extent {
            Extent::Inline { id, .. } => pieces.push(Piece::Inline(id)),
            Extent::Blob { id, offset, length } => {
                let Some(blob) = blobs.get(&id).filter(|blob| !blob.pending_deletion) else { continue };
                let chunks = blob.content.chunks_within(offset, length);
                pieces.extend(chunks.map(|(chunk, range)| Piece::Chunk(Arc::clone(blob), chunk, range)));
            }
        }
    }
    pieces
}

#[allow(clippy::needless_pass_by_value, reason = "passed to `map_err`")]
fn unavailable(error: PortError) -> StoreError {
    StoreError::Unavailable(error.to_string())
}

/// Reads an inline body. While it is unreachable, this retries until the deadline.
async fn read_inline_body(core: &Core, id: InlineId, deadline: Instant) -> CatalogResult<InlineBody> {
    loop {
        match with_timeout(core.config.catalog_deadline, core.catalog.inline_body(id)).await {
            Ok(InlineBody::Unreachable) if Instant::now() < deadline => tokio::time::sleep(REJOIN_WAIT / 50).await,
            read => return read,
        }
    }
}

/// The row of a version or an upload.
struct Row {
    /// Its condition and its bodies are not set yet.
    found: UnreadableVersion,
    digests: Digests,
    extents: Vec<Extent>,
    /// The owner of its parts, if it has parts.
    parts: Option<ManifestId>,
}

impl Row {
    /// `None` for a delete marker.
    fn decode(stage: Stage, row: &Bytes, value: &Bytes) -> CatalogResult<Option<Self>> {
        let NumberedKey { bucket, key, number } = match stage {
            Stage::Current => read_current_key(row).map(|(bucket, key)| NumberedKey { bucket, key: key.to_vec(), number: 0 })?,
            Stage::Noncurrent => read_noncurrent_key(row)?,
            Stage::Uploads => read_upload_key(row)?,
        };
        let found = |holder, length, metadata| UnreadableVersion {
            bucket,
            key: String::from_utf8_lossy(&key).into_owned(),
            holder,
            length,
            condition: Condition::Healthy,
            cursor: Cursor { stage, after: Some(row.clone()) },
            metadata,
            bodies: Vec::new(),
        };
        if stage == Stage::Uploads {
            let upload = UploadRecord::decode(value)?;
            let found = found(Holder::Upload(upload_id(upload.nonce, number)), 0, upload.attributes.metadata);
            let digests = Digests { etag: ETag::of_bytes([0; 16]), checksum: None };
            return Ok(Some(Self { found, digests, extents: Vec::new(), parts: Some(ManifestId(number)) }));
        }
        let VersionRow::Version(version) = VersionRow::decode(value)? else { return Ok(None) };
        let summary = version.summary;
        let details = version.details;
        Ok(Some(Self {
            found: found(Holder::Version(summary.id), summary.length, details.metadata),
            digests: Digests { etag: summary.etag, checksum: summary.checksum },
            parts: if let Body::Manifest { id, .. } = details.body { Some(id) } else { None },
            extents: extents_of(details.body, summary.length),
        }))
    }
}

/// Classifies versions and parts by the known losses.
struct Classifier<'a> {
    core: &'a Core,
    losses: &'a Losses,
    rows: LostRows,
}

impl Classifier<'_> {
    fn worst(&self, body: &StoredBody) -> Condition {
        let of = |piece: &Piece| match piece {
            Piece::Inline(id) => self.rows.bodies.get(&id.0).map_or(Condition::Healthy, |lost| lost.condition),
            Piece::Chunk(blob, chunk, _) => self.core.replicator.condition(blob, *chunk, self.losses),
        };
        body.pieces.iter().map(of).max().unwrap_or(Condition::Healthy)
    }

    async fn blobs_of(&self, extents: Vec<&Extent>) -> StoreResult<Blobs> {
        let id_of = |extent: &Extent| if let Extent::Blob { id, .. } = extent { Some(*id) } else { None };
        let ids = extents.into_iter().filter_map(id_of).collect::<BTreeSet<_>>();
        let mut blobs = Blobs::new();
        for some in Vec::from_iter(ids).chunks(BATCH) {
            blobs.extend(by_id(self.core.query(|catalog| catalog.blobs(some.to_vec())).await?.into_iter().flatten()));
        }
        Ok(blobs)
    }

    /// The parts of a manifest or an upload that cannot be read, and the size of all its parts.
    async fn unreadable_parts(&self, owner: ManifestId) -> StoreResult<(Vec<StoredBody>, u64)> {
        let mut bodies = Vec::new();
        let mut length = 0;
        let mut after = Some(0);
        while let Some(number) = after {
            let request = ListRows { table: PARTS, after: Some(part_key(owner, number)), limit: BATCH as u32 };
            let page = self.core.query(|catalog| catalog.rows(request.clone())).await?;
            let mut parts = Vec::new();
            for (key, value) in &page.rows {
                let (of, number) = read_part_key(key).map_err(store_error)?;
                if of == owner {
                    parts.push((number, PartRecord::decode(value)?));
                }
            }
            let has_more = page.is_truncated && parts.len() == page.rows.len();
            after = if has_more { parts.last().map(|(number, _)| *number) } else { None };
            let extents = parts.iter().flat_map(|(_, part)| &part.extents).collect();
            let blobs = self.blobs_of(extents).await?;
            for (number, part) in parts {
                length += part.length;
                let name = (number, part.salt.unwrap_or_default());
                let digests = Digests { etag: part.etag, checksum: part.checksum };
                let body = StoredBody { digests, name, pieces: pieces(&part.extents, &blobs) };
                if self.worst(&body).is_unreadable() {
                    bodies.push(body);
                }
            }
        }
        Ok((bodies, length))
    }
}

impl Store {
    /// The unreadable versions or uploads in one page of rows, and where the next page starts.
    pub async fn unreadable_versions(
        &self,
        from: Cursor,
        losses: &Losses,
    ) -> StoreResult<(Vec<UnreadableVersion>, Option<Cursor>)> {
        let (table, next_stage) = match from.stage {
            Stage::Current => (CURRENT, Some(Stage::Noncurrent)),
            Stage::Noncurrent => (NONCURRENT, holds(Rule::B15Uploads).then_some(Stage::Uploads)),
            Stage::Uploads => (UPLOADS, None),
        };
        let core = &*self.core;
        let classifier = Classifier { core, losses, rows: core.replicator.lost_rows().await.map_err(unavailable)? };
        let page = core.query(|catalog| catalog.rows(ListRows { table, after: from.after.clone(), limit: PAGE })).await?;
        let mut rows = Vec::new();
        for (row, value) in &page.rows {
            rows.extend(Row::decode(from.stage, row, value).map_err(store_error)?);
        }
        let extents = rows.iter().flat_map(|row| &row.extents).collect();
        let blobs = classifier.blobs_of(extents).await?;
        let mut unreadable = Vec::new();
        for Row { mut found, digests, extents, parts } in rows {
            match parts {
                Some(owner) => (found.bodies, found.length) = classifier.unreadable_parts(owner).await?,
                None => found.bodies.push(StoredBody { digests, name: WHOLE_OBJECT, pieces: pieces(&extents, &blobs) }),
            }
            found.condition = found.bodies.iter().map(|body| classifier.worst(body)).max().unwrap_or(Condition::Healthy);
            if found.condition.is_unreadable() {
                unreadable.push(found);
            }
        }
        let next = match page.next_after() {
            Some(last) => Some(Cursor { after: Some(last.clone()), ..from }),
            None => next_stage.map(|stage| Cursor { stage, after: None }),
        };
        Ok((unreadable, next))
    }

    /// Whether a kept version has a chunk that is known to be lost. A rewind must leave it out, because the census may have ended
    /// that loss for good (B15).
    pub async fn has_lost_chunk(&self, bucket: BucketId, kept: &KeptId) -> StoreResult<bool> {
        let core = &*self.core;
        let known = core.replicator.losses().await.map_err(unavailable)?;
        if known.is_empty() {
            return Ok(false);
        }
        let losses: Losses = known.into_keys().map(|chunk| (chunk, KnownLoss::Lost)).collect();
        // A key's newer versions come first, so this position is just before the version.
        let removed = cairn_types::CatalogTime(u64::MAX);
        let after = Some(KeptId { key: kept.key.clone(), sequence: kept.sequence + 1, until: KeptId::FOR_EVER, removed });
        let request = ListKept { bucket, selection: KeptSelection::Keys { prefix: String::new(), after: None }, after, limit: 1 };
        let page = core.query(|catalog| catalog.list_kept(request.clone())).await?;
        let row = page.entries.into_iter().find(|found| found.id.sequence == kept.sequence).map(|found| found.row);
        let Some(VersionRow::Version(version)) = row else { return Ok(false) };
        let classifier = Classifier { core, losses: &losses, rows: core.replicator.lost_rows().await.map_err(unavailable)? };
        let bodies = if let Body::Manifest { id, .. } = version.details.body {
            classifier.unreadable_parts(id).await?.0
        } else {
            let extents = extents_of(version.details.body, version.summary.length);
            let blobs = classifier.blobs_of(extents.iter().collect()).await?;
            let digests = Digests { etag: version.summary.etag, checksum: None };
            vec![StoredBody { digests, name: WHOLE_OBJECT, pieces: pieces(&extents, &blobs) }]
        };
        Ok(bodies.iter().any(|body| classifier.worst(body) == Condition::Lost))
    }

    /// Accepts every chunk and inline body that is lost now, and returns their amount. A dry run only counts them.
    pub async fn accept_losses(&self, is_dry_run: bool) -> StoreResult<Amount> {
        self.accept_found(self.find_losses().await?, is_dry_run).await
    }

    /// See [`cairn_replica::Replicator::find_losses`].
    pub async fn find_losses(&self) -> StoreResult<LostBlobs> {
        self.core.replicator.find_losses().await.map_err(unavailable)
    }

    /// The part of [`Store::accept_losses`] after the scan. It checks each loss again.
    pub async fn accept_found(&self, found: LostBlobs, is_dry_run: bool) -> StoreResult<Amount> {
        let core = &self.core;
        let replicator = &self.core.replicator;
        let mut amount = replicator.accept_found(found, is_dry_run).await.map_err(unavailable)?;
        let mut accepted = Vec::new();
        let mut deletions = Vec::new();
        let deadline = Instant::now() + REJOIN_WAIT;
        for (id, body) in replicator.lost_rows().await.map_err(unavailable)?.bodies {
            // The body is read again, because the note of lost rows may be out of date, and the deletion below is final.
            let is_corrupt = match read_inline_body(core, InlineId(id), deadline).await {
                Ok(InlineBody::Intact(_) | InlineBody::Unreachable) => continue,
                Ok(InlineBody::Absent) => false,
                Err(CatalogError::Corrupt(_)) => true,
                Err(error) => return Err(store_error(error)),
            };
            if body.condition != Condition::Accepted {
                amount.chunks += 1;
                amount.bytes += u64::from(body.bytes);
                accepted.push((InlineId(id), LostBody { condition: Condition::Accepted, ..body }));
            }
            // The corrupt row is deleted, because an embedded zone cannot be rebuilt from catalogs that all have it (L11).
            if is_corrupt && !core.catalog.is_shared() {
                deletions.push(ImportedRow::Plain { table: INLINE, key: inline_key(InlineId(id)), value: None });
            }
        }
        if is_dry_run {
            return Ok(amount);
        }
        replicator.record_lost_bodies(accepted).await.map_err(unavailable)?;
        for rows in deletions.chunks(PAGE as usize) {
            let delete = core.commit(|catalog, session| catalog.import_rows(ImportRows { session, rows: rows.to_vec() }));
            delete.await.map_err(store_error)?;
            replicator.lost_row_deleted();
        }
        Ok(amount)
    }
}
