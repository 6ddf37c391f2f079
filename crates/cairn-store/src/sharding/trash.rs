//! The trash of all catalog databases (ADR 16).
//!
//! A bucket stays in the trash of its own database, whose job purges it. The first database has no record of a bucket in another
//! one's trash. A bucket that has lost its name is restored and purged in the same way, but never expires.

use std::time::Duration;

use cairn_catalog::{FoundBucket, RestoreBucket, RestoredBody};
use cairn_types::records::TrashRecord;
use cairn_types::{BucketId, BucketName};

use super::Unreachable;
use crate::administration::{AdministrationError, AdministrationResult, TrashedBucket};
use crate::api::{Author, Bucket, Page, StoreError, StoreResult};
use crate::databases::Databases;
use crate::directory::trash_id;
use crate::entities::Refusal;
use crate::outage::Access;
use crate::store::InvalidateOnDrop;

/// Describes a bucket that has lost its name as an entry of the trash. Only a store administrator can restore it (M6).
fn nameless(FoundBucket { id, record, .. }: FoundBucket) -> TrashedBucket {
    TrashedBucket {
        id,
        tenant: record.tenant,
        name: record.name,
        owner: record.owner,
        since: record.created,
        period: Duration::ZERO,
        terms: TrashRecord { is_withheld: true, ..TrashRecord::default() },
        is_nameless: true,
    }
}

impl Databases {
    /// Moves a bucket to the trash of its database, and frees its name.
    pub(crate) async fn trash_bucket(
        &self,
        author: &Author,
        id: BucketId,
        period: Duration,
    ) -> AdministrationResult<TrashedBucket> {
        let store = self.get(id.database())?;
        let trashed = store.core.request(Access::Write, Box::pin(store.trash_bucket_for(author, id, period))).await?;
        self.finish_deletion(author, id).await?;
        Ok(trashed)
    }

    /// Returns a bucket that can be restored.
    pub(crate) async fn trashed_bucket(&self, id: BucketId) -> StoreResult<Option<TrashedBucket>> {
        let Ok(store) = self.get(id.database()) else { return Ok(None) };
        let find = async {
            match store.trashed_bucket(id).await? {
                None if id.database() != 0 => Ok(self.nameless_body(id).await?.map(nameless)),
                found => Ok(found),
            }
        };
        store.if_available(find).await
    }

    /// Lists the buckets that can be restored, in the order of their IDs as text. Unavailable databases are skipped.
    pub(crate) async fn trash(
        &self,
        after: Option<&str>,
        limit: u32,
        with_nameless: bool,
    ) -> AdministrationResult<Page<TrashedBucket>> {
        let mut entries = Vec::new();
        // The result ends where the earliest truncated page ends. Beyond that, buckets of that page's database would be missing.
        let mut ends = Vec::new();
        for store in self.all() {
            let Some(page) = store.read_unless_unavailable(store.trash(after.map(str::to_owned), limit)).await? else { continue };
            ends.extend(page.next_after().map(|last| trash_id(last.id)));
            entries.extend(page.entries);
        }
        let end = ends.into_iter().min();
        let is_on_page = |id: BucketId| {
            let id = trash_id(id);
            after.is_none_or(|after| id.as_str() > after) && end.as_ref().is_none_or(|end| id <= *end)
        };
        entries.retain(|found| is_on_page(found.id));
        let unreachable = if with_nameless { self.unreachable_buckets().await? } else { Vec::new() };
        for reported in unreachable.iter().filter(|found| found.cause.is_nameless() && is_on_page(found.id)) {
            match self.trashed_bucket(reported.id).await {
                Err(_) if self.unavailable().contains(&reported.id.database()) => {}
                found => entries.extend(found?.filter(|found| found.is_nameless)),
            }
        }
        entries.sort_by_cached_key(|found| trash_id(found.id));
        let is_truncated = end.is_some() || entries.len() > limit as usize;
        entries.truncate(limit as usize);
        Ok(Page { entries, is_truncated })
    }

    /// Restores a bucket under its former name or a new one. Its tenant and owner become those in `trashed`. Errors:
    /// [`Refusal::NotInTrash`], [`StoreError::BucketExists`].
    pub(crate) async fn restore_bucket(
        &self,
        author: &Author,
        trashed: &TrashedBucket,
        name: Option<BucketName>,
    ) -> AdministrationResult<Bucket> {
        let TrashedBucket { id, tenant, owner, is_nameless, .. } = *trashed;
        let name = name.unwrap_or_else(|| trashed.name.clone());
        // The first database may still have the bucket's name, if a restored database has the bucket in its trash.
        let former = if id.database() == 0 { None } else { self.first().stored_bucket(id).await? };
        let has_name = former.as_ref().is_some_and(|former| former.record.tenant == tenant && former.record.name == name);
        if !has_name && !self.additional().is_empty() {
            self.check_name_is_free(tenant, &name).await?;
        }
        if id.database() == 0 {
            return self.first().restore_bucket(author, id, Some(name)).await;
        }
        let store = self.get(id.database())?;
        let request = RestoreBucket { bucket: id, name: Some(name), body: Some(RestoredBody { tenant, owner, is_nameless }) };
        let commit = async {
            let _invalidate = InvalidateOnDrop(&store.settings);
            let restored = store.core.with_retries(|catalog| author.commits(catalog).restore_bucket(request.clone())).await;
            restored.map_err(AdministrationError::from)
        };
        let restored = store.core.request(Access::Write, Box::pin(commit)).await?;
        let named = self.rename(&author.as_step(), &restored).await;
        let is_name_refused = matches!(named, Ok(Err(_)));
        if is_name_refused && !is_nameless {
            // Put the bucket back in the trash. Without a name it would neither expire nor count towards a quota (M6).
            let stay = store.core.query(|catalog| catalog.time()).await?.since(trashed.since.catalog);
            store.trash_bucket_for(&author.as_step(), id, trashed.period.saturating_sub(stay)).await?;
        }
        let is_named = matches!(named, Ok(Ok(())));
        if is_nameless || former.is_some() || !is_named {
            self.reconcile_again(id.database()).await;
        }
        match named {
            Ok(Ok(())) => Ok(restored.into()),
            Ok(Err(cause)) => {
                Err(Refusal::Exists.because(format!("the bucket is still in the trash as {}, because {cause}", trash_id(id))))
            }
            Err(error) => Err(StoreError::OutcomeUnknown(format!("the bucket may not have its name yet: {error}")).into()),
        }
    }

    /// The second commit of a restore. An interrupted deletion may have left the former name.
    async fn rename(&self, author: &Author, body: &FoundBucket) -> StoreResult<Result<(), Unreachable>> {
        let former = self.first().stored_bucket(body.id).await?;
        if former.is_some_and(|former| former.record.tenant != body.record.tenant || former.record.name != body.record.name) {
            self.remove_name(author, body.id).await?;
        }
        Ok(self.restore_name(author, body.id).await?.map(drop))
    }

    /// Ends a bucket's time in the trash, so that its contents are deleted. Errors: [`Refusal::NotInTrash`], and
    /// [`StoreError::ObjectLock`] for a bucket without a name whose versions may be locked.
    pub(crate) async fn purge_bucket(&self, author: &Author, trashed: &TrashedBucket) -> AdministrationResult<()> {
        let store = self.get(trashed.id.database())?;
        let purge = async {
            if trashed.is_nameless {
                store.trash_bucket_for(&author.as_step(), trashed.id, Duration::ZERO).await?;
            }
            store.expire_trashed_bucket(author, trashed.id).await
        };
        store.core.request(Access::Write, Box::pin(purge)).await?;
        if trashed.is_nameless {
            self.reconcile_again(trashed.id.database()).await;
        }
        Ok(())
    }
}
