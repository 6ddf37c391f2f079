//! The primary's sizes and the progress of its vacuum, for `cairn doctor`.

use tokio_postgres::Client;

const SETTINGS: &str = "SELECT pg_size_bytes(current_setting('shared_buffers')) >> 20, \
    pg_size_bytes(current_setting('max_wal_size')) >> 20, current_setting('autovacuum_freeze_max_age')::bigint, \
    age(datfrozenxid)::bigint, datname::text FROM pg_database ORDER BY 4 DESC LIMIT 1";

/// Finds the oldest of the processes, prepared transactions and replication slots that keep vacuum from removing rows of this
/// database. A standby's feedback appears in its WAL sender or in its slot. Running vacuums are excluded, because they do not
/// keep other vacuums from removing rows.
const OLDEST_SNAPSHOT: &str = "SELECT * FROM ( \
    SELECT format('process %s (%s)', pid, coalesce(nullif(application_name, ''), backend_type)), \
        greatest(age(backend_xmin), age(backend_xid))::bigint, extract(epoch FROM clock_timestamp() - xact_start)::bigint \
        FROM pg_stat_activity WHERE (datname = current_database() OR backend_type = 'walsender') AND pid <> pg_backend_pid() \
        AND backend_type IS DISTINCT FROM 'autovacuum worker' AND pid NOT IN (SELECT pid FROM pg_stat_progress_vacuum) \
    UNION ALL SELECT format('prepared transaction %s', transaction), age(transaction), \
        extract(epoch FROM clock_timestamp() - prepared)::bigint FROM pg_prepared_xacts WHERE database = current_database() \
    UNION ALL SELECT format('replication slot %s', slot_name), greatest(age(xmin), age(catalog_xmin)), NULL \
        FROM pg_replication_slots \
    ) held (holder, age, seconds) WHERE age IS NOT NULL ORDER BY age DESC, seconds DESC NULLS LAST LIMIT 1";

/// The settings and ages that decide whether the database stays fast.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Upkeep {
    /// `shared_buffers`.
    pub shared_buffers_mib: i64,
    /// `max_wal_size`.
    pub max_wal_mib: i64,
    /// `autovacuum_freeze_max_age`.
    pub freeze_age_max: i64,
    /// The age of the oldest unfrozen transaction ID. All databases of a server share the IDs.
    pub transaction_id_age: i64,
    /// The database that has the oldest unfrozen transaction ID.
    pub oldest_database: String,
    /// The oldest snapshot, if there is one.
    pub held_snapshot: Option<HeldSnapshot>,
}

/// A snapshot or a transaction that keeps vacuum from removing rows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HeldSnapshot {
    /// The process, the prepared transaction or the replication slot.
    pub holder: String,
    /// Its age in transactions.
    pub transactions: i64,
    /// Its age in seconds, which is unknown for a standby and for a slot.
    pub seconds: Option<i64>,
}

pub(super) async fn read(client: &Client) -> Result<Upkeep, tokio_postgres::Error> {
    let row = client.query_one(SETTINGS, &[]).await?;
    let held = client.query_opt(OLDEST_SNAPSHOT, &[]).await?;
    Ok(Upkeep {
        shared_buffers_mib: row.get(0),
        max_wal_mib: row.get(1),
        freeze_age_max: row.get(2),
        transaction_id_age: row.get(3),
        oldest_database: row.get(4),
        held_snapshot: held.map(|held| HeldSnapshot { holder: held.get(0), transactions: held.get(1), seconds: held.get(2) }),
    })
}
