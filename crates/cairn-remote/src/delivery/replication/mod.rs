//! Keeps a bucket's replica current, and verifies it (N4, N5, N8 to N12).
//!
//! - `history` reads a key's versions with their status, and `key` makes the replica equal to them. `plan` and `adoption`
//!   have its decisions.
//! - `compare` finds the differences between a bucket and its replica, and `verify` reports them. `suspicion` decides which
//!   of them count, and `data` compares the bytes.
//! - `locks` decides which lock a replica needs, and `relock` gives it to existing replicas.
//! - `destination` and `upload` send the requests, with `headers`. `names` refuses the keys that a destination would mangle.

mod adoption;
mod compare;
mod data;
mod destination;
mod headers;
mod history;
mod key;
mod locks;
mod names;
mod plan;
mod relock;
mod suspicion;
#[cfg(test)]
mod tests;
mod upload;
mod verify;

use std::sync::Arc;
use std::time::Duration;

use cairn_catalog::QueueUpdate;
use cairn_store::Store;
use cairn_store::api::{Author, Bucket, GetObject, ObjectContent, ObjectHead, ObjectStore as _, StoreError};
use cairn_store::encryption::{DataKey, EncryptionMode, WrappingKey};
use cairn_types::records::{ObjectEncryptionRecord, QueueState, RemoteService, ReplicaSample, ReplicationRecord};
use cairn_types::{BucketId, ObjectKey, UploadId, VersionId};
use parking_lot::Mutex;
use tokio::sync::{OnceCell, Semaphore};
use tokio::time::Instant;

pub use self::compare::{ComparedPage, Comparison};
use self::destination::Destination;
use self::upload::Data;
pub use self::upload::Uploads;
pub use self::verify::verification_view;
use super::control::not_replicated;
use super::events::not_allowed;
use super::worker::Worker;
use crate::{RemoteError, RemoteResult, Remotes};

/// How many keys of one bucket are sent or examined at once, apart from large uploads.
const KEYS_AT_ONCE: usize = 16;
/// How long the rules, the remote's grants and the destination's versioning count as unchanged.
const FRESH: Duration = Duration::from_secs(1);
/// How often the sender tries to read the sample (N8). If all attempts fail, delivery goes on. A destination that was replaced
/// then gets new versions before the older ones.
const SAMPLE_ATTEMPTS: u32 = 4;
/// Under a rule's prefix, the key of the uploads that test a destination. They are never completed.
const PROBE_KEY: &str = "cairn-probe";

/// A bucket's replication, with its rules at one moment.
pub struct Replication {
    store: Arc<Store>,
    bucket: Bucket,
    rules: ReplicationRecord,
    /// It is connected only if a key needs it, so that a disabled rule drains its queue while the destination is down.
    destination: OnceCell<RemoteResult<Destination>>,
}

fn is_gone(error: &StoreError) -> bool {
    matches!(error, StoreError::NoSuchKey | StoreError::NoSuchVersion | StoreError::IsDeleteMarker { .. })
}

fn probe_key(rules: &ReplicationRecord) -> String {
    format!("{}{PROBE_KEY}", rules.enabled().next().and_then(|rule| rule.filter.prefix.as_deref()).unwrap_or_default())
}

impl Replication {
    async fn load(remotes: &Remotes, id: BucketId) -> RemoteResult<Self> {
        let (bucket, _) = remotes.stored_bucket(id).await?.ok_or(StoreError::NoSuchBucket)?;
        let rules = bucket.config.get::<ReplicationRecord>()?.cloned().ok_or_else(|| not_replicated(&bucket))?;
        let store = remotes.store(id.database())?.clone();
        Ok(Self { store, bucket, rules, destination: OnceCell::new() })
    }

    async fn connect(&self, remotes: &Remotes) -> RemoteResult<Destination> {
        remotes.destination(&self.bucket, &self.rules).await?.map_err(RemoteError::Conflict)
    }

    async fn state(&self) -> RemoteResult<QueueState> {
        Ok(self.store.changes(self.rules.queue, 0, 0).await?.queue.map_or_default(|queue| queue.state))
    }

    fn request(&self, key: &ObjectKey, id: VersionId, part_number: Option<u32>) -> GetObject {
        GetObject { bucket: self.bucket.id, key: key.clone(), version_id: Some(id), part_number }
    }

    /// `None` if the version was deleted.
    async fn head(&self, key: &ObjectKey, id: VersionId) -> RemoteResult<Option<ObjectHead>> {
        match self.store.head_object(self.request(key, id, None)).await {
            Err(error) if is_gone(&error) => Ok(None),
            found => Ok(Some(found?)),
        }
    }

    /// Opens a version's data from an offset on.
    async fn open(&self, remotes: &Remotes, key: &ObjectKey, id: VersionId, offset: u64) -> RemoteResult<(ObjectHead, Data)> {
        let opened = self.store.get_object(self.request(key, id, Some(1))).await?;
        let content = match (opened.content, opened.head.metadata.attributes.get::<ObjectEncryptionRecord>()?) {
            (_, Some(ObjectEncryptionRecord { mode: EncryptionMode::Customer, .. })) => {
                return Err(RemoteError::Untransferable("it is encrypted with a customer's key (SSE-C)".to_owned()));
            }
            (ObjectContent::Encrypted(content), Some(record)) => {
                let keys = WrappingKey::Managed(remotes.objects.key_service());
                content.decrypt(DataKey::open(record, keys).await?)?
            }
            (content, _) => content,
        };
        let data = Data::new(content.stream(offset.min(opened.head.length)..opened.head.length));
        Ok((opened.head, data))
    }
}

impl Remotes {
    /// Connects to the destination of a bucket's rules (N5, N6, N9). The inner error says why it is unsuitable, and a tenant may
    /// see it.
    pub(super) async fn destination(
        &self,
        bucket: &Bucket,
        rules: &ReplicationRecord,
    ) -> RemoteResult<Result<Destination, String>> {
        let remote = self.connected(&rules.remote).await?;
        if !remote.record.allows(bucket.tenant, Some(&rules.bucket)) {
            return Err(not_allowed(&rules.remote));
        }
        let client = self.s3_client(&rules.remote).await?;
        let mut destination = match Destination::connect(remote, client, &rules.bucket, self.objects.clone()).await? {
            Ok(destination) => destination,
            unsuitable => return Ok(unsuitable),
        };
        if self.is_itself(bucket, rules, &destination).await? {
            return Ok(Err(format!("the remote {} leads to this store, and a bucket cannot be its own replica", rules.remote)));
        }
        if let Some(metering) = &self.metering {
            destination.throttle = metering.throttle(bucket.tenant, Some(bucket), false).await?;
            destination.meter = Some(metering.meter(bucket));
        }
        Ok(Ok(destination))
    }

    /// Whether the destination is the source bucket itself. To find out, this starts a multipart upload at the destination, and
    /// looks for that upload in the source bucket. The test is needed only if the remote's access key belongs to the bucket's own
    /// tenant.
    async fn is_itself(&self, bucket: &Bucket, rules: &ReplicationRecord, destination: &Destination) -> RemoteResult<bool> {
        let RemoteService::S3 { access_key_id, .. } = &destination.remote.record.service else { return Ok(false) };
        let has_key_of_tenant = self.objects.access_key(access_key_id).await?.is_some_and(|key| key.tenant == bucket.tenant);
        if !has_key_of_tenant {
            return Ok(false);
        }
        let names_other_bucket =
            self.objects.bucket(bucket.tenant, &rules.bucket).await?.is_some_and(|named| named.id != bucket.id);
        if names_other_bucket || destination.remote.uploads.is_known_as_other(rules.queue) {
            return Ok(false);
        }
        let name = probe_key(rules);
        let upload = match destination.create_upload(destination.upload_request(&name)).await {
            Err(RemoteError::Refused(_)) => return Ok(false),
            created => created?.id,
        };
        let found = match (name.parse(), UploadId::parse(&upload)) {
            (Ok(key), Some(upload_id)) => {
                self.objects.upload(cairn_store::api::UploadName { bucket: bucket.id, key, upload_id }).await
            }
            _ => Err(StoreError::NoSuchUpload),
        };
        destination.abort(&name, &upload).await;
        match found {
            Err(StoreError::NoSuchUpload) => {
                destination.remote.uploads.note_as_other(rules.queue);
                Ok(false)
            }
            found => Ok(found.map(|_| true)?),
        }
    }
}

/// A [`Replication`], with the times at which its loading started and ended.
struct Loaded {
    started: Instant,
    ended: Instant,
    replication: RemoteResult<Arc<Replication>>,
}

/// What the tasks of one replication queue share.
pub struct Sender<'a> {
    worker: &'a Worker,
    slots: Semaphore,
    /// Each large upload that runs or waits holds a clone.
    large: Arc<()>,
    /// Held by the large upload that runs under a limit on bytes.
    paced: tokio::sync::Mutex<()>,
    loaded: tokio::sync::Mutex<Option<Loaded>>,
    /// The last replica that was recorded, with its epoch.
    latest: Mutex<Option<(u64, ReplicaSample)>>,
}

impl<'a> Sender<'a> {
    pub fn new(worker: &'a Worker) -> Self {
        Self {
            worker,
            slots: Semaphore::new(KEYS_AT_ONCE),
            large: Arc::new(()),
            paced: tokio::sync::Mutex::default(),
            loaded: tokio::sync::Mutex::default(),
            latest: Mutex::default(),
        }
    }

    pub fn large_uploads(&self) -> usize {
        Arc::strong_count(&self.large) - 1
    }

    /// Returns the bucket's replication. The cached one is used only if it was loaded after `read`, the time at which the queue
    /// was read, and at most [`FRESH`] ago.
    async fn current(&self, bucket: BucketId, read: Instant) -> RemoteResult<Arc<Replication>> {
        let mut loaded = self.loaded.lock().await;
        if let Some(earlier) = &*loaded
            && earlier.started > read
            && earlier.ended.elapsed() < FRESH
        {
            return earlier.replication.clone();
        }
        // `started` must be later than `read` even if the clock has not advanced, so that the test above accepts this load.
        let started = Instant::now().max(read + Duration::from_nanos(1));
        let load = async {
            if self.worker.store.catalog_generations().await?.has_unreviewed_loss() {
                let why = "replication waits because the catalog may have lost commits; see `cairn admin catalog status`";
                return Err(RemoteError::Busy(why.to_owned()));
            }
            let replication = Replication::load(&self.worker.remotes, bucket).await?;
            if replication.rules.queue == self.worker.queue { Ok(Arc::new(replication)) } else { Err(changed()) }
        };
        let replication = load.await;
        *loaded = Some(Loaded { started, ended: Instant::now(), replication: replication.clone() });
        replication
    }

    /// Connects to the destination on first use, and confirms its sample. An error here concerns the whole destination, so it
    /// becomes `Busy` and counts against no change.
    async fn destination<'r>(&self, replication: &'r Replication) -> RemoteResult<&'r Destination> {
        let connect = async || {
            let destination = Box::pin(replication.connect(&self.worker.remotes)).await?;
            Box::pin(self.confirm_sample(replication, &destination)).await.map(|()| destination)
        };
        replication.destination.get_or_init(connect).await.as_ref().map_err(|error| RemoteError::Busy(error.to_string()))
    }

    /// Makes sure that the destination still has the sample (N8). Only then can a later replica take its place.
    async fn confirm_sample(&self, replication: &Replication, destination: &Destination) -> RemoteResult<()> {
        let Some(ReplicaSample { key, version_id, replica_id }) = replication.state().await?.checks.sample else {
            // A new epoch may have removed the sample since the rules were read.
            let stored = Replication::load(&self.worker.remotes, replication.bucket.id).await?;
            return if stored.rules.epoch() == replication.rules.epoch() { Ok(()) } else { Err(changed()) };
        };
        let bucket = replication.bucket.id;
        let epoch = replication.rules.epoch();
        let latest = self.latest.lock().take();
        let mut found = destination.head(key.as_str(), Some(&replica_id)).await;
        for _ in 1..SAMPLE_ATTEMPTS {
            if matches!(found, Err(RemoteError::Unavailable(_))) {
                found = destination.head(key.as_str(), Some(&replica_id)).await;
            }
        }
        let updates = match found {
            Ok(Some(_)) => Vec::from_iter(latest.map(|(epoch, sample)| QueueUpdate::Sample(epoch, Some(sample)))),
            Ok(None) if replication.head(&key, version_id).await?.is_some() => {
                let name = replication.bucket.name.as_str();
                let key = key.as_str();
                tracing::warn!(bucket = name, key, "the destination has lost a replica; comparing all versions");
                if self.worker.remotes.restart(Author::REPLICATION, &replication.bucket).await? {
                    return Err(RemoteError::Busy("the destination has lost a replica, so all versions are compared".to_owned()));
                }
                return Err(changed());
            }
            // The source no longer has the version either. The lifecycle rules of both buckets may have expired it.
            Ok(None) => vec![QueueUpdate::Compare, QueueUpdate::Sample(epoch, None)],
            // An error for one key must not stop the others.
            Err(_) => Vec::new(),
        };
        for update in updates {
            self.worker.update(bucket, Vec::new(), Some(update)).await;
        }
        Ok(())
    }

    /// The update that gives a queue without a sample its first one.
    pub fn first_sample(&self, state: &QueueState) -> Option<QueueUpdate> {
        if state.checks.sample.is_some() {
            return None;
        }
        let latest = self.latest.lock().take();
        latest.map(|(epoch, sample)| QueueUpdate::Sample(epoch, Some(sample)))
    }

    /// Looks for the sample of an idle queue.
    pub async fn check_sample(&self, bucket: BucketId) {
        if let Ok(replication) = self.current(bucket, Instant::now()).await
            && replication.rules.enabled().next().is_some()
        {
            // Connecting confirms the sample. The connection itself is not needed.
            let _ = self.destination(&replication).await;
        }
    }

    /// Whether the destination accepts data (N7). A policy may allow only some keys, or only encrypted objects, so this also
    /// tries the sample's key, which the destination has accepted before, and tries each key with encryption too.
    pub async fn probe(&self, bucket: BucketId, read: Instant) -> bool {
        let Ok(replication) = self.current(bucket, read).await else { return false };
        let Ok(destination) = self.destination(&replication).await else { return false };
        let sample = replication.state().await.ok().and_then(|state| Some(state.checks.sample?.key.to_string()));
        let Some(rule) = replication.rules.enabled().next() else { return false };
        for key in std::iter::once(probe_key(&replication.rules)).chain(sample) {
            let plain = || {
                destination
                    .as_replica(destination.upload_request(&key))
                    .header(headers::STORAGE_CLASS, rule.storage_class.as_deref())
            };
            for request in [plain(), headers::with_encryption(plain(), rule)] {
                if destination.send_one_byte(&key, request).await.is_ok() {
                    return true;
                }
            }
        }
        false
    }

    /// Compares the page of keys after a position.
    pub async fn compare(&self, bucket: BucketId, read: Instant, after: Option<ObjectKey>) -> RemoteResult<ComparedPage> {
        let replication = self.current(bucket, read).await?;
        if replication.rules.enabled().next().is_none() {
            return Ok(ComparedPage::default());
        }
        Box::pin(replication.keys_to_repair(self.destination(&replication).await?, after)).await
    }
}

fn changed() -> RemoteError {
    RemoteError::Busy("the replication configuration has changed".to_owned())
}
