//! Every note, with its stored name, its version, and its rules for unreadable text and for conflicts.
//!
//! Names and encodings are stored, and older gateways read them, so they never change. A constant of type [`Kind`] declares a
//! note that holds JSON of a type in a higher crate. The module that owns that type turns it into a [`Note`] with [`Kind::json`].

use std::collections::BTreeSet;

use bytes::Bytes;

use super::Conflict::{FirstWins, Retry, Yield};
use super::Unreadable::{Discard, Refuse};
use super::{Kind, MigrationMark, Note};

/// The store's ID, zones and master key (C5).
pub const IDENTITY: Kind = Kind::new("store", 1, Refuse, Retry(usize::MAX));
/// Where the catalog is served: its zones' directories, or the names of its PostgreSQL servers (P5).
pub const ORIGIN: Kind = Kind::new("origin", 1, Refuse, Retry(usize::MAX));
/// When a gateway last served a PostgreSQL catalog, in seconds since the Unix epoch. It shows the length of an outage (P5).
pub const LAST_SERVED: Note<u64> = Kind::new("last-served", 1, Discard, Yield).json();
/// This empty note says that a gateway which writes to no unsupported volume server has started on the store.
pub const VOLUME_SERVERS_CHECKED: Note<Bytes> = Kind::new("volume-servers-checked", 1, Discard, FirstWins).bytes();
/// In the first database, the store IDs of the additional ones.
pub const DATABASES: Kind = Kind::new("databases", 1, Refuse, Retry(usize::MAX));
/// In an additional database, the store that it belongs to.
pub const MEMBERSHIP: Kind = Kind::new("part", 1, Refuse, FirstWins);
/// In the first database: for each additional database, when its bucket names were reconciled, and its unreachable buckets (B18).
pub const RECONCILED_NAMES: Kind = Kind::new("bucket-names-1", 1, Discard, Retry(32));
/// In an additional database: the first database's generation and settings epoch when each setting was last copied (B19).
pub const FOLLOWED_SETTINGS: Kind = Kind::new("followed-settings-1", 1, Discard, Retry(32));
/// For each zone and incarnation, the record of its SeaweedFS cluster. `cairn-zone` encodes it and checks its version.
pub const CLUSTER: Note<Bytes> = Kind::new("cluster ", 2, Refuse, Yield).bytes();
/// The gateway that saves this empty note creates the root key.
pub const ROOT_KEY: Note<Bytes> = Kind::new("root", 1, Refuse, FirstWins).bytes();
/// The IDs of the root keys that gateways have been configured with.
pub const CONFIGURED_ROOT_KEYS: Note<BTreeSet<String>> = Kind::new("root-keys-1", 1, Discard, Retry(32)).json();
/// The store's role in a migration or a restore.
pub const MIGRATION: Note<MigrationMark> =
    Kind::new("moving", 1, Refuse, Retry(usize::MAX)).encoded(MigrationMark::encode, |_, text| Ok(MigrationMark::decode(text)));

/// For each run of a backup, the catalog's generation in decimal, or nothing for 0. The note proves that the catalog descends
/// from the run's snapshot (S7).
pub const BACKUP_RUN: Note<Bytes> = Kind::new("backup-", 1, Refuse, FirstWins).bytes();
/// The time of the last complete backup's snapshot, in milliseconds since the Unix epoch.
pub const LAST_BACKUP: Note<u64> = Kind::new("backup", 1, Discard, Retry(usize::MAX)).json();
/// The running or most recent run of a backup.
pub const LATEST_BACKUP_RUN: Kind = Kind::new("latest-backup-1", 1, Discard, Retry(32));
/// When and where the gateways back the store up.
pub const BACKUP_SCHEDULE: Kind = Kind::new("scheduled-backup-1", 1, Discard, Retry(32));
/// The catalog time until which no gateway deletes a blob, in milliseconds (S5).
pub const HOLD: Note<u64> = Kind::new("hold-1", 1, Discard, Retry(32)).json();
/// The ID of the master key that was current at the latest export (S6).
pub const EXPORTED_KEY: Note<String> = Kind::new("exported-key-1", 1, Discard, Retry(32)).json();
/// Its entries are the blobs that an audit has corrected, each with this note's revision at that time (S6). Its text is empty.
pub const CORRECTIONS: Note<Bytes> = Kind::new("corrections-1", 1, Refuse, Retry(32)).bytes();

/// Its entries are the known losses (B15). Its text is empty.
pub const LOSSES: Note<Bytes> = Kind::new("losses", 1, Refuse, Retry(32)).bytes();
/// The rows of the catalog that cannot be read (B15).
pub const LOST_ROWS: Kind = Kind::new("lost-rows-1", 1, Discard, Retry(32));
/// The position of the job `losses`, and the rows that need the known losses.
pub const CENSUS: Kind = Kind::new("census-1", 1, Discard, Yield);
/// The position of the job `recovery`.
pub const RECOVERY: Kind = Kind::new("recovery-1", 1, Discard, Yield);
/// The latest long preview for each zone, and for `loss accept`. The entries of the note for `loss accept` are the blobs that had
/// lost chunks.
pub const PREVIEW: Kind = Kind::new("preview-1-", 1, Discard, Retry(8));
/// Its entries are the corrupt copies that await repair (B15). Its text is empty.
pub const CORRUPT_COPIES: Note<Bytes> = Kind::new("corrupt-copies-1", 1, Discard, Retry(32)).bytes();
/// The positions and results of the surveys (B16). Release 0.5.0 uses `survey-1`.
pub const SURVEY: Kind = Kind::new("survey-2", 2, Discard, Retry(32));
/// The signals with which gateways adapt the rate of repair to their clients.
pub const REPAIR_PACE: Kind = Kind::new("repair-pace-1", 1, Discard, Retry(4));
/// The garbage collector's progress.
pub const SWEEPS: Kind = Kind::new("sweeps-1", 1, Discard, Yield);
/// The scrub's cursors and claims.
pub const SCRUB: Kind = Kind::new("scrub-2", 2, Discard, Yield);
/// Its entries are the index of blobs by volume (B8), and its text is the index job's progress.
pub const VOLUME_INDEX: Kind = Kind::new("volumes-1", 1, Discard, Yield);

/// Its entries are the tasks of conversion, by blob ID. Its text identifies the current settings of the storage classes.
pub const CONVERSIONS: Note<Bytes> = Kind::new("conversions", 1, Discard, Retry(32)).bytes();
/// What drains and repairs have done to the separation of shards.
pub const SHARED_DISKS: Kind = Kind::new("shared-disks", 1, Discard, Retry(8));
/// The progress and the last result of the scan of storage classes.
pub const STORAGE_CLASSES: Kind = Kind::new("storage-classes", 1, Discard, Yield);
/// Its entries are the bytes that each bucket has outside `STANDARD`. Its text is empty.
pub const BUCKET_CLASSES: Note<Bytes> = Kind::new("bucket-classes", 1, Discard, Yield).bytes();

/// The latest audit.
pub const AUDIT: Kind = Kind::new("audit-1", 1, Discard, Retry(usize::MAX));
/// The ID of an audit, and the chunks that it has found to be lost or to have copies that differ.
pub const AUDIT_LOST: Kind = Kind::new("audit-1 lost", 1, Discard, Retry(usize::MAX));
/// The ID of an audit, and the damaged versions that it has found.
pub const AUDIT_DAMAGED: Kind = Kind::new("audit-1 damaged", 1, Discard, Retry(usize::MAX));

/// The status of each job on the gateway that holds its lease.
pub const JOB_REPORTS: Kind = Kind::new("jobs-1", 1, Discard, Yield);
/// The running traces. Its entries are the requests that gateways have collected for them.
pub const TRACES: Kind = Kind::new("traces-1", 1, Discard, Retry(16));
/// For each bucket, its latest rewind.
pub const REWIND: Kind = Kind::new("rewind-1-", 1, Discard, Yield);
/// Its entries are the bucket history, and its text lists the gateways that write them (H2).
pub const HISTORY: Kind = Kind::new("history-1", 1, Discard, Retry(32));
/// The lines that server access logs lack (H4).
pub const LOG_GAPS: Kind = Kind::new("log-gaps-1", 1, Discard, Retry(8));
/// For each importing bucket, the age of its copy and the result of its last check (I6).
pub const IMPORT: Kind = Kind::new("import-1-", 1, Discard, Retry(32));
/// For each remote, the buckets that an administrator has decided not to import (I6).
pub const LEFT_OUT_BUCKETS: Kind = Kind::new("left-out-1-", 1, Discard, Retry(32));
/// For each shard, the console's sessions and sign-in links (K4).
pub const CONSOLE_SESSIONS: Kind = Kind::new("console/sessions/", 1, Discard, Retry(usize::MAX));
