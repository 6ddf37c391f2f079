//! Tests of volumes that have lost data: their copies are repaired, and they are released only when that is safe.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cairn_jobs::{Counts, Manual};
use cairn_mutation::Rule;
use cairn_types::{SessionId, ZoneIndex};
use cairn_zone::Zone as _;

use super::checker::body;
use super::drivers::Fixture;
use super::zone::{Health, parse, volume_of};
use crate::catalog_port::{AddLocators, AddOutcome, ClearLocators, Replica};
use crate::jobs::quarantine::{
    self, QUARANTINE_SCANS, QUARANTINED_COPIES_CORRUPT, QUARANTINED_COPIES_GOOD, QUARANTINED_COPIES_UNREAD, QuarantineConfig,
    VOLUMES_RELEASED,
};
use crate::jobs::repair::{self, RepairConfig};
use crate::jobs::session::{SessionConfig, SessionSupervisor};

/// The zone whose volumes lose data.
const ZONE: ZoneIndex = ZoneIndex::ALL[1];

/// A store with a quarantine worker and a repair worker.
struct QuarantineFixture {
    fixture: Fixture,
    worker: Manual,
    repair: Manual,
}

impl QuarantineFixture {
    async fn new(objects: u64) -> Self {
        let fixture = Fixture::filled(objects, 5_000).await;
        let pauses = QuarantineConfig {
            pause_min: Duration::from_secs(5),
            read_timeout: Duration::from_secs(10),
            ..QuarantineConfig::default()
        };
        let worker = fixture.job(quarantine::job, QuarantineConfig { page: 5, ..pauses });
        let repair = fixture.job(repair::job, RepairConfig::default());
        Self { fixture, worker, repair }
    }

    fn open_sessions(&self) -> Vec<SessionId> {
        self.fixture.catalog.sessions().open_ids().collect()
    }

    /// Opens a new session and closes all earlier ones.
    async fn replace_session(&self) {
        let closed = self.open_sessions();
        self.fixture.open_session(&self.fixture.replicator).await;
        for session in closed {
            self.fixture.port.close_session(session).await.unwrap();
        }
    }

    /// Runs the workers and the heartbeats of all open sessions. Asserts every second that copies are missing only from
    /// quarantined volumes.
    async fn pass(&self, seconds: u64) {
        for _ in 0..seconds {
            let _ = self.worker.tick_zone(ZONE).await;
            let _ = self.repair.tick().await;
            assert_eq!(self.undetected_missing(), 0);
            self.heartbeat().await;
        }
    }

    async fn heartbeat(&self) {
        for session in self.open_sessions() {
            let _ = self.fixture.port.heartbeat(session).await;
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }

    /// The serial numbers of all referenced copies in the zone, with `None` for a chunk that has no copy there.
    fn referenced(&self) -> Vec<Option<u64>> {
        let blobs = self.fixture.catalog.blobs();
        let chunks = blobs.values().flat_map(|row| &row.content.chunks);
        chunks.map(|chunk| chunk.replicas[ZONE.get()].as_ref().map(|replica| parse(&replica.locator).1)).collect()
    }

    /// The number of chunks without a stored and referenced copy in the zone.
    fn under_replicated(&self) -> usize {
        let referenced = self.referenced();
        let state = self.fixture.zones[ZONE.get()].state.lock();
        referenced.iter().filter(|serial| serial.is_none_or(|serial| !state.chunks.contains_key(&serial))).count()
    }

    /// The number of referenced copies that are missing from volumes outside quarantine, where no scan will find them.
    fn undetected_missing(&self) -> usize {
        let referenced = self.referenced();
        let state = self.fixture.zones[ZONE.get()].state.lock();
        let is_gone =
            |serial: &u64| !state.chunks.contains_key(serial) && !state.quarantined_volumes.contains(&volume_of(*serial));
        referenced.into_iter().flatten().filter(is_gone).count()
    }

    fn quarantined_volumes(&self) -> BTreeSet<u32> {
        self.fixture.zones[ZONE.get()].quarantined_volumes()
    }

    fn progress(&self) -> Counts {
        self.worker.counts()
    }
}

#[tokio::test(start_paused = true)]
async fn lost_copies_are_repaired_and_the_volume_is_released() {
    let store = QuarantineFixture::new(40).await;
    let zone = &store.fixture.zones[ZONE.get()];
    let in_volume = |serial: &u64| volume_of(*serial) == 2;
    let lost = zone.roll_back(2, 40);
    let kept: Vec<u64> = zone.state.lock().chunks.keys().copied().filter(in_volume).collect();
    assert!(lost >= 10 && kept.len() >= 5, "{lost} are lost and {kept:?} are there");
    assert_eq!(store.under_replicated(), lost);

    store.pass(60).await;
    assert_eq!(store.under_replicated(), 0, "all copies are repaired even though older sessions are still open");
    let seen = store.progress();
    assert_eq!(
        (seen[QUARANTINE_SCANS], seen[VOLUMES_RELEASED], store.quarantined_volumes().len(), seen[QUARANTINED_COPIES_CORRUPT]),
        (1, 0, 1, lost as u64)
    );
    store.replace_session().await;
    store.pass(60).await;
    let seen = store.progress();
    assert_eq!(
        (seen[QUARANTINE_SCANS], seen[VOLUMES_RELEASED], store.quarantined_volumes().len(), seen[QUARANTINED_COPIES_GOOD]),
        (2, 1, 0, 2 * kept.len() as u64)
    );
    let stays = |serial: &u64| zone.state.lock().chunks.contains_key(serial);
    assert!(kept.iter().all(stays), "good copies were thrown away");
    let newest = zone.state.lock().chunks.keys().next_back().copied().unwrap();
    store.fixture.put(1_000, 9_000).await.unwrap();
    assert!(zone.state.lock().chunks.range(newest + 1..).any(|(serial, _)| in_volume(serial)), "the volume gets no writes");
}

/// A lost copy is registered after the scan has passed: by a long upload, or by the repair of an old blob. Returns the number of
/// undetected missing copies.
async fn missing_after_late_registration(of_old_blob: bool, disabled_rule: Option<Rule>) -> usize {
    let store = QuarantineFixture::new(12).await;
    cairn_mutation::disable_rule(disabled_rule);
    let catalog = &store.fixture.port;
    let zone = &store.fixture.zones[ZONE.get()];
    let finished = store.fixture.store(99, 900).await.unwrap();
    let written = finished.contents()[0].1.chunks[0].replicas[ZONE.get()].clone().unwrap();
    // A repair has written a copy of the first object's first chunk.
    let old = Arc::clone(&store.fixture.blobs(0).await[0]);
    let copier = catalog.open_session().await.unwrap();
    let mut copy = None;
    if of_old_blob {
        let replicas = vec![(0, old.content.chunks[0].replicas[ZONE.get()].clone().unwrap())];
        let cleared = catalog.clear_locators(vec![ClearLocators { blob: old.id, zone: ZONE, replicas }]).await;
        assert_eq!(cleared, Ok(vec![true]));
        let placed = store.fixture.replicator.zones.write(ZONE, copier, old.chunk_id(0), vec![body(1, 500)]).await.unwrap();
        copy = Some(Replica { incarnation: placed.incarnation, locator: placed.locator });
    }
    let serial = parse(&copy.as_ref().unwrap_or(&written).locator).1;
    assert!(zone.roll_back(volume_of(serial), serial) > 0);
    for _ in 0..30 {
        while store.worker.tick_zone(ZONE).await.unwrap() {}
        store.heartbeat().await;
    }
    assert!(store.progress()[QUARANTINE_SCANS] >= 1, "no scan has finished");
    if let Some(copy) = copy {
        let addition = AddLocators { blob: old.id, zone: ZONE, replicas: vec![(0, copy)] };
        assert_eq!(catalog.add_locators(copier, vec![addition]).await, Ok(vec![AddOutcome::Added]));
        finished.discard();
    } else {
        store.fixture.catalog.commit(finished.session(), 99, finished.contents(), |_| {}).await.unwrap();
        finished.committed();
    }
    let gone = store.undetected_missing();
    if disabled_rule.is_none() {
        assert_eq!((store.under_replicated(), store.progress()[VOLUMES_RELEASED]), (1, 0));
        catalog.close_session(copier).await.unwrap();
        store.replace_session().await;
        store.pass(60).await;
        assert_eq!((store.under_replicated(), store.progress()[VOLUMES_RELEASED]), (0, 1));
    }
    gone
}

#[tokio::test(start_paused = true)]
async fn s2_a_volume_is_released_only_after_its_writers_sessions_close() {
    for of_old_blob in [false, true] {
        assert_eq!(missing_after_late_registration(of_old_blob, None).await, 0);
        assert_eq!(missing_after_late_registration(of_old_blob, Some(Rule::L7OpenWriters)).await, 1, "the test would not notice");
    }
}

/// One of two volumes is unreadable for a while. Returns the number of undetected missing copies.
async fn missing_after_offline_volume(disabled_rule: Option<Rule>) -> usize {
    let store = QuarantineFixture::new(30).await;
    cairn_mutation::disable_rule(disabled_rule);
    let zone = &store.fixture.zones[ZONE.get()];
    store.replace_session().await;
    // The newest session is recorded and closed before anything is readable.
    zone.state.lock().offline_volumes.extend([1, 3]);
    assert!(zone.roll_back(1, 30) > 0 && zone.roll_back(3, 30) > 0);
    let _ = store.worker.tick_zone(ZONE).await;
    store.replace_session().await;
    zone.state.lock().offline_volumes.remove(&3);
    for _ in 0..120 {
        let _ = store.worker.tick_zone(ZONE).await;
        let _ = store.repair.tick().await;
        store.heartbeat().await;
    }
    let gone = store.undetected_missing();
    if disabled_rule.is_none() {
        assert_eq!(store.quarantined_volumes(), BTreeSet::from([1]), "the other one does not wait for it");
        assert!(store.progress()[QUARANTINED_COPIES_UNREAD] > 0);
        zone.state.lock().offline_volumes.clear();
        store.pass(300).await;
        assert_eq!((store.quarantined_volumes(), store.under_replicated()), (BTreeSet::new(), 0));
    }
    gone
}

#[tokio::test(start_paused = true)]
async fn l7_a_volume_is_released_only_after_a_complete_read() {
    assert_eq!(missing_after_offline_volume(None).await, 0);
    assert!(missing_after_offline_volume(Some(Rule::L7Unread)).await > 0, "the test would not notice");
    assert!(missing_after_offline_volume(Some(Rule::L7Scan)).await > 0, "the test would not notice");
}

/// The catalog or the zone fails at each page of a scan in turn, and then recovers.
#[tokio::test(start_paused = true)]
async fn an_interrupted_scan_resumes() {
    for page in 0..9 {
        for health in [None, Some(Health::Offline), Some(Health::Hung)] {
            let store = QuarantineFixture::new(30).await;
            let zone = &store.fixture.zones[ZONE.get()];
            assert!(zone.roll_back(0, 30) > 0);
            let _ = store.worker.tick_zone(ZONE).await;
            store.replace_session().await;
            for _ in 0..page {
                let _ = store.worker.tick_zone(ZONE).await;
            }
            match health {
                Some(health) => zone.set_health(health),
                None => store.fixture.catalog.conditions.lock().is_down = true,
            }
            store.pass(20).await;
            assert_eq!(store.progress()[VOLUMES_RELEASED], 0, "{health:?} at page {page}");
            zone.set_health(Health::Healthy);
            store.fixture.catalog.conditions.lock().is_down = false;
            // The worker discards its state for a zone that was offline, and heartbeats have failed, so rotate the session again.
            store.replace_session().await;
            store.pass(5).await;
            store.replace_session().await;
            store.pass(200).await;
            assert_eq!(
                (store.quarantined_volumes(), store.under_replicated()),
                (BTreeSet::new(), 0),
                "{health:?} at page {page}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_zone_without_quarantine_causes_no_requests() {
    let store = QuarantineFixture::new(3).await;
    store.fixture.catalog.conditions.lock().is_shared = true;
    let requests = || {
        let operations: u64 = store.fixture.zones.iter().map(|zone| zone.state.lock().operations).sum();
        (store.fixture.catalog.requests.load(Ordering::Relaxed), operations)
    };
    let before = requests();
    for zone in ZoneIndex::ALL {
        assert!(!store.worker.tick_zone(zone).await.unwrap());
    }
    assert_eq!((requests(), store.progress()), (before, Counts::default()));
    assert!(!store.fixture.catalog.has_leases());
}

/// The release of a volume waits for sessions that are older than its quarantine, so the supervisor rotates them.
#[tokio::test(start_paused = true)]
async fn the_session_is_rotated_soon_after_a_quarantine() {
    let store = QuarantineFixture::new(3).await;
    let replicator = &store.fixture.replicator;
    replicator.set_session(None);
    let supervisor = SessionSupervisor::new(Arc::clone(replicator), super::random(), SessionConfig::default());
    let mut sessions = BTreeSet::new();
    let mut keep = async |seconds: u64| {
        for _ in 0..seconds {
            supervisor.tick().await.unwrap();
            sessions.insert(replicator.session().unwrap().id());
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        sessions.len()
    };
    assert_eq!(keep(600).await, 1);
    store.fixture.zones[ZONE.get()].roll_back(0, 0);
    assert_eq!(keep(110).await, 1, "other gateways may not know of the quarantine yet");
    assert_eq!(keep(20).await, 2);
    assert_eq!(keep(600).await, 4, "again after four and eight minutes");
}
