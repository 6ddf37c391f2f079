//! PostgreSQL: replication, acknowledgements, promotion and `pg_rewind`.

use std::ops::{Index, IndexMut};

use cairn_catalog::postgres::gate::{Decision, Observation, Record, WalReport, decide};

use crate::scenario::{Event, Rule, Scenario};
use crate::state::{Action, ClusterState, require};
use crate::wal::{Position, SEGMENT, Wal, segment_start};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Name {
    A,
    B,
    C,
}

pub const SYSTEM: i64 = 1;
pub const NAMES: [Name; 3] = [Name::A, Name::B, Name::C];

impl Name {
    pub fn others(self) -> [Self; 2] {
        match self {
            Self::A => [Self::B, Self::C],
            Self::B => [Self::A, Self::C],
            Self::C => [Self::A, Self::B],
        }
    }

    /// The choices of the one other server that a fault affects.
    pub fn at_most_one_other(self) -> [Option<Self>; 3] {
        [None, Some(self.others()[0]), Some(self.others()[1])]
    }

    pub fn others_but(self, silent: Option<Self>) -> impl Iterator<Item = Self> {
        self.others().into_iter().filter(move |other| Some(*other) != silent)
    }

    pub fn text(self) -> &'static str {
        ["A", "B", "C"][self as usize]
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Server {
    pub wal: Wal,
    pub is_primary: bool,
    /// The primary that a standby last connected to, while that one runs.
    pub source: Option<Name>,
    /// The highest timeline of which it has a history file.
    pub known_timeline: u8,
    /// A primary's commits up to this position do not wait. PostgreSQL never lowers it.
    pub released: Position,
}

impl Server {
    pub fn new(name: Name) -> Self {
        let is_primary = name == Name::A;
        let source = (!is_primary).then_some(Name::A);
        Self { wal: Wal::new(), is_primary, source, known_timeline: 1, released: is_primary.into() }
    }

    fn report(&self, server: Name) -> WalReport<Name> {
        WalReport {
            server,
            incarnation: 0,
            system: SYSTEM,
            is_primary: self.is_primary,
            is_waiting_for_wal: !self.is_primary,
            received: None,
            replayed: self.wal.end().into(),
            timeline: self.wal.timeline.into(),
            newest_timeline: self.known_timeline.into(),
        }
    }

    /// The position that this diverged standby reports as flushed. `None` if the primary refuses its request for WAL.
    pub fn false_claim(&self, primary: &Self) -> Option<Position> {
        let start = segment_start(self.wal.end());
        let sent = primary.wal.end_of_timeline(self.wal.timeline).filter(|end| start <= *end)?;
        // With a reused timeline number, it also flushes WAL that it cannot replay.
        Some(self.wal.end().max(sent.min(start + SEGMENT - 1)))
    }
}

impl Index<Name> for ClusterState {
    type Output = Server;

    fn index(&self, name: Name) -> &Server {
        &self.servers[name as usize]
    }
}

impl IndexMut<Name> for ClusterState {
    fn index_mut(&mut self, name: Name) -> &mut Server {
        &mut self.servers[name as usize]
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// A standby connects if necessary, receives what it can, and reports its position.
    Replicate { standby: Name, primary: Name },
    /// A primary writes WAL that waits for no standby, up to the end of this segment or of a later one.
    Vacuum { primary: Name, segments: u8 },
    /// A manager that is not strict empties `synchronous_standby_names`.
    StopWaiting(Name),
}

pub fn offer(scenario: &Scenario, state: &ClusterState, actions: &mut Vec<Action>) {
    let mut offer = |step| actions.push(Action::PostgreSql(step));
    for primary in state.primaries() {
        let is_leader = state.leader() == Some(primary);
        for standby in primary.others() {
            if !state[standby].is_primary && (is_leader || state[standby].source == Some(primary)) {
                offer(Step::Replicate { standby, primary });
            }
        }
        // Such WAL matters when it ends up beyond a fork.
        if !is_leader && state.used.vacuums < scenario.bounds.vacuums {
            offer(Step::Vacuum { primary, segments: 1 });
            offer(Step::Vacuum { primary, segments: 2 });
        }
        if scenario.allows(Event::LaxManager) && !state[primary].wal.has_row(state[primary].wal.term()) {
            offer(Step::StopWaiting(primary));
        }
    }
}

pub fn take(state: &mut ClusterState, step: Step) -> Option<()> {
    match step {
        Step::Replicate { standby, primary } => state.replicate(standby, primary)?,
        Step::Vacuum { primary, segments } => {
            state.used.vacuums += 1;
            let wal = &mut state[primary].wal;
            wal.fill_to(segment_start(wal.end()) + segments * SEGMENT - 1);
        }
        Step::StopWaiting(primary) => state[primary].released = Position::MAX,
    }
    Some(())
}

impl ClusterState {
    pub fn primaries(&self) -> impl Iterator<Item = Name> {
        NAMES.into_iter().filter(|name| self[*name].is_primary)
    }

    pub fn has_diverged(&self, server: Name, primary: Name) -> bool {
        !self[server].wal.is_prefix_of(&self[primary].wal)
    }

    /// Whether the standby streams from the primary, and has all its WAL.
    pub fn has_caught_up(&self, standby: Name, primary: Name) -> bool {
        self[standby].source == Some(primary) && self[primary].wal.is_prefix_of(&self[standby].wal)
    }

    fn replicate(&mut self, standby: Name, primary: Name) -> Option<()> {
        require(self[standby].wal.timeline <= self[primary].wal.timeline)?;
        self[standby].source = Some(primary);
        self[standby].known_timeline = self[standby].known_timeline.max(self[primary].wal.timeline);
        let flushed = if self.has_diverged(standby, primary) {
            self[standby].false_claim(&self[primary]).unwrap_or(0)
        } else {
            self[standby].wal = self[primary].wal;
            self[standby].wal.end()
        };
        if self.is_synchronous(standby) {
            self[primary].released = self[primary].released.max(flushed);
        }
        Some(())
    }

    /// P14.
    pub fn is_permitted(&self, scenario: &Scenario, primary: Name) -> bool {
        self.record.permits(SYSTEM, &primary, self[primary].wal.timeline.into()) || !scenario.has(Rule::Gate)
    }

    /// The gate decides in the step of the promotion. It relies on the manager's fence, whose rules the searches thus test.
    pub fn approve(&mut self, scenario: &Scenario, winner: Name) -> Option<()> {
        if scenario.has(Rule::Gate) {
            let reports = NAMES.map(|name| self[name].report(name));
            let observation = Observation { candidate: &winner, is_fenced: true, has_standing_permits: true, reports: &reports };
            match decide(&self.record, &observation) {
                Decision::Approve(record) => self.record = Record { previous: None, ..record },
                decision => require(decision == Decision::Keep)?,
            }
        }
        Some(())
    }

    /// A winner that still runs as a primary continues its timeline.
    pub fn promote(&mut self, winner: Name) {
        self.judge_election(winner);
        if !self[winner].is_primary {
            self.term += 1;
            let term = self.term;
            let server = &mut self[winner];
            server.known_timeline += 1;
            server.wal.begin_timeline(server.known_timeline, term);
            server.is_primary = true;
            server.source = None;
        }
    }

    pub fn restart_as_standby(&mut self, name: Name) {
        self[name] = Server { is_primary: false, source: None, released: 0, ..self[name] };
        for server in &mut self.servers {
            server.source.take_if(|source| *source == name);
        }
        self.disconnect_gateways(name);
    }

    /// `pg_rewind` changes nothing if both servers have the same timeline number.
    pub fn rewind(&mut self, name: Name, primary: Name) {
        if self[name].wal.timeline == self[primary].wal.timeline {
            self.restart_as_standby(name);
        } else {
            self.copy(name, primary);
        }
    }

    pub fn copy(&mut self, name: Name, primary: Name) {
        self[name] = self[primary];
        self.restart_as_standby(name);
        self.replicate(name, primary);
    }
}
