//! Builds the packages for ARM64, and runs their binary under emulation on stores that this machine's binary wrote.
//!
//! Checksums, encryption and erasure coding have their own instructions on each architecture, so they must agree byte for byte.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, ensure};
use clap::ValueEnum as _;

use super::store::{Mode, Store};
use super::upgrade::{RELEASES, Release};
use super::{Checks, Fixture, check_each_mode};
use crate::dist::architecture::Architecture;
use crate::dist::{self, Package};
use crate::e2e::{fresh_directory, tree};
use crate::process::capture;
use crate::provision::{ARM64_TOOLS, BOTO3, BUILDAH, HELM, POSTGRESQL, SEAWEEDFS, Tool};
use crate::results::{Outcome, Test};
use crate::steps::{Context, trials};

/// The tools of [`run`].
pub const TOOLS: &[&Tool] = &[&ARM64_TOOLS, &BUILDAH, &HELM, &BOTO3, &POSTGRESQL, &SEAWEEDFS];

/// The first release whose fixture has erasure-coded objects.
const WRITER: &Release = RELEASES[2];

/// The test suite.
pub fn run(context: &mut Context<'_>) -> anyhow::Result<()> {
    let directory = context.workspace.target().join("e2e").join(context.name);
    fresh_directory(&directory)?;
    let packages = directory.join("dist");
    let binary = std::env::var_os("CAIRN_TEST_ARM64_BINARY").map(PathBuf::from);
    dist::build(context, Package::value_variants(), binary.as_deref(), Architecture::Arm64, &packages)?;
    let files = tree::files(&packages)?;
    let package = |suffix: &str| {
        let name = files.keys().find(|name| name.to_string_lossy().ends_with(suffix));
        name.map(|name| packages.join(name)).with_context(|| format!("no package ends with {suffix}"))
    };
    let debian = capture(Command::new("dpkg-deb").arg("--field").arg(package("_arm64.deb")?).arg("Architecture"))?;
    ensure!(debian.trim() == "arm64", "the Debian package is for {debian}");
    let image = capture(Command::new("grep").args(["-ao", r#""architecture":"[^"]*""#]).arg(package("-aarch64.oci.tar")?))?;
    ensure!(image.lines().all(|line| line.ends_with("\"arm64\"")), "the image has {image}");
    context.record(&Test::new("the packages are for ARM64", Outcome::Passed))?;

    let mut tar = Command::new("tar");
    context.run(
        tar.args(["--extract", "--strip-components=1", "--file"]).arg(package("-aarch64.tar.gz")?).current_dir(&directory),
    )?;
    let emulated = directory.join("emulated");
    let command = Architecture::Arm64.command(&directory.join("bin/cairn"));
    let words = std::iter::once(command.get_program()).chain(command.get_args()).map(|word| format!("'{}' ", word.display()));
    std::fs::write(&emulated, format!("#!/bin/sh\nexec {}\"$@\"\n", words.collect::<String>()))?;
    std::fs::set_permissions(&emulated, Permissions::from_mode(0o755))?;
    trials::run_on(context, "smoke", &emulated)?;
    check_each_mode(context, WRITER, |checks, fixture, mode, store| move_store(checks, fixture, mode, store, &emulated))
}

/// Moves a store to ARM64 and back. An embedded store loses a zone with each move, so each side decodes the other's shards.
fn move_store(checks: &mut Checks<'_, '_>, fixture: &Fixture, mode: Mode, directory: &Path, arm64: &Path) -> anyhow::Result<()> {
    let native = checks.context.cairn();
    let mut store = checks.run("this machine's binary raises the store to the latest format", |context| {
        let mut store = Store::unpack(context, mode, &fixture.archive, directory)?;
        let gateway = store.serve(context, &native)?;
        gateway.finalize_upgrade()?;
        gateway.stop().map(|()| store)
    })?;
    // Writes the expected snapshot, in which a rebuilt zone has its next incarnation.
    let lose = |index: usize, zone: &str, recorded: &Path| -> anyhow::Result<()> {
        let mut snapshot: serde_json::Value = serde_json::from_slice(&std::fs::read(recorded)?)?;
        if mode == Mode::Embedded {
            std::fs::remove_dir_all(directory.join("data").join(zone))?;
            let incarnation = &mut snapshot["store"]["incarnations"][index];
            *incarnation = (incarnation.as_u64().context("the snapshot has no incarnations")? + 1).into();
        }
        Ok(std::fs::write(directory.join("expected.json"), snapshot.to_string())?)
    };
    let gateway = checks.run("on ARM64, everything reads back and a full audit is clean", |context| {
        lose(1, "gland", &fixture.snapshot)?;
        let gateway = store.serve(context, arm64)?;
        context.run(gateway.script(context, "snapshot.py").args(["verify", "expected.json"]))?;
        gateway.audit(fixture).map(|()| gateway)
    })?;
    checks.use_store(&gateway)?;
    checks.run("on ARM64, the new data reads back and is fully replicated", |context| {
        context.run(gateway.script(context, "snapshot.py").args(["record", "changed.json"]))?;
        gateway.wait_until_healthy()?;
        gateway.stop()
    })?;
    checks.run("this machine's binary reads what ARM64 wrote, and a full audit is clean", |context| {
        lose(0, "geneva", &directory.join("changed.json"))?;
        let gateway = store.serve(context, &native)?;
        context.run(gateway.script(context, "snapshot.py").args(["verify", "expected.json"]))?;
        gateway.audit(fixture)?;
        gateway.stop()
    })
}
