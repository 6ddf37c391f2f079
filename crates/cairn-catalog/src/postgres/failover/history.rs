//! Reads what a server shows of its history (P11, P12).

use futures::future::try_join_all;
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, Error, Row};

use super::decisions::History;
use super::holds;
use crate::postgres::connection::INSTANCE;

/// The columns that follow those of [`INSTANCE`]. They test `pg_is_in_recovery()`, because a promoted server keeps the positions
/// of its recovery. A standby has no receive position until it has replayed its local WAL.
const POSITIONS: &str = "(SELECT received_tli::bigint FROM pg_stat_wal_receiver) AS received_timeline, \
    (CASE WHEN pg_is_in_recovery() THEN greatest(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn()) \
        ELSE pg_current_wal_insert_lsn() END - '0/0')::bigint AS position, \
    pg_is_in_recovery() AND coalesce(pg_last_wal_receive_lsn() > pg_last_wal_replay_lsn(), true) AS is_replaying, \
    CASE WHEN pg_is_in_recovery() THEN (pg_last_wal_replay_lsn() - '0/0')::bigint END AS replayed";
/// The highest position that one of the server's standbys claims to have. It is queried before the server's own position, so a
/// standby that really follows the server never appears to be ahead.
const CLAIMED: &str = "SELECT coalesce(max(flush_lsn) - '0/0', 0)::bigint FROM pg_stat_replication";
const TIMELINES: &str = "SELECT (SELECT max(t.timeline) FROM timelines t JOIN identity USING (system)), \
    (SELECT coalesce(max(seen_ms), 0) FROM timelines)";

async fn rows(client: &Client, query: &str) -> Result<Vec<Row>, Error> {
    match client.query_typed(query, &[]).await {
        // The server left the cluster before a migration of the schema.
        Err(error) if error.code() == Some(&SqlState::UNDEFINED_TABLE) => Ok(Vec::new()),
        result => result,
    }
}

/// Takes one round trip. Without `has_receipts`, it reads only what P11 needs.
pub(super) async fn read(client: &Client, server: String, has_receipts: bool) -> Result<History, Error> {
    let positions = format!("SELECT {INSTANCE}, {POSITIONS}");
    let queries: &[&str] = if has_receipts { &holds::QUERIES } else { &[] };
    let of_holds: Vec<_> = queries.iter().map(|query| rows(client, query)).collect();
    let (claimed, positions, state, of_holds) = futures::try_join!(
        client.query_typed_one(CLAIMED, &[]),
        client.query_typed_one(&positions, &[]),
        rows(client, TIMELINES),
        try_join_all(of_holds)
    )?;
    // The timelines that the server writes (column 1 of `INSTANCE`), receives, and has a heartbeat of.
    let timelines: [Option<i64>; 3] =
        [positions.get(1), positions.get("received_timeline"), state.first().and_then(|row| row.get(0))];
    let mut history = History {
        server,
        timeline: timelines.into_iter().flatten().max().unwrap_or(0),
        position: positions.get::<_, Option<i64>>("position").unwrap_or(0),
        is_incomplete: positions.get("is_replaying"),
        replayed: positions.get("replayed"),
        claimed: claimed.get(0),
        opened_ms: state.first().map_or(0, |row| row.get(1)),
        ..History::default()
    };
    holds::add_to(&mut history, &of_holds);
    Ok(history)
}
