//! `cargo xtask freeze`: writes the fixtures of a storage format with a released binary.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context as _, ensure};
use clap::Args;

use super::gateway::Gateway;
use super::store::{Mode, Store};
use super::{Fixture, STORE_TOOLS};
use crate::steps::Context;
use crate::workspace::Workspace;

/// Which fixtures to write.
#[derive(Args)]
pub struct Arguments {
    /// The storage format that the binary writes. The fixtures go to tests/fixtures/format-NUMBER.
    #[arg(long, value_name = "NUMBER")]
    format: u32,
    /// The released `cairn` binary.
    #[arg(long, value_name = "FILE")]
    binary: PathBuf,
}

/// Writes a store in each deployment mode. Refuses to replace an existing fixture.
pub fn run(workspace: &Workspace, arguments: &Arguments) -> anyhow::Result<ExitCode> {
    let binary = arguments.binary.canonicalize().with_context(|| format!("cannot read {}", arguments.binary.display()))?;
    let fixtures = Mode::ALL.map(|mode| (mode, Fixture::new(workspace, arguments.format, mode)));
    for (_, Fixture { archive, .. }) in &fixtures {
        ensure!(!archive.exists(), "{} exists, and a released fixture must not change", archive.display());
    }
    let (mut context, log) = Context::of_command("freeze", workspace, 30)?;
    for tool in STORE_TOOLS {
        tool.provide(&mut context).with_context(|| format!("cannot install {}; see {}", tool.name, log.display()))?;
    }
    for (mode, fixture) in &fixtures {
        write(&mut context, &binary, *mode, fixture).with_context(|| format!("see {}", log.display()))?;
        println!("wrote {}", fixture.archive.display());
    }
    Ok(ExitCode::SUCCESS)
}

fn write(context: &mut Context<'_>, binary: &Path, mode: Mode, fixture: &Fixture) -> anyhow::Result<()> {
    std::fs::create_dir_all(fixture.archive.with_file_name(""))?;
    // A zone records the path of its directory, which must not reveal that of the checkout.
    let directory = tempfile::Builder::new().prefix("cairn-fixture-").tempdir_in("/tmp")?.keep();
    context.say(&format!("The store and its logs are in {}", directory.display()))?;
    let mut store = Store::create(context, mode, &directory)?;
    store.limit_history();
    if fixture.needs_admin_tokens() {
        store.accept_admin_tokens()?;
        store.accept_single_sign_on()?;
    }
    let gateway = store.serve(context, binary)?;
    fill(context, &gateway, fixture.format, "before-restart")?;
    gateway.wait_until_healthy()?;
    gateway.stop()?;
    let gateway = store.serve(context, binary)?;
    fill(context, &gateway, fixture.format, "after-restart")?;
    gateway.audit(fixture)?;
    context.run(gateway.script(context, "snapshot.py").arg("record").arg(&fixture.snapshot))?;
    if let Some(usage) = &fixture.usage {
        context.run(gateway.script(context, "usage_history.py").arg("record").arg(usage))?;
    }
    match mode {
        // Killing the gateway leaves the newest rows only in the catalog log, so the fixture covers log replay too.
        Mode::Embedded => drop(gateway),
        Mode::Clustered => gateway.stop()?,
    }
    store.pack(context, &fixture.archive)?;
    Ok(std::fs::remove_dir_all(directory)?)
}

/// Runs one stage of the contents of each format up to `newest`.
fn fill(context: &mut Context<'_>, gateway: &Gateway, newest: u32, stage: &str) -> anyhow::Result<()> {
    context.run(gateway.script(context, "contents.py").arg(stage))?;
    (2..=newest).try_for_each(|format| context.run(gateway.script(context, &format!("contents_format_{format}.py")).arg(stage)))
}
