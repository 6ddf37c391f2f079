//! Remembers what the clients were told, and compares it with the servers' real WAL.
//!
//! No decision reads the oracle, and the oracle calls no function of the product.

use crate::servers::{NAMES, Name};
use crate::state::{ClusterState, ManagerState, WRITES_MAX};
use crate::wal::{Term, Write};

/// How a server's timeline relates to the history of a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Branch {
    /// That history has forked from it.
    Ancestor,
    /// That history does not include it.
    Abandoned,
    /// The same, and that history has reused its number.
    Twin,
}

/// A server with another history than that of a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Rival {
    pub branch: Branch,
    /// A gateway has queried it in this role and at this position, and a standby has then caught up with the primary.
    pub was_compared: bool,
}

/// Why a primary lacks a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Cause {
    /// No standby had the write, because a rival acknowledged it.
    FalseAcknowledgement(Rival),
    RivalWon(Rival),
    ResumedPrimary(Rival),
    /// The election used outdated positions, or the cause is unknown.
    Other,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Incident {
    /// A write that a client has seen exists nowhere, or a gateway serves reads without it.
    Loss(Cause),
    /// Cairn discarded a standby's copy of an acknowledged write, which the primary lacks.
    Discard,
}

/// A write that a client has seen.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Promise {
    term: Term,
    is_acknowledged: bool,
    endangered_by: Option<Cause>,
    /// Its loss was reported. The search continues, for the other write and for the remaining copies.
    is_broken: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Oracle {
    promises: [Option<Promise>; WRITES_MAX],
    /// See [`Rival::was_compared`].
    compared: [bool; 3],
    /// The last step was a repair.
    pub has_repaired: bool,
    /// What the last step has done to each write.
    pub incidents: [Option<Incident>; WRITES_MAX],
}

impl Oracle {
    pub fn promised(&self) -> [bool; WRITES_MAX] {
        self.promises.map(|promise| promise.is_some())
    }

    pub fn has_acknowledged_in(&self, term: Term) -> bool {
        self.promises.iter().flatten().any(|promise| promise.is_acknowledged && promise.term == term)
    }

    fn intact(&self, write: Write) -> Option<Promise> {
        self.promises[usize::from(write)].filter(|promise| !promise.is_broken)
    }

    fn endanger(&mut self, write: Write, cause: Option<Cause>) {
        if let Some(promise) = &mut self.promises[usize::from(write)] {
            promise.endangered_by = cause;
        }
    }

    fn report(&mut self, write: Write) {
        let Some(promise) = self.intact(write) else { return };
        self.incidents[usize::from(write)] = Some(Incident::Loss(promise.endangered_by.unwrap_or(Cause::Other)));
        self.promises[usize::from(write)] = Some(Promise { is_broken: true, endangered_by: None, ..promise });
    }
}

impl ClusterState {
    fn holders(&self, write: Write) -> impl Iterator<Item = Name> {
        NAMES.into_iter().filter(move |name| self[*name].wal.has(write))
    }

    fn rival(&self, name: Name, holder: Name) -> Rival {
        let history = &self[holder].wal;
        let branch = if history.end_of_term(self[name].wal.term()).is_some() {
            Branch::Ancestor
        } else if history.end_of_timeline(self[name].wal.timeline).is_some() {
            Branch::Twin
        } else {
            Branch::Abandoned
        };
        Rival { branch, was_compared: self.oracle.compared[name as usize] }
    }

    fn promise(&mut self, server: Name, write: Write) -> &mut Promise {
        let wal = &self[server].wal;
        let is_acknowledger = |other: &Name| self.has_diverged(*other, server) && self[*other].source == Some(server);
        let endangered_by = (self.holders(write).count() == 1).then(|| {
            let rival =
                server.others().into_iter().filter(is_acknowledger).max_by_key(|other| self[*other].false_claim(&self[server]));
            rival.map_or(Cause::Other, |rival| Cause::FalseAcknowledgement(self.rival(rival, server)))
        });
        let promise = Promise { term: wal.term(), is_acknowledged: false, endangered_by, is_broken: false };
        self.oracle.promises[usize::from(write)].get_or_insert(promise)
    }

    pub fn judge_acknowledgement(&mut self, primary: Name, write: Write) {
        self.promise(primary, write).is_acknowledged = true;
    }

    pub fn judge_read(&mut self, server: Name) {
        for write in self.writes() {
            if self.shows(server, write) {
                self.promise(server, write);
            } else {
                self.oracle.report(write);
            }
        }
    }

    pub fn note_comparison(&mut self, primary: Name, silent: Option<Name>) {
        let is_too_late = matches!(&self.manager, ManagerState::CloudNativePg(cluster) if cluster.has_chosen());
        if !is_too_late && primary.others().into_iter().any(|standby| self.has_caught_up(standby, primary)) {
            for other in primary.others_but(silent) {
                self.oracle.compared[other as usize] = self.has_diverged(other, primary);
            }
        }
    }

    /// Notes why the winner lacks a write. That is no incident yet, because no gateway may ever use the winner.
    pub fn judge_election(&mut self, winner: Name) {
        for write in self.writes() {
            let Some(promise) = self.oracle.intact(write) else { continue };
            if self[winner].wal.has(write) || promise.endangered_by.is_some() {
                continue;
            }
            let rival = self.rival(winner, self.holders(write).next().expect("an intact write has a copy"));
            let cause = if self[winner].is_primary {
                Cause::ResumedPrimary(rival)
            } else if self.holders(write).all(|holder| self.has_diverged(winner, holder)) {
                Cause::RivalWon(rival)
            } else {
                Cause::Other
            };
            self.oracle.endanger(write, Some(cause));
        }
    }

    pub fn judge_discard(&mut self, standby: Name, primary: Name) {
        self.oracle.has_repaired = true;
        for write in self.writes() {
            let is_unique = self[standby].wal.has(write) && !self[primary].wal.has(write);
            if !is_unique {
                continue;
            }
            let Some(promise) = self.oracle.promises[usize::from(write)] else { continue };
            self.oracle.report(write);
            if promise.is_acknowledged {
                self.oracle.incidents[usize::from(write)] = Some(Incident::Discard);
            }
        }
    }

    /// Runs after every step. A gateway with a lease can read at any time, so its primary must show every promised write.
    pub fn judge_step(&mut self, before: &Self) {
        for name in NAMES {
            self.oracle.compared[name as usize] &=
                self[name].wal.end() == before[name].wal.end() && self[name].is_primary == before[name].is_primary;
        }
        for write in self.writes() {
            if self.oracle.intact(write).is_none() {
                continue;
            }
            let copies = self.holders(write).count();
            if copies == 0 || self.gateways.iter().filter_map(|gateway| gateway.lease).any(|primary| !self.shows(primary, write))
            {
                self.oracle.report(write);
            } else if copies > 1 && self.gateways.iter().any(|gateway| gateway.lease.is_some()) {
                // The store is in service with a replicated write, so no earlier cause explains a later loss.
                self.oracle.endanger(write, None);
            }
        }
    }
}
