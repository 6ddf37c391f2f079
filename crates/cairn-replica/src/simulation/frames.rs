//! Tests that reads and jobs combine the good frames of damaged copies and shards (B11).

use std::time::Duration;

use cairn_mutation::{Rule, disable_rule};
use cairn_types::frame::FRAME_DATA_LENGTH;

use super::checker::{Ledger, body, check_quiet};
use super::drivers::Fixture;
use super::gateway::{configuration, zones_configuration};
use super::zone::{Health, SimZone, parse};
use crate::catalog_port::Layout;
use crate::data_path::read::ReadError;
use crate::jobs::audit::{Audit, AuditConfig, Blobs};
use crate::jobs::conversion::{self, BLOBS_CONVERTED, ConversionConfig, Spread, Task};
use crate::jobs::repair::{self, RepairConfig};
use crate::jobs::transfer::{TransferError, read_current};
use crate::redundancy::KnownLoss;
use crate::replicator::ReplicatorConfig;
use crate::zones::ZonesConfig;

/// One chunk. Each of its shards has three frames.
pub(super) const LENGTH: usize = 700_000;
pub(super) const LAYOUTS: [Layout; 2] = [Layout::ThreeCopies, Layout::ErasureCoded];

async fn convert(fixture: &Fixture, layout: Layout) {
    let task = (fixture.blobs(1).await[0].id, Task { layout, spread: Spread::Preferred, references: 1 });
    fixture.replicator.queue_conversions(b"", &[task]).await.unwrap();
    let job = fixture.job(conversion::job, ConversionConfig::default());
    job.tick().await.unwrap();
    assert_eq!(job.counts()[BLOBS_CONVERTED], 1, "to {layout:?}");
}

/// Stores object 1.
pub(super) async fn stored(layout: Layout, chunk_cache_memory: usize) -> Fixture {
    let zones = [1, 2, 3].map(|seed| SimZone::new(seed).with_chunk_bytes_max(1 << 20));
    let limits = ZonesConfig { write_bytes_max: 8 << 20, straggler_bytes_max: 8 << 20, ..zones_configuration() };
    let config = ReplicatorConfig { write_memory: 8 << 20, chunk_cache_memory, ..configuration() };
    let fixture = Fixture::with_zones(zones, limits, config).await;
    fixture.put(1, LENGTH).await.unwrap();
    tokio::time::sleep(Duration::from_secs(1)).await;
    if layout == Layout::ErasureCoded {
        convert(&fixture, layout).await;
    }
    fixture
}

async fn damaged(layout: Layout, frame: fn(usize) -> usize) -> Fixture {
    damage(stored(layout, 0).await, frame).await
}

/// Corrupts one frame in each copy or shard of object 1. `frame` selects it by the slot's position.
pub(super) async fn damage(fixture: Fixture, frame: fn(usize) -> usize) -> Fixture {
    let blob = fixture.blobs(1).await.remove(0);
    assert_eq!(blob.content.chunks.len(), 1);
    for (position, (ordinal, zone)) in blob.content.layout.slots(0).into_iter().enumerate() {
        let (_, serial) = parse(&blob.content.replica(ordinal, zone).unwrap().locator);
        fixture.zones[zone.get()]
            .state
            .lock()
            .chunks
            .get_mut(&serial)
            .unwrap()
            .flip_bit(frame(position) * FRAME_DATA_LENGTH + 100);
    }
    fixture
}

async fn is_readable(fixture: &Fixture) -> bool {
    fixture.read(&fixture.blobs(1).await).await.is_ok_and(|data| data == body(1, LENGTH))
}

async fn repair(fixture: &Fixture) {
    let job = fixture.job(repair::job, RepairConfig { settle: Duration::ZERO, ..RepairConfig::default() });
    for _ in 0..3 {
        job.tick().await.unwrap();
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

fn corrupt_copies(fixture: &Fixture) -> usize {
    fixture.zones.iter().map(|zone| zone.state.lock().chunks.values().filter(|stored| stored.corrupt).count()).sum()
}

#[tokio::test(start_paused = true)]
async fn b11_a_chunk_without_an_intact_copy_is_read_copied_audited_and_repaired() {
    for layout in LAYOUTS {
        let fixture = damaged(layout, |position| position % 3).await;
        let id = fixture.blobs(1).await[0].chunk_id(0);
        assert!(is_readable(&fixture).await, "{layout:?}");
        assert!(read_current(&fixture.replicator, id).await.unwrap().concat() == body(1, LENGTH));
        let audit = Audit::new(fixture.replicator.clone(), AuditConfig::default());
        audit.read_copies(Blobs::all(&fixture.catalog.sessions())).await.unwrap();
        audit.recheck().await.unwrap();
        assert_eq!((audit.findings().without_copy, audit.findings().is_whole()), (0, false));

        repair(&fixture).await;
        assert_eq!((corrupt_copies(&fixture), fixture.replicator.losses().await.unwrap().len()), (0, 0), "{layout:?}");
        assert!(is_readable(&fixture).await && fixture.missing() == 0);
        if layout == Layout::ThreeCopies {
            let mut ledger = Ledger::default();
            check_quiet(&fixture.zones, &fixture.catalog, &mut ledger);
            assert_eq!(ledger.problems, [""; 0]);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn b11_a_chunk_without_an_intact_copy_is_converted() {
    let fixture = damaged(Layout::ThreeCopies, |position| position).await;
    convert(&fixture, Layout::ErasureCoded).await;
    assert!(is_readable(&fixture).await);
}

#[tokio::test(start_paused = true)]
async fn b11_two_damaged_copies_are_repaired_while_the_third_zone_is_offline() {
    let fixture = damaged(Layout::ThreeCopies, |position| position).await;
    fixture.zones[0].set_health(Health::Offline);
    assert!(is_readable(&fixture).await);
    repair(&fixture).await;
    assert_eq!(corrupt_copies(&fixture), 1, "only the offline zone's is left");
    assert!(is_readable(&fixture).await);
}

#[tokio::test(start_paused = true)]
async fn b11_damaged_copies_stay_until_their_replacements_pass_a_read() {
    for layout in LAYOUTS {
        let fixture = damaged(layout, |position| position % 3).await;
        let before = fixture.blobs(1).await;
        let stored = fixture.stored();
        fixture.zones.iter().for_each(|zone| zone.state.lock().corrupts_writes = true);
        assert!(is_readable(&fixture).await);
        tokio::time::sleep(Duration::from_millis(200)).await;
        repair(&fixture).await;
        assert_eq!((fixture.blobs(1).await, fixture.stored()), (before, stored), "{layout:?}");
        assert!(is_readable(&fixture).await);
    }
}

#[tokio::test(start_paused = true)]
async fn b11_a_chunk_is_lost_if_one_frame_is_corrupt_everywhere() {
    for layout in LAYOUTS {
        let fixture = damaged(layout, |_| 1).await;
        let blobs = fixture.blobs(1).await;
        let id = blobs[0].chunk_id(0);
        assert_eq!(read_current(&fixture.replicator, id).await, Err(TransferError::Lost(id, KnownLoss::Lost)));
        assert_eq!(fixture.read(&blobs).await, Err(ReadError::Lost(0)));
        repair(&fixture).await;
        assert_eq!(fixture.blobs(1).await, blobs);
    }
}

#[tokio::test(start_paused = true)]
async fn without_b11_frames_a_readable_chunk_counts_as_lost() {
    let fixture = damaged(Layout::ThreeCopies, |position| position).await;
    disable_rule(Some(Rule::B11Frames));
    let read = read_current(&fixture.replicator, fixture.blobs(1).await[0].chunk_id(0)).await;
    disable_rule(None);
    assert!(matches!(read, Err(TransferError::Lost(..))));
}
