//! One tenant floods the load balancer with far more writers than the catalog can serve (M8).

use std::collections::BTreeMap;
use std::fs::File;
use std::path::PathBuf;
use std::process::Command;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde::Deserialize;
use serde_json::{Value, json};

use super::gateways::Fault;
use super::{Programs, RECOVERY_SECONDS_MAX, Shape, Suite};
use crate::lab::http;
use crate::lab::plan::{Place, Zone, ports};
use crate::process::{Running, Streams};
use crate::provision::{BOTO3, PROMTOOL};
use crate::{clock, wait};

const WRITERS: u32 = 2100;
const ROUND_TRIP_MS: u64 = 5;
const PEAK_SECONDS: u64 = 20;
const FLOOD_SECONDS: u64 = 300;
/// How long the flood continues after a failover.
const AFTER_FAILOVER: Duration = Duration::from_secs(15);
const SCRAPE_SECONDS: u64 = 15;
const ALERT: &str = "CairnWritesSlow";
/// The alert's runbook starts with this gauge.
const WAITING: &str = "cairn_catalog_commits_waiting{";

/// The output of `flood.py`.
#[derive(Debug, Deserialize)]
struct FloodReport {
    /// Successful writes per second, with few writers and in the flood.
    peak_rate: f64,
    rate: f64,
    /// The time from the last successful write to the end of the flood.
    last_success_s: f64,
    /// The flood's requests, by `ok`, error code or failure of the connection.
    outcomes: BTreeMap<String, u64>,
    slow_down_median_s: f64,
    /// Without each writer's first request, which also waits while all the connections are opened.
    slow_down_p99_s: f64,
    /// Of every request.
    slow_down_max_s: f64,
    get_p99_s: f64,
    polite_failures: Vec<String>,
    normal_after_s: f64,
    /// The keys that have lost an acknowledged write, or hold one that got `SlowDown`.
    wrong: u64,
}

/// A running `flood.py`.
struct Flood {
    client: Running,
    /// Exists while the flood lasts.
    marker: PathBuf,
    output: PathBuf,
}

/// The values of each series, one for each scrape.
type Scrapes = BTreeMap<String, Vec<String>>;

impl Suite<'_, '_> {
    /// The flooding tenant is slowed down, nothing else suffers, and the alert leads to that tenant.
    pub fn flood(&mut self) -> anyhow::Result<()> {
        self.in_flood_lab(|suite| {
            suite.without_failover(|suite| {
                let flood = suite.start_flood(PEAK_SECONDS)?;
                let scrapes = suite.scrape_during(&flood)?;
                let report = suite.finish_flood(flood)?;
                ensure!(report.outcomes.keys().eq(["SlowDown", "ok"]), "the flood got {:?}", report.outcomes);
                ensure!(report.slow_down_median_s < 3.0, "SlowDown took {} s", report.slow_down_median_s);
                ensure!(report.slow_down_p99_s < 4.0, "SlowDown took {} s at the 99th percentile", report.slow_down_p99_s);
                ensure!(report.slow_down_max_s < 15.0, "the slowest SlowDown took {} s", report.slow_down_max_s);
                ensure!(report.rate >= 0.8 * report.peak_rate, "{} of {} writes per second", report.rate, report.peak_rate);
                ensure!(report.get_p99_s < 1.0, "the other tenant's GETs took {} s", report.get_p99_s);
                ensure!(report.polite_failures.is_empty(), "the other tenant got {:?}", report.polite_failures);
                ensure!(report.normal_after_s <= 5.0, "service was normal only after {} s", report.normal_after_s);
                let total = |values: &[String]| values.iter().filter_map(|value| value.parse::<u64>().ok()).sum::<u64>();
                let longest = scrapes.iter().filter(|(series, _)| series.starts_with(WAITING)).max_by_key(|(_, all)| total(all));
                ensure!(longest.is_some_and(|(series, _)| series.contains("\"noisy\"")), "the longest queue is {longest:?}");
                suite.expect_alert(&scrapes)
            })
        })
    }

    /// The primary's datacentre is killed during the flood.
    pub fn failover_in_flood(&mut self) -> anyhow::Result<()> {
        self.in_flood_lab(|suite| {
            let flood = suite.start_flood(0)?;
            suite.disturb(0, |suite, primary| {
                Fault::Kill.inject(suite.lab()?, primary)?;
                suite.wait_for_successor_of(primary)?;
                sleep(AFTER_FAILOVER);
                std::fs::remove_file(&flood.marker).context("the flood ended before the failover")
            })?;
            let idle = suite.finish_flood(flood)?.last_success_s;
            ensure!(idle < 5.0, "no write succeeded in the last {idle} s of the flood");
            Ok(())
        })
    }

    fn in_flood_lab(&mut self, scenario: impl FnOnce(&mut Self) -> anyhow::Result<()>) -> anyhow::Result<()> {
        let shape = Shape { round_trip_ms: ROUND_TRIP_MS, ..Shape::default() };
        self.in_new_lab("flood", shape, &Programs::of(self.context), scenario)
    }

    fn start_flood(&self, peak_seconds: u64) -> anyhow::Result<Flood> {
        self.wait_until_healthy()?;
        let marker = self.scratch("flooding")?;
        let output = self.scratch("flood")?;
        let mut command = self.client(BOTO3.program(&self.context.workspace.tools()))?;
        for (tenant, variable) in [("noisy", "NOISY_KEY"), ("polite", "POLITE_KEY")] {
            self.administer(Zone::Geneva, &["tenant", "create", tenant])?;
            let key = self.administer(Zone::Geneva, &["key", "create", "--whole-tenant", "--tenant", tenant])?;
            let text = |name: &str| key[name].as_str().with_context(|| format!("the key has no {name}"));
            command.env(variable, format!("{}:{}", text("accessKeyId")?, text("secretAccessKey")?));
        }
        command.arg(self.context.workspace.root().join("tests/cluster/lab/flood.py")).arg(&marker);
        command.args([WRITERS.into(), peak_seconds, FLOOD_SECONDS].map(|number| number.to_string()));
        let streams = Streams { input: None, output: File::create(&output)?, errors: self.context.log.try_clone()? };
        let client = Running::start(&mut command, streams)?;
        wait::until("the flood has started", RECOVERY_SECONDS_MAX, || Ok(marker.metadata().map(drop)?))?;
        Ok(Flood { client, marker, output })
    }

    fn finish_flood(&mut self, flood: Flood) -> anyhow::Result<FloodReport> {
        let report = Self::client_report(flood.client, &flood.output, clock::now() + Duration::from_secs(RECOVERY_SECONDS_MAX))?;
        self.context.say(&format!("       {report}"))?;
        let report: FloodReport = serde_json::from_value(report)?;
        ensure!(report.wrong == 0, "{} keys have lost an acknowledged write or hold a rejected one", report.wrong);
        Ok(report)
    }

    /// Scrapes the metrics of the commit queue from every gateway, as Prometheus would.
    fn scrape_during(&self, flood: &Flood) -> anyhow::Result<Scrapes> {
        let mut scrapes = Scrapes::new();
        let began = clock::now();
        for round in (0..FLOOD_SECONDS / SCRAPE_SECONDS).take_while(|_| flood.marker.exists()) {
            sleep(Duration::from_secs(round * SCRAPE_SECONDS).saturating_sub(began.elapsed()));
            for zone in Zone::ALL {
                let text =
                    String::from_utf8(http::get(self.name()?, Place::Zone(zone), zone.at(ports::METRICS), "/metrics")?.body)?;
                for line in text.lines().filter(|line| line.starts_with("cairn_catalog_commit")) {
                    let Some((series, value)) = line.rsplit_once("} ") else { continue };
                    let series = format!("{series},job=\"cairn\",instance=\"{}\"}}", zone.name());
                    scrapes.entry(series).or_default().push(value.to_owned());
                }
            }
        }
        Ok(scrapes)
    }

    /// Evaluates the shipped rules on the scrapes.
    fn expect_alert(&mut self, scrapes: &Scrapes) -> anyhow::Result<()> {
        let series: Value =
            scrapes.iter().map(|(series, values)| json!({"series": series, "values": values.join(" ")})).collect();
        let interval = format!("{SCRAPE_SECONDS}s");
        let end = format!("{}s", FLOOD_SECONDS - SCRAPE_SECONDS);
        let is_silent = format!("absent(ALERTS{{alertname=\"{ALERT}\", alertstate=\"firing\"}})");
        let test = json!({"expr": is_silent, "eval_time": end, "exp_samples": []});
        let cases = json!({
            "rule_files": [self.context.workspace.root().join("charts/cairn/files/alerts.yaml")],
            "evaluation_interval": interval,
            "tests": [{"interval": interval, "input_series": series, "promql_expr_test": [test]}],
        });
        let path = self.scratch("cases.yaml")?;
        std::fs::write(&path, cases.to_string())?;
        let mut promtool = Command::new(PROMTOOL.program(&self.context.workspace.tools()));
        self.context.run(promtool.args(["test", "rules"]).arg(path)).with_context(|| format!("{ALERT} did not fire"))
    }
}
