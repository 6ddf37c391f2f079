//! `cargo xtask bench --clusters --traffic`: the bytes that cross between datacentres for each byte of an object.
//!
//! The client runs in a datacentre. The figures are the counters of the datacentres' links, less what an idle store sends.

use std::fmt::Write as _;
use std::net::SocketAddrV4;
use std::process::ExitCode;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context as _, ensure};

use super::cases::{KIB, MIB};
use super::clusters::{Labs, erasure_code, load_command, without_chunk_cache};
use super::{Arguments, conclude, report_of};
use crate::lab::life::Lab;
use crate::lab::plan::{Place, Zone, ports};
use crate::lab::stack::{balancer, gateway};
use crate::lab::{database, namespaces};
use crate::provision::{HAPROXY, MINIO_GO_LOAD};
use crate::steps::Context;
use crate::{clock, wait};

const OBJECTS: u64 = 24;
const OBJECT_BYTES: u64 = 10 * MIB;
const WAIT_SECONDS_MAX: u64 = 600;

struct Meter<'a, 'run> {
    context: &'a mut Context<'run>,
    lab: &'a Lab,
    /// The client's datacentre, which does not have the primary.
    zone: Zone,
    idle_bytes_per_second: f64,
    table: String,
}

pub fn run(mut context: Context<'_>, arguments: &Arguments) -> anyhow::Result<ExitCode> {
    let mut labs = Labs::new(&mut context, &["benchtraffic"], arguments)?;
    MINIO_GO_LOAD.provide(&mut context)?;
    let lab = labs.bring_up(&context, without_chunk_cache())?;
    let zone = database::primary(lab.name())?.others().next().context("the lab has one datacentre")?;
    let haproxy = HAPROXY.program(&context.workspace.tools());
    let own = balancer::start_in(lab.name(), zone, &format!("haproxy-{}.cfg", zone.name()), 8001, &haproxy)?;
    let shared = balancer::start_in(lab.name(), zone, "haproxy.cfg", 8002, &haproxy)?;
    let table = "| Work | Bytes between datacentres |\n|---|--:|\n".to_owned();
    let mut meter = Meter { context: &mut context, lab: &lab, zone, idle_bytes_per_second: 0.0, table };
    meter.load(zone.at(ports::S3), "create-bucket")?;
    let before = meter.sent()?;
    sleep(Duration::from_secs(10));
    meter.idle_bytes_per_second = (meter.sent()? - before) / 10.0;

    let whole = "get --seconds 3".to_owned();
    let ranges = format!("get --seconds 5 --range-bytes {}", 64 * KIB);
    meter.measure("Write", |meter| meter.load(own, "put").and_then(|bytes| meter.wait_for_repair().map(|()| bytes)))?;
    meter.measure("Read three copies", |meter| meter.load(own, &whole))?;
    meter.measure("Read three copies, through `haproxy.cfg`", |meter| meter.load(shared, &whole))?;
    meter.measure("Read 64 KiB ranges of three copies", |meter| meter.load(own, &ranges))?;
    meter.rebuild("Rebuild a zone of three copies")?;
    meter.measure("Convert to erasure coding", |meter| {
        erasure_code(meter.context, meter.lab, "STANDARD", OBJECTS * OBJECT_BYTES).map(|()| OBJECTS * OBJECT_BYTES)
    })?;
    meter.measure("Read erasure-coded objects", |meter| meter.load(own, &whole))?;
    meter.measure("Read 64 KiB ranges of erasure-coded objects", |meter| meter.load(own, &ranges))?;
    meter.rebuild("Rebuild a zone of erasure-coded objects")?;
    let table = format!("{}\nAn idle store sends {:.0} kB/s.\n", meter.table, meter.idle_bytes_per_second / 1e3);
    let markdown = labs.finish(arguments, &table)?;
    conclude(context.workspace, arguments, &markdown, &markdown.as_str().into(), &[])
}

#[allow(clippy::cast_precision_loss, reason = "the counts are far below 2^52")]
impl Meter<'_, '_> {
    fn sent(&self) -> anyhow::Result<f64> {
        Zone::ALL.into_iter().map(|zone| Ok(namespaces::bytes_sent(self.lab.name(), Place::Zone(zone))? as f64)).sum()
    }

    /// Adds a row for work that returns the bytes of objects that it handled.
    fn measure(&mut self, title: &str, work: impl FnOnce(&mut Self) -> anyhow::Result<u64>) -> anyhow::Result<()> {
        let before = self.sent()?;
        let began = clock::now();
        let bytes = work(self).with_context(|| title.to_owned())?;
        let sent = self.sent()? - before - self.idle_bytes_per_second * began.elapsed().as_secs_f64();
        let row = format!("| {title} | {:.2} |", sent.max(0.0) / bytes as f64);
        println!("{row}");
        Ok(writeln!(self.table, "{row}")?)
    }

    fn load(&mut self, endpoint: SocketAddrV4, words: &str) -> anyhow::Result<u64> {
        let program = MINIO_GO_LOAD.program(&self.context.workspace.tools());
        let mut command = load_command(self.lab.name(), Place::Zone(self.zone), &program, endpoint);
        let options = format!("{words} --bucket bench --bytes {OBJECT_BYTES} --objects {OBJECTS} --connections 6");
        let report = report_of(self.context, command.args(options.split(' ')))?;
        ensure!(report["failed"] == 0, "a request failed: {}", report["first_failure"]);
        report["bytes"].as_u64().context("the report has no bytes")
    }

    fn admin(&self, words: &str) -> anyhow::Result<serde_json::Value> {
        let words: Vec<_> = words.split(' ').collect();
        gateway::administer(&self.context.cairn(), &gateway::data(self.lab.name(), self.zone), &words)
    }

    fn wait_for_repair(&self) -> anyhow::Result<()> {
        gateway::zone_wait(&self.context.cairn(), &gateway::data(self.lab.name(), self.zone), WAIT_SECONDS_MAX)
    }

    /// Erases the SeaweedFS cluster of another datacentre, and measures its replacement.
    fn rebuild(&mut self, title: &str) -> anyhow::Result<()> {
        let lost = self.zone.others().last().context("the lab has one datacentre")?;
        self.lab.erase_seaweedfs(lost)?;
        let replace = format!("zone replace {}", lost.name());
        wait::until("the cluster can be replaced", WAIT_SECONDS_MAX, || self.admin(&replace).map(drop))?;
        self.measure(title, |meter| {
            meter.admin(&format!("{replace} --apply"))?;
            meter.wait_for_repair().map(|()| OBJECTS * OBJECT_BYTES)
        })
    }
}
