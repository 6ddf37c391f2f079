//! `cairn status`: whether the data is safe, how full and how busy the store is, and what needs attention.

mod attention;

use std::process::ExitCode;
use std::time::Duration;

use cairn_admin_api::{
    Backup, BackupState, DataState, Failure, FailureCode, Placement, PromotionGateState, StoreStatus, TraceCounts, TracePage,
    TraceQuery, TraceTotal, TraceTotalKind, UpgradeStatus, Usage, UsageSummary, Zone, ZonePhase, describe_outage, endpoints,
};
use serde::Serialize;
use tokio::time::Instant;

use crate::output::Output;
use crate::progress::Progress;
use crate::render::facts::Facts;
use crate::render::{bytes, count, verdict};
use crate::{Client, ClientResult};

/// The timeout for each part of the report. A part that takes longer is reported as unknown, because administrators need the
/// status most while the catalog does not respond.
const PART_TIMEOUT: Duration = Duration::from_secs(8);
/// How long the client waits between the two trace queries of a second sample. The gateway pauses too, so the sample
/// counts the requests of one or two seconds.
const SAMPLE: Duration = Duration::from_millis(500);
/// The most findings on the screen. The JSON has all.
const FINDINGS_MAX: usize = 10;

/// The output of the command. A field is `None` if its value is unknown.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct StatusReport {
    #[serde(flatten)]
    status: StoreStatus,
    /// The store is fully replicated, and nothing is known that would keep it from surviving the loss of a zone.
    safe: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    placement: Option<Placement>,
    usage: Option<Usage>,
    traffic: Option<Traffic>,
    upgrade: Option<UpgradeStatus>,
    /// The running or most recent backup.
    backup: Option<Backup>,
    attention: Vec<String>,
}

/// The requests that ended during the sample.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Traffic {
    sample_ms: u64,
    gateways: Vec<String>,
    #[serde(flatten)]
    counts: TraceCounts,
    #[serde(skip)]
    totals: Vec<TraceTotal>,
    warnings: Vec<String>,
}

async fn in_time<T>(part: impl Future<Output = ClientResult<T>>) -> ClientResult<T> {
    let late = |_| Err(Failure::new(FailureCode::Unavailable, format!("no result within {} s", PART_TIMEOUT.as_secs())));
    tokio::time::timeout(PART_TIMEOUT, Box::pin(part)).await.unwrap_or_else(late)
}

/// Runs `cairn status --ready`, which queries neither the catalog nor the zones.
pub async fn check_ready(client: &Client, output: Output) -> ClientResult<ExitCode> {
    let readiness = in_time(client.call(endpoints::GetReadiness())).await?;
    output.result(&readiness, || format!("{}\n", readiness.message))?;
    Ok(if readiness.ready { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Runs the command.
pub async fn run(client: &Client, output: Output) -> ClientResult<ExitCode> {
    // Only a failure of `GetZones` ends the command. Any other part that fails is reported as unknown.
    let checks = async {
        Ok(tokio::join!(
            in_time(client.call(endpoints::GetWeakPoints())),
            in_time(client.call(endpoints::GetUsageSummary())),
            in_time(sample(client)),
            in_time(client.call(endpoints::GetUpgrade())),
            Box::pin(attention::of_services(client)),
            in_time(client.call(endpoints::GetWarnings())),
            in_time(latest_backup(client)),
        ))
    };
    let both = async { tokio::try_join!(client.call(endpoints::GetZones()), Box::pin(checks)) };
    let (status, checks) = Progress::during(output, "Checking the store, and sampling its traffic.", Box::pin(both)).await?;
    let (weak_points, usage, traffic, upgrade, (of_services, undo), warnings, backup) = checks;
    let reasons = status.weak_points(weak_points.as_ref().ok().map(|found| found.reasons.clone()));
    let has_weak_points = reasons.as_ref().map(|reasons| !reasons.is_empty());
    let placement = weak_points.as_ref().ok().and_then(|found| found.placement.clone());
    let has_unknown_places = placement.as_ref().is_some_and(|placement| !placement.unknown.is_empty());
    let is_catalog_silent = usage.as_ref().is_err_and(|failure| failure.code == FailureCode::Unavailable);
    let mut attention = attention::of_zones(&status);
    attention.extend(reasons.into_iter().flatten());
    attention.extend(attention::of("the disks and the standbys", weak_points, |_| None));
    attention.extend(of_services);
    let backup_warning = |latest: &Option<Backup>| super::backup::warning(latest.as_ref()?);
    attention.extend(attention::of("the backup", backup.as_ref().map_err(Clone::clone), backup_warning));
    let is_backing_up = matches!(&backup, Ok(Some(latest)) if latest.state == BackupState::Running);
    let is_full = status.zones.iter().any(|zone| zone.is_full);
    attention.extend(undo.iter().flat_map(|job| attention::of_undo(&job.counts, job.state, is_full)));
    if is_backing_up && is_full {
        attention.push("The space of deleted objects waits for the running backup; `cairn backup stop` frees it.".to_owned());
    }
    let of_overload = |traffic: &Traffic| attention::of_overload(traffic.counts, &traffic.totals);
    attention.extend(attention::of("the load", traffic.as_ref().map_err(Clone::clone), of_overload));
    // A pending upgrade has its own line in the report. Only a failure to read its state is a finding.
    attention.extend(attention::of("the upgrade", upgrade.as_ref().map_err(Clone::clone), |_| None));
    attention.extend(attention::of("the buckets' quotas", usage.as_ref().map_err(Clone::clone), attention::of_quotas));
    attention.extend(attention::of("the logs and the tenants' quotas", warnings, |found| found.warnings));

    let mut facts = Facts::default();
    facts
        .add("Data", safety(&status, has_weak_points, has_unknown_places))
        .add("Writes", writes(&status, is_catalog_silent))
        .add("Zones", crate::render::table(&status.zones.iter().map(zone).collect::<Vec<_>>()));
    facts.optional("Catalog", describe_outage(&status.unavailable_databases).map(|outage| outage + "; the sizes may be higher"));
    facts.optional("Placement", placement.as_ref().map(places)).add("Failover", failover(&status));
    if let Some(pace) = crate::render::repair_pace(&status.repair) {
        facts.add("Repair", pace);
    }
    let report = StatusReport {
        safe: status.is_healthy() && status.repair.wrong_versions == 0 && has_weak_points == Some(false),
        usage: facts.fetched("Stored", usage, stored).map(|found| found.usage),
        traffic: facts.fetched("Traffic", traffic, Traffic::text),
        upgrade: facts.fetched("Upgrade", upgrade, pending_upgrade),
        backup: facts.fetched("Backup", backup, |latest| super::backup::summary(latest.as_ref())).flatten(),
        status,
        placement,
        attention: attention.iter().map(|finding| cairn_config::command::complete(finding)).collect(),
    };
    output.result(&report, || format!("{}\n{}", facts.text(), findings(&report.attention)))?;
    Ok(exit_status(&report.status, report.backup.as_ref()))
}

async fn latest_backup(client: &Client) -> ClientResult<Option<Backup>> {
    match client.call(endpoints::GetBackup()).await {
        Err(failure) if failure.code == FailureCode::NotFound => Ok(None),
        response => response.map(Some),
    }
}

fn exit_status(status: &StoreStatus, backup: Option<&Backup>) -> ExitCode {
    // Without a schedule, the last backup may be meant to be the only one.
    let has_failed_backup = backup.is_some_and(|backup| {
        matches!(backup.state, BackupState::Failed | BackupState::NeedsKey) || (backup.old && backup.schedule.is_some())
    });
    let has_damaged_data = status.data_state() == DataState::Unreadable || status.repair.wrong_versions > 0;
    if !status.ready || has_damaged_data {
        ExitCode::FAILURE
    } else if status.is_healthy() && !has_failed_backup {
        ExitCode::SUCCESS
    } else {
        ExitCode::from(3)
    }
}

fn safety(status: &StoreStatus, has_weak_points: Option<bool>, has_unknown_places: bool) -> String {
    let state = status.data_state();
    let summary = if state != DataState::Unreadable && status.repair.wrong_versions > 0 {
        "some objects have WRONG BYTES"
    } else if state != DataState::Healthy {
        verdict::state(state)
    } else if status.is_fully_replicated() {
        match has_weak_points {
            Some(false) if has_unknown_places => {
                "intact; it survives the loss of any one zone, but zones or servers may share a datacentre"
            }
            Some(false) => "safe: it survives the loss of any one zone",
            Some(true) => "intact, but one failure could lose it or stop the store",
            None => "intact; whether it survives the loss of a zone is unknown",
        }
    } else {
        "readable, but the store is not healthy"
    };
    let details = status.verdict.iter().flat_map(verdict::sentences);
    std::iter::once(summary.to_owned()).chain(details).collect::<Vec<_>>().join("\n")
}

/// Says whether the store accepts writes. A gateway reports itself as ready even while it waits for its catalog, so the result is
/// unknown if the catalog has not responded.
fn writes(status: &StoreStatus, is_catalog_silent: bool) -> String {
    match &status.reason {
        Some(reason) => format!("REJECTED: {reason}"),
        None if is_catalog_silent => "unknown: the catalog has not responded in time".to_owned(),
        None => format!("accepted{}", crate::render::except_unavailable(status)),
    }
}

/// Summarizes the placement. It does not name the zones or servers that share a datacentre or a host, because the findings do.
fn places(placement: &Placement) -> String {
    let summary = if placement.shared().next().is_some() {
        "parts SHARE a datacentre or a host"
    } else if placement.unknown.is_empty() {
        "no zones or PostgreSQL servers share a datacentre"
    } else {
        "unknown; see docs/operations/placement.md"
    };
    std::iter::once(summary).chain(placement.unknown.iter().map(String::as_str)).collect::<Vec<_>>().join("\n")
}

/// A line for each PostgreSQL database.
fn failover(status: &StoreStatus) -> String {
    let lines = status.promotion_gates.iter().enumerate().map(|(number, gate)| {
        let prefix = if status.promotion_gates.len() > 1 { format!("database {number}: ") } else { String::new() };
        match gate.state {
            _ if gate.lacks_record() => format!("{prefix}BLOCKED: the promotion gate has no record"),
            _ if gate.blocked.is_some() => format!("{prefix}BLOCKED: no server can be approved"),
            PromotionGateState::Protected => format!("{prefix}protected by the promotion gate"),
            PromotionGateState::Unprotected => format!("{prefix}NOT PROTECTED by the promotion gate"),
            PromotionGateState::Unavailable => {
                format!("{prefix}external, with no promotion gate ({})", gate.reason.as_deref().unwrap_or_default())
            }
            PromotionGateState::Unknown => format!("{prefix}unknown"),
        }
    });
    lines.collect::<Vec<_>>().join("\n")
}

/// The share of a zone's space that its chunks take.
fn percent_full(zone: &Zone) -> Option<u64> {
    let chunks = zone.chunks?;
    chunks.bytes.saturating_mul(100).checked_div(chunks.bytes.saturating_add(chunks.free_bytes?))
}

fn zone(zone: &Zone) -> Vec<String> {
    let state = match zone {
        _ if zone.is_healthy() => "healthy",
        Zone { is_read_only: true, .. } => "READ-ONLY",
        Zone { opening: Some(_), phase: ZonePhase::Voting, .. } | Zone { phase: ZonePhase::Opening, .. } => "opening",
        Zone { rebuild: Some(_), .. } | Zone { phase: ZonePhase::Rebuilding { .. }, .. } => "rebuilding",
        Zone { is_full: true, .. } => "FULL",
        _ if zone.phase.is_online() => "UNHEALTHY",
        _ => "NOT SERVING",
    };
    let space = match zone.chunks {
        Some(chunks) => {
            let free = match (chunks.free_bytes, percent_full(zone)) {
                (Some(free), Some(percent)) => format!("{} free ({percent}% full)", bytes(free)),
                _ => "free space unknown".to_owned(),
            };
            format!("{} used, {free}", bytes(chunks.bytes))
        }
        None => "space unknown".to_owned(),
    };
    vec![zone.name.clone(), state.to_owned(), space]
}

fn stored(summary: &UsageSummary) -> String {
    let at_least = if summary.unknown_buckets > 0 || !summary.unavailable_databases.is_empty() { "at least " } else { "" };
    let objects = count(summary.usage.objects, "object", "objects");
    let buckets = count(summary.buckets, "bucket", "buckets");
    let mut parts = vec![format!("{at_least}{} in {objects} and {buckets}", bytes(summary.usage.total_bytes))];
    if let Some(bucket) = &summary.largest {
        parts.push(format!("most in {} ({})", attention::name(&bucket.tenant, &bucket.name), bytes(bucket.total_bytes)));
    }
    let trash = summary.trash_bytes;
    if trash > 0 {
        parts.push(format!("{} more in the trash", bytes(trash)));
    }
    parts.join("; ")
}

/// Counts the requests of all gateways with a short trace.
async fn sample(client: &Client) -> ClientResult<Traffic> {
    let query = TraceQuery { summary: true, ..TraceQuery::default() };
    let page = client.call(endpoints::TraceRequests(TraceQuery { last: true, ..query.clone() })).await?;
    if let Some(sample_ms) = page.sample_ms {
        return Ok(Traffic::of(page, sample_ms));
    }
    // A gateway joined the trace too late for an estimate. One query now starts a trace, and another reports.
    let cursor = Some(client.call(endpoints::TraceRequests(query.clone())).await?.cursor);
    let started = Instant::now();
    tokio::time::sleep(SAMPLE).await;
    let page = client.call(endpoints::TraceRequests(TraceQuery { cursor, last: true, ..query })).await?;
    Ok(Traffic::of(page, started.elapsed().as_millis() as u64))
}

impl Traffic {
    fn of(page: TracePage, sample_ms: u64) -> Self {
        let mut counts = TraceCounts::default();
        for total in page.totals.iter().filter(|total| total.kind == TraceTotalKind::All) {
            counts += total.counts;
        }
        Self { sample_ms, gateways: page.gateways, counts, totals: page.totals, warnings: page.warnings }
    }

    fn text(&self) -> String {
        let rate = |total: u64| total.saturating_mul(1000).div_ceil(self.sample_ms.max(1));
        let TraceCounts { requests, errors, received_bytes, sent_bytes, .. } = self.counts;
        format!(
            "{}, {}, {}/s in, {}/s out (a sample of {:.1} s on {})\n{}",
            count(rate(requests), "request/s", "requests/s"),
            count(rate(errors), "error/s", "errors/s"),
            bytes(rate(received_bytes)),
            bytes(rate(sent_bytes)),
            Duration::from_millis(self.sample_ms).as_secs_f64(),
            count(self.gateways.len() as u64, "gateway", "gateways"),
            self.warnings.join("\n")
        )
    }
}

fn pending_upgrade(status: &UpgradeStatus) -> String {
    let UpgradeStatus { format, latest_format, .. } = status;
    if let Some(outage) = describe_outage(&status.unavailable_databases) {
        format!("unknown, because {outage}")
    } else if status.finalized {
        format!("none pending (store format {format})")
    } else {
        format!(
            "PENDING from store format {format} to {latest_format}. Ended keys can return until then; see `cairn admin upgrade status`"
        )
    }
}

fn findings(all: &[String]) -> String {
    let mut lines = vec![if all.is_empty() { "Nothing needs attention." } else { "Needs attention:" }.to_owned()];
    let indented = |text: &String| text.lines().map(|line| line.replace(char::is_control, " ")).collect::<Vec<_>>().join("\n  ");
    lines.extend(all.iter().take(FINDINGS_MAX).map(|finding| format!("- {}", indented(finding))));
    if all.len() > FINDINGS_MAX {
        lines.push(format!("--json lists {} more.", all.len() - FINDINGS_MAX));
    }
    lines.join("\n") + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::render::tests::{status, voting};

    #[test]
    fn overload_names_the_tenant_with_the_most_rejections_on_all_gateways() {
        let counts = |slowed_down| TraceCounts { requests: 90, errors: 80, slowed_down, ..TraceCounts::default() };
        let of_tenant = |(tenant, slowed_down): (&str, u64)| TraceTotal {
            kind: TraceTotalKind::Tenant,
            tenant: Some(tenant.to_owned()),
            name: String::new(),
            counts: counts(slowed_down),
        };
        let totals = [("noisy", 20), ("other", 30), ("noisy", 20)].map(of_tenant);
        let finding = attention::of_overload(counts(70), &totals).unwrap();
        assert!(finding.starts_with("70 requests") && finding.contains("The tenant noisy sent 40 of them."), "{finding}");
        assert_eq!(attention::of_overload(counts(0), &[of_tenant(("other", 0))]), None, "other errors are the clients' own");
    }

    #[test]
    fn quotas_that_could_not_be_checked_are_reported() {
        let mut summary = UsageSummary::default();
        for (name, objects) in [("roomy", 84), ("tight", 85), ("full", 100)] {
            let quota = cairn_admin_api::Quota { objects: Some(100), bytes: None };
            summary.add("acme", name, Usage { objects, ..Usage::default() }, quota);
        }
        summary.add_unknown(2);
        let findings = attention::of_quotas(&summary);
        let expected = ["The quotas of 2 buckets were not checked", "The bucket full of", "The bucket tight of"];
        assert!(
            findings.len() == 3 && findings.iter().zip(expected).all(|(text, start)| text.starts_with(start)),
            "{findings:?}"
        );
        assert_eq!(stored(&summary), "at least 0 B in 269 objects and 5 buckets");
    }

    #[test]
    fn each_database_has_its_own_gate() {
        let mut store = status(["geneva", "gland", "lucerne"].map(|name| voting(name, 1, 1)).into());
        assert_eq!(failover(&store), "", "embedded mode has no failover");
        let gates = r#"[{"state": "protected"}, {"state": "unavailable", "reason": "no witness"}]"#;
        store.promotion_gates = serde_json::from_str(gates).unwrap();
        let expected = "database 0: protected by the promotion gate\ndatabase 1: external, with no promotion gate (no witness)";
        assert_eq!(failover(&store), expected);
        assert!(attention::of_zones(&store).is_empty());
        (store.promotion_gates[0].blocked, store.promotion_gates[0].waits_for) = (Some("why".to_owned()), vec!["a".to_owned()]);
        let findings = attention::of_zones(&store);
        assert!(findings[0].contains("waits for a.") && findings[0].contains("catalog promote --database 0`"), "{findings:?}");
    }

    #[test]
    fn kept_versions_need_attention_only_if_they_give_way() {
        use cairn_admin_api::JobState::{Idle, Paused};
        let counts = |shortened| {
            std::collections::BTreeMap::from([("kept_bytes".to_owned(), 5), ("buckets_shortened".to_owned(), shortened)])
        };
        assert!(attention::of_undo(&counts(0), Idle, false).is_empty());
        assert!(attention::of_undo(&counts(2), Idle, false)[0].contains("shortened in 2 buckets"));
        assert!(attention::of_undo(&counts(0), Idle, true)[0].contains("are giving way"));
        assert!(attention::of_undo(&counts(0), Paused, true)[0].contains("job resume undo"));
    }

    #[test]
    fn writes_are_called_accepted_only_if_the_catalog_responds() {
        let store = status(["geneva", "gland", "lucerne"].map(|name| voting(name, 1, 1)).into());
        assert_eq!(writes(&store, false), "accepted");
        assert!(writes(&store, true).starts_with("unknown"));
    }

    #[test]
    fn data_is_called_safe_only_if_that_is_known() {
        let mut store = status(["geneva", "gland", "lucerne"].map(|name| voting(name, 1, 1)).into());
        assert_eq!(
            [Some(false), Some(true), None].map(|is_weak| safety(&store, is_weak, false).contains("safe")),
            [true, false, false]
        );
        assert!(!safety(&store, Some(false), true).contains("safe"));
        store.zones[1].takes_writes = false;
        assert!(!safety(&store, Some(false), false).contains("safe"));
        assert!(attention::of_zones(&store)[0].starts_with("Zone gland is slow or failing"));
    }
}
