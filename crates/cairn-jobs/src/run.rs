//! Work that an administrator starts and that has an end, such as a backup.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::catch_panic;

/// How a run ended. Audits store it in the catalog, so the variants keep their names.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RunEnd {
    /// It did all its work.
    Done,
    /// An administrator stopped it.
    Stopped,
    /// It failed or panicked, with this cause.
    Failed(String),
}

/// The stop signal and the state of one run on this gateway.
pub struct Run {
    name: &'static str,
    started: Instant,
    stop: watch::Sender<bool>,
    end: watch::Sender<Option<(RunEnd, Instant)>>,
}

/// Records the end of a run, even if its task is dropped.
struct Ending {
    name: &'static str,
    sender: watch::Sender<Option<(RunEnd, Instant)>>,
    end: RunEnd,
}

impl Drop for Ending {
    fn drop(&mut self) {
        match &self.end {
            RunEnd::Done => tracing::info!("{} finished", self.name),
            RunEnd::Stopped => tracing::info!("{} stopped", self.name),
            RunEnd::Failed(error) => tracing::error!(error, "{} failed", self.name),
        }
        self.sender.send_replace(Some((self.end.clone(), Instant::now())));
    }
}

impl Run {
    /// Creates a run, which the log calls `name`.
    pub fn new(name: &'static str) -> Self {
        Self { name, started: Instant::now(), stop: watch::Sender::default(), end: watch::Sender::default() }
    }

    /// Returns the task that does `work` and ends the run. The run fails if the task panics, is cancelled or never starts.
    pub fn task<F: Future<Output = Result<RunEnd, String>>>(&self, work: F) -> impl Future<Output = ()> + use<F> {
        let end = RunEnd::Failed("its task was cancelled or could not start; see the gateway's log".to_owned());
        let mut ending = Ending { name: self.name, sender: self.end.clone(), end };
        let work = Box::pin(work);
        async move {
            ending.end = catch_panic(work).await.flatten().unwrap_or_else(RunEnd::Failed);
            drop(ending);
        }
    }

    /// Asks the work to stop.
    pub fn stop(&self) {
        self.stop.send_replace(true);
    }

    /// Becomes true when the work should stop.
    pub fn stop_signal(&self) -> watch::Receiver<bool> {
        self.stop.subscribe()
    }

    /// How the run ended; `None` while it runs.
    pub fn end(&self) -> Option<RunEnd> {
        self.end.borrow().as_ref().map(|(end, _)| end.clone())
    }

    /// Like [`Run::end`], but first waits for the end for at most this long.
    pub async fn wait(&self, at_most: Duration) -> Option<RunEnd> {
        let _ = tokio::time::timeout(at_most, self.end.subscribe().wait_for(Option::is_some)).await;
        self.end()
    }

    /// The time from the start to the end, or to now.
    pub fn duration(&self) -> Duration {
        self.end.borrow().as_ref().map_or_else(Instant::now, |(_, ended)| *ended) - self.started
    }
}
