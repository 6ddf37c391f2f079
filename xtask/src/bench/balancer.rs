//! `cargo xtask bench --clusters --balancer`: what a stock client gets from labs with 5 ms between their datacentres.
//!
//! minio-go connects to the load balancer, so its requests spread over three gateways and their caches. Cairn runs on SeaweedFS
//! 4.18. It is compared with stock SeaweedFS 4.18 and 4.48, whose filers keep their metadata in a local LevelDB.

use std::fmt::Write as _;
use std::net::SocketAddrV4;
use std::path::PathBuf;
use std::process::{Command, ExitCode};
use std::time::Duration;

use anyhow::Context as _;

use super::peers::Peer;
use super::report::{Figure, Results, shown};
use super::subject::{self, Endpoint, Subject};
use super::{Arguments, cases, clusters, conclude, fresh_scratch, load_generator, machine, targets};
use crate::lab::guard::Guard;
use crate::lab::life::{self, Lab};
use crate::lab::plan::{Name, Place, Zone, ports};
use crate::lab::stack::{Programs, seaweedfs};
use crate::provision::{MINIO_GO_LOAD, SEAWEEDFS, SEAWEEDFS_LARGE_DISK, Tool};
use crate::steps::Context;

/// Each service, with the name of its lab and its SeaweedFS.
const LABS: [(Peer, &str, &Tool); 3] = [
    (Peer::Cairn, "balancercairn", &SEAWEEDFS),
    (Peer::OlderSeaweedFs, "balancerolder", &SEAWEEDFS),
    (Peer::SeaweedFs, "balancerstock", &SEAWEEDFS_LARGE_DISK),
];

const ADDRESS: SocketAddrV4 = SocketAddrV4::new(Place::Client.address(), ports::S3);

/// The load balancer of a lab.
struct Balancer {
    peer: Peer,
    lab: Lab,
}

/// Runs the benchmark.
pub fn run(mut context: Context<'_>, arguments: &Arguments) -> anyhow::Result<ExitCode> {
    let results = measure(&mut context, arguments)?;
    let missed = targets::missed(&results, targets::through_the_balancer);
    conclude(context.workspace, arguments, &results.markdown_with(table), &results.json(), &missed)
}

/// Measures all rounds.
pub fn measure(context: &mut Context<'_>, arguments: &Arguments) -> anyhow::Result<Results> {
    let cases = cases::select_for_balancer(&arguments.only, &arguments.connections)?;
    for tool in Programs::TOOLS.iter().copied().chain([&SEAWEEDFS_LARGE_DISK, &MINIO_GO_LOAD]) {
        tool.provide(context).with_context(|| format!("cannot install {}", tool.name))?;
    }
    let names: Vec<Name> = LABS.iter().map(|(_, name, _)| name.parse()).collect::<anyhow::Result<_>>()?;
    let remove_labs = || names.iter().try_for_each(|name| life::remove(name).map(drop));
    remove_labs()?;
    let guard = Guard::of(&names)?;
    let machine = machine::describe(&fresh_scratch(context)?)?;
    println!("{machine}");
    let mut results = Results::new(machine, LABS.map(|(peer, ..)| peer).to_vec());
    let mut subjects = Vec::new();
    for ((peer, _, weed), name) in LABS.into_iter().zip(&names) {
        let shape = clusters::shape(peer, arguments);
        let programs = Programs { weed: weed.program(&context.workspace.tools()), ..Programs::of(context) };
        let lab = Lab::up(name, shape, &programs, &context.workspace.logs().join("bench-lab"), &mut |line| println!("{line}"))?;
        if peer == Peer::SeaweedFs && !arguments.no_chunk_cache {
            enable_chunk_cache(&lab)?;
        }
        subjects.push(Subject::new(context, Balancer { peer, lab }, arguments)?);
    }
    for round in 0..arguments.rounds {
        subject::run_round(context, &mut subjects, &cases, round, &mut results)?;
    }
    remove_labs()?;
    drop(guard);
    Ok(results)
}

/// Restarts the gateways of SeaweedFS 4.48 with a cache that holds the largest set of objects. Version 4.18 has no such option.
fn enable_chunk_cache(lab: &Lab) -> anyhow::Result<()> {
    for zone in Zone::ALL {
        let mut gateway = lab.component(zone, seaweedfs::S3).context("the lab has no S3 gateway")?.clone();
        gateway.command.push("-cacheCapacityMB=1024".to_owned());
        lab.kill(zone, Some(seaweedfs::S3))?;
        gateway.start(lab.name())?;
    }
    // Everything runs, so this only waits until the gateways and the load balancer are ready.
    lab.start_gateways(&mut |line| println!("{line}"))
}

/// Each service's rate, and Cairn's ratios to the version of SeaweedFS that it leads by less.
fn table(results: &Results, out: &mut String) {
    let figures: [Figure; 3] = [|measured| measured.requests_per_second, |measured| measured.p99_ms, |measured| measured.cpu_ms];
    let rate = figures[0];
    out.push_str(
        "| Operation | Connections | Cairn, requests/s | SeaweedFS 4.18 | SeaweedFS 4.48 | Rate over the faster | p99 | CPU |\n",
    );
    out.push_str("|---|--:|--:|--:|--:|--:|--:|--:|\n");
    let mut leads: Vec<f64> = Vec::new();
    for case in results.cases() {
        let lead = |peer: &Peer| results.ratio(case, rate, *peer).unwrap_or(f64::MAX);
        let faster = results.others().min_by(|one, other| lead(one).total_cmp(&lead(other)));
        leads.extend(faster.as_ref().map(lead));
        let rates = LABS.map(|(peer, ..)| shown(results.median(case, peer, rate))).join(" | ");
        let [rate, p99, cpu] = figures.map(|figure| shown(faster.and_then(|peer| results.ratio(case, figure, peer))));
        let _ = writeln!(out, "| {} | {} | {rates} | **{rate}** | {p99} | {cpu} |", case.operation.title(), case.connections);
    }
    let count = f64::from(leads.len() as u32);
    let mean = leads.iter().product::<f64>().powf(count.recip());
    let _ = writeln!(out, "| Geometric mean | | | | | **{}** | | |", shown(Some(mean)));
}

impl Endpoint for Balancer {
    const HAS_CHUNK_CACHE: bool = true;

    fn peer(&self) -> Peer {
        self.peer
    }

    fn load_command(&self, context: &Context<'_>) -> Command {
        clusters::load_command(self.lab.name(), Place::Client, &MINIO_GO_LOAD.program(&context.workspace.tools()), ADDRESS)
    }

    /// The program that wraps minio-go cannot list.
    fn list_command(&self, context: &Context<'_>) -> Command {
        clusters::load_command(self.lab.name(), Place::Client, &load_generator(context), ADDRESS)
    }

    fn directory(&self) -> PathBuf {
        self.lab.name().directory()
    }

    fn settled_cpu(&self) -> anyhow::Result<Duration> {
        clusters::settled_cpu(self.lab.name())
    }

    fn gateway_cpu(&self) -> anyhow::Result<Duration> {
        clusters::gateway_cpu(&self.lab)
    }
}

#[cfg(test)]
mod tests {
    use super::super::machine::Machine;
    use super::super::report::Measurement;
    use super::*;

    #[test]
    fn each_row_compares_with_the_faster_version() {
        let mut results = Results::new(Machine::default(), LABS.map(|(peer, ..)| peer).to_vec());
        let cases = cases::select_for_balancer(&["put-4k".to_owned(), "get-4k".to_owned()], &[16]).unwrap();
        for (case, rates) in cases.into_iter().zip([[300, 200, 100], [300, 100, 600]]) {
            for ((peer, ..), requests) in LABS.into_iter().zip(rates) {
                let report = serde_json::json!({"requests": requests, "seconds": 1});
                let mut measurement = Measurement::read(&report, Duration::ZERO).unwrap();
                measurement.gateway_cpu_ms = 1.5;
                results.add(peer, case, measurement);
            }
        }
        let text = results.markdown_with(table);
        assert!(text.contains("| PUT 4 KiB | 16 | 300 | 200 | 100 | **1.50** |"), "{text}");
        assert!(text.contains("| GET 4 KiB | 16 | 300 | 100 | 600 | **0.50** |"), "{text}");
        assert!(text.contains("| Geometric mean | | | | | **0.87** |"), "{text}");
        assert!(text.contains("| GET 4 KiB | 16 | SeaweedFS 4.18 | 100 | 1.50 |"), "{text}");
    }
}
