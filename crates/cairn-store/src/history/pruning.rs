//! Applies the history's limits on age and size (H3).
//!
//! The job prunes a tenant once the tenant has added a quarter of its size limit since its last pruning. Pruning reduces the
//! tenant's rows to three quarters of the limit. The job also prunes all tenants 30 times per retention period, in pages that
//! span tenants. A row that the size limit removes is counted in a *summary* of its caller's dropped entries.

use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use cairn_catalog::notes::EntryChanges;
use cairn_catalog::{CatalogResult, ListAfter};
use cairn_jobs::{Context, Counter, Job, JobError, Registration, Round};
use cairn_replica::catalog_port::with_timeout;
use cairn_types::codec::Record as _;
use cairn_types::records::{Caller, DroppedRecord, HistoryRecord};
use cairn_types::{TenantId, WallTime};

use super::History;
use super::rows::{self, PAGE, Position, Section};
use super::saving::{Head, NOTE, OVERHEAD_BYTES};

const INTERVAL: Duration = Duration::from_secs(5);
/// The most rows that one commit deletes.
const COMMIT_ROWS: usize = 1000;
/// Once a tenant has this many summaries, each further summary names only the caller, and no bucket.
const SUMMARIES_MAX: usize = 1000;

const ROWS_REMOVED: Counter = Counter("history_rows_removed");

/// What pruning needs to know about a row of changes. It omits the object keys of the row's entries.
#[derive(Debug)]
struct Stored {
    key: Bytes,
    bytes: u64,
    is_settings: bool,
    summary: DroppedRecord,
}

impl Stored {
    fn of(key: &Bytes, value: &Bytes) -> Option<Self> {
        let HistoryRecord { caller, entries, .. } = HistoryRecord::decode(value).ok()?;
        let times = || entries.iter().map(|entry| entry.time);
        let summary = DroppedRecord { caller, count: entries.len() as u64, first: times().min()?, last: times().max()? };
        let bytes = (OVERHEAD_BYTES + key.len() + value.len()) as u64;
        // A key from the catalog may share the memory of its whole page.
        Some(Self { key: Bytes::copy_from_slice(key), bytes, is_settings: entries.first()?.key.is_empty(), summary })
    }

    fn bucket(&self) -> &str {
        rows::split(&self.key).map_or("", |(bucket, _)| bucket)
    }
}

/// A group of rows that competes for space as one. Shares are ordered by their size.
#[derive(Default, PartialEq, Eq, PartialOrd, Ord)]
struct Share<Parts> {
    bytes: u64,
    parts: Parts,
}

/// Chooses the rows to delete so that at most `bytes_max` bytes stay, and returns their indexes.
///
/// A *stream* is one caller's rows with the same access key, bucket and type (deletions or settings). Each step takes the caller
/// with the most bytes, then that caller's largest stream, and then that stream's oldest row.
fn select(rows: &[Stored], bytes_max: u64) -> Vec<usize> {
    let mut newest_first: Vec<usize> = (0..rows.len()).collect();
    newest_first.sort_by_key(|index| std::cmp::Reverse(rows[*index].summary.last));
    let mut grouped: BTreeMap<&str, BTreeMap<_, Share<Vec<usize>>>> = BTreeMap::new();
    for index in newest_first {
        let row = &rows[index];
        let caller = &row.summary.caller;
        let streams_of_caller = grouped.entry(&caller.name).or_default();
        let stream = streams_of_caller.entry((&caller.access_key_id, row.bucket(), row.is_settings)).or_default();
        stream.bytes += row.bytes;
        stream.parts.push(index);
    }
    let mut streams: Vec<BinaryHeap<_>> = grouped.into_values().map(|streams| streams.into_values().collect()).collect();
    let total_of = |streams: &BinaryHeap<Share<Vec<usize>>>| streams.iter().map(|stream| stream.bytes).sum();
    // A caller's `parts` is its index in `streams`. The heaps keep the largest share on top.
    let mut callers: BinaryHeap<Share<usize>> =
        streams.iter().enumerate().map(|(parts, streams)| Share { bytes: total_of(streams), parts }).collect();
    let mut total = callers.iter().map(|caller| caller.bytes).sum::<u64>();
    let mut selected = Vec::new();
    while total > bytes_max
        && let Some(mut caller) = callers.peek_mut()
        && let Some(mut stream) = streams[caller.parts].peek_mut()
        && let Some(oldest) = stream.parts.pop()
    {
        let bytes = rows[oldest].bytes;
        total -= bytes;
        caller.bytes -= bytes;
        stream.bytes -= bytes;
        selected.push(oldest);
    }
    selected
}

/// Adds a row that will be deleted to its caller's summary, and returns the change that stores the summary.
fn summarize(summaries: &mut BTreeMap<Bytes, DroppedRecord>, tenant: TenantId, row: &Stored) -> (Bytes, Option<Bytes>) {
    let mut new = row.summary.clone();
    let mut key = rows::dropped_key(tenant, row.bucket(), &row.summary.caller);
    if summaries.len() >= SUMMARIES_MAX && !summaries.contains_key(&key) {
        new.caller = Caller { name: new.caller.name, ..Caller::default() };
        key = rows::dropped_key(tenant, "", &new.caller);
    }
    if let Some(old) = summaries.remove(&key) {
        let caller = if old.last > new.last { old.caller } else { new.caller };
        new =
            DroppedRecord { caller, count: old.count + new.count, first: old.first.min(new.first), last: old.last.max(new.last) };
    }
    let value = new.encode();
    summaries.insert(key.clone(), new);
    (key, Some(value))
}

/// The job is cancellable, because each commit stores the summaries of the rows that it deletes.
pub(super) fn job(history: Weak<History>) -> Registration {
    let create = move |context| Pruning { history: history.clone(), context, next: None };
    Registration::new("history-pruning", INTERVAL, create).lease("history-pruning").progress(ROWS_REMOVED).cancellable()
}

struct Pruning {
    history: Weak<History>,
    context: Arc<Context>,
    /// A copy of [`Head::next_pruned`], which a gateway of release 0.5.0 drops when it saves.
    next: Option<u64>,
}

/// The times before which a commit deletes expired rows.
#[derive(Clone, Copy, Default)]
struct Starts {
    overwrites: u64,
    others: u64,
}

/// A tenant's rows that have not expired.
#[derive(Default)]
struct Kept {
    rows: Vec<Stored>,
    summaries: BTreeMap<Bytes, DroppedRecord>,
}

impl Kept {
    /// Adds a row unless it is unreadable or too old, and returns whether it did.
    fn add(&mut self, key: &Bytes, value: &Bytes, is_recent: impl Fn(WallTime) -> bool) -> bool {
        if matches!(rows::split(key), Some((_, Section::Dropped))) {
            let Some(summary) = DroppedRecord::decode(value).ok().filter(|summary| is_recent(summary.last)) else { return false };
            self.summaries.insert(key.clone(), summary);
        } else {
            let Some(row) = Stored::of(key, value).filter(|row| is_recent(row.summary.last)) else { return false };
            self.rows.push(row);
        }
        true
    }
}

/// Returns those of these tenants that no longer exist.
async fn deleted_among(history: &History, mut tenants: BTreeSet<TenantId>) -> CatalogResult<BTreeSet<TenantId>> {
    let mut next = tenants.first().copied();
    while let Some(first) = next {
        let limit = if tenants.last() == Some(&first) { 1 } else { PAGE };
        let before_first = first.0.checked_sub(1).map(TenantId);
        let request = ListAfter { after: before_first, limit };
        let page = with_timeout(history.core.config.catalog_deadline, history.core.catalog.list_tenants(request)).await?;
        for found in &page.entries {
            tenants.remove(&found.id);
        }
        next = page.next_after().and_then(|last| tenants.range(last.id..).next().copied());
    }
    Ok(tenants)
}

/// Subtracts from [`Head::added`] what each pruned tenant had there when its pruning began.
fn settle<'a>(mut head: Head, pruned: impl IntoIterator<Item = (&'a u64, &'a u64)>) -> Head {
    for (tenant, bytes) in pruned {
        let rest = head.added.remove(tenant).unwrap_or(0).saturating_sub(*bytes);
        if rest > 0 {
            head.added.insert(*tenant, rest);
        }
    }
    head
}

impl Job for Pruning {
    fn round(&mut self) -> Round<'_> {
        Box::pin(self.prune_due())
    }
}

impl Pruning {
    async fn prune_due(&mut self) -> Result<bool, JobError> {
        let Some(history) = self.history.upgrade() else { return Ok(false) };
        let remembered = self.next.take();
        if !self.context.has_lease().await? {
            return Ok(false);
        }
        let notes = history.core.notes();
        let now = history.now().0;
        let (_, Some(Head { added, pruned, next_pruned, .. })) = NOTE.load(notes).await? else { return Ok(false) };
        let (full, others): (BTreeMap<_, _>, BTreeMap<_, _>) =
            added.into_iter().partition(|(_, bytes)| *bytes >= history.config.tenant_bytes_max / 4);
        for (tenant, bytes) in &full {
            self.prune(&history, &tenant.to_be_bytes(), *tenant).await?;
            NOTE.update(notes, |head| Some(settle(head?, [(tenant, bytes)]))).await?;
        }
        if Duration::from_millis(now.abs_diff(pruned)) < history.config.retention / 30 {
            return Ok(false);
        }
        let first = next_pruned.or(remembered).unwrap_or(0);
        let next = self.prune(&history, &[], first).await?;
        let advance = |head: Option<Head>| {
            let head = settle(head?, others.range(first..next.unwrap_or(u64::MAX)));
            Some(Head { next_pruned: next, pruned: if next.is_none() { now } else { head.pruned }, ..head })
        };
        NOTE.update(notes, advance).await?;
        self.next = next;
        Ok(next.is_some())
    }

    /// Reads pages of the rows with `prefix`, starting at the tenant `first`, until it has all rows of at least one tenant.
    /// Prunes each tenant that it has read completely, and returns the tenant at which to continue, if any.
    async fn prune(&self, history: &History, prefix: &[u8], first: u64) -> CatalogResult<Option<u64>> {
        let core = &history.core;
        // A row is old only if both clocks say so (T1).
        let wall_time = history.now();
        let catalog_time = with_timeout(core.config.catalog_deadline, core.catalog.time()).await?;
        let now = wall_time.min(WallTime(catalog_time.0));
        let mut kept = BTreeMap::new();
        let mut from = Bytes::copy_from_slice(&first.to_be_bytes());
        let next = loop {
            let found = NOTE.entries(core.notes(), prefix, &from, PAGE).await?;
            self.expire(history, found.page.entries, now, &mut kept).await?;
            match found.next {
                None => break None,
                // The last tenant may have more rows, so the next call starts with it.
                Some(_) if kept.len() > 1 => break kept.pop_last().map(|(unfinished, _)| unfinished.0),
                Some(next) => from = next,
            }
        };
        for (tenant, Kept { rows, mut summaries }) in kept {
            for selected in select(&rows, history.config.tenant_bytes_max / 4 * 3).chunks(COMMIT_ROWS) {
                let mut changes = BTreeMap::new();
                for row in selected.iter().map(|index| &rows[*index]) {
                    let (summary_key, summary) = summarize(&mut summaries, tenant, row);
                    changes.insert(summary_key, summary);
                    changes.insert(row.key.clone(), None);
                }
                self.commit(history, changes.into_iter().collect(), Starts::default()).await?;
            }
        }
        Ok(next)
    }

    /// Deletes the rows of a page that are too old or whose tenant was deleted, and adds the others to `kept`.
    async fn expire(
        &self,
        history: &History,
        page: Vec<(Bytes, Bytes)>,
        now: WallTime,
        kept: &mut BTreeMap<TenantId, Kept>,
    ) -> CatalogResult<()> {
        let tenants = page.iter().filter_map(|(key, _)| rows::tenant_of(key)).map(rows::owner_of).collect();
        let deleted = deleted_among(history, tenants).await?;
        let mut old = EntryChanges::new();
        let mut starts = Starts::default();
        for (key, value) in page {
            let Some(tenant) = rows::tenant_of(&key) else { continue };
            let own = kept.entry(tenant).or_default();
            if deleted.contains(&rows::owner_of(tenant)) {
                old.push((key, None));
                continue;
            }
            let (retention, since) = if rows::has_overwrites(tenant) {
                (history.overwrite_retention(), &mut starts.overwrites)
            } else {
                (history.config.retention, &mut starts.others)
            };
            let is_kept = own.add(&key, &value, |last| now.since(last) <= retention);
            if is_kept {
                continue;
            }
            *since = now.before(retention).0.max(*since);
            // An unreadable row can be deleted within the retention period. The history then starts after that row.
            if let Some((_, Section::Changes)) = rows::split(&key)
                && let Some(row) = Position::of_key(&key)
            {
                *since = row.time.0.saturating_add(1).max(*since);
            }
            old.push((key, None));
        }
        self.commit(history, old, starts).await
    }

    /// Commits the changes, and advances the history to `starts`. Otherwise, after the retention is raised, the
    /// history would claim to cover the period of the deleted rows (H2).
    async fn commit(&self, history: &History, changes: EntryChanges, starts: Starts) -> CatalogResult<()> {
        let removed = changes.iter().filter(|(_, value)| value.is_none()).count();
        if removed > 0 {
            let advance = |head: Head| Head {
                since: head.since.max(starts.others),
                overwrites_since: head.overwrites_since.map(|since| since.max(starts.overwrites)),
                ..head
            };
            NOTE.update_entries(history.core.notes(), Some(changes), |head| head.map(advance)).await?;
        }
        self.context.add(ROWS_REMOVED, removed as u64);
        self.context.record_progress();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TENANT: TenantId = TenantId(1);

    fn row(name: &str, access_key_id: &str, bucket: &str, time: u64) -> Stored {
        let caller = Caller { name: name.to_owned(), access_key_id: Some(access_key_id.to_owned()), ..Caller::default() };
        let summary = DroppedRecord { caller, count: 2, first: WallTime(time), last: WallTime(time) };
        Stored { key: rows::prefix(TENANT, bucket, Section::Changes).into(), bytes: 100, is_settings: false, summary }
    }

    /// H3.
    #[test]
    fn a_flood_removes_only_its_own_oldest_rows() {
        let others = [
            row("user bob", "B", "abc", 1),
            row("user bob", "B", "abc", 2),
            row("user eve", "E", "other", 3),
            row("user eve", "F", "abc", 4),
            Stored { is_settings: true, ..row("user eve", "E", "abc", 5) },
        ];
        let rows: Vec<_> = others.into_iter().chain((10..110).map(|time| row("user eve", "E", "abc", time))).collect();
        assert_eq!(select(&rows, 1000), (5..100).collect::<Vec<_>>());
        assert_eq!((select(&rows, 10_500).len(), select(&rows, 0).len()), (0, 105));
    }

    /// H3.
    #[test]
    fn many_keys_and_buckets_neither_displace_others_nor_hide_their_user() {
        let flood = (10..5010).map(|time| row("user eve", &format!("E{time}"), &format!("b{time}"), time));
        let rows: Vec<_> = (0..3).map(|time| row("user bob", "B", "abc", time)).chain(flood).collect();
        let mut summaries = BTreeMap::new();
        for index in select(&rows, 1000) {
            summarize(&mut summaries, TENANT, &rows[index]);
        }
        assert_eq!(summaries.len(), SUMMARIES_MAX + 1);
        assert!(summaries.values().all(|summary| summary.caller.name == "user eve"));
        assert_eq!(summaries.values().map(|summary| summary.count).sum::<u64>(), 2 * 4993);
    }
}
