//! The end-to-end test of `cargo xtask test --quick`: the real binary stores, lists, returns and deletes objects.

use cairn_testkit::s3_client::{S3Request, path};

use crate::common::expect;
use crate::seed;
use crate::service::{Service, TestDirectory};

/// Keys in listing order, with sizes: one object that is stored in chunks, and one that is stored inline in the catalog.
const OBJECTS: [(&str, usize); 2] = [("chunked", 9 << 20), ("inline", 100)];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn objects_can_be_put_listed_read_and_deleted() {
    let home = TestDirectory::new("smoke");
    let service = Service::start(&home).await;
    let send = async |request, status| expect(&service.root, request, status).await;
    let request = |method: &str, key: &str| S3Request::new(method, path("smoke", key));
    let list = async || send(request("GET", "").query("list-type", "2"), 200).await.elements("Key");

    send(request("PUT", ""), 200).await;
    for (key, size) in OBJECTS {
        send(request("PUT", key).body(seed::body(1, 1, size)), 200).await;
    }
    assert_eq!(list().await, OBJECTS.map(|(key, _)| key));
    for (key, size) in OBJECTS {
        assert!(send(request("GET", key), 200).await.body == seed::body(1, 1, size), "{key} has a different body");
        send(request("DELETE", key), 204).await;
        assert_eq!(send(request("GET", key), 404).await.code(), "NoSuchKey");
    }
    assert!(list().await.is_empty());
    send(request("DELETE", ""), 204).await;
    service.stop().await;
}
