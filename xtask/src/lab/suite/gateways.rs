//! Cairn under faults: stock clients write, read and delete through the load balancer while datacentres fail, and every
//! acknowledgement must hold.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use serde_json::Value;

use super::{RECOVERY_SECONDS_MAX, Suite, seconds};
use crate::e2e::{Size, tree};
use crate::lab::life::Lab;
use crate::lab::plan::{Place, Zone, ports};
use crate::lab::stack::{self, gateway};
use crate::lab::{http, lose, namespaces, wire};
use crate::process::{Running, Streams};
use crate::provision::{AWS_CLI_1, BOTO3};
use crate::{clock, wait};

/// Duration of the load when the primary is unaffected.
const LOAD_SECONDS: u64 = 25;
/// Duration of the load when the primary is lost: well past the failover.
const LONG_LOAD_SECONDS: u64 = 75;
/// How long clients write before the fault.
const BEFORE: Duration = Duration::from_secs(2);
/// The longest wait for a new primary (docs/getting-started/three-datacentres.md), plus a margin for a busy machine and client
/// retries.
const WAIT_SECONDS_MAX: f64 = 45.0 + 15.0;
/// The longest time between the last acknowledged write and the end of the load. It is far shorter than the fault.
const IDLE_SECONDS_MAX: f64 = 10.0;

/// How long a revoked key may still work.
const REVOKED_SECONDS_MAX: f64 = 1.0;

/// A fault of a whole datacentre.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// A network partition.
    Cut,
    /// All its processes are killed.
    Kill,
    /// All its processes are suspended.
    Hang,
}

impl Fault {
    pub(super) fn inject(self, lab: &Lab, zone: Zone) -> anyhow::Result<()> {
        match self {
            Self::Cut => lab.cut(zone),
            Self::Kill => lab.kill(zone, None).map(drop),
            Self::Hang => lab.hang(zone, None).map(drop),
        }
    }

    pub(super) const fn word(self) -> &'static str {
        match self {
            Self::Cut => "partitioned",
            Self::Kill => "killed",
            Self::Hang => "hung",
        }
    }
}

/// The datacentre to inject a fault into.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Which {
    /// The one with PostgreSQL's primary.
    Primary,
    /// One with a standby.
    Other,
}

/// Waits until `client.py load` has an acknowledged write. On a busy machine it takes many seconds to start.
pub(super) fn wait_for_first_write(journal: &str) -> anyhow::Result<()> {
    // A writer logs each write before it sends it and after the acknowledgement.
    wait_for_lines(Path::new(&format!("{journal}.0")), 2)
}

fn wait_for_lines(path: &Path, count: usize) -> anyhow::Result<()> {
    wait::until("the client has started", RECOVERY_SECONDS_MAX, || {
        let lines = std::fs::read_to_string(path)?.lines().count();
        ensure!(lines >= count, "{} has {lines} lines", path.display());
        Ok(())
    })
    .map(drop)
}

impl Suite<'_, '_> {
    pub(super) fn scratch(&self, name: &str) -> anyhow::Result<PathBuf> {
        let directory = self.name()?.directory().join("scratch");
        std::fs::create_dir_all(&directory)?;
        Ok(directory.join(name))
    }

    /// A command in the clients' network, with only the load balancer's address and the root key in its environment.
    pub(super) fn client(&self, program: PathBuf) -> anyhow::Result<Command> {
        let mut command = Command::new("nsenter");
        let namespace = namespaces::path(&self.name()?.namespace(Place::Client));
        command.arg(format!("--net={}", namespace.display())).arg("--").arg(program);
        command.env_clear().envs([
            ("PATH", "/usr/local/bin:/usr/bin:/bin"),
            ("LC_ALL", "C.UTF-8"),
            ("AWS_ENDPOINT_URL", &format!("http://{}:{}", Place::Client.address(), ports::S3)),
            ("AWS_ACCESS_KEY_ID", stack::ACCESS_KEY_ID),
            ("AWS_SECRET_ACCESS_KEY", stack::SECRET_ACCESS_KEY),
            ("AWS_DEFAULT_REGION", "us-east-1"),
            ("AWS_EC2_METADATA_DISABLED", "true"),
        ]);
        command.env("HOME", self.scratch("home")?);
        Ok(command)
    }

    pub(super) fn aws(&mut self, arguments: &[&str]) -> anyhow::Result<()> {
        let mut command = self.client(AWS_CLI_1.program(&self.context.workspace.tools()))?;
        self.context.run(command.args(arguments))
    }

    /// Starts `client.py` with its output going to this file.
    fn journal(&self, task: &[&str], output: &Path) -> anyhow::Result<Running> {
        self.journal_at(None, task, output)
    }

    /// Like `journal`. With another endpoint, the client does not retry.
    pub(super) fn journal_at(&self, endpoint: Option<&str>, task: &[&str], output: &Path) -> anyhow::Result<Running> {
        let mut command = self.client(BOTO3.program(&self.context.workspace.tools()))?;
        if let Some(endpoint) = endpoint {
            command.env("AWS_ENDPOINT_URL", endpoint).env("AWS_MAX_ATTEMPTS", "1");
        }
        command.arg(self.context.workspace.root().join("tests/cluster/lab/client.py")).args(task);
        let output = File::create(output)?;
        let errors = self.context.log.try_clone()?;
        Running::start(&mut command, Streams { input: None, output, errors })
    }

    pub(super) fn client_report(mut client: Running, path: &Path, deadline: Instant) -> anyhow::Result<Value> {
        let status = client.wait(deadline)?;
        let text = std::fs::read_to_string(path)?;
        ensure!(status.success(), "the client ended with {status} and said {text}");
        serde_json::from_str(&text).with_context(|| format!("the client said {text:?}"))
    }

    pub(super) fn target(&self, which: Which) -> anyhow::Result<Zone> {
        let primary = self.primary()?;
        match which {
            Which::Primary => Ok(primary),
            Which::Other => primary.others().next().context("no other datacentre"),
        }
    }

    /// `aws s3 sync` succeeds although a datacentre is killed in the middle, and the download matches the upload.
    pub fn sync(&mut self) -> anyhow::Result<()> {
        let up = self.scratch("up")?;
        let down = self.scratch("down")?;
        tree::write(&up, Size::SMALL, 3)?;
        self.aws(&["s3", "mb", "s3://synced"])?;
        let zone = self.target(Which::Other)?;
        let mut command = self.client(AWS_CLI_1.program(&self.context.workspace.tools()))?;
        command.args(["s3", "sync", "--quiet"]).arg(&up).arg("s3://synced/tree");
        let began = clock::now();
        let mut syncing = Running::start(&mut command, Streams::to_log(&self.context.log)?)?;
        std::thread::sleep(Duration::from_secs(2));
        ensure!(syncing.ended()?.is_none(), "the sync was over before anything happened");
        Fault::Kill.inject(self.lab()?, zone)?;
        let status = syncing.wait(began + Duration::from_secs(RECOVERY_SECONDS_MAX))?;
        let took = began.elapsed();
        ensure!(status.success(), "the sync ended with {status}");
        let down_text = down.to_string_lossy().into_owned();
        self.aws(&["s3", "sync", "--quiet", "s3://synced/tree", &down_text])?;
        tree::same(&up, &down)?;
        self.doctor_reports_the_slot_of(zone)?;
        self.lab()?.heal(zone)?;
        self.wait_until_healthy()?;
        let line = format!("       {} was killed in the middle of a sync that took {}", zone.name(), seconds(took));
        self.context.say(&line)
    }

    /// Clients write, read and delete during a fault. Afterwards every key holds its last acknowledged write.
    pub fn under_load(&mut self, fault: Fault, which: Which) -> anyhow::Result<()> {
        let zone = self.target(which)?;
        let load = match which {
            Which::Primary => LONG_LOAD_SECONDS,
            Which::Other => LOAD_SECONDS,
        };
        // A new journal each time, so that its bucket holds only its own keys.
        let of_primary = if which == Which::Primary { " with the primary" } else { "" };
        let journal = self.scratch(&format!("{} {}{of_primary}", fault.word(), zone.name()))?;
        let journal_text = journal.to_string_lossy().into_owned();
        let output = self.scratch("output")?;
        let client = self.journal(&["load", &journal_text, &load.to_string()], &output)?;
        wait_for_first_write(&journal_text)?;
        std::thread::sleep(BEFORE);
        let injected = clock::now();
        fault.inject(self.lab()?, zone)?;
        let deadline = injected + Duration::from_secs(load + RECOVERY_SECONDS_MAX);
        let report = Self::client_report(client, &output, deadline)?;
        let gap = report["longest_gap_s"].as_f64().context("the client does not report its longest gap")?;
        ensure!(gap < WAIT_SECONDS_MAX, "nothing was written for {gap} s");
        // A gap ends with a write, so it does not show writes that never resume.
        let idle = report["idle_at_end_s"].as_f64().context("the client does not report its last write")?;
        ensure!(idle < IDLE_SECONDS_MAX, "nothing was written in the last {idle} s of the load");
        // Verify while the datacentre is still offline: the other two hold everything.
        let verified = Self::client_report(self.journal(&["judge", &journal_text], &output)?, &output, deadline)?;
        self.lab()?.heal(zone)?;
        let healed = clock::now();
        self.wait_until_healthy()?;
        let line = format!(
            "       {} {}: {} writes acknowledged, longest gap {gap} s, slowest write {} s; {} keys verified; healthy again after {}",
            zone.name(),
            fault.word(),
            report["writes"],
            report["slowest_write_s"],
            verified["keys"],
            seconds(healed.elapsed()),
        );
        self.context.say(&line)
    }

    /// Drops database responses and their connections while clients write. The gateway must resolve each commit with an unknown
    /// outcome correctly.
    pub fn dropped_responses(&mut self) -> anyhow::Result<()> {
        let times = self.size(20, 500);
        let times_min = self.size(10, 500);
        let load = self.size(12, 150);
        let journal = self.scratch("lost answers")?;
        let journal_text = journal.to_string_lossy().into_owned();
        let output = self.scratch("output")?;
        let before: u64 = wire::ask(self.name()?, "lost")?.parse()?;
        let client = self.journal(&["load", &journal_text, &load.to_string()], &output)?;
        wait_for_first_write(&journal_text)?;
        let began = clock::now();
        let end = began + Duration::from_secs(load);
        let lost = || anyhow::Ok(wire::ask(self.name()?, "lost")?.parse::<u64>()? - before);
        // A rule may be replaced by the next one before it has matched.
        let mut turn = 0;
        while lost()? < times && clock::now() < end {
            turn += 1;
            // Alternate between the responses to a single-statement write and to a transaction.
            let text = if turn % 2 == 0 { "SELECT 1\\0" } else { "COMMIT\\0" };
            lose(self.lab()?, ports::POSTGRESQL, text, 1)?;
            std::thread::sleep(Duration::from_secs(load) * 4 / 5 / u32::try_from(times)?);
        }
        let deadline = end + Duration::from_secs(RECOVERY_SECONDS_MAX);
        let report = Self::client_report(client, &output, deadline)?;
        let lost = lost()?;
        ensure!(lost >= times_min, "{lost} responses were dropped");
        let verified = Self::client_report(self.journal(&["judge", &journal_text], &output)?, &output, deadline)?;
        let line = format!(
            "       {lost} responses dropped; {} writes acknowledged, {} keys verified",
            report["writes"], verified["keys"]
        );
        self.context.say(&line)
    }

    /// Writers at the gateways of all datacentres race to create a key. Exactly one wins each round.
    pub fn race(&mut self) -> anyhow::Result<()> {
        let rounds = self.size("40", "1000");
        let gateways = Zone::ALL.map(|zone| format!("http://{}", zone.at(ports::S3)));
        let output = self.scratch("output")?;
        let racing = self.journal(&["race", rounds, &gateways[0], &gateways[1], &gateways[2]], &output)?;
        let report = Self::client_report(racing, &output, clock::now() + Duration::from_secs(RECOVERY_SECONDS_MAX))?;
        // A round in which a writer got an error can hide a second winner.
        ensure!(report["decided"].as_u64() > Some(rounds.parse::<u64>()? / 2), "most rounds had an unknown outcome: {report}");
        self.context.say(&format!("       {rounds} rounds of 6 writers, {} unknown outcomes", report["unknown"]))
    }

    /// Revokes a key at one gateway while clients use it at all of them.
    pub fn revoked(&mut self) -> anyhow::Result<()> {
        let gateways = Zone::ALL.map(|zone| format!("http://{}", zone.at(ports::S3)));
        let made = self.administer(Zone::Geneva, &["key", "create", "--whole-tenant"])?;
        let text = |name: &str| made[name].as_str().with_context(|| format!("the key has no {name}: {made}"));
        let id = text("accessKeyId")?;
        let secret = text("secretAccessKey")?;
        let output = self.scratch("output")?;
        let accepted = self.scratch("accepted")?;
        let task = ["watch", id, secret, &accepted.to_string_lossy(), &gateways[0], &gateways[1], &gateways[2]];
        let watching = self.journal(&task, &output)?;
        wait_for_lines(&accepted, gateways.len())?;
        self.administer(Zone::Gland, &["key", "delete", id])?;
        let revoked = clock::seconds_since_1970();
        let report = Self::client_report(watching, &output, clock::now() + Duration::from_secs(RECOVERY_SECONDS_MAX))?;
        let all = report["last_taken_s"].as_array().context("the client does not report when the key was last accepted")?;
        let late = all.iter().filter_map(Value::as_f64).map(|last| last - revoked).fold(f64::MIN, f64::max);
        ensure!(late < REVOKED_SECONDS_MAX, "a gateway accepted the key for another {late:.2} s: {report}");
        self.context.say(&format!("       the key was accepted for another {:.2} s", late.max(0.0)))
    }

    /// Runs `cairn admin` against a datacentre's gateway.
    pub(super) fn administer(&self, zone: Zone, arguments: &[&str]) -> anyhow::Result<Value> {
        self.administer_at(&gateway::data(self.name()?, zone), arguments)
    }

    /// Runs `cairn admin` against the gateway on this data directory.
    pub(super) fn administer_at(&self, data: &Path, arguments: &[&str]) -> anyhow::Result<Value> {
        gateway::administer(&self.context.cairn(), data, arguments)
    }

    /// Runs `zone wait` against a datacentre's gateway.
    pub(super) fn zone_wait(&self, zone: Zone, timeout_seconds: u64) -> anyhow::Result<()> {
        gateway::zone_wait(&self.context.cairn(), &gateway::data(self.name()?, zone), timeout_seconds)
    }

    /// Waits until PostgreSQL is healthy, every gateway is ready and the repair queue is empty. The queue is also empty before
    /// a scan has found the lost copies, so only [`Self::zone_wait`] shows the end of a rebuild.
    pub(super) fn wait_until_healthy(&self) -> anyhow::Result<()> {
        let lab = self.lab()?;
        wait::until("PostgreSQL is healthy", RECOVERY_SECONDS_MAX, || lab.has_quorum())?;
        wait::until("the load balancer sees all gateways", RECOVERY_SECONDS_MAX, || lab.balancer_is_up())?;
        wait::until("all zones serve and the repair queue is empty", RECOVERY_SECONDS_MAX, || {
            let status = self.administer(Zone::Geneva, &["zone", "status"])?;
            let repair = &status["repair"];
            let zones = status["zones"].as_array().context("the zones")?;
            let serving = zones.iter().all(|zone| zone["phase"] == "serving" && zone["takesWrites"] == true);
            ensure!(serving, "not all zones serve: {status}");
            ensure!(repair["known"] == true && repair["incompleteBlobs"] == 0, "blobs are under-replicated: {repair}");
            Ok(())
        })?;
        Ok(())
    }

    /// Once Cairn reports that it is fully replicated, audits every object and every copy in every zone.
    pub fn audit(&mut self) -> anyhow::Result<()> {
        self.wait_until_healthy()?;
        self.zone_wait(Zone::Gland, RECOVERY_SECONDS_MAX)?;
        let audit = self.administer(Zone::Gland, &["data-audit", "start", "--settle", "5s"])?;
        ensure!(audit["whole"] == true, "{audit}");
        let line = format!("       {} versions, {} chunks in three zones", audit["objects"]["versions"], audit["chunks"]);
        self.context.say(&line)
    }

    /// A gateway that is partitioned together with the old primary reports that it is not ready.
    pub fn isolated(&mut self) -> anyhow::Result<()> {
        let zone = self.target(Which::Primary)?;
        let name = self.name()?.clone();
        self.lab()?.cut(zone)?;
        let took = wait::until("the partitioned gateway is not ready", RECOVERY_SECONDS_MAX, || {
            let response = http::get(&name, Place::Zone(zone), zone.at(ports::ADMIN), "/readyz")?;
            ensure!(response.status == 503, "it returns {}", response.status);
            Ok(())
        })?;
        self.lab()?.heal(zone)?;
        self.wait_until_healthy()?;
        self.context.say(&format!("       {} partitioned: its gateway was not ready after {}", zone.name(), seconds(took)))
    }
}
