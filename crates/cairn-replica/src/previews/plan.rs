//! Decides which blobs a preview reads, and when its result covers the current faults. No I/O.
//!
//! A change of the faults never restarts a pass. A fault that did not last for the whole pass gets a further pass instead, which
//! reads only the blobs that the fault touches.

use std::collections::BTreeSet;

use cairn_types::ZoneIndex;
use serde::{Deserialize, Serialize};

use crate::redundancy::cursor::BlobCursor;
use crate::redundancy::faults::{Epoch, FaultSet};
use crate::redundancy::{Amount, Figures};

/// After this many passes, a preview continues only if its result could otherwise permit a loss of data.
const PASSES_MAX: u32 = 3;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Question {
    /// Which blobs have lost chunks?
    Lost,
    /// What is left without these volumes, or without the whole zone?
    Without { zone: ZoneIndex, volumes: Option<Vec<u32>> },
}

/// A set of blobs that a pass reads.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum BlobSource {
    All,
    Volumes(ZoneIndex, BTreeSet<u32>),
    Incomplete,
    KnownLosses,
}

/// The state of a preview, as the catalog stores it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PreviewPlan {
    pub question: Question,
    pub epoch: Epoch,
    /// The number of the current pass, from 1.
    pub pass: u32,
    /// What that pass reads. A blob counts in the first source that has it.
    pub sources: Vec<BlobSource>,
    /// The index of the current source in `sources`.
    pub stage: usize,
    /// Where that source continues.
    #[serde(with = "crate::redundancy::cursor::in_preview")]
    pub cursor: Option<BlobCursor>,
    /// The faults that have lasted since the pass began.
    #[serde(with = "crate::redundancy::faults::in_preview")]
    pub lasting: FaultSet,
    /// All faults that have existed at any time since the pass began.
    #[serde(with = "crate::redundancy::faults::in_preview")]
    pub seen: FaultSet,
    /// Whether jobs may have removed copies from records that the pass has read.
    #[serde(skip)]
    pub is_stale: bool,
    /// The unreadable data is from the current pass, and the rest from the first.
    pub figures: Figures,
    /// The records that all passes have read.
    pub blobs: u64,
    /// In catalog time.
    pub began: u64,
    /// In catalog time.
    pub expires: u64,
}

impl Question {
    /// All blobs that can matter.
    fn scope(&self) -> BlobSource {
        match self {
            Self::Without { zone, volumes: Some(volumes) } => BlobSource::Volumes(*zone, volumes.iter().copied().collect()),
            _ => BlobSource::All,
        }
    }

    /// The blobs that can be unreadable because of these faults or their own records. The order of the sources matters, because
    /// repair moves blobs from each source to the following ones.
    fn sources(&self, faults: &FaultSet) -> Vec<BlobSource> {
        if faults.iter().any(|fault| fault.volume.is_none()) {
            return vec![self.scope()];
        }
        let mut sources = Vec::new();
        for zone in ZoneIndex::ALL {
            let volumes: BTreeSet<u32> =
                faults.iter().filter(|fault| fault.zone == zone).filter_map(|fault| fault.volume).collect();
            if !volumes.is_empty() {
                sources.push(BlobSource::Volumes(zone, volumes));
            }
        }
        sources.extend([BlobSource::Incomplete, BlobSource::KnownLosses]);
        sources
    }
}

impl PreviewPlan {
    pub fn new(question: Question, epoch: Epoch, faults: &FaultSet, now: u64) -> Self {
        Self {
            sources: if question == Question::Lost { question.sources(faults) } else { vec![question.scope()] },
            question,
            epoch,
            pass: 1,
            stage: 0,
            cursor: None,
            lasting: faults.clone(),
            seen: faults.clone(),
            is_stale: false,
            figures: Figures::default(),
            blobs: 0,
            began: now,
            expires: u64::MAX,
        }
    }

    pub fn is_finished(&self) -> bool {
        self.stage >= self.sources.len()
    }

    /// Whether an outdated result could let the command lose data. Only the result "nothing becomes unreadable" can. A loss that
    /// [`Question::Lost`] misses just stays unaccepted, and a result with unreadable data makes the command refuse.
    fn can_permit_loss(&self) -> bool {
        self.question != Question::Lost && self.figures.unreadable.chunks == 0
    }

    /// Stops relying on faults that have ended. An outage may have begun again since, and a quarantine may have removed copies.
    pub fn forget(&mut self, ended: &FaultSet) {
        if self.can_permit_loss() {
            self.lasting.retain(|fault| !ended.iter().any(|ended| ended.zone == fault.zone && ended.volume == fault.volume));
            self.is_stale |= ended.iter().any(|fault| !fault.is_outage());
        }
    }

    /// Like [`PreviewPlan::forget`], for a saved plan. Any fault may have ended since it was saved.
    pub fn forget_all(&mut self) {
        if self.can_permit_loss() {
            self.lasting.clear();
            self.is_stale = true;
        }
    }

    /// Moves past a page that was classified under these faults. `is_long` means that the job runs the scan, which takes long
    /// enough for records to change after the pass has read them.
    pub fn advance(&mut self, next: Option<BlobCursor>, faults: &FaultSet, is_long: bool) {
        self.lasting.retain(|fault| faults.contains(fault));
        self.seen.extend(faults);
        self.cursor = next;
        self.stage += usize::from(next.is_none());
        if !self.is_finished() {
            return;
        }
        let can_permit_loss = self.can_permit_loss();
        if can_permit_loss && is_long && self.pass == 1 {
            self.begin_pass(faults);
        } else if can_permit_loss || self.pass < PASSES_MAX {
            self.reopen_if_outdated(faults);
        } else {
            self.lasting.clone_from(faults);
            self.seen.clone_from(faults);
        }
    }

    /// Begins a further pass if the finished one does not cover these faults.
    pub fn reopen_if_outdated(&mut self, faults: &FaultSet) {
        let may_be_readable = self.figures.unreadable.chunks > 0 && !self.seen.is_subset(faults);
        let may_be_unreadable = self.is_stale && self.can_permit_loss();
        if self.is_finished() && (may_be_readable || may_be_unreadable || !faults.is_subset(&self.lasting)) {
            self.begin_pass(faults);
        }
    }

    fn begin_pass(&mut self, faults: &FaultSet) {
        if self.figures.unreadable.chunks > 0 {
            self.lasting.clear();
        }
        self.sources = self.question.sources(&(faults - &self.lasting));
        self.figures.unreadable = Amount::default();
        self.lasting.clone_from(faults);
        self.seen.clone_from(faults);
        self.is_stale = false;
        self.pass += 1;
        self.stage = 0;
        self.expires = u64::MAX;
    }
}

#[cfg(test)]
mod tests {
    use cairn_types::{BlobId, Incarnation, SessionId};

    use super::*;
    use crate::catalog_port::{IncompletePosition, ZoneSet};
    use crate::redundancy::faults::{Fault, FaultKind};

    fn faults(volumes: &[u32]) -> FaultSet {
        volumes
            .iter()
            .map(|volume| Fault { zone: ZoneIndex(1), volume: Some(*volume), kind: FaultKind::Unusable(None) })
            .collect()
    }

    fn plan(question: Question) -> PreviewPlan {
        PreviewPlan::new(question, Epoch { generation: 0, incarnations: [Incarnation(1); 3] }, &faults(&[1, 2]), 0)
    }

    fn finish_pass(plan: &mut PreviewPlan, volumes: &[u32]) {
        for _ in plan.stage..plan.sources.len() {
            plan.advance(None, &faults(volumes), true);
        }
    }

    #[test]
    fn a_further_pass_reads_only_the_volumes_whose_fault_did_not_last() {
        let mut plan = plan(Question::Without { zone: ZoneIndex(0), volumes: None });
        let cursor = Some(BlobCursor::after(crate::losses::FIRST.blob));
        plan.advance(cursor, &faults(&[1, 3]), true);
        assert_eq!((plan.pass, plan.cursor), (1, cursor));
        for new in [2, 4, 5, 6, 7] {
            finish_pass(&mut plan, &[1, new]);
            assert_eq!(plan.sources[plan.stage], BlobSource::Volumes(ZoneIndex(1), [new].into()));
        }
        plan.figures.unreadable.chunks = 1;
        finish_pass(&mut plan, &[1, 7]);
        assert!(plan.is_finished());
        plan.reopen_if_outdated(&faults(&[1]));
        assert_eq!(plan.sources[plan.stage], BlobSource::Volumes(ZoneIndex(1), [1].into()), "the chunk may be readable again");
    }

    #[test]
    fn the_end_of_a_quarantine_reopens_a_result_that_permits_a_loss() {
        let mut plan = plan(Question::Without { zone: ZoneIndex(0), volumes: None });
        plan.advance(None, &faults(&[]), false);
        assert!(plan.is_finished());
        plan.forget(&[Fault { zone: ZoneIndex(2), volume: Some(9), kind: FaultKind::Doubt(0) }].into());
        plan.reopen_if_outdated(&faults(&[]));
        assert_eq!(plan.sources[plan.stage..], [BlobSource::Incomplete, BlobSource::KnownLosses]);
        finish_pass(&mut plan, &[]);
        assert!(plan.is_finished());
    }

    #[test]
    fn the_search_for_losses_ends_although_each_pass_meets_a_new_fault() {
        let mut plan = plan(Question::Lost);
        for new in 0..PASSES_MAX {
            assert!(!plan.is_finished());
            finish_pass(&mut plan, &[10 + new]);
        }
        assert!(plan.is_finished());
    }

    #[tokio::test]
    async fn the_note_is_stable() {
        let text = concat!(
            r#"{"question":{"Without":{"zone":0,"volumes":[1]}},"epoch":{"generation":2,"incarnations":[1,1,1]},"pass":2,"#,
            r#""sources":["All",{"Volumes":[1,[3]]},"Incomplete","KnownLosses"],"stage":2,"cursor":{"blob":{"session":4,"#,
            r#""counter":5},"missing":6},"lasting":[{"zone":1,"volume":3,"signature":null}],"seen":[],"figures":{"unreadable":"#,
            r#"{"chunks":1,"bytes":2},"at_risk":{"chunks":1,"bytes":2},"degraded":{"chunks":1,"bytes":2},"accepted":"#,
            r#"{"chunks":1,"bytes":2}},"blobs":7,"began":8,"expires":9}"#
        );
        let question = Question::Without { zone: ZoneIndex(0), volumes: None };
        cairn_testkit::notes::assert_stable(|| question.note(), "preview-1-0", text).await;
    }

    /// U1: the cursors and faults as release 0.6.0 writes them.
    #[tokio::test]
    async fn a_released_position_resumes_at_the_same_blob_under_the_same_faults() {
        let text = concat!(
            r#"{"question":"Lost","epoch":{"generation":2,"incarnations":[1,1,1]},"pass":1,"sources":["Incomplete","#,
            r#""KnownLosses"],"stage":0,"cursor":CURSOR,"lasting":[],"seen":[{"zone":0,"volume":null,"signature":null},"#,
            r#"{"zone":0,"volume":null,"signature":18446744073709551615},{"zone":0,"volume":3,"signature":null}],"#,
            r#""figures":{"unreadable":{"chunks":0,"bytes":0},"at_risk":{"chunks":0,"bytes":0},"degraded":{"chunks":0,"#,
            r#""bytes":0},"accepted":{"chunks":0,"bytes":0}},"blobs":7,"began":8,"expires":9}"#
        );
        let blob = BlobId { session: SessionId(4), counter: 5 };
        let in_index = IncompletePosition { missing: ZoneSet::EMPTY.with(ZoneIndex(1)).with(ZoneIndex(2)), blob };
        let fault = |volume, signature| Fault { zone: ZoneIndex(0), volume, kind: FaultKind::Unusable(signature) };
        for (stored, cursor) in [
            ("null", None),
            (r#"{"blob":{"session":4,"counter":5},"missing":0}"#, Some(BlobCursor::after(blob))),
            (r#"{"blob":{"session":4,"counter":5},"missing":6}"#, Some(BlobCursor::Incomplete(Some(in_index)))),
        ] {
            let text = text.replace("CURSOR", stored);
            let plan: PreviewPlan = serde_json::from_str(&text).unwrap();
            assert_eq!(plan.cursor, cursor);
            assert_eq!(plan.seen, FaultSet::from([fault(None, None), fault(None, Some(u64::MAX)), fault(Some(3), None)]));
            cairn_testkit::notes::assert_stable(|| Question::Lost.note(), "preview-1-losses", &text).await;
        }
    }
}
