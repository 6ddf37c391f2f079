//! `cargo xtask bench --clusters --write-scaling`: small PUTs to one bucket through one, two and three gateways.
//!
//! Each gateway has its own client in its datacentre, and the primary's datacentre joins last. All processes share the same
//! cores, so the table also has the CPU time of a write, which shows what a larger machine would run out of.

use std::fmt::Write as _;
use std::process::{Command, ExitCode};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde_json::Value;

use super::cases::select_named;
use super::clusters::{self, Labs, cpu_of, load_command};
use super::peers::Peer;
use super::report::{median, shown};
use super::{Arguments, conclude, load_generator};
use crate::lab::database;
use crate::lab::plan::{Name, Place, Zone, ports};
use crate::lab::stack::gateway;
use crate::process;
use crate::steps::Context;

const VERSIONING: &str = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
const RETENTION: &str = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule><DefaultRetention>\
                         <Mode>GOVERNANCE</Mode><Days>1</Days></DefaultRetention></Rule></ObjectLockConfiguration>";
/// Long enough for the gateways to open their connections to the catalog.
const WARM_UP_SECONDS: f64 = 1.0;

/// The settings of a bucket.
#[derive(Clone, Copy)]
pub enum Bucket {
    Plain,
    /// Each write sums the bucket's rows of usage.
    Quota,
    /// A default retention, for which writes take the state machine instead of the fast path.
    Retention,
}

impl Bucket {
    fn name(self) -> &'static str {
        match self {
            Self::Plain => "plain",
            Self::Quota => "quota",
            Self::Retention => "retention",
        }
    }
}

/// One round of one row.
struct Round {
    writes_per_second: f64,
    /// That of the slowest client.
    p99_ms: f64,
    /// The CPU time of one write in the gateways, and in the PostgreSQL primary.
    gateway_ms: f64,
    primary_ms: f64,
}

/// A row of the table.
struct Case {
    bucket: Bucket,
    gateways: usize,
    /// To each gateway.
    connections: usize,
    rounds: Vec<Round>,
}

struct Bench<'a, 'run> {
    context: &'a Context<'run>,
    lab: &'a Name,
    primary: Zone,
}

/// The buckets that `only` names, or all of them if it is empty.
pub fn select(only: &[String]) -> anyhow::Result<Vec<Bucket>> {
    select_named(vec![Bucket::Plain, Bucket::Quota, Bucket::Retention], |bucket| bucket.name(), only)
}

pub fn run(mut context: Context<'_>, arguments: &Arguments) -> anyhow::Result<ExitCode> {
    let mut labs = Labs::new(&mut context, &["benchwrites"], arguments)?;
    let lab = labs.bring_up(&context, clusters::shape(Peer::Cairn, arguments))?;
    let bench = Bench { context: &context, lab: lab.name(), primary: database::primary(lab.name())? };
    let mut cases = Vec::new();
    for bucket in select(&arguments.only)? {
        bench.create(bucket)?;
        for &connections in &arguments.connections {
            cases.extend((1..=Zone::ALL.len()).map(|gateways| Case { bucket, gateways, connections, rounds: Vec::new() }));
        }
        bench.measure(cases.last().context("--connections is empty")?, "warm-up", WARM_UP_SECONDS)?;
    }
    for round in 0..arguments.rounds {
        for case in &mut cases {
            let measured = bench.measure(case, &round.to_string(), arguments.seconds)?;
            println!(
                "  {:<10} {} × {:<4} {:8.0}/s",
                case.bucket.name(),
                case.gateways,
                case.connections,
                measured.writes_per_second
            );
            case.rounds.push(measured);
        }
    }
    let markdown = labs.finish(arguments, &table(&cases))?;
    conclude(context.workspace, arguments, &markdown, &markdown.as_str().into(), &[])
}

fn table(cases: &[Case]) -> String {
    let figures: [fn(&Round) -> f64; 4] =
        [|round| round.writes_per_second, |round| round.p99_ms, |round| round.gateway_ms, |round| round.primary_ms];
    let mut text =
        "| Bucket | Gateways | Connections to each | Writes/s | p99 ms | Gateways' CPU ms | Primary's CPU ms |\n".to_owned();
    text.push_str("|---|--:|--:|--:|--:|--:|--:|\n");
    for Case { bucket, gateways, connections, rounds } in cases {
        let cells = figures.map(|figure| shown(median(rounds.iter().map(figure).collect()))).join(" | ");
        let _ = writeln!(text, "| {} | {gateways} | {connections} | {cells} |", bucket.name());
    }
    text
}

/// Runs a load in which no request may fail.
fn report(mut load: Command) -> anyhow::Result<Value> {
    let report: Value = serde_json::from_str(&process::capture(&mut load)?).context("the load generator's report is not JSON")?;
    ensure!(report["failed"] == 0, "{} requests failed; the first: {}", report["failed"], report["first_failure"]);
    Ok(report)
}

impl Bench<'_, '_> {
    fn load(&self, zone: Zone, bucket: Bucket, words: &str) -> Command {
        let mut command = load_command(self.lab, Place::Zone(zone), &load_generator(self.context), zone.at(ports::S3));
        command.args(words.split(' ')).args(["--bucket", bucket.name()]);
        command
    }

    fn create(&self, bucket: Bucket) -> anyhow::Result<()> {
        let send = |words: &str| report(self.load(self.primary, bucket, words)).map(drop);
        send("create-bucket")?;
        match bucket {
            Bucket::Plain => Ok(()),
            Bucket::Quota => {
                let mut admin = crate::process::without_cairn_variables(self.context.cairn());
                admin.args(["admin", "--data"]).arg(gateway::data(self.lab, self.primary));
                process::capture(admin.args(["bucket", "set", bucket.name(), "--size", "1TiB"])).map(drop)
            }
            Bucket::Retention => {
                send(&format!("configure --subresource versioning --document {VERSIONING}"))?;
                send(&format!("configure --subresource object-lock --document {RETENTION}"))
            }
        }
    }

    /// The CPU time of all gateways, and that of the primary.
    fn cpu(&self) -> anyhow::Result<[Duration; 2]> {
        let gateways = Zone::ALL.into_iter().map(|zone| cpu_of(self.lab, zone, |name| name == "cairn"));
        Ok([gateways.sum::<anyhow::Result<_>>()?, cpu_of(self.lab, self.primary, |name| name == "postgres")?])
    }

    /// Writes new keys, whose names start with `series`.
    fn measure(&self, case: &Case, series: &str, seconds: f64) -> anyhow::Result<Round> {
        let Case { bucket, gateways, connections, .. } = *case;
        let loads = self.primary.others().chain([self.primary]).take(gateways).map(|zone| {
            let prefix = format!("{series}-{gateways}-{connections}/{}/", zone.name());
            self.load(zone, bucket, &format!("put --prefix {prefix} --connections {connections} --seconds {seconds}"))
        });
        let before = self.cpu()?;
        let reports: Vec<Value> = std::thread::scope(|scope| {
            let clients: Vec<_> = loads.map(|load| scope.spawn(move || report(load))).collect();
            clients.into_iter().map(|client| client.join().ok().context("a client panicked")?).collect::<anyhow::Result<_>>()
        })?;
        let after = self.cpu()?;
        let all = |name: &'static str| reports.iter().map(move |report| report[name].as_f64().unwrap_or_default());
        let writes: f64 = all("requests").sum();
        let [gateway_ms, primary_ms] = [0, 1].map(|part| after[part].saturating_sub(before[part]).as_secs_f64() * 1e3 / writes);
        let writes_per_second = writes / all("seconds").fold(0.0, f64::max);
        Ok(Round { writes_per_second, p99_ms: all("p99_us").fold(0.0, f64::max) / 1e3, gateway_ms, primary_ms })
    }
}
