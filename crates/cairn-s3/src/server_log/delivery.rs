//! The job that writes the waiting lines as objects (H1).

use std::collections::{BTreeSet, VecDeque};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use cairn_disk::Environment;
use cairn_jobs::{Context, Counter, Job, Registration, Round};
use cairn_store::Store;
use cairn_store::api::{Author, Bucket, Event, ObjectStore, PutObject, StorageClass, StoreError, StoreResult, WriteCondition};
use cairn_store::metering::{Metering, RequestKind};
use cairn_types::records::LogKeyFormat;
use cairn_types::{BucketId, ChecksumAlgorithm, ObjectMetadata};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::time::Instant;

use super::queues::{Batch, Sealed};
use super::{Backlog, LineCounts, logging_of};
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

const LINES_DELIVERED: Counter = Counter("log_lines_delivered");

/// What the delivery needs beside the store.
pub struct DeliveryConfig {
    /// The store as S3 clients see it.
    pub objects: Arc<dyn ObjectStore>,
    /// The tenants' limits and usage.
    pub metering: Arc<Metering>,
    /// For the keys of log objects.
    pub environment: Environment,
    /// The region in partitioned keys.
    pub region: String,
    /// How long a line waits for others to share its object.
    pub interval: Duration,
}

/// The server access logs of one gateway.
pub struct ServerLogs {
    backlog: Arc<Backlog>,
    config: DeliveryConfig,
    /// Held while objects are written, so that the job and a flush do not write the same one.
    writing: tokio::sync::Mutex<()>,
}

impl ServerLogs {
    /// Subscribes to the gateway's records, and starts the job on its first store. The job runs while the result lives.
    #[must_use]
    pub fn start(first: &Store, config: DeliveryConfig) -> Arc<Self> {
        let backlog = Arc::new(Backlog::new(first.config().buffers.server_logs));
        let logs = Arc::new(Self { backlog, config, writing: tokio::sync::Mutex::default() });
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
        self.backlog.queues.lock().waiting().1
    }

    /// Writes every waiting line, and gives up on a target at its first refusal. Call it before the store stops.
    pub async fn flush(&self, at_most: Duration) {
        let all = async {
            loop {
                self.backlog.queues.lock().hurry();
                self.deliver(Duration::ZERO, None).await;
                if self.backlog.queues.lock().waiting().0 == 0 {
                    return;
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        if tokio::time::timeout(at_most, all).await.is_err() {
            let lines = self.backlog.queues.lock().waiting().0;
            tracing::error!(lines, "cannot write the last server access logs; their lines are lost");
        }
    }

    /// Writes batches until none is due. A slow target delays no other.
    async fn deliver(&self, age: Duration, context: Option<&Context>) {
        let _writing = self.writing.lock().await;
        let (mut waiting, mut taken, mut running) = (VecDeque::new(), BTreeSet::new(), FuturesUnordered::new());
        let mut sealed = Instant::now();
        loop {
            if taken.is_empty() || sealed.elapsed() >= POLL_INTERVAL {
                let due = self.backlog.queues.lock().seal(age, |batch| self.key_of(batch));
                waiting.extend(due.into_iter().filter(|bucket| taken.insert(*bucket)));
                sealed = Instant::now();
            }
            while running.len() < CONCURRENCY
                && let Some(bucket) = waiting.pop_front()
            {
                running.push(async move { (bucket, self.attempt(bucket, age, context).await) });
            }
            match tokio::time::timeout(POLL_INTERVAL, running.next()).await {
                Ok(Some((bucket, true))) => waiting.push_back(bucket),
                Ok(Some((bucket, false))) => drop(taken.remove(&bucket)),
                Ok(None) => return,
                Err(_) => {}
            }
        }
    }

    /// Tries to write a bucket's first batch. Returns whether the next one can follow at once.
    async fn attempt(&self, bucket: BucketId, age: Duration, context: Option<&Context>) -> bool {
        let Some(sealed) = self.backlog.queues.lock().first(bucket) else { return false };
        let (Batch { source, lines, opened, .. }, counts) = (&sealed.batch, &self.backlog.counts);
        let (name, target) = (source.name.as_str(), logging_of(source).map_or("", |logging| logging.target.as_str()));
        let counter = match Box::pin(self.write(&sealed)).await {
            Ok(is_written) => is_written.then_some(&counts.delivered),
            Err(error) if is_refusal(&error) && opened.elapsed() >= (4 * age).min(REFUSED_AGE_MAX) => {
                let tenant_id = source.tenant.0;
                tracing::warn!(tenant_id, bucket = name, target, lines, %error, "the target refuses server access logs; they are lost");
                Some(&counts.refused)
            }
            Err(error) => {
                if let Some(context) = context.filter(|_| !is_refusal(&error)) {
                    context.record_error(format_args!("cannot write the server access logs of {name} to {target}: {error}"));
                }
                self.backlog.queues.lock().postpone(bucket, self.config.interval.min(RETRY_DELAY_MAX));
                return false;
            }
        };
        if self.backlog.queues.lock().remove(&sealed)
            && let Some(counter) = counter
        {
            counter.add(*lines);
        }
        if let Some(context) = context {
            context.set(LINES_DELIVERED, counts.delivered.get());
            context.record_progress();
        }
        true
    }

    /// Writes the object as a client's PUT would: encrypted, locked, limited and billed. Returns `false` if it is not wanted.
    async fn write(&self, Sealed { batch, key }: &Sealed) -> StoreResult<bool> {
        let DeliveryConfig { objects, metering, .. } = &self.config;
        // A new object could be locked, and would keep the tenant from being deleted (M7).
        if metering.tenant_limits(batch.source.tenant).await?.termination.is_some_and(|termination| termination.has_begun) {
            return Ok(false);
        }
        let Some(logging) = logging_of(&batch.source) else { return Ok(false) };
        let is_own = |target: &Arc<Bucket>| target.tenant == batch.source.tenant;
        let target = objects.bucket_by_id(logging.target_id).await?.filter(is_own).ok_or(StoreError::NoSuchBucket)?;
        let request = PutObject {
            event: Event::Put,
            bucket: target.id,
            key: key.parse().map_err(|_| StoreError::BucketState("the key of the log object is too long"))?,
            metadata: ObjectMetadata { content_type: Some(Bytes::from_static(b"text/plain")), ..ObjectMetadata::default() },
            tags: Vec::new(),
            condition: WriteCondition::Absent,
            lock: None,
            storage_class: StorageClass::default(),
        };
        let (length, mut inbound) = (batch.text.len() as u64, Inbound::from_memory(batch.text.blocks()));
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
        let author = Author::LOG_DELIVERY.within_limits(metering);
        match put_with_default_encryption(&author, &**objects, &target, request, &mut body).await {
            // No client can guess the key, so an earlier attempt has written it.
            Ok(_) | Err(StoreError::PreconditionFailed) => metering.meter(&target).count_request(RequestKind::Write, length),
            Err(error) => return Err(error),
        }
        Ok(true)
    }

    /// AWS, "Log object key format".
    fn key_of(&self, Batch { source, day, .. }: &Batch) -> String {
        let DeliveryConfig { environment, region, .. } = &self.config;
        let (prefix, format) = logging_of(source).map_or(("", None), |logging| (&logging.prefix, logging.key_format));
        let time = match format {
            Some(LogKeyFormat::PartitionedByEventTime) => day.0,
            _ => environment.clock.wall().as_millis() as u64,
        };
        let time = date::iso8601_string(time);
        let name = format!("{}-{:016X}", time[..19].replace(['T', ':'], "-"), environment.random.next_u64());
        match format {
            None | Some(LogKeyFormat::Simple) => format!("{prefix}{name}"),
            Some(_) => {
                format!("{prefix}{}/{region}/{}/{}/{name}", source.owner.number(), source.name, time[..10].replace('-', "/"))
            }
        }
    }
}

/// Whether the cause is the target's state, and not a fault of the store that will pass.
fn is_refusal(error: &StoreError) -> bool {
    use StoreError::{BucketState, Key, NoSuchBucket, ObjectLock, QuotaExceeded, Suspended};
    matches!(error, NoSuchBucket | QuotaExceeded | Suspended(_) | ObjectLock(_) | Key(_) | BucketState(_))
}

/// It is cancellable, because a batch stays in its queue until it is written.
struct Delivery {
    logs: Weak<ServerLogs>,
    context: Arc<Context>,
}

impl Job for Delivery {
    fn round(&mut self) -> Round<'_> {
        Box::pin(async {
            if let Some(logs) = self.logs.upgrade() {
                logs.deliver(logs.config.interval, Some(&self.context)).await;
            }
            Ok(false)
        })
    }
}
