//! T1 and K3 on PostgreSQL: Object Lock while catalog time is behind the database's wall clock.

use std::time::Duration;

use cairn_catalog::{BucketSetting, CatalogError, ConfigureBucket};
use cairn_testkit::catalog_conformance::World;
use cairn_types::BucketId;
use cairn_types::records::{DefaultRetention, LockConfiguration, LockRefusal, RetentionMode, RetentionPeriod, Versioning};

use crate::common::OnPostgres;

const HOUR: Duration = Duration::from_hours(1);

/// Returns a new bucket with a default retention of one day.
async fn locked_bucket(world: &World<'_>) -> BucketId {
    let bucket = world.make_bucket("locked", Versioning::Enabled).await;
    let default = DefaultRetention { mode: RetentionMode::Compliance, period: RetentionPeriod::Days(1) };
    let setting = BucketSetting::ObjectLock(LockConfiguration { default_retention: Some(default) });
    world.catalog.commits().configure_bucket(ConfigureBucket { bucket, setting }).await.expect("a lock");
    bucket
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn a_lock_does_not_start_at_a_database_clock_that_is_ahead() {
    let subject = OnPostgres::new().await;
    let world = World::new(&subject).await;
    let world = world.in_bucket(locked_bucket(&world).await);
    let before = world.put("before", 1, "kept").await;
    subject.advance_database(Duration::ZERO, 20 * HOUR).await;
    let jump = world.put("after", 2, "kept").await.last_modified.since(before.last_modified);
    assert!(jump < HOUR, "{jump:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn a_default_retention_lasts_its_period_after_downtime() {
    let subject = OnPostgres::new().await;
    let world = World::new(&subject).await;
    let world = world.in_bucket(locked_bucket(&world).await);
    let before = world.put("before", 1, "kept").await;

    subject.advance(Duration::ZERO, 48 * HOUR).await;
    let after = world.put("after", 2, "kept").await;
    let until = after.last_modified.after(24 * HOUR);
    let lock = world.get("after", None).await.expect("a version").version.lock();
    assert_eq!(lock.and_then(|lock| lock.retention).map(|retention| retention.until), Some(until));
    let refused = world.delete("before", Some(before.version_id)).await;
    assert!(matches!(refused, Err(CatalogError::ObjectLock(LockRefusal::PeriodNotOver { .. }))), "{refused:?}");

    // Catalog time catches up, so it counts 24.5 hours in about 23.5.
    subject.advance(49 * HOUR / 2, 47 * HOUR / 2).await;
    let refused = world.delete("after", Some(after.version_id)).await;
    assert_eq!(refused, Err(CatalogError::ObjectLock(LockRefusal::Locked { until: Some(until) })));

    subject.advance(HOUR, HOUR).await;
    for (name, written) in [("before", before), ("after", after)] {
        assert!(world.delete(name, Some(written.version_id)).await.expect("an expired lock").changed);
    }
}
