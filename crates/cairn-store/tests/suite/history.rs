//! What the bucket history reports after a gateway has stopped.

use std::sync::Arc;
use std::time::Duration;

use cairn_catalog::prelude::*;
use cairn_store::history::{Gap, History, HistoryConfig, HistoryQuery, Selection};
use cairn_store::{Databases, Store};
use cairn_types::{StoreFormat, WallTime};
use tokio::time::timeout;

use crate::common::faulty_catalog::Fault;
use crate::common::{World, sample};

const SECOND: Duration = Duration::from_secs(1);

async fn start_history(world: &World, store: &Arc<Store>) -> Arc<History> {
    let config = HistoryConfig { retention: Duration::from_hours(24), tenant_bytes_max: 1 << 20 };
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

async fn next_gateway_reports_a_gap(world: &World) -> bool {
    let (tenant, bucket) = (world.bucket.tenant, world.bucket.name.clone());
    let query = HistoryQuery { tenant, bucket, selection: Selection::All, since: WallTime::default(), from: None, limit: 10 };
    let store = world.another_gateway();
    let coverage = start_history(world, &store).await.settle(&query).await.unwrap();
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
