//! Merges sorted runs while a store is idle.
//!
//! A seek visits every sorted run and a point read checks each run's filter, so the cost of a read depends more on the number of
//! runs than of rows. Leveled compaction leaves up to three runs in level 0 and one in each non-empty level. After a period
//! without flushes, everything is merged into the last level if there is enough to be worth it. Otherwise the upper levels are
//! merged with each other, so an idle store has at most two runs.
//!
//! Each step is an ordinary compaction. Merging stops as soon as a flush is needed, and resumes when the store is idle again.

use std::sync::Arc;

use ::lsm_tree::{
    AbstractTree,
    compaction::{MoveDown, PullDown},
};

use super::{DELETION_RESERVE_BYTES, StoreInner, guarded, tombstones::Strategies};
use crate::embedded::keyvalue::KeyValueError;

/// The upper levels are merged into the last one when they reach its size divided by this. Write amplification from idle
/// compaction is therefore at most this plus one.
pub(super) const MERGE_RATIO: u64 = 16;

/// Chooses the next merge above the last level from each level's number of runs. Returns `None` if there is nothing to merge.
fn next_upper_merge(runs: &[usize]) -> Option<PullDown> {
    // The target is the second-to-last level.
    let [higher @ .., target_runs, _] = runs else { return None };
    if higher.iter().sum::<usize>() + target_runs <= 1 {
        return None;
    }
    // Merge the lowest level first, because newer rows must never end up below older ones.
    let from = higher.iter().rposition(|count| *count > 0)?;
    let to = higher.len();
    Some(PullDown(u8::try_from(from).ok()?, u8::try_from(to).ok()?))
}

impl StoreInner {
    /// Merges sorted runs if that is worthwhile, until other work is requested.
    pub(super) fn compact_idle(&self, strategies: &Strategies) -> Result<(), KeyValueError> {
        let _merging = self.merging.lock();
        if self.corruption.lock().is_some() {
            return Ok(());
        }
        self.reclaim(strategies)?;
        if !self.has_space_for_a_copy()? {
            return Ok(());
        }
        if self.has_large_upper_levels()? {
            self.merge_into_last_level(strategies)?;
        } else if !self.merge_upper_levels()? {
            return Ok(());
        }
        self.release_files()
    }

    /// Merges everything into the last level. A partial merge would leave an additional run.
    pub(super) fn merge_into_last_level(&self, strategies: &Strategies) -> Result<(), KeyValueError> {
        while !self.is_wanted() && (self.close_gap()? || self.compact(&strategies.to_the_last)?) {}
        self.drop_tombstone_files()
    }

    /// Makes the library delete the files that a merge has replaced, which may be all the old files of the store. The library
    /// keeps the files of the previous manifest version until it writes another version, which may take long in an idle store.
    /// Moving a level onto itself forces a new version.
    pub(super) fn release_files(&self) -> Result<(), KeyValueError> {
        self.compact(&Arc::new(MoveDown(1, 1))).map(drop)
    }

    /// Merges the runs above the last level into one. They are so much smaller than the last level that this is cheap. Returns
    /// whether anything was merged.
    fn merge_upper_levels(&self) -> Result<bool, KeyValueError> {
        let mut merged = false;
        loop {
            let runs = guarded(&self.directory, || Ok(self.runs()))?;
            let Some(merge) = next_upper_merge(&runs) else { return Ok(merged) };
            if self.is_wanted() || !self.compact(&Arc::new(merge))? {
                return Ok(merged);
            }
            merged = true;
        }
    }

    /// Whether the disk has space for a second copy of the store, which a merge may need. An optional compaction must not fill
    /// the disk.
    pub(super) fn has_space_for_a_copy(&self) -> Result<bool, KeyValueError> {
        let needed = guarded(&self.directory, || Ok(self.tree.disk_space()))?.saturating_add(DELETION_RESERVE_BYTES);
        Ok((self.options.free_bytes)(&self.directory).is_ok_and(|free| free >= needed))
    }

    /// Whether idle work must yield, because the background thread was asked to do other work or to stop.
    pub(super) fn is_wanted(&self) -> bool {
        let background = self.background.lock();
        background.wanted || background.stop
    }

    /// Whether the upper levels hold enough to be worth merging down.
    pub(super) fn has_large_upper_levels(&self) -> Result<bool, KeyValueError> {
        guarded(&self.directory, || {
            let version = self.tree.current_version();
            let mut above = 0;
            let mut last = 0;
            for level in version.iter_levels() {
                above += last;
                last = level.size();
            }
            Ok(above > 0 && above >= last / MERGE_RATIO)
        })
    }

    /// The number of sorted runs in each level.
    pub(super) fn runs(&self) -> Vec<usize> {
        self.tree.current_version().iter_levels().map(|level| level.iter().count()).collect()
    }
}
