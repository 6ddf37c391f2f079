//! Whether the promotion gate protects a catalog database.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Whether a PostgreSQL server is promoted only with proof that it has every acknowledged write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum PromotionGateState {
    /// No election loses an acknowledged write.
    Protected,
    /// The gate has no record of approvals, which stops writes, or not everything obeys it.
    Unprotected,
    /// The administrator has declared that someone else is responsible for this database's failover.
    Unavailable,
    /// The gateway cannot find out.
    Unknown,
}

/// The promotion gate of one PostgreSQL database.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PromotionGate {
    /// Whether it protects the database.
    pub state: PromotionGateState,
    /// Why the state is not `protected`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The approved server, by the cluster manager's name for it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub server: Option<String>,
    /// The approved timeline.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeline: Option<i64>,
    /// Why no server can be approved now. Absent while the gateway has a primary.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub blocked: Option<String>,
    /// The servers that the store waits for, while no server can be approved.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub waits_for: Vec<String>,
    /// The servers that cannot become the primary, because they may have another history, as after an override.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub excluded: Vec<String>,
}

impl PromotionGate {
    /// Whether gateways wait for the first record of approvals.
    #[must_use]
    pub fn lacks_record(&self) -> bool {
        self.state == PromotionGateState::Unprotected
            && self.server.is_none()
            && self.blocked.is_some()
            && self.blocked == self.reason
    }

    /// Says in one sentence whether the gate protects the database. The next step follows, if `reason` includes one.
    #[must_use]
    pub fn summary(&self) -> String {
        let verdict = match self.state {
            PromotionGateState::Protected => "The promotion gate protects the catalog: no election loses an acknowledged write",
            PromotionGateState::Unprotected => "The promotion gate does not protect the catalog",
            PromotionGateState::Unavailable => "Failover is external, so the catalog has no promotion gate",
            PromotionGateState::Unknown => "Whether the promotion gate protects the catalog is unknown",
        };
        printable(&self.reason.as_ref().map_or_else(|| format!("{verdict}."), |reason| format!("{verdict}: {reason}.")))
    }

    /// Says what the store waits for, and the next step. Returns `None` if no approval is blocked and no server is excluded.
    /// `database` is the number of this catalog database, if the store has several.
    #[must_use]
    pub fn wait(&self, database: Option<usize>) -> Option<String> {
        let option = database.map_or_default(|number| format!(" --database {number}"));
        let text = if let Some(reason) = self.blocked.as_ref().filter(|_| self.lacks_record()) {
            format!(
                "Gateways acknowledge no write until the promotion gate has a record of approvals: {reason}. See \
                 docs/operations/failover.md#the-record-is-missing."
            )
        } else if let Some(reason) = &self.blocked {
            let servers = self.waits_for.join(" or ");
            let wait = if servers.is_empty() { String::new() } else { format!(" The store waits for {servers}.") };
            format!(
                "No PostgreSQL server can be approved as the primary: {reason}.{wait} If a server is lost for good, \
                 `cairn admin catalog promote{option}` shows the choices."
            )
        } else if self.excluded.is_empty() {
            return None;
        } else {
            format!(
                "The promotion gate excludes servers that may have another history, so Cairn may have to copy the primary to {}. \
                 Start them with their cluster manager, as in step 4 of docs/operations/failover.md#promote-a-server.",
                self.excluded.join(" and ")
            )
        };
        Some(printable(&text))
    }

    /// The sentences that need an administrator's attention.
    #[must_use]
    pub fn findings(&self, database: Option<usize>) -> Vec<String> {
        let is_notable = matches!(self.state, PromotionGateState::Unprotected | PromotionGateState::Unknown);
        let prefix = database.map_or_default(|number| format!("Catalog database {number}. "));
        let mut findings = Vec::from_iter(self.wait(database));
        if is_notable && !self.lacks_record() {
            findings.push(self.summary());
        }
        findings.into_iter().map(|text| format!("{prefix}{text}")).collect()
    }
}

/// Replaces control characters with spaces, because the server names and the reasons in `text` come from the cluster manager.
fn printable(text: &str) -> String {
    text.replace(char::is_control, " ")
}
