//! The seeds and sizes of all tests. It is not part of the test kit, because the lowest crates need it too.
//!
//! | Environment | Seeds |
//! |---|---|
//! | Default | Fixed, so that a run fails only because of a change |
//! | `CAIRN_LONG=1` | More, and new in each process |
//! | `CAIRN_SEEDS=n` | That many |
//! | `CAIRN_SEED=n` | Only that one |
//!
//! A test of the simulation itself, such as one that disables a rule, keeps the seeds that it is known to pass with.

use std::hash::{BuildHasher as _, RandomState};
use std::ops::Range;
use std::sync::LazyLock;

use proptest::test_runner::{Config, RngSeed};

/// Whether tests run at full size and with new seeds.
fn is_long() -> bool {
    std::env::var_os("CAIRN_LONG").is_some_and(|value| value == "1")
}

fn number(variable: &str) -> Option<u64> {
    std::env::var(variable).ok().map(|text| text.parse().unwrap_or_else(|_| panic!("{variable} is not a number: {text}")))
}

/// Returns `long` with `CAIRN_LONG=1`, and otherwise `default`. A size must not decide whether a test or an assertion runs.
#[must_use]
pub fn size<T>(default: T, long: T) -> T {
    if is_long() { long } else { default }
}

/// The seed in `CAIRN_SEED`.
///
/// # Panics
/// If it is not a number.
#[must_use]
pub fn replayed() -> Option<u64> {
    number("CAIRN_SEED")
}

/// Returns the seed of a test that needs one. It is printed, so that the output of a failed test has it.
#[must_use]
pub fn first() -> u64 {
    // Leaves room to count upwards.
    static NEW: LazyLock<u64> = LazyLock::new(|| RandomState::new().hash_one(0) >> 16);
    let seed = replayed().unwrap_or_else(|| if is_long() { *NEW } else { 0 });
    println!("the first seed is CAIRN_SEED={seed}");
    seed
}

/// The seeds of a test that runs `default` times, or `long` times at full size. It must name the seed that fails.
///
/// # Panics
/// If `CAIRN_SEEDS` is not a positive number.
#[must_use]
pub fn range(default: u64, long: u64) -> Range<u64> {
    let first = first();
    let count = number("CAIRN_SEEDS").unwrap_or(size(default, long));
    assert!(count > 0, "a test without seeds checks nothing");
    first..first + if replayed().is_some() { 1 } else { count }
}

/// The configuration of a `proptest!` block with the usual number of cases.
#[must_use]
pub fn properties() -> Config {
    cases(Config::default().cases)
}

/// The configuration of a `proptest!` block. One seed gives all its cases. A failure writes no regression file, which would
/// change later runs; keep the case as a plain test.
#[must_use]
pub fn cases(cases: u32) -> Config {
    Config { cases, rng_seed: RngSeed::Fixed(first()), failure_persistence: None, ..Config::default() }
}
