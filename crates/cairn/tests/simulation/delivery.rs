//! Sends a bucket's changes to a webhook and to a replica that reject keys, time out after success, lose data and are replaced.
//!
//! Each version has its own size. So the oracle can tell versions apart in listings and events, without Cairn's records.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use cairn_admin_api::{DifferenceKind, VerifyReplica};
use cairn_http::{Body, Error, Limits, Origin};
use cairn_remote::{Definition, Network, Remotes, Resolution, Selection, Transport};
use cairn_s3_wire::client::{ListingKind, ListingPage, ListingQuery, Request};
use cairn_s3_wire::xml::{self, leaf, node};
use cairn_store::Databases;
use cairn_store::api::{Author, Bucket, ObjectStore as _};
use cairn_testkit::sim_disk::SimDisk;
use cairn_testkit::sim_environment::{SimClock, environment, simulate};
use cairn_testkit::test_store::TestStore;
use cairn_types::records::{RemoteGrant, RemoteService};
use cairn_types::{StoreFormat, TenantId};
use futures::future::BoxFuture;
use http::{Method, Response, StatusCode};
use parking_lot::Mutex;
use serde_json::Value;
use tokio_rustls::rustls::ClientConfig;

use crate::remotes::{Endpoint, REGION, definition, replicate_to, until_ok};

/// The start of the keys that both destinations reject at first.
const DENIED: &str = "denied";
const KEYS: [&str; 8] = ["a", "a/b", "folder/", "m", "z", "denied/1", "denied/2", "denied/3"];
/// One in this many requests is lost, and one in this many responses.
const LOSS_PERIOD: u64 = 30;

/// The changes of each key, oldest first: the size of a version, or `None` for a delete marker.
type History = BTreeMap<String, Vec<Option<u64>>>;

/// The same, with the sequencer or the version ID of each change.
pub type Rows = BTreeMap<String, Vec<(String, Option<u64>)>>;

/// Both destinations, and the network in front of them.
struct Far {
    replica: Mutex<Endpoint>,
    /// Each event, when it first arrived.
    events: Mutex<Rows>,
    denies: AtomicBool,
    is_down: AtomicBool,
}

#[derive(Clone)]
struct Link(Arc<Far>);

impl Network for Link {
    fn connect(&self, _: &Origin, _: Option<Arc<ClientConfig>>, _: Limits) -> Box<dyn Transport> {
        Box::new(self.clone())
    }
}

impl Transport for Link {
    fn send(&self, request: http::Request<Bytes>) -> BoxFuture<'_, Result<Response<Body>, Error>> {
        Box::pin(async move {
            let response = unreliably(&self.0.replica(), self.0.serve(request)).await?;
            Ok(response.map(|body| Body::new(futures::stream::iter((!body.is_empty()).then_some(Ok(body))))))
        })
    }
}

/// Delays a request, and may lose it or its response.
pub async fn unreliably<T>(random: &Endpoint, serve: impl Future<Output = T>) -> Result<T, Error> {
    let delay = Duration::from_millis(random.random_below(50));
    let fault = random.random_below(LOSS_PERIOD);
    tokio::time::sleep(delay).await;
    if fault == 0 {
        return Err(Error::TimedOut(delay));
    }
    let response = serve.await;
    if fault == 1 { Err(Error::TimedOut(delay)) } else { Ok(response) }
}

pub fn answer(status: StatusCode) -> Response<Bytes> {
    let body = if status == StatusCode::FORBIDDEN { "<Error><Code>AccessDenied</Code></Error>" } else { "" };
    Response::builder().status(status).body(body.into()).unwrap()
}

impl Far {
    fn replica(&self) -> Endpoint {
        self.replica.lock().clone()
    }

    async fn serve(&self, request: http::Request<Bytes>) -> Response<Bytes> {
        let denies = self.denies.load(Ordering::Relaxed);
        let path = request.uri().path();
        // An outage looks like a revoked key, so the status code does not tell it from a rejection.
        if self.is_down.load(Ordering::Relaxed) || (denies && path.contains(DENIED) && !request.method().is_safe()) {
            return answer(StatusCode::FORBIDDEN);
        } else if path != "/events" {
            return self.replica().serve(request).await;
        }
        let message: Value = serde_json::from_slice(request.body()).unwrap();
        let objects: Vec<_> = message["Records"].as_array().into_iter().flatten().map(|record| &record["s3"]["object"]).collect();
        if denies && objects.iter().any(|object| object["key"].as_str().unwrap().starts_with(DENIED)) {
            return answer(StatusCode::BAD_REQUEST);
        }
        for object in objects {
            let mut events = self.events.lock();
            let sequencer = object["sequencer"].as_str().unwrap();
            let arrived = events.entry(object["key"].as_str().unwrap().to_owned()).or_default();
            if arrived.iter().all(|(known, _)| known != sequencer) {
                arrived.push((sequencer.to_owned(), object["size"].as_u64().filter(|size| *size > 0)));
            }
        }
        answer(StatusCode::OK)
    }

    fn announced(&self) -> History {
        self.events.lock().iter().map(|(key, events)| (key.clone(), events.iter().map(|(_, size)| *size).collect())).collect()
    }
}

/// The ID and the size of each key's versions and delete markers, oldest first.
pub async fn listing(endpoint: &Endpoint, bucket: &str) -> Rows {
    let page = endpoint.call(ListingKind::Versions.request(bucket, ListingQuery::default(), 1000)).await.unwrap();
    let mut all = BTreeMap::<_, Vec<_>>::new();
    for entry in ListingPage::read(&xml::parse(&page, ListingKind::Versions.root()).unwrap()).unwrap().entries {
        let row = (entry.version.clone().unwrap(), if entry.is_marker() { None } else { entry.size });
        all.entry(entry.key).or_default().insert(0, row);
    }
    all
}

/// For each key with a version, the sizes in order, and the size of the current object.
fn states(history: &History) -> BTreeMap<&str, (Vec<u64>, Option<u64>)> {
    let states =
        history.iter().map(|(key, rows)| (&**key, (rows.iter().flatten().copied().collect::<Vec<_>>(), rows[rows.len() - 1])));
    states.filter(|(_, (sizes, _))| !sizes.is_empty()).collect()
}

fn same<T: PartialEq>(found: T, expected: T) -> Result<(), (T, T)> {
    if found == expected { Ok(()) } else { Err((found, expected)) }
}

struct Trial {
    seed: u64,
    near: Endpoint,
    far: Arc<Far>,
    remotes: Arc<Remotes>,
    bucket: Arc<Bucket>,
    /// What the client has written.
    written: Mutex<History>,
}

impl Trial {
    async fn write(&self, key: &str, deletes: bool) {
        let size = (!deletes).then(|| self.written.lock().values().flatten().count() as u64 + 1);
        let request = match size {
            Some(size) => Request::object(Method::PUT, "photos", key).body(vec![7; size as usize].into()),
            None => Request::object(Method::DELETE, "photos", key),
        };
        self.near.call(request).await.unwrap();
        self.written.lock().entry(key.to_owned()).or_default().push(size);
    }

    async fn write_randomly(&self, count: usize) {
        for _ in 0..count {
            self.write(KEYS[self.near.random_below(KEYS.len() as u64) as usize], self.near.random_below(5) == 0).await;
            tokio::time::sleep(Duration::from_millis(self.near.random_below(4).pow(5))).await;
        }
    }

    fn written(&self, is_wanted: impl Fn(&str) -> bool) -> History {
        self.written.lock().clone().into_iter().filter(|(key, _)| is_wanted(key)).collect()
    }

    async fn replicated(&self) -> History {
        let all = listing(&self.far.replica(), "replica").await.into_iter();
        all.map(|(key, rows)| (key, rows.into_iter().map(|(_, size)| size).collect())).collect()
    }

    async fn drain(&self) {
        let is_empty = async || {
            let queues = self.remotes.queues((0, 0), 10).await.unwrap().0;
            queues.into_iter().find(|queue| queue.lag.is_some()).map_or(Ok(()), |queue| Err(Box::new(queue.record)))
        };
        until_ok(self.seed, "emptying the queues", is_empty).await;
    }

    async fn verify(&self) -> BTreeSet<(String, String, DifferenceKind)> {
        let request = VerifyReplica::default();
        let page = until_ok(self.seed, "verify", async || self.remotes.verify(self.bucket.id, request.clone()).await).await;
        page.differences.into_iter().map(|found| (found.key, found.version_id.unwrap_or_default(), found.kind)).collect()
    }

    /// The differences between the listings of both buckets. `absent` is the kind of a version that the replica lacks.
    async fn differences(&self, absent: DifferenceKind) -> BTreeSet<(String, String, DifferenceKind)> {
        let replicated = self.replicated().await;
        let mut all = BTreeSet::new();
        for (key, rows) in listing(&self.near, "photos").await {
            let there = replicated.get(&key).cloned().unwrap_or_default();
            let is_absent = |size: &Option<u64>| size.is_some() && !there.contains(size);
            all.extend(rows.iter().filter(|(_, size)| is_absent(size)).map(|(id, _)| (key.clone(), id.clone(), absent)));
            let (id, current) = &rows[rows.len() - 1];
            if !is_absent(current) && *current != there.last().copied().flatten() {
                all.insert((key, id.clone(), DifferenceKind::Current));
            }
        }
        all
    }

    /// N7: healthy keys arrive in order, through an outage and beside keys that are rejected.
    async fn reject_keys(&self) {
        let seed = self.seed;
        let is_healthy = |key: &str| !key.starts_with(DENIED);
        self.write_randomly(20).await;
        self.far.is_down.store(true, Ordering::Relaxed);
        self.write_randomly(10).await;
        tokio::time::sleep(Duration::from_secs(self.near.random_below(120))).await;
        self.far.is_down.store(false, Ordering::Relaxed);
        self.write_randomly(10).await;
        // A webhook must accept another event before one counts as rejected.
        for _ in 0..10 {
            tokio::time::sleep(Duration::from_secs(3)).await;
            self.write("z", false).await;
        }
        self.drain().await;
        let healthy = self.written(is_healthy);
        assert_eq!(self.far.announced(), healthy, "seed {seed}: events");
        assert_eq!(states(&self.replicated().await), states(&healthy), "seed {seed}: replicas");
        assert_eq!(self.verify().await, self.differences(DifferenceKind::Failed).await, "seed {seed}: failures");

        self.far.denies.store(false, Ordering::Relaxed);
        // The retry of the older versions must leave this one current.
        self.write("denied/1", false).await;
        self.drain().await;
        let all = Selection { tenant: TenantId::DEFAULT, bucket: "photos", remote: None, key: None };
        let held = self.remotes.resolve_events(all, Resolution::Retry).await.unwrap();
        assert!(held > 0, "seed {seed}: no event was set aside");
        self.remotes.compare(&self.bucket, None).await.unwrap();
        self.assert_complete("a retry").await;
        assert_eq!(self.far.announced(), self.written(|_| true), "seed {seed}: events after a retry");
    }

    async fn assert_complete(&self, after: &str) {
        self.drain().await;
        let none = BTreeSet::new();
        assert_eq!(self.differences(DifferenceKind::Missing).await, none, "seed {}: after {after}", self.seed);
        assert_eq!(self.verify().await, none, "seed {}: verify after {after}", self.seed);
    }

    /// Deletes versions and delete markers of the replica, and hides or overwrites objects.
    async fn damage(&self) {
        // The loss of the sample would start a repair.
        let sample =
            self.remotes.queues((0, 0), 10).await.unwrap().0.into_iter().find_map(|queue| queue.record.state.checks.sample);
        let replica = self.far.replica();
        let sample = sample.unwrap().key;
        for (key, rows) in listing(&replica, "replica").await.into_iter().filter(|(key, _)| key != sample.as_str()) {
            let delete = || Request::object(Method::DELETE, "replica", &key);
            let lost = replica.random_below(4);
            for (id, _) in rows.iter().filter(|(_, size)| size.unwrap_or(0) % 4 == lost) {
                replica.call(delete().query("versionId", Some(&**id))).await.unwrap();
            }
            let foreign = Request::object(Method::PUT, "replica", &key).body(vec![1; 999].into());
            if let Some(request) = [delete(), foreign].into_iter().nth(replica.random_below(6) as usize) {
                replica.call(request).await.unwrap();
            }
        }
    }
}

async fn run(seed: u64) {
    let environment = environment(&SimDisk::new(seed), Arc::new(SimClock::new()), seed);
    let start = || TestStore::with_root(environment.clock.clone(), environment.random.clone(), StoreFormat::CURRENT);
    let with_bucket = async |store, bucket: &str| {
        let endpoint = Endpoint::new(store, &environment);
        endpoint.create_versioned(bucket).await;
        endpoint
    };
    let store = start().await.store;
    let replica = Mutex::new(with_bucket(start().await.store, "replica").await);
    let far = Arc::new(Far { replica, events: Mutex::default(), denies: true.into(), is_down: false.into() });
    let remotes = Remotes::new(store.clone(), Databases::new(&store, []), &environment, Arc::new(Link(far.clone())), None);
    let near = with_bucket(store.clone(), "photos").await;
    remotes.start_delivery(REGION);
    let webhook = || Definition {
        service: RemoteService::Webhook { url: "http://hook/events".into(), events_per_request: 1 + seed as u32 % 2 * 4 },
        secret: cairn_remote::new_secret(&*environment.random),
        grants: vec![RemoteGrant { tenant: None, bucket: None }],
        ..definition()
    };
    until_ok(seed, "adding the remote", async || remotes.add(Author::TEST, "far", definition(), false).await).await;
    until_ok(seed, "adding the webhook", async || remotes.add(Author::TEST, "hook", webhook(), false).await).await;
    until_ok(seed, "configuring replication", async || near.call(replicate_to("replica")).await).await;
    let rule = [leaf("Queue", "arn:aws:sqs:::hook"), leaf("Event", "s3:ObjectCreated:*"), leaf("Event", "s3:ObjectRemoved:*")];
    let rules = node("NotificationConfiguration", [node("QueueConfiguration", rule)]);
    near.call(Request::bucket(Method::PUT, "photos").subresource("notification").document(&rules)).await.unwrap();
    let bucket = store.bucket(TenantId::DEFAULT, "photos").await.unwrap().unwrap();
    let trial = Trial { seed, near, far, remotes, bucket, written: Mutex::default() };
    trial.reject_keys().await;

    // N8: a verification finds exactly the damage, and a comparison repairs it.
    tokio::time::sleep(Duration::from_secs(30)).await;
    trial.damage().await;
    assert_eq!(trial.verify().await, trial.differences(DifferenceKind::Missing).await, "seed {seed}: damage");
    trial.remotes.compare(&trial.bucket, None).await.unwrap();
    trial.assert_complete("a comparison").await;

    // N8: an empty server at the same address gets every version, in order and once, without a command.
    tokio::time::sleep(Duration::from_secs(120)).await;
    let replacement = with_bucket(start().await.store, "replica").await;
    *trial.far.replica.lock() = replacement;
    trial.write_randomly(seed as usize % 3 * 4).await;
    let written = trial.written(|_| true);
    let has_all = async || same(format!("{:?}", states(&trial.replicated().await)), format!("{:?}", states(&written)));
    until_ok(seed, "filling a new destination", has_all).await;
    trial.assert_complete("a replacement").await;
}

#[test]
fn healthy_keys_arrive_in_order_and_verify_finds_exactly_the_differences() {
    for seed in cairn_testkit::seeds::range(6, 300) {
        simulate(Box::pin(run(seed)));
    }
}
