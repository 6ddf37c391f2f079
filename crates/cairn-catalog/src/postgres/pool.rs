//! The bounded connection pool.
//!
//! A library pool would add only a list and a semaphore, because the rest is specific to Cairn. A connection's last commit must
//! be resolved before it is reused (P2). Its results are valid only while its server is the verified primary (P4). Callers wait
//! through a failover, up to a deadline.

use std::sync::Arc;
use std::time::Duration;

use cairn_disk::Clock;
use cairn_types::{Now, WallTime};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use super::connection::{Connection, ExpectedServer, is_dns_name, target_for};
use super::failure::Failure;
use super::primary_monitor::{HEARTBEAT_INTERVAL, PrimaryMonitor, poll_until};
use super::probes;
use super::settings::{PostgresSettings, Primary, Replication};
use super::standbys::Standbys;
use crate::{CatalogError, CatalogResult};

/// The delay before a failed connection attempt is retried.
const RECONNECT_DELAY: Duration = Duration::from_millis(100);
/// An idle connection is closed after this long, because a firewall or NAT may have dropped it.
const IDLE_MAX: Duration = Duration::from_mins(1);
/// The same limit as for a client's clock.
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

pub(super) struct Pool {
    settings: PostgresSettings,
    monitor: Arc<PrimaryMonitor>,
    /// Idle connections with the time of their last use, oldest first.
    idle: Mutex<Vec<(Instant, Connection)>>,
    free: Arc<Semaphore>,
    clock: Arc<dyn Clock>,
}

/// A connection in use. Dropping it without [`Pool::release`] closes it, and the server aborts its transaction.
pub(super) struct PooledConnection {
    connection: Connection,
    for_writing: bool,
    /// For a connection to a standby: all standbys, as they were before the read.
    standbys: Option<Standbys<probes::Link>>,
    since: Instant,
    _permit: OwnedSemaphorePermit,
}

impl Pool {
    /// Creates an empty pool and spawns its background tasks on the current runtime.
    pub(super) fn new(settings: PostgresSettings, clock: Arc<dyn Clock>) -> Self {
        let free = Arc::new(Semaphore::new(settings.connections_max.max(1)));
        let monitor = PrimaryMonitor::new(&settings);
        tokio::spawn(super::heartbeat::run(monitor.clone(), settings.clone(), clock.clone()));
        // The heartbeat task reports an invalid connection string. A single server needs no probes.
        let hosts = super::connection::hosts(&settings).unwrap_or_default();
        if hosts.len() > 1 || hosts.iter().any(is_dns_name) {
            for host in hosts {
                probes::spawn(monitor.clone(), settings.clone(), host);
            }
            tokio::spawn(super::outage::run(monitor.clone(), settings.witness.clone()));
        }
        if settings.replication == Replication::Required {
            tokio::spawn(super::outage::report_readiness(monitor.clone()));
        }
        Self { settings, monitor, idle: Mutex::default(), free, clock }
    }

    /// Limits how far the server's wall clock is ahead of the gateway's. A client chooses a retain-until date by a clock that is
    /// close to the gateway's, so a later one would shorten the period (K3).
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

    /// The same without a timeout.
    pub(super) async fn under_lease_without_timeout<T>(
        &self,
        connection: &PooledConnection,
        request: impl Future<Output = T>,
    ) -> Result<T, &'static str> {
        let Some(standbys) = &connection.standbys else {
            return self.monitor.under_lease(connection.server.instance, connection.for_writing, request).await;
        };
        let response = self.while_standbys_are_readable(request).await?;
        if Box::pin(probes::are_unchanged(standbys)).await {
            return Ok(response);
        }
        // Until the next probe, every retry would fail in the same way.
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
            let permit = match tokio::time::timeout_at(until, self.free.clone().acquire_owned()).await {
                Ok(Ok(permit)) => permit,
                Ok(Err(_)) => return Err(CatalogError::Unavailable("the catalog is closed".to_owned())),
                Err(_) => return Err(CatalogError::Busy("no connection to the catalog database is free".to_owned())),
            };
            let (server, standbys) = if let Some(primary) = self.monitor.primary_now(for_writing) {
                (primary, None)
            } else {
                let Some((reader, standbys)) = readable_standbys() else { continue };
                (Arc::new(reader), Some(standbys))
            };
            let connection = match self.take_idle(&server, for_writing) {
                Some(connection) => Ok(Ok(connection)),
                None => tokio::time::timeout_at(until, Box::pin(self.connect(&server))).await,
            };
            match connection {
                Ok(Ok(connection)) => {
                    return Ok(PooledConnection { connection, for_writing, standbys, since: Instant::now(), _permit: permit });
                }
                Ok(Err(Failure::Rejected(error))) => return Err(error),
                Ok(Err(Failure::Retry(reason) | Failure::Unreachable(reason) | Failure::Unknown(reason))) => {
                    drop(permit);
                    if Instant::now() + RECONNECT_DELAY >= until {
                        let (host, port) = (&server.endpoint.host, server.endpoint.port);
                        tracing::warn!(host, port, error = reason, "cannot connect to the PostgreSQL server");
                        return Err(CatalogError::Unavailable(reason));
                    }
                    tokio::time::sleep(RECONNECT_DELAY).await;
                }
                Err(_) => return Err(CatalogError::Unavailable("the catalog database does not respond".to_owned())),
            }
        }
    }

    /// Connects to exactly this server, even if another is closer. The attempt ends when the server becomes unusable, because a
    /// hung server accepts connections.
    async fn connect(&self, server: &Primary) -> Result<Connection, Failure> {
        let target = target_for(&self.settings, &server.endpoint)?;
        let opened = if server.instance.is_primary() {
            let wanted = ExpectedServer::Only(server.instance);
            self.monitor.under_lease(server.instance, false, Connection::open_on(&self.settings, target, &wanted)).await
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

    /// Returns a usable idle connection to this server, and closes the unusable ones.
    fn take_idle(&self, server: &Primary, for_writing: bool) -> Option<Connection> {
        let mut idle = self.idle.lock();
        idle.retain(|(used, connection)| {
            used.elapsed() < IDLE_MAX && connection.is_open() && connection.server.instance == server.instance
        });
        while let Some((_, connection)) = idle.pop() {
            if !(for_writing && connection.has_old_lane()) {
                return Some(connection);
            }
        }
        None
    }

    /// Returns a connection to the pool. Its transaction must have ended with a known outcome.
    pub(super) fn release(&self, taken: PooledConnection) {
        if taken.connection.is_open() {
            self.idle.lock().push((Instant::now(), taken.connection));
        }
    }

    /// Closes a failed connection, and the idle ones that have not been used since it was taken, because they may share its
    /// network fault.
    pub(super) fn discard_failed(&self, taken: PooledConnection) {
        let since = taken.since;
        drop(taken);
        self.idle.lock().retain(|(used, _)| *used >= since);
    }
}

impl Drop for Pool {
    fn drop(&mut self) {
        self.monitor.stop();
    }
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
