//! Holds, which keep the data of a catalog snapshot readable while a backup copies it (S5).
//!
//! A hold exists only in this process, so it protects nothing in a store that has other gateways.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::replicator::Replicator;

/// Suspends deletion and compaction until it is dropped or expires.
#[derive(Debug)]
pub struct Hold {
    expiry: Arc<Instant>,
}

impl Hold {
    /// Whether deletion and compaction have resumed.
    #[must_use]
    pub fn has_expired(&self) -> bool {
        Instant::now() >= *self.expiry
    }
}

impl Replicator {
    /// Keeps the chunks of every blob that is live now or later, for at most `duration`.
    #[must_use]
    pub fn hold(&self, duration: Duration) -> Hold {
        let expiry = Arc::new(Instant::now() + duration);
        self.holds.lock().push(Arc::downgrade(&expiry));
        Hold { expiry }
    }

    /// Whether a hold is in force.
    pub(crate) fn is_held(&self) -> bool {
        let mut holds = self.holds.lock();
        holds.retain(|hold| hold.upgrade().is_some_and(|expiry| Instant::now() < *expiry));
        !holds.is_empty()
    }
}
