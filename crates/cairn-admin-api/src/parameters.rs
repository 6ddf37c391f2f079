//! The descriptions of path parameters, and the queries that several endpoints share. The OpenAPI document publishes both.
//!
//! Every type rejects unknown parameters, because an ignored one might have been meant as a restriction.

use std::borrow::Cow;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};

use crate::LIST_LIMIT_MAX;

pub(crate) const ACCESS_KEY: &str = "The access key ID.";
pub(crate) const ACCOUNT: &str = "The account's canonical ID, 64 hexadecimal digits.";
pub(crate) const BUCKET: &str = "The bucket's name.";
pub(crate) const CONFIG_KIND: &str = "The kind of configuration, such as `cors`, `policy` or `website`. Setting \
    `lifecycle-rules` replaces the rules of `lifecycle`, and keeps its minimum size of transitions. Setting \
    `policy-statements` replaces `policy`, and each name in it keeps the user that it was bound to.";
pub(crate) const DOMAIN: &str = "The host name.";
pub(crate) const ENTITY: &str = "Its name, in any letter case.";
pub(crate) const ENTITY_KIND: &str = "`users`, `groups` or `policies`.";
pub(crate) const IMPORT: &str = "The import's ID.";
pub(crate) const JOB: &str = "The job's name.";
pub(crate) const KMS_KEY: &str = "The key's name.";
pub(crate) const MASTER_KEY: &str = "The key's ID, 16 hexadecimal digits.";
pub(crate) const PERSON: &str = "The person's ID, or their name if it is unique.";
pub(crate) const REMOTE: &str = "The remote's name.";
pub(crate) const ROLE: &str = "The role's name.";
pub(crate) const STORAGE_CLASS: &str = "The class, in any letter case.";
pub(crate) const TENANT: &str = "The tenant's name.";
pub(crate) const TRASHED_BUCKET: &str = "The bucket's ID in the trash.";
pub(crate) const ZONE: &str = "The zone's name.";

/// An empty query.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct NoParameters {}

/// Restricts the access key that a request may change.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct KeyOwner {
    /// Fail with `NotFound` unless the key is in this tenant. A root key belongs to the store, and never matches.
    pub tenant: Option<String>,
    /// Fail with `NotFound` unless the key belongs to this account (ID or name), in `tenant` or the default tenant.
    pub account: Option<String>,
}

/// Selects a bucket, a tenant or, with neither, the whole service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct BlockLevel {
    /// The tenant's name. With `bucket`, it defaults to the default tenant.
    pub tenant: Option<String>,
    /// The bucket's name.
    pub bucket: Option<String>,
}

/// The tenant in which a name is resolved.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct InTenant {
    /// The tenant's name. Defaults to the default tenant.
    pub tenant: Option<String>,
}

/// Restricts a restore from the trash.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct TrashOwner {
    /// Restore the bucket only if it belongs to this tenant, and only within the tenant's quotas. A bucket of an
    /// additional catalog database whose tenant does not exist joins this tenant.
    pub tenant: Option<String>,
}

/// Identifies a bucket to delete.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct BucketRemoval {
    /// The tenant's name. Defaults to the default tenant.
    pub tenant: Option<String>,
    /// The bucket's `created` value. If it differs, the name was reused and the request fails with `NotFound`.
    pub created: Option<String>,
}

/// A page of an unfiltered list.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Page {
    /// The `next` value of the previous page.
    pub after: Option<String>,
    /// The maximum number of items in the page.
    #[serde(default)]
    pub limit: Limit,
}

/// A page of a list that spans all tenants.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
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

impl TenantFilter {
    /// The first page.
    pub fn of(tenant: Option<String>) -> Self {
        Self { tenant, ..Self::default() }
    }
}

/// A page of a list within one tenant.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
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

impl BucketFilter {
    /// The first page.
    pub fn of(tenant: Option<String>) -> Self {
        Self { tenant, ..Self::default() }
    }
}

/// A page of tenants.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct TenantSearch {
    /// Return only this tenant.
    pub tenant: Option<String>,
    /// Return only tenants whose names start with this text, ordered by name.
    pub prefix: Option<String>,
    /// `true` adds the limits and the size of each tenant.
    pub with_limits: Option<String>,
    /// The `next` value of the previous page.
    pub after: Option<String>,
    /// The maximum number of items in the page.
    #[serde(default)]
    pub limit: Limit,
}

/// A page of one tenant's buckets.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct BucketSearch {
    /// The tenant's name. Defaults to the default tenant.
    pub tenant: Option<String>,
    /// Return only buckets whose names start with this text.
    pub prefix: Option<String>,
    /// The `next` value of the previous page.
    pub after: Option<String>,
    /// The maximum number of items in the page.
    #[serde(default)]
    pub limit: Limit,
}

impl BucketSearch {
    /// The first page.
    pub fn of(tenant: Option<String>) -> Self {
        Self { tenant, ..Self::default() }
    }
}

/// A page of access keys.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct KeyFilter {
    /// Return only items in this tenant.
    pub tenant: Option<String>,
    /// Return only the keys of this account (ID or name), in `tenant` or the default tenant.
    pub account: Option<String>,
    /// Return only keys with a grant on this bucket, in `tenant` or the default tenant.
    pub bucket: Option<String>,
    /// Return only keys that may reach this bucket of `tenant` or the default tenant: by a grant, as their user, as its owner, or
    /// by its policy or ACLs. A store administrator also gets such keys of other tenants.
    pub reaches: Option<String>,
    /// Return only the keys that the key with this ID has created through the IAM API, and the keys that those have created.
    pub created_by_key: Option<String>,
    /// Return only the keys of this user, in `tenant` or the default tenant.
    pub user: Option<String>,
    /// Return only keys whose description starts with this text.
    pub description: Option<String>,
    /// The `next` value of the previous page.
    pub after: Option<String>,
    /// The maximum number of items in the page.
    #[serde(default)]
    pub limit: Limit,
}

/// A page of roles.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RoleFilter {
    /// Return only items in this tenant.
    pub tenant: Option<String>,
    /// Return only roles with a grant on this bucket, in `tenant` or the default tenant.
    pub bucket: Option<String>,
    /// Return only roles that may reach this bucket of `tenant` or the default tenant, also by a grant on the whole tenant.
    pub reaches: Option<String>,
    /// Return only roles whose description starts with this text.
    pub description: Option<String>,
    /// The `next` value of the previous page.
    pub after: Option<String>,
    /// The maximum number of items in the page.
    #[serde(default)]
    pub limit: Limit,
}

/// A page size from 1 to [`LIST_LIMIT_MAX`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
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
