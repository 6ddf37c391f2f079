//! Collects the size of every bucket for `GET /metrics/buckets`.
//!
//! Only the gateway that samples the sizes reports them, so a store has each series once however many gateways it has.

use std::collections::BTreeMap;

use cairn_admin_server::{ApiResult, Services, TenantNames};
use cairn_metrics::Exposition;

use super::families::{
    BUCKET_PHYSICAL_SIZE, BUCKET_SIZE, PERSON_KEYS_EXPIRING, TENANT_DELETION, TENANT_QUOTA, TENANT_SIZE, TENANT_SUSPENDED,
};

/// Returns the latest sample in Prometheus's text format.
pub async fn collect(services: &Services) -> ApiResult<String> {
    let sizes = services.metering.bucket_sizes();
    let mut text = Exposition::new();
    if sizes.is_empty() {
        return Ok(text.finish());
    }
    let mut totals: BTreeMap<_, u64> = BTreeMap::new();
    for size in sizes.iter() {
        *totals.entry(size.bucket.tenant).or_default() += size.bytes.0.iter().sum::<u64>();
    }
    let names = TenantNames::all(&services.first.store).await?;
    let limits = services.directory.all_limits().await?;
    let mut tenants = Vec::new();
    for (tenant, total) in totals {
        tenants.push((names.known(tenant), total, limits.get(&tenant).copied().unwrap_or_default()));
    }
    for (family, is_physical) in [(&BUCKET_SIZE, false), (&BUCKET_PHYSICAL_SIZE, true)] {
        let mut samples = text.family(family);
        for size in sizes.iter() {
            let bytes: u64 = if is_physical { size.physical_bytes } else { size.bytes.0.iter().sum() };
            samples.sample(&[&names.known(size.bucket.tenant), size.bucket.name.as_str()], bytes);
        }
    }
    let mut samples = text.family(&TENANT_SIZE);
    for (name, total, _) in &tenants {
        samples.sample(&[name], total);
    }
    let mut samples = text.family(&TENANT_QUOTA);
    for (name, quota) in tenants.iter().filter_map(|(name, _, limits)| Some((name, limits.size?))) {
        samples.sample(&[name], quota);
    }
    let mut samples = text.family(&TENANT_SUSPENDED);
    for (name, _, limits) in &tenants {
        samples.sample(&[name], u64::from(limits.suspension.is_some()));
    }
    let mut samples = text.family(&TENANT_DELETION);
    for (tenant, termination) in limits.iter().filter_map(|(tenant, limits)| Some((*tenant, limits.termination?))) {
        samples.sample(&[&names.known(tenant)], termination.due.wall.0 / 1000);
    }
    let expiring = services.directory.expiring_keys().await?;
    text.family(&PERSON_KEYS_EXPIRING).sample(&[], expiring.iter().map(|person| person.keys as u64).sum::<u64>());
    Ok(text.finish())
}
