//! The worker that applies committed batches from one zone's log to its key-value store, and checkpoints the store.
//!
//! Only committed batches reach the store (L4). In the zone that serves reads, the sequencer applies each batch before it
//! acknowledges it (R1), and this worker only checkpoints. The other zones apply many batches at a time.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cairn_disk::preallocation::STEPS;
use cairn_mutation::{Rule, holds};
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc};

use super::ended::Ended;
use super::spares::Spares;
use super::worker::LogWorker;
use super::writes;
use crate::embedded::keyvalue::{KeyValue, KeyValueError, Write};

/// The commit position.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Committed {
    /// The last committed batch.
    pub index: u64,
    /// Bytes appended to the log by this process so far.
    pub appended_bytes: u64,
}

/// How often batches are applied, and when the store is checkpointed so that the log can be trimmed.
#[derive(Debug, Clone, Copy)]
pub struct ApplierSettings {
    /// How long a zone that serves no reads lets batches accumulate.
    pub gather: Duration,
    /// Bytes of log after which the store is persisted. On a disk that is short of space, a sixteenth of this applies.
    pub checkpoint_bytes: u64,
    /// Maximum bytes of log applied at once.
    pub apply_bytes: u64,
}

impl Default for ApplierSettings {
    fn default() -> Self {
        Self { gather: Duration::from_millis(300), checkpoint_bytes: 64 << 20, apply_bytes: 1 << 20 }
    }
}

enum Request {
    /// The sequencer takes over: apply everything up to `index`, then stop applying. The response repeats the number `request`.
    TakeOver { index: u64, request: u64 },
    /// Resume applying batches.
    Follow,
}

/// The latest value, with a notification for one waiter. A `watch` channel wakes its waiters in random order, which would make
/// the simulation nondeterministic.
#[derive(Default)]
pub(super) struct Latest<T> {
    value: Mutex<T>,
    changed: Notify,
}

impl<T: Copy> Latest<T> {
    pub(super) fn set(&self, value: T) {
        *self.value.lock() = value;
        self.changed.notify_one();
    }

    pub(super) fn get(&self) -> T {
        *self.value.lock()
    }
}

/// A handle to a zone's applier, which stops when the last handle is dropped.
#[derive(Clone)]
pub struct Applier {
    requests: mpsc::UnboundedSender<Request>,
    committed: Arc<Latest<Committed>>,
    progress: Arc<AtomicU64>,
}

/// A message from an applier.
pub(super) enum ApplierEvent {
    /// The response to a takeover request. The sequencer applies all further batches.
    TakenOver {
        /// The number of the request.
        request: u64,
        /// The last batch applied.
        applied: u64,
    },
    /// The store or the log failed, and the applier has stopped.
    Failed(Ended),
}

/// What an applier works on.
pub(super) struct Parts {
    pub state: Arc<dyn KeyValue>,
    pub log: LogWorker,
    pub spares: Arc<Spares>,
    pub trim_floor: Arc<AtomicU64>,
    /// A progress counter that all zones share. Every apply increments it.
    pub applying: Arc<AtomicU64>,
    /// The same counter for this zone alone.
    pub progress: Arc<AtomicU64>,
    pub settings: ApplierSettings,
}

impl Applier {
    /// Returns the handle and the future that runs the applier.
    pub(super) fn new(
        parts: Parts,
        notify: impl Fn(ApplierEvent) + Send + Sync + 'static,
    ) -> (Self, impl Future<Output = ()> + Send) {
        let (requests, receiver) = mpsc::unbounded_channel();
        let committed = Arc::new(Latest::default());
        let commits = committed.clone();
        let progress = parts.progress.clone();
        let running = async move {
            if let Err(reason) = run(parts, receiver, &commits, &notify).await {
                notify(ApplierEvent::Failed(reason));
            }
        };
        (Self { requests, committed, progress }, running)
    }

    /// Publishes the commit position.
    pub fn committed(&self, committed: Committed) {
        self.committed.set(committed);
    }

    /// A counter that increases while batches are being applied.
    pub fn progress(&self) -> u64 {
        self.progress.load(Ordering::Relaxed)
    }

    /// Asks the applier to apply everything up to `index` and then leave applying to the sequencer.
    pub fn take_over(&self, index: u64, request: u64) {
        // An applier that has stopped has already reported why.
        let _ = self.requests.send(Request::TakeOver { index, request });
    }

    /// Makes the applier apply batches again.
    pub fn follow(&self) {
        let _ = self.requests.send(Request::Follow);
        self.committed.changed.notify_one();
    }
}

async fn run(
    parts: Parts,
    mut requests: mpsc::UnboundedReceiver<Request>,
    commits: &Latest<Committed>,
    notify: &(impl Fn(ApplierEvent) + Send + Sync),
) -> Result<(), Ended> {
    // In the primary zone, which serves reads, the sequencer applies the batches.
    let mut is_primary = false;
    let mut persisted_at_bytes = None;
    loop {
        tokio::select! {
            biased;
            request = requests.recv() => match request {
                Some(request) => is_primary = handle(&parts, request, &requests, notify).await?,
                None => break,
            },
            () = commits.changed.notified() => {
                let committed = commits.get();
                if !is_primary {
                    apply_up_to(&parts, committed.index).await?;
                }
                let persisted_at = persisted_at_bytes.get_or_insert(committed.appended_bytes);
                let divisor = if parts.spares.is_short() { STEPS } else { 1 };
                if committed.appended_bytes - *persisted_at >= parts.settings.checkpoint_bytes / divisor {
                    *persisted_at = committed.appended_bytes;
                    checkpoint(&parts)?;
                }
                if !is_primary {
                    // Let batches accumulate, unless a takeover request arrives.
                    tokio::select! {
                        biased;
                        request = requests.recv() => match request {
                            Some(request) => is_primary = handle(&parts, request, &requests, notify).await?,
                            None => break,
                        },
                        () = tokio::time::sleep(parts.settings.gather) => {}
                    }
                }
            }
        }
    }
    // Persist on shutdown or after a log failure, so that these batches need not be applied again.
    parts.state.persist().map(|_| ()).map_err(|error| Ended::by(&error))
}

/// Handles a request. Returns whether the sequencer applies from now on.
async fn handle(
    parts: &Parts,
    request: Request,
    requests: &mpsc::UnboundedReceiver<Request>,
    notify: &(impl Fn(ApplierEvent) + Send + Sync),
) -> Result<bool, Ended> {
    let Request::TakeOver { index, request } = request else { return Ok(false) };
    // A queued request supersedes this one.
    if requests.is_empty() {
        take_over(parts, index, requests).await?;
        notify(ApplierEvent::TakenOver { request, applied: applied_index(parts) });
    }
    Ok(true)
}

fn applied_index(parts: &Parts) -> u64 {
    parts.state.applied().map_or(0, |applied| applied.index)
}

/// Persists the store and trims the part of the log that it covers.
fn checkpoint(parts: &Parts) -> Result<(), Ended> {
    let persisted = parts.state.persist().map_err(|error| Ended::by(&error))?;
    let index = persisted.map_or(0, |applied| applied.index).min(parts.trim_floor.load(Ordering::Acquire));
    parts.log.trim(index).map_err(|error| Ended::Offline(error.to_string()))
}

/// Waits until the zone's log reaches `index` and applies it. Returns early if another request arrives.
async fn take_over(parts: &Parts, index: u64, requests: &mpsc::UnboundedReceiver<Request>) -> Result<(), Ended> {
    const POLL_INTERVAL: Duration = Duration::from_millis(5);
    while !apply_up_to(parts, index).await? {
        if requests.is_closed() {
            return Err(Ended::Offline("the zone was disconnected while its key-value store was catching up".to_owned()));
        }
        if !requests.is_empty() {
            break;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Applies batches from the zone's log up to the committed `index`. Returns false if the log ends before it.
async fn apply_up_to(parts: &Parts, index: u64) -> Result<bool, Ended> {
    let offline = |error: &dyn std::fmt::Display| Ended::Offline(error.to_string());
    loop {
        let applied = applied_index(parts);
        if applied >= index {
            return Ok(true);
        }
        let batches = parts.log.read(applied + 1, parts.settings.apply_bytes).await.map_err(|error| offline(&error))?;
        let mut gathered: Vec<Write> = Vec::new();
        let mut last = None;
        for batch in batches.iter().filter(|batch| batch.position.index <= index || !holds(Rule::L4)) {
            gathered.extend(writes::decode(batch.payload()).map_err(|error| offline(&error))?);
            last = Some(batch.position);
        }
        let Some(position) = last else { return Ok(false) };
        match parts.state.apply(&gathered, position) {
            // A late call from the sequencer has applied some of these batches in the meantime.
            Err(KeyValueError::OutOfOrder { .. }) if applied_index(parts) > applied => {}
            result => result.map_err(|error| Ended::by(&error))?,
        }
        parts.applying.fetch_add(1, Ordering::Relaxed);
        parts.progress.fetch_add(1, Ordering::Relaxed);
    }
}
