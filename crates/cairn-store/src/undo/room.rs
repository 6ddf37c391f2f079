//! How much space kept versions may take, and how tenants and buckets share it (V3). No I/O.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use cairn_types::TenantId;
use tokio::time::Instant;

/// The least space that stays free for writes.
const HEADROOM_MIN: u64 = 256 << 20;
/// This part of a zone's capacity stays free, so that compaction and vacuum have room.
const HEADROOM_DIVISOR: u64 = 8;
/// In a zone that is short of space, enough goes at once that whole segments and volumes are worth rewriting.
const SHORT_HEADROOM_DIVISOR: u64 = 3;
/// However fast clients write, kept versions may take this part of the space that the buckets' contents leave.
const PROTECTED_DIVISOR: u64 = 16;

/// One measurement of a zone, in bytes.
#[derive(Debug, Clone, Copy)]
pub(super) struct ZoneSample {
    pub at: Instant,
    /// What can still be written.
    pub free: u64,
    /// Its chunks, including those that are pending deletion.
    pub stored: u64,
    /// The contents of all buckets. Shared and erasure-coded data counts in full.
    pub contents: u64,
    pub kept: u64,
    /// Whether the zone would delete the chunks that are pending deletion to make room (S12).
    pub frees_garbage: bool,
    pub is_short: bool,
}

impl ZoneSample {
    /// What the contents and the kept versions could take together.
    fn capacity(self) -> u64 {
        let stored = if self.frees_garbage { self.stored } else { 0 };
        self.free.saturating_add(stored.max(self.contents.saturating_add(self.kept)))
    }
}

/// The recent samples of one zone.
#[derive(Debug, Default)]
pub(super) struct ZoneRoom(VecDeque<ZoneSample>);

impl ZoneRoom {
    /// Adds a sample, and returns how many bytes kept versions may take. `lag` is how long released space needs to return.
    pub(super) fn allowance(&mut self, sample: ZoneSample, lag: Duration) -> u64 {
        self.0.retain(|earlier| sample.at.duration_since(earlier.at) <= lag * 2);
        self.0.push_back(sample);
        // Until compaction or vacuum has run, deleted data is neither stored nor free, so the latest sample may show too little.
        let capacity = self.0.iter().map(|sample| sample.capacity()).max().unwrap_or(0);
        let spare = capacity.saturating_sub(sample.contents);
        let divisor = if sample.is_short { SHORT_HEADROOM_DIVISOR } else { HEADROOM_DIVISOR };
        let headroom = (sample.free.saturating_add(sample.stored) / divisor).max(HEADROOM_MIN).max(self.written_in(lag));
        spare.saturating_sub(headroom).max(spare / PROTECTED_DIVISOR)
    }

    /// How much free space is used up in this time at the recent rate.
    fn written_in(&self, time: Duration) -> u64 {
        let (Some(first), Some(last)) = (self.0.front(), self.0.back()) else { return 0 };
        let pairs = self.0.iter().zip(self.0.iter().skip(1));
        let used: u64 = pairs.map(|(earlier, later)| earlier.free.saturating_sub(later.free)).sum();
        (used / last.at.duration_since(first.at).as_secs().max(1)).saturating_mul(time.as_secs())
    }
}

/// The largest size to which all `sizes` can be capped so that their sum stays within `allowance`.
fn level(mut sizes: Vec<u64>, mut allowance: u64) -> u64 {
    sizes.sort_unstable();
    for (index, size) in sizes.iter().enumerate() {
        let share = allowance / (sizes.len() - index) as u64;
        if *size > share {
            return share;
        }
        allowance -= size;
    }
    u64::MAX
}

/// How much each of these buckets must release. Tenants get equal shares of `allowance`, and their buckets equal shares of that.
/// What one does not use goes to the others. `limit_of` is a further limit on a tenant.
pub(super) fn excess(buckets: &[(TenantId, u64)], allowance: u64, limit_of: impl Fn(TenantId) -> u64) -> Vec<u64> {
    let mut tenants: BTreeMap<TenantId, Vec<u64>> = BTreeMap::new();
    for (tenant, size) in buckets {
        tenants.entry(*tenant).or_default().push(*size);
    }
    let wanted = tenants.iter().map(|(tenant, sizes)| sizes.iter().sum::<u64>().min(limit_of(*tenant)));
    let share = level(wanted.collect(), allowance);
    let levels: BTreeMap<_, _> =
        tenants.into_iter().map(|(tenant, sizes)| (tenant, level(sizes, share.min(limit_of(tenant))))).collect();
    buckets.iter().map(|(tenant, size)| size.saturating_sub(levels[tenant])).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;
    const LAG: Duration = Duration::from_secs(30);

    fn sample(at: Instant, free: u64, stored: u64, contents: u64, kept: u64) -> ZoneSample {
        let [free, stored, contents, kept] = [free, stored, contents, kept].map(|size| size * GIB);
        ZoneSample { at, free, stored, contents, kept, frees_garbage: true, is_short: false }
    }

    /// V3.
    #[test]
    fn only_those_above_an_equal_share_give_way() {
        let [first, second] = [TenantId(1), TenantId(2)];
        let buckets = [(first, 30), (second, 500), (second, 10)];
        assert_eq!(excess(&buckets, 1000, |_| u64::MAX), [0, 0, 0]);
        assert_eq!(excess(&buckets, 100, |_| u64::MAX), [0, 440, 0]);
        assert_eq!(excess(&buckets, 40, |_| u64::MAX), [10, 490, 0]);
        assert_eq!(excess(&buckets, 1000, |tenant| if tenant == first { 20 } else { u64::MAX }), [10, 0, 0]);
    }

    /// V3.
    #[test]
    fn deleting_most_of_a_store_leaves_room_to_keep_it() {
        assert_eq!(ZoneRoom::default().allowance(sample(Instant::now(), 160, 640, 0, 640), LAG), 700 * GIB);
    }

    /// V3: otherwise a loop of overwrites would push out the versions that it destroyed first.
    #[test]
    fn released_data_counts_as_room_until_it_has_had_time_to_return() {
        let start = Instant::now();
        let mut room = ZoneRoom::default();
        assert_eq!(room.allowance(sample(start, 0, 800, 400, 100), LAG), 300 * GIB, "garbage is room");
        assert!(room.allowance(sample(start + LAG, 0, 500, 400, 100), LAG) >= 300 * GIB, "so is what awaits a vacuum");
        assert!(room.allowance(sample(start + LAG * 4, 0, 500, 400, 100), LAG) < 100 * GIB, "but not for ever");
    }

    /// V3.
    #[test]
    fn fast_writes_get_more_room_but_never_all() {
        let start = Instant::now();
        let mut room = ZoneRoom::default();
        room.allowance(sample(start, 800, 0, 0, 0), LAG);
        assert_eq!(room.allowance(sample(start + LAG / 3, 700, 100, 0, 100), LAG), 500 * GIB);
        assert_eq!(room.allowance(sample(start + LAG / 2, 0, 800, 0, 800), LAG), 50 * GIB);
    }
}
