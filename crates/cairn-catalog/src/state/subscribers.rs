//! Derives a bucket's queues and subscribers from its notification and replication configuration (ADR 43).
//!
//! The commands that change these configurations lock the bucket exclusively, so no commit adds a change to a closed queue.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use cairn_types::BucketId;
use cairn_types::codec::Record;
use cairn_types::records::{
    NotificationRecord, NotificationRule, OfBucket, Purpose, QueueRecord, QueueState, Registered, ReplicationRecord,
    SubscribersRecord, Subscription, Versioning,
};

use super::directory::bucket_record;
use super::reader::{StateReader, record};
use super::tables::{BUCKET_CONFIG, META_GENERATION, QUEUES, SUBSCRIBERS, bucket_config_key, bucket_key, number_value};
use super::transaction::Transaction;
use super::{changes, imports};
use crate::{CatalogError, CatalogResult};

/// The kinds under which the two configurations are stored.
pub(crate) const NOTIFICATIONS: u8 = <NotificationRecord as Registered<OfBucket>>::KIND.number;
pub(crate) const REPLICATION: u8 = <ReplicationRecord as Registered<OfBucket>>::KIND.number;

pub(super) fn replication(reader: &impl StateReader, bucket: BucketId) -> CatalogResult<Option<ReplicationRecord>> {
    record(reader, BUCKET_CONFIG, &bucket_config_key(bucket, REPLICATION))
}

/// A bucket's subscriptions and its open queues.
struct Subscribers {
    bucket: BucketId,
    subscriptions: Vec<Subscription>,
    queues: BTreeMap<u64, QueueRecord>,
}

impl Subscribers {
    fn read(reader: &impl StateReader, bucket: BucketId) -> CatalogResult<Self> {
        let SubscribersRecord { subscriptions } = record(reader, SUBSCRIBERS, &bucket_key(bucket))?.unwrap_or_default();
        let mut queues = BTreeMap::new();
        for id in subscriptions.iter().map(|subscription| subscription.queue).collect::<BTreeSet<_>>() {
            queues.extend(record(reader, QUEUES, &number_value(id))?.map(|queue| (id, queue)));
        }
        Ok(Self { bucket, subscriptions, queues })
    }

    /// Removes the queues that `selects` accepts, with their subscriptions.
    fn take(&mut self, selects: impl Fn(&Purpose) -> bool) -> BTreeMap<u64, QueueRecord> {
        let (taken, kept) = std::mem::take(&mut self.queues).into_iter().partition(|(_, queue)| selects(&queue.purpose));
        self.queues = kept;
        self.subscriptions.retain(|subscription| self.queues.contains_key(&subscription.queue));
        taken
    }

    fn new_queue(&self, transaction: &mut Transaction<'_>, remote: &str) -> CatalogResult<(u64, QueueRecord)> {
        let settings = bucket_record(transaction, self.bucket)?;
        let queue = QueueRecord {
            bucket: self.bucket,
            tenant: settings.tenant,
            owner: settings.owner,
            bucket_name: settings.name,
            remote: remote.to_owned(),
            purpose: Purpose::Replication,
            is_closed: false,
            state: QueueState { generation: transaction.meta(META_GENERATION)?, ..QueueState::default() },
        };
        Ok((transaction.next_sequence()?, queue))
    }

    /// Stores the subscriptions, and discards the queues that are no longer used.
    fn save(self, transaction: &mut Transaction<'_>, unused: BTreeMap<u64, QueueRecord>) {
        for (id, queue) in unused {
            changes::save(transaction, id, &QueueRecord { purpose: Purpose::Discarded, is_closed: true, ..queue });
        }
        if self.subscriptions.is_empty() {
            transaction.delete(SUBSCRIBERS, bucket_key(self.bucket));
        } else {
            transaction.put_record(
                SUBSCRIBERS,
                bucket_key(self.bucket),
                &SubscribersRecord { subscriptions: self.subscriptions },
            );
        }
    }
}

/// Gives each remote of a new notification configuration a queue. A remote that stays keeps its changes.
pub(super) fn notifications_change(
    transaction: &mut Transaction<'_>,
    bucket: BucketId,
    value: Option<&Bytes>,
) -> CatalogResult<()> {
    let mut subscribers = Subscribers::read(transaction, bucket)?;
    let mut unused = subscribers.take(|purpose| matches!(purpose, Purpose::Notifications(_)));
    let mut by_remote: BTreeMap<String, Vec<NotificationRule>> = BTreeMap::new();
    if let Some(value) = value {
        for rule in NotificationRecord::decode(value)?.rules {
            by_remote.entry(rule.remote.clone()).or_default().push(rule);
        }
    }
    for (remote, rules) in by_remote {
        let existing = unused.iter().find(|(_, queue)| queue.remote == remote).map(|(id, _)| *id);
        let (id, queue) = match existing.and_then(|id| unused.remove_entry(&id)) {
            Some(found) => found,
            None => subscribers.new_queue(transaction, &remote)?,
        };
        subscribers.subscriptions.extend(rules.iter().map(|rule| rule.subscription(id)));
        changes::save(transaction, id, &QueueRecord { purpose: Purpose::Notifications(rules), ..queue });
    }
    subscribers.save(transaction, unused);
    Ok(())
}

/// Gives a new replication configuration its queue, and returns the record to store.
pub(super) fn replication_changes(
    transaction: &mut Transaction<'_>,
    bucket: BucketId,
    value: Option<&Bytes>,
) -> CatalogResult<Option<Bytes>> {
    let mut subscribers = Subscribers::read(transaction, bucket)?;
    let mut unused = subscribers.take(|purpose| *purpose == Purpose::Replication);
    let mut new = value.map(ReplicationRecord::decode).transpose()?;
    if let Some(new) = &mut new {
        check_replicable(transaction, bucket)?;
        // Another destination gets a new queue, and inherits only the schedule of verifications.
        let old = replication(transaction, bucket)?.filter(|old| old.remote == new.remote && old.bucket == new.bucket);
        let verify_every = unused.values().find_map(|queue| queue.state.checks.verify_every);
        let (id, mut queue) = match old.as_ref().and_then(|old| unused.remove_entry(&old.queue)) {
            Some(existing) => existing,
            None => subscribers.new_queue(transaction, &new.remote)?,
        };
        new.queue = id;
        queue.state.checks.verify_every = verify_every;
        apply_requests(transaction, old.as_ref(), new, &mut queue.state)?;
        subscribers.subscriptions.extend(new.subscriptions());
        changes::save(transaction, id, &queue);
    }
    subscribers.save(transaction, unused);
    Ok(new.map(|record| record.encode()))
}

fn check_replicable(transaction: &Transaction<'_>, bucket: BucketId) -> CatalogResult<()> {
    if bucket_record(transaction, bucket)?.versioning != Versioning::Enabled {
        return Err(CatalogError::BucketState("Versioning must be 'Enabled' on the bucket to apply a replication configuration"));
    }
    // The commits of an import add no changes.
    if imports::phase(transaction, bucket)?.is_active() {
        return Err(CatalogError::BucketState("The bucket is being imported. Configure replication when the import is complete"));
    }
    Ok(())
}

/// A new configuration uses marker values to request a restart, or the replication of received versions. This replaces them with
/// sequence numbers, and requests a comparison if the destination may now lack versions.
fn apply_requests(
    transaction: &mut Transaction<'_>,
    old: Option<&ReplicationRecord>,
    new: &mut ReplicationRecord,
    state: &mut QueueState,
) -> CatalogResult<()> {
    // The stored value is kept, unless the new configuration requests a restart.
    let restarts = old.is_some() && new.restarted == ReplicationRecord::RESTART;
    new.restarted = old.and_then(|old| old.restarted);
    if restarts {
        new.restarted = Some(transaction.next_sequence()?);
        state.checks.sample = None;
        state.checks.verified = None;
    }

    let sends_received = old.is_some() && new.received_through == ReplicationRecord::THROUGH_NOW;
    new.received_through = old.and_then(|old| old.received_through);
    if sends_received {
        new.received_through = Some(transaction.next_sequence()?);
    }

    // The new rules may cover versions that have no change in the queue.
    let may_cover_more = match old {
        Some(old) => old.rules != new.rules,
        None => new.rules.iter().any(|rule| rule.existing_objects == Some(true)),
    };
    if restarts || sends_received || may_cover_more {
        state.request_comparison(transaction.now().wall);
    }
    Ok(())
}

/// See [`crate::QueueUpdate::Resubscribe`]. It does not wait for running commits, because it closes no queue.
pub(super) fn resubscribe(transaction: &mut Transaction<'_>, bucket: BucketId) -> CatalogResult<()> {
    let Some(rules) = replication(transaction, bucket)? else { return Ok(()) };
    let mut subscribers = Subscribers::read(transaction, bucket)?;
    if rules.subscriptions().any(|subscription| !subscribers.subscriptions.contains(&subscription)) {
        subscribers.subscriptions.retain(|subscription| subscription.queue != rules.queue);
        subscribers.subscriptions.extend(rules.subscriptions());
        subscribers.save(transaction, BTreeMap::new());
    }
    Ok(())
}

/// Closes the queues of a deleted bucket. Its notifications are still delivered.
pub(super) fn close_all(transaction: &mut Transaction<'_>, bucket: BucketId) -> CatalogResult<()> {
    let mut subscribers = Subscribers::read(transaction, bucket)?;
    if subscribers.subscriptions.is_empty() {
        return Ok(());
    }
    for (id, queue) in subscribers.take(|purpose| matches!(purpose, Purpose::Notifications(_))) {
        changes::save(transaction, id, &QueueRecord { is_closed: true, ..queue });
    }
    let unused = subscribers.take(|_| true);
    subscribers.save(transaction, unused);
    Ok(())
}
