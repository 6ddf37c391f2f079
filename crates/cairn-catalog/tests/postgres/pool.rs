//! How the pool opens connections.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use cairn_catalog::postgres::PostgresSettings;
use cairn_catalog::prelude::*;
use cairn_types::records::Versioning;
use tokio::net::UnixListener;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::common::{gateway, prepare};
use crate::proxy::Proxy;
use crate::server::server;

/// Each attempt costs the server a process. If every waiting request made one, an overloaded server would never recover.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn a_burst_opens_few_connections_at_once_and_shares_those_that_work() {
    const READS: usize = 24;
    const OPENINGS_MAX: usize = 4;
    let server = server();
    let settings = server.migrated("burst").await;
    // The latency keeps the open connections busy until all reads have started.
    let proxy = Proxy::far(server.socket(), Duration::from_millis(20));
    let catalog = gateway(PostgresSettings { connection: proxy.connection(), wait_max: Duration::from_mins(1), ..settings });
    prepare(&catalog, Versioning::Unversioned).await;

    let directory = tempfile::tempdir().expect("a directory");
    let silent = directory.path().join("silent");
    let (listener, attempts) = (UnixListener::bind(&silent).expect("a socket"), Arc::new(AtomicUsize::new(0)));
    let counted = attempts.clone();
    tokio::spawn(async move {
        let mut unanswered = Vec::new();
        while let Ok((stream, _)) = listener.accept().await {
            unanswered.push(stream);
            counted.store(unanswered.len(), Ordering::SeqCst);
        }
    });
    proxy.redirect_to(silent);

    let mut reads = JoinSet::new();
    for catalog in std::iter::repeat_n(catalog, READS) {
        reads.spawn(async move { catalog.tenant_by_name("default".to_owned()).await });
    }
    for served in 0..READS - OPENINGS_MAX {
        let read = timeout(Duration::from_secs(20), reads.join_next()).await;
        let read = read.unwrap_or_else(|_| panic!("only {served} reads were served, beside {attempts:?} connection attempts"));
        assert!(read.expect("a read").expect("a task").expect("a response").is_some());
    }
    // A slow heartbeat opens one more.
    let attempts = attempts.load(Ordering::SeqCst);
    assert!((1..=OPENINGS_MAX + 1).contains(&attempts), "{attempts} connection attempts");
}
