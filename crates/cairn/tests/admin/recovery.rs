//! The recoveries of docs/operations/recover-one-machine.md that need the master key, with only the exported file (K1).

use std::path::Path;
use std::process::Command;

use cairn_testkit::s3_client::{S3Request, path};
use serde_json::Value;

use crate::backup::{Scratch, get, put};
use crate::common::{Outcome, ZONES, assert_contains};
use crate::encryption::{assert_intact, filled};
use crate::service::{Service, cairn, succeed};

/// Runs a command line in the scratch directory.
pub fn run(scratch: &Scratch, line: &str) -> Outcome {
    Outcome::of(cairn(&scratch.path("")).current_dir(scratch.path("")).args(line.split(' ')))
}

/// Runs a command line, and asserts its exit code and these parts of what it prints.
#[track_caller]
pub fn expect(scratch: &Scratch, line: &str, code: i32, parts: &[&str]) -> String {
    let outcome = run(scratch, line);
    assert_eq!(outcome.code, code, "{line}: {outcome:?}");
    assert_contains(&format!("{}{}", outcome.output, outcome.error), parts);
    outcome.output
}

/// The arguments of the command in this output that begins with these words.
pub fn suggested(output: &str, start: &str) -> String {
    let (_, rest) = output.split_once(&format!("cairn {start}")).unwrap();
    format!("{start}{}", rest.lines().next().unwrap())
}

/// Every entry below a directory, with the attributes that any change of it alters.
pub fn fingerprint(directory: &Path) -> Vec<String> {
    let outcome = Outcome::of(Command::new("find").arg(directory).args(["-printf", "%p %i %s %T@ %C@\n"]));
    assert_eq!(outcome.code, 0, "{outcome:?}");
    let mut entries: Vec<String> = outcome.output.lines().map(str::to_owned).collect();
    entries.sort();
    entries
}

fn empty_zones(data: &Path, zones: &[&str]) {
    for zone in zones {
        std::fs::remove_dir_all(data.join(zone)).unwrap();
        std::fs::create_dir(data.join(zone)).unwrap();
    }
}

#[tokio::test]
async fn one_zone_and_the_exported_key_recover_every_object() {
    let service = filled().await;
    let scratch = Scratch::of(&service);
    std::fs::rename(scratch.path("keys"), scratch.path("old-keys")).unwrap();
    service.text("master-key rotate");
    service.text(&format!("master-key export {}", scratch.path("keys").display()));
    // The file needs only the key that is in use.
    let exported = std::fs::read_to_string(scratch.path("keys")).unwrap();
    let old = std::fs::read_to_string(scratch.path("old-keys")).unwrap();
    std::fs::write(scratch.path("keys"), exported.replace(old.lines().last().unwrap(), "")).unwrap();
    service.text("zone wait --timeout 1m");

    let recover = |data: &Path| {
        empty_zones(data, &["geneva"]);
        std::fs::remove_dir_all(data.join("lucerne")).unwrap();
        let choose = format!("admin --data {} zone choose-history gland", data.display());
        let before = fingerprint(data);
        for (option, message) in
            [("", "Repeat the command with --master-key-file"), (" --master-key-file old-keys", "after its last rotation")]
        {
            expect(&scratch, &format!("{choose}{option} --apply"), 1, &["cannot be reconstructed", message]);
        }
        expect(&scratch, &format!("{choose} --master-key-file kyes --apply"), 1, &["the master key kyes"]);
        expect(&scratch, &format!("{choose} --master-key-file keys"), 0, &["restores the shares", "Nothing was changed"]);
        assert_eq!(fingerprint(data), before);
        expect(&scratch, &format!("{choose} --master-key-file keys --apply"), 0, &["Done."]);
    };
    let service = service.stop_and_restart(recover).unwrap();
    assert_intact(&service).await;
    service.text("zone wait --timeout 1m");

    // The two new zones have the key and the data without the survivor.
    assert_intact(&service.stop_and_restart(|data| empty_zones(data, &["gland"])).unwrap()).await;
}

#[tokio::test]
async fn one_start_with_the_exported_key_replaces_lost_shares() {
    let service = filled().await;
    let scratch = Scratch::of(&service);
    let lose = |data: &Path| ZONES.iter().for_each(|zone| std::fs::remove_file(data.join(zone).join("key-share-1")).unwrap());
    let Err((log, stopped)) = service.stop_and_restart(lose) else { panic!("it started without shares") };
    assert_contains(&log, &["Start once with --master-key-file"]);
    let service = stopped.restart_with(&["--master-key-file", scratch.path("keys").to_str().unwrap()]);
    service.text("zone wait --timeout 1m");
    assert_intact(&service.kill_and_restart()).await;
}

#[tokio::test]
async fn the_status_asks_for_a_new_export_after_each_rotation() {
    let service = Service::start();
    let scratch = Scratch::of(&service);
    let asks = || run(&scratch, &format!("status --data {}", service.data.display())).output.contains("master-key export FILE");
    assert!(!asks());
    for _ in 0..2 {
        assert_contains(&service.text("master-key rotate"), &["master-key export FILE"]);
        let keys = service.json("master-key status");
        service.text(&format!("master-key delete {} --apply", keys["masterKeys"][1]["id"].as_str().unwrap()));
        assert!(asks());
        service.text("master-key confirm-backup");
        assert!(!asks());
    }
}

#[tokio::test]
async fn a_lost_catalog_is_restored_with_its_objects_storage_classes_and_root_key() {
    let options = ["--erasure-coded-class", "GLACIER,STANDARD_IA", "--accept-shared-disks", "true"];
    let service = filled().await.stop_and_restart_with(&options);
    service.text("storage-class set STANDARD_IA --layout replicated");
    let classes = |service: &Service| -> Vec<Value> {
        let items = service.json("storage-class list")["items"].take();
        let coded = items.as_array().unwrap().iter().filter(|class| class["layout"] != items[0]["layout"]);
        coded.flat_map(|class| [class["name"].clone(), class["acceptsSharedDisks"].clone()]).collect()
    };
    assert_eq!(classes(&service), [Value::from("GLACIER"), true.into()]);
    let scratch = Scratch::of(&service);
    let root = service.root.access_key_id.clone();
    let data = service.data.display().to_string();
    std::fs::create_dir(service.data.join("credentials")).unwrap();
    expect(&scratch, &format!("backup --data {data} create backup"), 0, &["Not included", "root-credentials", "credentials/"]);
    put(&service, "later", vec![1; 100]).await;

    let mut printed = String::new();
    let restore = |directory: &Path| {
        empty_zones(directory, &ZONES);
        printed =
            expect(&scratch, &format!("backup --data {data} restore backup --master-key-file keys"), 0, &["erasure coding"]);
    };
    let service = service.stop_and_restart(restore).unwrap();
    expect(&scratch, &suggested(&printed, "admin catalog reviewed"), 0, &["needs no review"]);
    assert_intact(&service).await;
    assert!(get(&service.root, "later").await.is_none() && service.data.join("credentials").exists());
    assert_eq!((classes(&service), &service.root.access_key_id), (vec![Value::from("GLACIER"), true.into()], &root));
    assert!(!printed.contains("has no root-credentials"), "{printed}");
}

#[tokio::test]
async fn a_trial_restore_audits_every_object_and_leaves_nothing() {
    let service = filled().await;
    succeed(&service.root, S3Request::new("PUT", path("bucket", "large")).body(vec![1; 9 << 20])).await;
    service.text("job pause audit");
    let scratch = Scratch::of(&service);
    scratch.json(&service.data, "create backup");
    std::fs::create_dir(scratch.path("scratch")).unwrap();
    let verify = "verify backup --master-key-file keys --restore-in";
    let before = fingerprint(&scratch.path("backup"));
    let restored = scratch.json(&service.data, &format!("{verify} scratch"))["restored"].take();
    // Seven objects use each of SSE-S3, SSE-KMS and SSE-C.
    assert_eq!([&restored["versions"], &restored["verified"], &restored["unchecked"]], [22, 15, 7], "{restored}");

    let zone = service.data.join("gland/segments");
    for (directory, reason) in
        [("scartch", "not a directory"), ("backup/blobs", "must not change"), (zone.to_str().unwrap(), "must not change")]
    {
        scratch.assert_fails(&service.data, &format!("{verify} {directory}"), &[reason]);
    }
    expect(&scratch, "backup verify backup --restore-in scratch", 2, &["--master-key-file"]);
    assert_eq!(fingerprint(&scratch.path("backup")), before);

    let blob = scratch.files().into_keys().find(|file| file.starts_with(scratch.path("backup/blobs"))).unwrap();
    std::fs::remove_file(blob).unwrap();
    scratch.assert_fails(&service.data, &format!("{verify} scratch"), &["DAMAGED"]);
    assert_eq!(scratch.path("scratch").read_dir().unwrap().count(), 0);
}
