//! Every loss has a name and an end, and every gateway of a shared catalog knows it (B15, B16).

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use cairn_catalog::state::tables::{CURRENT, INLINE, current_key};
use cairn_catalog::{ImportRows, ImportedRow, ListRows};
use cairn_store::Store;
use cairn_store::api::{Author, CopyPart, Digests, ObjectStore};
use cairn_store::losses::{Amount, Condition, Cursor, Figures, Holder, KnownLoss};
use cairn_types::{SessionId, StoreFormat};
use tokio::time::sleep;

use crate::common::faulty_catalog::Fault;
use crate::common::{KIB, MIB, World, md5, sample};

/// Enough for the jobs to notice a change.
const SETTLE: Duration = Duration::from_secs(10);

async fn world(format: StoreFormat) -> World {
    let world = World::new().await;
    world.catalog.raise_format(format).await.unwrap();
    world.faults.is_shared.store(true, Ordering::SeqCst);
    world
}

/// Deletes the copies of the last chunk behind the store's back.
async fn lose_last_chunk(world: &World, zones: &[usize]) {
    sleep(Duration::from_secs(1)).await;
    for zone in zones.iter().map(|zone| world.zones[*zone].inner()) {
        let found = zone.enumerate(SessionId(0), None, 1000).await.unwrap().found;
        let last = found.into_iter().max_by_key(|found| found.id).unwrap();
        assert!(zone.delete(&[(last.locator, last.id)]).await[0].is_ok());
    }
}

async fn listed(store: &Store) -> Vec<(String, Holder, Condition)> {
    let losses = store.replicator().losses().await.unwrap();
    let mut next = Some(Cursor::default());
    let mut all = Vec::new();
    while let Some(cursor) = next {
        let page;
        (page, next) = store.unreadable_versions(cursor, &losses).await.unwrap();
        all.extend(page.into_iter().map(|found| (found.key, found.holder, found.condition)));
    }
    all
}

async fn listed_keys(store: &Store) -> Vec<String> {
    listed(store).await.into_iter().map(|(key, ..)| key).collect()
}

async fn known_losses(world: &World) -> Vec<KnownLoss> {
    world.store.replicator().losses().await.unwrap().into_values().collect()
}

/// Stores `z` with a lost last chunk, and `excerpt` as a copy of its first bytes.
async fn with_excerpt(format: StoreFormat) -> World {
    let world = world(format).await;
    let bytes = sample(9 * MIB, 1);
    world.put("z", &bytes).await.unwrap();
    let upload = world.begin("excerpt").await;
    let source = world.source("z").await.unwrap();
    let digests = Digests { etag: md5(&bytes[..100]), checksum: None };
    let part =
        world.store.copy_part(Author::TEST, CopyPart { upload: upload.clone(), part_number: 1, source, range: 0..100, digests });
    world.complete(&upload, &[part.await.unwrap()]).await.unwrap();
    lose_last_chunk(&world, &[0, 1, 2]).await;
    world.get("z").await.unwrap_err();
    sleep(SETTLE).await;
    assert_eq!((listed_keys(&world.store).await, known_losses(&world).await), (vec!["z".to_owned()], vec![KnownLoss::Lost]));
    world
}

#[tokio::test(start_paused = true)]
async fn b15_a_chunk_is_lost_exactly_while_a_version_needs_it() {
    let world = with_excerpt(StoreFormat::CURRENT).await;
    // The two names are on different pages of a scan, so a scan can miss the version under both.
    for number in 0..510 {
        world.put(&format!("m{number}"), &Bytes::new()).await.unwrap();
    }
    for [from, to] in [["z", "a"], ["a", "z"]].into_iter().cycle().take(1_000) {
        world.copy(world.source(from).await.unwrap(), to).await.unwrap();
        world.delete(from, None).await;
        sleep(Duration::from_millis(9)).await;
    }
    assert_eq!(known_losses(&world).await, [KnownLoss::Lost]);

    world.delete("z", None).await;
    sleep(SETTLE).await;
    let verdict = world.another_gateway().replicator().verdict().await;
    assert_eq!((verdict.is_healthy(), verdict.figures), (true, Some(Figures::default())), "{verdict:?}");
    assert_eq!(world.store.accept_losses(false).await.unwrap(), Amount::default());
    assert_eq!((world.get("excerpt").await.unwrap().len(), known_losses(&world).await), (100, vec![KnownLoss::Unneeded]));

    world.delete("excerpt", None).await;
    sleep(Duration::from_mins(15)).await;
    assert_eq!(known_losses(&world).await, []);
}

fn rows_examined(world: &World) -> u64 {
    world.store.jobs().counts()[cairn_jobs::Counter("rows_examined")]
}

#[tokio::test(start_paused = true)]
async fn an_accepted_loss_causes_no_scan_even_after_a_restart() {
    let mut world = with_excerpt(StoreFormat::CURRENT).await;
    assert_eq!(world.store.accept_losses(false).await.unwrap().chunks, 1);
    assert!(rows_examined(&world) > 0);
    world.restart();
    sleep(Duration::from_mins(5)).await;
    assert_eq!(rows_examined(&world), 0);
    world.delete("z", None).await;
    sleep(SETTLE).await;
    assert_eq!(known_losses(&world).await, [KnownLoss::Unneeded]);
}

#[tokio::test(start_paused = true)]
async fn a_census_can_be_paused_and_continues_after_a_restart() {
    const ROWS: u64 = 25_000;
    let mut world = with_excerpt(StoreFormat::CURRENT).await;
    world.store.jobs().set_paused(Author::TEST, "storage-classes", true).await.unwrap();
    world.put("a", &Bytes::new()).await.unwrap();
    let (_, empty) = world.catalog.rows(ListRows { table: CURRENT, after: None, limit: 1 }).await.unwrap().rows.remove(0);
    for page in 0..ROWS / 500 {
        let keys = (0..500).map(|number| current_key(world.bucket.id, format!("m{page}-{number}").as_bytes()));
        let rows = keys.map(|key| ImportedRow::Plain { table: CURRENT, key, value: Some(empty.clone()) }).collect();
        world.catalog.import_rows(ImportRows { session: world.store.status().session.unwrap(), rows }).await.unwrap();
    }
    world.faults.on_queries(Fault::Late);
    world.delete("z", None).await;
    for _ in 0..600 {
        if rows_examined(&world) < ROWS {
            sleep(Duration::from_millis(100)).await;
        }
    }
    world.store.jobs().set_paused(Author::TEST, "losses", true).await.unwrap();
    world.faults.heal();
    sleep(SETTLE).await;
    assert_eq!(known_losses(&world).await, [KnownLoss::Lost]);

    world.restart();
    world.store.jobs().set_paused(Author::TEST, "losses", false).await.unwrap();
    sleep(Duration::from_mins(5)).await;
    assert_eq!(known_losses(&world).await, [KnownLoss::Unneeded]);
    assert!(rows_examined(&world) < ROWS * 3 / 2, "the first of the two scans was nearly finished");
}

#[tokio::test(start_paused = true)]
async fn b15_a_lost_part_is_listed_with_its_upload_and_ends_with_its_object() {
    let world = world(StoreFormat::CURRENT).await;
    let intact = world.begin("intact").await;
    let upload = world.begin("video").await;
    world.part(&intact, 1, &sample(20 * KIB, 1)).await.unwrap();
    // The lost part is beyond the first page of parts.
    let mut parts = Vec::new();
    for number in 1..=70 {
        parts.push(world.part(&upload, number, &sample(if number == 70 { 20 * KIB } else { 10 }, 2)).await.unwrap());
    }
    lose_last_chunk(&world, &[0, 1, 2]).await;
    let (chunk, _) = world.referenced().await.pop().unwrap();
    assert!(world.store.replicator().record_if_lost(chunk).await.unwrap());
    sleep(SETTLE).await;
    assert_eq!(listed(&world.store).await, [("video".to_owned(), Holder::Upload(upload.upload_id), Condition::Lost)]);

    let written = world.complete(&upload, &parts).await.unwrap();
    sleep(SETTLE).await;
    assert_eq!(listed(&world.store).await, [("video".to_owned(), Holder::Version(written.version_id), Condition::Lost)]);

    // Its parts keep their references for the grace period.
    world.delete("video", None).await;
    sleep(SETTLE).await;
    assert!(world.store.replicator().verdict().await.is_healthy());
    assert!(world.referenced().await.iter().any(|(id, _)| *id == chunk));
}

#[tokio::test(start_paused = true)]
async fn b15_a_lost_inline_body_is_listed_until_it_is_accepted_or_deleted() {
    let world = world(StoreFormat::CURRENT).await;
    for name in ["one", "two", "intact"] {
        world.put(name, &sample(100, 1)).await.unwrap();
    }
    let rows = world.catalog.rows(ListRows { table: INLINE, after: None, limit: 2 }).await.unwrap().rows;
    let rows = rows.into_iter().map(|(key, _)| ImportedRow::Plain { table: INLINE, key, value: None }).collect();
    world.catalog.import_rows(ImportRows { session: world.store.status().session.unwrap(), rows }).await.unwrap();
    world.get("one").await.unwrap_err();
    assert_eq!(world.store.replicator().verdict().await.figures, None, "the rows are not checked yet");
    sleep(SETTLE).await;
    let other = world.another_gateway();
    let both = Amount { chunks: 2, bytes: 200 };
    assert_eq!(other.replicator().verdict().await.figures, Some(Figures { unreadable: both, ..Figures::default() }));
    assert_eq!(listed_keys(&other).await, ["one", "two"]);

    assert_eq!([other.accept_losses(true).await.unwrap(), other.accept_losses(false).await.unwrap()], [both; 2]);
    world.get("one").await.unwrap_err();
    for _ in 0..2 {
        let verdict = world.store.replicator().verdict().await;
        assert_eq!((verdict.is_healthy(), verdict.figures.unwrap().accepted), (true, both), "{verdict:?}");
        sleep(SETTLE).await;
    }
    for name in ["one", "two"] {
        world.delete(name, None).await;
    }
    sleep(SETTLE).await;
    assert_eq!(other.replicator().verdict().await.figures, Some(Figures::default()));
}

#[tokio::test(start_paused = true)]
async fn b15_a_corrupt_row_outlives_its_gateway_while_the_census_is_paused() {
    let mut world = world(StoreFormat::CURRENT).await;
    world.store.jobs().set_paused(Author::TEST, "losses", true).await.unwrap();
    world.put("key", &sample(100, 1)).await.unwrap();
    let rows = world.catalog.rows(ListRows { table: INLINE, after: None, limit: 1 }).await.unwrap().rows;
    let rows = rows.into_iter().map(|(key, _)| ImportedRow::Plain { table: INLINE, key, value: None }).collect();
    world.catalog.import_rows(ImportRows { session: world.store.status().session.unwrap(), rows }).await.unwrap();
    world.get("key").await.unwrap_err();
    sleep(SETTLE).await;
    world.restart();
    sleep(SETTLE).await;
    assert!(!world.store.replicator().verdict().await.is_healthy());
}

#[tokio::test(start_paused = true)]
async fn b15_found_corruption_outlives_its_gateway() {
    let mut world = world(StoreFormat::CURRENT).await;
    for job in ["repair", "scrub"] {
        world.store.jobs().set_paused(Author::TEST, job, true).await.unwrap();
    }
    world.put("key", &sample(20 * KIB, 1)).await.unwrap();
    lose_last_chunk(&world, &[0, 1]).await;
    world.get("key").await.unwrap();
    sleep(Duration::from_secs(1)).await;
    world.restart();
    let verdict = world.store.replicator().verdict().await;
    let chunk = Amount { chunks: 1, bytes: 20 << 10 };
    assert_eq!((verdict.figures, verdict.reports), (Some(Figures { degraded: chunk, at_risk: chunk, ..Figures::default() }), 2));

    // Repair cannot check a copy while its zone is offline, and must not forget it.
    sleep(Duration::from_mins(1)).await;
    world.zones[0].go_offline("a test");
    world.store.jobs().set_paused(Author::TEST, "repair", false).await.unwrap();
    sleep(Duration::from_mins(1)).await;
    world.zones[0].go_online();
    world.settled(Duration::from_mins(2)).await;
    sleep(SETTLE).await;
    assert!(world.store.replicator().verdict().await.is_healthy());
}
