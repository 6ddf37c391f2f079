//! The commits that `cairn doctor --hardware` times. They write WAL but no row, so they need no schema and leave nothing behind.

use super::connection::RawConnection;
use super::failure::describe;
use super::inspect::inspect;
use super::schema::open_primary;
use super::settings::PostgresSettings;
use crate::{CatalogError, CatalogResult};

/// A connection to the primary.
pub struct TestCommits {
    connection: RawConnection,
    /// Whether the primary has `fsync` on.
    pub is_synced: bool,
    /// Whether a commit waits for a standby.
    pub is_replicated: bool,
}

impl TestCommits {
    /// Fails if the primary is held or lacks its standbys, because a waiting commit would outlive the connection.
    pub async fn open(settings: &PostgresSettings) -> CatalogResult<Self> {
        let inspected = inspect(settings).await?;
        let is_replicated = !inspected.standby_names.is_empty();
        if is_replicated && inspected.synchronous_standbys == 0 {
            return Err(CatalogError::Unavailable("no synchronous standby is connected".to_owned()));
        }
        let connection = open_primary(settings).await?;
        let query = "SELECT current_setting('fsync')::bool, set_config('synchronous_commit', 'on', false)";
        let row = connection.client().query_typed_one(query, &[]).await;
        let is_synced = row.map_err(|error| CatalogError::Unavailable(describe(&error)))?.get(0);
        Ok(Self { connection, is_synced, is_replicated })
    }

    /// Sends an empty query.
    pub async fn round_trip(&self) -> CatalogResult<()> {
        self.execute("").await
    }

    /// Commits 4 KiB. A transactional message gets a transaction ID, so its commit waits for the flush and the standby.
    pub async fn commit(&self) -> CatalogResult<()> {
        self.execute("SELECT pg_logical_emit_message(true, 'cairn', repeat('.', 4096))").await
    }

    async fn execute(&self, query: &str) -> CatalogResult<()> {
        self.connection.client().batch_execute(query).await.map_err(|error| CatalogError::Unavailable(describe(&error)))
    }
}
