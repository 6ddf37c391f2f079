//! Tests of the individual drivers, and the fixture that they share.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use cairn_jobs::{Counter, Manual, Registration};
use cairn_mutation::Rule;
use cairn_types::{BlobId, ChunkId, SessionId, ZoneIndex};
use cairn_zone::Zone;
use tokio::time::Instant;

use super::catalog::{GRACE, PAGE, SimCatalog};
use super::checker::body;
use super::gateway::{configuration, zones_configuration};
use super::link::Link;
use super::zone::{Health, SimZone};
use crate::catalog_port::{AddLocators, AddOutcome, Blob, BlobCatalog, ClearLocators, Replica, ZoneSet};
use crate::data_path::read::{BlobReader, ReadError, ReadRequest};
use crate::data_path::write::{FinishedWrite, WriteError};
use crate::jobs::collector::{self, COPIES_LISTED, COPIES_LOOKED_UP, CollectorConfig, FULL_SWEEPS, ORPHANS_DELETED, SWEEPS};
use crate::jobs::deletion::{self, BLOBS_DELETED, DeletionConfig};
use crate::jobs::repair::{self, CORRUPT_COPIES_CLEARED, RepairConfig};
use crate::replicator::{Replicator, ReplicatorConfig};
use crate::writer_session::WriterSession;
use crate::zones::{Zones, ZonesConfig};

pub(super) async fn read_to_end(mut reader: BlobReader) -> Result<Vec<u8>, ReadError> {
    let mut all = Vec::new();
    while let Some(bytes) = reader.next().await {
        all.extend_from_slice(&bytes?);
    }
    Ok(all)
}

pub(super) struct Fixture {
    pub zones: [SimZone; 3],
    pub catalog: Arc<SimCatalog>,
    pub port: Arc<BlobCatalog>,
    pub replicator: Arc<Replicator>,
}

impl Fixture {
    pub async fn new(config: ReplicatorConfig) -> Self {
        Self::with_zones([1, 2, 3].map(SimZone::new), zones_configuration(), config).await
    }

    pub async fn with_zones(zones: [SimZone; 3], zones_config: ZonesConfig, config: ReplicatorConfig) -> Self {
        let catalog = SimCatalog::new(5);
        let port = catalog.connect(Link::default(), Link::default());
        let far = zones.clone().map(|zone| Arc::new(zone) as Arc<dyn Zone>);
        let replicator = Replicator::start(Zones::new(far, zones_config), Arc::clone(&port), config);
        let fixture = Self { zones, catalog, port, replicator };
        fixture.open_session(&fixture.replicator).await;
        fixture
    }

    /// Stores objects `0..count` and waits for their stragglers.
    pub async fn filled(count: u64, length: usize) -> Self {
        Self::with_objects(0..count, length).await
    }

    /// The same for object 1 alone.
    pub async fn with_object(length: usize) -> Self {
        Self::with_objects(1..2, length).await
    }

    async fn with_objects(objects: Range<u64>, length: usize) -> Self {
        let fixture = Self::new(configuration()).await;
        for object in objects {
            fixture.put(object, length).await.unwrap();
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
        fixture
    }

    pub fn session(&self) -> SessionId {
        self.replicator.session().unwrap().id()
    }

    /// Opens a new session for a gateway and leaves the previous one open, as in-flight writes would.
    pub async fn open_session(&self, gateway: &Replicator) {
        gateway.set_session(Some(WriterSession::new(self.port.open_session().await.unwrap(), &*super::random())));
    }

    /// Closes the current session and opens another. Returns the closed one.
    pub async fn replace_session(&self) -> SessionId {
        let closed = self.session();
        self.open_session(&self.replicator).await;
        self.port.close_session(closed).await.unwrap();
        closed
    }

    /// Creates a job whose rounds the test runs.
    pub fn job<Config>(&self, job: fn(&Arc<Replicator>, Config) -> Registration, config: Config) -> Manual {
        Manual::new(self.replicator.leaseholder(), job(&self.replicator, config))
    }

    pub async fn store(&self, content: u64, length: usize) -> Result<FinishedWrite, WriteError> {
        let mut writer = self.replicator.writer(Some(length as u64))?;
        for piece in body(content, length).chunks(1_000) {
            writer.push(Bytes::copy_from_slice(piece)).await?;
        }
        writer.finish().await
    }

    pub async fn put(&self, object: u64, length: usize) -> Result<(), WriteError> {
        let finished = self.store(object, length).await?;
        self.catalog.commit(finished.session(), object, finished.contents(), |_| {}).await.unwrap();
        finished.committed();
        Ok(())
    }

    pub async fn blobs(&self, object: u64) -> Vec<Arc<Blob>> {
        self.catalog.get(object).await.unwrap().blobs
    }

    pub fn reader(&self, blob: &Arc<Blob>, range: Range<u64>) -> Result<BlobReader, ReadError> {
        self.replicator.read(ReadRequest {
            blob: Arc::clone(blob),
            range,
            began: Instant::now(),
            recheck: None,
            hinted: crate::HintedRead::default(),
        })
    }

    /// Reads the data using these blob records, whose locators may be stale.
    pub async fn read(&self, blobs: &[Arc<Blob>]) -> Result<Bytes, ReadError> {
        let mut all = Vec::new();
        for blob in blobs {
            all.append(&mut read_to_end(self.reader(blob, 0..blob.content.length())?).await?);
        }
        Ok(all.into())
    }

    pub async fn get(&self, object: u64) -> Result<Bytes, ReadError> {
        self.read(&self.blobs(object).await).await
    }

    pub fn become_sparse(&self) {
        self.zones.iter().for_each(SimZone::become_sparse);
    }

    pub fn corruption_found(&self) -> u64 {
        self.replicator.counters().damage_found.load(Ordering::Relaxed)
    }

    pub fn stored(&self) -> [usize; 3] {
        [0, 1, 2].map(|zone| self.zones[zone].state.lock().chunks.len())
    }

    pub fn missing(&self) -> usize {
        self.catalog.blobs().values().filter(|row| !row.indexed_missing.is_empty()).count()
    }

    pub fn corrupt_copies(&self, zone: ZoneIndex) {
        self.zones[zone.get()].state.lock().chunks.values_mut().for_each(|stored| stored.flip_bit(3));
    }

    pub fn corrupt(&self) -> usize {
        self.zones.iter().map(|zone| zone.state.lock().chunks.values().filter(|stored| stored.corrupt).count()).sum()
    }
}

#[tokio::test(start_paused = true)]
async fn commits_carry_a_full_mask_when_all_zones_are_healthy() {
    let fixture = Fixture::new(configuration()).await;
    for object in 0..100 {
        fixture.put(object, 5_000).await.unwrap();
    }
    let commits_without = fixture.replicator.counters().stragglers_registered.load(Ordering::Relaxed);
    assert!(commits_without <= 20, "{commits_without} chunks of 300 came too late for their commit");
}

#[tokio::test(start_paused = true)]
async fn b4_a_straggler_is_registered_without_repair() {
    let fixture = Fixture::new(configuration()).await;
    fixture.zones[1].set_health(Health::Slow);
    for object in 0..3 {
        fixture.put(object, 3_000).await.unwrap();
    }
    assert!(fixture.missing() > 0, "a slow zone was waited for");
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert_eq!(fixture.missing(), 0);
    assert!(fixture.replicator.counters().stragglers_registered.load(Ordering::Relaxed) > 0);
}

#[tokio::test(start_paused = true)]
async fn b4_a_late_copy_of_a_deleted_blob_is_deleted() {
    let fixture = Fixture::new(configuration()).await;
    fixture.zones[1].set_health(Health::Hung);
    fixture.put(1, 1_500).await.unwrap();
    fixture.catalog.delete(1).await.unwrap();
    fixture.zones[1].set_health(Health::Healthy);
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(fixture.stored(), [1, 0, 1], "the committed copies are left to the deletion job");
    assert_eq!(fixture.replicator.counters().stragglers_refused.load(Ordering::Relaxed), 1);
}

/// Whatever one zone does, 64 uploads run at the speed of the other two.
#[tokio::test(start_paused = true)]
async fn an_unhealthy_zone_slows_no_upload_and_pins_no_memory() {
    for health in [Health::Hung, Health::Offline, Health::Slow, Health::Full] {
        let fixture = Arc::new(Fixture::new(configuration()).await);
        fixture.zones[0].set_health(health);
        let began = Instant::now();
        let uploads: Vec<_> = (0..64)
            .map(|object| {
                let fixture = Arc::clone(&fixture);
                tokio::spawn(async move { fixture.put(object, 20_000).await })
            })
            .collect();
        for upload in uploads {
            assert_eq!(upload.await.unwrap(), Ok(()));
        }
        assert!(began.elapsed() < Duration::from_secs(4), "{health:?}: {:?}", began.elapsed());
        let pinned = fixture.replicator.budget().size() - fixture.replicator.budget().free();
        assert!(pinned <= zones_configuration().straggler_bytes_max, "{health:?} pins {pinned} bytes");
        tokio::time::sleep(Duration::from_secs(7)).await;
        let budget = fixture.replicator.budget();
        assert_eq!(budget.free(), budget.size(), "{health:?}: past the write deadline nothing is held");
    }
}

static LIVE: AtomicUsize = AtomicUsize::new(0);
static LIVE_MAX: AtomicUsize = AtomicUsize::new(0);

/// A buffer that counts its bytes while it is allocated.
struct Counted(Vec<u8>);

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        LIVE.fetch_sub(self.0.len(), Ordering::Relaxed);
    }
}

fn counted(length: usize) -> Bytes {
    let live = LIVE.fetch_add(length, Ordering::Relaxed) + length;
    LIVE_MAX.fetch_max(live, Ordering::Relaxed);
    Bytes::from_owner(Counted(vec![7; length]))
}

#[tokio::test(start_paused = true)]
async fn bodies_stay_within_the_budget() {
    // The pieces are large enough not to be coalesced, and chunks have their production size.
    const PIECE: usize = 8 * 1024;
    let zones = [1, 2, 3].map(|seed| SimZone::new(seed).with_chunk_bytes_max(8 << 20));
    for (zone, health) in zones.iter().zip([Health::Slow, Health::Slow, Health::Hung]) {
        zone.set_health(health);
    }
    let config = ReplicatorConfig { write_memory: 8 << 20, ..ReplicatorConfig::default() };
    let Fixture { replicator, .. } = Fixture::with_zones(zones, ZonesConfig::default(), config).await;
    let uploads: Vec<_> = (0..64)
        .map(|_| {
            let replicator = Arc::clone(&replicator);
            tokio::spawn(async move {
                let mut writer = replicator.writer(None).unwrap();
                for _ in 0..64 {
                    writer.push(counted(PIECE)).await.unwrap();
                    tokio::task::yield_now().await;
                }
                let finished = writer.finish().await.unwrap();
                let length: u64 = finished.contents().iter().map(|(_, content)| content.length()).sum();
                assert_eq!(length, 64 * PIECE as u64);
                finished.discard();
            })
        })
        .collect();
    for upload in uploads {
        upload.await.unwrap();
    }
    let most = LIVE_MAX.load(Ordering::Relaxed);
    // In addition to the budget, each upload holds the piece that it is pushing.
    assert!(most <= (8 << 20) + 64 * PIECE, "{most} bytes");
    assert!(most > 4 << 20, "{most} bytes: nothing was tested");
}

#[tokio::test(start_paused = true)]
async fn a_waiting_client_gives_its_memory_to_others() {
    let config = ReplicatorConfig { write_memory: 1_900, ..configuration() };
    let fixture = Arc::new(Fixture::new(config).await);
    let mut slow = fixture.replicator.writer(None).unwrap();
    slow.push(body(1, 1_500)).await.unwrap();
    let other = {
        let fixture = Arc::clone(&fixture);
        tokio::spawn(async move { fixture.put(2, 5_000).await })
    };
    tokio::time::timeout(Duration::from_secs(1), slow.wait_for_pressure()).await.unwrap();
    assert!(!other.is_finished());
    slow.flush().unwrap();
    tokio::time::timeout(Duration::from_secs(5), other).await.unwrap().unwrap().unwrap();
    slow.push(body(1, 100)).await.unwrap();
    let contents = slow.finish().await.unwrap().contents().to_vec();
    assert_eq!(contents[0].1.length(), 1_600);
    assert_eq!(contents[0].1.chunks.len(), 2);
}

#[tokio::test(start_paused = true)]
async fn short_memory_does_not_make_more_chunks_than_a_commit_takes() {
    const LENGTH: usize = 8_000;
    const CHUNKS_MAX: usize = 10;
    // The first budget holds fewer than three minimum shares for 40 uploads, and the second less than one.
    for write_memory in [2_000, 500] {
        let config = ReplicatorConfig { write_memory, content_chunks_max: CHUNKS_MAX, ..configuration() };
        let fixture = Arc::new(Fixture::new(config).await);
        let uploads: Vec<_> = (0..40)
            .map(|number| {
                let fixture = Arc::clone(&fixture);
                tokio::spawn(async move {
                    let mut writer = fixture.replicator.writer(Some(LENGTH as u64)).unwrap();
                    for piece in body(number, LENGTH).chunks(70) {
                        // The client is slow, and other uploads need the memory.
                        tokio::select! {
                            biased;
                            () = tokio::time::sleep(Duration::from_millis(number % 7)) => {}
                            () = writer.wait_for_pressure() => writer.flush().unwrap(),
                        }
                        writer.push(Bytes::copy_from_slice(piece)).await.unwrap();
                    }
                    let finished = writer.finish().await.unwrap();
                    let chunks: usize = finished.contents().iter().map(|(_, content)| content.chunks.len()).sum();
                    let length: u64 = finished.contents().iter().map(|(_, content)| content.length()).sum();
                    assert_eq!(length, LENGTH as u64);
                    finished.discard();
                    chunks
                })
            })
            .collect();
        let mut most = 0;
        for upload in uploads {
            most = most.max(tokio::time::timeout(Duration::from_secs(3_600), upload).await.expect("no deadlock").unwrap());
        }
        assert!(most <= CHUNKS_MAX, "{most} chunks");
        assert!(most > 4, "{most} chunks: memory was not short");
        fixture.replicator.drain(Duration::from_secs(60)).await;
        assert_eq!(fixture.replicator.budget().free(), write_memory);
    }
}

#[tokio::test(start_paused = true)]
async fn without_two_zones_a_write_fails_and_cleans_up() {
    let fixture = Fixture::new(configuration()).await;
    fixture.zones[0].set_health(Health::Full);
    fixture.zones[2].set_health(Health::Full);
    let began = Instant::now();
    assert_eq!(fixture.put(1, 9_000).await, Err(WriteError::NoSpace));
    assert!(began.elapsed() < Duration::from_secs(1));
    fixture.zones[0].set_health(Health::Offline);
    fixture.zones[2].set_health(Health::Hung);
    assert_eq!(fixture.put(1, 9_000).await, Err(WriteError::Unavailable));
    fixture.zones[2].set_health(Health::Healthy);
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(fixture.stored()[1], 0, "only the hung zone is left with orphans");
    fixture.replicator.set_session(None);
    assert_eq!(fixture.put(1, 9_000).await, Err(WriteError::NoSession), "S1");
}

#[tokio::test(start_paused = true)]
async fn rejected_writes_are_deleted_and_unknown_outcomes_are_kept() {
    let fixture = Fixture::new(configuration()).await;
    let mut writer = fixture.replicator.writer(None).unwrap();
    writer.push(body(1, 7_000)).await.unwrap();
    drop(writer);
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(fixture.stored(), [0; 3], "a client that disconnects");

    fixture.store(1, 7_000).await.unwrap().discard();
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(fixture.stored(), [0; 3], "a commit that was refused");

    drop(fixture.store(1, 7_000).await.unwrap());
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(fixture.stored().iter().sum::<usize>() >= 8, "a commit whose outcome is not known");
}

#[tokio::test(start_paused = true)]
async fn long_bodies_become_several_blobs_and_ranges_read_back() {
    let fixture = Fixture::new(configuration()).await;
    fixture.put(1, 19_000).await.unwrap();
    let blobs = fixture.blobs(1).await;
    assert!(blobs.len() > 1 && blobs.iter().all(|blob| blob.content.chunks.len() <= 4));
    assert_eq!(fixture.get(1).await.unwrap(), body(1, 19_000));
    let blob = Arc::clone(&blobs[0]);
    let length = blob.content.length();
    for (start, end) in [(0, 1), (1_990, 2_010), (length - 1, length), (17, length - 17), (5, 5)] {
        let data = read_to_end(fixture.reader(&blob, start..end).unwrap()).await.unwrap();
        assert_eq!(data, body(1, 19_000)[start as usize..end as usize]);
    }
    assert_eq!(fixture.reader(&blob, 0..length + 1).err(), Some(ReadError::Range));
}

#[tokio::test(start_paused = true)]
async fn a_slow_or_hung_zone_does_not_slow_reads() {
    for health in [Health::Slow, Health::Hung] {
        let fixture = Fixture::new(configuration()).await;
        fixture.put(1, 1_500).await.unwrap();
        for _ in 0..100 {
            fixture.get(1).await.unwrap();
        }
        fixture.zones[0].set_health(health);
        let mut took = Vec::new();
        for _ in 0..100 {
            let began = Instant::now();
            fixture.get(1).await.unwrap();
            took.push(began.elapsed());
        }
        took.sort();
        assert!(took[50] < Duration::from_millis(30), "{health:?}: median {:?}", took[50]);
        assert!(took[99] < Duration::from_millis(1_100), "{health:?}: worst {:?}", took[99]);
        assert!(fixture.replicator.counters().reads_hedged.load(Ordering::Relaxed) > 0);
    }
}

#[tokio::test(start_paused = true)]
async fn b1_corruption_never_reaches_a_client_and_is_repaired() {
    let fixture = Fixture::with_object(7_000).await;
    fixture.corrupt_copies(ZoneIndex(0));
    assert!(fixture.corrupt() >= 4);
    assert_eq!(fixture.get(1).await.unwrap(), body(1, 7_000));
    let repair = fixture.job(repair::job, RepairConfig { settle: Duration::ZERO, ..RepairConfig::default() });
    for _ in 0..10 {
        repair.tick().await.unwrap();
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    assert_eq!((fixture.corrupt(), fixture.missing()), (0, 0));
    assert!(repair.counts()[CORRUPT_COPIES_CLEARED] >= 4);
}

#[tokio::test(start_paused = true)]
async fn s4_an_old_read_rechecks_its_version_before_each_piece() {
    let fixture = Fixture::new(configuration()).await;
    fixture.put(1, 7_000).await.unwrap();
    let blob = fixture.blobs(1).await.remove(0);
    let rechecks = Arc::new(AtomicUsize::new(0));
    let recheck: crate::data_path::read::Recheck = {
        let rechecks = Arc::clone(&rechecks);
        Arc::new(move || {
            let count = rechecks.fetch_add(1, Ordering::Relaxed);
            Box::pin(async move { Ok(count == 0) })
        })
    };
    let request = ReadRequest {
        range: 0..blob.content.length(),
        blob,
        began: Instant::now(),
        recheck: Some(recheck),
        hinted: crate::HintedRead::default(),
    };
    let mut reader = fixture.replicator.read(request).unwrap();
    assert!(reader.next().await.unwrap().is_ok());
    tokio::time::sleep(configuration().garbage_grace / 2).await;
    // The second piece was read ahead in time. The recheck passes for the third and fails for the fourth.
    assert!(reader.next().await.unwrap().is_ok());
    assert!(reader.next().await.unwrap().is_ok());
    assert_eq!(reader.next().await, Some(Err(ReadError::Gone)));
    assert_eq!(reader.next().await, None);
    assert_eq!(rechecks.load(Ordering::Relaxed), 2);
}

#[tokio::test(start_paused = true)]
async fn b5_a_pending_deletion_waits_for_an_offline_zone() {
    let fixture = Fixture::with_object(3_000).await;
    fixture.catalog.delete(1).await.unwrap();
    let worker = fixture.job(deletion::job, DeletionConfig::default());
    worker.tick().await.unwrap();
    assert_eq!(fixture.stored(), [2, 2, 2], "the grace is not over");
    fixture.zones[2].set_health(Health::Offline);
    tokio::time::sleep(GRACE).await;
    for _ in 0..5 {
        worker.tick().await.unwrap();
    }
    assert_eq!(fixture.stored(), [0, 0, 2]);
    let remaining =
        |fixture: &Fixture| fixture.catalog.blobs().values().next().map(|row| row.pending_deletion.unwrap().remaining);
    assert_eq!(remaining(&fixture), Some(ZoneSet::EMPTY.with(ZoneIndex(2))));
    tokio::time::sleep(Duration::from_secs(30 * 24 * 3_600)).await;
    fixture.zones[2].set_health(Health::Healthy);
    worker.tick().await.unwrap();
    assert_eq!((fixture.stored(), remaining(&fixture)), ([0, 0, 0], None));
    assert_eq!(worker.by_zone(BLOBS_DELETED), [1, 1, 1]);
}

/// Deletes of separate blobs are batched. Each delete is a sync, and a million syncs would take hours.
#[tokio::test(start_paused = true)]
async fn b5_deletes_are_batched_and_a_hung_zone_delays_no_other() {
    const OBJECTS: u64 = 300;
    let fixture = Fixture::filled(OBJECTS, 1_000).await;
    assert_eq!(fixture.stored(), [300; 3]);
    for object in 0..OBJECTS {
        fixture.catalog.delete(object).await.unwrap();
    }
    tokio::time::sleep(GRACE).await;
    fixture.zones[1].set_health(Health::Hung);
    let worker = Arc::new(fixture.job(deletion::job, DeletionConfig::default()));
    let (stop, stopped) = tokio::sync::watch::channel(false);
    let running = tokio::spawn({
        let worker = Arc::clone(&worker);
        async move { worker.run(stopped).await }
    });
    tokio::time::sleep(Duration::from_secs(20)).await;
    assert_eq!(fixture.stored(), [0, 300, 0]);
    assert_eq!([0, 2].map(|zone: usize| fixture.zones[zone].state.lock().deletes), [OBJECTS / u64::from(PAGE); 2]);
    fixture.zones[1].set_health(Health::Healthy);
    tokio::time::sleep(Duration::from_secs(120)).await;
    assert_eq!((fixture.stored(), worker.by_zone(BLOBS_DELETED)), ([0; 3], [OBJECTS; 3]));
    stop.send_replace(true);
    running.await.unwrap();
}

/// Runs the collector for this many seconds, with one session check per second.
async fn collect(fixture: &Fixture, collector: &Manual, seconds: u64) {
    for _ in 0..seconds {
        while collector.tick().await.unwrap() {}
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert!(fixture.port.heartbeat(fixture.session()).await.unwrap());
    }
}

fn sweeps(collector: &Manual, counters: [Counter; 3]) -> [u64; 3] {
    counters.map(|counter| collector.counts()[counter])
}

fn collector(fixture: &Fixture) -> Manual {
    let config = CollectorConfig { late_after: Duration::from_secs(10), ..CollectorConfig::default() };
    fixture.job(collector::job, config)
}

/// A session's sweep waits for the longest write deadline, so it finds a write that arrives after the session closed.
#[tokio::test(start_paused = true)]
async fn s2_a_late_write_is_collected_and_committed_data_stays() {
    let fixture = Fixture::new(configuration()).await;
    let collector = collector(&fixture);
    fixture.put(1, 3_000).await.unwrap();
    drop(fixture.store(2, 3_000).await.unwrap());
    fixture.zones[2].set_health(Health::Hung);
    let zone = fixture.zones[2].clone();
    let session = fixture.session();
    let id = ChunkId { blob: BlobId { session, counter: 99 }, ordinal: 0 };
    tokio::spawn(async move { zone.write(session, id, vec![body(3, 500)]).await });
    fixture.replace_session().await;
    collect(&fixture, &collector, 3).await;
    assert_eq!((fixture.stored(), collector.counts()[COPIES_LISTED]), ([4, 4, 4], 0), "nothing is listed yet");
    fixture.zones[2].set_health(Health::Healthy);
    collect(&fixture, &collector, 5).await;
    assert_eq!(fixture.stored(), [4, 4, 5], "the write arrived after its session closed");
    collect(&fixture, &collector, 10).await;
    assert_eq!(fixture.stored(), [2, 2, 2]);
    assert_eq!(fixture.get(1).await.unwrap(), body(1, 3_000));
    assert_eq!((collector.counts()[ORPHANS_DELETED], sweeps(&collector, FULL_SWEEPS)), (7, [1, 1, 1]));
}

/// The cost of a sweep depends on what its sessions wrote, not on the size of the store.
#[tokio::test(start_paused = true)]
async fn a_sweep_lists_what_recent_sessions_wrote() {
    let fixture = Fixture::new(configuration()).await;
    let collector = collector(&fixture);
    for object in 0..50 {
        fixture.put(object, 6_000).await.unwrap();
    }
    fixture.replace_session().await;
    collect(&fixture, &collector, 12).await;
    let first = collector.counts();
    assert!(first[COPIES_LISTED] >= 600 && first[COPIES_LOOKED_UP] >= 600, "{first:?}: all of it once");
    collect(&fixture, &collector, 30).await;
    assert_eq!(collector.counts(), first, "no session was closed: nothing is due");
    drop(fixture.store(50, 1_000).await.unwrap());
    let closed = fixture.replace_session().await;
    fixture.put(51, 1_000).await.unwrap();
    collect(&fixture, &collector, 12).await;
    let second = collector.counts();
    assert_eq!(
        (second[ORPHANS_DELETED], sweeps(&collector, SWEEPS), sweeps(&collector, FULL_SWEEPS)),
        (3, [2; 3], [1; 3]),
        "{closed:?}"
    );
    assert!(second[COPIES_LISTED] - first[COPIES_LISTED] <= 6, "{second:?}: what two sessions wrote");
    assert_eq!(second[COPIES_LOOKED_UP] - first[COPIES_LOOKED_UP], 3);
    // A full sweep becomes due.
    tokio::time::sleep(CollectorConfig::default().whole_after).await;
    while collector.tick().await.unwrap() {}
    assert_eq!(sweeps(&collector, FULL_SWEEPS), [2; 3]);
}

/// A repaired copy belongs to the repairing session (B4). The blob's own session was closed and swept long before.
#[tokio::test(start_paused = true)]
async fn b4_a_repaired_copy_is_collected_only_after_its_session_closes() {
    let fixture = Fixture::new(configuration()).await;
    let collector = collector(&fixture);
    fixture.put(1, 1_000).await.unwrap();
    fixture.replace_session().await;
    collect(&fixture, &collector, 12).await;
    // Closing session 3 triggers a sweep that lists the copy of session 2.
    let copier = fixture.session();
    let third = fixture.port.open_session().await.unwrap();
    let id = fixture.blobs(1).await[0].chunk_id(0);
    fixture.replicator.zones.write(ZoneIndex(1), copier, id, vec![body(1, 500)]).await.unwrap();
    fixture.port.close_session(third).await.unwrap();
    collect(&fixture, &collector, 40).await;
    assert_eq!(sweeps(&collector, SWEEPS), [2; 3]);
    assert_eq!(fixture.stored(), [1, 2, 1], "its session can still register it");
    fixture.replace_session().await;
    collect(&fixture, &collector, 12).await;
    assert_eq!(fixture.stored(), [1, 1, 1]);
    assert_eq!(fixture.get(1).await.unwrap(), body(1, 1_000));
}

/// A sweep stays due while its zone is offline.
#[tokio::test(start_paused = true)]
async fn s2_an_unfinished_sweep_is_repeated() {
    let fixture = Fixture::new(configuration()).await;
    let collector = collector(&fixture);
    drop(fixture.store(1, 3_000).await.unwrap());
    fixture.replace_session().await;
    fixture.zones[0].set_health(Health::Offline);
    collect(&fixture, &collector, 20).await;
    assert_eq!((fixture.stored(), sweeps(&collector, SWEEPS)), ([2, 0, 0], [0, 1, 1]));
    fixture.zones[0].set_health(Health::Healthy);
    collect(&fixture, &collector, 2).await;
    assert_eq!((fixture.stored(), sweeps(&collector, SWEEPS)), ([0; 3], [1; 3]));
}

/// A repair registers its copy and closes its session during a sweep, once at each point in time. Returns how often the
/// referenced copy was deleted.
async fn copies_lost_to_a_sweep(disabled_rule: Option<Rule>) -> usize {
    let mut lost = 0;
    for step in 0..200 {
        let fixture = Fixture::new(configuration()).await;
        cairn_mutation::disable_rule(disabled_rule);
        let config = CollectorConfig { late_after: Duration::ZERO, ..CollectorConfig::default() };
        let collector = fixture.job(collector::job, config);
        fixture.put(1, 1_000).await.unwrap();
        tokio::time::sleep(Duration::from_secs(1)).await;
        // The second zone lacks its copy, and a repair has just written one.
        let blob = Arc::clone(&fixture.blobs(1).await[0]);
        let damaged = blob.content.chunks[0].replicas[1].clone().unwrap();
        let clearance = ClearLocators { blob: blob.id, zone: ZoneIndex(1), replicas: vec![(0, damaged)] };
        assert_eq!(fixture.port.clear_locators(vec![clearance]).await, Ok(vec![true]));
        fixture.zones[1].state.lock().chunks.clear();
        let copier = fixture.port.open_session().await.unwrap();
        let placed = fixture.replicator.zones.write(ZoneIndex(1), copier, blob.chunk_id(0), vec![body(1, 500)]).await.unwrap();
        let replica = Replica { incarnation: placed.incarnation, locator: placed.locator };
        let registering = async {
            tokio::time::sleep(Duration::from_micros(250 * step)).await;
            let addition = AddLocators { blob: blob.id, zone: ZoneIndex(1), replicas: vec![(0, replica)] };
            let added = fixture.port.add_locators(copier, vec![addition]).await;
            fixture.port.close_session(copier).await.unwrap();
            assert_eq!(added, Ok(vec![AddOutcome::Added]));
        };
        let sweeping = async { while collector.tick().await.unwrap() {} };
        futures::join!(registering, sweeping);
        assert_eq!(sweeps(&collector, FULL_SWEEPS), [1; 3]);
        lost += usize::from(fixture.stored()[1] == 0);
    }
    lost
}

#[tokio::test(start_paused = true)]
async fn s2_sessions_are_checked_before_references() {
    assert_eq!(copies_lost_to_a_sweep(None).await, 0);
    assert!(copies_lost_to_a_sweep(Some(Rule::S2ClosingFirst)).await > 0, "the test would not notice the other order");
}
