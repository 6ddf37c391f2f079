//! Tests of the sizes of pieces and chunks, with zones that prefer large pieces and beside other clients.

use std::ops::Range;
use std::sync::LazyLock;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use cairn_types::ZoneIndex;
use cairn_types::frame::FRAME_DATA_LENGTH;
use cairn_zone::ReadSize;
use futures::FutureExt as _;
use tokio::time::Instant;

use super::checker::body;
use super::drivers::{Fixture, read_to_end};
use super::zone::{Health, SimZone, parse, volume_of};
use crate::data_path::read::{BlobReader, Delivered, ReadError};
use crate::replicator::ReplicatorConfig;
use crate::zones::ZonesConfig;

/// Three chunks, of 54, 53 and 53 frames.
const ALL: Range<usize> = 0..10 << 20;
static BODY: LazyLock<Bytes> = LazyLock::new(|| body(1, ALL.end));
/// Room for one chunk, and for the next with its hedged read.
const MEMORY: usize = 160 * FRAME_DATA_LENGTH;
const DOWNLOAD_MEMORY: usize = 24 << 20;

async fn stored(read_size: ReadSize) -> Fixture {
    let zones = [1, 2, 3].map(|seed| SimZone::new(seed).with_chunk_bytes_max(4 << 20));
    zones[1].state.lock().read_size = read_size;
    let config = ReplicatorConfig { read_memory: MEMORY, download_memory: DOWNLOAD_MEMORY, ..ReplicatorConfig::default() };
    let fixture = Fixture::with_zones(zones, ZonesConfig::default(), config).await;
    fixture.put(1, ALL.end).await.unwrap();
    tokio::time::sleep(Duration::from_secs(1)).await;
    fixture
}

async fn reader(fixture: &Fixture, range: &Range<usize>) -> BlobReader {
    fixture.reader(&fixture.blobs(1).await[0], range.start as u64..range.end as u64).unwrap()
}

/// Verifies a range, and returns the number of pieces that it was read in.
async fn pieces(fixture: &Fixture, range: Range<usize>) -> u64 {
    let before = fixture.replicator.reads.load(Ordering::Relaxed);
    assert!(read_to_end(reader(fixture, &range).await).await.unwrap() == BODY[range]);
    fixture.replicator.reads.load(Ordering::Relaxed) - before
}

#[tokio::test(start_paused = true)]
async fn the_zones_preference_decides_the_number_of_requests() {
    for (size, all, inner) in [(ReadSize::Small, 13, 13), (ReadSize::Large, 5, 5), (ReadSize::Whole, 3, 5)] {
        let fixture = stored(size).await;
        fixture.operations();
        assert_eq!((pieces(&fixture, ALL).await, fixture.operations()), (all, [all, 0, 0]), "{size:?}");
        assert_eq!(pieces(&fixture, 1..ALL.end - 1).await, inner, "{size:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_part_that_is_read_ahead_continues_at_the_pace_of_its_client() {
    let fixture = stored(ReadSize::Large).await;
    let pieces = async |bytes, seconds| {
        let before = fixture.replicator.reads.load(Ordering::Relaxed);
        let mut reader = reader(&fixture, &ALL).await.continuing(Delivered { bytes, elapsed: Duration::from_secs(seconds) });
        let first = reader.next().await.unwrap().unwrap();
        // The client receives the rest of the earlier part.
        tokio::time::sleep(Duration::from_secs(2)).await;
        assert!(read_to_end(reader).await.unwrap() == BODY[first.len()..]);
        fixture.replicator.reads.load(Ordering::Relaxed) - before
    };
    assert_eq!(pieces(0, 0).await, 5, "the wait does not make the client slow");
    assert!(pieces(16 << 20, 1).await < 5);
    assert!(pieces(16 << 20, 60).await > 8);
}

#[tokio::test(start_paused = true)]
async fn a_stalled_reader_holds_its_memory_and_blocks_no_other() {
    let fixture = stored(ReadSize::Large).await;
    let mut stalled = reader(&fixture, &ALL).await;
    let free = || fixture.replicator.large_reads.budget.free();
    let mut received = stalled.next().await.unwrap().unwrap().len();
    assert_eq!(free(), MEMORY, "a client that reads little gets small pieces");
    while received < 4 << 20 {
        received += stalled.next().await.unwrap().unwrap().len();
    }
    assert_eq!(free(), MEMORY - (53 + 2 * 53) * FRAME_DATA_LENGTH);
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(pieces(&fixture, ALL).await, 13);
    drop(stalled);
    assert_eq!((pieces(&fixture, ALL).await, free()), (5, MEMORY));
}

#[tokio::test(start_paused = true)]
async fn b1_the_last_frame_of_a_large_piece_is_verified() {
    let fixture = stored(ReadSize::Large).await;
    for stored in fixture.zones[0].state.lock().chunks.values_mut() {
        stored.flip_bit(stored.bytes.len() - 100);
    }
    assert_eq!((pieces(&fixture, ALL).await, fixture.corruption_found()), (5, 3));
}

#[tokio::test(start_paused = true)]
async fn a_large_piece_on_a_stalled_disk_or_in_a_hung_zone_is_hedged() {
    let fixture = stored(ReadSize::Whole).await;
    let (_, serial) = parse(&fixture.blobs(1).await[0].content.replica(1, ZoneIndex(0)).unwrap().locator);
    let hedged = async || {
        let began = Instant::now();
        let hedged = &fixture.replicator.counters().reads_hedged;
        assert_eq!(pieces(&fixture, ALL).await, 3);
        assert!(began.elapsed() < Duration::from_millis(900), "{:?}", began.elapsed());
        hedged.swap(0, Ordering::Relaxed)
    };
    fixture.zones[0].state.lock().stalled_volumes = [volume_of(serial)].into();
    assert_eq!(hedged().await, 1);
    fixture.zones[0].set_health(Health::Hung);
    assert_eq!(hedged().await, 3);
}

#[tokio::test(start_paused = true)]
async fn a_congested_link_pauses_large_pieces() {
    let fixture = stored(ReadSize::Large).await;
    for distance in [Duration::from_millis(1_200), Duration::ZERO] {
        fixture.zones.iter().for_each(|zone| zone.state.lock().distance = distance);
        assert_eq!(pieces(&fixture, ALL).await, 13);
    }
    tokio::time::sleep(Duration::from_secs(31)).await;
    assert_eq!(pieces(&fixture, ALL).await, 5);
}

#[tokio::test(start_paused = true)]
async fn a_large_piece_that_misses_its_deadline_is_resumed_in_small_ones() {
    let fixture = stored(ReadSize::Whole).await;
    let deadline = ZonesConfig::default().read_deadline;
    fixture.zones.iter().for_each(|zone| zone.state.lock().distance = deadline);
    let began = Instant::now();
    assert_eq!(reader(&fixture, &ALL).await.next().await, Some(Err(ReadError::Unavailable)));
    assert!(began.elapsed() < deadline * 2, "{:?}", began.elapsed());
    fixture.zones.iter().for_each(|zone| zone.state.lock().distance = Duration::ZERO);
    assert_eq!(pieces(&fixture, ALL).await, 13);
}

#[tokio::test(start_paused = true)]
async fn paused_downloads_leave_a_fast_one_its_pieces() {
    let fixture = stored(ReadSize::Small).await;
    let mut paused = Vec::new();
    for _ in 0..100 {
        let mut reader = reader(&fixture, &ALL).await;
        reader.next().await.unwrap().unwrap();
        paused.push(reader);
    }
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!((DOWNLOAD_MEMORY / 2..DOWNLOAD_MEMORY).contains(&fixture.replicator.downloads.used()));
    assert_eq!(pieces(&fixture, 0..1 << 20).await, 1);
    let proof = pieces(&fixture, 1..7 << 20).await;
    assert!(pieces(&fixture, 1..ALL.end).await <= proof + 3, "a client that has kept up gets whole pieces");
    drop(paused);
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(fixture.replicator.downloads.used(), 0);
}

#[tokio::test(start_paused = true)]
async fn many_downloads_take_turns_with_whole_pieces_even_if_some_are_not_polled() {
    let fixture = stored(ReadSize::Small).await;
    fixture.zones.iter().for_each(|zone| zone.state.lock().distance = Duration::from_millis(10));
    let mut readers = Vec::new();
    for _ in 0..60 {
        readers.push(reader(&fixture, &(0..1 << 20)).await);
    }
    let before = fixture.replicator.reads.load(Ordering::Relaxed);
    let mut stalled = readers.split_off(50);
    let mut unpolled: Vec<_> = stalled.iter_mut().map(|reader| Box::pin(reader.next())).collect();
    assert!(unpolled.iter_mut().all(|next| next.now_or_never().is_none()));
    for read in futures::future::join_all(readers.into_iter().map(read_to_end)).await {
        assert!(read.unwrap() == BODY[..1 << 20]);
    }
    assert_eq!(fixture.replicator.reads.load(Ordering::Relaxed) - before, 60);
}

#[tokio::test(start_paused = true)]
async fn slow_uploads_leave_a_fast_one_its_chunks() {
    let fixture = stored(ReadSize::Small).await;
    let mut others: Vec<_> = (0..100).map(|_| fixture.replicator.writer(Some(1 << 30)).unwrap()).collect();
    let chunks = async |key| {
        fixture.put(key, ALL.end).await.unwrap();
        fixture.blobs(key).await[0].content.chunks.len()
    };
    assert!(chunks(2).await > 10, "new uploads share the memory");
    for _ in 0..20 {
        let trickles = others.iter_mut().map(async |writer| {
            writer.push(BODY.slice(..1_000)).await.unwrap();
            tokio::time::timeout(Duration::from_millis(100), writer.wait_for_pressure()).await.unwrap_err();
        });
        futures::future::join_all(trickles).await;
    }
    assert_eq!(chunks(3).await, 3);
}
