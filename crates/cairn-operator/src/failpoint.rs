//! A failpoint for tests: aborts the process after a given number of writes.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Counts writes, and aborts before the first one beyond the limit. The default never aborts.
#[derive(Debug, Clone, Default)]
pub struct Failpoint(Option<Arc<AtomicU64>>);

impl Failpoint {
    /// Allows this many writes.
    #[must_use]
    pub fn after_writes(writes: u64) -> Self {
        Self(Some(Arc::new(AtomicU64::new(writes))))
    }

    /// Call before each write to the gateway or the API server.
    pub fn before_write(&self) {
        let Some(left) = &self.0 else { return };
        if left.try_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1)).is_err() {
            // Like `kill -9`: no cleanup and no log line.
            std::process::abort();
        }
    }
}
