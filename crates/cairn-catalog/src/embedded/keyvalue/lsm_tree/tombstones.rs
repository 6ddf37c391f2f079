//! Compacts tombstones away.
//!
//! A deletion is stored as a tombstone until compaction brings it to the last level, where it is dropped with the row that it
//! hides. The library compacts by size only, and tombstones are small. Those of a million deleted objects could stay forever, and
//! every listing would step over them and the rows that they hide. So while the tombstones above the last level exceed a minimum
//! and a fraction of all rows, everything is compacted down. The cheapest compactions run first, and they cover the key ranges
//! where tombstones are densest.
//!
//! Each step is an ordinary compaction of at most 50 files of the lower level. Files that overlap more than that are skipped,
//! because their contents are too sparse to slow a listing.

use std::sync::Arc;

use ::lsm_tree::{
    AbstractTree, KeyRange,
    compaction::{Leveled, MoveDown, PullDown},
};

use super::{LsmTreeOptions, StoreInner, guarded};
use crate::embedded::keyvalue::KeyValueError;

/// One tombstone is tolerated for this many rows.
const ROWS_FOR_EACH: u64 = 16;

/// The compaction strategies of a store.
pub(super) struct Strategies {
    /// Ordinary leveled compaction.
    pub(super) by_size: Arc<Leveled>,
    /// Treats every level but the last as having no capacity.
    pub(super) to_the_last: Arc<Leveled>,
}

impl Strategies {
    pub(super) fn new(options: &LsmTreeOptions) -> Self {
        let by_size = Leveled::default().with_table_target_size(options.table_file_bytes);
        // Each level's capacity is a multiple of this threshold, so 0 makes every non-empty level overfull. The lowest such level
        // is always compacted first. The newest files, which would otherwise be rewritten repeatedly, therefore go last.
        let to_the_last = by_size.clone().with_l0_threshold(0);
        Self { by_size: Arc::new(by_size), to_the_last: Arc::new(to_the_last) }
    }
}

/// Row counts from the files' metadata.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct RowCounts {
    /// All rows, including superseded ones and tombstones.
    pub(super) rows: u64,
    pub(super) tombstones: u64,
    /// Tombstones above the last level.
    pub(super) tombstones_above: u64,
}

impl StoreInner {
    pub(super) fn row_counts(&self) -> Result<RowCounts, KeyValueError> {
        guarded(&self.directory, || {
            let version = self.tree.current_version();
            let last = version.level_count().saturating_sub(1);
            let mut row_counts = RowCounts::default();
            for (number, level) in version.iter_levels().enumerate() {
                for table in level.iter().flat_map(|run| run.iter()) {
                    row_counts.rows += table.metadata.item_count;
                    row_counts.tombstones += table.tombstone_count();
                    if number < last {
                        row_counts.tombstones_above += table.tombstone_count();
                    }
                }
            }
            Ok(row_counts)
        })
    }

    /// Whether there are enough tombstones above the last level to compact them down.
    pub(super) fn has_too_many_tombstones(&self) -> Result<bool, KeyValueError> {
        let row_counts = self.row_counts()?;
        Ok(row_counts.tombstones_above > self.options.tombstones_min.max(row_counts.rows / ROWS_FOR_EACH))
    }

    /// Moves a level into the empty level below it, which is free, or merges it into an empty last level, which drops tombstones.
    /// The library would eventually do this too, but fails a debug assertion when it does. Returns whether there was such a
    /// level.
    pub(super) fn close_gap(&self) -> Result<bool, KeyValueError> {
        let is_empty: Vec<bool> =
            guarded(&self.directory, || Ok(self.tree.current_version().iter_levels().map(|level| level.is_empty()).collect()))?;
        let is_above_gap = |level: &usize| !is_empty[*level] && is_empty[*level + 1];
        let last = is_empty.len().saturating_sub(1);
        let Some(level) = (1..last).find(is_above_gap) else { return Ok(false) };
        let Ok(above) = u8::try_from(level) else { return Ok(false) };
        if level + 1 == last {
            self.compact(&Arc::new(PullDown(above, above + 1)))
        } else {
            self.compact(&Arc::new(MoveDown(above, above + 1)))
        }
    }

    /// Drops last-level files that contain only tombstones, which have nothing left to hide. The library moves files there
    /// unchanged if nothing overlaps them, and never compacts them again.
    ///
    /// The caller must hold the compaction lock.
    pub(super) fn drop_tombstone_files(&self) -> Result<(), KeyValueError> {
        let dropped = guarded(&self.directory, || {
            // `drop_range` drops every file within the range, so no flush may add one in the meantime.
            let _no_flush = self.tree.get_flush_lock();
            let version = self.tree.current_version();
            let last = version.iter_levels().last().into_iter().flat_map(|level| level.iter());
            let only_tombstones =
                last.flat_map(|run| run.iter()).filter(|table| table.tombstone_count() == table.metadata.item_count);
            let mut dropped = false;
            for range in only_tombstones.map(|table| &table.metadata.key_range) {
                let files_in_range = version.iter_tables().filter(|table| is_within(&table.metadata.key_range, range)).count();
                if files_in_range == 1 {
                    self.tree.drop_range(range.min().clone()..=range.max().clone())?;
                    dropped = true;
                }
            }
            Ok(dropped)
        })?;
        if dropped {
            self.show_newest();
        }
        Ok(())
    }
}

fn is_within(inner: &KeyRange, outer: &KeyRange) -> bool {
    outer.min() <= inner.min() && inner.max() <= outer.max()
}
