//! Helpers for background work: a loop that runs until shutdown, and tasks that end with their owner.

use std::future::Future;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::catalog_port::PortResult;

/// The delays between a worker's rounds.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Pauses {
    /// After a round that found more work.
    pub(crate) busy: Duration,
    /// After a round that found no more work or failed.
    pub(crate) idle: Duration,
}

/// Runs rounds until shutdown. A round returns whether more work is ready. `waits` is logged when a round fails.
pub(crate) async fn run_rounds<Round>(
    mut shutdown: watch::Receiver<bool>,
    pauses: Pauses,
    waits: &str,
    mut round: impl FnMut() -> Round,
) where
    Round: Future<Output = PortResult<bool>>,
{
    loop {
        let pause = match round().await {
            Ok(true) => pauses.busy,
            Ok(false) => pauses.idle,
            Err(error) => {
                tracing::warn!(%error, "{waits}");
                pauses.idle
            }
        };
        tokio::select! {
            biased;
            _ = shutdown.wait_for(|stop| *stop) => return,
            () = tokio::time::sleep(pause) => {}
        }
    }
}

/// The shutdown signal for a worker with long rounds. The worker finishes its current operation and starts no other.
#[derive(Debug, Default)]
pub(crate) struct Stop(Mutex<Option<watch::Receiver<bool>>>);

impl Stop {
    /// Connects the shutdown channel.
    pub(crate) fn watch(&self, shutdown: watch::Receiver<bool>) {
        *self.0.lock() = Some(shutdown);
    }

    pub(crate) fn is_set(&self) -> bool {
        self.0.lock().as_ref().is_some_and(|stop| *stop.borrow() || stop.has_changed().is_err())
    }

    /// Sleeps for this duration, or until shutdown.
    pub(crate) async fn sleep(&self, pause: Duration) {
        let stop = self.0.lock().clone();
        let stopped = async {
            match stop {
                Some(mut stop) => drop(stop.wait_for(|stop| *stop).await),
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            () = stopped => {}
            () = tokio::time::sleep(pause) => {}
        }
    }
}

/// Tasks that are aborted together. After [`TaskGroup::abort`] no task starts, so destructors cannot start more work. The
/// simulation uses this to model a crash.
#[derive(Debug, Default)]
pub struct TaskGroup {
    tasks: Mutex<Option<JoinSet<()>>>,
}

impl TaskGroup {
    /// Creates an empty group.
    #[must_use]
    pub fn new() -> Self {
        Self { tasks: Mutex::new(Some(JoinSet::new())) }
    }

    /// Spawns a task. After an abort, the future is dropped instead.
    pub fn spawn(&self, future: impl Future<Output = ()> + Send + 'static) {
        // Drop the future outside the lock, because its destructor may call this function.
        let mut unstarted = Some(future);
        if let Some(tasks) = self.tasks.lock().as_mut() {
            while tasks.try_join_next().is_some() {}
            if let Some(future) = unstarted.take() {
                tasks.spawn(future);
            }
        }
    }

    /// The number of running tasks.
    #[must_use]
    pub fn len(&self) -> usize {
        self.tasks.lock().as_mut().map_or(0, |tasks| {
            while tasks.try_join_next().is_some() {}
            tasks.len()
        })
    }

    /// Whether no task is running.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Cancels all tasks at their next await point and prevents new ones.
    pub fn abort(&self) {
        let tasks = self.tasks.lock().take();
        drop(tasks);
    }
}
