//! The progress of lifecycle rules, and the preview of their effect.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

crate::endpoint::endpoints! {
    /// List the progress and lag of the buckets that have an enabled lifecycle rule.
    ListLifecycle query(Page) -> List<LifecycleStatus>, outage: Partial = get("/v1/lifecycle");

    /// Count what lifecycle rules would delete now. Nothing is changed.
    PreviewLifecycle path(name: BUCKET) query(InTenant) body(PreviewLifecycle) -> LifecyclePreview, outage: Bucket
        = get_by_post("/v1/buckets/{name}/lifecycle-preview")
            .fails(&[NotFound]).for_tenant(Selector::Query).body_up_to(DOCUMENT_BODY_BYTES_MAX);

    /// Count or delete a bucket's noncurrent versions or incomplete uploads of any age. No rule is stored. Versions stay if
    /// Object Lock protects them or their replication is unfinished. Repeat the request until the response has no `next`.
    /// The deleted versions become kept versions, so call `purgeKeptVersions` afterwards to free their space.
    ExpireNow path(name: BUCKET) query(InTenant) body(ExpireNow) -> LifecyclePreview, outage: Bucket
        = post("/v1/buckets/{name}/expire", "delete noncurrent versions or incomplete uploads")
            .fails(&[NotFound, InUse]).for_tenant(Selector::Query).locking(&[crate::Lock::Bulk]);
}

/// A bucket that has an enabled lifecycle rule.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct LifecycleStatus {
    /// The bucket's tenant.
    pub tenant: String,
    /// The bucket's name.
    pub bucket: String,
    /// Whether no rule is applied, because garbage collection is paused while the catalog may have lost commits.
    pub paused: bool,
    /// How long the running or waiting pass has been due. Absent if no pass is due.
    pub lag_seconds: Option<u64>,
    /// The pass in progress.
    pub running: Option<LifecyclePass>,
    /// The last complete pass under the current rules.
    pub finished: Option<LifecyclePass>,
}

/// One scan of everything under the rules' prefixes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct LifecyclePass {
    /// When it started, in ISO 8601.
    pub started: String,
    /// When it last advanced or ended, in ISO 8601.
    pub updated: String,
    /// What it has done.
    pub counts: LifecycleCounts,
}

/// What lifecycle rules have done, or would do.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct LifecycleCounts {
    /// Versions, delete markers and uploads that were evaluated.
    pub examined: u64,
    /// Objects and noncurrent versions that are deleted permanently.
    pub deleted: u64,
    /// Their size in bytes.
    pub deleted_bytes: u64,
    /// Objects that get a delete marker and remain as noncurrent versions.
    pub hidden: u64,
    /// Their size in bytes.
    pub hidden_bytes: u64,
    /// Delete markers that are removed.
    pub markers_removed: u64,
    /// Incomplete multipart uploads that are aborted.
    pub uploads_aborted: u64,
    /// Versions that get another storage class.
    pub transitioned: u64,
    /// Versions that are due for deletion and that Object Lock protects.
    pub locked: u64,
    /// Actions that were no longer due when they were committed, for example because the object had been overwritten.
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

/// Asks what lifecycle rules would do to a bucket now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct PreviewLifecycle {
    /// The rules in S3's XML, or in the JSON of the AWS CLI or mc. Defaults to the bucket's own rules.
    pub configuration: Option<String>,
    /// The `next` value of the previous response.
    pub after: Option<String>,
}

/// Selects what to delete from a bucket now.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct ExpireNow {
    /// Deletes the noncurrent versions, and the delete markers that then hide nothing.
    pub noncurrent_versions: bool,
    /// Aborts the multipart uploads, also those that are still running.
    pub uploads: bool,
    /// Only for keys that start with this.
    pub prefix: Option<String>,
    /// Makes the change. Otherwise the request only counts.
    pub apply: bool,
    /// The `next` value of the previous response.
    pub after: Option<String>,
}

/// The effect of lifecycle rules on a part of a bucket. The sum over all responses is the effect on the whole bucket.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct LifecyclePreview {
    /// What the rules would do.
    pub counts: LifecycleCounts,
    /// Where to continue. Absent at the end.
    pub next: Option<String>,
    /// Such as the rules that an earlier expiry overrides. Every response has all of them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}
