//! Giving back the space of large values that were deleted, once a store is quiet.
//!
//! The library needs two merges for that: one in which a tombstone meets the row that points to a value, and a later one that drops or rewrites the
//! value's file. Merges come only with writes, so whoever deletes small objects to make room, and then waits, would wait for ever. Here they are
//! brought about, for as long as they gain something and nothing else is wanted.

use ::lsm_tree::AbstractTree;

use super::{Inner, guarded, room::Fit, settling::SHARE, tombstones::Strategies};
use crate::embedded::keyvalue::KeyValueError;

/// What the files hold, by their own account.
#[derive(Clone, Copy)]
struct Holdings {
    row_bytes: u64,
    values: u64,
    value_bytes: u64,
    /// Of the values that a merge has found to be dead.
    dead_bytes: u64,
}

impl Inner {
    /// Only the holder of the lock of compactions calls this.
    pub(super) fn reclaim(&self, strategies: &Strategies) -> Result<(), KeyValueError> {
        let mut before = None;
        while !self.is_wanted() {
            let now = self.holdings()?;
            let gained = before.replace((now.value_bytes, now.dead_bytes)) != Some((now.value_bytes, now.dead_bytes));
            if !gained || !self.is_worth_reclaiming(now)? {
                break;
            }
            match self.room_to_merge(now.row_bytes) {
                Fit::Enough => {}
                Fit::TooLittleForRows => break,
                Fit::TooLittleForValues => {
                    self.room.ask_for_smaller_share();
                    break;
                }
            }
            // Even without a batch a memtable has the first row and the last, so that it is merged with all that is between.
            let mut writer = self.writer.lock();
            writer.dirty = true;
            self.seal(&mut writer)?;
            drop(writer);
            self.flush()?;
            self.bring_down(strategies)?;
            self.release_files()?;
        }
        Ok(())
    }

    /// Whether deletions that are too few to leave the memory by themselves are to be looked at all the same.
    pub(super) fn needs_room_of_deletions(&self) -> bool {
        let has_deletions = self.writer.lock().deletions > 0;
        has_deletions && self.has_room_for_all().is_ok_and(|has_room| !has_room)
    }

    /// Whether a quarter of the values may be dead, from which on the library rewrites a file, and that is not little beside the rows that are merged
    /// for it. Any deletion that was not merged yet may be that of a value.
    fn is_worth_reclaiming(&self, holdings: Holdings) -> Result<bool, KeyValueError> {
        let Holdings { row_bytes, values, value_bytes, dead_bytes } = holdings;
        let deletions = self.census()?.tombstones_above + self.writer.lock().deletions as u64;
        let hidden_bytes = deletions.min(values) * value_bytes.checked_div(values).unwrap_or(0);
        Ok(dead_bytes + hidden_bytes >= self.options.table_file_bytes.max(value_bytes / 4).max(row_bytes / SHARE))
    }

    #[allow(clippy::redundant_closure_for_method_calls, reason = "the library does not name these types")]
    fn holdings(&self) -> Result<Holdings, KeyValueError> {
        guarded(&self.directory, || {
            let version = self.tree.current_version();
            Ok(Holdings {
                row_bytes: version.iter_levels().map(|level| level.size()).sum(),
                values: version.blob_files.iter().map(|file| file.len()).sum(),
                value_bytes: version.blob_files.on_disk_size(),
                dead_bytes: version.gc_stats().stale_bytes(),
            })
        })
    }
}
