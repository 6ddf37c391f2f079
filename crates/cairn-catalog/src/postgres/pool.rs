//! The bounded connection pool.
//!
//! A library pool would add only a list and a semaphore, because the rest is specific to Cairn. A connection's last commit must
//! be resolved before it is reused (P2). Its results are valid only while its server is the verified primary (P4). Callers wait
//! through a failover, up to a deadline.

use std::sync::Arc;
use std::time::Duration;

use cairn_disk::Clock;
use cairn_jobs::Runner;
use cairn_metrics::Histogram;
use cairn_types::{Now, WallTime};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::Instant;
use tokio_postgres::Row;
use tokio_postgres::types::ToSql;

use super::connection::{Connection, Link, RawConnection, is_dns_name, target_for};
use super::failover::primary_monitor::{HEARTBEAT_INTERVAL, NOT_PROVEN, PrimaryMonitor, poll_until};
use super::failover::standbys::Standbys;
use super::failover::{heartbeat, outage, probes};
use super::failure::{Failure, WARNED};
use super::idle::Idle;
use super::settings::{PostgresSettings, Primary, Replication};
use crate::state::Outcome;
use crate::{CatalogError, CatalogLoad, CatalogResult};

/// The delay before a failed connection attempt is retried.
const RECONNECT_DELAY: Duration = Duration::from_millis(100);
/// The most connection attempts at once. Each attempt costs the server a process and a TLS handshake, and is abandoned when the
/// lease lapses. One attempt for each waiting request would keep an overloaded server too busy to renew the leases.
const OPENINGS_MAX: usize = 4;
/// How far the server's wall clock may be ahead of the gateway's. A client's clock has the same limit.
const SERVER_CLOCK_LEAD_MAX: Duration = Duration::from_mins(15);

const TIMED_OUT: &str = "the catalog database did not respond in time on this connection";
const STANDBYS_CHANGED: &str = "the standbys of the catalog database changed during the read (P6)";

/// What a connection is needed for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Access {
    Write,
    /// A query that waits for a primary.
    ReadPrimary,
    /// A query that the standbys may serve (P6).
    Read,
}

/// Receives a command's result, and is closed once the caller has stopped waiting.
pub(super) struct Caller {
    pub response: oneshot::Sender<CatalogResult<Outcome>>,
    pub requester: crate::SharedRequester,
}

/// What became of a commit whose response was lost.
pub(super) enum Resolution {
    /// The commit happened. The row comes from `fence_lane`, and holds the result if the commit used the fast path.
    Committed(Row),
    NotCommitted,
    Unknown,
}

pub(super) struct Pool {
    settings: PostgresSettings,
    monitor: Arc<PrimaryMonitor>,
    idle: Arc<Idle>,
    /// Limits the concurrent connection attempts.
    openings: Semaphore,
    /// Limits the connections in use.
    free: Arc<Semaphore>,
    clock: Arc<dyn Clock>,
    read_waits: Histogram,
    write_waits: Histogram,
    /// These jobs keep the lease on the primary (P4), so none of them can be paused.
    pub(super) jobs: Runner,
}

/// A connection in use. Dropping it without [`Pool::release`] closes it, and the server aborts its transaction.
pub(super) struct PooledConnection {
    connection: Connection,
    for_writing: bool,
    /// For a connection to a standby: all standbys, as they were before the read.
    standbys: Option<Standbys<Link>>,
    since: Instant,
    _permit: OwnedSemaphorePermit,
}

impl Pool {
    /// Creates an empty pool and starts its jobs on the current runtime.
    pub(super) fn new(settings: PostgresSettings, clock: Arc<dyn Clock>) -> Self {
        let free = Arc::new(Semaphore::new(settings.connections_max.max(1)));
        let monitor = PrimaryMonitor::new(&settings);
        let jobs = Runner::default();
        jobs.start(heartbeat::job(monitor.clone(), settings.clone(), clock.clone()));
        // The heartbeat reports an invalid connection string. A single server needs no probes.
        let hosts = super::connection::hosts(&settings).unwrap_or_default();
        let is_probed = hosts.len() > 1 || hosts.iter().any(is_dns_name);
        if is_probed {
            jobs.start(probes::job(monitor.clone(), settings.clone(), hosts));
        }
        if is_probed || settings.replication == Replication::Required {
            jobs.start(outage::job(monitor.clone(), &settings, is_probed));
        }
        let openings = Semaphore::new(OPENINGS_MAX);
        let idle = Idle::new(settings.connections_max);
        let read_waits = Histogram::of_times();
        let write_waits = Histogram::of_times();
        Self { settings, monitor, idle, openings, free, clock, read_waits, write_waits, jobs }
    }

    pub(super) fn add_load(&self, load: &mut CatalogLoad) {
        load.read_waits.add(&self.read_waits.snapshot());
        load.write_waits.add(&self.write_waits.snapshot());
        load.connection_attempts += self.monitor.connection_attempts.get();
        load.lease_lapses += self.monitor.lapses.get();
        load.standby_repairs = load.standby_repairs.or_else(|| self.settings.witness.as_ref()?.standby_repairs());
    }

    /// Limits how far the server's wall clock is ahead of the gateway's. A client computes a retain-until date from its own
    /// clock, which is close to the gateway's. A server clock that is further ahead would shorten the retention period (K3).
    pub(super) fn limit_wall_time(&self, now: Now) -> Now {
        Now { wall: now.wall.min(WallTime(0).after(self.clock.wall() + SERVER_CLOCK_LEAD_MAX)), ..now }
    }

    /// Awaits a response, and accepts it only if the server's lease is still valid afterwards (P4,
    /// [`PrimaryMonitor::under_lease`]), or the standbys are still unchanged (P6). Every request must go through here. The
    /// timeout is needed because heartbeats use other connections and do not detect that this one is dead.
    pub(super) async fn under_lease<T>(
        &self,
        connection: &PooledConnection,
        request: impl Future<Output = T>,
    ) -> Result<T, &'static str> {
        match tokio::time::timeout(self.settings.attempt_max(), self.under_lease_without_timeout(connection, request)).await {
            Ok(result) => result,
            Err(_) => Err(TIMED_OUT),
        }
    }

    /// Like [`Pool::under_lease`], but without a timeout.
    pub(super) async fn under_lease_without_timeout<T>(
        &self,
        connection: &PooledConnection,
        request: impl Future<Output = T>,
    ) -> Result<T, &'static str> {
        let Some(standbys) = &connection.standbys else {
            return self.monitor.under_lease(connection.server.instance, connection.for_writing, request).await;
        };
        let response = self.while_standbys_are_readable(request).await?;
        if Box::pin(probes::confirm_read(&self.monitor, standbys, &connection.server)).await {
            return Ok(response);
        }
        // Delays the error, because until the next probe every retry would fail in the same way.
        let _ = self.while_standbys_are_readable(tokio::time::sleep(HEARTBEAT_INTERVAL)).await;
        Err(STANDBYS_CHANGED)
    }

    pub(super) fn monitor(&self) -> &PrimaryMonitor {
        &self.monitor
    }

    pub(super) fn settings(&self) -> &PostgresSettings {
        &self.settings
    }

    /// Waits for a server that allows this access, and returns a connection to it.
    pub(super) async fn take(&self, access: Access, until: Instant) -> CatalogResult<PooledConnection> {
        let began = Instant::now();
        let taken = self.wait_for_connection(access, until).await;
        let waits = if access == Access::Write { &self.write_waits } else { &self.read_waits };
        waits.observe_time(began.elapsed());
        taken
    }

    async fn wait_for_connection(&self, access: Access, until: Instant) -> CatalogResult<PooledConnection> {
        let for_writing = access == Access::Write;
        let readable_standbys = || if access == Access::Read { self.monitor.readable_standbys() } else { None };
        loop {
            // Waits before taking a permit, so that writers who wait for a new primary do not block readers.
            if self.monitor.primary_now(for_writing).is_none() {
                tokio::select! {
                    biased;
                    () = poll_until(|| readable_standbys().is_some()), if access == Access::Read => {}
                    primary = self.monitor.primary(for_writing, until) => drop(primary?),
                }
            }
            let permit = self.acquire_permit(until).await?;
            let (server, standbys) = if let Some(primary) = self.monitor.primary_now(for_writing) {
                (primary, None)
            } else {
                let Some((reader, standbys)) = readable_standbys() else { continue };
                (Arc::new(reader), Some(standbys))
            };
            let connection = match self.idle.take(&server, for_writing) {
                Some(connection) => Ok(connection),
                None => tokio::time::timeout_at(until, Box::pin(self.reuse_or_connect(&server, for_writing)))
                    .await
                    .map_err(|_| CatalogError::Unavailable("the catalog database does not respond".to_owned()))?,
            };
            match connection {
                Ok(connection) => {
                    return Ok(PooledConnection { connection, for_writing, standbys, since: Instant::now(), _permit: permit });
                }
                Err(Failure::Rejected(error)) => return Err(error),
                Err(Failure::Retry(reason) | Failure::Unreachable(reason) | Failure::Unknown(reason)) => {
                    drop(permit);
                    if Instant::now() + RECONNECT_DELAY >= until {
                        let host = &server.endpoint.host;
                        let port = server.endpoint.port;
                        tracing::warn!(host, port, error = reason, "cannot connect to the PostgreSQL server");
                        return Err(CatalogError::Unavailable(reason));
                    }
                    tokio::time::sleep(RECONNECT_DELAY).await;
                }
            }
        }
    }

    /// Waits until the pool is below its limit of connections in use.
    async fn acquire_permit(&self, until: Instant) -> CatalogResult<OwnedSemaphorePermit> {
        match tokio::time::timeout_at(until, self.free.clone().acquire_owned()).await {
            Ok(Ok(permit)) => Ok(permit),
            Ok(Err(_)) => Err(CatalogError::Unavailable("the catalog is closed".to_owned())),
            Err(_) => Err(CatalogError::Busy("no connection to the catalog database is free".to_owned())),
        }
    }

    /// Returns a connection for a commit, unless the caller has stopped waiting. Such a caller has reported an unknown outcome
    /// and may already have sent a newer write, which a late attempt must not overwrite.
    pub(super) async fn take_for_commit(&self, caller: &Caller, until: Instant) -> CatalogResult<PooledConnection> {
        let connection = self.take(Access::Write, until).await?;
        if caller.response.is_closed() {
            self.release(connection);
            return Err(CatalogError::Unavailable("the caller has stopped waiting".to_owned()));
        }
        Ok(connection)
    }

    /// Waits for a turn to connect, unless another request releases a connection first.
    async fn reuse_or_connect(&self, server: &Primary, for_writing: bool) -> Result<Connection, Failure> {
        let mut turn = std::pin::pin!(self.openings.acquire());
        loop {
            tokio::select! {
                biased;
                () = self.idle.released.notified() => {}
                _turn = &mut turn => return self.connect(server).await,
            }
            if let Some(connection) = self.idle.take(server, for_writing) {
                return Ok(connection);
            }
        }
    }

    /// Connects to exactly this server, even if another is closer. The attempt ends when the server becomes unusable, because a
    /// hung server accepts connections.
    async fn connect(&self, server: &Primary) -> Result<Connection, Failure> {
        self.monitor.connection_attempts.add(1);
        let target = target_for(&self.settings, &server.endpoint)?;
        let opened = if server.instance.is_primary() {
            let open = async {
                let raw = RawConnection::open_instance(&self.settings, target, server.instance).await?;
                Connection::with_new_lane(&self.settings, raw, server.clone()).await
            };
            self.monitor.under_lease(server.instance, false, open).await
        } else {
            self.while_standbys_are_readable(Connection::open_on_standby(&self.settings, target, server.instance)).await
        };
        opened.unwrap_or_else(|reason| Err(Failure::Unreachable(reason.to_owned())))
    }

    async fn while_standbys_are_readable<T>(&self, request: impl Future<Output = T>) -> Result<T, &'static str> {
        tokio::select! {
            biased;
            response = request => Ok(response),
            () = poll_until(|| self.monitor.readable_standbys().is_none()) => Err(STANDBYS_CHANGED),
        }
    }

    /// Returns a connection to the pool. Its transaction must have ended with a known outcome.
    pub(super) fn release(&self, taken: PooledConnection) {
        self.idle.put(taken.connection);
    }

    /// Runs a query that returns one row, with retries until the wait for a primary ends.
    pub(super) async fn read_row(&self, text: &str, parameters: &[&(dyn ToSql + Sync)]) -> CatalogResult<Row> {
        let until = Instant::now() + self.settings.wait_max;
        loop {
            let connection = self.take(Access::ReadPrimary, until).await?;
            let query = async { connection.client().query_one(&connection.statement(text).await?, parameters).await };
            match self.under_lease(&connection, query).await {
                Ok(Ok(row)) => {
                    self.release(connection);
                    return Ok(row);
                }
                _ if Instant::now() >= until => return Err(CatalogError::Unavailable(NOT_PROVEN.to_owned())),
                _ => tokio::time::sleep(Duration::from_millis(100)).await,
            }
        }
    }

    /// Runs a statement that is its own commit, and returns the number of rows that it changed or returned.
    pub(super) async fn execute(&self, text: &str, parameters: &[&(dyn ToSql + Sync)]) -> CatalogResult<u64> {
        let connection = self.take(Access::Write, Instant::now() + self.settings.wait_max).await?;
        // Clears earlier warnings.
        connection.has_warned();
        let executed = self.under_lease(&connection, connection.client().execute(text, parameters)).await;
        let changed = match executed.map_err(|reason| CatalogError::OutcomeUnknown(reason.to_owned()))? {
            Ok(changed) => changed,
            Err(error) => match Failure::of_commit(&error) {
                Failure::Unknown(reason) => return Err(CatalogError::OutcomeUnknown(reason)),
                refusal => return Err(refusal.into_error()),
            },
        };
        if connection.has_warned() {
            return Err(CatalogError::OutcomeUnknown(WARNED.to_owned()));
        }
        self.release(connection);
        Ok(changed)
    }

    /// Disposes of a connection after a failure. If the server rejected the transaction, the connection is rolled back and kept.
    /// If only the lease has lapsed, it waits for the next one. Otherwise it is closed.
    pub(super) async fn release_after_failure(&self, connection: PooledConnection, failure: &Failure) {
        match failure {
            // The connection is closed, because the cause is unknown and may be permanent for this connection.
            Failure::Rejected(CatalogError::Unavailable(_)) => {}
            Failure::Retry(_) | Failure::Rejected(_) => {
                let rolled_back = self.under_lease(&connection, connection.client().batch_execute("ROLLBACK")).await;
                if matches!(rolled_back, Ok(Ok(()))) {
                    self.release(connection);
                }
            }
            Failure::Unreachable(reason) | Failure::Unknown(reason) => {
                // The idle connections that have not been used since this one was taken may share its network fault.
                let mut suspects = self.idle.take_unused_since(connection.since);
                suspects.push(connection.connection);
                let has_lease_lapsed = reason == NOT_PROVEN;
                if has_lease_lapsed {
                    for suspect in suspects {
                        self.idle.put_after_lapse(suspect, self.monitor.clone(), self.settings.clone());
                    }
                }
            }
        }
    }

    /// Determines whether a commit happened, and prevents it from happening later (P2). Fencing its lane waits for a transaction
    /// that is still running, and is itself a synchronous commit. After that, the lane's last commit number is final.
    pub(super) async fn resolve_commit(&self, lane: i64, number: i64, until: Instant) -> Resolution {
        // Unlike a new write, this also waits while Patroni is paused.
        while self.monitor.primary(false, until).await.is_ok()
            && let Ok(connection) = self.take(Access::Write, until).await
        {
            // A result from a server that has been replaced would be discarded with that server.
            let fenced = self.under_lease(&connection, fence_lane(&connection, lane, number)).await;
            match fenced.unwrap_or_else(|reason| Err(Failure::Unreachable(reason.to_owned()))) {
                Ok(row) => {
                    self.release(connection);
                    return match row.get::<_, Option<i64>>(0) {
                        Some(committed) if committed >= number => {
                            self.monitor.acknowledged(lane, number);
                            Resolution::Committed(row)
                        }
                        Some(_) => Resolution::NotCommitted,
                        // The lane has expired: it can no longer commit, but its history is lost.
                        None => Resolution::Unknown,
                    };
                }
                Err(failure) => {
                    tracing::warn!(?failure, lane, number, "cannot determine the outcome of a commit yet");
                    self.release_after_failure(connection, &failure).await;
                    if Instant::now() >= until {
                        break;
                    }
                }
            }
        }
        Resolution::Unknown
    }
}

async fn fence_lane(connection: &Connection, lane: i64, number: i64) -> Result<Row, Failure> {
    // Clears earlier warnings.
    connection.has_warned();
    let statement = connection.statement("SELECT * FROM fence_lane($1, $2)").await?;
    let row = connection.client().query_one(&statement, &[&lane, &number]).await?;
    if connection.has_warned() { Err(Failure::Unreachable(WARNED.to_owned())) } else { Ok(row) }
}

impl std::ops::Deref for PooledConnection {
    type Target = Connection;

    fn deref(&self) -> &Connection {
        &self.connection
    }
}

impl std::ops::DerefMut for PooledConnection {
    fn deref_mut(&mut self) -> &mut Connection {
        &mut self.connection
    }
}
