//! Imports the users of MinIO or SeaweedFS.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Secret;

crate::endpoint::endpoints! {
    /// Import the users, groups, policies and keys of MinIO or SeaweedFS. Without `sync`, nothing that exists is changed.
    ImportIdentities body(NewIdentityImport) -> IdentityImport, outage: Unaffected
        = post("/v1/identity-imports", "import users").fails(&[NotFound, InUse]).body_up_to(NewIdentityImport::BYTES_MAX);
}

/// A request to import the users of another S3 service. It has at most 16 MiB.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct NewIdentityImport {
    /// The users, with their secrets.
    pub export: IdentitySource,
    /// The tenant of the new keys. Defaults to the default tenant.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
    /// The name of MinIO's root user. Without it, that user's service accounts are skipped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub root_user: Option<String>,
    /// Reports the outcomes and changes nothing.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
    /// Also changes, disables and removes what this source has created, so that it matches the export.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub sync: bool,
    /// A name for the server that the export is from. Defaults to that of the earlier import whose keys the export has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
}

impl NewIdentityImport {
    /// The limit on the request's body.
    pub const BYTES_MAX: usize = 16 << 20;
}

/// The users of another S3 service, in its own format.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum IdentitySource {
    /// The text of each file from `mc admin cluster iam export`, by its name without the directory, such as `users.json`.
    Minio(BTreeMap<String, Secret>),
    /// The text of SeaweedFS's S3 configuration.
    Seaweedfs(Secret),
}

/// The report of an import of users. It has no secrets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct IdentityImport {
    /// The tenant of the keys.
    pub tenant: String,
    /// Whether this was a dry run, which changes nothing.
    pub dry_run: bool,
    /// Each access key and each user without one, sorted by user.
    pub identities: Vec<ImportedIdentity>,
    /// Each policy, group and user.
    #[serde(default)]
    pub entities: Vec<ImportedEntity>,
    /// The name of the source.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
}

/// The outcome for one policy, group or user.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ImportedEntity {
    /// `policy`, `group` or `user`.
    pub kind: String,
    /// Its name.
    pub name: String,
    /// What the import did, or would do.
    pub outcome: IdentityOutcome,
    /// The reason for that, and what the source allows that the translation does not.
    pub notes: Vec<String>,
}

/// The outcome for one access key, or for a user that has none.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ImportedIdentity {
    /// The user's name at the source. For a service account, it is the parent's.
    pub user: String,
    /// The access key ID.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub access_key_id: Option<String>,
    /// What the import did, or would do.
    pub outcome: IdentityOutcome,
    /// Why no key was created, and what the source allows that the key does not.
    pub notes: Vec<String>,
    /// All permissions of the key, as one translated policy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub policy: Option<String>,
    /// When the key expires, ISO 8601.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires: Option<String>,
    /// Whether the key or its user is disabled at the source.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub disabled: bool,
}

/// What an import did with one key, user, group or policy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum IdentityOutcome {
    /// It was created.
    Created,
    /// It already matches the export.
    Unchanged,
    /// It exists, and differs from the export. It was not changed.
    Conflict,
    /// It was not created.
    Skipped,
    /// A sync has changed it.
    Updated,
    /// A sync has removed it.
    Removed,
}
