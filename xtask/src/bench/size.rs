//! `cargo xtask bench --size`: measures request costs in buckets of several sizes, relative to the first size.
//!
//! The buckets are filled directly through the catalog, and `crates/cairn/examples/fill.rs` describes their keys. Each size also
//! has a bucket with the same number of versions, ten per object.
//!
//! One service per size runs throughout, and the services take turns for each case so that noise affects all of them. Figures are
//! medians of the rounds, and ratios are medians of the rounds' ratios. Reads are measured before writes, because writes add
//! files that reads must search. All services are warm: idle compaction has finished, and each case has run for a few seconds on
//! other objects.
//!
//! The catalog files are loaded into the page cache before each measurement, except for the cases that empty it, and the disk
//! reads of each case are reported. At the smallest allowed size the rows are in memory regardless, because writing the bodies
//! for the GET case overwrites every object. Startup time is measured after `kill -9`, once after filling and once after the
//! load.

use std::fmt::Write as _;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde_json::json;

use super::peers::{ACCESS_KEY_ID, Peer, SECRET_ACCESS_KEY, Service};
use super::report::median;
use super::subject::Endpoint as _;
use super::{Arguments, bytes_below, machine, page_cache};
use crate::clock;
use crate::steps::Context;

/// The number of common prefixes at the root: `many/` and the other folders.
const FOLDERS: u64 = 91;
/// The number of 4 KiB objects for the GET case. They are spread evenly among the others.
const READ_OBJECTS: u64 = 10_000;
/// The number of versions per object in the versioned bucket.
const VERSIONS: u64 = 10;
/// The warm-up time of each case, which is enough for tens of thousands of HEAD requests.
const WARM_UP_SECONDS: f64 = 4.0;
/// An idle service starts to compact its catalog this long after the last write.
const SETTLES_AFTER: Duration = Duration::from_secs(15);
/// A ratio to the first size above this is highlighted.
const RATIO_MAX: f64 = 1.5;
/// The table omits a case's disk reads if they are below this at every size.
const DISK_READ_KIB_SHOWN_MIN: f64 = 0.05;

/// The result of one measurement.
#[derive(Clone, Copy)]
struct Cost {
    requests_per_second: f64,
    p50_ms: f64,
    p99_ms: f64,
    cpu_ms: f64,
    disk_read_kib: f64,
}

/// Selects one figure of a result.
type Figure = fn(&Cost) -> f64;

/// When a case is measured. Writes add files that reads must search, and deletes add tombstones that listings must skip. Reads
/// are therefore measured first, and one listing is repeated after each.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Settled,
    /// Like [`Self::Settled`], with the catalog evicted from the page cache.
    Uncached,
    Writes,
    AfterWrites,
    AfterDeletion,
}

/// A measured request and its load generator arguments.
struct Case {
    phase: Phase,
    name: &'static str,
    bucket: &'static str,
    arguments: Vec<String>,
}

/// The service and the results for one bucket size.
struct Size {
    objects: u64,
    service: Service,
    /// By case, then by round.
    costs: Vec<Vec<Cost>>,
    fill_seconds: f64,
    /// The time to delete the largest folder.
    deletion_seconds: f64,
    start_ms: f64,
    start_after_load_ms: f64,
    resident_bytes: u64,
    resident_bytes_max: u64,
    disk_bytes: u64,
}

impl Size {
    fn median(&self, case: usize, figure: Figure) -> f64 {
        median(self.costs.get(case).into_iter().flatten().map(figure).collect()).unwrap_or(0.0)
    }

    /// The median of the rounds' ratios.
    fn ratio(&self, first: &Self, case: usize, figure: Figure) -> f64 {
        let of = |size: &Self| size.costs.get(case).into_iter().flatten().map(figure).collect::<Vec<_>>();
        median(of(self).into_iter().zip(of(first)).map(|(ours, first)| ours / first).collect()).unwrap_or(0.0)
    }
}

fn cases(objects: u64) -> Vec<Case> {
    let case = |phase, name, bucket, arguments: &str| Case {
        phase,
        name,
        bucket,
        arguments: arguments.split(' ').map(ToOwned::to_owned).collect(),
    };
    let many = objects / 10;
    let versioned = objects / VERSIONS;
    let head = format!("head --filled {objects} --objects {objects}");
    vec![
        case(
            Phase::Settled,
            "LIST a page, anywhere in the largest folder",
            "bench",
            &format!("list-at --prefix many/ --objects {many}"),
        ),
        case(Phase::Settled, "LIST by delimiter at the root", "bench", &format!("list-folders --objects {FOLDERS}")),
        case(
            Phase::Settled,
            "LIST a page of versions, anywhere",
            "versions",
            &format!("list-versions-at --prefix many/ --objects {versioned} --versions {VERSIONS}"),
        ),
        case(Phase::Settled, "HEAD of any object", "bench", &head),
        case(
            Phase::Settled,
            "GET 4 KiB",
            "bench",
            &format!("get --filled {objects} --objects {READ_OBJECTS} --stride {}", objects / READ_OBJECTS),
        ),
        case(Phase::Uncached, "HEAD of any object, page cache emptied", "bench", &head),
        case(Phase::Writes, "PUT 4 KiB, new keys among the others", "bench", &format!("put-between --filled {objects}")),
        case(
            Phase::AfterWrites,
            "LIST by delimiter at the root, after these writes",
            "bench",
            &format!("list-folders --objects {FOLDERS}"),
        ),
        case(
            Phase::AfterDeletion,
            "LIST by delimiter at the root, after the largest folder was deleted",
            "bench",
            &format!("list-folders --objects {}", FOLDERS - 1),
        ),
    ]
}

/// Measures each size. Fails if any request fails.
pub(super) fn run(mut context: Context<'_>, arguments: &Arguments) -> anyhow::Result<ExitCode> {
    for objects in &arguments.size {
        ensure!(*objects >= READ_OBJECTS, "{objects} objects are too few: {READ_OBJECTS} are read");
    }
    if !arguments.no_build {
        let build = ["build", "--locked", "--release", "--package", "cairn", "--example", "fill"];
        context.run(&mut context.workspace.cargo(&build)).context("cannot build the fill example")?;
    }
    let scratch = context.workspace.target().join("bench");
    crate::e2e::fresh_directory(&scratch)?;
    let machine = machine::describe(&scratch)?;
    println!("{machine}");
    if arguments.console {
        return super::console::run(&mut context, &scratch, &arguments.size);
    }
    let mut sizes = Vec::new();
    for objects in &arguments.size {
        sizes.push(start(&mut context, &scratch, *objects)?);
    }
    std::thread::sleep(SETTLES_AFTER);
    for size in &sizes {
        size.service.settled_cpu()?;
    }
    let phases = [
        (Phase::Settled, "reads"),
        (Phase::Uncached, "reads from the disk"),
        (Phase::Writes, "writes"),
        (Phase::AfterWrites, "reads after writes"),
        (Phase::AfterDeletion, "reads after deletion"),
    ];
    for (phase, words) in phases {
        if phase == Phase::AfterWrites {
            std::thread::sleep(SETTLES_AFTER);
        }
        if phase == Phase::AfterDeletion {
            for size in &mut sizes {
                delete_largest_folder(&mut context, size)?;
            }
        }
        for round in 0..arguments.rounds {
            println!("{words}, round {} of {}", round + 1, arguments.rounds);
            self::round(&mut context, arguments, &mut sizes, round, phase)?;
        }
    }
    for size in &mut sizes {
        finish(&mut context, size)?;
    }
    std::fs::remove_dir_all(&scratch).with_context(|| format!("cannot remove {}", scratch.display()))?;
    println!("\nMedians of {} rounds. {machine}.\n\n{}", arguments.rounds, markdown(&sizes));
    if let Some(path) = &arguments.json {
        let text = format!("{:#}\n", json!(sizes.iter().map(as_json).collect::<Vec<_>>()));
        std::fs::write(path, text).with_context(|| format!("cannot write {}", path.display()))?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Fills a plain and a versioned bucket of this size, and starts the service on them.
fn start(context: &mut Context<'_>, scratch: &Path, objects: u64) -> anyhow::Result<Size> {
    let directory = scratch.join(format!("size-{objects}"));
    crate::e2e::fresh_directory(&directory)?;
    let began = clock::now();
    fill(context, &directory, &["--bucket", "bench", "--objects", &objects.to_string()])?;
    let fill_seconds = began.elapsed().as_secs_f64();
    let versions = objects.to_string();
    let of_each = VERSIONS.to_string();
    fill(context, &directory, &["--bucket", "versions", "--objects", &versions, "--versions", &of_each])?;
    // The first start compacts the freshly filled catalog. It is killed once it is idle.
    let first = Service::start_on(context, Peer::Cairn, &directory, &[])?;
    first.settled_cpu()?;
    first.kill();
    let began = clock::now();
    let service = Service::start_on(context, Peer::Cairn, &directory, &[])?;
    let start_ms = began.elapsed().as_secs_f64() * 1e3;
    println!("{objects} objects: filled in {fill_seconds:.0} s, ready {start_ms:.0} ms after the start");
    let filled = objects.to_string();
    let stride = (objects / READ_OBJECTS).to_string();
    let count = READ_OBJECTS.to_string();
    let bodies = ["put", "--filled", &filled, "--stride", &stride, "--objects", &count, "--connections", "16"];
    load(context, &service, "bench", &bodies)?;
    Ok(Size {
        objects,
        service,
        costs: cases(objects).iter().map(|_| Vec::new()).collect(),
        fill_seconds,
        deletion_seconds: 0.0,
        start_ms,
        start_after_load_ms: 0.0,
        resident_bytes: 0,
        resident_bytes_max: 0,
        disk_bytes: 0,
    })
}

pub(super) fn fill(context: &mut Context<'_>, directory: &Path, arguments: &[&str]) -> anyhow::Result<()> {
    let mut fill =
        crate::process::without_cairn_variables(context.workspace.target().join("release").join("examples").join("fill"));
    fill.args(arguments)
        .arg("--data")
        .arg(directory.join("data"))
        .env("CAIRN_ROOT_ACCESS_KEY_ID", ACCESS_KEY_ID)
        .env("CAIRN_ROOT_SECRET_ACCESS_KEY", SECRET_ACCESS_KEY);
    context.run(&mut fill).context("cannot fill the bucket")
}

fn round(context: &mut Context<'_>, arguments: &Arguments, sizes: &mut [Size], round: usize, phase: Phase) -> anyhow::Result<()> {
    let seconds = arguments.seconds.to_string();
    let count = sizes.first().map_or(0, |first| first.costs.len());
    for index in 0..count {
        let mut order: Vec<usize> = (0..sizes.len()).collect();
        if round % 2 == 1 {
            order.reverse();
        }
        for at in order {
            let size = &mut sizes[at];
            let case = &cases(size.objects)[index];
            if case.phase != phase {
                continue;
            }
            let is_put = phase == Phase::Writes;
            if round == 0 && !is_put {
                let warm_up = WARM_UP_SECONDS.to_string();
                let words: Vec<&str> = case.arguments.iter().map(String::as_str).chain(["--seconds", &warm_up]).collect();
                load(context, &size.service, case.bucket, &words)?;
            }
            rustix::fs::sync();
            let prepare = if phase == Phase::Uncached { page_cache::empty } else { page_cache::fill };
            prepare(&size.service.directory().join("data")).context("cannot prepare the page cache")?;
            let before = size.service.settled_cpu()?;
            let read_before = size.service.disk_read_bytes()?;
            // Read different objects in each round.
            let seed = (index * arguments.rounds + round + 1).to_string();
            let more_words = ["--seconds", &seconds, "--seed", &seed];
            let words: Vec<&str> = case.arguments.iter().map(String::as_str).chain(more_words).collect();
            // Write new keys in each round, so that no PUT is an overwrite.
            let first = (round as u64 * 1_000_000_000).to_string();
            let more: &[&str] = if is_put { &["--first", &first] } else { &[] };
            let output = load(context, &size.service, case.bucket, &[&words, more].concat())?;
            let cpu = size.service.settled_cpu()?.saturating_sub(before);
            let cost = cost(&output, cpu, size.service.disk_read_bytes()?.saturating_sub(read_before))?;
            println!(
                "  {:<44} {:>9}  p50 {:>7.3} ms  p99 {:>8.3} ms  CPU {:>7.3} ms  disk {:>6.1} KiB",
                case.name, size.objects, cost.p50_ms, cost.p99_ms, cost.cpu_ms, cost.disk_read_kib
            );
            size.costs[index].push(cost);
        }
    }
    Ok(())
}

fn delete_largest_folder(context: &mut Context<'_>, size: &mut Size) -> anyhow::Result<()> {
    let filled = size.objects.to_string();
    let objects = (size.objects / 10).to_string();
    let words = ["delete-many", "--filled", &filled, "--objects", &objects, "--connections", "4"];
    let output = load(context, &size.service, "bench", &words)?;
    size.deletion_seconds = output["seconds"].as_f64().unwrap_or(0.0);
    println!(
        "{objects} objects deleted in {:.1} s, 99 % of requests within {:.1} ms",
        size.deletion_seconds,
        output["p99_us"].as_f64().unwrap_or(0.0) / 1e3
    );
    Ok(())
}

/// Measures memory and disk use after the load, and the startup time after a crash under load.
fn finish(context: &mut Context<'_>, size: &mut Size) -> anyhow::Result<()> {
    let resident = size.service.resident_bytes()?;
    size.resident_bytes = resident.current;
    size.resident_bytes_max = resident.peak;
    size.disk_bytes = bytes_below(&size.service.directory().join("data"))?;
    // Kill the service right after writes, so that it has a log to replay.
    let words = ["put-between", "--filled", &size.objects.to_string(), "--first", "999000000000", "--connections", "16"];
    load(context, &size.service, "bench", &[&words[..], &["--seconds", "2"]].concat())?;
    size.service.kill_in_place();
    let began = clock::now();
    let again = Service::start_on(context, Peer::Cairn, &size.service.directory(), &[])?;
    size.start_after_load_ms = began.elapsed().as_secs_f64() * 1e3;
    size.resident_bytes_max = size.resident_bytes_max.max(again.resident_bytes()?.peak);
    again.remove()
}

/// Runs the load generator; every request must succeed.
fn load(context: &mut Context<'_>, service: &Service, bucket: &str, arguments: &[&str]) -> anyhow::Result<serde_json::Value> {
    let output = super::run_load(context, service, &[arguments, &["--bucket", bucket]].concat())?;
    ensure!(output["failed"] == 0, "{} requests failed; the first: {}", output["failed"], output["first_failure"]);
    Ok(output)
}

fn cost(output: &serde_json::Value, cpu: Duration, disk_read_bytes: u64) -> anyhow::Result<Cost> {
    let number = |name: &str| output[name].as_f64().unwrap_or(0.0);
    let requests = number("requests");
    ensure!(requests > 0.0, "no request succeeded: {output}");
    let requests_per_second = requests / number("seconds").max(1e-9);
    Ok(Cost {
        requests_per_second,
        p50_ms: number("p50_us") / 1e3,
        p99_ms: number("p99_us") / 1e3,
        cpu_ms: cpu.as_secs_f64() * 1e3 / requests,
        disk_read_kib: f64::from(u32::try_from(disk_read_bytes >> 10).unwrap_or(u32::MAX)) / requests,
    })
}

fn markdown(sizes: &[Size]) -> String {
    let mut text = String::from("| one connection |");
    let mut row = |name: &str, value: &dyn Fn(&Size) -> String| {
        let cells: Vec<String> = sizes.iter().map(value).collect();
        let _ = write!(text, "{name} {} |", cells.join(" | "));
    };
    let Some(first) = sizes.first() else { return text };
    row("", &|of| format!("{} objects", of.objects));
    row("\n|---|", &|_| "---:".to_owned());
    for (index, case) in cases(first.objects).iter().enumerate() {
        for (title, figure) in [("p50 ms", (|cost| cost.p50_ms) as Figure), ("CPU ms", |cost| cost.cpu_ms)] {
            row(&format!("\n| {}: {title} |", case.name), &|size| {
                let ratio = size.ratio(first, index, figure);
                let mark = if ratio > RATIO_MAX { "**" } else { "" };
                format!("{:.3} ({mark}{ratio:.2}{mark})", size.median(index, figure))
            });
        }
        let disk_read_kib = |size: &Size| size.median(index, |cost| cost.disk_read_kib);
        if sizes.iter().any(|size| disk_read_kib(size) >= DISK_READ_KIB_SHOWN_MIN) {
            row(&format!("\n| {}: read from the disk, KiB |", case.name), &|size| format!("{:.1}", disk_read_kib(size)));
        }
    }
    row("\n| ready after a start, killed while idle, s |", &|of| format!("{:.2}", of.start_ms / 1e3));
    row("\n| ready after a start, killed after writes, s |", &|of| format!("{:.2}", of.start_after_load_ms / 1e3));
    row("\n| resident at the end / at most, MiB |", &|of| {
        format!("{} / {}", of.resident_bytes >> 20, of.resident_bytes_max >> 20)
    });
    row("\n| files of all three zones, MiB |", &|of| (of.disk_bytes >> 20).to_string());
    let number = |of: &Size| f64::from(u32::try_from(of.objects).unwrap_or(u32::MAX));
    row("\n| filling through the catalog, objects/s |", &|of| format!("{:.0}", number(of) / of.fill_seconds));
    row("\n| deleting the largest folder, 1,000 objects a request, objects/s |", &|of| {
        format!("{:.0}", number(of) / 10.0 / of.deletion_seconds)
    });
    text
}

fn as_json(size: &Size) -> serde_json::Value {
    let cases = cases(size.objects);
    json!({
        "objects": size.objects,
        "costs": cases.iter().enumerate().map(|(index, case)| json!({
            "name": case.name,
            "requests_per_second": size.median(index, |cost| cost.requests_per_second),
            "p50_ms": size.median(index, |cost| cost.p50_ms),
            "p99_ms": size.median(index, |cost| cost.p99_ms),
            "cpu_ms": size.median(index, |cost| cost.cpu_ms),
            "disk_read_kib": size.median(index, |cost| cost.disk_read_kib),
        })).collect::<Vec<_>>(),
        "start_ms": size.start_ms,
        "start_after_load_ms": size.start_after_load_ms,
        "resident_bytes": size.resident_bytes,
        "resident_bytes_max": size.resident_bytes_max,
        "disk_bytes": size.disk_bytes,
        "fill_seconds": size.fill_seconds,
        "deletion_seconds": size.deletion_seconds,
    })
}
