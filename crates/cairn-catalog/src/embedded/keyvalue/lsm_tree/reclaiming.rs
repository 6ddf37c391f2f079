//! Reclaims the space of deleted large values while a store is idle.
//!
//! The library needs two compactions for this: one in which a tombstone meets the row that points to the value, and a later one
//! that drops or rewrites the blob file. Only writes trigger compactions, so an administrator who deletes small objects to free
//! space would wait forever. This module triggers them for as long as they free something and no other work is pending.

use ::lsm_tree::AbstractTree;

use super::{StoreInner, free_space::Fit, guarded, idle_compaction::MERGE_RATIO, tombstones::Strategies};
use crate::embedded::keyvalue::KeyValueError;

/// Totals from the files' metadata.
#[derive(Clone, Copy)]
struct FileTotals {
    row_bytes: u64,
    values: u64,
    value_bytes: u64,
    /// Bytes of the values that a compaction has found to be dead.
    dead_bytes: u64,
}

impl StoreInner {
    /// The caller must hold the compaction lock.
    pub(super) fn reclaim(&self, strategies: &Strategies) -> Result<(), KeyValueError> {
        let mut before = None;
        while !self.is_wanted() {
            let now = self.file_totals()?;
            let blob_totals = Some((now.value_bytes, now.dead_bytes));
            let has_changed = before != blob_totals;
            before = blob_totals;
            if !has_changed || !self.is_worth_reclaiming(now)? {
                break;
            }
            match self.space_to_compact(now.row_bytes) {
                Fit::Enough => {}
                Fit::TooLittleForRows => break,
                Fit::TooLittleForValues => {
                    self.compaction_limit.request_smaller_fraction();
                    break;
                }
            }
            // Force a flush, even without a new batch, so that the merge involves every file. A sealed memtable has the first and
            // the last key, so it overlaps them all.
            let mut writer = self.writer.lock();
            writer.dirty = true;
            self.seal(&mut writer)?;
            drop(writer);
            self.flush()?;
            self.merge_into_last_level(strategies)?;
            self.release_files()?;
        }
        Ok(())
    }

    /// Whether disk space is low and the memtable holds deletions, which may be too few to trigger a flush.
    pub(super) fn needs_space_from_deletions(&self) -> bool {
        let has_deletions = self.writer.lock().deletions > 0;
        has_deletions && self.has_space_for_a_copy().is_ok_and(|has_space| !has_space)
    }

    /// Whether a quarter of the values may be dead, which is the library's threshold for rewriting a file, and the gain is
    /// significant compared with the rows to be compacted. Any uncompacted deletion may hide a value.
    fn is_worth_reclaiming(&self, file_totals: FileTotals) -> Result<bool, KeyValueError> {
        let FileTotals { row_bytes, values, value_bytes, dead_bytes } = file_totals;
        let deletions = self.row_counts()?.tombstones_above + self.writer.lock().deletions as u64;
        let average_value_bytes = value_bytes.checked_div(values).unwrap_or(0);
        let hidden_bytes = deletions.min(values) * average_value_bytes;
        let gain_min = self.options.table_file_bytes.max(value_bytes / 4).max(row_bytes / MERGE_RATIO);
        Ok(dead_bytes + hidden_bytes >= gain_min)
    }

    #[allow(clippy::redundant_closure_for_method_calls, reason = "the library does not name these types")]
    fn file_totals(&self) -> Result<FileTotals, KeyValueError> {
        guarded(&self.directory, || {
            let version = self.tree.current_version();
            Ok(FileTotals {
                row_bytes: version.iter_levels().map(|level| level.size()).sum(),
                values: version.blob_files.iter().map(|file| file.len()).sum(),
                value_bytes: version.blob_files.on_disk_size(),
                dead_bytes: version.gc_stats().stale_bytes(),
            })
        })
    }
}
