//! Response details that clients depend on, as observed from AWS.

use crate::common::{Fixture, ROOT, bucket, object, refused, small_limits};
use cairn_s3::{Config, GatewayParts, Limits, S3Service, serve_connection};
use cairn_testkit::s3_client::{Checksum, S3Request, read_response};
use tokio::io::{AsyncWriteExt as _, BufReader};

#[tokio::test]
async fn listings_validate_their_parameters() {
    let fixture = Fixture::start().await;
    for (name, value) in [("encoding-type", ""), ("encoding-type", "base64")] {
        for kind in ["prefix", "list-type", "versions", "uploads"] {
            let request = bucket("GET").query(kind, "2").query(name, value);
            assert_eq!(fixture.outcome(&request).await, refused(400, "InvalidArgument"), "{kind} {name}={value}");
        }
    }
    let list = || bucket("GET").query("list-type", "2");
    for key in ["a", "b", "c"] {
        fixture.put(key, "x").await;
    }
    let first = fixture.send(&list().query("max-keys", "1").query("start-after", "a")).await;
    assert_eq!(first.element("StartAfter").as_deref(), Some("a"));
    let token = first.element("NextContinuationToken").unwrap();
    let second = fixture.send(&list().query("continuation-token", token).query("start-after", "a")).await;
    assert_eq!(second.elements("Key"), ["c"]);
    let all = fixture.send(&list().query("continuation-token", "")).await;
    assert_eq!((all.elements("Key").len(), all.element("ContinuationToken").as_deref()), (3, Some("")));
}

/// `aws s3 sync --exact-timestamps` compares them with file times, which it sets in whole seconds.
#[tokio::test]
async fn timestamps_have_whole_seconds() {
    let fixture = Fixture::start().await;
    fixture.put("k", "x").await;
    for (request, element) in [
        (bucket("GET"), "LastModified"),
        (bucket("GET").query("versions", ""), "LastModified"),
        (object("PUT", "copy").header("x-amz-copy-source", "/bucket/k"), "LastModified"),
        (S3Request::new("GET", "/"), "CreationDate"),
    ] {
        let shown = fixture.send(&request).await.element(element).unwrap();
        assert_eq!(shown.split_once('.').map(|(_, rest)| rest), Some("000Z"), "{shown}");
    }
}

#[tokio::test]
async fn filtered_bucket_listing_reports_the_region() {
    let fixture = Fixture::start().await;
    assert_eq!(fixture.send(&S3Request::new("GET", "/")).await.element("BucketRegion"), None);
    let selected = fixture.send(&S3Request::new("GET", "/").query("prefix", "b")).await;
    assert_eq!(selected.element("BucketRegion").as_deref(), Some("us-east-1"));

    let elsewhere =
        Fixture::with(Config { region: "eu-central-2".to_owned(), limits: small_limits(), ..Config::default() }).await;
    assert_eq!(elsewhere.outcome(&bucket("PUT")).await, refused(409, "BucketAlreadyOwnedByYou"));
    let document = "<CreateBucketConfiguration><LocationConstraint>mars</LocationConstraint></CreateBucketConfiguration>";
    let far = S3Request::new("PUT", "/second").body(document);
    assert_eq!(elsewhere.outcome(&far).await, refused(400, "IllegalLocationConstraintException"));
}

#[tokio::test]
async fn delete_markers_are_reported() {
    let fixture = Fixture::start().await;
    let versioning = |status: &str| {
        bucket("PUT").query("versioning", "").body(format!("<VersioningConfiguration>{status}</VersioningConfiguration>"))
    };
    assert_eq!(fixture.outcome(&versioning("")).await, refused(400, "IllegalVersioningConfigurationException"));
    assert_eq!(fixture.outcome(&versioning("<Status>On</Status>")).await, refused(400, "MalformedXML"));
    assert_eq!(fixture.send(&versioning("<Status>Enabled</Status>")).await.status, 200);
    fixture.put("k", "x").await;
    let marker = fixture.send(&object("DELETE", "k")).await.header("x-amz-version-id").unwrap().to_owned();
    let by_id = fixture.send(&object("GET", "k").query("versionId", marker)).await;
    assert_eq!((by_id.status, by_id.element("ResourceType").as_deref()), (405, Some("DeleteMarker")));
    let tags = fixture.send(&object("GET", "k").query("tagging", "")).await;
    assert_eq!(
        (tags.status, tags.code(), tags.element("ResourceType").as_deref()),
        (405, "MethodNotAllowed".into(), Some("DeleteMarker"))
    );
    let full = fixture.send(&bucket("DELETE")).await;
    assert_eq!(
        full.element("Message").as_deref(),
        Some("The bucket you tried to delete is not empty. You must delete all versions in the bucket.")
    );
}

#[tokio::test]
async fn non_ascii_metadata_is_encoded() {
    let fixture = Fixture::start().await;
    assert_eq!(
        fixture
            .send(
                &object("PUT", "k")
                    .header("x-amz-meta-name", "=?UTF-8?Q?=C3=84_S3?=")
                    .header("x-amz-meta-plain", "=?UTF-8?B?YWJj?=")
                    .body("x")
            )
            .await
            .status,
        200
    );
    let head = fixture.send(&object("HEAD", "k")).await;
    assert_eq!((head.header("x-amz-meta-name"), head.header("x-amz-meta-plain")), (Some("=?UTF-8?Q?=C3=84_S3?="), Some("abc")));
}

#[tokio::test]
async fn a_presigned_url_can_carry_a_condition() {
    let fixture = Fixture::start().await;
    let bytes = fixture.client.presigned_request(&object("PUT", "k").query("If-None-Match", "*"), 60);
    assert_eq!(fixture.client.send_raw(&bytes, false).await.unwrap().status, 200);
    assert_eq!(fixture.client.send_raw(&bytes, false).await.unwrap().code(), "PreconditionFailed");
}

/// As on AWS, the last page has next markers too, and `Prefix` is omitted unless it was requested.
#[tokio::test]
async fn upload_listing_has_next_markers() {
    let fixture = Fixture::start().await;
    let list = || bucket("GET").query("uploads", "");
    let empty = fixture.send(&list()).await;
    assert_eq!((empty.element("NextKeyMarker").as_deref(), empty.element("NextUploadIdMarker").as_deref()), (Some(""), Some("")));
    assert_eq!(empty.element("Prefix"), None);
    let mut uploads = Vec::new();
    for key in ["a", "b/c"] {
        uploads.push(fixture.send(&object("POST", key).query("uploads", "")).await.element("UploadId").unwrap());
    }
    let all = fixture.send(&list()).await;
    assert_eq!(all.element("IsTruncated").as_deref(), Some("false"));
    assert_eq!((all.element("NextKeyMarker").as_deref(), all.element("NextUploadIdMarker")), (Some("b/c"), uploads.pop()));
    let folders = fixture.send(&list().query("delimiter", "/").query("prefix", "b")).await;
    assert_eq!((folders.element("NextKeyMarker").as_deref(), folders.element("Prefix").as_deref()), (Some(""), Some("b")));
}

/// This attack needs only an access key ID, which every presigned URL reveals.
#[tokio::test]
async fn repeated_signed_header_is_rejected_before_it_is_copied() {
    let fixture = Fixture::start().await;
    let signed = String::from_utf8(fixture.client.signed(&bucket("GET").header("long", "x".repeat(10_000)))).unwrap();
    for (more, code) in [
        ("", ""),
        ("long;absent;", "SignatureDoesNotMatch"),
        ("long;long;", "InvalidRequest"),
        ("Long;lOng;", "InvalidRequest"),
        (&"absent;".repeat(100), "InvalidRequest"),
    ] {
        let request = signed.replace("SignedHeaders=", &format!("SignedHeaders={more}"));
        assert_eq!(fixture.client.send_raw(request.as_bytes(), false).await.unwrap().code(), code, "{more}");
    }
}

#[tokio::test]
async fn error_echoes_a_whole_key_and_truncates_longer_input() {
    let fixture = Fixture::start().await;
    assert_eq!(fixture.get(&"\"".repeat(1024)).await.element("Key"), Some("&quot;".repeat(1024)));
    let document = format!("<Delete><Object><Key>{0}</Key><VersionId>{0}</VersionId></Object></Delete>", "é\"".repeat(20_000));
    let deletion = bucket("POST").query("delete", "").header("x-amz-checksum-crc32", Checksum::Crc32.value(document.as_bytes()));
    let unauthenticated = fixture.client.with_key(ROOT, "not its secret");
    for response in [
        fixture.send(&S3Request::new("GET", format!("/bucket/{}", "&".repeat(30_000)))).await,
        unauthenticated.send(&bucket("GET").header("long", "\"".repeat(30_000))).await.unwrap(),
        fixture.send(&deletion.body(document)).await,
    ] {
        assert!(
            response.body.len() < 26_000 && response.text().contains("…</"),
            "{} of {} bytes",
            response.code(),
            response.body.len()
        );
    }
}

#[tokio::test]
async fn slow_down_response_does_not_echo_the_request() {
    let limits = Limits { requests_max: 0, requests_waiting_max: 0, ..small_limits() };
    let environment = cairn_disk::Environment::real();
    let store = Fixture::start().await.store.clone();
    let config = Config { limits, ..Config::default() };
    let service = S3Service::new(store, config, environment.clock, &*environment.random, GatewayParts::NONE);
    let (mut near, far) = tokio::io::duplex(1 << 16);
    let (_stop, stopped) = tokio::sync::watch::channel(false);
    tokio::spawn(serve_connection(far, None, service, stopped));
    near.write_all(format!("GET /{} HTTP/1.1\r\nhost: a\r\n\r\n", "&".repeat(1000)).as_bytes()).await.unwrap();
    let response = read_response(&mut BufReader::new(near), false).await.unwrap();
    assert!(response.code() == "SlowDown" && response.body.len() < 512, "{}", response.text());
}
