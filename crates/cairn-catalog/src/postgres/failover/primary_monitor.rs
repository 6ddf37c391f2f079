//! Verifies which server is the primary (P3, P4), and tracks the commits that it has acknowledged (P5).
//!
//! Each gateway commits a heartbeat twice a second (`heartbeat`), as synchronously as any write. A primary that is cut off from
//! its standbys cannot acknowledge it. An acknowledged heartbeat gives the gateway a lease on that server instance for 3 s from
//! when it was sent, and responses are accepted only under that lease. A newly promoted primary gets no writes for 5 s, by which
//! time every lease on the old one has expired.
//!
//! A primary whose Patroni has died may keep running, with its standbys, while another server is promoted. The commits that it
//! acknowledges after that are lost. A heartbeat therefore also needs a *witness* to confirm that the server's leader lock
//! outlasts the lease. In addition, every host is probed twice a second for a later timeline (`probes`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cairn_disk::Clock;
use cairn_metrics::Counter;
use cairn_types::ids::ZONE_COUNT;
use cairn_types::{CatalogTime, Incarnation, StoreFormat};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use super::acked_commits::{AckedCommits, LaneCommit};
use super::approvals;
use super::decisions::{self, LeaseDecision, ProvenHeartbeat};
use super::election::{Comparisons, Divergence};
use super::gate::Record;
use super::holds::HELD;
use super::protection::{GateView, Protection};
use super::standbys::{Mark, Membership, Servers, Standbys};
use crate::postgres::Witness;
use crate::postgres::columns::unsigned;
use crate::postgres::connection::{Connection, Link};
use crate::postgres::failure::{Failure, WARNED};
use crate::postgres::settings::{Endpoint, LEASE_DURATION, PostgresSettings, Primary, Replication, ServerInstance};
use crate::postgres::timekeeper::Timekeeper;
use crate::{CatalogError, CatalogResult, ConfirmedSettings, Outage};

/// The interval of heartbeats and probes.
pub(in crate::postgres) const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);
/// How long writes are held back on a new timeline.
const PROMOTION_WRITE_DELAY: Duration = Duration::from_secs(5);
/// A gateway that has just started writes at once to a timeline of this age in catalog time. It is longer than
/// [`PROMOTION_WRITE_DELAY`] because the gateways' clocks differ.
const ESTABLISHED_TIMELINE_AGE: Duration = Duration::from_secs(10);
/// How long a host must report that it is no longer primary on a timeline before that timeline is ignored.
const DEMOTION_CONFIRMED_AFTER: Duration = Duration::from_mins(1);
/// How often a waiting task checks the results of the probes.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The age at which the last heartbeat makes the primary silent (P10): the next one has had no response for 100 ms.
const SILENT_AFTER: Duration = HEARTBEAT_INTERVAL.saturating_add(Duration::from_millis(100));

/// The age at which the last heartbeat starts an [`Outage`]. Requests must give way before the S3 layer's queue times out.
const OUTAGE_AFTER: Duration = HEARTBEAT_INTERVAL.saturating_mul(3);

/// The snapshot precedes the commit, whose acknowledgement therefore covers everything that the snapshot shows (P10).
const HEARTBEAT: &str = "SELECT *, pg_snapshot_xmin(pg_current_snapshot())::text::bigint AS oldest_running \
    FROM beat($1, $2, $3, $4, $5, $6, $7, $8)";

/// The columns of [`HEARTBEAT`].
const TIMELINE_COLUMN: usize = 0;
const TIMELINE_AGE_COLUMN: usize = 1;
const HAS_STANDBY_NAMES_COLUMN: usize = 2;
const TIME_COLUMN: usize = 3;
const INCARNATIONS_COLUMN: usize = 4;
const EPOCH_COLUMN: usize = 5;

/// Runs right after a heartbeat. Its columns are:
///
/// - whether a standby has the heartbeat (P3);
/// - the store format of the fence (U2);
/// - `connected` and `sufficient` of a [`Membership`];
/// - whether a gateway ignores the gate (P14).
///
/// An asynchronous client counts as connected only if it is a physical standby, which a cluster manager may make synchronous.
const REPLICATION: &str = "SELECT was_awaited(), (SELECT format FROM fence), \
    count(*) FILTER (WHERE sync_state <> 'async' OR (replay_lsn IS NOT NULL \
        AND NOT EXISTS (SELECT FROM pg_replication_slots s WHERE s.active_pid = r.pid AND s.slot_type = 'logical'))), \
    count(*) FILTER (WHERE sync_state = 'quorum' AND current_setting('synchronous_standby_names') ~* '^ *ANY +1 *[(]'), \
    has_ungated_sessions() FROM pg_stat_replication r";

pub(in crate::postgres) const NOT_PROVEN: &str = "the catalog database has not recently proven that it is the primary (P4)";
const REPLACED: &str = "another server is on a later timeline";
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
    time: CatalogTime,
    /// `None` if some gateway's lease may not follow P6 and P7: replication is waived, or the gateways of old formats are not
    /// locked out yet (U2).
    membership: Option<Membership>,
    /// The record of approvals excludes a server, whose history may differ from the primary's (P14).
    has_excluded: bool,
    mark: Mark,
    /// The server has a successor or a hold. That ends the lease, but P6 still needs the membership.
    is_revoked: bool,
}

impl Beat {
    fn is_of(&self, instance: ServerInstance) -> bool {
        self.primary.instance == instance && self.has_lease()
    }

    fn has_lease(&self) -> bool {
        !self.is_revoked && self.sent.elapsed() < LEASE_DURATION
    }
}

/// The last primary that was seen at an endpoint.
struct Observation {
    instance: ServerInstance,
    responded: Instant,
    /// Since when the endpoint has reported a standby or an earlier timeline.
    denied: Option<Instant>,
}

impl Observation {
    /// Whether the endpoint has recently responded as this primary, and has reported nothing else since.
    fn is_current(&self) -> bool {
        self.denied.is_none() && self.responded.elapsed() < LEASE_DURATION
    }
}

/// The server that this gateway last used.
struct Seen {
    primary: Arc<Primary>,
    writes_from: Instant,
}

pub(in crate::postgres) struct PrimaryMonitor {
    /// Why no heartbeat may be sent yet.
    pub(in crate::postgres) closed: watch::Sender<Option<String>>,
    created: Instant,
    last: watch::Sender<Option<Beat>>,
    seen: Mutex<Option<Seen>>,
    /// Set once the server is found without synchronous standbys. Writes then fail until the gateway restarts (P3).
    has_no_standby: AtomicBool,
    probes: Mutex<BTreeMap<Endpoint, Observation>>,
    pub(super) servers: Mutex<Servers<Link>>,
    /// Why the last heartbeat connection to each host failed, for administrators.
    pub(super) connection_errors: Mutex<BTreeMap<String, String>>,
    /// The idle connections of early reads (P10).
    pub(super) standby_connections: Mutex<Vec<Connection>>,
    standbys_readable_at: Mutex<Option<Instant>>,
    witness: Option<Arc<dyn Witness>>,
    time: Mutex<Timekeeper>,
    pub(super) acked: Mutex<AckedCommits>,
    pub(super) gate: Mutex<GateView>,
    pub(super) comparisons: Mutex<Comparisons>,
    /// An error that an administrator must resolve before any server can be used.
    refused: Mutex<Option<CatalogError>>,
    pub(in crate::postgres) lapses: Counter,
    pub(in crate::postgres) connection_attempts: Counter,
}

/// Returns once the condition holds.
pub(in crate::postgres) async fn poll_until(mut condition: impl FnMut() -> bool) {
    while !condition() {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Reads the result of [`REPLICATION`].
fn membership(row: &tokio_postgres::Row) -> Option<Membership> {
    let count = |column| usize::try_from(row.get::<_, i64>(column)).ok();
    let format = StoreFormat(row.get::<_, i32>(1).cast_unsigned());
    let membership = Membership { connected: count(2)?, sufficient: count(3)? };
    if format >= StoreFormat::OLDEST { Some(membership) } else { None }
}

/// Waits until the primary shows every commit that a gateway may have read from a standby (P6).
///
/// Such a commit has been running for longer than a lease. The standby's acknowledgement has released it, but its backend may not
/// have been scheduled yet. The query ignores a backend that waits for a lock or for its client, because that backend is not
/// committing. It includes all members of the gateway's role, because other gateways log in as other members while the passwords
/// are rotated (ADR 75).
async fn await_delayed_commits(connection: &Connection) -> Result<(), Failure> {
    let query = format!(
        "SELECT EXISTS (SELECT FROM pg_stat_activity WHERE datname = current_database() AND (usename IN (session_user, current_user) \
         OR usesysid IN (SELECT member FROM pg_auth_members WHERE pg_get_userbyid(roleid) = current_user)) \
         AND backend_xid IS NOT NULL AND state = 'active' AND coalesce(wait_event_type, '') NOT IN ('Lock', 'Client') \
         AND query_start < clock_timestamp() - interval '{} ms')",
        LEASE_DURATION.as_millis()
    );
    while connection.client().query_typed_one(&query, &[]).await?.get(0) {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

impl PrimaryMonitor {
    pub(in crate::postgres) fn new(settings: &PostgresSettings) -> Arc<Self> {
        Arc::new(Self {
            closed: watch::Sender::new(Some("the gateway has not checked its identity yet".to_owned())),
            created: Instant::now(),
            last: watch::channel(None).0,
            seen: Mutex::default(),
            has_no_standby: AtomicBool::new(false),
            probes: Mutex::default(),
            servers: Mutex::default(),
            connection_errors: Mutex::default(),
            standby_connections: Mutex::default(),
            standbys_readable_at: Mutex::default(),
            witness: settings.witness.clone(),
            time: Mutex::default(),
            acked: Mutex::default(),
            gate: Mutex::new(GateView::new(settings)),
            comparisons: Mutex::new(Comparisons::new()),
            refused: Mutex::default(),
            lapses: Counter::new(),
            connection_attempts: Counter::new(),
        })
    }

    /// Sets or clears the error that waiting requests get while there is no verified primary.
    pub(super) fn refuse(&self, why: Option<CatalogError>) {
        let is_refused = why.is_some();
        *self.refused.lock() = why;
        if is_refused {
            self.wake_waiters();
        }
    }

    /// Wakes the requests that watch the last heartbeat, so that they check their conditions again.
    fn wake_waiters(&self) {
        self.last.send_modify(|_| {});
    }

    /// Checks that a server may become the verified primary: no probe has seen its replacement, and the witness confirms it.
    pub(super) async fn admit(&self, settings: &PostgresSettings, primary: &Primary) -> Result<(), Failure> {
        self.observe(&primary.endpoint, Some(primary.instance));
        let replaced = || Failure::Unreachable(REPLACED.to_owned());
        if self.is_replaced(primary) && !self.gate.lock().is_on() {
            return Err(replaced());
        }
        let record = settings.check_witness(primary).await?;
        if record.as_ref().is_some_and(approvals::excludes_any) {
            // Forgets the primaries that no longer respond. An override can choose an earlier timeline than theirs, and they
            // would then disqualify the chosen server forever.
            self.probes.lock().retain(|_, probe| probe.responded.elapsed() < LEASE_DURATION);
        }
        self.gate.lock().record = record;
        if self.is_replaced(primary) { Err(replaced()) } else { Ok(()) }
    }

    /// Sends one heartbeat, and renews the lease if it succeeds.
    pub(super) async fn beat(
        &self,
        settings: &PostgresSettings,
        clock: &dyn Clock,
        connection: &mut Connection,
    ) -> Result<(), Failure> {
        let statement = connection.statement(HEARTBEAT).await?;
        let is_required = settings.replication == Replication::Required;
        let awaited = if is_required { Some(connection.statement(REPLICATION).await?) } else { None };
        let number = connection.next_number();
        // Clears earlier warnings.
        connection.has_warned();
        let connection = &*connection;
        let primary = &connection.server;
        let sent = Instant::now();
        let monotonic = clock.monotonic();
        let proposed = self.time.lock().propose(monotonic, clock.wall()).cast_signed();
        let acked = self.acked.lock().snapshot(sent);
        super::major_upgrade::attest(connection, &acked).await?;
        let confirmed = self.gate.lock().record.clone();
        if let Some(record) = confirmed
            && !self.has_lease(primary.instance, false)
        {
            approvals::note_break(settings, connection, &record).await?;
        }
        let known_ms = acked.time_ms.cast_signed();
        let known_timeline = acked.timeline_of(primary.instance.system);
        let (lanes, numbers) = acked.lanes_and_numbers();
        let lock = crate::postgres::locks::new_session(settings);
        let parameters: [&(dyn tokio_postgres::types::ToSql + Sync); 8] =
            [&connection.lane, &number, &proposed, &known_ms, &known_timeline, &lanes, &numbers, &lock];
        // Pipelined right after the heartbeat, so that a standby that the commit did not wait for has no time to receive it.
        let proof = async {
            match &awaited {
                Some(awaited) => connection.client().query_one(awaited, &[]).await.map(Some),
                None => Ok(None),
            }
        };
        // The witness is queried after `sent`, so its confirmation outlasts the lease.
        let (row, proof, record) =
            futures::join!(connection.client().query_one(&statement, &parameters), proof, settings.check_witness(primary));
        let row = row?;
        if connection.has_warned() {
            return Err(Failure::Unreachable(WARNED.to_owned()));
        }
        if row.get::<_, i64>(TIMELINE_COLUMN) != primary.instance.timeline {
            return Err(Failure::Unreachable("the server's timeline changed during the connection".to_owned()));
        }
        let record = record?;
        let lacks_standby_names = is_required && !row.get::<_, bool>(HAS_STANDBY_NAMES_COLUMN);
        if lacks_standby_names && !self.has_no_standby.swap(true, Ordering::AcqRel) {
            tracing::error!("synchronous_standby_names is empty: this gateway rejects all writes until it is restarted (P3)");
            self.wake_waiters();
        }
        let proof = proof?;
        let has_excluded = record.as_ref().is_some_and(approvals::excludes_any);
        let has_ungated_sessions: Option<bool> = proof.as_ref().map(|proof| proof.get(4));
        self.note_gate(record, has_ungated_sessions);
        let is_unreplicated = proof.as_ref().is_some_and(|proof| !proof.get::<_, bool>(0));
        if is_unreplicated {
            // The cause may be an older gateway's hold, or a diverged standby.
            self.comparisons.lock().request();
            return Err(Failure::Unreachable(
                "the catalog database acknowledged a heartbeat that no standby has (P3)".to_owned(),
            ));
        }
        let time_ms = unsigned(row.get(TIME_COLUMN));
        let age = Duration::from_millis(unsigned(row.get::<_, i64>(TIMELINE_AGE_COLUMN).max(0)));
        self.time.lock().observe(time_ms, clock.monotonic(), clock.wall());
        let incarnations: Vec<i64> = row.get(INCARNATIONS_COLUMN);
        let incarnations = incarnations.iter().map(|number| Incarnation(unsigned(*number))).collect::<Vec<_>>().try_into().ok();
        let epoch = unsigned(row.get(EPOCH_COLUMN));
        let time = CatalogTime(time_ms);
        self.observe(&primary.endpoint, Some(primary.instance));
        let writes_from = self.writes_from(primary, age, sent);
        let mark = Mark { oldest_running: row.get("oldest_running"), commit: LaneCommit { lane: connection.lane, number }, sent };
        let beat = Beat {
            sent,
            primary: primary.clone(),
            writes_from,
            incarnations,
            epoch,
            time,
            membership: proof.as_ref().and_then(membership),
            has_excluded,
            mark,
            is_revoked: false,
        };
        // With required replication, a gateway whose lease has lapsed must be readmitted before it takes a new one.
        if !self.grant(&beat, is_required)? {
            self.readmit(settings, connection, beat).await?;
        }
        // From now on, a server that lacks this heartbeat or anything before it has lost commits.
        self.acked.lock().beat(&acked, LaneCommit { lane: connection.lane, number }, primary.instance, time_ms, sent);
        Ok(())
    }

    /// Takes a lease after a time without one, in which others may have read from the standbys (P6) or fenced the server.
    async fn readmit(&self, settings: &PostgresSettings, connection: &Connection, mut beat: Beat) -> Result<(), Failure> {
        let primary = &connection.server;
        let ((), _, are_earlier_leases_over) =
            futures::try_join!(await_delayed_commits(connection), settings.check_witness(primary), settings.readmit(primary))?;
        if are_earlier_leases_over {
            beat.writes_from = beat.sent;
            *self.seen.lock() = Some(Seen { primary: primary.clone(), writes_from: beat.sent });
        }
        self.grant(&beat, false)?;
        Ok(())
    }

    /// Records what a heartbeat has found of the gate.
    fn note_gate(&self, record: Option<Record<String>>, has_ungated_sessions: Option<bool>) {
        let mut gate = self.gate.lock();
        gate.record = record;
        gate.has_ungated_sessions = has_ungated_sessions;
    }

    pub(in crate::postgres) fn protection(&self) -> Protection {
        let has_lease = self.verified_primary().is_some();
        self.gate.lock().protection(has_lease)
    }

    /// Takes the heartbeat's lease. With `only_to_renew`, returns false instead unless the previous lease is still valid.
    fn grant(&self, beat: &Beat, only_to_renew: bool) -> Result<bool, Failure> {
        let mut result = Ok(true);
        // Decided under the channel's lock, so that this does not override a probe that has just found another primary.
        self.last.send_if_modified(|last| {
            let instance = beat.primary.instance;
            let is_held = self.comparisons.lock().held().is_some_and(|held| held.instance == instance);
            match decisions::lease(ProvenHeartbeat {
                is_disqualified: is_held || self.is_replaced(&beat.primary),
                has_lease: last.as_ref().is_some_and(|last| last.is_of(instance)),
                is_readmitted: !only_to_renew,
            }) {
                LeaseDecision::Refuse => result = Err(Failure::Unreachable(if is_held { HELD } else { REPLACED }.to_owned())),
                LeaseDecision::Readmit => result = Ok(false),
                LeaseDecision::Grant => {
                    let has_newer_beat = last.as_ref().is_some_and(|last| !last.is_revoked && last.sent > beat.sent);
                    if has_newer_beat {
                        return false;
                    }
                    let has_lapsed = last.as_ref().is_some_and(|last| !last.has_lease());
                    self.lapses.add(has_lapsed.into());
                    *last = Some(beat.clone());
                    return true;
                }
            }
            false
        });
        result
    }

    /// Ends the lease on a server that is held (P12), and wakes the requests that wait for one.
    pub(super) fn revoke(&self, instance: ServerInstance) {
        self.last.send_modify(|last| {
            if let Some(beat) = last.as_mut().filter(|beat| beat.primary.instance == instance) {
                beat.is_revoked = true;
            }
        });
    }

    pub(in crate::postgres) fn divergence(&self) -> Divergence {
        self.comparisons.lock().divergence.clone()
    }

    pub(super) fn last_mark(&self) -> Option<Mark> {
        self.last.borrow().as_ref().map(|beat| beat.mark)
    }

    /// Records a commit that a verified primary acknowledged.
    pub(in crate::postgres) fn acknowledged(&self, lane: i64, number: i64) {
        self.acked.lock().acknowledged(lane, number, Instant::now());
    }

    /// The last primary and all its standbys, if the last heartbeat is at least `overdue` old.
    pub(super) fn standbys(&self, overdue: Duration) -> Option<(Primary, Standbys<Link>)> {
        let beat = self.last.borrow().as_ref().filter(|beat| beat.sent.elapsed() >= overdue).cloned()?;
        Some(((*beat.primary).clone(), self.standbys_at(&beat)?))
    }

    /// All standbys and the last heartbeat's mark, while the primary has been silent for a short time (P10).
    pub(super) fn early_standbys(&self) -> Option<(Standbys<Link>, Mark)> {
        let beat = self.last.borrow().as_ref().filter(|beat| beat.sent.elapsed() >= SILENT_AFTER && !beat.is_revoked).cloned()?;
        let standbys = self.standbys_at(&beat)?;
        if beat.mark.is_recent() { Some((standbys, beat.mark)) } else { None }
    }

    pub(super) fn has_recent_heartbeat(&self) -> bool {
        self.last.borrow().as_ref().is_some_and(|beat| beat.sent.elapsed() < SILENT_AFTER)
    }

    fn standbys_at(&self, beat: &Beat) -> Option<Standbys<Link>> {
        let membership = beat.membership?;
        if beat.has_excluded || self.has_no_standby.load(Ordering::Acquire) {
            return None;
        }
        let standbys = self.servers.lock().standbys(&beat.primary, membership, beat.sent).ok()?;
        // The primary may have been replaced by a server that is not among these standbys, and that server may be committing.
        if beat.is_revoked && standbys.promoted().next().is_none() {
            return None;
        }
        Some(standbys)
    }

    /// Why [`Self::standbys`] would fail if the primary were lost now. `None` before the first heartbeat.
    pub(in crate::postgres) fn standby_reads_disabled(&self) -> Option<String> {
        let beat = self.last.borrow().clone()?;
        if self.has_no_standby.load(Ordering::Acquire) {
            return Some("synchronous_standby_names was empty; correct it and restart the gateway".to_owned());
        }
        if beat.has_excluded {
            return Some(
                "the promotion gate excludes a server, which awaits a new copy of the primary or must follow it".to_owned(),
            );
        }
        let Some(membership) = beat.membership else {
            return Some("the store is still being opened".to_owned());
        };
        // A standby that was first seen after the last heartbeat counts from the next one on.
        let heartbeat = if beat.has_lease() { Instant::now() } else { beat.sent };
        self.servers.lock().standbys(&beat.primary, membership, heartbeat).err().map(|obstacle| obstacle.to_string())
    }

    /// Whether the last heartbeat found that the lease of every gateway follows P6 and P7.
    pub(super) fn knows_membership(&self) -> bool {
        self.last.borrow().as_ref().is_some_and(|beat| beat.membership.is_some())
    }

    /// Whether a primary is on a later timeline than the last heartbeat.
    pub(super) fn is_successor(&self, instance: ServerInstance) -> bool {
        self.last.borrow().as_ref().is_some_and(|beat| beat.primary.instance.timeline < instance.timeline)
    }

    /// The standby that serves reads now, and all standbys, which must be unchanged after each read (P6).
    pub(in crate::postgres) fn readable_standbys(&self) -> Option<(Primary, Standbys<Link>)> {
        let now = Instant::now();
        let (_, standbys) = self.standbys(LEASE_DURATION)?;
        let reader = standbys.reader(now)?;
        *self.standbys_readable_at.lock() = Some(now);
        Some((Primary { endpoint: reader.endpoint.clone(), instance: reader.status.instance }, standbys))
    }

    pub(in crate::postgres) fn were_standbys_readable_within(&self, period: Duration) -> bool {
        self.standbys_readable_at.lock().is_some_and(|at| at.elapsed() < period)
    }

    /// A lower bound on the catalog time that the next heartbeat will store.
    pub(in crate::postgres) fn extrapolated_time(&self) -> CatalogTime {
        let last = self.last.borrow();
        let Some(beat) = last.as_ref() else { return CatalogTime(0) };
        let since_lease = beat.sent.elapsed().saturating_sub(LEASE_DURATION);
        CatalogTime(beat.time.0.saturating_add(since_lease.as_millis() as u64))
    }

    /// Returns once probes show a primary at another endpoint, and only an earlier one or none at this endpoint.
    pub(super) async fn superseded(&self, endpoint: &Endpoint) {
        poll_until(|| {
            let probes = self.probes.lock();
            let own = probes.get(endpoint).map(|probe| probe.instance);
            let mut primaries = probes.values().filter(|probe| probe.is_current()).map(|probe| probe.instance);
            match own {
                Some(own) => primaries.any(|other| own.system == other.system && own.timeline < other.timeline),
                None => primaries.next().is_some(),
            }
        })
        .await;
    }

    /// Records what an endpoint reports; `None` means a standby. A later timeline ends the current lease at once: that primary
    /// has been replaced, and its commits will be discarded.
    pub(super) fn observe(&self, endpoint: &Endpoint, found: Option<ServerInstance>) {
        self.record_observation(endpoint, found);
        self.last.send_if_modified(|beat| {
            let Some(beat) = beat.as_mut() else { return false };
            if beat.is_revoked || !self.is_replaced(&beat.primary) {
                return false;
            }
            if let Some(successor) = found.filter(|found| found.timeline > beat.primary.instance.timeline) {
                tracing::info!(timeline = successor.timeline, "a PostgreSQL standby was promoted to primary");
            } else {
                tracing::error!(?found, "two servers of the catalog database are primary on the same timeline");
            }
            beat.is_revoked = true;
            true
        });
    }

    /// Updates the last primary that was seen at this endpoint.
    fn record_observation(&self, endpoint: &Endpoint, found: Option<ServerInstance>) {
        let now = Instant::now();
        let mut probes = self.probes.lock();
        let denies = |probe: &Observation| match found {
            None => true,
            Some(instance) => instance.system == probe.instance.system && instance.timeline < probe.instance.timeline,
        };
        if let Some(probe) = probes.get_mut(endpoint).filter(|probe| denies(probe)) {
            // The server was promoted by mistake and is a standby again, or it was recreated. One report is not enough to forget
            // its later timeline.
            let denied_since = *probe.denied.get_or_insert(now);
            if now.duration_since(denied_since) >= DEMOTION_CONFIRMED_AFTER {
                probes.remove(endpoint);
            }
        } else if let Some(instance) = found {
            probes.insert(endpoint.clone(), Observation { instance, responded: now, denied: None });
        }
    }

    /// Whether another primary was seen on a later timeline or, if there is no witness to choose between them, on the same one.
    pub(super) fn is_replaced(&self, primary: &Primary) -> bool {
        let Primary { endpoint, instance } = primary;
        self.probes.lock().iter().any(|(at, probe)| {
            let other = probe.instance;
            if other.system != instance.system {
                return false;
            }
            if other.timeline != instance.timeline {
                return other.timeline > instance.timeline;
            }
            let is_another_server = other.started_us != instance.started_us && at != endpoint;
            self.witness.is_none() && is_another_server && probe.is_current()
        })
    }

    /// When writes to a server may start. This is decided when the server is first seen and then follows the gateway's own clock.
    /// A gateway that has used no other server goes by the timeline's age in catalog time.
    fn writes_from(&self, primary: &Arc<Primary>, age: Duration, sent: Instant) -> Instant {
        let mut seen = self.seen.lock();
        let is_known = |seen: &Seen| {
            let ServerInstance { system, timeline, started_us } = primary.instance;
            let before = seen.primary.instance;
            // A server that restarted at the same endpoint is the same server.
            let is_same_server = started_us == before.started_us || primary.endpoint == seen.primary.endpoint;
            system == before.system && timeline == before.timeline && is_same_server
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
    pub(in crate::postgres) fn confirmed_settings(&self) -> Option<ConfirmedSettings> {
        let last = self.last.borrow();
        let beat = last.as_ref().filter(|beat| beat.has_lease())?;
        Some(ConfirmedSettings { epoch: beat.epoch, confirmed: beat.sent, time: beat.time })
    }

    /// The zones' incarnations from the last heartbeat, which may be stale.
    pub(in crate::postgres) fn incarnations(&self) -> Option<[Incarnation; ZONE_COUNT]> {
        self.last.borrow().as_ref().and_then(|beat| beat.incarnations)
    }

    /// The server on which this gateway holds a valid lease.
    pub(in crate::postgres) fn verified_primary(&self) -> Option<Arc<Primary>> {
        self.last.borrow().as_ref().filter(|beat| beat.has_lease()).map(|beat| beat.primary.clone())
    }

    /// Awaits a response, and accepts it only if the lease on the server is valid throughout. The wait ends with the lease,
    /// because a partitioned server may never respond. The lease is checked again afterwards, because a paused process may find a
    /// response that was sent after another server's promotion. For writes, a server without synchronous standbys is rejected
    /// too.
    pub(in crate::postgres) async fn under_lease<T>(
        &self,
        instance: ServerInstance,
        for_writing: bool,
        request: impl Future<Output = T>,
    ) -> Result<T, &'static str> {
        let response = tokio::select! {
            biased;
            response = request => response,
            () = self.lease_lost(instance, for_writing) => return Err(self.rejection_reason(for_writing)),
        };
        if self.has_lease(instance, for_writing) { Ok(response) } else { Err(self.rejection_reason(for_writing)) }
    }

    fn rejection_reason(&self, for_writing: bool) -> &'static str {
        if self.are_writes_blocked(for_writing) { NO_STANDBY } else { NOT_PROVEN }
    }

    fn are_writes_blocked(&self, for_writing: bool) -> bool {
        for_writing && self.has_no_standby.load(Ordering::Acquire)
    }

    pub(super) fn has_lease(&self, instance: ServerInstance, for_writing: bool) -> bool {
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
    pub(in crate::postgres) fn primary_now(&self, for_writing: bool) -> Option<Arc<Primary>> {
        let last = self.last.borrow();
        let beat = last.as_ref()?;
        if !beat.has_lease() || self.are_writes_blocked(for_writing) {
            return None;
        }
        if for_writing && beat.writes_from > Instant::now() {
            return None;
        }
        Some(beat.primary.clone())
    }

    pub(in crate::postgres) fn outage_cause(&self) -> Option<&'static str> {
        if self.comparisons.lock().held().is_some() {
            return Some(HELD);
        }
        self.witness.as_ref()?.outage_cause()
    }

    pub(in crate::postgres) fn outage(&self) -> Option<Outage> {
        let lasted = self.last.borrow().as_ref().map_or(self.created, |beat| beat.sent).elapsed();
        if lasted < OUTAGE_AFTER && self.primary_now(true).is_some() {
            return None;
        }
        let serves_reads = self.verified_primary().is_some() || self.readable_standbys().is_some();
        let closed = self.closed.borrow().clone();
        let cause = closed.unwrap_or_else(|| self.outage_cause().unwrap_or("it has no usable PostgreSQL primary").to_owned());
        Some(Outage { lasted, serves_reads, cause })
    }

    /// Waits for a verified primary.
    pub(in crate::postgres) async fn primary(&self, for_writing: bool, until: Instant) -> CatalogResult<Arc<Primary>> {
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
            } else if for_writing && let Some(cause) = self.outage_cause() {
                // The store retries until its deadline, and then reports this cause instead of a timeout.
                return Err(CatalogError::Unavailable(cause.to_owned()));
            }
            match tokio::time::timeout_at(wake_at, beats.changed()).await {
                Ok(Err(_)) => return Err(CatalogError::Unavailable("the catalog is closed".to_owned())),
                Err(_) if Instant::now() >= until => {
                    return Err(CatalogError::Unavailable(
                        "no PostgreSQL server of the catalog database acknowledges writes".to_owned(),
                    ));
                }
                Ok(Ok(())) | Err(_) => {}
            }
        }
    }
}

#[cfg(test)]
mod tests;
