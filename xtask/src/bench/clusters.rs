//! `cargo xtask bench --clusters`: compares two three-datacentre labs, which take turns under load. One runs Cairn on three
//! SeaweedFS clusters and PostgreSQL. The other runs SeaweedFS's own S3 gateways with replication 200 and filers on LevelDB.
//!
//! CPU time covers all processes in the datacentres, including their idle use: gateways, SeaweedFS, PostgreSQL, Patroni and etcd.

use std::fmt::Display;
use std::net::SocketAddrV4;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context as _, ensure};

use super::machine::Machine;
use super::peers::Peer;
use super::report::Results;
use super::round_trips::RoundTrips;
use super::subject::{self, Endpoint, Subject};
use super::{Arguments, cases, conclude, fresh_scratch, load_generator, machine, targets};
use crate::lab::guard::Guard;
use crate::lab::life::{self, Lab};
use crate::lab::plan::{Name, Place, Zone, ports};
use crate::lab::stack::{self, Programs, Shape, Stack, gateway, seaweedfs};
use crate::lab::{database, namespaces};
use crate::provision::{SEAWEEDFS_LARGE_DISK, SEAWEEDFS_RECENT, Tool};
use crate::steps::Context;
use crate::wait;

/// The round-trip time between datacentres.
const ROUND_TRIP_MS: u64 = 5;
/// The time that a service gets to finish background work. A lab is never idle.
const SETTLE: Duration = Duration::from_millis(300);
const CONVERSION_SECONDS_MAX: u64 = 600;

/// One S3 gateway of a lab. The client uses no load balancer.
pub struct Gateway {
    peer: Peer,
    pub lab: Lab,
    pub zone: Zone,
    /// The client's datacentre.
    pub client: Zone,
}

/// The labs of one benchmark. They are removed however this process ends.
pub struct Labs {
    names: Vec<Name>,
    started: usize,
    weed: &'static Tool,
    machine: Machine,
    _guard: Guard,
}

impl Labs {
    /// Installs the tools, and removes the leftovers of these labs.
    pub fn new(context: &mut Context<'_>, names: &[&str], arguments: &Arguments) -> anyhow::Result<Self> {
        let weed = if arguments.recent_seaweedfs { &SEAWEEDFS_RECENT } else { &SEAWEEDFS_LARGE_DISK };
        for tool in Programs::TOOLS.iter().copied().chain([weed]) {
            tool.provide(context).with_context(|| format!("cannot install {}", tool.name))?;
        }
        let names: Vec<Name> = names.iter().map(|name| name.parse()).collect::<anyhow::Result<_>>()?;
        names.iter().try_for_each(|name| life::remove(name).map(drop))?;
        let machine = machine::describe(&fresh_scratch(context)?)?;
        println!("{machine}");
        Ok(Self { _guard: Guard::of(&names)?, names, started: 0, weed, machine })
    }

    /// Starts the next lab.
    pub fn bring_up(&mut self, context: &Context<'_>, shape: Shape) -> anyhow::Result<Lab> {
        let name = self.names.get(self.started).context("the benchmark has named too few labs")?;
        self.started += 1;
        let programs = Programs { weed: self.weed.program(&context.workspace.tools()), ..Programs::of(context) };
        Lab::up(name, shape, &programs, &context.workspace.logs().join("bench-lab"), &mut |line| println!("{line}"))
    }

    /// Removes the labs, and returns a table with the description of its run.
    pub fn finish(self, arguments: &Arguments, table: &str) -> anyhow::Result<String> {
        self.names.iter().try_for_each(|name| life::remove(name).map(drop))?;
        let rounds = if arguments.traffic { String::new() } else { format!("Medians of {} rounds. ", arguments.rounds) };
        Ok(format!("{rounds}{}.\n\n{table}", self.machine))
    }
}

/// Runs the benchmark.
pub fn run(mut context: Context<'_>, arguments: &Arguments) -> anyhow::Result<ExitCode> {
    let cases = cases::select(&arguments.only, &arguments.connections)?;
    let (results, round_trips) =
        measure(&mut context, arguments, |context, cairn| RoundTrips::measure(context, cairn, &cases, arguments.rounds))?;
    let mut json = results.json();
    let mut missed = targets::missed(&results, targets::in_the_lab);
    json["round_trips"] = round_trips.json();
    missed.extend(round_trips.missed());
    conclude(context.workspace, arguments, &format!("{}\n{}", results.markdown(), round_trips.markdown()), &json, &missed)
}

/// Measures all rounds. Then `alone` gets Cairn's lab, while no other lab runs.
pub fn measure<T>(
    context: &mut Context<'_>,
    arguments: &Arguments,
    alone: impl FnOnce(&mut Context<'_>, &mut Subject<'_, Gateway>) -> anyhow::Result<T>,
) -> anyhow::Result<(Results, T)> {
    let cases = cases::select(&arguments.only, &arguments.connections)?;
    let mut labs = Labs::new(context, &["benchcairn", "benchstock"], arguments)?;
    let mut results = Results::new(labs.machine.clone(), vec![Peer::Cairn, Peer::SeaweedFs]);
    let mut subjects = Vec::new();
    let cairn = labs.bring_up(context, shape(Peer::Cairn, arguments))?;
    let stock = labs.bring_up(context, shape(Peer::SeaweedFs, arguments))?;
    // Two of three datacentres have no primary, and they are the slower ones.
    let zone = database::primary(cairn.name())?.others().next().context("the lab has one datacentre")?;
    for (peer, lab) in [(Peer::Cairn, cairn), (Peer::SeaweedFs, stock)] {
        subjects.push(Subject::new(context, Gateway { peer, lab, zone, client: zone }, arguments)?);
    }
    for round in 0..arguments.rounds {
        subject::run_round(context, &mut subjects, &cases, round, &mut results)?;
    }
    subjects.retain(|subject| subject.endpoint.peer == Peer::Cairn);
    life::remove(&labs.names[1])?;
    let more = alone(context, &mut subjects[0])?;
    life::remove(&labs.names[0])?;
    Ok((results, more))
}

/// The lab of either system. The options change only Cairn's gateways.
pub fn shape(peer: Peer, arguments: &Arguments) -> Shape {
    let shape = match peer {
        Peer::Cairn if arguments.no_chunk_cache => without_chunk_cache(),
        Peer::Cairn => Shape::default(),
        _ => Shape { stack: Stack::SeaweedFs, ..Shape::default() },
    };
    Shape { round_trip_ms: ROUND_TRIP_MS, skip_index_sync: arguments.recent_seaweedfs, ..shape }
}

/// A lab in which every read reaches the zones.
pub fn without_chunk_cache() -> Shape {
    Shape { gateway: format!("{} --chunk-cache-size 0", gateway::CAIRN), ..Shape::default() }
}

/// Converts the objects of a storage class, which have this size in all.
pub fn erasure_code(context: &Context<'_>, lab: &Lab, class: &str, bytes: u64) -> anyhow::Result<()> {
    let admin = |words: &[&str]| gateway::administer(&context.cairn(), &gateway::data(lab.name(), Zone::Geneva), words);
    admin(&["storage-class", "set", class, "--layout", "erasure-coded", "--accept-shared-disks"])?;
    wait::until("the objects are erasure-coded", CONVERSION_SECONDS_MAX, || {
        let classes = admin(&["storage-class", "list"])?;
        let found = classes["items"].as_array().into_iter().flatten().find(|item| item["name"] == class);
        ensure!(found.is_some_and(|item| item["usage"]["erasureCodedBytes"] == bytes), "{found:?}");
        Ok(())
    })
    .map(drop)
}

impl Endpoint for Gateway {
    const HAS_CHUNK_CACHE: bool = true;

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

    fn gateway_cpu(&self) -> anyhow::Result<Duration> {
        gateway_cpu(&self.lab)
    }
}

/// A load generator that runs in one of a lab's networks.
pub fn load_command(lab: &Name, place: Place, program: &Path, endpoint: SocketAddrV4) -> Command {
    let mut command = client_command(lab, place, program);
    command.args(["--endpoint", &endpoint.to_string()]);
    command
}

/// A program that runs in one of a lab's networks, with the root key.
pub fn client_command(lab: &Name, place: Place, program: &Path) -> Command {
    let mut command = Command::new("nsenter");
    // The lab has no route to a proxy.
    command.env("no_proxy", "*").env("NO_PROXY", "*");
    command
        .arg(format!("--net={}", namespaces::path(&lab.namespace(place)).display()))
        .arg("--")
        .arg(program)
        .env("AWS_ACCESS_KEY_ID", stack::ACCESS_KEY_ID)
        .env("AWS_SECRET_ACCESS_KEY", stack::SECRET_ACCESS_KEY);
    command
}

/// The CPU time of all processes in the datacentres, including those that have exited.
pub fn settled_cpu(lab: &Name) -> anyhow::Result<Duration> {
    sleep(SETTLE);
    Zone::ALL.into_iter().map(|zone| cpu_of(lab, zone, |_| true)).sum()
}

/// The CPU time of the processes in a datacentre whose names are wanted.
pub fn cpu_of(lab: &Name, zone: Zone, is_wanted: impl Fn(&str) -> bool) -> anyhow::Result<Duration> {
    let processes = namespaces::processes(&lab.namespace(Place::Zone(zone)))?;
    ensure!(!processes.is_empty(), "nothing runs in {}", zone.name());
    Ok(processes.into_iter().filter(|process| is_wanted(read_of(process, "comm").trim())).map(cpu_of_process).sum())
}

/// The CPU time of a lab's three S3 gateways. SeaweedFS's filers are not among them, just as PostgreSQL is not.
pub fn gateway_cpu(lab: &Lab) -> anyhow::Result<Duration> {
    let name = if lab.shape().stack == Stack::Cairn { gateway::NAME } else { seaweedfs::S3 };
    let of_zone = |zone: Zone| {
        let process = lab.component(zone, name).and_then(|component| component.process_id(lab.name()));
        process.map(cpu_of_process).with_context(|| format!("{name} is down in {}", zone.name()))
    };
    Zone::ALL.into_iter().map(of_zone).sum()
}

/// A process that has just exited is counted with its parent.
fn cpu_of_process(process: impl Display) -> Duration {
    let ticks = cpu_ticks_with_children(&read_of(process, "stat")).unwrap_or_default();
    Duration::from_millis(ticks * 1000 / rustix::param::clock_ticks_per_second())
}

fn read_of(process: impl Display, file: &str) -> String {
    std::fs::read_to_string(format!("/proc/{process}/{file}")).unwrap_or_default()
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
