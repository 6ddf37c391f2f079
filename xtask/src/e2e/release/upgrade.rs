//! Upgrades a released store, rolls it back to the released binary, and finalizes it (U1, U2). The lab covers a rolling upgrade.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, bail, ensure};

use super::store::{Mode, Store};
use super::{Checks, Fixture, check_each_mode};
use crate::steps::Context;

/// Names a binary of the previous release, which spares building it.
pub const PREVIOUS_BINARY: &str = "CAIRN_PREVIOUS_BINARY";
/// Limits the suites `release-stores` and `release-stores-full` to the release with this version.
const ONLY: &str = "CAIRN_UPGRADE_FROM";

/// A released version of Cairn.
pub struct Release {
    /// The version in the changelog.
    pub version: &'static str,
    /// The newest store format that it supports.
    pub format: u32,
    /// The directory in `tests/fixtures` that holds the stores that it has written.
    pub(super) fixture: &'static str,
}

/// The latest release, and the only one whose gateways can serve beside those of the current binary.
pub const PREVIOUS: Release = Release { version: "0.7.0", format: 5, fixture: "release-0.7.0" };
const PREVIOUS_COMMIT: &str = "2bdf1b4";
/// Part of its message when the PostgreSQL schema requires a newer release.
const SCHEMA_REFUSAL: &str = "; this one knows 14";
/// Every release, oldest first.
pub const RELEASES: [&Release; 7] = [
    &Release { version: "0.1.0", format: 1, fixture: "format-1" },
    &Release { version: "0.2.0", format: 2, fixture: "format-2" },
    &Release { version: "0.3.0", format: 3, fixture: "format-3" },
    &Release { version: "0.4.0", format: 4, fixture: "format-4" },
    &Release { version: "0.5.0", format: 5, fixture: "format-5" },
    &Release { version: "0.6.0", format: 5, fixture: "release-0.6.0" },
    &PREVIOUS,
];

impl Release {
    /// The releases up to and including this one, oldest first.
    pub(super) fn with_earlier(&self) -> Vec<&'static Self> {
        let earlier = RELEASES.iter().take_while(|release| release.version != self.version).count();
        RELEASES[..=earlier].to_vec()
    }

    /// The file in `tests/release` that writes (`contents`) or checks (`test`) what this release added to the stores.
    pub(super) fn script(&self, kind: &str) -> String {
        format!("{kind}_{}.py", self.fixture.replace(['-', '.'], "_"))
    }

    /// The release's binary. Unless [`PREVIOUS_BINARY`] names one, the first call builds it from this repository's history.
    pub fn binary(&self, context: &mut Context<'_>) -> anyhow::Result<PathBuf> {
        ensure!(self.version == PREVIOUS.version, "the tests run no release before {}", PREVIOUS.version);
        if let Some(binary) = std::env::var_os(PREVIOUS_BINARY) {
            return Ok(std::path::absolute(binary)?);
        }
        let binary = context.workspace.tools().join(format!("cairn-{PREVIOUS_COMMIT}"));
        if binary.exists() {
            return Ok(binary);
        }
        let source = binary.with_extension("source");
        crate::e2e::fresh_directory(&source)?;
        let mut archive = Command::new("git");
        archive
            .current_dir(context.workspace.root())
            .args(["archive", PREVIOUS_COMMIT, "--output"])
            .arg(source.join("source.tar"));
        context.run(&mut archive).with_context(|| format!("fetch the full git history, or set {PREVIOUS_BINARY}"))?;
        context.run(Command::new("tar").args(["--extract", "--file=source.tar"]).current_dir(&source))?;
        let mut build = context.workspace.cargo(&["build", "--locked", "--package", "cairn", "--target-dir", "target"]);
        context.run(build.current_dir(&source))?;
        std::fs::rename(source.join("target/debug/cairn"), &binary)?;
        std::fs::remove_dir_all(&source)?;
        Ok(binary)
    }
}

/// All releases, or the one that [`ONLY`] names.
pub(super) fn chosen_releases() -> anyhow::Result<Vec<&'static Release>> {
    let only = std::env::var(ONLY).ok();
    let chosen: Vec<_> =
        RELEASES.into_iter().filter(|release| only.as_ref().is_none_or(|only| only == release.version)).collect();
    ensure!(!chosen.is_empty(), "{ONLY} must be one of {}", RELEASES.map(|release| release.version).join(", "));
    Ok(chosen)
}

/// Upgrades from the latest release, with the stores that it has written.
pub fn from_latest(context: &mut Context<'_>) -> anyhow::Result<()> {
    let binary = PREVIOUS.binary(context)?;
    check_each_mode(context, &PREVIOUS, |checks, fixture, mode, directory| check(checks, fixture, mode, directory, &binary))
}

fn check(checks: &mut Checks<'_, '_>, fixture: &Fixture, mode: Mode, directory: &Path, previous: &Path) -> anyhow::Result<()> {
    let current = checks.context.cairn();
    let mut store = Store::unpack(checks.context, mode, &fixture.archive, directory)?;
    checks.run("the released binary serves the store", |context| store.serve(context, previous)?.stop())?;
    let gateway = checks.run("the current binary serves the store", |context| store.serve(context, &current))?;
    checks.use_store(&gateway)?;
    checks.run("the current binary reads what it has written, and a full audit is clean", |context| {
        context.run(gateway.script(context, "snapshot.py").args(["record", "upgraded.json"]))?;
        // The audit leaves a note, which the released binary must ignore.
        gateway.audit(fixture)?;
        gateway.stop()
    })?;
    checks.run("after a rollback, the released binary reads all of that", |context| {
        let gateway = store.serve(context, previous)?;
        context.run(gateway.script(context, "snapshot.py").args(["verify-rollback", "upgraded.json"]))?;
        gateway.audit_copies(fixture)?;
        gateway.stop()
    })?;
    checks.run("the upgrade is finalized, although the first attempt is killed", |context| {
        let gateway = store.serve(context, &current)?;
        let _finalizing = gateway.start_finalizing(context)?;
        store.wait_for_fence(PREVIOUS.format + 1)?;
        drop(gateway);
        let gateway = store.serve(context, &current)?;
        gateway.finalize_upgrade()?;
        gateway.stop()
    })?;
    checks.run("the released binary refuses to start", |context| {
        let Err(error) = store.serve(context, previous) else { bail!("it serves a finalized store") };
        let cause = if mode == Mode::Embedded { "a newer version of Cairn wrote it" } else { SCHEMA_REFUSAL };
        ensure!(format!("{error:#}").contains(cause), "{error:#}");
        Ok(())
    })?;
    checks.run("the released binary changed nothing", |context| {
        let gateway = store.serve(context, &current)?;
        context.run(gateway.script(context, "snapshot.py").args(["verify", "upgraded.json"]))?;
        gateway.audit(fixture)?;
        gateway.stop()
    })
}
