//! The progress of lifecycle rules, the preview of their effect, and a single pass without stored rules (ADR 28).

use std::sync::Arc;
use std::time::Duration;

use cairn_admin_api::{
    ExpireNow, FailureCode, LifecycleCounts, LifecyclePass, LifecyclePreview, LifecycleStatus, List, PreviewLifecycle, endpoints,
};
use cairn_store::directory::{TenantNames, find_bucket, find_tenant};
use cairn_types::codec::Record;

use cairn_s3::operation::imported_lifecycle;
use cairn_s3::text::base64;
use cairn_s3::xml::documents;
use cairn_s3::xml::import::Imported;
use cairn_store::api::{Author, StoreError};
use cairn_types::BucketId;
use cairn_types::records::{
    self, ImportRecord, LifecycleCursor, LifecycleFilter, LifecycleRecord, LifecycleRule, NoncurrentSchedule, ReplicationRecord,
};

use crate::bucket_update::rejected;
use crate::error::{ApiError, ApiResult};
use crate::lookup::{find_with_settings, wall_time};
use crate::routes::Routes;
use crate::views::iso8601;
use crate::{Services, outage};

/// How long one request scans before it responds.
pub(super) const SCAN_TIME: Duration = Duration::from_secs(2);

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(async |context, endpoints::ListLifecycle(query)| {
            list(context.services()?, query.after.as_deref(), query.limit.0).await
        })
        .on(async |context, endpoints::PreviewLifecycle(name, query, body)| {
            preview(context.services()?, query.tenant.as_deref(), &name, body).await
        })
        .on(async |context, endpoints::ExpireNow(name, query, body)| {
            Box::pin(expire_now(&context.author, context.services()?, query.tenant.as_deref(), &name, body)).await
        })
}

fn invalid_position() -> ApiError {
    ApiError::invalid("`after` must be the `next` value of the previous response")
}

/// Lists the lifecycle status of the buckets in all databases. Bucket IDs sort by database, so one ID is enough as a page
/// position.
pub async fn list(services: &Services, after: Option<&str>, limit: u32) -> ApiResult<List<LifecycleStatus>> {
    let after = after.map(|id| id.parse().map(BucketId).map_err(|_| invalid_position())).transpose()?;
    let mut items = Vec::new();
    let mut unavailable = Vec::new();
    let mut left = limit;
    for (number, store) in services.stores.all().iter().enumerate().skip(after.map_or(0, BucketId::database)) {
        let Some(status) = outage::read(services, number, Box::pin(store.lifecycle_status(after, left))).await? else {
            unavailable.push(number);
            continue;
        };
        left = left.saturating_sub(status.buckets.len() as u32);
        let has_more = status.is_truncated || left == 0;
        let next = if has_more { status.buckets.last().map(|(last, _)| last.id.0.to_string()) } else { None };
        let tenants =
            TenantNames::read(&services.first.store, status.buckets.iter().map(|(bucket, _)| bucket.record.tenant)).await?;
        for (bucket, lag) in status.buckets.into_iter().filter(|(bucket, _)| bucket.record.trashed.is_none()) {
            items.push(LifecycleStatus {
                tenant: tenants.known(bucket.record.tenant),
                bucket: bucket.record.name.to_string(),
                paused: status.is_paused,
                lag_seconds: lag.map(|lag| lag.as_secs()),
                running: bucket.progress.running.as_ref().map(|(running, _)| pass(running)),
                finished: bucket.progress.finished.as_ref().map(pass),
            });
        }
        if next.is_some() {
            return Ok(List::new(items, next).without(unavailable));
        }
    }
    Ok(List::new(items, None).without(unavailable))
}

/// Counts what lifecycle rules would delete now.
pub async fn preview(
    services: &Services,
    tenant: Option<&str>,
    name: &str,
    request: PreviewLifecycle,
) -> ApiResult<LifecyclePreview> {
    let bucket = find_bucket(&services.first.store, &find_tenant(&services.first.store, tenant).await?, name).await?.id;
    let rules = if let Some(document) = request.configuration {
        let rules = Imported::read(&documents::LIFECYCLE, &document).and_then(|imported| imported_lifecycle(&imported));
        rules.map_err(|error| rejected("lifecycle", &error))?
    } else {
        let config = services.objects.bucket_config(bucket).await?;
        let stored = config.get::<LifecycleRecord>().map_err(StoreError::from)?.cloned();
        stored
            .ok_or_else(|| ApiError::not_found(format!("the bucket {name} has no lifecycle rules; pass the rules to preview")))?
    };
    let from = cursor(request.after.as_deref())?;
    let warnings = rules.warnings();
    let wall = wall_time();
    let (found, next) = services.stores.get(bucket.database())?.preview_lifecycle(bucket, rules, wall, from, SCAN_TIME).await?;
    Ok(LifecyclePreview { counts: counts(&found), next: next.map(|cursor| base64::encode(&cursor.encode())), warnings })
}

fn cursor(after: Option<&str>) -> ApiResult<LifecycleCursor> {
    let Some(text) = after else { return Ok(LifecycleCursor::default()) };
    let bytes = base64::decode(text.as_bytes()).ok_or_else(invalid_position)?;
    LifecycleCursor::decode(&bytes.into()).map_err(|_| invalid_position())
}

/// Applies a temporary rule that deletes noncurrent versions or aborts uploads of any age, or previews that rule. The commits
/// enforce the same conditions as the checks here. These checks also refuse a preview, and name the cause at once.
async fn expire_now(
    author: &Author,
    services: &Services,
    tenant: Option<&str>,
    name: &str,
    request: ExpireNow,
) -> ApiResult<LifecyclePreview> {
    let ExpireNow { noncurrent_versions, uploads, prefix, apply, after } = request;
    let from = cursor(after.as_deref())?;
    let bucket = find_with_settings(services, &find_tenant(&services.first.store, tenant).await?, name).await?;
    let store = services.stores.get(bucket.id.database())?;
    // Only `is_paused` is needed, which applies to the whole database, so this reads the smallest page.
    if store.lifecycle_status(Some(bucket.id), 1).await?.is_paused {
        let message = "Cairn deletes nothing until the restored catalog is reviewed; see `cairn admin catalog status`.";
        return Err(ApiError::new(FailureCode::InUse, message));
    }
    if matches!(bucket.config.get::<ImportRecord>(), Ok(Some(import)) if import.phase.is_active()) {
        let message = "the bucket is being imported, and the import would copy the versions again. Wait until it is complete.";
        return Err(ApiError::new(FailureCode::InUse, message));
    }
    let rule = LifecycleRule {
        is_enabled: true,
        filter: LifecycleFilter { prefix, ..LifecycleFilter::default() },
        removes_markers: Some(noncurrent_versions),
        noncurrent_expiration: noncurrent_versions.then_some(NoncurrentSchedule { days: 0, newer_versions: None }),
        abort_after_days: uploads.then_some(0),
        ..LifecycleRule::default()
    };
    let rules = LifecycleRecord { rules: vec![rule], minimum_size_varies: false };
    let mut warnings = Vec::new();
    // Only the commit keeps the versions that await replication (N4), so a preview counts them.
    if !apply && noncurrent_versions && matches!(bucket.config.get::<ReplicationRecord>(), Ok(Some(_))) {
        warnings.push("The counts include the versions that await replication, which will be kept.".to_owned());
    }
    let (found, next) =
        store.apply_lifecycle_once(apply.then_some(author), Arc::new(bucket), rules, wall_time(), from, SCAN_TIME).await?;
    Ok(LifecyclePreview { counts: counts(&found), next: next.map(|cursor| base64::encode(&cursor.encode())), warnings })
}

fn pass(pass: &records::LifecyclePass) -> LifecyclePass {
    LifecyclePass { started: iso8601(pass.started.wall.0), updated: iso8601(pass.updated.wall.0), counts: counts(&pass.counts) }
}

fn counts(counts: &records::LifecycleCounts) -> LifecycleCounts {
    LifecycleCounts {
        examined: counts.examined,
        deleted: counts.deleted,
        deleted_bytes: counts.deleted_bytes,
        hidden: counts.hidden,
        hidden_bytes: counts.hidden_bytes,
        markers_removed: counts.markers_removed,
        uploads_aborted: counts.uploads_aborted,
        transitioned: counts.transitioned,
        locked: counts.locked,
        skipped: counts.skipped,
    }
}
