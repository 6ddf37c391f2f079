//! Empties one queue. It reads the queue again and again, starts a task for each key that is due, and deletes the changes that
//! have arrived (N2). No task waits for another, so a slow or failing key holds up no other (N7).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use cairn_catalog::{Change, QueuePage, QueueUpdate, UpdateQueue};
use cairn_store::Store;
use cairn_store::jobs::Context;
use cairn_types::records::{Purpose, QueueRecord};
use cairn_types::{BucketId, ObjectKey, WallTime};
use futures::StreamExt as _;
use futures::channel::mpsc;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::attempts::{Attempts, BACKOFF, Stalled, Turn};
use super::backlog::Backlogs;
use super::counters;
use super::events::Notifier;
use super::replication::{ComparedPage, Comparison, Sender};
use super::search::later_events;
use crate::{RemoteError, RemoteResult, Remotes};

/// The most changes that one query reads.
pub const PAGE: u32 = 500;
/// The delay before the result of a delivery is committed again.
pub const COMMIT_RETRY_DELAY: Duration = Duration::from_secs(1);
/// The most keys of a replication queue that are being sent or have failed. Later keys wait for one of them.
const WINDOW_KEYS: usize = 2000;
/// The most pages of a queue that are read to find keys that are neither being sent nor failing.
pub const WINDOW_PAGES: usize = 20;
/// The most requests that one queue sends to a webhook at once.
const EVENT_SLOTS: usize = 32;
/// How long the result of a task can wait for the results of others.
const COMMIT_DELAY: Duration = Duration::from_millis(100);
/// While a busy queue keeps up, it is read only this often. Each round costs the catalog a query and a commit.
const ROUND_MIN: Duration = Duration::from_millis(100);

#[derive(Clone)]
pub struct Worker {
    pub remotes: Arc<Remotes>,
    /// The store of the queue's database.
    pub store: Arc<Store>,
    pub context: Arc<Context>,
    pub backlogs: Arc<Backlogs>,
    pub region: Arc<str>,
    pub queue: u64,
    /// When this gateway took the job over. Another one may have sent an earlier change.
    pub since: WallTime,
}

/// One attempt for one key.
pub struct Work {
    pub key: ObjectKey,
    /// In order.
    pub changes: Vec<Change>,
    pub turn: Turn,
    /// Whether a comparison has found a difference.
    pub is_compared: bool,
}

/// What became of a [`Work`].
pub struct Outcome {
    pub key: ObjectKey,
    /// The changes that need no other attempt.
    pub finished: Vec<u64>,
    /// Whether the remote accepted an event or an upload.
    pub is_accepted: bool,
    pub stalled: Option<Stalled>,
}

/// The result of a task.
enum Done {
    /// Attempts for some keys. `request` identifies the comparison that they served.
    Keys {
        started: Instant,
        request: Option<u64>,
        outcomes: Vec<Outcome>,
    },
    Probe {
        started: Instant,
        has_succeeded: bool,
    },
    /// One page of the comparison that serves `request`.
    Page {
        request: u64,
        page: RemoteResult<ComparedPage>,
    },
}

/// Why a key needs an attempt. The fields are those of [`Work`].
#[derive(Default)]
struct KeyReasons {
    changes: Vec<Change>,
    is_compared: bool,
}

struct Dispatcher<'a> {
    worker: &'a Worker,
    sender: &'a Sender<'a>,
    event_slots: &'a Semaphore,
    tasks: mpsc::UnboundedSender<BoxFuture<'a, Done>>,
    done: mpsc::UnboundedReceiver<Done>,
    task_count: usize,
    running: BTreeSet<ObjectKey>,
    is_probing: bool,
    attempts: Attempts,
    comparison: Option<Comparison>,
}

impl Worker {
    /// Runs until the queue has no work.
    pub async fn run(self) {
        let error = Mutex::new(None);
        let sender = Sender::new(&self);
        let event_slots = Semaphore::new(EVENT_SLOTS);
        let (tasks, started) = mpsc::unbounded();
        let (results, done) = mpsc::unbounded();
        let worker = &self;
        let sender = &sender;
        let event_slots = &event_slots;
        let running = BTreeSet::new();
        let attempts = Attempts::default();
        let mut dispatcher = Dispatcher {
            worker,
            sender,
            event_slots,
            tasks,
            done,
            task_count: 0,
            running,
            is_probing: false,
            attempts,
            comparison: None,
        };
        let run_tasks = async {
            let mut started = started;
            let mut running = futures::stream::FuturesUnordered::new();
            loop {
                tokio::select! {
                    biased;
                    Some(task) = started.next() => running.push(task),
                    Some(result) = running.next() => drop(results.unbounded_send(result)),
                    else => return,
                }
            }
        };
        let abandoned = tokio::select! {
            biased;
            abandoned = dispatcher.run(&error) => abandoned,
            () = run_tasks => None,
            () = self.watch_backlog(&error) => None,
        };
        if let Some(bucket) = abandoned {
            // The job starts another worker if this fails.
            let _ = self.discard(bucket).await.inspect_err(|error| tracing::debug!(%error, "cannot discard a queue"));
        }
    }

    /// Whether the configuration was removed, or both the bucket and the remote.
    async fn is_abandoned(&self, queue: &QueueRecord) -> bool {
        queue.purpose == Purpose::Discarded
            || (queue.is_closed && matches!(self.remotes.stored(&queue.remote).await, Err(RemoteError::NotFound(_))))
    }

    async fn discard(&self, bucket: BucketId) -> RemoteResult<()> {
        while self.drop_set_aside(bucket, PAGE).await? > 0 {}
        loop {
            let changes = self.store.changes(self.queue, 0, PAGE).await?.changes;
            let update = changes.is_empty().then_some(QueueUpdate::Delete);
            self.update(bucket, changes.iter().map(|change| change.sequence).collect(), update).await;
            if changes.is_empty() {
                return Ok(());
            }
        }
    }

    /// Retries until the catalog commits. A store that accepts no writes must not send the same page for ever.
    pub async fn update(&self, bucket: BucketId, remove: Vec<u64>, update: Option<QueueUpdate>) {
        let request = UpdateQueue { bucket, queue: self.queue, remove, update };
        while let Err(error) = self.store.update_queue(request.clone()).await {
            tracing::debug!(queue = self.queue, %error, "cannot update a queue of changes; retrying");
            tokio::time::sleep(COMMIT_RETRY_DELAY).await;
        }
    }

    /// Sets a change aside (N7).
    pub async fn reject(&self, bucket: BucketId, change: Change, cause: &RemoteError) -> RemoteResult<()> {
        let key = change.record.key.clone();
        let update = Some(QueueUpdate::Reject(Box::new(change), cause.to_string()));
        self.store.update_queue(UpdateQueue { bucket, queue: self.queue, remove: Vec::new(), update }).await?;
        tracing::warn!(queue = self.queue, key = key.as_str(), %cause, "set a rejected change aside");
        Ok(())
    }
}

impl<'a> Dispatcher<'a> {
    /// Returns when the queue has no work. Returns the bucket if its queue must be discarded.
    async fn run(&mut self, error: &Mutex<Option<String>>) -> Option<BucketId> {
        let mut delay = Duration::ZERO;
        loop {
            let stepped = match self.worker.store.changes(self.worker.queue, 0, PAGE).await {
                Ok(QueuePage { queue: None, .. }) => return None,
                Ok(QueuePage { queue: Some(queue), .. }) if self.worker.is_abandoned(&queue).await => return Some(queue.bucket),
                Ok(QueuePage { queue: Some(queue), changes, held }) => Box::pin(self.step(&queue, changes, &held)).await,
                Err(error) => Err(error.into()),
            };
            let cause = match &stepped {
                // The queue has no more work.
                Ok(false) => return None,
                Ok(true) => self.attempts.cause().or_else(|| self.comparison.as_ref()?.error.clone()),
                Err(cause) => Some(cause.to_string()),
            };
            let previous = std::mem::replace(&mut *error.lock(), cause.clone());
            if previous.is_none()
                && let Some(cause) = cause
            {
                tracing::warn!(queue = self.worker.queue, error = cause, "cannot deliver changes; retrying");
            }
            delay = if stepped.is_ok() { Duration::ZERO } else { BACKOFF.after(delay).max(BACKOFF.min) };
            if !delay.is_zero() {
                tokio::time::sleep(delay).await;
            }
        }
    }

    /// Handles one reading of the queue's first page. Returns whether more work may follow.
    async fn step(&mut self, queue: &QueueRecord, mut changes: Vec<Change>, held: &BTreeSet<u64>) -> RemoteResult<bool> {
        let worker = self.worker;
        let state = &queue.state;
        let bucket = queue.bucket;
        // Keep running while events are set aside. They count towards the backlog limit, which only a running worker applies.
        let limits_backlog = state.checks.set_aside > 0 && queue.purpose != Purpose::Replication;
        let has_work = !changes.is_empty() || self.task_count > 0 || state.needs_comparison();
        if !has_work && !limits_backlog {
            if queue.is_closed {
                worker.update(bucket, Vec::new(), Some(QueueUpdate::Delete)).await;
            } else if state.backlog > 0 || state.error.is_some() {
                worker.update(bucket, Vec::new(), Some(QueueUpdate::Report(0, None))).await;
            }
            return Ok(false);
        }
        let is_keeping_up = (2..PAGE as usize).contains(&changes.len());
        let next_round = if is_keeping_up { Some(Instant::now() + ROUND_MIN) } else { None };
        if !held.is_empty() {
            let held = changes.extract_if(.., |change| held.contains(&change.sequence)).collect();
            worker.update(bucket, Vec::new(), Some(QueueUpdate::Hold(held))).await;
        }
        let started = match &queue.purpose {
            Purpose::Notifications(_) => self.start_events(queue, changes).await,
            _ => self.start_replication(queue, changes).await,
        };
        let finished = self.collect(started.is_err() || !held.is_empty()).await;
        let sample = self.sender.first_sample(state);
        if !finished.is_empty() || sample.is_some() {
            worker.context.advance(counters::DELIVERED, finished.len() as u64);
            worker.update(bucket, finished, sample).await;
        }
        if let Some(progress) = self.comparison.as_mut().and_then(Comparison::checkpoint) {
            worker.update(bucket, Vec::new(), Some(progress)).await;
        }
        if let Some(time) = next_round {
            tokio::time::sleep_until(time).await;
        }
        started.map(|()| true)
    }

    fn start(&mut self, task: impl Future<Output = Done> + Send + 'a) {
        self.task_count += 1;
        let _ = self.tasks.unbounded_send(Box::pin(task));
    }

    /// Returns the work of the keys that are due, and counts them as running.
    fn due(&mut self, changes: Vec<Change>, now: Instant) -> Vec<Work> {
        let mut by_key: BTreeMap<ObjectKey, KeyReasons> = BTreeMap::new();
        for key in self.comparison.iter().flat_map(Comparison::keys) {
            by_key.entry(key.clone()).or_default().is_compared = true;
        }
        for change in changes {
            by_key.entry(change.record.key.clone()).or_default().changes.push(change);
        }
        self.attempts.retain(|key| by_key.contains_key(key));
        let trial = self.attempts.trial(now, |key| self.running.contains(key));
        let mut due = Vec::new();
        for (key, KeyReasons { changes, is_compared }) in by_key {
            if !self.running.contains(&key)
                && let Some(turn) = self.attempts.start(&key, now, trial.as_ref())
            {
                self.running.insert(key.clone());
                due.push(Work { key, changes, turn, is_compared });
            }
        }
        due.sort_by_key(|work| work.changes.first().map_or(u64::MAX, |change| change.sequence));
        due
    }

    /// Events come from the queue's first page, because only one snapshot shows every earlier event of a key (N2).
    async fn start_events(&mut self, queue: &QueueRecord, changes: Vec<Change>) -> RemoteResult<()> {
        if changes.is_empty() {
            self.attempts.retain(|_| false);
            return Ok(());
        }
        let notifier = Arc::new(Notifier::new(self.worker, queue).await?);
        let slots = self.event_slots;
        let now = Instant::now();
        self.attempts.doubts_probes = true;
        // If failing keys fill the page, the remote gets no other event that it could accept.
        let is_full = changes.len() == PAGE as usize && changes.iter().all(|change| self.attempts.is_failing(&change.record.key));
        let mut later = Vec::new();
        if is_full && self.attempts.start_search(now) {
            later = later_events(self.worker, |key| !self.running.contains(key) && !self.attempts.is_failing(key)).await?;
        }
        if !self.is_probing && self.attempts.start_probe(now) {
            let notifier = notifier.clone();
            self.is_probing = true;
            self.start(async move { Done::Probe { started: now, has_succeeded: notifier.probe().await } });
        }
        let mut due = self.due(changes, now);
        for change in later {
            self.running.insert(change.record.key.clone());
            due.push(Work { key: change.record.key.clone(), changes: vec![change], turn: Turn::Retry, is_compared: false });
        }
        for group in notifier.groups(due) {
            let notifier = notifier.clone();
            self.start(async move {
                let _slot = slots.acquire().await;
                Done::Keys { started: now, request: None, outcomes: notifier.send(group).await }
            });
        }
        Ok(())
    }

    /// Replication takes the order of a key's changes from its versions, so it can read past the keys that are busy.
    async fn start_replication(&mut self, queue: &QueueRecord, mut changes: Vec<Change>) -> RemoteResult<()> {
        let worker = self.worker;
        let sender = self.sender;
        let bucket = queue.bucket;
        for pages in 1..WINDOW_PAGES {
            let is_busy = |key: &ObjectKey| self.running.contains(key) || self.attempts.is_failing(key);
            let idle_changes = changes.iter().filter(|change| !is_busy(&change.record.key)).count();
            let busy_keys = self.running.len().saturating_sub(sender.large_uploads()).max(self.attempts.count());
            let is_window_full = busy_keys >= WINDOW_KEYS && pages * PAGE as usize >= WINDOW_KEYS;
            if idle_changes >= PAGE as usize / 2 || is_window_full {
                break;
            }
            let Some(last) = changes.get(pages * PAGE as usize - 1) else { break };
            changes.extend(worker.store.changes(worker.queue, last.sequence, PAGE).await?.changes);
        }
        let now = Instant::now();
        self.comparison = Comparison::follow(self.comparison.take(), &queue.state);
        if let Some((request, after)) = self.comparison.as_mut().and_then(|comparison| comparison.start_page(now)) {
            self.start(async move { Done::Page { request, page: sender.compare(bucket, now, after).await } });
        }
        if !self.is_probing && self.attempts.start_probe(now) {
            self.is_probing = true;
            self.start(async move { Done::Probe { started: now, has_succeeded: sender.probe(bucket, now).await } });
        }
        for work in self.due(changes, now) {
            let request = if work.is_compared { self.comparison.as_ref().map(|comparison| comparison.request) } else { None };
            self.start(async move { Done::Keys { started: now, request, outcomes: vec![sender.send(bucket, now, work).await] } });
        }
        if queue.state.needs_comparison() && queue.state.comparing.is_none() {
            worker.update(bucket, Vec::new(), Some(QueueUpdate::StartComparison)).await;
        }
        Ok(())
    }

    /// Collects the results of tasks until the queue should be read again, and returns the changes that were delivered. With
    /// `is_brief`, it takes only the results that are ready.
    async fn collect(&mut self, is_brief: bool) -> Vec<u64> {
        let wait = if is_brief { Duration::ZERO } else { self.worker.backlogs.poll_interval() };
        let mut finished = Vec::new();
        let mut deadline = Instant::now() + wait;
        while let Ok(Some(done)) = tokio::time::timeout_at(deadline, self.done.next()).await {
            let now = Instant::now();
            deadline = deadline.min(now + COMMIT_DELAY);
            self.task_count -= 1;
            match done {
                Done::Keys { started, request, outcomes } => {
                    for outcome in outcomes {
                        finished.extend(self.end_attempt(outcome, request, started, now));
                    }
                }
                Done::Probe { started, has_succeeded } => {
                    self.is_probing = false;
                    if has_succeeded {
                        self.attempts.probed(started);
                    }
                }
                Done::Page { request, page } => {
                    if let Some(comparison) = self.comparison.as_mut().filter(|comparison| comparison.request == request) {
                        comparison.add_page(page, now);
                    }
                }
            }
            if self.task_count == 0 {
                break;
            }
        }
        finished
    }

    /// Records the end of a key's attempt, and returns its changes that have arrived.
    fn end_attempt(&mut self, outcome: Outcome, request: Option<u64>, started: Instant, now: Instant) -> Vec<u64> {
        let Outcome { key, finished, is_accepted, stalled } = outcome;
        self.running.remove(&key);
        if is_accepted {
            self.attempts.accepted(started);
        }
        if stalled.is_none()
            && let Some(comparison) = &mut self.comparison
            && request == Some(comparison.request)
        {
            comparison.repaired(&key);
        }
        self.attempts.ended(key, started, now, stalled);
        finished
    }
}
