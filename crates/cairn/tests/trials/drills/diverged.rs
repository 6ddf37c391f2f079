//! Zones are restored from a backup that was started to test it (L12).

use cairn_testkit::s3_client::{S3Request, path};

use super::scene::{Fixture, contents, copy, zone};
use crate::connection::Connection;
use crate::service::{Service, TestDirectory, remove};

/// Copies the stopped store, and starts the copy twice. With `is_changed`, the copy gets an object and a new master key.
async fn tested_backup(scene: &Fixture, name: &str, is_changed: bool) -> TestDirectory {
    let backup = TestDirectory::new(name);
    copy(&scene.home.data(), &backup.data());
    Service::start(&backup).await.stop().await;
    let service = Service::start(&backup).await;
    service.until_replicated(scene.incarnations).await;
    let mut connection = Connection::new(service.root.clone());
    assert_eq!(connection.send(&S3Request::new("GET", path("drill", "first/70000"))).await.unwrap().status, 200);
    backup.admin("audit");
    if is_changed {
        backup.admin("master-key rotate");
        assert_eq!(connection.send(&S3Request::new("PUT", path("drill", "probe")).body("x")).await.unwrap().status, 200);
    }
    service.stop().await;
    backup
}

async fn write_more(scene: &mut Fixture, rotates: bool) -> Service {
    let service = Service::start(&scene.home).await;
    service.until_replicated(scene.incarnations).await;
    if rotates {
        scene.home.admin("master-key rotate");
    }
    scene.write(&service, "later", &[100, 100_000]).await;
    service.until_replicated(scene.incarnations).await;
    service
}

fn restore(scene: &Fixture, backup: &TestDirectory, zones: &[usize]) {
    for zone in zones {
        remove(&scene.home.zone(*zone));
        copy(&backup.zone(*zone), &scene.home.zone(*zone));
    }
}

async fn assert_rebuilt(mut scene: Fixture, service: Service, zones: &[usize]) {
    for zone in zones {
        scene.incarnations[*zone] = 2;
    }
    service.until_replicated(scene.incarnations).await;
    for zone in zones {
        assert!(scene.home.zone(*zone).join("diverged-1-0/checkpoint-0").is_dir());
    }
    scene.until_status("another history of the store is kept in diverged-1-0").await;
    scene.home.admin("audit");
    scene.assert_replicated(service, zones[0]).await;
}

/// Makes the identity files look as formats 1 and 2 wrote them.
fn forget_origins(home: &TestDirectory) {
    for zone in 0..3 {
        super::adopted::edit_identity(&home.zone(zone), |identity| drop(identity.as_object_mut().unwrap().remove("origin")));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_zone_is_restored_from_a_tested_backup_of_an_older_release() {
    let (mut scene, service) = Fixture::new("tested").await;
    service.stop().await;
    let backup = tested_backup(&scene, "tested-backup", false).await;
    write_more(&mut scene, false).await.stop().await;
    restore(&scene, &backup, &[zone("lucerne")]);
    forget_origins(&scene.home);
    let service = Service::start(&scene.home).await;
    assert_rebuilt(scene, service, &[zone("lucerne")]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_zone_of_a_clone_with_another_master_key_is_swapped_in_while_it_serves() {
    let (mut scene, service) = Fixture::new("cloned").await;
    service.stop().await;
    let clone = tested_backup(&scene, "cloned-clone", true).await;
    let service = write_more(&mut scene, true).await;
    let geneva = zone("geneva");
    std::fs::rename(scene.home.zone(geneva), scene.home.beside("old")).unwrap();
    std::fs::rename(clone.zone(geneva), scene.home.zone(geneva)).unwrap();
    scene.write(&service, "meanwhile", &[100, 100_000]).await;
    assert_rebuilt(scene, service, &[geneva]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_zones_of_a_clone_need_a_choice() {
    let (mut scene, service) = Fixture::new("choice").await;
    service.stop().await;
    let clone = tested_backup(&scene, "choice-clone", true).await;
    let service = write_more(&mut scene, false).await;
    let running = scene.home.run_admin("zone choose-history geneva --confirm");
    assert!(String::from_utf8_lossy(&running.stderr).contains("another process uses it. Stop the gateway"), "{running:?}");
    service.stop().await;
    let restored = [zone("gland"), zone("lucerne")];
    restore(&scene, &clone, &restored);

    let before = contents(&scene.home.data());
    let output = Service::try_start(&scene.home).await.err().unwrap();
    for message in [
        "The zones hold different histories of the store, and Cairn cannot tell which one is right. Nothing was changed.",
        "History in geneva: last write at ",
        "to the object \"later/100000\"",
        "History in gland and lucerne: last write at ",
        "to the object \"probe\"",
        "To keep it: cairn admin zone choose-history geneva --data ",
    ] {
        assert!(output.contains(message), "{message:?} is missing in:\n{output}");
    }
    assert!(scene.home.admin("zone choose-history").contains("To keep it: cairn admin zone choose-history gland --data "));
    assert!(scene.home.admin("zone choose-history geneva").contains("Nothing was changed. To proceed"));
    let typo = scene.home.run_admin("zone choose-history genvea --confirm");
    assert!(String::from_utf8_lossy(&typo.stderr).contains("The store has no zone genvea"), "{typo:?}");
    assert!(contents(&scene.home.data()) == before, "something was changed before the choice");

    assert!(scene.home.admin("zone choose-history geneva --confirm").contains("Done."));
    let service = Service::start(&scene.home).await;
    assert_rebuilt(scene, service, &restored).await;
}

/// K1: one share does not yield the key, and the backup's zones have only shares of the previous key.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_history_whose_master_key_is_lost_cannot_be_chosen() {
    let (mut scene, service) = Fixture::new("keyless").await;
    service.stop().await;
    let backup = TestDirectory::new("keyless-backup");
    copy(&scene.home.data(), &backup.data());
    write_more(&mut scene, true).await.stop().await;
    restore(&scene, &backup, &[zone("gland"), zone("lucerne")]);
    let before = contents(&scene.home.data());
    let output = scene.home.run_admin("zone choose-history geneva --confirm");
    assert!(String::from_utf8_lossy(&output.stderr).contains("cannot be reconstructed"), "{output:?}");
    assert!(contents(&scene.home.data()) == before);
    scene.home.admin("zone choose-history gland --confirm");
    Service::start(&scene.home).await.until_replicated([2, 1, 1]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_made_of_hard_links_does_not_start() {
    let (scene, service) = Fixture::new("linked").await;
    service.stop().await;
    let backup = TestDirectory::new("linked-backup");
    assert!(std::process::Command::new("cp").arg("-al").arg(scene.home.data()).arg(backup.data()).status().unwrap().success());
    let before = contents(&scene.home.data());
    let output = Service::try_start(&backup).await.err().unwrap();
    assert!(output.contains("geneva: refused: it is a copy made of hard links"), "{output}");
    assert!(contents(&scene.home.data()) == before);
    scene.read(&Service::start(&scene.home).await).await;
}
