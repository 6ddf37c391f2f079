//! `cairn admin data-audit` with the real binary, on intact and corrupt data.

use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::time::Duration;

use cairn_testkit::polling::Wait;
use cairn_testkit::s3_client::{S3Request, path};
use serde_json::{Value, json};

use crate::common::{ZONES, assert_contains, create_bucket, create_versioned_bucket, expect, part_list};
use crate::operations::Fixture;
use crate::service::{Service, status};

/// The number of objects. Each has one chunk.
const OBJECTS: u64 = 3;

/// A unique, incompressible body.
fn body(object: u64) -> Vec<u8> {
    (0..20_000_u64).flat_map(|at| (object << 32 | at).wrapping_mul(0x9e37_79b9_7f4a_7c15).to_be_bytes()).collect()
}

/// Flips a bit of an object's bytes in this zone's segments.
fn corrupt(zone: &Path, object: u64) {
    let bytes = body(object);
    let needle = &bytes[1000..1100];
    for entry in std::fs::read_dir(zone.join("segments")).unwrap() {
        let segment = std::fs::File::options().read(true).write(true).open(entry.unwrap().path()).unwrap();
        let mut content = vec![0; usize::try_from(segment.metadata().unwrap().len()).unwrap()];
        segment.read_exact_at(&mut content, 0).unwrap();
        if let Some(at) = content.windows(needle.len()).position(|window| window == needle) {
            segment.write_all_at(&[needle[0] ^ 1], at as u64).unwrap();
            return;
        }
    }
    panic!("object {object} is in no segment of {}", zone.display());
}

async fn filled() -> Service {
    let service = Service::start();
    // These objects are small enough to be stored in the catalog.
    Fixture::create(&service.root, "photos").await;
    create_bucket(&service.root, "films").await;
    for object in 0..OBJECTS {
        expect(&service.root, S3Request::new("PUT", path("films", &object.to_string())).body(body(object)), 200).await;
    }
    let copy = S3Request::new("PUT", path("films", "copy")).header("x-amz-copy-source", "/films/0");
    assert_eq!(status(&service.root, &copy).await, 200);
    // A PUT does not wait for the third zone.
    service.text("zone wait");
    service
}

/// Runs an audit, asserts its exit code, and returns its JSON report.
fn audit(service: &Service, code: i32) -> Value {
    let outcome = service.run("data-audit start --json --settle 1s");
    assert_eq!(outcome.code, code, "{outcome:?}");
    serde_json::from_str(&outcome.output).unwrap()
}

#[tokio::test]
async fn an_intact_store_passes() {
    let service = filled().await;
    service.assert_fails("data-audit status", 1, &["no audit has run yet"]);
    let found = audit(&service, 0);
    assert_eq!(
        (&found["whole"], &found["state"], &found["chunks"]),
        (&json!(true), &json!("done"), &json!(OBJECTS)),
        "{found:#}"
    );
    // `photos` adds one current and two noncurrent versions.
    let bytes = OBJECTS * 160_000 + 160_000 + 3 + 7;
    assert_eq!(found["objects"], json!({ "buckets": 2, "versions": OBJECTS + 1 + 3, "bytes": bytes, "broken": 0 }));
    for zone in found["zones"].as_array().unwrap() {
        assert_eq!(
            (&zone["good"], &zone["listed"], &zone["goodBytes"]),
            (&json!(OBJECTS), &json!(OBJECTS), &zone["listedBytes"])
        );
        assert_eq!([&zone["absent"], &zone["damaged"], &zone["unread"], &zone["waiting"], &zone["leftOver"]], [&json!(0); 5]);
    }
    let shown = service.text("data-audit status");
    assert!(shown.starts_with("Healthy: all objects are complete, and every chunk is intact"), "{shown}");
    assert!(shown.contains("geneva   3, "), "{shown}");
    assert_eq!(found["findings"], json!([]));
}

#[tokio::test]
async fn corruption_is_repaired_and_one_audit_runs_at_a_time() {
    let service = filled().await;
    corrupt(&service.data.join("gland"), 1);
    // This audit would run for half a minute if it were not stopped.
    let started = service.json("data-audit start --no-wait --bandwidth 1MiB --settle 30s");
    assert_ne!(started["state"], "done", "{started:#}");
    let again = service.run("data-audit start --no-wait");
    assert!(again.code == 0 && again.error.contains("An audit is already running"), "{again:?}");
    assert_eq!(service.json("data-audit stop")["state"], "stopped");
    service.wait_for_log("start an audit");

    // If the first audit found the corruption, repair has already replaced the copy.
    let outcome = service.run("data-audit start --settle 20s");
    assert_eq!(outcome.code, 0, "{outcome:?}");
    corrupt(&service.data.join("gland"), 2);
    let outcome = service.run("data-audit start --settle 20s");
    assert_eq!(outcome.code, 0, "{outcome:?}");
    let found = service.json("data-audit status");
    assert_eq!((&found["zones"][1]["replaced"], &found["zones"][1]["good"]), (&json!(1), &json!(OBJECTS)), "{found:#}");
    assert!(outcome.output.contains("0 (1 replaced)"), "{}", outcome.output);
    assert_eq!(audit(&service, 0)["zones"][1]["replaced"], 0, "the replacement is durable");
}

#[tokio::test]
async fn a_lost_chunk_is_reported_and_fails_the_command() {
    let service = filled().await;
    // With all three copies corrupt, repair has no source.
    // The scrub could have one zone repaired from the next before that is corrupted too.
    service.text("job pause scrub");
    for zone in ZONES {
        corrupt(&service.data.join(zone), 1);
    }
    let found = audit(&service, 1);
    assert_eq!(
        (&found["whole"], &found["state"], &found["chunksWithoutCopy"]),
        (&json!(false), &json!("done"), &json!(1)),
        "{found:#}"
    );
    for zone in found["zones"].as_array().unwrap() {
        assert_eq!((&zone["good"], &zone["damaged"]), (&json!(OBJECTS - 1), &json!(1)), "{found:#}");
    }
    let outcome = service.run("data-audit start --settle 1s");
    assert!(outcome.output.starts_with("PROBLEMS FOUND."), "{outcome:?}");
    assert_contains(&outcome.output, &["ATTENTION: 1 chunk has no intact copy"]);
    assert!(outcome.output.contains("NO GOOD COPY") && outcome.error.contains("The audit found problems"), "{outcome:?}");
}

/// B2.
#[tokio::test]
async fn a_chunk_that_only_retired_contents_hold_is_under_replicated() {
    let service = filled().await;
    service.text("zone wait");
    let shell = |data: &Path, script: &str| {
        assert!(std::process::Command::new("sh").args(["-ec", script]).current_dir(data).status().unwrap().success());
    };
    let copy_catalog = |data: &Path| shell(data, "mkdir old; cp -a geneva/log-0 geneva/checkpoint-0 old");
    let service = service.stop_and_restart(copy_catalog).unwrap_or_else(|(log, _)| panic!("{log}"));
    service.text("zone wait");
    service.text("job pause repair");
    let lose_catalog_and_two_copies = |data: &Path| {
        shell(data, "rm -r geneva/log-0 geneva/checkpoint-0; mv old/* geneva");
        corrupt(&data.join("gland"), 1);
        corrupt(&data.join("lucerne"), 1);
    };
    let service = service.stop_and_restart(lose_catalog_and_two_copies).unwrap_or_else(|(log, _)| panic!("{log}"));
    Wait::up_to(Duration::from_secs(180))
        .with_backoff()
        .until("geneva takes reads", async || {
            let zone = &service.json("zone status")["zones"][0];
            zone["incarnation"] == 2 && zone["takesReads"] == true
        })
        .await;
    let found = audit(&service, 1);
    let counts =
        [&found["chunksWithoutCopy"], &found["damagedObjectCount"], &found["zones"][0]["absent"], &found["zones"][1]["damaged"]];
    assert_eq!(counts, [0, 0, OBJECTS, 1], "{found:#}");
    assert_contains(&found["findings"].to_string(), &["geneva: chunk ", "only in this zone's retired contents"]);
}

/// Polls the audit until its report satisfies `condition`.
async fn wait_for_report(service: &Service, condition: impl Fn(&Value) -> bool) -> Value {
    let wait = Wait::up_to(Duration::from_secs(300)).with_backoff();
    wait.until("the audit's report", async || {
        let report: Value = serde_json::from_str(&service.run("data-audit status --json").output).unwrap();
        if condition(&report) { Ok(report) } else { Err(format!("{report:#}")) }
    })
    .await
}

#[tokio::test]
async fn an_audit_resumes_after_a_crash_and_keeps_its_findings() {
    let service = filled().await;
    service.text("zone wait");
    service.text("job pause scrub");
    for zone in ZONES {
        corrupt(&service.data.join(zone), 0);
    }
    // At this rate each object is a part of its own, and takes three seconds.
    let started = service.json("data-audit start --no-wait --bandwidth 160KB --settle 0s");
    wait_for_report(&service, |report| report["chunks"] != 0).await;
    service.text("job pause audit");
    let before = wait_for_report(&service, |report| report["paused"] == true || report["state"] == "done").await;
    assert_eq!((&before["state"], &before["chunksWithoutCopy"]), (&json!("copies"), &json!(1)), "{before:#}");

    let service = service.kill_and_restart();
    service.text("job resume audit");
    let found = wait_for_report(&service, |report| report["state"] == "done").await;
    assert_eq!((&found["started"], &found["chunks"]), (&started["started"], &json!(OBJECTS)), "{found:#}");
    assert_eq!(found["objects"]["versions"], OBJECTS + 1 + 3, "{found:#}");
    assert_eq!(damaged_objects(&found), ["default films 0 null", "default films copy null"], "{found:#}");
    for zone in found["zones"].as_array().unwrap() {
        assert_eq!([&zone["good"], &zone["damaged"], &zone["listed"]], [OBJECTS - 1, 1, OBJECTS], "{found:#}");
    }
    let jobs = service.json("job list");
    let job = jobs["items"].as_array().unwrap().iter().find(|job| job["name"] == "audit").unwrap();
    assert_eq!(job["counts"]["chunks_audited"], OBJECTS - before["chunks"].as_u64().unwrap(), "nothing is read twice: {job:#}");

    let service = service.kill_and_restart();
    assert_eq!(wait_for_report(&service, |_| true).await, found);
}

/// Returns the tenant, bucket, key and version of each object that a report names.
fn damaged_objects(report: &Value) -> Vec<String> {
    let fields = |object: &Value| ["tenant", "bucket", "key", "versionId"].map(|name| object[name].as_str().unwrap()).join(" ");
    report["damagedObjects"].as_array().unwrap().iter().map(fields).collect()
}

#[tokio::test]
async fn every_version_that_needs_a_lost_chunk_is_named() {
    let service = filled().await;
    service.text("tenant create acme");
    let client = service.key("--tenant acme --whole-tenant");
    let send = async |request| expect(&client, request, 200).await;
    create_versioned_bucket(&client, "videos").await;
    let key = path("videos", "two\nlines");
    let upload = send(S3Request::new("POST", &key).query("uploads", "")).await.element("UploadId").unwrap();
    let part = send(S3Request::new("PUT", &key).query("uploadId", &upload).query("partNumber", "1").body(body(7))).await;
    let parts = part_list([(1, part.header("etag").unwrap())]);
    let completed = send(S3Request::new("POST", &key).query("uploadId", &upload).body(parts)).await;
    let version = completed.header("x-amz-version-id").unwrap();
    send(S3Request::new("PUT", &key).body(body(8))).await;
    service.text("zone wait");
    // The scrub could have one zone repaired from the next before that is corrupted too.
    service.text("job pause scrub");
    for zone in ZONES {
        corrupt(&service.data.join(zone), 0);
        corrupt(&service.data.join(zone), 7);
    }

    let found = audit(&service, 1);
    let noncurrent = format!("acme videos two\nlines {version}");
    assert_eq!(damaged_objects(&found), [&noncurrent, "default films 0 null", "default films copy null"], "{found:#}");
    assert_eq!((&found["damagedObjectCount"], &found["damagedObjectsTruncated"]), (&json!(3), &json!(false)));
    assert_eq!(found["objects"]["versions"], OBJECTS + 1 + 3 + 2, "the second scan counts nothing");
    let text = service.run("data-audit status").output;
    assert!(text.contains("3 object versions cannot be read in full"), "{text}");
    assert!(text.contains(&format!("acme     videos  two\\nlines  {version}  a chunk has no intact copy\n")), "{text}");
}

/// Flips bits of the first chunk in a zone, after its first frame. A second call restores them.
pub fn flip_bits(zone: &Path) {
    for entry in std::fs::read_dir(zone.join("segments")).unwrap() {
        let segment = std::fs::File::options().read(true).write(true).open(entry.unwrap().path()).unwrap();
        for at in (100_000..150_000).step_by(4096) {
            let mut byte = [0];
            if segment.read_exact_at(&mut byte, at).is_ok() {
                segment.write_all_at(&[byte[0] ^ 1], at).unwrap();
            }
        }
    }
}

/// B1: the status is sent only after the first data is verified.
#[tokio::test]
async fn data_without_a_valid_copy_gets_an_error_status() {
    for is_encrypted in [false, true] {
        let service = Service::start_with(&["--encrypt-new-store", &is_encrypted.to_string()], &[]);
        create_bucket(&service.root, "films").await;
        assert_eq!(status(&service.root, &S3Request::new("PUT", path("films", "lost")).body(body(1))).await, 200);
        service.text("zone wait");
        // The scrub could have one zone repaired from the next before that is corrupted too.
        service.text("job pause scrub");
        for zone in ZONES {
            flip_bits(&service.data.join(zone));
        }
        let get = S3Request::new("GET", path("films", "lost"));
        for request in [
            get.clone(),
            get.clone().header("range", "bytes=100000-110000"),
            get.clone().query("partNumber", "1"),
            S3Request::new("PUT", path("films", "copy")).header("x-amz-copy-source", "/films/lost"),
        ] {
            assert_eq!(expect(&service.root, request, 500).await.code(), "InternalError");
        }
        assert_eq!(status(&service.root, &get.header("range", "bytes=0-999")).await, 206, "the first frame is intact");
    }
}
