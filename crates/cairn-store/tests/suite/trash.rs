//! A bucket in the trash can be restored intact until it expires, and never afterwards. Locked versions outlast the expiry (K3).

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::common::faulty_catalog::Fault;
use crate::common::{Body, MIB, World, key, limits, new_bucket, quick, sample};
use cairn_catalog::state::Command;
use cairn_catalog::{BucketSetting, ConfigureBucket, Limits};
use cairn_store::administration::AdministrationError;
use cairn_store::api::{Author, ChangeVersion, CreateBucket, ObjectStore, PutObject, StoreError};
use cairn_store::entities::Refusal;
use cairn_store::test_support::Unchecked as _;
use cairn_types::records::{
    BucketConfigChange, LockConfiguration, LockRefusal, Retention, RetentionMode, TrashPeriodRecord, VersionChange,
};
use cairn_types::{BucketId, StoreFormat, TenantId, WallTime};
use parking_lot::Mutex;

const HOUR: Duration = Duration::from_hours(1);
const DAY: Duration = Duration::from_hours(24);

async fn make_bucket(world: &World, name: &str, lock: Option<LockConfiguration>) -> BucketId {
    let request = CreateBucket { lock, ..new_bucket(name, world.account) };
    world.store.create_bucket(Author::TEST, request).await.unwrap().id
}

async fn put(world: &World, bucket: BucketId, name: &str) {
    let request = PutObject { bucket, ..world.put_request(name) };
    world.store.put_object(Author::TEST, request, &mut Body::new(&sample(10, 1))).await.unwrap();
}

/// Locks an existing version for this long.
async fn retain(world: &World, bucket: BucketId, name: &str, duration: Duration) {
    let until = WallTime(world.catalog.time().await.unwrap().0).after(duration);
    let retention = Some(Retention { mode: RetentionMode::Compliance, until });
    let change = VersionChange::Retention { retention, bypasses_governance: false };
    world
        .store
        .change_object(Author::TEST, ChangeVersion { bucket, key: key(name), version_id: None, change, expected: None })
        .await
        .unwrap();
}

/// Advances catalog time, which follows the wall clock here, and lets the store check its trash.
async fn pass(world: &World, duration: Duration) {
    // The job must have started by then, or it would take the jump for downtime (M6).
    tokio::time::sleep(Duration::from_secs(1)).await;
    world.clock.jump_wall(i64::try_from(duration.as_secs()).unwrap());
    tokio::time::sleep(world.config.trash.check_interval * 2).await;
}

async fn exists(world: &World, bucket: BucketId) -> bool {
    world.catalog.bucket(bucket).await.unwrap().is_some()
}

#[tokio::test(start_paused = true)]
async fn a_bucket_is_restorable_only_until_it_expires() {
    let world = World::new().await;
    let bucket = world.bucket.id;
    let bytes = sample(3 * MIB, 1);
    world.put("large", &bytes).await.unwrap();
    world.put("small", &sample(10, 2)).await.unwrap();
    world.settled(Duration::from_secs(60)).await;
    world.store.trash_bucket(Author::TEST, bucket).await.unwrap();
    assert_eq!(world.store.bucket(TenantId::DEFAULT, "bucket").await.unwrap(), None);
    pass(&world, 6 * DAY + 23 * HOUR).await;
    world.store.restore_bucket(Author::TEST, bucket, None).await.unwrap();
    assert!(world.get("large").await.unwrap() == bytes);
    assert_eq!(world.get("small").await.unwrap(), sample(10, 2));

    world.store.trash_bucket(Author::TEST, bucket).await.unwrap();
    pass(&world, 7 * DAY).await;
    assert!(!exists(&world, bucket).await, "the bucket has expired");
    let late = world.store.restore_bucket(Author::TEST, bucket, None).await.unwrap_err();
    assert_eq!(late, Refusal::NotInTrash.because("there is no such bucket"));
    world.settled(HOUR).await;
    assert!(world.stored(0).await.is_empty(), "its objects are still stored");
}

#[tokio::test(start_paused = true)]
async fn a_locked_version_keeps_its_bucket_in_the_trash_after_expiry() {
    let world = World::new().await;
    let lock = Some(LockConfiguration::default());
    let refused = make_bucket(&world, "refused", lock).await;
    let caught = make_bucket(&world, "caught", lock).await;
    for bucket in [refused, caught] {
        put(&world, bucket, "retained").await;
        put(&world, bucket, "other").await;
    }
    retain(&world, refused, "retained", 30 * DAY).await;
    match world.store.trash_bucket(Author::TEST, refused).await {
        Err(AdministrationError::Store(StoreError::ObjectLock(LockRefusal::Locked { until: Some(_) }))) => {}
        other => panic!("retained, not {other:?}"),
    }
    // Locked by a request that had resolved the bucket before it was deleted.
    world.store.trash_bucket(Author::TEST, caught).await.unwrap();
    retain(&world, caught, "retained", 30 * DAY).await;

    pass(&world, 7 * DAY).await;
    assert_eq!(world.store.usage(refused).await.unwrap().objects, 2);
    assert_eq!(world.store.usage(caught).await.unwrap().objects, 1, "only the locked version stays");
    let late = world.store.restore_bucket(Author::TEST, caught, None).await.unwrap_err();
    assert_eq!(late, Refusal::NotInTrash.because("there is no such bucket"));
    pass(&world, 23 * DAY).await;
    assert!(!exists(&world, caught).await, "the retention has ended");
    assert!(exists(&world, refused).await, "the bucket was never deleted");
}

#[tokio::test(start_paused = true)]
async fn a_bucket_that_cannot_be_purged_does_not_block_others() {
    let world = World::new().await;
    for name in ["one", "two", "three"] {
        let bucket = make_bucket(&world, name, None).await;
        put(&world, bucket, "key").await;
        world.store.trash_bucket(Author::TEST, bucket).await.unwrap();
    }
    // In the order in which they are purged.
    let trash = world.store.trash(None, 10).await.unwrap().entries;
    let [stuck, second, third] = [0, 1, 2].map(|index: usize| trash[index].id);
    let is_stuck = move |command: &Command| matches!(command, Command::DeleteVersions(request) if request.bucket == stuck);
    world.faults.on_commands(Fault::Offline, u32::MAX, is_stuck);
    pass(&world, 7 * DAY).await;
    assert!(exists(&world, stuck).await, "it could not be removed");
    assert!(!exists(&world, second).await && !exists(&world, third).await, "a stuck bucket blocks the others");
    world.faults.heal();
    pass(&world, Duration::ZERO).await;
    assert!(!exists(&world, stuck).await, "the next round retries it");
}

#[tokio::test(start_paused = true)]
async fn expired_buckets_do_not_hide_restorable_ones() {
    let world = World::new().await;
    let buckets = [make_bucket(&world, "one", None).await, make_bucket(&world, "other", None).await];
    for bucket in buckets {
        world.store.trash_bucket(Author::TEST, bucket).await.unwrap();
    }
    let both = world.store.trash(None, 2).await.unwrap().entries;
    world.catalog.commits().mark_bucket_for_purge(both[0].id).await.unwrap();
    assert_eq!(world.store.trash(None, 1).await.unwrap().entries.first().map(|found| found.id), Some(both[1].id));
}

#[tokio::test(start_paused = true)]
async fn a_large_bucket_takes_turns_with_the_others() {
    let world = World::with(quick(), Limits { delete_count_max: 1, ..limits() }).await;
    let mut buckets = Vec::new();
    for name in ["one", "other"] {
        let bucket = make_bucket(&world, name, None).await;
        for number in 0..60 {
            put(&world, bucket, &number.to_string()).await;
        }
        world.store.trash_bucket(Author::TEST, bucket).await.unwrap();
        buckets.push(bucket);
    }
    let deletes = Arc::new(Mutex::new(Vec::new()));
    let recorded = Arc::clone(&deletes);
    world.faults.on_commands(Fault::Offline, 1, move |command| {
        if let Command::DeleteVersions(request) = command {
            recorded.lock().push(request.bucket);
        }
        false
    });
    pass(&world, 7 * DAY).await;
    assert!(!exists(&world, buckets[0]).await && !exists(&world, buckets[1]).await);
    assert_eq!(deletes.lock().chunk_by(PartialEq::eq).map(<[_]>::len).max(), Some(16));
}

/// M6.
#[tokio::test(start_paused = true)]
async fn a_gateway_with_a_shorter_retention_keeps_the_stored_deadline() {
    let mut world = World::new().await;
    world.store.raise_format(StoreFormat::CURRENT).await.unwrap();
    let buckets = [make_bucket(&world, "new", None).await, make_bucket(&world, "old", None).await];
    for bucket in buckets {
        world.store.trash_bucket(Author::TEST, bucket).await.unwrap();
    }
    // An older release stores no period, so the job does.
    let setting = BucketSetting::Config(BucketConfigChange::delete::<TrashPeriodRecord>());
    world.catalog.commits().configure_bucket(ConfigureBucket { bucket: buckets[1], setting }).await.unwrap();
    pass(&world, HOUR).await;

    world.config.trash.keep_for = HOUR;
    world.restart();
    pass(&world, 6 * DAY).await;
    pass(&world, HOUR).await;
    let trash = world.store.trash(None, 10).await.unwrap().entries;
    assert_eq!(trash.iter().map(|found| [found.period, found.tenants_period()]).collect::<Vec<_>>(), [[7 * DAY; 2]; 2]);
    world.store.restore_bucket(Author::TEST, buckets[0], None).await.unwrap();
    assert_eq!(world.store.trash_bucket(Author::TEST, buckets[0]).await.unwrap().period, HOUR);
    pass(&world, DAY).await;
    assert!(!exists(&world, buckets[0]).await && !exists(&world, buckets[1]).await);
}

/// M6.
#[tokio::test(start_paused = true)]
async fn after_a_start_only_an_administrator_purges_at_once() {
    let mut world = World::new().await;
    let [expired, purged] = [make_bucket(&world, "expired", None).await, make_bucket(&world, "purged", None).await];
    for bucket in [expired, purged] {
        world.store.trash_bucket(Author::TEST, bucket).await.unwrap();
    }
    world.catalog.commits().mark_bucket_for_purge(purged).await.unwrap();
    world.config.trash.check_interval = Duration::from_secs(10);
    world.clock.jump_wall(8 * 24 * 3600);
    world.restart();
    tokio::time::sleep(Duration::from_mins(14)).await;
    assert!(!exists(&world, purged).await);
    assert_eq!(world.store.trash(None, 10).await.unwrap().entries.len(), 1);
    tokio::time::sleep(Duration::from_mins(2)).await;
    assert!(!exists(&world, expired).await);
}

/// P5.
#[tokio::test(start_paused = true)]
async fn a_purge_under_way_stops_while_the_catalog_awaits_a_review() {
    let world = World::with(quick(), Limits { delete_count_max: 1, ..limits() }).await;
    let mut buckets = Vec::new();
    for name in ["one", "other"] {
        let bucket = make_bucket(&world, name, None).await;
        for key in ["a", "b", "c"] {
            put(&world, bucket, key).await;
        }
        world.store.trash_bucket(Author::TEST, bucket).await.unwrap();
        buckets.push(bucket);
    }
    let faults = Arc::downgrade(&world.faults);
    world.faults.on_commands(Fault::Offline, 1, move |command| {
        if let (Command::DeleteVersions(_), Some(faults)) = (command, faults.upgrade()) {
            faults.has_unreviewed_loss.store(true, Ordering::SeqCst);
        }
        false
    });
    pass(&world, 7 * DAY).await;
    let left = world.store.usage(buckets[0]).await.unwrap().objects + world.store.usage(buckets[1]).await.unwrap().objects;
    assert_eq!(left, 5);
    assert_eq!(world.store.trash(None, 10).await.unwrap().entries.len(), 1, "the other bucket can still be restored");
    world.faults.heal();
    world.faults.has_unreviewed_loss.store(false, Ordering::SeqCst);
    pass(&world, Duration::ZERO).await;
    assert!(!exists(&world, buckets[0]).await && !exists(&world, buckets[1]).await);
}
