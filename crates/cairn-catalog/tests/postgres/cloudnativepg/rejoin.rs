//! P13: which standbys a gateway rewinds, has cloned or keeps. The tests state how much time has passed.

use std::path::Path;
use std::time::Duration;

use cairn_catalog::StuckStandbys;
use cairn_catalog::postgres::{ServerInstance, Witness as _};
use serde_json::{Value, json};

use super::{Cluster, FUNCTIONS};
use crate::common::{WAIT, until_true};

const COMPLETE: &str = "cairn/complete-primary";
const REQUEST: &str = "cairn/repair-request";
const WAITING: StuckStandbys = StuckStandbys { all: 1, kept: 0 };
const KEPT: StuckStandbys = StuckStandbys { all: 1, kept: 1 };
const HOLD: &str = "INSERT INTO holds (server, until_ms) VALUES ('db-3', 1)";

impl Cluster {
    /// A healthy cluster whose primary is recorded as complete.
    async fn with_catalog() -> Self {
        let cluster = Self::start().await;
        cluster.servers[0].migrated("cairn").await;
        // An administrator may run the script again.
        cluster.run(0, &FUNCTIONS.repeat(2)).await;
        cluster.commit(0).await;
        *cluster.record.lock() = json!({ "metadata": { "resourceVersion": "1" } });
        cluster.report("db-1", "db-1");
        for standby in [1, 2] {
            cluster.catch_up(standby, 0).await;
        }
        cluster.repair_until(0, COMPLETE).await;
        cluster
    }

    async fn run(&self, server: usize, statements: &str) {
        self.servers[server].connect().await.batch_execute(statements).await.expect(statements);
    }

    async fn holds(&self, server: usize, condition: &str) -> bool {
        self.servers[server].connect().await.query_one(&format!("SELECT {condition}"), &[]).await.expect(condition).get(0)
    }

    async fn set(&self, server: usize, name: &str, value: &str) {
        self.servers[server].set(&self.servers[server].connect().await, name, value).await;
    }

    /// A heartbeat on a new lane.
    async fn commit(&self, server: usize) {
        let beat = "INSERT INTO lanes (used_ms) VALUES (0); SELECT beat(id, 1, (SELECT catalog_ms + 1 FROM clock), 0, timeline() - 1, \
            '{}', '{}', 0) FROM lanes WHERE committed = 0";
        self.run(server, beat).await;
    }

    async fn follow(&self, standby: usize, primary: usize) {
        let connection = format!("host={} user=cairn application_name=db-{}", self.servers[primary].host(), standby + 1);
        self.set(standby, "primary_conninfo", &connection).await;
    }

    async fn disconnect(&self, standby: usize) {
        self.set(standby, "primary_conninfo", "").await;
        until_true(&self.servers[standby].connect().await, "SELECT NOT EXISTS (SELECT FROM pg_stat_wal_receiver)").await;
    }

    async fn catch_up(&self, standby: usize, primary: usize) {
        let row = self.servers[primary].connect().await.query_one("SELECT pg_current_wal_flush_lsn()::text", &[]).await;
        let position: String = row.expect("a position").get(0);
        until_true(&self.servers[standby].connect().await, &format!("SELECT pg_last_wal_replay_lsn() >= '{position}'")).await;
    }

    async fn lease_on(&self, primary: usize) -> ServerInstance {
        let query = "SELECT timeline(), (extract(epoch FROM pg_postmaster_start_time()) * 1000000)::bigint";
        let row = self.servers[primary].connect().await.query_one(query, &[]).await.expect("an instance");
        ServerInstance { timeline: row.get(0), started_us: row.get(1), ..self.instance }
    }

    fn take_annotation(&self, name: &str) -> Option<Value> {
        self.record.lock()["metadata"]["annotations"].as_object_mut()?.remove(name)
    }

    /// Lets hours pass until the gateway reports this, and checks that it has discarded nothing.
    async fn expect_untouched(&self, why: &str, leased: Option<ServerInstance>, expected: StuckStandbys) {
        WAIT.until(why, async || {
            self.witness.repair_standbys(leased, Duration::from_hours(1)).await;
            assert!(self.is_standby(2) && self.take_annotation(REQUEST).is_none(), "{why}");
            self.witness.standby_repairs().expect("a report").stuck == Some(expected)
        })
        .await;
    }

    async fn repair_until(&self, primary: usize, annotation: &str) {
        let leased = self.lease_on(primary).await;
        WAIT.until(annotation, async || {
            self.witness.repair_standbys(Some(leased), Duration::from_mins(1)).await;
            self.record.lock()["metadata"]["annotations"].get(annotation).is_some()
        })
        .await;
    }

    async fn expect_clone(&self, primary: usize) {
        self.repair_until(primary, REQUEST).await;
        let request = self.take_annotation(REQUEST).expect("a request").to_string();
        assert!(request.contains(&format!("clone db-3 127.0.0.3 db-{} ", primary + 1)), "{request}");
    }

    fn is_standby(&self, server: usize) -> bool {
        Path::new(&self.servers[server].host()).join("data/standby.signal").exists()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn a_diverged_standby_is_rewound_only_with_the_proof_of_a_fence() {
    const REWIND: &str = "cloudnativepg.request_rewind(2, (pg_last_wal_replay_lsn() - '0/0')::bigint)";
    let cluster = Cluster::with_catalog().await;
    cluster.disconnect(2).await;
    cluster.commit(0).await;
    cluster.catch_up(1, 0).await;
    cluster.disconnect(1).await;
    cluster.vote_until(0, 1).await;
    cluster.vote_until(1, 2).await;
    cluster.record.lock()["data"]["fence"] = json!("uid");
    let fenced = cluster.record.lock().clone();
    let position: i64 = fenced["data"]["vote.lucerne"].as_str().and_then(|vote| vote.parse().ok()).expect("a position");
    assert!(cluster.holds(1, &format!("pg_last_wal_receive_lsn() - '0/0' = {position}")).await, "the highest one");

    // The old primary reaches the loser of the election once more.
    cluster.servers[1].promote();
    cluster.follow(2, 0).await;
    cluster.commit(0).await;
    cluster.catch_up(2, 0).await;
    assert!(!cluster.holds(2, REWIND).await, "a standby that knows no fork");
    assert!(!cluster.holds(1, REWIND).await, "a primary");
    cluster.servers[0].crash();
    cluster.follow(2, 1).await;
    WAIT.until("the history file", async || cluster.holds(2, "EXISTS (SELECT FROM cloudnativepg.forks(2))").await).await;
    assert!(!cluster.holds(2, &REWIND.replace("bigint", "bigint + 1")).await, "another position than the gateway saw");

    cluster.report("db-2", "db-2");
    let system = cluster.instance.system;
    for (why, from, to) in [
        ("no fence", "fence".to_owned(), "other".to_owned()),
        ("a vote of 0.5.0", format!("\"{position}\""), "\"true\"".to_owned()),
        ("the winner lacks acknowledged WAL", format!("\"{position}\""), format!("\"{}\"", position + 8)),
        ("a fence on another timeline", format!("\"{system}/1\""), format!("\"{system}/2\"")),
        ("the predecessor was not complete", COMPLETE.to_owned(), "other".to_owned()),
        ("another timeline with its number was complete", "/1 0".to_owned(), "/1 5".to_owned()),
    ] {
        *cluster.record.lock() = fenced.to_string().replacen(&from, &to, 1).parse().expect("JSON");
        cluster.expect_untouched(why, None, KEPT).await;
    }
    *cluster.record.lock() = json!({ "metadata": fenced["metadata"] });
    cluster.record.lock()["metadata"]["annotations"]["cairn/lifted-fence"] = json!(format!("{system}/1 {position} db-3"));
    cluster.expect_untouched("the fence had another successor", None, KEPT).await;
    *cluster.record.lock() = fenced;
    cluster.run(1, HOLD).await;
    cluster.expect_untouched("a hold", None, KEPT).await;
    cluster.run(1, "DELETE FROM holds").await;
    cluster.report("db-2", "db-3");
    cluster.witness.repair_standbys(None, Duration::from_hours(1)).await;
    assert!(cluster.is_standby(2), "the target of a switchover");
    assert_eq!(cluster.witness.standby_repairs().expect("a report").stuck, None);

    cluster.report("db-2", "db-2");
    WAIT.until("the standby has stopped for its rewind", async || {
        cluster.witness.repair_standbys(None, Duration::from_secs(2)).await;
        !cluster.is_standby(2) && cluster.servers[2].log().contains("database system is shut down")
    })
    .await;

    // CloudNativePG 1.31 stops the standby first, and only the operator can then rewind it.
    cluster.listeners[2].abort();
    let park = |timeline: i64| {
        let body = &mut cluster.response.lock().1;
        let mut resource: Value = body.parse().expect("JSON");
        resource["status"]["divergedInstances"] = json!({ "db-3": { "parked": true, "timeLineID": timeline } });
        *body = resource.to_string();
    };
    park(3);
    WAIT.until("a standby on an unknown timeline is kept", async || {
        cluster.witness.repair_standbys(None, Duration::from_mins(1)).await;
        assert_eq!(cluster.take_annotation(REQUEST), None);
        cluster.witness.standby_repairs().expect("a report").stuck == Some(KEPT)
    })
    .await;
    park(1);
    cluster.repair_until(1, REQUEST).await;
    assert!(cluster.take_annotation(REQUEST).expect("a request").to_string().contains("rewind db-3 127.0.0.3 db-2 "));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn a_standby_that_has_outlived_its_slot_is_cloned_beside_another_copy() {
    const IS_LOST: &str = "wal_status IS NOT DISTINCT FROM 'lost' FROM pg_replication_slots";
    let cluster = Cluster::with_catalog().await;
    let leased = Some(cluster.lease_on(0).await);
    let complete = cluster.take_annotation(COMPLETE).expect("a record");
    cluster.set(0, "synchronous_standby_names", "ANY 1 (*)").await;
    cluster.run(0, "SELECT pg_create_physical_replication_slot('_cnpg_db_3', true)").await;
    cluster.disconnect(2).await;
    cluster.expect_untouched("the primary keeps its WAL", leased, WAITING).await;

    cluster.set(0, "max_slot_wal_keep_size", "0").await;
    WAIT.until("the slot is lost", async || {
        cluster.run(0, "SELECT pg_switch_wal()").await;
        cluster.commit(0).await;
        cluster.run(0, "CHECKPOINT").await;
        cluster.holds(0, IS_LOST).await
    })
    .await;
    cluster.catch_up(1, 0).await;
    cluster.expect_untouched("no lease", None, WAITING).await;
    assert!(!cluster.holds(0, IS_LOST).await, "the slot is replaced");
    cluster.run(0, "UPDATE identity SET generation = 2").await;
    cluster.expect_untouched("a pending review", leased, WAITING).await;
    cluster.run(0, &format!("UPDATE identity SET reviewed = 2; {HOLD}")).await;
    cluster.expect_untouched("a hold", leased, KEPT).await;
    cluster.run(0, "DELETE FROM holds").await;
    cluster.set(0, "synchronous_standby_names", "").await;
    WAIT.until("an asynchronous standby", async || {
        cluster.holds(0, "bool_and(sync_state = 'async') FROM pg_stat_replication").await
    })
    .await;
    cluster.expect_untouched("no other synchronous standby", leased, WAITING).await;
    cluster.set(0, "synchronous_standby_names", "ANY 1 (*)").await;
    cluster.expect_clone(0).await;

    cluster.servers[2].crash();
    cluster.take_annotation(COMPLETE);
    cluster.expect_untouched("its state is unknown", leased, StuckStandbys::default()).await;
    // As after a failed rewind, its node now refuses connections.
    cluster.listeners[2].abort();
    cluster.record.lock()["metadata"]["annotations"][COMPLETE] = complete;
    cluster.expect_untouched("it may have followed an unrecorded primary", leased, KEPT).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn a_standby_with_a_reused_timeline_number_is_cloned_unless_it_has_a_commit_of_its_own() {
    let mut cluster = Cluster::with_catalog().await;
    cluster.servers[0].demote();
    cluster.servers[2].promote();
    cluster.servers[1].promote();
    cluster.set(1, "wal_keep_size", "1GB").await;
    cluster.follow(0, 1).await;
    cluster.commit(1).await;
    cluster.catch_up(0, 1).await;
    cluster.set(1, "synchronous_standby_names", "ANY 1 (*)").await;
    cluster.follow(2, 1).await;
    cluster.servers[2].demote();
    cluster.report("db-2", "db-2");
    cluster.expect_clone(1).await;

    cluster.run(1, "UPDATE lanes SET committed = 0").await;
    cluster.expect_untouched("a commit that the primary lacks", Some(cluster.lease_on(1).await), KEPT).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn the_record_proves_nothing_about_a_timeline_that_the_primary_lacks() {
    let mut cluster = Cluster::with_catalog().await;
    cluster.servers[2].promote();
    cluster.commit(2).await;
    cluster.servers[2].demote();
    cluster.set(0, "synchronous_standby_names", "ANY 1 (*)").await;
    cluster.expect_untouched("an unrecorded primary has committed", Some(cluster.lease_on(0).await), KEPT).await;

    // Had that primary been recorded, it would lack what this one acknowledges next.
    let system = cluster.instance.system;
    cluster.record.lock()["metadata"]["annotations"][COMPLETE] = json!(format!("db-3 {system}/2 5"));
    cluster.expect_readmission(&cluster.primary(), "Ok(false)").await;
    assert_eq!(cluster.take_annotation(COMPLETE), None);
}
