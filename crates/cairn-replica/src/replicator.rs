//! The state that the writers, readers and background jobs of one gateway share.

use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use cairn_catalog::CatalogError;
use cairn_jobs::{Context, Leaseholder, Runner};
use cairn_mutation::{Rule, holds};
use cairn_types::ids::ZONE_COUNT;
use cairn_types::{ChunkId, Incarnation, ZoneIndex};
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc};

use crate::catalog_port::{Blob, BlobCatalog, Incarnations, PerZone, PortResult, Replica};
use crate::data_path::budget::MemoryBudget;
use crate::data_path::chunk_cache::ChunkCache;
use crate::data_path::downloads::Downloads;
use crate::data_path::large_reads::LargeReads;
use crate::data_path::placement::PlacementConfig;
use crate::data_path::progress::Straggler;
use crate::data_path::read_plan::HedgeConfig;
use crate::data_path::read_spread::ReadSpread;
use crate::jobs::corruption_queue::{CorruptionQueue, CorruptionReport};
use crate::jobs::repair::ClientLatency;
use crate::jobs::salvage::Salvage;
use crate::leaseholder::Gateway;
use crate::losses::Losses;
use crate::redundancy::ZoneMetadata;
use crate::redundancy::faults::FaultWatch;
use crate::tasks::TaskGroup;
use crate::writer_session::WriterSession;
use crate::zones::Zones;

/// Limits and timing of the data path. The defaults suit a gateway in embedded mode.
#[derive(Debug, Clone)]
pub struct ReplicatorConfig {
    /// The memory for all uploads together, in bytes.
    pub write_memory: usize,
    /// The memory for all downloads together, in bytes. It determines the size of read pieces.
    pub download_memory: usize,
    /// Further memory for larger pieces, for zones that prefer them and for decoding.
    pub read_memory: usize,
    /// An upper limit on the chunks that an evacuation, a migration or a restore holds in memory.
    pub copies_at_once: usize,
    /// The size of the chunk cache in bytes, or 0 to disable it. The cache helps when zones are on other machines.
    pub chunk_cache_memory: usize,
    /// The maximum number of chunks per blob. A longer body becomes several blobs.
    pub blob_chunks_max: usize,
    /// The catalog's limit on the chunks of one body. A body of declared length stays within it.
    pub content_chunks_max: usize,
    /// Timeouts and backoff for chunk writes.
    pub placement: PlacementConfig,
    /// Limits of hedged reads.
    pub hedge: HedgeConfig,
    /// The zones in order of read preference, nearest first.
    pub preference: [ZoneIndex; ZONE_COUNT],
    /// Whether the first of them is in this gateway's datacentre, and the others are not.
    pub has_own_zone: bool,
    /// The maximum number of read attempts when no zone responds.
    pub read_rounds_max: u32,
    /// The initial backoff between read attempts. It doubles each time.
    pub read_pause: Duration,
    /// How long the chunks of a blob that is pending deletion are kept (B5). Reads older than half of it recheck their version
    /// (S4).
    pub garbage_grace: Duration,
    /// How long stragglers are batched before they are registered (B4).
    pub straggler_batch_delay: Duration,
    /// The capacity of each queue: stragglers, deletes and corruption reports. Overflow is left to repair, garbage collection and
    /// scrub.
    pub queue_max: usize,
    /// The blobs in one page of a survey. A gateway computes the verdict at once if one page suffices.
    pub survey_page: usize,
    /// After this many blobs, the caller of a preview leaves the rest to a job.
    pub preview_blobs: u64,
    /// Set if the stores of several catalog databases use the same disks, so that each one's repair yields to all clients.
    pub shared_clients: Option<Arc<ClientLatency>>,
}

impl Default for ReplicatorConfig {
    fn default() -> Self {
        Self {
            write_memory: 192 * 1024 * 1024,
            download_memory: 384 * 1024 * 1024,
            read_memory: 96 * 1024 * 1024,
            copies_at_once: 16,
            chunk_cache_memory: 0,
            blob_chunks_max: 512,
            content_chunks_max: 40 * 1024,
            placement: PlacementConfig::default(),
            hedge: HedgeConfig::default(),
            preference: ZoneIndex::ALL,
            has_own_zone: false,
            read_rounds_max: 4,
            read_pause: Duration::from_millis(100),
            garbage_grace: Duration::from_secs(3_600),
            straggler_batch_delay: Duration::from_millis(20),
            queue_max: 65_536,
            survey_page: 1_000,
            preview_blobs: 16_000,
            shared_clients: None,
        }
    }
}

/// Whether the record references the reported copy.
fn references(blob: Option<&Blob>, report: &CorruptionReport) -> bool {
    // A blob that is pending deletion may reference copies that have already been deleted.
    let chunk = blob.filter(|blob| !blob.pending_deletion).and_then(|blob| blob.chunk(report.id.ordinal));
    let referenced = chunk.and_then(|chunk| chunk.replicas.get(report.zone.get())?.as_ref());
    referenced.is_some_and(|referenced| referenced.incarnation == report.incarnation && referenced.locator == report.locator)
}

/// Counters of the data path since startup.
#[derive(Debug, Default)]
pub struct Counters {
    /// Chunks that reached a quorum.
    pub chunks_written: AtomicU64,
    /// Chunks that did not reach a quorum.
    pub chunks_failed: AtomicU64,
    /// Stragglers that were registered.
    pub stragglers_registered: AtomicU64,
    /// Stragglers that were rejected and deleted.
    pub stragglers_refused: AtomicU64,
    /// Hedged reads.
    pub reads_hedged: AtomicU64,
    /// Reads that were sent from a hint, during the lookup of their version.
    pub hinted_reads_sent: AtomicU64,
    /// Those of them that the confirmed version needed.
    pub hinted_reads_used: AtomicU64,
    /// Data bytes that were read from the chunk cache.
    pub bytes_from_cache: AtomicU64,
    /// Data bytes that were read from zones.
    pub bytes_from_zones: AtomicU64,
    /// Distinct corrupt copies that were found.
    pub damage_found: AtomicU64,
}

impl Counters {
    pub(crate) fn add(counter: &AtomicU64, count: usize) {
        counter.fetch_add(count as u64, Ordering::Relaxed);
    }
}

/// The replica layer of one gateway.
pub struct Replicator {
    pub(crate) zones: Arc<Zones>,
    pub(crate) catalog: Arc<BlobCatalog>,
    pub(crate) config: ReplicatorConfig,
    pub(crate) budget: Arc<MemoryBudget>,
    pub(crate) large_reads: LargeReads,
    pub(crate) chunk_cache: Option<ChunkCache>,
    pub(crate) downloads: Downloads,
    /// A running count of piece reads.
    pub(crate) reads: AtomicU64,
    pub(crate) read_spread: ReadSpread,
    pub(crate) tasks: TaskGroup,
    pub(crate) counters: Counters,
    pub(crate) clients: Arc<ClientLatency>,
    /// Lets [`crate::repair::pace`] read the repair job's counters and set its rate.
    pub(crate) repair_job: Mutex<Weak<Context>>,
    session: Arc<Mutex<Option<Arc<WriterSession>>>>,
    incarnations: Mutex<Incarnations>,
    hedge_credit: AtomicI64,
    stragglers_queue: mpsc::Sender<Straggler>,
    deletes: PerZone<mpsc::Sender<(Replica, ChunkId)>>,
    pub(crate) corruption: Mutex<CorruptionQueue>,
    /// Wakes the job that saves the reports.
    pub(crate) corruption_found: Notify,
    /// The errors of reads that met a corrupt row, until they are saved (B15).
    pub(crate) suspicions: Mutex<Vec<CatalogError>>,
    pub(crate) metadata: OnceLock<Arc<dyn ZoneMetadata>>,
    /// The known losses that the catalog does not store (B15).
    pub(crate) local_losses: Mutex<Losses>,
    pub(crate) previews: crate::previews::Previews,
    /// When this gateway last recorded that a shard may share a disk.
    pub(crate) shared_disk_noted: Mutex<Option<Duration>>,
    /// The unreadable chunks in the last verdict.
    pub(crate) last_unreadable: AtomicU64,
    pub(crate) fault_watch: Mutex<FaultWatch>,
    /// Held while the ends of faults or the suspicions are saved, so that each causes only one scan.
    pub(crate) fault_report: tokio::sync::Mutex<()>,
    pub(crate) salvage: Salvage,
    /// The expiry of each [`crate::Hold`].
    pub(crate) holds: Mutex<Vec<Weak<tokio::time::Instant>>>,
    /// The jobs that drain the queues.
    pub(crate) queues: Runner,
}

/// The receiving ends of a [`Replicator`]'s queues.
pub(crate) struct Queues {
    pub(crate) stragglers_queue: mpsc::Receiver<Straggler>,
    /// One for each zone, in index order.
    pub(crate) deletes: Vec<mpsc::Receiver<(Replica, ChunkId)>>,
}

/// The credit that one hedged read costs. Each ordinary read earns [`HedgeConfig::per_hundred`] credit.
const HEDGE_COST: i64 = 100;
/// The maximum burst of hedged reads.
const HEDGES_SAVED: i64 = 16;

/// The result of [`Replicator::report_corruption_unless_moved`].
#[derive(Clone, Copy)]
pub(crate) enum ReportOutcome {
    Reported,
    /// The catalog no longer references the copy, which was moved, repaired or deleted.
    Moved,
    /// Nothing was reported, so repair learns of the copy only when it is read again.
    CatalogUnavailable,
}

impl Replicator {
    /// Creates the shared state. The caller starts the jobs that drain the queues.
    pub(crate) fn new(zones: Arc<Zones>, catalog: Arc<BlobCatalog>, config: ReplicatorConfig) -> (Arc<Self>, Queues) {
        let (stragglers_queue, straggler_receiver) = mpsc::channel(config.queue_max.max(1));
        let corruption = Mutex::new(CorruptionQueue::new(config.queue_max));
        let (deletes, delete_receivers): (Vec<_>, Vec<_>) =
            ZoneIndex::ALL.into_iter().map(|_| mpsc::channel(config.queue_max.max(1))).unzip();
        let deletes: PerZone<_> = deletes.try_into().unwrap_or_else(|_| unreachable!("one queue for each zone"));
        let replicator = Arc::new(Self {
            zones,
            catalog,
            budget: MemoryBudget::new(config.write_memory),
            large_reads: LargeReads::new(config.read_memory),
            chunk_cache: ChunkCache::new(config.chunk_cache_memory),
            downloads: Downloads::new(config.download_memory),
            clients: config.shared_clients.clone().unwrap_or_default(),
            repair_job: Mutex::default(),
            config,
            reads: AtomicU64::new(1),
            read_spread: ReadSpread::default(),
            tasks: TaskGroup::new(),
            counters: Counters::default(),
            session: Arc::default(),
            incarnations: Mutex::new([Incarnation(0); ZONE_COUNT]),
            hedge_credit: AtomicI64::new(HEDGE_COST * HEDGES_SAVED),
            stragglers_queue,
            deletes,
            corruption,
            corruption_found: Notify::new(),
            suspicions: Mutex::default(),
            metadata: OnceLock::new(),
            local_losses: Mutex::default(),
            previews: crate::previews::Previews::default(),
            shared_disk_noted: Mutex::default(),
            last_unreadable: AtomicU64::new(0),
            fault_watch: Mutex::default(),
            fault_report: tokio::sync::Mutex::default(),
            salvage: Salvage::default(),
            holds: Mutex::default(),
            queues: Runner::default(),
        });
        (replicator, Queues { stragglers_queue: straggler_receiver, deletes: delete_receivers })
    }

    /// This gateway as a holder of leases.
    #[must_use]
    pub fn leaseholder(&self) -> Arc<dyn Leaseholder> {
        let catalog = Arc::clone(&self.catalog);
        let session = Arc::clone(&self.session);
        Arc::new(Gateway { catalog, session, zone: self.config.preference[0] })
    }

    /// Whether the catalog awaits a review (P5), or cannot say.
    pub async fn awaits_review(&self) -> bool {
        self.catalog.awaits_review().await.unwrap_or(true)
    }

    /// The jobs that drain the replicator's queues.
    #[must_use]
    pub fn queue_jobs(&self) -> Vec<Arc<Context>> {
        self.queues.contexts()
    }

    /// The number of corruption reports that await the repair job.
    #[must_use]
    pub fn corruption_reports(&self) -> u64 {
        self.corruption.lock().len() as u64
    }

    /// Whether the zones keep their chunks in volumes.
    #[must_use]
    pub fn has_volumes(&self) -> bool {
        self.catalog.volume_finder.is_some()
    }

    /// The zones.
    #[must_use]
    pub fn zones(&self) -> &Arc<Zones> {
        &self.zones
    }

    /// The latency of clients, which paces repair.
    #[must_use]
    pub fn clients(&self) -> &ClientLatency {
        &self.clients
    }

    /// The memory budget for uploads.
    #[must_use]
    pub fn budget(&self) -> &Arc<MemoryBudget> {
        &self.budget
    }

    /// The counters since startup.
    #[must_use]
    pub fn counters(&self) -> &Counters {
        &self.counters
    }

    /// Aborts all background tasks, as a crash would. In-flight writes become garbage.
    pub fn abort(&self) {
        self.tasks.abort();
        self.queues.abort();
    }

    /// Waits up to `at_most` for in-flight writes and stragglers. Call it at shutdown, before the session is closed.
    pub async fn drain(&self, at_most: Duration) {
        let end = tokio::time::Instant::now() + at_most;
        while tokio::time::Instant::now() < end {
            let queued = self.stragglers_queue.max_capacity() - self.stragglers_queue.capacity()
                + self.deletes.iter().map(|queue| queue.max_capacity() - queue.capacity()).sum::<usize>();
            if queued == 0 && self.tasks.is_empty() {
                return;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    /// The session for new writes. Writes are rejected while there is none.
    #[must_use]
    pub fn session(&self) -> Option<Arc<WriterSession>> {
        self.session.lock().clone()
    }

    /// Replaces the session for new writes. In-flight writes keep theirs.
    pub fn set_session(&self, session: Option<Arc<WriterSession>>) {
        *self.session.lock() = session;
    }

    /// The incarnations that the catalog last reported.
    #[must_use]
    pub fn incarnations(&self) -> Incarnations {
        *self.incarnations.lock()
    }

    /// Reloads the current incarnations from the catalog.
    pub async fn refresh_incarnations(&self) -> PortResult<Incarnations> {
        Ok(self.learn_incarnations(self.catalog.incarnations().await?))
    }

    pub(crate) fn learn_incarnations(&self, fresh: Incarnations) -> Incarnations {
        let mut known = self.incarnations.lock();
        // Responses can arrive out of order, and incarnations only increase.
        for (known, fresh) in known.iter_mut().zip(fresh) {
            *known = (*known).max(fresh);
        }
        *known
    }

    /// Whether an acknowledgement from this incarnation counts (B3), as far as this gateway knows. The commit checks again.
    pub(crate) async fn counts(&self, zone: ZoneIndex, incarnation: Incarnation) -> bool {
        let is_current = |known: Incarnations| known.get(zone.get()) == Some(&incarnation) || !holds(Rule::B3Acknowledgements);
        if is_current(self.incarnations()) {
            return true;
        }
        self.refresh_incarnations().await.is_ok_and(is_current)
    }

    /// Queues a straggler for registration.
    pub(crate) fn queue_straggler(&self, straggler: Straggler) {
        // If the queue is full, repair completes the blob and the garbage collector removes this copy.
        let _ = self.stragglers_queue.try_send(straggler);
    }

    /// Queues the deletion of a copy that will never be referenced.
    pub(crate) fn queue_delete(&self, zone: ZoneIndex, replica: Replica, id: ChunkId) {
        if let Some(queue) = self.deletes.get(zone.get()) {
            // If the queue is full, the garbage collector removes the copy.
            let _ = queue.try_send((replica, id));
        }
    }

    /// Reports a corrupt copy to the repair job.
    pub fn report_corruption(&self, report: CorruptionReport) {
        tracing::warn!(chunk = ?report.id, zone = %report.zone, locator = ?report.locator, "found a corrupt or missing copy; queued for repair");
        if self.corruption.lock().report(report) {
            Counters::add(&self.counters.damage_found, 1);
        }
        self.corruption_found.notify_one();
    }

    /// Reports an unreadable copy unless it has since been moved or repaired.
    pub(crate) async fn report_corruption_unless_moved(&self, report: CorruptionReport) -> ReportOutcome {
        let Ok(fresh) = self.catalog.blob(report.id.blob).await else { return ReportOutcome::CatalogUnavailable };
        if self.report_if_referenced(fresh.as_deref(), vec![report]) { ReportOutcome::Reported } else { ReportOutcome::Moved }
    }

    /// Reports those copies that `fresh`, a record read after the failure, still references. Returns whether any was reported.
    pub(crate) fn report_if_referenced(&self, fresh: Option<&Blob>, reports: Vec<CorruptionReport>) -> bool {
        let referenced: Vec<CorruptionReport> = reports.into_iter().filter(|report| references(fresh, report)).collect();
        let any = !referenced.is_empty();
        for report in referenced {
            self.report_corruption(report);
        }
        any
    }

    /// Adds one read's credit to the hedging budget.
    pub(crate) fn earn_hedge(&self) {
        let most = HEDGE_COST * HEDGES_SAVED;
        let earned = i64::try_from(self.config.hedge.per_hundred).unwrap_or(HEDGE_COST).min(HEDGE_COST);
        let _ = self.hedge_credit.try_update(Ordering::Relaxed, Ordering::Relaxed, |credit| Some((credit + earned).min(most)));
    }

    /// Takes one hedged read from the budget, if it allows one.
    pub(crate) fn spend_hedge(&self) -> bool {
        self.hedge_credit
            .try_update(Ordering::Relaxed, Ordering::Relaxed, |credit| (credit >= HEDGE_COST).then_some(credit - HEDGE_COST))
            .is_ok()
    }
}
