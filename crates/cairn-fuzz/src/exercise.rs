//! Runs a target on its seeds, its regressions and mutations of both, and reports the input that violates a property.

use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind, set_hook, take_hook};
use std::path::Path;
use std::sync::Once;

use crate::Target;
use crate::mutation::{Random, mutate};

/// The maximum length of a generated input, in bytes.
pub const LENGTH_MAX: usize = 4096;

/// An input that violates a property. The panic message went to standard error.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    /// The target's name.
    pub target: &'static str,
    /// The input.
    pub input: Vec<u8>,
}

impl std::fmt::Display for Failure {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let input = self.input.iter().fold(String::new(), |text, byte| text + &format!("{byte:02x}"));
        write!(
            formatter,
            "{} fails on the {}-byte input {input}; save it as a file in crates/cairn-fuzz/regressions/{}/",
            self.target,
            self.input.len(),
            self.target
        )
    }
}

/// Reads the inputs that failed in the past.
///
/// # Panics
/// If a file cannot be read.
#[must_use]
pub fn regressions(target: &Target) -> Vec<Vec<u8>> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("regressions").join(target.name);
    let Ok(entries) = std::fs::read_dir(directory) else { return Vec::new() };
    let mut paths: Vec<_> = entries.map(|entry| entry.expect("cannot list the regressions").path()).collect();
    paths.sort();
    paths.iter().map(|path| std::fs::read(path).expect("cannot read a regression")).collect()
}

thread_local! {
    static PANICS: Cell<u64> = const { Cell::new(0) };
}

/// Counts each thread's panics, including those that a runtime catches in a task.
fn count_panics() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let hook = take_hook();
        set_hook(Box::new(move |panic| {
            PANICS.set(PANICS.get() + 1);
            hook(panic);
        }));
    });
}

/// Runs the target on every seed, every regression and `rounds` mutations of them. `each` wraps each run.
///
/// # Errors
/// The first input that violates a property.
pub fn exercise(target: &Target, rounds: u64, seed: u64, mut each: impl FnMut(&[u8], &dyn Fn())) -> Result<(), Failure> {
    let mut known = target.seeds();
    known.extend(regressions(target));
    known.push(Vec::new());
    count_panics();
    let mut run = |input: &[u8]| {
        let before = PANICS.get();
        let outcome = catch_unwind(AssertUnwindSafe(|| each(input, &|| target.run(input))));
        let passed = outcome.is_ok() && PANICS.get() == before;
        if passed { Ok(()) } else { Err(Failure { target: target.name, input: input.to_vec() }) }
    };
    known.iter().try_for_each(|input| run(input))?;
    let mut random = Random(seed);
    for _ in 0..rounds {
        let one = random.below(known.len());
        let other = random.below(known.len());
        run(&mutate(&known[one], &known[other], LENGTH_MAX, &mut random))?;
    }
    Ok(())
}
