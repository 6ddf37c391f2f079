//! Incompressible object bodies, generated once with their hashes. An object's number selects its body, so readers can verify
//! every byte without storing anything.
//!
//! Large bodies overlap in memory at one-byte offsets. This saves memory, and since no two share a block, a deduplicating service
//! gains nothing.

use std::sync::OnceLock;

use crate::signature;

/// The maximum total size of the non-overlapping bodies. There is always at least one.
const DISJOINT_BYTES_MAX: usize = 40 << 20;
/// The number of distinct bodies.
const BODIES: usize = 1024;

/// The bodies of one size.
pub struct Bodies {
    pool: Vec<u8>,
    body_bytes: usize,
    /// The number of non-overlapping bodies in the pool.
    disjoint: usize,
    /// Each body's hash, in hexadecimal.
    hashes: Vec<OnceLock<String>>,
}

impl Bodies {
    /// Generates bodies of this size.
    pub fn new(body_bytes: usize) -> Self {
        let disjoint = (DISJOINT_BYTES_MAX / body_bytes.max(1)).clamp(1, BODIES);
        let pool_bytes = disjoint * body_bytes + BODIES;
        let mut state = 0x9E37_79B9_7F4A_7C15_u64 ^ body_bytes as u64;
        let mut pool = Vec::with_capacity(pool_bytes + 8);
        while pool.len() < pool_bytes {
            // xorshift64* is fast, and its output is incompressible.
            state ^= state >> 12;
            state ^= state << 25;
            state ^= state >> 27;
            pool.extend_from_slice(&state.wrapping_mul(0x2545_F491_4F6C_DD1D).to_le_bytes());
        }
        Self { pool, body_bytes, disjoint, hashes: vec![OnceLock::new(); BODIES] }
    }

    /// Precomputes the hashes of these evenly spaced objects, so that hashing is not measured.
    pub fn precompute_hashes(&self, numbers: impl Iterator<Item = u64>) {
        for number in numbers.take(BODIES) {
            self.hash_of(number);
        }
    }

    /// The body of an object.
    pub fn of(&self, number: u64) -> &[u8] {
        let index = index_of(number);
        let start = index % self.disjoint * self.body_bytes + index / self.disjoint;
        &self.pool[start..start + self.body_bytes]
    }

    /// The SHA-256 of an object's body, in hexadecimal.
    pub fn hash_of(&self, number: u64) -> &str {
        self.hashes[index_of(number)].get_or_init(|| signature::sha256(self.of(number)))
    }
}

fn index_of(number: u64) -> usize {
    usize::try_from(number % BODIES as u64).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn large_bodies_have_no_block_in_common() {
        let bodies = Bodies::new(10 << 20);
        let blocks = (0..BODIES as u64).flat_map(|number| bodies.of(number).chunks(1 << 20));
        let prefixes: BTreeSet<&[u8]> = blocks.map(|block| &block[..16]).collect();
        assert_eq!(prefixes.len(), BODIES * 10);
    }

    #[test]
    fn bodies_have_the_right_length_and_hash() {
        for body_bytes in [0, 1, 4096, 100_001] {
            let bodies = Bodies::new(body_bytes);
            bodies.precompute_hashes(0..2);
            for number in [0, 1, 500, 1023, 1024, u64::MAX] {
                assert_eq!(bodies.of(number).len(), body_bytes);
                assert_eq!(bodies.hash_of(number), signature::sha256(bodies.of(number)));
            }
        }
    }
}
