//! Queries a lab's PostgreSQL cluster: its members, its primary, and SQL statements.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::Value;

use super::plan::{Name, Place, Zone, ports};
use super::stack::patroni;
use super::{http, namespaces};

/// A cluster member, as Patroni lists it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Member {
    /// Its datacentre.
    pub zone: Zone,
    /// `leader`, `quorum_standby`, `replica`, …
    pub role: String,
    /// `running`, `streaming`, `stopped`, …
    pub state: String,
    /// Its timeline. Each promotion starts a new one.
    pub timeline: Option<u64>,
    /// Its replication lag in bytes, if known.
    pub lag: Option<u64>,
}

impl Member {
    /// Whether it is the running leader.
    pub fn leads(&self) -> bool {
        self.role == "leader" && self.state == "running"
    }

    /// Whether it is a streaming quorum standby.
    pub fn follows(&self) -> bool {
        self.role == "quorum_standby" && self.state == "streaming"
    }
}

/// Whether a datacentre's etcd member has a quorum.
pub fn etcd_has_quorum(lab: &Name, zone: Zone) -> bool {
    http::get(lab, Place::Zone(zone), zone.at(ports::ETCD), "/health")
        .is_ok_and(|response| response.json()["health"].as_str() == Some("true"))
}

/// The value of a key beside Patroni's, according to a datacentre's etcd member.
///
/// # Errors
/// If that member has no quorum.
pub fn key(lab: &Name, zone: Zone, key: &str) -> anyhow::Result<Option<String>> {
    let query = serde_json::json!({"key": BASE64_STANDARD.encode(format!("/service/cairn/{key}"))}).to_string();
    let response = http::request(lab, Place::Zone(zone), zone.at(ports::ETCD), "POST", "/v3/kv/range", query.as_bytes())?.json();
    ensure!(response["header"].is_object(), "etcd returns {response}");
    let Some(entry) = response["kvs"].get(0) else { return Ok(None) };
    Ok(Some(String::from_utf8(BASE64_STANDARD.decode(entry["value"].as_str().unwrap_or_default())?)?))
}

/// Lists the members from a datacentre whose etcd has a quorum. A partitioned one would return stale data.
///
/// # Errors
/// If there is no such datacentre.
pub fn members(lab: &Name) -> anyhow::Result<Vec<Member>> {
    for zone in Zone::ALL {
        if etcd_has_quorum(lab, zone)
            && let Ok(response) = http::get(lab, Place::Zone(zone), zone.at(ports::PATRONI), "/cluster")
        {
            return Ok(parse(&response.json()));
        }
    }
    bail!("no datacentre has both an etcd quorum and a responding Patroni")
}

fn parse(cluster: &Value) -> Vec<Member> {
    let text = |member: &Value, name: &str| member[name].as_str().unwrap_or_default().to_owned();
    let members = cluster["members"].as_array().into_iter().flatten();
    members
        .filter_map(|member| {
            Some(Member {
                zone: Zone::named(member["name"].as_str()?)?,
                role: text(member, "role"),
                state: text(member, "state"),
                timeline: member["timeline"].as_u64(),
                lag: member["lag"].as_u64(),
            })
        })
        .collect()
}

/// The datacentre of the primary: the leader, once it confirms that it has been promoted.
///
/// # Errors
/// If there is no primary.
pub fn primary(lab: &Name) -> anyhow::Result<Zone> {
    let members = members(lab)?;
    let leader = members.iter().find(|member| member.leads()).context("PostgreSQL has no leader now")?;
    let response = http::get(lab, Place::Zone(leader.zone), leader.zone.at(ports::PATRONI), "/primary")?;
    if response.status != 200 {
        bail!("{} is the leader but not yet the primary", leader.zone.name());
    }
    Ok(leader.zone)
}

/// The server that runs a statement.
#[derive(Clone, Copy)]
pub enum Target {
    /// The member that accepts writes.
    Primary,
    /// The member in this datacentre, in any role.
    Member(Zone),
}

/// The user that runs a statement, and the database that it connects to.
#[derive(Clone, Copy)]
pub struct Login {
    pub user: &'static str,
    pub database: &'static str,
}

/// Runs a statement with `psql` and returns its output. On timeout the client is killed, but the server may still execute the
/// statement.
///
/// # Errors
/// If the statement fails or times out.
pub fn run(lab: &Name, from: Place, target: Target, login: Login, statement: &str, timeout: Duration) -> anyhow::Result<String> {
    let (hosts, kind) = match target {
        Target::Primary => (Zone::ALL.map(|zone| zone.address().to_string()).join(","), "read-write"),
        Target::Member(zone) => (zone.address().to_string(), "any"),
    };
    let mut command = Command::new("nsenter");
    command
        .arg(format!("--net={}", namespaces::path(&lab.namespace(from)).display()))
        .args(["--", "timeout", "--signal=KILL", &format!("{:.1}", timeout.as_secs_f64())])
        .arg(format!("{}/psql", patroni::PROGRAMS))
        .args(["--no-psqlrc", "--quiet", "--tuples-only", "--no-align", "--set", "ON_ERROR_STOP=1", "--command", statement])
        .env_clear()
        .envs([
            ("PGHOST", hosts.as_str()),
            ("PGPORT", &ports::POSTGRESQL.to_string()),
            ("PGUSER", login.user),
            ("PGDATABASE", login.database),
            ("PGPASSWORD", patroni::PASSWORD),
            ("PGTARGETSESSIONATTRS", kind),
            ("PGCONNECT_TIMEOUT", "3"),
            ("PATH", "/usr/bin:/bin"),
        ]);
    crate::process::capture(&mut command).map(|response| response.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::parse;
    use crate::lab::plan::Zone;

    #[test]
    fn members_are_parsed_from_patronis_response() {
        let members = parse(&json!({"members": [
            {"name": "geneva", "role": "quorum_standby", "state": "streaming", "timeline": 3, "lag": 16},
            {"name": "gland", "role": "leader", "state": "running", "timeline": 3},
            {"name": "lucerne", "role": "replica", "state": "stopped", "lag": "unknown"},
            {"name": "elsewhere", "role": "replica", "state": "running"},
        ], "scope": "cairn"}));
        let report: Vec<_> = members.iter().map(|member| (member.zone, member.leads(), member.follows(), member.lag)).collect();
        assert_eq!(
            report,
            [(Zone::Geneva, false, true, Some(16)), (Zone::Gland, true, false, None), (Zone::Lucerne, false, false, None)]
        );
        assert!(parse(&json!("no JSON of Patroni's")).is_empty());
    }
}
