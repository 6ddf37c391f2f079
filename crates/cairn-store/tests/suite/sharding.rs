//! A store that is sharded over several catalog databases (ADR 16).

mod names;
mod outages;
mod settings;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use cairn_catalog::InMemoryCatalog;
use cairn_catalog::state::Command;
use cairn_store::api::{
    Author, Bucket, CopyObject, CopyPart, CreateBucket, CreateUpload, DeleteTarget, DeleteVersion, Digests, GetObject,
    ListBuckets, ObjectOwnership, ObjectStore, PutObject, SourceVersion, StorageClass, StoreError, StoreResult, UploadAttributes,
    UploadName, Versioning, WriteCondition,
};
use cairn_store::sharding::{Reconciled, ShardedStore};
use cairn_store::{Databases, Store, StoreConfig};
use cairn_testkit::faulty_zone::FaultyZone;
use cairn_types::{Incarnation, ObjectMetadata, TenantId};
use cairn_zone::memory::MemoryZone;

use crate::common::faulty_catalog::{Fault, Faults};
use crate::common::{Body, MIB, World, key, limits, md5, quick, read, sample, start};
use cairn_testkit::test_store::register_zones;

/// The first database, and a second one that gets all new buckets.
struct Two {
    first: World,
    catalog: Arc<InMemoryCatalog>,
    faults: Arc<Faults>,
    second: Arc<Store>,
    databases: Databases,
    router: Arc<ShardedStore>,
}

impl Two {
    async fn new() -> Self {
        let first = World::new().await;
        let catalog = Arc::new(InMemoryCatalog::in_memory_with_lag(limits(), first.clock.clone(), 3));
        register_zones(&catalog, Incarnation(1)).await;
        let zones = [4, 5, 6].map(|seed| FaultyZone::new(Arc::new(MemoryZone::new(Incarnation(1))), seed));
        let faults = Arc::new(Faults::default());
        let config = StoreConfig { database: 1, waiting_requests_max: 4, ..quick() };
        let second = start(&catalog, &faults, &zones, &first.random, &config);
        let databases = Databases::new(&first.store, [second.clone()]);
        let router = ShardedStore::new(databases.clone(), vec![1]);
        Self { first, catalog, faults, second, databases, router }
    }

    /// Forgets what the gateway knows about the bucket names, and assigns new buckets to these databases.
    fn restart(&mut self, for_new_buckets: Vec<usize>) {
        self.databases = Databases::new(&self.first.store, [self.second.clone()]);
        self.router = ShardedStore::new(self.databases.clone(), for_new_buckets);
    }

    async fn create(&self, name: &str) -> StoreResult<Arc<Bucket>> {
        let request = CreateBucket {
            tenant: TenantId::DEFAULT,
            name: name.parse().unwrap(),
            owner: self.first.account,
            tags: vec![("team".to_owned(), "alps".to_owned())],
            config: Vec::new(),
            object_ownership: ObjectOwnership::ObjectWriter,
            lock: None,
        };
        self.router.create_bucket(Author::TEST, request).await
    }

    async fn find(&self, name: &str) -> Option<Arc<Bucket>> {
        self.router.bucket(TenantId::DEFAULT, name).await.unwrap()
    }

    async fn listed(&self) -> Vec<String> {
        let request = ListBuckets {
            tenant: TenantId::DEFAULT,
            prefix: String::new(),
            after: None,
            limit: 100,
            with_owners: false,
            with_config: true,
        };
        let page = self.router.list_buckets(request).await.unwrap();
        page.entries.iter().map(|bucket| bucket.name.to_string()).collect()
    }

    async fn put(&self, bucket: &Bucket, name: &str, bytes: &Bytes) -> StoreResult<()> {
        let request = PutObject { bucket: bucket.id, ..self.first.put_request(name) };
        self.router.put_object(Author::TEST, request, &mut Body::new(bytes)).await.map(|_| ())
    }

    async fn get(&self, bucket: &Bucket, name: &str) -> StoreResult<Bytes> {
        let request = GetObject { bucket: bucket.id, key: key(name), version_id: None, part_number: None };
        let opened = self.router.get_object(request).await?;
        read(opened.content, 0..opened.head.length).await
    }

    async fn source(&self, bucket: &Bucket, name: &str) -> SourceVersion {
        let request = GetObject { bucket: bucket.id, key: key(name), version_id: None, part_number: None };
        let head = self.router.head_object(request).await.unwrap();
        SourceVersion { bucket: bucket.id, key: key(name), version_id: head.version_id, sequence: head.sequence }
    }
}

#[tokio::test(start_paused = true)]
async fn a_bucket_of_another_database_is_like_any_other() {
    let two = Two::new().await;
    let made = two.create("far").await.unwrap();
    assert_eq!((made.id.database(), made.owner, &*made.owner_name), (1, two.first.account, "root"));
    assert_eq!(made.object_ownership, ObjectOwnership::ObjectWriter);
    assert_eq!(two.find("far").await.as_ref(), Some(&made));
    assert_eq!(two.listed().await, ["bucket", "far"]);
    let tags = cairn_store::api::BucketTagsRecord { tags: vec![("team".to_owned(), "alps".to_owned())] };
    assert_eq!(two.router.bucket_config(made.id).await.unwrap().get(), Ok(Some(&tags)));
    assert_eq!(two.create("far").await, Err(StoreError::BucketExists { owner: two.first.account }));
    // The next request sees a changed setting.
    two.router.set_versioning(Author::TEST, made.id, Versioning::Enabled).await.unwrap();
    assert_eq!(two.find("far").await.unwrap().versioning, Versioning::Enabled);

    let bytes = sample(3 * MIB, 1);
    two.put(&made, "a", &bytes).await.unwrap();
    assert_eq!(two.get(&made, "a").await.unwrap(), bytes);
    assert_eq!(two.second.usage(made.id).await.unwrap().objects, 1);
    assert!(two.first.referenced().await.is_empty(), "the first database has none of the bucket's blobs");
    assert_eq!(two.router.delete_bucket(Author::TEST, made.id).await, Err(StoreError::BucketNotEmpty));
    assert_eq!(two.find("far").await.unwrap().id, made.id);
    let version = two.source(&made, "a").await.version_id;
    let target =
        DeleteTarget { key: key("a"), version_id: Some(version), condition: WriteCondition::None, bypasses_governance: false };
    two.router.delete_object(Author::TEST, DeleteVersion { bucket: made.id, target }).await.unwrap();
    two.router.delete_bucket(Author::TEST, made.id).await.unwrap();
    assert_eq!((two.find("far").await, two.listed().await), (None, vec!["bucket".to_owned()]));
    assert_eq!(two.put(&made, "b", &bytes).await, Err(StoreError::NoSuchBucket));
    assert_ne!(two.create("far").await.unwrap().id, made.id);
}

/// B6: a blob and all its references are in one database.
#[tokio::test(start_paused = true)]
async fn copies_between_databases_copy_the_bytes() {
    let two = Two::new().await;
    let far = two.create("far").await.unwrap();
    let near = two.first.bucket.clone();
    let bytes = sample(2 * MIB + 7, 2);
    for (from, to) in [(&near, &far), (&far, &near)] {
        two.put(from, "source", &bytes).await.unwrap();
        let request = CopyObject {
            bucket: to.id,
            etag: md5(&bytes),
            ..two.first.copy_request(two.source(from, "source").await, "copy").await
        };
        assert_eq!(two.router.copy_object(Author::TEST, request).await.unwrap().etag, md5(&bytes));
        assert_eq!(two.get(to, "copy").await.unwrap(), bytes);

        let metadata = ObjectMetadata::default();
        let storage_class = StorageClass::Standard;
        let attributes = UploadAttributes { metadata, tags: Vec::new(), checksum: None, lock: None, storage_class };
        let request = CreateUpload { bucket: to.id, key: key("parts"), initiator: two.first.account, attributes };
        let upload_id = two.router.create_upload(Author::TEST, request).await.unwrap();
        let range = 5..u64::try_from(MIB).unwrap();
        let part = CopyPart {
            upload: UploadName { bucket: to.id, key: key("parts"), upload_id },
            part_number: 1,
            source: two.source(from, "source").await,
            range: range.clone(),
            digests: Digests { etag: md5(b"x"), checksum: None },
        };
        assert_eq!(two.router.copy_part(Author::TEST, part).await.unwrap().length, range.end - range.start);
    }
}

fn is_creation(command: &Command) -> bool {
    matches!(command, Command::CreateBucket(_))
}

fn is_removal(command: &Command) -> bool {
    matches!(command, Command::DeleteBucket(_))
}

#[tokio::test(start_paused = true)]
async fn a_bucket_exists_only_with_its_name() {
    let two = Two::new().await;
    // The body is created, but the first database does not store the name, with or without saying so.
    for fault in [Fault::Offline, Fault::UnknownUndone] {
        two.first.faults.on_commands(fault, u32::MAX, is_creation);
        assert!(two.create("far").await.is_err());
        two.first.faults.heal();
        assert_eq!(two.find("far").await, None, "{fault:?}");
    }
    // The name is stored, but the response is lost.
    two.first.faults.on_commands(Fault::UnknownDone, 1, is_creation);
    assert!(matches!(two.create("far").await, Err(StoreError::OutcomeUnknown(_))));
    let far = two.find("far").await.unwrap();
    two.put(&far, "a", &sample(10, 3)).await.unwrap();
    assert_eq!(two.create("far").await, Err(StoreError::BucketExists { owner: two.first.account }));
    // Empty buckets without names are left alone.
    assert_eq!(two.databases.reconcile().await.unwrap(), Reconciled::default());
    assert_eq!(two.listed().await, ["bucket", "far"]);
}

#[tokio::test(start_paused = true)]
async fn a_name_whose_bucket_was_removed_is_free() {
    let two = Two::new().await;
    let remove_by_half = async |name: &str| {
        let far = two.create(name).await.unwrap();
        two.first.faults.on_commands(Fault::UnknownUndone, u32::MAX, is_removal);
        assert!(matches!(two.router.delete_bucket(Author::TEST, far.id).await, Err(StoreError::OutcomeUnknown(_))));
        two.first.faults.heal();
        far.id
    };
    let before = remove_by_half("one").await;
    assert_ne!(two.create("one").await.unwrap().id, before);
    remove_by_half("two").await;
    assert_eq!(two.listed().await, ["bucket", "one", "two"]);
    assert_eq!(two.find("two").await, None);
    assert_eq!(two.listed().await, ["bucket", "one"], "a lookup completes the interrupted deletion");
    // A missing body is not trusted in a database that may have lost commits (P5).
    remove_by_half("three").await;
    two.faults.has_unreviewed_loss.store(true, Ordering::SeqCst);
    assert!(matches!(two.create("three").await, Err(StoreError::Unavailable(_))));
    assert!(matches!(two.router.bucket(TenantId::DEFAULT, "three").await, Err(StoreError::Unavailable(_))));
    assert_eq!(two.databases.reconcile().await.unwrap(), Reconciled::default());
    assert_eq!(two.listed().await, ["bucket", "one", "three"]);
    two.faults.has_unreviewed_loss.store(false, Ordering::SeqCst);
    assert_eq!(two.databases.reconcile().await.unwrap(), Reconciled { freed: 1, ..Reconciled::default() });
    assert_eq!(two.listed().await, ["bucket", "one"]);
}

#[tokio::test(start_paused = true)]
async fn names_that_the_first_database_has_lost_are_restored() {
    let two = Two::new().await;
    let full = two.create("full").await.unwrap();
    let taken = two.create("taken").await.unwrap();
    let empty = two.create("empty").await.unwrap();
    let bytes = sample(MIB, 4);
    two.put(&full, "a", &bytes).await.unwrap();
    two.put(&taken, "a", &bytes).await.unwrap();
    for bucket in [&full, &taken, &empty] {
        // Simulates a restore from an older backup.
        two.first.store.delete_bucket(Author::TEST, bucket.id).await.unwrap();
    }
    let other = two.create("taken").await.unwrap();
    assert_eq!(two.databases.reconcile().await.unwrap(), Reconciled { freed: 0, restored: 1, unrestorable: 1 });
    assert_eq!(two.listed().await, ["bucket", "full", "taken"]);
    // An empty bucket may never have had a name, unless the first database is known to have lost commits.
    two.first.faults.has_unreviewed_loss.store(true, Ordering::SeqCst);
    assert_eq!(two.databases.reconcile().await.unwrap(), Reconciled { freed: 0, restored: 1, unrestorable: 1 });
    assert_eq!(two.listed().await, ["bucket", "empty", "full", "taken"]);
    let found = two.find("full").await.unwrap();
    assert_eq!(two.get(&found, "a").await.unwrap(), bytes);
    assert_eq!(two.find("taken").await.unwrap().id, other.id);
    assert!(two.catalog.bucket(taken.id).await.unwrap().is_some(), "a bucket with objects is never removed");
}

#[tokio::test(start_paused = true)]
async fn an_offline_database_affects_only_its_own_buckets() {
    let two = Two::new().await;
    let far = two.create("far").await.unwrap();
    let near = two.first.bucket.clone();
    let bytes = sample(100, 5);
    two.faults.on_all(Fault::Offline);
    tokio::time::sleep(std::time::Duration::from_secs(2)).await;
    two.put(&near, "a", &bytes).await.unwrap();
    assert_eq!(two.get(&near, "a").await.unwrap(), bytes);
    assert!(matches!(two.router.bucket(TenantId::DEFAULT, "far").await, Err(StoreError::Unavailable(_))));
    assert_eq!(two.listed().await, ["bucket", "far"]);
    two.faults.heal();
    two.put(&far, "a", &bytes).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_gateway_reports_a_missing_database() {
    let two = Two::new().await;
    let far = two.create("far").await.unwrap();
    let older = ShardedStore::new(Databases::new(&two.first.store, []), vec![0]);
    assert!(matches!(older.bucket(TenantId::DEFAULT, "far").await, Err(StoreError::Unavailable(_))));
    assert!(matches!(older.delete_bucket(Author::TEST, far.id).await, Err(StoreError::Unavailable(_))));
    assert_eq!(older.bucket(TenantId::DEFAULT, "bucket").await.unwrap().unwrap().id, two.first.bucket.id);
}
