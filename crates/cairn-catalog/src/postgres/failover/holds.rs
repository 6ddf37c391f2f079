//! Receipts and holds (P12), which check an election's winner afterwards.
//!
//! Only a store that the promotion gate does not protect uses them: one without a record of approvals, or one in which a gateway
//! that ignores the record has a session.

mod receipts;
pub(super) mod rules;

use tokio::time::timeout;
use tokio_postgres::{Client, Error, Row};

pub(in crate::postgres) use self::receipts::CommitKind;
pub(super) use self::receipts::Receipts;
use self::rules::{Hold, Receipt};
use super::decisions::{Comparison, History};
use super::election::{connect, timed_out};
use super::primary_monitor::PrimaryMonitor;
use crate::postgres::failure::Failure;
use crate::postgres::settings::PostgresSettings;

/// S3 clients may see this text.
pub(super) const HELD: &str = "the PostgreSQL primary lacks acknowledged changes that another server has, so an administrator \
    must choose between them (P12)";

const ADD_HOLD: &str = "INSERT INTO holds (server, until_ms) VALUES ($1, $2) ON CONFLICT DO NOTHING";
/// Removes a void hold. The changes that it protected are lost, so the statement also makes the catalog await a review (P5).
const REMOVE_HOLD: &str = "WITH void AS (DELETE FROM holds WHERE server = $1 AND until_ms = $2 AND NOT is_accepted RETURNING 1) \
    SELECT has_forgotten($3) FROM void";
/// The queries of [`add_to`]. The receipts must be read first, so that the lanes show their commits.
pub(super) const QUERIES: [&str; 3] = [
    "SELECT DISTINCT u.*, format FROM receipts, unnest(lanes, numbers, times_ms) u",
    "SELECT catalog_ms, format, ARRAY (SELECT id FROM lanes ORDER BY id), ARRAY (SELECT committed FROM lanes ORDER BY id) \
     FROM clock, fence",
    "SELECT server, until_ms, is_accepted FROM holds ORDER BY 1, 2",
];

/// Whether P12 applies to the primary to which `client` leads. P12 also applies while the primary has a hold from before the
/// gate was turned on, because only P12 can end that hold.
pub(super) async fn apply_to(monitor: &PrimaryMonitor, client: &Client) -> Result<bool, Error> {
    if monitor.gate.lock().record.is_none() {
        return Ok(true);
    }
    Ok(client.query_typed_one("SELECT has_ungated_sessions() OR is_held()", &[]).await?.get(0))
}

/// Adds the results of [`QUERIES`] to a server's history.
pub(super) fn add_to(history: &mut History, results: &[Vec<Row>]) {
    let [receipts, lanes, holds] = results else { return };
    let receipt = |row: &Row| Receipt { lane: row.get(0), number: row.get(1), time_ms: row.get(2), format: row.get(3) };
    history.receipts = receipts.iter().map(receipt).collect();
    history.holds = holds.iter().map(|row| Hold { server: row.get(0), until_ms: row.get(1), is_accepted: row.get(2) }).collect();
    if let Some(row) = lanes.first() {
        history.time_ms = row.get(0);
        history.format = row.get(1);
        history.lanes = std::iter::zip(row.get::<_, Vec<i64>>(2), row.get::<_, Vec<i64>>(3)).collect();
    }
}

/// Adds holds before it removes any, so that no gateway takes a lease in between.
pub(super) async fn store(settings: &PostgresSettings, client: &Client, comparison: &Comparison) -> Result<(), Error> {
    for hold in &comparison.holds {
        client.execute(ADD_HOLD, &[&hold.server, &hold.until_ms]).await?;
    }
    for hold in &comparison.void_holds {
        let lock = crate::postgres::locks::new_session(settings);
        if client.execute(REMOVE_HOLD, &[&hold.server, &hold.until_ms, &lock]).await? > 0 {
            tracing::error!(server = hold.server, "a PostgreSQL server was rewound or rebuilt, and lost acknowledged changes");
        }
    }
    Ok(())
}

/// Ends a hold, and gives up the changes that the primary lacks. Returns whether this gateway knew of a hold.
pub(in crate::postgres) async fn accept_loss(monitor: &PrimaryMonitor, settings: &PostgresSettings) -> Result<bool, Failure> {
    let Some(primary) = monitor.comparisons.lock().held().cloned() else { return Ok(false) };
    let accept = async {
        let connection = connect(settings, &primary).await?;
        connection.client().batch_execute("SELECT accept_loss()").await?;
        tracing::warn!("an administrator has accepted the loss of acknowledged changes");
        monitor.comparisons.lock().record(&primary, &Comparison::default());
        Ok(true)
    };
    timeout(settings.attempt_max(), accept).await.map_err(timed_out)?
}
