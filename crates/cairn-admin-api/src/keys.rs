//! The scope of access keys, and roles.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Grant;

/// Restrictions that narrow the permissions of an access key or a role. They cannot be changed later.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct KeyScope {
    /// Allows only objects whose keys start with this text, and listings under it. At most 1,024 bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub prefix: Option<String>,
    /// Forbids deleting objects and changing buckets, and overwriting objects unless versioning is enabled.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub no_delete: bool,
    /// With `noDelete`, still allows deleting objects whose keys start with this text, such as lock files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub allow_delete: Option<String>,
    /// The text of an IAM policy without a `Principal`, which must allow each request too. At most 20 KB.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub policy: Option<String>,
}

impl KeyScope {
    /// Whether it restricts nothing.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// A request to reduce an access key's permissions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct NarrowKey {
    /// The permissions that remain, 1 to 100. A current grant of the key must cover each of them.
    pub grants: Vec<Grant>,
}

/// A request to create a role.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct NewRole {
    /// The name, unique in the tenant: 1 to 64 letters, digits and characters of `+=,.@_-`. `self` is reserved.
    pub name: String,
    /// The role's tenant. Defaults to the default tenant.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
    /// The role's account, by ID or name. Defaults to the owner of the first granted bucket, or else to the tenant's `root`
    /// account.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub account: Option<String>,
    /// A description of at most 256 characters.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
    /// The `iss` claim of the tokens, which must be an issuer that the gateway is configured with. Defaults to the only one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub issuer: Option<String>,
    /// The accepted values of the `sub` claim, 1 to 100. There are no wildcards.
    pub subjects: Vec<String>,
    /// Up to 10 other claims that a token must have, each by its name or a JSON pointer such as
    /// `/kubernetes.io/serviceaccount/uid`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub claims: BTreeMap<String, String>,
    /// The role's permissions, 1 to 100. A role cannot have the scope `store`.
    pub grants: Vec<Grant>,
    /// What narrows the permissions.
    #[serde(default, skip_serializing_if = "KeyScope::is_empty")]
    pub scope: KeyScope,
}

/// Permissions that workloads get by presenting an OpenID Connect token to `AssumeRoleWithWebIdentity`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Role {
    /// The name, unique in the tenant.
    pub name: String,
    /// The value for `AWS_ROLE_ARN`.
    pub arn: String,
    /// The ID under which the access log records the role's requests.
    pub id: String,
    /// The role's tenant.
    pub tenant: String,
    /// The name of the role's account.
    pub account: String,
    /// The ID of the role's account.
    pub account_id: String,
    /// The `iss` claim of the tokens.
    pub issuer: String,
    /// The accepted values of the `sub` claim.
    pub subjects: Vec<String>,
    /// Other claims that a token must have.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub claims: BTreeMap<String, String>,
    /// The role's permissions. It has no others.
    pub grants: Vec<Grant>,
    /// What narrows the permissions.
    #[serde(default, skip_serializing_if = "KeyScope::is_empty")]
    pub scope: KeyScope,
    /// The role's description.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub description: String,
    /// The creation time, ISO 8601.
    pub created: String,
    /// When the role was last used, ISO 8601. It may be 15 minutes early.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_used: Option<String>,
}

/// The ARN of a role. The tenant's name takes the place of an AWS account number.
#[must_use]
pub fn role_arn(tenant: &str, name: &str) -> String {
    format!("arn:aws:iam::{tenant}:role/{name}")
}
