//! The promotion gate (P14), as the admin API shows it.

use cairn_admin_api::{PromotionGate, PromotionGateState};
use cairn_catalog::postgres::{Coverage, PostgresSettings, Protection};

use crate::{Admin, ApiError, ApiResult, Database, Mode, Services};

/// The gate of each database. A gateway that has started during an outage has no open database, and asks the witnesses.
pub async fn all(admin: &Admin) -> Vec<PromotionGate> {
    if let Ok(services) = admin.services() {
        return services.databases().filter_map(of).collect();
    }
    let reads: Vec<_> = admin.config.catalog_settings.iter().map(PostgresSettings::gate).collect();
    futures::future::join_all(reads).await.into_iter().map(|state| view(Protection::of(state, None))).collect()
}

/// Like [`Admin::services`], but the error also says which server the store waits for.
pub(super) async fn open_services(admin: &Admin) -> ApiResult<&Services> {
    if let Ok(services) = admin.services() {
        return Ok(services);
    }
    let gates = all(admin).await;
    let mut lines = vec![admin.starting()];
    for (number, gate) in gates.iter().enumerate().filter(|(_, gate)| gate.blocked.is_some()) {
        let number = if gates.len() > 1 { Some(number) } else { None };
        lines.extend(gate.wait(number));
    }
    Err(ApiError::unavailable(lines.join("\n")))
}

/// The gate of one database, as of a few seconds ago. `None` in embedded mode.
pub(super) fn of(database: &Database) -> Option<PromotionGate> {
    match &database.backend.form {
        Mode::Directories(_) => None,
        Mode::Clusters { catalog, .. } => Some(view(catalog.machine().protection())),
    }
}

/// Converts the catalog's report.
pub fn view(protection: Protection) -> PromotionGate {
    let (state, reason) = match protection.coverage {
        Coverage::Protected => (PromotionGateState::Protected, None),
        Coverage::Unprotected(reason) => (PromotionGateState::Unprotected, Some(reason)),
        Coverage::External(reason) => (PromotionGateState::Unavailable, Some(reason)),
        Coverage::Unknown(reason) => (PromotionGateState::Unknown, Some(reason)),
    };
    let (server, timeline) = protection.approved.map(|approved| (approved.server, approved.timeline)).unzip();
    let (blocked, waits_for) = protection.blocked.map(|blocked| (blocked.reason, blocked.waits_for)).unzip();
    let waits_for = waits_for.unwrap_or_default();
    PromotionGate { state, reason, server, timeline, blocked, waits_for, excluded: protection.excluded }
}
