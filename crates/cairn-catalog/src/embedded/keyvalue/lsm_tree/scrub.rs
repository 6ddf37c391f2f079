//! Finding damage before the rows are needed.
//!
//! Reads come from one zone's store, and a merge reads no large values, so most bytes of most stores are read for the first time when another zone
//! is lost. Therefore each store reads all its files against their checksums, slowly, and remembers whatever damage it meets, in this or any other
//! way, until it is closed. Nothing is held for it: a file that is merged away meanwhile is of no account.

use std::{path::PathBuf, time::Duration};

use ::lsm_tree::AbstractTree;
use rustix::io::Errno;

use super::{Inner, caught, guarded, located};
use crate::embedded::keyvalue::{
    KeyValueError,
    manifest::{self, Entry},
};

/// A file that is damaged.
pub(super) struct Damage {
    file: PathBuf,
    detail: String,
    /// Whether the disk had room for a new store beside this one when it was last met.
    can_be_healed: bool,
}

impl Damage {
    fn error(&self) -> KeyValueError {
        KeyValueError::Damaged { file: self.file.clone(), detail: self.detail.clone() }
    }
}

impl Inner {
    /// Calls the library for rows, and remembers damage. Only the first reader that meets any looks for the file: else each request for a damaged row
    /// would read the whole store.
    pub(super) fn reading<Output>(
        &self,
        call: impl FnOnce() -> Result<Output, ::lsm_tree::Error>,
    ) -> Result<Output, KeyValueError> {
        caught(&self.directory, call).map_err(|error| {
            let known = self.damage.lock().as_ref().filter(|_| matches!(error, KeyValueError::Damaged { .. })).map(Damage::error);
            let error = known.unwrap_or_else(|| located(&self.directory, error));
            self.note(&error);
            error
        })
    }

    /// Remembers an error if it is damage.
    pub(super) fn note(&self, error: &KeyValueError) {
        let KeyValueError::Damaged { file, detail } = error else { return };
        let can_be_healed = self.has_room_for_all().unwrap_or(true);
        if !can_be_healed {
            tracing::error!(%error, "a zone's catalog is damaged, and is copied anew once its disk has room for it a second time");
        }
        *self.damage.lock() = Some(Damage { file: file.clone(), detail: detail.clone(), can_be_healed });
    }

    /// A merge that cannot read says no more than a disk that fails for a moment. All files are read to tell one from the other.
    pub(super) fn with_bad_sector_found(&self, error: KeyValueError) -> KeyValueError {
        if !is_unreadable(&error) {
            return error;
        }
        manifest::locate_damage(&self.directory).map_or(error, unreadable_is_damaged)
    }

    /// What is damaged, unless the new store that would be made for it could fill the disk.
    pub(super) fn damage_to_heal(&self) -> Option<KeyValueError> {
        self.damage.lock().as_ref().filter(|damage| damage.can_be_healed).map(Damage::error)
    }

    /// The thread that scrubs, until the store is closed.
    pub(super) fn scrub(&self) {
        let mut pause = self.options.scrub_after;
        while self.rest(pause) {
            pause = self.options.scrub_rest;
            if let Err(error) = self.scrub_once() {
                tracing::error!(%error, "the key-value store cannot read one of its files back");
                self.note(&error);
                pause = pause.min(self.options.scrub_after);
            }
        }
    }

    /// Reads every file, and the list of them.
    pub(super) fn scrub_once(&self) -> Result<(), KeyValueError> {
        let mut files = self.files()?;
        // A service that is started more often than this takes would else never come to the last ones.
        let first = self.sequence.get().checked_rem(files.len() as u64).unwrap_or(0);
        files.rotate_left(usize::try_from(first).unwrap_or(0));
        let per_second = self.options.scrub_bytes_per_second.max(1);
        for entry in files {
            let verified = entry.verify(|bytes| self.rest(Duration::from_secs(bytes as u64) / per_second));
            if self.background.lock().stop {
                return Ok(());
            }
            if let Err(error) = verified
                && self.files()?.contains(&entry)
            {
                return Err(unreadable_is_damaged(error));
            }
        }
        self.while_no_files_are_made(|_| manifest::check(&self.directory)).map_err(unreadable_is_damaged)
    }

    /// The files that the store needs now.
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

/// A sector that has gone bad does not give wrong bytes, but this error.
fn is_unreadable(error: &KeyValueError) -> bool {
    matches!(error, KeyValueError::Io { source, .. } if Errno::from_io_error(source) == Some(Errno::IO))
}

fn unreadable_is_damaged(error: KeyValueError) -> KeyValueError {
    let is_damage = is_unreadable(&error);
    match error {
        KeyValueError::Io { file, source } if is_damage => KeyValueError::Damaged { file, detail: source.to_string() },
        other => other,
    }
}
