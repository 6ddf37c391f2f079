//! Multipart uploads.

use std::ops::Range;

use cairn_types::records::{BlobRecord, ManifestId, PartRecord, PartSpan, UploadAttributes};
use cairn_types::{AccountId, BlobId, BucketId, Checksum, ETag, Now, ObjectKey, SessionId, UploadId, WallTime};

use super::{FoundExtents, NewContent, SourceVersion, WriteCondition, Written};

/// Identifies an upload as S3 clients do. The upload is found only if the bucket and key match.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UploadName {
    /// The bucket.
    pub bucket: BucketId,
    /// The object key.
    pub key: ObjectKey,
    /// The upload id.
    pub upload_id: UploadId,
}

/// See [`crate::Commits::create_upload`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CreateUpload {
    /// The bucket.
    pub bucket: BucketId,
    /// The object key.
    pub key: ObjectKey,
    /// The account that starts the upload.
    pub initiator: AccountId,
    /// 64 random bits that make the upload id unguessable. The caller supplies them because commands are deterministic.
    pub nonce: [u8; 8],
    /// The metadata of the future version.
    pub attributes: UploadAttributes,
}

/// An open upload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FoundUpload {
    /// The bucket, key and upload id.
    pub name: UploadName,
    /// The account that started the upload.
    pub initiator: AccountId,
    /// When the upload started.
    pub initiated: Now,
    /// The metadata of the future version.
    pub attributes: UploadAttributes,
}

/// See [`crate::Commits::put_part`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PutPart {
    /// The writer session (S2).
    pub session: SessionId,
    /// The upload.
    pub upload: UploadName,
    /// 1 to 10,000.
    pub part_number: u32,
    /// The data.
    pub content: NewContent,
    /// The ETag.
    pub etag: ETag,
    /// The checksum.
    pub checksum: Option<Checksum>,
}

/// See [`crate::Commits::copy_part`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CopyPart {
    /// The writer session (S2).
    pub session: SessionId,
    /// The upload.
    pub upload: UploadName,
    /// 1 to 10,000.
    pub part_number: u32,
    /// The source version.
    pub source: SourceVersion,
    /// The byte range of the source.
    pub range: Range<u64>,
    /// The ETag.
    pub etag: ETag,
    /// The checksum.
    pub checksum: Option<Checksum>,
}

/// A part of an open upload, as clients see it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FoundUploadPart {
    /// 1 to 10,000.
    pub part_number: u32,
    /// Distinguishes this part from earlier parts with the same number.
    pub sequence: u64,
    /// The size in bytes.
    pub length: u64,
    /// The ETag.
    pub etag: ETag,
    /// The checksum.
    pub checksum: Option<Checksum>,
    /// When the part was committed.
    pub last_modified: WallTime,
}

impl FoundUploadPart {
    /// Extracts the fields that clients see.
    #[must_use]
    pub fn new(part_number: u32, part: &PartRecord) -> Self {
        Self {
            part_number,
            sequence: part.sequence,
            length: part.length,
            etag: part.etag,
            checksum: part.checksum,
            last_modified: part.written.wall,
        }
    }
}

/// See [`crate::Catalog::list_parts`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListParts {
    /// The upload.
    pub upload: UploadName,
    /// Lists only higher part numbers; 0 for all.
    pub after: u32,
    /// The maximum number of parts, at least 1.
    pub limit: u32,
}

/// See [`crate::Catalog::upload_for_completion`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum UploadState {
    /// The upload is open and has these parts, sorted by part number.
    Open(Box<FoundUpload>, Vec<FoundUploadPart>),
    /// The upload was completed as this version.
    Completed(Written),
}

/// A part that a completion lists.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ListedPart {
    /// 1 to 10,000.
    pub part_number: u32,
    /// [`FoundUploadPart::sequence`].
    pub sequence: u64,
}

/// See [`crate::Commits::complete_upload`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CompleteUpload {
    /// The upload.
    pub upload: UploadName,
    /// The parts of the object, in ascending order. There must be at least one.
    pub parts: Vec<ListedPart>,
    /// The minimum size in bytes of every part but the last (AWS: 5 MiB).
    pub part_length_min: u64,
    /// The maximum size of the object in bytes.
    pub object_length_max: u64,
    /// The object's ETag, computed from those of the parts.
    pub etag: ETag,
    /// The object's checksum, computed from those of the parts.
    pub checksum: Option<Checksum>,
    /// The precondition.
    pub condition: WriteCondition,
}

/// See [`crate::Catalog::manifest_parts`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ManifestParts {
    /// The manifest.
    pub manifest: ManifestId,
    /// The first part to return.
    pub from: ManifestPosition,
    /// The maximum number of parts, at least 1.
    pub limit: u32,
    /// Whether to return the locations of the parts' data.
    pub with_content: bool,
}

/// A position in a manifest.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ManifestPosition {
    /// The part that holds this byte of the object, and a guess of its ordinal. A guess that is at most one too high saves a
    /// round trip, and no guess changes the result.
    Offset(u64, u32),
    /// The part with this zero-based ordinal.
    Ordinal(u32),
}

/// A page of a manifest's parts, in order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ManifestPage {
    /// The parts.
    pub parts: Vec<ManifestPart>,
    /// The blobs that the parts reference, each once, sorted by id.
    pub blobs: Vec<(BlobId, BlobRecord)>,
    /// The number of versions that share the manifest.
    pub references: u64,
    /// Whether more parts follow.
    pub is_truncated: bool,
}

/// A part of a completed upload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ManifestPart {
    /// The part's position in the object.
    pub span: PartSpan,
    /// The ETag.
    pub etag: ETag,
    /// The checksum.
    pub checksum: Option<Checksum>,
    /// The part's extents. Their blobs are in [`ManifestPage::blobs`].
    pub content: FoundExtents,
    /// The salt of the part's frame key, if it is encrypted.
    pub salt: Option<cairn_types::records::Salt>,
}
