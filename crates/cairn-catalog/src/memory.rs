//! A backend that keeps its rows in memory, for tests.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use cairn_disk::Clock;
use cairn_types::{CatalogTime, Now, StoreFormat, WallTime};
use parking_lot::Mutex;

use crate::embedded::keyvalue::model::Model;
use crate::embedded::keyvalue::{KeyValue, Position, Snapshot};
use crate::state::{Command, Outcome, Overlay, Query, QueryResult, StateReader, Transaction, Write, run_query, sequence};
use crate::{Backend, Catalog, CatalogFuture, CatalogResult, Fence, Limits, SharedRequester};

/// A catalog in memory, without a log, for tests. Nothing survives the process.
pub type InMemoryCatalog = Catalog<MemoryMachine>;

/// The backend of [`InMemoryCatalog`].
pub struct MemoryMachine {
    limits: Limits,
    clock: Arc<dyn Clock>,
    lag: usize,
    /// How far catalog time is ahead of the wall clock.
    ahead_ms: AtomicU64,
    state: Mutex<MemoryState>,
}

#[derive(Default)]
struct MemoryState {
    store: Model,
    overlay: Overlay,
    waiting: VecDeque<(u64, Vec<Write>)>,
    last_batch: u64,
    fence: Option<StoreFormat>,
}

/// The number of batches after which the model persists, which frees its record of unpersisted writes.
const PERSIST_EVERY: u64 = 1024;

impl InMemoryCatalog {
    /// An empty catalog. Catalog time follows the clock's wall time.
    #[must_use]
    pub fn in_memory(limits: Limits, clock: Arc<dyn Clock>) -> Self {
        Self::in_memory_with_lag(limits, clock, 0)
    }

    /// Like [`InMemoryCatalog::in_memory`], but the writes of the last `lag` commands always stay in the overlay, as they do
    /// behind a log.
    #[must_use]
    pub fn in_memory_with_lag(limits: Limits, clock: Arc<dyn Clock>, lag: usize) -> Self {
        Self::new(MemoryMachine { limits, clock, lag, ahead_ms: AtomicU64::new(0), state: Mutex::default() })
    }
}

impl MemoryMachine {
    fn now(&self) -> Now {
        let milliseconds = self.clock.wall_time().0;
        Now { catalog: CatalogTime(milliseconds + self.ahead_ms.load(Ordering::Relaxed)), wall: WallTime(milliseconds) }
    }

    /// Applies all pending writes and returns a snapshot of the rows, for invariant checks.
    pub fn snapshot(&self) -> CatalogResult<Box<dyn Snapshot>> {
        let mut state = self.state.lock();
        state.apply_all_but(0)?;
        Ok(state.store.snapshot())
    }
}

impl MemoryState {
    fn apply_all_but(&mut self, lag: usize) -> CatalogResult<()> {
        while self.waiting.len() > lag
            && let Some((batch, writes)) = self.waiting.pop_front()
        {
            self.store.apply(&writes, Position { index: batch, epoch: 1, checksum: 0 })?;
            self.overlay.applied(batch);
            if batch.is_multiple_of(PERSIST_EVERY) {
                self.store.persist()?;
            }
        }
        Ok(())
    }

    fn submit(
        &mut self,
        limits: &Limits,
        now: Now,
        lag: usize,
        command: Command,
        requester: SharedRequester,
    ) -> CatalogResult<Outcome> {
        let snapshot = self.store.snapshot();
        let sequenced = sequence(&snapshot, &self.overlay, limits, now, command, requester);
        drop(snapshot);
        if !sequenced.writes.is_empty() {
            self.last_batch += 1;
            self.overlay.absorb(self.last_batch, &sequenced.writes);
            self.waiting.push_back((self.last_batch, sequenced.writes));
            self.apply_all_but(lag)?;
        }
        sequenced.result
    }
}

impl Backend for MemoryMachine {
    fn limits(&self) -> &Limits {
        &self.limits
    }

    fn submit(&self, command: Command, requester: SharedRequester) -> CatalogFuture<'_, Outcome> {
        Box::pin(async move { self.state.lock().submit(&self.limits, self.now(), self.lag, command, requester) })
    }

    fn advance_time(&self, time: CatalogTime) -> CatalogFuture<'_, ()> {
        self.ahead_ms.fetch_max(time.0.saturating_sub(self.now().wall.0), Ordering::Relaxed);
        Box::pin(std::future::ready(Ok(())))
    }

    fn fence(&self) -> CatalogFuture<'_, Fence> {
        Box::pin(async move {
            Ok(Fence { oldest_allowed: self.state.lock().fence.unwrap_or(StoreFormat::V1), has_older_gateways: false })
        })
    }

    fn raise_fence(&self, format: StoreFormat) -> CatalogFuture<'_, ()> {
        let mut state = self.state.lock();
        state.fence = Some(state.fence.map_or(format, |fence| fence.max(format)));
        Box::pin(std::future::ready(Ok(())))
    }

    fn query(&self, query: Query) -> CatalogFuture<'_, QueryResult> {
        Box::pin(async move {
            let state = self.state.lock();
            let snapshot = state.store.snapshot();
            let now = self.now();
            // A read-only transaction also sees the writes in the overlay.
            let view = Transaction::new(&snapshot, &state.overlay, &self.limits, now)?;
            let reader: &dyn StateReader = &view;
            run_query(reader, &self.limits, now.catalog, query)
        })
    }
}
