//! The trash: deleted buckets that can be restored with their contents.

use std::collections::BTreeMap;

use cairn_store::administration::{AdministrationError, TrashedBucket as Found};
use cairn_store::api::{Author, LockRefusal, StoreError};
use cairn_store::directory::{DeletedBy, TenantNames, trash_id};
use cairn_types::TenantId;
use cairn_types::records::UsageRecord;

use super::buckets;
use crate::Services;
use crate::caller::Caller;
use crate::error::{ApiError, ApiResult};
use crate::lookup::{find_for_removal, parse_new_name};
use crate::routes::Routes;
use crate::views::{iso8601, next_position};
use cairn_admin_api::{BucketRemoval, Empty, FailureCode, List, TenantFilter, TrashedBucket, endpoints};

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(async |context, endpoints::TrashBucket(name, query, _)| {
            put(&context.author, context.services()?, &name, &query, &context.caller).await
        })
        .on(async |context, endpoints::ListTrash(query)| list(context.services()?, query, &context.caller).await)
        .on(async |context, endpoints::RestoreBucket(id, query, body)| {
            let services = context.services()?;
            let name = body.name.as_deref().map(parse_new_name).transpose()?;
            let restored = services
                .directory
                .restore_bucket(&context.author, &id, query.tenant.as_deref(), name, &context.caller.actor())
                .await?;
            buckets::get(services, Some(&tenant_name(services, restored.tenant).await?), restored.name.as_str()).await
        })
        .on(async |context, endpoints::PurgeTrashedBucket(id, _)| {
            match context.directory()?.purge_bucket(&context.author, &id).await {
                Err(AdministrationError::Store(StoreError::ObjectLock(refusal))) => {
                    Err(ApiError::new(FailureCode::Retained, retained(&id, refusal)))
                }
                outcome => Ok(outcome.map(|()| Empty {})?),
            }
        })
}

async fn list(services: &Services, filter: TenantFilter, caller: &Caller) -> ApiResult<List<TrashedBucket>> {
    let unavailable = services.stores.unavailable();
    let page = services.directory.list_trash(filter.tenant.as_deref(), filter.after, filter.limit.0, &caller.actor()).await?;
    let next = next_position(&page, |last| trash_id(last.id));
    let items = views(services, page.entries).await?;
    // An outage may have ended or begun during the reads, so the list names the unavailable databases of both moments.
    Ok(List::new(items, next).without(unavailable).without(services.stores.unavailable()))
}

pub(super) fn deleted_by(removal: &BucketRemoval, caller: &Caller) -> DeletedBy {
    if caller.is_confined() {
        DeletedBy::Tenant
    } else if removal.created.is_some() && !caller.is_in_console() {
        // The Kubernetes operator and `cairn admin` both act as a store administrator, but only the operator sends the bucket's
        // creation time.
        DeletedBy::Operator
    } else {
        DeletedBy::StoreAdministrator
    }
}

async fn put(
    author: &Author,
    services: &Services,
    name: &str,
    removal: &BucketRemoval,
    caller: &Caller,
) -> ApiResult<TrashedBucket> {
    let bucket = find_for_removal(services, name, removal).await?;
    match services.directory.trash_bucket(author, &bucket, deleted_by(removal, caller)).await {
        Err(AdministrationError::Store(StoreError::ObjectLock(refusal))) => {
            Err(ApiError::new(FailureCode::Retained, retained(name, refusal)))
        }
        outcome => {
            let mut shown = views(services, vec![outcome?]).await?;
            shown.pop().ok_or_else(|| StoreError::NoSuchBucket.into())
        }
    }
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

/// Converts the buckets to the API's type, with their usage. Skips a bucket that was purged in the meantime.
async fn views(services: &Services, all: Vec<Found>) -> ApiResult<Vec<TrashedBucket>> {
    let mut usage = BTreeMap::new();
    for (number, store) in services.stores.all().iter().enumerate() {
        let ids: Vec<_> = all.iter().map(|found| found.id).filter(|id| id.database() == number).collect();
        if !ids.is_empty() {
            usage.extend(store.if_available(store.usages(&ids)).await?);
        }
    }
    let names = TenantNames::read(&services.first.store, all.iter().map(|found| found.tenant)).await?;
    Ok(all.into_iter().filter_map(|found| usage.get(&found.id).map(|usage| view(&names, found, usage))).collect())
}

fn view(names: &TenantNames, found: Found, usage: &UsageRecord) -> TrashedBucket {
    let tenants_period = found.tenants_period();
    let Found { id, tenant, name, since, period, terms, is_nameless, .. } = found;
    TrashedBucket {
        id: trash_id(id),
        name: name.to_string(),
        tenant: names.get(tenant).unwrap_or_default().to_owned(),
        deleted: iso8601(since.wall.0),
        nameless: is_nameless,
        expires: if is_nameless { String::new() } else { iso8601(since.wall.after(period).0) },
        tenant_can_restore_until: if terms.is_withheld { None } else { Some(iso8601(since.wall.after(tenants_period).0)) },
        objects: usage.objects,
        total_bytes: usage.total_bytes(),
        kept_versions: usage.kept.versions,
    }
}

/// Returns an empty name if the tenant was deleted.
async fn tenant_name(services: &Services, id: TenantId) -> ApiResult<String> {
    Ok(services.directory.tenant(id).await?.map_or_default(|tenant| tenant.name.to_string()))
}
