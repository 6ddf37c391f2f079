//! Upgrades a released store, rolls it back to the released binary, and finalizes it (U1, U2). The lab covers a rolling upgrade.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, bail, ensure};

use super::store::{Mode, Store};
use super::{Checks, Fixture, check_each_mode};
use crate::steps::Context;

/// Names a binary of the previous release, which spares building it.
pub const PREVIOUS_BINARY: &str = "CAIRN_PREVIOUS_BINARY";
/// Limits the suites to the release with this version.
const ONLY: &str = "CAIRN_UPGRADE_FROM";

/// A released version of Cairn.
pub struct Release {
    /// The version in the changelog.
    pub version: &'static str,
    commit: &'static str,
    /// The newest store format that it supports.
    pub format: u32,
    /// The directory in `tests/fixtures` that holds the stores that it has written.
    pub(super) fixture: &'static str,
    /// The environment variable that can name its binary.
    variable: &'static str,
    /// Part of its message when the PostgreSQL schema requires a newer release.
    schema_refusal: &'static str,
}

/// The first release.
pub const FIRST: Release = Release {
    version: "0.1.0",
    commit: "704e3a1",
    format: 1,
    fixture: "format-1",
    variable: "CAIRN_FIRST_BINARY",
    schema_refusal: "schema is of version",
};
/// The second release.
pub const SECOND: Release = Release {
    version: "0.2.0",
    commit: "e982850",
    format: 2,
    fixture: "format-2",
    variable: "CAIRN_SECOND_BINARY",
    schema_refusal: "needs a Cairn that knows version 15; this one knows 6",
};
/// The third release.
pub const THIRD: Release = Release {
    version: "0.3.0",
    commit: "a7fb70c",
    format: 3,
    fixture: "format-3",
    variable: "CAIRN_THIRD_BINARY",
    schema_refusal: "needs a Cairn that knows version 15; this one knows 7",
};
/// The fourth release.
pub const FOURTH: Release = Release {
    version: "0.4.0",
    commit: "de4187d",
    format: 4,
    fixture: "format-4",
    variable: "CAIRN_FOURTH_BINARY",
    schema_refusal: "needs a Cairn that knows version 15; this one knows 8",
};
/// The fifth release.
pub const FIFTH: Release = Release {
    version: "0.5.0",
    commit: "ea64dec",
    format: 5,
    fixture: "format-5",
    variable: "CAIRN_FIFTH_BINARY",
    schema_refusal: "; this one knows 9",
};
/// The sixth release.
pub const SIXTH: Release = Release {
    version: "0.6.0",
    commit: "b14d75b",
    format: 5,
    fixture: "release-0.6.0",
    variable: "CAIRN_SIXTH_BINARY",
    schema_refusal: "; this one knows 12",
};
/// The latest release. Finalizing locks it out only if the current binary has a newer format.
pub const PREVIOUS: Release = Release {
    version: "0.7.0",
    commit: "2bdf1b4",
    format: 5,
    fixture: "release-0.7.0",
    variable: PREVIOUS_BINARY,
    schema_refusal: "; this one knows 14",
};
/// Every release, oldest first.
pub const RELEASES: [&Release; 7] = [&FIRST, &SECOND, &THIRD, &FOURTH, &FIFTH, &SIXTH, &PREVIOUS];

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

    /// The release's binary. Unless its variable names one, the first call builds it from this repository's history.
    pub fn binary(&self, context: &mut Context<'_>) -> anyhow::Result<PathBuf> {
        let Self { commit, variable, .. } = self;
        if let Some(binary) = std::env::var_os(variable) {
            return Ok(std::path::absolute(binary)?);
        }
        let binary = context.workspace.tools().join(format!("cairn-{commit}"));
        if binary.exists() {
            return Ok(binary);
        }
        let source = binary.with_extension("source");
        crate::e2e::fresh_directory(&source)?;
        let mut archive = Command::new("git");
        archive.current_dir(context.workspace.root()).args(["archive", commit, "--output"]).arg(source.join("source.tar"));
        context.run(&mut archive).with_context(|| format!("fetch the full git history, or set {variable}"))?;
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

/// Upgrades from each release. A release may serve an older release's store that was never finalized.
pub fn run(context: &mut Context<'_>) -> anyhow::Result<()> {
    for release in chosen_releases()? {
        release.with_earlier().into_iter().try_for_each(|writer| upgrade(context, release, writer))?;
    }
    Ok(())
}

/// Upgrades from the latest release, with the stores that it has written.
pub fn from_latest(context: &mut Context<'_>) -> anyhow::Result<()> {
    upgrade(context, &PREVIOUS, &PREVIOUS)
}

fn upgrade(context: &mut Context<'_>, release: &Release, writer: &'static Release) -> anyhow::Result<()> {
    let binary = release.binary(context)?;
    check_each_mode(context, &format!("{}-", release.version), writer, |checks, fixture, mode, directory| {
        check(checks, fixture, mode, directory, release, &binary)
    })
}

fn check(
    checks: &mut Checks<'_, '_>,
    fixture: &Fixture,
    mode: Mode,
    directory: &Path,
    release: &Release,
    previous: &Path,
) -> anyhow::Result<()> {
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
    let roll_back = |store: &mut Store, context: &mut Context<'_>| {
        let gateway = store.serve(context, previous)?;
        context.run(gateway.script(context, "snapshot.py").args(["verify-rollback", "upgraded.json"]))?;
        gateway.audit_copies(fixture)?;
        gateway.stop()
    };
    checks.run("after a rollback, the released binary reads all of that", |context| roll_back(&mut store, context))?;
    let latest_format = checks.run("the upgrade is finalized", |context| {
        let gateway = store.serve(context, &current)?;
        let format = gateway.finalize_upgrade()?;
        gateway.stop().map(|()| format)
    })?;
    if release.format < latest_format {
        checks.run("the released binary refuses to start", |context| {
            let Err(error) = store.serve(context, previous) else { bail!("it serves a finalized store") };
            let cause = if mode == Mode::Embedded { "a newer version of Cairn wrote it" } else { release.schema_refusal };
            ensure!(format!("{error:#}").contains(cause), "{error:#}");
            Ok(())
        })?;
    } else {
        checks.run("the released binary has the latest format, and still reads everything", |context| {
            roll_back(&mut store, context)
        })?;
    }
    checks.run("the released binary changed nothing", |context| {
        let gateway = store.serve(context, &current)?;
        context.run(gateway.script(context, "snapshot.py").args(["verify", "upgraded.json"]))?;
        gateway.audit(fixture)?;
        gateway.stop()
    })
}
