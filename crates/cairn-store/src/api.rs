//! The interface between the S3 layer and the store: [`ObjectStore`], with its request and response types.
//!
//! The contract for implementations and callers:
//!
//! - **One operation is one commit.** Every condition that a result depends on is evaluated in the commit that makes the change
//!   visible: the bucket exists, preconditions hold, the upload is open, a copy's source is unchanged. Operations on one key are
//!   linearizable (invariant 3).
//! - **`Ok` means durable** in two zones, for data and metadata (invariant 1). After [`StoreError::OutcomeUnknown`] the change
//!   may or may not have happened. After any other error, nothing has changed.
//! - **Bodies are verified before they are committed.** The caller wraps the client's data in an [`ObjectBody`], which hashes it
//!   once as the store reads it. At the end the store calls [`ObjectBody::poll_finish`] (or [`finish`](ObjectBodyExt::finish)),
//!   which checks the lengths, digests and signatures from the headers and the trailer. If the body fails, the store discards
//!   what it wrote (rule S) and returns [`StoreError::Body`].
//! - **The store computes no digests** except its own frame checksums. ETags and checksums come from the body or the request.
//! - **Futures may be dropped at any time.** A dropped request commits completely or not at all, and leaves at most orphaned
//!   chunks for the garbage collector.
//! - **The caller authorizes requests**; the store does not. The inputs of that decision ([`AccessKey`], [`Bucket`]) are never
//!   staler than rule R3 allows.
//!
//! Requests identify buckets by [`BucketId`], which is never reused. An authorization for one bucket therefore never applies to a
//! later bucket of the same name.

mod alias;
mod body;
mod content;
mod credentials;
mod multipart;
mod settings;

use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use cairn_types::{
    AccountId, BucketId, BucketName, Checksum, ChecksumAlgorithm, ChecksumType, ETag, ObjectKey, ObjectMetadata, TenantId,
    UploadId, VersionId,
};
use futures::future::BoxFuture;

pub use cairn_catalog::ExpectedVersion;
pub use cairn_types::WriteCondition;
pub use cairn_types::records::{
    BucketConfig, BucketConfigChange, BucketTagsRecord, CorsMethod, CorsRecord, CorsRule, DefaultRetention, Kind, LegalHold,
    LockConfiguration, LockRefusal, ObjectLock, ObjectOwnership, PublicAccessBlock, Quota, Retention, RetentionMode,
    RetentionPeriod, StorageClass, Tags, VersionChange,
};

pub use alias::alias_bucket_id;
pub use body::{BodyFailed, Digests, ObjectBody, ObjectBodyExt};
pub use content::{EncryptedContent, ObjectContent, ObjectReader, OpenObject};
pub use credentials::{AccessKey, CredentialService, LastUse, NewSession, TemporaryCredentials, TokenRefusal};
pub use multipart::{
    CompleteUpload, CopyPart, CreateUpload, ListParts, ListUploads, Part, Upload, UploadName, UploadPage, UploadPart,
    UploadPosition, UploadState,
};
pub use settings::{ChangeStoreSetting, SettingCondition, StoreSettings};

/// The result of a store operation.
pub type StoreResult<T> = Result<T, StoreError>;

/// Objects in buckets. The module's documentation has the contract.
pub trait ObjectStore: Send + Sync + 'static {
    // -- authentication ---------------------------------------------------------------------------------------------------------

    /// Returns an access key; `None` if it is unknown, revoked, expired in catalog time or a role. Every request calls this, so
    /// it should be served from memory, within the staleness limit of rule R3.
    fn access_key<'a>(&'a self, access_key_id: &'a str) -> BoxFuture<'a, StoreResult<Option<Arc<AccessKey>>>>;

    /// Returns the service for roles and temporary credentials; `None` if the store has no master key to issue them with.
    fn credentials(&self) -> Option<&dyn CredentialService> {
        None
    }

    /// Returns a store setting's encoded record, from memory within the limit of rule R3. [`StoreSettings`] has typed methods.
    fn store_setting<'a>(&'a self, kind: Kind, name: &'a str) -> BoxFuture<'a, StoreResult<Option<Bytes>>>;

    /// Sets or deletes a store setting. Errors: [`StoreError::PreconditionFailed`], [`StoreError::UpgradeRequired`].
    fn change_store_setting(&self, request: ChangeStoreSetting) -> BoxFuture<'_, StoreResult<()>>;

    /// Returns the display name of an account of this tenant; `None` if the tenant has no such account. It is not cached.
    fn account_name(&self, tenant: TenantId, account: AccountId) -> BoxFuture<'_, StoreResult<Option<String>>>;

    // -- buckets ----------------------------------------------------------------------------------------------------------------

    /// Returns a bucket by name. Every request calls this, so it should be served from memory, within the limit of rule R3.
    fn bucket<'a>(&'a self, tenant: TenantId, name: &'a str) -> BoxFuture<'a, StoreResult<Option<Arc<Bucket>>>>;

    /// Like [`ObjectStore::bucket`], by id. A bucket in the trash is not returned.
    fn bucket_by_id(&self, bucket: BucketId) -> BoxFuture<'_, StoreResult<Option<Arc<Bucket>>>>;

    /// Creates a bucket. Errors: [`StoreError::BucketExists`].
    fn create_bucket(&self, request: CreateBucket) -> BoxFuture<'_, StoreResult<Arc<Bucket>>>;

    /// Deletes a bucket that has no versions and no delete markers. Open uploads are aborted, as on AWS. Errors:
    /// [`StoreError::NoSuchBucket`], [`StoreError::BucketNotEmpty`].
    fn delete_bucket(&self, bucket: BucketId) -> BoxFuture<'_, StoreResult<()>>;

    /// Waits until every gateway's cache has dropped the buckets that were just deleted. Call it before acknowledging a deletion.
    /// Otherwise the client could recreate the bucket while another gateway still sends its requests to the old one.
    fn wait_for_cache_expiry(&self) -> BoxFuture<'_, ()> {
        Box::pin(std::future::ready(()))
    }

    /// Lists a tenant's buckets by name.
    fn list_buckets(&self, request: ListBuckets) -> BoxFuture<'_, StoreResult<Page<Arc<Bucket>>>>;

    /// A bucket's configuration, read from the catalog. [`Bucket::config`] is the cached copy. Errors:
    /// [`StoreError::NoSuchBucket`].
    fn bucket_config(&self, bucket: BucketId) -> BoxFuture<'_, StoreResult<BucketConfig>>;

    /// Sets or deletes one kind of a bucket's configuration. Errors: [`StoreError::NoSuchBucket`],
    /// [`StoreError::UpgradeRequired`], [`StoreError::PreconditionFailed`].
    fn change_bucket_config(&self, bucket: BucketId, change: BucketConfigChange) -> BoxFuture<'_, StoreResult<()>>;

    /// Sets a bucket's Block Public Access settings; `None` deletes them. Errors: [`StoreError::NoSuchBucket`].
    fn set_public_access_block(&self, bucket: BucketId, block: Option<PublicAccessBlock>) -> BoxFuture<'_, StoreResult<()>>;

    /// Sets a bucket's Object Ownership. Errors: [`StoreError::NoSuchBucket`].
    fn set_object_ownership(&self, bucket: BucketId, ownership: ObjectOwnership) -> BoxFuture<'_, StoreResult<()>>;

    /// Enables Object Lock permanently, or changes its default retention. Errors: [`StoreError::NoSuchBucket`],
    /// [`StoreError::BucketState`] (versioning is not enabled).
    fn set_object_lock(&self, bucket: BucketId, lock: LockConfiguration) -> BoxFuture<'_, StoreResult<()>>;

    /// Sets a bucket's quota. Existing data stays. Errors: [`StoreError::NoSuchBucket`].
    fn set_quota(&self, bucket: BucketId, quota: Quota) -> BoxFuture<'_, StoreResult<()>>;

    /// Enables or suspends versioning. Errors: [`StoreError::NoSuchBucket`], [`StoreError::BucketState`] (it has Object Lock).
    fn set_versioning(&self, bucket: BucketId, versioning: Versioning) -> BoxFuture<'_, StoreResult<()>>;

    // -- objects ----------------------------------------------------------------------------------------------------------------

    /// The service that holds the keys of SSE-S3 and SSE-KMS, if the store has one.
    fn key_service(&self) -> Option<&dyn crate::encryption::KeyService> {
        None
    }

    /// Reads and verifies the whole body, then commits a version. Errors: [`StoreError::NoSuchBucket`],
    /// [`StoreError::PreconditionFailed`], [`StoreError::NoSuchKey`] (see [`WriteCondition`]), [`StoreError::Body`],
    /// [`StoreError::OutOfSpace`], [`StoreError::QuotaExceeded`], [`StoreError::ObjectLock`].
    fn put_object<'a>(&'a self, request: PutObject, body: &'a mut dyn ObjectBody) -> BoxFuture<'a, StoreResult<Written>>;

    /// Opens a version for reading. Errors: [`StoreError::NoSuchBucket`], [`StoreError::NoSuchKey`],
    /// [`StoreError::NoSuchVersion`], [`StoreError::IsDeleteMarker`], [`StoreError::NoSuchPart`].
    fn get_object(&self, request: GetObject) -> BoxFuture<'_, StoreResult<OpenObject>>;

    /// Like [`ObjectStore::get_object`], without the data.
    fn head_object(&self, request: GetObject) -> BoxFuture<'_, StoreResult<ObjectHead>>;

    /// Lists the parts of a version. Errors: those of [`ObjectStore::get_object`].
    fn object_parts(&self, request: ObjectParts) -> BoxFuture<'_, StoreResult<FoundParts>>;

    /// Changes a version's tags, Object Lock or extended attributes. Errors: those of [`ObjectStore::get_object`], and
    /// [`StoreError::ObjectLock`].
    fn change_object(&self, request: ChangeObject) -> BoxFuture<'_, StoreResult<Changed>>;

    /// Deletes a version permanently or adds a delete marker, as S3 prescribes for the bucket's versioning state. A missing key
    /// or version is an error only with a condition. Errors: [`StoreError::NoSuchBucket`], [`StoreError::PreconditionFailed`],
    /// [`StoreError::NoSuchKey`] (with a condition), [`StoreError::ObjectLock`] (with a version id).
    fn delete_object(&self, request: DeleteObject) -> BoxFuture<'_, StoreResult<Deleted>>;

    /// Deletes up to 1,000 objects and returns one result for each, in order. Each may fail independently. After an outer error,
    /// the outcome of all of them is unknown.
    fn delete_objects(
        &self,
        bucket: BucketId,
        targets: Vec<DeleteTarget>,
    ) -> BoxFuture<'_, StoreResult<Vec<StoreResult<Deleted>>>>;

    /// Writes a version that shares another version's data (rule B5). Errors: those of [`ObjectStore::put_object`], and
    /// [`StoreError::SourceChanged`], after which the caller reads the source again.
    fn copy_object(&self, request: CopyObject) -> BoxFuture<'_, StoreResult<Written>>;

    /// Lists current versions in the byte order of their keys, without keys whose newest version is a delete marker. Errors:
    /// [`StoreError::NoSuchBucket`].
    fn list_objects(&self, request: ListObjects) -> BoxFuture<'_, StoreResult<ObjectPage>>;

    /// Lists all versions and delete markers: keys in byte order, the newest version of each key first. Errors:
    /// [`StoreError::NoSuchBucket`].
    fn list_versions(&self, request: ListVersions) -> BoxFuture<'_, StoreResult<VersionPage>>;

    // -- multipart uploads ------------------------------------------------------------------------------------------------------

    /// Starts an upload. Errors: [`StoreError::NoSuchBucket`].
    fn create_upload(&self, request: CreateUpload) -> BoxFuture<'_, StoreResult<UploadId>>;

    /// Returns an open upload. Errors: [`StoreError::NoSuchUpload`].
    fn upload(&self, upload: UploadName) -> BoxFuture<'_, StoreResult<Arc<Upload>>>;

    /// Writes or replaces a part. Errors: [`StoreError::NoSuchUpload`], [`StoreError::Body`], [`StoreError::OutOfSpace`].
    fn upload_part<'a>(&'a self, request: UploadPart, body: &'a mut dyn ObjectBody) -> BoxFuture<'a, StoreResult<Part>>;

    /// Writes or replaces a part that shares a range of a version's data (rule B5). The caller supplies the digests of the range.
    /// Errors: [`StoreError::NoSuchUpload`], [`StoreError::SourceChanged`].
    fn copy_part(&self, request: CopyPart) -> BoxFuture<'_, StoreResult<Part>>;

    /// Lists an upload's parts by part number. Errors: [`StoreError::NoSuchUpload`].
    fn list_parts(&self, request: ListParts) -> BoxFuture<'_, StoreResult<Page<Part>>>;

    /// Returns an upload with all its parts (up to 10,000). For a recently completed upload it returns the version instead, so
    /// that a retried completion gets the same response. Errors: [`StoreError::NoSuchUpload`].
    fn upload_for_completion(&self, upload: UploadName) -> BoxFuture<'_, StoreResult<UploadState>>;

    /// Turns the listed parts into a version, releases the other parts and closes the upload. Errors: those of
    /// [`ObjectStore::put_object`], [`StoreError::NoSuchUpload`], and [`StoreError::PartsChanged`] if a part has another
    /// revision.
    fn complete_upload(&self, request: CompleteUpload) -> BoxFuture<'_, StoreResult<Written>>;

    /// Closes an upload and releases its parts. Errors: [`StoreError::NoSuchUpload`].
    fn abort_upload(&self, upload: UploadName) -> BoxFuture<'_, StoreResult<()>>;

    /// Lists open uploads: keys in byte order, the uploads of each key in the order in which they started. Errors:
    /// [`StoreError::NoSuchBucket`].
    fn list_uploads(&self, request: ListUploads) -> BoxFuture<'_, StoreResult<UploadPage>>;
}

// -- authentication -------------------------------------------------------------------------------------------------------------

/// A secret access key. Its `Debug` output omits the value.
#[derive(Clone)]
pub struct SecretAccessKey(Arc<[u8]>);

/// One permission of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Grant {
    /// The buckets that it covers.
    pub scope: GrantScope,
    /// The access level.
    pub access: Access,
}

/// The buckets that a grant covers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GrantScope {
    /// Every current and future bucket of the key's tenant.
    Tenant,
    /// This bucket, but not a later bucket of the same name.
    Bucket(BucketId),
}

/// An access level. Each includes the previous ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Access {
    /// Read objects, versions and listings.
    Read,
    /// Also write and delete objects, and use multipart uploads.
    Write,
    /// Also create, configure and delete buckets.
    Administer,
}

impl SecretAccessKey {
    /// Wraps a secret.
    #[must_use]
    pub fn new(secret: &str) -> Self {
        Self(secret.as_bytes().into())
    }

    /// The secret, for signing. It must never appear in a log, an error, a metric or a response (invariant 7).
    #[must_use]
    pub fn expose(&self) -> &[u8] {
        &self.0
    }
}

impl fmt::Debug for SecretAccessKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("SecretAccessKey(..)")
    }
}

// -- buckets --------------------------------------------------------------------------------------------------------------------

/// A bucket with its settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Bucket {
    /// The bucket's id, which is never reused.
    pub id: BucketId,
    /// The tenant, within which the name is unique.
    pub tenant: TenantId,
    /// The bucket's name.
    pub name: BucketName,
    /// The account that owns the bucket, and every object in it whose ACL names no other owner.
    pub owner: AccountId,
    /// The owner's display name.
    pub owner_name: Box<str>,
    /// The creation time, in milliseconds since 1970.
    pub created_ms: u64,
    /// The versioning state.
    pub versioning: Versioning,
    /// Its configuration: CORS, tags and every other registered kind. The bucket listing of a sharded store may leave it empty.
    pub config: BucketConfig,
    /// The Block Public Access settings; `None` if they were deleted.
    pub public_access_block: Option<PublicAccessBlock>,
    /// The Object Ownership setting of store format 1. It never enables ACLs; only the record in `config` does.
    pub object_ownership: ObjectOwnership,
    /// The Object Lock configuration; `None` if it is disabled.
    pub lock: Option<LockConfiguration>,
    /// The quota.
    pub quota: Quota,
}

/// A bucket's versioning state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Versioning {
    /// Versioning was never enabled.
    #[default]
    Unversioned,
    /// Every write creates a version.
    Enabled,
    /// Existing versions stay, and writes replace the `null` version.
    Suspended,
}

/// See [`ObjectStore::create_bucket`].
#[derive(Debug, Clone)]
pub struct CreateBucket {
    /// The tenant, within which the name is unique.
    pub tenant: TenantId,
    /// The bucket's name.
    pub name: BucketName,
    /// The owning account.
    pub owner: AccountId,
    /// The initial tags.
    pub tags: Tags,
    /// Further initial configuration, such as an ACL. It is written in the same commit.
    pub config: Vec<BucketConfigChange>,
    /// The initial Object Ownership setting.
    pub object_ownership: ObjectOwnership,
    /// The initial Object Lock configuration, which also enables versioning.
    pub lock: Option<LockConfiguration>,
}

/// See [`ObjectStore::list_buckets`].
#[derive(Debug, Clone)]
pub struct ListBuckets {
    /// The tenant.
    pub tenant: TenantId,
    /// Lists only names with this prefix; empty for all.
    pub prefix: String,
    /// Lists only names after this one.
    pub after: Option<String>,
    /// The maximum number of buckets, at least 1.
    pub limit: u32,
}

/// One page of a listing. Only the limit cuts a page short; anything else is an error (rule R2).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Page<T> {
    /// The entries, in order.
    pub entries: Vec<T>,
    /// Whether more entries follow.
    pub is_truncated: bool,
}

// -- objects --------------------------------------------------------------------------------------------------------------------

/// See [`ObjectStore::put_object`].
#[derive(Debug, Clone)]
pub struct PutObject {
    /// The bucket.
    pub bucket: BucketId,
    /// The object key.
    pub key: ObjectKey,
    /// The headers to store.
    pub metadata: ObjectMetadata,
    /// The tags, sorted by name.
    pub tags: Tags,
    /// The precondition.
    pub condition: WriteCondition,
    /// The Object Lock state. Without an explicit retention, the bucket's default applies.
    pub lock: Option<ObjectLock>,
    /// The storage class. All classes are stored alike.
    pub storage_class: StorageClass,
}

/// A write that was committed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Written {
    /// The new version's id; [`VersionId::Null`] unless versioning is enabled.
    pub version_id: VersionId,
    /// The bucket's versioning state at the commit. S3 returns version ids only if versioning has ever been enabled.
    pub versioning: Versioning,
    /// The commit time, in milliseconds since 1970 (rule T1).
    pub last_modified_ms: u64,
    /// The version's ETag.
    pub etag: ETag,
    /// The version's checksum.
    pub checksum: Option<Checksum>,
}

/// See [`ObjectStore::get_object`] and [`ObjectStore::head_object`].
#[derive(Debug, Clone)]
pub struct GetObject {
    /// The bucket.
    pub bucket: BucketId,
    /// The object key.
    pub key: ObjectKey,
    /// The version; `None` for the current one.
    pub version_id: Option<VersionId>,
    /// Also locates this part (1 to 10,000) and returns it in [`ObjectHead::part`].
    pub part_number: Option<u32>,
}

/// A version's metadata.
#[derive(Debug, Clone)]
pub struct ObjectHead {
    /// The version id.
    pub version_id: VersionId,
    /// The bucket's versioning state. S3 returns version ids only if versioning has ever been enabled.
    pub versioning: Versioning,
    /// The catalog's sequence number. It distinguishes this version from others that had the same key and id ([`SourceVersion`]).
    pub revision: u64,
    /// The commit time, in milliseconds since 1970 (rule T1).
    pub last_modified_ms: u64,
    /// The size in bytes.
    pub length: u64,
    /// The ETag.
    pub etag: ETag,
    /// The checksum.
    pub checksum: Option<Checksum>,
    /// The stored headers.
    pub metadata: ObjectMetadata,
    /// The tags, sorted by name.
    pub tags: Tags,
    /// The Object Lock state.
    pub lock: Option<ObjectLock>,
    /// The requested part.
    pub part: Option<PartExtent>,
    /// The storage class. All classes are stored alike.
    pub storage_class: StorageClass,
}

/// The position of a part in its object. An object from a single PUT has one part, number 1.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartExtent {
    /// The part's byte range in the object.
    pub range: Range<u64>,
    /// The number of parts in the object.
    pub part_count: u32,
    /// The part's own checksum.
    pub checksum: Option<Checksum>,
}

/// See [`ObjectStore::object_parts`].
#[derive(Debug, Clone)]
pub struct ObjectParts {
    /// The bucket.
    pub bucket: BucketId,
    /// The object key.
    pub key: ObjectKey,
    /// The version; `None` for the current one.
    pub version_id: Option<VersionId>,
    /// Lists only higher part numbers; 0 for all.
    pub after: u32,
    /// The maximum number of parts, at least 1.
    pub limit: u32,
}

/// The result of [`ObjectStore::object_parts`].
#[derive(Debug, Clone)]
pub struct FoundParts {
    /// The version.
    pub head: ObjectHead,
    /// The total number of parts; 0 for an object from a single PUT.
    pub part_count: u32,
    /// One page of the parts, in order.
    pub page: Page<ObjectPart>,
}

/// A part of an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObjectPart {
    /// The part number. Parts are numbered from 1 without gaps.
    pub part_number: u32,
    /// The size in bytes.
    pub length: u64,
    /// The part's checksum.
    pub checksum: Option<Checksum>,
}

/// See [`ObjectStore::change_object`].
#[derive(Debug, Clone)]
pub struct ChangeObject {
    /// The bucket.
    pub bucket: BucketId,
    /// The object key.
    pub key: ObjectKey,
    /// The version; `None` for the current one.
    pub version_id: Option<VersionId>,
    /// The change to apply.
    pub change: VersionChange,
    /// If set, the change fails with [`StoreError::SourceChanged`] unless the version is still in this state.
    pub expected: Option<ExpectedVersion>,
}

/// A version that was changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Changed {
    /// The version id.
    pub version_id: VersionId,
    /// The bucket's versioning state.
    pub versioning: Versioning,
}

/// See [`ObjectStore::delete_object`].
#[derive(Debug, Clone)]
pub struct DeleteObject {
    /// The bucket.
    pub bucket: BucketId,
    /// What to delete.
    pub target: DeleteTarget,
}

/// One object to delete.
#[derive(Debug, Clone)]
pub struct DeleteTarget {
    /// The object key.
    pub key: ObjectKey,
    /// The version to delete permanently; `None` to delete as the bucket's versioning state prescribes.
    pub version_id: Option<VersionId>,
    /// The precondition.
    pub condition: WriteCondition,
    /// Whether to bypass a retention in governance mode.
    pub bypasses_governance: bool,
}

/// The result of a deletion.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Deleted {
    /// The removed version or the new delete marker; `None` if the bucket was never versioned.
    pub version_id: Option<VersionId>,
    /// Whether that id belongs to a delete marker.
    pub is_delete_marker: bool,
}

/// The source of a copy, as [`ObjectStore::get_object`] described it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SourceVersion {
    /// The bucket.
    pub bucket: BucketId,
    /// The object key.
    pub key: ObjectKey,
    /// The version id.
    pub version_id: VersionId,
    /// The version's [`ObjectHead::revision`], which detects a replacement under the same id.
    pub revision: u64,
}

/// See [`ObjectStore::copy_object`].
#[derive(Debug, Clone)]
pub struct CopyObject {
    /// The source, which may have the same key as the destination.
    pub source: SourceVersion,
    /// The destination bucket.
    pub bucket: BucketId,
    /// The destination key.
    pub key: ObjectKey,
    /// The headers to store: the source's, or new ones.
    pub metadata: ObjectMetadata,
    /// The tags, sorted by name: the source's, or new ones.
    pub tags: Tags,
    /// The checksum: the source's, or one that the caller computed.
    pub checksum: Option<Checksum>,
    /// The precondition on the destination.
    pub condition: WriteCondition,
    /// The Object Lock state, as for a PUT. The source's lock is never copied, as on AWS.
    pub lock: Option<ObjectLock>,
    /// The storage class. All classes are stored alike.
    pub storage_class: StorageClass,
}

// -- listings -------------------------------------------------------------------------------------------------------------------

/// The position after which a listing resumes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ListPosition {
    /// After this string, which need not be an existing key.
    Key(String),
    /// After every key with this prefix. It skips a common prefix with one seek.
    Prefix(String),
}

/// See [`ObjectStore::list_objects`].
#[derive(Debug, Clone)]
pub struct ListObjects {
    /// The bucket.
    pub bucket: BucketId,
    /// Lists only keys with this prefix; empty for all.
    pub prefix: String,
    /// Keys that contain the delimiter after the prefix are rolled up into common prefixes. `None` for a flat listing; never
    /// empty.
    pub delimiter: Option<String>,
    /// The position after which to resume.
    pub after: Option<ListPosition>,
    /// The maximum number of objects and common prefixes, at least 1.
    pub limit: u32,
}

/// A page of [`ObjectStore::list_objects`]. The next page resumes after the last entry.
pub type ObjectPage = Page<ListEntry<ObjectSummary>>;

/// One entry of a listing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ListEntry<T> {
    /// A key, version or upload.
    Item(T),
    /// A common prefix.
    Prefix(String),
}

/// An object in a listing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObjectSummary {
    /// The object key.
    pub key: ObjectKey,
    /// The commit time, in milliseconds since 1970.
    pub last_modified_ms: u64,
    /// The size in bytes.
    pub length: u64,
    /// The ETag.
    pub etag: ETag,
    /// The algorithm and type of the checksum.
    pub checksum: Option<(ChecksumAlgorithm, ChecksumType)>,
    /// The storage class.
    pub storage_class: StorageClass,
}

/// The position after which a listing of versions resumes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum VersionPosition {
    /// After a key or common prefix.
    Name(ListPosition),
    /// After this version of this key.
    Version(ObjectKey, VersionId),
}

/// See [`ObjectStore::list_versions`].
#[derive(Debug, Clone)]
pub struct ListVersions {
    /// The bucket.
    pub bucket: BucketId,
    /// See [`ListObjects::prefix`].
    pub prefix: String,
    /// See [`ListObjects::delimiter`].
    pub delimiter: Option<String>,
    /// The position after which to resume.
    pub after: Option<VersionPosition>,
    /// The maximum number of entries, at least 1.
    pub limit: u32,
}

/// A page of [`ObjectStore::list_versions`].
pub type VersionPage = Page<ListEntry<VersionSummary>>;

/// A version or delete marker in a listing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VersionSummary {
    /// The object key.
    pub key: ObjectKey,
    /// The version id.
    pub version_id: VersionId,
    /// Whether it is the key's newest version.
    pub is_latest: bool,
    /// The commit time, in milliseconds since 1970.
    pub last_modified_ms: u64,
    /// The size, ETag and checksum; `None` for a delete marker.
    pub object: Option<VersionContent>,
}

/// The listed fields that a version has and a delete marker lacks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VersionContent {
    /// The size in bytes.
    pub length: u64,
    /// The ETag.
    pub etag: ETag,
    /// The algorithm and type of the checksum.
    pub checksum: Option<(ChecksumAlgorithm, ChecksumType)>,
    /// The storage class.
    pub storage_class: StorageClass,
}

// -- errors ---------------------------------------------------------------------------------------------------------------------

/// Why an operation failed. Except after [`StoreError::OutcomeUnknown`], nothing has changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// The bucket does not exist.
    #[error("the bucket does not exist")]
    NoSuchBucket,
    /// The name is taken.
    #[error("the bucket already exists and belongs to account {owner}")]
    BucketExists {
        /// The bucket's owner.
        owner: AccountId,
    },
    /// The bucket holds versions or delete markers.
    #[error("the bucket is not empty")]
    BucketNotEmpty,
    /// The key has no current version.
    #[error("the key does not exist")]
    NoSuchKey,
    /// The key has no such version.
    #[error("the version does not exist")]
    NoSuchVersion,
    /// The requested version, or the current one, is a delete marker.
    #[error("the version is a delete marker")]
    IsDeleteMarker {
        /// The delete marker's version id.
        version_id: VersionId,
        /// When the delete marker was created, in milliseconds since 1970.
        last_modified_ms: u64,
    },
    /// The object has no part of that number.
    #[error("the object has no such part")]
    NoSuchPart,
    /// There is no such open upload.
    #[error("the upload does not exist")]
    NoSuchUpload,
    /// The [`WriteCondition`] is false.
    #[error("the precondition failed")]
    PreconditionFailed,
    /// A write that must not overwrite would replace a version.
    #[error("the write would overwrite an object")]
    OverwriteForbidden,
    /// The source of a copy was replaced or deleted. Read it again.
    #[error("the source of the copy has changed")]
    SourceChanged,
    /// A part was replaced. List the parts again.
    #[error("the parts have changed")]
    PartsChanged,
    /// The body failed. The caller that supplied it has the cause.
    #[error(transparent)]
    Body(#[from] BodyFailed),
    /// Fewer than two zones have free space for the data.
    #[error("no space left")]
    OutOfSpace,
    /// The operation would exceed a quota.
    #[error("the quota is exceeded")]
    QuotaExceeded,
    /// Object Lock forbids the operation.
    #[error(transparent)]
    ObjectLock(#[from] LockRefusal),
    /// An encryption key cannot be used.
    #[error(transparent)]
    Key(crate::encryption::KeyRefusal),
    /// The bucket's settings forbid the operation. The text is for the client.
    #[error("{0}")]
    BucketState(&'static str),
    /// The request uses a feature that the store's format does not allow yet (U1).
    #[error("{} needs store format {}: an administrator must run `cairn admin upgrade finalize` first", .0.name, .0.since)]
    UpgradeRequired(Kind),
    /// The store is overloaded. Retry later.
    #[error("too busy: {0}")]
    Busy(String),
    /// The store has no quorum, or is starting or stopping. Retry later. The text goes to the log and the client, so it holds no
    /// secrets and no paths.
    #[error("unavailable: {0}")]
    Unavailable(String),
    /// The change may or may not have been made.
    #[error("the outcome is unknown: {0}")]
    OutcomeUnknown(String),
    /// No zone has an intact copy of the data.
    #[error("corrupt data: {0}")]
    Corrupt(String),
    /// A bug or an inconsistency in the store. The text is for the log.
    #[error("internal error: {0}")]
    Internal(String),
}
