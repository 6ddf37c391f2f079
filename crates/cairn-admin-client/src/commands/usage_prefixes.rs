//! `cairn admin usage --bucket`: which prefixes of a bucket use its space.

use std::cmp::Reverse;

use cairn_admin_api::{InTenant, PrefixFilter, PrefixUsage, Usage, endpoints};
use serde::Serialize;

use crate::output::Output;
use crate::progress::{Progress, percent};
use crate::render::{bytes, count, count_and_size, number, printable, row, table_of};
use crate::{Client, ClientResult};

/// The most prefixes in the table. The JSON has all.
const ROWS_MAX: usize = 20;

#[derive(Serialize)]
struct PrefixReport {
    tenant: String,
    bucket: String,
    /// The usage of the whole bucket.
    usage: Usage,
    /// The largest first.
    prefixes: Vec<PrefixUsage>,
}

/// Prints the usage of each prefix directly below `prefix`.
pub async fn run(
    client: &Client,
    output: Output,
    tenant: Option<String>,
    name: String,
    prefix: Option<String>,
) -> ClientResult<()> {
    let bucket = client.call(endpoints::GetBucket(name.clone(), InTenant { tenant: tenant.clone() })).await?;
    let mut filter = PrefixFilter { tenant, prefix, after: None };
    let mut progress = Progress::new(output);
    let mut sums = std::collections::BTreeMap::<String, PrefixUsage>::new();
    let mut objects = 0;
    loop {
        let page = client.call(endpoints::GetPrefixUsage(name.clone(), filter.clone())).await?;
        for part in page.items {
            objects += part.objects;
            sums.entry(part.prefix.clone()).and_modify(|sum| sum.add(&part)).or_insert(part);
        }
        filter.after = page.next;
        if filter.after.is_none() {
            break;
        }
        let done = if filter.prefix.is_none() { percent(objects, bucket.usage.objects) } else { None };
        progress.show(&format!("Counted {}.", count(objects, "object", "objects")), done);
    }
    drop(progress);
    let mut prefixes: Vec<_> = sums.into_values().collect();
    prefixes.sort_by_key(|sum| Reverse(sum.object_bytes + sum.noncurrent_bytes));
    let report = PrefixReport { tenant: bucket.tenant, bucket: bucket.name, usage: bucket.usage, prefixes };
    output.verbatim(&report, || text(&report, filter.prefix.as_deref().unwrap_or_default()))
}

fn text(PrefixReport { bucket, usage, prefixes, .. }: &PrefixReport, parent: &str) -> String {
    let (shown, rest) = prefixes.split_at(prefixes.len().min(ROWS_MAX));
    let if_empty = if parent.is_empty() { "No objects.\n" } else { "No key starts with this prefix.\n" };
    let table = table_of(shown, if_empty, ["PREFIX", "OBJECTS", "SIZE", "NONCURRENT"], |sum| {
        let name = if sum.prefix == parent { "(objects at this level)".to_owned() } else { printable(&sum.prefix) };
        row([
            &name,
            &number(sum.objects),
            &bytes(sum.object_bytes),
            &count_and_size(sum.noncurrent_versions, sum.noncurrent_bytes),
        ])
    });
    let rest = if rest.is_empty() {
        String::new()
    } else {
        format!("--json also lists {}.\n", count(rest.len() as u64, "smaller prefix", "smaller prefixes"))
    };
    let total = bytes(usage.total_bytes);
    let uploads = bytes(usage.part_bytes);
    format!("{table}{rest}\nThe bucket {bucket} uses {total}, of which {uploads} are incomplete uploads.\n")
}
