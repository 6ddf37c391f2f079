//! Bucket tags through the S3 Control API.

use cairn_testkit::s3_client::{S3Client, S3Request};
use cairn_testkit::test_store::ACCOUNT;
use cairn_types::AccountId;
use serde_json::Value;

use crate::access::{ANONYMOUS, NEIGHBOUR, NEIGHBOUR_ID, OWNER, allow, statement};
use crate::common::{Fixture, ROOT, bucket, refused};

fn request_as(account: AccountId, method: &str, path: &str) -> S3Request {
    S3Request::new(method, format!("/v20180820/{path}")).header("x-amz-account-id", account.number().to_string())
}

pub(crate) fn tags(method: &str, bucket: &str) -> S3Request {
    request_as(ACCOUNT, method, &format!("tags/arn%3Aaws%3As3%3A%3A%3A{bucket}"))
}

fn elements(pairs: &[(&str, &str)]) -> String {
    pairs.iter().map(|(key, value)| format!("<Tag><Key>{key}</Key><Value>{value}</Value></Tag>")).collect::<Vec<_>>().concat()
}

pub(crate) fn tag(bucket: &str, pairs: &[(&str, &str)]) -> S3Request {
    tags("POST", bucket).body(format!("<TagResourceRequest><Tags>{}</Tags></TagResourceRequest>", elements(pairs)))
}

#[tokio::test]
async fn tags_are_merged_listed_and_removed_under_any_host_name() {
    let fixture = Fixture::start().await;
    let number = ACCOUNT.number();
    for host in
        ["s3.test".to_owned(), format!("{number}.s3.test"), format!("{number}.control.s3.test"), format!("{number}.other")]
    {
        let client = S3Client { host, ..fixture.client.clone() };
        for (change, expected) in [
            (tag("bucket", &[("b", "1"), ("c d", "2")]), &[("b", "1"), ("c d", "2")][..]),
            (tag("bucket", &[("b", "3"), ("a", "")]), &[("a", ""), ("b", "3"), ("c d", "2")]),
            (tags("DELETE", "bucket").query("tagKeys", "c d").query("tagKeys", "a").query("tagKeys", "none"), &[("b", "3")]),
            (tags("DELETE", "bucket").query("tagKeys", "b"), &[]),
        ] {
            assert_eq!(client.send(&change).await.unwrap().status, 204, "{}", client.host);
            let listed = client.send(&tags("GET", "bucket")).await.unwrap().text();
            assert!(listed.contains(&format!("<Tags>{}</Tags>", elements(expected))), "{listed}");
            let of_s3 = fixture.send(&bucket("GET").query("tagging", "")).await;
            assert_eq!(of_s3.status, if expected.is_empty() { 404 } else { 200 });
            assert!(of_s3.text().contains(&elements(expected)));
        }
    }
}

#[tokio::test]
async fn invalid_requests_change_nothing() {
    let fixture = Fixture::start().await;
    let names: Vec<_> = (0..50).map(|number| format!("k{number:02}")).collect();
    let full: Vec<_> = names.iter().map(|name| (name.as_str(), "v")).collect();
    assert_eq!(fixture.send(&tag("bucket", &full)).await.status, 204);
    for (request, status, code) in [
        (tag("bucket", &[("more", "v")]), 400, "BadRequest"),
        (tag("bucket", &[("aws:k", "v")]), 400, "InvalidTag"),
        (tags("POST", "bucket").body("<TagResourceRequest><Tags><Key>a</Key></Tags></TagResourceRequest>"), 400, "MalformedXML"),
        (tags("DELETE", "bucket"), 400, "InvalidRequest"),
        (tags("PUT", "bucket"), 405, "MethodNotAllowed"),
        (tags("GET", "missing"), 404, "NoSuchBucket"),
        (tags("GET", "bucket/key"), 400, "InvalidRequest"),
        (request_as(ACCOUNT, "GET", "tags/bucket"), 400, "InvalidRequest"),
        (request_as(ACCOUNT, "PUT", "configuration/publicAccessBlock"), 501, "NotImplemented"),
        (request_as(NEIGHBOUR_ID, "GET", "tags/arn%3Aaws%3As3%3A%3A%3Abucket"), 403, "AccessDenied"),
    ] {
        let response = fixture.send(&request).await;
        assert_eq!((response.status, response.code()), refused(status, code), "{request:?}");
        assert!(response.text().contains("<ErrorResponse><Error><Code>"));
    }
    assert!(fixture.send(&tags("GET", "bucket")).await.text().contains(&elements(&full)));
}

/// A1.
#[tokio::test]
async fn policies_decide_and_a_deny_of_the_s3_action_holds() {
    let fixture = Fixture::with_clients().await;
    let list = tags("GET", "bucket");
    let add = tag("bucket", &[("a", "b")]);
    let remove = tags("DELETE", "bucket").query("tagKeys", "a");
    fixture.set_policy(&[allow("s3:TagResource", "")]).await;
    fixture.expect(&[(NEIGHBOUR, add.clone(), 204), (NEIGHBOUR, list.clone(), 403), (NEIGHBOUR, remove.clone(), 403)]).await;
    fixture.expect(&[(ANONYMOUS, add.clone(), 403)]).await;
    for (action, expected) in [
        ("s3:ListTagsForResource", [403, 204, 204]),
        ("s3:GetBucketTagging", [403, 204, 204]),
        ("s3:UntagResource", [200, 204, 403]),
        ("s3:PutBucketTagging", [200, 403, 403]),
    ] {
        fixture.set_policy(&[statement("Deny", action, "", &Value::Null)]).await;
        for (request, status) in [&list, &add, &remove].into_iter().zip(expected) {
            fixture.expect(&[(OWNER, request.clone(), status)]).await;
        }
    }
}

#[tokio::test]
async fn a_bucket_can_be_named_after_the_api_version() {
    let fixture = Fixture::start().await;
    let object = |method: &str| S3Request { headers: Vec::new(), ..tags(method, "bucket") };
    fixture.expect(&[(ROOT, S3Request::new("PUT", "/v20180820"), 200), (ROOT, object("PUT").body("data"), 200)]).await;
    fixture
        .expect(&[(ROOT, tag("v20180820", &[("a", "b")]), 204), (ROOT, tags("DELETE", "bucket").query("tagKeys", "a"), 204)])
        .await;
    assert_eq!(fixture.send(&object("GET")).await.text(), "data");
}
