//! Tests that sweeps finish in a store whose full sweep outlasts its gateways.

use std::time::Duration;

use cairn_jobs::Manual;
use cairn_types::{BlobId, ChunkId, ZoneIndex};

use super::checker::body;
use super::drivers::Fixture;
use crate::jobs::collector::{self, COPIES_LISTED, CollectorConfig, FULL_SWEEPS, ORPHANS_DELETED, SWEEPS};

/// Each has one chunk. A full sweep lists two per second and zone.
const OBJECTS: u64 = 100;

async fn filled(is_shared: bool) -> Fixture {
    let fixture = Fixture::filled(OBJECTS, 1_000).await;
    fixture.catalog.conditions.lock().is_shared = is_shared;
    fixture.replace_session().await;
    fixture
}

/// A collector without memory, as after a restart or on another gateway.
fn start(fixture: &Fixture) -> Manual {
    let late_after = Duration::from_secs(5);
    let session_check_interval = Duration::from_secs(2);
    fixture.job(collector::job, CollectorConfig { page: 2, late_after, session_check_interval, ..CollectorConfig::default() })
}

async fn tick(fixture: &Fixture, collector: &Manual, seconds: u64) {
    for _ in 0..seconds {
        collector.tick().await.unwrap();
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert!(fixture.port.heartbeat(fixture.session()).await.unwrap());
    }
}

/// Runs a new collector for this long.
async fn run(fixture: &Fixture, seconds: u64) -> Manual {
    let collector = start(fixture);
    tick(fixture, &collector, seconds).await;
    collector
}

fn full_sweeps(collector: &Manual) -> [u64; 3] {
    FULL_SWEEPS.map(|counter| collector.counts()[counter])
}

async fn leave_an_orphan(fixture: &Fixture) {
    drop(fixture.store(OBJECTS, 1_000).await.unwrap());
    fixture.replace_session().await;
}

#[tokio::test(start_paused = true)]
async fn a_full_sweep_resumes_on_the_next_lease_holder() {
    let fixture = filled(true).await;
    let mut listed = 0;
    let mut finished = 0;
    for _ in 0..4 {
        let collector = run(&fixture, 25).await;
        listed += collector.counts()[COPIES_LISTED];
        finished += full_sweeps(&collector).iter().sum::<u64>();
    }
    assert_eq!(finished, 3);
    assert!((3 * OBJECTS..4 * OBJECTS).contains(&listed), "{listed}");
}

#[tokio::test(start_paused = true)]
async fn only_an_embedded_store_sweeps_everything_after_a_restart() {
    for is_shared in [false, true] {
        let fixture = filled(is_shared).await;
        assert_eq!(full_sweeps(&run(&fixture, 70).await), [1; 3]);
        leave_an_orphan(&fixture).await;
        let counts = run(&fixture, 70).await.counts();
        assert_eq!((counts[ORPHANS_DELETED], counts[COPIES_LISTED]), (3, if is_shared { 3 } else { 3 * OBJECTS + 3 }));
        tokio::time::sleep(CollectorConfig::default().whole_after).await;
        assert!(fixture.port.heartbeat(fixture.session()).await.unwrap());
        assert_eq!(full_sweeps(&run(&fixture, 70).await), [1; 3], "the weekly sweep is due");
    }
}

#[tokio::test(start_paused = true)]
async fn s2_dead_sessions_are_closed_and_swept_during_a_full_sweep() {
    for is_shared in [false, true] {
        let fixture = filled(is_shared).await;
        let collector = run(&fixture, 10).await;
        drop(fixture.store(OBJECTS, 1_000).await.unwrap());
        // The orphan's session gets no more heartbeats.
        fixture.open_session(&fixture.replicator).await;
        tick(&fixture, &collector, 30).await;
        assert_eq!((collector.counts()[ORPHANS_DELETED], full_sweeps(&collector)), (3, [0; 3]));
    }
}

#[tokio::test(start_paused = true)]
async fn p5_saved_progress_needs_its_generation_and_incarnation() {
    let fixture = filled(true).await;
    run(&fixture, 30).await;
    assert_eq!(run(&fixture, 4).await.counts()[COPIES_LISTED], 0, "a resumed sweep waits for a view of its own (S2)");

    // The simulated zone keeps its chunks and cursors, so the count shows where the sweep started.
    let zone = ZoneIndex::ALL[0];
    fixture.zones[zone.get()].state.lock().incarnation += 1;
    assert_eq!(full_sweeps(&run(&fixture, 45).await), [0, 1, 1]);

    fixture.catalog.next_generation();
    assert_eq!(run(&fixture, 59).await.counts()[FULL_SWEEPS[1]], 1);
}

/// Each sweep lists an hour of every gateway's writes, so a sweep for each closed session would list them once per gateway.
#[tokio::test(start_paused = true)]
async fn sessions_that_close_after_a_large_sweep_share_the_next_one() {
    let fixture = filled(true).await;
    let collector = run(&fixture, 70).await;
    let zone = ZoneIndex::ALL[0];
    let session = fixture.session();
    for counter in 0..6_000 {
        let id = ChunkId { blob: BlobId { session, counter }, ordinal: 0 };
        fixture.replicator.zones.write(zone, session, id, vec![body(1, 10)]).await.unwrap();
    }
    fixture.replace_session().await;
    while collector.counts()[SWEEPS[0]] < 2 {
        tick(&fixture, &collector, 1).await;
    }
    for _ in 0..4 {
        fixture.replace_session().await;
        tick(&fixture, &collector, 5).await;
    }
    tick(&fixture, &collector, 30).await;
    assert_eq!(collector.counts()[SWEEPS[0]], 3);
}
