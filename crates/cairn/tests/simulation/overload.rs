//! One tenant floods an embedded store with slow disks through the S3 service, while another reads and writes.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_engines::embedded::{EngineSettings, Engines};
use cairn_s3_wire::client::{ListingKind, ListingPage, ListingQuery, Request};
use cairn_s3_wire::xml;
use cairn_store::api::Author;
use cairn_store::test_support::Unchecked as _;
use cairn_store::{Store, StoreConfig, StoreParts};
use cairn_testkit::sim_disk::{Operation, SimDisk};
use cairn_testkit::sim_engine::SimEngine;
use cairn_testkit::sim_environment::{SimClock, environment, simulate};
use cairn_testkit::test_store::{FULL_ACCESS, add_key};
use cairn_types::records::KeyDetails;
use futures::future::join_all;
use http::Method;
use tokio::time::{Instant, sleep};

use crate::remotes::Endpoint;
use crate::settings::{self, locations};

const WRITERS: usize = 1000;
const SYNC_MAX: Duration = Duration::from_secs(1);
const NOISY: &str = "NOISYNOISYNOISYNOISY";
const POLITE: &str = "POLITEPOLITEPOLITE00";

fn put(key: &str) -> Request {
    Request::object(Method::PUT, "data", key).body(Bytes::from_static(b"text"))
}

async fn run(seed: u64) {
    let disk = SimDisk::new(seed);
    let environment = environment(&disk, Arc::new(SimClock::new()), seed);
    let settings = EngineSettings { wait_max: Duration::from_secs(30), ..settings::engines(SimEngine::new(&disk)) };
    let engines = Engines::open(&environment, &locations(), settings).await.unwrap();
    let store = Store::start(StoreParts {
        catalog: engines.catalog.clone(),
        zones: engines.zones(),
        random: environment.random.clone(),
        keys: cairn_engines::master_key::load_or_make(&engines).await.unwrap(),
        config: StoreConfig { runs_jobs: false, ..StoreConfig::default() },
    });
    engines.serve(&store);
    let s3 = Endpoint::new(store.clone(), &environment);
    for (name, key) in [("default", NOISY), ("polite", POLITE)] {
        let tenant = store.create_tenant(Author::TEST, name.parse().unwrap(), None).await.unwrap();
        let account = store.create_account(Author::TEST, tenant.id, name).await.unwrap();
        add_key(&store, key, account.id, vec![FULL_ACCESS], KeyDetails::default()).await;
        s3.call_as(key, Request::bucket(Method::PUT, "data")).await.unwrap();
    }
    s3.call_as(POLITE, put("old")).await.unwrap();

    disk.slow(Path::new("/data"), &[Operation::Sync], SYNC_MAX);
    let began = Instant::now();
    let s3 = &s3;
    let write = |key: String| async move {
        let Err(error) = s3.call_as(NOISY, put(&key)).await else { return Some(key) };
        let waited = began.elapsed().as_secs_f64();
        assert!(error.code == "SlowDown" && (2.0..4.0).contains(&waited), "seed {seed}: {error:?} after {waited} s");
        None
    };
    let polite = async {
        sleep(Duration::from_millis(10)).await;
        s3.call_as(POLITE, Request::object(Method::GET, "data", "old")).await.unwrap();
        assert!(began.elapsed() < Duration::from_millis(100), "seed {seed}: a read took {:?}", began.elapsed());
        s3.call_as(POLITE, put("new")).await.unwrap();
    };
    let (written, ()) = tokio::join!(join_all((0..WRITERS).map(|number| number.to_string()).map(write)), polite);

    let written: BTreeSet<String> = written.into_iter().flatten().collect();
    assert!((WRITERS / 2..WRITERS).contains(&written.len()), "seed {seed}: {} writes succeeded", written.len());
    // A rejected write that was still under way would commit meanwhile.
    sleep(10 * SYNC_MAX).await;
    let page = s3.call_as(NOISY, ListingKind::Versions.request("data", ListingQuery::default(), 1000)).await.unwrap();
    let listed = ListingPage::read(&xml::parse(&page, ListingKind::Versions.root()).unwrap()).unwrap().entries;
    assert_eq!(listed.into_iter().map(|entry| entry.key).collect::<BTreeSet<_>>(), written, "seed {seed}");
}

/// M8.
#[test]
fn only_the_tenant_that_floods_is_slowed_down_and_its_rejected_writes_change_nothing() {
    for seed in cairn_testkit::seeds::range(1, 20) {
        simulate(Box::pin(run(seed)));
    }
}
