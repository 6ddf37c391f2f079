//! Deletes the copies that were removed before the switch, once the trash's retention has passed (I9).

use std::sync::Arc;
use std::time::Duration;

use cairn_store::Store;
use cairn_store::api::{
    Author, Bucket, DeleteTarget, GetObject, ListEntry, ListScope, ListVersions, ListedRow, ObjectStore as _, StoreError,
    VersionPosition, WriteCondition,
};
use cairn_types::records::{ImportPhase, ImportRecord};
use cairn_types::sentences::is_emptied;
use cairn_types::{BucketId, TenantId};
use tokio::time::Instant;

use super::Imports;
use super::removed::{retention_of, second_bucket};
use crate::RemoteResult;

const PAGE: u32 = 1000;
/// The pause after a scan is at least this multiple of the time that it worked.
const PAUSE_FACTOR: u32 = 20;

/// The state of the scans of one import's second bucket, which holds the removed copies. The state is not stored, so a gateway
/// that takes the job over starts from the beginning.
#[derive(Default)]
pub struct ExpiryScan {
    /// The end of the pause after the last scan.
    paused_until: Option<Instant>,
    after: Option<VersionPosition>,
    busy: Duration,
    has_checked_source: bool,
    /// Whether a later scan may find more to delete.
    has_pending: bool,
}

impl ExpiryScan {
    /// Scans one page, unless it is paused. Returns whether the scan has more pages.
    pub async fn step(&mut self, imports: &Imports, id: BucketId) -> RemoteResult<bool> {
        let began = Instant::now();
        if self.paused_until.is_some_and(|until| began < until) {
            return Ok(false);
        }
        let trash = &imports.store(0)?.config().trash;
        let outcome = self.scan_page(imports, id).await;
        self.busy += began.elapsed();
        let has_more_pages = outcome == Ok(true);
        if !has_more_pages {
            let pause = trash.check_interval.min(trash.keep_for).max(self.busy * PAUSE_FACTOR);
            *self = Self { paused_until: Some(Instant::now() + pause), ..Self::default() };
        }
        outcome
    }

    async fn scan_page(&mut self, imports: &Imports, id: BucketId) -> RemoteResult<bool> {
        let store = imports.store(id.database())?;
        let unfinished = imports.stored(id).await?.filter(|(bucket, record)| {
            bucket.tenant != TenantId::TRASH && matches!(record.phase, ImportPhase::Copying | ImportPhase::Switched)
        });
        // An import that has ended early has no `expiring_bucket` in its note, so its removed copies stay.
        let kept = match &unfinished {
            Some((bucket, record)) => second_bucket(&imports.remotes, bucket, record).await?.map(|kept| kept.id),
            None => imports.note(id).await?.expiring_bucket.map(BucketId),
        };
        let Some(kept) = kept else { return Ok(false) };
        if needs_review(imports, store).await? {
            return Ok(false);
        }
        self.has_pending |= unfinished.is_some();
        let exists = store.stored_bucket(kept).await?.is_some_and(|found| found.record.trashed.is_none());
        if exists {
            let expired = self.find_expired(store, kept).await?;
            if !expired.is_empty() {
                if !self.trusts_source(imports, unfinished).await? {
                    return Ok(false);
                }
                self.delete(imports, id, kept, expired).await?;
            }
            if self.after.is_some() {
                return Ok(true);
            }
        }
        if !self.has_pending {
            if exists {
                delete_if_empty(imports, kept).await?;
            }
            imports.change_note(id, |note| note.expiring_bucket = None).await?;
        }
        Ok(false)
    }

    /// Lists the next page, and returns its expired copies.
    async fn find_expired(&mut self, store: &Store, bucket: BucketId) -> RemoteResult<Vec<DeleteTarget>> {
        let now = store.storage().query(|catalog| catalog.time()).await?;
        let scope = ListScope { bucket, prefix: String::new(), delimiter: None, limit: PAGE };
        let page = store.list_versions(ListVersions { scope, after: self.after.take() }).await?;
        let mut expired = Vec::new();
        for entry in page.entries {
            let ListEntry::Item(listed) = entry else { continue };
            if page.is_truncated {
                self.after = Some(VersionPosition::Version(listed.key.clone(), listed.row.version_id()));
            }
            let ListedRow::Version(version) = listed.row else { continue };
            let age = now.since(version.created);
            if age < store.config().trash.keep_for {
                self.has_pending = true;
                continue;
            }
            let version_id = Some(version.id);
            let head = store.head_object(GetObject { bucket, key: listed.key.clone(), version_id, part_number: None }).await?;
            match retention_of(&listed.key, &head.metadata) {
                Some(retention) if age >= retention => {
                    let condition = WriteCondition::None;
                    expired.push(DeleteTarget { key: listed.key, version_id, condition, bypasses_governance: false });
                }
                Some(_) => self.has_pending = true,
                None => {}
            }
        }
        Ok(expired)
    }

    /// Whether the source is above suspicion, so that copies may expire (I7). Each scan checks the source again, because passes
    /// run only on request and the last one may be old. A complete import needs no source.
    async fn trusts_source(&mut self, imports: &Imports, unfinished: Option<(Arc<Bucket>, ImportRecord)>) -> RemoteResult<bool> {
        let Some((bucket, record)) = unfinished else { return Ok(true) };
        if is_emptied(&imports.store(bucket.id.database())?.import_progress(bucket.id).await?) {
            return Ok(false);
        }
        if !self.has_checked_source {
            Box::pin(imports.connect(bucket, record).await?.check_source()).await?;
            self.has_checked_source = true;
        }
        Ok(true)
    }

    async fn delete(&mut self, imports: &Imports, id: BucketId, kept: BucketId, expired: Vec<DeleteTarget>) -> RemoteResult<()> {
        let results = imports.objects.delete_objects(Author::IMPORT, kept, expired).await?;
        // The tenant may have locked a copy.
        self.has_pending |= results.iter().any(Result::is_err);
        let deleted = results.iter().flatten().count() as u64;
        imports.change_note(id, |note| note.removed_versions = note.removed_versions.saturating_sub(deleted)).await
    }
}

/// After a rollback, the catalog may have forgotten that the source is lost (P5).
async fn needs_review(imports: &Imports, store: &Store) -> RemoteResult<bool> {
    Ok(store.catalog_generations().await?.has_unreviewed_loss()
        || imports.store(0)?.catalog_generations().await?.has_unreviewed_loss())
}

async fn delete_if_empty(imports: &Imports, bucket: BucketId) -> RemoteResult<()> {
    match imports.objects.delete_bucket(Author::IMPORT, bucket).await {
        Ok(()) | Err(StoreError::BucketNotEmpty | StoreError::NoSuchBucket) => Ok(()),
        Err(error) => Err(error.into()),
    }
}
