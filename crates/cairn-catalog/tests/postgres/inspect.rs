//! What `cairn doctor` learns from a real server.

use cairn_catalog::postgres::{InactiveSlot, TestCommits, inspect};

use crate::common::WAIT;
use crate::server::Server;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn a_test_commit_needs_no_schema_and_waits_for_the_standby() {
    let server = Server::start();
    let settings = server.settings("timed");
    let client = server.connect().await;
    let commits = TestCommits::open(&settings).await.expect("a connection");
    commits.commit().await.expect("a commit");

    server.set(&client, "synchronous_standby_names", "absent").await;
    let waiting = "SELECT count(*) > 0 FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
    tokio::select! {
        () = async { while commits.commit().await.is_ok() {} } => panic!("a commit failed"),
        () = WAIT.until("a commit waits", async || client.query_one(waiting, &[]).await.expect("the sessions").get::<_, bool>(0)) => {}
    }
    assert!(TestCommits::open(&settings).await.is_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn reports_the_wal_limit_and_slots_that_retain_or_have_lost_wal() {
    let server = Server::start();
    let settings = server.settings("inspected");
    let client = server.connect().await;
    let inspected = inspect(&settings).await.expect("an inspection");
    assert_eq!((inspected.slot_wal_limit_mib, inspected.inactive_slots), (None, Vec::new()));

    let slots = "SELECT pg_create_physical_replication_slot('gland', true), pg_create_physical_replication_slot('unused')";
    client.batch_execute(slots).await.expect("slots");
    for _ in 0..4 {
        client.batch_execute("SELECT pg_logical_emit_message(false, 'test', 'x'), pg_switch_wal()").await.expect("a segment");
    }
    let slots = inspect(&settings).await.expect("an inspection").inactive_slots;
    assert!(matches!(&slots[..], [slot] if slot.name == "gland" && slot.retained_bytes > Some(48 << 20)), "{slots:?}");

    server.set(&client, "max_slot_wal_keep_size", "16MB").await;
    // A checkpoint invalidates the slot only after the checkpointer has read the new setting.
    WAIT.until("the slot is lost", async || {
        client.batch_execute("CHECKPOINT").await.expect("a checkpoint");
        let lost = "SELECT wal_status = 'lost' FROM pg_replication_slots WHERE slot_name = 'gland'";
        client.query_one(lost, &[]).await.expect("the slot").get::<_, bool>(0)
    })
    .await;
    let inspected = inspect(&settings).await.expect("an inspection");
    assert_eq!(inspected.slot_wal_limit_mib, Some(16));
    assert_eq!(inspected.inactive_slots, [InactiveSlot { name: "gland".to_owned(), retained_bytes: None }]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn reports_the_sizes_and_the_oldest_snapshot() {
    let server = Server::start();
    let settings = server.settings("inspected");
    let reader = server.connect().await;
    let writer = server.connect().await;
    server.set(&writer, "max_wal_size", "3GB").await;
    let upkeep = async || inspect(&settings).await.expect("an inspection").upkeep;
    WAIT.until("the new size", async || upkeep().await.max_wal_mib == 3072).await;
    let before = upkeep().await;
    assert_eq!(before.held_snapshot, None);

    reader.batch_execute("SET application_name = 'report'").await.expect("a name");
    reader.batch_execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1").await.expect("a snapshot");
    for _ in 0..10 {
        writer.batch_execute("SELECT pg_current_xact_id()").await.expect("a transaction");
    }
    let after = upkeep().await;
    assert!(after.transaction_id_age >= before.transaction_id_age + 10, "{after:?}");
    let held = after.held_snapshot.expect("a snapshot");
    assert!(held.holder.ends_with("(report)") && held.transactions >= 10 && held.seconds.is_some(), "{held:?}");
}
