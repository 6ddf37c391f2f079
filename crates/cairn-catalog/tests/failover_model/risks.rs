//! The incidents that the protocol does not prevent. docs/operations/failover.md lists them for administrators.

use crate::oracle::{Branch, Cause, Exposure, Incident, Rival};
use crate::scenario::{Manager, Rule, Scenario};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Risk {
    /// CloudNativePG fails over without a fence, and a commit reaches the loser after the positions were read.
    UnfencedElection,
    /// A switchover names a standby that is behind. Under Patroni, the other standby must also miss `pre_promote`.
    Switchover,
    /// The only standby with a commit restarts, and reports a position before that commit.
    RestartedStandby,
    /// Patroni has removed the only standby with a commit from the quorum, and that standby misses `pre_promote`.
    ShrunkQuorum,
    /// A Patroni candidate pauses for a whole term of another leader, and the other standby misses `pre_promote`.
    PausedCandidate,
    /// Without `check_timeline`, a diverged server wins before it has been overtaken.
    NotOvertaken,
    /// Without `check_timeline`, an old primary that has never stopped replaces its successor.
    ResumedPrimary,
    /// The server of an abandoned timeline wins, either before it has been overtaken or because it still runs as a primary.
    AbandonedTimeline,
    /// A standby with a reused timeline number acknowledges a commit before it has been overtaken.
    TwinAcknowledges,
}

impl Risk {
    /// `None` means that the incident is a fault of the protocol.
    pub fn of(scenario: &Scenario, incident: Incident) -> Option<Self> {
        let cause = match incident {
            Incident::Discard | Incident::Loss { exposure: Exposure::Avoidable, .. } => return None,
            Incident::Loss { cause, .. } => cause,
        };
        let ignores_timelines = scenario.manager == Manager::CloudNativePg || !scenario.has(Rule::CheckTimeline);
        match cause {
            Cause::UnfencedElection => Some(Self::UnfencedElection),
            Cause::Switchover => Some(Self::Switchover),
            Cause::RestartedStandby => Some(Self::RestartedStandby),
            Cause::ShrunkQuorum => Some(Self::ShrunkQuorum),
            Cause::PausedCandidate => Some(Self::PausedCandidate),
            Cause::RivalWon(Rival { branch: Branch::Ancestor, was_compared: false }) => {
                ignores_timelines.then_some(Self::NotOvertaken)
            }
            Cause::ResumedPrimary(Rival { branch: Branch::Ancestor, .. }) => ignores_timelines.then_some(Self::ResumedPrimary),
            Cause::RivalWon(Rival { was_compared: false, .. }) | Cause::ResumedPrimary(_) => Some(Self::AbandonedTimeline),
            Cause::FalseAcknowledgement(Rival { branch: Branch::Twin, was_compared: false }) => Some(Self::TwinAcknowledges),
            Cause::RivalWon(_) | Cause::FalseAcknowledgement(_) | Cause::Unexplained => None,
        }
    }
}
