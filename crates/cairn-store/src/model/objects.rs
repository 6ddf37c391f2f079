//! The request and response types of objects.

use cairn_catalog::{FoundPart, FoundVersion, Page, SourceVersion};
use cairn_types::records::{Event, ObjectLock, StorageClass, Tags, VersionRecord, Versioning};
use cairn_types::{BucketId, Checksum, ETag, ObjectKey, ObjectMetadata, VersionId, WallTime, WriteCondition};

/// See [`crate::api::ObjectStore::put_object`].
#[derive(Debug, Clone)]
pub struct PutObject {
    /// The event type that notifications report for the new version.
    pub event: Event,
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

/// See [`crate::api::ObjectStore::get_object`] and [`crate::api::ObjectStore::head_object`].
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

/// Returns the range that a download would read of a version with this length. See [`crate::api::ObjectStore::download_object`].
pub type ExpectedRange<'a> = &'a (dyn Fn(u64) -> Option<std::ops::Range<u64>> + Sync);

/// A version's metadata.
#[derive(Debug, Clone)]
pub struct ObjectHead {
    /// The version id.
    pub version_id: VersionId,
    /// The bucket's versioning state. S3 returns version ids only if versioning has ever been enabled.
    pub versioning: Versioning,
    /// The catalog's sequence number. It distinguishes this version from others that had the same key and id ([`SourceVersion`]).
    pub sequence: u64,
    /// The commit time by the wall clock (rule T1).
    pub last_modified: WallTime,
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
    pub part: Option<FoundPart>,
    /// The storage class. All classes are stored alike.
    pub storage_class: StorageClass,
}

impl From<FoundVersion> for ObjectHead {
    fn from(found: FoundVersion) -> Self {
        let lock = found.version.lock();
        let VersionRecord { summary, details } = found.version;
        Self {
            version_id: summary.id,
            versioning: found.versioning,
            sequence: summary.sequence,
            last_modified: summary.last_modified,
            length: summary.length,
            etag: summary.etag,
            checksum: summary.checksum,
            metadata: details.metadata,
            tags: details.tags,
            lock,
            part: found.part,
            storage_class: summary.storage_class,
        }
    }
}

/// See [`crate::api::ObjectStore::object_parts`].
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

/// The result of [`crate::api::ObjectStore::object_parts`].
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

/// See [`crate::api::ObjectStore::copy_object`].
#[derive(Debug, Clone)]
pub struct CopyObject {
    /// The source, which may have the same key as the destination.
    pub source: SourceVersion,
    /// The ETag of that version.
    pub etag: ETag,
    /// Its size, which a quota must have room for.
    pub length: u64,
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
