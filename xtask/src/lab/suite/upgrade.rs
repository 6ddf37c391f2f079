//! A rolling upgrade from the previous release under load, on a sharded catalog (U1, U2).

use std::fs::File;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use rustix::process::Signal;

use super::gateways::wait_for_first_write;
use super::{Programs, RECOVERY_SECONDS_MAX, ROUND_TRIP_MS, Shape, Suite};
use crate::e2e::release::upgrade::Release;
use crate::lab::component::ProcessState;
use crate::lab::life;
use crate::lab::plan::{Zone, ports};
use crate::lab::stack::{balancer, gateway};
use crate::process::{Running, Streams};
use crate::provision::AWS_CLI_1;
use crate::{clock, wait};

/// How long clients keep writing. Every step of the upgrade must end within this time.
const LOAD: Duration = Duration::from_secs(100);
/// Enough that both databases get a bucket.
const BUCKETS: usize = 4;
/// The zone whose gateway is rolled back, and still has the old binary while the upgrade is finalized.
const STRAGGLER: Zone = Zone::Lucerne;

/// Points the path that gateways are started from at another binary. Running gateways are not affected.
fn install(binary: &Path, link: &Path) -> anyhow::Result<()> {
    let new = link.with_extension("new");
    std::os::unix::fs::symlink(binary, &new)?;
    Ok(std::fs::rename(new, link)?)
}

impl Suite<'_, '_> {
    /// Runs in a separate lab that starts with `release`. As on hosts, the gate's hook is the installed binary.
    pub fn rolling_upgrade(&mut self, release: &Release) -> anyhow::Result<()> {
        let previous = release.binary(self.context)?;
        let link = self.context.workspace.target().join("xtask/lab-cairn");
        install(&previous, &link)?;
        let shape = Shape { databases: 2, round_trip_ms: ROUND_TRIP_MS, ..Shape::default() };
        let programs = Programs { cairn: link.clone(), ..Programs::of(self.context) };
        self.in_new_lab("roll", shape, &programs, |suite| suite.upgrade_under_load(release.format, &previous, &link))
    }

    fn upgrade_under_load(&mut self, format: u32, previous: &Path, link: &Path) -> anyhow::Result<()> {
        let file = self.scratch("object")?;
        std::fs::write(&file, "written by the previous release")?;
        for number in 0..BUCKETS {
            self.aws(&["s3", "mb", &format!("s3://divided-{number}")])?;
            self.aws(&["s3", "cp", "--quiet", &file.to_string_lossy(), &format!("s3://divided-{number}/object")])?;
        }
        let journal = self.scratch("journal")?.to_string_lossy().into_owned();
        let output = self.scratch("output")?;
        let began = clock::now();
        let client = self.journal_at(None, &["load", &journal, &LOAD.as_secs().to_string()], &output)?;
        wait_for_first_write(&journal)?;

        let current = self.context.cairn();
        install(&current, link)?;
        for zone in Zone::ALL {
            self.restart_gateway(zone)?;
        }
        install(previous, link)?;
        self.restart_gateway(STRAGGLER)?;
        let status = self.administer(Zone::Geneva, &["upgrade", "status"])?;
        ensure!(status["format"] == format && status["canRollBack"] == true && status["olderGateways"] == true, "{status}");
        install(&current, link)?;
        // The kernel queues these requests while the gateway is paused, so they are the first thing that it sees afterwards.
        self.lab()?.hang(STRAGGLER, Some(gateway::NAME))?;
        let mut requests = self.requests_to_straggler("queued")?;
        self.finalize_upgrade()?;
        self.lab()?.heal(STRAGGLER)?;
        let took = began.elapsed();
        ensure!(took < LOAD, "the load ended before the upgrade, which took {took:?}");
        requests.extend(self.requests_to_straggler("resumed")?);
        Self::expect_refusals(requests)?;
        self.restart_gateway(STRAGGLER)?;

        let deadline = clock::now() + LOAD + Duration::from_secs(RECOVERY_SECONDS_MAX);
        let report = Self::client_report(client, &output, deadline)?;
        ensure!(report["failed"] == 0, "{} requests failed", report["failed"]);
        Self::client_report(self.journal_at(None, &["judge", &journal], &output)?, &output, deadline)?;
        let writes = &report["writes"];
        let gap = &report["longest_gap_s"];
        self.context.say(&format!("       {writes} writes acknowledged, no request failed, longest gap {gap} s"))?;
        self.audit()
    }

    fn finalize_upgrade(&self) -> anyhow::Result<()> {
        let status = self.administer(Zone::Geneva, &["upgrade", "finalize-format", "--apply"])?;
        ensure!(status["finalized"] == true && status["databases"].as_array().is_some_and(|all| all.len() == 2), "{status}");
        Ok(())
    }

    /// Drains a gateway, stops it, starts the installed binary, and waits until the load balancer uses it.
    ///
    /// Without the drain, the load balancer would use the closed listener until two health checks have failed. boto3 makes all
    /// three of its attempts in less time.
    fn restart_gateway(&self, zone: Zone) -> anyhow::Result<()> {
        let lab = self.lab()?;
        let gateway = lab.component(zone, gateway::NAME).context("the lab has no gateways")?;
        balancer::drain(lab.name(), zone)?;
        life::signal(i32::try_from(gateway.process_id(lab.name()).context("the gateway is down")?)?, Signal::TERM);
        wait::until("the gateway has stopped", RECOVERY_SECONDS_MAX, || {
            ensure!(gateway.state(lab.name()) == ProcessState::Down, "it is still running");
            Ok(())
        })?;
        lab.heal(zone)?;
        wait::until("the gateway is ready", RECOVERY_SECONDS_MAX, || {
            let response =
                crate::lab::http::get(lab.name(), crate::lab::plan::Place::Zone(zone), zone.at(ports::ADMIN), "/readyz")?;
            ensure!(response.status == 200, "it responds with {}", response.status);
            Ok(())
        })?;
        balancer::resume(lab.name(), zone)?;
        wait::until("the load balancer uses the gateway", RECOVERY_SECONDS_MAX, || lab.balancer_is_up()).map(drop)
    }

    /// Starts a read of each bucket and a write, directly against the straggler and without retries. Returns each with its
    /// output.
    fn requests_to_straggler(&self, label: &str) -> anyhow::Result<Vec<(Running, std::path::PathBuf)>> {
        let reads = (0..BUCKETS).map(|number| format!("head-object --bucket divided-{number} --key object"));
        let requests = reads.chain(["put-object --bucket divided-0 --key late".to_owned()]).enumerate();
        requests
            .map(|(number, request)| {
                let path = self.scratch(&format!("{label}-{number}"))?;
                let mut command = self.client(AWS_CLI_1.program(&self.context.workspace.tools()))?;
                command.env("AWS_ENDPOINT_URL", format!("http://{}", STRAGGLER.at(ports::S3))).env("AWS_MAX_ATTEMPTS", "1");
                command.args(["--cli-read-timeout", "60", "s3api"]).args(request.split(' '));
                Ok((Running::start(&mut command, Streams::to_log(&File::create(&path)?)?)?, path))
            })
            .collect()
    }

    /// A gateway that is locked out waits for the catalog, so a request can time out before its 503.
    fn expect_refusals(requests: Vec<(Running, std::path::PathBuf)>) -> anyhow::Result<()> {
        for (mut request, output) in requests {
            let status = request.wait(clock::now() + Duration::from_secs(RECOVERY_SECONDS_MAX))?;
            let output = std::fs::read_to_string(output)?;
            let is_refused = ["(503)", "(ServiceUnavailable)", "Read timeout"].iter().any(|text| output.contains(text));
            ensure!(!status.success() && is_refused, "a gateway that is locked out served a request: {output}");
        }
        Ok(())
    }
}
