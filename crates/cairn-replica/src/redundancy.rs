//! The verdict on health: how much data is unreadable, at risk or degraded (B16, ADR 50).
//!
//! It also covers the catalog's rows and the shares of the master keys. It reads blob records and no chunks.
//! [`crate::jobs::survey`] computes it where one page of blobs does not suffice.

pub(crate) mod cursor;
pub(crate) mod evidence;
pub(crate) mod faults;
mod figures;
mod lost_rows;
mod metadata;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cairn_types::{CatalogTime, ZoneIndex};
pub use cairn_zone::CopyState;

use self::cursor::BlobCursor;
use self::evidence::{Evidence, Survey};
pub use self::figures::{Amount, Condition, Figures};
pub use self::lost_rows::{LostBody, LostRows};
pub use self::metadata::{MetadataCopies, ZoneMetadata};
use crate::catalog_port::{Blob, PortResult, Replica, ZoneSet};
use crate::jobs::corrupt_copies::{self, CorruptChunks};
use crate::losses::FIRST;
pub use crate::losses::{KnownLoss, Losses};
use crate::replicator::Replicator;

/// The health of the data in one catalog database.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Verdict {
    /// `None` while the figures are unknown, because the opening of a zone, a survey or a check of the catalog's rows has not
    /// finished since the last fault.
    pub figures: Option<Figures>,
    /// What has been found under the current faults, for the time while the figures are unknown. More data may be affected.
    pub found: Figures,
    /// The time since the computation of the figures began.
    pub age: Duration,
    /// A lower bound of the unreadable chunks, for the time while the figures are unknown.
    pub known_lost: u64,
    /// The corrupt copies that await repair.
    pub reports: u64,
    /// Whether any chunk is a known loss, even if that is accepted or nothing needs it.
    pub has_losses: bool,
    /// Whether rows of the catalog cannot be read, apart from the inline bodies in the figures.
    pub has_unreadable_rows: bool,
    /// `None` in clustered mode.
    pub metadata: Option<MetadataCopies>,
}

impl Verdict {
    /// Whether it is known that nothing is unreadable or awaits repair, apart from accepted losses.
    #[must_use]
    pub fn is_healthy(&self) -> bool {
        self.reports == 0
            && self.figures.is_some_and(|figures| figures.is_healthy())
            && self.catalog().max(self.master_key()) == Condition::Healthy
    }

    /// The condition of the catalog's rows.
    #[must_use]
    pub fn catalog(&self) -> Condition {
        if self.has_unreadable_rows { Condition::Lost } else { self.metadata.map_or(Condition::Healthy, MetadataCopies::catalog) }
    }

    /// The condition of the master keys' shares.
    #[must_use]
    pub fn master_key(&self) -> Condition {
        self.metadata.map_or(Condition::Healthy, MetadataCopies::master_key)
    }

    /// The chunks that are known to be unreadable, apart from accepted losses.
    #[must_use]
    pub fn unreadable_chunks(&self) -> u64 {
        self.figures.map_or(self.known_lost.max(self.found.unreadable.chunks), |figures| figures.unreadable.chunks)
    }
}

impl Replicator {
    /// What is known of a copy without reading it.
    #[must_use]
    pub fn copy_state(&self, zone: ZoneIndex, replica: &Replica) -> CopyState {
        self.zones.copy_state(zone, replica, self.incarnations()[zone.get()])
    }

    /// Whether a read may use this copy. One of a retired incarnation counts only if the zone may have kept it (B2, B13).
    #[must_use]
    pub fn is_source(&self, zone: ZoneIndex, replica: &Replica) -> bool {
        !self.is_retired(zone, replica) || self.copy_state(zone, replica) != CopyState::Missing
    }

    pub(crate) fn is_retired(&self, zone: ZoneIndex, replica: &Replica) -> bool {
        replica.incarnation < self.incarnations()[zone.get()]
    }

    /// The condition of one chunk.
    #[must_use]
    pub fn condition(&self, blob: &Blob, chunk: u32, losses: &Losses) -> Condition {
        self.condition_with(blob, chunk, losses, |_, _| None)
    }

    /// Like [`Replicator::condition`], with the states that `assumed` gives to some copies.
    pub(crate) fn condition_with(
        &self,
        blob: &Blob,
        chunk: u32,
        losses: &Losses,
        assumed: impl Fn(ZoneIndex, &Replica) -> Option<CopyState>,
    ) -> Condition {
        let state = |(ordinal, zone)| {
            let state = |replica| assumed(zone, replica).unwrap_or_else(|| self.copy_state(zone, replica));
            (zone, blob.content.replica(ordinal, zone).map_or(CopyState::Missing, state))
        };
        let copies: Vec<_> = blob.content.layout.slots(chunk).into_iter().map(state).collect();
        Condition::of(&copies, blob.content.layout.needed(), losses.get(&blob.chunk_id(chunk)).copied())
    }

    /// The figures of some blobs, with the copies in the zones `trusted` taken for present.
    fn figures_of(&self, blobs: &[Arc<Blob>], losses: &Losses, trusted: ZoneSet) -> Figures {
        let mut figures = Figures::default();
        for blob in blobs {
            for (chunk, record) in (0..).zip(&blob.content.chunks) {
                let assumed = |zone, _: &Replica| trusted.contains(zone).then_some(CopyState::Present);
                figures.add(self.condition_with(blob, chunk, losses, assumed), record.data_length);
            }
        }
        figures
    }

    /// The verdict. It is unknown if the catalog does not respond.
    pub async fn verdict(&self) -> Verdict {
        self.verdict_within(self.catalog.deadline).await
    }

    /// Like [`Replicator::verdict`], with a timeout. An outage of the catalog does not hide the losses of the last verdict.
    pub async fn verdict_within(&self, timeout: Duration) -> Verdict {
        // A report leaves the queue only after the catalog has recorded its result, so it is counted first.
        let reports = self.corruption_reports();
        let (computed, metadata) = futures::join!(tokio::time::timeout(timeout, self.compute_verdict()), self.metadata_copies());
        let verdict = match computed {
            Ok(Ok(verdict)) => verdict,
            _ => Verdict { known_lost: self.last_unreadable.load(Ordering::Relaxed), ..Verdict::default() },
        };
        self.last_unreadable.store(verdict.unreadable_chunks(), Ordering::Relaxed);
        Verdict { reports: verdict.reports.max(reports).max(self.corruption_reports()), metadata, ..verdict }
    }

    fn passes_for_intact(&self, zone: ZoneIndex, replica: &Replica) -> bool {
        let state = self.copy_state(zone, replica);
        state == CopyState::Present || (state == CopyState::Retired && self.zones.is_read_only(zone))
    }

    /// The chunks with copies that were reported as corrupt, but that their zones consider intact. `None` if there are too many
    /// reports to classify now.
    async fn reported_chunks(&self) -> PortResult<Option<CorruptChunks>> {
        // A report leaves memory only after the catalog has it, so reading memory first misses none.
        let unsaved = self.corruption.lock().unsaved();
        let (saved, more) = self.saved_reports(&[]).await?;
        let reports = unsaved.into_iter().chain(saved);
        let reports: BTreeSet<_> = reports.filter(|report| self.passes_for_intact(report.zone, &report.replica())).collect();
        if more.is_some() || reports.len() > corrupt_copies::PAGE {
            return Ok(None);
        }
        self.corrupt_chunks(&Vec::from_iter(reports)).await.map(Some)
    }

    /// Adds the chunks with corrupt copies, which count as unverified until repair has read them again.
    fn add_reported(&self, verdict: &mut Verdict, chunks: &CorruptChunks, losses: &Losses) {
        let mut found = Figures::default();
        for (id, (blob, reports)) in chunks.iter().filter(|(id, _)| !losses.contains_key(id)) {
            verdict.reports += reports.len() as u64;
            let assumed = |zone: ZoneIndex, replica: &Replica| {
                let is_reported = reports.iter().any(|report| report.zone == zone && report.locator == replica.locator);
                is_reported.then_some(CopyState::Unverified)
            };
            let Some(record) = blob.content.chunks.get(id.ordinal as usize) else { continue };
            let actual = self.condition_with(blob, id.ordinal, losses, assumed);
            found.add(actual, record.data_length);
            if let Some(figures) = &mut verdict.figures {
                figures.worsen(self.condition(blob, id.ordinal, losses), actual, record.data_length);
            }
        }
        verdict.found = verdict.found.max(found);
    }

    /// Adds the findings of the surveys, and their figures if those are complete and agree with what else is known.
    async fn add_surveys(&self, verdict: &mut Verdict, evidence: &mut Evidence) -> PortResult<()> {
        let (now, revision) = futures::try_join!(self.catalog.time(), self.losses_revision())?;
        evidence.expire(now);
        verdict.found = evidence.current.iter().chain(&evidence.refresh).map(Survey::figures).fold(verdict.found, Figures::max);
        let Some(survey) = evidence.current.as_ref().filter(|survey| survey.is_finished()) else { return Ok(()) };
        let figures = survey.figures();
        // A survey that found nothing unreadable may have missed losses that were recorded after it began.
        let has_all_losses = figures.unreadable.chunks > 0 || (survey.losses_revision == revision && verdict.known_lost == 0);
        // One page of blobs did not suffice for this verdict. A survey without any finding does not explain why.
        let has_finding = verdict.has_losses || !figures.is_healthy();
        if has_all_losses && has_finding && verdict.found.worst() <= figures.worst() {
            verdict.figures = Some(figures);
            verdict.age = now.since(CatalogTime(survey.began));
        }
        Ok(())
    }

    async fn compute_verdict(&self) -> PortResult<Verdict> {
        // A report is removed once its blob is recorded as incomplete or lost. Reading the reports first therefore misses no
        // corrupt copy.
        let reported = self.reported_chunks().await?;
        let suspicions = self.suspicions.lock().clone();
        let (mut evidence, loss_page, rows) =
            futures::try_join!(self.evidence(), self.loss_page(FIRST, self.config.survey_page), self.lost_rows())?;
        let (losses, next_loss) = loss_page;
        let known_lost = losses.values().filter(|loss| !loss.is_settled()).count() as u64;
        let mut verdict = Verdict { known_lost, has_losses: !losses.is_empty(), ..Verdict::default() };

        // Classifying blobs requires all known losses, so skip the first page of blobs if the losses exceed one page.
        let mut sample = Vec::new();
        if next_loss.is_none() {
            sample = self.add_first_page(&mut verdict, &evidence, &losses).await?;
        }
        if verdict.figures.is_none() {
            self.add_surveys(&mut verdict, &mut evidence).await?;
        }
        if let Some(chunks) = &reported {
            self.add_reported(&mut verdict, chunks, &losses);
        }
        verdict.found = verdict.found.max(verdict.figures.unwrap_or_default());

        let opening: ZoneSet = ZoneIndex::ALL.into_iter().filter(|zone| self.zones.opening(*zone).is_some()).collect();
        if !opening.is_empty() {
            // B17: an opening zone proves no copy, but it may have them all.
            let certain = self.figures_of(&sample, &losses, opening);
            verdict.found = if self.is_starting_normally() { certain } else { certain.max(verdict.found.at_most_at_risk()) };
        }
        // An opening that has ended before this check has changed the faults.
        let have_faults_changed = self.faults().await? != evidence.faults;
        if have_faults_changed {
            verdict.found = Figures::default();
        }
        if have_faults_changed || !opening.is_empty() || reported.is_none() {
            verdict.figures = None;
        }
        rows.add_to(&mut verdict, &suspicions);
        Ok(verdict)
    }

    /// Adds what one page of blobs shows, and returns those blobs. If a survey would read no more, the figures are complete.
    async fn add_first_page(&self, verdict: &mut Verdict, evidence: &Evidence, losses: &Losses) -> PortResult<Vec<Arc<Blob>>> {
        let survey_start = evidence.first_position();
        // The incomplete blobs with the fewest copies come first, so their first page shows what an older survey has missed.
        let has_large_survey = evidence.is_large && evidence.current.is_some();
        let start = if has_large_survey { BlobCursor::Incomplete(None) } else { survey_start };
        let page = self.first_page(start, losses).await?;
        verdict.found = self.figures_of(&page.blobs, losses, ZoneSet::EMPTY);
        if start == survey_start && page.next.is_none() {
            verdict.figures = Some(verdict.found);
        }
        Ok(page.blobs)
    }

    /// Whether every referenced chunk has all its current copies, and no backup reads deleted blobs (B14, S5).
    pub async fn needs_no_retired_copy(&self) -> bool {
        let verdict = self.verdict().await;
        verdict.is_healthy() && verdict.figures == Some(Figures::default()) && !self.is_held()
    }

    /// Whether a retired copy of this stored chunk or shard may be deleted to free space (B14). Its chunk must be unreferenced,
    /// or enough current copies to survive one more loss must pass a read now.
    pub async fn is_safe_elsewhere(&self, id: cairn_types::ChunkId) -> PortResult<bool> {
        let incarnations = self.refresh_incarnations().await?;
        let chunk = crate::catalog_port::Layout::of_stored(id.ordinal).1;
        let blob = self.catalog.blob(id.blob).await?;
        let Some(blob) = blob.filter(|blob| blob.content.ordinals().contains(&chunk)) else { return Ok(true) };
        if blob.pending_deletion && !self.is_held() {
            return Ok(true);
        }
        if blob.content.margin(chunk, &incarnations).is_none_or(|margin| margin == 0) {
            return Ok(false);
        }
        let mut good = 0;
        for (ordinal, zone) in blob.content.layout.slots(chunk) {
            if good > blob.content.layout.needed() {
                break;
            }
            let Some(stored) = blob.chunk(ordinal) else { break };
            if let Some(replica) = stored.replica(zone, &incarnations) {
                let read = crate::data_path::copy::read_stored(&self.zones, zone, replica, &blob, ordinal, stored).await;
                good += usize::from(read.is_ok());
            }
        }
        Ok(good > blob.content.layout.needed())
    }
}
