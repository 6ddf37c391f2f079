//! The bucket history: who deleted keys or changed a bucket's settings.

use cairn_admin_api::{BucketHistory, HistoryFilter, HistoryItem, Limit, endpoints};

use super::bucket::ManagedBucket;
use super::{Administrator, PAGE_SIZE, keys};
use crate::reply::{Outcome, optional};
use crate::values::{Values, values};

/// Each bucket has its own history, so the page of a tenant merges those of this many buckets.
const MERGED_MAX: usize = 20;
/// The most entries that the page of a tenant shows.
const LATEST_MAX: u32 = 50;

/// The history of the bucket in the field `bucket`, or else the latest entries of the tenant's buckets.
pub async fn page(administrator: &Administrator<'_>) -> Outcome<impl Values> {
    let tenant = administrator.tenant();
    let bucket = administrator.visit.fields.typed("bucket");
    let bucket_names = keys::bucket_names(administrator).await;
    let mut found = Entries::default();
    match bucket {
        Some(bucket) => found.add(bucket, optional(read(administrator, tenant, bucket, PAGE_SIZE).await)?),
        None => found = latest(administrator, tenant).await?,
    }
    administrator.with_tenants(values! { only: bucket, bucket_names, history: describe(administrator, found) }).await
}

pub async fn of_bucket(bucket: &ManagedBucket<'_>) -> Outcome<impl Values> {
    let mut found = Entries::default();
    found.add(bucket.name, Some(read(bucket.administrator, bucket.tenant, bucket.name, PAGE_SIZE).await?));
    Ok(values! { history: describe(bucket.administrator, found) })
}

#[derive(serde::Serialize, schemars::JsonSchema)]
struct Entry {
    bucket: String,
    #[serde(flatten)]
    item: HistoryItem,
}

/// The entries of one or more buckets.
#[derive(Default, serde::Serialize, schemars::JsonSchema)]
struct Entries {
    items: Vec<Entry>,
    /// Whether any of the buckets exists or has a history.
    exists: bool,
    gaps: Vec<String>,
    since: Option<String>,
    next: Option<String>,
    /// The number of buckets that were merged, if the tenant has more.
    merged: Option<usize>,
}

impl Entries {
    fn add(&mut self, bucket: &str, history: Option<BucketHistory>) {
        let Some(BucketHistory { items, next, coverage }) = history else { return };
        self.exists = true;
        self.next = next;
        self.items.extend(items.into_iter().map(|item| Entry { bucket: bucket.to_owned(), item }));
        let Some(coverage) = coverage else { return };
        // The merged history is complete only from the latest of the buckets' start times. `None` is less than any time.
        self.since = self.since.take().max(Some(coverage.since));
        for gap in coverage.gaps.into_iter().chain(coverage.overwrite_gaps) {
            if !self.gaps.contains(&gap.message) {
                self.gaps.push(gap.message);
            }
        }
    }
}

fn describe(administrator: &Administrator<'_>, found: Entries) -> impl Values + use<> {
    let fields = &administrator.visit.fields;
    let show = fields.typed("show").unwrap_or("key").to_owned();
    values! { key: fields.exact("key").to_owned(), show, after: fields.has("after"), ..found }
}

async fn latest(administrator: &Administrator<'_>, tenant: &str) -> Outcome<Entries> {
    let buckets = administrator.list(super::buckets_of(tenant), None, MERGED_MAX as u32).await?;
    let reads: Vec<_> = buckets.items.iter().map(|bucket| read(administrator, tenant, &bucket.name, LATEST_MAX)).collect();
    let histories = futures::future::join_all(reads).await;
    let mut found = Entries::default();
    for (bucket, history) in buckets.items.iter().zip(histories) {
        match optional(history) {
            Ok(history) => found.add(&bucket.name, history),
            Err(problem) => found.gaps.push(format!("the history of {} is missing: {}", bucket.name, problem.message)),
        }
    }
    found.items.sort_by(|one, other| other.item.time.cmp(&one.item.time));
    found.items.truncate(LATEST_MAX as usize);
    let merged = if buckets.next.is_some() { Some(buckets.items.len()) } else { None };
    Ok(Entries { next: None, merged, ..found })
}

/// Reads the page of a bucket's history that the request's fields select.
async fn read(administrator: &Administrator<'_>, tenant: &str, bucket: &str, limit: u32) -> Outcome<BucketHistory> {
    let fields = &administrator.visit.fields;
    // White space can be part of a key.
    let key = fields.exact("key");
    let show = fields.typed("show").unwrap_or("key");
    let mut filter = HistoryFilter {
        tenant: Some(tenant.to_owned()),
        key: None,
        prefix: None,
        only: None,
        access_key_id: None,
        since: None,
        after: fields.typed("after").map(str::to_owned),
        limit: Limit(limit),
    };
    match show {
        "key" if !key.is_empty() => filter.key = Some(key.to_owned()),
        "prefix" => filter.prefix = Some(key.to_owned()),
        "settings" => filter.only = Some(show.to_owned()),
        _ => {}
    }
    let request = |filter: &HistoryFilter| endpoints::ListBucketHistory(bucket.to_owned(), filter.clone());
    let mut found = administrator.call(request(&filter)).await?;
    // A long search returns empty pages, which must not read as "nothing is recorded".
    while found.items.is_empty() && found.next.is_some() {
        filter.after = found.next.take();
        // Only the first page has the coverage.
        let coverage = found.coverage.take();
        found = administrator.call(request(&filter)).await?;
        found.coverage = coverage;
    }
    Ok(found)
}
