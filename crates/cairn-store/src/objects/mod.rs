//! Implements [`ObjectStore`] for [`Store`]. Each operation is one catalog commit or query.

mod changes;
mod decrypt;
pub(crate) mod hints;
pub(crate) mod import;
pub(crate) mod lifecycle;
pub(crate) mod parts;
pub(crate) mod purge;
mod read;
pub(crate) mod reaper;
pub(crate) mod restore;
pub(crate) mod rewind;
pub(crate) mod trash;
mod write;

use std::sync::Arc;

use bytes::Bytes;
use cairn_catalog as catalog;
use cairn_catalog::{BucketPart, CatalogError, CatalogFuture, Commits, FoundVersion, VersionAttributes};
use cairn_mutation::{Rule, holds};
use cairn_replica::HintedRead;
use cairn_replica::repair::ClientOperation;
use cairn_types::records::{Body, Event};
use cairn_types::{AccountId, BucketId, ObjectKey, TenantId, UploadId};
use futures::future::BoxFuture;
use tokio::time::Instant;

use self::hints::HintKey;
use self::write::StoredBody;
use crate::api::{
    AccessKey, Author, Bucket, BucketSetting, ChangeStoreSetting, ChangeVersion, Changed, CompleteUpload, CopyObject, CopyPart,
    CreateBucket, CreateUpload, CredentialService, DeleteTarget, DeleteVersion, Deleted, Digests, ExpectedRange, FoundParts,
    FoundUpload, FoundUploadPart, GetObject, Kind, ListBuckets, ListObjects, ListParts, ListUploads, ListVersions, ObjectBody,
    ObjectHead, ObjectPage, ObjectPart, ObjectParts, ObjectStore, OpenObject, Page, PutObject, SourceVersion, StoreError,
    StoreResult, UploadName, UploadPage, UploadPart, UploadState, VersionPage, Versioning, Written, retry_on_conflict,
    unless_conflict,
};
use crate::encryption::KeyService;
use crate::error::store_error;
use crate::history::{Detail, HistoryName, REWIND, Recording};
use crate::identity::local_changes::Subject;
use crate::metering::{LimitedBody, NewRow, Room};
use crate::store::Store;

/// The catalog query for a GET or HEAD.
fn get_version(request: &GetObject, with_content: bool) -> catalog::GetVersion {
    catalog::GetVersion {
        bucket: request.bucket,
        key: request.key.clone(),
        version_id: request.version_id,
        part_number: request.part_number,
        with_content,
    }
}

/// The result of a deletion that added no delete marker, because the object did not exist and a quota had no room for a marker.
const NOT_MARKED: Deleted = Deleted { changed: false, ..Deleted::new(None, false) };

impl Store {
    async fn take_body(&self, body: &mut dyn ObjectBody, room: Room) -> StoreResult<((StoredBody, Digests), Room)> {
        let mut body = LimitedBody::new(body, room);
        let stored = self.core.take_body(&mut body).await;
        body.end(stored)
    }

    async fn put(&self, author: &Author, request: PutObject, body: &mut dyn ObjectBody) -> StoreResult<Written> {
        let PutObject { event, bucket, key, metadata, tags, condition, lock, storage_class } = request;
        let row = NewRow { key: &key, metadata: &metadata, tags: &tags };
        let room = self.admit_version(author, bucket, Some(LimitedBody::known_length(body)), row, lock).await?;
        let ((stored, digests), _room) = self.take_body(body, room).await?;
        self.check_lock(author, bucket, lock).await?;
        let encryption = body.encryption();
        let attributes =
            VersionAttributes { etag: digests.etag, checksum: digests.checksum, metadata, tags, storage_class, lock };
        let recording = self.record_write(author, bucket, &key).await?;
        let written = self.core.commit_body(author, stored, |catalog, session, content| {
            catalog.put_version(catalog::PutVersion {
                event,
                session,
                bucket,
                key: key.clone(),
                content: write::with_encryption(content, encryption),
                attributes: attributes.clone(),
                condition: condition.clone(),
            })
        });
        let began = Instant::now();
        let written = written.await;
        recording.end(&written);
        self.core.replicator.clients().record(ClientOperation::Commit, began.elapsed());
        written.map_err(store_error)
    }

    async fn find_with_content(&self, request: &GetObject) -> StoreResult<FoundVersion> {
        let began = Instant::now();
        let query = get_version(request, true);
        let found = self.core.query(|catalog| catalog.get_version(query.clone())).await?;
        self.core.replicator.clients().record(ClientOperation::Lookup, began.elapsed());
        Ok(found)
    }

    async fn get(&self, request: GetObject) -> StoreResult<OpenObject> {
        let began = Instant::now();
        let found = self.find_with_content(&request).await?;
        self.open_version(request.bucket, request.key, found, began, HintedRead::default())
    }

    /// Like [`Store::get`], and reads during the lookup if there is a [hint](hints).
    async fn download(&self, request: GetObject, expected: ExpectedRange<'_>) -> StoreResult<OpenObject> {
        // A hint is useless with an embedded catalog, which needs no round trip. It is also useless for a request by part number,
        // because only the catalog knows where a part begins.
        if !self.core.catalog.is_shared() || request.part_number.is_some() {
            return self.get(request).await;
        }
        let began = Instant::now();
        let name = HintKey::from(&request);
        let hint = self.core.hints.get(&name);
        let mut hinted = hint.as_ref().and_then(|hint| hint.start_read(&self.core, expected)).unwrap_or_default();
        let found = self.find_with_content(&request).await;
        let is_hint_confirmed = self.core.hints.update(name, hint.as_deref(), found.as_ref().ok());
        if !is_hint_confirmed {
            hinted = HintedRead::default();
        }
        let mut found = found?;
        if !holds(Rule::R1Hints)
            && let Some(hint) = hint
        {
            found.content = Some(hint.content.clone());
        }
        self.open_version(request.bucket, request.key, found, began, hinted)
    }

    /// Opens a version that was read from the catalog, with its content, at `began`.
    fn open_version(
        &self,
        bucket: BucketId,
        key: ObjectKey,
        mut found: FoundVersion,
        began: Instant,
        hinted: HintedRead,
    ) -> StoreResult<OpenObject> {
        let content = found.content.take().ok_or_else(|| StoreError::Internal("the catalog returned no content".to_owned()))?;
        let head = ObjectHead::from(found);
        let name = SourceVersion { bucket, key, version_id: head.version_id, sequence: head.sequence };
        let version = read::Version {
            core: self.core.clone(),
            name,
            last_modified: head.last_modified,
            etag: head.etag,
            began,
            earlier: None,
            hinted,
        };
        let content = decrypt::open(version, &head, content)?;
        Ok(OpenObject { head, content })
    }

    /// Returns the source of a copy if it is unchanged since the caller read it.
    async fn source(&self, source: &SourceVersion) -> StoreResult<FoundVersion> {
        let query = catalog::GetVersion {
            bucket: source.bucket,
            key: source.key.clone(),
            version_id: Some(source.version_id),
            part_number: None,
            with_content: true,
        };
        match self.core.query(|catalog| catalog.get_version(query.clone())).await {
            Ok(found) if found.version.summary.sequence == source.sequence => Ok(found),
            // For a copy, any missing source counts as a changed source.
            Ok(_)
            | Err(
                StoreError::NoSuchBucket | StoreError::NoSuchKey | StoreError::NoSuchVersion | StoreError::IsDeleteMarker { .. },
            ) => Err(StoreError::SourceChanged),
            Err(error) => Err(error),
        }
    }

    /// Copies a version from `from`. Within one database the data is shared; across databases it is copied.
    pub(crate) async fn copy(&self, author: &Author, from: &Self, request: CopyObject) -> StoreResult<Written> {
        let recording = match author.operation() {
            REWIND => self.core.record_restore(author, self.history_name(request.bucket).await?, request.source.clone()).await,
            _ => Recording::default(),
        };
        let key = request.key.clone();
        let write = self.record_write(author, request.bucket, &key).await?;
        let written = self.commit_copy(author, from, request).await;
        write.end(&written);
        recording.end(&written);
        written
    }

    async fn commit_copy(&self, author: &Author, from: &Self, request: CopyObject) -> StoreResult<Written> {
        let CopyObject { source, etag, length, bucket, key, metadata, tags, checksum, condition, lock, storage_class } = request;
        let row = NewRow { key: &key, metadata: &metadata, tags: &tags };
        let _room = self.admit_version(author, bucket, Some(length), row, lock).await?.written();
        let attributes = VersionAttributes { etag, checksum, metadata, tags, storage_class, lock };
        let by_reference = || {
            self.core.commit(|catalog, session| {
                author.commits(catalog).copy_version(catalog::CopyVersion {
                    session,
                    source: source.clone(),
                    bucket,
                    key: key.clone(),
                    attributes: attributes.clone(),
                    condition: condition.clone(),
                })
            })
        };
        // A source in another database cannot be shared either, so it takes the same path as a scattered one.
        let copied = if std::ptr::eq(self, from) { by_reference().await } else { Err(CatalogError::SourceTooScattered) };
        let written = match copied {
            Err(CatalogError::SourceTooScattered) => {
                let stored = self.copy_bytes(from, &source, None).await?;
                let written = self.core.commit_body(author, stored, |catalog, session, content| {
                    catalog.put_version(catalog::PutVersion {
                        event: Event::Copy,
                        session,
                        bucket,
                        key: key.clone(),
                        content,
                        attributes: attributes.clone(),
                        condition: condition.clone(),
                    })
                });
                written.await
            }
            result => result,
        };
        written.map_err(store_error)
    }

    /// Copies a version's data, or a range of it, if it has too many extents to be shared or is in another database.
    async fn copy_bytes(
        &self,
        from: &Self,
        source: &SourceVersion,
        range: Option<std::ops::Range<u64>>,
    ) -> StoreResult<StoredBody> {
        let began = Instant::now();
        let found = from.source(source).await?;
        let opened = from.open_version(source.bucket, source.key.clone(), found, began, HintedRead::default())?;
        let range = range.unwrap_or(0..opened.head.length);
        let length = range.end.saturating_sub(range.start);
        self.core.take_stream(opened.content.stream(range), length).await.map_err(|error| match error {
            StoreError::NoSuchVersion => StoreError::SourceChanged,
            other => other,
        })
    }

    async fn put_part(&self, author: &Author, request: UploadPart, body: &mut dyn ObjectBody) -> StoreResult<FoundUploadPart> {
        let UploadPart { upload, part_number } = request;
        let room = self.admit_part(author, &upload, LimitedBody::known_length(body)).await?;
        let ((stored, digests), _room) = self.take_body(body, room).await?;
        let encryption = body.encryption();
        let part = self.core.commit_body(author, stored, |catalog, session, content| {
            catalog.put_part(catalog::PutPart {
                session,
                upload: upload.clone(),
                part_number,
                content: write::with_encryption(content, encryption),
                etag: digests.etag,
                checksum: digests.checksum,
            })
        });
        part.await.map_err(store_error)
    }

    /// Like [`Store::copy`], for a part.
    pub(crate) async fn put_part_copy(&self, author: &Author, from: &Self, request: CopyPart) -> StoreResult<FoundUploadPart> {
        let CopyPart { upload, part_number, source, range, digests } = request;
        let _room = self.admit_part(author, &upload, range.end.saturating_sub(range.start)).await?.written();
        let by_reference = || {
            self.core.commit(|catalog, session| {
                author.commits(catalog).copy_part(catalog::CopyPart {
                    session,
                    upload: upload.clone(),
                    part_number,
                    source: source.clone(),
                    range: range.clone(),
                    etag: digests.etag,
                    checksum: digests.checksum,
                })
            })
        };
        // A source in another database cannot be shared either, so it takes the same path as a scattered one.
        let copied = if std::ptr::eq(self, from) { by_reference().await } else { Err(CatalogError::SourceTooScattered) };
        let part = match copied {
            Err(CatalogError::SourceTooScattered) => {
                let stored = self.copy_bytes(from, &source, Some(range)).await?;
                let part = self.core.commit_body(author, stored, |catalog, session, content| {
                    catalog.put_part(catalog::PutPart {
                        session,
                        upload: upload.clone(),
                        part_number,
                        content,
                        etag: digests.etag,
                        checksum: digests.checksum,
                    })
                });
                part.await
            }
            result => result,
        };
        part.map_err(store_error)
    }

    async fn complete(&self, author: &Author, request: CompleteUpload) -> StoreResult<Written> {
        self.check_upload(author, &request.upload).await?;
        let request = catalog::CompleteUpload {
            upload: request.upload,
            parts: request
                .parts
                .into_iter()
                .map(|(part_number, sequence)| catalog::ListedPart { part_number, sequence })
                .collect(),
            // The caller has validated the sizes of exactly these parts.
            part_length_min: 0,
            object_length_max: u64::MAX,
            etag: request.digests.etag,
            checksum: request.digests.checksum,
            condition: request.condition,
        };
        let mut retries = self.core.retry_budget();
        let mut recording = Some(self.record_write(author, request.upload.bucket, &request.upload.key).await?);
        loop {
            let written = self.core.change_by(author, |catalog| catalog.complete_upload(request.clone())).await;
            // A repeated completion does not tell whether the first one overwrote.
            if let Some(first) = recording.take() {
                first.end(&written);
            }
            match written {
                // A completion is idempotent, so it is safe to retry.
                Err(StoreError::OutcomeUnknown(_)) if retries.pause().await => {}
                result => return result,
            }
        }
    }

    async fn parts(&self, request: ObjectParts) -> StoreResult<FoundParts> {
        let ObjectParts { bucket, key, version_id, after, limit } = request;
        let query = catalog::GetVersion { bucket, key, version_id, part_number: None, with_content: false };
        let found = self.core.query(|catalog| catalog.get_version(query.clone())).await?;
        let body = found.version.details.body.clone();
        let head = ObjectHead::from(found);
        let Body::Manifest { id: manifest, part_count } = body else {
            return Ok(FoundParts { head, part_count: 0, page: Page { entries: Vec::new(), is_truncated: false } });
        };
        // Part numbers start at 1 and ordinals at 0, so `after` is also the ordinal of the first part to list.
        let from = catalog::ManifestPosition::Ordinal(after);
        let query = catalog::ManifestParts { manifest, from, limit: limit.min(part_count), with_content: false };
        let page = self.core.query(|catalog| catalog.manifest_parts(query.clone())).await?;
        let entries = page.parts.into_iter().map(|part| ObjectPart {
            part_number: part.span.ordinal.saturating_add(1),
            length: part.span.length,
            checksum: part.checksum,
        });
        Ok(FoundParts { head, part_count, page: Page { entries: entries.collect(), is_truncated: page.is_truncated } })
    }

    /// Creates a bucket, or runs one of the two commits that create it in an additional database.
    pub(crate) async fn create_part(
        &self,
        author: &Author,
        request: &CreateBucket,
        part: BucketPart,
    ) -> StoreResult<Arc<Bucket>> {
        let CreateBucket { tenant, name, owner, tags, config, object_ownership, lock } = request.clone();
        // Object Lock requires versioning.
        let versioning = if lock.is_some() { Versioning::Enabled } else { Versioning::Unversioned };
        let request = catalog::CreateBucket { tenant, name, owner, versioning, tags, config, object_ownership, lock, part };
        let _changing = self.settings.changing(Subject::Tenant(tenant));
        // A bucket exists once it has its name, so the history does not record the commit that creates only its body.
        let recording = match part {
            BucketPart::Body(_) => Recording::default(),
            _ => self.core.record_change(author, HistoryName::new(tenant, request.name.clone()), Detail::None).await,
        };
        let created = self.core.change_by(author, |catalog| catalog.create_bucket(request.clone())).await;
        recording.end(&created);
        created.map(|found| Arc::new(found.into()))
    }

    /// The name under which the history has a bucket, even one in the trash.
    pub(crate) async fn history_name(&self, id: BucketId) -> StoreResult<HistoryName> {
        match self.settings.bucket_by_id(&self.core, id).await? {
            Some(bucket) => Ok(bucket.into()),
            None => Ok(self.stored_bucket(id).await?.ok_or(StoreError::NoSuchBucket)?.into()),
        }
    }

    /// Begins to record a change of a bucket.
    pub(crate) async fn record_change<'a>(&self, author: &'a Author, id: BucketId, detail: Detail) -> StoreResult<Recording<'a>> {
        if self.core.history().is_none() || !author.records_settings() {
            return Ok(Recording::default());
        }
        Ok(self.core.record_change(author, self.history_name(id).await?, detail).await)
    }

    /// Begins to record the deletion of these targets.
    async fn record_deletions<'a>(&self, author: &'a Author, id: BucketId, of: &[DeleteTarget]) -> StoreResult<Recording<'a>> {
        if self.core.history().is_none() {
            return Ok(Recording::default());
        }
        Ok(self.core.record_deletions(author, self.history_name(id).await?, of.iter().map(Into::into).collect()).await)
    }

    /// Commits a change of a bucket, and records it in the history. This gateway's next request sees it (R3).
    async fn change_bucket<'a, T>(
        &'a self,
        author: &'a Author,
        bucket: BucketId,
        detail: Detail,
        change: impl FnMut(Commits<'a>) -> CatalogFuture<'a, T>,
    ) -> StoreResult<T> {
        let recording = self.record_change(author, bucket, detail).await?;
        let _changing = self.settings.changing(Subject::Bucket(bucket));
        let changed = self.core.change_by(author, change).await;
        recording.end(&changed);
        changed
    }

    async fn configure(&self, author: &Author, bucket: BucketId, setting: BucketSetting) -> StoreResult<()> {
        let setting = self.admit_setting(author, bucket, setting).await?;
        for part in setting.parts() {
            if let (BucketSetting::Config(change), Some(validator)) = (part, self.config_validator.get()) {
                let stopping = || StoreError::Unavailable("the gateway is stopping".to_owned());
                validator.upgrade().ok_or_else(stopping)?.validate(bucket, change).await?;
            }
            if let BucketSetting::ObjectLock(lock) = part
                && let Some(limits) = self.limits(author, bucket).await?
            {
                limits.check_default_retention(*lock)?;
            }
        }
        let request = catalog::ConfigureBucket { bucket, setting };
        let detail = Detail::of_setting(&request.setting);
        self.change_bucket(author, bucket, detail, |catalog| catalog.configure_bucket(request.clone())).await.map(drop)
    }

    async fn delete_one(&self, author: &Author, mut request: DeleteVersion) -> StoreResult<Deleted> {
        let (_room, unmarked) = self.admit_markers(author, request.bucket, std::slice::from_mut(&mut request.target)).await?;
        let recording = self.record_deletions(author, request.bucket, std::slice::from_ref(&request.target)).await?;
        let deleted = self.core.change_by(author, |catalog| catalog.delete_version(request.clone())).await;
        recording.end_with(&deleted, |deleted, announced| announced.into_iter().map(|one| one.done(deleted)).collect());
        match deleted {
            Err(StoreError::NoSuchKey) if !unmarked.is_empty() => Ok(NOT_MARKED),
            deleted => deleted,
        }
    }

    async fn delete_some(
        &self,
        author: &Author,
        bucket: BucketId,
        mut targets: Vec<DeleteTarget>,
    ) -> StoreResult<Vec<StoreResult<Deleted>>> {
        let (_room, unmarked) = self.admit_markers(author, bucket, &mut targets).await?;
        let mut at_once = self.core.catalog.limits().delete_count_max.max(1);
        let mut results = Vec::with_capacity(targets.len());
        while results.len() < targets.len() {
            let targets = &targets[results.len()..targets.len().min(results.len() + at_once)];
            let request = catalog::DeleteVersions { bucket, targets: targets.to_vec() };
            let commit = async {
                let deleted = self.core.change_by(author, |catalog| catalog.delete_versions(request.clone())).await?;
                if deleted.len() != targets.len() {
                    return Err(StoreError::OutcomeUnknown("the catalog returned the wrong number of results".to_owned()));
                }
                Ok(deleted.into_iter().map(|result| result.map_err(store_error)).collect::<Vec<_>>())
            };
            let recording = self.record_deletions(author, bucket, targets).await?;
            let deleted = commit.await;
            recording.end_each(&deleted);
            match deleted {
                // A commit writes the rows that it keeps, and is refused if they exceed one batch of the log.
                Err(StoreError::Internal(_)) if targets.len() > 1 => at_once = targets.len() / 2,
                deleted => results.extend(deleted?),
            }
        }
        for position in unmarked {
            if results[position] == Err(StoreError::NoSuchKey) {
                results[position] = Ok(NOT_MARKED);
            }
        }
        Ok(results)
    }
}

impl ObjectStore for Store {
    fn access_key<'a>(&'a self, access_key_id: &'a str) -> BoxFuture<'a, StoreResult<Option<Arc<AccessKey>>>> {
        Box::pin(async move { Ok(self.settings.key_or_role(&self.core, access_key_id).await?.filter(|key| key.role.is_none())) })
    }

    fn credentials(&self) -> &dyn CredentialService {
        self
    }

    fn store_setting<'a>(&'a self, kind: Kind, name: &'a str) -> BoxFuture<'a, StoreResult<Option<Bytes>>> {
        Box::pin(self.settings.store_setting(&self.core, kind, name))
    }

    fn change_store_setting<'a>(&'a self, author: &'a Author, request: ChangeStoreSetting) -> BoxFuture<'a, StoreResult<()>> {
        Box::pin(self.change_settings(author, move |catalog| catalog.change_store_setting(request.clone())))
    }

    fn bucket_by_id(&self, bucket: BucketId) -> BoxFuture<'_, StoreResult<Option<Arc<Bucket>>>> {
        Box::pin(self.settings.bucket_by_id(&self.core, bucket))
    }

    fn account_name(&self, tenant: TenantId, account: AccountId) -> BoxFuture<'_, StoreResult<Option<String>>> {
        Box::pin(async move {
            let found = self.core.query(|catalog| catalog.account(account)).await?;
            Ok(found.filter(|found| found.record.tenant == tenant).map(|found| found.record.name))
        })
    }

    fn bucket<'a>(&'a self, tenant: TenantId, name: &'a str) -> BoxFuture<'a, StoreResult<Option<Arc<Bucket>>>> {
        Box::pin(self.settings.bucket(&self.core, tenant, name))
    }

    fn create_bucket<'a>(&'a self, author: &'a Author, request: CreateBucket) -> BoxFuture<'a, StoreResult<Arc<Bucket>>> {
        Box::pin(async move { self.create_part(author, &request, BucketPart::Whole).await })
    }

    fn delete_bucket<'a>(&'a self, author: &'a Author, bucket: BucketId) -> BoxFuture<'a, StoreResult<()>> {
        Box::pin(async move {
            let period = self.period_after_deletion(author, bucket).await?;
            let request = catalog::DeleteBucket { bucket, abort_uploads: true, period };
            self.change_bucket(author, bucket, Detail::Deleted, |catalog| catalog.delete_bucket(request)).await
        })
    }

    fn wait_for_cache_expiry(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            if self.core.catalog.is_shared() {
                tokio::time::sleep(self.core.config.settings.confirmed_for_max).await;
            }
        })
    }

    fn list_buckets(&self, request: ListBuckets) -> BoxFuture<'_, StoreResult<Page<Arc<Bucket>>>> {
        Box::pin(async move {
            let page = self.core.query(|catalog| catalog.list_buckets(request.clone())).await?;
            Ok(page.map(|found| Arc::new(found.into())))
        })
    }

    fn current_bucket(&self, bucket: BucketId) -> BoxFuture<'_, StoreResult<Bucket>> {
        Box::pin(async move { Ok(self.stored_bucket(bucket).await?.ok_or(StoreError::NoSuchBucket)?.into()) })
    }

    fn configure_bucket<'a>(
        &'a self,
        author: &'a Author,
        bucket: BucketId,
        setting: BucketSetting,
    ) -> BoxFuture<'a, StoreResult<()>> {
        Box::pin(async move {
            let is_conditional = matches!(setting, BucketSetting::AtRevision { .. });
            // `admit_setting` adds a precondition to a read-only tenant's change. The caller knows nothing of it, so a conflict
            // is retried unless the caller has set a precondition of its own.
            retry_on_conflict(|| async {
                let outcome = self.configure(author, bucket, setting.clone()).await;
                if is_conditional { outcome.map(Some) } else { unless_conflict(outcome) }
            })
            .await
        })
    }

    fn set_versioning<'a>(
        &'a self,
        author: &'a Author,
        bucket: BucketId,
        versioning: Versioning,
    ) -> BoxFuture<'a, StoreResult<()>> {
        Box::pin(async move {
            let request = catalog::SetVersioning { bucket, versioning };
            let detail = Detail::Setting("versioning".to_owned());
            self.change_bucket(author, bucket, detail, |catalog| catalog.set_versioning(request)).await.map(drop)
        })
    }

    fn key_service(&self) -> &dyn KeyService {
        self
    }

    fn put_object<'a>(
        &'a self,
        author: &'a Author,
        request: PutObject,
        body: &'a mut dyn ObjectBody,
    ) -> BoxFuture<'a, StoreResult<Written>> {
        Box::pin(self.put(author, request, body))
    }

    fn get_object(&self, request: GetObject) -> BoxFuture<'_, StoreResult<OpenObject>> {
        Box::pin(self.get(request))
    }

    fn download_object<'a>(&'a self, request: GetObject, expected: ExpectedRange<'a>) -> BoxFuture<'a, StoreResult<OpenObject>> {
        Box::pin(self.download(request, expected))
    }

    fn head_object(&self, request: GetObject) -> BoxFuture<'_, StoreResult<ObjectHead>> {
        let query = get_version(&request, false);
        Box::pin(async move { self.core.query(|catalog| catalog.get_version(query.clone())).await.map(ObjectHead::from) })
    }

    fn object_parts(&self, request: ObjectParts) -> BoxFuture<'_, StoreResult<FoundParts>> {
        Box::pin(self.parts(request))
    }

    fn change_object<'a>(&'a self, author: &'a Author, request: ChangeVersion) -> BoxFuture<'a, StoreResult<Changed>> {
        Box::pin(async move {
            self.check_version_change(author, &request).await?;
            let _room = self.admit_change(author, &request).await?;
            self.core.change_by(author, |catalog| catalog.change_version(request.clone())).await
        })
    }

    fn delete_object<'a>(&'a self, author: &'a Author, request: DeleteVersion) -> BoxFuture<'a, StoreResult<Deleted>> {
        Box::pin(self.delete_one(author, request))
    }

    fn delete_objects<'a>(
        &'a self,
        author: &'a Author,
        bucket: BucketId,
        targets: Vec<DeleteTarget>,
    ) -> BoxFuture<'a, StoreResult<Vec<StoreResult<Deleted>>>> {
        Box::pin(self.delete_some(author, bucket, targets))
    }

    fn copy_object<'a>(&'a self, author: &'a Author, request: CopyObject) -> BoxFuture<'a, StoreResult<Written>> {
        Box::pin(self.copy(author, self, request))
    }

    fn list_objects(&self, request: ListObjects) -> BoxFuture<'_, StoreResult<ObjectPage>> {
        Box::pin(self.core.query(move |catalog| catalog.list_objects(request.clone())))
    }

    fn list_versions(&self, request: ListVersions) -> BoxFuture<'_, StoreResult<VersionPage>> {
        Box::pin(self.core.query(move |catalog| catalog.list_versions(request.clone())))
    }

    fn create_upload<'a>(&'a self, author: &'a Author, request: CreateUpload) -> BoxFuture<'a, StoreResult<UploadId>> {
        Box::pin(async move {
            let CreateUpload { bucket, key, initiator, attributes } = request;
            let row = NewRow { key: &key, metadata: &attributes.metadata, tags: &attributes.tags };
            let _room = self.admit_version(author, bucket, None, row, attributes.lock).await?.written();
            let nonce = self.core.random.next_u64().to_be_bytes();
            let request = catalog::CreateUpload { bucket, key, initiator, nonce, attributes };
            self.core.change_by(author, |catalog| catalog.create_upload(request.clone())).await
        })
    }

    fn upload(&self, upload: UploadName) -> BoxFuture<'_, StoreResult<FoundUpload>> {
        Box::pin(self.core.query(move |catalog| catalog.upload(upload.clone())))
    }

    fn upload_part<'a>(
        &'a self,
        author: &'a Author,
        request: UploadPart,
        body: &'a mut dyn ObjectBody,
    ) -> BoxFuture<'a, StoreResult<FoundUploadPart>> {
        Box::pin(self.put_part(author, request, body))
    }

    fn copy_part<'a>(&'a self, author: &'a Author, request: CopyPart) -> BoxFuture<'a, StoreResult<FoundUploadPart>> {
        Box::pin(self.put_part_copy(author, self, request))
    }

    fn list_parts(&self, request: ListParts) -> BoxFuture<'_, StoreResult<Page<FoundUploadPart>>> {
        Box::pin(self.core.query(move |catalog| catalog.list_parts(request.clone())))
    }

    fn upload_for_completion(&self, upload: UploadName) -> BoxFuture<'_, StoreResult<UploadState>> {
        Box::pin(self.core.query(move |catalog| catalog.upload_for_completion(upload.clone())))
    }

    fn complete_upload<'a>(&'a self, author: &'a Author, request: CompleteUpload) -> BoxFuture<'a, StoreResult<Written>> {
        Box::pin(self.complete(author, request))
    }

    fn abort_upload<'a>(&'a self, author: &'a Author, upload: UploadName) -> BoxFuture<'a, StoreResult<()>> {
        Box::pin(self.core.change_by(author, move |catalog| catalog.abort_upload(upload.clone())))
    }

    fn list_uploads(&self, request: ListUploads) -> BoxFuture<'_, StoreResult<UploadPage>> {
        Box::pin(self.core.query(move |catalog| catalog.list_uploads(request.clone())))
    }
}
