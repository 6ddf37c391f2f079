//! The embedded catalog on its replicated log: the conformance suite and corruption handling, on the simulated disk and on real
//! files.

use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use cairn_catalog::embedded::keyvalue::KeyValueEngine;
use cairn_catalog::embedded::keyvalue::lsm_tree::{LsmTreeEngine, LsmTreeOptions};
use cairn_catalog::embedded::log::replicated::{Replicated, Settings};
use cairn_catalog::embedded::log::supervisor::{SupervisorSettings, ZonePhase};
use cairn_catalog::embedded::log::zone_log::LogSettings;
use cairn_catalog::embedded::machine::{CatalogMachine, LogCatalog, LogMachine, ReadSettings};
use cairn_catalog::state::tables::INLINE;
use cairn_catalog::{Catalog, CatalogError, CatalogResult, Limits, ListObjects, NewContent, ZoneView};
use cairn_disk::{Clock, Environment};
use cairn_mutation::{Rule, disable_rule};
use cairn_testkit::catalog_conformance::{self, Subject, World};
use cairn_testkit::catalog_invariants::violations;
use cairn_testkit::sim_disk::SimDisk;
use cairn_testkit::sim_engine::SimEngine;
use cairn_testkit::sim_environment::{SimClock, SimExecutor, environment_with};
use cairn_types::ZoneIndex;
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;

use crate::faults::{Faults, FaultyEngine, all_vote};
use crate::quota::{OBJECTS_MAX, concurrent_writes_respect_the_quota};
use crate::world::locations_in;

/// A clock that tests can advance beyond another clock.
struct Ahead {
    clock: Arc<dyn Clock>,
    by: Mutex<Duration>,
}

impl Clock for Ahead {
    fn monotonic(&self) -> Duration {
        self.clock.monotonic() + *self.by.lock()
    }

    fn wall(&self) -> Duration {
        self.clock.wall() + *self.by.lock()
    }
}

/// Keeps a catalog's executor or directory alive during a test.
#[allow(dead_code, reason = "held, not read")]
enum Resources {
    Simulated(SimExecutor),
    Real(tempfile::TempDir),
}

struct OnLog {
    clock: Arc<Ahead>,
    log: Arc<Replicated<CatalogMachine>>,
    catalog: Arc<LogCatalog>,
    resources: Resources,
}

impl OnLog {
    async fn open(mut environment: Environment, root: &Path, engine: Arc<dyn KeyValueEngine>, resources: Resources) -> Self {
        let clock = Arc::new(Ahead { clock: environment.clock.clone(), by: Mutex::default() });
        environment.clock = clock.clone();
        let supervisor = SupervisorSettings { retry_min: Duration::from_millis(5), ..SupervisorSettings::default() };
        let log = LogSettings { file_bytes: 1 << 20, spare_files: 1, nonce_seed: 0 };
        let settings = Settings { log, supervisor, ..Settings::default() };
        let machine = CatalogMachine::new(Limits::default());
        let executor = environment.executor.clone();
        let log =
            Arc::new(Replicated::open(environment, locations_in(root), settings, engine, machine).await.expect("an open log"));
        let wait_max = Duration::from_secs(30);
        let machine = LogMachine::new(log.clone(), Limits::default(), wait_max, ReadSettings::default(), executor)
            .await
            .expect("a machine");
        Self { clock, log, catalog: Arc::new(LogCatalog::new(machine)), resources }
    }

    async fn simulated(seed: u64) -> Self {
        Self::simulated_with_faults(seed).await.0
    }

    async fn simulated_with_faults(seed: u64) -> (Self, [Arc<Faults>; 3]) {
        let disk = SimDisk::new(seed);
        let executor = SimExecutor::default();
        let environment = environment_with(&disk, Arc::new(SimClock::new()), seed, executor.clone());
        let root = Path::new("/data");
        let zone_faults = <[Arc<Faults>; 3]>::default();
        let engine = Arc::new(FaultyEngine::in_zones(SimEngine::new(&disk), root, &zone_faults));
        (Self::open(environment, root, engine, Resources::Simulated(executor)).await, zone_faults)
    }

    async fn real() -> Self {
        Self::real_with(LsmTreeOptions::default()).await
    }

    async fn real_with(options: LsmTreeOptions) -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let engine = Arc::new(LsmTreeEngine::new(LsmTreeOptions { cache_bytes: 8 << 20, ..options }));
        let root = directory.path().to_owned();
        Self::open(Environment::real(), &root, engine, Resources::Real(directory)).await
    }

    /// Runs on real threads, which a hung read needs.
    async fn real_with_faults() -> (Self, [Arc<Faults>; 3]) {
        let directory = tempfile::tempdir().expect("a directory");
        let zone_faults = <[Arc<Faults>; 3]>::default();
        let root = directory.path().to_owned();
        let engine = Arc::new(FaultyEngine::in_zones(LsmTreeEngine::new(LsmTreeOptions::default()), &root, &zone_faults));
        (Self::open(Environment::real(), &root, engine, Resources::Real(directory)).await, zone_faults)
    }

    /// Retires a zone's incarnation through the log, and waits until the zone is rebuilt.
    async fn retire_by_the_log(&self, zone: ZoneIndex) -> CatalogResult<ZoneView> {
        // An incarnation is retired only while the other two zones vote.
        all_vote(&self.log).await;
        let ended = self.log.incarnation(zone);
        self.log.retire(zone, ended).await.map_err(|error| CatalogError::Unavailable(error.to_string()))?;
        let mut status = self.log.zones()[zone.get()].clone();
        let back = status.wait_for(|status| {
            let is_newer = status.directory.as_ref().is_some_and(|directory| directory.identity().incarnation > ended);
            is_newer && status.phase == ZonePhase::Voting
        });
        let back = matches!(tokio::time::timeout(Duration::from_secs(60), back).await, Ok(Ok(_)));
        assert!(back, "{zone} does not come back: {:?}", self.log.zones()[zone.get()].borrow().phase);
        self.catalog.zones().await
    }
}

impl Subject for OnLog {
    fn catalog(&self) -> Arc<Catalog> {
        self.catalog.clone()
    }

    fn pass(&self, duration: Duration) -> BoxFuture<'_, ()> {
        async move {
            let target = self.log.time_ms() + u64::try_from(duration.as_millis()).expect("a duration");
            *self.clock.by.lock() += duration;
            while self.log.time_ms() < target {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        }
        .boxed()
    }

    fn starts_incarnations_on_request(&self) -> bool {
        false
    }

    fn retire(&self, zone: ZoneIndex) -> BoxFuture<'_, CatalogResult<ZoneView>> {
        self.retire_by_the_log(zone).boxed()
    }

    fn close(&self) -> BoxFuture<'_, ()> {
        async move {
            let snapshot = self.log.reader().expect("a state").snapshot();
            assert_eq!(violations(snapshot.as_ref()), Vec::<String>::new());
            drop(snapshot);
            self.log.stop().await;
            if let Resources::Simulated(executor) = &self.resources {
                executor.abort_all();
            }
        }
        .boxed()
    }
}

/// A corrupt checkpoint fails no read, listing or write while another zone holds the same rows.
#[tokio::test(start_paused = true)]
async fn a_state_that_cannot_be_read_is_read_from_another_zone() {
    for (zone, what) in (0..3).flat_map(|zone| [(zone, "get"), (zone, "list"), (zone, "put")]) {
        let (subject, zone_faults) = OnLog::simulated_with_faults(2).await;
        let world = World::new(&subject).await;
        world.put("a", 1, "text").await;
        let fault = &zone_faults[zone].versions_are_corrupt;
        fault.store(true, Ordering::Release);
        match what {
            "get" => assert!(world.get("a", None).await.is_ok(), "{zone}"),
            "list" => assert_eq!(world.object_names("", None).await, ["a"], "{zone}"),
            _ => {
                // It may be rejected once, without effect.
                let request = world.put_request("b", 2, NewContent::Inline("text".into()));
                let written = match world.catalog.commits().put_version(request.clone()).await {
                    Err(CatalogError::Unavailable(_)) => world.catalog.commits().put_version(request).await,
                    written => written,
                };
                assert!(written.is_ok(), "{zone}: {written:?}");
                assert_eq!(world.object_names("", None).await, ["a", "b"], "{zone}");
            }
        }
        fault.store(false, Ordering::Release);
        subject.close().await;
    }
    // With all three corrupt, the result is an error and never an incomplete listing.
    let (subject, zone_faults) = OnLog::simulated_with_faults(2).await;
    let world = World::new(&subject).await;
    world.put("a", 1, "text").await;
    for faults in &zone_faults {
        faults.versions_are_corrupt.store(true, Ordering::Release);
    }
    let scope = world.scope("", None, 10);
    let listed = world.catalog.list_objects(ListObjects { scope, after: None }).await;
    assert!(matches!(listed, Err(CatalogError::Corrupt(_) | CatalogError::Unavailable(_))), "{listed:?}");
}

/// L11: while the zone with the last intact copy is slow, reads return to the corrupt zones. The row is not lost.
#[tokio::test]
async fn a_row_is_not_corrupt_while_a_slow_zone_can_read_it() {
    let (subject, [geneva, gland, lucerne]) = OnLog::real_with_faults().await;
    let world = World::new(&subject).await;
    world.put("a", 1, "text").await;
    all_vote(&subject.log).await;
    for switch in [&geneva.versions_are_corrupt, &gland.versions_are_corrupt, &lucerne.reads_hang] {
        switch.store(true, Ordering::Release);
    }
    let with_rule = world.get("a", None).await;
    disable_rule(Some(Rule::L11EveryZone));
    let mut is_reported_lost = false;
    for _ in 0..5 {
        is_reported_lost = is_reported_lost || matches!(world.get("a", None).await, Err(CatalogError::Corrupt(_)));
    }
    disable_rule(None);
    lucerne.reads_hang.store(false, Ordering::Release);
    assert!(matches!(with_rule, Err(CatalogError::Unavailable(_))), "{with_rule:?}");
    assert!(is_reported_lost, "the test does not need the rule");
    world.get("a", None).await.expect("the last copy");
    subject.log.stop().await;
}

/// A corrupt store is replaced by a copy instead of being reopened. A transient disk failure causes no copy.
#[tokio::test(start_paused = true)]
async fn a_corrupt_state_is_replaced_by_a_copy() {
    for (what, is_corrupt) in [("get", true), ("put", true), ("get", false), ("put", false)] {
        let mut copied = 0;
        for zone in 0..3 {
            let (subject, zone_faults) = OnLog::simulated_with_faults(2).await;
            let world = World::new(&subject).await;
            world.put("a", 1, "text").await;
            all_vote(&subject.log).await;
            let fault = if is_corrupt { &zone_faults[zone].versions_are_corrupt } else { &zone_faults[zone].versions_time_out };
            fault.store(true, Ordering::Release);
            if what == "get" {
                assert!(world.get("a", None).await.is_ok(), "{zone}");
            } else {
                let request = world.put_request("b", 2, NewContent::Inline("text".into()));
                let _ = world.catalog.commits().put_version(request).await;
            }
            tokio::time::sleep(Duration::from_secs(5)).await;
            all_vote(&subject.log).await;
            copied += subject.log.zones()[zone].borrow().directory.as_ref().expect("a directory").identity().catalog;
            fault.store(false, Ordering::Release);
            subject.close().await;
        }
        // Only the zone that serves reads is copied.
        assert_eq!(copied, u64::from(is_corrupt), "{what}, corrupt: {is_corrupt}");
    }
}

/// L11: one zone is lost, and the zone that serves reads has an undetected corrupt row.
#[tokio::test(start_paused = true)]
async fn a_lost_zone_is_copied_from_the_one_that_can_be_read() {
    for zone in 0..3 {
        for lost in ZoneIndex::ALL.into_iter().filter(|lost| lost.get() != zone) {
            let (subject, zone_faults) = OnLog::simulated_with_faults(2).await;
            let world = World::new(&subject).await;
            world.put("a", 1, "text").await;
            let fault = &zone_faults[zone].versions_are_corrupt;
            fault.store(true, Ordering::Release);
            subject.retire_by_the_log(lost).await.expect("the zone is back");
            fault.store(false, Ordering::Release);
            subject.close().await;
        }
    }
}

/// L11 on real files: an inline body that is never read is corrupted in each zone in turn. All three copies are replaced.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn corruption_in_unread_rows_is_repaired_in_every_zone() {
    let often = Duration::from_millis(20);
    let subject = OnLog::real_with(LsmTreeOptions {
        memtable_bytes: 8 << 10,
        scrub_after: often,
        scrub_interval: often,
        ..LsmTreeOptions::default()
    })
    .await;
    let world = World::new(&subject).await;
    let body = Bytes::from(vec![b'x'; 12_000]);
    world.catalog.commits().put_version(world.put_request("a", 1, NewContent::Inline(body.clone()))).await.expect("a version");
    for (number, status) in (2..).zip(subject.log.zones()) {
        let rotted = async {
            loop {
                let directory = status.borrow().directory.clone();
                let blobs =
                    directory.and_then(|directory| std::fs::read_dir(directory.checkpoint_path().join("tree/blobs")).ok());
                let is_written = |file: &PathBuf| file.metadata().is_ok_and(|found| found.len() > 12_000);
                if let Some(file) = blobs.into_iter().flatten().flatten().map(|entry| entry.path()).find(is_written) {
                    use std::os::unix::fs::FileExt as _;
                    return std::fs::File::options().write(true).open(file).unwrap().write_all_at(b"y", 6_000).unwrap();
                }
                tokio::time::sleep(often).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(60), rotted).await.expect("the body comes into a file");
        let mut status = status.clone();
        let healed =
            status.wait_for(|status| status.directory.as_ref().is_some_and(|directory| directory.identity().catalog == 1));
        assert!(matches!(tokio::time::timeout(Duration::from_secs(60), healed).await, Ok(Ok(_))), "a zone is not healed");
        world.put(&format!("after {number}"), number, "text").await;
    }
    subject.log.wait_until_serving().await;
    let snapshot = subject.log.reader().expect("a state").snapshot();
    assert!(snapshot.range(INLINE, Bound::Unbounded, Bound::Unbounded).any(|row| row.expect("a row").1.ends_with(&body)));
    drop(snapshot);
    subject.close().await;
}

#[tokio::test(start_paused = true)]
async fn conforms_on_the_simulated_disk() {
    let make = || async { Box::new(OnLog::simulated(1).await) as Box<dyn Subject> }.boxed();
    catalog_conformance::run_all(&make).await;
}

#[tokio::test(start_paused = true)]
async fn keeps_an_object_of_the_most_parts_that_s3_allows() {
    let subject = OnLog::simulated(1).await;
    subject.catalog().migrate_format().await.expect("the oldest supported format");
    catalog_conformance::uploads::keeps_an_object_of_parts(&World::new(&subject).await, 10_000).await;
    subject.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn conforms_on_real_files() {
    let make = || async { Box::new(OnLog::real().await) as Box<dyn Subject> }.boxed();
    catalog_conformance::run_all(&make).await;
}

#[tokio::test(start_paused = true)]
async fn many_writers_at_once_get_exactly_the_quota_on_the_simulated_disk() {
    let subject = OnLog::simulated(3).await;
    concurrent_writes_respect_the_quota(&World::new(&subject).await, OBJECTS_MAX).await;
    subject.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_writers_at_once_get_exactly_the_quota_on_real_files() {
    let subject = OnLog::real().await;
    concurrent_writes_respect_the_quota(&World::new(&subject).await, OBJECTS_MAX).await;
    subject.close().await;
}

/// Startup writes the zones' incarnations to the state while a supervisor may be retiring one, for a zone that was emptied during
/// downtime. Finding a newer incarnation already in the state must not fail the startup.
#[tokio::test(start_paused = true)]
async fn a_catalog_opens_while_an_incarnation_is_retired() {
    let subject = OnLog::simulated(2).await;
    for zone in ZoneIndex::ALL {
        let ended = subject.log.incarnation(zone);
        let executor = Arc::new(SimExecutor::default());
        let opening =
            LogMachine::new(subject.log.clone(), Limits::default(), Duration::from_secs(30), ReadSettings::default(), executor);
        let (retired, opened) = tokio::join!(subject.log.retire(zone, ended), opening);
        assert!(retired.expect("a later incarnation") > ended);
        assert!(opened.is_ok(), "{:?}", opened.err());
        let view = subject.catalog.zones().await.expect("a view");
        assert_eq!(view.incarnations()[zone.get()], subject.log.incarnation(zone));
        subject.retire_by_the_log(zone).await.expect("the zone is back");
    }
}
