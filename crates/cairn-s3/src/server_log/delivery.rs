//! The job that writes the waiting lines as objects (H1).
//!
//! A *batch* holds the lines of one log object, and is *sealed* when it gets no more lines. The *target* is the bucket that
//! receives the object. A *gap* records that lines were lost, or that the target refuses them.

use std::collections::{BTreeSet, VecDeque};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use cairn_disk::Environment;
use cairn_jobs::{Context, Counter, Job, Registration, Round};
use cairn_store::Store;
use cairn_store::api::{
    Author, Bucket, Event, ObjectLock, ObjectStore, PutObject, Retention, StorageClass, StoreError, StoreResult, WriteCondition,
};
use cairn_store::directory::termination_of;
use cairn_store::log_gaps::{Cause, Gap, Gaps};
use cairn_store::metering::{Metering, RequestKind};
use cairn_types::records::LogKeyFormat;
use cairn_types::{BucketId, ChecksumAlgorithm, ObjectMetadata, WallTime};
use futures::future::FusedFuture as _;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use tokio::time::Instant;

use super::queues::{Batch, Sealed};
use super::{Backlog, LineCounts, line, logging_of};
use crate::auth::PayloadMode;
use crate::body::{Expectations, Inbound, VerifiedBody};
use crate::checksum::headers::DeclaredDigests;
use crate::operation::put_with_default_encryption;
use crate::text::date;

/// How often the job checks for batches.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The most objects that are written at once. Each bucket has at most one of them.
const CONCURRENCY: usize = 16;
const RETRY_DELAY_MAX: Duration = Duration::from_secs(10);
/// The age up to which a batch waits for a target that refuses it. The bucket's later lines wait behind it.
const REFUSED_AGE_MAX: Duration = Duration::from_mins(4);
/// The retention of a terminated tenant's log objects. It replaces the target's default retention, and only has to last until
/// the object is committed.
const TERMINATED_RETENTION: Duration = Duration::from_secs(10);
/// How often a long delivery saves the gaps.
const SAVE_INTERVAL: Duration = Duration::from_secs(2);

const LINES_DELIVERED: Counter = Counter("log_lines_delivered");

/// What the delivery needs beside the store.
pub struct DeliveryConfig {
    /// The store as S3 clients see it.
    pub objects: Arc<dyn ObjectStore>,
    /// The tenants' limits and usage.
    pub metering: Arc<Metering>,
    /// The clock, and the randomness in the keys of log objects.
    pub environment: Environment,
    /// The region in partitioned keys.
    pub region: String,
    /// How long a line waits for others to share its object.
    pub interval: Duration,
}

/// The server access logs of one gateway.
pub struct ServerLogs {
    backlog: Arc<Backlog>,
    pub(super) config: DeliveryConfig,
    /// The gateway's first store, which runs the job and holds the gaps.
    first: Arc<Store>,
    /// The gaps that are being saved. They stay here if the save fails or is cancelled.
    saving: tokio::sync::Mutex<Gaps>,
    /// Held while objects are written, so that the job and a flush do not write the same one.
    writing: tokio::sync::Mutex<()>,
}

impl ServerLogs {
    /// Subscribes to the gateway's records, and starts the job on its first store. The job runs while the result lives.
    #[must_use]
    pub fn start(first: &Arc<Store>, config: DeliveryConfig) -> Arc<Self> {
        let logs = Arc::new(Self {
            backlog: Arc::new(Backlog::new(first.config().buffers.server_logs)),
            config,
            first: first.clone(),
            saving: tokio::sync::Mutex::default(),
            writing: tokio::sync::Mutex::default(),
        });
        first.config().views.subscribe(&logs.backlog);
        let weak = Arc::downgrade(&logs);
        let create = move |context| Delivery { logs: weak.clone(), context };
        first
            .jobs()
            .start(Registration::new("server-access-logs", POLL_INTERVAL, create).progress(LINES_DELIVERED).cancellable());
        logs
    }

    /// What has become of the lines since startup.
    #[must_use]
    pub fn counts(&self) -> &LineCounts {
        &self.backlog.counts
    }

    /// The age of the oldest line that waits.
    #[must_use]
    pub fn lag(&self) -> Duration {
        self.backlog.queues.lock().oldest_age()
    }

    /// The number of lines that wait.
    #[must_use]
    pub fn waiting(&self) -> u64 {
        self.backlog.queues.lock().waiting_lines()
    }

    pub(super) fn now(&self) -> WallTime {
        self.config.environment.clock.wall_time()
    }

    async fn save_gaps(&self) -> StoreResult<()> {
        let mut saving = self.saving.lock().await;
        let unsaved = std::mem::take(&mut self.backlog.queues.lock().unsaved);
        for gap in unsaved.0 {
            saving.add(gap);
        }
        if !saving.0.is_empty() {
            saving.save(&self.first, self.now()).await?;
            saving.0.clear();
        }
        Ok(())
    }

    /// Returns the gaps of all gateways. It saves this gateway's gaps first, so the result includes them.
    pub(super) async fn gaps(&self) -> StoreResult<Gaps> {
        self.save_gaps().await?;
        Gaps::load(&self.first, self.now()).await
    }

    /// Gives the target of a migration the gaps of this store.
    pub async fn copy_gaps(&self, target: &Store) -> StoreResult<()> {
        self.gaps().await?.save(target, self.now()).await
    }

    /// Writes the waiting lines now, before their interval ends. Lines that cannot be written within `at_most` keep waiting.
    pub async fn write_waiting(&self, at_most: Duration) {
        self.backlog.queues.lock().seal(Duration::ZERO, |batch| self.key_of(batch));
        let _ = tokio::time::timeout(at_most, self.deliver(self.config.interval, None)).await;
    }

    fn take_all(&self) -> Vec<Arc<Sealed>> {
        let mut queues = self.backlog.queues.lock();
        queues.seal(Duration::ZERO, |batch| self.key_of(batch));
        queues.take_sealed()
    }

    /// Writes the waiting lines to the target of a finished migration, or records their loss there. A batch keeps its key, so
    /// one that the migration has already copied is not written again.
    pub async fn hand_over(&self, target: &Store, at_most: Duration) -> StoreResult<()> {
        let deadline = Instant::now() + at_most;
        let mut gaps = Gaps::default();
        for sealed in self.take_all() {
            match tokio::time::timeout_at(deadline, Box::pin(self.write(target, None, &sealed))).await {
                Ok(Ok(_)) => self.counts().delivered.add(sealed.batch.lines),
                failed => {
                    let cause = if let Ok(Err(error)) = failed { refusal(&error) } else { None };
                    gaps.add(sealed.batch.gap(cause.unwrap_or(Cause::ServiceUnavailable), self.now()));
                    self.counts().refused.add(sealed.batch.lines);
                }
            }
        }
        gaps.save(target, self.now()).await
    }

    /// Writes every waiting line, and gives up on a target at its first refusal. Call it before the store stops.
    pub async fn flush(&self, at_most: Duration) {
        let all = async {
            loop {
                self.backlog.queues.lock().hurry();
                self.deliver(Duration::ZERO, None).await;
                if self.backlog.queues.lock().waiting_lines() == 0 {
                    return;
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        if tokio::time::timeout(at_most, all).await.is_err() {
            let lines = self.backlog.queues.lock().waiting_lines();
            tracing::error!(lines, "cannot write the last server access logs; their lines are lost");
            for sealed in self.take_all() {
                self.backlog.queues.lock().record_loss(sealed.batch.gap(Cause::ServiceUnavailable, self.now()));
            }
        }
        if let Err(error) = self.save_gaps().await {
            tracing::error!(%error, "cannot record that server access logs lack lines");
        }
    }

    /// Writes batches until none is due. A batch is due when it is full or at least `age` old. A slow target delays no other.
    async fn deliver(&self, age: Duration, context: Option<&Context>) {
        let _writing = self.writing.lock().await;
        let mut waiting = VecDeque::new();
        // The buckets that are waiting or running.
        let mut taken = BTreeSet::new();
        let mut running = FuturesUnordered::new();
        let mut last_sealed = Instant::now();
        loop {
            if taken.is_empty() || last_sealed.elapsed() >= POLL_INTERVAL {
                let due = self.backlog.queues.lock().seal(age, |batch| self.key_of(batch));
                for bucket in due {
                    if taken.insert(bucket) {
                        waiting.push_back(bucket);
                    }
                }
                last_sealed = Instant::now();
            }
            while running.len() < CONCURRENCY
                && let Some(bucket) = waiting.pop_front()
            {
                running.push(async move { (bucket, self.attempt(bucket, age, context).await) });
            }
            match tokio::time::timeout(POLL_INTERVAL, running.next()).await {
                Ok(Some((bucket, can_continue))) if can_continue => waiting.push_back(bucket),
                Ok(Some((bucket, _))) => {
                    taken.remove(&bucket);
                }
                Ok(None) => return,
                Err(_) => {}
            }
        }
    }

    /// Tries to write a bucket's first batch. Returns whether the next one can follow at once.
    async fn attempt(&self, bucket: BucketId, age: Duration, context: Option<&Context>) -> bool {
        let Some(sealed) = self.backlog.queues.lock().first(bucket) else { return false };
        let Batch { source, lines, opened, .. } = &sealed.batch;
        let counts = &self.backlog.counts;
        let name = source.name.as_str();
        let target = logging_of(source).map_or("", |logging| logging.target.as_str());
        let result = Box::pin(self.write(&*self.config.objects, Some(&self.config.metering), &sealed)).await;
        let gap = result.as_ref().err().and_then(refusal).map(|cause| sealed.batch.gap(cause, self.now()));
        match result {
            Ok(is_written) => {
                let mut queues = self.backlog.queues.lock();
                if queues.remove(&sealed) && is_written {
                    counts.delivered.add(*lines);
                }
            }
            Err(error) => {
                let Some(gap) = gap else {
                    // The store has failed, and the batch waits until it recovers.
                    if let Some(context) = context {
                        context.record_error(format_args!("cannot write the server access logs of {name} to {target}: {error}"));
                    }
                    self.postpone(bucket);
                    return false;
                };
                // A refused batch is retried for four intervals. A flush has the age zero, so it does not retry.
                let retry_period = (4 * age).min(REFUSED_AGE_MAX);
                if opened.elapsed() < retry_period {
                    // A gap without lines reports the refusal, although nothing is lost yet.
                    self.backlog.queues.lock().unsaved.add(Gap { lines: 0, ..gap });
                    self.postpone(bucket);
                    return false;
                }
                let tenant_id = source.tenant.0;
                tracing::warn!(tenant_id, bucket = name, target, lines, %error, "the target refuses server access logs; they are lost");
                let mut queues = self.backlog.queues.lock();
                if queues.remove(&sealed) {
                    counts.refused.add(*lines);
                    queues.record_loss(gap);
                }
            }
        }
        if let Some(context) = context {
            context.set(LINES_DELIVERED, counts.delivered.get());
            context.record_progress();
        }
        true
    }

    fn postpone(&self, bucket: BucketId) {
        self.backlog.queues.lock().postpone(bucket, self.config.interval.min(RETRY_DELAY_MAX));
    }

    /// Writes the object as a client's PUT would: encrypted, locked, limited and billed. Returns `false`, and writes nothing, if
    /// the tenant's deletion has begun or the source bucket has no logging configuration.
    async fn write(
        &self,
        objects: &dyn ObjectStore,
        metering: Option<&Arc<Metering>>,
        Sealed { batch, key }: &Sealed,
    ) -> StoreResult<bool> {
        let termination = termination_of(objects, batch.source.tenant).await?;
        // A new object could be locked, and would keep the tenant from being deleted (M7).
        if termination.is_some_and(|termination| termination.has_begun) {
            return Ok(false);
        }
        let Some(logging) = logging_of(&batch.source) else { return Ok(false) };
        let is_own = |target: &Arc<Bucket>| target.tenant == batch.source.tenant;
        let target = objects.bucket_by_id(logging.target_id).await?.filter(is_own).ok_or(StoreError::NoSuchBucket)?;
        // During a termination, the object gets only a short retention. With the target's default retention, any client could
        // postpone the tenant's deletion, because even a denied request causes a log object.
        let default_retention = if termination.is_some() { target.lock.and_then(|lock| lock.default_retention) } else { None };
        let retention =
            default_retention.map(|default| Retention { mode: default.mode, until: self.now().after(TERMINATED_RETENTION) });
        let request = PutObject {
            event: Event::Put,
            bucket: target.id,
            key: key.parse().map_err(|_| StoreError::BucketState("the key of the log object is too long"))?,
            metadata: ObjectMetadata { content_type: Some(Bytes::from_static(b"text/plain")), ..ObjectMetadata::default() },
            tags: Vec::new(),
            condition: WriteCondition::Absent,
            lock: retention.map(|retention| ObjectLock { retention: Some(retention), ..ObjectLock::default() }),
            storage_class: StorageClass::default(),
        };
        let gaps = self.backlog.queues.lock().unmarked(batch.source.id);
        let gap_lines = Bytes::from(line::of_gaps(&gaps, &batch.source));
        let length = (gap_lines.len() + batch.text.len()) as u64;
        let mut inbound = Inbound::from_memory(std::iter::once(gap_lines).chain(batch.text.blocks()));
        let expectations = Expectations {
            payload: PayloadMode::Unsigned,
            chunk_signer: None,
            length,
            length_min: None,
            declared: DeclaredDigests::default(),
            wants_etag: true,
            default_checksum: Some(ChecksumAlgorithm::Crc64Nvme),
            idle_timeout: REFUSED_AGE_MAX,
        };
        let mut body = VerifiedBody::new(&mut inbound, expectations);
        let author =
            metering.map_or_else(|| Author::LOG_DELIVERY.clone(), |metering| Author::LOG_DELIVERY.within_limits(metering));
        match put_with_default_encryption(&author, objects, &target, request, &mut body).await {
            Ok(_) => self.backlog.queues.lock().marked(&gaps),
            // No client can guess the key, so an earlier attempt has written it.
            Err(StoreError::PreconditionFailed) => {}
            Err(error) => return Err(error),
        }
        if let Some(metering) = metering {
            metering.meter(&target).count_request(RequestKind::Write, length);
        }
        Ok(true)
    }

    /// Generates the key of a batch's log object (AWS, "Log object key format").
    fn key_of(&self, Batch { source, day, .. }: &Batch) -> String {
        let DeliveryConfig { environment, region, .. } = &self.config;
        let (prefix, format) = logging_of(source).map_or(("", None), |logging| (&logging.prefix, logging.key_format));
        let time = match format {
            Some(LogKeyFormat::PartitionedByEventTime) => day.0,
            _ => environment.clock.wall_time().0,
        };
        let time = date::iso8601_string(time);
        let timestamp = time[.."YYYY-MM-DDThh:mm:ss".len()].replace(['T', ':'], "-");
        let name = format!("{timestamp}-{:016X}", environment.random.next_u64());
        match format {
            None | Some(LogKeyFormat::Simple) => format!("{prefix}{name}"),
            Some(_) => {
                let partition = time[.."YYYY-MM-DD".len()].replace('-', "/");
                format!("{prefix}{}/{region}/{}/{partition}/{name}", source.owner.number(), source.name)
            }
        }
    }
}

/// Returns the cause if the target's state made it refuse the object. Returns `None` for a transient fault of the store.
fn refusal(error: &StoreError) -> Option<Cause> {
    match error {
        StoreError::NoSuchBucket => Some(Cause::NoSuchBucket),
        StoreError::QuotaExceeded => Some(Cause::QuotaExceeded),
        StoreError::Key(_) => Some(Cause::KeyUnusable),
        StoreError::Suspended(_) | StoreError::ObjectLock(_) | StoreError::BucketState(_) => Some(Cause::InvalidBucketState),
        _ => None,
    }
}

/// The delivery job. It is cancellable, because a batch stays in its queue until it is written.
struct Delivery {
    logs: Weak<ServerLogs>,
    context: Arc<Context>,
}

impl Job for Delivery {
    fn round(&mut self) -> Round<'_> {
        Box::pin(async {
            if let Some(logs) = self.logs.upgrade() {
                // Under a steady load, `deliver` does not return, so the gaps are saved periodically while it runs.
                let mut delivery = std::pin::pin!(logs.deliver(logs.config.interval, Some(&self.context)).fuse());
                while !delivery.is_terminated() {
                    let (saved, _) = tokio::join!(logs.save_gaps(), tokio::time::timeout(SAVE_INTERVAL, &mut delivery));
                    if let Err(error) = saved {
                        self.context.record_error(format_args!("cannot record that server access logs lack lines: {error}"));
                    }
                }
            }
            Ok(false)
        })
    }
}
