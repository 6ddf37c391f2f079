//! Chooses the thread on which a query runs. Point reads run on the async runtime. Scans run on blocking threads, and their
//! concurrency is limited.
//!
//! Rows in use are usually cached, so switching threads would cost as much as a point read. But any read may hit a hung disk and
//! hold its thread indefinitely. A point read is therefore a separate task that the caller can abandon ([`PointReadPool`]). Point
//! reads never occupy the runtime's last thread; a read that would need it runs on a blocking thread.
//!
//! [`MonitoredSnapshot`] distinguishes a failure of a zone's key-value store from an error in the rows. After a failure, the
//! query is retried in another zone.
//!
//! A scan that waits for a permit holds no snapshot, lock or thread, and it does not start if its caller has gone. A running scan
//! is bounded by its page size. If it stops making progress, it is abandoned and the page is read from another zone.

use std::cell::RefCell;
use std::ops::Bound;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use cairn_disk::Executor;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::permits::{PendingRead, PermitsByStore, Progress, ReadSettings, StorePermits};
use crate::embedded::keyvalue::{KeyValue, KeyValueError, Snapshot, Table};
use crate::state::reader::{RowIterator, StateReader};
use crate::{CatalogError, CatalogResult};

/// The blocking threads of [`PointReadPool::for_background`] in one zone.
const BACKGROUND_READS_MAX: usize = 4;

/// A snapshot that remembers whether its key-value store failed. An error in a row's contents does not count, because it is the
/// same in every zone.
pub(super) struct MonitoredSnapshot {
    snapshot: Box<dyn Snapshot>,
    progress: Arc<Progress>,
    failed: RefCell<Option<Unreadable>>,
}

/// Why a key-value store could not be read.
#[derive(Debug, Clone)]
pub struct Unreadable {
    /// Whether the data is corrupt. Otherwise the failure may be transient.
    pub is_corrupt: bool,
    /// The error message, without file names.
    pub detail: String,
}

impl From<Unreadable> for KeyValueError {
    fn from(Unreadable { is_corrupt, detail }: Unreadable) -> Self {
        if is_corrupt { Self::Corrupt { file: PathBuf::from("the checkpoint"), detail } } else { Self::Stalled { detail } }
    }
}

impl MonitoredSnapshot {
    /// Each row that is read counts as a step of `progress`.
    pub(super) fn new(snapshot: Box<dyn Snapshot>, progress: Arc<Progress>) -> Self {
        Self { snapshot, progress, failed: RefCell::default() }
    }

    /// The store's first failure, if any.
    pub(super) fn failure(&self) -> Option<Unreadable> {
        self.failed.borrow().clone()
    }

    fn record_failure(&self, error: KeyValueError) -> CatalogError {
        let is_corrupt = matches!(error, KeyValueError::Corrupt { .. });
        // The conversion drops file names, because the message may reach clients.
        let error = CatalogError::from(error);
        self.failed.borrow_mut().get_or_insert_with(|| Unreadable { is_corrupt, detail: error.to_string() });
        error
    }
}

impl StateReader for MonitoredSnapshot {
    fn get(&self, table: Table, key: &[u8]) -> CatalogResult<Option<Bytes>> {
        self.progress.step();
        Snapshot::get(self.snapshot.as_ref(), table, key).map_err(|error| self.record_failure(error))
    }

    fn range(&self, table: Table, from: Bound<&[u8]>, to: Bound<&[u8]>) -> RowIterator<'_> {
        self.progress.step();
        let rows = Snapshot::range(self.snapshot.as_ref(), table, from, to);
        Box::new(rows.inspect(|_| self.progress.step()).map(|row| row.map_err(|error| self.record_failure(error))))
    }

    fn skip_to(&self, table: Table, from: &[u8], to: Bound<&[u8]>) -> RowIterator<'_> {
        self.progress.step();
        let rows = Snapshot::skip_to(self.snapshot.as_ref(), table, from, to);
        Box::new(rows.inspect(|_| self.progress.step()).map(|row| row.map_err(|error| self.record_failure(error))))
    }
}

/// Runs point reads.
pub(super) struct PointReadPool {
    executor: Arc<dyn Executor>,
    settings: ReadSettings,
    /// Permits for the runtime's worker threads, all but one.
    threads: Arc<Semaphore>,
    permits: PermitsByStore,
}

impl PointReadPool {
    /// Uses the current Tokio runtime.
    pub(super) fn new(executor: Arc<dyn Executor>, settings: ReadSettings) -> Self {
        let threads = tokio::runtime::Handle::current().metrics().num_workers().saturating_sub(1);
        Self {
            executor,
            settings,
            threads: Arc::new(Semaphore::new(threads)),
            permits: PermitsByStore::new(settings.blocking_reads_max),
        }
    }

    /// A pool with few blocking threads, for jobs that read every row in every zone.
    pub(super) fn for_background(&self) -> Self {
        let permits = PermitsByStore::new(BACKGROUND_READS_MAX);
        Self { executor: self.executor.clone(), settings: self.settings, threads: self.threads.clone(), permits }
    }

    /// Starts a read of `state`. Dropping the result abandons a running read and cancels one that still waits for a permit.
    pub(super) fn start<T: Send + 'static>(
        &self,
        state: &Arc<dyn KeyValue>,
        progress: Arc<Progress>,
        read: impl FnOnce() -> T + Send + 'static,
    ) -> PendingRead<T> {
        let executor = self.executor.clone();
        let permits = self.permits.of(state);
        let (reading, mut task) = PendingRead::new(progress, permits.clone(), self.settings.hangs_after);
        if self.threads.available_permits() == 0 {
            // All worker threads are in use, or there are none to spare (in a simulation).
            if let Ok(permit) = permits.free.clone().try_acquire_owned() {
                executor.spawn_blocking(Box::pin(async move { task.run_blocking(read, permit) }));
                return reading;
            }
        }
        let threads = self.threads.clone();
        cairn_jobs::spawn_bounded(async move {
            if let Ok(thread) = threads.try_acquire_owned() {
                return task.run(read, thread);
            }
            let permit = tokio::select! {
                biased;
                permit = permits.free.clone().acquire_owned() => permit,
                () = task.cancelled() => return,
            };
            if let Ok(permit) = permit {
                executor.spawn_blocking(Box::pin(async move { task.run_blocking(read, permit) }));
            }
        });
        reading
    }
}

/// Runs scans.
pub(super) struct ScanPool {
    executor: Arc<dyn Executor>,
    settings: ReadSettings,
    permits: PermitsByStore,
}

impl ScanPool {
    pub(super) fn new(executor: Arc<dyn Executor>, settings: ReadSettings) -> Self {
        Self { executor, settings, permits: PermitsByStore::new(settings.scans_max) }
    }

    /// The scan permits of this state, which are granted in FIFO order.
    pub(super) fn permits(&self, state: &Arc<dyn KeyValue>) -> Arc<StorePermits> {
        self.permits.of(state)
    }

    /// Starts a scan on a blocking thread. The permit is released when the scan ends.
    pub(super) fn start<T: Send + 'static>(
        &self,
        permits: Arc<StorePermits>,
        permit: OwnedSemaphorePermit,
        progress: Arc<Progress>,
        scan: impl FnOnce() -> T + Send + 'static,
    ) -> PendingRead<T> {
        let (reading, task) = PendingRead::new(progress, permits, self.settings.hangs_after);
        self.executor.spawn_blocking(Box::pin(async move { task.run(scan, permit) }));
        reading
    }
}
