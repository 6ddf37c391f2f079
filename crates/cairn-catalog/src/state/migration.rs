//! Exports and imports raw rows for a migration.

use std::ops::Bound;

use bytes::Bytes;
use cairn_types::BucketId;
use cairn_types::records::{BlobRecord, KeptSize, UsageRecord};

use super::blobs::write_blob;
use super::reader::{StateReader, record};
use super::sessions::check_open;
use super::tables::{BLOBS, META_SEQUENCE, META_SESSION, USAGE, blob_key, bucket_key, number_value};
use super::transaction::{Transaction, meta};
use super::versions::change_usage;
use crate::{AssignedNumbers, CatalogError, CatalogResult, ImportRows, ImportedRow, ListRows, ROW_PAGE_BYTES, RowPage};

/// The maximum number of rows in a page.
pub(crate) const ROWS_MAX: u32 = 2000;

/// See [`crate::Catalog::rows`].
pub(super) fn rows(reader: &dyn StateReader, request: &ListRows) -> CatalogResult<RowPage> {
    let limit = request.limit.clamp(1, ROWS_MAX) as usize;
    let from = request.after.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
    let mut page = RowPage::default();
    let mut size_bytes = 0;
    for row in reader.range(request.table, from, Bound::Unbounded).take(limit + 1) {
        let (key, value) = row?;
        if page.rows.len() == limit || size_bytes >= ROW_PAGE_BYTES {
            page.is_truncated = true;
            break;
        }
        size_bytes += key.len() + value.len();
        page.rows.push((key, value));
    }
    Ok(page)
}

/// See [`crate::Catalog::assigned_numbers`].
pub(super) fn given(reader: &dyn StateReader) -> CatalogResult<AssignedNumbers> {
    Ok(AssignedNumbers { sequence: meta(reader, META_SEQUENCE)?, session: meta(reader, META_SESSION)? })
}

/// See [`crate::Catalog::import_rows`].
pub(super) fn import(transaction: &mut Transaction<'_>, request: ImportRows) -> CatalogResult<()> {
    check_open(transaction, request.session)?;
    if request.rows.iter().any(|row| matches!(row, ImportedRow::Blob { .. })) {
        super::notes::restart_volume_index(transaction)?;
    }
    for row in request.rows {
        match row {
            ImportedRow::Plain { table, key, value: Some(value) } => transaction.put(table, key, value),
            ImportedRow::Plain { table, key, value: None } => transaction.delete(table, key),
            ImportedRow::Blob { id, record: after } => {
                let before: Option<BlobRecord> = record(transaction, BLOBS, &blob_key(id))?;
                write_blob(transaction, id, before.as_ref(), after)?;
            }
            ImportedRow::Usage { bucket, wanted: None, .. } => transaction.delete(USAGE, bucket_key(bucket)),
            ImportedRow::Usage { bucket, found, wanted: Some(wanted) } => {
                import_usage(transaction, bucket, found.unwrap_or_default(), wanted)?;
            }
            ImportedRow::Numbers(AssignedNumbers { sequence, session }) => {
                let newest = transaction.meta(META_SESSION)?.max(session);
                transaction.set_meta(META_SESSION, newest);
                // The counter is written without reading it first, because a read would make the PostgreSQL backend allocate a
                // block of numbers.
                transaction.put(super::tables::META, Bytes::from_static(META_SEQUENCE), number_value(sequence));
            }
        }
    }
    Ok(())
}

/// Adds the difference between `wanted` and `found`, because PostgreSQL stores a bucket's usage as deltas.
fn import_usage(
    transaction: &mut Transaction<'_>,
    bucket: BucketId,
    found: UsageRecord,
    wanted: UsageRecord,
) -> CatalogResult<()> {
    let mut is_possible = true;
    change_usage(transaction, bucket, |usage| {
        for ((counter, subtracted), added) in fields(usage).into_iter().zip(values(found)).zip(values(wanted)) {
            match counter.checked_add(added).and_then(|sum| sum.checked_sub(subtracted)) {
                Some(result) => *counter = result,
                None => is_possible = false,
            }
        }
    })?;
    if is_possible { Ok(()) } else { Err(CatalogError::Refused("a bucket's usage would become negative".to_owned())) }
}

/// The counters, in the order of their columns in PostgreSQL.
pub(crate) fn fields(usage: &mut UsageRecord) -> [&mut u64; 12] {
    let UsageRecord {
        objects,
        object_bytes,
        noncurrent_versions,
        noncurrent_bytes,
        delete_markers,
        uploads,
        parts,
        part_bytes,
        text_bytes,
        kept: KeptSize { versions, chunk_bytes, catalog_bytes },
    } = usage;
    [
        objects,
        object_bytes,
        noncurrent_versions,
        noncurrent_bytes,
        delete_markers,
        uploads,
        parts,
        part_bytes,
        text_bytes,
        versions,
        chunk_bytes,
        catalog_bytes,
    ]
}

fn values(mut usage: UsageRecord) -> [u64; 12] {
    fields(&mut usage).map(|value| *value)
}
