//! The state of the whole system, and its steps.
//!
//! No state says that a datacentre has failed. A component that hangs or is partitioned takes no steps, a manager can replace
//! the primary at any time, and each query of the servers can miss one of them.

use cairn_catalog::postgres::gate::{Approval, Permit, Record};
use stateright::{Model, Property};

use crate::cloudnativepg::{self, Cluster};
use crate::gateways::{self, Gateway};
use crate::oracle::Oracle;
use crate::patroni::{self, Patroni};
use crate::repairs;
use crate::scenario::{Counts, Manager, Scenario};
use crate::servers::{self, NAMES, Name, SYSTEM, Server};
use crate::wal::Term;

pub const WRITES_MAX: usize = 2;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ManagerState {
    Patroni(Patroni),
    CloudNativePg(Cluster),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct ClusterState {
    pub servers: [Server; 3],
    pub gateways: [Gateway; 2],
    pub manager: ManagerState,
    /// The record of approvals (P14). Its approved server has always been promoted.
    pub record: Record<Name>,
    /// The primary on which each write's commit is still running. That primary does not show the write yet.
    pub running: [Option<Name>; WRITES_MAX],
    pub term: Term,
    pub used: Counts,
    pub oracle: Oracle,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    PostgreSql(servers::Step),
    Gateway(usize, gateways::Step),
    Patroni(patroni::Step),
    CloudNativePg(cloudnativepg::Step),
    Repair(repairs::Step),
}

/// With `?`, makes a step impossible unless the condition holds.
pub fn require(condition: bool) -> Option<()> {
    condition.then_some(())
}

impl ClusterState {
    /// The primary that the witness confirms, and that the manager sends the standbys to.
    pub fn leader(&self) -> Option<Name> {
        match &self.manager {
            ManagerState::Patroni(patroni) => patroni.lock,
            ManagerState::CloudNativePg(cluster) => cluster.leader(),
        }
    }

    pub fn is_synchronous(&self, standby: Name) -> bool {
        !matches!(&self.manager, ManagerState::Patroni(patroni) if patroni.excluded == Some(standby))
    }

    /// B and C start alike, so it is enough to search the runs in which B is promoted first.
    pub fn is_mirror_image(&self, winner: Name) -> bool {
        self.term == 0 && winner == Name::C
    }
}

impl Model for Scenario {
    type State = ClusterState;
    type Action = Action;

    fn init_states(&self) -> Vec<ClusterState> {
        vec![ClusterState {
            servers: NAMES.map(Server::new),
            gateways: Default::default(),
            manager: match self.manager {
                Manager::Patroni => ManagerState::Patroni(Patroni::new()),
                Manager::CloudNativePg => ManagerState::CloudNativePg(Cluster::new()),
            },
            record: Record {
                system: SYSTEM,
                first_timeline: 1,
                approved: Approval { server: Name::A, timeline: 1, permit: Permit::Standing },
                previous: None,
                excluded: [None; 2],
                is_proved: true,
            },
            running: Default::default(),
            term: 0,
            used: Counts::default(),
            oracle: Oracle::default(),
        }]
    }

    fn actions(&self, state: &ClusterState, actions: &mut Vec<Action>) {
        servers::offer(self, state, actions);
        gateways::offer(self, state, actions);
        match &state.manager {
            ManagerState::Patroni(patroni) => patroni.offer(self, state, actions),
            ManagerState::CloudNativePg(cluster) => {
                cluster.offer(self, state, actions);
                repairs::offer(self, state, actions);
            }
        }
    }

    fn next_state(&self, before: &ClusterState, action: Action) -> Option<ClusterState> {
        let mut state = *before;
        state.oracle.incidents = [None; WRITES_MAX];
        state.oracle.has_repaired = false;
        match (action, before.manager) {
            (Action::PostgreSql(step), _) => servers::take(&mut state, step)?,
            (Action::Gateway(index, step), _) => gateways::take(self, &mut state, index, step)?,
            (Action::Patroni(step), ManagerState::Patroni(patroni)) => {
                state.manager = ManagerState::Patroni(patroni.take(self, &mut state, step)?);
            }
            (Action::CloudNativePg(step), ManagerState::CloudNativePg(cluster)) => {
                state.manager = ManagerState::CloudNativePg(cluster.take(self, &mut state, step)?);
            }
            (Action::Repair(step), ManagerState::CloudNativePg(cluster)) => repairs::take(self, &mut state, cluster, step)?,
            _ => unreachable!("a step of the other manager"),
        }
        state.judge_step(before);
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        self.properties.clone()
    }
}
