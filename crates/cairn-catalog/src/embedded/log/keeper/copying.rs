//! Giving a zone a new catalog: a copy of the rows of the zone that reads come from, and a log that begins behind them (L11).
//!
//! It is made beside the old one, which stays in force until the new one lacks nothing that the zone may have had.

use std::ops::Bound;
use std::sync::{Arc, Weak};
use std::time::Duration;

use cairn_disk::zone_directory::ZoneDirectory;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::{Ended, Event, Failure, Keeper, Machine, ZoneLog, ZonePhase, gone};
use crate::embedded::keyvalue::{Applied, KeyValue, KeyValueError, Table, Write};
use crate::embedded::log::events::View;
use crate::embedded::log::zone_log::Base;

/// What the catalog that a zone has is good for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::embedded::log) enum Old {
    /// For nothing: the zone has no vote until it has a new one.
    Voteless,
    /// Its log counts at a start, but the zone cannot take part with it.
    Useless,
    /// The zone was let go because it could be spared, and can take part with it again.
    Usable,
}

impl<M: Machine> Keeper<M> {
    /// Makes the new catalog and takes part with it. Returns, with the reason, once it no longer does.
    pub(super) async fn copy_catalog(&mut self, directory: Arc<ZoneDirectory>, reason: &str, old: Old) -> Result<Ended, Failure> {
        self.directory = Some(directory.clone());
        let zone = self.place.zone;
        let history = self.history().await?;
        let had = if old == Old::Usable { history.marks[zone.get()].log_index } else { u64::MAX };
        // An old log that may be used again must be able to catch up, so its hold stays where the copy fails.
        self.events.send(Event::Hold(zone, Some(had.min(history.last.index.saturating_sub(1))))).map_err(gone)?;
        let result = self.copy_catalog_held(directory, reason, old).await;
        if result.is_err() && old != Old::Usable {
            let _ = self.events.send(Event::Hold(zone, None));
        }
        result
    }

    async fn copy_catalog_held(&mut self, directory: Arc<ZoneDirectory>, reason: &str, old: Old) -> Result<Ended, Failure> {
        directory.remove_other_catalogs().await?;
        let catalog = directory.identity().catalog + 1;
        let made = self.make_catalog(&directory, catalog, reason, old).await;
        if made.is_err() {
            // It may be what has filled the disk.
            directory.remove_other_catalogs().await?;
        }
        let (state, log) = made?;
        self.trusted_index = None;
        // One file changes hands: a crash leaves the old catalog in force, or the new one.
        directory.update(|identity| identity.catalog = catalog).await?;
        directory.remove_other_catalogs().await?;
        self.take_part(directory, log, state, old != Old::Voteless).await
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
        self.copy_rows(view, &*state, directory, reason, old == Old::Usable).await?;
        let position = base.position;
        state
            .apply(&[], Applied { index: position.index, epoch: position.epoch, checksum: position.checksum })
            .map_err(failed)?;
        state.persist().map_err(failed)?;
        let path = directory.path();
        self.place.environment.disk.sync_directory(path).await?;
        let log_path = path.join(format!("log-{catalog}"));
        let mut log = ZoneLog::create(directory.clone(), log_path, self.place.log_settings, base, epoch).await?;
        if old != Old::Voteless {
            self.reach_history(&mut log).await?;
        }
        Ok((state, log))
    }

    /// Not for ever: all zones may wait here for each other, with catalogs that they could use.
    async fn snapshot(&self) -> Result<(View, Base), Failure> {
        let end = Instant::now() + self.settings.look_timeout;
        while Instant::now() < end {
            let (reply, answer) = oneshot::channel();
            self.events.send(Event::Snapshot(reply)).map_err(gone)?;
            if let Some(taken) = answer.await.map_err(gone)? {
                return Ok(taken);
            }
            // No zone that is linked has applied anything yet.
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        Err(Failure::Retry("no other zone can be read from".to_owned()))
    }

    /// A copy that `gives_way` is given up as soon as writes need this zone's vote.
    async fn copy_rows(
        &mut self,
        view: View,
        state: &dyn KeyValue,
        directory: &ZoneDirectory,
        reason: &str,
        gives_way: bool,
    ) -> Result<(), Failure> {
        let unfinished = Applied { index: 0, epoch: 0, checksum: 0 };
        let (mut rows, mut looked) = (0, Instant::now());
        for table in (Table::MINIMUM..=Table::MAXIMUM).map(Table::new) {
            let mut writes = Vec::new();
            for row in view.snapshot.range(table, Bound::Unbounded, Bound::Unbounded) {
                let (key, value) = row.map_err(|error| self.unreadable(&view.state, &error))?;
                writes.push(Write::Put { table, key, value });
                rows += 1;
                if writes.len() >= self.settings.copy_rows {
                    state.apply(&writes, unfinished).map_err(failed)?;
                    writes.clear();
                    self.tell(ZonePhase::Rebuilding { reason: reason.to_owned(), rows }, None);
                    directory.check_present().await?;
                    if gives_way && looked.elapsed() >= self.settings.retry_min {
                        looked = Instant::now();
                        if !self.can_be_spared().await? {
                            return Err(Failure::Retry("its catalog is copied later: writes need its vote now".to_owned()));
                        }
                    }
                    tokio::task::yield_now().await;
                }
            }
            if !writes.is_empty() {
                state.apply(&writes, unfinished).map_err(failed)?;
            }
        }
        Ok(())
    }

    /// Sees to it that the next try copies another zone, which holds the same rows.
    fn unreadable(&self, source: &Weak<dyn KeyValue>, error: &KeyValueError) -> Failure {
        if let Some(source) = source.upgrade() {
            let _ = self.events.send(Event::ReadElsewhere(source));
        }
        Failure::Retry(format!("the catalog that it was copied from cannot be read: {error}"))
    }

    /// Gives the new log all batches that there are by now, and so all that the old one may hold. With less the zone would vote without what it has
    /// acknowledged, or pass for an old copy of itself (L7).
    async fn reach_history(&self, log: &mut ZoneLog) -> Result<(), Failure> {
        let end = self.history().await?.last.index;
        while log.last().index < end {
            let history = self.history().await?;
            let next = log.last().index + 1;
            let mut batches: Vec<_> = history.recent.iter().skip_while(|batch| batch.position.index != next).cloned().collect();
            for (_, source) in &history.sources {
                if batches.is_empty() {
                    let read = tokio::time::timeout(self.settings.source_timeout, source.read(next, self.settings.copy_bytes));
                    batches = read.await.ok().and_then(Result::ok).unwrap_or_default();
                }
            }
            if batches.is_empty() {
                return Err(Failure::Retry(format!("no other zone's log gives batch {next}")));
            }
            log.append(&batches).await?;
            log.sync().await?;
        }
        Ok(())
    }
}

#[allow(clippy::needless_pass_by_value, reason = "for map_err")]
fn failed(error: KeyValueError) -> Failure {
    Failure::Retry(error.to_string())
}
