//! Multipart uploads: parts, completion, abort, and the release of unreferenced parts.
//!
//! An upload and its manifest have the same number, so completion does not rewrite the parts that it keeps.

use bytes::Bytes;
use cairn_types::codec::Record;
use cairn_types::records::{
    AbandonedRecord, Body, CompletedRecord, Extent, ManifestId, ManifestRecord, ObjectLock, PartRecord, Size, UploadRecord,
    VersionRecord,
};
use cairn_types::{BucketId, ObjectKey, UploadId};
use xxhash_rust::xxh3::xxh3_128;

use super::blobs::{Content, Section, check_encryption, commit_content, release, release_now, sections, share_sections};
use super::directory::bucket_record;
use super::reader::{StateReader, queue_with_prefix, record, rows_with_prefix};
use super::sessions::check_open;
use super::tables::{
    ABANDONED, COMPLETED, COMPLETED_DUE, MANIFESTS, PARTS, UPLOADS, due_key, owner_key, part_key, read_due_key, read_part_key,
    upload_key,
};
use super::transaction::Transaction;
use super::versions::{Target, change_usage, count_text, extents_of, manifest, source};
use super::{WRITES_MAX, WRITES_SOFT_MAX};
use crate::{
    CatalogError, CatalogResult, CompleteUpload, CopyPart, CreateUpload, FoundUpload, FoundUploadPart, ListedPart, PutPart, Reap,
    Reaped, UploadName, UploadState, VersionAttributes, Written,
};

/// Builds an upload id: the nonce, followed by the number XOR the nonce.
#[must_use]
pub fn upload_id(nonce: [u8; 8], number: u64) -> UploadId {
    let mut id = [0; 16];
    id[..8].copy_from_slice(&nonce);
    id[8..].copy_from_slice(&(number ^ u64::from_be_bytes(nonce)).to_be_bytes());
    UploadId(id)
}

/// The inverse of [`upload_id`]. It accepts any id, including one that this catalog never issued.
pub(crate) fn read_upload_id(id: UploadId) -> ([u8; 8], u64) {
    let mut nonce = [0; 8];
    let mut number = [0; 8];
    let (front, back) = id.0.split_at(8);
    nonce.copy_from_slice(front);
    number.copy_from_slice(back);
    (nonce, u64::from_be_bytes(number) ^ u64::from_be_bytes(nonce))
}

/// Returns an open upload with its number.
pub(super) fn find(reader: &(impl StateReader + ?Sized), name: &UploadName) -> CatalogResult<Option<(ManifestId, UploadRecord)>> {
    let (nonce, number) = read_upload_id(name.upload_id);
    let row: Option<UploadRecord> = record(reader, UPLOADS, &upload_key(name.bucket, name.key.as_bytes(), number))?;
    Ok(row.filter(|row| row.nonce == nonce).map(|row| (ManifestId(number), row)))
}

fn open(reader: &(impl StateReader + ?Sized), name: &UploadName) -> CatalogResult<(ManifestId, UploadRecord)> {
    if let Some(found) = find(reader, name)? {
        return Ok(found);
    }
    // If the bucket is gone too, the error is `NoSuchBucket`.
    bucket_record(reader, name.bucket)?;
    Err(CatalogError::NoSuchUpload)
}

/// Converts an upload's record to its API type.
pub(super) fn found(bucket: BucketId, key: ObjectKey, number: u64, upload: UploadRecord) -> FoundUpload {
    FoundUpload {
        name: UploadName { bucket, key, upload_id: upload_id(upload.nonce, number) },
        initiator: cairn_types::AccountId(upload.initiator),
        initiated: upload.initiated,
        attributes: upload.attributes,
    }
}

pub(super) fn create(transaction: &mut Transaction<'_>, request: CreateUpload) -> CatalogResult<UploadId> {
    let CreateUpload { bucket, key, initiator, nonce, attributes } = request;
    ObjectLock::check_new(attributes.lock, bucket_record(transaction, bucket)?.lock, transaction.now().wall)?;
    let number = transaction.next_sequence()?;
    let upload = UploadRecord { nonce, initiator: initiator.0, initiated: transaction.now(), attributes };
    transaction.put_record(UPLOADS, upload_key(bucket, key.as_bytes(), number), &upload);
    count_text(transaction, bucket, 0, text_bytes(key.as_bytes(), &upload))?;
    change_usage(transaction, bucket, |usage| usage.uploads += 1)?;
    Ok(upload_id(nonce, number))
}

fn text_bytes(key: &[u8], upload: &UploadRecord) -> u64 {
    key.len() as u64 + Size::attributes(&upload.attributes.metadata, &upload.attributes.tags)
}

/// Removes the row of an open upload.
fn remove(transaction: &mut Transaction<'_>, bucket: BucketId, key: &[u8], owner: ManifestId) -> CatalogResult<()> {
    let row = upload_key(bucket, key, owner.0);
    let removed = record(transaction, UPLOADS, &row)?.map_or(0, |upload| text_bytes(key, &upload));
    transaction.delete(UPLOADS, row);
    count_text(transaction, bucket, removed, 0)?;
    change_usage(transaction, bucket, |usage| usage.uploads = usage.uploads.saturating_sub(1))
}

/// See [`crate::Catalog::upload`].
pub(super) fn get(reader: &(impl StateReader + ?Sized), name: UploadName) -> CatalogResult<FoundUpload> {
    let (number, upload) = open(reader, &name)?;
    Ok(found(name.bucket, name.key, number.0, upload))
}

fn check_part_number(transaction: &Transaction<'_>, number: u32) -> CatalogResult<()> {
    if (1..=transaction.limits().part_number_max).contains(&number) {
        Ok(())
    } else {
        Err(CatalogError::Refused(format!("part number {number} is out of range")))
    }
}

pub(super) fn put_part(transaction: &mut Transaction<'_>, request: PutPart) -> CatalogResult<FoundUploadPart> {
    let PutPart { session, upload, part_number, content, etag, checksum } = request;
    check_part_number(transaction, part_number)?;
    let (owner, record) = open(transaction, &upload)?;
    check_open(transaction, session)?;
    let salt = content.encryption().map(|(_, salt)| salt);
    check_encryption(&record.attributes.metadata, salt.is_some())?;
    let Content { extents, length } = commit_content(transaction, session, content)?;
    let sequence = transaction.next_sequence()?;
    let part = PartRecord { sequence, written: transaction.now(), length, etag, checksum, extents, salt };
    install_part(transaction, upload.bucket, owner, part_number, &part)?;
    Ok(FoundUploadPart::new(part_number, &part))
}

/// Writes a part and releases the one that it replaces.
fn install_part(
    transaction: &mut Transaction<'_>,
    bucket: BucketId,
    owner: ManifestId,
    number: u32,
    part: &PartRecord,
) -> CatalogResult<()> {
    let before: Option<PartRecord> = record(transaction, PARTS, &part_key(owner, number))?;
    transaction.put_record(PARTS, part_key(owner, number), part);
    let (replaced_parts, replaced_bytes) = before.as_ref().map_or((0, 0), |before| (1, before.length));
    change_usage(transaction, bucket, |usage| {
        usage.parts = (usage.parts + 1).saturating_sub(replaced_parts);
        usage.part_bytes = usage.part_bytes.saturating_add(part.length).saturating_sub(replaced_bytes);
    })?;
    match before {
        Some(before) => release(transaction, before.extents),
        None => Ok(()),
    }
}

pub(super) fn copy_part(transaction: &mut Transaction<'_>, request: CopyPart) -> CatalogResult<FoundUploadPart> {
    let CopyPart { session, upload, part_number, source: from, range, etag, checksum } = request;
    check_part_number(transaction, part_number)?;
    let (owner, record) = open(transaction, &upload)?;
    check_open(transaction, session)?;
    let version = source(transaction, &from)?;
    // Ciphertext is bound to its part, so only plaintext is shared (C2).
    check_encryption(&record.attributes.metadata, false)?;
    check_encryption(&version.details.metadata, false)?;
    if range.start > range.end || range.end > version.summary.length {
        return Err(CatalogError::Refused(format!(
            "cannot copy bytes {}..{} of an object of {} bytes",
            range.start, range.end, version.summary.length
        )));
    }
    let length = range.end - range.start;
    let (extents, range) = extents_within(transaction, version, range)?;
    if extents.len() > transaction.limits().extents_max {
        return Err(CatalogError::SourceTooScattered);
    }
    let sections = sections(&extents, range);
    if !is_worth_sharing(&sections, length) {
        return Err(CatalogError::SourceTooScattered);
    }
    let extents = share_sections(transaction, sections)?;
    let sequence = transaction.next_sequence()?;
    let part = PartRecord { sequence, written: transaction.now(), length, etag, checksum, extents, salt: None };
    install_part(transaction, upload.bucket, owner, part_number, &part)?;
    Ok(FoundUploadPart::new(part_number, &part))
}

/// Whether a part of `length` bytes may consist of these sections. Appending to an object by copying adds a section each time,
/// and every copy repeats all of them, including inline data. Beyond these limits, rewriting the data is cheaper.
fn is_worth_sharing(sections: &[Section<'_>], length: u64) -> bool {
    const SMALL_EXTENTS_MAX: u64 = 64;
    const BYTES_PER_ADDITIONAL_EXTENT: u64 = 1 << 20;
    const INLINE_BYTES_MAX: u64 = 256 << 10;
    let inline = sections.iter().filter(|(extent, _)| matches!(extent, Extent::Inline { .. }));
    let inline_bytes: u64 = inline.map(|(_, within)| within.end - within.start).sum();
    sections.len() as u64 <= SMALL_EXTENTS_MAX + length / BYTES_PER_ADDITIONAL_EXTENT && inline_bytes <= INLINE_BYTES_MAX
}

/// The extents that cover a byte range of a version, and that range relative to the first of them.
fn extents_within(
    transaction: &Transaction<'_>,
    version: VersionRecord,
    range: std::ops::Range<u64>,
) -> CatalogResult<(Vec<Extent>, std::ops::Range<u64>)> {
    let Body::Manifest { id, .. } = version.details.body else {
        return Ok((extents_of(version.details.body, version.summary.length), range));
    };
    let manifest = manifest(transaction, id)?;
    let mut extents = Vec::new();
    let mut first = None;
    for span in manifest.spans_from(range.start).take_while(|span| span.offset < range.end) {
        first.get_or_insert(span.offset);
        extents.append(&mut part(transaction, id, span.number)?.extents);
        if extents.len() > transaction.limits().extents_max {
            return Err(CatalogError::SourceTooScattered);
        }
    }
    let first = first.unwrap_or(range.start);
    Ok((extents, range.start - first..range.end - first))
}

/// Reads a part that must exist.
pub(super) fn part(reader: &(impl StateReader + ?Sized), owner: ManifestId, number: u32) -> CatalogResult<PartRecord> {
    record(reader, PARTS, &part_key(owner, number))?
        .ok_or_else(|| CatalogError::Corrupt(format!("part {number} of manifest {} is missing", owner.0)))
}

/// All parts of an upload or manifest.
pub(super) fn parts<Reader: StateReader + ?Sized>(
    reader: &Reader,
    owner: ManifestId,
) -> impl Iterator<Item = CatalogResult<(u32, PartRecord)>> + use<'_, Reader> {
    rows_with_prefix(reader, PARTS, &owner_key(owner)).map(|row| {
        let (key, value) = row?;
        Ok((read_part_key(&key)?.1, PartRecord::decode(&value)?))
    })
}

/// Identifies a list of parts, so that a retried completion is recognized.
fn digest(parts: &[ListedPart]) -> [u8; 16] {
    let mut text = Vec::with_capacity(parts.len() * 12);
    for part in parts {
        text.extend_from_slice(&part.part_number.to_be_bytes());
        text.extend_from_slice(&part.sequence.to_be_bytes());
    }
    xxh3_128(&text).to_be_bytes()
}

/// See [`crate::Catalog::upload_for_completion`].
pub(super) fn for_completion(reader: &(impl StateReader + ?Sized), name: UploadName) -> CatalogResult<UploadState> {
    let settings = bucket_record(reader, name.bucket)?;
    match find(reader, &name)? {
        Some((number, upload)) => {
            let parts = parts(reader, number)
                .map(|part| part.map(|(part_number, part)| FoundUploadPart::new(part_number, &part)))
                .collect::<CatalogResult<_>>()?;
            Ok(UploadState::Open(Box::new(found(name.bucket, name.key, number.0, upload)), parts))
        }
        None => match completed(reader, &name)? {
            Some(completed) => Ok(UploadState::Completed(written(&completed, settings.versioning))),
            None => Err(CatalogError::NoSuchUpload),
        },
    }
}

fn completed(reader: &(impl StateReader + ?Sized), name: &UploadName) -> CatalogResult<Option<CompletedRecord>> {
    let (nonce, number) = read_upload_id(name.upload_id);
    let row: Option<CompletedRecord> = record(reader, COMPLETED, &owner_key(ManifestId(number)))?;
    Ok(row.filter(|row| row.nonce == nonce && row.bucket == name.bucket && row.key == name.key))
}

fn written(completed: &CompletedRecord, versioning: cairn_types::records::Versioning) -> Written {
    Written {
        version_id: completed.version_id,
        versioning,
        sequence: completed.sequence,
        last_modified: completed.completed.wall,
        length: completed.length,
        etag: completed.etag,
        checksum: completed.checksum,
        // The first completion has reported it.
        has_overwritten: Some(false),
    }
}

pub(super) fn complete(transaction: &mut Transaction<'_>, request: CompleteUpload) -> CatalogResult<Written> {
    let settings = bucket_record(transaction, request.upload.bucket)?;
    let Some((owner, upload)) = find(transaction, &request.upload)? else {
        return match completed(transaction, &request.upload)? {
            Some(completed) if completed.parts_digest == digest(&request.parts) => Ok(written(&completed, settings.versioning)),
            _ => Err(CatalogError::NoSuchUpload),
        };
    };
    let CompleteUpload { upload: name, parts: listed, part_length_min, object_length_max, etag, checksum, condition } = request;
    let (body, length) = close(transaction, &name, owner, &listed, part_length_min)?;
    if length > object_length_max {
        return Err(CatalogError::EntityTooLarge { length });
    }
    let UploadName { bucket, key, .. } = name;
    let target = Target::prepare(transaction, bucket, settings, key.clone(), &condition)?;
    let attributes = VersionAttributes {
        etag,
        checksum,
        metadata: upload.attributes.metadata,
        tags: upload.attributes.tags,
        storage_class: upload.attributes.storage_class,
        // Validated when the upload started. A retention that has expired since is harmless.
        lock: upload.attributes.lock,
    };
    let written = target.install(transaction, body, length, attributes, cairn_types::records::Event::CompleteUpload)?;

    let completed = CompletedRecord {
        bucket,
        key,
        nonce: upload.nonce,
        parts_digest: digest(&listed),
        version_id: written.version_id,
        sequence: written.sequence,
        length,
        completed: transaction.now(),
        etag,
        checksum,
    };
    let due = transaction.now().catalog.after(transaction.limits().completion_memory);
    transaction.put_record(COMPLETED, owner_key(owner), &completed);
    transaction.put(COMPLETED_DUE, due_key(due, owner), Bytes::new());
    Ok(written)
}

/// Turns the listed parts into a manifest, and ends the upload. Returns the body of the new version and its length.
pub(super) fn close(
    transaction: &mut Transaction<'_>,
    name: &UploadName,
    owner: ManifestId,
    listed: &[ListedPart],
    part_length_min: u64,
) -> CatalogResult<(Body, u64)> {
    let (lengths, unlisted) = match_parts(transaction, owner, listed, part_length_min)?;
    let length = lengths.iter().fold(0_u64, |sum, (_, length)| sum.saturating_add(*length));
    queue_for_release(transaction, name.bucket, owner, unlisted)?;
    let count = lengths.len() as u64;
    let manifest = ManifestRecord::new(lengths);
    transaction.put_record(MANIFESTS, owner_key(owner), &manifest);
    remove(transaction, name.bucket, name.key.as_bytes(), owner)?;
    change_usage(transaction, name.bucket, |usage| {
        usage.parts = usage.parts.saturating_sub(count);
        usage.part_bytes = usage.part_bytes.saturating_sub(length);
    })?;
    Ok((Body::Manifest { id: owner, part_count: manifest.part_count() }, length))
}

/// The numbers and lengths of the listed parts, and the rows of the unlisted ones.
type Matched = (Vec<(u32, u64)>, Vec<(u32, Bytes)>);

/// Compares the parts that a completion lists with the stored parts.
fn match_parts(
    transaction: &Transaction<'_>,
    owner: ManifestId,
    listed: &[ListedPart],
    length_min: u64,
) -> CatalogResult<Matched> {
    if !listed.is_sorted_by(|one, other| one.part_number < other.part_number) {
        return Err(CatalogError::InvalidPartOrder);
    }
    let Some(last) = listed.last() else {
        return Err(CatalogError::Refused("the completion lists no parts".to_owned()));
    };
    let mut lengths = Vec::with_capacity(listed.len());
    let mut unlisted = Vec::new();
    let mut unlisted_bytes = 0;
    let mut expected = listed.iter().peekable();
    for row in parts(transaction, owner) {
        let (number, part) = row?;
        match expected.peek() {
            Some(next) if next.part_number < number => return Err(CatalogError::InvalidPart(next.part_number)),
            Some(next) if next.part_number == number => {
                if next.sequence != part.sequence {
                    return Err(CatalogError::PartsChanged(number));
                }
                if part.length < length_min && number != last.part_number {
                    return Err(CatalogError::EntityTooSmall { part_number: number, length: part.length });
                }
                lengths.push((number, part.length));
                expected.next();
            }
            _ => {
                // Unlisted parts are rewritten in this commit. Fail early instead of buffering more than it can hold.
                let row = part.encode();
                unlisted_bytes += row.len();
                if unlisted_bytes > WRITES_MAX {
                    return Err(CatalogError::Refused("the completion omits more parts than one commit can release".to_owned()));
                }
                unlisted.push((number, row));
            }
        }
    }
    match expected.next() {
        Some(next) => Err(CatalogError::InvalidPart(next.part_number)),
        None => Ok((lengths, unlisted)),
    }
}

/// Moves parts from an upload to a new owner number, and queues that owner for `reap`.
fn queue_for_release(
    transaction: &mut Transaction<'_>,
    bucket: BucketId,
    owner: ManifestId,
    parts: Vec<(u32, Bytes)>,
) -> CatalogResult<()> {
    if parts.is_empty() {
        return Ok(());
    }
    let aside = ManifestId(transaction.next_sequence()?);
    for (number, row) in parts {
        transaction.delete(PARTS, part_key(owner, number));
        transaction.put(PARTS, part_key(aside, number), row);
    }
    let due = transaction.now().catalog;
    transaction.put_record(ABANDONED, due_key(due, aside), &AbandonedRecord { bucket: Some(bucket) });
    Ok(())
}

pub(super) fn abort(transaction: &mut Transaction<'_>, name: &UploadName) -> CatalogResult<()> {
    let (owner, _) = open(transaction, name)?;
    abandon(transaction, name.bucket, name.key.as_bytes(), owner)
}

/// Closes an upload and queues its parts for `reap`.
pub(super) fn abandon(transaction: &mut Transaction<'_>, bucket: BucketId, key: &[u8], owner: ManifestId) -> CatalogResult<()> {
    remove(transaction, bucket, key, owner)?;
    let due = transaction.now().catalog;
    transaction.put_record(ABANDONED, due_key(due, owner), &AbandonedRecord { bucket: Some(bucket) });
    Ok(())
}

/// See [`crate::Catalog::reap`].
pub(super) fn reap(transaction: &mut Transaction<'_>, request: Reap) -> CatalogResult<Reaped> {
    let mut reaped = Reaped::default();
    let mut left = request.limit.max(1);
    let now = transaction.now().catalog.after(request.lead);
    let rows = due_rows(transaction, ABANDONED, left)?;
    reaped.more = rows.len() > left as usize;
    for (key, value) in rows {
        let (due, owner) = read_due_key(&key)?;
        if due > now {
            // The rows are sorted by due time.
            reaped.more = false;
            break;
        }
        if left == 0 || transaction.own_bytes() > WRITES_SOFT_MAX {
            reaped.more = true;
            break;
        }
        let AbandonedRecord { bucket } = AbandonedRecord::decode(&value)?;
        let are_all_released = release_parts(transaction, bucket, owner, &mut left, &mut reaped)?;
        if !are_all_released {
            reaped.more = true;
            break;
        }
        transaction.delete(ABANDONED, key);
        if record::<ManifestRecord>(transaction, MANIFESTS, &owner_key(owner))?.is_some() {
            transaction.delete(MANIFESTS, owner_key(owner));
        }
        left = left.saturating_sub(1);
    }
    expire_completions(transaction, left, &mut reaped)?;
    Ok(reaped)
}

/// Releases the parts of one upload or manifest, and counts each against `left`. Returns whether none remains.
fn release_parts(
    transaction: &mut Transaction<'_>,
    bucket: Option<BucketId>,
    owner: ManifestId,
    left: &mut u32,
    reaped: &mut Reaped,
) -> CatalogResult<bool> {
    // One extra row shows that the limit leaves parts behind.
    let owned: Vec<_> = parts(transaction, owner).take(*left as usize + 1).collect::<CatalogResult<_>>()?;
    for (number, part) in owned {
        if *left == 0 || transaction.own_bytes() > WRITES_SOFT_MAX {
            return Ok(false);
        }
        *left -= 1;
        let is_removed = release_part(transaction, bucket, owner, number, part)?;
        if !is_removed {
            return Ok(false);
        }
        reaped.parts += 1;
    }
    Ok(true)
}

/// The first rows of a queue that is ordered by due time, with one extra row that shows whether more follow. The caller checks
/// which of them are due.
fn due_rows(transaction: &Transaction<'_>, table: super::reader::Table, limit: u32) -> CatalogResult<Vec<(Bytes, Bytes)>> {
    queue_with_prefix(transaction, table, &[]).take(limit as usize + 1).collect()
}

/// Releases a part's extents, as many as fit in this commit. Returns whether the part was removed.
fn release_part(
    transaction: &mut Transaction<'_>,
    bucket: Option<BucketId>,
    owner: ManifestId,
    number: u32,
    mut part: PartRecord,
) -> CatalogResult<bool> {
    /// Each extent may be a blob with a large record.
    const EXTENTS_AT_ONCE_MAX: usize = 32;

    while !part.extents.is_empty() && transaction.own_bytes() <= WRITES_SOFT_MAX {
        let count = part.extents.len().min(EXTENTS_AT_ONCE_MAX);
        let pieces: Vec<Extent> = part.extents.drain(..count).collect();
        release_now(transaction, &pieces)?;
    }
    if !part.extents.is_empty() {
        transaction.put_record(PARTS, part_key(owner, number), &part);
        return Ok(false);
    }
    transaction.delete(PARTS, part_key(owner, number));
    // A deleted bucket has no usage row.
    if let Some(bucket) = bucket
        && bucket_record(transaction, bucket).is_ok()
    {
        change_usage(transaction, bucket, |usage| {
            usage.parts = usage.parts.saturating_sub(1);
            usage.part_bytes = usage.part_bytes.saturating_sub(part.length);
        })?;
    }
    Ok(true)
}

/// Removes expired completion records.
fn expire_completions(transaction: &mut Transaction<'_>, limit: u32, reaped: &mut Reaped) -> CatalogResult<()> {
    let now = transaction.now().catalog;
    for (position, (key, _)) in due_rows(transaction, COMPLETED_DUE, limit)?.into_iter().enumerate() {
        let (due, owner) = read_due_key(&key)?;
        if due > now {
            break;
        }
        if position == limit as usize {
            reaped.more = true;
            break;
        }
        transaction.delete(COMPLETED_DUE, key);
        transaction.delete(COMPLETED, owner_key(owner));
        reaped.completions += 1;
    }
    Ok(())
}
