//! A simulated gateway: everything that a process runs, behind a network link that can be paused.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_catalog::embedded::log::rules::Rule;
use cairn_types::{ChunkId, Incarnation, Locator, SessionId};
use cairn_zone::{Capabilities, Page, Placed, Usage, Zone, ZoneError};
use futures::future::BoxFuture;
use tokio::sync::watch;

use super::catalog::SimCatalog;
use super::link::Link;
use super::zone::SimZone;
use crate::data_path::placement::PlacementConfig;
use crate::jobs::collector::{Collector, CollectorConfig};
use crate::jobs::compact::{CompactionConfig, CompactionWorker};
use crate::jobs::deletion::{DeletionConfig, DeletionWorker};
use crate::jobs::quarantine::{QuarantineConfig, QuarantineWorker};
use crate::jobs::repair::{RepairConfig, RepairWorker};
use crate::jobs::scrub::{ScrubConfig, ScrubWorker};
use crate::jobs::session::{SessionConfig, SessionSupervisor};
use crate::replicator::{DisabledRule, Replicator, ReplicatorConfig};
use crate::tasks::TaskGroup;
use crate::zones::circuit_breaker::CircuitBreakerConfig;
use crate::zones::{Zones, ZonesConfig};

/// The options of a simulation run.
#[derive(Debug, Clone, Default)]
pub(super) struct Setup {
    pub disabled_rule: Option<DisabledRule>,
    pub disabled_catalog_rule: Option<Rule>,
    /// Disables B5 for copies by reference.
    pub copies_are_unchecked: bool,
    /// Also rolls volumes back and runs the quarantine worker. It is a separate option so that the other runs keep their seeds.
    pub volumes_lose_data: bool,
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
    fn release_quarantine(&self, volume: u32) -> BoxFuture<'_, Result<(), ZoneError>> {
        Box::pin(self.1.through(self.0.release_quarantine(volume)))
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
    pub fn start(zones: &[SimZone; 3], catalog: &Arc<SimCatalog>, commits: &Link, setup: &Setup) -> Self {
        let link = Link::default();
        let far = zones.clone().map(|zone| Arc::new(FarZone(zone, link.clone())) as Arc<dyn Zone>);
        let zones = Zones::new(far, zones_configuration());
        let catalog = catalog.connect(link.clone(), commits.clone());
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
