//! The supervisor of one zone: opens it, brings its log up to date, links it to the sequencer, and repeats that after every
//! failure.
//!
//! It distinguishes a zone that was offline (same incarnation, catches up), one that lost its data (new incarnation, rebuilt from
//! the others, L7), one with another history (L12) and one that must not be modified (L9). A zone votes only once its log is
//! complete and its identity records that.

mod compare;
mod copying;
mod read_only;
mod task;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use cairn_disk::zone_directory::{self, Identity, Inspection, Keep, ZoneDirectory, ZoneLock, ZoneState};
use cairn_mutation::{Rule, holds};
use cairn_types::ids::ZONE_COUNT;
use cairn_types::{Backoff, Incarnation, StoreId};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

use self::compare::{check_history, common_position, keep_unidentified, matches_log};
pub(super) use self::task::Task;
pub use self::task::ZonePhase;
use self::task::{Failure, NO_LOG_TO_COMPARE, Old, gone};
use super::applier::{Applier, ApplierEvent, ApplierSettings, Parts};
use super::batch::{Batch, Position};
use super::decide::swapped;
use super::ended::Ended;
use super::events::{Event, History, Linked, Linking, Machine, Reply, Shared};
use super::found::{Found, behind_mark};
use super::location::{Location, Probed};
use super::mounts;
use super::spares::Spares;
use super::worker::{LogReport, LogWorker};
use super::zone_log::{LogFound, OpenError, ZoneLog};
use crate::embedded::keyvalue::{KeyValue, KeyValueEngine, KeyValueError};

/// A zone's published status.
#[derive(Clone)]
pub struct ZoneStatus {
    /// Its state.
    pub phase: ZonePhase,
    /// Its directory, while it is writable.
    pub directory: Option<Arc<ZoneDirectory>>,
}

/// Intervals and limits of a supervisor.
#[derive(Debug, Clone, Copy)]
pub struct SupervisorSettings {
    /// The first backoff before an offline zone is retried. It doubles up to `retry_max`.
    pub retry_min: Duration,
    /// The maximum backoff.
    pub retry_max: Duration,
    /// How long to wait for another zone's log before trying the next zone.
    pub source_timeout: Duration,
    /// How often to check that an idle zone's directory still exists.
    pub check_interval: Duration,
    /// Bytes of log that are copied at a time.
    pub copy_bytes: u64,
    /// Rows of a checkpoint that are copied at a time.
    pub copy_rows: usize,
    /// Startup continues without a zone that makes no progress for this long.
    pub probe_timeout: Duration,
    /// How long a directory must stay empty, or without an identity, before it is rebuilt. This gives a mount, move or restore
    /// time to finish.
    pub empty_grace: Duration,
}

impl Default for SupervisorSettings {
    fn default() -> Self {
        Self {
            retry_min: Duration::from_millis(100),
            retry_max: Duration::from_secs(5),
            source_timeout: Duration::from_secs(5),
            check_interval: Duration::from_millis(500),
            copy_bytes: 4 << 20,
            copy_rows: 2000,
            probe_timeout: Duration::from_secs(10),
            empty_grace: Duration::from_secs(2),
        }
    }
}

pub(super) struct Supervisor<M: Machine> {
    pub location: Location,
    pub store: StoreId,
    pub settings: SupervisorSettings,
    pub applier_settings: ApplierSettings,
    pub engine: Arc<dyn KeyValueEngine>,
    pub events: mpsc::UnboundedSender<Event<M>>,
    pub shared: Arc<Shared>,
    pub status: watch::Sender<ZoneStatus>,
    /// Which zones were mount points when they were last seen (L9).
    pub mount_points: watch::Sender<[bool; ZONE_COUNT]>,
    /// The number of the current or pending link.
    pub link: u64,
    /// The last index whose sync this process saw succeed.
    pub trusted_index: Option<u64>,
    /// The last index that the zone's log proves to be committed. It is never truncated (L12).
    pub committed_index: u64,
    /// Excludes other processes while this one supervises the zone (L10).
    pub lock: Option<Arc<ZoneLock>>,
    /// Since when the directory has been found empty.
    pub empty_since: Option<Instant>,
    /// The last logged reason why the zone is offline. Cleared when it votes.
    pub logged_reason: Option<String>,
    /// The directory of the current task.
    pub directory: Option<Arc<ZoneDirectory>>,
}

impl<M: Machine> Supervisor<M> {
    /// Supervises the zone until the sequencer stops.
    pub(super) async fn run(mut self, first: Task) {
        let mut task = first;
        let backoff = Backoff { min: self.settings.retry_min, max: self.settings.retry_max };
        let mut pause = backoff.min;
        loop {
            let began = Instant::now();
            let zone = self.location.name().clone();
            let result = match task {
                Task::Join(directory, log) => self.join(directory, log).await,
                Task::NewIncarnation(reason, begun, keep) => {
                    tracing::warn!(%zone, %reason, "the zone has lost its data; rebuilding it from the other zones");
                    self.new_incarnation(&reason, begun, keep).await
                }
                Task::NewCatalog(reason) => {
                    tracing::warn!(%zone, %reason, "rebuilding the zone's catalog from the other zones");
                    self.new_catalog(&reason).await
                }
                Task::Refresh(reason, old) => {
                    tracing::warn!(%zone, %reason, "replacing the zone's catalog with a copy from another zone");
                    self.refresh(&reason, old).await
                }
                Task::Reprobe(phase) => {
                    self.publish(phase, None);
                    Err(Failure::Retry(String::new()))
                }
            };
            if self.events.is_closed() {
                return;
            }
            if matches!(result, Ok(Ended::Offline(_))) && began.elapsed() >= backoff.max {
                // It was healthy until now, so reset the backoff.
                pause = backoff.min;
            }
            task = if let Some(task) = self.handle_result(result) {
                task
            } else {
                self.directory = None;
                tokio::select! {
                    () = self.events.closed() => return,
                    () = tokio::time::sleep(pause) => {}
                }
                pause = backoff.after(pause);
                self.probe().await
            };
        }
    }

    /// Returns the rebuild that a task's result calls for. Without one, the zone is probed again after the backoff.
    fn handle_result(&mut self, result: Result<Ended, Failure>) -> Option<Task> {
        match result {
            // `Task::Reprobe` has already published its phase.
            Err(Failure::Retry(reason)) if reason.is_empty() => None,
            Ok(Ended::Offline(reason)) | Err(Failure::Retry(reason)) => {
                self.publish(ZonePhase::Offline(reason), None);
                None
            }
            Ok(Ended::Retired(next)) => {
                Some(Task::NewIncarnation("its segments have lost data".to_owned(), Some(next), Keep::Nothing))
            }
            Err(Failure::NewCatalog(reason)) => Some(Task::NewCatalog(reason)),
            Ok(Ended::Spared(reason)) => Some(Task::Refresh(reason, Old::Usable)),
            Ok(Ended::StateLost(reason)) | Err(Failure::StateLost(reason)) => Some(Task::Refresh(reason, Old::Useless)),
            Err(Failure::TooFarBehind) => {
                Some(Task::Refresh("the other zones' logs no longer hold what it missed".to_owned(), Old::Useless))
            }
        }
    }

    /// Probes the zone's path and decides what to do. The store is serving, so the authoritative log is known.
    async fn probe(&mut self) -> Task {
        let Ok(history) = self.history().await else {
            return Task::Reprobe(ZonePhase::Opening);
        };
        let index = self.location.zone.get();
        let was_mount_point = self.mount_points.borrow()[index];
        let progress = AtomicU64::new(0);
        let Probed { found, lock, log } =
            self.location.probe(Some(self.store), was_mount_point, self.lock.take(), &progress).await;
        self.lock = lock;
        let is_unverifiable = matches!(&found, Found::Voteless(identity, _) if self.may_have_another_history(identity));
        if !is_unverifiable && !matches!(found, Found::Empty | Found::DataLost(_)) {
            self.empty_since = None;
        }
        let mark = history.marks[index];
        let identity = match &found {
            Found::Empty => return self.lost("its directory is empty", Keep::Nothing).await,
            Found::DataLost(reason) => return self.lost(reason, Keep::Nothing).await,
            Found::Offline(reason) => return Task::Reprobe(ZonePhase::Offline(reason.clone())),
            Found::Refused(reason) => return Task::Reprobe(ZonePhase::Refused(reason.clone())),
            Found::Member(member) => &member.identity,
            Found::Voteless(identity, _) => identity,
        };
        if holds(Rule::L9) {
            if identity.store != self.store {
                return Task::Reprobe(ZonePhase::Refused(format!("it belongs to another store, {}", identity.store)));
            }
            if identity.zone != *self.location.name() {
                return Task::Reprobe(ZonePhase::Refused(swapped(identity, self.location.name())));
            }
        }
        if is_unverifiable && let Found::Voteless(_, reason) = &found {
            return self.lost(reason, Keep::Everything).await;
        }
        let lost = behind_mark(identity, found.member(), mark, &"the store");
        if let Found::Member(member) = &found
            && holds(Rule::L12)
        {
            let is_in_place = *self.shared.is_in_place.borrow();
            match check_history(&history, member, mark, lost.is_some(), is_in_place, self.settings.source_timeout).await {
                Ok(None) => self.committed_index = member.outline.committed().index,
                Ok(Some(task)) => return task,
                Err(_) => return Task::Reprobe(ZonePhase::Offline(NO_LOG_TO_COMPARE.to_owned())),
            }
        }
        if let Some(reason) = lost {
            return Task::NewIncarnation(reason, None, Keep::Nothing);
        }
        self.open_probed(found, log).await
    }

    /// Opens the log of a zone that belongs to the store's history and has not lost its data.
    async fn open_probed(&mut self, found: Found, log: Option<LogFound>) -> Task {
        match (found, log) {
            (Found::Member(member), Some(log)) => {
                match self.location.take(&member.identity, self.lock.clone(), log, self.trusted_index).await {
                    Ok((directory, log)) => {
                        self.lock = Some(directory.lock().clone());
                        self.committed_index = self.committed_index.min(log.last().index);
                        Task::Join(directory, log)
                    }
                    Err(OpenError::Io(error)) => Task::Reprobe(ZonePhase::Offline(error.to_string())),
                    Err(error) => Task::NewCatalog(error.to_string()),
                }
            }
            (Found::Voteless(_, reason), _) => Task::NewCatalog(reason),
            _ => Task::Reprobe(ZonePhase::Opening),
        }
    }

    /// L12: whether this zone, whose log cannot be read, may belong to another history. That is possible if its identity records
    /// an origin, unless both the zone and the store are still in place.
    fn may_have_another_history(&self, identity: &Identity) -> bool {
        let is_in_place = identity.has_origin(self.lock.as_deref(), &self.location.path);
        if identity.origin.is_none() {
            return false;
        }
        let has_served_here = is_in_place && *self.shared.is_in_place.borrow();
        !has_served_here && holds(Rule::L12)
    }

    /// Handles a zone without data. It is rebuilt only after a grace period during which the other two zones voted, because if
    /// two zones went missing together, the second may be about to return.
    async fn lost(&mut self, reason: &str, keep: Keep) -> Task {
        if !self.can_be_spared().await.unwrap_or(false) {
            self.empty_since = None;
            return Task::Reprobe(ZonePhase::Offline(reason.to_owned()));
        }
        let since = *self.empty_since.get_or_insert_with(Instant::now);
        if since.elapsed() < self.settings.empty_grace {
            return Task::Reprobe(ZonePhase::Offline(reason.to_owned()));
        }
        self.empty_since = None;
        Task::NewIncarnation(reason.to_owned(), None, keep)
    }

    /// Publishes the zone's status, and logs each new reason for being offline once.
    fn publish(&mut self, phase: ZonePhase, directory: Option<Arc<ZoneDirectory>>) {
        match &phase {
            ZonePhase::Offline(reason) | ZonePhase::Refused(reason) => {
                if self.logged_reason.as_deref() != Some(reason) {
                    tracing::warn!(zone = %self.location.name(), %reason, "the zone is offline; retrying");
                    self.logged_reason = Some(reason.clone());
                }
            }
            ZonePhase::Voting => {
                if self.logged_reason.take().is_some() {
                    tracing::info!(zone = %self.location.name(), "the zone is back online");
                }
            }
            ZonePhase::Opening | ZonePhase::CatchingUp { .. } | ZonePhase::Rebuilding { .. } => {}
        }
        self.status.send_replace(ZoneStatus { phase, directory });
    }

    /// Sends a request to the sequencer.
    async fn request<Response>(&self, request: impl FnOnce(Reply<Response>) -> Event<M>) -> Result<Response, Failure> {
        let (reply, response) = oneshot::channel();
        self.events.send(request(reply)).map_err(gone)?;
        response.await.map_err(gone)
    }

    async fn history(&self) -> Result<History, Failure> {
        self.request(Event::History).await
    }

    fn open_state(&self, path: &Path) -> Result<Arc<dyn KeyValue>, Failure> {
        self.engine.open(path).map_err(|error| match error {
            // Its log is intact, so it keeps its vote while its state is copied.
            KeyValueError::Corrupt { .. } => Failure::StateLost(error.to_string()),
            // A reader still holds the store, or the disk does not respond. No data is lost.
            _ => Failure::Retry(format!("its key-value store cannot be opened: {error}")),
        })
    }

    /// Starts one of the zone's workers. The receiver closes when it has stopped.
    fn spawn_worker(&self, role: &str, worker: impl Future<Output = ()> + Send + 'static) -> oneshot::Receiver<()> {
        let (sender, ended) = oneshot::channel();
        let running = async move {
            worker.await;
            drop(sender);
        };
        self.location.environment.executor.spawn_worker(&format!("{role} {}", self.location.name()), Box::pin(running));
        ended
    }

    /// Joins a zone that has its data. Returns the reason when it is unlinked.
    async fn join(&mut self, directory: Arc<ZoneDirectory>, log: ZoneLog) -> Result<Ended, Failure> {
        self.publish(ZonePhase::Opening, None);
        self.directory = Some(directory.clone());
        let epoch = self.history().await?.epoch;
        // L12: a zone that appends batches without an origin could later be taken for a copy.
        let is_in_place = *self.shared.is_in_place.borrow() || directory.is_at_origin();
        let origin = is_in_place.then(|| directory.origin());
        let record_promise = |identity: &mut Identity| {
            identity.promise = identity.promise.max(epoch);
            identity.origin = origin;
        };
        directory.update(record_promise).await?;
        directory.remove_other_catalogs().await?;
        let state = self.open_state(&directory.checkpoint_path())?;
        let base = log.base_index();
        let applied = state.applied().map_or(0, |applied| applied.index);
        if applied < base {
            return Err(Failure::NewCatalog(format!(
                "its key-value store ends with batch {applied}, its log starts after {base}"
            )));
        }
        self.shared.copies.load_marker(self.location.zone, &directory, &*state).await;
        self.participate(directory, log, state, true).await
    }

    /// Catches up, links, and waits until the link ends.
    async fn participate(
        &mut self,
        directory: Arc<ZoneDirectory>,
        log: ZoneLog,
        state: Arc<dyn KeyValue>,
        has_vote: bool,
    ) -> Result<Ended, Failure> {
        self.link += 1;
        let zone = self.location.zone;
        let number = self.link;
        let mut last = log.last();
        let spares = log.spares();
        let (durable_sender, mut durable) = watch::channel(last.index);
        let events = self.events.clone();
        let (worker, running) = LogWorker::new(log, self.shared.statistics.clone(), zone, move |report| {
            if let LogReport::Durable(index) = report {
                durable_sender.send_replace(index);
            }
            let _ = events.send(Event::Report(zone, number, report));
        });
        let worker_ended = self.spawn_worker("log", running);
        let result = self.participate_with(&directory, &worker, &mut last, &mut durable, state.clone(), has_vote, spares).await;
        self.trusted_index = Some(*durable.borrow());
        // The files may be reopened only after the worker has stopped writing to them.
        worker.close();
        drop(worker);
        let _ = worker_ended.await;
        // The worker may have finished another sync before it stopped.
        self.trusted_index = Some(*durable.borrow()).max(self.trusted_index);
        if matches!(result, Ok(Ended::Offline(_)) | Err(Failure::Retry(_))) {
            self.wait_while_read_only(&directory, &state).await;
        }
        result
    }

    #[allow(clippy::too_many_arguments, reason = "one caller")]
    async fn participate_with(
        &mut self,
        directory: &Arc<ZoneDirectory>,
        worker: &LogWorker,
        last: &mut Position,
        durable: &mut watch::Receiver<u64>,
        state: Arc<dyn KeyValue>,
        has_vote: bool,
        spares: Arc<Spares>,
    ) -> Result<Ended, Failure> {
        let zone = self.location.zone;
        let number = self.link;
        let events = self.events.clone();
        let parts = Parts {
            state: state.clone(),
            log: worker.clone(),
            spares: spares.clone(),
            trim_floor: self.shared.trim_floor.clone(),
            applying: self.shared.applying.clone(),
            progress: Arc::default(),
            settings: self.applier_settings,
        };
        let (applier, running) = Applier::new(parts, move |event| {
            let _ = match event {
                ApplierEvent::TakenOver { request, applied } => events.send(Event::TakenOver(zone, request, applied)),
                ApplierEvent::Failed(ended) => events.send(Event::Unlink(zone, number, ended)),
            };
        });
        let applier_ended = self.spawn_worker("apply", running);
        let applied = state.applied();
        let result = async {
            let ended = loop {
                self.catch_up(worker, last, durable).await?;
                if let Some(applied) = applied.filter(|applied| applied.index > 0)
                    && !matches_log(applied, &self.history().await?, worker).await?
                {
                    let index = applied.index;
                    return Err(Failure::StateLost(format!("its key-value store and its log differ at batch {index}")));
                }
                let linking = Linking {
                    zone,
                    link: number,
                    worker: worker.clone(),
                    applier: applier.clone(),
                    state: state.clone(),
                    last: *last,
                    votes: has_vote,
                };
                match self.request(|reply| Event::Link(Box::new(linking), reply)).await? {
                    Linked::Yes(ended) => break ended,
                    Linked::Behind => tokio::task::yield_now().await,
                }
            };
            if !has_vote {
                self.start_voting(directory, durable).await?;
            }
            self.stay_linked(directory, spares, ended).await
        }
        .await;
        if result.is_err() {
            let _ = self.events.send(Event::Unlink(zone, number, Ended::Offline("it could not join".to_owned())));
        }
        drop(applier);
        let _ = applier_ended.await;
        self.shared.copies.save_marker(zone, directory).await;
        result
    }

    /// Gives a rebuilt zone its vote.
    async fn start_voting(&self, directory: &ZoneDirectory, durable: &mut watch::Receiver<u64>) -> Result<(), Failure> {
        let zone = self.location.zone;
        // L7: once the identity gives the zone a vote, a restart relies on its log, so the log must be complete first.
        let last_index = self.history().await?.last.index;
        let failed = |_| Failure::Retry("its log failed".to_owned());
        durable.wait_for(|index| *index >= last_index).await.map_err(failed)?;
        directory.update(|identity| identity.state = ZoneState::Formed).await?;
        self.events.send(Event::Vote(zone, self.link)).map_err(gone)?;
        self.events.send(Event::Hold(zone, None)).map_err(gone)?;
        Ok(())
    }

    /// Maintains a voting zone's identity and spare files, and checks its directory, until its link ends.
    async fn stay_linked(
        &mut self,
        directory: &Arc<ZoneDirectory>,
        spares: Arc<Spares>,
        mut ended: oneshot::Receiver<Ended>,
    ) -> Result<Ended, Failure> {
        let zone = self.location.zone;
        let number = self.link;
        self.location.check_mount(&self.mount_points).await?;
        let mut known = self.mount_points.subscribe();
        let mount_points = *known.borrow_and_update();
        directory.update(|identity| identity.mount_points = mount_points).await?;
        self.publish(ZonePhase::Voting, Some(directory.clone()));
        let making_spares = async {
            if let Err(error) = spares.run().await {
                tracing::warn!(%error, "cannot preallocate log files; continuing without them");
            }
            std::future::pending::<()>().await;
        };
        let probing = async {
            // L6 for an idle zone: notice a missing directory even if nothing is written.
            loop {
                tokio::time::sleep(self.settings.check_interval).await;
                if let Err(error) = directory.check_present().await {
                    return error.to_string();
                }
                self.shared.copies.save_marker(zone, directory).await;
            }
        };
        let participation = async {
            tokio::select! {
                biased;
                reason = &mut ended => Ok(reason.unwrap_or_else(|_| Ended::Offline("the service is stopping".to_owned()))),
                reason = probing => {
                    let _ = self.events.send(Event::Unlink(zone, number, Ended::Offline(reason.clone())));
                    Ok(Ended::Offline(reason))
                }
                // `making_spares` never finishes.
                () = making_spares => Ok(Ended::Offline(String::new())),
            }
        };
        mounts::recording(directory, known, self.shared.format.subscribe(), self.shared.is_in_place.subscribe(), participation)
            .await
    }

    /// Copies batches from the linked zones until the zone's log reaches those that the sequencer has in memory (L3).
    async fn catch_up(
        &mut self,
        worker: &LogWorker,
        last: &mut Position,
        durable: &mut watch::Receiver<u64>,
    ) -> Result<(), Failure> {
        let mut copy_bytes = self.settings.copy_bytes;
        loop {
            let history = self.history().await?;
            let common = common_position(&history, worker, *last, self.settings.source_timeout).await?;
            if common.index < self.committed_index && holds(Rule::L12) {
                return Err(Failure::Retry("its committed batches could not be matched with the other zones' logs".to_owned()));
            }
            if common.index < last.index {
                if holds(Rule::L3) {
                    worker.cut_after(common.index, history.epoch).await?;
                }
                *last = common;
            }
            self.publish(ZonePhase::CatchingUp { at: last.index, of: history.last.index }, None);
            let first_recent = history.recent.front().map_or(history.last.index, |batch| batch.position.index - 1);
            if last.index >= first_recent || !holds(Rule::L1) {
                return Ok(());
            }
            let batches = self.read_other_logs(&history, last.index + 1, &mut copy_bytes).await?;
            let Some(end) = batches.last().map(|batch| batch.position) else { continue };
            worker.append(batches).map_err(gone)?;
            durable.wait_for(|index| *index >= end.index).await.map_err(|_| Failure::Retry("its log failed".to_owned()))?;
            *last = end;
        }
    }

    /// Reads about `copy_bytes` of batches, starting at `from`, from the first other zone that has them. An empty result means
    /// that the caller should retry: a disk that timed out may only be slow, so `copy_bytes` is reduced, and it grows again after
    /// a success.
    async fn read_other_logs(&self, history: &History, from: u64, copy_bytes: &mut u64) -> Result<Vec<Arc<Batch>>, Failure> {
        let mut is_trimmed = false;
        let mut timed_out = false;
        for (source, log) in history.sources.iter().filter(|(source, _)| *source != self.location.zone) {
            match tokio::time::timeout(self.settings.source_timeout, log.read(from, *copy_bytes)).await {
                Ok(Ok(batches)) if !batches.is_empty() => {
                    *copy_bytes = (*copy_bytes * 4).min(self.settings.copy_bytes);
                    return Ok(batches);
                }
                Ok(Err(OpenError::Trimmed { .. })) => is_trimmed = true,
                Ok(Err(OpenError::Corruption(corruption))) => {
                    let zone = &self.location.names[source.get()];
                    tracing::warn!(%zone, %corruption, "the zone's log is corrupt; reading another zone's log");
                }
                // Empty or unavailable: try the next zone.
                Ok(Ok(_) | Err(_)) => {}
                Err(_) => timed_out = true,
            }
        }
        if is_trimmed {
            Err(Failure::TooFarBehind)
        } else if timed_out && *copy_bytes > 1 {
            *copy_bytes = (*copy_bytes / 64).max(1);
            Ok(Vec::new())
        } else {
            Err(Failure::Retry("no other zone is readable".to_owned()))
        }
    }

    /// Gives the zone a new, empty incarnation and rebuilds its catalog. `begun` is the new incarnation if the sequencer has
    /// already created it, and `keep` says which of the old contents are preserved.
    async fn new_incarnation(&mut self, reason: &str, begun: Option<Incarnation>, mut keep: Keep) -> Result<Ended, Failure> {
        self.publish(ZonePhase::Rebuilding { reason: reason.to_owned(), rows: 0 }, None);
        self.wait_until_serving().await?;
        self.trusted_index = None;
        let history = self.history().await?;
        let index = self.location.zone.get();
        let disk = self.location.environment.disk.clone();
        let path = self.location.path.clone();
        let old = Incarnation(history.marks[index].incarnation);
        let incarnation = if begun == Some(old) {
            // This incarnation was created for this rebuild and has never held data.
            old
        } else {
            self.request(|reply| Event::Retire(self.location.zone, old, reply))
                .await?
                .map_err(|error| Failure::Retry(error.to_string()))?
        };
        self.location.check_mount(&self.mount_points).await?;
        if let Inspection::NoIdentity(_) = self.location.check_own(self.store).await? {
            let logs = self.location.intact_logs(self.store).await;
            keep = keep.max(keep_unidentified(&self.history().await?, logs, self.settings.source_timeout).await?);
            // Check again, because the directory may have been replaced while the logs were read.
            self.location.check_own(self.store).await?;
        }
        if let Some(kept) = zone_directory::retire_contents(&*disk, &path, &old.to_string(), keep).await? {
            tracing::warn!(
                directory = %kept.display(),
                "the zone may hold writes that the store lacks; its old contents stay here until an administrator deletes them"
            );
        }
        let format = self.shared.format.borrow().0;
        let identity = Identity {
            format,
            store: self.store,
            zone: self.location.name().clone(),
            zones: self.location.names.clone(),
            mount_points: *self.mount_points.borrow(),
            incarnation,
            state: ZoneState::Rebuilding,
            promise: history.epoch,
            catalog: 0,
            origin: None,
            file: None,
            choice: None,
        };
        let directory = Arc::new(ZoneDirectory::create_with(disk, &path, identity, self.lock.take()).await?);
        self.lock = Some(directory.lock().clone());
        self.copy_catalog(directory, reason, Old::Voteless).await
    }

    /// Rebuilds the zone's catalog from the other zones, keeping its incarnation and chunks.
    async fn new_catalog(&mut self, reason: &str) -> Result<Ended, Failure> {
        self.publish(ZonePhase::Rebuilding { reason: reason.to_owned(), rows: 0 }, None);
        self.wait_until_serving().await?;
        self.wait_for_two_voters().await?;
        self.trusted_index = None;
        let disk = self.location.environment.disk.clone();
        let path = self.location.path.clone();
        let Inspection::Identity(identity) = self.location.inspect().await? else {
            return Err(Failure::Retry("its identity file is missing".to_owned()));
        };
        let History { epoch, marks, .. } = self.history().await?;
        if identity.incarnation.0 != marks[self.location.zone.get()].incarnation && holds(Rule::L7) {
            return Err(Failure::Retry(format!("its incarnation {} is not the current one", identity.incarnation)));
        }
        let directory = Arc::new(ZoneDirectory::open_with(disk, &path, &identity, self.lock.take()).await?);
        self.lock = Some(directory.lock().clone());
        if self.may_have_another_history(&identity) {
            return Err(Failure::Retry(reason.to_owned()));
        }
        // The zone must not vote until the copy is complete, even after a crash.
        let no_vote = |identity: &mut Identity| {
            identity.state = ZoneState::Rebuilding;
            identity.promise = identity.promise.max(epoch);
        };
        directory.update(no_vote).await?;
        self.copy_catalog(directory, reason, Old::Voteless).await
    }

    /// Builds a newer catalog beside the current one. The zone keeps its vote: the old catalog counts until the switch.
    async fn refresh(&mut self, reason: &str, old: Old) -> Result<Ended, Failure> {
        self.publish(ZonePhase::Rebuilding { reason: reason.to_owned(), rows: 0 }, None);
        // Files also appear corrupt if the directory was replaced. The replacement must not be given a catalog (L7, L9).
        let directory = self.directory.take().ok_or_else(|| Failure::Retry("its directory is not open".to_owned()))?;
        directory.check_present().await?;
        let old = if directory.identity().state == ZoneState::Formed { old } else { Old::Voteless };
        self.copy_catalog(directory, reason, old).await
    }

    /// Waits until a zone serves reads. The wait times out, because the contents of this zone's path may change meanwhile.
    async fn wait_until_serving(&self) -> Result<(), Failure> {
        let end = Instant::now() + self.settings.probe_timeout;
        while self.shared.reader.read().is_none() {
            if self.events.is_closed() {
                return Err(gone(()));
            }
            if Instant::now() >= end {
                return Err(Failure::Retry("no other zone is readable".to_owned()));
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        Ok(())
    }

    /// Whether the store has a quorum without this zone.
    async fn can_be_spared(&self) -> Result<bool, Failure> {
        self.request(|reply| Event::CanSpare(self.location.zone, reply)).await
    }

    /// Waits until the other two zones form a quorum. Only then may this zone drop its vote.
    async fn wait_for_two_voters(&self) -> Result<(), Failure> {
        let end = Instant::now() + self.settings.probe_timeout;
        while !self.can_be_spared().await? {
            if Instant::now() >= end {
                return Err(Failure::Retry("it is waiting for the other two zones to vote".to_owned()));
            }
            tokio::time::sleep(self.settings.retry_min).await;
        }
        Ok(())
    }
}
