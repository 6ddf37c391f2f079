//! The trash: buckets that were deleted with all that they held. Nobody finds them, and an administrator can have them back until their time is over; then what
//! they hold is deleted, but for what Object Lock retains (K3), and they go with the last of it.

use std::sync::Arc;
use std::time::Duration;

use cairn_catalog::{
    Catalog, CatalogError, CatalogResult, DeleteBucket, DeleteTarget, DeleteVersions, FoundBucket, ListBuckets, ListEntry,
    ListScope, ListUploads, ListVersions, VersionPosition, WriteCondition,
};
use cairn_replica::Replicator;
use cairn_replica::works::Work;
use cairn_types::{BucketId, TenantId};
use tokio::sync::watch;

use crate::catalog_adapter::bounded;
use crate::config::{StoreConfig, TrashConfig};

/// Buckets in one question to the catalog.
const BUCKETS_AT_ONCE: u32 = 100;
/// Uploads in one.
const UPLOADS_AT_ONCE: u32 = 100;

/// Empties the trash.
pub(crate) struct Trash {
    catalog: Arc<dyn Catalog>,
    replicator: Arc<Replicator>,
    config: TrashConfig,
    deadline: Duration,
}

impl Trash {
    pub(crate) fn new(catalog: Arc<dyn Catalog>, replicator: Arc<Replicator>, config: &StoreConfig) -> Self {
        Self { catalog, replicator, config: config.trash.clone(), deadline: config.catalog_deadline }
    }

    /// Looks at every bucket in the trash, and removes those whose time is over. One that cannot be removed holds up none
    /// behind it; the error is that of the first.
    async fn round(&self, shutdown: &watch::Receiver<bool>) -> CatalogResult<()> {
        // A restored catalog has buckets in the trash that were taken out of it since (P5).
        if bounded(self.deadline, self.catalog.generations()).await?.may_lack() {
            return Ok(());
        }
        let now = bounded(self.deadline, self.catalog.time()).await?;
        let (mut after, mut outcome) = (None, Ok(()));
        loop {
            let request = ListBuckets { tenant: TenantId::TRASH, prefix: String::new(), after, limit: BUCKETS_AT_ONCE };
            let page = bounded(self.deadline, self.catalog.list_buckets(request)).await?;
            for bucket in &page.entries {
                if *shutdown.borrow() {
                    return outcome;
                }
                let is_due = bucket
                    .record
                    .trashed
                    .as_ref()
                    .is_some_and(|trashed| now.since(trashed.since.catalog) >= self.config.keep_for);
                if is_due && let Err(error) = self.remove(bucket, shutdown).await {
                    tracing::warn!(bucket = bucket.id.0, %error, "a bucket could not be removed from the trash");
                    outcome = outcome.and(Err(error));
                }
            }
            after = page.entries.last().map(|last| last.record.name.to_string());
            if !page.is_truncated || *shutdown.borrow() {
                return outcome;
            }
        }
    }

    async fn remove(&self, bucket: &FoundBucket, shutdown: &watch::Receiver<bool>) -> CatalogResult<()> {
        // First, so that nobody has it back without what is deleted from here on.
        match bounded(self.deadline, self.catalog.give_up_bucket(bucket.id)).await {
            Ok(()) => {}
            Err(CatalogError::NotFound(_) | CatalogError::NoSuchBucket) => return Ok(()),
            Err(error) => return Err(error),
        }
        self.abort_uploads(bucket.id, shutdown).await?;
        let retained = self.empty(bucket.id, shutdown).await?;
        if retained > 0 || *shutdown.borrow() {
            tracing::debug!(bucket = bucket.id.0, retained, "a bucket stays in the trash with what it retains");
            return Ok(());
        }
        let request = DeleteBucket { bucket: bucket.id, abort_uploads: true };
        match bounded(self.deadline, self.catalog.delete_bucket(request)).await {
            // Begun before it was there: the next round goes on.
            Ok(()) | Err(CatalogError::NoSuchBucket | CatalogError::BucketNotEmpty) => Ok(()),
            Err(error) => Err(error),
        }
    }

    async fn abort_uploads(&self, bucket: BucketId, shutdown: &watch::Receiver<bool>) -> CatalogResult<()> {
        while !*shutdown.borrow() {
            let scope = ListScope { bucket, prefix: String::new(), delimiter: None, limit: UPLOADS_AT_ONCE };
            let page = bounded(self.deadline, self.catalog.list_uploads(ListUploads { scope, after: None })).await?;
            for entry in page.entries {
                if let ListEntry::Item(upload) = entry {
                    match bounded(self.deadline, self.catalog.abort_upload(upload.name)).await {
                        Ok(()) | Err(CatalogError::NoSuchUpload) => {}
                        Err(error) => return Err(error),
                    }
                }
            }
            if !page.is_truncated {
                break;
            }
        }
        Ok(())
    }

    /// Deletes all versions that may go, and counts the others.
    async fn empty(&self, bucket: BucketId, shutdown: &watch::Receiver<bool>) -> CatalogResult<u64> {
        let limit = u32::try_from(self.catalog.limits().delete_count_max).unwrap_or(u32::MAX).max(1);
        let (mut after, mut retained) = (None, 0);
        loop {
            let scope = ListScope { bucket, prefix: String::new(), delimiter: None, limit };
            let page = bounded(self.deadline, self.catalog.list_versions(ListVersions { scope, after })).await?;
            let targets: Vec<DeleteTarget> = page
                .entries
                .into_iter()
                .filter_map(|entry| match entry {
                    ListEntry::Item(version) => Some(DeleteTarget {
                        version_id: Some(version.row.version_id()),
                        key: version.key,
                        condition: WriteCondition::None,
                        bypasses_governance: false,
                    }),
                    ListEntry::Prefix(_) => None,
                })
                .collect();
            after = targets.last().and_then(|last| Some(VersionPosition::Version(last.key.clone(), last.version_id?)));
            if !targets.is_empty() {
                let deleted = bounded(self.deadline, self.catalog.delete_versions(DeleteVersions { bucket, targets })).await?;
                retained += deleted.iter().filter(|outcome| outcome.is_err()).count() as u64;
            }
            if !page.is_truncated || *shutdown.borrow() {
                return Ok(retained);
            }
        }
    }

    pub(crate) async fn run(&self, mut shutdown: watch::Receiver<bool>) {
        loop {
            if self.replicator.does(Work::Trash).await.unwrap_or(false)
                && let Err(error) = self.round(&shutdown).await
            {
                tracing::warn!(%error, "emptying the trash waits for the catalog");
            }
            tokio::select! {
                biased;
                _ = shutdown.wait_for(|stop| *stop) => return,
                () = tokio::time::sleep(self.config.look_every) => {}
            }
        }
    }
}
