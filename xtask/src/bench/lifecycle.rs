//! `cargo xtask bench --lifecycle N`: expires half of N objects under load, and does the same with a tenth of them.
//!
//! All settings are the defaults, so the time is that of the rate limit unless the store is slower. A high `--lifecycle-rate`
//! measures it without that limit. PUT and GET take turns throughout. The baseline rounds run both before and after the pass,
//! which cancels drift in the disk's speed.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};

use super::peers::{Peer, Service};
use super::report::median;
use super::subject::Endpoint as _;
use super::{Arguments, machine};
use crate::steps::Context;
use crate::{process, wait};

/// A rule that is due at once for everything under `old/`.
const RULES: &str = "<LifecycleConfiguration><Rule><Prefix>old/</Prefix><Status>Enabled</Status>\
                     <Expiration><Date>2020-01-01T00:00:00Z</Date></Expiration></Rule></LifecycleConfiguration>";
/// The size of the objects that fill the bucket. They are stored inline, so the benchmark loads the catalog.
const FILLED_BYTES: u64 = 256;
/// The most 4 KiB objects that the GET case reads.
const READ_OBJECTS_MAX: u64 = 5000;
const CONNECTIONS: u64 = 8;
/// The timeout for the pass to start.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// The most that p99 may rise during the pass, and that an object may take longer at the full size.
const RATIO_MAX: f64 = 2.0;
const CASES: [&str; 2] = ["PUT 4 KiB", "GET 4 KiB"];

/// The results for one bucket size.
struct Size {
    objects: u64,
    seconds: f64,
    /// For each case, the median p99 in milliseconds without and during the pass.
    p99_ms: [(f64, f64); 2],
}

/// Runs the benchmark. Fails if a request fails, the wrong objects expire, or a ratio exceeds [`RATIO_MAX`].
pub(super) fn run(mut context: Context<'_>, arguments: &Arguments, objects: u64) -> anyhow::Result<ExitCode> {
    let scratch = context.workspace.target().join("bench");
    crate::e2e::fresh_directory(&scratch)?;
    let machine = machine::describe(&scratch)?;
    println!("{machine}");
    let tenth = measure(&mut context, arguments, &scratch, objects / 10)?;
    let whole = measure(&mut context, arguments, &scratch, objects)?;
    std::fs::remove_dir_all(&scratch).with_context(|| format!("cannot remove {}", scratch.display()))?;

    let mut table = String::from("| objects | expired | seconds | operation | p99 ms without | during | ratio of p99 |\n");
    table.push_str("|---:|---:|---:|---|---:|---:|---:|\n");
    for Size { objects, seconds, p99_ms } in [&tenth, &whole] {
        for (case, (without, during)) in CASES.iter().zip(p99_ms) {
            let expired = objects / 2;
            let ratio = during / without;
            writeln!(table, "| {objects} | {expired} | {seconds:.1} | {case} | {without:.2} | {during:.2} | {ratio:.2} |")?;
        }
    }
    let growth = whole.seconds / tenth.seconds;
    println!(
        "\nMedians, {CONNECTIONS} connections. {machine}.\n\n{table}\nTen times the objects took {growth:.1} times as long."
    );
    if let Some(path) = &arguments.json {
        let of = |size: &Size| json!({"objects": size.objects, "seconds": size.seconds, "cases": CASES, "p99_ms": size.p99_ms});
        let text = format!("{:#}\n", json!([of(&tenth), of(&whole)]));
        std::fs::write(path, text).with_context(|| format!("cannot write {}", path.display()))?;
    }
    let is_met = growth <= 10.0 * RATIO_MAX && whole.p99_ms.iter().all(|(without, during)| during / without <= RATIO_MAX);
    Ok(if is_met { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn measure(context: &mut Context<'_>, arguments: &Arguments, scratch: &Path, objects: u64) -> anyhow::Result<Size> {
    let directory = scratch.join(format!("lifecycle-{objects}"));
    crate::e2e::fresh_directory(&directory)?;
    let rate = arguments.lifecycle_rate.map(|rate| format!("--lifecycle-actions-per-second={rate}"));
    let service = Service::start_on(context, Peer::Cairn, &directory, rate.as_deref().as_slice())?;
    let half = objects / 2;
    let read = objects.min(READ_OBJECTS_MAX);
    let mut bench = Bench { context, service, directory, read, seconds: arguments.seconds };
    println!("{objects} objects: filling");
    bench.load("create-bucket")?;
    for prefix in ["kept/", "old/"] {
        bench.load(&format!("put --prefix {prefix} --bytes {FILLED_BYTES} --objects {half} --connections 64"))?;
    }
    bench.load(&format!("put --prefix read/ --objects {read} --connections 16"))?;
    bench.service.settled_cpu()?;
    let mut without = (0..arguments.rounds.div_ceil(2)).map(|_| bench.round()).collect::<anyhow::Result<Vec<_>>>()?;

    bench.load(&format!("configure --subresource lifecycle --document {RULES}"))?;
    wait::until("the pass has started", START_TIMEOUT.as_secs(), || {
        let has_pass = |state| bench.pass(state).is_ok_and(|pass| !pass.is_null());
        ensure!(["running", "finished"].into_iter().any(has_pass), "there is no pass");
        Ok(())
    })?;
    let mut during = Vec::new();
    let pass = loop {
        let round = bench.round()?;
        match bench.pass("finished")? {
            Value::Null => during.push(round),
            // This round ran partly without the pass.
            pass => break pass,
        }
    };
    ensure!(!during.is_empty(), "the pass was shorter than one round; use more objects or fewer --seconds");
    ensure!(pass["counts"]["deleted"] == half && pass["counts"]["examined"] == half, "{half} objects should expire: {pass}");
    for _ in 0..arguments.rounds / 2 {
        without.push(bench.round()?);
    }
    bench.load(&format!("list --prefix kept/ --bytes {FILLED_BYTES} --objects {half} --seconds 1"))?;
    bench.service.remove()?;
    let seconds = (second_of_day(&pass["updated"])? - second_of_day(&pass["started"])?).rem_euclid(86_400.0);
    let of = |rounds: &[[f64; 2]], case: usize| median(rounds.iter().map(|round| round[case]).collect()).unwrap_or(f64::NAN);
    Ok(Size { objects, seconds, p99_ms: [0, 1].map(|case| (of(&without, case), of(&during, case))) })
}

/// The time of day in an ISO 8601 timestamp.
fn second_of_day(time: &Value) -> anyhow::Result<f64> {
    let (_, clock) = time.as_str().and_then(|time| time.split_once('T')).with_context(|| format!("{time} is not a time"))?;
    clock.trim_end_matches('Z').split(':').try_fold(0.0, |seconds, part| Ok(seconds * 60.0 + part.parse::<f64>()?))
}

struct Bench<'run, 'context> {
    context: &'run mut Context<'context>,
    service: Service,
    directory: PathBuf,
    /// The number of objects that the GET case reads.
    read: u64,
    seconds: f64,
}

impl Bench<'_, '_> {
    fn load(&mut self, arguments: &str) -> anyhow::Result<Value> {
        let arguments: Vec<&str> = arguments.split(' ').chain(["--bucket", "bench"]).collect();
        let output = super::run_load(self.context, &self.service, &arguments)?;
        ensure!(output["failed"] == 0, "{} requests failed; the first: {}", output["failed"], output["first_failure"]);
        Ok(output)
    }

    /// The p99 of each case in milliseconds. Every round writes the same keys, which bounds the disk use.
    fn round(&mut self) -> anyhow::Result<[f64; 2]> {
        let common = format!("--connections {CONNECTIONS} --seconds {}", self.seconds);
        let read = self.read;
        let put = self.load(&format!("put --prefix new/ {common}"))?;
        let get = self.load(&format!("get --prefix read/ --objects {read} {common}"))?;
        Ok([put, get].map(|output| output["p99_us"].as_f64().unwrap_or(f64::NAN) / 1e3))
    }

    fn admin(&self, arguments: &[&str]) -> anyhow::Result<Value> {
        let mut command = crate::process::without_cairn_variables(self.context.cairn());
        command.current_dir(&self.directory).args(["admin", "--data", "data", "--json"]).args(arguments);
        serde_json::from_str(&process::capture(&mut command)?).context("`cairn admin` printed no JSON")
    }

    /// The bucket's `running` or `finished` pass, or null.
    fn pass(&self, which: &str) -> anyhow::Result<Value> {
        Ok(self.admin(&["lifecycle", "status"])?["items"][0][which].clone())
    }
}
