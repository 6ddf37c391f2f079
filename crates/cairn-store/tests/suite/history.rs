//! What the bucket history reports after a gateway has stopped, or has other settings.

use std::sync::Arc;
use std::time::Duration;

use cairn_catalog::notes::HISTORY;
use cairn_store::api::{Author, CreateBucket, ObjectStore as _};
use cairn_store::history::{Gap, History, HistoryConfig, HistoryQuery, Selection};
use cairn_store::test_support::Unchecked as _;
use cairn_store::{Databases, Store};
use cairn_types::{StoreFormat, WallTime};
use serde_json::Value;
use tokio::time::{sleep, timeout};

use crate::common::faulty_catalog::Fault;
use crate::common::{World, new_bucket, sample};

const SECOND: Duration = Duration::from_secs(1);

async fn start_history(world: &World, store: &Arc<Store>) -> Arc<History> {
    start_with(world, store, Duration::from_hours(24)).await
}

async fn start_with(world: &World, store: &Arc<Store>, retention: Duration) -> Arc<History> {
    let config = HistoryConfig { retention, tenant_bytes_max: 1 << 20 };
    let history = History::start(&Databases::new(store, []), world.clock.clone(), config);
    history.register().await;
    history
}

/// A store with one object, and the history of its gateway.
async fn serving() -> (World, Arc<History>) {
    let world = World::new().await;
    world.catalog.raise_format(StoreFormat::CURRENT).await.unwrap();
    world.put("key", &sample(100, 1)).await.unwrap();
    let history = start_history(&world, &world.store).await;
    (world, history)
}

fn query(world: &World) -> HistoryQuery {
    let tenant = world.bucket.tenant;
    let bucket = Some(world.bucket.name.clone());
    HistoryQuery {
        tenant,
        bucket,
        selection: Selection::All,
        access_key_id: None,
        since: WallTime::default(),
        from: None,
        limit: 10,
    }
}

async fn next_gateway_reports_a_gap(world: &World) -> bool {
    let store = world.another_gateway();
    let coverage = start_history(world, &store).await.settle(&query(world)).await.unwrap();
    coverage.gaps.iter().any(|gap| matches!(gap, Gap::Silent(_)))
}

/// H2
#[tokio::test(start_paused = true)]
async fn a_stop_during_a_deletion_is_a_gap() {
    let (world, history) = serving().await;
    world.faults.on_commands(Fault::HangDone, 1, |command| matches!(command, cairn_catalog::state::Command::DeleteVersion(_)));
    let mut deletion = Box::pin(world.delete("key", None));
    assert!(timeout(SECOND / 100, &mut deletion).await.is_err(), "the commit has returned");
    history.close().await;
    assert!(world.get("key").await.is_err(), "the deletion has not committed");
    assert!(next_gateway_reports_a_gap(&world).await);
}

/// H2
#[tokio::test(start_paused = true)]
async fn no_deletion_follows_a_clean_stop() {
    let (world, history) = serving().await;
    history.close().await;
    assert!(timeout(SECOND, Box::pin(world.delete("key", None))).await.is_err(), "the deletion has ended");
    world.get("key").await.unwrap();
    assert!(!next_gateway_reports_a_gap(&world).await);
}

/// H2
#[tokio::test(start_paused = true)]
async fn a_longer_retention_does_not_claim_what_was_pruned() {
    let world = World::new().await;
    world.catalog.raise_format(StoreFormat::CURRENT).await.unwrap();
    let short = start_with(&world, &world.store, 10 * SECOND).await;
    world.put("key", &sample(100, 1)).await.unwrap();
    world.delete("key", None).await;
    short.settle(&query(&world)).await.unwrap();
    let deleted = short.page(&query(&world)).await.unwrap().changes[0].entry.time;
    sleep(30 * SECOND).await;
    short.close().await;

    let store = world.another_gateway();
    let long = start_history(&world, &store).await;
    assert!(long.page(&query(&world)).await.unwrap().changes.is_empty());
    assert!(long.settle(&query(&world)).await.unwrap().since > deleted);
}

/// The gaps after the note's text was changed behind a running gateway. `change` gets the text of a minute ago, and today's.
async fn gaps_after(change: fn(Value, Value) -> Value) -> Vec<Gap> {
    let (world, history) = serving().await;
    let notes = world.store.note_access();
    let earlier = HISTORY.json::<Value>().load(notes).await.unwrap().1.unwrap();
    sleep(60 * SECOND).await;
    HISTORY.json().update(notes, |text| Some(change(earlier.clone(), text?))).await.unwrap();
    sleep(60 * SECOND).await;
    history.settle(&query(&world)).await.unwrap().gaps
}

/// H2, P5
#[tokio::test(start_paused = true)]
async fn a_rollback_of_the_catalog_is_a_gap() {
    assert_eq!(gaps_after(|_, text| text).await, []);
    assert!(matches!(gaps_after(|earlier, _| earlier).await[..], [Gap::Lost { .. }]));
}

/// H2
#[tokio::test(start_paused = true)]
async fn a_save_by_release_0_5_is_a_gap() {
    let gaps = gaps_after(|_, mut text| {
        text.as_object_mut().unwrap().remove("older_until");
        text
    });
    assert!(matches!(gaps.await[..], [Gap::OlderRelease(_)]));
}

/// H3. The rows of these tenants fill three pages.
#[tokio::test(start_paused = true)]
async fn pruning_many_tenants_takes_few_commits_and_removes_only_the_deleted_ones() {
    let (world, history) = serving().await;
    let store = &world.store;
    let mut buckets = Vec::new();
    for number in 0..600 {
        let tenant = store.create_tenant(Author::TEST, format!("tenant-{number}").parse().unwrap(), None).await.unwrap().id;
        let account = store.create_account(Author::TEST, tenant, "root").await.unwrap().id;
        let bucket = store.create_bucket(Author::TEST, CreateBucket { tenant, ..new_bucket("bucket", account) }).await.unwrap();
        buckets.push(bucket);
    }
    for bucket in buckets.iter().step_by(83) {
        store.delete_bucket(Author::TEST, bucket.id).await.unwrap();
        store.delete_account(Author::TEST, bucket.owner).await.unwrap();
        store.delete_tenant(Author::TEST, bucket.tenant).await.unwrap();
    }
    history.settle(&query(&world)).await.unwrap();
    let (before, head) = HISTORY.json::<Value>().load(store.note_access()).await.unwrap();
    let mut head = head.unwrap();
    assert_eq!(head["added"], serde_json::json!({}), "the note lists quiet tenants");
    head["pruned"] = 0.into();
    assert!(HISTORY.json().save(store.note_access(), before, &head).await.unwrap());
    sleep(20 * SECOND).await;

    let (after, _) = HISTORY.json::<Value>().load(store.note_access()).await.unwrap();
    assert!(after - before < 12, "{} commits", after - before);
    for (number, bucket) in buckets.iter().enumerate() {
        let page = history.page(&HistoryQuery { tenant: bucket.tenant, ..query(&world) }).await.unwrap();
        assert_eq!(page.changes.is_empty(), number % 83 == 0, "tenant {number}");
    }
}
