//! Decides what a destination bucket needs for a change or in a comparison, and records the result in the version (N5).

use std::collections::BTreeMap;

use bytes::Bytes;
use cairn_catalog::{Change, QueueUpdate, ScanVersions};
use cairn_s3_wire::client::header;
use cairn_store::api::{
    Bucket, ChangeVersion, GetObject, ObjectContent, ObjectHead, ObjectStore as _, StoreError, VersionChange,
};
use cairn_store::encryption::{DataKey, EncryptionMode, WrappingKey};
use cairn_types::records::{
    AttributeChange, Candidate, ObjectEncryptionRecord, QueueRecord, QueueState, ReplicaRecord, ReplicationRecord,
    ReplicationRule, ReplicationStatus, VersionRow,
};
use cairn_types::{ObjectKey, VersionId};
use futures::{StreamExt as _, TryStreamExt as _, stream};

use super::counters;
use super::destination::{Data, Destination};
use super::events::not_allowed;
use super::worker::{COMMIT_RETRY_DELAY, Delivered, Worker};
use crate::{RemoteError, RemoteResult};

const KEYS_AT_ONCE: usize = 16;
/// How many rows of a key are searched for the version that a delete marker hides.
const HIDDEN_ROWS_MAX: u32 = 8;

/// A bucket's replication, with its rules as they were when the step began.
pub struct Replication<'a> {
    worker: &'a Worker,
    bucket: Bucket,
    rules: ReplicationRecord,
    destination: Destination,
}

fn is_gone(error: &StoreError) -> bool {
    matches!(error, StoreError::NoSuchKey | StoreError::NoSuchVersion | StoreError::IsDeleteMarker { .. })
}

fn candidate<'a>(key: &'a ObjectKey, head: &'a ObjectHead) -> Candidate<'a> {
    Candidate {
        key: key.as_bytes(),
        sequence: head.sequence,
        tags: &head.tags,
        lock: head.lock,
        attributes: &head.metadata.attributes,
    }
}

impl Worker {
    pub async fn replication(&self, queue: &QueueRecord) -> RemoteResult<Replication<'_>> {
        let generations = self.store.catalog_generations().await?;
        if generations.has_unreviewed_loss() {
            let why = "replication waits because the catalog may have lost commits; see `cairn admin catalog status`";
            return Err(RemoteError::Unavailable(why.to_owned()));
        }
        let bucket: Bucket = self.store.stored_bucket(queue.bucket).await?.ok_or(StoreError::NoSuchBucket)?.into();
        let rules = bucket.config.get::<ReplicationRecord>()?.filter(|rules| rules.queue == self.queue).cloned();
        let rules = rules.ok_or_else(|| RemoteError::Unavailable("the replication configuration has changed".to_owned()))?;
        let remote = self.remotes.connected(&queue.remote).await?;
        if !remote.record.allows(queue.tenant, Some(&rules.bucket)) {
            return Err(not_allowed(&queue.remote));
        }
        let destination = Destination::connect(remote, self.remotes.s3_client(&queue.remote).await?, &rules.bucket).await?;
        Ok(Replication { worker: self, bucket, rules, destination: destination.map_err(RemoteError::Invalid)? })
    }
}

impl Replication<'_> {
    /// Applies changes, those of each key in order.
    pub async fn deliver(&self, changes: &[Change]) -> Delivered {
        let mut by_key: BTreeMap<&ObjectKey, Vec<&Change>> = BTreeMap::new();
        for change in changes {
            by_key.entry(&change.record.key).or_default().push(change);
        }
        let keys: Vec<_> = by_key.into_iter().map(|(key, changes)| self.deliver_key(key, changes)).collect();
        let (mut results, mut delivered, mut failures) =
            (stream::iter(keys).buffer_unordered(KEYS_AT_ONCE), Delivered::default(), 0);
        // If the destination is down, the other keys would each wait for their timeout.
        while failures < KEYS_AT_ONCE
            && let Some(result) = results.next().await
        {
            failures += usize::from(result.error.is_some());
            delivered = delivered.and(result);
        }
        delivered
    }

    async fn deliver_key(&self, key: &ObjectKey, changes: Vec<&Change>) -> Delivered {
        let applied = async {
            let mut uploaded = None;
            for change in &changes {
                if change.record.event.adds_marker() {
                    uploaded = None;
                    self.hide(key, change.sequence).await?;
                } else if let Some(id) = change.version_id(self.bucket.id) {
                    uploaded = self.replicate(key, id).await?.then_some(id).or(uploaded);
                }
            }
            self.check_current(key, uploaded).await
        };
        match applied.await {
            Ok(()) => Delivered { sequences: changes.iter().map(|change| change.sequence).collect(), error: None },
            Err(error) => Delivered { sequences: Vec::new(), error: Some(RemoteError::Unavailable(format!("{key:?}: {error}"))) },
        }
    }

    /// Advances the comparison by one page of keys.
    pub async fn compare(&self, state: &QueueState) -> RemoteResult<()> {
        let Some((request, after)) = state.comparing.clone() else {
            self.update(QueueUpdate::StartComparison).await;
            return Ok(());
        };
        let outstanding = |ids: &mut Vec<VersionId>, key: &ObjectKey, row| {
            if let VersionRow::Version(version) = row
                && Candidate::of(key.as_bytes(), &version)
                    .status(Some(&self.rules))
                    .is_some_and(ReplicationStatus::is_outstanding)
            {
                ids.push(version.summary.id);
            }
        };
        let page = self.worker.store.fold_keys((self.bucket.id, ""), after, outstanding).await?;
        let position = page.entries.last().filter(|_| page.is_truncated).map(|(key, _)| key.clone());
        let keys: Vec<_> = page.entries.into_iter().map(|(key, ids)| self.compare_key(key, ids)).collect();
        stream::iter(keys).buffer_unordered(KEYS_AT_ONCE).try_collect::<()>().await?;
        self.update(QueueUpdate::Compared(request, position)).await;
        Ok(())
    }

    /// `outstanding` has the newest version first.
    async fn compare_key(&self, key: ObjectKey, outstanding: Vec<VersionId>) -> RemoteResult<()> {
        let compared = async {
            let mut uploaded = None;
            for id in outstanding.into_iter().rev() {
                uploaded = self.replicate(&key, id).await?.then_some(id).or(uploaded);
            }
            let is_in_scope = self.rules.rules.iter().any(|rule| key.as_bytes().starts_with(rule.filter.key_prefix()));
            if is_in_scope { self.check_current(&key, uploaded).await } else { Ok(()) }
        };
        compared.await.map_err(|error| RemoteError::Unavailable(format!("{key:?}: {error}")))
    }

    async fn update(&self, update: QueueUpdate) {
        self.worker.update(self.bucket.id, Vec::new(), Some(update)).await;
    }

    fn request(&self, key: &ObjectKey, version_id: Option<VersionId>, part_number: Option<u32>) -> GetObject {
        GetObject { bucket: self.bucket.id, key: key.clone(), version_id, part_number }
    }

    /// The key's newest rows below a sequence number.
    async fn rows(&self, key: &ObjectKey, before_position: u64) -> RemoteResult<Vec<VersionRow>> {
        let (prefix, after) = (key.to_string(), Some((key.clone(), before_position)));
        let page = self
            .worker
            .store
            .scan_versions(ScanVersions { bucket: self.bucket.id, prefix, after, limit: HIDDEN_ROWS_MAX })
            .await?;
        Ok(page.entries.into_iter().filter(|(found, _)| found == key).map(|(_, row)| row).collect())
    }

    /// Replicates the delete marker with this sequence number, unless it hides a replica.
    async fn hide(&self, key: &ObjectKey, sequence: u64) -> RemoteResult<()> {
        if !self.rules.covers_marker(key.as_bytes(), sequence) {
            return Ok(());
        }
        let hides_replica = self.rows(key, sequence).await?.iter().find_map(|row| match row {
            VersionRow::Version(version) => {
                Some(Candidate::of(key.as_bytes(), version).replica() == Some(&ReplicaRecord::Received))
            }
            VersionRow::Marker(_) => None,
        });
        match if hides_replica == Some(true) { Ok(()) } else { self.destination.hide(key.as_str()).await } {
            // The destination cannot have a key that it rejects.
            Err(RemoteError::Untransferable(_)) => Ok(()),
            other => other,
        }
    }

    /// Makes the destination's current object the source's. `uploaded` is the version that was last sent in this step.
    async fn check_current(&self, key: &ObjectKey, uploaded: Option<VersionId>) -> RemoteResult<()> {
        let head = match self.worker.store.head_object(self.request(key, None, None)).await {
            Err(StoreError::IsDeleteMarker { .. }) => {
                return match self.rows(key, u64::MAX).await?.first() {
                    Some(VersionRow::Marker(marker)) => self.hide(key, marker.sequence).await,
                    _ => Ok(()),
                };
            }
            Err(error) if is_gone(&error) => return Ok(()),
            found => found?,
        };
        let version = candidate(key, &head);
        let (Some(rule), Some(replica)) = (self.rules.rule_for(&version), self.rules.replica_id(&version)) else { return Ok(()) };
        if uploaded == Some(head.version_id) {
            return Ok(());
        }
        let current = match self.destination.head(key.as_str(), None).await {
            // The current object is one that the remote's key cannot read, so it is not the replica.
            Err(RemoteError::Untransferable(_)) => None,
            found => found?,
        };
        if current.is_some_and(|current| header(&current, "x-amz-version-id").unwrap_or("null") == replica) {
            return Ok(());
        }
        let sent = self.upload(key, &head, rule).await;
        self.record(key, &head, sent).await
    }

    /// Sends a version that is outstanding, or its tags and lock. Returns whether that added a version at the destination.
    async fn replicate(&self, key: &ObjectKey, id: VersionId) -> RemoteResult<bool> {
        let head = match self.worker.store.head_object(self.request(key, Some(id), None)).await {
            Err(error) if is_gone(&error) => return Ok(false),
            found => found?,
        };
        let version = candidate(key, &head);
        let is_outstanding = version.status(Some(&self.rules)).is_some_and(ReplicationStatus::is_outstanding);
        let Some(rule) = self.rules.rule_for(&version).filter(|_| is_outstanding) else { return Ok(false) };
        let mut is_uploaded = false;
        let sent = async {
            let replica = match self.rules.replica_id(&version) {
                Some(id) => Some(id.to_owned()),
                None => self.original(key, &head).await?,
            };
            match replica {
                Some(id) if self.destination.update(key.as_str(), &id, &head, self.worker.remotes.now()).await? => Ok(id),
                _ => self.upload(key, &head, rule).await.inspect(|_| is_uploaded = true),
            }
        };
        let sent = sent.await;
        self.record(key, &head, sent).await?;
        Ok(is_uploaded)
    }

    /// The ID of a version at the destination, if it was imported from there.
    async fn original(&self, key: &ObjectKey, head: &ObjectHead) -> RemoteResult<Option<String>> {
        if !self.bucket.is_imported() || head.sequence > self.rules.queue {
            return Ok(None);
        }
        let (id, etag) = (head.version_id.to_string(), head.etag.to_string());
        let is_encrypted = head.metadata.attributes.get::<ObjectEncryptionRecord>()?.is_some();
        let found = self.destination.head(key.as_str(), Some(&id)).await?;
        let is_same = found.is_some_and(|found| {
            header(&found, "etag").is_some_and(|other| other.trim_matches('"') == etag)
                && (!is_encrypted || found.contains_key("x-amz-server-side-encryption"))
        });
        Ok(is_same.then_some(id))
    }

    async fn upload(&self, key: &ObjectKey, head: &ObjectHead, rule: &ReplicationRule) -> RemoteResult<String> {
        let opened = self.worker.store.get_object(self.request(key, Some(head.version_id), Some(1))).await?;
        let encryption = head.metadata.attributes.get::<ObjectEncryptionRecord>()?;
        let content = match (opened.content, encryption) {
            (_, Some(ObjectEncryptionRecord { mode: EncryptionMode::Customer, .. })) => {
                return Err(RemoteError::Untransferable("it is encrypted with a customer's key (SSE-C)".to_owned()));
            }
            (ObjectContent::Encrypted(content), Some(record)) => {
                content.decrypt(DataKey::open(record, WrappingKey::Managed(self.worker.remotes.objects.key_service())).await?)?
            }
            (content, _) => content,
        };
        let data = Data { stream: content.stream(0..head.length), rest: Bytes::new(), is_encrypted: encryption.is_some() };
        let head = ObjectHead { part: opened.head.part, ..head.clone() };
        let id = Box::pin(self.destination.upload(key.as_str(), &head, rule, data, self.worker.remotes.now())).await?;
        self.worker.context.advance(counters::BYTES, head.length);
        Ok(id)
    }

    /// Stores the result of an attempt in the version. An error that is not about this version is returned instead.
    async fn record(&self, key: &ObjectKey, head: &ObjectHead, sent: RemoteResult<String>) -> RemoteResult<()> {
        let version = candidate(key, head);
        let failed = |why| (self.rules.replica_id(&version).map(str::to_owned), Some(why));
        let (version_id, failure) = match sent {
            Ok(id) => (Some(id), None),
            Err(RemoteError::Store(error)) if is_gone(&error) => return Ok(()),
            Err(RemoteError::Untransferable(why)) => failed(why),
            Err(RemoteError::Store(error @ (StoreError::Key(_) | StoreError::Corrupt(_)))) => failed(error.to_string()),
            Err(error) => return Err(error),
        };
        if failure.is_some() {
            self.worker.context.add(counters::FAILED, 1);
            self.update(QueueUpdate::Failed).await;
        }
        let state = ReplicaRecord::Sent { queue: self.rules.queue, version_id, digest: version.digest(), failure };
        let change = VersionChange::Attribute(AttributeChange::put(&state));
        // Versioning stays enabled, so no other version can take this ID.
        let request =
            ChangeVersion { bucket: self.bucket.id, key: key.clone(), version_id: Some(head.version_id), change, expected: None };
        loop {
            match self.worker.store.change_object(request.clone()).await {
                // A store that was migrated accepts no writes, and must not upload this version again and again.
                Err(StoreError::Busy(_) | StoreError::Unavailable(_) | StoreError::OutcomeUnknown(_)) => {
                    tokio::time::sleep(COMMIT_RETRY_DELAY).await;
                }
                Err(error) if !is_gone(&error) => return Err(error.into()),
                _ => return Ok(()),
            }
        }
    }
}
