//! The commits of an import (ADR 40). They enforce I2 and I5, and never change the versions of a settled key.

use std::ops::Bound;

use bytes::Bytes;
use cairn_types::codec::Record;
use cairn_types::records::{
    AclRecord, AttributeChange, BucketRecord, ImportPhase, ImportProgress, ImportRecord, ImportedKeyRecord, MarkerRecord,
    ObjectLock, OfBucket, Registered, VersionDetails, VersionRecord, VersionRow, VersionSummary, Versioning,
};
use cairn_types::{BucketId, ObjectKey, SessionId, VersionId};

use super::blobs::{Content, check_encryption, commit_content};
use super::directory::bucket_record;
use super::listing::object_key;
use super::reader::{StateReader, queue_with_prefix, record};
use super::sessions::check_open;
use super::tables::{
    BUCKET_CONFIG, BUCKETS, FOREIGN_IDS, IMPORT_REPORTS, IMPORTED_KEYS, IMPORTS, bucket_config_key, bucket_key, current_key,
    foreign_id_key, number_value, prefix_end, read_current_key, read_number,
};
use super::transaction::Transaction;
use super::versions::{self, Located, current, derived_sequence, locate};
use super::{lifecycle, upgrade, uploads};
use crate::{
    CatalogError, CatalogResult, IMPORT_STEPS_MAX, ImportKey, ImportedContent, ImportedKeys, ImportedVersion, KeyImport,
    ListAfter, ListImportedKeys, Page, SaveImport, UploadName, VersionAttributes,
};

/// The kind under which the import record is stored.
pub(crate) const KIND: u8 = <ImportRecord as Registered<OfBucket>>::KIND.number;

/// The most key records that one commit deletes.
const FORGOTTEN_MAX: usize = 1000;

pub(super) fn phase(reader: &(impl StateReader + ?Sized), bucket: BucketId) -> CatalogResult<ImportPhase> {
    let import: Option<ImportRecord> = record(reader, BUCKET_CONFIG, &bucket_config_key(bucket, KIND))?;
    Ok(import.map_or(ImportPhase::Closed, |import| import.phase))
}

/// Reacts to a change of the import record; `import` is about to be stored. When an import starts, this starts its job and
/// suspends the bucket's lifecycle rules. When the import ends, the rules resume (I5).
pub(super) fn record_changes(transaction: &mut Transaction<'_>, bucket: BucketId, import: &Bytes) -> CatalogResult<()> {
    let was_active = phase(transaction, bucket)?.is_active();
    let is_active = ImportRecord::decode(import)?.phase.is_active();
    if was_active == is_active {
        return Ok(());
    }
    if is_active {
        transaction.put_record(IMPORTS, bucket_key(bucket), &ImportProgress::default());
    }
    let rules = transaction.get(BUCKET_CONFIG, &bucket_config_key(bucket, lifecycle::KIND))?;
    lifecycle::schedule(transaction, bucket, if is_active { None } else { rules.as_ref() })
}

/// See [`crate::Commits::import_key`].
pub(super) fn import_key(transaction: &mut Transaction<'_>, request: ImportKey) -> CatalogResult<Option<ImportedKeyRecord>> {
    let ImportKey { session, change, append } = request;
    let KeyImport { bucket, key, phase: read_phase, revision, remove, update, record: new } = change;
    let settings = bucket_record(transaction, bucket)?;
    check_open(transaction, session)?;
    if settings.trashed.is_some() {
        return Err(CatalogError::NoSuchBucket);
    }
    let row = current_key(bucket, key.as_bytes());
    let old: Option<ImportedKeyRecord> = record(transaction, IMPORTED_KEYS, &row)?;
    if phase(transaction, bucket)? != read_phase || old.as_ref().map(|old| old.revision) != revision {
        return Err(CatalogError::PreconditionFailed);
    }
    let is_settled = |record: &Option<ImportedKeyRecord>| record.as_ref().is_some_and(|record| record.is_settled);
    let keeps_versions = remove.is_empty() && update.is_empty() && append.is_none();
    let appended = append.iter().filter_map(|version| version.object.as_ref()).map(|(_, attributes)| attributes);
    let updated = update.iter().map(|(_, attributes)| attributes);
    let has_lock = appended.chain(updated).any(|attributes| attributes.lock.is_some());
    // Before the switch, an import neither settles a key nor locks a version (I5). After the switch, a settled key stays settled
    // and keeps its versions (I2). Once the import is complete, only the key's record may change.
    let is_allowed = match read_phase {
        ImportPhase::Copying => !is_settled(&new) && !has_lock,
        ImportPhase::Switched => !is_settled(&old) || (keeps_versions && is_settled(&new)),
        ImportPhase::Complete => keeps_versions,
        ImportPhase::Closed | ImportPhase::Cancelled => false,
    };
    if !is_allowed || remove.len().max(update.len()) > IMPORT_STEPS_MAX {
        return Err(CatalogError::Refused("the import's phase or the key's mark forbids this change".to_owned()));
    }
    if has_lock && settings.lock.is_none() {
        return Err(CatalogError::BucketState("a version is locked, but the bucket has no Object Lock"));
    }

    versions::remove_several(transaction, bucket, key.as_bytes(), &remove)?;
    // The loop continues after an error, so that PostgreSQL fetches all missing rows in one round trip.
    let results: Vec<_> = update.into_iter().map(|(id, source)| update_version(transaction, bucket, &key, id, source)).collect();
    results.into_iter().collect::<CatalogResult<()>>()?;
    if let Some(version) = append {
        append_version(transaction, session, bucket, &settings, &key, version)?;
    }

    replace_key_record(transaction, row, old.as_ref(), new)
}

/// Writes or deletes a key's record, and its copy in the table of reports. Returns the record with its new revision.
fn replace_key_record(
    transaction: &mut Transaction<'_>,
    row: Bytes,
    old: Option<&ImportedKeyRecord>,
    new: Option<ImportedKeyRecord>,
) -> CatalogResult<Option<ImportedKeyRecord>> {
    if old.is_some_and(ImportedKeyRecord::is_reported) {
        transaction.delete(IMPORT_REPORTS, row.clone());
    }
    let Some(new) = new else {
        transaction.delete(IMPORTED_KEYS, row);
        return Ok(None);
    };
    let is_accepted = upgrade::typed_field(transaction, new.is_accepted)?;
    let new = ImportedKeyRecord { revision: transaction.next_sequence()?, is_accepted, ..new };
    if new.is_reported() {
        transaction.put_record(IMPORT_REPORTS, row.clone(), &new);
    }
    transaction.put_record(IMPORTED_KEYS, row, &new);
    Ok(Some(new))
}

fn update_version(
    transaction: &mut Transaction<'_>,
    bucket: BucketId,
    key: &ObjectKey,
    id: VersionId,
    source: VersionAttributes,
) -> CatalogResult<()> {
    let current = current(transaction, bucket, key.as_bytes())?;
    let (mut version, is_current) = match locate(transaction, bucket, key.as_bytes(), current, id)? {
        Some(Located::Current(stored)) => (stored.version, true),
        Some(Located::Noncurrent(row)) => (versions::not_a_marker(row)?, false),
        None => return Err(CatalogError::NoSuchVersion),
    };
    let before = version.clone();
    let acl = source.metadata.attributes.get::<AclRecord>()?;
    version.details.metadata.attributes.apply(acl.map_or_else(AttributeChange::delete::<AclRecord>, AttributeChange::put));
    version.details.tags = source.tags;
    versions::set_lock(transaction, bucket, &mut version, source.lock)?;
    if version != before {
        let replaced = versions::text_bytes(key.as_bytes(), &before.details);
        versions::rewrite(transaction, bucket, key.as_bytes(), version, is_current, replaced)?;
    }
    Ok(())
}

fn append_version(
    transaction: &mut Transaction<'_>,
    session: SessionId,
    bucket: BucketId,
    settings: &BucketRecord,
    key: &ObjectKey,
    version: ImportedVersion,
) -> CatalogResult<()> {
    let id = version.id;
    if settings.versioning == Versioning::Unversioned && (id != VersionId::Null || version.object.is_none()) {
        return Err(CatalogError::BucketState("the source has enabled versioning since its configuration was read"));
    }
    if derived_sequence(bucket, key.as_bytes(), id).is_some() {
        return Err(CatalogError::BucketState(
            "the source derives the same version IDs as this bucket: cancel the import and start it again",
        ));
    }
    let current = current(transaction, bucket, key.as_bytes())?;
    if locate(transaction, bucket, key.as_bytes(), current.clone(), id)?.is_some() {
        return Err(CatalogError::Refused("the key already has a version with this id".to_owned()));
    }
    if let Some(stored) = current {
        versions::demote(transaction, bucket, key.as_bytes(), &stored)?;
    }
    let sequence = transaction.next_sequence()?;
    match imported_row(transaction, session, bucket, key, sequence, version)? {
        (VersionRow::Marker(marker), _) => versions::insert_marker(transaction, bucket, key.as_bytes(), marker),
        (VersionRow::Version(version), lock) => versions::insert_current(transaction, bucket, key.as_bytes(), version, lock),
    }
}

/// Commits the data of a version that has its own ID and date. The caller must insert the returned row, with the returned lock.
pub(super) fn imported_row(
    transaction: &mut Transaction<'_>,
    session: SessionId,
    bucket: BucketId,
    key: &ObjectKey,
    sequence: u64,
    ImportedVersion { id, last_modified, object }: ImportedVersion,
) -> CatalogResult<(VersionRow, Option<ObjectLock>)> {
    let now = transaction.now();
    if id != VersionId::Null && derived_sequence(bucket, key.as_bytes(), id).is_none() {
        transaction.put(FOREIGN_IDS, foreign_id_key(bucket, key.as_bytes(), id), number_value(sequence));
    }
    // Retention and lifecycle measure from the creation, so the version keeps its age in both clocks (T1).
    let created = now.catalog.before(now.wall.since(last_modified));
    let Some((content, VersionAttributes { etag, checksum, mut metadata, tags, storage_class, lock })) = object else {
        return Ok((VersionRow::Marker(MarkerRecord { sequence, id, last_modified, created }), None));
    };
    let (body, length) = match content {
        ImportedContent::Whole(content) => {
            check_encryption(&metadata, content.encryption().is_some())?;
            let Content { extents, length } = commit_content(transaction, session, content)?;
            (versions::body_of(extents), length)
        }
        ImportedContent::Parts(upload_id, parts) => {
            let name = UploadName { bucket, key: key.clone(), upload_id };
            let (owner, upload) = uploads::find(transaction, &name)?.ok_or(CatalogError::NoSuchUpload)?;
            metadata = upload.attributes.metadata;
            let part_length_min = 0;
            uploads::close(transaction, &name, owner, &parts, part_length_min)?
        }
    };
    let summary = VersionSummary { sequence, id, last_modified, created, length, etag, checksum, storage_class };
    Ok((VersionRow::Version(VersionRecord { summary, details: VersionDetails { body, metadata, tags, lock: None } }), lock))
}

/// See [`crate::Catalog::imported_keys`].
pub(super) fn find(reader: &dyn StateReader, bucket: BucketId, keys: &[ObjectKey]) -> CatalogResult<ImportedKeys> {
    let records = keys.iter().map(|key| record(reader, IMPORTED_KEYS, &current_key(bucket, key.as_bytes())));
    Ok(ImportedKeys { records: records.collect::<CatalogResult<_>>()?, phase: phase(reader, bucket)? })
}

/// The table and the key range of a listing of key records.
pub(crate) fn range_of(request: &ListImportedKeys) -> (super::Table, Vec<u8>, Option<Vec<u8>>) {
    let from = request.after.as_ref().map_or_else(Vec::new, |after| super::listing::next_key(after.as_bytes()));
    let table = if request.only_reported { IMPORT_REPORTS } else { IMPORTED_KEYS };
    (table, current_key(request.bucket, &from).to_vec(), prefix_end(&bucket_key(request.bucket)))
}

/// See [`crate::Catalog::list_imported_keys`].
pub(super) fn list_keys(
    reader: &dyn StateReader,
    limit_max: u32,
    request: &ListImportedKeys,
) -> CatalogResult<Page<(ObjectKey, ImportedKeyRecord)>> {
    let (table, from, to) = range_of(request);
    let rows = reader.range(table, Bound::Included(&from), to.as_deref().map_or(Bound::Unbounded, Bound::Excluded));
    page(rows, request.limit.min(limit_max), |key| object_key(read_current_key(key)?.1))
}

/// See [`crate::Catalog::imports`].
pub(super) fn list(reader: &dyn StateReader, request: &ListAfter<BucketId>) -> CatalogResult<Page<(BucketId, ImportProgress)>> {
    let after = request.after.map(bucket_key);
    let rows = reader.range(IMPORTS, after.as_deref().map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
    page(rows, request.limit, |key| read_number(key).map(BucketId))
}

pub(super) fn page<Key, Value: Record>(
    mut rows: super::reader::RowIterator<'_>,
    limit: u32,
    read_key: impl Fn(&[u8]) -> CatalogResult<Key>,
) -> CatalogResult<Page<(Key, Value)>> {
    let limit = limit.max(1) as usize;
    let mut entries = Vec::new();
    for row in rows.by_ref().take(limit) {
        let (key, value) = row?;
        entries.push((read_key(&key)?, Value::decode(&value)?));
    }
    let is_truncated = entries.len() == limit && rows.next().transpose()?.is_some();
    Ok(Page { entries, is_truncated })
}

/// See [`crate::Catalog::save_import`].
pub(super) fn save(transaction: &mut Transaction<'_>, request: &SaveImport) -> CatalogResult<()> {
    let row = bucket_key(request.bucket);
    if record::<ImportProgress>(transaction, IMPORTS, &row)?.as_ref() != Some(&request.expected) {
        return Err(CatalogError::PreconditionFailed);
    }
    let is_emptied = upgrade::typed_field(transaction, request.progress.error.as_ref().and(request.progress.is_emptied))?;
    transaction.put_record(IMPORTS, row, &ImportProgress { is_emptied, ..request.progress.clone() });
    Ok(())
}

/// See [`crate::Catalog::forget_import`].
pub(super) fn forget(transaction: &mut Transaction<'_>, bucket: BucketId) -> CatalogResult<bool> {
    let prefix = bucket_key(bucket);
    if transaction.get(BUCKETS, &prefix)?.is_some() && phase(transaction, bucket)? != ImportPhase::Closed {
        return Err(CatalogError::PreconditionFailed);
    }
    let rows: Vec<_> =
        queue_with_prefix(transaction, IMPORTED_KEYS, &prefix).take(FORGOTTEN_MAX).collect::<CatalogResult<_>>()?;
    let has_more = rows.len() == FORGOTTEN_MAX;
    for (key, value) in rows {
        if ImportedKeyRecord::decode(&value)?.is_reported() {
            transaction.delete(IMPORT_REPORTS, key.clone());
        }
        transaction.delete(IMPORTED_KEYS, key);
    }
    if !has_more {
        transaction.delete(IMPORTS, prefix);
    }
    Ok(has_more)
}
