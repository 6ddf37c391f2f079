//! The request and response types of multipart uploads.

use std::ops::Range;
use std::sync::Arc;

use cairn_types::{AccountId, BucketId, Checksum, ChecksumAlgorithm, ChecksumType, ETag, ObjectKey, ObjectMetadata, UploadId};

use super::{Digests, ListEntry, ListPosition, ObjectLock, Page, SourceVersion, StorageClass, Tags, WriteCondition, Written};

/// See [`super::ObjectStore::create_upload`].
#[derive(Debug, Clone)]
pub struct CreateUpload {
    /// The bucket.
    pub bucket: BucketId,
    /// The object key.
    pub key: ObjectKey,
    /// The headers to store.
    pub metadata: ObjectMetadata,
    /// The tags, sorted by name.
    pub tags: Tags,
    /// The checksum algorithm of the parts, and the checksum type of the object.
    pub checksum: Option<(ChecksumAlgorithm, ChecksumType)>,
    /// The account that starts the upload.
    pub initiator: AccountId,
    /// The Object Lock state of the future version, as for a PUT.
    pub lock: Option<ObjectLock>,
    /// The storage class. All classes are stored alike.
    pub storage_class: StorageClass,
}

/// Identifies an upload as S3 clients do. A wrong bucket or key gives [`super::StoreError::NoSuchUpload`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UploadName {
    /// The bucket.
    pub bucket: BucketId,
    /// The object key.
    pub key: ObjectKey,
    /// The upload id.
    pub upload_id: UploadId,
}

/// An open upload.
#[derive(Debug, Clone)]
pub struct Upload {
    /// The bucket, key and upload id.
    pub name: UploadName,
    /// The headers to store.
    pub metadata: ObjectMetadata,
    /// The checksum algorithm of the parts, and the checksum type of the object.
    pub checksum: Option<(ChecksumAlgorithm, ChecksumType)>,
    /// The account that started the upload.
    pub initiator: AccountId,
    /// When the upload started, in milliseconds since 1970.
    pub initiated_ms: u64,
    /// The storage class.
    pub storage_class: StorageClass,
}

/// See [`super::ObjectStore::upload_part`].
#[derive(Debug, Clone)]
pub struct UploadPart {
    /// The upload.
    pub upload: UploadName,
    /// 1 to 10,000.
    pub part_number: u32,
}

/// See [`super::ObjectStore::copy_part`].
#[derive(Debug, Clone)]
pub struct CopyPart {
    /// The upload.
    pub upload: UploadName,
    /// 1 to 10,000.
    pub part_number: u32,
    /// The source version.
    pub source: SourceVersion,
    /// The byte range of the source.
    pub range: Range<u64>,
    /// The digests of that range.
    pub digests: Digests,
}

/// A part of an open upload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Part {
    /// 1 to 10,000.
    pub part_number: u32,
    /// The catalog's sequence number, which distinguishes this part from earlier parts with the same number.
    pub revision: u64,
    /// The size in bytes.
    pub length: u64,
    /// The ETag.
    pub etag: ETag,
    /// The checksum.
    pub checksum: Option<Checksum>,
    /// The commit time, in milliseconds since 1970.
    pub last_modified_ms: u64,
}

/// See [`super::ObjectStore::list_parts`].
#[derive(Debug, Clone)]
pub struct ListParts {
    /// The upload.
    pub upload: UploadName,
    /// Lists only higher part numbers; 0 for all.
    pub after: u32,
    /// The maximum number of parts, at least 1.
    pub limit: u32,
}

/// See [`super::ObjectStore::upload_for_completion`].
#[derive(Debug, Clone)]
pub enum UploadState {
    /// The upload is open and has these parts, sorted by part number.
    Open(Arc<Upload>, Vec<Part>),
    /// The upload was completed as this version.
    Completed(Written),
}

/// See [`super::ObjectStore::complete_upload`].
#[derive(Debug, Clone)]
pub struct CompleteUpload {
    /// The upload.
    pub upload: UploadName,
    /// The number and [`Part::revision`] of each part of the object, in ascending order. There must be at least one.
    pub parts: Vec<(u32, u64)>,
    /// The object's ETag and checksum, which the caller computed from those of the parts.
    pub digests: Digests,
    /// The precondition.
    pub condition: WriteCondition,
}

/// The position after which a listing of uploads resumes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum UploadPosition {
    /// After a key or common prefix.
    Name(ListPosition),
    /// After this upload of this key. The upload need not be open any more.
    Upload(ObjectKey, UploadId),
}

/// See [`super::ObjectStore::list_uploads`].
#[derive(Debug, Clone)]
pub struct ListUploads {
    /// The bucket.
    pub bucket: BucketId,
    /// See [`super::ListObjects::prefix`].
    pub prefix: String,
    /// See [`super::ListObjects::delimiter`].
    pub delimiter: Option<String>,
    /// The position after which to resume.
    pub after: Option<UploadPosition>,
    /// The maximum number of entries, at least 1.
    pub limit: u32,
}

/// A page of [`super::ObjectStore::list_uploads`].
pub type UploadPage = Page<ListEntry<Arc<Upload>>>;
