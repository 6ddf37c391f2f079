//! Tenants, accounts, access keys, buckets.

use bytes::Bytes;
use cairn_types::records::{
    AccessKeyRecord, AccountRecord, BucketConfig, BucketConfigChange, BucketRecord, EntityId, Grant, KeyDetails,
    LockConfiguration, ObjectOwnership, PublicAccessBlock, Quota, Size, Tags, TenantName, TenantRecord, UsageRecord, Versioning,
};
use cairn_types::{AccountId, BucketId, BucketName, CatalogTime, TenantId, WallTime};

use crate::state::{Query, QueryResult};
use crate::{
    CatalogFuture, ChangeEntity, ChangeStoreSetting, FindEntities, FoundEntity, ListStoreSettings, Page, StoreSettingName,
};

/// Tenants, accounts, access keys and buckets.
pub trait DirectoryCatalog {
    /// A counter that rises with every change to a tenant, account, access key, bucket setting or store setting. A cached value
    /// is valid while the epoch is unchanged (R3).
    fn settings_epoch(&self) -> CatalogFuture<'_, u64>;

    /// The settings epoch, confirmed at `since` or later (R3). A backend that learns it from heartbeats responds from memory, so
    /// a caller that has changed a setting passes the time of that change.
    fn confirm_settings(&self, since: tokio::time::Instant) -> CatalogFuture<'_, ConfirmedSettings>;

    /// Sets or deletes a store setting. Errors: `PreconditionFailed`, `UpgradeRequired`.
    fn change_store_setting(&self, request: ChangeStoreSetting) -> CatalogFuture<'_, ()>;
    /// Returns a store setting's encoded record.
    fn store_setting(&self, name: StoreSettingName) -> CatalogFuture<'_, Option<Bytes>>;
    /// Lists the names and encoded records of one kind of store setting, by name.
    fn list_store_settings(&self, request: ListStoreSettings) -> CatalogFuture<'_, Page<(String, Bytes)>>;

    /// Creates a tenant. Errors: `Exists`.
    fn create_tenant(&self, request: CreateTenant) -> CatalogFuture<'_, FoundTenant>;
    /// Binds a tenant to another external identity. Errors: `NotFound`.
    fn adopt_tenant(&self, request: AdoptTenant) -> CatalogFuture<'_, FoundTenant>;
    /// Sets a tenant's bucket limit. Existing buckets stay. Errors: `NotFound`.
    fn limit_tenant(&self, request: LimitTenant) -> CatalogFuture<'_, FoundTenant>;
    /// Deletes a tenant that has no accounts and no buckets. Errors: `NotFound`, `InUse`.
    fn delete_tenant(&self, tenant: TenantId) -> CatalogFuture<'_, ()>;
    /// Returns a tenant by id.
    fn tenant(&self, tenant: TenantId) -> CatalogFuture<'_, Option<FoundTenant>>;
    /// Returns a tenant by name.
    fn tenant_by_name(&self, name: String) -> CatalogFuture<'_, Option<FoundTenant>>;
    /// Lists tenants by id.
    fn list_tenants(&self, request: ListAfter<TenantId>) -> CatalogFuture<'_, Page<FoundTenant>>;
    /// Lists tenants by name.
    fn search_tenants(&self, request: SearchTenants) -> CatalogFuture<'_, Page<FoundTenant>>;

    /// Creates an account. Errors: `NotFound` (the tenant), `Exists`.
    fn create_account(&self, request: CreateAccount) -> CatalogFuture<'_, FoundAccount>;
    /// Deletes an account that has no keys and no buckets. Errors: `NotFound`, `InUse`.
    fn delete_account(&self, account: AccountId) -> CatalogFuture<'_, ()>;
    /// Returns an account.
    fn account(&self, account: AccountId) -> CatalogFuture<'_, Option<FoundAccount>>;
    /// Lists accounts by id.
    fn list_accounts(&self, request: ListAfter<AccountId>) -> CatalogFuture<'_, Page<FoundAccount>>;
    /// Lists one tenant's accounts by id, and reads no others.
    fn tenant_accounts(&self, tenant: TenantId, request: ListAfter<AccountId>) -> CatalogFuture<'_, Page<FoundAccount>>;

    /// Creates, replaces or deletes a user, a group or a managed policy. Errors: `PreconditionFailed` (it or a target of its
    /// links has changed), `Exists` (its name), `InUse`, `QuotaExceeded`, `NotFound` (the account).
    fn change_entity(&self, request: ChangeEntity) -> CatalogFuture<'_, EntityId>;
    /// Returns users, groups or managed policies.
    fn entities(&self, request: FindEntities) -> CatalogFuture<'_, Page<FoundEntity>>;

    /// Creates an access key. Errors: `NotFound` (the account), `Exists`.
    fn create_access_key(&self, request: CreateAccessKey) -> CatalogFuture<'_, FoundAccessKey>;
    /// Changes an access key. Errors: `NotFound`.
    fn update_access_key(&self, request: UpdateAccessKey) -> CatalogFuture<'_, FoundAccessKey>;
    /// Revokes an access key. Errors: `NotFound`.
    fn delete_access_key(&self, name: AccessKeyName) -> CatalogFuture<'_, ()>;
    /// Returns an access key. The caller checks whether it is enabled and has not expired.
    fn access_key(&self, name: AccessKeyName) -> CatalogFuture<'_, Option<FoundAccessKey>>;
    /// Lists access keys by id.
    fn list_access_keys(&self, request: ListAccessKeys) -> CatalogFuture<'_, Page<FoundAccessKey>>;
    /// Lists the ids and records of all access keys, without reading their owners.
    fn scan_access_keys(&self, request: ListAfter<String>) -> CatalogFuture<'_, Page<(String, AccessKeyRecord)>>;

    /// Creates a bucket. Errors: `NotFound` (tenant or account), `BucketExists`, `QuotaExceeded` (the tenant's bucket limit).
    fn create_bucket(&self, request: CreateBucket) -> CatalogFuture<'_, FoundBucket>;
    /// Deletes a bucket that has no versions and no delete markers. Errors: `BucketNotEmpty`.
    fn delete_bucket(&self, request: DeleteBucket) -> CatalogFuture<'_, ()>;
    /// Moves a bucket to the trash with its contents; idempotent. Its name becomes free, and it accepts no writes or deletes.
    /// Errors: `ObjectLock` if it is not empty and a retention period or legal hold may still apply (K3).
    fn trash_bucket(&self, request: TrashBucket) -> CatalogFuture<'_, FoundBucket>;
    /// Ends a bucket's time in the trash. It can no longer be restored, so its contents may be deleted. Errors: `NotFound`.
    fn mark_bucket_for_purge(&self, bucket: BucketId) -> CatalogFuture<'_, ()>;
    /// Restores a bucket from the trash. Errors: `NotFound` (not in the trash, being purged, or its tenant is gone),
    /// `BucketExists`.
    fn restore_bucket(&self, request: RestoreBucket) -> CatalogFuture<'_, FoundBucket>;
    /// Enables or suspends versioning.
    fn set_versioning(&self, request: SetVersioning) -> CatalogFuture<'_, BucketRecord>;
    /// Sets or removes one of a bucket's settings.
    fn configure_bucket(&self, request: ConfigureBucket) -> CatalogFuture<'_, BucketRecord>;
    /// Returns a bucket by id.
    fn bucket(&self, bucket: BucketId) -> CatalogFuture<'_, Option<FoundBucket>>;
    /// Returns a bucket by name.
    fn bucket_by_name(&self, tenant: TenantId, name: BucketName) -> CatalogFuture<'_, Option<FoundBucket>>;
    /// Lists a tenant's buckets by name.
    fn list_buckets(&self, request: ListBuckets) -> CatalogFuture<'_, Page<FoundBucket>>;
    /// Returns the number and size of a bucket's objects, versions and uploads.
    fn usage(&self, bucket: BucketId) -> CatalogFuture<'_, UsageRecord>;

    /// Returns [`UsageRecord::size`] for each bucket; nothing for one that does not exist.
    fn sizes(&self, buckets: Vec<BucketId>) -> CatalogFuture<'_, Vec<Size>>;
    /// Lists the buckets of all tenants by id, including those in the trash.
    fn scan_buckets(&self, request: ListAfter<BucketId>) -> CatalogFuture<'_, Page<UsedBucket>>;
    /// Returns the ids of a tenant's buckets outside the trash.
    fn bucket_ids(&self, tenant: TenantId) -> CatalogFuture<'_, Vec<BucketId>>;

    /// Runs queries on one snapshot, in shared round trips (ADR 97). `None` stands for `NoSuchBucket`. Any other error fails all.
    fn batch(&self, queries: Vec<Query>) -> CatalogFuture<'_, Vec<Option<QueryResult>>>;
}

/// See [`crate::DirectoryCatalog::search_tenants`].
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

/// See [`crate::DirectoryCatalog::create_tenant`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CreateTenant {
    /// The tenant's name.
    pub name: TenantName,
    /// The external identity that owns the name.
    pub uid: Option<String>,
}

/// See [`crate::DirectoryCatalog::adopt_tenant`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AdoptTenant {
    /// The tenant.
    pub tenant: TenantId,
    /// The new external identity.
    pub uid: Option<String>,
}

/// See [`crate::DirectoryCatalog::limit_tenant`].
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

/// See [`crate::DirectoryCatalog::create_account`].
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

/// See [`crate::DirectoryCatalog::create_access_key`].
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
    /// The key's scope, and the other fields that need store format 2.
    pub details: KeyDetails,
}

/// See [`crate::DirectoryCatalog::update_access_key`]. A field that is `None` is left unchanged.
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
    /// The new expiry by the wall clock; `Some(None)` for none. Setting one needs store format 2.
    pub expires_wall: Option<Option<WallTime>>,
    /// The time of the key's last use, which needs store format 2. Changing only this keeps the settings epoch.
    pub last_used: Option<WallTime>,
    /// Whether the key's own user or person changes `enabled`. They cannot enable what an administrator has disabled (A6).
    pub is_by_owner: bool,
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
            is_by_owner: false,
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
    /// The key's user, if it has one. [`crate::DirectoryCatalog::access_key`] adds its groups and all their policies.
    pub entities: Vec<FoundEntity>,
}

/// Identifies an access key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AccessKeyName {
    /// The access key id.
    pub access_key_id: String,
}

/// See [`crate::DirectoryCatalog::list_access_keys`].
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

/// See [`crate::DirectoryCatalog::list_tenants`] and [`crate::DirectoryCatalog::list_accounts`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListAfter<Id> {
    /// Lists only ids after this one.
    pub after: Option<Id>,
    /// The maximum number of entries.
    pub limit: u32,
}

/// See [`crate::DirectoryCatalog::create_bucket`].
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
    /// The name of a body that has had one before, with the bucket's creation time. The tenant's bucket limit does not apply.
    RestoredName(BucketId, cairn_types::Now),
}

/// See [`crate::DirectoryCatalog::delete_bucket`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DeleteBucket {
    /// The bucket.
    pub bucket: BucketId,
    /// Whether open uploads are aborted, as on AWS. Otherwise they prevent the deletion.
    pub abort_uploads: bool,
}

/// See [`crate::DirectoryCatalog::trash_bucket`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TrashBucket {
    /// The bucket.
    pub bucket: BucketId,
    /// How long it stays in the trash. The commit stores this if the store's format allows it (M6).
    pub period: std::time::Duration,
}

/// See [`crate::DirectoryCatalog::restore_bucket`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestoreBucket {
    /// The bucket.
    pub bucket: BucketId,
    /// The new name; `None` for its former name.
    pub name: Option<BucketName>,
    /// Required for a bucket of an additional database, and only for that.
    pub body: Option<RestoredBody>,
}

/// What the caller has found out from the first database about a bucket of an additional one (ADR 16). After the restore, the
/// caller registers the name there.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RestoredBody {
    /// The bucket's tenant from now on.
    pub tenant: TenantId,
    /// Its owner from now on.
    pub owner: AccountId,
    /// Whether the bucket is not in the trash, but has lost its name.
    pub is_nameless: bool,
}

/// See [`crate::DirectoryCatalog::set_versioning`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SetVersioning {
    /// The bucket.
    pub bucket: BucketId,
    /// [`Versioning::Unversioned`] is refused once versioning was enabled.
    pub versioning: Versioning,
}

/// See [`crate::DirectoryCatalog::configure_bucket`].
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

/// See [`crate::DirectoryCatalog::list_buckets`].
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
}

/// See [`crate::DirectoryCatalog::confirm_settings`].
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
