//! `cargo xtask bench`: measures Cairn and its peers on the same disk. They take turns, so background noise affects all of them.
//! Each figure is the median of the rounds, and each ratio is the median of the rounds' ratios.
//!
//! Before each measurement, dirty pages are flushed and the service is idle. Its CPU time is counted until it is idle again,
//! which includes its deferred work.

mod backup;
mod balancer;
mod cases;
mod catalog;
mod clusters;
mod compaction;
mod console;
mod embedded;
mod idle;
mod lifecycle;
mod machine;
mod page_cache;
mod peers;
mod publish;
mod report;
mod round_trips;
mod size;
mod subject;
mod targets;
mod traffic;
mod variants;
mod workloads;
mod write_scaling;

use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use anyhow::{Context as _, ensure};

use crate::process;
use crate::steps::Context;
use crate::workspace::Workspace;
use peers::{Peer, Service};
use subject::Endpoint as _;

/// The time limit of a benchmark run.
const HOURS_MAX: u64 = 3;
/// The packages that a benchmark runs. Each has a program of the same name.
const PROGRAMS: [&str; 2] = ["cairn", "cairn-load"];

/// The options of `cargo xtask bench`.
#[allow(clippy::struct_excessive_bools, reason = "command-line flags")]
#[derive(Clone, clap::Args)]
pub struct Arguments {
    /// Measure both modes beside all peers, and rewrite the README's table, the performance page and its chart. Needs root.
    #[arg(long, conflicts_with_all = ["only", "connections", "peers", "previous", "objects", "long", "unsigned", "json"])]
    #[arg(conflicts_with_all = ["size", "compaction", "lifecycle", "clusters", "catalog"])]
    publish: bool,
    /// Rewrite those files from the run that --publish saved, and measure nothing.
    #[arg(long, exclusive = true)]
    render: bool,
    /// Measure only these operations: put, get, uncached, multipart, list, mixed. The first three take a size, as in put-4k: 4k,
    /// 64k, 256k, 1m or 10m. --workloads, --write-scaling and --backup list their own names.
    #[arg(long, value_name = "OPERATION", value_delimiter = ',')]
    only: Vec<String>,
    /// The numbers of concurrent connections to measure.
    #[arg(long, value_name = "N", value_delimiter = ',', default_value = "16")]
    connections: Vec<usize>,
    /// The services to measure: cairn, seaweedfs, minio, garage.
    ///
    /// These are variants of Cairn: previous (another binary), policy (a bucket policy of 20 statements), anonymous (the same
    /// policy, with GETs that have no credentials), sse-s3 (default encryption) and logging (server access logs).
    #[arg(long, value_name = "PEER", value_delimiter = ',', default_value = "cairn,seaweedfs,minio")]
    peers: Vec<String>,
    /// Add the peer `previous` with this binary, which should be a release build. That peer defaults to `CAIRN_PREVIOUS_BINARY`.
    #[arg(long, value_name = "PATH", conflicts_with_all = ["size", "compaction", "clusters"])]
    previous: Option<PathBuf>,
    /// The number of objects to list.
    #[arg(long, default_value_t = 3000, value_parser = clap::value_parser!(u64).range(1000..))]
    #[arg(conflicts_with_all = ["size", "compaction"])]
    objects: u64,
    /// Also measure Garage. Set `CAIRN_BENCH_GARAGE` to a binary to measure another version.
    #[arg(long, conflicts_with_all = ["peers", "size", "compaction", "clusters"])]
    long: bool,
    /// The duration of one measurement, in seconds. In a comparison it is the length of each service's turn.
    #[arg(long, default_value_t = 2.0)]
    seconds: f64,
    /// The number of rounds. With --publish or --balancer the default is 5.
    #[arg(long, default_value_t = 3, default_value_if("publish", "true", "5"), default_value_if("balancer", "true", "5"))]
    rounds: usize,
    /// Send unsigned bodies (`UNSIGNED-PAYLOAD`), as clients do over HTTPS. By default bodies are signed, as over HTTP.
    #[arg(long)]
    unsigned: bool,
    /// Use the existing release binaries.
    #[arg(long)]
    no_build: bool,
    /// Build nothing, and measure the programs cairn and cairn-load in this directory, such as target/debug.
    #[arg(long, value_name = "DIRECTORY", conflicts_with_all = ["publish", "size"])]
    binaries: Option<PathBuf>,
    /// Also write the results to this file as JSON.
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Measure how request costs grow with these bucket sizes, relative to the first. No peer is measured.
    #[arg(long, value_name = "OBJECTS", value_delimiter = ',', conflicts_with = "compaction")]
    size: Vec<u64>,
    /// Measure the console's pages of one folder of each size, instead of S3 requests.
    #[arg(long, requires = "size", conflicts_with_all = ["json"])]
    console: bool,
    /// Measure PUT and GET during segment compaction. No peer is measured.
    #[arg(long)]
    compaction: bool,
    /// Measure PUT and GET while lifecycle rules expire half of this many objects, and of a tenth. No peer is measured.
    #[arg(long, value_name = "OBJECTS", value_parser = clap::value_parser!(u64).range(100..))]
    #[arg(conflicts_with_all = ["size", "compaction", "clusters", "long"])]
    lifecycle: Option<u64>,
    /// Replace the gateway's limit on lifecycle actions per second.
    #[arg(long, value_name = "COUNT", requires = "lifecycle")]
    lifecycle_rate: Option<u64>,
    /// Measure a backup to MinIO and its restore beside `rclone sync`, with large objects and with this many of 4 KiB. The names
    /// for --only are large and small.
    #[arg(long, value_name = "OBJECTS", num_args = 0..=1, default_missing_value = "200000")]
    #[arg(value_parser = clap::value_parser!(u64).range(1000..))]
    #[arg(conflicts_with_all = ["publish", "size", "compaction", "lifecycle", "clusters", "catalog", "long", "previous"])]
    backup: Option<u64>,
    /// Measure clustered mode in the three-datacentre lab, against SeaweedFS's own S3 gateways. Needs root.
    #[arg(long, conflicts_with_all = ["size", "compaction"])]
    clusters: bool,
    /// Send the requests with minio-go through the load balancer, and compare with SeaweedFS 4.18 and 4.48. The names for --only
    /// are put and get at 4k, 256k and 10m, range and list.
    #[arg(long, requires = "clusters", group = "lab", conflicts_with_all = ["recent_seaweedfs", "unsigned"])]
    balancer: bool,
    /// Run DuckDB, the AWS CLI, restic and reads of ranges through the load balancer. The names for --only are ranges,
    /// ranges-coded, duckdb, upload, download, download-coded and restic.
    #[arg(long, requires = "clusters", group = "lab", conflicts_with = "json")]
    workloads: bool,
    /// Measure 4 KiB PUTs to one bucket through one, two and three gateways, each with --connections. The names for --only are
    /// plain, quota and retention. No peer is measured.
    #[arg(long, requires = "clusters", group = "lab", conflicts_with = "json")]
    write_scaling: bool,
    /// Turn off the chunk cache of Cairn's gateways in the lab, as if the data were far larger than their memory.
    #[arg(long, requires = "clusters")]
    no_chunk_cache: bool,
    /// Measure the round trips of a PUT after a pause, on a link that delays packets. No peer is measured.
    #[arg(long, requires = "clusters", group = "lab", conflicts_with_all = ["only", "json"])]
    idle: bool,
    /// Measure the bytes between datacentres for each byte that is written, read, converted or rebuilt. No peer is measured.
    #[arg(long, requires = "clusters", group = "lab", conflicts_with_all = ["only", "json"])]
    traffic: bool,
    /// Run both labs on a SeaweedFS that syncs its index with each write, and set `skip_index_sync`. It is built first.
    #[arg(long, requires = "clusters")]
    recent_seaweedfs: bool,
    /// Measure how request costs grow with these numbers of versions in a PostgreSQL catalog, relative to the first. No peer is
    /// measured.
    #[arg(long, value_name = "VERSIONS", value_delimiter = ',', value_parser = clap::value_parser!(u64).range(200_000..))]
    #[arg(conflicts_with_all = ["size", "compaction", "clusters", "lifecycle", "long", "previous"])]
    catalog: Vec<u64>,
    /// Write the table of --traffic to docs/operations/sizing.md.
    #[arg(long, requires = "traffic")]
    write: bool,
}

/// Runs the benchmark. `docs/development/benchmarks.md` says which missed targets make the exit code a failure.
pub fn run(workspace: &Workspace, arguments: &Arguments) -> anyhow::Result<ExitCode> {
    if arguments.render {
        return publish::render(workspace.root());
    }
    // Mistakes in the options are reported before the build.
    if arguments.workloads {
        workloads::select(&arguments.only)?;
    } else if arguments.balancer {
        cases::select_for_balancer(&arguments.only, &arguments.connections)?;
    } else if arguments.write_scaling {
        write_scaling::select(&arguments.only)?;
    } else if let Some(objects) = arguments.backup {
        backup::select(&arguments.only, objects)?;
    } else {
        cases::select(&arguments.only, &arguments.connections)?;
    }
    let binaries = arguments.binaries.as_deref().map(binaries_in).transpose()?;
    let mut peers = arguments.peers.iter().map(|name| Peer::named(name)).collect::<anyhow::Result<Vec<_>>>()?;
    if arguments.long {
        peers.push(Peer::Garage);
    }
    if arguments.previous.is_some() {
        peers.push(Peer::Previous);
    }
    // Every ratio is relative to Cairn.
    if peers.len() > 1 {
        peers.push(Peer::Cairn);
    }
    peers.sort_unstable();
    peers.dedup();
    if peers.contains(&Peer::Previous) {
        embedded::previous_binary(arguments)?;
    }
    ensure!(!peers.is_empty() && arguments.rounds > 0, "nothing to measure");
    let (mut context, log_path) = Context::of_command("bench", workspace, HOURS_MAX * 60)?;
    context.binaries = binaries;
    println!("building and installing the peers; the output is in {}", log_path.display());
    // Build them separately, so that Cairn has exactly the features of a release.
    let packages: &[&str] = if arguments.no_build || context.binaries.is_some() { &[] } else { &PROGRAMS };
    for package in packages {
        let mut build = workspace.cargo(&["build", "--locked", "--release", "--package", package]);
        context.run(&mut build).with_context(|| format!("cannot build {package}"))?;
    }
    if arguments.publish {
        return publish::run(&mut context, arguments);
    }
    if !arguments.size.is_empty() {
        return size::run(context, arguments);
    }
    if arguments.compaction {
        return compaction::run(context, arguments);
    }
    if let Some(objects) = arguments.lifecycle {
        return lifecycle::run(context, arguments, objects);
    }
    if let Some(objects) = arguments.backup {
        return backup::run(context, arguments, objects);
    }
    if !arguments.catalog.is_empty() {
        return catalog::run(context, arguments);
    }
    if arguments.balancer {
        return balancer::run(context, arguments);
    }
    if arguments.workloads {
        return workloads::run(context, arguments);
    }
    if arguments.write_scaling {
        return write_scaling::run(context, arguments);
    }
    if arguments.idle {
        return idle::run(context, arguments);
    }
    if arguments.traffic {
        return traffic::run(context, arguments);
    }
    if arguments.clusters {
        return clusters::run(context, arguments);
    }
    let results = embedded::measure(&mut context, arguments, &peers)?;
    conclude(workspace, arguments, &results.markdown(), &results.json(), &targets::missed(&results, targets::on_one_machine))
}

/// The absolute path of a directory that has all programs.
fn binaries_in(directory: &Path) -> anyhow::Result<PathBuf> {
    for program in PROGRAMS {
        ensure!(directory.join(program).is_file(), "the directory {} of --binaries has no {program}", directory.display());
    }
    Ok(directory.canonicalize()?)
}

/// Prints and saves the results, and fails if a target was missed.
fn conclude(
    workspace: &Workspace,
    arguments: &Arguments,
    markdown: &str,
    json: &serde_json::Value,
    missed: &[String],
) -> anyhow::Result<ExitCode> {
    println!("\n{markdown}");
    if let Some(path) = &arguments.json {
        std::fs::write(path, format!("{json:#}\n")).with_context(|| format!("cannot write {}", path.display()))?;
    }
    if arguments.write {
        report::write_between_markers(&workspace.root().join("docs/operations/sizing.md"), "traffic", markdown)?;
    }
    for target in missed {
        println!("missed: {target}");
    }
    Ok(if missed.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Empties the directory for the services' data, and returns it.
fn fresh_scratch(context: &Context<'_>) -> anyhow::Result<PathBuf> {
    let scratch = context.workspace.target().join("bench");
    crate::e2e::fresh_directory(&scratch).map(|()| scratch)
}

fn load_generator(context: &Context<'_>) -> PathBuf {
    context.program("cairn-load")
}

/// Runs the load generator against a service and returns its report.
fn run_load(context: &mut Context<'_>, service: &Service, arguments: &[&str]) -> anyhow::Result<serde_json::Value> {
    let mut command = service.load_command(context);
    report_of(context, command.args(arguments))
}

fn report_of(context: &mut Context<'_>, load: &mut Command) -> anyhow::Result<serde_json::Value> {
    context.say(&format!("$ {}", process::shown(load)))?;
    let text = process::capture(load)?;
    context.say(text.trim())?;
    serde_json::from_str(&text).context("the load generator's report is not JSON")
}

/// The total size of the files below a directory.
fn bytes_below(directory: &Path) -> anyhow::Result<u64> {
    Ok(crate::e2e::tree::files(directory)?.values().sum())
}
