//! MinIO's health paths on the S3 listener. The suite `e2e-mc` covers `mc ready` and `mc admin`.

use cairn_testkit::s3_client::{S3Request, exchange, path};

use crate::common::create_bucket;
use crate::service::{Service, WAIT, status};

async fn probe(service: &Service, method: &str, host: &str, name: &str) -> u16 {
    let request = format!("{method} /minio/health/{name} HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\n\r\n");
    exchange(service.address, request.as_bytes(), method == "HEAD").await.unwrap().status
}

/// Waits for these statuses of the liveness, readiness, write, read and maintenance probes.
async fn until_statuses(service: &Service, statuses: [u16; 5]) {
    for (name, expected) in ["live", "ready", "cluster", "cluster/read", "cluster?maintenance=true"].into_iter().zip(statuses) {
        // The second host could be a custom domain, which only the catalog knows.
        for (method, host) in [("GET", "localhost"), ("HEAD", "gateway.example")] {
            WAIT.until(name, async || probe(service, method, host, name).await == expected).await;
        }
    }
}

#[tokio::test]
async fn probes_follow_the_quorum_and_are_not_counted() {
    let service = Service::start();
    service.block_zone("gland").await;
    until_statuses(&service, [200, 200, 200, 200, 412]).await;
    service.block_zone("lucerne").await;
    until_statuses(&service, [200, 503, 503, 503, 412]).await;
    assert!(!service.metrics().await.0.contains("cairn_s3_requests_total{"));
}

#[tokio::test]
async fn objects_with_the_same_paths_stay_objects() {
    let service = Service::start_with(&["--domain", "s3.example"], &[]);
    create_bucket(&service.root, "minio").await;
    for key in ["health/live", "admin/v3/info"] {
        assert_eq!(status(&service.root, &S3Request::new("PUT", path("minio", key)).body("mine")).await, 200);
        assert_eq!(service.root.send(&S3Request::new("GET", path("minio", key))).await.unwrap().text(), "mine");
    }
    service.text("domain add cdn.example --bucket minio");
    assert_eq!(probe(&service, "GET", "s3.example", "live").await, 200);
    for (method, host, name) in [
        ("GET", "minio.s3.example", "live"),
        ("GET", "cdn.example", "live"),
        ("GET", "s3.example", "other"),
        ("DELETE", "s3.example", "live"),
    ] {
        WAIT.until(host, async || probe(&service, method, host, name).await == 403).await;
    }
}
