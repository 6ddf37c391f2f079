//! Copies, moves and restores of an embedded store, with the real binary (P5, S7, S8).

use std::path::Path;

use cairn_testkit::s3_client::{S3Request, path};

use crate::backup::{Scratch, get, put};
use crate::common::assert_contains;
use crate::service::{Service, succeed};

fn awaits_review(service: &Service) -> bool {
    service.json("catalog status")["mayLack"] == true
}

/// Restarts the store, and also starts a copy of it.
fn clone_store(service: Service) -> (Service, Service) {
    let directory = tempfile::tempdir().unwrap();
    let original = service.stop_and_restart(|data| crate::copy(data, &directory.path().join("data"))).unwrap();
    (original, Service::try_start::<&str>(directory, &[], &[]).unwrap())
}

/// Runs the command that the status prints.
fn confirm(service: &Service) {
    let status = service.text("catalog status");
    let (_, arguments) = status.rsplit_once(" reviewed ").unwrap();
    service.text(&format!("catalog reviewed {}", arguments.split_whitespace().next().unwrap()));
    assert!(!awaits_review(service));
}

/// Replaces a directory by a copy of itself, which may get the same inodes.
fn replace_by_copy(directory: &Path) {
    let scratch = tempfile::tempdir().unwrap();
    crate::copy(directory, &scratch.path().join("copy"));
    std::fs::remove_dir_all(directory).unwrap();
    crate::copy(&scratch.path().join("copy"), directory);
}

#[tokio::test]
async fn a_copy_awaits_a_review_and_cannot_overwrite_the_backup_of_its_original() {
    let service = Service::with_bucket("bucket").await;
    put(&service, "object", vec![1; 100_000]).await;
    let scratch = Scratch::of(&service);
    scratch.json(&service.data, "create backup");
    let (original, copy) = clone_store(service);
    assert!(!awaits_review(&original) && awaits_review(&copy));
    assert_contains(&copy.text("catalog status"), &["copied, moved or restored", "lifecycle rules"]);
    assert!(copy.metrics().await.1.value("cairn_catalog_needs_review", &[]) > 0.5);
    copy.text("bucket create new-bucket");
    succeed(&copy.root, S3Request::new("DELETE", path("bucket", "object"))).await;

    let files = scratch.files();
    scratch.assert_fails(&copy.data, "create backup", &["may be the original's backup", "--take-over"]);
    let copy = copy.kill_and_restart();
    assert!(awaits_review(&copy));
    copy.assert_fails("catalog reviewed 2", 1, &["generation 1"]);
    confirm(&copy);
    scratch.assert_fails(&copy.data, "create backup", &["may be the original's backup"]);
    assert!(scratch.files() == files);
    assert!(!awaits_review(&copy.kill_and_restart()));

    scratch.json(&original.data, "create backup");
    let restored = scratch.restore("");
    assert!(awaits_review(&restored));
    assert!(get(&restored.root, "object").await == Some(vec![1; 100_000]));
}

#[tokio::test]
async fn a_moved_store_takes_its_backup_over_and_a_moved_zone_needs_nothing() {
    let service = Service::with_bucket("bucket").await;
    let scratch = Scratch::of(&service);
    scratch.json(&service.data, "create backup");
    let service = service.stop_and_restart(|data| replace_by_copy(&data.join("gland"))).unwrap();
    assert!(!awaits_review(&service));
    scratch.json(&service.data, "create backup");

    let service = service.stop_and_restart(replace_by_copy).unwrap();
    assert!(awaits_review(&service));
    scratch.assert_fails(&service.data, "create backup", &["--take-over"]);
    scratch.assert_fails(&service.data, "create backup --take-over", &["confirm it"]);
    confirm(&service);
    scratch.assert_fails(&service.data, "create bakup --take-over", &["holds no backup to take over"]);
    scratch.json(&service.data, "create backup --take-over");
    scratch.json(&service.data, "create backup");
}

#[tokio::test]
async fn a_restart_after_three_new_disks_needs_no_review() {
    let service = Service::with_bucket("bucket").await;
    for zone in ["geneva", "gland", "lucerne"] {
        service.block_zone(zone).await;
        std::fs::remove_file(service.data.join(zone)).unwrap();
        service.text("zone wait");
    }
    assert!(!awaits_review(&service.kill_and_restart()));
}

#[tokio::test]
async fn two_copies_issue_different_version_ids() {
    let service = Service::start();
    service.text("bucket create bucket --versioning on");
    let (original, copy) = clone_store(service);
    let mut ids = std::collections::BTreeSet::new();
    for service in [&original, &copy] {
        for _ in 0..20 {
            let response = succeed(&service.root, S3Request::new("PUT", path("bucket", "key")).body(vec![1])).await;
            assert!(ids.insert(response.header("x-amz-version-id").unwrap().to_owned()));
        }
    }
}

/// Each directory and its lock file stay, as they do with `rsync --delete`.
#[tokio::test]
async fn a_restore_over_the_files_of_the_zones_awaits_a_review() {
    let scratch = tempfile::tempdir().unwrap();
    let copy = scratch.path().join("copy");
    let service = Service::with_bucket("bucket").await.stop_and_restart(|data| crate::copy(data, &copy)).unwrap();
    assert!(!awaits_review(&service));
    let restore = |data: &Path| {
        for zone in ["geneva", "gland", "lucerne"] {
            let entries = std::fs::read_dir(data.join(zone)).unwrap().map(|entry| entry.unwrap().path());
            entries.filter(|path| path.is_dir()).for_each(|path| std::fs::remove_dir_all(path).unwrap());
            crate::copy(&copy.join(zone).join("."), &data.join(zone));
        }
    };
    let service = service.stop_and_restart(restore).unwrap();
    assert!(awaits_review(&service));
    confirm(&service);
    assert!(!awaits_review(&service.kill_and_restart()));
}
