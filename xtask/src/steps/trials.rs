//! The suites in `crates/cairn/tests/trials`, which test the real binary from outside.

use std::path::Path;
use std::process::Command;

use super::cargo::{Ignored, tests};
use super::{Context, libtest};
use crate::e2e;

/// Runs the tests of the module that has the suite's name, this many at a time.
pub fn run(context: &mut Context<'_>, threads: usize) -> anyhow::Result<()> {
    let binary = context.cairn();
    run_module(context, context.name, &binary, threads)
}

/// Runs the tests of one module on another binary.
pub fn run_on(context: &mut Context<'_>, module: &str, binary: &Path) -> anyhow::Result<()> {
    run_module(context, module, binary, 1)
}

/// Runs the ignored tests that are marked with the suite's name.
pub fn marked(context: &mut Context<'_>) -> anyhow::Result<()> {
    let mut command = command(context, &context.cairn())?;
    Ignored::of(context, &[context.name])?.run(context, &mut command, 1)
}

fn run_module(context: &mut Context<'_>, module: &str, binary: &Path, threads: usize) -> anyhow::Result<()> {
    let mut command = command(context, binary)?;
    command.args(["--", "--show-output", &format!("--test-threads={threads}"), &format!("{module}::")]);
    libtest::run(context, &mut command)
}

fn command(context: &Context<'_>, binary: &Path) -> anyhow::Result<Command> {
    let mut command = tests(context, &["--test", "trials"])?;
    if !e2e::service_is_there() {
        command.env("CAIRN_TRIALS_BINARY", binary);
    }
    Ok(command)
}
