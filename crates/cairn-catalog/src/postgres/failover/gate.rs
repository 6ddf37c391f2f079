//! The promotion gate: which server may become the primary, decided before its promotion (ADR 108).
//!
//! The witness holds one [`Record`]. Gateways use, and the cluster manager rewinds towards or copies, only the primary that the
//! record [permits](Record::permits). A *driver* changes the record in these steps, which the model in
//! `tests/failover_model/gate` follows too:
//!
//! 1. It reads the record and the fence from the witness.
//! 2. It queries the servers, in any order, and calls [`decide`]. Without a record it calls [`decide_first`], and for an
//!    administrator [`decide_override`].
//! 3. It writes the result with a compare-and-swap, which fails if the record or the fence has changed since step 1.
//!
//! `Name` is the cluster manager's name for a server.

mod contest;
mod first;

use serde::{Deserialize, Serialize};

pub use self::contest::Contest;
pub use self::first::{Census, Obstacle, decide_first};
use super::decisions::Lsn;

/// Identifies one run of the process that promotes a server. A promotion that has not happened yet ends with that run.
///
/// It is the postmaster's start time, provided that only Patroni starts the postmaster. A standing permit does not depend on it.
pub type Incarnation = i64;

/// Which incarnations of an approved server can promote it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Permit {
    /// Only this one.
    Only(Incarnation),
    /// Every one, because an admission policy knows only the server's name. Such an approval is never withdrawn.
    Standing,
}

impl Permit {
    /// Permits no process. A first record uses it as a placeholder if no server has reported as the primary of its timeline.
    const NEVER: Self = Self::Only(-1);

    /// Whether the permit is for another incarnation than the one that has reported, which therefore cannot use it.
    fn excludes<Name>(self, report: &WalReport<Name>) -> bool {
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
    /// The timeline at which the record was created or last overridden. Every later timeline was approved.
    pub first_timeline: i64,
    /// The approval in force.
    pub approved: Approval<Name>,
    /// The approval that a withdrawal restores.
    pub previous: Option<Approval<Name>>,
    /// The servers whose timeline numbers can belong to another history.
    pub excluded: [Option<Name>; 2],
    /// [`decide_first`] began the chain of approvals, so its exclusions mean no loss. Release 0.7.0 drops the field, and they
    /// then count as an override's.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_proved: bool,
}

impl<Name: PartialEq> Record<Name> {
    /// Whether a gateway may take a lease on this primary, and whether another server may be rewound towards it or copy it.
    pub fn permits(&self, system: i64, server: &Name, timeline: i64) -> bool {
        system == self.system && *server == self.approved.server && timeline == self.approved.timeline
    }

    /// Whether this server can be neither a candidate nor a second server.
    pub fn excludes(&self, server: &Name) -> bool {
        self.excluded.iter().flatten().any(|excluded| excluded == server)
    }

    /// Whether a server awaits a new copy after an override.
    pub fn is_overridden(&self) -> bool {
        !self.is_proved && self.excluded.iter().any(Option::is_some)
    }

    /// Ends a server's exclusion. The caller has replaced all its data with a copy of a primary that this record permits.
    /// Unless the record is overridden, the caller must also know that no other server has followed the old data.
    pub fn readmit(&mut self, server: &Name) {
        for excluded in &mut self.excluded {
            excluded.take_if(|excluded| excluded == server);
        }
    }

    /// The record without the approval in force, if there is a previous one.
    pub fn withdrawn(&self) -> Option<Self>
    where
        Name: Clone,
    {
        Some(Self { approved: self.previous.clone()?, previous: None, ..self.clone() })
    }

    /// If both other servers are excluded, neither can have been approved since their exclusion. The approved server then needs
    /// no proof.
    fn excludes_both_others(&self) -> bool {
        self.excluded.iter().all(Option::is_some)
    }
}

/// A server's response. The server keeps running during the queries, so a driver must read the fields in this order. One SQL
/// session must last for the whole report, because a backend's crash restarts recovery within the same incarnation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct WalReport<Name> {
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

impl<Name> WalReport<Name> {
    fn wal_end(&self) -> Lsn {
        self.replayed.max(self.received.unwrap_or(0))
    }

    /// The timeline on which this server counts as being. For the approved server, that is its newest timeline: it has all the
    /// WAL of a timeline that it started, even if it died after it had written only the history file.
    fn timeline_under(&self, approved: &Approval<Name>) -> i64
    where
        Name: PartialEq,
    {
        if self.server == approved.server { self.newest_timeline } else { self.timeline }
    }

    /// A timeline and a position that its WAL does not exceed. `None` while a restarted standby replays its local WAL, whose end
    /// PostgreSQL does not report. A standby asks for more WAL only after that replay.
    fn upper_bound(&self) -> Option<(i64, Lsn)> {
        if !self.is_primary && !self.is_waiting_for_wal && self.received.is_none() {
            return None;
        }
        // A standby acknowledges the commits of a new timeline before it has replayed the switch to that timeline.
        let timeline = if self.wal_end() > self.replayed { self.newest_timeline } else { self.timeline };
        Some((timeline, self.wal_end()))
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
    pub reports: &'a [WalReport<Name>],
}

impl<Name: PartialEq> Observation<'_, Name> {
    fn report(&self, server: &Name) -> Option<&WalReport<Name>> {
        self.reports.iter().find(|report| report.server == *server)
    }

    fn permit(&self, candidate: &WalReport<Name>) -> Permit {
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
    /// Restart this server, which could still use its approval, and start again. For an override, restart it as a standby.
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
    /// The candidate is excluded, or is not on the approved timeline. The driver proposes this server to the cluster manager.
    WrongTimeline(Name),
    /// This server belongs to another cluster, or its timeline contradicts the record. An administrator must decide.
    Unapproved(Name),
}

/// Decides whether the candidate may become the primary.
pub fn decide<Name: Clone + PartialEq>(record: &Record<Name>, observation: &Observation<'_, Name>) -> Decision<Name> {
    let approved = &record.approved;
    let reports: Vec<_> = observation.reports.iter().filter(|report| !record.excludes(&report.server)).cloned().collect();
    let observation = &Observation { reports: &reports, ..*observation };
    if record.excludes(observation.candidate) {
        return redirect(record, observation);
    }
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
    let timeline = candidate.timeline_under(approved);
    if timeline == approved.timeline {
        return approve(record, observation, candidate);
    }
    let has_permit = !approved.permit.excludes(candidate) || record.excludes_both_others();
    if candidate.server == approved.server && has_permit && timeline + 1 == approved.timeline {
        // No gateway has had a lease since the approval, so its proof still holds.
        let mut renewed = record.clone();
        renewed.approved.permit = observation.permit(candidate);
        return Decision::Approve(renewed);
    }
    withdraw(record, observation)
}

/// Chooses the candidate without proof, because an administrator accepts the loss of the writes that it lacks.
///
/// The caller has stopped the two `others`, which ends their permits. The candidate can start a timeline whose number one of them
/// has used, and the other one can still follow that one. The new record therefore excludes both.
pub fn decide_override<Name: Clone + PartialEq>(observation: &Observation<'_, Name>, others: [Name; 2]) -> Decision<Name> {
    let Some(candidate) = observation.report(observation.candidate) else {
        return Decision::Refuse(Refusal::Silent(observation.candidate.clone()));
    };
    if !observation.is_fenced {
        return Decision::Refuse(Refusal::NotFenced);
    }
    // Without a new timeline, a copy of the candidate could follow an excluded server that has forked from the current one.
    if candidate.is_primary {
        return Decision::Restart(candidate.server.clone());
    }
    let timeline = candidate.newest_timeline + 1;
    Decision::Approve(Record {
        system: candidate.system,
        first_timeline: timeline,
        approved: Approval { server: candidate.server.clone(), timeline, permit: observation.permit(candidate) },
        previous: None,
        excluded: others.map(Some),
        is_proved: false,
    })
}

/// Decides on a candidate that is on the approved timeline, and therefore has every commit of the earlier timelines.
///
/// Two of the three servers have each commit of the approved timeline, so the candidate or any second server has it. The
/// candidate therefore has all commits if one second server has no more WAL than the candidate.
fn approve<Name: Clone + PartialEq>(
    record: &Record<Name>,
    observation: &Observation<'_, Name>,
    candidate: &WalReport<Name>,
) -> Decision<Name> {
    if !observation.is_fenced {
        return Decision::Refuse(Refusal::NotFenced);
    }
    let approved = Approval {
        server: candidate.server.clone(),
        timeline: record.approved.timeline + 1,
        permit: observation.permit(candidate),
    };
    let mut next = Record { approved, previous: Some(record.approved.clone()), ..record.clone() };
    if record.excludes_both_others() {
        return Decision::Approve(next);
    }
    // A promotion replays all local WAL, so the candidate's own position need not be final.
    let own = (record.approved.timeline, candidate.wal_end());
    let mut refusal = Refusal::NoSecondServer;
    for other in observation.reports.iter().filter(|other| other.server != candidate.server) {
        match other.upper_bound() {
            Some(bound) if bound <= own => {
                // A server that the first record excludes can have forked from this timeline, with the number that the candidate
                // will get. The second server could follow either of them, so it must show that it has followed the candidate.
                if record.is_proved
                    && let [Some(_), free @ None] | [free @ None, Some(_)] = &mut next.excluded
                {
                    *free = Some(other.server.clone());
                    next.previous = None;
                }
                return Decision::Approve(next);
            }
            Some(_) => refusal = Refusal::Behind(other.server.clone()),
            None => {}
        }
    }
    Decision::Refuse(refusal)
}

/// Tries to withdraw the approval in force, because the candidate cannot be approved under it.
///
/// PostgreSQL would give a second promotion the same timeline number. An approval therefore ends only if the approved server
/// shows that it has not started the timeline, and no longer can.
fn withdraw<Name: Clone + PartialEq>(record: &Record<Name>, observation: &Observation<'_, Name>) -> Decision<Name> {
    let approved = &record.approved;
    let Some(withdrawn) = record.withdrawn() else {
        return redirect(record, observation);
    };
    if observation.reports.iter().any(|report| report.newest_timeline == approved.timeline) {
        return redirect(record, observation);
    }
    let Some(report) = observation.report(&approved.server) else {
        return Decision::Refuse(Refusal::Silent(approved.server.clone()));
    };
    // A promotion deletes `standby.signal` first. After a crash at that point, the server can continue the old timeline.
    if report.is_primary && (report.server != withdrawn.approved.server || withdrawn.approved.permit == Permit::NEVER) {
        return Decision::Refuse(Refusal::Unapproved(report.server.clone()));
    }
    if approved.permit.excludes(report) {
        return Decision::Withdraw(withdrawn);
    }
    match approved.permit {
        // No restart ends this permit. The server responds, so it can use the approval instead.
        Permit::Standing => redirect(record, observation),
        Permit::Only(_) => Decision::Restart(report.server.clone()),
    }
}

/// Refuses the candidate in favour of the approved server, or else of the most advanced server on the approved timeline.
fn redirect<Name: Clone + PartialEq>(record: &Record<Name>, observation: &Observation<'_, Name>) -> Decision<Name> {
    let approved = &record.approved;
    let best = observation
        .reports
        .iter()
        .filter(|report| report.timeline_under(approved) == approved.timeline)
        .max_by_key(|report| (report.server == approved.server, report.wal_end()))
        .or_else(|| observation.report(&approved.server));
    Decision::Refuse(match best {
        None => Refusal::Silent(approved.server.clone()),
        Some(report) if report.server == *observation.candidate => Refusal::Unapproved(report.server.clone()),
        Some(report) => Refusal::WrongTimeline(report.server.clone()),
    })
}
