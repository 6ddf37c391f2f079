//! Zones with many volume servers (ADR 91).

use std::sync::atomic::Ordering;

use super::super::record::MemoryRecordStore;
use super::super::volume_of;
use super::super::wire::VolumeListRequest;
use super::fake::VOLUME;
use super::servers::FIRST_VOLUME;
use super::*;

/// Each write is a turn of its own, and no server counts as slow on a busy machine.
fn patient() -> Settings {
    Settings { assign_count: 1, slow_after: Duration::from_secs(60), ..Settings::default() }
}

/// The first server has no free slot.
async fn zone_of(servers: u32, slots: u32, settings: Settings) -> (Fake, SeaweedZone) {
    let fake = Fake::start().await;
    fake.servers().count.store(servers - 1, Ordering::SeqCst);
    fake.servers().slots.store(slots, Ordering::SeqCst);
    let opening = Opening {
        environment: Environment::real(),
        cluster: Cluster::new(vec![fake.grpc.clone()]),
        store: StoreId(1),
        zone: ZoneIndex(0),
        incarnation: Incarnation(1),
        memory: Arc::new(MemoryRecordStore::default()),
        settings,
    };
    let zone = SeaweedZone::open(opening).await.expect("opening");
    probe(&zone).await;
    (fake, zone)
}

/// Writes until this many servers have a chunk.
async fn reach(zone: &SeaweedZone, servers: usize) {
    let mut reached = BTreeSet::new();
    for _ in 0..servers * 100 {
        let placed = zone.write(SessionId(9), id(1), vec![Bytes::from_static(&[0; 4096])]).await.expect("writing");
        reached.insert(volume_of(&placed.locator));
        if reached.len() == servers {
            return;
        }
    }
    panic!("the writes reached only {reached:?}");
}

#[tokio::test]
async fn writes_reach_all_servers_and_those_that_are_added() {
    let (fake, zone) = zone_of(2, 8, patient()).await;
    reach(&zone, 2).await;
    fake.servers().count.store(11, Ordering::SeqCst);
    probe(&zone).await;
    reach(&zone, 12).await;
}

#[tokio::test]
async fn spreading_leaves_the_last_slots_free() {
    let (fake, zone) = zone_of(4, 1, patient()).await;
    for counter in 0..20 {
        write(&zone, counter).await.expect("writing");
    }
    assert_eq!(fake.snapshot().into_keys().collect::<Vec<_>>(), [VOLUME]);
    assert_eq!(zone.disks().len(), 4, "shards may take them");
}

#[tokio::test]
async fn a_write_overtakes_two_hung_servers_and_leaves_one_needle() {
    let settings = Settings { assign_count: 1, trust_age_max: Duration::MAX, avoid_for: Duration::ZERO, ..Settings::default() };
    let (fake, zone) = zone_of(5, 1, settings).await;
    let disks = zone.disks();
    let mut volumes = Vec::new();
    for disk in &disks {
        let placed = zone.write_on(disk, SessionId(9), id(1), Vec::new()).await.expect("writing");
        volumes.push(volume_of(&placed.locator).expect("a volume"));
    }
    let next = &zone.disks()[..2];
    let hung: BTreeSet<u32> =
        disks.iter().zip(volumes).filter(|(disk, _)| next.contains(disk)).map(|(_, volume)| volume).collect();
    fake.servers().hung.send_replace(hung.clone());
    fake.clear_log();
    let placed = write(&zone, 2).await.expect("writing");
    assert!(!hung.contains(&volume_of(&placed.locator).expect("a volume")));
    fake.servers().hung.send_replace(BTreeSet::new());
    WAIT.until("both late needles are deleted", async || fake.logged("put ").len() == 3 && fake.logged("delete ").len() == 2)
        .await;
    assert_eq!(zone.read(&placed.locator, id(2), 0, 4).await.expect("reading"), "some");
}

#[tokio::test]
async fn a_cancelled_read_still_finds_its_server_slow() {
    let (fake, zone) = zone_of(2, 8, Settings::default()).await;
    let mut chunks = Vec::new();
    for disk in zone.disks() {
        chunks.push(zone.write_on(&disk, SessionId(9), id(1), Vec::new()).await.expect("writing").locator);
    }
    let disk = zone.disk_of(&chunks[0]).expect("a server");
    zone.read(&chunks[0], id(1), 0, 0).await.expect("reading");
    fake.servers().hung.send_replace(volume_of(&chunks[0]).into_iter().collect());
    assert!(zone.read(&chunks[0], id(1), 0, 0).now_or_never().is_none());
    WAIT.until("the server is avoided", async || zone.core.health.is_avoided(&disk)).await;
}

/// Requests a volume on the only server, and lets the request time out once `waiting` has ended.
async fn failed_growth(zone: &SeaweedZone, waiting: impl Future<Output = ()>) -> String {
    let masters = &zone.core.assignments.masters;
    let rooms = masters.rooms();
    let mut growth = pin!(masters.assign(1, Some(&rooms[0].node)));
    let result = tokio::select! {
        result = &mut growth => result,
        // `select!` cannot cancel a handler, so the clock always runs again.
        () = waiting => {
            tokio::time::pause();
            tokio::time::advance(zone.core.settings.assign_timeout).await;
            tokio::time::resume();
            growth.await
        }
    };
    result.expect_err("no volume").to_string()
}

#[tokio::test]
async fn no_volume_is_requested_on_a_hung_disk_or_from_a_master_that_waits() {
    let (fake, zone) = zone_of(1, 0, patient()).await;
    fake.servers().is_growth_stuck.store(true, Ordering::SeqCst);
    fake.clear_log();
    fake.hold_syncs();
    failed_growth(&zone, fake.sync_requested()).await;
    assert_eq!(fake.logged("grow ").len(), 0);

    fake.release_syncs();
    failed_growth(&zone, WAIT.until("a volume is requested", async || fake.logged("grow ").len() == 1)).await;
    assert_eq!(failed_growth(&zone, std::future::pending()).await, "the master has stopped creating volumes");
    assert_eq!(fake.logged("grow ").len(), 1);
}

/// L13: the gRPC connection can be the only one to a server of a large zone.
#[tokio::test]
async fn a_restart_is_noticed_while_another_server_hangs() {
    let (fake, zone) = zone_of(1, 0, patient()).await;
    let hung = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = hung.local_addr().expect("its address").to_string();
    // The second call gives a dropped connection the time to close.
    for _ in 0..2 {
        assert!(zone.core.grpc.call(&address, &VolumeListRequest::default(), Duration::from_millis(50)).await.is_err());
    }
    let before = zone.core.failures.count(&fake.grpc);
    fake.end_connections().await;
    WAIT.until("the restart is noticed", async || zone.core.failures.count(&fake.grpc) > before).await;
}

/// L13: each probe still notices a fault of any server.
#[tokio::test]
async fn an_idle_gateway_with_667_servers_sends_few_requests() {
    const SERVERS: usize = 667;
    let settings = Settings { probe_age_max: Duration::MAX, ..patient() };
    let (fake, zone) = zone_of(SERVERS as u32, 1, settings).await;
    let requests = || fake.servers().requests.swap(0, Ordering::SeqCst);
    assert_eq!(fake.snapshot().len(), 1, "only writes create volumes");
    for disk in zone.disks() {
        let target = zone.core.target_on(&disk, 1).expect("a server");
        let assigned = target.assignments.take(1).await.expect("a volume");
        zone.core.may_write(&assigned).await.expect("adopting it");
    }
    // The watches end, as they do after three idle minutes.
    let later = tokio::time::Instant::now() + Duration::from_secs(3_600);
    fake.snapshot().into_keys().for_each(|volume| zone.core.record_cache.end_watch(volume, later));
    zone.core.schedule.lock().await.request_listing();
    for _ in 0..2 {
        zone.probe(false).await.expect("a probe");
    }
    assert!(!zone.core.schedule.lock().await.has_backlog());
    requests();
    zone.probe(false).await.expect("a probe");
    let of_probe = requests();
    // One for each server, and three more for each of the 128 volumes in turn, the 32 samples and the recent volumes.
    assert!((SERVERS..=SERVERS + 3 * (128 + 32 + 16)).contains(&of_probe), "{of_probe} requests");
    let _ = tokio::time::timeout(Duration::from_secs(4), zone.core.renew_verifications()).await;
    let between_probes = requests();
    assert!(between_probes <= 20, "{between_probes} requests");
    println!("{of_probe} requests in a probe, and {between_probes} in the next 4 s");

    let lost = FIRST_VOLUME + 300;
    fake.change_volume(lost, |volume| volume.lost = true);
    assert!(zone.probe(false).await.expect("a probe").unknown.contains_key(&lost));
}
