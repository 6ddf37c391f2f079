//! The trash: deleted buckets that can be restored with their contents.

use std::time::Duration;

use cairn_policy::{Policy, PolicyKind};
use cairn_store::Store;
use cairn_store::administration::{AdministrationError, Tenant, TrashedBucket as Found};
use cairn_store::api::{BucketConfigChange, LockRefusal, StoreError};
use cairn_store::metering::{Addition, SizeLimit};
use cairn_types::records::{PolicyRecord, Size, TrashRecord};
use cairn_types::{BucketId, TenantId};

use super::buckets::{self, find_for_removal};
use super::directory::{iso8601, selected_tenant};
use super::private;
use crate::Database;
use crate::caller::Caller;
use crate::error::{ApiError, ApiResult};
use crate::router::Routes;
use cairn_admin_api::{
    Bucket, BucketRemoval, Empty, FailureCode, LIST_LIMIT_MAX, List, RestoreBucket, TenantFilter, TrashedBucket, endpoints,
};

/// The number of a tenant's buckets in the trash at which only a store administrator can add more.
const CONFINED_BUCKETS_MAX: usize = 1000;

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(async |context, endpoints::TrashBucket(name, query, _)| {
            put(context.database()?, &name, &query, &context.caller).await
        })
        .on(async |context, endpoints::ListTrash(query)| list(context.database()?, &query).await)
        .on(async |context, endpoints::RestoreBucket(id, query, body)| {
            restore(context.database()?, &id, query.tenant.as_deref(), &body, context.caller.is_confined()).await
        })
        .on(async |context, endpoints::PurgeTrashedBucket(id, _)| {
            let store = &context.database()?.store;
            match store.expire_trashed_bucket(find(store, &id).await?.id).await {
                Err(AdministrationError::NotFound(_)) => Err(unknown(&id)),
                outcome => Ok(outcome.map(|()| Empty {})?),
            }
        })
}

/// Lists the buckets in the order in which the buckets were created.
pub async fn list(database: &Database, filter: &TenantFilter) -> ApiResult<List<TrashedBucket>> {
    let only = selected_tenant(&database.store, filter.tenant.as_deref()).await?.map(|tenant| tenant.id);
    let mut after = filter.after.clone();
    // `next` must not be the ID of another tenant's bucket.
    let page = loop {
        let mut page = database.store.trash(after, filter.limit.0).await?;
        after = page.entries.last().map(|last| id_text(last.id));
        page.entries.retain(|found| only.is_none_or(|only| only == found.tenant));
        if !page.entries.is_empty() || !page.is_truncated || after.is_none() {
            break page;
        }
    };
    let next = if page.is_truncated { page.entries.last().map(|last| id_text(last.id)) } else { None };
    let mut items = Vec::new();
    for found in page.entries {
        items.push(view(&database.store, found).await?);
    }
    Ok(List { items, next })
}

/// All of a tenant's buckets in the trash.
pub(super) async fn of_tenant(store: &Store, tenant: TenantId) -> ApiResult<Vec<Found>> {
    let (mut found, mut after) = (Vec::new(), None);
    loop {
        let page = store.trash(after, LIST_LIMIT_MAX).await?;
        after = page.entries.last().filter(|_| page.is_truncated).map(|last| id_text(last.id));
        found.extend(page.entries.into_iter().filter(|bucket| bucket.tenant == tenant));
        if after.is_none() {
            return Ok(found);
        }
    }
}

fn unknown(id: &str) -> ApiError {
    ApiError::not_found(format!("there is no bucket {id:?} in the trash; use an ID from `cairn admin bucket trash`"))
}

async fn find(store: &Store, id: &str) -> ApiResult<Found> {
    let bucket = id.strip_prefix("trash-").and_then(|id| id.parse().ok()).map(BucketId).ok_or_else(|| unknown(id))?;
    store.trashed_bucket(bucket).await?.ok_or_else(|| unknown(id))
}

/// Before format 4, a tenant's right to restore has no limits.
async fn set_terms(database: &Database, bucket: BucketId, terms: TrashRecord) -> ApiResult<()> {
    let is_removed = terms == TrashRecord::default();
    let change = if is_removed { BucketConfigChange::delete::<TrashRecord>() } else { BucketConfigChange::put(&terms) };
    match database.objects.change_bucket_config(bucket, change).await {
        Err(StoreError::UpgradeRequired(_)) => Ok(()),
        outcome => Ok(outcome.map(drop)?),
    }
}

/// How long the tenant can restore a bucket after its deletion: the retention, less what earlier stays have used (M6).
fn tenants_period(store: &Store, found: &Found) -> Duration {
    store.config().trash.keep_for.saturating_sub(found.terms.settled.since(found.since.catalog))
}

/// The operator has a store administrator's token, and deletes a bucket for the namespace that owns the tenant. Unlike the
/// command, it names the bucket's creation time.
async fn is_by_operator(store: &Store, tenant: TenantId, removal: &BucketRemoval, caller: &Caller) -> ApiResult<bool> {
    Ok(removal.created.is_some()
        && !caller.is_in_console()
        && store.tenant(tenant).await?.is_some_and(|tenant| tenant.uid.is_some()))
}

async fn put(database: &Database, name: &str, removal: &BucketRemoval, caller: &Caller) -> ApiResult<TrashedBucket> {
    let found = find_for_removal(database, name, removal).await?;
    if caller.is_confined() {
        check_trash_size(database, found.tenant, found.id).await?;
    }
    // The terms come first, so that the tenant has no moment in which to restore it (M6).
    let is_withheld = !caller.is_confined() && !is_by_operator(&database.store, found.tenant, removal, caller).await?;
    if is_withheld {
        set_terms(database, found.id, TrashRecord { is_withheld, ..TrashRecord::default() }).await?;
    }
    let outcome = database.store.trash_bucket(found.id).await;
    if is_withheld && matches!(outcome, Err(AdministrationError::Store(StoreError::ObjectLock(_) | StoreError::BucketState(_)))) {
        set_terms(database, found.id, found.config.get().ok().flatten().copied().unwrap_or_default()).await?;
    }
    match outcome {
        Ok(found) => view(&database.store, found).await,
        Err(AdministrationError::Store(StoreError::ObjectLock(refusal))) => {
            Err(ApiError::new(FailureCode::Retained, retained(name, refusal)))
        }
        Err(AdministrationError::Store(StoreError::BucketState(why))) => Err(ApiError::new(
            FailureCode::InUse,
            format!("the bucket {name} is not empty, and {why}: empty it first. Nothing was changed."),
        )),
        Err(error) => Err(error.into()),
    }
}

async fn restore(
    database: &Database,
    id: &str,
    tenant: Option<&str>,
    request: &RestoreBucket,
    is_confined: bool,
) -> ApiResult<Bucket> {
    let name = request.name.as_deref().map(buckets::parse_new_name).transpose()?;
    let (trashed, tenant) = (find(&database.store, id).await?, selected_tenant(&database.store, tenant).await?);
    if tenant.as_ref().is_some_and(|tenant| tenant.id != trashed.tenant) {
        return Err(unknown(id));
    }
    let bucket = trashed.id;
    let terms = if is_confined { terms_after_restoring(database, &trashed).await? } else { TrashRecord::default() };
    super::limits::check_not_being_deleted(database, trashed.tenant).await?;
    if let Some(tenant) = tenant {
        check_bucket_quota(database, &tenant).await?;
        check_size_quota(database, &tenant, bucket).await?;
    }
    if name.as_ref().is_some_and(|name| *name != trashed.name)
        && let Ok(Some(record)) = database.objects.bucket_config(bucket).await?.get::<PolicyRecord>()
        && Policy::parse(&record.text, PolicyKind::Bucket).is_ok_and(|policy| policy.depends_on_bucket_name())
    {
        return Err(ApiError::invalid(
            "the bucket's policy matches its name with a wildcard, so a Deny could stop applying under another name. \
             Restore it under its old name.",
        ));
    }
    // No request reaches a bucket in the trash, so it is private before it is reachable again (A3).
    private::withdraw_public_access(database, bucket).await?;
    let restored = database.store.restore_bucket(bucket, name).await.map_err(|error| match error {
        AdministrationError::NotFound("bucket") => unknown(id),
        AdministrationError::NotFound(_) => ApiError::not_found("the bucket cannot be restored, because its tenant was deleted"),
        AdministrationError::Store(StoreError::BucketExists { .. }) => {
            ApiError::new(FailureCode::Exists, "another bucket has that name; choose a new one with --as. Nothing was restored.")
        }
        other => other.into(),
    })?;
    if terms != trashed.terms {
        set_terms(database, bucket, terms).await?;
    }
    let tenant = database.store.tenant(restored.tenant).await?.map(|tenant| tenant.name.to_string());
    buckets::get(database, tenant.as_deref(), restored.name.as_str()).await
}

/// Checks that the tenant may restore the bucket, and adds this stay to what it has used (M6).
async fn terms_after_restoring(database: &Database, found: &Found) -> ApiResult<TrashRecord> {
    let refused =
        |why: &str| Err(ApiError::new(FailureCode::Forbidden, format!("{why}, so only a store administrator can restore it")));
    if found.terms.is_withheld {
        return refused("a store administrator has deleted this bucket");
    }
    let (now, since) = (database.catalog.time().await.map_err(AdministrationError::from)?, found.since.catalog);
    if now.since(since) >= tenants_period(&database.store, found) {
        return refused("with its earlier stays, this bucket has been in the trash for the whole retention");
    }
    Ok(TrashRecord { is_withheld: false, settled: now.after(now.since(since) + found.terms.settled.since(since)) })
}

/// The trash does not count towards a quota. Without a bound of its own, a tenant could fill the store through it.
async fn check_trash_size(database: &Database, tenant: TenantId, bucket: BucketId) -> ApiResult<()> {
    let full = |why: &str| {
        let advice = "Empty the bucket and delete it, or wait until older buckets are purged. Nothing was changed.";
        Err(ApiError::new(FailureCode::InUse, format!("the tenant's trash {why}. {advice}")))
    };
    let trashed: Vec<BucketId> = of_tenant(&database.store, tenant).await?.iter().map(|found| found.id).collect();
    if trashed.len() >= CONFINED_BUCKETS_MAX {
        return full(&format!("already has {CONFINED_BUCKETS_MAX} buckets"));
    }
    let Some(quota) = SizeLimit::of_tenant(tenant, &database.metering.tenant_limits(tenant).await?) else { return Ok(()) };
    let held: Size = database.store.sizes(&trashed).await?.into_iter().sum();
    let added = database.stores.get(bucket.database())?.usage(bucket).await?.size();
    // An empty trash takes any bucket, so that a tenant can get below a quota that was lowered.
    if held != Size::default() && !quota.allows(held, addition(added)) {
        return full("would be larger than its size quota");
    }
    Ok(())
}

/// A tenant could otherwise exceed its quota by refilling the space of a bucket in the trash, and then restoring that bucket.
async fn check_size_quota(database: &Database, tenant: &Tenant, bucket: BucketId) -> ApiResult<()> {
    let Some(quota) = SizeLimit::of_tenant(tenant.id, &database.metering.tenant_limits(tenant.id).await?) else { return Ok(()) };
    let returning = database.store.usage(bucket).await?.size();
    if !quota.allows(database.metering.tenant_size(tenant.id).await?, addition(returning)) {
        let message = format!("the bucket does not fit in the size quota of the tenant {}. Nothing was restored.", tenant.name);
        return Err(ApiError::new(FailureCode::InUse, message));
    }
    Ok(())
}

/// A bucket without data needs no room for any.
fn addition(size: Size) -> Addition {
    Addition { data: Some(size.data).filter(|data| *data > 0), metadata: size.metadata }
}

async fn check_bucket_quota(database: &Database, tenant: &Tenant) -> ApiResult<()> {
    let Some(buckets_max) = tenant.buckets_max else { return Ok(()) };
    if (buckets::of_tenant(database, tenant.id).await?.len() as u64) < buckets_max {
        return Ok(());
    }
    let message =
        format!("the tenant {} has reached its bucket quota; delete a bucket first. Nothing was restored.", tenant.name);
    Err(ApiError::new(FailureCode::TooManyBuckets, message))
}

/// Explains why Object Lock prevents the deletion of a bucket.
fn retained(name: &str, refusal: LockRefusal) -> String {
    match refusal {
        LockRefusal::Locked { until: Some(until) } => {
            format!("the bucket {name} has versions that Object Lock may retain until {}. Nothing was changed.", iso8601(until.0))
        }
        _ => format!("the bucket {name} has versions that may be under a legal hold; empty it first. Nothing was changed."),
    }
}

pub(super) fn id_text(id: BucketId) -> String {
    format!("trash-{}", id.0)
}

async fn view(store: &Store, found: Found) -> ApiResult<TrashedBucket> {
    let tenants_period = tenants_period(store, &found);
    let Found { id, tenant, name, since, terms } = found;
    let usage = store.usage(id).await?;
    Ok(TrashedBucket {
        id: id_text(id),
        name: name.to_string(),
        tenant: tenant_name(store, tenant).await?,
        deleted: iso8601(since.wall.0),
        expires: iso8601(since.wall.after(store.config().trash.keep_for).0),
        tenant_can_restore_until: (!terms.is_withheld).then(|| iso8601(since.wall.after(tenants_period).0)),
        objects: usage.objects,
        total_bytes: usage.total_bytes(),
    })
}

/// Returns an empty name if the tenant was deleted.
async fn tenant_name(store: &Store, id: TenantId) -> ApiResult<String> {
    Ok(store.tenant(id).await?.map(|tenant| tenant.name.to_string()).unwrap_or_default())
}
