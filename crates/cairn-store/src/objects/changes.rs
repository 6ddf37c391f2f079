//! The store's part of notifications and replication: access to the change queues and to whole versions (ADR 43).

use cairn_catalog::{
    Generations, ListAfter, ListChanges, ListSetAside, Pages, QueuePage, ScanVersions, SetAsideChange, UpdateQueue,
};
use cairn_types::records::{QueueRecord, VersionRow};
use cairn_types::{BucketId, ObjectKey};

use crate::api::{Page, StoreResult};
use crate::store::Store;

/// The number of versions that one query of [`Store::fold_keys`] reads.
const VERSIONS_AT_ONCE: u32 = 500;

impl Store {
    /// See [`cairn_catalog::Catalog::queues`].
    pub async fn queues(&self, after: Option<u64>, limit: u32) -> StoreResult<Page<(u64, QueueRecord)>> {
        self.core.query(|catalog| catalog.queues(ListAfter { after, limit })).await
    }

    /// Reads all queues, and returns those that are wanted.
    pub async fn queues_where(&self, is_wanted: impl Fn(&QueueRecord) -> bool) -> StoreResult<Vec<(u64, QueueRecord)>> {
        let mut found = Vec::new();
        let mut pages = Pages::new(|(id, _): &(u64, QueueRecord)| *id, |after| self.queues(after, 500));
        while let Some(queues) = pages.next_page().await? {
            found.extend(queues.into_iter().filter(|(_, queue)| is_wanted(queue)));
        }
        Ok(found)
    }

    /// See [`cairn_catalog::Catalog::waiting_queues`].
    pub async fn waiting_queues(&self, after: u64) -> StoreResult<Page<u64>> {
        self.core.query(|catalog| catalog.waiting_queues(after)).await
    }

    /// See [`cairn_catalog::Catalog::changes`].
    pub async fn changes(&self, queue: u64, after: u64, limit: u32) -> StoreResult<QueuePage> {
        self.core.query(|catalog| catalog.changes(ListChanges { queue, after, limit })).await
    }

    /// See [`cairn_catalog::Catalog::set_aside`].
    pub async fn set_aside(&self, request: ListSetAside) -> StoreResult<Page<SetAsideChange>> {
        self.core.query(|catalog| catalog.set_aside(request.clone())).await
    }

    /// See [`cairn_catalog::Catalog::update_queue`].
    pub async fn update_queue(&self, request: UpdateQueue) -> StoreResult<()> {
        self.core.change(|catalog| catalog.update_queue(request.clone())).await
    }

    /// See [`cairn_catalog::Catalog::generations`].
    pub async fn catalog_generations(&self) -> StoreResult<Generations> {
        self.core.query(|catalog| catalog.generations()).await
    }

    /// Returns a sequence number that no committed change exceeds. Every change that starts later gets a higher one.
    pub async fn last_sequence(&self) -> StoreResult<u64> {
        Ok(self.core.query(|catalog| catalog.assigned_numbers()).await?.sequence)
    }

    /// See [`cairn_catalog::Catalog::scan_versions`].
    pub async fn scan_versions(&self, request: ScanVersions) -> StoreResult<Page<(ObjectKey, VersionRow)>> {
        self.core.query(|catalog| catalog.scan_versions(request.clone())).await
    }

    /// Folds all versions and delete markers of each of the next keys, newest first. A truncated page is never empty.
    pub async fn fold_keys<T: Default>(
        &self,
        bucket: BucketId,
        prefix: &str,
        after: Option<ObjectKey>,
        fold: impl Fn(&mut T, &ObjectKey, VersionRow),
    ) -> StoreResult<Page<(ObjectKey, T)>> {
        let mut request =
            ScanVersions { bucket, prefix: prefix.to_owned(), after: after.map(|key| (key, 0)), limit: VERSIONS_AT_ONCE };
        let mut entries: Vec<(ObjectKey, T)> = Vec::new();
        loop {
            let page = self.scan_versions(request.clone()).await?;
            request.after = page.entries.last().map(|(key, row)| (key.clone(), row.position()));
            for (key, row) in page.entries {
                if entries.last().is_none_or(|(last, _)| *last != key) {
                    entries.push((key, T::default()));
                }
                if let Some((key, state)) = entries.last_mut() {
                    fold(state, key, row);
                }
            }
            if !page.is_truncated {
                return Ok(Page { entries, is_truncated: false });
            }
            if entries.len() > 1 {
                // The last key may have more versions on the next page, so leave that key to the next call.
                entries.pop();
                return Ok(Page { entries, is_truncated: true });
            }
        }
    }
}
