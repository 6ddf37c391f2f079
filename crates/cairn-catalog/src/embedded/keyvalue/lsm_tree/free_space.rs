//! Compaction on a nearly full disk.
//!
//! A compaction rewrites every blob file that its rows point to and that is a quarter dead, and frees the old files only at the
//! end. A few MiB of rows may point to many GiB. If a disk was filled with small objects and some were deleted, such a compaction
//! never fits, is retried forever, and no deletion frees any space.
//!
//! The library can be limited to a fraction of these files, but only when it is opened. Once a disk was full, or too full for a
//! planned compaction, stores are therefore opened with the fraction that fits. A store asks to be reopened when its fraction no
//! longer fits, or a much larger one would.

use std::{
    io,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use super::{LsmTreeEngine, LsmTreeOptions, StoreInner};
use crate::embedded::keyvalue::{KeyValueError, manifest};

/// All of the files, in thousandths.
const ALL: u16 = 1000;

/// How many stores may compact on one disk at the same time.
const STORES: u64 = cairn_types::ids::ZONE_COUNT as u64;

/// A store's compaction limit.
pub(super) struct CompactionLimit {
    /// The fraction that the store was opened with.
    thousandths: u16,
    has_changed: AtomicBool,
    met_full_disk: Arc<AtomicBool>,
}

/// Whether a compaction fits on the disk.
pub(super) enum Fit {
    Enough,
    /// Also returned if the free space is unknown.
    TooLittleForRows,
    /// Too little for the fraction of blob files that the store was opened with.
    TooLittleForValues,
}

impl CompactionLimit {
    pub(super) fn new(engine: &LsmTreeEngine, directory: &Path) -> Self {
        let met_full_disk = engine.met_full_disk.clone();
        let thousandths = if met_full_disk.load(Ordering::Acquire) { fitting(&engine.options, directory) } else { ALL };
        Self { thousandths, has_changed: AtomicBool::new(false), met_full_disk }
    }

    /// The fraction of eligible blob files that one compaction rewrites, from 0 to 1.
    pub(super) fn fraction(&self) -> f32 {
        f32::from(self.thousandths) / f32::from(ALL)
    }

    /// Whether the store should be reopened with another fraction.
    pub(super) fn has_changed(&self) -> bool {
        self.has_changed.load(Ordering::Acquire)
    }

    /// Requests that the store be reopened with the fraction that fits then.
    pub(super) fn request_smaller_fraction(&self) {
        self.met_full_disk.store(true, Ordering::Release);
        self.has_changed.store(true, Ordering::Release);
    }
}

/// The bytes available to this process on the disk of a directory.
pub(super) fn free_bytes(directory: &Path) -> io::Result<u64> {
    let found = rustix::fs::statvfs(directory)?;
    Ok(found.f_bavail.saturating_mul(found.f_frsize))
}

/// The fraction of a store's blob files that fits on its disk a second time, in thousandths.
fn fitting(options: &LsmTreeOptions, directory: &Path) -> u16 {
    (options.free_bytes)(directory).map_or(ALL, |free_bytes| fitting_into(free_bytes, directory))
}

fn fitting_into(free_bytes: u64, directory: &Path) -> u16 {
    let share_bytes = free_bytes / STORES;
    let blob_bytes = manifest::blob_bytes(directory);
    let Some(thousandths) = share_bytes.saturating_mul(ALL.into()).checked_div(blob_bytes) else { return ALL };
    u16::try_from(thousandths).unwrap_or(ALL).min(ALL)
}

impl StoreInner {
    /// Whether the disk has space to compact this many bytes of rows, and to rewrite the blob files that the compaction selects.
    /// At most three quarters of such a file are live, so only that share has to fit.
    pub(super) fn space_to_compact(&self, row_bytes: u64) -> Fit {
        let Ok(free) = (self.options.free_bytes)(&self.directory) else { return Fit::TooLittleForRows };
        let fitting_thousandths = fitting_into(free, &self.directory);
        let fits_live_values = 4 * fitting_thousandths >= 3 * self.compaction_limit.thousandths;
        if !fits_live_values {
            return Fit::TooLittleForValues;
        }
        if free / STORES >= row_bytes { Fit::Enough } else { Fit::TooLittleForRows }
    }

    /// Checks whether the fraction should change. Runs after each round of background work, once leftover files are deleted.
    pub(super) fn check_free_space(&self, failure: Option<&KeyValueError>) {
        let CompactionLimit { thousandths, has_changed, met_full_disk } = &self.compaction_limit;
        let is_full = matches!(failure, Some(KeyValueError::Io { source, .. }) if source.kind() == io::ErrorKind::StorageFull);
        let fitting = || fitting(&self.options, &self.directory);
        met_full_disk.fetch_or(is_full, Ordering::AcqRel);
        let is_changed = if is_full {
            fitting() < *thousandths
        } else {
            // A limited store is reopened only once all of its files fit, or the fraction that fits has more than doubled.
            *thousandths < ALL && fitting() >= ALL.min(2 * thousandths + 1)
        };
        has_changed.fetch_or(is_changed, Ordering::AcqRel);
    }
}
