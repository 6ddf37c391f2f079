//! Presents the measurements as tables and findings.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::measure::{Measured, Operation, TestVerdict};
use crate::doctor::finding::Finding;

const CHECK: &str = "hardware";
/// A finding names this many disks. The table has all.
const NAMES_MAX: usize = 5;

pub fn milliseconds(duration: Duration) -> String {
    let ms = duration.as_secs_f64() * 1000.0;
    if ms < 10.0 { format!("{ms:.2} ms") } else { format!("{ms:.0} ms") }
}

fn label(measured: &Measured) -> String {
    measured.zone.as_ref().map_or_else(|| measured.name.clone(), |zone| format!("{} in zone {zone}", measured.name))
}

fn cell(measured: &Measured, operation: Operation) -> String {
    let Some(timing) = measured.timings.get(&operation) else { return "unknown".to_owned() };
    let is_read = matches!(operation, Operation::SmallRead | Operation::LargeRead | Operation::StoredRead);
    let mark = if is_read && measured.reads_may_be_cached == Some(true) { "*" } else { "" };
    match timing.bytes_per_second {
        Some(rate) if rate < 10 << 20 => format!("{} KiB/s{mark}", rate >> 10),
        Some(rate) => format!("{} MiB/s{mark}", rate >> 20),
        None => format!("{}{mark}", milliseconds(timing.median)),
    }
}

/// One line for each member, with the median of each operation.
pub fn table(group: &[Measured]) -> String {
    let Some(first) = group.first() else { return String::new() };
    let operations: BTreeSet<Operation> = group.iter().flat_map(|measured| measured.timings.keys().copied()).collect();
    let names: &[&str] = if first.zone.is_some() { &["zone", "disk", "state"] } else { &["catalog", "state"] };
    let headings = names.iter().copied().chain(operations.iter().map(|operation| operation.name()));
    let mut rows: Vec<Vec<String>> = vec![headings.map(str::to_uppercase).collect()];
    for measured in group {
        let state = match measured.state {
            TestVerdict::Good => "good",
            TestVerdict::Unknown => "UNKNOWN",
            TestVerdict::Slow => "SLOW",
            TestVerdict::Failed => "FAILED",
        };
        let start = measured.zone.iter().cloned().chain([measured.name.clone(), state.to_owned()]);
        rows.push(start.chain(operations.iter().map(|operation| cell(measured, *operation))).collect());
    }
    let widths: Vec<_> =
        (0..rows[0].len()).map(|column| rows.iter().map(|row| row[column].chars().count()).fold(0, usize::max)).collect();
    let mut text = String::new();
    for row in &rows {
        let cells: Vec<_> = row.iter().zip(&widths).map(|(cell, width)| format!("{cell:width$}")).collect();
        text.push_str(cells.join("  ").trim_end());
        text.push('\n');
    }
    if first.zone.is_some() && !operations.is_empty() {
        text.push_str(
            "Medians. Small is 4 KiB, large is 4 MiB, and each write is synced. A drive's own cache can serve any read.\n",
        );
    }
    if group.iter().any(|measured| measured.reads_may_be_cached == Some(true)) {
        text.push_str("* This read may come from the page cache, so the disk may be slower.\n");
    }
    text + "\n"
}

/// One finding for each state and cause, the worst last.
pub fn findings<'a>(all: impl Iterator<Item = &'a Measured>) -> Vec<Finding> {
    let mut groups: BTreeMap<_, Vec<String>> = BTreeMap::new();
    for measured in all {
        groups.entry((measured.state, measured.reasons.join("; "))).or_default().push(label(measured));
    }
    let mut findings = Vec::new();
    for ((state, reason), mut names) in groups {
        let count = names.len();
        if count > NAMES_MAX {
            names.truncate(NAMES_MAX);
            names.push(format!("and {} more", count - NAMES_MAX));
        }
        let names = names.join(", ");
        findings.push(match state {
            TestVerdict::Good => Finding::good(CHECK, format!("Disks and catalogs that passed: {count}.")),
            TestVerdict::Unknown => Finding::warning(
                CHECK,
                format!("The speed of {names} is unknown: {reason}."),
                "The test is incomplete, and may have missed a slow disk.",
                "Remove the cause and repeat the test. --only selects one zone or server.",
            ),
            TestVerdict::Slow => Finding::warning(
                CHECK,
                format!("Slow: {names}: {reason}."),
                "Requests and repairs that need it wait longer. A disk that has become slow may be failing.",
                "Check its load, its link, its SMART data and the kernel log (docs/operations/hardware.md).",
            ),
            TestVerdict::Failed => Finding::problem(
                CHECK,
                format!("The test of {names} failed: {reason}."),
                "Its speed is unknown, and a gateway on this host may be unable to use it.",
                "Check that it is online and reachable, and read its log and the kernel log.",
            ),
        });
    }
    findings
}
