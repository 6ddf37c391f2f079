//! The audit compares each version with its digests, and the copies of each chunk with each other (B13).

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use cairn_catalog::notes::AUDIT;
use cairn_catalog::state::tables::META_UNREVIEWED_LOSS;
use cairn_catalog::{Catalog, InMemoryCatalog};
use cairn_maintenance::audit::{AuditOptions, AuditReport, AuditedBucket, Audits, ContentFindings};
use cairn_store::api::{Author, Bucket, BucketConfigChange, CreateBucket, Digests, ObjectStore, PutObject, Versioning};
use cairn_store::checksum::Hasher;
use cairn_store::encryption::EncryptionMode;
use cairn_store::sharding::ShardedStore;
use cairn_store::{Databases, StoreConfig};
use cairn_testkit::faulty_zone::{FaultyZone, Operation};
use cairn_testkit::test_store::register_zones;
use cairn_types::records::{ImportPhase, ImportRecord};
use cairn_types::{ChecksumAlgorithm, ETag, Incarnation, StoreFormat, TenantId, WallTime, ZoneIndex};
use cairn_zone::memory::MemoryZone;
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::common::{Body, MIB, limits, md5, new_bucket, quick, sample, start};
use crate::site::{LENGTH, Site, checksum, digests, named, options, wait_for_end};

const TIMEOUT: Duration = Duration::from_secs(1);

fn contents(report: &AuditReport) -> &ContentFindings {
    &report.contents
}

fn only(bucket: &Bucket) -> AuditOptions {
    let bucket = AuditedBucket { id: bucket.id, tenant: "default".to_owned(), name: bucket.name.to_string() };
    AuditOptions { bucket: Some(bucket), ..options() }
}

/// Stores ten versions of all kinds, whose keys begin with `prefix`. If `are_wrong`, eight of them get other bytes.
async fn put_every_kind(site: &Site, prefix: &str, are_wrong: bool) {
    let name = |kind: &str| format!("{prefix}-{kind}");
    let falsify = async || {
        if are_wrong {
            site.falsify_last().await;
        }
    };
    let parts = [sample(LENGTH, 1), sample(LENGTH, 2)];
    site.put(&name("single"), &parts[0]).await;
    site.copy(&name("single"), &name("copy")).await;
    site.copy_range(&name("single"), &name("range"), 10..70_000).await;
    falsify().await;
    site.put_parts(&name("parts"), &parts).await;
    falsify().await;
    site.world.put_encrypted(&name("encrypted"), EncryptionMode::Store, Body::new(&parts[0])).await.unwrap();
    falsify().await;
    site.put_encrypted_parts(&name("encrypted-parts"), &parts).await;
    falsify().await;
    site.put(&name("noncurrent"), &parts[0]).await;
    falsify().await;
    site.put(&name("noncurrent"), &parts[1]).await;
    site.put_declared(&name("inline"), &sample(100, u64::from(are_wrong) + 1), digests(&sample(100, 1))).await;
    site.put(&name("empty"), &Bytes::new()).await;
}

#[tokio::test(start_paused = true)]
async fn b13_the_audit_names_exactly_the_wrong_versions_of_every_kind_in_both_layouts() {
    let site = Site::new().await;
    site.store().set_versioning(Author::TEST, site.world.bucket.id, Versioning::Enabled).await.unwrap();
    put_every_kind(&site, "right", false).await;
    let report = site.audit().await;
    assert!(report.is_whole(), "{report:?}");
    assert_eq!(contents(&report), &ContentFindings { verified: 10, ..ContentFindings::default() });

    put_every_kind(&site, "wrong", true).await;
    let expected = ["copy", "encrypted", "encrypted-parts", "inline", "noncurrent", "parts", "range", "single"];
    let expected = expected.map(|kind| format!("wrong-{kind}"));
    for is_coded in [false, true] {
        if is_coded {
            site.erasure_code().await;
        }
        let report = site.audit().await;
        assert_eq!(named(&report), expected);
        assert!(!report.is_whole() && report.copies.is_whole(), "{report:?}");
        assert_eq!((contents(&report).verified, contents(&report).wrong.total(), report.objects.damaged), (12, 8, 8));
    }
}

#[tokio::test(start_paused = true)]
async fn b13_wrong_copies_are_replaced_whichever_zones_have_them() {
    let [first, second, third] = ZoneIndex::ALL;
    for zones in [&[first][..], &[second], &[third], &[first, second], &[second, third]] {
        let mut config = quick();
        config.replicator.chunk_cache_memory = 16 * MIB;
        let site = Site::with(config).await;
        let bytes = sample(LENGTH, 1);
        site.put("object", &bytes).await;
        site.falsify(&*site.last_blob().await, &zones.iter().map(|zone| (0, *zone)).collect::<Vec<_>>()).await;
        // These reads fill the chunk cache.
        for _ in 0..4 {
            site.world.get("object").await.unwrap();
        }
        let report = site.audit().await;
        assert!(report.is_whole(), "{report:?}");
        assert_eq!((contents(&report).verified, contents(&report).replaced), (1, zones.len() as u64), "{zones:?}");
        assert!(site.world.get("object").await.unwrap() == bytes, "{zones:?}");
        assert_eq!(contents(&site.audit().await).replaced, 0);
    }
}

#[tokio::test(start_paused = true)]
async fn b13_wrong_shards_are_replaced_while_five_are_right() {
    for wrong in [&[0][..], &[8], &[1, 4, 7], &[0, 1, 2, 3], &[0, 2, 4, 6, 8]] {
        let site = Site::new().await;
        let bytes = sample(20_000, 1);
        site.put("object", &bytes).await;
        site.erasure_code().await;
        let blob = site.last_blob().await;
        site.falsify(&blob, &wrong.iter().map(|index| blob.content.layout.slots(0)[*index]).collect::<Vec<_>>()).await;
        let report = site.audit().await;
        if wrong.len() > 4 {
            assert_eq!((named(&report), contents(&report).replaced, contents(&report).differing), (vec!["object"], 0, 1));
            continue;
        }
        assert!(report.is_whole(), "{report:?}");
        assert_eq!(contents(&report).replaced, wrong.len() as u64);
        assert!(site.world.get("object").await.unwrap() == bytes, "{wrong:?}");
    }
}

/// P5.
#[tokio::test(start_paused = true)]
async fn a_wrong_copy_is_named_before_the_review_and_replaced_after_it() {
    let site = Site::new().await;
    site.put("object", &sample(LENGTH, 1)).await;
    site.falsify(&*site.last_blob().await, &[(0, ZoneIndex(2))]).await;
    site.set_meta(META_UNREVIEWED_LOSS, 1).await;
    let report = site.audit().await;
    assert_eq!((named(&report), report.is_whole(), contents(&report).differing), (vec!["object"], false, 1));
    assert_eq!(site.audits.wrong_versions(TIMEOUT).await, 1);
    site.set_meta(META_UNREVIEWED_LOSS, 0).await;
    assert!(site.audit().await.is_whole());
    assert_eq!(site.audits.wrong_versions(TIMEOUT).await, 0);
}

#[tokio::test(start_paused = true)]
async fn b13_digests_that_were_computed_from_a_wrong_copy_replace_no_right_one() {
    let site = Site::new().await;
    let bytes = sample(LENGTH, 1);
    site.put_parts("source", std::slice::from_ref(&bytes)).await;
    let blob = site.last_blob().await;
    site.falsify(&blob, &[(0, ZoneIndex(0)), (0, ZoneIndex(1))]).await;
    site.world.zones[2].go_offline("test");
    site.copy_range("source", "derived", 0..LENGTH).await;
    site.world.zones[2].go_online();
    sleep(Duration::from_mins(1)).await;
    let report = site.audit().await;
    assert_eq!((named(&report), contents(&report).replaced), (vec!["derived", "source"], 0));

    site.world.delete("source", None).await;
    // Its part references the blob until the grace period ends.
    sleep(Duration::from_mins(15)).await;
    let report = site.audit().await;
    assert_eq!((named(&report), contents(&report).replaced, contents(&report).differing), (vec!["derived"], 0, 1));
}

#[tokio::test(start_paused = true)]
async fn b13_a_wrong_copy_whose_zone_goes_offline_during_the_audit_is_still_reported() {
    let site = Site::new().await;
    site.put("object", &sample(LENGTH, 1)).await;
    site.falsify(&*site.last_blob().await, &[(0, ZoneIndex(2))]).await;
    assert!(site.audits.start(AuditOptions { bytes_per_second: LENGTH as u64 / 10, ..options() }, WallTime(0)).await.unwrap());
    while site.audits.report().await.unwrap().unwrap().copies.chunks == 0 {
        sleep(Duration::from_millis(100)).await;
    }
    site.world.zones[2].go_offline("test");
    let report = wait_for_end(&site.audits).await;
    assert_eq!((report.is_whole(), contents(&report).verified, contents(&report).differing), (false, 0, 1), "{report:?}");
}

#[tokio::test(start_paused = true)]
async fn a_wrong_version_stays_counted_while_its_key_is_disabled() {
    let site = Site::new().await;
    site.store().create_named_key(Author::TEST, TenantId::DEFAULT, "app", WallTime(1)).await.unwrap();
    let mode = EncryptionMode::Kms { tenant: TenantId::DEFAULT, key: Some("app".to_owned()), context: None, bucket_key: false };
    site.world.put_encrypted("kms", mode, Body::new(&sample(LENGTH, 1))).await.unwrap();
    site.falsify_last().await;
    assert_eq!(named(&site.audit().await), ["kms"]);
    site.store().enable_named_key(Author::TEST, TenantId::DEFAULT, "app", false).await.unwrap();
    assert_eq!(contents(&site.audit().await).key_unavailable, 1);
    assert_eq!(site.audits.wrong_versions(TIMEOUT).await, 1);
}

#[tokio::test(start_paused = true)]
async fn versions_that_cannot_be_checked_are_counted_and_named_only_if_their_copies_differ() {
    let site = Site::new().await;
    let bytes = sample(LENGTH, 1);
    site.store().create_named_key(Author::TEST, TenantId::DEFAULT, "app", WallTime(1)).await.unwrap();
    let mode = EncryptionMode::Kms { tenant: TenantId::DEFAULT, key: Some("app".to_owned()), context: None, bucket_key: false };
    site.world.put_encrypted("kms", mode, Body::new(&bytes)).await.unwrap();
    site.put_with_customer_key("customer", &bytes).await;
    let blob = site.last_blob().await;
    assert_eq!(contents(&site.audit().await).verified, 1);

    site.store().enable_named_key(Author::TEST, TenantId::DEFAULT, "app", false).await.unwrap();
    let report = site.audit().await;
    assert!(report.is_whole(), "{report:?}");
    assert_eq!(contents(&report), &ContentFindings { customer_key: 1, key_unavailable: 1, ..ContentFindings::default() });

    site.falsify(&blob, &[(0, ZoneIndex(2))]).await;
    let report = site.audit().await;
    assert_eq!((named(&report), report.is_whole(), contents(&report).replaced), (vec!["customer"], false, 0));
}

/// I4.
#[tokio::test(start_paused = true)]
async fn an_imported_etag_proves_a_version_wrong_only_if_the_import_has_verified_it() {
    let mut site = Site::new().await;
    let bytes = sample(LENGTH, 1);
    let foreign = md5(b"no digest of the data");
    site.put_declared("copy-of-imported", &bytes, Digests { etag: foreign, checksum: None }).await;
    let mut composite = Hasher::new(ChecksumAlgorithm::Crc32);
    composite.update(b"the checksums of its parts");
    let joined = Digests { etag: ETag { part_count: 2, ..foreign }, checksum: composite.finish() };
    site.put_declared("copy-of-multipart", &bytes, joined).await;
    for ignores_etags in [true, false] {
        let import = ImportRecord {
            remote: "old".to_owned(),
            source_bucket: "old".to_owned(),
            phase: ImportPhase::Closed,
            switched: Some(WallTime(u64::MAX / 4)),
            bytes_per_second: None,
            ignores_etags,
            reads_acls: false,
            hides_etags: false,
            documents: Vec::new(),
            notes: Vec::new(),
        };
        let request = new_bucket(&format!("ignores-{ignores_etags}"), site.world.account);
        let request = CreateBucket { config: vec![BucketConfigChange::put(&import)], ..request };
        site.world.bucket = site.store().create_bucket(Author::TEST, request).await.unwrap();
        site.put_declared("md5", &bytes, Digests { etag: md5(&bytes), checksum: None }).await;
        site.put_declared("checksum", &bytes, Digests { etag: foreign, checksum: checksum(&bytes) }).await;
        site.put_declared("joined", &bytes, Digests { etag: ETag { part_count: 2, ..foreign }, checksum: None }).await;
        site.put_declared("other-etag", &bytes, Digests { etag: foreign, checksum: None }).await;
    }
    let report = site.audit().await;
    assert_eq!((named(&report), report.damaged[0].bucket.as_str()), (vec!["other-etag"], "ignores-false"));
    assert_eq!((contents(&report).verified, contents(&report).no_digest), (4, 5));
}

#[tokio::test(start_paused = true)]
async fn the_comparison_reads_one_more_copy_however_many_versions_share_it() {
    let site = Site::new().await;
    site.put("object", &sample(LENGTH, 1)).await;
    for number in 0..20 {
        site.copy("object", &format!("copy-{number}")).await;
    }
    site.blobs().await;
    let reads = || site.world.zones.iter().map(|zone| zone.calls(Operation::Read)).sum::<u64>();
    let before = reads();
    assert_eq!(contents(&site.audit().await).verified, 21);
    assert_eq!(reads() - before, 3 + 1);
}

#[tokio::test(start_paused = true)]
async fn gateways_share_the_comparison_at_the_rate_limit_and_resume_within_a_version() {
    let site = Site::new().await;
    site.world.faults.is_shared.store(true, Ordering::SeqCst);
    let parts: Vec<_> = (0..12).map(|seed| sample(LENGTH, seed + 1)).collect();
    site.put_parts("a-large", &parts).await;
    site.falsify(&site.blobs().await[0], &ZoneIndex::ALL.map(|zone| (0, zone))).await;
    for (number, bytes) in parts.iter().enumerate() {
        site.put(&format!("small-{number}"), bytes).await;
    }
    site.blobs().await;
    let other = site.world.another_gateway();
    let other_audits = Audits::attach(&other);
    let slow = AuditOptions { bytes_per_second: LENGTH as u64 / 2, is_rate_per_gateway: false, ..options() };
    assert!(site.audits.start(slow, WallTime(0)).await.unwrap());
    while contents(&site.audits.report().await.unwrap().unwrap()).verified == 0 {
        sleep(Duration::from_secs(1)).await;
    }
    // The other gateway has verified a small object, while one is still reading the large one.
    assert_eq!(site.audits.report().await.unwrap().unwrap().objects.damaged, 0);
    site.store().stop(Duration::from_secs(5)).await;
    let report = wait_for_end(&other_audits).await;
    assert_eq!((named(&report), contents(&report).verified, report.objects.damaged), (vec!["a-large"], 12, 1));
    assert!(report.took > Duration::from_secs(24 * 4 * 2 * 9 / 10), "{:?}", report.took);
}

#[tokio::test(start_paused = true)]
async fn an_audit_of_one_bucket_speaks_only_for_that_bucket() {
    let mut site = Site::new().await;
    let bytes = sample(LENGTH, 1);
    let mut buckets = Vec::new();
    for name in ["before", "good", "after"] {
        site.world.bucket = site.store().create_bucket(Author::TEST, new_bucket(name, site.world.account)).await.unwrap();
        buckets.push(site.world.bucket.clone());
        site.put("object", &bytes).await;
        if name == "good" {
            site.falsify(&*site.last_blob().await, &[(0, ZoneIndex(2))]).await;
        } else {
            site.falsify_last().await;
        }
    }
    let report = site.audit_with(only(&buckets[1])).await;
    assert!(report.is_intact() && !report.is_whole(), "{report:?}");
    assert_eq!((report.objects.buckets, report.copies.chunks, contents(&report).replaced), (1, 1, 1));

    assert_eq!(named(&site.audit().await).len(), 2);
    assert_eq!(named(&site.audit_with(only(&buckets[2])).await), ["object"]);
    assert_eq!(site.audits.wrong_versions(TIMEOUT).await, 2);
    site.put("object", &bytes).await;
    assert!(site.audit_with(only(&buckets[2])).await.is_intact());
    assert_eq!(site.audits.wrong_versions(TIMEOUT).await, 1);
}

#[tokio::test(start_paused = true)]
async fn an_additional_database_is_audited_with_the_keys_of_the_first() {
    let site = Site::new().await;
    let world = &site.world;
    let catalog = Arc::new(InMemoryCatalog::in_memory(limits(), world.clock.clone()));
    register_zones(&catalog, Incarnation(1)).await;
    let zones = [4, 5, 6].map(|seed| FaultyZone::new(Arc::new(MemoryZone::new(Incarnation(1))), seed));
    let second = start(&catalog, &Arc::default(), &zones, &world.random, &StoreConfig { database: 1, ..quick() });
    second.raise_format(StoreFormat::CURRENT).await.unwrap();
    let router = ShardedStore::new(Databases::new(&world.store, [second.clone()]), vec![1]);
    let bucket = router.create_bucket(Author::TEST, new_bucket("sharded", world.account)).await.unwrap();
    let key = world.new_key(EncryptionMode::Store).await.unwrap();
    let mut request = PutObject { bucket: bucket.id, ..world.put_request("object") };
    key.attach(&mut request.metadata);
    router.put_object(Author::TEST, request, &mut key.encrypt(&mut Body::new(&sample(LENGTH, 1))).unwrap()).await.unwrap();
    site.put("in-the-first", &sample(LENGTH, 2)).await;

    let audits = Audits::attach(&second);
    assert!(audits.start(only(&bucket), WallTime(0)).await.unwrap());
    for (report, verified) in [(wait_for_end(&audits).await, 1), (site.audit_with(only(&bucket)).await, 0)] {
        assert!(report.is_intact(), "{report:?}");
        assert_eq!((contents(&report).verified, report.objects.versions), (verified, verified));
    }
}

/// Release 0.6.0 has stored its audits without the comparison of contents.
#[tokio::test(start_paused = true)]
async fn an_audit_without_comparisons_is_discarded_and_the_next_one_runs() {
    let site = Site::new().await;
    site.put("object", &sample(LENGTH, 1)).await;
    site.falsify(&*site.last_blob().await, &[(0, ZoneIndex(2))]).await;
    site.store().jobs().set_paused(Author::TEST, "audit", true).await.unwrap();
    sleep(Duration::from_secs(10)).await;
    assert!(site.audits.start(options(), WallTime(0)).await.unwrap());
    let catalog: &Catalog = &*site.world.catalog;
    let (revision, saved) = AUDIT.json::<Value>().load(catalog).await.unwrap();
    let mut saved = saved.unwrap();
    let fields = saved.as_object_mut().unwrap();
    fields.remove("comparing").unwrap();
    fields.insert("has_named".to_owned(), json!(false));
    assert!(AUDIT.json::<Value>().save(catalog, revision, &saved).await.unwrap());

    site.store().jobs().set_paused(Author::TEST, "audit", false).await.unwrap();
    sleep(Duration::from_secs(10)).await;
    assert!(site.audits.report().await.unwrap().is_none());
    assert!(site.audits.start(options(), WallTime(0)).await.unwrap());
    let report = wait_for_end(&site.audits).await;
    assert_eq!((report.copies.chunks, report.contents.replaced), (1, 1));
}
