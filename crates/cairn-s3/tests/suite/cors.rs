//! CORS: storing rules, preflights and response headers.

use crate::common::{Fixture, bucket, object, refused};
use cairn_store::api::{Author, BucketConfigChange, CorsRecord, ObjectStore as _};
use cairn_testkit::s3_client::{S3Request, TestResponse};
use cairn_testkit::test_store::FULL_ACCESS;

const RULES: &str = "<CORSConfiguration>\
    <CORSRule><ID>app</ID><AllowedOrigin>https://*.app.example</AllowedOrigin><AllowedMethod>GET</AllowedMethod>\
    <AllowedMethod>PUT</AllowedMethod><AllowedHeader>*</AllowedHeader><ExposeHeader>ETag</ExposeHeader>\
    <MaxAgeSeconds>600</MaxAgeSeconds></CORSRule>\
    <CORSRule><AllowedOrigin>*</AllowedOrigin><AllowedMethod>GET</AllowedMethod></CORSRule></CORSConfiguration>";

impl Fixture {
    async fn set_rules(&self) {
        assert_eq!(self.send(&bucket("PUT").query("cors", "").body(RULES)).await.status, 200);
    }

    /// Sends an unsigned preflight, as a browser does.
    async fn preflight(&self, target: &str, headers: &[(&str, &str)]) -> TestResponse {
        let headers =
            headers.iter().fold(S3Request::new("OPTIONS", target), |request, (name, value)| request.header(name, *value));
        self.client.send_raw(&self.client.anonymous(&headers), false).await.unwrap()
    }
}

#[tokio::test]
async fn rules_round_trip() {
    let fixture = Fixture::start().await;
    let get = bucket("GET").query("cors", "");
    assert_eq!(fixture.outcome(&get).await, refused(404, "NoSuchCORSConfiguration"));
    fixture.set_rules().await;
    let kept = fixture.send(&get).await;
    assert_eq!(kept.elements("AllowedOrigin"), ["https://*.app.example", "*"]);
    assert_eq!(kept.elements("AllowedMethod"), ["GET", "PUT", "GET"]);
    assert_eq!((kept.element("ID"), kept.element("ExposeHeader")), (Some("app".into()), Some("ETag".into())));
    assert_eq!((kept.element("AllowedHeader"), kept.element("MaxAgeSeconds")), (Some("*".into()), Some("600".into())));
    for (document, code) in [
        ("<CORSConfiguration/>".to_owned(), "MalformedXML"),
        (RULES.replace("PUT", "PATCH"), "InvalidRequest"),
        (format!("{RULES}{}", " ".repeat(65_537)), "MaxMessageLengthExceeded"),
    ] {
        let refusal = fixture.outcome(&bucket("PUT").query("cors", "").body(document)).await;
        assert_eq!(refusal, refused(400, code));
    }
    assert_eq!(fixture.send(&get).await.elements("AllowedOrigin").len(), 2, "a rejected request changes nothing");
    assert_eq!(fixture.send(&bucket("DELETE").query("cors", "")).await.status, 204);
    assert_eq!(fixture.outcome(&get).await, refused(404, "NoSuchCORSConfiguration"));
}

#[tokio::test]
async fn requested_method_selects_the_rule_outside_preflights_too() {
    let fixture = Fixture::start().await;
    fixture.set_rules().await;
    let put = object("PUT", "k").header("origin", "https://other.example");
    assert_eq!(fixture.send(&put).await.header("access-control-allow-origin"), None);
    let as_get = put.header("access-control-request-method", "GET");
    assert_eq!(fixture.send(&as_get).await.header("access-control-allow-origin"), Some("*"));
}

#[tokio::test]
async fn preflight_depends_only_on_the_rules() {
    let fixture = Fixture::start().await;
    fixture.put("k", "x").await;
    let origin = ("origin", "https://a.app.example");
    let put = ("access-control-request-method", "PUT");
    // A bucket without rules is indistinguishable from a missing bucket.
    let without = fixture.preflight("/bucket/k", &[origin, put]).await;
    let missing = fixture.preflight("/missing/k", &[origin, put]).await;
    for response in [&without, &missing] {
        assert_eq!((response.status, response.code()), refused(403, "AccessForbidden"), "{}", response.text());
    }
    let reported =
        |response: &TestResponse| (response.element("Message"), response.element("Method"), response.element("ResourceType"));
    assert_eq!(reported(&without), reported(&missing));
    assert_eq!(reported(&without).1.as_deref(), Some("PUT"));
    assert_eq!(fixture.preflight("/bucket/k", &[origin]).await.status, 400);
    fixture.set_rules().await;
    assert_eq!(reported(&fixture.preflight("/bucket/k", &[("origin", "https://evil.example"), put]).await), reported(&missing));
    for target in ["/bucket/k", "/bucket/none", "/bucket"] {
        let allowed =
            fixture.preflight(target, &[origin, put, ("access-control-request-headers", "content-type,X-Amz-Date")]).await;
        assert_eq!(allowed.status, 200, "{}", allowed.text());
        for (name, value) in [
            ("access-control-allow-origin", "https://a.app.example"),
            ("access-control-allow-methods", "GET, PUT"),
            ("access-control-allow-headers", "content-type, x-amz-date"),
            ("access-control-expose-headers", "ETag"),
            ("access-control-max-age", "600"),
            ("access-control-allow-credentials", "true"),
            ("content-length", "0"),
        ] {
            assert_eq!(allowed.header(name), Some(value), "{target} {name}");
        }
        assert!(allowed.header("vary").is_some_and(|vary| vary.contains("Origin")));
    }
    for (headers, status, code) in [
        (&[("origin", "https://evil.example"), put][..], 403, "AccessForbidden"),
        (&[origin, ("access-control-request-method", "DELETE")], 403, "AccessForbidden"),
        (&[origin, ("access-control-request-method", "PATCH")], 400, "BadRequest"),
        (&[origin], 400, "BadRequest"),
        (&[put], 400, "BadRequest"),
    ] {
        let response = fixture.preflight("/bucket/k", headers).await;
        assert_eq!((response.status, response.code()), refused(status, code), "{headers:?}");
        assert_eq!(response.header("access-control-allow-origin"), None);
    }
    let other = fixture.preflight("/bucket", &[("origin", "https://evil.example"), put]).await;
    assert_eq!((reported(&other).1, reported(&other).2), (Some("PUT".into()), Some("BUCKET".into())));
    let service = fixture.preflight("/", &[origin, put]).await;
    assert_eq!((service.status, service.code()), refused(405, "MethodNotAllowed"));
}

#[tokio::test]
async fn responses_have_cors_headers() {
    let fixture = Fixture::start().await;
    fixture.put("k", "x").await;
    let from = |request: S3Request, origin: &str| request.header("origin", origin);
    let silent = fixture.send(&from(object("GET", "k"), "https://a.app.example")).await;
    assert_eq!((silent.header("access-control-allow-origin"), silent.header("vary")), (None, None), "a bucket without rules");
    fixture.set_rules().await;
    let own = fixture.send(&from(object("GET", "k"), "https://a.app.example")).await;
    assert_eq!((own.status, own.header("access-control-allow-origin")), (200, Some("https://a.app.example")));
    assert_eq!(own.header("access-control-expose-headers"), Some("ETag"));
    let other = fixture.send(&from(object("GET", "k"), "https://evil.example")).await;
    assert_eq!(
        (other.header("access-control-allow-origin"), other.header("access-control-allow-credentials")),
        (Some("*"), None)
    );
    let put = fixture.send(&from(object("PUT", "k").body("y"), "https://evil.example")).await;
    assert_eq!((put.status, put.header("access-control-allow-origin")), (200, None));
    // A cache must not serve this response to another origin.
    assert!(fixture.get("k").await.header("vary").is_some_and(|vary| vary.contains("Origin")));
    // Errors have CORS headers too, including authentication errors, so that the page can read the code.
    let missing = fixture.send(&from(object("GET", "none"), "https://a.app.example")).await;
    assert_eq!((missing.status, missing.header("access-control-allow-origin")), (404, Some("https://a.app.example")));
    let anonymous = fixture.client.anonymous(&from(object("GET", "k"), "https://a.app.example"));
    let anonymous = fixture.client.send_raw(&anonymous, false).await.unwrap();
    assert_eq!((anonymous.status, anonymous.code()), refused(403, "AccessDenied"));
    assert_eq!(anonymous.header("access-control-allow-origin"), Some("https://a.app.example"));
}

#[tokio::test]
async fn presigned_preflight_uses_the_tenant_of_its_access_key() {
    let fixture = Fixture::start().await;
    let (tenant, account) = fixture.add_tenant().await;
    fixture.add_key_of(account, "TENANTS", vec![FULL_ACCESS]).await;
    let client = fixture.client_of("TENANTS");
    assert_eq!(client.send(&S3Request::new("PUT", "/theirs")).await.unwrap().status, 200);
    let made = fixture.store.bucket(tenant, "theirs").await.unwrap().unwrap();
    let set = S3Request::new("PUT", "/theirs").query("cors", "").body(RULES);
    assert_eq!(client.send(&set).await.unwrap().status, 200);
    let origin = ("origin", "https://a.app.example");
    let put = ("access-control-request-method", "PUT");
    let presigned = client.presigned(&S3Request::new("PUT", "/theirs/k"), 60);
    assert_eq!(fixture.preflight(&presigned, &[origin, put]).await.status, 200);
    // In the anonymous tenant, the same name is a different bucket or none.
    assert_eq!(fixture.preflight("/theirs/k", &[origin, put]).await.status, 403);
    fixture.store.change_bucket_config(Author::TEST, made.id, BucketConfigChange::delete::<CorsRecord>()).await.unwrap();
    assert_eq!(fixture.preflight(&presigned, &[origin, put]).await.status, 403);
}
