//! With two zones offline, nothing is written and no zone is decommissioned. The store resumes when they return.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use cairn_testkit::polling::Wait;
use cairn_testkit::s3_client::{S3Client, S3Request, TestResponse, path};
use parking_lot::Mutex;
use rand::RngExt;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::LENGTHS;
use super::fixture::{Fixture, zone};
use crate::common::create_bucket;
use crate::connection::Connection;
use crate::seed;
use crate::service::{Service, TestDirectory};

/// Concurrent clients.
const CLIENTS: u64 = 6;
/// Body sizes, both inline and chunked.
const LOAD_LENGTHS: [usize; 4] = [10, 5_000, 100_000, 300_000];
/// The delay between a client's requests, so that the disk is not the bottleneck.
const LOAD_PAUSE: Duration = Duration::from_millis(40);
/// Longer than the grace period after which an empty zone is rebuilt when the other two vote.
const LONGER_THAN_ANY_GRACE: Duration = Duration::from_secs(5);

/// A PUT and its outcome.
struct Put {
    key: String,
    number: u64,
    length: usize,
    sent: Instant,
    ended: Instant,
    /// 0 if the connection failed.
    status: u16,
    text: String,
}

/// Clients that send requests until they are stopped.
struct Load {
    seed: u64,
    puts: Arc<Mutex<Vec<Put>>>,
    wrong: Arc<Mutex<Vec<String>>>,
    over: Arc<AtomicBool>,
    running: JoinSet<()>,
}

impl Load {
    async fn start(seed: u64, root: &S3Client) -> Self {
        create_bucket(root, "load").await;
        let puts = Arc::<Mutex<Vec<Put>>>::default();
        let wrong = Arc::<Mutex<Vec<String>>>::default();
        let over = Arc::new(AtomicBool::new(false));
        let next = Arc::new(AtomicU64::new(1 << 32));
        let running = (0..CLIENTS).map(|client| {
            let puts = puts.clone();
            let wrong = wrong.clone();
            let over = over.clone();
            let next = next.clone();
            let mut connection = Connection::new(root.clone());
            let mut random = seed::random(seed, 100 + client);
            async move {
                while !over.load(Ordering::SeqCst) {
                    tokio::time::sleep(LOAD_PAUSE).await;
                    let number = next.fetch_add(1, Ordering::SeqCst);
                    let key = number.to_string();
                    let length = LOAD_LENGTHS[random.random_range(0..LOAD_LENGTHS.len())];
                    let request = S3Request::new("PUT", path("load", &key)).body(seed::body(seed, number, length));
                    let sent = Instant::now();
                    let response = connection.send(&request).await;
                    let (status, text) =
                        response.map_or_else(|error| (0, error.to_string()), |response| (response.status, response.text()));
                    puts.lock().push(Put { key, number, length, sent, ended: Instant::now(), status, text });
                    let read = {
                        let puts = puts.lock();
                        let put = &puts[random.random_range(0..puts.len())];
                        (put.status == 200).then(|| (put.key.clone(), put.number, put.length))
                    };
                    let Some((key, number, length)) = read else { continue };
                    // A read may return the right bytes, an error or a truncated body, but never wrong bytes or 404.
                    if let Ok(response) = connection.send(&S3Request::new("GET", path("load", &key))).await {
                        let is_right = response.status == 200 && response.body == seed::body(seed, number, length);
                        if !is_right && !(500..=503).contains(&response.status) {
                            wrong.lock().push(format!("{key}: {} with {} bytes", response.status, response.body.len()));
                        }
                    }
                }
            }
        });
        let running = running.collect();
        Self { seed, puts, wrong, over, running }
    }

    /// Waits until `count` writes that were sent after `since` are acknowledged.
    async fn until_acknowledged(&self, since: Instant, count: usize) {
        let acknowledged = || self.puts.lock().iter().filter(|put| put.status == 200 && put.sent >= since).count();
        let wait = Wait::up_to(Duration::from_secs(120)).every(Duration::from_millis(20));
        wait.until(&format!("{count} writes are acknowledged"), async || acknowledged() >= count).await;
    }

    async fn stop(self) -> (u64, Vec<Put>) {
        self.over.store(true, Ordering::SeqCst);
        self.running.join_all().await;
        assert_eq!(*self.wrong.lock(), Vec::<String>::new());
        (self.seed, std::mem::take(&mut *self.puts.lock()))
    }
}

/// Checks that acknowledged writes exist, rejected ones do not, and the others are either intact or absent.
async fn verify(service: &Service, seed: u64, puts: &[Put]) {
    let mut connection = Connection::new(service.root.clone());
    for put in puts {
        let response = connection.send(&S3Request::new("GET", path("load", &put.key))).await.unwrap();
        let Put { key, number, length, status, text, .. } = put;
        match (*status, response.status) {
            (503, 200) => panic!("{key} was refused ({text}), and is there"),
            (_, 200) => assert!(response.body == seed::body(seed, *number, *length), "{key}: {status}, and other bytes"),
            (200, other) => panic!("{key} was acknowledged and is lost: {other}: {}", response.text()),
            (_, other) => assert_eq!(other, 404, "{key}"),
        }
    }
}

fn two_gone(home: &TestDirectory) -> [(PathBuf, PathBuf); 2] {
    ["geneva", "gland"].map(|name| (home.zone(zone(name)), home.beside(&format!("gone-{name}"))))
}

fn take_away(gone: &[(PathBuf, PathBuf)]) {
    for (directory, aside) in gone {
        std::fs::rename(directory, aside).unwrap();
    }
}

fn put_back(gone: &[(PathBuf, PathBuf)]) {
    for (directory, aside) in gone {
        std::fs::rename(aside, directory).unwrap();
    }
}

/// Checks that a start with one zone fails with an explanation and changes nothing.
async fn assert_start_fails(fixture: &Fixture) {
    for _ in 0..2 {
        let messages = [
            "The store needs two zones that can vote, and 1 can. Nothing was changed.",
            "geneva: empty",
            "gland: empty",
            "lucerne: has a log up to batch ",
        ];
        fixture.assert_start_fails(&messages).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_zones_are_gone_while_nothing_runs() {
    let mut fixture = Fixture::stopped("two-gone").await;
    let gone = two_gone(&fixture.home);
    take_away(&gone);
    assert_start_fails(&fixture).await;
    put_back(&gone);
    let service = Service::start(&fixture.home).await;
    fixture.write(&service, "later", &LENGTHS).await;
    fixture.assert_replicated(service, zone("geneva")).await;
}

/// Checks that an inline PUT, a chunked PUT and a DELETE all fail with an explanation.
async fn assert_writes_fail(service: &Service, moment: &str) {
    let request = |method: &str, key: &str| S3Request::new(method, path("drill", key));
    let requests = [
        request("PUT", &format!("refused/{moment}/small")).body("small"),
        request("PUT", &format!("refused/{moment}/large")).body(vec![7; 300_000]),
        request("DELETE", "first/10"),
    ];
    let sending = requests.map(|request| {
        let mut connection = Connection::new(service.root.clone());
        tokio::spawn(async move { connection.send(&request).await.unwrap() })
    });
    for sent in sending {
        let response: TestResponse = sent.await.unwrap();
        assert_eq!((response.status, response.code().as_str()), (503, "ServiceUnavailable"), "{}", response.text());
        let output = response.text();
        assert!(output.contains("of the three zones can be written, and two are needed"), "{output}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_zones_go_while_it_serves_and_come_back() {
    let (fixture, service) = Fixture::new("two-gone-running").await;
    let gone = two_gone(&fixture.home);
    let load = Load::start(seed::of_run("two-gone load"), &service.root).await;
    load.until_acknowledged(Instant::now(), 20).await;
    take_away(&gone);
    let went = Instant::now();
    let status = fixture
        .until_status("Writes are REJECTED: 1 of 3 zones can be written and 2 are needed (geneva is offline, gland is offline).")
        .await;
    assert!(status.contains("lucerne  voting   incarnation 1"), "{status}");
    let known = Instant::now();
    assert_writes_fail(&service, "soon").await;
    // The remaining zone still serves everything that was fully replicated.
    fixture.read(&service).await;
    tokio::time::sleep(LONGER_THAN_ANY_GRACE.saturating_sub(went.elapsed())).await;
    assert_writes_fail(&service, "late").await;
    let status = fixture.home.admin("zone status");
    assert!(status.contains("geneva   offline") && status.contains("gland    offline"), "{status}");
    assert!(!status.contains("nothing to repair.") && !status.contains("rebuil"), "{status}");
    assert!(
        gone.iter().all(|(directory, _)| !directory.exists()),
        "a zone directory was recreated although only one zone remained"
    );
    let back = Instant::now();
    put_back(&gone);
    load.until_acknowledged(back, 20).await;
    // The incarnations are unchanged: no zone lost data or was rebuilt.
    service.until_replicated(fixture.incarnations).await;
    let status = service.status().await;
    assert!((0..3).all(|zone| status["zones"][zone]["incarnation"] == 1), "{status:#}");
    let (seed, puts) = load.stop().await;
    for put in &puts {
        let Put { key, sent, ended, status, text, .. } = put;
        let while_gone = *sent > went && *ended < back;
        assert!(!while_gone || *status != 200, "{key} was acknowledged with one zone");
        assert!(!(while_gone && *sent > known) || *status == 503, "{key}: {status}: {text}");
    }
    verify(&service, seed, &puts).await;
    // Rejected writes left orphans in the remaining zone, so the chunk counts differ until they are collected.
    fixture.read(&service).await;
    fixture.assert_zone_serves_alone(service, zone("gland")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_zones_go_while_it_serves_and_it_is_killed() {
    let (mut fixture, service) = Fixture::new("two-gone-killed").await;
    let gone = two_gone(&fixture.home);
    let load = Load::start(seed::of_run("two-gone load"), &service.root).await;
    load.until_acknowledged(Instant::now(), 20).await;
    take_away(&gone);
    fixture.until_status("geneva is offline, gland is offline").await;
    tokio::time::sleep(LONGER_THAN_ANY_GRACE).await;
    load.over.store(true, Ordering::SeqCst);
    service.kill();
    let (seed, puts) = load.stop().await;
    assert_start_fails(&fixture).await;
    put_back(&gone);
    let service = Service::start(&fixture.home).await;
    verify(&service, seed, &puts).await;
    fixture.write(&service, "later", &LENGTHS).await;
    service.until_replicated(fixture.incarnations).await;
    let status = service.status().await;
    assert!((0..3).all(|zone| status["zones"][zone]["incarnation"] == 1), "{status:#}");
    fixture.assert_zone_serves_alone(service, zone("geneva")).await;
}
