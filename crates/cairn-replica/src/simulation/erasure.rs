//! Tests of erasure coding: reads, conversion, repair, placement and catalog restores (B9 to B12).

use std::sync::Arc;
use std::time::Duration;

use cairn_jobs::Manual;
use cairn_mutation::{Rule, disable_rule};
use cairn_types::{BlobId, ZoneIndex};

use super::catalog::GRACE;
use super::checker::{Ledger, body, check_quiet};
use super::drivers::{Fixture, read_to_end};
use super::gateway::{configuration, zones_configuration};
use super::zone::{Health, SimZone, parse, volume_of};
use crate::catalog_port::{Blob, ClearLocators, Layout};
use crate::data_path::read::ReadError;
use crate::jobs::collector::{self, CHUNKS_RECOVERED, CollectorConfig};
use crate::jobs::conversion::{self, BLOBS_CONVERTED, ConversionConfig, Spread, Task};
use crate::jobs::deletion::{self, DeletionConfig};
use crate::jobs::repair::{self, RepairConfig};
use crate::replicator::ReplicatorConfig;

/// Three chunks.
const LENGTH: usize = 5_000;

impl Fixture {
    async fn blob(&self) -> Arc<Blob> {
        self.blobs(1).await.remove(0)
    }

    async fn queue(&self, layout: Layout) -> BlobId {
        let id = self.blob().await.id;
        self.replicator.queue_conversions(b"", &[(id, Task { layout, spread: Spread::Required, references: 1 })]).await.unwrap();
        id
    }

    /// Returns whether the blob was converted.
    async fn convert(&self, layout: Layout) -> bool {
        self.queue(layout).await;
        let job = self.job(conversion::job, ConversionConfig::default());
        job.tick().await.unwrap();
        job.counts()[BLOBS_CONVERTED] == 1
    }

    async fn run_for(&self, job: &Manual, time: Duration) {
        for _ in 0..time.as_secs() {
            job.tick().await.unwrap();
            tokio::time::sleep(Duration::from_secs(1)).await;
            assert!(self.port.heartbeat(self.session()).await.unwrap());
        }
    }

    async fn pass_grace_period(&self) {
        self.run_for(&self.job(deletion::job, DeletionConfig::default()), GRACE * 2).await;
    }

    /// Runs a sweep that covers everything written so far.
    async fn sweep(&self, time: Duration) -> Manual {
        self.replace_session().await;
        let second = Duration::from_secs(1);
        let job = self
            .job(collector::job, CollectorConfig { late_after: second, session_check_interval: second, ..Default::default() });
        self.run_for(&job, time).await;
        job
    }

    async fn is_readable(&self) -> bool {
        self.read(&self.blobs(1).await).await.is_ok_and(|data| data == body(1, LENGTH))
    }

    fn assert_settled(&self) {
        let mut ledger = Ledger::default();
        check_quiet(&self.zones, &self.catalog, &mut ledger);
        assert_eq!(ledger.problems, [""; 0]);
    }

    /// The requests to each zone since the last call.
    pub(super) fn operations(&self) -> [u64; 3] {
        self.zones.each_ref().map(|zone| std::mem::take(&mut zone.state.lock().operations))
    }
}

async fn coded() -> Fixture {
    let fixture = Fixture::with_object(LENGTH).await;
    assert!(fixture.convert(Layout::ErasureCoded).await);
    fixture.pass_grace_period().await;
    fixture
}

#[tokio::test(start_paused = true)]
async fn every_range_is_read_without_any_zone_and_any_other_disk() {
    let fixture = coded().await;
    assert_eq!(fixture.stored(), [9; 3]);
    let blob = fixture.blob().await;
    for (zone, other, disk) in
        (0..3).flat_map(|zone| (1..3).flat_map(move |step| (0..4).map(move |disk| (zone, (zone + step) % 3, disk))))
    {
        fixture.zones[zone].set_health(Health::Offline);
        fixture.zones[other].state.lock().offline_volumes = [disk].into();
        for range in [0..LENGTH, 0..1, 63..65, 400..2_100, 1_999..4_999, LENGTH - 1..LENGTH] {
            let reader = fixture.reader(&blob, range.start as u64..range.end as u64).unwrap();
            assert!(read_to_end(reader).await.unwrap() == body(1, LENGTH)[range]);
        }
        fixture.zones[zone].set_health(Health::Healthy);
        fixture.zones[other].state.lock().offline_volumes.clear();
    }
    fixture.zones[..2].iter().for_each(|zone| zone.set_health(Health::Offline));
    assert_eq!(fixture.read(&[blob]).await, Err(ReadError::Unavailable), "it is not lost");
}

#[tokio::test(start_paused = true)]
async fn a_small_range_reads_one_shard_and_a_chunk_prefers_the_own_zone() {
    for (has_own_zone, whole) in [(false, [2, 2, 1]), (true, [3, 2, 0])] {
        let config = ReplicatorConfig { has_own_zone, ..configuration() };
        let fixture = Fixture::with_zones([1, 2, 3].map(SimZone::new), zones_configuration(), config).await;
        fixture.put(1, 1_900).await.unwrap();
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert!(fixture.convert(Layout::ErasureCoded).await);
        let blob = fixture.blob().await;
        fixture.operations();
        read_to_end(fixture.reader(&blob, 400..410).unwrap()).await.unwrap();
        assert_eq!(fixture.operations(), [0, 1, 0]);
        assert!(fixture.read(&[blob]).await.unwrap() == body(1, 1_900));
        assert_eq!(fixture.operations(), whole);
    }
}

#[tokio::test(start_paused = true)]
async fn a_hung_zone_delays_a_read_only_until_the_hedge() {
    let fixture = coded().await;
    fixture.zones[0].set_health(Health::Hung);
    let began = tokio::time::Instant::now();
    assert!(fixture.is_readable().await);
    assert!(began.elapsed() < Duration::from_millis(900), "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_read_with_an_old_record_succeeds_after_each_conversion() {
    let fixture = Fixture::with_object(LENGTH).await;
    for layout in [Layout::ErasureCoded, Layout::ThreeCopies] {
        let old = fixture.blobs(1).await;
        assert!(fixture.convert(layout).await);
        fixture.pass_grace_period().await;
        assert!(fixture.read(&old).await.unwrap() == body(1, LENGTH));
        fixture.assert_settled();
    }
    assert_eq!(fixture.corruption_found(), 0);
}

/// B9. Another commit changes the blob while its shards are being written.
#[tokio::test(start_paused = true)]
async fn b9_a_conversion_of_a_changed_blob_is_refused() {
    for (rule, change) in [None, Some(Rule::B9)].into_iter().flat_map(|rule| (0..3).map(move |change| (rule, change))) {
        disable_rule(rule);
        let fixture = Fixture::with_object(LENGTH).await;
        let object = fixture.catalog.get(1).await.unwrap();
        let job = fixture.job(conversion::job, ConversionConfig::default());
        fixture.queue(Layout::ErasureCoded).await;
        let interfere = async {
            while fixture.stored()[0] < 9 {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            match change {
                0 => fixture.catalog.delete(1).await.unwrap(),
                1 => fixture.catalog.copy(fixture.session(), &object, 2).await.unwrap(),
                _ => fixture.catalog.retire(ZoneIndex(1), fixture.zones[1].lose_data()),
            }
        };
        tokio::join!(job.tick(), interfere).0.unwrap();
        assert_eq!(job.counts()[BLOBS_CONVERTED], u64::from(rule.is_some()), "change {change}");
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert!(rule.is_some() || fixture.stored()[0] == 3, "the shards are deleted again");
    }
    disable_rule(None);
}

#[tokio::test(start_paused = true)]
async fn b9_shards_are_read_back_before_the_commit() {
    for rule in [None, Some(Rule::B9ReadBack)] {
        let fixture = Fixture::with_object(LENGTH).await;
        disable_rule(rule);
        fixture.zones[1..].iter().for_each(|zone| zone.state.lock().corrupts_writes = true);
        fixture.convert(Layout::ErasureCoded).await;
        assert_eq!(fixture.is_readable().await, rule.is_none());
    }
}

#[tokio::test(start_paused = true)]
async fn b10_the_old_copies_last_for_the_grace_period() {
    for rule in [None, Some(Rule::B10)] {
        disable_rule(rule);
        let fixture = Fixture::with_object(LENGTH).await;
        assert!(fixture.convert(Layout::ErasureCoded).await);
        fixture.sweep(Duration::from_secs(20)).await;
        assert_eq!(fixture.stored(), [if rule.is_none() { 12 } else { 9 }; 3]);
        assert!(fixture.convert(Layout::ThreeCopies).await);
        assert_eq!(fixture.convert(Layout::ErasureCoded).await, rule.is_some(), "the first copies are still pending deletion");
    }
    disable_rule(None);
}

/// Two zones lose their shards and take no writes, so the third cannot yet write the chunks again from its replaced copies.
#[tokio::test(start_paused = true)]
async fn b14_an_accepted_loss_does_not_release_the_replaced_copies() {
    let fixture = Fixture::with_object(LENGTH).await;
    assert!(fixture.convert(Layout::ErasureCoded).await);
    for (index, zone) in ZoneIndex::ALL.into_iter().zip(&fixture.zones).take(2) {
        fixture.catalog.retire(index, zone.lose_data());
        zone.set_health(Health::Full);
    }
    fixture.replicator.refresh_incarnations().await.unwrap();
    assert_eq!(fixture.replicator.accept_losses(false).await.unwrap().chunks, 3);
    fixture.pass_grace_period().await;
    assert_eq!(fixture.stored(), [0, 0, 12], "the last copies stay beside the shards");
    fixture.zones.iter().for_each(|zone| zone.set_health(Health::Healthy));
    fixture.pass_grace_period().await;
    // Each zone's deletion writes the chunks again, and the shards that lose that race are orphans.
    fixture.sweep(GRACE * 2).await;
    assert!(fixture.is_readable().await);
    fixture.assert_settled();
}

#[tokio::test(start_paused = true)]
async fn b11_a_fifth_shard_is_never_removed() {
    for (rule, expected) in [(None, 4), (Some(Rule::B11), 9)] {
        let fixture = coded().await;
        disable_rule(rule);
        let blob = fixture.blob().await;
        let clear = |(ordinal, zone, replica): (u32, ZoneIndex, &crate::catalog_port::Replica)| ClearLocators {
            blob: blob.id,
            zone,
            replicas: vec![(ordinal, replica.clone())],
        };
        let cleared = fixture.port.clear_locators(blob.content.replicas().take(9).map(clear).collect()).await.unwrap();
        assert_eq!(cleared.iter().filter(|is_cleared| **is_cleared).count(), expected);
        assert_eq!(fixture.is_readable().await, rule.is_none());
    }
    disable_rule(None);
}

#[tokio::test(start_paused = true)]
async fn a_lost_zone_and_a_corrupt_shard_are_repaired_onto_separate_disks() {
    for (lost, other) in [(0, 1), (1, 2), (2, 0)] {
        let fixture = coded().await;
        fixture.catalog.retire(ZoneIndex::ALL[lost], fixture.zones[lost].lose_data());
        fixture.zones[other].state.lock().chunks.first_entry().unwrap().get_mut().flip_bit(7);
        assert!(fixture.is_readable().await);
        fixture.run_for(&fixture.job(repair::job, RepairConfig::default()), Duration::from_secs(20)).await;
        fixture.assert_settled();
        assert_eq!(fixture.replicator.crowded_shards(&fixture.blob().await.content), []);
        assert!(fixture.is_readable().await);
    }
}

/// Repair uses a shared disk if it must. A later task spreads only the shards that share one.
#[tokio::test(start_paused = true)]
async fn shards_are_spread_when_their_zone_has_enough_disks_again() {
    let fixture = coded().await;
    fixture.catalog.retire(ZoneIndex(0), fixture.zones[0].lose_data());
    fixture.zones[0].state.lock().quarantined_volumes = [1, 2, 3].into();
    fixture.run_for(&fixture.job(repair::job, RepairConfig::default()), Duration::from_secs(20)).await;
    let crowded = fixture.blob().await;
    assert_eq!(fixture.replicator.crowded_shards(&crowded.content).len(), 6);
    assert!(!fixture.convert(Layout::ErasureCoded).await);
    fixture.zones[0].state.lock().quarantined_volumes.clear();
    assert!(fixture.convert(Layout::ErasureCoded).await);
    let spread = fixture.blob().await;
    assert_eq!(spread.content.without(&crowded.content).replicas().count(), 6);
    let of_first_chunk = spread.content.replicas().take(9).map(|(_, zone, shard)| (zone, volume_of(parse(&shard.locator).1)));
    assert_eq!(of_first_chunk.collect::<std::collections::BTreeSet<_>>().len(), 9);
    fixture.pass_grace_period().await;
    fixture.assert_settled();
}

/// B12, P5. The backup references a form of the blob that later conversions have deleted.
#[tokio::test(start_paused = true)]
async fn b12_a_restored_catalog_recovers_what_was_converted_since() {
    use Layout::{ErasureCoded, ThreeCopies};
    let cases: [(bool, &[Layout]); 4] = [
        (false, &[ErasureCoded]),
        (true, &[ThreeCopies]),
        (false, &[ErasureCoded, ThreeCopies]),
        (true, &[ThreeCopies, ErasureCoded]),
    ];
    for (rule, (starts_coded, layouts)) in [None, Some(Rule::B12)].into_iter().flat_map(|rule| cases.map(|case| (rule, case))) {
        let fixture = if starts_coded { coded().await } else { Fixture::with_object(LENGTH).await };
        disable_rule(rule);
        let backup = fixture.catalog.blobs();
        for layout in layouts {
            assert!(fixture.convert(*layout).await);
            fixture.pass_grace_period().await;
        }
        fixture.catalog.restore_blobs(backup);
        fixture.catalog.next_generation();
        fixture.catalog.set_unreviewed_loss(true);
        let stored = fixture.stored();
        assert!(!fixture.convert(layouts[0]).await && fixture.stored() == stored && !fixture.is_readable().await);
        fixture.catalog.set_unreviewed_loss(false);
        let collector = fixture.sweep(Duration::from_secs(40)).await;
        assert_eq!(fixture.is_readable().await, rule.is_none(), "{layouts:?}");
        if rule.is_none() {
            assert_eq!(collector.counts()[CHUNKS_RECOVERED], 3);
            fixture.assert_settled();
        }
    }
}
