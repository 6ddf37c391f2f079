//! The list of a gateway's catalog databases (ADR 16). The router, imports, metering and the admin server share it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cairn_catalog::state::tables;
use cairn_catalog::{CatalogError, ListRows};
use cairn_types::BucketId;
use cairn_types::codec::Record as _;
use cairn_types::records::BucketRecord;

use crate::api::{StoreError, StoreResult};
use crate::store::Store;

/// The page size for bucket records.
const ROWS_PAGE: u32 = 1000;

/// The store of each catalog database, in the order of their numbers. Clones share the list.
#[derive(Clone)]
pub struct Databases(Arc<[Arc<Store>]>);

impl Databases {
    /// Makes the additional databases use the settings and the encryption keys of the first.
    pub fn new(first: &Arc<Store>, additional: impl IntoIterator<Item = Arc<Store>>) -> Self {
        let additional = additional.into_iter().inspect(|store| {
            store.core.classes.use_settings_of(&first.core.catalog);
            *store.core.key_store.lock() = Arc::downgrade(first);
        });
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

/// All bucket records in a catalog, with or without a name.
pub(crate) async fn buckets_of(store: &Store) -> StoreResult<BTreeMap<BucketId, BucketRecord>> {
    let corrupt = |error: CatalogError| StoreError::Corrupt(error.to_string());
    let mut found = BTreeMap::new();
    let mut after = None;
    loop {
        let request = ListRows { table: tables::BUCKETS, after: after.clone(), limit: ROWS_PAGE };
        let page = store.core.query(|catalog| catalog.rows(request.clone())).await?;
        for (key, value) in &page.rows {
            let id = BucketId(tables::read_number(key).map_err(corrupt)?);
            found.insert(id, BucketRecord::decode(value).map_err(|error| StoreError::Corrupt(error.to_string()))?);
        }
        after = page.rows.last().map(|(key, _)| key.clone());
        if !page.is_truncated {
            return Ok(found);
        }
    }
}
