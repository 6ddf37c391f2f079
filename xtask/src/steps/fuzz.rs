//! Runs the targets of `cairn-fuzz` on mutations of valid inputs. `--long` also runs libFuzzer, starting from the corpus of
//! `cargo xtask fuzz`.

use super::cargo::{counted, tests};
use super::{Context, Counts};
use crate::fuzz::Fuzzer;

/// The default CPU time of libFuzzer for each target.
pub const SECONDS_EACH: u32 = 120;

/// Runs every target.
pub fn run(context: &mut Context<'_>) -> anyhow::Result<Counts> {
    let mut command = tests(context, &["--test", "targets"])?;
    let counts = counted(context, &mut command)?;
    if context.long { Ok(counts.and(by_coverage(context)?)) } else { Ok(counts) }
}

fn by_coverage(context: &mut Context<'_>) -> anyhow::Result<Counts> {
    let fuzzer = Fuzzer::build(context)?;
    let mut counts = Counts::default();
    for name in fuzzer.targets()? {
        let held = fuzzer.run(&name, context.fuzz_seconds);
        counts = counts.and(Counts::of(held.is_ok()));
        let line = held.map_or_else(|error| format!("FAILED {name}: {error:#}"), |figures| format!("{name:<20} {figures}"));
        context.say(&line)?;
        println!("  {line}");
    }
    Ok(counts)
}
