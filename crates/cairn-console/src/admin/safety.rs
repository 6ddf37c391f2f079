//! The overview: whether the data is safe, whether a zone can be lost now, and how long repair will take.

use std::time::Duration;

use cairn_admin_api::{CatalogStatus, DataState, StoreStatus, Zone, endpoints};
use parking_lot::Mutex;
use schemars::JsonSchema;
use serde::Serialize;

use super::Administrator;
use crate::reply::Outcome;
use crate::values::{Values, values};

/// The admin API counts under-replicated blobs up to this number.
const COUNTED_MAX: u64 = 1000;
const CATALOG_TIMEOUT: Duration = Duration::from_secs(3);
/// After this many seconds without a view of the page, an estimate starts again.
const OBSERVATION_GAP_MAX: u64 = 300;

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
    let online = status.zones.iter().filter(|zone| zone.phase.is_online()).count();
    // The page shows a notice only once if all zones report it.
    let mut shared_notices = status.zones.first().map_or_default(|zone| zone.notices.clone());
    shared_notices.retain(|notice| status.zones.iter().all(|zone| zone.notices.contains(notice)));
    let describe = |zone: &Zone| {
        let advice = cairn_admin_client::zone_advice(zone, &status);
        values! { status: zone.clone(), healthy: zone.is_healthy(), advice }
    };
    // Repair cannot finish while a zone is offline or data is unreadable.
    let can_finish = online == status.zones.len() && status.data_state() != DataState::Unreadable;
    let backlog = if can_finish { backlog(&status) } else { None };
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
        progress: console.repair.observe(backlog, console.now()), traffic: console.traffic.plots(), store: status, databases,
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

/// The work that repair has left. Any gateway can see it, whichever one runs the repair.
#[derive(Debug, Clone, Copy)]
struct Backlog {
    amount: u64,
    /// Whether `amount` is in bytes instead of blobs. When the blobs are too many to count, it is the number of bytes by which
    /// the zones trail the fullest zone.
    is_bytes: bool,
}

fn backlog(status: &StoreStatus) -> Option<Backlog> {
    let repair = &status.repair;
    if !repair.rebuilding && repair.incomplete_blobs < COUNTED_MAX {
        let amount = repair.incomplete_blobs + repair.damage_waiting;
        return if repair.is_at_work() { Some(Backlog { amount, is_bytes: false }) } else { None };
    }
    let sizes: Vec<u64> = status.zones.iter().map(|zone| Some(zone.chunks?.bytes)).collect::<Option<_>>()?;
    let fullest = sizes.iter().max()?;
    Some(Backlog { amount: sizes.iter().map(|size| fullest - size).sum(), is_bytes: true })
}

#[derive(Debug, PartialEq, Eq, Serialize, JsonSchema)]
struct RepairProgress {
    done: u64,
    total: u64,
    seconds_left: Option<u64>,
}

/// The current repair, as the page has seen it. Times are in Unix seconds.
struct ObservedRepair {
    /// The largest backlog.
    peak: Backlog,
    peak_time: u64,
    last_view: u64,
}

#[derive(Default)]
pub struct RepairTracker(Mutex<Option<ObservedRepair>>);

impl RepairTracker {
    /// Records the backlog at a view of the page. It estimates the time left from how fast the backlog has shrunk since its peak.
    /// A backlog of `None` resets the tracker.
    fn observe(&self, backlog: Option<Backlog>, now: u64) -> Option<RepairProgress> {
        let mut state = self.0.lock();
        let earlier = state.take();
        let backlog = backlog?;
        let continues = |earlier: &ObservedRepair| {
            earlier.peak.is_bytes == backlog.is_bytes
                && earlier.peak.amount > backlog.amount
                && now.abs_diff(earlier.last_view) < OBSERVATION_GAP_MAX
        };
        let (peak, peak_time) = match earlier {
            Some(earlier) if continues(&earlier) => (earlier.peak, earlier.peak_time),
            _ => (backlog, now),
        };
        *state = Some(ObservedRepair { peak, peak_time, last_view: now });
        let done = peak.amount - backlog.amount;
        let elapsed = now.saturating_sub(peak_time).max(1);
        let left = (u128::from(backlog.amount) * u128::from(elapsed)).checked_div(done.into());
        Some(RepairProgress { done, total: peak.amount, seconds_left: left.and_then(|left| left.try_into().ok()) })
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

    #[test]
    fn the_estimate_follows_the_rate_at_which_the_backlog_shrinks() {
        let tracker = RepairTracker::default();
        let observe = |amount, is_bytes, now| tracker.observe(Some(Backlog { amount, is_bytes }), now).unwrap();
        assert_eq!(observe(900, true, 0).seconds_left, None);
        assert_eq!(observe(600, true, 10), RepairProgress { done: 300, total: 900, seconds_left: Some(20) });
        assert_eq!(observe(500, false, 20).seconds_left, None, "bytes and blobs cannot be compared");
        assert_eq!(observe(700, false, 30).total, 700);
        assert_eq!(tracker.observe(None, 40), None);
        assert_eq!(observe(100, false, 50).done, 0);
    }
}
