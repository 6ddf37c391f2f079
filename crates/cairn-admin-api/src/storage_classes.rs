//! Storage classes and their layouts.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

crate::endpoint::endpoints! {
    /// List the storage classes with their layouts and usage. The list has one page.
    GetStorageClasses -> List<StorageClass>, outage: Partial = get("/v1/storage-classes");

    /// Set the layout of a storage class, and convert its objects.
    SetStorageClass path(name: STORAGE_CLASS) body(SetStorageClass) -> StorageClassChange, outage: Unaffected
        = post("/v1/storage-classes/{name}", "set the layout of a storage class").fails(&[NotFound]);
}

/// How a class stores its objects.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ClassLayout {
    /// A copy in each zone.
    Replicated,
    /// Reed-Solomon 5+4, with three shards in each zone. Small objects stay replicated.
    ErasureCoded,
}

/// Changes the layout of a storage class.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct SetStorageClass {
    /// The new layout. Existing objects are converted in the background.
    pub layout: ClassLayout,
    /// Allows erasure coding with fewer than three disks in a zone. The loss of a zone and one more disk then loses the data.
    #[serde(default)]
    pub accept_shared_disks: bool,
}

/// A storage class.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct StorageClass {
    /// Its name, as in `x-amz-storage-class`.
    pub name: String,
    /// Its layout.
    pub layout: ClassLayout,
    /// Whether the shards of a chunk may share a disk.
    pub accepts_shared_disks: bool,
    /// What it stores, in all tenants. Absent until a scan has finished in a store that has a layout or erasure-coded data.
    pub usage: Option<ClassUsage>,
    /// Why the conversion of its data waits. It continues by itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub conversion_waiting: Option<String>,
}

/// What a storage class stored at the last scan of the versions.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClassUsage {
    /// Current and noncurrent versions, including those in the trash.
    pub versions: u64,
    /// Their size.
    pub logical_bytes: u64,
    /// The size of their copies and shards in all zones. Data that is pending deletion does not count.
    pub physical_bytes: u64,
    /// The data that is erasure-coded.
    pub erasure_coded_bytes: u64,
    /// The data that waits for conversion.
    pub waiting_bytes: u64,
    /// The erasure-coded data that has two shards of a chunk on one disk. It does not survive the loss of a zone and that disk.
    pub shared_disk_bytes: u64,
    /// The time since the scan began.
    pub age_seconds: u64,
    /// Whether the scan saw the current layouts. If not, another scan is running.
    pub current: bool,
}

/// The result of setting a layout.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct StorageClassChange {
    /// The class.
    pub name: String,
    /// False if it had these settings already.
    pub changed: bool,
    /// The zones that have fewer than three disks.
    pub zones_with_too_few_disks: Vec<String>,
}

/// The protection of erasure-coded data, at the last scan of the versions.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ErasureCoding {
    /// The data that is erasure-coded.
    pub bytes: u64,
    /// The part of it that has two shards of a chunk on one disk.
    pub shared_disk_bytes: u64,
    /// The part of that in classes that do not accept shared disks.
    pub unaccepted_bytes: u64,
    /// The time since the scan began. Absent while the catalog does not respond.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub age_seconds: Option<u64>,
    /// Whether a drain or a repair has moved shards since, so that more of them may share a disk. Another scan follows.
    #[serde(default)]
    pub outdated: bool,
    /// The data that waits for conversion.
    pub waiting_bytes: u64,
    /// The part of it in classes that accept shared disks. It may have been converted since, and no scan has seen its shards.
    #[serde(default)]
    pub unscanned_bytes: u64,
}
