//! Zones are restored from a backup that was started to test it (L12).

use cairn_testkit::s3_client::{S3Request, path};

use super::fixture::{Fixture, contents, copy, zone};
use crate::common::{edit_identity, remove};
use crate::connection::Connection;
use crate::service::{Service, TestDirectory};

/// Copies the stopped store, and starts the copy twice. With `is_changed`, the copy gets an object and a new master key.
async fn tested_backup(fixture: &Fixture, name: &str, is_changed: bool) -> TestDirectory {
    let backup = TestDirectory::new(name);
    copy(&fixture.home.data(), &backup.data());
    Service::start(&backup).await.stop().await;
    let service = Service::start(&backup).await;
    service.until_replicated(fixture.incarnations).await;
    let mut connection = Connection::new(service.root.clone());
    connection.expect(S3Request::new("GET", path("drill", "first/70000")), 200).await;
    backup.admin("data-audit start");
    if is_changed {
        backup.admin("master-key rotate");
        connection.expect(S3Request::new("PUT", path("drill", "probe")).body("x"), 200).await;
    }
    service.stop().await;
    backup
}

async fn write_more(fixture: &mut Fixture, rotates: bool) -> Service {
    let service = Service::start(&fixture.home).await;
    service.until_replicated(fixture.incarnations).await;
    if rotates {
        fixture.home.admin("master-key rotate");
    }
    fixture.write(&service, "later", &[100, 100_000]).await;
    service.until_replicated(fixture.incarnations).await;
    service
}

fn restore(fixture: &Fixture, backup: &TestDirectory, zones: &[usize]) {
    for zone in zones {
        remove(&fixture.home.zone(*zone));
        copy(&backup.zone(*zone), &fixture.home.zone(*zone));
    }
}

async fn assert_rebuilt(mut fixture: Fixture, service: Service, zones: &[usize]) {
    for zone in zones {
        fixture.incarnations[*zone] = 2;
    }
    service.until_replicated(fixture.incarnations).await;
    for zone in zones {
        assert!(fixture.home.zone(*zone).join("diverged-1-0/checkpoint-0").is_dir());
    }
    fixture.until_status("another history of the store is kept in diverged-1-0").await;
    fixture.home.admin("data-audit start");
    fixture.assert_replicated(service, zones[0]).await;
}

/// Makes the identity files look as formats 1 and 2 wrote them.
fn forget_origins(home: &TestDirectory) {
    for zone in 0..3 {
        edit_identity(&home.zone(zone), |identity| drop(identity.as_object_mut().unwrap().remove("origin")));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_zone_is_restored_from_a_tested_backup_of_an_older_release() {
    let mut fixture = Fixture::stopped("tested").await;
    let backup = tested_backup(&fixture, "tested-backup", false).await;
    write_more(&mut fixture, false).await.stop().await;
    restore(&fixture, &backup, &[zone("lucerne")]);
    forget_origins(&fixture.home);
    let service = Service::start(&fixture.home).await;
    assert_rebuilt(fixture, service, &[zone("lucerne")]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_zone_of_a_clone_with_another_master_key_is_swapped_in_while_it_serves() {
    let mut fixture = Fixture::stopped("cloned").await;
    let clone = tested_backup(&fixture, "cloned-clone", true).await;
    let service = write_more(&mut fixture, true).await;
    let geneva = zone("geneva");
    std::fs::rename(fixture.home.zone(geneva), fixture.home.beside("old")).unwrap();
    std::fs::rename(clone.zone(geneva), fixture.home.zone(geneva)).unwrap();
    fixture.write(&service, "meanwhile", &[100, 100_000]).await;
    assert_rebuilt(fixture, service, &[geneva]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_zones_of_a_clone_need_a_choice() {
    let mut fixture = Fixture::stopped("choice").await;
    let clone = tested_backup(&fixture, "choice-clone", true).await;
    let service = write_more(&mut fixture, false).await;
    let running = fixture.home.run_admin("zone choose-history geneva --apply");
    assert!(running.error.contains("another process uses it. Stop the gateway"), "{running:?}");
    service.stop().await;
    let restored = [zone("gland"), zone("lucerne")];
    restore(&fixture, &clone, &restored);

    let before = contents(&fixture.home.data());
    let messages = [
        "The zones hold different histories of the store, and Cairn cannot tell which one is right. Nothing was changed.",
        "History in geneva: last write at ",
        "to the object \"later/100000\"",
        "History in gland and lucerne: last write at ",
        "to the object \"probe\"",
        "To keep it: cairn admin zone choose-history geneva --data ",
    ];
    fixture.assert_start_fails(&messages).await;
    assert!(fixture.home.admin("zone choose-history").contains("To keep it: cairn admin zone choose-history gland --data "));
    let dry_run = fixture.home.admin("zone choose-history geneva");
    let refused = fixture.home.run_admin("zone choose-history geneva --apply");
    assert!(dry_run.contains("Nothing was changed. To proceed"), "{dry_run}");
    for text in [&dry_run, &refused.error] {
        assert!(text.contains("set aside has them: 1 version (1 B)") && text.contains("--accept-data-loss"), "{text}");
    }
    let typo = fixture.home.run_admin("zone choose-history genvea --apply");
    assert!(typo.error.contains("The store has no zone genvea"), "{typo:?}");
    assert!(contents(&fixture.home.data()) == before, "something was changed before the choice");

    assert!(fixture.home.admin("zone choose-history geneva --apply --accept-data-loss").contains("Done."));
    let service = Service::start(&fixture.home).await;
    assert_rebuilt(fixture, service, &restored).await;
}

/// K1: one share does not yield the key, and the backup's zones have only shares of the previous key.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_history_whose_master_key_is_lost_cannot_be_chosen() {
    let mut fixture = Fixture::stopped("keyless").await;
    let backup = TestDirectory::new("keyless-backup");
    copy(&fixture.home.data(), &backup.data());
    write_more(&mut fixture, true).await.stop().await;
    restore(&fixture, &backup, &[zone("gland"), zone("lucerne")]);
    let before = contents(&fixture.home.data());
    let output = fixture.home.run_admin("zone choose-history geneva --apply");
    assert!(output.error.contains("cannot be reconstructed"), "{output:?}");
    assert!(contents(&fixture.home.data()) == before);
    fixture.home.admin("zone choose-history gland --apply --accept-data-loss");
    Service::start(&fixture.home).await.until_replicated([2, 1, 1]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_made_of_hard_links_does_not_start() {
    let fixture = Fixture::stopped("linked").await;
    let backup = TestDirectory::new("linked-backup");
    assert!(std::process::Command::new("cp").arg("-al").arg(fixture.home.data()).arg(backup.data()).status().unwrap().success());
    let before = contents(&fixture.home.data());
    let output = Service::try_start(&backup).await.err().unwrap();
    assert!(output.contains("geneva: refused: it is a copy made of hard links"), "{output}");
    assert!(contents(&fixture.home.data()) == before);
    fixture.read(&Service::start(&fixture.home).await).await;
}
