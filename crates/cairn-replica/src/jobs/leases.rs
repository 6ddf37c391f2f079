//! Leases that assign each background job to one gateway at a time.
//!
//! A lease only avoids duplicate work. Each commit enforces the safety rules itself (B4, B5, S2), so a paused gateway that
//! resumes beside its successor does no harm. A lease is therefore checked periodically and not before every step, and confirming
//! a held lease writes nothing.
//!
//! A lease belongs to the gateway's session and expires with it. When the session is rotated, the lease moves to the new session,
//! so the gateway continues its scan.

use std::collections::BTreeMap;
use std::time::Duration;

use cairn_types::{SessionId, ZoneIndex};
use parking_lot::Mutex;

use crate::catalog_port::{BlobCatalog, PortResult};

/// The interval between lease checks, whether or not the lease is held.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// How long a remote gateway leaves a zone's job to local gateways, which avoids traffic between datacentres.
const LOCAL_PRIORITY: Duration = Duration::from_secs(30);

/// A background job. A job that works within one zone has one lease per zone, so that a nearby gateway can run it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Work {
    /// Repairs incomplete blobs and rebuilds zones. Each gateway handles its own corruption reports without this lease.
    Repair,
    /// Collects orphaned copies.
    Collect,
    /// Verifies all data.
    Scrub,
    /// Empties the trash.
    Trash,
    /// Applies lifecycle rules.
    Lifecycle,
    /// Deletes a zone's copies of blobs that are pending deletion.
    PendingDeletion(ZoneIndex),
    /// Compacts a zone.
    Compact(ZoneIndex),
    /// Renews the seals of a zone's SeaweedFS volumes (L7).
    Seal(ZoneIndex),
    /// Verifies a zone's quarantined volumes.
    Quarantine(ZoneIndex),
}

impl Work {
    /// The name of the job's lease. It is stored in the catalog and must not change.
    #[must_use]
    pub fn lease(self) -> String {
        match self {
            Self::Repair => "repair".to_owned(),
            Self::Collect => "collect".to_owned(),
            Self::Scrub => "scrub".to_owned(),
            Self::Trash => "trash".to_owned(),
            Self::Lifecycle => "lifecycle".to_owned(),
            Self::PendingDeletion(zone) => format!("condemned {zone}"),
            Self::Compact(zone) => format!("compact {zone}"),
            Self::Seal(zone) => format!("seal {zone}"),
            Self::Quarantine(zone) => format!("suspects {zone}"),
        }
    }

    fn zone(self) -> Option<ZoneIndex> {
        match self {
            Self::PendingDeletion(zone) | Self::Compact(zone) | Self::Quarantine(zone) => Some(zone),
            // Seals are tiny, and a pause in their renewal hides this catalog from its copies (P8).
            Self::Repair | Self::Collect | Self::Scrub | Self::Trash | Self::Lifecycle | Self::Seal(_) => None,
        }
    }
}

/// The result of the last check of a lease.
#[derive(Debug, Clone, Copy)]
struct LeaseCheck {
    at: Duration,
    /// When a remote gateway started to wait for the lease.
    since: Duration,
    session: Option<SessionId>,
    is_ours: bool,
}

/// The last known state of each lease.
#[derive(Debug, Default)]
pub(crate) struct JobLeases(Mutex<BTreeMap<Work, LeaseCheck>>);

impl JobLeases {
    /// Whether `session` holds the job's lease. Acquires or confirms it if the last check is too old. `home` is the gateway's
    /// zone.
    pub(crate) async fn check(
        &self,
        catalog: &BlobCatalog,
        work: Work,
        session: Option<SessionId>,
        home: ZoneIndex,
        now: Duration,
    ) -> PortResult<bool> {
        let before = self.0.lock().get(&work).copied();
        if let Some(last) = before.filter(|last| last.session == session && now.saturating_sub(last.at) < CHECK_INTERVAL) {
            return Ok(last.is_ours);
        }
        let since = before.map_or(now, |last| last.since);
        // Release the previous session's lease. If that session has expired, another gateway may get the lease first.
        let replaced = before.filter(|last| last.is_ours && last.session != session);
        if let Some(LeaseCheck { session: Some(old), .. }) = replaced {
            catalog.leave_work(work.lease(), old).await?;
        }
        let is_home = work.zone().is_none_or(|zone| zone == home);
        // Local gateways get priority at startup and whenever a remote gateway has released the lease.
        let since = if replaced.is_some() && !is_home { now } else { since };
        let is_ours = match session {
            Some(session) if is_home || now.saturating_sub(since) >= LOCAL_PRIORITY => {
                catalog.take_work(work.lease(), session).await?
            }
            _ => false,
        };
        if before.is_some_and(|last| last.is_ours) != is_ours {
            tracing::info!(lease = work.lease(), is_ours, "the lease of a background job changed owner");
        }
        self.0.lock().insert(work, LeaseCheck { at: now, since, session, is_ours });
        Ok(is_ours)
    }
}
