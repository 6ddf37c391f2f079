//! Object Lock (K3), quotas and the trash.

use std::time::Duration;

use bytes::Bytes;
use cairn_catalog::{
    BucketPart, BucketSetting, CatalogError, CatalogResult, ChangeVersion, CompleteUpload, ConfigureBucket, CopyVersion,
    CreateBucket, CreateUpload, DeleteBucket, DeleteTarget, DeleteVersion, DeleteVersions, Deleted, ListBuckets, ListedPart,
    NewContent, PutPart, RestoreBucket, SetVersioning, UploadName, WriteCondition, Written,
};
use cairn_types::records::{
    DefaultRetention, LegalHold, LockConfiguration, LockRefusal, ObjectLock, ObjectOwnership, Quota, Retention, RetentionMode,
    RetentionPeriod, UploadAttributes, VersionChange, Versioning,
};
use cairn_types::{BucketId, TenantId, VersionId, WallTime};

use super::{World, attributes, etag, expect_error, key};

const DAY: Duration = Duration::from_hours(24);

/// A default retention of this many days.
fn by_default(mode: RetentionMode, days: u32) -> LockConfiguration {
    LockConfiguration { default_retention: Some(DefaultRetention { mode, period: RetentionPeriod::Days(days) }) }
}

async fn make_bucket(world: &World<'_>, lock: LockConfiguration) -> BucketId {
    let request = CreateBucket {
        tenant: world.tenant,
        name: "locked".parse().expect("a name"),
        owner: world.account,
        versioning: Versioning::Enabled,
        tags: Vec::new(),
        config: Vec::new(),
        object_ownership: ObjectOwnership::default(),
        lock: Some(lock),
        part: BucketPart::Whole,
    };
    world.catalog.commits().create_bucket(request).await.expect("a bucket").id
}

async fn delete(world: &World<'_>, name: &str, id: VersionId, bypasses_governance: bool) -> CatalogResult<Deleted> {
    let target = DeleteTarget { key: key(name), version_id: Some(id), condition: WriteCondition::None, bypasses_governance };
    world.catalog.commits().delete_version(DeleteVersion { bucket: world.bucket, target }).await
}

async fn change(world: &World<'_>, name: &str, change: VersionChange) -> CatalogResult<()> {
    let request = ChangeVersion { bucket: world.bucket, key: key(name), version_id: None, change, expected: None };
    world.catalog.commits().change_version(request).await.map(|_| ())
}

async fn lock_of(world: &World<'_>, name: &str) -> Option<ObjectLock> {
    world.get(name, None).await.expect("a version").version.details.lock
}

fn is_locked<T: std::fmt::Debug>(result: CatalogResult<T>) {
    match result {
        Err(CatalogError::ObjectLock(LockRefusal::Locked { .. })) => {}
        other => panic!("locked, not {other:?}"),
    }
}

/// A bucket's default retention protects every version for its duration, however the version was written, and no longer.
pub async fn keeps_locked_versions_until_their_retention_ends(world: &World<'_>) {
    let world = world.in_bucket(make_bucket(world, by_default(RetentionMode::Compliance, 1)).await);
    let first = world.put("a", 1, "first").await;
    let blobs = world.put_blobs("b", 2, &[100]).await.0;
    let copy = CopyVersion {
        session: world.session,
        source: world.source("b", &blobs),
        bucket: world.bucket,
        key: key("c"),
        attributes: attributes(3),
        condition: WriteCondition::None,
    };
    let copied = world.catalog.commits().copy_version(copy).await.unwrap();
    let uploaded = upload(&world, "d").await.unwrap();
    let all = [("a", &first), ("b", &blobs), ("c", &copied), ("d", &uploaded)];
    for (name, written) in all {
        let Retention { mode, until } = lock_of(&world, name).await.and_then(|lock| lock.retention).expect(name);
        assert_eq!(mode, RetentionMode::Compliance);
        assert_eq!(until, written.last_modified.after(DAY), "{name}");
    }
    // A newer version and a delete marker remove nothing.
    world.put("a", 4, "second").await;
    assert!(world.delete("a", None).await.unwrap().is_delete_marker);
    let before = world.version_names().await;
    for (name, written) in all {
        is_locked(delete(&world, name, written.version_id, true).await);
    }
    let target = |name: &str, written: &Written| DeleteTarget {
        key: key(name),
        version_id: Some(written.version_id),
        condition: WriteCondition::None,
        bypasses_governance: true,
    };
    let targets = all.map(|(name, written)| target(name, written)).to_vec();
    let request = DeleteVersions { bucket: world.bucket, targets };
    for outcome in world.catalog.commits().delete_versions(request).await.unwrap() {
        is_locked(outcome);
    }
    assert_eq!(world.version_names().await, before, "a rejected request changed something");
    world.subject.pass(DAY + Duration::from_secs(60)).await;
    for (name, written) in all {
        assert!(delete(&world, name, written.version_id, false).await.unwrap().changed, "{name}");
    }
}

async fn upload(world: &World<'_>, name: &str) -> CatalogResult<Written> {
    let request = CreateUpload {
        bucket: world.bucket,
        key: key(name),
        initiator: world.account,
        nonce: [3; 8],
        attributes: UploadAttributes::default(),
    };
    let upload_id = world.catalog.commits().create_upload(request).await?;
    let upload = UploadName { bucket: world.bucket, key: key(name), upload_id };
    let part = PutPart {
        session: world.session,
        upload: upload.clone(),
        part_number: 1,
        content: NewContent::Blobs(vec![world.blob(&[100], &[0, 1, 2])]),
        etag: etag(1),
        checksum: None,
    };
    let part = world.catalog.commits().put_part(part).await?;
    let request = CompleteUpload {
        upload,
        parts: vec![ListedPart { part_number: 1, sequence: part.sequence }],
        part_length_min: 0,
        object_length_max: u64::MAX,
        etag: etag(2),
        checksum: None,
        condition: WriteCondition::None,
    };
    world.catalog.commits().complete_upload(request).await
}

/// A retention can always be extended, and in governance mode shortened with a bypass. A legal hold cannot be bypassed.
pub async fn validates_changes_of_locks(world: &World<'_>) {
    let retention =
        |mode, until| VersionChange::Retention { retention: Some(Retention { mode, until }), bypasses_governance: false };
    expect_error(change(world, "a", VersionChange::LegalHold(true)).await, &CatalogError::NoSuchKey);
    world.put("a", 1, "x").await;
    let none = CatalogError::ObjectLock(LockRefusal::NotEnabled);
    expect_error(change(world, "a", VersionChange::LegalHold(true)).await, &none);
    expect_error(change(world, "a", retention(RetentionMode::Governance, WallTime(u64::MAX))).await, &none);
    let mut locked = world.put_request("a", 1, NewContent::Inline(Bytes::from_static(b"y")));
    locked.attributes.lock = Some(ObjectLock { legal_hold: LegalHold::On, ..ObjectLock::default() });
    expect_error(world.catalog.commits().put_version(locked).await, &none);

    let world = world.in_bucket(make_bucket(world, LockConfiguration::default()).await);
    let now = WallTime(world.catalog.time().await.unwrap().0).before(Duration::from_secs(1));
    let hour = now.after(Duration::from_hours(1));
    let day = now.after(DAY);
    let mut request = world.put_request("a", 1, NewContent::Inline(Bytes::from_static(b"y")));
    let own =
        ObjectLock { retention: Some(Retention { mode: RetentionMode::Governance, until: hour }), legal_hold: LegalHold::On };
    request.attributes.lock = Some(own);
    let written = world.catalog.commits().put_version(request.clone()).await.unwrap();
    assert_eq!(lock_of(&world, "a").await, Some(own));
    request.attributes.lock =
        Some(ObjectLock { retention: Some(Retention { mode: RetentionMode::Governance, until: now }), ..own });
    expect_error(world.catalog.commits().put_version(request).await, &CatalogError::ObjectLock(LockRefusal::InThePast));
    is_locked(delete(&world, "a", written.version_id, true).await);
    change(&world, "a", VersionChange::LegalHold(false)).await.unwrap();
    is_locked(delete(&world, "a", written.version_id, false).await);
    change(&world, "a", retention(RetentionMode::Governance, day)).await.unwrap();
    is_locked(change(&world, "a", retention(RetentionMode::Governance, hour)).await);
    is_locked(change(&world, "a", retention(RetentionMode::Compliance, day)).await);
    is_locked(change(&world, "a", VersionChange::Retention { retention: None, bypasses_governance: false }).await);
    change(&world, "a", VersionChange::Tags(vec![("a".to_owned(), "b".to_owned())])).await.unwrap();
    let held =
        ObjectLock { retention: Some(Retention { mode: RetentionMode::Governance, until: day }), legal_hold: LegalHold::Off };
    assert_eq!(lock_of(&world, "a").await, Some(held));
    assert!(delete(&world, "a", written.version_id, true).await.unwrap().changed);

    // Object Lock requires versioning, which then cannot be suspended.
    let suspend = SetVersioning { bucket: world.bucket, versioning: Versioning::Suspended };
    assert!(matches!(world.catalog.commits().set_versioning(suspend).await, Err(CatalogError::BucketState(_))));
    let plain = world.make_bucket("plain", Versioning::Suspended).await;
    let lock = ConfigureBucket { bucket: plain, setting: BucketSetting::ObjectLock(by_default(RetentionMode::Governance, 1)) };
    assert!(matches!(world.catalog.commits().configure_bucket(lock.clone()).await, Err(CatalogError::BucketState(_))));
    let world = world.in_bucket(plain);
    let before = world.put("a", 1, "before").await;
    world.set_versioning(Versioning::Enabled).await;
    world.catalog.commits().configure_bucket(lock).await.unwrap();
    let after = world.put("a", 2, "after").await;
    assert!(delete(&world, "a", before.version_id, false).await.unwrap().changed);
    is_locked(delete(&world, "a", after.version_id, false).await);
}

/// A bucket accepts exactly what its quota allows, and deletions always succeed.
pub async fn takes_no_more_than_the_quota(world: &World<'_>) {
    let set = async |objects, bytes| {
        let setting = BucketSetting::Quota(Quota { objects, bytes });
        world.catalog.commits().configure_bucket(ConfigureBucket { bucket: world.bucket, setting }).await.unwrap();
    };
    let put = async |name: &str, length: usize| {
        let content = NewContent::Inline(Bytes::from(vec![1; length]));
        world.catalog.commits().put_version(world.put_request(name, 1, content)).await
    };
    let full = CatalogError::QuotaExceeded;
    set(Some(2), Some(1000)).await;
    put("a", 400).await.unwrap();
    put("b", 600).await.unwrap();
    expect_error(put("c", 0).await, &full);
    expect_error(put("b", 601).await, &full);
    put("b", 0).await.unwrap();
    expect_error(upload(world, "c").await, &full);
    assert!(world.delete("a", None).await.unwrap().changed);
    let held = world.catalog.usage(world.bucket).await.unwrap();
    assert_eq!((held.objects, held.total_bytes()), (1, 100), "the part of the upload that could not be completed");
    upload(world, "d").await.unwrap();
    let large = world.put_request("b", 2, NewContent::Blobs(vec![world.blob(&[900], &[0, 1, 2])]));
    expect_error(world.catalog.commits().put_version(large).await, &full);

    // Noncurrent versions count too, and a version that becomes current again is not new.
    set(Some(2), None).await;
    world.set_versioning(Versioning::Enabled).await;
    put("b", 500).await.unwrap();
    let marker = world.delete("b", None).await.unwrap().version_id;
    put("e", 0).await.unwrap();
    set(Some(1), Some(10)).await;
    expect_error(put("e", 1).await, &full);
    assert!(world.delete("b", marker).await.unwrap().changed);
    assert_eq!(world.catalog.usage(world.bucket).await.unwrap().objects, 3);
    world.delete("e", None).await.unwrap();
    set(None, None).await;
    put("f", 2000).await.unwrap();
}

/// A bucket in the trash frees its name and is restored with its contents. It cannot be moved there while a version may be
/// locked.
pub async fn restores_a_bucket_from_the_trash(world: &World<'_>) {
    let catalog = &world.catalog;
    let written = world.put("a", 1, "kept").await;
    let trash = |bucket, period| catalog.commits().trash_bucket(cairn_catalog::TrashBucket { bucket, period });
    let trashed = trash(world.bucket, DAY).await.unwrap();
    assert_eq!(trash(world.bucket, Duration::ZERO).await, Ok(trashed.clone()), "it is there already");
    let was = trashed.record.trashed.clone().expect("what it was");
    assert_eq!((was.tenant, was.name.as_str(), trashed.record.tenant), (world.tenant, "first", TenantId::TRASH));
    assert_eq!(catalog.bucket_by_name(world.tenant, was.name.clone()).await, Ok(None));
    let listed = ListBuckets {
        tenant: TenantId::TRASH,
        prefix: String::new(),
        after: None,
        limit: 10,
        with_owners: true,
        with_config: true,
    };
    assert_eq!(catalog.list_buckets(listed).await.unwrap().entries, [trashed]);
    let late = world.put_request("b", 2, NewContent::Inline(Bytes::from_static(b"lost")));
    expect_error(catalog.commits().put_version(late).await, &CatalogError::NoSuchBucket);
    let late = world.put_request("b", 2, NewContent::Blobs(vec![world.blob(&[10], &[0, 1, 2])]));
    expect_error(catalog.commits().put_version(late).await, &CatalogError::NoSuchBucket);
    // A gateway's cache may briefly still resolve the name.
    expect_error(world.delete("a", None).await, &CatalogError::NoSuchBucket);
    let target = DeleteTarget { key: key("a"), version_id: None, condition: WriteCondition::None, bypasses_governance: false };
    let several = DeleteVersions { bucket: world.bucket, targets: vec![target] };
    expect_error(catalog.commits().delete_versions(several).await, &CatalogError::NoSuchBucket);

    let other = world.make_bucket("first", Versioning::Unversioned).await;
    let restore = |name: Option<&str>| {
        let name = name.map(|name| name.parse().expect("a name"));
        catalog.commits().restore_bucket(RestoreBucket { bucket: world.bucket, name, body: None })
    };
    expect_error(restore(None).await, &CatalogError::BucketExists { owner: world.account });
    expect_error(
        catalog.commits().restore_bucket(RestoreBucket { bucket: other, name: None, body: None }).await,
        &CatalogError::NotFound("bucket"),
    );
    let restored = restore(Some("again")).await.unwrap();
    assert_eq!((restored.record.tenant, restored.record.name.as_str(), restored.record.trashed), (world.tenant, "again", None));
    assert_eq!(world.get("a", None).await.unwrap().version.summary.sequence, written.sequence);
    world.put("b", 3, "more").await;

    let locked = world.in_bucket(make_bucket(world, by_default(RetentionMode::Governance, 2)).await);
    let written = locked.put("a", 1, "x").await;
    let until = lock_of(&locked, "a").await.and_then(|lock| lock.retention).expect("a retention").until;
    match trash(locked.bucket, DAY).await {
        Err(CatalogError::ObjectLock(LockRefusal::Locked { until: Some(reported) })) => {
            assert!(reported >= until && reported.since(until) < DAY, "until {until:?}, but {reported:?} is reported");
        }
        other => panic!("retained, not {other:?}"),
    }
    assert!(delete(&locked, "a", written.version_id, true).await.unwrap().changed);
    expect_error(catalog.commits().mark_bucket_for_purge(locked.bucket).await, &CatalogError::NotFound("bucket"));
    trash(locked.bucket, DAY).await.unwrap();
    catalog.commits().mark_bucket_for_purge(locked.bucket).await.unwrap();
    let gone = RestoreBucket { bucket: locked.bucket, name: None, body: None };
    expect_error(catalog.commits().restore_bucket(gone).await, &CatalogError::NotFound("bucket"));
    catalog
        .commits()
        .delete_bucket(DeleteBucket { bucket: locked.bucket, abort_uploads: true, period: Duration::ZERO })
        .await
        .unwrap();
}
