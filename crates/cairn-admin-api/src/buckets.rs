//! Buckets: their settings, their usage, and the trash.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

crate::endpoint::endpoints! {
    /// List a tenant's buckets with their usage, ordered by name.
    ListBuckets query(BucketSearch) -> List<Bucket>, outage: Partial
        = get("/v1/buckets").fails(&[NotFound]).for_tenant(Selector::Query);

    /// Get a bucket with its usage.
    GetBucket path(name: BUCKET) query(InTenant) -> Bucket, outage: Partial
        = get("/v1/buckets/{name}").fails(&[NotFound]).for_tenant(Selector::Query);

    /// Sum a bucket's versions by the next level of their keys, up to a slash. A page covers some of the keys, so add the
    /// entries of one prefix over all pages.
    GetPrefixUsage path(name: BUCKET) query(PrefixFilter) -> List<PrefixUsage>, outage: Bucket
        = get("/v1/buckets/{name}/prefixes").fails(&[NotFound]).for_tenant(Selector::Query);

    /// Create a bucket.
    CreateBucket body(NewBucket) -> Bucket, outage: Bucket
        = post("/v1/buckets", "create a bucket").fails(&[TooManyBuckets, NotFound, Exists]).for_tenant(Selector::Body);

    /// Validate the settings that several requests are about to give a bucket, without changing anything.
    CheckBucketSettings path(name: BUCKET) query(InTenant) body(PlannedSettings) -> SettingsCheck, outage: Bucket
        = get_by_post("/v1/buckets/{name}/check").fails(&[NotFound, InUse])
            .for_tenant(Selector::Query).body_up_to(DOCUMENT_BODY_BYTES_MAX);

    /// Enable or suspend a bucket's versioning.
    SetVersioning path(name: BUCKET) query(InTenant) body(SetVersioning) -> Bucket, outage: Bucket
        = post("/v1/buckets/{name}/versioning", "set a bucket's versioning").fails(&[NotFound]).for_tenant(Selector::Query);

    /// Set a bucket's quota.
    SetQuota path(name: BUCKET) query(InTenant) body(Quota) -> Bucket, outage: Bucket
        = post("/v1/buckets/{name}/quota", "set a bucket's quota").fails(&[NotFound])
            .conditional_on("getBucket");

    /// Permanently enable Object Lock on a versioned bucket, or set its default retention.
    SetObjectLock path(name: BUCKET) query(InTenant) body(ObjectLock) -> Bucket, outage: Bucket
        = post("/v1/buckets/{name}/object-lock", "set a bucket's Object Lock").fails(&[NotFound]).for_tenant(Selector::Query)
            .conditional_on("getBucket");

    /// Delete a bucket that has no versions or delete markers, and abort its multipart uploads. If it has kept versions, it
    /// stays in the trash for its undo period.
    DeleteBucket path(name: BUCKET) query(BucketRemoval) -> Empty, outage: Bucket
        = delete("/v1/buckets/{name}", "delete a bucket").fails(&[NotFound, InUse]).for_tenant(Selector::Query).removes_bucket();

    /// Move a bucket and its contents to the trash. Its name can be reused at once.
    TrashBucket path(name: BUCKET) query(BucketRemoval) body(Empty) -> TrashedBucket, outage: Bucket
        = post("/v1/buckets/{name}/trash", "move a bucket to the trash")
            .fails(&[NotFound, InUse, Retained]).for_tenant(Selector::Query).removes_bucket();

    /// List the buckets in the trash.
    ListTrash query(TenantFilter) -> List<TrashedBucket>, outage: Partial
        = get("/v1/trash").fails(&[NotFound]).for_tenant(Selector::Query);

    /// Restore a bucket from the trash as a private bucket. Its remaining keys work again.
    RestoreBucket path(id: TRASHED_BUCKET) query(TrashOwner) body(RestoreBucket) -> Bucket, outage: Bucket
        = post("/v1/trash/{id}/restore", "restore a bucket from the trash")
            .fails(&[NotFound, Exists, InUse, TooManyBuckets]).for_tenant(Selector::Query);

    /// End a bucket's time in the trash. It cannot be restored afterwards, and its contents are deleted in the background.
    PurgeTrashedBucket path(id: TRASHED_BUCKET) body(Empty) -> Empty, outage: Bucket
        = post("/v1/trash/{id}/purge", "purge a bucket from the trash").fails(&[NotFound, Retained]);

    /// Count the versions of a bucket that Object Lock protects. The items of all pages add up to the whole bucket.
    ListLocks path(name: BUCKET) query(BucketFilter) -> List<Locks>, outage: Bucket
        = get("/v1/buckets/{name}/locks").fails(&[NotFound]).for_tenant(Selector::Query);
}

/// The locked versions in a part of a bucket.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Locks {
    /// The versions under a COMPLIANCE retention.
    pub compliance: Retained,
    /// The versions under a GOVERNANCE retention.
    pub governance: Retained,
    /// The number of versions under a legal hold.
    pub legal_holds: u64,
}

/// Versions under a retention.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Retained {
    /// Their number.
    pub versions: u64,
    /// The end of the longest retention, ISO 8601.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<String>,
}

impl Retained {
    /// Adds the versions of `other`, and keeps the later end of retention.
    pub fn add(&mut self, other: Self) {
        self.versions += other.versions;
        // ISO 8601 times sort as text, and `None` sorts before every time.
        self.until = self.until.take().max(other.until);
    }
}

/// A request to create a bucket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct NewBucket {
    /// The bucket's name.
    pub name: String,
    /// The tenant's name. Defaults to the default tenant.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
    /// The owning account, by ID or name. Defaults to the tenant's `root` account, which is created if needed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub account: Option<String>,
}

/// The settings that a bucket is about to get. An absent one stays as it is.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct PlannedSettings {
    /// Whether the bucket is to be created first.
    pub is_new: bool,
    /// Its quota.
    pub quota: Option<Quota>,
    /// Its rate limits.
    pub rate: Option<crate::RateLimit>,
    /// `true` enables versioning, and `false` suspends it.
    pub versioning: Option<bool>,
    /// The documents by their kind of configuration. `null` deletes one.
    pub documents: BTreeMap<String, Option<String>>,
    /// Only compares the documents with the bucket's, and does not check whether they could be stored now.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub only_compares: bool,
}

/// The result of validating a bucket's settings.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SettingsCheck {
    /// With `onlyCompares`, the kinds of the documents that differ from the bucket's.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub differing: Vec<String>,
}

/// A request to enable or suspend versioning.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct SetVersioning {
    /// `true` enables versioning. `false` suspends it, and existing versions are kept.
    pub enabled: bool,
}

/// A bucket's quota. An absent field means no limit. Data above a new limit is kept and can be deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Quota {
    /// The maximum number of current objects.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub objects: Option<u64>,
    /// The maximum size in bytes of all versions and incomplete multipart uploads.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes: Option<u64>,
}

/// Object Lock. It requires versioning and cannot be disabled.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ObjectLock {
    /// The retention of new versions that specify none. If absent, they are not retained.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub default_retention: Option<DefaultRetention>,
}

/// The default retention of new versions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct DefaultRetention {
    /// The retention mode.
    pub mode: RetentionMode,
    /// The retention period in days from the write, 1 to 36,500.
    pub days: u32,
}

/// An Object Lock retention mode.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum RetentionMode {
    /// A key that administers the bucket can shorten the retention.
    Governance,
    /// The retention cannot be shortened.
    Compliance,
}

/// A bucket and its usage.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Bucket {
    /// The bucket's name.
    pub name: String,
    /// The tenant's name.
    pub tenant: String,
    /// The name of the owning account.
    pub owner: String,
    /// The ID of the owning account.
    pub owner_id: String,
    /// The versioning state.
    pub versioning: Versioning,
    /// The Object Lock configuration, if it is enabled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub object_lock: Option<ObjectLock>,
    /// The bucket's quota.
    #[serde(default)]
    pub quota: Quota,
    /// Its rate limits. Absent if it has none, or if `problem` is set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rate: Option<crate::RateLimit>,
    /// Its own undo period, which is 0 for none. Absent if the store's period applies, or if `problem` is set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undo_period_seconds: Option<u64>,
    /// Whether a public policy, prefix or bucket ACL is in effect. It is unknown, and `false`, if `problem` is set.
    #[serde(default)]
    pub public: bool,
    /// Whether the ACL of an object can make that object public.
    #[serde(default)]
    pub objects_can_be_public: bool,
    /// The creation time, ISO 8601.
    pub created: String,
    /// The bucket's usage.
    pub usage: Usage,
    /// The name under which every client reaches the bucket, whatever its tenant. Absent if `problem` is set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub alias: Option<String>,
    /// The URLs with that alias. They serve only what the bucket makes public.
    #[serde(default)]
    pub urls: crate::BucketUrls,
    /// Set if release 0.3.0 imported the bucket's policy, and MinIO reads that policy differently: the policy that keeps MinIO's
    /// meaning. It is empty if the bucket needs none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub suggested_policy: Option<String>,
    /// The principals of its policy that match no client, or a user who has been renamed, its overridden lifecycle rules,
    /// and its CORS origins that can never match. Gaps in its server access logs are here too. Only `getBucket` reports them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// Set if the bucket's catalog database is unavailable. Its usage, versioning and other settings are then unknown, and their
    /// fields have default values.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}

/// A deleted bucket that can be restored with its contents until the trash retention ends.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TrashedBucket {
    /// The bucket's ID in the trash.
    pub id: String,
    /// The bucket's former name.
    pub name: String,
    /// The tenant's name. Empty if the tenant does not exist.
    pub tenant: String,
    /// Whether the bucket was not deleted, but has lost its name in the restore of a sharded catalog.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub nameless: bool,
    /// The deletion time, ISO 8601. For a nameless bucket, its creation time.
    pub deleted: String,
    /// When its contents are deleted, ISO 8601. Empty for a nameless bucket, which never expires.
    #[serde(default)]
    pub expires: String,
    /// Until when its tenant's administrators can restore it, ISO 8601. Absent if a store administrator has deleted it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant_can_restore_until: Option<String>,
    /// The number of current objects.
    pub objects: u64,
    /// The size in bytes of all versions and incomplete multipart uploads.
    pub total_bytes: u64,
    /// The number of its kept versions, which a rewind can bring back after the bucket is restored.
    #[serde(default)]
    pub kept_versions: u64,
}

/// A request to restore a bucket from the trash.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RestoreBucket {
    /// A new name for the bucket. Defaults to its former name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
}

/// A bucket's versioning state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum Versioning {
    /// Versioning was never enabled.
    Unversioned,
    /// Every write creates a version.
    Enabled,
    /// Versioning was enabled and is now suspended.
    Suspended,
}

/// What a bucket stores.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Usage {
    /// The number of current objects.
    pub objects: u64,
    /// The size of current objects in bytes.
    pub object_bytes: u64,
    /// The number of noncurrent versions.
    pub noncurrent_versions: u64,
    /// The size of noncurrent versions in bytes.
    pub noncurrent_bytes: u64,
    /// The number of delete markers.
    pub delete_markers: u64,
    /// The number of incomplete multipart uploads.
    pub uploads: u64,
    /// The size of their parts in bytes. It includes the parts of aborted uploads until the job `parts` has released them.
    pub part_bytes: u64,
    /// The sum of all sizes above. The quota applies to this value.
    pub total_bytes: u64,
}

/// Selects the keys to sum.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct PrefixFilter {
    /// The tenant's name. Defaults to the default tenant.
    pub tenant: Option<String>,
    /// Only keys that start with this.
    pub prefix: Option<String>,
    /// The `next` value of the previous page.
    pub after: Option<String>,
}

/// The versions under a prefix.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PrefixUsage {
    /// The prefix. That of the request stands for the keys without a further slash.
    pub prefix: String,
    /// The number of current versions.
    pub objects: u64,
    /// Their size.
    pub object_bytes: u64,
    /// The number of noncurrent versions.
    pub noncurrent_versions: u64,
    /// Their size.
    pub noncurrent_bytes: u64,
}

impl PrefixUsage {
    /// Adds the counts and sizes of `other`.
    pub fn add(&mut self, other: &Self) {
        self.objects += other.objects;
        self.object_bytes += other.object_bytes;
        self.noncurrent_versions += other.noncurrent_versions;
        self.noncurrent_bytes += other.noncurrent_bytes;
    }
}
