//! The JSON requests and responses of the admin API, version 1, shared by its server and its client.
//!
//! The API is the same on the Unix socket and over the network (K2). Within a version, responses may gain fields and requests may
//! gain optional fields; nothing else changes. A request with an unknown field is rejected, so a restriction is never silently
//! ignored. A secret appears only in a request that imports keys or adds a remote, and in a response that creates or exports
//! keys, or creates a webhook's secret.
//!
//! Lists take `limit` (1 to 1,000, default 1,000) and `after` (the previous page's `next`). A page can be empty and still have a
//! `next`. An error has a 4xx or 5xx status and a [`Failure`] body.
//!
//! The doc comments of these types are published in the OpenAPI document, and their names are its schema names.

mod audit;
mod backup;
mod buckets;
mod changes;
mod console;
pub mod csv;
mod drains;
mod encryption;
mod explain;
mod identity_imports;
mod imports;
mod jobs;
mod keys;
mod lifecycle;
mod metering;
mod public_access;
mod redundancy;
mod remotes;
pub mod socket;
mod storage_classes;
pub mod tokens;
mod upgrade;
mod zones;

use std::fmt;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use audit::{Audit, AuditState, AuditedObjects, AuditedZone, DamagedObject, NewAudit};
pub use backup::{Backup, BackupContents, BackupState, ExportedMasterKey, ExportedMasterKeys, NewBackup};
pub use buckets::{
    Bucket, DefaultRetention, NewBucket, ObjectLock, Quota, RestoreBucket, RetentionMode, SetVersioning, TrashedBucket, Usage,
    Versioning,
};
pub use changes::{Queue, ReplicationFailure, Rewind, RewindBucket};
pub use console::ConsoleLink;
pub use drains::*;
pub use encryption::{
    EncryptionStatus, KmsKey, MasterKey, MasterKeyForm, MasterKeyState, NewKmsKey, RewrapMasterKeys, SetEncryption, VaultCheck,
    VaultState,
};
pub use explain::AccessExplanation;
pub use identity_imports::{IdentityImport, IdentityOutcome, IdentitySource, ImportedIdentity, NewIdentityImport};
pub use imports::{CancelImport, Import, ImportPass, ImportPhase, ImportPlan, ImportedKey, NewImport, RemoteBuckets};
pub use jobs::{Job, JobChange, JobState};
pub use keys::{KeyScope, NarrowKey, NewRole, Role, role_arn};
pub use lifecycle::{LifecycleCounts, LifecyclePass, LifecyclePreview, LifecycleStatus, PreviewLifecycle};
pub use metering::{BucketUsage, RateLimit, SizeQuota, TenantLimits, UsageHistory, UsagePeriod};
pub use public_access::{
    BucketConfigDocument, BucketUrls, Domain, NewDomain, PublicAccessBlock, PublicAccessBlocks, PublicPrefixes, SetBucketConfig,
};
pub use redundancy::{AcceptLosses, AcceptedLosses, Amount, DataState, Figures, LossState, LostObject, Verdict};
pub use remotes::{AddedRemote, KafkaTopic, NewRemote, Remote, RemoteGrant};
pub use storage_classes::*;
pub use upgrade::{DatabaseFormat, UpgradeStatus};
pub use zones::*;

/// The account that owns a tenant's keys and buckets unless another is specified.
pub const DEFAULT_ACCOUNT: &str = "root";
/// The maximum and default page size.
pub const LIST_LIMIT_MAX: u32 = 1000;

/// Percent-encodes a path segment or a query value (RFC 3986, section 2.3).
pub fn encode(text: &str) -> String {
    const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
    utf8_percent_encode(text, RESERVED).to_string()
}

/// The machine-readable cause of an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum FailureCode {
    /// The request is invalid. Nothing was changed.
    Invalid,
    /// The token or client certificate is missing or not accepted. Nothing was changed.
    Unauthenticated,
    /// The caller is not allowed to do this.
    Forbidden,
    /// The resource does not exist.
    NotFound,
    /// This gateway has no such path.
    UnknownPath,
    /// The path does not support this method.
    MethodNotAllowed,
    /// The request body is too large.
    TooLarge,
    /// Too many authentication failures came from this address. Nothing was changed.
    TooManyAttempts,
    /// The resource already exists. Nothing was changed.
    Exists,
    /// The resource is not empty, or its state does not allow this. Nothing was changed.
    InUse,
    /// Object Lock may protect versions in the bucket. Nothing was changed.
    Retained,
    /// The tenant has reached its bucket quota. Nothing was changed.
    TooManyBuckets,
    /// The store is starting, stopping or temporarily unavailable. Nothing was changed.
    Unavailable,
    /// The change may or may not have taken effect.
    OutcomeUnknown,
    /// A bug or data corruption.
    Internal,
    /// A code from a newer gateway.
    #[serde(other)]
    #[schemars(skip)]
    Other,
}

/// The body of every error response.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Failure {
    /// The cause, for programs.
    pub code: FailureCode,
    /// What happened and what to do, for people.
    pub message: String,
}

impl Failure {
    /// Creates an error.
    pub fn new(code: FailureCode, message: impl fmt::Display) -> Self {
        Self { code, message: message.to_string() }
    }

    /// Creates an error with the code `Invalid`.
    pub fn invalid(message: impl fmt::Display) -> Self {
        Self::new(FailureCode::Invalid, message)
    }
}

/// An empty object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct Empty {}

/// A page of a list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "{T}List")]
pub struct List<T> {
    /// The items, in order.
    pub items: Vec<T>,
    /// The `after` value for the next page. Absent on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}

// -- tenants, accounts ----------------------------------------------------------------------------------------------------------

/// A request to create a tenant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct NewTenant {
    /// The tenant's name.
    pub name: String,
    /// The UID of the tenant's owner, such as a Kubernetes namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uid: Option<String>,
}

/// A request to transfer a tenant, with all that it owns, to another UID.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct AdoptTenant {
    /// The new UID, such as that of a recreated namespace.
    pub uid: String,
}

/// A tenant's quota.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct TenantQuota {
    /// The maximum number of buckets. Absent means no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub buckets: Option<u64>,
}

/// A tenant: a separate namespace of buckets, accounts and keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Tenant {
    /// The tenant's name.
    pub name: String,
    /// The UID of the tenant's owner, such as a Kubernetes namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uid: Option<String>,
    /// The creation time, ISO 8601.
    pub created: String,
    /// The maximum number of buckets. Absent means no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub buckets_max: Option<u64>,
}

/// A request to start or resume a migration to another store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct NewMigration {
    /// The absolute path of the destination's configuration file, on this gateway's machine.
    pub configuration: String,
}

/// The current step of a migration, or its outcome.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum MigrationState {
    /// Opening the destination.
    Opening,
    /// Copying all data for the first time.
    Copying,
    /// The initial copy is complete. New changes are being copied.
    Following,
    /// Writes are frozen while the remaining changes are copied.
    Finishing,
    /// The migration is complete, and this store is read-only.
    Done,
    /// An administrator stopped the migration. It can be resumed.
    Stopped,
    /// The migration could not start. This store serves as before.
    Failed,
}

/// The progress or outcome of a migration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Migration {
    /// The current step, or the outcome.
    pub state: MigrationState,
    /// The destination's configuration file.
    pub configuration: String,
    /// The elapsed time in seconds.
    pub seconds: u64,
    /// The number of complete passes over the catalog.
    pub passes: u64,
    /// Rows compared in the current pass.
    pub rows_compared: u64,
    /// Rows written to the destination.
    pub rows_changed: u64,
    /// Rows written to the destination in the last complete pass.
    pub rows_changed_last: u64,
    /// Blobs copied.
    pub blobs_copied: u64,
    /// Their size in bytes.
    pub bytes_copied: u64,
    /// The duration of the write freeze in milliseconds.
    pub stood_still_ms: u64,
    /// The error that is blocking or has ended the migration.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}

/// A request to create an account.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct NewAccount {
    /// The account's name, unique within its tenant.
    pub name: String,
    /// The tenant's name. Defaults to the default tenant.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
}

/// An account, which owns buckets and access keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Account {
    /// The canonical ID, 64 hexadecimal digits.
    pub id: String,
    /// The account's number, twelve digits. AWS's tools call it the account ID.
    #[serde(default)]
    pub number: String,
    /// The account's name.
    pub name: String,
    /// The tenant's name.
    pub tenant: String,
    /// The creation time, ISO 8601.
    pub created: String,
}

// -- access keys ----------------------------------------------------------------------------------------------------------------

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

/// A secret access key or a master key. It is never logged.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Secret(pub String);

impl fmt::Debug for Secret {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Secret(…)")
    }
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

/// A request to create or import an access key.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct NewKey {
    /// The key's permissions, 1 to 100; none with `ownBuckets`.
    pub grants: Vec<Grant>,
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
    /// The key's account, by ID or name. Defaults to the owner of the first granted bucket, or else to the tenant's `root`
    /// account.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub account: Option<String>,
    /// A description of at most 256 characters.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
    /// The key to import. If absent, a new one is generated.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub credentials: Option<Credentials>,
}

/// A request to make an access key expire.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ExpireKey {
    /// Seconds from now, at most one year. An earlier expiry stays in effect.
    #[schemars(range(max = 31_536_000))]
    pub seconds: u64,
}

/// An access key, without its secret.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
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
    /// The key's permissions. It has no others, unless `ownBuckets` is set.
    pub grants: Vec<Grant>,
    /// Whether the key acts as its account: it has that account's buckets, and what policies and ACLs grant.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub own_buckets: bool,
    /// What narrows the permissions.
    #[serde(default, skip_serializing_if = "KeyScope::is_empty")]
    pub scope: KeyScope,
    /// When the key last signed a request, ISO 8601. It may be 15 minutes early. It is recorded from store format 2 on.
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
