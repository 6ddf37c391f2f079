//! The request types of multipart uploads.

use std::ops::Range;

use cairn_catalog::{SourceVersion, UploadName};
use cairn_types::records::UploadAttributes;
use cairn_types::{AccountId, BucketId, ObjectKey, WriteCondition};

use super::Digests;

/// See [`crate::api::ObjectStore::create_upload`].
#[derive(Debug, Clone)]
pub struct CreateUpload {
    /// The bucket.
    pub bucket: BucketId,
    /// The object key.
    pub key: ObjectKey,
    /// The account that starts the upload.
    pub initiator: AccountId,
    /// The metadata of the future version.
    pub attributes: UploadAttributes,
}

/// See [`crate::api::ObjectStore::upload_part`].
#[derive(Debug, Clone)]
pub struct UploadPart {
    /// The upload.
    pub upload: UploadName,
    /// 1 to 10,000.
    pub part_number: u32,
}

/// See [`crate::api::ObjectStore::copy_part`].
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

/// See [`crate::api::ObjectStore::complete_upload`].
#[derive(Debug, Clone)]
pub struct CompleteUpload {
    /// The upload.
    pub upload: UploadName,
    /// The number and [`super::FoundUploadPart::sequence`] of each part of the object, in ascending order. There must be at least
    /// one.
    pub parts: Vec<(u32, u64)>,
    /// The object's ETag and checksum, which the caller computed from those of the parts.
    pub digests: Digests,
    /// The precondition.
    pub condition: WriteCondition,
}
