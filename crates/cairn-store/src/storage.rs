//! The rows and chunks of one catalog database, for the backups, migrations and audits of `cairn-maintenance`.
//!
//! No limit, rule for tenants or history applies here, so a handler must not use it (ADR 84).

use std::sync::Arc;

use cairn_catalog::{Catalog, CatalogFuture, CatalogResult};
use cairn_disk::Random;
use cairn_replica::{Replicator, WriterSession};

use crate::api::{StoreError, StoreResult};
use crate::config::StoreConfig;
use crate::core::Core;
pub use crate::core::RetryBudget;
use crate::encryption::{DataKey, KeyService as _, ObjectEncryptionRecord};
pub use crate::error::store_error;

/// What a store is built on. It does not keep the store alive, so one of the store's jobs may own a clone.
#[derive(Clone)]
pub struct Storage(pub(crate) Arc<Core>);

impl Storage {
    /// The catalog, without retries or a deadline.
    #[must_use]
    pub fn catalog(&self) -> &Catalog {
        &*self.0.catalog
    }

    /// The replica layer.
    #[must_use]
    pub fn replicator(&self) -> &Arc<Replicator> {
        &self.0.replicator
    }

    /// The source of IDs and nonces.
    #[must_use]
    pub fn random(&self) -> &dyn Random {
        &*self.0.random
    }

    /// The store's configuration.
    #[must_use]
    pub fn config(&self) -> &StoreConfig {
        &self.0.config
    }

    /// Unwraps the data key of an SSE-S3 or SSE-KMS version. Errors: [`StoreError::Key`].
    pub async fn data_key(&self, record: &ObjectEncryptionRecord) -> StoreResult<DataKey> {
        let store = self.0.first_store.lock().upgrade();
        store.ok_or_else(|| StoreError::Unavailable("the store has stopped".to_owned()))?.unwrap_key(record).await
    }

    /// Starts the deadline of one request.
    #[must_use]
    pub fn retry_budget(&self) -> RetryBudget {
        self.0.retry_budget()
    }

    /// Waits for an open session. Hold it until the commit returns, because an unreferenced session may be closed.
    pub async fn session(&self) -> StoreResult<Arc<WriterSession>> {
        self.0.session(&mut self.retry_budget()).await
    }

    /// Runs a query with retries.
    pub async fn query<'a, T>(&'a self, call: impl FnMut(&'a Catalog) -> CatalogFuture<'a, T>) -> StoreResult<T> {
        self.0.query(call).await
    }

    /// Runs a command with retries.
    pub async fn change<'a, T>(&'a self, call: impl FnMut(&'a Catalog) -> CatalogFuture<'a, T>) -> StoreResult<T> {
        self.0.change(call).await
    }

    /// Runs a query or a command with retries, and returns the catalog's error unconverted.
    pub async fn with_retries<'a, T>(&'a self, call: impl FnMut(&'a Catalog) -> CatalogFuture<'a, T>) -> CatalogResult<T> {
        self.0.with_retries(call).await
    }
}
