//! A driver of the gate, which can stall for any time between its steps.
//!
//! One run at a time is enough. Of concurrent runs, only the first compare-and-swap succeeds, and a refusal changes nothing. For
//! the same reason, the model drops a run when the witness changes, and needs no revision numbers.

use cairn_catalog::postgres::gate::{Decision, Observation, Permit, Record, WalReport, decide, decide_override};

use super::scenario::{Condition, Scenario};
use super::server::{ENDED, RUNNING, Role, Server};
use super::state::{Action, GateModelState};
use crate::scenario::Manager;
use crate::servers::{NAMES, Name};
use crate::state::require;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Run {
    /// It has read the witness, and has one server's report.
    Querying { is_fenced: bool, first: WalReport<Name> },
    /// It has decided. With `is_approval`, a successful write lets the candidate promote.
    Writing { record: Record<Name>, is_approval: bool },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// Reads the witness, and queries this server.
    Begin(Name),
    /// Queries each of the two other servers that responds, and decides.
    Decide {
        candidate: Name,
        responds: [bool; 2],
    },
    CompareAndSwap,
    /// Another driver takes all its steps at once.
    Overtake {
        candidate: Name,
    },
}

pub fn offer(scenario: &Scenario, state: &GateModelState, actions: &mut Vec<Action>) {
    let mut offer = |step| actions.push(Action::Driver(step));
    for name in NAMES.into_iter().filter(|_| state.has_record) {
        match state.run {
            // An excluded server's report is always among the later ones. Outdated copies of it would only multiply the states.
            None if !state.record.excludes(&name) => offer(Step::Begin(name)),
            // The operator leaves the approved instance alone, because its permit stands.
            Some(Run::Querying { .. }) if scenario.manager == Manager::CloudNativePg && name == state.record.approved.server => {}
            Some(Run::Querying { .. }) => {
                for responds in [[false, false], [false, true], [true, false], [true, true]] {
                    offer(Step::Decide { candidate: name, responds });
                }
            }
            Some(Run::Writing { .. }) if scenario.lacks(Condition::SameRecord) => offer(Step::Overtake { candidate: name }),
            None | Some(Run::Writing { .. }) => {}
        }
    }
    offer(Step::CompareAndSwap);
}

pub fn take(scenario: &Scenario, state: &mut GateModelState, step: Step) -> Option<()> {
    match (step, state.run) {
        (Step::Begin(name), None) => {
            state.run = Some(Run::Querying { is_fenced: !state.has_lease(), first: state[name].report(name) });
        }
        (Step::Decide { candidate, responds }, Some(Run::Querying { is_fenced, first })) => {
            let mut reports = vec![first];
            for (name, responds) in first.server.others().into_iter().zip(responds) {
                if responds {
                    reports.push(state[name].report(name));
                }
            }
            let (record, is_approval) = to_write(ask(scenario, state.record, candidate, is_fenced, reports))?;
            require(record.approved.timeline <= i64::from(scenario.promotions) + 1)?;
            state.run = Some(Run::Writing { record, is_approval });
        }
        (Step::CompareAndSwap, Some(Run::Writing { record, is_approval })) => {
            state.run = None;
            write(state, record, is_approval);
        }
        (Step::Overtake { candidate }, _) => {
            let reports = NAMES.map(|name| state[name].report(name)).to_vec();
            let (record, is_approval) = to_write(ask(scenario, state.record, candidate, !state.has_lease(), reports))?;
            require(record.approved.timeline <= i64::from(scenario.promotions) + 1)?;
            write(state, record, is_approval);
        }
        _ => return None,
    }
    Some(())
}

/// The record to write, and whether it is an approval. The cluster manager restarts servers without being asked.
pub fn to_write(decision: Decision<Name>) -> Option<(Record<Name>, bool)> {
    match decision {
        Decision::Approve(record) => Some((record, true)),
        Decision::Withdraw(record) => Some((record, false)),
        Decision::Keep | Decision::Restart(_) | Decision::Refuse(_) => None,
    }
}

/// `pre_promote` lets only the incarnation that ran it promote. A standing permit takes effect in [`Action::Admit`].
pub fn write(state: &mut GateModelState, record: Record<Name>, is_approval: bool) {
    if record.is_proved && record.excluded != [None; 2] {
        // A server can follow the excluded one between its report and this write.
        let reported = if state.has_record { record.approved.timeline } else { record.first_timeline };
        let has_moved_on = |name: &Name| !record.excludes(name) && i64::from(state[*name].newest_timeline) > reported;
        state.has_followed_excluded |= NAMES.iter().any(has_moved_on);
    }
    state.record = record;
    state.has_record = true;
    state.is_marked = false;
    let server = &mut state[record.approved.server];
    if is_approval && record.approved.permit == Permit::Only(RUNNING) && server.role == Role::Standby {
        server.role = Role::Permitted;
    }
}

/// Calls the product, with the one input falsified that the scenario's removed condition tests.
pub fn ask(
    scenario: &Scenario,
    mut record: Record<Name>,
    candidate: Name,
    is_fenced: bool,
    mut reports: Vec<WalReport<Name>>,
) -> Decision<Name> {
    let approved = record.approved;
    let excluded = record.excluded;
    let absent = |name: Name| WalReport { incarnation: ENDED + 1, ..Server::new(Role::Standby).report(name) };
    let is_silent = |reports: &[WalReport<Name>], name| reports.iter().all(|report| report.server != name);
    match scenario.removed {
        Some(Condition::SecondServer) if reports.len() == 1 => reports.push(absent(reports[0].server.others()[0])),
        Some(Condition::ApprovedResponds) if is_silent(&reports, approved.server) => reports.push(absent(approved.server)),
        Some(Condition::Excluded) => record.excluded = [None; 2],
        Some(Condition::Withdrawal) => record.previous = None,
        Some(Condition::Restarted) if candidate != approved.server => record.approved.permit = Permit::Only(ENDED + 1),
        _ => {}
    }
    for report in &mut reports {
        let is_candidate = report.server == candidate;
        match scenario.removed {
            Some(Condition::Position) if !is_candidate => report.replayed = 0,
            Some(Condition::FinalPosition) => report.is_waiting_for_wal = true,
            Some(Condition::ReceivedTimeline) if !is_candidate => report.replayed = report.received.unwrap_or(report.replayed),
            Some(Condition::ApprovedTimeline) if is_candidate => report.timeline = approved.timeline,
            Some(Condition::ReplayedTimeline) if is_candidate => report.timeline = report.newest_timeline,
            Some(Condition::Unused) if !is_candidate => report.newest_timeline = 1,
            _ => {}
        }
    }
    let observation = Observation {
        candidate: &candidate,
        is_fenced: is_fenced || scenario.lacks(Condition::Fenced),
        has_standing_permits: scenario.manager == Manager::CloudNativePg,
        reports: &reports,
    };
    let mut decision = decide(&record, &observation);
    if scenario.lacks(Condition::Excluded)
        && let Decision::Approve(record) | Decision::Withdraw(record) = &mut decision
    {
        record.excluded = excluded;
    }
    decision
}

/// The record of an override. Under Patroni, the chosen server must still pass `pre_promote`.
pub fn ask_override(scenario: &Scenario, chosen: WalReport<Name>, is_fenced: bool) -> Option<Record<Name>> {
    let has_standing_permits = scenario.manager == Manager::CloudNativePg;
    let observation = Observation { candidate: &chosen.server, is_fenced, has_standing_permits, reports: &[chosen] };
    to_write(decide_override(&observation, chosen.server.others())).map(|(record, _)| record)
}

/// Marks every stored copy of a server's incarnation as ended. Two copies that differed must still differ.
pub fn end_incarnation(state: &mut GateModelState, name: Name) {
    let was_ended = state.record.approved.server == name && state.record.approved.permit == Permit::Only(ENDED);
    end_permits(&mut state.record, name);
    match &mut state.run {
        Some(Run::Querying { first, .. }) if first.server == name && first.incarnation == RUNNING => {
            first.incarnation = if was_ended { ENDED + 1 } else { ENDED };
        }
        Some(Run::Writing { record, .. }) => end_permits(record, name),
        _ => {}
    }
}

fn end_permits(record: &mut Record<Name>, name: Name) {
    for approval in record.previous.iter_mut().chain([&mut record.approved]) {
        if approval.server == name && approval.permit == Permit::Only(RUNNING) {
            approval.permit = Permit::Only(ENDED);
        }
    }
}

impl GateModelState {
    /// Makes the compare-and-swap of the current run fail.
    pub fn lift_fence(&mut self, scenario: &Scenario) {
        if !scenario.lacks(Condition::SameFence) {
            self.run = None;
        }
    }

    pub fn is_withdrawing(&self) -> bool {
        self.has_record
            && matches!(self.run, Some(Run::Writing { record, .. }) if record.approved.timeline < self.record.approved.timeline)
    }
}
