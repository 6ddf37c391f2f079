//! The rate limits of tenants and buckets, and the quotas, suspensions and terminations of tenants (ADR 45, ADR 56, ADR 57).

use std::time::Duration;

use cairn_admin_api::{self as api, FailureCode, NewTermination, RateLimit, TenantLimits, TenantState, endpoints};
use cairn_store::administration::{AdministrationError, Tenant};
use cairn_store::api::{BucketConfigChange, RetentionPeriod, SettingCondition, StoreError, StoreSettings as _};
use cairn_types::codec::Record as _;
use cairn_types::records::{RateLimitRecord, Suspension, TenantLimitsRecord, Termination};
use cairn_types::{Now, TenantId};

use super::buckets::{self, find_with_settings};
use super::directory::{all_settings, find_tenant, has_format_4, iso8601, wall_time};
use crate::error::{ApiError, ApiResult};
use crate::router::Routes;
use crate::{Admin, Database};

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
            update(context.database()?, &name, |limits| Ok(TenantLimitsRecord { rate, ..limits })).await
        })
        .on(async |context, endpoints::SetTenantSizeQuota(name, body)| {
            let (database, size) = (context.database()?, body.bytes);
            let counts_metadata = size.is_some() && has_format_4(&database.store).await?;
            update(database, &name, |limits| Ok(TenantLimitsRecord { size, counts_metadata, ..limits })).await
        })
        .on(async |context, endpoints::SetTenantRetention(name, body)| {
            limit_retention(context.database()?, &name, body.days).await
        })
        .on(async |context, endpoints::TerminateTenant(name, body)| terminate(&context.admin, &name, body).await)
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
    let size = database.metering.tenant_size(tenant.id).await?;
    let termination =
        |Termination { due, lifts_locks, has_begun, .. }| api::Termination { due: iso8601(due.wall.0), lifts_locks, has_begun };
    Ok(TenantLimits {
        tenant: tenant.name.to_string(),
        rate: view(limits.rate),
        buckets_max: tenant.buckets_max,
        bytes_max: limits.size,
        used_bytes: size.data,
        metadata_bytes: size.metadata,
        retention_days_max: limits.retention_days_max,
        termination: limits.termination.map(termination),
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
    if suspension.is_some() {
        check_format_4(database, "a tenant cannot be suspended").await?;
    }
    let change = |limits: TenantLimitsRecord| match limits.termination {
        Some(termination) if termination.has_begun && suspension.is_none() => Err(being_deleted()),
        termination => Ok(TenantLimitsRecord { suspension, termination: termination.filter(|_| suspension.is_some()), ..limits }),
    };
    update(database, name, change).await
}

async fn check_format_4(database: &Database, refusal: &str) -> ApiResult<()> {
    let message = || format!("{refusal} until the upgrade is finalized. Run `cairn admin upgrade finalize`");
    has_format_4(&database.store).await?.then_some(()).ok_or_else(|| ApiError::new(FailureCode::InUse, message()))
}

fn being_deleted() -> ApiError {
    ApiError::new(FailureCode::InUse, "the tenant's grace period has ended, and its deletion has begun. Nothing was changed.")
}

/// Fails if a bucket that the tenant gets now would be deleted at once (M7).
pub(super) async fn check_not_being_deleted(database: &Database, tenant: TenantId) -> ApiResult<()> {
    let termination = database.metering.tenant_limits(tenant).await?.termination;
    if termination.is_some_and(|termination| termination.has_begun) { Err(being_deleted()) } else { Ok(()) }
}

async fn limit_retention(database: &Database, name: &str, retention_days_max: Option<u32>) -> ApiResult<TenantLimits> {
    if let Some(days_max) = retention_days_max {
        if days_max > RetentionPeriod::DAYS_MAX {
            return Err(ApiError::invalid(format!("the limit must be at most {} days", RetentionPeriod::DAYS_MAX)));
        }
        check_format_4(database, "a tenant's retention cannot be limited").await?;
        for entry in buckets::of_tenant(database, find_tenant(&database.store, Some(name)).await?.id).await? {
            let default = database.objects.bucket_by_id(entry.id).await?.and_then(|bucket| bucket.lock?.default_retention);
            if let Some(days) = default.map(|default| default.period.days()).filter(|days| *days > days_max) {
                let message = format!(
                    "the bucket {} has a default retention of {days} days, so its uploads would fail. Shorten that first. \
                     Nothing was changed.",
                    entry.name
                );
                return Err(ApiError::new(FailureCode::InUse, message));
            }
        }
    }
    update(database, name, |limits| Ok(TenantLimitsRecord { retention_days_max, ..limits })).await
}

async fn terminate(admin: &Admin, name: &str, request: NewTermination) -> ApiResult<TenantLimits> {
    let (database, grace) = (admin.database()?, request.grace_seconds.map(Duration::from_secs));
    if grace.is_some_and(|grace| grace > NewTermination::GRACE_MAX) {
        return Err(ApiError::invalid("the grace period must be at most ten years"));
    }
    let tenant = find_tenant(&database.store, Some(name)).await?;
    if tenant.id == TenantId::DEFAULT {
        return Err(ApiError::new(FailureCode::InUse, "the default tenant cannot be deleted"));
    }
    check_format_4(database, "a tenant cannot be terminated").await?;
    // The gateway that deletes the tenant may have another token file.
    crate::standing::retire_tokens(admin, &tenant).await?;
    let now = Now { catalog: database.catalog.time().await.map_err(AdministrationError::from)?, wall: wall_time() };
    let change = |limits: TenantLimitsRecord| {
        let has_begun = limits.termination.is_some_and(|earlier| earlier.has_begun);
        let due = match (limits.termination, grace) {
            (Some(earlier), None) => earlier.due,
            (Some(earlier), Some(Duration::ZERO)) if has_begun => earlier.due,
            _ if has_begun => return Err(being_deleted()),
            _ => now.deadline(grace.unwrap_or(NewTermination::GRACE_DEFAULT)),
        };
        let termination = Some(Termination { ordered: now.catalog, due, lifts_locks: request.lift_locks, has_begun });
        let suspension = Some(if request.read_only { Suspension::ReadOnly } else { Suspension::Full });
        Ok(TenantLimitsRecord { suspension, termination, ..limits })
    };
    update(database, name, change).await
}

/// The tenants that are to be deleted, with their limits. It reads the catalog, not the cache.
pub async fn terminations(database: &Database) -> ApiResult<Vec<(TenantId, TenantLimitsRecord, Termination)>> {
    let all = all_settings::<TenantLimitsRecord>(&database.store, "").await?;
    Ok(all.into_iter().filter_map(|(name, limits)| Some((TenantId(name.parse().ok()?), limits, limits.termination?))).collect())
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
    change: impl Fn(TenantLimitsRecord) -> ApiResult<TenantLimitsRecord>,
) -> ApiResult<TenantLimits> {
    let tenant = find_tenant(&database.store, Some(tenant)).await?;
    let name = TenantLimitsRecord::name(tenant.id);
    for _ in 0..ATTEMPTS {
        let current = database.store.setting::<TenantLimitsRecord>(&name).await?;
        let changed = change(current.unwrap_or_default())?;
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
