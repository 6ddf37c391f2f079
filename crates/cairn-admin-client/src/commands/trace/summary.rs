//! Adds up the totals of a trace, and prints the busiest of each kind.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::time::Duration;

use cairn_admin_api::{TraceCounts, TraceTotal, TraceTotalKind as Kind};

use super::lines::{json, time, word};
use crate::output::Output;
use crate::render::{bytes, count, number, row, table};

const ROWS_SHOWN_MAX: usize = 10;
/// Limits the memory of a summary. When one kind reaches twice this many rows, the less busy half is dropped.
const ROWS_KEPT: usize = 10_000;

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Name {
    tenant: Option<String>,
    text: String,
}

#[derive(Default)]
pub(super) struct Summary(BTreeMap<Kind, BTreeMap<Name, TraceCounts>>);

fn busiest(rows: BTreeMap<Name, TraceCounts>, rows_max: usize) -> impl Iterator<Item = (Name, TraceCounts)> {
    let mut rows: Vec<_> = rows.into_iter().collect();
    rows.sort_by_key(|(_, counts)| std::cmp::Reverse((counts.requests, counts.received_bytes + counts.sent_bytes)));
    rows.into_iter().take(rows_max)
}

impl Summary {
    pub fn add(&mut self, totals: Vec<TraceTotal>) {
        for TraceTotal { kind, tenant, name, counts } in totals {
            let rows = self.0.entry(kind).or_default();
            *rows.entry(Name { tenant, text: name }).or_default() += counts;
            if rows.len() >= 2 * ROWS_KEPT {
                *rows = busiest(std::mem::take(rows), ROWS_KEPT).collect();
            }
        }
    }

    pub fn print(self, output: Output, period: Duration) {
        let of_kind = |(kind, rows)| {
            busiest(rows, ROWS_SHOWN_MAX).map(move |(Name { tenant, text }, counts)| TraceTotal {
                kind,
                tenant,
                name: text,
                counts,
            })
        };
        let totals: Vec<TraceTotal> = self.0.into_iter().flat_map(of_kind).collect();
        let text = match output {
            Output::Json => json(&serde_json::json!({ "seconds": period.as_secs_f64(), "totals": totals })),
            Output::Text | Output::Csv => text(&totals, period),
        };
        let _ = std::io::stdout().write_all(text.as_bytes());
    }
}

fn text(totals: &[TraceTotal], period: Duration) -> String {
    let all = totals.iter().find(|total| total.kind == Kind::All).map_or_default(|total| total.counts);
    let requests = count(all.requests, "request", "requests");
    let errors = count(all.errors, "error", "errors");
    let mut text = format!("{requests} in {:.1} s, with {errors}.\n", period.as_secs_f64());
    for (kind, heading) in [
        (Kind::Tenant, "TENANT"),
        (Kind::Bucket, "BUCKET"),
        (Kind::AccessKey, "ACCESS KEY"),
        (Kind::Object, "OBJECT"),
        (Kind::Client, "CLIENT"),
    ] {
        let mut rows = vec![row(["REQUESTS", "ERRORS", "RECEIVED", "SENT", "MEAN TIME", heading])];
        rows.extend(totals.iter().filter(|total| total.kind == kind).map(cells));
        if rows.len() > 1 {
            text.extend(["\n", &table(&rows)]);
        }
    }
    text
}

#[allow(clippy::cast_precision_loss, reason = "counts are far below 2^53")]
fn cells(TraceTotal { kind, tenant, name, counts }: &TraceTotal) -> Vec<String> {
    let name = match (kind, tenant) {
        (Kind::Tenant, Some(tenant)) => word(tenant),
        (Kind::Tenant, None) => "(unknown)".to_owned(),
        (_, Some(tenant)) => format!("{} ({})", word(name), word(tenant)),
        (_, None) => word(name),
    };
    let mean = time(counts.duration_ms / counts.requests as f64);
    vec![number(counts.requests), number(counts.errors), bytes(counts.received_bytes), bytes(counts.sent_bytes), mean, name]
}
