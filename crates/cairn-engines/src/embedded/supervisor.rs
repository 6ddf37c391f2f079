//! Keeps a zone's chunk store open while the zone's log reports the zone as online, and reopens it for each incarnation.

use std::sync::Arc;
use std::time::Duration;

use cairn_catalog::embedded::log::replicated::Replicated;
use cairn_catalog::embedded::log::supervisor::ZoneStatus;
use cairn_catalog::embedded::machine::CatalogMachine;
use cairn_disk::Environment;
use cairn_disk::zone_directory::{Access, ZoneDirectory};
use cairn_jobs::{Context, Job, JobError, Round};
use cairn_mutation::{Rule, holds};
use cairn_replica::CorruptionReport;
use cairn_types::{Incarnation, ZoneIndex, ZoneName};
use cairn_zone::embedded::{ChangedFile, EmbeddedZone, Opened, Opening, Progress, Settings};
use cairn_zone::{Found, OpeningProgress, Zone};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use super::retired::RetiredContents;
use super::slot::ZoneSlot;
use super::{Supervision, blocking};

/// The pause between two checks for changed segment files is at least this long, and a hundred times as long as a check.
const FILE_CHECK_PAUSE_MIN: Duration = Duration::from_secs(5);
/// Limits a check for changed segment files, because the zone's position is not recorded while it runs.
const FILE_CHECK_TIMEOUT: Duration = Duration::from_secs(3);
/// How often an opening zone logs its progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

/// Supervises one zone's chunk store.
pub struct Supervisor {
    pub environment: Environment,
    pub zone: ZoneIndex,
    pub name: ZoneName,
    pub log: Arc<Replicated<CatalogMachine>>,
    pub slot: Arc<ZoneSlot>,
    pub segments: Settings,
    pub supervision: Supervision,
    /// The open chunk store. It outlives a panic, because it must be closed before its files are opened again.
    pub chunks: Arc<Mutex<Option<Arc<EmbeddedZone>>>>,
    pub retired: RetiredContents,
    /// The files for which the chunk store was closed, until their chunks are verified.
    pub changed: Mutex<Vec<ChangedFile>>,
    /// Whether the last opening failed. The status keeps that error during the first seconds of a retry.
    pub has_failed: bool,
    pub context: Arc<Context>,
}

impl Job for Supervisor {
    fn round(&mut self) -> Round<'_> {
        Box::pin(self.supervise())
    }

    fn wait_for_work(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            let mut status = self.log.zones()[self.zone.get()].clone();
            if status.wait_for(|status| status.directory.is_some()).await.is_err() {
                std::future::pending::<()>().await;
            }
        })
    }
}

impl Supervisor {
    /// Keeps the chunk store open for as long as the zone is online.
    async fn supervise(&mut self) -> Result<bool, JobError> {
        self.close("its supervisor is restarting").await;
        let mut status = self.log.zones()[self.zone.get()].clone();
        let Some(directory) = status.borrow_and_update().directory.clone() else { return Ok(false) };
        let incarnation = directory.identity().incarnation;
        let progress = Arc::<Progress>::default();
        if !self.has_failed {
            self.slot.begin_opening(progress.clone());
        }
        let opened = self.reporting(&progress, self.open(directory.clone(), incarnation, progress.clone())).await;
        self.has_failed = opened.is_err();
        let opened = opened.inspect_err(|reason| self.slot.clear(reason.clone()));
        let chunks = Arc::new(opened.map_err(|reason| format!("cannot open the chunk store of zone {}: {reason}", self.name))?);
        tracing::info!(zone = %self.name, %incarnation, "opened the zone's chunk store");
        *self.chunks.lock() = Some(chunks.clone());
        // An open zone must know where its retired copies are, or they would count as missing (B16).
        if let Err(error) = self.reporting(&progress, self.retired.load()).await {
            tracing::warn!(zone = %self.name, %error, "cannot read the zone's retired contents");
        }
        // The changed files are verified before the zone goes online. Otherwise the verdict could be healthy in between.
        self.context.unless_stopped(self.verify_changed(&chunks, incarnation)).await;
        self.slot.fill(chunks.clone());
        let reason = self.context.unless_stopped(self.watch(&chunks, &directory, incarnation, &mut status)).await;
        self.close(reason.unwrap_or("the gateway is stopping")).await;
        if reason.is_some() {
            self.context.unless_stopped(self.serve_while_read_only(chunks, &directory)).await;
            self.close("the gateway is stopping").await;
        }
        Ok(true)
    }

    /// Runs a step of an opening, and reports the progress meanwhile.
    async fn reporting<T>(&self, progress: &Arc<Progress>, step: impl Future<Output = T>) -> T {
        let mut step = std::pin::pin!(step);
        loop {
            let before = progress.get();
            if let Ok(result) = tokio::time::timeout(PROGRESS_INTERVAL, &mut step).await {
                return result;
            }
            self.slot.begin_opening(progress.clone());
            let OpeningProgress { checked, total } = progress.get();
            tracing::info!(zone = %self.name, checked, total, "the zone is opening: checking its segments");
            if checked != before.checked {
                self.context.record_progress();
            }
        }
    }

    /// Logs the progress of the check of the segments, which continues while the zone serves. `due` is the time of the next log
    /// line, and is `None` once the check has ended.
    fn report_check(&self, chunks: &EmbeddedZone, due: &mut Option<Instant>) {
        let Some(at) = *due else { return };
        match chunks.opening() {
            Some(_) if Instant::now() < at => {}
            Some(OpeningProgress { checked, total }) => {
                tracing::info!(zone = %self.name, checked, total, "the zone is opening: serving, and checking its segments");
                *due = Some(Instant::now() + PROGRESS_INTERVAL);
            }
            None => {
                tracing::info!(zone = %self.name, "the zone has checked all its segments");
                *due = None;
            }
        }
    }

    /// Serves reads from a closed chunk store for as long as its disk is read-only (L14).
    async fn serve_while_read_only(&self, chunks: Arc<EmbeddedZone>, directory: &Arc<ZoneDirectory>) {
        let mut access = self.access(directory).await;
        if matches!(access, Access::Writable | Access::Unknown) && self.changed.lock().is_empty() {
            // A file system can fail a write just before it turns read-only.
            tokio::time::sleep(self.supervision.check_interval).await;
            access = self.access(directory).await;
        }
        if access != Access::ReadOnly {
            return;
        }
        tracing::error!(zone = %self.name, "the zone's disk is read-only; it serves only reads, and not after a restart");
        chunks.serve_only_reads();
        *self.chunks.lock() = Some(chunks.clone());
        self.slot.fill(chunks);
        while matches!(self.access(directory).await, Access::ReadOnly | Access::Unknown) {
            self.context.record_progress();
            tokio::time::sleep(self.supervision.check_interval).await;
        }
        self.close("the zone is offline").await;
    }

    async fn access(&self, directory: &Arc<ZoneDirectory>) -> Access {
        let directory = directory.clone();
        blocking(&self.environment, async move { Ok(directory.access().await) }).await.unwrap_or(Access::Unknown)
    }

    /// Reports the corrupt chunks of the changed files. Opening the chunk store is not enough, because it finds only the chunks
    /// that an index no longer lists (B16).
    async fn verify_changed(&self, chunks: &EmbeddedZone, incarnation: Incarnation) {
        let changed = std::mem::take(&mut *self.changed.lock());
        let Some(replicator) = self.retired.replicator.lock().upgrade() else { return };
        for file in changed {
            match chunks.corrupt_chunks(&file).await {
                Ok(corrupt) => {
                    for Found { id, locator, .. } in corrupt {
                        replicator.report_corruption(CorruptionReport { id, zone: self.zone, incarnation, locator });
                    }
                }
                Err(error) => self.context.record_error(error),
            }
            self.context.record_progress();
        }
    }

    async fn close(&self, reason: &str) {
        let Some(chunks) = self.chunks.lock().take() else { return };
        self.slot.clear(reason.to_owned());
        chunks.close().await;
    }

    async fn open(
        &self,
        directory: Arc<ZoneDirectory>,
        incarnation: Incarnation,
        progress: Arc<Progress>,
    ) -> Result<EmbeddedZone, String> {
        let recorded = self.log.recorded_segment_position(self.zone, incarnation);
        let opening = Opening {
            environment: self.environment.clone(),
            directory: directory.path().join("segments"),
            store: self.log.store(),
            zone: self.zone,
            incarnation,
            recorded_position: recorded,
            presence: directory,
            settings: self.segments.clone(),
        };
        match EmbeddedZone::open_with(opening, progress).await.map_err(|error| error.to_string())? {
            Opened::Ready { zone, corruption } => {
                for found in corruption {
                    // A mutation switch: only without the rule does a loss of the last recorded writes end the incarnation here.
                    if !holds(Rule::L7Chunks) && found.missing.as_ref().is_some_and(|missing| *missing.end() == recorded) {
                        self.log.retire(self.zone, incarnation).await.map_err(|error| error.to_string())?;
                    }
                    tracing::warn!(zone = %self.name, segment = found.segment, offset = found.offset, what = found.what,
                                                "a segment is corrupt; its chunks will be repaired from the other zones");
                }
                Ok(zone)
            }
            Opened::Behind { position, recorded } => {
                let reason = format!(
                    "its chunks end at position {position}, but {recorded} was recorded: it has lost acknowledged writes"
                );
                // L7: start a new incarnation. The log's supervisor retires the directory's contents and rebuilds the zone.
                self.log.retire(self.zone, incarnation).await.map_err(|error| error.to_string())?;
                Err(reason)
            }
        }
    }

    /// Waits until the chunk store must be closed, and returns the reason.
    async fn watch(
        &self,
        chunks: &EmbeddedZone,
        directory: &Arc<ZoneDirectory>,
        incarnation: Incarnation,
        status: &mut watch::Receiver<ZoneStatus>,
    ) -> &'static str {
        let mut position = chunks.watch_position();
        let mut next_file_check = Instant::now() + FILE_CHECK_PAUSE_MIN;
        let mut next_report = chunks.opening().map(|_| Instant::now());
        loop {
            self.context.record_progress();
            self.report_check(chunks, &mut next_report);
            self.log.set_segment_position(self.zone, incarnation, *position.borrow_and_update());
            tokio::select! {
                biased;
                changed = status.changed() => {
                    let same = status.borrow().directory.as_ref().is_some_and(|now| Arc::ptr_eq(now, directory));
                    if changed.is_err() || !same {
                        return "the zone is offline";
                    }
                }
                () = tokio::time::sleep_until(next_file_check) => {
                    let check = tokio::time::timeout(FILE_CHECK_TIMEOUT, chunks.changed_files(holds(Rule::B16Segments)));
                    let changed = check.await.unwrap_or_default();
                    if let Some(ChangedFile { name: file, .. }) = changed.first() {
                        tracing::warn!(zone = %self.name, file, "a segment file has vanished or changed; reopening the chunk store");
                        *self.changed.lock() = changed;
                        return "a segment file has vanished or changed";
                    }
                    let now = Instant::now();
                    let check_time = next_file_check.elapsed();
                    next_file_check = now + (check_time * 100).max(FILE_CHECK_PAUSE_MIN);
                }
                _ = position.changed() => {}
                () = tokio::time::sleep(self.supervision.check_interval) => {
                    if chunks.incarnation().is_none() {
                        return "I/O on its segment files failed";
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests;
