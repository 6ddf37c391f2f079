//! Checks whether the promotion gate protects a catalog database (P14).

use std::time::Duration;

use cairn_admin_api::{PromotionGate, PromotionGateState};
use cairn_admin_server::gate_view;
use cairn_catalog::postgres::{PostgresSettings, Protection};

use super::finding::Finding;

/// A usable primary responds within this time.
const PRIMARY_WAIT: Duration = Duration::from_secs(8);
const CHECK: &str = "promotionGate";
const RISK: &str = "After several faults, an election can promote a server that lacks acknowledged writes.";
const GUIDE: &str = "See docs/operations/failover.md#the-promotion-gate.";

/// Reports the gate's state, which needs no primary. `has_ungated_sessions` is `None` if there is no usable primary to query.
/// `database` is the database's number if the store has several.
pub async fn check(settings: &PostgresSettings, has_ungated_sessions: Option<bool>, database: Option<usize>) -> Finding {
    let mut protection = Protection::of(settings.gate().await, has_ungated_sessions);
    // The gate's published refusal to promote can outlast the outage, so it is ignored if there is a usable primary.
    let has_primary = has_ungated_sessions.is_some();
    if has_primary {
        protection.blocked = None;
    }
    finding(&gate_view(protection), database)
}

/// Returns once the gate can approve no server. The wait for a primary is then pointless.
pub async fn until_blocked(settings: &PostgresSettings) {
    loop {
        tokio::time::sleep(PRIMARY_WAIT).await;
        if Protection::of(settings.gate().await, None).blocked.is_some() {
            return;
        }
    }
}

fn finding(gate: &PromotionGate, database: Option<usize>) -> Finding {
    let prefix = database.map_or_default(|number| format!("Catalog database {number}. "));
    let found = prefix + &gate.wait(database).unwrap_or_else(|| gate.summary());
    match gate.state {
        _ if gate.blocked.is_some() => Finding::problem(CHECK, found, "Writes wait, and then fail.", GUIDE),
        _ if !gate.excluded.is_empty() => Finding::warning(CHECK, found, "These servers cannot become the primary.", GUIDE),
        PromotionGateState::Protected | PromotionGateState::Unavailable => Finding::good(CHECK, found),
        PromotionGateState::Unprotected | PromotionGateState::Unknown => Finding::warning(CHECK, found, RISK, GUIDE),
    }
}

#[cfg(test)]
mod tests {
    use cairn_catalog::postgres::gate::{Approval, Permit, Record};
    use cairn_catalog::postgres::{Blocked, GateState};

    use super::super::finding::Level::{Good, Problem, Warning};
    use super::*;

    #[test]
    fn external_failover_does_not_change_the_exit_status() {
        let approved = Approval { server: "a".to_owned(), timeline: 2, permit: Permit::Standing };
        let record = Record { system: 1, first_timeline: 1, approved, previous: None, excluded: [None, None], is_proved: false };
        let on = |blocked| GateState::On { record: record.clone(), blocked };
        let blocked = Blocked { waits_for: vec!["a".to_owned()], reason: "a is\nsilent".to_owned() };
        let overridden = Record { excluded: [None, Some("c".to_owned())], ..record.clone() };
        for (state, has_ungated_sessions, level, text) in [
            (on(None), Some(false), Good, "gate protects the catalog:"),
            (on(None), Some(true), Warning, "Upgrade every gateway"),
            (on(None), None, Warning, "is unknown"),
            (on(Some(blocked)), None, Problem, "a is silent. The store waits for a."),
            (GateState::On { record: overridden, blocked: None }, Some(false), Warning, "copy the primary to c."),
            (GateState::Incomplete("why".to_owned()), Some(false), Warning, "does not protect the catalog: why."),
            (GateState::Off("why".to_owned()), None, Problem, "has a record of approvals: why."),
            (GateState::Unsupported("why".to_owned()), Some(true), Good, "has no promotion gate: why."),
        ] {
            let names_a_server = matches!(state, GateState::On { blocked: Some(_), .. });
            let finding = finding(&gate_view(Protection::of(state, has_ungated_sessions)), Some(1));
            assert!(finding.level == level && finding.found.contains(text), "{finding:?}");
            assert_eq!(finding.found.contains("promote --database 1`"), names_a_server);
        }
    }
}
