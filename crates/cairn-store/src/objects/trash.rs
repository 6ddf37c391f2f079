//! Empties the trash of buckets that were deleted with their contents.
//!
//! Clients cannot see a bucket in the trash, and an administrator can restore it until it expires. Its contents are then deleted,
//! except for what Object Lock retains (K3), and the bucket is deleted with its last version.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cairn_catalog::{BucketSetting, CatalogError, CatalogResult, ConfigureBucket, FoundBucket, ListBuckets, VersionPosition};
use cairn_jobs::{Context, Job, Registration, Round};
use cairn_replica::catalog_port::with_timeout;
use cairn_types::records::{BucketConfigChange, TrashPeriodRecord};
use cairn_types::{BucketId, CatalogTime, TenantId};

use super::purge::{Purged, VERSIONS_PURGED};
use crate::api::Author;
use crate::core::Core;
use crate::start_delay::{Delayed, StartDelay};

/// The page size for buckets.
const BUCKETS_AT_ONCE: u32 = 100;

/// The period that is stored for a bucket's present stay in the trash (M6). A bucket that was deleted by release 0.6.0 or before
/// store format 5 has none, and the gateway's retention applies to it.
pub(crate) fn stored_period(bucket: &FoundBucket) -> Option<Duration> {
    let since = bucket.record.trashed.as_ref()?.since;
    let record = bucket.config.get::<TrashPeriodRecord>().ok()??;
    if record.since == since.catalog { Some(Duration::from_millis(record.period_ms)) } else { None }
}

pub(crate) fn job(core: &Arc<Core>) -> Registration {
    let core = Arc::clone(core);
    let interval = core.config.trash.check_interval;
    let create = move |context| Trash {
        core: Arc::clone(&core),
        context,
        keep_for: core.config.trash.keep_for,
        deadline: core.config.catalog_deadline,
        start_delay: StartDelay::new(core.config.lifecycle.start_delay),
        unfinished: BTreeMap::new(),
    };
    Registration::new("trash", interval, create).lease("trash").progress(VERSIONS_PURGED).pausable()
}

struct Trash {
    core: Arc<Core>,
    context: Arc<Context>,
    keep_for: Duration,
    deadline: Duration,
    start_delay: StartDelay,
    /// The buckets whose purge the last round left unfinished, each with the position at which it continues.
    unfinished: BTreeMap<BucketId, VersionPosition>,
}

impl Job for Trash {
    fn round(&mut self) -> Round<'_> {
        Box::pin(async {
            let now = with_timeout(self.deadline, self.core.catalog.time()).await?;
            let delayed = self.start_delay.at(now);
            if !self.core.wait_for_history().await || !self.context.has_lease().await? {
                return Ok(false);
            }
            let outcome = self.purge_expired(now, delayed).await;
            let has_more = !self.unfinished.is_empty();
            match outcome {
                // Only record the error, because the backoff after a failed round would delay the unfinished buckets.
                Err(error) if has_more => self.context.record_error(error),
                outcome => outcome?,
            }
            Ok(has_more)
        })
    }
}

impl Trash {
    /// Gives each expired bucket one turn. A failure does not block the other buckets, and the first error is returned.
    async fn purge_expired(&mut self, now: CatalogTime, delayed: Delayed) -> CatalogResult<()> {
        let mut positions = std::mem::take(&mut self.unfinished);
        if self.core.awaits_review().await? {
            return Ok(());
        }
        let mut after = None;
        let mut outcome = Ok(());
        loop {
            let request = ListBuckets {
                tenant: TenantId::TRASH,
                prefix: String::new(),
                after,
                limit: BUCKETS_AT_ONCE,
                with_owners: false,
                with_config: true,
            };
            let page = with_timeout(self.deadline, self.core.catalog.list_buckets(request)).await?;
            for bucket in &page.entries {
                if self.context.should_stop() {
                    return outcome;
                }
                let Some(trashed) = &bucket.record.trashed else { continue };
                let period = stored_period(bucket);
                let has_expired = now >= trashed.since.deadline(period.unwrap_or(self.keep_for)).catalog;
                let must_wait = delayed.includes_unless_recent(trashed.since.catalog);
                let done = if trashed.is_over || (has_expired && !must_wait) {
                    self.remove(bucket, positions.remove(&bucket.id)).await
                } else if period.is_none() && !has_expired {
                    self.store_period(bucket, TrashPeriodRecord::new(trashed.since, self.keep_for)).await
                } else {
                    Ok(())
                };
                if let Err(error) = done {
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

    /// Stores the period of a bucket that has none, so that its deadline no longer changes.
    async fn store_period(&self, bucket: &FoundBucket, period: TrashPeriodRecord) -> CatalogResult<()> {
        let settings = vec![BucketSetting::Config(BucketConfigChange::put(&period))];
        let setting = BucketSetting::AtRevision { revision: bucket.record.revision, settings };
        let request = ConfigureBucket { bucket: bucket.id, setting };
        match with_timeout(self.deadline, self.core.catalog.commits().configure_bucket(request)).await {
            Ok(_) | Err(CatalogError::PreconditionFailed | CatalogError::NoSuchBucket) => Ok(()),
            Err(error) => Err(error),
        }
    }

    async fn remove(&mut self, bucket: &FoundBucket, after: Option<VersionPosition>) -> CatalogResult<()> {
        // During the turns of other buckets, this one may have been restored and deleted again.
        let current = with_timeout(self.deadline, self.core.catalog.bucket(bucket.id)).await?;
        if current.is_none_or(|current| current.record.trashed != bucket.record.trashed) || self.core.awaits_review().await? {
            return Ok(());
        }
        // This comes first, so that a partly deleted bucket cannot be restored.
        match with_timeout(self.deadline, self.core.catalog.commits().mark_bucket_for_purge(bucket.id)).await {
            Ok(()) => {}
            Err(CatalogError::NotFound(_) | CatalogError::NoSuchBucket) => return Ok(()),
            Err(error) => return Err(error),
        }
        let lifts_locks = false;
        match self.core.purge(Author::TRASH, &self.context, bucket.id, after, lifts_locks).await? {
            Purged::Until(next) => {
                self.unfinished.insert(bucket.id, next);
                return Ok(());
            }
            Purged::Retained => {
                tracing::debug!(bucket = bucket.id.0, "a bucket stays in the trash because of locked versions");
                return Ok(());
            }
            Purged::All => {}
        }
        match self.core.delete_purged(Author::TRASH, bucket.id).await {
            Ok(()) => {
                let name = bucket.record.trashed.as_ref().map(|trashed| trashed.name.as_str());
                let trash_id = &bucket.record.name;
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
}
