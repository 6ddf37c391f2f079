//! Builds a new catalog for a zone: a copy of the rows of the zone that serves reads, and a log that starts after them (L11).
//!
//! The new catalog is built beside the old one, which stays in use until the new one has everything that the zone may have had.
//!
//! If the source becomes unreadable, the copy continues from that row in the other zone's current state, so it mixes rows from
//! different batches. A batch contains only whole rows and deletions, which do not depend on the previous state. Applying the
//! batches between the first and the last snapshot therefore yields the rows of the last one.

use std::ops::Bound;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use cairn_disk::zone_directory::ZoneDirectory;
use cairn_types::ZoneIndex;
use tokio::time::Instant;

use super::task::{Failure, Old, ZonePhase, gone};
use super::{Batch, Ended, Event, Machine, Supervisor, ZoneLog};
use crate::embedded::keyvalue::{KeyValue, KeyValueError, Position, Table, Write};
use crate::embedded::log::events::{CopyFrom, View};
use crate::embedded::log::writes;
use crate::embedded::log::zone_log::Base;

/// The position that a store reports while it is being filled.
const UNFINISHED: Position = Position { index: 0, epoch: 0, checksum: 0 };

/// A copy in progress.
struct Copying<'copy> {
    state: &'copy dyn KeyValue,
    directory: &'copy ZoneDirectory,
    reason: &'copy str,
    /// Whether to abandon the copy as soon as writes need this zone's vote.
    is_optional: bool,
    /// When [`Supervisor::yield_to_writes`] last checked whether writes need the vote.
    checked_at: Instant,
    rows: u64,
    cursor: Cursor,
}

/// How far a copy has come.
#[derive(Clone, PartialEq, Eq)]
struct Cursor {
    /// The number of the current table.
    table: u8,
    /// The last key copied from it.
    last_key: Option<Bytes>,
}

impl Cursor {
    fn start_of(table: u8) -> Self {
        Self { table, last_key: None }
    }
}

/// Whether a copy has used its one attempt to read a table by key.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ReadByKey {
    Untried,
    /// The next source is read by key.
    Next,
    Tried,
}

/// Why a source returns no more rows.
enum Stop {
    /// All rows were copied.
    Finished,
    Unreadable(KeyValueError),
    /// The source's zone was unlinked. That zone cannot reopen its store while the copy holds the snapshot.
    Closed,
}

impl<M: Machine> Supervisor<M> {
    /// Builds the new catalog and joins with it. Returns the reason when the zone is unlinked.
    pub(super) async fn copy_catalog(&mut self, directory: Arc<ZoneDirectory>, reason: &str, old: Old) -> Result<Ended, Failure> {
        self.directory = Some(directory.clone());
        let zone = self.location.zone;
        let history = self.history().await?;
        let old_log_end = if old == Old::Usable { history.marks[zone.get()].log_index } else { u64::MAX };
        let retain_after = old_log_end.min(history.last.index.saturating_sub(1));
        // The hold keeps the batches after `retain_after` from being trimmed. If the copy fails and the old catalog is usable,
        // the hold stays, because the old log must be able to catch up.
        self.events.send(Event::Hold(zone, Some(retain_after))).map_err(gone)?;
        let result = self.copy_catalog_held(directory, reason, old).await;
        if result.is_err() && old != Old::Usable {
            let _ = self.events.send(Event::Hold(zone, None));
        }
        result
    }

    async fn copy_catalog_held(&mut self, directory: Arc<ZoneDirectory>, reason: &str, old: Old) -> Result<Ended, Failure> {
        let catalog = directory.remove_other_catalogs().await?;
        let made = self.make_catalog(&directory, catalog, reason, old).await;
        if made.is_err() {
            // The partial copy may have filled the disk.
            directory.remove_other_catalogs().await?;
        }
        let (state, log) = made?;
        self.trusted_index = None;
        self.committed_index = 0;
        // The switch updates one file, so a crash leaves either the old catalog or the new one in use.
        directory.update(|identity| identity.catalog = catalog).await?;
        self.shared.copies.set_corrupt(self.location.zone, false);
        directory.remove_other_catalogs().await?;
        self.participate(directory, log, state, old != Old::Voteless).await
    }

    async fn make_catalog(
        &mut self,
        directory: &Arc<ZoneDirectory>,
        catalog: u64,
        reason: &str,
        old: Old,
    ) -> Result<(Arc<dyn KeyValue>, ZoneLog), Failure> {
        let (view, base) = self.snapshot().await?;
        let epoch = self.history().await?.epoch;
        let state = self.open_state(&directory.path().join(format!("checkpoint-{catalog}")))?;
        let is_optional = old == Old::Usable;
        let cursor = Cursor::start_of(Table::MINIMUM);
        let mut copying = Copying { state: &*state, directory, reason, is_optional, checked_at: Instant::now(), rows: 0, cursor };
        let base = self.copy_state(&mut copying, view, base).await?;
        state.apply(&[], base.position).map_err(failed)?;
        state.persist().map_err(failed)?;
        let path = directory.path();
        self.location.environment.disk.sync_directory(path).await?;
        let log_path = path.join(format!("log-{catalog}"));
        let mut log = ZoneLog::create(directory.clone(), log_path, self.location.log_settings, base, epoch).await?;
        if old != Old::Voteless {
            self.reach_history(&mut copying, &mut log).await?;
        }
        Ok((state, log))
    }

    /// Waits for a snapshot to copy. The wait has a timeout, because all zones may be waiting here for each other while they
    /// have usable catalogs.
    async fn snapshot(&self) -> Result<(View, Base), Failure> {
        let end = Instant::now() + self.settings.probe_timeout;
        while Instant::now() < end {
            if let Some(taken) = self.request(|reply| Event::Snapshot(CopyFrom::Newest, reply)).await? {
                return Ok(taken);
            }
            // No linked zone has applied anything yet.
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        Err(Failure::Retry("no other zone is readable".to_owned()))
    }

    /// Waits for a snapshot of a zone other than `source` that includes batch `index`. An older snapshot is of no use, because
    /// logs are retained only from the first source's batch. Returns `None` if there is no such zone.
    async fn other_snapshot(
        &self,
        copying: &mut Copying<'_>,
        source: &Weak<dyn KeyValue>,
        index: u64,
    ) -> Result<Option<(View, Base)>, Failure> {
        let end = Instant::now() + self.settings.source_timeout;
        while Instant::now() < end {
            match self.request(|reply| Event::Snapshot(CopyFrom::OtherThan(source.clone()), reply)).await? {
                Some((_, base)) if base.position.index < index => {}
                taken => return Ok(taken),
            }
            self.yield_to_writes(copying).await?;
            tokio::time::sleep(self.settings.retry_min).await;
        }
        Ok(None)
    }

    /// Copies all rows, starting with this snapshot. Returns the batch that the finished copy corresponds to.
    async fn copy_state(&mut self, copying: &mut Copying<'_>, mut view: View, mut base: Base) -> Result<Base, Failure> {
        let first = base.position.index;
        let mut failed_at = None;
        let mut by_key = ReadByKey::Untried;
        loop {
            let source = view.state.clone();
            let stop = if by_key == ReadByKey::Next {
                by_key = ReadByKey::Tried;
                self.copy_by_key(copying, view).await?
            } else {
                self.copy_rows(copying, view).await?
            };
            let why = match stop {
                Stop::Finished => break,
                Stop::Closed => "the source catalog was closed".to_owned(),
                Stop::Unreadable(error) => {
                    self.report_unreadable(&source, &error);
                    let why = format!("the source catalog cannot be read: {error}");
                    let failed_before = failed_at.replace(copying.cursor.clone());
                    // If two sources fail at the same row, only reading by key can get past that row. The copy tries that once,
                    // and only in the table whose keys can be listed from other rows.
                    if failed_before.as_ref() == Some(&copying.cursor) {
                        if by_key == ReadByKey::Tried || M::REFERENCED_TABLE != Some(Table::new(copying.cursor.table)) {
                            return Err(Failure::Retry(why));
                        }
                        by_key = ReadByKey::Next;
                    }
                    why
                }
            };
            let Some(other) = self.other_snapshot(copying, &source, base.position.index).await? else {
                return Err(Failure::Retry(why));
            };
            (view, base) = other;
            tracing::warn!(zone = %self.location.name(), reason = why, "continuing the catalog copy from another zone");
        }
        self.apply_batches(copying, first, base.position.index).await?;
        Ok(base)
    }

    /// Records the source's corruption, and moves client reads away from its rows too.
    fn report_unreadable(&self, source: &Weak<dyn KeyValue>, error: &KeyValueError) {
        let Some(source) = source.upgrade() else { return };
        if matches!(error, KeyValueError::Corrupt { .. }) {
            self.shared.copies.found_corruption(&source);
        }
        let _ = self.events.send(Event::ReadElsewhere(source));
    }

    /// Applies the batches after the first snapshot's, up to the last snapshot's.
    async fn apply_batches(&mut self, copying: &mut Copying<'_>, first: u64, last: u64) -> Result<(), Failure> {
        let mut next = first + 1;
        let mut copy_bytes = self.settings.copy_bytes;
        while next <= last {
            let batches = self.batches_from(copying, next, &mut copy_bytes).await?;
            for batch in batches.iter().take_while(|batch| batch.position.index <= last) {
                let writes = writes::decode(batch.payload()).map_err(|error| Failure::Retry(error.to_string()))?;
                self.write(copying, &writes).await?;
                next += 1;
            }
        }
        Ok(())
    }

    /// Copies rows from the current position onwards.
    async fn copy_rows(&mut self, copying: &mut Copying<'_>, view: View) -> Result<Stop, Failure> {
        let mut writes = Vec::new();
        let mut stop = Stop::Finished;
        'tables: for number in copying.cursor.table..=Table::MAXIMUM {
            if number != copying.cursor.table {
                copying.cursor = Cursor::start_of(number);
            }
            let table = Table::new(number);
            let after = copying.cursor.last_key.clone();
            let from = after.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
            for row in view.snapshot.range(table, from, Bound::Unbounded) {
                let (key, value) = match row {
                    Ok(row) => row,
                    Err(error) => {
                        stop = Stop::Unreadable(error);
                        break 'tables;
                    }
                };
                copying.cursor.last_key = Some(key.clone());
                copying.rows += 1;
                writes.push(Write::Put { table, key, value });
                if writes.len() >= self.settings.copy_rows {
                    self.write(copying, &writes).await?;
                    writes.clear();
                    if view.state.strong_count() == 0 {
                        return Ok(Stop::Closed);
                    }
                }
            }
        }
        self.write(copying, &writes).await?;
        Ok(stop)
    }

    /// Like [`Supervisor::copy_rows`], but reads the rest of the current table by key. A scan cannot pass a corrupt block, even
    /// after all the rows in it have been deleted.
    async fn copy_by_key(&mut self, copying: &mut Copying<'_>, view: View) -> Result<Stop, Failure> {
        let table = Table::new(copying.cursor.table);
        let after = copying.cursor.last_key.clone();
        let mut writes = Vec::new();
        let old_state = self.open_old_state(copying).await?;
        let keys = M::referenced_keys(&*view.snapshot);
        for (count, key) in (1_usize..).zip(keys) {
            let (key, is_needed) = match key {
                Ok(key) => key,
                Err(error) => return Ok(Stop::Unreadable(error)),
            };
            let is_copied = after.as_ref().is_some_and(|after| key <= *after);
            if !is_copied {
                let read = match view.snapshot.get(table, &key) {
                    Ok(value) => Ok(value),
                    Err(error) => self.read_in_any_zone(table, &key, old_state.as_ref()).map(Some).ok_or(error),
                };
                match read {
                    Ok(Some(value)) => writes.push(Write::Put { table, key, value }),
                    Err(error) if is_needed => return Ok(Stop::Unreadable(error)),
                    Ok(None) | Err(_) => {}
                }
            }
            if count.is_multiple_of(self.settings.copy_rows) {
                copying.rows += writes.len() as u64;
                self.write(copying, &std::mem::take(&mut writes)).await?;
                if view.state.strong_count() == 0 {
                    return Ok(Stop::Closed);
                }
            }
        }
        drop(old_state);
        self.write(copying, &writes).await?;
        copying.cursor = Cursor::start_of(table.number() + 1);
        self.copy_rows(copying, view).await
    }

    /// Opens the store that is being replaced, if the zone could rejoin with it. It may have the last copy of a row.
    async fn open_old_state(&self, copying: &mut Copying<'_>) -> Result<Option<Arc<dyn KeyValue>>, Failure> {
        let end = Instant::now() + self.settings.source_timeout;
        while copying.is_optional && Instant::now() < end {
            copying.directory.check_present().await?;
            match self.engine.open(&copying.directory.checkpoint_path()) {
                // A reader still holds it.
                Err(KeyValueError::InUse { .. }) => {}
                opened => return Ok(opened.ok()),
            }
            self.yield_to_writes(copying).await?;
            tokio::time::sleep(self.settings.retry_min).await;
        }
        Ok(None)
    }

    /// Reads a row of [`Machine::REFERENCED_TABLE`] wherever it is intact. These stores are at other batches than the source, so
    /// `None` does not mean that the row was deleted.
    fn read_in_any_zone(&self, table: Table, key: &[u8], old_state: Option<&Arc<dyn KeyValue>>) -> Option<Bytes> {
        let linked = ZoneIndex::ALL.into_iter().filter_map(|zone| self.shared.copies.state(zone));
        linked.chain(old_state.cloned()).find_map(|state| state.get(table, key).ok().flatten())
    }

    /// Writes rows to the copy and checks that it may continue.
    async fn write(&mut self, copying: &mut Copying<'_>, writes: &[Write]) -> Result<(), Failure> {
        copying.state.apply(writes, UNFINISHED).map_err(failed)?;
        self.publish(ZonePhase::Rebuilding { reason: copying.reason.to_owned(), rows: copying.rows }, None);
        copying.directory.check_present().await?;
        tokio::task::yield_now().await;
        self.yield_to_writes(copying).await
    }

    /// Abandons an optional copy if writes need this zone's vote.
    async fn yield_to_writes(&self, copying: &mut Copying<'_>) -> Result<(), Failure> {
        if copying.is_optional && copying.checked_at.elapsed() >= self.settings.retry_min {
            copying.checked_at = Instant::now();
            if !self.can_be_spared().await? {
                return Err(Failure::Retry("the catalog copy is postponed because writes need this zone's vote".to_owned()));
            }
        }
        Ok(())
    }

    /// Appends all existing batches to the new log, so that it has everything that the old log may hold. Otherwise the zone would
    /// vote without batches that it acknowledged, or be mistaken for an old copy (L7).
    async fn reach_history(&self, copying: &mut Copying<'_>, log: &mut ZoneLog) -> Result<(), Failure> {
        let end = self.history().await?.last.index;
        let mut copy_bytes = self.settings.copy_bytes;
        while log.last().index < end {
            log.append(&self.batches_from(copying, log.last().index + 1, &mut copy_bytes).await?).await?;
            log.sync().await?;
        }
        Ok(())
    }

    /// Returns batches starting at `next`, from memory or another zone's log. If it returns none, the caller retries.
    async fn batches_from(&self, copying: &mut Copying<'_>, next: u64, copy_bytes: &mut u64) -> Result<Vec<Arc<Batch>>, Failure> {
        self.yield_to_writes(copying).await?;
        let history = self.history().await?;
        let recent: Vec<_> = history.recent.iter().skip_while(|batch| batch.position.index != next).cloned().collect();
        if !recent.is_empty() {
            return Ok(recent);
        }
        self.read_other_logs(&history, next, copy_bytes).await.map_err(|failure| match failure {
            // Only the copy is too old, not the zone.
            Failure::TooFarBehind => Failure::Retry(format!("no other zone's log holds batch {next} any more")),
            other => other,
        })
    }
}

#[allow(clippy::needless_pass_by_value, reason = "for map_err")]
fn failed(error: KeyValueError) -> Failure {
    Failure::Retry(error.to_string())
}
