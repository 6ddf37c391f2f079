//! Buckets: what they are told, what they hold, and those that were deleted.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A bucket to be made.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct NewBucket {
    /// Its name.
    pub name: String,
    /// Its tenant; the default one where none is given.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
    /// The account that is to own it, by id or name; the tenant's account `root` where none is given, which is made where it is missing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub account: Option<String>,
}

/// Whether a bucket is to keep versions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct SetVersioning {
    /// Every write makes a version from now on; otherwise those that there are stay, and no more are made.
    pub enabled: bool,
}

/// What a bucket may hold. What is not given has no bound; what it holds already stays, and may be deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Quota {
    /// Current objects, as [`Usage::objects`] counts them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub objects: Option<u64>,
    /// Bytes of all versions and open uploads, as [`Usage::total_bytes`] counts them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes: Option<u64>,
}

/// Object Lock. A bucket that has it keeps every version, and keeps having it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ObjectLock {
    /// How versions are retained that come without a retention of their own; not at all where this is not given.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub default_retention: Option<DefaultRetention>,
}

/// For how long a version cannot be removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct DefaultRetention {
    /// How strictly.
    pub mode: RetentionMode,
    /// For so many days from when it is written, 1 to 36,500.
    pub days: u32,
}

/// How strictly a version is retained.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum RetentionMode {
    /// Whoever administers the bucket may shorten it.
    Governance,
    /// Nobody may.
    Compliance,
}

/// A bucket with what it holds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Bucket {
    /// Its name.
    pub name: String,
    /// Its tenant.
    pub tenant: String,
    /// The name of the account that owns it.
    pub owner: String,
    /// That account's id.
    pub owner_id: String,
    /// Whether it keeps versions.
    pub versioning: Versioning,
    /// Object Lock, where it has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub object_lock: Option<ObjectLock>,
    /// What it may hold.
    #[serde(default)]
    pub quota: Quota,
    /// When it was made, ISO 8601.
    pub created: String,
    /// What it holds.
    pub usage: Usage,
    /// Why that is not known: its catalog database does not answer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}

/// A bucket that was deleted with what it held. Nobody finds it by its name, and it can be had back for a while (`cairn serve --trash-days`).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TrashedBucket {
    /// What it is called in the trash.
    pub id: String,
    /// The name that it had.
    pub name: String,
    /// The tenant that it was of.
    pub tenant: String,
    /// When it was deleted, ISO 8601.
    pub deleted: String,
    /// Current objects in it.
    pub objects: u64,
    /// All bytes in it.
    pub total_bytes: u64,
}

/// A bucket to be had back.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RestoreBucket {
    /// Its name from now on; the one that it had where none is given.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
}

/// Whether a bucket keeps versions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum Versioning {
    /// It never did.
    Unversioned,
    /// Every write makes a version.
    Enabled,
    /// It did.
    Suspended,
}

/// What a bucket holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Usage {
    /// Current objects.
    pub objects: u64,
    /// Their bytes.
    pub object_bytes: u64,
    /// Other versions.
    pub noncurrent_versions: u64,
    /// Their bytes.
    pub noncurrent_bytes: u64,
    /// Delete markers.
    pub delete_markers: u64,
    /// Open uploads.
    pub uploads: u64,
    /// Bytes of their parts.
    pub part_bytes: u64,
    /// All bytes that the owner answers for.
    pub total_bytes: u64,
}
