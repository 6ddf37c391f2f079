//! Reads from the standbys while there is no usable primary (P6), and what a gateway does before it votes for a failover (P7).

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use cairn_catalog::postgres::gate::Record;
use cairn_catalog::postgres::{
    Approvals, Confirmation, ConnectionString, EarlyFailover, GateState, PostgresCatalog, PostgresSettings, Primary, Replication,
    Witness,
};
use cairn_catalog::state::Query;
use cairn_catalog::{CatalogError, CatalogResult, ListChanges, ListObjects, ListScope, WriteCondition};
use cairn_testkit::process::signal;
use cairn_types::records::Versioning;
use cairn_types::{BucketId, SessionId};
use futures::future::BoxFuture;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use crate::common::{WAIT, current, gateway, names, prepare, put, until_true};
use crate::server::Server;

/// Longer than a gateway needs to start reading from the standbys.
const LONG_ENOUGH: Duration = Duration::from_secs(6);

/// A cluster manager that the test controls.
#[derive(Default)]
pub struct Manager {
    refuses_leases: AtomicBool,
    is_electing: AtomicBool,
    confirmations: AtomicU32,
    releases: AtomicU32,
    /// The promotion gate's record. A server's name is its host.
    record: Mutex<Option<Record<String>>>,
}

impl Manager {
    pub fn record(&self) -> MutexGuard<'_, Option<Record<String>>> {
        self.record.lock().expect("a lock")
    }
}

impl Witness for Manager {
    fn leader_lease_remaining(&self, primary: Primary) -> BoxFuture<'_, Result<Confirmation, String>> {
        let approvals = self.record().clone().map(|record| Approvals { record, server: primary.endpoint.host });
        let confirmation = Confirmation { remaining: LONG_ENOUGH, approvals };
        let result = if self.refuses_leases.load(Ordering::SeqCst) { Err("refused".to_owned()) } else { Ok(confirmation) };
        self.confirmations.fetch_add(u32::from(result.is_ok()), Ordering::SeqCst);
        Box::pin(async { result })
    }

    fn gate(&self) -> BoxFuture<'_, GateState> {
        let state = self.record().clone().map(|record| GateState::On { record, blocked: None });
        Box::pin(async { state.unwrap_or_else(|| GateState::Off("no record".to_owned())) })
    }

    fn next_election_consults(&self, _: Primary, _: usize) -> BoxFuture<'_, bool> {
        Box::pin(async { !self.is_electing.load(Ordering::SeqCst) })
    }

    fn early_failover(&self) -> Option<&dyn EarlyFailover> {
        Some(self)
    }
}

impl EarlyFailover for Manager {
    fn vote<'a>(&'a self, _: &'a Primary, has_no_leases: BoxFuture<'a, bool>) -> BoxFuture<'a, Result<bool, String>> {
        Box::pin(async {
            self.releases.fetch_add(u32::from(has_no_leases.await), Ordering::SeqCst);
            Ok(false)
        })
    }

    fn withdraw(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {})
    }
}

/// Server processes that are suspended until this is dropped.
pub struct Suspended(Vec<u32>);

impl Suspended {
    pub async fn on(server: &Server, condition: &str) -> Self {
        let client = server.connect().await;
        let query = format!("SELECT pid::oid FROM pg_stat_activity WHERE {condition}");
        let mut processes: Vec<u32> = Vec::new();
        WAIT.until(condition, async || {
            processes = client.query(&query, &[]).await.expect("processes").iter().map(|row| row.get(0)).collect();
            // A connection attempt may have ended since the query.
            processes.retain(|process| signal(*process, "STOP"));
            !processes.is_empty()
        })
        .await;
        Self(processes)
    }

    pub async fn receiver_of(standby: &Server) -> Self {
        Self::on(standby, "backend_type = 'walreceiver'").await
    }
}

impl Drop for Suspended {
    fn drop(&mut self) {
        for process in &self.0 {
            let _ = signal(*process, "CONT");
        }
    }
}

pub struct Cluster {
    pub catalog: Arc<PostgresCatalog>,
    pub manager: Arc<Manager>,
    pub settings: PostgresSettings,
    pub bucket: BucketId,
    pub session: SessionId,
    pub primary: Server,
    pub standbys: [Server; 2],
}

impl Cluster {
    pub async fn start(format: u32) -> Self {
        let primary = Server::start_strict();
        primary.migrated("catalog").await;
        let observer = primary.connect().await;
        observer.batch_execute(&format!("UPDATE catalog.fence SET format = {format}")).await.expect("a fence");
        // Only commits flush the WAL, so that a crash does not leave a standby with half a record.
        primary.set(&observer, "wal_writer_delay", "10s").await;
        let standbys = ["fsync=on"; 2].map(|setting| primary.standby_with(setting));
        primary.set(&observer, "synchronous_standby_names", "ANY 1 (*)").await;
        until_true(&observer, "SELECT count(*) = 2 FROM pg_stat_replication WHERE sync_state = 'quorum'").await;
        let hosts = [&primary, &standbys[0], &standbys[1]].map(Server::host).join(",");
        let manager = Arc::new(Manager::default());
        let settings = PostgresSettings {
            connection: ConnectionString::new(format!("host={hosts} user=cairn dbname=postgres")),
            replication: Replication::Required,
            witness: Some(manager.clone()),
            ..primary.settings("catalog")
        };
        let catalog = gateway(settings.clone());
        let (bucket, session) = prepare(&catalog, Versioning::Unversioned).await;
        let cluster = Self { catalog, manager, settings, bucket, session, primary, standbys };
        cluster.write("first").await.expect("a write");
        // A standby counts only if it was probed before the last heartbeat.
        cluster.heartbeats(4).await;
        cluster
    }

    pub async fn heartbeats(&self, count: u32) {
        let enough = self.manager.confirmations.load(Ordering::SeqCst) + count;
        WAIT.until("heartbeats", async || self.manager.confirmations.load(Ordering::SeqCst) >= enough).await;
    }

    pub fn write(&self, name: &str) -> JoinHandle<()> {
        let catalog = self.catalog.clone();
        let request = put(self.bucket, self.session, name, 1, WriteCondition::None);
        tokio::spawn(async move { catalog.commits().put_version(request).await.map(|_| ()).expect("a write") })
    }

    /// Finds a key by a listing, which P10 does not serve.
    pub fn read(&self, name: &'static str) -> JoinHandle<CatalogResult<()>> {
        let catalog = self.catalog.clone();
        let scope = ListScope { bucket: self.bucket, prefix: name.to_owned(), delimiter: None, limit: 1 };
        tokio::spawn(async move {
            let page = catalog.list_objects(ListObjects { scope, after: None }).await?;
            page.entries.first().map(drop).ok_or(CatalogError::NoSuchKey)
        })
    }

    async fn lease_lapses(&self) {
        WAIT.until("the end of the lease", async || self.catalog.machine().verified_primary().is_none()).await;
    }
}

pub async fn assert_waits(read: &mut JoinHandle<CatalogResult<()>>, why: &str) {
    let result = timeout(LONG_ENOUGH, read).await;
    assert!(result.is_err(), "{why}, but the read returned {result:?}");
}

pub async fn assert_found(read: JoinHandle<CatalogResult<()>>) {
    read.await.expect("a task").expect("the object");
}

/// P6, P7, R3, T1.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn the_most_advanced_standby_serves_reads_after_a_crash() {
    let cluster = Cluster::start(5).await;
    let _behind = Suspended::receiver_of(&cluster.standbys[0]).await;
    cluster.write("second").await.expect("a write");
    cluster.manager.is_electing.store(true, Ordering::SeqCst);
    cluster.primary.crash();
    let mut read = cluster.read("second");
    assert_waits(&mut read, "the other standby may have won the election").await;
    cluster.manager.is_electing.store(false, Ordering::SeqCst);
    assert_found(read).await;
    current(&cluster.catalog, cluster.bucket, "second").await.expect("a lookup");
    assert_eq!(Vec::from_iter(names(&cluster.catalog, cluster.bucket).await), ["first", "second"]);
    let before = cluster.catalog.confirm_settings(Instant::now()).await.expect("settings");
    sleep(Duration::from_millis(20)).await;
    assert!(cluster.catalog.confirm_settings(Instant::now()).await.expect("settings").time > before.time, "keys must expire");
    WAIT.until("a vote", async || cluster.manager.releases.load(Ordering::SeqCst) > 0).await;

    let of_primary = |_| cluster.catalog.batch(vec![Query::Changes(ListChanges { queue: 1, after: 0, limit: 1 })]);
    let waiting = futures::future::select_all((0..cluster.settings.connections_max).map(of_primary));
    let lookup = async {
        sleep(Duration::from_millis(20)).await;
        cluster.catalog.batch(vec![Query::Bucket(cluster.bucket)]).await
    };
    tokio::select! {
        biased;
        _ = waiting => panic!("batches that wait for a primary have held up a lookup"),
        found = lookup => assert!(found.expect("a lookup")[0].is_some()),
    }
}

/// P6.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn reads_wait_for_replay() {
    let cluster = Cluster::start(5).await;
    let clients = [cluster.standbys[0].connect().await, cluster.standbys[1].connect().await];
    for client in &clients {
        client.batch_execute("SELECT pg_wal_replay_pause()").await.expect("a pause");
    }
    cluster.write("second").await.expect("a write");
    cluster.primary.crash();
    let mut read = cluster.read("second");
    assert_waits(&mut read, "no standby shows the write").await;
    for client in &clients {
        client.batch_execute("SELECT pg_wal_replay_resume()").await.expect("replay");
    }
    assert_found(read).await;
}

/// P6, P7: the witness refuses this gateway, as when Patroni is paused or etcd is unreachable, but the primary is running.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn standbys_serve_reads_only_while_nothing_commits() {
    let cluster = Cluster::start(5).await;
    cluster.manager.refuses_leases.store(true, Ordering::SeqCst);
    cluster.lease_lapses().await;
    assert_found(cluster.read("first")).await;
    // A commit that no probe has seen yet. Only the check after the read can find it.
    let observer = cluster.primary.connect().await;
    let committed = Instant::now();
    observer.batch_execute("CREATE TABLE moved ()").await.expect("a commit");
    assert_found(cluster.read("first")).await;
    assert!(committed.elapsed() > Duration::from_secs(3), "the read did not wait for a possible lease");
    assert_eq!(cluster.manager.releases.load(Ordering::SeqCst), 0, "the primary responds to probes");

    let other = gateway(PostgresSettings { witness: None, ..cluster.settings.clone() });
    current(&other, cluster.bucket, "first").await.expect("a read from the primary");
    assert_waits(&mut cluster.read("first"), "another gateway uses the primary").await;
}

/// P6, P7: the other standby never follows the new primary, so only the new primary can show that it is in use.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn reads_continue_after_a_promotion_until_the_first_heartbeat() {
    let cluster = Cluster::start(5).await;
    cluster.primary.crash();
    assert_found(cluster.read("first")).await;
    cluster.manager.refuses_leases.store(true, Ordering::SeqCst);
    let promoted = &cluster.standbys[0];
    let observer = promoted.connect().await;
    observer.batch_execute("SELECT pg_promote()").await.expect("a promotion");
    assert_found(cluster.read("first")).await;
    let releases = cluster.manager.releases.load(Ordering::SeqCst);

    promoted.set(&observer, "synchronous_standby_names", "").await;
    let other = gateway(promoted.settings("catalog"));
    current(&other, cluster.bucket, "first").await.expect("a read from the new primary");
    assert_waits(&mut cluster.read("first"), "another gateway uses the new primary").await;
    assert_eq!(cluster.manager.releases.load(Ordering::SeqCst), releases, "the failover is over");
}

/// P6, P7, U2.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn an_old_format_disables_standby_reads_and_votes() {
    let cluster = Cluster::start(1).await;
    assert!(cluster.catalog.machine().standby_reads_disabled().is_some_and(|reason| reason.contains("being opened")));
    cluster.primary.crash();
    assert_waits(&mut cluster.read("first"), "a gateway of 0.1.0 may be running").await;
    assert_eq!(cluster.manager.releases.load(Ordering::SeqCst), 0);
}

/// P6: the standbys show a commit whose backend on the primary is stalled. The primary must not serve the earlier state again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn a_returning_primary_shows_what_was_read_from_a_standby() {
    let cluster = Cluster::start(5).await;
    let receivers = [Suspended::receiver_of(&cluster.standbys[0]).await, Suspended::receiver_of(&cluster.standbys[1]).await];
    let write = cluster.write("second");
    let backend = Suspended::on(&cluster.primary, "wait_event = 'SyncRep' AND query LIKE '%put_version%'").await;
    cluster.manager.refuses_leases.store(true, Ordering::SeqCst);
    drop(receivers);
    cluster.lease_lapses().await;
    assert_found(cluster.read("second")).await;
    cluster.manager.refuses_leases.store(false, Ordering::SeqCst);
    cluster.heartbeats(6).await;
    assert_eq!(cluster.catalog.machine().verified_primary(), None, "the primary does not show the commit yet");
    drop(backend);
    write.await.expect("a write");
    assert_found(cluster.read("second")).await;
}

/// P7: a heartbeat passes the witness before the fence, and commits only after the lease has lapsed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn a_delayed_heartbeat_takes_no_lease_behind_a_fence() {
    let cluster = Cluster::start(5).await;
    let receivers = [Suspended::receiver_of(&cluster.standbys[0]).await, Suspended::receiver_of(&cluster.standbys[1]).await];
    cluster.lease_lapses().await;
    cluster.manager.refuses_leases.store(true, Ordering::SeqCst);
    drop(receivers);
    for _ in 0..200 {
        assert_eq!(cluster.catalog.machine().verified_primary(), None);
        sleep(Duration::from_millis(5)).await;
    }
}

/// P6, P7: a backup tool and a logical subscriber count only if they can acknowledge commits. Another standby always counts.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn other_replication_clients_do_not_disable_standby_reads() {
    let cluster = Cluster::start(5).await;
    let primary = &cluster.primary;
    let machine = cluster.catalog.machine();
    let observer = primary.connect().await;
    assert_eq!(machine.standby_reads_disabled(), None);
    let replica = primary.standby_named("reporting");
    let mut clients = [
        primary.replication_client("pg_receivewal", &["--synchronous", "--directory=."]),
        primary.replication_client(
            "pg_recvlogical",
            &["--dbname=postgres", "--slot=changes", "--create-slot", "--start", "--file=-", "--status-interval=1"],
        ),
    ];
    let reports = |clients: &str| machine.standby_reads_disabled().is_some_and(|reason| reason.starts_with(clients));
    WAIT.until("a report that `*` matches all three", async || reports("5 replication clients")).await;

    primary.set(&observer, "synchronous_standby_names", "ANY 1 (walreceiver)").await;
    WAIT.until("a report of the unlisted standby", async || reports("3 replication clients")).await;
    drop(replica);
    WAIT.until("standby reads are available", async || machine.standby_reads_disabled().is_none()).await;
    let connected = observer.query_one("SELECT count(*) FROM pg_stat_replication", &[]).await.expect("a count");
    assert_eq!(connected.get::<_, i64>(0), 4);
    primary.crash();
    assert_found(cluster.read("first")).await;
    WAIT.until("a vote", async || cluster.manager.releases.load(Ordering::SeqCst) > 0).await;
    for client in &mut clients {
        client.wait().expect("the client ends with its server");
    }
}
