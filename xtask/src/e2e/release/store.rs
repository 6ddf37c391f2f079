//! A store in either deployment mode that can be packed into an archive and opened elsewhere.
//!
//! | mode | contents of the archive |
//! |---|---|
//! | embedded | `data/ZONE/`: the three zone directories |
//! | clustered | `catalog.sql`: a PostgreSQL dump; `volumes/ZONE/`: each SeaweedFS cluster's volumes; `master-key` |
//!
//! An archive has no configuration file and no state of the SeaweedFS masters, so it opens in any directory and on any ports.

use std::fmt::Write as _;
use std::fs::{File, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, ensure};

use super::WAIT_SECONDS_MAX;
use super::gateway::{Gateway, Options};
use super::upgrade::PREVIOUS;
use crate::e2e::postgresql::Postgresql;
use crate::e2e::{certificate, fresh_directory, random_token};
use crate::process::{self, Running, Streams};
use crate::provision::{FAKETIME, SEAWEEDFS};
use crate::steps::Context;
use crate::{http, ports, wait};

const ZONES: [&str; 3] = ["geneva", "gland", "lucerne"];
const DUMP: &str = "catalog.sql";
const DELIVER_CHANGES: &str = "CAIRN_DELIVER_CHANGES";
const MASTER_KEY: &str = "master-key";
/// The scripts rewrite these two files while a gateway runs.
const ADMIN_TOKENS: &str = "admin-tokens";
const ROLES: &str = "roles";

/// A deployment mode.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// Three directories on one machine.
    Embedded,
    /// PostgreSQL and three SeaweedFS clusters.
    Clustered,
}

impl Mode {
    /// Both modes.
    pub const ALL: [Self; 2] = [Self::Embedded, Self::Clustered];

    /// The name of the mode, and the stem of its fixture files.
    pub fn name(self) -> &'static str {
        match self {
            Self::Embedded => "embedded",
            Self::Clustered => "clustered",
        }
    }
}

/// A store without its gateways. Dropping it stops its servers.
pub struct Store {
    directory: PathBuf,
    /// Only in clustered mode.
    backends: Option<Backends>,
    gateways_started: u32,
    options: Options,
}

struct Backends {
    postgresql: Postgresql,
    /// Volume servers, then masters: the order in which they are stopped.
    seaweedfs: Vec<Running>,
    /// The catalog was restored from a dump, and no administrator has reviewed it yet.
    needs_review: bool,
}

impl Store {
    /// Prepares an empty store in `directory`, deleting what was there.
    pub fn create(context: &mut Context<'_>, mode: Mode, directory: &Path) -> anyhow::Result<Self> {
        fresh_directory(directory)?;
        if mode == Mode::Clustered {
            std::fs::write(directory.join(MASTER_KEY), random_token())?;
            std::fs::set_permissions(directory.join(MASTER_KEY), Permissions::from_mode(0o600))?;
        }
        Self::start(context, mode, directory)
    }

    /// Restores the store in `archive` to `directory`, deleting what was there. Its remotes have the addresses of another
    /// machine, so its gateways deliver no changes.
    pub fn unpack(context: &mut Context<'_>, mode: Mode, archive: &Path, directory: &Path) -> anyhow::Result<Self> {
        ensure!(archive.exists(), "{} is missing", archive.display());
        fresh_directory(directory)?;
        context.run(Command::new("tar").args(["--extract", "--no-same-owner", "--file"]).arg(archive).current_dir(directory))?;
        let mut store = Self::start(context, mode, directory)?;
        store.options.variables.push((DELIVER_CHANGES, "false".to_owned()));
        if let Some(backends) = &mut store.backends {
            let streams = Streams { input: Some(File::open(directory.join(DUMP))?), ..Streams::to_log(&context.log)? };
            process::run_with(&mut backends.postgresql.psql(), streams, context.deadline)?;
            backends.needs_review = true;
        }
        Ok(store)
    }

    fn start(context: &mut Context<'_>, mode: Mode, directory: &Path) -> anyhow::Result<Self> {
        let mut configuration = String::new();
        let mut backends = None;
        if mode == Mode::Clustered {
            let (seaweedfs, masters) = start_seaweedfs(context, directory)?;
            let postgresql = Postgresql::start(context)?;
            writeln!(configuration, "master_key_file = {MASTER_KEY:?}")?;
            writeln!(configuration, "[postgresql]\nconnection = {:?}\nreplication = \"waived\"", postgresql.connection())?;
            for (zone, master) in ZONES.iter().zip(masters) {
                writeln!(configuration, "[[zones]]\nname = {zone:?}\nmasters = [{master:?}]")?;
            }
            backends = Some(Backends { postgresql, seaweedfs, needs_review: false });
        }
        std::fs::write(directory.join("cairn.toml"), configuration)?;
        let script_variables = vec![("CAIRN_TEST_WEBHOOK_PORT", ports::port().to_string())];
        let options = Options { variables: Vec::new(), script_variables };
        Ok(Self { directory: directory.to_owned(), backends, gateways_started: 0, options })
    }

    /// Gives the next gateways the smallest bucket history, so that a few deletions exceed it.
    pub fn limit_history(&mut self) {
        self.options.variables.push(("CAIRN_HISTORY_SIZE", "64KiB".to_owned()));
    }

    /// Lets the next gateways start a scrub without waiting a day after the last one.
    pub fn scrub_continuously(&mut self) {
        self.options.variables.push(("CAIRN_SCRUB_INTERVAL", "1s".to_owned()));
    }

    /// Lets the next gateways deliver changes.
    pub fn deliver_changes(&mut self) {
        self.options.variables.retain(|(name, _)| *name != DELIVER_CHANGES);
    }

    /// Lets the next gateways, one at a time, serve the admin API over the network. The scripts choose the tokens.
    pub fn accept_admin_tokens(&mut self) -> anyhow::Result<()> {
        let tls = certificate::make(&self.directory, &["127.0.0.1"])?;
        let tokens = self.directory.join(ADMIN_TOKENS);
        let address = format!("127.0.0.1:{}", ports::port());
        std::fs::write(&tokens, random_token())?;
        for secret in [&tokens, &tls.key] {
            std::fs::set_permissions(secret, Permissions::from_mode(0o600))?;
        }
        self.options.variables.extend([
            ("CAIRN_ADMIN_API_LISTEN", address.clone()),
            ("CAIRN_ADMIN_API_TOKEN_FILE", ADMIN_TOKENS.to_owned()),
            ("CAIRN_ADMIN_API_TLS_CERT", tls.certificate.display().to_string()),
            ("CAIRN_ADMIN_API_TLS_KEY", tls.key.display().to_string()),
        ]);
        self.options.script_variables.push(("CAIRN_TEST_ADMIN_API", address));
        Ok(())
    }

    /// Lets people sign in to the console of the next gateways, one at a time, at the provider of `people.py`.
    pub fn accept_single_sign_on(&mut self) -> anyhow::Result<()> {
        let console = format!("127.0.0.1:{}", ports::port());
        let issuer = format!("http://127.0.0.1:{}", ports::port());
        std::fs::write(self.directory.join(ROLES), "store-admin * sub nobody")?;
        self.options.script_variables.push(("CAIRN_TEST_CONSOLE", format!("http://{console}")));
        self.options.script_variables.push(("CAIRN_TEST_SSO_ISSUER", issuer.clone()));
        self.options.variables.extend([
            ("CAIRN_CONSOLE_URL", format!("http://{console}")),
            ("CAIRN_CONSOLE_LISTEN", console),
            ("CAIRN_SSO_ISSUER", issuer),
            ("CAIRN_SSO_CLIENT_ID", "console".to_owned()),
            ("CAIRN_SSO_ROLES_FILE", ROLES.to_owned()),
        ]);
        Ok(())
    }

    /// Starts the wall clock of the next gateways in the last hour of this day in UTC, which has the form `2027-01-31`.
    pub fn set_clock_to_end_of(&mut self, context: &Context<'_>, day: &str) -> anyhow::Result<()> {
        // The program faketime would stay the gateway's parent, and does not forward signals.
        let mut faketime = Command::new(FAKETIME.program(&context.workspace.tools()));
        let library = process::capture(faketime.args(["-m", "-f", "+0", "printenv", "LD_PRELOAD"]))?;
        self.options.variables.extend([
            ("LD_PRELOAD", library.trim().to_owned()),
            ("FAKETIME", format!("@{day} 23:00:00")),
            ("FAKETIME_DONT_FAKE_MONOTONIC", "1".to_owned()),
            ("NO_FAKE_STAT", "1".to_owned()),
            ("TZ", "UTC".to_owned()),
        ]);
        Ok(())
    }

    /// Starts a gateway with `binary` and waits until all three zones are healthy. A clustered store can have several at once.
    pub fn serve(&mut self, context: &mut Context<'_>, binary: &Path) -> anyhow::Result<Gateway> {
        let mut gateway = self.start_gateway(context, binary)?;
        gateway.wait_until_ready()?;
        self.confirm_review(&gateway)?;
        gateway.wait_until_healthy()?;
        Ok(gateway)
    }

    fn start_gateway(&mut self, context: &mut Context<'_>, binary: &Path) -> anyhow::Result<Gateway> {
        self.gateways_started += 1;
        let name = format!("gateway-{}", self.gateways_started);
        let data = if self.backends.is_some() { &name } else { "data" };
        Gateway::start(context, binary, &self.directory, data, &name, &self.options)
    }

    /// Starts a gateway on a store of an old format, and kills it as soon as it has raised the fence (U2).
    pub(super) fn interrupt_migration(&mut self, context: &mut Context<'_>, binary: &Path) -> anyhow::Result<()> {
        let gateway = self.start_gateway(context, binary)?;
        self.wait_for_fence(PREVIOUS.format)?;
        drop(gateway);
        if let Some(postgresql) = self.postgresql() {
            // No gateway of the dump can hold a lease, so the later gateways are spared the waits for it.
            process::capture(postgresql.psql().args(["--command", "UPDATE cairn.fence SET had_older = false"]))?;
        }
        Ok(())
    }

    /// Waits until the catalog database, or one embedded zone, locks out the binaries that lack this format.
    pub(super) fn wait_for_fence(&self, format: u32) -> anyhow::Result<()> {
        wait::until("the fence has risen", WAIT_SECONDS_MAX, || {
            let (found, expected) = if let Some(postgresql) = self.postgresql() {
                let query = ["--command", "SELECT 'format ' || format FROM cairn.fence"];
                (process::capture(postgresql.psql().args(query))?, format!("format {format}"))
            } else {
                (std::fs::read_to_string(self.directory.join("data/geneva/identity"))?, format!("\"format\": {format}"))
            };
            ensure!(found.contains(&expected), "{found}");
            Ok(())
        })
        .map(drop)
    }

    /// Confirms the review that the store awaits, if any (P5). That is the last step of the documented restore.
    fn confirm_review(&mut self, gateway: &Gateway) -> anyhow::Result<()> {
        let status = gateway.admin("catalog status");
        let status = if let Some(backends) = &mut self.backends {
            let status = status?;
            if std::mem::take(&mut backends.needs_review) {
                ensure!(status["mayLack"] == true, "the gateway did not notice that the catalog was restored: {status}");
            }
            status
        } else {
            // A released binary may have no status for an embedded catalog.
            status.unwrap_or_default()
        };
        if status["mayLack"] == true {
            let mut command = format!("catalog reviewed {}", status["generation"]);
            if let Some(timeline) = status["primary"]["timeline"].as_u64() {
                write!(command, " --timeline {timeline}")?;
            }
            gateway.admin(&command)?;
        }
        Ok(())
    }

    /// The catalog database of a clustered store.
    pub fn postgresql(&self) -> Option<&Postgresql> {
        self.backends.as_ref().map(|backends| &backends.postgresql)
    }

    /// Stops the servers and writes the store to `archive`. No gateway may be running.
    pub fn pack(mut self, context: &mut Context<'_>, archive: &Path) -> anyhow::Result<()> {
        let members = if let Some(backends) = &mut self.backends {
            let dump = process::capture(backends.postgresql.program("pg_dump").args(["--no-owner", "--no-privileges"]))?;
            std::fs::write(self.directory.join(DUMP), dump)?;
            for server in &mut backends.seaweedfs {
                server.stop()?;
            }
            [DUMP, MASTER_KEY, "volumes"].map(str::to_owned)
        } else {
            ZONES.map(|zone| format!("data/{zone}"))
        };
        let mut tar = Command::new("tar");
        tar.args(["--create", "--xz", "--sparse", "--sort=name", "--owner=0", "--group=0", "--numeric-owner", "--file"]);
        context.run(tar.arg(archive).args(members).current_dir(&self.directory))
    }
}

/// Starts a master and a volume server for each zone. Returns the processes and the addresses of the masters.
fn start_seaweedfs(context: &Context<'_>, directory: &Path) -> anyhow::Result<(Vec<Running>, Vec<String>)> {
    let weed = SEAWEEDFS.program(&context.workspace.tools());
    let start = |kind: &str, zone: &str, arguments: &[&str]| -> anyhow::Result<(Running, u16, String)> {
        let port = ports::port();
        let grpc = ports::port();
        let data = directory.join(format!("{kind}s")).join(zone);
        std::fs::create_dir_all(&data)?;
        let mut command = Command::new(&weed);
        command.env_clear().env("HOME", directory).current_dir(data).args(["-logtostderr", kind, "-ip=127.0.0.1"]);
        command.args([format!("-port={port}"), format!("-port.grpc={grpc}")]).args(arguments);
        let log = File::create(directory.join(format!("{kind}-{zone}.log")))?;
        Ok((Running::start(&mut command, Streams::to_log(&log)?)?, port, format!("127.0.0.1:{port}.{grpc}")))
    };
    let reports = |port: u16, path: &str, text: &str| {
        wait::until(&format!("SeaweedFS reports {text} at {path}"), WAIT_SECONDS_MAX, || {
            let response = http::ask(port, path).context("it does not respond")?;
            anyhow::ensure!(response.contains(text), "{response}");
            Ok(())
        })
        .map(drop)
        .with_context(|| format!("see the logs in {}", directory.display()))
    };
    let master_arguments = ["-mdir=.", "-peers=none", "-volumeSizeLimitMB=1024", "-telemetry=false"];
    let masters = ZONES.iter().map(|zone| start("master", zone, &master_arguments)).collect::<anyhow::Result<Vec<_>>>()?;
    let mut servers = Vec::new();
    for (zone, (_, port, address)) in ZONES.iter().zip(&masters) {
        // A volume server that finds no leader waits 5 s before it retries.
        reports(*port, "/cluster/status", "\"IsLeader\":true")?;
        servers.push(start("volume", zone, &["-dir=.", "-max=32", "-preStopSeconds=0", &format!("-master={address}")])?.0);
    }
    let mut addresses = Vec::new();
    for (master, port, address) in masters {
        reports(port, "/dir/status", "\"Url\"")?;
        servers.push(master);
        addresses.push(address);
    }
    Ok((servers, addresses))
}
