//! The bucket history has every deletion with its author, or reports a gap (H2).
//!
//! Clients, lifecycle rules, an import, rewinds, the trash and a termination delete at the same time. In a run with faults, the
//! catalog rejects commits and loses responses, and the gateway crashes once. The [`oracle`] watches from below the store.

mod oracle;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use cairn_catalog::state::{Command, Outcome, Query, QueryResult};
use cairn_catalog::{
    Backend, Catalog, CatalogError, CatalogFuture, DeleteTarget, DeleteVersion, Fence, InMemoryCatalog, Limits, SharedRequester,
    WriteCondition,
};
use cairn_disk::Environment;
use cairn_remote::{ImportTarget, Imports, Remotes, StartOptions};
use cairn_s3_wire::client::{ListingKind, ListingPage, ListingQuery, Request};
use cairn_s3_wire::xml::{self, leaf, node};
use cairn_store::api::{Author, Bucket, ObjectStore as _, Versioning};
use cairn_store::directory::{DeletedBy, Directory, TerminationOrder, default_account};
use cairn_store::history::{History, HistoryConfig, HistoryQuery, REWIND, Selection};
use cairn_store::metering::Metering;
use cairn_store::secrets::{KeyRing, MasterKey};
use cairn_store::{Databases, Store, StoreConfig, StoreParts};
use cairn_testkit::sim_disk::SimDisk;
use cairn_testkit::sim_environment::{SimClock, environment, simulate};
use cairn_testkit::test_store::{ACCOUNT, FULL_ACCESS, ROOT, TestStore, add_account, add_key, register_zones};
use cairn_types::lifecycle::Day;
use cairn_types::records::{KeyDetails, Suspension};
use cairn_types::{Incarnation, StoreFormat, TenantId, WallTime, ZoneIndex};
use cairn_zone::Zone;
use cairn_zone::memory::MemoryZone;
use http::Method;
use tokio::time::sleep;

use self::oracle::{ADMINISTRATOR, CLIENT, Commit, Event, Name, Oracle, Reported, compare};
use crate::remotes::{Endpoint, definition, until_ok};
use crate::termination::WithoutTokens;

const IMPORTED: &str = "imported";
const PLAIN: &str = "plain";
const REWOUND: &str = "rewound";
const SUSPENDED: &str = "suspended";
const TRASHED: &str = "trashed";
/// Lifecycle rules expire the keys under `old/`.
const KEYS: [&str; 4] = ["a", "b", "old/c", "old/d"];
const AUTHORS: [&str; 6] = [CLIENT, "import", "lifecycle rule", ADMINISTRATOR, "termination", "trash"];
const ROUNDS: u64 = 16;
const SECOND: Duration = Duration::from_secs(1);

/// What outlives a gateway.
struct World {
    environment: Environment,
    catalog: InMemoryCatalog,
    zones: [Arc<dyn Zone>; 3],
    keys: KeyRing,
    source: Endpoint,
    oracle: tokio::sync::Mutex<Oracle>,
    has_faults: AtomicBool,
}

/// One gateway's connection to the catalog. After its crash, nothing passes.
struct Connection {
    world: Arc<World>,
    has_crashed: AtomicBool,
}

impl Backend for Connection {
    fn limits(&self) -> &Limits {
        self.world.catalog.machine().limits()
    }

    fn fence(&self) -> CatalogFuture<'_, Fence> {
        self.world.catalog.machine().fence()
    }

    fn raise_fence(&self, format: StoreFormat) -> CatalogFuture<'_, ()> {
        self.world.catalog.machine().raise_fence(format)
    }

    fn query(&self, query: Query) -> CatalogFuture<'_, QueryResult> {
        self.world.catalog.machine().query(query)
    }

    fn submit(&self, command: Command, requester: SharedRequester) -> CatalogFuture<'_, Outcome> {
        Box::pin(async move {
            let world = &self.world;
            let is_struck = || world.has_faults.load(Ordering::Relaxed) && world.source.random_below(10) == 0;
            let mut oracle = world.oracle.lock().await;
            if self.has_crashed.load(Ordering::Relaxed) || is_struck() {
                return Err(CatalogError::Unavailable("a fault".to_owned()));
            }
            let commit = Commit {
                command: &command,
                is_of_client: requester.is_some(),
                is_unacknowledged: is_struck(),
                time: world.now(),
            };
            let outcome = world.catalog.machine().submit(command.clone(), requester).await;
            if let Ok(Outcome::CreateBucket(found)) = &outcome {
                oracle.watch(found.id, Name { tenant: found.record.tenant, bucket: found.record.name.clone() });
            }
            if !matches!(command, Command::HeartbeatSession(_) | Command::TakeLease(_) | Command::SaveNote(_)) {
                oracle.observe(&world.catalog, &commit).await;
            }
            if commit.is_unacknowledged { Err(CatalogError::OutcomeUnknown("a fault".to_owned())) } else { outcome }
        })
    }
}

struct Gateway {
    catalog: Arc<Catalog<Connection>>,
    store: Arc<Store>,
    history: Arc<History>,
    imports: Arc<Imports>,
    directory: Arc<Directory>,
    client: Endpoint,
    _tokens: Arc<WithoutTokens>,
}

impl World {
    async fn new(seed: u64) -> Arc<Self> {
        let environment = environment(&SimDisk::new(seed), Arc::new(SimClock::new()), seed);
        let catalog = InMemoryCatalog::in_memory(Limits::default(), environment.clock.clone());
        register_zones(&catalog, Incarnation(1)).await;
        catalog.raise_format(StoreFormat::CURRENT).await.unwrap();
        let source = TestStore::with_root(environment.clock.clone(), environment.random.clone(), StoreFormat::CURRENT).await;
        Arc::new(Self {
            catalog,
            zones: ZoneIndex::ALL.map(|_| Arc::new(MemoryZone::new(Incarnation(1))) as Arc<dyn Zone>),
            keys: KeyRing::new(MasterKey::generate(&*environment.random)),
            source: Endpoint::new(source.store, &environment),
            oracle: tokio::sync::Mutex::default(),
            has_faults: AtomicBool::new(false),
            environment,
        })
    }

    fn now(&self) -> WallTime {
        self.environment.clock.wall_time()
    }

    async fn start(self: &Arc<Self>) -> Gateway {
        let Environment { clock, random, .. } = &self.environment;
        let mut config = StoreConfig { has_history: true, ..StoreConfig::default() };
        config.lifecycle.day = Day::new(4 * SECOND);
        config.lifecycle.check_interval = 2 * SECOND;
        config.lifecycle.start_delay = Duration::ZERO;
        config.trash.keep_for = 3 * SECOND;
        config.trash.check_interval = 2 * SECOND;
        let catalog = Arc::new(Catalog::new(Connection { world: self.clone(), has_crashed: AtomicBool::new(false) }));
        let store = Store::start(StoreParts {
            catalog: catalog.clone(),
            zones: self.zones.clone(),
            random: random.clone(),
            keys: self.keys.clone(),
            config,
        });
        // As in the binary, the jobs run before the history does.
        sleep(5 * SECOND).await;
        let databases = Databases::new(&store, []);
        let history =
            History::start(&databases, clock.clone(), HistoryConfig { retention: 86_400 * SECOND, tenant_bytes_max: 1 << 24 });
        history.register().await;
        let imports = Imports::start(Remotes::new(
            store.clone(),
            databases.clone(),
            &self.environment,
            Arc::new(self.source.clone()),
            None,
        ));
        let directory = Directory::new(&databases, store.clone(), Metering::start(&databases, clock.clone()), clock.clone());
        let tokens = Arc::new(WithoutTokens);
        directory.start(Arc::<WithoutTokens>::downgrade(&tokens));
        let client = Endpoint::new(imports.serving(), &self.environment);
        Gateway { catalog, store, history, imports, directory, client, _tokens: tokens }
    }
}

fn put(bucket: &str, key: &str) -> Request {
    Request::object(Method::PUT, bucket, key).body(Bytes::from_static(b"first"))
}

/// Writes or deletes something. A fault may make that fail.
async fn change_randomly(client: &Endpoint, bucket: &str) {
    let key = KEYS[client.random_below(KEYS.len() as u64) as usize];
    let request = match client.random_below(8) {
        0 | 1 => Request::object(Method::DELETE, bucket, key),
        2 => {
            let objects =
                [key, KEYS[0]].into_iter().collect::<BTreeSet<_>>().into_iter().map(|key| node("Object", [leaf("Key", key)]));
            Request::bucket(Method::POST, bucket).subresource("delete").document(&node("Delete", objects))
        }
        3 => {
            let query = ListingQuery { prefix: key, ..ListingQuery::default() };
            let Ok(page) = client.call(ListingKind::Versions.request(bucket, query, 1)).await else { return };
            let newest = ListingPage::read(&xml::parse(&page, ListingKind::Versions.root()).unwrap()).unwrap().entries.pop();
            Request::object(Method::DELETE, bucket, key).query("versionId", newest.and_then(|entry| entry.version).as_deref())
        }
        _ => Request::object(Method::PUT, bucket, key).body(client.random_below(u64::MAX).to_string().into()),
    };
    let _ = client.call(request).await;
}

impl Gateway {
    async fn bucket(&self, name: &str) -> Arc<Bucket> {
        self.store.bucket(TenantId::DEFAULT, name).await.unwrap().unwrap()
    }

    async fn create_buckets(&self, world: &World) {
        self.directory.create_tenant(Author::TEST, "default", None).await.unwrap();
        add_account(&world.catalog, ACCOUNT, "tester").await;
        add_key(&self.store, ROOT, ACCOUNT, vec![FULL_ACCESS], KeyDetails::default()).await;
        let rule = [
            leaf("Status", "Enabled"),
            node("Filter", [leaf("Prefix", "old/")]),
            node("Expiration", [leaf("Days", "1")]),
            node("NoncurrentVersionExpiration", [leaf("NoncurrentDays", "1")]),
        ];
        let rules = node("LifecycleConfiguration", [node("Rule", rule)]);
        for bucket in [PLAIN, REWOUND, SUSPENDED, TRASHED] {
            self.client.call(Request::bucket(Method::PUT, bucket)).await.unwrap();
            self.client.call(put(bucket, "untouched")).await.unwrap();
            self.client.call(Request::bucket(Method::PUT, bucket).subresource("lifecycle").document(&rules)).await.unwrap();
            if bucket != PLAIN {
                self.store.set_versioning(Author::TEST, self.bucket(bucket).await.id, Versioning::Enabled).await.unwrap();
            }
        }
    }

    /// A legal hold keeps the tenant, and so its history.
    async fn terminate_a_tenant(&self, grace: Duration) {
        let tenant = self.directory.create_tenant(Author::TEST, "leaving", None).await.unwrap();
        let account = default_account(&self.store, &tenant).await.unwrap().id;
        add_key(&self.store, "leaving", account, vec![FULL_ACCESS], KeyDetails::default()).await;
        let create = Request::bucket(Method::PUT, "data").header("x-amz-bucket-object-lock-enabled", "true");
        let held = put("data", "held").header("x-amz-object-lock-legal-hold", "ON");
        for request in [create, held].into_iter().chain(KEYS.map(|key| put("data", key))) {
            self.client.call_as("leaving", request).await.unwrap();
        }
        let order = TerminationOrder { grace, keeps_date: false, lifts_locks: false, suspension: Suspension::Full };
        self.directory.terminate(Author::TEST, &tenant, order).await.unwrap();
    }

    async fn start_import(&self, seed: u64, source: &Endpoint) {
        if source.random_below(2) == 0 {
            source.create_versioned(IMPORTED).await;
        } else {
            source.call(Request::bucket(Method::PUT, IMPORTED)).await.unwrap();
        }
        for key in KEYS.into_iter().chain(["untouched"]) {
            source.call(put(IMPORTED, key)).await.unwrap();
        }
        until_ok(seed, "adding the remote", async || self.imports.remotes().add(Author::TEST, "far", definition(), false).await)
            .await;
        let to =
            ImportTarget { remote: "far".into(), name: IMPORTED.parse().unwrap(), tenant: TenantId::DEFAULT, owner: ACCOUNT };
        let options = StartOptions { bytes_per_second: None, ignores_etags: false };
        until_ok(seed, "starting the import", async || self.imports.start_import(Author::TEST, &to, options).await).await;
    }

    /// A fault may make each step fail.
    async fn act(&self, world: &World, round: u64) {
        let imported = self.bucket(IMPORTED).await.id;
        let administrator = |operation| Author::administrator(operation, None, "socket".to_owned(), None);
        change_randomly(&world.source, IMPORTED).await;
        if round % 4 == 3 {
            let _ = self.imports.request_pass(Author::TEST, imported).await;
            let bucket = self.bucket(REWOUND).await;
            let to = world.now().before(5 * SECOND);
            for restarts in [true, false] {
                let _ = self
                    .store
                    .rewind(
                        &administrator(REWIND),
                        &bucket,
                        cairn_store::RewindScope { to, prefix: "", is_one_key: false },
                        restarts,
                        None,
                        world.now(),
                    )
                    .await;
            }
        }
        if round == ROUNDS / 2 {
            let _ =
                self.directory.trash_bucket(&administrator("TrashBucket"), &*self.bucket(TRASHED).await, DeletedBy::Tenant).await;
        } else if round == ROUNDS - 2 {
            let _ = self.imports.switch(Author::TEST, imported).await;
        }
        let versioning = if round.is_multiple_of(3) { Versioning::Enabled } else { Versioning::Suspended };
        let _ = self.store.set_versioning(Author::TEST, self.bucket(SUSPENDED).await.id, versioning).await;
        for bucket in [PLAIN, REWOUND, REWOUND, SUSPENDED, SUSPENDED, TRASHED] {
            change_randomly(&self.client, bucket).await;
        }
    }

    async fn stop(&self) {
        self.history.begin_shutdown();
        self.store.stop(30 * SECOND).await;
        self.history.close().await;
    }

    async fn report(&self, Name { tenant, bucket }: Name) -> Reported {
        let query = HistoryQuery {
            tenant,
            bucket: Some(bucket),
            selection: Selection::All,
            access_key_id: None,
            since: WallTime::default(),
            from: None,
            limit: usize::MAX,
        };
        let coverage = self.history.settle(&query).await.unwrap();
        Reported { changes: self.history.page(&query).await.unwrap().changes, coverage }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    Calm,
    Faulty,
    /// One deletion goes to the catalog without passing the store.
    Bypass,
}

struct Run {
    events: Vec<Event>,
    histories: BTreeMap<Name, Reported>,
}

async fn run(seed: u64, mode: Mode) -> Run {
    let world = World::new(seed).await;
    let mut gateway = world.start().await;
    gateway.create_buckets(&world).await;
    gateway.start_import(seed, &world.source).await;
    gateway.terminate_a_tenant(Duration::from_secs(world.source.random_below(2 * ROUNDS))).await;
    let restart = world.source.random_below(ROUNDS);
    for round in 0..ROUNDS {
        world.has_faults.store(mode == Mode::Faulty, Ordering::Relaxed);
        sleep(2 * SECOND).await;
        Box::pin(gateway.act(&world, round)).await;
        if round == restart {
            if mode == Mode::Faulty {
                gateway.catalog.machine().has_crashed.store(true, Ordering::Relaxed);
                world.oracle.lock().await.note_crash();
            }
            gateway.stop().await;
            gateway = world.start().await;
        }
    }
    world.has_faults.store(false, Ordering::Relaxed);
    sleep(30 * SECOND).await;
    if mode == Mode::Bypass {
        let key = "untouched".parse().unwrap();
        let target = DeleteTarget { key, version_id: None, condition: WriteCondition::None, bypasses_governance: false };
        let request = DeleteVersion { bucket: gateway.bucket(PLAIN).await.id, target };
        gateway.catalog.machine().submit(Command::DeleteVersion(request), None).await.unwrap();
    }
    gateway.store.stop(30 * SECOND).await;
    let names = world.oracle.lock().await.names();
    let mut histories = BTreeMap::new();
    for name in names {
        histories.insert(name.clone(), gateway.report(name).await);
    }
    Run { events: world.oracle.lock().await.events.clone(), histories }
}

/// H2.
#[test]
fn without_faults_each_deletion_has_its_entry_and_there_is_no_gap() {
    let mut seen = BTreeMap::<_, u32>::new();
    let seeds = cairn_testkit::seeds::range(4, 200);
    for seed in seeds.clone() {
        let Run { events, histories } = simulate(Box::pin(run(seed, Mode::Calm)));
        for Reported { coverage, changes } in histories.values() {
            assert_eq!(coverage.gaps, [], "CAIRN_SEED={seed}");
            assert!(changes.iter().all(|change| change.entry.time >= coverage.since), "CAIRN_SEED={seed}: {coverage:?}");
        }
        compare(&events, histories).unwrap_or_else(|violation| panic!("CAIRN_SEED={seed}: {violation}"));
        for event in events {
            *seen.entry(event.author).or_default() += 1;
        }
    }
    println!("{seen:?}");
    assert!(seeds.count() < 4 || seen.keys().eq(&AUTHORS), "an author has deleted nothing: {seen:?}");
}

/// H2.
#[test]
fn with_faults_each_deletion_has_its_entry_or_falls_in_a_gap() {
    let mut all = oracle::Excused::default();
    let seeds = cairn_testkit::seeds::range(4, 200);
    for seed in seeds.clone() {
        let Run { events, histories } = simulate(Box::pin(run(seed, Mode::Faulty)));
        let excused = compare(&events, histories).unwrap_or_else(|violation| panic!("CAIRN_SEED={seed}: {violation}"));
        all.unknown += excused.unknown;
        all.in_gap += excused.in_gap;
    }
    println!("{all:?}");
    assert!(seeds.count() < 4 || (all.unknown > 0 && all.in_gap > 0), "a fault has hit no deletion: {all:?}");
}

#[test]
fn the_oracle_notices_a_bypass_and_each_wrong_author() {
    let Run { mut events, histories } = simulate(Box::pin(run(0, Mode::Bypass)));
    let violation = compare(&events, histories.clone()).unwrap_err();
    assert!(violation.starts_with("no entry") && violation.contains("untouched"), "{violation}");

    events.retain(|event| event.name.bucket.as_str() != PLAIN || event.author != ADMINISTRATOR);
    compare(&events, histories.clone()).unwrap();
    for author in events.iter().map(|event| event.author).collect::<BTreeSet<_>>() {
        let mut wrong = histories.clone();
        for change in wrong.values_mut().flat_map(|history| &mut history.changes).filter(|change| change.caller.name == author) {
            change.caller.name = "another".to_owned();
        }
        assert!(compare(&events, wrong).unwrap_err().contains(author), "{author}");
    }
}
