//! The job that applies lifecycle rules, and the status and preview for administrators (ADR 28).
//!
//! The job holds no state that matters: the catalog stores each bucket's cursor, and the commit decides every action (E1).

use std::collections::{BTreeSet, VecDeque};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use cairn_catalog::{
    ApplyLifecycle, Catalog, CatalogError, CatalogResult, Expired, LifecycleApplied, LifecycleBucket, LifecycleBuckets,
    LifecycleTarget, ListAfter, ListStoreSettings, Page, Pages, ScanLifecycle,
};
use cairn_jobs::{Context, Job, JobError, RateUnit, Registration, Round};
use cairn_replica::catalog_port::with_timeout;
use cairn_types::codec::Record as _;
use cairn_types::lifecycle::{Action, Day};
use cairn_types::records::{LifecycleCounts, LifecycleCursor, LifecyclePass, LifecycleProgress, LifecycleRecord};
use cairn_types::records::{OfStore, Registered, TenantLimitsRecord};
use cairn_types::{BucketId, CatalogTime, Now, TenantId, WallTime};
use tokio::time::Instant;

use crate::api::{Author, Bucket, StoreResult};
use crate::config::LifecycleConfig;
use crate::core::Core;
use crate::requests::{Deletion, DeletionOutcome};
use crate::start_delay::StartDelay;
use crate::store::Store;

/// The page size for buckets.
const BUCKETS_AT_ONCE: u32 = 500;
/// The page size for the tenants' limits.
const LIMITS_AT_ONCE: u32 = 1000;
/// If the due buckets belong to more tenants than this, a check reads all tenants' limits in pages instead of one by one.
const SINGLE_LOOKUPS_MAX: usize = 8;
/// Examining this many rows counts as one action against the rate limit.
const ROWS_PER_ACTION: u64 = 20;
/// The most commits for one bucket before the next bucket gets its turn.
const BATCHES_PER_TURN: usize = 16;

/// The counters of the lifecycle job.
pub mod counters {
    use cairn_jobs::Counter;

    /// Versions, delete markers and uploads that were evaluated.
    pub const EXAMINED: Counter = Counter("entries_examined");
    /// Versions that were deleted permanently.
    pub const DELETED: Counter = Counter("versions_expired");
    /// Their size.
    pub const DELETED_BYTES: Counter = Counter("bytes_expired");
    /// Current versions that got a delete marker.
    pub const HIDDEN: Counter = Counter("versions_hidden");
    /// Expired delete markers that were removed.
    pub const MARKERS_REMOVED: Counter = Counter("markers_removed");
    /// Multipart uploads that were aborted.
    pub const UPLOADS_ABORTED: Counter = Counter("uploads_aborted");
    /// Versions whose storage class changed.
    pub const TRANSITIONED: Counter = Counter("versions_transitioned");
    /// Due actions that Object Lock prevented.
    pub const LOCKED: Counter = Counter("actions_locked");
    /// Due actions that no longer applied at the commit.
    pub const SKIPPED: Counter = Counter("actions_skipped");
    /// Turns that ended with an error.
    pub const FAILURES: Counter = Counter("turns_failed");
    /// The buckets with an enabled rule, at the last check.
    pub const BUCKETS: Counter = Counter("buckets_with_rules");
    /// How long the most overdue pass had been due at the last check, whichever gateway runs it.
    pub const LAG_SECONDS: Counter = Counter("lag_seconds");
}

/// The job is cancellable, because an abandoned commit happens completely or not at all, together with its cursor.
pub(crate) fn job(core: &Arc<Core>) -> Registration {
    let catalog = Arc::clone(&core.catalog);
    let config = core.config.lifecycle.clone();
    let deadline = core.config.catalog_deadline;
    let LifecycleConfig { check_interval, actions_per_second, actions_max, .. } = config;
    let core = Arc::downgrade(core);
    let create = move |context| Lifecycle {
        core: core.clone(),
        catalog: Arc::clone(&catalog),
        context,
        config: config.clone(),
        deadline,
        start_delay: StartDelay::new(config.start_delay),
        idle_until: Instant::now(),
    };
    let job = Registration::new("lifecycle", check_interval, create).lease("lifecycle").progress(counters::EXAMINED);
    job.rate_limit(actions_per_second, actions_max.into())
        .adjustable(RateUnit::Actions, Some(actions_per_second))
        .pausable()
        .cancellable()
}

struct Lifecycle {
    core: Weak<Core>,
    catalog: Arc<Catalog>,
    context: Arc<Context>,
    config: LifecycleConfig,
    deadline: Duration,
    start_delay: StartDelay,
    /// The next check, if the last round ended without work.
    idle_until: Instant,
}

/// A bucket whose pass is due.
struct LateBucket {
    bucket: LifecycleBucket,
    late: Duration,
    must_wait: bool,
}

impl Job for Lifecycle {
    fn round(&mut self) -> Round<'_> {
        Box::pin(self.take_turns())
    }
}

impl Lifecycle {
    /// Gives every bucket whose pass is due one turn, and further turns until the next check. Returns whether passes remain.
    async fn take_turns(&mut self) -> Result<bool, JobError> {
        let began = Instant::now();
        if began < self.idle_until || self.config.is_held.load(Ordering::Acquire) {
            return Ok(false);
        }
        let (mut queue, pages) = self.due_buckets().await?;
        let next_check = began + self.config.check_interval * pages;
        // One turn for every bucket can take hours. The bucket that has waited longest comes first, so that restarts do not
        // favour the low IDs.
        queue.make_contiguous().sort_by_key(|(_, progress)| match &progress.running {
            Some((pass, _)) => pass.updated.catalog,
            None => progress.due(self.config.day),
        });
        let mut first_turns = queue.len();
        while let Some((bucket, progress)) = queue.pop_front() {
            if !self.context.has_lease().await? {
                break;
            }
            if first_turns == 0 && Instant::now() >= next_check {
                return Ok(true);
            }
            first_turns = first_turns.saturating_sub(1);
            match self.turn(bucket, progress).await {
                Ok(progress) if progress.running.is_some() => queue.push_back((bucket, progress)),
                // The pass has finished, or cannot continue now, for example because the rules have changed or another gateway
                // has advanced it. The next round reads the new progress.
                Ok(_) | Err(CatalogError::PreconditionFailed | CatalogError::NoSuchBucket) => {}
                Err(error) => {
                    self.context.add(counters::FAILURES, 1);
                    self.context.record_error(format!("cannot apply the lifecycle rules of bucket {}: {error}", bucket.0));
                }
            }
        }
        self.idle_until = next_check;
        Ok(false)
    }

    fn count(&self, counts: LifecycleCounts) {
        self.context.record_progress();
        for (counter, amount) in [
            (counters::EXAMINED, counts.examined),
            (counters::DELETED, counts.deleted),
            (counters::DELETED_BYTES, counts.deleted_bytes),
            (counters::HIDDEN, counts.hidden),
            (counters::MARKERS_REMOVED, counts.markers_removed),
            (counters::UPLOADS_ABORTED, counts.uploads_aborted),
            (counters::TRANSITIONED, counts.transitioned),
            (counters::LOCKED, counts.locked),
            (counters::SKIPPED, counts.skipped),
        ] {
            self.context.add(counter, amount);
        }
    }

    /// Returns the buckets whose pass is due and may run, and the number of pages that it read. Every gateway runs this, so that
    /// the lag is reported even if no gateway holds the lease.
    async fn due_buckets(&self) -> CatalogResult<(VecDeque<(BucketId, LifecycleProgress)>, u32)> {
        let mut late_buckets = Vec::new();
        let mut after = None;
        let mut buckets = 0;
        let mut pages = 0;
        loop {
            pages += 1;
            let listing = self.catalog.lifecycle_buckets(ListAfter { after, limit: BUCKETS_AT_ONCE });
            let LifecycleBuckets { page, now, is_paused } = with_timeout(self.deadline, listing).await?;
            let delayed = self.start_delay.at(now);
            after = page.entries.last().map(|last| last.id);
            for bucket in page.entries.into_iter().filter(|bucket| bucket.record.trashed.is_none()) {
                buckets += 1;
                if let Some(late) = overdue(&bucket, self.config.day, now) {
                    let must_wait = is_paused || delayed.includes(bucket.progress.configured);
                    late_buckets.push(LateBucket { bucket, late, must_wait });
                }
            }
            if !page.is_truncated {
                break;
            }
        }
        let tenants = late_buckets.iter().map(|found| found.bucket.record.tenant).collect();
        let suspended = self.suspended(tenants).await?;
        late_buckets.retain(|found| !suspended.contains(&found.bucket.record.tenant));
        self.context.set(counters::BUCKETS, buckets);
        self.context.set(counters::LAG_SECONDS, late_buckets.iter().map(|found| found.late.as_secs()).max().unwrap_or(0));
        let due = late_buckets.into_iter().filter(|found| !found.must_wait);
        Ok((due.map(|found| (found.bucket.id, found.bucket.progress)).collect(), pages))
    }

    /// Returns the suspended tenants among `tenants`. The result may include other suspended tenants too.
    async fn suspended(&self, tenants: BTreeSet<TenantId>) -> CatalogResult<BTreeSet<TenantId>> {
        let mut suspended = BTreeSet::new();
        if tenants.len() <= SINGLE_LOOKUPS_MAX {
            for tenant in tenants {
                if self.is_suspended(tenant).await? {
                    suspended.insert(tenant);
                }
            }
            return Ok(suspended);
        }
        let mut pages =
            Pages::new(|(name, _): &(String, Bytes)| name.clone(), |after| self.limits(String::new(), after, LIMITS_AT_ONCE));
        while let Some(limits) = pages.next_page().await? {
            for (name, value) in &limits {
                if TenantLimitsRecord::decode(value)?.suspension.is_some() {
                    suspended.extend(name.parse().ok().map(TenantId));
                }
            }
        }
        Ok(suspended)
    }

    /// Reads a page of the tenants' limits.
    async fn limits(&self, prefix: String, after: Option<String>, limit: u32) -> CatalogResult<Page<(String, Bytes)>> {
        let first = self.core.upgrade().and_then(|core| core.first_catalog().cloned());
        let first = first.ok_or_else(|| CatalogError::Unavailable("the first catalog database is not open".into()))?;
        let kind = <TenantLimitsRecord as Registered<OfStore>>::KIND.number;
        with_timeout(self.deadline, first.list_store_settings(ListStoreSettings { kind, prefix, after, limit })).await
    }

    /// The job skips a suspended tenant, because that tenant can neither change its rules nor replace what they expire (M4).
    async fn is_suspended(&self, tenant: TenantId) -> CatalogResult<bool> {
        let name = TenantLimitsRecord::name(tenant);
        // One entry of a listing by prefix is enough, because the name sorts before all other names that start with it.
        let found = self.limits(name.clone(), None, 1).await?.entries.pop();
        match found {
            Some((found_name, value)) if found_name == name => Ok(TenantLimitsRecord::decode(&value)?.suspension.is_some()),
            _ => Ok(false),
        }
    }

    async fn apply(&self, request: ApplyLifecycle, bucket: &Arc<Bucket>) -> CatalogResult<LifecycleApplied> {
        let core = self.core.upgrade().ok_or(CatalogError::PreconditionFailed)?;
        if !core.wait_for_history().await || core.history().is_some_and(|history| history.is_closing()) {
            return Err(CatalogError::PreconditionFailed);
        }
        core.apply_lifecycle(Author::LIFECYCLE, request, bucket).await
    }

    /// Advances one bucket's pass by a few commits.
    async fn turn(&self, bucket: BucketId, mut progress: LifecycleProgress) -> CatalogResult<LifecycleProgress> {
        let found = with_timeout(self.deadline, self.catalog.bucket(bucket)).await?.ok_or(CatalogError::NoSuchBucket)?;
        let rules = Arc::new(found.config.get::<LifecycleRecord>()?.ok_or(CatalogError::PreconditionFailed)?.clone());
        if self.is_suspended(found.record.tenant).await? {
            return Err(CatalogError::PreconditionFailed);
        }
        let LifecycleConfig { day, rows_max, actions_max: targets_max, .. } = self.config;
        let settings = Arc::new(Bucket::from(found));
        for _ in 0..BATCHES_PER_TURN {
            let from = progress.running.as_ref().map_or_default(|(_, cursor)| cursor.clone());
            let request = ScanLifecycle { bucket, rules: Arc::clone(&rules), day, wall: None, from, rows_max, targets_max };
            let scan = with_timeout(self.deadline, self.catalog.scan_lifecycle(request)).await?;
            let cost = 1 + scan.targets.len() as u64 + scan.counts.examined / ROWS_PER_ACTION;
            self.context.throttle(cost).await;
            let request = ApplyLifecycle { bucket, day, expected: progress, once: None, scan };
            let applied = self.apply(request, &settings).await?;
            self.count(applied.counts);
            progress = applied.progress;
            if let (None, Some(pass)) = (&progress.running, &progress.finished) {
                let LifecycleCounts { deleted, deleted_bytes, hidden, uploads_aborted, .. } = pass.counts;
                if deleted + hidden + uploads_aborted > 0 {
                    let name = settings.name.as_str();
                    tracing::info!(bucket = name, deleted, deleted_bytes, hidden, uploads_aborted, "applied lifecycle rules");
                }
                break;
            }
        }
        Ok(progress)
    }
}

impl Core {
    /// Commits the actions of one scan, and records its deletions.
    async fn apply_lifecycle(
        &self,
        author: &Author,
        request: ApplyLifecycle,
        bucket: &Arc<Bucket>,
    ) -> CatalogResult<LifecycleApplied> {
        let proposed = request.scan.targets.iter().filter_map(|target| match target {
            LifecycleTarget::Version { key, action: Action::Expire | Action::Remove, .. } => {
                Some(Deletion { key: key.to_string(), version_id: None, outcome: DeletionOutcome::Unknown })
            }
            _ => None,
        });
        let recording = self.record_deletions(author, Arc::clone(bucket).into(), proposed.collect()).await;
        let applied = with_timeout(self.config.catalog_deadline, self.catalog.apply_lifecycle(request)).await;
        let done = |Expired { key, is_removal, deleted }: &Expired| Deletion {
            key: key.to_string(),
            version_id: if *is_removal { deleted.version_id } else { None },
            outcome: DeletionOutcome::Done(deleted.clone()),
        };
        recording.end_with(&applied, |applied, _| applied.expired.iter().map(done).collect());
        applied
    }
}

/// How long the bucket's pass has been due; `None` if it is not due.
fn overdue(bucket: &LifecycleBucket, day: Day, now: CatalogTime) -> Option<Duration> {
    let due = bucket.progress.due(day);
    let is_due = due <= now || bucket.progress.running.is_some();
    if is_due && bucket.record.trashed.is_none() { Some(now.since(due)) } else { None }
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
        from: LifecycleCursor,
        time_max: Duration,
    ) -> StoreResult<(LifecycleCounts, Option<LifecycleCursor>)> {
        let LifecycleConfig { day, rows_max, .. } = self.core.config.lifecycle;
        let request =
            ScanLifecycle { bucket, rules: Arc::new(rules), day, wall: Some(wall), from, rows_max, targets_max: rows_max };
        self.count_lifecycle(request, time_max).await
    }

    async fn count_lifecycle(
        &self,
        mut request: ScanLifecycle,
        time_max: Duration,
    ) -> StoreResult<(LifecycleCounts, Option<LifecycleCursor>)> {
        let until = Instant::now() + time_max;
        let mut counts = LifecycleCounts::default();
        loop {
            let scan = self.core.query(|catalog| catalog.scan_lifecycle(request.clone())).await?;
            counts += scan.counts;
            match scan.next {
                Some(next) if Instant::now() < until => request.from = next,
                next => return Ok((counts, next)),
            }
        }
    }

    /// Applies rules that the bucket does not store, for one pass from `from`. Their ages are not rounded up to midnight.
    /// Without an author, it only counts. Like [`Store::preview_lifecycle`], it stops after about `time_max`.
    /// Errors: `PreconditionFailed` during an import (I5).
    pub async fn apply_lifecycle_once(
        &self,
        author: Option<&Author>,
        bucket: Arc<Bucket>,
        rules: LifecycleRecord,
        wall: WallTime,
        mut from: LifecycleCursor,
        time_max: Duration,
    ) -> StoreResult<(LifecycleCounts, Option<LifecycleCursor>)> {
        let LifecycleConfig { rows_max, actions_max, .. } = self.core.config.lifecycle;
        let day = Day::new(Duration::ZERO);
        let rules = Arc::new(rules);
        let request = |from, targets_max| ScanLifecycle {
            bucket: bucket.id,
            rules: Arc::clone(&rules),
            day,
            wall: Some(wall),
            from,
            rows_max,
            targets_max,
        };
        let Some(author) = author else { return self.count_lifecycle(request(from, rows_max), time_max).await };
        let until = Instant::now() + time_max;
        let mut counts = LifecycleCounts::default();
        loop {
            let scan = self.core.query(|catalog| catalog.scan_lifecycle(request(from.clone(), actions_max))).await?;
            // This progress is not stored, and only carries the cursor `from`. A commit that has room for only some of the
            // actions returns that cursor.
            let running = Some((LifecyclePass { started: Now::default(), updated: Now::default(), counts }, from));
            let expected = LifecycleProgress { revision: 0, configured: CatalogTime::default(), running, finished: None };
            let batch = ApplyLifecycle { bucket: bucket.id, day, expected, once: Some(Arc::clone(&rules)), scan };
            let applied = self.core.change(|_| Box::pin(self.core.apply_lifecycle(author, batch.clone(), &bucket))).await?;
            counts += applied.counts;
            match applied.progress.running.map(|(_, next)| next) {
                Some(next) if Instant::now() < until => from = next,
                next => return Ok((counts, next)),
            }
        }
    }
}
