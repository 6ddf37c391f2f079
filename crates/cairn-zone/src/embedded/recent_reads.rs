//! Remembers which ranges of large chunks were read, so that only a repeated read fills the page cache.
//!
//! A forgotten range costs one more read from the disk. Asking the kernel whether a range is cached would start its read-ahead.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use parking_lot::Mutex;

use super::format::RecordAddress;

/// The number of ranges that are remembered, at four bytes each.
const SLOTS: usize = 1 << 18;
/// Ranges that end within the same step count as one, so reads at arbitrary offsets also fill the cache.
const STEP_BYTES: u64 = 256 * 1024;

/// A table of fingerprints, in which a new range replaces the one in its slot.
pub(super) struct RecentReads(Mutex<Vec<u32>>);

impl RecentReads {
    pub(super) fn new() -> Self {
        Self(Mutex::new(vec![0; SLOTS]))
    }

    /// Records a read that ends at `end` in its chunk, and returns whether it is the first.
    pub(super) fn is_first(&self, chunk: RecordAddress, end: u64) -> bool {
        self.insert(chunk.generation, chunk.offset, end / STEP_BYTES)
    }

    fn insert(&self, generation: u64, offset: u64, step: u64) -> bool {
        let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one((generation, offset, step));
        // Setting the lowest bit keeps a fingerprint from being 0, which marks an empty slot.
        let mark = (hash >> 32) as u32 | 1;
        let mut slots = self.0.lock();
        let Some(slot) = slots.get_mut(hash as usize % SLOTS) else { return false };
        let is_new = *slot != mark;
        *slot = mark;
        is_new
    }
}

#[cfg(test)]
mod tests {
    use super::RecentReads;

    #[test]
    fn a_gigabyte_of_ranges_is_remembered() {
        let reads = RecentReads::new();
        let first_reads = || (0..1024).filter(|number| reads.insert(1, number / 8, number % 8)).count();
        assert_eq!(first_reads(), 1024);
        assert!(first_reads() < 16, "only ranges that share a slot are forgotten");
    }
}
