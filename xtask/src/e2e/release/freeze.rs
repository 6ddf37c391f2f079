//! `cargo xtask freeze`: writes the fixtures of a release with its binary.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context as _, ensure};
use clap::Args;

use super::gateway::Gateway;
use super::store::{Mode, Store};
use super::upgrade::{RELEASES, Release};
use super::{Fixture, STORE_TOOLS};
use crate::steps::Context;
use crate::workspace::Workspace;

/// An embedded zone keeps a summary once it has this many segments (B17).
const SUMMARY_SEGMENTS_MIN: u32 = 64;

/// Which fixtures to write.
#[derive(Args)]
pub struct Arguments {
    /// The release, which must be listed in xtask/src/e2e/release/upgrade.rs.
    #[arg(long, value_name = "VERSION")]
    release: String,
    /// The released `cairn` binary.
    #[arg(long, value_name = "FILE")]
    binary: PathBuf,
}

/// Writes the store of each deployment mode that the release lacks. It never replaces a fixture.
pub fn run(workspace: &Workspace, arguments: &Arguments) -> anyhow::Result<ExitCode> {
    let binary = arguments.binary.canonicalize().with_context(|| format!("cannot read {}", arguments.binary.display()))?;
    let version = &arguments.release;
    let release = RELEASES.into_iter().find(|release| release.version == version);
    let release =
        release.with_context(|| format!("there is no release {version}; add it to xtask/src/e2e/release/upgrade.rs"))?;
    let mut fixtures = Vec::from(Mode::ALL.map(|mode| Fixture::new(workspace, release, mode)));
    fixtures.retain(|fixture| !fixture.archive.exists());
    ensure!(!fixtures.is_empty(), "tests/fixtures/{} is complete, and a released fixture must not change", release.fixture);
    let (mut context, log) = Context::of_command("freeze", workspace, 30)?;
    for tool in STORE_TOOLS {
        tool.provide(&mut context).with_context(|| format!("cannot install {}; see {}", tool.name, log.display()))?;
    }
    for fixture in &fixtures {
        write(&mut context, &binary, fixture).with_context(|| format!("see {}", log.display()))?;
        println!("wrote {}", fixture.archive.display());
    }
    Ok(ExitCode::SUCCESS)
}

fn write(context: &mut Context<'_>, binary: &Path, fixture: &Fixture) -> anyhow::Result<()> {
    let mode = fixture.mode;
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
    if fixture.has_records_of_0_6_0() && mode == Mode::Embedded {
        // Each gateway starts a new segment, which is far cheaper than filling one.
        for _ in 0..SUMMARY_SEGMENTS_MIN {
            let gateway = store.serve(context, binary)?;
            context.run(gateway.script(context, "contents_release_0_6_0.py").arg("new-segment"))?;
            gateway.stop()?;
        }
    }
    let gateway = store.serve(context, binary)?;
    fill(context, &gateway, fixture.release, "before-restart")?;
    gateway.wait_until_healthy()?;
    gateway.stop()?;
    // An embedded store starts a scrub with each gateway.
    if fixture.has_records_of_0_6_0() && mode == Mode::Clustered {
        store.scrub_continuously();
    }
    let gateway = store.serve(context, binary)?;
    fill(context, &gateway, fixture.release, "after-restart")?;
    gateway.audit_copies(fixture)?;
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

/// Runs one stage of the contents of each release up to `newest`.
fn fill(context: &mut Context<'_>, gateway: &Gateway, newest: &Release, stage: &str) -> anyhow::Result<()> {
    context.run(gateway.script(context, "contents.py").arg(stage))?;
    for release in newest.with_earlier().into_iter().skip(1) {
        context.run(gateway.script(context, &release.script("contents")).arg(stage))?;
    }
    Ok(())
}
