//! `cargo xtask bench --clusters --workloads`: what real programs get through the load balancer, from Cairn and from SeaweedFS.
//!
//! The labs are those of [`super::clusters`]. Every workload verifies what it reads.

use std::collections::BTreeSet;
use std::net::SocketAddrV4;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use anyhow::{Context as _, ensure};

use super::cases::{KIB, MIB, select_named};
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
/// The number of files that restic backs up.
const FILES: u64 = 200;
const FILE_BYTES: u64 = 512 * KIB;
const BALANCER: SocketAddrV4 = SocketAddrV4::new(Place::Client.address(), ports::S3);

/// What a workload reads. Preparing it takes longer than a round, so only the selected workloads get theirs.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Data {
    /// The large object that minio-go writes.
    Parts(Class),
    /// The same from the AWS CLI.
    Uploaded(Class),
    Parquet,
    /// The local files of a backup.
    Files,
}

/// How Cairn stores an object. SeaweedFS keeps three copies in either case.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Class {
    Copies,
    Coded,
}

/// One row of the table.
#[derive(Clone, Copy)]
pub struct Workload {
    /// The name for `--only`.
    name: &'static str,
    title: &'static str,
    data: Data,
    /// Runs it, and returns its time in milliseconds.
    run: fn(&mut Client<'_, '_>) -> anyhow::Result<f64>,
    /// The least that Cairn's rate may be over SeaweedFS's.
    target: f64,
}

const WORKLOADS: [Workload; 8] = [
    Workload {
        name: "ranges",
        title: "1,000 ranges of 64 KiB",
        data: Data::Parts(Class::Copies),
        run: |client| client.ranges(Class::Copies),
        target: 1.3,
    },
    Workload {
        name: "ranges-coded",
        title: "1,000 ranges of 64 KiB, erasure-coded",
        data: Data::Parts(Class::Coded),
        run: |client| client.ranges(Class::Coded),
        target: 0.8,
    },
    Workload {
        name: "duckdb",
        title: "DuckDB query of 24 Parquet files",
        data: Data::Parquet,
        run: |client| client.duckdb("query"),
        target: 1.0,
    },
    Workload {
        name: "upload",
        title: "AWS CLI upload of 160 MiB",
        data: Data::Uploaded(Class::Copies),
        run: |client| client.upload(Class::Copies),
        target: 1.0,
    },
    Workload {
        name: "download",
        title: "AWS CLI download",
        data: Data::Uploaded(Class::Copies),
        run: |client| client.download(Class::Copies),
        target: 1.0,
    },
    Workload {
        name: "download-coded",
        title: "AWS CLI download, erasure-coded",
        data: Data::Uploaded(Class::Coded),
        run: |client| client.download(Class::Coded),
        target: 0.0,
    },
    Workload { name: "restic", title: "restic backup of 100 MiB", data: Data::Files, run: |client| client.backup(), target: 1.0 },
    Workload { name: "restic", title: "restic restore", data: Data::Files, run: |client| client.restore(), target: 1.0 },
];

impl Data {
    fn tool(self) -> &'static Tool {
        match self {
            Self::Parts(_) => &MINIO_GO_LOAD,
            Self::Uploaded(_) => &AWS_CLI_1,
            Self::Parquet => &DATA_LAKE,
            Self::Files => &RESTIC,
        }
    }
}

impl Class {
    /// The storage class, which also names its objects.
    fn name(self) -> &'static str {
        match self {
            Self::Copies => "STANDARD",
            Self::Coded => "GLACIER",
        }
    }
}

/// The programs in one lab's network of clients.
struct Client<'a, 'run> {
    context: &'a mut Context<'run>,
    lab: &'a Name,
    arguments: &'a Arguments,
    directory: PathBuf,
    round: usize,
}

/// The workloads that `only` names, or all of them if it is empty.
pub fn select(only: &[String]) -> anyhow::Result<Vec<Workload>> {
    select_named(WORKLOADS.into(), |workload| workload.name, only)
}

pub fn run(mut context: Context<'_>, arguments: &Arguments) -> anyhow::Result<ExitCode> {
    let (table, labs) = measure(&mut context, arguments)?;
    let mut missed = Vec::new();
    for (Workload { title, target, .. }, row) in select(&arguments.only)?.iter().zip(&table.rows) {
        let below = row.ratios().map(|ratio| ratio.median).filter(|ratio| ratio < target);
        missed.extend(below.map(|ratio| format!("{title}: the rate ratio is {ratio:.2}, and the target is {target}")));
    }
    let markdown = labs.finish(arguments, &table.markdown())?;
    conclude(context.workspace, arguments, &markdown, &markdown.as_str().into(), &missed)
}

/// Measures all rounds. The labs run until the caller drops them.
pub fn measure(context: &mut Context<'_>, arguments: &Arguments) -> anyhow::Result<(Table, Labs)> {
    let workloads = select(&arguments.only)?;
    let data: BTreeSet<Data> = workloads.iter().map(|workload| workload.data).collect();
    let mut labs = Labs::new(context, &["benchcairn", "benchstock"], arguments)?;
    for tool in data.iter().map(|data| data.tool()).chain([&MINIO_GO_LOAD]) {
        tool.provide(context).with_context(|| format!("cannot install {}", tool.name))?;
    }
    let directory = context.workspace.target().join("bench");
    std::fs::create_dir(directory.join("files"))?;
    random_file(&directory.join("large"), LARGE_BYTES)?;
    (0..FILES).try_for_each(|number| random_file(&directory.join(format!("files/{number}")), FILE_BYTES))?;
    let mut pair = Vec::new();
    for peer in [Peer::Cairn, Peer::SeaweedFs] {
        let lab = labs.bring_up(context, clusters::shape(peer, arguments))?;
        Client { context, lab: lab.name(), arguments, directory: directory.clone(), round: 0 }.prepare(&data)?;
        let coded = data.iter().filter(|data| matches!(data, Data::Parts(Class::Coded) | Data::Uploaded(Class::Coded))).count();
        if peer == Peer::Cairn && coded > 0 {
            erasure_code(context, &lab, Class::Coded.name(), coded as u64 * LARGE_BYTES)?;
        }
        pair.push(lab);
    }
    let mut rates = vec![[Vec::new(), Vec::new()]; workloads.len()];
    for round in 0..arguments.rounds {
        for (Workload { title, run, .. }, rates) in workloads.iter().zip(&mut rates) {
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
    let rows = workloads.iter().zip(rates);
    let rows = rows.map(|(workload, [cairn, theirs])| Row {
        title: workload.title.to_owned(),
        cairn,
        peers: vec![theirs],
        p99_ms: None,
    });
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

    fn prepare(&mut self, data: &BTreeSet<Data>) -> anyhow::Result<()> {
        self.minio_go("create-bucket")?;
        for data in data {
            match *data {
                Data::Parts(class) => {
                    self.minio_go(&format!("put --prefix {0} --storage-class {0} --part-bytes {1}", class.name(), 8 * MIB))?
                }
                Data::Uploaded(class) => self.upload(class)?,
                Data::Parquet => self.duckdb("prepare")?,
                Data::Files => continue,
            };
        }
        Ok(())
    }

    fn ranges(&mut self, class: Class) -> anyhow::Result<f64> {
        let prefix = class.name();
        let seconds = self.arguments.seconds;
        self.minio_go(&format!("get --prefix {prefix} --range-bytes {} --connections 16 --seconds {seconds}", 64 * KIB))
    }

    fn duckdb(&mut self, task: &str) -> anyhow::Result<f64> {
        let script = self.context.workspace.root().join("tests/client_tools/bench/parquet.py");
        Ok(process::capture(self.command(&DATA_LAKE).arg(script).arg(task))?.trim().parse()?)
    }

    fn aws(&mut self, arguments: &[&str]) -> anyhow::Result<f64> {
        self.timed(&AWS_CLI_1, &[&["s3", "cp", "--quiet"], arguments].concat())
    }

    fn upload(&mut self, class: Class) -> anyhow::Result<f64> {
        self.aws(&["large", &format!("s3://bench/large-{}", class.name()), "--storage-class", class.name()])
    }

    fn download(&mut self, class: Class) -> anyhow::Result<f64> {
        let took = self.aws(&[&format!("s3://bench/large-{}", class.name()), "downloaded", "--force-glacier-transfer"])?;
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

#[cfg(test)]
mod tests {
    use super::select;

    #[test]
    fn workloads_are_selected_by_name() {
        let titles = |only: &[&str]| {
            let only: Vec<_> = only.iter().map(|&name| name.to_owned()).collect();
            select(&only).map(|workloads| workloads.iter().map(|workload| workload.title).collect::<Vec<_>>())
        };
        assert_eq!(titles(&[]).unwrap().len(), 8);
        assert_eq!(titles(&["restic", "Download"]).unwrap(), ["AWS CLI download", "restic backup of 100 MiB", "restic restore"]);
        assert!(titles(&["get-10m"]).unwrap_err().to_string().ends_with("download, download-coded, restic"));
    }
}
