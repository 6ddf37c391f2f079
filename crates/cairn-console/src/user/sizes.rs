//! What uses the space in a folder: the sizes of its subfolders and objects, with their noncurrent versions.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use schemars::JsonSchema;
use serde::Serialize;
use tokio::time::Instant;

use super::listing::{ENTRIES_MAX, Kind, Position, Query};
use super::{InBucket, folder};
use crate::reply::{Outcome, Problem};
use crate::values::{Values, values};

/// After this time, the page shows what it has counted, and links to the rest.
const SCAN_TIME: Duration = Duration::from_secs(10);

#[derive(Default, Clone, Copy, Serialize, JsonSchema)]
struct Size {
    objects: u64,
    bytes: u64,
    noncurrent_bytes: u64,
}

pub async fn page(bucket: &InBucket<'_>) -> Outcome<impl Values> {
    let prefix = bucket.listable(bucket.fields.exact("prefix"));
    if prefix.len() > cairn_types::ObjectKey::LENGTH_MAX {
        return Err(Problem::invalid("The folder's name is too long."));
    }
    let folder = folder::split(prefix).0;
    let query = Query { kind: Kind::Versions, prefix, has_folders: false };
    let mut sizes = BTreeMap::<String, Size>::new();
    let mut total = Size::default();
    let mut position = Position::of(bucket.fields);
    let started = Instant::now();
    loop {
        let listing = query.page(bucket, position.as_ref(), ENTRIES_MAX).await?;
        for entry in &listing.entries {
            let (Some(bytes), Some(rest)) = (entry.size, entry.key.strip_prefix(folder)) else { continue };
            let name = rest.split_inclusive('/').next().unwrap_or_default();
            for size in [sizes.entry(name.to_owned()).or_default(), &mut total] {
                size.bytes += bytes;
                if entry.latest {
                    size.objects += 1;
                } else {
                    size.noncurrent_bytes += bytes;
                }
            }
        }
        position = listing.next;
        if position.is_none() || started.elapsed() > SCAN_TIME {
            break;
        }
        // Only the largest entries are kept, and the last one. The listing is sorted, so no other entry can still grow.
        let last = sizes.pop_last();
        sizes = largest(sizes).into_iter().chain(last).collect();
    }
    let rows: Vec<_> = largest(sizes).into_iter().map(|(name, size)| values! { name, ..size }).collect();
    Ok(values! {
        folder: folder.to_owned(), breadcrumbs: folder::breadcrumbs(folder), rows, rows_max: folder::PAGE_SIZE, total,
        after: bucket.fields.exact("after"), next: position.as_ref().map(Position::query), last: position.map(|at| at.after),
    })
}

fn largest(sizes: BTreeMap<String, Size>) -> Vec<(String, Size)> {
    let mut sizes = Vec::from_iter(sizes);
    sizes.sort_by_key(|(_, size)| Reverse(size.bytes));
    sizes.truncate(folder::PAGE_SIZE);
    sizes
}
