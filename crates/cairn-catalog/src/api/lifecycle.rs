//! Lifecycle rules: finding the actions that are due, and applying them (ADR 28).

use std::sync::Arc;

use cairn_types::lifecycle::{Action, Day};
use cairn_types::records::{BucketRecord, LifecycleCounts, LifecycleCursor, LifecycleProgress, LifecycleRecord};
use cairn_types::{BucketId, CatalogTime, ObjectKey, UploadId, WallTime};

use crate::{Deleted, Page};

/// See [`Catalog::lifecycle_buckets`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LifecycleBuckets {
    /// The buckets, including those in the trash.
    pub page: Page<LifecycleBucket>,
    /// The current catalog time.
    pub now: CatalogTime,
    /// Whether no action is applied, because the catalog may have lost commits (E4).
    pub is_paused: bool,
}

/// A bucket with an enabled rule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LifecycleBucket {
    /// Its id.
    pub id: BucketId,
    /// Its record.
    pub record: BucketRecord,
    /// How far its rules have been applied.
    pub progress: LifecycleProgress,
}

/// See [`Catalog::scan_lifecycle`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScanLifecycle {
    /// The bucket.
    pub bucket: BucketId,
    /// The rules, which need not be the bucket's.
    pub rules: Arc<LifecycleRecord>,
    /// The length of a day.
    pub day: Day,
    /// The wall-clock time. Without it, only catalog time counts, and the commit checks the wall clock (E2).
    pub wall: Option<WallTime>,
    /// Where to start.
    pub from: LifecycleCursor,
    /// The scan stops after this many rows.
    pub rows_max: u32,
    /// The scan stops once it has this many targets. It may return one more.
    pub targets_max: u32,
}

/// The result of a scan.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LifecycleScan {
    /// The proposed actions.
    pub targets: Vec<LifecycleTarget>,
    /// What applying them would do.
    pub counts: LifecycleCounts,
    /// Where to continue; `None` at the end.
    pub next: Option<LifecycleCursor>,
}

/// An action that a scan proposes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LifecycleTarget {
    /// An action on a version or delete marker.
    Version {
        /// Its key.
        key: ObjectKey,
        /// Its sequence number, which an overwrite changes.
        sequence: u64,
        /// For a noncurrent row, the sequence number of a newer row. The noncurrent row's age counts from the creation of that
        /// newer row (E2).
        successor: Option<u64>,
        /// The action.
        action: Action,
    },
    /// The abort of an incomplete upload.
    Upload {
        /// Its key.
        key: ObjectKey,
        /// Its id.
        id: UploadId,
    },
}

/// See [`Catalog::apply_lifecycle`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ApplyLifecycle {
    /// The bucket.
    pub bucket: BucketId,
    /// The length of a day.
    pub day: Day,
    /// The progress from which the scan started.
    pub expected: LifecycleProgress,
    /// An administrator's rules for one pass, in place of the stored ones. The caller keeps the progress of that pass, so the
    /// commit neither compares nor stores any progress.
    pub once: Option<Arc<LifecycleRecord>>,
    /// The scan's result, with at most [`crate::Limits::delete_count_max`] targets.
    pub scan: LifecycleScan,
}

/// The result of [`Catalog::apply_lifecycle`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LifecycleApplied {
    /// What this commit did.
    pub counts: LifecycleCounts,
    /// The progress after this commit.
    pub progress: LifecycleProgress,
    /// Its deletions, in order.
    pub expired: Vec<Expired>,
}

/// A deletion by a lifecycle rule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Expired {
    /// The object key.
    pub key: ObjectKey,
    /// Whether it deleted a version or a delete marker permanently. Otherwise it added a delete marker.
    pub is_removal: bool,
    /// The result, as a client would get it.
    pub deleted: Deleted,
}
