//! Finds the limits of the destination tenant that refuse what the source accepts. They do not apply to the import itself, so
//! applications would meet them only after the switch.

use std::collections::BTreeSet;

use cairn_admin_api::{BucketSearch, Import, ImportPhase, TenantLimits, TenantState, endpoints};

use super::report::Planned;
use crate::render::{bytes, count, minute, number};
use crate::{Client, ClientResult};

/// The share of a size quota from which a plan mentions it. The alert on the quota fires there too.
const NEARLY_FULL_PERCENT: u64 = 90;
/// Metadata counts towards a size quota only beyond a free allowance. The allowance is 1 % of the quota, and at least this many
/// bytes (M5).
const METADATA_ALLOWANCE_MIN: u64 = 4096;

/// What some buckets need of their tenant.
#[derive(Default)]
struct Needs<'a> {
    /// The buckets that do not exist yet.
    new_buckets: u64,
    /// The data that is not copied yet.
    bytes: u64,
    /// The metadata of the buckets that do not exist yet.
    metadata_bytes: u64,
    /// The default retention of each bucket that has one, in days.
    retentions: Vec<(&'a str, u32)>,
    has_locks: bool,
}

/// The result of a comparison with a tenant's limits.
#[derive(Default)]
pub struct Findings {
    /// What will certainly fail.
    pub refusals: Vec<String>,
    /// What may fail, depending on the applications.
    pub notes: Vec<String>,
}

/// Compares the plans of buckets with the tenant that would get them.
pub async fn check_plans(client: &Client, tenant: Option<&str>, plans: &[Planned]) -> ClientResult<Findings> {
    let mut needs = Needs::default();
    for Planned { bucket, plan } in plans.iter().filter(|planned| planned.plan.problem.is_none()) {
        needs.bytes = needs.bytes.saturating_add(plan.bytes.saturating_sub(plan.imported_bytes.unwrap_or_default()));
        let is_new_bucket = plan.imported_bytes.is_none();
        if is_new_bucket {
            needs.new_buckets += 1;
            needs.metadata_bytes += plan.metadata_bytes;
        }
        needs.retentions.extend(plan.default_retention_days.map(|days| (bucket.as_str(), days)));
        needs.has_locks |= plan.object_lock;
    }
    let limits = client.call(endpoints::GetTenantLimits(tenant.unwrap_or("default").to_owned())).await?;
    let mut findings = compare(&limits, &needs);
    if limits.buckets_max.is_some() {
        let existing = client.list(endpoints::ListBuckets(BucketSearch::of(Some(limits.tenant.clone())))).await?;
        findings.add_bucket_quota(&limits, existing.len() as u64, needs.new_buckets);
    }
    Ok(findings)
}

/// What the tenants of running imports will refuse. A limit can have changed since the plan.
pub async fn refusals(client: &Client, imports: &[Import]) -> Vec<String> {
    let mut all = Vec::new();
    for tenant in imports.iter().map(|import| &import.tenant).filter(|name| !name.is_empty()).collect::<BTreeSet<_>>() {
        let mut needs = Needs::default();
        for import in imports.iter().filter(|import| import.tenant == *tenant) {
            let expected = if import.phase == ImportPhase::Copying { import.source_bytes.unwrap_or_default() } else { 0 };
            needs.bytes = needs.bytes.saturating_add(expected.saturating_sub(import.bytes));
            needs.retentions.extend(import.default_retention_days.map(|days| (import.bucket.as_str(), days)));
        }
        match client.call(endpoints::GetTenantLimits(tenant.clone())).await {
            Ok(limits) => all.extend(compare(&limits, &needs).refusals),
            Err(failure) => all.push(format!("The limits of the tenant {tenant} are unknown: {}", failure.message)),
        }
    }
    all
}

fn compare(limits: &TenantLimits, needs: &Needs<'_>) -> Findings {
    let mut findings = Findings::default();
    findings.add_suspension(limits);
    findings.add_size_quota(limits, needs);
    findings.add_retention_limit(limits, needs);
    findings.add_rate_limits(limits);
    findings
}

impl Findings {
    fn add_suspension(&mut self, limits: &TenantLimits) {
        if limits.state == TenantState::Active {
            return;
        }
        let tenant = &limits.tenant;
        let refused = if limits.state == TenantState::ReadOnly { "writes" } else { "requests" };
        let deletion = limits.termination.as_ref().map(|end| format!(", and is to be deleted after {} UTC", minute(&end.due)));
        self.refusals.push(format!(
            "The tenant {tenant} is suspended{}, so its clients' {refused} will fail. See `cairn admin tenant resume {tenant}`.",
            deletion.unwrap_or_default()
        ));
    }

    fn add_size_quota(&mut self, limits: &TenantLimits, needs: &Needs<'_>) {
        let Some(quota) = limits.bytes_max else { return };
        let tenant = &limits.tenant;
        let data = limits.used_bytes.saturating_add(needs.bytes);
        let all = data.saturating_add(limits.metadata_bytes).saturating_add(needs.metadata_bytes);
        let metadata_allowance = (quota / 100).max(METADATA_ALLOWANCE_MIN);
        let advice = format!("Raise it with `cairn admin tenant set {tenant} --size SIZE`.");
        let start = format!("The tenant {tenant} has a size quota of {}, and with the import it holds", bytes(quota));
        if data >= quota {
            self.refusals.push(format!("{start} {}, so uploads will get QuotaExceeded. {advice}", bytes(data)));
        } else if all.saturating_sub(metadata_allowance) >= quota {
            self.refusals
                .push(format!("{start} {} of data and metadata, so uploads will get QuotaExceeded. {advice}", bytes(all)));
        } else if all >= quota / 100 * NEARLY_FULL_PERCENT {
            self.notes.push(format!("{start} {} of data and metadata, so uploads may get QuotaExceeded. {advice}", bytes(all)));
        }
    }

    fn add_retention_limit(&mut self, limits: &TenantLimits, needs: &Needs<'_>) {
        let Some(days_max) = limits.retention_days_max else { return };
        let tenant = &limits.tenant;
        let days = |days: u32| count(days.into(), "day", "days");
        let start = format!("The tenant {tenant} has a longest retention of {}", days(days_max));
        let longer = needs.retentions.iter().filter(|(_, default)| *default > days_max);
        let longer: Vec<_> = longer.map(|(bucket, default)| format!("{bucket} ({})", days(*default))).collect();
        if !longer.is_empty() {
            self.refusals.push(format!(
                "{start}, so uploads will fail in each bucket with a longer default retention: {}. Raise it with `cairn admin \
                 tenant set {tenant} --max-retention PERIOD`.",
                longer.join(", ")
            ));
        } else if needs.has_locks {
            self.notes.push(format!("{start}. Imported locks stay, but a request for a longer one will fail."));
        }
    }

    fn add_rate_limits(&mut self, limits: &TenantLimits) {
        let tenant = &limits.tenant;
        if let Some(requests) = limits.rate.requests_per_second {
            self.notes.push(format!(
                "The tenant {tenant} has a rate limit: over {} requests per second get SlowDown.",
                number(requests)
            ));
        }
        if let Some(rate) = limits.rate.bytes_per_second {
            self.notes.push(format!("The tenant {tenant} has a rate limit: transfers are slowed to {}/s.", bytes(rate)));
        }
    }

    fn add_bucket_quota(&mut self, limits: &TenantLimits, existing: u64, new: u64) {
        let tenant = &limits.tenant;
        let needed = existing + new;
        let Some(quota) = limits.buckets_max.filter(|quota| needed >= *quota) else { return };
        let start = format!("The tenant {tenant} has a bucket quota of {quota}, and with the import it has {needed}");
        let advice = format!("Raise it with `cairn admin tenant set {tenant} --buckets COUNT`.");
        if needed > quota && new > 0 {
            self.refusals.push(format!("{start}, so the import cannot create all buckets. {advice}"));
        } else {
            self.notes.push(format!("{start}, so neither clients nor the import's removed copies can get another. {advice}"));
        }
    }
}
