//! Runs the commands `replication verify` and `replication wait` while a client keeps writing, against a destination that alters
//! bytes and drops locks. Like MinIO, it gives a replica no default retention.
//!
//! Each version has its own size. So the oracle knows every count from what it has written and damaged, without Cairn's records.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use cairn_admin_api::{DifferenceKind, LockReplicas, VerifiedPage, VerifyReplica};
use cairn_admin_client::ClientResult;
use cairn_admin_client::commands::replication::VerificationReport;
use cairn_admin_client::commands::replication::waiting::{self, Backlog, Replicated};
use cairn_admin_client::output::Output;
use cairn_http::{Body, Error, Limits, Origin};
use cairn_remote::{Network, RemoteError, Remotes, Transport};
use cairn_s3_wire::client::{ListingKind, Request, header};
use cairn_s3_wire::xml::{self, leaf, node};
use cairn_store::Databases;
use cairn_store::api::{Author, Bucket, ObjectStore as _};
use cairn_testkit::sim_disk::SimDisk;
use cairn_testkit::sim_environment::{SimClock, environment, simulate};
use cairn_testkit::test_store::TestStore;
use cairn_types::{StoreFormat, TenantId};
use futures::StreamExt as _;
use futures::future::BoxFuture;
use http::{Method, Response, StatusCode};
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};
use tokio_rustls::rustls::ClientConfig;

use crate::delivery::{answer, listing, unreliably};
use crate::remotes::{Endpoint, REGION, definition, replicate_to, until_ok};

/// The destination sends a body in pieces of this size, with a pause after each. So a larger one takes several steps to read.
const PIECE_BYTES: usize = 16 << 10;
const PIECE_PAUSE: Duration = Duration::from_secs(5);
/// The time between two writes. With the first, the queue is never empty.
const BUSY: Duration = Duration::from_millis(60);
const CALM: Duration = Duration::from_millis(900);
const COMMAND_TIME_MAX: Duration = Duration::from_secs(120);
const RECEIVED: u64 = 3;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Alteration {
    Bytes,
    BytesAndEtag,
}

/// The destination.
#[derive(Clone)]
struct Far(Arc<FarState>);

struct FarState {
    store: Endpoint,
    /// Whether its ETags are unrelated to the data, as those of encrypted objects can be.
    has_opaque_etags: bool,
    hides_default_retention: AtomicBool,
    /// While set, the key `stuck` cannot be written.
    is_stuck: AtomicBool,
    /// By the replica's ID.
    altered: Mutex<BTreeMap<String, Alteration>>,
}

impl Network for Far {
    fn connect(&self, _: &Origin, _: Option<Arc<ClientConfig>>, _: Limits) -> Box<dyn Transport> {
        Box::new(self.clone())
    }
}

impl Transport for Far {
    fn send(&self, request: http::Request<Bytes>) -> BoxFuture<'_, Result<Response<Body>, Error>> {
        Box::pin(async move {
            let pause = if request.uri().path().ends_with("/large") { PIECE_PAUSE } else { Duration::ZERO };
            Ok(unreliably(&self.0.store, self.0.serve(request)).await?.map(|body| {
                let pieces: Vec<Bytes> = body.chunks(PIECE_BYTES).map(|piece| body.slice_ref(piece)).collect();
                Body::new(futures::stream::iter(pieces).then(move |piece| async move {
                    sleep(pause).await;
                    Ok(piece)
                }))
            }))
        })
    }
}

impl FarState {
    /// The ETag that a replica shows in place of its MD5.
    fn etag(&self, id: &str) -> Option<String> {
        let is_altered = self.altered.lock().get(id) == Some(&Alteration::BytesAndEtag);
        if self.has_opaque_etags { Some(format!("{id}:{is_altered}")) } else { is_altered.then(|| "0".repeat(32)) }
    }

    async fn serve(&self, request: http::Request<Bytes>) -> Response<Bytes> {
        if request.uri().query().is_some_and(|query| query.starts_with("object-lock")) {
            if self.hides_default_retention.load(Ordering::Relaxed) {
                return answer(StatusCode::FORBIDDEN);
            }
            let rule = node("Rule", [node("DefaultRetention", [leaf("Mode", "GOVERNANCE"), leaf("Days", 30)])]);
            return Response::new(node("ObjectLockConfiguration", [leaf("ObjectLockEnabled", "Enabled"), rule]).to_document());
        } else if self.is_stuck.load(Ordering::Relaxed) && request.uri().path().ends_with("/stuck") && !request.method().is_safe()
        {
            return answer(StatusCode::SERVICE_UNAVAILABLE);
        }
        let (mut head, mut body) = self.store.serve(request).await.into_parts();
        head.headers.insert("server", "MinIO".parse().unwrap());
        if head.headers.contains_key("etag")
            && let Some(id) = header(&head.headers, "x-amz-version-id").map(str::to_owned)
        {
            if let Some(etag) = self.etag(&id) {
                head.headers.insert("etag", etag.parse().unwrap());
            }
            if self.altered.lock().contains_key(&id) && !body.is_empty() {
                body = [&body[..body.len() - 1], &[0]].concat().into();
            }
        } else if let Ok(mut root) = xml::parse(&body, ListingKind::Versions.root()) {
            for version in root.children.iter_mut().filter(|child| child.name == "Version") {
                if let Some(etag) = self.etag(version.child_text("VersionId").unwrap()) {
                    version.children.iter_mut().find(|child| child.name == "ETag").unwrap().text = etag;
                }
            }
            body = root.to_document();
        }
        Response::from_parts(head, body)
    }
}

/// A version on either side.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Listed {
    size: u64,
    key: String,
    id: String,
}

impl Listed {
    fn retention(&self, method: Method) -> Request {
        Request::object(method, "replica", &self.key).subresource("retention").query("versionId", &*self.id)
    }
}

async fn versions(endpoint: &Endpoint, bucket: &str) -> Vec<Listed> {
    let mut all = Vec::new();
    for (key, rows) in listing(endpoint, bucket).await {
        all.extend(rows.into_iter().filter_map(|(id, size)| Some(Listed { size: size?, key: key.clone(), id })));
    }
    all
}

struct Trial {
    seed: u64,
    near: Endpoint,
    far: Arc<FarState>,
    remotes: Arc<Remotes>,
    bucket: Arc<Bucket>,
    /// The sizes of the bucket's own versions. It is locked during a write.
    written: tokio::sync::Mutex<BTreeSet<u64>>,
    /// Those from before the running command.
    earlier: Mutex<Option<BTreeSet<u64>>>,
}

impl Replicated for Trial {
    async fn backlog(&self) -> ClientResult<Backlog> {
        let written = self.written.lock().await;
        self.earlier.lock().get_or_insert_with(|| written.clone());
        let queue = self.remotes.queues((0, 0), 1).await.unwrap().0.remove(0);
        let state = queue.record.state;
        let lag_seconds = queue.lag.map(|lag| lag.as_secs());
        Ok(Backlog {
            position: Some(queue.position),
            lag_seconds,
            dropped: state.dropped,
            failed: state.failed,
            activity: String::new(),
        })
    }

    async fn verify(&self, request: VerifyReplica) -> ClientResult<VerifiedPage> {
        let mut repeated = request.clone();
        // The next write is a moment later, and the gateway needs no time to read its sequence number.
        if request.after.is_none() && request.sequence.is_none() {
            *self.earlier.lock() = None;
            repeated.sequence = self.backlog().await?.position.map(|position| position.sequence);
        }
        if let Ok(page) = Box::pin(self.remotes.verify(self.bucket.id, request)).await {
            return Ok(page);
        }
        // A repeated first step keeps the start that the oracle knows.
        let step = async || Box::pin(self.remotes.verify(self.bucket.id, repeated.clone())).await;
        Ok(until_ok(self.seed, "a step of the verification", step).await)
    }

    async fn compare(&self) -> ClientResult<()> {
        self.remotes.compare(&self.bucket, None).await.unwrap();
        Ok(())
    }
}

impl Trial {
    async fn write(&self, key: &str, extra_bytes: u64) -> u64 {
        let mut written = self.written.lock().await;
        sleep(Duration::from_millis(2)).await;
        let size = written.len() as u64 + RECEIVED + 1 + extra_bytes;
        self.near.call(Request::object(Method::PUT, "photos", key).body(vec![7; size as usize].into())).await.unwrap();
        written.insert(size);
        size
    }

    /// Runs a command, which must end, while a client adds keys, and overwrites, deletes and tags two.
    async fn under_traffic<T>(&self, pause: Duration, command: impl Future<Output = T>) -> T {
        let has_ended = AtomicBool::new(false);
        let client = async {
            while !has_ended.load(Ordering::Relaxed) {
                sleep(pause).await;
                let tags = node(
                    "Tagging",
                    [node("TagSet", [node("Tag", [leaf("Key", "k"), leaf("Value", self.near.random_below(999))])])],
                );
                let change = match self.near.random_below(8) {
                    0 => Request::object(Method::DELETE, "photos", "hot"),
                    1 | 2 => Request::object(Method::PUT, "photos", "tagged").subresource("tagging").document(&tags),
                    choice => {
                        let key = if choice == 3 { "hot".to_owned() } else { format!("log/{}", self.near.random_below(999)) };
                        self.write(&key, 0).await;
                        continue;
                    }
                };
                self.near.call(change).await.unwrap();
            }
        };
        let command = async {
            let result = timeout(COMMAND_TIME_MAX, command).await;
            has_ended.store(true, Ordering::Relaxed);
            result.unwrap_or_else(|_| panic!("seed {}: N11: the command does not end", self.seed))
        };
        tokio::join!(biased; command, client).0
    }

    async fn settle(&self) {
        waiting::drain(self, Output::Json).await.unwrap();
    }

    /// Returns a report, the sizes of the versions that it must cover, and the size and the kind of each difference.
    async fn judged(&self, report: VerificationReport) -> (VerificationReport, BTreeSet<u64>, BTreeSet<(u64, DifferenceKind)>) {
        let earlier = self.earlier.lock().take().unwrap();
        let sizes: BTreeMap<String, u64> =
            versions(&self.near, "photos").await.into_iter().map(|one| (one.id, one.size)).collect();
        let size = |id: Option<&String>| id.and_then(|id| sizes.get(id)).copied().unwrap_or(0);
        let found: BTreeSet<_> = report.differences.iter().map(|one| (size(one.version_id.as_ref()), one.kind)).collect();
        assert_eq!(found.len(), report.differences.len(), "seed {}: a difference is repeated: {report:?}", self.seed);
        (report, earlier, found)
    }

    async fn run_verify(
        &self,
        pause: Duration,
        read_per_million: Option<u32>,
    ) -> (VerificationReport, BTreeSet<u64>, BTreeSet<(u64, DifferenceKind)>) {
        let request = VerifyReplica { read_per_million, ..VerifyReplica::default() };
        self.judged(self.under_traffic(pause, Box::pin(waiting::verify(self, Output::Json, request))).await.unwrap()).await
    }

    /// `wait` starts behind a backlog. It must find no difference, and every earlier version must then have an intact replica.
    async fn run_wait(&self) -> (VerificationReport, BTreeSet<u64>) {
        let command = async {
            sleep(Duration::from_secs(1)).await;
            *self.earlier.lock() = None;
            let report = Box::pin(waiting::wait(self, Output::Json, None)).await.unwrap().unwrap();
            (report, versions(&self.far.store, "replica").await)
        };
        let (report, replicas) = self.under_traffic(BUSY, command).await;
        let (report, earlier, found) = self.judged(report).await;
        let intact: BTreeSet<u64> = replicas
            .iter()
            .filter(|replica| !self.far.altered.lock().contains_key(&replica.id))
            .map(|replica| replica.size)
            .collect();
        assert_eq!((found, &earlier - &intact), Default::default(), "seed {}: wait: {report:?}", self.seed);
        (report, earlier)
    }

    /// The replicas without a retention.
    async fn unlocked(&self) -> BTreeSet<Listed> {
        let mut unlocked = BTreeSet::new();
        for replica in versions(&self.far.store, "replica").await {
            let retention = self.far.store.call(replica.retention(Method::GET)).await.unwrap_or_default();
            if !String::from_utf8_lossy(&retention).contains("GOVERNANCE") {
                unlocked.insert(replica);
            }
        }
        unlocked
    }

    /// Alters some replicas, and takes the retention from others. Returns the alterations by size.
    async fn damage(&self) -> BTreeMap<u64, Alteration> {
        let mut altered = BTreeMap::new();
        let shift = self.near.random_below(4);
        for replica in versions(&self.far.store, "replica").await.into_iter().filter(|one| one.key.starts_with("cold/")) {
            let choice = (replica.size + shift) % 4;
            if let Some(alteration) = [Alteration::Bytes, Alteration::BytesAndEtag].get(choice as usize) {
                altered.insert(replica.size, *alteration);
                self.far.altered.lock().insert(replica.id, *alteration);
            } else if choice == 2 {
                let request = replica.retention(Method::PUT).header("x-amz-bypass-governance-retention", "true");
                self.far.store.call(request.document(&node("Retention", []))).await.unwrap();
            }
        }
        altered
    }

    /// Returns the IDs of the replicas that lacked a lock.
    async fn lock(&self, apply: bool) -> Result<BTreeSet<String>, RemoteError> {
        let mut request = LockReplicas { prefix: String::new(), apply, after: None };
        let mut found = BTreeSet::new();
        loop {
            let page = Box::pin(self.remotes.lock_replicas(self.bucket.id, request.clone())).await?;
            for replica in page.unlocked {
                replica.failure.map_or(Ok(()), |cause| Err(RemoteError::Unavailable(cause)))?;
                assert!(found.insert(replica.replica_id), "seed {}: a replica is counted twice", self.seed);
            }
            request.after = page.next;
            if request.after.is_none() {
                return Ok(found);
            }
        }
    }

    /// N10: a key that may not read the default retention keeps replicating, and nothing claims that its replicas are locked.
    async fn replicate_with_an_old_policy(&self) -> BTreeSet<u64> {
        let sizes = BTreeSet::from([self.write("old/1", 0).await, self.write("old/2", 0).await]);
        self.settle().await;
        let report = waiting::verify(self, Output::Json, VerifyReplica::default()).await.unwrap();
        assert_eq!((report.versions, report.locks.known, report.counts.len()), (2, false, 0), "seed {}", self.seed);
        assert!(self.lock(false).await.is_err(), "seed {}: a preview without the default retention", self.seed);
        self.far.hides_default_retention.store(false, Ordering::Relaxed);
        sleep(Duration::from_secs(2)).await;
        sizes
    }

    /// N8, N10, N11: a verification finds exactly the damage that its way of checking can show, and says which way that was.
    async fn find_damage(&self) {
        let seed = self.seed;
        let altered = self.damage().await;
        let unlocked = self.unlocked().await.into_iter().map(|replica| (replica.size, DifferenceKind::Unlocked));
        let by_etag: BTreeSet<u64> =
            altered.iter().filter(|(_, how)| **how == Alteration::BytesAndEtag).map(|(size, _)| *size).collect();
        let expected: BTreeSet<_> = by_etag.iter().map(|size| (*size, DifferenceKind::Different)).chain(unlocked).collect();
        let (report, earlier, found) = self.run_verify(BUSY, None).await;
        let checked = report.checked;
        let all = earlier.len() as u64;
        assert_eq!(found, expected, "seed {seed}: {report:?}");
        assert_eq!((report.versions, checked.received, checked.read), (all, RECEIVED, 0), "seed {seed}");
        assert_eq!((checked.by_etag, checked.by_size), (all, 0), "seed {seed}");
        assert_eq!([checked.locks_required, checked.locks_checked], [all - by_etag.len() as u64; 2], "seed {seed}");

        self.settle().await;
        let (report, earlier, mut found) = self.run_verify(CALM, Some(1_000_000)).await;
        found.retain(|(_, kind)| *kind != DifferenceKind::Unlocked);
        assert_eq!(found, altered.keys().map(|size| (*size, DifferenceKind::Different)).collect(), "seed {seed}: {report:?}");
        let read = &earlier - &by_etag;
        let counts = (report.versions, report.checked.read, report.checked.read_bytes);
        assert_eq!(counts, (earlier.len() as u64, read.len() as u64, read.iter().sum()), "seed {seed}: reading");
    }

    /// N10: the preview names exactly the unlocked replicas, and only `apply` changes them.
    async fn lock_again(&self) {
        let seed = self.seed;
        let unlocked = self.unlocked().await;
        let preview = until_ok(seed, "the preview", async || self.lock(false).await).await;
        assert_eq!(preview, unlocked.iter().map(|replica| replica.id.clone()).collect(), "seed {seed}: the preview");
        assert_eq!(self.unlocked().await, unlocked, "seed {seed}: after the preview");
        until_ok(seed, "locking", async || self.lock(true).await).await;
        assert_eq!(self.unlocked().await, BTreeSet::new(), "seed {seed}: after locking");
    }

    /// N11: a later write of a key does not hide that its earlier version has not arrived.
    async fn wait_for_a_stuck_version(&self) {
        self.settle().await;
        self.far.is_stuck.store(true, Ordering::Relaxed);
        let stuck = self.write("stuck", 0).await;
        let overwrite = async {
            sleep(Duration::from_millis(20)).await;
            self.write("stuck", 0).await
        };
        let ((_, earlier, found), _) = tokio::join!(biased; self.run_verify(CALM, None), overwrite);
        let expected = earlier.range(stuck..).filter(|size| **size <= stuck + 1).map(|size| (*size, DifferenceKind::Pending));
        assert!(found.is_superset(&BTreeSet::from([(stuck, DifferenceKind::Pending)])), "seed {}: {found:?}", self.seed);
        assert!(found.is_subset(&expected.collect()), "seed {}: {found:?}", self.seed);
        let waited = timeout(Duration::from_secs(15), Box::pin(waiting::wait(self, Output::Json, None))).await;
        assert!(waited.is_err(), "seed {}: wait has ended without a version: {waited:?}", self.seed);
        self.far.is_stuck.store(false, Ordering::Relaxed);
        self.settle().await;
    }
}

async fn run(seed: u64) {
    let environment = environment(&SimDisk::new(seed), Arc::new(SimClock::new()), seed);
    let has_opaque_etags = seed % 2 == 1;
    let format = if seed % 4 < 2 { StoreFormat::CURRENT } else { StoreFormat::OLDEST };
    let start = |format| TestStore::with_root(environment.clock.clone(), environment.random.clone(), format);
    let store = start(format).await.store;
    let replica = Endpoint::new(start(StoreFormat::CURRENT).await.store, &environment);
    replica.call(Request::bucket(Method::PUT, "replica").header("x-amz-bucket-object-lock-enabled", "true")).await.unwrap();
    let hides_default_retention = true.into();
    let is_stuck = false.into();
    let altered = Mutex::default();
    let far = Arc::new(FarState { store: replica, has_opaque_etags, hides_default_retention, is_stuck, altered });
    let remotes = Remotes::new(store.clone(), Databases::new(&store, []), &environment, Arc::new(Far(far.clone())), None);
    let near = Endpoint::new(store.clone(), &environment);
    near.create_versioned("photos").await;
    for size in 1..=RECEIVED {
        let request = Request::object(Method::PUT, "photos", ["hot", "received"][size as usize % 2]);
        near.call(request.header("x-amz-replication-status", "REPLICA").body(vec![7; size as usize].into())).await.unwrap();
    }
    remotes.start_delivery(REGION);
    until_ok(seed, "adding the remote", async || remotes.add(Author::TEST, "far", definition(), false).await).await;
    until_ok(seed, "configuring replication", async || near.call(replicate_to("replica")).await).await;
    let bucket = store.bucket(TenantId::DEFAULT, "photos").await.unwrap().unwrap();
    let trial = Trial { seed, near, far, remotes, bucket, written: tokio::sync::Mutex::default(), earlier: Mutex::default() };

    let without_default = trial.replicate_with_an_old_policy().await;
    for key in ["cold/1", "cold/2", "cold/1", "cold/3", "cold/4", "cold/1", "cold/5", "cold/6", "hot", "tagged"] {
        trial.write(key, 0).await;
    }
    trial.write("cold/large", 4 * PIECE_BYTES as u64).await;
    trial.settle().await;
    let unlocked: BTreeSet<u64> = trial.unlocked().await.iter().map(|replica| replica.size).collect();
    assert_eq!(unlocked, without_default, "seed {seed}: N10");

    trial.find_damage().await;
    trial.settle().await;
    trial.lock_again().await;
    let (report, earlier) = trial.run_wait().await;
    assert_eq!((report.versions, report.checked.received), (earlier.len() as u64, RECEIVED), "seed {seed}: wait");
    let recorded = trial.remotes.queues((0, 0), 1).await.unwrap().0.remove(0).verified.unwrap().coverage;
    let expected = Some((report.versions, RECEIVED, true));
    assert_eq!(recorded.map(|found| (found.versions, found.left_out, found.locks.known)), expected, "seed {seed}: the status");
    trial.wait_for_a_stuck_version().await;

    // N12
    trial.remotes.send_received(Author::TEST, &trial.bucket).await.unwrap();
    let (report, earlier) = trial.run_wait().await;
    assert_eq!((report.versions, report.checked.received), (earlier.len() as u64 + RECEIVED, 0), "seed {seed}: received");
    let replicated: BTreeSet<u64> = versions(&trial.far.store, "replica").await.iter().map(|replica| replica.size).collect();
    assert!((1..=RECEIVED).all(|size| replicated.contains(&size)), "seed {seed}: a received version has no replica");
    assert_eq!(trial.unlocked().await, BTreeSet::new(), "seed {seed}: N10, at the end");
}

#[test]
fn verify_and_wait_end_under_traffic_with_exact_counts() {
    // With the seed 16, a step fails after it has marked versions as altered, and is repeated.
    for seed in cairn_testkit::seeds::range(4, 200).chain([16]) {
        simulate(Box::pin(run(seed)));
    }
}
