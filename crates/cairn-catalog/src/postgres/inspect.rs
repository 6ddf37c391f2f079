//! Looks at the catalog's database without serving from it: for whoever wants to know before it matters.

use std::time::Duration;

use tokio::time::Instant;

use super::failure::{Failure, describe};
use super::schema;
use super::settings::PostgresSettings;
use crate::{CatalogError, CatalogResult};

/// What the server says that would be used.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Inspected {
    /// Its version, as it writes it.
    pub version: String,
    /// Which of the hosts it is: its address, where it has one.
    pub address: Option<String>,
    /// What `synchronous_standby_names` says.
    pub standby_names: String,
    /// Standbys that commits may wait for, and that are connected.
    pub synchronous_standbys: i64,
    /// `max_locks_per_transaction`.
    pub locks_per_transaction: i64,
    /// How long a question takes there and back.
    pub round_trip: Duration,
}

/// Asks the first server that takes writes, keeps what it acknowledges, and is not known to be replaced. Changes nothing. Errors: what would keep a gateway from serving.
pub async fn inspect(settings: &PostgresSettings) -> CatalogResult<Inspected> {
    let line = schema::open(settings).await.map_err(|failure| match failure {
        Failure::Answer(error) => error,
        Failure::Again(reason) | Failure::Gone(reason) | Failure::Unknown(reason) => CatalogError::Unavailable(reason),
    })?;
    let failed = |error: tokio_postgres::Error| CatalogError::Unavailable(describe(&error));
    let text = "SELECT current_setting('server_version'), host(inet_server_addr()), current_setting('synchronous_standby_names'), \
        (SELECT count(*) FROM pg_stat_replication WHERE sync_state IN ('sync', 'quorum')), \
        current_setting('max_locks_per_transaction')::bigint";
    let row = line.client().query_one(text, &[]).await.map_err(failed)?;
    let asked = Instant::now();
    line.client().batch_execute("").await.map_err(failed)?;
    Ok(Inspected {
        version: row.get(0),
        address: row.get(1),
        standby_names: row.get(2),
        synchronous_standbys: row.get(3),
        locks_per_transaction: row.get(4),
        round_trip: asked.elapsed(),
    })
}
