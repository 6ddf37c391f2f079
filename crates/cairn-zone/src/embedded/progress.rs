//! Counts the segment files that an opening has checked, before and after the zone starts to serve.

use parking_lot::Mutex;

use crate::OpeningProgress;

/// The progress of one opening, which other tasks can read.
#[derive(Default)]
pub struct Progress(Mutex<OpeningProgress>);

impl Progress {
    /// The current counts.
    pub fn get(&self) -> OpeningProgress {
        *self.0.lock()
    }

    pub(super) fn begin(&self, total: usize) {
        *self.0.lock() = OpeningProgress { checked: 0, total: total as u64 };
    }

    pub(super) fn advance(&self) {
        self.0.lock().checked += 1;
    }

    pub(super) fn is_complete(&self) -> bool {
        let OpeningProgress { checked, total } = self.get();
        checked >= total
    }
}
