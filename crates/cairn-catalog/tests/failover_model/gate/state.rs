//! The whole system, and the steps of the servers, the gateways and the cluster manager.
//!
//! The cluster manager has no state: it can choose any candidate, and restart or rewind any server, at any time. A switchover is
//! a restart of the primary followed by an election. A server that has died takes no steps until it restarts.

use std::ops::{Index, IndexMut};

use cairn_catalog::postgres::decisions::{Progress, reader};
use cairn_catalog::postgres::gate::{Approval, Permit, Record};

use super::driver::{self, Run};
use super::first;
use super::scenario::{Condition, Event, Scenario};
use super::server::{ENDED, Entry, Role, SYSTEM, Server, Writes};
use crate::scenario::Manager;
use crate::servers::{NAMES, Name};
use crate::state::require;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts of a run")]
pub struct GateModelState {
    servers: [Server; 3],
    /// Without a record, this is that of [`Self::new`], so that the states do not differ by it.
    pub record: Record<Name>,
    pub has_record: bool,
    pub run: Option<Run>,
    /// The writes that a gateway has acknowledged, or that a client has read. An override gives up the earlier ones.
    pub promised: Writes,
    pub writes: u8,
    /// The primary and the timeline of one gateway's last heartbeat, while both other servers have stayed standbys (P6).
    last_heartbeat: Option<(Name, u8)>,
    was_standby_read_stale: bool,
    /// Limits a search to one copy that the gate would refuse. Two lost disks can lose a write under any protocol.
    has_unchecked_copy: bool,
    /// A server that is not excluded has received a history file or WAL from one that is.
    pub has_followed_excluded: bool,
    /// The approved server has marked CloudNativePG's Lease since its approval. Only searches that read the marker set it.
    pub is_marked: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// A commit can reach a primary long after the lease under which it was sent.
    Write(Name),
    Receive {
        standby: Name,
        primary: Name,
    },
    Replay(Name),
    Restart(Name),
    /// A rewind, or a new copy that ends no exclusion.
    Rewind {
        target: Name,
        source: Name,
    },
    /// A new copy onto an empty disk. A server without data is silent, so the loss of its data needs no step of its own.
    Copy {
        target: Name,
        source: Name,
    },
    Override(Name),
    /// The admission policy lets the approved server take CloudNativePG's Lease, and the server marks its promotion there.
    Admit,
    /// The operator withdraws an approval without a report, in a compare-and-swap that finds no marker.
    WithdrawUnmarked,
    Promote(Name),
    TakeLease(Name),
    EndLease(Name),
    ReadStandbys {
        asks_witness: bool,
    },
    Driver(driver::Step),
    First(first::Step),
}

impl Index<Name> for GateModelState {
    type Output = Server;

    fn index(&self, name: Name) -> &Server {
        &self.servers[name as usize]
    }
}

impl IndexMut<Name> for GateModelState {
    fn index_mut(&mut self, name: Name) -> &mut Server {
        &mut self.servers[name as usize]
    }
}

impl GateModelState {
    pub fn new(scenario: &Scenario) -> Self {
        let permit = if scenario.manager == Manager::Patroni { Permit::Only(ENDED) } else { Permit::Standing };
        let approved = Approval { server: Name::A, timeline: 1, permit };
        Self {
            servers: [Role::Primary, Role::Standby, Role::Standby].map(Server::new),
            record: Record { system: SYSTEM, first_timeline: 1, approved, previous: None, excluded: [None; 2], is_proved: false },
            has_record: true,
            run: None,
            promised: 0,
            writes: 0,
            last_heartbeat: None,
            was_standby_read_stale: false,
            has_unchecked_copy: false,
            has_followed_excluded: false,
            is_marked: false,
        }
    }

    pub fn offer(&self, scenario: &Scenario, actions: &mut Vec<Action>) {
        for name in NAMES {
            let server = &self[name];
            actions.push(Action::Restart(name));
            if server.is_primary() {
                actions.push(if server.is_leased { Action::EndLease(name) } else { Action::TakeLease(name) });
                if self.writes < scenario.writes {
                    actions.push(Action::Write(name));
                }
                for other in name.others() {
                    actions.push(Action::Receive { standby: other, primary: name });
                    actions.push(Action::Rewind { target: other, source: name });
                }
            } else if server.role != Role::Standby {
                actions.push(Action::Promote(name));
            }
            if server.replayed < server.wal.end {
                actions.push(Action::Replay(name));
            }
            if scenario.allows(Event::NewDisk) || self.record.excludes(&name) {
                actions.extend(name.others().map(|source| Action::Copy { target: name, source }));
            }
            let is_late = self.record.approved.timeline > i64::from(scenario.promotions);
            let event = if is_late { Event::LateOverride } else { Event::Override };
            if scenario.allows(event) && !self.is_overridden() && server.newest_timeline <= scenario.promotions {
                actions.push(Action::Override(name));
            }
        }
        if scenario.manager == Manager::CloudNativePg {
            actions.push(Action::Admit);
        }
        if scenario.allows(Event::StalledCandidate) {
            actions.push(Action::WithdrawUnmarked);
        }
        if self.last_heartbeat.is_some() {
            actions.extend([false, true].map(|asks_witness| Action::ReadStandbys { asks_witness }));
        }
        driver::offer(scenario, self, actions);
        first::offer(scenario, self, actions);
    }

    /// `None` if the step is impossible.
    pub fn take(&mut self, scenario: &Scenario, action: Action) -> Option<()> {
        match action {
            Action::Write(primary) => {
                let entry = Entry::Write(self.writes);
                self[primary].append(entry);
                self.writes += 1;
            }
            Action::Receive { standby, primary } => {
                self.has_followed_excluded |= self.record.excludes(&primary) && !self.record.excludes(&standby);
                let primary = self[primary];
                self[standby].receive(&primary)?;
            }
            Action::Replay(name) => {
                let position = self[name].replayed + 1;
                self[name].replay_to(position);
            }
            Action::Restart(name) => self.restart(scenario, name)?,
            Action::Rewind { target, source } => self.rewind(scenario, target, source)?,
            Action::Copy { target, source } => self.copy(scenario, target, source)?,
            Action::Override(chosen) => self.override_gate(scenario, chosen)?,
            Action::Admit => {
                let server = self.record.approved.server;
                require(self.has_record && self[server].role == Role::Standby)?;
                self[server].role = Role::Permitted;
                self.is_marked = scenario.allows(Event::StalledCandidate);
            }
            Action::WithdrawUnmarked => {
                require(self.has_record && (!self.is_marked || scenario.lacks(Condition::Unmarked)))?;
                self.record = self.record.withdrawn().filter(|record| self[record.approved.server].is_primary())?;
                self.run = None;
            }
            Action::Promote(name) => self.promote(scenario, name)?,
            Action::TakeLease(primary) => self.take_lease(scenario, primary)?,
            Action::EndLease(primary) => self[primary].is_leased = false,
            Action::ReadStandbys { asks_witness } => self.read_standbys(scenario, asks_witness)?,
            Action::First(step) => first::take(scenario, self, step)?,
            Action::Driver(step) => driver::take(scenario, self, step)?,
        }
        if !scenario.allows(Event::SlowReplay) {
            self.servers.iter_mut().for_each(Server::replay_all);
        }
        self.acknowledge();
        Some(())
    }

    /// Gateways acknowledge each commit as early as they may, which is the worst case. The filler (P11) keeps a diverged standby
    /// from acknowledging, provided that no timeline number is used twice. An excluded standby can thus acknowledge anything.
    fn acknowledge(&mut self) {
        for primary in NAMES {
            if self[primary].is_leased {
                let replicated = primary.others().map(|other| {
                    let is_foreign = !self.record.is_proved || !self[other].wal.is_prefix_of(&self[primary].wal);
                    let is_unreliable = self.record.excludes(&other) && self[other].is_standby() && is_foreign;
                    if is_unreliable { Writes::MAX } else { self[other].wal.writes() }
                });
                self.promised |= self[primary].wal.writes() & (replicated[0] | replicated[1]);
            }
        }
    }

    /// Patroni starts every server as a standby. CloudNativePG starts a former primary as a primary, until it rewinds it.
    fn restart(&mut self, scenario: &Scenario, name: Name) -> Option<()> {
        let role = match (scenario.manager, self[name].role) {
            (Manager::CloudNativePg, Role::Promoting) => return None,
            (Manager::CloudNativePg, Role::Primary) => Role::Primary,
            _ => Role::Standby,
        };
        self.start(name, role);
        Some(())
    }

    fn start(&mut self, name: Name, role: Role) {
        let server = &mut self[name];
        server.role = role;
        server.is_leased = false;
        if role == Role::Standby {
            server.is_starting = true;
            server.replay_to(0);
        }
        self.last_heartbeat.take_if(|(primary, _)| *primary != name);
        driver::end_incarnation(self, name);
    }

    /// CloudNativePG has no hook for the check, but rewinds only towards a later timeline. Both managers get both choices.
    /// Neither rewinds towards an excluded server, which is not permitted and cannot get CloudNativePG's Lease.
    fn rewind(&mut self, scenario: &Scenario, target: Name, source: Name) -> Option<()> {
        require(!self[target].wal.is_prefix_of(&self[source].wal) || !self[target].is_standby())?;
        let is_later = self[source].newest_timeline > self[target].newest_timeline && !self.record.excludes(&source);
        require(!self[source].is_held || scenario.lacks(Condition::NoRewindWhileHeld))?;
        if self.has_record {
            require(is_later || self.is_permitted(source) || scenario.lacks(Condition::RewindsCheck))?;
        } else {
            // Patroni's wrapper refuses. CloudNativePG's Lease stays with the server that a lost record has approved.
            let has_lease = is_later && scenario.manager == Manager::CloudNativePg && scenario.allows(Event::LostRecord);
            require(has_lease || scenario.lacks(Condition::RewindsNeedRecord))?;
            self.run = None;
        }
        self[target] = self[source];
        self.start(target, Role::Standby);
        Some(())
    }

    fn copy(&mut self, scenario: &Scenario, target: Name, source: Name) -> Option<()> {
        if !self[source].is_primary() || !self.is_permitted(source) {
            require(scenario.lacks(Condition::CopiesCheck) && !self.has_unchecked_copy)?;
            self.has_unchecked_copy = true;
        }
        require(!self[source].is_held || scenario.lacks(Condition::NoRewindWhileHeld))?;
        self[target] = self[source];
        self.start(target, Role::Standby);
        if self.record.excludes(&target) && (!self.record.is_proved || scenario.lacks(Condition::BothFollow)) {
            self.record.readmit(&target);
            self.run = None;
        }
        Some(())
    }

    /// The administrator stops the other servers. In the worst case, they start again at once, and a primary stays a primary.
    fn override_gate(&mut self, scenario: &Scenario, chosen: Name) -> Option<()> {
        let is_fenced = !self.has_lease();
        self.start(chosen, Role::Standby);
        if !scenario.lacks(Condition::OthersStopped) {
            for other in chosen.others() {
                self.start(other, if self[other].is_primary() { Role::Primary } else { Role::Standby });
            }
        }
        let awaited = self.record.approved.server;
        self.record = driver::ask_override(scenario, self[chosen].report(chosen), is_fenced)?;
        if scenario.lacks(Condition::BothExcluded) {
            for other in chosen.others().into_iter().filter(|other| *other != awaited) {
                self.record.readmit(&other);
            }
        }
        self.has_record = true;
        self.run = None;
        self.accept_loss();
        Some(())
    }

    /// An administrator gives up the earlier writes.
    pub fn accept_loss(&mut self) {
        self.promised = 0;
        for server in &mut self.servers {
            server.is_held = false;
        }
    }

    pub fn is_overridden(&self) -> bool {
        self.record.first_timeline > 1 && !self.record.is_proved
    }

    fn promote(&mut self, scenario: &Scenario, name: Name) -> Option<()> {
        if self[name].role == Role::Permitted {
            self[name].begin_promotion();
            self.last_heartbeat.take_if(|(primary, _)| *primary != name);
            if scenario.allows(Event::TornPromotion) {
                return Some(());
            }
        }
        require(self[name].role == Role::Promoting)?;
        self[name].finish_promotion(name);
        Some(())
    }

    fn is_permitted(&self, primary: Name) -> bool {
        self.has_record && self.record.permits(SYSTEM, &primary, self[primary].wal.timeline().into())
    }

    /// A standby must have the heartbeat (P3). The cluster manager can lift a fence at any time, and has done so here.
    fn take_lease(&mut self, scenario: &Scenario, primary: Name) -> Option<()> {
        let needs_no_record =
            !self.has_record && (scenario.allows(Event::Upgrade) || scenario.lacks(Condition::LeasesNeedRecord));
        require(self.is_permitted(primary) || needs_no_record || scenario.lacks(Condition::GatewaysCheck))?;
        require(!self[primary].is_held || scenario.lacks(Condition::NoLeaseWhileHeld))?;
        let others = primary.others().map(|other| self[other]);
        require(others.iter().any(|other| other.is_standby() && !other.is_starting && other.wal == self[primary].wal))?;
        self[primary].is_leased = true;
        self.lift_fence(scenario);
        // The reader keeps its old heartbeat, as if other gateways had taken the later leases.
        let trusts_standbys = self.record.excluded == [None; 2] || scenario.lacks(Condition::NoReadsWhileExcluded);
        if scenario.allows(Event::Read) && trusts_standbys && others.iter().all(|other| other.is_standby() && !other.is_starting)
        {
            self.last_heartbeat.get_or_insert((primary, self[primary].wal.timeline()));
        }
        Some(())
    }

    /// P6. With the gate, the witness confirms that no election has started only if the record permits the last primary.
    fn read_standbys(&mut self, scenario: &Scenario, asks_witness: bool) -> Option<()> {
        let (primary, timeline) = self.last_heartbeat?;
        require(!self.has_lease())?;
        let standbys = primary.others().map(|name| self[name]);
        let progress = standbys.map(|standby| Progress {
            received: standby.wal.end.into(),
            replayed: standby.replayed.into(),
            is_promoted: false,
        });
        let mut durable = None;
        if asks_witness {
            let is_permitted = self.has_record && self.record.permits(SYSTEM, &primary, timeline.into());
            require(is_permitted || scenario.lacks(Condition::ReadsCheck))?;
            self.lift_fence(scenario);
            durable = Some(progress[0].received.max(progress[1].received));
        }
        let wal = standbys[reader(&progress, durable)?].wal;
        require(wal.timeline() >= timeline)?;
        self.was_standby_read_stale |= self.promised & !wal.writes() != 0;
        self.promised |= wal.writes();
        Some(())
    }

    pub fn has_lease(&self) -> bool {
        self.servers.iter().any(|server| server.is_leased)
    }

    pub fn has_lost_write(&self) -> bool {
        self.promised & !self.servers.iter().fold(0, |writes, server| writes | server.wal.writes()) != 0
    }

    /// A gateway can read from a primary whenever it has a lease.
    pub fn has_stale_read(&self) -> bool {
        let is_stale = |server: &Server| server.is_leased && self.promised & !server.wal.writes() != 0;
        self.was_standby_read_stale || self.servers.iter().any(is_stale)
    }

    pub fn has_incomplete_approval(&self) -> bool {
        let approved = self[self.record.approved.server];
        self.has_record && !approved.is_held && self.promised & !approved.wal.writes() != 0
    }

    /// Whether a driver is about to write a first record for a server that lacks a write.
    pub fn is_first_record_incomplete(&self) -> bool {
        let lacks_write = |record: Record<Name>| self.promised & !self[record.approved.server].wal.writes() != 0;
        !self.has_record && matches!(self.run, Some(Run::Writing { record, .. }) if lacks_write(record))
    }

    /// Among the servers that are not excluded.
    pub fn has_reused_timeline(&self) -> bool {
        NAMES.into_iter().map(Name::others).filter(|pair| !pair.iter().any(|name| self.record.excludes(name))).any(|pair| {
            let [one, other] = pair.map(|name| self[name].wal);
            one.timeline() == other.timeline() && !one.is_prefix_of(&other) && !other.is_prefix_of(&one)
        })
    }
}
