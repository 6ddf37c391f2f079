//! Test helpers: zones on real SeaweedFS clusters.
#![allow(dead_code, reason = "each test file uses a part")]

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use cairn_disk::Environment;
use cairn_testkit::polling::Wait;
use cairn_testkit::refusals::expect_refusals_for;
use cairn_testkit::zone_conformance::{Subject, WRITER};
use cairn_types::{ChunkId, Incarnation, StoreId, ZoneIndex};
use cairn_zone::seaweedfs::record::{ClusterRecord, MemoryRecordStore, RecordCache};
use cairn_zone::seaweedfs::{AttemptFailure, Cluster, Opening, ProbeResult, SeaweedZone, Settings};
use cairn_zone::{Zone, ZoneError};
use futures::FutureExt;
use futures::future::BoxFuture;

/// The master learns of changes only by heartbeat.
pub const WAIT: Wait = Wait::up_to(Duration::from_secs(60)).every(Duration::from_millis(100));

/// Each subject is a separate store, so that many can share a cluster.
static STORES: AtomicU64 = AtomicU64::new(1);

/// Few volumes, and chunk sizes on both sides of 1 MiB, up to which SeaweedFS reads a needle whole.
///
/// Keep the default timeouts. Shorter ones fail correct calls on a busy machine. There, a hedged write would also leave a
/// second needle for a moment.
pub fn settings() -> Settings {
    let slow_after = Settings::default().request_timeout;
    Settings { slow_after, chunk_bytes_max: 1_500_000, volume_growth_count: 2, volumes_in_use: 2, ..Settings::default() }
}

#[track_caller]
pub fn expect_unavailable<T: std::fmt::Debug>(result: Result<T, ZoneError>) {
    match result {
        Err(ZoneError::Offline(_) | ZoneError::VolumeUnavailable(_)) => {}
        other => panic!("the zone should be unavailable, but returned {other:?}"),
    }
}

/// Asserts that the zone refuses a write and its retries. An attempt that times out fails the test.
pub async fn expect_no_write(zone: &SeaweedZone, id: ChunkId, bytes: &Bytes) {
    let refusals = expect_refusals_for(Duration::from_secs(2), AttemptFailure::Refused);
    expect_unavailable(zone.write_while(WRITER, id, vec![bytes.clone()], refusals).await);
}

/// Probes until the condition holds.
pub async fn probe_until(subject: &TestZone, what: &str, condition: impl Fn(&ProbeResult) -> bool) -> ProbeResult {
    WAIT.until(what, async || match subject.engine().probe(true).await {
        Ok(probed) if condition(&probed) => Ok(probed),
        other => Err(format!("{other:?}")),
    })
    .await
}

pub fn is_healthy(probed: &ProbeResult) -> bool {
    probed.unverified.is_none() && probed.missing.is_empty() && probed.unknown.is_empty()
}

/// A zone that can be reopened, with a background task that probes its cluster.
pub struct TestZone {
    pub cluster: Cluster,
    pub settings: Settings,
    pub store: StoreId,
    pub incarnation: Incarnation,
    pub probe_interval: Duration,
    pub kept: Arc<MemoryRecordStore>,
    zone: Option<Arc<SeaweedZone>>,
    watching: Option<tokio::task::JoinHandle<()>>,
}

impl TestZone {
    pub async fn new(cluster: Cluster, settings: Settings) -> Self {
        Self::probed_every(Duration::from_secs(10), cluster, settings).await
    }

    pub async fn probed_every(probe_interval: Duration, cluster: Cluster, settings: Settings) -> Self {
        let store = StoreId(u128::from(STORES.fetch_add(1, Ordering::SeqCst)));
        let incarnation = Incarnation(4);
        let kept = Arc::default();
        let zone = None;
        let watching = None;
        let mut subject = Self { cluster, settings, store, incarnation, probe_interval, kept, zone, watching };
        // A new leader needs some time before it responds.
        // `Wait` would keep this future from being `Send`, which the conformance suite needs.
        for turn in 0.. {
            match subject.open().await {
                Ok(()) => break,
                Err(error) => assert!(turn < 60, "opening: {error}"),
            }
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
        subject
    }

    pub async fn open(&mut self) -> Result<(), ZoneError> {
        if let Some(watching) = self.watching.take() {
            watching.abort();
        }
        let opening = Opening {
            environment: Environment::real(),
            cluster: self.cluster.clone(),
            store: self.store,
            zone: ZoneIndex(1),
            incarnation: self.incarnation,
            memory: self.kept.clone(),
            settings: self.settings.clone(),
        };
        let zone = Arc::new(SeaweedZone::open(opening).await?);
        zone.probe(true).await?;
        let watched = zone.clone();
        let every = self.probe_interval;
        self.watching = Some(tokio::spawn(async move { watched.watch(every, true).await }));
        self.zone = Some(zone);
        Ok(())
    }

    /// Stops the background probes.
    pub fn stop_probing(&mut self) {
        if let Some(watching) = self.watching.take() {
            watching.abort();
        }
    }

    /// The zone as its concrete type.
    pub fn engine(&self) -> Arc<SeaweedZone> {
        self.zone.clone().expect("open")
    }

    /// The stored cluster record.
    pub async fn record(&self) -> ClusterRecord {
        let blank = ClusterRecord::new(self.store, ZoneIndex(1), self.incarnation);
        RecordCache::new(self.kept.clone(), blank, &self.settings).load().await.expect("a record").record.clone()
    }

    pub fn collection(&self) -> String {
        cairn_zone::seaweedfs::collection("cairn", self.store, ZoneIndex(1), self.incarnation)
    }
}

impl Drop for TestZone {
    fn drop(&mut self) {
        self.stop_probing();
    }
}

impl Subject for TestZone {
    fn zone(&self) -> Arc<dyn Zone> {
        self.zone.clone().expect("open")
    }

    fn reopen(&mut self) -> BoxFuture<'_, ()> {
        async move {
            self.zone = None;
            self.open().await.expect("opening again");
        }
        .boxed()
    }

    fn begin_new_incarnation(&mut self) -> BoxFuture<'_, ()> {
        async move {
            self.incarnation = Incarnation(self.incarnation.0 + 1);
            self.kept = Arc::default();
            self.open().await.expect("opening a new life");
        }
        .boxed()
    }
}
