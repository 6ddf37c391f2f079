//! Merging on a disk that has little room.
//!
//! A merge writes anew the large values of all files that its rows point to and that are a quarter dead, and frees the old files only at its end. A
//! few MiB of rows may point to many GiB. On a disk that was filled with small objects, of which some were deleted, such a merge never fits, is the
//! next in turn for ever, and no deletion gives any space back.
//!
//! The library can be told to take only a share of these files, but only when it is opened. So once a disk was found full, or too full for a merge
//! that is about to be made, stores are opened with the share that fits, and say when theirs no longer does, or when a much larger one would.

use std::{
    io,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use super::{Inner, LsmTreeEngine, LsmTreeOptions};
use crate::embedded::keyvalue::{KeyValueError, manifest};

/// All of the files, in thousandths.
const ALL: u16 = 1000;

/// So many stores may merge on one disk at one time.
const STORES: u64 = cairn_types::ids::ZONE_COUNT as u64;

/// What a store knows of the room on its disk.
pub(super) struct Room {
    /// The share that it was opened with.
    thousandths: u16,
    has_changed: AtomicBool,
    met_full_disk: Arc<AtomicBool>,
}

/// The room that a disk has for a merge.
pub(super) enum Fit {
    Enough,
    /// Or it cannot be told.
    TooLittleForRows,
    /// For the share of them that the store was opened with.
    TooLittleForValues,
}

impl Room {
    pub(super) fn new(engine: &LsmTreeEngine, directory: &Path) -> Self {
        let met_full_disk = engine.met_full_disk.clone();
        let thousandths = if met_full_disk.load(Ordering::Acquire) { fitting(&engine.options, directory) } else { ALL };
        Self { thousandths, has_changed: AtomicBool::new(false), met_full_disk }
    }

    /// The share of the files that are worth it which one merge rewrites, 0 to 1.
    pub(super) fn share(&self) -> f32 {
        f32::from(self.thousandths) / f32::from(ALL)
    }

    /// Whether the store should be opened anew, for another share.
    pub(super) fn has_changed(&self) -> bool {
        self.has_changed.load(Ordering::Acquire)
    }

    /// Has the store opened anew, with the share that fits then.
    pub(super) fn ask_for_smaller_share(&self) {
        self.met_full_disk.store(true, Ordering::Release);
        self.has_changed.store(true, Ordering::Release);
    }
}

/// Asks the system.
pub(super) fn free_bytes(directory: &Path) -> io::Result<u64> {
    let found = rustix::fs::statvfs(directory)?;
    Ok(found.f_bavail.saturating_mul(found.f_frsize))
}

/// The share of a store's large values that its disk has room for a second time, in thousandths.
fn fitting(options: &LsmTreeOptions, directory: &Path) -> u16 {
    (options.free_bytes)(directory).map_or(ALL, |free_bytes| fitting_into(free_bytes, directory))
}

fn fitting_into(free_bytes: u64, directory: &Path) -> u16 {
    let fitting = (free_bytes / STORES).saturating_mul(ALL.into()).checked_div(manifest::blob_bytes(directory));
    fitting.and_then(|fitting| u16::try_from(fitting).ok()).map_or(ALL, |fitting| fitting.min(ALL))
}

impl Inner {
    /// Whether so many bytes of rows can be merged now, with the values that are rewritten on the way. Of these at most three quarters are alive.
    pub(super) fn room_to_merge(&self, row_bytes: u64) -> Fit {
        match (self.options.free_bytes)(&self.directory) {
            Ok(free) if 4 * fitting_into(free, &self.directory) < 3 * self.room.thousandths => Fit::TooLittleForValues,
            Ok(free) if free / STORES >= row_bytes => Fit::Enough,
            _ => Fit::TooLittleForRows,
        }
    }

    /// After each turn of the background work, when what it left behind is removed.
    pub(super) fn look_at_room(&self, failure: Option<&KeyValueError>) {
        let Room { thousandths, has_changed, met_full_disk } = &self.room;
        let is_full = matches!(failure, Some(KeyValueError::Io { source, .. }) if source.kind() == io::ErrorKind::StorageFull);
        let fitting = || fitting(&self.options, &self.directory);
        met_full_disk.fetch_or(is_full, Ordering::AcqRel);
        let is_changed =
            if is_full { fitting() < *thousandths } else { *thousandths < ALL && fitting() >= ALL.min(2 * thousandths + 1) };
        has_changed.fetch_or(is_changed, Ordering::AcqRel);
    }
}
