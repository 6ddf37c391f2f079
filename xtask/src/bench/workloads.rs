//! `cargo xtask bench --clusters --workloads`: what real programs get through the load balancer, from Cairn and from SeaweedFS.
//!
//! The labs are those of [`super::clusters`]. Every workload verifies what it reads.

use std::net::SocketAddrV4;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use anyhow::{Context as _, ensure};

use super::cases::{KIB, MIB};
use super::clusters::{self, Labs, client_command, erasure_code, load_command};
use super::peers::Peer;
use super::publish::figures::{Row, Table, rounded};
use super::{Arguments, conclude, report_of};
use crate::lab::plan::{Name, Place, ports};
use crate::provision::{AWS_CLI_1, DATA_LAKE, MINIO_GO_LOAD, RESTIC, Tool};
use crate::steps::Context;
use crate::{clock, process};

/// The size of the large object, which has 20 parts of the AWS CLI's size.
const LARGE_BYTES: u64 = 160 * MIB;
/// The files that restic backs up, and the size of each.
const FILES: (u64, u64) = (200, 512 * KIB);
const BALANCER: SocketAddrV4 = SocketAddrV4::new(Place::Client.address(), ports::S3);

/// Runs a workload, and returns its time in milliseconds.
type Run = fn(&mut Client<'_, '_>) -> anyhow::Result<f64>;

/// Each workload, and the least that Cairn's rate may be over SeaweedFS's. SeaweedFS keeps three copies in every case.
const WORKLOADS: [(&str, Run, f64); 8] = [
    ("1,000 ranges of 64 KiB", |client| client.ranges("copies"), 1.3),
    ("1,000 ranges of 64 KiB, erasure-coded", |client| client.ranges("coded"), 0.0),
    ("DuckDB query of 24 Parquet files", |client| client.duckdb("query"), 1.0),
    ("AWS CLI upload of 160 MiB", |client| client.aws(&["large", "s3://bench/large"]), 1.0),
    ("AWS CLI download", |client| client.download("large"), 1.0),
    ("AWS CLI download, erasure-coded", |client| client.download("large-coded"), 0.0),
    ("restic backup of 100 MiB", |client| client.backup(), 1.0),
    ("restic restore", |client| client.restore(), 1.0),
];

/// The programs in one lab's network of clients.
struct Client<'a, 'run> {
    context: &'a mut Context<'run>,
    lab: &'a Name,
    arguments: &'a Arguments,
    directory: PathBuf,
    round: usize,
}

pub fn run(mut context: Context<'_>, arguments: &Arguments) -> anyhow::Result<ExitCode> {
    let (table, labs) = measure(&mut context, arguments)?;
    let mut missed = Vec::new();
    for ((title, _, target), row) in WORKLOADS.iter().zip(&table.rows) {
        let below = row.ratios().map(|ratio| ratio.median).filter(|ratio| ratio < target);
        missed.extend(below.map(|ratio| format!("{title}: the rate ratio is {ratio:.2}, and the target is {target}")));
    }
    let markdown = labs.finish(arguments, &table.markdown())?;
    conclude(context.workspace, arguments, &markdown, &markdown.as_str().into(), &missed)
}

/// Measures all rounds. The labs run until the caller drops them.
pub fn measure(context: &mut Context<'_>, arguments: &Arguments) -> anyhow::Result<(Table, Labs)> {
    let mut labs = Labs::new(context, &["benchcairn", "benchstock"], arguments)?;
    for tool in [&AWS_CLI_1, &DATA_LAKE, &MINIO_GO_LOAD, &RESTIC] {
        tool.provide(context).with_context(|| format!("cannot install {}", tool.name))?;
    }
    let directory = context.workspace.target().join("bench");
    std::fs::create_dir(directory.join("files"))?;
    random_file(&directory.join("large"), LARGE_BYTES)?;
    (0..FILES.0).try_for_each(|number| random_file(&directory.join(format!("files/{number}")), FILES.1))?;
    let mut pair = Vec::new();
    for peer in [Peer::Cairn, Peer::SeaweedFs] {
        let lab = labs.bring_up(context, clusters::shape(peer, arguments))?;
        Client { context, lab: lab.name(), arguments, directory: directory.clone(), round: 0 }.prepare()?;
        if peer == Peer::Cairn {
            erasure_code(context, &lab, "GLACIER", 2 * LARGE_BYTES)?;
        }
        pair.push(lab);
    }
    let mut rates = WORKLOADS.map(|_| [Vec::new(), Vec::new()]);
    for round in 0..arguments.rounds {
        for ((title, run, _), rates) in WORKLOADS.iter().zip(&mut rates) {
            for side in [round % 2, (round + 1) % 2] {
                rustix::fs::sync();
                let lab = pair[side].name();
                let mut client = Client { context, lab, arguments, directory: directory.clone(), round };
                let took = run(&mut client).with_context(|| format!("{title} in the lab {lab}"))?;
                println!("  {lab:<12}{took:8.0} ms  {title}");
                rates[side].push(rounded(1e3 / took));
            }
        }
    }
    let rows = WORKLOADS.iter().zip(rates);
    let rows =
        rows.map(|((title, ..), [cairn, theirs])| Row { title: (*title).to_owned(), cairn, peers: vec![theirs], p99_ms: None });
    Ok((Table { peers: vec![Peer::SeaweedFs.title().to_owned()], failed: Vec::new(), rows: rows.collect() }, labs))
}

fn random_file(path: &Path, bytes: u64) -> anyhow::Result<()> {
    let mut random = std::io::Read::take(std::fs::File::open("/dev/urandom")?, bytes);
    Ok(std::io::copy(&mut random, &mut std::fs::File::create(path)?).map(drop)?)
}

impl Client<'_, '_> {
    fn command(&self, tool: &Tool) -> Command {
        let mut command = client_command(self.lab, Place::Client, &tool.program(&self.context.workspace.tools()));
        command.current_dir(&self.directory).env("HOME", &self.directory).envs([
            ("AWS_ENDPOINT_URL", format!("http://{BALANCER}")),
            ("AWS_DEFAULT_REGION", "us-east-1".to_owned()),
            ("RESTIC_REPOSITORY", format!("s3:http://{BALANCER}/bench/restic-{}", self.round)),
            ("RESTIC_PASSWORD", "bench".to_owned()),
        ]);
        command
    }

    fn timed(&mut self, tool: &Tool, arguments: &[&str]) -> anyhow::Result<f64> {
        let began = clock::now();
        process::capture(self.command(tool).args(arguments))?;
        Ok(began.elapsed().as_secs_f64() * 1e3)
    }

    /// Runs minio-go on the large object, and returns the time of 1,000 requests.
    fn minio_go(&mut self, words: &str) -> anyhow::Result<f64> {
        let mut command =
            load_command(self.lab, Place::Client, &MINIO_GO_LOAD.program(&self.context.workspace.tools()), BALANCER);
        command.args(format!("{words} --bucket bench --bytes {LARGE_BYTES}").split(' '));
        let report = report_of(self.context, &mut command)?;
        ensure!(report["failed"] == 0, "a request failed: {}", report["first_failure"]);
        Ok(1e6 * report["seconds"].as_f64().unwrap_or_default() / report["requests"].as_f64().unwrap_or_default())
    }

    fn prepare(&mut self) -> anyhow::Result<()> {
        self.minio_go("create-bucket")?;
        self.minio_go(&format!("put --prefix copies --part-bytes {}", 8 * MIB))?;
        self.minio_go(&format!("put --prefix coded --part-bytes {} --storage-class GLACIER", 8 * MIB))?;
        self.aws(&["large", "s3://bench/large-coded", "--storage-class", "GLACIER"])?;
        self.duckdb("prepare").map(drop)
    }

    fn ranges(&mut self, prefix: &str) -> anyhow::Result<f64> {
        let seconds = self.arguments.seconds;
        self.minio_go(&format!("get --prefix {prefix} --range-bytes {} --connections 16 --seconds {seconds}", 64 * KIB))
    }

    fn duckdb(&mut self, task: &str) -> anyhow::Result<f64> {
        let script = self.context.workspace.root().join("tests/bench/parquet.py");
        Ok(process::capture(self.command(&DATA_LAKE).arg(script).arg(task))?.trim().parse()?)
    }

    fn aws(&mut self, arguments: &[&str]) -> anyhow::Result<f64> {
        self.timed(&AWS_CLI_1, &[&["s3", "cp", "--quiet"], arguments].concat())
    }

    fn download(&mut self, key: &str) -> anyhow::Result<f64> {
        let took = self.aws(&[&format!("s3://bench/{key}"), "downloaded", "--force-glacier-transfer"])?;
        self.compare_and_remove("large", "downloaded").map(|()| took)
    }

    fn backup(&mut self) -> anyhow::Result<f64> {
        self.timed(&RESTIC, &["init"])?;
        self.timed(&RESTIC, &["backup", "--no-cache", "files"])
    }

    fn restore(&mut self) -> anyhow::Result<f64> {
        let took = self.timed(&RESTIC, &["restore", "--no-cache", "latest:files", "--target", "restored"])?;
        self.compare_and_remove("files", "restored").map(|()| took)
    }

    fn compare_and_remove(&self, original: &str, copy: &str) -> anyhow::Result<()> {
        process::capture(Command::new("diff").args(["--brief", "--recursive", original, copy]).current_dir(&self.directory))?;
        let copy = self.directory.join(copy);
        Ok(if copy.is_dir() { std::fs::remove_dir_all(copy) } else { std::fs::remove_file(copy) }?)
    }
}
