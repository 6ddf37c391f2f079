//! Compatibility with released versions: the stores in `tests/fixtures` open, and every public name still works.
//!
//! This module runs the servers. The S3 and admin API requests are in the scripts of `tests/release`.

pub mod arm64;
mod freeze;
pub mod gateway;
pub mod names;
pub mod store;
pub mod upgrade;

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, ensure};

use crate::clock;
use crate::provision::{BOTO3, FAKETIME, POSTGRESQL, SEAWEEDFS, Tool};
use crate::pytest::Selection;
use crate::results::{Outcome, Test};
use crate::steps::Context;
use crate::workspace::Workspace;
pub use freeze::{Arguments as FreezeArguments, run as freeze};
use gateway::Gateway;
use store::{Mode, Store};
use upgrade::Release;

/// The tools that the stores need.
pub const STORE_TOOLS: &[&Tool] = &[&BOTO3, &FAKETIME, &POSTGRESQL, &SEAWEEDFS];

/// How long a server may take to reach a state, in seconds.
const WAIT_SECONDS_MAX: u64 = 60;

/// How much is done with a released store.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Depth {
    /// It is read back, finalized and audited.
    Read,
    /// Its tests also run, and change it.
    Use,
}

/// The files that hold one released store.
struct Fixture {
    /// The release that wrote it.
    release: &'static Release,
    mode: Mode,
    archive: PathBuf,
    /// What the released binary returned for everything in the store.
    snapshot: PathBuf,
    /// What it returned for the usage history, from format 3 on.
    usage: Option<PathBuf>,
}

impl Fixture {
    fn new(workspace: &Workspace, release: &'static Release, mode: Mode) -> Self {
        let stem = workspace.root().join("tests/fixtures").join(release.fixture).join(mode.name());
        let usage = (release.format >= 3).then(|| stem.with_extension("usage.json"));
        Self { release, mode, archive: stem.with_extension("tar.xz"), snapshot: stem.with_extension("json"), usage }
    }

    /// Both modes share the encodings of their records, so the releases between the first and the latest take turns.
    fn default_depth(&self) -> Depth {
        let number = self.release.with_earlier().len();
        let has_turn = self.mode == Mode::ALL[number % 2];
        if has_turn || number == 1 || number == upgrade::RELEASES.len() { Depth::Use } else { Depth::Read }
    }

    fn has_remotes(&self) -> bool {
        self.release.format >= 3
    }

    /// Whether its tests act as a tenant's administrator.
    fn needs_admin_tokens(&self) -> bool {
        self.release.format >= 4
    }

    /// Whether its zones have summaries, and its scans are paused.
    fn has_records_of_0_6_0(&self) -> bool {
        self.release.with_earlier().iter().any(|release| release.version == "0.6.0")
    }

    /// The files in `tests` that check its records. Format 1 alone has a test of what finalizing must not change.
    fn tests(&self) -> Vec<String> {
        let releases = self.release.with_earlier().into_iter().skip(usize::from(self.release.format > 1));
        releases.map(|release| format!("release/{}", release.script("test"))).collect()
    }

    /// The number of chunks that `contents_format_3.py` leaves erasure-coded. Chunks are smaller in clustered mode.
    fn coded_chunks(&self) -> u64 {
        match self.mode {
            _ if self.release.format < 3 => 0,
            Mode::Embedded => 4,
            Mode::Clustered => 6,
        }
    }

    /// The number of chunks that `contents_format_5.py` corrupts in all zones, and that a version needs.
    fn lost_chunks(&self) -> u64 {
        u64::from(self.release.format >= 5)
    }

    /// The keys of the versions whose loss it accepts.
    fn lost_keys(&self) -> &'static [&'static str] {
        match self.mode {
            _ if self.release.format < 5 => &[],
            Mode::Embedded => &["lost", "lost-inline"],
            Mode::Clustered => &["lost"],
        }
    }
}

/// Opens the stores of every release in both deployment modes with the current binary.
pub fn stores(context: &mut Context<'_>) -> anyhow::Result<()> {
    check_stores(context, Fixture::default_depth)
}

/// Like [`stores`], and runs the tests of every store.
pub fn stores_in_full(context: &mut Context<'_>) -> anyhow::Result<()> {
    check_stores(context, |_| Depth::Use)
}

fn check_stores(context: &mut Context<'_>, depth_of: fn(&Fixture) -> Depth) -> anyhow::Result<()> {
    upgrade::chosen_releases()?.into_iter().try_for_each(|release| {
        check_each_mode(context, release, |checks, fixture, _, directory| {
            check_store(checks, fixture, depth_of(fixture), directory)
        })
    })
}

/// Runs `check` on a release's fixture of each deployment mode. The store's directory is kept only if the check fails.
fn check_each_mode(
    context: &mut Context<'_>,
    release: &'static Release,
    check: impl Fn(&mut Checks<'_, '_>, &Fixture, Mode, &Path) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let workspace = context.workspace;
    for mode in Mode::ALL {
        let name = format!("{}-{}", release.fixture, mode.name());
        let directory = workspace.target().join("e2e").join(context.name).join(&name);
        let mut checks = Checks { context, name: &name };
        let result = check(&mut checks, &Fixture::new(workspace, release, mode), mode, &directory);
        match result {
            Ok(()) => std::fs::remove_dir_all(&directory)?,
            Err(error) => {
                let reason = format!("{error:#}\nThe store and its logs are in {}", directory.display());
                context.record(&Test::new(name, Outcome::Failed(reason)))?;
            }
        }
    }
    Ok(())
}

fn check_store(checks: &mut Checks<'_, '_>, fixture: &Fixture, depth: Depth, directory: &Path) -> anyhow::Result<()> {
    let binary = checks.context.cairn();
    let mode = fixture.mode;
    let mut store = checks.run("the archive unpacks", |context| Store::unpack(context, mode, &fixture.archive, directory))?;
    if fixture.needs_admin_tokens() {
        store.accept_admin_tokens()?;
    }
    if fixture.release.format < upgrade::PREVIOUS.format {
        checks.run("a gateway is killed while it migrates the store", |context| store.interrupt_migration(context, &binary))?;
    }
    let gateway = checks.run("the store opens", |context| store.serve(context, &binary))?;
    checks.run("everything reads back as recorded", |context| {
        context.run(gateway.script(context, "snapshot.py").arg("verify").arg(&fixture.snapshot))
    })?;
    checks.run("a full audit is clean", |_| gateway.audit(fixture))?;
    if depth == Depth::Use {
        checks.use_store(&gateway)?;
    }
    checks.run("the store has the format of the previous release", |_| {
        let status = gateway.admin("upgrade status")?;
        ensure!(status["format"] == upgrade::PREVIOUS.format && status["canRollBack"] == true, "{status}");
        Ok(())
    })?;
    let gateway = match depth {
        Depth::Read => checks.run("the store opens after finalizing the upgrade", |context| {
            gateway.finalize_upgrade()?;
            gateway.stop()?;
            store.serve(context, &binary)
        })?,
        Depth::Use => {
            let gateway = checks.run("old and new data survive finalizing the upgrade and a restart", |context| {
                if fixture.has_remotes() {
                    context.run(&mut gateway.script(context, "remotes.py"))?;
                    store.deliver_changes();
                }
                context.run(gateway.script(context, "snapshot.py").args(["record", "changed.json"]))?;
                gateway.finalize_upgrade()?;
                gateway.stop()?;
                let gateway = store.serve(context, &binary)?;
                context.run(gateway.script(context, "snapshot.py").args(["verify", "changed.json"]))?;
                Ok(gateway)
            })?;
            checks.run_tests(&gateway, &fixture.tests().iter().map(String::as_str).collect::<Vec<_>>())?;
            gateway
        }
    };
    checks.run("a full audit of the finalized store is clean", |_| {
        gateway.audit(fixture)?;
        gateway.stop()
    })?;
    let Some(usage) = &fixture.usage else { return Ok(()) };
    checks.run("the usage history reads back as recorded", |context| {
        let recorded: serde_json::Value = serde_json::from_slice(&std::fs::read(usage)?)?;
        store.set_clock_to_end_of(context, recorded["to"].as_str().context("the usage history has no last day")?)?;
        let gateway = store.serve(context, &binary)?;
        context.run(gateway.script(context, "usage_history.py").arg("verify").arg(usage))?;
        gateway.stop()
    })
}

/// Records a sequence of checks in which each depends on the one before.
struct Checks<'checks, 'run> {
    context: &'checks mut Context<'run>,
    name: &'checks str,
}

impl Checks<'_, '_> {
    fn run<T>(&mut self, what: &'static str, check: impl FnOnce(&mut Context<'_>) -> anyhow::Result<T>) -> anyhow::Result<T> {
        let started = clock::now();
        let value = check(self.context).context(what)?;
        self.context.record(&Test::new(format!("{} {what}", self.name), Outcome::Passed).timed(started.elapsed()))?;
        Ok(value)
    }

    /// Checks that locks, keys and quotas hold, completes the open upload, restores the trashed bucket and writes new data.
    fn use_store(&mut self, gateway: &Gateway) -> anyhow::Result<()> {
        self.run_tests(gateway, &["release/test_store.py"])
    }

    /// Runs the Python tests in these files, one at a time because they share the store.
    fn run_tests(&mut self, gateway: &Gateway, files: &[&str]) -> anyhow::Result<()> {
        let failures = self.context.failures();
        let mut python = gateway.python(self.context);
        Selection::of(files).run_labelled(self.context, &mut python, self.name)?;
        ensure!(self.context.failures() == failures, "the remaining checks did not run, because a test has failed");
        Ok(())
    }
}

/// A Python interpreter that runs in `directory`, isolated from the user's AWS configuration.
fn python(context: &Context<'_>, directory: &Path) -> Command {
    let mut command = Command::new(BOTO3.program(&context.workspace.tools()));
    command.env_clear().current_dir(directory).env("HOME", directory).env("LC_ALL", "C.UTF-8");
    command.env("AWS_DEFAULT_REGION", "us-east-1").env("AWS_EC2_METADATA_DISABLED", "true");
    // The scripts import `harness`.
    command.env("PYTHONPATH", context.workspace.root().join("tests"));
    // The mock issuer of tokens runs openssl.
    command.env("PATH", std::env::var_os("PATH").unwrap_or_default());
    command
}

fn script_path(context: &Context<'_>, script: &str) -> PathBuf {
    context.workspace.root().join("tests/release").join(script)
}
