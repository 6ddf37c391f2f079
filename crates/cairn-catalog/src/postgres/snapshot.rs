//! One snapshot of the whole catalog, which a backup reads page by page (S5).

use std::sync::Arc;

use bytes::Bytes;
use tokio::time::Instant;

use super::failure::Failure;
use super::pool::{Access, Pool, PooledConnection};
use super::rows::{BEGIN_SNAPSHOT, rows_from};
use crate::state::Table;
use crate::{CatalogError, CatalogResult};

/// An open transaction on the primary. It holds vacuum back until it is dropped, or has been idle for 15 minutes.
pub struct PostgresSnapshot {
    pool: Arc<Pool>,
    connection: PooledConnection,
}

impl PostgresSnapshot {
    pub(super) async fn take(pool: &Arc<Pool>) -> CatalogResult<Self> {
        let connection = pool.take(Access::ReadPrimary, Instant::now() + pool.settings().wait_max).await?;
        let snapshot = Self { pool: Arc::clone(pool), connection };
        // PostgreSQL takes the snapshot at the first query.
        let begin = format!("{BEGIN_SNAPSHOT}; SET LOCAL idle_in_transaction_session_timeout = '15min'; SELECT 1");
        snapshot.call(async { Ok(snapshot.connection.client().batch_execute(&begin).await?) }).await?;
        Ok(snapshot)
    }

    /// The first rows of a table whose keys are at least `from`. A failover ends the snapshot.
    pub async fn rows(&self, table: Table, from: Vec<u8>, limit: u32) -> CatalogResult<Vec<(Bytes, Bytes)>> {
        self.call(rows_from(&self.connection, table, from, limit.into())).await
    }

    async fn call<T>(&self, request: impl Future<Output = Result<T, Failure>>) -> CatalogResult<T> {
        let response = self.pool.under_lease(&self.connection, request).await;
        response.map_err(|reason| CatalogError::Unavailable(reason.to_owned()))?.map_err(Failure::into_error)
    }
}
