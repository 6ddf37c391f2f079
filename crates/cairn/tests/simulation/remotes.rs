//! Imports a bucket from an in-memory remote, and replicates it back, over a network that delays and loses requests.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_disk::Environment;
use cairn_http::{Body, Error, Limits, Origin};
use cairn_remote::{Definition, ImportTarget, Imports, Network, Remotes, StartOptions, Transport};
use cairn_s3::body::Inbound;
use cairn_s3::{Config, GatewayParts, S3Service};
use cairn_s3_wire::client::{ErrorResponse, ListingKind, ListingPage, ListingQuery, Request, Signer};
use cairn_s3_wire::xml::{self, leaf, node};
use cairn_store::Databases;
use cairn_store::api::{Author, ObjectStore};
use cairn_testkit::polling::Wait;
use cairn_testkit::sim_disk::SimDisk;
use cairn_testkit::sim_environment::{SimClock, environment, simulate};
use cairn_testkit::test_store::{ACCOUNT, ROOT, SECRET, TestStore};
use cairn_types::records::{RemoteGrant, RemoteService};
use cairn_types::{BucketId, StoreFormat, TenantId};
use futures::future::BoxFuture;
use http::{Method, Response};
use http_body_util::BodyExt as _;
use tokio_rustls::rustls::ClientConfig;

pub const REGION: &str = "us-east-1";
const KEYS: [&str; 5] = ["a", "a/b", "a b+%", "dir//é", "z"];
/// The network loses one in this many requests.
const LOSS_PERIOD: u64 = 12;

/// An S3 service in this process. As a [`Network`], it is the server behind every address.
#[derive(Clone)]
pub struct Endpoint {
    service: S3Service,
    environment: Environment,
}

impl Network for Endpoint {
    fn connect(&self, _: &Origin, _: Option<Arc<ClientConfig>>, _: Limits) -> Box<dyn Transport> {
        Box::new(self.clone())
    }
}

impl Transport for Endpoint {
    fn send(&self, request: http::Request<Bytes>) -> BoxFuture<'_, Result<Response<Body>, Error>> {
        Box::pin(async move {
            let delay = Duration::from_millis(self.random_below(50));
            tokio::time::sleep(delay).await;
            if self.random_below(LOSS_PERIOD) == 0 {
                return Err(Error::TimedOut(delay));
            }
            let pieces = |body: Bytes| futures::stream::iter((!body.is_empty()).then_some(Ok(body)));
            Ok(self.serve(request).await.map(|body| Body::new(pieces(body))))
        })
    }
}

impl Endpoint {
    pub fn new(store: Arc<dyn ObjectStore>, environment: &Environment) -> Self {
        let service =
            S3Service::new(store, Config::default(), environment.clock.clone(), &*environment.random, GatewayParts::NONE);
        Self { service, environment: environment.clone() }
    }

    pub fn random_below(&self, bound: u64) -> u64 {
        self.environment.random.next_u64() % bound
    }

    pub async fn serve(&self, request: http::Request<Bytes>) -> Response<Bytes> {
        let request = request.map(|body| Inbound::from_memory((!body.is_empty()).then_some(body)));
        let (head, body) = Box::pin(self.service.call(None, request)).await.into_parts();
        Response::from_parts(head, body.collect().await.unwrap().to_bytes())
    }

    /// Sends a client's request, which no fault affects.
    pub async fn call(&self, request: Request) -> Result<Bytes, ErrorResponse> {
        self.call_as(ROOT, request).await
    }

    /// The same with another access key that has [`SECRET`].
    pub async fn call_as(&self, access_key_id: &str, request: Request) -> Result<Bytes, ErrorResponse> {
        let now = self.environment.clock.wall().as_secs();
        let signer = Signer { access_key_id, secret: SECRET.as_bytes(), region: REGION, host: "s3", now };
        let (head, body) = self.serve(request.sign(&signer).unwrap()).await.into_parts();
        if head.status.is_success() { Ok(body) } else { Err(ErrorResponse::read(head.status, &head.headers, &body)) }
    }

    pub async fn create_versioned(&self, bucket: &str) {
        self.call(Request::bucket(Method::PUT, bucket)).await.unwrap();
        let enabled = node("VersioningConfiguration", [leaf("Status", "Enabled")]);
        self.call(Request::bucket(Method::PUT, bucket).subresource("versioning").document(&enabled)).await.unwrap();
    }

    async fn write_randomly(&self, bucket: &str) {
        for _ in 0..12 {
            let key = KEYS[self.random_below(KEYS.len() as u64) as usize];
            let request = if self.random_below(5) == 0 {
                Request::object(Method::DELETE, bucket, key)
            } else {
                // The largest bodies are stored in chunks, and hashed by the executor.
                let mut body = vec![0; [0, 100, 70_000][self.random_below(3) as usize]];
                self.environment.random.fill(&mut body);
                Request::object(Method::PUT, bucket, key).body(body.into())
            };
            self.call(request).await.unwrap();
        }
    }

    /// The versions of each key, newest first. A delete marker has no data.
    pub async fn history(&self, bucket: &str) -> BTreeMap<String, Vec<Option<Bytes>>> {
        let page = self.call(ListingKind::Versions.request(bucket, ListingQuery::default(), 1000)).await.unwrap();
        let mut history = BTreeMap::<_, Vec<_>>::new();
        for entry in ListingPage::read(&xml::parse(&page, ListingKind::Versions.root()).unwrap()).unwrap().entries {
            let get = Request::object(Method::GET, bucket, &entry.key).query("versionId", entry.version.as_deref());
            let data = if entry.is_marker() { None } else { Some(self.call(get).await.unwrap()) };
            history.entry(entry.key).or_default().push(data);
        }
        history
    }

    /// Each key's current data, and the data of all its versions in order. The number of delete markers can differ.
    async fn contents(&self, bucket: &str) -> Vec<(String, Option<Bytes>, Vec<Bytes>)> {
        let history = self.history(bucket).await.into_iter().filter(|(_, versions)| versions.iter().any(Option::is_some));
        history.map(|(key, versions)| (key, versions[0].clone(), versions.into_iter().flatten().collect())).collect()
    }
}

/// Repeats an attempt until it succeeds, for up to ten simulated minutes.
pub async fn until_ok<T, E: Debug>(seed: u64, what: &str, attempt: impl AsyncFn() -> Result<T, E>) -> T {
    let wait = Wait::up_to(Duration::from_secs(600)).every(Duration::from_secs(1));
    wait.until(&format!("seed {seed}: {what}"), async || attempt().await.map_err(|error| format!("{error:?}"))).await
}

pub fn definition() -> Definition {
    Definition {
        service: RemoteService::S3 { url: "http://far".into(), region: REGION.into(), access_key_id: ROOT.into() },
        ca: None,
        secret: SECRET.to_owned(),
        grants: vec![RemoteGrant { tenant: None, bucket: Some("replica".to_owned()) }],
        backlog_max: 1000,
        omits_tags: false,
    }
}

pub fn replicate_to(bucket: &str) -> Request {
    let enabled = || leaf("Status", "Enabled");
    let rule = [
        enabled(),
        node("Filter", []),
        node("DeleteMarkerReplication", [enabled()]),
        node("ExistingObjectReplication", [enabled()]),
        node("Destination", [leaf("Bucket", bucket)]),
    ];
    let document = node("ReplicationConfiguration", [leaf("Role", "far"), node("Rule", rule)]);
    Request::bucket(Method::PUT, "photos").subresource("replication").document(&document)
}

async fn run(seed: u64) {
    let environment = environment(&SimDisk::new(seed), Arc::new(SimClock::new()), seed);
    let start = || TestStore::with_root(environment.clock.clone(), environment.random.clone(), StoreFormat::CURRENT);
    let store = start().await.store;
    let far = Endpoint::new(start().await.store, &environment);
    let remotes = Remotes::new(store.clone(), Databases::new(&store, []), &environment, Arc::new(far.clone()), None);
    let imports = Imports::start(remotes.clone());
    // The import job waits until the store has read which jobs are paused, and this store does not poll.
    store.jobs().set_paused(Author::TEST, "import", false).await.unwrap();
    remotes.start_delivery(REGION);
    let near = Endpoint::new(imports.serving(), &environment);
    until_ok(seed, "adding the remote", async || remotes.add(Author::TEST, "far", definition(), false).await).await;

    far.create_versioned("photos").await;
    far.write_randomly("photos").await;
    let to = ImportTarget { remote: "far".into(), name: "photos".parse().unwrap(), tenant: TenantId::DEFAULT, owner: ACCOUNT };
    let options = StartOptions { bytes_per_second: None, ignores_etags: false };
    until_ok(seed, "starting the import", async || imports.start_import(Author::TEST, &to, options).await).await;
    let id: BucketId = store.bucket(TenantId::DEFAULT, "photos").await.unwrap().unwrap().id;
    far.write_randomly("photos").await;
    until_ok(seed, "the switch", async || imports.switch(Author::TEST, id).await).await;
    let is_imported = async || {
        let status = imports.status(id).await.unwrap();
        status.source_can_be_turned_off.then_some(()).ok_or(status)
    };
    until_ok(seed, "the import", is_imported).await;
    assert!(near.history("photos").await == far.history("photos").await, "seed {seed}: the imported versions differ");

    far.create_versioned("replica").await;
    let refusal = near.call(replicate_to("photos")).await.unwrap_err();
    assert!(refusal.message.contains("may not replicate to photos"), "seed {seed}: N6: {refusal:?}");
    until_ok(seed, "configuring replication", async || near.call(replicate_to("replica")).await).await;
    let is_replicated = async || {
        if far.contents("replica").await == near.contents("photos").await {
            return Ok(());
        }
        Err(remotes.queues((0, 0), 1).await.unwrap().0.pop().map(|queue| queue.record))
    };
    near.write_randomly("photos").await;
    until_ok(seed, "replication", is_replicated).await;
}

#[test]
fn bucket_is_imported_and_replicated_over_a_lossy_network() {
    for seed in cairn_testkit::seeds::range(3, 200) {
        simulate(Box::pin(run(seed)));
    }
}
