//! A bucket's lifecycle rules, and the progress of applying them. [`crate::lifecycle`] evaluates the rules.
//!
//! The rules keep the form in which the client wrote them, because Terraform reads them back until they match its request.

use bytes::Bytes;

use super::{MarkerRecord, StorageClass, Tags};
use crate::codec::{fields, numbered, record};
use crate::time::{CatalogTime, Now};

/// A bucket's lifecycle configuration.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct LifecycleRecord {
    /// The rules, in the client's order.
    pub rules: Vec<LifecycleRule>,
    /// Whether the client chose `varies_by_storage_class` as the default minimum size of transitions. Versions of any size then
    /// move to the archive classes.
    pub minimum_size_varies: bool,
}

/// One lifecycle rule.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct LifecycleRule {
    /// Unique within the bucket.
    pub id: String,
    /// A disabled rule is stored and has no effect.
    pub is_enabled: bool,
    /// The versions to which it applies.
    pub filter: LifecycleFilter,
    /// When a current version expires.
    pub expiration: Option<Schedule>,
    /// `ExpiredObjectDeleteMarker`, if the client sent it.
    pub removes_markers: Option<bool>,
    /// When a current version gets another storage class.
    pub transitions: Vec<(Schedule, StorageClass)>,
    /// When a noncurrent version is deleted.
    pub noncurrent_expiration: Option<NoncurrentSchedule>,
    /// When a noncurrent version gets another storage class.
    pub noncurrent_transitions: Vec<(NoncurrentSchedule, StorageClass)>,
    /// The days after which an incomplete upload is aborted.
    pub abort_after_days: Option<u32>,
}

/// The conditions of a rule, all of which must hold.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct LifecycleFilter {
    /// How the client wrote them.
    pub form: FilterForm,
    /// The key prefix.
    pub prefix: Option<String>,
    /// Tags that the version must have, in the client's order.
    pub tags: Tags,
    /// The exclusive lower bound of the size, in bytes.
    pub larger_than: Option<u64>,
    /// The exclusive upper bound of the size, in bytes.
    pub smaller_than: Option<u64>,
}

/// The XML element that holds a rule's conditions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum FilterForm {
    /// The rule itself. This older form has only a prefix.
    Rule,
    /// `Filter`, with at most one condition.
    #[default]
    Filter,
    /// `And` within `Filter`.
    And,
}

/// When an action on a current version is due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Schedule {
    /// This many days after the version was created.
    Days(u32),
    /// From this midnight UTC on, in Unix milliseconds.
    Date(u64),
}

/// When an action on a noncurrent version is due. Both conditions must hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NoncurrentSchedule {
    /// The days since it became noncurrent.
    pub days: u32,
    /// How many newer noncurrent versions must exist.
    pub newer_versions: Option<u32>,
}

/// How far the rules of one bucket have been applied. Only a bucket with an enabled rule has this record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LifecycleProgress {
    /// A sequence number that identifies the rules, so that a scan under earlier rules cannot move the cursor.
    pub revision: u64,
    /// When the rules were stored.
    pub configured: CatalogTime,
    /// The pass in progress, and where it continues.
    pub running: Option<(LifecyclePass, LifecycleCursor)>,
    /// The last complete pass under these rules.
    pub finished: Option<LifecyclePass>,
}

/// One scan of everything under the rules' prefixes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LifecyclePass {
    /// The time of its first commit.
    pub started: Now,
    /// The time of its latest commit.
    pub updated: Now,
    /// What it has done.
    pub counts: LifecycleCounts,
}

/// What lifecycle rules have done, or would do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct LifecycleCounts {
    /// Versions, delete markers and uploads that were evaluated.
    pub examined: u64,
    /// Versions that were deleted permanently.
    pub deleted: u64,
    /// Their size in bytes.
    pub deleted_bytes: u64,
    /// Current versions that got a delete marker and remain as noncurrent versions.
    pub hidden: u64,
    /// Their size in bytes.
    pub hidden_bytes: u64,
    /// Delete markers that were removed.
    pub markers_removed: u64,
    /// Incomplete uploads that were aborted.
    pub uploads_aborted: u64,
    /// Versions that got another storage class.
    pub transitioned: u64,
    /// Versions that are due for deletion and that Object Lock protects.
    pub locked: u64,
    /// Actions that the scan proposed and that were not due in the commit (E1).
    pub skipped: u64,
}

impl std::ops::AddAssign for LifecycleCounts {
    fn add_assign(&mut self, other: Self) {
        macro_rules! add {
            ($($field:ident),*) => { *self = Self { $($field: self.$field.saturating_add(other.$field)),* } };
        }
        add!(
            examined,
            deleted,
            deleted_bytes,
            hidden,
            hidden_bytes,
            markers_removed,
            uploads_aborted,
            transitioned,
            locked,
            skipped
        );
    }
}

/// The position of a scan. The default is the start. Versions come first, then uploads.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct LifecycleCursor {
    /// Whether the versions are done.
    pub is_at_uploads: bool,
    /// The lower bound of what remains: an object key for versions, and a row key for uploads.
    pub from: Bytes,
    /// Set if the scan stopped among the versions of the key `from`.
    pub within: Option<KeyScan>,
}

/// What a scan knows about the rows of a key that it has passed, newest first. Rows that it proposes to delete do not count.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyScan {
    /// The sequence number of the last row examined.
    pub position: u64,
    /// The sequence number of the oldest row that stays.
    pub successor: u64,
    /// When that row was created.
    pub since: Now,
    /// The number of noncurrent versions that stay.
    pub newer_versions: u32,
    /// The key's current delete marker, while no other row stays.
    pub lone_marker: Option<MarkerRecord>,
}

numbered!(Schedule, "a schedule" { 0 => Days(days), 1 => Date(date) });

numbered!(FilterForm, "a filter's form" { 0 => Rule, 1 => Filter, 2 => And });
fields!(LifecycleFilter { form, prefix, tags, larger_than, smaller_than });
fields!(NoncurrentSchedule { days, newer_versions });
fields!(LifecycleRule {
    id,
    is_enabled,
    filter,
    expiration,
    removes_markers,
    transitions,
    noncurrent_expiration,
    noncurrent_transitions,
    abort_after_days
});
fields!(LifecycleRecord { rules, minimum_size_varies });
record!(LifecycleRecord, "lifecycle");

fields!(LifecycleCounts {
    examined,
    deleted,
    deleted_bytes,
    hidden,
    hidden_bytes,
    markers_removed,
    uploads_aborted,
    transitioned,
    locked,
    skipped
});
fields!(KeyScan { position, successor, since, newer_versions, lone_marker });
fields!(LifecycleCursor { is_at_uploads, from, within });
record!(LifecycleCursor, "lifecycle cursor");
fields!(LifecyclePass { started, updated, counts });
fields!(LifecycleProgress { revision, configured, running, finished });
record!(LifecycleProgress, "lifecycle progress");
