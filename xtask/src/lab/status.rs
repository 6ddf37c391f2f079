//! The status of a lab's components. Each is queried from inside its datacentre, which distinguishes a partitioned component from
//! a dead one.

use std::fmt::Write as _;

use serde_json::{Value, json};

use super::component::{Component, Home, ProcessState};
use super::database::{self, Member};
use super::life::Lab;
use super::plan::{Place, Zone, ports};
use super::stack::{Stack, balancer, etcd, gateway, patroni, seaweedfs};
use super::{http, namespaces, wire};

/// Minimum column width.
const COLUMN: usize = 26;

/// A snapshot of a lab's status.
pub struct Status {
    /// One row per component name, with its state in each datacentre.
    rows: Vec<(String, [String; 3])>,
    /// The components outside the datacentres.
    others: Vec<(String, String)>,
}

/// Queries all components.
///
/// # Errors
/// If the lab does not exist.
pub fn query(lab: &Lab) -> anyhow::Result<Status> {
    let mut rows: Vec<(String, [String; 3])> = Vec::new();
    let mut networks = Vec::new();
    for zone in Zone::ALL {
        let is_cut = namespaces::is_cut(lab.name(), Place::Zone(zone))?;
        networks.push(if is_cut { "cut".to_owned() } else { "up".to_owned() });
    }
    rows.push(("network".to_owned(), three(networks)));
    let members = if lab.shape().has_postgresql() { database::members(lab.name()).ok() } else { None };
    let mut names: Vec<&str> = Vec::new();
    for component in lab.components() {
        if matches!(component.home, Home::Zone(_)) && !names.contains(&component.name.as_str()) {
            names.push(&component.name);
        }
    }
    // Query the three datacentres concurrently, so that timeouts do not add up.
    for name in names {
        let cells: Vec<String> = std::thread::scope(|scope| {
            let asking = Zone::ALL.map(|zone| {
                let members = members.as_deref();
                scope.spawn(move || cell(lab, zone, name, members))
            });
            asking.into_iter().map(|thread| thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))).collect()
        });
        rows.push((name.to_owned(), three(cells)));
    }
    let mut others = Vec::new();
    for component in lab.components().iter().filter(|component| !matches!(component.home, Home::Zone(_))) {
        let report = match component.state(lab.name()) {
            ProcessState::Running if component.name == balancer::NAME => of_balancer(lab),
            ProcessState::Running => match wire::ask(lab.name(), "lost").as_deref() {
                Ok("0") => "up".to_owned(),
                Ok(lost) => format!("up, {lost} responses dropped on request"),
                Err(_) => "no response".to_owned(),
            },
            state => word(state).to_owned(),
        };
        others.push((component.name.clone(), report));
    }
    Ok(Status { rows, others })
}

fn cell(lab: &Lab, zone: Zone, name: &str, members: Option<&[Member]>) -> String {
    let Some(component) = lab.component(zone, name) else {
        return "none".to_owned();
    };
    match component.state(lab.name()) {
        ProcessState::Running => of_running(lab, zone, component, members),
        state => word(state).to_owned(),
    }
}

fn of_running(lab: &Lab, zone: Zone, component: &Component, members: Option<&[Member]>) -> String {
    let get = |port: u16, path: &str| http::get(lab.name(), Place::Zone(zone), zone.at(port), path);
    match component.name.as_str() {
        etcd::NAME if database::etcd_has_quorum(lab.name(), zone) => "up".to_owned(),
        etcd::NAME => "up, no quorum".to_owned(),
        patroni::NAME => of_member(get(ports::PATRONI, "/patroni").ok().map(|response| response.json()), members, zone),
        seaweedfs::MASTER => match get(ports::MASTER, "/cluster/status") {
            Ok(response) if response.json()["IsLeader"] == json!(true) => "up, leader".to_owned(),
            Ok(response) if response.status == 200 => "up".to_owned(),
            Ok(response) => format!("returns {}", response.status),
            Err(_) => "no response".to_owned(),
        },
        gateway::NAME => match get(ports::ADMIN, "/readyz") {
            Ok(response) if response.status == 200 => "ready".to_owned(),
            Ok(_) => "not ready".to_owned(),
            Err(_) => "no response".to_owned(),
        },
        _ => "up".to_owned(),
    }
}

/// Combines a PostgreSQL member's own state with the cluster's view of it.
fn of_member(own: Option<Value>, members: Option<&[Member]>, zone: Zone) -> String {
    let Some(own) = own else { return "no response".to_owned() };
    let member = members.and_then(|members| members.iter().find(|member| member.zone == zone));
    let state = own["state"].as_str().unwrap_or("unknown");
    match member {
        Some(member) if member.leads() => format!("leader, timeline {}", member.timeline.unwrap_or_default()),
        Some(member) if member.follows() => format!("standby in quorum, lag {} B", member.lag.unwrap_or_default()),
        Some(member) => format!("{}, {state}", member.role.replace('_', " ")),
        None => format!("no leader known, {state}"),
    }
}

fn of_balancer(lab: &Lab) -> String {
    match balancer::servers(lab.name()) {
        Ok(servers) => {
            let report: Vec<String> =
                servers.iter().map(|(zone, status)| format!("{} {}", zone.name(), status.to_lowercase())).collect();
            format!("up; gateways: {}", report.join(", "))
        }
        Err(_) => "no response".to_owned(),
    }
}

const fn word(state: ProcessState) -> &'static str {
    match state {
        ProcessState::Running => "up",
        ProcessState::Hung => "hung",
        ProcessState::Down => "down",
    }
}

fn three(cells: Vec<String>) -> [String; 3] {
    <[String; 3]>::try_from(cells).unwrap_or_default()
}

impl Status {
    /// A component's state in a datacentre.
    pub fn of(&self, zone: Zone, component: &str) -> Option<&str> {
        let at = Zone::ALL.iter().position(|other| *other == zone)?;
        let (_, cells) = self.rows.iter().find(|(name, _)| name == component)?;
        cells.get(at).map(String::as_str)
    }

    /// Formats the status as a table.
    pub fn table(&self, lab: &Lab) -> String {
        let mut table = format!("lab {}: {}\n\n", lab.name(), lab.shape().stack.title());
        let widths =
            [0, 1, 2].map(|at| self.rows.iter().map(|(_, cells)| cells[at].chars().count()).max().unwrap_or(0).max(COLUMN));
        let mut line = |name: &str, cells: [&str; 3]| {
            let mut text = format!("{name:<20}");
            for (cell, width) in cells.iter().zip(widths) {
                let _ = write!(text, "  {cell:<width$}");
            }
            let _ = writeln!(table, "{}", text.trim_end());
        };
        line("", Zone::ALL.map(Zone::name));
        for (name, cells) in &self.rows {
            line(name, [&cells[0], &cells[1], &cells[2]]);
        }
        table.push('\n');
        for (name, report) in &self.others {
            let _ = writeln!(table, "{name:<20}  {report}");
        }
        if lab.shape().stack == Stack::Cairn && !lab.shape().speaks_s3() {
            let _ = writeln!(table, "{:<20}  none: this lab does not serve S3", gateway::NAME);
        }
        table
    }

    /// Formats the status as JSON.
    pub fn json(&self, lab: &Lab) -> Value {
        let zones: serde_json::Map<String, Value> = Zone::ALL
            .into_iter()
            .map(|zone| {
                let of_zone: serde_json::Map<String, Value> =
                    self.rows.iter().map(|(name, _)| (name.clone(), json!(self.of(zone, name)))).collect();
                (zone.name().to_owned(), Value::Object(of_zone))
            })
            .collect();
        let others: serde_json::Map<String, Value> =
            self.others.iter().map(|(name, report)| (name.clone(), json!(report))).collect();
        json!({"name": lab.name().to_string(), "zones": zones, "others": others})
    }
}
