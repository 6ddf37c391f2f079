//! Bucket configuration: one row for each bucket and kind, opaque to the catalog.
//!
//! Format 1 kept tags and CORS in tables of their own. Such a row moves when it is next written.

use cairn_types::BucketId;
use cairn_types::records::{BucketConfig, BucketConfigChange};

use super::reader::{StateReader, rows_with_prefix};
use super::tables::{BUCKET_CONFIG, FORMAT_1_CONFIG, bucket_config_key, bucket_key, read_bucket_config_key};
use super::transaction::Transaction;
use super::{imports, lifecycle, subscribers};
use crate::{BUCKET_CONFIG_LENGTH_MAX, CatalogError, CatalogResult};

pub(super) fn read(reader: &(impl StateReader + ?Sized), bucket: BucketId) -> CatalogResult<BucketConfig> {
    let key = bucket_key(bucket);
    let old = FORMAT_1_CONFIG.into_iter().filter_map(|(kind, table)| {
        let row = reader.get(table, &key).transpose()?;
        Some(row.map(|value| (kind, value)))
    });
    let new = rows_with_prefix(reader, BUCKET_CONFIG, &key).map(|row| {
        let (key, value) = row?;
        Ok((read_bucket_config_key(&key)?.1, value))
    });
    // Every read is attempted before an error is returned, so that PostgreSQL fetches all missing rows in one round trip.
    let rows: Vec<_> = old.chain(new).collect();
    rows.into_iter().collect::<CatalogResult<Vec<_>>>().map(BucketConfig::from_stored)
}

pub(super) fn write(transaction: &mut Transaction<'_>, bucket: BucketId, change: BucketConfigChange) -> CatalogResult<()> {
    let BucketConfigChange { kind, mut value, .. } = change;
    let length = value.as_ref().map_or(0, bytes::Bytes::len);
    if length > BUCKET_CONFIG_LENGTH_MAX {
        let name = kind.name;
        return Err(CatalogError::Refused(format!("{name} has {length} bytes; the limit is {BUCKET_CONFIG_LENGTH_MAX}")));
    }
    if kind.number == lifecycle::KIND {
        lifecycle::rules_change(transaction, bucket, value.as_ref())?;
    }
    if kind.number == imports::KIND
        && let Some(import) = &value
    {
        imports::record_changes(transaction, bucket, import)?;
    }
    match kind.number {
        subscribers::NOTIFICATIONS => subscribers::notifications_change(transaction, bucket, value.as_ref())?,
        subscribers::REPLICATION => value = subscribers::replication_changes(transaction, bucket, value.as_ref())?,
        _ => {}
    }
    let key = bucket_config_key(bucket, kind.number);
    if let Some((_, old_table)) = FORMAT_1_CONFIG.into_iter().find(|(number, _)| *number == kind.number) {
        transaction.delete(old_table, bucket_key(bucket));
    }
    match value {
        Some(value) => transaction.put(BUCKET_CONFIG, key, value),
        None => transaction.delete(BUCKET_CONFIG, key),
    }
    Ok(())
}

pub(super) fn delete_all(transaction: &mut Transaction<'_>, bucket: BucketId) -> CatalogResult<()> {
    subscribers::close_all(transaction, bucket)?;
    let rows: Vec<_> = rows_with_prefix(transaction, BUCKET_CONFIG, &bucket_key(bucket)).collect::<CatalogResult<_>>()?;
    for (key, _) in rows {
        if read_bucket_config_key(&key)?.1 == lifecycle::KIND {
            lifecycle::rules_change(transaction, bucket, None)?;
        }
        transaction.delete(BUCKET_CONFIG, key);
    }
    for (_, table) in FORMAT_1_CONFIG {
        transaction.delete(table, bucket_key(bucket));
    }
    Ok(())
}
