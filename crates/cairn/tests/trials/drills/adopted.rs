//! A zone directory that used to be a mount point is not used until an administrator adopts it.

use std::path::Path;
use std::process::Output;

use cairn_types::crc;

use super::LENGTHS;
use super::scene::{Fixture, contents, copy, replace, zone};
use crate::service::{Service, TestDirectory, ZONES, remove};

/// Changes a zone's identity file and keeps its checksum valid.
pub fn edit_identity(directory: &Path, edit: impl FnOnce(&mut serde_json::Value)) {
    let path = directory.join("identity");
    let text = std::fs::read_to_string(&path).unwrap();
    let (body, _) = text.rsplit_once("\ncrc32c ").unwrap();
    let mut identity: serde_json::Value = serde_json::from_str(body).unwrap();
    edit(&mut identity);
    let body = serde_json::to_string_pretty(&identity).unwrap();
    std::fs::write(&path, format!("{body}\ncrc32c {:08x}\n", crc::of(body.as_bytes()))).unwrap();
}

/// Marks these zones as mount points in an identity file, since a test cannot mount file systems.
fn note_mounts(directory: &Path, mounted: &[usize]) {
    edit_identity(directory, |identity| mounted.iter().for_each(|zone| identity["mount_points"][*zone] = true.into()));
}

fn note_everywhere(home: &TestDirectory, mounted: &[usize]) {
    (0..3).map(|zone| home.zone(zone)).filter(|zone| zone.join("identity").exists()).for_each(|zone| note_mounts(&zone, mounted));
}

fn adopt(home: &TestDirectory, line: &str) -> Output {
    home.run_admin(&format!("zone adopt-directory {line}"))
}

/// Checks that the command fails with this message and changes nothing.
fn is_refused(home: &TestDirectory, line: &str, message: &str) {
    let before = contents(&home.data());
    let Output { status, stdout, stderr } = adopt(home, line);
    let output = String::from_utf8(stderr).unwrap();
    assert_eq!((status.code(), stdout.len()), (Some(1), 0), "{line}: {output}");
    assert!(output.contains(message) && output.contains("Nothing was changed."), "{line}: {message:?} is missing in:\n{output}");
    assert!(contents(&home.data()) == before, "{line}: refused, and something was changed");
}

/// Checks that the command is a dry run without `--confirm`, and changes only identity files with it.
fn is_done(home: &TestDirectory, line: &str, message: &str) {
    let before = contents(&home.data());
    let output = home.admin(&format!("zone adopt-directory {line}"));
    assert!(output.contains(message) && output.contains("Nothing was changed. To proceed"), "{output}");
    assert!(contents(&home.data()) == before, "the dry run changed something");
    let output = home.admin(&format!("zone adopt-directory {line} --confirm"));
    assert!(output.contains(message) && output.contains("Done: the directory no longer has to be a mount point."), "{output}");
    let after = contents(&home.data());
    let differs = |path: &&std::path::PathBuf| before.get(*path) != after.get(*path);
    let changed: Vec<_> = before.keys().chain(after.keys()).filter(differs).collect();
    assert!(changed.iter().all(|path| path.ends_with("identity")), "more than identities was changed: {changed:?}");
}

const OFF_ITS_MOUNT: &str =
    "its file system is not mounted: the directory used to be a mount point and is now on its parent's file system";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_zone_that_left_its_mount_can_be_adopted() {
    let (mut scene, service) = Fixture::new("adopted").await;
    service.stop().await;
    let gland = zone("gland");
    is_refused(&scene.home, "gland", "was not a mount point when it was last used");
    note_everywhere(&scene.home, &[gland]);
    let service = Service::start(&scene.home).await;
    scene.write(&service, "meanwhile", &LENGTHS).await;
    let status = scene.until_status("gland    rejected").await;
    assert!(status.contains(OFF_ITS_MOUNT), "{status}");
    is_refused_while_it_serves(&scene.home);
    service.stop().await;
    is_done(&scene.home, "gland", "which matches the other zones' records. The zone resumes from there");
    let service = Service::start(&scene.home).await;
    scene.until_status("gland    voting  incarnation 1").await;
    scene.assert_replicated(service, gland).await;
}

fn is_refused_while_it_serves(home: &TestDirectory) {
    let output = adopt(home, "gland --confirm");
    assert_eq!(output.status.code(), Some(1));
    let output = String::from_utf8(output.stderr).unwrap();
    assert!(output.contains("another process is using"), "{output}");
}

/// All three zones were moved together.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_store_that_left_its_mounts_can_be_adopted() {
    let (mut scene, service) = Fixture::new("adopted-all").await;
    service.stop().await;
    note_everywhere(&scene.home, &[0, 1, 2]);
    let output = Service::try_start(&scene.home).await.err().unwrap();
    assert_eq!(output.matches(OFF_ITS_MOUNT).count(), 3, "{output}");
    is_refused(&scene.home, "geneva gland --confirm", &format!("lucerne: {OFF_ITS_MOUNT}"));
    is_done(&scene.home, "geneva gland lucerne", "geneva: ");
    let service = Service::start(&scene.home).await;
    scene.write(&service, "later", &LENGTHS).await;
    scene.assert_replicated(service, zone("lucerne")).await;
}

/// Adoption must reject an old copy, another zone's or store's directory, and a directory that the other zones cannot vouch for.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_zones_own_and_newest_directory_can_be_adopted() {
    let (mut scene, service) = Fixture::new("adopted-hostile").await;
    let home = TestDirectory::new("adopted-stranger");
    Service::start(&home).await.stop().await;
    let (gland, lucerne) = (zone("gland"), zone("lucerne"));
    service.stop().await;
    let old = scene.home.beside("old");
    copy(&scene.home.zone(gland), &old);
    let older = scene.home.beside("older");
    copy(&scene.home.zone(lucerne), &older);
    let service = Service::start(&scene.home).await;
    scene.write(&service, "later", &LENGTHS).await;
    service.until_replicated(scene.incarnations).await;
    service.stop().await;
    note_everywhere(&scene.home, &[gland]);
    let own = scene.home.beside("own");
    std::fs::rename(scene.home.zone(gland), &own).unwrap();
    let place = scene.home.zone(gland);
    let lay = |directory: &Path| {
        remove(&place);
        copy(directory, &place);
    };

    lay(&old);
    is_refused(&scene.home, "gland --confirm", "it may be an old copy");
    lay(&scene.home.zone(lucerne));
    is_refused(&scene.home, "gland --confirm", "it holds the zone lucerne, not gland");
    lay(&home.zone(gland));
    is_refused(&scene.home, "gland --confirm", "it belongs to another store");
    remove(&place);
    std::fs::create_dir(&place).unwrap();
    std::fs::write(place.join("photos"), "of the lake").unwrap();
    is_refused(&scene.home, "gland --confirm", "it holds \"photos\", which does not belong in a zone");
    // Two old copies agree with each other while the up-to-date third zone is offline.
    lay(&old);
    let away = scene.home.beside("away");
    std::fs::rename(scene.home.zone(zone("geneva")), &away).unwrap();
    let newest = scene.home.beside("newest");
    std::fs::rename(scene.home.zone(lucerne), &newest).unwrap();
    copy(&older, &scene.home.zone(lucerne));
    note_everywhere(&scene.home, &[gland]);
    is_refused(&scene.home, "gland --confirm", "geneva: its directory is empty");
    replace(&scene.home.zone(lucerne), &newest);
    // Even the right directory is rejected while another zone is offline, because it cannot be verified.
    lay(&own);
    is_refused(&scene.home, "gland --confirm", "geneva: its directory is empty");
    std::fs::rename(&away, scene.home.zone(zone("geneva"))).unwrap();
    is_refused(&scene.home, "zurich", "The store has no zone zurich; its zones are geneva, gland, lucerne.");

    // A missing directory is reported as data loss, and the zone is rebuilt.
    remove(&place);
    is_done(&scene.home, "gland", "is empty, so the zone will be rebuilt from the other two.");
    assert!(!place.exists());
    let service = Service::start(&scene.home).await;
    scene.incarnations[gland] = 2;
    scene.until_status("gland    voting  incarnation 2").await;
    scene.assert_replicated(service, gland).await;
    assert_eq!(ZONES.len(), 3);
}
