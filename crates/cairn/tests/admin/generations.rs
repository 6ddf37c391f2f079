//! The generations of a backup, its schedule, and when it counts as complete (S6).

use std::path::Path;

use cairn_testkit::s3_client::{S3Request, path};
use serde_json::Value;

use crate::backup::{Scratch, get, put};
use crate::common::{Outcome, assert_contains};
use crate::service::{Service, cairn, succeed};

const DAY_MS: u64 = 86_400_000;

fn listed(scratch: &Scratch) -> Vec<u64> {
    let items = scratch.json(Path::new("."), "list backup")["items"].take();
    items.as_array().unwrap().iter().map(|item| item["generation"].as_u64().unwrap()).collect()
}

/// Moves a generation into the past, by the clocks that these fields of its manifest record.
fn age(scratch: &Scratch, generation: u64, days: u64, clocks: &[&str]) {
    let manifest = scratch.path(&format!("backup/manifest-{generation}"));
    let text = std::fs::read_to_string(&manifest).unwrap();
    let mut fields: Value = serde_json::from_str(text.rsplit_once("\ncrc32c ").unwrap().0).unwrap();
    for clock in clocks {
        fields[clock] = (fields[clock].as_u64().unwrap() - days * DAY_MS).into();
    }
    let json = fields.to_string();
    std::fs::write(&manifest, format!("{json}\ncrc32c {:08x}\n", cairn_types::crc::of(json.as_bytes()))).unwrap();
}

#[track_caller]
fn assert_status(service: &Service, code: i32, parts: &[&str]) {
    let outcome = Outcome::of(cairn(&service.data).args(["status", "--data"]).arg(&service.data));
    assert_eq!(outcome.code, code, "{outcome:?}");
    assert_contains(&outcome.output, parts);
}

#[tokio::test]
async fn a_deletion_can_be_undone_for_seven_days() {
    const BOTH: &[&str] = &["takenMs", "catalogTimeMs"];
    let service = Service::with_bucket("bucket").await;
    let scratch = Scratch::of(&service);
    let create = |options: &str| scratch.json(&service.data, &format!("create backup{options}"));
    put(&service, "deleted", vec![1; 100_000]).await;
    create("");
    succeed(&service.root, S3Request::new("DELETE", path("bucket", "deleted"))).await;
    service.text("trash purge bucket --kept-versions --apply");
    create("");
    assert!(get(&scratch.restore(" --generation 1").root, "deleted").await == Some(vec![1; 100_000]));
    let newest = scratch.restore("");
    assert!(get(&newest.root, "deleted").await.is_none());
    assert_contains(&newest.text("bucket history bucket"), &["deleted"]);

    // Generation 1 was the newest seven days ago, until generation 2 is that old by both clocks.
    age(&scratch, 1, 30, BOTH);
    age(&scratch, 2, 6, BOTH);
    age(&scratch, 2, 2, &["takenMs"]);
    create("");
    assert_eq!(listed(&scratch), [1, 2, 3]);
    age(&scratch, 2, 2, &["catalogTimeMs"]);
    create(" --keep 9d");
    create("");
    assert_eq!((listed(&scratch), scratch.files_named("blobs").len()), (vec![1, 2, 3, 4, 5], 1));
    create(" --keep 7d");
    assert_eq!((listed(&scratch), scratch.files_named("blobs").len()), (vec![2, 3, 4, 5, 6], 0));
    scratch.json(&service.data, "verify backup --generation 2");
    scratch.assert_fails(&service.data, "verify backup --generation 1", &["has no generation 1"]);
    scratch.assert_exits(2, &service.data, "create backup --keep 1m", &["minutes or months"]);
}

#[tokio::test]
async fn a_run_writes_only_the_pieces_of_small_objects_that_have_changed() {
    let service = Service::with_bucket("bucket").await;
    let scratch = Scratch::of(&service);
    for batch in 0..20 {
        let keys: Vec<String> = (0..20).map(|number| format!("{batch}/{number}")).collect();
        futures::future::join_all(keys.iter().map(|key| put(&service, key, vec![batch; 16_000]))).await;
    }
    let mut before = std::collections::BTreeMap::new();
    let mut written = || {
        scratch.json(&service.data, "create backup");
        let files = scratch.files();
        let changed = files.iter().filter(|(name, bytes)| before.get(*name) != Some(*bytes));
        let bytes: usize = changed.map(|(_, bytes)| bytes.len()).sum();
        before = files;
        bytes
    };
    let [all, unchanged] = [written(), written()];
    put(&service, "10/10", vec![99; 16_000]).await;
    let changed = written();
    assert!(all > 6_400_000 && unchanged < all / 100 && changed < all / 3, "{all}, {unchanged} and {changed}");
}

#[tokio::test]
async fn a_backup_is_complete_only_when_its_master_key_is_saved() {
    let service = Service::with_bucket("bucket").await;
    let scratch = Scratch::of(&service);
    service.text("zone wait --timeout 1m");
    assert_status(&service, 0, &["Backup:", "none"]);
    scratch.json(&service.data, "create backup");
    service.text("master-key rotate");
    service.assert_fails(&format!("master-key export {}", scratch.path("missing/keys").display()), 1, &["Name a new file"]);
    scratch.assert_exits(3, &service.data, "create backup --keep 0", &["INCOMPLETE", "confirm-backup"]);
    assert_eq!(listed(&scratch), [1, 2]);
    scratch.json(&service.data, "verify backup --master-key-file keys --generation 1");

    let service = service.kill_and_restart();
    service.text("zone wait --timeout 1m");
    scratch.assert_exits(3, &service.data, "status", &["INCOMPLETE"]);
    assert_status(&service, 3, &["cannot be restored without the master key"]);
    assert!(service.metrics().await.1.value("cairn_backup_failed", &[]) > 0.5);
    service.text("master-key confirm-backup");
    let status = scratch.json(&service.data, "status");
    assert!(status["state"] == "done" && status["lastComplete"] == status["contents"]["taken"], "{status}");
    assert_status(&service, 0, &["taken at"]);
    scratch.json(&service.data, "create backup");
    assert_eq!(listed(&scratch), [3]);
}

#[tokio::test]
async fn only_a_run_that_succeeds_replaces_the_schedule() {
    let service = Service::start();
    let scratch = Scratch::of(&service);
    scratch.assert_fails(&service.data, "schedule backup --cron nightly", &["Write five fields"]);
    scratch.assert_fails(&service.data, "unschedule", &["no backup is scheduled"]);
    let schedule = scratch.json(&service.data, "schedule backup --cron @yearly")["schedule"].take();
    assert!(schedule["next"].as_str().unwrap().ends_with("-01-01T00:00:00.000Z"), "{schedule}");
    scratch.assert_fails(&service.data, "schedule unmounted/backup", &["parent directory must exist"]);

    let service = service.kill_and_restart();
    service.text("zone wait --timeout 1m");
    assert_status(&service, 3, &["The last backup failed", "next at"]);
    assert_eq!(scratch.json(&service.data, "unschedule"), schedule);
    assert_eq!(scratch.json(&service.data, "create backup").get("schedule"), None);
}
