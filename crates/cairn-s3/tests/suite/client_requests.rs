//! Requests as real clients and proxies send them: empty headers, other regions, default ports, forwarding headers, ISO 8859-1.

use cairn_s3::Config;
use cairn_testkit::s3_client::{S3Client, S3Request, TestResponse};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::common::{Fixture, bucket, object, refused, small_limits};

/// Headers that select an option. Each means "not set" when it is empty.
const OPTIONS: &[&str] = &[
    "cache-control",
    "content-disposition",
    "content-encoding",
    "content-language",
    "content-type",
    "expires",
    "x-amz-acl",
    "x-amz-bucket-object-lock-enabled",
    "x-amz-bypass-governance-retention",
    "x-amz-checksum-algorithm",
    "x-amz-checksum-mode",
    "x-amz-checksum-type",
    "x-amz-copy-source-server-side-encryption-customer-algorithm",
    "x-amz-grant-full-control",
    "x-amz-grant-read",
    "x-amz-max-parts",
    "x-amz-metadata-directive",
    "x-amz-object-ownership",
    "x-amz-part-number-marker",
    "x-amz-request-payer",
    "x-amz-sdk-checksum-algorithm",
    "x-amz-server-side-encryption",
    "x-amz-server-side-encryption-aws-kms-key-id",
    "x-amz-server-side-encryption-customer-key",
    "x-amz-storage-class",
    "x-amz-tagging",
    "x-amz-tagging-directive",
    "x-amz-trailer",
    "x-amz-website-redirect-location",
];

/// Replaces the first occurrence of `from` in a serialized request, as a proxy or an HTTP library does after signing.
fn replace(bytes: &[u8], from: &str, to: impl AsRef<[u8]>) -> Vec<u8> {
    let at = bytes.windows(from.len()).position(|window| window == from.as_bytes()).unwrap();
    [&bytes[..at], to.as_ref(), &bytes[at + from.len()..]].concat()
}

fn with_unsigned_header(bytes: &[u8], line: &str) -> Vec<u8> {
    replace(bytes, "\r\n", format!("\r\n{line}\r\n"))
}

impl Fixture {
    async fn send_bytes(&self, bytes: &[u8]) -> TestResponse {
        self.client.send_raw(bytes, false).await.unwrap()
    }

    async fn send_ok(&self, request: S3Request) -> TestResponse {
        let response = self.send(&request).await;
        assert!(response.status < 300, "{request:?}: {}", response.text());
        response
    }

    fn client_at(&self, host: &str) -> S3Client {
        S3Client { host: host.to_owned(), ..self.client.clone() }
    }

    /// Uploads one part and returns the request that completes the upload. `adapt` changes each request.
    async fn completion(&self, key: &str, adapt: impl Fn(S3Request) -> S3Request) -> S3Request {
        let upload = self.send_ok(adapt(object("POST", key).query("uploads", ""))).await.element("UploadId").unwrap();
        let part = self.send_ok(adapt(object("PUT", key).query("uploadId", &upload).query("partNumber", "1").body("x"))).await;
        let part = format!("<Part><PartNumber>1</PartNumber><ETag>{}</ETag></Part>", part.header("etag").unwrap());
        adapt(
            object("POST", key)
                .query("uploadId", upload)
                .body(format!("<CompleteMultipartUpload>{part}</CompleteMultipartUpload>")),
        )
    }
}

#[tokio::test]
async fn empty_optional_headers_count_as_absent() {
    let fixture = Fixture::start().await;
    let blank = |request: S3Request| OPTIONS.iter().fold(request, |request, name| request.header(name, ""));
    fixture.send_ok(fixture.completion("parts", blank).await).await;
    for request in [
        S3Request::new("PUT", "/second"),
        object("PUT", "k").header("x-amz-meta-blank", "").body("data"),
        object("PUT", "copy").header("x-amz-copy-source", "/bucket/k"),
        object("GET", "k").query("attributes", "").header("x-amz-object-attributes", "ETag"),
        object("GET", "parts").query("partNumber", "1").header("range", ""),
        bucket("GET").query("versions", "").query("key-marker", "").query("version-id-marker", ""),
        object("DELETE", "k"),
    ] {
        fixture.send_ok(blank(request)).await;
    }
    let copy = fixture.send_ok(object("GET", "copy").query("response-content-type", "")).await;
    assert_eq!((copy.text().as_str(), copy.header("x-amz-meta-blank")), ("data", Some("")));
    assert_eq!((copy.header("content-type"), copy.header("x-amz-storage-class")), (Some("binary/octet-stream"), None));
}

#[tokio::test]
async fn empty_options_count_as_absent_in_presigned_urls_and_forms() {
    let fixture = Fixture::start().await;
    let names = || OPTIONS.iter().copied().filter(|name| name.starts_with("x-amz-"));
    let put = names().fold(object("PUT", "url").body("x"), |request, name| request.query(name, ""));
    let presigned = fixture.client.presigned_request(&put, 60);
    for line in ["authorization:", "x-amz-content-sha256:", "expect:"] {
        let response = fixture.send_bytes(&with_unsigned_header(&presigned, line)).await;
        assert_eq!(response.status, 200, "{line} {}", response.text());
    }
    let anonymous = fixture.client.anonymous(&object("GET", "url").header("authorization", ""));
    assert_eq!(fixture.send_bytes(&anonymous).await.code(), "AccessDenied");

    let fields: Vec<&str> = names().chain(["acl", "success_action_redirect", "success_action_status", "tagging"]).collect();
    let conditions: Vec<String> = fields.iter().map(|name| format!(r#"["starts-with", "${name}", ""]"#)).collect();
    let form = fields.iter().fold(fixture.signed("form", &conditions.join(", ")), |form, name| form.field(name, ""));
    let response = fixture.post(&form).await;
    assert_eq!(response.status, 204, "{}", response.text());
}

#[tokio::test]
async fn empty_preconditions_checksums_and_locks_fail_and_change_nothing() {
    let fixture = Fixture::start().await;
    fixture.put("k", "old").await;
    fixture.put("source", "new").await;
    let put = || object("PUT", "k").body("new");
    let copy = || object("PUT", "k").header("x-amz-copy-source", "/bucket/source");
    let completion = fixture.completion("k", |request| request).await;
    let part_copy = S3Request { query: completion.query.clone(), ..copy() }.query("partNumber", "1");
    for (request, name, status, code) in [
        (put(), "if-match", 412, "PreconditionFailed"),
        (put(), "if-none-match", 501, "NotImplemented"),
        (put(), "if-unmodified-since", 501, "NotImplemented"),
        (put(), "x-amz-expected-bucket-owner", 403, "AccessDenied"),
        (put(), "content-md5", 400, "InvalidDigest"),
        (put(), "x-amz-checksum-crc32", 400, "InvalidRequest"),
        (put(), "x-amz-object-lock-mode", 400, "InvalidArgument"),
        (put(), "x-amz-object-lock-retain-until-date", 400, "InvalidArgument"),
        (put(), "x-amz-object-lock-legal-hold", 400, "InvalidArgument"),
        (put(), "x-amz-write-offset-bytes", 501, "NotImplemented"),
        (object("PUT", "k"), "x-amz-rename-source", 501, "NotImplemented"),
        (object("PUT", "k"), "x-amz-copy-source", 400, "InvalidArgument"),
        (copy(), "x-amz-copy-source-if-match", 412, "PreconditionFailed"),
        (copy(), "x-amz-source-expected-bucket-owner", 403, "AccessDenied"),
        (part_copy, "x-amz-copy-source-range", 400, "InvalidArgument"),
        (completion, "x-amz-mp-object-size", 400, "InvalidRequest"),
        (object("DELETE", "k"), "if-match", 412, "PreconditionFailed"),
        (object("DELETE", "k"), "x-amz-if-match-size", 400, "InvalidArgument"),
    ] {
        assert_eq!(fixture.outcome(&request.header(name, "")).await, refused(status, code), "{name}");
    }
    assert_eq!(fixture.outcome(&object("DELETE", "k").query("versionId", "")).await, refused(400, "InvalidArgument"));
    assert_eq!(fixture.get("k").await.text(), "old");
}

#[tokio::test]
async fn clients_configured_for_another_region_create_and_use_buckets() {
    for (own, location) in [("us-east-1", ""), ("eu-central-2", "eu-central-2")] {
        let fixture = Fixture::with(Config { region: own.to_owned(), limits: small_limits(), ..Config::default() }).await;
        let cases = [("eu-central-1", "eu-central-1"), ("us-east-1", "us-gov-west-1"), ("eu-west-1", "EU"), ("garage", "garage")];
        for (index, (region, constraint)) in cases.into_iter().enumerate() {
            let client = S3Client { region: region.to_owned(), ..fixture.client.clone() };
            let request = |method| S3Request::new(method, format!("/bucket-{index}"));
            let document = format!(
                "<CreateBucketConfiguration><LocationConstraint>{constraint}</LocationConstraint></CreateBucketConfiguration>"
            );
            assert_eq!(client.send(&request("PUT").body(document)).await.unwrap().status, 200, "{constraint}");
            let head = client.send(&request("HEAD")).await.unwrap();
            assert_eq!((head.status, head.header("x-amz-bucket-region")), (200, Some(own)));
            let located = client.send(&request("GET").query("location", "")).await.unwrap().text();
            assert!(located.ends_with(&format!(">{location}</LocationConstraint>")), "{located}");
            assert_eq!(fixture.send_bytes(&client.presigned_request(&request("GET"), 60)).await.status, 200);
        }
    }
}

#[tokio::test]
async fn a_default_port_in_host_does_not_change_the_signature_or_the_bucket() {
    let fixture = Fixture::start().await;
    fixture.put("k", "data").await;
    for (name, path) in [("s3.test", "/bucket/k"), ("bucket.s3.test", "/k"), ("[::1]", "/bucket/k")] {
        for (signed_port, sent_port, status) in [
            ("", ":443", 200),
            ("", ":80", 200),
            (":443", "", 200),
            (":80", "", 200),
            (":443", ":443", 200),
            (":443", ":80", 403),
            ("", ":8443", 403),
            (":8080", "", 403),
        ] {
            let client = fixture.client_at(&format!("{name}{signed_port}"));
            let request = S3Request::new("GET", path);
            for bytes in [client.signed(&request), client.presigned_request(&request, 60)] {
                let response = fixture.send_bytes(&replace(&bytes, &client.host, format!("{name}{sent_port}"))).await;
                assert_eq!(response.status, status, "{name}: signed {signed_port:?}, sent {sent_port:?}");
                assert!(status != 200 || response.text() == "data");
            }
        }
    }
}

#[tokio::test]
async fn forwarding_headers_change_response_urls_and_nothing_else() {
    let fixture = Fixture::start().await;
    let client = fixture.client_at("s3.test");
    for (line, origin) in [
        ("x-forwarded-proto: https", "https://s3.test"),
        ("x-forwarded-proto: gopher", "http://s3.test"),
        // If routing read this host, the request would address another bucket.
        ("forwarded: for=192.0.2.1;proto=https;host=other.s3.test", "https://other.s3.test"),
    ] {
        let expected = format!("{origin}/bucket/a%20b");
        let completion = client.signed(&fixture.completion("a b", |request| request).await);
        let completed = fixture.send_bytes(&with_unsigned_header(&completion, line)).await;
        assert_eq!(completed.element("Location").as_ref(), Some(&expected));

        let form = fixture.signed("a b", r#"{"success_action_status": "201"}"#).field("success_action_status", "201");
        let post = bucket("POST").header("content-type", "multipart/form-data; boundary=bOuNdArY").body(form.body());
        let posted = fixture.send_bytes(&with_unsigned_header(&client.anonymous(&post), line)).await;
        assert_eq!((posted.header("location"), posted.element("Location").as_ref()), (Some(&*expected), Some(&expected)));
    }
    let rewritten = replace(&client.signed(&object("GET", "a b")), "s3.test", "internal");
    let response = fixture.send_bytes(&with_unsigned_header(&rewritten, "x-forwarded-host: s3.test")).await;
    assert_eq!(response.code(), "SignatureDoesNotMatch");
}

#[tokio::test]
async fn latin1_header_values_survive_uploads_and_copies() {
    const ENCODED: &str = "=?UTF-8?Q?caf=C3=A9?=";
    let fixture = Fixture::start().await;
    let as_latin1 = |request: S3Request| {
        let values = request.headers.iter().filter(|(_, value)| value.contains('é'));
        values.fold(fixture.client.signed(&request), |bytes, _| replace(&bytes, "é", b"\xe9"))
    };
    let put = object("PUT", "café").header("x-amz-meta-name", "café").header("content-disposition", "inline; filename=café");
    assert_eq!(fixture.send_bytes(&as_latin1(put)).await.status, 200);
    let copy = object("PUT", "copy").header("x-amz-copy-source", "/bucket/café");
    assert_eq!(fixture.send_bytes(&as_latin1(copy)).await.status, 200);
    for key in ["café", "copy"] {
        // The test client reads only UTF-8 headers.
        let mut stream = TcpStream::connect(fixture.client.address).await.unwrap();
        stream.write_all(&with_unsigned_header(&fixture.client.signed(&object("HEAD", key)), "connection: close")).await.unwrap();
        let mut response = Vec::new();
        stream.read_to_end(&mut response).await.unwrap();
        for expected in [ENCODED.as_bytes(), b"inline; filename=caf\xe9"] {
            assert!(response.split(|byte| *byte == b'\r').any(|line| line.ends_with(expected)), "{key}");
        }
    }

    let form = fixture.signed("${filename}", r#"{"x-amz-meta-name": "café"}"#).field("x-amz-meta-name", "café");
    let body = replace(&replace(&form.body(), "café", b"caf\xe9"), "a b.txt", b"\xe9t\xe9.txt");
    assert_eq!(fixture.post_bytes(body).await.status, 204);
    assert_eq!(fixture.get("été.txt").await.header("x-amz-meta-name"), Some(ENCODED));
}

#[tokio::test]
async fn a_plus_in_a_path_is_literal() {
    let fixture = Fixture::start().await;
    fixture.put("a+b", "plus").await;
    fixture.put("a b", "space").await;
    for (signed, sent, expected) in [("a%2Bb", "a+b", "plus"), ("a%2Bb", "a%2Bb", "plus"), ("a%20b", "a%20b", "space")] {
        let request = fixture.client.signed(&S3Request::new("GET", format!("/bucket/{signed}")));
        assert_eq!(fixture.send_bytes(&replace(&request, signed, sent)).await.text(), expected, "{sent}");
    }
}

#[tokio::test]
async fn a_bucket_is_created_only_in_the_global_namespace() {
    let fixture = Fixture::start().await;
    let create = |namespace: &str| S3Request::new("PUT", "/second").header("x-amz-bucket-namespace", namespace);
    assert_eq!(fixture.outcome(&create("account-regional")).await, refused(501, "NotImplemented"));
    assert_eq!(fixture.outcome(&create("regional")).await, refused(400, "InvalidArgument"));
    assert_eq!(fixture.outcome(&S3Request::new("GET", "/second")).await, refused(404, "NoSuchBucket"));
    fixture.send_ok(create("global")).await;
}

#[tokio::test]
async fn a_request_for_the_data_of_a_part_does_not_get_the_list_of_parts() {
    let fixture = Fixture::start().await;
    let query = fixture.completion("k", |request| request).await.query;
    let read = S3Request { query, ..object("GET", "k") }.query("part", "").query("partNumber", "1");
    assert_eq!(fixture.outcome(&read).await, refused(501, "NotImplemented"));
}

#[tokio::test]
async fn creating_a_bucket_again_succeeds_only_in_the_legacy_region() {
    let fixture = Fixture::start().await;
    let located = |region: &str| {
        let constraint = format!("<LocationConstraint>{region}</LocationConstraint>");
        bucket("PUT").body(format!("<CreateBucketConfiguration>{constraint}</CreateBucketConfiguration>"))
    };
    let european = S3Client { region: "eu-central-1".to_owned(), ..fixture.client.clone() };
    for (client, request) in [(&european, located("eu-central-1")), (&european, bucket("PUT")), (&fixture.client, located("EU"))]
    {
        let response = client.send(&request).await.unwrap();
        assert_eq!((response.status, response.code()), refused(409, "BucketAlreadyOwnedByYou"), "{request:?}");
    }
    for request in [bucket("PUT"), located(""), located("us-east-1")] {
        fixture.send_ok(request).await;
    }
}

#[tokio::test]
async fn only_the_request_id_of_cloudfront_may_be_unsigned() {
    let fixture = Fixture::start().await;
    let put = object("PUT", "k").body("x");
    for bytes in [fixture.client.presigned_request(&put, 60), fixture.client.signed(&put)] {
        assert_eq!(fixture.send_bytes(&with_unsigned_header(&bytes, "X-Amz-Cf-Id: ZWRnZQ==")).await.status, 200);
        assert_eq!(fixture.send_bytes(&with_unsigned_header(&bytes, "x-amz-cf-id-2: a")).await.code(), "AccessDenied");
    }
    fixture.send_ok(put.header("x-amz-cf-id", "signed")).await;
}

#[tokio::test]
async fn metadata_in_a_form_or_a_url_may_have_several_lines() {
    let fixture = Fixture::start().await;
    let text = "one\r\ntwo";
    let form = fixture.signed("form", r#"["starts-with", "$x-amz-meta-caption", ""]"#).field("x-amz-meta-caption", text);
    assert_eq!(fixture.post(&form).await.status, 204);
    let url = fixture.client.presigned_request(&object("PUT", "url").query("x-amz-meta-caption", text).body("x"), 60);
    assert_eq!(fixture.send_bytes(&url).await.status, 200);
    for key in ["form", "url"] {
        assert_eq!(fixture.get(key).await.header("x-amz-meta-caption"), Some("=?UTF-8?Q?one=0D=0Atwo?="));
    }
    let form = fixture.signed("other", r#"["starts-with", "$cache-control", ""]"#).field("cache-control", text);
    assert_eq!(fixture.post(&form).await.code(), "InvalidArgument");
}

#[tokio::test]
async fn a_copy_source_may_be_a_url_of_the_same_endpoint() {
    let fixture = Fixture::start().await;
    fixture.put("a", "text").await;
    let own = &fixture.client.host;
    for source in [format!("http://{own}/bucket/a"), format!("https%3A//{}/bucket/a", own.replace(':', "%3A"))] {
        fixture.send_ok(object("PUT", "b").header("x-amz-copy-source", source)).await;
    }
    assert_eq!(fixture.get("b").await.text(), "text");
    let foreign = object("PUT", "c").header("x-amz-copy-source", "https://other.example/bucket/a");
    assert_eq!(fixture.outcome(&foreign).await, refused(400, "InvalidArgument"));
    // Here the URL names the key `bucket/a`.
    let hosted = S3Request::new("PUT", "/c").header("x-amz-copy-source", "http://bucket.s3.test/bucket/a");
    assert_eq!(fixture.client_at("bucket.s3.test").send(&hosted).await.unwrap().code(), "InvalidArgument");
    assert_eq!(fixture.get("c").await.status, 404);
}
