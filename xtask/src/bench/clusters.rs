//! `cargo xtask bench --clusters`: compares two three-datacentre labs, which take turns under load. One runs Cairn on three
//! SeaweedFS clusters and PostgreSQL. The other runs SeaweedFS's own S3 gateways with replication 200 and filers on PostgreSQL.
//!
//! CPU time covers all processes in the datacentres, including their idle use: gateways, SeaweedFS, PostgreSQL, Patroni and etcd.

use std::net::SocketAddrV4;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context as _, ensure};

use super::peers::Peer;
use super::report::Results;
use super::round_trips::RoundTrips;
use super::subject::{self, Endpoint, Subject};
use super::{Arguments, cases, conclude, load_generator, machine, targets};
use crate::lab::component::{self, Home};
use crate::lab::guard::Guard;
use crate::lab::life::{self, Lab};
use crate::lab::plan::{Name, Place, Zone, ports};
use crate::lab::stack::{self, Programs, Shape, Stack, patroni, seaweedfs};
use crate::lab::{database, namespaces};
use crate::provision::{SEAWEEDFS_LARGE_DISK, SEAWEEDFS_RECENT, Tool};
use crate::steps::Context;

/// The round-trip time between datacentres.
const ROUND_TRIP_MS: u64 = 5;
/// The time that a service gets to finish background work. A lab is never idle.
const SETTLE: Duration = Duration::from_millis(300);

/// One S3 gateway of a lab. The client uses no load balancer.
pub struct Gateway {
    peer: Peer,
    pub lab: Lab,
    pub zone: Zone,
    /// The client's datacentre.
    pub client: Zone,
}

/// Runs the benchmark.
pub fn run(mut context: Context<'_>, arguments: &Arguments) -> anyhow::Result<ExitCode> {
    let cases = cases::select(&arguments.only, &arguments.connections)?;
    let weed = if arguments.recent_seaweedfs { &SEAWEEDFS_RECENT } else { &SEAWEEDFS_LARGE_DISK };
    for tool in Programs::TOOLS.iter().copied().chain([weed]) {
        tool.provide(&mut context).with_context(|| format!("cannot install {}", tool.name))?;
    }
    let names: Vec<Name> = ["benchcairn", "benchstock"].into_iter().map(str::parse).collect::<anyhow::Result<_>>()?;
    for name in &names {
        life::remove(name)?;
    }
    let guard = Guard::of(&names)?;
    let scratch = context.workspace.target().join("bench");
    crate::e2e::fresh_directory(&scratch)?;
    let machine = machine::describe(&scratch)?;
    println!("{machine}");
    let mut results = Results::new(machine, vec![Peer::Cairn, Peer::SeaweedFs]);
    let mut subjects = Vec::new();
    for (peer, name) in [Peer::Cairn, Peer::SeaweedFs].into_iter().zip(&names) {
        let lab = bring_up(&context, peer, name, weed, arguments.recent_seaweedfs)?;
        // Two of three datacentres have no primary, and they are the slower ones.
        let zone = database::primary(name)?.others().next().context("the lab has one datacentre")?;
        subjects.push(Subject::new(&mut context, Gateway { peer, lab, zone, client: zone }, arguments)?);
    }
    for round in 0..arguments.rounds {
        subject::run_round(&mut context, &mut subjects, &cases, round, &mut results)?;
    }
    subjects.retain(|subject| subject.endpoint.peer == Peer::Cairn);
    life::remove(&names[1])?;
    let round_trips = RoundTrips::measure(&mut context, &mut subjects[0], &cases, arguments.rounds)?;
    life::remove(&names[0])?;
    drop(guard);
    let (mut json, mut missed) = (results.json(), targets::missed(&results, targets::in_the_lab));
    json["round_trips"] = round_trips.json();
    missed.extend(round_trips.missed());
    conclude(context.workspace, arguments, &format!("{}\n{}", results.markdown(), round_trips.markdown()), &json, &missed)
}

fn bring_up(context: &Context<'_>, peer: Peer, name: &Name, weed: &Tool, skip_index_sync: bool) -> anyhow::Result<Lab> {
    let stack = if peer == Peer::Cairn { Stack::Cairn } else { Stack::SeaweedFs };
    let shape = Shape {
        stack,
        round_trip_ms: ROUND_TRIP_MS,
        gateways_later: true,
        filer_on_postgresql: true,
        skip_index_sync,
        ..Shape::default()
    };
    let programs = Programs { weed: weed.program(&context.workspace.tools()), ..Programs::of(context) };
    let mut say = |line: &str| println!("{line}");
    let lab = Lab::up(name, shape, &programs, &context.workspace.logs().join("bench-lab"), &mut say)?;
    if peer == Peer::SeaweedFs {
        // The filer connects to one PostgreSQL server and does not follow a failover.
        let primary = database::primary(name)?;
        for zone in Zone::ALL {
            let directory = component::directory(name, Home::Zone(zone), seaweedfs::FILER);
            std::fs::write(directory.join("filer.toml"), filer_configuration(primary)).context("the filer's configuration")?;
        }
    }
    lab.start_gateways(&mut say)?;
    Ok(lab)
}

/// The settings from `weed scaffold -config=filer`.
fn filer_configuration(primary: Zone) -> String {
    format!(
        r#"[postgres2]
enabled = true
createTable = """
  CREATE TABLE IF NOT EXISTS "%s" (
    dirhash   BIGINT,
    name      VARCHAR(65535),
    directory VARCHAR(65535),
    meta      bytea,
    PRIMARY KEY (dirhash, name)
  );
"""
hostname = "{}"
port = {}
username = "{}"
password = "{}"
database = "{}"
schema = ""
sslmode = "disable"
connection_max_idle = 50
connection_max_open = 50
connection_max_lifetime_seconds = 300
enableUpsert = true
upsertQuery = """
  INSERT INTO "%[1]s" (dirhash, name, directory, meta)
    VALUES($1, $2, $3, $4)
    ON CONFLICT (dirhash, name) DO UPDATE SET
      directory=EXCLUDED.directory,
      meta=EXCLUDED.meta
"""
"#,
        primary.address(),
        ports::POSTGRESQL,
        patroni::USER,
        patroni::PASSWORD,
        patroni::USER,
    )
}

impl Endpoint for Gateway {
    fn peer(&self) -> Peer {
        self.peer
    }

    fn load_command(&self, context: &Context<'_>) -> Command {
        let port = if self.peer == Peer::Cairn { ports::S3 } else { ports::SEAWEEDFS_S3 };
        load_command(self.lab.name(), Place::Zone(self.client), &load_generator(context), self.zone.at(port))
    }

    fn directory(&self) -> PathBuf {
        self.lab.name().directory()
    }

    fn settled_cpu(&self) -> anyhow::Result<Duration> {
        settled_cpu(self.lab.name())
    }
}

/// A load generator that runs in one of a lab's networks.
pub fn load_command(lab: &Name, place: Place, program: &Path, endpoint: SocketAddrV4) -> Command {
    let mut command = Command::new("nsenter");
    command
        .arg(format!("--net={}", namespaces::path(&lab.namespace(place)).display()))
        .arg("--")
        .arg(program)
        .args(["--endpoint", &endpoint.to_string()])
        .env("AWS_ACCESS_KEY_ID", stack::ACCESS_KEY_ID)
        .env("AWS_SECRET_ACCESS_KEY", stack::SECRET_ACCESS_KEY);
    command
}

/// The CPU time of all processes in the datacentres, including those that have exited.
pub fn settled_cpu(lab: &Name) -> anyhow::Result<Duration> {
    sleep(SETTLE);
    let mut ticks = 0;
    for zone in Zone::ALL {
        let processes = namespaces::processes(&lab.namespace(Place::Zone(zone)))?;
        ensure!(!processes.is_empty(), "nothing runs in {}", zone.name());
        for process in processes {
            // A process that has just exited is counted with its parent.
            let stat = std::fs::read_to_string(format!("/proc/{process}/stat")).unwrap_or_default();
            ticks += cpu_ticks_with_children(&stat).unwrap_or_default();
        }
    }
    Ok(Duration::from_millis(ticks * 1000 / rustix::param::clock_ticks_per_second()))
}

/// The user and system time of a process and its exited children, in clock ticks.
fn cpu_ticks_with_children(stat: &str) -> Option<u64> {
    let (_, fields) = stat.rsplit_once(") ")?;
    fields.split(' ').skip(11).take(4).map(|field| field.parse::<u64>().ok()).sum()
}

#[cfg(test)]
mod tests {
    use super::cpu_ticks_with_children;

    #[test]
    fn cpu_time_includes_exited_children() {
        assert_eq!(cpu_ticks_with_children("7 (a b) c) S 1 7 7 0 -1 4 9 9 9 9 10 20 300 4000 20 0"), Some(4330));
        assert_eq!(cpu_ticks_with_children("7 (a) S 1"), Some(0));
    }
}
