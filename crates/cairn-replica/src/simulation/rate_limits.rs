//! Tests of the rate limits of deletion and compaction (ADR 22), and of holds.

use std::time::Duration;

use cairn_jobs::Manual;
use cairn_zone::Usage;
use tokio::sync::watch;

use super::catalog::GRACE;
use super::drivers::Fixture;
use crate::jobs::compact::{self, CompactionConfig};
use crate::jobs::deletion::{self, CHUNKS_DELETED, DELETION_OVERDUE_SECONDS, DeletionConfig};
use crate::jobs::transfer::read_current;

const GIB: u64 = 1 << 30;

/// Stores and deletes objects of one chunk each, and waits until their grace period has just ended.
async fn due(objects: u64) -> Fixture {
    let fixture = Fixture::filled(objects, 1_900).await;
    for object in 0..objects {
        fixture.catalog.delete(object).await.unwrap();
    }
    tokio::time::sleep(GRACE).await;
    fixture
}

/// Runs a new deletion worker with this initial rate, kills it after `time`, and returns it.
async fn delete_for(fixture: &Fixture, deletes_per_second: u64, time: Duration) -> Manual {
    let config = DeletionConfig { deletes_per_second, ..DeletionConfig::default() };
    let worker = fixture.job(deletion::job, config);
    let (_stopper, stop) = watch::channel(false);
    tokio::time::timeout(time, worker.run(stop)).await.unwrap_err();
    worker
}

/// Runs compaction for `time` and returns the number of moved chunks in each zone.
async fn move_for(fixture: &Fixture, moves_per_second: u64, time: Duration) -> [usize; 3] {
    fixture.become_sparse();
    let before = fixture.stored();
    // Keep the old copies, so that the stored count shows the number of moves.
    let config = CompactionConfig { moves_per_second, linger: 2 * time, ..CompactionConfig::default() };
    let worker = fixture.job(compact::job, config);
    let (_stopper, stop) = watch::channel(false);
    tokio::time::timeout(time, worker.run(stop)).await.unwrap_err();
    [0, 1, 2].map(|zone| fixture.stored()[zone] - before[zone])
}

fn set_space(fixture: &Fixture, stored_and_free_bytes: [(u64, Option<u64>); 3]) {
    for (zone, (bytes, free_bytes)) in fixture.zones.iter().zip(stored_and_free_bytes) {
        zone.state.lock().usage = Usage { bytes, free_bytes, ..Usage::default() };
    }
}

#[tokio::test(start_paused = true)]
async fn deletion_is_rate_limited_unless_space_is_short() {
    let fixture = due(60).await;
    set_space(&fixture, [(0, Some(GIB - 1)), (80 * GIB, Some(10 * GIB - 1)), (80 * GIB, Some(10 * GIB))]);
    // Ten seconds at the rate limit, plus a burst of one second.
    assert_eq!(delete_for(&fixture, 2, Duration::from_millis(10_250)).await.by_zone(CHUNKS_DELETED), [60, 60, 22]);
}

#[tokio::test(start_paused = true)]
async fn space_that_becomes_short_is_noticed_within_seconds() {
    let fixture = due(60).await;
    let filling = async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        set_space(&fixture, [(0, Some(0)), (0, None), (0, Some(GIB))]);
    };
    let (worker, ()) = futures::future::join(delete_for(&fixture, 1, Duration::from_millis(15_500)), filling).await;
    assert_eq!(worker.by_zone(CHUNKS_DELETED), [60, 60, 16]);
}

#[tokio::test(start_paused = true)]
async fn overdue_garbage_is_deleted_faster_even_after_a_restart() {
    let fixture = due(120).await;
    tokio::time::sleep(Duration::from_mins(14)).await;
    let worker = delete_for(&fixture, 2, Duration::from_millis(10_100)).await;
    assert_eq!(worker.by_zone(CHUNKS_DELETED), [88; 3], "four times as fast");
    assert_eq!(worker.by_zone(DELETION_OVERDUE_SECONDS).map(|seconds| seconds / 60), [14; 3]);
}

#[tokio::test(start_paused = true)]
async fn p5_a_page_of_an_earlier_generation_is_abandoned() {
    let fixture = due(5).await;
    let restoring = async {
        tokio::time::sleep(Duration::from_millis(1_500)).await;
        let mut blobs = fixture.catalog.blobs();
        for blob in blobs.values_mut() {
            blob.pending_deletion = None;
        }
        fixture.catalog.restore_blobs(blobs);
        fixture.catalog.next_generation();
    };
    futures::future::join(delete_for(&fixture, 1, Duration::from_mins(1)), restoring).await;
    assert_eq!(fixture.stored(), [3; 3], "two were deleted before the rollback");
}

#[tokio::test(start_paused = true)]
async fn moves_are_rate_limited_unless_space_is_short() {
    let fixture = Fixture::filled(60, 1_900).await;
    set_space(&fixture, [(0, Some(0)), (0, Some(GIB)), (0, Some(GIB))]);
    let [short, others @ ..] = move_for(&fixture, 2, Duration::from_secs(10)).await;
    assert!(short == 60 && others.iter().all(|moved| (20..=24).contains(moved)), "{short} and {others:?}");
}

#[tokio::test(start_paused = true)]
async fn the_move_rate_rises_during_a_long_scan() {
    let fixture = Fixture::filled(700, 1_900).await;
    // Time before the scan does not raise the rate.
    tokio::time::sleep(Duration::from_mins(7)).await;
    let moved = move_for(&fixture, 1, Duration::from_mins(8)).await;
    assert!(moved.iter().all(|moved| (530..=550).contains(moved)), "{moved:?}: one a second for seven minutes, then two");
}

// S5
#[tokio::test(start_paused = true)]
async fn a_hold_keeps_deleted_data_readable_until_it_is_dropped_or_expires() {
    let time = Duration::from_secs(20);
    for expires in [false, true] {
        let fixture = Fixture::filled(4, 1_900).await;
        let hold = fixture.replicator.hold(GRACE + 10 * time);
        let chunk = fixture.blobs(0).await[0].chunk_id(0);
        fixture.catalog.delete(0).await.unwrap();
        tokio::time::sleep(GRACE).await;
        assert_eq!(delete_for(&fixture, 100, time).await.by_zone(CHUNKS_DELETED), [0, 0, 0]);
        assert_eq!(move_for(&fixture, 100, time).await, [0, 0, 0]);
        assert_eq!(read_current(&fixture.replicator, chunk).await.unwrap().concat().len(), 1_900);
        if expires {
            tokio::time::sleep(10 * time).await;
            assert!(hold.has_expired());
        } else {
            drop(hold);
        }
        assert_eq!(delete_for(&fixture, 100, time).await.by_zone(CHUNKS_DELETED), [1, 1, 1]);
        assert_eq!(move_for(&fixture, 100, time).await, [3, 3, 3]);
        assert!(read_current(&fixture.replicator, chunk).await.is_err());
    }
}
