//! The memory of all downloads (ADR 87).
//!
//! A reader waits only for its turn to fetch, which depends on the zones. It never waits for memory that another client holds.
//! It takes a smaller piece instead ([`sizing::granted_length`]).

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;

use crate::data_path::budget::MemoryBudget;
use crate::data_path::sizing::{self, Pace};

/// The bytes that are being fetched from the zones are limited to the memory divided by this number.
const FETCHING_SHARE: usize = 6;

/// The state that all readers of a gateway share.
pub(crate) struct Downloads {
    size: usize,
    used: Arc<AtomicUsize>,
    /// The budget for the bytes that are being fetched. A reader's permit is its *turn*. With many clients, readers queue here,
    /// so that each still gets a piece that is worth a seek.
    pub(super) turns: Arc<MemoryBudget>,
}

/// The memory of one piece, released on drop.
pub(super) struct Grant {
    pub(super) bytes: usize,
    used: Arc<AtomicUsize>,
}

impl Drop for Grant {
    fn drop(&mut self) {
        self.used.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// The last slice of a piece. It owns the piece's grant, so the grant is released when the slice is dropped.
struct LastSlice {
    data: Bytes,
    _grant: Grant,
}

impl AsRef<[u8]> for LastSlice {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

impl Grant {
    /// Keeps the memory until the piece has been sent, which can be long after its reader has ended.
    pub(super) fn attach(self, slices: &mut [Bytes]) {
        if let Some(last) = slices.last_mut() {
            *last = Bytes::from_owner(LastSlice { data: std::mem::take(last), _grant: self });
        }
    }
}

impl Downloads {
    pub(crate) fn new(size: usize) -> Self {
        Self { size, used: Arc::default(), turns: MemoryBudget::new(size / FETCHING_SHARE) }
    }

    pub(crate) fn used(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }

    /// Memory for up to `wanted` bytes, or `None` if the reader must take a single frame.
    pub(super) fn grant(&self, wanted: usize, pace: Pace) -> Option<Grant> {
        let bytes = sizing::granted_length(self.size, self.used(), wanted, pace)?;
        self.used.fetch_add(bytes, Ordering::Relaxed);
        Some(Grant { bytes, used: Arc::clone(&self.used) })
    }
}
