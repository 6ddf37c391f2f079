//! The usage history, and the limits of tenants and buckets.

use std::collections::BTreeMap;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

crate::endpoint::endpoints! {
    /// Get a tenant's rate limits, its quota and its size.
    GetTenantLimits path(name: TENANT) -> TenantLimits, outage: Partial
        = get("/v1/tenants/{name}/limits").fails(&[NotFound]).for_tenant(Selector::Path);

    /// Replace a tenant's rate limits.
    SetTenantLimits path(name: TENANT) body(RateLimit) -> TenantLimits, outage: Partial
        = post("/v1/tenants/{name}/limits", "set a tenant's rate limits").fails(&[NotFound, InUse])
            .conditional_on("getTenantLimits");

    /// Limit the size of a tenant's buckets. Existing data is kept.
    SetTenantSizeQuota path(name: TENANT) body(SizeQuota) -> TenantLimits, outage: Partial
        = post("/v1/tenants/{name}/size-quota", "set a tenant's size quota").fails(&[NotFound, InUse]);

    /// Suspend or resume a tenant. Its data is kept and metered.
    SetTenantState path(name: TENANT) body(NewTenantState) -> TenantLimits, outage: Partial
        = post("/v1/tenants/{name}/state", "suspend or resume a tenant").fails(&[NotFound, InUse]);

    /// Limit the retention that a tenant may set with Object Lock. Existing locks are kept.
    SetTenantRetention path(name: TENANT) body(RetentionLimit) -> TenantLimits, outage: Partial
        = post("/v1/tenants/{name}/max-retention", "set a tenant's longest retention").fails(&[NotFound, InUse]);

    /// Suspend a tenant, and delete it with everything that it has after a grace period. Resuming it undoes this until then.
    TerminateTenant path(name: TENANT) body(NewTermination) -> TenantLimits, outage: Partial
        = post("/v1/tenants/{name}/terminate", "terminate a tenant").fails(&[NotFound, InUse]);

    /// Get a bucket's own rate limits. Those of its tenant apply too.
    GetBucketLimits path(name: BUCKET) query(InTenant) -> RateLimit, outage: Bucket
        = get("/v1/buckets/{name}/limits").fails(&[NotFound]).for_tenant(Selector::Query);

    /// Replace a bucket's own rate limits.
    SetBucketLimits path(name: BUCKET) query(InTenant) body(RateLimit) -> RateLimit, outage: Bucket
        = post("/v1/buckets/{name}/limits", "set a bucket's rate limits").fails(&[NotFound, InUse])
            .conditional_on("getBucketLimits");

    /// Get what each bucket used in a time range. Hours are kept for 35 days, and days for 13 months.
    GetUsage query(UsageFilter) -> UsageHistory, outage: Unaffected
        = get("/v1/usage").fails(&[NotFound, InUse]).for_tenant(Selector::Query);
}

/// A page of the usage history.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct UsageHistory {
    /// The start of the range, ISO 8601.
    pub from: String,
    /// The first instant after the range, ISO 8601. Repeat `from` and `to` in the request for the next page.
    pub to: String,
    /// Whether the range ended so long ago that healthy gateways have saved all of its counts.
    pub complete: bool,
    /// The buckets with any usage in the range, including deleted ones.
    pub items: Vec<BucketUsage>,
    /// The `after` value for the next page. Absent on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}

/// What one bucket used.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BucketUsage {
    /// The tenant's name.
    pub tenant: String,
    /// Tells the tenant from others that had or will have its name.
    #[serde(default)]
    pub tenant_id: u64,
    /// Whether the tenant has been deleted.
    #[serde(default)]
    pub tenant_deleted: bool,
    /// The bucket's name. A bucket that was deleted and created again has two items.
    pub bucket: String,
    /// The periods with any usage, in ascending order.
    pub periods: Vec<UsagePeriod>,
}

/// The usage in one period. Denied and failed requests are not included.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct UsagePeriod {
    /// The start of the period, ISO 8601.
    pub start: String,
    /// The size over time of all versions and incomplete uploads, by storage class. A class that is absent has none.
    pub byte_hours: BTreeMap<String, u128>,
    /// `GET` and `HEAD` requests that are not listings.
    pub reads: u64,
    /// `PUT` and `POST` requests that are not deletions.
    pub writes: u64,
    /// Listings of objects, versions, uploads and parts.
    pub lists: u64,
    /// `DELETE` requests and `DeleteObjects`.
    pub deletes: u64,
    /// Bytes of request bodies.
    pub bytes_in: u64,
    /// Bytes of response bodies.
    pub bytes_out: u64,
    /// Bytes of the request bodies that replication sent.
    #[serde(default)]
    pub bytes_replicated: u64,
    /// The size over time of buckets in the trash.
    #[serde(default)]
    pub trash_byte_hours: u128,
    /// The size over time of names, metadata and tags.
    #[serde(default)]
    pub metadata_byte_hours: u128,
}

impl UsagePeriod {
    /// Adds the counts of another period.
    pub fn add(&mut self, other: &Self) {
        for (class, byte_hours) in &other.byte_hours {
            *self.byte_hours.entry(class.clone()).or_default() += byte_hours;
        }
        self.reads += other.reads;
        self.writes += other.writes;
        self.lists += other.lists;
        self.deletes += other.deletes;
        self.bytes_in += other.bytes_in;
        self.bytes_out += other.bytes_out;
        self.bytes_replicated += other.bytes_replicated;
        self.trash_byte_hours += other.trash_byte_hours;
        self.metadata_byte_hours += other.metadata_byte_hours;
    }
}

/// The rate limits of a tenant or a bucket, over all gateways. An absent field means no limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RateLimit {
    /// Requests per second, at least 1. Excess requests get `SlowDown`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub requests_per_second: Option<u64>,
    /// Bytes of request and response bodies per second, at least 65,536. Bodies are slowed down to it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes_per_second: Option<u64>,
}

impl RateLimit {
    /// The lowest valid bandwidth limit. Bodies usually stream in pieces of 64 KiB, so this allows one piece per second.
    pub const BYTES_PER_SECOND_MIN: u64 = 64 << 10;
}

/// The quota for the size of a tenant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct SizeQuota {
    /// The maximum size in bytes of all versions and incomplete uploads in its buckets. Absent means no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes: Option<u64>,
}

/// The limits of a tenant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TenantLimits {
    /// The tenant's name.
    pub tenant: String,
    /// The rate limits of all its buckets together.
    pub rate: RateLimit,
    /// The maximum number of its buckets. Absent means no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub buckets_max: Option<u64>,
    /// The maximum size of its buckets in bytes. Absent means no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes_max: Option<u64>,
    /// The size of its buckets outside the trash, as counted for the quota.
    pub used_bytes: u64,
    /// The size of their names, metadata and tags.
    #[serde(default)]
    pub metadata_bytes: u64,
    /// Whether it is suspended.
    #[serde(default)]
    pub state: TenantState,
    /// The longest retention that it may set, in days. Absent means no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retention_days_max: Option<u32>,
    /// Present if it is to be deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub termination: Option<Termination>,
    /// Set if the tenant has a bucket in an unavailable catalog database. The sizes then include the last known ones.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unavailable_databases: Vec<usize>,
}

/// The longest retention that a tenant may set.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RetentionLimit {
    /// The limit in days, at most 36,500. With 0, the tenant can set no retention. Absent means no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub days: Option<u32>,
}

/// A request to end a tenant's contract. A later request replaces it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct NewTermination {
    /// The grace period, at most ten years. Absent keeps the date of an earlier request, or else means 30 days.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub grace_seconds: Option<u64>,
    /// Also delete versions under a GOVERNANCE retention or a legal hold. Nothing lifts COMPLIANCE.
    #[serde(default)]
    pub lift_locks: bool,
    /// Let the tenant read its data during the grace period.
    #[serde(default)]
    pub read_only: bool,
}

impl NewTermination {
    /// The grace period if a request has none.
    pub const GRACE_DEFAULT: Duration = Duration::from_hours(30 * 24);
    /// The longest grace period.
    pub const GRACE_MAX: Duration = Duration::from_hours(3650 * 24);
}

/// The end of a tenant's contract.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Termination {
    /// The end of the grace period, ISO 8601.
    pub due: String,
    /// Whether GOVERNANCE retentions and legal holds are lifted.
    pub lifts_locks: bool,
    /// Whether the deletion has begun, so that it cannot be undone.
    pub has_begun: bool,
}

/// What a tenant's clients and administrators may do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum TenantState {
    /// Everything that their permissions allow.
    #[default]
    Active,
    /// They can read and take access away, and change nothing else.
    ReadOnly,
    /// Nothing. Its administrators can still read its usage and limits.
    Suspended,
}

/// A request to suspend or resume a tenant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct NewTenantState {
    /// The state from now on.
    pub state: TenantState,
}

/// Selects a page of the usage history.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct UsageFilter {
    /// The first month (`2027-01`) or day (`2027-01-31`) in UTC, or the full hour at which the range starts.
    pub from: String,
    /// The last month or day, which is included, or the full hour at which the range ends. Defaults to the present.
    pub to: Option<String>,
    /// The length of the periods. Defaults to `total`.
    pub step: Option<UsageStep>,
    /// Return only this tenant's buckets. The name of a deleted tenant works too.
    pub tenant: Option<String>,
    /// Return only buckets with this name, in `tenant` or the default tenant.
    pub bucket: Option<String>,
    /// The `next` value of the previous page.
    pub after: Option<String>,
}

/// The length of the periods.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(inline)]
#[expect(missing_docs, reason = "doc comments would change the published schema")]
pub enum UsageStep {
    Total,
    Day,
    Hour,
}
