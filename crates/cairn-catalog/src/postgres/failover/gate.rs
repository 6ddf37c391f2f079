//! The promotion gate: which server may become the primary, decided before its promotion (ADR 108).
//!
//! The witness holds one [`Record`]. Gateways use, and the cluster manager rewinds towards, only the primary that the record
//! [permits](Record::permits). A *driver* changes the record in these steps, which the model in `tests/failover_model/gate`
//! follows too:
//!
//! 1. It reads the record and the fence from the witness.
//! 2. It queries the servers, in any order, and calls [`decide`].
//! 3. It writes the result with a compare-and-swap, which fails if the record or the fence has changed since step 1.
//!
//! No driver exists yet, and no gateway reads the record. `Name` is the cluster manager's name for a server.

use serde::{Deserialize, Serialize};

use super::decisions::Lsn;

/// Identifies one run of the process that promotes a server. A promotion that has not happened yet ends with that run.
///
/// Under Patroni it is the postmaster's start time. Under CloudNativePG it is a hash of the instance manager's `sessionID`.
pub type Incarnation = i64;

/// Which incarnations of an approved server can promote it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Permit {
    /// Only this one.
    Only(Incarnation),
    /// Every one, because an admission policy knows only the server's name.
    Standing,
    /// Only the one that was running when a standing permit was revoked. A driver has yet to find out which one that is.
    Revoked,
}

impl Permit {
    fn excludes<Name>(self, report: &Report<Name>) -> bool {
        matches!(self, Self::Only(incarnation) if incarnation != report.incarnation)
    }
}

/// A server that had every acknowledged commit when it was approved, and the timeline that its promotion starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Approval<Name> {
    /// The server.
    pub server: Name,
    /// The timeline.
    pub timeline: i64,
    /// Matters only until the server has started the timeline.
    pub permit: Permit,
}

/// The witness's record of approvals.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Record<Name> {
    /// The cluster's system identifier.
    pub system: i64,
    /// The timeline at which the record was created. Every later timeline was approved.
    pub first_timeline: i64,
    /// The approval in force.
    pub approved: Approval<Name>,
    /// The approval that a withdrawal restores.
    pub previous: Option<Approval<Name>>,
}

impl<Name: PartialEq> Record<Name> {
    /// Whether a gateway may take a lease on this primary, and whether another server may be rewound towards it.
    pub fn permits(&self, system: i64, server: &Name, timeline: i64) -> bool {
        system == self.system && *server == self.approved.server && timeline == self.approved.timeline
    }
}

/// A server's response. The server keeps running during the queries, so a driver must read the fields in this order, and
/// discard the report if the server restarts meanwhile.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Report<Name> {
    /// The server.
    pub server: Name,
    /// Its incarnation.
    pub incarnation: Incarnation,
    /// Its system identifier.
    pub system: i64,
    /// It is not in recovery.
    pub is_primary: bool,
    /// Its startup process has the wait event `RecoveryRetrieveRetryInterval`.
    pub is_waiting_for_wal: bool,
    /// A standby's `pg_last_wal_receive_lsn()`.
    pub received: Option<Lsn>,
    /// A standby's `pg_last_wal_replay_lsn()`, or a primary's `pg_current_wal_flush_lsn()`.
    pub replayed: Lsn,
    /// The timeline that it replays or writes, from `IDENTIFY_SYSTEM`. The timeline in `pg_control_checkpoint()` can be older.
    pub timeline: i64,
    /// The highest timeline of which it has a history file, or 1.
    pub newest_timeline: i64,
}

impl<Name> Report<Name> {
    fn position(&self) -> Lsn {
        self.replayed.max(self.received.unwrap_or(0))
    }

    /// A timeline and a position that its WAL does not exceed. `None` while a restarted standby replays its local WAL, whose end
    /// PostgreSQL does not report. A standby asks for more WAL only after that replay.
    fn upper_bound(&self) -> Option<(i64, Lsn)> {
        if !self.is_primary && !self.is_waiting_for_wal && self.received.is_none() {
            return None;
        }
        // A standby acknowledges the commits of a new timeline before it has replayed the switch to that timeline.
        let timeline = if self.position() > self.replayed { self.newest_timeline } else { self.timeline };
        Some((timeline, self.position()))
    }
}

/// What a driver has found out since it read the record.
#[derive(Debug, Clone, Copy)]
pub struct Observation<'a, Name> {
    /// The cluster manager's choice: the holder of Patroni's leader lock, or CloudNativePG's `targetPrimary`.
    pub candidate: &'a Name,
    /// The witness gives no gateway a lease, and every lease had ended before the first query (P4, P7, P9).
    pub is_fenced: bool,
    /// The driver approves by [`Permit::Standing`].
    pub has_standing_permits: bool,
    /// The reports of the servers that have responded. The cluster has three servers, of which two have each commit (P3).
    pub reports: &'a [Report<Name>],
}

impl<Name: PartialEq> Observation<'_, Name> {
    fn report(&self, server: &Name) -> Option<&Report<Name>> {
        self.reports.iter().find(|report| report.server == *server)
    }

    fn permit(&self, candidate: &Report<Name>) -> Permit {
        if self.has_standing_permits { Permit::Standing } else { Permit::Only(candidate.incarnation) }
    }
}

/// What the driver does next. Only `Approve` lets the candidate promote.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Decision<Name> {
    /// Nothing, because the candidate already runs as the approved primary.
    Keep,
    /// Write this record, even if it is unchanged. The candidate may promote once the write has succeeded.
    Approve(Record<Name>),
    /// Write this record, which narrows the permit, and start again.
    Revoke(Record<Name>),
    /// Restart this server, which could still use its approval, and start again.
    Restart(Name),
    /// Write this record, which lacks an approval that can never be used, and start again.
    Withdraw(Record<Name>),
    /// Keep the candidate from promoting.
    Refuse(Refusal<Name>),
}

/// Why the gate refuses a candidate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refusal<Name> {
    /// The store waits for this server to respond.
    Silent(Name),
    /// A gateway may still have a lease.
    NotFenced,
    /// No other server has reported the end of its WAL.
    NoSecondServer,
    /// This server may have more WAL. The driver proposes it to the cluster manager.
    Behind(Name),
    /// The candidate is not on the approved timeline. The driver makes the cluster manager choose another server.
    WrongTimeline,
    /// This server belongs to another cluster, or knows a timeline that was never approved. An administrator must decide.
    Unapproved(Name),
}

/// Decides whether the candidate may become the primary.
pub fn decide<Name: Clone + PartialEq>(record: &Record<Name>, observation: &Observation<'_, Name>) -> Decision<Name> {
    let approved = &record.approved;
    let Some(candidate) = observation.report(observation.candidate) else {
        return Decision::Refuse(Refusal::Silent(observation.candidate.clone()));
    };
    if candidate.is_primary && record.permits(candidate.system, &candidate.server, candidate.timeline) {
        return Decision::Keep;
    }
    for report in observation.reports {
        if report.system != record.system || report.newest_timeline > approved.timeline {
            return Decision::Refuse(Refusal::Unapproved(report.server.clone()));
        }
    }
    if candidate.is_primary {
        return withdraw(record, observation);
    }
    let is_approved = candidate.server == approved.server;
    // The approved server has all the WAL of its own timeline, even if it died after it had written only the history file.
    let timeline = if is_approved { candidate.newest_timeline } else { candidate.timeline };
    if timeline == approved.timeline {
        return approve(record, observation, candidate);
    }
    if is_approved && !approved.permit.excludes(candidate) && timeline + 1 == approved.timeline {
        // No gateway has had a lease since the approval, so its proof still holds.
        let mut renewed = record.clone();
        renewed.approved.permit = observation.permit(candidate);
        return Decision::Approve(renewed);
    }
    withdraw(record, observation)
}

/// For a candidate on the approved timeline, which has every commit of the earlier ones. Two servers have each commit of this
/// timeline, so the candidate or any second server is one of them.
fn approve<Name: Clone + PartialEq>(
    record: &Record<Name>,
    observation: &Observation<'_, Name>,
    candidate: &Report<Name>,
) -> Decision<Name> {
    if !observation.is_fenced {
        return Decision::Refuse(Refusal::NotFenced);
    }
    // A promotion replays all local WAL, so the candidate's own position need not be final.
    let own = (record.approved.timeline, candidate.position());
    let mut refusal = Refusal::NoSecondServer;
    for other in observation.reports.iter().filter(|other| other.server != candidate.server) {
        match other.upper_bound() {
            Some(bound) if bound <= own => {
                let approved = Approval {
                    server: candidate.server.clone(),
                    timeline: record.approved.timeline + 1,
                    permit: observation.permit(candidate),
                };
                return Decision::Approve(Record { approved, previous: Some(record.approved.clone()), ..record.clone() });
            }
            Some(_) => refusal = Refusal::Behind(other.server.clone()),
            None => {}
        }
    }
    Decision::Refuse(refusal)
}

/// For a candidate that the approval in force excludes. PostgreSQL would give a second promotion the same timeline number, so
/// only the approved server can end its approval: it must show that it has not started the timeline, and no longer can.
fn withdraw<Name: Clone + PartialEq>(record: &Record<Name>, observation: &Observation<'_, Name>) -> Decision<Name> {
    let approved = &record.approved;
    let Some(previous) = &record.previous else {
        return Decision::Refuse(Refusal::WrongTimeline);
    };
    if observation.reports.iter().any(|report| report.newest_timeline == approved.timeline) {
        return Decision::Refuse(Refusal::WrongTimeline);
    }
    let Some(report) = observation.report(&approved.server) else {
        return Decision::Refuse(Refusal::Silent(approved.server.clone()));
    };
    // A promotion deletes `standby.signal` first. After a crash at that point, the server can continue the old timeline.
    if report.is_primary && report.server != previous.server {
        return Decision::Refuse(Refusal::Unapproved(report.server.clone()));
    }
    if approved.permit.excludes(report) {
        return Decision::Withdraw(Record { approved: previous.clone(), previous: None, ..record.clone() });
    }
    let mut revoked = record.clone();
    revoked.approved.permit = match approved.permit {
        // Until the revocation is written, a later incarnation than the reported one can still get the permit.
        Permit::Standing => Permit::Revoked,
        Permit::Revoked => Permit::Only(report.incarnation),
        Permit::Only(_) => return Decision::Restart(report.server.clone()),
    };
    Decision::Revoke(revoked)
}
