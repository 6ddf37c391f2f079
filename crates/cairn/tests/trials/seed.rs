//! Derives a test's choices and bodies from one printed seed, so that a run can be repeated.

pub use cairn_testkit::seeds::size;
use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;

/// A deterministic random number generator.
pub type Random = ChaCha8Rng;

/// Returns and prints the seed of a trial.
pub fn of_run(trial: &str) -> u64 {
    print!("{trial}: ");
    cairn_testkit::seeds::first()
}

/// Whether to print each round and each failed connection.
pub fn is_verbose() -> bool {
    std::env::var_os("CAIRN_TRIALS_VERBOSE").is_some()
}

/// Returns an independent random stream for each `purpose`.
pub fn random(seed: u64, purpose: u64) -> Random {
    let mut random = ChaCha8Rng::seed_from_u64(seed);
    random.set_stream(purpose);
    random
}

/// Returns the body with this number.
pub fn body(seed: u64, number: u64, length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    // The high bit keeps these streams apart from those of purposes, which are small numbers.
    random(seed, number | 1 << 62).fill_bytes(&mut bytes);
    bytes
}
