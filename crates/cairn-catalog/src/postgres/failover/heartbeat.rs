//! Sends the heartbeats and manages their connections.
//!
//! A heartbeat is sent every half second. If the previous one is still in flight, it uses another of a few connections. A server
//! that takes two seconds per commit therefore keeps its lease, and the next heartbeat detects a hung one. Connecting has a
//! separate timeout, so one slow server does not affect another. All hosts are tried concurrently, with one attempt per host at a
//! time. An old primary that accepts connections but acknowledges nothing neither delays finding the new one nor fills up with
//! hung attempts.
//!
//! New connections cost an overloaded server more than heartbeats do. A connection whose heartbeat was only late is therefore
//! kept, and the standbys are not tried while the primary is only slow.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use cairn_disk::Clock;
use cairn_jobs::Registration;
use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_postgres::Config;

use super::election::{self, Filler};
use super::primary_monitor::{HEARTBEAT_INTERVAL, PrimaryMonitor};
use crate::CatalogError;
use crate::postgres::connection::{Connection, RawConnection, Target, address, endpoint_of, first, hosts, resolve_targets};
use crate::postgres::failure::Failure;
use crate::postgres::settings::{Endpoint, LEASE_DURATION, PostgresSettings};

/// The maximum number of heartbeats in flight.
const IN_FLIGHT_MAX: usize = 4;
/// The timeout of one connection attempt.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
/// How often expired lanes are deleted.
const LANE_EXPIRY_INTERVAL: Duration = Duration::from_mins(1);

/// A host's index in the connection string, and the result of connecting to it.
type Opened = (usize, Result<Connection, Failure>);

struct Heartbeats {
    monitor: Arc<PrimaryMonitor>,
    settings: PostgresSettings,
    clock: Arc<dyn Clock>,
    hosts: Vec<Config>,
    idle: Vec<Connection>,
    beats: FuturesUnordered<BoxFuture<'static, Result<Connection, Failure>>>,
    /// Returns the connections that have responded after their heartbeats timed out.
    late: mpsc::UnboundedSender<Connection>,
    openings: FuturesUnordered<BoxFuture<'static, Opened>>,
    /// The indexes of the hosts that have an attempt in `openings`.
    opening: BTreeSet<usize>,
    /// The hosts whose last attempt failed, with the error if an administrator must resolve it.
    failed: BTreeMap<usize, Option<CatalogError>>,
    /// The latest connection failure of each host, for the log.
    reasons: BTreeMap<usize, String>,
    next_lane_expiry: Instant,
}

/// After a panic, the job restarts with new connections. The lease outlasts the delay before the first restart.
pub(in crate::postgres) fn job(monitor: Arc<PrimaryMonitor>, settings: PostgresSettings, clock: Arc<dyn Clock>) -> Registration {
    Registration::watcher("catalog-heartbeat", move |_| run(monitor.clone(), settings.clone(), clock.clone()))
}

async fn run(monitor: Arc<PrimaryMonitor>, settings: PostgresSettings, clock: Arc<dyn Clock>) {
    // No heartbeat may be sent while `closed` holds a reason.
    let _ = monitor.closed.subscribe().wait_for(Option::is_none).await;
    let hosts = match hosts(&settings) {
        Ok(hosts) => hosts,
        Err(Failure::Rejected(error)) => return monitor.refuse(Some(error)),
        Err(_) => return,
    };
    let (late, mut responded_late) = mpsc::unbounded_channel();
    let mut heartbeats = Heartbeats {
        monitor,
        settings,
        clock,
        hosts,
        idle: Vec::new(),
        beats: FuturesUnordered::new(),
        late,
        openings: FuturesUnordered::new(),
        opening: BTreeSet::new(),
        failed: BTreeMap::new(),
        reasons: BTreeMap::new(),
        next_lane_expiry: Instant::now() + LANE_EXPIRY_INTERVAL,
    };
    let mut next = Instant::now();
    loop {
        tokio::select! {
            biased;
            Some(ended) = heartbeats.beats.next() => heartbeats.ended(ended),
            Some(connection) = responded_late.recv() => heartbeats.keep(connection),
            Some(opened) = heartbeats.openings.next() => heartbeats.opened(opened),
            () = tokio::time::sleep_until(next) => {
                // Jitter keeps gateways that lost the same server from all reconnecting at once. The lane's ID serves as the
                // random number.
                let jitter = heartbeats.idle.last().map_or(0, |connection| connection.lane.rem_euclid(50).unsigned_abs());
                next = Instant::now() + HEARTBEAT_INTERVAL - Duration::from_millis(jitter);
                match heartbeats.idle.pop() {
                    Some(connection) => heartbeats.beat(connection),
                    None => heartbeats.open(),
                }
            }
        }
    }
}

impl Heartbeats {
    fn beat(&mut self, mut connection: Connection) {
        let monitor = self.monitor.clone();
        let settings = self.settings.clone();
        let clock = self.clock.clone();
        let expires_lanes = Instant::now() >= self.next_lane_expiry;
        if expires_lanes {
            self.next_lane_expiry = Instant::now() + LANE_EXPIRY_INTERVAL;
        }
        let late = self.late.clone();
        self.beats.push(Box::pin(async move {
            if !monitor.has_lease(connection.server.instance, false) {
                election::check(&monitor, &settings, &connection.server, connection.client(), Filler::Allowed).await?;
            }
            let Ok(result) = tokio::time::timeout(LEASE_DURATION, monitor.beat(&settings, &*clock, &mut connection)).await else {
                cairn_jobs::spawn_bounded(return_when_drained(connection, settings, late));
                return Err(Failure::Unreachable("the catalog database does not acknowledge a heartbeat".to_owned()));
            };
            result?;
            if expires_lanes { expire_lanes(connection).await } else { Ok(connection) }
        }));
    }

    fn ended(&mut self, ended: Result<Connection, Failure>) {
        match ended {
            Ok(connection) => {
                self.monitor.refuse(None);
                self.idle.push(connection);
            }
            Err(failure) => {
                tracing::warn!(error = %failure, "a heartbeat to the catalog database failed");
                if let Failure::Rejected(error) = failure {
                    self.monitor.refuse(Some(error));
                }
            }
        }
    }

    /// Keeps a connection whose heartbeat was late, if there is room. A connection to a replaced server is dropped, because it
    /// would count towards [`IN_FLIGHT_MAX`] and keep out connections to the successor.
    fn keep(&mut self, connection: Connection) {
        if self.beats.len() + self.idle.len() < IN_FLIGHT_MAX && !self.monitor.is_replaced(&connection.server) {
            self.idle.push(connection);
        }
    }

    /// Starts a connection attempt to every host that has none in progress.
    fn open(&mut self) {
        if self.beats.len() >= IN_FLIGHT_MAX {
            return;
        }
        let slow_primary = if self.beats.is_empty() { None } else { self.monitor.verified_primary() };
        for (index, host) in self.hosts.iter().enumerate() {
            let Endpoint { host: name, port, .. } = endpoint_of(host);
            let is_standby = slow_primary.as_ref().is_some_and(|slow| slow.endpoint.host != name || slow.endpoint.port != port);
            if is_standby || !self.opening.insert(index) {
                continue;
            }
            self.monitor.connection_attempts.add(1);
            self.failed.remove(&index);
            let monitor = self.monitor.clone();
            let settings = self.settings.clone();
            let host = host.clone();
            self.openings.push(Box::pin(async move {
                let opened = tokio::time::timeout(CONNECT_TIMEOUT, connect(&settings, &host, &monitor)).await;
                let opened = opened.unwrap_or_else(|_| Err(Failure::Unreachable("the connection attempt timed out".to_owned())));
                (index, opened.map_err(|failure| failure.at(&address(&host))))
            }));
        }
    }

    fn opened(&mut self, (index, opened): Opened) {
        self.opening.remove(&index);
        let host = self.hosts.get(index).map_or_default(address);
        match opened {
            Ok(connection) => {
                self.monitor.connection_errors.lock().remove(&host);
                self.failed.remove(&index);
                self.reasons.remove(&index);
                if self.beats.len() + self.idle.len() < IN_FLIGHT_MAX {
                    self.beat(connection);
                }
            }
            Err(failure) => self.note_open_failure(index, host, failure),
        }
    }

    /// Records why a host cannot be used, and reports it once no other host can be used either.
    fn note_open_failure(&mut self, index: usize, host: String, failure: Failure) {
        tracing::debug!(error = %failure, "cannot open a heartbeat connection");
        self.reasons.insert(index, failure.to_string());
        self.monitor.connection_errors.lock().insert(host, failure.to_string());
        let is_last = self.failed.len() + 1 >= self.hosts.len() && self.beats.is_empty() && self.idle.is_empty();
        if is_last {
            let error = self.reasons.values().cloned().collect::<Vec<_>>().join("; ");
            tracing::warn!(error, "cannot reach a PostgreSQL primary");
        }
        let error = if let Failure::Rejected(error) = failure { Some(error) } else { None };
        self.failed.insert(index, error);
        // Requests fail only once every host has failed.
        if self.failed.len() == self.hosts.len() {
            let error = self.failed.values().flatten().next().cloned();
            if error.is_some() {
                self.monitor.refuse(error);
            }
        }
    }
}

/// Tries all addresses of a host and returns the first connection to a server that the monitor admits.
async fn connect(settings: &PostgresSettings, host: &Config, monitor: &PrimaryMonitor) -> Result<Connection, Failure> {
    let targets = resolve_targets(settings, host).await?;
    let has_several = targets.len() > 1;
    let attempt = |target: Target| async move {
        let endpoint = target.endpoint.clone();
        let open = async {
            let (raw, primary) = RawConnection::open_primary(settings, target).await?;
            monitor.admit(settings, &primary).await?;
            if !monitor.has_lease(primary.instance, false) {
                // A held primary may have no standby, and would never commit the lane.
                election::check(monitor, settings, &primary, raw.client(), Filler::Deferred).await?;
            }
            Connection::with_new_lane(settings, raw, primary).await
        };
        // The host is retried only after all attempts have ended, and an old primary may never respond.
        tokio::select! {
            biased;
            opened = open => opened,
            () = monitor.superseded(&endpoint), if has_several => Err(Failure::Unreachable("another address is the primary".to_owned())),
        }
    };
    first(targets.into_iter().map(attempt)).await
}

/// Waits for the response to a heartbeat that has timed out, and then offers its connection for reuse.
async fn return_when_drained(connection: Connection, settings: PostgresSettings, late: mpsc::UnboundedSender<Connection>) {
    let drained = tokio::time::timeout(settings.attempt_max(), connection.drain()).await;
    if let Ok(Ok(())) = drained {
        drop(late.send(connection));
    }
}

/// Deletes expired lanes. The connection is dropped if that times out.
async fn expire_lanes(connection: Connection) -> Result<Connection, Failure> {
    match tokio::time::timeout(HEARTBEAT_INTERVAL, connection.expire_lanes()).await {
        Ok(Ok(count)) => {
            tracing::debug!(count, "deleted expired lanes");
            Ok(connection)
        }
        Ok(Err(error)) => Err(error.into()),
        Err(_) => Err(Failure::Unreachable("deleting expired lanes timed out".to_owned())),
    }
}
