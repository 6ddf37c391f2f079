//! A task that panics restarts with backoff, shows in the list of jobs, and raises the metric of the alert `CairnJobPanicked`.

#[path = "../../../cairn-catalog/tests/postgres/server.rs"]
#[allow(dead_code, reason = "shared with the catalog's tests")]
mod server;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cairn_catalog::postgres::{PostgresCatalog, PostgresMachine, migrate};
use cairn_catalog::state::{Command, Outcome, Query, QueryResult};
use cairn_catalog::{Backend, Catalog, CatalogFuture, CreateTenant, Fence, InMemoryCatalog, Limits, SharedRequester};
use cairn_disk::{Clock, Environment, SystemClock};
use cairn_jobs::{JobState, JobStatus, RunEnd};
use cairn_maintenance::audit::{AuditOptions, Audits};
use cairn_metrics::Exposition;
use cairn_remote::{Remotes, TcpNetwork};
use cairn_store::api::{Author, BucketConfigChange, CreateBucket, ObjectOwnership, ObjectStore as _};
use cairn_store::secrets::{KeyRing, MasterKey};
use cairn_store::{Databases, Store, StoreConfig, StoreParts};
use cairn_testkit::exposition;
use cairn_testkit::polling::Wait;
use cairn_testkit::test_store::{ACCOUNT, TestStore};
use cairn_types::records::{NotificationRecord, NotificationRule};
use cairn_types::{Incarnation, StoreFormat, TenantId, WallTime, ZoneIndex};
use cairn_zone::Zone;
use cairn_zone::memory::MemoryZone;
use tokio::time::sleep;

const ALERTS: &str = include_str!("../../../../charts/cairn/files/alerts.yaml");
const METRIC: &str = "cairn_job_panics_total";

/// Makes the code that calls it panic, while it is armed.
#[derive(Default)]
struct Bug(AtomicBool);

impl Bug {
    fn arm(&self, is_armed: bool) {
        self.0.store(is_armed, Ordering::SeqCst);
    }

    fn strike(&self) {
        assert!(!self.0.load(Ordering::SeqCst), "a bug");
    }
}

fn start_store(catalog: Arc<Catalog>, runs_jobs: bool) -> Arc<Store> {
    let random = Environment::real().random;
    let zones = ZoneIndex::ALL.map(|_| Arc::new(MemoryZone::new(Incarnation(1))) as Arc<dyn Zone>);
    let config = StoreConfig { runs_jobs, ..StoreConfig::default() };
    Store::start(StoreParts { catalog, zones, keys: KeyRing::new(MasterKey::generate(&*random)), random, config })
}

/// A job as `cairn admin job list` gets it. Checks that the alert's metric has its panics.
async fn listed(store: &Store, name: &str) -> JobStatus {
    let job = store.jobs().list().await.into_iter().find(|job| job.status.name == name).unwrap().status;
    let mut text = Exposition::new();
    super::collect::job_health(&mut text, &store.jobs().statuses());
    let exposed = exposition::parse(&text.finish()).unwrap();
    assert_eq!(exposed.value(METRIC, &[("name", name)]).to_string(), job.panics.to_string());
    assert!(ALERTS.contains(&format!("increase({METRIC}{{job=\"cairn\"}}[6h]) > 0")));
    job
}

/// A catalog in which some queries panic.
struct BuggyCatalog(Arc<InMemoryCatalog>, Arc<Bug>, fn(&Query) -> bool);

impl Backend for BuggyCatalog {
    fn limits(&self) -> &Limits {
        Backend::limits(self.0.machine())
    }

    fn submit(&self, command: Command, requester: SharedRequester) -> CatalogFuture<'_, Outcome> {
        self.0.machine().submit(command, requester)
    }

    fn query(&self, query: Query) -> CatalogFuture<'_, QueryResult> {
        if self.2(&query) {
            self.1.strike();
        }
        self.0.machine().query(query)
    }

    fn fence(&self) -> CatalogFuture<'_, Fence> {
        self.0.machine().fence()
    }

    fn raise_fence(&self, format: StoreFormat) -> CatalogFuture<'_, ()> {
        self.0.machine().raise_fence(format)
    }
}

/// Creates a bucket with a closed queue, which only its worker deletes.
async fn close_a_queue(store: &Store) {
    let tenant = TenantId::DEFAULT;
    let name = "bucket".parse().unwrap();
    let object_ownership = ObjectOwnership::default();
    let bucket =
        CreateBucket { tenant, name, owner: ACCOUNT, tags: Vec::new(), config: Vec::new(), object_ownership, lock: None };
    let bucket = store.create_bucket(Author::TEST, bucket).await.unwrap().id;
    let rule = NotificationRule {
        id: "all".to_owned(),
        element: 0,
        arn: "arn:aws:sqs:::hook".to_owned(),
        remote: "hook".to_owned(),
        events: vec!["s3:ObjectCreated:*".to_owned()],
        prefix: None,
        suffix: None,
    };
    store
        .change_bucket_config(Author::TEST, bucket, BucketConfigChange::put(&NotificationRecord { rules: vec![rule] }))
        .await
        .unwrap();
    store.change_bucket_config(Author::TEST, bucket, BucketConfigChange::delete::<NotificationRecord>()).await.unwrap();
}

/// A store with that bucket, and the bug in these queries.
async fn buggy_store(is_buggy: fn(&Query) -> bool) -> (Arc<Store>, Arc<Bug>) {
    let Environment { clock, random, .. } = Environment::real();
    let bug = Arc::new(Bug::default());
    let TestStore { store, catalog } = TestStore::with_root(clock, random, StoreFormat::CURRENT).await;
    close_a_queue(&store).await;
    store.stop(Duration::from_secs(1)).await;
    (start_store(Arc::new(Catalog::new(BuggyCatalog(catalog, bug.clone(), is_buggy))), true), bug)
}

#[tokio::test(start_paused = true)]
async fn an_audit_that_panics_fails_with_the_cause_and_raises_the_alert() {
    let (store, bug) = buggy_store(|query| matches!(query, Query::ListVersions(_))).await;
    bug.arm(true);
    let audits = Audits::attach(&store);
    assert!(audits.start(AuditOptions::default(), WallTime(0)).await.unwrap());
    sleep(Duration::from_secs(30)).await;
    assert_eq!(audits.report().await.unwrap().unwrap().end, Some(RunEnd::Failed("panicked: a bug".to_owned())));
    assert_eq!(listed(&store, "audit").await.panics, 3);
}

#[tokio::test(start_paused = true)]
async fn a_delivery_worker_that_panics_restarts_with_backoff_and_raises_the_alert() {
    // Only workers read the changes of a queue.
    let (store, bug) = buggy_store(|query| matches!(query, Query::Changes(_))).await;
    let remotes = Remotes::new(store.clone(), Databases::new(&store, []), &Environment::real(), Arc::new(TcpNetwork), None);
    bug.arm(true);
    remotes.start_delivery("region");

    // The worker starts after 0, 1, 3, 7 and 15 s.
    sleep(Duration::from_secs(10)).await;
    let job = listed(&store, "delivery").await;
    assert_eq!((job.state, job.panics), (JobState::Failing, 4));
    assert_eq!(job.last_error.unwrap().0, "panicked: a bug");
    assert_eq!(store.queues(None, 10).await.unwrap().entries.len(), 1);

    bug.arm(false);
    sleep(Duration::from_secs(10)).await;
    let job = listed(&store, "delivery").await;
    assert_eq!((job.state == JobState::Failing, job.panics), (false, 4));
    assert_eq!(store.queues(None, 10).await.unwrap().entries.len(), 0);
}

/// A clock that panics. Each heartbeat reads it, and a store does not.
struct BuggyClock(SystemClock, Arc<Bug>);

impl Clock for BuggyClock {
    fn monotonic(&self) -> Duration {
        self.1.strike();
        self.0.monotonic()
    }

    fn wall(&self) -> Duration {
        self.0.wall()
    }
}

const WAIT: Wait = Wait::up_to(Duration::from_secs(30));

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn a_postgres_heartbeat_that_panics_restarts_and_raises_the_alert() {
    let server = server::server();
    let bug = Arc::new(Bug::default());
    let settings = server.settings("heartbeat");
    migrate(&settings).await.unwrap();
    let machine = PostgresMachine::new(settings, Limits::default(), Arc::new(BuggyClock(SystemClock::new(), bug.clone())));
    let catalog = Arc::new(PostgresCatalog::new(machine));
    let store = start_store(catalog.clone(), false);
    store.jobs().include(catalog.machine().jobs());
    let has_lease = || catalog.machine().verified_primary().is_some();
    WAIT.until("the first heartbeat", async || has_lease()).await;
    let job = listed(&store, "catalog-heartbeat").await;
    assert_eq!((job.state, job.panics, job.is_pausable), (JobState::Idle, 0, false));

    bug.arm(true);
    WAIT.until("the lease expires (P4)", async || !has_lease()).await;
    bug.arm(false);
    WAIT.until("a heartbeat renews the lease", async || has_lease()).await;
    catalog.commits().create_tenant(CreateTenant { name: "default".parse().unwrap(), uid: None }).await.unwrap();
    let job = listed(&store, "catalog-heartbeat").await;
    assert!(job.state == JobState::Idle && (1..=4).contains(&job.panics), "{job:?}");
    assert_eq!(job.last_error.unwrap().0, "panicked: a bug");
}
