//! L9: a refused startup explains why and changes no byte on the disk.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use cairn_catalog::embedded::log::batch::{FRAME_HEADER_LENGTH, FileHeader, FrameHeader};
use cairn_catalog::embedded::log::replicated::StartError;
use cairn_disk::zone_directory::Identity;
use cairn_testkit::sim_environment::simulate;
use cairn_types::crc;

use crate::faults::{some_appends, start_voting};
use crate::world::{ALL, World, path};

/// Leaves a store as after a power loss. Every zone has a torn tail and incomplete files, which a successful startup would clean
/// up.
async fn untidy(world: &mut World) {
    let process = start_voting(world).await;
    some_appends(world, &process, 12).await;
    tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    world.end(process, true).await;
    for zone in 0..3 {
        let mut files = world.disk.backup(&path(zone));
        let log = files.keys().filter(|name| name.extension().is_some_and(|extension| extension == "log")).max().unwrap().clone();
        tear(files.get_mut(&log).unwrap());
        files.insert("log-0/00000000000000ff.log.new".into(), b"half made".to_vec());
        files.insert("log-0/spare-200".into(), b"half made".to_vec());
        files.insert("identity.new".into(), b"half made".to_vec());
        world.disk.restore(&path(zone), &files);
    }
}

/// Flips a bit in the last frame's batch, which no later frame records as synced.
fn tear(content: &mut [u8]) {
    let bytes = Bytes::copy_from_slice(content);
    let file = FileHeader::decode(&bytes).unwrap();
    let frame = |offset: &usize| FrameHeader::decode(&bytes[*offset..], file.nonce).is_some();
    let last = (4096..content.len()).step_by(512).filter(frame).last().unwrap();
    content[last + FRAME_HEADER_LENGTH + 20] ^= 1;
}

fn newer(files: &mut BTreeMap<PathBuf, Vec<u8>>) {
    let text = String::from_utf8(files[Path::new("identity")].clone()).unwrap();
    let (body, _) = text.rsplit_once("\ncrc32c ").unwrap();
    let format = Identity::decode(text.as_bytes()).unwrap().format;
    let body = body.replace(&format!("\"format\": {format},"), "\"format\": 99,\n  \"of-later\": true,");
    let text = format!("{body}\ncrc32c {:08x}\n", crc::of(body.as_bytes()));
    assert!(Identity::decode(text.as_bytes()).is_err());
    files.insert("identity".into(), text.into_bytes());
}

/// Prepares the zones of a store and expects a refused startup.
fn refused(message: &'static [&'static str], prepare: impl Fn(&mut World, &[BTreeMap<PathBuf, Vec<u8>>; 3])) {
    simulate(async move {
        let mut world = World::new(77);
        untidy(&mut world).await;
        let zones = [0, 1, 2].map(|zone| world.disk.backup(&path(zone)));
        prepare(&mut world, &zones);
        assert_refused(&mut world, message).await;
    });
}

/// Expects a refused startup with these messages, and compares the disk before and after.
async fn assert_refused(world: &mut World, message: &[&str]) {
    let before = world.disk.backup(Path::new("/"));
    let operations = world.disk.operations();
    match world.start().await {
        Err(StartError::Refused(refusal)) => {
            let text = refusal.to_string();
            for message in message.iter().chain(&["Nothing was changed."]) {
                assert!(text.contains(message), "{message:?} is not in {text}");
            }
        }
        Err(other) => panic!("{other}"),
        Ok(_) => panic!("it started"),
    }
    assert_eq!(world.disk.operations(), operations, "a refused start wrote, synced or named something ({message:?})");
    let after = world.disk.backup(Path::new("/"));
    let differing: Vec<_> = before.keys().chain(after.keys()).filter(|name| before.get(*name) != after.get(*name)).collect();
    assert!(differing.is_empty(), "a refused start changed {differing:?} ({message:?})");
}

#[test]
fn a_refused_start_changes_nothing() {
    refused(&["1 can", "geneva: empty", "gland: empty", "lucerne: has a log"], |world, _| {
        world.wipe(0);
        world.wipe(1);
    });
    refused(&["1 can", "geneva: cannot be read", "lucerne: has a log"], |world, _| {
        for zone in [0, 1] {
            world.take_offline(zone);
        }
    });
    refused(&["1 can", "geneva: cannot be read: it has not responded for"], |world, _| {
        for zone in [0, 1] {
            world.disk.hang(&path(zone), &ALL);
        }
    });
    refused(&["1 can", "geneva: empty", "gland: cannot vote: the log file"], |world, zones| {
        world.wipe(0);
        let log = zones[1].keys().find(|name| name.extension().is_some_and(|extension| extension == "log")).unwrap();
        world.disk.flip_bit(&path(1).join(log), (4096 + 100) * 8);
    });
    refused(&["1 can", "geneva: refused: it holds the zone gland, not geneva: were directories swapped?"], |world, zones| {
        world.disk.restore(&path(0), &zones[1]);
        world.disk.restore(&path(1), &zones[0]);
    });
    refused(&["1 can", "gland: refused: it holds \"photos\", which does not belong in a zone"], |world, _| {
        world.wipe(0);
        world.disk.restore(&path(1), &[("photos".into(), b"of the lake".to_vec())].into());
    });
    refused(&["1 can", "gland: has lost its data: the file identity is missing"], |world, zones| {
        world.wipe(0);
        let mut files = zones[1].clone();
        files.remove(Path::new("identity"));
        world.disk.restore(&path(1), &files);
    });
    refused(&["1 can", "gland: refused: the file identity cannot be read: its format is 99", "newer version"], |world, zones| {
        world.wipe(0);
        let mut files = zones[1].clone();
        newer(&mut files);
        world.disk.restore(&path(1), &files);
    });
    refused(&["none holds a readable zone", "refused: the file identity cannot be read: its format is 99"], |world, zones| {
        for (zone, files) in zones.iter().enumerate() {
            let mut files = files.clone();
            newer(&mut files);
            world.disk.restore(&path(zone), &files);
        }
    });
}

/// Unmounted zones, and zones of other stores.
#[test]
fn a_start_that_finds_other_file_systems_or_stores_changes_nothing() {
    simulate(async {
        let mut world = World::new(78);
        for zone in [0, 1] {
            world.disk.mount(&path(zone));
        }
        untidy(&mut world).await;
        let zones = [0, 1].map(|zone| world.disk.backup(&path(zone)));
        for zone in [0, 1] {
            world.disk.unmount(&path(zone));
        }
        // One mount had hidden an old copy.
        world.disk.restore(&path(1), &zones[1]);
        assert_refused(
            &mut world,
            &["geneva: refused: its file system is not mounted", "gland: refused: its file system is not mounted"],
        )
        .await;
    });
    simulate(async {
        let mut others = [World::new(79), World::new(80)];
        for other in &mut others {
            untidy(other).await;
        }
        let mut world = World::new(81);
        untidy(&mut world).await;
        for (zone, other) in others.iter().enumerate() {
            world.disk.restore(&path(zone), &other.disk.backup(&path(zone)));
        }
        assert_refused(&mut world, &["another store"]).await;
    });
}
