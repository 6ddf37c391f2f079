//! Cairn itself in the lab: stock clients at the one address write, read and delete while datacentres go away, and what they were told is true.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use serde_json::Value;

use super::{STANDSTILL_SECONDS, Trial, seconds};
use crate::clock;
use crate::e2e::{Size, tree};
use crate::lab::component::{self, Home};
use crate::lab::life::{self, Lab};
use crate::lab::plan::{Place, Zone, ports};
use crate::lab::stack::{self, gateway};
use crate::lab::{http, lose, namespaces, wire};
use crate::process::{Running, Streams};
use crate::provision::{AWS_CLI_1, BOTO3};

/// How long clients go on where the primary's datacentre stays, seconds.
const LOAD_SECONDS: u64 = 25;
/// How long they go on where it is lost: past the time that another takes to lead.
const LONG_LOAD_SECONDS: u64 = 75;
/// The same in the default run: just past the failover. Clients wait for the writes that they have begun.
const FAILOVER_LOAD_SECONDS: u64 = 40;
/// How long they have written before anything happens.
const BEFORE: Duration = Duration::from_secs(4);
/// The longest that a request waits for another primary (docs/getting-started/three-datacentres.md), seconds, and what a busy machine and a client that tries again add.
const WAIT_SECONDS_MAX: f64 = 45.0 + 15.0;

/// How long a key may go on after it was revoked, seconds.
const REVOKED_SECONDS_MAX: f64 = 1.0;

/// What happens to a datacentre.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// Its cable breaks.
    Cut,
    /// Everything in it is killed.
    Kill,
    /// Everything in it hangs.
    Hang,
}

impl Fault {
    fn strike(self, lab: &Lab, zone: Zone) -> anyhow::Result<()> {
        match self {
            Self::Cut => lab.cut(zone),
            Self::Kill => lab.kill(zone, None).map(drop),
            Self::Hang => lab.hang(zone, None).map(drop),
        }
    }

    const fn word(self) -> &'static str {
        match self {
            Self::Cut => "cut off",
            Self::Kill => "killed",
            Self::Hang => "hung",
        }
    }
}

/// Which datacentre.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Which {
    /// The one that PostgreSQL's primary is in.
    Primary,
    /// Another one.
    Other,
}

impl Trial<'_, '_> {
    pub(super) fn scratch(&self, name: &str) -> anyhow::Result<PathBuf> {
        let directory = self.name()?.directory().join("scratch");
        std::fs::create_dir_all(&directory)?;
        Ok(directory.join(name))
    }

    /// A program where the clients are, with nothing but the one address and the keys.
    pub(super) fn client(&self, program: PathBuf) -> anyhow::Result<Command> {
        let mut command = Command::new("nsenter");
        let namespace = namespaces::path(&self.name()?.namespace(Place::Client));
        command.arg(format!("--net={}", namespace.display())).arg("--").arg(program);
        command.env_clear().envs([
            ("PATH", "/usr/local/bin:/usr/bin:/bin"),
            ("LC_ALL", "C.UTF-8"),
            ("PYTHONDONTWRITEBYTECODE", "1"),
            ("AWS_ENDPOINT_URL", &format!("http://{}:{}", Place::Client.address(), ports::S3)),
            ("AWS_ACCESS_KEY_ID", stack::ACCESS_KEY_ID),
            ("AWS_SECRET_ACCESS_KEY", stack::SECRET_ACCESS_KEY),
            ("AWS_DEFAULT_REGION", "us-east-1"),
        ]);
        command.env("HOME", self.scratch("home")?);
        Ok(command)
    }

    pub(super) fn aws(&mut self, arguments: &[&str]) -> anyhow::Result<()> {
        let mut command = self.client(AWS_CLI_1.program(&self.context.workspace.tools()))?;
        self.context.run(command.args(arguments))
    }

    /// Begins `client.py`; what it prints goes into this file.
    fn journal(&self, task: &[&str], said: &Path) -> anyhow::Result<Running> {
        self.journal_at(None, task, said)
    }

    /// The same, of a service that is not the lab's own; then nothing is tried twice.
    pub(super) fn journal_at(&self, endpoint: Option<&str>, task: &[&str], said: &Path) -> anyhow::Result<Running> {
        let mut command = self.client(BOTO3.program(&self.context.workspace.tools()))?;
        if let Some(endpoint) = endpoint {
            command.env("AWS_ENDPOINT_URL", endpoint).env("AWS_MAX_ATTEMPTS", "1");
        }
        command.arg(self.context.workspace.root().join("tests").join("lab").join("client.py")).args(task);
        let (output, errors) = (File::create(said)?, self.context.log.try_clone()?);
        Running::start(&mut command, Streams { input: None, output, errors })
    }

    pub(super) fn said(mut client: Running, path: &Path, deadline: Instant) -> anyhow::Result<Value> {
        let status = client.wait(deadline)?;
        let text = std::fs::read_to_string(path)?;
        ensure!(status.success(), "the client ended with {status} and said {text}");
        serde_json::from_str(&text).with_context(|| format!("the client said {text:?}"))
    }

    pub(super) fn struck(&self, which: Which) -> anyhow::Result<Zone> {
        let primary = self.primary()?;
        match which {
            Which::Primary => Ok(primary),
            Which::Other => primary.others().next().context("there are three"),
        }
    }

    /// A sync by the AWS command line, in whose middle a datacentre is killed, ends well, and what comes back is what went up.
    pub fn sync(&mut self) -> anyhow::Result<()> {
        let (up, down) = (self.scratch("up")?, self.scratch("down")?);
        tree::write(&up, Size::SMALL, 3)?;
        self.aws(&["s3", "mb", "s3://synced"])?;
        let zone = self.struck(Which::Other)?;
        let mut command = self.client(AWS_CLI_1.program(&self.context.workspace.tools()))?;
        command.args(["s3", "sync", "--quiet"]).arg(&up).arg("s3://synced/tree");
        let began = clock::now();
        let mut syncing = Running::start(&mut command, Streams::to_log(&self.context.log)?)?;
        std::thread::sleep(Duration::from_secs(2));
        ensure!(syncing.ended()?.is_none(), "the sync was over before anything happened");
        Fault::Kill.strike(self.lab()?, zone)?;
        let status = syncing.wait(began + Duration::from_secs(STANDSTILL_SECONDS))?;
        let took = began.elapsed();
        ensure!(status.success(), "the sync ended with {status}");
        let down_text = down.to_string_lossy().into_owned();
        self.aws(&["s3", "sync", "--quiet", "s3://synced/tree", &down_text])?;
        tree::same(&up, &down)?;
        self.doctor_reports_the_slot_of(zone)?;
        self.lab()?.heal(zone)?;
        self.whole()?;
        let line = format!("       {} was killed in the middle of a sync that took {}", zone.name(), seconds(took));
        self.context.say(&line)
    }

    /// Clients write, read and delete while something happens to a datacentre; then every key holds what its last acknowledged write says.
    pub fn under_load(&mut self, fault: Fault, which: Which) -> anyhow::Result<()> {
        let zone = self.struck(which)?;
        let load = match which {
            Which::Primary if self.context.long => LONG_LOAD_SECONDS,
            Which::Primary => FAILOVER_LOAD_SECONDS,
            Which::Other => LOAD_SECONDS,
        };
        // Each time another one: its bucket has the keys of its journal, and no others.
        let of_primary = if which == Which::Primary { " with the primary" } else { "" };
        let journal = self.scratch(&format!("{} {}{of_primary}", fault.word(), zone.name()))?;
        let journal_text = journal.to_string_lossy().into_owned();
        let said = self.scratch("said")?;
        let client = self.journal(&["load", &journal_text, &load.to_string()], &said)?;
        std::thread::sleep(BEFORE);
        let struck = clock::now();
        fault.strike(self.lab()?, zone)?;
        let deadline = struck + Duration::from_secs(load + STANDSTILL_SECONDS);
        let told = Self::said(client, &said, deadline)?;
        let gap = told["longest_gap_s"].as_f64().context("the client does not say how long nothing was written")?;
        ensure!(gap < WAIT_SECONDS_MAX, "nothing was written for {gap} s");
        // While it is away, too: the other two hold everything.
        let judged = Self::said(self.journal(&["judge", &journal_text], &said)?, &said, deadline)?;
        self.lab()?.heal(zone)?;
        let healed = clock::now();
        self.whole()?;
        let line = format!(
            "       {} {}: {} writes were acknowledged, none for {gap} s at most, and the slowest took {} s; {} keys held what they had to; whole again after {}",
            zone.name(),
            fault.word(),
            told["writes"],
            told["slowest_write_s"],
            judged["keys"],
            seconds(healed.elapsed()),
        );
        self.context.say(&line)
    }

    /// Answers of the database get lost with their connections, of commits and of anything else, while clients write: each commit whose answer did not come is settled rightly.
    pub fn lost_answers(&mut self) -> anyhow::Result<()> {
        let (times, load) = if self.context.long { (500, 150) } else { (20, 12) };
        let journal = self.scratch("lost answers")?;
        let journal_text = journal.to_string_lossy().into_owned();
        let said = self.scratch("said")?;
        let before: u64 = wire::ask(self.name()?, "lost")?.parse()?;
        let client = self.journal(&["load", &journal_text, &load.to_string()], &said)?;
        let began = clock::now();
        let end = began + Duration::from_secs(load);
        let lost = || anyhow::Ok(wire::ask(self.name()?, "lost")?.parse::<u64>()? - before);
        // Some find nothing to lose before the next is asked for.
        let mut turn = 0;
        while lost()? < times && clock::now() < end {
            turn += 1;
            // What a write answers that is one statement, and what one in several does.
            let text = if turn % 2 == 0 { "SELECT 1\\0" } else { "COMMIT\\0" };
            lose(self.lab()?, ports::POSTGRESQL, text, 1)?;
            std::thread::sleep(Duration::from_secs(load) * 4 / 5 / u32::try_from(times)?);
        }
        let deadline = end + Duration::from_secs(STANDSTILL_SECONDS);
        let told = Self::said(client, &said, deadline)?;
        let lost = lost()?;
        ensure!(lost >= if self.context.long { times } else { times / 2 }, "{lost} answers were lost");
        let judged = Self::said(self.journal(&["judge", &journal_text], &said)?, &said, deadline)?;
        let line = format!(
            "       {lost} answers were lost; {} writes were acknowledged, {} keys held what they had to",
            told["writes"], judged["keys"]
        );
        self.context.say(&line)
    }

    /// Writers at gateways in all datacentres race for a key: one wins, every time.
    pub fn race(&mut self) -> anyhow::Result<()> {
        let rounds = if self.context.long { "1000" } else { "40" };
        let gateways = Zone::ALL.map(|zone| format!("http://{}", zone.at(ports::S3)));
        let said = self.scratch("said")?;
        let racing = self.journal(&["race", rounds, &gateways[0], &gateways[1], &gateways[2]], &said)?;
        let told = Self::said(racing, &said, clock::now() + Duration::from_secs(STANDSTILL_SECONDS))?;
        self.context.say(&format!("       {rounds} rounds of 6 writers, {} answers that told nothing", told["unknown"]))
    }

    /// A key is revoked at one gateway, and clients ask all of them with it.
    pub fn revoked(&mut self) -> anyhow::Result<()> {
        let gateways = Zone::ALL.map(|zone| format!("http://{}", zone.at(ports::S3)));
        let made = self.administer(Zone::Geneva, &["key", "create", "--whole-tenant"])?;
        let text = |name: &str| made[name].as_str().with_context(|| format!("the key has no {name}: {made}"));
        let (id, secret) = (text("accessKeyId")?, text("secretAccessKey")?);
        let said = self.scratch("said")?;
        let watching = self.journal(&["watch", id, secret, &gateways[0], &gateways[1], &gateways[2]], &said)?;
        std::thread::sleep(BEFORE);
        self.administer(Zone::Gland, &["key", "revoke", id])?;
        let revoked = clock::seconds_since_1970();
        let told = Self::said(watching, &said, clock::now() + Duration::from_secs(STANDSTILL_SECONDS))?;
        let all = told["last_taken_s"].as_array().context("when it was taken last")?;
        let late = all.iter().filter_map(Value::as_f64).map(|last| last - revoked).fold(f64::MIN, f64::max);
        ensure!(late < REVOKED_SECONDS_MAX, "a gateway took it for {late:.2} s more: {told}");
        self.context.say(&format!("       it was taken for {:.2} s more", late.max(0.0)))
    }

    /// Asks a gateway's administration.
    pub(super) fn administer(&self, zone: Zone, arguments: &[&str]) -> anyhow::Result<Value> {
        let data = component::directory(self.name()?, Home::Zone(zone), gateway::NAME).join("data");
        self.administer_at(&data, arguments)
    }

    /// Asks the administration of the service on this data directory.
    pub(super) fn administer_at(&self, data: &Path, arguments: &[&str]) -> anyhow::Result<Value> {
        let mut command = Command::new(self.context.cairn());
        let output = command.args(["admin", "--json", "--data"]).arg(data).args(arguments).output()?;
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        let errors = String::from_utf8_lossy(&output.stderr).into_owned();
        serde_json::from_str(&text).with_context(|| format!("{arguments:?} said {text:?}, {errors:?}"))
    }

    /// Waits until PostgreSQL is whole, every gateway is ready, and no chunk lacks a copy.
    pub(super) fn whole(&self) -> anyhow::Result<()> {
        let lab = self.lab()?;
        life::wait_until("PostgreSQL is whole", STANDSTILL_SECONDS, || lab.has_quorum())?;
        life::wait_until("the one address has all gateways", STANDSTILL_SECONDS, || lab.balancer_is_up())?;
        life::wait_until("each zone has everything", STANDSTILL_SECONDS, || {
            let status = self.administer(Zone::Geneva, &["zone", "status"])?;
            let repair = &status["repair"];
            let zones = status["zones"].as_array().context("the zones")?;
            let serving = zones.iter().all(|zone| zone["phase"] == "serving" && zone["takesWrites"] == true);
            ensure!(serving, "not all zones serve: {status}");
            ensure!(repair["known"] == true && repair["incompleteBlobs"] == 0, "copies are lacking: {repair}");
            Ok(())
        })?;
        Ok(())
    }

    /// An audit of every object, and of every copy in every zone, finds everything whole.
    pub fn audit(&mut self) -> anyhow::Result<()> {
        self.whole()?;
        let audit = self.administer(Zone::Gland, &["audit", "--settle-seconds", "5"])?;
        ensure!(audit["whole"] == true, "{audit}");
        let line = format!("       {} versions, {} chunks in three zones", audit["objects"]["versions"], audit["chunks"]);
        self.context.say(&line)
    }

    /// A gateway that is cut off with an old primary says so, and serves nothing.
    pub fn isolated(&mut self) -> anyhow::Result<()> {
        let zone = self.struck(Which::Primary)?;
        let name = self.name()?.clone();
        self.lab()?.cut(zone)?;
        let result = life::wait_until("the gateway that is cut off is not ready", STANDSTILL_SECONDS, || {
            let answer = http::get(&name, Place::Zone(zone), zone.at(ports::ADMIN), "/readyz")?;
            ensure!(answer.status == 503, "it answers {}", answer.status);
            Ok(())
        });
        // A question that needs the catalog: without a signature it is refused before.
        self.lab()?.heal(zone)?;
        self.whole()?;
        let took = result?;
        self.context.say(&format!("       {} cut off: its gateway was not ready after {}", zone.name(), seconds(took)))
    }
}
