//! Checks for *weak points*: conditions that would keep the store from surviving the loss of a zone, even while all zones are
//! healthy. The console repeats those checks. This file also has the findings about data health, catalog copies and backups.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use cairn_admin_api::{CORRUPT_CATALOG_NOTICE, CatalogStatus, DataState, Placement, StoreStatus, WeakPoints};
use cairn_admin_server::WeakPointCheck;
use cairn_catalog::embedded::log::copies::CORRUPT_MARKER;
use cairn_catalog::embedded::log::outline::any_write;
use cairn_catalog::embedded::log::replicated::ZoneLocation;
use cairn_catalog::embedded::log::zone_log::{OpenError, ZoneLog};
use cairn_catalog::postgres::{PostgresSettings, Replication};
use cairn_disk::Environment;
use cairn_disk::zone_directory::{self, Inspection, ZoneState};
use futures::future::OptionFuture;

use super::checks;
use super::finding::{Finding, Level};
use crate::foundation::Foundation;
use crate::placement::{GATEWAY_TIMEOUT, PlacementCheck};

/// The alert `CairnCatalogBackup` has the same limit.
const BACKUP_AGE_SECONDS_MAX: u64 = 15 * 60;

/// Builds the check for weak points that the admin server runs. It looks for a shared disk in embedded mode, and for waived
/// replication and shared datacentres in clustered mode. `places` is the check of a clustered store's placement.
pub fn weak_points(environment: &Environment, foundation: &Foundation, places: Option<Arc<PlacementCheck>>) -> WeakPointCheck {
    if let Foundation::Directories(locations, _) = foundation {
        let environment = environment.clone();
        let locations = locations.clone();
        return Box::new(move || {
            let environment = environment.clone();
            let locations = locations.clone();
            Box::pin(async move {
                WeakPoints { reasons: reasons(&[checks::same_disk(&environment, &locations).await]), placement: None }
            })
        });
    }
    let waivers: Vec<String> = foundation.catalog_settings().iter().enumerate().filter_map(waiver).collect();
    Box::new(move || {
        let mut all_reasons = waivers.clone();
        let places = places.clone();
        Box::pin(async move {
            let found = OptionFuture::from(places.as_ref().map(|places| places.run(GATEWAY_TIMEOUT))).await;
            all_reasons.extend(reasons(&found.as_ref().map_or_default(placement)));
            WeakPoints { reasons: all_reasons, placement: found }
        })
    })
}

fn reasons(findings: &[Finding]) -> Vec<String> {
    let failed = findings.iter().filter(|finding| finding.level != Level::Good);
    failed.map(|finding| [&finding.found, finding.means, finding.remedy].join(" ")).collect()
}

/// Warns of zones or PostgreSQL servers that share a datacentre. An unknown location is only a note, because some deployments
/// can never show Cairn where their servers are.
pub(super) fn placement(found: &Placement) -> Vec<Finding> {
    const CHECK: &str = "placement";
    let shared = found.shared().map(|text| {
        let remedy = "For production data, give each its own datacentre (docs/operations/placement.md).";
        Finding::warning(CHECK, text, "One failure there stops the store, and can lose data.", remedy)
    });
    let unknown = found.unknown.iter().map(|text| {
        let remedy = "Check the placement yourself, or let Cairn see it (docs/operations/placement.md).";
        Finding::note(CHECK, text, "Cairn cannot tell whether the store survives the loss of a datacentre.", remedy)
    });
    let mut findings: Vec<Finding> = shared.chain(unknown).collect();
    if findings.is_empty() {
        findings.push(Finding::good(CHECK, "No zones or PostgreSQL servers share a datacentre."));
    }
    findings
}

/// The verdict on the stored data (B16).
pub(super) fn data(status: &StoreStatus) -> Finding {
    let figures = status.verdict.as_ref().map_or_default(cairn_admin_client::verdict_sentences);
    let found = |summary: &str| {
        let mut sentences = vec![summary.to_owned()];
        sentences.extend_from_slice(&figures);
        sentences.join(" ")
    };
    let wait = "Do not take a zone offline until `cairn admin zone wait` succeeds.";
    match status.data_state() {
        state if state != DataState::Unreadable && status.repair.wrong_versions > 0 => Finding::problem(
            "repair",
            format!("An audit has found wrong bytes in {} object versions.", status.repair.wrong_versions),
            "Reads of those versions may return the bytes of other objects.",
            "Replace the versions that `cairn admin data-audit status` names, and run the audit again.",
        ),
        DataState::Healthy => Finding::good("repair", found("Nothing needs repair.")),
        DataState::Unreadable if status.repair.chunks_without_copy == 0 => Finding::problem(
            "repair",
            found("The catalog is corrupt."),
            "Requests that need those rows fail.",
            "Bring back any zone that is offline, or restore a backup. Do not delete any zone's files.",
        ),
        DataState::Unreadable => Finding::problem(
            "repair",
            found(&format!("{} chunks have no intact copy in any online zone.", status.repair.chunks_without_copy)),
            "Reads of the objects that contain them fail. `cairn admin loss list` names those objects.",
            "Bring back any zone, server or disk that is offline, or restore the objects. Do not delete any zone's files.",
        ),
        DataState::Unknown => {
            Finding::warning("repair", found("The state of the data is not known yet."), "Some data may be unreadable.", wait)
        }
        DataState::Degraded | DataState::AtRisk => Finding::warning(
            "repair",
            found("Some data is under-replicated."),
            "Until repair has finished, losing a zone may lose data.",
            wait,
        ),
    }
}

/// The corruption that an earlier gateway has found in the catalogs of a stopped store (L11).
pub(super) async fn corrupt_catalogs(environment: &Environment, locations: &[ZoneLocation]) -> Vec<Finding> {
    let mut findings = Vec::new();
    for ZoneLocation { name, path } in locations {
        let Ok(Inspection::Identity(identity)) = zone_directory::inspect(&*environment.disk, path).await else { continue };
        let marker = path.join(format!("checkpoint-{}", identity.catalog)).join(CORRUPT_MARKER);
        if environment.disk.metadata(&marker).await.is_ok() {
            findings.push(Finding::warning(
                "catalogCopy",
                format!("Zone {name}: {CORRUPT_CATALOG_NOTICE}."),
                "Another zone may hold the last copy of some metadata or small objects.",
                "Start Cairn with all three zones, and run `cairn admin zone wait`.",
            ));
        }
    }
    findings
}

/// Verifies the logs of a stopped store as a start does. A zone whose log is corrupt or missing cannot vote (L5).
pub(super) async fn corrupt_logs(environment: &Environment, locations: &[ZoneLocation]) -> Option<Finding> {
    let disk = &*environment.disk;
    let progress = AtomicU64::new(0);
    let mut reasons = Vec::new();
    for ZoneLocation { name, path } in locations {
        let Ok(Inspection::Identity(identity)) = zone_directory::inspect(disk, path).await else { continue };
        if identity.state != ZoneState::Formed {
            continue;
        }
        let log = path.join(format!("log-{}", identity.catalog));
        // Other errors are ignored here, because `zone_files::check` reports the files that cannot be opened.
        if let Err(error @ (OpenError::Corruption(_) | OpenError::Missing)) =
            ZoneLog::scan(disk, log, identity.store, any_write, &progress).await
        {
            reasons.push(format!("Zone {name} cannot vote: {error}."));
        }
    }
    match reasons.len() {
        0 => None,
        1 => Some(Finding::warning(
            "catalogLog",
            reasons.join(" "),
            "Cairn starts only with both other zones, and rebuilds this one from them.",
            "Check its disk. Start Cairn with all three zones, and run `cairn admin zone wait`.",
        )),
        _ => Some(Finding::problem(
            "catalogLog",
            reasons.join(" "),
            "`cairn serve` does not start without two zones that can vote.",
            "Do not empty any zone. Restore a backup to new directories (docs/operations/backup-and-restore.md).",
        )),
    }
}

/// Starts a finding about one database of a sharded catalog.
fn prefix(first: &CatalogStatus, number: usize) -> String {
    if first.further.is_empty() { String::new() } else { format!("Catalog database {number}: ") }
}

/// The additional databases whose buckets do not accept writes.
pub(super) fn additional_databases(status: &StoreStatus) -> impl Iterator<Item = Finding> {
    status.notices.iter().map(|notice| {
        let found = format!("The gateway reports a problem with {notice}.");
        Finding::problem("service", found, "Requests for those buckets fail.", "Run `cairn admin catalog status`.")
    })
}

/// What the restore of a database has done to the names of buckets.
pub(super) fn bucket_names(first: &CatalogStatus) -> impl Iterator<Item = Finding> {
    first.name_findings().into_iter().map(|found| {
        Finding::problem(
            "bucketNames",
            found,
            "Clients cannot use some buckets.",
            "See docs/operations/runbooks.md#cairnunreachablebuckets.",
        )
    })
}

/// Whether a recent state of each PostgreSQL database can be restored.
pub(super) fn catalog_backups(first: &CatalogStatus) -> impl Iterator<Item = Finding> {
    let databases = std::iter::once(first).chain(&first.further).enumerate();
    databases.filter(|(_, database)| database.primary.is_some()).map(move |(number, database)| {
        let prefix = prefix(first, number);
        let found = prefix + &cairn_admin_client::commands::catalog::backup_sentence(database.backup.as_ref());
        match database.backup.as_ref().and_then(|backup| backup.age_seconds) {
            Some(..=BACKUP_AGE_SECONDS_MAX) => Finding::good("catalogBackup", found),
            Some(_) => Finding::warning(
                "catalogBackup",
                found,
                "If all copies of the catalog are lost, everything that was written since then is lost.",
                "Check the repository and the backup tool's log, such as `journalctl -u cairn-backup` on the primary's host.",
            ),
            None => Finding::warning(
                "catalogBackup",
                found,
                "If all copies of the catalog are lost, every object is lost.",
                "Set up a backup, or let your own tool report its backups (docs/operations/clustered-backup.md).",
            ),
        }
    })
}

/// The risks that the backup tools of the PostgreSQL databases report.
pub(super) fn backup_risks(first: &CatalogStatus) -> impl Iterator<Item = Finding> {
    let mut risks = Vec::new();
    for (number, database) in std::iter::once(first).chain(&first.further).enumerate() {
        let found = database.backup.iter().flat_map(cairn_admin_client::commands::catalog::backup_risks);
        risks.extend(found.map(|risk| prefix(first, number) + &risk));
    }
    risks.into_iter().map(|risk| {
        Finding::warning(
            "catalogBackupRisk",
            risk,
            "This can cause or prolong an outage.",
            "See docs/operations/clustered-backup.md#check-the-backup.",
        )
    })
}

/// The problems with a zone's SeaweedFS volumes, catalog or master key shares, if it has any.
pub(super) fn notices(zone: &cairn_admin_api::Zone) -> Option<Finding> {
    if zone.notices.is_empty() {
        return None;
    }
    let report = if zone.missing_volumes.is_empty() { Finding::warning } else { Finding::problem };
    let found = format!("Zone {}: {}.", zone.name, zone.notices.join("; "));
    let remedy = "Do not take another zone offline until `cairn admin zone wait` succeeds.";
    Some(report("zoneState", found, "The loss of another zone may lose data.", remedy))
}

/// Whether erasure-coded data survives the loss of a zone and one more disk.
pub(super) fn erasure_coding(coding: &cairn_admin_api::ErasureCoding) -> Finding {
    let found = cairn_admin_client::commands::storage_class::protection(coding);
    if coding.shared_disk_bytes == 0 && (coding.outdated || coding.unscanned_bytes > 0) {
        let means = "Erasure-coded data may not survive the loss of a zone and one more disk.";
        return Finding::warning("erasureCoding", found, means, "Check `cairn admin storage-class list` after the next scan.");
    }
    if coding.shared_disk_bytes == 0 {
        return Finding::good("erasureCoding", found);
    }
    let remedy = "Give each zone three volume servers with free space, and Cairn spreads the shards. Or replicate the class with \
                  `cairn admin storage-class set CLASS --layout LAYOUT`.";
    let report = if coding.unaccepted_bytes > 0 { Finding::problem } else { Finding::warning };
    report("erasureCoding", found, "While a zone is lost, one more failed disk loses data.", remedy)
}

/// The servers that a catalog database lacks, as the running gateway counts them.
pub(super) fn quorums(status: &StoreStatus) -> impl Iterator<Item = Finding> {
    status.quorum_findings().into_iter().map(|found| {
        let remedy = "Stop a zone only if `cairn admin zone can-stop ZONE` permits it.";
        Finding::warning("catalogServers", found, "The loss of a datacentre may stop the store.", remedy)
    })
}

fn waiver((number, settings): (usize, &PostgresSettings)) -> Option<String> {
    let name = if number == 0 { "The catalog database".to_owned() } else { format!("Catalog database {number}") };
    let is_waived = settings.replication == Replication::Waived;
    is_waived.then(|| format!("{name} runs with replication waived. Losing its server loses the store."))
}
