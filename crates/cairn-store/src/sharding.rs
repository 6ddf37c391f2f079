//! A store with several catalog databases (ADR 16).
//!
//! Each database has a [`Store`] of its own, with its own sessions, workers and collections in the zones: what one commits, no other has to know, and one that is away takes its own
//! buckets with it and nothing else. A bucket is given to one of them when it is made and stays there; its id says which one that is.
//!
//! The first database keeps what is asked for by name, too: tenants, accounts, keys, and the names of all buckets. So a bucket of another one is made by two commits, its
//! body first, and removed by two, its body first:
//!
//! - a body without a name is an empty bucket that nobody can reach, left by a gateway that ended in between. It costs a row. Where it holds something, the first database has forgotten
//!   its name, and [`DividedStore::tidy`] gives it back;
//! - a name without a body is a bucket that was removed, and whoever wants the name takes it. That a body is not there is believed only where its database has forgotten nothing (P5).

use std::collections::BTreeMap;
use std::sync::Arc;

use cairn_catalog::state::tables;
use cairn_catalog::{self as catalog, BucketPart, CatalogError, ListRows};
use cairn_types::codec::Record;
use cairn_types::records::BucketRecord;
use cairn_types::{BucketId, TenantId, UploadId};
use futures::future::BoxFuture;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::api::{
    AccessKey, Bucket, BucketConfig, BucketConfigChange, ChangeObject, Changed, CompleteUpload, CopyObject, CopyPart,
    CreateBucket, CreateUpload, DeleteObject, DeleteTarget, Deleted, FoundParts, GetObject, ListBuckets, ListObjects, ListParts,
    ListUploads, ListVersions, LockConfiguration, ObjectBody, ObjectHead, ObjectOwnership, ObjectPage, ObjectParts, ObjectStore,
    OpenObject, Page, Part, PublicAccessBlock, PutObject, Quota, StoreError, StoreResult, Tags, Upload, UploadName, UploadPage,
    UploadPart, UploadState, VersionPage, Versioning, Written,
};
use crate::convert;
use crate::store::Store;

/// Rows in a page of names or bodies.
const ROWS_PAGE: u32 = 1000;

/// One of a store's catalog databases.
pub struct Division {
    /// All that hangs on it.
    pub store: Arc<Store>,
    /// Whether new buckets may be given to it.
    pub takes_buckets: bool,
}

/// See the module's documentation.
pub struct DividedStore {
    /// In the order of their numbers; the first one is always there.
    first: Division,
    further: Vec<Division>,
}

/// What [`DividedStore::tidy`] did.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Tidied {
    /// Names whose buckets were removed: they are free again.
    pub freed: u64,
    /// Buckets that had no name any more: they have theirs again.
    pub named: u64,
    /// Of these, buckets that could not have it: another one has taken it meanwhile, or their tenant or account is gone.
    pub nameless: u64,
}

impl DividedStore {
    /// Whether the first database may have forgotten something, and nobody has looked (P5): names of buckets among it.
    pub async fn may_lack_names(&self) -> bool {
        may_lack(&self.first.store).await.unwrap_or(true)
    }

    /// Over these databases, in the order of their numbers.
    #[must_use]
    pub fn new(first: Division, further: Vec<Division>) -> Arc<Self> {
        Arc::new(Self { first, further })
    }

    fn division(&self, database: usize) -> Option<&Division> {
        match database.checked_sub(1) {
            None => Some(&self.first),
            Some(place) => self.further.get(place),
        }
    }

    /// Whose bucket this is. One of a database that was added since this gateway started is not its own: it would write where nobody else looks.
    fn of(&self, bucket: BucketId) -> StoreResult<&Arc<Store>> {
        let database = bucket.database();
        let unknown = || StoreError::Unavailable(format!("this gateway was started without the catalog database {database}"));
        self.division(database).map(|division| &division.store).ok_or_else(unknown)
    }

    /// Which database a new bucket is given to: by its name, among those that take buckets and can be written to now.
    fn choose(&self, request: &CreateBucket) -> usize {
        let all = || std::iter::once(&self.first).chain(&self.further).enumerate();
        let takes = |is_ready: bool| {
            let able = all().filter(move |(_, division)| division.takes_buckets && (!is_ready || division.store.is_ready()));
            able.map(|(number, _)| number).collect::<Vec<_>>()
        };
        let mut among = takes(true);
        if among.is_empty() {
            among = takes(false);
        }
        among.get(place_of(request.tenant, request.name.as_str(), among.len())).copied().unwrap_or_default()
    }

    async fn create(&self, request: CreateBucket) -> StoreResult<Arc<Bucket>> {
        let first = &self.first.store;
        // As it stands now: what is remembered may have been removed meanwhile.
        let (tenant, name) = (request.tenant, request.name.clone());
        let there = first.core.ask(|catalog| catalog.bucket_by_name(tenant, name.clone())).await?;
        if let Some(there) = there {
            let owner = there.record.owner;
            if !self.forget_removed(&convert::bucket(there)).await? {
                return Err(StoreError::BucketExists { owner });
            }
        }
        let database = self.choose(&request);
        let Some(division) = self.division(database).filter(|_| database != 0) else {
            return first.create_bucket(request).await;
        };
        let body = division.store.create_part(&request, BucketPart::Body(database)).await?;
        match first.create_part(&request, BucketPart::Name(body.id)).await {
            Ok(named) => Ok(Arc::new(Bucket { owner_name: named.owner_name.clone(), ..Bucket::clone(&body) })),
            // It may have its name.
            Err(error @ StoreError::OutcomeUnknown(_)) => Err(error),
            Err(error) => {
                if let Err(error) = division.store.delete_bucket(body.id).await {
                    tracing::debug!(%error, "an empty bucket without a name is left for later");
                }
                Err(error)
            }
        }
    }

    /// Gives a name free whose bucket was removed; says whether it was one.
    async fn forget_removed(&self, named: &Bucket) -> StoreResult<bool> {
        let id = named.id;
        if id.database() == 0 {
            return Ok(false);
        }
        let store = self.of(id)?;
        let body = store.core.ask(|catalog| catalog.bucket(id)).await?;
        if body.is_some_and(|body| body.record.tenant == named.tenant && body.record.name == named.name) {
            return Ok(false);
        }
        if may_lack(store).await? {
            return Err(StoreError::Unavailable(
                "the bucket's catalog database may have forgotten it, and nobody has looked: see `cairn admin catalog status`"
                    .to_owned(),
            ));
        }
        forget_name(Arc::clone(&self.first.store), id).await?;
        Ok(true)
    }

    async fn delete(&self, id: BucketId) -> StoreResult<()> {
        self.of(id)?.delete_bucket(id).await?;
        if id.database() == 0 {
            return Ok(());
        }
        // To its end, whoever asked: until its name is gone, the bucket is listed.
        let unknown =
            |why: &str| StoreError::OutcomeUnknown(format!("the bucket is removed, and its name may still be taken: {why}"));
        match tokio::spawn(forget_name(Arc::clone(&self.first.store), id)).await {
            Ok(forgotten) => forgotten.map_err(|error| unknown(&error.to_string())),
            Err(_) => Err(unknown("that was given up")),
        }
    }

    async fn find(&self, tenant: TenantId, name: &str) -> StoreResult<Option<Arc<Bucket>>> {
        let Some(named) = self.first.store.bucket(tenant, name).await? else { return Ok(None) };
        if named.id.database() == 0 {
            return Ok(Some(named));
        }
        let store = self.of(named.id)?;
        let body = store.settings.bucket_body(&store.core, &named).await?;
        if body.is_none() {
            self.forget_removed(&named).await?;
        }
        Ok(body)
    }

    /// Puts right what gateways have left that ended between two commits, and what the first database has forgotten. What belongs to a database that may have forgotten something
    /// itself is left for later.
    ///
    /// # Errors
    /// Where a database does not answer; what was done by then is done.
    pub async fn tidy(&self) -> StoreResult<Tidied> {
        let first = &self.first.store;
        let has_forgotten = may_lack(first).await?;
        let mut tidied = Tidied::default();
        // Names first: what is made meanwhile has its body already.
        let mut names = buckets_of(first).await?;
        names.retain(|id, _| id.database() != 0);
        for division in &self.further {
            let bodies = buckets_of(&division.store).await?;
            for (id, record) in bodies.iter().filter(|(id, _)| !names.contains_key(id)) {
                self.give_name_back(*id, record, has_forgotten, &mut tidied).await?;
            }
            names.retain(|id, _| !bodies.contains_key(id));
        }
        for (id, record) in names {
            let named =
                convert::bucket(catalog::FoundBucket { id, record, config: BucketConfig::default(), owner_name: String::new() });
            match self.forget_removed(&named).await {
                Ok(is_free) => tidied.freed += u64::from(is_free),
                Err(error) => tracing::warn!(name = %named.name, %error, "whether this bucket was removed cannot be said now"),
            }
        }
        Ok(tidied)
    }

    /// Gives a bucket its name back that it has lost. An empty one may never have had one, unless the first database has forgotten something.
    async fn give_name_back(
        &self,
        id: BucketId,
        record: &BucketRecord,
        has_forgotten: bool,
        tidied: &mut Tidied,
    ) -> StoreResult<()> {
        let versions = ListVersions { bucket: id, prefix: String::new(), delimiter: None, after: None, limit: 1 };
        match self.of(id)?.list_versions(versions).await {
            Ok(page) if page.entries.is_empty() && !has_forgotten => return Ok(()),
            Ok(_) => {}
            Err(StoreError::NoSuchBucket) => return Ok(()),
            Err(error) => return Err(error),
        }
        let first = &self.first.store;
        let has_name = async || first.core.ask(|catalog| catalog.bucket(id)).await.map(|named| named.is_some());
        // It may have been made since names were read.
        if has_name().await? {
            return Ok(());
        }
        let BucketRecord { tenant, name, owner, object_ownership, .. } = record.clone();
        let request = CreateBucket { tenant, name, owner, tags: Tags::default(), object_ownership, lock: None };
        match first.create_part(&request, BucketPart::Name(id)).await {
            Ok(_) => tidied.named += 1,
            Err(error @ (StoreError::Busy(_) | StoreError::Unavailable(_) | StoreError::OutcomeUnknown(_))) => return Err(error),
            Err(_) if has_name().await? => {}
            Err(error) => {
                tracing::error!(name = %request.name, id = id.0, %error, "a bucket cannot have its name back");
                tidied.nameless += 1;
            }
        }
        Ok(())
    }
}

/// Which of so many a name falls to: evenly, and the same for every gateway.
fn place_of(tenant: TenantId, name: &str, count: usize) -> usize {
    let hash = xxh3_64_with_seed(name.as_bytes(), tenant.0);
    usize::try_from(hash % count.max(1) as u64).unwrap_or_default()
}

/// Whether this database may have forgotten something, and nobody has looked (P5).
async fn may_lack(store: &Store) -> StoreResult<bool> {
    Ok(store.core.ask(|catalog| catalog.generations()).await?.may_lack())
}

async fn forget_name(first: Arc<Store>, id: BucketId) -> StoreResult<()> {
    match first.delete_bucket(id).await {
        Ok(()) | Err(StoreError::NoSuchBucket) => Ok(()),
        Err(error) => Err(error),
    }
}

/// The buckets that a catalog has a record of, whether or not they have a name there.
pub(crate) async fn buckets_of(store: &Store) -> StoreResult<BTreeMap<BucketId, BucketRecord>> {
    let damaged = |error: CatalogError| StoreError::Damaged(error.to_string());
    let mut found = BTreeMap::new();
    let mut after = None;
    loop {
        let request = ListRows { table: tables::BUCKETS, after: after.clone(), limit: ROWS_PAGE };
        let page = store.core.ask(|catalog| catalog.rows(request.clone())).await?;
        for (key, value) in &page.rows {
            let id = BucketId(tables::read_number(key).map_err(damaged)?);
            found.insert(id, BucketRecord::decode(value).map_err(|error| StoreError::Damaged(error.to_string()))?);
        }
        after = page.rows.last().map(|(key, _)| key.clone());
        if !page.is_truncated {
            return Ok(found);
        }
    }
}

impl Store {
    /// One of the two commits that make a bucket of another database than the first.
    async fn create_part(&self, request: &CreateBucket, part: BucketPart) -> StoreResult<Arc<Bucket>> {
        let CreateBucket { tenant, name, owner, tags, object_ownership, lock } = request.clone();
        let versioning = convert::first_versioning(lock.is_some());
        let request = catalog::CreateBucket { tenant, name, owner, versioning, tags, object_ownership, lock, part };
        self.change_settings(|catalog| catalog.create_bucket(request.clone())).await.map(convert::bucket)
    }
}

macro_rules! forward {
    ($($method:ident($request:ident: $type:ty) by $bucket:expr => $answer:ty;)*) => {
        $(
            fn $method(&self, $request: $type) -> BoxFuture<'_, StoreResult<$answer>> {
                match self.of($bucket) {
                    Ok(store) => store.$method($request),
                    Err(error) => Box::pin(std::future::ready(Err(error))),
                }
            }
        )*
    };
}

impl ObjectStore for DividedStore {
    fn access_key<'a>(&'a self, access_key_id: &'a str) -> BoxFuture<'a, StoreResult<Option<Arc<AccessKey>>>> {
        self.first.store.access_key(access_key_id)
    }

    fn bucket<'a>(&'a self, tenant: TenantId, name: &'a str) -> BoxFuture<'a, StoreResult<Option<Arc<Bucket>>>> {
        Box::pin(self.find(tenant, name))
    }

    fn create_bucket(&self, request: CreateBucket) -> BoxFuture<'_, StoreResult<Arc<Bucket>>> {
        Box::pin(self.create(request))
    }

    fn delete_bucket(&self, bucket: BucketId) -> BoxFuture<'_, StoreResult<()>> {
        Box::pin(self.delete(bucket))
    }

    fn until_deletions_are_known(&self) -> BoxFuture<'_, ()> {
        self.first.store.until_deletions_are_known()
    }

    fn list_buckets(&self, request: ListBuckets) -> BoxFuture<'_, StoreResult<Page<Arc<Bucket>>>> {
        self.first.store.list_buckets(request)
    }

    forward! {
        bucket_config(bucket: BucketId) by bucket => BucketConfig;
        head_object(request: GetObject) by request.bucket => ObjectHead;
        get_object(request: GetObject) by request.bucket => OpenObject;
        object_parts(request: ObjectParts) by request.bucket => FoundParts;
        change_object(request: ChangeObject) by request.bucket => Changed;
        delete_object(request: DeleteObject) by request.bucket => Deleted;
        list_objects(request: ListObjects) by request.bucket => ObjectPage;
        list_versions(request: ListVersions) by request.bucket => VersionPage;
        create_upload(request: CreateUpload) by request.bucket => UploadId;
        upload(upload: UploadName) by upload.bucket => Arc<Upload>;
        list_parts(request: ListParts) by request.upload.bucket => Page<Part>;
        upload_for_completion(upload: UploadName) by upload.bucket => UploadState;
        complete_upload(request: CompleteUpload) by request.upload.bucket => Written;
        abort_upload(upload: UploadName) by upload.bucket => ();
        list_uploads(request: ListUploads) by request.bucket => UploadPage;
    }

    fn change_bucket_config(&self, bucket: BucketId, change: BucketConfigChange) -> BoxFuture<'_, StoreResult<()>> {
        Box::pin(async move { self.of(bucket)?.change_bucket_config(bucket, change).await })
    }

    fn set_public_access_block(&self, bucket: BucketId, block: Option<PublicAccessBlock>) -> BoxFuture<'_, StoreResult<()>> {
        Box::pin(async move { self.of(bucket)?.set_public_access_block(bucket, block).await })
    }

    fn set_object_ownership(&self, bucket: BucketId, ownership: ObjectOwnership) -> BoxFuture<'_, StoreResult<()>> {
        Box::pin(async move { self.of(bucket)?.set_object_ownership(bucket, ownership).await })
    }

    fn set_object_lock(&self, bucket: BucketId, lock: LockConfiguration) -> BoxFuture<'_, StoreResult<()>> {
        Box::pin(async move { self.of(bucket)?.set_object_lock(bucket, lock).await })
    }

    fn set_quota(&self, bucket: BucketId, quota: Quota) -> BoxFuture<'_, StoreResult<()>> {
        Box::pin(async move { self.of(bucket)?.set_quota(bucket, quota).await })
    }

    fn set_versioning(&self, bucket: BucketId, versioning: Versioning) -> BoxFuture<'_, StoreResult<()>> {
        Box::pin(async move { self.of(bucket)?.set_versioning(bucket, versioning).await })
    }

    fn put_object<'a>(&'a self, request: PutObject, body: &'a mut dyn ObjectBody) -> BoxFuture<'a, StoreResult<Written>> {
        match self.of(request.bucket) {
            Ok(store) => store.put_object(request, body),
            Err(error) => Box::pin(std::future::ready(Err(error))),
        }
    }

    fn delete_objects(
        &self,
        bucket: BucketId,
        targets: Vec<DeleteTarget>,
    ) -> BoxFuture<'_, StoreResult<Vec<StoreResult<Deleted>>>> {
        Box::pin(async move { self.of(bucket)?.delete_objects(bucket, targets).await })
    }

    fn copy_object(&self, request: CopyObject) -> BoxFuture<'_, StoreResult<Written>> {
        // Across databases the bytes are copied, too: a blob and all that refers to it are in one (B6).
        Box::pin(async move { self.of(request.bucket)?.copy(self.of(request.source.bucket)?, request).await })
    }

    fn upload_part<'a>(&'a self, request: UploadPart, body: &'a mut dyn ObjectBody) -> BoxFuture<'a, StoreResult<Part>> {
        match self.of(request.upload.bucket) {
            Ok(store) => store.upload_part(request, body),
            Err(error) => Box::pin(std::future::ready(Err(error))),
        }
    }

    fn copy_part(&self, request: CopyPart) -> BoxFuture<'_, StoreResult<Part>> {
        Box::pin(async move { self.of(request.upload.bucket)?.put_part_copy(self.of(request.source.bucket)?, request).await })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_that_differ_by_a_digit_fall_to_all_databases() {
        for count in 1..=5 {
            let mut fallen = vec![0; count];
            for number in 0..1000 {
                fallen[place_of(TenantId::DEFAULT, &format!("bucket-{number}"), count)] += 1;
            }
            let fair = 1000 / count;
            assert!(fallen.iter().all(|fallen| (fair * 3 / 4..=fair * 5 / 4).contains(fallen)), "{fallen:?}");
        }
    }
}
