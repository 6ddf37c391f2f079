//! Leases that assign each background job to one gateway at a time.
//!
//! A lease only avoids duplicate work. Each commit enforces the safety rules itself (B4, B5, S2), so a paused gateway that
//! resumes beside its successor does no harm. A lease is therefore checked periodically and not before every step, and confirming
//! a held lease writes nothing.
//!
//! A lease belongs to the gateway's session and expires with it. When the session is rotated, a running job moves its lease to
//! the new session at its next check, so the gateway continues its scan. An idle job's lease ends with the old session.

use std::time::Duration;

use cairn_types::{CatalogTime, SessionId, ZoneIndex};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::time::Instant;

/// The interval between lease checks, whether or not the lease is held.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// How long a remote gateway leaves a zone's job to local gateways.
const LOCAL_PRIORITY: Duration = Duration::from_secs(30);

/// The catalog did not respond to a request about a lease.
#[derive(Debug, Clone, thiserror::Error)]
#[error("the catalog is unavailable: {0}")]
pub struct LeaseError(pub String);

/// The result of a request about a lease.
pub type LeaseResult<T> = Result<T, LeaseError>;

/// The gateway that takes leases, and the catalog that stores them.
pub trait Leaseholder: Send + Sync {
    /// The gateway's own zone.
    fn zone(&self) -> ZoneIndex;
    /// Whether other gateways may use the catalog.
    fn is_shared(&self) -> bool;
    /// The session for new writes.
    fn session(&self) -> Option<SessionId>;
    /// The same, unless it is known to be closed.
    fn open_session(&self) -> Option<SessionId>;
    /// Acquires or confirms a lease. Returns whether the session holds it.
    fn take_lease(&self, lease: String, session: SessionId) -> BoxFuture<'_, LeaseResult<bool>>;
    /// Releases a lease, if the session holds it.
    fn release_lease(&self, lease: String, session: SessionId) -> BoxFuture<'_, LeaseResult<()>>;
    /// The leases that have not expired.
    fn live_leases(&self) -> BoxFuture<'_, LeaseResult<LiveLeases>>;
}

/// The name and the holder of each lease, and the catalog time.
pub type LiveLeases = (Vec<(String, SessionId)>, CatalogTime);

/// The lease of a job, before the zone is added to its name.
#[derive(Clone, Copy)]
pub(crate) struct LeaseName {
    pub name: &'static str,
    pub prefers_local: bool,
    pub is_sticky: bool,
}

/// The result of the last check of a lease.
#[derive(Clone, Copy)]
struct Check {
    at: Instant,
    /// When a remote gateway started to wait for the lease.
    since: Instant,
    session: Option<SessionId>,
    is_held: bool,
}

/// The lease of one instance of a job.
pub(crate) struct Lease {
    pub name: String,
    preferred_zone: Option<ZoneIndex>,
    is_sticky: bool,
    last: Mutex<Option<Check>>,
}

impl Lease {
    pub fn new(LeaseName { name, prefers_local, is_sticky }: LeaseName, zone: Option<ZoneIndex>) -> Self {
        let name = zone.map_or_else(|| name.to_owned(), |zone| format!("{name} {zone}"));
        let preferred_zone = if prefers_local { zone } else { None };
        Self { name, preferred_zone, is_sticky, last: Mutex::default() }
    }

    /// Whether the gateway's current session held the lease at the last check. An idle job may not check for days.
    pub fn is_held(&self, holder: &dyn Leaseholder) -> bool {
        let session = holder.session();
        self.last.lock().is_some_and(|last| last.is_held && last.session == session)
    }

    /// Whether the gateway holds the lease. The only gateway of a catalog needs none.
    pub async fn hold(&self, holder: &dyn Leaseholder) -> LeaseResult<bool> {
        if !holder.is_shared() {
            return Ok(true);
        }
        self.check(holder, holder.open_session()).await
    }

    pub async fn release(&self, holder: &dyn Leaseholder) -> LeaseResult<()> {
        self.check(holder, None).await.map(drop)
    }

    /// Whether `session` holds the lease. Acquires or confirms it if the last check is too old. Without a session, it releases
    /// the lease.
    async fn check(&self, holder: &dyn Leaseholder, session: Option<SessionId>) -> LeaseResult<bool> {
        let before = *self.last.lock();
        let now = Instant::now();
        if let Some(last) = before.filter(|last| last.session == session && now - last.at < CHECK_INTERVAL) {
            return Ok(last.is_held);
        }
        // Release the previous session's lease. If that session has expired, another gateway may get the lease first.
        let replaced = before.filter(|last| last.is_held && last.session != session);
        if let Some(Check { session: Some(old), .. }) = replaced {
            holder.release_lease(self.name.clone(), old).await?;
        }
        let is_local = self.preferred_zone.is_none_or(|zone| zone == holder.zone());
        // Local gateways get priority at startup and whenever a remote gateway has released the lease.
        let mut since = before.map_or(now, |last| last.since);
        if !is_local && let Some(released) = replaced {
            let moves_to_new_session = self.is_sticky && session.is_some() && now - released.at < LOCAL_PRIORITY;
            if !moves_to_new_session {
                since = now;
            }
        }
        let is_held = match session {
            Some(session) if is_local || now - since >= LOCAL_PRIORITY => holder.take_lease(self.name.clone(), session).await?,
            _ => false,
        };
        if before.is_some_and(|last| last.is_held) != is_held {
            tracing::info!(lease = self.name, is_ours = is_held, "the lease of a background job changed owner");
        }
        *self.last.lock() = Some(Check { at: now, since, session, is_held });
        Ok(is_held)
    }
}
