//! Checks whether CloudNativePG can replace a lost primary, and can do so without losing writes (ADR 65).

use cairn_catalog::postgres::{CloudNativePgState, PostgresSettings};
use cairn_types::failover::{CLOUDNATIVEPG_MIN, ManagerReport};

use super::finding::Finding;

/// Returns no findings for another cluster manager.
pub async fn all(settings: &PostgresSettings) -> Vec<Finding> {
    let Some(witness) = &settings.witness else { return Vec::new() };
    witness.cloudnativepg().await.as_ref().map_or_default(findings)
}

fn findings(state: &CloudNativePgState) -> Vec<Finding> {
    let mut findings = vec![version(&state.report), zones(&state.report)];
    if state.report.is_blocked == Some(true) {
        findings.push(Finding::problem(
            "cloudNativePgPlugin",
            "A missing or failing plugin keeps CloudNativePG from reconciling the Cluster.",
            "A lost primary is not replaced, so all writes would fail.",
            "Run `kubectl describe clusters.postgresql.cnpg.io`, and repair the plugin that its phase reason names.",
        ));
    }
    if state.can_restart_receivers == Some(false) {
        findings.push(Finding::warning(
            "cloudNativePgHungNode",
            "The catalog database lacks the function cloudnativepg.restart_wal_receiver.",
            "If the primary's node hangs, a standby can keep waiting for it. Writes then wait until that node returns or is powered off.",
            "Create the function as docs/operations/kubernetes.md#prepare-cloudnativepg describes. That restarts nothing.",
        ));
    }
    if state.can_repair_standbys == Some(false) {
        findings.push(Finding::warning(
            "cloudNativePgStandbys",
            "The catalog database lacks cloudnativepg.request_rewind, or another function that brings back a standby.",
            "If a standby diverges in a failover, requests wait until the lost node returns. A standby may not outlast its slot.",
            "Create the functions as docs/operations/kubernetes.md#prepare-cloudnativepg describes. That restarts nothing.",
        ));
    }
    findings
}

fn version(report: &ManagerReport) -> Finding {
    const CHECK: &str = "cloudNativePgVersion";
    const MEANS: &str = "An older version cannot have the promotion gate, so a failover could lose acknowledged writes.";
    let version = report.version.as_deref().unwrap_or_default();
    match report.is_too_old() {
        Some(false) => Finding::good(CHECK, format!("CloudNativePG {version} is supported.")),
        Some(true) => Finding::problem(
            CHECK,
            format!("CloudNativePG has version {version}, and Cairn needs {CLOUDNATIVEPG_MIN} or later."),
            MEANS,
            "Upgrade CloudNativePG.",
        ),
        None => Finding::warning(
            CHECK,
            "The version of CloudNativePG is unknown. Cairn's operator reports it while early failover is on.",
            MEANS,
            "Read the annotation cnpg.io/operatorVersion of the Cluster's -rw Service.",
        ),
    }
}

fn zones(report: &ManagerReport) -> Finding {
    const CHECK: &str = "cloudNativePgZones";
    const MEANS: &str = "If its last replica is lost with the primary, writes wait until Kubernetes has rescheduled it.";
    const REMEDY: &str = "Run its replicas in two zones, as docs/operations/kubernetes.md#prepare-cloudnativepg describes.";
    match report.is_in_one_zone() {
        Some(false) => Finding::good(CHECK, "CloudNativePG's operator has ready replicas in at least two zones."),
        Some(true) => {
            Finding::warning(CHECK, "CloudNativePG's operator has ready replicas in fewer than two zones.", MEANS, REMEDY)
        }
        None => Finding::warning(CHECK, "The zones of CloudNativePG's operator are unknown.", MEANS, REMEDY),
    }
}

#[cfg(test)]
mod tests {
    use super::super::finding::Level::{Good, Problem, Warning};
    use super::*;

    #[test]
    fn only_what_is_known_to_be_safe_passes() {
        let levels = |state| findings(&state).iter().map(|finding| finding.level).collect::<Vec<_>>();
        let state = |version: &str, zones, is_sound: bool| CloudNativePgState {
            report: ManagerReport { version: Some(version.to_owned()), zones: Some(zones), is_blocked: Some(!is_sound) },
            can_restart_receivers: Some(is_sound),
            can_repair_standbys: Some(is_sound),
        };
        assert_eq!(levels(state("1.31.0", 2, true)), [Good, Good]);
        assert_eq!(levels(state("1.30.3", 1, false)), [Problem, Warning, Problem, Warning, Warning]);
        assert_eq!(levels(CloudNativePgState::default()), [Warning, Warning]);
    }
}
