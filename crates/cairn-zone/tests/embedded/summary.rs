//! A zone serves before it has read its sealed segments, and trusts none of them until it has (B17).

use std::path::{Path, PathBuf};
use std::time::Duration;

use cairn_disk::{Disk, OpenMode};
use cairn_testkit::sim_disk::Operation;
use cairn_testkit::sim_environment::simulate;
use cairn_testkit::zone_conformance::{chunk_id, delete, payload, put};
use cairn_types::Locator;
use cairn_zone::embedded::{EmbeddedZone, Opening, Settings};
use cairn_zone::{CopyState, OpeningProgress, Zone};

use crate::common::{DIRECTORY, Machine, ready, small};

const LENGTH: usize = 100;

/// Each segment holds one chunk.
fn settings() -> Settings {
    Settings { segment_bytes: 8192, chunk_bytes_max: LENGTH, reserve_bytes: 0, ..small() }
}

fn file(name: &str) -> PathBuf {
    Path::new(DIRECTORY).join(name)
}

async fn fill(zone: &EmbeddedZone, count: u64) -> Vec<Locator> {
    let mut locators = Vec::new();
    for number in 0..count {
        locators.push(put(zone, chunk_id(number), &payload(number, LENGTH)).await);
    }
    locators
}

async fn closed_zone(machine: &mut Machine) -> Vec<Locator> {
    let zone = machine.open(settings()).await;
    let locators = fill(&zone, 100).await;
    zone.close().await;
    locators
}

async fn settle() {
    tokio::time::sleep(Duration::from_secs(60)).await;
}

/// The reads and lookups of a start after a crash, until a chunk has been read and another written.
async fn reads_until_served(machine: &mut Machine, first: &Locator) -> u64 {
    machine.disk = machine.disk.kill();
    let before = machine.disk.reads();
    let zone = machine.open(settings()).await;
    assert_eq!(zone.read(first, chunk_id(0), 0, LENGTH).await.unwrap(), payload(0, LENGTH));
    put(&zone, chunk_id(0), &payload(0, LENGTH)).await;
    machine.disk.reads() - before
}

#[test]
fn b17_a_zone_of_10_000_segments_serves_after_a_tenth_of_the_reads() {
    simulate(async {
        let mut machine = Machine::new(1);
        // A simulated sync copies the whole directory, and a killed process loses nothing without it.
        machine.disk.ignore_sync(Path::new(DIRECTORY), 1);
        let zone = machine.open(settings()).await;
        let locators = fill(&zone, 10_000).await;
        assert!(machine.files().len() >= 10_000);
        let with_summary = reads_until_served(&mut machine, &locators[0]).await;
        machine.disk = machine.disk.kill();
        machine.disk.remove_file(&file("summary")).await.unwrap();
        let without = reads_until_served(&mut machine, &locators[0]).await;
        println!("{with_summary} reads and lookups with the summary, {without} without");
        assert!(with_summary * 10 <= without);
    });
}

#[test]
fn b17_a_copy_is_unverified_until_its_segment_is_checked() {
    simulate(async {
        let mut machine = Machine::new(1);
        let locators = closed_zone(&mut machine).await;
        let hang = machine.disk.hang(&file("segment-00000001"), &[Operation::Read]);
        let zone = machine.open(settings()).await;
        settle().await;
        assert_eq!(zone.opening(), Some(OpeningProgress { checked: 98, total: 100 }));
        assert_eq!(zone.copy_state(&locators[0]), CopyState::Unverified);
        assert_eq!(zone.read(&locators[0], chunk_id(0), 0, LENGTH).await.unwrap(), payload(0, LENGTH));
        let signature = zone.fault_signature();
        machine.disk.lift(hang);
        settle().await;
        assert_eq!(zone.opening(), None);
        assert_eq!(zone.copy_state(&locators[0]), CopyState::Present);
        assert_ne!(zone.fault_signature(), signature, "a survey of the unchecked zone would still count");
    });
}

#[test]
fn b17_a_segment_that_differs_from_the_summary_is_neither_trusted_nor_changed() {
    simulate(async {
        let mut machine = Machine::new(1);
        let locators = closed_zone(&mut machine).await;
        let truncated = machine.disk.open(&file("segment-00000000"), OpenMode::Write).await.unwrap();
        truncated.set_length(4250).await.unwrap();
        let zone = machine.open(settings()).await;
        assert!(delete(&zone, &locators[0], chunk_id(0)).await.is_err());
        settle().await;
        assert_eq!(truncated.metadata().await.unwrap().length, 4250);
        assert_eq!(zone.copy_state(&locators[0]), CopyState::Unverified);
        assert_eq!(zone.incarnation(), None, "its supervisor reopens it");
        zone.close().await;

        let (zone, corruption) = ready(machine.opening(settings())).await;
        assert_eq!(corruption.len(), 1, "{corruption:?}");
        settle().await;
        assert_eq!(zone.opening(), None);
        assert_eq!(zone.copy_state(&locators[0]), CopyState::Missing);
    });
}

#[test]
fn b17_an_old_summary_hides_no_write_and_no_deletion() {
    simulate(async {
        let mut machine = Machine::new(1);
        let locators = closed_zone(&mut machine).await;
        // With spares, a zone without a summary would reuse the emptied files.
        let zone = machine.open(Settings { reserve_bytes: 1 << 20, summary_segments_min: usize::MAX, ..settings() }).await;
        let mut newer = fill(&zone, 1).await;
        for (number, locator) in (0..50).zip(&locators) {
            delete(&zone, locator, chunk_id(number)).await.unwrap();
        }
        settle().await;
        newer.extend(fill(&zone, 200).await);
        machine.disk = machine.disk.crash();
        let zone = machine.open(settings()).await;
        assert!(zone.opening().is_some());
        assert!(newer.iter().all(|locator| zone.copy_state(locator) == CopyState::Present));
        settle().await;
        assert_eq!(zone.usage().await.unwrap().chunks, 251);
    });
}

#[test]
fn b17_a_doubtful_summary_is_not_used() {
    for doubt in ["corrupt", "opened by 0.5.0", "behind the catalog"] {
        simulate(async {
            let mut machine = Machine::new(1);
            let locators = closed_zone(&mut machine).await;
            let (guard, _) = machine.files().into_iter().find(|(_, length)| *length == 0).unwrap();
            let mut recorded_position = 100;
            match doubt {
                "corrupt" => assert!(machine.disk.flip_bit(&file("summary"), 999)),
                "opened by 0.5.0" => machine.disk.remove_file(&guard).await.unwrap(),
                _ => recorded_position += 1,
            }
            let (zone, _) = ready(Opening { recorded_position, ..machine.opening(settings()) }).await;
            assert_eq!(zone.opening(), None, "{doubt}");
            assert_eq!(zone.copy_state(&locators[0]), CopyState::Present, "{doubt}");
            zone.close().await;
            assert!(machine.open(settings()).await.opening().is_some(), "{doubt}: it has a new summary");
        });
    }
}
