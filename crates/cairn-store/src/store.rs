//! The [`Store`]: its components, start-up, shutdown and status.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use cairn_catalog::{Catalog, CatalogFuture, WriteFreeze};
use cairn_disk::Random;
use cairn_replica::catalog_port::BlobCatalog;
use cairn_replica::replicator::Counters;
use cairn_replica::zones::{OperationCounts, ZoneHealth};
use cairn_replica::{Replicator, SessionSupervisor, Zones};
use cairn_types::ids::ZONE_COUNT;
use cairn_types::{BucketId, SessionId, ZoneIndex};
use cairn_zone::Zone;
use futures::future::BoxFuture;
use parking_lot::Mutex;

use crate::api::{Author, BucketConfigChange, StoreResult};
use crate::config::StoreConfig;
use crate::core::Core;
use crate::identity::settings_cache::SettingsCache;
use crate::jobs::Jobs;
use crate::secrets::KeyRing;
use crate::storage::Storage;

/// The shortest grace period that any gateway may be configured with.
pub const GARBAGE_GRACE_MIN: Duration = Duration::from_secs(10);

/// The components of a store.
pub struct StoreParts {
    /// The metadata catalog.
    pub catalog: Arc<Catalog>,
    /// The three zones, in the order of their indices.
    pub zones: [Arc<dyn Zone>; ZONE_COUNT],
    /// For ids, nonces and secrets.
    pub random: Arc<dyn Random>,
    /// The master key or keys (K1).
    pub keys: KeyRing,
    /// Limits and intervals.
    pub config: StoreConfig,
}

/// Checks a bucket's configuration against things that the store does not know, such as the remotes that it refers to (N6).
pub trait ConfigValidator: Send + Sync {
    /// Fails if the change must not be stored.
    fn validate<'a>(&'a self, bucket: BucketId, change: &'a BucketConfigChange) -> BoxFuture<'a, StoreResult<()>>;
}

/// Implements [`crate::api::ObjectStore`] and administration on a catalog and three zones, and runs the background jobs.
pub struct Store {
    pub(crate) core: Arc<Core>,
    pub(crate) settings: SettingsCache,
    /// The validator owns the store, so this reference is weak.
    pub(crate) config_validator: OnceLock<Weak<dyn ConfigValidator>>,
    /// Serializes changes to secrets, each of which reads and then writes.
    pub(crate) changing_secrets: tokio::sync::Mutex<()>,
    jobs: Arc<Jobs>,
    sessions: Arc<SessionSupervisor>,
    storage: Storage,
    /// The permanent write freeze of a store that has been migrated.
    write_freeze: Mutex<Option<WriteFreeze>>,
}

/// The status of a store.
#[derive(Debug, Clone)]
pub struct StoreStatus {
    /// The open writer session. Without one, nothing can be written.
    pub session: Option<SessionId>,
    /// The health of each zone.
    pub zones: [ZoneHealth; ZONE_COUNT],
    /// The memory budget for request bodies, in bytes.
    pub write_memory: usize,
    /// Its free bytes.
    pub free_write_memory: usize,
    /// The number of uploads in progress.
    pub uploads: usize,
    /// The number of corruption reports that await the repair job.
    pub corruption_reports: u64,
}

impl Store {
    /// Starts the background jobs, and opens a writer session as soon as the catalog allows. Call it within a Tokio runtime.
    /// Requests are accepted at once, and wait up to [`StoreConfig::request_timeout`] until they can be served.
    #[must_use]
    pub fn start(parts: StoreParts) -> Arc<Self> {
        let StoreParts { catalog, zones, random, keys, mut config } = parts;
        let limits = catalog.limits();
        // In a shared catalog, the open sessions may belong to other gateways.
        config.sole_writer &= !catalog.is_shared();
        config.zones.are_local_disks = !catalog.is_shared();
        // S4 and B5 must use the same grace period, and other gateways may be configured with a shorter one.
        config.replicator.garbage_grace =
            if catalog.is_shared() { limits.garbage_grace.min(GARBAGE_GRACE_MIN) } else { limits.garbage_grace };
        config.replicator.blob_chunks_max = config.replicator.blob_chunks_max.min(limits.blob_chunks_max);
        let content_chunks_max =
            limits.content_chunks_max.min(limits.extents_max.saturating_mul(config.replicator.blob_chunks_max));
        config.replicator.content_chunks_max = config.replicator.content_chunks_max.min(content_chunks_max);
        let adapter = BlobCatalog {
            catalog: Arc::clone(&catalog),
            gateway: config.gateway.clone(),
            session_silence_max: config.session_silence_max,
            lease_silence_max: config.lease_silence_max,
            deadline: config.catalog_deadline,
            volume_finder: zones[0].volume_finder(),
        };
        let zones = Zones::new(zones, config.zones.clone());
        let replicator = Replicator::start(zones, Arc::new(adapter), config.replicator.clone());
        let sessions = Arc::new(SessionSupervisor::new(Arc::clone(&replicator), Arc::clone(&random), config.session.clone()));
        if config.sole_writer {
            sessions.close_earlier_sessions_first();
        }
        let settings = SettingsCache::new(config.settings.clone(), keys);
        let core = Arc::new(Core {
            catalog,
            replicator,
            random,
            waiting: crate::outage::Waiting::new(config.waiting_requests_max),
            config,
            stopping: AtomicBool::new(false),
            is_migrated: AtomicBool::new(false),
            classes: crate::storage_classes::SharedClasses::default(),
            parts: crate::objects::parts::PartCache::default(),
            hints: crate::objects::hints::Hints::default(),
            first_store: Mutex::default(),
            history: OnceLock::new(),
        });
        let store = Arc::new(Self {
            jobs: Jobs::new(&core, &sessions),
            storage: Storage(Arc::clone(&core)),
            core,
            settings,
            config_validator: OnceLock::new(),
            changing_secrets: tokio::sync::Mutex::new(()),
            sessions,
            write_freeze: Mutex::default(),
        });
        *store.core.first_store.lock() = Arc::downgrade(&store);
        if store.core.config.runs_jobs {
            store.jobs.start(crate::losses::job(&store));
        }
        store
    }

    /// Makes every later change of a bucket's configuration pass `validator`. A store has at most one.
    pub fn set_config_validator(&self, validator: Weak<dyn ConfigValidator>) {
        assert!(self.config_validator.set(validator).is_ok(), "the store already has a validator");
    }

    /// Rejects new writes and waits up to `at_most` for running writes and jobs. It then closes the session, so that the next
    /// start need not wait for its expiry (S1). Drain requests before calling this.
    pub async fn stop(&self, at_most: Duration) {
        self.core.stopping.store(true, Ordering::Relaxed);
        self.jobs.stop(tokio::time::Instant::now() + at_most).await;
    }

    /// Whether the store can accept writes: a session is open and two zones are writable.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        let zones = self.core.replicator.zones();
        // In clustered mode, the zones' supervisor decides whether they are online. An open circuit breaker may only mean that a
        // zone is slow, and a load balancer that removed the gateway for that would drop its connections at peak load.
        let is_clustered = self.core.catalog.is_shared();
        let writable = ZoneIndex::ALL.into_iter().filter(|zone| {
            let health = zones.health(*zone);
            health.incarnation.is_some() && (health.writes_pass || is_clustered)
        });
        let has_session = self.core.replicator.session().is_some_and(|session| session.is_open());
        has_session && writable.count() >= 2 && !self.core.stopping.load(Ordering::Relaxed)
    }

    /// The notes of this store's catalog database.
    #[must_use]
    pub fn note_access(&self) -> cairn_catalog::notes::NoteAccess<'_> {
        self.core.notes()
    }

    /// The configuration that it was started with.
    #[must_use]
    pub fn config(&self) -> &StoreConfig {
        &self.core.config
    }

    /// The background jobs.
    #[must_use]
    pub fn jobs(&self) -> &Jobs {
        &self.jobs
    }

    /// The replica layer, which gives the verdict on health.
    #[must_use]
    pub fn replicator(&self) -> &Arc<Replicator> {
        &self.core.replicator
    }

    /// The counters of the data path since start-up.
    #[must_use]
    pub fn counters(&self) -> &Counters {
        self.core.replicator.counters()
    }

    /// Keeps the write freeze for the rest of the process. Writes then fail at once instead of waiting for its end.
    pub fn keep_frozen(&self, freeze: WriteFreeze) {
        *self.write_freeze.lock() = Some(freeze);
        self.core.is_migrated.store(true, Ordering::Relaxed);
    }

    /// The writer sessions that this store keeps open.
    #[must_use]
    pub fn own_sessions(&self) -> Vec<SessionId> {
        self.sessions.kept()
    }

    /// The current status.
    #[must_use]
    pub fn status(&self) -> StoreStatus {
        let replicator = &self.core.replicator;
        StoreStatus {
            session: replicator.session().map(|session| session.id()),
            zones: ZoneIndex::ALL.map(|zone| replicator.zones().health(zone)),
            write_memory: replicator.budget().size(),
            free_write_memory: replicator.budget().free(),
            uploads: replicator.budget().uploads(),
            corruption_reports: replicator.corruption_reports(),
        }
    }

    /// The write and read counters of each zone since start-up, in that order.
    #[must_use]
    pub fn zone_operations(&self) -> [[OperationCounts; 2]; ZONE_COUNT] {
        ZoneIndex::ALL.map(|zone| self.core.replicator.zones().operation_counts(zone))
    }

    /// The rows and chunks below the objects.
    #[must_use]
    pub fn storage(&self) -> &Storage {
        &self.storage
    }

    /// Changes something that [`SettingsCache`] holds. The next request through this store sees it, whatever the result.
    pub(crate) async fn change_settings<'a, T>(
        &'a self,
        author: &'a Author,
        change: impl FnMut(cairn_catalog::Commits<'a>) -> CatalogFuture<'a, T>,
    ) -> StoreResult<T> {
        let invalidate = InvalidateOnDrop(&self.settings);
        let result = self.core.change_by(author, change).await;
        drop(invalidate);
        result
    }
}

/// Invalidates the cache on drop. This includes a change whose future is dropped, because that change may have been committed.
pub(crate) struct InvalidateOnDrop<'a>(pub(crate) &'a SettingsCache);

impl Drop for InvalidateOnDrop<'_> {
    fn drop(&mut self) {
        self.0.changed();
    }
}

impl Drop for Store {
    fn drop(&mut self) {
        self.jobs.abort();
    }
}
