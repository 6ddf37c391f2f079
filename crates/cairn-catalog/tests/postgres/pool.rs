//! How the pool opens, shares and keeps connections.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use cairn_catalog::postgres::{ConnectionString, PostgresSettings};
use cairn_catalog::{CatalogLoad, Commits, ListScope, ListVersions, Party, Submitter, WriteCondition};
use cairn_types::records::Versioning;
use futures::future::{join, join_all};
use tokio::net::UnixListener;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::common::{WAIT, assert_consistent, current, gateway, prepare, put, until_true};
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
    let listener = UnixListener::bind(&silent).expect("a socket");
    let attempts = Arc::new(AtomicUsize::new(0));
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

/// M8.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn blocked_commits_of_clients_leave_connections_for_reads_and_heartbeats() {
    let server = server();
    let lock_wait_max = Duration::from_mins(2);
    let catalog = gateway(PostgresSettings { connections_max: 8, lock_wait_max, ..server.migrated("reserve").await });
    let (bucket, session) = prepare(&catalog, Versioning::Unversioned).await;
    let write = |number| catalog.commits().put_version(put(bucket, session, "key", number, WriteCondition::None));
    write(0).await.expect("a version");
    let blocker = server.connect().await;
    let observer = server.connect().await;
    blocker.batch_execute("BEGIN; LOCK reserve.current_versions IN EXCLUSIVE MODE").await.expect("a lock");

    let as_client = async |number| {
        let submitter = Submitter::new(Party::Unverified, lock_wait_max, None);
        Commits::new(&*catalog, Some(&submitter)).put_version(put(bucket, session, "key", number, WriteCondition::None)).await
    };
    let flood = join_all((1..=40).map(as_client));
    let others = async {
        let blocked = "SELECT count(*) > 0 FROM pg_locks WHERE NOT granted AND relation = 'reserve.current_versions'::regclass";
        until_true(&observer, blocked).await;
        current(&catalog, bucket, "key").await.expect("a read");
        assert_eq!(catalog.heartbeat_session(session).await, Ok(true));
        blocker.batch_execute("ROLLBACK").await.expect("no lock");
    };
    assert!(join(flood, others).await.0.iter().all(Result::is_ok));
}

/// P2, P4: the responses are discarded, and each commit is resolved. New connections would keep a slow server slow.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn connections_survive_a_lapse_of_the_lease_and_no_commit_is_repeated() {
    const WRITERS: u64 = 6;
    let server = server();
    let settings = server.migrated("lapse").await;
    let observer = server.connect().await;
    let proxy = Proxy::far(server.socket(), Duration::from_millis(20));
    let connection = ConnectionString::new(format!("host={} user=cairn dbname=postgres application_name=lapse", proxy.host()));
    let catalog = gateway(PostgresSettings { connection, wait_max: Duration::from_mins(1), ..settings });
    let (bucket, session) = prepare(&catalog, Versioning::Enabled).await;
    let write_all = async || {
        let write =
            |number| catalog.commits().put_version(put(bucket, session, &format!("key {number}"), number, WriteCondition::None));
        for written in join_all((0..WRITERS).map(write)).await {
            written.expect("a version");
        }
    };
    write_all().await;
    write_all().await;
    let of_pool = "SELECT pid FROM pg_stat_activity WHERE application_name = 'lapse' AND query NOT LIKE '%beat(%'";
    let processes = async || -> Vec<i32> {
        observer.query(of_pool, &[]).await.expect("the processes").iter().map(|row| row.get(0)).collect()
    };
    let before = processes().await;

    proxy.set_delay(Duration::from_secs(4));
    let recovery = async {
        WAIT.until("the lease has lapsed", async || catalog.machine().verified_primary().is_none()).await;
        proxy.set_delay(Duration::ZERO);
    };
    join(write_all(), recovery).await;
    write_all().await;

    let alive = "SELECT count(*) FROM pg_stat_activity WHERE pid = ANY($1)";
    let alive: i64 = observer.query_one(alive, &[&before]).await.expect("a count").get(0);
    assert!(before.len() > 1 && usize::try_from(alive) == Ok(before.len()), "{alive} of {before:?} are left");
    let scope = ListScope { bucket, prefix: String::new(), delimiter: None, limit: 100 };
    let versions = catalog.list_versions(ListVersions { scope, after: None }).await.expect("a listing");
    assert_eq!(versions.entries.len() as u64, 4 * WRITERS);
    let mut load = CatalogLoad::default();
    catalog.add_load(&mut load);
    assert!(load.lease_lapses > 0);
    assert_consistent(&catalog).await;
}
