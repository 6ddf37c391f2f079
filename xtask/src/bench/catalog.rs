//! `cargo xtask bench --catalog`: measures requests on PostgreSQL catalogs of several sizes, relative to the first size.
//!
//! Each size is a clustered store on loopback with one gateway. Its PostgreSQL server has no standby and does not sync, so no
//! fixed wait hides the cost of the larger tables. The stores take turns, and ratios are medians of the rounds' ratios.
//!
//! The catalogs are filled with SQL. The objects have inline bodies, because a cloned blob would have no chunks.

use std::fmt::Write as _;
use std::path::Path;
use std::process::{Command, ExitCode};

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};

use super::cases::{KIB, MIB};
use super::report::{Figure, Measurement, median, shown};
use super::{Arguments, conclude, load_generator, machine, page_cache, report_of};
use crate::e2e::Keys;
use crate::e2e::release::gateway::Gateway;
use crate::e2e::release::store::{Mode, Store};
use crate::provision::{POSTGRESQL, SEAWEEDFS};
use crate::steps::Context;
use crate::{clock, process};

/// The most that a median latency may grow from the first size.
const RATIO_MAX: f64 = 1.3;
/// The number of distinct bodies that the load generator writes and expects.
const TEMPLATES: u64 = 1024;
/// The size of the cloned bodies.
const BODY_BYTES: u64 = 64;
/// The case without the page cache. It measures the disk, so it has no target.
const UNCACHED: &str = "GET of any object, page cache emptied";
/// The objects whose rows are weighed.
const WEIGHED: [(&str, u64); 3] =
    [("4 KiB, inline", 4 * KIB), ("256 KiB, one chunk", 256 * KIB), ("10 MiB, two chunks", 10 * MIB)];

/// Each case's title and load. Listings come before PUTs, whose keys they do not expect.
fn cases(objects: u64, round: usize) -> [(&'static str, String); 6] {
    let first = round * 2_000_000;
    let put = |bytes: u64, first: usize| format!("put-between --filled {objects} --bytes {bytes} --first {first}");
    let get = format!("get --filled {objects} --objects {objects} --bytes {BODY_BYTES}");
    [
        ("GET of any object", get.clone()),
        ("LIST 1,000 keys that were written together", format!("list-at --prefix many/ --objects {}", objects / 10)),
        ("LIST 1,000 keys that were written far apart", format!("list-at --prefix folder-45/ --objects {}", objects / 100)),
        ("PUT 4 KiB", put(4 * KIB, first)),
        ("PUT 256 KiB", put(256 * KIB, first + 1_000_000)),
        (UNCACHED, get),
    ]
}

/// A store of one size.
struct Catalog {
    objects: u64,
    gateway: Gateway,
    store: Store,
}

/// Runs the benchmark.
pub fn run(mut context: Context<'_>, arguments: &Arguments) -> anyhow::Result<ExitCode> {
    for tool in [&POSTGRESQL, &SEAWEEDFS] {
        tool.provide(&mut context).with_context(|| format!("cannot install {}", tool.name))?;
    }
    let scratch = context.workspace.target().join("bench");
    crate::e2e::fresh_directory(&scratch)?;
    let machine = machine::describe(&scratch)?;
    println!("{machine}");
    let mut catalogs = Vec::new();
    for (index, &objects) in arguments.catalog.iter().enumerate() {
        let mut store = Store::create(&mut context, Mode::Clustered, &scratch.join(index.to_string()))?;
        let binary = context.cairn();
        let catalog = Catalog { objects, gateway: store.serve(&mut context, &binary)?, store };
        catalog.fill(&mut context)?;
        catalogs.push(catalog);
    }
    let mut markdown = format!("Medians of {} rounds. {machine}.\n\n", arguments.rounds);
    markdown.push_str("| Operation | Versions | p50 ms | p99 ms | p50 ratio | p99 ratio |\n|---|--:|--:|--:|--:|--:|\n");
    let mut rows = Vec::new();
    let mut missed = Vec::new();
    for (case, (title, _)) in cases(0, 0).into_iter().enumerate() {
        for catalog in &catalogs {
            catalog.set_page_cache(title != UNCACHED)?;
        }
        let measured = measure(&mut context, &catalogs, case, arguments)?;
        for (catalog, rounds) in catalogs.iter().zip(&measured) {
            let figures: [Figure; 2] = [|measured| measured.p50_ms, |measured| measured.p99_ms];
            let [p50, p99] = figures.map(|figure| median(rounds.iter().map(figure).collect()));
            let [ratio, p99_ratio] = figures.map(|figure| {
                median(rounds.iter().zip(&measured[0]).map(|(ours, first)| figure(ours) / figure(first)).collect())
            });
            let objects = catalog.objects;
            let cells = [p50, p99, ratio, p99_ratio].map(shown).join(" | ");
            writeln!(markdown, "| {title} | {objects} | {cells} |")?;
            rows.push(json!({"case": title, "versions": objects, "p50_ms": p50, "p99_ms": p99, "p50_ratio": ratio}));
            if title != UNCACHED && ratio.is_some_and(|ratio| ratio > RATIO_MAX) {
                missed.push(format!("{title}, {objects} versions: the ratio is {}, and the target is {RATIO_MAX}", shown(ratio)));
            }
        }
    }
    markdown.push_str("\n| Object | Version, bytes | Blob | Inline body |\n|---|--:|--:|--:|\n");
    let mut row_bytes = json!({});
    for (title, bytes) in WEIGHED {
        let sizes = catalogs[0].weigh(&mut context, bytes)?;
        writeln!(markdown, "| {title} | {} | {} | {} |", sizes["current_versions"], sizes["blobs"], sizes["inline_bodies"])?;
        row_bytes[title] = sizes;
    }
    drop(catalogs);
    std::fs::remove_dir_all(&scratch).with_context(|| format!("cannot remove {}", scratch.display()))?;
    let json = json!({"machine": machine.to_string(), "cases": rows, "row_bytes": row_bytes});
    conclude(context.workspace, arguments, &markdown, &json, &missed)
}

/// Measures one case on one connection. Returns the results by catalog, then by round.
fn measure(
    context: &mut Context<'_>,
    catalogs: &[Catalog],
    case: usize,
    arguments: &Arguments,
) -> anyhow::Result<Vec<Vec<Measurement>>> {
    let mut measured = vec![Vec::new(); catalogs.len()];
    // Round 0 is a warm-up.
    for round in 0..=arguments.rounds {
        for index in (0..catalogs.len()).map(|turn| (turn + round) % catalogs.len()) {
            let catalog = &catalogs[index];
            let (title, load) = &cases(catalog.objects, round)[case];
            let report = catalog.load(context, &format!("{load} --seed {case}{round} --seconds {}", arguments.seconds))?;
            let measurement = Measurement::read(&report, std::time::Duration::ZERO)?;
            println!("  {title}, {} versions: p50 {:.3} ms", catalog.objects, measurement.p50_ms);
            if round > 0 {
                measured[index].push(measurement);
            }
        }
    }
    Ok(measured)
}

impl Catalog {
    fn fill(&self, context: &mut Context<'_>) -> anyhow::Result<()> {
        let started = clock::now();
        let objects = self.objects;
        self.load(context, "create-bucket")?;
        self.load(context, &format!("put --prefix template/ --objects {TEMPLATES} --bytes {BODY_BYTES} --connections 8"))?;
        // The clones take two numbers each, which the gateway must not assign again.
        let numbers = (2 * objects).next_multiple_of(4096);
        let first = self.sql(&format!("SELECT setval('cairn.numbers', nextval('cairn.numbers') + {numbers}) - {numbers};"))?;
        let fill = |versions: bool| {
            let variables = format!("\\set objects {objects}\n\\set templates {TEMPLATES}\n\\set first {first}\n");
            self.sql(&format!("{variables}\\set versions {versions}\n{}", include_str!("catalog/fill.sql")))
        };
        std::thread::scope(|scope| {
            let versions = scope.spawn(|| fill(true));
            fill(false)?;
            versions.join().ok().context("the fill panicked")?
        })?;
        let size = self.sql("CHECKPOINT; SELECT pg_size_pretty(pg_database_size(current_database()));")?;
        rustix::fs::sync();
        println!("{objects} versions: {size}, filled in {:.0} s", started.elapsed().as_secs_f64());
        Ok(())
    }

    /// Reads the tables into the page cache, or evicts them. PostgreSQL keeps its own buffers.
    fn set_page_cache(&self, is_filled: bool) -> anyhow::Result<()> {
        let tables = Path::new(&self.sql("CHECKPOINT; SHOW data_directory;")?).join("base");
        rustix::fs::sync();
        if is_filled { page_cache::fill_all(&tables) } else { page_cache::evict_all(&tables) }
    }

    /// The bytes that an object of this size takes in each table.
    fn weigh(&self, context: &mut Context<'_>, bytes: u64) -> anyhow::Result<Value> {
        self.load(context, &format!("put --prefix w --first {bytes} --objects 1 --bytes {bytes}"))?;
        let sizes = self.sql(&format!("\\set name w{bytes:08}\n{}", include_str!("catalog/row_bytes.sql")))?;
        serde_json::from_str(&sizes).context("the sizes are not JSON")
    }

    /// Runs a `psql` script and returns its output.
    fn sql(&self, script: &str) -> anyhow::Result<String> {
        let mut psql = self.store.postgresql().context("the store has no PostgreSQL")?.psql();
        Ok(process::capture_with_input(&mut psql, script)?.trim().to_owned())
    }

    /// Runs a load in which no request may fail.
    fn load(&self, context: &mut Context<'_>, load: &str) -> anyhow::Result<Value> {
        let mut command = Command::new(load_generator(context));
        command.args(load.split(' ')).args(["--bucket", "bench", "--endpoint", &self.gateway.s3_address()]);
        command.env("AWS_ACCESS_KEY_ID", Keys::ACCESS_KEY_ID).env("AWS_SECRET_ACCESS_KEY", Keys::SECRET_ACCESS_KEY);
        let report = report_of(context, &mut command)?;
        ensure!(report["failed"] == 0, "{load}: {} requests failed; the first: {}", report["failed"], report["first_failure"]);
        Ok(report)
    }
}
