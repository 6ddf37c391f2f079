//! Lifecycle rules (E1 to E4).
//!
//! A subject can advance catalog time but not the wall clock. So a day lasts a millisecond here, and the tests really wait.

use std::sync::Arc;
use std::time::Duration;

use cairn_catalog::{
    ApplyLifecycle, BucketSetting, CatalogError, CatalogResult, ChangeVersion, ConfigureBucket, CreateUpload, DeleteBucket,
    LifecycleScan, ListAfter, RestoreBucket, ScanLifecycle, UploadName,
};
use cairn_types::lifecycle::Day;
use cairn_types::records::{
    BucketConfigChange, LifecycleCounts, LifecycleCursor, LifecycleFilter, LifecycleProgress, LifecycleRecord, LifecycleRule,
    LockConfiguration, NoncurrentSchedule, Retention, RetentionMode, Schedule, StorageClass, UploadAttributes, VersionChange,
    Versioning,
};
use cairn_types::{StoreFormat, VersionId};

use super::{World, expect_error, key};

/// More days than any test lasts.
const NEVER: u32 = 2_000_000_000;

fn day() -> Day {
    Day::new(Duration::from_millis(1))
}

/// Lets several days pass on both clocks.
async fn age(world: &World<'_>) {
    tokio::time::sleep(Duration::from_millis(5)).await;
    world.subject.pass(Duration::from_millis(5)).await;
}

/// An enabled rule without actions.
fn under(prefix: &str) -> LifecycleRule {
    let filter = LifecycleFilter { prefix: Some(prefix.to_owned()), ..LifecycleFilter::default() };
    LifecycleRule { id: prefix.to_owned(), is_enabled: true, filter, ..LifecycleRule::default() }
}

fn expire(prefix: &str, days: u32) -> LifecycleRule {
    LifecycleRule { expiration: Some(Schedule::Days(days)), ..under(prefix) }
}

fn expire_noncurrent(prefix: &str, newer_versions: Option<u32>) -> LifecycleRule {
    LifecycleRule { noncurrent_expiration: Some(NoncurrentSchedule { days: 1, newer_versions }), ..under(prefix) }
}

fn record(rules: Vec<LifecycleRule>) -> LifecycleRecord {
    LifecycleRecord { rules, minimum_size_varies: false }
}

async fn configure(world: &World<'_>, setting: BucketSetting) -> CatalogResult<()> {
    world.catalog.commits().configure_bucket(ConfigureBucket { bucket: world.bucket, setting }).await.map(drop)
}

async fn set_rules(world: &World<'_>, rules: Vec<LifecycleRule>) {
    world.catalog.raise_format(StoreFormat::OLDEST).await.unwrap();
    configure(world, BucketSetting::Config(BucketConfigChange::put(&record(rules)))).await.unwrap();
}

async fn change(world: &World<'_>, name: &str, version_id: Option<VersionId>, change: VersionChange) {
    let request = ChangeVersion { bucket: world.bucket, key: key(name), version_id, change, expected: None };
    world.catalog.commits().change_version(request).await.unwrap();
}

async fn begin_upload(world: &World<'_>, name: &str) -> UploadName {
    let bucket = world.bucket;
    let attributes = UploadAttributes::default();
    let request = CreateUpload { bucket, key: key(name), initiator: world.account, nonce: [3; 8], attributes };
    UploadName { bucket, key: key(name), upload_id: world.catalog.commits().create_upload(request).await.unwrap() }
}

async fn progress(world: &World<'_>) -> Option<LifecycleProgress> {
    let listed = world.catalog.lifecycle_buckets(ListAfter { after: None, limit: 100 }).await.unwrap();
    listed.page.entries.into_iter().find(|bucket| bucket.id == world.bucket).map(|bucket| bucket.progress)
}

async fn scan(world: &World<'_>, rules: LifecycleRecord, day: Day, from: LifecycleCursor, rows_max: u32) -> LifecycleScan {
    let request =
        ScanLifecycle { bucket: world.bucket, rules: Arc::new(rules), day, wall: None, from, rows_max, targets_max: 100 };
    world.catalog.scan_lifecycle(request).await.unwrap()
}

async fn stored_rules(world: &World<'_>) -> LifecycleRecord {
    world.catalog.bucket(world.bucket).await.unwrap().unwrap().config.get::<LifecycleRecord>().unwrap().unwrap().clone()
}

/// Scans from the stored cursor, as the worker does.
async fn propose(world: &World<'_>, rows_max: u32) -> ApplyLifecycle {
    let expected = progress(world).await.unwrap();
    let from = expected.running.clone().map_or_default(|(_, cursor)| cursor);
    let scan = scan(world, stored_rules(world).await, day(), from, rows_max).await;
    ApplyLifecycle { bucket: world.bucket, day: day(), expected, once: None, scan }
}

/// Runs one pass in pages of this many rows, and checks that it does what a preview has counted.
async fn run_pass(world: &World<'_>, rows_max: u32) -> LifecycleCounts {
    age(world).await;
    let preview = scan(world, stored_rules(world).await, day(), LifecycleCursor::default(), 10_000).await;
    loop {
        let progress = world.catalog.apply_lifecycle(propose(world, rows_max).await).await.unwrap().progress;
        if progress.running.is_none() {
            assert_eq!(progress.finished.unwrap().counts, preview.counts);
            return preview.counts;
        }
    }
}

/// V1: an expired version is kept, in every versioning state.
pub async fn keeps_what_it_expires(world: &World<'_>) {
    super::kept::start(world).await;
    for (name, versioning) in super::kept::STATES {
        let world = &world.in_bucket(world.make_bucket(name, versioning).await);
        let written = world.put("a", 1, "text").await;
        let rules = record(vec![expire("", 1), expire_noncurrent("a", None)]);
        configure(world, BucketSetting::Config(BucketConfigChange::put(&rules))).await.unwrap();
        // With versioning, the first pass only adds a delete marker.
        for _ in 0..2 {
            age(world).await;
            world.catalog.apply_lifecycle(propose(world, 100).await).await.unwrap();
        }
        assert!(super::kept::sequences(world).await.contains(&written.sequence), "{name}");
    }
}

/// Only buckets with an enabled rule are listed.
pub async fn lists_only_buckets_with_enabled_rules(world: &World<'_>) {
    set_rules(world, vec![LifecycleRule { is_enabled: false, ..expire("", 1) }]).await;
    assert_eq!(progress(world).await, None);
    set_rules(world, vec![expire("", 1)]).await;
    run_pass(world, 10).await;
    set_rules(world, vec![expire("", 1)]).await;
    assert!(progress(world).await.unwrap().finished.is_some(), "the same rules keep their progress");
    set_rules(world, vec![expire("", 2)]).await;
    assert_eq!(progress(world).await.unwrap().finished, None);

    let other = world.in_bucket(world.make_bucket("other", Versioning::Unversioned).await);
    set_rules(&other, vec![expire("", 1)]).await;
    for (after, expected, is_truncated) in [(None, world.bucket, true), (Some(world.bucket), other.bucket, false)] {
        let page = world.catalog.lifecycle_buckets(ListAfter { after, limit: 1 }).await.unwrap().page;
        assert_eq!((page.entries.len(), page.entries[0].id, page.is_truncated), (1, expected, is_truncated));
    }
    configure(world, BucketSetting::Config(BucketConfigChange::delete::<LifecycleRecord>())).await.unwrap();
    world
        .catalog
        .commits()
        .delete_bucket(DeleteBucket { bucket: other.bucket, abort_uploads: false, period: Duration::ZERO })
        .await
        .unwrap();
    assert_eq!((progress(world).await, progress(&other).await), (None, None));
}

/// A pass reads only the rules' prefixes, and has the same effect wherever its pages end.
pub async fn applies_rules_under_their_prefixes(world: &World<'_>) {
    for rows_max in [1, 1000] {
        let world = &world.in_bucket(world.make_bucket(&format!("pages-{rows_max}"), Versioning::Unversioned).await);
        for name in ["a", "b/1", "b/2", "b0", "c/1", "d/1", "e"] {
            world.put(name, 1, "text").await;
        }
        let blob = world.put_blobs("b/3", 1, &[100]).await.1;
        let uploads = [begin_upload(world, "b/1").await, begin_upload(world, "u/1").await, begin_upload(world, "u/1").await];
        let class = StorageClass::GlacierInstantRetrieval;
        let mut transition = LifecycleRule { transitions: vec![(Schedule::Days(1), class)], ..under("d/") };
        transition.filter.larger_than = Some(0);
        let abort = LifecycleRule { abort_after_days: Some(1), ..under("u/") };
        set_rules(world, vec![expire("b/", 1), expire("b/1", 1), expire("c/", NEVER), transition, abort]).await;
        let expected = LifecycleCounts {
            examined: 7,
            deleted: 3,
            deleted_bytes: 108,
            uploads_aborted: 2,
            transitioned: 1,
            ..LifecycleCounts::default()
        };
        assert_eq!(run_pass(world, rows_max).await, expected);
        assert_eq!(world.object_names("", None).await, ["a", "b0", "c/1", "d/1", "e"]);
        assert_eq!(world.references(blob).await.unwrap_or(0), 0);
        assert_eq!(world.get("d/1", None).await.unwrap().version.summary.storage_class, class);
        assert_eq!(world.read("d/1", None).await, world.read("e", None).await);
        for (upload, stays) in uploads.into_iter().zip([true, false, false]) {
            assert_eq!(world.catalog.upload(upload).await.is_ok(), stays);
        }
        assert_eq!(run_pass(world, rows_max).await, LifecycleCounts { examined: 2, ..LifecycleCounts::default() });
    }
}

/// E3: a delete marker goes only with the last version, and `NewerNoncurrentVersions` counts no delete markers.
pub async fn expires_versions_and_delete_markers(world: &World<'_>) {
    for rows_max in [1, 1000] {
        let world = &world.in_bucket(world.make_bucket(&format!("pages-{rows_max}"), Versioning::Enabled).await);
        // 0 stands for a delete marker.
        for (name, numbers) in [("current", &[1][..]), ("gone", &[1, 2, 0]), ("hidden", &[1, 0]), ("kept", &[1, 0, 2, 3, 0, 4])] {
            for number in numbers {
                if *number == 0 {
                    world.delete(name, None).await.unwrap();
                } else {
                    world.put(name, *number, "text").await;
                }
            }
        }
        let markers = LifecycleRule { removes_markers: Some(true), ..under("") };
        let rules = vec![expire("current", 1), expire_noncurrent("gone", None), expire_noncurrent("kept", Some(2)), markers];
        set_rules(world, rules).await;
        let counts = run_pass(world, rows_max).await;
        assert_eq!((counts.hidden, counts.deleted, counts.markers_removed), (1, 3, 2));
        let expected =
            ["current marker*", "current 1", "hidden marker*", "hidden 1", "kept 4*", "kept marker", "kept 3", "kept 2"];
        assert_eq!(world.version_names().await, expected);
    }
}

/// E2: the age of a noncurrent version starts when it is replaced.
pub async fn counts_noncurrent_days_from_the_successor(world: &World<'_>) {
    world.set_versioning(Versioning::Enabled).await;
    let due = async || {
        let rules = record(vec![expire_noncurrent("", None)]);
        scan(world, rules, Day::new(Duration::from_hours(1)), LifecycleCursor::default(), 100).await.counts.deleted
    };
    world.put("a", 1, "text").await;
    world.subject.pass(Duration::from_hours(2)).await;
    // The first commit after the jump makes the new time visible to queries on every backend.
    world.put("b", 1, "text").await;
    world.put("a", 2, "text").await;
    assert_eq!(due().await, 0);
    world.subject.pass(Duration::from_hours(2)).await;
    world.put("a", 3, "text").await;
    assert_eq!(due().await, 1);
}

/// E3: with versioning suspended, only the expired `null` version is destroyed.
pub async fn keeps_an_older_null_version_while_suspended(world: &World<'_>) {
    world.put("a", 1, "text").await;
    world.set_versioning(Versioning::Enabled).await;
    for name in ["a", "b", "c"] {
        world.put(name, 2, "text").await;
    }
    world.set_versioning(Versioning::Suspended).await;
    world.put("c", 3, "text").await;
    set_rules(world, vec![expire("", 1), expire_noncurrent("c", None)]).await;
    let counts = run_pass(world, 1000).await;
    assert_eq!((counts.hidden, counts.deleted), (2, 2));
    assert_eq!(world.version_names().await, ["a marker*", "a 2", "a 1 null", "b marker null*", "b 2", "c marker null*"]);
}

/// E1, E3, K3: whatever changed between the scan and the commit survives.
pub async fn decides_again_in_the_commit(world: &World<'_>) {
    world.set_versioning(Versioning::Enabled).await;
    configure(world, BucketSetting::ObjectLock(LockConfiguration::default())).await.unwrap();
    let mut old = Vec::new();
    for name in ["n/held", "n/promoted", "n/retained", "n/untouched", "few"] {
        old.push((world.put(name, 1, "text").await.version_id, world.put(name, 2, "text").await.version_id));
    }
    world.put("few", 3, "text").await;
    let temporary = || VersionChange::Tags(vec![("temporary".to_owned(), String::new())]);
    for name in ["t/overwritten", "t/retagged"] {
        world.put(name, 1, "text").await;
        change(world, name, None, temporary()).await;
    }
    world.delete("marker", None).await.unwrap();
    let upload = begin_upload(world, "upload").await;
    let mut tagged = expire("t/", 1);
    tagged.filter.tags = vec![("temporary".to_owned(), String::new())];
    let rest = LifecycleRule { removes_markers: Some(true), abort_after_days: Some(1), ..under("") };
    set_rules(world, vec![expire_noncurrent("n/", None), expire_noncurrent("few", Some(1)), tagged, rest]).await;
    age(world).await;
    let request = propose(world, 1000).await;
    assert_eq!(request.scan.targets.len(), 9);

    let until = cairn_types::WallTime(world.catalog.time().await.unwrap().0).after(Duration::from_hours(24));
    let retention = Some(Retention { mode: RetentionMode::Governance, until });
    change(world, "n/held", Some(old[0].0), VersionChange::LegalHold(true)).await;
    world.delete("n/promoted", Some(old[1].1)).await.unwrap();
    change(world, "n/retained", Some(old[2].0), VersionChange::Retention { retention, bypasses_governance: false }).await;
    world.delete("few", Some(old[4].1)).await.unwrap();
    world.put("t/overwritten", 2, "text").await;
    change(world, "t/overwritten", None, temporary()).await;
    change(world, "t/retagged", None, VersionChange::Tags(Vec::new())).await;
    world.put("marker", 1, "text").await;
    world.catalog.commits().abort_upload(upload).await.unwrap();
    age(world).await;
    let mut expected = world.version_names().await;
    expected.retain(|name| name != "n/untouched 1");
    let counts = world.catalog.apply_lifecycle(request).await.unwrap().counts;
    assert_eq!((counts.deleted, counts.skipped), (1, 8));
    assert_eq!(world.version_names().await, expected);
    assert_eq!(run_pass(world, 1000).await.locked, 2);
}

/// E1, E4: a batch is rejected after a change of the rules, after another gateway's batch, in the trash, and until a restore has
/// been reviewed.
pub async fn rejects_a_batch_that_may_be_out_of_date(world: &World<'_>) {
    let catalog = &world.catalog;
    world.put("a", 1, "text").await;
    set_rules(world, vec![expire("", 1)]).await;
    age(world).await;
    let stale = propose(world, 10).await;
    configure(world, BucketSetting::Config(BucketConfigChange::delete::<LifecycleRecord>())).await.unwrap();
    expect_error(catalog.apply_lifecycle(stale.clone()).await, &CatalogError::PreconditionFailed);
    set_rules(world, vec![expire("b", 1)]).await;
    expect_error(catalog.apply_lifecycle(stale.clone()).await, &CatalogError::PreconditionFailed);
    // Even with a valid cursor, the stored rules decide.
    let current = ApplyLifecycle { expected: progress(world).await.unwrap(), ..stale };
    assert_eq!(catalog.apply_lifecycle(current.clone()).await.unwrap().counts.skipped, 1);
    expect_error(catalog.apply_lifecycle(current).await, &CatalogError::PreconditionFailed);

    set_rules(world, vec![expire("", 1)]).await;
    let request = propose(world, 10).await;
    catalog.commits().trash_bucket(cairn_catalog::TrashBucket { bucket: world.bucket, period: Duration::ZERO }).await.unwrap();
    expect_error(catalog.apply_lifecycle(request.clone()).await, &CatalogError::NoSuchBucket);
    catalog.commits().restore_bucket(RestoreBucket { bucket: world.bucket, name: None, body: None }).await.unwrap();
    // Only a catalog that can be restored separately from its zones accepts this.
    if catalog.note_restored().await.is_ok() {
        assert!(catalog.lifecycle_buckets(ListAfter { after: None, limit: 1 }).await.unwrap().is_paused);
        assert!(matches!(catalog.apply_lifecycle(request.clone()).await, Err(CatalogError::Unavailable(_))));
        catalog.note_reviewed(catalog.generations().await.unwrap()).await.unwrap();
    }
    assert_eq!(world.object_names("", None).await, ["a"]);
    assert_eq!(catalog.apply_lifecycle(request).await.unwrap().counts.deleted, 1);
}

/// E1, E4: an administrator's single pass is decided again and paused like the stored rules, and leaves their progress alone.
pub async fn applies_rules_that_are_not_stored(world: &World<'_>) {
    let catalog = &world.catalog;
    world.set_versioning(Versioning::Enabled).await;
    let mut newest = Vec::new();
    for name in ["old", "promoted"] {
        world.put(name, 1, "text").await;
        newest.push(world.put(name, 2, "text").await.version_id);
    }
    set_rules(world, vec![expire("", NEVER)]).await;
    age(world).await;
    let stored = progress(world).await.unwrap();
    let rules = record(vec![expire_noncurrent("", None)]);
    let scan = scan(world, rules.clone(), day(), LifecycleCursor::default(), 100).await;
    let expected = LifecycleProgress { revision: 0, ..stored.clone() };
    let request = ApplyLifecycle { bucket: world.bucket, day: day(), expected, once: Some(Arc::new(rules)), scan };
    if catalog.note_restored().await.is_ok() {
        assert!(matches!(catalog.apply_lifecycle(request.clone()).await, Err(CatalogError::Unavailable(_))));
        catalog.note_reviewed(catalog.generations().await.unwrap()).await.unwrap();
    }
    world.delete("promoted", Some(newest[1])).await.unwrap();
    let counts = catalog.apply_lifecycle(request).await.unwrap().counts;
    assert_eq!((counts.deleted, counts.skipped), (1, 1));
    assert_eq!(world.version_names().await, ["old 2*", "promoted 1*"]);
    assert_eq!(progress(world).await, Some(stored));
}
