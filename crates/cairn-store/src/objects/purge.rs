//! Deletes the contents and the kept versions of a bucket, except for what Object Lock retains (K3). The trash and the deletion
//! of a tenant use it.

use std::time::Duration;

use cairn_catalog::{
    Catalog, CatalogError, CatalogResult, ChangeVersion, DeleteBucket, DeleteTarget, DeleteVersions, ListEntry, ListScope,
    ListUploads, ListVersions, VersionPosition, WriteCondition,
};
use cairn_jobs::{Context, Counter};
use cairn_mutation::{Rule, holds};
use cairn_replica::catalog_port::with_timeout;
use cairn_types::BucketId;
use cairn_types::records::{LockRefusal, VersionChange};

use crate::api::{Author, StoreResult};
use crate::core::Core;
use crate::error::store_error;
use crate::history::{Detail, HistoryName};
use crate::store::Store;

/// The page size for uploads.
const UPLOADS_AT_ONCE: u32 = 100;
/// The most pages of versions that are deleted from one bucket before the next bucket gets its turn.
const PAGES_PER_TURN: u32 = 16;

/// Versions and delete markers that were deleted.
pub const VERSIONS_PURGED: Counter = Counter("versions_purged");

/// How far a turn has come.
#[derive(Debug, Clone)]
pub enum Purged {
    /// The next turn continues here.
    Until(VersionPosition),
    /// Something may remain, because the turn has left locked versions, the job is stopping, or the catalog awaits a review.
    Retained,
    /// The turn has reached the end, and left nothing.
    All,
}

struct Purge<'a> {
    core: &'a Core,
    author: &'a Author,
    name: HistoryName,
    catalog: &'a Catalog,
    context: &'a Context,
    deadline: Duration,
    /// Whether it bypasses governance retentions and removes legal holds.
    lifts_locks: bool,
}

impl Core {
    /// Deletes the uploads and some of the versions of a bucket, for a job.
    pub(crate) async fn purge(
        &self,
        author: &Author,
        context: &Context,
        bucket: BucketId,
        after: Option<VersionPosition>,
        lifts_locks: bool,
    ) -> CatalogResult<Purged> {
        let name = self.stored_name(bucket).await?;
        let deadline = self.config.catalog_deadline;
        Purge { core: self, author, name, catalog: &*self.catalog, context, deadline, lifts_locks }.turn(bucket, after).await
    }

    /// Deletes an empty bucket from the trash.
    pub(crate) async fn delete_purged(&self, author: &Author, bucket: BucketId) -> CatalogResult<()> {
        let recording = self.record_change(author, self.stored_name(bucket).await?, Detail::InTrash).await;
        let request = DeleteBucket { bucket, abort_uploads: true, period: Duration::ZERO };
        let deleted = with_timeout(self.config.catalog_deadline, self.catalog.commits().delete_bucket(request)).await;
        recording.end(&deleted);
        deleted
    }

    /// Whether the catalog may have lost commits and awaits a review (P5). A lost commit may have cancelled the order to delete a
    /// bucket, so a purge checks this before each page.
    pub(crate) async fn awaits_review(&self) -> CatalogResult<bool> {
        let generations = with_timeout(self.config.catalog_deadline, self.catalog.generations()).await?;
        Ok(generations.has_unreviewed_loss() && holds(Rule::M7Review))
    }

    async fn stored_name(&self, bucket: BucketId) -> CatalogResult<HistoryName> {
        let found = with_timeout(self.config.catalog_deadline, self.catalog.bucket(bucket)).await?;
        found.map(Into::into).ok_or(CatalogError::NoSuchBucket)
    }
}

impl Store {
    /// How long an empty bucket stays in the trash if it has kept versions (V1). If it gets no time there, they are released now.
    pub(super) async fn period_after_deletion(&self, author: &Author, bucket: BucketId) -> StoreResult<Duration> {
        // A job deletes only what an administrator has ordered it to delete for good.
        let found = if author.is_job() { None } else { self.settings.bucket_by_id(&self.core, bucket).await? };
        let period = found.map_or(Duration::ZERO, |found| self.undo_period(&found));
        if period.is_zero() {
            let usage = self.usage(bucket).await?;
            if usage.kept.versions > 0 && !usage.has_versions() {
                self.core.release_all_kept(bucket).await.map_err(store_error)?;
            }
        }
        Ok(period)
    }
}

impl Purge<'_> {
    async fn turn(&self, bucket: BucketId, mut after: Option<VersionPosition>) -> CatalogResult<Purged> {
        self.abort_uploads(bucket).await?;
        let mut limit = u32::try_from(self.catalog.limits().delete_count_max).unwrap_or(u32::MAX).max(1);
        let mut pages = 0;
        let mut has_retained = false;
        while !self.context.should_stop() {
            let scope = ListScope { bucket, prefix: String::new(), delimiter: None, limit };
            let request = ListVersions { scope, after: after.clone() };
            let page = with_timeout(self.deadline, self.catalog.list_versions(request)).await?;
            if self.core.awaits_review().await? {
                break;
            }
            let targets: Vec<DeleteTarget> = page.entries.into_iter().filter_map(|entry| self.target_of(entry)).collect();
            let last = targets.last().and_then(|last| Some(VersionPosition::Version(last.key.clone(), last.version_id?)));
            let count = targets.len();
            let mut locked = match self.delete(bucket, targets).await {
                // A commit writes the rows that it keeps, and is refused if they exceed one batch of the log.
                Err(CatalogError::Refused(_)) if limit > 1 => {
                    limit /= 2;
                    continue;
                }
                locked => locked?,
            };
            after = last;
            if self.lifts_locks {
                let without_holds = self.lift_holds(bucket, locked).await?;
                locked = self.delete(bucket, without_holds).await?;
            }
            has_retained |= !locked.is_empty();
            while !self.context.should_stop() && !self.core.awaits_review().await? && self.core.release_some_kept(bucket).await? {
                self.context.record_progress();
            }
            // Pages of locked versions do not count, or their buckets could keep the job busy for ever.
            if locked.len() < count {
                pages += 1;
            }
            self.context.advance(VERSIONS_PURGED, (count - locked.len()) as u64);
            self.context.record_progress();
            if !page.is_truncated {
                return Ok(if has_retained { Purged::Retained } else { Purged::All });
            }
            if pages == PAGES_PER_TURN
                && let Some(next) = &after
            {
                return Ok(Purged::Until(next.clone()));
            }
        }
        Ok(Purged::Retained)
    }

    fn target_of(&self, entry: ListEntry<cairn_catalog::ListedVersion>) -> Option<DeleteTarget> {
        let ListEntry::Item(version) = entry else { return None };
        Some(DeleteTarget {
            version_id: Some(version.row.version_id()),
            key: version.key,
            condition: WriteCondition::None,
            bypasses_governance: self.lifts_locks,
        })
    }

    async fn abort_uploads(&self, bucket: BucketId) -> CatalogResult<()> {
        while !self.context.should_stop() {
            let scope = ListScope { bucket, prefix: String::new(), delimiter: None, limit: UPLOADS_AT_ONCE };
            let page = with_timeout(self.deadline, self.catalog.list_uploads(ListUploads { scope, after: None })).await?;
            if !page.entries.is_empty() && self.core.awaits_review().await? {
                break;
            }
            for entry in page.entries {
                if let ListEntry::Item(upload) = entry {
                    match with_timeout(self.deadline, self.catalog.commits().abort_upload(upload.name)).await {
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

    /// Returns the versions that the catalog has kept, with the reason.
    async fn delete(&self, bucket: BucketId, targets: Vec<DeleteTarget>) -> CatalogResult<Vec<(DeleteTarget, CatalogError)>> {
        if targets.is_empty() {
            return Ok(Vec::new());
        }
        let request = DeleteVersions { bucket, targets: targets.clone() };
        let announced = targets.iter().map(Into::into).collect();
        let recording = self.core.record_deletions(self.author, self.name.clone(), announced).await;
        let outcomes = with_timeout(self.deadline, self.catalog.commits().delete_versions(request)).await;
        recording.end_each(&outcomes);
        Ok(targets.into_iter().zip(outcomes?).filter_map(|(target, outcome)| Some((target, outcome.err()?))).collect())
    }

    /// Removes the legal holds of the `locked` versions. Returns all of these versions, for another attempt to delete them.
    async fn lift_holds(&self, bucket: BucketId, locked: Vec<(DeleteTarget, CatalogError)>) -> CatalogResult<Vec<DeleteTarget>> {
        for (DeleteTarget { key, version_id, .. }, refusal) in &locked {
            let has_legal_hold = *refusal == CatalogError::ObjectLock(LockRefusal::Locked { until: None });
            if has_legal_hold {
                let change = VersionChange::LegalHold(false);
                let request = ChangeVersion { bucket, key: key.clone(), version_id: *version_id, change, expected: None };
                with_timeout(self.deadline, self.catalog.commits().change_version(request)).await?;
            }
        }
        Ok(locked.into_iter().map(|(target, _)| target).collect())
    }
}
