//! L15: a zone deletes only the files that it can identify as its own.

use std::collections::BTreeMap;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::time::Duration;

use cairn_catalog::embedded::keyvalue::KeyValueEngine;
use cairn_catalog::embedded::keyvalue::lsm_tree::{LsmTreeEngine, LsmTreeOptions};
use cairn_catalog::embedded::log::supervisor::ZonePhase;
use cairn_disk::RealDisk;
use cairn_disk::zone_directory::{Keep, Removal, diverged, free_catalog, remove_retired, retire_contents, retired};
use cairn_testkit::sim_environment::simulate;

use crate::faults::{identity_of, new_store, recovers, some_appends, start, start_voting};
use crate::world::{World, path};

type Files = BTreeMap<PathBuf, Vec<u8>>;

/// Beside Cairn's directories, in directories that are named like them, and inside them.
const FOREIGN: [&str; 16] = [
    "log-archive/2019.txt",
    "checkpoint-before-upgrade/notes.txt",
    "retired-laptops/inventory.txt",
    "key-share-notes.txt",
    "key-share-9",
    "checkpoint-500/model.bin",
    "checkpoint-1/lock",
    "log-2/0000000000000001.log",
    "retired-3/segments/segment-00000000",
    "retired-7-0/identity",
    "segments/notes.txt",
    "log-0/draft.new",
    "log-0/spare-keys.txt",
    "log-0/spare-90",
    "checkpoint-0/notes.txt",
    "checkpoint-0/tree/notes.txt",
];

fn foreign(names: &[&str]) -> Files {
    names.iter().map(|name| (PathBuf::from(name), format!("the only copy of {name}").into_bytes())).collect()
}

async fn stopped_store(seed: u64) -> World {
    let (mut world, process) = new_store(seed, 6).await;
    tokio::time::sleep(Duration::from_millis(200)).await;
    world.end(process, true).await;
    world
}

fn damage_identity(world: &World) {
    world.disk.remove_tree(&path(0).join("identity"));
    world.disk.write_inside(&path(0), &[("identity".into(), vec![0xa5; 512])].into());
}

/// Deletes what the job `retired-contents` would.
async fn remove_all_retired(world: &World) {
    for name in retired(&world.disk, &path(0)).await.unwrap() {
        remove_retired(&world.disk, &path(0), &name, Removal::Everything).await.unwrap();
    }
}

/// The files that are nowhere in Geneva's directory.
fn lost(world: &World, files: &Files) -> Vec<PathBuf> {
    let found = world.disk.backup(&path(0));
    let is_kept = |name: &Path, bytes: &Vec<u8>| found.iter().any(|(at, held)| at.ends_with(name) && held == bytes);
    files.iter().filter(|(name, bytes)| !is_kept(name, bytes)).map(|(name, _)| name.clone()).collect()
}

#[test]
fn foreign_files_survive_a_start_a_new_catalog_and_a_new_incarnation() {
    let faults: [fn(&World); 3] = [
        |_| {},
        |world| assert!(world.disk.flip_bit(&world.frames(0)[0].0, 20 * 8)),
        |world| world.disk.remove_tree(&path(0).join("identity")),
    ];
    for (number, fault) in faults.into_iter().enumerate() {
        simulate(async {
            let mut world = stopped_store(1).await;
            fault(&world);
            let files = foreign(&FOREIGN);
            world.disk.write_inside(&path(0), &files);
            recovers(&mut world).await.unwrap();
            assert_eq!(identity_of(&world, 0).catalog, if number == 0 { 0 } else { 3 }, "it skips the numbers that are taken");
            assert_eq!(diverged(&world.disk, &path(0)).await.unwrap(), [""; 0]);
            remove_all_retired(&world).await;
            assert_eq!(lost(&world, &files), Vec::<PathBuf>::new(), "fault {number}");
            let left = world.disk.backup(&path(0).join("retired-1-0"));
            assert!(left.values().all(|bytes| bytes.starts_with(b"the only copy")), "{:?}", left.keys());
        });
    }
}

#[test]
fn a_replacement_disk_with_foreign_files_is_refused_whatever_their_names() {
    for name in FOREIGN.into_iter().chain(["identity", "identity/photo.jpg", "identity.new", "segments"]) {
        simulate(async {
            let mut world = stopped_store(2).await;
            world.disk.restore(&path(0), &foreign(&[name]));
            let process = start(&mut world).await;
            tokio::time::sleep(Duration::from_secs(30)).await;
            assert!(matches!(process.phases()[0], ZonePhase::Refused(_)), "{name}: {:?}", process.phases());
            assert_eq!(world.disk.backup(&path(0)), foreign(&[name]));
        });
    }
}

#[test]
fn a_zone_with_a_damaged_identity_heals_and_frees_its_space() {
    simulate(async {
        let mut world = stopped_store(3).await;
        damage_identity(&world);
        recovers(&mut world).await.unwrap();
        assert_eq!(retired(&world.disk, &path(0)).await.unwrap(), ["retired-1-0"]);
        remove_all_retired(&world).await;
        assert_eq!(world.disk.files(&path(0).join("retired-1-0")), []);
        assert_eq!(diverged(&world.disk, &path(0)).await.unwrap(), [""; 0]);
    });
}

#[test]
fn a_zone_with_a_damaged_identity_is_kept_unless_its_log_proves_that_it_is_no_newer() {
    for has_log in [true, false] {
        simulate(async {
            let mut world = stopped_store(4).await;
            let old = [1, 2].map(|zone| (zone, world.engine.backup(&world.disk, &path(zone))));
            let process = start_voting(&mut world).await;
            some_appends(&world, &process, 1).await;
            tokio::time::sleep(Duration::from_millis(200)).await;
            world.end(process, true).await;
            for (zone, files) in &old {
                world.disk.restore(&path(*zone), files);
            }
            world.disk.write_inside(&path(0), &[("segments/segment-00000000".into(), b"CAIRNSEG, the newest".to_vec())].into());
            damage_identity(&world);
            if !has_log {
                world.disk.remove_tree(&path(0).join("log-0"));
            }
            let mut newest = world.disk.backup(&path(0));
            newest.remove(Path::new("lock"));
            let _process = start_voting(&mut world).await;
            assert_eq!(world.disk.backup(&path(0).join("diverged-1-0")), newest);
        });
    }
}

#[test]
fn another_stores_zone_with_a_damaged_identity_is_refused() {
    simulate(async {
        let other = stopped_store(5).await;
        damage_identity(&other);
        let files = other.disk.backup(&path(0));
        let mut world = stopped_store(6).await;
        world.disk.restore(&path(0), &files);
        let process = start(&mut world).await;
        tokio::time::sleep(Duration::from_secs(30)).await;
        let phase = &process.phases()[0];
        assert!(matches!(phase, ZonePhase::Refused(reason) if reason.contains("belongs to another store")), "{phase:?}");
        assert_eq!(world.disk.backup(&path(0)), files);
    });
}

#[tokio::test]
async fn nothing_is_deleted_through_a_symbolic_link() {
    let root = tempfile::tempdir().unwrap();
    let zone = root.path().join("zone");
    let outside = root.path().join("outside");
    let files = ["segments/segment-00000000", "log-0/0000000000000001.log"].map(|name| outside.join(name));
    for file in &files {
        std::fs::create_dir_all(file.parent().unwrap()).unwrap();
        std::fs::write(file, [0; 512]).unwrap();
    }
    std::fs::create_dir_all(zone.join("log-0")).unwrap();
    std::fs::write(zone.join("key-share-1"), "CAIRNSHR").unwrap();
    for (link, target) in [("segments", "segments"), ("log-1", "log-0"), ("retired-9-0", "")] {
        symlink(outside.join(target), zone.join(link)).unwrap();
    }
    assert_eq!(free_catalog(&RealDisk, &zone, 1).await.unwrap(), 2);
    retire_contents(&RealDisk, &zone, "1", Keep::Nothing).await.unwrap();
    assert_eq!(retired(&RealDisk, &zone).await.unwrap(), ["retired-1-0"]);
    for name in ["retired-1-0", "retired-9-0"] {
        for removal in [Removal::Segment("segment-00000000".to_owned()), Removal::Catalog, Removal::Everything] {
            remove_retired(&RealDisk, &zone, name, removal).await.unwrap();
        }
    }
    assert!(files.iter().all(|file| file.exists()) && zone.join("log-1").is_symlink());
    assert!(!zone.join("retired-1-0/key-share-1").exists());
}

#[tokio::test]
async fn the_real_key_value_store_is_identified_and_deletes_no_foreign_file() {
    let zone = tempfile::tempdir().unwrap();
    let checkpoint = zone.path().join("checkpoint-1");
    let engine = LsmTreeEngine::new(LsmTreeOptions::default());
    engine.open(&checkpoint).unwrap().persist().unwrap();
    let values = checkpoint.join("tree/values.yaml");
    std::fs::write(&values, "the only copy").unwrap();
    assert!(engine.open(&checkpoint).is_err_and(|error| error.to_string().contains("values.yaml")));
    assert_eq!(free_catalog(&RealDisk, zone.path(), 1).await.unwrap(), 2);
    std::fs::remove_file(values).unwrap();
    assert_eq!(free_catalog(&RealDisk, zone.path(), 1).await.unwrap(), 1);
    assert!(!checkpoint.exists());
}
