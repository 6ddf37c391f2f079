//! The overview: whether the data is safe, whether a zone can be lost now, and how long repair will take.

use std::time::Duration;

use cairn_admin_api::{CatalogStatus, DataState, StoreStatus, Zone, endpoints};
use schemars::JsonSchema;
use serde::Serialize;

use super::Administrator;
use crate::reply::Outcome;
use crate::values::{Values, values};

/// The admin API counts under-replicated blobs up to this number.
const COUNTED_MAX: u64 = 1000;
const CATALOG_TIMEOUT: Duration = Duration::from_secs(3);

/// The state of the store, worst first. The template has the sentences.
#[derive(Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
enum Verdict {
    Unwritable,
    Unreadable,
    Wrong,
    Outage,
    Unknown,
    Review,
    Unreachable,
    AtRisk,
    Degraded,
    Repairing,
    Healthy,
}

pub async fn overview(administrator: &Administrator<'_>) -> Outcome<impl Values> {
    let console = &administrator.visit.console;
    let catalog = if_in_time(Box::pin(administrator.call(endpoints::GetCatalog())));
    let weak_points = if_in_time(Box::pin(administrator.call(endpoints::GetWeakPoints())));
    let upgrade = if_in_time(Box::pin(administrator.call(endpoints::GetUpgrade())));
    let root_keys = if_in_time(Box::pin(administrator.call(endpoints::GetRootKeys())));
    let backup = if_in_time(Box::pin(administrator.call(endpoints::GetBackup())));
    let (status, catalog, weak_points, upgrade, root_keys, backup) =
        tokio::join!(administrator.call(endpoints::GetZones()), catalog, weak_points, upgrade, root_keys, backup);
    let status = status?;
    let (weak_points, placement) = weak_points.map(|found| (found.reasons, found.placement)).unzip();
    let weak_points = status.weak_points(weak_points);
    let databases: Vec<_> = catalog.iter().flat_map(|first| std::iter::once(first).chain(&first.further)).cloned().collect();
    let unavailable_zones = status.zones.iter().filter(|zone| !zone.phase.is_online() || zone.chunks.is_none()).count();
    // The page shows a notice only once if all zones report it.
    let mut shared_notices = status.zones.first().map_or_default(|zone| zone.notices.clone());
    shared_notices.retain(|notice| status.zones.iter().all(|zone| zone.notices.contains(notice)));
    let describe = |zone: &Zone| {
        let advice = cairn_admin_client::zone_advice(zone, &status);
        values! { status: zone.clone(), healthy: zone.is_healthy(), advice }
    };
    let figures = status.verdict.and_then(|verdict| verdict.figures);
    let lacking_bytes = figures.map(|figures| figures.degraded.bytes + figures.unreadable.bytes);
    Ok(values! {
        verdict: verdict(&status, &databases), zones: status.zones.iter().map(describe).collect::<Vec<_>>(),
        shared_notices, clustered: administrator.visit.services()?.first.catalog.is_shared(),
        figures: status.verdict.as_ref().map(cairn_admin_client::verdict_sentences),
        root_keys: root_keys.as_ref().map(cairn_admin_client::root_key_warnings),
        backup_warning: backup.as_ref().and_then(cairn_admin_client::backup_warning),
        gate_findings: status.gate_findings(),
        name_findings: catalog.as_ref().map_or_default(CatalogStatus::name_findings),
        outage: cairn_admin_api::describe_outage(&status.unavailable_databases),
        time_notice: cairn_admin_client::catalog_time_notice(&status),
        upgrade, version: env!("CARGO_PKG_VERSION"),
        weak_points, unknown_places: placement.flatten().unwrap_or_default().unknown,
        repairing: status.repair.is_at_work(), counted_max: COUNTED_MAX,
        unavailable_zones, lacking_bytes, traffic: console.traffic.plots(), store: status, databases,
    })
}

/// Returns `None` if the call fails or times out. The page then omits what the catalog cannot provide now.
async fn if_in_time<T>(call: impl Future<Output = Outcome<T>>) -> Option<T> {
    tokio::time::timeout(CATALOG_TIMEOUT, call).await.ok()?.ok()
}

/// Whether the zone is healthy, or needs only repair to become so.
fn is_in_service(zone: &Zone) -> bool {
    Zone { rebuild: None, ..zone.clone() }.is_healthy()
}

/// The data state to show. The page says that data at risk is still readable, which partial figures do not prove (B16). Without
/// the full figures, `AtRisk` therefore becomes `Unknown`.
fn proven_state(verdict: cairn_admin_api::Verdict) -> DataState {
    if verdict.state == DataState::AtRisk && verdict.figures.is_none() { DataState::Unknown } else { verdict.state }
}

fn verdict(status: &StoreStatus, databases: &[CatalogStatus]) -> Verdict {
    let data = status.verdict.map_or_else(|| status.data_state(), proven_state);
    // Each additional database that accepts no writes has one notice. An unavailable one counts as an outage instead.
    let has_unwritable_database = status.notices.len() > status.unavailable_databases.len();
    if !status.ready || has_unwritable_database {
        Verdict::Unwritable
    } else if data == DataState::Unreadable {
        Verdict::Unreadable
    } else if status.repair.wrong_versions > 0 {
        Verdict::Wrong
    } else if !status.unavailable_databases.is_empty() {
        Verdict::Outage
    } else if data == DataState::Unknown || databases.is_empty() || databases.iter().any(|database| database.problem.is_some()) {
        Verdict::Unknown
    } else if databases.iter().any(|database| database.may_lack) {
        Verdict::Review
    } else if databases.iter().any(|database| !database.unreachable_buckets.is_empty()) {
        Verdict::Unreachable
    } else if !status.zones.iter().all(is_in_service) {
        Verdict::Degraded
    } else if data == DataState::AtRisk {
        Verdict::AtRisk
    } else if !status.is_fully_replicated() {
        Verdict::Repairing
    } else {
        Verdict::Healthy
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn b16_partial_figures_do_not_make_the_data_safe() {
        let shown = |state, figures| {
            proven_state(cairn_admin_api::Verdict {
                state,
                figures,
                found: None,
                age_seconds: 0,
                catalog: None,
                master_key: None,
            })
        };
        assert_eq!(shown(DataState::AtRisk, None), DataState::Unknown);
        assert_eq!(shown(DataState::AtRisk, Some(cairn_admin_api::Figures::default())), DataState::AtRisk);
        assert_eq!(shown(DataState::Unreadable, None), DataState::Unreadable);
    }
}
