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
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context as _, ensure};

use crate::clock;
use crate::provision::{BOTO3, FAKETIME, POSTGRESQL, SEAWEEDFS, Tool};
use crate::results::{Outcome, Test};
use crate::steps::Context;
use crate::workspace::Workspace;
pub use freeze::{Arguments as FreezeArguments, run as freeze};
use store::{Mode, Store};

/// The tools that the stores need.
pub const STORE_TOOLS: &[&Tool] = &[&BOTO3, &FAKETIME, &POSTGRESQL, &SEAWEEDFS];

/// How long a server may take to reach a state, in seconds.
const WAIT_SECONDS_MAX: u64 = 60;

/// The files that hold one released store.
struct Fixture {
    format: u32,
    mode: Mode,
    archive: PathBuf,
    /// What the released binary returned for everything in the store.
    snapshot: PathBuf,
    /// What it returned for the usage history, from format 3 on.
    usage: Option<PathBuf>,
}

impl Fixture {
    fn new(workspace: &Workspace, format: u32, mode: Mode) -> Self {
        let stem = workspace.root().join(format!("tests/fixtures/format-{format}")).join(mode.name());
        let usage = (format >= 3).then(|| stem.with_extension("usage.json"));
        Self { format, mode, archive: stem.with_extension("tar.xz"), snapshot: stem.with_extension("json"), usage }
    }

    fn has_remotes(&self) -> bool {
        self.format >= 3
    }

    /// The number of chunks that `contents_format_3.py` leaves erasure-coded. Chunks are smaller in clustered mode.
    fn coded_chunks(&self) -> u64 {
        match self.mode {
            _ if self.format < 3 => 0,
            Mode::Embedded => 4,
            Mode::Clustered => 6,
        }
    }
}

/// Opens the store of every released format in both deployment modes with the current binary.
pub fn stores(context: &mut Context<'_>) -> anyhow::Result<()> {
    let workspace = context.workspace;
    let formats = (1..).take_while(|format| *format == 1 || Fixture::new(workspace, *format, Mode::Embedded).archive.exists());
    formats.into_iter().try_for_each(|format| check_each_mode(context, format, check_store))
}

/// Runs `check` on the fixture of each deployment mode. The store's directory is kept only if the check fails.
fn check_each_mode(
    context: &mut Context<'_>,
    format: u32,
    check: impl Fn(&mut Checks<'_, '_>, &Fixture, Mode, &Path) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let workspace = context.workspace;
    for mode in Mode::ALL {
        let name = format!("format-{format}-{}", mode.name());
        let directory = workspace.target().join("e2e").join(context.name).join(&name);
        let mut checks = Checks { context, name: &name };
        let result = check(&mut checks, &Fixture::new(workspace, format, mode), mode, &directory);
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

fn check_store(checks: &mut Checks<'_, '_>, fixture: &Fixture, mode: Mode, directory: &Path) -> anyhow::Result<()> {
    let binary = checks.context.cairn();
    let mut store = checks.run("the archive unpacks", |context| Store::unpack(context, mode, &fixture.archive, directory))?;
    let gateway = checks.run("the store opens", |context| store.serve(context, &binary))?;
    checks.run("everything reads back as recorded", |context| {
        context.run(gateway.script(context, "snapshot.py").arg("verify").arg(&fixture.snapshot))
    })?;
    checks.run("a full audit is clean", |_| gateway.audit(fixture.coded_chunks()))?;
    checks
        .run("locks, keys and quotas hold; the upload completes, the trashed bucket is restored, writes succeed", |context| {
            context.run(&mut gateway.script(context, "test_store.py"))
        })?;
    checks.run("the store has kept its format", |_| {
        let status = gateway.admin("upgrade status")?;
        ensure!(status["format"] == fixture.format && status["canRollBack"] != status["finalized"], "{status}");
        Ok(())
    })?;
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
    checks.run("the format's access rules and other settings apply, and a full audit is clean", |context| {
        context.run(&mut gateway.script(context, &format!("test_format_{}.py", fixture.format)))?;
        gateway.audit(fixture.coded_chunks())?;
        gateway.stop()
    })?;
    let Some(usage) = &fixture.usage else { return Ok(()) };
    checks.run("the usage history reads back as recorded", |context| {
        let recorded: serde_json::Value = serde_json::from_slice(&std::fs::read(usage)?)?;
        store.set_clock_to_end_of(recorded["to"].as_str().context("the usage history has no last day")?)?;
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
}

/// A command that runs a script of `tests/release` in `directory`, isolated from the user's AWS configuration.
fn python(context: &Context<'_>, script: &str, directory: &Path) -> Command {
    let mut command = Command::new(BOTO3.program(&context.workspace.tools()));
    command.env_clear().current_dir(directory).env("HOME", directory).env("LC_ALL", "C.UTF-8");
    command.env("AWS_DEFAULT_REGION", "us-east-1").env("AWS_EC2_METADATA_DISABLED", "true");
    command.arg("-B").arg(context.workspace.root().join("tests/release").join(script));
    command
}

/// Polls `condition` until it is true.
fn wait_until(what: &str, mut condition: impl FnMut() -> anyhow::Result<bool>) -> anyhow::Result<()> {
    let deadline = clock::now() + Duration::from_secs(WAIT_SECONDS_MAX);
    while !condition()? {
        ensure!(clock::now() < deadline, "timed out after {WAIT_SECONDS_MAX} s waiting until {what}");
        sleep(Duration::from_millis(100));
    }
    Ok(())
}
