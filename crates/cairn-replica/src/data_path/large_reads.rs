//! Limits the pieces that are larger than the usual 1 MiB.
//!
//! They save requests to zones on other machines, and let a chunk be decoded at once. A reader that finds no free memory here
//! takes small pieces, so slow clients cannot block others.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::data_path::budget::MemoryBudget;

/// How long a gateway reads small pieces after a slow one. On a congested link, large pieces would trip the circuit breaker or
/// miss their deadline.
const PAUSE: Duration = Duration::from_secs(30);

/// The state that all readers of a gateway share.
pub(crate) struct LargeReads {
    pub(crate) budget: Arc<MemoryBudget>,
    last_slow_read: Mutex<Option<Instant>>,
}

impl LargeReads {
    pub(crate) fn new(memory: usize) -> Self {
        Self { budget: MemoryBudget::new(memory), last_slow_read: Mutex::default() }
    }

    pub(super) fn is_paused(&self) -> bool {
        self.last_slow_read.lock().is_some_and(|at| at.elapsed() <= PAUSE)
    }

    pub(super) fn pause(&self) {
        *self.last_slow_read.lock() = Some(Instant::now());
    }
}
