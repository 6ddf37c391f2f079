//! Changes the limits and the state of a tenant, and orders its termination (M4, M5, M7).

use std::collections::BTreeMap;
use std::time::Duration;

use cairn_mutation::{Rule, holds};
use cairn_types::TenantId;
use cairn_types::records::{PublicAccessBlock, PublicBlockRecord, RateLimitRecord, Suspension, TenantLimitsRecord, Termination};

use super::Directory;
use super::tenants::check_not_default;
use crate::administration::{AdministrationError, AdministrationResult, Tenant};
use crate::api::{Author, ObjectStore, RetentionPeriod, StoreError, StoreResult, StoreSettings as _};
use crate::entities::Refusal;

/// An administrator's order to delete a tenant. A later one replaces it.
#[derive(Debug, Clone, Copy)]
pub struct TerminationOrder {
    /// The time until the deletion.
    pub grace: Duration,
    /// Whether the date of an earlier order applies instead of `grace`.
    pub keeps_date: bool,
    /// Whether governance retentions and legal holds are lifted.
    pub lifts_locks: bool,
    /// The tenant's state meanwhile.
    pub suspension: Suspension,
}

pub(super) struct TerminatedTenant {
    pub id: TenantId,
    pub limits: TenantLimitsRecord,
    pub order: Termination,
}

fn being_deleted() -> AdministrationError {
    Refusal::InUse.because("the tenant's grace period has ended, and its deletion has begun. Nothing was changed.")
}

/// A tenant's termination, within the staleness limit of rule R3.
pub async fn termination_of(objects: &dyn ObjectStore, tenant: TenantId) -> StoreResult<Option<Termination>> {
    Ok(objects.setting::<TenantLimitsRecord>(&TenantLimitsRecord::name(tenant)).await?.and_then(|limits| limits.termination))
}

impl Directory {
    /// A tenant's limits. It reads the catalog, not the cache.
    pub async fn limits(&self, tenant: TenantId) -> StoreResult<TenantLimitsRecord> {
        Ok(self.store.current_setting(&TenantLimitsRecord::name(tenant)).await?.unwrap_or_default())
    }

    /// Replaces a tenant's rate limits, if the current ones are as expected. Errors: [`StoreError::PreconditionFailed`].
    pub async fn limit_rate(
        &self,
        author: &Author,
        tenant: &Tenant,
        rate: RateLimitRecord,
        is_expected: impl Fn(RateLimitRecord) -> bool,
    ) -> AdministrationResult<()> {
        let change = |limits: TenantLimitsRecord| {
            if is_expected(limits.rate) {
                Ok(TenantLimitsRecord { rate, ..limits })
            } else {
                Err(StoreError::PreconditionFailed.into())
            }
        };
        self.change_limits(author, tenant.id, change).await
    }

    /// Sets or removes a tenant's size quota.
    pub async fn limit_size(&self, author: &Author, tenant: &Tenant, size: Option<u64>) -> AdministrationResult<()> {
        let counts_metadata = size.is_some();
        self.change_limits(author, tenant.id, |limits| Ok(TenantLimitsRecord { size, counts_metadata, ..limits })).await
    }

    /// Sets or removes the longest retention that a tenant may set.
    pub async fn limit_retention(
        &self,
        author: &Author,
        tenant: &Tenant,
        retention_days_max: Option<u32>,
    ) -> AdministrationResult<()> {
        if let Some(days_max) = retention_days_max {
            if days_max > RetentionPeriod::DAYS_MAX {
                return Err(Refusal::Invalid.because(format!("the limit must be at most {} days", RetentionPeriod::DAYS_MAX)));
            }
            for entry in self.buckets(tenant.id).await? {
                let default = self.objects.bucket_by_id(entry.id).await?.and_then(|bucket| bucket.lock?.default_retention);
                if let Some(days) = default.map(|default| default.period.days()).filter(|days| *days > days_max) {
                    return Err(Refusal::InUse.because(format!(
                        "the bucket {} has a default retention of {days} days, so its uploads would fail. Shorten that first. \
                         Nothing was changed.",
                        entry.name
                    )));
                }
            }
        }
        self.change_limits(author, tenant.id, |limits| Ok(TenantLimitsRecord { retention_days_max, ..limits })).await
    }

    /// Suspends a tenant. `None` resumes it, and undoes a termination whose deletion has not begun.
    pub async fn suspend(&self, author: &Author, tenant: &Tenant, suspension: Option<Suspension>) -> AdministrationResult<()> {
        let change = |limits: TenantLimitsRecord| {
            if suspension.is_some() {
                return Ok(TenantLimitsRecord { suspension, ..limits });
            }
            let has_begun = limits.termination.is_some_and(|termination| termination.has_begun);
            if has_begun && holds(Rule::M7Resume) {
                return Err(being_deleted());
            }
            Ok(TenantLimitsRecord { suspension: None, termination: None, ..limits })
        };
        self.change_suspension(author, tenant, suspension, change).await
    }

    /// Suspends a tenant, and sets the date of its deletion.
    pub async fn terminate(&self, author: &Author, tenant: &Tenant, order: TerminationOrder) -> AdministrationResult<()> {
        check_not_default(tenant)?;
        // The gateway that later deletes the tenant may have another token file, or run a release that retires no name.
        self.retire_tokens(author, tenant).await?;
        self.retire_name(author, tenant).await?;
        let now = self.now().await?;
        let change = |limits: TenantLimitsRecord| {
            let has_begun = limits.termination.is_some_and(|earlier| earlier.has_begun);
            // A deletion that has begun cannot be postponed, but an order without a grace period may repeat it.
            let keeps_date = order.keeps_date || (has_begun && order.grace.is_zero());
            let due = match limits.termination {
                Some(earlier) if keeps_date => earlier.due,
                _ if has_begun => return Err(being_deleted()),
                _ => now.deadline(order.grace),
            };
            let termination = Some(Termination { ordered: now.catalog, due, lifts_locks: order.lifts_locks, has_begun });
            Ok(TenantLimitsRecord { suspension: Some(order.suspension), termination, ..limits })
        };
        self.change_suspension(author, tenant, Some(order.suspension), change).await
    }

    /// The limits of those of these tenants that have any. It reads the catalog, not the cache.
    pub async fn limits_of(&self, tenants: &[TenantId]) -> StoreResult<BTreeMap<TenantId, TenantLimitsRecord>> {
        self.store.tenant_settings(tenants, TenantLimitsRecord::name).await
    }

    /// The Block Public Access settings that the buckets of each of these tenants inherit.
    pub async fn inherited_blocks(&self, tenants: &[TenantId]) -> StoreResult<BTreeMap<TenantId, PublicAccessBlock>> {
        let of_service = self.store.setting::<PublicBlockRecord>(&PublicBlockRecord::name(None)).await?;
        let own = self.store.tenant_settings::<PublicBlockRecord>(tenants, |id| PublicBlockRecord::name(Some(id))).await?;
        let union =
            |id| of_service.iter().chain(own.get(id)).fold(PublicAccessBlock::NONE, |all, record| all.union(record.block));
        Ok(tenants.iter().map(|id| (*id, union(id))).collect())
    }

    /// The limits of all tenants that have any. It reads the catalog, not the cache.
    pub async fn all_limits(&self) -> StoreResult<BTreeMap<TenantId, TenantLimitsRecord>> {
        let all = self.store.all_settings::<TenantLimitsRecord>("").await?;
        Ok(all.into_iter().filter_map(|(name, limits)| Some((TenantId(name.parse().ok()?), limits))).collect())
    }

    /// The tenants that are to be deleted, with their limits.
    pub(super) async fn terminations(&self) -> StoreResult<Vec<TerminatedTenant>> {
        let all = self.all_limits().await?.into_iter();
        Ok(all.filter_map(|(id, limits)| Some(TerminatedTenant { id, limits, order: limits.termination? })).collect())
    }

    /// Fails if a bucket that the tenant gets now would be deleted at once (M7).
    pub async fn check_not_being_deleted(&self, tenant: TenantId) -> AdministrationResult<()> {
        let termination = self.metering.tenant_limits(tenant).await?.termination;
        if termination.is_some_and(|termination| termination.has_begun) { Err(being_deleted()) } else { Ok(()) }
    }

    /// Commits a `change` that sets `suspension`. No console session of the tenant outlasts a full suspension (K4).
    async fn change_suspension(
        &self,
        author: &Author,
        tenant: &Tenant,
        suspension: Option<Suspension>,
        change: impl Fn(TenantLimitsRecord) -> AdministrationResult<TenantLimitsRecord> + Sync,
    ) -> AdministrationResult<()> {
        let was_full = self.limits(tenant.id).await?.suspension == Some(Suspension::Full);
        let is_full = suspension == Some(Suspension::Full);
        if was_full && !is_full {
            self.store.end_sessions_of_tenant(tenant.name.as_str()).await?;
        }
        self.change_limits(author, tenant.id, change).await?;
        // When a full suspension begins, the sessions are ended after the commit, because the tenant's sign-ins can delay their
        // removal. The suspension already refuses the sessions' requests.
        if is_full
            && !was_full
            && let Err(error) = self.store.end_sessions_of_tenant(tenant.name.as_str()).await
        {
            tracing::warn!(tenant = %tenant.name, %error, "the tenant's console sessions will end only when it is resumed");
        }
        Ok(())
    }

    async fn change_limits(
        &self,
        author: &Author,
        tenant: TenantId,
        change: impl Fn(TenantLimitsRecord) -> AdministrationResult<TenantLimitsRecord>,
    ) -> AdministrationResult<()> {
        let derive = |old: Option<TenantLimitsRecord>| {
            let new = change(old.unwrap_or_default())?;
            AdministrationResult::Ok(if new == TenantLimitsRecord::default() { None } else { Some(new) })
        };
        self.store.update_setting(author, &TenantLimitsRecord::name(tenant), derive).await.map(drop)
    }
}
