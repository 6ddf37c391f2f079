//! A simulated gateway: everything that a process runs, behind a network link that can be paused.

use std::collections::BTreeSet;
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use cairn_types::{BlobId, ChunkId, Incarnation, Locator, SessionId, ZoneIndex};
use cairn_zone::{Capabilities, Page, Placed, Usage, Zone, ZoneError};
use futures::future::BoxFuture;
use tokio::sync::{Notify, watch};

use super::catalog::SimCatalog;
use super::world::Setup;
use super::zone::SimZone;
use crate::catalog_port::{
    AddLocators, AddOutcome, Blob, BlobCatalog, BlobPage, ClearLocators, DuePage, Incarnations, MoveLocator, PortResult, Replica,
    ScrubBookmark, SessionView, ZoneSet,
};
use crate::data_path::placement::PlacementConfig;
use crate::jobs::collector::{Collector, CollectorConfig};
use crate::jobs::compact::{CompactionConfig, CompactionWorker};
use crate::jobs::deletion::{DeletionConfig, DeletionWorker};
use crate::jobs::quarantine::{QuarantineConfig, QuarantineWorker};
use crate::jobs::repair::{RepairConfig, RepairWorker};
use crate::jobs::scrub::{ScrubConfig, ScrubWorker};
use crate::jobs::session::{SessionConfig, SessionSupervisor};
use crate::replicator::{Replicator, ReplicatorConfig};
use crate::tasks::TaskGroup;
use crate::zones::circuit_breaker::CircuitBreakerConfig;
use crate::zones::{Zones, ZonesConfig};

/// A network link that can be paused, so that nothing is sent or received. From outside, this is the same as a stopped process.
#[derive(Clone, Default)]
pub(super) struct Link(Arc<Ends>);

#[derive(Default)]
struct Ends {
    paused: AtomicBool,
    changed: Notify,
}

impl Link {
    pub fn set_paused(&self, paused: bool) {
        self.0.paused.store(paused, Ordering::Relaxed);
        self.0.changed.notify_waiters();
    }

    pub async fn until_clear(&self) {
        while self.0.paused.load(Ordering::Relaxed) {
            self.0.changed.notified().await;
        }
    }

    pub async fn through<T>(&self, work: impl Future<Output = T>) -> T {
        self.until_clear().await;
        let result = work.await;
        self.until_clear().await;
        result
    }
}

struct FarZone(SimZone, Link);

impl Zone for FarZone {
    fn capabilities(&self) -> Capabilities {
        self.0.capabilities()
    }
    fn incarnation(&self) -> Option<Incarnation> {
        self.0.incarnation()
    }
    fn write(&self, session: SessionId, id: ChunkId, pieces: Vec<Bytes>) -> BoxFuture<'_, Result<Placed, ZoneError>> {
        Box::pin(self.1.through(self.0.write(session, id, pieces)))
    }
    fn read<'a>(&'a self, at: &'a Locator, id: ChunkId, offset: u64, length: usize) -> BoxFuture<'a, Result<Bytes, ZoneError>> {
        Box::pin(self.1.through(self.0.read(at, id, offset, length)))
    }
    fn delete<'a>(&'a self, chunks: &'a [(Locator, ChunkId)]) -> BoxFuture<'a, Vec<Result<(), ZoneError>>> {
        Box::pin(self.1.through(self.0.delete(chunks)))
    }
    fn enumerate(&self, since: SessionId, from: Option<Bytes>, count_max: usize) -> BoxFuture<'_, Result<Page, ZoneError>> {
        Box::pin(self.1.through(self.0.enumerate(since, from, count_max)))
    }
    fn sparse(&self, from: Option<Bytes>, count_max: usize) -> BoxFuture<'_, Result<Page, ZoneError>> {
        Box::pin(self.1.through(self.0.sparse(from, count_max)))
    }
    fn usage(&self) -> BoxFuture<'_, Result<Usage, ZoneError>> {
        self.0.usage()
    }
    fn quarantined_volumes(&self) -> BTreeSet<u32> {
        self.0.quarantined_volumes()
    }
    fn quarantined_volume_of(&self, locator: &Locator) -> Option<u32> {
        self.0.quarantined_volume_of(locator)
    }
    fn release_quarantine(&self, place: u32) -> BoxFuture<'_, Result<(), ZoneError>> {
        Box::pin(self.1.through(self.0.release_quarantine(place)))
    }
}

/// The second link delays the registration of locators for all gateways together.
struct FarCatalog(SimCatalog, Link, Link);

impl BlobCatalog for FarCatalog {
    fn incarnations(&self) -> BoxFuture<'_, PortResult<Incarnations>> {
        Box::pin(self.1.through(self.0.incarnations()))
    }
    fn generation(&self) -> BoxFuture<'_, PortResult<u64>> {
        Box::pin(self.1.through(self.0.generation()))
    }
    fn scrub_bookmark(&self) -> BoxFuture<'_, PortResult<Option<ScrubBookmark>>> {
        Box::pin(self.1.through(self.0.scrub_bookmark()))
    }

    fn move_scrub_bookmark(&self, from: Option<ScrubBookmark>, to: Option<ScrubBookmark>) -> BoxFuture<'_, PortResult<bool>> {
        Box::pin(self.1.through(self.0.move_scrub_bookmark(from, to)))
    }

    fn open_session(&self) -> BoxFuture<'_, PortResult<SessionId>> {
        Box::pin(self.1.through(self.0.open_session()))
    }
    fn newest_session(&self) -> BoxFuture<'_, PortResult<SessionId>> {
        Box::pin(self.1.through(self.0.newest_session()))
    }

    fn heartbeat(&self, session: SessionId) -> BoxFuture<'_, PortResult<bool>> {
        Box::pin(self.1.through(self.0.heartbeat(session)))
    }
    fn close_session(&self, session: SessionId) -> BoxFuture<'_, PortResult<()>> {
        Box::pin(self.1.through(self.0.close_session(session)))
    }
    fn close_dead_sessions(&self) -> BoxFuture<'_, PortResult<SessionView>> {
        Box::pin(self.1.through(self.0.close_dead_sessions()))
    }
    fn blob(&self, id: BlobId) -> BoxFuture<'_, PortResult<Option<Arc<Blob>>>> {
        Box::pin(self.1.through(self.0.blob(id)))
    }
    fn blobs_by_id(&self, ids: Vec<BlobId>) -> BoxFuture<'_, PortResult<Vec<Option<Arc<Blob>>>>> {
        Box::pin(self.1.through(self.0.blobs_by_id(ids)))
    }
    fn blobs(&self, after: Option<BlobId>, count_max: usize) -> BoxFuture<'_, PortResult<BlobPage>> {
        Box::pin(self.1.through(self.0.blobs(after, count_max)))
    }
    fn incomplete(&self, zones: ZoneSet, from: Option<Bytes>, count_max: usize) -> BoxFuture<'_, PortResult<BlobPage>> {
        Box::pin(self.1.through(self.0.incomplete(zones, from, count_max)))
    }
    fn add_locators(&self, session: SessionId, additions: Vec<AddLocators>) -> BoxFuture<'_, PortResult<Vec<AddOutcome>>> {
        Box::pin(async move {
            self.2.until_clear().await;
            self.1.through(self.0.add_locators(session, additions)).await
        })
    }
    fn clear_locators(&self, clearances: Vec<ClearLocators>) -> BoxFuture<'_, PortResult<Vec<bool>>> {
        Box::pin(self.1.through(self.0.clear_locators(clearances)))
    }
    fn move_locators(&self, session: SessionId, moves: Vec<MoveLocator>) -> BoxFuture<'_, PortResult<Vec<bool>>> {
        Box::pin(async move {
            self.2.until_clear().await;
            self.1.through(self.0.move_locators(session, moves)).await
        })
    }
    fn named(&self, zone: ZoneIndex, places: Vec<(ChunkId, Replica)>) -> BoxFuture<'_, PortResult<Vec<bool>>> {
        Box::pin(self.1.through(self.0.named(zone, places)))
    }
    fn deletions_due(&self, zone: ZoneIndex, from: Option<Bytes>, count_max: usize) -> BoxFuture<'_, PortResult<DuePage>> {
        Box::pin(self.1.through(self.0.deletions_due(zone, from, count_max)))
    }
    fn confirm_deleted(&self, zone: ZoneIndex, blobs: Vec<BlobId>) -> BoxFuture<'_, PortResult<()>> {
        Box::pin(self.1.through(self.0.confirm_deleted(zone, blobs)))
    }
    fn advance_rebuilds(&self, count_max: usize) -> BoxFuture<'_, PortResult<bool>> {
        Box::pin(self.1.through(self.0.advance_rebuilds(count_max)))
    }
}

pub(super) struct Gateway {
    pub replicator: Arc<Replicator>,
    pub link: Link,
    /// Its client requests and background jobs.
    pub tasks: TaskGroup,
}

pub(super) fn configuration() -> ReplicatorConfig {
    ReplicatorConfig {
        write_memory: 40_000,
        read_memory: 1_000_000,
        blob_chunks_max: 4,
        placement: PlacementConfig { deadline: Duration::from_secs(8), ..PlacementConfig::default() },
        garbage_grace: super::catalog::GRACE,
        ..ReplicatorConfig::default()
    }
}

pub(super) fn zones_configuration() -> ZonesConfig {
    ZonesConfig {
        breaker: CircuitBreakerConfig { probe_after_max: Duration::from_secs(2), ..CircuitBreakerConfig::default() },
        write_deadline: Duration::from_secs(6),
        read_deadline: Duration::from_secs(3),
        batch_deadline: Duration::from_secs(8),
        write_bytes_max: 60_000,
        straggler_bytes_max: 15_000,
    }
}

impl Gateway {
    pub fn start(zones: &[SimZone; 3], catalog: &SimCatalog, commits: &Link, setup: &Setup) -> Self {
        let link = Link::default();
        let far = zones.clone().map(|zone| Arc::new(FarZone(zone, link.clone())) as Arc<dyn Zone>);
        let zones = Zones::new(far, zones_configuration());
        let catalog = Arc::new(FarCatalog(catalog.clone(), link.clone(), commits.clone()));
        let replicator = Replicator::start(zones, catalog, ReplicatorConfig { chunk_cache_memory: 400_000, ..configuration() });
        *replicator.disabled_rule.lock() = setup.disabled_rule;
        let tasks = TaskGroup::new();
        let (shutdown, stop) = watch::channel(false);
        // The gateway never shuts down cleanly. It crashes, or the simulation ends.
        std::mem::forget(shutdown);
        let supervisor = SessionSupervisor::new(
            Arc::clone(&replicator),
            SessionConfig {
                heartbeat_interval: Duration::from_millis(500),
                silence_max: Duration::from_secs(3),
                replace_after: Duration::from_secs(12),
                replace_after_quarantine: Duration::from_secs(4),
                linger_max: Duration::from_secs(20),
            },
        );
        let repair = RepairWorker::new(
            Arc::clone(&replicator),
            RepairConfig {
                settle: Duration::from_millis(300),
                idle_pause: Duration::from_millis(400),
                ..RepairConfig::default()
            },
        );
        let scrub = ScrubWorker::new(
            Arc::clone(&replicator),
            ScrubConfig { bytes_per_second: 400_000, page: 8, pause: Duration::from_secs(3) },
        );
        let collector = Collector::new(
            Arc::clone(&replicator),
            CollectorConfig {
                // Shorter than the write deadline. That may delay collection but must not lose data.
                session_check_interval: Duration::from_millis(700),
                late_after: Duration::from_secs(2),
                whole_after: Duration::from_secs(15),
                ..CollectorConfig::default()
            },
        );
        let pending_deletion = DeletionWorker::new(
            Arc::clone(&replicator),
            DeletionConfig { idle_pause: Duration::from_millis(700), ..DeletionConfig::default() },
        );
        let compaction = CompactionWorker::new(
            Arc::clone(&replicator),
            CompactionConfig {
                page: 5,
                moves_max: 3,
                linger: Duration::from_millis(800),
                idle_pause: Duration::from_millis(600),
                ..CompactionConfig::default()
            },
        );
        let stops = [stop.clone(), stop.clone(), stop.clone(), stop.clone(), stop.clone(), stop.clone(), stop];
        let [first, second, third, fourth, fifth, sixth, seventh] = stops;
        tasks.spawn(async move { supervisor.run(first).await });
        tasks.spawn(async move { repair.run(second).await });
        tasks.spawn(async move { scrub.run(third).await });
        tasks.spawn(async move { collector.run(fourth).await });
        tasks.spawn(async move { pending_deletion.run(fifth).await });
        tasks.spawn(async move { compaction.run(sixth).await });
        if setup.volumes_lose_data {
            let quarantined_volumes = QuarantineWorker::new(
                Arc::clone(&replicator),
                QuarantineConfig {
                    bytes_per_second: 400_000,
                    page: 8,
                    volumes_max: 2,
                    read_timeout: Duration::from_secs(2),
                    pause_min: Duration::from_millis(500),
                    pause_max: Duration::from_secs(4),
                    idle_pause: Duration::from_millis(300),
                    ..QuarantineConfig::default()
                },
            );
            tasks.spawn(async move { quarantined_volumes.run(seventh).await });
        }
        Self { replicator, link, tasks }
    }

    /// Stops the gateway like `kill -9`.
    pub fn crash(&self) {
        // Abort the replicator first, so that dropped writers cannot start cleanup tasks.
        self.replicator.abort();
        self.tasks.abort();
    }
}
