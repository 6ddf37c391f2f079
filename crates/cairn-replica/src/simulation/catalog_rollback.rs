//! Tests with a catalog that is rolled back under running workers (P5). State from before the rollback must never justify a
//! delete.

use std::collections::BTreeMap;
use std::time::Duration;

use cairn_jobs::Manual;
use cairn_types::ZoneIndex;

use super::compaction::settle;
use super::drivers::Fixture;
use crate::jobs::collector::{self, COPIES_LISTED, CollectorConfig, ORPHANS_DELETED};
use crate::jobs::compact::{self, CHUNKS_MOVED, CompactionConfig, OLD_COPIES_DELETED};

const OBJECTS: u64 = 12;

fn lose_all_blobs(fixture: &Fixture) {
    fixture.catalog.restore_blobs(BTreeMap::new());
    fixture.catalog.next_generation();
    fixture.catalog.set_unreviewed_loss(true);
}

async fn tick(fixture: &Fixture, collector: &Manual, seconds: u64) {
    for _ in 0..seconds {
        collector.tick().await.unwrap();
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert!(fixture.port.heartbeat(fixture.session()).await.unwrap());
    }
}

/// A collector that has started to sweep the closed session of the stored objects.
async fn sweeping() -> (Fixture, Manual) {
    let fixture = Fixture::filled(OBJECTS, 1_900).await;
    fixture.replace_session().await;
    let config = CollectorConfig { late_after: Duration::from_secs(10), page: 2, ..CollectorConfig::default() };
    let collector = fixture.job(collector::job, config);
    while collector.counts()[COPIES_LISTED] == 0 {
        tick(&fixture, &collector, 1).await;
    }
    (fixture, collector)
}

/// The catalog is rolled back in the middle of a sweep. No sweep deletes anything before an administrator has reviewed the
/// catalog. After the review, only views of the new generation are used.
#[tokio::test(start_paused = true)]
async fn p5_a_running_sweep_deletes_nothing_after_a_rollback() {
    let (fixture, collector) = sweeping().await;
    let all = usize::try_from(OBJECTS).unwrap();
    assert!(collector.counts()[COPIES_LISTED] < 3 * OBJECTS, "the sweep is not over");
    lose_all_blobs(&fixture);
    tick(&fixture, &collector, 60).await;
    assert_eq!((fixture.stored(), collector.counts()[ORPHANS_DELETED]), ([all; 3], 0), "the catalog is not reviewed yet");
    fixture.catalog.set_unreviewed_loss(false);
    tick(&fixture, &collector, 9).await;
    assert_eq!(fixture.stored(), [all; 3], "an old view must not be used");
    tick(&fixture, &collector, 60).await;
    assert_eq!(fixture.stored(), [0; 3], "after the review it is garbage");
}

/// The same, but the review happens within one page of the sweep. A session that is closed in the sweep's view may be open in the
/// reviewed catalog.
#[tokio::test(start_paused = true)]
async fn p5_a_sweep_of_an_earlier_generation_is_abandoned() {
    let (fixture, collector) = sweeping().await;
    lose_all_blobs(&fixture);
    fixture.catalog.set_unreviewed_loss(false);
    tick(&fixture, &collector, 9).await;
    assert_eq!(collector.counts()[ORPHANS_DELETED], 0, "a view of an earlier generation must not be used");
    tick(&fixture, &collector, 60).await;
    assert_eq!(fixture.stored(), [0; 3]);
}

/// The catalog is rolled back after a move and before the old copy is deleted. The old copy stays, whether or not the rollback
/// has been detected.
#[tokio::test(start_paused = true)]
async fn p5_an_old_copy_stays_after_a_rollback() {
    for is_noticed in [false, true] {
        let fixture = Fixture::filled(OBJECTS, 1_900).await;
        fixture.become_sparse();
        let before = fixture.catalog.blobs();
        let worker = fixture.job(compact::job, CompactionConfig::default());
        settle(&worker).await;
        assert_eq!((worker.counts()[CHUNKS_MOVED], worker.counts()[OLD_COPIES_DELETED]), (3 * OBJECTS, 0));
        if is_noticed {
            // The records look unchanged, but the rollback may have undone some of the moves.
            fixture.catalog.next_generation();
        } else {
            fixture.catalog.restore_blobs(before);
        }
        tokio::time::sleep(Duration::from_secs(60)).await;
        // A tick deletes due copies before it moves anything.
        for zone in ZoneIndex::ALL {
            worker.tick_zone(zone).await.unwrap();
        }
        assert_eq!(worker.counts()[OLD_COPIES_DELETED], 0);
        for object in 0..OBJECTS {
            let blobs = fixture.blobs(object).await;
            assert!(blobs.iter().all(|blob| blob.content.chunks.iter().all(|chunk| chunk.replicas.iter().all(Option::is_some))));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn p5_compaction_writes_nothing_until_the_review() {
    let fixture = Fixture::filled(OBJECTS, 1_900).await;
    fixture.become_sparse();
    fixture.catalog.set_unreviewed_loss(true);
    let stored = fixture.stored();
    let worker = fixture.job(compact::job, CompactionConfig::default());
    settle(&worker).await;
    assert_eq!(fixture.stored(), stored);
    fixture.catalog.set_unreviewed_loss(false);
    settle(&worker).await;
    assert_eq!(worker.counts()[CHUNKS_MOVED], 3 * OBJECTS);
}
