//! Tenants, accounts, access keys, buckets.

use bytes::Bytes;
use cairn_types::records::{
    AccessKeyRecord, AccountRecord, BucketConfig, BucketConfigChange, BucketRecord, EntityId, Grant, KeyDetails, KeyIssuer,
    LockConfiguration, ObjectOwnership, PublicAccessBlock, Quota, Tags, TenantName, TenantRecord, UsageRecord, Versioning,
};
use cairn_types::{AccountId, BucketId, BucketName, CatalogTime, TenantId, WallTime};

use crate::FoundEntity;

/// See [`crate::Catalog::search_tenants`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SearchTenants {
    /// Lists only names with this prefix; empty for all.
    pub prefix: String,
    /// Lists only names after this one.
    pub after: Option<String>,
    /// The maximum number of tenants.
    pub limit: u32,
}

/// A bucket with its usage.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UsedBucket {
    /// The bucket's id.
    pub id: BucketId,
    /// The stored record.
    pub record: BucketRecord,
    /// Its usage in this database.
    pub usage: UsageRecord,
}

/// See [`crate::Commits::create_tenant`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CreateTenant {
    /// The tenant's name.
    pub name: TenantName,
    /// The external identity that owns the name.
    pub uid: Option<String>,
}

/// See [`crate::Commits::adopt_tenant`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AdoptTenant {
    /// The tenant.
    pub tenant: TenantId,
    /// The new external identity.
    pub uid: Option<String>,
}

/// See [`crate::Commits::limit_tenant`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LimitTenant {
    /// The tenant.
    pub tenant: TenantId,
    /// The maximum number of buckets; `None` for no limit.
    pub buckets_max: Option<u64>,
}

/// A tenant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FoundTenant {
    /// The tenant's id.
    pub id: TenantId,
    /// The stored record.
    pub record: TenantRecord,
}

/// See [`crate::Commits::create_account`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CreateAccount {
    /// The account's id: random, or imported from another store.
    pub id: AccountId,
    /// The tenant that the account belongs to.
    pub tenant: TenantId,
    /// The display name.
    pub name: String,
}

/// An account.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FoundAccount {
    /// The account's id.
    pub id: AccountId,
    /// The stored record.
    pub record: AccountRecord,
}

/// See [`crate::Commits::create_access_key`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CreateAccessKey {
    /// The access key id: 1 to 128 visible ASCII characters.
    pub access_key_id: String,
    /// The account that the key acts for. The key belongs to that account's tenant.
    pub account: AccountId,
    /// The encrypted secret access key (K1).
    pub sealed_secret: Bytes,
    /// The key's permissions.
    pub grants: Vec<Grant>,
    /// When the key expires.
    pub expires: Option<CatalogTime>,
    /// A free-text description.
    pub description: String,
    /// The key's scope, wall-clock expiry, role and origin.
    pub details: KeyDetails,
    /// Where its secret is from.
    pub source: KeySource,
}

/// Where the secret of a new key is from. That decides whether the key may have the ID of a deleted one (K6).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeySource {
    /// Cairn has just generated it, so it revives nothing.
    Generated,
    /// A file, a variable or a request has supplied it. The ID must not be that of a deleted key.
    Import,
    /// A sync of imported users has supplied it. The ID may be that of a key that a sync has deleted.
    Sync,
}

/// See [`crate::Commits::delete_access_key`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeleteAccessKey {
    /// The key to delete.
    pub access_key_id: String,
    /// Whether a sync of imported users deletes it, so that a later sync may create it again (K6).
    pub is_by_sync: bool,
}

impl DeleteAccessKey {
    /// A request that deletes this key for good.
    #[must_use]
    pub fn of(access_key_id: &str) -> Self {
        Self { access_key_id: access_key_id.to_owned(), is_by_sync: false }
    }
}

/// See [`crate::Commits::update_access_key`]. A field that is `None` is left unchanged.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UpdateAccessKey {
    /// The key to change.
    pub access_key_id: String,
    /// The new permissions.
    pub grants: Option<Vec<Grant>>,
    /// Whether the key is enabled.
    pub enabled: Option<bool>,
    /// The new expiry time; `Some(None)` for no expiry.
    pub expires: Option<Option<CatalogTime>>,
    /// The secret access key, re-encrypted during a rotation of the master key (K1).
    pub sealed_secret: Option<Bytes>,
    /// The new expiry by the wall clock; `Some(None)` for none.
    pub expires_wall: Option<Option<WallTime>>,
    /// The time of the key's last use. Changing only this keeps the settings epoch.
    pub last_used: Option<WallTime>,
    /// The issuer of a key from before store format 6 (U3).
    pub issuer: Option<KeyIssuer>,
    /// Whether the key's own user or person changes `enabled`. They cannot enable what an administrator has disabled (A6).
    pub is_by_owner: bool,
    /// Whether a sync of imported users changes `enabled`. It can enable only what a sync has disabled (K6).
    pub is_by_sync: bool,
    /// The record from which the change was derived. If the key has another, the error is `PreconditionFailed` (R4).
    pub expected: Option<Box<AccessKeyRecord>>,
}

impl UpdateAccessKey {
    /// Like [`Self::of`], and fails unless the key is still as it was read.
    #[must_use]
    pub fn derived_from(key: &FoundAccessKey) -> Self {
        Self { expected: Some(Box::new(key.record.clone())), ..Self::of(&key.access_key_id) }
    }

    /// A request that leaves every field of this key unchanged.
    #[must_use]
    pub fn of(access_key_id: &str) -> Self {
        Self {
            access_key_id: access_key_id.to_owned(),
            grants: None,
            enabled: None,
            expires: None,
            sealed_secret: None,
            expires_wall: None,
            last_used: None,
            issuer: None,
            is_by_owner: false,
            is_by_sync: false,
            expected: None,
        }
    }
}

/// An access key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FoundAccessKey {
    /// The access key id.
    pub access_key_id: String,
    /// The stored record.
    pub record: AccessKeyRecord,
    /// The display name of the key's account.
    pub account_name: String,
    /// The name of the key's tenant.
    pub tenant_name: String,
    /// The key's user, if it has one. [`crate::Catalog::access_key`] adds its groups and all their policies.
    pub entities: Vec<FoundEntity>,
}

/// Identifies an access key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AccessKeyName {
    /// The access key id.
    pub access_key_id: String,
}

/// See [`crate::Catalog::list_access_keys`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListAccessKeys {
    /// Which keys to list.
    pub of: KeysOf,
    /// Lists only ids after this one.
    pub after: Option<String>,
    /// The maximum number of keys.
    pub limit: u32,
}

/// A set of access keys that has an index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeysOf {
    /// All keys.
    Store,
    /// The keys of all accounts of one tenant.
    Tenant(TenantId),
    /// The keys of one account.
    Account(AccountId),
    /// The keys of one user.
    User(TenantId, EntityId),
}

impl From<Option<AccountId>> for KeysOf {
    fn from(account: Option<AccountId>) -> Self {
        account.map_or(Self::Store, Self::Account)
    }
}

/// See [`crate::Catalog::list_tenants`] and [`crate::Catalog::list_accounts`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListAfter<Id> {
    /// Lists only ids after this one.
    pub after: Option<Id>,
    /// The maximum number of entries.
    pub limit: u32,
}

/// See [`crate::Commits::create_bucket`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CreateBucket {
    /// The tenant, within which the name is unique.
    pub tenant: TenantId,
    /// The bucket's name.
    pub name: BucketName,
    /// The owning account.
    pub owner: AccountId,
    /// The initial versioning state.
    pub versioning: Versioning,
    /// The initial tags.
    pub tags: Tags,
    /// Further initial configuration, such as an ACL. It is written in the same commit.
    pub config: Vec<BucketConfigChange>,
    /// The initial Object Ownership setting.
    pub object_ownership: ObjectOwnership,
    /// The initial Object Lock configuration, which requires versioning.
    pub lock: Option<LockConfiguration>,
    /// The part of the bucket that this catalog stores.
    pub part: BucketPart,
}

/// The part of a bucket that one database of a sharded store holds (ADR 16). Two commits create the body and then the name. The
/// bucket exists once its name does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum BucketPart {
    /// The whole bucket: the store has one database, or the bucket is in the first.
    #[default]
    Whole,
    /// The settings and contents, in the database of this number. That database has no tenants or accounts.
    Body(usize),
    /// The name, in the first database, which validates the tenant and account. The id identifies the database of the body.
    Name(BucketId),
    /// Like `Name`, for a body that has had a name before. It includes the bucket's creation time. The tenant's bucket limit does
    /// not apply.
    RestoredName(BucketId, cairn_types::Now),
}

/// See [`crate::Commits::delete_bucket`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DeleteBucket {
    /// The bucket.
    pub bucket: BucketId,
    /// Whether open uploads are aborted, as on AWS. Otherwise they prevent the deletion.
    pub abort_uploads: bool,
    /// How long it stays in the trash if it has kept versions (V1).
    pub period: std::time::Duration,
}

/// See [`crate::Commits::trash_bucket`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TrashBucket {
    /// The bucket.
    pub bucket: BucketId,
    /// How long it stays in the trash. The commit stores this if the store's format allows it (M6).
    pub period: std::time::Duration,
}

/// See [`crate::Commits::restore_bucket`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestoreBucket {
    /// The bucket.
    pub bucket: BucketId,
    /// The new name; `None` for its former name.
    pub name: Option<BucketName>,
    /// Required for a bucket of an additional database, and only for that.
    pub body: Option<RestoredBody>,
}

/// What the caller has read from the first database about a bucket in an additional database (ADR 16). After the restore, the
/// caller registers the bucket's name in the first database.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RestoredBody {
    /// The bucket's tenant from now on.
    pub tenant: TenantId,
    /// Its owner from now on.
    pub owner: AccountId,
    /// Whether the bucket is not in the trash, but has lost its name.
    pub is_nameless: bool,
}

/// See [`crate::Commits::set_versioning`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SetVersioning {
    /// The bucket.
    pub bucket: BucketId,
    /// [`Versioning::Unversioned`] is refused once versioning was enabled.
    pub versioning: Versioning,
}

/// See [`crate::Commits::configure_bucket`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigureBucket {
    /// The bucket.
    pub bucket: BucketId,
    /// The setting to change.
    pub setting: BucketSetting,
}

/// The size limit of one kind of bucket configuration, encoded.
pub const BUCKET_CONFIG_LENGTH_MAX: usize = 1024 * 1024;

/// A setting of a bucket. All but `Config` are part of the bucket's record, which every commit in the bucket reads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BucketSetting {
    /// One kind of its configuration, of at most [`BUCKET_CONFIG_LENGTH_MAX`] bytes.
    Config(BucketConfigChange),
    /// The Block Public Access settings; `None` deletes them.
    PublicAccessBlock(Option<PublicAccessBlock>),
    /// The Object Ownership setting.
    ObjectOwnership(ObjectOwnership),
    /// The Object Lock configuration. Object Lock cannot be disabled again.
    ObjectLock(LockConfiguration),
    /// The quota.
    Quota(Quota),
    /// Settings that were derived from a read of the bucket (R4). All apply or none. Errors: `PreconditionFailed`.
    AtRevision {
        /// The revision that the bucket's record must still have.
        revision: u64,
        /// The settings, in order. None of them is an `AtRevision`.
        settings: Vec<BucketSetting>,
    },
}

impl BucketSetting {
    /// The single settings that this one changes.
    #[must_use]
    pub fn parts(&self) -> &[Self] {
        match self {
            Self::AtRevision { settings, .. } => settings,
            single => std::slice::from_ref(single),
        }
    }
}

/// A bucket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FoundBucket {
    /// The bucket's id, which is never reused.
    pub id: BucketId,
    /// The stored record.
    pub record: BucketRecord,
    /// Its configuration: CORS, tags and every other registered kind.
    pub config: BucketConfig,
    /// The owner's display name.
    pub owner_name: String,
}

/// See [`crate::Catalog::list_buckets`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListBuckets {
    /// The tenant.
    pub tenant: TenantId,
    /// Lists only names with this prefix; empty for all.
    pub prefix: String,
    /// Lists only names after this one.
    pub after: Option<String>,
    /// The maximum number of buckets.
    pub limit: u32,
    /// Whether to read the owners' names, which costs a round trip. Otherwise they are empty.
    pub with_owners: bool,
    /// Whether to read each bucket's configuration, which can take megabytes. Otherwise it is empty.
    pub with_config: bool,
}

/// See [`crate::Catalog::confirm_settings`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ConfirmedSettings {
    /// The settings epoch.
    pub epoch: u64,
    /// When the catalog was queried, so the epoch was current at this instant. The confirmation is valid for one second (R3).
    pub confirmed: tokio::time::Instant,
    /// The catalog time at that instant, or slightly later.
    pub time: CatalogTime,
}

/// The most uploads that the deletion of a bucket aborts, because it is one commit.
pub const UPLOADS_ABORTED_MAX: usize = 1000;
