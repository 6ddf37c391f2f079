//! The job `losses`, which finds out which unreadable data the catalog's rows still need (B15).
//!
//! One run of the job is a *census*. It finds the inline bodies and other rows that are lost, and the lost chunks that no version
//! or upload needs. A census runs only while there is a loss, or after a read has met a corrupt row. Such a read raises a
//! *suspicion*, which a census settles by checking all rows.
//!
//! A scan is not a snapshot, and misses a row that moves behind its cursor. A census therefore scans twice, and reads the blobs'
//! reference counts in between. A row that both scans find existed at that time. If such rows have as many extents of a blob as
//! its reference count, the blob had no other extents. A new extent always lies within an extent that a version already has, so a
//! chunk that none of the found extents needs is never needed again.
//!
//! The extents of kept versions count as references, but need nothing. A rewind leaves out a kept version that has lost data.
//!
//! For each loss, the job remembers one row that needs the lost data, its *owner*. While the owners exist, the job reads only
//! them instead of scanning (ADR 96).

mod progress;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use cairn_catalog::notes::NoteAccess;
use cairn_catalog::state::tables::{ABANDONED, KEPT, PARTS};
use cairn_catalog::state::{Query, QueryResult, Table};
use cairn_catalog::{
    CatalogError, CatalogFuture, CatalogResult, InlineBody, ListRows, ManifestParts, ManifestPosition, with_timeout,
};
use cairn_jobs::{Context, Counter, Job, JobError, Registration, Round};
use cairn_mutation::{Rule, holds};
use cairn_replica::checkpoint::Checkpoint;
use cairn_types::records::{Extent, InlineId, ManifestId};
use tokio::time::Instant;

use self::progress::{CensusOutcome, CensusProgress, NOTE, Phase, RunningCensus, SCANNED, extents_in};
use super::{BATCH, Condition, KnownLoss, Losses, LostBody, LostRows, PAGE};
use crate::core::Core;

/// Rows that scans have read.
const ROWS_EXAMINED: Counter = Counter("rows_examined");
const INTERVAL: Duration = Duration::from_secs(1);
/// The delay between pages, which leaves catalog capacity for clients.
const PAGE_PAUSE: Duration = Duration::from_millis(10);
/// The pause after a census is this multiple of its duration.
const PAUSE_FACTOR: u32 = 9;
/// The shortest pause after a census. It is also how often the job reads the known losses while no census is needed.
const PAUSE_MIN: Duration = Duration::from_secs(2);
/// How long a round scans before it saves its position.
const SAVE_INTERVAL: Duration = Duration::from_secs(5);
/// The size limit of the saved progress. Larger progress is kept only in memory.
const SAVED_BYTES_MAX: usize = 2 << 20;

pub(crate) fn job(core: &Arc<Core>) -> Registration {
    let core = Arc::clone(core);
    let create = move |context| Census {
        reader: CensusReader { context, core: Arc::clone(&core) },
        progress: CensusProgress::default(),
        checkpoint: Checkpoint::new(NOTE, SAVE_INTERVAL),
        busy: Duration::ZERO,
        next: Instant::now(),
        next_check: Instant::now(),
    };
    Registration::new("losses", INTERVAL, create).lease("losses").progress(ROWS_EXAMINED).pausable().cancellable()
}

struct Census {
    reader: CensusReader,
    progress: CensusProgress,
    checkpoint: Checkpoint<CensusProgress>,
    /// The time that the current census has worked on this gateway.
    busy: Duration,
    /// The end of the pause after the last census.
    next: Instant,
    /// The end of the pause after the last census that checked all rows.
    next_check: Instant,
}

/// What is known to be lost at the start of a round.
struct KnownLosses {
    rows: LostRows,
    losses: Losses,
}

impl Job for Census {
    fn round(&mut self) -> Round<'_> {
        Box::pin(self.step())
    }
}

impl Census {
    /// Continues a census, or starts one that is due. Returns whether it is unfinished.
    async fn step(&mut self) -> Result<bool, JobError> {
        let replicator = Arc::clone(&self.reader.core.replicator);
        let rows = replicator.save_suspicions().await?;
        let began = Instant::now();
        let is_suspect = rows.suspicions > 0 || rows.has_others || replicator.has_only_corrupt_catalogs();
        let checks_all = is_suspect && began >= self.next_check;
        let is_due = checks_all || began >= self.next;
        if !is_due || !self.reader.context.has_lease().await? {
            return Ok(false);
        }
        let known = KnownLosses { rows, losses: self.reader.losses().await? };
        let has_losses = !known.losses.is_empty() || !known.rows.bodies.is_empty();
        if checks_all || has_losses {
            let is_unfinished = self.work(&known, checks_all).await?;
            if is_unfinished {
                self.busy += began.elapsed();
                self.next = began;
                return Ok(true);
            }
        } else {
            self.clear_progress().await?;
        }
        self.pause(began, checks_all);
        Ok(false)
    }

    /// Clears the saved progress, which is obsolete once nothing is lost.
    async fn clear_progress(&mut self) -> CatalogResult<()> {
        let is_known_to_be_clear = self.checkpoint.is_loaded() && self.progress == CensusProgress::default();
        if !is_known_to_be_clear {
            let stored = self.load().await?;
            self.progress = CensusProgress::default();
            self.save(&stored).await;
        }
        Ok(())
    }

    /// Delays the next census in proportion to the time that this one has worked. `began` is the start of its last round.
    fn pause(&mut self, began: Instant, has_checked_all: bool) {
        let busy = std::mem::take(&mut self.busy) + began.elapsed();
        self.next = Instant::now() + (busy * PAUSE_FACTOR).max(PAUSE_MIN);
        if has_checked_all {
            self.next_check = self.next;
        }
    }

    /// Returns the saved progress, and continues from it if another gateway has saved it.
    async fn load(&mut self) -> CatalogResult<CensusProgress> {
        let loaded = match self.checkpoint.load(self.reader.notes()).await {
            // A corrupt note must not stop the census, which has to report the corruption.
            Err(CatalogError::Corrupt(_)) => return Ok(CensusProgress::default()),
            loaded => loaded?,
        };
        let stored = loaded.value.unwrap_or_default();
        if loaded.has_changed {
            self.progress = stored.clone();
        }
        Ok(stored)
    }

    /// Saves the progress, or empties the note if the progress is too large for it. Returns false only if a needed write has
    /// failed. A note that is corrupt, and was therefore not loaded, needs no write.
    async fn save(&mut self, stored: &CensusProgress) -> bool {
        let empty = CensusProgress::default();
        let fits = serde_json::to_vec(&self.progress).is_ok_and(|text| text.len() <= SAVED_BYTES_MAX);
        let progress = if fits { &self.progress } else { &empty };
        if progress == stored || !self.checkpoint.is_loaded() {
            return true;
        }
        let saved = self.checkpoint.save(self.reader.notes(), progress).await;
        saved.inspect_err(|error| self.reader.context.record_error(error)).unwrap_or(false)
    }

    /// Works for one round. Returns whether the census is unfinished.
    async fn work(&mut self, known: &KnownLosses, checks_all: bool) -> Result<bool, JobError> {
        let stored = self.load().await?;
        let generation = self.reader.generation().await?;
        // Discard the running census if the catalog was restored, or if `checks_all` has changed since the census began.
        self.progress.running.take_if(|running| running.generation != generation || running.suspicions.is_some() != checks_all);
        let running = if let Some(running) = &mut self.progress.running {
            running
        } else {
            let new = self.reader.begin(&self.progress, known, generation, checks_all).await?;
            self.progress.running.insert(new)
        };
        self.checkpoint.restart_interval();
        match self.reader.scan(running, known, &self.checkpoint).await {
            Ok(true) => {}
            Ok(false) => {
                self.save(&stored).await;
                return Ok(true);
            }
            Err(error @ CatalogError::Corrupt(_)) => {
                self.reader.context.record_error(error);
                // Before the last phase, the outcome is not confirmed yet.
                if running.phase != Phase::Others {
                    running.outcome = CensusOutcome::default();
                }
                running.outcome.has_others = true;
            }
            Err(error) => return Err(error.into()),
        }
        self.finish(generation, &stored, known).await?;
        Ok(false)
    }

    /// Ends the running census and applies its outcome, unless the catalog was restored since it had this `generation`.
    async fn finish(&mut self, generation: u64, stored: &CensusProgress, known: &KnownLosses) -> Result<(), JobError> {
        let is_restored = self.reader.generation().await? != generation;
        let Some(mut finished) = self.progress.running.take() else { return Ok(()) };
        if is_restored {
            return Ok(());
        }
        self.progress.owners = std::mem::take(&mut finished.outcome.owners);
        let is_saved = self.save(stored).await;
        let stays_in_note = stored.running.is_some() && !is_saved;
        // A census that stays in the note is resumed, and would settle its suspicions a second time.
        if !stays_in_note {
            self.apply(finished, &known.rows).await?;
        }
        Ok(())
    }

    async fn apply(&self, RunningCensus { suspicions, outcome, .. }: RunningCensus, before: &LostRows) -> Result<(), JobError> {
        let replicator = &self.reader.core.replicator;
        let save = |rows: &mut LostRows| update_lost_rows(rows, suspicions, &outcome);
        let after = replicator.change_lost_rows(save).await?;
        let has_body_ended = before.bodies.keys().any(|id| !after.bodies.contains_key(id));
        let have_others_ended = before.has_others && !after.has_others;
        if has_body_ended || have_others_ended {
            replicator.lost_row_deleted();
        }
        if outcome.unneeded.is_empty() {
            return Ok(());
        }
        // A chunk may have been recovered during the scans.
        let losses = self.reader.losses().await?;
        let unneeded = outcome.unneeded.into_iter().flat_map(|unneeded| unneeded.chunks).filter(|id| losses.contains_key(id));
        let changes = unneeded.map(|id| (id, Some(KnownLoss::Unneeded))).collect();
        Ok(replicator.change_losses(changes).await?)
    }
}

/// Applies the outcome of a census. `suspicions` is the number of suspicions that the census settles, or `None` if it has not
/// checked all rows.
fn update_lost_rows(rows: &mut LostRows, suspicions: Option<u64>, outcome: &CensusOutcome) {
    if let Some(settled) = suspicions {
        rows.suspicions = rows.suspicions.saturating_sub(settled);
        rows.has_others = false;
    }
    rows.has_others |= outcome.has_others;
    if !holds(Rule::B15Inline) {
        return;
    }
    for id in &outcome.ended {
        rows.bodies.remove(id);
    }
    for (id, body) in &outcome.lost {
        match rows.bodies.get(id).map(|known| known.condition) {
            Some(Condition::Accepted) => {}
            None if rows.bodies.len() >= LostRows::BODIES_MAX => rows.has_others = true,
            _ => {
                rows.bodies.insert(*id, *body);
            }
        }
    }
}

/// The queries of a census.
struct CensusReader {
    context: Arc<Context>,
    core: Arc<Core>,
}

impl CensusReader {
    async fn query<T>(&self, query: CatalogFuture<'_, T>) -> CatalogResult<T> {
        with_timeout(self.core.config.catalog_deadline, query).await.inspect(|_| self.context.record_progress())
    }

    fn notes(&self) -> NoteAccess<'_> {
        NoteAccess::new(&self.core.catalog, self.core.config.catalog_deadline)
    }

    async fn generation(&self) -> CatalogResult<u64> {
        Ok(self.query(self.core.catalog.zones()).await?.generation)
    }

    /// The lost chunks that may become unneeded.
    async fn losses(&self) -> Result<Losses, JobError> {
        let mut losses = self.core.replicator.losses().await?;
        losses.retain(|_, loss| *loss != KnownLoss::Unneeded && holds(Rule::B15Unneeded));
        Ok(losses)
    }

    /// Returns a new census. It skips both scans if the remembered rows still need every loss, unless it must check all rows.
    async fn begin(
        &self,
        progress: &CensusProgress,
        known: &KnownLosses,
        generation: u64,
        checks_all: bool,
    ) -> CatalogResult<RunningCensus> {
        let new = RunningCensus {
            generation,
            suspicions: if checks_all { Some(known.rows.suspicions) } else { None },
            blobs: known.losses.keys().map(|chunk| chunk.blob).collect(),
            bodies: known.rows.bodies.keys().copied().collect(),
            ..RunningCensus::default()
        };
        if checks_all {
            return Ok(new);
        }
        match self.check_owners(new.clone(), progress, known).await {
            Ok(Some(outcome)) => Ok(RunningCensus { phase: Phase::Others, outcome, ..new }),
            Ok(None) | Err(CatalogError::Corrupt(_)) => Ok(new),
            Err(error) => Err(error),
        }
    }

    /// Reads the owners instead of scanning. Returns the outcome of the census if they still need every loss.
    async fn check_owners(
        &self,
        mut running: RunningCensus,
        progress: &CensusProgress,
        known: &KnownLosses,
    ) -> CatalogResult<Option<CensusOutcome>> {
        // A part needs its data only if its upload or manifest is not abandoned, so the abandoned ones are read first.
        let has_parts = progress.owners.iter().any(|row| SCANNED.get(row.table) == Some(&PARTS));
        while has_parts && running.table() == Some(ABANDONED) {
            self.read_page(&mut running, ABANDONED).await?;
        }
        for row in &progress.owners {
            let Some(request) = row.request() else { continue };
            for (key, value) in self.query(self.core.catalog.rows(request)).await?.rows {
                running.add(row.table, &key, &value)?;
            }
        }
        // The parts also stay when their version is deleted and kept.
        running.table = SCANNED.len() - 1;
        while has_parts && running.table() == Some(KEPT) {
            self.read_page(&mut running, KEPT).await?;
        }
        let outcome = self.evaluate(&mut running, &known.losses).await?;
        let is_conclusive = outcome.is_conclusive(&running.first, &known.rows.bodies);
        Ok(if is_conclusive { Some(outcome) } else { None })
    }

    /// Reads pages until a save is due. Returns whether the census has finished. A cancellation loses at most one page.
    async fn scan(
        &self,
        running: &mut RunningCensus,
        known: &KnownLosses,
        checkpoint: &Checkpoint<CensusProgress>,
    ) -> CatalogResult<bool> {
        while !checkpoint.is_due() {
            match (running.table(), running.phase) {
                (Some(table), _) => self.read_page(running, table).await?,
                (None, Phase::First) => {
                    running.outcome = self.evaluate(running, &known.losses).await?;
                    let is_conclusive = running.outcome.is_conclusive(&running.first, &known.rows.bodies);
                    running.enter(if is_conclusive { Phase::Others } else { Phase::Second });
                }
                (None, Phase::Second) => {
                    running.confirm();
                    running.enter(Phase::Others);
                }
                (None, Phase::Others) => return Ok(true),
            }
        }
        Ok(false)
    }

    async fn read_page(&self, running: &mut RunningCensus, table: Table) -> CatalogResult<()> {
        if running.after.is_some() {
            tokio::time::sleep(PAGE_PAUSE).await;
        }
        let request = ListRows { table, after: running.after.clone().map(Into::into), limit: PAGE };
        let page = self.query(self.core.catalog.rows(request)).await?;
        if running.phase == Phase::First && running.suspicions.is_some() {
            let mut bodies = Vec::new();
            for (key, value) in &page.rows {
                for (_, extent) in extents_in(table, key, value)? {
                    if let Extent::Inline { id, .. } = extent {
                        bodies.push(id);
                    }
                }
            }
            running.bodies.extend(self.unreadable(&bodies).await?);
        }
        if running.phase != Phase::Others {
            for (key, value) in &page.rows {
                running.add(running.table, key, value)?;
            }
        }
        self.context.advance(ROWS_EXAMINED, page.rows.len() as u64);
        running.after = page.next_after().map(|last| last.to_vec());
        if running.after.is_none() {
            running.table += 1;
        }
        Ok(())
    }

    /// The outcome of the first scan.
    async fn evaluate(&self, running: &mut RunningCensus, losses: &Losses) -> CatalogResult<CensusOutcome> {
        let manifests: BTreeSet<u64> = running.first.kept.iter().map(|(manifest, _)| *manifest).collect();
        for id in manifests {
            let from = ManifestPosition::Ordinal(0);
            let request = ManifestParts { manifest: ManifestId(id), from, limit: 1, with_content: false };
            let references = match self.query(self.core.catalog.manifest_parts(request)).await {
                Err(CatalogError::NoSuchVersion) => 0,
                page => page?.references,
            };
            running.weigh_manifest(id, references);
        }
        let mut outcome = CensusOutcome::default();
        for (id, body) in &running.first.bodies {
            if let Some(condition) = self.probe(InlineId(*id)).await? {
                outcome.lost.insert(*id, LostBody { bytes: body.bytes, condition });
                outcome.owners.insert(body.row.clone());
            } else {
                outcome.ended.push(*id);
            }
        }
        for some in running.blobs.iter().copied().collect::<Vec<_>>().chunks(BATCH) {
            for (id, blob) in self.query(self.core.catalog.blobs(some.to_vec())).await?.into_iter().flatten() {
                outcome.add_blob(&running.first, id, &blob, losses);
            }
        }
        Ok(outcome)
    }

    /// Returns the IDs of the `bodies` that cannot be read.
    async fn unreadable(&self, bodies: &[InlineId]) -> CatalogResult<Vec<u64>> {
        let mut unreadable = Vec::new();
        for some in bodies.chunks(BATCH) {
            let mut results = Vec::new();
            // Only a shared catalog gets a batch. The embedded catalog checks every zone's copy only for a query outside a batch.
            if self.core.catalog.is_shared() {
                let batch = self.core.catalog.batch(some.iter().copied().map(Query::InlineBody).collect());
                results = self.query(batch).await.unwrap_or_default();
            }
            for (index, id) in some.iter().enumerate() {
                let is_intact = matches!(results.get(index), Some(Some(QueryResult::InlineBody(InlineBody::Intact(_)))));
                if !is_intact && self.probe(*id).await?.is_some() {
                    unreadable.push(id.0);
                }
            }
        }
        Ok(unreadable)
    }

    /// Reads an inline body. Returns its condition if it is unreadable, and `None` if it is intact.
    async fn probe(&self, id: InlineId) -> CatalogResult<Option<Condition>> {
        match self.query(self.core.catalog.inline_body(id)).await {
            Ok(InlineBody::Intact(_)) => Ok(None),
            Ok(InlineBody::Unreachable) => Ok(Some(Condition::Unavailable)),
            Ok(InlineBody::Absent) | Err(CatalogError::Corrupt(_)) => Ok(Some(Condition::Lost)),
            Err(error) => Err(error),
        }
    }
}
