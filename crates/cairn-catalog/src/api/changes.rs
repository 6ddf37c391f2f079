//! The queues of changes for notifications and replication (ADR 43).

use cairn_types::records::{ChangeRecord, ChangedVersion, QueueRecord};
use cairn_types::{BucketId, ObjectKey, VersionId, WallTime};

use super::{ListAfter, Page};
use crate::CatalogFuture;
use crate::state::version_id;

/// Reads and empties the queues. The commits that change keys fill them (N1).
pub trait ChangeCatalog {
    /// Lists the queues by ID.
    fn queues(&self, request: ListAfter<u64>) -> CatalogFuture<'_, Page<(u64, QueueRecord)>>;

    /// Lists the next few queues after this ID that have changes or other work.
    fn waiting_queues(&self, after: u64) -> CatalogFuture<'_, Page<u64>>;

    /// Reads a queue and its oldest changes, in one snapshot.
    fn changes(&self, request: ListChanges) -> CatalogFuture<'_, QueuePage>;

    /// Deletes changes and updates the queue's state. A queue that no longer exists is not an error.
    fn update_queue(&self, request: UpdateQueue) -> CatalogFuture<'_, ()>;
}

/// See [`ChangeCatalog::changes`].
#[derive(Debug, Clone, Copy)]
pub struct ListChanges {
    /// The queue's ID.
    pub queue: u64,
    /// Lists only higher sequence numbers. A delivery must pass 0, because commits can still add lower ones (N2).
    pub after: u64,
    /// The maximum number of changes.
    pub limit: u32,
}

/// The result of [`ChangeCatalog::changes`].
#[derive(Debug, Clone)]
pub struct QueuePage {
    /// The queue, if it exists.
    pub queue: Option<QueueRecord>,
    /// The changes, in the order of their sequence numbers.
    pub changes: Vec<Change>,
}

impl QueuePage {
    /// The time of the oldest change that has not arrived, if this is the queue's first page.
    #[must_use]
    pub fn oldest(&self) -> Option<WallTime> {
        let dropped = self.queue.as_ref().and_then(|queue| queue.state.behind_since);
        self.changes.first().map(|change| change.record.time).into_iter().chain(dropped).min()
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

/// See [`ChangeCatalog::update_queue`].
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
    /// The number of changes, and why the delivery fails.
    Report(u64, Option<String>),
    /// A version could not be replicated.
    Failed,
    /// Requests a comparison.
    Compare,
    /// Requests a comparison, unless one was requested in this generation of the catalog (P5).
    Restored(u64),
    /// Starts a comparison for all requests so far.
    StartComparison,
    /// The comparison for this request has finished through a key. Without a key, it has ended.
    Compared(u64, Option<ObjectKey>),
    /// Deletes the queue if it is closed and empty.
    Delete,
}
