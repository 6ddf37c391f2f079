//! Successive failovers (P11), and the hold of an earlier release (P12). The tests act as the cluster manager.

use std::sync::Arc;
use std::time::Duration;

use cairn_catalog::WriteCondition;
use cairn_catalog::postgres::promote::{Assessment, Step};
use cairn_catalog::postgres::{ConnectionString, PostgresCatalog, PostgresSettings, Replication, inspect, migrate};
use cairn_types::records::Versioning;
use cairn_types::{BucketId, SessionId};

use crate::common::{WAIT, assert_unavailable, gateway, names, prepare, put, until_true};
use crate::server::Server;

const MIB: i64 = 1 << 20;

/// The first primary, and its standbys `winner` and `loser`.
struct Trio {
    old: Server,
    winner: Server,
    loser: Server,
    bucket: BucketId,
    session: SessionId,
}

fn settings_for(servers: &[&Server]) -> PostgresSettings {
    let hosts: Vec<String> = servers.iter().map(|server| server.host()).collect();
    PostgresSettings {
        connection: ConnectionString::new(format!("host={} user=cairn dbname=postgres", hosts.join(","))),
        replication: Replication::Required,
        has_watchdog: true,
        ..servers[0].settings("catalog")
    }
}

fn gateway_on(servers: &[&Server]) -> Arc<PostgresCatalog> {
    gateway(settings_for(servers))
}

/// The position by which a cluster manager ranks a server.
pub async fn position(server: &Server) -> i64 {
    let query = "SELECT (CASE WHEN pg_is_in_recovery() THEN greatest(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn()) \
        ELSE pg_current_wal_flush_lsn() END - '0/0')::bigint";
    server.connect().await.query_one(query, &[]).await.expect("a position").get(0)
}

async fn await_replay(standby: &Server, primary: &Server) {
    let query = format!("SELECT pg_last_wal_replay_lsn() - '0/0' >= {}", position(primary).await);
    until_true(&standby.connect().await, &query).await;
}

/// Writes WAL on which no client depends.
async fn write_unacknowledged(server: &Server, bytes: i64) {
    let write = format!("SET synchronous_commit = local; SELECT pg_logical_emit_message(true, 'test', repeat('x', {bytes}))");
    server.connect().await.batch_execute(&write).await.expect("WAL");
}

pub async fn follow(standby: &Server, primary: &Server) {
    standby.set(&standby.connect().await, "primary_conninfo", &primary.connection_text()).await;
}

async fn disconnect(standby: &Server) {
    let client = standby.connect().await;
    standby.set(&client, "primary_conninfo", "").await;
    until_true(&client, "SELECT NOT EXISTS (SELECT FROM pg_stat_activity WHERE backend_type = 'walreceiver')").await;
}

impl Trio {
    /// The fork will come early in a segment.
    async fn start(segment_bytes: i64) -> Self {
        let old = Server::start_with_segments(segment_bytes / MIB);
        let (bucket, session) = prepare(&gateway(old.migrated("catalog").await), Versioning::Unversioned).await;
        let client = old.connect().await;
        old.set(&client, "wal_keep_size", "256MB").await;
        old.set(&client, "wal_retrieve_retry_interval", "200ms").await;
        old.set(&client, "synchronous_standby_names", "ANY 1 (*)").await;
        let winner = old.standby_with("fsync=on");
        let loser = old.standby_with("fsync=on");
        write_unacknowledged(&old, 1).await;
        for standby in [&winner, &loser] {
            await_replay(standby, &old).await;
        }
        Self { old, winner, loser, bucket, session }
    }

    /// The old primary sends the loser more WAL after the election, and is lost.
    async fn diverge(&self, bytes: i64) {
        self.winner.promote();
        write_unacknowledged(&self.old, bytes).await;
        await_replay(&self.loser, &self.old).await;
        self.old.crash();
    }

    /// Promotes the winner although only the loser has the object `kept`, and holds it as release 0.7.0 would.
    async fn elect_wrongly(&self) -> Arc<PostgresCatalog> {
        let catalog = self.gateway();
        disconnect(&self.winner).await;
        self.write(&catalog, "kept").await.expect("a write");
        await_replay(&self.loser, &self.old).await;
        self.old.crash();
        self.winner.promote();
        let hold = format!("SET synchronous_commit = local; INSERT INTO catalog.holds VALUES ('{}:5432', 1)", self.loser.host());
        self.winner.connect().await.batch_execute(&hold).await.expect("a hold");
        drop(catalog);
        let catalog = self.gateway();
        self.assert_held(&catalog).await;
        let settings = self.winner.settings("catalog");
        assert_unavailable(&inspect(&settings).await, &self.loser.host(), "doctor must name the holder");
        assert_unavailable(&migrate(&settings).await, &self.loser.host(), "a gateway that starts must name the holder");
        catalog
    }

    async fn assert_held(&self, catalog: &PostgresCatalog) {
        let holders = [format!("{}:5432", self.loser.host())];
        WAIT.until("the hold", async || catalog.machine().divergence().holders == holders).await;
        assert_eq!(catalog.machine().verified_primary(), None);
        assert_unavailable(&self.write(catalog, "refused").await, "lacks acknowledged changes", "the primary is held");
    }

    fn gateway(&self) -> Arc<PostgresCatalog> {
        gateway_on(&[&self.old, &self.winner, &self.loser])
    }

    async fn write(&self, catalog: &PostgresCatalog, name: &str) -> cairn_catalog::CatalogResult<()> {
        catalog.commits().put_version(put(self.bucket, self.session, name, 1, WriteCondition::None)).await.map(drop)
    }

    async fn objects(&self, catalog: &PostgresCatalog) -> Vec<String> {
        names(catalog, self.bucket).await.into_iter().collect()
    }
}

/// P11. The gateway cannot reach the diverged standby, which connects during a lease.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn a_diverged_standby_acknowledges_nothing_under_a_lease() {
    for segment_bytes in [16 * MIB, MIB] {
        let trio = Trio::start(segment_bytes).await;
        // A base backup of the winner would switch its segment, so the healthy standby exists before the fork.
        let healthy = trio.old.standby();
        disconnect(&healthy).await;
        write_unacknowledged(&trio.old, 1).await;
        await_replay(&trio.winner, &trio.old).await;
        trio.diverge(segment_bytes / 2).await;
        follow(&healthy, &trio.winner).await;
        let catalog = gateway_on(&[&trio.winner]);
        WAIT.until("a lease", async || catalog.machine().verified_primary().is_some()).await;
        assert!(position(&healthy).await / segment_bytes > position(&trio.loser).await / segment_bytes);

        follow(&trio.loser, &trio.winner).await;
        WAIT.until("the false report", async || trio.loser.log().contains("forked off")).await;
        trio.write(&catalog, "replicated").await.expect("the healthy standby is enough");
        disconnect(&healthy).await;
        let client = trio.winner.connect().await;
        let observer = trio.winner.connect().await;
        let waits = "SELECT EXISTS (SELECT FROM pg_stat_activity WHERE query LIKE 'CREATE%' AND wait_event = 'SyncRep' \
            AND query_start < clock_timestamp() - interval '1 s')";
        tokio::select! {
            result = client.batch_execute("CREATE TABLE alone ()") => panic!("no standby has this commit: {result:?}"),
            () = until_true(&observer, waits) => {}
        }
    }
}

/// P11.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn a_standby_that_diverged_by_several_segments_loses_the_next_election() {
    let mut trio = Trio::start(MIB).await;
    let catalog = trio.gateway();
    trio.write(&catalog, "before").await.expect("a write");
    await_replay(&trio.winner, &trio.old).await;
    trio.diverge(12 * MIB).await;
    trio.old.rebuild_from(&trio.winner);
    WAIT.until("a lease", async || catalog.machine().verified_timeline() == Some(2)).await;
    trio.write(&catalog, "after").await.expect("a write");
    assert!(position(&trio.old).await > position(&trio.loser).await);
    assert_eq!(trio.objects(&catalog).await, ["after", "before"]);
}

/// P3, P11. The loser was promoted first, and was lost before any standby had followed it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn a_standby_with_a_reused_timeline_number_is_overtaken_and_proves_nothing() {
    let mut trio = Trio::start(MIB).await;
    trio.old.crash();
    trio.loser.promote();
    write_unacknowledged(&trio.loser, 12 * MIB).await;
    let foreign = position(&trio.loser).await;
    trio.loser.crash();
    trio.winner.promote();
    trio.old.rebuild_from(&trio.winner);
    let catalog = trio.gateway();
    WAIT.until("a lease", async || catalog.machine().verified_timeline() == Some(2)).await;
    assert!(position(&trio.winner).await < foreign);

    trio.loser.restart_as_standby();
    follow(&trio.loser, &trio.winner).await;
    WAIT.until("the healthy standby is ahead", async || position(&trio.old).await > foreign + MIB).await;
    trio.write(&catalog, "replicated").await.expect("a write");
    disconnect(&trio.old).await;
    WAIT.until("the end of the lease", async || catalog.machine().verified_primary().is_none()).await;
}

/// P11: an upgrade protects a store that has just failed over.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn the_migration_leaves_the_segment_of_an_earlier_fork() {
    let old = Server::start();
    let promoted = old.standby();
    promoted.promote();
    let fork = position(&promoted).await;
    promoted.migrated("catalog").await;
    assert!(position(&promoted).await / (16 * MIB) > fork / (16 * MIB));
}

/// P12, and the runbook's first choice.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn a_wrong_winner_is_held_until_the_server_with_the_changes_is_promoted() {
    let mut trio = Trio::start(MIB).await;
    let catalog = trio.elect_wrongly().await;
    trio.old.rebuild_from(&trio.winner);
    // This gateway cannot reach the loser.
    trio.assert_held(&gateway_on(&[&trio.winner])).await;
    let client = trio.winner.connect().await;
    client
        .batch_execute("SET search_path = catalog; SET cairn.position = '0/0'; CREATE TABLE has_standby ()")
        .await
        .expect("a commit");
    let row = client.query_one("SELECT was_awaited(), (SELECT max(timeline) FROM timelines)", &[]).await.expect("a row");
    assert!(!row.get::<_, bool>(0), "a gateway of an earlier release would take a lease");
    assert_eq!(row.get::<_, i64>(1), 1, "a heartbeat has written filler");

    trio.winner.crash();
    trio.loser.promote();
    trio.winner.rebuild_from(&trio.loser);
    WAIT.until("a lease", async || catalog.machine().verified_primary().is_some()).await;
    trio.write(&catalog, "after").await.expect("a write");
    assert_eq!(trio.objects(&catalog).await, ["after", "kept"]);
}

/// P5, P12, and the runbook's second choice.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn a_hold_outlasts_restarts_until_the_loss_is_accepted() {
    let mut trio = Trio::start(MIB).await;
    let catalog = trio.elect_wrongly().await;
    trio.loser.crash();
    trio.old.rebuild_from(&trio.winner);
    tokio::time::sleep(Duration::from_secs(2)).await;
    trio.assert_held(&catalog).await;

    trio.loser.restart();
    let settings = settings_for(&[&trio.old, &trio.winner, &trio.loser]);
    let assessment = Assessment::read(&settings).await.expect("the servers, without a witness");
    let held = assessment.held.as_deref().expect("a held primary");
    assert_eq!(assessment.step(assessment.server(held).expect("its name")), Ok(Step::EndHold));
    assert_eq!(assessment.take(&settings, held, Step::EndHold).await, Ok(true));
    WAIT.until("a lease", async || catalog.machine().verified_primary().is_some()).await;
    trio.write(&catalog, "after").await.expect("a write");
    assert_eq!(trio.objects(&trio.gateway()).await, ["after"]);
    assert!(catalog.machine().has_unreviewed_loss().await.expect("the generations"));
}
