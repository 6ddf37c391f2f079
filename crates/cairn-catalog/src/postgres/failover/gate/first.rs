//! The first record of approvals, for a cluster that is new, restored or upgraded, or that has lost its record (ADR 122).
//!
//! The proof needs no earlier record. Two of the three servers have each acknowledged commit (P3). If two servers share one
//! history, the one with more WAL therefore has every commit.

use std::fmt;

use super::{Approval, Decision, Observation, Permit, Record, Refusal, WalReport, approve};

/// What a driver has found out while there is no record.
///
/// The reports must be of servers that obey the gate, and that can no longer use a permit from before the driver read the
/// witness. The driver omits the report of any other server.
#[derive(Debug, Clone, Copy)]
pub struct Census<'a, Name> {
    /// The candidate and the reports. A candidate that is a primary needs no fence, but must keep the cluster manager's lock
    /// until the record is written.
    pub observation: Observation<'a, Name>,
    /// All servers, including the silent ones.
    pub servers: &'a [Name; 3],
    /// The standbys that have replayed WAL from the candidate since their reports. It is empty unless the candidate is a primary.
    pub followers: &'a [Name],
    /// A server that has reported has an unaccepted hold (P12).
    pub is_held: bool,
}

/// Why there can be no first record yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Obstacle<Name> {
    /// Another server may have the only copy of acknowledged writes.
    Held,
    /// The candidate has not reported.
    Silent(Name),
    /// The candidate is a primary, and no standby has replayed its timeline.
    NoFollower(Name),
    /// The candidate is a standby, and a gateway may still have a lease.
    NotFenced,
    /// The candidate is a standby, and no other server on its timeline has reported the end of its WAL.
    NoSecondServer(Name),
    /// This server is a better candidate. The driver proposes it to the cluster manager.
    Prefer(Name),
}

impl<Name: fmt::Display> fmt::Display for Obstacle<Name> {
    /// A clause without a final period.
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Held => write!(
                formatter,
                "an earlier release has held the primary, because another server has acknowledged changes that it lacks. \
                 `cairn admin catalog promote` shows the choices"
            ),
            Self::Silent(server) => write!(formatter, "{server} does not respond"),
            Self::NoFollower(server) => write!(formatter, "no standby replays the timeline of {server} yet"),
            Self::NotFenced => write!(formatter, "a gateway may still have a lease"),
            Self::NoSecondServer(server) => {
                write!(formatter, "no second server on the timeline of {server} can confirm that it has every write")
            }
            Self::Prefer(server) => write!(formatter, "{server} may have more writes than the candidate"),
        }
    }
}

impl<Name> WalReport<Name> {
    /// Whether the server is on this timeline, and knows no later one.
    fn is_on(&self, system: i64, timeline: i64) -> bool {
        (self.system, self.timeline, self.newest_timeline) == (system, timeline, timeline)
    }
}

/// Decides on the first record. It permits a candidate that is a primary, and approves the promotion of one that is a standby.
///
/// A third server that does not share their history may have been approved under a lost record, so the record excludes it.
pub fn decide_first<Name: Clone + PartialEq>(census: &Census<'_, Name>) -> Result<Record<Name>, Obstacle<Name>> {
    let observation = &census.observation;
    let name = observation.candidate;
    if census.is_held {
        return Err(Obstacle::Held);
    }
    let candidate = observation.report(name).ok_or_else(|| Obstacle::Silent(name.clone()))?;
    let WalReport { system, timeline, .. } = *candidate;
    let follows = |server| !candidate.is_primary || server == name || census.followers.contains(server);
    let peers: Vec<_> =
        observation.reports.iter().filter(|report| report.is_on(system, timeline) && follows(&report.server)).cloned().collect();
    let is_peer = |server: &Name| peers.iter().any(|peer| peer.server == *server);
    let mut strangers = census.servers.iter().filter(|server| !is_peer(server));
    let (third, None, true) = (strangers.next(), strangers.next(), is_peer(name)) else {
        return Err(without_peer(observation, candidate));
    };
    // A withdrawal of the candidate's approval restores this one, so a running primary can then continue.
    let (server, permit) = match peers.iter().find(|peer| peer.is_primary) {
        Some(primary) => (primary.server.clone(), observation.permit(primary)),
        None => (name.clone(), Permit::NEVER),
    };
    let record = Record {
        system,
        first_timeline: timeline,
        approved: Approval { server, timeline, permit },
        previous: None,
        excluded: [third.cloned(), None],
        is_proved: true,
    };
    if candidate.is_primary {
        return Ok(record);
    }
    match approve(&record, &Observation { reports: &peers, ..*observation }, candidate) {
        Decision::Approve(record) => Ok(record),
        Decision::Refuse(Refusal::NotFenced) => Err(Obstacle::NotFenced),
        Decision::Refuse(Refusal::Behind(server)) => Err(Obstacle::Prefer(server)),
        _ => Err(Obstacle::NoSecondServer(name.clone())),
    }
}

/// Prefers one of the other two servers if they share a timeline. An earlier timeline than a primary's counts only if neither
/// knows the primary's, because they are otherwise about to follow it.
fn without_peer<Name: Clone + PartialEq>(observation: &Observation<'_, Name>, candidate: &WalReport<Name>) -> Obstacle<Name> {
    let others: Vec<_> = observation.reports.iter().filter(|report| report.server != candidate.server).collect();
    match others[..] {
        [one, other]
            if [one, other].iter().all(|report| report.is_on(candidate.system, one.timeline))
                && one.timeline != candidate.newest_timeline =>
        {
            Obstacle::Prefer(if one.wal_end() < other.wal_end() { other } else { one }.server.clone())
        }
        _ if candidate.is_primary => Obstacle::NoFollower(candidate.server.clone()),
        _ => Obstacle::NoSecondServer(candidate.server.clone()),
    }
}

impl<Name: Clone + PartialEq> Record<Name> {
    /// Ends the exclusion of each server that shares the permitted primary's history. `None` if there is no such server, and
    /// after an override, whose excluded servers need new copies.
    ///
    /// `reports` and `followers` must meet the conditions of a [`Census`] whose candidate is the approved server.
    pub fn with_followers(&self, reports: &[WalReport<Name>], followers: &[Name]) -> Option<Self> {
        let is_permitted = |report: &WalReport<Name>| self.permits(report.system, &report.server, report.timeline);
        if !self.is_proved || !reports.iter().any(|report| report.is_primary && is_permitted(report)) {
            return None;
        }
        let follows =
            |report: &&WalReport<Name>| report.is_on(self.system, self.approved.timeline) && followers.contains(&report.server);
        let mut record = self.clone();
        for report in reports.iter().filter(follows) {
            record.readmit(&report.server);
        }
        // The other standby may have followed the excluded server onto its timeline, so the last exclusion needs both.
        let is_premature = record.excluded.iter().all(Option::is_none) && reports.iter().filter(follows).count() < 2;
        (record != *self && !is_premature).then_some(record)
    }
}
