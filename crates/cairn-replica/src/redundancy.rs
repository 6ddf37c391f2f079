//! The verdict on health: how much data is unreadable, at risk or degraded (B16, ADR 50).
//!
//! It also covers the catalog's rows and the shares of the master keys. It reads blob records and no chunks.
//! [`crate::jobs::survey`] computes it where one page of blobs does not suffice.

mod figures;
mod lost_rows;
mod metadata;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cairn_catalog::notes::{Note, SURVEY};
use cairn_mutation::{Rule, holds};
use cairn_types::{BlobId, CatalogTime, Incarnation, ZoneIndex};
pub use cairn_zone::CopyState;
use serde::{Deserialize, Serialize};

pub use self::figures::{Amount, Condition, Figures};
pub use self::lost_rows::{LostBody, LostRows};
pub use self::metadata::{MetadataCopies, ZoneMetadata};
use crate::catalog_port::{Blob, IncompletePosition, PortResult, Replica, ZoneSet};
use crate::jobs::corrupt_copies::{self, CorruptChunks};
use crate::losses::FIRST;
pub use crate::losses::{KnownLoss, Losses};
use crate::replicator::Replicator;

pub(crate) const SURVEY_NOTE: Note<Survey> = SURVEY.json();

/// The health of the data in one catalog database.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Verdict {
    /// `None` while they are unknown: an opening, a survey or a check of the rows has not finished since the last fault.
    pub figures: Option<Figures>,
    /// The time since their computation began.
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
        self.figures.map_or(self.known_lost, |figures| figures.unreadable.chunks)
    }
}

/// What can make a copy unusable without a change to its blob's record.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Faults {
    generation: u64,
    zones: Vec<ZoneFaults>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct ZoneFaults {
    incarnation: Incarnation,
    /// The zone is offline, or its rebuild cursor exists.
    is_absent: bool,
    /// See [`cairn_zone::Zone::fault_signature`].
    signature: Option<u64>,
}

/// A finished scan of the blobs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Survey {
    /// The faults during the whole scan.
    pub faults: Faults,
    pub figures: Figures,
    /// The number of blobs that it read.
    pub blobs: u64,
    /// Whether every chunk that is not healthy is a known loss, or is in the index of incomplete blobs.
    pub is_indexed: bool,
    /// The revision of the known losses when it began.
    pub losses_revision: u64,
    /// In catalog time.
    pub began: u64,
}

/// Where a scan continues.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Position {
    /// It reads all blobs, after this one.
    All(Option<BlobId>),
    /// It reads the index of incomplete blobs from here, and then the blobs with known losses.
    Incomplete(Option<IncompletePosition>),
    /// It reads the blobs with known losses from here.
    Lost(BlobId),
}

impl Position {
    /// The start of a scan that finds every chunk that is not healthy.
    pub(crate) fn first(faults: &Faults, last: Option<&Survey>) -> Self {
        let is_cleared = last.is_some_and(|last| last.is_indexed && last.faults == *faults);
        let has_fault = |zone: &ZoneFaults| zone.is_absent || (zone.signature.is_some() && !is_cleared);
        if faults.zones.iter().any(has_fault) && holds(Rule::B16) { Self::All(None) } else { Self::Incomplete(None) }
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
    fn condition_with(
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

    pub(crate) fn add_blob(&self, figures: &mut Figures, blob: &Blob, losses: &Losses) {
        for (chunk, record) in (0..).zip(&blob.content.chunks) {
            figures.add(self.condition(blob, chunk, losses), record.data_length);
        }
    }

    pub(crate) async fn faults(&self) -> PortResult<Faults> {
        let view = self.catalog.call(self.catalog.catalog.zones()).await?;
        self.learn_incarnations(view.incarnations());
        let zones = ZoneIndex::ALL.into_iter().zip(&view.zones).map(|(zone, record)| ZoneFaults {
            incarnation: record.incarnation,
            is_absent: record.rebuild.is_some() || self.zones.incarnation(zone) != Some(record.incarnation),
            signature: self.zones.fault_signature(zone),
        });
        Ok(Faults { generation: view.generation, zones: zones.collect() })
    }

    /// The revision of the note, and its survey.
    pub(crate) async fn last_survey(&self) -> PortResult<(u64, Option<Survey>)> {
        Ok(SURVEY_NOTE.load(self.catalog.notes()).await?)
    }

    /// One page of a scan, and the position of the next.
    pub(crate) async fn scan_page(&self, from: Position, losses: &Losses) -> PortResult<(Vec<Arc<Blob>>, Option<Position>)> {
        let (limit, incarnations) = (self.config.survey_page, self.incarnations());
        match from {
            Position::All(after) => {
                let page = self.catalog.blobs(after, limit).await?;
                Ok((page.blobs, page.next.map(|next| Position::All(Some(next)))))
            }
            Position::Incomplete(from) => {
                let page = self.catalog.incomplete(ZoneSet::ALL, from, limit).await?;
                let lost = losses.keys().next().map(|first| Position::Lost(first.blob));
                Ok((page.blobs, page.next.map(|next| Position::Incomplete(Some(next))).or(lost)))
            }
            Position::Lost(blob) => {
                let mut ids: Vec<BlobId> = Vec::new();
                let mut rest = losses.range(cairn_types::ChunkId { blob, ordinal: 0 }..).map(|(id, _)| id.blob);
                let next = rest.find(|id| {
                    let is_new = ids.last() != Some(id);
                    let is_full = is_new && ids.len() == limit;
                    ids.extend((is_new && !is_full).then_some(*id));
                    is_full
                });
                let blobs = self.catalog.blobs_by_id(ids).await?.into_iter().flatten();
                let unindexed = blobs.filter(|blob| !blob.pending_deletion && blob.content.missing(&incarnations).is_empty());
                Ok((unindexed.collect(), next.map(Position::Lost)))
            }
        }
    }

    /// The figures, if the scan from `first` has only one page.
    pub(crate) async fn figures_at_once(&self, first: Position, losses: &Losses) -> PortResult<Option<Figures>> {
        let (mut blobs, mut next) = self.scan_page(first, losses).await?;
        if let Some(lost @ Position::Lost(_)) = next {
            let more;
            (more, next) = self.scan_page(lost, losses).await?;
            blobs.extend(more);
        }
        let mut figures = Figures::default();
        for blob in &blobs {
            self.add_blob(&mut figures, blob, losses);
        }
        Ok(next.is_none().then_some(figures))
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

    /// The reported copies that their zones take for intact. `None` if they are too many to classify now.
    async fn reported_chunks(&self) -> PortResult<Option<CorruptChunks>> {
        // A report leaves memory only after the catalog has it.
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
        for (id, (blob, reports)) in chunks.iter().filter(|(id, _)| !losses.contains_key(id)) {
            verdict.reports += reports.len() as u64;
            let assumed = |zone: ZoneIndex, replica: &Replica| {
                let is_reported = reports.iter().any(|report| report.zone == zone && report.locator == replica.locator);
                is_reported.then_some(CopyState::Unverified)
            };
            if let (Some(figures), Some(record)) = (&mut verdict.figures, blob.content.chunks.get(id.ordinal as usize)) {
                let actual = self.condition_with(blob, id.ordinal, losses, assumed);
                figures.worsen(self.condition(blob, id.ordinal, losses), actual, record.data_length);
            }
        }
    }

    async fn compute_verdict(&self) -> PortResult<Verdict> {
        let page = self.config.survey_page;
        // A report ends when its blob is incomplete or lost, so the reports are read before both.
        let reported = self.reported_chunks().await?;
        let suspicions = self.suspicions.lock().clone();
        let (faults, (_, last), (losses, more), rows) =
            futures::try_join!(self.faults(), self.last_survey(), self.loss_page(FIRST, page), self.lost_rows())?;
        let known_lost = losses.values().filter(|loss| !loss.is_settled()).count() as u64;
        let first = Position::first(&faults, last.as_ref());
        let last = last.filter(|last| last.faults == faults && last.blobs > page as u64);
        let is_large = more.is_some() || (last.is_some() && matches!(first, Position::All(_)));
        let mut verdict = Verdict { known_lost, has_losses: !losses.is_empty(), ..Verdict::default() };
        if !is_large {
            verdict.figures = self.figures_at_once(first, &losses).await?;
        }
        // A survey without a finding does not explain why one page no longer suffices, and an older one misses the newest losses.
        let revision = if last.is_some() { self.losses_revision().await? } else { 0 };
        let explains = |last: &Survey| match last.figures {
            figures if figures.is_healthy() => !losses.is_empty() && last.losses_revision == revision && known_lost == 0,
            figures => figures.unreadable.chunks > 0 || (last.losses_revision == revision && known_lost == 0),
        };
        if let Some(last) = last.filter(|last| verdict.figures.is_none() && explains(last)) {
            (verdict.figures, verdict.age) = (Some(last.figures), self.catalog.time().await?.since(CatalogTime(last.began)));
        }
        // An opening that has ended before this check has changed the faults.
        if self.zones.is_any_opening() || self.faults().await? != faults {
            verdict.figures = None;
        }
        match reported {
            Some(chunks) => self.add_reported(&mut verdict, &chunks, &losses),
            None => verdict.figures = None,
        }
        rows.add_to(&mut verdict, &suspicions);
        Ok(verdict)
    }

    /// The figures of the chunks that have a copy in these volumes of a zone, as if those copies were missing. `None` selects the
    /// whole zone.
    pub async fn figures_without(&self, zone: ZoneIndex, volumes: Option<&[u32]>) -> PortResult<Figures> {
        let (incarnation, losses) = (self.refresh_incarnations().await?[zone.get()], self.losses().await?);
        let is_excluded = |own: ZoneIndex, replica: &Replica| {
            let is_in = |volumes: &[u32]| self.catalog.volume_of(replica).is_some_and(|volume| volumes.contains(&volume));
            own == zone && replica.incarnation == incarnation && volumes.is_none_or(is_in)
        };
        let candidates = match volumes {
            Some(volumes) => self.catalog.candidates(zone, incarnation, volumes).await?,
            None => crate::volume_index::Candidates::default(),
        };
        let (mut figures, mut after) = (Figures::default(), None);
        loop {
            let page = self.catalog.blobs(candidates.skip(after), self.config.survey_page).await?;
            for blob in &page.blobs {
                for (chunk, record) in (0..).zip(&blob.content.chunks) {
                    let is_hit = |(ordinal, own)| blob.content.replica(ordinal, own).is_some_and(|copy| is_excluded(own, copy));
                    if blob.content.layout.slots(chunk).into_iter().any(is_hit) {
                        let assumed = |own, replica: &Replica| is_excluded(own, replica).then_some(CopyState::Missing);
                        figures.add(self.condition_with(blob, chunk, &losses, assumed), record.data_length);
                    }
                }
            }
            after = page.next;
            if after.is_none() {
                return Ok(figures);
            }
        }
    }

    /// Accepts every chunk that is lost now, and returns their amount. A dry run only counts them.
    pub async fn accept_losses(&self, is_dry_run: bool) -> PortResult<Amount> {
        let (faults, (_, last), losses) = futures::try_join!(self.faults(), self.last_survey(), self.losses())?;
        let (mut next, mut accepted) = (Some(Position::first(&faults, last.as_ref())), Figures::default());
        while let Some(from) = next {
            let (blobs, mut changes);
            ((blobs, next), changes) = (self.scan_page(from, &losses).await?, Vec::new());
            for blob in blobs {
                for (chunk, record) in (0..).zip(&blob.content.chunks) {
                    if self.condition(&blob, chunk, &losses) == Condition::Lost {
                        accepted.add(Condition::Accepted, record.data_length);
                        changes.extend((!is_dry_run).then_some((blob.chunk_id(chunk), Some(KnownLoss::Accepted))));
                    }
                }
            }
            self.change_losses(changes).await?;
        }
        Ok(accepted.accepted)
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
            let Some(stored) = blob.chunk(ordinal).filter(|_| good <= blob.content.layout.needed()) else { break };
            if let Some(replica) = stored.replica(zone, &incarnations) {
                let read = crate::data_path::copy::read_stored(&self.zones, zone, replica, &blob, ordinal, stored).await;
                good += usize::from(read.is_ok());
            }
        }
        Ok(good > blob.content.layout.needed())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_note_is_stable() {
        let text = concat!(
            r#"{"faults":{"generation":1,"zones":[{"incarnation":2,"is_absent":true,"signature":3}]},"#,
            r#""figures":{"unreadable":{"chunks":1,"bytes":2},"at_risk":{"chunks":1,"bytes":2},"degraded":{"chunks":1,"#,
            r#""bytes":2},"accepted":{"chunks":1,"bytes":2}},"blobs":4,"is_indexed":true,"losses_revision":5,"began":6}"#
        );
        cairn_testkit::notes::assert_stable(|| SURVEY_NOTE, "survey-1", text).await;
    }
}
