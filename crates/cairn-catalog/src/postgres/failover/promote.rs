//! An administrator's choice of the primary, at the risk of acknowledged writes (ADR 108).
//!
//! A gateway stores a [`Request`] in the witness, and a driver executes it. [`Assessment`] is the gateway's side.

mod assessment;
#[cfg(test)]
mod tests;

use std::time::Duration;

use serde::{Deserialize, Serialize};

pub use self::assessment::{Assessment, Step};
use super::decisions::Lsn;
use super::gate::{self, Decision, Observation, Record, WalReport};

/// The [`Request`] in etcd, beside Patroni's leader key.
pub const REQUEST_KEY: &str = "cairn-override";
/// How long a gateway waits for a driver to execute a request.
pub const WAIT_MAX: Duration = Duration::from_secs(40);
/// How far a driver's clock may be ahead of the gateway's without shortening [`WAIT_MAX`].
const CLOCK_MARGIN: Duration = Duration::from_secs(20);

/// The error of a witness that cannot promote a server.
pub const UNSUPPORTED: &str = "Cairn cannot promote a server under this cluster manager; see docs/operations/failover.md";
/// The refusal of a request that an earlier one has fulfilled. Gateways read it from the witness, so it must never change.
const FULFILLED: &str = "an earlier override has already approved this server";

/// What the witness knows of the servers.
#[derive(Debug, Clone, Default)]
pub struct Situation {
    /// `None` if the record of approvals does not exist.
    pub record: Option<Record<String>>,
    /// The server that the cluster manager has made its primary.
    pub leader: Option<String>,
    /// The servers that the store waits for.
    pub waits_for: Vec<String>,
    /// All servers, including the silent ones.
    pub servers: Vec<Server>,
    /// The current reports that a driver has published, if it publishes any.
    pub reports: Vec<WalReport<String>>,
    /// A sentence that says how an administrator stops a server together with its cluster manager.
    pub how_to_stop: &'static str,
}

/// One server in a [`Situation`].
#[derive(Debug, Clone, Default)]
pub struct Server {
    /// The cluster manager's name for it.
    pub name: String,
    /// Its host and port, if they are known.
    pub address: Option<String>,
    /// Its cluster manager or its PostgreSQL runs, so it could still be promoted.
    pub is_running: bool,
    /// `None` if it is silent.
    pub position: Option<Position>,
    /// When it last responded, in seconds since 1970.
    pub silent_since: Option<u64>,
}

/// A server's role and its position in the WAL.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Position {
    /// It is not in recovery.
    pub is_primary: bool,
    /// The timeline that it writes or replays.
    pub timeline: Option<i64>,
    /// The end of the WAL that it has received or written.
    pub wal_end: Option<Lsn>,
}

/// A request to override the gate. It can take effect only on the record that the administrator's gateway has seen.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    /// The server to promote.
    pub server: String,
    /// The servers that the administrator has stopped.
    pub others: [String; 2],
    /// The record to replace, if there is one.
    pub record: Option<Record<String>>,
    /// When it expires, in seconds since 1970. A lease in etcd is not enough, because its time starts again when etcd restarts.
    pub not_after: u64,
    /// Why the driver has refused it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refusal: Option<String>,
}

/// The time in seconds since 1970.
pub fn now() -> u64 {
    cairn_disk::Environment::real().clock.wall().as_secs()
}

/// Whether the record's approval is an override for this server, whose exclusions have not all ended.
pub fn is_overridden_for(record: &Record<String>, server: &str) -> bool {
    record.approved.server == server && record.first_timeline == record.approved.timeline && record.is_overridden()
}

/// Whether the gate would let this server be the primary once the old leases have ended.
fn is_approvable(record: &Record<String>, candidate: &String, reports: &[WalReport<String>]) -> bool {
    let observation = Observation { candidate, is_fenced: true, has_standing_permits: false, reports };
    matches!(gate::decide(record, &observation), Decision::Keep | Decision::Approve(_))
}

impl Request {
    /// `None` unless the witness knows exactly two other servers.
    pub fn new(situation: &Situation, server: &str) -> Option<Self> {
        let others: Vec<String> =
            situation.servers.iter().map(|other| other.name.clone()).filter(|name| name != server).collect();
        Some(Self {
            server: server.to_owned(),
            others: others.try_into().ok()?,
            record: situation.record.clone(),
            not_after: now() + (WAIT_MAX + CLOCK_MARGIN).as_secs(),
            refusal: None,
        })
    }

    /// Fails with the refusal, unless the driver may execute the request. `reports` are those of all servers that respond.
    pub fn check(&self, record: Option<&Record<String>>, reports: &[WalReport<String>], now: u64) -> Result<(), String> {
        let server = &self.server;
        if let Some(refusal) = &self.refusal {
            return Err(refusal.clone());
        }
        if now > self.not_after {
            return Err("the request has expired. Check the clocks of the gateway and the servers, and try again".to_owned());
        }
        let is_approvable = record.is_some_and(|record| is_approvable(record, server, reports));
        if is_approvable && record.is_some_and(|record| is_overridden_for(record, server)) {
            return Err(FULFILLED.to_owned());
        }
        if record != self.record.as_ref() {
            return Err("the gate's approval has changed since the request. Preview the promotion again".to_owned());
        }
        if is_approvable {
            return Err(format!("the gate approves {server} without an override"));
        }
        match reports.iter().find(|report| report.server != *server) {
            Some(other) => Err(format!("PostgreSQL still runs on {}. Stop it first", other.server)),
            None => Ok(()),
        }
    }
}
