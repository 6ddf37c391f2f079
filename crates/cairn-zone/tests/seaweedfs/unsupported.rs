//! A real volume server with `-index=leveldb` (trap 26).

use cairn_testkit::weed::{Plan, Weed};
use cairn_testkit::zone_conformance::{Subject as _, chunk_id, expect, payload, put};
use cairn_types::SessionId;
use cairn_zone::seaweedfs::Cluster;

use crate::zones::{TestZone, WAIT, settings};

/// Restarts the only volume server with another kind of index.
fn restart_with(weed: &mut Weed, index: &str) {
    weed.kill_volume_server(0);
    weed.set_index(0, index);
    weed.start_volume_server(0);
}

/// Probes until the zone accepts writes and reports no unsupported server.
async fn probe_until_serving(subject: &TestZone) {
    let zone = subject.engine();
    WAIT.until("the zone serves", async || {
        let probed = zone.probe(true).await;
        let is_serving = probed.as_ref().is_ok_and(|probed| probed.unverified.is_none() && probed.unknown.is_empty());
        let servers = zone.unsupported_servers();
        if is_serving && servers.is_empty() { Ok(()) } else { Err(format!("{probed:?}, {servers:?}")) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: seaweedfs"]
async fn a_server_with_a_leveldb_index_serves_reads_and_gets_no_write() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut weed = Weed::start(directory.path(), &Plan::default());
    let existing = TestZone::new(Cluster::new(weed.masters()), settings()).await;
    let zone = existing.zone();
    let bytes = payload(1, 30_000);
    let locator = put(&*zone, chunk_id(1), &bytes).await;
    assert!(existing.engine().unsupported_servers().is_empty());

    restart_with(&mut weed, "leveldb");
    WAIT.until("the zone refuses the server", async || {
        match existing.engine().probe(true).await.map(|probed| probed.unverified) {
            Ok(Some(why)) if why.contains("-index=memory") => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await;
    expect(&*zone, &locator, chunk_id(1), &bytes).await;
    let write = existing.engine().write_while(SessionId(1), chunk_id(2), vec![bytes.clone()], |_, _| false).await;
    assert!(write.as_ref().is_err_and(|error| error.to_string().contains("-index=memory")), "{write:?}");

    let new = TestZone::new(Cluster::new(weed.masters()), settings()).await;
    let refusal = new.engine().probe(true).await.expect("a probe").unverified.expect("a refusal");
    assert!(refusal.contains(&weed.volume_server(0)) && refusal.contains("-index=memory"), "{refusal}");

    // The remedy that the message gives.
    weed.kill_volume_server(0);
    for file in std::fs::read_dir(weed.volume_directory(0)).expect("a directory") {
        let path = file.expect("a file").path();
        if path.extension() == Some("ldb".as_ref()) {
            std::fs::remove_dir_all(path).expect("deleting an index");
        }
    }
    restart_with(&mut weed, "memory");
    probe_until_serving(&existing).await;
    expect(&*zone, &locator, chunk_id(1), &bytes).await;
    put(&*zone, chunk_id(2), &bytes).await;
    probe_until_serving(&new).await;
    put(&*new.zone(), chunk_id(3), &bytes).await;
}
