//! A cache that limits the bytes of its entries, because tenants decide how large those are.

use std::hash::Hash;

use quick_cache::unsync::Cache;
use quick_cache::{Equivalent, Weighter};

/// The memory of an entry in the cache's own tables, and of a short key.
const ENTRY_BYTES: usize = 192;

struct Weighed<Value> {
    value: Value,
    bytes: usize,
}

#[derive(Clone)]
struct ByBytes;

impl<Key, Value> Weighter<Key, Weighed<Value>> for ByBytes {
    fn weight(&self, _: &Key, entry: &Weighed<Value>) -> u64 {
        entry.bytes as u64
    }
}

/// It can exceed its capacity by a single entry. A value that was never cached would be loaded again for each request.
pub(crate) struct ByteCache<Key, Value> {
    entries: Cache<Key, Weighed<Value>, ByBytes>,
    /// More than half of the capacity, so that two such entries do not fit.
    counted_bytes_max: usize,
}

impl<Key: Eq + Hash, Value> ByteCache<Key, Value> {
    pub fn new(capacity: usize) -> Self {
        Self { entries: Cache::with_weighter(capacity as u64, ByBytes), counted_bytes_max: capacity / 2 + 1 }
    }

    pub fn get(&self, key: &(impl Hash + Equivalent<Key> + ?Sized)) -> Option<&Value> {
        self.entries.get(key).map(|entry| &entry.value)
    }

    /// `bytes` is the memory that the entry keeps alive, including what it shares with others.
    pub fn insert(&mut self, key: Key, value: Value, bytes: usize) {
        self.entries.insert(key, Weighed { value, bytes: (ENTRY_BYTES + bytes).min(self.counted_bytes_max) });
    }

    pub fn remove(&mut self, key: &(impl Hash + Equivalent<Key> + ?Sized)) {
        self.entries.remove(key);
    }

    pub fn retain(&mut self, keeps: impl Fn(&Value) -> bool) {
        self.entries.retain(|_, entry| keeps(&entry.value));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A9.
    #[test]
    fn keeps_its_bytes_or_one_larger_entry() {
        for (bytes, expected) in [(10_000, 90..=100), (5_000_000, 1..=1)] {
            let mut cache = ByteCache::new(1_000_000);
            for key in 0..1000_u32 {
                cache.insert(key, (), bytes);
            }
            let kept = (0..1000_u32).filter(|key| cache.get(key).is_some()).count();
            assert!(expected.contains(&kept), "{kept} entries of {bytes} bytes");
        }
    }
}
