//! Kept versions: what a commit does with a row that it removes, and how that row is listed, restored and released (V1, V2).
//!
//! A row in `KEPT` holds its references to data like any version, and has exactly one row in `KEPT_QUEUE`.

use bytes::Bytes;
use cairn_types::codec::Record;
use cairn_types::records::{AbandonedRecord, Body, KeptGapRecord, KeptSize, VersionRow, Versioning};
use cairn_types::{BucketId, StoreFormat, WallTime};

use super::blobs::release as release_extents;
use super::directory::bucket_record;
use super::listing::{next_key, object_key};
use super::reader::{StateReader, queue_with_prefix, record, skip_within};
use super::sessions::{check_open, has_unreviewed_loss};
use super::tables::{
    ABANDONED, KEPT, KEPT_GAPS, KEPT_QUEUE, KeptKey, MANIFESTS, META_KEPT_SINCE, bucket_key, due_key, owner_key, rows_from_key,
};
use super::transaction::{Transaction, meta};
use super::versions::{change_usage, extents_of, install_copy, manifest};
use super::{WRITES_SOFT_MAX, history, inventory, upgrade};
use crate::{
    CatalogError, CatalogResult, Completeness, Keeping, KeptId, KeptSelection, KeptVersion, ListKept, Page, ReleaseKept,
    Released, RestoreKept, Written,
};

/// How a row leaves its key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Removal {
    /// A write replaces it, or a deletion removes it.
    Plain,
    /// Like `Plain`, despite a retention in governance mode.
    BypassingGovernance,
    /// A lifecycle rule removes it, and it has not been current since this time.
    Superseded(WallTime),
    /// An import removes it, and has saved it elsewhere (I9).
    Saved,
}

/// Since when commits keep what they remove.
pub(super) fn since(reader: &(impl StateReader + ?Sized)) -> CatalogResult<Option<WallTime>> {
    Ok(Some(WallTime(meta(reader, META_KEPT_SINCE)?)).filter(|since| since.0 != 0))
}

/// Whether this commit keeps what it removes. It reads that once, because a commit can remove a thousand versions.
pub(super) fn is_keeping(transaction: &mut Transaction<'_>) -> CatalogResult<bool> {
    if transaction.is_keeping.is_none() {
        transaction.is_keeping = Some(since(transaction)?.is_some());
    }
    Ok(transaction.is_keeping == Some(true))
}

/// See [`crate::Catalog::start_keeping`].
pub(super) fn start(transaction: &mut Transaction<'_>) -> CatalogResult<()> {
    if upgrade::format(transaction)? >= StoreFormat::V6 && since(transaction)?.is_none() {
        transaction.set_meta(META_KEPT_SINCE, transaction.now().wall.0.max(1));
    }
    Ok(())
}

fn key_of(bucket: BucketId, id: &KeptId) -> KeptKey {
    KeptKey { bucket, key: id.key.as_bytes().to_vec(), sequence: id.sequence, until: id.until, removed: id.removed }
}

/// The key of a kept version's row.
pub(crate) fn row_key(bucket: BucketId, id: &KeptId) -> Bytes {
    key_of(bucket, id).encode()
}

/// Keeps a row that was just removed, or else releases its data. Returns what the bucket's usage must count as kept.
pub(super) fn dispose(
    transaction: &mut Transaction<'_>,
    bucket: BucketId,
    key: &[u8],
    row: VersionRow,
    removal: Removal,
) -> CatalogResult<KeptSize> {
    if removal == Removal::Saved || !is_keeping(transaction)? {
        return discard(transaction, row).map(|()| KeptSize::default());
    }
    let now = transaction.now();
    let until = if let Removal::Superseded(since) = removal { since } else { now.wall };
    let name = KeptKey { bucket, key: key.to_vec(), sequence: row.position(), until, removed: now.catalog };
    transaction.put_record(KEPT, name.encode(), &row);
    transaction.put(KEPT_QUEUE, name.in_queue(), Bytes::new());
    Ok(KeptSize::of(key, &row))
}

/// Releases the data of a row that is gone for good.
fn discard(transaction: &mut Transaction<'_>, row: VersionRow) -> CatalogResult<()> {
    let VersionRow::Version(version) = row else { return Ok(()) };
    match version.details.body {
        Body::Manifest { id, .. } => {
            let mut manifest = manifest(transaction, id)?;
            // `manifest` has checked that the count is positive.
            manifest.references -= 1;
            if manifest.references == 0 {
                // The parts stay for the grace period, because running reads fetch them as they go (S4).
                let due = transaction.now().catalog.after(transaction.limits().garbage_grace);
                transaction.put_record(ABANDONED, due_key(due, id), &AbandonedRecord { bucket: None });
            }
            transaction.put_record(MANIFESTS, owner_key(id), &manifest);
            Ok(())
        }
        body => release_extents(transaction, extents_of(body, version.summary.length)),
    }
}

/// See [`crate::Commits::restore_kept`].
pub(super) fn restore(transaction: &mut Transaction<'_>, request: RestoreKept) -> CatalogResult<Written> {
    let RestoreKept { session, bucket, source, attributes, condition } = request;
    let settings = bucket_record(transaction, bucket)?;
    check_open(transaction, session)?;
    let Some(VersionRow::Version(version)) = record(transaction, KEPT, &row_key(bucket, &source))? else {
        return Err(CatalogError::SourceChanged);
    };
    install_copy(transaction, version, (bucket, settings), source.key, attributes, &condition)
}

/// See [`crate::Catalog::release_kept`].
pub(super) fn release(transaction: &mut Transaction<'_>, request: &ReleaseKept) -> CatalogResult<Released> {
    if has_unreviewed_loss(transaction)? {
        let why = "kept versions stay until an administrator has reviewed the catalog's possible loss of commits (P5)";
        return Err(CatalogError::Unavailable(why.to_owned()));
    }
    let bucket = request.bucket;
    let now = transaction.now().wall;
    let mut released = Released::default();
    let mut lacking = None;
    for id in &request.versions {
        if transaction.own_bytes() > WRITES_SOFT_MAX {
            break;
        }
        released.handled += 1;
        let name = key_of(bucket, id);
        let Some(row) = record::<VersionRow>(transaction, KEPT, &name.encode())? else { continue };
        transaction.delete(KEPT, name.encode());
        transaction.delete(KEPT_QUEUE, name.in_queue());
        released.size += KeptSize::of(&name.key, &row);
        // The versions that such a marker hid were removed before it, so they have expired too.
        if request.is_early || id.until != KeptId::FOR_EVER {
            let until = if id.until == KeptId::FOR_EVER { now } else { id.until };
            lacking = Some(joined(lacking, KeptGapRecord { from: row.created().wall.min(until), until }));
        }
        discard(transaction, row)?;
    }
    if released.size.versions > 0 {
        change_usage(transaction, bucket, |usage| usage.kept = usage.kept.minus(released.size))?;
    }
    match lacking {
        Some(lacking) if request.is_early => {
            let start = history::start(transaction, bucket)?;
            let earlier = gap(transaction, bucket)?.filter(|gap| gap.until > start);
            transaction.put_record(KEPT_GAPS, bucket_key(bucket), &joined(earlier, lacking));
        }
        Some(lacking) => history::gap_until(transaction, bucket, lacking.until)?,
        None => {}
    }
    Ok(released)
}

fn joined(first: Option<KeptGapRecord>, second: KeptGapRecord) -> KeptGapRecord {
    first.map_or(second, |first| KeptGapRecord { from: first.from.min(second.from), until: first.until.max(second.until) })
}

fn gap(reader: &(impl StateReader + ?Sized), bucket: BucketId) -> CatalogResult<Option<KeptGapRecord>> {
    record(reader, KEPT_GAPS, &bucket_key(bucket))
}

/// See [`crate::Catalog::keeping`].
pub(super) fn keeping(reader: &dyn StateReader) -> CatalogResult<Option<Keeping>> {
    let has_versions = queue_with_prefix(reader, KEPT_QUEUE, &[]).next().transpose()?.is_some();
    Ok(since(reader)?.map(|since| Keeping { since, has_versions }))
}

/// See [`crate::Catalog::completeness`].
pub(super) fn completeness(reader: &dyn StateReader, bucket: BucketId) -> CatalogResult<Completeness> {
    let is_versioned = bucket_record(reader, bucket)?.versioning == Versioning::Enabled;
    let recorded = history::start(reader, bucket)?;
    let since = since(reader)?;
    let start = if is_versioned { Some(recorded) } else { since.map(|since| since.max(recorded)) };
    Ok(Completeness { start, gap: gap(reader, bucket)?, is_keeping: since.is_some() })
}

/// The table of a listing, the prefix of its rows there, and the first row that it may return.
pub(crate) fn range_of(request: &ListKept) -> (super::Table, Bytes, Vec<u8>) {
    let bucket = request.bucket;
    let after = request.after.as_ref().map(|after| key_of(bucket, after));
    let (table, prefix, from, after) = match &request.selection {
        KeptSelection::Keys { prefix, after: key } => {
            let from = key.as_ref().map_or_default(|key| rows_from_key(bucket, &next_key(key.as_bytes())));
            (KEPT, rows_from_key(bucket, prefix.as_bytes()), from, after.map(|after| after.encode()))
        }
        KeptSelection::RemovedBy(time) => {
            (KEPT_QUEUE, bucket_key(bucket), KeptKey::queue_from(bucket, *time), after.map(|after| after.in_queue()))
        }
    };
    let from = prefix.to_vec().max(from.to_vec()).max(after.map_or_default(|after| next_key(&after)));
    (table, prefix, from)
}

/// See [`crate::Catalog::list_kept`].
pub(super) fn list(reader: &dyn StateReader, limit_max: u32, request: &ListKept) -> CatalogResult<Page<KeptVersion>> {
    let limit = request.limit.clamp(1, limit_max) as usize;
    let (table, prefix, from) = range_of(request);
    if !from.starts_with(&prefix) {
        return Ok(Page { entries: Vec::new(), is_truncated: false });
    }
    let mut rows = skip_within(reader, table, &prefix, &from).take(limit + 1).collect::<CatalogResult<Vec<_>>>()?;
    let is_truncated = rows.len() > limit;
    rows.truncate(limit);
    let entries = inventory::read_all(rows, |(key, mut value)| {
        let name = if table == KEPT { KeptKey::decode(&key)? } else { KeptKey::decode_from_queue(&key)? };
        if table == KEPT_QUEUE {
            let missing = || CatalogError::Corrupt("a kept version is queued but missing".to_owned());
            value = reader.get(KEPT, &name.encode())?.ok_or_else(missing)?;
        }
        let id = KeptId { key: object_key(&name.key)?, sequence: name.sequence, until: name.until, removed: name.removed };
        Ok(KeptVersion { id, row: VersionRow::decode(&value)? })
    })?;
    Ok(Page { entries, is_truncated })
}
