//! Derives a test's choices and bodies from one printed seed, so that a run can be repeated.

use cairn_disk::Environment;
use rand::{RngCore, SeedableRng};
use rand_chacha::ChaCha8Rng;

/// A deterministic random number generator.
pub type Random = ChaCha8Rng;

/// Returns and prints the seed from `CAIRN_TRIALS_SEED`, or a new one.
pub fn of_run(trial: &str) -> u64 {
    let given = std::env::var("CAIRN_TRIALS_SEED").ok().and_then(|text| text.parse().ok());
    let seed = given.unwrap_or_else(|| {
        let mut bytes = [0; 8];
        Environment::real().random.fill(&mut bytes);
        u64::from_le_bytes(bytes) >> 16
    });
    println!("{trial}: CAIRN_TRIALS_SEED={seed}");
    seed
}

/// Whether to run at full size.
pub fn is_long() -> bool {
    std::env::var_os("CAIRN_LONG").is_some()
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
