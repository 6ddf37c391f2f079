//! The findings of `cairn status`. Each names the next step.

use std::collections::{BTreeMap, BTreeSet};

use cairn_admin_api::{
    CatalogStatus, DataState, EncryptionStatus, Job, JobState, List, NEARLY_FULL, Page, Queue, StoreStatus, TenantFilter,
    TraceCounts, TraceTotal, TraceTotalKind, UsageSummary, VaultState, endpoints, name_databases,
};

use super::{in_time, percent_full};
use crate::commands::{DEFAULT_TENANT, catalog, job};
use crate::render::{bytes, catalog_time_notice, count, next};
use crate::{Client, ClientResult};

const UNREACHABLE_NAMES_MAX: usize = 10;

/// Extracts the findings from a response. If the request failed, the only finding is that the state of `subject` is unknown.
pub fn of<T, I: IntoIterator<Item = String>>(
    subject: &str,
    response: ClientResult<T>,
    findings: impl FnOnce(T) -> I,
) -> Vec<String> {
    match response {
        Ok(found) => findings(found).into_iter().collect(),
        Err(failure) => vec![format!("The state of {subject} is unknown: {}", failure.message)],
    }
}

pub fn name(tenant: &str, bucket: &str) -> String {
    if tenant == DEFAULT_TENANT { bucket.to_owned() } else { format!("{bucket} of the tenant {tenant}") }
}

pub fn of_zones(status: &StoreStatus) -> Vec<String> {
    let mut findings = status.gate_findings();
    if status.data_state() == DataState::Unreadable {
        findings.push("Some data cannot be read. Do not delete any zone's files; see `cairn admin loss list`.".to_owned());
    }
    findings.extend(crate::render::wrong_versions(&status.repair));
    for zone in &status.zones {
        let name = &zone.name;
        findings.extend(next::step_with(zone, status, "in `cairn admin zone status`").map(|step| format!("Zone {name} {step}")));
        findings.extend(zone.notices.iter().map(|notice| format!("Zone {name}: {notice}.")));
        findings.extend(crate::render::slow_disks(zone).map(|slow| format!("Zone {name}: {slow}")));
        findings.extend(crate::render::missing_tls(zone).map(|step| format!("Zone {name}: {step}")));
        if let Some(percent) = percent_full(zone)
            && percent >= NEARLY_FULL
            && !zone.is_full
        {
            findings.push(format!("Zone {name} is {percent}% full. Add space, or see `cairn admin usage`."));
        }
    }
    findings.extend(status.notices.iter().map(|notice| format!("{notice}.")));
    findings.extend(status.placement_wait().map(str::to_owned));
    if !status.is_healthy() {
        findings.push("Do not take a zone offline until `cairn admin zone wait` succeeds.".to_owned());
    }
    findings.extend(catalog_time_notice(status));
    findings
}

/// Reports the buckets that are near their quotas, the fullest first.
pub fn of_quotas(summary: &UsageSummary) -> Vec<String> {
    let mut findings = Vec::new();
    if summary.unknown_buckets > 0 {
        findings.push(format!(
            "The quotas of {} were not checked, because a catalog database is unavailable; see `cairn admin catalog status`.",
            count(summary.unknown_buckets, "bucket", "buckets")
        ));
    }
    let mut buckets: Vec<_> = summary.nearly_full.iter().collect();
    buckets.sort_by_key(|bucket| std::cmp::Reverse(bucket.quota_percent));
    for bucket in buckets {
        let name = name(&bucket.tenant, &bucket.name);
        let percent = bucket.quota_percent;
        let finding = format!("The bucket {name} uses {percent}% of its quota; see `cairn admin bucket show {}`.", bucket.name);
        findings.push(cairn_config::command::complete_for(&bucket.tenant, &finding));
    }
    findings
}

/// Reports the requests that got `SlowDown`, and the tenant that sent most of them. Each gateway reports its own totals, so
/// `totals` can have several entries for one tenant.
pub fn of_overload(all: TraceCounts, totals: &[TraceTotal]) -> Option<String> {
    if all.slowed_down == 0 {
        return None;
    }
    let mut tenants = BTreeMap::<&str, u64>::new();
    for total in totals {
        if total.kind == TraceTotalKind::Tenant
            && total.counts.slowed_down > 0
            && let Some(tenant) = &total.tenant
        {
            *tenants.entry(tenant).or_default() += total.counts.slowed_down;
        }
    }
    let most = tenants.into_iter().max_by_key(|(_, slowed_down)| *slowed_down);
    let whose = most.map_or_default(|(tenant, slowed_down)| format!(" The tenant {tenant} sent {slowed_down} of them."));
    Some(format!(
        "{} in the sample got SlowDown, because of overload or a rate limit.{whose} See `cairn admin trace --status 503`.",
        count(all.slowed_down, "request", "requests")
    ))
}

/// Returns the findings, and the job `undo` for [`of_undo`].
pub async fn of_services(client: &Client) -> (Vec<String>, Option<Job>) {
    let (catalog, keys, jobs, queues, imports, root_keys) = tokio::join!(
        in_time(client.call(endpoints::GetCatalog())),
        in_time(client.call(endpoints::GetEncryption())),
        in_time(client.list(endpoints::GetJobs())),
        in_time(client.list_known(endpoints::ListQueues(TenantFilter::default()))),
        in_time(client.list_known(endpoints::ListImports(Page::default()))),
        in_time(client.call(endpoints::GetRootKeys())),
    );
    let root_keys = root_keys.map(|keys| crate::root_key_warnings(&keys));
    let undo = jobs.iter().flatten().find(|job| job.name == "undo").cloned();
    let findings = [
        of("the catalog", catalog, |first| of_catalog(&first)),
        of("the master key", keys, |status| of_master_keys(&status)),
        of("the root keys", root_keys, std::convert::identity),
        of("the jobs", jobs, |jobs| of_jobs(&jobs)),
        of("replication and notifications", queues, |queues| {
            let rest = of_unavailable_databases("replication and notifications", &queues);
            queues.items.iter().filter_map(of_queue).chain(rest).collect::<Vec<_>>()
        }),
        of("the imports", imports, |all| {
            let is_blocked = all.items.iter().any(|import| import.blocked);
            let blocked = is_blocked.then(|| "An import is blocked; see `cairn admin import status`.".to_owned());
            blocked.into_iter().chain(of_unavailable_databases("the imports", &all))
        }),
    ]
    .concat();
    (findings, undo)
}

/// Reports shortened undo periods, and what becomes of the kept versions in a full store. The arguments describe the job `undo`.
pub fn of_undo(counts: &BTreeMap<String, u64>, state: JobState, is_full: bool) -> Vec<String> {
    let positive = |name: &str| counts.get(name).copied().filter(|value| *value > 0);
    let shortened = positive("buckets_shortened").map(|buckets| {
        format!(
            "Undo is shortened in {}, because kept versions gave way to writes; see `cairn admin bucket show BUCKET`.",
            count(buckets, "bucket", "buckets")
        )
    });
    let in_full_store = positive("kept_bytes").filter(|_| is_full).map(|size| {
        let step = if state == JobState::Paused {
            "They cannot give way until you run `cairn admin job resume undo`"
        } else {
            "They are giving way to writes, down to a small share that `cairn admin trash purge BUCKET --kept-versions` frees"
        };
        format!("Kept versions take {}. {step}.", bytes(size))
    });
    shortened.into_iter().chain(in_full_store).collect()
}

fn of_unavailable_databases<T>(subject: &str, list: &List<T>) -> Option<String> {
    let numbers = &list.unavailable_databases;
    if numbers.is_empty() {
        return None;
    }
    Some(format!("The state of {subject} in {} is unknown.", name_databases(numbers)))
}

fn of_catalog(first: &CatalogStatus) -> Vec<String> {
    let mut findings = Vec::new();
    for (number, database) in std::iter::once(first).chain(&first.further).enumerate() {
        let prefix = if first.further.is_empty() { String::new() } else { format!("Catalog database {number}: ") };
        findings.extend(of_database(database).map(|finding| prefix + &finding));
    }
    // Several unreachable buckets share one finding, because the screen shows few findings and a restore can leave many buckets
    // unreachable.
    let buckets = &first.unreachable_buckets;
    if buckets.len() >= 2 {
        let names: Vec<_> = buckets.iter().take(UNREACHABLE_NAMES_MAX).map(|bucket| bucket.name.as_str()).collect();
        findings.extend(first.unreconciled_finding());
        findings.push(format!(
            "{} buckets are unreachable, among them {}. See `cairn admin catalog status`.",
            buckets.len(),
            names.join(", ")
        ));
    } else {
        findings.extend(first.name_findings());
    }
    findings
}

fn of_database(status: &CatalogStatus) -> Option<String> {
    let backup_age = status.backup.as_ref().and_then(|backup| backup.age_seconds);
    let finding = if status.problem.is_some() || (status.primary.is_none() && !status.servers.is_empty()) {
        "The catalog has no usable primary.".to_owned()
    } else if status.may_lack || status.zones_differ {
        "The catalog needs a review, and garbage collection waits for it.".to_owned()
    } else if let Some(backup) = status.backup.as_ref().filter(|backup| !catalog::backup_risks(backup).is_empty()) {
        format!("{} {}", catalog::backup_risks(backup).join(" "), catalog::backup_sentence(Some(backup)))
    } else if status.primary.is_some() && backup_age.is_none_or(|age| age > catalog::BACKUP_AGE_SECONDS_MAX) {
        catalog::backup_sentence(status.backup.as_ref())
    } else {
        return None;
    };
    Some(format!("{finding} See `cairn admin catalog status`."))
}

fn of_master_keys(status: &EncryptionStatus) -> Option<String> {
    let finding = if status.master_keys.iter().any(|key| !key.available) {
        "A master key is missing"
    } else if status.vault.as_ref().is_some_and(|check| check.state != VaultState::Unwraps) {
        "Vault does not unwrap the master keys, so do not stop this gateway"
    } else if let Some(step) = status.step_after_rotation() {
        return Some(format!("The master key was rotated, so a recovery needs the new key. {step}"));
    } else if status.objects_depend_on_master_key && !status.master_key_backed_up {
        "The master key has no confirmed backup"
    } else {
        return None;
    };
    Some(format!("{finding}; see `cairn admin master-key status`."))
}

fn of_jobs(jobs: &[Job]) -> Option<String> {
    // Skip the jobs that have a `problem`: their database is unavailable, and another finding reports that.
    let stuck = jobs.iter().filter(|job| job.problem.is_none()).filter(|job| {
        matches!(job.state, JobState::Failing | JobState::Paused) || job.stalled_seconds >= job::STALLED_SECONDS_MIN
    });
    let stuck: BTreeSet<_> = stuck.map(|job| format!("{} ({})", job.name, job::state(job))).collect();
    if stuck.is_empty() {
        return None;
    }
    Some(format!("Jobs make no progress: {}; see `cairn admin job list`.", crate::render::facts::names(&stuck)))
}

fn of_queue(queue: &Queue) -> Option<String> {
    let differences = queue.verified.as_ref().map_or(0, |last| last.differences);
    let command = if queue.replicates { "replication" } else { "notification" };
    if queue.error.is_none() && queue.failed + queue.set_aside + differences == 0 {
        return None;
    }
    let bucket = name(&queue.tenant, &queue.bucket);
    Some(format!("The remote {} lacks changes of {bucket}; see `cairn admin {command} status`.", queue.remote))
}
