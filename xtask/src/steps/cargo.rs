//! The steps that run cargo.

use std::collections::BTreeSet;
use std::io::{Read as _, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{bail, ensure};
use serde_json::Value;

use super::{Context, libtest};
use crate::{e2e, process, provision};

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

/// Tests the SeaweedFS zone against real servers of this build.
pub fn seaweedfs(context: &mut Context<'_>, build: &provision::Tool) -> anyhow::Result<()> {
    let mut command = tests(context, &["--test", "seaweedfs"])?;
    // The tests mostly wait for heartbeats.
    command.args(["--", "--ignored", "--skip=measures_", "--test-threads=4"]);
    command.env("CAIRN_WEED", build.program(&context.workspace.tools()));
    libtest::run(context, &mut command)
}

/// Simulates the whole store: as many seeds as fit in 20 s, or 2,000 in an optimized build with `--long`.
pub fn simulation(context: &mut Context<'_>) -> anyhow::Result<()> {
    let mut command = if context.long {
        let mut command =
            context.workspace.cargo(&["test", "--locked", "--package", "cairn", "--test", "simulation", libtest::RUNNER]);
        // Cargo.toml turns optimization off for each workspace crate, so override each one.
        let metadata = context.workspace.metadata(&["--no-deps"])?;
        for name in metadata["packages"].as_array().into_iter().flatten().filter_map(|package| package["name"].as_str()) {
            command.args(["--config", &format!("profile.dev.package.{name}.opt-level=2")]);
        }
        command
    } else {
        tests(context, &["--test", "simulation"])?
    };
    command.args(["--", "--nocapture"]).env("CAIRN_SIMULATION_SECONDS", "20");
    libtest::run(context, &mut command)
}

/// Tests the catalog against a real PostgreSQL. Measurements run only by hand, and tests with a million rows only with `--long`.
pub fn postgres(context: &mut Context<'_>) -> anyhow::Result<()> {
    let mut chosen = vec!["--test-threads=4", "--skip=measures_", "--skip=patroni::"];
    if !context.long {
        chosen.push("--skip=long_");
    }
    let programs = programs_of(context, &provision::POSTGRESQL);
    on_postgres(context, &programs, &chosen)?;
    // This test reads the binary's private metrics.
    let mut command = tests(context, &["--lib"])?;
    command.args(["--", "--ignored", "a_postgres_heartbeat"]).env("CAIRN_POSTGRES_PROGRAMS", programs);
    libtest::run(context, &mut command)
}

/// The tests of the SQL, and of each system view and function that the catalog reads.
const POSTGRES_CORE: &[&str] =
    &["conforms", "schema::", "inspect::", "fence::", "other_replication_clients", "after_a_promotion"];

/// Tests the catalog against the version of PostgreSQL that the chart deploys.
pub fn postgres_18(context: &mut Context<'_>) -> anyhow::Result<()> {
    // Under root the servers run as the user `postgres`, who may not be able to read the checkout.
    let copy = std::env::temp_dir().join(format!("cairn-postgresql-18-{}", std::process::id()));
    let installed = programs_of(context, &provision::POSTGRESQL_18).join("..");
    context.run(Command::new("cp").args(["--archive", "--no-target-directory"]).arg(installed).arg(&copy))?;
    let mut chosen = vec!["--test-threads=4", "--skip=measures_"];
    if !context.long {
        chosen.push("--skip=long_");
        chosen.extend(POSTGRES_CORE);
    }
    let counts = on_postgres(context, &copy.join("bin"), &chosen);
    std::fs::remove_dir_all(copy)?;
    counts
}

fn programs_of(context: &Context<'_>, postgresql: &provision::Tool) -> PathBuf {
    postgresql.program(&context.workspace.tools()).with_file_name("")
}

/// Runs the catalog tests that also need Patroni and etcd.
pub fn patroni(context: &mut Context<'_>) -> anyhow::Result<()> {
    on_postgres(context, &programs_of(context, &provision::POSTGRESQL), &["patroni::"])
}

fn on_postgres(context: &mut Context<'_>, programs: &Path, chosen: &[&str]) -> anyhow::Result<()> {
    let tools = context.workspace.tools();
    let mut command = tests(context, &["--test", "postgres"])?;
    command
        .args(["--", "--ignored"])
        .args(chosen)
        .env("CAIRN_POSTGRES_PROGRAMS", programs)
        .env("CAIRN_PGBOUNCER_PROGRAM", provision::PGBOUNCER.program(&tools))
        .env("CAIRN_ETCD_PROGRAM", provision::ETCD.program(&tools))
        .env("CAIRN_PATRONI_PROGRAM", provision::PATRONI.program(&tools));
    libtest::run(context, &mut command)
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
