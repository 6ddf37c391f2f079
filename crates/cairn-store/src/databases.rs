//! The list of a gateway's catalog databases (ADR 16). The router, imports, metering and the admin server share it.

use std::sync::Arc;
use std::time::Duration;

use crate::api::{StoreError, StoreResult};
use crate::sharding::names::Names;
use crate::store::Store;

/// The store of each catalog database, in the order of their numbers. Clones share the list.
#[derive(Clone)]
pub struct Databases {
    stores: Arc<[Arc<Store>]>,
    names: Arc<[Names]>,
}

impl Databases {
    /// Makes the additional databases use the settings and the encryption keys of the first.
    pub fn new(first: &Arc<Store>, additional: impl IntoIterator<Item = Arc<Store>>) -> Self {
        let mut stores = vec![Arc::clone(first)];
        for store in additional {
            store.core.classes.use_settings_of(&first.core.catalog);
            *store.core.first_store.lock() = Arc::downgrade(first);
            stores.push(store);
        }
        let stores: Arc<[Arc<Store>]> = stores.into();
        Self { names: stores.iter().map(|_| Names::default()).collect(), stores }
    }

    /// Database 0, which also holds tenants, accounts, keys, store settings and the names of all buckets.
    #[must_use]
    pub fn first(&self) -> &Arc<Store> {
        &self.stores[0]
    }

    /// All but the first.
    #[must_use]
    pub fn additional(&self) -> &[Arc<Store>] {
        &self.stores[1..]
    }

    /// All databases, indexed by their numbers.
    #[must_use]
    pub fn all(&self) -> &[Arc<Store>] {
        &self.stores
    }

    /// The database with this number. It fails for one that was added after this gateway started.
    pub fn get(&self, number: usize) -> StoreResult<&Arc<Store>> {
        self.stores
            .get(number)
            .ok_or_else(|| StoreError::Unavailable(format!("this gateway was started without catalog database {number}")))
    }

    /// The numbers of the additional databases that cannot be read now. Does no I/O.
    #[must_use]
    pub fn unavailable(&self) -> Vec<usize> {
        (1..self.stores.len()).filter(|number| self.stores[*number].outage().is_some()).collect()
    }

    /// Fails if an additional database cannot be read now. Does no I/O.
    pub fn check_available(&self) -> StoreResult<()> {
        match self.additional().iter().find_map(|store| store.outage()) {
            Some(outage) => Err(StoreError::Unavailable(outage)),
            None => Ok(()),
        }
    }

    /// Copies the first database's settings to the additional ones now, instead of in a few seconds (B19). Errors are ignored
    /// here. If a copy fails, that database's job `job-control` reports the error and tries again.
    pub async fn follow(&self) {
        futures::future::join_all(self.additional().iter().map(|store| store.jobs().follow())).await;
    }

    /// What this gateway knows about the bucket names of a database that it has.
    pub(crate) fn names(&self, number: usize) -> &Names {
        &self.names[number]
    }

    /// Stops all stores. The first one stops last, because the others depend on it.
    pub async fn stop(&self, at_most: Duration) {
        futures::future::join_all(self.additional().iter().map(|store| store.stop(at_most))).await;
        self.first().stop(at_most).await;
    }
}
