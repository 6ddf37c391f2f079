//! Stores the record of a zone's cluster in the catalog, beside the locators of its chunks, so that a restore cannot separate the
//! two.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use cairn_catalog::{Catalog, CatalogResult, SaveNote};
use cairn_types::{Incarnation, ZoneIndex};
use cairn_zone::seaweedfs::record::ClusterRecordStore;
use futures::future::BoxFuture;

/// A [`ClusterRecordStore`] that is stored as a catalog note.
pub struct ClusterRecord {
    catalog: Arc<dyn Catalog>,
    name: String,
    failed: AtomicBool,
}

impl ClusterRecord {
    /// The record of one incarnation of a zone.
    pub fn new(catalog: Arc<dyn Catalog>, zone: ZoneIndex, incarnation: Incarnation) -> Self {
        Self { catalog, name: format!("cluster {} {}", zone.0, incarnation.0), failed: AtomicBool::new(false) }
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
    fn load(&self) -> BoxFuture<'_, Result<Option<(u64, Bytes)>, String>> {
        Box::pin(async move {
            let found = self.track(self.catalog.note(self.name.clone())).await?;
            Ok(found.map(|note| (note.revision, note.text)))
        })
    }

    fn save(&self, revision: u64, record: Bytes) -> BoxFuture<'_, Result<bool, String>> {
        Box::pin(async move {
            let note = SaveNote { name: self.name.clone(), revision, text: record };
            self.track(self.catalog.save_note(note)).await
        })
    }
}
