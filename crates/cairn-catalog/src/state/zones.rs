//! The zones' incarnations, and the scan of all blobs after a zone has lost its data (B2).

use std::ops::Bound;

use cairn_types::codec::Record;
use cairn_types::records::{BlobRecord, RebuildCursor, ZoneRecord, ZoneSet};
use cairn_types::{BlobId, SessionId, ZoneIndex};

use super::blobs::{incarnations, write_blob};
use super::queries::incomplete;
use super::reader::{StateReader, record};
use super::tables::{BLOBS, META_GENERATION, ZONES, blob_key, read_blob_key, zone_key};
use super::transaction::{Transaction, meta};
use crate::{AdvanceRebuild, CatalogError, CatalogResult, ListIncomplete, RebuildProgress, RetireIncarnation, ZoneView};

pub(super) fn view(reader: &(impl StateReader + ?Sized)) -> CatalogResult<ZoneView> {
    let mut view = ZoneView { generation: meta(reader, META_GENERATION)?, ..ZoneView::default() };
    for (zone, slot) in ZoneIndex::ALL.into_iter().zip(&mut view.zones) {
        *slot = zone_record(reader, zone)?;
    }
    Ok(view)
}

fn zone_record(reader: &(impl StateReader + ?Sized), zone: ZoneIndex) -> CatalogResult<ZoneRecord> {
    if !ZoneIndex::ALL.contains(&zone) {
        return Err(CatalogError::Refused(format!("there is no zone {zone}")));
    }
    Ok(record(reader, ZONES, &zone_key(zone))?.unwrap_or_default())
}

pub(super) fn retire(transaction: &mut Transaction<'_>, request: RetireIncarnation) -> CatalogResult<ZoneView> {
    let before = zone_record(transaction, request.zone)?;
    if request.incarnation < before.incarnation {
        return Err(CatalogError::Refused(format!("zone {} already has incarnation {}", request.zone, before.incarnation)));
    }
    if request.incarnation > before.incarnation {
        if request.spares_last_copies {
            check_last_copies(transaction, request.zone)?;
        }
        // A new zone has no copies to lose. Otherwise the scan restarts, even if one was in progress.
        let first = BlobId { session: SessionId(0), counter: 0 };
        let was_initialized = before.incarnation.0 != 0;
        let rebuild = was_initialized.then(|| RebuildCursor { next: first, since: transaction.now().catalog });
        transaction.put_record(ZONES, zone_key(request.zone), &ZoneRecord { incarnation: request.incarnation, rebuild });
    }
    view(transaction)
}

/// Fails if another zone is or may be missing a blob, because this zone may then hold its last copy.
fn check_last_copies(transaction: &Transaction<'_>, zone: ZoneIndex) -> CatalogResult<()> {
    let others: ZoneSet = ZoneIndex::ALL.into_iter().filter(|other| *other != zone).collect();
    for other in others.iter() {
        if zone_record(transaction, other)?.rebuild.is_some() {
            return Err(CatalogError::Refused(format!(
                "zone {other} is being rebuilt, and zone {zone} may hold the only copies"
            )));
        }
    }
    let under_replicated = ListIncomplete { zones: others, from: None, limit: 1 };
    if !incomplete(transaction, 1, &under_replicated)?.blobs.is_empty() {
        return Err(CatalogError::Refused(format!("other zones are missing copies that zone {zone} may hold")));
    }
    Ok(())
}

pub(super) fn advance(transaction: &mut Transaction<'_>, request: AdvanceRebuild) -> CatalogResult<RebuildProgress> {
    let zone = zone_record(transaction, request.zone)?;
    let cursor = match &zone.rebuild {
        Some(cursor) if zone.incarnation == request.incarnation => cursor,
        _ => {
            return Ok(RebuildProgress { finished: zone.rebuild.is_none(), ..RebuildProgress::default() });
        }
    };
    let from = blob_key(cursor.next);
    let to = request.to.map(blob_key);
    let to = to.as_deref().map_or(Bound::Unbounded, Bound::Included);
    let limit = request.limit.clamp(1, transaction.limits().page_length_max) as usize;
    // One extra row shows where to resume.
    let rows: Vec<_> =
        transaction.range(BLOBS, Bound::Included(from.as_ref()), to).take(limit + 1).collect::<CatalogResult<_>>()?;
    let incarnations = incarnations(transaction)?;
    let mut progress = RebuildProgress::default();
    let mut next = None;
    for (slot, (key, value)) in rows.into_iter().enumerate() {
        let id = read_blob_key(&key)?;
        // Blob records are large, so the commit's size is limited too.
        if slot == limit || transaction.own_bytes() > super::WRITES_SOFT_MAX {
            next = Some(id);
            break;
        }
        progress.examined += 1;
        let before = BlobRecord::decode(&value)?;
        if before.pending_deletion.is_none() && before.content.missing(&incarnations) != before.indexed_missing {
            // `write_blob` recomputes the missing zones and updates the index.
            write_blob(transaction, id, Some(&before), Some(before.clone()))?;
            progress.indexed += 1;
        }
    }
    // The scan stopped at `to`, which need not be the last blob.
    if next.is_none()
        && let Some(after_range) = request.to.and_then(successor)
    {
        next = Some(after_range.max(cursor.next));
    }
    progress.finished = next.is_none();
    let rebuild = next.map(|next| RebuildCursor { next, since: cursor.since });
    let record = ZoneRecord { incarnation: zone.incarnation, rebuild };
    transaction.put_record(ZONES, zone_key(request.zone), &record);
    Ok(progress)
}

/// The next blob id there can be.
fn successor(blob: BlobId) -> Option<BlobId> {
    match blob.counter.checked_add(1) {
        Some(counter) => Some(BlobId { counter, ..blob }),
        None => blob.session.0.checked_add(1).map(|session| BlobId { session: SessionId(session), counter: 0 }),
    }
}
