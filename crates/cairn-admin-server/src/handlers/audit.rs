//! Verifies all stored data ([`cairn_maintenance::audit`]).

use std::time::Duration;

use cairn_jobs::RunEnd;
use cairn_maintenance::audit::{
    AuditOptions, AuditReport, AuditStep, AuditedBucket, ContentFindings, DAMAGED_LISTED_MAX, DamagedVersion, JOB_NAME, Problem,
    ZoneFindings,
};
use cairn_store::directory::{TenantNames, find_tenant};
use cairn_store::jobs::JobState;
use cairn_types::TenantId;
use futures::future::try_join_all;

use crate::error::{ApiError, ApiResult};
use crate::lookup::{find_with_settings, wall_time};
use crate::routes::Routes;
use crate::views::iso8601;
use crate::{Admin, Services, outage};
use cairn_admin_api::{self as api, AuditState, FailureCode, NewAudit, endpoints};

/// The longest wait before findings are rechecked.
const SETTLE_SECONDS_MAX: u64 = 3600;

/// The deadline for each lookup of names that a report needs: those of the tenants, and those of the unreachable buckets.
const NAMES_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(async |context, endpoints::StartAudit(body)| start(&context.admin, context.services()?, &body).await)
        .on(async |context, endpoints::GetAudit()| get(&context.admin, context.services()?).await)
        .on(async |context, endpoints::StopAudit()| stop(&context.admin, context.services()?).await)
}

pub async fn start(admin: &Admin, services: &Services, request: &NewAudit) -> ApiResult<api::Audit> {
    let config = options(services, request).await?;
    let running = || ApiError::new(FailureCode::Exists, "an audit is already running; wait for it or stop it");
    let (previous, _) = reports(services).await?;
    if previous.iter().any(|report| report.end.is_none()) {
        return Err(running());
    }
    if config.bucket.is_none() {
        // Reconciling the bucket names finds the unreachable buckets, which the report lists.
        Box::pin(services.stores.reconcile()).await?;
    }
    let date = wall_time();
    for database in services.databases() {
        if !database.audits.start(config.clone(), date).await? {
            return Err(running());
        }
    }
    get(admin, services).await
}

/// Validates a request, and returns the options for the audit of each catalog database.
async fn options(services: &Services, request: &NewAudit) -> ApiResult<AuditOptions> {
    let mut config = AuditOptions::default();
    match request.bytes_per_second {
        Some(0) => return Err(ApiError::invalid("bytesPerSecond must be at least 1")),
        Some(bytes) => {
            config.bytes_per_second = bytes;
            config.is_rate_per_gateway = false;
        }
        None => {}
    }
    match request.settle_seconds {
        Some(seconds) if seconds > SETTLE_SECONDS_MAX => {
            return Err(ApiError::invalid(format!("settleSeconds must be at most {SETTLE_SECONDS_MAX}")));
        }
        Some(seconds) => config.settle = Duration::from_secs(seconds),
        None => {}
    }
    match (&request.bucket, request.tenant.as_deref()) {
        // The audit starts in every database, but only the database that holds the bucket has anything to verify.
        (Some(name), tenant) => {
            let tenant = find_tenant(&services.first.store, tenant).await?;
            let bucket = find_with_settings(services, &tenant, name).await?;
            config.bucket = Some(AuditedBucket { id: bucket.id, tenant: tenant.name.to_string(), name: bucket.name.to_string() });
        }
        (None, Some(_)) => return Err(ApiError::invalid("an audit cannot be limited to a tenant; name one of its buckets too")),
        (None, None) => {
            // The databases are audited at the same time, so they share the rate limit.
            let database_count = 1 + services.additional.len() as u64;
            config.bytes_per_second = (config.bytes_per_second / database_count).max(1);
        }
    }
    Ok(config)
}

/// The reports of the catalog databases that have one, and the databases that are unavailable.
async fn reports(services: &Services) -> ApiResult<(Vec<AuditReport>, Vec<usize>)> {
    let reads: Vec<_> = services.databases().map(|database| database.audits.report()).collect();
    let (known, unavailable) = outage::read_each(services, reads).await?;
    Ok((known.into_iter().filter_map(|(_, report)| report).collect(), unavailable))
}

/// A sentence for each bucket that no client can reach. The report must stay readable while the catalog is unavailable.
async fn unreachable_findings(services: &Services) -> Vec<String> {
    match tokio::time::timeout(NAMES_TIMEOUT, Box::pin(super::clusters::unreachable_buckets(services))).await {
        Ok(Ok(buckets)) => buckets.iter().map(api::UnreachableBucket::finding).collect(),
        _ => {
            vec!["It is unknown whether clients can reach every bucket, because catalog database 0 does not respond.".to_owned()]
        }
    }
}

pub async fn get(admin: &Admin, services: &Services) -> ApiResult<api::Audit> {
    let none = || ApiError::new(FailureCode::NotFound, "no audit has run yet; start one with `cairn admin data-audit start`");
    let names: Vec<String> = admin.config.zone_locations.iter().map(|(name, _)| name.to_string()).collect();
    let (mut reports, unavailable) = reports(services).await?;
    // Keep only the reports of the latest audit, which all have the same start time. A database has no such report if it was
    // added later, or if the audit failed to start in it.
    let latest = reports.iter().max_by_key(|report| {
        let is_running = report.end.is_none();
        (is_running, report.started)
    });
    let latest_start = latest.map(|report| report.started);
    reports.retain(|report| Some(report.started) == latest_start);
    let mut summaries = reports.iter().map(|report| report_view(report, &names));
    let mut all = summaries.next().ok_or_else(none)?;
    for additional in summaries {
        merge(&mut all, additional);
    }
    if let Some(outage) = api::describe_outage(&unavailable) {
        mark_incomplete(&mut all, outage);
    } else if all.state == AuditState::Done && reports.len() < services.databases().count() {
        mark_incomplete(&mut all, "it did not cover every catalog database. Run it again".to_owned());
    }
    all.unavailable_databases = unavailable;
    if all.bucket.is_none() {
        let findings = unreachable_findings(services).await;
        all.whole &= findings.is_empty();
        all.findings.extend(findings);
    }
    let is_running = reports.iter().any(|report| report.end.is_none());
    all.paused = is_running && is_job_paused(services);
    let listed: Vec<_> = reports.into_iter().flat_map(|report| report.damaged).take(DAMAGED_LISTED_MAX).collect();
    all.damaged_objects = damaged_objects(services, listed).await;
    all.damaged_objects_truncated |= all.damaged_object_count > all.damaged_objects.len() as u64;
    Ok(all)
}

fn is_job_paused(services: &Services) -> bool {
    services.first.store.jobs().statuses().iter().any(|job| job.name == JOB_NAME && job.state == JobState::Paused)
}

/// An audit that lacks a catalog database cannot show that the data is intact. If it is done, it counts as failed.
fn mark_incomplete(audit: &mut api::Audit, reason: String) {
    if audit.state == AuditState::Done {
        audit.state = AuditState::Failed;
        audit.reason = Some(reason);
    }
    audit.whole = false;
    if let Some(bucket) = &mut audit.bucket {
        bucket.intact = false;
    }
}

/// Adds the names of the tenants, and sorts the versions.
async fn damaged_objects(services: &Services, listed: Vec<DamagedVersion>) -> Vec<api::DamagedObject> {
    let tenants = TenantNames::read(&services.first.store, listed.iter().map(|damaged| TenantId(damaged.tenant)));
    // The report must stay readable while the catalog is unavailable.
    let tenants = match tokio::time::timeout(NAMES_TIMEOUT, tenants).await {
        Ok(Ok(names)) => names,
        _ => TenantNames::default(),
    };
    let mut objects = Vec::new();
    for damaged in listed {
        objects.push(api::DamagedObject {
            tenant: tenants.known(TenantId(damaged.tenant)),
            bucket: damaged.bucket,
            trash_id: damaged.trash_id,
            key: damaged.key,
            version_id: damaged.version_id,
            problem: damaged.problem,
        });
    }
    objects.sort();
    objects
}

/// Adds the report of an additional database. The combined audit is done only when every database's audit is done.
fn merge(all: &mut api::Audit, additional: api::Audit) {
    let ended_without_failure = matches!(all.state, AuditState::Done | AuditState::Stopped);
    if additional.state == AuditState::Failed || (ended_without_failure && additional.state != AuditState::Done) {
        all.state = additional.state;
        all.reason = additional.reason;
    }
    all.seconds = all.seconds.max(additional.seconds);
    all.whole &= additional.whole;
    if let Some(bucket) = &mut all.bucket {
        bucket.intact &= additional.bucket.is_some_and(|other| other.intact);
    }
    let one = all.contents;
    let other = additional.contents;
    all.contents = api::AuditedContents {
        verified: one.verified + other.verified,
        wrong: one.wrong + other.wrong,
        unchecked: api::UncheckedVersions {
            customer_key: one.unchecked.customer_key + other.unchecked.customer_key,
            key_unavailable: one.unchecked.key_unavailable + other.unchecked.key_unavailable,
            no_digest: one.unchecked.no_digest + other.unchecked.no_digest,
            unreadable: one.unchecked.unreadable + other.unchecked.unreadable,
        },
        replaced_copies: one.replaced_copies + other.replaced_copies,
        differing_chunks: one.differing_chunks + other.differing_chunks,
    };
    all.objects.buckets += additional.objects.buckets;
    all.objects.versions += additional.objects.versions;
    all.objects.bytes += additional.objects.bytes;
    all.objects.broken += additional.objects.broken;
    all.damaged_object_count += additional.damaged_object_count;
    all.damaged_objects_truncated |= additional.damaged_objects_truncated;
    all.awaits_review |= additional.awaits_review;
    all.chunks += additional.chunks;
    all.chunks_without_copy += additional.chunks_without_copy;
    all.findings.extend(additional.findings);
    for (zone, other) in all.zones.iter_mut().zip(additional.zones) {
        zone.good += other.good;
        zone.good_bytes += other.good_bytes;
        zone.absent += other.absent;
        zone.damaged += other.damaged;
        zone.replaced += other.replaced;
        zone.unread += other.unread;
        zone.listed = zone.listed.zip(other.listed).map(|(one, other)| one + other);
        zone.listed_bytes += other.listed_bytes;
        zone.waiting += other.waiting;
        zone.waiting_bytes += other.waiting_bytes;
        zone.left_over += other.left_over;
        zone.left_over_bytes += other.left_over_bytes;
    }
}

pub async fn stop(admin: &Admin, services: &Services) -> ApiResult<api::Audit> {
    try_join_all(services.databases().map(|database| database.audits.stop())).await?;
    get(admin, services).await
}

fn contents(found: &ContentFindings) -> api::AuditedContents {
    api::AuditedContents {
        verified: found.verified,
        wrong: found.wrong.total(),
        unchecked: api::UncheckedVersions {
            customer_key: found.customer_key,
            key_unavailable: found.key_unavailable,
            no_digest: found.no_digest,
            unreadable: found.unreadable,
        },
        replaced_copies: found.replaced,
        differing_chunks: found.differing,
    }
}

fn report_view(report: &AuditReport, names: &[String]) -> api::Audit {
    let (state, reason) = match &report.end {
        Some(RunEnd::Done) => (AuditState::Done, None),
        Some(RunEnd::Stopped) => (AuditState::Stopped, None),
        Some(RunEnd::Failed(reason)) => (AuditState::Failed, Some(reason.clone())),
        None => match report.step {
            AuditStep::Objects => (AuditState::Objects, None),
            AuditStep::Copies => (AuditState::Copies, None),
            AuditStep::Zones => (AuditState::Zones, None),
            AuditStep::SecondLook => (AuditState::SecondLook, None),
        },
    };
    let zone = |(name, zone): (&String, &ZoneFindings)| api::AuditedZone {
        name: name.clone(),
        good: zone.good,
        good_bytes: zone.good_bytes,
        absent: zone.absent,
        damaged: zone.damaged,
        replaced: zone.replaced,
        unread: zone.unread,
        listed: zone.listed,
        listed_bytes: zone.listed_bytes,
        waiting: zone.waiting,
        waiting_bytes: zone.waiting_bytes,
        left_over: zone.left_over,
        left_over_bytes: zone.left_over_bytes,
    };
    let finding = |Problem { zone, words }: &Problem| match zone.and_then(|zone| names.get(zone.get())) {
        Some(name) => format!("{name}: {words}"),
        None => words.clone(),
    };
    let objects = &report.objects;
    api::Audit {
        state,
        reason,
        started: Some(iso8601(report.started.0)),
        paused: false,
        awaits_review: report.copies.awaits_review,
        seconds: report.took.as_secs(),
        whole: report.is_whole(),
        bucket: report.bucket.clone().map(|AuditedBucket { tenant, name, .. }| api::AuditedBucket {
            tenant,
            name,
            intact: report.is_intact(),
        }),
        contents: contents(&report.contents),
        objects: api::AuditedObjects {
            buckets: objects.buckets,
            versions: objects.versions,
            bytes: objects.bytes,
            broken: objects.broken,
        },
        chunks: report.copies.chunks,
        chunks_without_copy: report.copies.without_copy,
        zones: names.iter().zip(&report.copies.zones).map(zone).collect(),
        findings: report.wrong.iter().map(finding).collect(),
        damaged_object_count: objects.damaged,
        damaged_objects: Vec::new(),
        damaged_objects_truncated: report.is_truncated,
        unavailable_databases: Vec::new(),
    }
}
