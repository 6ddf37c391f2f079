//! `cargo xtask bench --compaction`: compares PUT and GET with and without running compaction.
//!
//! Small chunks cause the need for compaction, because deleting a chunk frees all but one block of it. The benchmark therefore
//! writes objects of 20 KiB and deletes three in four. There is no undo period, the garbage grace period is shortened to seconds,
//! and all other settings are the defaults. The baseline rounds run both before the deletion and after compaction has finished,
//! which cancels drift in the disk's speed. The benchmark fails if no chunk moves during a compaction round, or if any moves
//! during a baseline round.

use std::fmt::Write as _;
use std::process::ExitCode;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde_json::json;

use super::peers::{Peer, Service};
use super::report::median;
use super::{Arguments, machine};
use crate::ports;
use crate::steps::Context;
use crate::{clock, wait};

/// The number of 20 KiB objects. They are just too large to be stored inline, so each is one chunk.
const MOVED_OBJECTS: u64 = 80_000;
/// One in this many is kept.
const STRIDE: u64 = 4;
/// The number of 4 KiB objects, which are stored inline in the catalog.
const SMALL_OBJECTS: u64 = 5000;
/// The number of 1 MiB objects.
const LARGE_OBJECTS: u64 = 200;
/// The garbage grace period.
const GRACE_SECONDS: u64 = 10;
/// The timeout for compaction to start or to finish.
const TIMEOUT: Duration = Duration::from_secs(900);
/// The delay before each measurement, for deferred work of the previous one. A compacting service is never idle, so the baseline
/// rounds do not wait for idleness either. Otherwise only the compaction rounds would pay for earlier writes.
const PAUSE: Duration = Duration::from_secs(3);
/// A p99 ratio above this is highlighted.
const RATIO_MAX: f64 = 2.0;

const MOVED: &str = "cairn_compaction_moved_bytes_total";
const WAITING: &str = "cairn_compaction_waiting";

/// Each case's name, load generator arguments, number of objects and stride.
const CASES: [(&str, &str, u64, u64); 5] = [
    ("PUT 4 KiB", "put --prefix new-small/ --bytes 4096", u64::MAX, 1),
    ("GET 4 KiB", "get --prefix small/ --bytes 4096", SMALL_OBJECTS, 1),
    ("GET 20 KiB, moved or to be", "get --prefix moved/ --bytes 20480", MOVED_OBJECTS / STRIDE, STRIDE),
    ("PUT 1 MiB", "put --prefix new-large/ --bytes 1048576", u64::MAX, 1),
    ("GET 1 MiB", "get --prefix large/ --bytes 1048576", LARGE_OBJECTS, 1),
];

/// The result of one measurement.
#[derive(Clone, Copy)]
struct Cost {
    requests_per_second: f64,
    p50_ms: f64,
    p99_ms: f64,
}

/// Selects one figure of a result.
type Figure = fn(&Cost) -> f64;

struct Bench<'run, 'context> {
    context: &'run mut Context<'context>,
    arguments: &'run Arguments,
    service: Service,
    metrics_port: u16,
    connections: String,
    /// The number of the next round, which makes its keys unique.
    round: u64,
}

/// Runs the benchmark. Fails if a request fails or compaction does not run when it should.
pub(super) fn run(mut context: Context<'_>, arguments: &Arguments) -> anyhow::Result<ExitCode> {
    let scratch = context.workspace.target().join("bench");
    crate::e2e::fresh_directory(&scratch)?;
    let machine = machine::describe(&scratch)?;
    println!("{machine}");
    let directory = scratch.join("compaction");
    crate::e2e::fresh_directory(&directory)?;
    let metrics_port = ports::port();
    let grace = format!("{GRACE_SECONDS}s");
    let metrics = format!("127.0.0.1:{metrics_port}");
    let options = ["--garbage-grace-period", &grace, "--undo-period", "none", "--metrics-listen", &metrics];
    let service = Service::start_on(&mut context, Peer::Cairn, &directory, &options)?;
    let connections = arguments.connections.first().context("--connections is empty")?.to_string();
    let mut bench = Bench { context: &mut context, arguments, service, metrics_port, connections, round: 0 };
    bench.ask(&["create-bucket"])?;
    for (prefix, bytes, objects, connections) in
        [("moved/", 20_480, MOVED_OBJECTS, 64), ("small/", 4096, SMALL_OBJECTS, 16), ("large/", 1 << 20, LARGE_OBJECTS, 8)]
    {
        let [bytes, objects, connections] = [bytes, objects, connections].map(|number: u64| number.to_string());
        let arguments = ["put", "--prefix", prefix, "--bytes", &bytes, "--objects", &objects, "--connections", &connections];
        bench.ask(&arguments)?;
    }

    let mut quiet = bench.rounds("before", arguments.rounds.div_ceil(2), false)?;
    let objects = MOVED_OBJECTS.to_string();
    let stride = STRIDE.to_string();
    bench.ask(&["delete", "--prefix", "moved/", "--objects", &objects, "--stride", &stride, "--connections", "16"])?;
    wait::until("compaction has begun", TIMEOUT.as_secs(), || {
        ensure!(bench.metric(MOVED).map_err(wait::fatal)? > 0.0, "no chunk has moved");
        Ok(())
    })?;
    let busy = bench.rounds("while chunks are moved", arguments.rounds, true)?;
    let began = clock::now();
    let at_first = bench.metric(MOVED)?;
    wait::until("compaction has ended", TIMEOUT.as_secs(), || {
        let metric = |name| bench.metric(name).map_err(wait::fatal);
        let before = metric(MOVED)?;
        // Compaction polls for work every ten seconds.
        sleep(Duration::from_secs(15));
        ensure!(metric(MOVED)? <= before && metric(WAITING)? <= 0.0, "chunks still move or wait");
        Ok(())
    })?;
    let moved = bench.metric(MOVED)?;
    println!(
        "{:.0} MiB moved, {:.0} of them in the last {:.0} s",
        mebibytes(moved),
        mebibytes(moved - at_first),
        began.elapsed().as_secs_f64()
    );
    for (of_case, more) in quiet.iter_mut().zip(bench.rounds("after", arguments.rounds / 2, false)?) {
        of_case.extend(more);
    }
    let connections = bench.connections.clone();
    bench.service.remove()?;
    std::fs::remove_dir_all(&scratch).with_context(|| format!("cannot remove {}", scratch.display()))?;
    println!("\nMedians of {} rounds, {connections} connections. {machine}.\n\n{}", arguments.rounds, markdown(&quiet, &busy));
    if let Some(path) = &arguments.json {
        let text = format!("{:#}\n", as_json(&quiet, &busy));
        std::fs::write(path, text).with_context(|| format!("cannot write {}", path.display()))?;
    }
    Ok(ExitCode::SUCCESS)
}

fn mebibytes(bytes: f64) -> f64 {
    bytes / f64::from(1 << 20)
}

impl Bench<'_, '_> {
    fn ask(&mut self, arguments: &[&str]) -> anyhow::Result<serde_json::Value> {
        let output = super::run_load(self.context, &self.service, &[arguments, &["--bucket", "bench"]].concat())?;
        ensure!(output["failed"] == 0, "{} requests failed; the first: {}", output["failed"], output["first_failure"]);
        Ok(output)
    }

    fn metric(&self, name: &str) -> anyhow::Result<f64> {
        let text = crate::http::ask(self.metrics_port, "/metrics").context("cannot read the metrics")?;
        let line = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        line.and_then(|value| value.trim().parse().ok()).with_context(|| format!("there is no metric {name}"))
    }

    /// Measures every case `rounds` times and returns the results by case.
    fn rounds(&mut self, when: &str, rounds: usize, compacting: bool) -> anyhow::Result<Vec<Vec<Cost>>> {
        let seconds = self.arguments.seconds.to_string();
        let mut costs = vec![Vec::new(); CASES.len()];
        for _ in 0..rounds {
            let first = (self.round * 10_000_000).to_string();
            self.round += 1;
            for (index, (name, arguments, objects, stride)) in CASES.into_iter().enumerate() {
                rustix::fs::sync();
                sleep(PAUSE);
                let mut arguments: Vec<&str> = arguments.split(' ').collect();
                let objects = objects.to_string();
                let stride = stride.to_string();
                if arguments.first() == Some(&"get") {
                    arguments.extend(["--objects", &objects, "--stride", &stride]);
                } else {
                    arguments.extend(["--first", &first]);
                }
                let connections = self.connections.clone();
                arguments.extend(["--connections", &connections, "--seconds", &seconds]);
                let before = self.metric(MOVED)?;
                let output = self.ask(&arguments)?;
                let moved = self.metric(MOVED)? - before;
                ensure!((moved > 0.0) == compacting, "{moved} bytes were moved during {name}, {when}");
                let number = |name: &str| output[name].as_f64().unwrap_or(0.0);
                let cost = Cost {
                    requests_per_second: number("requests") / number("seconds").max(1e-9),
                    p50_ms: number("p50_us") / 1e3,
                    p99_ms: number("p99_us") / 1e3,
                };
                println!(
                    "  {when:<24} {name:<28}  {:>9.1}/s  p50 {:>8.2} ms  p99 {:>8.2} ms  {:>6.1} MiB moved",
                    cost.requests_per_second,
                    cost.p50_ms,
                    cost.p99_ms,
                    mebibytes(moved)
                );
                costs[index].push(cost);
            }
        }
        Ok(costs)
    }
}

fn of(costs: &[Cost], figure: Figure) -> f64 {
    median(costs.iter().map(figure).collect()).unwrap_or(0.0)
}

fn markdown(quiet: &[Vec<Cost>], busy: &[Vec<Cost>]) -> String {
    let mut text = String::from(
        "| operation | requests/s without | with compaction | p50 ms without | with | p99 ms without | with | ratio of p99 |\n\
         |---|---:|---:|---:|---:|---:|---:|---:|\n",
    );
    for ((name, ..), (quiet, busy)) in CASES.iter().zip(quiet.iter().zip(busy)) {
        let ratio = of(busy, |cost| cost.p99_ms) / of(quiet, |cost| cost.p99_ms);
        let mark = if ratio > RATIO_MAX { "**" } else { "" };
        let _ = write!(text, "| {name} |");
        let figures: [(Figure, usize); 3] =
            [(|cost| cost.requests_per_second, 0), (|cost| cost.p50_ms, 2), (|cost| cost.p99_ms, 2)];
        for (figure, digits) in figures {
            let _ = write!(text, " {:.digits$} | {:.digits$} |", of(quiet, figure), of(busy, figure));
        }
        let _ = writeln!(text, " {mark}{ratio:.2}{mark} |");
    }
    text
}

fn as_json(quiet: &[Vec<Cost>], busy: &[Vec<Cost>]) -> serde_json::Value {
    let figures = |costs: &[Cost]| {
        json!({
            "requests_per_second": of(costs, |cost| cost.requests_per_second),
            "p50_ms": of(costs, |cost| cost.p50_ms),
            "p99_ms": of(costs, |cost| cost.p99_ms),
        })
    };
    CASES
        .iter()
        .zip(quiet.iter().zip(busy))
        .map(|((name, ..), (quiet, busy))| json!({"case": name, "without": figures(quiet), "with": figures(busy)}))
        .collect()
}
