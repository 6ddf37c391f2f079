//! The changes that a remote has rejected, and the events that wait for them (N7). They are outside their queue, so that they
//! hold up no other key.
//!
//! Each key with such changes also has a [`RejectionRecord`], so that one lookup decides whether a new event must wait.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use bytes::Bytes;
use cairn_types::ObjectKey;
use cairn_types::codec::Record;
use cairn_types::records::{ChangeRecord, Purpose, QueueRecord, RejectionRecord};

use super::changes::change_key;
use super::reader::{StateReader, record, skip_within};
use super::tables::{CHANGES, Key, SET_ASIDE, number_value, prefix_end, read_number};
use super::transaction::Transaction;
use crate::{CatalogError, CatalogResult, Change, ChangeId, ListSetAside, Page, SetAsideChange};

/// The sequence number in the row key of a [`RejectionRecord`], which therefore sorts before the object key's changes.
const REJECTION_SEQUENCE: u64 = 0;

fn rows_of(queue: u64, key: &[u8]) -> Key {
    Key::number(queue).then_escaped(key)
}

fn row_key(queue: u64, key: &[u8], sequence: u64) -> Bytes {
    rows_of(queue, key).then_number(sequence).bytes()
}

fn sequence_of(row_key: &[u8]) -> CatalogResult<u64> {
    read_number(&row_key[row_key.len().saturating_sub(8)..])
}

/// Runs every read before it returns an error. PostgreSQL then fetches all their rows in one round trip.
fn all<T>(reads: impl Iterator<Item = CatalogResult<T>>) -> CatalogResult<Vec<T>> {
    let results: Vec<_> = reads.collect();
    results.into_iter().collect()
}

fn rejection(reader: &(impl StateReader + ?Sized), queue: u64, key: &ObjectKey) -> CatalogResult<Option<RejectionRecord>> {
    record(reader, SET_ASIDE, &row_key(queue, key.as_bytes(), REJECTION_SEQUENCE))
}

pub(super) fn contains(reader: &impl StateReader, queue: u64, key: &[u8], sequence: u64) -> CatalogResult<bool> {
    Ok(reader.get(SET_ASIDE, &row_key(queue, key, sequence))?.is_some())
}

/// See [`crate::QueuePage::held`].
pub(super) fn held(reader: &(impl StateReader + ?Sized), queue: u64, changes: &[Change]) -> CatalogResult<BTreeSet<u64>> {
    let rejections = all(changes.iter().map(|change| rejection(reader, queue, &change.record.key)))?;
    let mut held = BTreeSet::new();
    for (change, rejection) in changes.iter().zip(rejections) {
        if rejection.is_some_and(|rejection| rejection.first < change.sequence) {
            held.insert(change.sequence);
        }
    }
    Ok(held)
}

/// See [`crate::Catalog::set_aside`].
pub(super) fn list(reader: &dyn StateReader, limit_max: u32, request: &ListSetAside) -> CatalogResult<Page<SetAsideChange>> {
    let queue = number_value(request.queue);
    let limit = request.limit.min(limit_max) as usize;
    let from = request.after.as_ref().map(|(key, sequence)| row_key(request.queue, key.as_bytes(), sequence.saturating_add(1)));
    let mut entries = Vec::new();
    // The rejection of the current key. Its row precedes the key's changes, so a resumed listing must look it up.
    let mut last = None;
    if let Some((key, _)) = &request.after {
        last = rejection(reader, request.queue, key)?;
    }
    for row in skip_within(reader, SET_ASIDE, &queue, from.as_ref().unwrap_or(&queue)) {
        let (key, value) = row?;
        let sequence = sequence_of(&key)?;
        if entries.len() == limit {
            return Ok(Page { entries, is_truncated: true });
        }
        if sequence == REJECTION_SEQUENCE {
            last = Some(RejectionRecord::decode(&value)?);
            continue;
        }
        let Some(RejectionRecord { first, cause }) = &last else {
            return Err(CatalogError::Corrupt("a change is set aside without a cause".to_owned()));
        };
        let change = Change { sequence, record: ChangeRecord::decode(&value)? };
        entries.push(SetAsideChange { change, cause: cause.clone(), is_first: sequence == *first });
    }
    Ok(Page { entries, is_truncated: false })
}

/// Sets a change aside and removes it from its queue. Returns whether the change was newly set aside. A notification that has
/// already left its queue is not set aside. A replication change need not be in the queue, because a delete marker that a
/// comparison has found was never queued.
fn add(transaction: &mut Transaction<'_>, id: u64, queue: &mut QueueRecord, change: &Change) -> CatalogResult<bool> {
    let queued = change_key(id, change.sequence);
    let key = change.record.key.as_bytes();
    let is_new = match queue.purpose {
        Purpose::Replication => !contains(transaction, id, key, change.sequence)?,
        _ => transaction.get(CHANGES, &queued)?.is_some(),
    };
    transaction.delete(CHANGES, queued);
    if is_new {
        transaction.put_record(SET_ASIDE, row_key(id, key, change.sequence), &change.record);
        queue.state.checks.set_aside += 1;
    }
    Ok(is_new)
}

/// See [`crate::QueueUpdate::Reject`].
pub(super) fn reject(
    transaction: &mut Transaction<'_>,
    id: u64,
    queue: &mut QueueRecord,
    change: &Change,
    cause: String,
) -> CatalogResult<()> {
    let first = match rejection(transaction, id, &change.record.key)? {
        Some(known) => known.first.min(change.sequence),
        None => change.sequence,
    };
    if add(transaction, id, queue, change)? {
        transaction.put_record(
            SET_ASIDE,
            row_key(id, change.record.key.as_bytes(), REJECTION_SEQUENCE),
            &RejectionRecord { first, cause },
        );
    }
    Ok(())
}

/// See [`crate::QueueUpdate::Hold`].
pub(super) fn hold(transaction: &mut Transaction<'_>, id: u64, queue: &mut QueueRecord, changes: &[Change]) -> CatalogResult<()> {
    // These reads only make PostgreSQL fetch the rows that `add` needs in one round trip.
    all(changes.iter().map(|change| transaction.get(CHANGES, &change_key(id, change.sequence))))?;
    let held = held(transaction, id, changes)?;
    for change in changes.iter().filter(|change| held.contains(&change.sequence)) {
        add(transaction, id, queue, change)?;
    }
    Ok(())
}

/// A key's rejection, starting at its first remaining change. Returns `None` if no change remains.
fn remaining_rejection(transaction: &Transaction<'_>, queue: u64, key: &ObjectKey) -> CatalogResult<Option<RejectionRecord>> {
    let from = row_key(queue, key.as_bytes(), REJECTION_SEQUENCE + 1);
    let to = prefix_end(&rows_of(queue, key.as_bytes()).bytes());
    // Both reads are attempted before an error is returned, so that PostgreSQL fetches their rows in one round trip.
    let next = transaction.skip_to(SET_ASIDE, &from, to.as_deref().map_or(Bound::Unbounded, Bound::Excluded)).next();
    let rejection = rejection(transaction, queue, key);
    let first = next.map(|row| sequence_of(&row?.0)).transpose()?;
    let Some(rejection) = rejection? else { return Ok(None) };
    Ok(first.map(|first| RejectionRecord { first, ..rejection }))
}

/// Removes changes that are set aside. Returns the sequence number and the encoded record of each that was there.
pub(super) fn take(
    transaction: &mut Transaction<'_>,
    id: u64,
    queue: &mut QueueRecord,
    changes: &[ChangeId],
) -> CatalogResult<Vec<(u64, Bytes)>> {
    let changes: BTreeMap<_, _> =
        changes.iter().map(|(key, sequence)| (row_key(id, key.as_bytes(), *sequence), (key, *sequence))).collect();
    let rows = all(changes.keys().map(|key| transaction.get(SET_ASIDE, key)))?;
    let mut taken = Vec::new();
    let mut keys = BTreeSet::new();
    for ((row_key, (key, sequence)), row) in changes.into_iter().zip(rows) {
        if sequence != REJECTION_SEQUENCE
            && let Some(row) = row
        {
            transaction.delete(SET_ASIDE, row_key);
            keys.insert(key);
            taken.push((sequence, row));
        }
    }
    let rests = all(keys.iter().map(|key| remaining_rejection(transaction, id, key)))?;
    for (key, rest) in keys.into_iter().zip(rests) {
        match rest {
            Some(rest) => transaction.put_record(SET_ASIDE, row_key(id, key.as_bytes(), REJECTION_SEQUENCE), &rest),
            None => transaction.delete(SET_ASIDE, row_key(id, key.as_bytes(), REJECTION_SEQUENCE)),
        }
    }
    queue.state.checks.set_aside = queue.state.checks.set_aside.saturating_sub(taken.len() as u64);
    Ok(taken)
}
