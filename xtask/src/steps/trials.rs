//! The suites in `crates/cairn/tests/trials`, which test the real binary from outside.

use std::path::Path;

use super::cargo::tests;
use super::{Context, libtest};
use crate::e2e;

/// Runs the tests of one module, one at a time.
pub fn run(context: &mut Context<'_>, module: &str) -> anyhow::Result<()> {
    let binary = context.cairn();
    run_on(context, module, &binary)
}

/// Like [`run`], with another binary.
pub fn run_on(context: &mut Context<'_>, module: &str, binary: &Path) -> anyhow::Result<()> {
    let mut command = tests(context, &["--test", "trials"])?;
    command.args(["--", "--nocapture", "--test-threads", "1", &format!("{module}::")]);
    if !e2e::service_is_there() {
        command.env("CAIRN_TRIALS_BINARY", binary);
    }
    libtest::run(context, &mut command)
}
