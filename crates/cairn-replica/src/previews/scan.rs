//! Reads the pages of one preview, and keeps its position in the catalog.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_catalog::notes::{Note, PREVIEW};
use cairn_catalog::state::tables::{blob_key, read_blob_key};
use cairn_types::{BlobId, ZoneIndex};

use super::plan::{BlobSource, PreviewPlan, Question};
use crate::catalog_port::{Blob, BlobPage, PortResult, Replica, ZoneSet};
use crate::checkpoint::Checkpoint;
use crate::redundancy::cursor::BlobCursor;
use crate::redundancy::faults::{Epoch, FaultSet};
use crate::redundancy::{Condition, CopyState, Losses};
use crate::replicator::Replicator;
use crate::volume_index::Candidates;

/// The entries in one query or commit.
const ENTRIES_PAGE: usize = 1_000;
const SAVE_INTERVAL: Duration = Duration::from_secs(2);
/// A result is valid for this multiple of the time that it took, within the limits below.
const VALIDITY_FACTOR: u32 = 30;
const VALIDITY_MIN: Duration = Duration::from_secs(2);
/// The limit for figures. It is short, because nothing checks them again.
const FIGURES_VALIDITY_MAX: Duration = Duration::from_mins(10);
/// The limit for the lost blobs, and for the position of an unfinished scan.
const VALIDITY_MAX: Duration = Duration::from_hours(24);

/// What this gateway knows of the zones.
pub(super) struct View {
    pub epoch: Epoch,
    pub faults: FaultSet,
}

impl Question {
    pub(super) fn note(&self) -> Note<Option<PreviewPlan>> {
        match self {
            Self::Lost => PREVIEW.json().of("losses"),
            Self::Without { zone, .. } => PREVIEW.json().of(zone),
        }
    }

    /// The zones whose faults can change the result.
    fn zones(&self) -> ZoneSet {
        let is_wholly_excluded = |zone: ZoneIndex| *self == Self::Without { zone, volumes: None };
        ZoneIndex::ALL.into_iter().filter(|zone| !is_wholly_excluded(*zone)).collect()
    }

    /// Those of the verdict's faults that can change the result.
    pub(super) async fn view(&self, replicator: &Replicator) -> PortResult<View> {
        let mut faults = replicator.uncleared_faults().await?;
        if *self == Self::Lost {
            // An outage makes no chunk lost.
            faults.observed.retain(|fault| !fault.is_outage());
        }
        let unusable = faults.unusable(self.zones(), replicator.incarnations());
        Ok(View { epoch: faults.recorded.epoch, faults: unusable })
    }
}

pub(super) struct PreviewScan {
    pub plan: PreviewPlan,
    /// The blobs that had lost chunks.
    pub found: BTreeSet<BlobId>,
    unsaved: Vec<BlobId>,
    pub checkpoint: Checkpoint<Option<PreviewPlan>>,
    /// Read from the catalog with the first page of each source, and reused for its other pages.
    lookup: Option<Arc<Lookup>>,
}

struct Lookup {
    losses: Losses,
    candidates: Candidates,
}

impl PreviewScan {
    pub fn new(plan: PreviewPlan) -> Self {
        let checkpoint = Checkpoint::new(plan.question.note(), SAVE_INTERVAL);
        Self { plan, found: BTreeSet::new(), unsaved: Vec::new(), checkpoint, lookup: None }
    }

    /// Continues a saved scan. The note's entries are the findings. They are read after the plan, so they include every finding
    /// up to the plan's position.
    pub async fn resume(replicator: &Replicator, plan: PreviewPlan) -> PortResult<Self> {
        let mut scan = Self::new(plan);
        let mut next = Some(Bytes::new());
        while let Some(from) = next {
            let entries = scan.plan.question.note().entries(replicator.catalog.notes(), &[], &from, ENTRIES_PAGE as u32).await?;
            scan.found.extend(entries.page.entries.iter().filter_map(|(key, _)| read_blob_key(key).ok()));
            next = entries.next;
        }
        Ok(scan)
    }

    /// Saves the findings, and then the position.
    pub async fn save(&mut self, replicator: &Replicator) -> PortResult<()> {
        let notes = replicator.catalog.notes();
        let question = self.plan.question.clone();
        self.checkpoint.restart_interval();
        for some in self.unsaved.chunks(ENTRIES_PAGE) {
            let entries = some.iter().map(|id| (blob_key(*id), Some(Bytes::new()))).collect();
            question.note().update_entries(notes, Some(entries), |stored| Some(stored.flatten())).await?;
        }
        self.unsaved.clear();
        let expires = self.plan.expires.min(replicator.catalog.time().await?.after(VALIDITY_MAX).0);
        let plan = PreviewPlan { expires, ..self.plan.clone() };
        self.checkpoint.update(notes, |_| Some(Some(plan.clone()))).await?;
        Ok(())
    }

    /// Deletes the saved position and findings.
    pub async fn delete(self, replicator: &Replicator) -> PortResult<()> {
        let notes = replicator.catalog.notes();
        if self.plan.question.note().update(notes, |stored| stored.map(|_| None)).await? {
            for some in Vec::from_iter(self.found).chunks(ENTRIES_PAGE) {
                let entries = some.iter().map(|id| (blob_key(*id), None)).collect();
                self.plan.question.note().update_entries(notes, Some(entries), |_| Some(None)).await?;
            }
        }
        Ok(())
    }

    /// Classifies one page, and returns its length. It changes the plan only after its last query, so it can be cancelled. See
    /// [`PreviewPlan::advance`] for `is_long`.
    pub async fn step(&mut self, replicator: &Replicator, is_long: bool) -> PortResult<u64> {
        let Some(source) = self.plan.sources.get(self.plan.stage) else { return Ok(0) };
        let lookup = if let Some(lookup) = &self.lookup {
            Arc::clone(lookup)
        } else {
            let mut candidates = Candidates::default();
            if let BlobSource::Volumes(zone, volumes) = source {
                let volumes: Vec<u32> = volumes.iter().copied().collect();
                candidates = replicator.catalog.candidates(*zone, self.plan.epoch.incarnations[zone.get()], &volumes).await?;
            }
            Arc::new(Lookup { losses: replicator.losses().await?, candidates })
        };
        let BlobPage { blobs, next } = self.page(replicator, source, &lookup).await?;
        let (View { epoch, faults }, now) = futures::try_join!(self.plan.question.view(replicator), replicator.catalog.time())?;
        if epoch != self.plan.epoch {
            // The findings are void. Mark the plan as finished and expired, so that the next call starts a new scan.
            self.plan.stage = self.plan.sources.len();
            self.plan.expires = 0;
            return Ok(0);
        }
        for blob in &blobs {
            self.classify(replicator, blob, &lookup.losses);
        }
        self.lookup = if next.is_some() { Some(lookup) } else { None };
        self.plan.blobs += blobs.len() as u64;
        self.plan.advance(next, &faults, is_long);
        if self.plan.is_finished() {
            let limit = if self.plan.question == Question::Lost { VALIDITY_MAX } else { FIGURES_VALIDITY_MAX };
            let took = now.since(cairn_types::CatalogTime(self.plan.began));
            self.plan.expires = now.after((took * VALIDITY_FACTOR).clamp(VALIDITY_MIN, limit)).0;
        }
        Ok(blobs.len() as u64)
    }

    async fn page(&self, replicator: &Replicator, source: &BlobSource, lookup: &Lookup) -> PortResult<BlobPage<BlobCursor>> {
        let (after, in_index) = match self.plan.cursor {
            Some(BlobCursor::All(after)) => (after, None),
            Some(BlobCursor::Incomplete(from)) => (None, from),
            Some(BlobCursor::Lost(_)) | None => (None, None),
        };
        match source {
            BlobSource::All | BlobSource::Volumes(..) => replicator.all_blobs_page(lookup.candidates.skip(after)).await,
            BlobSource::Incomplete => replicator.incomplete_blobs_page(self.plan.question.zones(), in_index).await,
            BlobSource::KnownLosses => replicator.lost_blobs_page(&lookup.losses, after).await,
        }
    }

    fn classify(&mut self, replicator: &Replicator, blob: &Blob, losses: &Losses) {
        let PreviewPlan { question, epoch, sources, stage, figures, pass, .. } = &mut self.plan;
        let Question::Without { zone, volumes } = &*question else {
            let has_loss = blob.content.ordinals().any(|chunk| replicator.condition(blob, chunk, losses) == Condition::Lost);
            if has_loss && self.found.insert(blob.id) {
                self.unsaved.push(blob.id);
            }
            return;
        };
        let is_current = |copy_zone: ZoneIndex, copy: &Replica| copy.incarnation == epoch.incarnations[copy_zone.get()];
        let has_blob = |source: &BlobSource| match source {
            BlobSource::All | BlobSource::KnownLosses => true,
            BlobSource::Incomplete => blob.content.missing(&epoch.incarnations).intersects(question.zones()),
            BlobSource::Volumes(source_zone, source_volumes) => blob
                .content
                .replicas()
                .filter(|(_, copy_zone, copy)| copy_zone == source_zone && is_current(*copy_zone, copy))
                .filter_map(|(_, _, copy)| replicator.catalog.volume_of(copy))
                .any(|volume| source_volumes.contains(&volume)),
        };
        // Skip a blob that an earlier source has counted. The check is needed only once a chunk has counted as unreadable.
        let is_counted = figures.unreadable.chunks > 0 && sources[..*stage].iter().any(has_blob);
        if is_counted || !has_blob(&sources[*stage]) {
            return;
        }
        let is_excluded = |copy_zone: ZoneIndex, copy: &Replica| {
            if copy_zone != *zone || !is_current(copy_zone, copy) {
                return false;
            }
            // Without a list of volumes, the whole zone is excluded.
            let Some(volumes) = volumes else { return true };
            replicator.catalog.volume_of(copy).is_some_and(|volume| volumes.contains(&volume))
        };
        let has_excluded_copy =
            |(ordinal, copy_zone)| blob.content.replica(ordinal, copy_zone).is_some_and(|copy| is_excluded(copy_zone, copy));
        for (chunk, record) in (0..).zip(&blob.content.chunks) {
            if !blob.content.layout.slots(chunk).into_iter().any(has_excluded_copy) {
                continue;
            }
            let assumed = |copy_zone, copy: &Replica| is_excluded(copy_zone, copy).then_some(CopyState::Missing);
            let condition = replicator.condition_with(blob, chunk, losses, assumed);
            // Later passes count only the unreadable chunks again.
            if *pass == 1 || condition >= Condition::Unavailable {
                figures.add(condition, record.data_length);
            }
        }
    }
}
