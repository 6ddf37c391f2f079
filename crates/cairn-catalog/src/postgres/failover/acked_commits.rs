//! The commits that PostgreSQL has acknowledged to this gateway. A catalog that lacks one of them has lost data (P5).
//!
//! Time cannot reveal a loss, because any heartbeat advances the clock of the diverged history. The gateway therefore remembers
//! its last heartbeat, which implies all earlier commits, and each lane's latest commit since then. This also detects a loss
//! between two heartbeats.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use crate::postgres::settings::ServerInstance;

/// Older entries prove nothing, because their lane may have expired. Lanes are kept for an hour of catalog time, which gains at
/// most an hour a day on real time.
const RETENTION: Duration = Duration::from_mins(30);

#[derive(Debug, Clone, Default)]
pub(super) struct AckedCommits {
    /// The highest acknowledged commit number of each lane, and when it was acknowledged.
    commits: BTreeMap<i64, (i64, Instant)>,
    /// The server that acknowledged the last heartbeat.
    instance: Option<ServerInstance>,
    /// The latest catalog time that a heartbeat returned.
    time_ms: u64,
}

/// Identifies a commit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct LaneCommit {
    pub lane: i64,
    /// Its number within the lane.
    pub number: i64,
}

/// The commits that one heartbeat asks the server to verify.
#[derive(Debug, Clone)]
pub(super) struct Snapshot {
    pub commits: Vec<LaneCommit>,
    /// Catalog time, in milliseconds.
    pub time_ms: u64,
    /// The server that acknowledged the last heartbeat.
    pub instance: Option<ServerInstance>,
}

impl Snapshot {
    /// The lanes and the numbers of the commits, as arrays for SQL.
    pub(super) fn lanes_and_numbers(&self) -> (Vec<i64>, Vec<i64>) {
        self.commits.iter().map(|commit| (commit.lane, commit.number)).unzip()
    }

    /// The timeline of the last acknowledged heartbeat, if that went to this cluster.
    pub(super) fn timeline_of(&self, system: i64) -> Option<i64> {
        let instance = self.instance?;
        if instance.system == system { Some(instance.timeline) } else { None }
    }
}

impl AckedCommits {
    /// Records an acknowledged commit.
    pub(super) fn acknowledged(&mut self, lane: i64, number: i64, now: Instant) {
        let (highest, acknowledged_at) = self.commits.entry(lane).or_insert((number, now));
        if *highest <= number {
            *highest = number;
            *acknowledged_at = now;
        }
    }

    /// Returns what the next heartbeat must verify.
    pub(super) fn snapshot(&mut self, now: Instant) -> Snapshot {
        self.commits.retain(|_, (_, when)| now.saturating_duration_since(*when) < RETENTION);
        if self.commits.is_empty() {
            self.instance = None;
        }
        let commits = self.commits.iter().map(|(&lane, &(number, _))| LaneCommit { lane, number }).collect();
        Snapshot { commits, time_ms: self.time_ms, instance: self.instance }
    }

    /// Records an acknowledged heartbeat, which replaces the commits that it verified.
    pub(super) fn beat(
        &mut self,
        acked: &Snapshot,
        heartbeat: LaneCommit,
        instance: ServerInstance,
        time_ms: u64,
        sent: Instant,
    ) {
        for LaneCommit { lane, number } in &acked.commits {
            if self.commits.get(lane).is_some_and(|(known, _)| known <= number) {
                self.commits.remove(lane);
            }
        }
        self.acknowledged(heartbeat.lane, heartbeat.number, sent);
        self.instance = Some(instance);
        self.time_ms = self.time_ms.max(time_ms);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn commit(lane: i64, number: i64) -> LaneCommit {
        LaneCommit { lane, number }
    }

    #[test]
    fn a_heartbeat_replaces_only_the_commits_that_it_verified() {
        let now = Instant::now();
        let instance = ServerInstance { system: 1, timeline: 3, started_us: 5 };
        let mut acked = AckedCommits::default();
        assert_eq!(acked.snapshot(now).timeline_of(1), None, "a gateway without acknowledgements attests nothing");
        acked.acknowledged(7, 1, now);
        acked.acknowledged(7, 2, now);
        acked.acknowledged(8, 1, now);
        let taken = acked.snapshot(now);
        assert_eq!(taken.commits, [commit(7, 2), commit(8, 1)]);
        // Acknowledged while the heartbeat was in flight.
        acked.acknowledged(8, 2, now);
        acked.beat(&taken, commit(9, 4), instance, 10, now);
        let next = acked.snapshot(now);
        assert_eq!((next.commits.as_slice(), next.time_ms), ([commit(8, 2), commit(9, 4)].as_slice(), 10));
        assert_eq!((next.timeline_of(1), next.timeline_of(2)), (Some(3), None), "another cluster's timeline is unknown");
        // A lagging server does not lower the recorded time.
        acked.beat(&next, commit(9, 5), instance, 9, now);
        assert_eq!(acked.snapshot(now).time_ms, 10);
        let later = acked.snapshot(now + RETENTION);
        assert_eq!((later.commits.len(), later.timeline_of(1)), (0, None), "the lanes may have expired");
    }
}
