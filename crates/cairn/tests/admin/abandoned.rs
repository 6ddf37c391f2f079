//! `cairn admin zone export` on the directories that a choice of history has set aside (L12).

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use cairn_testkit::s3_client::{S3Request, path};
use serde_json::Value;

use crate::backup::{Scratch, get, put};
use crate::common::{Outcome, create_versioned_bucket};
use crate::encryption::{CUSTOMER_KEY, SECRET, filled, marked};
use crate::recovery::{expect, fingerprint, suggested};
use crate::service::{Service, WAIT, succeed};

/// Rolls the store back to the copy `old` of the scratch directory. The other two zones set their contents aside. Returns what
/// the choice has printed.
fn roll_back(service: Service, scratch: &Scratch) -> (Service, String) {
    service.text("zone wait --timeout 1m");
    let mut printed = String::new();
    let choose = |data: &Path| {
        std::fs::remove_dir_all(data.join("geneva")).unwrap();
        std::fs::rename(scratch.path("old"), data.join("geneva")).unwrap();
        let line = format!("admin --data {} zone choose-history geneva --apply --accept-data-loss", data.display());
        printed = expect(scratch, &line, 0, &["Done."]);
    };
    let service = service.stop_and_restart(choose).unwrap();
    (service, printed)
}

fn copy_first_zone(service: Service, scratch: &Scratch) -> Service {
    service.text("zone wait --timeout 1m");
    service.stop_and_restart(|data| crate::copy(&data.join("geneva"), &scratch.path("old"))).unwrap()
}

fn diverged(service: &Service) -> [PathBuf; 2] {
    ["gland", "lucerne"].map(|zone| service.data.join(zone).join("diverged-1-0"))
}

/// The lines of an export's index.
fn index(directory: &Path) -> Vec<Value> {
    let text = std::fs::read_to_string(directory.join("_index.jsonl")).unwrap();
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// The data of each current version that was exported, by key. Asserts that the directory has no other version than its index.
fn exported(directory: &Path) -> BTreeMap<String, Vec<u8>> {
    let entries: Vec<Value> = index(directory).into_iter().filter(|entry| entry["problem"].is_null()).collect();
    let files = Outcome::of(Command::new("find").arg(directory).args(["!", "-type", "d", "-printf", "x"])).output;
    assert_eq!(files.len(), entries.len() + 1);
    let read = |entry: &Value| std::fs::read(directory.join(entry["file"].as_str().unwrap())).unwrap();
    let current = entries.iter().filter(|entry| entry["current"] == true);
    current.map(|entry| (entry["key"].as_str().unwrap().to_owned(), read(entry))).collect()
}

#[tokio::test]
async fn the_printed_command_exports_exactly_the_abandoned_versions_whatever_their_keys() {
    let service = Service::with_bucket("bucket").await;
    create_versioned_bucket(&service.root, "versions").await;
    put(&service, "shared", vec![0; 100]).await;
    let scratch = Scratch::of(&service);
    let service = copy_first_zone(service, &scratch);
    let outside = scratch.path("outside").display().to_string();
    let long = "n".repeat(300);
    let keys = ["a", "a/b", "b/", "b/c", "b//c", "b/./c", "..", "../../../outside", &outside, "line\nbreak", &long, "été/ü ñ"];
    let mut expected: BTreeMap<String, Vec<u8>> = keys.map(|key| (key.to_owned(), key.repeat(40).into_bytes())).into();
    expected.insert("large".to_owned(), marked(9 << 20, "large"));
    for (key, body) in &expected {
        put(&service, key, body.clone()).await;
    }
    for body in ["one", "two"] {
        let request = S3Request::new("PUT", path("versions", "twice")).header("x-amz-meta-colour", body);
        succeed(&service.root, request.header("x-amz-tagging", "a=b").body(body)).await;
    }
    expected.insert("twice".to_owned(), b"two".to_vec());
    let (service, printed) = roll_back(service, &scratch);
    assert!(get(&service.root, "large").await.is_none());

    let directories = diverged(&service);
    let before = directories.each_ref().map(|directory| fingerprint(directory));
    let command = suggested(&printed, "admin zone export");
    expect(&scratch, &command.replace(" DIR", " out"), 0, &["Exported 15 versions"]);
    assert!(exported(&scratch.path("out")) == expected && !scratch.path("outside").exists());
    for key in ["a", "b/c", "large", "été/ü ñ"] {
        assert!(std::fs::read(scratch.path("out/default/bucket").join(key)).unwrap() == expected[key], "{key}");
    }
    let old = index(&scratch.path("out")).into_iter().find(|entry| entry["current"] == false).unwrap();
    assert_eq!([&old["headers"]["x-amz-meta-colour"], &old["tags"]["a"]], ["one", "b"]);
    assert_eq!(std::fs::read(scratch.path("out").join(old["file"].as_str().unwrap())).unwrap(), b"one");

    let export = format!("admin zone export {}", directories[0].display());
    let listed = expect(&scratch, &export, 0, &["default/bucket \"shared\"", "\"line\\nbreak\"", "Found 16 versions"]);
    assert_eq!(listed.lines().count(), 16);
    std::os::unix::fs::symlink(&directories[0], scratch.path("link")).unwrap();
    let zone = service.data.join("gland").display().to_string();
    for (line, reason) in [
        (format!("{export} --to out"), "is not empty"),
        (format!("{export} --to link/new"), "must not change"),
        (format!("{export} --to {zone}/new"), "must not change"),
        (format!("{export} --to missing/new"), "parent directory must exist"),
        (format!("{export}0"), "No such file"),
        ("admin zone export out".to_owned(), "Name a diverged-N-M directory"),
        (format!("admin zone export {zone} --to new"), "It has diverged-1-0"),
    ] {
        expect(&scratch, &line, 1, &[reason]);
    }
    assert!(!scratch.path("new").exists() && exported(&scratch.path("out")) == expected);
    assert_eq!(directories.each_ref().map(|directory| fingerprint(directory)), before);

    // Cairn also sets a zone aside because its identity or its log cannot be read.
    std::fs::write(directories[0].join("identity"), "corrupt").unwrap();
    expected.insert("shared".to_owned(), vec![0; 100]);
    expect(&scratch, &format!("{export} --to no-identity"), 0, &[]);
    assert!(exported(&scratch.path("no-identity")) == expected);
    std::fs::remove_dir_all(directories[1].join("log-0")).unwrap();
    expect(&scratch, &format!("{export} {} --to no-log", directories[1].display()), 1, &["latest writes may be missing"]);
    assert!(exported(&scratch.path("no-log")) == expected);
}

#[tokio::test]
async fn encrypted_and_erasure_coded_versions_are_exported_or_named() {
    let service = filled().await;
    let scratch = Scratch::of(&service);
    let service = copy_first_zone(service, &scratch);
    service.text("storage-class set GLACIER --layout erasure-coded --accept-shared-disks");
    let cold = S3Request::new("PUT", path("bucket", "cold/1200000")).header("x-amz-storage-class", "GLACIER");
    succeed(&service.root, cold.body(marked(1_200_000, SECRET))).await;
    let service = service.kill_and_restart();
    let converted = async || service.metrics().await.1.value("cairn_conversion_bytes_total", &[]) > 0.0;
    WAIT.until("the blob is converted", async || converted().await).await;
    let (service, _) = roll_back(service, &scratch);
    let [first, second] = diverged(&service).map(|directory| directory.display().to_string());
    std::fs::write(scratch.path("customer"), CUSTOMER_KEY[0]).unwrap();
    // The number of exported versions. Each key ends with its object's length.
    let intact = |directory: &str| {
        let found = exported(&scratch.path(directory));
        for (key, data) in &found {
            assert!(*data == marked(key.split_once('/').unwrap().1.parse().unwrap_or(99_000), SECRET), "{key}");
        }
        found.len()
    };

    // One directory has one share of the master key, and three of the nine shards.
    let export = format!("admin zone export {first}");
    expect(
        &scratch,
        &format!("{export} --to no-key"),
        1,
        &["Add --master-key-file", "Add --sse-c-key-file", "22 versions were not"],
    );
    assert_eq!(intact("no-key"), 0);
    let keys = "--master-key-file keys --sse-c-key-file customer";
    expect(
        &scratch,
        &format!("{export} {keys} --to one"),
        1,
        &["\"cold/1200000\"", "not in these directories", "1 version was not"],
    );
    assert_eq!(intact("one"), 21);
    expect(&scratch, &format!("{export} {second} --sse-c-key-file customer --to two"), 0, &["Exported 22 versions"]);
    assert_eq!(intact("two"), 22);
    expect(&scratch, &format!("{export} --sse-c-key-file keys --to three"), 1, &["exactly 32 bytes"]);
}
