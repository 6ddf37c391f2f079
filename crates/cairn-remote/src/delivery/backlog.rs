//! Counts the queues that stay busy, reports them, and drops the changes that exceed a remote's limit (N3).

use std::collections::{HashMap, VecDeque};
use std::ops::RangeInclusive;
use std::time::Duration;

use cairn_catalog::{ListSetAside, QueueUpdate};
use cairn_store::api::StoreSettings as _;
use cairn_store::jobs::Context;
use cairn_types::records::{Purpose, RemoteRecord};
use cairn_types::{BucketId, WallTime};
use parking_lot::Mutex;

use super::counters;
use super::worker::{PAGE, Worker};
use crate::RemoteResult;

/// How often a busy queue is counted.
const INTERVAL: Duration = Duration::from_secs(1);
/// How often a queue is read while none of its tasks ends.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Each interval grows by this much for each busy queue, which bounds the queries of all of them.
const INTERVAL_PER_QUEUE: Duration = Duration::from_millis(20);

struct Backlog {
    remote: String,
    limit: u64,
    length: u64,
    is_replication: bool,
    /// The time of the oldest change that has not arrived.
    oldest: Option<WallTime>,
}

/// The busy queues of one database.
#[derive(Default)]
pub struct Backlogs(Mutex<HashMap<u64, Backlog>>);

impl Backlogs {
    fn stretched(&self, interval: Duration) -> Duration {
        interval + INTERVAL_PER_QUEUE * self.0.lock().len() as u32
    }

    /// How long a worker waits for its tasks before it looks for new changes.
    pub fn poll_interval(&self) -> Duration {
        self.stretched(POLL_INTERVAL)
    }

    /// Sets the job's gauges.
    pub fn publish(&self, context: &Context, now: WallTime) {
        let all = self.0.lock();
        let mut by_remote: HashMap<(&str, u64), u64> = HashMap::new();
        for backlog in all.values() {
            *by_remote.entry((&backlog.remote, backlog.limit)).or_default() += backlog.length;
        }
        context.set(counters::BACKLOG, by_remote.values().sum());
        let percentages = by_remote.iter().map(|((_, limit), length)| length * 100 / limit.max(&1));
        context.set(counters::BACKLOG_PERCENT, percentages.max().unwrap_or(0));
        for (counter, is_replication) in [(counters::EVENT_AGE, false), (counters::REPLICATION_AGE, true)] {
            let oldest =
                all.values().filter(|backlog| backlog.is_replication == is_replication).filter_map(|one| one.oldest).min();
            context.set(counter, oldest.map_or(0, |oldest| now.since(oldest).as_secs()));
        }
    }

    /// Records a queue, and returns how many changes it must drop. Only the longest queue of a remote drops any.
    fn excess(&self, queue: u64, backlog: Backlog) -> u64 {
        let mut all = self.0.lock();
        let mut total = backlog.length;
        let mut is_longest = true;
        for (id, other) in &*all {
            if *id != queue && other.remote == backlog.remote {
                total += other.length;
                is_longest &= other.length <= backlog.length;
            }
        }
        let excess = if is_longest { total.saturating_sub(backlog.limit) } else { 0 };
        all.insert(queue, backlog);
        excess
    }
}

/// Removes a queue from the backlogs when its worker ends.
struct Registered<'a>(&'a Worker);

impl Drop for Registered<'_> {
    fn drop(&mut self) {
        self.0.backlogs.0.lock().remove(&self.0.queue);
    }
}

impl Worker {
    /// Never returns. It runs beside the delivery, which a slow remote can hold up for long.
    pub async fn watch_backlog(&self, error: &Mutex<Option<String>>) {
        let _registered = Registered(self);
        let mut pages = VecDeque::new();
        loop {
            tokio::time::sleep(self.backlogs.stretched(INTERVAL)).await;
            // Errors are ignored here, because the delivery reports the errors of the catalog.
            while self.apply_limit(&mut pages, error).await.unwrap_or(false) {}
        }
    }

    /// Drops the first of the changes that are set aside, and returns their number.
    pub async fn drop_set_aside(&self, bucket: BucketId, limit: u32) -> RemoteResult<u64> {
        let page = self.store.set_aside(ListSetAside { queue: self.queue, after: None, limit }).await?;
        if !page.entries.is_empty() {
            let changes = page.entries.iter().map(|entry| entry.change.id()).collect();
            self.update(bucket, Vec::new(), Some(QueueUpdate::Discard(changes))).await;
        }
        Ok(page.entries.len() as u64)
    }

    /// Counts the changes after the sequence number `head_end`.
    ///
    /// `pages` holds the first and last sequence number of each full page that was counted, so that each change is read once. A
    /// page that was partly delivered no longer counts, so the count is never too high.
    async fn count_after(&self, head_end: u64, pages: &mut VecDeque<RangeInclusive<u64>>) -> RemoteResult<u64> {
        pages.retain(|page| *page.start() > head_end);
        loop {
            let after = pages.back().map_or(head_end, |page| *page.end());
            let changes = self.store.changes(self.queue, after, PAGE).await?.changes;
            let Some(last_of_full_page) = changes.get(PAGE as usize - 1) else {
                return Ok(pages.len() as u64 * u64::from(PAGE) + changes.len() as u64);
            };
            pages.push_back(changes[0].sequence..=last_of_full_page.sequence);
        }
    }

    /// Counts the queue, and drops at most one page. Returns whether it dropped any. `pages` is as for [`Self::count_after`].
    async fn apply_limit(&self, pages: &mut VecDeque<RangeInclusive<u64>>, error: &Mutex<Option<String>>) -> RemoteResult<bool> {
        let head = self.store.changes(self.queue, 0, PAGE).await?;
        let oldest = head.oldest();
        let Some(queue) = head.queue else { return Ok(false) };
        let mut length = head.changes.len() as u64;
        if let Some(last) = head.changes.get(PAGE as usize - 1) {
            length += self.count_after(last.sequence, pages).await?;
        }
        // A remote that does not exist will receive nothing, so its limit is a single page.
        let limit =
            self.remotes.objects.setting::<RemoteRecord>(&queue.remote).await?.map_or(u64::from(PAGE), |one| one.backlog_max);
        let first = head.changes.first().map(|change| change.record.time);
        let is_replication = queue.purpose == Purpose::Replication;
        // The set-aside changes of a replication queue do not count towards the limit. If one were dropped, a comparison would
        // find its delete marker again, and set it aside again.
        let set_aside = if is_replication { 0 } else { queue.state.checks.set_aside };
        let backlog = Backlog { remote: queue.remote, limit, length: length + set_aside, is_replication, oldest };
        let excess = self.backlogs.excess(self.queue, backlog);
        if excess > 0 && set_aside > 0 {
            let dropped = self.drop_set_aside(queue.bucket, excess.min(PAGE.into()) as u32).await?;
            self.context.add(counters::DROPPED, dropped);
            return Ok(dropped > 0);
        }
        if excess > 0
            && let Some(first) = first
        {
            let remove: Vec<u64> = head.changes.iter().take(excess as usize).map(|change| change.sequence).collect();
            self.context.add(counters::DROPPED, if is_replication { 0 } else { remove.len() as u64 });
            self.update(queue.bucket, remove, Some(QueueUpdate::Dropped(first))).await;
            return Ok(true);
        }
        let error = error.lock().clone();
        if (length, &error) != (queue.state.backlog, &queue.state.error) {
            self.update(queue.bucket, Vec::new(), Some(QueueUpdate::Report(length, error))).await;
        }
        Ok(false)
    }
}
