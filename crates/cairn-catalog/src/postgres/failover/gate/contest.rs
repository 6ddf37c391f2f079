//! The order in which the members get their turn (ADR 118). It proves nothing, because [`decide`] still judges each of them.

use std::cmp::Reverse;

use super::{Decision, Observation, Record, Refusal, WalReport, decide};

/// An election under a cluster manager whose permits end with a restart.
#[derive(Debug, Clone)]
pub struct Contest<'a, Name> {
    /// The record in force.
    pub record: &'a Record<Name>,
    /// The reports of the servers that have responded.
    pub reports: &'a [WalReport<Name>],
    /// The members that the cluster manager would promote.
    pub eligible: Vec<Name>,
    /// The members whose promotion has failed, with the latest failure last.
    pub failed: Vec<Name>,
    /// The member that a driver has already proposed to the cluster manager.
    pub proposed: Option<Name>,
}

impl<Name: Clone + PartialEq> Contest<'_, Name> {
    /// The member that is closest to an approval. Members that can be approved take turns in the order of their failures. Among
    /// equals, an earlier proposal stands, so that the drivers agree.
    pub fn best(&self) -> Option<&Name> {
        self.best_of(self.eligible.iter())
    }

    /// The best other member that can be approved.
    pub fn rival(&self, name: &Name) -> Option<&Name> {
        self.best_of(self.eligible.iter().filter(|other| *other != name && self.can_win(other)))
    }

    /// The member to which this one gives way: a rival that has not failed since this one did.
    pub fn successor(&self, name: &Name) -> Option<&Name> {
        self.rival(name).filter(|rival| self.failure(rival) < self.failure(name))
    }

    fn best_of<'a>(&self, names: impl Iterator<Item = &'a Name>) -> Option<&'a Name> {
        let reported = names.filter_map(|name| Some((name, self.reports.iter().find(|report| report.server == *name)?)));
        let best = reported.max_by_key(|(name, report)| {
            let decision = self.decide(self.record, name);
            let turn = self.can_win(name).then(|| Reverse(self.failure(name)));
            let progress = match decision {
                Decision::Keep | Decision::Approve(_) => 4,
                Decision::Withdraw(_) => 3,
                Decision::Restart(_) => 2,
                Decision::Refuse(Refusal::Behind(_) | Refusal::WrongTimeline(_)) => 0,
                Decision::Refuse(_) => 1,
            };
            (decision == Decision::Keep, turn, progress, self.proposed.as_ref() == Some(*name), report.timeline, report.replayed)
        });
        best.map(|(name, _)| name)
    }

    /// `None`, which sorts first, for a member without a failure.
    fn failure(&self, name: &Name) -> Option<usize> {
        self.failed.iter().rposition(|failed| failed == name)
    }

    /// Whether the gate would permit this member, if need be after it has withdrawn an unused approval.
    fn can_win(&self, name: &Name) -> bool {
        let decision = match (self.decide(self.record, name), self.record.withdrawn()) {
            (Decision::Restart(_) | Decision::Withdraw(_), Some(withdrawn)) => self.decide(&withdrawn, name),
            (decision, _) => decision,
        };
        matches!(decision, Decision::Keep | Decision::Approve(_))
    }

    fn decide(&self, record: &Record<Name>, candidate: &Name) -> Decision<Name> {
        decide(record, &Observation { candidate, is_fenced: true, has_standing_permits: false, reports: self.reports })
    }
}
