//! Checks the destinations of a configuration (N6), and shows and controls the queues for administrators.

use std::time::Duration;

use cairn_catalog::{QueueUpdate, ScanVersions, UpdateQueue};
use cairn_store::ConfigValidator;
use cairn_store::api::{Bucket, BucketConfigChange, Page, StoreError, StoreResult};
use cairn_types::codec::Record as _;
use cairn_types::records::{
    Candidate, NotificationRecord, OfBucket, Purpose, QueueRecord, Registered, RemoteRecord, ReplicaRecord, ReplicationRecord,
    ReplicationStatus, VersionRow,
};
use cairn_types::{BucketId, ObjectKey, TenantId, VersionId};
use futures::future::BoxFuture;

use super::destination::Destination;
use super::worker::PAGE;
use crate::{RemoteError, RemoteResult, Remotes};

/// A queue as administrators see it.
pub struct QueueStatus {
    /// Its record, with the current number of changes, and the bucket's current name.
    pub record: QueueRecord,
    /// The age of the oldest change that has not arrived.
    pub lag: Option<Duration>,
}

fn decoded<T: Registered<OfBucket>>(change: &BucketConfigChange) -> StoreResult<Option<T>> {
    Ok(change.value.as_ref().filter(|_| change.kind == T::KIND).map(T::decode).transpose()?)
}

impl ConfigValidator for Remotes {
    fn validate<'a>(&'a self, bucket: BucketId, change: &'a BucketConfigChange) -> BoxFuture<'a, StoreResult<()>> {
        Box::pin(self.check_destinations(bucket, change))
    }
}

impl Remotes {
    /// Fails unless the bucket may use the remotes that a change of its configuration names.
    async fn check_destinations(&self, bucket: BucketId, change: &BucketConfigChange) -> StoreResult<()> {
        let (notifications, replication) = (decoded::<NotificationRecord>(change)?, decoded::<ReplicationRecord>(change)?);
        if notifications.is_none() && replication.is_none() {
            return Ok(());
        }
        let tenant = self.objects.bucket_by_id(bucket).await?.ok_or(StoreError::NoSuchBucket)?.tenant;
        for rule in notifications.iter().flat_map(|record| &record.rules) {
            self.check_grant(&rule.remote, tenant, None).await?;
        }
        let Some(ReplicationRecord { remote, bucket, .. }) = replication else { return Ok(()) };
        self.check_grant(&remote, tenant, Some(&bucket)).await?;
        match async { Destination::connect(self.connected(&remote).await?, self.s3_client(&remote).await?, &bucket).await }.await
        {
            Ok(destination) => destination.map(drop).map_err(StoreError::Destination),
            Err(RemoteError::Store(error)) => Err(error),
            // The cause names the remote's address, which only administrators may see.
            Err(error) => {
                tracing::warn!(remote, %error, "cannot check the destination of a replication configuration");
                Err(StoreError::Unavailable(format!("The remote {remote} cannot be reached. The gateway's log has the cause.")))
            }
        }
    }

    /// A tenant cannot tell a remote that it may not use from one that does not exist.
    async fn check_grant(&self, name: &str, tenant: TenantId, bucket: Option<&str>) -> StoreResult<()> {
        match self.stored(name).await {
            Ok(stored) if RemoteRecord::decode(&stored)?.allows(tenant, bucket) => Ok(()),
            Err(RemoteError::Store(error)) => Err(error),
            _ => {
                let purpose = bucket.map_or_else(|| "send events to".to_owned(), |bucket| format!("replicate to {bucket} on"));
                Err(StoreError::Destination(format!(
                    "this tenant may not {purpose} a remote named {name:?}. An administrator allows that with `cairn admin remote add`"
                )))
            }
        }
    }

    /// Lists the queues after a position, which is a database and a queue's ID. Also returns the position of the next page.
    pub async fn queues(
        &self,
        (database, after): (usize, u64),
        limit: u32,
    ) -> RemoteResult<(Vec<QueueStatus>, Option<(usize, u64)>)> {
        let store = self.store(database)?;
        let page = store.queues(Some(after), limit.min(100)).await?;
        let next = match page.entries.last().filter(|_| page.is_truncated) {
            Some((last, _)) => Some((database, *last)),
            None => Some((database + 1, 0)).filter(|(next, _)| *next < self.databases.all().len()),
        };
        let mut all = Vec::new();
        for (id, _) in page.entries {
            let head = store.changes(id, 0, PAGE).await?;
            let oldest = head.oldest();
            let Some(mut record) = head.queue.filter(|record| record.purpose != Purpose::Discarded) else { continue };
            let (state, length) = (&mut record.state, head.changes.len() as u64);
            state.backlog = if length < PAGE.into() { length } else { state.backlog.max(length) };
            state.error = state.error.take().filter(|_| oldest.is_some());
            if let Some(bucket) = self.objects.bucket_by_id(record.bucket).await? {
                record.bucket_name = bucket.name.clone();
            }
            all.push(QueueStatus { record, lag: oldest.map(|oldest| self.now().since(oldest)) });
        }
        Ok((all, next))
    }

    /// The open queues of a remote, in all databases.
    async fn queues_of(&self, remote: &str) -> RemoteResult<Vec<(u64, QueueRecord)>> {
        let mut found = Vec::new();
        for store in self.databases.all() {
            found.extend(store.queues_where(|queue| queue.remote == remote && !queue.is_closed).await?);
        }
        Ok(found)
    }

    /// Describes each bucket that uses a remote, and that only its old record allows.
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
                let tenant = self.store(0)?.tenant(queue.tenant).await.ok().flatten();
                let tenant = tenant.map(|tenant| format!(" of the tenant {}", tenant.name)).unwrap_or_default();
                lost.push(format!("the bucket {}{tenant} may no longer {purpose}", queue.bucket_name));
            }
        }
        Ok(lost)
    }

    /// Fails if a bucket's configuration names the remote.
    pub(crate) async fn check_unused(&self, remote: &str) -> RemoteResult<()> {
        let Some((_, queue)) = self.queues_of(remote).await?.pop() else { return Ok(()) };
        let (bucket, kind) =
            (queue.bucket_name, if queue.purpose == Purpose::Replication { "replication" } else { "notification" });
        Err(RemoteError::Conflict(format!(
            "the bucket {bucket} uses the remote {remote}; see `cairn admin {kind} status`, and delete that configuration first"
        )))
    }

    pub(crate) async fn compare_all(&self, remote: &str) -> RemoteResult<()> {
        for (queue, record) in self.queues_of(remote).await? {
            self.request_comparison(record.bucket, queue).await?;
        }
        Ok(())
    }

    async fn request_comparison(&self, bucket: BucketId, queue: u64) -> RemoteResult<()> {
        let request = UpdateQueue { bucket, queue, remove: Vec::new(), update: Some(QueueUpdate::Compare) };
        Ok(self.store(bucket.database())?.update_queue(request).await?)
    }

    async fn rules(&self, bucket: &Bucket) -> RemoteResult<ReplicationRecord> {
        let missing = || RemoteError::NotFound(format!("the bucket {} has no replication configuration", bucket.name));
        self.objects.bucket_config(bucket.id).await?.get()?.cloned().ok_or_else(missing)
    }

    /// Requests a comparison of a bucket with its replica.
    pub async fn compare(&self, bucket: &Bucket) -> RemoteResult<()> {
        self.request_comparison(bucket.id, self.rules(bucket).await?.queue).await
    }

    /// Examines one page of a bucket's versions. Each entry is a position, with the ID and the cause if that version has failed.
    pub async fn failures(
        &self,
        bucket: &Bucket,
        after: Option<(ObjectKey, u64)>,
    ) -> RemoteResult<Page<((ObjectKey, u64), Option<(VersionId, String)>)>> {
        let (rules, request) =
            (self.rules(bucket).await?, ScanVersions { bucket: bucket.id, prefix: String::new(), after, limit: 1000 });
        let failure = |key: &ObjectKey, row: &VersionRow| {
            let VersionRow::Version(version) = row else { return None };
            let candidate = Candidate::of(key.as_bytes(), version);
            match candidate.replica().filter(|_| candidate.status(Some(&rules)) == Some(ReplicationStatus::Failed))? {
                ReplicaRecord::Sent { failure, .. } => Some((version.summary.id, failure.clone()?)),
                ReplicaRecord::Received => None,
            }
        };
        let page = self.store(bucket.id.database())?.scan_versions(request).await?;
        Ok(page.map(|(key, row)| ((key.clone(), row.position()), failure(&key, &row))))
    }
}
