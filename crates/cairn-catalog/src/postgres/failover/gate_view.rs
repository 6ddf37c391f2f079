//! The promotion gate's keys in etcd, which are beside Patroni's leader key. The members write them, and gateways read them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::gate::WalReport;

/// The [`Record`](super::gate::Record), in JSON.
pub const RECORD_KEY: &str = "cairn-approval";
/// No member creates a record while this key exists.
pub const OFF_KEY: &str = "cairn-approval-off";
/// A JSON object with the `conn_url` of each of the three members. It outlasts Patroni's key of a lost member.
pub const SERVERS_KEY: &str = "cairn-gate-servers";
/// The folder with a [`GateView`] under each member's name. A view expires when its member stops renewing it.
pub const VIEWS_FOLDER: &str = "cairn-gate";
/// The Patroni tag of a member that has the hook and the wrapper.
pub const TAG: &str = "cairn_gate";

/// What one member has found out about the servers. It is for administrators, and proves nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct GateView {
    /// The time of the queries on the member's clock, in milliseconds since the Unix epoch.
    pub observed_ms: u64,
    /// Why no server can be approved, or why the record does not exist yet. It is a clause without a final period.
    pub problem: Option<String>,
    /// A setting in this member's Patroni file that the gate cannot guard, as a clause with the next step.
    pub unsafe_setting: Option<String>,
    /// The servers that the store waits for.
    pub waits_for: Vec<String>,
    /// The reports of the servers that responded.
    pub reports: Vec<WalReport<String>>,
    /// Every other server, with the error of its query.
    pub silent: BTreeMap<String, String>,
    /// When each silent server last responded to this member. A server is missing if it has not responded since the member's
    /// watcher started.
    pub silent_since_ms: BTreeMap<String, u64>,
}
