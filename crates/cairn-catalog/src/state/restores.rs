//! Puts the versions of a backup back into a bucket that is in use. No other version is removed or ceases to be current (S11).

use cairn_types::VersionId;
use cairn_types::records::{VersionRow, Versioning};

use super::directory::bucket_record;
use super::imports::{imported_row, phase};
use super::reader::StateReader;
use super::sessions::check_open;
use super::tables::{NONCURRENT, NULL_VERSIONS, current_key, noncurrent_key, number_value};
use super::transaction::Transaction;
use super::versions::{self, Located, change_usage, count_text, current, locate, newest_noncurrent, text_bytes};
use crate::{CatalogError, CatalogResult, PlacedRow, RestoreVersion, RowPlace, SavedAs, SavedRow};

/// See [`crate::Catalog::place_saved_row`].
pub(super) fn place(reader: &(impl StateReader + ?Sized), row: &SavedRow) -> CatalogResult<PlacedRow> {
    let &SavedRow { bucket, ref key, id, sequence, saved_as } = row;
    let key = key.as_bytes();
    let versioning = bucket_record(reader, bucket)?.versioning;
    if phase(reader, bucket)?.is_active() {
        return Err(CatalogError::BucketState("the bucket is being imported; wait for the import"));
    }
    let current = current(reader, bucket, key)?;
    let has_current = current.is_some();
    let newest = match &current {
        Some(stored) => Some(stored.version.summary.sequence),
        None => newest_noncurrent(reader, bucket, key)?.map(|(sequence, _)| sequence),
    };
    let is_older = newest.is_some_and(|newest| newest > sequence);
    let namesake = locate(reader, bucket, key, current, id)?.map(|located| match located {
        Located::Current(stored) => stored.version.summary.sequence,
        Located::Noncurrent(row) => row.position(),
    });
    let fits = versioning != Versioning::Unversioned || (id == VersionId::Null && saved_as == SavedAs::Current);
    let place = match namesake {
        // Every overwrite in a bucket without versioning has the ID `null`.
        Some(found) if found == sequence || id != VersionId::Null => RowPlace::Present,
        Some(_) => RowPlace::Occupied,
        None if !fits || reader.get(NONCURRENT, &noncurrent_key(bucket, key, sequence))?.is_some() => RowPlace::Occupied,
        None if is_older => RowPlace::Older,
        None if has_current => RowPlace::Occupied,
        None if saved_as == SavedAs::Noncurrent => RowPlace::Exposed,
        None => RowPlace::Newest,
    };
    Ok(PlacedRow { place, is_hidden: is_older && !has_current })
}

/// See [`crate::Commits::restore_version`].
pub(super) fn restore(transaction: &mut Transaction<'_>, request: RestoreVersion) -> CatalogResult<()> {
    let RestoreVersion { session, row, version } = request;
    check_open(transaction, session)?;
    let place = place(transaction, &row)?.place;
    if !matches!(place, RowPlace::Newest | RowPlace::Older) {
        return Err(CatalogError::PreconditionFailed);
    }
    let SavedRow { bucket, key, id, sequence, .. } = row;
    let (row, lock) = imported_row(transaction, session, bucket, &key, sequence, version)?;
    let key = key.as_bytes();
    let mut version = match row {
        VersionRow::Marker(marker) => return versions::insert_marker(transaction, bucket, key, marker),
        VersionRow::Version(version) => version,
    };
    let has_object_lock = bucket_record(transaction, bucket)?.lock.is_some();
    let lock = lock.filter(|_| has_object_lock);
    if place == RowPlace::Newest {
        return versions::insert_current(transaction, bucket, key, version, lock);
    }
    let length = version.summary.length;
    versions::set_lock(transaction, bucket, &mut version, lock)?;
    count_text(transaction, bucket, 0, text_bytes(key, &version.details))?;
    transaction.put_record(NONCURRENT, noncurrent_key(bucket, key, sequence), &VersionRow::Version(version));
    if id == VersionId::Null {
        transaction.put(NULL_VERSIONS, current_key(bucket, key), number_value(sequence));
    }
    change_usage(transaction, bucket, |usage| {
        usage.noncurrent_versions += 1;
        usage.noncurrent_bytes += length;
    })
}
