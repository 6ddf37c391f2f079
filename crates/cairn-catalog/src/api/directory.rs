//! Tenants, accounts, access keys, buckets.

use bytes::Bytes;
use cairn_types::records::{
    AccessKeyRecord, AccountRecord, BucketConfig, BucketConfigChange, BucketRecord, Grant, LockConfiguration, ObjectOwnership,
    PublicAccessBlock, Quota, Tags, TenantName, TenantRecord, UsageRecord, Versioning,
};
use cairn_types::{AccountId, BucketId, BucketName, CatalogTime, TenantId};

use crate::{CatalogFuture, Page};

/// Tenants, accounts, access keys and buckets.
pub trait DirectoryCatalog {
    /// A counter that rises with every change to a tenant, account, access key or bucket setting. A cached value is valid while the
    /// epoch is unchanged (R3).
    fn settings_epoch(&self) -> CatalogFuture<'_, u64>;

    /// The settings epoch, confirmed at `since` or later (R3). A backend that learns it from heartbeats responds from memory, so a
    /// caller that has changed a setting passes the time of that change.
    fn confirm_settings(&self, since: tokio::time::Instant) -> CatalogFuture<'_, ConfirmedSettings>;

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

    /// Creates an account. Errors: `NotFound` (the tenant), `Exists`.
    fn create_account(&self, request: CreateAccount) -> CatalogFuture<'_, FoundAccount>;
    /// Deletes an account that has no keys and no buckets. Errors: `NotFound`, `InUse`.
    fn delete_account(&self, account: AccountId) -> CatalogFuture<'_, ()>;
    /// Returns an account.
    fn account(&self, account: AccountId) -> CatalogFuture<'_, Option<FoundAccount>>;
    /// Lists accounts by id.
    fn list_accounts(&self, request: ListAfter<AccountId>) -> CatalogFuture<'_, Page<FoundAccount>>;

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

    /// Creates a bucket. Errors: `NotFound` (tenant or account), `BucketExists`, `QuotaExceeded` (the tenant's bucket limit).
    fn create_bucket(&self, request: CreateBucket) -> CatalogFuture<'_, FoundBucket>;
    /// Deletes a bucket that has no versions and no delete markers. Errors: `BucketNotEmpty`.
    fn delete_bucket(&self, request: DeleteBucket) -> CatalogFuture<'_, ()>;
    /// Moves a bucket to the trash with its contents; idempotent. Its name becomes free, and it accepts no writes or deletes. Errors:
    /// `ObjectLock` if it is not empty and a retention period or legal hold may still apply (K3).
    fn trash_bucket(&self, bucket: BucketId) -> CatalogFuture<'_, FoundBucket>;
    /// Ends a bucket's time in the trash. It can no longer be restored, so its contents may be deleted. Errors: `NotFound`.
    fn give_up_bucket(&self, bucket: BucketId) -> CatalogFuture<'_, ()>;
    /// Restores a bucket from the trash. Errors: `NotFound` (not in the trash, being purged, or its tenant is gone), `BucketExists`.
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
}

/// See [`crate::DirectoryCatalog::create_tenant`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CreateTenant {
    /// Its name.
    pub name: TenantName,
    /// The identity behind the name.
    pub uid: Option<String>,
}

/// See [`crate::DirectoryCatalog::adopt_tenant`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AdoptTenant {
    /// Which.
    pub tenant: TenantId,
    /// The new identity behind its name.
    pub uid: Option<String>,
}

/// See [`crate::DirectoryCatalog::limit_tenant`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LimitTenant {
    /// Which.
    pub tenant: TenantId,
    /// How many buckets it may have; as many as it likes where this is not given.
    pub buckets_max: Option<u64>,
}

/// A tenant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FoundTenant {
    /// Its id.
    pub id: TenantId,
    /// The rest.
    pub record: TenantRecord,
}

/// See [`crate::DirectoryCatalog::create_account`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CreateAccount {
    /// Its id: random, or another store's.
    pub id: AccountId,
    /// Its tenant.
    pub tenant: TenantId,
    /// Its name for people.
    pub name: String,
}

/// An account.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FoundAccount {
    /// Its id.
    pub id: AccountId,
    /// The rest.
    pub record: AccountRecord,
}

/// See [`crate::DirectoryCatalog::create_access_key`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CreateAccessKey {
    /// The public half, 1 to 128 characters that are visible in ASCII.
    pub access_key_id: String,
    /// Who it acts for; its tenant is the key's.
    pub account: AccountId,
    /// The secret half, encrypted (K1).
    pub sealed_secret: Bytes,
    /// What it opens.
    pub grants: Vec<Grant>,
    /// From then on it opens nothing.
    pub expires: Option<CatalogTime>,
    /// For people.
    pub description: String,
}

/// See [`crate::DirectoryCatalog::update_access_key`]. What is `None` stays.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UpdateAccessKey {
    /// Which.
    pub access_key_id: String,
    /// What it opens.
    pub grants: Option<Vec<Grant>>,
    /// Whether it opens anything.
    pub enabled: Option<bool>,
    /// From when on it opens nothing, or never.
    pub expires: Option<Option<CatalogTime>>,
    /// The secret half, encrypted anew (rotation of the master key, K1).
    pub sealed_secret: Option<Bytes>,
}

/// An access key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FoundAccessKey {
    /// The public half.
    pub access_key_id: String,
    /// The rest.
    pub record: AccessKeyRecord,
    /// Its account's name for people.
    pub account_name: String,
}

/// Names an access key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AccessKeyName {
    /// The public half.
    pub access_key_id: String,
}

/// See [`crate::DirectoryCatalog::list_access_keys`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListAccessKeys {
    /// Only of this account.
    pub account: Option<AccountId>,
    /// Only ids behind this one.
    pub after: Option<String>,
    /// At most so many.
    pub limit: u32,
}

/// See [`crate::DirectoryCatalog::list_tenants`] and [`crate::DirectoryCatalog::list_accounts`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListAfter<Id> {
    /// Only ids behind this one.
    pub after: Option<Id>,
    /// At most so many.
    pub limit: u32,
}

/// See [`crate::DirectoryCatalog::create_bucket`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CreateBucket {
    /// The scope of its name.
    pub tenant: TenantId,
    /// Its name.
    pub name: BucketName,
    /// Who will own it.
    pub owner: AccountId,
    /// Whether it keeps versions from the start.
    pub versioning: Versioning,
    /// Its tags from the start.
    pub tags: Tags,
    /// What its ownership controls say from the start.
    pub object_ownership: ObjectOwnership,
    /// Object Lock from the start: only where it keeps versions.
    pub lock: Option<LockConfiguration>,
    /// What of it stands in this catalog.
    pub part: BucketPart,
}

/// What of a bucket stands in one of a store's several catalogs (ADR 16). Its name and its body are made by two commits, the body first; with its name it is there.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum BucketPart {
    /// All of it: the store has one catalog, or this is the first.
    #[default]
    Whole,
    /// Its settings and what is in it, in the catalog of this number, which knows neither tenants nor accounts.
    Body(usize),
    /// Its name, in the first catalog, which judges tenant and account. The rest stands where this id says.
    Name(BucketId),
}

/// See [`crate::DirectoryCatalog::delete_bucket`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DeleteBucket {
    /// Which.
    pub bucket: BucketId,
    /// Whether open uploads keep it, or are aborted with it (as AWS does).
    pub abort_uploads: bool,
}

/// See [`crate::DirectoryCatalog::restore_bucket`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestoreBucket {
    /// Which.
    pub bucket: BucketId,
    /// Its name from now on; `None` for the one that it had.
    pub name: Option<BucketName>,
}

/// See [`crate::DirectoryCatalog::set_versioning`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SetVersioning {
    /// Where.
    pub bucket: BucketId,
    /// [`Versioning::Unversioned`] is refused once versioning was enabled.
    pub versioning: Versioning,
}

/// See [`crate::DirectoryCatalog::configure_bucket`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigureBucket {
    /// Where.
    pub bucket: BucketId,
    /// What to set.
    pub setting: BucketSetting,
}

/// The size limit of one kind of bucket configuration, encoded.
pub const BUCKET_CONFIG_LENGTH_MAX: usize = 1024 * 1024;

/// A setting of a bucket. All but `Config` are part of the bucket's record, which every commit in the bucket reads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BucketSetting {
    /// One kind of its configuration, of at most [`BUCKET_CONFIG_LENGTH_MAX`] bytes.
    Config(BucketConfigChange),
    /// What of public access it is told to block; `None` where that is deleted.
    PublicAccessBlock(Option<PublicAccessBlock>),
    /// What its ownership controls say.
    ObjectOwnership(ObjectOwnership),
    /// Its Object Lock, which no bucket loses again.
    ObjectLock(LockConfiguration),
    /// What it may hold.
    Quota(Quota),
}

/// A bucket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FoundBucket {
    /// Its id; never used again.
    pub id: BucketId,
    /// The rest.
    pub record: BucketRecord,
    /// Its configuration: CORS, tags and every other registered kind.
    pub config: BucketConfig,
    /// Its owner's name for people.
    pub owner_name: String,
}

/// See [`crate::DirectoryCatalog::list_buckets`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListBuckets {
    /// Whose.
    pub tenant: TenantId,
    /// Only names that start so; empty for all.
    pub prefix: String,
    /// Only names behind this one.
    pub after: Option<String>,
    /// At most so many.
    pub limit: u32,
}

/// See [`crate::DirectoryCatalog::confirm_settings`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ConfirmedSettings {
    /// The epoch of settings.
    pub epoch: u64,
    /// When it was still that, at least: the catalog was asked then. One second later it is not to be relied upon any more (R3).
    pub confirmed: tokio::time::Instant,
    /// Catalog time then, or a little later.
    pub time: CatalogTime,
}
