//! Reads what a server shows of its history (P11).

use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, Error};

use super::decisions::History;

/// The columns test `pg_is_in_recovery()`, because a promoted server keeps the positions of its recovery.
const POSITIONS: &str = "SELECT (CASE WHEN pg_is_in_recovery() THEN greatest(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn()) \
        ELSE pg_current_wal_insert_lsn() END - '0/0')::bigint AS position, \
    CASE WHEN pg_is_in_recovery() THEN (pg_last_wal_replay_lsn() - '0/0')::bigint END AS replayed";
/// The highest position that one of the server's standbys claims to have. It is queried before the server's own position, so a
/// standby that really follows the server never appears to be ahead.
const CLAIMED: &str = "SELECT coalesce(max(flush_lsn) - '0/0', 0)::bigint FROM pg_stat_replication";

async fn opened_ms(client: &Client) -> Result<i64, Error> {
    match client.query_typed_one("SELECT coalesce(max(seen_ms), 0) FROM timelines", &[]).await {
        // The server left the cluster before the schema was created.
        Err(error) if error.code() == Some(&SqlState::UNDEFINED_TABLE) => Ok(0),
        row => Ok(row?.get(0)),
    }
}

/// Takes one round trip.
pub(super) async fn read(client: &Client, server: String) -> Result<History, Error> {
    let (claimed, positions, opened_ms) =
        futures::try_join!(client.query_typed_one(CLAIMED, &[]), client.query_typed_one(POSITIONS, &[]), opened_ms(client))?;
    Ok(History {
        server,
        opened_ms,
        replayed: positions.get("replayed"),
        position: positions.get::<_, Option<i64>>("position").unwrap_or(0),
        claimed: claimed.get(0),
    })
}
