//! Reads many tenants, buckets, settings or queues at once, bypassing the cache (ADR 97). A result omits what does not exist.

use std::collections::{BTreeMap, BTreeSet};

use cairn_catalog::state::{Query, QueryResult};
use cairn_catalog::{FoundBucket, FoundTenant, ListAfter, ListChanges, Pages, QueuePage, StoreSettingName, UsedBucket};
use cairn_types::records::{OfStore, Registered, UsageRecord};
use cairn_types::{BucketId, BucketName, TenantId};

use crate::api::{Page, StoreResult};
use crate::store::Store;

/// The most lookups in one query.
const BATCH_MAX: usize = 1000;
/// The page size of a scan of small rows.
pub(crate) const SCAN_PAGE: u32 = 5000;

impl Store {
    async fn look_up<Id: Ord + Copy, T>(
        &self,
        ids: &[Id],
        query: impl Fn(Id) -> Query,
        value: fn(QueryResult) -> Option<T>,
    ) -> StoreResult<BTreeMap<Id, T>> {
        let distinct: Vec<Id> = ids.iter().copied().collect::<BTreeSet<_>>().into_iter().collect();
        let mut found = BTreeMap::new();
        for batch in distinct.chunks(BATCH_MAX) {
            let queries: Vec<_> = batch.iter().copied().map(&query).collect();
            let results = self.core.query(|catalog| catalog.batch(queries.clone())).await?;
            for (id, result) in batch.iter().zip(results) {
                if let Some(entry) = result.and_then(value) {
                    found.insert(*id, entry);
                }
            }
        }
        Ok(found)
    }

    pub(crate) async fn tenants_by_id(&self, ids: &[TenantId]) -> StoreResult<BTreeMap<TenantId, FoundTenant>> {
        self.look_up(ids, Query::Tenant, |result| if let QueryResult::Tenant(found) = result { found } else { None }).await
    }

    /// Reads one setting for each of these tenants. `name` maps a tenant to the name of its setting.
    pub(crate) async fn tenant_settings<T: Registered<OfStore>>(
        &self,
        ids: &[TenantId],
        name: fn(TenantId) -> String,
    ) -> StoreResult<BTreeMap<TenantId, T>> {
        let query = |id| Query::StoreSetting(StoreSettingName { kind: T::KIND.number, name: name(id) });
        let value = |result| if let QueryResult::StoreSetting(found) = result { found } else { None };
        self.look_up(ids, query, value).await?.into_iter().map(|(id, bytes)| Ok((id, T::decode(&bytes)?))).collect()
    }

    /// The store setting with each of these names, or `None`.
    pub(crate) async fn named_settings<T: Registered<OfStore>>(&self, names: &[String]) -> StoreResult<Vec<Option<T>>> {
        let indexes: Vec<_> = (0..names.len()).collect();
        let query = |index: usize| Query::StoreSetting(StoreSettingName { kind: T::KIND.number, name: names[index].clone() });
        let value = |result| if let QueryResult::StoreSetting(found) = result { found } else { None };
        let found = self.look_up(&indexes, query, value).await?;
        indexes.iter().map(|index| Ok(found.get(index).map(T::decode).transpose()?)).collect()
    }

    pub(crate) async fn bucket_ids(&self, tenants: &[TenantId]) -> StoreResult<BTreeMap<TenantId, Vec<BucketId>>> {
        let value = |result| if let QueryResult::BucketIds(found) = result { Some(found) } else { None };
        self.look_up(tenants, Query::BucketIds, value).await
    }

    /// The ID of each of these buckets, or `None`.
    pub async fn bucket_ids_by_name(&self, names: &[(TenantId, BucketName)]) -> StoreResult<Vec<Option<BucketId>>> {
        let indexes: Vec<_> = (0..names.len()).collect();
        let value = |result| if let QueryResult::BucketByName(Some(found)) = result { Some(found.id) } else { None };
        let found = self.look_up(&indexes, |index| Query::BucketByName(names[index].clone()), value).await?;
        Ok(indexes.iter().map(|index| found.get(index).copied()).collect())
    }

    /// This database's records of these buckets, also of those in the trash.
    pub async fn buckets_by_id(&self, ids: &[BucketId]) -> StoreResult<BTreeMap<BucketId, FoundBucket>> {
        self.look_up(ids, Query::Bucket, |result| if let QueryResult::Bucket(found) = result { found } else { None }).await
    }

    /// The usage of these buckets of this database.
    pub async fn usages(&self, ids: &[BucketId]) -> StoreResult<BTreeMap<BucketId, UsageRecord>> {
        self.look_up(ids, Query::Usage, |result| if let QueryResult::Usage(found) = result { Some(found) } else { None }).await
    }

    /// The first `limit` changes of each queue.
    pub async fn queue_heads(&self, ids: &[u64], limit: u32) -> StoreResult<BTreeMap<u64, QueuePage>> {
        let query = |queue| Query::Changes(ListChanges { queue, after: 0, limit });
        self.look_up(ids, query, |result| if let QueryResult::Changes(found) = result { Some(found) } else { None }).await
    }

    /// See [`cairn_catalog::Catalog::scan_buckets`].
    pub async fn scan_buckets(&self, after: Option<BucketId>, limit: u32) -> StoreResult<Page<UsedBucket>> {
        self.core.query(|catalog| catalog.scan_buckets(ListAfter { after, limit })).await
    }

    /// Returns all pages of [`Self::scan_buckets`]. The first database also has the names of the other databases' buckets.
    pub async fn all_usage(&self) -> StoreResult<Vec<UsedBucket>> {
        Pages::new(|bucket: &UsedBucket| bucket.id, |after| self.scan_buckets(after, SCAN_PAGE)).all().await
    }
}
