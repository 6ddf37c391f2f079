//! The gateways: leases, comparisons, writes and reads. The product's own functions make the decisions.

use cairn_catalog::postgres::decisions::{self, History, LeaseDecision, Progress, ProvenHeartbeat};

use crate::scenario::{Event, Rule, Scenario};
use crate::servers::{NAMES, Name};
use crate::state::{Action, ClusterState, ManagerState, require};
use crate::wal::{Content, Position, Term, Write};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct LastHeartbeat {
    primary: Name,
    term: Term,
    /// The servers that had diverged then, and so can never show it.
    had_diverged: [bool; 3],
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Gateway {
    pub lease: Option<Name>,
    /// `None` unless the other two servers are the processes that were standbys then (P6).
    last: Option<LastHeartbeat>,
    /// The write whose response it awaits under its lease.
    awaited: Option<Write>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// Compares the servers that respond, and sends a heartbeat. If that writes WAL, a later heartbeat takes the lease.
    Heartbeat {
        primary: Name,
        silent: Option<Name>,
    },
    LeaseLapses,
    Commit,
    Acknowledge,
    ReadPrimary,
    ReadStandbys,
}

pub fn offer(scenario: &Scenario, state: &ClusterState, actions: &mut Vec<Action>) {
    for (index, gateway) in state.gateways[..scenario.gateways].iter().enumerate() {
        let mut offer = |step| actions.push(Action::Gateway(index, step));
        let is_confirmed = |primary: &Name| state.leader() == Some(*primary) || !scenario.has(Rule::Witness);
        for primary in state.primaries().filter(|primary| is_confirmed(primary) && state.is_permitted(scenario, *primary)) {
            for silent in primary.at_most_one_other() {
                offer(Step::Heartbeat { primary, silent });
            }
        }
        if gateway.lease.is_some() {
            offer(Step::LeaseLapses);
            if gateway.awaited.is_some() {
                offer(Step::Acknowledge);
            } else if state.used.writes < scenario.bounds.writes && index <= state.used.writes.into() {
                // The gateways start alike, so the first write can be left to the first one.
                offer(Step::Commit);
            }
        }
        if scenario.allows(Event::Read) {
            offer(if gateway.lease.is_some() { Step::ReadPrimary } else { Step::ReadStandbys });
        }
    }
}

pub fn take(scenario: &Scenario, state: &mut ClusterState, index: usize, step: Step) -> Option<()> {
    let gateway = state.gateways[index];
    match step {
        Step::Heartbeat { primary, silent } => Heartbeat { scenario, index, primary, silent }.send(state),
        Step::LeaseLapses => state.gateways[index].end_lease(),
        Step::Commit => {
            let write = state.used.writes;
            state.used.writes += 1;
            state[gateway.lease?].wal.append(Content::Write(write));
            state.running[usize::from(write)] = gateway.lease;
            state.gateways[index].awaited = Some(write);
        }
        Step::Acknowledge => {
            let primary = gateway.lease?;
            let write = state.gateways[index].awaited.take()?;
            require(state[primary].wal.find(Content::Write(write))?.end <= state[primary].released)?;
            state.running[usize::from(write)] = None;
            state.judge_acknowledgement(primary, write);
        }
        Step::ReadPrimary => state.judge_read(gateway.lease?),
        Step::ReadStandbys => state.judge_read(standby_reader(scenario, state, gateway.last?)?),
    }
    Some(())
}

/// P6.
fn standby_reader(scenario: &Scenario, state: &ClusterState, last: LastHeartbeat) -> Option<Name> {
    require(state.is_quiescent() || !scenario.has(Rule::Quiescence))?;
    let standbys = last.primary.others();
    require(!standbys.iter().any(|name| state[*name].is_primary && state[*name].wal.has_row(state[*name].wal.term())))?;
    let progress = standbys.map(|name| {
        let received = if state[name].is_primary { state[name].wal.fork() } else { state[name].wal.end() }.into();
        Progress { received, replayed: received, is_promoted: state[name].is_primary }
    });
    let will_consult_both = match &state.manager {
        ManagerState::Patroni(patroni) => patroni.excluded.is_none() && patroni.sync_leader == last.primary,
        ManagerState::CloudNativePg(cluster) => !cluster.has_fence(),
    };
    let is_leader = state.leader() == Some(last.primary) && state.is_permitted(scenario, last.primary);
    let is_durable = (is_leader && will_consult_both) || !scenario.has(Rule::DurableRead);
    let durable = if is_durable { decisions::at_risk(&progress, None) } else { None };
    let reader = standbys[decisions::reader(&progress, durable)?];
    let shows_heartbeat = state[reader].wal.has_row(last.term) && !last.had_diverged[reader as usize];
    (shows_heartbeat || !scenario.has(Rule::ReaderShowsHeartbeat)).then_some(reader)
}

struct Heartbeat<'a> {
    scenario: &'a Scenario,
    index: usize,
    primary: Name,
    silent: Option<Name>,
}

impl Heartbeat<'_> {
    fn send(&self, state: &mut ClusterState) {
        let Self { scenario, index, primary, silent } = *self;
        let is_successor = |other: Name| state[other].is_primary && state[other].wal.timeline > state[primary].wal.timeline;
        let is_replaced = primary.others_but(silent).any(is_successor);
        // The connection's lane is the first commit on a new primary, and waits for a standby.
        let has_lane = state[primary].released > state[primary].wal.fork();
        if !is_replaced {
            if !has_lane {
                return;
            }
            if state.leader() == Some(primary) && scenario.has(Rule::Overtake) {
                self.overtake(state);
            }
            self.write(state);
            if !self.is_proven(state) {
                return;
            }
            state.note_comparison(primary, silent);
        }
        let has_lease = state.gateways[index].lease == Some(primary);
        let mut heartbeat = ProvenHeartbeat { is_disqualified: is_replaced, has_lease, is_readmitted: false };
        if decisions::lease(heartbeat) == LeaseDecision::Readmit {
            heartbeat.is_readmitted = self.readmit(state);
        }
        let decision = decisions::lease(heartbeat);
        if decision != LeaseDecision::Grant || !has_lease {
            state.gateways[index].end_lease();
        }
        if decision == LeaseDecision::Grant {
            let can_read = scenario.allows(Event::Read) && state.primaries().count() == 1;
            state.gateways[index].lease = Some(primary);
            let had_diverged = NAMES.map(|name| state.has_diverged(name, primary));
            state.gateways[index].last =
                can_read.then_some(LastHeartbeat { primary, term: state[primary].wal.term(), had_diverged });
        }
    }

    /// P11.
    fn overtake(&self, state: &mut ClusterState) {
        let others: Vec<History> = self.primary.others_but(self.silent).map(|other| history(state, other)).collect();
        if let Some(rival) = decisions::compare(&history(state, self.primary), &others).overtake {
            state[self.primary].wal.overtake(Position::try_from(rival).unwrap());
        }
    }

    /// The SQL function `beat`. A heartbeat has no record of its own, unless it breaks a tie.
    fn write(&self, state: &mut ClusterState) {
        let mut wal = state[self.primary].wal;
        if !wal.has_row(wal.term()) {
            if self.scenario.has(Rule::LeaveFork) {
                wal.overtake(wal.end());
            }
            wal.append(Content::Row);
        }
        if state.servers.iter().any(|other| other.wal.end() == wal.end() && !other.wal.is_prefix_of(&wal)) {
            wal.append(Content::Filler);
        }
        state[self.primary].wal = wal;
    }

    /// Whether the heartbeat commits, and passes `was_awaited` (P3).
    fn is_proven(&self, state: &ClusterState) -> bool {
        let primary = &state[self.primary];
        let proves = |standby: Name| {
            let server = &state[standby];
            let was_sent = server.source == Some(self.primary) && server.wal.timeline == primary.wal.timeline;
            let is_enough =
                |claim| claim == primary.wal.end() || (claim > primary.wal.end() && !self.scenario.has(Rule::PlausibleClaim));
            if state.has_diverged(standby, self.primary) {
                was_sent && server.false_claim(primary).is_some_and(is_enough)
            } else {
                state.has_caught_up(standby, self.primary)
            }
        };
        let is_awaited = primary.released != Position::MAX
            && self.primary.others().into_iter().any(|standby| state.is_synchronous(standby) && proves(standby));
        primary.released >= primary.wal.end() && (is_awaited || !self.scenario.has(Rule::Proof))
    }

    fn readmit(&self, state: &mut ClusterState) -> bool {
        let timeline = state[self.primary].wal.timeline;
        let is_admitted = match &mut state.manager {
            ManagerState::Patroni(patroni) => patroni.readmits(self.scenario, timeline),
            ManagerState::CloudNativePg(cluster) => !self.scenario.has(Rule::Fence) || cluster.readmit(timeline),
        };
        if is_admitted && self.scenario.has(Rule::AwaitCommits) {
            // A commit that another gateway still awaits is younger than a lease.
            for write in state.writes().filter(|write| state.gateways.iter().all(|other| other.awaited != Some(*write))) {
                state.running[usize::from(write)].take_if(|server| *server == self.primary);
            }
        }
        is_admitted
    }
}

fn history(state: &ClusterState, name: Name) -> History {
    let wal = &state[name].wal;
    History {
        server: name.text().to_owned(),
        opened_ms: wal.find(Content::Row).map_or(0, |row| row.term.into()),
        position: wal.end().into(),
        replayed: (!state[name].is_primary).then_some(wal.end().into()),
        claimed: 0,
    }
}

impl Gateway {
    fn end_lease(&mut self) {
        self.lease = None;
        self.awaited = None;
    }
}

impl ClusterState {
    pub fn writes(&self) -> std::ops::Range<Write> {
        0..self.used.writes
    }

    pub fn shows(&self, server: Name, write: Write) -> bool {
        self[server].wal.has(write) && self.running[usize::from(write)] != Some(server)
    }

    /// The model has no clock. It assumes that standbys which stand still for longer than a lease prove this.
    pub fn is_quiescent(&self) -> bool {
        self.gateways.iter().all(|gateway| gateway.lease.is_none())
    }

    /// The server's process has ended.
    pub fn disconnect_gateways(&mut self, server: Name) {
        for gateway in &mut self.gateways {
            gateway.last.take_if(|last| last.primary != server);
            if gateway.lease == Some(server) {
                gateway.end_lease();
            }
        }
        self.running = self.running.map(|primary| primary.filter(|primary| *primary != server));
    }
}
