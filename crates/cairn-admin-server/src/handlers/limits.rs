//! The rate limits of tenants and buckets, and the quotas, suspensions and terminations of tenants (ADR 45, ADR 56, ADR 57).

use std::time::Duration;

use cairn_admin_api::{NewTermination, RateLimit, Setting as _, TenantLimits, TenantState, endpoints};
use cairn_store::administration::Tenant;
use cairn_store::api::{Bucket, BucketConfigChange, BucketSetting, StoreError, update_bucket};
use cairn_store::directory::{TerminationOrder, find_tenant};
use cairn_types::records::{RateLimitRecord, Suspension};

use crate::Services;
use crate::error::{ApiError, ApiResult};
use crate::lookup::find_with_settings;
use crate::request::RequestContext;
use crate::routes::Routes;
use crate::views::{rate_limit, tenant_limits};

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on_read(async |context, endpoints::GetTenantLimits(name)| {
            let (services, tenant) = find(&context, &name).await?;
            of_tenant(services, &tenant).await
        })
        .on(async |context, endpoints::SetTenantLimits(name, body)| {
            let rate = record(body)?;
            let (services, tenant) = find(&context, &name).await?;
            services
                .directory
                .limit_rate(&context.author, &tenant, rate, |old| context.precondition.holds(&rate_limit(old).revision()))
                .await?;
            of_tenant(services, &tenant).await
        })
        .on(async |context, endpoints::SetTenantSizeQuota(name, body)| {
            let (services, tenant) = find(&context, &name).await?;
            services.directory.limit_size(&context.author, &tenant, body.bytes).await?;
            of_tenant(services, &tenant).await
        })
        .on(async |context, endpoints::SetTenantRetention(name, body)| {
            let (services, tenant) = find(&context, &name).await?;
            services.directory.limit_retention(&context.author, &tenant, body.days).await?;
            of_tenant(services, &tenant).await
        })
        .on(async |context, endpoints::TerminateTenant(name, body)| {
            let order = order(body)?;
            let (services, tenant) = find(&context, &name).await?;
            services.directory.terminate(&context.author, &tenant, order).await?;
            of_tenant(services, &tenant).await
        })
        .on(async |context, endpoints::SetTenantState(name, body)| {
            let (services, tenant) = find(&context, &name).await?;
            services.directory.suspend(&context.author, &tenant, suspension(body.state)).await?;
            of_tenant(services, &tenant).await
        })
        .on_read(async |context, endpoints::GetBucketLimits(name, query)| {
            let services = context.services()?;
            let tenant = find_tenant(&services.first.store, query.tenant.as_deref()).await?;
            let bucket = find_with_settings(services, &tenant, &name).await?;
            Ok(rate_limit(bucket.config.get::<RateLimitRecord>().map_err(StoreError::from)?.copied().unwrap_or_default()))
        })
        .on(async |context, endpoints::SetBucketLimits(name, query, body)| {
            set_for_bucket(&context, query.tenant.as_deref(), &name, body).await
        })
}

async fn find<'a>(context: &'a RequestContext, name: &str) -> ApiResult<(&'a Services, Tenant)> {
    let services = context.services()?;
    Ok((services, find_tenant(&services.first.store, Some(name)).await?))
}

fn record(RateLimit { requests_per_second: requests, bytes_per_second: bytes }: RateLimit) -> ApiResult<RateLimitRecord> {
    if requests == Some(0) || bytes.is_some_and(|bytes| bytes < RateLimit::BYTES_PER_SECOND_MIN) {
        let message = "a limit must be at least 1 request or 64KiB per second. To remove a limit, omit it. Nothing was changed.";
        return Err(ApiError::invalid(message));
    }
    Ok(RateLimitRecord { requests, bytes })
}

async fn of_tenant(services: &Services, tenant: &Tenant) -> ApiResult<TenantLimits> {
    let limits = services.directory.limits(tenant.id).await?;
    let size = services.metering.tenant_size(tenant.id).await?;
    let mut unavailable_databases = services.stores.unavailable();
    // The size is still exact if the unavailable databases have none of the tenant's buckets. `tenant_sizes` returns the tenant's
    // size only in that case.
    if !unavailable_databases.is_empty()
        && services.metering.tenant_sizes(&[tenant.id]).await.is_ok_and(|sizes| !sizes.is_empty())
    {
        unavailable_databases.clear();
    }
    Ok(TenantLimits { unavailable_databases, ..tenant_limits(tenant, &limits, size) })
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
    let services = context.services()?;
    let change = &change_to(request)?;
    let bucket = find_with_settings(services, &find_tenant(&services.first.store, tenant).await?, name).await?;
    let derive = |current: Bucket| async move {
        let before = rate_limit(current.config.get().ok().flatten().copied().unwrap_or_default());
        context.precondition.check(&before.revision())?;
        ApiResult::Ok(vec![BucketSetting::Config(change.clone())])
    };
    update_bucket(&context.author, &*services.objects, bucket.id, derive).await?;
    Ok(request)
}
