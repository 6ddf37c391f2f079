//! Permits for blocking reads of each zone's key-value store, and the detection of hung reads.
//!
//! A read of a hung disk keeps its thread and its permit indefinitely, even after its caller has gone. Each store has its own
//! permits. Hung reads in one zone therefore do not delay reads of another, and repeated failovers never hold more threads than
//! all stores have permits.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::Instant;
use tokio::time::error::Elapsed;

use crate::embedded::cpu_monitor::CpuMonitor;
use crate::embedded::keyvalue::KeyValue;
use crate::{CatalogError, CatalogResult};

/// Limits on reads of the zones' key-value stores. A value outside its range is clamped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReadSettings {
    /// A read that neither progresses nor uses CPU for this long is hung, and reads fail over to another zone. The range is 10 ms
    /// to 1 min. The default is 1 s, which is also how long the log waits for a zone's store.
    pub hangs_after: Duration,
    /// The maximum number of concurrent scans (listings) in one zone's store, from 1 to 32; default 16. Each scan occupies a
    /// thread. More scans than the disks and cores can serve only delay the release of files and memory.
    pub scans_max: usize,
    /// The maximum number of concurrent point reads on blocking threads in one zone's store, from 1 to 64; default 32.
    pub blocking_reads_max: usize,
}

impl Default for ReadSettings {
    fn default() -> Self {
        Self { hangs_after: Duration::from_secs(1), scans_max: 16, blocking_reads_max: 32 }
    }
}

impl ReadSettings {
    /// The lower limit of [`ReadSettings::hangs_after`].
    pub const HANGS_AFTER_MIN: Duration = Duration::from_millis(10);
    /// The upper limit of [`ReadSettings::hangs_after`].
    pub const HANGS_AFTER_MAX: Duration = Duration::from_secs(60);
    /// The upper limit of [`ReadSettings::scans_max`]. The permits of three stores and the zones' own reads together stay below
    /// the runtime's 512 blocking threads.
    pub const SCANS_MAX: usize = 32;
    /// The upper limit of [`ReadSettings::blocking_reads_max`].
    pub const BLOCKING_READS_MAX: usize = 64;

    /// Clamps each setting to its range.
    pub(super) fn clamped(self) -> Self {
        Self {
            hangs_after: self.hangs_after.clamp(Self::HANGS_AFTER_MIN, Self::HANGS_AFTER_MAX),
            scans_max: self.scans_max.clamp(1, Self::SCANS_MAX),
            blocking_reads_max: self.blocking_reads_max.clamp(1, Self::BLOCKING_READS_MAX),
        }
    }

    /// How often a pending read is checked for a hang.
    pub(super) fn check_interval(&self) -> Duration {
        self.hangs_after / 5
    }
}

/// The permits of one store.
pub(super) struct StorePermits {
    pub(super) free: Arc<Semaphore>,
    /// Incremented whenever a read ends or is found busy.
    activity: AtomicU64,
}

/// A store and its permits. The entry is removed after the store is dropped.
type StoreEntry = (Weak<dyn KeyValue>, Arc<StorePermits>);

/// A fixed number of permits for each store.
pub(super) struct PermitsByStore {
    count: usize,
    stores: Mutex<Vec<StoreEntry>>,
}

impl PermitsByStore {
    pub(super) fn new(count: usize) -> Self {
        Self { count, stores: Mutex::default() }
    }

    pub(super) fn of(&self, state: &Arc<dyn KeyValue>) -> Arc<StorePermits> {
        let mut stores = self.stores.lock();
        // A hung read keeps its store alive, so its permit stays counted.
        stores.retain(|(store, _)| store.strong_count() > 0);
        let address = Arc::as_ptr(state).addr();
        if let Some((_, permits)) = stores.iter().find(|(store, _)| store.as_ptr().addr() == address) {
            return permits.clone();
        }
        let permits = Arc::new(StorePermits { free: Arc::new(Semaphore::new(self.count)), activity: AtomicU64::new(0) });
        stores.push((Arc::downgrade(state), permits.clone()));
        permits
    }
}

/// The progress of one read.
#[derive(Default)]
pub(super) struct Progress {
    started: OnceLock<(Instant, CpuMonitor)>,
    steps: AtomicU64,
}

impl Progress {
    /// Counts one row.
    pub(super) fn step(&self) {
        self.steps.fetch_add(1, Ordering::Relaxed);
    }
}

/// A read that is running or waiting for a permit.
pub(super) struct PendingRead<T> {
    response: oneshot::Receiver<T>,
    detector: HangDetector,
}

/// A counter that changes whenever there is progress.
#[derive(Clone, Copy, PartialEq, Eq)]
struct ProgressMark {
    has_started: bool,
    /// The read's own steps once it has started, and before that the activity of the permit holders.
    count: u64,
}

/// Detects a lack of progress.
pub(super) struct HangDetector {
    progress: Option<Arc<Progress>>,
    permits: Arc<StorePermits>,
    hangs_after: Duration,
    /// The last observed progress, and when it was observed.
    seen: Option<(ProgressMark, Instant)>,
    cpu: Option<CpuMonitor>,
}

impl HangDetector {
    /// Observes one read. Without `progress`, it observes the reads that hold the permits.
    pub(super) fn new(progress: Option<Arc<Progress>>, permits: Arc<StorePermits>, hangs_after: Duration) -> Self {
        Self { progress, permits, hangs_after, seen: None, cpu: None }
    }

    /// Whether the read has made no progress for too long. While it waits for a permit: whether none of the permit holders has
    /// ended or been busy for that long.
    pub(super) fn hangs(&mut self) -> bool {
        let (mark, began) = self.observe();
        let Some((last_mark, last_seen)) = self.seen else {
            // The first check covers the whole time since the read started.
            self.seen = Some((mark, began));
            return began.elapsed() >= self.hangs_after && mark.count == 0;
        };
        if mark == last_mark {
            return last_seen.elapsed() >= self.hangs_after;
        }
        self.seen = Some((mark, Instant::now()));
        false
    }

    /// Returns the progress so far, and when the read started. Use of CPU time counts as progress. For a read that has not
    /// started, the returned time is the current time.
    fn observe(&mut self) -> (ProgressMark, Instant) {
        if let Some(progress) = &self.progress
            && let Some(&(started, cpu)) = progress.started.get()
        {
            if self.cpu.get_or_insert(cpu).is_busy(started.elapsed(), self.hangs_after) {
                progress.step();
                self.permits.activity.fetch_add(1, Ordering::Relaxed);
            }
            return (ProgressMark { has_started: true, count: progress.steps.load(Ordering::Relaxed) }, started);
        }
        (ProgressMark { has_started: false, count: self.permits.activity.load(Ordering::Relaxed) }, Instant::now())
    }
}

impl<T> PendingRead<T> {
    pub(super) fn new(progress: Arc<Progress>, permits: Arc<StorePermits>, hangs_after: Duration) -> (Self, ReadTask<T>) {
        let (reply, response) = oneshot::channel();
        let task = ReadTask { reply, progress: progress.clone(), permits: permits.clone() };
        (Self { response, detector: HangDetector::new(Some(progress), permits, hangs_after) }, task)
    }

    /// Waits for the result. The outer error is a timeout.
    pub(super) async fn wait(&mut self, limit: Duration) -> Result<CatalogResult<T>, Elapsed> {
        let response = tokio::time::timeout(limit, &mut self.response).await?;
        // The sender is dropped if the read panicked or the process is exiting.
        Ok(response.map_err(|_| CatalogError::Unavailable("a catalog read was aborted".to_owned())))
    }

    /// See [`HangDetector::hangs`].
    pub(super) fn hangs(&mut self) -> bool {
        self.detector.hangs()
    }
}

/// The executing side of a [`PendingRead`].
pub(super) struct ReadTask<T> {
    reply: oneshot::Sender<T>,
    progress: Arc<Progress>,
    permits: Arc<StorePermits>,
}

impl<T> ReadTask<T> {
    /// Returns when the caller has stopped waiting.
    pub(super) async fn cancelled(&mut self) {
        self.reply.closed().await;
    }

    /// Runs the read, which may block, and then releases the permit. The read is skipped if the caller has already gone.
    pub(super) fn run(self, read: impl FnOnce() -> T, permit: OwnedSemaphorePermit) {
        self.respond(read, Some(permit));
    }

    /// Like [`ReadTask::run`], but keeps the permit until the response is sent. The woken caller often preempts this thread. If
    /// the permit were already free, the caller's next read would start another blocking thread.
    pub(super) fn run_blocking(self, read: impl FnOnce() -> T, _permit: OwnedSemaphorePermit) {
        self.respond(read, None);
    }

    fn respond(self, read: impl FnOnce() -> T, permit: Option<OwnedSemaphorePermit>) {
        if !self.reply.is_closed() {
            self.progress.started.get_or_init(|| (Instant::now(), CpuMonitor::of_this_thread()));
            let response = read();
            self.permits.activity.fetch_add(1, Ordering::Relaxed);
            drop(permit);
            let _ = self.reply.send(response);
        }
    }
}
