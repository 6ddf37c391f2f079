//! Versions: put, get, copy, delete.

use bytes::Bytes;
use cairn_types::records::{
    BlobContent, BlobRecord, Event, ExtendedAttributes, Extent, ManifestId, ObjectLock, PartSpan, StorageClass, Tags,
    VersionChange, VersionRecord, Versioning,
};
use cairn_types::{BlobId, BucketId, Checksum, ETag, ObjectKey, ObjectMetadata, SessionId, VersionId, WallTime};

pub use cairn_types::WriteCondition;

/// The data of a version or part.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NewContent {
    /// Up to [`crate::Limits::inline_length_max`] bytes, stored in the catalog. Empty for an empty object.
    Inline(Bytes),
    /// Blobs that this session has written, in order. The request commits them and uses each in full.
    Blobs(Vec<NewBlob>),
    /// Ciphertext. The version or part records the plaintext's length, which is what listings, ranges and quotas count.
    Encrypted {
        /// The ciphertext, inline or in blobs.
        stored: Box<NewContent>,
        /// The size of the plaintext in bytes.
        length: u64,
        /// The salt of the frame key. Only a part stores it.
        salt: cairn_types::records::Salt,
    },
}

impl NewContent {
    /// The bytes as they are stored.
    #[must_use]
    pub fn stored(&self) -> &Self {
        match self {
            Self::Encrypted { stored, .. } => stored,
            plain => plain,
        }
    }

    /// The plaintext's length and the salt, if the content is encrypted.
    #[must_use]
    pub fn encryption(&self) -> Option<(u64, cairn_types::records::Salt)> {
        match self {
            Self::Encrypted { length, salt, .. } => Some((*length, *salt)),
            _ => None,
        }
    }
}

/// A blob that a request adds to the catalog.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewBlob {
    /// The blob's id, which belongs to the request's session.
    pub id: BlobId,
    /// The chunks and their acknowledged copies. Copies in a former incarnation of a zone are dropped (B3).
    pub content: BlobContent,
}

/// Everything that a version stores besides its data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VersionAttributes {
    /// The ETag.
    pub etag: ETag,
    /// The checksum.
    pub checksum: Option<Checksum>,
    /// The stored headers.
    pub metadata: ObjectMetadata,
    /// The tags, sorted by name.
    pub tags: Tags,
    /// The storage class.
    pub storage_class: StorageClass,
    /// The Object Lock state. Without an explicit retention, the bucket's default applies.
    pub lock: Option<ObjectLock>,
}

/// See [`crate::Commits::put_version`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PutVersion {
    /// How the version is announced.
    pub event: Event,
    /// The writer session (S2).
    pub session: SessionId,
    /// The bucket.
    pub bucket: BucketId,
    /// The object key.
    pub key: ObjectKey,
    /// The data.
    pub content: NewContent,
    /// The metadata.
    pub attributes: VersionAttributes,
    /// The precondition.
    pub condition: WriteCondition,
}

/// A version that was committed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Written {
    /// The version id; [`VersionId::Null`] unless versioning is enabled.
    pub version_id: VersionId,
    /// The bucket's versioning state at the commit. S3 returns version ids only if versioning has ever been enabled.
    pub versioning: Versioning,
    /// The sequence number ([`cairn_types::records::VersionSummary::sequence`]).
    pub sequence: u64,
    /// The commit's wall-clock time.
    pub last_modified: WallTime,
    /// The size in bytes.
    pub length: u64,
    /// The ETag.
    pub etag: ETag,
    /// The checksum.
    pub checksum: Option<Checksum>,
    /// Whether the key had a current version. `None` if PostgreSQL's response was lost.
    pub has_overwritten: Option<bool>,
}

/// The source of a copy. The sequence number distinguishes it from other versions that had the same key and version id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SourceVersion {
    /// The bucket.
    pub bucket: BucketId,
    /// The object key.
    pub key: ObjectKey,
    /// The version id.
    pub version_id: VersionId,
    /// The version's sequence number.
    pub sequence: u64,
}

/// See [`crate::Commits::copy_version`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CopyVersion {
    /// The writer session (S2).
    pub session: SessionId,
    /// The source, which may have the same key as the destination.
    pub source: SourceVersion,
    /// The destination bucket.
    pub bucket: BucketId,
    /// The destination key.
    pub key: ObjectKey,
    /// The metadata of the new version.
    pub attributes: VersionAttributes,
    /// The precondition on the destination.
    pub condition: WriteCondition,
}

/// See [`crate::Catalog::get_version`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GetVersion {
    /// The bucket.
    pub bucket: BucketId,
    /// The object key.
    pub key: ObjectKey,
    /// The version; `None` for the current one.
    pub version_id: Option<VersionId>,
    /// Also locates this part (1 to 10,000).
    pub part_number: Option<u32>,
    /// Whether to return the locations of the data.
    pub with_content: bool,
}

/// The result of [`crate::Catalog::get_version`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FoundVersion {
    /// The version.
    pub version: VersionRecord,
    /// The bucket's versioning state.
    pub versioning: Versioning,
    /// The requested part.
    pub part: Option<FoundPart>,
    /// The locations of the data, if requested.
    pub content: Option<FoundContent>,
}

/// The position of a part in its object. An object from a single PUT has one part, number 1.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FoundPart {
    /// The part's byte range and ordinal. After completion, S3 numbers parts from 1 without gaps, whatever their numbers in the
    /// upload.
    pub span: PartSpan,
    /// The number of parts in the object.
    pub part_count: u32,
    /// The part's own checksum.
    pub checksum: Option<Checksum>,
}

/// A version's data, or its locations.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FoundContent {
    /// The data.
    Inline(Bytes),
    /// The extents and the blobs that they reference.
    Extents(FoundExtents),
    /// A multipart object, and the number of its parts. [`crate::Catalog::manifest_parts`] returns them.
    Manifest(ManifestId, u32),
}

/// Extents with everything that is needed to read them.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct FoundExtents {
    /// The extents, in order.
    pub extents: Vec<Extent>,
    /// The referenced blobs, each once, sorted by id.
    pub blobs: Vec<(BlobId, BlobRecord)>,
    /// The inline bodies, one for each inline extent, in order.
    pub inline: Vec<Bytes>,
}

/// See [`crate::Commits::change_version`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChangeVersion {
    /// The bucket.
    pub bucket: BucketId,
    /// The object key.
    pub key: ObjectKey,
    /// The version; `None` for the current one.
    pub version_id: Option<VersionId>,
    /// The change to apply.
    pub change: VersionChange,
    /// If set, the change fails with [`crate::CatalogError::SourceChanged`] unless the version is still in this state.
    pub expected: Option<ExpectedVersion>,
}

/// The state of a version on which an access decision was based. Tags and attributes change without a new sequence number.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExpectedVersion {
    /// The version's sequence number.
    pub sequence: u64,
    /// Its tags.
    pub tags: Tags,
    /// Its extended attributes, which include the ACL.
    pub attributes: ExtendedAttributes,
}

impl ExpectedVersion {
    /// Whether a version with these fields is in the expected state.
    #[must_use]
    pub fn matches(&self, sequence: u64, tags: &Tags, metadata: &ObjectMetadata) -> bool {
        self.sequence == sequence && self.tags == *tags && self.attributes == metadata.attributes
    }
}

/// A version that was changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Changed {
    /// The version id.
    pub version_id: VersionId,
    /// The bucket's versioning state.
    pub versioning: Versioning,
}

/// See [`crate::Commits::delete_version`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeleteVersion {
    /// The bucket.
    pub bucket: BucketId,
    /// What to delete.
    pub target: DeleteTarget,
}

/// See [`crate::Commits::delete_versions`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeleteVersions {
    /// The bucket.
    pub bucket: BucketId,
    /// At most [`crate::Limits::delete_count_max`] objects or versions.
    pub targets: Vec<DeleteTarget>,
}

/// One object or version to delete.
#[derive(Debug, Clone, PartialEq, Eq)]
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
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Deleted {
    /// The removed version or the new delete marker; `None` if the bucket was never versioned and the request had no version id.
    pub version_id: Option<VersionId>,
    /// Whether that id belongs to a delete marker.
    pub is_delete_marker: bool,
    /// Whether anything changed. In S3, deleting a missing object succeeds.
    pub changed: bool,
    /// What a new delete marker did to the key's `null` version.
    pub null_version: NullVersion,
}

impl Deleted {
    /// The result of a deletion that replaced no `null` version.
    #[must_use]
    pub const fn new(version_id: Option<VersionId>, is_delete_marker: bool) -> Self {
        Self { version_id, is_delete_marker, changed: true, null_version: NullVersion::Unaffected }
    }
}

/// While versioning is suspended, a delete marker takes the place of the `null` version, and so deletes it permanently.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NullVersion {
    /// The marker replaced no version.
    Unaffected,
    /// The marker replaced it.
    Replaced,
    /// PostgreSQL's response was lost, and the record of the commit does not say.
    Unknown,
}
