//! The suites in `crates/cairn/tests/trials`, which test the real binary from outside.

use super::cargo::{counted, tests};
use super::{Context, Counts};
use crate::e2e;

/// Runs the tests of one module, one at a time.
pub fn run(context: &mut Context<'_>, module: &str) -> anyhow::Result<Counts> {
    let mut command = tests(context, &["--test", "trials"])?;
    command.args(["--", "--nocapture", "--test-threads", "1", &format!("{module}::")]);
    if !e2e::service_is_there() {
        command.env("CAIRN_TRIALS_BINARY", context.cairn());
    }
    counted(context, &mut command)
}
