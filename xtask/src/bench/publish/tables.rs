//! The Markdown of a published run.

use std::fmt::Write as _;

use anyhow::Context as _;

use super::figures::{Row, Run, Table};
use crate::bench::report::{median, shown};

/// The rows of the README.
const HEADLINES: [&str; 5] = ["PUT 4 KiB", "GET 4 KiB, uncached", "LIST 1,000 keys", "PUT 10 MiB", "GET 10 MiB, uncached"];

impl Table {
    /// Cairn's own figures, and its ratio to each peer.
    pub fn markdown(&self) -> String {
        let has_requests = self.rows.iter().any(|row| row.p99_ms.is_some());
        let own: &[&str] = if has_requests { &["Operation", "Requests/s", "p99 ms"] } else { &["Workload", "Seconds"] };
        let head = own.iter().map(|&name| name.to_owned()).chain(self.peers.iter().map(|peer| format!("Rate over {peer}")));
        let rows = self.rows.iter().map(|row| {
            let rate = median(row.cairn.clone());
            let own = if has_requests { vec![rate, row.p99_ms] } else { vec![rate.map(f64::recip)] };
            std::iter::once(row.title.clone()).chain(own.into_iter().map(shown)).chain(cells(row)).collect()
        });
        let mut text = grid(&head.collect::<Vec<_>>(), rows);
        for (peer, count) in &self.failed {
            let _ = writeln!(text, "\n{count} requests to {peer} failed and are excluded from the figures.");
        }
        text
    }
}

/// The build, the machine and the weakest case of each table.
pub fn summary(run: &Run) -> String {
    let rounds = run.embedded.rows.first().map_or(0, |row| row.cairn.len());
    let Run { version, machine, seconds, .. } = run;
    let large = run.large_get_seconds.map(|seconds| format!(", or {seconds} s for GETs of 10 MiB")).unwrap_or_default();
    format!(
        "The run measured `{version}` in {rounds} rounds of {seconds} s{large}.\nThe machine had {machine}.\n\n{}",
        weakest(run)
    )
}

/// A few rows of both modes, and the weakest case of each table.
pub fn readme(run: &Run) -> anyhow::Result<String> {
    let mut head = vec!["Operation".to_owned(), "Requests/s".to_owned()];
    head.extend(run.embedded.peers.iter().map(|peer| format!("Over {peer}")));
    head.extend(run.clustered.peers.iter().map(|peer| format!("In three datacentres, over {peer}")));
    let mut rows = Vec::new();
    for title in HEADLINES {
        let [embedded, clustered] = [&run.embedded, &run.clustered].map(|table| table.rows.iter().find(|row| row.title == title));
        let (embedded, clustered) = embedded.zip(clustered).with_context(|| format!("the run has no {title}"))?;
        let own = [title.to_owned(), shown(median(embedded.cairn.clone()))];
        rows.push(own.into_iter().chain(cells(embedded)).chain(cells(clustered)).collect());
    }
    Ok(format!("{}\n{}", grid(&head, rows), weakest(run)))
}

fn weakest(run: &Run) -> String {
    let mut text = "These are the weakest cases:\n\n".to_owned();
    for (setup, table) in run.tables() {
        if let Some((row, peer, ratio)) = table.weakest() {
            let _ = writeln!(text, "- {setup}: {}, at {ratio} times the rate of {peer}.", row.title);
        }
    }
    text
}

fn cells(row: &Row) -> impl Iterator<Item = String> {
    row.ratios().map(|ratio| ratio.to_string())
}

fn grid(head: &[String], rows: impl IntoIterator<Item = Vec<String>>) -> String {
    let mut text = format!("| {} |\n|---|{}\n", head.join(" | "), "--:|".repeat(head.len() - 1));
    for row in rows {
        let _ = writeln!(text, "| {} |", row.join(" | "));
    }
    text
}
