//! The queues of notifications and replication, and the rewind of a bucket (ADR 43).

use std::time::Duration;

use cairn_admin_api::{Empty, FailureCode, List, Queue, ReplicationFailure, Rewind, RewindBucket, TenantFilter, endpoints};
use cairn_remote::QueueStatus;
use cairn_store::api::{Bucket, StoreError};
use cairn_types::WallTime;
use cairn_types::records::Purpose;

use super::buckets::find_with_settings;
use super::directory::{TenantNames, find_tenant, iso8601, selected_tenant, wall_time};
use crate::Database;
use crate::error::{ApiError, ApiResult};
use crate::router::Routes;

/// A cause can have the address of a remote, which belongs to the store.
const HIDDEN_CAUSE: &str = "the last delivery failed and is being retried; a store administrator can see the cause";

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(async |context, endpoints::ListQueues(query)| queues(context.database()?, &query, context.caller.is_confined()).await)
        .on(async |context, endpoints::CompareReplica(name, query)| {
            let database = context.database()?;
            database.imports.remotes().compare(&find(database, query.tenant.as_deref(), &name).await?).await?;
            Ok(Empty {})
        })
        .on(async |context, endpoints::ListReplicationFailures(name, query)| {
            let database = context.database()?;
            failures(database, &find(database, query.tenant.as_deref(), &name).await?, query.after.as_deref()).await
        })
        .on(async |context, endpoints::RewindBucket(name, query, body)| {
            let database = context.database()?;
            let bucket = find(database, query.tenant.as_deref(), &name).await?;
            if body.apply && context.caller.is_confined() {
                check_size_quota(database, &bucket).await?;
            }
            Box::pin(rewind(database, &bucket, body)).await
        })
}

async fn find(database: &Database, tenant: Option<&str>, name: &str) -> ApiResult<Bucket> {
    find_with_settings(database, &find_tenant(&database.store, tenant).await?, name).await
}

/// Parses a position that consists of two parts.
fn position<A: std::str::FromStr, B: std::str::FromStr>(text: &str) -> ApiResult<(A, B)> {
    let parsed = text.rsplit_once(':').and_then(|(first, second)| Some((first.parse().ok()?, second.parse().ok()?)));
    parsed.ok_or_else(|| ApiError::invalid("`after` must be the `next` value of the previous response"))
}

async fn queues(first: &Database, filter: &TenantFilter, hides_causes: bool) -> ApiResult<List<Queue>> {
    let only = selected_tenant(&first.store, filter.tenant.as_deref()).await?.map(|tenant| tenant.id);
    let after = filter.after.as_deref().map(position).transpose()?.unwrap_or_default();
    let (mut found, mut next) = (Vec::new(), Some(after));
    // A position is that of any tenant's queue, so a tenant's list has none.
    while let Some(after) = next {
        let (page, rest) = first.imports.remotes().queues(after, filter.limit.0).await?;
        found.extend(page.into_iter().filter(|queue| only.is_none_or(|only| only == queue.record.tenant)));
        next = rest;
        if only.is_none() {
            break;
        }
    }
    let (mut items, mut tenants) = (Vec::new(), TenantNames::default());
    for QueueStatus { record, lag } in found {
        items.push(Queue {
            tenant: tenants.name(&first.store, record.tenant).await?,
            bucket: record.bucket_name.to_string(),
            remote: record.remote,
            replicates: record.purpose == Purpose::Replication,
            pending: record.state.backlog,
            lag_seconds: lag.map(|lag| lag.as_secs()),
            dropped: record.state.dropped,
            failed: record.state.failed,
            comparing: record.state.needs_comparison(),
            error: record.state.error.map(|cause| if hides_causes { HIDDEN_CAUSE.to_owned() } else { cause }),
        });
    }
    Ok(List { items, next: next.map(|(database, queue)| format!("{database}:{queue}")) })
}

async fn failures(database: &Database, bucket: &Bucket, after: Option<&str>) -> ApiResult<List<ReplicationFailure>> {
    let page = database.imports.remotes().failures(bucket, after.map(position).transpose()?).await?;
    let next = page.entries.last().filter(|_| page.is_truncated).map(|((key, sequence), _)| format!("{key}:{sequence}"));
    let items = page.entries.into_iter().filter_map(|((key, _), failure)| {
        failure.map(|(id, cause)| ReplicationFailure { key: key.to_string(), version_id: id.to_string(), cause })
    });
    Ok(List { items: items.collect(), next })
}

/// A rewind adds versions, which count towards the tenant's size.
async fn check_size_quota(database: &Database, bucket: &Bucket) -> ApiResult<()> {
    match database.metering.tenant_limits(bucket.tenant).await?.size {
        Some(quota) if database.metering.tenant_size(bucket.tenant).await? >= quota => Err(ApiError::new(
            FailureCode::InUse,
            "the tenant has reached its size quota; delete versions, or ask for a higher quota",
        )),
        _ => Ok(()),
    }
}

async fn rewind(database: &Database, bucket: &Bucket, request: RewindBucket) -> ApiResult<Rewind> {
    let (RewindBucket { to, prefix, apply, after }, now) = (request, wall_time());
    let to = cairn_config::value::past_time(&to, Duration::from_millis(now.0));
    let to = WallTime(to.map_err(|error| ApiError::invalid(format!("the time is invalid: {error}")))?.as_millis() as u64);
    if to.0 < bucket.created_ms && !bucket.is_imported() {
        let (to, created) = (iso8601(to.0), iso8601(bucket.created_ms));
        return Err(ApiError::invalid(format!(
            "the bucket was created at {created}, so a rewind to {to} would hide every object"
        )));
    }
    let store = database.stores.get(bucket.id.database())?;
    let step = if apply {
        store.rewind(bucket, to, &prefix, now).await
    } else {
        store.preview_rewind(bucket, (to, &prefix), after, now).await
    };
    let step = step.map_err(|error| match error {
        StoreError::PreconditionFailed => ApiError::new(FailureCode::InUse, "another rewind of this bucket is running"),
        StoreError::QuotaExceeded => {
            ApiError::new(FailureCode::InUse, "the bucket's quota is exceeded; raise it with `cairn admin bucket set-quota`")
        }
        other => other.into(),
    })?;
    Ok(Rewind {
        to: iso8601(step.to),
        started: iso8601(step.started),
        position: step.position,
        finished: step.is_finished,
        unchanged: step.unchanged,
        restored: step.restored,
        removed: step.removed,
        skipped: step.skipped,
        uncertain: step.uncertain,
        may_be_incomplete: step.may_be_incomplete,
    })
}
