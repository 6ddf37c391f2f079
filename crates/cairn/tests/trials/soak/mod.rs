//! A soak test: under a long mixed load on a store of bounded size, resource use must level off. Afterwards the store must hold
//! exactly the live data.
//!
//! Clients write, overwrite, copy, read and delete their own keys with every S3 method, and check each response. Meanwhile the
//! test samples the gateway from outside ([`sample`]). After the load it waits for garbage collection and reads everything back.
//! Each zone's stored bytes must match the live data exactly, and the store's audit must be clean.
//!
//! Resource use needs an hour to level off. A second, short test checks only the absolute limits and the final state.

mod client;
mod level;
mod model;
mod sample;
mod world;

use std::fmt::Write as _;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cairn_testkit::polling::Wait;
use client::Client;
use level::Allowance;
use model::{pieces, stored_bytes};
use sample::{Sample, names};
use serde_json::{Value, json};
use tokio::task::JoinSet;
use world::{RequestKind, World};

use crate::common::ZONES;
use crate::s3::create_buckets;
use crate::seed;
use crate::service::{Service, TestDirectory};

/// The size of a run.
struct Plan {
    /// The duration of the load.
    load: Duration,
    /// The sampling interval.
    sample_interval: Duration,
    /// Concurrent clients.
    clients: u64,
    /// Keys per client and bucket.
    keys: u64,
    /// The total rate of all clients.
    requests_per_second: f64,
    /// The garbage collection grace period in seconds.
    grace_s: u64,
}

/// The duration of the load, unless `CAIRN_TRIALS_SECONDS` sets another.
fn load_seconds(usual: u64) -> Duration {
    Duration::from_secs(std::env::var("CAIRN_TRIALS_SECONDS").ok().and_then(|text| text.parse().ok()).unwrap_or(usual))
}

/// The allowed growth of each measurement. Machines are noisy, and files grow and shrink by whole segments.
fn allowance(name: &str) -> Allowance {
    let (percent, ratio, more, most) = match name {
        // The same limit as in the memory test.
        "resident MiB" => (50, 1.05, 16.0, 512.0),
        "descriptors" => (50, 1.05, 8.0, 1000.0),
        "threads" => (50, 1.1, 8.0, 600.0),
        name if name.ends_with("segments MiB") => (50, 1.1, 128.0, 5120.0),
        name if name.ends_with("log MiB") => (50, 1.1, 32.0, 1024.0),
        name if name.ends_with("checkpoint MiB") => (50, 1.1, 32.0, 1024.0),
        name if name.ends_with("stored MiB") || name == "live MiB" => (50, 1.1, 64.0, 5120.0),
        "probe p50 ms" | "probe p99 ms" => (25, f64::INFINITY, 0.0, f64::INFINITY),
        // Latencies.
        _ => (25, 2.0, 2.0, f64::INFINITY),
    };
    Allowance { percent, ratio, more, most }
}

/// Returns one line per measurement, or else one per measurement that has not levelled off.
fn evaluate(samples: &[Sample]) -> Result<Vec<String>, Vec<String>> {
    let names = names();
    // If the machine itself got slower, latencies may grow by the same factor.
    let slower = |name: &str| {
        let probe = names.iter().position(|own| own == name).and_then(|number| level::quarters(samples, number, 25));
        probe.map_or(1.0, |(third, last)| (last / third).max(1.0))
    };
    let slower = slower("probe p50 ms").max(slower("probe p99 ms"));
    let mut level = Vec::new();
    let mut growing = Vec::new();
    for (number, name) in names.iter().enumerate() {
        let mut allowance = allowance(name);
        if name.ends_with("ms") {
            allowance.ratio *= slower;
        }
        match level::evaluate(samples, number, allowance) {
            Ok((third, last)) => level.push(format!("{name}: {third:.1} in the third quarter, {last:.1} in the last")),
            Err(what) => growing.push(format!("{name}: {what}")),
        }
    }
    if growing.is_empty() { Ok(level) } else { Err(growing) }
}

/// Measures the machine's own latency by repeatedly writing and syncing 4 KiB beside the store.
async fn probe(home: &TestDirectory, world: Arc<World>) {
    let file = Arc::new(std::fs::File::create(home.beside("probe")).unwrap());
    while !world.is_over() {
        let file = file.clone();
        let begun = tokio::time::Instant::now();
        let writing = tokio::task::spawn_blocking(move || {
            use std::os::unix::fs::FileExt as _;
            file.write_all_at(&[7; 4096], 0).unwrap();
            file.sync_data().unwrap();
        });
        writing.await.unwrap();
        world.took(RequestKind::Probe, begun.elapsed());
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Saves the samples as a tab-separated file beside the store.
fn show(home: &TestDirectory, samples: &[Sample]) {
    let mut text = format!("seconds\t{}\n", names().join("\t"));
    for sample in samples {
        let numbers: Vec<String> = sample.numbers.iter().map(|number| format!("{number:.1}")).collect();
        let _ = writeln!(text, "{:.0}\t{}", sample.at, numbers.join("\t"));
    }
    std::fs::write(home.beside("samples.tsv"), text).unwrap();
}

/// Runs the load. Returns the clients with their models, and the samples.
async fn load(plan: &Plan, home: &TestDirectory, service: &Service, world: &Arc<World>) -> (Vec<Client>, Vec<Sample>) {
    #[allow(clippy::cast_precision_loss, reason = "few")]
    let interval = Duration::from_secs_f64(plan.clients as f64 / plan.requests_per_second);
    let clients = (1..=plan.clients).map(|number| Client::new(number, world.clone(), service.root.clone(), plan.keys));
    let running: JoinSet<Client> = clients.map(|client| client.run(interval)).collect();
    let begun = tokio::time::Instant::now();
    let mut samples = Vec::new();
    let sampling = async {
        while begun.elapsed() < plan.load && !world.is_over() {
            let next = begun + plan.sample_interval * u32::try_from(samples.len() + 1).unwrap();
            while tokio::time::Instant::now() < next && !world.is_over() {
                tokio::time::sleep_until(next.min(tokio::time::Instant::now() + Duration::from_millis(100))).await;
            }
            samples.push(Sample::take(begun.elapsed().as_secs_f64(), home, service, world).await);
            show(home, &samples);
        }
        world.over.store(true, Ordering::SeqCst);
    };
    tokio::join!(sampling, probe(home, world.clone()));
    (running.join_all().await, samples)
}

/// The polling interval for the zones' stored bytes.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Waits until each zone stores exactly `bytes`: every live piece once, and nothing that was deleted, overwritten, aborted,
/// truncated or moved.
async fn until_nothing_else_is_stored(service: &Service, bytes: u64, at_most: Duration) -> Duration {
    let begun = tokio::time::Instant::now();
    Wait::up_to(at_most)
        .every(POLL_INTERVAL)
        .until("the zones store only live data", async || {
            let exposed = service.metrics().await;
            let stored = ZONES.map(|zone| sample::stored(&exposed, zone));
            #[allow(clippy::cast_precision_loss, reason = "2^53 bytes are many")]
            let is_all = stored.iter().all(|stored| (stored - bytes as f64).abs() < 0.5);
            if is_all { Ok(()) } else { Err(format!("{stored:?} bytes are stored, and {bytes} are in use")) }
        })
        .await;
    begun.elapsed()
}

/// Checks that the store holds exactly the clients' data, using reads, listings, the zones' stored bytes and the store's audit.
async fn verify_everything(plan: &Plan, home: &TestDirectory, service: &Service, clients: &mut [Client]) {
    let mut objects = 0;
    let mut bytes = 0;
    for client in clients.iter_mut() {
        let read = client.read_everything(service.root.clone()).await.unwrap_or_else(|what| panic!("{what}"));
        objects += read.0;
        bytes += read.1;
    }
    println!("soak: {objects} versions read back whole, {} MiB; lists are as they must be", bytes >> 20);

    let live = stored_bytes(clients.iter().flat_map(|client| client.buckets.iter().flat_map(pieces)));
    let waited = until_nothing_else_is_stored(service, live, Duration::from_secs(plan.grace_s + 180)).await;
    println!("soak: each zone stores {} MiB of chunks, those of what is there, {:.0} s after", live >> 20, waited.as_secs_f64());

    // Disk usage may exceed the live chunks by a third, plus open, recently written and preallocated segments
    // (docs/adr/0005-segments.md).
    for (index, name) in ZONES.into_iter().enumerate() {
        let [segments, log, checkpoint] = sample::zone_bytes(&home.zone(index));
        println!(
            "soak: {name} takes {} MiB in segments, {} in its log, {} in its checkpoint",
            segments >> 20,
            log >> 20,
            checkpoint >> 20
        );
        // A record takes its chunk's stored bytes plus 128, rounded up to 4 KiB.
        let most = (live + live / 16) * 4 / 3 + (200 << 20);
        assert!(segments <= most, "{name}: {segments} bytes on the disk, and {most} are the most for {live} in use");
    }

    let audit: Value = serde_json::from_str(&home.admin("data-audit start --output json --settle 1s")).unwrap();
    assert_eq!((&audit["whole"], &audit["findings"]), (&json!(true), &json!([])), "{audit:#}");
    assert_eq!(audit["objects"], json!({ "buckets": 2, "versions": objects, "bytes": bytes, "broken": 0 }), "{audit:#}");
    for zone in audit["zones"].as_array().unwrap() {
        assert_eq!((&zone["good"], &zone["goodBytes"]), (&audit["chunks"], &json!(live)), "{audit:#}");
        assert_eq!((&zone["listed"], &zone["listedBytes"]), (&audit["chunks"], &json!(live)), "{audit:#}");
        assert_eq!((&zone["waiting"], &zone["leftOver"]), (&json!(0), &json!(0)), "{audit:#}");
    }
    println!("soak: the audit is clean: {} chunks in three zones, in {} s", audit["chunks"], audit["seconds"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn resource_use_stays_within_its_limits_and_the_data_is_intact() {
    let plan = Plan {
        load: load_seconds(seed::size(20, 120)),
        sample_interval: Duration::from_secs(1),
        clients: 6,
        keys: 12,
        requests_per_second: 120.0,
        grace_s: 10,
    };
    let samples = run("soak", &plan).await;
    for (number, name) in names().iter().enumerate() {
        level::check_limit(&samples, number, allowance(name).most).unwrap_or_else(|what| panic!("{name}: {what}"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: soak-hour"]
async fn resource_use_levels_off_and_the_data_is_intact() {
    let plan = Plan {
        load: load_seconds(3600),
        sample_interval: Duration::from_secs(20),
        clients: 8,
        keys: 190,
        requests_per_second: 120.0,
        grace_s: 60,
    };
    let samples = run("soak-hour", &plan).await;
    for line in evaluate(&samples).unwrap_or_else(|growing| panic!("not level:\n{}", growing.join("\n"))) {
        println!("soak: {line}");
    }
}

/// Runs the load, checks the data before and after a restart, and returns the samples.
async fn run(trial: &str, plan: &Plan) -> Vec<Sample> {
    let world = Arc::new(World::new(seed::of_run(trial)));
    let home = TestDirectory::new(trial);
    let grace = format!("{}s", plan.grace_s);
    // A small cache fills within minutes, so that any further growth shows.
    let options = [
        "--metrics-listen",
        "127.0.0.1:0",
        "--garbage-grace-period",
        &grace,
        "--undo-period",
        &grace,
        "--catalog-cache-size",
        "32MiB",
    ];
    let service = Service::start_with(&home, &options).await;
    create_buckets(&service.root).await;

    let begun = tokio::time::Instant::now();
    let (mut clients, samples) = load(plan, &home, &service, &world).await;
    let wrong = std::mem::take(&mut *world.wrong.lock());
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    let counts = world.counts.lock().clone();
    println!(
        "soak: {:.0} s of load, {} MiB of bodies written; {}",
        begun.elapsed().as_secs_f64(),
        world.written_bytes.load(Ordering::Relaxed) >> 20,
        counts.iter().map(|(what, count)| format!("{count} {what}")).collect::<Vec<_>>().join(", ")
    );

    verify_everything(plan, &home, &service, &mut clients).await;
    // A restart sweeps everything and must find nothing more to delete.
    service.stop().await;
    let service = Service::start_with(&home, &options).await;
    verify_everything(plan, &home, &service, &mut clients).await;
    service.stop().await;
    samples
}
