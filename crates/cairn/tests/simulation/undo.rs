//! A rewind restores what a bucket held at a random time, or its preview says that it may not (V1 to V4).
//!
//! Clients write and delete while zones fail, the catalog loses responses, the gateway crashes, one zone fills up and the undo
//! period passes. The oracle is what S3 returned for each key after each round.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use cairn_catalog::state::{Command, Outcome, Query, QueryResult};
use cairn_catalog::{Backend, Catalog, CatalogError, CatalogFuture, Fence, InMemoryCatalog, Limits, SharedRequester};
use cairn_disk::Environment;
use cairn_s3_wire::client::{ListingKind, ListingPage, ListingQuery, Request};
use cairn_s3_wire::xml::{self, leaf, node};
use cairn_store::administration::Credentials;
use cairn_store::api::{Author, ObjectStore as _};
use cairn_store::secrets::{KeyRing, MasterKey};
use cairn_store::undo::counters::{EXPIRED, GIVEN_WAY};
use cairn_store::{Databases, RewindScope, Store, StoreConfig, StoreParts};
use cairn_testkit::catalog_invariants::violations;
use cairn_testkit::faulty_zone::FaultyZone;
use cairn_testkit::sim_disk::SimDisk;
use cairn_testkit::sim_environment::{SimClock, environment, simulate};
use cairn_testkit::test_store::{ROOT, SECRET, register_zones};
use cairn_types::{Incarnation, StoreFormat, TenantId, WallTime};
use cairn_zone::Zone;
use cairn_zone::memory::MemoryZone;
use futures::future::join_all;
use http::Method;
use tokio::time::sleep;

use crate::remotes::{Endpoint, until_ok};

/// This bucket is never versioned.
const PLAIN: &str = "plain";
/// The versioning of this one changes.
const CHANGING: &str = "changing";
const FILLER: &str = "filler";
const KEYS: [&str; 4] = ["a", "a/b", "c", "d"];
const ROUNDS: u64 = 36;
/// The first zone is full from the first of these rounds to the second.
const FULL: [u64; 2] = [20, 26];
const ZONE_MEBIBYTES: u64 = 8;
const PERIOD: Duration = Duration::from_secs(30);
/// Nothing changes for this long after the oracle has read the buckets.
const QUIET_MS: u64 = 1500;

type Contents = BTreeMap<&'static str, Bytes>;
type Counts = BTreeMap<&'static str, u64>;

/// What outlives a gateway.
struct World {
    seed: u64,
    environment: Environment,
    catalog: InMemoryCatalog,
    zones: [FaultyZone; 3],
    keys: KeyRing,
    has_faults: AtomicBool,
}

/// One gateway's connection to the catalog.
struct Connection {
    world: Arc<World>,
    /// The gateway crashes before it learns the outcome of the last of these commits.
    commits_left: AtomicU64,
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
            let is_struck = || self.world.has_faults.load(Ordering::Relaxed) && self.world.random_below(12) == 0;
            let left = self.commits_left.load(Ordering::Relaxed);
            if left == 0 || is_struck() {
                return Err(CatalogError::Unavailable("a fault".to_owned()));
            }
            self.commits_left.store(left - 1, Ordering::Relaxed);
            let outcome = self.world.catalog.machine().submit(command, requester).await;
            if left == 1 || is_struck() { Err(CatalogError::OutcomeUnknown("a fault".to_owned())) } else { outcome }
        })
    }
}

struct Gateway {
    world: Arc<World>,
    catalog: Arc<Catalog<Connection>>,
    store: Arc<Store>,
    client: Endpoint,
    _databases: Databases,
}

impl World {
    async fn new(seed: u64) -> Arc<Self> {
        let environment = environment(&SimDisk::new(seed), Arc::new(SimClock::new()), seed);
        let catalog = InMemoryCatalog::in_memory(Limits::default(), environment.clock.clone());
        register_zones(&catalog, Incarnation(1)).await;
        catalog.raise_format(StoreFormat::CURRENT).await.unwrap();
        let zone = |capacity| FaultyZone::new(Arc::new(MemoryZone::with_capacity(Incarnation(1), capacity)), seed);
        let zones = [ZONE_MEBIBYTES << 20, u64::MAX, u64::MAX].map(zone);
        let keys = KeyRing::new(MasterKey::generate(&*environment.random));
        Arc::new(Self { seed, environment, catalog, zones, keys, has_faults: AtomicBool::new(false) })
    }

    fn now(&self) -> WallTime {
        self.environment.clock.wall_time()
    }

    fn random_below(&self, bound: u64) -> u64 {
        self.environment.random.next_u64() % bound
    }

    fn choose<'a, T>(&self, items: &'a [T]) -> &'a T {
        &items[self.random_below(items.len() as u64) as usize]
    }

    /// An empty, an inline or a chunked body.
    fn body(&self) -> Bytes {
        let mut body = vec![0; *self.choose(&[0_usize, 100, 100, 17_000, 17_000])];
        self.environment.random.fill(&mut body);
        body.into()
    }

    async fn start(self: &Arc<Self>) -> Gateway {
        let mut config = StoreConfig::default();
        config.undo.period = PERIOD;
        let catalog = Arc::new(Catalog::new(Connection { world: self.clone(), commits_left: AtomicU64::new(u64::MAX) }));
        let store = Store::start(StoreParts {
            catalog: catalog.clone(),
            zones: self.zones.clone().map(|zone| Arc::new(zone) as Arc<dyn Zone>),
            random: self.environment.random.clone(),
            keys: self.keys.clone(),
            config,
        });
        let databases = Databases::new(&store, []);
        cairn_store::undo::start(&databases, self.environment.clock.clone()).await;
        sleep(Duration::from_secs(1)).await;
        let client = Endpoint::new(store.clone(), &self.environment);
        Gateway { world: self.clone(), catalog, store, client, _databases: databases }
    }
}

/// The text of the first element with this name.
fn element(document: &[u8], name: &str) -> Option<String> {
    let (_, rest) = std::str::from_utf8(document).ok()?.split_once(&format!("<{name}>"))?;
    Some(rest.split_once('<')?.0.replace("&quot;", "\"").replace("&#34;", "\""))
}

impl Gateway {
    /// Changes something, and returns what it was. A fault may make that fail.
    async fn change(&self, bucket: &str) -> Option<&'static str> {
        let Self { world, client, .. } = self;
        let key = *world.choose(&KEYS);
        let object = |method| Request::object(method, bucket, key);
        let (what, request) = match world.random_below(10) {
            0 | 1 => ("deletion", object(Method::DELETE)),
            2 | 3 => {
                let query = ListingQuery { prefix: key, ..ListingQuery::default() };
                let page = client.call(ListingKind::Versions.request(bucket, query, 2)).await.ok()?;
                let mut entries = ListingPage::read(&xml::parse(&page, ListingKind::Versions.root()).unwrap()).unwrap().entries;
                entries.truncate(1 + world.random_below(2) as usize);
                let entry = entries.pop()?;
                let request = Request::object(Method::DELETE, bucket, &entry.key).query("versionId", entry.version.as_deref());
                ("deletion by ID", request)
            }
            4 => {
                let source = format!("{bucket}/{}", world.choose(&KEYS));
                ("copy", object(Method::PUT).header("x-amz-copy-source", source.as_str()))
            }
            5 => {
                let id = element(&client.call(object(Method::POST).subresource("uploads")).await.ok()?, "UploadId");
                let upload = |method| object(method).query("uploadId", id.as_deref());
                client.call(upload(Method::PUT).query("partNumber", "1").body(world.body())).await.ok()?;
                let etag = element(&client.call(upload(Method::GET)).await.ok()?, "ETag")?;
                let parts = node("CompleteMultipartUpload", [node("Part", [leaf("PartNumber", "1"), leaf("ETag", etag)])]);
                ("upload", upload(Method::POST).document(&parts))
            }
            6 if bucket == CHANGING => {
                let status = *world.choose(&["Enabled", "Enabled", "Suspended"]);
                let document = node("VersioningConfiguration", [leaf("Status", status)]);
                ("versioning", Request::bucket(Method::PUT, bucket).subresource("versioning").document(&document))
            }
            _ => ("put", object(Method::PUT).body(world.body())),
        };
        client.call(request).await.ok().map(|_| what)
    }

    async fn fill_or_empty(&self, fills: bool) {
        for number in 0..ZONE_MEBIBYTES {
            let key = number.to_string();
            let request = if fills {
                Request::object(Method::PUT, FILLER, &key).body(vec![1_u8; 1 << 20].into())
            } else {
                Request::object(Method::DELETE, FILLER, &key)
            };
            // The write fails if the store still avoids a zone that was offline.
            let _ = self.client.call(request).await;
        }
    }

    async fn contents(&self, bucket: &str) -> Contents {
        let mut contents = Contents::new();
        for key in KEYS {
            let read = async || match self.client.call(Request::object(Method::GET, bucket, key)).await {
                Err(error) if error.code == "NoSuchKey" => Ok(None),
                outcome => outcome.map(Some),
            };
            contents.extend(until_ok(self.world.seed, "a read", read).await.map(|data| (key, data)));
        }
        contents
    }

    /// Rewinds a bucket to a time at which it held `then`, and returns whether that was complete.
    async fn rewind(&self, name: &str, to: WallTime, then: &Contents) -> &'static str {
        let Self { world, store, .. } = self;
        let released = || [EXPIRED, GIVEN_WAY].map(|counter| store.jobs().counts()[counter]);
        let before = self.contents(name).await;
        let bucket = store.bucket(TenantId::DEFAULT, name).await.unwrap().unwrap();
        let scope = RewindScope { to, prefix: "", is_one_key: false };
        let released_before = released();
        let preview = store.preview_rewind(&bucket, scope, true, None, world.now()).await.unwrap();
        store.rewind(Author::TEST, &bucket, scope, true, None, world.now()).await.unwrap();
        let applied = store.rewind(Author::TEST, &bucket, scope, false, None, world.now()).await.unwrap();
        // The job may release a version after the preview. The rewind itself then has to report that.
        let is_overtaken = released() != released_before && (applied.may_be_incomplete || applied.uncertain > 0);
        let is_complete = !preview.may_be_incomplete && !is_overtaken;

        let after = self.contents(name).await;
        for key in KEYS {
            // V2 for a complete rewind, and V4 for an incomplete one.
            let is_excused = !is_complete && (name != PLAIN || after.get(key) == before.get(key));
            let [had, has] = [then, &after].map(|contents| contents.get(key).map(Bytes::len));
            assert!(
                after.get(key) == then.get(key) || is_excused,
                "CAIRN_SEED={}: {name}/{key} had {had:?} bytes, and has {has:?} after {applied:?}; preview: {preview:?}",
                world.seed
            );
        }
        match (is_complete, after == before) {
            (true, true) => "rewind without a change",
            (true, false) => "complete rewind",
            (false, _) => "incomplete rewind",
        }
    }

    async fn stop(&self, counts: &mut Counts) {
        for (what, counter) in [("expired", EXPIRED), ("given way", GIVEN_WAY)] {
            *counts.entry(what).or_default() += self.store.jobs().counts()[counter];
        }
        self.store.stop(Duration::from_secs(5)).await;
    }
}

async fn run(seed: u64, counts: &mut Counts) {
    let world = World::new(seed).await;
    let mut gateway = world.start().await;
    let root = Credentials::existing(ROOT, SECRET).unwrap();
    gateway.store.ensure_root(&"default".parse().unwrap(), "root", &root).await.unwrap();
    for bucket in [PLAIN, CHANGING, FILLER] {
        gateway.client.call(Request::bucket(Method::PUT, bucket)).await.unwrap();
    }
    let crash = world.random_below(ROUNDS);
    let mut oracle: Vec<(WallTime, [Contents; 2])> = Vec::new();
    for round in 0..ROUNDS {
        if FULL.contains(&round) {
            Box::pin(gateway.fill_or_empty(round == FULL[0])).await;
        }
        world.has_faults.store(true, Ordering::Relaxed);
        if world.random_below(4) == 0 {
            world.choose(&world.zones).go_offline("a fault");
        }
        if round == crash {
            gateway.catalog.machine().commits_left.store(1 + world.random_below(4), Ordering::Relaxed);
        }
        let changes = join_all([PLAIN, PLAIN, CHANGING, CHANGING].map(|bucket| Box::pin(gateway.change(bucket)))).await;
        for what in changes {
            *counts.entry(what.unwrap_or("failure")).or_default() += 1;
        }
        world.has_faults.store(false, Ordering::Relaxed);
        world.zones.iter().for_each(FaultyZone::heal);
        if round == crash {
            gateway.catalog.machine().commits_left.store(0, Ordering::Relaxed);
            gateway.stop(counts).await;
            gateway = world.start().await;
        }
        sleep(Duration::from_millis(100)).await;

        if round % 2 == 1 {
            let recent = &oracle[oracle.len().saturating_sub(*world.choose(&[4, usize::MAX]))..];
            let (time, then) = world.choose(recent);
            let to = time.after(Duration::from_millis(world.random_below(QUIET_MS)));
            for (bucket, then) in [PLAIN, CHANGING].into_iter().zip(then) {
                *counts.entry(Box::pin(gateway.rewind(bucket, to, then)).await).or_default() += 1;
            }
        }
        let contents = [Box::pin(gateway.contents(PLAIN)).await, Box::pin(gateway.contents(CHANGING)).await];
        oracle.push((world.now(), contents));
        sleep(Duration::from_millis(QUIET_MS)).await;
    }
    gateway.stop(counts).await;
    let snapshot = world.catalog.machine().snapshot().unwrap();
    assert_eq!(violations(snapshot.as_ref()), Vec::<String>::new(), "CAIRN_SEED={seed}");
}

/// V1, V2, V3, V4.
#[test]
fn a_rewind_equals_the_oracle_or_its_preview_has_warned() {
    let mut counts = Counts::new();
    let seeds = cairn_testkit::seeds::range(4, 200);
    for seed in seeds.clone() {
        simulate(Box::pin(run(seed, &mut counts)));
    }
    println!("{counts:?}");
    let changes = ["put", "copy", "upload", "deletion", "deletion by ID", "versioning"];
    let expected = changes.into_iter().chain(["complete rewind", "incomplete rewind", "given way", "expired"]);
    let missing: Vec<_> = expected.filter(|what| counts.get(what).is_none_or(|count| *count == 0)).collect();
    assert!(seeds.count() < 4 || missing.is_empty(), "these never occurred: {missing:?}");
}
