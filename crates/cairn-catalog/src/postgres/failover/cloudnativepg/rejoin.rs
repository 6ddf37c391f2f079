//! Brings back the standbys that cannot follow the primary (P13, ADR 80).
//!
//! The gateways do this without coordination. Duplicate requests are harmless, because a repeated rewind fails on the standby,
//! and the operator limits the clones.

mod decisions;
mod servers;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use cairn_types::failover::{CompletePrimary, Handover, Repair, RepairRequest, Timeline};
use futures::future::join_all;
use parking_lot::Mutex;

use self::decisions::{Case, Comparison, Fault, REWIND_AFTER_S, Remedy, Succession};
use self::servers::{PrimaryState, Servers, Silence, StandbyState};
use super::CloudNativePg;
use super::api::StoredRecord;
use crate::postgres::promote::Position;
use crate::postgres::settings::{PostgresSettings, ServerInstance};
use crate::{StandbyRepairs, StuckStandbys};

/// How long a gateway waits before it repeats a request or a message.
const REPEAT_AFTER: Duration = Duration::from_secs(30);

pub(super) struct Rejoin {
    servers: Servers,
    stalls: Mutex<BTreeMap<String, Stall>>,
    pub(super) repairs: Mutex<StandbyRepairs>,
}

impl Rejoin {
    pub(super) fn new(database: PostgresSettings) -> Self {
        Self { servers: Servers::new(database), stalls: Mutex::default(), repairs: Mutex::default() }
    }

    /// Extends the pod's earlier stall by `elapsed`, if the `observed` one continues it.
    fn continue_stall(&self, pod: &str, observed: Stall, elapsed: Duration) -> Stall {
        let earlier = self.stalls.lock().get(pod).copied();
        match earlier {
            Some(earlier) if earlier.is_continued_by(&observed) => Stall { length: earlier.length + elapsed, ..earlier },
            _ => observed,
        }
    }

    /// `None` if the server does not respond.
    pub(super) async fn locate(&self, address: IpAddr) -> Option<Position> {
        if let Ok(standby) = self.servers.standby(address).await {
            // The standby may have received more than it has replayed.
            let wal_end = standby.is_replayed.then_some(standby.replayed);
            return Some(Position { is_primary: false, timeline: Some(standby.timeline), wal_end });
        }
        let primary = self.servers.primary(address).await.ok()?;
        let timeline = Some(primary.instance.timeline);
        let wal_end = Some(primary.flushed);
        Some(Position { is_primary: true, timeline, wal_end })
    }
}

/// A period in which an instance has made no progress. Time in which its state is unknown does not count.
#[derive(Clone, Copy)]
struct Stall {
    primary: ServerInstance,
    address: IpAddr,
    replayed: Option<i64>,
    is_disconnected: bool,
    /// The primary's flushed WAL position when the stall began.
    flushed: i64,
    length: Duration,
    last_remedy: Remedy,
    /// The `length` at which `last_remedy` is repeated.
    repeat_at: Duration,
}

impl Stall {
    fn starting(primary: &PrimaryState, address: IpAddr, fault: Fault, replayed: Option<i64>) -> Self {
        Self {
            primary: primary.instance,
            address,
            replayed,
            is_disconnected: fault == Fault::Disconnected,
            flushed: primary.flushed,
            length: Duration::ZERO,
            last_remedy: Remedy::Wait,
            repeat_at: Duration::ZERO,
        }
    }

    fn is_continued_by(&self, next: &Self) -> bool {
        self.primary == next.primary
            && self.address == next.address
            && self.is_disconnected == next.is_disconnected
            && (next.replayed.is_none() || self.replayed == next.replayed)
    }
}

/// An instance other than the primary.
struct Instance {
    pod: String,
    address: Option<IpAddr>,
    state: Result<StandbyState, Silence>,
}

/// What one round has read.
struct Survey {
    primary_pod: String,
    primary: PrimaryState,
    others: Vec<Instance>,
    /// The timeline of each standby that CloudNativePG has stopped.
    parked: BTreeMap<String, i64>,
    stored: Option<StoredRecord>,
}

struct Diagnosis {
    fault: Fault,
    is_contained: bool,
    replayed: Option<i64>,
}

impl Survey {
    fn timeline(&self) -> Timeline {
        Timeline { system: self.primary.instance.system, number: self.primary.instance.timeline }
    }

    /// The timeline of a standby's last row, if the primary has the same row. A timeline's *row* is the row of `timelines` that
    /// its first heartbeat inserts.
    fn shared_timeline(&self, standby: &StandbyState) -> Option<i64> {
        let (timeline, seen_ms) = standby.rows.last_key_value()?;
        let is_shared = standby.system == self.timeline().system && self.primary.rows.get(timeline) == Some(seen_ms);
        is_shared.then_some(*timeline)
    }

    /// Whether the instance has the row of the primary's timeline.
    fn shows_row(&self, instance: &Instance) -> bool {
        instance.state.as_ref().is_ok_and(|standby| self.shared_timeline(standby) == Some(self.timeline().number))
    }

    fn follows(&self, instance: &Instance) -> bool {
        self.shows_row(instance) && self.primary.senders.get(&instance.pod).is_some_and(|sender| sender.is_streaming)
    }

    /// Whether a synchronous standby follows the primary and has flushed the WAL up to this position.
    fn has_copy_up_to(&self, position: i64) -> bool {
        let following = self.others.iter().filter(|other| self.follows(other));
        let mut senders = following.filter_map(|other| self.primary.senders.get(&other.pod));
        senders.any(|sender| sender.is_synchronous && sender.flushed.is_some_and(|flushed| flushed >= position))
    }

    /// Whether the last row of a standby, or the timeline of a parked standby, is missing on the primary.
    fn has_foreign_row(&self) -> bool {
        let mut responding = self.others.iter().filter_map(|other| other.state.as_ref().ok());
        if responding.any(|standby| self.shared_timeline(standby).is_none()) {
            return true;
        }
        self.parked.values().any(|timeline| !self.primary.rows.contains_key(timeline))
    }

    /// The last primary that was recorded as complete, if this primary has the row of its timeline.
    fn complete_primary(&self, annotations: &BTreeMap<String, String>) -> Option<CompletePrimary> {
        let recorded = CompletePrimary::read(annotations)?;
        let is_same_cluster = recorded.timeline.system == self.timeline().system;
        let has_row = self.primary.rows.get(&recorded.timeline.number) == Some(&recorded.seen_ms);
        if is_same_cluster && has_row { Some(recorded) } else { None }
    }

    /// The position in the votes that fenced the `previous` timeline, if this primary is the successor of that fence.
    fn fenced_at(&self, previous: Timeline, annotations: &BTreeMap<String, String>) -> Option<i64> {
        let from_votes = self.stored.as_ref().and_then(|stored| stored.record.handover(&self.primary_pod));
        let handover = from_votes.or_else(|| Handover::read(annotations))?;
        if handover.timeline == previous && handover.successor == self.primary_pod { Some(handover.position) } else { None }
    }

    fn succession(&self) -> Succession {
        let own = self.timeline();
        let previous = Timeline { number: own.number - 1, ..own };
        let annotations = self.stored.as_ref().map_or_default(StoredRecord::annotations);
        let recorded = self.complete_primary(&annotations);
        let fork = self.primary.forks.get(&previous.number).copied();
        let unconfirmed: Vec<_> = self.others.iter().filter(|other| !self.shows_row(other)).map(|other| &other.pod).collect();
        Succession {
            timeline: own.number,
            complete_timeline: recorded.as_ref().map(|recorded| recorded.timeline.number),
            fenced_at: self.fenced_at(previous, &annotations),
            // The fork is at the end of the last whole WAL record, but a position in the votes can include a partial record.
            // The primary's received position includes that part too, so it is used if it is known and higher.
            received: fork.max(self.primary.received),
            unconfirmed: unconfirmed.len(),
            is_recorded_unconfirmed: recorded.is_some_and(|recorded| unconfirmed.contains(&&recorded.pod)),
            has_foreign_row: self.has_foreign_row(),
        }
    }
}

impl CloudNativePg {
    pub(super) async fn rejoin_standbys(&self, leased: Option<ServerInstance>, elapsed: Duration) {
        let stuck = self.repair_all(leased, elapsed).await;
        if let Err(error) = &stuck {
            tracing::debug!(error, "cannot compare the PostgreSQL standbys with the primary");
        }
        self.rejoin.repairs.lock().stuck = stuck.ok();
    }

    /// Queries the standbys before the primary. A standby may time out, and the evidence about the primary must be fresh.
    async fn survey(&self) -> Result<Survey, String> {
        let servers = &self.rejoin.servers;
        let status = self.api.status_within_lease().await?;
        let address = status.settled_primary().ok_or("the Cluster has no primary")?;
        servers.retain(|address| status.addresses().contains(address));
        let examine = |(pod, address): (String, Option<IpAddr>)| async move {
            let state = match address {
                Some(address) => servers.standby(address).await,
                None => Err(Silence::Unknown("the instance has no pod".to_owned())),
            };
            Instance { pod, address, state }
        };
        let others = join_all(status.others().into_iter().map(examine)).await;
        let stored = self.record().await?;
        let current = self.api.status_within_lease().await?;
        if current.settled_primary() != Some(address) || current.others() != status.others() || others.is_empty() {
            return Err("the Cluster's instances are changing".to_owned());
        }
        Ok(Survey {
            parked: current.parked(),
            primary_pod: current.current_primary,
            primary: servers.primary(address).await?,
            others,
            stored,
        })
    }

    /// Diagnoses each instance that does not follow the primary, and applies the remedy. Then records the primary as complete,
    /// if it is. `leased` is the server on which the gateway has a lease, and `elapsed` is added to each continuing stall.
    async fn repair_all(&self, leased: Option<ServerInstance>, elapsed: Duration) -> Result<StuckStandbys, String> {
        let survey = self.survey().await?;
        let primary = &survey.primary;
        let has_lease = leased == Some(primary.instance);
        let is_complete = decisions::is_complete(survey.succession());
        let absent: Vec<_> = survey.others.iter().filter(|other| !survey.follows(other)).collect();
        self.rejoin.stalls.lock().retain(|pod, _| absent.iter().any(|instance| instance.pod == *pod));
        let mut stuck = StuckStandbys::default();
        for instance in absent {
            let Some(address) = instance.address else { continue };
            let Some(Diagnosis { fault, is_contained, replayed }) = self.diagnose(&survey, instance).await? else { continue };
            if self.rejoin.servers.renew_slot(primary, &instance.pod).await? {
                tracing::info!(pod = instance.pod, "replaced the invalidated replication slot of a PostgreSQL standby");
            }
            let observed = Stall::starting(primary, address, fault, replayed);
            let mut stall = self.rejoin.continue_stall(&instance.pod, observed, elapsed);
            let stuck_s = stall.length.as_secs();
            let remedy = decisions::remedy(Case {
                fault,
                stuck_s,
                is_proven: is_complete || is_contained,
                is_held: primary.is_held,
                awaits_review: primary.awaits_review,
                has_other_copy: has_lease && survey.has_copy_up_to(stall.flushed),
            });
            if stuck_s >= REWIND_AFTER_S {
                stuck.all += 1;
            }
            if remedy == Remedy::Keep {
                stuck.kept += 1;
            }
            if remedy != stall.last_remedy || stall.length >= stall.repeat_at {
                match self.apply(remedy, &survey, &instance.pod, stall).await {
                    Ok(()) => stall = Stall { last_remedy: remedy, repeat_at: stall.length + REPEAT_AFTER, ..stall },
                    Err(error) => tracing::warn!(pod = instance.pod, error, "cannot repair a PostgreSQL standby; retrying"),
                }
            }
            self.rejoin.stalls.lock().insert(instance.pod.clone(), stall);
        }
        if is_complete && has_lease && !primary.is_held {
            self.record_complete(&survey).await?;
        }
        Ok(stuck)
    }

    /// Returns `None` if the instance's state is unknown.
    async fn diagnose(&self, survey: &Survey, instance: &Instance) -> Result<Option<Diagnosis>, String> {
        let primary = &survey.primary;
        let standby = match &instance.state {
            Ok(standby) if standby.system == primary.instance.system => standby,
            Err(Silence::Unstarted) => {
                let replayed = primary.senders.get(&instance.pod).and_then(|sender| sender.replayed);
                let fault = if survey.parked.contains_key(&instance.pod) { Fault::Diverged } else { Fault::Unstarted };
                return Ok(Some(Diagnosis { fault, is_contained: false, replayed }));
            }
            Ok(_) | Err(Silence::Unknown(_)) => return Ok(None),
        };
        let replayed = standby.replayed;
        let shared = survey.shared_timeline(standby);
        let shared_until = match shared {
            Some(timeline) if timeline == primary.instance.timeline => Some(primary.flushed),
            Some(timeline) => primary.forks.get(&timeline).copied(),
            None => None,
        };
        let is_behind = shared == Some(standby.timeline) && shared_until.is_some_and(|end| replayed <= end);
        let is_beyond_fork = primary.forks.get(&standby.timeline).is_some_and(|fork| replayed > *fork);
        let fault = if is_beyond_fork {
            Fault::Diverged
        } else if is_behind && self.rejoin.servers.keeps_wal(primary, replayed).await? {
            Fault::Disconnected
        } else {
            Fault::Stranded
        };
        let are_commits_shared = self.rejoin.servers.has_commits(primary, standby).await?;
        let comparison = Comparison { is_replayed: standby.is_replayed, replayed, shared_until, are_commits_shared };
        Ok(Some(Diagnosis { fault, is_contained: decisions::is_contained(comparison), replayed: Some(replayed) }))
    }

    async fn apply(&self, remedy: Remedy, survey: &Survey, pod: &str, stall: Stall) -> Result<(), String> {
        match remedy {
            Remedy::Wait => {}
            Remedy::Keep => tracing::error!(
                pod,
                "a PostgreSQL standby cannot follow the primary, and may have acknowledged commits that the primary lacks; \
                 see the runbook CairnStandbyKept"
            ),
            Remedy::Rewind if survey.parked.contains_key(pod) => {
                self.request(Repair::Rewind, survey, pod, stall.address).await?;
                self.rejoin.repairs.lock().rewinds += 1;
            }
            Remedy::Rewind => {
                let replayed = stall.replayed.unwrap_or_default();
                if !self.rejoin.servers.request_rewind(stall.address, survey.timeline().number, replayed).await? {
                    return Err("the standby has not confirmed that it has diverged".to_owned());
                }
                self.rejoin.repairs.lock().rewinds += 1;
                tracing::warn!(pod, "stopped a diverged PostgreSQL standby, so that CloudNativePG rewinds it");
            }
            Remedy::Clone => self.request(Repair::Clone, survey, pod, stall.address).await?,
        }
        Ok(())
    }

    async fn request(&self, repair: Repair, survey: &Survey, pod: &str, address: IpAddr) -> Result<(), String> {
        let stored = survey.stored.as_ref().ok_or("this needs Cairn's operator with early failover")?;
        let request = RepairRequest {
            repair,
            pod: pod.to_owned(),
            address,
            primary: survey.primary_pod.clone(),
            timeline: survey.timeline(),
            requested_s: survey.primary.now_s,
        };
        if !self.api.annotate(stored, |annotations| request.write(annotations)).await? {
            return Err("the failover record has just changed".to_owned());
        }
        tracing::warn!(pod, ?repair, "a PostgreSQL standby cannot follow; requested a repair from the operator");
        Ok(())
    }

    /// Records that the primary has every acknowledged commit. After a conflict, the next round tries again.
    async fn record_complete(&self, survey: &Survey) -> Result<(), String> {
        let timeline = survey.timeline();
        let Some(stored) = &survey.stored else { return Ok(()) };
        let Some(seen_ms) = survey.primary.rows.get(&timeline.number) else { return Ok(()) };
        let complete = CompletePrimary { pod: survey.primary_pod.clone(), timeline, seen_ms: *seen_ms };
        if CompletePrimary::read(&stored.annotations()).as_ref() != Some(&complete) {
            self.api.annotate(stored, |annotations| complete.write(annotations)).await?;
        }
        Ok(())
    }
}
