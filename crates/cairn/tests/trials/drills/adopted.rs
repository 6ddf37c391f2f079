//! A zone directory that used to be a mount point is not used until an administrator adopts it.

use std::path::Path;

use super::LENGTHS;
use super::fixture::{Fixture, contents, copy, replace, zone};
use crate::common::{Outcome, ZONES, assert_contains, edit_identity, remove};
use crate::service::{Service, TestDirectory};
/// Marks these zones as mount points in an identity file, since a test cannot mount file systems.
fn note_mounts(directory: &Path, mounted: &[usize]) {
    edit_identity(directory, |identity| mounted.iter().for_each(|zone| identity["mount_points"][*zone] = true.into()));
}

fn note_everywhere(home: &TestDirectory, mounted: &[usize]) {
    (0..3).map(|zone| home.zone(zone)).filter(|zone| zone.join("identity").exists()).for_each(|zone| note_mounts(&zone, mounted));
}

fn adopt(home: &TestDirectory, line: &str) -> Outcome {
    home.run_admin(&format!("zone adopt-directory {line}"))
}

/// Checks that the command fails with this message and changes nothing.
fn assert_refused(home: &TestDirectory, line: &str, message: &str) {
    let before = contents(&home.data());
    let outcome = adopt(home, line);
    assert_eq!((outcome.code, outcome.output.as_str()), (1, ""), "{line}: {outcome:?}");
    assert_contains(&outcome.error, &[message, "Nothing was changed."]);
    assert!(contents(&home.data()) == before, "{line}: refused, and something was changed");
}

/// Checks that the command is a dry run without `--apply`, and changes only identity files with it.
fn assert_adopted(home: &TestDirectory, line: &str, message: &str) {
    let before = contents(&home.data());
    let output = home.admin(&format!("zone adopt-directory {line}"));
    assert!(output.contains(message) && output.contains("Nothing was changed. To proceed"), "{output}");
    assert!(contents(&home.data()) == before, "the dry run changed something");
    let output = home.admin(&format!("zone adopt-directory {line} --apply"));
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
    let mut fixture = Fixture::stopped("adopted").await;
    let gland = zone("gland");
    assert_refused(&fixture.home, "gland", "was not a mount point when it was last used");
    note_everywhere(&fixture.home, &[gland]);
    let service = Service::start(&fixture.home).await;
    fixture.write(&service, "meanwhile", &LENGTHS).await;
    let status = fixture.until_status("gland    rejected").await;
    assert!(status.contains(OFF_ITS_MOUNT), "{status}");
    let running = adopt(&fixture.home, "gland --apply");
    assert!(running.code == 1 && running.error.contains("another process is using"), "{running:?}");
    service.stop().await;
    assert_adopted(&fixture.home, "gland", "which matches the other zones' records. The zone resumes from there");
    let service = Service::start(&fixture.home).await;
    fixture.until_status("gland    voting  incarnation 1").await;
    fixture.assert_replicated(service, gland).await;
}

/// All three zones were moved together.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_store_that_left_its_mounts_can_be_adopted() {
    let mut fixture = Fixture::stopped("adopted-all").await;
    note_everywhere(&fixture.home, &[0, 1, 2]);
    let output = Service::try_start(&fixture.home).await.err().unwrap();
    assert_eq!(output.matches(OFF_ITS_MOUNT).count(), 3, "{output}");
    assert_refused(&fixture.home, "geneva gland --apply", &format!("lucerne: {OFF_ITS_MOUNT}"));
    assert_adopted(&fixture.home, "geneva gland lucerne", "geneva: ");
    let service = Service::start(&fixture.home).await;
    fixture.write(&service, "later", &LENGTHS).await;
    fixture.assert_replicated(service, zone("lucerne")).await;
}

/// Adoption must reject an old copy, another zone's or store's directory, and a directory that the other zones cannot vouch for.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_zones_own_and_newest_directory_can_be_adopted() {
    let (mut fixture, service) = Fixture::new("adopted-hostile").await;
    let home = TestDirectory::new("adopted-other");
    Service::start(&home).await.stop().await;
    let gland = zone("gland");
    let lucerne = zone("lucerne");
    service.stop().await;
    let old = fixture.home.beside("old");
    copy(&fixture.home.zone(gland), &old);
    let older = fixture.home.beside("older");
    copy(&fixture.home.zone(lucerne), &older);
    let service = Service::start(&fixture.home).await;
    fixture.write(&service, "later", &LENGTHS).await;
    service.until_replicated(fixture.incarnations).await;
    service.stop().await;
    note_everywhere(&fixture.home, &[gland]);
    let own = fixture.home.beside("own");
    std::fs::rename(fixture.home.zone(gland), &own).unwrap();
    let directory = fixture.home.zone(gland);
    let install = |source: &Path| {
        remove(&directory);
        copy(source, &directory);
    };

    install(&old);
    assert_refused(&fixture.home, "gland --apply", "it may be an old copy");
    install(&fixture.home.zone(lucerne));
    assert_refused(&fixture.home, "gland --apply", "it holds the zone lucerne, not gland");
    install(&home.zone(gland));
    assert_refused(&fixture.home, "gland --apply", "it belongs to another store");
    remove(&directory);
    std::fs::create_dir(&directory).unwrap();
    std::fs::write(directory.join("photos"), "of the lake").unwrap();
    assert_refused(&fixture.home, "gland --apply", "it holds \"photos\", which does not belong in a zone");
    // Two old copies agree with each other while the up-to-date third zone is offline.
    install(&old);
    let aside = fixture.home.beside("away");
    std::fs::rename(fixture.home.zone(zone("geneva")), &aside).unwrap();
    let newest = fixture.home.beside("newest");
    std::fs::rename(fixture.home.zone(lucerne), &newest).unwrap();
    copy(&older, &fixture.home.zone(lucerne));
    note_everywhere(&fixture.home, &[gland]);
    assert_refused(&fixture.home, "gland --apply", "geneva: its directory is empty");
    replace(&fixture.home.zone(lucerne), &newest);
    // Even the right directory is rejected while another zone is offline, because it cannot be verified.
    install(&own);
    assert_refused(&fixture.home, "gland --apply", "geneva: its directory is empty");
    std::fs::rename(&aside, fixture.home.zone(zone("geneva"))).unwrap();
    assert_refused(&fixture.home, "zurich", "The store has no zone zurich; its zones are geneva, gland, lucerne.");

    // A missing directory is reported as data loss, and the zone is rebuilt.
    remove(&directory);
    assert_adopted(&fixture.home, "gland", "is empty, so the zone will be rebuilt from the other two.");
    assert!(!directory.exists());
    let service = Service::start(&fixture.home).await;
    fixture.incarnations[gland] = 2;
    fixture.until_status("gland    voting  incarnation 2").await;
    fixture.assert_replicated(service, gland).await;
    assert_eq!(ZONES.len(), 3);
}
