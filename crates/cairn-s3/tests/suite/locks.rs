//! Object Lock, with AWS's responses.

use crate::common::{Fixture, bucket, object, refused};
use cairn_store::api::{Access, Grant, GrantScope};
use cairn_testkit::s3_client::{Checksum, S3Request, TestResponse};

const LATER: &str = "2099-01-01T00:00:00.000Z";

fn of(request: S3Request, subresource: &str) -> S3Request {
    request.query(subresource, "")
}

fn configuration(rule: &str) -> String {
    format!("<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled>{rule}</ObjectLockConfiguration>")
}

fn default_retention(inside: &str) -> String {
    configuration(&format!("<Rule><DefaultRetention>{inside}</DefaultRetention></Rule>"))
}

fn retention(mode: &str, until: &str) -> String {
    format!("<Retention><Mode>{mode}</Mode><RetainUntilDate>{until}</RetainUntilDate></Retention>")
}

fn bypassing(request: S3Request) -> S3Request {
    request.header("x-amz-bypass-governance-retention", "true")
}

/// Starts a server with the bucket `locked`, which has Object Lock enabled.
async fn start() -> Fixture {
    let fixture = Fixture::start().await;
    let make = S3Request::new("PUT", "/locked").header("x-amz-bucket-object-lock-enabled", "true");
    assert_eq!(fixture.send(&make).await.status, 200);
    fixture
}

fn locked(method: &str, key: &str) -> S3Request {
    S3Request::new(method, format!("/locked/{key}"))
}

fn version(response: &TestResponse) -> String {
    assert_eq!(response.status, 200, "{}", response.text());
    response.header("x-amz-version-id").expect("a version").to_owned()
}

#[tokio::test]
async fn object_lock_is_enabled_at_creation_or_after_versioning() {
    let fixture = start().await;
    let get = |name: &str| of(S3Request::new("GET", format!("/{name}")), "object-lock");
    let response = fixture.send(&get("locked")).await;
    assert_eq!((response.element("ObjectLockEnabled").as_deref(), response.element("Rule")), (Some("Enabled"), None));
    let versioning = fixture.send(&of(S3Request::new("GET", "/locked"), "versioning")).await;
    assert_eq!(versioning.element("Status").as_deref(), Some("Enabled"));
    let status = |name: &str, status: &str| {
        let document = format!("<VersioningConfiguration><Status>{status}</Status></VersioningConfiguration>");
        of(S3Request::new("PUT", format!("/{name}")), "versioning").body(document)
    };
    assert_eq!(fixture.outcome(&status("locked", "Suspended")).await, refused(409, "InvalidBucketState"));
    assert_eq!(fixture.send(&status("locked", "Enabled")).await.status, 200, "as it is already");

    let put = |document: String| of(bucket("PUT"), "object-lock").body(document);
    assert_eq!(fixture.outcome(&get("bucket")).await, refused(404, "ObjectLockConfigurationNotFoundError"));
    assert_eq!(fixture.outcome(&put(configuration(""))).await, refused(409, "InvalidBucketState"));
    assert_eq!(fixture.send(&status("bucket", "Enabled")).await.status, 200);
    for (document, code) in [
        (configuration("<Rule/>"), "MalformedXML"),
        (default_retention(""), "MalformedXML"),
        (default_retention("<Mode>GOVERNANCE</Mode>"), "MalformedXML"),
        (default_retention("<Mode>governance</Mode><Days>1</Days>"), "MalformedXML"),
        (default_retention("<Mode>GOVERNANCE</Mode><Days>1</Days><Years>1</Years>"), "MalformedXML"),
        (default_retention("<Mode>GOVERNANCE</Mode><Days>0</Days>"), "InvalidArgument"),
        (default_retention("<Mode>GOVERNANCE</Mode><Years>-1</Years>"), "InvalidArgument"),
        (default_retention("<Mode>GOVERNANCE</Mode><Days>36501</Days>"), "InvalidArgument"),
        (configuration("").replace("Enabled<", "Disabled<"), "MalformedXML"),
        ("<ObjectLockConfiguration/>".to_owned(), "MalformedXML"),
    ] {
        assert_eq!(fixture.outcome(&put(document.clone())).await, refused(400, code), "{document}");
    }
    assert_eq!(fixture.send(&put(default_retention("<Mode>COMPLIANCE</Mode><Years>1</Years>"))).await.status, 200);
    let response = fixture.send(&get("bucket")).await;
    assert_eq!((response.element("Mode").as_deref(), response.element("Years").as_deref()), (Some("COMPLIANCE"), Some("1")));
    fixture.put("k", "x").await;
    let head = fixture.send(&object("HEAD", "k")).await;
    assert_eq!(head.header("x-amz-object-lock-mode"), Some("COMPLIANCE"));
    assert!(head.header("x-amz-object-lock-retain-until-date").is_some_and(|until| until.ends_with('Z')));
}

#[tokio::test]
async fn lock_headers_apply_to_new_versions() {
    let fixture = start().await;
    let until = |request: S3Request| {
        request.header("x-amz-object-lock-mode", "GOVERNANCE").header("x-amz-object-lock-retain-until-date", LATER)
    };
    let id = version(&fixture.send(&until(locked("PUT", "k")).body("x")).await);
    let copy = locked("PUT", "copy").header("x-amz-copy-source", "locked/k");
    assert_eq!(fixture.send(&copy).await.status, 200);
    assert_eq!(fixture.send(&locked("HEAD", "copy")).await.header("x-amz-object-lock-mode"), None, "a lock is not copied");
    let held = locked("PUT", "held").header("x-amz-object-lock-legal-hold", "ON").body("x");
    let held = version(&fixture.send(&held).await);
    let head = fixture.send(&locked("HEAD", "held")).await;
    assert_eq!((head.header("x-amz-object-lock-legal-hold"), head.header("x-amz-object-lock-mode")), (Some("ON"), None));
    let got = fixture.send(&of(locked("GET", "k"), "retention")).await;
    assert_eq!((got.element("Mode").as_deref(), got.element("RetainUntilDate").as_deref()), (Some("GOVERNANCE"), Some(LATER)));

    for (name, id) in [("k", &id), ("held", &held)] {
        let delete = locked("DELETE", name).query("versionId", id);
        assert_eq!(fixture.outcome(&delete).await, refused(403, "AccessDenied"), "{name}");
        let document = format!("<Delete><Object><Key>{name}</Key><VersionId>{id}</VersionId></Object></Delete>");
        let checksum = Checksum::Crc32.value(document.as_bytes());
        let several = of(S3Request::new("POST", "/locked"), "delete").header("x-amz-checksum-crc32", checksum).body(document);
        let response = fixture.send(&several).await;
        assert_eq!((response.status, response.element("Code").as_deref()), (200, Some("AccessDenied")), "{}", response.text());
    }
    // Write access cannot bypass governance mode, and no access can bypass a legal hold.
    let own = fixture.bucket("locked").await.id;
    fixture.add_key("WRITER", vec![Grant { scope: GrantScope::Bucket(own), access: Access::Write }]).await;
    let delete = bypassing(locked("DELETE", "k").query("versionId", &id));
    assert_eq!(fixture.client_of("WRITER").send(&delete).await.unwrap().status, 403);
    assert_eq!(fixture.send(&delete).await.status, 204);
    assert_eq!(
        fixture.outcome(&bypassing(locked("DELETE", "held").query("versionId", &held))).await,
        refused(403, "AccessDenied")
    );

    for (headers, code) in [
        (&[("x-amz-object-lock-mode", "GOVERNANCE")][..], "InvalidArgument"),
        (&[("x-amz-object-lock-retain-until-date", LATER)], "InvalidArgument"),
        (&[("x-amz-object-lock-mode", "NONE"), ("x-amz-object-lock-retain-until-date", LATER)], "InvalidArgument"),
        (&[("x-amz-object-lock-mode", "COMPLIANCE"), ("x-amz-object-lock-retain-until-date", "soon")], "InvalidArgument"),
        (
            &[("x-amz-object-lock-mode", "COMPLIANCE"), ("x-amz-object-lock-retain-until-date", "2001-01-01T00:00:00Z")],
            "InvalidArgument",
        ),
        (&[("x-amz-object-lock-legal-hold", "on")], "InvalidArgument"),
    ] {
        let put = headers.iter().fold(locked("PUT", "bad").body("x"), |put, (name, value)| put.header(name, *value));
        assert_eq!(fixture.outcome(&put).await, refused(400, code), "{headers:?}");
    }
    assert_eq!(fixture.outcome(&locked("GET", "bad")).await, refused(404, "NoSuchKey"));
    assert_eq!(fixture.outcome(&until(object("PUT", "k")).body("x")).await, refused(400, "InvalidRequest"));
}

#[tokio::test]
async fn version_locks_are_set_and_reported() {
    let fixture = start().await;
    assert_eq!(fixture.send(&locked("PUT", "k").body("x")).await.status, 200);
    for subresource in ["retention", "legal-hold"] {
        let none = of(locked("GET", "k"), subresource);
        assert_eq!(fixture.outcome(&none).await, refused(404, "NoSuchObjectLockConfiguration"), "{subresource}");
        assert_eq!(fixture.outcome(&of(locked("GET", "none"), subresource)).await, refused(404, "NoSuchKey"), "{subresource}");
    }
    let retain = |document: String| of(locked("PUT", "k"), "retention").body(document);
    for (document, code) in [
        ("<Retention><Mode>GOVERNANCE</Mode></Retention>".to_owned(), "MalformedXML"),
        (retention("ALWAYS", LATER), "MalformedXML"),
        (retention("GOVERNANCE", "later"), "MalformedXML"),
        (retention("GOVERNANCE", "2001-01-01T00:00:00Z"), "InvalidArgument"),
        (String::new(), "MalformedXML"),
    ] {
        assert_eq!(fixture.outcome(&retain(document.clone())).await, refused(400, code), "{document}");
    }
    let earlier = "2098-01-01T00:00:00Z";
    assert_eq!(fixture.send(&retain(retention("GOVERNANCE", LATER))).await.status, 200);
    assert_eq!(fixture.outcome(&retain(retention("GOVERNANCE", earlier))).await, refused(403, "AccessDenied"));
    assert_eq!(fixture.send(&bypassing(retain(retention("GOVERNANCE", earlier)))).await.status, 200);
    assert_eq!(fixture.send(&bypassing(retain("<Retention/>".to_owned()))).await.status, 200);
    assert_eq!(fixture.outcome(&of(locked("GET", "k"), "retention")).await, refused(404, "NoSuchObjectLockConfiguration"));
    let hold =
        |status: &str| of(locked("PUT", "k"), "legal-hold").body(format!("<LegalHold><Status>{status}</Status></LegalHold>"));
    for status in ["ON", "OFF"] {
        assert_eq!(fixture.send(&hold(status)).await.status, 200);
        let got = fixture.send(&of(locked("GET", "k"), "legal-hold")).await;
        assert_eq!(got.element("Status").as_deref(), Some(status));
    }
    assert_eq!(fixture.outcome(&hold("MAYBE")).await, refused(400, "MalformedXML"));
    // Objects in a bucket without Object Lock have no locks.
    fixture.put("k", "x").await;
    for (subresource, document) in
        [("retention", retention("GOVERNANCE", LATER)), ("legal-hold", "<LegalHold><Status>ON</Status></LegalHold>".to_owned())]
    {
        assert_eq!(fixture.outcome(&of(object("GET", "k"), subresource)).await, refused(400, "InvalidRequest"), "{subresource}");
        let put = |key: &str| of(object("PUT", key), subresource).body(document.clone());
        assert_eq!(fixture.outcome(&put("k")).await, refused(400, "InvalidRequest"), "{subresource}");
        assert_eq!(fixture.outcome(&put("none")).await, refused(404, "NoSuchKey"), "{subresource}");
    }
    assert_eq!(fixture.send(&locked("DELETE", "k")).await.status, 204);
    assert_eq!(fixture.outcome(&hold("ON")).await, refused(405, "MethodNotAllowed"), "a delete marker has no locks");
}
