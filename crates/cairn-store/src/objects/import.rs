//! The store's part of an import: it stores bodies, and commits them as versions with the source's ids and dates (ADR 40).

use cairn_catalog::{
    Deleted, FoundBucket, GetVersion, ImportKey, ImportedContent, ImportedKeys, ImportedVersion, KeyImport, ListAfter,
    ListImportedKeys, SaveImport, VersionAttributes,
};
use cairn_types::records::{ImportPhase, ImportProgress, ImportedKeyRecord};
use cairn_types::{BucketId, ObjectKey, VersionId, WallTime};

use super::write::{StoredBody, with_encryption};
use crate::api::{Author, Digests, ObjectBody, Page, StoreError, StoreResult};
use crate::encryption::BodyEncryption;
use crate::error::store_error;
use crate::history::Recording;
use crate::requests::{Deletion, DeletionOutcome};
use crate::store::Store;

/// A verified body that is stored and not committed. If it is dropped, garbage collection removes its chunks.
pub struct StagedBody {
    stored: StoredBody,
    digests: Digests,
    encryption: Option<BodyEncryption>,
}

impl Store {
    /// Stores and verifies a body for [`Store::import_body`].
    pub async fn stage_body(&self, body: &mut dyn ObjectBody) -> StoreResult<StagedBody> {
        let (stored, digests) = self.core.take_body(body).await?;
        Ok(StagedBody { stored, digests, encryption: body.encryption() })
    }

    /// Like [`Store::import_key`], for a version that has a staged body and its digests.
    pub async fn import_body(
        &self,
        author: &Author,
        change: KeyImport,
        id: VersionId,
        last_modified: WallTime,
        attributes: VersionAttributes,
        StagedBody { stored, digests, encryption }: StagedBody,
    ) -> StoreResult<Option<ImportedKeyRecord>> {
        let attributes = VersionAttributes { etag: digests.etag, checksum: digests.checksum, ..attributes };
        let removals = self.removals(&change, Some(id)).await?;
        let recording = self.record_import(author, &change, &removals).await?;
        let committed = self.core.commit_body(author, stored, |catalog, session, content| {
            let object = Some((ImportedContent::Whole(with_encryption(content, encryption)), attributes.clone()));
            let append = Some(ImportedVersion { id, last_modified, object });
            catalog.import_key(ImportKey { session, change: change.clone(), append })
        });
        let committed = committed.await;
        recording.end_with(&committed, |_, _| removals);
        committed.map_err(store_error)
    }

    /// See [`cairn_catalog::Commits::import_key`].
    pub async fn import_key(
        &self,
        author: &Author,
        change: KeyImport,
        append: Option<ImportedVersion>,
    ) -> StoreResult<Option<ImportedKeyRecord>> {
        let request = |session| ImportKey { session, change: change.clone(), append: append.clone() };
        let version = append.as_ref().filter(|row| row.object.is_some());
        let mut removals = self.removals(&change, version.map(|version| version.id)).await?;
        // An appended delete marker is recorded as a deletion, except before the switch, when it hides nothing from a client.
        if let Some(marker) = append.as_ref().filter(|row| row.object.is_none() && change.phase != ImportPhase::Copying) {
            let outcome = DeletionOutcome::Done(Deleted::new(Some(marker.id), true));
            removals.push(Deletion { key: change.key.to_string(), version_id: None, outcome });
        }
        let recording = self.record_import(author, &change, &removals).await?;
        let committed = self.core.commit(|catalog, session| author.commits(catalog).import_key(request(session))).await;
        recording.end_with(&committed, |_, _| removals);
        committed.map_err(store_error)
    }

    /// Lists what a change deletes if it commits, apart from the version that it overwrites. The list cannot become outdated,
    /// because the commit fails if the key changes first (I2).
    async fn removals(&self, change: &KeyImport, overwritten: Option<VersionId>) -> StoreResult<Vec<Deletion>> {
        let mut removals = Vec::new();
        for &id in &change.remove {
            let version_id = Some(id);
            if version_id == overwritten {
                continue;
            }
            let query =
                GetVersion { bucket: change.bucket, key: change.key.clone(), version_id, part_number: None, with_content: false };
            let is_delete_marker = match self.core.query(|catalog| catalog.get_version(query.clone())).await {
                Ok(_) => false,
                Err(StoreError::IsDeleteMarker { .. }) => true,
                Err(StoreError::NoSuchKey | StoreError::NoSuchVersion) => continue,
                Err(error) => return Err(error),
            };
            let outcome = DeletionOutcome::Done(Deleted::new(version_id, is_delete_marker));
            removals.push(Deletion { key: change.key.to_string(), version_id, outcome });
        }
        Ok(removals)
    }

    async fn record_import<'a>(&self, author: &'a Author, change: &KeyImport, of: &[Deletion]) -> StoreResult<Recording<'a>> {
        if of.is_empty() {
            return Ok(Recording::default());
        }
        let announced = of.iter().map(|removal| Deletion { outcome: DeletionOutcome::Unknown, ..removal.clone() }).collect();
        Ok(self.core.record_deletions(author, self.history_name(change.bucket).await?, announced).await)
    }

    /// See [`cairn_catalog::Catalog::imported_keys`].
    pub async fn imported_keys(&self, bucket: BucketId, keys: &[ObjectKey]) -> StoreResult<ImportedKeys> {
        self.core.query(|catalog| catalog.imported_keys(bucket, keys.to_vec())).await
    }

    /// See [`cairn_catalog::Catalog::list_imported_keys`].
    pub async fn list_imported_keys(&self, request: ListImportedKeys) -> StoreResult<Page<(ObjectKey, ImportedKeyRecord)>> {
        self.core.query(|catalog| catalog.list_imported_keys(request.clone())).await
    }

    /// See [`cairn_catalog::Catalog::imports`].
    pub async fn imports(&self, after: Option<BucketId>, limit: u32) -> StoreResult<Page<(BucketId, ImportProgress)>> {
        self.core.query(|catalog| catalog.imports(ListAfter { after, limit })).await
    }

    /// Reads the progress of one import. Errors: [`StoreError::NoSuchBucket`].
    pub async fn import_progress(&self, bucket: BucketId) -> StoreResult<ImportProgress> {
        // List one import, starting just before this bucket's ID.
        let next = self.imports(bucket.0.checked_sub(1).map(BucketId), 1).await?.entries.pop();
        match next {
            Some((id, progress)) if id == bucket => Ok(progress),
            _ => Err(StoreError::NoSuchBucket),
        }
    }

    /// Changes an import's progress by compare-and-swap, and returns it.
    pub async fn change_import(&self, bucket: BucketId, change: impl Fn(&mut ImportProgress)) -> StoreResult<ImportProgress> {
        let mut retries = self.core.retry_budget();
        loop {
            let expected = self.import_progress(bucket).await?;
            let mut progress = expected.clone();
            change(&mut progress);
            if progress == expected {
                return Ok(progress);
            }
            let request = SaveImport { bucket, expected, progress };
            match self.core.change(|catalog| catalog.save_import(request.clone())).await {
                Err(StoreError::PreconditionFailed) if retries.pause().await => {}
                saved => return saved.map(|()| request.progress),
            }
        }
    }

    /// See [`cairn_catalog::Catalog::forget_import`].
    pub async fn forget_import(&self, bucket: BucketId) -> StoreResult<bool> {
        self.core.change(|catalog| catalog.forget_import(bucket)).await
    }

    /// Reads a bucket of this database from the catalog, even if it is in the trash.
    pub async fn stored_bucket(&self, bucket: BucketId) -> StoreResult<Option<FoundBucket>> {
        self.core.query(|catalog| catalog.bucket(bucket)).await
    }
}
