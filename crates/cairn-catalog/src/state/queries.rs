//! Queries on versions, parts and blobs.

use std::collections::BTreeSet;
use std::ops::Bound;

use cairn_types::codec::Record;
use cairn_types::records::{BlobRecord, Body, Extent, ManifestRecord, PartSpan, VersionRecord, VersionRow};
use cairn_types::{BlobId, CatalogTime, VersionId};

use super::blobs::{blob, inline, references};
use super::directory::bucket_record;
use super::reader::{StateReader, Table, record};
use super::tables::{
    BLOBS, INCOMPLETE, MANIFESTS, PARTS, PENDING_DELETION, blob_key, incomplete_key, owner_key, part_key, pending_deletion_key,
    prefix_end, read_blob_key, read_incomplete_key, read_part_key, read_pending_deletion_key,
};
use super::uploads::{get as upload, part, read_upload_id};
use super::versions::{Located, Stored, current, extents_of, locate, newest_noncurrent, not_a_marker, source};
use crate::{
    BlobPage, CatalogError, CatalogResult, ChunkLocation, FoundBlob, FoundContent, FoundExtents, FoundPart, FoundUploadPart,
    FoundVersion, GetVersion, IncompletePosition, ListBlobs, ListIncomplete, ListParts, ListPendingDeletion, ManifestPage,
    ManifestPart, ManifestParts, ManifestPosition, Page, PendingDeletionPosition, SourceVersion,
};
use cairn_types::records::{ManifestId, PartRecord, ZoneSet};

/// See [`crate::Catalog::get_version`].
pub(super) fn version(reader: &(impl StateReader + ?Sized), request: &GetVersion) -> CatalogResult<FoundVersion> {
    let GetVersion { bucket, key, version_id, part_number, with_content } = request;
    let settings = bucket_record(reader, *bucket)?;
    let version = find_version(reader, *bucket, key.as_bytes(), *version_id)?;
    let part = part_number.map(|number| find_part(reader, &version, number)).transpose()?;
    let content = if *with_content { Some(content(reader, &version)?) } else { None };
    Ok(FoundVersion { version, versioning: settings.versioning, part, content })
}

fn find_version(
    reader: &(impl StateReader + ?Sized),
    bucket: cairn_types::BucketId,
    key: &[u8],
    id: Option<VersionId>,
) -> CatalogResult<VersionRecord> {
    let current = current(reader, bucket, key)?;
    let row = match (id, current) {
        (None, Some(stored)) => return Ok(stored.version),
        (None, None) => match newest_noncurrent(reader, bucket, key)? {
            Some((_, row)) => VersionRow::decode(&row)?,
            None => return Err(CatalogError::NoSuchKey),
        },
        (Some(id), current) => match locate(reader, bucket, key, current, id)? {
            Some(Located::Current(Stored { version, .. })) => return Ok(version),
            Some(Located::Noncurrent(row)) => row,
            None => return Err(CatalogError::NoSuchVersion),
        },
    };
    not_a_marker(row)
}

/// See [`crate::Catalog::version_exists`].
pub(super) fn version_exists(reader: &(impl StateReader + ?Sized), version: &SourceVersion) -> CatalogResult<bool> {
    match source(reader, version) {
        Ok(_) => Ok(true),
        Err(CatalogError::SourceChanged) => Ok(false),
        Err(error) => Err(error),
    }
}

/// Returns a manifest even if no version references it, because readers may continue during the grace period (S4).
fn manifest(reader: &(impl StateReader + ?Sized), id: ManifestId) -> CatalogResult<Option<ManifestRecord>> {
    record(reader, MANIFESTS, &owner_key(id))
}

fn find_part(reader: &(impl StateReader + ?Sized), version: &VersionRecord, number: u32) -> CatalogResult<FoundPart> {
    let ordinal = number.checked_sub(1).ok_or(CatalogError::NoSuchPart)?;
    let Body::Manifest { id, part_count } = version.details.body else {
        return if ordinal == 0 {
            let span = PartSpan { ordinal: 0, number: 1, offset: 0, length: version.summary.length };
            Ok(FoundPart { span, part_count: 1, checksum: version.summary.checksum })
        } else {
            Err(CatalogError::NoSuchPart)
        };
    };
    let manifest = manifest(reader, id)?.ok_or_else(|| CatalogError::Corrupt(format!("manifest {} is missing", id.0)))?;
    let span = manifest.spans_from_ordinal(ordinal).next().ok_or(CatalogError::NoSuchPart)?;
    let checksum = part(reader, id, span.number)?.checksum;
    Ok(FoundPart { span, part_count, checksum })
}

fn content(reader: &(impl StateReader + ?Sized), version: &VersionRecord) -> CatalogResult<FoundContent> {
    match &version.details.body {
        Body::Empty => Ok(FoundContent::Inline(bytes::Bytes::new())),
        Body::Inline(id) => inline(reader, *id).map(FoundContent::Inline),
        Body::Manifest { id, part_count } => Ok(FoundContent::Manifest(*id, *part_count)),
        body @ Body::Extents(_) => {
            let mut found = extents(reader, extents_of(body.clone(), version.summary.length))?;
            found.blobs = referenced_blobs(reader, &found.extents)?;
            Ok(FoundContent::Extents(found))
        }
    }
}

/// Loads the inline bodies of the extents, but not their blobs.
fn extents(reader: &(impl StateReader + ?Sized), extents: Vec<Extent>) -> CatalogResult<FoundExtents> {
    let inline = extents
        .iter()
        .filter_map(|extent| match extent {
            Extent::Inline { id, .. } => Some(inline(reader, *id)),
            Extent::Blob { .. } => None,
        })
        .collect::<CatalogResult<_>>()?;
    Ok(FoundExtents { extents, blobs: Vec::new(), inline })
}

fn referenced_blobs<'a>(
    reader: &(impl StateReader + ?Sized),
    extents: impl IntoIterator<Item = &'a Extent>,
) -> CatalogResult<Vec<FoundBlob>> {
    let ids: BTreeSet<BlobId> = extents
        .into_iter()
        .filter_map(|extent| match extent {
            Extent::Blob { id, .. } => Some(*id),
            Extent::Inline { .. } => None,
        })
        .collect();
    // Every blob is read before an error is returned, so that PostgreSQL fetches all missing rows in one round trip.
    let found: Vec<_> = ids
        .into_iter()
        .map(|id| {
            let record =
                blob(reader, id)?.ok_or_else(|| CatalogError::Corrupt(format!("blob {id:?} is referenced but missing")))?;
            Ok((id, record))
        })
        .collect();
    found.into_iter().collect()
}

/// See [`crate::Catalog::manifest_parts`].
pub(super) fn manifest_parts(
    reader: &(impl StateReader + ?Sized),
    limit_max: u32,
    request: &ManifestParts,
) -> CatalogResult<ManifestPage> {
    let manifest = manifest(reader, request.manifest)?.ok_or(CatalogError::NoSuchVersion)?;
    let limit = request.limit.clamp(1, limit_max) as usize;
    let mut spans: Box<dyn Iterator<Item = PartSpan>> = match request.from {
        ManifestPosition::Offset(offset, _) => Box::new(manifest.spans_from(offset)),
        ManifestPosition::Ordinal(ordinal) => Box::new(manifest.spans_from_ordinal(ordinal)),
    };
    let read = |span: PartSpan| {
        let part = match part(reader, request.manifest, span.number) {
            // The grace period is over and the parts are being released.
            Err(CatalogError::Corrupt(_)) if manifest.references == 0 => return Err(CatalogError::NoSuchVersion),
            part => part?,
        };
        let content = if request.with_content { extents(reader, part.extents)? } else { FoundExtents::default() };
        Ok(ManifestPart { span, etag: part.etag, checksum: part.checksum, content, salt: part.salt })
    };
    // Every part is read before an error is returned, so that the round trips to PostgreSQL do not grow with the page.
    let parts: Vec<_> = spans.by_ref().take(limit).map(read).collect();
    let parts: Vec<ManifestPart> = parts.into_iter().collect::<CatalogResult<_>>()?;
    let blobs = referenced_blobs(reader, parts.iter().flat_map(|part| &part.content.extents))?;
    Ok(ManifestPage { parts, blobs, references: manifest.references, is_truncated: spans.next().is_some() })
}

/// See [`crate::Catalog::list_parts`].
pub(super) fn list_parts(
    reader: &(impl StateReader + ?Sized),
    limit_max: u32,
    request: &ListParts,
) -> CatalogResult<Page<FoundUploadPart>> {
    // Fails unless the upload is open.
    upload(reader, request.upload.clone())?;
    let (_, number) = read_upload_id(request.upload.upload_id);
    let owner = ManifestId(number);
    let from = part_key(owner, request.after);
    let end = prefix_end(&owner_key(owner));
    let limit = request.limit.min(limit_max) as usize;
    let mut entries = Vec::new();
    for row in reader.range(PARTS, Bound::Excluded(&from), end.as_deref().map_or(Bound::Unbounded, Bound::Excluded)) {
        let (key, value) = row?;
        if entries.len() == limit {
            return Ok(Page { entries, is_truncated: limit > 0 });
        }
        entries.push(FoundUploadPart::new(read_part_key(&key)?.1, &PartRecord::decode(&value)?));
    }
    Ok(Page { entries, is_truncated: false })
}

/// See [`crate::Catalog::blobs`].
pub(super) fn blobs(reader: &(impl StateReader + ?Sized), ids: &[BlobId]) -> CatalogResult<Vec<Option<FoundBlob>>> {
    ids.iter().map(|id| Ok(blob(reader, *id)?.map(|record| (*id, record)))).collect()
}

/// See [`crate::Catalog::are_referenced`].
pub(super) fn are_referenced(reader: &dyn StateReader, copies: &[ChunkLocation]) -> CatalogResult<Vec<bool>> {
    // A lost commit may have referenced any chunk (P5).
    if super::sessions::has_unreviewed_loss(reader)? {
        return Ok(vec![true; copies.len()]);
    }
    copies.iter().map(|copy| references(reader, copy)).collect()
}

/// See [`crate::Catalog::blob_page`].
pub(super) fn blob_page(
    reader: &(impl StateReader + ?Sized),
    limit_max: u32,
    request: &ListBlobs,
) -> CatalogResult<BlobPage<BlobId>> {
    let after = request.after.map(blob_key);
    let from = after.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
    let limit = request.limit.clamp(1, limit_max) as usize;
    let mut page = BlobPage { blobs: Vec::new(), next: None };
    let mut last = None;
    for (position, row) in reader.range(BLOBS, from, Bound::Unbounded).enumerate() {
        let (key, value) = row?;
        if position == limit {
            page.next = last;
            break;
        }
        let id = read_blob_key(&key)?;
        last = Some(id);
        let record = BlobRecord::decode(&value)?;
        if record.pending_deletion.is_none() {
            page.blobs.push((id, record));
        }
    }
    Ok(page)
}

/// The sort key of a zone set. A larger set has fewer zero bits and sorts first, so that the blobs with the fewest copies are
/// listed first.
fn rank(bits: u8) -> (u32, u8) {
    (bits.count_zeros(), bits)
}

/// For an index whose keys start with a zone set: the key range of each set that intersects `zones`, from `from` on.
pub(crate) fn index_spans(zones: ZoneSet, from: Option<&[u8]>) -> impl Iterator<Item = (Vec<u8>, [u8; 1])> {
    let mut sets: Vec<u8> = (1..=ZoneSet::ALL.bits()).filter(|bits| bits & zones.bits() != 0).collect();
    sets.sort_by_key(|bits| rank(*bits));
    sets.into_iter().filter_map(move |bits| {
        // The set that contains `from` resumes there. The sets that rank before it have already been listed.
        let start = match from {
            Some(from @ [first, ..]) if *first == bits => from.to_vec(),
            Some([first, ..]) if rank(*first) > rank(bits) => return None,
            _ => vec![bits],
        };
        Some((start, [bits + 1]))
    })
}

/// Pages through an index whose keys start with a zone set. The scan of each set ends at the first position that is not `wanted`.
fn indexed_blobs<Position>(
    reader: &(impl StateReader + ?Sized),
    table: Table,
    zones: ZoneSet,
    from: Option<&[u8]>,
    limit: usize,
    read: impl Fn(&[u8]) -> CatalogResult<(BlobId, Position)>,
    wanted: impl Fn(&Position) -> bool,
) -> CatalogResult<BlobPage<Position>> {
    let mut page = BlobPage { blobs: Vec::new(), next: None };
    for (start, end) in index_spans(zones, from) {
        for row in reader.skip_to(table, &start, Bound::Excluded(&end)) {
            let (id, position) = read(&row?.0)?;
            if !wanted(&position) {
                break;
            }
            if page.blobs.len() == limit {
                page.next = Some(position);
                return Ok(page);
            }
            let record = blob(reader, id)?.ok_or_else(|| CatalogError::Corrupt(format!("blob {id:?} is indexed but missing")))?;
            page.blobs.push((id, record));
        }
    }
    Ok(page)
}

/// See [`crate::Catalog::incomplete_blobs`].
pub(super) fn incomplete(
    reader: &(impl StateReader + ?Sized),
    limit_max: u32,
    request: &ListIncomplete,
) -> CatalogResult<BlobPage<IncompletePosition>> {
    let limit = request.limit.clamp(1, limit_max) as usize;
    let read = |key: &[u8]| read_incomplete_key(key).map(|position| (position.blob, position));
    indexed_blobs(reader, INCOMPLETE, request.zones, request.from.map(incomplete_key).as_deref(), limit, read, |_| true)
}

/// See [`crate::Catalog::blobs_pending_deletion`].
pub(super) fn pending_deletion(
    reader: &(impl StateReader + ?Sized),
    limit_max: u32,
    now: CatalogTime,
    request: &ListPendingDeletion,
) -> CatalogResult<BlobPage<PendingDeletionPosition>> {
    let limit = request.limit.clamp(1, limit_max) as usize;
    let read = |key: &[u8]| read_pending_deletion_key(key).map(|position| (position.blob, position));
    // Deletion is paused after a restore, because the original catalog, or a later backup of it, may still reference blobs that
    // this catalog has deleted (P5).
    let is_paused = super::sessions::has_unreviewed_loss(reader)?;
    // The rows are sorted by due time.
    let due = |position: &PendingDeletionPosition| !is_paused && position.due <= now.after(request.lead);
    indexed_blobs(reader, PENDING_DELETION, request.zones, request.from.map(pending_deletion_key).as_deref(), limit, read, due)
}
