//! The servers that keep a catalog database writable, as they are now.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use super::witness::Witness;
use crate::postgres::pool::Pool;
use crate::postgres::settings::Replication;
use crate::{CatalogError, CatalogResult};

/// The deadline for counting one group. A scrape of the metrics waits for it.
const COUNT_TIMEOUT: Duration = Duration::from_secs(4);
/// How long a standby may take to replay what the primary has written.
const REPLAY_WAIT_MAX: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Considers the standbys that commits can wait for. Returns the addresses of those that have replayed `$1`, and the number of
/// all of them. A dead standby stays in `pg_stat_replication` for a minute, so only its position shows that a standby works.
const STANDBYS: &str = "SELECT coalesce(array_agg(coalesce(host(client_addr), '')) FILTER (WHERE replay_lsn >= $1::text::pg_lsn), \
    '{}'), count(*) FROM pg_stat_replication WHERE sync_state <> 'async'";

/// What the members of a [`Quorum`] are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum QuorumKind {
    /// The primary and its synchronous standbys.
    Postgres,
    /// The voting members of Patroni's etcd.
    Etcd,
    /// The processes that keep an election going under the promotion gate (P14).
    Watchers,
}

/// A group that works while enough of its members do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Quorum {
    /// What the members are.
    pub kind: QuorumKind,
    /// The members, or why they are unknown.
    pub members: Result<Members, String>,
}

/// The members of a [`Quorum`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Members {
    /// How many the group should have.
    pub expected: usize,
    /// How many must work.
    pub needed: usize,
    /// The host of each that has just shown that it works. A host that is not known is an empty string.
    pub working: Vec<String>,
    /// The names of the others, as far as they are known.
    pub missing: Vec<String>,
}

/// Counts each group separately, so that a fault of one hides no other. A database whose replication is waived has no group.
pub(in crate::postgres) async fn quorums(pool: &Pool) -> Vec<Quorum> {
    if pool.settings().replication == Replication::Waived {
        return Vec::new();
    }
    let witness = pool.settings().witness.as_deref();
    let (postgres, etcd, watchers) = futures::join!(
        count(QuorumKind::Postgres, Some(async { servers(pool).await.map(Some).map_err(|error| error.to_string()) })),
        count(QuorumKind::Etcd, witness.map(Witness::etcd_members)),
        count(QuorumKind::Watchers, witness.map(Witness::watchers)),
    );
    [postgres, etcd, watchers].into_iter().flatten().collect()
}

/// Returns `None` if the database has no such group.
async fn count(kind: QuorumKind, members: Option<impl Future<Output = Result<Option<Members>, String>>>) -> Option<Quorum> {
    let late = |_| Err(format!("no response within {} s", COUNT_TIMEOUT.as_secs()));
    let members = timeout(COUNT_TIMEOUT, Box::pin(members?)).await.unwrap_or_else(late).transpose()?;
    Some(Quorum { kind, members })
}

async fn servers(pool: &Pool) -> CatalogResult<Members> {
    let unknown = |reason: &str| CatalogError::Unavailable(reason.to_owned());
    let primary = pool.monitor().verified_primary().ok_or_else(|| unknown("there is no verified primary"))?;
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
    Ok(Members { expected: 3, needed: 2, working, missing: Vec::new() })
}
