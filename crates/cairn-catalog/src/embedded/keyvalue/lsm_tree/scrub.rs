//! Finds corruption before the rows are needed.
//!
//! Only one zone's store serves reads, and compaction does not read large values, so most bytes would first be read when another
//! zone is lost. Each store therefore slowly verifies the checksums of all its files. It remembers any corruption, however it was
//! found, until it is closed. The scrub pins no files, and ignores a file that is compacted away in the meantime.

use std::{path::PathBuf, time::Duration};

use ::lsm_tree::AbstractTree;
use rustix::io::Errno;

use super::{StoreInner, caught, guarded, located};
use crate::embedded::keyvalue::{
    KeyValueError,
    manifest::{self, Entry},
};

/// A corrupt file.
pub(super) struct Corruption {
    file: PathBuf,
    detail: String,
    /// Whether the disk had space for a second copy of the store when the corruption was last seen.
    can_be_rebuilt: bool,
}

impl Corruption {
    fn error(&self) -> KeyValueError {
        KeyValueError::Corrupt { file: self.file.clone(), detail: self.detail.clone() }
    }
}

impl StoreInner {
    /// Reads through the library and records corruption. Only the first reader to hit corruption searches for the corrupt
    /// file; otherwise every request for a corrupt row would read the whole store.
    pub(super) fn reading<Output>(
        &self,
        call: impl FnOnce() -> Result<Output, ::lsm_tree::Error>,
    ) -> Result<Output, KeyValueError> {
        caught(&self.directory, call).map_err(|error| {
            let is_suspect = matches!(error, KeyValueError::Corrupt { .. }) || is_unreadable(&error);
            let known = if is_suspect { self.corruption.lock().as_ref().map(Corruption::error) } else { None };
            let error = known.unwrap_or_else(|| self.with_bad_sector_found(located(&self.directory, error)));
            self.record_corruption(&error);
            error
        })
    }

    /// Records an error if it is corruption.
    pub(super) fn record_corruption(&self, error: &KeyValueError) {
        let KeyValueError::Corrupt { file, detail } = error else { return };
        let can_be_rebuilt = self.has_space_for_a_copy().unwrap_or(true);
        if !can_be_rebuilt {
            tracing::error!(%error, "a zone's catalog is corrupt; free enough disk space for a second copy and it will be rebuilt");
        }
        *self.corruption.lock() = Some(Corruption { file: file.clone(), detail: detail.clone(), can_be_rebuilt });
    }

    /// Converts a read error to corruption if a bad sector caused it. The error may also be transient, so this reads all files to
    /// find out.
    pub(super) fn with_bad_sector_found(&self, error: KeyValueError) -> KeyValueError {
        if !is_unreadable(&error) {
            return error;
        }
        manifest::locate_corruption(&self.directory).map_or(error, unreadable_as_corrupt)
    }

    /// The recorded corruption, unless rebuilding the store could fill the disk.
    pub(super) fn repairable_corruption(&self) -> Option<KeyValueError> {
        self.corruption.lock().as_ref().filter(|corruption| corruption.can_be_rebuilt).map(Corruption::error)
    }

    /// The scrub thread. Runs until the store is closed.
    pub(super) fn scrub(&self) {
        let mut pause = self.options.scrub_after;
        while self.sleep(pause) {
            pause = self.options.scrub_interval;
            if let Err(error) = self.scrub_once() {
                tracing::error!(%error, "the scrub could not verify a file of the key-value store");
                self.record_corruption(&error);
                pause = pause.min(self.options.scrub_after);
            }
        }
    }

    /// Verifies every file and the manifest.
    pub(super) fn scrub_once(&self) -> Result<(), KeyValueError> {
        let mut files = self.files()?;
        // Vary the starting point, so that frequent restarts do not keep the scrub from reaching the last files.
        let first = self.sequence.get().checked_rem(files.len() as u64).unwrap_or(0);
        files.rotate_left(usize::try_from(first).unwrap_or(0));
        let per_second = self.options.scrub_bytes_per_second.max(1);
        for entry in files {
            let verified = entry.verify(|bytes| self.sleep(Duration::from_secs(bytes as u64) / per_second));
            if self.background.lock().stop {
                return Ok(());
            }
            if let Err(error) = verified
                && self.files()?.contains(&entry)
            {
                return Err(unreadable_as_corrupt(error));
            }
        }
        self.with_files_frozen(|_| manifest::check(&self.directory)).map_err(unreadable_as_corrupt)
    }

    /// The store's live files.
    fn files(&self) -> Result<Vec<Entry>, KeyValueError> {
        guarded(&self.directory, || {
            let version = self.tree.current_version();
            let tables = version.iter_tables().map(|table| (table.path.as_path(), table.checksum()));
            let blobs = version.blob_files.iter().map(|blob| (blob.path(), blob.checksum()));
            Ok(tables
                .chain(blobs)
                .map(|(file, checksum)| Entry { file: file.to_owned(), checksum: checksum.into_u128() })
                .collect())
        })
    }
}

/// A bad sector returns `EIO` instead of wrong bytes.
fn is_unreadable(error: &KeyValueError) -> bool {
    matches!(error, KeyValueError::Io { source, .. } if Errno::from_io_error(source) == Some(Errno::IO))
}

fn unreadable_as_corrupt(error: KeyValueError) -> KeyValueError {
    let is_corruption = is_unreadable(&error);
    match error {
        KeyValueError::Io { file, source } if is_corruption => KeyValueError::Corrupt { file, detail: source.to_string() },
        other => other,
    }
}
