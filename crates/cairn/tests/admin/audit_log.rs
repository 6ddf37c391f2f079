//! The audit log of the real binary.

use cairn_testkit::s3_client::S3Request;
use serde_json::{Value, json};

use crate::common::assert_contains;
use crate::service::{Service, status};

const SECRET: &str = "hunter2-hunter2";

/// Makes changes, two of which fail.
fn make_changes(service: &Service) -> String {
    assert_eq!(service.post("/v1/buckets", r#"{"name":"photos"}"#).0, 200);
    service.text("tenant create acme --uid 1f2e");
    service.text("bucket set photos --tenant default --size 1Ki --objects 5");
    service.text(&format!("key import --bucket photos --read-only --access-key-id OLD --secret-access-key {SECRET}"));
    assert_eq!(service.run("account create team --tenant line\nbreak").code, 1);
    assert_eq!(service.run("zone abandon-volume gland 3 4 --apply").code, 1);
    service.key("--whole-tenant").access_key_id
}

#[test]
fn each_input_is_a_json_field() {
    let service = Service::start_with(&["--log-format", "json"], &[]);
    let generated = make_changes(&service);
    let log = service.wait_for_log(&generated);
    let entries =
        log.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()).filter(|entry| entry["action"].is_string());
    let entries: Vec<Value> = entries.collect();
    let expected = [
        json!({ "operation": "createBucket", "action": "create a bucket", "bucket": "photos" }),
        json!({ "operation": "createTenant", "tenant": "acme", "identity": "1f2e", "message": "administration: done" }),
        json!({ "operation": "setQuota", "tenant": "default", "bucket": "photos", "max_bytes": 1024, "max_objects": 5 }),
        json!({ "action": "import a key", "access_key_id": "OLD", "grants": "bucket:photos:read" }),
        json!({ "account": "team", "tenant": "line\nbreak", "status": 404, "message": "administration: not done" }),
        json!({ "operation": "giveUpVolumes", "zone": "gland", "volumes": "3,4", "status": 400, "level": "WARN" }),
        json!({ "action": "create a key", "access_key_id": generated, "grants": "tenant:administer" }),
    ];
    assert_eq!(entries.len(), expected.len(), "{log}");
    for (entry, expected) in entries.iter().zip(&expected) {
        assert_eq!(entry["uid"], rustix::process::geteuid().as_raw());
        for (name, value) in expected.as_object().unwrap() {
            assert_eq!(&entry[name], value, "{name} in {entry}");
        }
    }
    assert!(!log.contains(SECRET), "{log}");
}

#[test]
fn the_text_log_has_no_debug_output_and_no_forged_line() {
    let service = Service::start();
    let generated = make_changes(&service);
    let log = service.wait_for_log(&generated);
    assert_contains(&log, &[r#"action="set a bucket's quota" tenant="default" bucket="photos" max_objects=5 max_bytes=1024"#]);
    for unwanted in ["Some(", "None", " { ", "\nbreak", SECRET] {
        assert!(!log.contains(unwanted), "{unwanted:?} in {log}");
    }
}

#[tokio::test]
async fn changes_to_buckets_through_s3_are_recorded_at_any_log_level() {
    let service = Service::start_with(&["--log-format", "json"], &[("CAIRN_LOG", "error")]);
    let client = service.key("--whole-tenant");
    let bucket = |method| S3Request::new(method, "/photos");
    let object = |method| S3Request::new(method, "/photos/a");
    for (request, expected) in [
        (bucket("PUT"), 200),
        (bucket("DELETE").query("policy", ""), 204),
        (object("PUT"), 200),
        (bucket("DELETE"), 409),
        (bucket("GET"), 200),
        (object("DELETE"), 204),
        (bucket("DELETE"), 204),
    ] {
        assert_eq!(status(&client, &request).await, expected, "{request:?}");
    }
    let log = service.wait_for_log(r#""DeleteBucket""#);
    let entries: Vec<Value> = log.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let operations: Vec<_> = entries.iter().filter_map(|entry| entry["operation"].as_str()).collect();
    assert_eq!(operations, ["createKey", "CreateBucket", "DeleteBucketPolicy", "DeleteBucket"], "{log}");
    let deletion = ["message", "caller_key", "caller_account", "from", "bucket"].map(|name| &entries.last().unwrap()[name]);
    assert_eq!(deletion, ["administration: done", &client.access_key_id, "root", "127.0.0.1", "photos"]);
}
