//! B18: names after a restore, and the trash of an additional database.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cairn_store::administration::AdministrationError;
use cairn_store::api::{Author, Bucket, CreateBucket, ObjectStore as _, StoreError};
use cairn_store::directory::{Actor, DeletedBy, Directory, Reach, default_account, trash_id};
use cairn_store::metering::Metering;
use cairn_store::sharding::Unreachable;
use cairn_store::test_support::Unchecked as _;
use cairn_types::{BucketId, TenantId};
use tokio::time::sleep;

use super::{Two, is_creation, is_removal};
use crate::common::faulty_catalog::Fault;
use crate::common::{new_bucket, sample};

fn actor(reach: Reach) -> Actor {
    Actor { name: "test".to_owned(), person: None, reach }
}

impl Two {
    fn directory(&self) -> Arc<Directory> {
        let metering = Metering::start(&self.databases, self.first.clock.clone());
        Directory::new(&self.databases, self.router.clone(), metering, self.first.clock.clone())
    }

    async fn filled(&self, name: &str) -> Arc<Bucket> {
        let bucket = self.create(name).await.unwrap();
        self.put(&bucket, "a", &sample(10, 1)).await.unwrap();
        bucket
    }

    /// What a restore of the first database from an older backup does to a bucket.
    async fn lose_name(&self, bucket: &Bucket) {
        self.first.store.delete_bucket(Author::TEST, bucket.id).await.unwrap();
    }

    async fn unreachable(&self) -> Vec<(BucketId, Unreachable)> {
        self.databases.unreachable_buckets().await.unwrap().iter().map(|found| (found.id, found.cause)).collect()
    }
}

async fn trash(directory: &Directory, reach: Reach) -> Vec<BucketId> {
    let mut all: Vec<BucketId> = Vec::new();
    loop {
        let page = directory.list_trash(None, all.last().copied().map(trash_id), 1, &actor(reach)).await.unwrap();
        all.extend(page.entries.iter().map(|found| found.id));
        if !page.is_truncated {
            return all;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_restore_that_nobody_has_declared_does_not_free_a_name() {
    let mut two = Two::new().await;
    let newer = two.filled("newer").await;
    two.lose_name(&newer).await;
    two.restart(vec![1]);
    assert_eq!(two.create("newer").await, Err(StoreError::BucketExists { owner: two.first.account }));
    assert_eq!(two.find("newer").await.unwrap().id, newer.id);
}

#[tokio::test(start_paused = true)]
async fn a_database_that_is_down_blocks_new_buckets_after_a_restore_until_that_is_accepted() {
    let mut two = Two::new().await;
    let newer = two.filled("newer").await;
    two.lose_name(&newer).await;
    two.first.faults.has_unreviewed_loss.store(true, Ordering::SeqCst);
    two.faults.lose_primary();
    two.restart(vec![0]);
    assert!(matches!(two.create("newer").await, Err(StoreError::Unavailable(why)) if why.contains("database 1")));
    assert_eq!(two.databases.unreconciled().await.unwrap(), [1]);
    two.databases.accept_unreconciled().await.unwrap();
    assert_ne!(two.create("newer").await.unwrap().id, newer.id);

    two.faults.heal();
    two.router.start_reconciliation();
    sleep(Duration::from_secs(30)).await;
    assert_eq!(two.unreachable().await, [(newer.id, Unreachable::NameTaken)]);
    let directory = two.directory();
    let id = trash_id(newer.id);
    assert_eq!([trash(&directory, Reach::Store).await, trash(&directory, Reach::Tenant).await], [vec![newer.id], vec![]]);
    let restore = async |name: &str, reach| {
        directory
            .restore_bucket(Author::TEST, &id, Some("default"), name.parse().ok(), &actor(reach))
            .await
            .map(|bucket| bucket.id)
    };
    assert!(restore("found", Reach::Tenant).await.is_err());
    assert!(restore("newer", Reach::Store).await.unwrap_err().to_string().contains("--as"));
    two.router.delete_bucket(Author::TEST, two.find("newer").await.unwrap().id).await.unwrap();
    two.databases.reconcile().await.unwrap();
    assert_eq!(two.find("newer").await, None, "a client cannot bring it back");
    assert_eq!(restore("found", Reach::Store).await, Ok(newer.id));
    assert_eq!(two.get(&two.find("found").await.unwrap(), "a").await.unwrap(), sample(10, 1));
    assert_eq!(two.unreachable().await, []);
    assert!(restore("again", Reach::Store).await.is_err() && directory.purge_bucket(Author::TEST, &id).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn the_buckets_of_a_lost_tenant_are_reported_and_can_join_another_or_be_purged() {
    let two = Two::new().await;
    let directory = two.directory();
    let late = directory.create_tenant(Author::TEST, "late", None).await.unwrap();
    let account = default_account(&two.first.store, &late).await.unwrap().id;
    let mut ids = Vec::new();
    for name in ["kept", "purged"] {
        let request = CreateBucket { tenant: late.id, ..new_bucket(name, account) };
        let bucket = two.router.create_bucket(Author::TEST, request).await.unwrap();
        two.put(&bucket, "a", &sample(10, 1)).await.unwrap();
        two.lose_name(&bucket).await;
        ids.push(bucket.id);
    }
    two.first.store.delete_account(Author::TEST, account).await.unwrap();
    two.first.store.delete_tenant(Author::TEST, late.id).await.unwrap();
    two.databases.reconcile().await.unwrap();
    assert_eq!(two.unreachable().await, [(ids[1], Unreachable::NoTenant), (ids[0], Unreachable::NoTenant)]);

    let id = trash_id(ids[0]);
    let restore = async |tenant, reach| directory.restore_bucket(Author::TEST, &id, tenant, None, &actor(reach)).await;
    assert!(restore(None, Reach::Store).await.unwrap_err().to_string().contains("--tenant"));
    assert!(restore(Some("default"), Reach::Tenant).await.is_err(), "a tenant cannot take another's data");
    restore(Some("default"), Reach::Store).await.unwrap();
    let kept = two.find("kept").await.unwrap();
    assert_eq!((kept.id, kept.tenant, kept.owner), (ids[0], TenantId::DEFAULT, two.first.account));
    directory.purge_bucket(Author::TEST, &trash_id(ids[1])).await.unwrap();
    assert_eq!(two.unreachable().await, []);
    sleep(Duration::from_mins(30)).await;
    assert_eq!(two.second.usage(ids[1]).await, Err(StoreError::NoSuchBucket));
    assert_eq!(two.get(&kept, "a").await.unwrap(), sample(10, 1));
}

#[tokio::test(start_paused = true)]
async fn the_trash_spans_the_databases_and_survives_a_failed_second_commit() {
    let two = Two::new().await;
    let directory = two.directory();
    let near = two.first.bucket.clone();
    let far = two.filled("far").await;
    directory.trash_bucket(Author::TEST, &near, DeletedBy::Tenant).await.unwrap();
    two.first.faults.on_commands(Fault::UnknownUndone, u32::MAX, is_removal);
    let half = directory.trash_bucket(Author::TEST, &far, DeletedBy::Tenant).await;
    assert!(matches!(half, Err(AdministrationError::Store(StoreError::OutcomeUnknown(_)))), "{half:?}");
    two.first.faults.heal();
    assert_eq!(two.put(&far, "b", &sample(1, 1)).await, Err(StoreError::NoSuchBucket));
    let mut both = vec![near.id, far.id];
    both.sort_by_key(|id| trash_id(*id));
    assert_eq!(trash(&directory, Reach::Tenant).await, both);

    two.faults.lose_primary();
    assert_eq!(trash(&directory, Reach::Tenant).await, [near.id]);
    two.faults.heal();

    two.first.faults.on_commands(Fault::UnknownUndone, u32::MAX, is_creation);
    let half = directory.restore_bucket(Author::TEST, &trash_id(far.id), None, "back".parse().ok(), &actor(Reach::Store)).await;
    assert!(matches!(half, Err(AdministrationError::Store(StoreError::OutcomeUnknown(_)))), "{half:?}");
    two.first.faults.heal();
    assert_eq!(two.create("back").await, Err(StoreError::BucketExists { owner: two.first.account }));
    assert_eq!(two.get(&two.find("back").await.unwrap(), "a").await.unwrap(), sample(10, 1));
    assert_eq!(two.listed().await, ["back"]);
}

#[tokio::test(start_paused = true)]
async fn a_bucket_that_a_restored_database_has_in_its_trash_can_be_saved_before_the_review() {
    let two = Two::new().await;
    let far = two.filled("far").await;
    // The second database as it was in an older backup.
    two.second.trash_bucket(Author::TEST, far.id).await.unwrap();
    two.faults.has_unreviewed_loss.store(true, Ordering::SeqCst);
    two.databases.reconcile().await.unwrap();
    assert_eq!(two.unreachable().await, [(far.id, Unreachable::InTrash)]);
    two.directory().restore_bucket(Author::TEST, &trash_id(far.id), None, None, &actor(Reach::Store)).await.unwrap();
    assert_eq!(two.get(&two.find("far").await.unwrap(), "a").await.unwrap(), sample(10, 1));
    assert_eq!(two.unreachable().await, []);
}

#[tokio::test(start_paused = true)]
async fn a_restore_that_loses_its_name_to_a_new_bucket_leaves_the_bucket_in_the_trash() {
    let mut two = Two::new().await;
    let far = two.filled("far").await;
    two.restart(vec![0]);
    let directory = two.directory();
    directory.trash_bucket(Author::TEST, &far, DeletedBy::Tenant).await.unwrap();
    two.faults.on_commands(Fault::Late, 1, |command| matches!(command, cairn_catalog::state::Command::RestoreBucket(_)));
    let create = async {
        while two.second.stored_bucket(far.id).await.unwrap().unwrap().record.trashed.is_some() {
            sleep(Duration::from_millis(5)).await;
        }
        two.create("far").await.unwrap()
    };
    let id = trash_id(far.id);
    let tenant = actor(Reach::Tenant);
    let (restored, other) = tokio::join!(directory.restore_bucket(Author::TEST, &id, None, None, &tenant), create);
    assert!(restored.unwrap_err().to_string().contains("still in the trash"));
    assert_eq!((two.find("far").await.unwrap().id, trash(&directory, Reach::Tenant).await), (other.id, vec![far.id]));
    assert_eq!(two.unreachable().await, []);
}
