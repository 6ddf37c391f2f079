//! Access keys and roles.

use std::collections::BTreeMap;

use cairn_types::records::KeyIssuer;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Secret;

crate::endpoint::endpoints! {
    /// List access keys, ordered by ID, without their secrets.
    ListKeys query(KeyFilter) -> List<Key>, outage: Unaffected = get("/v1/keys").fails(&[NotFound]).for_member(Selector::Query);

    /// Show whether this gateway's root key works, and list the earlier root keys that still do.
    GetRootKeys -> RootKeys, outage: Unaffected = get("/v1/root-keys");

    /// Create or import an access key. A generated secret is returned only in this response.
    CreateKey body(NewKey) -> CreatedKey, outage: Unaffected
        = post("/v1/keys", "create a key").fails(&[NotFound, Exists, InUse]).for_member(Selector::Body);

    /// Make an access key expire after a grace period, so that its users can switch keys.
    ExpireKey path(access_key_id: ACCESS_KEY) query(KeyOwner) body(ExpireKey) -> Key, outage: Unaffected
        = post("/v1/keys/{accessKeyId}/expiry", "set a key's expiry").fails(&[NotFound]).for_member(Selector::Query);

    /// Create a key with the access and the limits of this one, and make this one expire after an overlap.
    RotateKey path(access_key_id: ACCESS_KEY) query(KeyOwner) body(RotateKey) -> RotatedKey, outage: Refused
        = post("/v1/keys/{accessKeyId}/rotate", "rotate a key").fails(&[NotFound, InUse]).for_tenant(Selector::Query);

    /// Replace an access key's grants with narrower ones. It takes effect within a second.
    NarrowKey path(access_key_id: ACCESS_KEY) query(KeyOwner) body(NarrowKey) -> Key, outage: Unaffected
        = post("/v1/keys/{accessKeyId}/narrow", "narrow a key").fails(&[NotFound]).for_member(Selector::Query);

    /// Disable an access key with its temporary credentials, or enable it again. It takes effect within a second.
    SetKeyState path(access_key_id: ACCESS_KEY) query(KeyOwner) body(KeyState) -> Key, outage: Unaffected
        = post("/v1/keys/{accessKeyId}/state", "enable or disable a key").fails(&[NotFound, InUse]).for_member(Selector::Query)
            .concurrent();

    /// Revoke an access key. It stops working within a second.
    RevokeKey path(access_key_id: ACCESS_KEY) query(KeyOwner) -> Empty, outage: Unaffected
        = delete("/v1/keys/{accessKeyId}", "revoke a key").fails(&[NotFound]).for_member(Selector::Query)
            .concurrent();

    /// List roles, ordered by ID.
    ListRoles query(RoleFilter) -> List<Role>, outage: Unaffected = get("/v1/roles").fails(&[NotFound]);

    /// Create a role that workloads assume with an OpenID Connect token.
    CreateRole body(NewRole) -> Role, outage: Unaffected = post("/v1/roles", "create a role").fails(&[NotFound, Exists, InUse]);

    /// Delete a role. Its temporary credentials stop working within a second.
    DeleteRole path(name: ROLE) query(InTenant) -> Empty, outage: Unaffected
        = delete("/v1/roles/{name}", "delete a role").fails(&[NotFound]);
}

/// How the store's root keys differ from a gateway's configuration.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RootKeys {
    /// The IDs of the root keys of earlier configurations that still work.
    pub replaced: Vec<String>,
    /// Whether the store rejects the root key that the gateway is configured with.
    pub configured_key_is_invalid: bool,
    /// The rejected key, with the cause.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rejected: Option<RejectedRootKey>,
}

/// A configured root key that does not work.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RejectedRootKey {
    /// The access key ID.
    pub access_key_id: String,
    /// Why it does not work.
    pub cause: RootKeyRejection,
}

/// Why a configured root key does not work.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum RootKeyRejection {
    /// The store has no key with its ID.
    Missing,
    /// The key with its ID is not a root key.
    NotRoot,
    /// The key with its ID has another secret.
    OtherSecret,
    /// It was replaced or disabled.
    Disabled,
    /// It has expired.
    Expired,
}

/// The resources that a grant applies to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum Scope {
    /// One bucket.
    Bucket,
    /// Every bucket of the key's tenant, including future ones.
    Tenant,
    /// The whole store. This makes the key a root key.
    Store,
}

/// An access level. Each level includes the ones before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum Access {
    /// Read and list.
    Read,
    /// Also write and delete objects.
    Write,
    /// Also create, configure and delete buckets.
    Administer,
}

/// A permission of an access key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Grant {
    /// The resources that the grant applies to.
    pub scope: Scope,
    /// The bucket's name, if the scope is `bucket`. Absent in a response if the bucket was deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bucket: Option<String>,
    /// The access level.
    pub access: Access,
}

/// An existing access key to import.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Credentials {
    /// The access key ID.
    pub access_key_id: String,
    /// The secret access key.
    pub secret_access_key: Secret,
}

/// Who has issued a key or a role, and therefore replaces and revokes it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "camelCase", deny_unknown_fields)]
#[allow(missing_docs, reason = "each variant describes its fields")]
pub enum ManagedBy {
    /// No program.
    Administrator,
    /// The manifest of a bucket, for one of its users or for the default user. A fixed key is from a Secret.
    Manifest { bucket: String, user: Option<String>, fixed: bool },
    /// The operator, for a Bucket resource and one of its users or the default user.
    Operator { namespace: String, name: String, uid: String, user: Option<String> },
    /// The COSI driver, for the IDs of a bucket and of a BucketAccess.
    Cosi { bucket: String, account: String },
    /// An import of another product's user. A request cannot name this kind.
    Import { product: String, source: Option<String>, user: String },
}

impl From<KeyIssuer> for ManagedBy {
    fn from(issuer: KeyIssuer) -> Self {
        match issuer {
            KeyIssuer::Administrator => Self::Administrator,
            KeyIssuer::Manifest { bucket, user, is_fixed } => Self::Manifest { bucket, user, fixed: is_fixed },
            KeyIssuer::Operator { namespace, name, uid, user } => Self::Operator { namespace, name, uid, user },
            KeyIssuer::Cosi { bucket, account } => Self::Cosi { bucket, account },
            KeyIssuer::Import { product, source, user } => Self::Import { product, source, user },
        }
    }
}

impl From<ManagedBy> for KeyIssuer {
    fn from(managed_by: ManagedBy) -> Self {
        match managed_by {
            ManagedBy::Administrator => Self::Administrator,
            ManagedBy::Manifest { bucket, user, fixed } => Self::Manifest { bucket, user, is_fixed: fixed },
            ManagedBy::Operator { namespace, name, uid, user } => Self::Operator { namespace, name, uid, user },
            ManagedBy::Cosi { bucket, account } => Self::Cosi { bucket, account },
            ManagedBy::Import { product, source, user } => Self::Import { product, source, user },
        }
    }
}

/// A request to create or import an access key.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct NewKey {
    /// The key's permissions, 1 to 100; none with `ownBuckets` or `user`.
    #[serde(default)]
    pub grants: Vec<Grant>,
    /// Gives the key the permissions and the account of this user.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// Lets the key manage the tenant's users through the IAM API. It needs one grant, to administer the tenant, and no scope.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub manage_users: bool,
    /// Makes the key act as `account`, which is then required: it has that account's buckets, and what policies and ACLs grant.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub own_buckets: bool,
    /// What narrows the permissions. A root key cannot have a scope.
    #[serde(default, skip_serializing_if = "KeyScope::is_empty")]
    pub scope: KeyScope,
    /// When the key expires: a duration such as `90d`, or an ISO 8601 date or time, in UTC unless it has an offset.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires: Option<String>,
    /// The tenant in which the key resolves bucket names. Defaults to the default tenant.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
    /// The key's account, by ID or name. Defaults to the owner of the first granted bucket unless that is a person, or else to
    /// the tenant's `root` account.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub account: Option<String>,
    /// A description of at most 256 characters.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
    /// The program that manages it, which replaces the description. Only a store administrator can set this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub managed_by: Option<ManagedBy>,
    /// The key to import. If absent, a new one is generated. The error is `InUse` if a deleted key had its ID.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub credentials: Option<Credentials>,
    /// Looks first for the imported ID, or else for the tenant's newest key with this description. The error is `Exists` if that
    /// key works and matches the request, and `InUse` if it does not or was deleted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub if_missing: bool,
}

/// A request to make an access key expire.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ExpireKey {
    /// Seconds from now, at most one year. An earlier expiry stays in effect.
    #[schemars(range(max = 31_536_000))]
    pub seconds: u64,
}

/// A request to rotate an access key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RotateKey {
    /// How long the old key keeps working, at most one year. An earlier expiry stays in effect.
    #[schemars(range(max = 31_536_000))]
    pub overlap_seconds: u64,
    /// When the new key expires, as for a created key. Defaults to the old key's expiry before the rotation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires: Option<String>,
}

/// The new key of a rotation, and the old one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RotatedKey {
    /// The new key with its secret.
    #[serde(flatten)]
    pub created: CreatedKey,
    /// The old key, with the end of the overlap as its expiry.
    pub replaced: Key,
}

/// A request to enable or disable an access key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct KeyState {
    /// Whether the key works.
    pub enabled: bool,
}

/// An access key, without its secret.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[allow(clippy::struct_excessive_bools, reason = "the fields of a response")]
#[serde(rename_all = "camelCase")]
pub struct Key {
    /// The access key ID.
    pub access_key_id: String,
    /// The tenant in which the key resolves bucket names.
    pub tenant: String,
    /// The name of the key's account.
    pub account: String,
    /// The ID of the key's account.
    pub account_id: String,
    /// The key's permissions. It has no others, unless `ownBuckets` or `user` is set.
    pub grants: Vec<Grant>,
    /// The user whose policies give the key its permissions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// Whether that user is disabled.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub user_disabled: bool,
    /// The person who made the key for themselves. It never does more than their role allows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub person: Option<String>,
    /// When the key expires unless that person signs in, ISO 8601. After that time, a sign-in makes it work again. The response
    /// that creates the key omits it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sign_on_deadline: Option<String>,
    /// Who created the key: a person's ID, `uid N`, `token NAME`, `certificate HASH`, `key ID` or `import SOURCE`. It is
    /// recorded from store format 4 on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub created_by: Option<String>,
    /// Whether the key manages the tenant's users through the IAM API.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub manage_users: bool,
    /// Whether the key acts as its account: it has that account's buckets, and what policies and ACLs grant.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub own_buckets: bool,
    /// What narrows the permissions.
    #[serde(default, skip_serializing_if = "KeyScope::is_empty")]
    pub scope: KeyScope,
    /// When the key last signed a request, ISO 8601. It may be 15 minutes early.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_used: Option<String>,
    /// Whether the key is enabled.
    pub enabled: bool,
    /// The expiry time, ISO 8601.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires: Option<String>,
    /// The key's description.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub description: String,
    /// Who has issued it. A gateway of release 0.7.0 omits this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub managed_by: Option<ManagedBy>,
    /// The creation time, ISO 8601.
    pub created: String,
}

/// A created or imported access key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CreatedKey {
    /// The key.
    #[serde(flatten)]
    pub key: Key,
    /// The secret access key, which cannot be retrieved again. Absent for an imported key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret_access_key: Option<Secret>,
}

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
    /// The role's account, by ID or name. Defaults to the owner of the first granted bucket unless that is a person, or else to
    /// the tenant's `root` account.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub account: Option<String>,
    /// A description of at most 256 characters.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
    /// The program that manages it, which replaces the description. Only a store administrator can set this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub managed_by: Option<ManagedBy>,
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
    /// Who has issued it. A gateway of release 0.7.0 omits this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub managed_by: Option<ManagedBy>,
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
