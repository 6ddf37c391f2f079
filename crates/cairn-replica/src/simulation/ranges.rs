//! Tests of small ranges: the requests that they cost, their hedged reads and their use of the chunk cache.

use std::ops::Range;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cairn_types::ZoneIndex;
use tokio::time::{Instant, timeout};

use super::checker::body;
use super::drivers::{Fixture, read_to_end};
use super::frames::{LAYOUTS, LENGTH, damage, stored};
use super::zone::{Health, parse, volume_of};
use crate::catalog_port::Layout;
use crate::zones::latency::Latency;

const CACHE: usize = 8 << 20;
const FAR: Duration = Duration::from_millis(20);

/// Verifies these ranges of object 1, and returns the time of the slowest.
async fn read(fixture: &Fixture, ranges: impl IntoIterator<Item = Range<usize>>) -> Duration {
    let blob = fixture.blobs(1).await.remove(0);
    let expected = body(1, LENGTH);
    let mut slowest = Duration::ZERO;
    for range in ranges {
        let began = Instant::now();
        let reader = fixture.reader(&blob, range.start as u64..range.end as u64).unwrap();
        assert!(read_to_end(reader).await.unwrap() == expected[range]);
        slowest = slowest.max(began.elapsed());
    }
    slowest
}

/// Ranges in each of the five data shards in turn.
fn in_each_shard(count: usize) -> impl Iterator<Item = Range<usize>> {
    (0..count).map(|number| number % 5 * (LENGTH / 5) + 1_000).map(|start| start..start + 100)
}

/// An erasure-coded object in zones at these distances, whose latencies the gateway knows.
async fn coded_at(distances: [Duration; 3]) -> Fixture {
    let fixture = stored(Layout::ErasureCoded, 0).await;
    fixture.zones.iter().zip(distances).for_each(|(zone, distance)| zone.state.lock().distance = distance);
    read(&fixture, in_each_shard(200)).await;
    fixture.operations();
    fixture
}

#[tokio::test(start_paused = true)]
async fn a_range_in_a_distant_shard_costs_one_request() {
    for distances in [[Duration::ZERO, FAR, FAR], [Duration::ZERO, Duration::ZERO, FAR]] {
        let fixture = coded_at(distances).await;
        read(&fixture, in_each_shard(200)).await;
        assert_eq!(fixture.operations().iter().sum::<u64>(), 200, "{distances:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn every_range_on_a_stalled_disk_is_hedged() {
    let fixture = coded_at([Duration::ZERO, FAR, FAR]).await;
    let (ordinal, zone) = Layout::ErasureCoded.slots(0)[1];
    let (_, serial) = parse(&fixture.blobs(1).await[0].content.replica(ordinal, zone).unwrap().locator);
    fixture.zones[zone.get()].state.lock().stalled_volumes = [volume_of(serial)].into();
    let slowest = read(&fixture, in_each_shard(100)).await;
    assert!(slowest < FAR * 8, "{slowest:?}");
    assert_eq!(fixture.replicator.counters().reads_hedged.load(Ordering::Relaxed), 20);
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_read_can_only_make_a_zone_look_slower() {
    let fixture = stored(Layout::ThreeCopies, 0).await;
    let zone = ZoneIndex(1);
    fixture.zones[1].state.lock().distance = FAR;
    let blob = fixture.blobs(1).await.remove(0);
    let zones = fixture.replicator.zones();
    let typical_after = async |waited| {
        let _ = timeout(waited, zones.read(zone, blob.content.replica(0, zone).unwrap(), blob.chunk_id(0), 0, 1)).await;
        zones.with_read_latency(zone, 1, Latency::typical)
    };
    assert_eq!(typical_after(FAR / 10).await, None);
    let typical = typical_after(FAR * 10).await;
    assert!(typical >= Some(FAR));
    assert_eq!(typical_after(FAR / 10).await, typical);
    fixture.zones[1].set_health(Health::Hung);
    assert!(typical_after(FAR * 10).await > typical);
}

#[tokio::test(start_paused = true)]
async fn an_unaligned_range_is_cached_on_its_third_read() {
    for layout in LAYOUTS {
        let fixture = stored(layout, CACHE).await;
        for range in [100_000..165_536, LENGTH - 10..LENGTH - 1] {
            for reads in 1..=4 {
                fixture.operations();
                read(&fixture, [range.clone()]).await;
                assert_eq!(fixture.operations() == [0; 3], reads == 4, "{layout:?}, read {reads} of {range:?}");
            }
        }
    }
}

/// The second frame of every shard is corrupt. The range is in a first one, but its frame of the chunk overlaps both.
#[tokio::test(start_paused = true)]
async fn b11_a_range_beside_a_lost_frame_stays_readable_when_the_cache_wants_it() {
    let fixture = damage(stored(Layout::ErasureCoded, CACHE).await, |_| 1).await;
    read(&fixture, std::iter::repeat_n(200_000..200_100, 4)).await;
    assert_eq!(fixture.replicator.counters().bytes_from_cache.load(Ordering::Relaxed), 0);
}
