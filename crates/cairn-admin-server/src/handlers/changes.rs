//! The queues of notifications and replication, and the rewind of a bucket (ADR 43).

use std::time::Duration;

use cairn_admin_api::{
    Empty, EventSelection, FailureCode, InTenant, List, Queue, RejectedChange, ReplicationFailure, ResolvedEvents, Rewind,
    RewindBucket, TenantFilter, endpoints,
};
use cairn_catalog::SetAsideChange;
use cairn_remote::{QueueStatus, Resolution, Selection};
use cairn_store::api::{Author, Bucket, StoreError, Versioning};
use cairn_store::directory::{TenantNames, find_tenant, selected_tenant};
use cairn_types::WallTime;
use cairn_types::records::{Purpose, QueueRecord};

use crate::error::{ApiError, ApiResult};
use crate::lookup::{find_with_settings, object_key, parse_key_position, wall_time};
use crate::routes::Routes;
use crate::views::{iso8601, next_position};
use crate::{Services, outage};

/// Replaces the cause of a failure for a tenant administrator. The cause can contain a remote's address, which only store
/// administrators may see.
const HIDDEN_CAUSE: &str = "the last delivery failed and is being retried; a store administrator can see the cause";
/// The limits on the interval of a scheduled verification, in seconds.
const VERIFY_INTERVALS: std::ops::RangeInclusive<u64> = 60..=366 * 86_400;

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(async |context, endpoints::ListQueues(query)| queues(context.services()?, &query, context.caller.is_confined()).await)
        .on(async |context, endpoints::CompareReplica(name, query)| {
            let services = context.services()?;
            services.imports.remotes().compare(&find(services, query.tenant.as_deref(), &name).await?, None).await?;
            Ok(Empty {})
        })
        .on(async |context, endpoints::RetryReplication(name, query, body)| {
            let services = context.services()?;
            let key = object_key(&body.key)?;
            services.imports.remotes().compare(&find(services, query.tenant.as_deref(), &name).await?, Some(key)).await?;
            Ok(Empty {})
        })
        .on(async |context, endpoints::VerifyReplica(name, query, body)| {
            let services = context.services()?;
            let bucket = find(services, query.tenant.as_deref(), &name).await?;
            Ok(Box::pin(services.imports.remotes().verify(bucket.id, body)).await?)
        })
        .on(async |context, endpoints::LockReplicas(name, query, body)| {
            let services = context.services()?;
            let bucket = find(services, query.tenant.as_deref(), &name).await?;
            Ok(Box::pin(services.imports.remotes().lock_replicas(bucket.id, body)).await?)
        })
        .on(async |context, endpoints::SendReceived(name, query)| {
            let services = context.services()?;
            let bucket = find(services, query.tenant.as_deref(), &name).await?;
            Box::pin(services.imports.remotes().send_received(&context.author, &bucket)).await?;
            Ok(Empty {})
        })
        .on(async |context, endpoints::ScheduleVerification(name, query, body)| {
            if body.every_seconds.is_some_and(|seconds| !VERIFY_INTERVALS.contains(&seconds)) {
                return Err(ApiError::invalid("the interval of a verification must be from a minute to a year"));
            }
            let services = context.services()?;
            let bucket = find(services, query.tenant.as_deref(), &name).await?;
            services.imports.remotes().schedule_verification(&bucket, body.every_seconds.map(Duration::from_secs)).await?;
            Ok(Empty {})
        })
        .on(async |context, endpoints::ListRejectedChanges(name, query)| {
            rejected(context.services()?, query.tenant.as_deref(), &name, query.after.as_deref()).await
        })
        .on(async |context, endpoints::RetryEvents(name, query, body)| {
            resolve(context.services()?, &query, &name, body, Resolution::Retry).await
        })
        .on(async |context, endpoints::DiscardEvents(name, query, body)| {
            resolve(context.services()?, &query, &name, body, Resolution::Discard).await
        })
        .on(async |context, endpoints::ListReplicationFailures(name, query)| {
            let services = context.services()?;
            failures(services, &find(services, query.tenant.as_deref(), &name).await?, query.after.as_deref()).await
        })
        .on(async |context, endpoints::RewindBucket(name, query, body)| {
            let services = context.services()?;
            let bucket = find(services, query.tenant.as_deref(), &name).await?;
            Box::pin(rewind(&context.author, services, &bucket, body)).await
        })
}

async fn find(services: &Services, tenant: Option<&str>, name: &str) -> ApiResult<Bucket> {
    find_with_settings(services, &find_tenant(&services.first.store, tenant).await?, name).await
}

async fn queues(services: &Services, filter: &TenantFilter, hides_causes: bool) -> ApiResult<List<Queue>> {
    let only = selected_tenant(&services.first.store, filter.tenant.as_deref()).await?.map(|tenant| tenant.id);
    let after = filter.after.as_deref().map(parse_key_position).transpose()?.unwrap_or_default();
    let mut found = Vec::new();
    let mut next = Some(after);
    let mut unavailable = Vec::new();
    let limit = if only.is_some() { cairn_admin_api::LIST_LIMIT_MAX } else { filter.limit.0 };
    // A page position is a database's number and a queue. It can name another tenant's queue, so the list of a single tenant is
    // read to its end and returns no position. The list of all tenants stops after one page.
    while let Some(after) = next {
        let (number, _) = after;
        let reading = Box::pin(services.imports.remotes().queues_in(only, after, limit));
        if let Some((page, rest)) = outage::read(services, number, reading).await? {
            found.extend(page);
            next = rest;
        } else {
            unavailable.push(number);
            next = if number < services.additional.len() { Some((number + 1, 0)) } else { None };
        }
        if only.is_none() {
            break;
        }
    }
    let tenants = TenantNames::read(&services.first.store, found.iter().map(|queue| queue.record.tenant)).await?;
    let items = found.into_iter().map(|status| queue_view(status, &tenants, hides_causes)).collect();
    Ok(List::new(items, next.map(|(database, queue)| format!("{database}:{queue}"))).without(unavailable))
}

fn queue_view(status: QueueStatus, tenants: &TenantNames, hides_causes: bool) -> Queue {
    let QueueStatus { record, lag, is_in_trash, destination, prefixes, rejected, position, verified } = status;
    let state = &record.state;
    let checks = &record.state.checks;
    let replicates = record.purpose == Purpose::Replication;
    // A delete marker that replication has set aside counts as failed. An event that is set aside is still pending.
    let markers = if replicates { checks.set_aside } else { 0 };
    let events = if replicates { 0 } else { checks.set_aside };
    let rejected =
        if hides_causes { Vec::new() } else { rejected.into_iter().map(|change| rejected_view(&record, change)).collect() };
    Queue {
        tenant: tenants.known(record.tenant),
        bucket: record.bucket_name.to_string(),
        remote: record.remote.clone(),
        replicates,
        pending: state.backlog + events,
        lag_seconds: lag.map(|lag| lag.as_secs()),
        dropped: state.dropped,
        failed: state.failed + markers,
        comparing: state.needs_comparison(),
        error: state.error.clone().map(|cause| if hides_causes { HIDDEN_CAUSE.to_owned() } else { cause }),
        set_aside: checks.set_aside,
        rejected,
        in_trash: is_in_trash,
        destination: if hides_causes { None } else { destination },
        prefixes,
        verify_every_seconds: checks.verify_every,
        verified,
        // The sequence numbers show the activity of other tenants.
        position: if hides_causes { None } else { Some(position) },
    }
}

async fn failures(services: &Services, bucket: &Bucket, after: Option<&str>) -> ApiResult<List<ReplicationFailure>> {
    let page = services.imports.remotes().failures(bucket, after.map(parse_key_position).transpose()?).await?;
    let next = next_position(&page, |((key, sequence), _)| format!("{key}:{sequence}"));
    let items = page.entries.into_iter().filter_map(|((key, _), failure)| {
        failure.map(|(id, cause)| ReplicationFailure { key: key.to_string(), version_id: id.to_string(), cause })
    });
    Ok(List::new(items.collect(), next))
}

fn rejected_view(queue: &QueueRecord, SetAsideChange { change, cause, is_first }: SetAsideChange) -> RejectedChange {
    let replicates = queue.purpose == Purpose::Replication;
    RejectedChange {
        remote: queue.remote.clone(),
        replicates,
        key: change.record.key.to_string(),
        version_id: change.version_id(queue.bucket).map(|id| id.to_string()),
        event: change.record.event.name().to_owned(),
        time: iso8601(change.record.time.0),
        cause: if is_first || replicates { Some(cause) } else { None },
    }
}

/// Lists the changes that a bucket's queues have set aside. A page position is `KEY:SEQUENCE:QUEUE`, or `:QUEUE` at the start of
/// a queue.
async fn rejected(
    services: &Services,
    tenant: Option<&str>,
    bucket: &str,
    after: Option<&str>,
) -> ApiResult<List<RejectedChange>> {
    let (change, queue): (String, u64) = after.map(parse_key_position).transpose()?.unwrap_or_default();
    let after = if change.is_empty() { None } else { Some(parse_key_position(&change)?) };
    let tenant = find_tenant(&services.first.store, tenant).await?.id;
    let Some(page) = services.imports.remotes().set_aside(tenant, bucket, queue, after).await? else {
        return Ok(List::new(Vec::new(), None));
    };
    let (queue, change) = page.next;
    let position_in_queue = change.map_or_default(|(key, sequence)| format!("{key}:{sequence}"));
    let next = format!("{position_in_queue}:{queue}");
    let items = page.changes.into_iter().map(|change| rejected_view(&page.queue, change)).collect();
    Ok(List::new(items, Some(next)))
}

async fn resolve(
    services: &Services,
    query: &InTenant,
    bucket: &str,
    EventSelection { key, remote }: EventSelection,
    resolution: Resolution,
) -> ApiResult<ResolvedEvents> {
    let tenant = find_tenant(&services.first.store, query.tenant.as_deref()).await?.id;
    let key = key.as_deref().map(object_key).transpose()?;
    let selection = Selection { tenant, bucket, remote: remote.as_deref(), key };
    Ok(ResolvedEvents { events: Box::pin(services.imports.remotes().resolve_events(selection, resolution)).await? })
}

async fn rewind(author: &Author, services: &Services, bucket: &Bucket, request: RewindBucket) -> ApiResult<Rewind> {
    let RewindBucket { to, prefix, key, apply, after, restart } = request;
    if let Some(key) = &key {
        object_key(key)?;
        if !prefix.is_empty() {
            return Err(ApiError::invalid("a rewind takes a key or a prefix, but not both"));
        }
    }
    let now = wall_time();
    let to = cairn_config::value::past_time(&to, Duration::from_millis(now.0));
    let to = to.map_err(|error| ApiError::invalid(format!("the time is invalid: {error}")))?;
    let to = WallTime(to.as_millis() as u64);
    let store = services.stores.get(bucket.id.database())?;
    let scope = cairn_store::RewindScope { to, prefix: key.as_deref().unwrap_or(&prefix), is_one_key: key.is_some() };
    let step = if apply {
        store.rewind(author, bucket, scope, restart, after, now).await
    } else {
        store.preview_rewind(bucket, scope, restart, after, now).await
    };
    let step = step.map_err(|error| match error {
        StoreError::PreconditionFailed => ApiError::new(FailureCode::InUse, "another rewind of this bucket is running"),
        StoreError::QuotaExceeded => ApiError::new(
            FailureCode::InUse,
            "the quota of the bucket or its tenant is exceeded; delete versions, or have it raised",
        ),
        StoreError::BucketState(why) if to.0 < bucket.created_ms && !bucket.is_imported() => ApiError::invalid(format!(
            "{why}. The bucket was created at {}. Choose a time just before the first unwanted change, which \
                 `cairn admin bucket history {}` shows. An earlier bucket of this name may be in `cairn admin trash list`.",
            iso8601(bucket.created_ms),
            bucket.name
        )),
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
        complete_since: step.complete_since.map(iso8601),
        unversioned: bucket.versioning != Versioning::Enabled,
    })
}
