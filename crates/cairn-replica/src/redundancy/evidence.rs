//! The stored surveys, and which of their results survive a change of the faults (B16, ADR 95).
//!
//! A survey consists of passes. Each has its own position and figures, so a change repeats only the passes that depend on it.
//!
//! The passes over the indexed blobs form a stack. The *base* pass at the bottom ignores all outages, and each *layer* above it
//! adds the effect of some outages. The *recent* pass reads the blobs that the index by volume did not cover.

use std::time::Duration;

use cairn_catalog::notes::{Note, SURVEY};
use cairn_mutation::{Rule, holds};
use cairn_types::{BlobId, CatalogTime};
use serde::{Deserialize, Serialize};

use super::Figures;
use super::cursor::BlobCursor;
use super::faults::{Fault, FaultSet, Faults, Unreported};
use crate::catalog_port::PortResult;
use crate::replicator::Replicator;
use crate::volume_index::Coverage;

pub(crate) const NOTE: Note<Evidence> = SURVEY.json();

/// Finished passes that took less than this are repeated after any change, which keeps the figures recent.
const WORTH_KEEPING_MS: u64 = 10_000;
/// Figures expire this long after the job should have refreshed them.
const OVERDUE_MAX: Duration = Duration::from_secs(60);
/// A starting gateway distrusts a note of this age. Gateways of an older release may have run meanwhile.
const UNATTENDED_MAX: Duration = Duration::from_secs(3_600);

/// One scan of some blobs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Pass {
    /// `None` once it has finished.
    pub next: Option<BlobCursor>,
    /// A restarted pass continues after this blob and wraps around, so that it reaches every blob under constant change.
    pub origin: Option<BlobId>,
    pub has_wrapped: bool,
    /// The figures of the chunks that this pass has counted.
    pub added: Figures,
    /// What the passes below this one count for the chunks in `added`.
    pub replaced: Figures,
    /// Whether a record references a copy that is not present.
    pub has_unusable_copy: bool,
    pub spent_ms: u64,
}

impl Pass {
    fn after(origin: Option<BlobId>) -> Self {
        Self { next: Some(BlobCursor::All(origin)), origin, ..Self::default() }
    }

    fn restarted(&self) -> Self {
        Self::after(if let Some(BlobCursor::All(after)) = self.next { after } else { None })
    }
}

/// Outages that began together. Their pass counts how much worse they make the indexed blobs than the layers below do.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Layer {
    pub outages: FaultSet,
    pub pass: Pass,
}

/// Selects a pass of a survey.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum PassId {
    Base,
    Layer(usize),
    Recent,
}

/// A classification of every chunk that may not be healthy.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Survey {
    /// In catalog time.
    pub began: u64,
    /// The revision of the known losses when it began.
    pub losses_revision: u64,
    /// The blobs that were indexed when it began.
    pub indexed: Coverage,
    /// The indexed blobs, as if there were no outage.
    pub base: Pass,
    pub layers: Vec<Layer>,
    /// All other blobs, which include every write since the survey began (B8).
    pub recent: Pass,
    /// Whether the survey's figures are invalid. Its successor still starts at its positions.
    pub is_void: bool,
    /// When the next survey begins, in catalog time. It is set when this one first finishes.
    pub refresh_at: Option<u64>,
}

impl Survey {
    /// Creates a survey that starts at the positions of this one.
    pub fn successor(&self, began: CatalogTime, losses_revision: u64, indexed: Coverage, faults: &FaultSet) -> Self {
        let base = self.base.restarted();
        let recent = self.recent.restarted();
        let mut survey = Self { began: began.0, losses_revision, indexed, base, recent, ..Self::default() };
        survey.add_layers(faults);
        survey
    }

    fn add_layers(&mut self, faults: &FaultSet) {
        let (zones, volumes): (FaultSet, FaultSet) =
            faults.iter().filter(|fault| fault.is_outage()).partition(|fault| fault.volume.is_none());
        // Each zone gets a layer of its own, and all volumes share one.
        let sets = zones.into_iter().map(|zone| FaultSet::from([zone])).chain([volumes]);
        self.layers.extend(sets.filter(|set| !set.is_empty()).map(|outages| Layer { outages, pass: Pass::after(None) }));
    }

    pub fn passes(&self) -> impl Iterator<Item = (PassId, &Pass)> {
        let layers = self.layers.iter().enumerate().map(|(index, layer)| (PassId::Layer(index), &layer.pass));
        [(PassId::Base, &self.base)].into_iter().chain(layers).chain([(PassId::Recent, &self.recent)])
    }

    pub fn pass_mut(&mut self, id: PassId) -> &mut Pass {
        match id {
            PassId::Base => &mut self.base,
            PassId::Layer(index) => &mut self.layers[index].pass,
            PassId::Recent => &mut self.recent,
        }
    }

    pub fn is_finished(&self) -> bool {
        !self.is_void && self.passes().all(|(_, pass)| pass.next.is_none())
    }

    /// What it has found so far.
    pub fn figures(&self) -> Figures {
        if self.is_void {
            return Figures::default();
        }
        self.passes().fold(Figures::default(), |sum, (_, pass)| sum.replace(pass.replaced, pass.added))
    }

    fn change(&mut self, ended: &FaultSet, begun: &FaultSet) {
        // Any fault other than an outage makes jobs change the records of old blobs, which voids the findings.
        self.is_void |= !ended.iter().chain(begun).all(Fault::is_outage);
        let unchanged = self.layers.iter().take_while(|layer| layer.outages.is_disjoint(ended)).count();
        let mut above = self.layers.split_off(unchanged);
        let kept = || self.layers.iter().map(|layer| &layer.pass).chain([&self.base]);
        let is_cheap = kept().all(|pass| pass.next.is_none()) && kept().map(|pass| pass.spent_ms).sum::<u64>() < WORTH_KEEPING_MS;
        self.is_void |= is_cheap;
        // Sort the layers of whole zones first. Their passes are the longest, and the end of a volume's outage would restart them
        // again if they stayed above that volume's layer.
        above.sort_by_key(|layer| layer.outages.iter().all(|fault| fault.volume.is_some()));
        let rest = above.into_iter().map(|layer| Layer { outages: &layer.outages - ended, pass: layer.pass.restarted() });
        self.layers.extend(rest.filter(|layer| !layer.outages.is_empty()));
        self.add_layers(begun);
        self.recent = self.recent.restarted();
    }
}

/// What surveys have found under one set of faults.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Evidence {
    pub faults: Faults,
    /// Whether the faults affect no referenced copy. Only incomplete blobs and known losses can then be unhealthy.
    pub is_cleared: bool,
    /// Whether the store had more than one page of blobs.
    pub is_large: bool,
    /// The source of the verdict's figures.
    pub current: Option<Survey>,
    /// A newer survey, which replaces `current` when it finishes.
    pub refresh: Option<Survey>,
    /// When the job last saved it, in catalog time.
    pub saved: u64,
}

impl Evidence {
    pub fn new(faults: Faults) -> Self {
        Self { faults, is_cleared: false, is_large: false, current: None, refresh: None, saved: 0 }
    }

    /// Whether a blob with a complete record can be unhealthy.
    pub fn has_faults(&self) -> bool {
        !self.faults.is_empty() && !self.is_cleared && holds(Rule::B16)
    }

    /// The start of a single scan that finds every chunk that is not healthy.
    pub fn first_position(&self) -> BlobCursor {
        if self.has_faults() { BlobCursor::All(None) } else { BlobCursor::Incomplete(None) }
    }

    /// Removes what does not hold under these faults.
    pub fn adapt(&mut self, faults: &Faults) {
        if self.faults != *faults {
            let ended = &self.faults.observed - &faults.observed;
            let begun = &faults.observed - &self.faults.observed;
            self.change(&ended, &begun, self.faults.recorded != faults.recorded);
            self.faults = faults.clone();
        }
    }

    /// Removes figures that the job has failed to refresh, for example because it is paused.
    pub fn expire(&mut self, now: CatalogTime) {
        let due = self.current.as_ref().and_then(|survey| survey.refresh_at);
        if due.is_some_and(|due| now.since(CatalogTime(due.max(self.saved))) > OVERDUE_MAX) {
            self.current = self.refresh.take();
        }
    }

    fn change(&mut self, ended: &FaultSet, begun: &FaultSet, voids_all: bool) {
        // A survey that ran while the faults were cleared has no passes for them, so any change voids it.
        let was_cleared = std::mem::take(&mut self.is_cleared);
        for survey in self.current.iter_mut().chain(&mut self.refresh) {
            survey.is_void |= voids_all || was_cleared;
            survey.change(ended, begun);
        }
        self.faults.observed.retain(|fault| !ended.contains(fault));
    }

    fn apply(&mut self, seen: &Unreported, now: CatalogTime) {
        let is_unattended = seen.has_started && now.since(CatalogTime(self.saved)) > UNATTENDED_MAX;
        // A gateway's start alone does not interrupt a running pass. Either other gateways were watching the faults, or no
        // gateway was running and no record has changed.
        let is_running = self.current.as_ref().is_some_and(|survey| survey.recent.next.is_some());
        if is_unattended || !is_running || !seen.ended.is_empty() {
            self.change(&seen.ended, &FaultSet::new(), is_unattended);
        }
    }
}

impl Replicator {
    /// Whether the stored evidence may depend on a fault that has ended.
    pub(crate) fn has_unreported_changes(&self) -> bool {
        self.fault_watch.lock().unreported != Unreported::default() && holds(Rule::B16Recurrence)
    }

    /// Removes the evidence of the faults that this gateway has seen end. The new revision also stops a survey that is running.
    pub(crate) async fn report_changes(&self) -> PortResult<()> {
        if !self.has_unreported_changes() {
            return Ok(());
        }
        let _alone = self.fault_report.lock().await;
        while self.has_unreported_changes() {
            let seen = self.fault_watch.lock().unreported.clone();
            let now = self.catalog.time().await?;
            let change = |stored: Option<Evidence>| {
                let mut evidence = stored.filter(|evidence| evidence.is_cleared || evidence.current.is_some())?;
                evidence.apply(&seen, now);
                Some(evidence)
            };
            NOTE.update(self.catalog.notes(), change).await?;
            let mut watch = self.fault_watch.lock();
            if watch.unreported == seen {
                watch.unreported = Unreported::default();
            }
        }
        Ok(())
    }

    /// The evidence that holds now. It writes nothing, so it also works while the catalog serves only reads.
    pub(crate) async fn evidence(&self) -> PortResult<Evidence> {
        let faults = self.faults().await?;
        let seen = self.fault_watch.lock().unreported.clone();
        let Some(mut evidence) = NOTE.load(self.catalog.notes()).await?.1 else { return Ok(Evidence::new(faults)) };
        if seen != Unreported::default() && holds(Rule::B16Recurrence) {
            evidence.apply(&seen, self.catalog.time().await?);
        }
        evidence.adapt(&faults);
        Ok(evidence)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_note_is_stable() {
        let amount = r#"{"chunks":1,"bytes":2}"#;
        let figures = format!(r#"{{"unreadable":{amount},"at_risk":{amount},"degraded":{amount},"accepted":{amount}}}"#);
        let rest = format!(r#""has_wrapped":true,"added":{figures},"replaced":{figures},"has_unusable_copy":true,"spent_ms":3"#);
        let text = concat!(
            r#"{"faults":{"recorded":{"generation":1,"incarnations":[1,2,3],"is_rebuilding":false},"observed":["#,
            r#"{"zone":0,"volume":null,"kind":{"Absent":4}},{"zone":1,"volume":5,"kind":{"Doubt":1}}]},"#,
            r#""is_cleared":false,"is_large":true,"current":{"began":6,"losses_revision":7,"#,
            r#""indexed":[{"after":null,"last":BLOB}],"#,
            r#""base":{"next":{"Incomplete":{"missing":3,"blob":BLOB}},"origin":null,REST},"#,
            r#""layers":[{"outages":[{"zone":2,"volume":8,"kind":"Outage"}],"pass":{"next":{"All":BLOB},"origin":BLOB,REST}}],"#,
            r#""recent":{"next":{"Lost":BLOB},"origin":null,REST},"is_void":false,"refresh_at":9},"refresh":null,"saved":10}"#
        );
        let text = text.replace("BLOB", r#"{"session":1,"counter":2}"#).replace("REST", &rest);
        cairn_testkit::notes::assert_stable(|| NOTE, "survey-2", &text).await;
        let first_page = text.replace(r#"{"All":{"session":1,"counter":2}}"#, r#"{"All":null}"#);
        cairn_testkit::notes::assert_stable(|| NOTE, "survey-2", &first_page.replace(r#""Absent":4"#, r#""Absent":null"#)).await;
    }
}
