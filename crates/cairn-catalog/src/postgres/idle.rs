//! The pool's idle connections, and those that wait for the next lease.
//!
//! A slow primary lets leases lapse (P4). If every gateway then replaced all its connections, the new server processes and TLS
//! handshakes would keep the primary slow. After a lapse, the pool therefore discards the pending responses but keeps the
//! connections.

use std::sync::Arc;
use std::time::Duration;

use futures::future::try_join;
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore};
use tokio::time::{Instant, timeout_at};

use super::connection::Connection;
use super::failover::primary_monitor::PrimaryMonitor;
use super::failure::Failure;
use super::settings::{PostgresSettings, Primary};

/// An idle connection is closed after this long. If keepalives are off, a firewall or NAT may drop it after four minutes. A
/// shorter time would make each burst of requests wait for new server processes.
const IDLE_MAX: Duration = Duration::from_mins(3);

pub(super) struct Idle {
    /// The idle connections, each with the time of its last use, oldest first.
    connections: Mutex<Vec<(Instant, Connection)>>,
    /// Wakes a request that waits for its turn to connect.
    pub(super) released: Notify,
    /// Limits the connections that wait for a lease. They hold none of the pool's permits, which reads from the standbys need.
    lapsed: Arc<Semaphore>,
}

impl Idle {
    pub(super) fn new(connections_max: usize) -> Arc<Self> {
        let lapsed = Arc::new(Semaphore::new(connections_max));
        Arc::new(Self { connections: Mutex::default(), released: Notify::new(), lapsed })
    }

    /// Returns a usable connection to this server, and closes the unusable ones.
    pub(super) fn take(&self, server: &Primary, for_writing: bool) -> Option<Connection> {
        let mut idle = self.connections.lock();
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

    pub(super) fn put(&self, connection: Connection) {
        if connection.is_open() {
            self.connections.lock().push((Instant::now(), connection));
            self.released.notify_one();
        }
    }

    pub(super) fn take_unused_since(&self, since: Instant) -> Vec<Connection> {
        self.connections.lock().extract_if(.., |(used, _)| *used < since).map(|(_, connection)| connection).collect()
    }

    /// Makes a connection idle again if it still responds and its server gets the next lease. The connection takes a new lane,
    /// because the old lane must keep the record of its last commit until a caller has resolved that commit's outcome (P2).
    pub(super) fn put_after_lapse(
        self: &Arc<Self>,
        connection: Connection,
        monitor: Arc<PrimaryMonitor>,
        settings: PostgresSettings,
    ) {
        let Ok(permit) = self.lapsed.clone().try_acquire_owned() else { return };
        let idle = self.clone();
        let until = Instant::now() + settings.wait_max;
        let renewal = async move {
            let has_lease = async {
                let is_same = monitor.primary(false, until).await?.instance == connection.server.instance;
                if is_same { Ok(()) } else { Err(Failure::Unreachable("another server is the primary".to_owned())) }
            };
            try_join(connection.drain(), has_lease).await?;
            connection.on_another_lane(&settings).await
        };
        cairn_jobs::spawn_bounded(async move {
            if let Ok(Ok(connection)) = timeout_at(until, renewal).await {
                idle.put(connection);
            }
            drop(permit);
        });
    }
}
