//! Reads the history of a bucket or a tenant, and finds what it may lack (H2).

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use cairn_catalog::CatalogResult;
use cairn_types::codec::Record as _;
use cairn_types::records::{Caller, DroppedRecord, HistoryEntry, HistoryRecord};
use cairn_types::{BucketName, TenantId, WallTime};
use tokio::time::Instant;

use super::rows::{self, PAGE, Position, Section};
use super::saving::{Head, NOTE, Occasion, REPORT_INTERVAL, Writer};
use super::{Detail, History};
use crate::api::StoreResult;
use crate::error::store_error;

/// How long a query waits for the other gateways to save their entries.
const WAIT_MAX: Duration = Duration::from_secs(5);
const WAIT_INTERVAL: Duration = Duration::from_millis(100);
/// How long one page searches.
const SEARCH_TIME: Duration = Duration::from_secs(2);

/// The entries that a query wants.
#[derive(Debug, Clone)]
pub enum Selection {
    /// All of them.
    All,
    /// The changes of this key.
    Key(String),
    /// The changes of the keys that start with this.
    Prefix(String),
    /// The changes of the bucket itself.
    Settings,
}

impl Selection {
    fn has(&self, operation: &str, detail: &Detail, key: &str) -> bool {
        match self {
            Self::All => true,
            Self::Settings => key.is_empty(),
            _ if key.is_empty() => detail.concerns_all_keys(operation),
            Self::Key(wanted) => key == wanted,
            Self::Prefix(wanted) => key.starts_with(wanted),
        }
    }
}

/// A query about all buckets that have had one name in a tenant.
#[derive(Debug, Clone)]
pub struct HistoryQuery {
    /// The tenant.
    pub tenant: TenantId,
    /// The name. `None` selects all names.
    pub bucket: Option<BucketName>,
    /// What it wants.
    pub selection: Selection,
    /// Limits it to the changes that were made with this access key, or with its temporary credentials.
    pub access_key_id: Option<String>,
    /// The time of the oldest entry that it wants.
    pub since: WallTime,
    /// Where the previous page ended.
    pub from: Option<Position>,
    /// The most entries in the page.
    pub limit: usize,
}

impl HistoryQuery {
    /// The ID of the tenant's overwrites, unless the query wants none.
    fn overwrites(&self) -> Option<TenantId> {
        if matches!(self.selection, Selection::Settings) { None } else { Some(rows::overwrites_of(self.tenant)) }
    }
}

/// An entry with its author.
#[derive(Debug, Clone)]
pub struct Change {
    /// The bucket's name.
    pub bucket: String,
    /// The name of the operation in the S3 API or the admin API, or of the job.
    pub operation: String,
    /// What it changed.
    pub detail: Detail,
    /// Who made it.
    pub caller: Caller,
    /// What it did, and when.
    pub entry: HistoryEntry,
}

/// A page of entries. It can be empty and still have a successor.
#[derive(Debug, Clone, Default)]
pub struct HistoryPage {
    /// The entries, newest first.
    pub changes: Vec<Change>,
    /// Where the next page starts.
    pub next: Option<Position>,
}

/// Which changes the history has.
#[derive(Debug, Clone)]
pub struct Coverage {
    /// It has all changes since this time, apart from the gaps.
    pub since: WallTime,
    /// What it may lack.
    pub gaps: Vec<Gap>,
    /// It has overwrites only since this time. `None` before format 6.
    pub overwrites_since: Option<WallTime>,
    /// The gaps that concern only overwrites.
    pub overwrite_gaps: Vec<Gap>,
}

/// Why the history may lack changes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Gap {
    /// A gateway of release 0.5.0, which does not record every deletion, may have served until this time.
    OlderRelease(WallTime),
    /// A gateway has crashed or does not respond. It has saved its entries up to this time.
    Silent(WallTime),
    /// A gateway had no memory for its entries, or the catalog has lost them.
    Lost {
        /// The time of the first one.
        first: WallTime,
        /// The time of the last one.
        last: WallTime,
    },
    /// The size limit has removed entries of the buckets that the query selects.
    Dropped(DroppedRecord),
    /// The size limit has removed entries of some buckets of the tenant.
    DroppedInTenant(DroppedRecord),
}

/// The state after the gateways were asked to save their entries.
#[derive(Clone)]
pub(super) struct Collected {
    started: Instant,
    head: Head,
    /// A gateway has saved its entries if [`Writer::acknowledged`] has reached this value. It is `u64::MAX` if no gateway was
    /// asked, so that every other listed gateway counts as silent.
    wanted: u64,
}

impl History {
    /// Makes every gateway save its entries, and returns what is then known. Call it before the first page.
    pub async fn settle(&self, query: &HistoryQuery) -> StoreResult<Coverage> {
        let Collected { head, wanted, .. } = self.collect_once().await.map_err(store_error)?;
        let silent = head.writers.iter().filter(|(id, writer)| **id != self.writer && writer.acknowledged < wanted);
        let mut last_saves: Vec<_> = silent.map(|(_, writer)| WallTime(writer.saved)).collect();
        last_saves.sort_unstable_by(|first, second| second.cmp(first));
        let mut gaps = self.dropped(query, query.tenant).await?;
        // In embedded mode, every other process ended before this one started (L10), so a silent one matters only if the query
        // reaches back that far. In a cluster, a silent gateway may still serve.
        if self.core.catalog.is_shared() || query.since <= self.started {
            gaps.extend(last_saves.into_iter().map(Gap::Silent));
        }
        let losses = head.losses.iter().filter(|loss| loss.last >= query.since.0);
        gaps.extend(losses.map(|loss| Gap::Lost { first: WallTime(loss.first), last: WallTime(loss.last) }));
        let since = WallTime(head.since).max(self.now().before(self.config.retention));
        let older_until = head.older_until.map_or_else(|| self.now(), WallTime);
        if older_until > since.max(query.since) {
            gaps.push(Gap::OlderRelease(older_until));
        }
        let oldest_overwrite = since.max(self.now().before(self.overwrite_retention()));
        let overwrites_since = head.overwrites_since.map(|time| WallTime(time).max(oldest_overwrite));
        let mut overwrite_gaps = Vec::new();
        if let Some(id) = query.overwrites() {
            overwrite_gaps = self.dropped(query, id).await?;
            let loss = head.overwrite_loss.filter(|loss| loss.last >= query.since.max(oldest_overwrite).0);
            overwrite_gaps.extend(loss.map(|loss| Gap::Lost { first: WallTime(loss.first), last: WallTime(loss.last) }));
        }
        Ok(Coverage { since, gaps, overwrites_since, overwrite_gaps })
    }

    /// What the size limit has removed under `id` in the query's period.
    async fn dropped(&self, query: &HistoryQuery, id: TenantId) -> StoreResult<Vec<Gap>> {
        let Some(bucket) = &query.bucket else { return self.summaries(query, id, &id.0.to_be_bytes(), Gap::Dropped).await };
        let mut gaps = self.summaries(query, id, &rows::prefix(id, bucket.as_str(), Section::Dropped), Gap::Dropped).await?;
        gaps.extend(self.summaries(query, id, &rows::prefix(id, "", Section::Dropped), Gap::DroppedInTenant).await?);
        Ok(gaps)
    }

    /// Turns the summaries of the query's period whose keys start with `prefix` into gaps.
    async fn summaries(
        &self,
        query: &HistoryQuery,
        id: TenantId,
        prefix: &[u8],
        gap: fn(DroppedRecord) -> Gap,
    ) -> StoreResult<Vec<Gap>> {
        let mut gaps = Vec::new();
        let mut from = Some(Bytes::new());
        while let Some(start) = from {
            let found = NOTE.entries(self.core.notes(), prefix, &start, PAGE).await.map_err(store_error)?;
            let mut skip_to = Bytes::new();
            for (key, value) in &found.page.entries {
                if let Some((bucket, Section::Changes)) = rows::split(key) {
                    skip_to = rows::after_changes(id, bucket);
                    continue;
                }
                let dropped = DroppedRecord::decode(value)?;
                if dropped.last >= query.since {
                    gaps.push(gap(dropped));
                }
            }
            from = found.next.map(|next| next.max(skip_to));
        }
        Ok(gaps)
    }

    /// Makes all gateways save the entries that they have in memory, as far as they respond.
    pub async fn save_all(&self) -> CatalogResult<()> {
        // This gateway reports even if it has no entries, which shows that it has not crashed.
        self.saver.lock().await.last_save = None;
        Box::pin(self.collect_once()).await.map(drop)
    }

    /// Queries that wait together share one collection, so that many of them cause few commits.
    async fn collect_once(&self) -> CatalogResult<Collected> {
        let arrived = Instant::now();
        let mut last = self.collected.lock().await;
        match &*last {
            Some(collected) if collected.started > arrived => Ok(collected.clone()),
            _ => Ok(last.insert(self.collect().await?).clone()),
        }
    }

    /// Saves this gateway's entries, asks the other running gateways to save theirs, and waits up to [`WAIT_MAX`] for them.
    async fn collect(&self) -> CatalogResult<Collected> {
        let notes = self.core.notes();
        let now = self.now();
        let started = Instant::now();
        self.save(Occasion::Query).await?;
        let load = async || {
            let (_, head) = NOTE.load(notes).await?;
            CatalogResult::Ok(head.unwrap_or_else(|| Head::new(now.0)))
        };
        // In embedded mode, every other process has ended (L10).
        let may_run = |id: u64, writer: &Writer| {
            self.core.catalog.is_shared() && id != self.writer && now.since(WallTime(writer.saved)) < 3 * REPORT_INTERVAL
        };
        let mut head = load().await?;
        if !head.writers.iter().any(|(id, writer)| may_run(*id, writer)) {
            return Ok(Collected { started, head, wanted: u64::MAX });
        }
        let mut wanted = u64::MAX;
        let raise = |head: Option<Head>| {
            let head = head?;
            wanted = head.queries + 1;
            Some(Head { queries: wanted, ..head })
        };
        NOTE.update(notes, raise).await?;
        let until = Instant::now() + WAIT_MAX;
        let is_waiting =
            |head: &Head| head.writers.iter().any(|(id, writer)| may_run(*id, writer) && writer.acknowledged < wanted);
        while is_waiting(&head) && Instant::now() < until {
            tokio::time::sleep(WAIT_INTERVAL).await;
            head = load().await?;
        }
        Ok(Collected { started, head, wanted })
    }

    /// Reads one page.
    pub async fn page(&self, query: &HistoryQuery) -> StoreResult<HistoryPage> {
        let mut search = Search { query, until: Instant::now() + SEARCH_TIME, found: BTreeMap::new(), next: None };
        self.search(&mut search, query.tenant).await?;
        if let Some(id) = query.overwrites() {
            self.search(&mut search, id).await?;
        }
        let mut changes: Vec<_> = search.found.into_values().map(|(_, change)| change).collect();
        // The entries need sorting, because the rows of different callers and gateways overlap by a few seconds.
        changes.sort_by_key(|change| std::cmp::Reverse(change.entry.time));
        Ok(HistoryPage { changes, next: search.next })
    }

    /// Adds the rows under `id` to the search. It skips the rows of each bucket that are before or after the page.
    async fn search(&self, search: &mut Search<'_>, id: TenantId) -> StoreResult<()> {
        let query = search.query;
        let start_in =
            |bucket: &str| query.from.map_or_default(|position| position.key(&rows::prefix(id, bucket, Section::Changes)));
        let (prefix, mut start) = match &query.bucket {
            Some(bucket) => (rows::prefix(id, bucket.as_str(), Section::Changes), start_in(bucket.as_str())),
            None => (id.0.to_be_bytes().to_vec(), Bytes::new()),
        };
        loop {
            let found = NOTE.entries(self.core.notes(), &prefix, &start, PAGE).await.map_err(store_error)?;
            let mut last = None;
            for (key, value) in &found.page.entries {
                if let (Some((bucket, Section::Changes)), Some(row)) = (rows::split(key), Position::of_key(key)) {
                    search.add(bucket, row, value)?;
                    last = Some((bucket, row));
                }
            }
            let Some(next) = found.next else { return Ok(()) };
            start = next;
            if let Some((bucket, row)) = last {
                search.end_if_late(row);
                if search.is_after_page(row) && query.bucket.is_some() {
                    return Ok(());
                }
                start = start.max(if search.is_after_page(row) { rows::after_changes(id, bucket) } else { start_in(bucket) });
            }
            tokio::task::yield_now().await;
        }
    }
}

/// Merges the rows of buckets, and those of overwrites and of other changes, into one page.
struct Search<'a> {
    query: &'a HistoryQuery,
    until: Instant,
    /// The entries before `next`, by [`Position::order`].
    found: BTreeMap<(u64, u64, u64, usize), (Position, Change)>,
    next: Option<Position>,
}

impl Search<'_> {
    fn is_after_page(&self, position: Position) -> bool {
        position.time < self.query.since || self.next.is_some_and(|next| position.order() >= next.order())
    }

    /// Ends the page before this row if the time is up. The row must follow the page's start, so that every page makes progress.
    fn end_if_late(&mut self, row: Position) {
        if Instant::now() >= self.until
            && !self.is_after_page(row)
            && self.query.from.is_none_or(|from| row.order() > from.order())
        {
            self.found.retain(|order, _| *order < row.order());
            self.next = Some(row);
        }
    }

    fn add(&mut self, bucket: &str, row: Position, value: &Bytes) -> StoreResult<()> {
        let query = self.query;
        let is_before_page = |index| query.from.is_some_and(|from| Position { index, ..row }.order() < from.order());
        if self.is_after_page(row) || is_before_page(usize::MAX) {
            return Ok(());
        }
        let HistoryRecord { operation, caller, entries } = HistoryRecord::decode(value)?;
        if query.access_key_id.is_some() && query.access_key_id != caller.access_key_id {
            return Ok(());
        }
        let (operation, detail) = Detail::split(&operation);
        for (index, entry) in entries.into_iter().rev().enumerate() {
            let position = Position { index, ..row };
            if self.is_after_page(position) {
                break;
            }
            if is_before_page(index) || entry.time < query.since || !query.selection.has(operation, &detail, &entry.key) {
                continue;
            }
            let (bucket, operation) = (bucket.to_owned(), operation.to_owned());
            let change = Change { bucket, operation, detail: detail.clone(), caller: caller.clone(), entry };
            self.found.insert(position.order(), (position, change));
            if self.found.len() > query.limit {
                self.next = self.found.pop_last().map(|(_, (position, _))| position);
            }
        }
        Ok(())
    }
}
