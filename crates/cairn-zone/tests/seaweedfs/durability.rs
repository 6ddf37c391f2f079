//! What a volume server does with its files, which differs between SeaweedFS versions.

use std::os::unix::fs::FileExt as _;
use std::time::Duration;

use bytes::Bytes;
use cairn_testkit::weed::{Plan, Weed};
use cairn_testkit::zone_conformance::{Subject as _, chunk_id, delete, expect, payload, put};
use cairn_zone::ZoneError;
use cairn_zone::seaweedfs::{Cluster, Settings};

use crate::zones::{TestZone, settings};

/// Trap 1, observed in the system calls of every replica. On a recent server, this is the test of `skip_index_sync`. An older one
/// must get its sync request in spite of the option.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: seaweedfs"]
async fn data_and_index_are_synced_before_each_acknowledgement() {
    for (volume_servers, replication, skip_index_sync) in [(1, "000", false), (1, "000", true), (2, "001", true)] {
        let directory = tempfile::tempdir().expect("a directory");
        let weed = Weed::start(directory.path(), &Plan { volume_servers, traces_syncs: true, ..Plan::default() });
        let cluster = Cluster { replication: replication.to_owned(), skip_index_sync, ..Cluster::new(weed.masters()) };
        let mut subject = TestZone::new(cluster, Settings { probe_age_max: Duration::MAX, ..settings() }).await;
        let zone = subject.zone();
        put(&*zone, chunk_id(100), &payload(100, 10)).await;
        // A probe would seal the volumes, which also syncs them.
        subject.stop_probing();
        let syncs =
            || -> Vec<_> { (0..volume_servers).flat_map(|server| ["dat", "idx"].map(|file| weed.syncs(server, file))).collect() };
        let assert_synced_since = |before: &[usize], operation: &str| {
            let after = syncs();
            assert!(before.iter().zip(&after).all(|(before, after)| after > before), "{operation}: {before:?}, then {after:?}");
        };
        for number in 0..10 {
            let before = syncs();
            let locator = put(&*zone, chunk_id(number), &payload(number, 30_000)).await;
            assert_synced_since(&before, "write");
            let before = syncs();
            delete(&*zone, &locator, chunk_id(number)).await.expect("deleting");
            assert_synced_since(&before, "delete");
        }
    }
}

/// Overwrites the only occurrence of `marker` in a server's data files.
fn corrupt(weed: &Weed, marker: &[u8]) {
    let files = std::fs::read_dir(weed.volume_directory(0)).expect("a directory").map(|entry| entry.expect("a file").path());
    let found = files.filter(|path| path.extension() == Some("dat".as_ref())).find_map(|path| {
        let offset = std::fs::read(&path).expect("a volume").windows(marker.len()).position(|window| window == marker)?;
        Some((path, offset))
    });
    let (path, offset) = found.expect("the marker");
    std::fs::File::options().write(true).open(path).expect("a volume").write_all_at(b"?", offset as u64).expect("writing");
}

/// Traps 16 and 17. Repair needs either an error that names corruption, or the bytes, which then fail verification (B1).
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: seaweedfs"]
async fn a_corrupt_chunk_is_not_mistaken_for_an_offline_server() {
    let directory = tempfile::tempdir().expect("a directory");
    let weed = Weed::start(directory.path(), &Plan::default());
    let subject = TestZone::new(Cluster::new(weed.masters()), settings()).await;
    let zone = subject.zone();
    // A server streams needles above 1 MiB, and may read smaller ones in one step.
    for (number, padding) in [(1, 30_000), (2, 1_400_000)] {
        let id = chunk_id(number);
        let marker = b"the bytes to corrupt";
        let bytes = Bytes::from([marker, &payload(number, padding)[..]].concat());
        let locator = put(&*zone, id, &bytes).await;
        corrupt(&weed, marker);
        for length in [100, bytes.len()] {
            match zone.read(&locator, id, 0, length).await {
                Ok(read) => assert!(read.starts_with(b"?")),
                Err(error) => assert!(matches!(error, ZoneError::Corrupt(_)), "{length} of {} bytes: {error}", bytes.len()),
            }
        }
        let replacement = payload(number, padding);
        expect(&*zone, &put(&*zone, id, &replacement).await, id, &replacement).await;
        delete(&*zone, &locator, id).await.expect("deleting the corrupt copy");
    }
}
