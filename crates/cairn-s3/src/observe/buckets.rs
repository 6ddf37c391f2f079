//! Per-bucket metrics for a limited number of buckets.
//!
//! A bucket name keeps its slot from its first request until the process exits, so counting needs no lock. Once all slots are
//! taken, additional buckets are counted together.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};

use cairn_metrics::Counter;
use cairn_store::api::Bucket;
use cairn_types::{BucketName, TenantId};
use xxhash_rust::xxh64::xxh64;

use super::StatusCounts;

/// The request counters of one bucket.
#[derive(Debug, Default)]
pub struct BucketCounts {
    /// Requests by outcome.
    pub outcomes: StatusCounts,
    /// Request body bytes.
    pub received_bytes: Counter,
    /// Response body bytes.
    pub sent_bytes: Counter,
}

#[derive(Debug, Default)]
struct Entry {
    name: OnceLock<(TenantId, BucketName)>,
    counts: BucketCounts,
}

/// Identifies the counters for a request's bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum BucketSlot {
    /// The request addressed no bucket, or one that the client may not access.
    #[default]
    None,
    /// The counters shared by all buckets without a slot.
    Other,
    /// The index of the bucket's own slot.
    Own(u32),
}

/// A lock-free hash table of per-bucket counters.
#[derive(Debug)]
pub struct BucketTable {
    /// At least twice `buckets_max` entries, to keep probe sequences short.
    entries: Box<[Entry]>,
    taken: AtomicUsize,
    buckets_max: usize,
    other: BucketCounts,
}

impl BucketTable {
    /// Creates a table for up to `buckets_max` buckets.
    #[must_use]
    pub fn new(buckets_max: usize) -> Self {
        let count = if buckets_max == 0 { 0 } else { buckets_max.saturating_mul(2).next_power_of_two() };
        let entries = (0..count).map(|_| Entry::default()).collect();
        Self { entries, taken: AtomicUsize::new(0), buckets_max, other: BucketCounts::default() }
    }

    /// Returns a bucket's slot, and allocates one if any is free.
    pub fn slot(&self, bucket: &Bucket) -> BucketSlot {
        let mask = self.entries.len().wrapping_sub(1);
        let start = xxh64(bucket.name.as_str().as_bytes(), bucket.tenant.0) as usize & mask;
        for step in 0..self.entries.len() {
            let index = (start + step) & mask;
            let Some(entry) = self.entries.get(index) else { break };
            if entry.name.get().is_none() {
                if !self.try_reserve() {
                    break;
                }
                if entry.name.set((bucket.tenant, bucket.name.clone())).is_err() {
                    self.taken.fetch_sub(1, Ordering::Relaxed);
                }
            }
            if entry.name.get().is_some_and(|(tenant, name)| *tenant == bucket.tenant && *name == bucket.name) {
                return BucketSlot::Own(index as u32);
            }
        }
        BucketSlot::Other
    }

    fn try_reserve(&self) -> bool {
        let more = |taken: usize| (taken < self.buckets_max).then_some(taken + 1);
        self.taken.load(Ordering::Relaxed) < self.buckets_max
            && self.taken.try_update(Ordering::Relaxed, Ordering::Relaxed, more).is_ok()
    }

    /// Returns the counters of a slot.
    #[must_use]
    pub fn get(&self, slot: BucketSlot) -> Option<&BucketCounts> {
        match slot {
            BucketSlot::None => None,
            BucketSlot::Other => Some(&self.other),
            BucketSlot::Own(index) => self.entries.get(index as usize).map(|entry| &entry.counts),
        }
    }

    /// Returns the buckets that have a slot, with their counters.
    pub fn each(&self) -> impl Iterator<Item = (TenantId, &BucketName, &BucketCounts)> {
        self.entries.iter().filter_map(|entry| {
            let (tenant, name) = entry.name.get()?;
            Some((*tenant, name, &entry.counts))
        })
    }

    /// Returns the counters shared by all other buckets.
    #[must_use]
    pub fn other(&self) -> &BucketCounts {
        &self.other
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use cairn_store::api::Versioning;
    use cairn_types::{AccountId, BucketId};

    use super::*;
    use crate::observe::Outcome;

    fn bucket(id: u64) -> Bucket {
        Bucket {
            id: BucketId(id),
            tenant: TenantId(1),
            name: format!("bucket-{id}").parse().unwrap(),
            owner: AccountId([0; 32]),
            owner_name: "a".into(),
            created_ms: 0,
            versioning: Versioning::Unversioned,
            config: cairn_store::api::BucketConfig::default(),
            public_access_block: None,
            revision: 1,
            object_ownership: cairn_store::api::ObjectOwnership::Undefined,
            lock: None,
            quota: cairn_store::api::Quota::default(),
        }
    }

    #[test]
    fn buckets_beyond_the_limit_share_a_slot() {
        let table = BucketTable::new(3);
        let ids = [8, 16, 24];
        let slots = ids.map(|id| table.slot(&bucket(id)));
        assert!(slots.iter().all(|slot| matches!(slot, BucketSlot::Own(_))), "{slots:?}");
        assert!(slots[0] != slots[1] && slots[1] != slots[2] && slots[0] != slots[2]);
        assert_eq!(table.slot(&bucket(5)), BucketSlot::Other);
        assert_eq!(ids.map(|id| table.slot(&bucket(id))), slots, "a bucket keeps its slot");
        table.get(slots[1]).unwrap().outcomes.count(Outcome::Status(204));
        table.get(BucketSlot::Other).unwrap().outcomes.count(Outcome::Status(404));
        let counted: Vec<(String, u64)> = table
            .each()
            .map(|(_, name, counts)| (name.to_string(), counts.outcomes.each().map(|(_, count)| count).sum()))
            .collect();
        assert_eq!(counted.len(), 3);
        assert!(counted.contains(&("bucket-16".to_owned(), 1)), "{counted:?}");
        assert_eq!(table.other().outcomes.each().nth(2), Some(("4xx", 1)));
    }

    #[test]
    fn slots_are_keyed_by_tenant_and_name() {
        let table = BucketTable::new(64);
        let first = table.slot(&bucket(1));
        assert_eq!(table.slot(&Bucket { id: BucketId(9), ..bucket(1) }), first, "a recreated bucket reuses its slot");
        assert_ne!(table.slot(&Bucket { tenant: TenantId(2), ..bucket(1) }), first);
        // The same bucket is restored from the trash under enough other names to cause hash collisions.
        for name in 2..=63 {
            table.slot(&Bucket { id: BucketId(1), ..bucket(name) });
        }
        assert_eq!(table.each().count(), 64);
    }

    #[test]
    fn all_buckets_share_without_slots() {
        let table = BucketTable::new(0);
        assert_eq!(table.slot(&bucket(1)), BucketSlot::Other);
        assert_eq!(table.each().count(), 0);
        assert!(table.get(BucketSlot::None).is_none());
    }

    #[test]
    fn concurrent_requests_share_one_slot_per_bucket() {
        for _ in 0..50 {
            let table = Arc::new(BucketTable::new(4));
            let threads: Vec<_> = (0..4)
                .map(|_| {
                    let table = table.clone();
                    std::thread::spawn(move || (1..=8).map(|id| table.slot(&bucket(id))).collect::<Vec<_>>())
                })
                .collect();
            let found: Vec<_> = threads.into_iter().map(|thread| thread.join().unwrap()).collect();
            assert_eq!(table.each().count(), 4);
            for id in 0..8 {
                let own: Vec<_> = found.iter().map(|slots| slots[id]).filter(|slot| *slot != BucketSlot::Other).collect();
                assert!(own.windows(2).all(|pair| pair[0] == pair[1]), "{own:?}");
            }
        }
    }
}
