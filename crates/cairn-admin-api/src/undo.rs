//! A bucket's undo period, and the versions that it keeps for a rewind.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

crate::endpoint::endpoints! {
    /// Get a bucket's undo period, its kept versions, and how far back a rewind is complete.
    GetUndo path(name: BUCKET) query(InTenant) -> Undo, outage: Bucket
        = get("/v1/buckets/{name}/undo").fails(&[NotFound]).for_tenant(Selector::Query);

    /// Set a bucket's undo period. It also applies to the versions that are already kept.
    SetUndoPeriod path(name: BUCKET) query(InTenant) body(UndoPeriod) -> Empty, outage: Bucket
        = post("/v1/buckets/{name}/undo", "set a bucket's undo period").fails(&[NotFound]).for_tenant(Selector::Query);

    /// Count or permanently delete a bucket's kept versions. Repeat the request until the response has no `next`.
    PurgeKeptVersions path(name: BUCKET) query(InTenant) body(PurgeKeptVersions) -> PurgedVersions, outage: Bucket
        = post("/v1/buckets/{name}/purge-kept-versions", "purge kept versions")
            .fails(&[NotFound, InUse]).for_tenant(Selector::Query).locking(&[crate::Lock::Bulk]);
}

/// The longest undo period: 365 days.
pub const UNDO_PERIOD_SECONDS_MAX: u64 = 365 * 86_400;

/// What a rewind of a bucket can rely on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Undo {
    /// How long removed versions are kept, by the bucket's setting or the store's. It is 0 if they are not kept.
    pub period_seconds: u64,
    /// The number of kept versions and delete markers. No quota or bill counts them.
    pub kept_versions: u64,
    /// Their size in bytes, with their rows in the catalog.
    pub kept_bytes: u64,
    /// A rewind to any time from this one on is complete, ISO 8601. Absent if the period is 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub complete_since: Option<String>,
    /// Whether that time is within the period, because a purge, a shorter period or a lack of space removed versions.
    pub shortened: bool,
}

/// A bucket's own undo period.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct UndoPeriod {
    /// Up to 365 days, or 0 for none. A tenant administrator cannot exceed the store's period, which applies if this is absent.
    pub period_seconds: Option<u64>,
}

/// Selects the kept versions to purge.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct PurgeKeptVersions {
    /// Only for keys that start with this.
    pub prefix: Option<String>,
    /// Makes the change. Otherwise the request only counts.
    pub apply: bool,
    /// The `next` value of the previous response.
    pub after: Option<String>,
}

/// The kept versions that one request has counted or purged.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PurgedVersions {
    /// The number of versions and delete markers.
    pub versions: u64,
    /// Their size in bytes, with their rows in the catalog.
    pub bytes: u64,
    /// Where to continue. Absent at the end.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}
