//! What an audit finds when it compares the versions with their checksums and ETags. No I/O.

use std::collections::BTreeMap;

use cairn_types::BucketId;
use serde::{Deserialize, Serialize};

/// The most buckets whose wrong versions are counted separately, because every gateway polls the note with these counts.
const BUCKETS_MAX: usize = 256;
/// Stands for all further buckets. Only an audit of the whole store resets its count.
const OTHER_BUCKETS: BucketId = BucketId(u64::MAX);

/// The number of wrong versions in each bucket that has some.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WrongVersions(BTreeMap<BucketId, u64>);

impl WrongVersions {
    /// Their number in all buckets.
    #[must_use]
    pub fn total(&self) -> u64 {
        self.0.values().sum()
    }

    fn of(&mut self, bucket: BucketId) -> &mut u64 {
        let has_room = self.0.len() < BUCKETS_MAX || self.0.contains_key(&bucket);
        self.0.entry(if has_room { bucket } else { OTHER_BUCKETS }).or_default()
    }

    pub(super) fn add(&mut self, bucket: BucketId, count: u64) {
        *self.of(bucket) += count;
    }

    /// The higher count for each bucket, because two audits usually find the same versions.
    pub(super) fn united(mut self, other: &Self) -> Self {
        for (bucket, count) in &other.0 {
            let own = self.of(*bucket);
            *own = (*own).max(*count);
        }
        self
    }

    /// Forgets one bucket, or all.
    pub(super) fn forget(&mut self, only: Option<BucketId>) {
        if let Some(bucket) = only {
            self.0.remove(&bucket);
        } else {
            self.0.clear();
        }
    }
}

/// The findings about the contents of versions.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContentFindings {
    /// The versions whose bytes are proved (B13).
    pub verified: u64,
    /// The versions for which a read may return other bytes than were stored.
    pub wrong: WrongVersions,
    /// The SSE-C versions, which only their client's key can prove.
    pub customer_key: u64,
    /// The versions whose KMS key is disabled or deleted.
    pub key_unavailable: u64,
    /// The versions that have no digest of their bytes.
    pub no_digest: u64,
    /// The versions whose data or key could not be read, although the check of the copies had found no loss.
    pub unreadable: u64,
    /// The wrong copies and shards that were replaced with proved ones.
    pub replaced: u64,
    /// The chunks whose copies still differ at the end.
    pub differing: u64,
    /// Whether more chunks are lost or differ than the audit can follow up.
    pub has_overflowed: bool,
}

impl ContentFindings {
    /// Whether nothing is wrong, and everything was checked that can be.
    #[must_use]
    pub fn is_whole(&self) -> bool {
        self.wrong.total() + self.unreadable + self.differing == 0 && !self.has_overflowed
    }

    pub(super) fn add(&mut self, part: &Self) {
        self.verified += part.verified;
        for (bucket, count) in &part.wrong.0 {
            self.wrong.add(*bucket, *count);
        }
        self.customer_key += part.customer_key;
        self.key_unavailable += part.key_unavailable;
        self.no_digest += part.no_digest;
        self.unreadable += part.unreadable;
        self.replaced += part.replaced;
        self.differing += part.differing;
        self.has_overflowed |= part.has_overflowed;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_counts_of_many_buckets_stay_small_and_lose_no_version() {
        let mut wrong = WrongVersions::default();
        for bucket in 0..1_000 {
            wrong.add(BucketId(bucket), 2);
        }
        assert_eq!((wrong.total(), wrong.0.len()), (2_000, BUCKETS_MAX + 1));
        assert_eq!(wrong.clone().united(&wrong), wrong);
        wrong.forget(Some(BucketId(3)));
        wrong.forget(Some(BucketId(999)));
        assert_eq!(wrong.total(), 1_998);
        wrong.forget(None);
        assert_eq!(wrong.total(), 0);
    }
}
