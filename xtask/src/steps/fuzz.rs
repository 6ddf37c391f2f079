//! Fuzzing: the targets of `cairn-fuzz` over mutations of valid inputs, which takes seconds; at full size also by libFuzzer, guided by
//! coverage, from the corpus that `cargo xtask fuzz` keeps.

use super::cargo::{counted, tests};
use super::{Context, Counts};
use crate::fuzz::Fuzzer;

/// The processor time that libFuzzer gets for each target where nothing else is said, in seconds.
pub const SECONDS_EACH: u32 = 120;

/// Every target.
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
