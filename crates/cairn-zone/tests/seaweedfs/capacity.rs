//! Capacity of a real SeaweedFS cluster: an almost empty one accepts writes, and a full one gets its space back.

use std::path::{Path, PathBuf};
use std::time::Duration;

use cairn_testkit::weed::{Plan, SmallDisk, Weed};
use cairn_testkit::zone_conformance::{Subject as _, WRITER, chunk_id, delete, expect, payload, put};
use cairn_zone::ZoneError;
use cairn_zone::seaweedfs::{Cluster, Settings};
use futures::future::join_all;
use tokio::time::{Instant, sleep};

use crate::faults::volumes_of;
use crate::zones::TestZone;

const START_SCRIPT: &str = "files/volume-slots.sh";
const VOLUME_MIB: u32 = 16;
/// Room for three slots and the reserve.
const DISK_MIB: u32 = 80;

fn chart() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../charts/cairn")
}

/// The names of its tests start with `on_a_small_disk`, by which xtask skips them for a user who may not mount.
fn small_cluster(directory: &Path, start_script: Option<PathBuf>) -> Weed {
    let small_disk = Some(SmallDisk { mib: DISK_MIB, start_script });
    Weed::start(directory, &Plan { volume_mib: VOLUME_MIB, volumes_max: 0, small_disk, ..Plan::default() })
}

/// The test of a full zone shares only the start script with the chart. Any of these flags would make the two differ.
#[test]
fn the_chart_sets_capacity_only_through_the_start_script() {
    let template = std::fs::read_to_string(chart().join("templates/seaweedfs.yaml")).expect("the template");
    assert!(template.contains(START_SCRIPT));
    for flag in ["-max=", "-minFreeSpace", "-volumePreallocate", "-garbageThreshold", "-maxParallelVacuum"] {
        assert!(!template.contains(flag), "the chart sets {flag}, and the test does not");
    }
}

/// The lab suite runs this for two minutes with gateway processes under `--long`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: seaweedfs"]
async fn six_gateways_do_not_use_up_the_slots_of_an_almost_empty_cluster() {
    let directory = tempfile::tempdir().expect("a directory");
    // The smaller of SeaweedFS's stock sizes, and its default number of slots.
    let mut weed = Weed::start(directory.path(), &Plan { volume_mib: 1_000, volumes_max: 8, ..Plan::default() });
    // Every write renews the assignments, as it does on a gateway that writes once in five seconds.
    let settings = Settings { assignment_age_max: Duration::from_millis(100), ..Settings::default() };
    let mut subject = TestZone::new(Cluster::new(weed.masters()), settings).await;
    weed.wait_for_warm_up();
    let mut gateways = Vec::new();
    for _ in 0..6 {
        subject.open().await.expect("another gateway");
        gateways.push(subject.zone());
    }
    let bytes = payload(1, 4_000_000);
    for round in 0..4 {
        join_all((0..).zip(&gateways).map(|(number, zone)| put(&**zone, chunk_id(round * 6 + number), &bytes))).await;
        sleep(Duration::from_millis(200)).await;
    }
    let volumes = volumes_of(&weed, &subject.collection());
    assert!((1..=3).contains(&volumes.len()), "96 MB were written: {volumes:?}");
}

/// What starts the master's vacuum.
enum Vacuum {
    /// The test starts the same pass as the schedule does, with the master's own threshold.
    Requested,
    /// The master vacuums every 14 to 16 minutes, and no flag changes that.
    Scheduled,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: seaweedfs"]
async fn on_a_small_disk_a_full_zone_configured_by_the_chart_gets_its_space_back() {
    fill_and_reclaim(Vacuum::Requested).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: seaweedfs-vacuum"]
async fn on_a_small_disk_the_masters_scheduled_vacuum_reclaims_a_full_zone() {
    fill_and_reclaim(Vacuum::Scheduled).await;
}

async fn fill_and_reclaim(vacuum: Vacuum) {
    const CHUNK_BYTES: usize = 32 * 1024;
    let directory = tempfile::tempdir().expect("a directory");
    let mut weed = small_cluster(directory.path(), Some(chart().join(START_SCRIPT)));
    let subject = TestZone::new(Cluster::new(weed.masters()), Settings::default()).await;
    weed.wait_for_warm_up();
    let zone = subject.zone();
    let reserves = subject.engine().vacuum_reserves().await.expect("the reserves");
    assert!(matches!(&reserves[..], [reserve] if reserve.is_sufficient() && reserve.slots == 3), "{reserves:?}");

    let bytes = payload(1, CHUNK_BYTES);
    let mut chunks = Vec::new();
    let mut throttle = overshoot_throttle(&weed, VOLUME_MIB);
    loop {
        let id = chunk_id(chunks.len() as u64);
        throttle().await;
        match zone.write(WRITER, id, vec![bytes.clone()]).await {
            Ok(placed) => chunks.push((placed.locator, id)),
            Err(ZoneError::Full(_)) => break,
            Err(other) => panic!("a full zone reports Full, not: {other}"),
        }
    }
    assert!(chunks.len() * CHUNK_BYTES > 3 * (VOLUME_MIB as usize * 9 / 10) * (1 << 20), "full after {} chunks", chunks.len());

    let (kept, deleted): (Vec<_>, Vec<_>) = chunks.into_iter().enumerate().partition(|(number, _)| number % 20 == 0);
    let deleted: Vec<_> = deleted.into_iter().map(|(_, chunk)| chunk).collect();
    for result in zone.delete(&deleted).await {
        result.expect("deleting from a full zone");
    }
    let timeout = match vacuum {
        Vacuum::Requested => {
            let _ = weed.ask_master("/vol/vacuum");
            Duration::from_secs(120)
        }
        Vacuum::Scheduled => Duration::from_secs(17 * 60),
    };
    let deadline = Instant::now() + timeout;
    // More than one volume's worth, so that a single vacuumed volume is not enough.
    let bytes_again = payload(2, 1 << 20);
    for number in 0..u64::from(VOLUME_MIB) * 3 / 2 {
        while let Err(error) = zone.write(WRITER, chunk_id(1_000_000 + number), vec![bytes_again.clone()]).await {
            assert!(
                matches!(error, ZoneError::Full(_)) && Instant::now() < deadline,
                "write {number} after the deletions: {error}"
            );
            sleep(Duration::from_secs(1)).await;
        }
    }
    for (_, (locator, id)) in &kept {
        expect(&*zone, locator, *id, &bytes).await;
    }
    let (_, (locator, id)) = &kept[0];
    delete(&*zone, locator, *id).await.expect("deleting from a vacuumed volume");
}

/// Returns a function that pauses if a volume has grown beyond the size limit since the last call. A 4.18 master takes up to 15 s
/// to withdraw a full volume. That adds little to a real volume, but many times its size to the tiny ones of a test.
pub fn overshoot_throttle(weed: &Weed, volume_mib: u32) -> impl AsyncFnMut() {
    let mut overshoot = 0;
    async move || {
        let now: u64 = weed.volume_file_sizes(0).into_iter().map(|size| size.saturating_sub(u64::from(volume_mib) << 20)).sum();
        if now > std::mem::replace(&mut overshoot, now) {
            sleep(Duration::from_millis(400)).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: seaweedfs"]
async fn on_a_small_disk_a_server_that_turns_its_whole_disk_into_slots_has_no_vacuum_reserve() {
    let directory = tempfile::tempdir().expect("a directory");
    let weed = small_cluster(directory.path(), None);
    let subject = TestZone::new(Cluster::new(weed.masters()), Settings::default()).await;
    let reserves = subject.engine().vacuum_reserves().await.expect("the reserves");
    assert!(matches!(&reserves[..], [reserve] if !reserve.is_sufficient() && reserve.slots_max == 3), "{reserves:?}");
}
