//! A standby that has replayed more of the old timeline than the promoted server.

use std::time::Duration;

use cairn_catalog::CreateTenant;
use cairn_catalog::postgres::{PostgresSettings, Replication};

use crate::common::{WAIT, gateway, until_true};
use crate::proxy::Proxy;
use crate::server::Server;

/// The replay position of a promoted server is the fork.
const FALSE_REPORTS: &str =
    "SELECT count(*) FROM pg_stat_replication WHERE sync_state = 'quorum' AND flush_lsn > pg_last_wal_replay_lsn()";

/// P3: such a standby reports its old position to the new primary, which then acknowledges commits that no standby has.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn a_diverged_standby_does_not_prove_replication() {
    let old = Server::start();
    old.migrated("catalog").await;
    let new = old.standby_with("fsync=on");
    let diverged = old.standby_with("wal_retrieve_retry_interval=100ms");
    let on_old = old.connect().await;
    let on_new = new.connect().await;
    let on_diverged = diverged.connect().await;
    // PostgreSQL refuses a standby that has diverged beyond the fork's segment, so the fork comes early in one.
    on_old.batch_execute("SELECT pg_switch_wal()").await.expect("a new segment");
    on_old.batch_execute("CREATE TABLE common ()").await.expect("a commit");
    until_true(&on_new, "SELECT to_regclass('common') IS NOT NULL").await;
    new.promote();
    on_old.batch_execute("CREATE TABLE discarded AS SELECT generate_series(1, 100000)").await.expect("6 MB of WAL");
    until_true(&on_diverged, "SELECT to_regclass('discarded') IS NOT NULL").await;
    old.crash();
    new.set(&on_new, "synchronous_standby_names", "ANY 1 (*)").await;
    // The standby counts as synchronous for one round trip each time that it asks for WAL.
    let link = Proxy::far(new.socket(), Duration::from_millis(100));
    link.open_to_servers();
    diverged.set(&on_diverged, "primary_conninfo", &format!("host={} user=cairn", link.host())).await;
    on_new.batch_execute("CREATE TABLE alone ()").await.expect("a commit that only the diverged standby acknowledges");

    let catalog = gateway(PostgresSettings { replication: Replication::Required, ..new.settings("catalog") });
    let mut false_reports = 0;
    WAIT.until("the false reports have lasted for several heartbeats", async || {
        assert_eq!(catalog.machine().verified_timeline(), None, "the gateway took a lease");
        false_reports += on_new.query_one(FALSE_REPORTS, &[]).await.expect("a count").get::<_, i64>(0);
        false_reports >= 60
    })
    .await;

    let _healthy = new.standby();
    let tenant = CreateTenant { name: "another".parse().expect("a name"), uid: None };
    catalog.commits().create_tenant(tenant).await.expect("a replicated commit");
}
