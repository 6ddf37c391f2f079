//! Kept versions: what was removed from a bucket stays for the *undo period*, so that a rewind can restore it (V1, V2).
//!
//! The catalog's commits keep the versions. This module releases them:
//!
//! - `job`: when their period ends, or when they must give way.
//! - `giving_way`: which of them go first.
//! - `room`: how much space they may take, and how tenants share it. No I/O.
//! - [`Store::purge_kept`]: when an administrator asks.

mod giving_way;
mod job;
mod room;

use std::sync::Arc;
use std::time::Duration;

use cairn_catalog::{CatalogError, CatalogResult, Completeness, KeptId, KeptSelection, KeptVersion, ListKept, Page, ReleaseKept};
use cairn_disk::Clock;
use cairn_replica::catalog_port::with_timeout;
use cairn_types::records::{BucketConfig, KeptSize, UndoRecord};
use cairn_types::{BucketId, WallTime};

pub use self::job::{NAME, counters};
use crate::api::{Author, Bucket, StoreResult};
use crate::core::Core;
use crate::databases::Databases;
use crate::error::store_error;
use crate::history::Detail;
use crate::store::Store;

/// The kept versions that one query reads, and that one commit releases at most.
pub(crate) const PAGE: u32 = 500;

/// Makes the commits of all databases keep the versions that they remove, and starts the job that releases them.
pub async fn start(databases: &Databases, clock: Arc<dyn Clock>) {
    if !databases.first().config().runs_jobs {
        return;
    }
    for store in databases.all().iter().filter(|store| store.outage().is_none()) {
        if let Err(error) = store.core.has_kept_versions().await {
            tracing::warn!(%error, "cannot start to keep removed versions; the job undo tries again");
        }
    }
    databases.first().jobs().start(job::registration(databases, clock));
}

/// What a rewind of a bucket can rely on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UndoStatus {
    /// How long removed versions are kept. It is zero before the store has format 6.
    pub period: Duration,
    /// A rewind to any time from this one on is complete.
    pub complete_since: WallTime,
    /// Whether that time is within the period because kept versions gave way or were purged.
    pub is_shortened: bool,
}

impl Core {
    /// A bucket's undo period. A corrupt record counts as absent.
    pub(crate) fn undo_period(&self, config: &BucketConfig) -> Duration {
        config.get::<UndoRecord>().ok().flatten().map_or(self.config.undo.period, |record| record.period())
    }

    /// Whether the database has kept versions. It first makes the commits keep them, if they do not yet.
    async fn has_kept_versions(&self) -> CatalogResult<bool> {
        let deadline = self.config.catalog_deadline;
        if let Some(keeping) = with_timeout(deadline, self.catalog.keeping()).await? {
            return Ok(keeping.has_versions);
        }
        if with_timeout(deadline, self.catalog.format()).await? >= cairn_types::StoreFormat::V6 {
            with_timeout(deadline, self.catalog.start_keeping()).await?;
        }
        Ok(false)
    }

    pub(crate) async fn list_kept(
        &self,
        bucket: BucketId,
        selection: &KeptSelection,
        after: Option<KeptId>,
    ) -> CatalogResult<Page<KeptVersion>> {
        let request = ListKept { bucket, selection: selection.clone(), after, limit: PAGE };
        self.with_retries(|catalog| catalog.list_kept(request.clone())).await
    }

    /// Releases these versions, in as many commits as they need.
    pub(crate) async fn release_kept(
        &self,
        bucket: BucketId,
        versions: &[KeptVersion],
        is_early: bool,
    ) -> CatalogResult<KeptSize> {
        let mut versions: Vec<KeptId> = versions.iter().map(|version| version.id.clone()).collect();
        let mut size = KeptSize::default();
        while !versions.is_empty() {
            let request = ReleaseKept { bucket, versions: versions.clone(), is_early };
            let released = self.with_retries(|catalog| catalog.release_kept(request.clone())).await?;
            versions.drain(..released.handled);
            size += released.size;
        }
        Ok(size)
    }

    /// Releases the first kept versions of a bucket that is about to be deleted. Returns whether more remain.
    pub(crate) async fn release_some_kept(&self, bucket: BucketId) -> CatalogResult<bool> {
        let page = self.list_kept(bucket, &KeptSelection::Keys { prefix: String::new(), after: None }, None).await?;
        self.release_kept(bucket, &page.entries, true).await?;
        Ok(page.is_truncated)
    }

    /// Releases all kept versions of a bucket that is about to be deleted. Nothing is released while a review is due (P5).
    pub(crate) async fn release_all_kept(&self, bucket: BucketId) -> CatalogResult<()> {
        while !self.awaits_review().await? && self.release_some_kept(bucket).await? {}
        Ok(())
    }

    /// Permanently deletes a bucket in the trash that has only kept versions. Errors: `NotFound` if it is no such bucket, and
    /// `BucketNotEmpty` while a review is due (P5).
    pub(crate) async fn purge_emptied(&self, author: &Author, bucket: BucketId) -> CatalogResult<()> {
        if self.awaits_review().await? {
            return Err(CatalogError::BucketNotEmpty);
        }
        if self.with_retries(|catalog| catalog.usage(bucket)).await?.has_versions() {
            return Err(CatalogError::NotFound("bucket"));
        }
        // This comes first, so that the bucket cannot be restored meanwhile.
        self.with_retries(|catalog| author.commits(catalog).mark_bucket_for_purge(bucket)).await?;
        self.release_all_kept(bucket).await?;
        self.delete_purged(author, bucket).await
    }
}

impl Store {
    /// How long the bucket keeps removed versions, by its own setting or the store's.
    #[must_use]
    pub fn undo_period(&self, bucket: &Bucket) -> Duration {
        self.core.undo_period(&bucket.config)
    }

    /// What a rewind of the bucket can rely on.
    pub async fn undo_status(&self, bucket: &Bucket, now: WallTime) -> StoreResult<UndoStatus> {
        let Completeness { start, gap, is_keeping } = self.core.query(|catalog| catalog.completeness(bucket.id)).await?;
        let period = if is_keeping { self.undo_period(bucket) } else { Duration::ZERO };
        let shortened = gap.map_or(WallTime(0), |gap| gap.until);
        let complete_since = start.unwrap_or(now).max(shortened).max(WallTime(bucket.created_ms));
        Ok(UndoStatus { period, complete_since, is_shortened: shortened > now.before(period) })
    }

    /// Permanently deletes one page of the kept versions under a prefix, or without an author only counts them. Returns their
    /// size, and where the next page starts.
    pub async fn purge_kept(
        &self,
        author: Option<&Author>,
        bucket: BucketId,
        prefix: &str,
        after: Option<KeptId>,
    ) -> StoreResult<(KeptSize, Option<KeptId>)> {
        let selection = KeptSelection::Keys { prefix: prefix.to_owned(), after: None };
        let page = self.core.list_kept(bucket, &selection, after).await.map_err(store_error)?;
        let next = page.next_after().map(|last| last.id.clone());
        let Some(author) = author.filter(|_| !page.entries.is_empty()) else {
            let mut size = KeptSize::default();
            page.entries.iter().for_each(|version| size += version.size());
            return Ok((size, next));
        };
        if self.core.awaits_review().await.map_err(store_error)? {
            let why = "kept versions stay until the catalog is reviewed; see `cairn admin catalog status`";
            return Err(crate::api::StoreError::BucketState(why));
        }
        let recording = self.record_change(author, bucket, Detail::Setting("kept-versions".to_owned())).await?;
        let released = self.core.release_kept(bucket, &page.entries, true).await;
        recording.end(&released);
        Ok((released.map_err(store_error)?, next))
    }
}
