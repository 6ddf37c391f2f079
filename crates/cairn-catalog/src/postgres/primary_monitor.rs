//! Verifies which server is the primary (P3, P4), and tracks the commits that it has acknowledged (P5).
//!
//! Each gateway commits a heartbeat twice a second (`heartbeat`), as synchronously as any write. A primary that is cut off from
//! its standbys cannot acknowledge it. An acknowledged heartbeat gives the gateway a lease on that server instance for 3 s from
//! when it was sent, and responses are accepted only under that lease. A newly promoted primary gets no writes for 5 s, by which
//! time every lease on the old one has expired.
//!
//! A primary whose Patroni has died may keep running, with its standbys, while another server is promoted. The commits that it
//! acknowledges after that are lost. A heartbeat therefore also needs a *witness* to confirm that the server's leader lock
//! outlasts the lease. In addition, every host is probed twice a second for a later timeline.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cairn_disk::Clock;
use cairn_types::Incarnation;
use cairn_types::ids::ZONE_COUNT;
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use super::acked_commits::AckedCommits;
use super::columns::unsigned;
use super::connection::{Connection, RawConnection, resolve_targets};
use super::failure::Failure;
use super::settings::{Endpoint, PostgresSettings, Primary, Replication, ServerInstance};
use super::timekeeper::Timekeeper;
use crate::{CatalogError, CatalogResult, ConfirmedSettings};

/// The interval of heartbeats and probes.
pub(super) const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);
/// The lease that a heartbeat grants, from when it was sent.
pub(super) const LEASE_DURATION: Duration = Duration::from_secs(3);
/// How long writes are held back on a new timeline.
const PROMOTION_WRITE_DELAY: Duration = Duration::from_secs(5);
/// A gateway that has just started writes at once to a timeline of this age in catalog time. It is longer than
/// [`PROMOTION_WRITE_DELAY`] because the gateways' clocks differ.
const ESTABLISHED_TIMELINE_AGE: Duration = Duration::from_secs(10);
/// How long a host must report that it is no longer primary on a timeline before that timeline is ignored.
const DEMOTION_CONFIRMED_AFTER: Duration = Duration::from_mins(1);
/// How often host names are resolved.
const RESOLVE_INTERVAL: Duration = Duration::from_secs(30);

pub(super) const NOT_PROVEN: &str = "the catalog database has not recently proven that it is the primary (P4)";
const NO_STANDBY: &str = "the catalog database acknowledged a commit without a synchronous standby (P3)";

/// An acknowledged heartbeat.
#[derive(Debug, Clone)]
struct Beat {
    sent: Instant,
    primary: Arc<Primary>,
    /// When writes to this server may start.
    writes_from: Instant,
    /// The zones' incarnations, if all zones have one.
    incarnations: Option<[Incarnation; ZONE_COUNT]>,
    /// The settings epoch, read after `sent`.
    epoch: u64,
    /// Catalog time.
    time: cairn_types::CatalogTime,
}

impl Beat {
    fn is_of(&self, instance: ServerInstance) -> bool {
        self.primary.instance == instance && self.has_lease()
    }

    fn has_lease(&self) -> bool {
        self.sent.elapsed() < LEASE_DURATION
    }
}

/// The last primary that was seen at an endpoint.
struct Observation {
    instance: ServerInstance,
    answered: Instant,
    /// Since when the endpoint has reported a standby or an earlier timeline.
    denied: Option<Instant>,
}

/// The server that this gateway last used.
struct Seen {
    primary: Arc<Primary>,
    writes_from: Instant,
}

pub(super) struct PrimaryMonitor {
    last: watch::Sender<Option<Beat>>,
    seen: Mutex<Option<Seen>>,
    /// Set once the server is found without synchronous standbys. Writes then fail until the gateway restarts (P3).
    has_no_standby: AtomicBool,
    probes: Mutex<BTreeMap<Endpoint, Observation>>,
    has_witness: bool,
    time: Mutex<Timekeeper>,
    pub(super) acked: Mutex<AckedCommits>,
    is_stopped: AtomicBool,
    /// An error that an administrator must resolve before any server can be used.
    refused: Mutex<Option<CatalogError>>,
}

/// Asks the witness, if any, whether the server's leader lock outlasts the lease of a heartbeat that is sent now.
pub(super) async fn ask_witness(settings: &PostgresSettings, primary: &Primary) -> Result<(), Failure> {
    let Some(witness) = &settings.witness else { return Ok(()) };
    match witness.leader_lease_remaining(primary.clone()).await {
        Ok(remaining) if remaining >= LEASE_DURATION => Ok(()),
        Ok(_) => Err(Failure::Unreachable("the primary's leader lock is about to expire".to_owned())),
        Err(reason) => Err(Failure::Unreachable(format!("cannot confirm that this server is the primary: {reason}"))),
    }
}

impl PrimaryMonitor {
    pub(super) fn new(settings: &PostgresSettings) -> Arc<Self> {
        Arc::new(Self {
            last: watch::channel(None).0,
            seen: Mutex::default(),
            has_no_standby: AtomicBool::new(false),
            probes: Mutex::default(),
            has_witness: settings.witness.is_some(),
            time: Mutex::default(),
            acked: Mutex::default(),
            is_stopped: AtomicBool::new(false),
            refused: Mutex::default(),
        })
    }

    /// Stops the background tasks.
    pub(super) fn stop(&self) {
        self.is_stopped.store(true, Ordering::Release);
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.is_stopped.load(Ordering::Acquire)
    }

    /// Sets or clears the error that waiting requests get while there is no verified primary.
    pub(super) fn refuse(&self, why: Option<CatalogError>) {
        let is_refused = why.is_some();
        *self.refused.lock() = why;
        if is_refused {
            self.last.send_modify(|_| {});
        }
    }

    /// Checks that a server may become the verified primary: no probe has seen its replacement, and the witness confirms it.
    pub(super) async fn admit(&self, settings: &PostgresSettings, primary: &Primary) -> Result<(), Failure> {
        self.observe(&primary.endpoint, Some(primary.instance));
        if self.is_replaced(primary) {
            return Err(Failure::Unreachable("another server is on a later timeline".to_owned()));
        }
        ask_witness(settings, primary).await
    }

    /// Sends one heartbeat, and renews the lease if it succeeds.
    pub(super) async fn beat(
        &self,
        settings: &PostgresSettings,
        clock: &dyn Clock,
        connection: &mut Connection,
    ) -> Result<(), Failure> {
        let statement = connection.statement("SELECT * FROM beat($1, $2, $3, $4, $5, $6, $7, $8)").await?;
        let is_required = settings.replication == Replication::Required;
        let awaited = if is_required { Some(connection.statement("SELECT was_awaited()").await?) } else { None };
        let number = connection.next_number();
        connection.has_warned();
        let connection = &*connection;
        let primary = &connection.primary;
        let (sent, monotonic) = (Instant::now(), clock.monotonic());
        let proposed = self.time.lock().propose(monotonic, clock.wall()).cast_signed();
        let acked = self.acked.lock().snapshot(sent);
        let known_ms = acked.time_ms.cast_signed();
        let known_timeline = acked.timeline_of(primary.instance.system);
        let (lanes, numbers): (Vec<i64>, Vec<i64>) = acked.commits.iter().map(|(lane, number)| (*lane, *number)).unzip();
        let lock = super::locks::new_session(settings);
        let parameters: [&(dyn tokio_postgres::types::ToSql + Sync); 8] =
            [&connection.lane, &number, &proposed, &known_ms, &known_timeline, &lanes, &numbers, &lock];
        // Pipelined right after the heartbeat, so that a standby that the commit did not wait for has no time to receive it.
        let proof = async {
            match &awaited {
                Some(awaited) => connection.client().query_one(awaited, &[]).await.map(|row| row.get(0)),
                None => Ok(true),
            }
        };
        // The witness is asked after `sent`, so its confirmation outlasts the lease.
        let (row, is_awaited, remaining) =
            futures::join!(connection.client().query_one(&statement, &parameters), proof, ask_witness(settings, primary));
        let row = row?;
        if connection.has_warned() {
            return Err(Failure::Unreachable("the database sent a warning during the commit".to_owned()));
        }
        if row.get::<_, i64>(0) != primary.instance.timeline {
            return Err(Failure::Unreachable("the server's timeline changed during the connection".to_owned()));
        }
        remaining?;
        if is_required && !row.get::<_, bool>(2) && !self.has_no_standby.swap(true, Ordering::AcqRel) {
            tracing::error!("synchronous_standby_names is empty: this gateway rejects all writes until it is restarted (P3)");
            self.last.send_modify(|_| {});
        }
        if !is_awaited? {
            return Err(Failure::Unreachable(
                "the catalog database acknowledged a heartbeat that no standby has (P3)".to_owned(),
            ));
        }
        let time_ms = unsigned(row.get(3));
        let age = Duration::from_millis(unsigned(row.get::<_, i64>(1).max(0)));
        self.time.lock().observe(time_ms, clock.monotonic(), clock.wall());
        let incarnations: Vec<i64> = row.get(4);
        let incarnations = incarnations.iter().map(|number| Incarnation(unsigned(*number))).collect::<Vec<_>>().try_into().ok();
        let (epoch, time) = (unsigned(row.get(5)), cairn_types::CatalogTime(time_ms));
        self.observe(&primary.endpoint, Some(primary.instance));
        let writes_from = self.writes_from(primary, age, sent);
        let mut is_replaced = true;
        self.last.send_if_modified(|last| {
            // Checked under the channel's lock, so that this does not override a probe that has just found another primary.
            is_replaced = self.is_replaced(primary);
            let is_later = last.as_ref().is_none_or(|last| last.sent <= sent);
            if !is_replaced && is_later {
                *last = Some(Beat { sent, primary: primary.clone(), writes_from, incarnations, epoch, time });
            }
            !is_replaced && is_later
        });
        if is_replaced {
            return Err(Failure::Unreachable("another server is on a later timeline".to_owned()));
        }
        // From now on, a server that lacks this heartbeat or anything before it has lost commits.
        self.acked.lock().beat(&acked, (connection.lane, number), primary.instance, time_ms, sent);
        Ok(())
    }

    /// Records a commit that a verified primary acknowledged.
    pub(super) fn acknowledged(&self, lane: i64, number: i64) {
        self.acked.lock().acknowledged(lane, number, Instant::now());
    }

    /// Probes all addresses of one host until the monitor stops. Finding a later timeline ends the current lease at once: that
    /// primary has been replaced, and its commits will be discarded.
    pub(super) async fn probe_host(self: Arc<Self>, settings: PostgresSettings, host: tokio_postgres::Config) {
        let mut cached: BTreeMap<Endpoint, Option<RawConnection>> = BTreeMap::new();
        let (mut found, mut resolve_next) = (Vec::new(), Instant::now());
        while !self.is_stopped() {
            let next = Instant::now() + HEARTBEAT_INTERVAL;
            if Instant::now() >= resolve_next {
                // If resolution fails, keep the previous addresses.
                found = resolve_targets(&settings, &host).await.unwrap_or(found);
                cached.retain(|endpoint, _| found.iter().any(|target| target.endpoint == *endpoint));
                resolve_next = Instant::now() + RESOLVE_INTERVAL;
            }
            let probes = found.iter().map(|target| {
                let mut raw = cached.remove(&target.endpoint).flatten();
                let settings = &settings;
                async move {
                    let probe = tokio::time::timeout(LEASE_DURATION, RawConnection::probe(&mut raw, settings, target)).await;
                    (target.endpoint.clone(), raw, probe)
                }
            });
            for (endpoint, raw, probe) in join_all(probes).await {
                if let Ok(Ok(instance)) = probe {
                    self.observe(&endpoint, instance);
                }
                cached.insert(endpoint, raw);
            }
            tokio::time::sleep_until(next).await;
        }
    }

    /// Records what an endpoint reports; `None` means a standby.
    fn observe(&self, endpoint: &Endpoint, found: Option<ServerInstance>) {
        let now = Instant::now();
        {
            let mut probes = self.probes.lock();
            let denies = |probe: &Observation| match found {
                None => true,
                Some(instance) => instance.system == probe.instance.system && instance.timeline < probe.instance.timeline,
            };
            match probes.get_mut(endpoint).filter(|probe| denies(probe)) {
                // The server was promoted by mistake and is a standby again, or it was recreated. One report is not enough to
                // trust that.
                Some(probe) => {
                    if now.duration_since(*probe.denied.get_or_insert(now)) >= DEMOTION_CONFIRMED_AFTER {
                        probes.remove(endpoint);
                    }
                }
                None => {
                    if let Some(instance) = found {
                        probes.insert(endpoint.clone(), Observation { instance, answered: now, denied: None });
                    }
                }
            }
        }
        self.last.send_if_modified(|beat| {
            let is_replaced = beat.as_ref().is_some_and(|beat| self.is_replaced(&beat.primary));
            if is_replaced {
                tracing::error!(?found, "another server of the catalog database is primary on the same or a later timeline");
                *beat = None;
            }
            is_replaced
        });
    }

    /// Whether another primary was seen on a later timeline or, if there is no witness to choose between them, on the same one.
    fn is_replaced(&self, primary: &Primary) -> bool {
        let Primary { endpoint, instance } = primary;
        self.probes.lock().iter().any(|(at, probe)| {
            let is_rival = || {
                probe.instance.timeline == instance.timeline
                    && probe.instance.started_us != instance.started_us
                    && at != endpoint
                    && probe.denied.is_none()
                    && probe.answered.elapsed() < LEASE_DURATION
            };
            probe.instance.system == instance.system
                && (probe.instance.timeline > instance.timeline || (!self.has_witness && is_rival()))
        })
    }

    /// When writes to a server may start. This is decided when the server is first seen and then follows the gateway's own clock.
    /// A gateway that has used no other server goes by the timeline's age in catalog time.
    fn writes_from(&self, primary: &Arc<Primary>, age: Duration, sent: Instant) -> Instant {
        let mut seen = self.seen.lock();
        let is_known = |seen: &Seen| {
            let (ServerInstance { system, timeline, started_us }, before) = (primary.instance, seen.primary.instance);
            // A server that restarted at the same endpoint is the same server.
            system == before.system
                && timeline == before.timeline
                && (started_us == before.started_us || primary.endpoint == seen.primary.endpoint)
        };
        let writes_from = match &*seen {
            Some(before) if is_known(before) => before.writes_from,
            Some(_) => sent + PROMOTION_WRITE_DELAY,
            None => sent + ESTABLISHED_TIMELINE_AGE.saturating_sub(age).min(PROMOTION_WRITE_DELAY),
        };
        *seen = Some(Seen { primary: primary.clone(), writes_from });
        writes_from
    }

    /// The settings epoch from the last heartbeat, while its lease is valid. It counts as confirmed when the heartbeat was sent,
    /// not when it returned (R3).
    pub(super) fn confirmed_settings(&self) -> Option<ConfirmedSettings> {
        let last = self.last.borrow();
        let beat = last.as_ref().filter(|beat| beat.has_lease())?;
        Some(ConfirmedSettings { epoch: beat.epoch, confirmed: beat.sent, time: beat.time })
    }

    /// The zones' incarnations from the last heartbeat, which may be stale.
    pub(super) fn incarnations(&self) -> Option<[Incarnation; ZONE_COUNT]> {
        self.last.borrow().as_ref().and_then(|beat| beat.incarnations)
    }

    /// The server on which this gateway holds a valid lease.
    pub(super) fn verified_primary(&self) -> Option<Arc<Primary>> {
        self.last.borrow().as_ref().filter(|beat| beat.has_lease()).map(|beat| beat.primary.clone())
    }

    /// Awaits a response, and accepts it only if the lease on the server is valid throughout. The wait ends with the lease,
    /// because a partitioned server may never respond. The lease is checked again afterwards, because a paused process may find a
    /// response that was sent after another server's promotion. For writes, a server without synchronous standbys is rejected
    /// too.
    pub(super) async fn under_lease<T>(
        &self,
        instance: ServerInstance,
        for_writing: bool,
        request: impl Future<Output = T>,
    ) -> Result<T, &'static str> {
        let answered = tokio::select! {
            biased;
            answered = request => answered,
            () = self.lease_lost(instance, for_writing) => return Err(self.rejection_reason(for_writing)),
        };
        if self.has_lease(instance, for_writing) { Ok(answered) } else { Err(self.rejection_reason(for_writing)) }
    }

    fn rejection_reason(&self, for_writing: bool) -> &'static str {
        if self.are_writes_blocked(for_writing) { NO_STANDBY } else { NOT_PROVEN }
    }

    fn are_writes_blocked(&self, for_writing: bool) -> bool {
        for_writing && self.has_no_standby.load(Ordering::Acquire)
    }

    fn has_lease(&self, instance: ServerInstance, for_writing: bool) -> bool {
        !self.are_writes_blocked(for_writing) && self.last.borrow().as_ref().is_some_and(|beat| beat.is_of(instance))
    }

    async fn lease_lost(&self, instance: ServerInstance, for_writing: bool) {
        let mut beats = self.last.subscribe();
        loop {
            let until = match &*beats.borrow_and_update() {
                Some(beat) if beat.is_of(instance) && !self.are_writes_blocked(for_writing) => beat.sent + LEASE_DURATION,
                _ => return,
            };
            if let Ok(Err(_)) = tokio::time::timeout_at(until, beats.changed()).await {
                return;
            }
        }
    }

    /// The verified primary, if it is usable for this purpose now.
    pub(super) fn primary_now(&self, for_writing: bool) -> Option<Arc<Primary>> {
        let last = self.last.borrow();
        let beat = last.as_ref().filter(|beat| beat.has_lease() && !self.are_writes_blocked(for_writing))?;
        (!for_writing || beat.writes_from <= Instant::now()).then(|| beat.primary.clone())
    }

    /// Waits for a verified primary.
    pub(super) async fn primary(&self, for_writing: bool, until: Instant) -> CatalogResult<Arc<Primary>> {
        let mut beats = self.last.subscribe();
        loop {
            if self.are_writes_blocked(for_writing) {
                return Err(CatalogError::Unavailable(NO_STANDBY.to_owned()));
            }
            let beat = beats.borrow_and_update().clone();
            let mut wake_at = until;
            if let Some(beat) = beat.filter(Beat::has_lease) {
                if !for_writing || beat.writes_from <= Instant::now() {
                    return Ok(beat.primary);
                }
                wake_at = beat.writes_from.min(until);
            } else if let Some(error) = self.refused.lock().clone() {
                return Err(error);
            }
            match tokio::time::timeout_at(wake_at, beats.changed()).await {
                Ok(Err(_)) => return Err(CatalogError::Unavailable("the catalog is closed".to_owned())),
                Err(_) if Instant::now() >= until => {
                    return Err(CatalogError::Unavailable("no catalog database acknowledges writes".to_owned()));
                }
                Ok(Ok(())) | Err(_) => {}
            }
        }
    }
}

#[cfg(test)]
mod tests;
