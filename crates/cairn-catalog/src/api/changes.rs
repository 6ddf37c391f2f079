//! The queues of changes for notifications and replication (ADR 43).

use std::collections::BTreeSet;

use cairn_types::records::{ChangeRecord, ChangedVersion, QueueRecord, ReplicaSample, Verification};
use cairn_types::{BucketId, ObjectKey, VersionId, WallTime};

use crate::state::version_id;

/// See [`Catalog::changes`].
#[derive(Debug, Clone, Copy)]
pub struct ListChanges {
    /// The queue's ID.
    pub queue: u64,
    /// Lists only higher sequence numbers. A delivery of events must pass 0, because commits can still add lower ones (N2).
    pub after: u64,
    /// The maximum number of changes.
    pub limit: u32,
}

/// The result of [`Catalog::changes`].
#[derive(Debug, Clone)]
pub struct QueuePage {
    /// The queue, if it exists.
    pub queue: Option<QueueRecord>,
    /// The changes, in the order of their sequence numbers.
    pub changes: Vec<Change>,
    /// The sequence numbers of the events that must wait for an earlier one that is set aside (N7).
    pub held: BTreeSet<u64>,
}

impl QueuePage {
    /// The time of the oldest change that has not been delivered, whether it is queued or was dropped. It is valid only for the
    /// queue's first page.
    #[must_use]
    pub fn oldest(&self) -> Option<WallTime> {
        let dropped = self.queue.as_ref().and_then(|queue| queue.state.behind_since);
        let queued = self.changes.first().map(|change| change.record.time);
        [queued, dropped].into_iter().flatten().min()
    }
}

/// A change in a queue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    /// Its sequence number, which is higher than those of the key's earlier changes.
    pub sequence: u64,
    /// What it did.
    pub record: ChangeRecord,
}

impl Change {
    /// Its key and its sequence number.
    #[must_use]
    pub fn id(&self) -> ChangeId {
        (self.record.key.clone(), self.sequence)
    }

    /// The ID of the version or delete marker; `None` if the bucket was never versioned.
    #[must_use]
    pub fn version_id(&self, bucket: BucketId) -> Option<VersionId> {
        match self.record.version {
            ChangedVersion::Unversioned => None,
            ChangedVersion::Derived => Some(version_id(bucket, self.record.key.as_bytes(), self.sequence)),
            ChangedVersion::Null => Some(VersionId::Null),
            ChangedVersion::Id(id) => Some(id),
        }
    }
}

/// Identifies a change by its key and its sequence number.
pub type ChangeId = (ObjectKey, u64);

/// See [`Catalog::set_aside`].
#[derive(Debug, Clone)]
pub struct ListSetAside {
    /// The queue's ID.
    pub queue: u64,
    /// Lists only later changes.
    pub after: Option<ChangeId>,
    /// The maximum number of changes.
    pub limit: u32,
}

/// A change that is set aside.
#[derive(Debug, Clone)]
pub struct SetAsideChange {
    /// The change.
    pub change: Change,
    /// Why the remote rejected it, or an earlier change of its key.
    pub cause: String,
    /// Whether it is the earliest change of its key that is set aside.
    pub is_first: bool,
}

/// See [`Catalog::update_queue`].
#[derive(Debug, Clone)]
pub struct UpdateQueue {
    /// The queue's bucket.
    pub bucket: BucketId,
    /// The queue's ID.
    pub queue: u64,
    /// The sequence numbers of the changes to delete.
    pub remove: Vec<u64>,
    /// The change of the queue's state.
    pub update: Option<QueueUpdate>,
}

/// A change of a queue's state. It applies to whatever the state is, so concurrent updates do not undo each other.
#[derive(Debug, Clone)]
pub enum QueueUpdate {
    /// The deleted changes were not delivered. The oldest was committed at this time (N3).
    Dropped(WallTime),
    /// Records the number of changes in the backlog, and the error if the delivery fails.
    Report(u64, Option<String>),
    /// A version could not be replicated.
    Failed,
    /// A version that had failed was replicated.
    Recovered,
    /// The remote has rejected this change, for this cause (N7).
    Reject(Box<Change>, String),
    /// Sets aside those of these events that must still wait for an earlier one.
    Hold(Vec<Change>),
    /// Returns changes that are set aside to the queue.
    Release(Vec<ChangeId>),
    /// Deletes changes that are set aside, and counts them as dropped.
    Discard(Vec<ChangeId>),
    /// Asks replication to retry one key.
    Retry(ObjectKey),
    /// Replaces the sample replica, unless the given replication epoch is no longer current (N8).
    Sample(u64, Option<ReplicaSample>),
    /// Records a verification, unless the given replication epoch is no longer current.
    Verified(u64, Verification),
    /// Sets the interval of the scheduled verification, in seconds.
    Schedule(Option<u64>),
    /// Derives the subscriptions of the replication rules again. Release 0.3.0 did not subscribe to deletions.
    Resubscribe,
    /// Gives up the changes of a closed queue.
    Abandon,
    /// Requests a comparison.
    Compare,
    /// Requests a comparison, unless one was requested in this generation of the catalog (P5).
    Restored(u64),
    /// Starts a comparison for all requests so far.
    StartComparison,
    /// The comparison for the request with this number has advanced to this key. `None` means that it has finished.
    Compared(u64, Option<ObjectKey>),
    /// Deletes the queue if it is closed and empty.
    Delete,
}
