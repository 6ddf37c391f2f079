//! Whether the promotion gate protects the store (P14), for administrators.

mod stall;

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout};

use self::stall::Stall;
use super::gate::{Approval, Record};
use super::primary_monitor::PrimaryMonitor;
use crate::postgres::settings::{PostgresSettings, Replication};

const READ_INTERVAL: Duration = Duration::from_secs(2);
const READ_TIMEOUT: Duration = Duration::from_secs(5);

const UNGATED: &str = "a gateway that ignores the gate has a session. Upgrade every gateway, and configure the witness on each";

/// What the witness shows of the gate. Each text is a clause without a final period, and may add the next step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GateState {
    /// This installation cannot have the gate. [`PostgresSettings::gate`] returns this only under external failover.
    Unsupported(String),
    /// The record does not exist, so no gateway takes a lease.
    Off(String),
    /// The record exists, but a server could bypass it.
    Incomplete(String),
    /// The record exists.
    On {
        /// The record.
        record: Record<String>,
        /// Set while a driver reports that it can approve no server.
        blocked: Option<Blocked>,
    },
    /// The witness does not respond, or its record is unreadable.
    Unknown(String),
}

/// Why no server can be approved.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Blocked {
    /// The servers whose return can end the wait.
    pub waits_for: Vec<String>,
    /// A clause without a final period.
    pub reason: String,
}

/// Whether an election can lose an acknowledged write, and why.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Coverage {
    /// The record exists, and every gateway obeys it.
    Protected,
    /// The record or another part of the gate is missing, or a gateway ignores it.
    Unprotected(String),
    /// The administrator has declared that failover belongs to someone else.
    External(String),
    /// This gateway cannot find out.
    Unknown(String),
}

/// What administrators are told of the gate of one catalog database.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Protection {
    /// The verdict.
    pub coverage: Coverage,
    /// The approval in force.
    pub approved: Option<Approval<String>>,
    /// The servers that the record excludes.
    pub excluded: Vec<String>,
    /// Set while no server can be approved.
    pub blocked: Option<Blocked>,
}

impl Protection {
    /// `has_ungated_sessions` says whether a gateway that ignores the record has a session; `None` if unknown.
    pub fn of(state: GateState, has_ungated_sessions: Option<bool>) -> Self {
        let without_record = |coverage| Self { coverage, approved: None, excluded: Vec::new(), blocked: None };
        match state {
            GateState::Unsupported(reason) => without_record(Coverage::External(reason)),
            GateState::Off(reason) => Self {
                blocked: Some(Blocked { waits_for: Vec::new(), reason: reason.clone() }),
                ..without_record(Coverage::Unprotected(reason))
            },
            GateState::Incomplete(reason) => without_record(Coverage::Unprotected(reason)),
            GateState::Unknown(reason) => without_record(Coverage::Unknown(reason)),
            GateState::On { record, blocked } => Self {
                coverage: match has_ungated_sessions {
                    Some(false) => Coverage::Protected,
                    Some(true) => Coverage::Unprotected(UNGATED.to_owned()),
                    None => {
                        Coverage::Unknown("the gate is on, but only a primary shows whether every gateway obeys it".to_owned())
                    }
                },
                approved: Some(record.approved),
                excluded: record.excluded.into_iter().flatten().collect(),
                blocked,
            },
        }
    }
}

impl PostgresSettings {
    /// Asks the witness for the state of the gate. It needs no primary.
    pub async fn gate(&self) -> GateState {
        let state = match &self.witness {
            Some(witness) if self.replication == Replication::Required => timeout(READ_TIMEOUT, witness.gate()).await.ok(),
            _ => None,
        };
        self.interpret(state.unwrap_or_else(|| GateState::Unknown("the witness does not respond".to_owned())))
    }

    /// Under external failover, only a gate that works is of interest.
    fn interpret(&self, state: GateState) -> GateState {
        match state {
            GateState::Unsupported(reason) if self.needs_gate() => GateState::Off(reason),
            _ if self.needs_gate() || matches!(state, GateState::On { .. }) => state,
            _ if self.replication == Replication::Waived => {
                GateState::Unsupported("synchronous replication is waived".to_owned())
            }
            _ => GateState::Unsupported("postgresql.failover is external".to_owned()),
        }
    }
}

/// Keeps the monitor's view of the gate current, so that a status or a metric waits for no witness.
pub(super) async fn watch(monitor: Arc<PrimaryMonitor>, settings: PostgresSettings) {
    let mut stall = Stall::default();
    loop {
        let state = settings.gate().await;
        let is_gated = {
            let mut gate = monitor.gate.lock();
            gate.state = state;
            gate.is_on()
        };
        let overdue = if is_gated
            && monitor.verified_primary().is_none()
            && let Some(witness) = &settings.witness
        {
            let reports_primary = timeout(READ_TIMEOUT, witness.reports_primary()).await.ok().flatten();
            stall.observe(reports_primary, Instant::now())
        } else {
            stall = Stall::default();
            None
        };
        monitor.gate.lock().overdue = overdue;
        sleep(READ_INTERVAL).await;
    }
}

/// What a gateway has last learned of the gate.
pub(super) struct GateView {
    /// From [`watch`].
    state: GateState,
    /// From [`watch`] too. Set while an election does not end, whatever the state of the gate.
    overdue: Option<Blocked>,
    /// The record with which the witness last confirmed a primary.
    pub record: Option<Record<String>>,
    /// From the last heartbeat.
    pub has_ungated_sessions: Option<bool>,
}

impl GateView {
    pub(super) fn new(settings: &PostgresSettings) -> Self {
        let state = settings.interpret(GateState::Unknown("this gateway has not read the witness yet".to_owned()));
        Self { state, overdue: None, record: None, has_ungated_sessions: None }
    }

    /// Whether the record existed at the last confirmation, or at the last read.
    pub(super) fn is_on(&self) -> bool {
        self.record.is_some() || matches!(self.state, GateState::On { .. })
    }

    /// A published refusal can outlast the outage by a few seconds, so it does not count while the gateway `has_lease`.
    pub(super) fn protection(&self, has_lease: bool) -> Protection {
        let protection = Protection::of(self.state.clone(), self.has_ungated_sessions);
        let blocked = if has_lease { None } else { protection.blocked.or_else(|| self.overdue.clone()) };
        Protection { blocked, ..protection }
    }
}
