//! The trash: deleted buckets that can be restored with their contents.

use std::time::Duration;

use cairn_catalog::{CatalogError, Pages};
use cairn_policy::{Policy, PolicyKind};
use cairn_types::records::{PolicyRecord, Size, TrashRecord};
use cairn_types::{BucketId, BucketName, TenantId};

use super::{Actor, Directory, PAGE, default_account, selected_tenant};
use crate::administration::{AdministrationError, AdministrationResult, Tenant, TrashedBucket};
use crate::api::{Author, Bucket, BucketConfigChange, BucketSetting, Page, StoreError, StoreResult, update_bucket};
use crate::databases::Databases;
use crate::entities::Refusal;
use crate::history::{CommitError, Detail, HistoryName};
use crate::metering::{Addition, SizeLimit};
use crate::store::Store;

/// The number of a tenant's buckets in the trash at which only a store administrator can add more.
const CONFINED_BUCKETS_MAX: usize = 1000;

/// Who deletes a bucket (M6).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeletedBy {
    /// One of its tenant's administrators.
    Tenant,
    /// The Kubernetes operator. It acts for the tenant if a namespace owns the tenant, and otherwise as a store administrator.
    Operator,
    /// A store administrator.
    StoreAdministrator,
}

/// The ID under which a bucket is in the trash.
#[must_use]
pub fn trash_id(id: BucketId) -> String {
    format!("trash-{}", id.0)
}

fn unknown(id: &str) -> AdministrationError {
    Refusal::NotInTrash.because(format!("there is no bucket {id:?} in the trash; use an ID from `cairn admin trash list`"))
}

impl CommitError for AdministrationError {
    fn may_have_committed(&self) -> bool {
        matches!(self, Self::Store(error) if error.is_outcome_unknown())
    }
}

/// A bucket without data needs no room for any.
fn addition(size: Size) -> Addition {
    let data = if size.data > 0 { Some(size.data) } else { None };
    Addition { data, metadata: size.metadata }
}

fn change_to(terms: TrashRecord) -> BucketConfigChange {
    if terms == TrashRecord::default() { BucketConfigChange::delete::<TrashRecord>() } else { BucketConfigChange::put(&terms) }
}

/// Moves the copy of a cancelled import to the trash, for `period` or else for the configured retention. Unlike
/// [`Directory::trash_bucket`], it sets no terms (M6).
pub async fn trash_cancelled_import(
    databases: &Databases,
    author: &Author,
    bucket: BucketId,
    period: Option<Duration>,
) -> AdministrationResult<TrashedBucket> {
    databases.trash_bucket(author, bucket, period.unwrap_or(databases.first().config().trash.keep_for)).await
}

impl Directory {
    /// Lists the buckets of one tenant or of all, in the order of their IDs as text. Unavailable databases are skipped. A store
    /// administrator also gets the buckets that have lost their names.
    pub async fn list_trash(
        &self,
        tenant: Option<&str>,
        mut after: Option<String>,
        limit: u32,
        actor: &Actor,
    ) -> AdministrationResult<Page<TrashedBucket>> {
        let only = selected_tenant(&self.store, tenant).await?.map(|tenant| tenant.id);
        let read_limit = if only.is_some() { PAGE } else { limit };
        let with_nameless = !actor.is_confined();
        // Pages without a bucket of this tenant are skipped, because the caller's next page must not start at the ID of another
        // tenant's bucket.
        loop {
            let mut page = self.databases.trash(after.as_deref(), read_limit, with_nameless).await?;
            after = page.entries.last().map(|last| trash_id(last.id));
            if let Some(only) = only {
                page.entries.retain(|found| found.tenant == only);
            }
            page.is_truncated |= page.entries.len() > limit as usize;
            page.entries.truncate(limit as usize);
            if !page.entries.is_empty() || !page.is_truncated || after.is_none() {
                return Ok(page);
            }
        }
    }

    /// All of a tenant's buckets in the trash. It fails if a database is unavailable.
    pub(super) async fn trash_of(&self, tenant: TenantId) -> AdministrationResult<Vec<TrashedBucket>> {
        let mut found = Vec::new();
        for store in self.databases.all() {
            found.extend(store.if_available(Self::trash_in(store, tenant)).await?);
        }
        Ok(found)
    }

    async fn trash_in(store: &Store, tenant: TenantId) -> AdministrationResult<Vec<TrashedBucket>> {
        let mut found = Vec::new();
        let mut pages = Pages::new(|bucket: &TrashedBucket| trash_id(bucket.id), |after| store.trash(after, PAGE));
        while let Some(buckets) = pages.next_page().await? {
            found.extend(buckets.into_iter().filter(|bucket| bucket.tenant == tenant));
        }
        Ok(found)
    }

    /// Splits a tenant's buckets in the trash into those that have only kept versions, and the others. The first kind does not
    /// prevent the deletion of its owner, because a client has deleted it through S3.
    pub(super) async fn split_trash(&self, tenant: TenantId) -> AdministrationResult<(Vec<TrashedBucket>, Vec<TrashedBucket>)> {
        let (mut emptied, mut others) = (Vec::new(), Vec::new());
        for bucket in self.trash_of(tenant).await? {
            let usage = self.databases.get(bucket.id.database())?.usage(bucket.id).await?;
            if usage.has_versions() { others.push(bucket) } else { emptied.push(bucket) }
        }
        Ok((emptied, others))
    }

    /// Permanently deletes buckets in the trash that have only kept versions.
    pub(super) async fn purge_emptied(&self, author: &Author, buckets: &[TrashedBucket]) -> AdministrationResult<()> {
        for bucket in buckets {
            match self.databases.get(bucket.id.database())?.core.purge_emptied(author, bucket.id).await {
                Ok(()) | Err(CatalogError::NoSuchBucket) => {}
                Err(CatalogError::BucketNotEmpty | CatalogError::NotFound(_)) => {
                    return Err(AdministrationError::in_use("account"));
                }
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    /// Moves a bucket to the trash. Errors: [`StoreError::ObjectLock`] while a version may be locked.
    pub async fn trash_bucket(&self, author: &Author, bucket: &Bucket, by: DeletedBy) -> AdministrationResult<TrashedBucket> {
        if by == DeletedBy::Tenant {
            self.check_trash_size(bucket.tenant, bucket.id).await?;
        }
        let deletion = self.databases.trash_bucket(author, bucket.id, self.store.config().trash.keep_for);
        self.with_terms(author, bucket, by, deletion).await
    }

    /// Deletes an empty bucket. If it has kept versions, it moves to the trash (V1). Errors: [`StoreError::BucketNotEmpty`].
    pub async fn delete_bucket(&self, author: &Author, bucket: &Bucket, by: DeletedBy) -> AdministrationResult<()> {
        let store = self.databases.get(bucket.id.database())?;
        let usage = store.usage(bucket.id).await?;
        let deletion = async { Ok(self.objects.delete_bucket(author, bucket.id).await?) };
        if usage.has_versions() || usage.kept.versions == 0 || store.undo_period(bucket).is_zero() {
            deletion.await
        } else {
            self.with_terms(author, bucket, by, deletion).await
        }
    }

    /// Runs a deletion that moves a bucket to the trash. The *terms* limit the tenant's right to restore the bucket. They are
    /// stored first, so that the tenant has no moment in which to restore it (M6).
    async fn with_terms<T>(
        &self,
        author: &Author,
        bucket: &Bucket,
        by: DeletedBy,
        deletion: impl Future<Output = AdministrationResult<T>>,
    ) -> AdministrationResult<T> {
        let is_withheld = match by {
            DeletedBy::Tenant => false,
            DeletedBy::Operator => self.store.tenant(bucket.tenant).await?.is_none_or(|tenant| tenant.uid.is_none()),
            DeletedBy::StoreAdministrator => true,
        };
        if is_withheld {
            self.set_terms(author, bucket.id, TrashRecord { is_withheld, ..TrashRecord::default() }).await?;
        }
        let outcome = deletion.await;
        let is_refused = matches!(
            outcome,
            Err(AdministrationError::Store(StoreError::ObjectLock(_) | StoreError::BucketNotEmpty | StoreError::BucketState(_)))
        );
        if is_withheld && is_refused {
            let earlier_terms = bucket.config.get::<TrashRecord>().ok().flatten().copied().unwrap_or_default();
            self.set_terms(author, bucket.id, earlier_terms).await?;
        }
        outcome
    }

    /// Ends a bucket's time in the trash, so that its contents are deleted.
    pub async fn purge_bucket(&self, author: &Author, id: &str) -> AdministrationResult<()> {
        let found = self.find_in_trash(id).await?;
        let recording =
            self.store.core.record_change(author, HistoryName::new(found.tenant, found.name.clone()), Detail::None).await;
        let outcome = self.databases.purge_bucket(author, &found).await;
        recording.end(&outcome);
        match outcome {
            Err(AdministrationError::Refused(Refusal::NotInTrash | Refusal::Missing, _)) => Err(unknown(id)),
            outcome => outcome,
        }
    }

    /// Restores a bucket as a private one, under its former name or a new one. With `tenant`, that tenant's quotas apply.
    /// A bucket of an additional database whose tenant does not exist joins `tenant`.
    pub async fn restore_bucket(
        &self,
        author: &Author,
        id: &str,
        tenant: Option<&str>,
        name: Option<BucketName>,
        actor: &Actor,
    ) -> AdministrationResult<Bucket> {
        let mut trashed = self.find_in_trash(id).await?;
        let tenant = selected_tenant(&self.store, tenant).await?;
        trashed.tenant = self.receiving_tenant(id, &trashed, tenant.as_ref(), actor).await?;
        let bucket = trashed.id;
        let terms = if actor.is_confined() { self.terms_after_restoring(&trashed).await? } else { TrashRecord::default() };
        self.check_not_being_deleted(trashed.tenant).await?;
        if let Some(tenant) = tenant {
            self.check_bucket_quota(&tenant).await?;
            self.check_size_quota(&tenant, bucket).await?;
        }
        if name.as_ref().is_some_and(|name| *name != trashed.name) {
            self.check_renaming(bucket).await?;
        }
        // Only the first database has the accounts, so the owner of a bucket in another one may be gone.
        if bucket.database() != 0
            && self.store.account(trashed.owner).await?.is_none_or(|owner| owner.tenant != trashed.tenant)
            && let Some(tenant) = self.store.tenant(trashed.tenant).await?
        {
            trashed.owner = default_account(&self.store, &tenant).await?.id;
        }
        // No request reaches a bucket in the trash, so it is private before it is reachable again (A3).
        self.make_private(&author.as_step(), bucket).await?;
        let restored = self.commit_restore(author, &trashed, name).await.map_err(|error| match error {
            AdministrationError::Refused(Refusal::NotInTrash, _) => unknown(id),
            AdministrationError::Refused(Refusal::Missing, _) => {
                Refusal::Missing.because("the bucket cannot be restored, because its tenant was deleted")
            }
            AdministrationError::Store(StoreError::BucketExists { .. }) => {
                Refusal::Exists.because("another bucket has that name; choose a new one with --as. Nothing was restored.")
            }
            other => other,
        })?;
        if terms != trashed.terms {
            self.set_restored_terms(author, &restored, terms).await?;
        }
        Ok(restored)
    }

    /// Returns the tenant that gets a restored bucket: its own, or else the one that a store administrator has selected.
    async fn receiving_tenant(
        &self,
        id: &str,
        trashed: &TrashedBucket,
        selected: Option<&Tenant>,
        actor: &Actor,
    ) -> AdministrationResult<TenantId> {
        let has_tenant = trashed.id.database() == 0 || self.store.tenant(trashed.tenant).await?.is_some();
        if !has_tenant {
            let Some(selected) = selected else {
                return Err(Refusal::Invalid.because("the bucket's tenant does not exist; choose one with --tenant"));
            };
            if !actor.is_confined() {
                return Ok(selected.id);
            }
        }
        let is_of_other_tenant = selected.is_some_and(|selected| selected.id != trashed.tenant);
        let is_hidden = trashed.is_nameless && actor.is_confined();
        if is_of_other_tenant || is_hidden {
            return Err(unknown(id));
        }
        Ok(trashed.tenant)
    }

    /// Fails if the bucket's policy would mean something else under another name.
    async fn check_renaming(&self, bucket: BucketId) -> AdministrationResult<()> {
        let config = self.objects.bucket_config(bucket).await?;
        if let Ok(Some(record)) = config.get::<PolicyRecord>()
            && Policy::parse(&record.text, PolicyKind::Bucket).is_ok_and(|policy| policy.depends_on_bucket_name())
        {
            return Err(Refusal::Invalid.because(
                "the bucket's policy matches its name with a wildcard, so a Deny could stop applying under another name. \
                 Restore it under its old name.",
            ));
        }
        Ok(())
    }

    /// Commits the restore and records it in the history. The history is kept by bucket name, so a restore under a new name gets
    /// an entry under each name, which points to the other name.
    async fn commit_restore(
        &self,
        author: &Author,
        trashed: &TrashedBucket,
        name: Option<BucketName>,
    ) -> AdministrationResult<Bucket> {
        let record = |name: &BucketName, detail| {
            self.store.core.record_change(author, HistoryName::new(trashed.tenant, name.clone()), detail)
        };
        let recordings = match &name {
            Some(new) if *new != trashed.name => vec![
                record(&trashed.name, Detail::RestoredAs(new.to_string())).await,
                record(new, Detail::RestoredFrom(trashed.name.to_string())).await,
            ],
            _ => vec![record(&trashed.name, Detail::None).await],
        };
        let restored = self.databases.restore_bucket(author, trashed, name).await;
        for recording in recordings {
            recording.end(&restored);
        }
        restored
    }

    async fn find_in_trash(&self, id: &str) -> AdministrationResult<TrashedBucket> {
        let bucket = id.strip_prefix("trash-").and_then(|id| id.parse().ok()).map(BucketId).ok_or_else(|| unknown(id))?;
        self.databases.trashed_bucket(bucket).await?.ok_or_else(|| unknown(id))
    }

    /// Stores the limits on the tenant's right to restore the bucket.
    async fn set_terms(&self, author: &Author, bucket: BucketId, terms: TrashRecord) -> AdministrationResult<()> {
        // The terms only prepare a change that may yet fail, so the history leaves them out.
        Ok(self.objects.change_bucket_config(&author.as_step(), bucket, change_to(terms)).await?)
    }

    /// Stores the terms of a bucket that was just restored. A store administrator may be deleting the bucket again. If it has
    /// changed since its restore and is withheld from the tenant, it therefore stays withheld (R4).
    async fn set_restored_terms(&self, author: &Author, restored: &Bucket, terms: TrashRecord) -> AdministrationResult<()> {
        let settings = |Bucket { config, revision, .. }| {
            let stored = config.get::<TrashRecord>().ok().flatten();
            let is_withheld = revision != restored.revision && stored.is_some_and(|stored| stored.is_withheld);
            std::future::ready(StoreResult::Ok(vec![BucketSetting::Config(change_to(TrashRecord { is_withheld, ..terms }))]))
        };
        Ok(update_bucket(&author.as_step(), &*self.objects, restored.id, settings).await.map(drop)?)
    }

    /// Checks that the tenant may restore the bucket, and adds this stay to what it has used (M6).
    async fn terms_after_restoring(&self, found: &TrashedBucket) -> AdministrationResult<TrashRecord> {
        let refused = |why: &str| Err(Refusal::Forbidden.because(format!("{why}, so only a store administrator can restore it")));
        if found.terms.is_withheld {
            return refused("a store administrator has deleted this bucket");
        }
        let now = self.now().await?.catalog;
        let since = found.since.catalog;
        if now.since(since) >= found.tenants_period() {
            return refused("with its earlier stays, this bucket has been in the trash for the whole retention");
        }
        let this_stay = now.since(since);
        let earlier_stays = found.terms.settled.since(since);
        Ok(TrashRecord { is_withheld: false, settled: now.after(this_stay + earlier_stays) })
    }

    /// Fails if the tenant's trash has no room for the bucket. The trash does not count towards a quota. If it had no limit of
    /// its own, a tenant could fill the store through it.
    async fn check_trash_size(&self, tenant: TenantId, bucket: BucketId) -> AdministrationResult<()> {
        let full = |why: &str| {
            let advice = "Empty the bucket and delete it, or wait until older buckets are purged. Nothing was changed.";
            Err(Refusal::InUse.because(format!("the tenant's trash {why}. {advice}")))
        };
        // The trash of an unavailable database cannot grow, and must not keep the tenant from using the others.
        let mut sizes = Vec::new();
        for store in self.databases.all() {
            let read = async {
                let trashed: Vec<BucketId> = Self::trash_in(store, tenant).await?.iter().map(|found| found.id).collect();
                Ok::<_, AdministrationError>(store.sizes(&trashed).await?)
            };
            if let Some(found) = store.read_unless_unavailable(read).await? {
                sizes.extend(found);
            }
        }
        // A bucket that a client has emptied and deleted is there only for its kept versions, which have their own limits (V3).
        if sizes.iter().filter(|size| **size != Size::default()).count() >= CONFINED_BUCKETS_MAX {
            return full(&format!("already has {CONFINED_BUCKETS_MAX} buckets"));
        }
        let Some(quota) = SizeLimit::of_tenant(tenant, &self.metering.tenant_limits(tenant).await?) else { return Ok(()) };
        let held: Size = sizes.into_iter().sum();
        let added = self.databases.get(bucket.database())?.usage(bucket).await?.size();
        // An empty trash takes any bucket, so that a tenant can get below a quota that was lowered.
        if held != Size::default() && !quota.allows(held, addition(added)) {
            return full("would be larger than its size quota");
        }
        Ok(())
    }

    /// Fails if the bucket does not fit in the tenant's size quota. A tenant could otherwise exceed its quota by refilling the
    /// space of a bucket in the trash, and then restoring that bucket.
    async fn check_size_quota(&self, tenant: &Tenant, bucket: BucketId) -> AdministrationResult<()> {
        let Some(quota) = SizeLimit::of_tenant(tenant.id, &self.metering.tenant_limits(tenant.id).await?) else { return Ok(()) };
        let returning = self.databases.get(bucket.database())?.usage(bucket).await?.size();
        if !quota.allows(self.metering.tenant_size(tenant.id).await?, addition(returning)) {
            let message =
                format!("the bucket does not fit in the size quota of the tenant {}. Nothing was restored.", tenant.name);
            return Err(Refusal::InUse.because(message));
        }
        Ok(())
    }

    async fn check_bucket_quota(&self, tenant: &Tenant) -> AdministrationResult<()> {
        let Some(buckets_max) = tenant.buckets_max else { return Ok(()) };
        if (self.buckets(tenant.id).await?.len() as u64) < buckets_max {
            return Ok(());
        }
        let message =
            format!("the tenant {} has reached its bucket quota; delete a bucket first. Nothing was restored.", tenant.name);
        Err(Refusal::TooManyBuckets.because(message))
    }
}
