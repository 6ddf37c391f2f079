//! Decides from the probes whether the standbys can serve reads (P6, ADR 30). No I/O.
//!
//! Every lease needs a heartbeat that a standby has flushed. If no standby has received WAL for longer than a lease lasts, the
//! cluster is *quiescent*: no gateway uses a primary, and the most advanced standby has every acknowledged commit.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use tokio::time::Instant;

use super::acked_commits::LaneCommit;
use super::decisions::{self, Lsn, Progress, STANDBYS_MIN};
use super::server_reports::{ProbeFailure, ServerRole};
use crate::postgres::settings::{Endpoint, LEASE_DURATION, Primary, ServerInstance};

/// A lease, and a margin for clocks that run at different rates.
const QUIESCENT_AFTER: Duration = LEASE_DURATION.saturating_add(Duration::from_millis(100));
/// How many probes must also find a standby unchanged. Time alone proves nothing, because it also passes while this gateway is
/// stalled.
const UNCHANGED_PROBES_MIN: u32 = 5;

/// What a standby reports once it has started streaming. Before that, it may have WAL that it does not report.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct StandbyStatus {
    pub instance: ServerInstance,
    /// The end of the WAL on its disk.
    pub received: Lsn,
    /// The end of the WAL that queries see.
    pub replayed: Lsn,
    /// It is a primary that has committed no heartbeat yet, so its catalog is still the one that it replayed.
    pub is_promoted: bool,
}

/// The standbys that a primary reported with a heartbeat.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Membership {
    /// How many replication clients can acknowledge a commit, now or when the cluster manager next changes the settings.
    pub connected: usize,
    /// How many of them can each acknowledge a commit alone (`ANY 1`).
    pub sufficient: usize,
}

/// How long after a heartbeat its membership and its mark serve reads (P10). P6 applies before that time ends.
const MARK_USED_FOR: Duration = LEASE_DURATION.saturating_mul(2);

/// What the primary had shown at a heartbeat (P10).
#[derive(Debug, Clone, Copy)]
pub(super) struct Mark {
    /// The 64-bit ID of the oldest transaction that was running. Every earlier transaction had ended.
    pub oldest_running: i64,
    /// The lane and the number of the heartbeat's commit. A standby that lacks it may follow another timeline.
    pub commit: LaneCommit,
    /// When the heartbeat was sent.
    pub sent: Instant,
}

impl Mark {
    pub(super) fn is_recent(self) -> bool {
        self.sent.elapsed() < MARK_USED_FOR
    }

    /// Whether the primary had shown a row with this `xmin`, which has 32 bits and wraps.
    ///
    /// A standby shows only the transactions before `next`. A row that is newer than the heartbeat therefore has an ID in
    /// `oldest_running..next`. After a wraparound, a very old row can have such an ID too. That is safe, because its read then
    /// only waits.
    pub(super) fn covers(self, xmin: i64, next: i64) -> bool {
        let newer_ids = next - self.oldest_running;
        // An older row wraps to a large distance.
        let distance_of_row = (xmin - self.oldest_running).rem_euclid(1 << 32);
        newer_ids > 0 && distance_of_row >= newer_ids
    }
}

/// Why the probed standbys may not include every server that can acknowledge a commit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Obstacle {
    NotStreaming(Endpoint),
    Replaced(Endpoint),
    TooFew,
    Unlisted { reported: usize, probed: usize },
}

impl fmt::Display for Obstacle {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotStreaming(Endpoint { host, port, .. }) => {
                write!(formatter, "{host}:{port} does not respond as a streaming standby")
            }
            Self::Replaced(Endpoint { host, port, .. }) => {
                write!(formatter, "{host}:{port} has restarted since the last heartbeat, or belongs to another cluster")
            }
            Self::TooFew => write!(formatter, "the connection string reaches fewer than {STANDBYS_MIN} standbys"),
            Self::Unlisted { reported, probed } => write!(
                formatter,
                "{reported} replication clients can acknowledge commits or may be chosen to, but the connection string \
                 reaches {probed} standbys. List every standby in it, and name them in synchronous_standby_names; `*` also \
                 matches backup tools"
            ),
        }
    }
}

/// A standby, and the connection on which it was probed.
#[derive(Debug, Clone)]
pub(super) struct Standby<Link> {
    pub endpoint: Endpoint,
    pub status: StandbyStatus,
    pub link: Link,
    /// When this process first responded.
    first_seen: Instant,
    /// When the first response with this position arrived, and how many probes have returned it since.
    unchanged_since: Instant,
    unchanged_probes: u32,
}

struct Server<Link> {
    /// When it last responded, even with an error.
    responded: Instant,
    standby: Option<Standby<Link>>,
    /// Whether the last probe found a streaming standby.
    is_current: bool,
    /// The role that the last probe found, or its error.
    outcome: Option<Result<ServerRole, String>>,
    /// When it announced a shutdown or a startup, if no probe has succeeded since.
    restarting_since: Option<Instant>,
}

/// Every server of the connection string, as of its last probe.
pub(super) struct Servers<Link> {
    all: BTreeMap<Endpoint, Server<Link>>,
    /// A position that the witness has confirmed will survive the loss of this primary.
    durable: Option<(ServerInstance, Lsn)>,
}

/// All standbys of one primary, the most advanced first.
#[derive(Debug, Clone)]
pub(in crate::postgres) struct Standbys<Link> {
    pub(super) all: Vec<Standby<Link>>,
    /// Each of these standbys can acknowledge a commit alone (`ANY 1`).
    is_any_sufficient: bool,
    durable: Option<Lsn>,
}

impl<Link> Default for Servers<Link> {
    fn default() -> Self {
        Self { all: BTreeMap::new(), durable: None }
    }
}

impl<Link: Clone> Servers<Link> {
    pub(super) fn add(&mut self, endpoint: Endpoint, now: Instant) {
        let server = Server { responded: now, standby: None, is_current: false, outcome: None, restarting_since: None };
        self.all.entry(endpoint).or_insert(server);
    }

    pub(super) fn remove(&mut self, endpoint: &Endpoint) {
        self.all.remove(endpoint);
    }

    /// Records a response to a probe. `standby` is `None` for a primary in use, an error or a standby that has not streamed yet.
    pub(super) fn responded(&mut self, endpoint: &Endpoint, standby: Option<(StandbyStatus, Link)>, now: Instant) {
        let Some(server) = self.all.get_mut(endpoint) else { return };
        server.responded = now;
        server.is_current = standby.is_some();
        let Some((status, link)) = standby else { return };
        // After a backend crash, PostgreSQL recovers without changing its start time. A position that has gone back therefore
        // counts as a restart too.
        let is_same_process =
            |old: &Standby<Link>| old.status.instance == status.instance && old.status.received <= status.received;
        let before = server.standby.take().filter(is_same_process);
        let first_seen = before.as_ref().map_or(now, |before| before.first_seen);
        let (unchanged_since, unchanged_probes) = match before {
            Some(before) if before.status.received == status.received => {
                (before.unchanged_since, before.unchanged_probes.saturating_add(1))
            }
            _ => (now, 0),
        };
        server.standby =
            Some(Standby { endpoint: endpoint.clone(), status, link, first_seen, unchanged_since, unchanged_probes });
    }

    pub(super) fn did_not_respond(&mut self, endpoint: &Endpoint) {
        if let Some(server) = self.all.get_mut(endpoint) {
            server.is_current = false;
        }
    }

    pub(super) fn note_probe(&mut self, endpoint: &Endpoint, outcome: Result<ServerRole, ProbeFailure>, now: Instant) {
        let Some(server) = self.all.get_mut(endpoint) else { return };
        server.restarting_since = match &outcome {
            Ok(_) => None,
            Err(failure) if failure.is_restart => server.restarting_since.or(Some(now)),
            Err(_) => server.restarting_since,
        };
        server.outcome = Some(outcome.map_err(|failure| failure.error));
    }

    /// The last probe of each server; `None` before the first has ended.
    pub(super) fn outcomes(&self) -> impl Iterator<Item = (&Endpoint, Option<&Result<ServerRole, String>>)> {
        self.all.iter().map(|(endpoint, server)| (endpoint, server.outcome.as_ref()))
    }

    /// Whether a server has not responded for as long as a lease lasts. One that has announced a restart has `restart_max` to
    /// become usable instead, whether it responds or not.
    pub(super) fn is_lost(&self, endpoint: &Endpoint, restart_max: Option<Duration>, now: Instant) -> bool {
        let Some(server) = self.all.get(endpoint) else { return false };
        if let Some(since) = server.restarting_since
            && let Some(limit) = restart_max
        {
            return now.duration_since(since) >= limit;
        }
        now.duration_since(server.responded) >= LEASE_DURATION
    }

    pub(super) fn mark_durable(&mut self, primary: ServerInstance, position: Lsn) {
        self.durable = Some((primary, position));
    }

    /// The standbys of the primary that acknowledged the heartbeat sent at `heartbeat`. Fails unless they include every
    /// server that can have acknowledged a commit since.
    pub(super) fn standbys(
        &self,
        primary: &Primary,
        membership: Membership,
        heartbeat: Instant,
    ) -> Result<Standbys<Link>, Obstacle> {
        let mut all = Vec::new();
        let mut processes = BTreeSet::new();
        for (endpoint, server) in self.all.iter().filter(|(endpoint, _)| **endpoint != primary.endpoint) {
            let standby = match &server.standby {
                Some(standby) if server.is_current => standby,
                _ => return Err(Obstacle::NotStreaming(endpoint.clone())),
            };
            // A later process may have been rebuilt from a backup, or may have been a primary in between.
            if standby.first_seen > heartbeat || standby.status.instance.system != primary.instance.system {
                return Err(Obstacle::Replaced(endpoint.clone()));
            }
            // One server may have several addresses.
            if processes.insert(standby.status.instance.started_us) {
                all.push(standby.clone());
            }
        }
        all.sort_by_key(|standby| std::cmp::Reverse((standby.status.received, standby.status.replayed)));
        let durable = match self.durable {
            Some((instance, position)) if instance == primary.instance => Some(position),
            _ => None,
        };
        let is_any_sufficient = all.len() == membership.sufficient;
        match all.len() {
            ..STANDBYS_MIN => Err(Obstacle::TooFew),
            probed if probed < membership.connected => Err(Obstacle::Unlisted { reported: membership.connected, probed }),
            _ => Ok(Standbys { all, is_any_sufficient, durable }),
        }
    }
}

impl<Link> Standbys<Link> {
    /// Whether every lease has lapsed, provided that a query sent after `now` still finds these positions.
    pub(super) fn are_quiescent(&self, now: Instant) -> bool {
        self.all.iter().all(|standby| {
            now.duration_since(standby.unchanged_since) >= QUIESCENT_AFTER && standby.unchanged_probes >= UNCHANGED_PROBES_MIN
        })
    }

    /// The standby that serves reads, provided that a query sent after `now` still finds these positions.
    pub(super) fn reader(&self, now: Instant) -> Option<&Standby<Link>> {
        let index = decisions::reader(&self.progress(), self.durable)?;
        if self.are_quiescent(now) { self.all.get(index) } else { None }
    }

    pub(super) fn promoted(&self) -> impl Iterator<Item = &Standby<Link>> {
        self.all.iter().filter(|standby| standby.status.is_promoted)
    }

    /// The position that reads wait for the witness to confirm as durable.
    pub(super) fn awaiting_witness(&self) -> Option<Lsn> {
        if !self.is_any_sufficient || self.promoted().next().is_some() {
            return None;
        }
        decisions::at_risk(&self.progress(), self.durable)
    }

    fn progress(&self) -> Vec<Progress> {
        let progress = |StandbyStatus { received, replayed, is_promoted, .. }| Progress { received, replayed, is_promoted };
        self.all.iter().map(|standby| progress(standby.status)).collect()
    }
}

#[cfg(test)]
mod tests;
