//! Removing what a flush or a compaction has written before it broke off.
//!
//! The library leaves such files until the store is opened again. Mostly it broke off because the disk is full, which they would keep it: whatever
//! space an administrator makes, the next try takes.

use std::sync::atomic::Ordering;

use ::lsm_tree::AbstractTree;

use super::{Inner, guarded};
use crate::embedded::keyvalue::{KeyValueError, manifest};

impl Inner {
    /// Calls the library for something that makes files. Of a store that is damaged nothing is removed.
    pub(super) fn writing_files<Output>(
        &self,
        call: impl FnOnce() -> Result<Output, ::lsm_tree::Error>,
    ) -> Result<Output, KeyValueError> {
        let outcome = guarded(&self.directory, call);
        if matches!(outcome, Err(KeyValueError::Io { .. })) {
            self.has_leftovers.store(true, Ordering::Release);
        }
        outcome
    }

    /// Removes them, if there may be any.
    pub(super) fn remove_leftovers(&self) {
        if self.has_leftovers.swap(false, Ordering::AcqRel)
            && let Err(error) = self.while_no_files_are_made(|newest| self.remove_unlisted(newest))
        {
            tracing::warn!(%error, "files that the key-value store did not finish stay for now");
            self.has_leftovers.store(true, Ordering::Release);
        }
    }

    /// Does something while nobody makes a file, or a list of them. It is told the number of the newest list.
    pub(super) fn while_no_files_are_made(
        &self,
        work: impl FnOnce(u64) -> Result<(), KeyValueError>,
    ) -> Result<(), KeyValueError> {
        let _merging = self.merging.lock();
        let (_no_flush, newest) =
            guarded(&self.directory, || Ok((self.tree.get_flush_lock(), self.tree.current_version().id())))?;
        work(newest)
    }

    fn remove_unlisted(&self, newest: u64) -> Result<(), KeyValueError> {
        for file in manifest::unlisted(&self.directory, newest)? {
            // Emptied first: the library keeps files of values open, and their space with them.
            std::fs::write(&file, [])
                .and_then(|()| std::fs::remove_file(&file))
                .map_err(|source| KeyValueError::Io { file, source })?;
        }
        Ok(())
    }
}
