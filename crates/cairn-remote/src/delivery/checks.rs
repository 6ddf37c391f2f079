//! What the `delivery` job does for queues that have no changes: it looks for a replaced destination, runs the scheduled
//! verifications (N8), and reports what has failed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cairn_admin_api::VerifyReplica;
use cairn_jobs::Children;
use cairn_store::jobs::Context;
use cairn_types::BucketId;
use cairn_types::records::Purpose;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::counters::{DIFFERENCES, LOCKS_UNKNOWN, REJECTED, SET_ASIDE, VERIFY_AGE, VERIFY_OVERDUE};
use super::replication::Sender;
use super::worker::Worker;
use crate::RemoteResult;

/// How often all queues are read. The interval grows with their number.
const INTERVAL: Duration = Duration::from_secs(2);
const INTERVAL_PER_QUEUE: Duration = Duration::from_millis(10);
/// How often an idle destination is checked for its sample, and how soon a failed verification is started again.
const REMOTE_INTERVAL: Duration = Duration::from_secs(30);
const PAGE_FAILURES_MAX: u32 = 10;
const VERIFICATIONS_AT_ONCE: usize = 4;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Task {
    /// Checks that the destination still has the *sample*, a replica whose absence shows that the destination has lost data.
    Sample,
    Verify,
}

/// The values of the gauges, over all queues.
#[derive(Default)]
struct Totals {
    set_aside: u64,
    rejected: u64,
    differences: u64,
    verify_age: u64,
    verify_overdue: u64,
    locks_unknown: u64,
}

impl Totals {
    fn publish(&self, context: &Context) {
        context.set(SET_ASIDE, self.set_aside);
        context.set(REJECTED, self.rejected);
        context.set(DIFFERENCES, self.differences);
        context.set(VERIFY_AGE, self.verify_age);
        context.set(VERIFY_OVERDUE, self.verify_overdue);
        context.set(LOCKS_UNKNOWN, self.locks_unknown);
    }
}

pub struct Checks {
    context: Arc<Context>,
    tasks: Children<(u64, Task)>,
    /// When each task of a queue may start again.
    not_before: BTreeMap<(u64, Task), Instant>,
    verifications: Arc<Semaphore>,
    next: Instant,
}

impl Checks {
    pub fn new(context: Arc<Context>) -> Self {
        let tasks = Children::new(context.clone());
        let verifications = Arc::new(Semaphore::new(VERIFICATIONS_AT_ONCE));
        Self { context, tasks, not_before: BTreeMap::new(), verifications, next: Instant::now() }
    }

    /// Call this when the gateway does not run the job.
    pub fn stop(&mut self) {
        self.tasks.retain(|_| false);
        Totals::default().publish(&self.context);
    }

    /// `template` is a worker of any queue.
    pub async fn run(&mut self, template: &Worker) -> RemoteResult<()> {
        if Instant::now() < self.next {
            return Ok(());
        }
        let queues = template.store.queues_where(|queue| queue.purpose != Purpose::Discarded).await?;
        let now = template.remotes.now();
        self.next = Instant::now() + INTERVAL + INTERVAL_PER_QUEUE * queues.len() as u32;
        self.not_before.retain(|_, time| *time > Instant::now());
        let mut totals = Totals::default();
        let replicated: Vec<_> =
            queues.iter().filter(|(_, queue)| queue.purpose == Purpose::Replication).map(|(_, queue)| queue.bucket).collect();
        let buckets = template.store.buckets_by_id(&replicated).await?;
        for (id, queue) in queues {
            let checks = &queue.state.checks;
            if queue.purpose != Purpose::Replication {
                totals.set_aside += checks.set_aside;
                continue;
            }
            if buckets.get(&queue.bucket).is_none_or(|bucket| bucket.record.trashed.is_some()) {
                continue;
            }
            // `dated` is the last verification, if its date is usable. A date in the future is not usable: the clock was ahead,
            // so the verification's age is unknown.
            let dated = checks.verified.filter(|verified| !verified.time.is_ahead_of(now));
            // The seconds since that verification or, if `dated` is `None`, since this gateway took over the job.
            let since_last = now.since(dated.map_or(template.since, |verified| verified.time)).as_secs();
            totals.rejected += queue.state.failed + checks.set_aside;
            let checked_locks = checks.verified.and_then(|verified| verified.coverage?.locks);
            totals.locks_unknown += u64::from(checked_locks.is_none());
            if let Some(verified) = checks.verified {
                totals.differences += verified.differences;
                totals.verify_age = totals.verify_age.max(since_last);
            }
            // `late` is `Some` if a verification is due, and holds the seconds for which it has been due, which can be 0. If
            // `dated` is `None`, a scheduled verification is due at once.
            let late = match checks.verify_every {
                Some(every) if dated.is_some() => since_last.checked_sub(every),
                Some(_) => Some(since_last),
                None => None,
            };
            totals.verify_overdue = totals.verify_overdue.max(late.unwrap_or(0));
            if checks.sample.is_some() {
                self.start_unless_recent(template, id, queue.bucket, Task::Sample);
            }
            if late.is_some() && !queue.state.needs_comparison() {
                self.start_unless_recent(template, id, queue.bucket, Task::Verify);
            }
        }
        totals.publish(&self.context);
        Ok(())
    }

    /// Starts a task of a queue, at most once in [`REMOTE_INTERVAL`].
    fn start_unless_recent(&mut self, template: &Worker, queue: u64, bucket: BucketId, task: Task) {
        if self.not_before.contains_key(&(queue, task)) {
            return;
        }
        self.not_before.insert((queue, task), Instant::now() + REMOTE_INTERVAL);
        let worker = Worker { queue, ..template.clone() };
        let permits = self.verifications.clone();
        self.tasks.start((queue, task), move || run(worker.clone(), bucket, task, permits.clone()));
    }
}

async fn run(worker: Worker, bucket: BucketId, task: Task, verifications: Arc<Semaphore>) {
    if task == Task::Sample {
        // This check does not report a destination that is down. The queue's worker does, as soon as it has a change to send.
        return Sender::new(&worker).check_sample(bucket).await;
    }
    let _permit = verifications.acquire().await;
    let mut after = None;
    let mut failures = 0;
    loop {
        match Box::pin(worker.remotes.verify(bucket, VerifyReplica { after: after.clone(), ..VerifyReplica::default() })).await {
            Ok(page) if page.next.is_some() => {
                after = page.next;
                failures = 0;
            }
            Ok(_) => return,
            // Retry the page, because one timeout must not restart the verification of a large bucket.
            Err(_) if after.is_some() && failures < PAGE_FAILURES_MAX => {
                failures += 1;
                tokio::time::sleep(REMOTE_INTERVAL).await;
            }
            Err(error) => return tracing::warn!(queue = worker.queue, %error, "cannot verify a replica; retrying"),
        }
    }
}
