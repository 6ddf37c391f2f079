//! The gateways that share a job's work (ADR 41).
//!
//! A gateway that finds such work takes a lease named `JOB member ZONE NUMBER`, with the lowest free number. The members are the
//! holders of these leases. Like any lease, this only avoids duplicate work, so members may disagree for a few seconds.

use std::time::Duration;

use cairn_types::records::ZoneSet;
use cairn_types::{BlobId, SessionId, ZoneIndex};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::lease::{CHECK_INTERVAL, LeaseError, LeaseResult, Leaseholder};

/// How often the shares rotate. A member that cannot do its share delays it by at most this long.
const TURN: Duration = Duration::from_secs(300);
/// How often a gateway tries another number, when others join at the same time.
const ATTEMPTS_MAX: usize = 16;

/// The members of a job, as one of them sees them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Members {
    /// The zone of each member.
    zones: Vec<ZoneIndex>,
    /// This gateway's position.
    own: usize,
    turn: u64,
}

impl Members {
    fn alone(zone: ZoneIndex) -> Self {
        Self { zones: vec![zone], own: 0, turn: 0 }
    }

    /// The number of members, including this gateway.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.zones.len() as u64
    }

    /// Whether the blob is in this gateway's share.
    #[must_use]
    pub fn owns(&self, blob: BlobId) -> bool {
        // The multiplier spreads IDs that follow a pattern.
        let hash = blob.counter.wrapping_add(blob.session.0).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32;
        (hash + self.turn) % self.count() == self.own as u64
    }

    /// The zones that this gateway works on: its own, and those that have no member.
    #[must_use]
    pub fn own_zones(&self) -> ZoneSet {
        ZoneIndex::ALL.into_iter().filter(|zone| self.zones.get(self.own) == Some(zone) || !self.zones.contains(zone)).collect()
    }

    /// The number of members that work on a zone.
    #[must_use]
    pub fn count_in(&self, zone: ZoneIndex) -> u64 {
        let local = self.zones.iter().filter(|other| **other == zone).count() as u64;
        if local == 0 { self.count() } else { local }
    }
}

#[derive(Clone)]
struct Check {
    at: Instant,
    session: SessionId,
    lease: String,
    members: Members,
}

/// One gateway's membership in one job.
#[derive(Default)]
pub(crate) struct Membership(Mutex<Option<Check>>);

impl Membership {
    /// Joins the job if necessary, and returns its members.
    pub async fn members(&self, job: &str, holder: &dyn Leaseholder) -> LeaseResult<Members> {
        if !holder.is_shared() {
            return Ok(Members::alone(holder.zone()));
        }
        let session = holder.open_session().ok_or_else(|| LeaseError("the gateway has no session".to_owned()))?;
        let last = self.0.lock().clone();
        match last {
            Some(last) if last.session != session => holder.release_lease(last.lease, last.session).await?,
            Some(last) if last.at.elapsed() < CHECK_INTERVAL => return Ok(last.members),
            _ => {}
        }
        let prefix = |zone: ZoneIndex| format!("{job} member {} ", zone.0);
        let zone_of = |name: &str| ZoneIndex::ALL.into_iter().find(|zone| name.starts_with(&prefix(*zone)));
        for _ in 0..ATTEMPTS_MAX {
            let (mut leases, now) = holder.live_leases().await?;
            leases.retain(|(name, _)| zone_of(name).is_some());
            if let Some(own) = leases.iter().position(|(_, owner)| *owner == session) {
                let (lease, _) = &leases[own];
                let zones = leases.iter().filter_map(|(name, _)| zone_of(name)).collect();
                let members = Members { zones, own, turn: now.0 / 1000 / TURN.as_secs() };
                *self.0.lock() = Some(Check { at: Instant::now(), session, lease: lease.clone(), members: members.clone() });
                return Ok(members);
            }
            // The next attempt shows whether this gateway got the lease.
            let mut names = (0..=leases.len()).map(|number| format!("{}{number}", prefix(holder.zone())));
            if let Some(free) = names.find(|name| leases.iter().all(|(taken, _)| taken != name)) {
                holder.take_lease(free, session).await?;
            }
        }
        Err(LeaseError(format!("cannot join the gateways that run the job {job}")))
    }
}
