//! `cairn admin usage` and bucket quotas, with the real binary.

use cairn_testkit::s3_client::{S3Request, path};
use serde_json::{Value, json};

use crate::common::create_bucket;
use crate::operations::Fixture;
use crate::service::{Service, status};

#[tokio::test]
async fn usage_counts_versions_and_open_uploads() {
    let service = Service::start();
    // `one`, `two`, a deleted `gone`, and an open upload with the part `part`.
    Fixture::create(&service.root, "photos").await;
    create_bucket(&service.root, "films").await;
    assert_eq!(status(&service.root, &S3Request::new("PUT", path("films", "f")).body(vec![1; 1000])).await, 200);
    service.text("tenant create acme");

    let report: Value = serde_json::from_str(&service.text("usage --json")).unwrap();
    assert_eq!(report["usage"]["totalBytes"], 1000 + 3 + 3 + 4 + 4);
    let tenants = report["tenants"].as_array().unwrap();
    let of = |name: &str| tenants.iter().find(|tenant| tenant["tenant"] == name).unwrap();
    assert_eq!(of("acme")["buckets"], json!([]));
    let photos = of("default")["buckets"].as_array().unwrap().iter().find(|bucket| bucket["name"] == "photos").unwrap();
    let expected = json!({
        "objects": 1, "objectBytes": 3, "noncurrentVersions": 2, "noncurrentBytes": 7, "deleteMarkers": 1,
        "uploads": 1, "partBytes": 4, "totalBytes": 14,
    });
    assert_eq!(photos["usage"], expected);

    let text = service.text("usage --tenant default");
    let line = |name: &str| text.lines().find(|line| line.contains(name)).unwrap().split("  ").map(str::trim).collect::<String>();
    assert!(line("photos").ends_with("14 B") && line("(2 buckets)").ends_with("1014 B"), "{text}");
    assert!(!text.contains("acme") && text.contains("1014 B in total"), "{text}");
    assert_ne!(service.run("usage --tenant unknown").code, 0);

    service.text("bucket delete films");
    let text = service.text("usage");
    assert!(text.contains("\n14 B in total") && text.contains("1000 B more in the trash, in 1 bucket:"), "{text}");
    assert!(!service.text("usage --tenant acme").contains("trash"));
}

#[tokio::test]
async fn the_trash_is_listed_across_pages() {
    let service = Service::start();
    for name in (0..1001).map(|number| format!("bucket-{number}")) {
        create_bucket(&service.root, &name).await;
        service.post(&format!("/v1/buckets/{name}/trash"), "{}");
    }
    assert_eq!(service.json("trash list")["items"].as_array().map(Vec::len), Some(1001));
    assert!(service.text("usage").contains("in 1,001 buckets"));
}

#[tokio::test]
async fn a_quota_takes_the_units_that_cairn_prints_and_kubernetes_quantities() {
    let service = Service::with_bucket("photos").await;
    let binary = 10_u64 << 30;
    let decimal = 10_000_000_000;
    for (size, bytes) in [("10GiB", binary), ("10Gi", binary), ("10GB", decimal), ("10G", decimal), ("1e10", decimal), ("7", 7)] {
        let bucket: Value =
            serde_json::from_str(&service.text(&format!("bucket set photos --size {size} --output JSON"))).unwrap();
        assert_eq!(bucket["quota"]["bytes"], bytes, "{size}");
    }
    service.assert_fails("bucket set photos --size large", 2, &["--size", "512MiB"]);
    let started = service.json("data-audit start --no-wait --bandwidth 1GiB --settle 1m");
    assert!(started["state"].is_string(), "{started}");
    service.wait_for_log("bytes_per_second=1073741824 settle_seconds=60");
}
