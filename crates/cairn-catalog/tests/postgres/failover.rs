//! How gateways behave when a primary with a synchronous standby is lost.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use cairn_catalog::postgres::{
    Confirmation, ConnectionString, PostgresCatalog, PostgresSettings, Primary, Replication, ServerInstance, Witness,
};
use cairn_catalog::{CatalogError, CloseSilentSessions, CreateTenant, ListPendingDeletion, WriteCondition};
use cairn_types::records::{Versioning, ZoneSet};
use cairn_types::{BucketId, SessionId};
use futures::future::{BoxFuture, join_all};
use tokio::sync::watch;

use crate::common::{
    WAIT, assert_consistent, assert_unavailable, current, gateway, names, open_session, prepare, put, put_blob, until_true,
};
use crate::proxy::Proxy;
use crate::server::Server;

/// Concurrent writers that record their acknowledged writes.
pub struct Writers {
    tasks: Vec<tokio::task::JoinHandle<BTreeMap<String, u64>>>,
    acknowledged: watch::Receiver<u64>,
    is_stopped: Arc<AtomicBool>,
}

impl Writers {
    pub fn start(catalog: &Arc<PostgresCatalog>, bucket: BucketId, session: SessionId) -> Self {
        let (count, acknowledged) = watch::channel(0_u64);
        let count = Arc::new(count);
        let is_stopped = Arc::new(AtomicBool::new(false));
        let tasks = (0..8)
            .map(|writer| {
                let catalog = catalog.clone();
                let count = count.clone();
                let is_stopped = is_stopped.clone();
                tokio::spawn(async move {
                    let mut written = BTreeMap::new();
                    for number in 0.. {
                        if is_stopped.load(Ordering::SeqCst) {
                            break;
                        }
                        let name = format!("{writer}/{number}");
                        match catalog.commits().put_version(put(bucket, session, &name, number, WriteCondition::Absent)).await {
                            Ok(done) => drop(written.insert(name, done.sequence)),
                            // The write may or may not have happened.
                            Err(CatalogError::OutcomeUnknown(_) | CatalogError::Unavailable(_) | CatalogError::Busy(_)) => {}
                            Err(error) => panic!("{name}: {error}"),
                        }
                        count.send_modify(|count| *count += 1);
                        // Keeps some writes in flight, and the total small enough to verify one by one.
                        tokio::time::sleep(Duration::from_millis(10)).await;
                    }
                    written
                })
            })
            .collect();
        Self { tasks, acknowledged, is_stopped }
    }

    pub async fn more(&mut self, count: u64) {
        let enough = *self.acknowledged.borrow() + count;
        self.acknowledged.wait_for(|now| *now >= enough).await.expect("writers");
    }

    pub async fn finish(self) -> BTreeMap<String, u64> {
        self.is_stopped.store(true, Ordering::SeqCst);
        join_all(self.tasks).await.into_iter().flat_map(|written| written.expect("a writer")).collect()
    }
}

/// Checks that every acknowledged write exists and that the rows are consistent.
pub async fn verify(catalog: &PostgresCatalog, bucket: BucketId, written: &BTreeMap<String, u64>) {
    let listed = names(catalog, bucket).await;
    for (name, sequence) in written {
        assert!(listed.contains(name), "{name} was acknowledged and is gone");
        let found = current(catalog, bucket, name).await.expect("a version").version.summary;
        assert_eq!(found.sequence, *sequence, "{name}");
    }
    assert_consistent(catalog).await;
}

/// The primary crashes and its synchronous standby takes over. Nothing is lost or duplicated, and the gateway keeps its session.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn a_primary_crash_loses_no_acknowledged_write() {
    fail_over(Server::crash).await;
}

/// The primary is cut off from its standby but still accepts connections and queries. It acknowledges nothing, so it gets no
/// lease.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn an_isolated_primary_is_abandoned() {
    fail_over(|_| {}).await;
}

async fn fail_over(lose: impl Fn(&Server)) {
    let primary = Server::start();
    let settings = primary.migrated("catalog").await;
    let standby = primary.standby();
    let observer = primary.connect().await;
    primary.set(&observer, "synchronous_standby_names", "ANY 1 (*)").await;
    let catalog = gateway(PostgresSettings {
        // The old primary comes first, and keeps accepting connections.
        connection: primary.connection_with(&standby),
        wait_max: Duration::from_secs(120),
        ..settings
    });
    let (bucket, session) = prepare(&catalog, Versioning::Unversioned).await;
    let mut writers = Writers::start(&catalog, bucket, session);
    writers.more(100).await;
    lose(&primary);
    standby.promote();
    writers.more(100).await;
    let written = writers.finish().await;
    assert!(written.len() >= 100, "{} writes were acknowledged", written.len());
    verify(&catalog, bucket, &written).await;
    assert!(!catalog.machine().has_unreviewed_loss().await.expect("a response"), "the gateway attests that nothing was lost");
    // The gateway has moved to the new timeline.
    let now = standby.connect().await.query_one("SELECT max(timeline) FROM catalog.timelines", &[]).await.expect("timelines");
    assert_eq!(now.get::<_, i64>(0), 2);
}

/// A witness that the test controls.
#[derive(Default)]
struct Scripted {
    leader: Mutex<Option<String>>,
    /// If set, only this server instance is confirmed.
    instance: Mutex<Option<ServerInstance>>,
}

impl Scripted {
    fn elect(&self, host: Option<String>) {
        *self.leader.lock().expect("a lock") = host;
    }

    /// Restricts the confirmation to one server instance.
    fn restrict_to(&self, instance: Option<ServerInstance>) {
        *self.instance.lock().expect("a lock") = instance;
    }
}

impl Witness for Scripted {
    fn leader_lease_remaining(&self, primary: Primary) -> BoxFuture<'_, Result<Confirmation, String>> {
        let is_instance = self.instance.lock().expect("a lock").is_none_or(|instance| instance == primary.instance);
        let is_leader = is_instance && self.leader.lock().expect("a lock").as_ref() == Some(&primary.endpoint.host);
        Box::pin(std::future::ready(if is_leader {
            Ok(Duration::from_secs(7).into())
        } else {
            Err("Patroni is dead".to_owned())
        }))
    }
}

/// A split brain: one standby is promoted while the other keeps acknowledging the old primary's commits, because only the old
/// primary's Patroni has died.
struct Split {
    old: Server,
    new: Server,
    remaining: Server,
    observer: tokio_postgres::Client,
}

impl Split {
    async fn prepare() -> (Self, PostgresSettings) {
        let old = Server::start();
        let settings = old.migrated("catalog").await;
        let new = old.standby();
        let remaining = old.standby();
        let observer = old.connect().await;
        old.set(&observer, "synchronous_standby_names", "ANY 1 (*)").await;
        let settings = PostgresSettings { connection: old.connection_with(&new), wait_max: Duration::from_secs(120), ..settings };
        (Self { old, new, remaining, observer }, settings)
    }

    /// Waits until both standbys have every commit so far. One standby suffices for an acknowledgement, and it may not be the
    /// promoted one.
    async fn wait_for_both_standbys(&self) {
        let position = self.observer.query_one("SELECT pg_current_wal_flush_lsn()::text", &[]).await.expect("a position");
        let position: String = position.get(0);
        let have = format!("SELECT count(*) = 2 FROM pg_stat_replication WHERE replay_lsn >= '{position}'::pg_lsn");
        until_true(&self.observer, &have).await;
    }

    /// Checks that the old primary still commits through the remaining standby.
    async fn assert_old_primary_commits(&self) {
        self.observer.batch_execute("CREATE TABLE catalog.proof ()").await.expect("a commit that a standby acknowledges");
    }
}

/// P4: the primary's Patroni dies and the primary keeps running. Its lock expires and another server is promoted, while the
/// remaining standby still acknowledges commits that will be discarded. No gateway uses the old primary by then, so no
/// acknowledged write is lost.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn a_primary_without_patroni_is_abandoned_before_a_promotion() {
    let (split, settings) = Split::prepare().await;
    let witness = Arc::new(Scripted::default());
    witness.elect(Some(split.old.host()));
    let catalog = gateway(PostgresSettings { witness: Some(witness.clone()), ..settings });
    let (bucket, session) = prepare(&catalog, Versioning::Unversioned).await;
    let mut writers = Writers::start(&catalog, bucket, session);
    writers.more(100).await;
    // Patroni is dead. As the witness promised, its lock outlasts every lease.
    witness.elect(None);
    WAIT.until("the gateway leaves the unconfirmed primary", async || catalog.machine().verified_timeline().is_none()).await;
    split.wait_for_both_standbys().await;
    split.new.promote();
    split.assert_old_primary_commits().await;
    witness.elect(Some(split.new.host()));
    writers.more(100).await;
    let written = writers.finish().await;
    verify(&catalog, bucket, &written).await;
    assert_eq!(catalog.machine().verified_timeline(), Some(2));
}

/// P4, without a witness: the gateway leaves a running primary as soon as it sees another server on a later timeline.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn a_later_timeline_on_any_host_ends_the_lease() {
    let (split, settings) = Split::prepare().await;
    // The new primary is farther away, so the old one would win every race.
    let far = Proxy::far(split.new.socket(), Duration::from_millis(10));
    let connection = ConnectionString::new(format!("host={},{} user=cairn dbname=postgres", split.old.host(), far.host()));
    let catalog = gateway(PostgresSettings { connection, ..settings });
    let (bucket, session) = prepare(&catalog, Versioning::Unversioned).await;
    catalog.commits().put_version(put(bucket, session, "before", 1, WriteCondition::None)).await.expect("a write");
    assert_eq!(catalog.machine().verified_timeline(), Some(1));
    split.wait_for_both_standbys().await;
    split.new.promote();
    split.assert_old_primary_commits().await;
    WAIT.until("the gateway leaves the replaced primary", async || catalog.machine().verified_timeline() == Some(2)).await;
    catalog.commits().put_version(put(bucket, session, "after", 1, WriteCondition::Absent)).await.expect("a write");
    let everywhere = names(&catalog, bucket).await;
    assert_eq!(everywhere.into_iter().collect::<Vec<_>>(), ["after", "before"]);
    let find = "SELECT count(*) FROM catalog.current_versions WHERE key LIKE '%after'::bytea";
    let counts = [split.new.connect().await, split.old.connect().await];
    let mut found = Vec::new();
    for server in &counts {
        found.push(server.query_one(find, &[]).await.expect("a number").get::<_, i64>(0));
    }
    assert_eq!(found, [1, 0], "the write is on the server that was promoted");
}

/// P4: a primary crashes while a commit waits for its standby, and shows that commit after its restart. A failover could still
/// undo it, so no gateway reads or acknowledges it until the standby has it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn a_restarted_primary_shows_nothing_that_its_standby_lacks() {
    let mut primary = Server::start();
    let settings = primary.migrated("catalog").await;
    let mut standby = primary.standby();
    let observer = primary.connect().await;
    primary.set(&observer, "synchronous_standby_names", "ANY 1 (*)").await;
    let patient = gateway(PostgresSettings { wait_max: Duration::from_secs(120), ..settings.clone() });
    let (bucket, session) = prepare(&patient, Versioning::Unversioned).await;
    standby.crash();
    let write = {
        let patient = patient.clone();
        let request = put(bucket, session, "ghost", 1, WriteCondition::None);
        tokio::spawn(async move { patient.commits().put_version(request).await })
    };
    let waits = "SELECT EXISTS (SELECT FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND query LIKE '%put_version%')";
    while !observer.query_one(waits, &[]).await.expect("a response").get::<_, bool>(0) {
        assert!(!write.is_finished(), "a write was acknowledged without a standby");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    primary.crash();
    primary.restart();
    let find = "SELECT count(*) FROM catalog.current_versions WHERE key LIKE '%ghost'::bytea";
    let shown = primary.connect().await.query_one(find, &[]).await.expect("a response").get::<_, i64>(0);
    assert_eq!(shown, 1, "the test needs the server to show the commit");
    let impatient = gateway(PostgresSettings { wait_max: Duration::from_secs(4), ..settings });
    assert_unavailable(&current(&impatient, bucket, "ghost").await, "", "a read of what no standby has");
    assert!(!write.is_finished(), "a write was acknowledged that no standby has");
    standby.restart();
    let written = write.await.expect("a writer").expect("a write that the standby has now");
    let found = current(&patient, bucket, "ghost").await.expect("a version").version.summary;
    assert_eq!(found.sequence, written.sequence);
}

/// P5: in an unfenced split brain, one gateway commits on the old primary after the promotion and later moves to the new one. The
/// new primary's clock has kept running, so time reveals nothing. The gateway detects the loss, and garbage collection pauses.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn a_loss_is_detected_without_a_clock_rollback() {
    let (split, settings) = Split::prepare().await;
    let proxy = Proxy::start(split.old.socket());
    let late = gateway(PostgresSettings { connection: proxy.connection(), ..settings.clone() });
    let (bucket, session) = prepare(&late, Versioning::Unversioned).await;
    split.wait_for_both_standbys().await;
    split.new.promote();
    let prompt = gateway(PostgresSettings { connection: split.new.connection(), ..settings });
    prompt.commits().put_version(put(bucket, session, "kept", 1, WriteCondition::None)).await.expect("a write");
    late.commits()
        .put_version(put(bucket, session, "lost", 1, WriteCondition::None))
        .await
        .expect("a write that is acknowledged");
    assert_eq!(late.machine().verified_timeline(), Some(1), "it sees only the old primary");
    // The new primary's clock is ahead, as if other gateways had sent heartbeats for a minute.
    let later = "UPDATE catalog.clock SET catalog_ms = catalog_ms + 60000";
    split.new.connect().await.batch_execute(later).await.expect("a later time");
    assert_eq!(
        prompt.machine().generations().await.expect("generations").now,
        1,
        "a gateway without the lost acknowledgement cannot detect the loss"
    );
    proxy.redirect_to(split.new.socket());
    split.old.crash();
    WAIT.until("the loss", async || prompt.machine().generations().await.expect("generations").now > 1).await;
    let names = names(&late, bucket).await;
    assert_eq!(names.into_iter().collect::<Vec<_>>(), ["kept"], "the test needs the write to be lost");
    assert!(prompt.machine().has_unreviewed_loss().await.expect("a response"));
    assert!(prompt.sessions().await.expect("a view").generation > 1);
}

/// P5: a server is promoted while no gateway runs, so no gateway can attest that it is complete. Garbage collection pauses until
/// a review, and everything else continues.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn an_unattested_timeline_needs_a_review() {
    let (split, settings) = Split::prepare().await;
    let before = gateway(settings.clone());
    let (bucket, session) = prepare(&before, Versioning::Unversioned).await;
    before.commits().put_version(put(bucket, session, "a", 1, WriteCondition::None)).await.expect("a write");
    split.wait_for_both_standbys().await;
    drop(before);
    split.old.crash();
    split.new.promote();
    let after = gateway(settings);
    after.commits().put_version(put(bucket, session, "b", 1, WriteCondition::None)).await.expect("a write");
    assert!(
        after.machine().has_unreviewed_loss().await.expect("a response"),
        "an unattested timeline must pause garbage collection"
    );
    let seen = after.machine().generations().await.expect("generations");
    assert_eq!((seen.now, seen.reviewed, seen.unattested), (1, 1, Some(2)));
    after.close_session(session).await.expect("a close");
    assert!(!after.sessions().await.expect("a view").is_closed(session));
    after.machine().note_reviewed(seen).await.expect("a review");
    assert!(after.sessions().await.expect("a view").is_closed(session));
}

/// P4: two standbys are promoted independently, and both are on timeline 2. A gateway that moves from one to the other accepts no
/// more responses from the first, on any connection. It also reports that the second lacks the first one's commits (P5).
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn two_servers_on_the_same_timeline_are_distinguished() {
    let (split, settings) = Split::prepare().await;
    let one = &split.new;
    let other = &split.remaining;
    let witness = Arc::new(Scripted::default());
    witness.elect(Some(split.old.host()));
    let homes = [&split.old, one, other].map(Server::host).join(",");
    let connection = ConnectionString::new(format!("host={homes} user=cairn dbname=postgres"));
    let catalog = gateway(PostgresSettings { connection, witness: Some(witness.clone()), ..settings });
    let (bucket, session) = prepare(&catalog, Versioning::Unversioned).await;
    split.wait_for_both_standbys().await;
    split.old.crash();
    for server in [one, other] {
        server.promote();
        // Neither has a standby.
        let observer = server.connect().await;
        server.set(&observer, "synchronous_standby_names", "").await;
    }
    witness.elect(Some(one.host()));
    catalog.commits().put_version(put(bucket, session, "a", 1, WriteCondition::None)).await.expect("a write");
    let is_at =
        |server: &Server| catalog.machine().verified_primary().is_some_and(|primary| primary.endpoint.host == server.host());
    assert!(is_at(one) && catalog.machine().verified_timeline() == Some(2));
    // The witness confirms an instance with another start time, which is not this server.
    let instance = catalog.machine().verified_primary().expect("a server").instance;
    witness.restrict_to(Some(ServerInstance { started_us: instance.started_us + 1, ..instance }));
    WAIT.until("the end of the lease", async || catalog.machine().verified_primary().is_none()).await;
    witness.restrict_to(None);
    witness.elect(Some(other.host()));
    WAIT.until("the other one", async || is_at(other)).await;
    assert_eq!(catalog.machine().verified_timeline(), Some(2));
    assert_eq!(current(&catalog, bucket, "a").await, Err(CatalogError::NoSuchKey), "a response from the first server");
    assert!(
        catalog.machine().has_unreviewed_loss().await.expect("a response"),
        "the loss of an acknowledged write was not detected"
    );
    // The two servers never assign the same lane id.
    let add = "INSERT INTO catalog.lanes (used_ms) SELECT 0 FROM generate_series(1, 100) RETURNING id";
    let mut lanes = std::collections::BTreeSet::new();
    for server in [one, other] {
        let made = server.connect().await.query(add, &[]).await.expect("lanes");
        lanes.extend(made.iter().map(|row| row.get::<_, i64>(0)));
    }
    assert_eq!(lanes.len(), 200);
}

/// P3: the setting says that commits wait for standbys, but they do not, because the checkpointer has not applied it. The gateway
/// refuses that server until it really waits for a standby.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn a_server_that_does_not_wait_for_standbys_is_refused() {
    let server = Server::start_strict();
    server.migrated("catalog").await;
    let strict = PostgresSettings { replication: Replication::Required, ..server.settings("catalog") };
    let observer = server.connect().await;
    let checkpointer = "SELECT pid FROM pg_stat_activity WHERE backend_type = 'checkpointer'";
    let pid = observer.query_one(checkpointer, &[]).await.expect("a process").get::<_, i32>(0).cast_unsigned();
    let signal = |name: &str| assert!(cairn_testkit::process::signal(pid, name));
    signal("STOP");
    observer.batch_execute("ALTER SYSTEM SET synchronous_standby_names = 'ANY 1 (*)'").await.expect("a setting");
    observer.batch_execute("SELECT pg_reload_conf()").await.expect("a reload");
    until_true(&observer, "SELECT current_setting('synchronous_standby_names') <> ''").await;
    observer.batch_execute("CREATE TABLE alone ()").await.expect("a commit that does not wait");
    let impatient = gateway(PostgresSettings { wait_max: Duration::from_secs(4), ..strict.clone() });
    let tenant = || CreateTenant { name: "another".parse().expect("a name"), uid: None };
    assert_unavailable(&impatient.commits().create_tenant(tenant()).await, "", "a server without a standby");
    signal("CONT");
    let _standby = server.standby();
    let strict = PostgresSettings { wait_max: Duration::from_secs(120), ..strict };
    let patient = gateway(strict.clone());
    patient.commits().create_tenant(tenant()).await.expect("a replicated commit");
    // Without a witness, garbage collection is paused unless the administrator declares a watchdog.
    let watched = gateway(PostgresSettings { has_watchdog: true, ..strict.clone() });
    let session = open_session(&watched).await;
    watched.close_session(session).await.expect("a close");
    assert!(watched.sessions().await.expect("a view").is_closed(session));
    assert!(!patient.sessions().await.expect("a view").is_closed(session), "garbage is collected without a witness or watchdog");
    // The chunks of replaced objects are deleted nevertheless.
    let (bucket, session) = prepare(&patient, Versioning::Unversioned).await;
    for request in [put_blob(bucket, session, "replaced"), put(bucket, session, "replaced", 1, WriteCondition::None)] {
        patient.commits().put_version(request).await.expect("a write");
    }
    observer.batch_execute("UPDATE catalog.blobs SET due_ms = 0").await.expect("the end of the grace period");
    let due = patient
        .blobs_pending_deletion(ListPendingDeletion { zones: ZoneSet::ALL, from: None, limit: 2, lead: Duration::ZERO })
        .await;
    assert_eq!(due.expect("a page").blobs.len(), 1);
    // An ordinary role needs a grant to see the state of the standbys.
    let make = "CREATE ROLE ordinary LOGIN; GRANT USAGE ON SCHEMA catalog TO ordinary; GRANT ALL ON ALL TABLES IN SCHEMA catalog TO ordinary; \
                GRANT ALL ON ALL SEQUENCES IN SCHEMA catalog TO ordinary";
    observer.batch_execute(make).await.expect("a role");
    let connection = ConnectionString::new(server.connection_text().replace("user=cairn", "user=ordinary"));
    let ordinary = gateway(PostgresSettings { connection, ..strict });
    assert_unavailable(
        &ordinary.commits().create_tenant(tenant()).await,
        "pg_read_all_stats",
        "a role that cannot see the standbys",
    );
    observer.batch_execute("GRANT pg_read_all_stats TO ordinary").await.expect("a grant");
    WAIT.until("the grant", async || ordinary.machine().verified_timeline().is_some()).await;
}

/// S2: during an outage no heartbeat commits, and afterwards catalog time jumps. Each session gets time for a new heartbeat
/// before it is closed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn an_outage_closes_no_live_session() {
    let server = Server::start();
    let settings = PostgresSettings { wait_max: Duration::from_secs(120), ..server.migrated("outage").await };
    let collector = gateway(settings.clone());
    let writer = gateway(settings);
    let (_, session) = prepare(&writer, Versioning::Unversioned).await;
    let silent_for = Duration::from_secs(6);
    let observer = server.connect().await;
    let time = async || observer.query_one("SELECT catalog_ms FROM outage.clock", &[]).await.expect("a time").get::<_, i64>(0);
    server.set(&observer, "synchronous_standby_names", "ANY 1 (nobody)").await;
    let before = time().await;
    tokio::time::sleep(Duration::from_secs(8)).await;
    server.set(&observer, "synchronous_standby_names", "").await;
    WAIT.until("a later time", async || time().await > before + 6_000).await;
    let view = collector.close_silent_sessions(CloseSilentSessions { silent_for }).await.expect("a view");
    assert!(view.newest >= session && !view.is_closed(session), "{view:?}");
    // A session that stays silent is still closed.
    WAIT.until("the session is closed", async || {
        let request = CloseSilentSessions { silent_for };
        collector.close_silent_sessions(request).await.expect("a view").is_closed(session)
    })
    .await;
}
