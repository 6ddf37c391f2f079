//! Virtual-hosted-style requests for a domain that the gateway does not serve, and the path-style requests that resemble them.

use cairn_store::api::{Access, Grant, GrantScope};
use cairn_testkit::s3_client::{S3Client, S3Request, TestResponse};

use crate::common::Fixture;

fn at(client: &S3Client, host: &str) -> S3Client {
    S3Client { host: host.to_owned(), ..client.clone() }
}

fn names_the_cause(response: &TestResponse) -> bool {
    response.status >= 400 && response.text().matches("set the client to path-style addressing").count() == 1
}

async fn buckets(fixture: &Fixture) -> Vec<String> {
    fixture.send(&S3Request::new("GET", "/")).await.elements("Name")
}

#[tokio::test]
async fn a_request_for_the_host_of_a_bucket_names_the_cause_and_changes_nothing() {
    let fixture = Fixture::start().await;
    for name in ["/empty", "/my.files"] {
        assert_eq!(fixture.send(&S3Request::new("PUT", name)).await.status, 200);
    }
    let request = S3Request::new;
    for host in ["bucket.localhost:9000", "Bucket.storage.example", "my.files.storage.example"] {
        for request in [
            request("PUT", "/reports/"),
            request("PUT", "/marker").query("x-id", "PutObject"),
            request("PUT", "/marker").header("x-amz-checksum-crc32", "AAAAAA=="),
            request("PUT", "/marker").header("content-type", "text/plain"),
            request("PUT", "/copy").header("x-amz-copy-source", "/bucket/a"),
            request("PUT", "/logo.png").body("text"),
            request("PUT", "/_SUCCESS"),
            request("PUT", "/state/checkpoint/0").body("text"),
            request("GET", "/logo.png"),
            request("POST", "/video.mp4").query("uploads", ""),
            request("DELETE", "/empty/"),
            request("DELETE", "/empty").query("x-id", "DeleteObject"),
            request("GET", "/").query("list-type", "2").query("prefix", ""),
            request("GET", "/").query("delimiter", "/"),
            request("GET", "/").query("versions", ""),
            request("GET", "/").query("location", ""),
            request("POST", "/").query("delete", "").body("<Delete/>"),
            request("PUT", "/"),
            request("DELETE", "/"),
        ] {
            let response = at(&fixture.client, host).send(&request).await.unwrap();
            assert!(names_the_cause(&response), "{host} {request:?}: {}", response.text());
        }
    }
    assert_eq!(buckets(&fixture).await, ["bucket", "empty", "my.files"]);
    let listing = request("GET", "/").query("list-type", "2");
    let response = at(&fixture.client, "my.files.storage.example").send(&listing).await.unwrap();
    assert!(response.text().contains("--domain storage.example."), "{}", response.text());
    assert!(names_the_cause(&at(&fixture.client, "misspelt.localhost").send(&listing).await.unwrap()));
}

#[tokio::test]
async fn path_style_requests_work_at_any_host() {
    let fixture = Fixture::start().await;
    // The last host begins with the name of a bucket.
    for host in ["s3.localhost", "storage.example", "bucket.example"] {
        let client = at(&fixture.client, host);
        let of_sdk = |method| S3Request::new(method, "/second/").header("user-agent", "MinIO (linux; amd64) minio-go/v7.0.90");
        for request in [
            S3Request::new("PUT", "/first"),
            of_sdk("PUT"),
            S3Request::new("PUT", "/first/folder/").query("x-id", "PutObject"),
            S3Request::new("GET", "/first/").query("list-type", "2"),
            S3Request::new("GET", "/").query("prefix", "f").query("x-id", "ListBuckets"),
            S3Request::new("DELETE", "/first/folder/"),
            S3Request::new("DELETE", "/first"),
            of_sdk("DELETE"),
        ] {
            let response = client.send(&request).await.unwrap();
            assert!(response.status < 300, "{host} {request:?}: {}", response.text());
        }
        assert_eq!(client.send(&S3Request::new("GET", "/missing/a")).await.unwrap().code(), "NoSuchBucket");
    }
    for host in ["s3.localhost", "storage.example"] {
        let client = at(&fixture.client, host);
        let listing = client.send(&S3Request::new("GET", "/").query("max-keys", "1")).await.unwrap();
        assert_eq!(listing.elements("Name"), ["bucket"]);
        for method in ["PUT", "DELETE"] {
            assert!(client.send(&S3Request::new(method, "/third/")).await.unwrap().status < 300);
        }
    }
}

#[tokio::test]
async fn the_cause_reveals_no_bucket() {
    let fixture = Fixture::start().await;
    fixture.send(&S3Request::new("PUT", "/secret")).await;
    let grant = Grant { scope: GrantScope::Bucket(fixture.bucket("bucket").await.id), access: Access::Write };
    fixture.add_key("APPLICATION", vec![grant]).await;
    let client = fixture.client_of("APPLICATION");
    let upload = S3Request::new("PUT", "/marker").body("text");
    assert!(names_the_cause(&at(&client, "bucket.localhost").send(&upload).await.unwrap()));

    let mut answers = Vec::new();
    for name in ["secret", "absent"] {
        let client = at(&client, &format!("{name}.localhost"));
        let mut messages = Vec::new();
        for request in [upload.clone(), S3Request::new("PUT", "/reports/"), S3Request::new("GET", "/").query("delimiter", "/")] {
            for bytes in [client.signed(&request), client.anonymous(&request)] {
                let response = client.send_raw(&bytes, false).await.unwrap();
                messages.push((response.status, response.element("Message").map(|text| text.replace(name, ""))));
            }
        }
        answers.push(messages);
    }
    assert_eq!(answers[0], answers[1]);
}
