//! The schema's guarantees, rejected statements, abandoned requests, and catalogs that have lost commits.

use std::time::Duration;

use cairn_catalog::postgres::{ConnectionString, Generations, PostgresSettings, migrate};
use cairn_catalog::{
    CatalogError, ChunkLocation, CloseSilentSessions, ListObjects, ListScope, MoveLocatorsBatch, Reap, WriteCondition,
};
use cairn_testkit::catalog_conformance::replica;
use cairn_types::records::Versioning;
use cairn_types::{BlobId, ChunkId, ZoneIndex};

use crate::common::{WAIT, assert_consistent, assert_unavailable, current, gateway, names, open_session, prepare, put};
use crate::server::{Server, server};

/// R2: a sequence cache would give a later version a lower number. P1: a non-volatile function would see the state from before
/// its locks. No key is compared by locale.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn the_schema_has_the_properties_that_the_rules_need() {
    let server = server();
    server.migrated("schema_of_rules").await;
    let observer = server.connect().await;
    let cache = "SELECT seqcache, seqcycle FROM pg_sequence WHERE seqrelid = 'schema_of_rules.numbers'::regclass";
    let row = observer.query_one(cache, &[]).await.expect("the sequence");
    assert_eq!((row.get::<_, i64>(0), row.get::<_, bool>(1)), (1, false));
    let functions = "SELECT proname::text FROM pg_proc WHERE pronamespace = 'schema_of_rules'::regnamespace AND provolatile <> 'v' \
         ORDER BY 1";
    let stable: Vec<String> = observer.query(functions, &[]).await.expect("functions").iter().map(|row| row.get(0)).collect();
    // `varint` reads no table.
    assert_eq!(stable, ["list_folders", "varint"], "these functions keep one snapshot across lock waits");
    let columns = "SELECT table_name::text FROM information_schema.columns WHERE table_schema = 'schema_of_rules' AND column_name = 'key' \
                   AND data_type <> 'bytea'";
    assert!(observer.query(columns, &[]).await.expect("columns").is_empty());
}

/// P2: after a rejected statement, COMMIT rolls back and reports success.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn does_not_take_a_rolled_back_commit_for_one() {
    let server = server();
    let catalog = gateway(server.migrated("refusing").await);
    let (bucket, session) = prepare(&catalog, Versioning::Enabled).await;
    let observer = server.connect().await;
    // The usage row is neither the first nor the last row that a write changes.
    observer
        .batch_execute(
            "SET search_path = refusing; CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS \
             $$ BEGIN RAISE EXCEPTION 'no'; END $$; \
             CREATE TRIGGER refuse BEFORE INSERT ON usage_deltas FOR EACH ROW EXECUTE FUNCTION refuse()",
        )
        .await
        .expect("a trigger");
    assert_unavailable(
        &catalog.commits().put_version(put(bucket, session, "a", 1, WriteCondition::None)).await,
        "no",
        "a rolled back write",
    );
    assert!(matches!(current(&catalog, bucket, "a").await, Err(CatalogError::NoSuchKey)));
    observer.batch_execute("DROP TRIGGER refuse ON usage_deltas").await.expect("no trigger");
    catalog.commits().put_version(put(bucket, session, "a", 1, WriteCondition::Absent)).await.expect("a write");
}

/// A dropped request happens completely or not at all, and leaves its connection clean.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn dropped_requests_leave_the_catalog_consistent() {
    let server = server();
    let catalog = gateway(server.migrated("dropped").await);
    let (bucket, session) = prepare(&catalog, Versioning::Enabled).await;
    for number in 0..100_u64 {
        let write = catalog.commits().put_version(put(bucket, session, &format!("{number}"), number, WriteCondition::None));
        let _ = tokio::time::timeout(Duration::from_micros(number * 100), write).await;
        let scope = ListScope { bucket, prefix: String::new(), delimiter: None, limit: 1 };
        let list = catalog.list_objects(ListObjects { scope, after: None });
        let _ = tokio::time::timeout(Duration::from_micros(number * 20), list).await;
    }
    catalog.commits().put_version(put(bucket, session, "last", 1, WriteCondition::Absent)).await.expect("a write");
    assert!(names(&catalog, bucket).await.contains("last"));
    assert_consistent(&catalog).await;
}

/// S8, R3: a gateway that runs through two restores of one backup must not meet a number or a settings epoch again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn two_restores_of_one_state_continue_with_different_numbers() {
    let server = server();
    let mut seen = Vec::new();
    for schema in ["first_restore", "second_restore"] {
        let catalog = gateway(server.migrated(schema).await);
        catalog.note_restored().await.expect("a restore");
        let sequence = catalog.assigned_numbers().await.expect("numbers").sequence;
        seen.push((sequence, catalog.settings_epoch().await.expect("an epoch")));
    }
    assert!(seen[0].0 != seen[1].0 && seen[0].1 != seen[1].1, "{seen:?}");
}

/// P5: any gateway that has seen a later state detects a rollback, whether from a restore or a lossy failover. Until an
/// administrator has reviewed it, no session counts as closed and nothing is collected. No session id is reused.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn a_catalog_that_has_lost_commits_collects_nothing() {
    let server = server();
    let settings = server.migrated("rolled_back").await;
    let one = gateway(settings.clone());
    let other = gateway(settings);
    let (_, session) = prepare(&one, Versioning::Unversioned).await;
    one.close_session(session).await.expect("a close");
    assert!(one.sessions().await.expect("a view").is_closed(session));
    assert!(!other.machine().has_unreviewed_loss().await.expect("a response"), "a new catalog has lost nothing");
    // Simulates a rollback by one hour.
    let observer = server.connect().await;
    // Without the lock, a heartbeat that has already checked the clock would set it forward again.
    let roll_back = "BEGIN; LOCK rolled_back.clock; UPDATE rolled_back.clock SET catalog_ms = catalog_ms - 3600000; COMMIT";
    observer.batch_execute(roll_back).await.expect("an earlier time");
    WAIT.until("the rollback is detected", async || other.machine().has_unreviewed_loss().await.expect("a response")).await;
    let silent_for = Duration::from_hours(10_000);
    // The collector also checks the candidates that it already has in memory (S2).
    let chunk = ChunkId { blob: BlobId { session, counter: 1 }, ordinal: 0 };
    let location = ChunkLocation { chunk, zone: ZoneIndex::ALL[0], replica: replica(1, "somewhere") };
    for catalog in [&one, &other] {
        assert_eq!(catalog.are_referenced(vec![location.clone()]).await, Ok(vec![true]), "every chunk must count as referenced");
        let nothing = MoveLocatorsBatch { session, moves: Vec::new(), index_keys: Vec::new() };
        assert_eq!(catalog.move_locators(nothing).await, Err(CatalogError::SessionClosed));
        assert!(!catalog.sessions().await.expect("a view").is_closed(session));
        assert!(!catalog.close_silent_sessions(CloseSilentSessions { silent_for }).await.expect("a view").is_closed(session));
    }
    let next = open_session(&one).await;
    assert!(next.0 > session.0 + 1_000_000, "{next:?} may be a reused id");
    let nothing = MoveLocatorsBatch { session: next, moves: Vec::new(), index_keys: Vec::new() };
    assert!(matches!(one.move_locators(nothing.clone()).await, Err(CatalogError::Unavailable(_))), "nothing is moved");
    let seen = one.machine().generations().await.expect("generations");
    one.machine().note_reviewed(seen).await.expect("a review");
    assert!(other.sessions().await.expect("a view").is_closed(session));
    assert_eq!(other.are_referenced(vec![location]).await, Ok(vec![false]));
    one.move_locators(nothing).await.expect("a response");
    // If no gateway kept running, the administrator records the restore.
    other.machine().note_restored().await.expect("a note");
    assert!(!one.sessions().await.expect("a view").is_closed(session));
    // A review covers only what it saw, and no later loss.
    one.machine().note_reviewed(seen).await.expect("the same review");
    assert!(!one.sessions().await.expect("a view").is_closed(session), "garbage is collected without a review");
    let now = one.machine().generations().await.expect("generations");
    assert!(
        one.machine().note_reviewed(Generations { now: now.now + 1, ..now }).await.is_err(),
        "a review of a future generation was accepted"
    );
    assert!(!one.sessions().await.expect("a view").is_closed(session), "garbage is collected without a review");
    one.machine().note_reviewed(now).await.expect("a review");
    assert!(one.sessions().await.expect("a view").is_closed(session));
    // A dump that is restored into another server is detected by the system identifier.
    observer.batch_execute("UPDATE rolled_back.identity SET system = system + 1").await.expect("another server");
    WAIT.until("the change of server is detected", async || one.machine().has_unreviewed_loss().await.expect("a response")).await;
}

/// P5: only a gateway that finds all its commits, in rows that `pg_upgrade` has kept, attests a new system identifier.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn pg_upgrade_needs_no_review_unless_a_commit_may_be_missing() {
    let mut server = Server::start();
    let mut catalogs = Vec::new();
    for schema in ["complete", "behind", "reloaded"] {
        let catalog = gateway(server.migrated(schema).await);
        prepare(&catalog, Versioning::Unversioned).await;
        catalogs.push((schema, catalog));
    }
    server.upgrade("UPDATE behind.lanes SET committed = 0; UPDATE reloaded.clock SET catalog_ms = catalog_ms");
    for (schema, catalog) in catalogs {
        open_session(&catalog).await;
        assert_eq!(catalog.machine().has_unreviewed_loss().await, Ok(schema != "complete"), "{schema}");
    }
}

/// The gateway's role needs to own only its schema.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn needs_no_superuser() {
    let server = server();
    let observer = server.connect().await;
    let make = "CREATE ROLE ordinary LOGIN; GRANT CREATE ON DATABASE postgres TO ordinary";
    observer.batch_execute(make).await.expect("a role");
    let connection = ConnectionString::new(server.connection_text().replace("user=cairn", "user=ordinary"));
    let settings = PostgresSettings { connection, ..server.settings("ordinary") };
    migrate(&settings).await.expect("a schema");
    let owner = "SELECT rolsuper FROM pg_namespace n JOIN pg_roles r ON r.oid = n.nspowner WHERE nspname = 'ordinary'";
    assert!(!observer.query_one(owner, &[]).await.expect("an owner").get::<_, bool>(0));
    let catalog = gateway(settings);
    let (bucket, session) = prepare(&catalog, Versioning::Enabled).await;
    for number in 0..3 {
        catalog.commits().put_version(put(bucket, session, "a", number, WriteCondition::None)).await.expect("a write");
    }
    assert!(names(&catalog, bucket).await.contains("a"));
    catalog.reap(Reap { limit: 10, lead: Duration::ZERO }).await.expect("a round");
    catalog.machine().housekeeping().set_vacuum_parameters().await.expect("a round");
    catalog.machine().expire_lanes().await.expect("a round");
    catalog.machine().note_restored().await.expect("a note");
    assert!(catalog.machine().has_unreviewed_loss().await.expect("a response"));
    let now = catalog.machine().generations().await.expect("generations");
    catalog.machine().note_reviewed(now).await.expect("a review");
    catalog.close_session(session).await.expect("a close");
    assert!(catalog.sessions().await.expect("a view").is_closed(session));
}
