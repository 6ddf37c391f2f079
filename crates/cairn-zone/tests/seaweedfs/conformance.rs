//! Runs the conformance suite against real `weed` processes.

use cairn_testkit::weed::{Plan, Weed};
use cairn_testkit::zone_conformance::{self, Subject};
use cairn_zone::seaweedfs::Cluster;
use futures::FutureExt;

use crate::zones::{TestZone, settings};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: seaweedfs"]
async fn conforms() {
    let directory = tempfile::tempdir().expect("a directory");
    let weed = Weed::start(directory.path(), &Plan::default());
    let cluster = Cluster::new(weed.masters());
    zone_conformance::run_all(&move || {
        let cluster = cluster.clone();
        async move { Box::new(TestZone::new(cluster, settings()).await) as Box<dyn Subject> }.boxed()
    })
    .await;
}
