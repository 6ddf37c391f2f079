//! Supervises a gateway's writer session (S1): opens it before any write, sends heartbeats, and rotates it periodically.
//!
//! Rotation is needed because the garbage collector ignores the copies of open sessions. A gateway that kept one session for
//! months would keep its garbage for as long. A quarantined volume also waits for all sessions that may have written to it
//! ([`super::quarantine`]), so the session is rotated early when a volume is quarantined.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cairn_disk::Random;
use cairn_jobs::{Job, Registration, Round};
use cairn_types::{SessionId, ZoneIndex};
use cairn_zone::VolumeTask;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::catalog_port::{BlobCatalog, PortError, PortResult};
use crate::replicator::Replicator;
use crate::writer_session::WriterSession;

/// A session with this many blobs is rotated early. Until it closes, the scan of any volume must read them all (B8).
pub(crate) const BUSY_BLOBS: u64 = 50_000;
/// A busy session is not rotated before this age, because each rotation moves the leases.
const BUSY_AGE_MIN: Duration = Duration::from_mins(5);

/// Timing of heartbeats and session rotation.
#[derive(Debug, Clone)]
pub struct SessionConfig {
    /// The interval between heartbeats. Several must fit into the catalog's session timeout.
    pub heartbeat_interval: Duration,
    /// New writes are rejected after this long without a successful heartbeat. It is shorter than the catalog's session timeout.
    pub silence_max: Duration,
    /// The age at which a session is rotated.
    pub replace_after: Duration,
    /// The delay between seeing a quarantined volume and rotating an older session. It must allow all gateways to learn of the
    /// quarantine and one of them to record the newest session, because the release waits for every session up to that one.
    pub replace_after_quarantine: Duration,
    /// How long a replaced session stays open on a shared catalog, so that running jobs can move their leases to the new one.
    /// Another gateway would otherwise take a lease and repeat work. It must be shorter than the time between two rotations.
    pub lease_handover: Duration,
    /// How long a replaced session stays open for in-flight writes before it is closed anyway.
    pub linger_max: Duration,
}

impl Default for SessionConfig {
    fn default() -> Self {
        Self {
            heartbeat_interval: Duration::from_secs(2),
            silence_max: Duration::from_secs(10),
            replace_after: Duration::from_secs(3_600),
            replace_after_quarantine: Duration::from_secs(120),
            lease_handover: Duration::from_secs(15),
            linger_max: Duration::from_secs(24 * 3_600),
        }
    }
}

struct HeldSession {
    session: Arc<WriterSession>,
    opened: Instant,
    last_heartbeat: Instant,
}

#[derive(Default)]
struct HeldSessions {
    must_close_earlier_sessions: bool,
    current: Option<HeldSession>,
    replaced: Vec<HeldSession>,
    /// The quarantined volumes with their tasks, and when each was first seen. A new task waits for new sessions too.
    quarantined_volumes: BTreeMap<(ZoneIndex, u32, VolumeTask), Instant>,
}

/// When to rotate a session that was `opened` at this time, because of a quarantine that was `first_seen` at that time. The
/// quarantine job may record the newest session much later, after a review (P5) or when its lease has moved. Rotation therefore
/// repeats, at intervals that double.
fn rotation_time(first_seen: Instant, opened: Instant, delay: Duration) -> Instant {
    if opened < first_seen + delay { first_seen + delay } else { opened + (opened - first_seen) }
}

/// Opens, renews and rotates the session of one gateway.
pub struct SessionSupervisor {
    replicator: Arc<Replicator>,
    catalog: Arc<BlobCatalog>,
    random: Arc<dyn Random>,
    config: SessionConfig,
    state: Mutex<HeldSessions>,
}

struct Heartbeat(Arc<SessionSupervisor>);

impl Job for Heartbeat {
    fn round(&mut self) -> Round<'_> {
        Box::pin(async { Ok(self.0.tick().await.map(|()| false)?) })
    }

    fn stop(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(self.0.close_all())
    }
}

impl SessionSupervisor {
    /// Creates a supervisor without a session.
    #[must_use]
    pub fn new(replicator: Arc<Replicator>, random: Arc<dyn Random>, config: SessionConfig) -> Self {
        let catalog = Arc::clone(&replicator.catalog);
        Self { replicator, catalog, random, config, state: Mutex::new(HeldSessions::default()) }
    }

    /// Closes the sessions of the store's earlier processes (L10) before the first session is opened. No other gateway may exist.
    pub fn close_earlier_sessions_first(&self) {
        self.state.lock().must_close_earlier_sessions = true;
    }

    /// The sessions that this gateway keeps open: the current one, and replaced ones that are still in use.
    #[must_use]
    pub fn kept(&self) -> Vec<SessionId> {
        let state = self.state.lock();
        state.current.iter().chain(&state.replaced).map(|kept| kept.session.id()).collect()
    }

    /// The heartbeat job, which closes its sessions at shutdown. The sessions outlive a panic, so running writes can commit.
    pub fn job(self: &Arc<Self>) -> Registration {
        let supervisor = Arc::clone(self);
        Registration::new("heartbeat", self.config.heartbeat_interval, move |_| Heartbeat(Arc::clone(&supervisor)))
    }

    /// Sends one round of heartbeats, and opens or rotates the session if that is due.
    pub async fn tick(&self) -> PortResult<()> {
        if self.state.lock().must_close_earlier_sessions {
            self.catalog.close_all_sessions().await?;
            self.state.lock().must_close_earlier_sessions = false;
        }
        let _ = self.replicator.refresh_incarnations().await;
        let kept: Vec<Arc<WriterSession>> = {
            let state = self.state.lock();
            state.current.iter().chain(&state.replaced).map(|kept| Arc::clone(&kept.session)).collect()
        };
        let mut heartbeats = Ok(());
        for session in kept {
            // The response proves only that the session was open when the request was sent.
            let sent = Instant::now();
            // Without a timeout, a hung catalog would leave a session in use that it may have closed.
            let response = tokio::time::timeout(self.config.silence_max / 2, self.catalog.heartbeat(session.id()));
            match response.await.unwrap_or_else(|_| Err(PortError("the heartbeat timed out".into()))) {
                Ok(true) => self.last_heartbeat(&session, sent),
                Ok(false) => self.lost(&session),
                Err(error) => heartbeats = Err(error),
            }
        }
        self.offer();
        self.open_if_due().await?;
        self.close_idle().await?;
        heartbeats
    }

    /// Closes all sessions at shutdown, so that the garbage collector does not have to wait for them to expire.
    async fn close_all(&self) {
        self.replicator.set_session(None);
        let state = std::mem::take(&mut *self.state.lock());
        for kept in state.current.iter().chain(&state.replaced) {
            kept.session.mark_closed();
            let _ = self.catalog.close_session(kept.session.id()).await;
        }
    }

    fn last_heartbeat(&self, session: &Arc<WriterSession>, at: Instant) {
        let mut state = self.state.lock();
        let HeldSessions { current, replaced, .. } = &mut *state;
        for kept in current.iter_mut().chain(replaced) {
            if Arc::ptr_eq(&kept.session, session) {
                kept.last_heartbeat = at;
            }
        }
    }

    fn lost(&self, session: &Arc<WriterSession>) {
        session.mark_closed();
        let mut state = self.state.lock();
        state.replaced.retain(|kept| !Arc::ptr_eq(&kept.session, session));
        if state.current.as_ref().is_some_and(|kept| Arc::ptr_eq(&kept.session, session)) {
            tracing::warn!(session = session.id().0, "the catalog closed this gateway's writer session; opening a new one");
            state.current = None;
        }
    }

    /// Makes the current session available to new writes, unless its last heartbeat is too old.
    fn offer(&self) {
        let state = self.state.lock();
        let current = state.current.as_ref().filter(|kept| kept.last_heartbeat.elapsed() < self.config.silence_max);
        self.replicator.set_session(current.map(|kept| Arc::clone(&kept.session)));
    }

    fn is_due(&self) -> bool {
        let mut state = self.state.lock();
        let HeldSessions { current, quarantined_volumes, .. } = &mut *state;
        let zones = &self.replicator.zones;
        let mut quarantined_now = BTreeMap::new();
        for zone in ZoneIndex::ALL {
            for volume in zones.quarantined_volumes(zone) {
                let key = (zone, volume, zones.volume_task(zone, volume));
                let first_seen = quarantined_volumes.get(&key).copied().unwrap_or_else(Instant::now);
                quarantined_now.insert(key, first_seen);
            }
        }
        *quarantined_volumes = quarantined_now;
        let Some(kept) = current else { return true };
        let after = self.config.replace_after_quarantine;
        let may_have_written =
            quarantined_volumes.values().any(|first_seen| Instant::now() >= rotation_time(*first_seen, kept.opened, after));
        let is_busy =
            self.replicator.has_volumes() && kept.session.blobs() >= BUSY_BLOBS && kept.opened.elapsed() >= BUSY_AGE_MIN;
        may_have_written || is_busy || kept.opened.elapsed() >= self.config.replace_after
    }

    async fn open_if_due(&self) -> PortResult<()> {
        if !self.is_due() {
            return Ok(());
        }
        let sent = Instant::now();
        // If the response is lost, the new session expires.
        let session = WriterSession::new(self.catalog.open_session().await?, &*self.random);
        {
            let mut state = self.state.lock();
            let replaced = state.current.replace(HeldSession { session, opened: sent, last_heartbeat: sent });
            state.replaced.extend(replaced);
        }
        self.offer();
        Ok(())
    }

    async fn close_idle(&self) -> PortResult<()> {
        let idle: Vec<Arc<WriterSession>> = {
            let mut state = self.state.lock();
            let is_new = |kept: &HeldSession| kept.opened.elapsed() < self.config.lease_handover;
            if self.catalog.is_shared() && state.current.as_ref().is_some_and(is_new) {
                return Ok(());
            }
            let linger_max = self.config.linger_max + self.config.replace_after;
            // No write can acquire a replaced session, so a reference count of one is final.
            let (idle, held): (Vec<_>, Vec<_>) = std::mem::take(&mut state.replaced)
                .into_iter()
                .partition(|kept| Arc::strong_count(&kept.session) == 1 || kept.opened.elapsed() > linger_max);
            state.replaced = held;
            idle.into_iter().map(|kept| kept.session).collect()
        };
        for session in idle {
            session.mark_closed();
            // After an error the session expires, because it gets no more heartbeats.
            self.catalog.close_session(session.id()).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lasting_quarantine_rotates_sessions_again_and_again() {
        let met = Instant::now();
        let delay = Duration::from_mins(2);
        let times = std::iter::successors(Some(met), |opened| Some(rotation_time(met, *opened, delay)));
        assert_eq!(times.take(5).map(|time| (time - met).as_secs() / 60).collect::<Vec<_>>(), [0, 2, 4, 8, 16]);
    }
}
