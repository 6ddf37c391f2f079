//! The rate limits of tenants and buckets, and the quotas of tenants (ADR 45).

use cairn_admin_api::FailureCode::{InUse, NotFound};
use cairn_admin_api::{RateLimit, SizeQuota, TenantLimits};
use cairn_store::administration::Tenant;
use cairn_store::api::{BucketConfigChange, SettingCondition, StoreError, StoreSettings as _};
use cairn_types::codec::Record as _;
use cairn_types::records::{RateLimitRecord, TenantLimitsRecord};

use super::buckets::find_with_settings;
use super::directory::find_tenant;
use crate::Database;
use crate::call::Call;
use crate::error::{ApiError, ApiResult};
use crate::parameters::{BucketPath, InTenant, NoParameters, TenantPath};
use crate::router::{Routes, operation};

/// How often a change is tried while other gateways change the same tenant's limits.
const ATTEMPTS: usize = 4;

/// Adds the routes.
pub fn routes(routes: Routes) -> Routes {
    routes
        .get(
            "/v1/tenants/{name}/limits",
            operation("getTenantLimits", "Get a tenant's rate limits, its quota and its size.").fails(&[NotFound]),
            async |call: Call<TenantPath>| {
                let open = call.admin.open()?;
                of_tenant(open, &find_tenant(&open.store, Some(&call.path.name)).await?).await
            },
        )
        .post(
            "/v1/tenants/{name}/limits",
            operation("setTenantLimits", "Replace a tenant's rate limits.").fails(&[NotFound, InUse]),
            "set a tenant's rate limits",
            async |call: Call<TenantPath, NoParameters, RateLimit>| {
                let rate = record(call.body)?;
                update(call.admin.open()?, &call.path.name, |limits| TenantLimitsRecord { rate, ..limits }).await
            },
        )
        .post(
            "/v1/tenants/{name}/size-quota",
            operation("setTenantSizeQuota", "Limit the size of a tenant's buckets. Existing data is kept.")
                .fails(&[NotFound, InUse]),
            "set a tenant's size quota",
            async |call: Call<TenantPath, NoParameters, SizeQuota>| {
                let size = call.body.bytes;
                update(call.admin.open()?, &call.path.name, |limits| TenantLimitsRecord { size, ..limits }).await
            },
        )
        .get(
            "/v1/buckets/{name}/limits",
            operation("getBucketLimits", "Get a bucket's own rate limits. Those of its tenant apply too.").fails(&[NotFound]),
            async |call: Call<BucketPath, InTenant>| {
                let open = call.admin.open()?;
                let tenant = find_tenant(&open.store, call.query.tenant.as_deref()).await?;
                let bucket = find_with_settings(open, &tenant, &call.path.name).await?;
                Ok(view(bucket.config.get::<RateLimitRecord>().map_err(StoreError::from)?.copied().unwrap_or_default()))
            },
        )
        .post(
            "/v1/buckets/{name}/limits",
            operation("setBucketLimits", "Replace a bucket's own rate limits.").fails(&[NotFound, InUse]),
            "set a bucket's rate limits",
            async |call: Call<BucketPath, InTenant, RateLimit>| {
                set_for_bucket(call.admin.open()?, call.query.tenant.as_deref(), &call.path.name, call.body).await
            },
        )
}

fn record(RateLimit { requests_per_second: requests, bytes_per_second: bytes }: RateLimit) -> ApiResult<RateLimitRecord> {
    if requests == Some(0) || bytes.is_some_and(|bytes| bytes < RateLimit::BYTES_PER_SECOND_MIN) {
        let message = "a limit must be at least 1 request or 64KiB per second. To remove a limit, omit it. Nothing was changed.";
        return Err(ApiError::invalid(message));
    }
    Ok(RateLimitRecord { requests, bytes })
}

fn view(RateLimitRecord { requests, bytes }: RateLimitRecord) -> RateLimit {
    RateLimit { requests_per_second: requests, bytes_per_second: bytes }
}

async fn of_tenant(open: &Database, tenant: &Tenant) -> ApiResult<TenantLimits> {
    let limits = open.metering.tenant_limits(tenant.id).await?;
    Ok(TenantLimits {
        tenant: tenant.name.to_string(),
        rate: view(limits.rate),
        buckets_max: tenant.buckets_max,
        bytes_max: limits.size,
        used_bytes: open.metering.tenant_size(tenant.id).await?,
    })
}

async fn set_for_bucket(open: &Database, tenant: Option<&str>, name: &str, request: RateLimit) -> ApiResult<RateLimit> {
    let rate = record(request)?;
    let bucket = find_with_settings(open, &find_tenant(&open.store, tenant).await?, name).await?;
    let is_removed = rate == RateLimitRecord::default();
    let change = if is_removed { BucketConfigChange::delete::<RateLimitRecord>() } else { BucketConfigChange::put(&rate) };
    open.front.change_bucket_config(bucket.id, change).await?;
    Ok(request)
}

/// Changes a tenant's limits. The condition keeps a stale cache from undoing what another gateway has just set.
async fn update(
    open: &Database,
    tenant: &str,
    change: impl Fn(TenantLimitsRecord) -> TenantLimitsRecord,
) -> ApiResult<TenantLimits> {
    let tenant = find_tenant(&open.store, Some(tenant)).await?;
    let name = TenantLimitsRecord::name(tenant.id);
    for _ in 0..ATTEMPTS {
        let current = open.store.setting::<TenantLimitsRecord>(&name).await?;
        let changed = change(current.unwrap_or_default());
        let condition = current.map_or(SettingCondition::Absent, |current| SettingCondition::Equals(current.encode()));
        let outcome = if changed != TenantLimitsRecord::default() {
            open.store.put_setting(&name, &changed, condition).await
        } else if open.metering.is_supported().await? {
            open.store.delete_setting::<TenantLimitsRecord>(&name, condition).await
        } else {
            Ok(())
        };
        if outcome != Err(StoreError::PreconditionFailed) {
            outcome?;
            return of_tenant(open, &tenant).await;
        }
    }
    Err(ApiError::unavailable("another administrator is changing the tenant's limits. Nothing was changed; try again."))
}
