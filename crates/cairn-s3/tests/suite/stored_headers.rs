//! The limit on the headers that are stored with a version or an upload.

use cairn_store::api::{Author, CopyObject, GetObject, ObjectStore as _, SourceVersion, StorageClass, WriteCondition};
use cairn_types::ObjectMetadata;

use crate::access::copy;
use crate::common::{Fixture, ROOT, object, refused};

#[tokio::test]
async fn every_write_limits_its_stored_headers() {
    let fixture = Fixture::start().await;
    fixture.put("k", "x").await;
    let replace = copy("bucket/k", "c").header("x-amz-metadata-directive", "REPLACE");
    let half = format!("/{}", "a".repeat(4100));
    let too_large = refused(400, "RequestHeaderSectionTooLarge");
    for write in [object("PUT", "c"), object("POST", "c").query("uploads", ""), replace] {
        let write = write.header("content-language", &half);
        assert_eq!(fixture.send(&write).await.status, 200);
        for name in ["cache-control", "content-disposition", "content-encoding", "content-type", "expires"] {
            assert_eq!(fixture.outcome(&write.clone().header(name, &half)).await, too_large, "{name}");
        }
        assert_eq!(fixture.outcome(&write.header("x-amz-website-redirect-location", &half)).await, too_large);
    }
    let long = half.repeat(2);
    let in_query = fixture.client.presigned_request(&object("PUT", "c").query("x-amz-website-redirect-location", &long), 60);
    let form = fixture.signed("c", r#"["starts-with", "$expires", ""]"#).field("expires", &long);
    for response in [fixture.client.send_raw(&in_query, false).await.unwrap(), fixture.post(&form).await] {
        assert_eq!((response.status, response.code()), too_large);
    }
}

/// Releases before 0.3.0 had no limit.
#[tokio::test]
async fn a_version_beyond_the_limit_is_read_and_copied() {
    let fixture = Fixture::start().await;
    fixture.put("k", "x").await;
    let bucket = fixture.bucket("bucket").await.id;
    let long = "a".repeat(20_000);
    let lookup = GetObject { bucket, key: "k".parse().unwrap(), version_id: None, part_number: None };
    let head = fixture.store.head_object(lookup).await.unwrap();
    let old = CopyObject {
        source: SourceVersion { bucket, key: "k".parse().unwrap(), version_id: head.version_id, sequence: head.sequence },
        etag: head.etag,
        length: head.length,
        bucket,
        key: "old".parse().unwrap(),
        metadata: ObjectMetadata { content_disposition: Some(long.clone().into()), ..head.metadata },
        tags: Vec::new(),
        checksum: None,
        condition: WriteCondition::None,
        lock: None,
        storage_class: StorageClass::default(),
    };
    fixture.store.copy_object(Author::TEST, old).await.unwrap();
    fixture.expect(&[(ROOT, copy("bucket/old", "new"), 200)]).await;
    assert_eq!(fixture.get("new").await.header("content-disposition"), Some(long.as_str()));
}
