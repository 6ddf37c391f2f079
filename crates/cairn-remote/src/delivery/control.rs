//! Reports the status of queues, and implements the administrators' operations on replication and on the queues of a remote.

use std::collections::BTreeMap;
use std::time::Duration;

use cairn_admin_api::{QueuePosition, Verification};
use cairn_catalog::{ListSetAside, QueueUpdate, ScanVersions, SetAsideChange, UpdateQueue};
use cairn_s3_wire::text::date;
use cairn_store::api::{Author, Bucket, BucketConfigChange, BucketSetting, Page, StoreError, update_bucket};
use cairn_store::directory::tenant_by_id;
use cairn_types::records::{
    Candidate, Purpose, QueueRecord, RemoteRecord, ReplicaRecord, ReplicationRecord, ReplicationStatus, VersionRow,
};
use cairn_types::{BucketId, ObjectKey, TenantId, VersionId};

use super::replication::verification_view;
use super::worker::PAGE;
use crate::{RemoteError, RemoteResult, Remotes};

/// The most rejected changes that a queue's status names.
const EXAMPLES_MAX: usize = 10;
/// The most queues whose first pages of changes a list holds in memory.
const HEADS_AT_ONCE: usize = 32;

/// A queue as administrators see it.
pub struct QueueStatus {
    /// Its record, with the current number of changes, and the bucket's current name.
    pub record: QueueRecord,
    /// The age of the oldest change that has not arrived, and is not set aside.
    pub lag: Option<Duration>,
    /// Whether the bucket is in the trash.
    pub is_in_trash: bool,
    /// For replication, the URL of the destination bucket.
    pub destination: Option<String>,
    /// For replication, the prefixes of the enabled rules.
    pub prefixes: Vec<String>,
    /// The first of the changes that the remote has rejected.
    pub rejected: Vec<SetAsideChange>,
    /// How far its delivery has come.
    pub position: QueuePosition,
    /// For replication, the last verification.
    pub verified: Option<Verification>,
}

impl Remotes {
    /// A bucket as the catalog has it now, and whether it is in the trash.
    pub(super) async fn stored_bucket(&self, id: BucketId) -> RemoteResult<Option<(Bucket, bool)>> {
        let found = self.store(id.database())?.stored_bucket(id).await?;
        Ok(found.map(|found| {
            let is_in_trash = found.record.trashed.is_some();
            (found.into(), is_in_trash)
        }))
    }

    /// Lists the queues after a position, which is a database and a queue's ID. Also returns the position of the next page.
    pub async fn queues(&self, after: (usize, u64), limit: u32) -> RemoteResult<(Vec<QueueStatus>, Option<(usize, u64)>)> {
        self.queues_in(None, after, limit).await
    }

    /// Like [`Self::queues`]. With a tenant, it omits the other tenants' queues from the page.
    pub async fn queues_in(
        &self,
        tenant: Option<TenantId>,
        position: (usize, u64),
        limit: u32,
    ) -> RemoteResult<(Vec<QueueStatus>, Option<(usize, u64)>)> {
        let (database, after) = position;
        let store = self.store(database)?;
        let mut page = store.queues(Some(after), limit).await?;
        let next = match page.entries.last() {
            Some((last, _)) if page.is_truncated => Some((database, *last)),
            _ if database + 1 < self.databases.all().len() => Some((database + 1, 0)),
            _ => None,
        };
        page.entries.retain(|(_, queue)| tenant.is_none_or(|tenant| tenant == queue.tenant));
        if page.entries.is_empty() {
            return Ok((Vec::new(), next));
        }
        let mut all = Vec::new();
        let time = date::iso8601_string(self.now().0);
        let sequence = store.last_sequence().await?;
        let ids: Vec<_> = page.entries.iter().map(|(id, _)| *id).collect();
        let buckets: Vec<_> = page.entries.iter().map(|(_, queue)| queue.bucket).collect();
        let (firsts, buckets) = futures::try_join!(store.queue_heads(&ids, 1), store.buckets_by_id(&buckets))?;
        // Only a queue that has changes needs its whole first page. Those pages are read in batches, in the order of the loop.
        let waiting: Vec<_> = firsts.iter().filter(|(_, first)| !first.changes.is_empty()).map(|(id, _)| *id).collect();
        let mut batches = waiting.chunks(HEADS_AT_ONCE).peekable();
        let mut heads = BTreeMap::new();
        for (id, first) in firsts {
            if let Some(batch) = batches.next_if(|batch| batch[0] == id) {
                heads = store.queue_heads(batch, PAGE).await?;
            }
            let head = heads.remove(&id).unwrap_or(first);
            let oldest = head.oldest();
            let Some(mut record) = head.queue.filter(|record| record.purpose != Purpose::Discarded) else { continue };
            let state = &mut record.state;
            state.backlog = queue_length(head.changes.len(), state.backlog);
            if oldest.is_none() {
                state.error = None;
            }
            let mut rejected = Vec::new();
            if state.checks.set_aside > 0 {
                let page = store.set_aside(ListSetAside { queue: id, after: None, limit: PAGE }).await?;
                rejected.extend(page.entries.into_iter().filter(|entry| entry.is_first).take(EXAMPLES_MAX));
            }
            let lag = oldest.map(|oldest| self.now().since(oldest));
            let position = QueuePosition {
                time: time.clone(),
                sequence,
                oldest: head.changes.first().map(|change| change.sequence),
                requested: state.requested,
                compared: state.compared,
            };
            let verified = state.checks.verified.map(verification_view);
            let mut status = QueueStatus {
                record,
                lag,
                is_in_trash: false,
                destination: None,
                prefixes: Vec::new(),
                rejected,
                position,
                verified,
            };
            if let Some(bucket) = buckets.get(&status.record.bucket) {
                if let Some(rules) = bucket.config.get::<ReplicationRecord>()?
                    && rules.queue == id
                {
                    self.add_destination(&mut status, rules).await?;
                }
                status.record.bucket_name = bucket.record.name.clone();
                status.is_in_trash = bucket.record.trashed.is_some();
            }
            all.push(status);
        }
        Ok((all, next))
    }

    /// Adds the destination and the prefixes of a replication queue to its status.
    async fn add_destination(&self, status: &mut QueueStatus, rules: &ReplicationRecord) -> RemoteResult<()> {
        let remote = self.record(&rules.remote).await?;
        status.destination = remote.map(|remote| format!("{}/{}", remote.service.address(), rules.bucket));
        status.prefixes = rules.enabled().map(|rule| rule.filter.prefix.clone().unwrap_or_default()).collect();
        Ok(())
    }

    /// The queues that are wanted in the available databases, and the numbers of the other databases.
    pub(super) async fn known_queues(
        &self,
        is_wanted: impl Fn(&QueueRecord) -> bool,
    ) -> RemoteResult<(Vec<(u64, QueueRecord)>, Vec<usize>)> {
        let mut found = Vec::new();
        let mut unavailable = Vec::new();
        for (database, store) in self.databases.all().iter().enumerate() {
            let read = async { Ok(store.queues_where(|queue| queue.purpose != Purpose::Discarded && is_wanted(queue)).await?) };
            match self.read_available(database, Box::pin(read)).await? {
                Some(queues) => found.extend(queues),
                None => unavailable.push(database),
            }
        }
        Ok((found, unavailable))
    }

    /// The queues that are wanted, in all databases.
    async fn queues_where(&self, is_wanted: impl Fn(&QueueRecord) -> bool) -> RemoteResult<Vec<(u64, QueueRecord)>> {
        let (found, unavailable) = self.known_queues(is_wanted).await?;
        crate::remotes::require(&unavailable).map(|()| found)
    }

    /// The open queues of a remote.
    async fn queues_of(&self, remote: &str) -> RemoteResult<Vec<(u64, QueueRecord)>> {
        self.queues_where(|queue| queue.remote == remote && !queue.is_closed).await
    }

    /// Describes each bucket that uses a remote, and that the remote's `old` record allows but its `new` record does not.
    pub(crate) async fn lost_grants(&self, remote: &str, old: &RemoteRecord, new: &RemoteRecord) -> RemoteResult<Vec<String>> {
        let mut lost = Vec::new();
        for (_, queue) in self.queues_of(remote).await? {
            let mut destination = None;
            if queue.purpose == Purpose::Replication {
                let config = self.objects.bucket_config(queue.bucket).await?;
                destination = config.get::<ReplicationRecord>()?.map(|rules| rules.bucket.clone());
            }
            if old.allows(queue.tenant, destination.as_deref()) && !new.allows(queue.tenant, destination.as_deref()) {
                let purpose = destination.map_or("send events".to_owned(), |bucket| format!("replicate to {bucket}"));
                let tenant = tenant_by_id(self.store(0)?, queue.tenant).await.ok().flatten();
                let tenant = tenant.map_or_default(|tenant| format!(" of the tenant {}", tenant.name));
                lost.push(format!("the bucket {}{tenant} may no longer {purpose}", queue.bucket_name));
            }
        }
        Ok(lost)
    }

    /// Fails if a bucket's configuration names the remote.
    pub(crate) async fn check_unused(&self, remote: &str) -> RemoteResult<()> {
        let Some((_, queue)) = self.queues_of(remote).await?.pop() else { return Ok(()) };
        let is_in_trash = self.stored_bucket(queue.bucket).await?.is_some_and(|(_, is_in_trash)| is_in_trash);
        let bucket = queue.bucket_name;
        let kind = if queue.purpose == Purpose::Replication { "replication" } else { "notification" };
        let advice = if is_in_trash {
            format!(
                "it is in the trash. Wait until it expires, or run `cairn admin trash restore {bucket}` and delete its {kind} \
                 configuration"
            )
        } else {
            format!("see `cairn admin {kind} status`, and delete that configuration first")
        };
        Err(RemoteError::Conflict(format!("the bucket {bucket} uses the remote {remote}; {advice}")))
    }

    /// Discards the events of deleted buckets that still wait for a remote, and describes them.
    pub(crate) async fn abandon_queues(&self, remote: &str) -> RemoteResult<Vec<String>> {
        let mut discarded = Vec::new();
        for (id, queue) in self.queues_where(|queue| queue.remote == remote && queue.is_closed).await? {
            let first_page = self.store(queue.bucket.database())?.changes(id, 0, PAGE).await?.changes.len();
            let count = queue_length(first_page, queue.state.backlog) + queue.state.checks.set_aside;
            self.update_queue(queue.bucket, id, QueueUpdate::Abandon).await?;
            if count > 0 {
                let noun = if count == 1 { "event" } else { "events" };
                discarded.push(format!("{count} waiting {noun} of the deleted bucket {}", queue.bucket_name));
            }
        }
        Ok(discarded)
    }

    /// Makes every version pending that is replicated to this remote (N8).
    pub(crate) async fn restart_all(&self, author: &Author, remote: &str) -> RemoteResult<()> {
        for (queue, record) in
            self.queues_of(remote).await?.into_iter().filter(|(_, queue)| queue.purpose == Purpose::Replication)
        {
            let restarted = match self.stored_bucket(record.bucket).await? {
                Some((bucket, is_in_trash)) if !is_in_trash => self.restart(author, &bucket).await?,
                _ => false,
            };
            if !restarted {
                self.update_queue(record.bucket, queue, QueueUpdate::Compare).await?;
            }
        }
        Ok(())
    }

    /// Starts a new epoch of a bucket's replication, with a comparison (N8). Returns `false` if its rules have changed meanwhile.
    pub(super) async fn restart(&self, author: &Author, bucket: &Bucket) -> RemoteResult<bool> {
        let Some(rules) = bucket.config.get::<ReplicationRecord>()? else { return Ok(false) };
        let derive = |current: Bucket| async move {
            let change = BucketConfigChange::put(&ReplicationRecord { restarted: ReplicationRecord::RESTART, ..rules.clone() });
            Ok(if current.config.get() == Ok(Some(rules)) { vec![BucketSetting::Config(change)] } else { Vec::new() })
        };
        match update_bucket(author, &*self.objects, bucket.id, derive).await {
            Err(StoreError::NoSuchBucket) => Ok(false),
            changed => Ok(!changed?.is_empty()),
        }
    }

    pub(super) async fn update_queue(&self, bucket: BucketId, queue: u64, update: QueueUpdate) -> RemoteResult<()> {
        let request = UpdateQueue { bucket, queue, remove: Vec::new(), update: Some(update) };
        Ok(self.store(bucket.database())?.update_queue(request).await?)
    }

    async fn rules(&self, bucket: &Bucket) -> RemoteResult<ReplicationRecord> {
        self.objects.bucket_config(bucket.id).await?.get()?.cloned().ok_or_else(|| not_replicated(bucket))
    }

    /// Retries the failed versions and delete markers of one key. Without a key, it compares the whole bucket with its replica.
    pub async fn compare(&self, bucket: &Bucket, key: Option<ObjectKey>) -> RemoteResult<()> {
        let queue = self.rules(bucket).await?.queue;
        if let Some(key) = &key {
            let prefix = key.to_string();
            let after = Some((key.clone(), u64::MAX));
            let request = ScanVersions { bucket: bucket.id, prefix, after, limit: 1 };
            let page = self.store(bucket.id.database())?.scan_versions(request).await?;
            if page.entries.first().is_none_or(|(found, _)| found != key) {
                return Err(RemoteError::NotFound(format!("the bucket {} has no key {:?}", bucket.name, key.as_str())));
            }
        }
        self.resolve_all(bucket.id, queue, key.as_ref(), QueueUpdate::Release).await?;
        self.update_queue(bucket.id, queue, key.map_or(QueueUpdate::Compare, QueueUpdate::Retry)).await
    }

    /// Replicates the versions that a bucket has received so far (N12).
    pub async fn send_received(&self, author: &Author, bucket: &Bucket) -> RemoteResult<()> {
        let derive = |Bucket { config, .. }| async move {
            let rules: &ReplicationRecord = config.get()?.ok_or_else(|| not_replicated(bucket))?;
            if !rules.enabled().any(|rule| rule.existing_objects == Some(true)) {
                return Err(RemoteError::Conflict(format!(
                    "no enabled rule of {} covers existing objects; enable ExistingObjectReplication first",
                    bucket.name
                )));
            }
            let rules = ReplicationRecord { received_through: ReplicationRecord::THROUGH_NOW, ..rules.clone() };
            Ok(vec![BucketSetting::Config(BucketConfigChange::put(&rules))])
        };
        update_bucket(author, &*self.objects, bucket.id, derive).await.map(drop)
    }

    /// Sets how often a bucket's replica is verified.
    pub async fn schedule_verification(&self, bucket: &Bucket, interval: Option<Duration>) -> RemoteResult<()> {
        let update = QueueUpdate::Schedule(interval.map(|interval| interval.as_secs()));
        self.update_queue(bucket.id, self.rules(bucket).await?.queue, update).await
    }

    /// Examines one page of a bucket's versions. Each entry is a position, with the ID and the cause if that version has failed.
    pub async fn failures(
        &self,
        bucket: &Bucket,
        after: Option<(ObjectKey, u64)>,
    ) -> RemoteResult<Page<((ObjectKey, u64), Option<(VersionId, String)>)>> {
        let rules = self.rules(bucket).await?;
        let request = ScanVersions { bucket: bucket.id, prefix: String::new(), after, limit: 1000 };
        let failure = |key: &ObjectKey, row: &VersionRow| {
            let VersionRow::Version(version) = row else { return None };
            let candidate = Candidate::of(key.as_bytes(), version);
            let replica = candidate.replica()?;
            if candidate.status(Some(&rules)) != Some(ReplicationStatus::Failed) {
                return None;
            }
            match replica {
                ReplicaRecord::Sent { failure, .. } => Some((version.summary.id, failure.clone()?)),
                ReplicaRecord::Received => None,
            }
        };
        let page = self.store(bucket.id.database())?.scan_versions(request).await?;
        Ok(page.map(|(key, row)| ((key.clone(), row.position()), failure(&key, &row))))
    }
}

/// The number of changes in a queue. If they fill its first page, only the worker's last report has counted the rest.
fn queue_length(first_page: usize, reported: u64) -> u64 {
    let length = first_page as u64;
    if length < u64::from(PAGE) { length } else { length.max(reported) }
}

pub(super) fn not_replicated(bucket: &Bucket) -> RemoteError {
    RemoteError::NotFound(format!("the bucket {} has no replication configuration", bucket.name))
}
