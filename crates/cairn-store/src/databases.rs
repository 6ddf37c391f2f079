//! The list of a gateway's catalog databases (ADR 16). The router, imports, metering and the admin server share it.

use std::sync::Arc;
use std::time::Duration;

use crate::api::{StoreError, StoreResult};
use crate::store::Store;

/// The store of each catalog database, in the order of their numbers. Clones share the list.
#[derive(Clone)]
pub struct Databases(Arc<[Arc<Store>]>);

impl Databases {
    /// Makes the additional databases use the settings of the first.
    pub fn new(first: &Arc<Store>, additional: impl IntoIterator<Item = Arc<Store>>) -> Self {
        let additional = additional.into_iter().inspect(|store| store.core.classes.use_settings_of(&first.core.catalog));
        Self(std::iter::once(Arc::clone(first)).chain(additional).collect())
    }

    /// Database 0, which also holds tenants, accounts, keys, store settings and the names of all buckets.
    #[must_use]
    pub fn first(&self) -> &Arc<Store> {
        &self.0[0]
    }

    /// All but the first.
    #[must_use]
    pub fn additional(&self) -> &[Arc<Store>] {
        &self.0[1..]
    }

    /// All databases, indexed by their numbers.
    #[must_use]
    pub fn all(&self) -> &[Arc<Store>] {
        &self.0
    }

    /// The database with this number. It fails for one that was added after this gateway started.
    pub fn get(&self, number: usize) -> StoreResult<&Arc<Store>> {
        self.0
            .get(number)
            .ok_or_else(|| StoreError::Unavailable(format!("this gateway was started without catalog database {number}")))
    }

    /// Stops all stores. The first one stops last, because the others depend on it.
    pub async fn stop(&self, at_most: Duration) {
        futures::future::join_all(self.additional().iter().map(|store| store.stop(at_most))).await;
        self.first().stop(at_most).await;
    }
}
