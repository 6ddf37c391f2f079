//! A store that is sharded over several catalog databases (ADR 16).
//!
//! Each database has its own [`Store`], with its own sessions, background jobs and collections in the zones. Shards never
//! coordinate commits, and an offline shard affects only its own buckets. A bucket is assigned to a shard when it is created and
//! stays there. Its id identifies the shard.
//!
//! The first database also holds tenants, accounts, keys, store settings and the names of all buckets. A bucket in another shard
//! therefore has two records: its *name* in the first database, and its *body* in its own shard. It takes two commits to create
//! and two to delete; see [`names`].

pub(crate) mod names;
mod trash;

use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use cairn_catalog::BucketPart;
use cairn_jobs::{Context, Job, Registration, Round};
use cairn_types::{BucketId, BucketName, TenantId, UploadId};
use futures::future::BoxFuture;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use self::names::NameState;
pub use self::names::{Reconciled, Unreachable, UnreachableBucket};
use crate::api::{
    AccessKey, Author, Bucket, BucketSetting, ChangeStoreSetting, ChangeVersion, Changed, CompleteUpload, CopyObject, CopyPart,
    CreateBucket, CreateUpload, CredentialService, DeleteTarget, DeleteVersion, Deleted, ExpectedRange, FoundParts, FoundUpload,
    FoundUploadPart, GetObject, Kind, ListBuckets, ListObjects, ListParts, ListUploads, ListVersions, ObjectBody, ObjectHead,
    ObjectPage, ObjectParts, ObjectStore, OpenObject, Page, PutObject, StoreError, StoreResult, UploadName, UploadPage,
    UploadPart, UploadState, VersionPage, Versioning, Written,
};
use crate::databases::Databases;
use crate::encryption::KeyService;
use crate::outage::Access::{self, Read, Write};
use crate::store::Store;

/// How often a gateway checks whether a database was restored or reviewed.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Routes each request to the shard of its bucket.
pub struct ShardedStore {
    databases: Databases,
    /// The numbers of the databases to which new buckets may be assigned.
    for_new_buckets: Vec<usize>,
}

impl ShardedStore {
    /// Assigns new buckets only to the databases with the numbers in `for_new_buckets`, which are in ascending order.
    #[must_use]
    pub fn new(databases: Databases, for_new_buckets: Vec<usize>) -> Arc<Self> {
        Arc::new(Self { databases, for_new_buckets })
    }

    /// Starts the job that reconciles the bucket names. It ends with the first store.
    pub fn start_reconciliation(self: &Arc<Self>) {
        // The job holds a weak reference, because the router owns the first store, which owns the job.
        let router = Arc::downgrade(self);
        let create = move |context| NameReconciler { router: router.clone(), context };
        self.databases
            .first()
            .jobs()
            .start(Registration::new("bucket-names", CHECK_INTERVAL, create).lease("collect").cancellable());
    }

    fn of(&self, bucket: BucketId) -> StoreResult<&Arc<Store>> {
        self.databases.get(bucket.database())
    }

    /// Sends a request to the database of its bucket, within the limit on the requests that wait for that database.
    fn route<'a, T: Send + 'a>(
        &'a self,
        bucket: BucketId,
        access: Access,
        request: impl FnOnce(&'a Store) -> BoxFuture<'a, StoreResult<T>>,
    ) -> BoxFuture<'a, StoreResult<T>> {
        match self.of(bucket) {
            Ok(store) if bucket.database() == 0 => request(store),
            Ok(store) => Box::pin(store.core.request(access, request(store))),
            Err(error) => Box::pin(std::future::ready(Err(error))),
        }
    }

    /// Routes a copy as a write to both databases. The copy can wait for either of them, and may have committed by the time that
    /// the wait is abandoned.
    fn route_copy<'a, T: Send + 'a>(
        &'a self,
        source: BucketId,
        target: BucketId,
        copy: impl FnOnce(&'a Store, &'a Store) -> BoxFuture<'a, StoreResult<T>>,
    ) -> BoxFuture<'a, StoreResult<T>> {
        self.route(target, Write, |to| {
            if source.database() == target.database() { copy(to, to) } else { self.route(source, Write, |from| copy(from, to)) }
        })
    }

    /// Chooses a new bucket's database by a hash of its name, among the writable shards that accept buckets.
    fn choose(&self, request: &CreateBucket) -> usize {
        let readiness = |number: usize| {
            let store = self.databases.get(number).ok()?;
            let has_primary = store.core.catalog.outage().is_none();
            // A database with a primary may only wait for a session or a zone, so it comes before one without.
            Some((has_primary, store.is_ready()))
        };
        let best = self.for_new_buckets.iter().copied().map(readiness).max().flatten();
        let most_ready: Vec<usize> = self.for_new_buckets.iter().copied().filter(|number| readiness(*number) >= best).collect();
        // `most_ready` can be empty, because a database's readiness can change after `best` was computed.
        let candidates = if most_ready.is_empty() { &self.for_new_buckets } else { &most_ready };
        let index = shard_of(request.tenant, request.name.as_str(), candidates.len());
        candidates.get(index).copied().unwrap_or_default()
    }

    async fn create(&self, author: &Author, request: CreateBucket) -> StoreResult<Arc<Bucket>> {
        let first = self.databases.first();
        self.databases.check_name_is_free(request.tenant, &request.name).await?;
        let database = self.choose(&request);
        if database == 0 {
            return first.create_bucket(author, request).await;
        }
        let shard = self.databases.get(database)?;
        let body =
            match shard.core.request(Write, Box::pin(shard.create_part(author, &request, BucketPart::Body(database)))).await {
                // Even if the body was committed, it has no name and is not a bucket. The creation has therefore failed.
                Err(StoreError::OutcomeUnknown(cause)) => return Err(StoreError::Unavailable(cause)),
                body => body?,
            };
        let owner_name = match first.create_part(author, &request, BucketPart::Name(body.id)).await {
            Ok(name_entry) => name_entry.owner_name.clone(),
            // The name may have been committed.
            Err(error @ StoreError::OutcomeUnknown(_)) => return Err(error),
            Err(error) => {
                // After a restore, a reconciliation names every body that it finds. If it has named this one, the bucket exists.
                if matches!(error, StoreError::BucketExists { .. })
                    && let Some(name_entry) = first.stored_bucket(body.id).await?
                {
                    name_entry.owner_name.into()
                } else {
                    self.delete_nameless_body(author, body.id).await;
                    return Err(error);
                }
            }
        };
        Ok(Arc::new(Bucket { owner_name, ..Bucket::clone(&body) }))
    }

    /// Undoes the first commit of a creation whose second commit has failed.
    async fn delete_nameless_body(&self, author: &Author, id: BucketId) {
        let step = author.as_step();
        if let Err(error) = self.route(id, Write, |store| store.delete_bucket(&step, id)).await {
            tracing::debug!(%error, "cannot delete an empty bucket without a name; leaving it");
        }
    }

    async fn delete(&self, author: &Author, id: BucketId) -> StoreResult<()> {
        self.route(id, Write, |store| store.delete_bucket(author, id)).await?;
        self.databases.finish_deletion(author, id).await
    }

    /// Follows a bucket's record in the first database to its body.
    async fn body_of(&self, name_entry: Option<Arc<Bucket>>) -> StoreResult<Option<Arc<Bucket>>> {
        let Some(name_entry) = name_entry else { return Ok(None) };
        if name_entry.id.database() == 0 {
            return Ok(Some(name_entry));
        }
        let store = self.of(name_entry.id)?;
        let body = store.core.request(Read, Box::pin(store.settings.bucket_body(&store.core, &name_entry))).await?;
        if body.is_none() {
            // This frees the name, or fails if the database may have lost the body.
            Box::pin(self.databases.owner_of_name(name_entry.tenant, &name_entry.name)).await?;
        }
        Ok(body)
    }
}

impl Databases {
    /// Fails unless a bucket can take this name (B18). Errors: [`StoreError::BucketExists`].
    async fn check_name_is_free(&self, tenant: TenantId, name: &BucketName) -> StoreResult<()> {
        Box::pin(self.check_names()).await?;
        match Box::pin(self.owner_of_name(tenant, name)).await? {
            Some(owner) => Err(StoreError::BucketExists { owner }),
            None => Ok(()),
        }
    }

    /// The owner of the bucket with this name. It bypasses the cache, and frees the name of a deleted bucket.
    async fn owner_of_name(&self, tenant: TenantId, name: &BucketName) -> StoreResult<Option<cairn_types::AccountId>> {
        let found = self.first().core.query(|catalog| catalog.bucket_by_name(tenant, name.clone())).await?;
        let Some(found) = found else { return Ok(None) };
        let store = self.get(found.id.database())?;
        match store.core.request(Read, Box::pin(self.free_name_if_deleted(found.id, &found.record))).await? {
            NameState::InUse => Ok(Some(found.record.owner)),
            NameState::Freed => Ok(None),
            NameState::AwaitsReview => Err(StoreError::Unavailable(
                "the bucket's catalog database may have lost it, and that has not been reviewed: see `cairn admin catalog status`"
                    .to_owned(),
            )),
        }
    }

    /// Frees the name of a bucket whose body was just deleted or moved to the trash. The bucket is listed until then.
    async fn finish_deletion(&self, author: &Author, id: BucketId) -> StoreResult<()> {
        if id.database() == 0 {
            return Ok(());
        }
        let databases = self.clone();
        let author = author.as_step();
        let unknown =
            |why: &str| StoreError::OutcomeUnknown(format!("the bucket was deleted, but its name may still be taken: {why}"));
        // Runs in its own task, so that it finishes even if the caller stops waiting.
        let task = cairn_jobs::spawn_bounded(async move { databases.remove_name(&author, id).await });
        let waited = self.get(id.database())?.core.request(Read, async { Ok::<_, StoreError>(task.await) }).await;
        let joined = waited.map_err(|error| unknown(&error.to_string()))?;
        let removed = joined.map_err(|_| unknown("the task was aborted"))?;
        removed.map_err(|error| unknown(&error.to_string()))
    }
}

/// Every gateway reconciles at its start and after a restore. The holder of the lease also does so periodically.
struct NameReconciler {
    router: Weak<ShardedStore>,
    context: Arc<Context>,
}

impl Job for NameReconciler {
    fn round(&mut self) -> Round<'_> {
        Box::pin(async {
            let Some(router) = self.router.upgrade() else { return Ok(false) };
            let has_lease = self.context.has_lease().await?;
            for (number, store) in router.databases.all().iter().enumerate().skip(1) {
                if let Err(error) = router.databases.reconcile_if_due(number, has_lease).await
                    && store.outage().is_none()
                {
                    self.context.record_error(error);
                }
            }
            Ok(false)
        })
    }
}

/// Maps a name to one of `count` shards, uniformly and identically on every gateway.
fn shard_of(tenant: TenantId, name: &str, count: usize) -> usize {
    let hash = xxh3_64_with_seed(name.as_bytes(), tenant.0);
    usize::try_from(hash % count.max(1) as u64).unwrap_or_default()
}

macro_rules! forward {
    ($($access:ident $method:ident($($name:ident: $type:ty),*) by $bucket:expr => $result:ty;)*) => {
        $(
            #[allow(clippy::elidable_lifetime_names, reason = "the methods with an author need it")]
            fn $method<'a>(&'a self, $($name: $type),*) -> BoxFuture<'a, StoreResult<$result>> {
                self.route($bucket, $access, move |store| store.$method($($name),*))
            }
        )*
    };
}

impl ObjectStore for ShardedStore {
    fn access_key<'a>(&'a self, access_key_id: &'a str) -> BoxFuture<'a, StoreResult<Option<Arc<AccessKey>>>> {
        self.databases.first().access_key(access_key_id)
    }

    fn credentials(&self) -> &dyn CredentialService {
        self.databases.first().credentials()
    }

    fn store_setting<'a>(&'a self, kind: Kind, name: &'a str) -> BoxFuture<'a, StoreResult<Option<Bytes>>> {
        self.databases.first().store_setting(kind, name)
    }

    fn change_store_setting<'a>(&'a self, author: &'a Author, request: ChangeStoreSetting) -> BoxFuture<'a, StoreResult<()>> {
        self.databases.first().change_store_setting(author, request)
    }

    fn bucket_by_id(&self, bucket: BucketId) -> BoxFuture<'_, StoreResult<Option<Arc<Bucket>>>> {
        Box::pin(async move { self.body_of(self.databases.first().bucket_by_id(bucket).await?).await })
    }

    fn account_name(&self, tenant: TenantId, account: cairn_types::AccountId) -> BoxFuture<'_, StoreResult<Option<String>>> {
        self.databases.first().account_name(tenant, account)
    }

    fn bucket<'a>(&'a self, tenant: TenantId, name: &'a str) -> BoxFuture<'a, StoreResult<Option<Arc<Bucket>>>> {
        Box::pin(async move { self.body_of(self.databases.first().bucket(tenant, name).await?).await })
    }

    fn create_bucket<'a>(&'a self, author: &'a Author, request: CreateBucket) -> BoxFuture<'a, StoreResult<Arc<Bucket>>> {
        Box::pin(self.create(author, request))
    }

    fn delete_bucket<'a>(&'a self, author: &'a Author, bucket: BucketId) -> BoxFuture<'a, StoreResult<()>> {
        Box::pin(self.delete(author, bucket))
    }

    fn wait_for_cache_expiry(&self) -> BoxFuture<'_, ()> {
        self.databases.first().wait_for_cache_expiry()
    }

    fn list_buckets(&self, request: ListBuckets) -> BoxFuture<'_, StoreResult<Page<Arc<Bucket>>>> {
        self.databases.first().list_buckets(request)
    }

    fn key_service(&self) -> &dyn KeyService {
        self.databases.first().key_service()
    }

    forward! {
        Read current_bucket(bucket: BucketId) by bucket => Bucket;
        Write configure_bucket(author: &'a Author, bucket: BucketId, setting: BucketSetting) by bucket => ();
        Write set_versioning(author: &'a Author, bucket: BucketId, versioning: Versioning) by bucket => ();
        Read head_object(request: GetObject) by request.bucket => ObjectHead;
        Read get_object(request: GetObject) by request.bucket => OpenObject;
        Read download_object(request: GetObject, expected: ExpectedRange<'a>) by request.bucket => OpenObject;
        Read object_parts(request: ObjectParts) by request.bucket => FoundParts;
        Write put_object(author: &'a Author, request: PutObject, body: &'a mut dyn ObjectBody) by request.bucket => Written;
        Write change_object(author: &'a Author, request: ChangeVersion) by request.bucket => Changed;
        Write delete_object(author: &'a Author, request: DeleteVersion) by request.bucket => Deleted;
        Write delete_objects(author: &'a Author, bucket: BucketId, targets: Vec<DeleteTarget>)
            by bucket => Vec<StoreResult<Deleted>>;
        Read list_objects(request: ListObjects) by request.scope.bucket => ObjectPage;
        Read list_versions(request: ListVersions) by request.scope.bucket => VersionPage;
        Write create_upload(author: &'a Author, request: CreateUpload) by request.bucket => UploadId;
        Read upload(upload: UploadName) by upload.bucket => FoundUpload;
        Write upload_part(author: &'a Author, request: UploadPart, body: &'a mut dyn ObjectBody)
            by request.upload.bucket => FoundUploadPart;
        Read list_parts(request: ListParts) by request.upload.bucket => Page<FoundUploadPart>;
        Read upload_for_completion(upload: UploadName) by upload.bucket => UploadState;
        Write complete_upload(author: &'a Author, request: CompleteUpload) by request.upload.bucket => Written;
        Write abort_upload(author: &'a Author, upload: UploadName) by upload.bucket => ();
        Read list_uploads(request: ListUploads) by request.scope.bucket => UploadPage;
    }

    fn copy_object<'a>(&'a self, author: &'a Author, request: CopyObject) -> BoxFuture<'a, StoreResult<Written>> {
        // Across databases the data is copied, because a blob and all its references must be in one database (B6).
        self.route_copy(request.source.bucket, request.bucket, move |source, target| {
            Box::pin(target.copy(author, source, request))
        })
    }

    fn copy_part<'a>(&'a self, author: &'a Author, request: CopyPart) -> BoxFuture<'a, StoreResult<FoundUploadPart>> {
        self.route_copy(request.source.bucket, request.upload.bucket, move |source, target| {
            Box::pin(target.put_part_copy(author, source, request))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn similar_names_are_spread_over_all_databases() {
        for count in 1..=5 {
            let mut counts = vec![0; count];
            for number in 0..1000 {
                counts[shard_of(TenantId::DEFAULT, &format!("bucket-{number}"), count)] += 1;
            }
            let fair = 1000 / count;
            assert!(counts.iter().all(|counts| (fair * 3 / 4..=fair * 5 / 4).contains(counts)), "{counts:?}");
        }
    }
}
