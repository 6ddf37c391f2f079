//! Tests of the scrub: what it finds, and how it continues after restarts and outages.

use std::sync::Arc;
use std::time::Duration;

use cairn_jobs::Manual;
use cairn_types::ZoneIndex;
use tokio::time::sleep;

use super::checker::body;
use super::drivers::Fixture;
use super::zone::Health;
use crate::data_path::read::ReadError;
use crate::jobs::repair::{self, CHUNKS_WITHOUT_COPY, CORRUPT_COPIES_CLEARED, RepairConfig};
use crate::jobs::scrub::{self, BLOBS_CHECKED, COPIES_CORRUPT, COPIES_GOOD, COPIES_SKIPPED, SCRUB_SCANS, ScrubConfig};

#[tokio::test(start_paused = true)]
async fn scrub_finds_unread_corruption_and_repair_keeps_a_lost_chunk() {
    let fixture = Fixture::with_object(7_000).await;
    let referenced = fixture.blobs(1).await;
    for zone in ZoneIndex::ALL {
        fixture.corrupt_copies(zone);
    }
    let scrub = fixture.job(scrub::job, ScrubConfig { pause: Duration::ZERO, ..ScrubConfig::default() });
    while scrub.tick().await.unwrap() {}
    let damaged = scrub.counts()[COPIES_CORRUPT];
    assert!(damaged >= 12);
    while scrub.tick().await.unwrap() {}
    assert_eq!(fixture.corruption_found(), damaged, "a copy is counted once, however often it is found");
    assert_eq!((scrub.counts()[SCRUB_SCANS], scrub.counts()[COPIES_GOOD]), (2, 0));
    let repair = fixture.job(repair::job, RepairConfig::default());
    assert_eq!(fixture.replicator.corruption_reports(), damaged);
    for _ in 0..5 {
        repair.tick().await.unwrap();
    }
    assert_eq!((fixture.replicator.corruption_reports(), fixture.corruption_found()), (0, damaged));
    assert_eq!(repair.counts()[CHUNKS_WITHOUT_COPY], damaged / 3, "each chunk once");
    assert_eq!(repair.counts()[CORRUPT_COPIES_CLEARED], 0, "no locator is cleared without another good copy");
    assert_eq!(fixture.blobs(1).await, referenced);
    assert_eq!(fixture.get(1).await, Err(ReadError::Lost(0)));
    // One zone's copies turn out to be good. The others are repaired from it, and nothing is lost.
    fixture.corrupt_copies(ZoneIndex(2));
    fixture.zones[2].state.lock().chunks.values_mut().for_each(|stored| stored.corrupt = false);
    for _ in 0..5 {
        sleep(RepairConfig::default().lost_pause).await;
        repair.tick().await.unwrap();
    }
    assert_eq!((repair.counts()[CHUNKS_WITHOUT_COPY], fixture.corrupt(), fixture.missing()), (0, 0, 0));
    assert_eq!(fixture.get(1).await.unwrap(), body(1, 7_000));
}

/// Starts a scrub and returns it with its shutdown channel.
fn start_scrub(fixture: &Fixture) -> (Arc<Manual>, tokio::sync::watch::Sender<bool>) {
    let (stop, stopped) = tokio::sync::watch::channel(false);
    let config = ScrubConfig { page: 2, ..ScrubConfig::default() };
    let scrub = Arc::new(fixture.job(scrub::job, config));
    let running = Arc::clone(&scrub);
    tokio::spawn(async move { running.run(stopped).await });
    (scrub, stop)
}

#[tokio::test(start_paused = true)]
async fn scrub_waits_for_zones_that_are_being_opened() {
    let fixture = Fixture::with_object(7_000).await;
    fixture.zones[1].set_health(Health::Offline);
    let (scrub, _stop) = start_scrub(&fixture);
    sleep(Duration::from_secs(50)).await;
    assert_eq!((scrub.counts()[SCRUB_SCANS], scrub.counts()[BLOBS_CHECKED]), (0, 0), "a zone is still being opened");
    fixture.zones[1].set_health(Health::Healthy);
    sleep(Duration::from_secs(5)).await;
    assert_eq!((scrub.counts()[SCRUB_SCANS], scrub.counts()[COPIES_SKIPPED]), (1, 0));
}

/// A scan takes ten minutes, each worker runs for four, and clients write faster than the scrub reads.
#[tokio::test(start_paused = true)]
async fn scrub_finishes_despite_restarts() {
    let fixture = Fixture::filled(30, 7_000).await;
    let scrub_for = async |minutes: u64| {
        let config = ScrubConfig { bytes_per_second: Some(1_050), ..ScrubConfig::default() };
        let scrub = fixture.job(scrub::job, config);
        let (_stop, stopped) = tokio::sync::watch::channel(false);
        let _ = tokio::time::timeout(Duration::from_secs(60 * minutes), scrub.run(stopped)).await;
        scrub.counts()
    };
    let blobs = || fixture.catalog.blobs().len() as u64;
    let at_first = blobs();
    let mut runs = vec![scrub_for(4).await];
    while runs.iter().all(|run| run[SCRUB_SCANS] == 0) {
        assert!(runs.len() < 5, "{runs:?}");
        fixture.open_session(&fixture.replicator).await;
        for object in 0..20 {
            fixture.put(100 * runs.len() as u64 + object, 7_000).await.unwrap();
        }
        runs.push(scrub_for(4).await);
    }
    let next = scrub_for(60).await;
    assert!(next[SCRUB_SCANS] == 1 && next[BLOBS_CHECKED] == blobs(), "the next scan covers everything: {next:?}");
    assert!(runs.len() > 1 && runs.iter().map(|run| run[BLOBS_CHECKED]).sum::<u64>() >= at_first, "{runs:?}");
}

#[tokio::test(start_paused = true)]
async fn skipped_copies_are_scrubbed_when_their_zone_returns() {
    let fixture = Fixture::filled(5, 7_000).await;
    fixture.corrupt_copies(ZoneIndex::ALL[1]);
    let copies = fixture.stored()[1] as u64;
    fixture.zones[1].set_health(Health::Offline);
    let (scrub, _stop) = start_scrub(&fixture);
    sleep(Duration::from_secs(3_600)).await;
    let without = scrub.counts();
    assert_eq!(
        (without[SCRUB_SCANS], without[COPIES_CORRUPT], without[COPIES_SKIPPED]),
        (1, 0, copies),
        "it is not waited for longer"
    );
    fixture.zones[1].set_health(Health::Healthy);
    sleep(Duration::from_secs(120)).await;
    let with = scrub.counts();
    assert_eq!((with[SCRUB_SCANS], with[COPIES_CORRUPT]), (1, copies));
    assert_eq!(
        (with[COPIES_GOOD], with[COPIES_SKIPPED]),
        (without[COPIES_GOOD], without[COPIES_SKIPPED]),
        "nothing else is read again"
    );
    sleep(Duration::from_secs(3_600)).await;
    assert_eq!(scrub.counts(), with, "and once only");
    sleep(Duration::from_secs(24 * 3_600)).await;
    assert_eq!(scrub.counts()[SCRUB_SCANS], 2);
}

/// The next scan would be a day later.
#[tokio::test(start_paused = true)]
async fn the_scrub_reports_corruption_that_it_finds_while_the_catalog_is_unavailable() {
    let fixture = Fixture::with_object(7_000).await;
    let [_, chunks, _] = fixture.stored();
    fixture.corrupt_copies(ZoneIndex::ALL[1]);
    let scrub = Arc::new(fixture.job(scrub::job, ScrubConfig { bytes_per_second: Some(1_050), ..ScrubConfig::default() }));
    let (_stop, stopped) = tokio::sync::watch::channel(false);
    let running = Arc::clone(&scrub);
    tokio::spawn(async move { running.run(stopped).await });
    let first_copy = async {
        while scrub.counts()[COPIES_GOOD] == 0 {
            sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_mins(5), first_copy).await.unwrap();
    fixture.catalog.conditions.lock().is_down = true;
    sleep(Duration::from_secs(15)).await;
    assert!(fixture.corruption_found() < chunks as u64, "the outage began during the scan");
    fixture.catalog.conditions.lock().is_down = false;
    sleep(Duration::from_mins(10)).await;
    assert_eq!(fixture.corruption_found(), chunks as u64);
    assert!(scrub.counts()[COPIES_CORRUPT] >= chunks as u64);
}
