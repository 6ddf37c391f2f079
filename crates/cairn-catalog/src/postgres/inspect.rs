//! Inspects the catalog database for `cairn doctor`, without changing it.

use std::net::IpAddr;
use std::time::Duration;

use tokio::time::Instant;
use tokio_postgres::error::SqlState;

use super::connection::RawConnection;
use super::failure::describe;
use super::schema::open_primary;
use super::settings::PostgresSettings;
use crate::{CatalogError, CatalogResult};

/// The state and settings of the primary.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Inspected {
    /// `server_version`.
    pub version: String,
    /// Its address, unless it is reached through a Unix socket.
    pub address: Option<String>,
    /// `synchronous_standby_names`.
    pub standby_names: String,
    /// Standbys that commits may wait for, and that are connected.
    pub synchronous_standbys: i64,
    /// `max_locks_per_transaction`.
    pub locks_per_transaction: i64,
    /// The duration of an empty query.
    pub round_trip: Duration,
    /// `max_slot_wal_keep_size` in MiB, or `None` if replication slots may retain any amount of WAL.
    pub slot_wal_limit_mib: Option<u64>,
    /// Replication slots without a consumer that retain WAL or have lost it.
    pub inactive_slots: Vec<InactiveSlot>,
    /// Its sizes, and the progress of vacuum.
    pub upkeep: super::Upkeep,
    /// Whether the cluster manager's strict synchronous mode is on; `None` if unknown.
    pub is_strict: Option<bool>,
    /// Whether a gateway that ignores the promotion gate has a session (P14).
    pub has_ungated_sessions: bool,
}

/// A replication slot that no standby is using.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InactiveSlot {
    /// Patroni and CloudNativePG name a slot after its standby.
    pub name: String,
    /// Bytes of WAL that the slot retains, or `None` if the server has already removed WAL that the slot needs.
    pub retained_bytes: Option<u64>,
}

/// The servers that can acknowledge a commit, as the primary sees them. An address is `None` for a Unix socket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerAddresses {
    /// The primary's own address.
    pub primary: Option<IpAddr>,
    /// The name and the address of each connected standby that commits may wait for.
    pub standbys: Vec<(String, Option<IpAddr>)>,
}

/// Queries the same primary as [`inspect`].
pub async fn server_addresses(settings: &PostgresSettings) -> CatalogResult<ServerAddresses> {
    let connection = open_primary(settings).await?;
    let text = "SELECT NULL::text, inet_server_addr() UNION ALL \
        SELECT application_name, client_addr FROM pg_stat_replication WHERE sync_state <> 'async' ORDER BY 1, 2";
    let rows = connection.client().query(text, &[]).await.map_err(|error| CatalogError::Unavailable(describe(&error)))?;
    let mut servers = ServerAddresses { primary: None, standbys: Vec::new() };
    for row in rows {
        match row.get::<_, Option<String>>(0) {
            Some(name) => servers.standbys.push((name, row.get(1))),
            None => servers.primary = row.get(1),
        }
    }
    Ok(servers)
}

/// Whether a session's gateway ignores the promotion gate. An older schema lacks the SQL function, and then every session ignores
/// the gate. A new database also lacks the table, and has no sessions.
async fn has_ungated_sessions(connection: &RawConnection) -> Result<bool, tokio_postgres::Error> {
    for query in ["SELECT has_ungated_sessions()", "SELECT EXISTS (SELECT FROM sessions)"] {
        match connection.client().query_typed_one(query, &[]).await {
            Err(error) if matches!(error.code(), Some(&SqlState::UNDEFINED_FUNCTION | &SqlState::UNDEFINED_TABLE)) => {}
            result => return Ok(result?.get(0)),
        }
    }
    Ok(false)
}

/// Queries the first durable primary that is not known to have been replaced. Any error would also keep a gateway from serving.
pub async fn inspect(settings: &PostgresSettings) -> CatalogResult<Inspected> {
    let connection = open_primary(settings).await?;
    let failed = |error: tokio_postgres::Error| CatalogError::Unavailable(describe(&error));
    let text = "SELECT current_setting('server_version'), host(inet_server_addr()), current_setting('synchronous_standby_names'), \
        (SELECT count(*) FROM pg_stat_replication WHERE sync_state IN ('sync', 'quorum')), \
        current_setting('max_locks_per_transaction')::bigint, \
        (SELECT setting::bigint FROM pg_settings WHERE name = 'max_slot_wal_keep_size')";
    let row = connection.client().query_one(text, &[]).await.map_err(failed)?;
    // `wal_status` is null for a slot that has never reserved WAL.
    let slots = "SELECT slot_name::text, CASE WHEN wal_status <> 'lost' THEN (pg_current_wal_lsn() - restart_lsn)::bigint END \
        FROM pg_replication_slots WHERE NOT active AND wal_status IS NOT NULL ORDER BY 1";
    let slots = connection.client().query(slots, &[]).await.map_err(failed)?;
    let slot = |row: &tokio_postgres::Row| InactiveSlot {
        name: row.get(0),
        retained_bytes: row.get::<_, Option<i64>>(1).map(|bytes| u64::try_from(bytes).unwrap_or(0)),
    };
    let sent = Instant::now();
    connection.client().batch_execute("").await.map_err(failed)?;
    Ok(Inspected {
        version: row.get(0),
        address: row.get(1),
        standby_names: row.get(2),
        synchronous_standbys: row.get(3),
        locks_per_transaction: row.get(4),
        round_trip: sent.elapsed(),
        slot_wal_limit_mib: u64::try_from(row.get::<_, i64>(5)).ok(),
        inactive_slots: slots.iter().map(slot).collect(),
        upkeep: super::upkeep::read(connection.client()).await.map_err(failed)?,
        has_ungated_sessions: has_ungated_sessions(&connection).await.map_err(failed)?,
        is_strict: match &settings.witness {
            Some(witness) => witness.is_strict().await,
            None => None,
        },
    })
}
