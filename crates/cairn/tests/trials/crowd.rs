//! Overload tests: 2,000 connections of which half are slow or idle, and bursts of ten times the gateway's capacity. They check
//! the responses, not their speed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cairn_testkit::s3_client::{S3Client, S3Request, TestResponse, path, read_response};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::Barrier;
use tokio::task::JoinSet;

use crate::common::get;
use crate::connection::{Connection, Halves};
use crate::seed;
use crate::service::{DEADLINE, Service, TestDirectory, WAIT};

/// The number of normal connections, and also of slow ones.
const HALF: usize = 1000;
/// Requests per normal connection.
const REQUESTS_EACH: usize = 5;
/// The size of the object for clients that never read. It exceeds the kernel's socket buffers.
const LARGE_BYTES: usize = 16 << 20;

/// Raises this process's open file limit, since each connection needs a descriptor.
fn raise_open_files() {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, maximum: limit.maximum }).unwrap();
    assert!(limit.maximum.is_none_or(|most| most > 3 * HALF as u64), "this machine allows too few open files: {limit:?}");
}

/// Checks that health checks, the admin API and metrics still respond.
async fn assert_other_listeners_respond(service: &Service) {
    assert_eq!(get(service.address_after("Health is at"), "/healthz").await.text(), "alive\n");
    assert_eq!(get(service.address_after("Health is at"), "/readyz").await.text(), "ready\n");
    assert_eq!(service.status().await["zones"].as_array().unwrap().len(), 3);
    assert!(service.metric("cairn_ready", &[]).await == 1);
}

/// Misbehaves in one of five ways until the gateway closes the connection.
async fn slow_client(client: S3Client, number: usize, barrier: Arc<Barrier>) {
    let Halves { mut reader, mut writer } = Halves::open(client.address).await.unwrap();
    let put = client.signed(&S3Request::new("PUT", path("crowd", "never")).body(vec![7; 100_000]));
    let read_large = client.signed(&S3Request::new("GET", path("crowd", "large")));
    let head = put.windows(4).position(|window| window == b"\r\n\r\n").unwrap() + 4;
    let begin: &[u8] = match number % 5 {
        0 => &[],
        1 => &put[..30],
        2 => &put[..head + 1000],
        3 => &put[..head],
        _ => &read_large,
    };
    writer.write_all(begin).await.unwrap();
    barrier.wait().await;
    match number % 5 {
        // Trickle the headers or the body one byte at a time.
        kind @ (1 | 3) => {
            for byte in put[if kind == 1 { 30 } else { head }..].chunks(1) {
                tokio::time::sleep(Duration::from_millis(900)).await;
                if writer.write_all(byte).await.is_err() {
                    return;
                }
            }
        }
        // Never read. Writes fail once the gateway has closed the socket.
        4 => {
            while let Ok(()) = writer.write_all(b"G").await {
                tokio::time::sleep(Duration::from_millis(900)).await;
            }
        }
        _ => {
            let mut rest = Vec::new();
            let _ = reader.read_to_end(&mut rest).await;
        }
    }
}

fn slow_clients(client: &S3Client, barrier: &Arc<Barrier>) -> JoinSet<()> {
    (0..HALF).map(|number| slow_client(client.clone(), number, barrier.clone())).collect()
}

/// A normal client. Returns the number of its successful requests.
async fn normal_client(client: S3Client, seed: u64, number: usize, barrier: Arc<Barrier>) -> usize {
    let mut connection = Connection::new(client);
    connection.open().await.unwrap();
    barrier.wait().await;
    let target = path("crowd", &format!("customer-{number}"));
    let body = seed::body(seed, number as u64, if number.is_multiple_of(20) { 100_000 } else { 4096 });
    for round in 0..REQUESTS_EACH {
        if round % 2 == 0 {
            connection.expect(S3Request::new("PUT", target.clone()).body(body.clone()), 200).await;
        } else {
            assert!(connection.expect(S3Request::new("GET", target.clone()), 200).await.body == body);
        }
    }
    REQUESTS_EACH
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_thousand_slow_clients_do_not_block_a_thousand_others() {
    let seed = seed::of_run("crowd");
    raise_open_files();
    let home = TestDirectory::new("crowd");
    let listen = ["--health-listen", "127.0.0.1:0", "--metrics-listen", "127.0.0.1:0"];
    // Long timeouts keep the slow connections open for the whole phase.
    let lenient = ["--header-timeout", "1h", "--body-timeout", "1h", "--idle-timeout", "1h"];
    let service = Service::start_with(&home, &[&listen[..], &lenient[..]].concat()).await;
    let mut one = Connection::new(service.root.clone());
    one.expect(S3Request::new("PUT", path("crowd", "")), 200).await;
    one.expect(S3Request::new("PUT", path("crowd", "large")).body(vec![7; LARGE_BYTES]), 200).await;

    let barrier = Arc::new(Barrier::new(2 * HALF + 1));
    let mut slow_now = slow_clients(&service.root, &barrier);
    let normal_clients: JoinSet<usize> =
        (0..HALF).map(|number| normal_client(service.root.clone(), seed, number, barrier.clone())).collect();
    let start = tokio::time::Instant::now();
    barrier.wait().await;
    assert_other_listeners_respond(&service).await;
    let served: usize = tokio::time::timeout(DEADLINE, normal_clients.join_all()).await.unwrap().iter().sum();
    assert_eq!(served, HALF * REQUESTS_EACH);
    println!("crowd: {served} requests on {HALF} connections in {:.1} s beside {HALF} slow ones", start.elapsed().as_secs_f64());
    assert!(slow_now.try_join_next().is_none(), "a slow connection was closed early");
    WAIT.until("only slow connections remain", async || service.metric("cairn_s3_connections", &[]).await <= HALF as u64 + 1)
        .await;
    let run = async || service.metric("cairn_s3_requests_running", &[]).await == 3 * HALF as u64 / 5;
    WAIT.until("only slow requests are in progress", run).await;
    assert_eq!(service.metric("cairn_s3_requests_slowed_down_total", &[]).await, 0);
    slow_now.abort_all();
    drop(one);
    WAIT.until("all have gone", async || service.metric("cairn_s3_requests_running", &[]).await == 0).await;
    service.stop().await;

    // With short timeouts, every slow connection is closed.
    let strict = ["--header-timeout", "2s", "--body-timeout", "3s", "--idle-timeout", "2s", "--min-body-rate", "1000"];
    let service = Service::start_with(&home, &[&listen[..], &strict[..]].concat()).await;
    let barrier = Arc::new(Barrier::new(HALF));
    let given_up = tokio::time::timeout(DEADLINE, slow_clients(&service.root, &barrier).join_all()).await;
    assert!(given_up.is_ok(), "some are still there");
    WAIT.until("none is open", async || service.metric("cairn_s3_connections", &[]).await == 0).await;
    for (waited_for, kinds) in [("head", 2), ("body", 2), ("reader", 1)] {
        // If the machine stalls, a connection may time out in an earlier phase than intended.
        let count = service.metric("cairn_s3_timeouts_total", &[("waited_for", waited_for)]).await;
        assert!(count > 0 && count <= (HALF * kinds / 5 * 2) as u64, "{waited_for}: {count}");
        println!("crowd: {count} timed out waiting for: {waited_for}");
    }
    let mut one = Connection::new(service.root.clone());
    one.expect(S3Request::new("GET", path("crowd", "customer-1")), 200).await;
    service.stop().await;
}

/// The gateway's limit on concurrent requests, and also on queued ones.
const RUNNING: usize = 16;
/// One client's share of the slots for writes. The others are reserved for reads and for other clients.
const RUNNING_WRITES: usize = (RUNNING * 3 / 4 * 8).div_ceil(9);
/// Ten times the gateway's capacity.
const BURST: usize = 10 * 2 * RUNNING;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_burst_of_ten_times_the_capacity_gets_slow_down() {
    let seed = seed::of_run("burst");
    raise_open_files();
    let home = TestDirectory::new("burst");
    let running = RUNNING.to_string();
    let service = Service::start_with(
        &home,
        &[
            ["--health-listen", "127.0.0.1:0", "--metrics-listen", "127.0.0.1:0"],
            ["--max-requests", &running, "--max-waiting-requests", &running],
            ["--max-request-wait", "300ms", "--body-timeout", "1h"],
        ]
        .concat(),
    )
    .await;
    let mut one = Connection::new(service.root.clone());
    one.expect(S3Request::new("PUT", path("burst", "")), 200).await;
    let put = |number: usize| {
        S3Request::new("PUT", path("burst", &format!("key-{number}"))).body(seed::body(seed, number as u64, 20_000))
    };

    // Unfinished bodies occupy that share. All other writes of the client get SlowDown, and the other listeners are unaffected.
    let mut held = Vec::new();
    for number in 0..RUNNING_WRITES {
        let bytes = service.root.signed(&put(number));
        let mut halves = Halves::open(service.root.address).await.unwrap();
        halves.writer.write_all(&bytes[..bytes.len() - 1]).await.unwrap();
        held.push((halves, bytes));
    }
    WAIT.until("all run", async || service.metric("cairn_s3_requests_running", &[]).await == RUNNING_WRITES as u64).await;
    let mut responses = BTreeMap::<String, usize>::new();
    for response in burst(&service, put).await {
        assert_eq!((response.status, response.header("retry-after")), (503, Some("1")), "{}", response.text());
        *responses.entry(response.code()).or_default() += 1;
    }
    assert_eq!(responses, BTreeMap::from([("SlowDown".to_owned(), BURST)]));
    assert_other_listeners_respond(&service).await;
    let slowed_down = async || service.metric("cairn_s3_requests_slowed_down_total", &[]).await == BURST as u64;
    WAIT.until("all are counted", slowed_down).await;
    let warning = "rejecting requests with SlowDown";
    WAIT.until("the overload is logged", async || home.log().contains(warning)).await;
    let warnings = home.log().matches(warning).count();
    assert!((1..BURST / 10).contains(&warnings), "the log has {warnings} overload warnings");
    for (mut halves, bytes) in held {
        halves.writer.write_all(&bytes[bytes.len() - 1..]).await.unwrap();
        assert_eq!(read_response(&mut halves.reader, false).await.unwrap().status, 200);
    }

    // With free slots, some requests succeed and the rest get SlowDown. Clients that retry all succeed eventually.
    let mut done = 0;
    let mut rejected = 0;
    for _ in 0..5 {
        let responses = burst(&service, put).await;
        let succeeded = responses.iter().filter(|response| response.status == 200).count();
        // Whether queued requests are admitted in time depends on the disk.
        assert!(succeeded >= RUNNING_WRITES, "{succeeded} of {BURST}");
        for response in responses.iter().filter(|response| response.status != 200) {
            assert_eq!((response.status, response.code().as_str(), response.header("retry-after")), (503, "SlowDown", Some("1")));
        }
        done += succeeded;
        rejected += BURST - succeeded;
        assert_other_listeners_respond(&service).await;
    }
    println!("burst: of {} requests {done} were done, {rejected} got SlowDown", 5 * BURST);
    let clients: JoinSet<()> = (0..BURST)
        .map(|number| {
            let mut connection = Connection::new(service.root.clone());
            let request = put(number);
            async move {
                while connection.send(&request).await.unwrap().status != 200 {
                    tokio::time::sleep(Duration::from_millis(100 + number as u64)).await;
                }
            }
        })
        .collect();
    tokio::time::timeout(DEADLINE, clients.join_all()).await.unwrap();
    for number in (0..BURST).step_by(7) {
        let got = one.expect(S3Request::new("GET", path("burst", &format!("key-{number}"))), 200).await;
        assert!(got.body == seed::body(seed, number as u64, 20_000), "{number}");
    }
    WAIT.until("nothing is held", async || service.metric("cairn_s3_body_memory_bytes", &[]).await == 0).await;
    service.stop().await;
}

/// Sends all requests at once, each on its own connection.
async fn burst(service: &Service, put: impl Fn(usize) -> S3Request) -> Vec<TestResponse> {
    let barrier = Arc::new(Barrier::new(BURST));
    let senders: JoinSet<TestResponse> = (0..BURST)
        .map(|number| {
            let mut connection = Connection::new(service.root.clone());
            let request = put(number);
            let barrier = barrier.clone();
            async move {
                connection.open().await.unwrap();
                barrier.wait().await;
                connection.send(&request).await.unwrap()
            }
        })
        .collect();
    senders.join_all().await
}
