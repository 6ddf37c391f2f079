//! Collects concurrent lookups of versions into one statement, which costs PostgreSQL much less than one statement per lookup.
//!
//! A lookup joins only a batch that has not been sent, so its snapshot is taken after its request began (R1).

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::pool::Access;
use super::queries::{Queries, Statements, aborted};
use super::reads::{self, Found};
use crate::GetVersion;

/// The most lookups in one statement.
const BATCH_MAX: usize = 32;
/// While fewer batches than this are running, a new one is sent at once.
const UNDELAYED_MAX: usize = 4;
/// How long a new batch collects lookups if [`UNDELAYED_MAX`] batches are already running. It does not wait for one of them to
/// finish, which could take a whole round trip.
const COLLECT_FOR: Duration = Duration::from_millis(1);

#[derive(Default)]
struct Batch {
    requests: Vec<GetVersion>,
    callers: Vec<oneshot::Sender<Found>>,
    is_open: bool,
}

#[derive(Default)]
pub(super) struct Lookups {
    newest: Mutex<Arc<Mutex<Batch>>>,
    /// Counts the running batches through its reference count: each of them holds a clone.
    running: Arc<()>,
}

impl Lookups {
    /// Adds a lookup to the open batch. Returns a new batch, which the caller must send, if there was none.
    fn join(&self, request: GetVersion, caller: oneshot::Sender<Found>) -> Option<Arc<Mutex<Batch>>> {
        let mut newest = self.newest.lock();
        {
            let mut batch = newest.lock();
            if batch.is_open && batch.requests.len() < BATCH_MAX {
                batch.requests.push(request);
                batch.callers.push(caller);
                return None;
            }
        }
        *newest = Arc::new(Mutex::new(Batch { requests: vec![request], callers: vec![caller], is_open: true }));
        Some(newest.clone())
    }
}

/// Closes a batch however its task ends, so that no lookup waits for a batch that nothing sends.
struct Sending(Arc<Mutex<Batch>>);

impl Sending {
    /// Closes and empties the batch, and returns its callers. Dropping a caller's sender aborts its lookup.
    fn take_callers(&self) -> Vec<oneshot::Sender<Found>> {
        std::mem::take(&mut *self.0.lock()).callers
    }
}

impl Drop for Sending {
    fn drop(&mut self) {
        self.take_callers();
    }
}

impl Queries {
    pub(super) async fn look_up(self: &Arc<Self>, request: GetVersion) -> Found {
        let (caller, response) = oneshot::channel();
        if let Some(batch) = self.lookups.join(request, caller) {
            cairn_jobs::spawn_bounded(self.clone().send_batch(Sending(batch)));
        }
        response.await.unwrap_or_else(|_| aborted())
    }

    async fn send_batch(self: Arc<Self>, batch: Sending) {
        let running = self.lookups.running.clone();
        // Neither this clone nor the original in `Lookups` counts.
        let other_batches = Arc::strong_count(&running) - 2;
        if other_batches >= UNDELAYED_MAX {
            tokio::time::sleep(COLLECT_FOR).await;
        }
        // The batch stays open while it waits for a connection.
        let statements: Statements<Sending, _> = |_, connection, batch| {
            let mut batch = batch.0.lock();
            batch.is_open = false;
            let requests = batch.requests.clone();
            Box::pin(async move { reads::get_versions(connection, &requests).await })
        };
        let found = self.with_retries(Access::Read, &batch, statements).await;
        let callers = batch.take_callers();
        let found = found.unwrap_or_else(|error| callers.iter().map(|_| Err(error.clone())).collect());
        for (caller, found) in callers.into_iter().zip(found) {
            drop(caller.send(found));
        }
    }
}
