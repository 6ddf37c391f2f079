//! The current usage of the buckets of all tenants.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{Quota, Usage};

crate::endpoint::endpoints! {
    /// List the buckets of all tenants with their usage, in no particular order.
    ListAllBuckets query(TenantFilter) -> List<Bucket>, outage: Partial
        = get("/v1/usage/buckets").fails(&[NotFound]).for_tenant(Selector::Query);

    /// Sum the usage of all buckets, and find those that are near their quotas.
    GetUsageSummary -> UsageSummary, outage: Partial = get("/v1/usage/summary");
}

/// A zone or a quota needs attention once at least this percentage of it is used.
pub const NEARLY_FULL: u64 = 85;

/// What the store holds.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct UsageSummary {
    /// The sum over the buckets outside the trash.
    pub usage: Usage,
    /// Their number.
    pub buckets: u64,
    /// How many of them are missing from the other fields, because their catalog database is unavailable.
    pub unknown_buckets: u64,
    /// The size of the buckets in the trash, in bytes.
    pub trash_bytes: u64,
    /// The largest bucket. Absent if all are empty.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub largest: Option<BucketFill>,
    /// The buckets that use at least 85% of a quota.
    pub nearly_full: Vec<BucketFill>,
    /// The catalog databases that are unavailable. The sums lack their buckets and their trash.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unavailable_databases: Vec<usize>,
}

/// How full a bucket is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BucketFill {
    /// The tenant's name.
    pub tenant: String,
    /// The bucket's name.
    pub name: String,
    /// The size in bytes of all versions and incomplete multipart uploads.
    pub total_bytes: u64,
    /// The percentage that it uses of its quota of bytes or objects, whichever is higher. It is 0 without a quota.
    pub quota_percent: u64,
}

impl UsageSummary {
    /// Adds a bucket whose usage is known.
    pub fn add(&mut self, tenant: &str, name: &str, usage: Usage, quota: Quota) {
        // `None` if the limit is absent or 0.
        let percent = |used: u64, limit: Option<u64>| used.saturating_mul(100).checked_div(limit?);
        let total_bytes = usage.total_bytes;
        let quota_percent =
            percent(total_bytes, quota.bytes).unwrap_or(0).max(percent(usage.objects, quota.objects).unwrap_or(0));
        let fill = || BucketFill { tenant: tenant.to_owned(), name: name.to_owned(), total_bytes, quota_percent };
        self.buckets += 1;
        self.usage = self.usage.plus(&usage);
        if total_bytes > self.largest.as_ref().map_or(0, |largest| largest.total_bytes) {
            self.largest = Some(fill());
        }
        if quota_percent >= NEARLY_FULL {
            self.nearly_full.push(fill());
        }
    }

    /// Adds buckets whose usage is unknown.
    pub fn add_unknown(&mut self, buckets: u64) {
        self.buckets += buckets;
        self.unknown_buckets += buckets;
    }
}

impl Usage {
    /// The sum of both.
    #[must_use]
    pub fn plus(self, other: &Self) -> Self {
        Self {
            objects: self.objects + other.objects,
            object_bytes: self.object_bytes + other.object_bytes,
            noncurrent_versions: self.noncurrent_versions + other.noncurrent_versions,
            noncurrent_bytes: self.noncurrent_bytes + other.noncurrent_bytes,
            delete_markers: self.delete_markers + other.delete_markers,
            uploads: self.uploads + other.uploads,
            part_bytes: self.part_bytes + other.part_bytes,
            total_bytes: self.total_bytes + other.total_bytes,
        }
    }
}
