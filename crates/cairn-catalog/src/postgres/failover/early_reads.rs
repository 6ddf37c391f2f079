//! Reads rows that have not just changed from the standbys, while the primary is silent (P10, ADR 53).
//!
//! The standbys together have every commit that anyone has seen, so a row that they still show was current when the request
//! began. If the primary had already shown that row, no later read can return an older one.

use std::time::Duration;

use futures::future::try_join_all;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};

use super::primary_monitor::{HEARTBEAT_INTERVAL, POLL_INTERVAL, PrimaryMonitor, poll_until};
use super::probes::readable_status;
use super::standbys::{Mark, Standby, Standbys};
use crate::postgres::connection::{Connection, Link, target_for};
use crate::postgres::queries::Queries;
use crate::postgres::reads::GET_VERSIONS;
use crate::postgres::settings::{LEASE_DURATION, PostgresSettings};
use crate::state::{Query, QueryResult, tables};

/// How long a query waits for the primary first. A primary whose commits are slow still serves its reads.
const PATIENCE: Duration = Duration::from_millis(100);
/// Reads that hang on the primary hold the pool, so these reads have their own connections.
const CONNECTIONS_MAX: usize = 8;
const REPLAY_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Returns three transaction IDs: the writer of the settings epoch, the writer of a version's row, and the first transaction
/// that the standby has not seen end. The version is the current one with key `$1` and sequence `$2`, or else the noncurrent one
/// with key `$3`. The query returns no row if the gateway is locked out (U2), or if the standby lacks commit `$6` of lane `$5`.
const WRITERS: &str = "SELECT (SELECT xmin::text::bigint FROM meta WHERE key = 'epoch'), \
    coalesce((SELECT xmin::text::bigint FROM current_versions WHERE key = $1 AND sequence = $2), \
        (SELECT xmin::text::bigint FROM other_versions WHERE key = $3)), \
    pg_snapshot_xmax(pg_current_snapshot())::text::bigint FROM fence \
    WHERE format <= $4 AND EXISTS (SELECT FROM lanes WHERE id = $5 AND committed >= $6)";

/// The queries of a GET or HEAD: its version, the parts of that version, and the settings that authorize it.
pub(in crate::postgres) fn applies_to(query: &Query) -> bool {
    matches!(
        query,
        Query::GetVersion(_)
            | Query::ManifestParts(_)
            | Query::SettingsEpoch(())
            | Query::Time(())
            | Query::AccessKey(_)
            | Query::Account(_)
            | Query::Tenant(_)
            | Query::Bucket(_)
            | Query::BucketByName(_)
            | Query::StoreSetting(_)
    )
}

pub(in crate::postgres) struct EarlyReads {
    free: Semaphore,
    /// The send time of the last valid heartbeat, as of the last query that stopped waiting for the primary. Until there is a
    /// newer heartbeat, queries skip the wait of [`PATIENCE`].
    silent_since: Mutex<Option<Instant>>,
}

impl Default for EarlyReads {
    fn default() -> Self {
        Self { free: Semaphore::new(CONNECTIONS_MAX), silent_since: Mutex::default() }
    }
}

#[allow(clippy::large_enum_variant, reason = "created once per attempt and never stored")]
enum Attempt {
    Served(QueryResult),
    /// A row is missing or has just changed, which another attempt would find too.
    NeedsPrimary,
}

impl EarlyReads {
    /// Returns only if the standbys can serve the query. The caller waits for the primary meanwhile.
    pub(in crate::postgres) async fn run(&self, queries: &Queries, query: &Query) -> QueryResult {
        let monitor = queries.pool.monitor();
        let is_known_silent = monitor.early_standbys().is_some_and(|(_, mark)| *self.silent_since.lock() == Some(mark.sent));
        if !is_known_silent {
            sleep(PATIENCE).await;
        }
        loop {
            poll_until(|| monitor.early_standbys().is_some()).await;
            match timeout(LEASE_DURATION, Box::pin(self.attempt(queries, query))).await {
                Ok(Some(Attempt::Served(result))) => return result,
                Ok(Some(Attempt::NeedsPrimary)) => return std::future::pending().await,
                Ok(None) | Err(_) => sleep(HEARTBEAT_INTERVAL / 2).await,
            }
        }
    }

    /// Returns `None` if a standby fails or has changed.
    async fn attempt(&self, queries: &Queries, query: &Query) -> Option<Attempt> {
        let monitor = queries.pool.monitor();
        // The permit also limits the statements on the connections of the probes.
        let _permit = self.free.acquire().await.ok()?;
        let (standbys, mark) = monitor.early_standbys()?;
        *self.silent_since.lock() = Some(mark.sent);
        let reader = caught_up(&standbys).await?;
        // The membership must still have been recent when the standbys responded.
        if !mark.is_recent() {
            return None;
        }
        let connection = connection_to(monitor, queries.pool.settings(), reader).await?;
        let attempt = match queries.evaluate(&connection, query).await.ok()? {
            Ok(result) if is_settled(&connection, query, &result, mark).await? => Attempt::Served(result),
            _ => Attempt::NeedsPrimary,
        };
        monitor.standby_connections.lock().push(connection);
        Some(attempt)
    }
}

/// Keeps a connection to each standby ready while the primary responds. Opening one only after a fault would take most of the
/// time for which reads pause.
///
/// The connections that early reads have opened are kept too. A busy primary is often silent for a moment, and opening new
/// connections each time would add to the load.
pub(super) async fn keep_connections_ready(monitor: &PrimaryMonitor, settings: &PostgresSettings) {
    loop {
        sleep(HEARTBEAT_INTERVAL).await;
        let Some((_, standbys)) = monitor.standbys(Duration::ZERO) else { continue };
        if !monitor.has_recent_heartbeat() {
            continue;
        }
        let missing: Vec<_> = {
            let leads_to =
                |connection: &Connection, standby: &Standby<Link>| connection.server.instance == standby.status.instance;
            let mut idle = monitor.standby_connections.lock();
            idle.retain(|connection| connection.is_open() && standbys.all.iter().any(|standby| leads_to(connection, standby)));
            standbys.all.iter().filter(|standby| !idle.iter().any(|connection| leads_to(connection, standby))).collect()
        };
        for standby in missing {
            let prepare = async {
                let connection = connection_to(monitor, settings, standby).await?;
                futures::try_join!(connection.statement(WRITERS), connection.statement(&GET_VERSIONS)).ok()?;
                Some(connection)
            };
            let prepared = timeout(LEASE_DURATION, prepare).await.ok().flatten();
            monitor.standby_connections.lock().extend(prepared);
        }
    }
}

async fn connection_to(monitor: &PrimaryMonitor, settings: &PostgresSettings, standby: &Standby<Link>) -> Option<Connection> {
    let instance = standby.status.instance;
    let reused = {
        let mut idle = monitor.standby_connections.lock();
        idle.retain(Connection::is_open);
        let at = idle.iter().position(|connection| connection.server.instance == instance);
        at.map(|at| idle.swap_remove(at))
    };
    if reused.is_some() {
        return reused;
    }
    let connection = Connection::open_on_standby(settings, target_for(settings, &standby.endpoint).ok()?, instance).await.ok()?;
    // After a backend crash, the same server process accepts connections before it has replayed its WAL again. Such a crash also
    // closes the probes' older link, so a successful query on that link rules it out.
    readable_status(&standby.link).await?;
    Some(connection)
}

/// The standby that shows every commit which any standby had when this function was called.
async fn caught_up(standbys: &Standbys<Link>) -> Option<&Standby<Link>> {
    let status_of = async |standby: &Standby<Link>| {
        let status = readable_status(&standby.link).await;
        status.filter(|now| now.instance == standby.status.instance && !now.is_promoted).ok_or(())
    };
    let statuses = try_join_all(standbys.all.iter().map(status_of)).await.ok()?;
    let (reader, mut status) = standbys.all.iter().zip(statuses).max_by_key(|(_, status)| (status.received, status.replayed))?;
    let needed = status.received;
    let mut pause = REPLAY_POLL_INTERVAL;
    while status.replayed < needed {
        sleep(pause).await;
        pause = POLL_INTERVAL.min(pause * 2);
        status = status_of(reader).await.ok()?;
    }
    Some(reader)
}

/// Whether the primary had already shown the rows that decide a result. The check runs after the query. That is enough, because
/// a row whose writer ended before the last heartbeat cannot have changed during the query.
///
/// Every change of access rewrites the epoch, and every change of a version that a client can see rewrites its row. The parts
/// of a manifest never change, and locators are hints that a reader reloads.
async fn is_settled(connection: &Connection, query: &Query, result: &QueryResult, mark: Mark) -> Option<bool> {
    let mut current = None;
    let mut sequence = None;
    let mut other = None;
    if let (Query::GetVersion(request), QueryResult::GetVersion(found)) = (query, result) {
        let key = request.key.as_bytes();
        let number = found.version.summary.sequence;
        current = Some(tables::current_key(request.bucket, key).to_vec());
        sequence = Some(crate::postgres::columns::signed(number));
        other = request.version_id.map(|_| tables::noncurrent_key(request.bucket, key, number).to_vec());
    }
    let statement = connection.statement(WRITERS).await.ok()?;
    let format = cairn_types::StoreFormat::CURRENT.0.cast_signed();
    let row = connection
        .client()
        .query_one(&statement, &[&current, &sequence, &other, &format, &mark.commit.lane, &mark.commit.number])
        .await
        .ok()?;
    let is_old = |column: usize| row.get::<_, Option<i64>>(column).is_some_and(|writer| mark.covers(writer, row.get(2)));
    let is_epoch_old = is_old(0);
    let is_version_old = current.is_none() || is_old(1);
    Some(is_epoch_old && is_version_old)
}
