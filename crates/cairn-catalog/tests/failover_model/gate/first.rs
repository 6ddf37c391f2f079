//! A cluster without a record: how it comes to that, and the steps towards the first record (ADR 122).

use cairn_catalog::postgres::gate::{Approval, Census, Observation, Record, WalReport, decide_first};

use super::driver::{self, Run};
use super::recovery;
use super::scenario::{Condition, Event, Scenario};
use super::server::{Entry, Role};
use super::state::{Action, GateModelState};
use crate::scenario::Manager;
use crate::servers::NAMES;
use crate::servers::Name::{self, A, B, C};
use crate::state::require;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    LoseRecord,
    /// A driver queries the servers and decides. Its compare-and-swap is a later step.
    Decide {
        candidate: Name,
        silent: Option<Name>,
    },
    /// The same, for the end of an exclusion.
    Readmit,
    /// The cluster manager's choice passes without a record.
    Bypass(Name),
    /// An administrator keeps a held primary.
    AcceptLoss,
}

pub fn initial_states(scenario: &Scenario) -> Vec<GateModelState> {
    let mut healthy = GateModelState::new(scenario);
    healthy.has_record = !scenario.allows(Event::NewCluster) && !scenario.allows(Event::Upgrade);
    if !scenario.allows(Event::Upgrade) {
        return vec![healthy];
    }
    // B has won an election without the write that A and C have acknowledged.
    let mut wrong = healthy;
    (wrong.promised, wrong.writes, wrong[A].role) = (1, 1, Role::Standby);
    wrong[A].append(Entry::Write(0));
    wrong[C].append(Entry::Write(0));
    wrong[B].begin_promotion();
    wrong[B].finish_promotion(B);
    let mut held = wrong;
    held[B].is_held = true;
    let mut rewound = held;
    rewound[A] = held[B];
    rewound[A].role = Role::Standby;
    // An older gateway has stored the hold only after the first record was written.
    let mut late = rewound;
    let approved = Approval { server: B, timeline: 2, ..healthy.record.approved };
    late.record = Record { first_timeline: 2, approved, excluded: [Some(C), None], is_proved: true, ..healthy.record };
    late.has_record = true;
    vec![healthy, wrong, held, rewound, late]
}

pub fn offer(scenario: &Scenario, state: &GateModelState, actions: &mut Vec<Action>) {
    let mut offer_if = |is_possible: bool, step| actions.extend(is_possible.then_some(Action::First(step)));
    let is_original = state.has_record && !state.record.is_proved && !state.is_overridden();
    offer_if(scenario.allows(Event::LostRecord) && is_original, Step::LoseRecord);
    offer_if(state.record.is_proved && state.run.is_none(), Step::Readmit);
    offer_if(NAMES.iter().any(|name| state[*name].is_held && state[*name].is_primary()), Step::AcceptLoss);
    for candidate in NAMES.into_iter().filter(|_| !state.has_record) {
        offer_if(scenario.lacks(Condition::ElectionsNeedRecord), Step::Bypass(candidate));
        for silent in candidate.at_most_one_other() {
            offer_if(state.run.is_none(), Step::Decide { candidate, silent });
        }
    }
}

pub fn take(scenario: &Scenario, state: &mut GateModelState, step: Step) -> Option<()> {
    match step {
        Step::LoseRecord => (state.record, state.has_record, state.run) = (GateModelState::new(scenario).record, false, None),
        Step::Decide { candidate, silent } => {
            let record = decide(scenario, state, candidate, silent)?;
            require(record.approved.timeline <= i64::from(scenario.promotions) + 1)?;
            state.run = Some(Run::Writing { record, is_approval: !state[candidate].is_primary() });
        }
        Step::Readmit => {
            let primary = state.record.approved.server;
            let followers =
                if scenario.lacks(Condition::Follower) { primary.others().to_vec() } else { followers(state, primary) };
            let record = state.record.with_followers(&reports(scenario, state, None), &followers)?;
            state.run = Some(Run::Writing { record, is_approval: false });
        }
        Step::Bypass(name) => {
            require(state[name].role == Role::Standby && state[name].newest_timeline <= scenario.promotions)?;
            state[name].role = Role::Permitted;
        }
        Step::AcceptLoss => state.accept_loss(),
    }
    Some(())
}

/// A driver omits each server that could still use a permit.
fn reports(scenario: &Scenario, state: &GateModelState, silent: Option<Name>) -> Vec<WalReport<Name>> {
    let is_settled = |name: &Name| matches!(state[*name].role, Role::Standby | Role::Primary);
    let counts = |name: &Name| Some(*name) != silent && (is_settled(name) || scenario.lacks(Condition::NoEarlierPermit));
    NAMES.into_iter().filter(counts).map(|name| state[name].report(name)).collect()
}

fn followers(state: &GateModelState, primary: Name) -> Vec<Name> {
    primary.others().into_iter().filter(|name| state[*name].follows(&state[primary])).collect()
}

/// Calls the product, with the one input or result falsified that the scenario's removed condition tests.
fn decide(scenario: &Scenario, state: &GateModelState, candidate: Name, silent: Option<Name>) -> Option<Record<Name>> {
    let mut reports = reports(scenario, state, silent);
    let mut followers = followers(state, candidate);
    if scenario.lacks(Condition::Peer) {
        let timeline = state[candidate].wal.timeline().into();
        for report in &mut reports {
            (report.timeline, report.newest_timeline) = (timeline, timeline);
        }
        followers = candidate.others().to_vec();
    }
    let observation = Observation {
        candidate: &candidate,
        is_fenced: !state.has_lease() || scenario.lacks(Condition::FirstFenced),
        has_standing_permits: scenario.manager == Manager::CloudNativePg,
        reports: &reports,
    };
    let is_held = reports.iter().any(|report| state[report.server].is_held) && !scenario.lacks(Condition::NoRecordWhileHeld);
    let mut record = decide_first(&Census { observation, servers: &NAMES, followers: &followers, is_held }).ok()?;
    match scenario.removed {
        Some(Condition::ThirdExcluded) => record.excluded = [None; 2],
        Some(Condition::SecondExcluded) => record.excluded[1] = None,
        _ => {}
    }
    Some(record)
}

/// Creates the record in a run without faults, and promotes a candidate that is a standby.
pub fn create(scenario: &Scenario, state: &mut GateModelState, running: &[Name], candidate: Name) -> Option<()> {
    for &name in running {
        if state[name].role == Role::Permitted {
            state.take(scenario, Action::Restart(name));
        }
    }
    recovery::settle(scenario, state, running, candidate);
    for standby in followers(state, candidate).into_iter().filter(|name| running.contains(name)) {
        while state.take(scenario, Action::Receive { standby, primary: candidate }).is_some() {}
        state[standby].replay_all();
    }
    let record = decide(scenario, state, candidate, NAMES.into_iter().find(|name| !running.contains(name)))?;
    let is_approval = !state[candidate].is_primary();
    driver::write(state, record, is_approval);
    if is_approval {
        state.take(scenario, Action::Admit);
        state.take(scenario, Action::Promote(candidate));
    }
    Some(())
}

fn are_peers(state: &GateModelState, names: &[Name]) -> bool {
    let timeline = state[names[0]].newest_timeline;
    names.iter().all(|name| state[*name].newest_timeline == timeline && state[*name].wal.timeline() == timeline)
}

/// Whether there is no record, and no two servers share a timeline.
pub fn lacks_peers(state: &GateModelState) -> bool {
    !state.has_record && !NAMES.into_iter().any(|name| are_peers(state, &name.others()))
}

/// While all three servers are on one timeline, any two of them can continue without the third and without the record.
pub fn survives_both(scenario: &Scenario, start: &GateModelState) -> bool {
    let mut state = *start;
    let is_healthy = start.has_lease() && are_peers(start, &NAMES) && start.record.excluded == [None; 2];
    state.take(scenario, Action::First(Step::LoseRecord));
    !is_healthy || NAMES.into_iter().all(|lost| recovery::resumes_with(scenario, &state, &lost.others()))
}
