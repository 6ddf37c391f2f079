//! The holds that release 0.7.0 and earlier put on a primary that lacks acknowledged changes (P12). This release creates none.

use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, Error};

/// S3 clients may see this text.
pub(super) const HELD: &str = "the PostgreSQL primary lacks acknowledged changes that another server has, so an administrator \
    must choose between them (P12)";

/// The addresses of the servers that have the changes which this server lacks. It is empty unless this server is held.
pub(in crate::postgres) async fn holders(client: &Client) -> Result<Vec<String>, Error> {
    match client.query_typed("SELECT DISTINCT server FROM holds WHERE NOT is_accepted ORDER BY 1", &[]).await {
        // The database is new, or has the schema of release 0.5.0.
        Err(error) if error.code() == Some(&SqlState::UNDEFINED_TABLE) => Ok(Vec::new()),
        rows => Ok(rows?.iter().map(|row| row.get(0)).collect()),
    }
}

/// Tells an administrator of a hold. The usual advice for a missing standby would destroy the changes that the primary lacks.
pub(in crate::postgres) fn advice(holders: &[String]) -> String {
    format!(
        "the primary is held, because it lacks acknowledged changes that are on {}. Rebuild no server, and follow \
         docs/operations/failover.md#the-primary-is-held",
        holders.join(" and ")
    )
}
