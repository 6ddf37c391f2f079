//! Reads the pages of one preview, and keeps its position in the catalog.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_catalog::notes::{Note, PREVIEW};
use cairn_catalog::state::tables::{blob_key, read_blob_key};
use cairn_types::{BlobId, ChunkId, ZoneIndex};
use tokio::time::Instant;

use super::plan::{Cursor, Epoch, Fault, Plan, Question, Source};
use crate::catalog_port::{Blob, IncompletePosition, PortResult, Replica, ZoneSet};
use crate::redundancy::{Condition, CopyState, Losses, Position};
use crate::replicator::Replicator;
use crate::volume_index::Candidates;

/// The entries in one query or commit.
const ENTRIES_PAGE: usize = 1_000;
/// A result is valid for this multiple of the time that it took, within the limits below.
const VALIDITY_FACTOR: u32 = 30;
const VALIDITY_MIN: Duration = Duration::from_secs(2);
/// For the figures, which nothing checks again.
const FIGURES_VALIDITY_MAX: Duration = Duration::from_mins(10);
/// For the lost blobs, and for the position of an unfinished scan.
const VALIDITY_MAX: Duration = Duration::from_hours(24);

/// What this gateway knows of the zones.
pub(super) struct View {
    pub epoch: Epoch,
    pub faults: BTreeSet<Fault>,
}

impl Question {
    pub(super) fn note(&self) -> Note<Option<Plan>> {
        match self {
            Self::Lost => PREVIEW.json().of("losses"),
            Self::Without { zone, .. } => PREVIEW.json().of(zone),
        }
    }

    /// The zones whose faults can change the result.
    fn zones(&self) -> ZoneSet {
        ZoneIndex::ALL.into_iter().filter(|zone| *self != Self::Without { zone: *zone, volumes: None }).collect()
    }

    /// An outage makes no chunk lost, so it is no fault for [`Question::Lost`].
    pub(super) async fn view(&self, replicator: &Replicator) -> PortResult<View> {
        let counts_outages = *self != Self::Lost;
        let is_unsurveyed = !replicator.has_volumes() && matches!(replicator.first_position().await?, Position::All(_));
        let view = replicator.catalog.call(replicator.catalog.catalog.zones()).await?;
        replicator.learn_incarnations(view.incarnations());
        let mut faults = BTreeSet::new();
        for zone in self.zones().iter() {
            let record = &view.zones[zone.get()];
            let volumes = replicator.zones.volume_faults(zone);
            let signature = replicator.zones.fault_signature(zone);
            // An unreachable cluster stays open, and cannot name its volumes.
            let is_unreachable = replicator.has_volumes() && volumes.is_none() && signature.is_some();
            let is_offline = is_unreachable || replicator.zones.incarnation(zone) != Some(record.incarnation);
            let signature = signature.filter(|_| is_unsurveyed);
            if record.rebuild.is_some() || signature.is_some() || (is_offline && counts_outages) {
                faults.insert(Fault { zone, volume: None, signature });
            }
            for (volume, state) in volumes.into_iter().flatten() {
                if state == CopyState::Missing || (state == CopyState::Unavailable && counts_outages) {
                    faults.insert(Fault { zone, volume: Some(volume), signature: None });
                }
            }
        }
        Ok(View { epoch: Epoch { generation: view.generation, incarnations: view.incarnations() }, faults })
    }
}

pub(super) struct Scan {
    pub plan: Plan,
    /// The blobs that had lost chunks.
    pub found: BTreeSet<BlobId>,
    unsaved: Vec<BlobId>,
    pub saved: Instant,
    /// It is read when a source begins.
    lookup: Option<Arc<Lookup>>,
}

struct Lookup {
    losses: Losses,
    candidates: Candidates,
}

impl Scan {
    pub fn new(plan: Plan) -> Self {
        Self { plan, found: BTreeSet::new(), unsaved: Vec::new(), saved: Instant::now(), lookup: None }
    }

    /// Continues a saved scan. The entries are read after its position, so they cover it.
    pub async fn resume(replicator: &Replicator, plan: Plan) -> PortResult<Self> {
        let mut scan = Self::new(plan);
        let mut next = Some(Bytes::new());
        while let Some(from) = next {
            let entries = scan.plan.question.note().entries(replicator.catalog.notes(), &[], &from, ENTRIES_PAGE as u32).await?;
            scan.found.extend(entries.page.entries.iter().filter_map(|(key, _)| read_blob_key(key).ok()));
            next = entries.next;
        }
        Ok(scan)
    }

    /// Saves the findings, and then the position. Store formats without note entries keep both in memory.
    pub async fn save(&mut self, replicator: &Replicator) -> PortResult<()> {
        let notes = replicator.catalog.notes();
        let question = self.plan.question.clone();
        self.saved = Instant::now();
        if !question.note().entries(notes, &[], &[], 0).await?.is_supported {
            return Ok(());
        }
        for some in self.unsaved.chunks(ENTRIES_PAGE) {
            let entries = some.iter().map(|id| (blob_key(*id), Some(Bytes::new()))).collect();
            question.note().update_entries(notes, Some(entries), |stored| Some(stored.flatten())).await?;
        }
        self.unsaved.clear();
        let expires = self.plan.expires.min(replicator.catalog.time().await?.after(VALIDITY_MAX).0);
        question.note().update(notes, |_| Some(Some(Plan { expires, ..self.plan.clone() }))).await?;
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

    /// Classifies one page, and returns its length. It changes the plan only after its last query, so it can be cancelled.
    pub async fn step(&mut self, replicator: &Replicator, is_long: bool) -> PortResult<u64> {
        let Some(source) = self.plan.sources.get(self.plan.stage) else { return Ok(0) };
        let lookup = if let Some(lookup) = &self.lookup {
            Arc::clone(lookup)
        } else {
            let mut candidates = Candidates::default();
            if let Source::Volumes(zone, volumes) = source {
                let volumes: Vec<u32> = volumes.iter().copied().collect();
                candidates = replicator.catalog.candidates(*zone, self.plan.epoch.incarnations[zone.get()], &volumes).await?;
            }
            Arc::new(Lookup { losses: replicator.losses().await?, candidates })
        };
        let (blobs, next) = self.page(replicator, source, &lookup).await?;
        let (View { epoch, faults }, now) = futures::try_join!(self.plan.question.view(replicator), replicator.catalog.time())?;
        if epoch != self.plan.epoch {
            // A repeated command starts a new scan.
            self.plan.stage = self.plan.sources.len();
            self.plan.expires = 0;
            return Ok(0);
        }
        for blob in &blobs {
            self.classify(replicator, blob, &lookup.losses);
        }
        self.lookup = next.map(|_| lookup);
        self.plan.blobs += blobs.len() as u64;
        self.plan.advance(next, &faults, is_long);
        if self.plan.is_finished() {
            let limit = if self.plan.question == Question::Lost { VALIDITY_MAX } else { FIGURES_VALIDITY_MAX };
            let took = now.since(cairn_types::CatalogTime(self.plan.began));
            self.plan.expires = now.after((took * VALIDITY_FACTOR).clamp(VALIDITY_MIN, limit)).0;
        }
        Ok(blobs.len() as u64)
    }

    async fn page(
        &self,
        replicator: &Replicator,
        source: &Source,
        lookup: &Lookup,
    ) -> PortResult<(Vec<Arc<Blob>>, Option<Cursor>)> {
        let limit = replicator.config.survey_page;
        let after = self.plan.cursor.map(|cursor| cursor.blob);
        let behind = |blob| Cursor { blob, missing: 0 };
        match source {
            Source::All | Source::Volumes(..) => {
                let page = replicator.catalog.blobs(lookup.candidates.skip(after), limit).await?;
                Ok((page.blobs, page.next.map(behind)))
            }
            Source::Incomplete => {
                let position =
                    |Cursor { blob, missing }| Some(IncompletePosition { missing: ZoneSet::from_bits(missing)?, blob });
                let page =
                    replicator.catalog.incomplete(self.plan.question.zones(), self.plan.cursor.and_then(position), limit).await?;
                Ok((page.blobs, page.next.map(|next| Cursor { blob: next.blob, missing: next.missing.bits() })))
            }
            Source::KnownLosses => {
                let from = after.map_or(Bound::Unbounded, |blob| Bound::Excluded(ChunkId { blob, ordinal: u32::MAX }));
                let mut ids: Vec<BlobId> =
                    lookup.losses.range((from, Bound::Unbounded)).take(limit).map(|(id, _)| id.blob).collect();
                let next = ids.get(limit - 1).copied().map(behind);
                ids.dedup();
                let blobs = replicator.catalog.blobs_by_id(ids).await?.into_iter().flatten();
                Ok((blobs.filter(|blob| !blob.pending_deletion).collect(), next))
            }
        }
    }

    fn classify(&mut self, replicator: &Replicator, blob: &Blob, losses: &Losses) {
        let Plan { question, epoch, sources, stage, figures, pass, .. } = &mut self.plan;
        let Question::Without { zone, volumes } = &*question else {
            let has_loss = blob.content.ordinals().any(|chunk| replicator.condition(blob, chunk, losses) == Condition::Lost);
            self.unsaved.extend((has_loss && self.found.insert(blob.id)).then_some(blob.id));
            return;
        };
        let is_current = |own: ZoneIndex, replica: &Replica| replica.incarnation == epoch.incarnations[own.get()];
        let has_blob = |source: &Source| match source {
            Source::All | Source::KnownLosses => true,
            Source::Incomplete => blob.content.missing(&epoch.incarnations).bits() & question.zones().bits() != 0,
            Source::Volumes(zone, volumes) => blob.content.replicas().any(|(_, own, copy)| {
                own == *zone
                    && is_current(own, copy)
                    && replicator.catalog.volume_of(copy).is_some_and(|id| volumes.contains(&id))
            }),
        };
        // Until a chunk is unreadable, none can count twice.
        let is_counted = figures.unreadable.chunks > 0 && sources[..*stage].iter().any(has_blob);
        if is_counted || !has_blob(&sources[*stage]) {
            return;
        }
        let is_excluded = |own: ZoneIndex, replica: &Replica| {
            let is_in =
                |volumes: &Vec<u32>| replicator.catalog.volume_of(replica).is_some_and(|volume| volumes.contains(&volume));
            own == *zone && is_current(own, replica) && volumes.as_ref().is_none_or(is_in)
        };
        for (chunk, record) in (0..).zip(&blob.content.chunks) {
            let is_hit = |(ordinal, own)| blob.content.replica(ordinal, own).is_some_and(|copy| is_excluded(own, copy));
            if blob.content.layout.slots(chunk).into_iter().any(is_hit) {
                let assumed = |own, replica: &Replica| is_excluded(own, replica).then_some(CopyState::Missing);
                let condition = replicator.condition_with(blob, chunk, losses, assumed);
                if *pass == 1 || condition >= Condition::Unavailable {
                    figures.add(condition, record.data_length);
                }
            }
        }
    }
}
