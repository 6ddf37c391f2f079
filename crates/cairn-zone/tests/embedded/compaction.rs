//! Disk usage after nearly everything is deleted, and how compaction reclaims the rest. The tests play the compactor: they
//! rewrite the chunks that the zone lists as sparse and delete the originals.

use std::path::Path;
use std::time::Duration;

use crate::common::{DIRECTORY, Machine, small};
use cairn_testkit::sim_disk::Operation;
use cairn_testkit::sim_environment::simulate;
use cairn_testkit::zone_conformance::{WRITER, chunk_id, payload};
use cairn_types::{ChunkId, Locator, SessionId};
use cairn_zone::embedded::{EmbeddedZone, OpenError, Settings};
use cairn_zone::{Found, Zone, ZoneError};
use futures::future::join_all;

const BLOCK: usize = 4096;

/// Disk usage of the segments with hole punching. Blocks of zeros count as holes, and no payload here contains one.
fn held(machine: &Machine) -> u64 {
    let files = machine.disk.backup(Path::new(DIRECTORY));
    let blocks = files.values().flat_map(|bytes| bytes.chunks(BLOCK)).filter(|block| block.iter().any(|byte| *byte != 0));
    blocks.count() as u64 * BLOCK as u64
}

async fn listed(zone: &EmbeddedZone, is_sparse: bool) -> Vec<Found> {
    let mut all = Vec::new();
    let mut from = None;
    loop {
        let page = if is_sparse { zone.sparse(from, 5).await } else { zone.enumerate(SessionId(0), from, 100).await };
        let page = page.expect("a page");
        all.extend(page.found);
        from = page.next;
        if from.is_none() {
            return all;
        }
    }
}

/// Compacts the sparse segments and returns the number of chunks moved.
async fn compact(zone: &EmbeddedZone) -> usize {
    let found = listed(zone, true).await;
    for Found { id, locator, length, .. } in &found {
        let bytes = zone.read(locator, *id, 0, usize::try_from(*length).expect("short")).await.expect("a live chunk");
        zone.rewrite(WRITER, *id, vec![bytes]).await.expect("the copy");
        zone.delete(&[(locator.clone(), *id)]).await.remove(0).expect("the old one");
    }
    // Another worker removes retired files.
    tokio::time::sleep(Duration::from_secs(60)).await;
    found.len()
}

async fn write(zone: &EmbeddedZone, numbers: std::ops::Range<u64>, length: usize) -> Vec<(Locator, ChunkId)> {
    join_all(numbers.map(|number| async move {
        let placed = zone.write(WRITER, chunk_id(number), vec![payload(number, length)]).await.expect("written");
        (placed.locator, chunk_id(number))
    }))
    .await
}

fn settings() -> Settings {
    Settings { segment_bytes: 1 << 20, reserve_bytes: 0, ..small() }
}

/// ADR 5, "Space": however much was deleted, disk usage is at most four thirds of the live records, plus the newest segments.
#[test]
fn compaction_bounds_disk_usage_by_live_data() {
    const CHUNKS: u64 = 3000;
    const KEPT_ONE_IN: u64 = 50;
    simulate(async {
        // One-block records, which cannot be punched, and larger ones.
        for (length, record) in [(3_000, 4_096), (20_000, 20_480)] {
            let mut machine = Machine::new(length as u64);
            let zone = machine.open(settings()).await;
            let mut chunks = Vec::new();
            for start in (0..CHUNKS).step_by(500) {
                chunks.extend(write(&zone, start..start + 500, length).await);
            }
            let dead: Vec<_> =
                (0..).zip(&chunks).filter(|(at, _)| at % KEPT_ONE_IN != 7).map(|(_, chunk)| chunk.clone()).collect();
            for result in zone.delete(&dead).await {
                result.expect("deleted");
            }
            tokio::time::sleep(Duration::from_secs(60)).await;
            let live = CHUNKS / KEPT_ONE_IN * record;
            let newest = 2 * settings().segment_bytes;
            let before = held(&machine);
            assert!(before > 3 * (live + newest), "{length}: only {before} bytes before compaction");
            // The previously newest segment becomes eligible once others have started.
            let moved = [compact(&zone).await, compact(&zone).await, compact(&zone).await];
            assert!(moved[0] > 40 && moved[1] < 30 && moved[2] == 0, "{length}: {moved:?} chunks were moved");
            let after = held(&machine);
            assert!(after <= live * 4 / 3 + newest, "{length}: {after} bytes are held for {live}, {before} before");
            for number in (7..CHUNKS).step_by(1000) {
                let found: Vec<_> = listed(&zone, false).await.into_iter().filter(|found| found.id == chunk_id(number)).collect();
                let read = zone.read(&found[0].locator, chunk_id(number), 0, length).await;
                assert_eq!((found.len(), read.expect("readable")), (1, payload(number, length)));
            }
            zone.close().await;
        }
    });
}

/// Mostly live segments and the newest segment are not offered for compaction. Offered segments stay offered after a restart.
#[test]
fn mostly_live_segments_are_not_compacted() {
    simulate(async {
        let mut machine = Machine::new(3);
        let zone = machine.open(settings()).await;
        let chunks = write(&zone, 0..600, 8_000).await;
        assert_eq!(listed(&zone, true).await, Vec::new(), "all live");
        // A fifth of the chunks: a fifth of a half is dead blocks.
        let some: Vec<_> = chunks.iter().step_by(5).cloned().collect();
        zone.delete(&some).await;
        assert_eq!(listed(&zone, true).await, Vec::new(), "mostly live");
        let most: Vec<_> = chunks.iter().skip(1).step_by(5).chain(chunks.iter().skip(2).step_by(5)).cloned().collect();
        zone.delete(&most).await;
        let sparse = listed(&zone, true).await;
        assert!(sparse.len() > 150, "{} chunks of half-empty segments", sparse.len());
        let newest = chunks.last().expect("the last").1;
        assert!(sparse.iter().all(|found| found.id != newest), "the newest segment cannot be retired");
        zone.close().await;
        let zone = machine.open(settings()).await;
        let again = listed(&zone, true).await;
        assert!(sparse.iter().all(|found| again.contains(found)), "the same, and what was the newest one then");
        zone.close().await;
        let zone = machine.open(Settings { sparse_percent: 100, ..settings() }).await;
        assert_eq!(listed(&zone, true).await, Vec::new(), "turned off");
        zone.close().await;
    });
}

/// Writes chunks of 100,000 bytes that start with this many zeros.
async fn write_with_zeros(zone: &EmbeddedZone, zeros: usize) -> (Vec<(Locator, ChunkId)>, Vec<bytes::Bytes>) {
    let mut chunks = Vec::new();
    let mut payloads = Vec::new();
    for number in 0..40 {
        let bytes = [vec![0; zeros], payload(number, 100_000 - zeros).to_vec()].concat();
        payloads.push(bytes::Bytes::from(bytes));
        let placed = zone.write(WRITER, chunk_id(number), vec![payloads[payloads.len() - 1].clone()]).await.expect("written");
        chunks.push((placed.locator, chunk_id(number)));
    }
    (chunks, payloads)
}

/// Restores the payloads punched since `before` and keeps the deletion marks, as a crash between the two would.
fn unpunch(machine: &Machine, before: &std::collections::BTreeMap<std::path::PathBuf, Vec<u8>>) {
    let mut files = machine.disk.backup(Path::new(DIRECTORY));
    for (path, bytes) in &mut files {
        let Some(before) = before.get(path) else { continue };
        for (block, old) in bytes.chunks_mut(BLOCK).zip(before.chunks(BLOCK)) {
            if block.iter().all(|byte| *byte == 0) {
                block.copy_from_slice(&old[..block.len()]);
            }
        }
    }
    machine.disk.restore(Path::new(DIRECTORY), &files);
}

/// Space that a crash left unpunched is reclaimed after the next open.
#[test]
fn space_left_by_a_crash_is_reclaimed() {
    simulate(async {
        // A payload that starts with zeros looks punched at its start.
        for zeros in [0, 8_192] {
            let mut machine = Machine::new(4);
            let zone = machine.open(settings()).await;
            let (chunks, payloads) = write_with_zeros(&zone, zeros).await;
            zone.close().await;
            let full = machine.disk.backup(Path::new(DIRECTORY));
            let zone = machine.open(settings()).await;
            let dead: Vec<_> = (0..).zip(&chunks).filter(|(at, _)| at % 4 != 0).map(|(_, chunk)| chunk.clone()).collect();
            for result in zone.delete(&dead).await {
                result.expect("deleted");
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
            zone.close().await;
            let punched = held(&machine);
            unpunch(&machine, &full);
            let kept = held(&machine);
            assert!(kept > punched + 1_000_000, "only {kept} bytes before, and {punched} when punched");
            let zone = machine.open(settings()).await;
            tokio::time::sleep(Duration::from_secs(5)).await;
            let opened = held(&machine);
            assert!(opened <= punched, "{opened} of {kept} bytes remain, and {punched} when punched");
            let live: Vec<_> = listed(&zone, false).await.into_iter().map(|found| (found.locator, found.id)).collect();
            assert_eq!(live.len(), chunks.len() - dead.len());
            for (locator, id) in live {
                let at = chunks.iter().position(|chunk| *chunk == (locator.clone(), id)).expect("one of them");
                assert_eq!(zone.read(&locator, id, 0, 100_000).await.expect("readable"), payloads[at]);
            }
            zone.close().await;
        }
    });
}

/// A record that only the index marks as deleted is not punched. The index may be wrong, and punching cannot be undone.
#[test]
fn a_record_with_a_live_header_is_not_punched() {
    simulate(async {
        let mut machine = Machine::new(5);
        let zone = machine.open(settings()).await;
        let (chunks, _) = write_with_zeros(&zone, 0).await;
        zone.close().await;
        let full = machine.disk.backup(Path::new(DIRECTORY));
        let zone = machine.open(settings()).await;
        let dead: Vec<_> = (0..).zip(&chunks).filter(|(at, _)| at % 4 != 0).map(|(_, chunk)| chunk.clone()).collect();
        for result in zone.delete(&dead).await {
            result.expect("deleted");
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
        zone.close().await;
        unpunch(&machine, &full);
        // The records' state words are restored, and the index keeps its marks.
        let mut files = machine.disk.backup(Path::new(DIRECTORY));
        for (path, bytes) in &mut files {
            let Some(before) = full.get(path) else { continue };
            for (block, old) in bytes.chunks_mut(BLOCK).zip(before.chunks(BLOCK)) {
                if old.starts_with(b"CAIRNREC") {
                    block.copy_from_slice(old);
                }
            }
        }
        machine.disk.restore(Path::new(DIRECTORY), &files);
        let kept = held(&machine);
        let zone = machine.open(settings()).await;
        tokio::time::sleep(Duration::from_secs(5)).await;
        assert_eq!(held(&machine), kept);
        zone.close().await;
    });
}

/// Writes 1,000 chunks and deletes three of four.
async fn delete_most(zone: &EmbeddedZone) {
    let chunks = write(zone, 0..1000, 20_000).await;
    let dead: Vec<_> = (0..).zip(&chunks).filter(|(at, _)| at % 4 != 0).map(|(_, chunk)| chunk.clone()).collect();
    for result in zone.delete(&dead).await {
        result.expect("deleted");
    }
}

/// Without hole punching, each open tries it once and then stops.
#[test]
fn opening_is_cheap_without_hole_punching() {
    simulate(async {
        let mut machine = Machine::new(6);
        machine.disk.fail(Path::new(DIRECTORY), &[Operation::Punch], std::io::ErrorKind::Unsupported, 1);
        let zone = machine.open(settings()).await;
        delete_most(&zone).await;
        zone.close().await;
        for _ in 0..3 {
            let before = machine.disk.operations();
            let zone = machine.open(settings()).await;
            tokio::time::sleep(Duration::from_secs(60)).await;
            zone.close().await;
            let taken = machine.disk.operations() - before;
            assert!(taken < 500, "{taken} operations of the disk");
        }
    });
}

/// Background reclamation after an open is rate limited.
#[test]
fn reclaiming_after_a_crash_is_rate_limited() {
    simulate(async {
        let mut machine = Machine::new(7);
        let zone = machine.open(settings()).await;
        let fault = machine.disk.fail(Path::new(DIRECTORY), &[Operation::Punch], std::io::ErrorKind::Unsupported, 1);
        delete_most(&zone).await;
        zone.close().await;
        machine.disk.lift(fault);
        let zone = machine.open(settings()).await;
        let opened = machine.disk.operations();
        tokio::time::sleep(Duration::from_millis(1_050)).await;
        // Two marks per record, in its header and in the index, and one sync.
        let second = machine.disk.operations() - opened;
        assert!(second > 2 * 32 && second <= 10 * (32 * 2 + 1), "{second} operations in a second");
        tokio::time::sleep(Duration::from_secs(60)).await;
        let all = machine.disk.operations() - opened;
        assert!(all > 700 * 2, "{all} operations for 750 dead records");
        zone.close().await;
    });
}

/// A failed hole punch is retried.
#[test]
fn a_failed_hole_punch_is_retried() {
    simulate(async {
        let mut machine = Machine::new(6);
        let fault = machine.disk.fail(Path::new(DIRECTORY), &[Operation::Punch], std::io::ErrorKind::Other, 1);
        let zone = machine.open(settings()).await;
        delete_most(&zone).await;
        let kept = held(&machine);
        machine.disk.lift(fault);
        tokio::time::sleep(Duration::from_secs(60)).await;
        let given_back = kept - held(&machine);
        assert!(given_back > 10_000_000, "{given_back} bytes came back, of {kept}");
        zone.close().await;
    });
}

/// An unreadable sparse segment does not block compaction of later segments. A full listing still fails.
#[test]
fn an_unreadable_segment_does_not_block_compaction() {
    simulate(async {
        let mut machine = Machine::new(9);
        let zone = machine.open(settings()).await;
        let chunks = write(&zone, 0..1000, 20_000).await;
        let dead: Vec<_> = (0..).zip(&chunks).filter(|(at, _)| at % 50 != 7).map(|(_, chunk)| chunk.clone()).collect();
        for result in zone.delete(&dead).await {
            result.expect("deleted");
        }
        tokio::time::sleep(Duration::from_secs(60)).await;
        let all = listed(&zone, true).await;
        let first = machine.files().into_iter().next().expect("a file").0;
        let fault = machine.disk.fail(&first, &[Operation::Read], std::io::ErrorKind::Other, 1);
        let some = listed(&zone, true).await;
        assert!(some.len() < all.len() && some.len() + 10 > all.len(), "{} of {}", some.len(), all.len());
        assert!(some.iter().all(|found| all.contains(found)));
        assert!(matches!(zone.enumerate(SessionId(0), None, 100).await, Err(ZoneError::Corrupt(_))));
        machine.disk.lift(fault);
        assert_eq!(listed(&zone, true).await, all);
        zone.close().await;
    });
}

/// A full disk accepts writes again after most chunks are deleted. The reserved space is enough for compaction to free more.
#[test]
fn a_full_disk_gets_its_space_back() {
    const CAPACITY: u64 = 12 << 20;
    simulate(async {
        // The cases: one-block records that cannot be punched; a file system without hole punching; and keeping the last small
        // files, which leaves no space but the reserve.
        for (length, gives_back, kept_last) in [(3_000, true, 0), (20_000, false, 0), (20_000, false, 100), (3_000, true, 500)] {
            let mut machine = Machine::new(11);
            let zone_directory = Path::new(DIRECTORY).parent().expect("the zone's");
            machine.disk.set_capacity(zone_directory, Some(CAPACITY));
            if !gives_back {
                machine.disk.fail(Path::new(DIRECTORY), &[Operation::Punch], std::io::ErrorKind::Unsupported, 1);
            }
            let zone = machine.open(Settings { keep_free_bytes: 1 << 20, ..settings() }).await;
            let mut chunks = Vec::new();
            while let Ok(placed) = zone.write(WRITER, chunk_id(chunks.len() as u64), vec![payload(1, length)]).await {
                chunks.push((placed.locator, chunk_id(chunks.len() as u64)));
            }
            let first = &chunks[..chunks.len() - kept_last];
            let dead: Vec<_> = (0..).zip(first).filter(|(at, _)| at % 20 != 7).map(|(_, chunk)| chunk.clone()).collect();
            for result in zone.delete(&dead).await {
                result.expect("deleted");
            }
            tokio::time::sleep(Duration::from_secs(60)).await;
            let full = zone.write(WRITER, chunk_id(99_999), vec![payload(2, length)]).await;
            assert!(kept_last == 0 || matches!(full, Err(ZoneError::Full(_))), "the disk should still be full: {full:?}");
            let mut moved = Vec::new();
            while moved.last() != Some(&0) {
                moved.push(compact(&zone).await);
                assert!(moved.len() < 20, "{length}: compaction does not terminate: {moved:?}");
            }
            let fit = dead.len() * 3 / 4;
            for number in 0..fit {
                let result = zone.write(WRITER, chunk_id(100_000 + number as u64), vec![payload(2, length)]).await;
                assert!(result.is_ok(), "{length}: {number} of {} fit: {result:?}, {moved:?}", chunks.len());
            }
            zone.close().await;
        }
    });
}

/// A full segment's header and index are overhead too. If that alone made it sparse, compaction would never end.
#[test]
fn compaction_terminates_at_the_lowest_threshold() {
    simulate(async {
        let mut machine = Machine::new(12);
        let refused = machine.try_open(Settings { sparse_percent: 4, ..settings() }, 0).await;
        assert!(matches!(refused, Err(OpenError::Refused(_))));
        let zone = machine.open(Settings { sparse_percent: 5, ..settings() }).await;
        write(&zone, 0..600, 3_000).await;
        tokio::time::sleep(Duration::from_secs(60)).await;
        assert_eq!(compact(&zone).await, 0, "all live");
        zone.close().await;
    });
}
