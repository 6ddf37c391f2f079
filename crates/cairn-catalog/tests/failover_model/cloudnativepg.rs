//! CloudNativePG with `failoverQuorum`, and the votes and the fence of Cairn's early failover (P9).

use std::net::Ipv4Addr;

use cairn_types::failover::{FailoverRecord, Timeline};

use crate::repairs::Primary;
use crate::scenario::{Event, Rule, Scenario};
use crate::servers::Name;
use crate::state::{Action, ClusterState, require};
use crate::wal::Position;

/// The content of a [`FailoverRecord`], in a form that is cheap to copy and hash.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Votes {
    against: Name,
    timeline: u8,
    /// The position in the vote of each of two zones.
    positions: [Option<Position>; 2],
    is_fence: bool,
}

impl Votes {
    fn record(self) -> FailoverRecord {
        let mut record = FailoverRecord::default();
        for (zone, position) in ["first", "second"].into_iter().zip(self.positions.into_iter().flatten()) {
            record = record.with_vote(zone, self.against.text(), Ipv4Addr::LOCALHOST.into(), timeline(self.timeline)).unwrap();
            record.note_position(zone, position.into());
        }
        if self.is_fence { record.with_fence("uid") } else { record }
    }
}

fn timeline(number: u8) -> Timeline {
    Timeline { system: 1, number: number.into() }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct LiftedFence {
    votes: Votes,
    successor: Name,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Choice {
    winner: Name,
    /// Whether `targetPrimary` names the winner yet.
    is_target: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Cluster {
    current: Name,
    choice: Option<Choice>,
    votes: Option<Votes>,
    /// The record that a voter is about to write. Any other write makes that one fail.
    ballot: Option<Votes>,
    lifted: Option<LiftedFence>,
    /// The last primary that was recorded as complete (P13).
    pub complete: Option<Primary>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// A gateway reads the record, and then finds the cluster quiescent.
    PrepareVote,
    WriteVote,
    /// Cairn's operator writes the fence, and deletes the pod.
    Fence,
    LiftFence,
    /// CloudNativePG reads the positions of both other instances.
    Elect(Name),
    SetTarget,
    SwitchOverTo(Name),
    Promote,
    /// A former primary restarts, and runs `pg_rewind`.
    Rewind(Name),
}

impl Cluster {
    pub fn new() -> Self {
        let complete = Some(Primary { name: Name::A, term: 0, timeline: 1 });
        Self { current: Name::A, choice: None, votes: None, ballot: None, lifted: None, complete }
    }

    pub fn leader(&self) -> Option<Name> {
        self.choice.is_none_or(|choice| !choice.is_target).then_some(self.current)
    }

    pub fn has_chosen(&self) -> bool {
        self.choice.is_some()
    }

    fn fenced(&self) -> Option<Name> {
        self.votes.filter(|votes| votes.is_fence).map(|votes| votes.against)
    }

    pub fn has_fence(&self) -> bool {
        self.fenced().is_some()
    }

    /// Removes votes that are no fence, and the record of a later primary. Returns whether this timeline may get a lease.
    pub fn readmit(&mut self, number: u8) -> bool {
        self.complete.take_if(|complete| complete.timeline > number);
        if self.votes.take_if(|votes| !votes.is_fence).is_some() {
            self.ballot = None;
        }
        self.votes.is_none_or(|votes| !votes.record().fences(timeline(number)))
    }

    /// The position in the votes of the fence that this primary succeeds (P13).
    pub fn fenced_at(&self, primary: Primary) -> Option<i64> {
        let lifted = self.lifted.filter(|lifted| lifted.successor == primary.name).map(|lifted| lifted.votes);
        let mut handovers = self.votes.into_iter().chain(lifted).filter_map(|votes| votes.record().handover(primary.name.text()));
        handovers.find(|handover| handover.timeline == timeline(primary.timeline - 1)).map(|handover| handover.position)
    }

    pub fn offer(&self, scenario: &Scenario, state: &ClusterState, actions: &mut Vec<Action>) {
        let mut offer_if = |is_possible: bool, step| {
            if is_possible {
                actions.push(Action::CloudNativePg(step));
            }
        };
        for former in state.primaries().filter(|primary| *primary != self.current) {
            offer_if(self.leader().is_some(), Step::Rewind(former));
        }
        if let Some(choice) = self.choice {
            offer_if(!choice.is_target, Step::SetTarget);
            // The primary Lease outlasts the gateways' leases (P4). Behind a fence, Cairn's operator releases it.
            offer_if(
                choice.is_target && (state.is_quiescent() || self.has_fence() || !scenario.has(Rule::Witness)),
                Step::Promote,
            );
            return;
        }
        offer_if(self.fenced().is_some_and(|fenced| !state[fenced].is_primary), Step::LiftFence);
        let may = |event| scenario.allows(event) && state.used.elections < scenario.bounds.elections;
        let is_healthy = state.primaries().count() == 1 && !self.has_fence();
        offer_if(may(Event::EarlyFailover) && is_healthy && state.is_quiescent(), Step::PrepareVote);
        offer_if(self.ballot.is_some(), Step::WriteVote);
        offer_if(is_healthy && self.votes.is_some(), Step::Fence);
        // The quorum needs both other instances, so neither pod may be terminating.
        let can_fail_over = self.fenced().map_or(may(Event::Failover), |fenced| fenced == self.current);
        for winner in self.current.others().into_iter().filter(|winner| !state.is_mirror_image(*winner)) {
            let streams = state[winner].source == Some(self.current) && !state.has_diverged(winner, self.current);
            offer_if(may(Event::Switchover) && is_healthy && streams, Step::SwitchOverTo(winner));
            offer_if(can_fail_over, Step::Elect(winner));
        }
    }

    pub fn take(mut self, scenario: &Scenario, state: &mut ClusterState, step: Step) -> Option<Self> {
        match step {
            Step::PrepareVote => {
                let timeline = state[self.current].wal.timeline;
                let mut votes =
                    self.votes.unwrap_or(Votes { against: self.current, timeline, positions: [None; 2], is_fence: false });
                // Only a repair uses the position.
                let position = |standby: Name| if scenario.allows(Event::Repair) { state[standby].wal.end() } else { 0 };
                *votes.positions.iter_mut().find(|vote| vote.is_none())? = self.current.others().into_iter().map(position).max();
                self.ballot = Some(votes);
            }
            Step::WriteVote => self.votes = self.ballot.take(),
            Step::Fence => {
                let votes = self.votes.as_mut().filter(|votes| votes.record().has_quorum())?;
                votes.is_fence = true;
                // Only the highest position matters from now on.
                votes.positions = [votes.positions[0].max(votes.positions[1]); 2];
                self.ballot = None;
            }
            Step::LiftFence => {
                let lifted = LiftedFence { votes: self.votes.take()?, successor: self.current };
                self.lifted = scenario.allows(Event::Repair).then_some(lifted);
            }
            Step::Elect(winner) => {
                // A primary comes first, and then the highest position of any timeline. Either instance can win a tie.
                let loser = state[self.current.others_but(Some(winner)).next()?];
                require(!loser.is_primary && (state[winner].is_primary || state[winner].wal.end() >= loser.wal.end()))?;
                self.choose(state, Choice { winner, is_target: false });
            }
            Step::SetTarget => self.choice.as_mut()?.is_target = true,
            Step::SwitchOverTo(winner) => self.choose(state, Choice { winner, is_target: true }),
            Step::Promote => {
                let winner = self.choice.take()?.winner;
                state.approve(scenario, winner)?;
                state.promote(winner);
                self.current = winner;
            }
            Step::Rewind(former) => state.rewind(former, self.current),
        }
        Some(self)
    }

    /// Cairn's operator removes the votes from a Cluster that is not healthy.
    fn choose(&mut self, state: &mut ClusterState, choice: Choice) {
        state.used.elections += 1;
        self.choice = Some(choice);
        self.votes.take_if(|votes| !votes.is_fence);
        self.ballot = None;
    }
}
