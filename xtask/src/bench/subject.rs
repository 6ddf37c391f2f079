//! Prepares a service's data and measures one case on it, in the same way on one machine and in the lab.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::ensure;
use serde_json::Value;

use super::cases::{Case, KIB, Kind, MIB, Operation};
use super::peers::Peer;
use super::report::{Measurement, Results};
use super::variants::Variant;
use super::{Arguments, page_cache, report_of};
use crate::steps::Context;

/// The most data that one measurement writes, which limits disk use.
const WRITTEN_BYTES_MAX: u64 = 2048 * MIB;
/// The data that a new subject holds.
pub const WARM_UP_BYTES: u64 = 8 * MIB;

/// A running S3 service.
pub trait Endpoint {
    /// Whether Cairn keeps chunks in its own memory here, from which the benchmark cannot evict them.
    const HAS_CHUNK_CACHE: bool;

    fn peer(&self) -> Peer;
    /// The load generator, with the service's address and credentials.
    fn load_command(&self, context: &Context<'_>) -> Command;
    /// The same for listings.
    fn list_command(&self, context: &Context<'_>) -> Command {
        self.load_command(context)
    }
    /// The CPU time of the S3 gateways alone, which only a lab tells apart.
    fn gateway_cpu(&self) -> anyhow::Result<Duration> {
        Ok(Duration::ZERO)
    }
    /// Waits for deferred work, and returns the total CPU time of the service's processes.
    fn settled_cpu(&self) -> anyhow::Result<Duration>;
    /// The directory that holds all of the service's data.
    fn directory(&self) -> PathBuf;
    /// Drops what writes have left in Cairn's own memory. A clustered gateway caches only what it has read.
    fn empty_memory(&mut self, _: &mut Context<'_>) -> anyhow::Result<()> {
        Ok(())
    }
}

/// A service with the benchmark's bucket.
pub struct Subject<'run, E> {
    pub endpoint: E,
    arguments: &'run Arguments,
    /// The number of objects below each prefix.
    objects: BTreeMap<String, u64>,
}

/// Measures every case on every subject. The subjects take turns.
pub fn run_round<E: Endpoint>(
    context: &mut Context<'_>,
    subjects: &mut [Subject<'_, E>],
    cases: &[Case],
    round: usize,
    results: &mut Results,
) -> anyhow::Result<()> {
    println!("round {}", round + 1);
    // Rotate the order, because a service may find the disk still busy with its predecessor's writes.
    subjects.sort_by_key(|subject| subject.endpoint.peer());
    subjects.rotate_left(round % subjects.len());
    for case in cases {
        let mut turns = Vec::new();
        // All data is written first, so that the turns follow each other closely.
        for subject in subjects.iter_mut().filter(|subject| subject.endpoint.peer().runs(*case)) {
            let turn = subject.prepare_turn(context, *case, &round.to_string())?;
            turns.push((subject, turn));
        }
        for (subject, turn) in turns {
            let measurement = subject.take_turn(context, turn)?;
            results.add(subject.endpoint.peer(), *case, measurement);
        }
    }
    Ok(())
}

/// A case whose data is in place.
struct Turn {
    case: Case,
    prefix: String,
    /// The load generator's arguments.
    load: String,
}

/// One run of the load generator.
struct Pass {
    report: Value,
    /// The CPU time that the service used meanwhile.
    cpu: Duration,
    /// The gateways' part of it.
    gateway_cpu: Duration,
}

impl<'run, E: Endpoint> Subject<'run, E> {
    /// Creates the bucket, and writes to it so that no measurement includes the creation of volumes.
    pub fn new(context: &mut Context<'_>, endpoint: E, arguments: &'run Arguments) -> anyhow::Result<Self> {
        let mut subject = Self { endpoint, arguments, objects: BTreeMap::new() };
        subject.prepare(context, &["create-bucket"])?;
        if let Peer::Variant(variant) = subject.endpoint.peer() {
            if let Some(bucket) = variant.target_bucket() {
                subject.prepare(context, &["create-bucket", "--bucket", bucket])?;
            }
            let subresource = variant.subresource();
            let document = variant.document();
            subject.prepare(context, &["configure", "--subresource", subresource, "--document", document])?;
        }
        subject.fill(context, "warm-up/", 64 * KIB, WARM_UP_BYTES / (64 * KIB))?;
        // A new service's background work would slow down the one that is measured first.
        subject.endpoint.settled_cpu()?;
        Ok(subject)
    }

    /// Measures a case. The cases of one size in the same `series` share their objects.
    pub fn measure(&mut self, context: &mut Context<'_>, case: Case, series: &str) -> anyhow::Result<Measurement> {
        let turn = self.prepare_turn(context, case, series)?;
        self.take_turn(context, turn)
    }

    /// Whether the objects are evicted and read again, because a few large ones are read before a turn ends.
    fn repeats(&self, operation: Operation) -> bool {
        operation.kind == Kind::GetUncached && operation.is_large() && (!E::HAS_CHUNK_CACHE || self.arguments.no_chunk_cache)
    }

    fn prepare_turn(&mut self, context: &mut Context<'_>, case: Case, series: &str) -> anyhow::Result<Turn> {
        let Case { operation: Operation { kind, bytes }, connections } = case;
        let range = format!("get --range-bytes {bytes}");
        let bytes = if kind == Kind::Range { 10 * MIB } else { bytes };
        // A lab keeps its data between rounds, so its large sets are written only once.
        let prefix = if kind == Kind::List {
            "list/".to_owned()
        } else if matches!(kind, Kind::GetRecent | Kind::Range) || (E::HAS_CHUNK_CACHE && self.repeats(case.operation)) {
            format!("read/{bytes}/")
        } else {
            format!("read/{series}-{bytes}-{connections}/")
        };
        let hot = (32 * MIB / bytes).clamp(16, 256);
        // Every service gets the same number of objects, so a slow writer has no smaller set to cache.
        let many = if bytes <= 4 * KIB { 4000 } else { (800 * MIB / bytes).min(2000) };
        let (command, objects) = match kind {
            Kind::Put => ("put", WRITTEN_BYTES_MAX / bytes),
            Kind::Multipart => ("multipart", WRITTEN_BYTES_MAX / bytes),
            Kind::GetUncached => ("get-each", (128 * MIB / bytes).clamp(64, 4000)),
            Kind::Get => ("get", hot),
            Kind::GetRecent => ("get", many),
            Kind::Range => (range.as_str(), many),
            Kind::List => ("list", self.arguments.objects),
            Kind::Mixed => ("mixed", hot),
        };
        let data = format!("--prefix {prefix} --bytes {bytes} --objects {objects}");
        if !matches!(kind, Kind::Put | Kind::Multipart) {
            self.fill(context, &prefix, bytes, objects)?;
        }
        if matches!(kind, Kind::Get | Kind::Mixed) {
            // A cache may admit data only at its fourth read.
            for _ in 0..4 {
                self.prepare(context, &words(&format!("get-each {data} --connections 16")))?;
            }
        }
        // Uncached GETs have no time limit, so that a slow service reads the same objects as a fast one.
        let limit = if kind == Kind::GetUncached { String::new() } else { format!(" --seconds {}", self.arguments.seconds) };
        Ok(Turn { case, prefix, load: format!("{command} {data} --connections {connections}{limit}") })
    }

    fn take_turn(&mut self, context: &mut Context<'_>, turn: Turn) -> anyhow::Result<Measurement> {
        let Turn { case, prefix, load } = turn;
        let kind = case.operation.kind;
        let mut load = words(&load);
        if self.endpoint.peer() == Peer::Variant(Variant::Anonymous) {
            load.push("--anonymous");
        }
        let repeats = self.repeats(case.operation);
        let Pass { mut report, mut cpu, mut gateway_cpu } = self.pass(context, kind, &load)?;
        while repeats && report["seconds"].as_f64().is_some_and(|elapsed| elapsed < self.arguments.seconds) {
            let next = self.pass(context, kind, &load)?;
            report = combined(&report, next.report);
            cpu += next.cpu;
            gateway_cpu += next.gateway_cpu;
        }
        let mut measurement = Measurement::read(&report, cpu)?;
        measurement.gateway_cpu_ms = Measurement::read(&report, gateway_cpu)?.cpu_ms;
        if kind == Kind::Put && report["failed"] == 0 {
            self.objects.insert(prefix, report["requests"].as_u64().unwrap_or_default());
        }
        println!("  {:<14} {case:<17} {}", self.endpoint.peer().name(), measurement.line());
        Ok(measurement)
    }

    fn pass(&mut self, context: &mut Context<'_>, kind: Kind, load: &[&str]) -> anyhow::Result<Pass> {
        if kind == Kind::GetUncached {
            self.endpoint.empty_memory(context)?;
        }
        // Only clean pages can be evicted.
        rustix::fs::sync();
        if kind == Kind::GetUncached {
            page_cache::evict_all(&self.endpoint.directory())?;
        }
        let before = self.endpoint.settled_cpu()?;
        let gateways_before = self.endpoint.gateway_cpu()?;
        let report = self.load(context, load)?;
        let cpu = self.endpoint.settled_cpu()?.saturating_sub(before);
        Ok(Pass { report, cpu, gateway_cpu: self.endpoint.gateway_cpu()?.saturating_sub(gateways_before) })
    }

    /// Writes the objects that a prefix still needs.
    fn fill(&mut self, context: &mut Context<'_>, prefix: &str, bytes: u64, objects: u64) -> anyhow::Result<()> {
        let first = self.objects.get(prefix).copied().unwrap_or_default();
        if first < objects {
            let load =
                format!("put --prefix {prefix} --bytes {bytes} --first {first} --objects {} --connections 16", objects - first);
            self.prepare(context, &words(&load))?;
            self.objects.insert(prefix.to_owned(), objects);
        }
        Ok(())
    }

    /// Runs a load in which no request may fail.
    fn prepare(&self, context: &mut Context<'_>, load: &[&str]) -> anyhow::Result<()> {
        let report = self.load(context, load)?;
        let peer = self.endpoint.peer().title();
        ensure!(report["failed"] == 0, "{peer}: {} requests failed; the first: {}", report["failed"], report["first_failure"]);
        Ok(())
    }

    fn load(&self, context: &mut Context<'_>, load: &[&str]) -> anyhow::Result<Value> {
        let is_listing = load.first() == Some(&"list");
        let mut command = if is_listing { self.endpoint.list_command(context) } else { self.endpoint.load_command(context) };
        let bucket: &[&str] = if load.contains(&"--bucket") { &[] } else { &["--bucket", "bench"] };
        command.args(load).args(bucket);
        if self.arguments.unsigned {
            command.arg("--unsigned");
        }
        report_of(context, &mut command)
    }
}

/// The load generator's report of one more pass, with the `earlier` passes added. Percentiles are those of the slowest pass.
fn combined(earlier: &Value, mut report: Value) -> Value {
    let number = |report: &Value, name: &str| report[name].as_f64().unwrap_or_default();
    for name in ["requests", "failed", "bytes"] {
        report[name] = (report[name].as_u64().unwrap_or_default() + earlier[name].as_u64().unwrap_or_default()).into();
    }
    for name in ["seconds", "own_cpu_seconds"] {
        report[name] = (number(&report, name) + number(earlier, name)).into();
    }
    for name in ["p50_us", "p99_us"] {
        report[name] = number(&report, name).max(number(earlier, name)).into();
    }
    report
}

fn words(text: &str) -> Vec<&str> {
    text.split(' ').collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn passes_add_up_to_one_measurement() {
        let first = json!({"requests": 64, "failed": 1, "seconds": 1.0, "p99_us": 9000});
        let second = json!({"requests": 56, "failed": 0, "seconds": 2.0, "p99_us": 4000});
        let measured = Measurement::read(&combined(&combined(&Value::Null, first), second), Duration::ZERO).unwrap();
        assert_eq!(format!("{} {} {}", measured.requests_per_second, measured.p99_ms, measured.failed), "40 9 1");
    }
}
