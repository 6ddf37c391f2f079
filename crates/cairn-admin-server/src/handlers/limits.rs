//! The rate limits of tenants and buckets, and the quotas, suspensions and terminations of tenants (ADR 45, ADR 56, ADR 57).

use std::time::Duration;

use cairn_admin_api::{self as api, NewTermination, RateLimit, Setting as _, TenantLimits, TenantState, endpoints};
use cairn_store::administration::Tenant;
use cairn_store::api::{Bucket, BucketConfigChange, BucketSetting, StoreError, update_bucket};
use cairn_store::directory::TerminationOrder;
use cairn_types::records::{RateLimitRecord, Size, Suspension, Termination};

use super::buckets::find_with_settings;
use super::directory::{find_tenant, iso8601};
use crate::Database;
use crate::error::{ApiError, ApiResult};
use crate::request::RequestContext;
use crate::router::Routes;

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on_read(async |context, endpoints::GetTenantLimits(name)| {
            let (database, tenant) = find(&context, &name).await?;
            of_tenant(database, &tenant).await
        })
        .on(async |context, endpoints::SetTenantLimits(name, body)| {
            let rate = record(body)?;
            let (database, tenant) = find(&context, &name).await?;
            database
                .directory
                .limit_rate(&context.author, &tenant, rate, |old| context.precondition.holds(&view(old).revision()))
                .await?;
            of_tenant(database, &tenant).await
        })
        .on(async |context, endpoints::SetTenantSizeQuota(name, body)| {
            let (database, tenant) = find(&context, &name).await?;
            database.directory.limit_size(&context.author, &tenant, body.bytes).await?;
            of_tenant(database, &tenant).await
        })
        .on(async |context, endpoints::SetTenantRetention(name, body)| {
            let (database, tenant) = find(&context, &name).await?;
            database.directory.limit_retention(&context.author, &tenant, body.days).await?;
            of_tenant(database, &tenant).await
        })
        .on(async |context, endpoints::TerminateTenant(name, body)| {
            let order = order(body)?;
            let (database, tenant) = find(&context, &name).await?;
            database.directory.terminate(&context.author, &tenant, order).await?;
            of_tenant(database, &tenant).await
        })
        .on(async |context, endpoints::SetTenantState(name, body)| {
            let (database, tenant) = find(&context, &name).await?;
            database.directory.suspend(&context.author, &tenant, suspension(body.state)).await?;
            of_tenant(database, &tenant).await
        })
        .on_read(async |context, endpoints::GetBucketLimits(name, query)| {
            let database = context.database()?;
            let tenant = find_tenant(&database.store, query.tenant.as_deref()).await?;
            let bucket = find_with_settings(database, &tenant, &name).await?;
            Ok(view(bucket.config.get::<RateLimitRecord>().map_err(StoreError::from)?.copied().unwrap_or_default()))
        })
        .on(async |context, endpoints::SetBucketLimits(name, query, body)| {
            set_for_bucket(&context, query.tenant.as_deref(), &name, body).await
        })
}

async fn find<'a>(context: &'a RequestContext, name: &str) -> ApiResult<(&'a Database, Tenant)> {
    let database = context.database()?;
    Ok((database, find_tenant(&database.store, Some(name)).await?))
}

fn record(RateLimit { requests_per_second: requests, bytes_per_second: bytes }: RateLimit) -> ApiResult<RateLimitRecord> {
    if requests == Some(0) || bytes.is_some_and(|bytes| bytes < RateLimit::BYTES_PER_SECOND_MIN) {
        let message = "a limit must be at least 1 request or 64KiB per second. To remove a limit, omit it. Nothing was changed.";
        return Err(ApiError::invalid(message));
    }
    Ok(RateLimitRecord { requests, bytes })
}

pub(super) fn view(RateLimitRecord { requests, bytes }: RateLimitRecord) -> RateLimit {
    RateLimit { requests_per_second: requests, bytes_per_second: bytes }
}

async fn of_tenant(database: &Database, tenant: &Tenant) -> ApiResult<TenantLimits> {
    let limits = database.directory.limits(tenant.id).await?;
    let size = database.metering.tenant_size(tenant.id).await?;
    let mut unavailable_databases = database.stores.unavailable();
    // The size is exact if those databases have none of the tenant's buckets.
    if !unavailable_databases.is_empty()
        && database.metering.tenant_sizes(&[tenant.id]).await.is_ok_and(|sizes| !sizes.is_empty())
    {
        unavailable_databases.clear();
    }
    Ok(TenantLimits { unavailable_databases, ..describe(tenant, &limits, size) })
}

#[allow(clippy::disallowed_types, reason = "the directory has read the record")]
pub(super) fn describe(tenant: &Tenant, limits: &cairn_types::records::TenantLimitsRecord, size: Size) -> TenantLimits {
    TenantLimits {
        tenant: tenant.name.to_string(),
        rate: view(limits.rate),
        buckets_max: tenant.buckets_max,
        bytes_max: limits.size,
        used_bytes: size.data,
        metadata_bytes: size.metadata,
        retention_days_max: limits.retention_days_max,
        termination: limits.termination.map(termination),
        state: state(limits.suspension),
        unavailable_databases: Vec::new(),
    }
}

pub(super) fn termination(Termination { due, lifts_locks, has_begun, .. }: Termination) -> api::Termination {
    api::Termination { due: iso8601(due.wall.0), lifts_locks, has_begun }
}

pub(super) fn state(suspension: Option<Suspension>) -> TenantState {
    match suspension {
        None => TenantState::Active,
        Some(Suspension::ReadOnly) => TenantState::ReadOnly,
        Some(Suspension::Full) => TenantState::Suspended,
    }
}

fn suspension(state: TenantState) -> Option<Suspension> {
    match state {
        TenantState::Active => None,
        TenantState::ReadOnly => Some(Suspension::ReadOnly),
        TenantState::Suspended => Some(Suspension::Full),
    }
}

fn order(request: NewTermination) -> ApiResult<TerminationOrder> {
    let grace = request.grace_seconds.map_or(NewTermination::GRACE_DEFAULT, Duration::from_secs);
    if grace > NewTermination::GRACE_MAX {
        return Err(ApiError::invalid("the grace period must be at most ten years"));
    }
    let suspension = if request.read_only { Suspension::ReadOnly } else { Suspension::Full };
    Ok(TerminationOrder { grace, keeps_date: request.grace_seconds.is_none(), lifts_locks: request.lift_locks, suspension })
}

/// Validates a bucket's rate limits, and returns the change that stores them.
pub(super) fn change_to(request: RateLimit) -> ApiResult<BucketConfigChange> {
    let rate = record(request)?;
    Ok(if rate == RateLimitRecord::default() {
        BucketConfigChange::delete::<RateLimitRecord>()
    } else {
        BucketConfigChange::put(&rate)
    })
}

async fn set_for_bucket(context: &RequestContext, tenant: Option<&str>, name: &str, request: RateLimit) -> ApiResult<RateLimit> {
    let database = context.database()?;
    let change = &change_to(request)?;
    let bucket = find_with_settings(database, &find_tenant(&database.store, tenant).await?, name).await?;
    let derive = |current: Bucket| async move {
        let before = view(current.config.get().ok().flatten().copied().unwrap_or_default());
        context.precondition.check(&before.revision()).map(|()| vec![BucketSetting::Config(change.clone())])
    };
    update_bucket(&context.author, &*database.objects, bucket.id, derive).await?;
    Ok(request)
}
