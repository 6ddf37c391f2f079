//! Service continuity when PostgreSQL's primary fails or is moved (P6, P7, P10). Stock clients measure their pauses through the
//! load balancer, while other clients record a history through every gateway for the linearizability checker.

use std::fs::File;
use std::process::Command;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context as _, ensure};

use super::gateways::Fault;
use super::{Programs, RECOVERY_SECONDS_MAX, ROUND_TRIP_MS, Shape, Suite};
use crate::history::ContinuityReport;
use crate::lab::component::{self, Home};
use crate::lab::plan::{Place, Zone, ports};
use crate::lab::stack::patroni;
use crate::lab::{database, http, wire};
use crate::process::{Running, Streams};
use crate::provision::{BOTO3, PATRONI};
use crate::{clock, wait};

/// The clients run while this file exists.
const MARKER: &str = "running";
/// How long clients run before and after a disturbance.
const CALM: Duration = Duration::from_secs(3);
/// A delay that outlasts every scenario, in milliseconds.
const FOREVER_MS: u64 = 3_600_000;
const OVERLOAD_THREADS: u32 = 256;
/// The name of the longest wait for an old object, among the clients in the datacentres that did not have the primary.
const OLD_OBJECT: &str = "old object";
const OLD_OBJECT_SECONDS_MAX: f64 = 1.5;
/// `--max-requests` of gateways that the writers fill.
const FEW_REQUESTS: u32 = 32;

impl Suite<'_, '_> {
    /// Runs the clients during a disturbance, which gets the primary's datacentre. Checks their history, and heals the lab.
    pub(super) fn disturb(
        &mut self,
        flood_threads: u32,
        disturbance: impl FnOnce(&mut Self, Zone) -> anyhow::Result<()>,
    ) -> anyhow::Result<ContinuityReport> {
        self.disturb_clients(self.continuity_client(flood_threads)?, disturbance)
    }

    pub(super) fn continuity_client(&self, flood_threads: u32) -> anyhow::Result<Command> {
        let marker = self.scratch(MARKER)?;
        let mut command = self.client(BOTO3.program(&self.context.workspace.tools()))?;
        command
            .arg(self.context.workspace.root().join("tests/cluster/lab/continuity.py"))
            .arg(&marker)
            .arg(flood_threads.to_string());
        command.args(Zone::ALL.map(|zone| format!("http://{}", zone.at(ports::S3))));
        Ok(command)
    }

    /// Like `disturb`, with a command from `continuity_client`.
    pub(super) fn disturb_clients(
        &mut self,
        mut command: Command,
        disturbance: impl FnOnce(&mut Self, Zone) -> anyhow::Result<()>,
    ) -> anyhow::Result<ContinuityReport> {
        self.wait_until_healthy()?;
        let marker = self.scratch(MARKER)?;
        let output = self.scratch("output")?;
        let primary = self.primary()?;
        let streams = Streams { input: None, output: File::create(&output)?, errors: self.context.log.try_clone()? };
        let client = Running::start(&mut command, streams)?;
        wait::until("the clients have started", RECOVERY_SECONDS_MAX, || Ok(marker.metadata().map(drop)?))?;
        sleep(CALM);
        let disturbed = disturbance(self, primary);
        wire::ask(self.name()?, "unslow")?;
        sleep(CALM);
        std::fs::remove_file(marker)?;
        disturbed?;
        // The client reads everything back while a failed datacentre is still offline.
        let report = Self::client_report(client, &output, clock::now() + Duration::from_secs(RECOVERY_SECONDS_MAX))?;
        let mut report: ContinuityReport = serde_json::from_value(report)?;
        ensure!(report.verified > 0, "no write was acknowledged");
        ensure!(report.waits.len() == Zone::ALL.len(), "the client reports the waits {:?}", report.waits);
        let elsewhere = Zone::ALL.iter().zip(&report.waits).filter(|(zone, _)| **zone != primary);
        report.pauses.insert(OLD_OBJECT.to_owned(), elsewhere.map(|(_, wait)| *wait).fold(0.0, f64::max));
        let requests = report.check()?;
        let ContinuityReport { pauses, failures, verified, .. } = &report;
        let zone = primary.name();
        self.context.say(&format!(
            "       {zone}: slowest requests in seconds {pauses:?}; {} failed; {verified} writes verified; {requests} requests linearizable",
            failures.len()
        ))?;
        self.lab()?.heal(primary)?;
        self.wait_until_healthy()?;
        Ok(report)
    }

    pub(super) fn wait_for_successor_of(&self, old: Zone) -> anyhow::Result<()> {
        wait::until("another server is the primary", RECOVERY_SECONDS_MAX, || self.has_successor(old)).map(drop)
    }

    pub(super) fn has_successor(&self, old: Zone) -> anyhow::Result<()> {
        let name = self.name()?;
        let is_primary = |zone: Zone| {
            http::get(name, Place::Zone(zone), zone.at(ports::PATRONI), "/primary").is_ok_and(|response| response.status == 200)
        };
        ensure!(old.others().any(is_primary), "no standby has been promoted");
        Ok(())
    }

    /// Delays what one datacentre sends to another, on the connections to one port or to all (0).
    pub(super) fn slow(&self, from: Zone, to: Zone, port: u16, milliseconds: u64) -> anyhow::Result<()> {
        wire::ask(self.name()?, &format!("slow {} {} {port} {milliseconds}", from.address(), to.address())).map(drop)
    }

    pub(super) fn patronictl_command(&self, arguments: &[&str]) -> anyhow::Result<Command> {
        let mut command = self.client(PATRONI.program(&self.context.workspace.tools()).with_file_name("patronictl"))?;
        let configuration = component::directory(self.name()?, Home::Zone(Zone::Geneva), patroni::NAME).join("patroni.yml");
        command.arg("-c").arg(configuration).args(arguments);
        Ok(command)
    }

    pub(super) fn patronictl(&mut self, arguments: &[&str]) -> anyhow::Result<()> {
        let mut command = self.patronictl_command(arguments)?;
        self.context.run(&mut command)
    }

    pub(super) fn without_failover<T>(&mut self, scenario: impl FnOnce(&mut Self) -> anyhow::Result<T>) -> anyhow::Result<()> {
        self.wait_until_healthy()?;
        let name = self.name()?.clone();
        let timeline =
            || database::members(&name)?.iter().filter_map(|member| member.timeline).max().context("no timeline is known");
        let before = timeline()?;
        scenario(self)?;
        ensure!(timeline()? == before, "there was a failover");
        Ok(())
    }

    pub(super) fn has_key(&self, zone: Zone, key: &str) -> anyhow::Result<bool> {
        Ok(database::key(self.name()?, zone, key)?.is_some())
    }

    /// An early failover prevents another one for a while (P7), which would add to the next scenario's pause.
    pub(super) fn wait_for_cooldown(&self) -> anyhow::Result<()> {
        wait::until("the failover cooldown has ended", RECOVERY_SECONDS_MAX, || {
            ensure!(!self.has_key(Zone::Geneva, "cairn-failover-cooldown")?, "its key exists");
            Ok(())
        })
        .map(drop)
    }

    /// The primary's whole datacentre fails.
    pub fn primary_is_lost(&mut self, fault: Fault) -> anyhow::Result<ContinuityReport> {
        self.wait_for_cooldown()?;
        let report = self.disturb(0, |suite, primary| {
            fault.inject(suite.lab()?, primary)?;
            suite.wait_for_successor_of(primary)
        })?;
        let pause = report.pauses.get("put").context("the client reports no pause of writes")?;
        self.context.say(&format!("measured: writes paused for {pause} s when the primary's datacentre was {}", fault.word()))?;
        Ok(report)
    }

    /// The same on a machine that runs nothing else. Beside other suites, a health check can time out and close connections.
    pub fn service_continues(&mut self, fault: Fault) -> anyhow::Result<()> {
        (0..self.failover_rounds()).try_for_each(|_| self.primary_is_lost(fault)?.no_request_failed())
    }

    /// Clients in the other datacentres hardly wait for an object that has not just changed.
    pub fn reads_continue(&mut self, fault: Fault) -> anyhow::Result<()> {
        for _ in 0..self.failover_rounds() {
            let waited = self.primary_is_lost(fault)?.pauses[OLD_OBJECT];
            ensure!(waited <= OLD_OBJECT_SECONDS_MAX, "a client waited {waited} s for an old object");
        }
        Ok(())
    }

    fn failover_rounds(&self) -> u32 {
        self.size(1, 5)
    }

    /// Runs in a separate lab, whose gateways run fewer requests than there are writers.
    pub fn waiting_writers(&mut self) -> anyhow::Result<()> {
        let gateway_variables = vec![("CAIRN_MAX_REQUESTS".to_owned(), FEW_REQUESTS.to_string())];
        let shape = Shape { round_trip_ms: ROUND_TRIP_MS, gateway_variables, ..Shape::default() };
        self.in_new_lab("few", shape, &Programs::of(self.context), |suite| {
            let report = suite.disturb(6 * FEW_REQUESTS, |suite, primary| {
                // A pause makes the writers wait for longer than a failover does.
                suite.patronictl(&["pause"])?;
                sleep(4 * CALM);
                suite.patronictl(&["resume"])?;
                sleep(CALM);
                Fault::Kill.inject(suite.lab()?, primary)?;
                suite.wait_for_successor_of(primary)
            })?;
            suite.context.say(&format!("       attempts that got SlowDown: {:?}", report.slowed))?;
            ensure!(report.slowed.contains_key("PutObject"), "the writers did not fill the gateways");
            let is_write = |operation: &String| ["PutObject", "DeleteObject"].contains(&operation.as_str());
            ensure!(report.slowed.keys().all(is_write), "reads got SlowDown");
            ensure!(report.failures.iter().all(|failure| failure.starts_with("put")), "reads failed: {:?}", report.failures);
            Ok(())
        })
    }

    /// The primary's datacentre receives but cannot send to the other two. Clients still reach its gateway.
    pub fn asymmetric_partition(&mut self) -> anyhow::Result<()> {
        self.disturb(0, |suite, primary| {
            primary.others().try_for_each(|other| suite.slow(primary, other, 0, FOREVER_MS))?;
            suite.wait_for_successor_of(primary)?;
            sleep(CALM);
            Ok(())
        })
        .map(drop)
    }

    /// The standbys show commits that the primary does not, because their acknowledgements arrive late and then not at all.
    pub fn delayed_feedback(&mut self) -> anyhow::Result<()> {
        self.disturb(0, |suite, primary| {
            for milliseconds in [1500, FOREVER_MS] {
                primary.others().try_for_each(|other| suite.slow(other, primary, ports::POSTGRESQL, milliseconds))?;
                sleep(4 * CALM);
            }
            Ok(())
        })
        .map(drop)
    }

    /// One datacentre cannot reach the primary.
    pub fn bad_link(&mut self) -> anyhow::Result<()> {
        self.without_failover(|suite| {
            suite.disturb(0, |suite, primary| {
                suite.slow(primary, primary.others().next().context("no other datacentre")?, ports::POSTGRESQL, FOREVER_MS)?;
                sleep(4 * CALM);
                Ok(())
            })
        })
    }

    /// More writers than the catalog has connections, with 100 ms between datacentres.
    pub fn overload(&mut self) -> anyhow::Result<()> {
        let duration = Duration::from_mins(self.size(2, 10));
        self.without_failover(|suite| {
            suite.disturb(OVERLOAD_THREADS, |suite, _| {
                wire::ask(suite.name()?, "round-trip 100")?;
                sleep(duration);
                wire::ask(suite.name()?, &format!("round-trip {ROUND_TRIP_MS}")).map(drop)
            })
        })
    }

    pub fn switchover(&mut self) -> anyhow::Result<()> {
        self.disturb(0, |suite, primary| {
            let candidate = primary.others().next().context("no other datacentre")?;
            suite.patronictl(&["switchover", "--force", "--leader", primary.name(), "--candidate", candidate.name()])?;
            suite.wait_for_successor_of(primary)
        })?
        .no_request_failed()
    }

    /// A switchover names a standby that lacks acknowledged commits. Patroni itself compares no positions then (ADR 79).
    pub fn lagging_candidate(&mut self) -> anyhow::Result<()> {
        const TIMELINE: &str = "SELECT left(pg_walfile_name(pg_current_wal_lsn()), 8)";
        self.disturb(0, |suite, primary| {
            let candidate = primary.others().next().context("no other datacentre")?;
            let before = suite.commit(TIMELINE)?;
            suite.slow(primary, candidate, ports::POSTGRESQL, FOREVER_MS)?;
            suite.commit("INSERT INTO public.remarks VALUES ('not on the candidate')")?;
            sleep(CALM);
            suite.patronictl(&["switchover", "--force", "--leader", primary.name(), "--candidate", candidate.name()])?;
            wait::until("a new primary commits", 3 * patroni::LEADER_SECONDS, || {
                ensure!(suite.commit(TIMELINE)? != before, "no server has been promoted");
                suite.commit("INSERT INTO public.remarks VALUES (gen_random_uuid())").map(drop)
            })?;
            let rows = suite.commit("SELECT count(*) FROM public.remarks WHERE note = 'not on the candidate'")?;
            ensure!(rows == "1", "{} was promoted without an acknowledged commit", suite.primary()?.name());
            Ok(())
        })
        .map(drop)
    }

    /// Patroni is paused for longer than writes wait.
    pub fn paused(&mut self) -> anyhow::Result<()> {
        const ADVICE: &str = "patronictl resume";
        let report = self.disturb(0, |suite, primary| {
            suite.patronictl(&["pause"])?;
            let explained = wait::until("the gateway is ready for reads only", RECOVERY_SECONDS_MAX, || {
                let response = http::get(suite.name()?, Place::Client, primary.at(ports::ADMIN), "/readyz")?;
                let text = String::from_utf8_lossy(&response.body);
                ensure!(response.status == 200 && text.contains(ADVICE), "{text}");
                Ok(())
            });
            sleep(4 * CALM);
            suite.patronictl(&["resume"])?;
            explained.map(drop)
        })?;
        let is_explained = |failure: &String| failure.starts_with("put") && failure.contains(ADVICE);
        ensure!(!report.failures.is_empty() && report.failures.iter().all(is_explained), "{:?}", report.failures);
        Ok(())
    }
}
