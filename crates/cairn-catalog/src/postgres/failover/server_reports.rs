//! What a gateway last saw of each server, for administrators. It queries nothing, so it works without a primary.

use tokio_postgres::Config;

use crate::postgres::connection::{address, endpoint_of, hosts};
use crate::postgres::pool::Pool;

const HAS_CHANGES: &str =
    "it has acknowledged changes that the primary lacks. Do not rebuild it; see docs/operations/failover.md";
const TOO_FAR_AHEAD: &str = "it has diverged by more than 1 GiB of WAL, and could win the next election. Rebuild it";

/// The role that a server reports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ServerRole {
    /// It is not in recovery. That alone does not make it the verified primary (P4).
    Primary,
    /// It is in recovery.
    Standby,
}

/// A probe that failed.
pub(super) struct ProbeFailure {
    pub error: String,
    /// The server is shutting down in good order, or starting.
    pub is_restart: bool,
}

/// One server of the connection string.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerReport {
    /// Its host and port, and its IP address if the host has several.
    pub address: String,
    /// `None` if it does not respond.
    pub role: Option<ServerRole>,
    /// Why it does not respond, or why this gateway cannot use it.
    pub error: Option<String>,
}

pub(in crate::postgres) fn all(pool: &Pool) -> Vec<ServerReport> {
    hosts(pool.settings()).unwrap_or_default().iter().flat_map(|host| of_host(pool, host)).collect()
}

/// Why no heartbeat to the host with this address has given a lease.
fn why_unverified(pool: &Pool, name: &str) -> String {
    match pool.monitor().connection_errors.lock().get(name) {
        Some(error) => error.strip_prefix(&format!("{name}: ")).unwrap_or(error).to_owned(),
        None => "it has acknowledged no recent heartbeat, and may have no synchronous standby".to_owned(),
    }
}

fn of_host(pool: &Pool, host: &Config) -> Vec<ServerReport> {
    let monitor = pool.monitor();
    let name = address(host);
    let own = endpoint_of(host);
    let is_verified = monitor.verified_primary().is_some();
    let heartbeat_error = if is_verified { None } else { Some(why_unverified(pool, &name)) };
    let divergence = monitor.divergence();
    let servers = monitor.servers.lock();
    let probed: Vec<_> = servers.outcomes().filter(|(at, _)| (&at.host, at.port) == (&own.host, own.port)).collect();
    if probed.is_empty() {
        // A single server is not probed.
        return vec![ServerReport { address: name, role: is_verified.then_some(ServerRole::Primary), error: heartbeat_error }];
    }
    let mut reports = Vec::new();
    for (endpoint, outcome) in &probed {
        let ip = if probed.len() > 1 { endpoint.address.map(|socket| socket.ip()) } else { None };
        let socket = endpoint.to_string();
        let (role, error) = match outcome {
            Some(Ok(role)) if divergence.holders.contains(&socket) => (Some(*role), Some(HAS_CHANGES.to_owned())),
            Some(Err(error)) if divergence.holders.contains(&socket) => (None, Some(format!("{error}; {HAS_CHANGES}"))),
            Some(Ok(role)) if divergence.too_far_ahead.contains(&socket) => (Some(*role), Some(TOO_FAR_AHEAD.to_owned())),
            Some(Ok(ServerRole::Standby)) => (Some(ServerRole::Standby), None),
            Some(Ok(ServerRole::Primary)) => (Some(ServerRole::Primary), heartbeat_error.clone()),
            Some(Err(error)) => (None, Some(error.clone())),
            None => (None, Some("it has not responded yet, or its name does not resolve".to_owned())),
        };
        reports.push(ServerReport { address: ip.map_or_else(|| name.clone(), |ip| format!("{name} ({ip})")), role, error });
    }
    reports
}
