//! Tests that repair costs what was lost, and that gateways share repair and the scrub (ADR 41).

use std::sync::Arc;
use std::time::Duration;

use cairn_jobs::{Counter, Manual, Registration, Runner};
use cairn_types::{Incarnation, ZoneIndex};
use cairn_zone::{Usage, VolumeTask, Zone as _};
use futures::future::join_all;
use tokio::time::{Instant, sleep};

use super::checker::{body, unindexed_blobs};
use super::drivers::Fixture;
use super::gateway::configuration;
use super::leases::another;
use super::zone::{Health, parse, volume_of};
use crate::catalog_port::{ClearLocators, ZoneSet};
use crate::jobs::indexer::{self, INDEX_ENTRIES_REMOVED, IndexerConfig};
use crate::jobs::quarantine::{self, BYTES_DRAINED, LOST_COPIES_CLEARED, QUARANTINE_BLOBS_CHECKED, QuarantineConfig};
use crate::jobs::repair::{self, COPIES_REPAIRED, REPAIR_BYTES_PER_SECOND, REPAIRS_REFUSED, RepairConfig};
use crate::jobs::scrub::{self, COPIES_GOOD, SCRUB_ESTIMATE_SECONDS, SCRUB_SCANS, ScrubConfig};
use crate::replicator::Replicator;

const ZONE: ZoneIndex = ZoneIndex::ALL[1];
const VOLUME: u32 = 2;
/// Objects of this size have one chunk.
const BYTES: usize = 1_000;

impl Fixture {
    pub(super) async fn put_all(&self, objects: std::ops::Range<u64>) {
        for object in objects {
            self.put(object, BYTES).await.unwrap();
        }
        sleep(Duration::from_secs(1)).await;
    }

    pub(super) async fn index(&self) {
        let indexer = self.job(indexer::job, IndexerConfig::default());
        while indexer.tick().await.unwrap() {
            self.port.heartbeat(self.session()).await.unwrap();
        }
    }

    /// The number of referenced copies in [`VOLUME`].
    fn in_volume(&self) -> usize {
        let chunks = self.catalog.blobs().into_values().flat_map(|row| row.content.chunks);
        chunks
            .filter(|chunk| chunk.replicas[ZONE.get()].as_ref().is_some_and(|copy| volume_of(parse(&copy.locator).1) == VOLUME))
            .count()
    }

    /// Runs each job as fast as it asks to, with heartbeats, until `is_done`. Returns how long that took.
    async fn run_until(&self, jobs: &[&Manual], is_done: impl Fn() -> bool) -> Duration {
        let started = Instant::now();
        let (stop, stopped) = tokio::sync::watch::channel(false);
        let waiting = async {
            while !is_done() {
                assert!(started.elapsed() < Duration::from_mins(20), "timed out");
                join_all(self.catalog.sessions().open_ids().map(|session| self.port.heartbeat(session))).await;
                sleep(Duration::from_millis(200)).await;
            }
            stop.send_replace(true);
            started.elapsed()
        };
        tokio::join!(join_all(jobs.iter().map(|job| job.run(stopped.clone()))), waiting).1
    }

    /// One instance of a job on a gateway in each zone.
    async fn in_each_zone(&self, job: impl Fn(&Arc<Replicator>) -> Registration) -> Vec<Manual> {
        self.catalog.conditions.lock().is_shared = true;
        let gateways = join_all(ZoneIndex::ALL.map(|zone| another(self, zone))).await;
        gateways.iter().map(|gateway| Manual::new(gateway.leaseholder(), job(gateway))).collect()
    }
}

fn each(jobs: &[Manual], counter: Counter) -> Vec<u64> {
    jobs.iter().map(|job| job.counts()[counter]).collect()
}

/// Loses a volume with copies of the first 200 objects. Returns the blobs that the scan visited, and the time of the repair.
async fn repair_of_one_volume(objects: u64, is_indexed: bool) -> (u64, Duration) {
    let fixture = Fixture::filled(200, BYTES).await;
    fixture.replace_session().await;
    fixture.zones[ZONE.get()].state.lock().quarantined_volumes.insert(VOLUME);
    fixture.put_all(200..objects).await;
    fixture.replace_session().await;
    if is_indexed {
        fixture.index().await;
    }
    let lost = fixture.zones[ZONE.get()].state.lock().lose(VOLUME);
    assert_eq!(lost, 50);
    let scan = fixture.job(quarantine::job, QuarantineConfig::default());
    let repair = fixture.job(repair::job, RepairConfig::default());
    let took = fixture.run_until(&[&scan, &repair], || repair.counts()[COPIES_REPAIRED] == 50).await;
    assert_eq!((fixture.in_volume(), fixture.missing(), scan.counts()[LOST_COPIES_CLEARED]), (0, 0, 50));
    assert_eq!(unindexed_blobs(&fixture.catalog), [], "the repaired copies are indexed too");
    (scan.counts()[QUARANTINE_BLOBS_CHECKED], took)
}

/// B8.
#[tokio::test(start_paused = true)]
async fn the_repair_of_a_volume_costs_the_same_in_a_store_ten_times_larger() {
    let small = repair_of_one_volume(400, true).await;
    let large = repair_of_one_volume(4_000, true).await;
    assert!(large.0 == small.0 && large.1 <= small.1 + Duration::from_millis(200), "{small:?} and {large:?}");
    assert_eq!(repair_of_one_volume(1_000, false).await.0, 1_000, "without the index, every blob is visited");
}

/// B8: an upload that is still running commits a blob with an older ID than those of closed sessions.
#[tokio::test(start_paused = true)]
async fn the_index_skips_an_open_session() {
    let fixture = Fixture::new(configuration()).await;
    let upload = fixture.store(7, BYTES).await.unwrap();
    let first = fixture.session();
    fixture.open_session(&fixture.replicator).await;
    fixture.put_all(0..5).await;
    fixture.replace_session().await;
    fixture.index().await;
    fixture.catalog.commit(first, 7, upload.contents(), |_| {}).await.unwrap();
    upload.committed();
    assert_eq!(unindexed_blobs(&fixture.catalog), []);
    let indexed = fixture.catalog.volume_index().0;
    assert!(fixture.catalog.blobs().into_keys().all(|blob| indexed.contains(blob) == (blob.session != first)), "{indexed:?}");
    fixture.port.close_session(first).await.unwrap();
    fixture.index().await;
    assert!(fixture.catalog.volume_index().0.skip(None) >= fixture.catalog.blobs().into_keys().last());
    assert_eq!(unindexed_blobs(&fixture.catalog), []);
}

#[tokio::test(start_paused = true)]
async fn the_entries_of_deleted_blobs_are_removed() {
    let fixture = Fixture::filled(8, BYTES).await;
    fixture.replace_session().await;
    fixture.put_all(8..16).await;
    fixture.replace_session().await;
    fixture.index().await;
    assert_eq!(fixture.catalog.volume_index().1.len(), 2 * 12, "two groups in four volumes of three zones");
    for object in 0..15 {
        fixture.catalog.delete(object).await.unwrap();
    }
    let indexer =
        fixture.job(indexer::job, IndexerConfig { page: 5, prune_after: Duration::from_secs(1), ..IndexerConfig::default() });
    sleep(Duration::from_secs(1)).await;
    fixture.run_until(&[&indexer], || indexer.counts()[INDEX_ENTRIES_REMOVED] == 12).await;
    assert_eq!((fixture.catalog.volume_index().1.len(), unindexed_blobs(&fixture.catalog)), (12, Vec::new()));
}

/// The record must not forget a lost copy before repair has read the only other one.
#[tokio::test(start_paused = true)]
async fn a_lost_copy_stays_in_its_record_while_the_others_are_in_doubt() {
    let fixture = Fixture::filled(8, BYTES).await;
    for zone in [ZoneIndex::ALL[0], ZONE] {
        fixture.zones[zone.get()].state.lock().lose(VOLUME);
    }
    fixture.corrupt_copies(ZoneIndex::ALL[2]);
    let scan = fixture.job(quarantine::job, QuarantineConfig::default());
    let repair = fixture.job(repair::job, RepairConfig::default());
    fixture.run_until(&[&scan, &repair], || repair.counts()[repair::CHUNKS_WITHOUT_COPY] == 2).await;
    assert_eq!((fixture.in_volume(), scan.counts()[LOST_COPIES_CLEARED]), (2, 0));
}

/// B4, L13.
#[tokio::test(start_paused = true)]
async fn a_drain_moves_every_copy_and_never_needs_the_other_zones() {
    let fixture = Fixture::filled(40, BYTES).await;
    fixture.replace_session().await;
    fixture.index().await;
    let zone = &fixture.zones[ZONE.get()];
    zone.state.lock().quarantined_volumes.insert(VOLUME);
    zone.state.lock().tasks.insert(VOLUME, VolumeTask::Drain);
    for other in [0, 2] {
        fixture.zones[other].set_health(Health::Offline);
    }
    let scan = fixture.job(quarantine::job, QuarantineConfig::default());
    fixture.run_until(&[&scan], || fixture.in_volume() == 0).await;
    let rotate = async {
        sleep(Duration::from_secs(60)).await;
        assert_eq!(zone.volume_task(VOLUME), VolumeTask::Drain, "an open session can still register a copy in it");
        fixture.replace_session().await;
    };
    let jobs = [&scan];
    tokio::join!(rotate, fixture.run_until(&jobs, || zone.volume_task(VOLUME) == VolumeTask::Replace));
    assert_eq!((scan.counts()[BYTES_DRAINED], fixture.missing()), (10 * 1_004, 0));
    for object in 0..40 {
        assert_eq!(fixture.read(&fixture.blobs(object).await).await, Ok(body(object, BYTES)));
    }
    assert_eq!(unindexed_blobs(&fixture.catalog), []);
}

/// Empties [`ZONE`] and starts its next incarnation.
fn replace_zone(fixture: &Fixture) {
    let mut state = fixture.zones[ZONE.get()].state.lock();
    state.chunks.clear();
    state.incarnation += 1;
    fixture.catalog.retire(ZONE, Incarnation(state.incarnation));
}

fn slow_config() -> RepairConfig {
    RepairConfig { bytes_per_second: 2 * BYTES as u64, is_adaptive: false, page: 30, ..RepairConfig::default() }
}

fn slow_repair(gateway: &Arc<Replicator>) -> Registration {
    repair::job(gateway, slow_config())
}

#[tokio::test(start_paused = true)]
async fn three_gateways_rebuild_a_zone_together() {
    let fixture = Fixture::filled(300, BYTES).await;
    let pacing = Runner::default();
    let paced_repair = |gateway: &Arc<Replicator>| {
        pacing.start(repair::pace::job(gateway, slow_config()));
        slow_repair(gateway)
    };
    let jobs = fixture.in_each_zone(paced_repair).await;
    replace_zone(&fixture);
    let rate = std::cell::Cell::new(0);
    let is_done = || {
        rate.set(rate.get().max(jobs[0].counts()[REPAIR_BYTES_PER_SECOND]));
        each(&jobs, COPIES_REPAIRED).iter().sum::<u64>() == 300
    };
    let took = fixture.run_until(&Vec::from_iter(&jobs), is_done).await;
    let made = each(&jobs, COPIES_REPAIRED);
    let refused = each(&jobs, REPAIRS_REFUSED).iter().sum::<u64>();
    assert!(made.iter().all(|made| *made >= 80) && refused <= 30, "{made:?}, {refused} twice");
    assert!(took < Duration::from_secs(85), "one gateway needs 150 s, and three took {took:?}");
    assert!((5_000..7_500).contains(&rate.get()), "the rate of all three is {rate:?}");
    assert_eq!(fixture.missing(), 0);
}

#[tokio::test(start_paused = true)]
async fn the_share_of_a_gateway_that_does_nothing_is_repaired_too() {
    let fixture = Fixture::filled(30, BYTES).await;
    let jobs = fixture.in_each_zone(slow_repair).await;
    assert_eq!(jobs[2].contexts[0].members().await.unwrap().count(), 1);
    replace_zone(&fixture);
    fixture.run_until(&[&jobs[0], &jobs[1]], || each(&jobs, COPIES_REPAIRED).iter().sum::<u64>() == 30).await;
    assert_eq!((fixture.missing(), jobs[0].contexts[0].members().await.unwrap().count()), (0, 3));
}

#[tokio::test(start_paused = true)]
async fn a_blob_with_one_copy_does_not_wait_for_a_rebuild() {
    let fixture = Fixture::filled(300, BYTES).await;
    let repair = Manual::new(fixture.replicator.leaseholder(), slow_repair(&fixture.replicator));
    replace_zone(&fixture);
    fixture.run_until(&[&repair], || repair.counts()[COPIES_REPAIRED] >= 10).await;
    let last = Arc::clone(&fixture.blobs(299).await[0]);
    let other = ZoneIndex::ALL[2];
    let replicas = vec![(0, last.content.chunks[0].replicas[other.get()].clone().unwrap())];
    assert_eq!(fixture.port.clear_locators(vec![ClearLocators { blob: last.id, zone: other, replicas }]).await, Ok(vec![true]));
    let incarnations = fixture.catalog.zones().incarnations();
    fixture.run_until(&[&repair], || fixture.catalog.blobs()[&last.id].content.missing(&incarnations) == ZoneSet::EMPTY).await;
    assert!(repair.counts()[COPIES_REPAIRED] < 120, "{:?}", repair.counts());
}

#[tokio::test(start_paused = true)]
async fn each_gateway_scrubs_its_own_zone_and_takes_over_from_one_that_stops() {
    let fixture = Fixture::filled(300, BYTES).await;
    let config = ScrubConfig { bytes_per_second: Some(3 * BYTES as u64), ..ScrubConfig::default() };
    let jobs = fixture.in_each_zone(|gateway| scrub::job(gateway, config.clone())).await;
    join_all(jobs.iter().map(|job| job.contexts[0].members())).await;
    sleep(Duration::from_secs(6)).await;
    let scans = || each(&jobs, SCRUB_SCANS).iter().sum::<u64>();
    let took = fixture.run_until(&Vec::from_iter(&jobs), || scans() == 1).await;
    assert_eq!(each(&jobs, COPIES_GOOD), [300; 3]);
    assert!((290..330).contains(&took.as_secs()), "the rate is for all gateways together: {took:?}");

    for _ in 0..24 * 360 {
        join_all(fixture.catalog.sessions().open_ids().map(|session| fixture.port.heartbeat(session))).await;
        sleep(Duration::from_secs(10)).await;
    }
    fixture.run_until(&Vec::from_iter(&jobs), || each(&jobs, COPIES_GOOD)[2] > 390).await;
    let leases = fixture.port.live_leases().await.unwrap().0;
    let stopped = leases.iter().find(|(name, _)| name == "scrub member 2 0").unwrap().1;
    fixture.port.close_session(stopped).await.unwrap();
    fixture.run_until(&[&jobs[0], &jobs[1]], || scans() == 2).await;
    let good: u64 = each(&jobs, COPIES_GOOD).iter().sum();
    assert!((1_800..=1_800 + 3 * 61).contains(&good), "every copy twice, and at most one claim of each gateway again: {good}");
}

/// The estimate in days for a store with this many bytes in each zone.
async fn estimated_days(bytes: u64, bytes_per_second: Option<u64>) -> u64 {
    let fixture = Fixture::with_object(BYTES).await;
    fixture.zones[0].state.lock().usage = Usage { bytes, ..Usage::default() };
    let scrub = fixture.job(scrub::job, ScrubConfig { bytes_per_second, ..ScrubConfig::default() });
    scrub.tick().await.unwrap();
    scrub.counts()[SCRUB_ESTIMATE_SECONDS] / 86_400
}

#[tokio::test(start_paused = true)]
async fn the_scrub_keeps_its_period_unless_its_rate_is_fixed() {
    let terabytes = |count: u64| count * 1_000_000_000_000;
    assert_eq!(estimated_days(terabytes(1), None).await, 3, "a small store is read at the minimum rate");
    assert_eq!((estimated_days(terabytes(150), None).await, estimated_days(terabytes(10_000), None).await), (24, 24));
    assert_eq!(estimated_days(terabytes(150), Some(16 << 20)).await, 311);
}
