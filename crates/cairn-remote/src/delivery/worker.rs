//! Empties one queue: delivers a page of changes, deletes those that arrived, and repeats (N2).

use std::sync::Arc;
use std::time::Duration;

use cairn_catalog::{QueuePage, QueueUpdate, UpdateQueue};
use cairn_store::Store;
use cairn_store::jobs::Context;
use cairn_types::records::{Purpose, QueueRecord};
use cairn_types::{Backoff, BucketId};
use parking_lot::Mutex;

use super::backlog::Backlogs;
use super::counters;
use crate::{RemoteError, RemoteResult, Remotes};

/// The most changes that one step reads.
pub const PAGE: u32 = 500;
/// The delay before the result of a delivery is committed again.
pub const COMMIT_RETRY_DELAY: Duration = Duration::from_secs(1);
/// The delay after a step that failed.
const BACKOFF: Backoff = Backoff { min: Duration::from_millis(200), max: Duration::from_secs(10) };

#[derive(Clone)]
pub struct Worker {
    pub remotes: Arc<Remotes>,
    /// The store of the queue's database.
    pub store: Arc<Store>,
    pub context: Arc<Context>,
    pub backlogs: Arc<Backlogs>,
    pub region: Arc<str>,
    pub queue: u64,
}

/// What became of a page of changes.
#[derive(Default)]
pub struct Delivered {
    /// The sequence numbers of those that arrived.
    pub sequences: Vec<u64>,
    /// Why the others did not.
    pub error: Option<RemoteError>,
}

impl Delivered {
    pub fn and(mut self, other: Self) -> Self {
        self.sequences.extend(other.sequences);
        Self { error: self.error.or(other.error), ..self }
    }
}

impl Worker {
    /// Runs until the queue has no work.
    pub async fn run(self) {
        let error = Mutex::new(None);
        let deliver = async {
            let mut delay = Duration::ZERO;
            loop {
                match self.step(&mut delay).await {
                    Ok(false) => return,
                    Ok(true) => *error.lock() = None,
                    Err(cause) => {
                        let text = cause.to_string();
                        if error.lock().replace(text.clone()).is_none() {
                            tracing::warn!(queue = self.queue, error = text, "cannot deliver changes; retrying");
                        }
                        delay = BACKOFF.after(delay).max(BACKOFF.min);
                        tokio::time::sleep(delay).await;
                    }
                }
            }
        };
        tokio::select! {
            () = deliver => {}
            () = self.watch_backlog(&error) => {}
        }
    }

    /// Returns whether more work may follow. Progress resets `delay`, even if a part of the page fails.
    async fn step(&self, delay: &mut Duration) -> RemoteResult<bool> {
        let QueuePage { queue, changes } = self.store.changes(self.queue, 0, PAGE).await?;
        let Some(queue) = queue else { return Ok(false) };
        if changes.is_empty() && (queue.is_closed || !queue.state.needs_comparison()) {
            if queue.is_closed {
                self.update(queue.bucket, Vec::new(), Some(QueueUpdate::Delete)).await;
            } else if queue.state.backlog > 0 || queue.state.error.is_some() {
                self.update(queue.bucket, Vec::new(), Some(QueueUpdate::Report(0, None))).await;
            }
            return Ok(false);
        }
        let mut replication = None;
        let Delivered { sequences, error } = match &queue.purpose {
            _ if self.is_abandoned(&queue).await => {
                self.update(queue.bucket, changes.iter().map(|change| change.sequence).collect(), None).await;
                return Ok(true);
            }
            Purpose::Notifications(rules) => self.notify(&queue, rules, &changes).await?,
            _ => replication.insert(self.replication(&queue).await?).deliver(&changes).await,
        };
        if !sequences.is_empty() {
            *delay = Duration::ZERO;
            self.context.advance(counters::DELIVERED, sequences.len() as u64);
            self.update(queue.bucket, sequences, None).await;
        }
        error.map_or(Ok(()), Err)?;
        if let Some(replication) = replication.filter(|_| queue.state.needs_comparison()) {
            replication.compare(&queue.state).await?;
            *delay = Duration::ZERO;
        }
        Ok(true)
    }

    /// Whether the configuration was removed, or both the bucket and the remote.
    async fn is_abandoned(&self, queue: &QueueRecord) -> bool {
        queue.purpose == Purpose::Discarded
            || (queue.is_closed && matches!(self.remotes.stored(&queue.remote).await, Err(RemoteError::NotFound(_))))
    }

    /// Retries until the catalog commits. A store that accepts no writes must not send the same page for ever.
    pub async fn update(&self, bucket: BucketId, remove: Vec<u64>, update: Option<QueueUpdate>) {
        let request = UpdateQueue { bucket, queue: self.queue, remove, update };
        while let Err(error) = self.store.update_queue(request.clone()).await {
            tracing::debug!(queue = self.queue, %error, "cannot update a queue of changes; retrying");
            tokio::time::sleep(COMMIT_RETRY_DELAY).await;
        }
    }
}
