//! Versions: put, get, copy, delete.

use bytes::Bytes;
use cairn_types::records::{
    BlobContent, BlobRecord, Extent, ManifestId, ObjectLock, PartSpan, StorageClass, Tags, VersionChange, VersionRecord,
    Versioning,
};
use cairn_types::{BlobId, BucketId, Checksum, ETag, ObjectKey, ObjectMetadata, SessionId, VersionId, WallTime};

use crate::{CatalogFuture, CatalogResult, ListObjects, ListVersions, ObjectPage, VersionPage};

/// Object versions and their listings.
pub trait ObjectCatalog {
    /// Writes a new current version. It replaces the key's `null` version unless versioning is enabled. Errors:
    /// [`crate::CatalogError::PreconditionFailed`], [`crate::CatalogError::NoSuchKey`] (see [`WriteCondition`]).
    fn put_version(&self, request: PutVersion) -> CatalogFuture<'_, Written>;

    /// Writes a version that shares the data of another (B5). Errors: those of `put_version`, and `SourceChanged`.
    fn copy_version(&self, request: CopyVersion) -> CatalogFuture<'_, Written>;

    /// Returns a version and, on request, the locations of its data. A GET of a single-part object needs no other catalog read.
    /// Errors: `NoSuchKey`, `NoSuchVersion`, `IsDeleteMarker`, `NoSuchPart`.
    fn get_version(&self, request: GetVersion) -> CatalogFuture<'_, FoundVersion>;

    /// Whether the version still exists with this content. If so, its blobs are not pending deletion (S4).
    fn version_exists(&self, version: SourceVersion) -> CatalogFuture<'_, bool>;

    /// Changes a version's tags, Object Lock or extended attributes. Errors: those of `get_version`, and `ObjectLock`.
    fn change_version(&self, request: ChangeVersion) -> CatalogFuture<'_, Changed>;

    /// Deletes a version permanently or adds a delete marker, as S3 prescribes for the bucket's versioning state. A missing key is an
    /// error only with a condition. Errors: `PreconditionFailed`, `NoSuchKey`, `ObjectLock` (with a version id, K3).
    fn delete_version(&self, request: DeleteVersion) -> CatalogFuture<'_, Deleted>;

    /// Deletes several versions and returns one result for each, in order. All that succeed share one commit.
    fn delete_versions(&self, request: DeleteVersions) -> CatalogFuture<'_, Vec<CatalogResult<Deleted>>>;

    /// Lists current versions in the byte order of their keys, without keys whose newest version is a delete marker. A common prefix
    /// costs one seek, however many keys it covers.
    fn list_objects(&self, request: ListObjects) -> CatalogFuture<'_, ObjectPage>;

    /// Lists all versions and delete markers: keys in byte order, the newest version of each key first.
    fn list_versions(&self, request: ListVersions) -> CatalogFuture<'_, VersionPage>;
}

/// Under which condition a write takes effect. What counts is the key's current version, and a delete marker counts as absent (AWS,
/// "How to prevent object overwrites with conditional writes").
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum WriteCondition {
    /// Always.
    #[default]
    None,
    /// The key is absent, else [`crate::CatalogError::PreconditionFailed`] (`If-None-Match: *`).
    Absent,
    /// The key is present, else [`crate::CatalogError::NoSuchKey`] (`If-Match: *`).
    Present,
    /// The current version's entity tag is one of these, else [`crate::CatalogError::PreconditionFailed`]; absent:
    /// [`crate::CatalogError::NoSuchKey`] (`If-Match`).
    Matches(Vec<ETag>),
}

/// The bytes of a version or part.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NewContent {
    /// Up to [`crate::Limits::inline_length_max`] bytes that the catalog itself keeps. Empty for an empty object.
    Inline(Bytes),
    /// Blobs that this session has written, one after the other; each is used whole and committed by this request.
    Blobs(Vec<NewBlob>),
}

/// A blob to commit: it becomes known to the catalog with this request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewBlob {
    /// Its name; of the request's session.
    pub id: BlobId,
    /// Its chunks, and which zones have confirmed them. Places of other than current incarnations are dropped (B3).
    pub content: BlobContent,
}

/// What a version has beside its bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VersionAttributes {
    /// The entity tag.
    pub etag: ETag,
    /// The checksum to keep.
    pub checksum: Option<Checksum>,
    /// The headers to keep.
    pub metadata: ObjectMetadata,
    /// The tags to keep, in the order of their names.
    pub tags: Tags,
    /// The storage class.
    pub storage_class: StorageClass,
    /// How it is locked. For a retention that is not named the bucket's default counts.
    pub lock: Option<ObjectLock>,
}

/// See [`crate::ObjectCatalog::put_version`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PutVersion {
    /// Whose commit this is (S2).
    pub session: SessionId,
    /// Where.
    pub bucket: BucketId,
    /// Under which key.
    pub key: ObjectKey,
    /// The bytes.
    pub content: NewContent,
    /// The rest.
    pub attributes: VersionAttributes,
    /// Under which condition.
    pub condition: WriteCondition,
}

/// A version that was committed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Written {
    /// Its name; [`VersionId::Null`] where the bucket's versioning is not enabled.
    pub version_id: VersionId,
    /// The bucket's versioning as it was in that commit: S3 shows version ids only where it was ever enabled.
    pub versioning: Versioning,
    /// The catalog's sequence ([`cairn_types::records::VersionSummary::sequence`]).
    pub sequence: u64,
    /// The commit's time, as clients see it.
    pub last_modified: WallTime,
    /// Bytes.
    pub length: u64,
    /// The entity tag.
    pub etag: ETag,
    /// The checksum.
    pub checksum: Option<Checksum>,
}

/// A version, told from every other content that its key ever had under this id. The source of a copy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SourceVersion {
    /// Where.
    pub bucket: BucketId,
    /// Which key.
    pub key: ObjectKey,
    /// Which version.
    pub version_id: VersionId,
    /// Its sequence.
    pub sequence: u64,
}

/// See [`crate::ObjectCatalog::copy_version`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CopyVersion {
    /// Whose commit this is (S2).
    pub session: SessionId,
    /// The bytes. Source and target may be the same key.
    pub source: SourceVersion,
    /// Where to.
    pub bucket: BucketId,
    /// Under which key.
    pub key: ObjectKey,
    /// What the new version has beside its bytes.
    pub attributes: VersionAttributes,
    /// Under which condition.
    pub condition: WriteCondition,
}

/// See [`crate::ObjectCatalog::get_version`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GetVersion {
    /// Where.
    pub bucket: BucketId,
    /// Which key.
    pub key: ObjectKey,
    /// Which version; `None` for the current one.
    pub version_id: Option<VersionId>,
    /// Tell where this part lies too (1 to 10,000).
    pub part_number: Option<u32>,
    /// Whether to give what is needed to read its bytes.
    pub with_content: bool,
}

/// A version as it was found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FoundVersion {
    /// The version.
    pub version: VersionRecord,
    /// The bucket's versioning.
    pub versioning: Versioning,
    /// The part that was asked for.
    pub part: Option<FoundPart>,
    /// What is needed to read its bytes, where asked for.
    pub content: Option<FoundContent>,
}

/// Where a part lies in its object. An object that was written in one piece has one part, number 1, which is all of it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FoundPart {
    /// Where. The ordinal counts, not the number in the upload: after completion S3 counts parts from 1 without gaps.
    pub span: PartSpan,
    /// How many parts the object has.
    pub part_count: u32,
    /// The part's own checksum.
    pub checksum: Option<Checksum>,
}

/// What is needed to read a version's bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FoundContent {
    /// The bytes.
    Inline(Bytes),
    /// Runs of bytes, one after the other, and the blobs that they name.
    Extents(FoundExtents),
    /// Parts, to be asked for by [`crate::UploadCatalog::manifest_parts`].
    Manifest(ManifestId),
}

/// Runs of bytes with what is needed to read them.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct FoundExtents {
    /// The runs, one after the other.
    pub extents: Vec<Extent>,
    /// The blobs that they name, each once, in the order of their names.
    pub blobs: Vec<(BlobId, BlobRecord)>,
    /// The inline bodies that they name, one for each inline extent, in order.
    pub inline: Vec<Bytes>,
}

/// See [`crate::ObjectCatalog::change_version`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChangeVersion {
    /// Where.
    pub bucket: BucketId,
    /// Which key.
    pub key: ObjectKey,
    /// Which version; `None` for the current one.
    pub version_id: Option<VersionId>,
    /// What becomes of it.
    pub change: VersionChange,
}

/// A version that was changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Changed {
    /// Which version.
    pub version_id: VersionId,
    /// The bucket's versioning.
    pub versioning: Versioning,
}

/// See [`crate::ObjectCatalog::delete_version`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeleteVersion {
    /// Where.
    pub bucket: BucketId,
    /// What.
    pub target: DeleteTarget,
}

/// See [`crate::ObjectCatalog::delete_versions`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeleteVersions {
    /// Where.
    pub bucket: BucketId,
    /// What, at most [`crate::Limits::delete_count_max`] of them.
    pub targets: Vec<DeleteTarget>,
}

/// One object or version to delete.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeleteTarget {
    /// Which key.
    pub key: ObjectKey,
    /// This version for good; `None` to delete as the bucket's versioning prescribes.
    pub version_id: Option<VersionId>,
    /// Under which condition on the current version.
    pub condition: WriteCondition,
    /// Whether it goes although it is retained in governance mode.
    pub bypasses_governance: bool,
}

/// What a deletion did.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Deleted {
    /// The version that was removed, or the delete marker that was made; `None` where the bucket was never versioned and no version was
    /// named.
    pub version_id: Option<VersionId>,
    /// Whether that is (was) a delete marker.
    pub is_delete_marker: bool,
    /// Whether anything changed: S3 answers the deletion of what is not there with success.
    pub changed: bool,
}
