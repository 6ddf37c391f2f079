//! The tables of the catalog. Each is declared once, with its number, its PostgreSQL layout and its role in a migration.
//!
//! Table numbers and names are stored and never change. A new table also needs a `CREATE TABLE` in `postgres/schema`.

use cairn_types::records::{BucketTagsRecord, CorsRecord, OfBucket, Registered};

pub use super::keys::*;
use super::row::Table;

/// The declaration of one table.
#[derive(Debug, Clone, Copy)]
pub struct TableSpec {
    /// The table, as both backends address it.
    pub table: Table,
    /// What `cairn admin migrate` does with its rows.
    pub migration: Migration,
}

/// What a migration to another deployment does with a table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Migration {
    /// The rows are copied.
    Copied,
    /// The table is an index, which the target rebuilds from the copied rows.
    Derived,
    /// The rows describe the deployment and not its contents. The target has its own.
    Local,
}

/// How PostgreSQL stores a table. All but `Plain` put some fields into columns, so that SQL can evaluate them.
#[derive(Debug, Clone, Copy)]
pub(crate) enum SqlShape {
    /// An SQL table of this name with opaque keys and values.
    Plain(&'static str),
    /// An SQL table of this name with one column for each field of a version or delete marker.
    Versions(&'static str),
    Blobs,
    /// A partial index on `blobs`.
    Incomplete,
    /// A partial index on `blobs`.
    PendingDeletion,
    Usage,
    Buckets,
    Meta,
    Manifests,
    Parts,
    Uploads,
    Sessions,
    Zones,
}

macro_rules! tables {
    ($($(#[$doc:meta])* $name:ident = $number:literal, $layout:ident $(($sql:literal))?, $migration:ident;)*) => {
        $($(#[$doc])* pub const $name: Table = Table::new($number);)*

        /// Every table, in the order in which a migration copies them.
        pub const ALL: &[TableSpec] =
            &[$(TableSpec { table: $name, migration: Migration::$migration }),*];

        /// The PostgreSQL layout of a table. A duplicate table number is an unreachable pattern here.
        pub(crate) fn layout(table: Table) -> Option<SqlShape> {
            match table {
                $($name => Some(SqlShape::$layout $(($sql))?),)*
                _ => None,
            }
        }
    };
}

tables! {
    /// `tenant` → [`cairn_types::records::TenantRecord`].
    TENANTS = 17, Plain("tenants"), Copied;
    /// `name` → tenant.
    TENANT_NAMES = 18, Plain("tenant_names"), Copied;
    /// `account` → [`cairn_types::records::AccountRecord`].
    ACCOUNTS = 19, Plain("accounts"), Copied;
    /// `(tenant, account)` → nothing.
    TENANT_ACCOUNTS = 25, Plain("tenant_accounts"), Copied;
    /// `access key id` → [`cairn_types::records::AccessKeyRecord`].
    ACCESS_KEYS = 20, Plain("access_keys"), Copied;
    /// `(account, access key id)` → nothing.
    ACCOUNT_KEYS = 21, Plain("account_keys"), Copied;
    /// `(kind, name)` → one record of the scope [`cairn_types::records::OfStore`].
    STORE_SETTINGS = 33, Plain("store_settings"), Copied;
    /// `(tenant, section, ...)` → [`cairn_types::records::EntityRecord`], and the indexes of those.
    ENTITIES = 47, Plain("entities"), Copied;

    /// `bucket` → [`cairn_types::records::BucketRecord`].
    BUCKETS = 22, Buckets, Copied;
    /// `(tenant, name)` → bucket.
    BUCKET_NAMES = 23, Plain("bucket_names"), Copied;
    /// `(account, bucket)` → nothing.
    ACCOUNT_BUCKETS = 24, Plain("account_buckets"), Copied;
    /// `(bucket, kind)` → one record of [`cairn_types::records::BucketConfig`].
    BUCKET_CONFIG = 32, Plain("bucket_config"), Copied;
    /// `bucket` → [`cairn_types::records::BucketTagsRecord`], if it was written in format 1.
    BUCKET_TAGS = 27, Plain("bucket_tags"), Copied;
    /// `bucket` → [`cairn_types::records::CorsRecord`], if it was written in format 1.
    BUCKET_CORS = 28, Plain("bucket_cors"), Copied;
    /// `bucket` → [`cairn_types::records::LifecycleProgress`], if the bucket has an enabled lifecycle rule.
    LIFECYCLE = 34, Plain("lifecycle"), Copied;
    /// `bucket` → [`cairn_types::records::UsageRecord`].
    USAGE = 16, Usage, Copied;

    /// `blob` → [`cairn_types::records::BlobRecord`].
    BLOBS = 5, Blobs, Copied;
    /// `(missing zones, blob)` → nothing. Lists the under-replicated blobs that are not pending deletion.
    INCOMPLETE = 6, Incomplete, Derived;
    /// `(zones that have not confirmed the deletion, due time, blob)` → nothing. Lists the blobs that are pending deletion.
    PENDING_DELETION = 7, PendingDeletion, Derived;
    /// `inline id` → the body of a small object.
    INLINE = 4, Plain("inline_bodies"), Copied;

    /// `manifest` → [`cairn_types::records::ManifestRecord`].
    MANIFESTS = 8, Manifests, Copied;
    /// `(upload or manifest, part number)` → [`cairn_types::records::PartRecord`].
    PARTS = 9, Parts, Copied;
    /// `(bucket, escaped key, upload)` → [`cairn_types::records::UploadRecord`].
    UPLOADS = 10, Uploads, Copied;
    /// `(due time, upload or manifest)` → [`cairn_types::records::AbandonedRecord`]. The queue of parts to release.
    ABANDONED = 11, Plain("abandoned"), Copied;
    /// `upload` → [`cairn_types::records::CompletedRecord`].
    COMPLETED = 12, Plain("completed"), Copied;
    /// `(due time, upload)` → nothing. Orders the rows of [`COMPLETED`] by expiry.
    COMPLETED_DUE = 13, Plain("completed_due"), Copied;

    /// `(bucket, key)` → the newest version of each key, unless that is a delete marker. ListObjects reads only this table.
    CURRENT = 1, Versions("current_versions"), Copied;
    /// `(bucket, escaped key, descending sequence)` → every other version and delete marker. If a key's newest version is a
    /// delete marker, that marker is the key's first row here, and the key has no row in [`CURRENT`].
    NONCURRENT = 2, Versions("other_versions"), Copied;
    /// `(bucket, key)` → the sequence of the key's `null` version or marker, if that is in [`NONCURRENT`].
    NULL_VERSIONS = 3, Plain("null_versions"), Copied;
    /// `(bucket, descending day)` → nothing. The days on which retention periods end; the first row is the latest.
    RETAINED = 31, Plain("retained"), Copied;
    /// `(bucket, descending time)` → nothing. The first row is the time before which the bucket's history may lack versions.
    HISTORY_STARTS = 46, Plain("history_starts"), Copied;
    /// `(bucket, escaped key, version id)` → the sequence of an imported version or marker, whose id is not derived from it.
    FOREIGN_IDS = 35, Plain("foreign_ids"), Copied;

    /// [`KeptKey`] → a version or delete marker that was removed (V1). No S3 request reads this table.
    KEPT = 48, Versions("kept_versions"), Copied;
    /// [`KeptKey::in_queue`] → nothing. Orders each bucket's rows of [`KEPT`] by their removal, the last one first.
    KEPT_QUEUE = 49, Plain("kept_queue"), Copied;
    /// `bucket` → [`cairn_types::records::KeptGapRecord`], if kept versions were released early.
    KEPT_GAPS = 50, Plain("kept_gaps"), Copied;

    /// `bucket` → [`cairn_types::records::ImportProgress`], until the import's key records are deleted.
    IMPORTS = 36, Plain("imports"), Copied;
    /// `(bucket, key)` → [`cairn_types::records::ImportedKeyRecord`].
    IMPORTED_KEYS = 37, Plain("imported_keys"), Copied;
    /// A copy of the rows of [`IMPORTED_KEYS`] that an import's report lists.
    IMPORT_REPORTS = 38, Plain("import_reports"), Copied;

    /// `bucket` → [`cairn_types::records::SubscribersRecord`], if the bucket has an open queue.
    SUBSCRIBERS = 40, Plain("subscribers"), Copied;
    /// `queue` → [`cairn_types::records::QueueRecord`].
    QUEUES = 41, Plain("queues"), Copied;
    /// `(queue, sequence)` → [`cairn_types::records::ChangeRecord`], until it is delivered.
    CHANGES = 42, Plain("changes"), Copied;
    /// `(queue, escaped key, sequence)` → a change that is set aside. Sequence 0 → [`cairn_types::records::RejectionRecord`].
    SET_ASIDE = 45, Plain("set_aside"), Copied;

    /// `(resolution, day, tenant, bucket)` → [`cairn_types::records::MeterRecord`], and `(2, day, writer)` → its last batch.
    METERS = 43, Plain("meters"), Copied;
    /// `writer` → a time, and the recent demand of that gateway under each rate limit.
    DEMANDS = 44, Plain("demands"), Local;

    /// `session` → [`cairn_types::records::SessionRecord`], while the session is open.
    SESSIONS = 14, Sessions, Local;
    /// `zone` → [`cairn_types::records::ZoneRecord`].
    ZONES = 15, Zones, Local;
    /// `name` → [`cairn_types::records::LeaseRecord`]. Says which gateway runs a background job.
    LEASES = 29, Plain("leases"), Local;
    /// `name` → revision and text. State that gateways share, such as the store's identity.
    NOTES = 30, Plain("notes"), Local;
    /// `(escaped name of a note, key)` → an entry of that note.
    NOTE_ENTRIES = 39, Plain("note_entries"), Local;
    /// `name` → a number of the whole catalog. A migration raises the target's counters and format instead of copying them.
    META = 26, Meta, Local;
}

/// The kinds of bucket configuration that have their own tables in format 1.
pub const FORMAT_1_CONFIG: [(u8, Table); 2] = [
    (<BucketTagsRecord as Registered<OfBucket>>::KIND.number, BUCKET_TAGS),
    (<CorsRecord as Registered<OfBucket>>::KIND.number, BUCKET_CORS),
];

/// In [`META`]: the highest number assigned to a version, part, inline body, manifest, upload, bucket or tenant.
pub const META_SEQUENCE: &[u8] = b"sequence";
/// In [`META`]: the latest catalog time of any commit, in milliseconds (T1).
pub const META_TIME: &[u8] = b"time";
/// In [`META`]: the settings epoch (R3).
pub const META_EPOCH: &[u8] = b"epoch";
/// In [`META`]: the highest session ever opened (S1).
pub const META_SESSION: &[u8] = b"session";
/// In [`META`]: the store format (U1). Absent in format 1.
pub const META_FORMAT: &[u8] = b"format";
/// In [`META`]: when a store that already had buckets was upgraded to format 4, in Unix milliseconds. [`HISTORY_STARTS`] records
/// no gap from before that time.
pub const META_HISTORY_START: &[u8] = b"history";
/// In [`META`]: since when commits keep the versions that they remove, in Unix milliseconds (V1). Absent before format 6.
pub const META_KEPT_SINCE: &[u8] = b"kept";
/// In [`META`]: how often the catalog was found to be a copy, or to have lost acknowledged commits (P5).
pub const META_GENERATION: &[u8] = b"generation";
/// In [`META`]: nonzero while the catalog awaits a review (P5). The embedded catalog counts the unreviewed generations here.
pub const META_UNREVIEWED_LOSS: &[u8] = b"forgotten";
