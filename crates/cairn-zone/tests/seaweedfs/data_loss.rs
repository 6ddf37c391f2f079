//! Data loss in real clusters: rolled-back servers, another cluster at the same addresses, reused volume numbers, and
//! erasure-coded or deleted volumes (L7). Acknowledged data is either present or reported as doubtful, no write is acknowledged
//! where it would be lost, and the incarnation continues.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use cairn_testkit::weed::{Plan, Weed};
use cairn_testkit::zone_conformance::{Subject as _, WRITER, chunk_id, delete, expect, payload, put};
use cairn_types::{ChunkId, Locator, SessionId};
use cairn_zone::disk_health::SLOW_AFTER;
use cairn_zone::seaweedfs::format::NeedleAddress;
use cairn_zone::seaweedfs::{Cluster, ProbeResult, Settings};
use cairn_zone::{Zone, ZoneError};
use futures::future::join_all;

use crate::zones::{TestZone, WAIT, expect_no_write, expect_unavailable, is_healthy, probe_until, settings};

/// A probe interval so long that only the test probes.
const NEVER: Duration = Duration::from_secs(3_600);

fn prompt_retries() -> Settings {
    Settings { probe_age_max: NEVER, avoid_for: Duration::from_millis(200), ..settings() }
}

struct Written(Vec<(ChunkId, Locator, Bytes)>);

impl Written {
    async fn write(zone: &dyn Zone, from: u64, count: u64) -> Self {
        let mut kept = Self(Vec::new());
        for number in from..from + count {
            let bytes = payload(number, 3_000);
            kept.0.push((chunk_id(number), put(zone, chunk_id(number), &bytes).await, bytes));
        }
        kept
    }

    async fn write_on(zone: &dyn Zone, server: &str, from: u64, count: u64) -> Self {
        let mut kept = Self(Vec::new());
        for number in from..from + count {
            let id = chunk_id(number);
            let bytes = payload(number, 3_000);
            let placed = WAIT.until("a write", || zone.write_on(server, WRITER, id, vec![bytes.clone()])).await;
            kept.0.push((id, placed.locator, bytes));
        }
        kept
    }

    async fn assert_readable(&self, zone: &dyn Zone) {
        for (id, locator, bytes) in &self.0 {
            expect(zone, locator, *id, bytes).await;
        }
    }
}

fn volume_of(locator: &Locator) -> u32 {
    NeedleAddress::decode(locator).expect("a place").fid.volume
}

fn copy(from: &Path, to: &Path) {
    let _ = std::fs::remove_dir_all(to);
    std::fs::create_dir_all(to).expect("a directory");
    for entry in std::fs::read_dir(from).expect("a directory") {
        let entry = entry.expect("an entry");
        let target = to.join(entry.file_name());
        if entry.file_type().expect("its type").is_dir() {
            copy(&entry.path(), &target);
        } else {
            std::fs::copy(entry.path(), target).expect("copying");
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Hedging {
    Off,
    On,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: seaweedfs"]
async fn a_rolled_back_server_takes_no_writes_and_the_others_continue() {
    roll_back_one_of_two_servers(Hedging::Off).await;
}

/// The server's last needles belong to overtaken attempts, which the gateway deletes in the background.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: seaweedfs"]
async fn a_rollback_after_hedged_writes_is_detected() {
    roll_back_one_of_two_servers(Hedging::On).await;
}

/// Writes concurrently while the first server hangs, so that the attempts on it become overdue. The server wakes after a fixed
/// time, so each write succeeds even if the gateway is avoiding the other server.
async fn write_during_a_hang(weed: &Weed, zone: &dyn Zone) -> Written {
    weed.hang_volume_server(0);
    let writes = join_all((400_000..400_016).map(|number| Written::write(zone, number, 1)));
    let wake = async {
        tokio::time::sleep(SLOW_AFTER * 8).await;
        weed.wake_volume_server(0);
    };
    let (written, ()) = tokio::join!(writes, wake);
    Written(written.into_iter().flat_map(|one| one.0).collect())
}

/// One of two servers is rolled back and gets writes at full speed as soon as it returns, with no probe in between.
async fn roll_back_one_of_two_servers(hedging: Hedging) {
    let directory = tempfile::tempdir().expect("a directory");
    let mut weed = Weed::start(directory.path(), &Plan { volume_servers: 2, ..Plan::default() });
    // Enough volumes that both servers get some.
    let eager = Settings {
        assignment_age_max: Duration::from_millis(200),
        assign_count: 4,
        volume_growth_count: 12,
        volumes_in_use: 4,
        slow_after: if hedging == Hedging::On { SLOW_AFTER } else { settings().slow_after },
        ..prompt_retries()
    };
    let subject = TestZone::probed_every(NEVER, Cluster::new(weed.masters()), eager).await;
    weed.wait_for_warm_up();
    let zone = subject.zone();
    let mut first = Written::write(&*zone, 0, 40).await;
    let on_first = weed.volume_server(0);
    let mut held: BTreeSet<u32> = BTreeSet::new();
    for round in 1..50 {
        let known = subject.record().await.volumes;
        held = known.iter().filter(|(_, known)| known.servers.contains(&on_first)).map(|(volume, _)| *volume).collect();
        if !held.is_empty() && held.len() < known.size() {
            break;
        }
        first.0.extend(Written::write(&*zone, round * 1_000, 20).await.0);
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    weed.kill_volume_server(0);
    let earlier = directory.path().join("earlier");
    copy(&weed.volume_directory(0), &earlier);
    weed.start_volume_server(0);
    weed.wait_for_volume_servers();
    probe_until(&subject, "all is there again", is_healthy).await;
    // The gateway may have adopted another volume in the background, just before the server was killed.
    let known = subject.record().await.volumes;
    held.extend(known.iter().filter(|(_, known)| known.servers.contains(&on_first)).map(|(volume, _)| *volume));
    let mut later = Written(Vec::new());
    let mut round = 100;
    while later.0.iter().filter(|(_, locator, _)| held.contains(&volume_of(locator))).count() < 5 {
        let written = match hedging {
            Hedging::Off => Written::write(&*zone, round * 1_000, 10).await,
            // On a busy machine the server can count as slow, and then gets no ordinary writes.
            Hedging::On => Written::write_on(&*zone, &on_first, round * 1_000, 10).await,
        };
        later.0.extend(written.0);
        round += 1;
        assert!(round < 200, "nothing goes to {held:?} any more");
    }
    if hedging == Hedging::On {
        later.0.extend(write_during_a_hang(&weed, &*zone).await.0);
        probe_until(&subject, "the server responds again", is_healthy).await;
    }
    subject.engine().probe(true).await.expect("a probe");

    weed.kill_volume_server(0);
    copy(&earlier, &weed.volume_directory(0));
    weed.start_volume_server(0);
    let mut hard = Written(Vec::new());
    let began = tokio::time::Instant::now();
    let mut number = 500_000;
    let mut listed_for = 0;
    // Keep writing for a while after the master lists the server again.
    while listed_for < 40 {
        assert!(began.elapsed() < Duration::from_secs(120), "it does not come back");
        if let Ok(placed) = zone.write(WRITER, chunk_id(number), vec![payload(number, 3_000)]).await {
            hard.0.push((chunk_id(number), placed.locator, payload(number, 3_000)));
        }
        number += 1;
        listed_for += u32::from(weed.ask_master("/dir/status").contains(&on_first));
    }
    let taken: BTreeSet<u32> = hard.0.iter().map(|(_, locator, _)| volume_of(locator)).collect();
    // A volume adopted after the snapshot has none of its seals, so it counts as missing. The first probe that quarantines a
    // volume may not have checked all the others, so wait until only quarantined volumes are unknown.
    let found_out = |probed: &ProbeResult| {
        !probed.quarantined_volumes.is_empty() && probed.unknown.keys().all(|volume| probed.quarantined_volumes.contains(volume))
    };
    let ProbeResult { quarantined_volumes, missing, .. } = probe_until(&subject, "it is found out", found_out).await;
    assert!(
        quarantined_volumes.is_subset(&held) && missing.is_disjoint(&held),
        "{quarantined_volumes:?} and {missing:?} of {held:?}"
    );
    assert!(
        taken.is_disjoint(&quarantined_volumes) && taken.is_disjoint(&missing) && !hard.0.is_empty(),
        "{taken:?} were written to, and {quarantined_volumes:?} had lost data"
    );
    assert_eq!(zone.quarantined_volumes(), quarantined_volumes);
    first.assert_readable(&*zone).await;
    hard.assert_readable(&*zone).await;
    let mut lost = Vec::new();
    for (id, locator, bytes) in &later.0 {
        match Some(volume_of(locator)).filter(|volume| quarantined_volumes.contains(volume)) {
            None if missing.contains(&volume_of(locator)) => expect_unavailable(zone.read(locator, *id, 0, 10).await),
            None => expect(&*zone, locator, *id, bytes).await,
            Some(volume) => match zone.read(locator, *id, 0, 10).await {
                Ok(_) => {}
                Err(ZoneError::NotFound) => lost.push((volume, *id)),
                Err(error) => panic!("{error}"),
            },
        }
    }
    assert!(!lost.is_empty(), "what was lost is where it is looked for");
    for volume in &quarantined_volumes {
        subject.engine().release_quarantine(*volume).await.expect("what is lost was repaired elsewhere");
    }
    for volume in missing {
        subject.engine().decommission(volume).await.expect("decommissioning");
    }
    probe_until(&subject, "all is well", |probed| is_healthy(probed) && probed.quarantined_volumes.is_empty()).await;
    put(&*zone, chunk_id(1), &payload(1, 100)).await;
}

/// A new cluster takes over all addresses of the first while writes continue.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: seaweedfs"]
async fn a_fresh_cluster_at_the_same_addresses_takes_nothing() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut weed = Weed::start(directory.path(), &Plan::default());
    let subject = TestZone::probed_every(NEVER, Cluster::new(weed.masters()), prompt_retries()).await;
    let zone = subject.zone();
    let kept = Written::write(&*zone, 0, 20).await;
    subject.engine().probe(true).await.expect("a probe");
    let paths = [weed.master_directory(0), weed.volume_directory(0)];
    let aside = |number: usize| directory.path().join(format!("aside-{number}"));
    weed.kill_all();
    for (number, path) in paths.iter().enumerate() {
        std::fs::rename(path, aside(number)).expect("moving aside");
        std::fs::create_dir_all(path).expect("a directory");
    }
    weed.start_all();
    // It creates volumes with our collection name and the same numbers as soon as it is asked for one.
    for number in 100..104 {
        expect_no_write(&subject.engine(), chunk_id(number), &payload(number, 3_000)).await;
    }
    let (id, locator, _) = &kept.0[0];
    expect_unavailable(zone.read(locator, *id, 0, 10).await);
    expect_unavailable(delete(&*zone, locator, *id).await);
    for _ in 0..3 {
        let probed = subject.engine().probe(true).await.expect("a probe");
        assert!(probed.unverified.is_some() && probed.quarantined_volumes.is_empty(), "{probed:?}");
    }
    weed.kill_all();
    for (number, path) in paths.iter().enumerate() {
        std::fs::remove_dir_all(path).expect("removing");
        std::fs::rename(aside(number), path).expect("moving back");
    }
    weed.start_all();
    probe_until(&subject, "its own is back", is_healthy).await;
    weed.wait_for_warm_up();
    kept.assert_readable(&*zone).await;
    put(&*zone, chunk_id(1), &payload(1, 100)).await;
}

/// A volume is converted to shards by `ec.encode`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: seaweedfs"]
async fn an_erasure_coded_volume_is_read_only() {
    // Use a memory file system, because `ec.encode` refuses an almost full disk.
    let directory = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).expect("a directory");
    let mut weed = Weed::start(directory.path(), &Plan::default());
    let mut subject = TestZone::probed_every(NEVER, Cluster::new(weed.masters()), prompt_retries()).await;
    weed.wait_for_warm_up();
    let zone = subject.zone();
    let kept = Written::write(&*zone, 0, 20).await;
    let (gone, gone_at, _) = Written::write(&*zone, 50, 1).await.0.remove(0);
    delete(&*zone, &gone_at, gone).await.expect("deleting");
    let cut = volume_of(&kept.0[0].1);
    let output = weed.shell(&[format!("ec.encode -volumeId={cut} -collection={} -force", subject.collection())]);
    let probed =
        probe_until(&subject, &output, |probed| probed.unknown.get(&cut).is_some_and(|why| why.contains("erasure-coded"))).await;
    assert!(probed.missing.is_empty() && probed.quarantined_volumes.is_empty(), "{probed:?}");
    for fresh in [false, true] {
        if fresh {
            subject.reopen().await;
        }
        let zone = subject.zone();
        kept.assert_readable(&*zone).await;
        for (id, locator, _) in kept.0.iter().filter(|(_, locator, _)| volume_of(locator) == cut).take(2) {
            expect_unavailable(delete(&*zone, locator, *id).await);
            let address = NeedleAddress::decode(locator).expect("a place");
            let never = NeedleAddress {
                fid: cairn_zone::seaweedfs::format::Fid { key: address.fid.key ^ 1 << 20, ..address.fid },
                ..address
            };
            expect_unavailable(zone.read(&never.encode(), *id, 0, 10).await);
        }
        if volume_of(&gone_at) == cut {
            expect_unavailable(zone.read(&gone_at, gone, 0, 1).await);
        }
        expect_unavailable(zone.enumerate(SessionId(0), None, 10).await);
        put(&*zone, chunk_id(1_000), &payload(1_000, 100)).await;
    }
}

/// A master that has lost its state reuses a volume number in our collection while the original's server is offline.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: seaweedfs"]
async fn a_reused_number_is_another_volume() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut weed = Weed::start(directory.path(), &Plan::default());
    let subject = TestZone::probed_every(NEVER, Cluster::new(weed.masters()), prompt_retries()).await;
    let zone = subject.zone();
    let kept = Written::write(&*zone, 0, 12).await;
    let held: BTreeSet<u32> = kept.0.iter().map(|(_, locator, _)| volume_of(locator)).collect();
    // Replace the server and the master's state with empty ones at the same addresses, so that new volumes get the same numbers.
    weed.kill_all();
    let aside = directory.path().join("aside");
    std::fs::rename(weed.volume_directory(0), &aside).expect("moving aside");
    for path in [weed.volume_directory(0), weed.master_directory(0)] {
        let _ = std::fs::remove_dir_all(&path);
        std::fs::create_dir_all(&path).expect("a directory");
    }
    weed.start_all();
    for turn in 0..10 {
        let output = weed.ask_master(&format!("/dir/assign?collection={}&writableVolumeCount=7", subject.collection()));
        assert!(turn < 9 || output.contains("fid"), "{output}");
        if output.contains("fid") {
            break;
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    let probed = probe_until(&subject, "it is there", |probed| probed.missing == held).await;
    assert!(probed.unverified.is_some() && probed.quarantined_volumes.is_empty(), "{probed:?}");
    for (id, locator, _) in &kept.0 {
        expect_unavailable(zone.read(locator, *id, 0, 1).await);
        expect_unavailable(delete(&*zone, locator, *id).await);
    }
    expect_unavailable(zone.enumerate(SessionId(0), None, 10).await);
    expect_no_write(&subject.engine(), chunk_id(100), &payload(100, 3_000)).await;
    weed.kill_volume_server(0);
    std::fs::remove_dir_all(weed.volume_directory(0)).expect("removing");
    std::fs::rename(&aside, weed.volume_directory(0)).expect("moving back");
    weed.start_volume_server(0);
    weed.wait_for_volume_servers();
    probe_until(&subject, "its own is back", is_healthy).await;
    weed.wait_for_warm_up();
    kept.assert_readable(&*zone).await;
    put(&*zone, chunk_id(1), &payload(1, 100)).await;
}

/// Recorded volumes survive vacuum and `volume.deleteEmpty` after all their chunks are deleted.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: seaweedfs"]
async fn a_recorded_volume_is_never_empty() {
    let directory = tempfile::tempdir().expect("a directory");
    let weed = Weed::start(directory.path(), &Plan::default());
    let subject = TestZone::probed_every(NEVER, Cluster::new(weed.masters()), prompt_retries()).await;
    let zone = subject.zone();
    for (id, locator, _) in Written::write(&*zone, 0, 30).await.0 {
        delete(&*zone, &locator, id).await.expect("deleting");
    }
    for _ in 0..3 {
        let output = weed.shell(&[
            format!("volume.vacuum -garbageThreshold=0.0001 -collection={}", subject.collection()),
            "volume.deleteEmpty -quietFor=0s -apply".to_owned(),
        ]);
        let probed = subject.engine().probe(true).await.expect("a probe");
        assert!(is_healthy(&probed) && probed.quarantined_volumes.is_empty(), "{probed:?}: {output}");
    }
    assert_eq!(zone.usage().await.expect("usage").chunks, 0);
    let listed = zone.enumerate(SessionId(0), None, 10).await.expect("listing");
    assert!(listed.found.is_empty() && listed.next.is_none());
    put(&*zone, chunk_id(1), &payload(1, 100)).await;
}
