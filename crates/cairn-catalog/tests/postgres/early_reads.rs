//! Reads from the standbys while the primary is silent (P10).
//!
//! The gateway under test is cut off from the primary. Another one keeps committing, so P6 never applies.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use cairn_catalog::postgres::{ConnectionString, PostgresCatalog, PostgresSettings};
use cairn_catalog::{CatalogResult, DeleteVersion, WriteCondition};
use cairn_testkit::catalog_conformance::etag;
use cairn_types::ETag;
use cairn_types::records::Versioning;
use futures::future::join_all;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use crate::common::{WAIT, create_bucket, current, gateway, put, separate_stripes, target, until_true};
use crate::proxy::Proxy;
use crate::standby_reads::{Cluster, Suspended};

/// Longer than a gateway needs to notice the silence and to read from the standbys.
const LONG_ENOUGH: Duration = Duration::from_secs(2);

struct Partition {
    tested: Arc<PostgresCatalog>,
    proxy: Proxy,
    cluster: Cluster,
}

impl Partition {
    async fn prepare() -> Self {
        let cluster = Cluster::start(5).await;
        for name in ["overwritten", "deleted"] {
            cluster.write(name).await.expect("a write");
        }
        let proxy = Proxy::start(cluster.primary.socket());
        let hosts = [proxy.host(), cluster.standbys[0].host(), cluster.standbys[1].host()].join(",");
        let connection = ConnectionString::new(format!("host={hosts} user=cairn dbname=postgres application_name=tested"));
        let partition = Self { tested: gateway(PostgresSettings { connection, ..cluster.settings.clone() }), proxy, cluster };
        partition.heal().await;
        partition
    }

    /// Returns after a heartbeat that followed this call and the probes of both standbys.
    async fn heal(&self) {
        self.proxy.redirect_to(self.cluster.primary.socket());
        let machine = self.tested.machine();
        WAIT.until("probes", async || machine.verified_primary().is_some() && machine.standby_reads_disabled().is_none()).await;
        let since = Instant::now();
        WAIT.until("a heartbeat", async || {
            cairn_catalog::Backend::confirmed_settings(machine).is_some_and(|last| last.confirmed > since)
        })
        .await;
    }

    async fn cut(&self) {
        self.proxy.redirect_to("/nonexistent".into());
        self.proxy.disconnect();
        let observer = self.cluster.primary.connect().await;
        let disconnect = "SELECT count(pg_terminate_backend(pid)) = 0 FROM pg_stat_activity WHERE application_name = 'tested'";
        until_true(&observer, disconnect).await;
    }

    fn read(&self, name: &'static str) -> JoinHandle<CatalogResult<ETag>> {
        let catalog = self.tested.clone();
        let bucket = self.cluster.bucket;
        tokio::spawn(async move { current(&catalog, bucket, name).await.map(|found| found.version.summary.etag) })
    }

    async fn assert_serves_old_rows(&self) {
        assert_eq!(self.read("first").await.expect("a task").expect("an early read"), etag(1));
        self.tested.confirm_settings(Instant::now()).await.expect("settings from the standbys");
        assert!(!self.tested.machine().were_standbys_readable_within(Duration::MAX), "P6 served the read");
    }

    fn overwrite(&self, catalog: &Arc<PostgresCatalog>, number: u64) -> JoinHandle<()> {
        let catalog = catalog.clone();
        let request = put(self.cluster.bucket, self.cluster.session, "overwritten", number, WriteCondition::None);
        tokio::spawn(async move { catalog.commits().put_version(request).await.map(drop).expect("a write") })
    }

    /// A gateway with its own role, so that the leases of the others do not wait for its stalled commit (P6).
    async fn writer(&self, role: &str) -> Arc<PostgresCatalog> {
        let Cluster { primary, settings, bucket, session, .. } = &self.cluster;
        primary.connect().await.batch_execute(&format!("CREATE ROLE {role} LOGIN SUPERUSER")).await.expect("a role");
        let connection = ConnectionString::new(format!("host={} user={role} dbname=postgres", primary.host()));
        let writer = gateway(PostgresSettings { connection, ..settings.clone() });
        // This leaves an idle connection. A new one would need a commit of its own.
        writer.commits().put_version(put(*bucket, *session, "other", 1, WriteCondition::None)).await.expect("a write");
        writer
    }

    /// Runs a commit that the standbys show, and that the primary does not show while the result exists.
    async fn stall(&self, commit: impl Future<Output = ()> + Send + 'static, statement: &str) -> Suspended {
        let standbys = &self.cluster.standbys;
        let _receivers = [Suspended::receiver_of(&standbys[0]).await, Suspended::receiver_of(&standbys[1]).await];
        tokio::spawn(commit);
        Suspended::on(&self.cluster.primary, &format!("wait_event = 'SyncRep' AND query LIKE '%{statement}%'")).await
    }
}

async fn assert_waits<T: std::fmt::Debug>(mut read: JoinHandle<T>, why: &str) {
    let result = timeout(LONG_ENOUGH, &mut read).await;
    assert!(result.is_err(), "{why}, but the read returned {result:?}");
    read.abort();
}

/// P10, U2: old rows and settings are served, until the membership is too old or an upgrade locks the gateway out.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn old_rows_are_served_for_a_few_seconds() {
    let partition = Partition::prepare().await;
    partition.cut().await;
    partition.assert_serves_old_rows().await;
    sleep(Duration::from_secs(6)).await;
    assert_waits(partition.read("first"), "another standby may have joined").await;

    partition.heal().await;
    partition.cut().await;
    partition.cluster.primary.connect().await.batch_execute("UPDATE catalog.fence SET format = 999").await.expect("a fence");
    assert_waits(partition.read("first"), "the gateway is locked out").await;
}

/// A busy primary is silent again and again, and each new connection costs a standby a process.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn connections_to_the_standbys_outlast_the_silence() {
    /// One to each standby for the probes, and one that is kept ready.
    const WITHOUT_READS: usize = 4;
    let partition = Partition::prepare().await;
    let processes = async || {
        let mut all = BTreeSet::<i32>::new();
        for standby in &partition.cluster.standbys {
            let of_gateway = "SELECT pid FROM pg_stat_activity WHERE application_name = 'tested'";
            let rows = standby.connect().await.query(of_gateway, &[]).await.expect("the processes");
            all.extend(rows.iter().map(|row| row.get::<_, i32>(0)));
        }
        all
    };
    partition.cut().await;
    for read in join_all((0..16).map(|_| partition.read("first"))).await {
        assert_eq!(read.expect("a task").expect("an early read"), etag(1));
    }
    let before = processes().await;
    for _ in 0..4 {
        partition.heal().await;
    }
    let after = processes().await;
    assert!(before.intersection(&after).count() > WITHOUT_READS, "{before:?} became {after:?}");
}

/// P10: an acknowledged overwrite is on one standby only, or has not been replayed, and no probe has seen it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn an_overwritten_version_is_not_served() {
    let partition = Partition::prepare().await;
    let Cluster { standbys, catalog, .. } = &partition.cluster;
    for (number, behind) in (2..).zip(standbys) {
        partition.heal().await;
        partition.cut().await;
        let _behind = Suspended::receiver_of(behind).await;
        partition.overwrite(catalog, number).await.expect("a write");
        let read = partition.read("overwritten");
        partition.assert_serves_old_rows().await;
        assert_waits(read, "one standby has a newer version").await;
    }
    for (number, behind) in (4..).zip([0, 1]) {
        partition.heal().await;
        partition.cut().await;
        let _behind = Suspended::receiver_of(&standbys[behind]).await;
        let _unseen = Suspended::on(&standbys[1 - behind], "application_name = 'tested'").await;
        partition.overwrite(catalog, number).await.expect("a write");
        assert_waits(partition.read("overwritten"), "the standby with the newer version does not respond").await;
    }

    partition.heal().await;
    partition.cut().await;
    partition.assert_serves_old_rows().await;
    for standby in standbys {
        standby.connect().await.batch_execute("SELECT pg_wal_replay_pause()").await.expect("a pause");
    }
    partition.overwrite(catalog, 9).await.expect("a write");
    assert_waits(partition.read("overwritten"), "no standby has replayed the newer version").await;
}

/// P10, R3: the standbys show commits before the primary does, which other gateways still read.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn nothing_is_served_before_the_primary_has_shown_it() {
    let partition = Partition::prepare().await;
    let other = partition.cluster.catalog.clone();
    let bucket = partition.cluster.bucket;
    separate_stripes(&partition.cluster.primary.connect().await, "catalog").await;
    let writer = partition.writer("overwriter").await;
    let request = put(bucket, partition.cluster.session, "overwritten", 2, WriteCondition::None);
    let overwrite = partition.stall(async move { drop(writer.commits().put_version(request).await) }, "put_version").await;
    let writer = partition.writer("deleter").await;
    let request = DeleteVersion { bucket, target: target("deleted", None) };
    let deletion = partition.stall(async move { drop(writer.commits().delete_version(request).await) }, "delete_key").await;
    partition.heal().await;
    partition.cut().await;
    let overwritten = partition.read("overwritten");
    let deleted = partition.read("deleted");
    partition.assert_serves_old_rows().await;
    let why = "the primary still shows the earlier version";
    tokio::join!(assert_waits(overwritten, why), assert_waits(deleted, why));
    drop((overwrite, deletion));

    partition.heal().await;
    partition.cut().await;
    create_bucket(&other, "later", Versioning::Unversioned).await;
    let tested = partition.tested.clone();
    assert_waits(tokio::spawn(async move { tested.settings_epoch().await }), "a setting changed after the last heartbeat").await;
}

/// P10: the promoted standby commits, and the other one still follows the old primary.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn a_promotion_ends_early_reads() {
    let partition = Partition::prepare().await;
    let Cluster { standbys: [promoted, _], .. } = &partition.cluster;
    let observer = promoted.connect().await;
    promoted.set(&observer, "synchronous_standby_names", "").await;
    partition.cut().await;
    partition.assert_serves_old_rows().await;
    observer.batch_execute("SELECT pg_promote()").await.expect("a promotion");
    observer.batch_execute("DELETE FROM catalog.current_versions").await.expect("a deletion");
    // The gateway may also refuse the new primary, which has no standby.
    let result = timeout(LONG_ENOUGH, partition.read("first")).await;
    assert!(!matches!(result, Ok(Ok(Ok(_)))), "the new primary has deleted the object");
}

/// P10: a standby has the highest position, but on a history that the primary does not share.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn a_diverged_standby_serves_nothing() {
    let mut partition = Partition::prepare().await;
    let Cluster { primary, standbys: [diverged, _], .. } = &mut partition.cluster;
    // As if the standby were too far ahead to be overtaken (P11).
    let no_filler = "CREATE OR REPLACE FUNCTION catalog.overtake(rival pg_lsn) RETURNS void LANGUAGE sql AS ''";
    primary.connect().await.batch_execute(no_filler).await.expect("a function");
    let transactions = "FOR n IN 1..2000 LOOP CREATE TEMP TABLE t ON COMMIT DROP AS SELECT n; COMMIT; END LOOP";
    diverged.diverge(&format!("DO $$ BEGIN {transactions}; PERFORM pg_switch_wal(); END $$"));
    partition.overwrite(&partition.cluster.catalog, 2).await.expect("a write");
    partition.heal().await;
    partition.cut().await;
    assert_waits(partition.read("overwritten"), "the most advanced standby lacks the write").await;
}
