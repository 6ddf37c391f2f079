//! Tests that repair uses the capacity that clients leave (ADR 92).
//!
//! Sizes are scaled down, and times are not. A chunk stands for 4 MiB, so the floor of 64 MiB/s is 16 chunks a second, and a hard
//! disk is busy with one for 35 ms.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use cairn_catalog::Limits;
use cairn_jobs::Runner;
use cairn_types::ZoneIndex;
use cairn_zone::Zone;
use futures::future::join_all;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tokio::time::{Instant, sleep};

use super::catalog::SimCatalog;
use super::drivers::Fixture;
use super::gateway::{configuration, zones_configuration};
use super::leases::another;
use super::link::Link;
use super::zone::SimZone;
use crate::jobs::repair::{self, COPIES_REPAIRED, REPAIR_BYTES_PER_SECOND, REPAIR_LIMIT, RepairConfig};
use crate::jobs::session::{SessionConfig, SessionSupervisor};
use crate::replicator::{Replicator, ReplicatorConfig};
use crate::zones::Zones;

const CHUNK_BYTES: usize = 100;
const STORED_BYTES: usize = CHUNK_BYTES + 4;
const CHUNKS_PER_OBJECT: usize = 16;
const FLOOR_CHUNKS: u64 = 16;
const FLOOR: u64 = FLOOR_CHUNKS * STORED_BYTES as u64;
const READS_PER_SECOND: u64 = 20;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Repairer {
    ClientsGateway,
    OtherGateway,
}

struct Site {
    /// Its gateway serves the clients.
    fixture: Fixture,
    objects: u64,
    jobs: Runner,
}

impl Site {
    async fn new(disks: usize, objects: u64, repairer: Repairer, is_adaptive: bool) -> Self {
        let zones = [1, 2, 3].map(|seed| SimZone::new(seed).with_chunk_bytes_max(STORED_BYTES));
        let catalog = SimCatalog::with_limits(5, Limits::default());
        let port = catalog.connect(Link::default(), Link::default());
        let engines = Zones::new(zones.clone().map(|zone| Arc::new(zone) as Arc<dyn Zone>), zones_configuration());
        let config = ReplicatorConfig { blob_chunks_max: CHUNKS_PER_OBJECT, ..configuration() };
        let fixture = Fixture { replicator: Replicator::start(engines, Arc::clone(&port), config), zones, catalog, port };
        fixture.open_session(&fixture.replicator).await;
        for object in 0..objects {
            fixture.put(object, CHUNKS_PER_OBJECT * CHUNK_BYTES).await.unwrap();
        }
        sleep(Duration::from_secs(1)).await;
        for zone in &fixture.zones {
            zone.state.lock().disks_busy_until = vec![Instant::now(); disks];
        }
        let config = RepairConfig { bytes_per_second: FLOOR, is_adaptive, settle: Duration::ZERO, ..RepairConfig::default() };
        let jobs = Runner::default();
        let mut gateway = Arc::clone(&fixture.replicator);
        if repairer == Repairer::OtherGateway {
            fixture.catalog.conditions.lock().is_shared = true;
            jobs.start(repair::pace::job(&gateway, config.clone()));
            gateway = another(&fixture, ZoneIndex::ALL[0]).await;
        }
        jobs.use_leases(gateway.leaseholder());
        jobs.set_paused(BTreeSet::new());
        let session = SessionConfig { heartbeat_interval: Duration::from_secs(1), ..SessionConfig::default() };
        jobs.start(Arc::new(SessionSupervisor::new(Arc::clone(&gateway), super::random(), session)).job());
        jobs.start(repair::job(&gateway, config.clone()));
        jobs.start(repair::pace::job(&gateway, config));
        Self { fixture, objects, jobs }
    }

    fn lose_zone(&self) {
        self.fixture.catalog.retire(ZoneIndex::ALL[2], self.fixture.zones[2].lose_data());
    }

    fn count(&self, counter: cairn_jobs::Counter) -> u64 {
        self.jobs.contexts().iter().map(|job| job.status().counts[counter]).sum()
    }

    /// The chunks per second that are repaired in the next seconds.
    async fn rate(&self, seconds: u64) -> u64 {
        let before = self.count(COPIES_REPAIRED);
        sleep(Duration::from_secs(seconds)).await;
        (self.count(COPIES_REPAIRED) - before) / seconds
    }

    /// Reads random chunks at random times, whether or not earlier reads have ended. Returns the 99th percentile.
    async fn read_for(&self, seconds: u64) -> Duration {
        let mut random = ChaCha8Rng::seed_from_u64(seconds);
        let reads = (0..seconds * READS_PER_SECOND).map(|_| {
            let delay = Duration::from_millis(random.random_range(0..seconds * 1000));
            let object = random.random_range(0..self.objects);
            let start = (random.random_range(0..CHUNKS_PER_OBJECT) * CHUNK_BYTES) as u64;
            async move {
                sleep(delay).await;
                let blobs = self.fixture.blobs(object).await;
                let began = Instant::now();
                self.fixture.reader(&blobs[0], start..start + 1).unwrap().next().await.unwrap().unwrap();
                began.elapsed()
            }
        });
        let mut times = join_all(reads).await;
        times.sort_unstable();
        times[times.len() * 99 / 100]
    }
}

#[tokio::test(start_paused = true)]
async fn an_idle_store_repairs_as_fast_as_its_disks_allow() {
    let mut rates = Vec::new();
    for (disks, objects) in [(3, 150), (12, 400)] {
        let site = Site::new(disks, objects, Repairer::ClientsGateway, true).await;
        site.lose_zone();
        sleep(Duration::from_secs(30)).await;
        rates.push(site.rate(6).await);
    }
    println!("chunks per second with 3 and 12 disks: {rates:?}");
    assert!(rates[1] >= 10 * FLOOR_CHUNKS && rates[1] >= 3 * rates[0], "{rates:?}");
}

#[tokio::test(start_paused = true)]
async fn the_99th_percentile_of_clients_at_most_doubles_on_any_gateway() {
    for repairer in [Repairer::ClientsGateway, Repairer::OtherGateway] {
        let site = Site::new(12, 1_000, repairer, true).await;
        let usual = site.read_for(30).await;
        site.lose_zone();
        let (during, rate) = tokio::join!(site.read_for(90), site.rate(90));
        println!("{repairer:?}: {usual:?} before, {during:?} at {rate} chunks per second");
        assert!(during <= 2 * usual && rate >= 3 * FLOOR_CHUNKS, "{repairer:?}: {usual:?}, then {during:?} at {rate}");
        assert!(site.fixture.missing() > 0, "repair ran throughout");

        site.jobs.set_rates([("repair".to_owned(), 1_000 * FLOOR)].into());
        let unpaced = site.read_for(10).await;
        println!("{unpaced:?} without pacing");
        assert!(unpaced > 2 * usual, "without pacing, these disks slow the clients: {unpaced:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn new_clients_of_another_gateway_return_repair_to_its_floor_until_they_have_a_baseline() {
    let site = Site::new(12, 300, Repairer::OtherGateway, true).await;
    site.lose_zone();
    sleep(Duration::from_secs(20)).await;
    assert!(site.count(REPAIR_LIMIT) > 4 * FLOOR);
    site.read_for(12).await;
    assert_eq!(site.count(REPAIR_LIMIT), FLOOR);
    site.read_for(36).await;
    assert!(site.count(REPAIR_LIMIT) > 2 * FLOOR, "{}", site.count(REPAIR_LIMIT));
}

#[tokio::test(start_paused = true)]
async fn an_administrators_rate_is_fixed_even_if_it_equals_the_floor() {
    for is_option in [true, false] {
        let site = Site::new(12, 100, Repairer::ClientsGateway, !is_option).await;
        site.lose_zone();
        sleep(Duration::from_secs(14)).await;
        if !is_option {
            site.jobs.set_rates([("repair".to_owned(), FLOOR)].into());
        }
        sleep(Duration::from_secs(2)).await;
        assert!(site.rate(20).await.abs_diff(FLOOR_CHUNKS) <= 1);
        assert!(site.count(REPAIR_BYTES_PER_SECOND).abs_diff(FLOOR) < FLOOR / 8, "it is measured within a page");
        site.jobs.set_paused(["repair".to_owned()].into());
        sleep(Duration::from_secs(14)).await;
        assert_eq!(site.count(REPAIR_BYTES_PER_SECOND), 0);
    }
}
