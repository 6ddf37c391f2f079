//! The rows of the change queues (ADR 43): commits add them, and the delivery job reads and deletes them.
//!
//! A queue that has work besides its changes has an empty marker row with the sequence number 0. A scan of this one table
//! therefore finds every queue that has work.

use std::collections::BTreeSet;
use std::ops::Bound;

use bytes::Bytes;
use cairn_types::codec::Record;
use cairn_types::records::{
    ChangeRecord, ChangedVersion, Event, Purpose, QueueRecord, SubscribersRecord, VersionSummary, Versioning,
};
use cairn_types::{BucketId, VersionId};

use super::directory::bucket_record;
use super::listing::object_key;
use super::reader::{StateReader, record, skip_within};
use super::tables::{CHANGES, Key, QUEUES, SUBSCRIBERS, bucket_key, number_value, read_number};
use super::transaction::Transaction;
use super::versions::version_id;
use super::{set_aside, subscribers};
use crate::{CatalogResult, Change, ListAfter, ListChanges, Page, QueuePage, QueueUpdate, UpdateQueue};

/// The most queues that one query seeks. On PostgreSQL, each costs a round trip.
const SEEKS_MAX: usize = 16;
/// The sequence number of a queue's marker row, which sorts before the queue's changes.
const MARKER_SEQUENCE: u64 = 0;

pub(crate) fn change_key(queue: u64, sequence: u64) -> Bytes {
    Key::number(queue).then_number(sequence).bytes()
}

struct ChangeKey {
    queue: u64,
    sequence: u64,
}

fn read_change_key(key: &[u8]) -> CatalogResult<ChangeKey> {
    let (queue, sequence) = key.split_at_checked(8).unwrap_or_default();
    Ok(ChangeKey { queue: read_number(queue)?, sequence: read_number(sequence)? })
}

/// What a commit did to a key.
#[derive(Clone, Copy)]
pub(super) enum Subject<'a> {
    /// It wrote this version.
    Written(&'a VersionSummary),
    /// It changed this version.
    Changed(&'a VersionSummary),
    /// It added a delete marker with this ID and sequence number.
    Marker(VersionId, u64),
    /// It removed this version or delete marker.
    Removed(VersionId),
}

/// Adds a change to each queue that subscribes to it (N1). `log_change` in `postgres/schema` does the same for the fast path.
pub(super) fn log(
    transaction: &mut Transaction<'_>,
    bucket: BucketId,
    key: &[u8],
    event: Event,
    subject: Subject<'_>,
) -> CatalogResult<()> {
    let Some(SubscribersRecord { subscriptions }) = record(transaction, SUBSCRIBERS, &bucket_key(bucket))? else { return Ok(()) };
    let queues: BTreeSet<u64> = subscriptions
        .iter()
        .filter(|subscription| subscription.selects(event, key))
        .map(|subscription| subscription.queue)
        .collect();
    let settings = bucket_record(transaction, bucket)?;
    if queues.is_empty() || settings.trashed.is_some() {
        return Ok(());
    }
    let (id, sequence, object) = match subject {
        Subject::Written(version) => (version.id, version.sequence, Some(version)),
        Subject::Changed(version) => (version.id, transaction.next_sequence()?, Some(version)),
        Subject::Marker(id, sequence) => (id, sequence, None),
        Subject::Removed(id) => (id, transaction.next_sequence()?, None),
    };
    let version = match id {
        _ if settings.versioning == Versioning::Unversioned => ChangedVersion::Unversioned,
        VersionId::Null => ChangedVersion::Null,
        id if id == version_id(bucket, key, sequence) => ChangedVersion::Derived,
        id => ChangedVersion::Id(id),
    };
    let length = object.map_or(0, |version| version.length);
    let etag = object.map(|version| version.etag);
    let requester = transaction.requester.as_deref().cloned();
    let row =
        ChangeRecord { event, version, time: transaction.now().wall, length, key: object_key(key)?, etag, requester }.encode();
    for queue in queues {
        transaction.put(CHANGES, change_key(queue, sequence), row.clone());
    }
    Ok(())
}

/// Stores a queue's record, and whether it has work besides its changes.
pub(super) fn save(transaction: &mut Transaction<'_>, id: u64, queue: &QueueRecord) {
    transaction.put_record(QUEUES, number_value(id), queue);
    // Events that are set aside count towards the backlog, which the queue's worker limits (N3).
    let has_backlog = queue.state.checks.set_aside > 0 && queue.purpose != Purpose::Replication;
    if queue.is_closed || queue.state.needs_comparison() || has_backlog {
        transaction.put(CHANGES, change_key(id, MARKER_SEQUENCE), Bytes::new());
    } else {
        transaction.delete(CHANGES, change_key(id, MARKER_SEQUENCE));
    }
}

/// The changes of a queue after a sequence number.
fn after(reader: &(impl StateReader + ?Sized), queue: u64, sequence: u64) -> impl Iterator<Item = CatalogResult<Change>> {
    skip_within(reader, CHANGES, &number_value(queue), &change_key(queue, sequence.saturating_add(1))).map(|row| {
        let (key, value) = row?;
        Ok(Change { sequence: read_change_key(&key)?.sequence, record: ChangeRecord::decode(&value)? })
    })
}

/// Whether a queue has delivered the change with this sequence number. The caller holds the lock of that change's key.
pub(super) fn has_delivered(reader: &impl StateReader, queue: u64, key: &[u8], sequence: u64) -> CatalogResult<bool> {
    // The change's row is read before the queue's record. A commit that drops the row undelivered also requests a comparison in
    // the record, so this order cannot miss both.
    let is_queued = reader.get(CHANGES, &change_key(queue, sequence))?.is_some();
    let stored: Option<QueueRecord> = record(reader, QUEUES, &number_value(queue))?;
    if is_queued {
        return Ok(false);
    }
    let Some(QueueRecord { state, .. }) = stored else { return Ok(true) };
    if state.needs_comparison() {
        return Ok(false);
    }
    let is_set_aside = state.checks.set_aside > 0 && set_aside::contains(reader, queue, key, sequence)?;
    Ok(!is_set_aside)
}

/// See [`crate::Catalog::changes`].
pub(super) fn list(reader: &dyn StateReader, limit_max: u32, request: ListChanges) -> CatalogResult<QueuePage> {
    let changes = after(reader, request.queue, request.after).take(request.limit.min(limit_max) as usize);
    let changes: Vec<Change> = changes.collect::<CatalogResult<_>>()?;
    let queue: Option<QueueRecord> = record(reader, QUEUES, &number_value(request.queue))?;
    let held = match &queue {
        Some(QueueRecord { purpose: Purpose::Notifications(_), state, .. }) if state.checks.set_aside > 0 => {
            set_aside::held(reader, request.queue, &changes)?
        }
        _ => BTreeSet::new(),
    };
    Ok(QueuePage { queue, changes, held })
}

/// See [`crate::Catalog::queues`].
pub(super) fn queues(reader: &dyn StateReader, request: &ListAfter<u64>) -> CatalogResult<Page<(u64, QueueRecord)>> {
    let after = request.after.map(number_value);
    let rows = reader.range(QUEUES, after.as_deref().map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
    super::imports::page(rows, request.limit, read_number)
}

/// See [`crate::Catalog::waiting_queues`].
pub(super) fn waiting(reader: &dyn StateReader, mut after: u64) -> CatalogResult<Page<u64>> {
    let mut entries = Vec::new();
    while entries.len() < SEEKS_MAX
        && let Some(row) = reader.skip_to(CHANGES, &number_value(after.saturating_add(1)), Bound::Unbounded).next()
    {
        after = read_change_key(&row?.0)?.queue;
        entries.push(after);
    }
    Ok(Page { is_truncated: entries.len() == SEEKS_MAX, entries })
}

/// Whether the bucket's replication configuration still has the `epoch` for which a check ran.
fn is_current(transaction: &Transaction<'_>, bucket: BucketId, epoch: u64) -> CatalogResult<bool> {
    Ok(subscribers::replication(transaction, bucket)?.is_some_and(|rules| rules.epoch() == epoch))
}

/// See [`crate::Catalog::update_queue`].
pub(super) fn update(transaction: &mut Transaction<'_>, request: UpdateQueue) -> CatalogResult<()> {
    let UpdateQueue { bucket: _, queue: id, remove, update } = request;
    for sequence in &remove {
        transaction.delete(CHANGES, change_key(id, *sequence));
    }
    let Some(update) = update else { return Ok(()) };
    let Some(mut queue) = record::<QueueRecord>(transaction, QUEUES, &number_value(id))? else { return Ok(()) };
    let state = &mut queue.state;
    let is_replication = queue.purpose == Purpose::Replication;
    let now = transaction.now().wall;
    match update {
        QueueUpdate::Dropped(since) => {
            state.dropped += remove.len() as u64;
            if is_replication {
                state.request_comparison(since);
            }
        }
        QueueUpdate::Report(backlog, error) => {
            state.backlog = backlog;
            state.error = error;
        }
        QueueUpdate::Failed => state.failed += 1,
        QueueUpdate::Recovered => state.failed = state.failed.saturating_sub(1),
        QueueUpdate::Reject(change, cause) => set_aside::reject(transaction, id, &mut queue, &change, cause)?,
        QueueUpdate::Hold(changes) => set_aside::hold(transaction, id, &mut queue, &changes)?,
        QueueUpdate::Release(changes) => {
            for (sequence, row) in set_aside::take(transaction, id, &mut queue, &changes)? {
                transaction.put(CHANGES, change_key(id, sequence), row);
            }
        }
        QueueUpdate::Discard(changes) => {
            let count = set_aside::take(transaction, id, &mut queue, &changes)?.len();
            queue.state.dropped += count as u64;
        }
        QueueUpdate::Retry(key) if is_replication => {
            let event = Event::RETRY;
            let version = ChangedVersion::Unversioned;
            let sequence = transaction.next_sequence()?;
            let change = ChangeRecord { event, version, time: now, length: 0, key, etag: None, requester: None };
            transaction.put_record(CHANGES, change_key(id, sequence), &change);
        }
        QueueUpdate::Sample(epoch, sample) if is_current(transaction, queue.bucket, epoch)? => state.checks.sample = sample,
        QueueUpdate::Verified(epoch, result) if is_current(transaction, queue.bucket, epoch)? => {
            let has_newer = state.checks.verified.is_some_and(|last| last.time > result.time && !last.time.is_ahead_of(now));
            if !has_newer {
                state.checks.verified = Some(result);
            }
        }
        QueueUpdate::Schedule(interval) => state.checks.verify_every = interval,
        QueueUpdate::Resubscribe => return subscribers::resubscribe(transaction, queue.bucket),
        QueueUpdate::Abandon if queue.is_closed => queue.purpose = Purpose::Discarded,
        QueueUpdate::Compare if is_replication => state.request_comparison(now),
        QueueUpdate::Restored(generation) if is_replication && generation != state.generation => {
            state.generation = generation;
            state.request_comparison(now);
        }
        QueueUpdate::StartComparison => {
            state.comparing = Some((state.requested, None));
            state.failed = 0;
        }
        QueueUpdate::Compared(request, position) if state.comparing.as_ref().is_some_and(|(running, _)| *running == request) => {
            let has_finished = position.is_none();
            if has_finished {
                state.compared = request;
                if state.requested <= request {
                    state.behind_since = None;
                }
            }
            state.comparing = position.map(|key| (request, Some(key)));
        }
        QueueUpdate::Delete if queue.is_closed && state.checks.set_aside == 0 => {
            if after(transaction, id, MARKER_SEQUENCE).next().transpose()?.is_none() {
                transaction.delete(QUEUES, number_value(id));
                transaction.delete(CHANGES, change_key(id, MARKER_SEQUENCE));
            }
            return Ok(());
        }
        // The update's condition does not hold.
        _ => return Ok(()),
    }
    save(transaction, id, &queue);
    Ok(())
}
