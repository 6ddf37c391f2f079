//! An administrator's choice of the PostgreSQL primary.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

crate::endpoint::endpoints! {
    /// Choose the PostgreSQL primary, and accept the loss of the writes that it lacks. It works while the gateway is starting.
    PromoteServer body(PromoteServer) -> Promotion, outage: Unaffected
        = post("/v1/catalog/promote", "promote a catalog server").fails(&[NotFound, InUse]).without_store();
}

/// A request to choose the primary of a catalog database, or to preview that.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct PromoteServer {
    /// The cluster manager's name for the server. Without it, the response only describes the servers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub server: Option<String>,
    /// Whether to make the change.
    #[serde(default)]
    pub confirm: bool,
    /// The number of the catalog database, from 0. Required if the store has several.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub database: Option<usize>,
}

/// The servers before a promotion, and its outcome.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Promotion {
    /// Whether the database has the promotion gate. If not, its failover is external.
    pub gated: bool,
    /// The servers.
    pub servers: Vec<PromotionCandidate>,
    /// The primary that gateways may use.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub primary: Option<String>,
    /// The servers that the store waits for. With any of them, the gate may approve a primary.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub waits_for: Vec<String>,
    /// The primary that gateways refuse, because it lacks acknowledged changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub held: Option<String>,
    /// The servers that have those changes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub holders: Vec<String>,
    /// Why a confirmed request would be refused now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub obstacle: Option<String>,
    /// Whether the choice has been recorded, by this request or an earlier one.
    pub done: bool,
    /// Whether the chosen server has become the primary. Otherwise its cluster manager is still promoting it.
    pub promoted: bool,
}

/// A PostgreSQL server, as the witness knows it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PromotionCandidate {
    /// The cluster manager's name for it.
    pub name: String,
    /// `primary` or `standby`. Absent if it is silent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role: Option<String>,
    /// The timeline that it writes or replays.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeline: Option<i64>,
    /// The end of its WAL, in bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wal_end: Option<i64>,
    /// When it last responded, if it is silent and the time is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub silent_since: Option<String>,
    /// Whether it awaits a new copy of the database after an earlier promotion.
    pub excluded: bool,
}
