//! The job that deletes a terminated tenant with everything that it has, except for what Object Lock retains (M7).
//!
//! Each step can be repeated, and the termination is deleted last. Any gateway can therefore continue after a crash.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use cairn_catalog::{CatalogError, FoundBucket, ListBuckets, Pages, VersionPosition};
use cairn_jobs::{Context, Job, Registration, Round};
use cairn_mutation::{Rule, holds};
use cairn_types::codec::Record as _;
use cairn_types::records::{
    DomainRecord, EntityKind, ImportRecord, KeyRecord, NotificationRecord, PublicBlockRecord, ReplicationRecord, Suspension,
    TenantLimitsRecord, Termination,
};
use cairn_types::{BucketId, CatalogTime, Now, TenantId};
use tokio::time::Instant;

use super::limits::TerminatedTenant;
use super::{Directory, PAGE};
use crate::administration::{AdministrationResult, Tenant};
use crate::api::{Author, BucketConfigChange, SettingCondition, StoreError, StoreSettings as _, alias_bucket_id};
use crate::entities::Refusal;
use crate::objects::purge::{Purged, VERSIONS_PURGED};
use crate::start_delay::{Delayed, StartDelay};
use crate::store::Store;

const NAME: &str = "tenant-deletion";
/// After an attempt that has left locked versions, the job waits this many times the attempt's duration, up to the maximum.
const LOCKED_WAIT_FACTOR: u32 = 50;
const LOCKED_WAIT_MAX: Duration = Duration::from_hours(1);

pub(super) fn job(directory: &Arc<Directory>) -> Registration {
    let interval = directory.store.config().lifecycle.check_interval;
    let delay = directory.store.config().lifecycle.start_delay;
    let directory = Arc::downgrade(directory);
    let create = move |context| Deletion {
        directory: directory.clone(),
        context,
        start_delay: StartDelay::new(delay),
        attempts: BTreeMap::new(),
    };
    Registration::new(NAME, interval, create).lease(NAME).progress(VERSIONS_PURGED).pausable()
}

struct Deletion {
    directory: Weak<Directory>,
    context: Arc<Context>,
    start_delay: StartDelay,
    attempts: BTreeMap<TenantId, Attempt>,
}

/// One pass over a tenant's buckets, which may take many rounds.
struct Attempt {
    /// When the termination was ordered. A new order starts a new attempt.
    ordered: CatalogTime,
    began: Instant,
    /// Where each bucket continues, or `None` for one that has failed or has only locked versions left.
    positions: BTreeMap<BucketId, Option<VersionPosition>>,
    /// When to start the next attempt. It is set once this attempt has ended with buckets left.
    repeat_at: Option<Instant>,
}

impl Job for Deletion {
    fn round(&mut self) -> Round<'_> {
        Box::pin(async {
            let Some(directory) = self.directory.upgrade() else { return Ok(false) };
            let now = directory.now().await?;
            let delayed = self.start_delay.at(now.catalog);
            if !self.context.has_lease().await? {
                return Ok(false);
            }
            let mut due = directory.terminations().await?;
            due.retain(|tenant| may_delete(&tenant.order, now, delayed));
            self.attempts
                .retain(|tenant, attempt| due.iter().any(|due| due.id == *tenant && due.order.ordered == attempt.ordered));
            if due.is_empty() {
                return Ok(false);
            }
            // After a rollback, the catalog may hold a termination that had been undone (P5).
            let generations = directory.store.core.catalog.generations().await?;
            if generations.has_unreviewed_loss() && holds(Rule::M7Review) {
                return Ok(false);
            }
            let mut has_more = false;
            for TerminatedTenant { id: tenant, limits, order } in due {
                match self.advance(&directory, tenant, limits, order).await {
                    Ok(more) => has_more |= more,
                    Err(error) => {
                        self.context.record_error(format!("cannot delete the tenant with the ID {}: {error}", tenant.0));
                    }
                }
            }
            Ok(has_more)
        })
    }
}

impl Deletion {
    /// Returns whether the next round can do more.
    async fn advance(
        &mut self,
        directory: &Directory,
        id: TenantId,
        limits: TenantLimitsRecord,
        order: Termination,
    ) -> AdministrationResult<bool> {
        if !order.has_begun {
            begin_deletion(directory, id, limits, order).await?;
            return Ok(true);
        }
        if let Some(tenant) = directory.store.tenant(id).await? {
            let new = || Attempt { ordered: order.ordered, began: Instant::now(), positions: BTreeMap::new(), repeat_at: None };
            let attempt = self.attempts.entry(id).or_insert_with(new);
            match attempt.repeat_at {
                Some(time) if Instant::now() < time => return Ok(false),
                Some(_) => *attempt = new(),
                None => {}
            }
            let lifts_locks = order.lifts_locks || !holds(Rule::M7Locks);
            let are_buckets_gone = delete_buckets(directory, &self.context, &tenant, lifts_locks, &mut attempt.positions).await?;
            if !are_buckets_gone {
                let has_more = attempt.positions.values().any(Option::is_some);
                let wait = (attempt.began.elapsed() * LOCKED_WAIT_FACTOR).min(LOCKED_WAIT_MAX);
                attempt.repeat_at = if has_more { None } else { Some(Instant::now() + wait) };
                return Ok(has_more);
            }
            if !holds(Rule::M7Last) {
                delete_limits(directory, id).await?;
            }
            delete_identities(directory, &tenant).await?;
        }
        delete_settings(directory, id).await?;
        Ok(false)
    }
}

/// Whether the deletion has begun, or is due by both clocks and need not wait after the gateway's start.
fn may_delete(order: &Termination, now: Now, delayed: Delayed) -> bool {
    let awaits_start_delay = delayed.includes_unless_recent(order.ordered) && holds(Rule::M7Start);
    let is_due_by_catalog_time = now.catalog >= order.due.catalog || !holds(Rule::M7CatalogTime);
    let is_due = is_due_by_catalog_time && (now.wall >= order.due.wall || !holds(Rule::M7Wall));
    order.has_begun || (is_due && !awaits_start_delay)
}

/// Marks the deletion as begun and suspends the tenant, unless its limits have changed since they were read.
async fn begin_deletion(
    directory: &Directory,
    id: TenantId,
    limits: TenantLimitsRecord,
    order: Termination,
) -> AdministrationResult<()> {
    let termination = Some(Termination { has_begun: true, ..order });
    let begun = TenantLimitsRecord { suspension: Some(Suspension::Full), termination, ..limits };
    // The condition ensures that this commit and a concurrent resumption of the tenant cannot both succeed.
    let condition = if holds(Rule::M7Begin) { SettingCondition::Equals(limits.encode()) } else { SettingCondition::None };
    match directory.store.put_setting(Author::TERMINATION, &TenantLimitsRecord::name(id), &begun, condition).await {
        Ok(()) | Err(StoreError::PreconditionFailed) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// Gives each bucket one turn. Returns whether none is left.
async fn delete_buckets(
    directory: &Directory,
    context: &Context,
    tenant: &Tenant,
    lifts_locks: bool,
    positions: &mut BTreeMap<BucketId, Option<VersionPosition>>,
) -> AdministrationResult<bool> {
    let trashed = expire_trash(directory, tenant.id).await?;
    let live: Vec<_> = directory.buckets(tenant.id).await?.iter().map(|bucket| bucket.id).collect();
    positions.retain(|bucket, _| live.contains(bucket) || trashed.contains(bucket));
    for (name, domain) in directory.store.all_settings::<DomainRecord>("").await? {
        if alias_bucket_id(&domain.alias).is_some_and(|bucket| live.contains(&bucket) || trashed.contains(&bucket)) {
            directory
                .store
                .delete_setting::<DomainRecord>(Author::TERMINATION, &name, SettingCondition::Equals(domain.encode()))
                .await?;
        }
    }
    for &bucket in live.iter().chain(&trashed) {
        let after = match positions.get(&bucket) {
            // The bucket has failed in this attempt, or has only locked versions left.
            Some(None) => continue,
            Some(after) => after.clone(),
            None => None,
        };
        // A failure does not block the other buckets.
        let purged = purge_turn(directory, context, bucket, after, lifts_locks, trashed.contains(&bucket)).await;
        let purged = purged.unwrap_or_else(|error| {
            context.record_error(format!("cannot delete a bucket of the tenant {}: {error}", tenant.name));
            Purged::Retained
        });
        match purged {
            Purged::Until(next) => positions.insert(bucket, Some(next)),
            Purged::Retained => positions.insert(bucket, None),
            Purged::All => positions.remove(&bucket),
        };
    }
    Ok(positions.is_empty())
}

/// Purges a bucket for one turn. `after` is `None` in the bucket's first turn. [`Purged::All`] means that the bucket itself is
/// deleted too.
async fn purge_turn(
    directory: &Directory,
    context: &Context,
    bucket: BucketId,
    after: Option<VersionPosition>,
    lifts_locks: bool,
    is_in_trash: bool,
) -> AdministrationResult<Purged> {
    if after.is_none() {
        disconnect(directory, bucket).await?;
    }
    let core = &directory.databases.get(bucket.database())?.core;
    let purged = core.purge(Author::TERMINATION, context, bucket, after, lifts_locks).await?;
    if matches!(purged, Purged::All) && !delete_if_empty(directory, bucket, is_in_trash).await? {
        return Ok(Purged::Retained);
    }
    Ok(purged)
}

/// Expires all of a tenant's buckets in the trash, so that they cannot be restored, and returns their IDs.
async fn expire_trash(directory: &Directory, tenant: TenantId) -> AdministrationResult<Vec<BucketId>> {
    let mut found = Vec::new();
    for store in directory.databases.all() {
        found.extend(store.if_available(expire_trash_in(store, tenant)).await?);
    }
    Ok(found)
}

async fn expire_trash_in(store: &Store, tenant: TenantId) -> AdministrationResult<Vec<BucketId>> {
    let mut found = Vec::new();
    let list = |after| {
        let request = ListBuckets {
            tenant: TenantId::TRASH,
            prefix: String::new(),
            after,
            limit: PAGE,
            with_owners: false,
            with_config: true,
        };
        store.core.catalog.list_buckets(request)
    };
    let mut pages = Pages::new(|bucket: &FoundBucket| bucket.record.name.to_string(), list);
    while let Some(buckets) = pages.next_page().await? {
        for bucket in buckets {
            if bucket.record.trashed.is_some_and(|old| old.tenant == tenant || !holds(Rule::M7Trash)) {
                store.expire_trashed_bucket(Author::TERMINATION, bucket.id).await?;
                found.push(bucket.id);
            }
        }
    }
    Ok(found)
}

/// Deletes the bucket's notification and replication configurations, so that the deletions do not reach the customer's
/// subscribers and replicas. Fails while the bucket is being imported.
async fn disconnect(directory: &Directory, bucket: BucketId) -> AdministrationResult<()> {
    let config = directory.objects.bucket_config(bucket).await?;
    if config.get::<ImportRecord>().map_err(StoreError::from)?.is_some_and(|import| import.phase.is_active()) {
        return Err(Refusal::Invalid.because("it is being imported; end that with `cairn admin import stop REMOTE/BUCKET`"));
    }
    if !matches!(config.get::<NotificationRecord>(), Ok(None)) {
        directory
            .objects
            .change_bucket_config(Author::TERMINATION, bucket, BucketConfigChange::delete::<NotificationRecord>())
            .await?;
    }
    if !matches!(config.get::<ReplicationRecord>(), Ok(None)) {
        directory
            .objects
            .change_bucket_config(Author::TERMINATION, bucket, BucketConfigChange::delete::<ReplicationRecord>())
            .await?;
    }
    Ok(())
}

/// Returns whether the bucket is gone.
async fn delete_if_empty(directory: &Directory, bucket: BucketId, is_in_trash: bool) -> AdministrationResult<bool> {
    if is_in_trash {
        return match directory.databases.get(bucket.database())?.core.delete_purged(Author::TERMINATION, bucket).await {
            Ok(()) | Err(CatalogError::NoSuchBucket) => Ok(true),
            Err(CatalogError::BucketNotEmpty) => Ok(false),
            Err(error) => Err(error.into()),
        };
    }
    match directory.objects.delete_bucket(Author::TERMINATION, bucket).await {
        Ok(()) | Err(StoreError::NoSuchBucket) => Ok(true),
        Err(StoreError::BucketNotEmpty) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

/// Deletes the keys, roles, users, groups, policies and accounts, and then the tenant.
async fn delete_identities(directory: &Directory, tenant: &Tenant) -> AdministrationResult<()> {
    for key in directory.all_keys(Some(tenant.id)).await? {
        directory.ensure_revoked(Author::TERMINATION, &key.access_key_id).await?;
    }
    let entities = directory.store.entities_of(tenant.id);
    for kind in [EntityKind::User, EntityKind::Group, EntityKind::Policy] {
        for entity in entities.all(kind, None).await?.iter().filter(|entity| !entity.id.is_built_in()) {
            entities.replace(Author::TERMINATION, entity, None).await?;
        }
    }
    directory.remove_tenant(Author::TERMINATION, tenant).await?;
    tracing::info!(
        target: cairn_types::AUDIT_LOG, job = NAME, action = "delete a terminated tenant", tenant = tenant.name.as_str(),
        "administration: done"
    );
    Ok(())
}

/// Deletes a tenant's settings, including its encryption keys. The tenant is already gone, so no object needs those keys.
async fn delete_settings(directory: &Directory, tenant: TenantId) -> AdministrationResult<()> {
    let store = &directory.store;
    directory.forget_tenant(Author::TERMINATION, tenant).await?;
    for (name, _) in store.all_settings::<KeyRecord>(&format!("{}/", tenant.0)).await? {
        store.delete_setting::<KeyRecord>(Author::TERMINATION, &name, SettingCondition::None).await?;
    }
    store
        .delete_setting::<PublicBlockRecord>(Author::TERMINATION, &PublicBlockRecord::name(Some(tenant)), SettingCondition::None)
        .await?;
    delete_limits(directory, tenant).await
}

/// Deletes a tenant's limits, and with them the termination.
async fn delete_limits(directory: &Directory, tenant: TenantId) -> AdministrationResult<()> {
    let name = TenantLimitsRecord::name(tenant);
    Ok(directory.store.delete_setting::<TenantLimitsRecord>(Author::TERMINATION, &name, SettingCondition::None).await?)
}
