//! The parts of a Bucket's spec that describe access, websites, lifecycle rules, encryption, events, replication and logs.
//!
//! The API server enforces these limits. A prefix or an object key has at most 256 characters, so that it always fits S3's limit
//! of 1,024 bytes.

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The start of an object key, such as `img/`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(extend(
    "maxLength" = 256,
    "pattern" = r"^[^\x00-\x1f\x7f]*$",
    "x-kubernetes-validations" = [{
        "rule": "!self.startsWith('/') && !self.contains('*')",
        "message": "a prefix is the literal start of an object key: write img/, not /img/ or img/*",
    }],
))]
pub struct Prefix(pub String);

/// The default retention of Object Lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Retention {
    /// With `COMPLIANCE`, no one can delete a version early. With `GOVERNANCE`, a key that administers the bucket can.
    pub mode: RetentionMode,
    /// How long each new version is locked.
    #[schemars(range(min = 1, max = 36_500))]
    pub days: i32,
}

/// A retention mode of Object Lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "UPPERCASE")]
#[allow(missing_docs)]
pub enum RetentionMode {
    Compliance,
    Governance,
}

/// What anonymous clients may download.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Public {
    /// Anyone can download the objects whose keys start with one of these prefixes, but cannot list them. `""` is the whole
    /// bucket. An empty list removes all public prefixes.
    #[schemars(length(max = 32))]
    pub prefixes: Vec<Prefix>,
}

/// A CORS rule, as in S3.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CorsRule {
    /// Origins such as `https://app.example`, without a path. Each can contain one `*`.
    #[schemars(length(min = 1, max = 32), inner(length(min = 1, max = 256), pattern(r"^[!-~]+$")))]
    pub allowed_origins: Vec<String>,
    /// HTTP methods.
    #[schemars(length(min = 1, max = 5))]
    pub allowed_methods: Vec<CorsMethod>,
    /// Request headers that a preflight may ask for. Each can contain one `*`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32), inner(length(min = 1, max = 64), pattern(r"^[!-~]+$")))]
    pub allowed_headers: Vec<String>,
    /// Response headers that scripts may read, such as `ETag`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32), inner(length(min = 1, max = 64), pattern(r"^[!-~]+$")))]
    pub expose_headers: Vec<String>,
    /// How long browsers may cache the response to a preflight.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 31_536_000))]
    pub max_age_seconds: Option<i32>,
}

/// An HTTP method.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "UPPERCASE")]
#[allow(missing_docs)]
pub enum CorsMethod {
    Get,
    Head,
    Put,
    Post,
    Delete,
}

/// A static website. It serves only objects that are public.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Website {
    /// The name, without a `/`, that is appended to a path that ends with `/`. Defaults to `index.html`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 256), pattern(r"^[^/\x00-\x1f\x7f]*$"))]
    pub index_document: Option<String>,
    /// The key of the object that is the body of error responses, such as `404.html`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 256), pattern(r"^[^/\x00-\x1f\x7f][^\x00-\x1f\x7f]*$"))]
    pub error_document: Option<String>,
}

/// S3 Object Ownership. `ObjectWriter` and `BucketOwnerPreferred` enable ACLs, so that read-write keys can make objects public.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[allow(missing_docs)]
pub enum ObjectOwnership {
    BucketOwnerEnforced,
    BucketOwnerPreferred,
    ObjectWriter,
}

/// A service account in the Bucket's namespace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ServiceAccount {
    /// The name of the service account.
    #[schemars(length(max = 253), pattern(r"^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$"))]
    pub name: String,
    /// Restricts it to reading and listing.
    #[serde(default)]
    pub readonly: bool,
    /// Restricts it to the objects whose keys start with this prefix.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1))]
    pub prefix: Option<Prefix>,
}

/// A lifecycle rule. It deletes data.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("has(self.expireDays) || has(self.noncurrentExpireDays) || has(self.abortUploadDays) || has(self.transition) || has(self.noncurrentTransition)")
        .message("a rule needs expireDays, noncurrentExpireDays, abortUploadDays, transition or noncurrentTransition"),
    validation = Rule::new("!has(self.keepNoncurrentVersions) || has(self.noncurrentExpireDays)")
        .message("keepNoncurrentVersions requires noncurrentExpireDays")
)]
pub struct LifecycleRule {
    /// The rule applies to the keys that start with this prefix. `""` is the whole bucket.
    // Required, because the API server can drop a misspelled field, and the rule would then delete everything.
    pub prefix: Prefix,
    /// Deletes an object this many days after it was written. In a versioned bucket, it becomes a noncurrent version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 36_500))]
    pub expire_days: Option<i32>,
    /// Deletes a version this many days after it was overwritten or deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 36_500))]
    pub noncurrent_expire_days: Option<i32>,
    /// Exempts this many of each object's newest noncurrent versions from `noncurrentExpireDays`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 100))]
    pub keep_noncurrent_versions: Option<i32>,
    /// Aborts an incomplete multipart upload this many days after it was started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 36_500))]
    pub abort_upload_days: Option<i32>,
    /// Moves an object to another storage class, counted from when it was written. Objects below 128 KiB keep their class.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub transition: Option<Transition>,
    /// Moves a version to another storage class, counted from when it was overwritten or deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub noncurrent_transition: Option<Transition>,
}

/// A change of the storage class. An administrator decides which classes are erasure-coded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Transition {
    /// The days until the change. They must be fewer than those until the expiration.
    #[schemars(range(min = 0, max = 36_500))]
    pub days: i32,
    /// The new class.
    #[schemars(extend("enum" = ["STANDARD_IA", "INTELLIGENT_TIERING", "ONEZONE_IA", "GLACIER_IR", "GLACIER", "DEEP_ARCHIVE"]))]
    pub storage_class: String,
}

/// The default encryption of new objects.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Encryption {
    /// Selects SSE-KMS with this key of the namespace's tenant (`cairn admin kms create`). Without it, objects use SSE-S3.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 128), pattern(r"^[A-Za-z0-9._-]+$"))]
    pub kms_key: Option<String>,
}

/// Sends events to a remote.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Notification {
    /// The name of a webhook or Kafka remote that the namespace's tenant may use (`cairn admin remote list`).
    #[schemars(length(min = 1, max = 63), pattern(r"^[A-Za-z0-9._-]+$"))]
    pub remote: String,
    /// S3's names of the event types. Defaults to `s3:ObjectCreated:*` and `s3:ObjectRemoved:*`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(min = 1, max = 16))]
    pub events: Vec<String>,
    /// Only keys that start with this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub prefix: Option<Prefix>,
    /// Only keys that end with this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 256))]
    pub suffix: Option<String>,
}

/// Replicates the bucket to a remote.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Replication {
    /// The name of an S3 remote (`cairn admin remote list`).
    #[schemars(length(min = 1, max = 63), pattern(r"^[A-Za-z0-9._-]+$"))]
    pub remote: String,
    /// A versioned bucket of the remote that the namespace's tenant may use.
    #[schemars(length(min = 3, max = 63))]
    pub bucket: String,
    /// Only keys that start with this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub prefix: Option<Prefix>,
    /// Whether delete markers are replicated. Defaults to `true`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delete_markers: Option<bool>,
    /// Whether the versions that the bucket already has are replicated. Defaults to `true`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub existing_objects: Option<bool>,
}

/// Writes server access logs to another bucket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Logging {
    /// Another bucket of this namespace.
    #[schemars(length(min = 3, max = 63))]
    pub bucket: String,
    /// The start of the keys of the log objects, of at most 256 characters and 512 bytes. Empty by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub prefix: Option<Prefix>,
    /// Adds the account, the region, the bucket and a date to the keys: that of the requests, or that of the delivery.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partition_by: Option<PartitionDate>,
}

/// The date by which log objects are partitioned.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[allow(missing_docs)]
pub enum PartitionDate {
    EventTime,
    DeliveryTime,
}
