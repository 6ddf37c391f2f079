//! Shows that elections resume once the faults end.
//!
//! Stateright's `eventually` overlooks cycles, and this model is full of them. Instead, each state is the start of runs without
//! faults, which must end in a lease. The search's bounds do not apply to these runs. The cluster manager starts with any
//! candidate, and chooses the next server after each refusal.

use cairn_catalog::postgres::gate::Decision;

use super::scenario::Scenario;
use super::server::Role;
use super::state::{Action, GateModelState};
use super::{driver, first};
use crate::scenario::Manager;
use crate::servers::{NAMES, Name};

/// A restart, a withdrawal, an approval, and the decision to keep the new primary.
const DECISIONS_MAX: usize = 4;

/// A stalled driver either ends or writes, and the search visits both results without a run.
pub fn resumes(scenario: &Scenario, state: &GateModelState) -> bool {
    // Only an administrator ends a hold.
    let mut state = *state;
    state.accept_loss();
    state.run.is_some() || resumes_with(scenario, &state, &NAMES) || resumes_after_override(scenario, &state)
}

/// An excluded server's history file can make another server skip the approved timeline, and a first record needs two servers on
/// one timeline. Nothing else may need an override.
fn resumes_after_override(scenario: &Scenario, start: &GateModelState) -> bool {
    let mut state = *start;
    for name in NAMES {
        state[name].is_leased = false;
    }
    (start.has_followed_excluded || first::lacks_peers(start))
        && state.take(scenario, Action::Override(start.record.approved.server)).is_some()
        && resumes_with(scenario, &state, &NAMES)
}

/// A cluster manager holds no election while its primary runs. If no successor has started, that primary must serve again.
pub fn keeps_running_primary(scenario: &Scenario, start: &GateModelState) -> bool {
    let newest = NAMES.map(|name| start[name].newest_timeline).into_iter().max();
    let primary = NAMES.into_iter().find(|name| start[*name].is_primary() && Some(start[*name].newest_timeline) == newest);
    let mut state = *start;
    state.accept_loss();
    start.run.is_some()
        || !start.has_record
        || start.has_followed_excluded
        || primary.is_none_or(|primary| start.record.excludes(&primary) || elect(scenario, &mut state, &NAMES, primary))
}

/// While a gateway has a lease and no server is excluded, any two servers can continue without the third.
pub fn survives_any_loss(scenario: &Scenario, state: &GateModelState) -> bool {
    let is_healthy = state.has_record && state.has_lease() && state.record.excluded == [None; 2] && !state.has_followed_excluded;
    state.run.is_some() || !is_healthy || NAMES.into_iter().all(|lost| resumes_with(scenario, state, &lost.others()))
}

pub fn resumes_with(scenario: &Scenario, start: &GateModelState, running: &[Name]) -> bool {
    (0..running.len()).all(|first| {
        let mut state = *start;
        for name in NAMES {
            state[name].is_leased = false;
        }
        let mut candidates = running.iter().cycle().skip(first).take(running.len());
        candidates.any(|candidate| elect(scenario, &mut state, running, *candidate))
    })
}

/// Follows the gate's decisions on one candidate. Returns whether a gateway gets a lease.
fn elect(scenario: &Scenario, state: &mut GateModelState, running: &[Name], candidate: Name) -> bool {
    if !state.has_record && first::create(scenario, state, running, candidate).is_none() {
        return false;
    }
    for _ in 0..DECISIONS_MAX {
        settle(scenario, state, running, candidate);
        let reports = running.iter().map(|name| state[*name].report(*name)).collect();
        let decision = driver::ask(scenario, state.record, candidate, true, reports);
        if let Some((record, is_approval)) = driver::to_write(decision) {
            driver::write(state, record, is_approval);
        }
        match decision {
            Decision::Keep => return serve(scenario, state, running, candidate),
            Decision::Approve(_) => {
                state.take(scenario, Action::Admit);
                state.take(scenario, Action::Promote(candidate));
            }
            Decision::Restart(name) => {
                state.take(scenario, Action::Restart(name));
            }
            Decision::Withdraw(_) => {}
            Decision::Refuse(_) => return false,
        }
    }
    false
}

/// Finishes every promotion and every replay.
pub fn settle(scenario: &Scenario, state: &mut GateModelState, running: &[Name], candidate: Name) {
    for &name in running {
        if state[name].role == Role::Promoting {
            state.take(scenario, Action::Promote(name));
        }
        // Patroni demotes a primary that lacks the leader lock.
        if scenario.manager == Manager::Patroni && name != candidate && state[name].is_primary() {
            state.take(scenario, Action::Restart(name));
        }
        state[name].replay_all();
    }
}

/// Every running server must be able to follow the primary.
pub fn serve(scenario: &Scenario, state: &mut GateModelState, running: &[Name], primary: Name) -> bool {
    for &standby in running.iter().filter(|name| **name != primary) {
        if state.record.excludes(&standby) {
            state.take(scenario, Action::Copy { target: standby, source: primary });
        }
        state.take(scenario, Action::Rewind { target: standby, source: primary });
        while state.take(scenario, Action::Receive { standby, primary }).is_some() {}
        state[standby].replay_all();
        if state[standby].wal != state[primary].wal {
            return false;
        }
    }
    state.take(scenario, Action::TakeLease(primary)).is_some()
}
