//! Raises the store format once every gateway has been upgraded (rules U1 and U2, ADR 24).
//!
//! Each catalog database has a format and a fence of its own. A gateway reads a database's rows only through that database, so
//! the databases of a sharded store are raised independently.

use std::sync::Arc;

use cairn_catalog::{FormatStatus, ListAfter};
use cairn_types::StoreFormat;
use futures::future::try_join_all;

use crate::api::{StoreError, StoreResult};
use crate::store::Store;

impl Store {
    /// The format of this catalog database, and whether older gateways use it.
    pub async fn format_status(&self) -> StoreResult<FormatStatus> {
        self.core.query(|catalog| catalog.format_status()).await
    }

    /// Locks out gateways that do not support `format`, waits until their leases have expired, and then raises the format of this
    /// catalog database. This cannot be undone. It is safe to repeat after an error or a crash.
    pub async fn raise_format(&self, format: StoreFormat) -> StoreResult<()> {
        let mut retries = self.core.retry_budget();
        loop {
            match self.core.change(|catalog| catalog.raise_format(format)).await {
                Err(StoreError::OutcomeUnknown(_)) if retries.pause().await => {}
                result => return result,
            }
        }
    }

    /// Gives a new store the current format. A store is new until its first tenant exists, which can never be deleted.
    pub async fn finalize_if_new(&self) -> StoreResult<()> {
        let tenants = self.core.query(|catalog| catalog.list_tenants(ListAfter { after: None, limit: 1 })).await?;
        if tenants.entries.is_empty() { self.raise_format(StoreFormat::CURRENT).await } else { Ok(()) }
    }

    /// Raises other catalog databases to the format of this one, such as the target of a migration.
    pub async fn propagate_format(&self, to: &[Arc<Self>]) -> StoreResult<()> {
        if to.is_empty() {
            return Ok(());
        }
        let format = self.format_status().await?.format;
        try_join_all(to.iter().map(|store| store.raise_format(format))).await.map(drop)
    }
}
