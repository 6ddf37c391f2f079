//! Behaviour specific to the embedded engine: group commit, failing disks, file reuse and space reclamation.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::common::{DIRECTORY, Machine, PresenceFlag, ready, small};
use cairn_disk::Disk;
use cairn_testkit::sim_disk::{Operation, SimDisk};
use cairn_testkit::sim_environment::simulate;
use cairn_testkit::zone_conformance::{WRITER, chunk_id, delete, expect, payload, put, scan};
use cairn_zone::embedded::format::RecordAddress;
use cairn_zone::embedded::{EmbeddedZone, OpenError, Opening, Presence, Settings};
use cairn_zone::{Zone, ZoneError};
use futures::future::{BoxFuture, join_all};

fn no_reserve() -> Settings {
    Settings { reserve_bytes: 0, ..small() }
}

fn generation(locator: &cairn_types::Locator) -> u64 {
    RecordAddress::decode(locator).expect("our own").generation
}

#[test]
fn group_commit_shares_syncs_and_does_not_delay_a_lone_writer() {
    simulate(async {
        let mut machine = Machine::new(1);
        let zone = machine.open(Settings { segment_bytes: 4 << 20, ..no_reserve() }).await;
        put(&zone, chunk_id(0), &payload(0, 100)).await;
        let before = machine.disk.operations();
        let start = tokio::time::Instant::now();
        put(&zone, chunk_id(1), &payload(1, 100)).await;
        assert_eq!(machine.disk.operations() - before, 2, "one write, one sync");
        assert_eq!(start.elapsed(), Duration::ZERO, "nothing to wait for");

        machine.disk.set_delay_max(Duration::from_millis(5));
        let before = machine.disk.operations();
        join_all((0..100).map(|number| {
            let zone = &zone;
            async move { put(zone, chunk_id(number), &payload(number, 1000)).await }
        }))
        .await;
        let operations = machine.disk.operations() - before;
        assert!(operations <= 20, "{operations} writes and syncs for 100 writers");
        zone.close().await;
    });
}

#[test]
fn a_failed_sync_takes_the_zone_offline_until_it_is_reopened() {
    simulate(async {
        for deleting in [false, true] {
            let mut machine = Machine::new(2);
            let zone = machine.open(no_reserve()).await;
            let bytes = payload(1, 5000);
            let first = put(&zone, chunk_id(1), &bytes).await;
            let fault = machine.disk.fail(Path::new(DIRECTORY), &[Operation::Sync], io::ErrorKind::Other, 1);
            let result = if deleting {
                delete(&zone, &first, chunk_id(1)).await
            } else {
                zone.write(WRITER, chunk_id(2), vec![bytes.clone()]).await.map(|_| ())
            };
            assert!(matches!(&result, Err(ZoneError::Offline(message)) if message.starts_with("syncing a ")), "{result:?}");
            machine.disk.lift(fault);
            let operations = machine.disk.operations();
            assert!(matches!(zone.write(WRITER, chunk_id(3), vec![bytes.clone()]).await, Err(ZoneError::Offline(_))));
            assert!(matches!(zone.read(&first, chunk_id(1), 0, 10).await, Err(ZoneError::Offline(_))));
            assert!(matches!(delete(&zone, &first, chunk_id(1)).await, Err(ZoneError::Offline(_))));
            assert_eq!(zone.incarnation(), None);
            zone.close().await;
            assert_eq!(machine.disk.operations(), operations, "nothing is written or synced again, not even at closing");

            let zone = machine.open(no_reserve()).await;
            if deleting {
                delete(&zone, &first, chunk_id(1)).await.expect("deleting again");
            } else {
                expect(&zone, &first, chunk_id(1), &bytes).await;
            }
            put(&zone, chunk_id(4), &bytes).await;
            zone.close().await;
        }
    });
}

/// Linux marks the pages of a failed sync clean. Data that an open finds in the page cache may never reach the disk unless it is
/// rewritten.
#[test]
fn pages_left_by_a_failed_sync_are_rewritten() {
    simulate(async {
        for earlier in 1..4 {
            let mut machine = Machine::new(20 + earlier);
            let zone = machine.open(no_reserve()).await;
            for number in 0..earlier {
                put(&zone, chunk_id(number), &payload(number, 5000)).await;
            }
            let fault = machine.disk.fail_sync_and_forget(Path::new(DIRECTORY), 1);
            let result = zone.write(WRITER, chunk_id(60), vec![payload(60, 5000)]).await;
            assert!(matches!(result, Err(ZoneError::Offline(_))), "{result:?}");
            machine.disk.lift(fault);
            zone.close().await;
            machine.disk = machine.disk.kill();

            let zone = machine.open(no_reserve()).await;
            let listed = scan(&zone, 10).await;
            let position = zone.position();
            machine.disk = machine.disk.crash();
            let zone = machine.open(no_reserve()).await;
            assert_eq!(scan(&zone, 10).await, listed, "recovered records survive power loss");
            assert_eq!(zone.position(), position);
            for found in listed {
                let number = (0..100).find(|number| chunk_id(*number) == found.id).expect("one of ours");
                expect(&zone, &found.locator, found.id, &payload(number, usize::try_from(found.length).expect("small"))).await;
            }
            zone.close().await;
        }
    });
}

/// A write and a deletion change the same file. The kernel reports a failed sync only to its caller and marks the other's pages
/// clean too, so the next sync must not report success.
#[test]
fn a_failed_sync_fails_all_changes_to_that_file() {
    let mut failed = 0;
    let mut confirmed = 0;
    for seed in 0..150 {
        simulate(async {
            let mut machine = Machine::new(seed);
            let zone = machine.open(no_reserve()).await;
            let old = put(&zone, chunk_id(1), &payload(1, 5000)).await;
            machine.disk.set_delay_max(Duration::from_millis(2));
            machine.disk.fail_sync_and_forget(Path::new(DIRECTORY), 3);
            let (deleted, written) =
                futures::join!(delete(&zone, &old, chunk_id(1)), zone.write(WRITER, chunk_id(2), vec![payload(2, 5000)]));
            machine.disk.lift_all();
            machine.disk = machine.disk.crash();
            zone.close().await;
            let zone = machine.open(no_reserve()).await;
            if deleted.is_ok() {
                let result = zone.read(&old, chunk_id(1), 0, 10).await;
                assert!(matches!(result, Err(ZoneError::NotFound)), "seed {seed}: a confirmed deletion came back");
            }
            if let Ok(placed) = &written {
                expect(&zone, &placed.locator, chunk_id(2), &payload(2, 5000)).await;
            }
            confirmed += u32::from(deleted.is_ok()) + u32::from(written.is_ok());
            failed += u32::from(deleted.is_err()) + u32::from(written.is_err());
            zone.close().await;
        });
    }
    assert!(confirmed > 50 && failed > 50, "{confirmed} confirmed and {failed} failed show nothing");
}

async fn closed_with_one_chunk() -> (Machine, cairn_types::Locator) {
    let mut machine = Machine::new(3);
    let zone = machine.open(no_reserve()).await;
    let locator = put(&zone, chunk_id(1), &payload(1, 10)).await;
    zone.close().await;
    (machine, locator)
}

/// L6, L7: the segments cannot decide that an absent zone has lost its data. It may return at any moment.
#[test]
fn a_moved_directory_is_neither_behind_nor_recreated() {
    simulate(async {
        let (mut machine, locator) = closed_with_one_chunk().await;
        let path = Path::new("/data/gland");
        let aside = Path::new("/data/aside");
        machine.disk.boot().rename(path, aside).await.expect("moving it away");
        // The recorded position lags, and a new zone has none.
        for recorded_position in [1, 0] {
            let opened = machine.try_open(no_reserve(), recorded_position).await;
            assert!(matches!(opened, Err(OpenError::Io(_))), "an absent zone was evaluated, with {recorded_position} recorded");
            assert!(machine.disk.boot().metadata(path).await.is_err(), "a directory was made in its place");
        }
        machine.disk.boot().rename(aside, path).await.expect("putting it back");
        expect(&machine.open(no_reserve()).await, &locator, chunk_id(1), &payload(1, 10)).await;
    });
}

/// Reports the zone as present and moves a directory at that moment.
struct MovedWhenChecked(SimDisk, &'static Path, &'static Path);

impl Presence for MovedWhenChecked {
    fn check(&self) -> BoxFuture<'_, io::Result<()>> {
        self.0.rename(self.1, self.2)
    }
}

#[test]
fn a_directory_that_comes_or_goes_while_it_is_opened_is_refused() {
    simulate(async {
        let (mut machine, locator) = closed_with_one_chunk().await;
        let path = Path::new("/data/gland");
        let aside = Path::new("/data/aside");
        for recorded_position in [1, 0] {
            for (from, to) in [(path, aside), (aside, path)] {
                let presence = Arc::new(MovedWhenChecked(machine.disk.boot(), from, to));
                let opened = EmbeddedZone::open(Opening { presence, recorded_position, ..machine.opening(no_reserve()) }).await;
                assert!(matches!(opened, Err(OpenError::Refused(_))), "moved to {to:?}, with {recorded_position} recorded");
            }
        }
        expect(&machine.open(no_reserve()).await, &locator, chunk_id(1), &payload(1, 10)).await;
    });
}

#[test]
fn writes_are_acknowledged_only_while_the_directory_is_present() {
    simulate(async {
        let mut machine = Machine::new(3);
        let here = Arc::new(PresenceFlag::default());
        let opening = Opening { presence: here.clone(), ..machine.opening(no_reserve()) };
        let (zone, _) = ready(opening).await;
        let locator = put(&zone, chunk_id(1), &payload(1, 10)).await;
        here.0.store(true, Ordering::SeqCst);
        let result = zone.write(WRITER, chunk_id(2), vec![payload(2, 10)]).await;
        assert!(matches!(&result, Err(ZoneError::Offline(message)) if message.contains("gone")), "{result:?}");
        assert!(matches!(zone.read(&locator, chunk_id(1), 0, 1).await, Err(ZoneError::Offline(_))), "and it stays offline");
        zone.close().await;

        // An administrator empties or removes the directory. A sync of the removed file still succeeds (L6).
        for only_files in [true, false] {
            let here = Arc::new(PresenceFlag::default());
            let opening = Opening { presence: here, ..machine.opening(no_reserve()) };
            let (zone, _) = ready(opening).await;
            put(&zone, chunk_id(1), &payload(1, 10)).await;
            if only_files {
                let disk = machine.disk.boot();
                for (path, _) in machine.files() {
                    disk.remove_file(&path).await.expect("removing");
                }
            } else {
                machine.disk.remove_tree(Path::new(DIRECTORY));
            }
            let result = zone.write(WRITER, chunk_id(2), vec![payload(2, 10)]).await;
            let expected_message = if only_files { "file was removed" } else { "segments was removed" };
            assert!(matches!(&result, Err(ZoneError::Offline(message)) if message.contains(expected_message)), "{result:?}");
            zone.close().await;
        }
    });
}

#[test]
fn a_hung_sync_blocks_its_writer_but_not_reads() {
    simulate(async {
        let mut machine = Machine::new(4);
        let zone = Arc::new(machine.open(no_reserve()).await);
        let bytes = payload(1, 5000);
        let locator = put(&*zone, chunk_id(1), &bytes).await;
        let fault = machine.disk.hang(Path::new(DIRECTORY), &[Operation::Sync]);
        let writing = tokio::spawn({
            let zone = zone.clone();
            let bytes = bytes.clone();
            async move { put(&*zone, chunk_id(2), &bytes).await }
        });
        tokio::time::sleep(Duration::from_secs(60)).await;
        assert!(!writing.is_finished(), "a response before the sync");
        let position = zone.position();
        expect(&*zone, &locator, chunk_id(1), &bytes).await;
        machine.disk.lift(fault);
        writing.await.expect("it goes on");
        assert_eq!(zone.position(), position + 1);
        zone.close().await;
    });
}

/// Writes chunks until this many segments are full, and returns them.
async fn through_segments(zone: &EmbeddedZone, segments: u64) -> Vec<(cairn_types::ChunkId, cairn_types::Locator)> {
    let mut chunks = Vec::new();
    let mut number = 0;
    loop {
        let locator = put(zone, chunk_id(number), &payload(number, 60_000)).await;
        let begun = generation(&locator);
        chunks.push((chunk_id(number), locator));
        number += 1;
        if begun > segments {
            return chunks;
        }
    }
}

#[test]
fn empty_segments_are_reused_and_spares_come_first() {
    simulate(async {
        let mut machine = Machine::new(5);
        let settings = Settings { reserve_bytes: 1024 * 1024, prewrite_bytes_per_second: 1 << 20, ..small() };
        let zone = machine.open(settings.clone()).await;
        let idle = machine.files().len();
        tokio::time::sleep(Duration::from_secs(60)).await;
        assert_eq!(machine.files().len(), idle, "an idle zone fills no reserve");

        let chunks = through_segments(&zone, 4).await;
        tokio::time::sleep(Duration::from_secs(60)).await;
        let before: Vec<PathBuf> = machine.files().into_iter().map(|(path, _)| path).collect();
        // 4 sealed, 1 active, 2 spare.
        assert_eq!(before.len(), 7, "{before:?}");
        let (last, dead) = chunks.split_last().expect("some");
        for (id, locator) in dead {
            delete(&zone, locator, *id).await.expect("deleting");
        }
        tokio::time::sleep(Duration::from_secs(60)).await;
        assert_eq!(machine.files().len(), 3, "the reserve is full, so dead files are removed: {:?}", machine.files());

        // The next segment is a spare: no new file appears and no length changes.
        let lengths = machine.files();
        let again = through_segments(&zone, generation(&last.1)).await;
        assert!(generation(&again.last().expect("some").1) > generation(&last.1));
        assert!(machine.files().iter().take(3).all(|file| before.contains(&file.0)), "{:?} {lengths:?}", machine.files());
        for (id, locator) in dead {
            assert!(matches!(zone.read(locator, *id, 0, 10).await, Err(ZoneError::NotFound)), "an old locator, a new generation");
            delete(&zone, locator, *id).await.expect("gone already");
        }
        assert_eq!(scan(&zone, 100).await.len(), again.len() + 1);
        zone.close().await;
        let zone = machine.open(settings).await;
        assert_eq!(scan(&zone, 100).await.len(), again.len() + 1);
        zone.close().await;
    });
}

#[test]
fn a_zone_of_large_chunks_writes_nothing_twice() {
    simulate(async {
        let mut machine = Machine::new(5);
        let settings = Settings {
            segment_bytes: 4 << 20,
            reserve_bytes: 4 << 20,
            chunk_bytes_max: 1 << 20,
            queue_bytes_max: 4 << 20,
            prewrite_bytes_per_second: 1 << 20,
            ..small()
        };
        let zone = machine.open(settings).await;
        for number in 0..10 {
            put(&zone, chunk_id(number), &payload(number, 1_000_000)).await;
            tokio::time::sleep(Duration::from_secs(60)).await;
        }
        let files = machine.files().len();
        assert_eq!(files, 3, "two sealed and one in use: {:?}", machine.files());
        for number in 10..40 {
            put(&zone, chunk_id(number), &payload(number, 1000)).await;
        }
        tokio::time::sleep(Duration::from_secs(60)).await;
        assert_eq!(machine.files().len(), files + 1, "small ones have one in reserve: {:?}", machine.files());
        zone.close().await;
    });
}

#[test]
fn the_position_stays_when_everything_is_deleted() {
    simulate(async {
        let mut machine = Machine::new(6);
        let mut position = 0;
        for round in 0..4 {
            let zone = machine.open(no_reserve()).await;
            assert_eq!(zone.position(), position, "round {round}");
            for (id, locator) in through_segments(&zone, round * 3 + 2).await {
                delete(&zone, &locator, id).await.expect("deleting");
            }
            position = zone.position();
            tokio::time::sleep(Duration::from_secs(1)).await;
            zone.close().await;
            assert!(machine.files().len() <= 2, "what is dead is removed: {:?}", machine.files());
            machine.disk = if round % 2 == 0 { machine.disk.kill() } else { machine.disk.crash() };
        }
    });
}

#[test]
fn a_deletion_frees_space_immediately() {
    simulate(async {
        let mut machine = Machine::new(7);
        machine.disk.set_capacity(Path::new("/data"), Some(10_000_000));
        let zone = machine.open(no_reserve()).await;
        let mut chunks = Vec::new();
        for number in 0..4 {
            chunks.push((put(&zone, chunk_id(number), &payload(number, 100_000)).await, chunk_id(number)));
        }
        let before = zone.usage().await.expect("usage").free_bytes.expect("known");
        delete(&zone, &chunks[1].0, chunks[1].1).await.expect("deleting");
        tokio::time::sleep(Duration::from_secs(1)).await;
        let freed = zone.usage().await.expect("usage").free_bytes.expect("known") - before;
        assert_eq!(freed, 24 * 4096, "25 blocks but one");
        zone.close().await;
    });
}

#[test]
fn a_closed_zone_is_unavailable() {
    simulate(async {
        let mut machine = Machine::new(8);
        let zone = machine.open(small()).await;
        let locator = put(&zone, chunk_id(1), &payload(1, 10)).await;
        zone.close().await;
        zone.close().await;
        assert!(matches!(zone.write(WRITER, chunk_id(1), Vec::new()).await, Err(ZoneError::Offline(_))));
        assert!(matches!(zone.read(&locator, chunk_id(1), 0, 1).await, Err(ZoneError::Offline(_))));
        assert!(matches!(delete(&zone, &locator, chunk_id(1)).await, Err(ZoneError::Offline(_))));
        assert!(zone.enumerate(WRITER, None, 1).await.is_err() && zone.usage().await.is_err());
        assert_eq!(zone.incarnation(), None);
    });
}

#[test]
fn closing_completes_all_queued_requests() {
    simulate(async {
        let mut machine = Machine::new(9);
        machine.disk.set_delay_max(Duration::from_millis(5));
        let zone = Arc::new(machine.open(small()).await);
        let writes: Vec<_> = (0..50)
            .map(|number| {
                let zone = zone.clone();
                tokio::spawn(async move { zone.write(WRITER, chunk_id(number), vec![payload(number, 30_000)]).await })
            })
            .collect();
        tokio::time::sleep(Duration::from_millis(3)).await;
        zone.close().await;
        let mut confirmed = 0;
        for write in writes {
            match write.await.expect("a response") {
                Ok(_) => confirmed += 1,
                Err(ZoneError::Offline(_)) => {}
                Err(other) => panic!("{other}"),
            }
        }
        assert!(confirmed > 0);
        let zone = machine.open(small()).await;
        assert!(scan(&zone, 100).await.len() >= confirmed);
        zone.close().await;
    });
}
