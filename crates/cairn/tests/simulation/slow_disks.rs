//! An embedded store on modelled hard disks (ADR 88). Timeouts are those of production. Sizes and transfer rates are a 32nd.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_catalog::embedded::log::sequencer::SequencerSettings;
use cairn_engines::embedded::{EngineSettings, Engines};
use cairn_s3_wire::client::Request;
use cairn_store::jobs::repair::COPIES_REPAIRED;
use cairn_store::{Store, StoreConfig, StoreParts};
use cairn_testkit::polling::Wait;
use cairn_testkit::sim_disk::{Drive, Operation, SimDisk};
use cairn_testkit::sim_engine::SimEngine;
use cairn_testkit::sim_environment::{SimClock, environment, simulate};
use cairn_testkit::test_store::{FULL_ACCESS, add_key};
use cairn_types::ZoneIndex;
use cairn_types::records::KeyDetails;
use futures::{StreamExt, stream};
use http::Method;
use tokio::time::{Instant, sleep};

use crate::remotes::Endpoint;
use crate::settings::{self, locations, path};
use crate::world::set_up;

/// Stands for 1 MiB.
const UNIT: usize = 32 << 10;
/// One chunk of nearly the largest size.
const LARGE: usize = 7 * UNIT;
const SMALL: usize = 3_000;
const KEY: &str = "SLOWDISKSSLOWDISKS00";
const SECOND: Duration = Duration::from_secs(1);

struct Host {
    disk: SimDisk,
    store: Arc<Store>,
    s3: Endpoint,
    _engines: Engines,
}

impl Host {
    async fn start() -> Self {
        let disk = SimDisk::new(1);
        let environment = environment(&disk, Arc::new(SimClock::new()), 1);
        let mut settings = EngineSettings { wait_max: 30 * SECOND, ..settings::engines(SimEngine::new(&disk)) };
        settings.log.sequencer.hang_after = SequencerSettings::default().hang_after;
        settings.limits.inline_length_max = 512;
        settings.segments = cairn_zone::embedded::Settings {
            segment_bytes: 64 * UNIT as u64,
            chunk_bytes_max: 8 * UNIT,
            batch_bytes_max: 16 * UNIT as u64,
            queue_bytes_max: 64 * UNIT,
            reserve_bytes: 0,
            ..cairn_zone::embedded::Settings::default()
        };
        let engines = Engines::open(&environment, &locations(), settings).await.unwrap();
        let mut config = StoreConfig::default();
        config.zones.write_bytes_max = 128 * UNIT;
        config.zones.straggler_bytes_max = 48 * UNIT;
        let store = Store::start(StoreParts {
            catalog: engines.catalog.clone(),
            zones: engines.zones(),
            random: environment.random.clone(),
            keys: cairn_engines::master_key::load_or_make(&engines).await.unwrap(),
            config,
        });
        engines.serve(&store);
        let (account, ..) = set_up(&store).await.unwrap();
        add_key(&store, KEY, account, vec![FULL_ACCESS], KeyDetails::default()).await;
        // The first scrub ends while the store is empty.
        sleep(2 * SECOND).await;
        Self { s3: Endpoint::new(store.clone(), &environment), disk, store, _engines: engines }
    }

    fn use_drives(&self, units_per_second: [u32; 3]) -> [Arc<Drive>; 3] {
        [0, 1, 2].map(|zone| {
            let drive = Drive::new(Duration::from_millis(8), units_per_second[zone] * UNIT as u32);
            self.disk.put_on_drive(&path(zone), drive.clone());
            drive
        })
    }

    /// Sends one request for each key, and returns the time for all.
    async fn send(&self, method: Method, keys: Range<u32>, clients: usize, length: usize) -> Duration {
        let began = Instant::now();
        let body = Bytes::from(vec![7; length]);
        let requests = keys.map(|key| Request::object(method.clone(), "plain", &key.to_string()).body(body.clone()));
        let send = |request| async move { drop(self.s3.call_as(KEY, request).await.unwrap()) };
        Box::pin(stream::iter(requests).for_each_concurrent(clients, send)).await;
        began.elapsed()
    }

    fn repaired(&self) -> u64 {
        self.store.jobs().counts()[COPIES_REPAIRED]
    }

    async fn wait_for_repairs(&self, count: u64) {
        let wait = Wait::up_to(120 * SECOND).every(SECOND / 100);
        wait.until(&format!("{count} copies are repaired"), async || self.repaired() >= count).await;
    }
}

#[test]
fn busy_disks_keep_their_zones_and_a_small_write_passes_the_waiting_uploads() {
    // On the slower disks, one chunk takes longer than the breaker's shortest limit.
    // A write may wait for four batches of two chunks: two before its data is durable, and two for its commit.
    for (speed, uploads, wait_max) in [(60, 40, SECOND * 3 / 2), (4, 12, 20 * SECOND)] {
        simulate(Box::pin(async {
            let host = Host::start().await;
            host.use_drives([speed; 3]);
            let small_write = async |number: u32| {
                sleep(wait_max / 7 * number).await;
                let waited = host.send(Method::PUT, 100 + number..101 + number, 1, SMALL).await;
                assert!(waited < wait_max, "a small write took {waited:?} at speed {speed}");
            };
            let small_writes = futures::future::join_all((1..15).map(small_write));
            let mut load = Box::pin(futures::future::join(host.send(Method::PUT, 0..uploads, 40, LARGE), small_writes));
            while tokio::time::timeout(SECOND / 20, &mut load).await.is_err() {
                assert!(host.store.is_ready() && host.store.status().zones.iter().all(|zone| zone.writes_pass), "speed {speed}");
            }
        }));
    }
}

#[test]
fn a_slightly_slower_disk_gets_each_chunk_once_and_needs_no_repair() {
    simulate(Box::pin(async {
        let host = Host::start().await;
        let drives = host.use_drives([75, 75, 55]);
        host.send(Method::PUT, 0..60, 10, LARGE).await;
        sleep(20 * SECOND).await;
        let [fast, _, slow] = drives.map(|drive| drive.counts().written);
        assert!(slow.abs_diff(fast) < LARGE as u64, "{slow} and {fast} bytes");
        assert_eq!(host.repaired(), 0);
    }));
}

#[test]
fn a_very_slow_or_hung_disk_does_not_hold_up_uploads_and_gets_its_copies_later() {
    let run = |speed, hangs| {
        simulate(Box::pin(async move {
            let host = Host::start().await;
            let drives = host.use_drives([75, 75, speed]);
            let hang = if hangs { Some(host.disk.hang(&path(2), &[Operation::Sync])) } else { None };
            let took = host.send(Method::PUT, 0..30, 10, LARGE).await;
            assert!(host.store.is_ready());
            if let Some(hang) = hang {
                host.disk.lift(hang);
            }
            sleep(40 * SECOND).await;
            let [fast, _, slow] = drives.map(|drive| drive.counts().written);
            assert!(slow.abs_diff(fast) < 2 * LARGE as u64, "{slow} and {fast} bytes at speed {speed}");
            took
        }))
    };
    let healthy = run(75, false);
    for took in [run(20, false), run(10, false), run(75, true)] {
        assert!(took < healthy + SECOND * 3 / 4, "{took:?} instead of {healthy:?}");
    }
}

#[test]
fn a_disk_far_behind_the_others_is_named_until_it_recovers() {
    simulate(Box::pin(async {
        let host = Host::start().await;
        for (speeds, expected) in [([60, 1, 60], [0, 1, 0]), ([60, 40, 60], [0; 3]), ([1; 3], [0; 3])] {
            let drive = |zone: usize| Drive::new(Duration::from_millis(8), speeds[zone] * UNIT as u32);
            let faults = [0, 1, 2].map(|zone| host.disk.put_on_drive(&path(zone), drive(zone)));
            for key in 0..10 {
                host.send(Method::PUT, key..key + 1, 1, UNIT).await;
                sleep(2 * SECOND).await;
            }
            let named = ZoneIndex::ALL.map(|zone| host.store.replicator().zones().slow_disks(zone).len());
            assert_eq!(named, expected, "{speeds:?}");
            for fault in faults {
                host.disk.lift(fault);
            }
        }
    }));
}

#[test]
fn concurrent_reads_use_all_disks() {
    simulate(Box::pin(async {
        let host = Host::start().await;
        host.send(Method::PUT, 0..150, 16, SMALL).await;
        let drives = host.use_drives([150; 3]);
        host.send(Method::GET, 0..150, 4, 0).await;
        let reads = drives.map(|drive| drive.counts().reads);
        assert!(reads.iter().all(|reads| (30..90).contains(reads)), "{reads:?}");
    }));
}

#[test]
fn a_rebuild_shares_its_syncs_and_commits() {
    simulate(Box::pin(async {
        let host = Host::start().await;
        host.send(Method::PUT, 0..400, 16, SMALL).await;
        host.disk.remove_tree(&path(2));
        // The catalog is copied first. The sources have no drive, because a drive has no read-ahead.
        sleep(4 * SECOND).await;
        assert_eq!(host.repaired(), 0);
        let drive = Drive::new(Duration::from_millis(8), 150 * UNIT as u32);
        host.disk.put_on_drive(&path(2), drive.clone());
        host.wait_for_repairs(400).await;
        assert!(drive.counts().syncs < 100, "{:?}", drive.counts());
    }));
}
