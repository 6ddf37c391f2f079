//! A target that another history of the store has filled, or is filling (S9, P5).

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cairn_maintenance::migration::{MigrationPhase, MigrationState, StoreMigration, moved};
use cairn_store::api::ObjectStore as _;
use cairn_types::SessionId;
use cairn_zone::Zone as _;

use crate::common::{KIB, World, read, sample};
use crate::in_memory::{Other, never, until_reported};

const LENGTH: usize = 100 * KIB;

/// Every `World` has the same random seed, so two of them issue the same blob IDs, as two histories of release 0.6.0 do.
async fn history(seeds: [u64; 3]) -> World {
    let world = World::new().await;
    for (number, seed) in seeds.into_iter().enumerate() {
        world.put(&number.to_string(), &sample(LENGTH, seed)).await.unwrap();
    }
    world
}

/// Copies the store once, and keeps following it until the task is aborted.
async fn follow(source: &World, target: &Other) -> (Arc<StoreMigration>, tokio::task::JoinHandle<bool>) {
    let moving = StoreMigration::new(source.store.clone(), target.start(false));
    moving.begin("store").await.unwrap();
    let running = moving.clone();
    let running = tokio::spawn(async move { running.run(never()).await });
    until_reported(&moving, |report| report.step == MigrationPhase::Following).await;
    (moving, running)
}

/// Returns how many blobs the migration has copied.
async fn migrate(source: &World, target: &Other) -> u64 {
    let (moving, running) = follow(source, target).await;
    moving.end();
    assert!(running.await.unwrap());
    moving.report().blobs_copied
}

async fn assert_holds(target: &Other, source: &World, seeds: [u64; 3]) {
    let store = target.start(true);
    for (number, seed) in seeds.into_iter().enumerate() {
        let opened = store.get_object(source.get_request(&number.to_string())).await.unwrap();
        assert!(read(opened.content, 0..LENGTH as u64).await.unwrap() == sample(LENGTH, seed), "object {number} has other bytes");
    }
}

#[tokio::test(start_paused = true)]
async fn s9_the_blobs_of_a_rehearsal_are_kept_only_if_their_bytes_are_equal() {
    let staging = history([1, 2, 3]).await;
    let store = history([1, 5, 6]).await;
    assert_eq!(staging.referenced().await, store.referenced().await, "the two histories must share their IDs");
    let target = Other::new(&store).await;
    follow(&staging, &target).await.1.abort();
    assert_eq!(migrate(&store, &target).await, 2);
    assert_holds(&target, &store, [1, 5, 6]).await;
}

#[tokio::test(start_paused = true)]
async fn s9_a_blob_that_the_target_has_lost_is_copied_again() {
    let store = history([1, 2, 3]).await;
    let target = Other::new(&store).await;
    follow(&store, &target).await.1.abort();
    for zone in &target.zones {
        let found = zone.enumerate(SessionId(0), None, 10).await.unwrap().found;
        let first = found.into_iter().min_by_key(|found| found.id).unwrap();
        zone.delete(&[(first.locator, first.id)]).await.remove(0).unwrap();
    }
    assert_eq!(migrate(&store, &target).await, 1);
    assert_holds(&target, &store, [1, 2, 3]).await;
}

#[tokio::test(start_paused = true)]
async fn s9_a_rehearsal_that_still_runs_changes_the_target_no_more() {
    let staging = history([1, 2, 3]).await;
    let store = history([4, 5, 6]).await;
    let target = Other::new(&store).await;
    let (rehearsal, running) = follow(&staging, &target).await;
    migrate(&store, &target).await;
    staging.delete("0", None).await;
    rehearsal.end();
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert!(rehearsal.report().problem.unwrap().contains("taken over the target"));
    assert_eq!(moved(&*staging.catalog).await.unwrap(), MigrationState::No);
    assert_holds(&target, &store, [4, 5, 6]).await;
    running.abort();
}

#[tokio::test(start_paused = true)]
async fn p5_the_target_awaits_a_review_if_its_source_does() {
    for is_copy in [false, true] {
        let store = history([1, 2, 3]).await;
        store.faults.has_unreviewed_loss.store(is_copy, Ordering::SeqCst);
        let target = Other::new(&store).await;
        migrate(&store, &target).await;
        assert_eq!(target.catalog.generations().await.unwrap().has_unreviewed_loss(), is_copy);
    }
}

#[tokio::test(start_paused = true)]
async fn t1_a_target_that_was_closed_for_a_day_gets_the_time_of_the_source() {
    let store = history([1, 2, 3]).await;
    let target = Other::new(&store).await;
    follow(&store, &target).await.1.abort();
    let later = store.catalog.time().await.unwrap().after(Duration::from_hours(24));
    store.catalog.advance_time(later).await.unwrap();
    migrate(&store, &target).await;
    assert!(target.catalog.time().await.unwrap() >= later);
}
