//! Queries the standbys' WAL receivers, and restarts those that wait for a hung primary.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use futures::Stream;
use futures::future::{join_all, try_join_all};
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::time::timeout;

use crate::postgres::connection::{RawConnection, target_for};
use crate::postgres::failure::Failure;
use crate::postgres::schema;
use crate::postgres::settings::{Endpoint, PostgresSettings, Primary};

/// The timeout for one standby. This timeout and the API server's timeout together fit in a lease.
const TIMEOUT: Duration = Duration::from_millis(1500);

/// Returns the WAL receiver's process ID, the server's start time, and whether the receiver streams the primary's timeline.
///
/// `pg_stat_wal_receiver` has a row from when a receiver has connected until it exits. PostgreSQL 19 also lists a receiver that
/// has no sender yet, which the query omits. A receiver reports `streaming` on a silent link until `wal_receiver_timeout`, so
/// its last message must be recent too.
const RECEIVER: &str = "SELECT pid, (extract(epoch FROM pg_postmaster_start_time()) * 1e6)::bigint, \
    coalesce(pg_is_in_recovery() AND (SELECT system_identifier FROM pg_control_system()) = $1 AND status = 'streaming' \
    AND received_tli = $2::bigint AND last_msg_receipt_time > now() - interval '2 s', false) FROM pg_stat_wal_receiver \
    WHERE status IS DISTINCT FROM 'connecting' OR sender_host IS NOT NULL";

/// The chart's `cloudnativepg.sql` creates this function.
const RESTART: &str = "SELECT cloudnativepg.restart_wal_receiver()";
const FUNCTIONS: &str = "SELECT proname::text FROM pg_proc p JOIN pg_namespace n ON n.oid = p.pronamespace \
    JOIN pg_roles r ON r.oid = p.proowner WHERE nspname = 'cloudnativepg' AND rolsuper";

/// The end of a standby's WAL. A standby without a received position returns no row, because it may have more WAL than it has
/// replayed.
const POSITION: &str = "SELECT (greatest(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn()) - '0/0')::bigint \
    WHERE pg_last_wal_receive_lsn() IS NOT NULL";

/// A WAL receiver process. It exits when its stream fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Process {
    standby: IpAddr,
    server_started_us: i64,
    pid: i32,
}

/// The state of a standby's WAL receiver.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Receiver {
    /// It receives the primary's timeline.
    Streaming(Process),
    /// No receiver is connected.
    Stopped,
    /// The standby does not respond, or its receiver is silent or follows another primary.
    Unknown,
}

pub(super) struct Receivers {
    database: PostgresSettings,
    idle: Mutex<BTreeMap<IpAddr, RawConnection>>,
}

impl Receivers {
    pub(super) fn new(database: PostgresSettings) -> Self {
        Self { database, idle: Mutex::default() }
    }

    /// Queries these standbys at once, and yields the results as they arrive.
    pub(super) fn query<'a>(
        &'a self,
        standbys: &[IpAddr],
        primary: &'a Primary,
    ) -> impl Stream<Item = Receiver> + Unpin + use<'a> {
        self.idle.lock().retain(|address, _| standbys.contains(address));
        let query = |standby| async move {
            match timeout(TIMEOUT, self.query_one(standby, primary)).await {
                Ok(Ok(receiver)) => receiver,
                Ok(Err(_)) | Err(_) => Receiver::Unknown,
            }
        };
        standbys.iter().copied().map(query).collect::<FuturesUnordered<_>>()
    }

    /// Restarts the receivers that have been connecting for too long. The kernel of a hung node still accepts their connection,
    /// and PostgreSQL has no timeout for the rest of the handshake.
    pub(super) async fn restart_stuck(&self, standbys: &[IpAddr], lost: &Primary) {
        let restart = |standby| async move {
            let connection = self.connection(standby, lost).await?;
            // A database without the function returns an error, and `doctor` reports that.
            let row = connection.client().query_typed_one(RESTART, &[]).await;
            self.idle.lock().insert(standby, connection);
            if row?.try_get(0)? {
                tracing::info!(%standby, "restarted a WAL receiver that could not connect");
            }
            Ok::<_, Failure>(())
        };
        join_all(standbys.iter().map(|standby| timeout(TIMEOUT, restart(*standby)))).await;
    }

    /// The end of the longest WAL among these standbys; `None` unless all report theirs.
    pub(super) async fn highest_position(&self, standbys: &[IpAddr], primary: &Primary) -> Option<i64> {
        let position = |standby| async move {
            let connection = self.connection(standby, primary).await?;
            let row = connection.client().query_typed_one(POSITION, &[]).await?;
            self.idle.lock().insert(standby, connection);
            Ok::<i64, Failure>(row.get(0))
        };
        let positions: Vec<_> = standbys.iter().copied().map(position).collect();
        let Ok(Ok(positions)) = timeout(TIMEOUT, try_join_all(positions)).await else { return None };
        positions.into_iter().max()
    }

    /// Those of the chart's functions that the database has; `None` if unknown.
    pub(super) async fn functions(&self) -> Option<BTreeSet<String>> {
        let connection = schema::open(&self.database).await.ok()?;
        let rows = connection.client().query_typed(FUNCTIONS, &[]).await.ok()?;
        Some(rows.iter().map(|row| row.get(0)).collect())
    }

    async fn connection(&self, standby: IpAddr, primary: &Primary) -> Result<RawConnection, Failure> {
        let idle = self.idle.lock().remove(&standby).filter(|connection| !connection.client().is_closed());
        if let Some(connection) = idle {
            return Ok(connection);
        }
        // All instances have the same port and the same certificate.
        let address = Some(SocketAddr::new(standby, primary.endpoint.port));
        let target = target_for(&self.database, &Endpoint { address, ..primary.endpoint.clone() })?;
        Ok(RawConnection::open_in_any_role(&self.database, &target).await?)
    }

    async fn query_one(&self, standby: IpAddr, primary: &Primary) -> Result<Receiver, Failure> {
        let connection = self.connection(standby, primary).await?;
        let row = connection.client().query_opt(RECEIVER, &[&primary.instance.system, &primary.instance.timeline]).await?;
        self.idle.lock().insert(standby, connection);
        Ok(match row {
            None => Receiver::Stopped,
            Some(row) if row.get(2) => Receiver::Streaming(Process { standby, server_started_us: row.get(1), pid: row.get(0) }),
            Some(_) => Receiver::Unknown,
        })
    }
}
