//! Reads what a server shows of its history (P11, P12).

use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, Error};

use super::decisions::{History, Hold, Receipt};
use crate::postgres::connection::INSTANCE;

/// Follows [`INSTANCE`]. A promoted server keeps the positions of its recovery. A standby has no receive position until it has
/// replayed its local WAL.
const POSITIONS: &str = "(SELECT received_tli::bigint FROM pg_stat_wal_receiver) AS received_timeline, \
    (CASE WHEN pg_is_in_recovery() THEN greatest(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn()) \
        ELSE pg_current_wal_insert_lsn() END - '0/0')::bigint AS position, \
    pg_is_in_recovery() AND coalesce(pg_last_wal_receive_lsn() > pg_last_wal_replay_lsn(), true) AS is_replaying, \
    CASE WHEN pg_is_in_recovery() THEN (pg_last_wal_replay_lsn() - '0/0')::bigint END AS replayed";
/// It is queried before the server's own position, which a real standby therefore never exceeds.
const CLAIMED: &str = "SELECT coalesce(max(flush_lsn) - '0/0', 0)::bigint FROM pg_stat_replication";
const STATE: &str = "SELECT catalog_ms, format, (SELECT max(t.timeline) FROM timelines t JOIN identity USING (system)), \
    ARRAY (SELECT id FROM lanes ORDER BY id), ARRAY (SELECT committed FROM lanes ORDER BY id), \
    (SELECT coalesce(max(seen_ms), 0) FROM timelines) FROM clock, fence";
const RECEIPTS: &str = "SELECT DISTINCT u.*, format FROM receipts, unnest(lanes, numbers, times_ms) u";
const HOLDS: &str = "SELECT server, until_ms, is_accepted FROM holds ORDER BY 1, 2";

/// Takes one round trip. The receipts are read before the lanes, so the lanes show their commits.
pub(super) async fn read(client: &Client, server: String) -> Result<History, Error> {
    let positions = format!("SELECT {INSTANCE}, {POSITIONS}");
    let rows = async |query: &str| match client.query_typed(query, &[]).await {
        // The server left the cluster before a migration of the schema.
        Err(error) if error.code() == Some(&SqlState::UNDEFINED_TABLE) => Ok(Vec::new()),
        result => result,
    };
    let (claimed, positions, receipts, state, holds) = futures::try_join!(
        client.query_typed_one(CLAIMED, &[]),
        client.query_typed_one(&positions, &[]),
        rows(RECEIPTS),
        rows(STATE),
        rows(HOLDS)
    )?;
    let timelines: [Option<i64>; 3] =
        [positions.get(1), positions.get("received_timeline"), state.first().and_then(|row| row.get(2))];
    let mut history = History {
        server,
        timeline: timelines.into_iter().flatten().max().unwrap_or(0),
        position: positions.get::<_, Option<i64>>("position").unwrap_or(0),
        is_incomplete: positions.get("is_replaying"),
        replayed: positions.get("replayed"),
        claimed: claimed.get(0),
        receipts: receipts
            .iter()
            .map(|row| Receipt { lane: row.get(0), number: row.get(1), time_ms: row.get(2), format: row.get(3) })
            .collect(),
        holds: holds.iter().map(|row| Hold { server: row.get(0), until_ms: row.get(1), is_accepted: row.get(2) }).collect(),
        ..History::default()
    };
    if let Some(row) = state.first() {
        history.time_ms = row.get(0);
        history.opened_ms = row.get(5);
        history.format = row.get(1);
        history.lanes = std::iter::zip(row.get::<_, Vec<i64>>(3), row.get::<_, Vec<i64>>(4)).collect();
    }
    Ok(history)
}
