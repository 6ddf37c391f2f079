//! Empties the trash of buckets that were deleted with their contents.
//!
//! Clients cannot see a bucket in the trash, and an administrator can restore it until it expires. Its contents are then deleted,
//! except for what Object Lock retains (K3), and the bucket is deleted with its last version.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cairn_catalog::{
    Catalog, CatalogError, CatalogResult, DeleteBucket, DeleteTarget, DeleteVersions, FoundBucket, ListBuckets, ListEntry,
    ListScope, ListUploads, ListVersions, VersionPosition, WriteCondition,
};
use cairn_jobs::{Context, Counter, Job, Registration, Round};
use cairn_replica::catalog_port::with_timeout;
use cairn_types::{BucketId, TenantId};

use crate::core::Core;

/// The page size for buckets.
const BUCKETS_AT_ONCE: u32 = 100;
/// The page size for uploads.
const UPLOADS_AT_ONCE: u32 = 100;
/// The most pages of versions that are deleted from one bucket before the next bucket gets its turn.
const PAGES_PER_TURN: u32 = 16;

/// Versions and delete markers that were deleted.
const VERSIONS_PURGED: Counter = Counter("versions_purged");

pub(crate) fn job(core: &Arc<Core>) -> Registration {
    let (catalog, config, deadline) = (Arc::clone(&core.catalog), core.config.trash.clone(), core.config.catalog_deadline);
    let create = move |context| Trash {
        catalog: Arc::clone(&catalog),
        context,
        keep_for: config.keep_for,
        deadline,
        unfinished: BTreeMap::new(),
    };
    Registration::new("trash", config.check_interval, create).lease("trash").progress(VERSIONS_PURGED).pausable()
}

struct Trash {
    catalog: Arc<dyn Catalog>,
    context: Arc<Context>,
    keep_for: Duration,
    deadline: Duration,
    /// Where each bucket continues whose turn ended in the last round.
    unfinished: BTreeMap<BucketId, VersionPosition>,
}

impl Job for Trash {
    fn round(&mut self) -> Round<'_> {
        Box::pin(async {
            if !self.context.has_lease().await? {
                return Ok(false);
            }
            let outcome = self.purge_expired().await;
            let has_more = !self.unfinished.is_empty();
            match outcome {
                // The backoff of a failed round would delay the other buckets.
                Err(error) if has_more => self.context.record_error(error),
                outcome => outcome?,
            }
            Ok(has_more)
        })
    }
}

impl Trash {
    /// Gives each expired bucket one turn. A failure does not block the other buckets, and the first error is returned.
    async fn purge_expired(&mut self) -> CatalogResult<()> {
        let mut positions = std::mem::take(&mut self.unfinished);
        // After a rollback, the trash may hold buckets that had been restored (P5).
        if with_timeout(self.deadline, self.catalog.generations()).await?.has_unreviewed_loss() {
            return Ok(());
        }
        let now = with_timeout(self.deadline, self.catalog.time()).await?;
        let (mut after, mut outcome) = (None, Ok(()));
        loop {
            let request =
                ListBuckets { tenant: TenantId::TRASH, prefix: String::new(), after, limit: BUCKETS_AT_ONCE, with_owners: false };
            let page = with_timeout(self.deadline, self.catalog.list_buckets(request)).await?;
            for bucket in &page.entries {
                if self.context.should_stop() {
                    return outcome;
                }
                let trashed = bucket.record.trashed.as_ref();
                let is_due = trashed.is_some_and(|trashed| now >= trashed.since.deadline(self.keep_for).catalog);
                if is_due && let Err(error) = self.remove(bucket, positions.remove(&bucket.id)).await {
                    tracing::warn!(bucket = bucket.id.0, %error, "cannot purge a bucket from the trash");
                    outcome = outcome.and(Err(error));
                }
            }
            after = page.entries.last().map(|last| last.record.name.to_string());
            if !page.is_truncated || self.context.should_stop() {
                return outcome;
            }
        }
    }

    async fn remove(&mut self, bucket: &FoundBucket, after: Option<VersionPosition>) -> CatalogResult<()> {
        // This comes first, so that a partly deleted bucket cannot be restored.
        match with_timeout(self.deadline, self.catalog.mark_bucket_for_purge(bucket.id)).await {
            Ok(()) => {}
            Err(CatalogError::NotFound(_) | CatalogError::NoSuchBucket) => return Ok(()),
            Err(error) => return Err(error),
        }
        self.abort_uploads(bucket.id).await?;
        let (retained, next) = self.empty(bucket.id, after).await?;
        if let Some(next) = next {
            self.unfinished.insert(bucket.id, next);
            return Ok(());
        }
        if retained > 0 || self.context.should_stop() {
            tracing::debug!(bucket = bucket.id.0, retained, "a bucket stays in the trash because of locked versions");
            return Ok(());
        }
        let request = DeleteBucket { bucket: bucket.id, abort_uploads: true };
        match with_timeout(self.deadline, self.catalog.delete_bucket(request)).await {
            Ok(()) => {
                let (name, trash_id) = (bucket.record.trashed.as_ref().map(|trashed| trashed.name.as_str()), &bucket.record.name);
                tracing::info!(
                    target: cairn_types::AUDIT_LOG, job = "trash", action = "purge a bucket from the trash", bucket = name,
                    trash_id = trash_id.as_str(), "administration: done"
                );
                Ok(())
            }
            // Whatever is left is deleted in the next round.
            Err(CatalogError::NoSuchBucket | CatalogError::BucketNotEmpty) => Ok(()),
            Err(error) => Err(error),
        }
    }

    async fn abort_uploads(&self, bucket: BucketId) -> CatalogResult<()> {
        while !self.context.should_stop() {
            let scope = ListScope { bucket, prefix: String::new(), delimiter: None, limit: UPLOADS_AT_ONCE };
            let page = with_timeout(self.deadline, self.catalog.list_uploads(ListUploads { scope, after: None })).await?;
            for entry in page.entries {
                if let ListEntry::Item(upload) = entry {
                    match with_timeout(self.deadline, self.catalog.abort_upload(upload.name)).await {
                        Ok(()) | Err(CatalogError::NoSuchUpload) => self.context.record_progress(),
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

    /// Deletes versions for one turn. Returns the number of locked ones, and where to continue if more follow.
    async fn empty(&self, bucket: BucketId, mut after: Option<VersionPosition>) -> CatalogResult<(u64, Option<VersionPosition>)> {
        let limit = u32::try_from(self.catalog.limits().delete_count_max).unwrap_or(u32::MAX).max(1);
        let (mut pages, mut retained) = (0, 0);
        loop {
            let scope = ListScope { bucket, prefix: String::new(), delimiter: None, limit };
            let page = with_timeout(self.deadline, self.catalog.list_versions(ListVersions { scope, after })).await?;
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
                let deleted =
                    with_timeout(self.deadline, self.catalog.delete_versions(DeleteVersions { bucket, targets })).await?;
                let locked = deleted.iter().filter(|outcome| outcome.is_err()).count();
                retained += locked as u64;
                // Pages of locked versions do not count, or their buckets could keep the job busy for ever.
                pages += u32::from(locked < deleted.len());
                self.context.add(VERSIONS_PURGED, (deleted.len() - locked) as u64);
                self.context.record_progress();
            }
            if !page.is_truncated || self.context.should_stop() {
                return Ok((retained, None));
            }
            if pages == PAGES_PER_TURN {
                return Ok((retained, after));
            }
        }
    }
}
