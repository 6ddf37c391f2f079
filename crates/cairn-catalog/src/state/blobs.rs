//! Blob records: commits, reference counts, deletion and the indexes (rules B2 to B5).
//!
//! Every change to a blob's record goes through [`write_blob`], the only function that writes the indexes. A live blob is in the
//! index of under-replicated blobs under its missing zones. A blob that is pending deletion is in the deletion queue under the
//! zones that have not confirmed.

use std::collections::BTreeMap;

use bytes::Bytes;
use cairn_mutation::{Rule, holds};
use cairn_types::ids::ZONE_COUNT;
use cairn_types::records::{BlobContent, BlobRecord, Extent, InlineId, Layout, PendingDeletion, Replica, ZoneRecord, ZoneSet};
use cairn_types::{BlobId, Incarnation, SessionId, ZoneIndex};

use super::reader::{StateReader, record};
use super::tables::{
    ABANDONED, BLOBS, INCOMPLETE, INLINE, PARTS, PENDING_DELETION, ZONES, blob_key, due_key, incomplete_key, inline_key,
    part_key, pending_deletion_key, zone_key,
};
use super::transaction::Transaction;
use crate::{
    AddLocators, AddLocatorsBatch, AddOutcome, CatalogError, CatalogResult, ClearLocators, ClearLocatorsBatch, ConfirmDeletions,
    IncompletePosition, Limits, MoveLocator, MoveLocatorsBatch, NewBlob, NewContent, PendingDeletionPosition,
};
use cairn_types::records::{AbandonedRecord, ManifestId, ObjectEncryptionRecord, PartRecord, encrypted_length};

/// After a command has written this many bytes, it defers releasing extents to `reap`. A command must fit in one batch of the
/// log.
const RELEASE_AT_ONCE_BYTES_MAX: usize = 256 * 1024;
/// The maximum number of extents that are released at once, for the same reason: each may be a blob with a large record.
pub(crate) const RELEASE_AT_ONCE_EXTENTS_MAX: usize = 32;

/// A body that has been added to the state.
#[derive(Debug, Clone)]
pub(super) struct Content {
    pub extents: Vec<Extent>,
    pub length: u64,
}

/// The zones' current incarnations.
pub(super) fn incarnations(reader: &(impl StateReader + ?Sized)) -> CatalogResult<[Incarnation; ZONE_COUNT]> {
    let mut incarnations = [Incarnation::default(); ZONE_COUNT];
    for (zone, incarnation) in ZoneIndex::ALL.into_iter().zip(&mut incarnations) {
        *incarnation = record::<ZoneRecord>(reader, ZONES, &zone_key(zone))?.unwrap_or_default().incarnation;
    }
    Ok(incarnations)
}

pub(super) fn blob(reader: &(impl StateReader + ?Sized), id: BlobId) -> CatalogResult<Option<BlobRecord>> {
    record(reader, BLOBS, &blob_key(id))
}

/// The blob's record, unless the blob is pending deletion.
fn live_blob(transaction: &Transaction<'_>, id: BlobId) -> CatalogResult<Option<BlobRecord>> {
    Ok(blob(transaction, id)?.filter(|blob| blob.pending_deletion.is_none()))
}

fn missing_blob(id: BlobId) -> CatalogError {
    CatalogError::Corrupt(format!("blob {id:?} is referenced but missing"))
}

/// The table and the key of a blob's row in an index. A live blob that is fully replicated has none.
fn index_row(id: BlobId, blob: &BlobRecord) -> Option<(super::Table, Bytes)> {
    match blob.pending_deletion {
        None if blob.indexed_missing.is_empty() => None,
        None => Some((INCOMPLETE, incomplete_key(IncompletePosition { missing: blob.indexed_missing, blob: id }))),
        Some(PendingDeletion { due, remaining }) => {
            Some((PENDING_DELETION, pending_deletion_key(PendingDeletionPosition { remaining, due, blob: id })))
        }
    }
}

/// Writes or removes a blob's record and updates the indexes.
pub(super) fn write_blob(
    transaction: &mut Transaction<'_>,
    id: BlobId,
    before: Option<&BlobRecord>,
    after: Option<BlobRecord>,
) -> CatalogResult<()> {
    let old = before.and_then(|blob| index_row(id, blob));
    let mut new = None;
    match after {
        Some(mut blob) => {
            let incarnations = incarnations(transaction)?;
            if !holds(Rule::B2) {
                drop_retired_locators(&mut blob.content, &incarnations);
            }
            let is_live = blob.pending_deletion.is_none();
            blob.indexed_missing = if is_live { blob.content.missing(&incarnations) } else { ZoneSet::EMPTY };
            new = index_row(id, &blob);
            transaction.put_record(BLOBS, blob_key(id), &blob);
        }
        None => transaction.delete(BLOBS, blob_key(id)),
    }
    if old != new {
        if let Some((table, key)) = old {
            transaction.delete(table, key);
        }
        if let Some((table, key)) = new {
            transaction.put(table, key, Bytes::new());
        }
    }
    Ok(())
}

/// Adds a new body to the state (B3).
pub(super) fn commit_content(
    transaction: &mut Transaction<'_>,
    session: SessionId,
    content: NewContent,
) -> CatalogResult<Content> {
    match content {
        NewContent::Encrypted { stored, length, .. } => {
            let stored = commit_content(transaction, session, *stored)?;
            if stored.length != encrypted_length(length) {
                return Err(CatalogError::Refused(format!("{} bytes cannot be the ciphertext of {length}", stored.length)));
            }
            Ok(Content { length, ..stored })
        }
        NewContent::Inline(bytes) if bytes.is_empty() => Ok(Content { extents: Vec::new(), length: 0 }),
        NewContent::Inline(bytes) => {
            if bytes.len() > transaction.limits().inline_length_max {
                return Err(CatalogError::Refused(format!("an inline body of {} bytes is too large", bytes.len())));
            }
            let length = bytes.len() as u64;
            let id = put_inline(transaction, bytes)?;
            Ok(Content { extents: vec![Extent::Inline { id, length }], length })
        }
        NewContent::Blobs(blobs) => {
            let chunks: usize = blobs.iter().map(|blob| blob.content.chunks.len()).sum();
            if blobs.is_empty()
                || blobs.len() > transaction.limits().extents_max
                || chunks > transaction.limits().content_chunks_max
            {
                return Err(CatalogError::Refused(format!("a body cannot have {} blobs and {chunks} chunks", blobs.len())));
            }
            let mut content = Content { extents: Vec::with_capacity(blobs.len()), length: 0 };
            for blob in blobs {
                let (id, length) = commit_blob(transaction, session, blob)?;
                content.extents.push(Extent::Blob { id, offset: 0, length });
                content.length = content.length.saturating_add(length);
            }
            Ok(content)
        }
    }
}

/// Whether a version or upload has the encryption attribute.
pub(crate) fn is_encrypted(metadata: &cairn_types::ObjectMetadata) -> CatalogResult<bool> {
    Ok(metadata.attributes.get::<ObjectEncryptionRecord>()?.is_some())
}

/// Rejects ciphertext for a version or upload without the encryption attribute, and plaintext for one with it (C1, C3).
pub(super) fn check_encryption(metadata: &cairn_types::ObjectMetadata, is_ciphertext: bool) -> CatalogResult<()> {
    if is_encrypted(metadata)? == is_ciphertext {
        Ok(())
    } else {
        Err(CatalogError::Refused("the data does not match the encryption of its version or upload".to_owned()))
    }
}

/// Adds a blob with one reference (B3).
fn commit_blob(transaction: &mut Transaction<'_>, session: SessionId, new: NewBlob) -> CatalogResult<(BlobId, u64)> {
    let id = new.id;
    if blob(transaction, id)?.is_some() {
        if id.session == session {
            // This is probably a retry of a commit whose response was lost. The chunks are referenced, so the caller must keep
            // them.
            return Err(CatalogError::OutcomeUnknown(format!("blob {id:?} was already committed by the same session")));
        }
        return Err(CatalogError::Refused(format!("blob {id:?} already exists")));
    }
    let record = new_record(transaction.limits(), session, new, &incarnations(transaction)?)?;
    let length = record.content.length();
    write_blob(transaction, id, None, Some(record))?;
    Ok((id, length))
}

/// Validates a new blob against the zones' incarnations and builds its record (B3).
pub(crate) fn new_record(
    limits: &Limits,
    session: SessionId,
    new: NewBlob,
    incarnations: &[Incarnation; ZONE_COUNT],
) -> CatalogResult<BlobRecord> {
    let NewBlob { id, mut content } = new;
    let refuse = |why: &str| Err(CatalogError::Refused(format!("blob {id:?} {why}")));
    if id.session != session {
        return refuse("belongs to another session");
    }
    if content.chunks.is_empty() || content.chunks.len() > limits.blob_chunks_max {
        return refuse("has no chunks, or too many");
    }
    if content.chunks.iter().any(|chunk| chunk.data_length == 0) {
        return refuse("has an empty chunk");
    }
    if content.layout != Layout::ThreeCopies {
        return refuse("is not replicated");
    }
    let quorum = content.layout.write_quorum();
    if content.chunks.iter().any(|chunk| chunk.present(incarnations).len() < quorum) && holds(Rule::B3) {
        return Err(CatalogError::QuorumLost(id));
    }
    drop_retired_locators(&mut content, incarnations);
    Ok(BlobRecord { references: 1, pending_deletion: None, indexed_missing: content.missing(incarnations), content })
}

fn drop_retired_locators(content: &mut BlobContent, incarnations: &[Incarnation; ZONE_COUNT]) {
    for chunk in content.chunks.iter_mut().chain(&mut content.shards) {
        for (replica, incarnation) in chunk.replicas.iter_mut().zip(incarnations) {
            replica.take_if(|replica| replica.incarnation != *incarnation);
        }
    }
}

/// Whether a new locator may be recorded. It must be of the current incarnation (B4), or be a proved copy from retired contents
/// (B13). Such a copy is recorded with incarnation 0, which is never current.
fn is_acceptable(copy: &Replica, current: Incarnation) -> bool {
    copy.incarnation == current || copy.incarnation == Incarnation(0)
}

/// Whether a zone with this current incarnation has been initialized.
fn is_initialized(current: Incarnation) -> bool {
    current.0 != 0
}

fn put_inline(transaction: &mut Transaction<'_>, bytes: Bytes) -> CatalogResult<InlineId> {
    let id = InlineId(transaction.next_sequence()?);
    transaction.put(INLINE, inline_key(id), bytes);
    Ok(id)
}

pub(super) fn inline(reader: &(impl StateReader + ?Sized), id: InlineId) -> CatalogResult<Bytes> {
    reader.get(INLINE, &inline_key(id))?.ok_or_else(|| CatalogError::missing_inline_body(id))
}

/// See [`crate::Catalog::inline_body`].
pub(super) fn find_inline(reader: &dyn StateReader, id: InlineId) -> CatalogResult<crate::InlineBody> {
    Ok(reader.get(INLINE, &inline_key(id))?.map_or(crate::InlineBody::Absent, crate::InlineBody::Intact))
}

/// Counts the references to each blob.
fn count_blobs<'a>(extents: impl IntoIterator<Item = &'a Extent>) -> BTreeMap<BlobId, u64> {
    let mut counts = BTreeMap::new();
    for extent in extents {
        if let Extent::Blob { id, .. } = extent {
            *counts.entry(*id).or_default() += 1;
        }
    }
    counts
}

/// Returns extents that reference the same data again (B5). The caller has checked that their current owner still exists.
pub(super) fn share(transaction: &mut Transaction<'_>, extents: Vec<Extent>) -> CatalogResult<Vec<Extent>> {
    let mut chunks = 0;
    for (id, count) in count_blobs(&extents) {
        let before = blob(transaction, id)?.ok_or_else(|| missing_blob(id))?;
        if before.pending_deletion.is_some() {
            return Err(CatalogError::Corrupt(format!("blob {id:?} is referenced but pending deletion")));
        }
        // Nine shards make a record as large as three chunks do.
        chunks += before.content.chunks.len().max(before.content.shards.len() / ZONE_COUNT);
        if chunks > transaction.limits().content_chunks_max {
            return Err(CatalogError::SourceTooScattered);
        }
        let mut after = before.clone();
        after.references = after.references.saturating_add(if holds(Rule::B5Copies) { count } else { 0 });
        write_blob(transaction, id, Some(&before), Some(after))?;
    }
    // An inline body has exactly one owner, so it is copied.
    extents
        .into_iter()
        .map(|extent| match extent {
            Extent::Inline { id, length } => {
                let bytes = inline(transaction, id)?;
                Ok(Extent::Inline { id: put_inline(transaction, bytes)?, length })
            }
            blob @ Extent::Blob { .. } => Ok(blob),
        })
        .collect()
}

/// An extent and a byte range within it.
pub(super) type Section<'a> = (&'a Extent, std::ops::Range<u64>);

/// Maps a byte range to sections of the extents.
pub(super) fn sections(extents: &[Extent], range: std::ops::Range<u64>) -> Vec<Section<'_>> {
    let mut found = Vec::new();
    let mut start = 0_u64;
    for extent in extents {
        let end = start.saturating_add(extent.length());
        let from = range.start.max(start);
        let to = range.end.min(end);
        if from < to {
            found.push((extent, from - start..to - start));
        }
        start = end;
    }
    found
}

/// Returns extents with the data of these sections. Blobs are shared and inline bodies are copied (B5).
pub(super) fn share_sections(transaction: &mut Transaction<'_>, sections: Vec<Section<'_>>) -> CatalogResult<Vec<Extent>> {
    let mut blobs = Vec::new();
    let mut cut = Vec::new();
    for (extent, within) in sections {
        let length = within.end - within.start;
        match extent {
            Extent::Inline { id, .. } => {
                let bytes = inline(transaction, *id)?;
                let slice = match (usize::try_from(within.start), usize::try_from(within.end)) {
                    (Ok(from), Ok(to)) if to <= bytes.len() => bytes.slice(from..to),
                    _ => return Err(CatalogError::Corrupt(format!("inline body {} is too short", id.0))),
                };
                cut.push(Extent::Inline { id: put_inline(transaction, slice)?, length });
            }
            Extent::Blob { id, offset, .. } => {
                let piece = Extent::Blob { id: *id, offset: offset + within.start, length };
                blobs.push(piece.clone());
                cut.push(piece);
            }
        }
    }
    // Only the added references are needed, because `cut` already has these extents.
    share(transaction, blobs)?;
    Ok(cut)
}

/// Releases extents now, or queues them for `reap` if they are too many for one commit.
pub(super) fn release(transaction: &mut Transaction<'_>, extents: Vec<Extent>) -> CatalogResult<()> {
    if extents.len() > RELEASE_AT_ONCE_EXTENTS_MAX || transaction.own_bytes() > RELEASE_AT_ONCE_BYTES_MAX {
        // The extents become the only part of an abandoned manifest, whose parts `reap` releases. The ETag is a placeholder.
        let owner = ManifestId(transaction.next_sequence()?);
        let length = extents.iter().map(Extent::length).fold(0, u64::saturating_add);
        let part = PartRecord {
            sequence: owner.0,
            written: transaction.now(),
            length,
            etag: cairn_types::ETag::of_bytes([0; 16]),
            checksum: None,
            extents,
            salt: None,
        };
        transaction.put_record(PARTS, part_key(owner, 1), &part);
        let due = transaction.now().catalog;
        transaction.put_record(ABANDONED, due_key(due, owner), &AbandonedRecord { bucket: None });
        Ok(())
    } else {
        release_now(transaction, &extents)
    }
}

/// Releases extents in this commit. A blob without references becomes pending deletion, irreversibly (B5).
pub(super) fn release_now(transaction: &mut Transaction<'_>, extents: &[Extent]) -> CatalogResult<()> {
    for extent in extents {
        if let Extent::Inline { id, .. } = extent {
            transaction.delete(INLINE, inline_key(*id));
        }
    }
    for (id, count) in count_blobs(extents) {
        let before = blob(transaction, id)?.ok_or_else(|| missing_blob(id))?;
        let mut after = before.clone();
        // A count that is too low would let referenced data be deleted, so fail instead.
        after.references = before
            .references
            .checked_sub(count)
            .ok_or_else(|| CatalogError::Corrupt(format!("the reference count of blob {id:?} is too low")))?;
        if after.references == 0 {
            let due = transaction.now().catalog.after(transaction.limits().garbage_grace);
            after.pending_deletion = Some(PendingDeletion { due, remaining: ZoneSet::ALL });
        }
        write_blob(transaction, id, Some(&before), Some(after))?;
    }
    Ok(())
}

/// See [`crate::Catalog::add_locators`] (B4).
pub(super) fn add_locators(transaction: &mut Transaction<'_>, batch: AddLocatorsBatch) -> CatalogResult<Vec<AddOutcome>> {
    if holds(Rule::B4) {
        super::sessions::check_open(transaction, batch.session)?;
    }
    super::notes::index_volumes(transaction, &batch.index_keys);
    let incarnations = incarnations(transaction)?;
    let mut outcomes = Vec::new();
    for addition in batch.additions {
        let id = addition.blob;
        if let Some(before) = live_blob(transaction, id)?
            && let Some(after) = with_locators(&before, addition, &incarnations)
        {
            if after != before {
                write_blob(transaction, id, Some(&before), Some(after))?;
            }
            outcomes.push(AddOutcome::Added);
        } else {
            outcomes.push(AddOutcome::Refused);
        }
    }
    Ok(outcomes)
}

/// The record with the added locators; `None` if any of them is rejected.
fn with_locators(before: &BlobRecord, addition: AddLocators, incarnations: &[Incarnation; ZONE_COUNT]) -> Option<BlobRecord> {
    let current = incarnations.get(addition.zone.get()).filter(|incarnation| is_initialized(**incarnation))?;
    let mut after = before.clone();
    for (ordinal, copy) in addition.replicas {
        let slot = after.content.slot_mut(ordinal, addition.zone)?;
        if !is_acceptable(&copy, *current) {
            return None;
        }
        match slot {
            // The chunk already has a copy in this incarnation. Unless it is the same copy, another repair won the race.
            Some(existing) if existing.incarnation == *current => {
                if *existing != copy {
                    return None;
                }
            }
            _ => *slot = Some(copy),
        }
    }
    Some(after)
}

/// See [`crate::Catalog::clear_locators`].
pub(super) fn clear_locators(transaction: &mut Transaction<'_>, batch: ClearLocatorsBatch) -> CatalogResult<Vec<bool>> {
    let incarnations = incarnations(transaction)?;
    let mut are_changed = Vec::new();
    for clearance in batch.clearances {
        let id = clearance.blob;
        if let Some(before) = live_blob(transaction, id)?
            && let Some(after) = without_locators(&before, &clearance, &incarnations)
            && after != before
        {
            write_blob(transaction, id, Some(&before), Some(after))?;
            are_changed.push(true);
        } else {
            are_changed.push(false);
        }
    }
    Ok(are_changed)
}

/// The record without these locators; `None` if a chunk would be left with too few to be read. It is better to keep the locator
/// of a corrupt copy than to have none (B11).
fn without_locators(
    before: &BlobRecord,
    clearance: &ClearLocators,
    incarnations: &[Incarnation; ZONE_COUNT],
) -> Option<BlobRecord> {
    let mut after = before.clone();
    for (ordinal, copy) in &clearance.replicas {
        let is_cleared = after.content.slot_mut(*ordinal, clearance.zone)?.take_if(|held| held == copy).is_some();
        if is_cleared && holds(Rule::B11) {
            let (_, chunk) = Layout::of_stored(*ordinal);
            // A chunk with too few locators has no margin, so none of this blob's locators is cleared.
            after.content.margin(chunk, incarnations)?;
        }
    }
    Some(after)
}

/// See [`crate::Catalog::move_locators`] (B4).
pub(super) fn move_locators(transaction: &mut Transaction<'_>, batch: MoveLocatorsBatch) -> CatalogResult<Vec<bool>> {
    if holds(Rule::B4) {
        super::sessions::check_open(transaction, batch.session)?;
    }
    let incarnations = incarnations(transaction)?;
    // A recovery replaces a lost copy by one that a zone has kept from a retired incarnation (B13). It deletes nothing.
    let is_retired =
        |moved: &MoveLocator| incarnations.get(moved.zone.get()).is_some_and(|current| moved.to.incarnation < *current);
    let is_recovery = !batch.moves.is_empty() && batch.moves.iter().all(is_retired);
    if super::sessions::has_unreviewed_loss(transaction)? && !is_recovery {
        let why = "chunk moves are paused until an administrator has reviewed the catalog's possible loss of commits (P5)";
        return Err(CatalogError::Unavailable(why.to_owned()));
    }
    super::notes::index_volumes(transaction, &batch.index_keys);
    let mut are_moved = Vec::new();
    for moved in batch.moves {
        let id = moved.chunk.blob;
        if let Some(before) = live_blob(transaction, id)?
            && let Some(after) = with_moved(&before, moved, &incarnations)
        {
            if after != before {
                write_blob(transaction, id, Some(&before), Some(after))?;
            }
            are_moved.push(true);
        } else {
            are_moved.push(false);
        }
    }
    Ok(are_moved)
}

/// The record with the locator replaced; `None` if the move is rejected.
fn with_moved(before: &BlobRecord, moved: MoveLocator, incarnations: &[Incarnation; ZONE_COUNT]) -> Option<BlobRecord> {
    let current = incarnations.get(moved.zone.get()).filter(|incarnation| is_initialized(**incarnation))?;
    if !is_acceptable(&moved.to, *current) || moved.from.incarnation != *current {
        return None;
    }
    let mut after = before.clone();
    let slot = after.content.slot_mut(moved.chunk.ordinal, moved.zone)?.as_mut()?;
    if *slot != moved.to {
        // A locator that is neither `from` nor `to` may come from a repair. Its copy was then verified last, so the move must not
        // replace it.
        if *slot != moved.from {
            return None;
        }
        *slot = moved.to;
    }
    Some(after)
}

/// See [`crate::Catalog::confirm_deletions`] (B5).
pub(super) fn confirm_deletions(transaction: &mut Transaction<'_>, request: ConfirmDeletions) -> CatalogResult<()> {
    for (id, zones) in request.confirmed {
        let Some(before) = blob(transaction, id)? else { continue };
        let Some(pending_deletion) = before.pending_deletion else { continue };
        if pending_deletion.due > transaction.now().catalog.after(request.lead) {
            continue;
        }
        let remaining = pending_deletion.remaining.difference(zones);
        let after = if remaining.is_empty() {
            None
        } else {
            Some(BlobRecord { pending_deletion: Some(PendingDeletion { remaining, ..pending_deletion }), ..before.clone() })
        };
        write_blob(transaction, id, Some(&before), after)?;
    }
    Ok(())
}

/// Whether the chunk's blob references exactly this locator (S2).
pub(super) fn references(reader: &(impl StateReader + ?Sized), copy: &crate::ChunkLocation) -> CatalogResult<bool> {
    for id in copy.records() {
        if blob(reader, id)?.is_some_and(|blob| blob.content.replica(copy.chunk.ordinal, copy.zone) == Some(&copy.replica)) {
            return Ok(true);
        }
    }
    Ok(false)
}
