//! Installs Cairn in each documented way, in a temporary container, and runs the README's tour there.
//!
//! The scenarios are in `tests/release/packages/scenarios.sh`. They run the blocks of the install page, which they get as files.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, ensure};
use clap::ValueEnum as _;

use super::{fresh_directory, tour};
use crate::dist::architecture::Architecture;
use crate::dist::{self, Package};
use crate::pages;
use crate::process::capture;
use crate::provision::{AWS_CLI_1, BUILDAH, HELM, NAMESPACES, SYSTEMD, Tool};
use crate::steps::Context;

/// The tools of [`run`].
pub const TOOLS: &[&Tool] = &[&NAMESPACES, &SYSTEMD, &AWS_CLI_1, &BUILDAH, &HELM];
const PAGE: &str = "docs/getting-started/install.md";

/// Builds all packages and tests them. The suite `image` runs the image.
pub fn run(context: &mut Context<'_>) -> anyhow::Result<()> {
    let files = prepare(context)?;
    dist::build(
        context,
        Package::value_variants(),
        dist::binary_to_test().as_deref(),
        Architecture::native()?,
        &files.join("dist"),
    )?;
    in_containers(context, &files, &["tarball", "debian", "debian_disks", "chart"])
}

/// Installs the last commit with cargo. The build is not optimized, because other suites cover the release profile.
pub fn cargo_install(context: &mut Context<'_>) -> anyhow::Result<()> {
    let files = prepare(context)?;
    let workspace = context.workspace;
    let commit = dist::git(workspace, &["rev-parse", "--short=12", "HEAD"]).context("the checkout is not a git repository")?;
    let url = format!("file://{}", workspace.root().display());
    let mut install = workspace.cargo(&["install", "--locked", "--git", &url, "cairn", "--debug", "--root"]);
    install.arg(files.join("cargo")).current_dir(std::env::temp_dir()).env("CARGO_PROFILE_DEV_OPT_LEVEL", "0");
    context.run(install.env("CARGO_TARGET_DIR", workspace.target().join("xtask").join("cargo-install")))?;
    let version = capture(Command::new(files.join("cargo/bin/cairn")).arg("--version"))?;
    ensure!(version.contains(&commit), "--version does not name {commit}: {version}");
    in_containers(context, &files, &["cargo_install"])
}

/// Creates the directory that the containers start in.
fn prepare(context: &Context<'_>) -> anyhow::Result<PathBuf> {
    let root = context.workspace.root();
    let files = context.workspace.target().join("e2e").join(context.name);
    fresh_directory(&files)?;
    pages::write_blocks(root, PAGE, &files)?;
    std::fs::write(files.join("tour"), tour::of_readme(root)?)?;
    std::fs::copy(root.join("tests/release/packages/scenarios.sh"), files.join("scenarios.sh"))?;
    std::fs::copy(root.join("tests/harness/waiting.sh"), files.join("waiting.sh"))?;
    Ok(files)
}

/// Runs each scenario in a container of its own.
fn in_containers(context: &mut Context<'_>, files: &Path, scenarios: &[&str]) -> anyhow::Result<()> {
    let tools = context.workspace.tools().canonicalize()?;
    let [aws, helm] = [&AWS_CLI_1, &HELM].map(|tool| tool.program(&tools).with_file_name(""));
    let path = format!("/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin:{}:{}", aws.display(), helm.display());
    for scenario in scenarios {
        let mut container = Command::new(context.workspace.root().join("tests/release/packages/container.sh"));
        container.args([files, &tools]).args(["bash", "scenarios.sh", scenario]).env_clear().env("PATH", &path);
        context.check(scenario, |context| context.run(&mut container))?;
    }
    Ok(())
}
