//! The lifecycle worker's schedule, rate limit and recovery, with real days.

use std::sync::atomic::Ordering;
use std::time::Duration;

use cairn_catalog::SettingCondition;
use cairn_catalog::state::Command;
use cairn_store::api::{Author, BucketConfigChange, CreateBucket, ObjectStore, PutObject, StoreSettings as _};
use cairn_store::jobs::lifecycle::{BUCKETS, DELETED, EXAMINED, FAILURES, LAG_SECONDS};
use cairn_store::test_support::Unchecked as _;
use cairn_store::{LifecycleConfig, StoreConfig};
use cairn_types::records::{LifecycleCursor, LifecycleRecord, LifecycleRule, Schedule, Suspension, TenantLimitsRecord};
use cairn_types::{BucketId, StoreFormat, WallTime};
use tokio::time::sleep;

use crate::common::faulty_catalog::Fault;
use crate::common::{Body, World, limits, new_bucket, quick, sample};

const DAY_SECONDS: i64 = 86_400;

fn expire_after(days: u32) -> LifecycleRecord {
    let rule = LifecycleRule { is_enabled: true, expiration: Some(Schedule::Days(days)), ..LifecycleRule::default() };
    LifecycleRecord { rules: vec![rule], minimum_size_varies: false }
}

/// A store whose objects were written just after midnight.
async fn with_objects(count: u64, lifecycle: LifecycleConfig) -> World {
    let world = World::with(StoreConfig { lifecycle, ..quick() }, limits()).await;
    world.catalog.raise_format(StoreFormat::CURRENT).await.unwrap();
    sleep(Duration::from_secs(1)).await;
    for number in 0..count {
        world.put(&format!("{number:03}"), &sample(10, number)).await.unwrap();
    }
    world
}

async fn set_rules(world: &World, rules: &LifecycleRecord) {
    world.store.change_bucket_config(Author::TEST, world.bucket.id, BucketConfigChange::put(rules)).await.unwrap();
}

async fn objects(world: &World) -> u64 {
    world.catalog.usage(world.bucket.id).await.unwrap().objects
}

#[tokio::test(start_paused = true)]
async fn objects_expire_after_midnight_with_one_pass_a_day() {
    let world = with_objects(3, LifecycleConfig::default()).await;
    sleep(Duration::from_mins(1)).await;
    assert!(world.catalog.leases().await.unwrap().iter().all(|(name, _)| name != "lifecycle"), "no bucket has rules");
    set_rules(&world, &expire_after(2)).await;
    for (day, left) in [(0, 3), (1, 3), (2, 3), (3, 0)] {
        sleep(Duration::from_mins(1)).await;
        let activity = world.store.jobs().counts();
        assert_eq!((objects(&world).await, activity[EXAMINED]), (left, 3 * (day + 1)), "on day {day}");
        assert_eq!((activity[BUCKETS], activity[LAG_SECONDS]), (1, 0));
        world.clock.jump_wall(DAY_SECONDS);
    }
}

#[tokio::test(start_paused = true)]
async fn preview_counts_in_parts_and_deletes_nothing() {
    let world = with_objects(5, LifecycleConfig { rows_max: 2, ..LifecycleConfig::default() }).await;
    world.clock.jump_wall(3 * DAY_SECONDS);
    let wall = WallTime(world.catalog.time().await.unwrap().0);
    let mut next = Some(LifecycleCursor::default());
    let mut parts = Vec::new();
    while let Some(from) = next {
        let counts;
        (counts, next) =
            world.store.preview_lifecycle(world.bucket.id, expire_after(1), wall, from, Duration::ZERO).await.unwrap();
        parts.push((counts.deleted, counts.deleted_bytes));
    }
    assert_eq!(parts, [(2, 20), (2, 20), (1, 10)]);
    assert_eq!(objects(&world).await, 5);
}

/// E4: after a start, rules that a restore may have brought back wait until the administrator can record the restore.
#[tokio::test(start_paused = true)]
async fn pass_is_rate_limited_and_resumes_after_a_restart_and_its_delay() {
    let config = LifecycleConfig { actions_per_second: 2, actions_max: 4, ..LifecycleConfig::default() };
    let start_delay = config.start_delay;
    let mut world = with_objects(100, config).await;
    world.clock.jump_wall(3 * DAY_SECONDS);
    // The worker must read the cursor again to learn what this commit did.
    world.faults.on_commands(Fault::UnknownDone, 1, |command| matches!(command, Command::ApplyLifecycle(_)));
    set_rules(&world, &expire_after(1)).await;
    sleep(Duration::from_secs(40)).await;
    assert_eq!(world.store.jobs().counts()[FAILURES], 1);
    world.restart();
    let left = objects(&world).await;
    assert!((20..96).contains(&left), "{left}");

    sleep(start_delay.saturating_sub(Duration::from_secs(20))).await;
    assert_eq!(objects(&world).await, left);
    assert!(world.store.jobs().counts()[LAG_SECONDS] > start_delay.as_secs() / 2);
    sleep(Duration::from_mins(2)).await;
    assert_eq!(objects(&world).await, 0);
    let status = world.store.lifecycle_status(None, 10).await.unwrap();
    let counts = status.buckets[0].0.progress.finished.unwrap().counts;
    assert_eq!((counts.examined, counts.deleted, status.buckets[0].1), (100, 100, None));
}

#[tokio::test(start_paused = true)]
async fn one_gateway_does_the_work() {
    let world = with_objects(50, LifecycleConfig { actions_per_second: 1, actions_max: 1, ..LifecycleConfig::default() }).await;
    world.faults.is_shared.store(true, Ordering::SeqCst);
    let other = world.another_gateway();
    sleep(Duration::from_secs(1)).await;
    world.clock.jump_wall(3 * DAY_SECONDS);
    sleep(Duration::from_mins(1)).await;
    set_rules(&world, &expire_after(1)).await;
    sleep(Duration::from_mins(3)).await;
    let mut deleted = [&world.store, &other].map(|store| store.jobs().counts()[DELETED]);
    deleted.sort_unstable();
    assert_eq!(deleted, [0, 50]);
}

/// E4.
#[tokio::test(start_paused = true)]
async fn bucket_in_the_trash_keeps_its_objects_and_causes_no_lag() {
    let world = with_objects(2, LifecycleConfig::default()).await;
    set_rules(&world, &expire_after(1)).await;
    world.store.trash_bucket(Author::TEST, world.bucket.id).await.unwrap();
    world.clock.jump_wall(3 * DAY_SECONDS);
    sleep(Duration::from_mins(1)).await;
    let activity = world.store.jobs().counts();
    assert_eq!((objects(&world).await, activity[LAG_SECONDS], activity[FAILURES]), (2, 0, 0));
    world.store.restore_bucket(Author::TEST, world.bucket.id, None).await.unwrap();
    sleep(Duration::from_mins(1)).await;
    assert_eq!(objects(&world).await, 0);
}

async fn bucket_with_rules(world: &World, name: &str) -> BucketId {
    let bucket = world.store.create_bucket(Author::TEST, new_bucket(name, world.account)).await.unwrap().id;
    world.store.change_bucket_config(Author::TEST, bucket, BucketConfigChange::put(&expire_after(1))).await.unwrap();
    bucket
}

#[tokio::test(start_paused = true)]
async fn an_idle_gateway_reads_one_page_of_buckets_per_interval() {
    let world = with_objects(1, LifecycleConfig::default()).await;
    for number in 0..1_100 {
        bucket_with_rules(&world, &format!("bucket-{number}")).await;
    }
    sleep(Duration::from_mins(2)).await;
    world.faults.lifecycle_pages.store(0, Ordering::SeqCst);
    sleep(30 * world.config.lifecycle.check_interval).await;
    let pages = world.faults.lifecycle_pages.load(Ordering::SeqCst);
    assert!((20..=33).contains(&pages), "{pages}");

    world.clock.jump_wall(3 * DAY_SECONDS);
    set_rules(&world, &expire_after(1)).await;
    sleep(Duration::from_mins(1)).await;
    assert_eq!((objects(&world).await, world.store.jobs().counts()[BUCKETS]), (0, 1_101));
}

#[tokio::test(start_paused = true)]
async fn after_a_restart_the_bucket_that_waited_longest_goes_first() {
    let config = LifecycleConfig { actions_per_second: 1, actions_max: 1, start_delay: Duration::ZERO, ..Default::default() };
    let mut world = with_objects(100, config).await;
    set_rules(&world, &expire_after(1)).await;
    let bucket = bucket_with_rules(&world, "second").await;
    let request = PutObject { bucket, ..world.put_request("key") };
    world.store.put_object(Author::TEST, request, &mut Body::new(&sample(10, 1))).await.unwrap();
    world.clock.jump_wall(3 * DAY_SECONDS);
    // No gateway runs for long enough to finish the first bucket's turn.
    for _ in 0..3 {
        world.restart();
        sleep(Duration::from_secs(20)).await;
    }
    assert_eq!(world.catalog.usage(bucket).await.unwrap().objects, 0);
}

/// M4, with so many due tenants that the job reads their limits in pages.
#[tokio::test(start_paused = true)]
async fn suspended_tenants_among_many_get_no_pass_and_cause_no_lag() {
    let world = with_objects(0, LifecycleConfig::default()).await;
    let store = &world.store;
    for number in 0..20 {
        let tenant = store.create_tenant(Author::TEST, format!("tenant-{number}").parse().unwrap(), None).await.unwrap().id;
        let limits =
            TenantLimitsRecord { suspension: (number < 15).then_some(Suspension::Full), ..TenantLimitsRecord::default() };
        let account = store.create_account(Author::TEST, tenant, "root").await.unwrap().id;
        let bucket = store.create_bucket(Author::TEST, CreateBucket { tenant, ..new_bucket("bucket", account) }).await.unwrap();
        store.change_bucket_config(Author::TEST, bucket.id, BucketConfigChange::put(&expire_after(1))).await.unwrap();
        store.put_setting(Author::TEST, &TenantLimitsRecord::name(tenant), &limits, SettingCondition::None).await.unwrap();
    }
    sleep(Duration::from_mins(1)).await;
    let buckets = store.lifecycle_status(None, 20).await.unwrap().buckets;
    let passed: Vec<_> = (0..20).filter(|number| buckets[*number].0.progress.finished.is_some()).collect();
    assert_eq!(passed, [15, 16, 17, 18, 19]);
    assert_eq!(store.jobs().counts()[LAG_SECONDS], 0);
}
