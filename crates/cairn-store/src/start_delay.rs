//! The wait after a gateway's start, before a job carries out the deletions that were ordered earlier (E4, M6, M7).
//!
//! The catalog may be a restored one, or the store may have been down for long. An administrator can undo an order only through a
//! running gateway.

use std::sync::OnceLock;
use std::time::Duration;

use cairn_types::{CatalogTime, Now};
use tokio::time::Instant;

pub(crate) struct StartDelay {
    length: Duration,
    /// When the catalog first responded to the job, in monotonic and in catalog time.
    start: OnceLock<(Instant, CatalogTime)>,
}

/// The orders that must still wait.
#[derive(Clone, Copy)]
pub(crate) struct Delayed {
    /// The gateway's start, until the wait has ended.
    start: Option<CatalogTime>,
}

impl StartDelay {
    pub(crate) fn new(length: Duration) -> Self {
        Self { length, start: OnceLock::new() }
    }

    /// Returns the orders that must still wait. The first call begins the wait, so a job calls this in each round, even without
    /// its lease.
    pub(crate) fn at(&self, now: CatalogTime) -> Delayed {
        let (instant, start) = *self.start.get_or_init(|| (Instant::now(), now));
        Delayed { start: if instant.elapsed() < self.length { Some(start) } else { None } }
    }
}

impl Delayed {
    /// Whether an order of this time must wait. During the wait, that is every order from before the gateway's start.
    pub(crate) fn includes(self, ordered: CatalogTime) -> bool {
        self.start.is_some_and(|start| ordered <= start)
    }

    /// Like [`Delayed::includes`], but an order that was given just before the gateway's start need not wait.
    pub(crate) fn includes_unless_recent(self, ordered: CatalogTime) -> bool {
        self.includes(ordered.after(Now::TOLERANCE))
    }
}
