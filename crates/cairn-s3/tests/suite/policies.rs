//! Bucket policies: the operations, and the request values that conditions see.

use std::sync::Arc;

use cairn_s3::{Config, Handshake, HandshakeResult, Protocol, Server, TlsVersion, parse_network};
use cairn_store::api::PublicAccessBlock;
use cairn_testkit::s3_client::{S3Client, S3Request, http2};
use futures::future::BoxFuture;
use serde_json::{Value, json};
use tokio::net::{TcpListener, TcpStream};

use crate::access::{ANONYMOUS, NEIGHBOUR, OWNER, READER, WRITER, allow, copy, delete_all, policy, put, statement};
use crate::common::{Fixture, ROOT, bucket, object, refused, small_limits};

fn deny(action: &str, resource: &str, condition: &Value) -> Value {
    statement("Deny", action, resource, condition)
}

fn tag(key: &str, name: &str, value: &str) -> S3Request {
    let document = format!("<Tagging><TagSet><Tag><Key>{name}</Key><Value>{value}</Value></Tag></TagSet></Tagging>");
    object("PUT", key).query("tagging", "").body(document)
}

#[tokio::test]
async fn policy_is_returned_as_sent_and_an_invalid_one_changes_nothing() {
    let fixture = Fixture::with_clients().await;
    let get = bucket("GET").query("policy", "");
    let status = bucket("GET").query("policyStatus", "");
    let valid = policy(&[allow("s3:GetObject", "/img/*")]);
    let text = format!("{}\r\n", String::from_utf8(valid.body.clone()).unwrap());
    assert_eq!(fixture.send(&valid.clone().body(format!("\u{feff}{text}"))).await.status, 204);
    let elsewhere = text.replace(":bucket/", ":other/");
    for body in
        [b"".to_vec(), b"{}".to_vec(), b"\xff".to_vec(), elsewhere.into(), text.replace("img", &"i".repeat(21_000)).into()]
    {
        assert_eq!(fixture.outcome(&valid.clone().body(body)).await, refused(400, "MalformedPolicy"));
    }
    assert_eq!(fixture.send_as(READER, &get).await.text(), text);
    assert_eq!(fixture.send(&status).await.element("IsPublic").as_deref(), Some("true"));
    fixture.set_policy(&[deny("s3:DeleteObject", "/*", &Value::Null)]).await;
    assert_eq!(fixture.send(&status).await.element("IsPublic").as_deref(), Some("false"));
    assert_eq!(fixture.send(&bucket("DELETE").query("policy", "")).await.status, 204);
    for request in [get, status] {
        assert_eq!(fixture.outcome(&request).await, refused(404, "NoSuchBucketPolicy"));
    }
}

/// A1.
#[tokio::test]
async fn public_policy_opens_only_what_it_names() {
    let fixture = Fixture::with_clients().await;
    for key in ["img/logo", "img/secret", "other"] {
        fixture.put(key, "x").await;
    }
    let public = [allow("s3:GetObject", "/img/*"), deny("s3:GetObject", "/img/secret", &Value::Null)];
    fixture.set_policy(&public).await;
    fixture
        .expect(&[
            (ANONYMOUS, object("GET", "img/logo"), 200),
            (NEIGHBOUR, object("HEAD", "img/logo"), 200),
            (ANONYMOUS, object("GET", "img/logo").query("versionId", "null"), 403),
            (ANONYMOUS, object("GET", "img/missing"), 403),
            (ANONYMOUS, object("GET", "other"), 403),
            (ANONYMOUS, object("PUT", "img/logo"), 403),
            (ANONYMOUS, bucket("GET"), 403),
            (ANONYMOUS, object("GET", "img/secret"), 403),
            (ROOT, object("GET", "img/secret"), 403),
            (ROOT, copy("bucket/img/secret", "leak"), 403),
            (READER, object("GET", "img/missing"), 404),
        ])
        .await;
    let listing = statement("Allow", "s3:ListBucket", "", &json!({"StringLike": {"s3:prefix": "img/*"}}));
    fixture.set_policy(&[public[0].clone(), listing]).await;
    fixture
        .expect(&[
            (ANONYMOUS, object("GET", "img/missing"), 404),
            (ANONYMOUS, object("GET", "missing").query("prefix", "img/"), 403),
            (ANONYMOUS, bucket("GET").query("prefix", "img/"), 200),
            (ANONYMOUS, bucket("GET"), 403),
        ])
        .await;

    fixture.set_block(PublicAccessBlock { block_public_policy: true, ..PublicAccessBlock::NONE }).await;
    let refusal = fixture.send(&policy(&public)).await;
    assert!(refusal.status == 403 && refusal.text().contains("BlockPublicPolicy"), "{}", refusal.text());
    fixture.expect(&[(ANONYMOUS, object("GET", "img/logo"), 200)]).await;
    fixture.set_block(PublicAccessBlock { restrict_public_buckets: true, ..PublicAccessBlock::NONE }).await;
    fixture.expect(&[(ANONYMOUS, object("GET", "img/logo"), 403), (OWNER, object("GET", "img/logo"), 200)]).await;
}

#[tokio::test]
async fn policy_cannot_lock_out_the_administrator() {
    let fixture = Fixture::with_clients().await;
    fixture.set_policy(&[deny("s3:*", "", &Value::Null)]).await;
    let remove = bucket("DELETE").query("policy", "");
    fixture
        .expect(&[(ROOT, bucket("GET"), 403), (WRITER, remove.clone(), 403), (OWNER, remove, 204), (ROOT, bucket("GET"), 200)])
        .await;
}

#[tokio::test]
async fn forwarding_headers_count_only_behind_a_trusted_proxy() {
    for (trusted, status) in [("192.0.2.0/24", 403), ("127.0.0.1", 200)] {
        let config =
            Config { trusted_proxies: vec![parse_network(trusted).unwrap()], limits: small_limits(), ..Config::default() };
        let fixture = Fixture::with(config).await;
        fixture.put("k", "x").await;
        let condition = json!({"IpAddress": {"aws:SourceIp": "198.51.100.0/24"}, "Bool": {"aws:SecureTransport": "true"}});
        fixture.set_policy(&[statement("Allow", "s3:GetObject", "/*", &condition)]).await;
        let from = |addresses: &str, scheme: &str| {
            object("GET", "k").header("x-forwarded-for", addresses).header("x-forwarded-proto", scheme)
        };
        fixture
            .expect(&[
                (ANONYMOUS, from("198.51.100.7", "https"), status),
                (ANONYMOUS, from("198.51.100.7", "http"), 403),
                (ANONYMOUS, from("198.51.100.7, 203.0.113.1", "https"), 403),
            ])
            .await;
    }
}

/// Reports the result of a TLS handshake without performing one.
struct Negotiated(Protocol, TlsVersion);

impl Handshake for Negotiated {
    fn accept(&self, stream: TcpStream) -> BoxFuture<'static, std::io::Result<HandshakeResult>> {
        Box::pin(std::future::ready(Ok(HandshakeResult {
            stream: Box::new(stream),
            protocol: self.0,
            tls: Some(cairn_s3::TlsSession { version: self.1, cipher_suite: None }),
        })))
    }
}

#[tokio::test]
async fn a_policy_can_require_tls_1_3() {
    let trusted_proxies = vec![parse_network("127.0.0.1").unwrap()];
    let fixture = Fixture::with(Config { is_tls: true, trusted_proxies, limits: small_limits(), ..Config::default() }).await;
    fixture.put("k", "x").await;
    fixture.set_policy(&[deny("s3:GetObject", "/*", &json!({"NumericLessThan": {"s3:TlsVersion": 1.3}}))]).await;
    for protocol in [Protocol::Http1, Protocol::Http2] {
        for (version, status) in [(TlsVersion::V1_2, 403), (TlsVersion::V1_3, 200)] {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let client = S3Client { address: listener.local_addr().unwrap(), ..fixture.client_of(ROOT) };
            let _registration = (protocol == Protocol::Http2).then(|| http2::enable_for(client.address));
            let server = Server::new(fixture.service.clone()).with_handshake(Arc::new(Negotiated(protocol, version)));
            tokio::spawn(server.run(listener, fixture.stop.subscribe()));
            assert_eq!(client.send(&object("GET", "k")).await.unwrap().status, status, "{protocol:?} {version:?}");
            // The proxy's TLS version is not the client's.
            let forwarded = object("GET", "k").header("x-forwarded-proto", "https");
            assert_eq!(client.send(&forwarded).await.unwrap().status, 403);
        }
    }
}

#[tokio::test]
async fn conditions_see_presigned_queries_and_form_fields() {
    let fixture = Fixture::with_clients().await;
    fixture.set_ownership("ObjectWriter").await;
    fixture
        .set_policy(&[
            deny("s3:PutObject", "/*", &json!({"StringEquals": {"s3:x-amz-acl": "public-read"}})),
            deny("s3:PutObject", "/*", &json!({"StringEquals": {"s3:RequestObjectTag/a": "b"}})),
            deny("s3:PutObject", "/signed/*", &json!({"StringNotEquals": {"s3:authType": "REST-HEADER"}})),
            deny("s3:PutObject", "/*", &json!({"NumericGreaterThan": {"s3:signatureAge": "600000"}})),
        ])
        .await;
    fixture.expect(&[(ROOT, put("k", "public-read"), 403), (ROOT, put("signed/k", "private"), 200)]).await;
    for (key, acl, status) in [("k", "public-read", 403), ("k", "private", 200), ("signed/k", "private", 403)] {
        let presigned = fixture.client.presigned_request(&object("PUT", key).query("x-amz-acl", acl), 60);
        assert_eq!(fixture.client.send_raw(&presigned, false).await.unwrap().status, status, "{key} {acl}");
        let form = fixture.signed(key, r#"["starts-with", "$acl", ""]"#).field("acl", acl);
        assert_eq!(fixture.post(&form).await.status, if status == 200 { 204 } else { status }, "{key} {acl}");
    }
    for (value, status) in [("b", 403), ("c", 204)] {
        let tags = String::from_utf8(tag("k", "a", value).body).unwrap();
        let form = fixture.signed("k", r#"["starts-with", "$tagging", ""]"#).field("tagging", &tags);
        assert_eq!(fixture.post(&form).await.status, status, "{value}");
    }
}

#[tokio::test]
async fn existing_tags_decide_reads_and_changes() {
    let fixture = Fixture::with_clients().await;
    let is_open = json!({"StringEquals": {"s3:ExistingObjectTag/open": "yes"}});
    fixture.put("closed", "x").await;
    fixture.expect(&[(ROOT, object("PUT", "open").header("x-amz-tagging", "open=yes"), 200)]).await;
    fixture
        .set_policy(&[
            statement("Allow", "s3:GetObject", "/*", &is_open),
            statement("Allow", "s3:PutObjectTagging", "/*", &is_open),
        ])
        .await;
    assert_eq!(fixture.send_as(ANONYMOUS, &object("GET", "open")).await.header("x-amz-tagging-count"), None);
    assert_eq!(fixture.get("open").await.header("x-amz-tagging-count"), Some("1"));
    fixture
        .expect(&[
            (ANONYMOUS, object("GET", "open"), 200),
            (ANONYMOUS, object("GET", "closed"), 403),
            (NEIGHBOUR, tag("closed", "open", "yes"), 403),
            (NEIGHBOUR, tag("missing", "open", "yes"), 403),
            (NEIGHBOUR, tag("open", "open", "no"), 200),
            (NEIGHBOUR, tag("open", "open", "yes"), 403),
            (ANONYMOUS, object("GET", "open"), 403),
        ])
        .await;
}

#[tokio::test]
async fn conditions_see_request_bodies_and_not_ignored_headers() {
    let fixture = Fixture::with_clients().await;
    let versioning = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    let lock = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled></ObjectLockConfiguration>";
    fixture
        .expect(&[
            (ROOT, bucket("PUT").query("versioning", "").body(versioning), 200),
            (ROOT, bucket("PUT").query("object-lock", "").body(lock), 200),
            (ROOT, object("PUT", "k").header("x-amz-tagging", "team=lakes"), 200),
        ])
        .await;
    fixture
        .set_policy(&[
            deny("s3:PutObjectTagging", "/*", &json!({"StringNotEquals": {"s3:RequestObjectTag/team": "alps"}})),
            deny("s3:PutObjectRetention", "/*", &json!({"StringNotEquals": {"s3:object-lock-mode": "GOVERNANCE"}})),
        ])
        .await;
    let retain = |mode: &str| {
        let document =
            format!("<Retention><Mode>{mode}</Mode><RetainUntilDate>2099-01-01T00:00:00Z</RetainUntilDate></Retention>");
        object("PUT", "k").query("retention", "").body(document)
    };
    fixture
        .expect(&[
            // A copy sets the tags that it inherits.
            (WRITER, copy("bucket/k", "c").header("x-amz-tagging", "team=alps"), 403),
            (WRITER, tag("k", "team", "lakes").header("x-amz-tagging", "team=alps"), 403),
            (WRITER, tag("k", "team", "alps"), 200),
            (WRITER, copy("bucket/k", "c"), 200),
            (WRITER, retain("COMPLIANCE").header("x-amz-object-lock-mode", "GOVERNANCE"), 403),
            (WRITER, retain("GOVERNANCE"), 200),
        ])
        .await;
    let version = fixture.get("k").await.header("x-amz-version-id").unwrap().to_owned();
    let bypass = object("DELETE", "k").query("versionId", version).header("x-amz-bypass-governance-retention", "true");
    for (protected, status) in [("/k", 403), ("/other", 204)] {
        fixture.set_policy(&[deny("s3:BypassGovernanceRetention", protected, &Value::Null)]).await;
        fixture.expect(&[(ROOT, bypass.clone(), status)]).await;
    }
}

#[tokio::test]
async fn copy_source_condition_matches_every_encoding() {
    let fixture = Fixture::with_clients().await;
    fixture.put("secret/k", "x").await;
    fixture.put("k", "x").await;
    fixture.set_policy(&[deny("s3:PutObject", "/*", &json!({"StringLike": {"s3:x-amz-copy-source": "bucket/secret/*"}}))]).await;
    for (source, status) in [("bucket/secret/k", 403), ("/bucket/secret/k", 403), ("bucket%2F%73ecret/k", 403), ("bucket/k", 200)]
    {
        fixture.expect(&[(WRITER, copy(source, "c"), status)]).await;
    }
    fixture.set_policy(&[deny("s3:PutObject", "/*", &json!({"StringEquals": {"s3:x-amz-copy-source": "/bucket/k"}}))]).await;
    fixture.expect(&[(WRITER, copy("bucket/k", "c"), 403), (WRITER, copy("bucket/k?versionId=null", "c"), 403)]).await;
}

#[tokio::test]
async fn a_cap_on_retention_applies_to_every_date() {
    let fixture = Fixture::with_clients().await;
    let versioning = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    let lock = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled></ObjectLockConfiguration>";
    let configure = |name, document| (ROOT, bucket("PUT").query(name, "").body(document), 200);
    fixture.expect(&[configure("versioning", versioning), configure("object-lock", lock), (ROOT, object("PUT", "k"), 200)]).await;
    let cap = json!({"NumericGreaterThan": {"s3:object-lock-remaining-retention-days": "36500"}});
    fixture.set_policy(&[deny("s3:PutObjectRetention", "/*", &cap)]).await;
    for (until, status) in [
        ("2099-01-01T00:00:00Z", 200),
        ("2099-01-03T00:00:00.0000000001+30:00", 200),
        ("2999-01-01T00:00:00Z", 403),
        ("2999-01-01T00:00:00.0000000001Z", 403),
        ("2999-01-01T00:00:00+30:00", 403),
        ("9999-12-31T00:00:00Z", 403),
    ] {
        let locked = |request: S3Request| {
            request.header("x-amz-object-lock-mode", "GOVERNANCE").header("x-amz-object-lock-retain-until-date", until)
        };
        let document = format!("<Retention><Mode>GOVERNANCE</Mode><RetainUntilDate>{until}</RetainUntilDate></Retention>");
        let requests = [
            object("PUT", "k").query("retention", "").body(document),
            locked(object("PUT", "new")),
            locked(copy("bucket/k", "new")),
            locked(object("POST", "new").query("uploads", "")),
        ];
        fixture.expect(&requests.map(|request| (WRITER, request, status))).await;
    }
}

#[tokio::test]
async fn a_value_that_the_operation_ignores_satisfies_no_condition() {
    let fixture = Fixture::with_clients().await;
    fixture.put("k", "x").await;
    fixture
        .set_policy(&[
            statement("Allow", "s3:PutObject", "/*", &json!({"StringEquals": {"s3:x-amz-metadata-directive": "COPY"}})),
            statement("Allow", "s3:ListBucket*", "", &json!({"StringEquals": {"s3:max-keys": "5"}})),
            allow("s3:GetObject", "/*"),
        ])
        .await;
    fixture
        .expect(&[
            (NEIGHBOUR, copy("bucket/k", "c").header("x-amz-metadata-directive", "COPY"), 200),
            (NEIGHBOUR, object("PUT", "c").header("x-amz-metadata-directive", "COPY"), 403),
            (NEIGHBOUR, bucket("GET").query("max-keys", "05"), 200),
            (NEIGHBOUR, bucket("GET").query("uploads", "").query("max-keys", "5"), 403),
        ])
        .await;
}

#[tokio::test]
async fn batch_delete_and_post_check_each_object() {
    let fixture = Fixture::with_clients().await;
    fixture.set_policy(&[allow("s3:DeleteObject", "/tmp/*"), allow("s3:PutObject", "/tmp/*")]).await;
    for client in [NEIGHBOUR, ANONYMOUS] {
        fixture.put("tmp/a", "x").await;
        fixture.put("kept", "x").await;
        let result = fixture.send_as(client, &delete_all(&["tmp/a", "kept"])).await;
        assert_eq!((result.status, result.elements("Code")), (200, vec!["AccessDenied".to_owned()]));
        assert_eq!((fixture.get("tmp/a").await.status, fixture.get("kept").await.status), (404, 200));
    }
    for (key, status) in [("tmp/form", 204), ("form", 403)] {
        assert_eq!(fixture.post(&crate::forms::Form::new(&[("key", key)])).await.status, status, "{key}");
    }
    // If-Match would reveal the ETag to a client that may not read.
    fixture.expect(&[(ANONYMOUS, object("PUT", "tmp/form").header("if-match", "\"0\""), 403)]).await;
}

#[tokio::test]
async fn parts_are_decided_with_the_headers_of_their_upload() {
    let fixture = Fixture::with_clients().await;
    let required = json!({"StringEquals": {"s3:x-amz-acl": "bucket-owner-full-control", "s3:RequestObjectTag/team": "alps"}});
    fixture.set_policy(&[statement("Allow", "s3:PutObject", "/*", &required), allow("s3:PutObjectTagging", "/*")]).await;
    let plain = object("POST", "k").query("uploads", "");
    let begin = plain.clone().header("x-amz-acl", "bucket-owner-full-control").header("x-amz-tagging", "team=alps");
    let mut uploads = Vec::new();
    for (client, request) in [(NEIGHBOUR, &begin), (NEIGHBOUR, &begin), (ROOT, &begin), (ROOT, &plain)] {
        uploads.push(fixture.send_as(client, request).await.element("UploadId").unwrap());
    }
    let of = |method, index: usize| object(method, "k").query("uploadId", &uploads[index]);
    let part = |index| of("PUT", index).query("partNumber", "1").body("x");
    let etag = fixture.send_as(NEIGHBOUR, &part(0)).await.header("etag").unwrap().to_owned();
    let list =
        format!("<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part></CompleteMultipartUpload>");
    fixture
        .expect(&[
            (NEIGHBOUR, plain, 403),
            (NEIGHBOUR, part(3), 403),
            (NEIGHBOUR, of("GET", 0), 200),
            (NEIGHBOUR, of("POST", 0).body(list), 200),
            (NEIGHBOUR, of("DELETE", 1), 204),
            (NEIGHBOUR, of("DELETE", 2), 403),
            (ANONYMOUS, of("GET", 2), 403),
        ])
        .await;
    let by_acl = json!({"StringEquals": {"s3:x-amz-acl": "bucket-owner-full-control"}});
    fixture.set_policy(&[statement("Allow", "s3:PutObject", "/*", &by_acl)]).await;
    let claiming = |index| part(index).header("x-amz-acl", "bucket-owner-full-control");
    fixture.expect(&[(NEIGHBOUR, claiming(2), 200), (NEIGHBOUR, claiming(3), 403)]).await;
}

#[tokio::test]
async fn white_space_does_not_count_toward_the_size_and_is_not_stored_beyond_it() {
    let fixture = Fixture::with_clients().await;
    let statements: Vec<_> = (0..150).map(|number| allow("s3:GetObject", &format!("/a {number}/*"))).collect();
    let document = json!({"Statement": statements});
    assert!(format!("{document:#}").len() > 20_480);
    fixture.expect(&[(ROOT, policy(&[]).body(format!("{document:#}")), 204)]).await;
    assert_eq!(fixture.send(&bucket("GET").query("policy", "")).await.text(), document.to_string());
}

#[tokio::test]
async fn a_policy_can_require_conditional_writes_and_still_allow_multipart_uploads() {
    let fixture = Fixture::with_clients().await;
    fixture.put("source", "data").await;
    let condition = json!({"Null": {"s3:if-none-match": true}, "Bool": {"s3:ObjectCreationOperation": true}});
    fixture.set_policy(&[deny("s3:PutObject", "/*", &condition)]).await;
    let upload = fixture.send(&object("POST", "parts").query("uploads", "")).await.element("UploadId").unwrap();
    let part = |request: S3Request| request.query("uploadId", &upload).query("partNumber", "1");
    fixture.expect(&[(WRITER, part(copy("bucket/source", "parts")), 200)]).await;
    let etag = fixture.send(&part(object("PUT", "parts").body("x"))).await.header("etag").unwrap().to_owned();
    let list =
        format!("<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part></CompleteMultipartUpload>");
    for request in
        [object("PUT", "k"), copy("bucket/source", "copy"), object("POST", "parts").query("uploadId", &upload).body(list)]
    {
        fixture.expect(&[(WRITER, request.clone(), 403), (WRITER, request.header("if-none-match", "*"), 200)]).await;
    }
    assert_eq!(fixture.post(&fixture.signed("form", r#"{"acl": "private"}"#).field("acl", "private")).await.status, 403);
}
