//! Cairn's rewinds and clones under CloudNativePG (P13). The product's own functions decide whether data may be discarded.

use crate::cloudnativepg::Cluster;
use crate::rejoin::{self, Case, Comparison, Fault, Remedy, Succession};
use crate::scenario::{Event, Rule, Scenario};
use crate::servers::Name;
use crate::state::{Action, ManagerState, State, require};
use crate::wal::{Content, Term};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Primary {
    pub name: Name,
    /// Stands for the time in the timeline's row.
    pub term: Term,
    pub timeline: u8,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    RecordCompletePrimary,
    /// A standby that has not started shows nothing.
    Discard {
        standby: Name,
        has_started: bool,
    },
}

pub fn offer(scenario: &Scenario, state: &State, actions: &mut Vec<Action>) {
    let Some(primary) = state.leader().filter(|_| scenario.allows(Event::Repair) && state.term > 0) else { return };
    if !state.is_quiescent() {
        actions.push(Action::Repair(Step::RecordCompletePrimary));
    }
    for standby in primary.others().into_iter().filter(|other| !state[*other].is_primary && state.has_diverged(*other, primary)) {
        actions.extend([true, false].map(|has_started| Action::Repair(Step::Discard { standby, has_started })));
    }
}

pub fn take(scenario: &Scenario, state: &mut State, mut cluster: Cluster, step: Step) -> Option<()> {
    let name = cluster.leader()?;
    let wal = state[name].wal;
    let primary = Primary { name, term: wal.term(), timeline: wal.timeline };
    let Step::Discard { standby, has_started } = step else {
        require(wal.has_row(primary.term) && !wal.is_held())?;
        require(cluster.complete != Some(primary) && rejoin::is_complete(succession(state, &cluster, primary, None)))?;
        cluster.complete = Some(primary);
        state.manager = ManagerState::CloudNativePg(cluster);
        return Some(());
    };
    let own = state[standby].wal;
    let last_row = own.find(Content::Row)?.term;
    let comparison = has_started.then(|| Comparison {
        is_replayed: true,
        replayed: own.end().into(),
        shared_until: wal.end_of_term(last_row).filter(|_| wal.has_row(last_row)).map(i64::from),
        are_commits_shared: state.writes().all(|write| !own.has(write) || state.shows(name, write)),
    });
    let is_complete = rejoin::is_complete(succession(state, &cluster, primary, (!has_started).then_some(standby)));
    let is_proven = is_complete || comparison.is_some_and(rejoin::is_contained);
    let fault = if !has_started {
        Fault::Unstarted
    } else if own.timeline < wal.timeline && wal.end_of_timeline(own.timeline).is_some_and(|fork| own.end() > fork) {
        Fault::Diverged
    } else {
        Fault::Stranded
    };
    let remedy = rejoin::remedy(Case {
        fault,
        stuck_s: rejoin::START_MAX_S,
        is_proven: is_proven || !scenario.has(Rule::ProveDiscard),
        is_held: wal.is_held(),
        awaits_review: state
            .gateways
            .iter()
            .any(|gateway| gateway.lease.is_some() && gateway.receipts().any(|write| !wal.has(write))),
        has_other_copy: !state.is_quiescent() && name.others_but(Some(standby)).all(|other| state.has_caught_up(other, name)),
    });
    require(matches!(remedy, Remedy::Rewind | Remedy::Clone))?;
    state.judge_discard(standby, name);
    state.copy(standby, name);
    Some(())
}

fn succession(state: &State, cluster: &Cluster, primary: Primary, silent: Option<Name>) -> Succession {
    let wal = &state[primary.name].wal;
    let is_unconfirmed = |other: &Name| Some(*other) == silent || !state[*other].wal.has_row(primary.term);
    let unconfirmed: Vec<Name> = primary.name.others().into_iter().filter(is_unconfirmed).collect();
    let recorded = cluster.complete.filter(|recorded| wal.has_row(recorded.term));
    Succession {
        timeline: primary.timeline.into(),
        complete_timeline: recorded.map(|recorded| recorded.timeline.into()),
        fenced_at: cluster.fenced_at(primary),
        received: Some(wal.fork().into()),
        unconfirmed: unconfirmed.len(),
        has_foreign_row: primary
            .name
            .others_but(silent)
            .filter_map(|other| state[other].wal.find(Content::Row))
            .any(|row| !wal.has_row(row.term)),
        is_recorded_unconfirmed: recorded.is_some_and(|recorded| unconfirmed.contains(&recorded.name)),
    }
}
