//! Shows that elections resume although one server fails in every promotion (ADR 118).
//!
//! As in `recovery`, each state is the start of runs that must end in a lease. Patroni makes the worst choice: the broken server
//! takes the leader lock first, and keeps it until the hook refuses it or a watcher revokes it.

use cairn_catalog::postgres::gate::{Contest, Decision};

use super::scenario::{Condition, Scenario};
use super::state::{Action, GateModelState};
use super::{driver, recovery};
use crate::servers::{NAMES, Name};

/// An earlier approval ends in two decisions, and the broken server's in three. The rest are for refusals and the successor.
const DECISIONS_MAX: usize = 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    FullDisk,
    /// The server crashes before it has written its history file, and restarts with the lock.
    Crash,
    /// The hook exits before it reaches the gate, or Patroni never takes the lock.
    HookFails,
    HookHangsBeforeApproval,
    HookHangsAfterApproval,
}

pub fn resumes(scenario: &Scenario, state: &GateModelState) -> bool {
    let faults = [Fault::FullDisk, Fault::Crash, Fault::HookFails, Fault::HookHangsBeforeApproval, Fault::HookHangsAfterApproval];
    faults.into_iter().all(|fault| resumes_despite(scenario, state, fault))
}

pub fn resumes_despite(scenario: &Scenario, state: &GateModelState, fault: Fault) -> bool {
    state.run.is_some() || NAMES.into_iter().all(|broken| is_awaited(state, broken) || elect(scenario, *state, broken, fault))
}

/// The store must wait for a server that has started a timeline, until another server has followed it.
fn is_awaited(state: &GateModelState, name: Name) -> bool {
    let timeline = state[name].newest_timeline;
    let mut approvals = state.record.previous.into_iter().chain([state.record.approved]);
    approvals.any(|approval| approval.server == name && approval.timeline == i64::from(timeline))
        && name.others().into_iter().all(|other| state[other].wal.timeline() < timeline)
}

/// Returns whether a gateway gets a lease on a healthy server, with every promised write.
fn elect(scenario: &Scenario, mut state: GateModelState, broken: Name, fault: Fault) -> bool {
    for name in NAMES {
        state[name].is_leased = false;
    }
    if !state[broken].is_standby() {
        state.take(scenario, Action::Restart(broken));
    }
    let mut failed = Vec::new();
    let mut holder = broken;
    for _ in 0..DECISIONS_MAX {
        recovery::settle(scenario, &mut state, &NAMES, holder);
        let record = state.record;
        let reports = NAMES.map(|name| state[name].report(name));
        let contest = |failed: &[Name]| Contest {
            record: &record,
            reports: &reports,
            eligible: NAMES.to_vec(),
            failed: if scenario.lacks(Condition::Failures) { Vec::new() } else { failed.to_vec() },
            proposed: None,
        };
        let decision = driver::ask(scenario, record, holder, true, reports.to_vec());
        let fault = (holder == broken).then_some(fault);
        let is_approval = matches!(decision, Decision::Approve(_));
        if is_approval && fault == Some(Fault::FullDisk) {
            failed.push(broken);
        }
        let mut hangs = fault == Some(Fault::HookHangsBeforeApproval);
        match decision {
            _ if hangs => {}
            _ if fault == Some(Fault::HookFails) => {
                failed.push(broken);
                holder = *contest(&failed).best().expect("every server reports");
            }
            Decision::Keep => return recovery::serve(scenario, &mut state, &NAMES, holder) && !state.has_stale_read(),
            Decision::Approve(_) if contest(&failed).successor(&holder).is_some() => {
                holder = *contest(&failed).best().expect("every server reports");
            }
            Decision::Approve(next) => {
                if fault != Some(Fault::FullDisk) {
                    driver::write(&mut state, next, true);
                }
                match fault {
                    None => _ = state.take(scenario, Action::Promote(holder)),
                    Some(Fault::Crash) => _ = state.take(scenario, Action::Restart(holder)),
                    Some(fault) => hangs = fault == Fault::HookHangsAfterApproval,
                }
            }
            Decision::Restart(name) => _ = state.take(scenario, Action::Restart(name)),
            Decision::Withdraw(next) => {
                failed.push(record.approved.server);
                driver::write(&mut state, next, false);
            }
            Decision::Refuse(_) => holder = *contest(&failed).best().expect("every server reports"),
        }
        if hangs && !scenario.lacks(Condition::Revocation) {
            holder = Contest { record: &state.record, ..contest(&failed) }.rival(&broken).copied().unwrap_or(broken);
            failed.push(broken);
        }
    }
    false
}
