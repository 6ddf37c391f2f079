//! A quota under concurrent writers, for every engine. The PostgreSQL tests include this file too.

use bytes::Bytes;
use cairn_catalog::{BucketSetting, CatalogError, ConfigureBucket, NewContent};
use cairn_testkit::catalog_conformance::{World, expect_error};
use cairn_types::records::Quota;
use futures::future::join_all;

/// The number of concurrent writers.
pub const WRITERS: usize = 16;
/// The bucket's object quota.
pub const OBJECTS_MAX: usize = 5;

/// At least the quota and at most `taken_max`, the engine's limit, of the concurrent writes succeed. After that the bucket is
/// full until an object is deleted.
pub async fn concurrent_writes_respect_the_quota(world: &World<'_>, taken_max: usize) {
    let quota = Quota { objects: Some(OBJECTS_MAX as u64), bytes: None };
    let setting = BucketSetting::Quota(quota);
    world.catalog.commits().configure_bucket(ConfigureBucket { bucket: world.bucket, setting }).await.expect("a quota");
    let put = |name: &str| {
        let content = NewContent::Inline(Bytes::from_static(b"text"));
        world.catalog.commits().put_version(world.put_request(name, 1, content))
    };
    let names: Vec<String> = (0..WRITERS).map(|writer| format!("key {writer:02}")).collect();
    let responses = join_all(names.iter().map(|name| put(name))).await;
    let mut taken = Vec::new();
    for (name, response) in names.iter().zip(responses) {
        if response.is_ok() {
            taken.push(name.as_str());
        } else {
            expect_error(response, &CatalogError::QuotaExceeded);
        }
    }
    assert!((OBJECTS_MAX..=taken_max).contains(&taken.len()), "{} of {WRITERS} got in", taken.len());
    assert_eq!(world.object_names("", None).await, taken);
    assert_eq!(world.catalog.usage(world.bucket).await.expect("usage").objects, taken.len() as u64);

    // All successful writes are committed now, so later writers see them.
    let late: Vec<String> = (0..WRITERS).map(|writer| format!("late {writer:02}")).collect();
    for response in join_all(late.iter().map(|name| put(name))).await {
        expect_error(response, &CatalogError::QuotaExceeded);
    }
    for name in &taken[OBJECTS_MAX - 1..] {
        assert!(world.delete(name, None).await.expect("a deletion").changed);
    }
    put("late").await.expect("room for one");
    expect_error(put("too late").await, &CatalogError::QuotaExceeded);
}
