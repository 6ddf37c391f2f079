//! Computes the figures of the verdict where one page of blobs does not suffice, and reports missing copies to repair (B16).
//!
//! The survey reads no chunks, so it also finds a missing segment file soon after startup. It saves its positions and results in
//! a catalog note, so that any gateway can continue it. `crate::redundancy::evidence` describes that note and the survey's
//! passes.

mod reader;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::time::Duration;

use cairn_jobs::{Context, Counter, Job, Registration, Round};
use futures::future::BoxFuture;

use self::reader::PassReader;
use crate::catalog_port::PortResult;
use crate::checkpoint::Checkpoint;
use crate::losses::FIRST;
use crate::redundancy::Losses;
use crate::redundancy::evidence::{Evidence, NOTE, PassId, Survey};
use crate::redundancy::faults::FaultSet;
use crate::replicator::Replicator;

/// Blobs that were read.
pub const BLOBS_SURVEYED: Counter = Counter("blobs_surveyed");
/// How often the job checks whether a scan is needed.
const INTERVAL: Duration = Duration::from_secs(2);
/// How often each gateway compares the faults with those that it saw last.
const WATCH_INTERVAL: Duration = Duration::from_secs(1);
/// The delay between pages, which leaves catalog capacity for clients.
const PAGE_PAUSE: Duration = Duration::from_millis(10);
/// While the faults stay the same, the pause after a survey is this multiple of its duration.
const PAUSE_FACTOR: u64 = 4;
/// The shortest such pause.
const PAUSE_MIN_MS: u64 = 5_000;
/// The job saves its progress after this many pages, so a restart or a pause repeats no more than that.
const PAGES_PER_SAVE: u32 = 16;
/// If pages are slow, the job saves its progress after this long instead.
const SAVE_INTERVAL: Duration = Duration::from_secs(5);

/// The survey job. Release 0.5.0 saves its survey in another note. This job therefore uses another lease, so that both releases
/// survey during an upgrade.
pub fn job(replicator: &Arc<Replicator>) -> Registration {
    let replicator = Arc::clone(replicator);
    let create = move |context| Surveyor { context, replicator: Arc::clone(&replicator), running: None };
    let registration = Registration::new("survey", INTERVAL, create).lease("survey-2");
    registration.busy_delay(PAGE_PAUSE).progress(BLOBS_SURVEYED).pausable().cancellable()
}

/// The job that discards the evidence of a fault when it ends. It runs on every gateway, also while the survey is paused.
pub fn watch_job(replicator: &Arc<Replicator>) -> Registration {
    let replicator = Arc::clone(replicator);
    Registration::new("fault-watch", WATCH_INTERVAL, move |_| Watcher(Arc::clone(&replicator))).cancellable()
}

struct Watcher(Arc<Replicator>);

impl Job for Watcher {
    fn round(&mut self) -> Round<'_> {
        Box::pin(async {
            // Without the catalog's incarnations, every zone would seem to have failed.
            if self.0.fault_watch.lock().unreported.has_started {
                self.0.refresh_incarnations().await?;
            }
            self.0.observe_faults();
            self.0.report_changes().await?;
            // B15: a suspicion is the error of a read that met a corrupt catalog row. The job `losses` also saves suspicions, but
            // that job can be paused.
            if !self.0.suspicions.lock().is_empty() {
                self.0.save_suspicions().await?;
            }
            Ok(false)
        })
    }
}

struct Surveyor {
    context: Arc<Context>,
    replicator: Arc<Replicator>,
    running: Option<RunningSurvey>,
}

/// The evidence with the progress that is not saved yet. Dropping it only repeats that work.
struct RunningSurvey {
    checkpoint: Checkpoint<Evidence>,
    evidence: Evidence,
    survey: Survey,
    /// Whether `survey` will replace a finished survey, whose figures stay in use until then.
    is_refresh: bool,
    losses: Losses,
    readers: BTreeMap<PassId, PassReader>,
    /// The pass that read the last page. The passes take turns, so that a long one does not delay the findings of a new fault.
    last_pass: Option<PassId>,
    /// When the last page was finished.
    last_page: Duration,
    unsaved_pages: u32,
}

impl Job for Surveyor {
    fn round(&mut self) -> Round<'_> {
        Box::pin(async { Ok(self.step().await?) })
    }

    fn stop(&mut self) -> BoxFuture<'_, ()> {
        self.running = None;
        Box::pin(std::future::ready(()))
    }
}

impl Surveyor {
    /// Classifies one page, if a survey is needed. Returns whether more work is ready.
    async fn step(&mut self) -> PortResult<bool> {
        let running = self.running.take();
        if !self.context.has_lease().await? {
            return Ok(false);
        }
        let running = if running.is_some() { running } else { self.resume().await? };
        let Some(mut scan) = running else { return Ok(false) };
        let replicator = &*self.replicator;
        let worst = scan.survey.figures().worst();
        let Some(id) = scan.next_pass() else { return Ok(false) };
        let reader = match scan.readers.entry(id) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => new.insert(PassReader::new(replicator, &scan.evidence, &scan.survey, id).await?),
        };
        let mut pass = scan.survey.pass_mut(id).clone();
        let is_unchanged = replicator.observe_faults() == scan.evidence.faults.observed;
        if is_unchanged {
            let read = reader.advance(replicator, &mut pass, &scan.losses).await?;
            self.context.advance(BLOBS_SURVEYED, read as u64);
        }
        if !is_unchanged || replicator.faults().await? != scan.evidence.faults || replicator.has_unreported_changes() {
            // The faults have changed, so this page may mix two states of the zones. Save only the earlier pages.
            scan.save(replicator).await?;
            return Ok(true);
        }
        let now = replicator.zones.now();
        pass.spent_ms += now.saturating_sub(scan.last_page).as_millis() as u64;
        *scan.survey.pass_mut(id) = pass;
        scan.last_pass = Some(id);
        scan.last_page = now;
        scan.unsaved_pages += 1;
        if scan.survey.is_finished() {
            // The save fails if the note has changed meanwhile. The next round then continues from the changed note.
            let is_saved = scan.save(replicator).await?;
            return Ok(!is_saved);
        }
        let has_worsened = scan.survey.figures().worst() > worst;
        let is_due = has_worsened || scan.unsaved_pages >= PAGES_PER_SAVE || scan.checkpoint.is_due();
        // After a save that lost a conflict, the scan is dropped, and the next round reloads the note.
        if !is_due || scan.save(replicator).await? {
            self.running = Some(scan);
        }
        Ok(true)
    }

    /// Continues or starts a survey, unless the last one is recent or every gateway can compute the figures at once.
    async fn resume(&self) -> PortResult<Option<RunningSurvey>> {
        let replicator = &*self.replicator;
        let catalog = &replicator.catalog;
        let page = replicator.config.survey_page;
        let faults = replicator.faults().await?;
        replicator.report_changes().await?;
        let mut checkpoint = Checkpoint::new(NOTE, SAVE_INTERVAL);
        let stored = checkpoint.load(catalog.notes()).await?.value;
        let mut evidence = stored.unwrap_or_else(|| Evidence::new(faults.clone()));
        evidence.adapt(&faults);
        let has_survey = evidence.current.is_some();
        if has_survey {
            let now = catalog.time().await?;
            evidence.expire(now);
            let is_recent = |survey: &Survey| survey.is_finished() && survey.refresh_at.is_some_and(|due| now.0 < due);
            if evidence.current.as_ref().is_some_and(is_recent) {
                return Ok(None);
            }
        }
        if self.one_page_suffices(&evidence).await? {
            if has_survey {
                checkpoint.save(catalog.notes(), &Evidence { current: None, refresh: None, ..evidence }).await?;
            }
            return Ok(None);
        }
        let is_refresh = evidence.current.as_ref().is_some_and(Survey::is_finished);
        let unfinished = if is_refresh { evidence.refresh.take() } else { evidence.current.take() };
        let survey = match unfinished {
            Some(survey) if !survey.is_void => survey,
            void_or_none => {
                evidence.refresh = None;
                evidence.is_large = catalog.blobs(None, page).await?.next.is_some();
                let (now, losses, indexed) = futures::try_join!(catalog.time(), replicator.losses_revision(), catalog.indexed())?;
                let faults = if evidence.has_faults() { faults.observed } else { FaultSet::new() };
                void_or_none.unwrap_or_default().successor(now, losses, indexed, &faults)
            }
        };
        let losses = replicator.losses().await?;
        let now = replicator.zones.now();
        let mut scan = RunningSurvey {
            checkpoint,
            evidence,
            survey,
            is_refresh,
            losses,
            readers: BTreeMap::new(),
            last_pass: None,
            last_page: now,
            unsaved_pages: 0,
        };
        // Saved before the first page, so that a gateway that sees a fault end finds the survey.
        let is_saved = scan.save(replicator).await?;
        Ok(if is_saved { Some(scan) } else { None })
    }

    /// Whether the known losses and the blobs that may be unhealthy each fit in one page, so that the verdict needs no survey.
    async fn one_page_suffices(&self, evidence: &Evidence) -> PortResult<bool> {
        if evidence.has_faults() {
            return Ok(false);
        }
        let replicator = &*self.replicator;
        let (losses, next_loss) = replicator.loss_page(FIRST, replicator.config.survey_page).await?;
        if next_loss.is_some() {
            return Ok(false);
        }
        let page = replicator.first_page(evidence.first_position(), &losses).await?;
        Ok(page.next.is_none())
    }
}

impl RunningSurvey {
    /// The next unfinished pass in round-robin order.
    fn next_pass(&self) -> Option<PassId> {
        let unfinished = || self.survey.passes().filter(|(_, pass)| pass.next.is_some()).map(|(id, _)| id);
        unfinished().find(|id| Some(*id) > self.last_pass).or_else(|| unfinished().next())
    }

    /// Saves the survey as part of the evidence. Returns `false` if the note has changed since it was loaded.
    async fn save(&mut self, replicator: &Replicator) -> PortResult<bool> {
        let evidence = &mut self.evidence;
        evidence.saved = replicator.catalog.time().await?.0;
        let mut survey = self.survey.clone();
        if survey.is_finished() {
            let spent: u64 = survey.passes().map(|(_, pass)| pass.spent_ms).sum();
            survey.refresh_at.get_or_insert(evidence.saved + (spent * PAUSE_FACTOR).max(PAUSE_MIN_MS));
            let is_harmless = survey.passes().all(|(_, pass)| !pass.has_unusable_copy);
            // Faults are *cleared* once a survey has shown that they affect no referenced copy. Later surveys then read only the
            // incomplete blobs. If such a survey finds an unusable copy, it has read too few blobs, and its figures are void.
            survey.is_void = evidence.is_cleared && !is_harmless;
            evidence.is_cleared = is_harmless && !evidence.faults.is_empty() && !evidence.faults.has_absent_zone();
            if self.is_refresh || evidence.is_cleared {
                evidence.refresh = None;
            }
            evidence.current = Some(survey);
        } else if self.is_refresh {
            evidence.refresh = Some(survey);
        } else {
            evidence.current = Some(survey);
        }
        self.unsaved_pages = 0;
        Ok(self.checkpoint.save(replicator.catalog.notes(), evidence).await?)
    }
}
