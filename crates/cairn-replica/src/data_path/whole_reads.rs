//! Limits the reads of a chunk in one request, which some zones prefer.
//!
//! The request goes to one zone, without hedging or retries, so it needs memory for only one copy. If it fails or is slow, the
//! gateway returns to small pieces for a while. Those reads also report any corruption.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::data_path::budget::MemoryBudget;

/// How long a gateway reads small pieces after a failure.
const PAUSE: Duration = Duration::from_secs(30);

/// The state that all readers of a gateway share.
pub(crate) struct WholeReads {
    pub(super) budget: Arc<MemoryBudget>,
    last_failure: Mutex<Option<Instant>>,
}

impl WholeReads {
    pub(crate) fn new(memory: usize) -> Self {
        Self { budget: MemoryBudget::new(memory), last_failure: Mutex::default() }
    }

    pub(super) fn is_paused(&self) -> bool {
        self.last_failure.lock().is_some_and(|at| at.elapsed() <= PAUSE)
    }

    pub(super) fn pause(&self) {
        *self.last_failure.lock() = Some(Instant::now());
    }
}
