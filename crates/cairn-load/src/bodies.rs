//! What objects hold: bytes that do not compress, a thousand different bodies made once with their hashes. Which body an object has
//! follows from its number, so a reader knows every byte of every object without keeping any.
//!
//! Large bodies overlap in memory, each a byte further on than another. So they take little room, and still no block of one is a block of
//! another: a service that stores equal blocks once has to write as much as any other.

use std::sync::OnceLock;

use crate::signature;

/// Bytes of the bodies that do not overlap, at most (but one body at least).
const APART_BYTES_MAX: usize = 40 << 20;
/// How many different bodies there are.
const BODIES: usize = 1024;

/// The bodies of one size.
pub struct Bodies {
    pool: Vec<u8>,
    body_bytes: usize,
    /// How many lie side by side in the pool.
    apart: usize,
    /// Their hashes, in hexadecimal.
    hashes: Vec<OnceLock<String>>,
}

impl Bodies {
    /// Bodies of this many bytes.
    pub fn new(body_bytes: usize) -> Self {
        let apart = (APART_BYTES_MAX / body_bytes.max(1)).clamp(1, BODIES);
        let pool_bytes = apart * body_bytes + BODIES;
        let mut state = 0x9E37_79B9_7F4A_7C15_u64 ^ body_bytes as u64;
        let mut pool = Vec::with_capacity(pool_bytes + 8);
        while pool.len() < pool_bytes {
            // xorshift64*: fast, and nothing that a compressor or a checksum would find special.
            state ^= state >> 12;
            state ^= state << 25;
            state ^= state >> 27;
            pool.extend_from_slice(&state.wrapping_mul(0x2545_F491_4F6C_DD1D).to_le_bytes());
        }
        Self { pool, body_bytes, apart, hashes: vec![OnceLock::new(); BODIES] }
    }

    /// Computes the hashes of the objects with these evenly spaced numbers, so that it is not done while they are measured.
    pub fn hash_ahead(&self, numbers: impl Iterator<Item = u64>) {
        for number in numbers.take(BODIES) {
            self.hash_of(number);
        }
    }

    /// The body of an object.
    pub fn of(&self, number: u64) -> &[u8] {
        let place = place_of(number);
        let start = place % self.apart * self.body_bytes + place / self.apart;
        &self.pool[start..start + self.body_bytes]
    }

    /// Its SHA-256, in hexadecimal.
    pub fn hash_of(&self, number: u64) -> &str {
        self.hashes[place_of(number)].get_or_init(|| signature::sha256(self.of(number)))
    }
}

fn place_of(number: u64) -> usize {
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
        let beginnings: BTreeSet<&[u8]> = blocks.map(|block| &block[..16]).collect();
        assert_eq!(beginnings.len(), BODIES * 10);
    }

    #[test]
    fn every_object_has_its_length_and_the_hash_of_its_own_body() {
        for body_bytes in [0, 1, 4096, 100_001] {
            let bodies = Bodies::new(body_bytes);
            bodies.hash_ahead(0..2);
            for number in [0, 1, 500, 1023, 1024, u64::MAX] {
                assert_eq!(bodies.of(number).len(), body_bytes);
                assert_eq!(bodies.hash_of(number), signature::sha256(bodies.of(number)));
            }
        }
    }
}
