//! The promotion gate (P14), as the admin API shows it.

use cairn_admin_api::{PromotionGate, PromotionGateState};
use cairn_catalog::postgres::{Coverage, Protection};

use crate::{Database, Mode};

/// The gate of one database, as of a few seconds ago. `None` in embedded mode.
pub fn of(database: &Database) -> Option<PromotionGate> {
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
        Coverage::Unsupported(reason) => (PromotionGateState::Unavailable, Some(reason)),
        Coverage::Unknown(reason) => (PromotionGateState::Unknown, Some(reason)),
    };
    let (server, timeline) = protection.approved.map(|approved| (approved.server, approved.timeline)).unzip();
    let (blocked, waits_for) = protection.blocked.map(|blocked| (blocked.reason, blocked.waits_for)).unzip();
    let waits_for = waits_for.unwrap_or_default();
    PromotionGate { state, reason, server, timeline, blocked, waits_for, excluded: protection.excluded }
}
