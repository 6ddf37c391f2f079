//! The [`Store`]: its components, start-up, shutdown and status.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cairn_catalog::{Catalog, CatalogFuture, CloseSilentSessions, WriteFreeze};
use cairn_disk::Random;
use cairn_replica::catalog_port::{BlobCatalog, with_timeout};
use cairn_replica::collector::{Collector, CollectorProgress};
use cairn_replica::compact::{CompactionProgress, CompactionWorker};
use cairn_replica::jobs::deletion::{DeletionProgress, DeletionWorker};
use cairn_replica::jobs::leases::Work;
use cairn_replica::jobs::quarantine::{QuarantineProgress, QuarantineWorker};
use cairn_replica::repair::{RepairProgress, RepairWorker};
use cairn_replica::scrub::{ScrubProgress, ScrubWorker};
use cairn_replica::zones::{OperationCounts, ZoneHealth};
use cairn_replica::{Replicator, SessionSupervisor, Zones};
use cairn_types::ids::ZONE_COUNT;
use cairn_types::{SessionId, ZoneIndex};
use cairn_zone::Zone;
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::api::StoreResult;
use crate::audit::{AuditConfig, AuditReport, AuditRun, Audits};
use crate::config::StoreConfig;
use crate::core::Core;
use crate::identity::settings_cache::SettingsCache;
use crate::objects::lifecycle::{Lifecycle, LifecycleActivity};
use crate::objects::reaper::{Reaper, ReaperProgress};
use crate::objects::trash::Trash;
use crate::secrets::KeyRing;

/// The shortest grace period that any gateway may be configured with.
pub const GARBAGE_GRACE_MIN: Duration = Duration::from_secs(10);
/// How often a zone with an open circuit breaker is probed.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// The components of a store.
pub struct StoreParts {
    /// The metadata catalog.
    pub catalog: Arc<dyn Catalog>,
    /// The three zones, in the order of their indices.
    pub zones: [Arc<dyn Zone>; ZONE_COUNT],
    /// For ids, nonces and secrets.
    pub random: Arc<dyn Random>,
    /// The master key or keys (K1).
    pub keys: KeyRing,
    /// Limits and intervals.
    pub config: StoreConfig,
}

struct Workers {
    repair: RepairWorker,
    deletion: DeletionWorker,
    collector: Collector,
    compaction: CompactionWorker,
    scrub: ScrubWorker,
    quarantine: QuarantineWorker,
    reaper: Reaper,
    trash: Trash,
    lifecycle: Lifecycle,
    session_supervisor: SessionSupervisor,
}

struct Running {
    /// The workers are stopped before the session.
    stop_workers: watch::Sender<bool>,
    stop_session: watch::Sender<bool>,
    workers: Vec<JoinHandle<()>>,
    session: JoinHandle<()>,
}

/// Implements [`crate::api::ObjectStore`] and administration on a catalog and three zones, and runs the background jobs.
pub struct Store {
    pub(crate) core: Arc<Core>,
    pub(crate) settings: SettingsCache,
    /// Serializes changes to secrets, each of which reads and then writes.
    pub(crate) changing_secrets: tokio::sync::Mutex<()>,
    workers: Arc<Workers>,
    audits: Audits,
    running: Mutex<Option<Running>>,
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
    /// The total and free bytes of the memory budget for request bodies.
    pub write_memory: (usize, usize),
    /// The number of uploads in progress.
    pub uploads: usize,
    /// Repair and zone rebuilds.
    pub repair: RepairProgress,
    /// The deletion of unreferenced blobs.
    pub deletion: DeletionProgress,
    /// The garbage collection of orphaned chunks.
    pub collector: CollectorProgress,
    /// Compaction.
    pub compaction: CompactionProgress,
    /// Scrubbing.
    pub scrub: ScrubProgress,
    /// The verification of quarantined volumes.
    pub quarantine: QuarantineProgress,
    /// The release of abandoned parts.
    pub reaper: ReaperProgress,
    /// The application of lifecycle rules.
    pub lifecycle: LifecycleActivity,
    /// The replica layer's counters.
    pub counts: ReplicaCounts,
}

/// The replica layer's counters since start-up; see [`cairn_replica::replicator::Counters`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ReplicaCounts {
    /// Chunks that reached a write quorum.
    pub chunks_written: u64,
    /// Chunks that did not reach a write quorum.
    pub chunks_failed: u64,
    /// Straggler copies that were added to their blobs.
    pub stragglers_folded: u64,
    /// Straggler copies that were rejected and deleted.
    pub stragglers_refused: u64,
    /// Writes that were abandoned because their zone was too slow.
    pub writes_abandoned: u64,
    /// Unreferenced copies that were deleted.
    pub copies_discarded: u64,
    /// Reads that were hedged to a second zone.
    pub reads_hedged: u64,
    /// Data bytes that were read from the cache.
    pub bytes_from_cache: u64,
    /// Data bytes that were read from zones.
    pub bytes_from_zones: u64,
    /// Corrupt copies, each counted once.
    pub damage_found: u64,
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
        };
        let zones = Zones::new(zones, config.zones.clone());
        let replicator = Replicator::start(zones, Arc::new(adapter), config.replicator.clone());
        let workers = Arc::new(Workers {
            repair: RepairWorker::new(Arc::clone(&replicator), config.repair.clone()),
            deletion: DeletionWorker::new(Arc::clone(&replicator), config.deletion.clone()),
            collector: Collector::new(Arc::clone(&replicator), config.collector.clone()),
            compaction: CompactionWorker::new(Arc::clone(&replicator), config.compaction.clone()),
            scrub: ScrubWorker::new(Arc::clone(&replicator), config.scrub.clone()),
            quarantine: QuarantineWorker::new(Arc::clone(&replicator), config.quarantine.clone()),
            reaper: Reaper::new(Arc::clone(&catalog), &config),
            trash: Trash::new(Arc::clone(&catalog), Arc::clone(&replicator), &config),
            lifecycle: Lifecycle::new(Arc::clone(&catalog), Arc::clone(&replicator), &config),
            session_supervisor: SessionSupervisor::new(Arc::clone(&replicator), config.session.clone()),
        });
        let settings = SettingsCache::new(config.settings.clone(), keys);
        let core = Arc::new(Core { catalog, replicator, random, config, stopping: AtomicBool::new(false) });
        let running = run(&core, &workers);
        Arc::new(Self {
            core,
            settings,
            changing_secrets: tokio::sync::Mutex::new(()),
            workers,
            audits: Audits::default(),
            running: Mutex::new(Some(running)),
            write_freeze: Mutex::default(),
        })
    }

    /// Rejects new writes and waits up to `at_most` for running writes and workers. It then closes the session, so that the next
    /// start need not wait for its expiry (S1). Drain requests before calling this.
    pub async fn stop(&self, at_most: Duration) {
        self.core.stopping.store(true, Ordering::Relaxed);
        self.audits.stop();
        let Some(running) = self.running.lock().take() else { return };
        let Running { stop_workers, stop_session, workers, session } = running;
        let end = tokio::time::Instant::now() + at_most;
        stop_workers.send_replace(true);
        for mut worker in workers {
            if tokio::time::timeout_at(end, &mut worker).await.is_err() {
                worker.abort();
            }
        }
        self.core.replicator.drain(end.saturating_duration_since(tokio::time::Instant::now())).await;
        stop_session.send_replace(true);
        let mut session = session;
        // Closing is one commit, which gets some time even if draining used all of it.
        let closing = end.max(tokio::time::Instant::now() + Duration::from_secs(1));
        if tokio::time::timeout_at(closing, &mut session).await.is_err() {
            tracing::warn!("could not close the writer session; it will expire");
            session.abort();
        }
        self.core.replicator.abort();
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

    /// Whether this gateway currently runs this background job for all that share the catalog; `false` if that is unknown.
    pub async fn does(&self, work: Work) -> bool {
        self.core.replicator.does(work).await.unwrap_or(false)
    }

    /// Leaves a background job to the other gateways. If the catalog is unavailable, the next call releases the lease.
    pub async fn declines(&self, work: Work) {
        let _ = self.core.replicator.declines(work).await;
    }

    /// Keeps the write freeze for the rest of the process.
    pub(crate) fn keep_frozen(&self, standstill: WriteFreeze) {
        *self.write_freeze.lock() = Some(standstill);
    }

    /// The writer sessions that this store keeps open.
    pub(crate) fn own_sessions(&self) -> Vec<SessionId> {
        self.workers.session_supervisor.kept()
    }

    /// The current status.
    #[must_use]
    pub fn status(&self) -> StoreStatus {
        let replicator = &self.core.replicator;
        let counters = replicator.counters();
        let count = |counter: &std::sync::atomic::AtomicU64| counter.load(Ordering::Relaxed);
        StoreStatus {
            session: replicator.session().map(|session| session.id()),
            zones: ZoneIndex::ALL.map(|zone| replicator.zones().health(zone)),
            write_memory: (replicator.budget().size(), replicator.budget().free()),
            uploads: replicator.budget().uploads(),
            repair: self.workers.repair.progress(),
            deletion: self.workers.deletion.progress(),
            collector: self.workers.collector.progress(),
            compaction: self.workers.compaction.progress(),
            scrub: self.workers.scrub.progress(),
            quarantine: self.workers.quarantine.progress(),
            reaper: self.workers.reaper.progress(),
            lifecycle: self.workers.lifecycle.activity(),
            counts: ReplicaCounts {
                chunks_written: count(&counters.chunks_written),
                chunks_failed: count(&counters.chunks_failed),
                stragglers_folded: count(&counters.stragglers_folded),
                stragglers_refused: count(&counters.stragglers_refused),
                writes_abandoned: count(&counters.writes_abandoned),
                copies_discarded: count(&counters.copies_discarded),
                reads_hedged: count(&counters.reads_hedged),
                bytes_from_cache: count(&counters.bytes_from_cache),
                bytes_from_zones: count(&counters.bytes_from_zones),
                damage_found: count(&counters.damage_found),
            },
        }
    }

    /// The write and read counters of each zone since start-up, in that order.
    #[must_use]
    pub fn zone_operations(&self) -> [[OperationCounts; 2]; ZONE_COUNT] {
        ZoneIndex::ALL.map(|zone| self.core.replicator.zones().operation_counts(zone))
    }

    /// Starts an audit; returns `false` if one is already running.
    pub fn start_audit(&self, config: AuditConfig) -> bool {
        self.audits.start(AuditRun::new(Arc::clone(&self.core), config))
    }

    /// Stops the running audit, if any.
    pub fn stop_audit(&self) {
        self.audits.stop();
    }

    /// The report of the running or most recent audit since start-up.
    #[must_use]
    pub fn audit(&self) -> Option<AuditReport> {
        self.audits.report()
    }

    /// Changes something that [`SettingsCache`] holds. The next request through this store sees it, whatever the result.
    pub(crate) async fn change_settings<'a, T>(
        &'a self,
        change: impl FnMut(&'a dyn Catalog) -> CatalogFuture<'a, T>,
    ) -> StoreResult<T> {
        let invalidate = InvalidateOnDrop(&self.settings);
        let result = self.core.change(change).await;
        drop(invalidate);
        result
    }
}

/// Invalidates the cache on drop, so also when a change's future is dropped: the change may have happened.
pub(crate) struct InvalidateOnDrop<'a>(pub(crate) &'a SettingsCache);

impl Drop for InvalidateOnDrop<'_> {
    fn drop(&mut self) {
        self.0.changed();
    }
}

fn run(core: &Arc<Core>, workers: &Arc<Workers>) -> Running {
    let stop_workers = watch::Sender::new(false);
    let stop_session = watch::Sender::new(false);
    macro_rules! spawn {
        ($($worker:ident),*) => {
            vec![$({
                let (workers, stop) = (Arc::clone(workers), stop_workers.subscribe());
                tokio::spawn(async move { workers.$worker.run(stop).await })
            }),*]
        };
    }
    let mut handles = if core.config.runs_jobs {
        spawn![repair, deletion, collector, compaction, scrub, quarantine, reaper, trash, lifecycle]
    } else {
        Vec::new()
    };
    let (probed, mut stop) = (Arc::clone(core), stop_workers.subscribe());
    handles.push(tokio::spawn(async move {
        let probed = &probed;
        // Each zone is probed independently, so that a hung one does not delay the recovery of another.
        let probing = join_all(ZoneIndex::ALL.map(|zone| async move {
            loop {
                tokio::time::sleep(PROBE_INTERVAL).await;
                probed.replicator.probe(zone).await;
            }
        }));
        tokio::select! {
            biased;
            _ = stop.wait_for(|stop| *stop) => {}
            _ = probing => {}
        }
    }));
    let (core, workers, stop) = (Arc::clone(core), Arc::clone(workers), stop_session.subscribe());
    let session = tokio::spawn(async move {
        if core.config.sole_writer && !close_stale_sessions(&core, stop.clone()).await {
            return;
        }
        workers.session_supervisor.run(stop).await;
    });
    Running { stop_workers, stop_session, workers: handles, session }
}

/// Closes the sessions of this store's earlier processes (L10), before a new one is opened. Returns `false` on shutdown.
async fn close_stale_sessions(core: &Core, mut stop: watch::Receiver<bool>) -> bool {
    while !*stop.borrow() {
        let closing = core.catalog.close_silent_sessions(CloseSilentSessions { silent_for: Duration::ZERO });
        match with_timeout(core.config.catalog_deadline, closing).await {
            Ok(_) => return true,
            Err(error) => tracing::warn!(%error, "waiting for the catalog"),
        }
        tokio::select! {
            biased;
            _ = stop.wait_for(|stop| *stop) => return false,
            () = tokio::time::sleep(core.config.retry_pause_max) => {}
        }
    }
    false
}

impl Drop for Store {
    fn drop(&mut self) {
        self.audits.stop();
        // Behaves like a crash. The workers hold their own references to what they need.
        if let Some(Running { workers, session, .. }) = self.running.lock().take() {
            for worker in workers {
                worker.abort();
            }
            session.abort();
            self.core.replicator.abort();
        }
    }
}
