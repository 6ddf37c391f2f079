//! Counts requests and their bytes in memory, and adds them to the catalog exactly once (M1).

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use cairn_catalog::{AddTraffic, METERED_BUCKETS_MAX, MeteredBucket};
use cairn_jobs::{Context, Counter, Job, JobError, Registration, Round};
use cairn_replica::catalog_port::with_timeout;
use cairn_types::records::{Hour, Traffic};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::Metering;
use crate::api::Bucket;

/// How often the counts are saved. A crash loses the counts of this interval plus the duration of the commit.
const INTERVAL: Duration = Duration::from_secs(4);
/// The age of the oldest count that the catalog lacks.
pub const UNSAVED_SECONDS: Counter = Counter("unsaved_seconds");
const REQUESTS_SAVED: Counter = Counter("requests_saved");

/// The kinds of request that are counted separately.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs, reason = "described by the fields of `Traffic`")]
pub enum RequestKind {
    Read,
    Write,
    List,
    Delete,
}

/// The traffic of one bucket since the job last collected it.
#[derive(Debug)]
pub struct BucketMeter {
    bucket: MeteredBucket,
    traffic: Mutex<Traffic>,
}

impl BucketMeter {
    /// Counts a request and the bytes of its body.
    pub fn count_request(&self, kind: RequestKind, bytes_in: u64) {
        let traffic = &mut *self.traffic.lock();
        traffic.bytes_in += bytes_in;
        match kind {
            RequestKind::Read => traffic.reads += 1,
            RequestKind::Write => traffic.writes += 1,
            RequestKind::List => traffic.lists += 1,
            RequestKind::Delete => traffic.deletes += 1,
        }
    }

    /// Counts a piece of a response body, so that a crash does not lose a long download.
    pub fn count_sent(&self, bytes: u64) {
        self.traffic.lock().bytes_out += bytes;
    }

    /// Counts the body of a request that replication has sent.
    pub fn count_replicated(&self, bytes: u64) {
        self.traffic.lock().bytes_replicated += bytes;
    }
}

impl Metering {
    /// The meter of a bucket.
    #[must_use]
    pub fn meter(&self, bucket: &Bucket) -> Arc<BucketMeter> {
        let new = || {
            let bucket = MeteredBucket { tenant: bucket.tenant, id: bucket.id, name: bucket.name.clone() };
            Arc::new(BucketMeter { bucket, traffic: Mutex::default() })
        };
        Arc::clone(self.meters.lock().entry(bucket.id).or_insert_with(new))
    }

    /// Resets every meter, and removes those that no request holds.
    fn collect_traffic(&self) -> Vec<(MeteredBucket, Traffic)> {
        let mut collected = Vec::new();
        self.meters.lock().retain(|_, meter| {
            // Check for holders before taking the counts. Otherwise a request could add to the meter and release it in between,
            // and its counts would be removed with the meter.
            let is_held = Arc::strong_count(meter) > 1;
            let traffic = std::mem::take(&mut *meter.traffic.lock());
            if traffic != Traffic::default() {
                collected.push((meter.bucket.clone(), traffic));
            }
            is_held
        });
        collected
    }
}

pub(super) fn job(metering: Weak<Metering>) -> Registration {
    let backlog = Arc::default();
    let create = move |context| Saver { metering: metering.clone(), context, backlog: Arc::clone(&backlog) };
    Registration::new("metering", INTERVAL, create).progress(REQUESTS_SAVED).cancellable()
}

/// The counts that the catalog has not acknowledged. They survive a restart of the job, and so do the batch numbers.
#[derive(Default)]
struct Backlog {
    waiting: BTreeMap<Hour, BTreeMap<MeteredBucket, Traffic>>,
    /// The batch that may have been committed. It is repeated unchanged until it is acknowledged.
    sent: Option<AddTraffic>,
    last_batch: u64,
    /// When the oldest unsaved count was collected.
    since: Option<Instant>,
}

impl Backlog {
    fn add(&mut self, hour: Hour, collected: Vec<(MeteredBucket, Traffic)>) {
        for (bucket, traffic) in collected {
            *self.waiting.entry(hour).or_default().entry(bucket).or_default() += traffic;
            self.since.get_or_insert_with(Instant::now);
        }
    }

    fn next_batch(&mut self, writer: u64) -> Option<AddTraffic> {
        if self.sent.is_none() {
            let mut oldest = self.waiting.first_entry()?;
            let buckets = std::iter::from_fn(|| oldest.get_mut().pop_first()).take(METERED_BUCKETS_MAX).collect();
            self.last_batch += 1;
            self.sent = Some(AddTraffic { writer, batch: self.last_batch, hour: *oldest.key(), buckets });
            if oldest.get().is_empty() {
                oldest.remove();
            }
        }
        self.sent.clone()
    }
}

struct Saver {
    metering: Weak<Metering>,
    context: Arc<Context>,
    backlog: Arc<Mutex<Backlog>>,
}

impl Saver {
    async fn save(&self) -> Result<bool, JobError> {
        let Some(metering) = self.metering.upgrade() else { return Ok(false) };
        self.backlog.lock().add(Hour::of(metering.now()), metering.collect_traffic());
        let Some(since) = self.backlog.lock().since else { return Ok(false) };
        self.context.set(UNSAVED_SECONDS, since.elapsed().as_secs());
        let core = &metering.databases.first().core;
        let next_batch = || self.backlog.lock().next_batch(metering.writer);
        while let Some(batch) = next_batch() {
            let requests = batch.buckets.iter().map(|(_, all)| all.reads + all.writes + all.lists + all.deletes).sum();
            with_timeout(core.config.catalog_deadline, core.catalog.add_traffic(batch)).await?;
            self.backlog.lock().sent = None;
            self.context.advance(REQUESTS_SAVED, requests);
        }
        self.backlog.lock().since = None;
        self.context.set(UNSAVED_SECONDS, 0);
        Ok(false)
    }
}

impl Job for Saver {
    fn round(&mut self) -> Round<'_> {
        Box::pin(self.save())
    }

    fn stop(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            if !matches!(tokio::time::timeout(INTERVAL, self.save()).await, Ok(Ok(_))) {
                tracing::warn!("cannot save the last request counts; the usage history will lack them");
            }
        })
    }
}
