//! The worker that applies lifecycle rules, and the status and preview for administrators (ADR 28).
//!
//! The worker holds no state that matters: the catalog stores each bucket's cursor, and the commit decides every action (E1).

use std::collections::VecDeque;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use cairn_catalog::{
    ApplyLifecycle, Catalog, CatalogError, CatalogResult, LifecycleBucket, LifecycleBuckets, ListAfter, ScanLifecycle,
};
use cairn_replica::Replicator;
use cairn_replica::catalog_port::with_timeout;
use cairn_replica::jobs::leases::Work;
use cairn_replica::jobs::rate_limit::RateLimiter;
use cairn_types::lifecycle::Day;
use cairn_types::records::{LifecycleCounts, LifecycleCursor, LifecycleProgress, LifecycleRecord};
use cairn_types::{BucketId, CatalogTime, WallTime};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::api::StoreResult;
use crate::config::StoreConfig;
use crate::store::Store;

/// The page size for buckets.
const BUCKETS_AT_ONCE: u32 = 500;
/// Examining this many rows counts as one action against the rate limit.
const ROWS_PER_ACTION: u64 = 20;
/// The most commits for one bucket before the next bucket gets its turn.
const BATCHES_PER_TURN: usize = 16;

/// The schedule and the limits of the lifecycle worker.
#[derive(Debug, Clone)]
pub struct LifecycleConfig {
    /// The length of a day in the rules.
    pub day: Day,
    /// How often the worker checks for buckets whose pass is due.
    pub check_interval: Duration,
    /// How long after start-up the worker leaves alone the rules that were stored earlier (E4). A restored catalog may have lost
    /// their removal, and the administrator can record the restore only through a running gateway.
    pub start_delay: Duration,
    /// The rate limit.
    pub actions_per_second: u64,
    /// The most rows that one scan examines.
    pub rows_max: u32,
    /// The most actions in one commit. Clients' commits wait behind it, so it is small.
    pub actions_max: u32,
}

impl LifecycleConfig {
    /// The defaults for a day of this length. The intervals shrink with it.
    #[must_use]
    pub fn with_day(day: Day) -> Self {
        Self {
            day,
            check_interval: (day.length() / 10).clamp(Duration::from_millis(50), Duration::from_secs(10)),
            start_delay: day.length() / 96,
            actions_per_second: 1000,
            rows_max: 600,
            actions_max: 32,
        }
    }
}

impl Default for LifecycleConfig {
    fn default() -> Self {
        Self::with_day(Day::REAL)
    }
}

/// The state of one gateway's lifecycle worker.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LifecycleActivity {
    /// What this gateway has done since start-up.
    pub counts: LifecycleCounts,
    /// The number of turns that ended with an error.
    pub failures: u64,
    /// The number of buckets with an enabled rule, at the last check.
    pub buckets: u64,
    /// How long the most overdue pass had been due at the last check, whichever gateway runs it.
    pub lag: Duration,
}

pub(crate) struct Lifecycle {
    catalog: Arc<dyn Catalog>,
    replicator: Arc<Replicator>,
    config: LifecycleConfig,
    deadline: Duration,
    started: Instant,
    /// When the catalog first responded, in monotonic and in catalog time.
    first_check: OnceLock<(Instant, CatalogTime)>,
    limiter: Mutex<RateLimiter>,
    activity: Mutex<LifecycleActivity>,
}

impl Lifecycle {
    pub(crate) fn new(catalog: Arc<dyn Catalog>, replicator: Arc<Replicator>, config: &StoreConfig) -> Self {
        let (deadline, config) = (config.catalog_deadline, config.lifecycle.clone());
        let limiter = Mutex::new(RateLimiter::new(config.actions_per_second, config.actions_max.into()));
        let (started, first_check) = (Instant::now(), OnceLock::new());
        Self { catalog, replicator, config, deadline, started, first_check, limiter, activity: Mutex::default() }
    }

    pub(crate) fn activity(&self) -> LifecycleActivity {
        *self.activity.lock()
    }

    pub(crate) async fn run(&self, mut shutdown: watch::Receiver<bool>) {
        let work = async {
            loop {
                let next_check = Instant::now() + self.config.check_interval;
                if let Err(error) = self.round(next_check).await {
                    tracing::warn!(%error, "cannot list the buckets with lifecycle rules; retrying");
                }
                tokio::time::sleep_until(next_check).await;
            }
        };
        // A commit that is abandoned here happens completely or not at all, together with its cursor.
        tokio::select! {
            biased;
            _ = shutdown.wait_for(|stop| *stop) => {}
            () = work => {}
        }
    }

    /// Gives every bucket whose pass is due one turn, and further turns until `next_check`.
    async fn round(&self, next_check: Instant) -> CatalogResult<()> {
        let mut queue = self.due_buckets().await?;
        let mut first_turns = queue.len();
        while let Some((bucket, progress)) = queue.pop_front() {
            if (first_turns == 0 && Instant::now() >= next_check) || !self.replicator.does(Work::Lifecycle).await.unwrap_or(false)
            {
                break;
            }
            first_turns = first_turns.saturating_sub(1);
            match self.turn(bucket, progress).await {
                Ok(progress) if progress.running.is_some() => queue.push_back((bucket, progress)),
                // After a change of the rules or by another gateway, the next round reads the new progress.
                Ok(_) | Err(CatalogError::PreconditionFailed | CatalogError::NoSuchBucket) => {}
                Err(error) => {
                    self.activity.lock().failures += 1;
                    tracing::warn!(bucket = bucket.0, %error, "cannot apply a bucket's lifecycle rules; retrying");
                }
            }
        }
        Ok(())
    }

    /// Every gateway runs this, so that the lag is reported even if no gateway holds the lease.
    async fn due_buckets(&self) -> CatalogResult<VecDeque<(BucketId, LifecycleProgress)>> {
        let (mut due, mut after, mut buckets, mut lag) = (VecDeque::new(), None, 0, Duration::ZERO);
        loop {
            let listing = self.catalog.lifecycle_buckets(ListAfter { after, limit: BUCKETS_AT_ONCE });
            let LifecycleBuckets { page, now, is_paused } = with_timeout(self.deadline, listing).await?;
            let (first_check, first_time) = *self.first_check.get_or_init(|| (Instant::now(), now));
            let is_starting = first_check.elapsed() < self.config.start_delay;
            after = page.entries.last().map(|last| last.id);
            for bucket in page.entries.into_iter().filter(|bucket| bucket.record.trashed.is_none()) {
                buckets += 1;
                if let Some(late) = overdue(&bucket, self.config.day, now) {
                    lag = lag.max(late);
                    let must_wait = is_paused || (is_starting && bucket.progress.configured <= first_time);
                    due.extend((!must_wait).then_some((bucket.id, bucket.progress)));
                }
            }
            if !page.is_truncated {
                let mut activity = self.activity.lock();
                (activity.buckets, activity.lag) = (buckets, lag);
                return Ok(due);
            }
        }
    }

    /// Advances one bucket's pass by a few commits.
    async fn turn(&self, bucket: BucketId, mut progress: LifecycleProgress) -> CatalogResult<LifecycleProgress> {
        let found = with_timeout(self.deadline, self.catalog.bucket(bucket)).await?.ok_or(CatalogError::NoSuchBucket)?;
        let rules = Arc::new(found.config.get::<LifecycleRecord>()?.ok_or(CatalogError::PreconditionFailed)?.clone());
        let LifecycleConfig { day, rows_max, actions_max: targets_max, .. } = self.config;
        for _ in 0..BATCHES_PER_TURN {
            let from = progress.running.as_ref().map(|(_, cursor)| cursor.clone()).unwrap_or_default();
            let request = ScanLifecycle { bucket, rules: Arc::clone(&rules), day, wall: None, from, rows_max, targets_max };
            let scan = with_timeout(self.deadline, self.catalog.scan_lifecycle(request)).await?;
            let cost = 1 + scan.targets.len() as u64 + scan.counts.examined / ROWS_PER_ACTION;
            let wait = self.limiter.lock().take(self.started.elapsed(), cost);
            tokio::time::sleep(wait).await;
            let request = ApplyLifecycle { bucket, day, expected: progress, scan };
            let applied = with_timeout(self.deadline, self.catalog.apply_lifecycle(request)).await?;
            self.activity.lock().counts += applied.counts;
            progress = applied.progress;
            if let (None, Some(pass)) = (&progress.running, &progress.finished) {
                let LifecycleCounts { deleted, deleted_bytes, hidden, uploads_aborted, .. } = pass.counts;
                if deleted + hidden + uploads_aborted > 0 {
                    let name = found.record.name.as_str();
                    tracing::info!(bucket = name, deleted, deleted_bytes, hidden, uploads_aborted, "applied lifecycle rules");
                }
                break;
            }
        }
        Ok(progress)
    }
}

/// How long the bucket's pass has been due; `None` if it is not due.
fn overdue(bucket: &LifecycleBucket, day: Day, now: CatalogTime) -> Option<Duration> {
    let due = bucket.progress.due(day);
    (bucket.record.trashed.is_none() && (due <= now || bucket.progress.running.is_some())).then(|| now.since(due))
}

/// One page of [`Store::lifecycle_status`].
#[derive(Debug, Clone)]
pub struct LifecycleStatus {
    /// The buckets with an enabled rule, each with how long its pass has been due.
    pub buckets: Vec<(LifecycleBucket, Option<Duration>)>,
    /// Whether more follow.
    pub is_truncated: bool,
    /// Whether no action is applied, because the catalog may have lost commits (E4).
    pub is_paused: bool,
}

impl Store {
    /// The progress of the buckets that have an enabled rule, by id.
    pub async fn lifecycle_status(&self, after: Option<BucketId>, limit: u32) -> StoreResult<LifecycleStatus> {
        let LifecycleBuckets { page, now, is_paused } =
            self.core.query(|catalog| catalog.lifecycle_buckets(ListAfter { after, limit })).await?;
        let with_lag = |bucket| {
            let lag = overdue(&bucket, self.core.config.lifecycle.day, now);
            (bucket, lag)
        };
        Ok(LifecycleStatus {
            buckets: page.entries.into_iter().map(with_lag).collect(),
            is_truncated: page.is_truncated,
            is_paused,
        })
    }

    /// Counts what one pass of these rules would do now, and changes nothing. It stops after about `time_max`, and then also
    /// returns where to continue.
    pub async fn preview_lifecycle(
        &self,
        bucket: BucketId,
        rules: LifecycleRecord,
        wall: WallTime,
        mut from: LifecycleCursor,
        time_max: Duration,
    ) -> StoreResult<(LifecycleCounts, Option<LifecycleCursor>)> {
        let LifecycleConfig { day, rows_max, .. } = self.core.config.lifecycle;
        let (rules, until, mut counts) = (Arc::new(rules), Instant::now() + time_max, LifecycleCounts::default());
        loop {
            let rules = Arc::clone(&rules);
            let request = ScanLifecycle { bucket, rules, day, wall: Some(wall), from, rows_max, targets_max: rows_max };
            let scan = self.core.query(|catalog| catalog.scan_lifecycle(request.clone())).await?;
            counts += scan.counts;
            match scan.next {
                Some(next) if Instant::now() < until => from = next,
                next => return Ok((counts, next)),
            }
        }
    }
}
