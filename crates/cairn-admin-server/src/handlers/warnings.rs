//! Checks the gateway's log and manifests, the server access logs, the tenants' quotas and the keys of people.

use std::time::Duration;

use cairn_admin_api::{NEARLY_FULL, Warnings, endpoints};
use cairn_store::directory::{ExpiringKeys, TenantNames};
use cairn_store::metering::QuotaUse;

use crate::Services;
use crate::error::{ApiError, ApiResult};
use crate::routes::Routes;
use crate::views::iso8601;

/// The deadline for each check. It is below the deadline of `cairn status`, so that a slow check does not hide the others.
const CHECK_TIMEOUT: Duration = Duration::from_secs(6);
/// The most people with a warning of their own. After an upgrade, the keys of many people can expire on one day.
const PEOPLE_NAMED_MAX: usize = 10;

pub(crate) fn routes(routes: Routes) -> Routes {
    routes.on(async |context, endpoints::GetWarnings()| {
        let services = context.services()?;
        let (quotas, logs, people) = tokio::join!(
            check("the tenants' quotas", of_quotas(services)),
            check("the server access logs", of_logs(services)),
            check("the keys of people", of_people(services))
        );
        let own_log = (context.admin.config.log_check)();
        let certificates = (context.admin.config.certificate_check)();
        let manifests = context.admin.manifest_findings.lock().clone();
        let own = certificates.into_iter().chain(own_log).chain(manifests);
        Ok(Warnings { warnings: own.chain(quotas).chain(logs).chain(people).collect() })
    })
}

/// Returns the warnings of a check. If the check fails or times out, that failure is the only warning.
async fn check(subject: &str, findings: impl Future<Output = ApiResult<Vec<String>>>) -> Vec<String> {
    let late = |_| Err(ApiError::unavailable("the catalog did not respond in time"));
    let found = tokio::time::timeout(CHECK_TIMEOUT, Box::pin(findings)).await.unwrap_or_else(late);
    found.unwrap_or_else(|error| vec![format!("The state of {subject} is unknown: {}", error.message)])
}

async fn of_quotas(services: &Services) -> ApiResult<Vec<String>> {
    let mut quotas = services.metering.tenant_quotas().await?;
    quotas.retain(|quota| quota.percent >= NEARLY_FULL);
    quotas.sort_by_key(|quota| std::cmp::Reverse(quota.percent));
    let names = TenantNames::read(&services.first.store, quotas.iter().map(|quota| quota.tenant)).await?;
    let describe = |QuotaUse { tenant, percent }| {
        let name = names.known(tenant);
        let effect = if percent < 100 { "" } else { ", so it can store neither objects nor logs" };
        format!(
            "The tenant {name} uses {percent}% of its quota{effect}. Raise it with `cairn admin tenant set {name} --size SIZE`."
        )
    };
    let outage = cairn_admin_api::describe_outage(&services.stores.unavailable());
    let outdated = outage.map(|outage| format!("The tenants' quotas use the last known sizes, because {outage}."));
    Ok(quotas.into_iter().map(describe).chain(outdated).collect())
}

async fn of_people(services: &Services) -> ApiResult<Vec<String>> {
    let mut people = services.directory.expiring_keys().await?;
    let others = match people.len().saturating_sub(PEOPLE_NAMED_MAX) {
        0 => None,
        count => Some(format!("The keys of {count} more people expire soon. `cairn admin key list` shows the dates.")),
    };
    people.truncate(PEOPLE_NAMED_MAX);
    let names = TenantNames::read(&services.first.store, people.iter().map(|person| person.tenant)).await?;
    let describe = |ExpiringKeys { tenant, person, deadline, .. }| {
        format!(
            "The access keys of {person} in the tenant {} expire on {:.10}, unless that person signs in to the console.",
            names.known(tenant),
            iso8601(deadline.0)
        )
    };
    Ok(people.into_iter().map(describe).chain(others).collect())
}

async fn of_logs(services: &Services) -> ApiResult<Vec<String>> {
    let warnings = services.server_logs.warnings().await?;
    let names = TenantNames::read(&services.first.store, warnings.iter().map(|warning| warning.bucket.tenant)).await?;
    let describe = |cairn_s3::server_log::Warning { bucket, text }| {
        format!("Bucket {} of the tenant {}: {text}", bucket.name, names.known(bucket.tenant))
    };
    Ok(warnings.into_iter().map(describe).collect())
}
