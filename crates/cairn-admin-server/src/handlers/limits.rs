//! The rate limits of tenants and buckets, and the quotas and suspensions of tenants (ADR 45, ADR 56).

use cairn_admin_api::{FailureCode, RateLimit, TenantLimits, TenantState, endpoints};
use cairn_store::administration::Tenant;
use cairn_store::api::{BucketConfigChange, SettingCondition, StoreError, StoreSettings as _};
use cairn_types::codec::Record as _;
use cairn_types::records::{RateLimitRecord, Suspension, TenantLimitsRecord};

use super::buckets::find_with_settings;
use super::directory::{find_tenant, has_format_4};
use crate::Database;
use crate::error::{ApiError, ApiResult};
use crate::router::Routes;

/// How often a change is tried while other gateways change the same tenant's limits.
const ATTEMPTS: usize = 4;

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(async |context, endpoints::GetTenantLimits(name)| {
            let database = context.database()?;
            of_tenant(database, &find_tenant(&database.store, Some(&name)).await?).await
        })
        .on(async |context, endpoints::SetTenantLimits(name, body)| {
            let rate = record(body)?;
            update(context.database()?, &name, |limits| TenantLimitsRecord { rate, ..limits }).await
        })
        .on(async |context, endpoints::SetTenantSizeQuota(name, body)| {
            let size = body.bytes;
            update(context.database()?, &name, |limits| TenantLimitsRecord { size, ..limits }).await
        })
        .on(async |context, endpoints::SetTenantState(name, body)| set_state(context.database()?, &name, body.state).await)
        .on(async |context, endpoints::GetBucketLimits(name, query)| {
            let database = context.database()?;
            let tenant = find_tenant(&database.store, query.tenant.as_deref()).await?;
            let bucket = find_with_settings(database, &tenant, &name).await?;
            Ok(view(bucket.config.get::<RateLimitRecord>().map_err(StoreError::from)?.copied().unwrap_or_default()))
        })
        .on(async |context, endpoints::SetBucketLimits(name, query, body)| {
            set_for_bucket(context.database()?, query.tenant.as_deref(), &name, body).await
        })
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

async fn of_tenant(database: &Database, tenant: &Tenant) -> ApiResult<TenantLimits> {
    let limits = database.metering.tenant_limits(tenant.id).await?;
    Ok(TenantLimits {
        tenant: tenant.name.to_string(),
        rate: view(limits.rate),
        buckets_max: tenant.buckets_max,
        bytes_max: limits.size,
        used_bytes: database.metering.tenant_size(tenant.id).await?,
        state: match limits.suspension {
            None => TenantState::Active,
            Some(Suspension::ReadOnly) => TenantState::ReadOnly,
            Some(Suspension::Full) => TenantState::Suspended,
        },
    })
}

async fn set_state(database: &Database, name: &str, state: TenantState) -> ApiResult<TenantLimits> {
    let suspension = match state {
        TenantState::Active => None,
        TenantState::ReadOnly => Some(Suspension::ReadOnly),
        TenantState::Suspended => Some(Suspension::Full),
    };
    if suspension.is_some() && !has_format_4(&database.store).await? {
        let message = "a tenant cannot be suspended until the upgrade is finalized. Run `cairn admin upgrade finalize`";
        return Err(ApiError::new(FailureCode::InUse, message));
    }
    update(database, name, |limits| TenantLimitsRecord { suspension, ..limits }).await
}

async fn set_for_bucket(database: &Database, tenant: Option<&str>, name: &str, request: RateLimit) -> ApiResult<RateLimit> {
    let rate = record(request)?;
    let bucket = find_with_settings(database, &find_tenant(&database.store, tenant).await?, name).await?;
    let is_removed = rate == RateLimitRecord::default();
    let change = if is_removed { BucketConfigChange::delete::<RateLimitRecord>() } else { BucketConfigChange::put(&rate) };
    database.objects.change_bucket_config(bucket.id, change).await?;
    Ok(request)
}

/// Changes a tenant's limits. The condition keeps a stale cache from undoing what another gateway has just set.
async fn update(
    database: &Database,
    tenant: &str,
    change: impl Fn(TenantLimitsRecord) -> TenantLimitsRecord,
) -> ApiResult<TenantLimits> {
    let tenant = find_tenant(&database.store, Some(tenant)).await?;
    let name = TenantLimitsRecord::name(tenant.id);
    for _ in 0..ATTEMPTS {
        let current = database.store.setting::<TenantLimitsRecord>(&name).await?;
        let changed = change(current.unwrap_or_default());
        let condition = current.map_or(SettingCondition::Absent, |current| SettingCondition::Equals(current.encode()));
        let outcome = if changed != TenantLimitsRecord::default() {
            database.store.put_setting(&name, &changed, condition).await
        } else if database.metering.is_supported().await? {
            database.store.delete_setting::<TenantLimitsRecord>(&name, condition).await
        } else {
            Ok(())
        };
        if outcome != Err(StoreError::PreconditionFailed) {
            outcome?;
            return of_tenant(database, &tenant).await;
        }
    }
    Err(ApiError::unavailable("another administrator is changing the tenant's limits. Nothing was changed; try again."))
}
