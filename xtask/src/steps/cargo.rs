//! The steps that run cargo.

mod ignored;
pub mod servers;

use std::collections::BTreeSet;
use std::io::{Read as _, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{bail, ensure};
use serde_json::Value;

use super::{Context, libtest};
use crate::{e2e, process};
pub use ignored::Ignored;

/// Checks the formatting.
pub fn format(context: &mut Context<'_>) -> anyhow::Result<()> {
    let mut command = context.workspace.cargo(&["fmt", "--all", "--check"]);
    context.check("rustfmt reports no change", |context| context.run(&mut command))
}

/// Every target of every crate. `trials` is not a default test target, and cargo ignores `--test` beside `--tests`.
const EVERYTHING: &[&str] = &["--lib", "--bins", "--examples", "--test", "*"];

/// Builds everything that the suites run, and fails on any warning. clippy-driver compiles the workspace's crates, so one build
/// also lints them. A separate clippy run would have to compile all dependencies again.
pub fn build(context: &mut Context<'_>) -> anyhow::Result<()> {
    context.check("every target compiles without a warning", compile)
}

fn compile(context: &mut Context<'_>) -> anyhow::Result<()> {
    let mut command = tests(context, EVERYTHING)?;
    command.arg("--no-run");
    context.run(&mut command)?;
    let text = log_text(context)?;
    if text.lines().any(is_warning_summary) {
        let lines: Vec<&str> = text.lines().map(str::trim).collect();
        let warnings = lines.windows(2).filter(|pair| pair[0].starts_with("warning: ") && pair[1].starts_with("--> "));
        bail!("there are warnings:\n{}", warnings.map(|pair| pair.join(" ")).collect::<Vec<_>>().join("\n"));
    }
    if context.released && !e2e::service_is_there() {
        let mut command = context.workspace.cargo(&["build", "--locked", "--release", "--package", "cairn"]);
        context.run(&mut command)?;
    }
    Ok(())
}

/// Whether this is cargo's summary line, such as "warning: `cairn` (lib) generated 1 warning". Cargo repeats it for cached
/// builds.
fn is_warning_summary(line: &str) -> bool {
    line.starts_with("warning: `") && line.contains("` (") && line.contains(" generated ")
}

/// A command that runs these test targets and reuses the output of [`build`].
pub fn tests(context: &Context<'_>, targets: &[&str]) -> anyhow::Result<Command> {
    // Always select the whole workspace. For fewer crates, cargo would rebuild dependencies with fewer features.
    let mut command = context.workspace.cargo(&["test", "--locked", "--workspace", "--no-fail-fast", libtest::RUNNER]);
    command.args(targets).env("RUSTC_WORKSPACE_WRAPPER", clippy()?);
    Ok(command)
}

/// The clippy-driver of the toolchain that runs this tool.
fn clippy() -> anyhow::Result<PathBuf> {
    let beside_cargo = std::env::var_os("CARGO").map(|cargo| Path::new(&cargo).with_file_name("clippy-driver"));
    if let Some(program) = beside_cargo.filter(|program| program.exists()) {
        return Ok(program);
    }
    let root = process::capture(Command::new("rustc").args(["--print", "sysroot"]))?;
    let program = Path::new(root.trim()).join("bin").join("clippy-driver");
    ensure!(program.exists(), "{} is missing; run: rustup component add clippy", program.display());
    Ok(program)
}

/// The tests inside the crates' own modules.
pub fn unit(context: &mut Context<'_>) -> anyhow::Result<()> {
    let mut command = tests(context, &["--lib", "--bins"])?;
    libtest::run(context, &mut command)
}

/// Test programs that other suites run in full.
const IN_OTHER_SUITES: &[&str] = &["simulation", "targets", "trials"];

/// Every other test program below a crate's `tests`. Tests that need an external tool are `#[ignore]`d there.
pub fn integration(context: &mut Context<'_>) -> anyhow::Result<()> {
    let metadata = context.workspace.metadata(&["--no-deps"])?;
    let targets: Vec<&str> = integration_tests(&metadata).into_iter().flat_map(|name| ["--test", name]).collect();
    let mut command = tests(context, &targets)?;
    libtest::run(context, &mut command)
}

fn integration_tests(metadata: &Value) -> BTreeSet<&str> {
    let packages = metadata["packages"].as_array().into_iter().flatten();
    packages
        .flat_map(|package| package["targets"].as_array().into_iter().flatten())
        .filter(|target| target["kind"][0] == "test")
        .filter_map(|target| target["name"].as_str())
        .filter(|name| !IN_OTHER_SUITES.contains(name))
        .collect()
}

/// Simulates the whole store.
pub fn simulation(context: &mut Context<'_>) -> anyhow::Result<()> {
    let mut command = simulator(context)?;
    libtest::run(context, command.args(["--", "--show-output"]))
}

/// Disables each class of sync, and rules of the protocol, in the simulation.
pub fn mutations(context: &mut Context<'_>) -> anyhow::Result<()> {
    let mut command = simulator(context)?;
    Ignored::of(context, &["mutations"])?.run(context, &mut command, 1)
}

/// Runs the large searches of the failover model, one at a time to limit the memory.
pub fn failover_model(context: &mut Context<'_>) -> anyhow::Result<()> {
    let mut command = tests(context, &["--test", "failover_model"])?;
    Ignored::of(context, &["failover-model"])?.run(context, &mut command, 1)
}

/// The command for the simulation. The thousands of seeds of `--long` repay an optimized build.
fn simulator(context: &Context<'_>) -> anyhow::Result<Command> {
    if !context.long {
        return tests(context, &["--test", "simulation"]);
    }
    let mut command =
        context.workspace.cargo(&["test", "--locked", "--package", "cairn", "--test", "simulation", libtest::RUNNER]);
    // In the usual directory, this build would block the other suites and replace their binary.
    command.arg("--target-dir").arg(context.workspace.target().join("optimized"));
    // Cargo.toml turns optimization off for each workspace crate, so override each one.
    let metadata = context.workspace.metadata(&["--no-deps"])?;
    for name in metadata["packages"].as_array().into_iter().flatten().filter_map(|package| package["name"].as_str()) {
        command.args(["--config", &format!("profile.dev.package.{name}.opt-level=2")]);
    }
    Ok(command)
}

/// Runs the tests that start a command as another user.
pub fn other_user(context: &mut Context<'_>) -> anyhow::Result<()> {
    let mut chosen = Ignored::of(context, &["other-user"])?;
    if !rustix::process::geteuid().is_root() {
        chosen.skip(context, "", "needs root, to run a command as another user")?;
    }
    let mut command = tests(context, &["--test", "admin"])?;
    chosen.run(context, &mut command, 1)
}

/// The contents of the step's log so far.
fn log_text(context: &mut Context<'_>) -> anyhow::Result<String> {
    let mut text = String::new();
    context.log.seek(SeekFrom::Start(0))?;
    context.log.read_to_string(&mut text)?;
    Ok(text)
}

#[cfg(test)]
mod tests;
