//! Downloads that read their data during the lookup (R1).

use std::cell::RefCell;
use std::ops::Range;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use cairn_mutation::Rule as ProtocolRule;
use cairn_store::api::{ObjectStore, StoreError, StoreResult};
use cairn_store::{Store, StoreConfig};
use cairn_testkit::faulty_zone::{Fault, Operation, Rule};
use futures::future::{join, join_all};
use tokio::time::{Instant, sleep};

use crate::common::faulty_catalog::Fault as CatalogFault;
use crate::common::{KIB, MIB, World, limits, quick, read, sample};

/// The time that [`CatalogFault::Late`] adds to a query.
const LOOKUP: Duration = Duration::from_millis(100);

async fn shared_world(config: StoreConfig) -> World {
    let mut world = World::with(config, limits()).await;
    world.faults.is_shared.store(true, Ordering::SeqCst);
    world.restart();
    world
}

/// Reads a range, or the whole object.
async fn download(world: &World, gateway: &Store, name: &str, range: Option<Range<u64>>) -> StoreResult<Bytes> {
    let range_of = |length| range.clone().unwrap_or(0..length);
    let opened = gateway.download_object(world.get_request(name), &|length| Some(range_of(length))).await?;
    read(opened.content, range_of(opened.head.length)).await
}

/// The hinted reads that were sent, and those that were used.
fn hinted_reads(gateway: &Store) -> [u64; 2] {
    let counters = gateway.counters();
    [&counters.hinted_reads_sent, &counters.hinted_reads_used].map(|counter| counter.load(Ordering::Relaxed))
}

fn zone_reads(world: &World) -> u64 {
    world.zones.iter().map(|zone| zone.calls(Operation::Read)).sum()
}

#[tokio::test(start_paused = true)]
async fn a_download_waits_for_the_longer_of_its_lookup_and_its_read() {
    for disk in [10, 150].map(Duration::from_millis) {
        let mut config = quick();
        config.replicator.hedge.after_min = Duration::from_millis(200);
        config.replicator.hedge.after_max = Duration::from_millis(200);
        let world = shared_world(config).await;
        let bytes = sample(256 * KIB, 1);
        world.put("whole", &bytes).await.unwrap();
        let upload = world.begin("parts").await;
        let parts = [world.part(&upload, 1, &bytes).await.unwrap(), world.part(&upload, 2, &bytes).await.unwrap()];
        world.complete(&upload, &parts).await.unwrap();
        let in_second_part = |offset: usize| Some((bytes.len() + offset) as u64..(bytes.len() + offset + 1000) as u64);
        download(&world, &world.store, "parts", in_second_part(0)).await.unwrap();
        world.faults.on_queries(CatalogFault::Late);
        for zone in &world.zones {
            zone.inject(Rule::on(Operation::Read, Fault::Delay(disk)));
        }
        let cases = [
            ("whole", None, &bytes[..], LOOKUP + disk),
            ("whole", None, &bytes[..], LOOKUP.max(disk)),
            ("whole", Some(70_000..140_000), &bytes[70_000..140_000], LOOKUP.max(disk)),
            ("parts", in_second_part(100_000), &bytes[100_000..101_000], LOOKUP.max(disk)),
        ];
        for (name, range, expected, wait) in cases {
            let began = Instant::now();
            let reads = zone_reads(&world);
            assert!(download(&world, &world.store, name, range.clone()).await.unwrap() == expected);
            assert!(began.elapsed().abs_diff(wait) <= Duration::from_millis(3), "{name} {range:?}: {:?}", began.elapsed());
            assert_eq!(zone_reads(&world) - reads, 1);
        }
        assert_eq!(hinted_reads(&world.store), [3, 3]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_wrong_hint_costs_one_read_and_reports_nothing() {
    let world = shared_world(quick()).await;
    let gateway = world.another_gateway();
    world.put("key", &sample(MIB, 1)).await.unwrap();
    download(&world, &gateway, "key", None).await.unwrap();
    let newer = sample(MIB, 2);
    world.put("key", &newer).await.unwrap();
    world.faults.on_queries(CatalogFault::Late);
    // Only the hinted read gets corrupt bytes.
    world.zones[0].inject(Rule::on(Operation::Read, Fault::FlipBit).times(1));
    let reads = zone_reads(&world);
    assert!(download(&world, &gateway, "key", None).await.unwrap() == newer);
    assert_eq!((zone_reads(&world) - reads, world.zones[0].hits()), (2, 1));

    world.delete("key", None).await;
    for _ in 0..2 {
        assert_eq!(download(&world, &gateway, "key", None).await, Err(StoreError::NoSuchKey));
    }
    assert_eq!(hinted_reads(&gateway), [2, 0]);
    assert_eq!(gateway.counters().damage_found.load(Ordering::Relaxed), 0);
}

#[tokio::test(start_paused = true)]
async fn a_right_hint_hides_no_corrupt_copy_and_no_hung_zone() {
    for (fault, reports) in [(Fault::FlipBit, 1), (Fault::Hang, 0)] {
        let world = shared_world(quick()).await;
        let bytes = sample(100 * KIB, 1);
        world.put("key", &bytes).await.unwrap();
        download(&world, &world.store, "key", None).await.unwrap();
        world.zones[0].inject(Rule::on(Operation::Read, fault).times(1));
        let began = Instant::now();
        assert!(download(&world, &world.store, "key", None).await.unwrap() == bytes);
        assert!(began.elapsed() <= world.config.replicator.hedge.failover_after);
        assert_eq!((hinted_reads(&world.store), world.zones[0].hits()), ([1, 1], 1));
        assert_eq!(world.store.counters().damage_found.load(Ordering::Relaxed), reports);
    }
}

#[tokio::test(start_paused = true)]
async fn a_hinted_read_does_not_hang_for_as_long_as_the_catalog() {
    let world = shared_world(quick()).await;
    let bytes = sample(100 * KIB, 1);
    world.put("key", &bytes).await.unwrap();
    download(&world, &world.store, "key", None).await.unwrap();
    world.zones[0].inject(Rule::on(Operation::Read, Fault::Hang).times(1));
    world.faults.on_queries(CatalogFault::Offline);
    let failover = async {
        sleep(world.config.replicator.hedge.failover_after * 3).await;
        world.faults.heal();
    };
    let (downloaded, ()) = join(download(&world, &world.store, "key", None), failover).await;
    assert!(downloaded.unwrap() == bytes);
    assert_eq!(hinted_reads(&world.store), [1, 0]);
    assert_eq!(world.zones[0].calls(Operation::Read), zone_reads(&world), "the zone was avoided");
}

#[tokio::test(start_paused = true)]
async fn hints_stop_when_the_memory_for_downloads_is_short() {
    let mut config = quick();
    config.replicator.download_memory = 16 * MIB;
    let world = shared_world(config).await;
    let bytes = sample(MIB, 1);
    world.put("key", &bytes).await.unwrap();
    download(&world, &world.store, "key", None).await.unwrap();
    world.faults.on_queries(CatalogFault::Late);
    let downloads = join_all((0..50).map(|_| download(&world, &world.store, "key", None))).await;
    assert!(downloads.into_iter().all(|downloaded| downloaded.unwrap() == bytes));
    assert_eq!(hinted_reads(&world.store)[0], 3);
}

/// One writer overwrites and deletes a key, while the primary fails twice. Returns the number of downloads at other gateways
/// whose result the key did not have at any time during the download.
async fn stale_downloads() -> usize {
    let world = shared_world(quick()).await;
    let gateways = [world.another_gateway(), world.another_gateway()];
    world.faults.on_queries(CatalogFault::Late);
    // The states of the key, including that of the write in progress, and the index of the last acknowledged one.
    let states: RefCell<Vec<Option<Bytes>>> = RefCell::new(vec![None]);
    let acknowledged = std::cell::Cell::new(0);
    let writer = async {
        for round in 1..=60 {
            let state = (round % 5 != 0).then(|| sample(40 * KIB, round as u64));
            states.borrow_mut().push(state.clone());
            match state {
                Some(bytes) => drop(world.put("key", &bytes).await.unwrap()),
                None => world.delete("key", None).await,
            }
            acknowledged.set(round);
            if round % 25 == 1 {
                world.faults.on_all(CatalogFault::Offline);
                sleep(Duration::from_secs(2)).await;
                world.faults.heal();
                world.faults.on_queries(CatalogFault::Late);
            }
            sleep(Duration::from_millis(333)).await;
        }
    };
    let reader = async |gateway: &Store| {
        let mut stale = 0;
        while acknowledged.get() < 60 {
            let oldest = acknowledged.get();
            let seen = match download(&world, gateway, "key", None).await {
                Err(StoreError::NoSuchKey) => None,
                downloaded => Some(downloaded.unwrap()),
            };
            stale += usize::from(!states.borrow()[oldest..].contains(&seen));
        }
        let [sent, used] = hinted_reads(gateway);
        assert!(used > 20 && sent > used, "{used} of {sent} hinted reads were used");
        stale
    };
    let ((), stale) = join(writer, join_all(gateways.iter().map(|gateway| reader(gateway)))).await;
    stale.into_iter().sum()
}

#[tokio::test(start_paused = true)]
async fn downloads_are_current_only_because_hints_are_not_trusted() {
    assert_eq!(stale_downloads().await, 0);
    cairn_mutation::disable_rule(Some(ProtocolRule::R1Hints));
    let stale = stale_downloads().await;
    cairn_mutation::disable_rule(None);
    assert!(stale > 0);
}
