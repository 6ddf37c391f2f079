//! Stores the record of a zone's cluster in the catalog, beside the locators of its chunks, so that a restore cannot separate the
//! two.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use cairn_catalog::notes::{CLUSTER, Entries, NoteAccess};
use cairn_catalog::{Catalog, CatalogResult};
use cairn_types::{Incarnation, ZoneIndex};
use cairn_zone::seaweedfs::record::{ClusterRecordStore, EntryChange, StoredPage};
use futures::future::BoxFuture;

/// Entries per page, about 1 MB.
const PAGE: u32 = 2_000;

/// A [`ClusterRecordStore`] that is stored as a catalog note and its entries.
pub struct ClusterRecord {
    catalog: Arc<Catalog>,
    subject: String,
    failed: AtomicBool,
}

impl ClusterRecord {
    /// The record of one incarnation of a zone.
    pub fn new(catalog: Arc<Catalog>, zone: ZoneIndex, incarnation: Incarnation) -> Self {
        Self { catalog, subject: format!("{} {}", zone.0, incarnation.0), failed: AtomicBool::new(false) }
    }

    /// Whether the latest catalog call failed. If so, a failed probe says nothing about the cluster.
    pub fn has_failed(&self) -> bool {
        self.failed.load(Ordering::Relaxed)
    }

    /// A call counts as failed while it is in progress, because the caller may time out and drop it.
    async fn track<T>(&self, call: impl Future<Output = CatalogResult<T>>) -> Result<T, String> {
        self.failed.store(true, Ordering::Relaxed);
        let result = call.await.map_err(|error| error.to_string())?;
        self.failed.store(false, Ordering::Relaxed);
        Ok(result)
    }
}

impl ClusterRecordStore for ClusterRecord {
    fn load(&self, from: Bytes) -> BoxFuture<'_, Result<StoredPage, String>> {
        Box::pin(async move {
            let request = CLUSTER.of(&self.subject).entries((&*self.catalog).into(), &[], &from, PAGE);
            let Entries { revision, value, page, .. } = self.track(request).await?;
            let head = value.map(|head| (revision, head));
            Ok(StoredPage { head, entries: page.entries, is_truncated: page.is_truncated })
        })
    }

    fn save(&self, revision: u64, head: Bytes, changes: Vec<EntryChange>) -> BoxFuture<'_, Result<bool, String>> {
        Box::pin(async move {
            let note = CLUSTER.of(&self.subject);
            let access = NoteAccess::from(&*self.catalog);
            if changes.is_empty() {
                return self.track(note.save(access, revision, &head)).await;
            }
            self.track(note.save_entries(access, revision, &head, None, changes)).await
        })
    }
}
