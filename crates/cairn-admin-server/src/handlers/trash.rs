//! The trash: deleted buckets that can be restored with their contents.

use cairn_policy::{Policy, PolicyKind};
use cairn_store::Store;
use cairn_store::administration::{AdministrationError, Tenant, TrashedBucket as Found};
use cairn_store::api::{ListBuckets, LockRefusal, StoreError};
use cairn_types::records::PolicyRecord;
use cairn_types::{BucketId, TenantId};

use super::buckets::{self, find_for_removal};
use super::directory::{iso8601, selected_tenant};
use super::private;
use crate::Database;
use crate::error::{ApiError, ApiResult};
use crate::router::Routes;
use cairn_admin_api::{
    Bucket, BucketRemoval, FailureCode, LIST_LIMIT_MAX, List, RestoreBucket, TenantFilter, TrashedBucket, endpoints,
};

/// The number of a tenant's buckets in the trash at which only a store administrator can add more.
const CONFINED_BUCKETS_MAX: usize = 1000;

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(async |context, endpoints::TrashBucket(name, query, _)| {
            put(context.database()?, &name, &query, context.caller.is_confined()).await
        })
        .on(async |context, endpoints::ListTrash(query)| list(context.database()?, &query).await)
        .on(async |context, endpoints::RestoreBucket(id, query, body)| {
            restore(context.database()?, &id, query.tenant.as_deref(), &body).await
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

pub async fn put(database: &Database, name: &str, removal: &BucketRemoval, is_confined: bool) -> ApiResult<TrashedBucket> {
    let found = find_for_removal(database, name, removal).await?;
    if is_confined {
        check_trash_size(database, found.tenant, found.id).await?;
    }
    match database.store.trash_bucket(found.id).await {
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

pub async fn restore(database: &Database, id: &str, tenant: Option<&str>, request: &RestoreBucket) -> ApiResult<Bucket> {
    let unknown = || ApiError::not_found(format!("there is no bucket {id:?} in the trash"));
    let bucket = id.strip_prefix("trash-").and_then(|id| id.parse().ok()).map(BucketId).ok_or_else(unknown)?;
    let name = request.name.as_deref().map(buckets::parse_new_name).transpose()?;
    // No request reaches a bucket in the trash, so it is private before it is reachable again (A3).
    let found = database.catalog.bucket(bucket).await.map_err(AdministrationError::from)?;
    let trashed = found.and_then(|found| found.record.trashed).ok_or_else(unknown)?;
    if let Some(tenant) = selected_tenant(&database.store, tenant).await? {
        if tenant.id != trashed.tenant {
            return Err(unknown());
        }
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
    private::withdraw_public_access(database, bucket).await?;
    let restored = database.store.restore_bucket(bucket, name).await.map_err(|error| match error {
        AdministrationError::NotFound("bucket") => unknown(),
        AdministrationError::NotFound(_) => ApiError::not_found("the bucket cannot be restored, because its tenant was deleted"),
        AdministrationError::Store(StoreError::BucketExists { .. }) => {
            ApiError::new(FailureCode::Exists, "another bucket has that name; choose a new one with --as. Nothing was restored.")
        }
        other => other.into(),
    })?;
    let tenant = database.store.tenant(restored.tenant).await?.map(|tenant| tenant.name.to_string());
    buckets::get(database, tenant.as_deref(), restored.name.as_str()).await
}

/// The trash is neither billed nor counted towards a quota. Without a bound of its own, a tenant could fill the store through it.
async fn check_trash_size(database: &Database, tenant: TenantId, bucket: BucketId) -> ApiResult<()> {
    let full = |why: &str| {
        let advice = "Empty the bucket and delete it, or wait until older buckets are purged. Nothing was changed.";
        Err(ApiError::new(FailureCode::InUse, format!("the tenant's trash {why}. {advice}")))
    };
    let trashed: Vec<BucketId> = of_tenant(&database.store, tenant).await?.iter().map(|found| found.id).collect();
    if trashed.len() >= CONFINED_BUCKETS_MAX {
        return full(&format!("already has {CONFINED_BUCKETS_MAX} buckets"));
    }
    let Some(quota) = database.metering.tenant_limits(tenant).await?.size else { return Ok(()) };
    let held: u64 = database.store.sizes(&trashed).await?.iter().sum();
    // An empty trash takes any bucket, so that a tenant can get below a quota that was lowered.
    if held > 0 && database.stores.get(bucket.database())?.usage(bucket).await?.total_bytes() > quota.saturating_sub(held) {
        return full("would be larger than its size quota");
    }
    Ok(())
}

/// A tenant could otherwise exceed its quota by refilling the space of a bucket in the trash, and then restoring that bucket.
async fn check_size_quota(database: &Database, tenant: &Tenant, bucket: BucketId) -> ApiResult<()> {
    let Some(quota) = database.metering.tenant_limits(tenant.id).await?.size else { return Ok(()) };
    let returning = database.store.usage(bucket).await?.total_bytes();
    if returning > quota.saturating_sub(database.metering.tenant_size(tenant.id).await?) {
        let message = format!("the bucket does not fit in the size quota of the tenant {}. Nothing was restored.", tenant.name);
        return Err(ApiError::new(FailureCode::InUse, message));
    }
    Ok(())
}

async fn check_bucket_quota(database: &Database, tenant: &Tenant) -> ApiResult<()> {
    let Some(buckets_max) = tenant.buckets_max else { return Ok(()) };
    let (mut after, mut count) = (None, 0);
    while count < buckets_max {
        let request = ListBuckets { tenant: tenant.id, prefix: String::new(), after, limit: LIST_LIMIT_MAX, with_owners: true };
        let page = database.objects.list_buckets(request).await?;
        count += page.entries.len() as u64;
        if !page.is_truncated && count < buckets_max {
            return Ok(());
        }
        after = page.entries.last().map(|last| last.name.to_string());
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
    let Found { id, tenant, name, since_ms } = found;
    let usage = store.usage(id).await?;
    Ok(TrashedBucket {
        id: id_text(id),
        name: name.to_string(),
        tenant: tenant_name(store, tenant).await?,
        deleted: iso8601(since_ms),
        objects: usage.objects,
        total_bytes: usage.total_bytes(),
    })
}

/// Returns an empty name if the tenant was deleted.
async fn tenant_name(store: &Store, id: TenantId) -> ApiResult<String> {
    Ok(store.tenant(id).await?.map(|tenant| tenant.name.to_string()).unwrap_or_default())
}
