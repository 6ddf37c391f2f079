//! Runs the targets of `cairn-fuzz` on mutations of valid inputs. Another suite runs libFuzzer, starting from the corpus of
//! `cargo xtask fuzz`.

use super::cargo::tests;
use super::{Context, libtest};
use crate::fuzz::Fuzzer;

/// The default CPU time of libFuzzer for each target.
pub const SECONDS_EACH: u32 = 120;

/// Runs every target.
pub fn run(context: &mut Context<'_>) -> anyhow::Result<()> {
    let mut command = tests(context, &["--test", "targets"])?;
    libtest::run(context, &mut command)
}

/// Runs libFuzzer on every target.
pub fn by_coverage(context: &mut Context<'_>) -> anyhow::Result<()> {
    let fuzzer = Fuzzer::build(context)?;
    for name in fuzzer.targets()? {
        context.check(&name, |context| {
            let figures = fuzzer.run(&name, context.fuzz_seconds)?;
            context.say(&format!("{name:<20} {figures}"))
        })?;
    }
    Ok(())
}
