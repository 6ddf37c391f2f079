//! The lifecycle configuration and the headers that announce its effect.

use std::fmt::Write as _;

use cairn_s3::text::date;
use cairn_testkit::s3_client::{S3Request, TestResponse};

use crate::common::{Fixture, bucket, object, refused};

const MINIMUM_SIZE: &str = "x-amz-transition-default-minimum-object-size";
const ONE_DAY: &str = "<Expiration><Days>1</Days></Expiration>";
const TAG: &str = "<Tag><Key>a</Key><Value>1</Value></Tag>";
const ABORT: &str =
    "<AbortIncompleteMultipartUpload><DaysAfterInitiation>2</DaysAfterInitiation></AbortIncompleteMultipartUpload>";

fn request(method: &str) -> S3Request {
    bucket(method).query("lifecycle", "")
}

fn put(rules: &str) -> S3Request {
    request("PUT").body(format!("<LifecycleConfiguration>{rules}</LifecycleConfiguration>"))
}

fn rule(id: &str, filter: &str, actions: &str) -> String {
    format!("<Rule><ID>{id}</ID>{filter}<Status>Enabled</Status>{actions}</Rule>")
}

fn transition(schedule: &str, class: &str) -> String {
    format!("<Transition>{schedule}<StorageClass>{class}</StorageClass></Transition>")
}

/// Terraform compares the response with its request, so no element may be added, dropped, reordered or normalized.
#[tokio::test]
async fn configuration_reads_back_as_it_was_written() {
    let fixture = Fixture::start().await;
    let everything = format!(
        "<Expiration><Days>365</Days></Expiration>{}{}<NoncurrentVersionExpiration><NoncurrentDays>7</NoncurrentDays>\
         <NewerNoncurrentVersions>3</NewerNoncurrentVersions></NoncurrentVersionExpiration><NoncurrentVersionTransition>\
         <NoncurrentDays>0</NoncurrentDays><StorageClass>ONEZONE_IA</StorageClass></NoncurrentVersionTransition>{ABORT}",
        transition("<Days>90</Days>", "GLACIER_IR"),
        transition("<Days>30</Days>", "STANDARD_IA"),
    );
    let and = format!(
        "<Filter><And><Prefix> a&amp;b\n</Prefix><Tag><Key>z</Key><Value></Value></Tag>{TAG}\
         <ObjectSizeGreaterThan>0</ObjectSizeGreaterThan><ObjectSizeLessThan>9</ObjectSizeLessThan></And></Filter>"
    );
    let rules = [
        rule("older form", "<Prefix></Prefix>", "<Expiration><Date>2030-01-01T00:00:00.000Z</Date></Expiration>"),
        rule("empty", "<Filter></Filter>", &everything),
        rule(
            "empty prefix",
            "<Filter><Prefix></Prefix></Filter>",
            "<Expiration><ExpiredObjectDeleteMarker>false</ExpiredObjectDeleteMarker></Expiration>",
        ),
        rule("tag", &format!("<Filter>{TAG}</Filter>"), ONE_DAY).replace("Enabled", "Disabled"),
        rule("and", &and, ONE_DAY),
    ]
    .concat();
    for (sent, expected) in [("", "all_storage_classes_128K"), ("varies_by_storage_class", "varies_by_storage_class")] {
        let stored = fixture.send(&put(&rules).header(MINIMUM_SIZE, sent)).await;
        assert_eq!((stored.status, stored.header(MINIMUM_SIZE)), (200, Some(expected)), "{}", stored.text());
        let read = fixture.send(&request("GET")).await;
        assert_eq!(read.header(MINIMUM_SIZE), Some(expected));
        assert!(read.text().ends_with(&format!("\">{rules}</LifecycleConfiguration>")), "{}", read.text());
    }
    assert_eq!(fixture.outcome(&put(&rules).header(MINIMUM_SIZE, "none")).await, refused(400, "InvalidRequest"));
    for _ in 0..2 {
        assert_eq!(fixture.send(&request("DELETE")).await.status, 204);
        assert_eq!(fixture.outcome(&request("GET")).await, refused(404, "NoSuchLifecycleConfiguration"));
    }
}

#[tokio::test]
async fn rules_get_unique_ids_and_are_limited_to_a_thousand() {
    let fixture = Fixture::start().await;
    let rules = |count| (1..count).fold(rule("rule-1", "<Filter/>", ONE_DAY), |all, _| all + &rule("", "<Filter/>", ONE_DAY));
    assert_eq!(fixture.send(&put(&rules(1000))).await.status, 200);
    let read = fixture.send(&request("GET")).await.text();
    assert_eq!((read.matches("<ID>rule-1</ID>").count(), read.matches("<ID>rule-1000</ID>").count()), (1, 1));
    assert_eq!(fixture.outcome(&put(&rules(1001))).await, refused(400, "MalformedXML"));
    assert_eq!(fixture.outcome(&put("")).await, refused(400, "MalformedXML"));
}

/// Each of these would select more objects than the client meant if the parser were lenient.
#[tokio::test]
async fn unclear_filter_is_rejected() {
    let fixture = Fixture::start().await;
    for filter in [
        "",
        "<Filter>logs/</Filter>",
        "<Filter><Prefx>logs/</Prefx></Filter>",
        "<Filter><Prefix><Value>logs/</Value></Prefix></Filter>",
        "<Filter><And>logs/</And></Filter>",
        "<Filter><And><Prefix/><Prefix>logs/</Prefix></And></Filter>",
        "<Filter><And><Tags><Key>a</Key></Tags></And></Filter>",
        "<Filter/><Filter><Prefix>logs/</Prefix></Filter>",
        "<Prefix>logs/</Prefix><Filter/>",
        &format!("<Prefix/>{TAG}"),
        &format!("<Filter><Prefix/>{TAG}</Filter>"),
    ] {
        assert_eq!(fixture.outcome(&put(&rule("", filter, ONE_DAY))).await, refused(400, "MalformedXML"), "{filter}");
    }
    assert_eq!(fixture.send(&request("GET")).await.status, 404);
}

#[tokio::test]
async fn invalid_rule_gets_the_error_of_aws() {
    let fixture = Fixture::start().await;
    let all = |actions: &str| rule("", "<Filter/>", actions);
    let expiration = |inside: &str| all(&format!("<Expiration>{inside}</Expiration>"));
    let noncurrent = |inside: &str| format!("<NoncurrentVersionExpiration>{inside}</NoncurrentVersionExpiration>");
    let newer = |count| {
        noncurrent(&format!("<NoncurrentDays>1</NoncurrentDays><NewerNoncurrentVersions>{count}</NewerNoncurrentVersions>"))
    };
    let and = |inside: &str, actions| rule("", &format!("<Filter><And>{inside}</And></Filter>"), actions);
    let markers = "<ExpiredObjectDeleteMarker>true</ExpiredObjectDeleteMarker>";
    let only_markers = format!("<Expiration>{markers}</Expiration>");
    let infrequent = transition("<Days>1</Days>", "STANDARD_IA");
    let eleven_tags = (0..11).fold(String::new(), |mut all, key| {
        write!(all, "<Tag><Key>{key}</Key><Value/></Tag>").unwrap();
        all
    });
    for (rules, code) in [
        (all(ONE_DAY).replace("Enabled", "enabled"), "MalformedXML"),
        (expiration(""), "MalformedXML"),
        (expiration("<Days>1.5</Days>"), "MalformedXML"),
        (expiration("<Days>2147483648</Days>"), "MalformedXML"),
        (expiration("<Date>20300101</Date>"), "MalformedXML"),
        (expiration("<Days>1</Days><Date>2030-01-01</Date>"), "MalformedXML"),
        (expiration(&format!("<Days>1</Days>{markers}")), "MalformedXML"),
        (expiration("<Days>1</Days><ExpiredObjectAllVersions>true</ExpiredObjectAllVersions>"), "MalformedXML"),
        (all(&noncurrent("<NewerNoncurrentVersions>1</NewerNoncurrentVersions>")), "MalformedXML"),
        (all(&transition("<Days>1</Days>", "STANDARD")), "MalformedXML"),
        (rule(&"x".repeat(256), "<Filter/>", ONE_DAY), "InvalidArgument"),
        (rule("same", "<Filter/>", ONE_DAY).repeat(2), "InvalidArgument"),
        (expiration("<Days>0</Days>"), "InvalidArgument"),
        (expiration("<Days>-1</Days>"), "InvalidArgument"),
        (expiration("<Date>2030-01-01T00:00:00+01:00</Date>"), "InvalidArgument"),
        (all(&newer(101)), "InvalidArgument"),
        (all(&format!("{ONE_DAY}{infrequent}")), "InvalidArgument"),
        (all(""), "InvalidRequest"),
        (rule("", "<Prefix/>", &newer(1)), "InvalidRequest"),
        (rule("", &format!("<Prefix>{}</Prefix>", "x".repeat(1025)), ONE_DAY), "InvalidRequest"),
        (all(&infrequent.repeat(2)), "InvalidRequest"),
        (all(&format!("{ONE_DAY}{}", transition("<Date>2030-01-01</Date>", "GLACIER_IR"))), "InvalidRequest"),
        (and(&TAG.repeat(2), ONE_DAY), "InvalidRequest"),
        (and(&eleven_tags, ONE_DAY), "InvalidRequest"),
        (and(TAG, ABORT), "InvalidRequest"),
        (and(TAG, &only_markers), "InvalidRequest"),
        (and("<ObjectSizeLessThan>5</ObjectSizeLessThan>", ABORT), "InvalidRequest"),
        (
            and("<ObjectSizeGreaterThan>5</ObjectSizeGreaterThan><ObjectSizeLessThan>5</ObjectSizeLessThan>", ONE_DAY),
            "InvalidRequest",
        ),
    ] {
        assert_eq!(fixture.outcome(&put(&rules)).await, refused(400, code), "{rules}");
    }
    for (class, status) in [("STANDARD", 400), ("WARM-TIER", 400)] {
        let response = fixture.send(&put(&all(&transition("<Days>1</Days>", class)))).await;
        assert!(response.status == status && response.text().contains(class), "{}", response.text());
    }
}

/// The midnight UTC that follows `days` days after a listed time.
fn midnight_after(iso8601: &str, days: u64) -> std::ops::RangeInclusive<u64> {
    let seconds = date::parse_iso8601(iso8601).unwrap() / 1000 + days * 86_400;
    // Listings drop the milliseconds.
    seconds.next_multiple_of(86_400)..=(seconds + 1).next_multiple_of(86_400)
}

fn expiration(response: &TestResponse) -> Option<(u64, String)> {
    assert_eq!(response.status, 200, "{}", response.text());
    let value = response.header("x-amz-expiration")?.strip_prefix("expiry-date=\"").unwrap();
    let (expires, id) = value.strip_suffix('"').unwrap().split_once("\", rule-id=\"").unwrap();
    Some((date::parse_http(expires).unwrap(), id.to_owned()))
}

#[tokio::test]
async fn reads_and_writes_announce_the_earliest_expiration() {
    let fixture = Fixture::start().await;
    let rules = rule("all \"logs\"", "<Prefix>logs/</Prefix>", "<Expiration><Days>30</Days></Expiration>")
        + &rule("tagged", &format!("<Filter><And><Prefix>logs/t</Prefix>{TAG}</And></Filter>"), ONE_DAY);
    assert_eq!(fixture.send(&put(&rules)).await.status, 200);
    assert_eq!(expiration(&fixture.put("other", "x").await), None);

    let announced = expiration(&fixture.put("logs/a", "x").await).unwrap();
    let modified = fixture.send(&bucket("GET").query("prefix", "logs/a")).await.element("LastModified").unwrap();
    assert!(midnight_after(&modified, 30).contains(&announced.0));
    assert_eq!(announced.1, "all%20%22logs%22");
    for method in ["GET", "HEAD"] {
        assert_eq!(expiration(&fixture.send(&object(method, "logs/a")).await).as_ref(), Some(&announced));
    }
    assert_eq!(expiration(&fixture.send(&object("HEAD", "logs/a").query("versionId", "null")).await), None);

    let rule_of = async |request: S3Request| expiration(&fixture.send(&request).await).unwrap().1;
    assert_eq!(rule_of(object("PUT", "logs/t").body("x")).await, announced.1);
    assert_eq!(rule_of(object("PUT", "logs/t").header("x-amz-tagging", "a=1").body("x")).await, "tagged");
    assert_eq!(rule_of(object("PUT", "logs/t2").header("x-amz-copy-source", "/bucket/logs/t")).await, "tagged");
    let created = fixture.send(&object("POST", "logs/t3").query("uploads", "").header("x-amz-tagging", "a=1")).await;
    let upload = |method| object(method, "logs/t3").query("uploadId", created.element("UploadId").unwrap());
    let part = fixture.send(&upload("PUT").query("partNumber", "1").body("x")).await;
    let etag = part.header("etag").unwrap();
    let list =
        format!("<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part></CompleteMultipartUpload>");
    assert_eq!(rule_of(upload("POST").body(list)).await, "tagged");
}

#[tokio::test]
async fn uploads_announce_their_abort() {
    let fixture = Fixture::start().await;
    assert_eq!(fixture.send(&put(&rule("stale", "<Prefix>tmp/</Prefix>", ABORT))).await.status, 200);
    let created = fixture.send(&object("POST", "tmp/a").query("uploads", "")).await;
    let listed = fixture.send(&object("GET", "tmp/a").query("uploadId", created.element("UploadId").unwrap())).await;
    let initiated = fixture.send(&bucket("GET").query("uploads", "")).await.element("Initiated").unwrap();
    for response in [created, listed] {
        assert_eq!(response.header("x-amz-abort-rule-id"), Some("stale"));
        assert!(midnight_after(&initiated, 2).contains(&date::parse_http(response.header("x-amz-abort-date").unwrap()).unwrap()));
    }
    assert_eq!(fixture.send(&object("POST", "kept").query("uploads", "")).await.header("x-amz-abort-date"), None);
}
