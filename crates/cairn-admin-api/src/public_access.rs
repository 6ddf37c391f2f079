//! Public access: public prefixes, blocks, custom domains, and the bucket configuration that S3 has documents for.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

crate::endpoint::endpoints! {
    /// Get one kind of a bucket's configuration as S3's XML document, or its policy as JSON.
    GetBucketConfig path(name: BUCKET, kind: CONFIG_KIND) query(InTenant) -> BucketConfigDocument, outage: Bucket
        = get("/v1/buckets/{name}/config/{kind}").fails(&[NotFound]).for_tenant(Selector::Query);

    /// Get one kind of a bucket's configuration as the JSON of the AWS CLI.
    ExportBucketConfig path(name: BUCKET, kind: CONFIG_KIND) query(InTenant) -> BucketConfigDocument, outage: Bucket
        = get("/v1/buckets/{name}/config/{kind}/json").fails(&[NotFound]).for_tenant(Selector::Query);

    /// Replace one kind of a bucket's configuration.
    SetBucketConfig path(name: BUCKET, kind: CONFIG_KIND) query(InTenant) body(SetBucketConfig)
        -> BucketConfigDocument, outage: Bucket
        = post("/v1/buckets/{name}/config/{kind}", "set a bucket's configuration")
            .fails(&[NotFound, InUse]).body_up_to(DOCUMENT_BODY_BYTES_MAX).for_tenant(Selector::Query)
            .conditional_on("getBucketConfig");

    /// Delete one kind of a bucket's configuration, if it has one.
    DeleteBucketConfig path(name: BUCKET, kind: CONFIG_KIND) query(InTenant) -> BucketConfigDocument, outage: Bucket
        = delete("/v1/buckets/{name}/config/{kind}", "delete a bucket's configuration")
            .fails(&[NotFound]).for_tenant(Selector::Query)
            .conditional_on("getBucketConfig");

    /// Get the prefixes under which a bucket's objects are public.
    GetPublicPrefixes path(name: BUCKET) query(InTenant) -> PublicPrefixes, outage: Bucket
        = get("/v1/buckets/{name}/public-prefixes").fails(&[NotFound]).for_tenant(Selector::Query);

    /// Replace a bucket's public prefixes. A Deny or a block overrides them.
    SetPublicPrefixes path(name: BUCKET) query(InTenant) body(PublicPrefixes) -> PublicPrefixes, outage: Bucket
        = post("/v1/buckets/{name}/public-prefixes", "set a bucket's public prefixes")
            .fails(&[NotFound, InUse]).for_tenant(Selector::Query)
            .conditional_on("getPublicPrefixes");

    /// Delete all of a bucket's public prefixes.
    DeletePublicPrefixes path(name: BUCKET) query(InTenant) -> PublicPrefixes, outage: Bucket
        = delete("/v1/buckets/{name}/public-prefixes", "delete a bucket's public prefixes")
            .fails(&[NotFound]).for_tenant(Selector::Query)
            .conditional_on("getPublicPrefixes");

    /// End all anonymous access to a bucket, whatever grants it.
    MakeBucketPrivate path(name: BUCKET) query(BucketRemoval) body(Empty) -> Bucket, outage: Bucket
        = post("/v1/buckets/{name}/make-private", "make a bucket private").fails(&[NotFound]).for_tenant(Selector::Query);

    /// Get the Block Public Access settings of a bucket, a tenant or the service.
    GetPublicAccessBlock query(BlockLevel) -> PublicAccessBlocks, outage: Bucket
        = get("/v1/public-access-block").fails(&[NotFound]).for_tenant(Selector::Query);

    /// Set the Block Public Access settings of a bucket, a tenant or the service.
    SetPublicAccessBlock query(BlockLevel) body(PublicAccessBlock) -> PublicAccessBlocks, outage: Bucket
        = post("/v1/public-access-block", "set Block Public Access").fails(&[NotFound, InUse]);

    /// List the custom domains, ordered by name.
    ListDomains query(Page) -> List<Domain>, outage: Partial = get("/v1/domains");

    /// Serve a bucket or its website on a custom domain. This makes nothing public.
    AddDomain body(NewDomain) -> Domain, outage: Bucket
        = post("/v1/domains", "add a custom domain").fails(&[NotFound, Exists, InUse]);

    /// Remove a custom domain.
    RemoveDomain path(domain: DOMAIN) -> Empty, outage: Unaffected
        = delete("/v1/domains/{domain}", "remove a custom domain").fails(&[NotFound]);
}

/// The URLs of a bucket. Each ends with a slash, which an object key follows.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BucketUrls {
    /// The path-style URL.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// The virtual-hosted-style URL, if the gateway has a `--domain`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
    /// The website's URL, if the gateway has a `--website-domain` and the bucket has a website configuration.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub website: Option<String>,
}

/// The key prefixes under which anonymous clients can read a bucket's current objects. They cannot list them.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct PublicPrefixes {
    /// Up to 100 literal prefixes. The empty prefix covers the whole bucket.
    pub prefixes: Vec<String>,
}

/// A request to set one kind of a bucket's configuration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct SetBucketConfig {
    /// The document that the S3 API takes, or the JSON that the AWS CLI, the AWS console or mc exports.
    pub document: String,
}

/// One kind of a bucket's configuration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BucketConfigDocument {
    /// The document that the S3 API returns. Absent if the bucket has no such configuration.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub document: Option<String>,
    /// The lifecycle rules that an earlier expiry overrides, the CORS origins that can never match, or the principals of a
    /// new policy that match no client.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// The four settings of S3 Block Public Access.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[allow(clippy::struct_excessive_bools, reason = "AWS's four independent settings")]
pub struct PublicAccessBlock {
    /// Rejects new public ACLs.
    pub block_public_acls: bool,
    /// Ignores existing public ACLs.
    pub ignore_public_acls: bool,
    /// Rejects new public policies and public prefixes.
    pub block_public_policy: bool,
    /// Ignores existing public policies and public prefixes.
    pub restrict_public_buckets: bool,
}

impl PublicAccessBlock {
    /// Blocks all public access.
    pub const ALL: Self =
        Self { block_public_acls: true, ignore_public_acls: true, block_public_policy: true, restrict_public_buckets: true };
}

/// The Block Public Access settings of each level, down to the one that the request names.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PublicAccessBlocks {
    /// The settings of the whole service.
    pub service: PublicAccessBlock,
    /// The settings of the tenant.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<PublicAccessBlock>,
    /// The settings of the bucket.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bucket: Option<PublicAccessBlock>,
    /// What applies: each setting is on if any level turns it on.
    pub effective: PublicAccessBlock,
}

/// A request to serve a bucket on a custom domain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct NewDomain {
    /// The host name, such as `cdn.example.org`.
    pub domain: String,
    /// The bucket's name.
    pub bucket: String,
    /// The tenant's name. Defaults to the default tenant.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
    /// Whether the domain serves the bucket's website instead of its S3 API.
    #[serde(default)]
    pub website: bool,
}

/// A custom domain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Domain {
    /// The host name.
    pub domain: String,
    /// The alias of the bucket that it serves.
    pub alias: String,
    /// The bucket's name. Absent if the bucket was deleted or its catalog database is unavailable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bucket: Option<String>,
    /// The name of the bucket's tenant.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
    /// Whether the domain serves the bucket's website instead of its S3 API.
    pub website: bool,
    /// Set if the bucket is unknown because its catalog database is unavailable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}
