//! Deletes the files that a failed flush or compaction left behind.
//!
//! The library leaves them until the store is reopened. The usual cause is a full disk, and these files would keep it full: each
//! retry would use up whatever space an administrator frees.

use std::sync::atomic::Ordering;

use ::lsm_tree::AbstractTree;

use super::{StoreInner, guarded};
use crate::embedded::keyvalue::{KeyValueError, manifest};

impl StoreInner {
    /// Calls a library function that creates files, and schedules the deletion of leftovers if it fails with an I/O error.
    /// Corruption schedules nothing, because the files of a corrupt store must not be deleted.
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

    /// Deletes leftover files, if there may be any.
    pub(super) fn remove_leftovers(&self) {
        if self.has_leftovers.swap(false, Ordering::AcqRel)
            && let Err(error) = self.with_files_frozen(|newest| self.remove_unreferenced(newest))
        {
            tracing::warn!(%error, "cannot delete the key-value store's unfinished files; retrying later");
            self.has_leftovers.store(true, Ordering::Release);
        }
    }

    /// Runs `work` while no flush or compaction is in progress, passing it the newest manifest version.
    pub(super) fn with_files_frozen(&self, work: impl FnOnce(u64) -> Result<(), KeyValueError>) -> Result<(), KeyValueError> {
        let _merging = self.merging.lock();
        let (_no_flush, newest) =
            guarded(&self.directory, || Ok((self.tree.get_flush_lock(), self.tree.current_version().id())))?;
        work(newest)
    }

    fn remove_unreferenced(&self, newest: u64) -> Result<(), KeyValueError> {
        for file in manifest::unreferenced(&self.directory, newest)? {
            // Truncate first: the library keeps blob files open, so deleting them would not free their space.
            std::fs::write(&file, [])
                .and_then(|()| std::fs::remove_file(&file))
                .map_err(|source| KeyValueError::Io { file, source })?;
        }
        Ok(())
    }
}
