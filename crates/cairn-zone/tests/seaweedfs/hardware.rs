//! The test volumes of `cairn doctor --hardware`.

use std::time::Duration;

use cairn_disk::Environment;
use cairn_testkit::weed::{Plan, Weed};
use cairn_testkit::zone_conformance::{Subject as _, chunk_id, expect, payload, put};
use cairn_zone::seaweedfs::Cluster;
use cairn_zone::seaweedfs::hardware::TestCluster;

use crate::zones::{TestZone, settings};

fn has_test_files(weed: &Weed) -> bool {
    let mut files = std::fs::read_dir(weed.volume_directory(0)).expect("a directory");
    files.any(|file| file.expect("a file").file_name().to_string_lossy().contains("-hardware-"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: seaweedfs"]
async fn a_sweep_removes_the_volume_of_a_killed_test_and_nothing_else() {
    let directory = tempfile::tempdir().expect("a directory");
    let weed = Weed::start(directory.path(), &Plan::default());
    let cluster = Cluster::new(weed.masters());
    let subject = TestZone::new(cluster.clone(), settings()).await;
    let bytes = payload(1, 100_000);
    let locator = put(&*subject.zone(), chunk_id(1), &bytes).await;

    let [first, second] = [(); 2].map(|()| TestCluster::new(&Environment::real(), &cluster));
    let server = &first.topology().await.expect("the servers").servers[0];
    let contents = first.contents(server).await.expect("its volumes");
    first.read_stored(server, &contents).await.expect("a read");
    first.sync_stored(server, &contents).await.expect("a sync");

    let volume = first.create_volume(server).await.expect("a volume");
    let topology = second.topology().await.expect("the volumes");
    let running = async {
        let fid = first.write(server, volume, bytes.clone()).await.expect("a write");
        assert_eq!(first.read(server, fid).await.expect("a read"), bytes);
        first.remove_volumes(server).await.expect("a removal");
    };
    let (removed, ()) = tokio::join!(second.sweep(&topology, Duration::from_secs(600)), running);
    assert_eq!(removed.expect("a sweep"), 0);
    assert!(!has_test_files(&weed));

    first.create_volume(server).await.expect("a volume");
    assert!(has_test_files(&weed));
    let topology = second.topology().await.expect("the volumes");
    assert_eq!(second.sweep(&topology, Duration::ZERO).await.expect("a sweep"), 1);
    assert!(!has_test_files(&weed));
    expect(&*subject.zone(), &locator, chunk_id(1), &bytes).await;
}
