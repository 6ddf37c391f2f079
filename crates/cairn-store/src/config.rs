//! The store's limits and intervals. Every limit is explicit, and the defaults suit one machine.

mod classes;
mod lifecycle;

use std::time::Duration;

use cairn_replica::collector::CollectorConfig;
use cairn_replica::compact::CompactionConfig;
use cairn_replica::jobs::conversion::ConversionConfig;
use cairn_replica::jobs::deletion::DeletionConfig;
use cairn_replica::jobs::quarantine::QuarantineConfig;
use cairn_replica::repair::RepairConfig;
use cairn_replica::replicator::ReplicatorConfig;
use cairn_replica::scrub::ScrubConfig;
use cairn_replica::session::SessionConfig;
use cairn_replica::zones::ZonesConfig;

pub use self::classes::{ClassesConfig, Layouts};
pub use self::lifecycle::LifecycleConfig;
use crate::requests::Views;

/// The configuration of a store.
#[derive(Debug, Clone)]
pub struct StoreConfig {
    /// This gateway's display name in the list of sessions.
    pub gateway: String,
    /// The views of the request records (ADR 71). The store sends them the deletions of lifecycle rules and rewinds.
    pub views: Views,
    /// The number of the store's catalog database ([`crate::sharding`]); 0 for the first or only one.
    pub database: usize,
    /// Whether no other process can write (L10). Sessions that are open at start-up then belong to dead processes and are closed
    /// at once. Ignored for a shared catalog.
    pub sole_writer: bool,
    /// How long a request waits for a quorum of zones, a session or the catalog, before it fails with a retryable error.
    pub request_timeout: Duration,
    /// How many reads may wait for an additional database during its outage. The same limit applies separately to writes.
    pub waiting_requests_max: usize,
    /// The shorter wait that applies while fewer than two zones are online, when nothing can be stored.
    pub request_timeout_without_quorum: Duration,
    /// The timeout of one catalog call by a background job or heartbeat.
    pub catalog_deadline: Duration,
    /// The initial retry backoff. It doubles up to [`StoreConfig::retry_pause_max`].
    pub retry_pause: Duration,
    /// The maximum retry backoff.
    pub retry_pause_max: Duration,
    /// The catalog time without a heartbeat after which a session is closed (S2). Longer than [`SessionConfig::silence_max`].
    pub session_silence_max: Duration,
    /// The catalog time without a heartbeat after which another gateway takes over a background job. It may be short, because a
    /// lease only avoids duplicate work.
    pub lease_silence_max: Duration,
    /// Memory, placement and hedged reads. The grace period and the chunks per blob are clamped to the catalog's limits.
    pub replicator: ReplicatorConfig,
    /// The timeouts of zones.
    pub zones: ZonesConfig,
    /// Session heartbeats and replacement (S1).
    pub session: SessionConfig,
    /// Whether background jobs run. They are off in the target of a migration, whose contents are still incomplete.
    pub runs_jobs: bool,
    /// Whether a bucket history will be started for this store. If so, jobs delete nothing until it has started (H2).
    pub has_history: bool,
    /// Repair (B4).
    pub repair: RepairConfig,
    /// The deletion of unreferenced blobs (B5).
    pub deletion: DeletionConfig,
    /// The garbage collection of orphaned chunks (S2).
    pub collector: CollectorConfig,
    /// Compaction, which moves live chunks to reclaim space.
    pub compaction: CompactionConfig,
    /// Scrubbing (B1).
    pub scrub: ScrubConfig,
    /// The verification of quarantined volumes (L7).
    pub quarantine: QuarantineConfig,
    /// The default layouts of the storage classes, and the scan that applies them.
    pub classes: ClassesConfig,
    /// The conversion of blobs between layouts (B9).
    pub conversion: ConversionConfig,
    /// The release of abandoned parts.
    pub reaper: ReaperConfig,
    /// The trash for buckets that were deleted with their contents.
    pub trash: TrashConfig,
    /// The versions that are kept for a rewind.
    pub undo: UndoConfig,
    /// The application of lifecycle rules.
    pub lifecycle: LifecycleConfig,
    /// The cache of access keys and buckets (R3).
    pub settings: SettingsConfig,
    /// The number of parts that one catalog query fetches while a multipart object is read.
    pub manifest_page: u32,
    /// The memory of the services that run on the store.
    pub buffers: BuffersConfig,
}

/// Limits on data that waits to be saved or sent, in bytes.
#[derive(Debug, Clone, Copy)]
pub struct BuffersConfig {
    /// Unsaved entries of the bucket history. Reaching this limit means that the catalog is failing. New entries
    /// are then lost.
    pub history: usize,
    /// Unwritten lines of the server access logs of all buckets.
    pub server_logs: usize,
    /// The bodies of large objects on their way to one remote. Small objects have a separate limit of the same size.
    pub replication: usize,
}

/// The release of abandoned parts ([`cairn_catalog::Catalog::reap`]).
#[derive(Debug, Clone)]
pub struct ReaperConfig {
    /// The maximum number of parts in one commit.
    pub parts_max: u32,
    /// The polling interval while there is nothing to do.
    pub idle_pause: Duration,
}

/// How long deleted buckets can be restored ([`cairn_catalog::Commits::trash_bucket`]).
#[derive(Debug, Clone)]
pub struct TrashConfig {
    /// The retention of the buckets that this gateway deletes, in catalog time (T1).
    pub keep_for: Duration,
    /// How often the trash is checked for expired buckets.
    pub check_interval: Duration,
}

/// The limits on kept versions (V1, V3). They apply once [`crate::undo::start`] was called.
#[derive(Debug, Clone)]
pub struct UndoConfig {
    /// How long a bucket without its own period keeps removed versions, in catalog time (T1).
    pub period: Duration,
    /// Their rows and inline bodies may take as much as the rows of all other versions, and at least this many bytes.
    pub catalog_bytes_min: u64,
    /// The most zones that share the free space of one disk.
    pub zones_on_one_disk: u64,
}

/// The limits of the settings cache (R3).
#[derive(Debug, Clone)]
pub struct SettingsConfig {
    /// The cache is not used once the catalog's last confirmation is this old (R3: one second).
    pub confirmed_for_max: Duration,
    /// At this age one request refreshes the confirmation, while the others are still served from the cache.
    pub refresh_after: Duration,
    /// The memory for cached keys, buckets, settings and sessions, with their compiled policies (A9).
    pub bytes_max: usize,
}

impl Default for StoreConfig {
    fn default() -> Self {
        Self {
            gateway: "gateway".to_owned(),
            views: Views::default(),
            database: 0,
            sole_writer: true,
            request_timeout: Duration::from_secs(30),
            waiting_requests_max: 512,
            request_timeout_without_quorum: Duration::from_secs(5),
            catalog_deadline: Duration::from_secs(10),
            retry_pause: Duration::from_millis(10),
            retry_pause_max: Duration::from_millis(500),
            session_silence_max: Duration::from_secs(30),
            lease_silence_max: Duration::from_secs(10),
            replicator: ReplicatorConfig::default(),
            zones: ZonesConfig::default(),
            // A heartbeat's timeout is half of `silence_max`. On busy disks, a heartbeat needs the whole `catalog_deadline`.
            session: SessionConfig { silence_max: Duration::from_secs(20), ..SessionConfig::default() },
            runs_jobs: true,
            has_history: false,
            repair: RepairConfig::default(),
            deletion: DeletionConfig::default(),
            collector: CollectorConfig::default(),
            compaction: CompactionConfig::default(),
            scrub: ScrubConfig::default(),
            quarantine: QuarantineConfig::default(),
            classes: ClassesConfig::default(),
            conversion: ConversionConfig::default(),
            reaper: ReaperConfig::default(),
            trash: TrashConfig::default(),
            undo: UndoConfig { period: Duration::from_hours(24), catalog_bytes_min: 2 << 30, zones_on_one_disk: 1 },
            lifecycle: LifecycleConfig::default(),
            settings: SettingsConfig::default(),
            manifest_page: 16,
            buffers: BuffersConfig { history: 64 << 20, server_logs: 128 << 20, replication: 192 << 20 },
        }
    }
}

impl Default for ReaperConfig {
    fn default() -> Self {
        Self { parts_max: 256, idle_pause: Duration::from_secs(5) }
    }
}

impl Default for TrashConfig {
    fn default() -> Self {
        Self { keep_for: Duration::from_hours(7 * 24), check_interval: Duration::from_mins(10) }
    }
}

impl Default for SettingsConfig {
    fn default() -> Self {
        Self { confirmed_for_max: Duration::from_secs(1), refresh_after: Duration::from_millis(500), bytes_max: 256 << 20 }
    }
}
