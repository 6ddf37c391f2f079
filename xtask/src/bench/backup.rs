//! `cargo xtask bench --backup`: backs an embedded store up to MinIO and restores it, beside `rclone sync` between the two.
//!
//! rclone pays for each object, so it copies only a sample of the small ones, and the rates are compared. The clients' load runs
//! last, because it changes the store. Its rounds during a run alternate with rounds without one, which cancels drift.

#![allow(clippy::cast_precision_loss, reason = "the counts are far below 2^52")]

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::cases::{self, KIB, MIB};
use super::peers::{ACCESS_KEY_ID, Peer, SECRET_ACCESS_KEY, Service};
use super::report::{median, shown};
use super::subject::Endpoint as _;
use super::{Arguments, conclude, fresh_scratch, machine, page_cache};
use crate::process::{self, Running, Streams};
use crate::steps::Context;
use crate::{clock, provision};

const LARGE_OBJECTS: u64 = 64;
const LARGE_BYTES: u64 = 16 * MIB;
const SMALL_BYTES: u64 = 4 * KIB;
/// The number of small objects that rclone copies.
const SMALL_SAMPLE: u64 = 2000;
/// The `--memory` of the gateway with the small objects. By default they do not fit into it.
const MEMORY_MIB: u64 = 512;
/// These spare rclone every request but the listings, and one GET and one PUT for each object.
const RCLONE_OPTIONS: [&str; 5] = ["--fast-list", "--size-only", "--use-server-modtime", "--s3-no-head", "--s3-no-check-bucket"];
/// The bytes that a store writes for each byte of an object. MinIO has two data and two parity shards.
const MINIO_AMPLIFICATION: f64 = 2.0;
const CAIRN_AMPLIFICATION: f64 = 3.0;
/// The bytes that measure the disk's rate.
const DISK_PROBE_MIB: u64 = 512;
const CLIENT_OBJECTS: u64 = 1000;
/// The most measurements of the clients during one run.
const SLICES_MAX: usize = 4;
const MEMORY_INTERVAL: Duration = Duration::from_millis(20);

const RCLONE_RATIO_MIN: f64 = 2.0;
const UNCHANGED_SHARE_MAX: f64 = 0.01;
const CLIENT_SHARE_MIN: f64 = 0.8;

/// The contents of a store.
pub struct Case {
    name: &'static str,
    objects: u64,
    bytes: u64,
    /// The number of objects that rclone copies.
    sample: u64,
    /// The concurrency of rclone, and of the load that fills the store.
    transfers: u64,
    /// The gateway's `--memory`. With it, the memory of a run is measured, also with a tenth of the objects.
    memory_mib: Option<u64>,
}

/// The cases that `only` names, or both.
pub fn select(only: &[String], small: u64) -> anyhow::Result<Vec<Case>> {
    let all = vec![
        Case { name: "large", objects: LARGE_OBJECTS, bytes: LARGE_BYTES, sample: LARGE_OBJECTS, transfers: 8, memory_mib: None },
        Case {
            name: "small",
            objects: small,
            bytes: SMALL_BYTES,
            sample: SMALL_SAMPLE.min(small / 10),
            transfers: 32,
            memory_mib: Some(MEMORY_MIB),
        },
    ];
    cases::select_named(all, |case| case.name, only)
}

/// The rates of one direction, in MB of objects per second.
#[derive(Serialize)]
struct Rates {
    cairn: f64,
    rclone: f64,
    /// What the disk allows the store that is written to.
    disk: f64,
}

/// The gateway's peak resident memory during a first backup.
#[derive(Serialize)]
struct Memory {
    objects: u64,
    peak_mib: u64,
}

#[derive(Serialize)]
struct Figures {
    case: &'static str,
    objects: u64,
    object_bytes: u64,
    rclone_objects: u64,
    backup: Rates,
    restore: Rates,
    backup_bytes: u64,
    /// The bytes that a run without changes has written.
    unchanged_bytes: u64,
    memory: Vec<Memory>,
    /// The clients' rate during a run, divided by their rate without one. `None` if the runs were too short.
    client_share: Option<f64>,
}

/// One figure beside its target.
struct Row {
    what: String,
    measured: String,
    target: String,
    is_met: bool,
}

impl Figures {
    fn rows(&self) -> Vec<Row> {
        let mut rows = Vec::new();
        for (what, Rates { cairn, rclone, disk }) in [("First backup", &self.backup), ("Restore", &self.restore)] {
            let ratio = cairn / rclone;
            let is_large = self.object_bytes == LARGE_BYTES;
            let or_disk = if is_large { format!(", or the disk's {disk:.0} MB/s") } else { String::new() };
            rows.push(Row {
                what: what.to_owned(),
                measured: format!("{ratio:.2} times rclone's rate ({} and {} MB/s)", shown(Some(*cairn)), shown(Some(*rclone))),
                target: format!("{RCLONE_RATIO_MIN} times{or_disk}"),
                is_met: ratio >= RCLONE_RATIO_MIN || (is_large && cairn >= disk),
            });
        }
        let share = self.unchanged_bytes as f64 / self.backup_bytes as f64;
        rows.push(Row {
            what: "Written by a run without changes".to_owned(),
            measured: format!("{:.3} % ({} of {} bytes)", share * 100.0, self.unchanged_bytes, self.backup_bytes),
            target: format!("under {} %", UNCHANGED_SHARE_MAX * 100.0),
            is_met: share < UNCHANGED_SHARE_MAX,
        });
        rows.extend(self.memory.iter().map(|Memory { objects, peak_mib }| Row {
            what: format!("Peak RSS with {objects} objects"),
            measured: format!("{peak_mib} MiB"),
            target: format!("`--memory {MEMORY_MIB}MiB`"),
            is_met: *peak_mib <= MEMORY_MIB,
        }));
        rows.push(Row {
            what: "Clients' rate during a run".to_owned(),
            measured: self.client_share.map_or_else(|| "unknown; use fewer --seconds".to_owned(), |share| format!("{share:.2}")),
            target: format!("{CLIENT_SHARE_MIN} of their rate without one"),
            is_met: self.client_share.is_some_and(|share| share >= CLIENT_SHARE_MIN),
        });
        rows
    }
}

/// Runs the benchmark. Fails if a request or a command fails, or a figure misses its target.
pub(super) fn run(mut context: Context<'_>, arguments: &Arguments, small: u64) -> anyhow::Result<ExitCode> {
    for tool in [&provision::MINIO, &provision::RCLONE] {
        tool.provide(&mut context).with_context(|| format!("cannot install {}", tool.name))?;
    }
    let scratch = fresh_scratch(&context)?;
    let machine = machine::describe(&scratch)?;
    let disk = disk_rate(&scratch)?;
    println!("{machine}; sequential writes: {disk:.0} MB/s");
    let mut markdown = format!("{machine}.\n");
    let mut missed = Vec::new();
    let mut all = Vec::new();
    for case in select(&arguments.only, small)? {
        let figures = Bench::start(&mut context, arguments, &scratch, &case)?.measure(disk)?;
        let Case { name, objects, bytes, sample, .. } = case;
        writeln!(markdown, "\n{objects} objects of {} KiB, of which rclone copies {sample}:\n", bytes / KIB)?;
        markdown.push_str("| Figure | Measured | Target |\n|---|---|---|\n");
        for Row { what, measured, target, is_met } in figures.rows() {
            writeln!(markdown, "| {what} | {measured} | {target} |")?;
            if !is_met {
                missed.push(format!("{name} objects: {what}: {measured}"));
            }
        }
        all.push(figures);
    }
    std::fs::remove_dir_all(&scratch).with_context(|| format!("cannot remove {}", scratch.display()))?;
    conclude(context.workspace, arguments, &markdown, &json!(all), &missed)
}

fn megabytes_per_second(bytes: u64, took: Duration) -> f64 {
    bytes as f64 / 1e6 / took.as_secs_f64()
}

/// The rate of a sequential write and its sync, in MB/s.
fn disk_rate(directory: &Path) -> anyhow::Result<f64> {
    let path = directory.join("sequential");
    let block = vec![1; MIB as usize];
    let began = clock::now();
    let mut file = File::create(&path)?;
    (0..DISK_PROBE_MIB).try_for_each(|_| file.write_all(&block))?;
    file.sync_all()?;
    let took = began.elapsed();
    std::fs::remove_file(path)?;
    Ok(megabytes_per_second(DISK_PROBE_MIB * MIB, took))
}

/// Runs the load generator, and returns its requests per second.
fn load(context: &mut Context<'_>, service: &Service, arguments: &str) -> anyhow::Result<f64> {
    let report = super::run_load(context, service, &arguments.split(' ').collect::<Vec<_>>())?;
    ensure!(report["failed"] == 0, "{} requests failed; the first: {}", report["failed"], report["first_failure"]);
    let number = |name: &str| report[name].as_f64().with_context(|| format!("the load generator reports no {name}"));
    Ok(number("requests")? / number("seconds")?)
}

/// An object in the output of `rclone lsjson`.
#[derive(PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Listed {
    path: String,
    size: u64,
    mod_time: String,
}

/// The duration of a command, and the gateway's peak resident bytes meanwhile.
struct Timed {
    took: Duration,
    peak_bytes: u64,
}

struct Bench<'run, 'context> {
    context: &'run mut Context<'context>,
    arguments: &'run Arguments,
    case: &'run Case,
    cairn: Service,
    minio: Service,
    /// The directory of the restored store.
    restored: PathBuf,
}

impl<'run, 'context> Bench<'run, 'context> {
    fn start(
        context: &'run mut Context<'context>,
        arguments: &'run Arguments,
        scratch: &Path,
        case: &'run Case,
    ) -> anyhow::Result<Self> {
        let [source, restored] = ["cairn", "restored"].map(|name| scratch.join(name));
        crate::e2e::fresh_directory(&source)?;
        crate::e2e::fresh_directory(&restored)?;
        let memory = case.memory_mib.map(|mib| format!("--memory={mib}MiB"));
        let cairn = Service::start_on(context, Peer::Cairn, &source, memory.as_deref().as_slice())?;
        let minio = Service::start(context, Peer::MinIo, &scratch.join("minio"), None)?;
        for (service, bucket) in [(&cairn, "bench"), (&cairn, "synced"), (&minio, "backups"), (&minio, "synced")] {
            load(context, service, &format!("create-bucket --bucket {bucket}"))?;
        }
        let mut export = process::without_cairn_variables(context.cairn());
        context.run(export.current_dir(&source).args(["admin", "--data", "data", "master-key", "export", "master.key"]))?;
        Ok(Self { context, arguments, case, cairn, minio, restored })
    }

    fn measure(mut self, disk: f64) -> anyhow::Result<Figures> {
        let &Case { name, objects, bytes, sample, memory_mib, .. } = self.case;
        let mut memory = Vec::new();
        println!("{name} objects: filling the store");
        self.fill("sample/", 0, sample)?;
        let mut rest = 0;
        if memory_mib.is_some() {
            rest = objects / 10 - sample;
            self.fill("rest/", 0, rest)?;
            let peak_bytes = self.timed("a tenth", self.create("tenth"))?.peak_bytes;
            memory.push(Memory { objects: objects / 10, peak_mib: peak_bytes / MIB });
        }
        self.fill("rest/", rest, objects - sample - rest)?;

        let first = self.timed("first backup", self.create("all"))?;
        memory.extend(memory_mib.map(|_| Memory { objects, peak_mib: first.peak_bytes / MIB }));
        let rclone = self.sync("rclone to MinIO", "cairn:bench/sample", "minio:synced/sample")?;
        self.check_sample(Peer::MinIo)?;
        let cairn = megabytes_per_second(objects * bytes, first.took);
        let backup = Rates { cairn, rclone, disk: disk / MINIO_AMPLIFICATION };

        let before = self.files("all")?;
        self.timed("run without changes", self.create("all"))?;
        let unchanged_bytes = self.files("all")?.difference(&before).map(|file| file.size).sum();

        let cairn = megabytes_per_second(objects * bytes, self.restore()?);
        let rclone = self.sync("rclone from MinIO", "minio:synced/sample", "cairn:synced/sample")?;
        self.check_sample(Peer::Cairn)?;
        let restore = Rates { cairn, rclone, disk: disk / CAIRN_AMPLIFICATION };

        let client_share = self.client_share()?;
        self.cairn.remove()?;
        self.minio.remove()?;
        Ok(Figures {
            case: name,
            objects,
            object_bytes: bytes,
            rclone_objects: sample,
            backup,
            restore,
            backup_bytes: before.iter().map(|file| file.size).sum(),
            unchanged_bytes,
            memory,
            client_share,
        })
    }

    fn fill(&mut self, prefix: &str, first: u64, count: u64) -> anyhow::Result<()> {
        if count == 0 {
            return Ok(());
        }
        let &Case { bytes, transfers, .. } = self.case;
        let objects = format!("--bucket bench --prefix {prefix} --bytes {bytes} --first {first} --objects {count}");
        load(self.context, &self.cairn, &format!("put {objects} --connections {} --unsigned", 2 * transfers)).map(drop)
    }

    /// A command whose environment has only the services' access key.
    fn command(&self, program: PathBuf) -> Command {
        let mut command = Command::new(program);
        command.env_clear().env("HOME", self.cairn.directory()).current_dir(self.cairn.directory());
        command.envs([("AWS_ACCESS_KEY_ID", ACCESS_KEY_ID), ("AWS_SECRET_ACCESS_KEY", SECRET_ACCESS_KEY)]);
        command
    }

    /// `cairn backup` with this subcommand, for the backup under a prefix.
    fn backup_command(&self, data: &Path, subcommand: &str, prefix: &str) -> Command {
        let mut command = self.command(self.context.cairn());
        command.args(["backup", "--data"]).arg(data);
        command.args([subcommand, &format!("s3://backups/{prefix}"), "--s3", &self.minio.url()]);
        command
    }

    fn create(&self, prefix: &str) -> Command {
        self.backup_command(Path::new("data"), "create", prefix)
    }

    /// rclone, with the remotes `cairn` and `minio`.
    fn rclone(&self) -> Command {
        let mut command = self.command(provision::RCLONE.program(&self.context.workspace.tools()));
        for (remote, provider, service) in [("CAIRN", "Other", &self.cairn), ("MINIO", "Minio", &self.minio)] {
            let url = service.url();
            let settings = [
                ("TYPE", "s3"),
                ("PROVIDER", provider),
                ("ENDPOINT", url.as_str()),
                ("ACCESS_KEY_ID", ACCESS_KEY_ID),
                ("SECRET_ACCESS_KEY", SECRET_ACCESS_KEY),
            ];
            command.envs(settings.map(|(name, value)| (format!("RCLONE_CONFIG_{remote}_{name}"), value)));
        }
        command.args(["--config", "/dev/null"]).args(RCLONE_OPTIONS);
        command
    }

    fn settle(&self) -> anyhow::Result<()> {
        rustix::fs::sync();
        self.cairn.settled_cpu()?;
        self.minio.settled_cpu().map(drop)
    }

    fn spawn(&mut self, mut command: Command) -> anyhow::Result<Running> {
        self.context.say(&format!("$ {}", process::shown(&command)))?;
        Running::start(&mut command, Streams::to_log(&self.context.log)?)
    }

    /// Runs a command once both services are idle. It reads from the disk, or the second reader would profit from the first.
    fn timed(&mut self, what: &str, command: Command) -> anyhow::Result<Timed> {
        self.settle()?;
        page_cache::evict_all(&self.cairn.directory())?;
        page_cache::evict_all(&self.minio.directory())?;
        let before = self.cairn.resident_bytes()?;
        let mut peak_bytes = before.current;
        let began = clock::now();
        let mut running = self.spawn(command)?;
        let status = loop {
            if let Some(status) = running.ended()? {
                break status;
            }
            ensure!(clock::now() < self.context.deadline, "{what}: timed out");
            // The kernel's peak is exact, but it may be from before the command.
            let now = self.cairn.resident_bytes()?;
            peak_bytes = peak_bytes.max(if now.peak > before.peak { now.peak } else { now.current });
            std::thread::sleep(MEMORY_INTERVAL);
        };
        let took = began.elapsed();
        ensure!(status.success(), "{what}: {status}; the benchmark's log has the output");
        println!("  {what:<20} {:>6.1} s, gateway's RSS up to {} MiB", took.as_secs_f64(), peak_bytes / MIB);
        Ok(Timed { took, peak_bytes })
    }

    /// Copies the sample with rclone, and returns its rate in MB/s.
    fn sync(&mut self, what: &str, from: &str, to: &str) -> anyhow::Result<f64> {
        let mut command = self.rclone();
        let transfers = self.case.transfers.to_string();
        command.args(["sync", from, to, "--transfers", &transfers, "--checkers", &transfers]);
        Ok(megabytes_per_second(self.case.sample * self.case.bytes, self.timed(what, command)?.took))
    }

    /// Checks that rclone has copied the whole sample to this service.
    fn check_sample(&mut self, peer: Peer) -> anyhow::Result<()> {
        let service = if peer == Peer::MinIo { &self.minio } else { &self.cairn };
        let arguments = format!("list --bucket synced --prefix sample/ --objects {} --seconds 0.5", self.case.sample);
        load(self.context, service, &arguments).map(drop)
    }

    fn files(&self, prefix: &str) -> anyhow::Result<BTreeSet<Listed>> {
        let mut command = self.rclone();
        command.args(["lsjson", "--recursive", "--files-only", "--no-mimetype", &format!("minio:backups/{prefix}")]);
        serde_json::from_str(&process::capture(&mut command)?).context("rclone's listing is not JSON")
    }

    /// Restores the backup into a new store, and reads some of its objects. Returns the duration of the restore.
    fn restore(&mut self) -> anyhow::Result<Duration> {
        let mut command = self.backup_command(&self.restored.join("data"), "restore", "all");
        command.args(["--master-key-file", "master.key"]);
        let took = self.timed("restore", command)?.took;
        let service = Service::start_on(self.context, Peer::Cairn, &self.restored, &[])?;
        let &Case { objects, bytes, sample, .. } = self.case;
        for (prefix, count) in [("sample/", sample), ("rest/", objects - sample)] {
            if count > 0 {
                let read = format!("get --bucket bench --prefix {prefix} --bytes {bytes} --objects {count}");
                load(self.context, &service, &format!("{read} --connections 4 --seconds 0.5"))?;
            }
        }
        service.remove()?;
        Ok(took)
    }

    /// The rate of the mixed load on objects of 4 KiB. Each call writes the same keys.
    fn client_rate(&mut self) -> anyhow::Result<f64> {
        let connections = self.arguments.connections.first().context("--connections is empty")?;
        let objects = format!("--bucket bench --prefix clients/ --objects {CLIENT_OBJECTS}");
        let arguments = format!("mixed {objects} --connections {connections} --seconds {}", self.arguments.seconds);
        load(self.context, &self.cairn, &arguments)
    }

    /// The median over the rounds of the clients' rate during a first backup, divided by their rate just before and after it.
    fn client_share(&mut self) -> anyhow::Result<Option<f64>> {
        let arguments = format!("put --bucket bench --prefix clients/ --objects {CLIENT_OBJECTS} --connections 16");
        load(self.context, &self.cairn, &arguments)?;
        self.settle()?;
        let mut shares = Vec::new();
        let mut before = self.client_rate()?;
        for round in 0..self.arguments.rounds {
            let during = self.rates_during_run(&format!("round-{round}"))?;
            rustix::fs::sync();
            let after = self.client_rate()?;
            println!("  clients' requests/s: {before:.0} before a run, {during:.0?} during it, {after:.0} after it");
            if !during.is_empty() {
                shares.push(during.iter().sum::<f64>() / during.len() as f64 / f64::midpoint(before, after));
            }
            before = after;
        }
        Ok(median(shares))
    }

    /// Starts a backup under a new prefix, measures the clients while it runs, and stops it.
    fn rates_during_run(&mut self, prefix: &str) -> anyhow::Result<Vec<f64>> {
        let mut run = self.spawn(self.create(prefix))?;
        let mut rates = Vec::new();
        while rates.len() < SLICES_MAX {
            let rate = self.client_rate()?;
            // The command notices the end of its run late, so the gateway is asked.
            let mut status = self.command(self.context.cairn());
            let status = process::capture(status.args(["backup", "--data", "data", "--json", "status"]))?;
            let status: Value = serde_json::from_str(&status)?;
            ensure!(status["directory"] == format!("s3://backups/{prefix}"), "the run has not started: {status}");
            if status["state"] != "running" {
                break;
            }
            rates.push(rate);
        }
        // This fails if the run has ended, and the stopped run's command fails too.
        self.command(self.context.cairn()).args(["backup", "--data", "data", "stop"]).output()?;
        run.wait(self.context.deadline)?;
        Ok(rates)
    }
}
