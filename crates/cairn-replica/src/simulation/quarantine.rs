//! Tests of volumes that have lost data: their copies are repaired, and they are released only when that is safe.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cairn_types::{SessionId, ZoneIndex};
use cairn_zone::Zone as _;

use super::catalog::Commit;
use super::checker::body;
use super::drivers::Bench;
use super::gateway::configuration;
use super::zone::{Mood, parse, place_of};
use crate::catalog_port::{AddLocators, AddOutcome, BlobCatalog, ClearLocators, Replica};
use crate::jobs::quarantine::{SuspectsConfig, SuspectsProgress, SuspectsWorker};
use crate::jobs::repair::{RepairConfig, RepairWorker};
use crate::jobs::session::{SessionConfig, SessionKeeper};
use crate::replicator::LeftOut;
use crate::writer_session::WriterSession;

/// The zone whose volumes lose data.
const ZONE: ZoneIndex = ZoneIndex::ALL[1];

/// A store with a quarantine worker and a repair worker.
struct Court {
    bench: Bench,
    worker: SuspectsWorker,
    repair: RepairWorker,
}

impl Court {
    async fn new(objects: u64) -> Self {
        let bench = Bench::new(configuration()).await;
        for object in 0..objects {
            bench.put(object, 5_000).await.unwrap();
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
        let pauses =
            SuspectsConfig { pause_min: Duration::from_secs(5), patience: Duration::from_secs(10), ..SuspectsConfig::default() };
        let worker = SuspectsWorker::new(Arc::clone(&bench.replicator), SuspectsConfig { page: 5, ..pauses });
        let repair = RepairWorker::new(Arc::clone(&bench.replicator), RepairConfig::default());
        Self { bench, worker, repair }
    }

    fn open_sessions(&self) -> Vec<SessionId> {
        self.bench.catalog.0.tables.lock().open.keys().copied().collect()
    }

    /// Opens a new session and closes all earlier ones.
    async fn replace_session(&self) {
        let (catalog, closed) = (&self.bench.catalog, self.open_sessions());
        self.bench.replicator.set_session(Some(WriterSession::new(catalog.open_session().await.unwrap())));
        for session in closed {
            catalog.close_session(session).await.unwrap();
        }
    }

    /// Runs the workers and the heartbeats of all open sessions. Asserts every second that copies are missing only from
    /// quarantined volumes.
    async fn pass(&self, seconds: u64) {
        for _ in 0..seconds {
            let _ = self.worker.tick(ZONE).await;
            let _ = self.repair.tick().await;
            assert_eq!(self.gone_unsuspected(), 0);
            self.beat().await;
        }
    }

    async fn beat(&self) {
        for session in self.open_sessions() {
            let _ = self.bench.catalog.heartbeat(session).await;
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }

    /// The serial numbers of all referenced copies in the zone, with `None` for a chunk that has no copy there.
    fn named(&self) -> Vec<Option<u64>> {
        let tables = self.bench.catalog.0.tables.lock();
        let chunks = tables.blobs.values().flat_map(|row| &row.content.chunks);
        chunks.map(|chunk| chunk.replicas[ZONE.get()].as_ref().map(|replica| parse(&replica.locator).1)).collect()
    }

    /// The number of chunks without a stored and referenced copy in the zone.
    fn lacking(&self) -> usize {
        let named = self.named();
        let inside = self.bench.zones[ZONE.get()].inside.lock();
        named.iter().filter(|serial| serial.is_none_or(|serial| !inside.chunks.contains_key(&serial))).count()
    }

    /// The number of referenced copies that are missing from volumes outside quarantine, where no scan will find them.
    fn gone_unsuspected(&self) -> usize {
        let named = self.named();
        let inside = self.bench.zones[ZONE.get()].inside.lock();
        let is_gone = |serial: &u64| !inside.chunks.contains_key(serial) && !inside.suspects.contains(&place_of(*serial));
        named.into_iter().flatten().filter(is_gone).count()
    }

    fn suspects(&self) -> BTreeSet<u32> {
        self.bench.zones[ZONE.get()].suspects()
    }

    fn progress(&self) -> SuspectsProgress {
        self.worker.progress()
    }
}

#[tokio::test(start_paused = true)]
async fn what_was_forgotten_comes_back_and_the_place_is_written_to_again() {
    let court = Court::new(40).await;
    let zone = &court.bench.zones[ZONE.get()];
    let in_place = |serial: &u64| place_of(*serial) == 2;
    let lost = zone.put_back(2, 40);
    let kept: Vec<u64> = zone.inside.lock().chunks.keys().copied().filter(in_place).collect();
    assert!(lost >= 10 && kept.len() >= 5, "{lost} are lost and {kept:?} are there");
    assert_eq!(court.lacking(), lost);

    court.pass(60).await;
    assert_eq!(court.lacking(), 0, "all copies are repaired even though older sessions are still open");
    let seen = court.progress();
    assert_eq!((seen.walks, seen.acquitted, seen.places, seen.copies_damaged), (1, 0, 1, lost as u64));
    court.replace_session().await;
    court.pass(60).await;
    let seen = court.progress();
    assert_eq!((seen.walks, seen.acquitted, seen.places, seen.copies_good), (2, 1, 0, 2 * kept.len() as u64));
    let stays = |serial: &u64| zone.inside.lock().chunks.contains_key(serial);
    assert!(kept.iter().all(stays), "good copies were thrown away");
    let newest = zone.inside.lock().chunks.keys().next_back().copied().unwrap();
    court.bench.put(1_000, 9_000).await.unwrap();
    assert!(zone.inside.lock().chunks.range(newest + 1..).any(|(serial, _)| in_place(serial)), "the volume gets no writes");
}

/// A lost copy is registered after the scan has passed: by a long upload, or by the repair of an old blob. Returns the number of
/// undetected missing copies.
async fn gone_after_late_naming(of_old_blob: bool, left_out: Option<LeftOut>) -> usize {
    let court = Court::new(12).await;
    *court.bench.replicator.left_out.lock() = left_out;
    let (catalog, zone) = (&court.bench.catalog, &court.bench.zones[ZONE.get()]);
    let finished = court.bench.store(99, 900).await.unwrap();
    let contents = finished.contents().to_vec();
    let written = contents[0].1.chunks[0].replicas[ZONE.get()].clone().unwrap();
    // A repair has written a copy of the first object's first chunk.
    let old = Arc::clone(&catalog.get(0).await.unwrap().unwrap()[0]);
    let copier = catalog.open_session().await.unwrap();
    let mut copy = None;
    if of_old_blob {
        let places = vec![(0, old.content.chunks[0].replicas[ZONE.get()].clone().unwrap())];
        let cleared = catalog.clear_locators(vec![ClearLocators { blob: old.id, zone: ZONE, places }]).await;
        assert_eq!(cleared, Ok(vec![true]));
        let placed = court.bench.replicator.zones.write(ZONE, copier, old.chunk_id(0), vec![body(1, 500)]).await.unwrap();
        copy = Some(Replica { incarnation: placed.incarnation, locator: placed.locator });
    }
    let serial = parse(&copy.as_ref().unwrap_or(&written).locator).1;
    assert!(zone.put_back(place_of(serial), serial) > 0);
    for _ in 0..30 {
        while court.worker.tick(ZONE).await.unwrap() {}
        court.beat().await;
    }
    assert!(court.progress().walks >= 1, "no scan has finished");
    if let Some(copy) = copy {
        let addition = AddLocators { blob: old.id, zone: ZONE, places: vec![(0, copy)] };
        assert_eq!(catalog.add_locators(copier, vec![addition]).await, Ok(vec![AddOutcome::Added]));
        finished.discard();
    } else {
        assert_eq!(catalog.commit(finished.session(), 99, contents, |_| {}).await, Ok(Commit::Done));
        finished.committed();
    }
    let gone = court.gone_unsuspected();
    if left_out.is_none() {
        assert_eq!((court.lacking(), court.progress().acquitted), (1, 0));
        catalog.close_session(copier).await.unwrap();
        court.replace_session().await;
        court.pass(60).await;
        assert_eq!((court.lacking(), court.progress().acquitted), (0, 1));
    }
    gone
}

#[tokio::test(start_paused = true)]
async fn s2_a_place_is_acquitted_only_when_nothing_can_be_named_there_any_more() {
    for of_old_blob in [false, true] {
        assert_eq!(gone_after_late_naming(of_old_blob, None).await, 0);
        assert_eq!(gone_after_late_naming(of_old_blob, Some(LeftOut::OpenWriters)).await, 1, "the test would not notice");
    }
}

/// One of two volumes is unreadable for a while. Returns the number of undetected missing copies.
async fn gone_after_a_place_was_away(left_out: Option<LeftOut>) -> usize {
    let court = Court::new(30).await;
    *court.bench.replicator.left_out.lock() = left_out;
    let zone = &court.bench.zones[ZONE.get()];
    court.replace_session().await;
    // The newest session is recorded and closed before anything is readable.
    zone.inside.lock().places_away.extend([1, 3]);
    assert!(zone.put_back(1, 30) > 0 && zone.put_back(3, 30) > 0);
    let _ = court.worker.tick(ZONE).await;
    court.replace_session().await;
    zone.inside.lock().places_away.remove(&3);
    for _ in 0..120 {
        let _ = court.worker.tick(ZONE).await;
        let _ = court.repair.tick().await;
        court.beat().await;
    }
    let gone = court.gone_unsuspected();
    if left_out.is_none() {
        assert_eq!(court.suspects(), BTreeSet::from([1]), "the other one does not wait for it");
        assert!(court.progress().copies_unread > 0);
        zone.inside.lock().places_away.clear();
        court.pass(300).await;
        assert_eq!((court.suspects(), court.lacking()), (BTreeSet::new(), 0));
    }
    gone
}

#[tokio::test(start_paused = true)]
async fn l7_a_place_is_acquitted_only_when_all_of_it_was_read() {
    assert_eq!(gone_after_a_place_was_away(None).await, 0);
    assert!(gone_after_a_place_was_away(Some(LeftOut::Unread)).await > 0, "the test would not notice");
    assert!(gone_after_a_place_was_away(Some(LeftOut::Looking)).await > 0, "the test would not notice");
}

/// The catalog or the zone fails at each page of a scan in turn, and then recovers.
#[tokio::test(start_paused = true)]
async fn a_walk_that_is_interrupted_goes_on() {
    for page in 0..9 {
        for mood in [None, Some(Mood::Away), Some(Mood::Hung)] {
            let court = Court::new(30).await;
            let zone = &court.bench.zones[ZONE.get()];
            assert!(zone.put_back(0, 30) > 0);
            let _ = court.worker.tick(ZONE).await;
            court.replace_session().await;
            for _ in 0..page {
                let _ = court.worker.tick(ZONE).await;
            }
            match mood {
                Some(mood) => zone.set_mood(mood),
                None => *court.bench.catalog.0.down.lock() = true,
            }
            court.pass(20).await;
            assert_eq!(court.progress().acquitted, 0, "{mood:?} at page {page}");
            zone.set_mood(Mood::Well);
            *court.bench.catalog.0.down.lock() = false;
            // The worker discards its state for a zone that was offline, and heartbeats have failed, so rotate the session again.
            court.replace_session().await;
            court.pass(5).await;
            court.replace_session().await;
            court.pass(200).await;
            assert_eq!((court.suspects(), court.lacking()), (BTreeSet::new(), 0), "{mood:?} at page {page}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_zone_without_suspects_costs_nothing() {
    let court = Court::new(3).await;
    court.bench.catalog.0.has_gateways.store(true, Ordering::Relaxed);
    let asked = || {
        let operations: u64 = court.bench.zones.iter().map(|zone| zone.inside.lock().operations).sum();
        (court.bench.catalog.0.questions.load(Ordering::Relaxed), operations)
    };
    let before = asked();
    for zone in ZoneIndex::ALL {
        assert!(!court.worker.tick(zone).await.unwrap());
    }
    assert_eq!((asked(), court.progress()), (before, SuspectsProgress::default()));
    assert!(court.bench.catalog.0.tables.lock().leases.is_empty());
}

/// The release of a volume waits for sessions that are older than its quarantine, so the supervisor rotates them once.
#[tokio::test(start_paused = true)]
async fn a_session_is_replaced_soon_after_a_place_is_suspect() {
    let court = Court::new(3).await;
    let replicator = &court.bench.replicator;
    replicator.set_session(None);
    let keeper = SessionKeeper::new(Arc::clone(replicator), SessionConfig::default());
    let mut sessions = BTreeSet::new();
    let mut keep = async |seconds: u64| {
        for _ in 0..seconds {
            keeper.tick().await.unwrap();
            sessions.insert(replicator.session().unwrap().id());
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        sessions.len()
    };
    assert_eq!(keep(600).await, 1);
    court.bench.zones[ZONE.get()].put_back(0, 0);
    assert_eq!(keep(110).await, 1, "other gateways may not know of the quarantine yet");
    assert_eq!(keep(20).await, 2);
    assert_eq!(keep(600).await, 2);
}
