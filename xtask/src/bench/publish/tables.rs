//! The Markdown of a published run.

use std::fmt::Write as _;

use anyhow::Context as _;

use super::figures::{Comparison, Run, Table};
use crate::bench::peers::Peer;
use crate::bench::report::{median, shown};

/// The rows of the README.
const HEADLINES: [&str; 5] = ["PUT 4 KiB", "GET 4 KiB, uncached", "LIST 1,000 keys", "PUT 10 MiB", "GET 10 MiB, uncached"];

impl Table {
    /// Cairn's own figures, and its ratio to each peer.
    pub fn markdown(&self) -> String {
        let has_requests = self.rows.iter().any(|row| row.p99_ms.is_some());
        let own: &[&str] = if has_requests { &["Operation", "Requests/s", "p99 ms"] } else { &["Workload", "Seconds"] };
        let head = own.iter().map(|&name| name.to_owned()).chain(self.peers.iter().map(|peer| format!("vs {peer}")));
        let rows = self.rows.iter().map(|row| {
            let rate = median(row.cairn.clone());
            let own = if has_requests { vec![rate, row.p99_ms] } else { vec![rate.map(f64::recip)] };
            let ratios = self.ratios(row).map(|ratio| ratio.map_or_default(|ratio| ratio.to_string()));
            std::iter::once(row.title.clone()).chain(own.into_iter().map(shown)).chain(ratios).collect()
        });
        let mut text = grid(&head.collect::<Vec<_>>(), rows);
        for (peer, count) in &self.failed {
            let _ = writeln!(text, "\n{count} requests to {peer} failed and are excluded from the figures.");
        }
        text
    }
}

/// The build and the machine.
pub fn summary(run: &Run) -> String {
    let rounds = |table: &Table| table.rows.first().map_or(0, |row| row.cairn.len());
    let Run { version, machine, seconds, large_seconds, large_get_seconds, .. } = run;
    let (hardware, syncs) = machine.split_once("; ").unwrap_or((machine, "not measured"));
    format!(
        "- **Build:** `{version}`\n\
         - **Rounds:** {} for each operation, and {} for each workload. A round lasts {seconds} s. With objects above 1 MiB \
         it lasts {large_seconds} s, or {large_get_seconds} s if it repeats GETs.\n\
         - **Machine:** {hardware}\n\
         - **Time of a sync:** {syncs}\n",
        rounds(&run.embedded),
        rounds(&run.workloads)
    )
}

/// A few medians of both modes, and the weakest case of the whole run.
pub fn readme(run: &Run) -> anyhow::Result<String> {
    let columns = [
        ("Embedded", &run.embedded, Peer::MinIo),
        ("Embedded", &run.embedded, Peer::SeaweedFs),
        ("Clustered", &run.clustered, Peer::SeaweedFs),
    ];
    let mut head = vec!["Operation".to_owned()];
    head.extend(columns.map(|(mode, _, peer)| format!("{mode} vs {}", peer.title())));
    let mut rows = Vec::new();
    for title in HEADLINES {
        let mut cells = vec![title.to_owned()];
        for (_, table, peer) in columns {
            let row = table.rows.iter().find(|row| row.title == title).with_context(|| format!("the run has no {title}"))?;
            let column = table.peers.iter().position(|name| name == peer.title());
            let ratio = column.and_then(|column| table.ratios(row).nth(column)?).context("the run lacks a peer")?;
            cells.push(format!("{:.1}×", ratio.median));
        }
        rows.push(cells);
    }
    let weakest = run.tables().into_iter().filter_map(|(_, table)| table.weakest());
    let Comparison { row, peer, ratio } =
        weakest.min_by(|one, other| one.ratio.median.total_cmp(&other.ratio.median)).context("the run is empty")?;
    Ok(format!("{}\nThe weakest case is {}, at {:.1}× the rate of {peer}.\n", grid(&head, rows), row.title, ratio.median))
}

fn grid(head: &[String], rows: impl IntoIterator<Item = Vec<String>>) -> String {
    let mut text = format!("| {} |\n|---|{}\n", head.join(" | "), "--:|".repeat(head.len() - 1));
    for row in rows {
        let _ = writeln!(text, "| {} |", row.join(" | "));
    }
    text
}
