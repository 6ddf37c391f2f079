//! Tests of compaction: what it moves, what readers with stale blob records see, and what it costs.
//!
//! A move copies a chunk within its zone and commits the new locator. A page is one page of a zone's or the catalog's listing.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cairn_jobs::Manual;
use cairn_types::ZoneIndex;
use tokio::sync::watch;
use tokio::time::Instant;

use super::catalog::Lost;
use super::checker::body;
use super::drivers::Fixture;
use super::gateway::configuration;
use super::zone::Health;
use crate::catalog_port::Blob;
use crate::data_path::read::ReadError;
use crate::jobs::compact::{
    self, BYTES_MOVED, CHUNKS_MOVED, CompactionConfig, MOVES_FAILED, MOVES_REFUSED, OLD_COPIES_DELETED, OLD_COPIES_WAITING,
};
use crate::jobs::deletion::{self, BLOBS_DELETED, CHUNKS_DELETED, DeletionConfig};
use crate::jobs::repair::{self, CHUNKS_WITHOUT_COPY, CORRUPT_COPIES_CLEARED, RepairConfig};
use crate::jobs::scrub::{self, COPIES_CORRUPT, ScrubConfig};

fn worker(fixture: &Fixture, config: CompactionConfig) -> Manual {
    fixture.job(compact::job, config)
}

/// Compacts each zone until no more work is ready.
pub(super) async fn settle(worker: &Manual) {
    for zone in ZoneIndex::ALL {
        while worker.tick_zone(zone).await.unwrap() {}
    }
}

/// Runs the worker for this many seconds.
async fn run(worker: &Manual, seconds: u64) {
    let (stopper, stop) = watch::channel(false);
    let stopping = async {
        tokio::time::sleep(Duration::from_secs(seconds)).await;
        stopper.send(true).unwrap();
    };
    futures::future::join(worker.run(stop), stopping).await;
}

#[tokio::test(start_paused = true)]
async fn a_reader_with_an_old_record_succeeds_and_reports_no_corruption() {
    let fixture = Fixture::with_object(9_000).await;
    let stored = fixture.stored();
    let old = fixture.blobs(1).await;
    fixture.become_sparse();
    let worker = worker(&fixture, CompactionConfig::default());
    settle(&worker).await;
    let chunks: usize = stored.iter().sum();
    assert_eq!(worker.counts()[CHUNKS_MOVED], chunks as u64, "each chunk in each zone");
    assert_eq!(fixture.stored(), stored.map(|count| 2 * count), "old copies are there for a while");
    let new = fixture.blobs(1).await;
    for (old, new) in old.iter().zip(&new) {
        let locators = |blob: &Blob| blob.content.chunks.iter().flat_map(|chunk| chunk.replicas.clone()).collect::<Vec<_>>();
        assert!(locators(old).iter().zip(locators(new)).all(|(old, new)| old.is_some() && new.is_some() && *old != new));
    }
    settle(&worker).await;
    assert_eq!(worker.counts()[CHUNKS_MOVED], chunks as u64, "once");
    assert_eq!(fixture.read(&old).await.unwrap(), body(1, 9_000));

    tokio::time::sleep(CompactionConfig::default().linger).await;
    settle(&worker).await;
    assert_eq!((fixture.stored(), worker.counts()[OLD_COPIES_DELETED]), (stored, chunks as u64));
    let began = Instant::now();
    assert_eq!(fixture.read(&old).await.unwrap(), body(1, 9_000));
    // If the reader did not reload the blob record immediately, each read from a zone would add 100 ms of backoff.
    assert!(began.elapsed() < Duration::from_millis(600), "{:?} for an old record", began.elapsed());
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(fixture.corruption_found(), 0);
    assert_eq!(fixture.missing(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_scrub_with_an_old_page_reports_no_corruption() {
    let fixture = Arc::new(Fixture::new(configuration()).await);
    for object in 0..4 {
        fixture.put(object, 1_900).await.unwrap();
    }
    // At this rate, all four blobs of the page are moved and their old copies deleted before the scrub reaches the second.
    let config = ScrubConfig { bytes_per_second: Some(100), page: 8, pause: Duration::from_secs(3), ..ScrubConfig::default() };
    let scrub = Arc::new(fixture.job(scrub::job, config));
    let scan = {
        let scrub = Arc::clone(&scrub);
        tokio::spawn(async move { while scrub.tick().await.unwrap() {} })
    };
    tokio::time::sleep(Duration::from_secs(1)).await;
    fixture.become_sparse();
    let worker = worker(&fixture, CompactionConfig { linger: Duration::from_secs(1), ..CompactionConfig::default() });
    settle(&worker).await;
    tokio::time::sleep(Duration::from_secs(2)).await;
    settle(&worker).await;
    assert_eq!((worker.counts()[CHUNKS_MOVED], worker.counts()[OLD_COPIES_DELETED]), (12, 12));
    assert!(!scan.is_finished());
    scan.await.unwrap();
    assert_eq!(scrub.counts()[COPIES_CORRUPT], 0);
    assert_eq!(fixture.corruption_found(), 0);
}

#[tokio::test(start_paused = true)]
async fn compaction_is_rate_limited_and_skips_garbage_and_offline_zones() {
    let fixture = Fixture::new(configuration()).await;
    for object in 0..20 {
        fixture.put(object, 1_900).await.unwrap();
    }
    // A blob that is pending deletion must not be moved, because the deletion job uses its locators.
    fixture.catalog.delete(0).await.unwrap();
    // These copies are orphans and must never be committed to the catalog.
    drop(fixture.store(99, 1_900).await.unwrap());
    fixture.become_sparse();
    fixture.zones[2].set_health(Health::Offline);
    let began = Instant::now();
    let config = CompactionConfig { bytes_per_second: 10_000, moved_bytes_max: 2_000, ..CompactionConfig::default() };
    let worker = worker(&fixture, config);
    settle(&worker).await;
    assert_eq!((worker.counts()[CHUNKS_MOVED], worker.counts()[MOVES_FAILED]), (38, 0), "19 objects in two zones");
    let bytes = worker.counts()[BYTES_MOVED];
    let seconds = began.elapsed().as_secs();
    assert!(bytes > 70_000 && seconds + 1 >= bytes / 10_000, "{bytes} bytes in {seconds} s");
    for zone in ZoneIndex::ALL {
        let serials = fixture.zones[zone.get()].state.lock().chunks.len();
        assert_eq!(serials, if zone.get() == 2 { 21 } else { 40 }, "{zone}");
    }
    let referenced = fixture.port.blobs(None, 100).await.unwrap();
    assert!(!referenced.blobs.is_empty());
}

/// Chunks that cannot be moved are listed once per polling interval in each zone.
#[tokio::test(start_paused = true)]
async fn compaction_idles_while_there_is_nothing_to_move() {
    let fixture = Fixture::new(configuration()).await;
    // These copies are orphans, which compaction ignores.
    for object in 0..30 {
        if object == 20 {
            fixture.zones[0].set_health(Health::Offline);
        }
        drop(fixture.store(object, 1_900).await.unwrap());
    }
    fixture.zones[0].set_health(Health::Healthy);
    tokio::time::sleep(Duration::from_secs(1)).await;
    fixture.become_sparse();
    let operations = || [0, 1, 2].map(|zone| fixture.zones[zone].state.lock().operations);
    let before = operations();
    let worker = worker(&fixture, CompactionConfig { page: 2, ..CompactionConfig::default() });
    run(&worker, 105).await;
    for ((zone, after), before) in (0..).zip(operations()).zip(before) {
        let pages = after - before;
        let scan = if zone == 0 { 10 } else { 15 };
        assert!(pages >= 9 * scan && pages <= 11 * scan, "{pages} pages in zone {zone}");
    }
    assert_eq!(worker.counts()[CHUNKS_MOVED], 0);
}

/// A blob record whose copies are all missing may just be stale. While the catalog is unavailable, the read reports neither loss
/// nor corruption.
#[tokio::test(start_paused = true)]
async fn a_long_read_is_retryable_while_the_catalog_is_unavailable() {
    let fixture = Fixture::with_object(9_000).await;
    let old = fixture.blobs(1).await;
    fixture.become_sparse();
    let worker = worker(&fixture, CompactionConfig::default());
    settle(&worker).await;
    tokio::time::sleep(CompactionConfig::default().linger).await;
    settle(&worker).await;
    assert!(worker.counts()[OLD_COPIES_DELETED] > 0 && worker.counts()[OLD_COPIES_WAITING] == 0, "{:?}", worker.counts());
    fixture.catalog.conditions.lock().is_down = true;
    let got = fixture.reader(&old[0], 0..old[0].content.length()).unwrap().next().await;
    assert_eq!(got, Some(Err(ReadError::Unavailable)), "the error must be retryable");
    tokio::time::sleep(Duration::from_secs(1)).await;
    fixture.catalog.conditions.lock().is_down = false;
    assert_eq!(fixture.read(&old).await.unwrap(), body(1, 9_000));
    assert_eq!(fixture.corruption_found(), 0);
}

#[tokio::test(start_paused = true)]
async fn an_unreadable_record_blocks_only_its_own_chunks() {
    let fixture = Fixture::filled(100, 1_900).await;
    let all = fixture.port.blobs(None, 5).await.unwrap();
    fixture.catalog.conditions.lock().unreadable = Some(all.blobs[0].id);
    fixture.become_sparse();
    let worker = worker(&fixture, CompactionConfig::default());
    run(&worker, 300).await;
    let progress = worker.counts();
    assert!(progress[CHUNKS_MOVED] == 297 && progress[MOVES_FAILED] > 0, "{progress:?}: one chunk in each zone cannot be moved");
    fixture.catalog.conditions.lock().unreadable = None;
    run(&worker, 60).await;
    assert_eq!(worker.counts()[CHUNKS_MOVED], 300);
}

/// Failing commits do not make new copies accumulate, and moves with an unknown outcome are retried.
#[tokio::test(start_paused = true)]
async fn copies_do_not_pile_up_while_moves_fail() {
    let fixture = Fixture::filled(200, 1_900).await;
    fixture.become_sparse();
    fixture.catalog.conditions.lock().moves_lose = Some(Lost::Request);
    let worker = worker(&fixture, CompactionConfig::default());
    run(&worker, 200).await;
    let stored = fixture.stored();
    assert!(stored.iter().all(|count| *count > 200 && *count <= 232), "{stored:?}: one commit's chunks in each zone");
    fixture.catalog.conditions.lock().moves_lose = None;
    run(&worker, 200).await;
    let progress = worker.counts();
    assert_eq!((progress[CHUNKS_MOVED], progress[OLD_COPIES_DELETED], progress[MOVES_FAILED]), (600, 600, 0));
    assert_eq!(fixture.stored(), [200; 3], "no unreferenced copy is left");
    // A commit that never gets a response does not block compaction forever.
    fixture.become_sparse();
    fixture.catalog.conditions.lock().moves_lose = Some(Lost::Request);
    run(&worker, 500).await;
    let stored = fixture.stored();
    assert!(stored.iter().all(|count| *count > 207 && *count <= 200 + 2 * 32), "{stored:?}");
}

/// A hung zone, or an offline zone with a full queue of old copies, does not delay the other zones.
#[tokio::test(start_paused = true)]
async fn a_hung_zone_does_not_delay_the_others() {
    for health in [Health::Hung, Health::Offline] {
        let fixture = Fixture::filled(400, 1_900).await;
        let worker =
            worker(&fixture, CompactionConfig { waiting_max: 400, moves_per_second: 1_000, ..CompactionConfig::default() });
        fixture.become_sparse();
        settle(&worker).await;
        assert_eq!((worker.counts()[CHUNKS_MOVED], worker.counts()[OLD_COPIES_WAITING]), (1_200, 1_200));
        fixture.zones[0].set_health(health);
        tokio::time::sleep(CompactionConfig::default().linger).await;
        fixture.zones[1].become_sparse();
        fixture.zones[2].become_sparse();
        run(&worker, 60).await;
        let progress = worker.counts();
        assert_eq!((progress[CHUNKS_MOVED], progress[OLD_COPIES_DELETED]), (2_000, 1_600), "{health:?}: {progress:?}");
        fixture.zones[0].set_health(Health::Healthy);
        run(&worker, 300).await;
        assert_eq!((fixture.stored(), worker.counts()[OLD_COPIES_WAITING]), ([400; 3], 0), "{health:?}");
    }
}

/// A full zone keeps rejecting client writes, and only compaction can free its space.
#[tokio::test(start_paused = true)]
async fn a_zone_that_is_full_is_compacted() {
    let fixture = Fixture::filled(20, 1_900).await;
    fixture.zones[0].set_health(Health::Full);
    let worker = worker(&fixture, CompactionConfig::default());
    let zone = ZoneIndex::ALL[0];
    let mut next = 20;
    while fixture.replicator.zones().takes_writes(zone) {
        fixture.put(next, 1_900).await.unwrap();
        next += 1;
        assert!(next < 100, "the circuit breaker does not trip: nothing was tested");
    }
    fixture.zones[0].become_sparse();
    fixture.zones[0].set_health(Health::Healthy);
    worker.tick_zone(zone).await.unwrap();
    assert!(worker.counts()[CHUNKS_MOVED] > 0, "{:?}", worker.counts());
    let health = fixture.replicator.zones().health(zone);
    assert!(health.is_full && !health.writes_pass, "space reserved for compaction is not available to clients");
}

/// A chunk that is corrupt in all zones is reported and checked once per copy, not in every scan.
#[tokio::test(start_paused = true)]
async fn a_chunk_that_is_corrupt_everywhere_is_reported_once() {
    let fixture = Fixture::with_object(1_900).await;
    for zone in ZoneIndex::ALL {
        fixture.corrupt_copies(zone);
    }
    fixture.become_sparse();
    let worker = worker(&fixture, CompactionConfig::default());
    let repair = fixture.job(repair::job, RepairConfig::default());
    let (_go_on, stop) = watch::channel(false);
    let _ =
        tokio::time::timeout(Duration::from_secs(3_600), futures::future::join(worker.run(stop.clone()), repair.run(stop))).await;
    assert_eq!((repair.counts()[CHUNKS_WITHOUT_COPY], worker.counts()[CHUNKS_MOVED]), (1, 0));
}

/// The new copy is verified before the old one is deleted. If it is corrupt, the old copy stays until repair has replaced it.
#[tokio::test(start_paused = true)]
async fn an_old_copy_is_deleted_only_after_the_new_one_is_verified() {
    let fixture = Fixture::with_object(1_900).await;
    fixture.become_sparse();
    let worker = worker(&fixture, CompactionConfig::default());
    settle(&worker).await;
    assert_eq!(worker.counts()[CHUNKS_MOVED], 3);
    // Corrupt the new copy in zone 1.
    fixture.zones[1].state.lock().chunks.last_entry().unwrap().get_mut().flip_bit(3);
    run(&worker, 100).await;
    assert_eq!((fixture.stored(), worker.counts()[OLD_COPIES_DELETED]), ([1, 2, 1], 2));
    assert_eq!(fixture.corruption_found(), 1);
    let repair = fixture.job(repair::job, RepairConfig::default());
    for _ in 0..3 {
        repair.tick().await.unwrap();
    }
    run(&worker, 100).await;
    assert_eq!((fixture.stored(), worker.counts()[OLD_COPIES_DELETED]), ([1; 3], 3));
    assert_eq!((repair.counts()[CORRUPT_COPIES_CLEARED], fixture.missing()), (1, 0));
}

/// At a low rate limit, moving one page of chunks takes a long time. Shutdown does not wait for it.
#[tokio::test(start_paused = true)]
async fn it_stops_within_a_page() {
    let fixture = Fixture::filled(20, 1_900).await;
    fixture.become_sparse();
    let worker = worker(&fixture, CompactionConfig { bytes_per_second: 100, ..CompactionConfig::default() });
    let (stopper, stop) = watch::channel(false);
    let stopping = async {
        tokio::time::sleep(Duration::from_secs(25)).await;
        stopper.send(true).unwrap();
        Instant::now()
    };
    let ((), stopped) = futures::future::join(worker.run(stop), stopping).await;
    assert!(stopped.elapsed() < Duration::from_secs(1), "{:?}", stopped.elapsed());
    let stored: usize = fixture.stored().iter().sum();
    assert_eq!(stored as u64, 60 + worker.counts()[CHUNKS_MOVED], "every new copy is registered");
    let moved = worker.counts()[CHUNKS_MOVED];
    assert!(moved > 0 && moved <= 9, "{moved} were moved: expected at most two per zone and the one in flight");
}

/// A reader with a stale blob record switches to the new locators after one failed read, even while another zone serves the data.
#[tokio::test(start_paused = true)]
async fn a_reader_misses_moved_chunks_only_once() {
    let fixture = Fixture::with_object(60_000).await;
    // A read then takes longer than the reload of a record.
    for zone in &fixture.zones {
        zone.state.lock().distance = Duration::from_millis(10);
    }
    let old = fixture.blobs(1).await;
    // Only one zone is compacted, so the others can serve the read.
    fixture.zones[0].become_sparse();
    let worker = worker(&fixture, CompactionConfig::default());
    settle(&worker).await;
    tokio::time::sleep(CompactionConfig::default().linger).await;
    settle(&worker).await;
    assert_eq!(worker.counts()[CHUNKS_MOVED], worker.counts()[OLD_COPIES_DELETED]);
    let operations = || fixture.zones.iter().map(|zone| zone.state.lock().operations).sum::<u64>();
    let before = operations();
    assert_eq!(fixture.read(&old).await.unwrap(), body(1, 60_000));
    let pieces = old.iter().map(|blob| blob.content.chunks.len() as u64).sum::<u64>();
    let reads = operations() - before;
    // Two reads per blob use a stale locator: the current read and the read-ahead.
    let stale = 2 * old.len() as u64;
    assert!(reads > pieces && reads <= pieces + stale, "{reads} reads for {pieces} chunks of {} blobs", old.len());
}

/// A zone with an unreadable file cannot confirm that a copy is gone. Readers with stale blob records must not report
/// corruption, and deletes must not be retried forever.
#[tokio::test(start_paused = true)]
async fn a_zone_with_an_unreadable_file_causes_no_false_reports() {
    let fixture = Fixture::with_object(9_000).await;
    let stored = fixture.stored();
    let old = fixture.blobs(1).await;
    fixture.become_sparse();
    let worker = worker(&fixture, CompactionConfig::default());
    settle(&worker).await;
    let moved = worker.counts()[CHUNKS_MOVED];
    // The old copies were in the unreadable file.
    for zone in &fixture.zones {
        let mut state = zone.state.lock();
        let half = state.chunks.len() / 2;
        state.chunks = state.chunks.split_off(&(half as u64 + 1));
        state.has_unreadable_file = true;
    }
    assert_eq!((fixture.stored(), worker.counts()[OLD_COPIES_WAITING]), (stored, moved));
    assert_eq!(fixture.read(&old).await.unwrap(), body(1, 9_000));
    run(&worker, 600).await;
    assert_eq!((worker.counts()[OLD_COPIES_WAITING], worker.counts()[OLD_COPIES_DELETED]), (0, 0), "left to the sweep");
    assert_eq!(fixture.corruption_found(), 0);
    assert_eq!((fixture.missing(), fixture.stored()), (0, stored));
}

/// Shutdown waits for only one delete request of the deletion job, and the completed deletions are recorded in the catalog.
#[tokio::test(start_paused = true)]
async fn the_deletion_job_stops_within_a_page() {
    let fixture = Fixture::new(configuration()).await;
    for object in 0..20 {
        fixture.put(object, 1_900).await.unwrap();
        tokio::time::sleep(Duration::from_secs(1)).await;
        fixture.catalog.delete(object).await.unwrap();
    }
    tokio::time::sleep(Duration::from_secs(20)).await;
    fixture.zones.iter().for_each(|zone| zone.set_health(Health::Slow));
    let config = DeletionConfig { deletes_max: 2, ..DeletionConfig::default() };
    let worker = fixture.job(deletion::job, config);
    let (stopper, stop) = watch::channel(false);
    let stopping = async {
        tokio::time::sleep(Duration::from_millis(500)).await;
        stopper.send(true).unwrap();
        Instant::now()
    };
    let ((), stopped) = futures::future::join(worker.run(stop), stopping).await;
    assert!(stopped.elapsed() < Duration::from_millis(400), "{:?}", stopped.elapsed());
    let progress = worker.counts();
    let confirmed = progress[BLOBS_DELETED];
    assert!(confirmed > 0 && confirmed < 30, "{progress:?}");
    assert_eq!(confirmed, progress[CHUNKS_DELETED]);
}

/// A retry detects a move whose response was lost, so the old copy is not left to a sweep.
#[tokio::test(start_paused = true)]
async fn a_move_with_a_lost_response_is_retried() {
    let fixture = Fixture::filled(40, 1_900).await;
    fixture.become_sparse();
    fixture.catalog.conditions.lock().moves_lose = Some(Lost::Response);
    let worker = worker(&fixture, CompactionConfig::default());
    run(&worker, 60).await;
    assert!(worker.counts()[CHUNKS_MOVED] == 0 && fixture.stored()[0] > 40, "{:?}", fixture.stored());
    fixture.catalog.conditions.lock().moves_lose = None;
    run(&worker, 120).await;
    let progress = worker.counts();
    assert_eq!(
        (progress[CHUNKS_MOVED], progress[OLD_COPIES_DELETED], progress[MOVES_FAILED], progress[MOVES_REFUSED]),
        (120, 120, 0, 0)
    );
    assert_eq!((fixture.stored(), fixture.missing()), ([40; 3], 0));
}

/// The blob records for a page of chunks are read in one request. Chunks that cannot be moved also count against the rate limit.
#[tokio::test(start_paused = true)]
async fn records_are_read_by_page_and_rate_limited() {
    let fixture = Fixture::filled(70, 1_900).await;
    for object in 0..70 {
        fixture.catalog.delete(object).await.unwrap();
    }
    fixture.become_sparse();
    let worker = worker(&fixture, CompactionConfig { bytes_per_second: 10 * 4096, ..CompactionConfig::default() });
    let began = Instant::now();
    let requests = fixture.catalog.requests.load(Ordering::Relaxed);
    settle(&worker).await;
    let requests = fixture.catalog.requests.load(Ordering::Relaxed) - requests;
    // Three zones with ten pages of seven chunks. Each page needs three requests: the incarnations, the review (P5), the records.
    assert_eq!(requests, 90);
    assert!(began.elapsed() >= Duration::from_secs(19), "{:?} for 210 chunks", began.elapsed());
}
