//! The driver of the promotion gate under CloudNativePG (P14, ADR 108). Every replica of Cairn's operator runs it.
//!
//! The chart's admission policy gives the primary Lease only to the approved instance, and an instance needs that Lease for its
//! promotion. Each write succeeds only if the record and the fence are unchanged since they were read, so replicas can race or
//! crash at any step.
//!
//! A candidate that cannot be promoted gives way to another instance (ADR 123).

mod first;
mod overrides;
mod survey;
mod upkeep;

use std::time::Duration;

use cairn_types::failover::Timeline;
use serde_json::json;
use tokio::time::{Instant, sleep};

use self::survey::{Quiescence, Survey};
use super::api::{CloudNativePgSettings, ClusterApi};
use super::lease::PrimaryLease;
use super::status::{ClusterStatus, PENDING};
use crate::postgres::gate::{self, Decision, Observation, Record, Refusal};

/// The pauses between two rounds: during an election, otherwise, and without a Lease.
const ELECTION_INTERVAL: Duration = Duration::from_millis(200);
const INTERVAL: Duration = Duration::from_millis(500);
const IDLE_INTERVAL: Duration = Duration::from_secs(2);
/// How long the gate waits for a silent server, before it replaces CloudNativePG's choice.
const PATIENCE: Duration = Duration::from_secs(10);
/// How long an approved instance may take to begin its promotion.
const TURN: Duration = Duration::from_secs(20);
/// How often the same error is logged.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Approves the promotions of one Cluster.
pub struct GateDriver {
    api: ClusterApi,
}

/// What one replica remembers of the running election.
#[derive(Default)]
struct Election {
    quiescence: Quiescence,
    /// The instance that the driver waits for, and since when.
    stalled: Option<(String, Instant)>,
    /// Since when the approval in force has been unused.
    unused: Option<Instant>,
}

impl Election {
    /// Records that the driver waits for this instance, and returns for how long that has been so.
    fn note_stall(&mut self, candidate: &str) -> Duration {
        let since = match self.stalled.take() {
            Some((earlier, since)) if earlier == candidate => since,
            _ => Instant::now(),
        };
        self.stalled = Some((candidate.to_owned(), since));
        since.elapsed()
    }
}

impl GateDriver {
    /// Returns an error message if a setting or a credential is invalid.
    pub fn new(settings: &CloudNativePgSettings) -> Result<Self, String> {
        Ok(Self { api: ClusterApi::new(settings)? })
    }

    /// Never returns.
    pub async fn run(self) {
        futures::join!(self.follow_elections(), self.maintain_record(), self.api.announce_watcher());
    }

    async fn follow_elections(&self) {
        let mut election = Election::default();
        let mut errors = Errors::default();
        loop {
            let pause = self.elect(&mut election).await;
            sleep(errors.log(pause).unwrap_or(INTERVAL)).await;
        }
    }

    /// Runs one round of the election, and returns the pause before the next round. The candidate is the `targetPrimary`.
    ///
    /// - If the candidate is already approved, the driver removes the fence, unless an override is pending. It withdraws an
    ///   approval that stays unused.
    /// - Otherwise the driver first sets the fence. Later rounds survey the instances, and approve the candidate, wait, or make
    ///   another instance the `targetPrimary`.
    async fn elect(&self, election: &mut Election) -> Result<Duration, String> {
        let lease = self.api.lease(true).await?;
        if !lease.exists() {
            return Ok(IDLE_INTERVAL);
        }
        let Some(record) = lease.record() else { return self.admit_primary(&lease).await.map(|()| INTERVAL) };
        let status = self.api.status_within_lease().await?;
        // The record is that of an earlier Cluster with this name.
        if status.current_primary.is_empty() {
            return Ok(INTERVAL);
        }
        let candidate = &status.target_primary;
        if *candidate == record.approved.server {
            let withdrawn = lease.withdrawn(&status.current_primary);
            let unused = withdrawn.is_some().then(|| election.unused.unwrap_or_else(Instant::now));
            *election = Election { unused, ..Election::default() };
            if lease.fence().is_some() {
                if self.pending_override().await?.is_none() {
                    self.change(&lease, |lease| lease.set_fence(false)).await?;
                }
            } else if let Some(withdrawn) = withdrawn
                && unused.is_some_and(|since| since.elapsed() >= TURN)
                && self.change(&lease, |lease| lease.withdraw(&withdrawn, candidate)).await?
            {
                tracing::warn!(pod = candidate, "withdrew the approval of an instance that has not begun its promotion");
            }
            return Ok(if lease.holder().is_some() { INTERVAL } else { ELECTION_INTERVAL });
        }
        election.unused = None;
        let Some(fence) = lease.fence() else {
            self.change(&lease, |lease| lease.set_fence(true)).await?;
            return Ok(Duration::ZERO);
        };
        // CloudNativePG has started a failover, but has not chosen a candidate yet.
        if candidate == PENDING && status.current_primary == record.approved.server {
            election.stalled = None;
            return Ok(ELECTION_INTERVAL);
        }
        // The fence of an early failover proves that every lease has ended (P9). It must be read after the gate's own fence.
        let timeline = Timeline { system: record.system, number: record.approved.timeline };
        let is_voted = self.api.record(true).await?.is_some_and(|stored| stored.record.fences(timeline));
        let survey = self.survey(&status, Some(candidate)).await?;
        let is_fenced = election.quiescence.observe(fence, &survey, 2) || is_voted;
        let observation = Observation { candidate, is_fenced, has_standing_permits: true, reports: &survey.reports };
        // With other replication, two servers prove nothing.
        let decision =
            if status.suits_gate() { gate::decide(record, &observation) } else { Decision::Refuse(Refusal::NoSecondServer) };
        let successor = match decision {
            Decision::Approve(approved) => {
                let Some(successor) = self.successor(&lease, record, &status, &survey).await else {
                    if self.change(&lease, |lease| lease.approve(&approved)).await? {
                        tracing::info!(pod = candidate, timeline = approved.approved.timeline, "approved a promotion");
                    }
                    return Ok(ELECTION_INTERVAL);
                };
                successor
            }
            Decision::Refuse(Refusal::NotFenced) if survey.standbys().count() >= 2 => {
                election.stalled = None;
                return Ok(ELECTION_INTERVAL);
            }
            Decision::Refuse(Refusal::Behind(server) | Refusal::WrongTimeline(server)) => server,
            // `decide` restarts nothing and withdraws nothing under a standing permit.
            Decision::Keep | Decision::Restart(_) | Decision::Withdraw(_) | Decision::Refuse(_) => {
                if election.note_stall(candidate) < PATIENCE {
                    return Ok(INTERVAL);
                }
                fallback(record, &status, &survey).clone()
            }
        };
        if successor != *candidate && self.redirect(&status, &successor).await? {
            election.stalled = None;
            tracing::warn!(refused = candidate, successor, "refused a promotion, and replaced the targetPrimary");
        }
        Ok(ELECTION_INTERVAL)
    }

    /// The instance to which an approvable `targetPrimary` gives way, because it has missed its turn or its volume is full. That
    /// is the other standby if the gate would approve it, and otherwise the old primary. The choice proves nothing.
    async fn successor(
        &self,
        lease: &PrimaryLease,
        record: &Record<String>,
        status: &ClusterStatus,
        survey: &Survey,
    ) -> Option<String> {
        let candidate = &status.target_primary;
        let is_full = self.lacks_wal_space(status, survey, candidate).await;
        if is_full {
            tracing::warn!(pod = candidate, "the candidate has no room for WAL. Enlarge its volume");
        } else if lease.failed() != Some(candidate) {
            return None;
        }
        for rival in survey.standbys().map(|report| &report.server).filter(|rival| *rival != candidate) {
            let observation =
                Observation { candidate: rival, is_fenced: true, has_standing_permits: true, reports: &survey.reports };
            if matches!(gate::decide(record, &observation), Decision::Approve(_))
                && !self.lacks_wal_space(status, survey, rival).await
            {
                return Some(rival.clone());
            }
        }
        (is_full || survey.active.contains(&record.approved.server)).then(|| fallback(record, status, survey).clone())
    }

    /// Changes the Lease. Returns false if its record or its fence has changed since `read`.
    async fn change(&self, read: &PrimaryLease, change: impl Fn(&mut PrimaryLease)) -> Result<bool, String> {
        let mut lease = read.clone();
        // The holder renews the Lease every second. A renewal makes the write conflict, so the write is retried.
        for _ in 0..3 {
            change(&mut lease);
            if self.api.replace_lease(&lease).await? {
                return Ok(true);
            }
            lease = self.api.lease(true).await?;
            if !lease.continues(read) {
                break;
            }
        }
        Ok(false)
    }

    /// Makes `pod` the `targetPrimary`. Returns false if the Cluster has changed since `status`.
    async fn redirect(&self, status: &ClusterStatus, pod: &str) -> Result<bool, String> {
        let patch = json!({ "metadata": { "resourceVersion": status.version }, "status": { "targetPrimary": pod } });
        self.api.patch_status(&patch).await
    }
}

/// The `targetPrimary` while nothing can be approved. It is the approved instance if that has an active pod, because the approved
/// instance needs no proof and starts only as the target. Otherwise it is the `currentPrimary`, because CloudNativePG recreates a
/// missing pod only while the target is its `currentPrimary`.
fn fallback<'a>(record: &'a Record<String>, status: &'a ClusterStatus, survey: &Survey) -> &'a String {
    if survey.active.contains(&record.approved.server) { &record.approved.server } else { &status.current_primary }
}

/// Logs the errors of a loop, without repeating one in every round.
#[derive(Default)]
struct Errors(Option<(String, Instant)>);

impl Errors {
    fn log<T>(&mut self, result: Result<T, String>) -> Option<T> {
        let error = match result {
            Ok(value) => return Some(value),
            Err(error) => error,
        };
        if self.0.as_ref().is_none_or(|(last, at)| *last != error || at.elapsed() > LOG_INTERVAL) {
            tracing::warn!(error, "a round of the promotion gate failed; retrying");
            self.0 = Some((error, Instant::now()));
        }
        None
    }
}
