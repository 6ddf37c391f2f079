//! A simulated gateway: everything that a process runs, behind a network link that can be paused.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_jobs::Runner;
use cairn_mutation::Rule;
use cairn_types::{ChunkId, Incarnation, Locator, SessionId};
use cairn_zone::{Capabilities, Page, Placed, Usage, Zone, ZoneError};
use futures::future::BoxFuture;

use super::catalog::SimCatalog;
use super::link::Link;
use super::zone::SimZone;
use crate::data_path::placement::PlacementConfig;
use crate::jobs::collector::{self, CollectorConfig};
use crate::jobs::compact::{self, CompactionConfig};
use crate::jobs::conversion::{self, ConversionConfig};
use crate::jobs::deletion::{self, DeletionConfig};
use crate::jobs::indexer::{self, IndexerConfig};
use crate::jobs::quarantine::{self, QuarantineConfig};
use crate::jobs::repair::{self, RepairConfig};
use crate::jobs::scrub::{self, ScrubConfig};
use crate::jobs::session::{SessionConfig, SessionSupervisor};
use crate::replicator::{Replicator, ReplicatorConfig};
use crate::tasks::TaskGroup;
use crate::zones::circuit_breaker::CircuitBreakerConfig;
use crate::zones::{Zones, ZonesConfig};

/// The options of a simulation run.
#[derive(Debug, Clone, Default)]
pub(super) struct Setup {
    pub disabled_rules: &'static [Rule],
    /// Disables B5 for copies by reference.
    pub copies_are_unchecked: bool,
    /// Also rolls volumes back and runs the quarantine worker. It is a separate option so that the other runs keep their seeds.
    pub volumes_lose_data: bool,
    /// Also converts random blobs between the layouts.
    pub converts: bool,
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
    fn disks(&self) -> Vec<String> {
        self.0.disks()
    }
    fn disk_of(&self, locator: &Locator) -> Option<String> {
        self.0.disk_of(locator)
    }
    fn write_on<'a>(
        &'a self,
        disk: &'a str,
        session: SessionId,
        id: ChunkId,
        pieces: Vec<Bytes>,
    ) -> BoxFuture<'a, Result<Placed, ZoneError>> {
        Box::pin(self.1.through(self.0.write_on(disk, session, id, pieces)))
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
    fn release_quarantine(&self, volume: u32) -> BoxFuture<'_, Result<(), ZoneError>> {
        Box::pin(self.1.through(self.0.release_quarantine(volume)))
    }
}

pub(super) struct Gateway {
    pub replicator: Arc<Replicator>,
    pub link: Link,
    /// Its client requests.
    pub tasks: TaskGroup,
    jobs: Runner,
}

pub(super) fn configuration() -> ReplicatorConfig {
    ReplicatorConfig {
        write_memory: 40_000,
        download_memory: 1_000_000,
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
        ..ZonesConfig::default()
    }
}

impl Gateway {
    pub fn start(zones: &[SimZone; 3], catalog: &Arc<SimCatalog>, commits: &Link, setup: &Setup) -> Self {
        let link = Link::default();
        let far = zones.clone().map(|zone| Arc::new(FarZone(zone, link.clone())) as Arc<dyn Zone>);
        let zones = Zones::new(far, zones_configuration());
        let catalog = catalog.connect(link.clone(), commits.clone());
        let replicator = Replicator::start(zones, catalog, ReplicatorConfig { chunk_cache_memory: 400_000, ..configuration() });
        let jobs = Runner::default();
        jobs.use_leases(replicator.leaseholder());
        jobs.set_paused(BTreeSet::new());
        let seconds = Duration::from_secs;
        let millis = Duration::from_millis;
        let session = SessionConfig {
            heartbeat_interval: millis(500),
            silence_max: seconds(3),
            replace_after: seconds(12),
            replace_after_quarantine: seconds(4),
            lease_handover: Duration::ZERO,
            linger_max: seconds(20),
        };
        jobs.start(Arc::new(SessionSupervisor::new(Arc::clone(&replicator), super::random(), session)).job());
        jobs.start(repair::job(&replicator, RepairConfig { settle: millis(300), idle_pause: millis(400), ..Default::default() }));
        jobs.start(scrub::job(
            &replicator,
            ScrubConfig { bytes_per_second: Some(400_000), page: 8, pause: seconds(3), ..Default::default() },
        ));
        jobs.start(indexer::job(
            &replicator,
            IndexerConfig { page: 5, page_pause: millis(50), idle_pause: seconds(1), prune_after: seconds(10) },
        ));
        let collector = CollectorConfig {
            // Shorter than the write deadline. That may delay collection but must not lose data.
            session_check_interval: millis(700),
            late_after: seconds(2),
            whole_after: seconds(15),
            ..Default::default()
        };
        jobs.start(collector::job(&replicator, collector));
        jobs.start(deletion::job(&replicator, DeletionConfig { idle_pause: millis(700), ..Default::default() }));
        let compaction =
            CompactionConfig { page: 5, moves_max: 3, linger: millis(800), idle_pause: millis(600), ..Default::default() };
        jobs.start(compact::job(&replicator, compaction));
        if setup.converts {
            jobs.start(conversion::job(&replicator, ConversionConfig { idle_pause: millis(200), ..Default::default() }));
        }
        if setup.volumes_lose_data {
            let quarantine = QuarantineConfig {
                bytes_per_second: 400_000,
                page: 8,
                volumes_max: 2,
                read_timeout: seconds(2),
                pause_min: millis(500),
                pause_max: seconds(4),
                idle_pause: millis(300),
                ..Default::default()
            };
            jobs.start(quarantine::job(&replicator, quarantine));
        }
        Self { replicator, link, tasks: TaskGroup::new(), jobs }
    }

    /// Stops the gateway like `kill -9`.
    pub fn crash(&self) {
        // Abort the replicator first, so that dropped writers cannot start cleanup tasks.
        self.replicator.abort();
        self.tasks.abort();
        self.jobs.abort();
        for job in self.jobs.contexts().iter().chain(&self.replicator.queue_jobs()) {
            assert_eq!(job.status().panics, 0, "{:?}", job.status());
        }
    }
}
