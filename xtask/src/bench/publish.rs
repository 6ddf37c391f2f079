//! `cargo xtask bench --publish`: measures one build beside all peers, and writes every published comparison from that run.
//!
//! The run is saved beside the performance page. A unit test fails if the README, the page or the chart differs from it.

mod chart;
pub mod figures;
mod tables;

use std::path::Path;
use std::process::{Command, ExitCode};

use anyhow::{Context as _, ensure};

use super::peers::Peer;
use super::report::between_markers;
use super::{Arguments, balancer, clusters, embedded, machine, workloads};
use crate::dist::write;
use crate::process::capture;
use crate::steps::Context;
use figures::{Run, Table};

const SAVED: &str = "docs/reference/performance.json";
const PAGE: &str = "docs/reference/performance.md";
const CHART: &str = "docs/reference/performance.svg";

/// The operations that are measured at one gateway, in both modes.
const OPERATIONS: &str = "put-4k,put-1m,put-10m,multipart,uncached-4k,uncached-1m,uncached-10m,get-4k,get-10m,list,mixed";
/// In clustered mode, this one needs gateways without a chunk cache, because a round reads its objects several times.
const LARGE_UNCACHED: &str = "uncached-10m";
/// A workload runs for only a few seconds, and most of its time is the client's own. Its median therefore needs more rounds.
const WORKLOAD_ROUNDS_MIN: usize = 7;

/// Measures, saves the run and rewrites the pages. A missed target is published like any other figure.
pub fn run(context: &mut Context<'_>, arguments: &Arguments) -> anyhow::Result<ExitCode> {
    let version = capture(Command::new(context.cairn()).arg("--version"))?.trim().to_owned();
    let machine = machine::describe(&super::fresh_scratch(context)?)?.to_string();
    let with = |operations: &str, unsigned: bool| Arguments {
        only: operations.split(',').map(str::to_owned).collect(),
        unsigned,
        ..arguments.clone()
    };
    let peers = [Peer::Cairn, Peer::SeaweedFs, Peer::MinIo, Peer::Garage];
    let embedded = Table::of(&embedded::measure(context, &with(OPERATIONS, false), &peers)?)?;
    let mut with_cache = with(OPERATIONS, true);
    with_cache.only.retain(|operation| operation != LARGE_UNCACHED);
    let without_cache = Arguments { no_chunk_cache: true, ..with(LARGE_UNCACHED, true) };
    let mut in_lab = |arguments| clusters::measure(context, arguments, |_, _| Ok(())).map(|(results, ())| results);
    let clustered = Table::of(&in_lab(&with_cache)?.with_cases_of(in_lab(&without_cache)?))?;
    let run = Run {
        version,
        machine,
        seconds: arguments.seconds,
        large_seconds: arguments.seconds,
        large_get_seconds: arguments.seconds,
        embedded,
        clustered,
        balancer: Table::of(&balancer::measure(context, arguments)?)?,
        workloads: workloads::measure(
            context,
            &Arguments { rounds: arguments.rounds.max(WORKLOAD_ROUNDS_MIN), ..arguments.clone() },
        )?
        .0,
    };
    let root = context.workspace.root();
    // One row for each line keeps the file's diffs readable.
    write(&root.join(SAVED), serde_json::to_string(&run)?.replace("{\"title\"", "\n{\"title\"") + "\n")?;
    render(root)
}

/// Rewrites the pages and the chart from the saved run.
pub fn render(root: &Path) -> anyhow::Result<ExitCode> {
    for (path, text) in rendered(root)? {
        write(&root.join(path), text)?;
        println!("wrote {path}");
    }
    Ok(ExitCode::SUCCESS)
}

/// The path and the whole text of each file that shows the saved run.
fn rendered(root: &Path) -> anyhow::Result<[(&'static str, String); 3]> {
    let read = |path: &str| std::fs::read_to_string(root.join(path)).with_context(|| format!("cannot read {path}"));
    let run: Run = serde_json::from_str(&read(SAVED)?).with_context(|| format!("cannot parse {SAVED}"))?;
    ensure!(run.tables().iter().all(|(_, table)| !table.rows.is_empty()), "{SAVED} has an empty table");
    let filled = |path: &str, sections: &[(&str, String)]| {
        sections.iter().try_fold(read(path)?, |page, (section, text)| {
            between_markers(&page, section, text).with_context(|| format!("{path} has no markers for {section}"))
        })
    };
    let page = [
        ("run", tables::summary(&run)),
        ("embedded", run.embedded.markdown()),
        ("clustered", run.clustered.markdown()),
        ("balancer", run.balancer.markdown()),
        ("workloads", run.workloads.markdown()),
    ];
    Ok([
        ("README.md", filled("README.md", &[("run", tables::readme(&run)?)])?),
        (PAGE, filled(PAGE, &page)?),
        (CHART, chart::svg(&run)?),
    ])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_published_figures_are_those_of_the_saved_run() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        for (path, text) in rendered(&root).unwrap() {
            let published = std::fs::read_to_string(root.join(path)).unwrap();
            assert!(published == text, "{path} differs from {SAVED}; run `cargo xtask bench --render`");
        }
    }
}
