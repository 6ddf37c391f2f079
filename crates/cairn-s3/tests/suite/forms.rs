//! POST Object uploads and their policies.

use crate::common::{Fixture, ROOT, bucket, object, refused};
use cairn_store::api::{Access, Grant, GrantScope};
use cairn_testkit::s3_client::{S3Request, TestResponse};

/// A form builder.
#[derive(Clone)]
pub(crate) struct Form {
    fields: Vec<(String, String)>,
    file: Option<Vec<u8>>,
    file_name: String,
    after_file: String,
}

impl Form {
    pub(crate) fn new(fields: &[(&str, &str)]) -> Self {
        let fields = fields.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        Self { fields, file: Some(b"hello".to_vec()), file_name: "a b.txt".to_owned(), after_file: String::new() }
    }

    pub(crate) fn field(mut self, name: &str, value: &str) -> Self {
        self.fields.push((name.to_owned(), value.to_owned()));
        self
    }

    pub(crate) fn file(mut self, bytes: impl Into<Vec<u8>>) -> Self {
        self.file = Some(bytes.into());
        self
    }

    pub(crate) fn body(&self) -> Vec<u8> {
        let mut out = Vec::new();
        for (name, value) in &self.fields {
            let part = format!("--bOuNdArY\r\nContent-Disposition: form-data; name=\"{name}\"\r\n\r\n{value}\r\n");
            out.extend_from_slice(part.as_bytes());
        }
        if let Some(file) = &self.file {
            let head = format!(
                "--bOuNdArY\r\nContent-Disposition: form-data; name=\"file\"; filename=\"{}\"\r\nContent-Type: x/y\r\n\r\n",
                self.file_name
            );
            out.extend_from_slice(head.as_bytes());
            out.extend_from_slice(file);
            out.extend_from_slice(b"\r\n");
        }
        out.extend_from_slice(self.after_file.as_bytes());
        out.extend_from_slice(b"--bOuNdArY--\r\n");
        out
    }
}

const ANY_KEY: &str = r#"{"bucket": "bucket"}, ["starts-with", "$key", ""]"#;

impl Fixture {
    pub(crate) async fn post(&self, form: &Form) -> TestResponse {
        self.post_bytes(form.body()).await
    }

    pub(crate) async fn post_bytes(&self, body: Vec<u8>) -> TestResponse {
        let request = bucket("POST").header("content-type", "multipart/form-data; boundary=bOuNdArY").body(body);
        self.client.send_raw(&self.client.anonymous(&request), false).await.unwrap()
    }

    /// Builds a signed form whose policy has these conditions, in addition to those for the bucket and key.
    pub(crate) fn signed(&self, key: &str, conditions: &str) -> Form {
        let comma = if conditions.is_empty() { "" } else { ", " };
        let fields = self.client.form_fields(&format!("{ANY_KEY}{comma}{conditions}"), 60);
        Form { fields, ..Form::new(&[]) }.field("key", key)
    }
}

fn outcome(response: &TestResponse) -> (u16, String) {
    (response.status, response.code())
}

#[tokio::test]
async fn form_fields_become_object_metadata() {
    let fixture = Fixture::start().await;
    let more = r#"["starts-with", "$content-type", "text/"], {"x-amz-meta-by": "me"}, ["starts-with", "$tagging", ""]"#;
    let form = fixture
        .signed("user/${filename}", more)
        .field("Content-Type", "text/plain")
        .field("x-amz-meta-by", "me")
        .field("tagging", "<Tagging><TagSet><Tag><Key>a</Key><Value>b</Value></Tag></TagSet></Tagging>")
        .field("x-ignore-this", "anything");
    let response = fixture.post(&form).await;
    assert_eq!((response.status, response.body.len()), (204, 0), "{}", response.text());
    assert!(response.header("location").is_some_and(|location| location.ends_with("/bucket/user/a%20b.txt")));
    let got = fixture.get("user/a b.txt").await;
    assert_eq!((got.text().as_str(), got.header("etag")), ("hello", response.header("etag")));
    assert_eq!((got.header("content-type"), got.header("x-amz-meta-by")), (Some("text/plain"), Some("me")));
    assert_eq!(got.header("x-amz-tagging-count"), Some("1"));
    // `${filename}` in any field becomes the last path component. Without a file name, it stays unchanged.
    let condition = r#"{"x-amz-meta-file": "c.txt"}"#;
    for (sent, stored) in [("C:\\a\\c.txt", "user/c.txt"), ("/a/b/c.txt", "user/c.txt")] {
        let mut form = fixture.signed("user/${filename}", condition).field("x-amz-meta-file", "${filename}");
        form.file_name = sent.to_owned();
        assert_eq!(fixture.post(&form).await.status, 204, "{sent}");
        assert_eq!(fixture.get(stored).await.header("x-amz-meta-file"), Some("c.txt"), "{sent}");
    }
    let mut nameless = fixture.signed("user/${filename}", "");
    nameless.file_name = String::new();
    assert_eq!(fixture.post(&nameless).await.status, 204);
    assert_eq!(fixture.get("user/${filename}").await.status, 200);
    // The content type comes from the form's field, never from the file part's header.
    assert_eq!(fixture.post(&fixture.signed("plain", "")).await.status, 204);
    assert_eq!(fixture.get("plain").await.header("content-type"), Some("binary/octet-stream"));
}

#[tokio::test]
async fn form_checksum_is_verified_stored_and_reported() {
    let fixture = Fixture::start().await;
    let any = r#"["starts-with", "$x-amz-checksum-algorithm", ""], ["starts-with", "$x-amz-checksum-sha256", ""], ["starts-with", "$x-amz-checksum-crc32", ""]"#;
    // The checksum of "hello".
    let sha256 = "LPJNul+wow4m6DsqxbninhsWHlwfp0JecwQzYpOLmCQ=";
    let sent =
        |fields: &[(&str, &str)]| fields.iter().fold(fixture.signed("k", any), |form, (name, value)| form.field(name, value));
    for fields in [&[("x-amz-checksum-sha256", sha256)][..], &[("x-amz-checksum-algorithm", "SHA256")]] {
        let response = fixture.post(&sent(fields)).await;
        assert_eq!((response.status, response.header("x-amz-checksum-sha256")), (204, Some(sha256)), "{}", response.text());
        assert_eq!(response.header("x-amz-checksum-type"), Some("FULL_OBJECT"));
        let head = fixture.send(&object("HEAD", "k").header("x-amz-checksum-mode", "ENABLED")).await;
        assert_eq!(head.header("x-amz-checksum-sha256"), Some(sha256), "{fields:?}");
        assert_eq!(fixture.send(&object("DELETE", "k")).await.status, 204);
    }
    for (fields, status, code) in [
        (&[("x-amz-checksum-sha256", "ungWv48Bz+pBQUDeXa4iI7ADYaOWF3qctBD/YfIAFa0=")][..], 400, "BadDigest"),
        (&[("x-amz-checksum-sha256", "sailorjerry")], 400, "InvalidRequest"),
        (&[("x-amz-checksum-sha256", sha256), ("x-amz-checksum-crc32", "NhCmhg==")], 400, "InvalidRequest"),
        (&[("x-amz-checksum-sha256", sha256), ("x-amz-checksum-algorithm", "CRC32")], 400, "InvalidRequest"),
        (&[("x-amz-checksum-algorithm", "CRC33")], 400, "InvalidRequest"),
        // Like every field, it needs a condition in the policy.
        (&[("x-amz-checksum-crc64nvme", "M3eFcAZSQlc=")], 403, "AccessDenied"),
    ] {
        let response = fixture.post(&sent(fields)).await;
        assert_eq!(outcome(&response), refused(status, code), "{fields:?}: {}", response.text());
    }
    assert_eq!(fixture.get("k").await.status, 404, "a rejected form stores nothing");
}

#[tokio::test]
async fn files_of_any_size_round_trip() {
    let fixture = Fixture::start().await;
    let line = b"\r\n--bOuNdAr\r\n--bOuNdAr";
    for length in [0, 1, 1000, 16 << 10, (16 << 10) + 1, 300_000] {
        let file: Vec<u8> = line.iter().copied().cycle().take(length).collect();
        assert_eq!(fixture.post(&fixture.signed("k", "").file(file.clone())).await.status, 204, "{length}");
        assert!(fixture.get("k").await.body == file, "{length} bytes are not the same");
    }
    // Fields after the file are ignored.
    let mut form = fixture.signed("k", "");
    form.after_file = "--bOuNdArY\r\nContent-Disposition: form-data; name=\"key\"\r\n\r\nlate\r\n".to_owned();
    assert_eq!(fixture.post(&form).await.status, 204);
    assert_eq!(fixture.get("k").await.text(), "hello");
}

#[tokio::test]
async fn form_selects_the_response() {
    let fixture = Fixture::start().await;
    let status = r#"["starts-with", "$success_action_status", ""]"#;
    for (value, expected) in [("200", 200), ("201", 201), ("204", 204), ("404", 204), ("", 204)] {
        let response = fixture.post(&fixture.signed("a b", status).field("success_action_status", value)).await;
        assert_eq!(response.status, expected, "{value}");
        if expected == 201 {
            assert_eq!((response.element("Bucket"), response.element("Key")), (Some("bucket".into()), Some("a b".into())));
            assert_eq!(response.element("ETag").map(|etag| etag.replace("&quot;", "\"")).as_deref(), response.header("etag"));
            assert!(response.element("Location").is_some_and(|location| location.ends_with("/bucket/a%20b")));
        }
    }
    let redirect = r#"["starts-with", "$success_action_redirect", ""]"#;
    let go = |target: &str| fixture.signed("a b", redirect).field("success_action_redirect", target);
    let etag = fixture.get("a b").await.header("etag").unwrap().replace('"', "%22");
    for (target, separator) in [("https://app.example/done", '?'), ("http://app.example/done?x=1", '&')] {
        let response = fixture.post(&go(target)).await;
        let expected = format!("{target}{separator}bucket=bucket&key=a%20b&etag={etag}");
        assert_eq!((response.status, response.header("location")), (303, Some(expected.as_str())));
    }
    // Like AWS, ignore a redirect that is not an HTTP URL.
    assert_eq!(fixture.post(&go("javascript:alert(1)")).await.status, 204);
}

#[tokio::test]
async fn policy_is_enforced() {
    let fixture = Fixture::start().await;
    let reported = |response: &TestResponse| response.element("Message").unwrap_or_default().replace("&quot;", "\"");
    let range = r#"["content-length-range", 3, 5]"#;
    for (form, status, code, message) in [
        (
            fixture.signed("k", r#"{"acl": "private"}"#),
            403,
            "AccessDenied",
            "Policy Condition failed: [\"eq\", \"$acl\", \"private\"]",
        ),
        (fixture.signed("k", "").field("x-amz-meta-a", "b"), 403, "AccessDenied", "Extra input fields: x-amz-meta-a"),
        (fixture.signed("k", r#"["starts-with", "$key", "user/"]"#), 403, "AccessDenied", "Policy Condition failed"),
        (fixture.signed("k", r#"{"bucket": "other"}"#), 403, "AccessDenied", "Policy Condition failed"),
        (fixture.signed("k", range).file("toolong"), 400, "EntityTooLarge", ""),
        (fixture.signed("k", range).file(vec![7; 200_000]), 400, "EntityTooLarge", ""),
        (fixture.signed("k", range).file("xx"), 400, "EntityTooSmall", ""),
        (fixture.signed("k", r#"["content-length-range", 0]"#), 400, "InvalidPolicyDocument", ""),
        (fixture.signed("k", r#"{"acl": "public-read"}"#).field("acl", "public-read"), 400, "AccessControlListNotSupported", ""),
        (fixture.signed("", ""), 400, "InvalidArgument", "'key'"),
        (fixture.signed("k", "").field("KEY", "other"), 400, "InvalidRequest", "two fields"),
        (fixture.signed(&"k".repeat(1025), ""), 400, "KeyTooLongError", ""),
        (
            fixture
                .signed("k", r#"{"content-md5": "AAAAAAAAAAAAAAAAAAAAAA=="}"#)
                .field("content-md5", "AAAAAAAAAAAAAAAAAAAAAA=="),
            400,
            "BadDigest",
            "",
        ),
    ] {
        let response = fixture.post(&form).await;
        assert_eq!(outcome(&response), refused(status, code), "{}", response.text());
        assert!(reported(&response).contains(message), "{message}: {}", response.text());
    }
    let expired = Form { fields: fixture.client.form_fields(ANY_KEY, -1), ..Form::new(&[]) }.field("key", "k");
    let response = fixture.post(&expired).await;
    assert_eq!(outcome(&response), refused(403, "AccessDenied"));
    assert!(reported(&response).ends_with("Policy expired."));
    assert_eq!(fixture.post(&fixture.signed("k", range).file("three")).await.status, 204);
    assert_eq!(fixture.get("k").await.text(), "three");
    assert_eq!(fixture.send(&bucket("GET")).await.elements("Key"), ["k"], "a rejected form stores nothing");
}

#[tokio::test]
async fn form_requires_a_valid_signature() {
    let fixture = Fixture::start().await;
    let with = |name: &str, value: &str| {
        let mut form = fixture.signed("k", "");
        form.fields.retain(|(own, _)| own != name);
        if value.is_empty() { form } else { form.field(name, value) }
    };
    let other_policy = fixture.client.form_fields(r#"["starts-with", "$key", ""]"#, 6000).pop().unwrap().1;
    for (form, status, code) in [
        (Form::new(&[("key", "k")]), 403, "AccessDenied"),
        (with("policy", &other_policy), 403, "SignatureDoesNotMatch"),
        (with("x-amz-signature", &"0".repeat(64)), 403, "SignatureDoesNotMatch"),
        (with("x-amz-signature", "x"), 403, "SignatureDoesNotMatch"),
        (with("x-amz-signature", ""), 400, "InvalidArgument"),
        (with("policy", ""), 400, "InvalidArgument"),
        (with("x-amz-date", ""), 400, "InvalidArgument"),
        (with("x-amz-date", "20000101T000000Z"), 400, "InvalidArgument"),
        (with("x-amz-algorithm", "AWS4-HMAC-SHA1"), 400, "InvalidArgument"),
        (with("x-amz-credential", "AKIA/20260101/us-east-1/s3/aws4_request"), 400, "InvalidArgument"),
        (with("x-amz-credential", "nonsense"), 400, "InvalidArgument"),
        (with("x-amz-credential", "AKIA/20260101/eu-west-1/s3/aws4_request"), 400, "InvalidArgument"),
        (with("x-amz-security-token", "x"), 400, "InvalidToken"),
        (with("AWSAccessKeyId", "x"), 400, "InvalidRequest"),
        (Form::new(&[("key", "k"), ("policy", &other_policy)]), 400, "InvalidArgument"),
    ] {
        let response = fixture.post(&form).await;
        assert_eq!(outcome(&response), refused(status, code), "{}", response.text());
    }
    // These fields let a developer debug a wrong signature, in either version.
    let v2 = [("key", "k"), ("AWSAccessKeyId", ROOT), ("signature", "AAAA"), ("policy", &other_policy)];
    for (form, claimed) in [(with("x-amz-signature", "x"), "x"), (Form::new(&v2), "AAAA")] {
        let sent = form.fields.iter().find(|(name, _)| name == "policy").map(|(_, value)| value.clone());
        let response = fixture.post(&form).await;
        assert_eq!(outcome(&response), refused(403, "SignatureDoesNotMatch"));
        assert_eq!((response.element("AWSAccessKeyId").as_deref(), response.element("StringToSign")), (Some(ROOT), sent));
        assert_eq!(response.element("SignatureProvided").as_deref(), Some(claimed));
    }
    assert_eq!(fixture.send(&S3Request::new("PUT", "/other")).await.status, 200);
    let own = fixture.bucket("bucket").await.id;
    let other = fixture.bucket("other").await.id;
    for (id, scope, access) in
        [("READER", own, Access::Read), ("STRANGER", other, Access::Administer), ("WRITER", own, Access::Write)]
    {
        fixture.add_key(id, vec![Grant { scope: GrantScope::Bucket(scope), access }]).await;
        let fields = fixture.client_of(id).form_fields(ANY_KEY, 60);
        let response = fixture.post(&Form { fields, ..Form::new(&[]) }.field("key", id)).await;
        let expected = if id == "WRITER" { (204, String::new()) } else { refused(403, "AccessDenied") };
        assert_eq!(outcome(&response), expected, "{id}");
    }
    assert_eq!(fixture.send(&bucket("GET")).await.elements("Key"), ["WRITER"]);
}

#[tokio::test]
async fn malformed_form_is_rejected() {
    let fixture = Fixture::start().await;
    let whole = fixture.signed("k", "").body();
    let file_less = Form { file: None, ..fixture.signed("k", "") };
    assert_eq!(outcome(&fixture.post(&file_less).await), refused(400, "IncorrectNumberOfFilesInPostRequest"));
    let long = fixture.signed("k", "").field("x-ignore-long", &"x".repeat(21 << 10));
    assert_eq!(outcome(&fixture.post(&long).await), refused(400, "MaxPostPreDataLengthExceeded"));
    // The request is complete, but the form is truncated.
    for length in [0, 10, whole.len() - 100, whole.len() - 10] {
        assert_eq!(
            outcome(&fixture.post_bytes(whole[..length].to_vec()).await),
            refused(400, "MalformedPOSTRequest"),
            "{length}"
        );
    }
    for (content_type, status, code) in [
        ("text/plain", 412, "PreconditionFailed"),
        ("multipart/form-data", 400, "MalformedPOSTRequest"),
        ("multipart/form-data; boundary=other", 400, "MalformedPOSTRequest"),
    ] {
        let request = bucket("POST").header("content-type", content_type).body(whole.clone());
        let response = fixture.client.send_raw(&fixture.client.anonymous(&request), false).await.unwrap();
        assert_eq!(outcome(&response), refused(status, code), "{content_type}");
    }
    let request = bucket("POST").header("content-type", "multipart/form-data; boundary=bOuNdArY").body(whole.clone());
    assert_eq!(fixture.outcome(&request).await, refused(501, "NotImplemented"), "a form in a signed request");
    assert_eq!(fixture.outcome(&object("GET", "k")).await, refused(404, "NoSuchKey"));
    assert_eq!(fixture.post_bytes(whole).await.status, 204);
}

#[tokio::test]
async fn form_responses_have_cors_headers() {
    let fixture = Fixture::start().await;
    let rules = "<CORSConfiguration><CORSRule><AllowedOrigin>https://app.example</AllowedOrigin><AllowedMethod>POST</AllowedMethod>\
                 </CORSRule></CORSConfiguration>";
    assert_eq!(fixture.send(&bucket("PUT").query("cors", "").body(rules)).await.status, 200);
    for (form, status) in [(fixture.signed("k", ""), 204), (fixture.signed("k", r#"{"acl": "private"}"#), 403)] {
        let request = bucket("POST")
            .header("content-type", "multipart/form-data; boundary=bOuNdArY")
            .header("origin", "https://app.example")
            .body(form.body());
        let response = fixture.client.send_raw(&fixture.client.anonymous(&request), false).await.unwrap();
        assert_eq!((response.status, response.header("access-control-allow-origin")), (status, Some("https://app.example")));
    }
}

/// `${filename}` is substituted before the form is authenticated.
#[tokio::test]
async fn filename_substitution_is_bounded() {
    let fixture = Fixture::start().await;
    let mut form = Form::new(&[("key", "k")]).field("x-ignore-this", &"${filename}".repeat(800));
    assert_eq!(outcome(&fixture.post(&form).await), refused(403, "AccessDenied"));
    form.file_name = "n".repeat(8000);
    assert_eq!(outcome(&fixture.post(&form).await), refused(400, "MaxPostPreDataLengthExceeded"));
}
