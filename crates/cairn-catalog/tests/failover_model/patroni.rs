//! Patroni 4.1 in strict quorum mode, and the early release of its lock (P7).

use crate::scenario::{Event, Rule, Scenario};
use crate::servers::{NAMES, Name};
use crate::state::{Action, ClusterState, require};
use crate::wal::Position;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Votes {
    TooFew,
    Fence,
    /// A gateway has seen the fence, and has then found the cluster quiescent.
    Confirmed,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Patroni {
    pub lock: Option<Name>,
    /// The leader in the key `sync`.
    pub sync_leader: Name,
    /// The standby that is neither in that key nor in `synchronous_standby_names`.
    pub excluded: Option<Name>,
    /// The key `history`: where timelines 1 to 3 end.
    history: [Option<Position>; 3],
    /// Whether the holder of the lock has written both keys.
    has_published: bool,
    /// The member that has decided to take the lock.
    candidate: Option<Name>,
    votes: Votes,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// Followed by `Demote`, this is also a switchover without a candidate.
    LockExpires,
    TwoZonesVote,
    VoteExpires,
    ConfirmQuiescence,
    ReleaseLock,
    SwitchOverTo(Name),
    /// A standby compares itself with the members that respond.
    Race {
        candidate: Name,
        silent: Option<Name>,
    },
    /// The candidate takes the lock, passes the gate and promotes its server.
    Promote,
    /// A server that still runs as a primary takes the free lock.
    Resume(Name),
    Publish,
    /// A primary without the lock restarts as a standby, with all its WAL.
    Demote(Name),
    Rewind(Name),
    RemoveFromQuorum(Name),
    AddToQuorum,
}

impl Patroni {
    pub fn new() -> Self {
        Self {
            lock: Some(Name::A),
            sync_leader: Name::A,
            excluded: None,
            history: [None; 3],
            has_published: true,
            candidate: None,
            votes: Votes::TooFew,
        }
    }

    /// Patroni adds 1 to the last line of the history, even if the primary has skipped a number.
    fn timeline(&self) -> u8 {
        self.history.iter().rposition(Option::is_some).map_or(1, |index| index as u8 + 2)
    }

    pub fn readmits(&self, scenario: &Scenario, timeline: u8) -> bool {
        let is_fenced = self.votes != Votes::TooFew && scenario.has(Rule::Fence);
        let awaits_history = scenario.has(Rule::CheckTimeline) && scenario.has(Rule::AwaitHistory);
        !is_fenced && (!awaits_history || self.has_published || self.timeline() >= timeline)
    }

    pub fn offer(&self, scenario: &Scenario, state: &ClusterState, actions: &mut Vec<Action>) {
        let mut offer_if = |is_possible: bool, step| {
            if is_possible {
                actions.push(Action::Patroni(step));
            }
        };
        for primary in state.primaries() {
            offer_if(self.lock != Some(primary), Step::Demote(primary));
            offer_if(self.lock.is_none() && state[primary].wal.timeline >= self.timeline(), Step::Resume(primary));
        }
        let Some(leader) = self.lock else {
            for candidate in NAMES.into_iter().filter(|name| !state[*name].is_primary && !state.is_mirror_image(*name)) {
                offer_if(self.candidate == Some(candidate), Step::Promote);
                for silent in candidate.at_most_one_other() {
                    offer_if(self.candidate != Some(candidate), Step::Race { candidate, silent });
                }
            }
            return;
        };
        let may = |event| scenario.allows(event) && state.used.elections < scenario.bounds.elections;
        // The witness gives no lease that outlasts the lock (P4).
        offer_if(may(Event::Failover) && (state.is_quiescent() || !scenario.has(Rule::Witness)), Step::LockExpires);
        offer_if(may(Event::EarlyFailover) && self.votes == Votes::TooFew, Step::TwoZonesVote);
        offer_if(self.votes != Votes::TooFew, Step::VoteExpires);
        offer_if(self.votes == Votes::Fence && state.is_quiescent(), Step::ConfirmQuiescence);
        offer_if(self.votes == Votes::Confirmed, Step::ReleaseLock);
        offer_if(!self.has_published, Step::Publish);
        offer_if(self.has_published && self.excluded.is_some_and(|name| state[name].source == self.lock), Step::AddToQuorum);
        for standby in leader.others().into_iter().filter(|name| !state[*name].is_primary) {
            let is_eligible = state.is_synchronous(standby)
                && !state.is_mirror_image(standby)
                && (state[standby].wal.timeline >= self.timeline() || !scenario.has(Rule::CheckTimeline));
            offer_if(may(Event::Switchover) && self.has_published && is_eligible, Step::SwitchOverTo(standby));
            let is_on_another_timeline = state[standby].wal.timeline != state[leader].wal.timeline;
            let needs_rewind = is_on_another_timeline && state.has_diverged(standby, leader);
            offer_if(needs_rewind && state.is_permitted(scenario, leader), Step::Rewind(standby));
        }
        for lost in leader.others() {
            let streams = |other: Name| state[other].source == self.lock && !state.has_diverged(other, leader);
            let can_shrink = may(Event::QuorumChange) && self.has_published && self.excluded.is_none();
            offer_if(can_shrink && leader.others_but(Some(lost)).all(streams), Step::RemoveFromQuorum(lost));
        }
    }

    pub fn take(mut self, scenario: &Scenario, state: &mut ClusterState, step: Step) -> Option<Self> {
        match step {
            Step::LockExpires | Step::ReleaseLock => self.unlock(state),
            Step::TwoZonesVote => self.votes = Votes::Fence,
            Step::VoteExpires => self.votes = Votes::TooFew,
            Step::ConfirmQuiescence => self.votes = Votes::Confirmed,
            Step::SwitchOverTo(name) => {
                state.restart_as_standby(self.lock?);
                self.unlock(state);
                self.candidate = Some(name);
            }
            Step::Race { candidate, silent } => {
                require(self.is_healthiest(scenario, state, candidate, silent))?;
                self.candidate = Some(candidate);
            }
            Step::Promote => {
                let name = self.candidate.take()?;
                state.approve(scenario, name)?;
                state.promote(name);
                self.lock = Some(name);
                self.excluded.take_if(|excluded| *excluded == name);
            }
            Step::Resume(primary) => {
                state.promote(primary);
                self.lock = Some(primary);
                self.excluded.take_if(|excluded| *excluded == primary);
                self.candidate = None;
            }
            Step::Publish => {
                self.sync_leader = self.lock?;
                let wal = &state[self.sync_leader].wal;
                self.history =
                    [1, 2, 3].map(|timeline| if timeline < wal.timeline { wal.end_of_timeline(timeline) } else { None });
                self.has_published = true;
            }
            Step::Demote(primary) => state.restart_as_standby(primary),
            Step::Rewind(standby) => state.rewind(standby, self.lock?),
            Step::RemoveFromQuorum(standby) => self.excluded = Some(standby),
            Step::AddToQuorum => self.excluded = None,
        }
        Some(self)
    }

    fn unlock(&mut self, state: &mut ClusterState) {
        state.used.elections += 1;
        self.lock = None;
        self.has_published = false;
        self.votes = Votes::TooFew;
    }

    /// The decision of Patroni's `_is_healthiest_node`.
    fn is_healthiest(&self, scenario: &Scenario, state: &ClusterState, candidate: Name, silent: Option<Name>) -> bool {
        let is_outdated = |name: Name| scenario.has(Rule::CheckTimeline) && state[name].wal.timeline < self.timeline();
        let mut has_vote = false;
        for other in candidate.others_but(silent).filter(|other| self.excluded != Some(*other)) {
            let wal = &state[other].wal;
            let fork = self.history.get(usize::from(wal.timeline) - 1).copied().flatten();
            if state[other].is_primary {
                return false;
            } else if wal.end() <= state[candidate].wal.end() {
                has_vote = true;
            } else if is_outdated(other) && fork.is_none_or(|fork| wal.end() > fork) {
                has_vote |= fork.is_some();
            } else if other != self.sync_leader {
                return false;
            }
        }
        let needs_no_vote = self.excluded.is_some_and(|excluded| excluded != candidate);
        !is_outdated(candidate) && (has_vote || needs_no_vote || candidate == self.sync_leader)
    }
}
