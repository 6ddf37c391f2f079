//! The cases that the write fast path supports. It declines everything else, and the state machine then runs the command.
//!
//! The fast path restates the commit rules in SQL, so it would silently skip a new effect. To prevent that:
//!
//! - A kind that is not listed here, a new record format and a new variant are declined at run time. The SQL functions
//!   `check_fast_path` and `put_version_3` test the stored rows under the command's locks, and rely on no cache.
//! - A new field, column or table is a compile error here or in `fast_path`, because no pattern there or here uses `..`. Ignore
//!   it only if it has no effect on a PUT, a copy, a DELETE or an UploadPart. Otherwise decline the commands that use it.
//!
//! New SQL reads columns or declines, and never parses an encoded record; see `schema.rs`.

use cairn_types::records::{
    AccelerationRecord, AclRecord, AppliedFieldsRecord, BlobContent, BucketRecord, BucketTagsRecord, CorsRecord,
    EncryptionRecord, ImportRecord, KeptSize, Layout, LifecycleRecord, LockConfiguration, LoggingRecord, MetadataQuotaRecord,
    MfaDeleteRecord, ObjectEncryptionRecord, OfBucket, OfVersion, OwnershipRecord, PolicyRecord, PublicPrefixesRecord, Quota,
    RateLimitRecord, Registered, ReplicaRecord, TrashPeriodRecord, TrashRecord, UndoRecord, UploadHeadersRecord, UsageRecord,
    WebsiteRecord,
};

use super::columns::VersionColumns;
use crate::BucketSetting;
use crate::state::{imports, subscribers, tables};

/// The kinds of bucket configuration that have no effect on a client's commit, or whose effect the SQL function `log_change`
/// implements.
pub(super) const BUCKET_KINDS: &[u8] = &[
    <BucketTagsRecord as Registered<OfBucket>>::KIND.number,
    <CorsRecord as Registered<OfBucket>>::KIND.number,
    <PolicyRecord as Registered<OfBucket>>::KIND.number,
    <AclRecord as Registered<OfBucket>>::KIND.number,
    <OwnershipRecord as Registered<OfBucket>>::KIND.number,
    <PublicPrefixesRecord as Registered<OfBucket>>::KIND.number,
    <WebsiteRecord as Registered<OfBucket>>::KIND.number,
    <LifecycleRecord as Registered<OfBucket>>::KIND.number,
    <EncryptionRecord as Registered<OfBucket>>::KIND.number,
    <ImportRecord as Registered<OfBucket>>::KIND.number,
    <RateLimitRecord as Registered<OfBucket>>::KIND.number,
    <MetadataQuotaRecord as Registered<OfBucket>>::KIND.number,
    <TrashRecord as Registered<OfBucket>>::KIND.number,
    <TrashPeriodRecord as Registered<OfBucket>>::KIND.number,
    <LoggingRecord as Registered<OfBucket>>::KIND.number,
    <MfaDeleteRecord as Registered<OfBucket>>::KIND.number,
    <AccelerationRecord as Registered<OfBucket>>::KIND.number,
    <AppliedFieldsRecord as Registered<OfBucket>>::KIND.number,
    <UndoRecord as Registered<OfBucket>>::KIND.number,
    subscribers::NOTIFICATIONS,
    subscribers::REPLICATION,
];

/// A value that sorts after every bucket record of a format that the fast path knows, and before all newer ones.
pub(super) const UNKNOWN_BUCKET: &[u8] = &[3];

/// The extended attributes that a commit only stores.
pub(super) const VERSION_KINDS: &[u8] = &[
    <AclRecord as Registered<OfVersion>>::KIND.number,
    <ObjectEncryptionRecord as Registered<OfVersion>>::KIND.number,
    <UploadHeadersRecord as Registered<OfVersion>>::KIND.number,
    <ReplicaRecord as Registered<OfVersion>>::KIND.number,
];

/// Whether the fast path may write to this bucket. The column `is_judged` stores the opposite.
pub(super) fn allows_bucket(bucket: &BucketRecord) -> bool {
    let BucketRecord {
        lock,
        trashed,
        versioning: _,
        quota: Quota { objects: _, bytes: _ },
        name: _,
        tenant: _,
        owner: _,
        created: _,
        public_access_block: _,
        object_ownership: _,
        revision: _,
    } = bucket;
    trashed.is_none() && matches!(lock, None | Some(LockConfiguration { default_retention: None }))
}

/// Whether a change of this setting must wait for the bucket's running commits, which have read the previous value.
pub(super) fn affects_commits(setting: &BucketSetting) -> bool {
    match setting {
        BucketSetting::Config(change) => {
            [imports::KIND, subscribers::NOTIFICATIONS, subscribers::REPLICATION].contains(&change.kind.number)
                || !BUCKET_KINDS.contains(&change.kind.number)
        }
        BucketSetting::ObjectLock(_) => true,
        BucketSetting::AtRevision { settings, .. } => settings.iter().any(affects_commits),
        // Writes in flight may exceed a quota (ADR 19).
        BucketSetting::Quota(_) | BucketSetting::PublicAccessBlock(_) | BucketSetting::ObjectOwnership(_) => false,
    }
}

/// Whether the fast path may store a new version with this metadata.
pub(super) fn allows_metadata(metadata: &cairn_types::ObjectMetadata) -> bool {
    metadata.attributes.numbers().all(|kind| VERSION_KINDS.contains(&kind))
}

/// Whether the fast path may commit this new blob.
pub(super) fn allows_blob(content: &BlobContent) -> bool {
    matches!(content, BlobContent { layout: Layout::ThreeCopies, frame_kind: _, encryption_key: _, chunks: _, shards: _ })
}

/// The SQL functions copy exactly these columns of a version, and maintain exactly these counters. This closure never runs. Its
/// patterns make a new field a compile error.
const _: fn(VersionColumns, UsageRecord) = |version, usage| {
    let VersionColumns {
        sequence: _,
        has_id: _,
        modified_ms: _,
        created_ms: _,
        length: _,
        etag: _,
        checksum: _,
        storage_class: _,
        body: _,
        owner: _,
        part_count: _,
        extents: _,
        blobs: _,
        attributes: _,
        object_lock: _,
        // `check_fast_path` declines to replace such a version, and `Request` to copy one.
        foreign_id: _,
    } = version;
    let UsageRecord {
        objects: _,
        object_bytes: _,
        noncurrent_versions: _,
        noncurrent_bytes: _,
        delete_markers: _,
        uploads: _,
        parts: _,
        part_bytes: _,
        text_bytes: _,
        kept: KeptSize { versions: _, chunk_bytes: _, catalog_bytes: _ },
    } = usage;
};

const _: () = assert!(tables::ALL.len() == 50, "make the fast path decline the commands that use the new table, then count it");
