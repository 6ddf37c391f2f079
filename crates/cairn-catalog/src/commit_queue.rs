//! The queue in front of either backend for the commits of S3 clients (M8, ADR 69).
//!
//! - A limited number of them run at once, so the backend keeps capacity for queries, heartbeats, jobs and administrators. The
//!   limit falls while commits are slow, because more of them would only delay everything else.
//! - A free slot goes to the party with the fewest running commits. One extra slot beyond the limit is reserved for a party with
//!   no running commit, in case the commits in all other slots wait for a lock.
//! - A commit that has waited too long is rejected, and the backend never sees it. The queue checks that only when the backend
//!   responds, and an outage restarts every wait. A failover therefore rejects nothing.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::Ordering;
use std::time::Duration;

use cairn_metrics::Histogram;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::{CatalogError, CatalogFuture, CatalogLoad, CatalogResult, Party, Submitter};

/// A commit that takes longer halves the limit. PostgreSQL's heartbeats are as slow as commits, and have 3 s (P4).
const SLOW_COMMIT: Duration = Duration::from_millis(500);
/// The limit never falls below this fraction (1/n) of its maximum. A slow disk also makes commits slow, but a low limit would not
/// help then, because the disk serves many commits with one sync.
const LIMIT_FLOOR: usize = 4;
/// Each round of fast commits raises the limit by this fraction (1/n) of its maximum.
const LIMIT_STEP: usize = 32;
/// A backend that responds to no commit for this long has an outage. A failover takes longer.
const OUTAGE: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(crate) struct CommitQueue {
    state: Mutex<QueueState>,
    queue_times: Histogram,
    commit_times: Histogram,
}

/// Identifies a line: the commits of one party with the same `wait_max`. A line is served in order of arrival.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct LineId {
    party: Party,
    wait_max: Option<Duration>,
}

#[derive(Debug, Default)]
struct Line {
    running: usize,
    waiters: VecDeque<Waiter>,
}

#[derive(Debug)]
struct Waiter {
    since: Instant,
    /// Dropping it rejects the commit.
    turn: oneshot::Sender<()>,
}

#[derive(Debug)]
struct QueueState {
    limit: Limit,
    running: usize,
    lines: BTreeMap<LineId, Line>,
    /// When the backend last responded to a commit.
    responded: Instant,
    /// When the backend first responded after its last outage. No wait counts from before this time.
    resumed: Instant,
}

/// The number of commits that may run at once: additive increase and multiplicative decrease, as in TCP.
#[derive(Debug)]
struct Limit {
    /// The current limit.
    now: usize,
    max: usize,
    /// The fast commits since the last change.
    fast: usize,
    /// When the limit was last reduced.
    reduced: Instant,
}

impl Limit {
    fn adapt(&mut self, started: Instant, ended: Instant) {
        if ended - started <= SLOW_COMMIT {
            self.fast += 1;
            if self.fast >= self.now {
                self.now = self.max.min(self.now + self.max.div_ceil(LIMIT_STEP));
                self.fast = 0;
            }
        } else if started >= self.reduced {
            // A commit that started before the last reduction ran under the previous limit, so it does not reduce this one.
            self.now = self.max.div_ceil(LIMIT_FLOOR).max(self.now / 2);
            self.fast = 0;
            self.reduced = ended;
        }
    }
}

impl QueueState {
    fn fill_slots(&mut self) {
        while self.running <= self.limit.now {
            // The slot beyond the limit is only for a line without a running commit.
            let is_extra_slot = self.running == self.limit.now;
            let may_start = |line: &Line| !line.waiters.is_empty() && (!is_extra_slot || line.running == 0);
            let candidates = self.lines.values_mut().filter(|line| may_start(line));
            // Prefer the line with the fewest running commits, and then the one that has waited longest.
            let next = candidates.min_by_key(|line| (line.running, line.waiters.front().map(|waiter| waiter.since)));
            let Some(line) = next else { break };
            let Some(waiter) = line.waiters.pop_front() else { break };
            // This fails if the request was cancelled.
            if waiter.turn.send(()).is_ok() {
                line.running += 1;
                self.running += 1;
            }
        }
        self.lines.retain(|_, line| line.running > 0 || !line.waiters.is_empty());
    }

    /// Records a response of the backend, and rejects the commits that have waited too long while it worked.
    fn reject_overdue(&mut self, now: Instant) {
        if now - self.responded >= OUTAGE {
            self.resumed = now;
        }
        self.responded = now;
        for (id, line) in &mut self.lines {
            let is_overdue = |waiter: &Waiter| id.wait_max.is_some_and(|max| now - waiter.since.max(self.resumed) > max);
            while line.waiters.front().is_some_and(is_overdue) {
                line.waiters.pop_front();
            }
        }
    }
}

/// A commit's place in the queue, and later its slot. Dropping it gives up either.
struct Ticket<'a> {
    queue: &'a CommitQueue,
    line: LineId,
    turn: oneshot::Receiver<()>,
    has_slot: bool,
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        // The turn may have come since the last poll. None can come after `close`.
        self.turn.close();
        if self.has_slot || self.turn.try_recv().is_ok() {
            let mut state = self.queue.state.lock();
            state.running -= 1;
            state.lines.entry(self.line).and_modify(|line| line.running -= 1);
            state.fill_slots();
        }
    }
}

/// Whether the backend evaluated the command.
fn has_responded<T>(result: &CatalogResult<T>) -> bool {
    !matches!(result, Err(CatalogError::Busy(_) | CatalogError::Unavailable(_) | CatalogError::OutcomeUnknown(_)))
}

impl CommitQueue {
    pub(crate) fn new(running_max: usize) -> Self {
        let max = running_max.max(1);
        let now = Instant::now();
        let limit = Limit { now: max, max, fast: 0, reduced: now };
        let state = QueueState { limit, running: 0, lines: BTreeMap::new(), responded: now, resumed: now };
        Self { state: Mutex::new(state), queue_times: Histogram::of_times(), commit_times: Histogram::of_times() }
    }

    /// Runs a commit, and holds `guard` until it ends. A commit with a submitter, which is that of an S3 client, waits for a
    /// slot. Any other commit starts at once.
    pub(crate) fn run<'a, T: Send + 'a>(
        &'a self,
        submitter: Option<&'a Submitter>,
        guard: impl Send + 'a,
        start: impl FnOnce() -> CatalogFuture<'a, T> + Send + 'a,
    ) -> CatalogFuture<'a, T> {
        let Some(submitter) = submitter else {
            let commit = start();
            return Box::pin(async move {
                let _guard = guard;
                let result = commit.await;
                if has_responded(&result) {
                    self.state.lock().reject_overdue(Instant::now());
                }
                result
            });
        };
        Box::pin(async move {
            let _guard = guard;
            let _slot = self.wait_for_slot(submitter).await?;
            submitter.sent.fetch_add(1, Ordering::Relaxed);
            let started = Instant::now();
            let result = start().await;
            // A commit that is known to have failed has changed nothing, so it no longer counts as sent.
            if !matches!(result, Ok(_) | Err(CatalogError::OutcomeUnknown(_))) {
                submitter.sent.fetch_sub(1, Ordering::Relaxed);
            }
            self.commit_times.observe_time(started.elapsed());
            if has_responded(&result) {
                let mut state = self.state.lock();
                let now = Instant::now();
                state.limit.adapt(started, now);
                state.reject_overdue(now);
            }
            result
        })
    }

    async fn wait_for_slot(&self, submitter: &Submitter) -> CatalogResult<Ticket<'_>> {
        let line = LineId { party: submitter.party, wait_max: submitter.wait_max() };
        let (sender, turn) = oneshot::channel();
        let since = Instant::now();
        let mut ticket = Ticket { queue: self, line, turn, has_slot: false };
        {
            let mut state = self.state.lock();
            state.lines.entry(line).or_default().waiters.push_back(Waiter { since, turn: sender });
            state.fill_slots();
        }
        ticket.has_slot = (&mut ticket.turn).await.is_ok();
        self.queue_times.observe_time(since.elapsed());
        if !ticket.has_slot {
            submitter.was_rejected.store(true, Ordering::Relaxed);
            return Err(CatalogError::Overloaded);
        }
        Ok(ticket)
    }

    pub(crate) fn add_load(&self, load: &mut CatalogLoad) {
        load.queue_times.add(&self.queue_times.snapshot());
        load.commit_times.add(&self.commit_times.snapshot());
        let state = self.state.lock();
        load.running_max += state.limit.now;
        for (id, line) in &state.lines {
            let count = line.waiters.iter().filter(|waiter| !waiter.turn.is_closed()).count();
            if count > 0
                && let Party::Tenant(tenant) | Party::Anonymous(tenant) = id.party
            {
                *load.waiting.entry(tenant).or_default() += count;
            }
        }
    }
}

#[cfg(test)]
mod tests;
