//! Object versions: what PUT, copy and DELETE do in each versioning state (AWS, "How S3 Versioning works").
//!
//! The version tables have these invariants:
//!
//! - A key's row in `CURRENT` is its newest version. All of its rows in `NONCURRENT` have lower sequence numbers.
//! - If a key has no row in `CURRENT`, it has none in `NONCURRENT` either, or its newest one there is a delete marker.
//! - A key has at most one `null` version or marker. `NULL_VERSIONS` points to it if and only if it is in `NONCURRENT`.
//! - `FOREIGN_IDS` points to every version and marker whose id is neither `null` nor derived from its sequence number.
//! - A bucket that was never versioned has rows only in `CURRENT`.

use std::collections::BTreeSet;

use bytes::Bytes;
use cairn_mutation::{Rule, holds};
use cairn_types::codec::Record;
use cairn_types::records::{
    AclRecord, Body, BucketRecord, Event, Extent, LegalHold, ManifestId, ManifestRecord, MarkerRecord, ObjectLock, OfVersion,
    Registered, Size, UsageRecord, VersionChange, VersionDetails, VersionRecord, VersionRow, VersionSummary, Versioning,
};
use cairn_types::{BucketId, CatalogTime, ObjectKey, VersionId};
use xxhash_rust::xxh3::xxh3_64;

use super::blobs::{Content, check_encryption, commit_content, is_encrypted, share};
use super::changes::{self, log};
use super::conditions::Subject;
use super::directory::bucket_record;
use super::kept::{self, Removal};
use super::reader::{StateReader, queue_with_prefix, record, rows_with_prefix};
use super::sessions::check_open;
use super::tables::{
    CURRENT, FOREIGN_IDS, MANIFESTS, NONCURRENT, NULL_VERSIONS, RETAINED, USAGE, bucket_key, current_key, foreign_id_key,
    noncurrent_key, number_value, owner_key, read_noncurrent_key, read_number, retained_key, rows_of_key,
};
use super::transaction::Transaction;
use crate::{
    CatalogError, CatalogResult, ChangeVersion, Changed, CopyVersion, DeleteTarget, DeleteVersion, DeleteVersions, Deleted,
    NullVersion, PutVersion, SourceVersion, VersionAttributes, WriteCondition, Written,
};

/// Builds a version id: a hash, followed by the sequence number masked with it. Ids do not look sequential, the id of another key
/// never matches, and a version is found from its id without a search.
pub fn version_id(bucket: BucketId, key: &[u8], sequence: u64) -> VersionId {
    let mut text = Vec::with_capacity(16 + key.len());
    text.extend_from_slice(&bucket.0.to_be_bytes());
    text.extend_from_slice(&sequence.to_be_bytes());
    text.extend_from_slice(key);
    let hash = xxh3_64(&text);
    let mut id = [0; 16];
    id[..8].copy_from_slice(&hash.to_be_bytes());
    id[8..].copy_from_slice(&(sequence ^ hash.rotate_left(32)).to_be_bytes());
    VersionId::Id(id)
}

/// The sequence number from which [`version_id`] derived this id. `None` for any other id.
pub fn derived_sequence(bucket: BucketId, key: &[u8], id: VersionId) -> Option<u64> {
    let VersionId::Id(bytes) = id else { return None };
    let (hash, rest) = bytes.split_at(8);
    let number = |bytes: &[u8]| bytes.try_into().map_or(0, u64::from_be_bytes);
    let sequence = number(rest) ^ number(hash).rotate_left(32);
    if version_id(bucket, key, sequence) == id { Some(sequence) } else { None }
}

/// The sequence number that an id refers to. A derived id reveals it even after the version's deletion. For `null`, it is known
/// only while the version is noncurrent.
pub(super) fn sequence_of(
    reader: &(impl StateReader + ?Sized),
    bucket: BucketId,
    key: &[u8],
    id: VersionId,
) -> CatalogResult<Option<u64>> {
    match derived_sequence(bucket, key, id) {
        None if id == VersionId::Null => null_pointer(reader, bucket, key),
        None => reader.get(FOREIGN_IDS, &foreign_id_key(bucket, key, id))?.map(|row| read_number(&row)).transpose(),
        derived => Ok(derived),
    }
}

/// Deletes the lookup row of a removed version, if it was imported.
fn forget_id(transaction: &mut Transaction<'_>, bucket: BucketId, key: &[u8], id: VersionId) {
    if id != VersionId::Null && derived_sequence(bucket, key, id).is_none() {
        transaction.delete(FOREIGN_IDS, foreign_id_key(bucket, key, id));
    }
}

/// A version with its encoded row.
#[derive(Debug, Clone)]
pub(super) struct Stored {
    /// The encoded row, which moves between the tables unchanged.
    pub row: Bytes,
    pub version: VersionRecord,
}

/// A row and the table that holds it.
#[derive(Debug, Clone)]
pub(super) enum Located {
    Current(Stored),
    Noncurrent(VersionRow),
}

fn wrong_kind() -> CatalogError {
    CatalogError::Corrupt("the table of current versions holds a delete marker".to_owned())
}

/// The key's current version.
pub(super) fn current(reader: &(impl StateReader + ?Sized), bucket: BucketId, key: &[u8]) -> CatalogResult<Option<Stored>> {
    let Some(row) = reader.get(CURRENT, &current_key(bucket, key))? else {
        return Ok(None);
    };
    match VersionRow::decode(&row)? {
        VersionRow::Version(version) => Ok(Some(Stored { row, version })),
        VersionRow::Marker(_) => Err(wrong_kind()),
    }
}

/// The sequence and encoded row of the key's newest entry in `NONCURRENT`.
pub(super) fn newest_noncurrent(
    reader: &(impl StateReader + ?Sized),
    bucket: BucketId,
    key: &[u8],
) -> CatalogResult<Option<(u64, Bytes)>> {
    match rows_with_prefix(reader, NONCURRENT, &rows_of_key(bucket, key)).next() {
        None => Ok(None),
        Some(row) => {
            let (row_key, row) = row?;
            Ok(Some((read_noncurrent_key(&row_key)?.number, row)))
        }
    }
}

/// Finds the version or marker with this id. `current` is the key's current version, which the caller has already read.
pub(super) fn locate(
    reader: &(impl StateReader + ?Sized),
    bucket: BucketId,
    key: &[u8],
    current: Option<Stored>,
    id: VersionId,
) -> CatalogResult<Option<Located>> {
    if let Some(stored) = current.filter(|stored| stored.version.summary.id == id) {
        return Ok(Some(Located::Current(stored)));
    }
    let Some(sequence) = sequence_of(reader, bucket, key, id)? else { return Ok(None) };
    let row: Option<VersionRow> = record(reader, NONCURRENT, &noncurrent_key(bucket, key, sequence))?;
    Ok(row.filter(|row| row_id(row) == id).map(Located::Noncurrent))
}

/// The sequence of the key's `null` version or marker, if that is noncurrent.
pub(super) fn null_pointer(reader: &(impl StateReader + ?Sized), bucket: BucketId, key: &[u8]) -> CatalogResult<Option<u64>> {
    reader.get(NULL_VERSIONS, &current_key(bucket, key))?.map(|row| read_number(&row)).transpose()
}

pub(super) fn row_id(row: &VersionRow) -> VersionId {
    match row {
        VersionRow::Version(version) => version.summary.id,
        VersionRow::Marker(marker) => marker.id,
    }
}

pub(super) fn change_usage(
    transaction: &mut Transaction<'_>,
    bucket: BucketId,
    change: impl FnOnce(&mut UsageRecord),
) -> CatalogResult<()> {
    let mut usage: UsageRecord = record(transaction, USAGE, &bucket_key(bucket))?.unwrap_or_default();
    change(&mut usage);
    transaction.put_record(USAGE, bucket_key(bucket), &usage);
    Ok(())
}

/// What a row counts towards [`UsageRecord::text_bytes`].
pub(super) fn text_bytes(key: &[u8], details: &VersionDetails) -> u64 {
    key.len() as u64 + Size::attributes(&details.metadata, &details.tags)
}

/// Changes [`UsageRecord::text_bytes`].
pub(super) fn count_text(transaction: &mut Transaction<'_>, bucket: BucketId, removed: u64, added: u64) -> CatalogResult<()> {
    if removed == added {
        return Ok(());
    }
    change_usage(transaction, bucket, |usage| usage.text_bytes = usage.text_bytes.saturating_sub(removed) + added)
}

pub(super) fn put(transaction: &mut Transaction<'_>, request: PutVersion) -> CatalogResult<Written> {
    let PutVersion { event, session, bucket, key, content, attributes, condition } = request;
    let settings = bucket_record(transaction, bucket)?;
    if holds(Rule::S2) {
        check_open(transaction, session)?;
    }
    ObjectLock::check_new(attributes.lock, settings.lock, transaction.now().wall)?;
    let target = Target::prepare(transaction, bucket, settings, key, &condition)?;
    check_encryption(&attributes.metadata, content.encryption().is_some())?;
    let Content { extents, length } = commit_content(transaction, session, content)?;
    target.install(transaction, body_of(extents), length, attributes, event)
}

pub(super) fn body_of(mut extents: Vec<Extent>) -> Body {
    match extents.as_mut_slice() {
        [] => Body::Empty,
        [Extent::Inline { id, .. }] => Body::Inline(*id),
        _ => Body::Extents(extents),
    }
}

/// The extents of a body that is not a manifest.
#[must_use]
pub fn extents_of(body: Body, length: u64) -> Vec<Extent> {
    match body {
        Body::Empty | Body::Manifest { .. } => Vec::new(),
        Body::Inline(id) => vec![Extent::Inline { id, length }],
        Body::Extents(extents) => extents,
    }
}

/// Returns the source of a copy if it still exists unchanged (B5).
pub(super) fn source(reader: &(impl StateReader + ?Sized), source: &SourceVersion) -> CatalogResult<VersionRecord> {
    let key = source.key.as_bytes();
    let current = current(reader, source.bucket, key)?;
    match locate(reader, source.bucket, key, current, source.version_id)? {
        Some(Located::Current(Stored { version, .. }) | Located::Noncurrent(VersionRow::Version(version)))
            if version.summary.sequence == source.sequence =>
        {
            Ok(version)
        }
        _ => Err(CatalogError::SourceChanged),
    }
}

pub(super) fn copy(transaction: &mut Transaction<'_>, request: CopyVersion) -> CatalogResult<Written> {
    let CopyVersion { session, source: from, bucket, key, attributes, condition } = request;
    let settings = bucket_record(transaction, bucket)?;
    check_open(transaction, session)?;
    ObjectLock::check_new(attributes.lock, settings.lock, transaction.now().wall)?;
    let version = source(transaction, &from)?;
    install_copy(transaction, version, (bucket, settings), key, attributes, &condition)
}

/// Writes a new current version that shares the data of `version` (B5).
pub(super) fn install_copy(
    transaction: &mut Transaction<'_>,
    version: VersionRecord,
    (bucket, settings): (BucketId, BucketRecord),
    key: ObjectKey,
    attributes: VersionAttributes,
    condition: &WriteCondition,
) -> CatalogResult<Written> {
    check_encryption(&attributes.metadata, is_encrypted(&version.details.metadata)?)?;
    let target = Target::prepare(transaction, bucket, settings, key, condition)?;
    let length = version.summary.length;
    // Adds the new reference before the old one is released, because source and target may be the same.
    let body = match version.details.body {
        body @ Body::Manifest { id, .. } => {
            let mut manifest = manifest(transaction, id)?;
            manifest.references = manifest.references.saturating_add(1);
            transaction.put_record(MANIFESTS, owner_key(id), &manifest);
            body
        }
        body => body_of(share(transaction, extents_of(body, length))?),
    };
    target.install(transaction, body, length, attributes, Event::Copy)
}

/// Reads a manifest that must be referenced.
pub(super) fn manifest(reader: &(impl StateReader + ?Sized), id: ManifestId) -> CatalogResult<ManifestRecord> {
    record::<ManifestRecord>(reader, MANIFESTS, &owner_key(id))?
        .filter(|manifest| manifest.references > 0)
        .ok_or_else(|| CatalogError::Corrupt(format!("manifest {} is referenced but missing", id.0)))
}

/// A key whose write precondition has been checked.
pub(super) struct Target {
    bucket: BucketId,
    settings: BucketRecord,
    key: ObjectKey,
    current: Option<Stored>,
}

impl Target {
    pub(super) fn prepare(
        reader: &(impl StateReader + ?Sized),
        bucket: BucketId,
        settings: BucketRecord,
        key: ObjectKey,
        condition: &WriteCondition,
    ) -> CatalogResult<Self> {
        let current = current(reader, bucket, key.as_bytes())?;
        let versioning = settings.versioning;
        Subject { bucket, versioning, key: key.as_bytes(), current: current.as_ref(), version_id: None }
            .check(reader, condition)?;
        Ok(Self { bucket, settings, key, current })
    }

    /// Writes the key's new current version.
    pub(super) fn install(
        self,
        transaction: &mut Transaction<'_>,
        body: Body,
        length: u64,
        attributes: VersionAttributes,
        event: Event,
    ) -> CatalogResult<Written> {
        let Self { bucket, settings, key, current } = self;
        let has_overwritten = Some(current.is_some());
        let sequence = transaction.next_sequence()?;
        let id = if settings.versioning == Versioning::Enabled {
            if let Some(stored) = current {
                demote(transaction, bucket, key.as_bytes(), &stored)?;
            }
            version_id(bucket, key.as_bytes(), sequence)
        } else {
            replace_null(transaction, bucket, key.as_bytes(), settings.versioning, current)?;
            VersionId::Null
        };
        let VersionAttributes { etag, checksum, metadata, tags, storage_class, lock } = attributes;
        let now = transaction.now();
        let lock = ObjectLock::of_new(lock, settings.lock, now.wall);
        let summary =
            VersionSummary { sequence, id, last_modified: now.wall, created: now.catalog, length, etag, checksum, storage_class };
        log(transaction, bucket, key.as_bytes(), event, changes::Subject::Written(&summary))?;
        let version = VersionRecord { summary, details: VersionDetails { body, metadata, tags, lock: None } };
        insert_current(transaction, bucket, key.as_bytes(), version, lock)?;
        let versioning = settings.versioning;
        Ok(Written { version_id: id, versioning, sequence, last_modified: now.wall, length, etag, checksum, has_overwritten })
    }
}

/// Writes a new version for a key that has no current one.
pub(super) fn insert_current(
    transaction: &mut Transaction<'_>,
    bucket: BucketId,
    key: &[u8],
    mut version: VersionRecord,
    lock: Option<ObjectLock>,
) -> CatalogResult<()> {
    let length = version.summary.length;
    set_lock(transaction, bucket, &mut version, lock)?;
    count_text(transaction, bucket, 0, text_bytes(key, &version.details))?;
    transaction.put_record(CURRENT, current_key(bucket, key), &VersionRow::Version(version));
    change_usage(transaction, bucket, |usage| {
        usage.objects += 1;
        usage.object_bytes += length;
    })
}

/// Writes a new delete marker for a key that has no current version.
pub(super) fn insert_marker(
    transaction: &mut Transaction<'_>,
    bucket: BucketId,
    key: &[u8],
    marker: MarkerRecord,
) -> CatalogResult<()> {
    if marker.id == VersionId::Null {
        transaction.put(NULL_VERSIONS, current_key(bucket, key), number_value(marker.sequence));
    }
    transaction.put_record(NONCURRENT, noncurrent_key(bucket, key, marker.sequence), &VersionRow::Marker(marker));
    count_text(transaction, bucket, 0, key.len() as u64)?;
    change_usage(transaction, bucket, |usage| usage.delete_markers += 1)
}

/// Stores a changed version in its place. `replaced` is its [`text_bytes`] before the change.
pub(super) fn rewrite(
    transaction: &mut Transaction<'_>,
    bucket: BucketId,
    key: &[u8],
    version: VersionRecord,
    is_current: bool,
    replaced: u64,
) -> CatalogResult<()> {
    let (table, row) = if is_current {
        (CURRENT, current_key(bucket, key))
    } else {
        (NONCURRENT, noncurrent_key(bucket, key, version.summary.sequence))
    };
    count_text(transaction, bucket, replaced, text_bytes(key, &version.details))?;
    transaction.put_record(table, row, &VersionRow::Version(version));
    Ok(())
}

/// Prepares for a new `null` version or marker: removes the existing one, and demotes a current version that has a real id.
fn replace_null(
    transaction: &mut Transaction<'_>,
    bucket: BucketId,
    key: &[u8],
    versioning: Versioning,
    current: Option<Stored>,
) -> CatalogResult<NullVersion> {
    match current {
        Some(stored) if stored.version.summary.id == VersionId::Null => {
            remove_current(transaction, bucket, key, stored.version, Removal::Plain)?;
            return Ok(NullVersion::Replaced);
        }
        Some(stored) => demote(transaction, bucket, key, &stored)?,
        None => {}
    }
    // A bucket that was never versioned has no noncurrent rows.
    if versioning != Versioning::Unversioned
        && let Some(sequence) = null_pointer(transaction, bucket, key)?
    {
        let row = record(transaction, NONCURRENT, &noncurrent_key(bucket, key, sequence))?
            .ok_or_else(|| CatalogError::Corrupt("a null version is referenced but missing".to_owned()))?;
        let effect = if matches!(row, VersionRow::Version(_)) { NullVersion::Replaced } else { NullVersion::Unaffected };
        remove_noncurrent(transaction, bucket, key, row, Removal::Plain)?;
        return Ok(effect);
    }
    Ok(NullVersion::Unaffected)
}

/// Makes the current version noncurrent.
pub(super) fn demote(transaction: &mut Transaction<'_>, bucket: BucketId, key: &[u8], stored: &Stored) -> CatalogResult<()> {
    let VersionSummary { sequence, id, length, .. } = stored.version.summary;
    transaction.delete(CURRENT, current_key(bucket, key));
    transaction.put(NONCURRENT, noncurrent_key(bucket, key, sequence), stored.row.clone());
    if id == VersionId::Null {
        transaction.put(NULL_VERSIONS, current_key(bucket, key), number_value(sequence));
    }
    change_usage(transaction, bucket, |usage| {
        usage.objects = usage.objects.saturating_sub(1);
        usage.object_bytes = usage.object_bytes.saturating_sub(length);
        usage.noncurrent_versions += 1;
        usage.noncurrent_bytes += length;
    })
}

/// The keys whose newest row this command may have removed. Each is promoted once, at the end. Clients delete a key's versions
/// newest first, in listing order, and a promotion after each deletion would skip over all earlier ones again.
#[derive(Default)]
struct PendingPromotions(BTreeSet<Vec<u8>>);

impl PendingPromotions {
    /// Runs this key's pending promotion, before its current version is read.
    fn promote_key(&mut self, transaction: &mut Transaction<'_>, bucket: BucketId, key: &[u8]) -> CatalogResult<()> {
        if self.0.remove(key) { promote(transaction, bucket, key) } else { Ok(()) }
    }

    /// Runs all pending promotions. It continues after an error, so that PostgreSQL fetches all missing rows in one round trip.
    fn promote_all(self, transaction: &mut Transaction<'_>, bucket: BucketId) -> CatalogResult<()> {
        let mut outcome = Ok(());
        for key in self.0 {
            outcome = outcome.and(promote(transaction, bucket, &key));
        }
        outcome
    }
}

/// Makes the newest remaining row current, unless it is a delete marker.
fn promote(transaction: &mut Transaction<'_>, bucket: BucketId, key: &[u8]) -> CatalogResult<()> {
    let Some((row_key, row)) = queue_with_prefix(transaction, NONCURRENT, &rows_of_key(bucket, key)).next().transpose()? else {
        return Ok(());
    };
    let VersionRow::Version(version) = VersionRow::decode(&row)? else {
        return Ok(());
    };
    let length = version.summary.length;
    transaction.delete(NONCURRENT, row_key);
    transaction.put(CURRENT, current_key(bucket, key), row);
    if version.summary.id == VersionId::Null {
        transaction.delete(NULL_VERSIONS, current_key(bucket, key));
    }
    change_usage(transaction, bucket, |usage| {
        usage.objects += 1;
        usage.object_bytes += length;
        usage.noncurrent_versions = usage.noncurrent_versions.saturating_sub(1);
        usage.noncurrent_bytes = usage.noncurrent_bytes.saturating_sub(length);
    })
}

pub(super) fn remove_current(
    transaction: &mut Transaction<'_>,
    bucket: BucketId,
    key: &[u8],
    version: VersionRecord,
    removal: Removal,
) -> CatalogResult<()> {
    // Every removal of a version passes this check before it writes anything (K3).
    if holds(Rule::K3) {
        version.check_removal(transaction.now(), removal == Removal::BypassingGovernance)?;
    }
    let length = version.summary.length;
    transaction.delete(CURRENT, current_key(bucket, key));
    forget_id(transaction, bucket, key, version.summary.id);
    let text = text_bytes(key, &version.details);
    let kept = kept::dispose(transaction, bucket, key, VersionRow::Version(version), removal)?;
    change_usage(transaction, bucket, |usage| {
        usage.objects = usage.objects.saturating_sub(1);
        usage.object_bytes = usage.object_bytes.saturating_sub(length);
        usage.text_bytes = usage.text_bytes.saturating_sub(text);
        usage.kept += kept;
    })
}

pub(super) fn remove_noncurrent(
    transaction: &mut Transaction<'_>,
    bucket: BucketId,
    key: &[u8],
    row: VersionRow,
    removal: Removal,
) -> CatalogResult<()> {
    if let VersionRow::Version(version) = &row
        && holds(Rule::K3)
    {
        version.check_removal(transaction.now(), removal == Removal::BypassingGovernance)?;
    }
    let (sequence, id) = match &row {
        VersionRow::Version(version) => (version.summary.sequence, version.summary.id),
        VersionRow::Marker(marker) => (marker.sequence, marker.id),
    };
    transaction.delete(NONCURRENT, noncurrent_key(bucket, key, sequence));
    forget_id(transaction, bucket, key, id);
    if id == VersionId::Null {
        transaction.delete(NULL_VERSIONS, current_key(bucket, key));
    }
    let (length, text) = match &row {
        VersionRow::Version(version) => (Some(version.summary.length), text_bytes(key, &version.details)),
        VersionRow::Marker(_) => (None, key.len() as u64),
    };
    let kept = kept::dispose(transaction, bucket, key, row, removal)?;
    change_usage(transaction, bucket, |usage| {
        if let Some(length) = length {
            usage.noncurrent_versions = usage.noncurrent_versions.saturating_sub(1);
            usage.noncurrent_bytes = usage.noncurrent_bytes.saturating_sub(length);
        } else {
            usage.delete_markers = usage.delete_markers.saturating_sub(1);
        }
        usage.text_bytes = usage.text_bytes.saturating_sub(text);
        usage.kept += kept;
    })
}

/// Changes a version's mutable fields. The sequence number stays, because the data is the same.
pub(super) fn change(transaction: &mut Transaction<'_>, request: ChangeVersion) -> CatalogResult<Changed> {
    let ChangeVersion { bucket, key, version_id, change, expected } = request;
    let settings = bucket_record(transaction, bucket)?;
    let key = key.as_bytes();
    let (mut version, is_current) = version_to_change(transaction, bucket, key, version_id)?;
    if expected.is_some_and(|state| !state.matches(version.summary.sequence, &version.details.tags, &version.details.metadata)) {
        return Err(CatalogError::SourceChanged);
    }
    let event = match &change {
        VersionChange::Tags(tags) => Some(if tags.is_empty() { Event::DeleteTags } else { Event::PutTags }),
        VersionChange::Retention { .. } => Some(Event::PutRetention),
        VersionChange::LegalHold(_) => Some(Event::PutLegalHold),
        VersionChange::Attribute(change) => (change.kind == <AclRecord as Registered<OfVersion>>::KIND).then_some(Event::PutAcl),
    };
    let replaced = text_bytes(key, &version.details);
    match change {
        VersionChange::Tags(tags) => version.details.tags = tags,
        VersionChange::Attribute(change) => version.details.metadata.attributes.apply(change),
        change => {
            let lock = ObjectLock::changed(version.lock(), &change, settings.lock, version.written(), transaction.now())?;
            set_lock(transaction, bucket, &mut version, lock)?;
        }
    }
    if let Some(event) = event {
        log(transaction, bucket, key, event, changes::Subject::Changed(&version.summary))?;
    }
    let id = version.summary.id;
    rewrite(transaction, bucket, key, version, is_current, replaced)?;
    Ok(Changed { version_id: id, versioning: settings.versioning })
}

/// The version with this id, or else the key's newest. Also returns whether it is current.
fn version_to_change(
    transaction: &Transaction<'_>,
    bucket: BucketId,
    key: &[u8],
    id: Option<VersionId>,
) -> CatalogResult<(VersionRecord, bool)> {
    let current = current(transaction, bucket, key)?;
    let located = if let Some(id) = id {
        locate(transaction, bucket, key, current, id)?.ok_or(CatalogError::NoSuchVersion)?
    } else if let Some(stored) = current {
        Located::Current(stored)
    } else {
        let (_, row) = newest_noncurrent(transaction, bucket, key)?.ok_or(CatalogError::NoSuchKey)?;
        Located::Noncurrent(VersionRow::decode(&row)?)
    };
    match located {
        Located::Current(stored) => Ok((stored.version, true)),
        Located::Noncurrent(row) => Ok((not_a_marker(row)?, false)),
    }
}

/// Unwraps a version, or fails with `IsDeleteMarker`.
pub(super) fn not_a_marker(row: VersionRow) -> CatalogResult<VersionRecord> {
    match row {
        VersionRow::Version(version) => Ok(version),
        VersionRow::Marker(marker) => {
            Err(CatalogError::IsDeleteMarker { version_id: marker.id, last_modified: marker.last_modified })
        }
    }
}

/// Sets a version's lock, and records until what catalog time the bucket holds a locked version. `trash_bucket` checks this.
pub(super) fn set_lock(
    transaction: &mut Transaction<'_>,
    bucket: BucketId,
    version: &mut VersionRecord,
    lock: Option<ObjectLock>,
) -> CatalogResult<()> {
    let now = transaction.now();
    version.set_lock(lock, now);
    let Some(ObjectLock { retention, legal_hold }) = lock else { return Ok(()) };
    // A legal hold counts as the end of time.
    let hold_until = if legal_hold == LegalHold::On { Some(CatalogTime(u64::MAX)) } else { None };
    let retain_until = retention.map(|retention| retention.deadline(version.written(), now));
    for until in [hold_until, retain_until].into_iter().flatten() {
        let key = retained_key(bucket, until);
        // Only the latest day matters, so a row is added only for a later day. The latest day's row sorts first, so PostgreSQL
        // can prefetch it before the commit's time is known.
        let latest = rows_with_prefix(transaction, RETAINED, &bucket_key(bucket)).next().transpose()?;
        if latest.is_none_or(|(latest, _)| key < latest) {
            transaction.put(RETAINED, key, Bytes::new());
        }
    }
    Ok(())
}

/// Reads the bucket of a deletion. A restorable bucket in the trash is rejected, because the client addressed it by its former
/// name.
fn bucket_for_deletion(transaction: &Transaction<'_>, id: BucketId) -> CatalogResult<BucketRecord> {
    let found = bucket_record(transaction, id)?;
    match &found.trashed {
        Some(trashed) if !trashed.is_over => Err(CatalogError::NoSuchBucket),
        _ => Ok(found),
    }
}

pub(super) fn delete(transaction: &mut Transaction<'_>, request: DeleteVersion) -> CatalogResult<Deleted> {
    let settings = bucket_for_deletion(transaction, request.bucket)?;
    let mut promotions = PendingPromotions::default();
    let deleted = delete_target(transaction, request.bucket, settings.versioning, request.target, &mut promotions)?;
    promotions.promote_all(transaction, request.bucket)?;
    Ok(deleted)
}

pub(super) fn delete_several(
    transaction: &mut Transaction<'_>,
    request: DeleteVersions,
) -> CatalogResult<Vec<CatalogResult<Deleted>>> {
    if request.targets.len() > transaction.limits().delete_count_max {
        return Err(CatalogError::Refused(format!("cannot delete {} objects in one request", request.targets.len())));
    }
    let settings = bucket_for_deletion(transaction, request.bucket)?;
    let mut promotions = PendingPromotions::default();
    let outcomes: CatalogResult<_> = request
        .targets
        .into_iter()
        .map(|target| {
            let names_version = target.version_id.is_some();
            match delete_target(transaction, request.bucket, settings.versioning, target, &mut promotions) {
                // These errors occur before anything is written, so the other targets can continue.
                Err(error @ (CatalogError::PreconditionFailed | CatalogError::NoSuchKey)) => Ok(Err(error)),
                Err(error @ CatalogError::ObjectLock(_)) if names_version => Ok(Err(error)),
                Err(error) => Err(error),
                Ok(deleted) => Ok(Ok(deleted)),
            }
        })
        .collect();
    promotions.promote_all(transaction, request.bucket)?;
    outcomes
}

fn delete_target(
    transaction: &mut Transaction<'_>,
    bucket: BucketId,
    versioning: Versioning,
    target: DeleteTarget,
    promotions: &mut PendingPromotions,
) -> CatalogResult<Deleted> {
    let DeleteTarget { key, version_id, condition, bypasses_governance } = target;
    let key = key.as_bytes();
    // Only an unconditional deletion by version id does not depend on which version is current.
    if version_id.is_none() || condition != WriteCondition::None {
        promotions.promote_key(transaction, bucket, key)?;
    }
    let current = current(transaction, bucket, key)?;
    Subject { bucket, versioning, key, current: current.as_ref(), version_id }.check(transaction, &condition)?;
    let removal = if bypasses_governance { Removal::BypassingGovernance } else { Removal::Plain };
    let deleted = match version_id {
        Some(id) => delete_one(transaction, bucket, key, current, id, removal, promotions)?,
        None if versioning == Versioning::Unversioned => {
            let changed = current.is_some();
            if let Some(stored) = current {
                remove_current(transaction, bucket, key, stored.version, Removal::Plain)?;
            }
            Deleted { changed, ..Deleted::new(None, false) }
        }
        None => return add_delete_marker(transaction, bucket, key, versioning, current, Event::DeleteMarker),
    };
    if deleted.changed && versioning != Versioning::Unversioned && !kept::is_keeping(transaction)? {
        super::history::deleted(transaction, bucket)?;
    }
    if deleted.changed {
        log(transaction, bucket, key, Event::Delete, changes::Subject::Removed(version_id.unwrap_or(VersionId::Null)))?;
    }
    Ok(deleted)
}

/// Permanently deletes versions and markers of one key, which an import has saved.
pub(super) fn remove_several(
    transaction: &mut Transaction<'_>,
    bucket: BucketId,
    key: &[u8],
    ids: &[VersionId],
) -> CatalogResult<()> {
    let mut promotions = PendingPromotions::default();
    for id in ids {
        super::history::deleted(transaction, bucket)?;
        let current = current(transaction, bucket, key)?;
        delete_one(transaction, bucket, key, current, *id, Removal::Saved, &mut promotions)?;
    }
    promotions.promote_all(transaction, bucket)
}

/// Deletes a version or marker by its ID.
fn delete_one(
    transaction: &mut Transaction<'_>,
    bucket: BucketId,
    key: &[u8],
    current: Option<Stored>,
    id: VersionId,
    removal: Removal,
    promotions: &mut PendingPromotions,
) -> CatalogResult<Deleted> {
    let has_current = current.is_some();
    let is_delete_marker = match locate(transaction, bucket, key, current, id)? {
        None => {
            return Ok(Deleted { changed: false, ..Deleted::new(Some(id), false) });
        }
        Some(Located::Current(stored)) => {
            remove_current(transaction, bucket, key, stored.version, removal)?;
            promotions.0.insert(key.to_vec());
            false
        }
        Some(Located::Noncurrent(row)) => {
            let is_delete_marker = matches!(row, VersionRow::Marker(_));
            remove_noncurrent(transaction, bucket, key, row, removal)?;
            // Without a current version, the newest row is a marker, so only the removal of a marker can expose a version. The
            // exception is a key that already has a pending promotion.
            if is_delete_marker && !has_current {
                promotions.0.insert(key.to_vec());
            }
            is_delete_marker
        }
    };
    Ok(Deleted::new(Some(id), is_delete_marker))
}

/// Adds a delete marker as the key's newest version.
pub(super) fn add_delete_marker(
    transaction: &mut Transaction<'_>,
    bucket: BucketId,
    key: &[u8],
    versioning: Versioning,
    current: Option<Stored>,
    event: Event,
) -> CatalogResult<Deleted> {
    let sequence = transaction.next_sequence()?;
    let mut null_version = NullVersion::Unaffected;
    let id = if versioning == Versioning::Enabled {
        if let Some(stored) = current {
            demote(transaction, bucket, key, &stored)?;
        }
        version_id(bucket, key, sequence)
    } else {
        null_version = replace_null(transaction, bucket, key, versioning, current)?;
        VersionId::Null
    };
    let now = transaction.now();
    insert_marker(transaction, bucket, key, MarkerRecord { sequence, id, last_modified: now.wall, created: now.catalog })?;
    log(transaction, bucket, key, event, changes::Subject::Marker(id, sequence))?;
    Ok(Deleted { version_id: Some(id), is_delete_marker: true, changed: true, null_version })
}
