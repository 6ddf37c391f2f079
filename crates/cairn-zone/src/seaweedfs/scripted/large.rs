//! Zones with more volumes than one probe checks (L13).

use std::sync::atomic::{AtomicUsize, Ordering};

use super::super::Access;
use super::super::format::SealHeader;
use super::super::record::{Mark, Seal, VolumeRecord};
use super::fake::VOLUME;
use super::*;

/// The first of the idle volumes.
const FIRST: u32 = 100;
/// An idle volume in the middle, which is no server's sample.
const COLD: u32 = 200;
const VOLUMES: u32 = 400;
const PER_PROBE: usize = 4;
const CYCLE: usize = VOLUMES as usize / PER_PROBE + 2;

/// A record that counts the bytes that are loaded and saved.
#[derive(Default)]
struct Metered(MemoryRecordStore, AtomicUsize);

impl ClusterRecordStore for Metered {
    fn load(&self, from: Bytes) -> BoxFuture<'_, Result<StoredPage, String>> {
        let count = |page: &StoredPage| {
            let values = page.head.iter().map(|(_, head)| head).chain(page.entries.iter().map(|(_, value)| value));
            self.1.fetch_add(values.map(Bytes::len).sum(), Ordering::Relaxed);
        };
        async move { self.0.load(from).await.inspect(count) }.boxed()
    }

    fn save(&self, revision: u64, head: Bytes, changes: Vec<EntryChange>) -> BoxFuture<'_, Result<bool, String>> {
        self.1.fetch_add(
            head.len() + changes.iter().flat_map(|(_, value)| value).map(Bytes::len).sum::<usize>(),
            Ordering::Relaxed,
        );
        self.0.save(revision, head, changes)
    }
}

struct Large {
    fake: Fake,
    record: Arc<Metered>,
    settings: Settings,
}

impl Large {
    async fn new() -> Self {
        Self::with(
            VOLUMES,
            Settings { volumes_per_probe: PER_PROBE, announcement_age_max: Duration::from_millis(100), ..short_timeouts() },
        )
        .await
    }

    /// A zone with this many idle volumes, which each hold their first seal.
    async fn with(count: u32, settings: Settings) -> Self {
        let large = Self { fake: Fake::start().await, record: Arc::default(), settings };
        let core = large.gateway().await.core;
        let mut volumes = large.fake.snapshot();
        let model = core.record_cache.seen().record.volumes[&VOLUME].clone();
        let seal = Seal { key: 5, cookie: 6, number: 1, nonce: [7; 16] };
        for volume in FIRST..FIRST + count {
            let header = SealHeader {
                store: core.store,
                zone: core.zone,
                incarnation: core.incarnation,
                volume,
                number: 1,
                nonce: seal.nonce,
            };
            volumes.insert(volume, volumes[&VOLUME].with_needle(seal.key, seal.cookie, header.encode()));
        }
        large.fake.restore(volumes);
        let known = VolumeRecord::new_volume(seal, Mark { revision: 0, bytes: 112 }, model.servers);
        let add = |record: &mut ClusterRecord| {
            (FIRST..FIRST + count).for_each(|volume| record.volumes.set(volume, Some(known.clone())));
        };
        core.record_cache.update(add).await.expect("recording them");
        large
    }

    async fn open(&self) -> SeaweedZone {
        let opening = Opening {
            environment: Environment::real(),
            cluster: Cluster::new(vec![self.fake.grpc.clone()]),
            store: StoreId(1),
            zone: ZoneIndex(0),
            incarnation: Incarnation(1),
            memory: self.record.clone(),
            settings: Settings { avoid_for: Duration::ZERO, volumes_in_use: 1, ..self.settings.clone() },
        };
        SeaweedZone::open(opening).await.expect("opening")
    }

    /// A gateway that has probed the zone once.
    async fn gateway(&self) -> SeaweedZone {
        let zone = self.open().await;
        assert_eq!(zone.probe(false).await.expect("a probe").unverified, None);
        zone
    }

    /// Writes to [`COLD`] through a gateway that then crashes. Returns the volume as it was before.
    async fn write_and_crash(&self) -> FakeVolume {
        let earlier = self.fake.snapshot()[&COLD].clone();
        let writer = self.gateway().await;
        self.fake.assign(COLD);
        write(&writer, 1).await.expect("writing");
        self.fake.assign(VOLUME);
        earlier
    }

    /// Seals a write to [`COLD`], and waits until no gateway watches the volume. Returns the volume as it was before.
    async fn write_and_forget(&self, sealer: &SeaweedZone) -> FakeVolume {
        let earlier = self.write_and_crash().await;
        probe(sealer).await;
        tokio::time::sleep(self.settings.announcement_age_max * 3).await;
        probe(sealer).await;
        assert!(sealer.core.record_cache.watched(None).is_empty());
        earlier
    }
}

/// The number of probes until [`COLD`] is quarantined or missing.
async fn probes_until_noticed(zone: &SeaweedZone) -> usize {
    for count in 1..=2 * CYCLE {
        let probed = probe(zone).await;
        if probed.quarantined_volumes.contains(&COLD) || probed.missing.contains(&COLD) {
            return count;
        }
    }
    panic!("the loss went unnoticed");
}

/// The requests to volume servers, the volumes in listings, and the bytes of catalog traffic, for each probe of a zone in use.
async fn work_per_probe(volumes: u32) -> [usize; 3] {
    let large = Large::with(volumes, Settings::default()).await;
    let zone = large.gateway().await;
    write(&zone, 0).await.expect("writing");
    probe(&zone).await;
    large.fake.clear_log();
    large.record.1.store(0, Ordering::Relaxed);
    // A whole cycle with its listing.
    let probes = (volumes as usize).div_ceil(Settings::default().volumes_per_probe).max(10);
    let mut requests = 0;
    let mut listings = 0;
    for counter in 0..probes {
        write(&zone, counter as u64).await.expect("writing");
        zone.probe_and_renew().await.expect("a probe");
        requests += large.fake.log().len();
        listings += large.fake.logged("list ").len();
        large.fake.clear_log();
    }
    [requests, listings * volumes as usize, large.record.1.load(Ordering::Relaxed)].map(|total| total / probes)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_work_of_a_probe_does_not_grow_with_the_zone() {
    let volumes = cairn_testkit::seeds::size(10_000, 350_000);
    let small = work_per_probe(200).await;
    let large = work_per_probe(volumes).await;
    println!("requests, listed volumes and catalog bytes per probe: {small:?} with 200 volumes, {large:?} with {volumes}");
    assert!(small.iter().zip(large).all(|(small, large)| large > 0 && 2 * large <= 3 * small), "{small:?} and {large:?}");
}

/// The sealing gateway learns of the write only from its announcement.
#[tokio::test]
async fn the_write_of_a_crashed_gateway_is_sealed_at_the_next_probe() {
    for starts_later in [false, true] {
        let large = Large::new().await;
        let running = large.gateway().await;
        let earlier = large.write_and_crash().await;
        let sealer = if starts_later { large.gateway().await } else { running };
        probe(&sealer).await;
        assert_ne!(sealer.core.record_cache.seen().record.volumes[&COLD].seal.key, 5);
        large.fake.change_volume(COLD, |volume| *volume = earlier);
        assert_eq!(probes_until_noticed(&sealer).await, 2, "one miss can be transient");
    }
}

/// L7: each kind of loss in a volume that nothing uses, without any sign from its server.
#[tokio::test]
async fn every_silent_loss_is_noticed_within_a_cycle() {
    let losses: [fn(&mut FakeVolume, FakeVolume); 5] = [
        |volume, earlier| *volume = earlier,
        |volume, earlier| {
            *volume = earlier;
            volume.vacuum();
        },
        |volume, _| volume.lose_last(),
        |volume, _| *volume = volume.again(),
        |volume, _| volume.unlisted = true,
    ];
    for (kind, lose) in losses.into_iter().enumerate() {
        let large = Large::new().await;
        let sealer = large.gateway().await;
        let earlier = large.write_and_forget(&sealer).await;
        large.fake.change_volume(COLD, |volume| lose(volume, earlier));
        assert!(probes_until_noticed(&sealer).await <= CYCLE, "loss {kind}");
        assert_eq!(probes_until_noticed(&sealer).await, 1, "the result of loss {kind} is remembered");
    }
}

/// The length is unchanged, so the master's list shows nothing.
#[tokio::test]
async fn all_volumes_of_a_restarted_server_are_checked_without_waiting_for_the_cycle() {
    let large = Large::new().await;
    let sealer = large.gateway().await;
    large.write_and_forget(&sealer).await;
    large.fake.end_connections().await;
    large.fake.change_volume(COLD, FakeVolume::lose_last);
    assert!(probes_until_noticed(&sealer).await <= (COLD - FIRST) as usize / (4 * PER_PROBE) + 3);
    tokio::time::timeout(Duration::from_secs(5), sealer.wait_for_next_probe(Duration::MAX)).await.expect("an early probe");
}

#[tokio::test]
async fn a_starting_gateway_finds_a_rollback_at_once_and_never_writes_to_the_volume() {
    let large = Large::new().await;
    let running = large.gateway().await;
    let earlier = large.write_and_forget(&running).await;
    large.fake.change_volume(COLD, |volume| *volume = earlier);
    large.fake.assign(COLD);
    large.fake.clear_log();
    expect_no_write(&running, 2).await;
    assert!(large.fake.logged("put ").is_empty());
    assert_eq!(probes_until_noticed(&large.open().await).await, 2);
}

/// P8: the original has resealed 40 volumes since the backup, which takes the copy more than one probe to find.
#[tokio::test]
async fn a_copy_of_the_catalog_finds_every_volume_that_differs() {
    let large = Large::new().await;
    let backup = MemoryRecordStore::default();
    let original = large.gateway().await;
    for round in 0..3 {
        for volume in COLD..COLD + 40 {
            large.fake.assign(volume);
            (COLD..COLD + 40).for_each(|known| original.core.assignments.avoid_volume(known));
            write(&original, 1).await.expect("writing");
        }
        probe(&original).await;
        if round == 0 {
            backup.copy_from(&large.record.0);
        }
    }
    large.record.0.copy_from(&backup);
    let copy = large.open().await;
    copy.set_access(Access::AppendOnly);
    let mut probed = probe(&copy).await;
    assert!(probed.unchecked > 0, "{probed:?}");
    while probed.unchecked > 0 {
        probed = probe(&copy).await;
    }
    assert_eq!(probed.unsealed, (COLD..COLD + 40).collect());
}

#[tokio::test]
async fn a_new_volume_is_adopted_without_a_listing_and_only_in_the_zones_cluster() {
    let large = Large::new().await;
    let zone = large.gateway().await;
    large.fake.clear_log();
    assign(&large.fake, &[&zone], 8);
    write(&zone, 1).await.expect("writing");
    assert!(large.fake.logged("list ").is_empty());
    large.fake.restore(large.fake.snapshot().into_iter().map(|(volume, own)| (volume, own.again())).collect());
    assign(&large.fake, &[&zone], 9);
    expect_no_write(&zone, 2).await;
    assert!(probe(&zone).await.unverified.is_some());
}

/// P8: a master that has restarted lists no volume at first.
#[tokio::test]
async fn volumes_that_return_unchanged_do_not_suspend_the_right_to_delete() {
    let large = Large::new().await;
    let zone = large.gateway().await;
    large.fake.hide_servers(true);
    zone.core.schedule.lock().await.request_listing();
    assert_eq!(probe(&zone).await.missing.len(), VOLUMES as usize + 1);
    large.fake.hide_servers(false);
    let probed = probe(&zone).await;
    assert_eq!((probed.unverified, probed.missing.len(), probed.unchecked), (None, 0, 0));
}

/// P8: an idle store must keep outdating its copies.
#[tokio::test]
async fn another_seal_is_renewed_when_the_usual_volume_is_closed() {
    let large = Large::new().await;
    let zone = large.gateway().await;
    zone.decommission(zone.core.schedule.lock().await.always_renewed.expect("a volume")).await.expect("declaring it lost");
    large.fake.clear_log();
    zone.probe_and_renew().await.expect("a probe");
    assert_eq!(large.fake.logged("seal ").len(), 1);
}

#[tokio::test]
async fn a_gateway_that_cannot_seal_checks_each_changed_volume_once() {
    let large = Large::new().await;
    let zone = large.gateway().await;
    zone.set_access(Access::AppendOnly);
    (COLD..COLD + 40).for_each(|volume| large.fake.change_volume(volume, FakeVolume::vacuum));
    for _ in 0..3 {
        probe(&zone).await;
    }
    assert!(!zone.core.schedule.lock().await.has_backlog());
}

/// S3.
#[tokio::test]
async fn a_sweep_for_recent_sessions_reads_only_the_volumes_that_were_announced() {
    let large = Large::new().await;
    let zone = large.gateway().await;
    let sweep = async || {
        large.fake.clear_log();
        let mut found = 0;
        let mut from = None;
        loop {
            let page = zone.enumerate(SessionId(9), from, 100).await.expect("listing");
            found += page.found.len();
            from = page.next;
            if from.is_none() {
                return (found, large.fake.logged("index").len());
            }
        }
    };
    assert_eq!(sweep().await, (0, VOLUMES as usize + 1));
    assert_eq!(sweep().await, (0, 0));
    large.write_and_crash().await;
    assert_eq!(sweep().await, (1, 1));
}
