//! What the holder of a presigned URL can change without invalidating its signature. None of it may change the request's effect.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use cairn_testkit::s3_client::{Checksum, S3Request};
use hmac::{Hmac, KeyInit as _, Mac as _};
use serde_json::json;
use sha2::{Digest as _, Sha256};

use crate::access::{ANONYMOUS, copy, statement};
use crate::common::{Fixture, ROOT, object};

type Pairs<'a> = &'a [(&'a str, &'a str)];

fn with_headers(request: S3Request, headers: Pairs<'_>) -> S3Request {
    headers.iter().fold(request, |request, (name, value)| request.header(name, *value))
}

fn with_query(request: S3Request, parameters: Pairs<'_>) -> S3Request {
    parameters.iter().fold(request, |request, (name, value)| request.query(name, *value))
}

impl Fixture {
    /// A Signature Version 2 URL that is signed with these sorted `x-amz-*` headers. The caller adds them.
    fn presigned_v2(&self, request: S3Request, signed: Pairs<'_>) -> S3Request {
        let expires = (self.client.clock.wall().as_secs() + 60).to_string();
        let lines: Vec<_> = signed.iter().map(|(name, value)| format!("{name}:{value}\n")).collect();
        let text = format!("{}\n\n\n{expires}\n{}{}", request.method, lines.concat(), request.path);
        let mac = Hmac::<sha1::Sha1>::new_from_slice(self.client.secret_access_key.as_bytes()).unwrap().chain_update(text);
        let signature = STANDARD.encode(mac.finalize().into_bytes());
        with_query(request, &[("AWSAccessKeyId", ROOT), ("Expires", &expires), ("Signature", &signature)])
    }

    /// Presigns a request with Signature Version 4, and sends it with other headers than it was signed with.
    async fn status_with(&self, request: &S3Request, headers: Pairs<'_>) -> u16 {
        let sent = with_headers(S3Request::new(&request.method, self.client.presigned(request, 60)), headers);
        self.send_as(ANONYMOUS, &sent.body(request.body.clone())).await.status
    }
}

#[tokio::test]
async fn version_2_digests_are_verified_in_the_query_too() {
    let fixture = Fixture::start().await;
    let crc32 = Checksum::Crc32.value(b"signed");
    let sha256 = hex::encode(Sha256::digest("signed"));
    for digest in [("x-amz-checksum-crc32", crc32.as_str()), ("x-amz-content-sha256", sha256.as_str())] {
        let url = fixture.presigned_v2(object("PUT", "k"), &[digest]);
        for request in [with_headers(url.clone(), &[digest]), with_query(url, &[digest])] {
            fixture.expect(&[(ANONYMOUS, request.clone().body("signed"), 200), (ANONYMOUS, request.body("other"), 400)]).await;
        }
    }
}

#[tokio::test]
async fn version_2_headers_cannot_be_folded_or_padded() {
    let fixture = Fixture::start().await;
    let signed = [("x-amz-meta-a", "1"), ("x-amz-storage-class", "STANDARD_IA")];
    let url = fixture.presigned_v2(object("PUT", "k"), &signed);
    let crc32 = Checksum::Crc32.value(b"");
    let after_digest = fixture.presigned_v2(object("PUT", "k"), &[("x-amz-checksum-crc32", &crc32), signed[1]]);
    let folded = after_digest.query(&format!("x-amz-checksum-crc32:{crc32}\nx-amz-storage-class"), "STANDARD_IA");
    let padded = with_query(url, &[("x-amz-meta-a", " 1 "), signed[1]]);
    fixture.expect(&[(ANONYMOUS, folded, 400), (ANONYMOUS, padded, 200)]).await;

    let lock = ("x-amz-bucket-object-lock-enabled", "true");
    let create = fixture.presigned_v2(S3Request::new("PUT", "/locked"), &[lock]).query(lock.0, "true ");
    fixture.expect(&[(ANONYMOUS, create, 200)]).await;
    assert!(fixture.bucket("locked").await.lock.is_some());
}

#[tokio::test]
async fn an_unsigned_header_does_not_override_a_signed_one() {
    let fixture = Fixture::start().await;
    fixture.put("k", "first").await;
    let create = object("PUT", "k").query("If-None-Match", "*").body("second");
    for headers in [&[][..], &[("if-none-match", "\"00000000000000000000000000000000\"")]] {
        assert_eq!(fixture.status_with(&create, headers).await, 412);
    }
    let replace = object("PUT", "k").query("If-Match", "\"0\"").body("second");
    assert_eq!(fixture.status_with(&replace, &[("if-match", "*")]).await, 412);
    for (signed, unsigned, status) in [
        (("range", "bytes=0-1"), ("if-range", "\"0\""), 206),
        (("if-unmodified-since", "Sun, 06 Nov 1994 08:49:37 GMT"), ("if-match", "*"), 412),
    ] {
        let read = with_headers(object("GET", "k"), &[signed]);
        assert_eq!(fixture.status_with(&read, &[signed]).await, status);
        assert_eq!(fixture.status_with(&read, &[signed, unsigned]).await, 403);
    }
}

#[tokio::test]
async fn a_signed_header_cannot_be_cut_at_a_comma() {
    let fixture = Fixture::start().await;
    fixture.put("a", "secret").await;
    fixture.put("a,b", "shared").await;
    let lines = [("x-amz-copy-source", "bucket/a"), ("x-amz-copy-source", "b")];
    assert_eq!(fixture.status_with(&copy("bucket/a,b", "copy"), &lines).await, 200);
    assert_eq!(fixture.get("copy").await.text(), "shared");
    let put = object("PUT", "k").header("cache-control", "max-age=60,private");
    assert_eq!(fixture.status_with(&put, &[("cache-control", "max-age=60"), ("cache-control", "private")]).await, 200);
    assert_eq!(fixture.get("k").await.header("cache-control"), Some("max-age=60,private"));
}

#[tokio::test]
async fn policies_see_the_age_and_the_payload_of_every_signature() {
    let fixture = Fixture::start().await;
    let put = object("PUT", "k");
    for (condition, in_header) in [
        (json!({"NumericGreaterThanEquals": {"s3:signatureAge": "0"}}), 403),
        (json!({"StringEquals": {"s3:x-amz-content-sha256": "UNSIGNED-PAYLOAD"}}), 200),
    ] {
        fixture.set_policy(&[statement("Deny", "s3:PutObject", "/*", &condition)]).await;
        fixture.expect(&[(ROOT, put.clone(), in_header), (ANONYMOUS, fixture.presigned_v2(put.clone(), &[]), 403)]).await;
        assert_eq!(fixture.status_with(&put, &[]).await, 403);
        assert_eq!(fixture.post(&fixture.signed("k", r#"["starts-with", "$key", ""]"#)).await.status, 403);
    }
    let mode = [("x-amz-content-sha256", "STREAMING-UNSIGNED-PAYLOAD-TRAILER")];
    let streaming = json!({"StringLike": {"s3:x-amz-content-sha256": "STREAMING-*"}});
    fixture.set_policy(&[statement("Deny", "s3:PutObject", "/*", &streaming)]).await;
    fixture.expect(&[(ANONYMOUS, with_query(fixture.presigned_v2(put, &mode), &mode), 403)]).await;
}
