//! Tests of reads from zones that prefer whole chunks.

use std::ops::Range;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cairn_types::ZoneIndex;

use super::checker::body;
use super::drivers::{Fixture, read_to_end};
use super::gateway::zones_configuration;
use super::zone::{Health, SimZone};
use crate::data_path::read::BlobReader;
use crate::replicator::ReplicatorConfig;

const CHUNK: usize = 512 << 10;
const ALL: Range<usize> = 0..3 * CHUNK;

/// Stores an object of three chunks.
async fn stored(read_memory: usize, prefers_whole_reads: bool) -> Fixture {
    let zones = [1, 2, 3].map(|seed| SimZone::new(seed).with_chunk_bytes_max(CHUNK + 1_000));
    zones[1].state.lock().prefers_whole_reads = prefers_whole_reads;
    let fixture =
        Fixture::with_zones(zones, zones_configuration(), ReplicatorConfig { read_memory, ..ReplicatorConfig::default() }).await;
    fixture.put(1, ALL.end).await.unwrap();
    fixture
}

async fn reader(fixture: &Fixture, range: &Range<usize>) -> BlobReader {
    fixture.reader(&fixture.blobs(1).await[0], range.start as u64..range.end as u64).unwrap()
}

/// Verifies a range, and returns the number of pieces that it was read in.
async fn pieces(fixture: &Fixture, range: Range<usize>) -> u64 {
    let before = fixture.replicator.reads.load(Ordering::Relaxed);
    assert!(read_to_end(reader(fixture, &range).await).await.unwrap() == body(1, ALL.end)[range]);
    fixture.replicator.reads.load(Ordering::Relaxed) - before
}

#[tokio::test(start_paused = true)]
async fn a_chunk_is_read_at_once_only_if_a_zone_prefers_it_and_the_range_covers_it() {
    assert_eq!(pieces(&stored(CHUNK, false).await, ALL).await, 12);
    assert_eq!(pieces(&stored(CHUNK, true).await, ALL).await, 3, "without memory for read-ahead");
    assert_eq!(pieces(&stored(2 * CHUNK, true).await, ALL).await, 3);
    assert_eq!(pieces(&stored(CHUNK, true).await, 1..ALL.end - 1).await, 4 + 1 + 4);
}

#[tokio::test(start_paused = true)]
async fn a_stalled_reader_holds_its_memory_and_blocks_no_other() {
    let fixture = stored(CHUNK, true).await;
    let mut stalled = reader(&fixture, &ALL).await;
    stalled.next().await.unwrap().unwrap();
    assert_eq!(pieces(&fixture, ALL).await, 24);
    drop(stalled);
    assert_eq!(pieces(&fixture, ALL).await, 3);
}

#[tokio::test(start_paused = true)]
async fn b1_a_corrupt_chunk_is_read_again_in_small_pieces() {
    let fixture = stored(CHUNK, true).await;
    fixture.corrupt_copies(ZoneIndex(0));
    assert_eq!(pieces(&fixture, ALL).await, 1 + 12);
}

#[tokio::test(start_paused = true)]
async fn a_hung_zone_pauses_whole_reads() {
    let fixture = stored(CHUNK, true).await;
    fixture.zones[0].set_health(Health::Hung);
    assert_eq!(pieces(&fixture, ALL).await, 1 + 12);
    fixture.zones[0].set_health(Health::Healthy);
    assert_eq!(pieces(&fixture, ALL).await, 12);
    tokio::time::sleep(Duration::from_secs(31)).await;
    assert_eq!(pieces(&fixture, ALL).await, 3);
}
