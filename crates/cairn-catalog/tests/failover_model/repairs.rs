//! Cairn's rewinds and clones under CloudNativePG (P13). The product's own functions decide whether data may be discarded.

use stateright::Model as _;

use crate::cloudnativepg::Cluster;
use crate::rejoin::{self, Case, Comparison, Fault, Remedy, Succession};
use crate::scenario::{Event, Rule, Scenario};
use crate::servers::{Name, Server};
use crate::state::{Action, ClusterState, ManagerState, require};
use crate::wal::{Content, Term};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Primary {
    pub name: Name,
    /// Stands for the time in the timeline's row.
    pub term: Term,
    pub timeline: u8,
}

/// What a gateway learns about an instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum View {
    Running,
    /// CloudNativePG 1.31 has stopped it, and reports only its timeline's number.
    Parked,
    /// It has not started, or it is unreachable.
    Silent,
}

/// The views of A, B and C.
type Views = [View; 3];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    RecordCompletePrimary(Views),
    Discard(Name, Views),
}

/// A standby is parked only after it has learned of a later timeline. The gateways' query fails on a former primary.
fn possible_views(server: &Server) -> &'static [View] {
    if server.is_primary {
        &[View::Silent]
    } else if server.known_timeline > server.wal.timeline {
        &[View::Running, View::Parked, View::Silent]
    } else {
        &[View::Running, View::Silent]
    }
}

pub fn offer(scenario: &Scenario, state: &ClusterState, actions: &mut Vec<Action>) {
    let Some(primary) = state.leader() else { return };
    if !scenario.allows(Event::Repair) || state.term == 0 {
        return;
    }
    let [first, second] = primary.others();
    let is_stuck = |other: &Name| !state[*other].is_primary && state.has_diverged(*other, primary);
    let mut views = [View::Running; 3];
    for view in possible_views(&state[first]) {
        views[first as usize] = *view;
        for view in possible_views(&state[second]) {
            views[second as usize] = *view;
            if !state.is_quiescent() {
                actions.push(Action::Repair(Step::RecordCompletePrimary(views)));
            }
            actions.extend([first, second].into_iter().filter(is_stuck).map(|stuck| Action::Repair(Step::Discard(stuck, views))));
        }
    }
}

pub fn take(scenario: &Scenario, state: &mut ClusterState, mut cluster: Cluster, step: Step) -> Option<()> {
    let name = cluster.leader()?;
    let wal = state[name].wal;
    let primary = Primary { name, term: wal.term(), timeline: wal.timeline };
    let (Step::RecordCompletePrimary(views) | Step::Discard(_, views)) = step;
    let is_complete = rejoin::is_complete(succession(state, &cluster, primary, views));
    let Step::Discard(standby, _) = step else {
        require(wal.has_row(primary.term))?;
        require(cluster.complete != Some(primary) && is_complete)?;
        cluster.complete = Some(primary);
        state.manager = ManagerState::CloudNativePg(cluster);
        return Some(());
    };
    let own = state[standby].wal;
    let last_row = own.find(Content::Row)?.term;
    let view = views[standby as usize];
    let comparison = (view == View::Running).then(|| Comparison {
        is_replayed: true,
        replayed: own.end().into(),
        shared_until: if wal.has_row(last_row) { wal.end_of_term(last_row).map(i64::from) } else { None },
        are_commits_shared: state.writes().all(|write| !own.has(write) || state.shows(name, write)),
    });
    let is_proven = is_complete || comparison.is_some_and(rejoin::is_contained);
    let is_beyond_fork = own.timeline < wal.timeline && wal.end_of_timeline(own.timeline).is_some_and(|fork| own.end() > fork);
    let fault = match view {
        View::Silent => Fault::Unstarted,
        View::Running if !is_beyond_fork => Fault::Stranded,
        View::Running | View::Parked => Fault::Diverged,
    };
    let remedy = rejoin::remedy(Case {
        fault,
        stuck_s: rejoin::START_MAX_S,
        is_proven: is_proven || !scenario.has(Rule::ProveDiscard),
        is_held: false,
        awaits_review: false,
        has_other_copy: !state.is_quiescent() && name.others_but(Some(standby)).all(|other| state.has_caught_up(other, name)),
    });
    require(matches!(remedy, Remedy::Rewind | Remedy::Clone))?;
    state.judge_discard(standby, name);
    state.copy(standby, name);
    Some(())
}

pub fn can_repair_parked(scenario: &Scenario, state: &ClusterState) -> bool {
    let mut actions = Vec::new();
    offer(scenario, state, &mut actions);
    actions.into_iter().any(|action| {
        matches!(action, Action::Repair(Step::Discard(standby, views)) if views[standby as usize] == View::Parked)
            && scenario.next_state(state, action).is_some()
    })
}

fn succession(state: &ClusterState, cluster: &Cluster, primary: Primary, views: Views) -> Succession {
    let wal = &state[primary.name].wal;
    let is_unconfirmed = |other: &Name| views[*other as usize] != View::Running || !state[*other].wal.has_row(primary.term);
    let unconfirmed: Vec<Name> = primary.name.others().into_iter().filter(is_unconfirmed).collect();
    let recorded = cluster.complete.filter(|recorded| wal.has_row(recorded.term));
    Succession {
        timeline: primary.timeline.into(),
        complete_timeline: recorded.map(|recorded| recorded.timeline.into()),
        fenced_at: cluster.fenced_at(primary),
        received: Some(wal.fork().into()),
        unconfirmed: unconfirmed.len(),
        has_foreign_row: primary.name.others().into_iter().any(|other| match views[other as usize] {
            View::Running => state[other].wal.find(Content::Row).is_some_and(|row| !wal.has_row(row.term)),
            View::Parked => !wal.has_row_of_timeline(state[other].wal.timeline),
            View::Silent => false,
        }),
        is_recorded_unconfirmed: recorded.is_some_and(|recorded| unconfirmed.contains(&recorded.name)),
    }
}
