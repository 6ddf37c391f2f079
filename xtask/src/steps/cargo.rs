//! The parts that are a cargo command.

use std::collections::BTreeSet;
use std::io::{Read as _, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, bail, ensure};
use serde_json::Value;

use super::{Context, Counts};
use crate::{e2e, process, provision};

/// rustfmt would change nothing.
pub fn format(context: &mut Context<'_>) -> anyhow::Result<Counts> {
    let mut command = context.workspace.cargo(&["fmt", "--all", "--check"]);
    context.run(&mut command)?;
    Ok(Counts::ONE_PASSED)
}

/// Every target of every crate, the trials among them, which tests do not run by default.
const EVERYTHING: &[&str] = &["--lib", "--bins", "--examples", "--tests", "--test", "trials"];

/// Builds what the other parts run, and judges it on the way: the workspace's crates are compiled by clippy, which is a compiler that says
/// more. To compile for clippy alone what they depend on would take as long as to build it.
pub fn build(context: &mut Context<'_>) -> anyhow::Result<Counts> {
    let mut command = tests(context, EVERYTHING)?;
    command.arg("--no-run");
    context.run(&mut command)?;
    let text = log_text(context)?;
    let warned = text.lines().filter(|line| is_count_of_warnings(line)).count();
    if warned > 0 {
        // Where each is, once more at the end, which is what is shown of a log.
        let lines: Vec<&str> = text.lines().collect();
        for pair in lines.windows(2).filter(|pair| pair[0].starts_with("warning: ") && pair[1].trim().starts_with("--> ")) {
            context.say(&format!("FAILED {} {}", pair[0], pair[1].trim()))?;
        }
        bail!("{warned} targets have warnings");
    }
    if context.released && !e2e::service_is_there() {
        let mut command = context.workspace.cargo(&["build", "--locked", "--release", "--package", "cairn"]);
        context.run(&mut command)?;
    }
    Ok(Counts::ONE_PASSED)
}

/// Whether this is the line with which cargo sums up a target's warnings, which it says anew each time: "warning: `cairn` (lib) generated 1 warning".
fn is_count_of_warnings(line: &str) -> bool {
    line.starts_with("warning: `") && line.contains("` (") && line.contains(" generated ")
}

/// A command that runs these of the workspace's tests as [`build`] has built them.
///
/// # Errors
/// Where there is no clippy.
pub fn tests(context: &Context<'_>, targets: &[&str]) -> anyhow::Result<Command> {
    // Always the whole workspace: for less of it cargo would build the same crates again with fewer features.
    let mut command = context.workspace.cargo(&["test", "--locked", "--workspace", "--no-fail-fast"]);
    command.args(targets).env("RUSTC_WORKSPACE_WRAPPER", clippy()?);
    Ok(command)
}

/// The compiler that lints, of the toolchain whose cargo runs this tool.
fn clippy() -> anyhow::Result<PathBuf> {
    let beside_cargo = std::env::var_os("CARGO").map(|cargo| Path::new(&cargo).with_file_name("clippy-driver"));
    if let Some(program) = beside_cargo.filter(|program| program.exists()) {
        return Ok(program);
    }
    let root = process::capture(Command::new("rustc").args(["--print", "sysroot"]))?;
    let program = Path::new(root.trim()).join("bin").join("clippy-driver");
    ensure!(program.exists(), "{} is not there: rustup component add clippy", program.display());
    Ok(program)
}

/// The tests inside the crates' own modules.
pub fn unit(context: &mut Context<'_>) -> anyhow::Result<Counts> {
    let mut command = tests(context, &["--lib", "--bins"])?;
    counted(context, &mut command)
}

/// Test programs that other suites run in full.
const IN_OTHER_SUITES: &[&str] = &["simulation", "targets", "trials"];

/// Every other test program below a crate's `tests`. Tests that need an external tool are `#[ignore]`d there.
pub fn integration(context: &mut Context<'_>) -> anyhow::Result<Counts> {
    let metadata = context.workspace.metadata(&["--no-deps"])?;
    let targets: Vec<&str> = integration_tests(&metadata).into_iter().flat_map(|name| ["--test", name]).collect();
    let mut command = tests(context, &targets)?;
    counted(context, &mut command)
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

/// The zone on SeaweedFS, against real processes of it.
pub fn seaweedfs(context: &mut Context<'_>, build: &provision::Tool) -> anyhow::Result<Counts> {
    let mut command = tests(context, &["--test", "seaweedfs"])?;
    // They wait for heartbeats, most of the time.
    command.args(["--", "--ignored", "--skip=measures_", "--test-threads=4"]);
    command.env("CAIRN_WEED", build.program(&context.workspace.tools()));
    counted(context, &mut command)
}

/// The whole store on a simulated machine: as many seeds as fit in 20 s; at full size 2,000, optimised.
pub fn simulation(context: &mut Context<'_>) -> anyhow::Result<Counts> {
    let mut command = if context.long {
        let mut command = context.workspace.cargo(&["test", "--locked", "--package", "cairn", "--test", "simulation"]);
        // Cargo.toml says of each crate of the workspace that it is not optimised.
        let metadata = context.workspace.metadata(&["--no-deps"])?;
        for name in metadata["packages"].as_array().into_iter().flatten().filter_map(|package| package["name"].as_str()) {
            command.args(["--config", &format!("profile.dev.package.{name}.opt-level=2")]);
        }
        command
    } else {
        tests(context, &["--test", "simulation"])?
    };
    command.args(["--", "--nocapture"]).env("CAIRN_SIMULATION_SECONDS", "20");
    counted(context, &mut command)
}

/// Runs the tests of the catalog that need a real PostgreSQL. Those that measure are for people, and those that load a million rows for `--long`.
///
/// # Errors
/// Where cargo fails before the tests run.
pub fn postgres(context: &mut Context<'_>) -> anyhow::Result<Counts> {
    let mut chosen = vec!["--test-threads=4", "--skip=measures_", "--skip=patroni::"];
    if !context.long {
        chosen.push("--skip=long_");
    }
    on_postgres(context, &chosen)
}

/// Runs those that need Patroni and etcd besides, which take a minute.
///
/// # Errors
/// Where cargo fails before the tests run.
pub fn patroni(context: &mut Context<'_>) -> anyhow::Result<Counts> {
    on_postgres(context, &["patroni::"])
}

fn on_postgres(context: &mut Context<'_>, chosen: &[&str]) -> anyhow::Result<Counts> {
    let tools = context.workspace.tools();
    let programs = provision::POSTGRESQL.program(&tools);
    let mut command = tests(context, &["--test", "postgres"])?;
    command
        .args(["--", "--ignored"])
        .args(chosen)
        .env("CAIRN_POSTGRES_PROGRAMS", programs.parent().context("a directory of PostgreSQL's programs")?)
        .env("CAIRN_ETCD_PROGRAM", provision::ETCD.program(&tools))
        .env("CAIRN_PATRONI_PROGRAM", provision::PATRONI.program(&tools));
    counted(context, &mut command)
}

/// Runs a cargo command that runs tests, and counts these.
pub fn counted(context: &mut Context<'_>, command: &mut Command) -> anyhow::Result<Counts> {
    let ended = context.run(command);
    let counts = libtest_counts(&log_text(context)?);
    match ended {
        // Tests that failed make cargo fail; anything else (a crate that does not compile) is a failure of its own.
        Err(_) if counts.failed > 0 => Ok(counts),
        Err(error) => Err(error),
        Ok(()) => Ok(counts),
    }
}

/// What the part has written to its log until now.
fn log_text(context: &mut Context<'_>) -> anyhow::Result<String> {
    let mut text = String::new();
    context.log.seek(SeekFrom::Start(0))?;
    context.log.read_to_string(&mut text)?;
    Ok(text)
}

/// Adds up the lines `test result: ok. 3 passed; 0 failed; …` that Rust's test harness prints, one a test program.
fn libtest_counts(log: &str) -> Counts {
    let number_before = |line: &str, word: &str| {
        line.split(';')
            .find_map(|part| part.trim().strip_suffix(word)?.trim().rsplit(' ').next()?.parse::<u64>().ok())
            .unwrap_or(0)
    };
    log.lines()
        .filter(|line| line.starts_with("test result: "))
        .map(|line| Counts { passed: number_before(line, " passed"), failed: number_before(line, " failed") })
        .fold(Counts::default(), Counts::and)
}

#[cfg(test)]
mod tests;
