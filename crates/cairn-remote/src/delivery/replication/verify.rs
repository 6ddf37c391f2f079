//! Reports the differences between a bucket and its replica, one page at a time (N8, N10, N11). It changes no object.

use cairn_admin_api::{CheckedVersions, Difference, DifferenceKind, VerificationCoverage, VerifiedPage, VerifyReplica};
use cairn_catalog::QueueUpdate;
use cairn_s3_wire::client::header;
use cairn_s3_wire::text::date;
use cairn_types::records::{Coverage, ImportRecord, ObjectLock, ReplicationStatus, Verification};
use cairn_types::{BucketId, ObjectKey, WallTime};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::compare::{Check, Finding, JoinedPage, Replica, Resume, Stored, differences};
use super::data::{Read, Reader};
use super::destination::{Destination, NULL, id_of};
use super::history::{Kind, Row, Version};
use super::locks::{LockState, Required, locks_view};
use super::suspicion::{Looks, Queued};
use super::{KEYS_AT_ONCE, Replication};
use crate::delivery::worker::PAGE;
use crate::imports::source::Software;
use crate::{RemoteError, RemoteResult, Remotes};

/// How far a cursor's start time may be in the future. Another gateway, with another clock, can have started the verification.
const CLOCK_DIFFERENCE_MAX_MS: u64 = 60_000;
/// The locks of this many replicas are checked first, and then those of a few on each page.
const LOCKS_FIRST: u64 = 100;
const LOCKS_PER_PAGE: u64 = 10;
const MILLION: u32 = 1_000_000;

/// What a verification carries from page to page. The caller holds it, so any number of them can run at once.
#[derive(Default, Serialize, Deserialize)]
struct Cursor {
    started: u64,
    epoch: u64,
    after: Option<String>,
    differences: u64,
    extra: u64,
    /// Whether a comparison was outstanding. A lost version is then only pending, so the result proves nothing.
    was_comparing: bool,
    /// The last sequence number that the verification covers. A gateway of release 0.4.0 drops this field and the following ones.
    sequence: Option<u64>,
    reading: Option<Resume>,
    #[serde(default)]
    totals: Totals,
}

#[derive(Default, Serialize, Deserialize)]
struct Totals {
    versions: u64,
    uncovered: u64,
    unlocked: u64,
    checked: CheckedVersions,
    has_unknown_locks: bool,
}

/// What was found for one key, or for a page.
#[derive(Default)]
struct Found {
    versions: u64,
    uncovered: u64,
    checked: CheckedVersions,
    differences: Vec<Difference>,
    /// The versions whose replicas must have a lock.
    lockable: Vec<(ObjectKey, Row)>,
    has_unknown_locks: bool,
}

struct Verifier<'a> {
    replication: &'a Replication,
    destination: &'a Destination,
    queued: Queued,
    now: WallTime,
}

pub fn invalid_cursor() -> RemoteError {
    RemoteError::Invalid("`after` must be the `next` value of the previous response".to_owned())
}

/// The key after which a page starts.
pub fn position(after: Option<&str>) -> RemoteResult<Option<ObjectKey>> {
    after.filter(|after| !after.is_empty()).map(str::parse).transpose().map_err(|_| invalid_cursor())
}

/// A recorded verification as administrators see it.
pub fn verification_view(Verification { time, differences, extra, coverage }: Verification) -> cairn_admin_api::Verification {
    let view = |Coverage { versions, left_out, locks_checked, unlocked, locks }| {
        let locks = locks_view(locks);
        VerificationCoverage { versions, left_out, locks_checked, unlocked, locks }
    };
    cairn_admin_api::Verification { time: date::iso8601_string(time.0), differences, extra, coverage: coverage.map(view) }
}

impl Cursor {
    /// A number below a million that decides whether a version is in a sample. Each verification draws other ones.
    fn draw(&self, row: &Row) -> u64 {
        xxh3_64_with_seed(&row.sequence.to_le_bytes(), self.started) % u64::from(MILLION)
    }

    /// Chooses the replicas of a page whose data is compared. Until one has been read, the replica with the lowest draw is always
    /// chosen, so that the sample is not empty.
    fn to_read<'a>(&self, page: &'a JoinedPage, last: u64, per_million: u32) -> Vec<Replica<'a>> {
        let mut all = page.replicas(self.reading.as_ref(), last);
        all.retain(|replica| replica.row.is_some());
        let draw = |replica: &Replica<'_>| replica.row.map_or(u64::MAX, |row| self.draw(row));
        let lowest = if self.totals.checked.read == 0 { all.iter().map(draw).min() } else { None };
        all.retain(|replica| draw(replica) < u64::from(per_million) || Some(draw(replica)) == lowest);
        all
    }

    fn add(&mut self, found: &Found) {
        let totals = &mut self.totals;
        totals.versions += found.versions;
        totals.uncovered += found.uncovered;
        totals.checked += found.checked;
        totals.has_unknown_locks |= found.has_unknown_locks;
        for difference in &found.differences {
            totals.unlocked += u64::from(difference.kind == DifferenceKind::Unlocked);
            match difference.kind {
                DifferenceKind::Pending => {}
                DifferenceKind::Extra => self.extra += 1,
                _ => self.differences += 1,
            }
        }
    }
}

impl Remotes {
    /// Verifies one page of a bucket's replica. The last page of the whole bucket records the result.
    pub async fn verify(&self, bucket: BucketId, request: VerifyReplica) -> RemoteResult<VerifiedPage> {
        let replication = Replication::load(self, bucket).await?;
        let prefix = replication.narrowed(&request.prefix)?;
        let mut cursor = self.cursor(&replication, &request)?;
        let last = match cursor.sequence.or(request.sequence) {
            Some(sequence) => sequence,
            None => replication.store.last_sequence().await?,
        };
        let destination = replication.connect(self).await?;
        let locks = destination.lock_configuration().await?;
        let mut page = Box::pin(replication.join(&destination, prefix, position(cursor.after.as_deref())?)).await?;

        let mut read = Read::default();
        if let Some(per_million) = request.read_per_million {
            let reader = Reader::new(self, &replication, &destination, page.is_listed);
            let replicas = cursor.to_read(&page, last, per_million);
            read = Box::pin(reader.read(&replicas, cursor.reading.as_ref())).await?;
        }
        let after = page.end_before(read.stopped.as_ref(), cursor.after.as_deref());
        for key in &read.altered {
            if let Some(joined) = page.keys.get_mut(key) {
                joined.rows = replication.rows(key, |_| false).await?;
            }
        }

        let queue_page = replication.store.changes(replication.rules.queue, 0, PAGE).await?;
        cursor.was_comparing |= queue_page.queue.as_ref().is_some_and(|queue| queue.state.needs_comparison());
        let filters_by_tags = replication.rules.enabled().any(|rule| !rule.filter.tags.is_empty());
        let queued = Queued::new(&queue_page, bucket, last, filters_by_tags);
        let verifier = Verifier { replication: &replication, destination: &destination, queued, now: self.now() };
        let mut found = Box::pin(verifier.page(&page)).await?;
        Box::pin(verifier.sample_locks(&mut found, &cursor)).await?;
        found.checked.read = read.versions;
        found.checked.read_bytes = read.bytes;
        found.differences.append(&mut read.unreadable);
        found.differences.sort_by(|first, second| first.key.cmp(&second.key));

        cursor.add(&found);
        let time = WallTime(cursor.started);
        let locks = if cursor.totals.has_unknown_locks { None } else { locks };
        let has_covered_bucket = after.is_none() && prefix == replication.scope();
        if has_covered_bucket && !cursor.was_comparing {
            let Totals { versions, uncovered, unlocked, checked, .. } = cursor.totals;
            let left_out = uncovered + checked.received;
            let locks_checked = checked.locks_checked;
            let coverage = Some(Coverage { versions, left_out, locks_checked, unlocked, locks });
            let result = Verification { time, differences: cursor.differences, extra: cursor.extra, coverage };
            self.update_queue(bucket, replication.rules.queue, QueueUpdate::Verified(cursor.epoch, result)).await?;
        }
        cursor.after = after;
        cursor.sequence = Some(last);
        cursor.reading = read.stopped.or(cursor.reading.take());
        let Found { versions, uncovered, checked, differences, .. } = found;
        let next = cursor.after.is_some().then(|| serde_json::json!(cursor).to_string());
        let started = Some(date::iso8601_string(time.0));
        let locks = locks_view(locks);
        Ok(VerifiedPage { versions, uncovered, differences, listed: page.is_listed, next, started, checked, locks })
    }

    fn cursor(&self, replication: &Replication, request: &VerifyReplica) -> RemoteResult<Cursor> {
        let epoch = replication.rules.epoch();
        let cursor = match &request.after {
            Some(text) => serde_json::from_str(text).map_err(|_| invalid_cursor())?,
            None => Cursor { started: self.now().0, epoch, ..Cursor::default() },
        };
        if cursor.started > self.now().0 + CLOCK_DIFFERENCE_MAX_MS {
            Err(invalid_cursor())
        } else if request.read_per_million.is_some_and(|share| !(1..=MILLION).contains(&share)) {
            Err(RemoteError::Invalid("`readPerMillion` must be from 1 to 1000000".to_owned()))
        } else if cursor.epoch == epoch {
            Ok(cursor)
        } else {
            let why = "the destination was replaced during the verification, or has lost data; run the command again";
            Err(RemoteError::Conflict(why.to_owned()))
        }
    }
}

impl Verifier<'_> {
    async fn page(&self, page: &JoinedPage) -> RemoteResult<Found> {
        let keys: Vec<_> =
            page.keys.iter().map(|(key, joined)| self.key(key, &joined.rows, &joined.stored, page.is_listed)).collect();
        let mut keys = stream::iter(keys).buffered(KEYS_AT_ONCE);
        let mut all = Found::default();
        while let Some(found) = keys.try_next().await? {
            all.versions += found.versions;
            all.uncovered += found.uncovered;
            all.checked += found.checked;
            all.differences.extend(found.differences);
            all.lockable.extend(found.lockable);
        }
        Ok(all)
    }

    async fn key(&self, key: &ObjectKey, rows: &[Row], stored: &[Stored], is_listed: bool) -> RemoteResult<Found> {
        if rows.is_empty() && stored.first().is_some_and(|current| !current.is_marker) {
            return Ok(Found { differences: Vec::from_iter(Box::pin(self.extra(key)).await?), ..Found::default() });
        }
        let checks = Box::pin(self.destination.checks(key, rows, stored)).await?;
        let is_suspect = if is_listed {
            differences(rows, &checks, stored).iter().any(|finding| self.queued.concerns(key, finding))
        } else {
            rows.iter().any(|row| row.is_covered() && row.sequence <= self.queued.last)
        };
        if is_suspect { Box::pin(self.confirm(key, rows)).await } else { Box::pin(self.count(key, rows, &checks, stored)).await }
    }

    /// Reads both sides of a suspect key again, and reports the differences that `suspicion` confirms.
    async fn confirm(&self, key: &ObjectKey, first: &[Row]) -> RemoteResult<Found> {
        let stored = match self.destination.versions(key, first).await {
            // A key that the destination denies has only failed versions.
            Err(RemoteError::Refused(_)) if first.iter().all(|row| row.replica().is_none()) => Vec::new(),
            Err(RemoteError::Refused(why)) => {
                let kind = DifferenceKind::Missing;
                let detail = format!("its replicas are unknown: {why}");
                let differences = vec![Difference { key: key.to_string(), version_id: None, kind, detail }];
                return Ok(Found { differences, ..self.count(key, first, &[], &[]).await? });
            }
            stored => stored?,
        };
        let second = self.replication.rows(key, |_| false).await?;
        let checks = self.destination.checks(key, &second, &stored).await?;
        let mut found = self.count(key, &second, &checks, &stored).await?;
        for finding in differences(&second, &checks, &stored) {
            if let Some(kind) = self.queued.confirm(Looks { key, first, second: &second }, &finding) {
                let Finding { row, detail, .. } = finding;
                found.differences.push(Difference { key: key.to_string(), version_id: Some(row.id.to_string()), kind, detail });
            }
        }
        Ok(found)
    }

    /// Counts the rows from before the verification.
    async fn count(&self, key: &ObjectKey, rows: &[Row], checks: &[Option<Check>], stored: &[Stored]) -> RemoteResult<Found> {
        let mut found = Found::default();
        let by_id = Stored::by_id(stored);
        let later = rows.partition_point(|row| row.sequence > self.queued.last);
        let is_deleted = rows.get(later).is_some_and(|row| row.kind == Kind::Marker { is_covered: false });
        let is_current_there = stored.first().is_some_and(|current| !current.is_marker);
        let is_uncovered_deletion = is_deleted && is_current_there && rows[later..].iter().any(|row| row.replica().is_some());
        found.checked.uncovered_deletions = u64::from(is_uncovered_deletion);
        for (index, row) in rows.iter().enumerate().skip(later) {
            found.uncovered += u64::from(row.kind == Kind::Uncovered);
            found.checked.received += u64::from(row.kind == Kind::Received);
            let Some(version) = row.version() else { continue };
            let check = checks.get(index).copied().flatten();
            found.versions += 1;
            found.checked.by_etag += u64::from(matches!(check, Some(Check::SameEtag | Check::OtherEtag)));
            found.checked.by_size += u64::from(matches!(check, Some(Check::SameSize | Check::OtherSize(_))));
            let is_intact = !version.has_other_data && !check.is_some_and(Check::is_loss);
            let Some(replica) = row.replica().and_then(|id| by_id.get(id)) else { continue };
            if !is_intact || replica.length != version.length {
                continue;
            }
            // The version's own lock may still be on its way.
            let lock = if version.status == ReplicationStatus::Completed { version.lock } else { ObjectLock::default() };
            let default = self.destination.default_retention(key.as_str(), version.length).await?;
            let required = Required::new(lock, default, replica.modified.unwrap_or(self.now), self.now);
            if !required.is_none() {
                found.checked.locks_required += 1;
                found.lockable.push((key.clone(), Row { kind: Kind::Covered(Version { lock, ..version.clone() }), ..*row }));
            }
        }
        Ok(found)
    }

    async fn sample_locks(&self, found: &mut Found, cursor: &Cursor) -> RemoteResult<()> {
        let mut sample = std::mem::take(&mut found.lockable);
        sample.sort_by_key(|(_, row)| cursor.draw(row));
        sample.truncate(LOCKS_FIRST.saturating_sub(cursor.totals.checked.locks_checked).max(LOCKS_PER_PAGE) as usize);
        let mut reads = Vec::new();
        for (key, row) in &sample {
            let replica = Replica { key, id: row.replica().unwrap_or_default(), row: Some(row), listed: None };
            reads.push(self.replication.lock_state(self.destination, replica, self.now));
        }
        let states: Vec<LockState> = stream::iter(reads).buffered(KEYS_AT_ONCE).try_collect().await?;
        for ((key, row), state) in sample.iter().zip(states) {
            found.has_unknown_locks |= matches!(state, LockState::Unknown);
            found.checked.locks_checked += u64::from(!matches!(state, LockState::Unknown | LockState::Missing));
            if let LockState::Unlocked(unlocked) = state {
                let key = key.to_string();
                let version_id = Some(row.id.to_string());
                found.differences.push(Difference { key, version_id, kind: DifferenceKind::Unlocked, detail: unlocked.detail });
            }
        }
        Ok(())
    }

    /// Classifies a current object of the destination whose key the bucket lacks. The replica of a deleted version is no
    /// difference, because replication never deletes it (N5).
    async fn extra(&self, key: &ObjectKey) -> RemoteResult<Option<Difference>> {
        let Replication { rules, bucket, .. } = self.replication;
        if !self.replication.has_rule_for(key) {
            return Ok(None);
        }
        let current = match self.destination.head(key.as_str(), None).await {
            Ok(None) => return Ok(None),
            Ok(Some(current)) => current,
            // Replication can read what it has written, so treat an unreadable object as one without the mark of a replica.
            Err(RemoteError::Refused(_)) => http::HeaderMap::new(),
            Err(error) => return Err(error),
        };
        let is_unversioned = id_of(&current) == NULL && !key.as_str().ends_with('/');
        let shows_marks =
            self.destination.marks_replicas && matches!(self.destination.software, Software::Minio | Software::Conformant);
        let is_marked_as_replica = header(&current, "x-amz-replication-status") == Some("REPLICA");
        let is_foreign = !is_marked_as_replica && (shows_marks || is_unversioned);
        if !is_foreign {
            return Ok(None);
        }
        let is_origin = bucket.config.get::<ImportRecord>()?.is_some_and(|import| import.source_bucket == rules.bucket);
        // Without versioning, a deletion leaves no delete marker that could be replicated.
        let (kind, detail) = if is_origin && is_unversioned && rules.covers_marker(key.as_bytes(), u64::MAX) {
            (DifferenceKind::Deleted, "it was deleted here before versioning was enabled, or was never imported")
        } else {
            (DifferenceKind::Extra, "only the destination has it, and replication has not written it")
        };
        Ok(Some(Difference { key: key.to_string(), version_id: None, kind, detail: detail.to_owned() }))
    }
}
