//! Saves a gateway's entries, and keeps the list of the gateways that have any (H2).
//!
//! A gateway is on that list from its start to its clean stop. A query increments a counter that is stored with the list. Each
//! gateway that sees the new value saves its entries and then acknowledges the value. A gateway that does not acknowledge it may
//! have lost entries.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use cairn_catalog::CatalogResult;
use cairn_catalog::notes::{HISTORY, Note, NoteAccess};
use cairn_jobs::{Context, Counter, Job, Registration, Round};
use cairn_replica::catalog_port::with_timeout;
use cairn_types::codec::Record as _;
use cairn_types::records::{Caller, HistoryEntry, HistoryRecord};
use cairn_types::{BucketName, Now, StoreFormat, TenantId};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::History;
use super::rows::{self, Position, Section};

pub(super) const NOTE: Note<Head> = HISTORY.json();
/// How often a gateway checks for entries, and for a query that waits.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long entries wait, so that they share a commit and a row. A crash loses the entries of this period plus one poll
/// interval.
const DELAY: Duration = Duration::from_secs(4);
/// How often a gateway without entries updates its time on the list. After a crash, that time shows when the gateway last ran.
pub(super) const REPORT_INTERVAL: Duration = Duration::from_secs(30);
/// The size limit of one commit. Pending entries that reach this size are saved without waiting for [`DELAY`].
const COMMIT_BYTES: usize = 1 << 20;
/// Once the pending entries take `1 / BACKPRESSURE_SHARE` of their memory limit, a deletion first waits for a save. A flood of
/// deletions then cannot make the gateway lose entries.
const BACKPRESSURE_SHARE: usize = 4;
/// Overwrites may take this fraction of the memory limit in addition. They never wait for a save.
const OVERWRITES_SHARE: usize = 4;
/// What an entry takes in memory, and a row in the catalog, beside their texts.
pub(super) const OVERHEAD_BYTES: usize = 128;
/// The most memory of the entries of one row.
const ROW_BYTES: usize = 48 << 10;
/// The most crashed gateways, and the most losses, that the note lists.
const GAPS_MAX: usize = 50;
/// A gateway adds a tenant's new bytes to [`Head::added`] only once they reach `1 / REPORTED_SHARE` of the tenant's limit. Every
/// commit rewrites the note's text, which therefore must not list all tenants.
const REPORTED_SHARE: u64 = 64;

const ENTRIES_SAVED: Counter = Counter("history_entries_saved");
/// Entries that did not fit in memory.
pub const ENTRIES_LOST: Counter = Counter("history_entries_lost");

/// The text of the note. Times are in milliseconds since 1970.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Head {
    /// Since when all gateways have recorded their changes.
    pub since: u64,
    /// Whether `since` is after the store rose to format 5. Gateways of the formats before it record nothing.
    pub is_finalized: bool,
    /// The counter of queries.
    pub queries: u64,
    /// The gateways that run, or that did not stop cleanly.
    pub writers: BTreeMap<u64, Writer>,
    /// The periods in which a gateway had no memory for its entries, or whose entries the catalog has lost.
    pub losses: Vec<Period>,
    /// The bytes that each tenant has added since its last pruning, as far as the gateways have reported them.
    pub added: BTreeMap<u64, u64>,
    /// When all tenants were last pruned.
    pub pruned: u64,
    /// The tenant at which the pruning of all tenants continues.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_pruned: Option<u64>,
    /// Until when a gateway of release 0.5.0, which records less, may have served. Such a gateway drops this field when it saves.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub older_until: Option<u64>,
    /// Since when overwrites are recorded. `None` before format 6.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub overwrites_since: Option<u64>,
    /// Spans the periods in which gateways have lost entries of overwrites, and no others.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub overwrite_loss: Option<Period>,
}

/// A gateway on the list.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct Writer {
    /// The gateway has saved its entries up to this time.
    pub saved: u64,
    /// The gateway has saved its entries after [`Head::queries`] had this value.
    pub acknowledged: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Period {
    pub first: u64,
    pub last: u64,
}

impl Period {
    /// Extends `period`, so that it includes this one.
    fn add_to(self, period: &mut Option<Self>) {
        let Self { first, last } = period.unwrap_or(self);
        *period = Some(Self { first: first.min(self.first), last: last.max(self.last) });
    }
}

impl Head {
    pub(super) fn new(since: u64) -> Self {
        Self { since, older_until: Some(0), ..Self::default() }
    }

    /// Resets the times that a wrong clock has left in the future of both clocks (T1).
    fn correct(&mut self, now: Now) {
        let latest = now.wall.0.max(now.catalog.0);
        let saves = self.writers.values_mut().map(|writer| &mut writer.saved);
        let losses = self.losses.iter_mut().chain(&mut self.overwrite_loss).flat_map(|loss| [&mut loss.first, &mut loss.last]);
        for time in saves.chain(losses).chain(&mut self.older_until).chain(&mut self.overwrites_since).chain([&mut self.since]) {
            if *time > latest + Now::TOLERANCE.as_millis() as u64 {
                *time = latest;
            }
        }
    }

    /// Removes old and excess gaps from the lists of silent gateways and of losses. The start of the history then moves past each
    /// removed gap.
    fn trim(&mut self, now: Now, retention: Duration) {
        // A gap is old only if both clocks say so (T1).
        let oldest = now.wall.0.min(now.catalog.0).saturating_sub(retention.as_millis() as u64);
        let silence = 2 * REPORT_INTERVAL.as_millis() as u64;
        let mut silent: Vec<_> = self.writers.iter().map(|(id, writer)| (writer.saved + silence, *id)).collect();
        silent.retain(|(until, _)| *until < now.wall.0);
        silent.sort_unstable();
        let excess = silent.len().saturating_sub(GAPS_MAX);
        for (index, (until, id)) in silent.iter().enumerate() {
            if *until < oldest || index < excess {
                self.writers.remove(id);
                self.since = self.since.max(*until);
            }
        }
        while self.losses.first().is_some_and(|loss| loss.last < oldest) || self.losses.len() > GAPS_MAX {
            let removed = self.losses.remove(0);
            self.since = self.since.max(removed.last);
        }
    }
}

/// Removes the gateways that ran at the time of a backup from the list in the restored history. They would count as crashed.
pub async fn forget_running_gateways(notes: NoteAccess<'_>, taken_ms: u64) -> CatalogResult<()> {
    let forget = |head: Option<Head>| {
        let mut head = head?;
        head.writers.retain(|_, writer| writer.saved < taken_ms);
        Some(head)
    };
    NOTE.update(notes, forget).await.map(drop)
}

/// What the entries of a row have in common.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Source {
    pub tenant: TenantId,
    pub bucket: BucketName,
    pub operation: String,
    pub caller: Caller,
    pub is_settings: bool,
}

/// The entries in memory.
#[derive(Default)]
pub(super) struct Pending {
    entries: BTreeMap<Source, Vec<HistoryEntry>>,
    /// The memory of the entries other than overwrites.
    bytes: usize,
    overwrite_bytes: usize,
    since: Option<Instant>,
    /// The period in which entries were lost, if the note does not record that loss yet.
    loss: Option<Period>,
    overwrite_loss: Option<Period>,
    /// The entries that were lost since the start.
    lost: u64,
}

struct Row {
    tenant: TenantId,
    key: Bytes,
    value: Bytes,
    entries: usize,
}

impl Row {
    fn bytes(&self) -> usize {
        OVERHEAD_BYTES + self.key.len() + self.value.len()
    }
}

/// The state of the saves.
#[derive(Default)]
pub(super) struct Saver {
    /// The rows that the catalog has not acknowledged. Their keys are fixed, so a repeated commit adds nothing.
    rows: VecDeque<Row>,
    loss: Option<Period>,
    overwrite_loss: Option<Period>,
    /// Whether the store has format 6. Until then, the entries of overwrites are discarded (U1).
    saves_overwrites: bool,
    last_row: u64,
    /// The saved bytes of each tenant that [`Head::added`] lacks.
    unreported: BTreeMap<u64, u64>,
    /// The last [`Writer::saved`] of this gateway that the catalog has acknowledged.
    reported: Option<u64>,
    acknowledged: u64,
    pub(super) last_save: Option<Instant>,
    /// The entries that were saved since the start.
    saved: u64,
}

/// Why a gateway saves.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Occasion {
    /// A periodic check. The gateway saves only if a save is due.
    Poll,
    /// A query needs the entries, so the gateway saves all of them now.
    Query,
    /// The gateway stops. It saves all entries and also leaves the list.
    Stop,
}

/// The first rows that fit in [`COMMIT_BYTES`].
fn first_commit(unsaved: &VecDeque<Row>) -> Vec<&Row> {
    let mut bytes = 0;
    let mut rows = Vec::new();
    for row in unsaved {
        bytes += row.bytes();
        if bytes > COMMIT_BYTES {
            break;
        }
        rows.push(row);
    }
    rows
}

fn bytes_of(entry: &HistoryEntry) -> usize {
    OVERHEAD_BYTES + entry.key.len()
}

impl History {
    /// Lists this gateway in the note. Call it before the gateway serves, so that a crash cannot go unnoticed.
    pub async fn register(&self) {
        if let Err(error) = self.save(Occasion::Poll).await {
            tracing::warn!(%error, "cannot register with the bucket history; retrying");
        }
    }

    /// Saves the last entries before the process ends. A request can outlast the shutdown timeout. If its change is running, the
    /// gateway stays on the list, so that queries report a gap. Otherwise no change can start any more (H2).
    pub async fn close(&self) {
        // The lock is never released, so no later change can start.
        let is_idle = self.changes.try_write().map(std::mem::forget).is_ok();
        if self.writes.try_write().map(std::mem::forget).is_err() {
            self.lose_overwrites(&mut self.pending.lock());
        }
        let occasion = if is_idle { Occasion::Stop } else { Occasion::Query };
        if !matches!(tokio::time::timeout(DELAY, self.save(occasion)).await, Ok(Ok(()))) {
            tracing::warn!("cannot save the last entries of the bucket history; it will report a gap");
        }
    }

    pub(super) fn add(&self, source: Source, entries: Vec<HistoryEntry>) {
        let mut pending = self.pending.lock();
        pending.since.get_or_insert_with(Instant::now);
        if pending.bytes >= self.core.config.buffers.history {
            let now = self.now().0;
            pending.loss.get_or_insert(Period { first: now, last: now }).last = now;
            pending.lost += entries.len() as u64;
            return;
        }
        pending.bytes += entries.iter().map(bytes_of).sum::<usize>();
        pending.entries.entry(source).or_default().extend(entries);
    }

    pub(super) fn add_overwrite(&self, source: Source, entry: HistoryEntry) {
        let mut pending = self.pending.lock();
        pending.since.get_or_insert_with(Instant::now);
        if pending.overwrite_bytes >= self.core.config.buffers.history / OVERWRITES_SHARE {
            self.lose_overwrites(&mut pending);
        } else {
            pending.overwrite_bytes += bytes_of(&entry);
            pending.entries.entry(source).or_default().push(entry);
        }
    }

    fn lose_overwrites(&self, pending: &mut Pending) {
        let now = self.now().0;
        Period { first: now, last: now }.add_to(&mut pending.overwrite_loss);
    }

    /// Waits briefly for a save if the gateway is not listed yet, or much is unsaved. No change fails because of the history.
    pub(super) async fn prepare(&self) {
        if !self.is_registered.load(Ordering::Relaxed)
            || self.pending.lock().bytes >= self.core.config.buffers.history / BACKPRESSURE_SHARE
        {
            let _ = tokio::time::timeout(DELAY, Box::pin(self.save(Occasion::Poll))).await;
        }
    }

    pub(super) async fn save(&self, occasion: Occasion) -> CatalogResult<()> {
        let saver = &mut *self.saver.lock().await;
        let catalog = &self.core.catalog;
        // This is read before the entries are taken, so that the acknowledgement covers every change before the query.
        let mut queries = saver.acknowledged;
        if catalog.is_shared()
            && let (_, Some(head)) = NOTE.load(self.core.notes()).await?
        {
            queries = head.queries;
        }
        let is_query_waiting = queries != saver.acknowledged;
        let is_report_due = saver.last_save.is_none_or(|last| last.elapsed() >= REPORT_INTERVAL);
        let is_due = occasion == Occasion::Stop || is_query_waiting || is_report_due || self.are_entries_due(occasion);
        if !is_due {
            return Ok(());
        }
        // After a failure, the next poll must try again.
        saver.last_save = None;
        // The rows that a failed save has left are committed first, which bounds the memory. These commits leave the list of
        // gateways to `commit_and_report`.
        while !saver.rows.is_empty() {
            self.commit(saver, |_| {}).await?;
        }
        if !saver.saves_overwrites {
            saver.saves_overwrites = with_timeout(self.core.config.catalog_deadline, catalog.format()).await? >= StoreFormat::V6;
        }
        let writer = Writer { saved: self.now().0, acknowledged: queries };
        self.take_pending(saver);
        self.commit_and_report(saver, writer, occasion).await?;
        saver.acknowledged = queries;
        saver.last_save = Some(Instant::now());
        self.is_registered.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Whether the pending entries fill a commit, or must not wait any longer.
    fn are_entries_due(&self, occasion: Occasion) -> bool {
        let pending = self.pending.lock();
        let has_waited = |since: Instant| occasion == Occasion::Query || since.elapsed() >= DELAY;
        pending.bytes + pending.overwrite_bytes >= COMMIT_BYTES || pending.since.is_some_and(has_waited)
    }

    /// Commits all rows. The last commit also updates this gateway on the list, or removes it when it stops.
    async fn commit_and_report(&self, saver: &mut Saver, writer: Writer, occasion: Occasion) -> CatalogResult<()> {
        while saver.rows.iter().map(Row::bytes).sum::<usize>() > COMMIT_BYTES {
            self.commit(saver, |_| {}).await?;
        }
        let last_reported = saver.reported;
        let report = |head: &mut Head| {
            let last_listed = head.writers.remove(&self.writer).map(|listed| listed.saved);
            // If the list lacks this gateway's last acknowledged report, the catalog was rolled back. It then lacks entries, and
            // may still have their deletions (P5).
            let was_rolled_back = last_listed < last_reported;
            if was_rolled_back {
                head.losses.push(Period { first: last_listed.unwrap_or(self.started.0), last: writer.saved });
            }
            if occasion != Occasion::Stop {
                head.writers.insert(self.writer, writer);
            }
        };
        self.commit(saver, report).await?;
        saver.reported = Some(writer.saved);
        Ok(())
    }

    /// Turns the entries in memory into rows.
    fn take_pending(&self, saver: &mut Saver) {
        let entries = {
            let pending = &mut *self.pending.lock();
            pending.bytes = 0;
            pending.overwrite_bytes = 0;
            pending.since = None;
            if let Some(loss) = pending.overwrite_loss.take().filter(|_| saver.saves_overwrites) {
                loss.add_to(&mut saver.overwrite_loss);
            }
            if let Some(loss) = pending.loss.take() {
                saver.loss.get_or_insert(loss).last = loss.last;
            }
            std::mem::take(&mut pending.entries)
        };
        for (Source { tenant, bucket, operation, caller, .. }, entries) in entries {
            if rows::has_overwrites(tenant) && !saver.saves_overwrites {
                continue;
            }
            let prefix = rows::prefix(tenant, bucket.as_str(), Section::Changes);
            let mut entries = entries.into_iter().peekable();
            while entries.peek().is_some() {
                let mut bytes = 0;
                let mut in_row = Vec::new();
                while let Some(entry) = entries.next_if(|entry| bytes + bytes_of(entry) <= ROW_BYTES) {
                    bytes += bytes_of(&entry);
                    in_row.push(entry);
                }
                let time = in_row.iter().map(|entry| entry.time).max().unwrap_or_default();
                saver.last_row += 1;
                let key = Position { time, writer: self.writer, number: saver.last_row, index: 0 }.key(&prefix);
                let record = HistoryRecord { operation: operation.clone(), caller: caller.clone(), entries: in_row };
                saver.rows.push_back(Row { tenant, key, value: record.encode(), entries: record.entries.len() });
            }
        }
    }

    /// Commits the first rows, up to [`COMMIT_BYTES`], with a change of the note's text.
    async fn commit(&self, saver: &mut Saver, change: impl Fn(&mut Head) + Send + Sync) -> CatalogResult<()> {
        let rows = first_commit(&saver.rows);
        let now = self.now().0;
        let (loss, overwrite_loss, saves_overwrites) = (saver.loss, saver.overwrite_loss, saver.saves_overwrites);
        let catalog = with_timeout(self.core.config.catalog_deadline, self.core.catalog.time()).await?;
        let clocks = Now { catalog, wall: self.now() };
        // Each tenant's bytes in these rows, with its unreported bytes from earlier commits.
        let mut added = BTreeMap::new();
        for row in &rows {
            let earlier = saver.unreported.get(&row.tenant.0).copied().unwrap_or(0);
            *added.entry(row.tenant.0).or_insert(earlier) += row.bytes() as u64;
        }
        let is_reported = |bytes: u64| bytes >= self.config.tenant_bytes_max / REPORTED_SHARE;
        let update = |head: Option<Head>| {
            let mut head = head.unwrap_or_else(|| Head::new(now));
            head.older_until.get_or_insert(now);
            if !head.is_finalized {
                head.since = now;
                head.is_finalized = true;
            }
            for (tenant, bytes) in added.iter().filter(|(_, bytes)| is_reported(**bytes)) {
                *head.added.entry(*tenant).or_default() += bytes;
            }
            head.losses.extend(loss);
            head.losses.dedup();
            if saves_overwrites {
                head.overwrites_since.get_or_insert(now);
            }
            if let Some(loss) = overwrite_loss {
                let oldest = clocks.wall.before(self.overwrite_retention()).0;
                head.overwrite_loss.take_if(|earlier| earlier.last < oldest);
                loss.add_to(&mut head.overwrite_loss);
            }
            change(&mut head);
            head.correct(clocks);
            head.trim(clocks, self.config.retention);
            Some(head)
        };
        let changes = rows.iter().map(|row| (row.key.clone(), Some(row.value.clone()))).collect();
        NOTE.update_entries(self.core.notes(), Some(changes), update).await?;
        let count = rows.len();
        saver.saved += saver.rows.drain(..count).map(|row| row.entries as u64).sum::<u64>();
        saver.loss = None;
        saver.overwrite_loss = None;
        for (tenant, bytes) in added {
            saver.unreported.insert(tenant, if is_reported(bytes) { 0 } else { bytes });
        }
        Ok(())
    }
}

/// The job is cancellable, because the rows stay in memory until their commit is acknowledged.
pub(super) fn job(history: Weak<History>) -> Registration {
    let create = move |context| Saving { history: history.clone(), context };
    Registration::new("history", POLL_INTERVAL, create).progress(ENTRIES_SAVED).cancellable()
}

struct Saving {
    history: Weak<History>,
    context: Arc<Context>,
}

impl Job for Saving {
    fn round(&mut self) -> Round<'_> {
        Box::pin(async {
            let Some(history) = self.history.upgrade() else { return Ok(false) };
            self.context.set(ENTRIES_LOST, history.pending.lock().lost);
            history.save(Occasion::Poll).await?;
            self.context.set(ENTRIES_SAVED, history.saver.lock().await.saved);
            Ok(false)
        })
    }
}

#[cfg(test)]
mod tests {
    use cairn_types::{CatalogTime, WallTime};

    use super::*;

    fn clocks(catalog: u64, wall: u64) -> Now {
        Now { catalog: CatalogTime(catalog), wall: WallTime(wall) }
    }

    /// H2, T1.
    #[test]
    fn one_wrong_clock_neither_ends_a_gap_nor_moves_the_start() {
        let day = 86_400_000;
        let mut head = Head { writers: [(1, Writer { saved: 99 * day, acknowledged: 0 })].into(), ..Head::new(98 * day) };
        for wall in [day, 1000 * day] {
            head.correct(clocks(100 * day, wall));
            head.trim(clocks(100 * day, wall), Duration::from_hours(240));
            assert_eq!((head.since, head.writers[&1].saved), (98 * day, 99 * day));
        }
        head.since = 1000 * day;
        head.correct(clocks(100 * day, 100 * day));
        assert_eq!(head.since, 100 * day);
    }

    #[tokio::test]
    async fn the_note_is_stable() {
        let text = concat!(
            r#"{"since":1,"is_finalized":true,"queries":2,"writers":{"3":{"saved":4,"acknowledged":2}},"#,
            r#""losses":[{"first":5,"last":6}],"added":{"7":8},"pruned":9}"#
        );
        cairn_testkit::notes::assert_stable(|| NOTE, "history-1", text).await;
    }

    /// H2.
    #[test]
    fn a_crash_that_leaves_the_list_moves_the_start_behind_it() {
        let hour = 3_600_000;
        let running = Writer { saved: 100 * 3_600_000, acknowledged: 0 };
        let crashed = (1..=60).map(|id| (id, Writer { saved: id * hour, acknowledged: 0 }));
        let mut head = Head { writers: crashed.chain([(0, running)]).collect(), ..Head::default() };
        head.trim(clocks(running.saved, running.saved), Duration::from_hours(1000));
        assert_eq!(head.writers.keys().copied().collect::<Vec<_>>(), [0].into_iter().chain(11..=60).collect::<Vec<_>>());
        assert!((10 * hour + 1..11 * hour).contains(&head.since));
    }
}
