//! The interface between the S3 layer and the store: [`ObjectStore`], with its request and response types. Those that
//! pass through the store unchanged are the catalog's own.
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
//! - **A write computes no digests** except its own frame checksums. ETags and checksums come from the body or the request.
//! - **Futures may be dropped at any time.** A dropped request commits completely or not at all, and leaves at most orphaned
//!   chunks for the garbage collector.
//! - **Every change has an [`Author`].** A wrapper passes on the one that it was given.
//! - **The caller authorizes requests**; the store does not. The inputs of that decision ([`AccessKey`], [`Bucket`]) are never
//!   staler than rule R3 allows.
//!
//! Requests identify buckets by [`BucketId`], which is never reused. An authorization for one bucket therefore never applies to a
//! later bucket of the same name.

mod credentials;
mod refusal;
mod settings;
mod update;

use std::sync::Arc;

use bytes::Bytes;
use cairn_types::{AccountId, BucketId, TenantId, UploadId};
use futures::future::BoxFuture;

use crate::encryption::KeyService;

pub use crate::author::Author;
pub use crate::model::*;
pub use credentials::CredentialService;
pub use refusal::too_many_uploads;
pub use settings::StoreSettings;
pub use update::{retry_on_conflict, unless_conflict, update_bucket};

/// Objects in buckets. The module's documentation has the contract.
pub trait ObjectStore: Send + Sync + 'static {
    // -- authentication ---------------------------------------------------------------------------------------------------------

    /// Returns an access key; `None` if it is unknown, revoked, expired in catalog time or a role. Every request calls this, so
    /// it should be served from memory, within the staleness limit of rule R3.
    fn access_key<'a>(&'a self, access_key_id: &'a str) -> BoxFuture<'a, StoreResult<Option<Arc<AccessKey>>>>;

    /// Returns the service for roles and temporary credentials.
    fn credentials(&self) -> &dyn CredentialService;

    /// Returns a store setting's encoded record, from memory within the limit of rule R3. [`StoreSettings`] has typed methods.
    fn store_setting<'a>(&'a self, kind: Kind, name: &'a str) -> BoxFuture<'a, StoreResult<Option<Bytes>>>;

    /// Sets or deletes a store setting. Errors: [`StoreError::PreconditionFailed`], [`StoreError::UpgradeRequired`].
    fn change_store_setting<'a>(&'a self, author: &'a Author, request: ChangeStoreSetting) -> BoxFuture<'a, StoreResult<()>>;

    /// Returns the display name of an account of this tenant; `None` if the tenant has no such account. It is not cached.
    fn account_name(&self, tenant: TenantId, account: AccountId) -> BoxFuture<'_, StoreResult<Option<String>>>;

    // -- buckets ----------------------------------------------------------------------------------------------------------------

    /// Returns a bucket by name. Every request calls this, so it should be served from memory, within the limit of rule R3.
    fn bucket<'a>(&'a self, tenant: TenantId, name: &'a str) -> BoxFuture<'a, StoreResult<Option<Arc<Bucket>>>>;

    /// Like [`ObjectStore::bucket`], by id. A bucket in the trash is not returned.
    fn bucket_by_id(&self, bucket: BucketId) -> BoxFuture<'_, StoreResult<Option<Arc<Bucket>>>>;

    /// Creates a bucket. Errors: [`StoreError::BucketExists`].
    fn create_bucket<'a>(&'a self, author: &'a Author, request: CreateBucket) -> BoxFuture<'a, StoreResult<Arc<Bucket>>>;

    /// Deletes a bucket that has no versions and no delete markers. Open uploads are aborted, as on AWS. Errors:
    /// [`StoreError::NoSuchBucket`], [`StoreError::BucketNotEmpty`].
    fn delete_bucket<'a>(&'a self, author: &'a Author, bucket: BucketId) -> BoxFuture<'a, StoreResult<()>>;

    /// Waits until every gateway's cache has dropped the buckets that were just deleted. Call it before acknowledging a deletion.
    /// Otherwise the client could recreate the bucket while another gateway still sends its requests to the old one.
    fn wait_for_cache_expiry(&self) -> BoxFuture<'_, ()>;

    /// Lists a tenant's buckets by name.
    fn list_buckets(&self, request: ListBuckets) -> BoxFuture<'_, StoreResult<Page<Arc<Bucket>>>>;

    /// A bucket's configuration, read from the catalog. [`Bucket::config`] is the cached copy. Errors:
    /// [`StoreError::NoSuchBucket`].
    fn bucket_config(&self, bucket: BucketId) -> BoxFuture<'_, StoreResult<BucketConfig>> {
        Box::pin(async move { Ok(self.current_bucket(bucket).await?.config) })
    }

    /// Reads a bucket from its catalog database, even if it is in the trash. Errors: [`StoreError::NoSuchBucket`].
    fn current_bucket(&self, bucket: BucketId) -> BoxFuture<'_, StoreResult<Bucket>>;

    /// Changes one of a bucket's settings. The next five methods are shorthands, and list the errors.
    fn configure_bucket<'a>(
        &'a self,
        author: &'a Author,
        bucket: BucketId,
        setting: BucketSetting,
    ) -> BoxFuture<'a, StoreResult<()>>;

    /// Sets or deletes one kind of a bucket's configuration. Errors: [`StoreError::NoSuchBucket`],
    /// [`StoreError::UpgradeRequired`], [`StoreError::PreconditionFailed`].
    fn change_bucket_config<'a>(
        &'a self,
        author: &'a Author,
        bucket: BucketId,
        change: BucketConfigChange,
    ) -> BoxFuture<'a, StoreResult<()>> {
        self.configure_bucket(author, bucket, BucketSetting::Config(change))
    }

    /// Sets a bucket's Block Public Access settings; `None` deletes them. Errors: [`StoreError::NoSuchBucket`].
    fn set_public_access_block<'a>(
        &'a self,
        author: &'a Author,
        bucket: BucketId,
        block: Option<PublicAccessBlock>,
    ) -> BoxFuture<'a, StoreResult<()>> {
        self.configure_bucket(author, bucket, BucketSetting::PublicAccessBlock(block))
    }

    /// Enables Object Lock permanently, or changes its default retention. Errors: [`StoreError::NoSuchBucket`],
    /// [`StoreError::BucketState`] (versioning is not enabled).
    fn set_object_lock<'a>(
        &'a self,
        author: &'a Author,
        bucket: BucketId,
        lock: LockConfiguration,
    ) -> BoxFuture<'a, StoreResult<()>> {
        self.configure_bucket(author, bucket, BucketSetting::ObjectLock(lock))
    }

    /// Sets a bucket's quota. Existing data stays. Errors: [`StoreError::NoSuchBucket`].
    fn set_quota<'a>(&'a self, author: &'a Author, bucket: BucketId, quota: Quota) -> BoxFuture<'a, StoreResult<()>> {
        self.configure_bucket(author, bucket, BucketSetting::Quota(quota))
    }

    /// Enables or suspends versioning. Errors: [`StoreError::NoSuchBucket`], [`StoreError::BucketState`] (it has Object Lock).
    fn set_versioning<'a>(
        &'a self,
        author: &'a Author,
        bucket: BucketId,
        versioning: Versioning,
    ) -> BoxFuture<'a, StoreResult<()>>;

    // -- objects ----------------------------------------------------------------------------------------------------------------

    /// The service that holds the keys of SSE-S3 and SSE-KMS.
    fn key_service(&self) -> &dyn KeyService;

    /// Reads and verifies the whole body, then commits a version. Errors: [`StoreError::NoSuchBucket`],
    /// [`StoreError::PreconditionFailed`], [`StoreError::NoSuchKey`] (see [`WriteCondition`]), [`StoreError::Body`],
    /// [`StoreError::OutOfSpace`], [`StoreError::QuotaExceeded`], [`StoreError::ObjectLock`].
    fn put_object<'a>(
        &'a self,
        author: &'a Author,
        request: PutObject,
        body: &'a mut dyn ObjectBody,
    ) -> BoxFuture<'a, StoreResult<Written>>;

    /// Opens a version for reading. Errors: [`StoreError::NoSuchBucket`], [`StoreError::NoSuchKey`],
    /// [`StoreError::NoSuchVersion`], [`StoreError::IsDeleteMarker`], [`StoreError::NoSuchPart`].
    fn get_object(&self, request: GetObject) -> BoxFuture<'_, StoreResult<OpenObject>>;

    /// Like [`ObjectStore::get_object`], for a caller that is already authorized and expects to read a range. The store may start
    /// that read during the lookup. The caller can still read another range, or none.
    fn download_object<'a>(&'a self, request: GetObject, expected: ExpectedRange<'a>) -> BoxFuture<'a, StoreResult<OpenObject>>;

    /// Like [`ObjectStore::get_object`], without the data.
    fn head_object(&self, request: GetObject) -> BoxFuture<'_, StoreResult<ObjectHead>>;

    /// Lists the parts of a version. Errors: those of [`ObjectStore::get_object`].
    fn object_parts(&self, request: ObjectParts) -> BoxFuture<'_, StoreResult<FoundParts>>;

    /// Changes a version's tags, Object Lock or extended attributes. Errors: those of [`ObjectStore::get_object`], and
    /// [`StoreError::ObjectLock`].
    fn change_object<'a>(&'a self, author: &'a Author, request: ChangeVersion) -> BoxFuture<'a, StoreResult<Changed>>;

    /// Deletes a version permanently or adds a delete marker, as S3 prescribes for the bucket's versioning state. A missing key
    /// or version is an error only with a condition. Errors: [`StoreError::NoSuchBucket`], [`StoreError::PreconditionFailed`],
    /// [`StoreError::NoSuchKey`] (with a condition), [`StoreError::ObjectLock`] (with a version id).
    fn delete_object<'a>(&'a self, author: &'a Author, request: DeleteVersion) -> BoxFuture<'a, StoreResult<Deleted>>;

    /// Deletes up to 1,000 objects and returns one result for each, in order. Each may fail independently. After an outer error,
    /// the outcome of all of them is unknown.
    fn delete_objects<'a>(
        &'a self,
        author: &'a Author,
        bucket: BucketId,
        targets: Vec<DeleteTarget>,
    ) -> BoxFuture<'a, StoreResult<Vec<StoreResult<Deleted>>>>;

    /// Writes a version that shares another version's data (rule B5). Errors: those of [`ObjectStore::put_object`], and
    /// [`StoreError::SourceChanged`], after which the caller reads the source again.
    fn copy_object<'a>(&'a self, author: &'a Author, request: CopyObject) -> BoxFuture<'a, StoreResult<Written>>;

    /// Lists current versions in the byte order of their keys, without keys whose newest version is a delete marker. Errors:
    /// [`StoreError::NoSuchBucket`].
    fn list_objects(&self, request: ListObjects) -> BoxFuture<'_, StoreResult<ObjectPage>>;

    /// Lists all versions and delete markers: keys in byte order, the newest version of each key first. Errors:
    /// [`StoreError::NoSuchBucket`].
    fn list_versions(&self, request: ListVersions) -> BoxFuture<'_, StoreResult<VersionPage>>;

    // -- multipart uploads ------------------------------------------------------------------------------------------------------

    /// Starts an upload. Errors: [`StoreError::NoSuchBucket`].
    fn create_upload<'a>(&'a self, author: &'a Author, request: CreateUpload) -> BoxFuture<'a, StoreResult<UploadId>>;

    /// Returns an open upload. Errors: [`StoreError::NoSuchUpload`].
    fn upload(&self, upload: UploadName) -> BoxFuture<'_, StoreResult<FoundUpload>>;

    /// Writes or replaces a part. Errors: [`StoreError::NoSuchUpload`], [`StoreError::Body`], [`StoreError::OutOfSpace`].
    fn upload_part<'a>(
        &'a self,
        author: &'a Author,
        request: UploadPart,
        body: &'a mut dyn ObjectBody,
    ) -> BoxFuture<'a, StoreResult<FoundUploadPart>>;

    /// Writes or replaces a part that shares a range of a version's data (rule B5). The caller supplies the digests of the range.
    /// Errors: [`StoreError::NoSuchUpload`], [`StoreError::SourceChanged`].
    fn copy_part<'a>(&'a self, author: &'a Author, request: CopyPart) -> BoxFuture<'a, StoreResult<FoundUploadPart>>;

    /// Lists an upload's parts by part number. Errors: [`StoreError::NoSuchUpload`].
    fn list_parts(&self, request: ListParts) -> BoxFuture<'_, StoreResult<Page<FoundUploadPart>>>;

    /// Returns an upload with all its parts (up to 10,000). For a recently completed upload it returns the version instead, so
    /// that a retried completion gets the same response. Errors: [`StoreError::NoSuchUpload`].
    fn upload_for_completion(&self, upload: UploadName) -> BoxFuture<'_, StoreResult<UploadState>>;

    /// Turns the listed parts into a version, releases the other parts and closes the upload. Errors: those of
    /// [`ObjectStore::put_object`], [`StoreError::NoSuchUpload`], and [`StoreError::PartsChanged`] if a part has another
    /// sequence number.
    fn complete_upload<'a>(&'a self, author: &'a Author, request: CompleteUpload) -> BoxFuture<'a, StoreResult<Written>>;

    /// Closes an upload and releases its parts. Errors: [`StoreError::NoSuchUpload`].
    fn abort_upload<'a>(&'a self, author: &'a Author, upload: UploadName) -> BoxFuture<'a, StoreResult<()>>;

    /// Lists open uploads: keys in byte order, the uploads of each key in the order in which they started. Errors:
    /// [`StoreError::NoSuchBucket`].
    fn list_uploads(&self, request: ListUploads) -> BoxFuture<'_, StoreResult<UploadPage>>;
}
