//! The `delivery` job of one catalog database. It finds the queues that have work, and runs a child task for each.

use std::sync::{Arc, Weak};
use std::time::Duration;

use cairn_catalog::{Generations, QueueUpdate, UpdateQueue};
use cairn_jobs::Children;
use cairn_store::Store;
use cairn_store::jobs::{Context, Job, Registration, Round};
use cairn_types::WallTime;
use cairn_types::records::Purpose;
use tokio::time::Instant;

use super::backlog::Backlogs;
use super::checks::Checks;
use super::worker::Worker;
use crate::{RemoteResult, Remotes};

/// The job's counters.
pub mod counters {
    use cairn_store::jobs::Counter;

    /// The changes that were sent as events, or applied to a replica.
    pub const DELIVERED: Counter = Counter("changes_delivered");
    /// The notifications that the backlog limit dropped.
    pub const DROPPED: Counter = Counter("events_dropped");
    /// The bytes sent to destination buckets.
    pub const BYTES: Counter = Counter("bytes_replicated");
    /// The versions that could not be replicated.
    pub const FAILED: Counter = Counter("versions_not_replicated");
    /// The changes in the queues that have been busy for more than a second.
    pub const BACKLOG: Counter = Counter("changes_waiting");
    /// The highest backlog of a remote, in percent of its limit.
    pub const BACKLOG_PERCENT: Counter = Counter("percent_of_backlog_limit");
    /// The age of the oldest notification.
    pub const EVENT_AGE: Counter = Counter("seconds_of_event_lag");
    /// The age of the oldest change that a destination bucket may lack.
    pub const REPLICATION_AGE: Counter = Counter("seconds_of_replication_lag");
    /// The events that are set aside.
    pub const SET_ASIDE: Counter = Counter("events_set_aside");
    /// The versions and delete markers that have failed, and have not been retried.
    pub const REJECTED: Counter = Counter("changes_not_replicated");
    /// The differences that the last verification of each replica has found.
    pub const DIFFERENCES: Counter = Counter("replica_differences");
    /// The replicas whose locks no verification has checked.
    pub const LOCKS_UNKNOWN: Counter = Counter("replicas_with_unknown_locks");
    /// The highest age of a replica's last verification.
    pub const VERIFY_AGE: Counter = Counter("seconds_since_verification");
    /// The longest time for which a scheduled verification has been due.
    pub const VERIFY_OVERDUE: Counter = Counter("seconds_of_overdue_verification");
}

/// How often the job looks for changes. Half of it adds to the median latency of an event.
const POLL_INTERVAL: Duration = Duration::from_millis(40);
/// How often it checks that there is a queue at all, that it holds the lease, and that the catalog was not restored.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

impl Remotes {
    /// Starts the job in each database. `region` is the store's, which events name.
    pub fn start_delivery(self: &Arc<Self>, region: &str) {
        for (database, store) in self.databases.all().iter().enumerate() {
            // A weak reference avoids a cycle: the remotes own the store, which owns the job.
            let remotes = Arc::downgrade(self);
            let region = Arc::<str>::from(region);
            let create = move |context: Arc<Context>| Delivery {
                remotes: remotes.clone(),
                database,
                region: region.clone(),
                workers: Children::new(context.clone()),
                checks: Checks::new(context.clone()),
                since: None,
                context,
                backlogs: Arc::default(),
                next_check: Instant::now(),
                generation: None,
            };
            // It cannot be paused, because it enforces the backlog limit (N3).
            let job = Registration::new("delivery", POLL_INTERVAL, create).lease("delivery").progress(counters::DELIVERED);
            store.jobs().start(job.cancellable());
        }
    }

    pub(super) fn now(&self) -> WallTime {
        self.environment.clock.wall_time()
    }
}

struct Delivery {
    remotes: Weak<Remotes>,
    database: usize,
    region: Arc<str>,
    context: Arc<Context>,
    backlogs: Arc<Backlogs>,
    workers: Children<u64>,
    checks: Checks,
    /// When this gateway took the job over.
    since: Option<WallTime>,
    next_check: Instant,
    /// The generations of the catalog for which the replication queues were prepared. Two restores of one backup reach the same
    /// generation, so a review of the catalog counts as a change too.
    generation: Option<Generations>,
}

impl Job for Delivery {
    fn round(&mut self) -> Round<'_> {
        Box::pin(async {
            let Some(remotes) = self.remotes.upgrade() else { return Ok(false) };
            let store = remotes.store(self.database)?.clone();
            let is_due = Instant::now() >= self.next_check;
            if is_due {
                self.backlogs.publish(&self.context, remotes.now());
                if store.queues(None, 1).await?.entries.is_empty() || !self.context.has_lease().await? {
                    self.workers.retain(|_| false);
                    self.checks.stop();
                    self.since = None;
                    self.generation = None;
                    drop((remotes, store));
                    tokio::time::sleep(CHECK_INTERVAL).await;
                    return Ok(false);
                }
                self.take_over(&store).await?;
                self.next_check = Instant::now() + CHECK_INTERVAL;
            }
            let context = self.context.clone();
            let backlogs = self.backlogs.clone();
            let region = self.region.clone();
            let since = *self.since.get_or_insert_with(|| remotes.now());
            // Each copy of the template replaces the placeholder 0 with its queue's ID.
            let template = Worker { remotes, store: store.clone(), context, backlogs, region, queue: 0, since };
            if is_due {
                self.checks.run(&template).await?;
            }
            let mut after = 0;
            loop {
                let page = store.waiting_queues(after).await?;
                for queue in page.entries {
                    after = queue;
                    let worker = Worker { queue, ..template.clone() };
                    self.workers.start(queue, move || worker.clone().run());
                }
                if !page.is_truncated {
                    return Ok(false);
                }
            }
        })
    }
}

impl Delivery {
    /// Prepares the replication queues. After a restore, the catalog may not know what the destinations hold (P5).
    async fn take_over(&mut self, store: &Store) -> RemoteResult<()> {
        let generations = store.catalog_generations().await?;
        if self.generation != Some(generations) {
            let generation = generations.now.cast_unsigned();
            for (queue, record) in store.queues_where(|record| record.purpose == Purpose::Replication).await? {
                let request = |update| UpdateQueue { bucket: record.bucket, queue, remove: Vec::new(), update: Some(update) };
                if record.state.generation != generation {
                    store.update_queue(request(QueueUpdate::Restored(generation))).await?;
                }
                store.update_queue(request(QueueUpdate::Resubscribe)).await?;
            }
            self.generation = Some(generations);
        }
        Ok(())
    }
}
