//! The servers that keep a catalog database writable, as they are now.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::postgres::pool::Pool;
use crate::{CatalogError, CatalogResult};

/// How long a standby may take to replay what the primary has written.
const REPLAY_WAIT_MAX: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Considers the standbys that commits can wait for. Returns the addresses of those that have replayed `$1`, and the number of
/// all of them. A dead standby stays in `pg_stat_replication` for a minute, so only its position shows that a standby works.
const STANDBYS: &str = "SELECT coalesce(array_agg(coalesce(host(client_addr), '')) FILTER (WHERE replay_lsn >= $1::text::pg_lsn), \
    '{}'), count(*) FROM pg_stat_replication WHERE sync_state <> 'async'";

/// A group of servers that works while enough of them do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Quorum {
    /// What the servers are, in the plural.
    pub kind: &'static str,
    /// How many must work.
    pub needed: usize,
    /// The host of each that has just shown that it works.
    pub working: Vec<String>,
}

/// The PostgreSQL servers, and those of the witness. Fails if either is unknown.
pub(in crate::postgres) async fn quorums(pool: &Pool) -> CatalogResult<Vec<Quorum>> {
    let unknown = |reason: &str| CatalogError::Unavailable(reason.to_owned());
    let primary = pool.monitor().verified_primary().ok_or_else(|| unknown("there is no verified primary"))?;
    let witness = pool.settings().witness.as_ref().ok_or_else(|| unknown("no witness shows whether a failover would work"))?;
    let written: String = pool.read_row("SELECT pg_current_wal_flush_lsn()::text", &[]).await?.get(0);
    let until = Instant::now() + REPLAY_WAIT_MAX;
    let mut working = loop {
        let row = pool.read_row(STANDBYS, &[&written]).await?;
        let replayed: Vec<String> = row.get(0);
        if i64::try_from(replayed.len()) == Ok(row.get(1)) || Instant::now() >= until {
            break replayed;
        }
        sleep(POLL_INTERVAL).await;
    };
    if pool.monitor().verified_primary().is_none_or(|now| now.instance != primary.instance) {
        return Err(unknown("the primary has just changed"));
    }
    working.push(primary.endpoint.address.map_or_default(|address| address.ip().to_string()));
    let servers = Quorum { kind: "PostgreSQL servers", needed: 2, working };
    Ok(std::iter::once(servers).chain(witness.quorum().await.map_err(CatalogError::Unavailable)?).collect())
}
