//! How much space kept versions may take, and how tenants share it (V3). No I/O.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

/// The least space that stays free for writes.
const HEADROOM_MIN: u64 = 256 << 20;
/// This part of a zone's capacity stays free, so that compaction and vacuum have room.
const HEADROOM_DIVISOR: u64 = 8;
/// In a zone that is short of space, enough goes at once that whole segments and volumes are worth rewriting.
const SHORT_HEADROOM_DIVISOR: u64 = 3;
/// However fast clients write, kept versions may take this part of the space that the buckets' contents leave.
const PROTECTED_DIVISOR: u64 = 16;

/// How many bytes kept versions may take.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Allowance {
    /// Above this, the versions that were written within the undo period give way.
    pub recent: u64,
    /// Above this, all do.
    pub all: u64,
}

impl Allowance {
    pub(super) const UNLIMITED: Self = Self { recent: u64::MAX, all: u64::MAX };
}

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
    /// The kept versions, counted in the same way.
    pub kept: u64,
    /// The part of `kept` that is not in chunks.
    pub kept_in_catalog: u64,
    pub is_short: bool,
}

/// The recent past of one zone.
#[derive(Debug)]
pub(super) struct ZoneRoom {
    /// How long deleted data needs to become free space.
    lag: Duration,
    grace: Duration,
    /// Whether the zone ends the grace period early to make room (S12).
    frees_garbage: bool,
    /// Each with what the contents and the kept versions could take together.
    samples: VecDeque<(ZoneSample, u64)>,
    /// The chunks that have given way, and are still in their grace period.
    released: VecDeque<(Instant, u64)>,
}

impl ZoneRoom {
    pub(super) fn new(lag: Duration, grace: Duration, frees_garbage: bool) -> Self {
        Self { lag, grace, frees_garbage, samples: VecDeque::new(), released: VecDeque::new() }
    }

    /// Records that chunks of this size have given way.
    pub(super) fn add_released(&mut self, at: Instant, bytes: u64) {
        if bytes > 0 {
            self.released.push_back((at, bytes));
        }
    }

    /// Adds a sample, and returns the room for kept versions.
    pub(super) fn allowance(&mut self, sample: ZoneSample) -> Allowance {
        let ZoneSample { at, free, stored, contents, kept, kept_in_catalog, is_short } = sample;
        let is_freeing = is_short && self.frees_garbage;
        self.released.retain(|(since, _)| !is_freeing && at.duration_since(*since) < self.grace);
        // The chunks beyond the contents and the kept versions are garbage. Erasure coding and shared data hide some of it.
        let used = contents.saturating_add(kept);
        let visible = if self.frees_garbage { stored.saturating_sub(used) } else { 0 };
        let garbage = visible.max(self.released.iter().map(|(_, bytes)| bytes).sum());
        self.samples.retain(|(earlier, _)| at.duration_since(earlier.at) <= self.lag * 2);
        self.samples.push_back((sample, free.saturating_add(used).saturating_add(garbage)));
        // Until compaction or vacuum has run, deleted data is neither stored nor free, so the latest sample may show too little.
        let spare = self.samples.iter().map(|(_, capacity)| *capacity).max().unwrap_or(0).saturating_sub(contents);

        let size = free.saturating_add(stored);
        let [usual, large] = [HEADROOM_DIVISOR, SHORT_HEADROOM_DIVISOR].map(|divisor| (size / divisor).max(HEADROOM_MIN));
        let was_short = self.samples.iter().any(|(sample, _)| sample.is_short);
        let for_writes = if was_short { self.written_in_lag().max(large) } else { self.written_in_lag().clamp(usual, large) };
        let for_compaction = if is_short && spare.saturating_sub(kept) < usual { large } else { usual };
        // Copies of one object are kept bytes that take no space, and must not hide the bytes that do.
        let physical = if free < usual { stored.saturating_add(kept_in_catalog).max(size / 2) } else { u64::MAX };
        let without = |headroom| spare.saturating_sub(headroom).max(spare / PROTECTED_DIVISOR).min(physical);
        Allowance { recent: without(for_writes), all: without(for_compaction) }
    }

    /// How much free space is used up, at the recent rate, while deleted data returns.
    fn written_in_lag(&self) -> u64 {
        let (Some((first, _)), Some((last, _))) = (self.samples.front(), self.samples.back()) else { return 0 };
        let pairs = self.samples.iter().zip(self.samples.iter().skip(1));
        let used: u64 = pairs.map(|((earlier, _), (later, _))| earlier.free.saturating_sub(later.free)).sum();
        (used / last.at.duration_since(first.at).as_secs().max(1)).saturating_mul(self.lag.as_secs())
    }
}

/// The equal share of `allowance` for tenants that want these sizes. What one does not use goes to the others.
pub(super) fn share(mut sizes: Vec<u64>, mut allowance: u64) -> u64 {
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

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;
    const LAG: Duration = Duration::from_secs(30);

    fn room() -> ZoneRoom {
        ZoneRoom::new(LAG, Duration::from_hours(1), true)
    }

    fn sample(at: Instant, free: u64, stored: u64, contents: u64, kept: u64) -> ZoneSample {
        let [free, stored, contents, kept] = [free, stored, contents, kept].map(|size| size * GIB);
        ZoneSample { at, free, stored, contents, kept, kept_in_catalog: 0, is_short: free == 0 }
    }

    /// V3.
    #[test]
    fn only_those_above_an_equal_share_give_way() {
        assert_eq!([1000, 100, 40].map(|allowance| share(vec![510, 30], allowance)), [u64::MAX, 70, 20]);
    }

    /// V3.
    #[test]
    fn deleting_most_of_a_store_leaves_room_to_keep_it_unless_it_is_full() {
        assert_eq!(room().allowance(sample(Instant::now(), 240, 720, 0, 720)), Allowance { recent: 840 * GIB, all: 840 * GIB });
        assert_eq!(room().allowance(sample(Instant::now(), 0, 960, 0, 960)), Allowance { recent: 640 * GIB, all: 640 * GIB });
    }

    /// V3: otherwise a loop of overwrites would push out the versions that it destroyed first.
    #[test]
    fn released_data_counts_as_room_until_it_has_had_time_to_return() {
        let start = Instant::now();
        let mut room = room();
        assert_eq!(room.allowance(sample(start, 0, 800, 400, 100)).all, 300 * GIB, "garbage is room");
        assert!(room.allowance(sample(start + LAG, 0, 500, 400, 100)).all >= 100 * GIB, "so is what awaits a vacuum");
        assert!(room.allowance(sample(start + LAG * 4, 0, 500, 400, 100)).all < 100 * GIB, "but not for ever");
    }

    /// V3: erasure-coded contents are larger than their shards, so the garbage does not show.
    #[test]
    fn a_deficit_is_released_once() {
        let start = Instant::now();
        let mut room = room();
        assert_eq!(room.allowance(sample(start, 80, 720, 1000, 200)).all, 180 * GIB);
        room.add_released(start, 20 * GIB);
        assert_eq!(room.allowance(sample(start + LAG * 10, 80, 720, 1000, 180)).all, 180 * GIB);
    }

    /// V3.
    #[test]
    fn fast_writes_take_room_only_from_recent_versions_and_never_all() {
        let start = Instant::now();
        let mut room = room();
        room.allowance(sample(start, 960, 0, 0, 0));
        assert_eq!(room.allowance(sample(start + LAG / 3, 760, 200, 0, 200)), Allowance { recent: 640 * GIB, all: 840 * GIB });
        assert_eq!(room.allowance(sample(start + LAG / 2, 0, 960, 0, 640)), Allowance { recent: 60 * GIB, all: 840 * GIB });
    }

    /// V3.
    #[test]
    fn copies_that_take_no_space_do_not_keep_a_zone_full() {
        assert_eq!(room().allowance(sample(Instant::now(), 0, 100, 0, 10_000)).all, 100 * GIB);
    }
}
