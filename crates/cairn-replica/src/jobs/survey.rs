//! Computes the figures of the verdict where one page of blobs does not suffice, and reports missing copies to repair (B16).
//!
//! A scan restarts when the faults change. It reads no chunks, so it also finds a missing segment file soon after startup.

use std::sync::Arc;
use std::time::Duration;

use cairn_jobs::{Context, Counter, Job, Registration, Round};
use cairn_types::CatalogTime;

use crate::catalog_port::{Blob, Layout, PortResult};
use crate::losses::FIRST;
use crate::redundancy::{CopyState, Faults, Losses, Position, SURVEY_NOTE, Survey};
use crate::replicator::Replicator;

/// Blobs that were classified.
pub const BLOBS_SURVEYED: Counter = Counter("blobs_surveyed");
/// How often the job checks whether a scan is needed.
const INTERVAL: Duration = Duration::from_secs(2);
/// The delay between pages, which leaves catalog capacity for clients.
const PAGE_PAUSE: Duration = Duration::from_millis(10);
/// While the faults stay the same, the pause after a scan is this multiple of its duration.
const PAUSE_FACTOR: u32 = 4;
/// The shortest such pause.
const PAUSE_MIN: Duration = Duration::from_secs(5);

/// The survey job. It cannot be paused, because the verdict depends on it.
pub fn job(replicator: &Arc<Replicator>) -> Registration {
    let replicator = Arc::clone(replicator);
    let create = move |context| Surveyor { context, replicator: Arc::clone(&replicator), running: None, rest: None };
    Registration::new("survey", INTERVAL, create).lease("survey").busy_delay(PAGE_PAUSE).progress(BLOBS_SURVEYED).cancellable()
}

struct Surveyor {
    context: Arc<Context>,
    replicator: Arc<Replicator>,
    running: Option<Scan>,
    /// The faults of the last scan, and the end of the pause after it.
    rest: Option<(Faults, Duration)>,
}

struct Scan {
    survey: Survey,
    position: Position,
    losses: Losses,
}

impl Job for Surveyor {
    fn round(&mut self) -> Round<'_> {
        Box::pin(async { Ok(self.step().await?) })
    }
}

impl Surveyor {
    /// Classifies one page, if a scan is needed. Returns whether more work is ready.
    async fn step(&mut self) -> PortResult<bool> {
        if !self.context.has_lease().await? {
            self.running = None;
            return Ok(false);
        }
        let (replicator, faults) = (Arc::clone(&self.replicator), self.replicator.faults().await?);
        if self.running.as_ref().is_none_or(|scan| scan.survey.faults != faults) {
            self.running = self.begin(faults.clone()).await?;
        }
        let Some(scan) = &mut self.running else { return Ok(false) };
        let (blobs, next) = replicator.scan_page(scan.position, &scan.losses).await?;
        for blob in &blobs {
            replicator.add_blob(&mut scan.survey.figures, blob, &scan.losses);
            scan.survey.is_indexed &= check_copies(&replicator, blob, &scan.losses).await;
        }
        scan.survey.blobs += blobs.len() as u64;
        self.context.advance(BLOBS_SURVEYED, blobs.len() as u64);
        if let Some(next) = next {
            scan.position = next;
            return Ok(true);
        }
        let Some(Scan { survey, .. }) = self.running.take() else { return Ok(false) };
        let (fresh, (revision, _), now) =
            futures::try_join!(replicator.faults(), replicator.last_survey(), replicator.catalog.time())?;
        if fresh != faults {
            return Ok(true);
        }
        SURVEY_NOTE.save(replicator.catalog.notes(), revision, &survey).await?;
        let pause = (now.since(CatalogTime(survey.began)) * PAUSE_FACTOR).max(PAUSE_MIN);
        self.rest = Some((faults, replicator.zones.now() + pause));
        Ok(false)
    }

    /// Starts a scan, unless the last one is recent or every gateway can compute the figures at once.
    async fn begin(&self, faults: Faults) -> PortResult<Option<Scan>> {
        let replicator = &self.replicator;
        if self.rest.as_ref().is_some_and(|(last, until)| *last == faults && replicator.zones.now() < *until) {
            return Ok(None);
        }
        let position = Position::first(&faults, replicator.last_survey().await?.1.as_ref());
        if !matches!(position, Position::All(_))
            && let (losses, None) = replicator.loss_page(FIRST, replicator.config.survey_page).await?
            && replicator.figures_at_once(position, &losses).await?.is_some()
        {
            return Ok(None);
        }
        let (began, losses_revision) = futures::try_join!(replicator.catalog.time(), replicator.losses_revision())?;
        let survey = Survey { faults, began: began.0, losses_revision, is_indexed: true, ..Survey::default() };
        Ok(Some(Scan { survey, position, losses: replicator.losses().await? }))
    }
}

/// Reports the missing copies that the record counts. Returns whether all copies that it counts are present.
async fn check_copies(replicator: &Replicator, blob: &Blob, losses: &Losses) -> bool {
    let (mut are_present, mut missing) = (true, Vec::new());
    for (ordinal, zone, replica) in blob.content.replicas() {
        if replicator.is_retired(zone, replica) || losses.contains_key(&blob.chunk_id(Layout::of_stored(ordinal).1)) {
            continue;
        }
        let (state, report) = (replicator.copy_state(zone, replica), blob.report(ordinal, zone, replica));
        are_present &= state == CopyState::Present;
        // The quarantine job empties the volumes that were declared lost.
        if state == CopyState::Missing && !replicator.has_volumes() && replicator.corruption.lock().would_queue(&report) {
            missing.push(report);
        }
    }
    if !missing.is_empty()
        && let Ok(fresh) = replicator.catalog.blob(blob.id).await
    {
        replicator.report_if_referenced(fresh.as_deref(), missing);
    }
    are_present
}
