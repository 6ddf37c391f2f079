//! Imports from a source that lists out of order, omits entries, fails, changes and is replaced. The oracle reads both stores
//! directly, so it shares no evidence with the import.

mod last_copies;
mod traffic;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_admin_api as api;
use cairn_disk::Environment;
use cairn_http::{Body, Error, Limits, Origin};
use cairn_remote::{ImportTarget, Imports, Network, Remotes, StartOptions, Transport};
use cairn_s3_wire::client::{ListingKind, ListingPage, ListingQuery, Request};
use cairn_s3_wire::text::percent::decode_query;
use cairn_s3_wire::xml::{self, leaf, node};
use cairn_store::api::{Author, ObjectStore};
use cairn_store::sharding::ShardedStore;
use cairn_store::{Databases, Store};
use cairn_testkit::sim_disk::SimDisk;
use cairn_testkit::sim_environment::{SimClock, environment, simulate};
use cairn_testkit::test_store::{ACCOUNT, TestStore};
use cairn_types::{BucketId, StoreFormat, TenantId};
use futures::future::BoxFuture;
use http::{Method, Response};
use parking_lot::Mutex;
use tokio_rustls::rustls::ClientConfig;

use crate::remotes::{Endpoint, definition, until_ok};

const BUCKET: &str = "photos";
const KEYS: [&str; 6] = ["a", "b", "c", "d", "e", "f"];
/// Only `ListObjectsV2` shows this key.
const HALF_HIDDEN: &str = "half";
/// No listing shows this key.
const HIDDEN: &str = "hidden";

#[derive(Default)]
struct Faults {
    /// The source's address leads to the other server.
    is_replaced: bool,
    is_lossy: bool,
    /// Every `GET` whose path ends like this fails.
    failing_path: Option<String>,
    /// Each of these keys is missing from one listing of versions.
    omissions: Vec<&'static str>,
    /// No listing of versions shows these IDs.
    hidden_versions: Vec<String>,
    /// An earlier response, which `ListObjectsV2` keeps giving.
    stale_objects: Option<Bytes>,
    /// The most entries in a page, if that is not 1,000.
    page_size: Option<usize>,
    /// The date that listings give to every entry.
    listed_date: Option<&'static str>,
}

#[derive(Clone)]
struct Source {
    real: Endpoint,
    other: Endpoint,
    faults: Arc<Mutex<Faults>>,
}

impl Network for Source {
    fn connect(&self, _: &Origin, _: Option<Arc<ClientConfig>>, _: Limits) -> Box<dyn Transport> {
        Box::new(self.clone())
    }
}

impl Transport for Source {
    fn send(&self, request: http::Request<Bytes>) -> BoxFuture<'_, Result<Response<Body>, Error>> {
        Box::pin(async move {
            let delay = Duration::from_millis(1 + self.real.random_below(30));
            tokio::time::sleep(delay).await;
            if self.faults.lock().is_lossy && self.real.random_below(5) == 0 {
                return Err(Error::TimedOut(delay));
            }
            let failing_path = self.faults.lock().failing_path.clone();
            if request.method() == Method::GET && failing_path.is_some_and(|path| request.uri().path().ends_with(&path)) {
                return Err(Error::TimedOut(delay));
            }
            let server = if self.faults.lock().is_replaced { &self.other } else { &self.real };
            let page_size = self.faults.lock().page_size;
            let mut response = match page_size.and_then(|size| with_page_size(&request, size)) {
                Some(request) => Response::new(server.call(request).await.unwrap()),
                None => server.serve(request).await,
            };
            response.headers_mut().remove("server");
            let pieces = |body: Bytes| futures::stream::iter((!body.is_empty()).then_some(Ok(body)));
            Ok(response.map(|body| Body::new(pieces(self.distort(body)))))
        })
    }
}

impl Source {
    fn distort(&self, body: Bytes) -> Bytes {
        let Ok(mut page) = xml::parse(&body, "ListVersionsResult").or_else(|_| xml::parse(&body, "ListBucketResult")) else {
            return body;
        };
        let mut omitted = vec![HIDDEN];
        if page.name == "ListVersionsResult" {
            omitted.push(HALF_HIDDEN);
            omitted.extend((self.real.random_below(4) == 0).then(|| self.faults.lock().omissions.pop()).flatten());
        }
        page.children.retain(|entry| entry.child_text("Key").is_none_or(|key| !omitted.contains(&key)));
        let faults = self.faults.lock();
        page.children.retain(|entry| !faults.hidden_versions.iter().any(|id| entry.child_text("VersionId") == Some(id.as_str())));
        if page.name == "ListBucketResult"
            && let Some(stale) = &faults.stale_objects
        {
            return stale.clone();
        }
        if let Some(date) = faults.listed_date {
            for field in page.children.iter_mut().flat_map(|entry| &mut entry.children) {
                if field.name == "LastModified" {
                    *field = leaf("LastModified", date);
                }
            }
        }
        page.children.sort_by_key(|entry| entry.name != "DeleteMarker");
        page.to_document()
    }
}

/// Rewrites a request for a full page of the whole bucket.
fn with_page_size(request: &http::Request<Bytes>, size: usize) -> Option<Request> {
    let parameter = |name: &str| {
        let value = request.uri().query()?.split('&').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='))?;
        Some(decode_query(value).unwrap().into_owned())
    };
    let is_full = parameter("max-keys")? == "1000" && parameter("prefix").unwrap_or_default().is_empty();
    let kind = if parameter("list-type").is_some() { ListingKind::Objects } else { ListingKind::Versions };
    let after = parameter("continuation-token").or_else(|| parameter("key-marker"));
    is_full.then(|| kind.request(BUCKET, ListingQuery { after: after.as_deref(), ..ListingQuery::default() }, size))
}

/// A store that can import from a source with an empty bucket.
struct World {
    environment: Environment,
    source: Source,
    store: Arc<Store>,
    imports: Arc<Imports>,
    /// The store without the import's interception.
    copy: Endpoint,
    client: Endpoint,
}

impl World {
    async fn new(seed: u64, is_versioned: bool) -> Self {
        let environment = environment(&SimDisk::new(seed), Arc::new(SimClock::new()), seed);
        let store = TestStore::with_root(environment.clock.clone(), environment.random.clone(), StoreFormat::CURRENT).await.store;
        Self::with_databases(environment, Databases::new(&store, []), is_versioned).await
    }

    /// New buckets go to the last database.
    async fn with_databases(environment: Environment, databases: Databases, is_versioned: bool) -> Self {
        let start = async || {
            TestStore::with_root(environment.clock.clone(), environment.random.clone(), StoreFormat::CURRENT).await.store
        };
        let real = Endpoint::new(start().await, &environment);
        let other = Endpoint::new(start().await, &environment);
        let source = Source { real, other, faults: Arc::default() };
        let store = databases.first().clone();
        let objects: Arc<dyn ObjectStore> = match databases.additional().len() {
            0 => store.clone(),
            last => ShardedStore::new(databases.clone(), vec![last]),
        };
        let remotes = Remotes::new(objects.clone(), databases, &environment, Arc::new(source.clone()), None);
        let imports = Imports::start(remotes.clone());
        store.jobs().set_paused(Author::TEST, "import", false).await.unwrap();
        let copy = Endpoint::new(objects, &environment);
        let client = Endpoint::new(imports.serving(), &environment);
        if is_versioned {
            source.real.create_versioned(BUCKET).await;
        } else {
            source.real.call(Request::bucket(Method::PUT, BUCKET)).await.unwrap();
        }
        remotes.add(Author::TEST, "far", definition(), false).await.unwrap();
        Self { environment, source, store, imports, copy, client }
    }

    async fn start_import(&self, bytes_per_second: Option<u64>) -> BucketId {
        let to = ImportTarget { remote: "far".into(), name: BUCKET.parse().unwrap(), tenant: TenantId::DEFAULT, owner: ACCOUNT };
        self.imports.start_import(Author::TEST, &to, StartOptions { bytes_per_second, ignores_etags: false }).await.unwrap();
        self.store.bucket(TenantId::DEFAULT, BUCKET).await.unwrap().unwrap().id
    }
}

/// The key, the ID and the ETag of each version and delete marker, newest first.
async fn versions(store: &Endpoint) -> Vec<(String, Option<String>, Option<String>)> {
    let page = store.call(ListingKind::Versions.request(BUCKET, ListingQuery::default(), 1000)).await.unwrap();
    let page = ListingPage::read(&xml::parse(&page, ListingKind::Versions.root()).unwrap()).unwrap();
    page.entries.into_iter().map(|entry| (entry.key, entry.version, entry.etag)).collect()
}

async fn write(store: &Endpoint, key: &str, deletes: bool) {
    // Listings have dates in whole seconds, and only those order a delete marker among versions.
    tokio::time::sleep(Duration::from_millis(1100)).await;
    let body = Bytes::from(store.random_below(u64::MAX).to_string());
    let request =
        if deletes { Request::object(Method::DELETE, BUCKET, key) } else { Request::object(Method::PUT, BUCKET, key).body(body) };
    store.call(request).await.unwrap();
}

async fn write_randomly(store: &Endpoint, count: usize) {
    for _ in 0..count {
        // The first key always stays, so the source is never empty.
        let index = store.random_below(KEYS.len() as u64) as usize;
        write(store, KEYS[index], index > 0 && store.random_below(4) == 0).await;
    }
}

/// I4, I7: fails when a version that the copy had disappears, although the source still has it.
async fn watch(seed: u64, copy: &Endpoint, source: &Endpoint) {
    let mut copied = Vec::new();
    loop {
        let now = versions(copy).await;
        let original = versions(source).await;
        let lost = copied.iter().find(|version| original.contains(version) && !now.contains(version));
        assert!(lost.is_none(), "seed {seed}: the import deleted {lost:?}");
        copied = now;
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
}

/// Requests a pass, and returns the state after it, as `import wait` does.
async fn wait(seed: u64, imports: &Imports, id: BucketId) -> api::Import {
    until_ok(seed, "requesting a pass", async || imports.request_pass(Author::TEST, id).await).await;
    let status = async || {
        let status = imports.status(id).await.unwrap();
        if status.up_to_date { Ok(status) } else { Err(status) }
    };
    until_ok(seed, "a pass", status).await
}

/// Leads the remote to another server for a while. The import must stop.
async fn replace_source(seed: u64, source: &Source, imports: &Imports, id: BucketId) {
    source.faults.lock().is_replaced = true;
    let is_stopped = async || {
        let refusal = imports.request_pass(Author::TEST, id).await.err().map(|error| error.to_string());
        tokio::time::sleep(Duration::from_secs(10)).await;
        let error = refusal.or(imports.status(id).await.unwrap().error).unwrap_or_default();
        error.contains("another server").then_some(()).ok_or(error)
    };
    until_ok(seed, "stopping at another server", is_stopped).await;
    assert!(!imports.status(id).await.unwrap().source_can_be_turned_off, "seed {seed}");
    tokio::time::sleep(Duration::from_secs(20)).await;
    source.faults.lock().is_replaced = false;
}

async fn run(seed: u64) {
    let world = World::new(seed, seed.is_multiple_of(2)).await;
    let World { source, imports, copy, client, .. } = &world;
    let real = &source.real;
    let chance = || real.random_below(2) == 0;

    for key in [KEYS[0], HALF_HIDDEN, HIDDEN] {
        write(real, key, false).await;
    }
    write_randomly(real, 10).await;
    source.other.create_versioned(BUCKET).await;
    write_randomly(&source.other, 3).await;
    let id = world.start_import(None).await;

    let scenario = async {
        let mut omissions = Vec::new();
        for key in KEYS {
            if chance() {
                omissions.push(key);
            }
        }
        // Only these keys may need an administrator.
        let mut suspect: BTreeSet<&str> = omissions.iter().copied().chain([HALF_HIDDEN, HIDDEN]).collect();
        *source.faults.lock() = Faults { is_lossy: true, omissions: omissions.clone(), ..Faults::default() };
        write_randomly(real, 6).await;
        if chance() {
            replace_source(seed, source, imports, id).await;
        }
        assert!(!wait(seed, imports, id).await.source_can_be_turned_off, "seed {seed}: complete before the switch");
        write_randomly(real, 4).await;
        source.faults.lock().omissions = omissions;
        until_ok(seed, "the switch", async || imports.switch(Author::TEST, id).await).await;
        let is_served = chance() && client.call(Request::object(Method::GET, BUCKET, HIDDEN)).await.is_ok();
        if chance() {
            replace_source(seed, source, imports, id).await;
        }
        if chance() {
            suspect.insert("late");
            write(real, "late", false).await;
        }

        let mut accepted = BTreeSet::new();
        for round in 0.. {
            if wait(seed, imports, id).await.source_can_be_turned_off {
                break;
            }
            assert!(round < 12, "seed {seed}: the import does not end: {:?}", imports.reported_keys(id, None, 100).await);
            if round == 2 {
                *source.faults.lock() = Faults::default();
            }
            let reported = imports.reported_keys(id, None, 100).await.unwrap().items;
            for key in reported.into_iter().filter(|key| round > 4 && !key.accepted) {
                assert!(suspect.contains(&*key.key), "seed {seed}: {key:?} is reported without a cause");
                imports.accept(id, Some(&key.key)).await.unwrap();
                accepted.insert(key.key);
            }
        }

        // I6: the source can be turned off, so the copy has everything that was not named or declared invisible.
        let mut original = real.history(BUCKET).await;
        let mut imported = client.history(BUCKET).await;
        for key in [Some(HALF_HIDDEN), is_served.then_some(HIDDEN)].into_iter().flatten() {
            assert_eq!(imported.get(key), original.get(key), "seed {seed}: {key} has vanished");
        }
        for history in [&mut original, &mut imported] {
            history.retain(|key, _| key != HIDDEN && !accepted.contains(key));
        }
        assert_eq!(imported, original, "seed {seed}: success was reported, but the copy differs");
    };
    tokio::select! {
        biased;
        () = Box::pin(scenario) => {}
        () = watch(seed, copy, real) => {}
    }
}

#[test]
fn no_faulty_source_causes_a_false_success_or_loses_the_copy() {
    for seed in cairn_testkit::seeds::range(12, 400) {
        simulate(Box::pin(run(seed)));
    }
}

/// I6: SeaweedFS can keep listing an object from before versioning. That is harmless only if a GET agrees with the versions.
#[test]
fn a_stale_listing_is_accepted_only_if_a_get_confirms_the_versions() {
    simulate(Box::pin(async {
        let world = World::new(0, false).await;
        let real = &world.source.real;
        // Whether each write after the first deletes. The listing of versions lacks the last one of the last two keys.
        let histories: [(&str, &[bool]); 4] =
            [("deleted", &[true]), ("overwritten", &[false]), ("revived", &[true, false]), ("rewritten", &[false, false])];
        for (key, _) in histories {
            write(real, key, false).await;
        }
        let stale = real.call(ListingKind::Objects.request(BUCKET, ListingQuery::default(), 1000)).await.unwrap();
        let enabled = node("VersioningConfiguration", [leaf("Status", "Enabled")]);
        real.call(Request::bucket(Method::PUT, BUCKET).subresource("versioning").document(&enabled)).await.unwrap();
        for (key, writes) in histories {
            for &deletes in writes {
                write(real, key, deletes).await;
            }
        }
        let all = versions(real).await;
        let contradicted = ["revived", "rewritten"];
        let newest = |key: &str| all.iter().find(|version| version.0 == key).unwrap().1.clone().unwrap();
        let hidden_versions = contradicted.map(newest).into();
        *world.source.faults.lock() = Faults { hidden_versions, stale_objects: Some(stale), ..Faults::default() };

        let id = world.start_import(None).await;
        for is_switched in [false, true] {
            if is_switched {
                world.imports.switch(Author::TEST, id).await.unwrap();
            }
            let status = wait(0, &world.imports, id).await;
            assert_eq!((status.last_pass.unwrap().failed_keys, status.source_can_be_turned_off), (2, false), "{status:?}");
            // A pass that retries a key clears its failure until the check.
            let is_reported = async || {
                let reported = world.imports.reported_keys(id, None, 100).await.unwrap().items;
                reported.iter().map(|key| key.key.as_str()).eq(contradicted).then_some(()).ok_or(reported)
            };
            until_ok(0, "reporting the contradictions", is_reported).await;
        }
    }));
}
