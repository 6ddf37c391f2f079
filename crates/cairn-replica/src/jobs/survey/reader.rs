//! Reads and classifies the blobs of one pass of a survey (B8, B16).

use cairn_types::{BlobId, ZoneIndex};
use futures::future::try_join_all;

use crate::catalog_port::{Blob, BlobPage, IncompletePosition, Layout, PortResult, Replica};
use crate::redundancy::cursor::BlobCursor;
use crate::redundancy::evidence::{Evidence, Pass, PassId, Survey};
use crate::redundancy::faults::FaultSet;
use crate::redundancy::{CopyState, Losses};
use crate::replicator::Replicator;
use crate::volume_index::{Candidates, Coverage};

/// How many groups of blobs from the index by volume are read at once. The groups of a volume are scattered, so each takes a
/// query.
const GROUPS_AT_ONCE: usize = 4;

/// The blobs that a pass reads in ID order.
enum Scope {
    Nothing,
    Volumes(Candidates),
    Everything,
}

/// Which blobs a pass is reading.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    InIdOrder,
    Incomplete,
}

pub(super) struct PassReader {
    id: PassId,
    indexed: Coverage,
    scope: Scope,
    /// The faults that the pass accounts for.
    own: FaultSet,
    /// The outages of the layers above this pass. The pass treats the copies that they affect as present.
    above: FaultSet,
}

impl PassReader {
    pub async fn new(replicator: &Replicator, evidence: &Evidence, survey: &Survey, id: PassId) -> PortResult<Self> {
        let faults = &evidence.faults;
        let layers = |first: usize| survey.layers[first..].iter().flat_map(|layer| &layer.outages).copied().collect::<FaultSet>();
        let (own, above) = match id {
            _ if !evidence.has_faults() => (FaultSet::new(), FaultSet::new()),
            PassId::Base => (&faults.observed - &layers(0), layers(0)),
            PassId::Layer(index) => (survey.layers[index].outages.clone(), layers(index + 1)),
            PassId::Recent => (faults.observed.clone(), FaultSet::new()),
        };
        let needs_all = id == PassId::Recent || (id == PassId::Base && faults.recorded.is_rebuilding);
        let has_zone_fault = own.iter().any(|fault| fault.volume.is_none());
        let scope = if evidence.has_faults() && (needs_all || has_zone_fault) {
            Scope::Everything
        } else if own.is_empty() {
            Scope::Nothing
        } else {
            let of_zone = async |zone: ZoneIndex| {
                let volumes: Vec<u32> = own.iter().filter(|fault| fault.zone == zone).filter_map(|fault| fault.volume).collect();
                replicator.catalog.candidates(zone, faults.recorded.epoch.incarnations[zone.get()], &volumes).await
            };
            let all = try_join_all(ZoneIndex::ALL.map(of_zone)).await?;
            // A migration resets the index, which then no longer covers the survey's blobs. The pass must read them all instead.
            if all.iter().all(|candidates| candidates.covers(&survey.indexed)) {
                Scope::Volumes(Candidates::union(all, survey.indexed.clone()))
            } else {
                Scope::Everything
            }
        };
        Ok(Self { id, indexed: survey.indexed.clone(), scope, own, above })
    }

    /// Classifies one page, and returns the number of blobs that it read.
    pub async fn advance(&self, replicator: &Replicator, pass: &mut Pass, losses: &Losses) -> PortResult<usize> {
        let Some(from) = pass.next else { return Ok(0) };
        let stage = if matches!(from, BlobCursor::All(_)) { Stage::InIdOrder } else { Stage::Incomplete };
        let page = self.read(replicator, from, losses).await?;
        // A pass that has wrapped around ends where it began.
        let end = if pass.has_wrapped && stage == Stage::InIdOrder { pass.origin } else { None };
        for blob in &page.blobs {
            let is_past_end = end.is_some_and(|end| blob.id > end);
            if self.counts_now(replicator, blob, stage) && !is_past_end {
                self.classify(replicator, pass, blob, losses);
                pass.has_unusable_copy |= !self.check_copies(replicator, blob, losses).await;
            }
        }
        let has_reached_end = match page.next {
            Some(BlobCursor::All(Some(after))) => end.is_some_and(|end| after >= end),
            _ => false,
        };
        pass.next = if has_reached_end { None } else { page.next };
        if stage == Stage::InIdOrder && pass.next.is_none() {
            self.begin_next_stage(pass);
        }
        Ok(page.blobs.len())
    }

    /// Whether this pass classifies the blob in this stage.
    fn counts_now(&self, replicator: &Replicator, blob: &Blob, stage: Stage) -> bool {
        if matches!(self.scope, Scope::Volumes(_)) {
            // The scan in ID order counts the affected blobs, and the scan of the incomplete blobs counts the others. A blob that
            // loses its locator in a faulty volume meanwhile becomes incomplete, so the second scan finds it.
            let is_affected = blob.content.replicas().any(|(_, zone, copy)| replicator.is_affected(&self.own, zone, copy));
            let counting_stage = if is_affected { Stage::InIdOrder } else { Stage::Incomplete };
            if stage != counting_stage {
                return false;
            }
        }
        let is_indexed = self.indexed.contains(blob.id);
        if self.id == PassId::Recent { !is_indexed } else { is_indexed }
    }

    /// After the scan in ID order has ended, wraps around once if it began in the middle. Then reads the incomplete blobs.
    fn begin_next_stage(&self, pass: &mut Pass) {
        let has_blobs = self.id == PassId::Recent || (self.id == PassId::Base && !self.indexed.is_empty());
        if pass.origin.is_some() && !pass.has_wrapped {
            pass.has_wrapped = true;
            pass.next = Some(BlobCursor::All(None));
        } else if has_blobs && !matches!(self.scope, Scope::Everything) {
            pass.next = Some(BlobCursor::Incomplete(None));
        }
    }

    async fn read(&self, replicator: &Replicator, from: BlobCursor, losses: &Losses) -> PortResult<BlobPage<BlobCursor>> {
        let start = match from {
            BlobCursor::All(after) => match &self.scope {
                Scope::Nothing => None,
                Scope::Volumes(candidates) => return read_groups(replicator, candidates, after).await,
                Scope::Everything => self.skip_to_own_blobs(after),
            },
            BlobCursor::Incomplete(Some(position)) if self.id == PassId::Recent => {
                // The other passes read the indexed blobs.
                let span = self.indexed.next_span(Some(position.blob)).filter(|span| span.after < Some(position.blob));
                let blob = span.map_or(position.blob, |span| span.last);
                Some(BlobCursor::Incomplete(Some(IncompletePosition { blob, ..position })))
            }
            _ => Some(from),
        };
        let Some(start) = start else { return Ok(BlobPage { blobs: Vec::new(), next: None }) };
        replicator.scan_page(start, losses).await
    }

    /// Advances the position past the blobs of other passes. The recent pass reads only unindexed blobs, and every other pass
    /// only indexed ones. Returns `None` if such a pass has no indexed blob left.
    fn skip_to_own_blobs(&self, after: Option<BlobId>) -> Option<BlobCursor> {
        if self.id == PassId::Recent {
            return Some(BlobCursor::All(self.indexed.skip(after)));
        }
        let span = self.indexed.next_span(after)?;
        Some(BlobCursor::All(after.max(span.after)))
    }

    fn classify(&self, replicator: &Replicator, pass: &mut Pass, blob: &Blob, losses: &Losses) {
        // The state of a copy as if these faults did not exist. `None` if they do not affect it.
        let without =
            |faults: &FaultSet, zone, copy: &Replica| replicator.is_affected(faults, zone, copy).then_some(CopyState::Present);
        for (chunk, record) in (0..).zip(&blob.content.chunks) {
            let condition = replicator.condition_with(blob, chunk, losses, |zone, copy| without(&self.above, zone, copy));
            if matches!(self.id, PassId::Layer(_)) {
                let assumed = |zone, copy: &Replica| without(&self.above, zone, copy).or_else(|| without(&self.own, zone, copy));
                let below = replicator.condition_with(blob, chunk, losses, assumed);
                if below == condition {
                    continue;
                }
                pass.replaced.add(below, record.data_length);
            }
            pass.added.add(condition, record.data_length);
        }
    }

    /// Reports the blob's missing copies to repair, and returns whether all its copies are present. Ignores copies of known
    /// losses, copies of retired incarnations, and copies that the outages in `above` affect.
    async fn check_copies(&self, replicator: &Replicator, blob: &Blob, losses: &Losses) -> bool {
        let mut are_present = true;
        let mut missing = Vec::new();
        for (ordinal, zone, replica) in blob.content.replicas() {
            let is_lost = losses.contains_key(&blob.chunk_id(Layout::of_stored(ordinal).1));
            if is_lost || replicator.is_retired(zone, replica) || replicator.is_affected(&self.above, zone, replica) {
                continue;
            }
            let state = replicator.copy_state(zone, replica);
            are_present &= state == CopyState::Present;
            // Zones with volumes need no report, because the quarantine job empties the volumes that were declared lost.
            if state == CopyState::Missing && !replicator.has_volumes() {
                let report = blob.report(ordinal, zone, replica);
                if replicator.corruption.lock().would_queue(&report) {
                    missing.push(report);
                }
            }
        }
        if !missing.is_empty()
            && let Ok(fresh) = replicator.catalog.blob(blob.id).await
        {
            replicator.report_if_referenced(fresh.as_deref(), missing);
        }
        are_present
    }
}

/// Reads the next groups that the index names.
async fn read_groups(
    replicator: &Replicator,
    candidates: &Candidates,
    after: Option<BlobId>,
) -> PortResult<BlobPage<BlobCursor>> {
    let groups: Vec<_> = candidates.groups_after(after).take(GROUPS_AT_ONCE).collect();
    let reads: Vec<_> = groups.iter().map(|group| replicator.catalog.blobs_of_group(*group)).collect();
    let blobs = try_join_all(reads).await?.concat();
    // Another page can follow only if this one is full.
    Ok(BlobPage { blobs, next: groups.get(GROUPS_AT_ONCE - 1).map(|group| BlobCursor::after(group.last)) })
}
