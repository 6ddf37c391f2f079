//! Applies lifecycle rules (ADR 28). [`scan`] proposes actions, and [`apply`] decides again in the commit (E1).

pub(super) mod scan;

use std::ops::Bound;

use bytes::Bytes;
use cairn_mutation::{Rule, holds};
use cairn_types::codec::Record;
use cairn_types::lifecycle::{Action, Moment, Standing};
use cairn_types::records::{
    Candidate, Event, LifecycleCounts, LifecycleCursor, LifecyclePass, LifecycleProgress, LifecycleRecord, OfBucket, Registered,
    ReplicationRecord, ReplicationStatus, VersionRow, Versioning,
};
use cairn_types::{BucketId, CatalogTime, Now, ObjectKey, UploadId, VersionId};

use super::changes::{self, Subject};
use super::directory::bucket_record;
use super::kept::{self, Removal};
use super::reader::{StateReader, queue_with_prefix, record};
use super::sessions::has_unreviewed_loss;
use super::tables::{
    BUCKET_CONFIG, CURRENT, LIFECYCLE, NONCURRENT, bucket_config_key, bucket_key, current_key, noncurrent_key, read_number,
    rows_of_key,
};
use super::transaction::Transaction;
use super::versions::{Stored, add_delete_marker, current, null_pointer, remove_current, remove_noncurrent, row_id};
use super::{WRITES_SOFT_MAX, subscribers, uploads};
use crate::{
    ApplyLifecycle, CatalogError, CatalogResult, Deleted, Expired, KeptId, LifecycleApplied, LifecycleBucket, LifecycleBuckets,
    LifecycleScan, LifecycleTarget, ListAfter, Page, UploadName,
};

/// The kind under which the rules are stored.
pub(crate) const KIND: u8 = <LifecycleRecord as Registered<OfBucket>>::KIND.number;

/// The most rows that a commit reads to count a key's newer versions. If too many of those rows are delete markers, the count
/// stays too low, and the version is kept.
const NEWER_ROWS_MAX: usize = 2000;

/// Keeps the bucket's row in `LIFECYCLE` in step with the rules that are about to be stored.
pub(super) fn rules_change(transaction: &mut Transaction<'_>, bucket: BucketId, rules: Option<&Bytes>) -> CatalogResult<()> {
    // A client that keeps storing the same rules must not keep a long pass from finishing.
    if transaction.get(BUCKET_CONFIG, &bucket_config_key(bucket, KIND))?.as_ref() == rules {
        return Ok(());
    }
    let is_importing = super::imports::phase(transaction, bucket)?.is_active();
    schedule(transaction, bucket, if is_importing { None } else { rules })
}

/// Starts passes with these rules. Without an enabled rule, no action is applied to the bucket.
pub(super) fn schedule(transaction: &mut Transaction<'_>, bucket: BucketId, rules: Option<&Bytes>) -> CatalogResult<()> {
    let rules = rules.map(LifecycleRecord::decode).transpose()?;
    if rules.is_some_and(|record| record.rules.iter().any(|rule| rule.is_enabled)) {
        let revision = transaction.next_sequence()?;
        let configured = transaction.now().catalog;
        let progress = LifecycleProgress { revision, configured, running: None, finished: None };
        transaction.put_record(LIFECYCLE, bucket_key(bucket), &progress);
    } else {
        transaction.delete(LIFECYCLE, bucket_key(bucket));
    }
    Ok(())
}

/// See [`crate::Catalog::lifecycle_buckets`].
pub(super) fn buckets(
    reader: &dyn StateReader,
    now: CatalogResult<CatalogTime>,
    request: &ListAfter<BucketId>,
) -> CatalogResult<LifecycleBuckets> {
    let after = request.after.map(bucket_key);
    let limit = request.limit.max(1) as usize;
    let rows = reader.range(LIFECYCLE, after.as_deref().map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
    let read = |row: CatalogResult<(Bytes, Bytes)>| {
        let (key, value) = row?;
        let id = BucketId(read_number(&key)?);
        Ok(LifecycleBucket { id, record: bucket_record(reader, id)?, progress: LifecycleProgress::decode(&value)? })
    };
    // Every read is attempted before an error is returned, so that PostgreSQL fetches all missing rows in one round trip.
    let entries: Vec<CatalogResult<_>> = rows.take(limit + 1).map(read).collect();
    let is_paused = has_unreviewed_loss(reader)?;
    let is_truncated = entries.len() > limit;
    let entries = entries.into_iter().take(limit).collect::<CatalogResult<_>>()?;
    Ok(LifecycleBuckets { page: Page { entries, is_truncated }, now: now?, is_paused })
}

/// See [`crate::Catalog::apply_lifecycle`].
pub(super) fn apply(transaction: &mut Transaction<'_>, request: ApplyLifecycle) -> CatalogResult<LifecycleApplied> {
    let ApplyLifecycle { bucket, day, expected, once, scan: LifecycleScan { mut targets, counts: scanned, next } } = request;
    if targets.len() > transaction.limits().delete_count_max {
        return Err(CatalogError::Refused(format!("cannot apply {} lifecycle actions in one commit", targets.len())));
    }
    let settings = bucket_record(transaction, bucket)?;
    if settings.trashed.is_some() {
        return Err(CatalogError::NoSuchBucket);
    }
    if has_unreviewed_loss(transaction)? {
        return Err(CatalogError::Unavailable("lifecycle rules are paused because the catalog may have lost commits".to_owned()));
    }
    let rules = if let Some(one_pass_rules) = &once {
        let is_importing = super::imports::phase(transaction, bucket)?.is_active();
        if is_importing { None } else { Some(LifecycleRecord::clone(one_pass_rules)) }
    } else {
        stored_rules(transaction, bucket, &expected)?
    };
    let rules = rules.ok_or(CatalogError::PreconditionFailed)?;
    let now = transaction.now();
    let counts = LifecycleCounts { examined: scanned.examined, locked: scanned.locked, ..LifecycleCounts::default() };
    let replication = subscribers::replication(transaction, bucket)?;
    let versioning = settings.versioning;
    let moment = Moment { now, day };
    let mut batch = Batch { bucket, versioning, rules, replication, moment, counts, expired: Vec::new() };

    // Noncurrent rows come first. Their successor may be a current version that this batch removes.
    let is_noncurrent = |target: &LifecycleTarget| matches!(target, LifecycleTarget::Version { successor: Some(_), .. });
    targets.sort_by_key(|target| !is_noncurrent(target));
    let mut next = next;
    let mut outcome = Ok(());
    for target in targets {
        if transaction.own_bytes() > WRITES_SOFT_MAX {
            // The next scan starts at the same position and finds the remaining targets. It counts the examined and locked rows
            // again.
            next = Some(expected.running.as_ref().map_or_default(|(_, cursor)| cursor.clone()));
            batch.counts.examined = 0;
            batch.counts.locked = 0;
            break;
        }
        let applied = match target {
            LifecycleTarget::Version { key, sequence, successor, action } => {
                batch.apply_to_version(transaction, &key, sequence, successor, action)
            }
            LifecycleTarget::Upload { key, id } => batch.abort(transaction, key, id),
        };
        if matches!(applied, Ok(false)) {
            batch.counts.skipped += 1;
        }
        // The loop continues after an error, so that PostgreSQL fetches all missing rows in one round trip.
        outcome = outcome.and(applied.map(drop));
    }
    outcome?;

    let progress = advance(&expected, batch.counts, next, now);
    if once.is_none() {
        transaction.put_record(LIFECYCLE, bucket_key(bucket), &progress);
    }
    Ok(LifecycleApplied { counts: batch.counts, progress, expired: batch.expired })
}

/// Adds one commit's counts to the running pass. Without a `next` cursor, the pass is finished.
fn advance(expected: &LifecycleProgress, counts: LifecycleCounts, next: Option<LifecycleCursor>, now: Now) -> LifecycleProgress {
    let mut pass = match &expected.running {
        Some((running, _)) => LifecyclePass { updated: now, ..*running },
        None => LifecyclePass { started: now, updated: now, counts: LifecycleCounts::default() },
    };
    pass.counts += counts;
    match next {
        Some(cursor) => LifecycleProgress { running: Some((pass, cursor)), ..*expected },
        None => LifecycleProgress { running: None, finished: Some(pass), ..*expected },
    }
}

/// The bucket's rules, unless they or their progress have changed since the scan (E1).
fn stored_rules(
    transaction: &Transaction<'_>,
    bucket: BucketId,
    expected: &LifecycleProgress,
) -> CatalogResult<Option<LifecycleRecord>> {
    let progress: Option<LifecycleProgress> = record(transaction, LIFECYCLE, &bucket_key(bucket))?;
    if progress.as_ref() != Some(expected) {
        return Ok(None);
    }
    record(transaction, BUCKET_CONFIG, &bucket_config_key(bucket, KIND))
}

/// Whether expiring this current version deletes its data. Otherwise it stays behind a delete marker.
fn is_deleted_by_expiry(id: VersionId, versioning: Versioning) -> bool {
    id == VersionId::Null && versioning != Versioning::Enabled
}

/// Whether Object Lock forbids this action. Lifecycle never bypasses governance retention (E3).
fn is_locked(row: &VersionRow, action: Action, versioning: Versioning, now: Now) -> bool {
    let VersionRow::Version(version) = row else { return false };
    let deletes = action == Action::Remove || (action == Action::Expire && is_deleted_by_expiry(version.summary.id, versioning));
    deletes && version.check_removal(now, false).is_err()
}

/// Adds the effect of one action to the counts.
fn count(counts: &mut LifecycleCounts, row: &VersionRow, action: Action, versioning: Versioning) {
    match (row, action) {
        (VersionRow::Marker(_), _) => counts.markers_removed += 1,
        (_, Action::Transition(_)) => counts.transitioned += 1,
        (VersionRow::Version(version), Action::Expire) if !is_deleted_by_expiry(version.summary.id, versioning) => {
            counts.hidden += 1;
            counts.hidden_bytes += version.summary.length;
        }
        (VersionRow::Version(version), _) => {
            counts.deleted += 1;
            counts.deleted_bytes += version.summary.length;
        }
    }
}

/// An action that the commit has confirmed, and its version or delete marker.
struct DueAction {
    action: Action,
    row: VersionRow,
    standing: Standing,
    sequence: u64,
}

/// What the targets of one commit share. `abort` and `apply_to_version` return whether they applied the action.
struct Batch {
    bucket: BucketId,
    versioning: Versioning,
    rules: LifecycleRecord,
    replication: Option<ReplicationRecord>,
    moment: Moment,
    counts: LifecycleCounts,
    expired: Vec<Expired>,
}

impl Batch {
    fn abort(&mut self, transaction: &mut Transaction<'_>, key: ObjectKey, upload_id: UploadId) -> CatalogResult<bool> {
        let name = UploadName { bucket: self.bucket, key, upload_id };
        let found = uploads::find(transaction, &name)?;
        let key = name.key.as_bytes();
        let Some((owner, _)) = found.filter(|(_, upload)| self.rules.aborts(key, upload.initiated, self.moment)) else {
            return Ok(false);
        };
        uploads::abandon(transaction, self.bucket, key, owner)?;
        self.counts.uploads_aborted += 1;
        Ok(true)
    }

    fn apply_to_version(
        &mut self,
        transaction: &mut Transaction<'_>,
        name: &ObjectKey,
        sequence: u64,
        successor: Option<u64>,
        action: Action,
    ) -> CatalogResult<bool> {
        let bucket = self.bucket;
        let key = name.as_bytes();
        let current = current(transaction, bucket, key)?;
        // The target is a noncurrent row if it has a successor. Otherwise it is a current delete marker to remove, or the current
        // version.
        let found = match successor {
            Some(successor) => self.noncurrent_row(transaction, key, sequence, successor, current.as_ref())?,
            None if action == Action::Remove => self.lone_marker(transaction, key, sequence, current.as_ref())?,
            None => current
                .as_ref()
                .filter(|stored| stored.version.summary.sequence == sequence || !holds(Rule::E1))
                .map(|stored| (VersionRow::Version(stored.version.clone()), Standing::Current)),
        };
        let Some((row, standing)) = found else { return Ok(false) };
        let is_due = self.rules.action(key, &row, standing, self.moment) == Some(action) || !holds(Rule::E1);
        if !is_due
            || is_locked(&row, action, self.versioning, self.moment.now)
            || self.awaits_replication(transaction, key, &row)?
        {
            return Ok(false);
        }
        count(&mut self.counts, &row, action, self.versioning);
        self.carry_out(transaction, name, DueAction { action, row, standing, sequence }, current)?;
        Ok(true)
    }

    /// Changes the key's rows, and logs the change for the bucket's subscribers.
    fn carry_out(
        &mut self,
        transaction: &mut Transaction<'_>,
        name: &ObjectKey,
        due: DueAction,
        current: Option<Stored>,
    ) -> CatalogResult<()> {
        let DueAction { action, row, standing, sequence } = due;
        let bucket = self.bucket;
        let key = name.as_bytes();
        if action == Action::Remove || (action == Action::Expire && self.versioning == Versioning::Unversioned) {
            changes::log(transaction, bucket, key, Event::Expire, Subject::Removed(row_id(&row)))?;
            let version_id = if self.versioning == Versioning::Unversioned { None } else { Some(row_id(&row)) };
            let deleted = Deleted::new(version_id, matches!(row, VersionRow::Marker(_)));
            self.expired.push(Expired { key: name.clone(), is_removal: true, deleted });
        }
        let until = if let Standing::Noncurrent { since, .. } = standing { since.wall } else { KeptId::FOR_EVER };
        if action == Action::Remove && until != KeptId::FOR_EVER && !kept::is_keeping(transaction)? {
            super::history::gap_until(transaction, bucket, until)?;
        }
        match (action, row) {
            (Action::Remove, row) => remove_noncurrent(transaction, bucket, key, row, Removal::Superseded(until))?,
            (Action::Expire, VersionRow::Version(version)) if self.versioning == Versioning::Unversioned => {
                remove_current(transaction, bucket, key, version, Removal::Plain)?;
            }
            (Action::Expire, VersionRow::Version(_)) => {
                // A `null` marker would replace a noncurrent `null` version, which no rule has selected (E3).
                let has_older_null = null_pointer(transaction, bucket, key)?.is_some();
                let versioning = if has_older_null { Versioning::Enabled } else { self.versioning };
                let deleted = add_delete_marker(transaction, bucket, key, versioning, current, Event::ExpireMarker)?;
                self.expired.push(Expired { key: name.clone(), is_removal: false, deleted });
            }
            (Action::Transition(class), VersionRow::Version(mut version)) => {
                version.summary.storage_class = class;
                changes::log(transaction, bucket, key, Event::Transition, Subject::Changed(&version.summary))?;
                let (table, row_key) = match standing {
                    Standing::Current => (CURRENT, current_key(bucket, key)),
                    Standing::Noncurrent { .. } => (NONCURRENT, noncurrent_key(bucket, key, sequence)),
                };
                transaction.put_record(table, row_key, &VersionRow::Version(version));
            }
            (_, VersionRow::Marker(_)) => return Err(CatalogError::Refused("a delete marker can only be removed".to_owned())),
        }
        Ok(())
    }

    /// Whether the destination of the bucket's replication may still lack this version or delete marker (N4).
    fn awaits_replication(&self, reader: &Transaction<'_>, key: &[u8], row: &VersionRow) -> CatalogResult<bool> {
        let Some(rules) = &self.replication else { return Ok(false) };
        Ok(match row {
            VersionRow::Version(version) => {
                Candidate::of(key, version).status(Some(rules)).is_some_and(ReplicationStatus::is_outstanding)
            }
            VersionRow::Marker(marker) => {
                rules.covers_marker(key, marker.sequence) && !changes::has_delivered(reader, rules.queue, key, marker.sequence)?
            }
        })
    }

    /// The delete marker with this sequence number, if it is the key's only row. Removing any other current marker would make an
    /// older version current (E3).
    fn lone_marker(
        &self,
        reader: &Transaction<'_>,
        key: &[u8],
        sequence: u64,
        current: Option<&Stored>,
    ) -> CatalogResult<Option<(VersionRow, Standing)>> {
        if current.is_some() {
            return Ok(None);
        }
        let rows: Vec<_> =
            queue_with_prefix(reader, NONCURRENT, &rows_of_key(self.bucket, key)).take(2).collect::<CatalogResult<_>>()?;
        let [(_, only)] = rows.as_slice() else { return Ok(None) };
        let row = VersionRow::decode(only)?;
        let is_this_marker = matches!(&row, VersionRow::Marker(marker) if marker.sequence == sequence);
        Ok(is_this_marker.then_some((row, Standing::Current)))
    }

    /// The row with this sequence number, if `successor` still exists and is newer.
    fn noncurrent_row(
        &self,
        reader: &Transaction<'_>,
        key: &[u8],
        sequence: u64,
        successor: u64,
        current: Option<&Stored>,
    ) -> CatalogResult<Option<(VersionRow, Standing)>> {
        let read = |sequence| record::<VersionRow>(reader, NONCURRENT, &noncurrent_key(self.bucket, key, sequence));
        let newer = match current.filter(|stored| stored.version.summary.sequence == successor) {
            Some(stored) => Some(VersionRow::Version(stored.version.clone())),
            None => read(successor)?,
        };
        let Some(row) = read(sequence)? else { return Ok(None) };
        let Some(newer) = newer else { return Ok(None) };
        if successor <= sequence {
            return Ok(None);
        }
        let newer_versions = self.count_newer_versions(reader, key, sequence)?;
        Ok(Some((row, Standing::Noncurrent { since: newer.created(), newer_versions })))
    }

    /// The number of the key's noncurrent versions that are newer than `sequence`. It stops at the most that any rule keeps.
    fn count_newer_versions(&self, reader: &Transaction<'_>, key: &[u8], sequence: u64) -> CatalogResult<u32> {
        let needed = self.rules.newer_versions_max(key);
        if needed == 0 {
            return Ok(0);
        }
        let mut newer_versions = 0;
        for row in queue_with_prefix(reader, NONCURRENT, &rows_of_key(self.bucket, key)).take(NEWER_ROWS_MAX) {
            let (_, value) = row?;
            let other = VersionRow::decode_summary(&value)?;
            if other.sequence() <= sequence || newer_versions == needed {
                break;
            }
            if matches!(other, VersionRow::Version(_)) {
                newer_versions += 1;
            }
        }
        Ok(newer_versions)
    }
}
