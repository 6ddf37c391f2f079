//! Path and query parameters. The doc comments of their fields are published in the OpenAPI document.
//!
//! Every type rejects unknown parameters, because an ignored one might have been meant as a restriction.

use std::borrow::Cow;

use cairn_admin_api::LIST_LIMIT_MAX;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};

/// An empty path or query.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct NoParameters {}

/// Selects a zone.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ZonePath {
    /// The zone's name.
    pub name: String,
}

/// Selects a tenant.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct TenantPath {
    /// The tenant's name.
    pub name: String,
}

/// Selects an account.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct AccountPath {
    /// The account's canonical ID, 64 hexadecimal digits.
    pub id: String,
}

/// Selects an access key.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct KeyPath {
    /// The access key ID.
    pub access_key_id: String,
}

/// Restricts the access key that a request may change.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct KeyOwner {
    /// Fail with `NotFound` unless the key is in this tenant. A root key belongs to the store, and never matches.
    pub tenant: Option<String>,
    /// Fail with `NotFound` unless the key belongs to this account (ID or name), in `tenant` or the default tenant.
    pub account: Option<String>,
}

/// Selects a role.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RolePath {
    /// The role's name.
    pub name: String,
}

/// Selects a KMS key.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct KmsKeyPath {
    /// The key's name.
    pub name: String,
}

/// Selects a master key.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct MasterKeyPath {
    /// The key's ID, 16 hexadecimal digits.
    pub id: String,
}

/// Selects a bucket.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct BucketPath {
    /// The bucket's name.
    pub name: String,
}

/// Selects one kind of a bucket's configuration.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct BucketConfigPath {
    /// The bucket's name.
    pub name: String,
    /// The kind of configuration, such as `cors`, `website` or `ownership`.
    pub kind: String,
}

/// Selects a background job.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct JobPath {
    /// The job's name.
    pub name: String,
}

/// Selects a storage class.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ClassPath {
    /// The class, in any letter case.
    pub name: String,
}

/// Selects a custom domain.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct DomainPath {
    /// The host name.
    pub domain: String,
}

/// Selects a bucket, a tenant or, with neither, the whole service.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct BlockLevel {
    /// The tenant's name. With `bucket`, it defaults to the default tenant.
    pub tenant: Option<String>,
    /// The bucket's name.
    pub bucket: Option<String>,
}

/// Selects a bucket in the trash.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct TrashPath {
    /// The bucket's ID in the trash.
    pub id: String,
}

/// The tenant in which a name is resolved.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct InTenant {
    /// The tenant's name. Defaults to the default tenant.
    pub tenant: Option<String>,
}

/// Restricts a restore from the trash.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct TrashOwner {
    /// Restore the bucket only if it belongs to this tenant, and only within the tenant's quotas.
    pub tenant: Option<String>,
}

/// Identifies a bucket to delete.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct BucketRemoval {
    /// The tenant's name. Defaults to the default tenant.
    pub tenant: Option<String>,
    /// The bucket's `created` value. If it differs, the name was reused and the request fails with `NotFound`.
    pub created: Option<String>,
}

/// A page of an unfiltered list.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Page {
    /// The `next` value of the previous page.
    pub after: Option<String>,
    /// The maximum number of items in the page.
    #[serde(default)]
    pub limit: Limit,
}

/// A page of a list that spans all tenants.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct TenantFilter {
    /// Return only items in this tenant.
    pub tenant: Option<String>,
    /// The `next` value of the previous page.
    pub after: Option<String>,
    /// The maximum number of items in the page.
    #[serde(default)]
    pub limit: Limit,
}

/// A page of a tenant's buckets or KMS keys.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct BucketFilter {
    /// The tenant's name. Defaults to the default tenant.
    pub tenant: Option<String>,
    /// The `next` value of the previous page.
    pub after: Option<String>,
    /// The maximum number of items in the page.
    #[serde(default)]
    pub limit: Limit,
}

/// A page of access keys.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct KeyFilter {
    /// Return only items in this tenant.
    pub tenant: Option<String>,
    /// Return only the keys of this account (ID or name), in `tenant` or the default tenant.
    pub account: Option<String>,
    /// Return only keys with a grant on this bucket, in `tenant` or the default tenant.
    pub bucket: Option<String>,
    /// Return only keys whose description starts with this text.
    pub description: Option<String>,
    /// The `next` value of the previous page.
    pub after: Option<String>,
    /// The maximum number of items in the page.
    #[serde(default)]
    pub limit: Limit,
}

/// A page of roles.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RoleFilter {
    /// Return only items in this tenant.
    pub tenant: Option<String>,
    /// Return only roles with a grant on this bucket, in `tenant` or the default tenant.
    pub bucket: Option<String>,
    /// Return only roles whose description starts with this text.
    pub description: Option<String>,
    /// The `next` value of the previous page.
    pub after: Option<String>,
    /// The maximum number of items in the page.
    #[serde(default)]
    pub limit: Limit,
}

/// A page size from 1 to [`LIST_LIMIT_MAX`].
#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct Limit(pub u32);

impl Default for Limit {
    fn default() -> Self {
        Self(LIST_LIMIT_MAX)
    }
}

impl TryFrom<String> for Limit {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let limit = text.parse().ok().filter(|limit| (1..=LIST_LIMIT_MAX).contains(limit));
        limit.map(Self).ok_or_else(|| format!("limit must be a number from 1 to {LIST_LIMIT_MAX}, got {text:?}"))
    }
}

impl JsonSchema for Limit {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        "Limit".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({ "type": "integer", "minimum": 1, "maximum": LIST_LIMIT_MAX })
    }
}
