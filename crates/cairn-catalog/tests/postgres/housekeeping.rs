//! The vacuum thresholds, and the merge of usage rows beside commits.

use cairn_catalog::postgres::{PostgresCatalog, UsagePass, migrate};
use cairn_catalog::{DeleteVersion, DeleteVersions, WriteCondition};
use cairn_types::records::Versioning;
use futures::future::join_all;
use tokio_postgres::Client;

use crate::common::{OnPostgres, assert_consistent, prepare, put, target, until_true};

/// Gives 20 buckets all stripes, which is several pages, and each counter its own values.
const FILL: &str = "INSERT INTO usage_deltas SELECT (jsonb_populate_record(NULL::usage_deltas, \
        jsonb_object_agg(attname, attnum * (s - 9) + b) || jsonb_build_object('key', int8send(b), 'stripe', s))).* \
    FROM generate_series(1::bigint, 20) b, generate_series(0, 255) s, pg_attribute WHERE attrelid = 'usage_deltas'::regclass \
    GROUP BY b, s";
/// Covers a counter that a later migration adds.
const TOTALS: &str = "SELECT array_agg(t ORDER BY t)::text FROM (SELECT u.key, f.key, sum(f.value::bigint) \
    FROM usage_deltas u, jsonb_each(to_jsonb(u) - 'key' - 'stripe') f GROUP BY 1, 2) t";
const ROWS: &str = "SELECT count(*)::text FROM usage_deltas";

async fn connect(subject: &OnPostgres) -> Client {
    let client = subject.server.connect().await;
    client.batch_execute(&format!("SET search_path = {}", subject.schema)).await.unwrap();
    client
}

async fn text(client: &Client, query: &str) -> String {
    client.query_one(query, &[]).await.unwrap().get(0)
}

async fn new_pass(catalog: &PostgresCatalog) -> UsagePass {
    catalog.machine().housekeeping().usage_pass().await.unwrap()
}

async fn finish(catalog: &PostgresCatalog, mut pass: UsagePass) {
    while catalog.machine().housekeeping().merge_usage(&mut pass).await.unwrap() {}
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn a_merge_keeps_every_total_and_skips_rows_in_use() {
    let subject = OnPostgres::new().await;
    let observer = connect(&subject).await;
    observer.batch_execute(FILL).await.unwrap();
    let totals = text(&observer, TOTALS).await;
    let pass = new_pass(&subject.catalog).await;
    observer.batch_execute("UPDATE usage_deltas SET parts = parts WHERE stripe = 7").await.unwrap();
    observer.batch_execute("BEGIN; SELECT FROM usage_deltas WHERE stripe = 0 FOR UPDATE").await.unwrap();
    finish(&subject.catalog, pass).await;
    observer.batch_execute("COMMIT").await.unwrap();
    assert_eq!(text(&observer, ROWS).await, "60", "a recent, a locked and a merged row for each bucket");
    finish(&subject.catalog, new_pass(&subject.catalog).await).await;
    assert_eq!(text(&observer, ROWS).await, "20");
    assert_eq!(text(&observer, TOTALS).await, totals);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn a_deletion_that_waits_for_a_merge_leaves_no_usage() {
    let subject = OnPostgres::new().await;
    let merger = connect(&subject).await;
    let deleter = connect(&subject).await;
    merger.batch_execute(FILL).await.unwrap();
    merger.batch_execute("BEGIN; SELECT merge_usage(ARRAY[int8send(1)], txid_current())").await.unwrap();
    let commit = async {
        until_true(
            &merger,
            "SELECT EXISTS (SELECT FROM pg_locks WHERE NOT granted AND transactionid = pg_current_xact_id()::xid)",
        )
        .await;
        merger.batch_execute("COMMIT").await
    };
    tokio::try_join!(deleter.batch_execute("DELETE FROM usage_deltas"), commit).unwrap();
    assert_eq!(text(&merger, ROWS).await, "0");
}

/// The three commands change the usage with three different statements.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn concurrent_merges_and_commits_keep_the_usage_exact() {
    let subject = OnPostgres::new().await;
    let catalog = &subject.catalog;
    let (bucket, session) = prepare(catalog, Versioning::Enabled).await;
    let write = async |name: &str| {
        for number in 0..25 {
            catalog.commits().put_version(put(bucket, session, name, number, WriteCondition::None)).await.unwrap();
            catalog.commits().delete_version(DeleteVersion { bucket, target: target(name, None) }).await.unwrap();
            catalog.commits().delete_versions(DeleteVersions { bucket, targets: vec![target(name, None)] }).await.unwrap();
        }
    };
    let merge = async || loop {
        finish(catalog, new_pass(catalog).await).await;
    };
    tokio::select! {
        _ = join_all([write("a"), write("b"), write("c"), write("d")]) => {}
        () = merge() => {}
        () = merge() => {}
    }
    let usage = catalog.usage(bucket).await.unwrap();
    assert_eq!([usage.objects, usage.noncurrent_versions, usage.delete_markers], [0, 100, 200]);
    assert_consistent(catalog).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn an_upgrade_sets_thresholds_without_waiting_and_keeps_an_administrators() {
    const THRESHOLDS: &str = "autovacuum_vacuum_scale_factor=0,autovacuum_vacuum_threshold=5000";
    let server = crate::server::server();
    let observer = server.connect().await;
    let create = "CREATE SCHEMA aged; SET search_path = aged; \
        CREATE TABLE migrations AS SELECT generate_series(1, 9) AS version, 1 AS oldest";
    observer.batch_execute(create).await.unwrap();
    let directory = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/src/postgres/schema")).unwrap();
    let paths: std::collections::BTreeSet<_> = directory.map(|entry| entry.unwrap().path()).collect();
    for released in paths.iter().take(9) {
        observer.batch_execute(&std::fs::read_to_string(released).unwrap()).await.unwrap();
    }
    let tune = "ALTER TABLE parts SET (autovacuum_vacuum_threshold = 7, vacuum_index_cleanup = auto); \
        ALTER TABLE manifests SET (toast.autovacuum_vacuum_scale_factor = 0.5)";
    observer.batch_execute(tune).await.unwrap();
    let parameters = async |table: &str| {
        let query = format!(
            "SELECT concat(c.reloptions, t.reloptions) FROM pg_class c JOIN pg_class t ON t.oid = c.reltoastrelid \
             WHERE c.oid = '{table}'::regclass"
        );
        text(&observer, &query).await.replace(THRESHOLDS, "fixed")
    };

    // The locks of a vacuum and of a commit.
    let others = server.connect().await;
    let lock = "BEGIN; LOCK aged.blobs IN SHARE UPDATE EXCLUSIVE MODE; LOCK aged.current_versions IN ROW EXCLUSIVE MODE";
    others.batch_execute(lock).await.unwrap();
    migrate(&server.settings("aged")).await.unwrap();
    let complete = "{fillfactor=85,fixed,vacuum_index_cleanup=on,vacuum_truncate=false}{fixed}";
    assert_eq!(parameters("current_versions").await, complete);
    assert_eq!(parameters("blobs").await, "{fillfactor=85}");
    assert!(parameters("meters").await.starts_with("{fixed,"));

    others.batch_execute("COMMIT; ALTER TABLE aged.meters SET (autovacuum_vacuum_scale_factor = 0.01)").await.unwrap();
    let catalog = crate::common::gateway(server.settings("aged"));
    catalog.machine().housekeeping().set_vacuum_parameters().await.unwrap();
    assert_eq!(parameters("blobs").await, complete);
    assert!(parameters("meters").await.contains("scale_factor=0.01"));
    assert_eq!(parameters("manifests").await, "{fixed}{autovacuum_vacuum_scale_factor=0.5,autovacuum_vacuum_threshold=5000}");
    assert_eq!(
        parameters("parts").await,
        "{autovacuum_vacuum_threshold=7,vacuum_index_cleanup=auto,autovacuum_vacuum_scale_factor=0,vacuum_truncate=false}",
        "the TOAST table still follows the administrator's threshold"
    );
    assert_eq!(text(&observer, "SELECT count(*)::text FROM missing_vacuum_parameters()").await, "0");
}
