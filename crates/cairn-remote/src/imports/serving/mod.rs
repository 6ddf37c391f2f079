//! The store that S3 requests use. For an importing bucket it applies I1 and I3, and for any other it forwards the call.
//!
//! Every request resolves its bucket here before it uses the id, and an import's bucket has its record from its creation. So the
//! ids that this store has seen with an active import are all that it needs to intercept.

mod listing;
mod read;

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
#[allow(clippy::wildcard_imports, reason = "this module implements the whole API")]
use cairn_store::api::*;
use cairn_store::encryption::KeyService;
use cairn_types::records::{ImportPhase, ImportRecord, ImportedKeyRecord};
use cairn_types::sentences::is_emptied;
use cairn_types::{AccountId, BucketId, ObjectKey, TenantId, UploadId};
use futures::future::{BoxFuture, Shared};
use futures::{FutureExt as _, StreamExt as _, stream};
use parking_lot::{Mutex, RwLock};
use tokio::time::{Instant, timeout_at};

use crate::imports::copy::IMPORTER;
use crate::imports::key::Known;
use crate::imports::{Import, Imports};
use crate::{RemoteError, RemoteResult};

/// How long a request waits for its key to settle, before it gets `SlowDown`. A read from the source may take twice as long.
const WAIT_MAX: Duration = Duration::from_secs(10);
/// The most keys that one gateway settles for clients at once.
const SETTLING_MAX: usize = 256;
/// How many keys of one `DeleteObjects` settle at once.
const DELETES_AT_ONCE: usize = 16;
/// How long a client's request trusts an earlier check of the source's identity. A removal always checks again (I7).
const IDENTITY_AGE_MAX: Duration = Duration::from_secs(5);
const READ_ONLY: &str = "The bucket is being imported, and accepts writes only after `cairn admin import switch REMOTE`.";

type Settling = Shared<BoxFuture<'static, StoreResult<()>>>;

pub struct ImportingStore {
    imports: Arc<Imports>,
    /// Whether `importing` has ever had an entry. Until then, a request takes no lock here.
    has_imports: AtomicBool,
    importing: RwLock<HashSet<BucketId>>,
    /// The imports of keys that clients wait for. They outlive their requests, so that a retry finds them finished.
    settling: Arc<Mutex<HashMap<(BucketId, ObjectKey), Settling>>>,
}

fn slow() -> StoreError {
    StoreError::Busy("the key is being imported".to_owned())
}

/// Runs a read that depends on the source.
async fn with_source<T>(read: impl Future<Output = RemoteResult<T>>) -> StoreResult<T> {
    timeout_at(Instant::now() + 2 * WAIT_MAX, Box::pin(read)).await.map_err(|_| slow())?.map_err(RemoteError::for_client)
}

impl ImportingStore {
    pub fn new(imports: Arc<Imports>) -> Self {
        Self { imports, has_imports: AtomicBool::new(false), importing: RwLock::default(), settling: Arc::default() }
    }

    fn objects(&self) -> &dyn ObjectStore {
        &*self.imports.objects
    }

    fn is_importing(&self, bucket: BucketId) -> bool {
        self.has_imports.load(Ordering::Acquire) && self.importing.read().contains(&bucket)
    }

    /// Remembers whether a resolved bucket is being imported. A corrupt record counts as an import, whose requests then fail.
    fn note(&self, found: StoreResult<Option<Arc<Bucket>>>) -> StoreResult<Option<Arc<Bucket>>> {
        if let Ok(Some(bucket)) = &found
            && let Some(record) = bucket.config.get::<ImportRecord>().transpose()
        {
            let is_active = record.map_or(true, |record| record.phase.is_active());
            if is_active != self.is_importing(bucket.id) {
                self.has_imports.store(true, Ordering::Release);
                let mut importing = self.importing.write();
                if is_active {
                    importing.insert(bucket.id)
                } else {
                    importing.remove(&bucket.id)
                };
            }
        }
        found
    }

    /// Reads the import's phase from the catalog. Also returns the key with its record, if the import is switched and that key is
    /// not settled.
    async fn state(&self, bucket: BucketId, key: Option<&ObjectKey>) -> StoreResult<(ImportPhase, Option<Known>)> {
        let keys = key.map_or_default(std::slice::from_ref);
        let mut found = self.imports.store(bucket.database())?.imported_keys(bucket, keys).await?;
        let record = found.records.pop().flatten();
        let is_unsettled = found.phase == ImportPhase::Switched && !record.as_ref().is_some_and(|record| record.is_settled);
        let known = match key {
            Some(key) if is_unsettled => Some(Known { key: key.clone(), record, versions: None }),
            _ => None,
        };
        Ok((found.phase, known))
    }

    /// Opens an import that the catalog has just shown as switched.
    async fn switched(&self, id: BucketId) -> StoreResult<Import> {
        let cached = self.objects().bucket_by_id(id).await?.ok_or(StoreError::NoSuchBucket)?;
        let (bucket, record) = match cached.config.get::<ImportRecord>()?.filter(|record| record.switched.is_some()).cloned() {
            Some(record) => (cached, record),
            None => self.imports.stored(id).await?.ok_or(StoreError::NoSuchBucket)?,
        };
        with_source(async {
            let import = self.imports.connect(bucket, ImportRecord { phase: ImportPhase::Switched, ..record }).await?;
            import.check_identity(IDENTITY_AGE_MAX).await?;
            if is_emptied(&import.store.import_progress(id).await?) {
                return Err(RemoteError::Unavailable("the import has stopped at an emptied source".to_owned()));
            }
            Ok(import)
        })
        .await
    }

    /// Opens a key from the source if it is not settled (I3), and makes sure that the import will not end without that key (I6).
    /// Returns `None` if the caller must read the local copy instead.
    async fn open_unsettled(&self, request: &GetObject) -> StoreResult<Option<OpenObject>> {
        let bucket = request.bucket;
        let key = &request.key;
        let (_, Some(mut known)) = self.state(bucket, Some(key)).await? else { return Ok(None) };
        let import = self.switched(bucket).await?;
        let object = with_source(import.clone().read(request.clone())).await?;
        let is_copied = known.record.as_ref().is_some_and(|record| record.digest.is_some());
        if object.is_err() && is_copied {
            with_source(import.check_before_loss()).await?;
        }
        let object = object?;
        if is_copied || known.record.as_ref().is_some_and(|record| record.failure.is_some()) {
            return Ok(Some(object));
        }
        // Give the key a record. Every pass looks up the keys that have one, even if the source does not list them.
        let has_record = known.record.is_some() || import.put_record(&mut known, ImportedKeyRecord::default()).await.is_ok();
        let last_pass = import.store.import_progress(bucket).await?.finished;
        // The record suffices if no pass has finished since the switch, because a whole pass is then still to come. Otherwise
        // settle the key now.
        if has_record && last_pass.is_none_or(|pass| pass.phase == ImportPhase::Copying) {
            return Ok(Some(object));
        }
        Box::pin(self.settle(bucket, key, Instant::now() + WAIT_MAX)).await.map(|_| None)
    }

    /// Settles a key if its import is switched. Returns the phase that the import was in.
    async fn settle(&self, bucket: BucketId, key: &ObjectKey, until: Instant) -> StoreResult<ImportPhase> {
        if !self.is_importing(bucket) {
            return Ok(ImportPhase::Closed);
        }
        loop {
            let (phase, known) = self.state(bucket, Some(key)).await?;
            let Some(known) = known else { return Ok(phase) };
            let import = self.switched(bucket).await?;
            let settling = self.join_or_start_settling((bucket, key.clone()), import, known, until)?;
            match timeout_at(until, settling).await.map_err(|_| slow())? {
                // The import's phase has advanced, so read the state again.
                Err(StoreError::PreconditionFailed) => {}
                settled => return settled.map(|()| phase),
            }
        }
    }

    /// Returns the running import of a key, or starts one. It fails after `until`, or if too many other keys are settling.
    fn join_or_start_settling(
        &self,
        name: (BucketId, ObjectKey),
        import: Import,
        mut known: Known,
        until: Instant,
    ) -> StoreResult<Settling> {
        let mut running = self.settling.lock();
        let is_full = running.len() >= SETTLING_MAX && !running.contains_key(&name);
        if is_full || Instant::now() >= until {
            return Err(slow());
        }
        if let Some(settling) = running.get(&name) {
            return Ok(settling.clone());
        }
        let registry = self.settling.clone();
        let registered_name = name.clone();
        let task = cairn_jobs::spawn_bounded(async move {
            let result = cairn_jobs::catch_panic(Box::pin(import.import_key(&mut known))).await;
            registry.lock().remove(&registered_name);
            result.unwrap_or_else(|_| Err(slow().into()))
        });
        let ended = |joined: Result<RemoteResult<()>, _>| match joined {
            Ok(Err(RemoteError::Store(StoreError::PreconditionFailed))) => Err(StoreError::PreconditionFailed),
            Ok(result) => result.map_err(RemoteError::for_client),
            Err(_) => Err(slow()),
        };
        let settling: Settling = task.map(ended).boxed().shared();
        running.insert(name, settling.clone());
        Ok(settling)
    }

    /// Admits a change of a key (I1).
    async fn admit(&self, bucket: BucketId, key: &ObjectKey, until: Instant) -> StoreResult<()> {
        match Box::pin(self.settle(bucket, key, until)).await? {
            ImportPhase::Copying | ImportPhase::Cancelled => Err(StoreError::BucketState(READ_ONLY)),
            _ => Ok(()),
        }
    }

    /// Admits a copy, and settles the key that it reads. If that key was unsettled, the caller has read its version from the
    /// remote. The commit then fails with `SourceChanged`, and the caller reads the version again.
    async fn admit_copy(&self, source: &SourceVersion, bucket: BucketId, key: &ObjectKey) -> StoreResult<()> {
        let until = Instant::now() + WAIT_MAX;
        self.admit(bucket, key, until).await?;
        self.settle(source.bucket, &source.key, until).await.map(drop)
    }

    async fn delete_settled(
        &self,
        author: &Author,
        bucket: BucketId,
        targets: Vec<DeleteTarget>,
    ) -> StoreResult<Vec<StoreResult<Deleted>>> {
        let until = Instant::now() + WAIT_MAX;
        let admissions: Vec<_> = targets.iter().map(|target| self.admit(bucket, &target.key, until)).collect();
        let admissions: Vec<_> = stream::iter(admissions).buffered(DELETES_AT_ONCE).collect().await;
        // Fail the whole request if any key is not admitted, because SDKs retry a failed request, but not a failed entry.
        admissions.into_iter().collect::<StoreResult<()>>()?;
        self.objects().delete_objects(author, bucket, targets).await
    }

    /// Lists the uploads of clients, without those through which objects are being copied.
    async fn own_uploads(&self, mut request: ListUploads) -> StoreResult<UploadPage> {
        loop {
            let mut page = self.objects().list_uploads(request.clone()).await?;
            if let Some(ListEntry::Item(last)) = page.entries.last() {
                request.after = Some(UploadPosition::Upload(last.name.key.clone(), last.name.upload_id));
            }
            page.entries.retain(|entry| !matches!(entry, ListEntry::Item(upload) if upload.initiator == IMPORTER));
            if !page.entries.is_empty() || !page.is_truncated {
                return Ok(page);
            }
        }
    }
}

/// Implements methods that an import does not affect.
macro_rules! forward {
    ($($method:ident($($name:ident: $type:ty),*) -> $result:ty;)*) => {
        $(#[allow(clippy::elidable_lifetime_names, reason = "the methods with an author need it")]
        fn $method<'a>(&'a self, $($name: $type),*) -> BoxFuture<'a, $result> {
            self.objects().$method($($name),*)
        })*
    };
}

/// Implements methods that change one key.
macro_rules! change {
    ($($method:ident($request:ident: $type:ty) of $key:expr => $result:ty;)*) => {
        $(fn $method<'a>(&'a self, author: &'a Author, $request: $type) -> BoxFuture<'a, StoreResult<$result>> {
            if !self.is_importing($request.bucket) {
                return self.objects().$method(author, $request);
            }
            Box::pin(async move {
                self.admit($request.bucket, $key, Instant::now() + WAIT_MAX).await?;
                self.objects().$method(author, $request).await
            })
        })*
    };
}

impl ObjectStore for ImportingStore {
    // An upload's key was settled when the upload was created.
    forward! {
        change_store_setting(author: &'a Author, request: ChangeStoreSetting) -> StoreResult<()>;
        account_name(tenant: TenantId, account: AccountId) -> StoreResult<Option<String>>;
        create_bucket(author: &'a Author, request: CreateBucket) -> StoreResult<Arc<Bucket>>;
        wait_for_cache_expiry() -> ();
        list_buckets(request: ListBuckets) -> StoreResult<Page<Arc<Bucket>>>;
        current_bucket(bucket: BucketId) -> StoreResult<Bucket>;
        configure_bucket(author: &'a Author, bucket: BucketId, setting: BucketSetting) -> StoreResult<()>;
        set_versioning(author: &'a Author, bucket: BucketId, versioning: Versioning) -> StoreResult<()>;
        upload(upload: UploadName) -> StoreResult<FoundUpload>;
        list_parts(request: ListParts) -> StoreResult<Page<FoundUploadPart>>;
        upload_for_completion(upload: UploadName) -> StoreResult<UploadState>;
        complete_upload(author: &'a Author, request: CompleteUpload) -> StoreResult<Written>;
        abort_upload(author: &'a Author, upload: UploadName) -> StoreResult<()>;
    }

    change! {
        change_object(request: ChangeVersion) of &request.key => Changed;
        delete_object(request: DeleteVersion) of &request.target.key => Deleted;
        create_upload(request: CreateUpload) of &request.key => UploadId;
    }

    fn access_key<'a>(&'a self, access_key_id: &'a str) -> BoxFuture<'a, StoreResult<Option<Arc<AccessKey>>>> {
        self.objects().access_key(access_key_id)
    }

    fn credentials(&self) -> &dyn CredentialService {
        self.objects().credentials()
    }

    fn key_service(&self) -> &dyn KeyService {
        self.objects().key_service()
    }

    fn store_setting<'a>(&'a self, kind: Kind, name: &'a str) -> BoxFuture<'a, StoreResult<Option<Bytes>>> {
        self.objects().store_setting(kind, name)
    }

    fn bucket<'a>(&'a self, tenant: TenantId, name: &'a str) -> BoxFuture<'a, StoreResult<Option<Arc<Bucket>>>> {
        Box::pin(self.objects().bucket(tenant, name).map(|found| self.note(found)))
    }

    fn bucket_by_id(&self, bucket: BucketId) -> BoxFuture<'_, StoreResult<Option<Arc<Bucket>>>> {
        Box::pin(self.objects().bucket_by_id(bucket).map(|found| self.note(found)))
    }

    fn delete_bucket<'a>(&'a self, author: &'a Author, bucket: BucketId) -> BoxFuture<'a, StoreResult<()>> {
        Box::pin(async move {
            // Ask the catalog instead of `importing`. The admin API does not resolve buckets through this store, so this store
            // may not have seen the ID.
            match self.imports.stored(bucket).await? {
                Some((_, record)) if record.phase.is_active() => Err(StoreError::BucketState(
                    "The bucket is being imported. Wait for the import, or end it with `cairn admin import stop REMOTE/BUCKET`",
                )),
                _ => self.objects().delete_bucket(author, bucket).await,
            }
        })
    }

    fn put_object<'a>(
        &'a self,
        author: &'a Author,
        request: PutObject,
        body: &'a mut dyn ObjectBody,
    ) -> BoxFuture<'a, StoreResult<Written>> {
        if !self.is_importing(request.bucket) {
            return self.objects().put_object(author, request, body);
        }
        Box::pin(async move {
            self.admit(request.bucket, &request.key, Instant::now() + WAIT_MAX).await?;
            self.objects().put_object(author, request, body).await
        })
    }

    fn upload_part<'a>(
        &'a self,
        author: &'a Author,
        request: UploadPart,
        body: &'a mut dyn ObjectBody,
    ) -> BoxFuture<'a, StoreResult<FoundUploadPart>> {
        self.objects().upload_part(author, request, body)
    }

    fn delete_objects<'a>(
        &'a self,
        author: &'a Author,
        bucket: BucketId,
        targets: Vec<DeleteTarget>,
    ) -> BoxFuture<'a, StoreResult<Vec<StoreResult<Deleted>>>> {
        if self.is_importing(bucket) {
            Box::pin(self.delete_settled(author, bucket, targets))
        } else {
            self.objects().delete_objects(author, bucket, targets)
        }
    }

    fn copy_object<'a>(&'a self, author: &'a Author, request: CopyObject) -> BoxFuture<'a, StoreResult<Written>> {
        if !self.is_importing(request.bucket) && !self.is_importing(request.source.bucket) {
            return self.objects().copy_object(author, request);
        }
        Box::pin(async move {
            self.admit_copy(&request.source, request.bucket, &request.key).await?;
            self.objects().copy_object(author, request).await
        })
    }

    fn copy_part<'a>(&'a self, author: &'a Author, request: CopyPart) -> BoxFuture<'a, StoreResult<FoundUploadPart>> {
        if !self.is_importing(request.source.bucket) {
            return self.objects().copy_part(author, request);
        }
        Box::pin(async move {
            self.admit_copy(&request.source, request.upload.bucket, &request.upload.key).await?;
            self.objects().copy_part(author, request).await
        })
    }

    fn get_object(&self, request: GetObject) -> BoxFuture<'_, StoreResult<OpenObject>> {
        if !self.is_importing(request.bucket) {
            return self.objects().get_object(request);
        }
        Box::pin(async move {
            match self.open_unsettled(&request).await? {
                Some(object) => Ok(object),
                None => self.objects().get_object(request).await,
            }
        })
    }

    fn download_object<'a>(&'a self, request: GetObject, expected: ExpectedRange<'a>) -> BoxFuture<'a, StoreResult<OpenObject>> {
        if self.is_importing(request.bucket) {
            self.get_object(request)
        } else {
            self.objects().download_object(request, expected)
        }
    }

    fn head_object(&self, request: GetObject) -> BoxFuture<'_, StoreResult<ObjectHead>> {
        if !self.is_importing(request.bucket) {
            return self.objects().head_object(request);
        }
        Box::pin(async move {
            match self.open_unsettled(&request).await? {
                Some(object) => Ok(object.head),
                None => self.objects().head_object(request).await,
            }
        })
    }

    fn object_parts(&self, request: ObjectParts) -> BoxFuture<'_, StoreResult<FoundParts>> {
        if !self.is_importing(request.bucket) {
            return self.objects().object_parts(request);
        }
        Box::pin(async move {
            let ObjectParts { bucket, key, version_id, .. } = request.clone();
            let head = self.head_object(GetObject { bucket, key, version_id, part_number: None }).await?;
            if head.sequence == read::NO_SEQUENCE && head.etag.part_count == 0 {
                return Ok(FoundParts { head, part_count: 0, page: Page { entries: Vec::new(), is_truncated: false } });
            }
            // Settle the key and list its parts locally, because not every source can report the sizes of all parts.
            self.settle(bucket, &request.key, Instant::now() + WAIT_MAX).await?;
            self.objects().object_parts(request).await
        })
    }

    fn list_objects(&self, request: ListObjects) -> BoxFuture<'_, StoreResult<ObjectPage>> {
        if !self.is_importing(request.scope.bucket) {
            return self.objects().list_objects(request);
        }
        Box::pin(async move {
            match self.state(request.scope.bucket, None).await?.0 {
                ImportPhase::Switched => with_source(self.switched(request.scope.bucket).await?.list_objects(request)).await,
                _ => self.objects().list_objects(request).await,
            }
        })
    }

    fn list_versions(&self, request: ListVersions) -> BoxFuture<'_, StoreResult<VersionPage>> {
        if !self.is_importing(request.scope.bucket) {
            return self.objects().list_versions(request);
        }
        Box::pin(async move {
            match self.state(request.scope.bucket, None).await?.0 {
                ImportPhase::Switched => with_source(self.switched(request.scope.bucket).await?.list_versions(request)).await,
                _ => self.objects().list_versions(request).await,
            }
        })
    }

    fn list_uploads(&self, request: ListUploads) -> BoxFuture<'_, StoreResult<UploadPage>> {
        if self.is_importing(request.scope.bucket) {
            Box::pin(self.own_uploads(request))
        } else {
            self.objects().list_uploads(request)
        }
    }
}
