//! A store that is sharded over several catalog databases (ADR 16).
//!
//! Each database has its own [`Store`], with its own sessions, background jobs and collections in the zones. Shards never
//! coordinate commits, and an offline shard affects only its own buckets. A bucket is assigned to a shard when it is created and
//! stays there. Its id identifies the shard.
//!
//! The first database also holds tenants, accounts, keys, store settings and the names of all buckets. A bucket in another shard
//! therefore takes two commits to create and two to delete, the body first in both cases:
//!
//! - A body without a name is an empty, unreachable bucket that a crashed gateway left, and costs one row. If it is not empty,
//!   the first database has lost its name, and [`ShardedStore::reconcile`] restores it.
//! - A name without a body belongs to a deleted bucket and can be reused. A missing body is trusted only if its database has lost
//!   no commits (P5).

use std::sync::Arc;

use bytes::Bytes;
use cairn_catalog::{self as catalog, BucketPart};
use cairn_types::records::BucketRecord;
use cairn_types::{BucketId, TenantId, UploadId};
use futures::future::BoxFuture;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::api::{
    AccessKey, Author, Bucket, BucketConfig, BucketSetting, ChangeStoreSetting, ChangeVersion, Changed, CompleteUpload,
    CopyObject, CopyPart, CreateBucket, CreateUpload, CredentialService, DeleteTarget, DeleteVersion, Deleted, FoundParts,
    FoundUpload, FoundUploadPart, GetObject, Kind, ListBuckets, ListObjects, ListParts, ListScope, ListUploads, ListVersions,
    ObjectBody, ObjectHead, ObjectPage, ObjectParts, ObjectStore, OpenObject, Page, PutObject, StoreError, StoreResult, Tags,
    UploadName, UploadPage, UploadPart, UploadState, VersionPage, Versioning, Written,
};
use crate::databases::{Databases, buckets_of};
use crate::encryption::KeyService;
use crate::store::Store;

/// Completes what a gateway left between the two commits of a bucket.
const RECONCILIATION: &Author = &Author::job("Reconciliation", "reconciliation");

/// Routes each request to the shard of its bucket.
pub struct ShardedStore {
    databases: Databases,
    /// The numbers of the databases to which new buckets may be assigned.
    for_new_buckets: Vec<usize>,
}

/// The result of [`ShardedStore::reconcile`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Reconciled {
    /// The number of names of deleted buckets that were freed.
    pub freed: u64,
    /// The number of buckets whose lost name was restored.
    pub restored: u64,
    /// The number of buckets whose name could not be restored, because it is taken or their tenant or account is gone.
    pub unrestorable: u64,
}

impl ShardedStore {
    /// Whether the first database may have lost commits, including bucket names, that have not been reviewed (P5).
    pub async fn may_have_lost_names(&self) -> bool {
        has_unreviewed_loss(self.databases.first()).await.unwrap_or(true)
    }

    /// Assigns new buckets only to the databases with the numbers in `for_new_buckets`, which are in ascending order.
    #[must_use]
    pub fn new(databases: Databases, for_new_buckets: Vec<usize>) -> Arc<Self> {
        Arc::new(Self { databases, for_new_buckets })
    }

    fn of(&self, bucket: BucketId) -> StoreResult<&Arc<Store>> {
        self.databases.get(bucket.database())
    }

    /// Chooses a new bucket's database by a hash of its name, among the writable shards that accept buckets.
    fn choose(&self, request: &CreateBucket) -> usize {
        let is_ready = |number: &usize| self.databases.get(*number).is_ok_and(|store| store.is_ready());
        let ready: Vec<usize> = self.for_new_buckets.iter().copied().filter(is_ready).collect();
        let candidates = if ready.is_empty() { &self.for_new_buckets } else { &ready };
        candidates.get(shard_of(request.tenant, request.name.as_str(), candidates.len())).copied().unwrap_or_default()
    }

    async fn create(&self, author: &Author, request: CreateBucket) -> StoreResult<Arc<Bucket>> {
        let first = self.databases.first();
        // Bypasses the cache, whose entry may be for a deleted bucket.
        let (tenant, name) = (request.tenant, request.name.clone());
        let existing = first.core.query(|catalog| catalog.bucket_by_name(tenant, name.clone())).await?;
        if let Some(existing) = existing {
            let owner = existing.record.owner;
            if !self.free_name_if_deleted(&existing.into()).await? {
                return Err(StoreError::BucketExists { owner });
            }
        }
        let database = self.choose(&request);
        if database == 0 {
            return first.create_bucket(author, request).await;
        }
        let shard = self.databases.get(database)?;
        let body = shard.create_part(author, &request, BucketPart::Body(database)).await?;
        match first.create_part(author, &request, BucketPart::Name(body.id)).await {
            Ok(name_entry) => Ok(Arc::new(Bucket { owner_name: name_entry.owner_name.clone(), ..Bucket::clone(&body) })),
            // The name may have been committed.
            Err(error @ StoreError::OutcomeUnknown(_)) => Err(error),
            Err(error) => {
                if let Err(error) = shard.delete_bucket(&author.as_step(), body.id).await {
                    tracing::debug!(%error, "cannot delete an empty bucket without a name; leaving it");
                }
                Err(error)
            }
        }
    }

    /// Frees a name if its bucket was deleted, and returns whether it did.
    async fn free_name_if_deleted(&self, name_entry: &Bucket) -> StoreResult<bool> {
        let id = name_entry.id;
        if id.database() == 0 {
            return Ok(false);
        }
        let store = self.of(id)?;
        let body = store.core.query(|catalog| catalog.bucket(id)).await?;
        if body.is_some_and(|body| body.record.tenant == name_entry.tenant && body.record.name == name_entry.name) {
            return Ok(false);
        }
        if has_unreviewed_loss(store).await? {
            return Err(StoreError::Unavailable(
                "the bucket's catalog database may have lost it, and that has not been reviewed: see `cairn admin catalog status`"
                    .to_owned(),
            ));
        }
        delete_name(RECONCILIATION.clone(), Arc::clone(self.databases.first()), id).await?;
        Ok(true)
    }

    async fn delete(&self, author: &Author, id: BucketId) -> StoreResult<()> {
        self.of(id)?.delete_bucket(author, id).await?;
        if id.database() == 0 {
            return Ok(());
        }
        // Runs in its own task, so that it finishes even if the caller stops waiting. The bucket is listed until its name is
        // gone.
        let unknown =
            |why: &str| StoreError::OutcomeUnknown(format!("the bucket was deleted, but its name may still be taken: {why}"));
        match cairn_jobs::spawn_bounded(delete_name(author.as_step(), Arc::clone(self.databases.first()), id)).await {
            Ok(deleted) => deleted.map_err(|error| unknown(&error.to_string())),
            Err(_) => Err(unknown("the task was aborted")),
        }
    }

    /// Follows a bucket's record in the first database to its body.
    async fn body_of(&self, name_entry: Option<Arc<Bucket>>) -> StoreResult<Option<Arc<Bucket>>> {
        let Some(name_entry) = name_entry else { return Ok(None) };
        if name_entry.id.database() == 0 {
            return Ok(Some(name_entry));
        }
        let store = self.of(name_entry.id)?;
        let body = store.settings.bucket_body(&store.core, &name_entry).await?;
        if body.is_none() {
            self.free_name_if_deleted(&name_entry).await?;
        }
        Ok(body)
    }

    /// Repairs what gateways left when they crashed between the two commits, and restores names that the first database has lost.
    /// Buckets of a database that may itself have lost commits are skipped.
    ///
    /// # Errors
    /// If a database does not respond. The repairs made until then stay.
    pub async fn reconcile(&self) -> StoreResult<Reconciled> {
        let first = self.databases.first();
        let has_lost_commits = has_unreviewed_loss(first).await?;
        let mut reconciled = Reconciled::default();
        // Names are read first, because a bucket that is created meanwhile gets its body first.
        let mut names = buckets_of(first).await?;
        names.retain(|id, _| id.database() != 0);
        for shard in self.databases.additional() {
            let bodies = buckets_of(shard).await?;
            for (id, record) in bodies.iter().filter(|(id, _)| !names.contains_key(id)) {
                self.restore_name(*id, record, has_lost_commits, &mut reconciled).await?;
            }
            names.retain(|id, _| !bodies.contains_key(id));
        }
        for (id, record) in names {
            let name_entry =
                Bucket::from(catalog::FoundBucket { id, record, config: BucketConfig::default(), owner_name: String::new() });
            match self.free_name_if_deleted(&name_entry).await {
                Ok(is_free) => reconciled.freed += u64::from(is_free),
                Err(error) => tracing::warn!(name = %name_entry.name, %error, "cannot determine whether this bucket was deleted"),
            }
        }
        Ok(reconciled)
    }

    /// Restores a bucket's lost name. An empty bucket is skipped, since it may never have had one, unless the first database has
    /// lost commits.
    async fn restore_name(
        &self,
        id: BucketId,
        record: &BucketRecord,
        has_lost_commits: bool,
        reconciled: &mut Reconciled,
    ) -> StoreResult<()> {
        let versions =
            ListVersions { scope: ListScope { bucket: id, prefix: String::new(), delimiter: None, limit: 1 }, after: None };
        match self.of(id)?.list_versions(versions).await {
            Ok(page) if page.entries.is_empty() && !has_lost_commits => return Ok(()),
            Ok(_) => {}
            Err(StoreError::NoSuchBucket) => return Ok(()),
            Err(error) => return Err(error),
        }
        let first = self.databases.first();
        let has_name = async || first.core.query(|catalog| catalog.bucket(id)).await.map(|name_entry| name_entry.is_some());
        // The name may have been created since the names were read.
        if has_name().await? {
            return Ok(());
        }
        let BucketRecord { tenant, name, owner, object_ownership, .. } = record.clone();
        let request =
            CreateBucket { tenant, name, owner, tags: Tags::default(), config: Vec::new(), object_ownership, lock: None };
        match first.create_part(RECONCILIATION, &request, BucketPart::Name(id)).await {
            Ok(_) => reconciled.restored += 1,
            Err(error @ (StoreError::Busy(_) | StoreError::Unavailable(_) | StoreError::OutcomeUnknown(_))) => return Err(error),
            Err(_) if has_name().await? => {}
            Err(error) => {
                tracing::error!(name = %request.name, id = id.0, %error, "cannot restore a bucket's name");
                reconciled.unrestorable += 1;
            }
        }
        Ok(())
    }
}

/// Maps a name to one of `count` shards, uniformly and identically on every gateway.
fn shard_of(tenant: TenantId, name: &str, count: usize) -> usize {
    let hash = xxh3_64_with_seed(name.as_bytes(), tenant.0);
    usize::try_from(hash % count.max(1) as u64).unwrap_or_default()
}

/// Whether this database may have lost commits that have not been reviewed (P5).
async fn has_unreviewed_loss(store: &Store) -> StoreResult<bool> {
    Ok(store.core.query(|catalog| catalog.generations()).await?.has_unreviewed_loss())
}

async fn delete_name(author: Author, first: Arc<Store>, id: BucketId) -> StoreResult<()> {
    match first.delete_bucket(&author, id).await {
        Ok(()) | Err(StoreError::NoSuchBucket) => Ok(()),
        Err(error) => Err(error),
    }
}

macro_rules! forward {
    ($($method:ident($($name:ident: $type:ty),*) by $bucket:expr => $result:ty;)*) => {
        $(
            #[allow(clippy::elidable_lifetime_names, reason = "the methods with an author need it")]
            fn $method<'a>(&'a self, $($name: $type),*) -> BoxFuture<'a, StoreResult<$result>> {
                match self.of($bucket) {
                    Ok(store) => store.$method($($name),*),
                    Err(error) => Box::pin(std::future::ready(Err(error))),
                }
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

    forward! {
        current_bucket(bucket: BucketId) by bucket => Bucket;
        head_object(request: GetObject) by request.bucket => ObjectHead;
        get_object(request: GetObject) by request.bucket => OpenObject;
        object_parts(request: ObjectParts) by request.bucket => FoundParts;
        change_object(author: &'a Author, request: ChangeVersion) by request.bucket => Changed;
        delete_object(author: &'a Author, request: DeleteVersion) by request.bucket => Deleted;
        list_objects(request: ListObjects) by request.scope.bucket => ObjectPage;
        list_versions(request: ListVersions) by request.scope.bucket => VersionPage;
        create_upload(author: &'a Author, request: CreateUpload) by request.bucket => UploadId;
        upload(upload: UploadName) by upload.bucket => FoundUpload;
        list_parts(request: ListParts) by request.upload.bucket => Page<FoundUploadPart>;
        upload_for_completion(upload: UploadName) by upload.bucket => UploadState;
        complete_upload(author: &'a Author, request: CompleteUpload) by request.upload.bucket => Written;
        abort_upload(author: &'a Author, upload: UploadName) by upload.bucket => ();
        list_uploads(request: ListUploads) by request.scope.bucket => UploadPage;
    }

    fn configure_bucket<'a>(
        &'a self,
        author: &'a Author,
        bucket: BucketId,
        setting: BucketSetting,
    ) -> BoxFuture<'a, StoreResult<()>> {
        Box::pin(async move { self.of(bucket)?.configure_bucket(author, bucket, setting).await })
    }

    fn set_versioning<'a>(
        &'a self,
        author: &'a Author,
        bucket: BucketId,
        versioning: Versioning,
    ) -> BoxFuture<'a, StoreResult<()>> {
        Box::pin(async move { self.of(bucket)?.set_versioning(author, bucket, versioning).await })
    }

    fn key_service(&self) -> &dyn KeyService {
        self.databases.first().key_service()
    }

    fn put_object<'a>(
        &'a self,
        author: &'a Author,
        request: PutObject,
        body: &'a mut dyn ObjectBody,
    ) -> BoxFuture<'a, StoreResult<Written>> {
        match self.of(request.bucket) {
            Ok(store) => store.put_object(author, request, body),
            Err(error) => Box::pin(std::future::ready(Err(error))),
        }
    }

    fn delete_objects<'a>(
        &'a self,
        author: &'a Author,
        bucket: BucketId,
        targets: Vec<DeleteTarget>,
    ) -> BoxFuture<'a, StoreResult<Vec<StoreResult<Deleted>>>> {
        Box::pin(async move { self.of(bucket)?.delete_objects(author, bucket, targets).await })
    }

    fn copy_object<'a>(&'a self, author: &'a Author, request: CopyObject) -> BoxFuture<'a, StoreResult<Written>> {
        // Across databases the data is copied, because a blob and all its references must be in one database (B6).
        Box::pin(async move { self.of(request.bucket)?.copy(author, self.of(request.source.bucket)?, request).await })
    }

    fn upload_part<'a>(
        &'a self,
        author: &'a Author,
        request: UploadPart,
        body: &'a mut dyn ObjectBody,
    ) -> BoxFuture<'a, StoreResult<FoundUploadPart>> {
        match self.of(request.upload.bucket) {
            Ok(store) => store.upload_part(author, request, body),
            Err(error) => Box::pin(std::future::ready(Err(error))),
        }
    }

    fn copy_part<'a>(&'a self, author: &'a Author, request: CopyPart) -> BoxFuture<'a, StoreResult<FoundUploadPart>> {
        Box::pin(
            async move { self.of(request.upload.bucket)?.put_part_copy(author, self.of(request.source.bucket)?, request).await },
        )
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
