//! Concurrent conditional writes have exactly one winner.
//!
//! AWS, "Prevent object overwrites with conditional writes": of concurrent `If-None-Match: *` writes to one key, the first to
//! finish succeeds. The others get 412, or 409 if a conflicting write completed while they ran.

use std::sync::Arc;

use cairn_testkit::s3_client::{S3Client, S3Request, TestResponse, path};
use rand::RngExt;
use tokio::sync::Barrier;
use tokio::task::JoinSet;

use crate::common::part_list;
use crate::connection::Connection;
use crate::seed;
use crate::service::{Service, TestDirectory};

/// Concurrent clients.
const RACERS: usize = 64;
/// Rounds of PUT and upload races in a long run.
const ROUNDS: u64 = 1000;
/// Rounds of PUT races in the default run.
const PUT_ROUNDS_DEFAULT: u64 = 100;
/// Rounds of upload races in the default run. Each takes at least three requests per client.
const UPLOAD_ROUNDS_DEFAULT: u64 = 15;
/// Rounds of overwrite races in the default run.
const CHAIN_ROUNDS_DEFAULT: u64 = 5;
/// Overwrites that each client attempts per round.
const CHAIN_TRIES: usize = 8;

/// The clients' connections, reused across rounds.
struct Racers {
    connections: Vec<Connection>,
}

impl Racers {
    async fn new(client: &S3Client) -> Self {
        let mut connections: Vec<_> = (0..RACERS).map(|_| Connection::new(client.clone())).collect();
        for connection in &mut connections {
            connection.open().await.unwrap();
        }
        Self { connections }
    }

    /// Sends one request per client at once, and returns the responses in client order.
    async fn send(&mut self, request: impl Fn(usize) -> S3Request) -> Vec<TestResponse> {
        let requests = (0..RACERS).map(request).collect::<Vec<_>>();
        self.each(requests, |mut connection, request| async move {
            let response = connection.send(&request).await.unwrap();
            (connection, response)
        })
        .await
    }

    /// Runs `act` for every client at once, each with its own element of `given`.
    async fn each<G, T, F>(&mut self, given: Vec<G>, act: impl Fn(Connection, G) -> F) -> Vec<T>
    where
        F: Future<Output = (Connection, T)> + Send + 'static,
        T: Send + 'static,
    {
        let barrier = Arc::new(Barrier::new(RACERS));
        let mut running = JoinSet::new();
        for (number, (connection, given)) in self.connections.drain(..).zip(given).enumerate() {
            let barrier = barrier.clone();
            let acting = act(connection, given);
            running.spawn(async move {
                barrier.wait().await;
                (number, acting.await)
            });
        }
        let mut all = running.join_all().await;
        all.sort_by_key(|(number, _)| *number);
        let (connections, results) = all.into_iter().map(|(_, result)| result).unzip();
        self.connections = connections;
        results
    }
}

/// Starts a gateway with the bucket `race`, and connects one client and the racers.
async fn start(trial: &str) -> (TestDirectory, Service, Connection, Racers) {
    let home = TestDirectory::new(trial);
    let service = Service::start(&home).await;
    let mut one = Connection::new(service.root.clone());
    one.expect(S3Request::new("PUT", path("race", "")), 200).await;
    let racers = Racers::new(&service.root).await;
    (home, service, one, racers)
}

fn lengths(random: &mut seed::Random) -> usize {
    // Most bodies are inline. Chunked ones are rare, because the 63 losers' chunks fill the disk with garbage.
    if random.random_ratio(1, 40) { random.random_range(70_000..200_000) } else { random.random_range(0..2000) }
}

/// Returns the winner's index, and checks that all others failed as AWS documents.
fn winner(round: u64, responses: &[TestResponse]) -> usize {
    let won: Vec<usize> = (0..RACERS).filter(|racer| responses[*racer].status == 200).collect();
    assert_eq!(
        won.len(),
        1,
        "round {round}: {won:?} won, of {:?}",
        responses.iter().map(|response| response.status).collect::<Vec<_>>()
    );
    for response in responses.iter().filter(|response| response.status != 200) {
        let lost = (response.status, response.code());
        let documented = [(412, "PreconditionFailed".to_owned()), (409, "ConditionalRequestConflict".to_owned())];
        assert!(documented.contains(&lost), "round {round}: {lost:?}: {}", response.text());
    }
    won[0]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_of_many_conditional_puts_wins() {
    let seed = seed::of_run("race");
    let mut random = seed::random(seed, 1);
    let (_home, service, mut one, mut racers) = start("race-put").await;
    let start = tokio::time::Instant::now();
    let rounds = seed::size(PUT_ROUNDS_DEFAULT, ROUNDS);
    for round in 0..rounds {
        let key = format!("key-{}", round % 8);
        let length = lengths(&mut random);
        let body = |racer: usize| seed::body(seed, round << 8 | racer as u64, length);
        let put = |racer| S3Request::new("PUT", path("race", &key)).header("if-none-match", "*").body(body(racer));
        let responses = racers.send(put).await;
        let winner = winner(round, &responses);
        let got = one.expect(S3Request::new("GET", path("race", &key)), 200).await;
        assert!(got.body == body(winner), "round {round}: not the body of the winner, {winner}");
        assert_eq!(got.header("etag"), responses[winner].header("etag"));
        one.expect(S3Request::new("DELETE", path("race", &key)), 204).await;
    }
    println!("race: {rounds} rounds of {RACERS} in {:.1} s, one winner in each", start.elapsed().as_secs_f64());
    service.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_of_many_conditional_completions_wins() {
    let seed = seed::of_run("race of uploads");
    let (_home, service, mut one, mut racers) = start("race-upload").await;
    let rounds = seed::size(UPLOAD_ROUNDS_DEFAULT, ROUNDS);
    let start = tokio::time::Instant::now();
    for round in 0..rounds {
        let key = format!("key-{}", round % 8);
        let target = path("race", &key);
        let body = |racer: usize| seed::body(seed, round << 8 | racer as u64, 1000);
        let created = racers.send(|_| S3Request::new("POST", target.clone()).query("uploads", "")).await;
        let ids: Vec<String> = created.iter().map(|response| response.element("UploadId").unwrap()).collect();
        let part = |racer: usize| {
            S3Request::new("PUT", target.clone()).query("partNumber", "1").query("uploadId", &ids[racer]).body(body(racer))
        };
        let parts = racers.send(part).await;
        let complete = |racer: usize| {
            let document = part_list([(1, parts[racer].header("etag").unwrap())]);
            S3Request::new("POST", target.clone()).query("uploadId", &ids[racer]).header("if-none-match", "*").body(document)
        };
        let responses = racers.send(complete).await;
        let winner = winner(round, &responses);
        let got = one.expect(S3Request::new("GET", target.clone()), 200).await;
        assert!(got.body == body(winner), "round {round}: not the body of the winner, {winner}");
        // The losers' uploads still exist with their parts, and the winner's is gone.
        let listed = racers.send(|racer| S3Request::new("GET", target.clone()).query("uploadId", &ids[racer])).await;
        for (racer, response) in listed.iter().enumerate() {
            assert_eq!(response.status, if racer == winner { 404 } else { 200 }, "round {round}, {racer}: {}", response.text());
            assert_eq!(response.elements("PartNumber").len(), usize::from(racer != winner));
        }
        let abort = |racer: usize| S3Request::new("DELETE", target.clone()).query("uploadId", &ids[racer]);
        racers.send(abort).await;
        one.expect(S3Request::new("DELETE", target.clone()), 204).await;
    }
    println!("race: {rounds} rounds of {RACERS} uploads in {:.1} s, one winner in each", start.elapsed().as_secs_f64());
    service.stop().await;
}

/// Every client overwrites the version that it last saw, with `If-Match`. Each success identifies its predecessor, and together
/// they must form one chain without a fork or a gap.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn racing_overwrites_form_one_chain() {
    let seed = seed::of_run("race of overwrites");
    let (_home, service, mut one, mut racers) = start("race-chain").await;
    let rounds = seed::size(CHAIN_ROUNDS_DEFAULT, ROUNDS / 10);
    let start = tokio::time::Instant::now();
    let mut links = 0;
    for round in 0..rounds {
        let target = path("race", &format!("key-{round}"));
        let first = one.expect(S3Request::new("PUT", target.clone()).body(format!("first of {seed}")), 200).await;
        let first = first.header("etag").unwrap().to_owned();
        let given: Vec<_> = (0..RACERS).map(|racer| (racer, target.clone())).collect();
        let succeeded = racers.each(given, move |mut connection, (racer, target)| async move {
            let mut succeeded = Vec::new();
            for number in 0..CHAIN_TRIES {
                let head = connection.expect(S3Request::new("HEAD", target.clone()), 200).await;
                let seen = head.header("etag").unwrap().to_owned();
                let body = seed::body(seed, round << 16 | (racer as u64) << 8 | number as u64, 500);
                let put = S3Request::new("PUT", target.clone()).header("if-match", &seen).body(body);
                let response = connection.send(&put).await.unwrap();
                match (response.status, response.code().as_str()) {
                    (200, _) => succeeded.push((seen, response.header("etag").unwrap().to_owned())),
                    (412, "PreconditionFailed") | (409, "ConditionalRequestConflict") => {}
                    other => panic!("{other:?}: {}", response.text()),
                }
            }
            (connection, succeeded)
        });
        let mut next = std::collections::BTreeMap::new();
        for (seen, made) in succeeded.await.into_iter().flatten() {
            assert_eq!(next.insert(seen.clone(), made), None, "round {round}: two have overwritten {seen}");
        }
        let mut at = first;
        let length = next.len();
        while let Some(after) = next.remove(&at) {
            at = after;
        }
        assert!(next.is_empty(), "round {round}: overwrites of what was never there: {next:?}");
        assert!(length > 0, "round {round}: no overwrite succeeded");
        let head = one.expect(S3Request::new("HEAD", target), 200).await;
        assert_eq!(head.header("etag"), Some(at.as_str()), "round {round}: the last overwrite is lost");
        links += length;
    }
    println!("race: {rounds} chains of together {links} overwrites in {:.1} s", start.elapsed().as_secs_f64());
    service.stop().await;
}
