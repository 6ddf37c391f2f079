//! A segment file that another process changes is noticed, and each of its chunks is then readable or reported (B16).

use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use cairn_disk::{Disk, OpenMode};
use cairn_testkit::sim_disk::SimDisk;
use cairn_testkit::sim_environment::simulate;
use cairn_testkit::zone_conformance::{chunk_id, delete, payload, put};
use cairn_zone::embedded::{Opening, Settings};
use cairn_zone::{CopyState, Zone};

use crate::common::{Machine, ready, small};

const LENGTH: usize = 30_000;

#[derive(Debug, Clone, Copy)]
enum Change {
    Removed,
    Truncated,
    StartZeroed,
    /// An older copy is written into the file.
    RolledBack,
    /// An older copy gets the file's name.
    Replaced,
}

async fn apply(disk: &SimDisk, path: &Path, change: Change, older: Bytes) {
    let file = disk.open(path, OpenMode::Write).await.unwrap();
    match change {
        Change::Removed => disk.remove_file(path).await.unwrap(),
        Change::Truncated => file.set_length(50_000).await.unwrap(),
        Change::StartZeroed => file.write_at(0, &[vec![0; 50_000].into()]).await.unwrap(),
        Change::RolledBack => {
            let length = file.metadata().await.unwrap().length;
            file.set_length(0).await.unwrap();
            file.write_at(0, &[older]).await.unwrap();
            file.set_length(length).await.unwrap();
        }
        Change::Replaced => {
            disk.remove_file(path).await.unwrap();
            disk.open(path, OpenMode::CreateNew).await.unwrap().write_at(0, &[older]).await.unwrap();
        }
    }
}

#[test]
fn b16_no_chunk_of_a_changed_file_passes_for_intact() {
    let changes = [Change::Removed, Change::Truncated, Change::StartZeroed, Change::RolledBack, Change::Replaced];
    // The second file is active after 24 chunks, and sealed after 40.
    for (change, count) in changes.into_iter().flat_map(|change| [(change, 24), (change, 40)]) {
        simulate(async {
            let mut machine = Machine::new(1);
            let settings = Settings { reserve_bytes: 0, ..small() };
            let zone = machine.open(settings.clone()).await;
            let mut locators = Vec::new();
            let mut older = None;
            for number in 0..count {
                locators.push(put(&zone, chunk_id(number), &payload(number, LENGTH)).await);
                if number == 18 {
                    let (path, length) = machine.files().swap_remove(1);
                    let file = machine.disk.open(&path, OpenMode::Read).await.unwrap();
                    older = Some((path, file.read_at(0, usize::try_from(length).unwrap()).await.unwrap()));
                }
                assert_eq!(zone.changed_files(true).await, [], "its own writes are no change");
            }
            delete(&zone, &locators[0], chunk_id(0)).await.unwrap();
            tokio::time::sleep(Duration::from_secs(5)).await;
            assert_eq!(zone.changed_files(true).await, [], "nor is a deletion");

            let (path, older) = older.unwrap();
            apply(&machine.disk, &path, change, older).await;
            let changed = zone.changed_files(true).await;
            let recorded_position = zone.position();
            assert!(matches!(&changed[..], [file] if path.ends_with(&file.name)), "{change:?}, {count}: {changed:?}");
            zone.close().await;
            let (zone, _) = ready(Opening { recorded_position, ..machine.opening(settings) }).await;
            assert_eq!(zone.changed_files(true).await, [], "{change:?}, {count}: it would be reopened for ever");

            let corrupt = zone.corrupt_chunks(&changed[0]).await.unwrap();
            let mut unreadable = 0;
            for (number, locator) in (0..).zip(&locators).skip(1) {
                let is_readable = zone.read(locator, chunk_id(number), 0, LENGTH).await.ok() == Some(payload(number, LENGTH));
                let is_known =
                    zone.copy_state(locator) == CopyState::Missing || corrupt.iter().any(|found| found.locator == *locator);
                assert_ne!(is_readable, is_known, "{change:?}, {count}: chunk {number}");
                unreadable += u32::from(!is_readable);
            }
            assert!(unreadable > 0, "{change:?}, {count}");
        });
    }
}
