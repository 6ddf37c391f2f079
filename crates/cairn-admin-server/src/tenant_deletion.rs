//! The job that deletes a terminated tenant with everything that it has, except for what Object Lock retains (M7).
//!
//! Each step can be repeated, and the termination is deleted last. Any gateway can therefore continue after a crash.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use cairn_admin_api::LIST_LIMIT_MAX;
use cairn_catalog::{CatalogError, DeleteBucket, ListBuckets, VersionPosition};
use cairn_jobs::{Context, Job, Registration, Round};
use cairn_store::administration::{AdministrationError, Tenant};
use cairn_store::api::{BucketConfigChange, SettingCondition, StoreError, StoreSettings as _, alias_bucket_id};
use cairn_store::{Purged, Store, VERSIONS_PURGED};
use cairn_types::codec::Record as _;
use cairn_types::records::{
    DomainRecord, EntityKind, ImportRecord, KeyRecord, NotificationRecord, PublicBlockRecord, ReplicationRecord, Suspension,
    TenantLimitsRecord, Termination,
};
use cairn_types::{BucketId, CatalogTime, Now, TenantId};
use tokio::time::Instant;

use crate::error::{ApiError, ApiResult};
use crate::handlers::directory::{all_settings, remove_tenant, wall_time};
use crate::handlers::{buckets, keys, limits, people};
use crate::{Admin, Database};

const NAME: &str = "tenant-deletion";
/// After an attempt that has left locked versions, the job waits this many times as long, up to the maximum.
const LOCKED_WAIT_FACTOR: u32 = 50;
const LOCKED_WAIT_MAX: Duration = Duration::from_hours(1);

pub(crate) fn job(admin: &Arc<Admin>, store: &Store) -> Registration {
    let admin = Arc::downgrade(admin);
    let create = move |context| Deletion { admin: admin.clone(), context, started: None, attempts: BTreeMap::new() };
    Registration::new(NAME, store.config().lifecycle.check_interval, create).lease(NAME).progress(VERSIONS_PURGED).pausable()
}

struct Deletion {
    admin: Weak<Admin>,
    context: Arc<Context>,
    /// When this gateway first looked for terminations.
    started: Option<CatalogTime>,
    attempts: BTreeMap<TenantId, Attempt>,
}

/// One pass over a tenant's buckets, which may take many rounds.
struct Attempt {
    /// A new order starts a new attempt.
    ordered: CatalogTime,
    began: Instant,
    /// Where each bucket continues, or `None` for one that has failed or has only locked versions left.
    positions: BTreeMap<BucketId, Option<VersionPosition>>,
    /// Set when it has ended with locked versions.
    repeat_at: Option<Instant>,
}

impl Job for Deletion {
    fn round(&mut self) -> Round<'_> {
        Box::pin(async {
            let Some(admin) = self.admin.upgrade() else { return Ok(false) };
            let database = admin.database()?;
            let now = Now { catalog: database.catalog.time().await?, wall: wall_time() };
            let started = *self.started.get_or_insert(now.catalog);
            if !self.context.has_lease().await? {
                return Ok(false);
            }
            // After a long outage, administrators get time to undo what has become due.
            let is_starting = now.catalog.since(started) < database.store.config().lifecycle.start_delay;
            let mut due = limits::terminations(database).await?;
            due.retain(|(_, _, order)| {
                let is_held = is_starting && order.ordered.after(Now::TOLERANCE) < started;
                order.has_begun || (now.catalog >= order.due.catalog && now.wall >= order.due.wall && !is_held)
            });
            self.attempts
                .retain(|tenant, attempt| due.iter().any(|(id, _, order)| id == tenant && order.ordered == attempt.ordered));
            // After a rollback, the catalog may hold a termination that had been undone (P5).
            if due.is_empty() || database.catalog.generations().await?.has_unreviewed_loss() {
                return Ok(false);
            }
            let mut has_more = false;
            for (tenant, limits, order) in due {
                match self.advance(&admin, tenant, limits, order).await {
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
    async fn advance(&mut self, admin: &Admin, id: TenantId, limits: TenantLimitsRecord, order: Termination) -> ApiResult<bool> {
        let database = admin.database()?;
        if !order.has_begun {
            let termination = Some(Termination { has_begun: true, ..order });
            let begun = TenantLimitsRecord { suspension: Some(Suspension::Full), termination, ..limits };
            // Either this or a resumption succeeds.
            let condition = SettingCondition::Equals(limits.encode());
            return match database.store.put_setting(&TenantLimitsRecord::name(id), &begun, condition).await {
                Ok(()) | Err(StoreError::PreconditionFailed) => Ok(true),
                Err(error) => Err(error.into()),
            };
        }
        if let Some(tenant) = database.store.tenant(id).await? {
            let new = || Attempt { ordered: order.ordered, began: Instant::now(), positions: BTreeMap::new(), repeat_at: None };
            let attempt = self.attempts.entry(id).or_insert_with(new);
            match attempt.repeat_at {
                Some(time) if Instant::now() < time => return Ok(false),
                Some(_) => *attempt = new(),
                None => {}
            }
            if !delete_buckets(database, &self.context, &tenant, order.lifts_locks, &mut attempt.positions).await? {
                let has_more = attempt.positions.values().any(Option::is_some);
                let wait = (attempt.began.elapsed() * LOCKED_WAIT_FACTOR).min(LOCKED_WAIT_MAX);
                attempt.repeat_at = (!has_more).then(|| Instant::now() + wait);
                return Ok(has_more);
            }
            delete_identities(admin, &tenant).await?;
        }
        delete_settings(&database.store, id).await.map(|()| false)
    }
}

/// Gives each bucket one turn. Returns whether none is left.
async fn delete_buckets(
    database: &Database,
    context: &Context,
    tenant: &Tenant,
    lifts_locks: bool,
    positions: &mut BTreeMap<BucketId, Option<VersionPosition>>,
) -> ApiResult<bool> {
    let trashed = expire_trash(database, tenant.id).await?;
    let live: Vec<_> = buckets::of_tenant(database, tenant.id).await?.iter().map(|bucket| bucket.id).collect();
    positions.retain(|bucket, _| live.contains(bucket) || trashed.contains(bucket));
    for (name, domain) in all_settings::<DomainRecord>(&database.store, "").await? {
        if alias_bucket_id(&domain.alias).is_some_and(|bucket| live.contains(&bucket) || trashed.contains(&bucket)) {
            database.store.delete_setting::<DomainRecord>(&name, SettingCondition::Equals(domain.encode())).await?;
        }
    }
    for &bucket in live.iter().chain(&trashed) {
        let position = positions.get(&bucket).cloned();
        let turn = async {
            let after = match position {
                Some(None) => return ApiResult::Ok(Some(None)),
                Some(after) => after,
                None => disconnect(database, bucket).await.map(|()| None)?,
            };
            Ok(match database.stores.get(bucket.database())?.purge(context, bucket, after, lifts_locks).await? {
                Purged::Until(next) => Some(Some(next)),
                Purged::Retained => Some(None),
                Purged::All => (!delete_if_empty(database, bucket, trashed.contains(&bucket)).await?).then_some(None),
            })
        };
        // A failure does not block the other buckets.
        let left = turn.await.unwrap_or_else(|error| {
            context.record_error(format!("cannot delete a bucket of the tenant {}: {error}", tenant.name));
            Some(None)
        });
        match left {
            Some(position) => positions.insert(bucket, position),
            None => positions.remove(&bucket),
        };
    }
    Ok(positions.is_empty())
}

/// Returns all of a tenant's buckets in the trash, which then cannot be restored.
async fn expire_trash(database: &Database, tenant: TenantId) -> ApiResult<Vec<BucketId>> {
    let (mut found, mut after) = (Vec::new(), None);
    loop {
        let request =
            ListBuckets { tenant: TenantId::TRASH, prefix: String::new(), after, limit: LIST_LIMIT_MAX, with_owners: false };
        let page = database.catalog.list_buckets(request).await.map_err(AdministrationError::from)?;
        for bucket in page.entries.iter().filter(|bucket| bucket.record.trashed.as_ref().is_some_and(|old| old.tenant == tenant))
        {
            database.store.expire_trashed_bucket(bucket.id).await?;
            found.push(bucket.id);
        }
        after = page.entries.last().map(|last| last.record.name.to_string());
        if !page.is_truncated {
            return Ok(found);
        }
    }
}

/// Keeps the deletions from reaching the customer's subscribers and replicas.
async fn disconnect(database: &Database, bucket: BucketId) -> ApiResult<()> {
    let config = database.objects.bucket_config(bucket).await?;
    if config.get::<ImportRecord>().map_err(StoreError::from)?.is_some_and(|import| import.phase.is_active()) {
        return Err(ApiError::invalid("it is being imported; end that with `cairn admin import cancel`"));
    }
    if !matches!(config.get::<NotificationRecord>(), Ok(None)) {
        database.objects.change_bucket_config(bucket, BucketConfigChange::delete::<NotificationRecord>()).await?;
    }
    if !matches!(config.get::<ReplicationRecord>(), Ok(None)) {
        database.objects.change_bucket_config(bucket, BucketConfigChange::delete::<ReplicationRecord>()).await?;
    }
    Ok(())
}

/// Returns whether the bucket is gone.
async fn delete_if_empty(database: &Database, bucket: BucketId, is_in_trash: bool) -> ApiResult<bool> {
    if is_in_trash {
        return match database.catalog.delete_bucket(DeleteBucket { bucket, abort_uploads: true }).await {
            Ok(()) | Err(CatalogError::NoSuchBucket) => Ok(true),
            Err(CatalogError::BucketNotEmpty) => Ok(false),
            Err(error) => Err(AdministrationError::from(error).into()),
        };
    }
    match database.objects.delete_bucket(bucket).await {
        Ok(()) | Err(StoreError::NoSuchBucket) => Ok(true),
        Err(StoreError::BucketNotEmpty) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

/// Deletes the keys, roles, users, groups, policies and accounts, and then the tenant.
async fn delete_identities(admin: &Admin, tenant: &Tenant) -> ApiResult<()> {
    let database = admin.database()?;
    for key in keys::all(database, Some(tenant.id)).await? {
        people::revoke(&database.store, &key.access_key_id).await?;
    }
    let entities = database.store.entities_of(tenant.id);
    for kind in [EntityKind::User, EntityKind::Group, EntityKind::Policy] {
        for entity in entities.all(kind, None).await?.iter().filter(|entity| !entity.id.is_built_in()) {
            entities.replace(entity, None).await?;
        }
    }
    remove_tenant(admin, tenant).await?;
    tracing::info!(
        target: cairn_types::AUDIT_LOG, job = NAME, action = "delete a terminated tenant", tenant = tenant.name.as_str(),
        "administration: done"
    );
    Ok(())
}

/// Deletes the settings of a tenant that is gone, so that no object needs its encryption keys.
async fn delete_settings(store: &Store, tenant: TenantId) -> ApiResult<()> {
    people::forget_tenant(store, tenant).await?;
    for (name, _) in all_settings::<KeyRecord>(store, &format!("{}/", tenant.0)).await? {
        store.delete_setting::<KeyRecord>(&name, SettingCondition::None).await?;
    }
    store.delete_setting::<PublicBlockRecord>(&PublicBlockRecord::name(Some(tenant)), SettingCondition::None).await?;
    Ok(store.delete_setting::<TenantLimitsRecord>(&TenantLimitsRecord::name(tenant), SettingCondition::None).await?)
}
