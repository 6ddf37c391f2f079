//! What `cairn admin apply` and `export` need besides the endpoints of buckets and keys.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

crate::endpoint::endpoints! {
    /// Get the URL and the region that clients of this gateway use.
    GetS3Endpoint -> S3Endpoint, outage: Unaffected = get("/v1/s3-endpoint");

    /// Create a bucket for a manifest. Its applied fields have the entry `unfinished` from the start.
    DeclareBucket body(NewBucket) -> Bucket, outage: Bucket
        = post("/v1/declared-buckets", "create a bucket").fails(&[TooManyBuckets, NotFound, Exists]);

    /// List the buckets that have existed while a manifest declared them, including deleted ones.
    ListDeclaredBuckets query(Page) -> List<DeclaredName>, outage: Unaffected = get("/v1/declared-buckets");

    /// Get what has existed of a bucket that manifests declare, even if the bucket or its tenant was deleted.
    GetDeclaredBucket path(name: BUCKET) query(InTenant) -> DeclaredBucket, outage: Unaffected
        = get("/v1/declared-buckets/{name}");

    /// Record that a manifest's tenant, bucket and keys have existed. A starting gateway never creates them again.
    RecordDeclaredBucket path(name: BUCKET) query(InTenant) body(DeclaredUsers) -> Empty, outage: Unaffected
        = post("/v1/declared-buckets/{name}", "record a manifest's bucket");

    /// Get the fields that manifests have applied to a bucket.
    GetAppliedFields path(name: BUCKET) query(InTenant) -> AppliedFields, outage: Bucket
        = get("/v1/buckets/{name}/applied-fields").fails(&[NotFound]);

    /// Record that a manifest has applied a field to a bucket, or remove that record. No setting changes.
    SetAppliedField path(name: BUCKET) query(InTenant) body(AppliedField) -> Empty, outage: Bucket
        = post("/v1/buckets/{name}/applied-fields", "record a manifest's field").fails(&[NotFound]);

    /// Get the grants of a bucket's ACL to others than its owner. They take effect only while ACLs are enabled.
    GetBucketAcl path(name: BUCKET) query(InTenant) -> BucketAcl, outage: Bucket
        = get("/v1/buckets/{name}/acl").fails(&[NotFound]);

    /// List the configurations of a tenant's buckets. It omits a bucket whose configuration is unreadable.
    ListBucketDocuments query(BucketSearch) -> List<BucketDocuments>, outage: Partial
        = get("/v1/bucket-documents").fails(&[NotFound]);

    /// Compare a manifest's access key with the store, without changing anything.
    CheckDeclaredKey body(Credentials) -> DeclaredKey, outage: Unaffected = get_by_post("/v1/declared-keys/check");

    /// Select those of some access keys that a manifest has created, without changing anything.
    FindIssuedKeys body(AccessKeyIds) -> AccessKeyIds, outage: Unaffected = get_by_post("/v1/declared-keys/issued");

    /// Import a manifest's access key, unless the store has it. It fails with `InUse` if the key was declared and then deleted.
    DeclareKey body(NewKey) -> Empty, outage: Unaffected
        = post("/v1/declared-keys", "declare a key").fails(&[NotFound, Exists, InUse]);
}

/// The entry in [`AppliedFields`] of a bucket that does not have all settings and keys of its manifest yet.
pub const UNFINISHED: &str = "unfinished";

/// Where clients reach the S3 API.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct S3Endpoint {
    /// The scheme, the host and the port.
    pub url: String,
    /// The region that clients sign their requests for.
    pub region: String,
}

/// The fields that manifests have applied to a bucket. A setting is removed when its field leaves the manifest.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AppliedFields {
    /// The entries by field name. The values are opaque.
    pub entries: BTreeMap<String, String>,
}

/// A request to set or remove one entry of a bucket's applied fields. A bucket can have 32.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct AppliedField {
    /// The field's name, of at most 64 bytes.
    pub field: String,
    /// Its new entry, of at most 4,096 bytes. If absent, the entry is removed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub entry: Option<String>,
}

/// The configurations of one bucket.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BucketDocuments {
    /// The bucket's name.
    pub name: String,
    /// The document of each kind that is set, such as `cors` or `policy`, as `getBucketConfig` returns it.
    pub documents: BTreeMap<String, String>,
    /// The prefixes that anonymous clients may read.
    pub public_prefixes: Vec<String>,
    /// The Block Public Access settings of the service, the tenant and the bucket together.
    pub effective_block: crate::PublicAccessBlock,
    /// The grants of its ACL to others than its owner.
    pub acl: BucketAcl,
}

/// What a bucket's ACL gives to others than the bucket's owner.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BucketAcl {
    /// Up to 100 grants.
    pub grants: Vec<AclGrant>,
}

/// One grant of an ACL.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AclGrant {
    /// An account's ID, `AllUsers` or `AuthenticatedUsers`.
    pub grantee: String,
    /// S3's name of the permission, such as `READ`.
    pub permission: String,
}

/// What has existed while a manifest declared a bucket.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DeclaredBucket {
    /// Whether the tenant has existed.
    pub had_tenant: bool,
    /// The users who have had a key, with `""` for the default user. Absent if the bucket has not existed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub users: Option<Vec<String>>,
}

/// A bucket that has existed while a manifest declared it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DeclaredName {
    /// The tenant's name.
    pub tenant: String,
    /// The bucket's name.
    pub name: String,
    /// Whether one of its users has had a key.
    pub had_users: bool,
}

/// A request to add to what has existed of a declared bucket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct DeclaredUsers {
    /// Up to 256 users who have had a key, with `""` for the default user. If absent, only the tenant is recorded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub users: Option<Vec<String>>,
}

/// Some access keys.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct AccessKeyIds {
    /// Their IDs.
    pub access_key_ids: Vec<String>,
}

/// What the store knows of an access key in a manifest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DeclaredKey {
    /// The key with that ID, if the store has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<crate::Key>,
    /// Whether it has the given secret.
    pub has_secret: bool,
    /// Whether a manifest has declared the ID before.
    pub was_declared: bool,
    /// Whether the key already existed at that time, so that no manifest has issued it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub was_adopted: bool,
}
