//! Holds, which keep the data of a catalog snapshot readable while a backup copies it (S5).
//!
//! A [`Hold`] exists only in this process. The other gateways of a clustered store learn of it from a note.

use std::sync::Arc;
use std::time::Duration;

use cairn_catalog::notes::HOLD;
use tokio::time::Instant;

use crate::catalog_port::PortResult;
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

    /// Makes all gateways suspend deletion from now on for `duration`. Zero ends that.
    pub async fn share_hold(&self, duration: Duration) -> PortResult<()> {
        if self.catalog.is_shared() {
            let until = if duration.is_zero() { 0 } else { self.catalog.time().await?.after(duration).0 };
            HOLD.update(self.catalog.notes(), |_| Some(until)).await?;
        }
        Ok(())
    }

    /// Whether any gateway has shared a hold that is still in force.
    pub(crate) async fn has_shared_hold(&self) -> PortResult<bool> {
        if !self.catalog.is_shared() {
            return Ok(false);
        }
        let until = HOLD.load(self.catalog.notes()).await?.1.unwrap_or(0);
        Ok(until > 0 && until > self.catalog.time().await?.0)
    }

    /// Whether this process has a hold in force.
    pub(crate) fn is_held(&self) -> bool {
        let mut holds = self.holds.lock();
        holds.retain(|hold| hold.upgrade().is_some_and(|expiry| Instant::now() < *expiry));
        !holds.is_empty()
    }
}
