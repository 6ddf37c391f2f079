//! Several gateways on one database, with network faults between them and it.

use std::sync::Arc;
use std::time::Duration;

use cairn_catalog::postgres::{ConnectionString, PostgresSettings, TlsSettings, migrate};
use cairn_catalog::{CatalogError, DeleteTarget, DeleteVersions, GetVersion, ListObjects, ListScope, WriteCondition, Written};
use cairn_testkit::catalog_conformance::key;
use cairn_types::records::Versioning;
use futures::future::join_all;

use crate::common::{
    WAIT, assert_consistent, assert_unavailable, current, gateway, names, open_session, prepare, put, separate_stripes, target,
    until_true,
};
use crate::proxy::{Cut, Proxy};
use crate::server::{Server, server};

/// Exactly one of the writers that race for a key through two gateways wins, with and without versioning.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn one_of_many_racing_writers_wins() {
    let server = server();
    for (schema, versioning) in [("racing_plain", Versioning::Unversioned), ("racing_versions", Versioning::Enabled)] {
        let settings = server.migrated(schema).await;
        let gateways = [gateway(settings.clone()), gateway(settings)];
        let (bucket, session) = prepare(&gateways[0], versioning).await;
        for round in 0..100_u64 {
            let name = format!("key {round}");
            let racers = (0..8_u64).map(|racer| {
                let request = put(bucket, session, &name, racer, WriteCondition::Absent);
                gateways[usize::from(racer % 2 == 1)].commits().put_version(request)
            });
            let results = join_all(racers).await;
            let winners: Vec<&Written> = results.iter().filter_map(|result| result.as_ref().ok()).collect();
            assert_eq!(winners.len(), 1, "round {round}: {results:?}");
            assert!(results.iter().all(|result| matches!(result, Ok(_) | Err(CatalogError::PreconditionFailed))), "{results:?}");
            let found = current(&gateways[1], bucket, &name).await.expect("the winner's version");
            assert_eq!(found.version.summary.sequence, winners[0].sequence);
        }
        let usage = gateways[0].usage(bucket).await.expect("usage");
        assert_eq!((usage.objects, usage.noncurrent_versions), (100, 0));
    }
}

/// Eight writers increment a counter by compare-and-swap through two gateways, and no increment is lost.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn no_conditional_write_is_lost() {
    let server = server();
    for (schema, versioning) in [("counter_plain", Versioning::Unversioned), ("counter_versions", Versioning::Suspended)] {
        let settings = server.migrated(schema).await;
        let gateways = [gateway(settings.clone()), gateway(settings)];
        let (bucket, session) = prepare(&gateways[0], versioning).await;
        gateways[0].commits().put_version(put(bucket, session, "counter", 0, WriteCondition::None)).await.expect("a first write");
        let writers = (0..8_usize).map(|writer| {
            let catalog = gateways[writer % 2].clone();
            tokio::spawn(async move {
                let mut raised = 0_u64;
                for _ in 0..20 {
                    let seen = current(&catalog, bucket, "counter").await.expect("the counter").version.summary.etag;
                    let number = u64::from_be_bytes(seen.digest[..8].try_into().expect("a number"));
                    let condition = WriteCondition::Matches(vec![seen]);
                    match catalog.commits().put_version(put(bucket, session, "counter", number + 1, condition)).await {
                        Ok(_) => raised += 1,
                        Err(CatalogError::PreconditionFailed) => {}
                        Err(error) => panic!("{error}"),
                    }
                }
                raised
            })
        });
        let raised: u64 = join_all(writers).await.into_iter().map(|raised| raised.expect("a writer")).sum();
        let last = current(&gateways[0], bucket, "counter").await.expect("the counter").version.summary.etag;
        assert_eq!(last, cairn_testkit::catalog_conformance::etag(raised));
        assert!(raised >= 20, "{raised}");
    }
}

/// Writers to one bucket do not wait for each other, because its usage is striped over many rows. With one row, their waits for
/// the standbys would be serialized.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn writers_into_one_bucket_do_not_wait_for_each_other() {
    let server = server();
    let settings = server.migrated("stripes").await;
    let observer = server.connect().await;
    separate_stripes(&observer, "stripes").await;
    let catalog = gateway(PostgresSettings { lock_wait_max: Duration::from_secs(60), ..settings });
    let (bucket, session) = prepare(&catalog, Versioning::Unversioned).await;
    let write = |name: String| {
        let catalog = catalog.clone();
        tokio::spawn(async move { catalog.commits().put_version(put(bucket, session, &name, 1, WriteCondition::None)).await })
    };
    // Writes until several pooled connections have a stripe.
    let stripes = "SELECT count(*) FROM stripes.usage_deltas WHERE objects > 0";
    for round in 0.. {
        join_all((0..8).map(|writer| write(format!("{round}/{writer}")))).await;
        if observer.query_one(stripes, &[]).await.expect("a number").get::<_, i64>(0) >= 4 {
            break;
        }
    }
    // Simulates one slow commit.
    let slow = server.connect().await;
    let one = "BEGIN; SELECT FROM stripes.usage_deltas WHERE objects > 0 ORDER BY stripe LIMIT 1 FOR UPDATE";
    slow.batch_execute(one).await.expect("a row");
    let mut writers: Vec<_> = (0..8).map(|writer| write(format!("beside/{writer}"))).collect();
    while writers.iter().filter(|writer| !writer.is_finished()).count() > 1 {
        // If all wait for one row, they eventually time out and the test fails below.
        if writers.iter().all(tokio::task::JoinHandle::is_finished) {
            break;
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let waiting = writers.iter().filter(|writer| !writer.is_finished()).count();
    slow.batch_execute("COMMIT").await.expect("an end");
    assert!(waiting <= 1, "{waiting} of 8 waited for one");
    for written in join_all(writers.drain(..)).await {
        written.expect("a writer").expect("a write");
    }
}

/// S2, P1: a closed session commits nothing, including writes that were in flight.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn nothing_commits_after_its_session_is_closed() {
    let server = server();
    let settings = server.migrated("closing").await;
    let writer = gateway(settings.clone());
    let closer = gateway(settings);
    let (bucket, _) = prepare(&writer, Versioning::Unversioned).await;
    let mut committed = 0;
    let mut refused = 0;
    for round in 0..20 {
        let session = open_session(&writer).await;
        let writers: Vec<_> = (0..16)
            .map(|number| {
                let writer = writer.clone();
                let request = put(bucket, session, &format!("{round}/{number}"), number, WriteCondition::None);
                tokio::spawn(async move { writer.commits().put_version(request).await })
            })
            .collect();
        // Some writes are done, some are in flight and some have not started.
        for _ in 0..round {
            tokio::task::yield_now().await;
        }
        closer.close_session(session).await.expect("a close");
        let at_close = names(&closer, bucket).await;
        for result in join_all(writers).await {
            match result.expect("a writer") {
                Ok(_) => committed += 1,
                Err(CatalogError::SessionClosed) => refused += 1,
                Err(error) => panic!("{error}"),
            }
        }
        assert_eq!(names(&closer, bucket).await, at_close);
        assert!(!closer.heartbeat_session(session).await.expect("a response"));
    }
    assert!(refused > 0, "no write came after the close; {committed} came before");
}

/// P2: a connection is cut during a commit, before or after the server receives it. Every write returns, happens once, and
/// matches its result.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn resolves_commits_whose_response_is_lost() {
    let server = server();
    // A fast path write is one message.
    for (schema, versioning) in [("cut_plain", Versioning::Unversioned), ("cut_versions", Versioning::Enabled)] {
        let settings = server.migrated(schema).await;
        let proxy = Proxy::start(server.socket());
        let through = PostgresSettings { connection: proxy.connection(), ..settings.clone() };
        let direct = gateway(settings);
        let cut = gateway(through);
        let (bucket, session) = prepare(&direct, versioning).await;
        for round in 0..60_u64 {
            let kind = [Cut::Response, Cut::Request, Cut::Fatal][usize::try_from(round % 3).expect("a small number")];
            // Warms up a connection, so that the cut hits the write.
            let first = put(bucket, session, "first", round, WriteCondition::None);
            let before = cut.commits().put_version(first).await.expect("a write that nothing cuts").sequence;
            let name = format!("key {round}");
            proxy.cut_after(0, kind);
            let written =
                cut.commits().put_version(put(bucket, session, &name, round, WriteCondition::Absent)).await.expect("a write");
            let found = current(&direct, bucket, &name).await.expect("a version").version.summary;
            assert_eq!((found.sequence, found.id), (written.sequence, written.version_id), "round {round}");
            assert_eq!(found.last_modified, written.last_modified);
            assert!(found.sequence > before, "R2: the catalog's sequence rises");
        }
        assert!(proxy.cuts() >= 30, "only {} connections were cut", proxy.cuts());
        assert_eq!(direct.usage(bucket).await.expect("usage").objects, 61);
    }
}

/// A connection is silently dropped while heartbeats use another. Requests do not wait for TCP's timeout: a write is resolved, a
/// read is retried, and the pool's slot is freed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn a_silently_dropped_connection_blocks_no_request() {
    let server = server();
    let settings = server.migrated("flow").await;
    let proxy = Proxy::start(server.socket());
    let lock_wait_max = Duration::from_millis(100);
    let wait_max = Duration::from_secs(120);
    // With one slot, a stuck request blocks all others.
    let through = PostgresSettings { connection: proxy.connection(), connections_max: 1, lock_wait_max, wait_max, ..settings };
    let catalog = gateway(through);
    let (bucket, session) = prepare(&catalog, Versioning::Unversioned).await;
    catalog.commits().put_version(put(bucket, session, "a", 1, WriteCondition::None)).await.expect("a write");
    // The cut may hit a heartbeat instead, so repeat it.
    for round in 0..3 {
        proxy.cut_after(0, Cut::Flow);
        let name = format!("key {round}");
        let write = catalog.commits().put_version(put(bucket, session, &name, 1, WriteCondition::Absent));
        let written = tokio::time::timeout(Duration::from_secs(100), write).await.expect("the write hangs").expect("a write");
        let read =
            tokio::time::timeout(Duration::from_secs(100), current(&catalog, bucket, &name)).await.expect("the read hangs");
        assert_eq!(read.expect("a version").version.summary.sequence, written.sequence);
    }
    assert_eq!(proxy.cuts(), 3);
}

/// P2: a write is delayed in the network. Its gateway resolves it as not committed and retries. The delayed original is rejected
/// when it arrives, so the write happens once.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn refuses_a_commit_that_arrives_after_it_was_resolved() {
    // The wait for an idle server must not see other tests' writes.
    let server = Server::start();
    let settings = server.migrated("late").await;
    let proxy = Proxy::start(server.socket());
    let through = PostgresSettings { connection: proxy.connection(), ..settings.clone() };
    let direct = gateway(settings);
    let late = gateway(through);
    let (bucket, session) = prepare(&direct, Versioning::Enabled).await;
    let observer = server.connect().await;
    let mut released = 0;
    for round in 0..20_u64 {
        late.commits()
            .put_version(put(bucket, session, "first", round, WriteCondition::None))
            .await
            .expect("a write that nothing cuts");
        let name = format!("key {round}");
        proxy.cut_after(0, Cut::Late);
        let written =
            late.commits().put_version(put(bucket, session, &name, round, WriteCondition::None)).await.expect("a write");
        released += proxy.release().await;
        // Waits until the server has processed the late message.
        let is_idle = "SELECT count(*) = 0 FROM pg_stat_activity WHERE state = 'active' AND pid <> pg_backend_pid() AND query LIKE '%put_version%'";
        until_true(&observer, is_idle).await;
        let found = current(&direct, bucket, &name).await.expect("a version").version.summary;
        assert_eq!((found.sequence, found.id), (written.sequence, written.version_id), "round {round}");
    }
    assert!(released >= 10, "only {released} messages were late");
    // All connections with late messages are closed by now.
    let usage = direct.usage(bucket).await.expect("usage");
    assert_eq!((usage.objects, usage.noncurrent_versions), (21, 19), "a write was done twice");
}

/// A gateway vanishes mid-transaction while its connection stays open. Its locks are released after ten seconds, the commit is
/// resolved as not done, and others continue. Messages that arrive later change nothing.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn an_abandoned_transaction_releases_its_locks() {
    // On the shared server, another test's transaction could pass for the abandoned one.
    let server = Server::start();
    let settings = server.migrated("abandoned_transaction").await;
    let proxy = Proxy::start(server.socket());
    let through = PostgresSettings { connection: proxy.connection(), ..settings.clone() };
    let settings = PostgresSettings { lock_wait_max: Duration::from_secs(60), wait_max: Duration::from_secs(120), ..settings };
    let direct = gateway(settings);
    let late = gateway(through);
    let (bucket, session) = prepare(&direct, Versioning::Enabled).await;
    let request = move || DeleteVersions { bucket, targets: vec![target("a", None)] };
    late.commits().put_version(put(bucket, session, "a", 1, WriteCondition::None)).await.expect("a write");
    late.commits().delete_versions(request()).await.expect("a marker that nothing cuts");
    let mut held = false;
    for _ in 0..10 {
        // The second message has the rows and the COMMIT. A heartbeat may be cut instead.
        let before = proxy.cuts();
        proxy.cut_after(1, Cut::Late);
        let catalog = late.clone();
        let deletion = tokio::spawn(async move { catalog.commits().delete_versions(request()).await });
        let observer = server.connect().await;
        let idle = "SELECT count(*) FROM pg_stat_activity WHERE state = 'idle in transaction'";
        while proxy.cuts() == before {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        held = observer.query_one(idle, &[]).await.expect("a number").get::<_, i64>(0) > 0;
        let write = put(bucket, session, "a", 2, WriteCondition::None);
        direct.commits().put_version(write).await.expect("a write of the same key by another gateway");
        deletion.await.expect("a task").expect("a response").pop().expect("one").expect("a marker");
        proxy.release().await;
        if held {
            break;
        }
    }
    assert!(held, "no transaction was left open");
    assert_consistent(&direct).await;
}

/// P2 for a multi-statement transaction: each message is cut in turn, including the COMMIT.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn resolves_transactions_whose_response_is_lost() {
    let server = server();
    let settings = server.migrated("cut_transactions").await;
    let proxy = Proxy::start(server.socket());
    let through = PostgresSettings { connection: proxy.connection(), ..settings.clone() };
    let direct = gateway(settings);
    let cut = gateway(through);
    let (bucket, session) = prepare(&direct, Versioning::Enabled).await;
    for round in 0..60_u64 {
        let kind = [Cut::Response, Cut::Request, Cut::Fatal][usize::try_from(round % 3).expect("a small number")];
        // Warms up a connection, so that the cut hits the transaction.
        let first = put(bucket, session, &format!("key {round}"), round, WriteCondition::None);
        cut.commits().put_version(first).await.expect("a write that nothing cuts");
        let name = key(&format!("key {round}"));
        let target = DeleteTarget { condition: WriteCondition::Present, ..target(name.as_str(), None) };
        proxy.cut_after(round / 2 % 4, kind);
        let deleted = cut.commits().delete_versions(DeleteVersions { bucket, targets: vec![target] }).await.expect("a response");
        let marker = deleted.first().expect("one result").as_ref().expect("a marker").version_id.expect("its id");
        let find = GetVersion { bucket, key: name, version_id: Some(marker), part_number: None, with_content: false };
        match direct.get_version(find).await {
            Err(CatalogError::IsDeleteMarker { version_id, .. }) => assert_eq!(version_id, marker),
            other => panic!("round {round}: {other:?} is the marker that was acknowledged"),
        }
    }
    assert!(proxy.cuts() >= 30, "only {} connections were cut", proxy.cuts());
    let usage = direct.usage(bucket).await.expect("usage");
    assert_eq!((usage.objects, usage.noncurrent_versions, usage.delete_markers), (0, 60, 60));
}

/// P2: a server that shuts down can send a FATAL error after it has committed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn a_fatal_error_leaves_the_outcome_of_a_single_statement_unknown() {
    let server = server();
    let catalog = gateway(server.migrated("fatal_statement").await);
    let fatal = "CREATE OR REPLACE FUNCTION fatal_statement.skip_numbers(new_session_lock bigint, amount bigint) RETURNS void \
        LANGUAGE sql AS 'SELECT pg_terminate_backend(pg_backend_pid()); SELECT pg_sleep(10)'";
    server.connect().await.batch_execute(fatal).await.expect("a new function");
    let result = catalog.skip_numbers(1).await;
    assert!(matches!(result, Err(CatalogError::OutcomeUnknown(_))), "{result:?}");
}

/// P2: a server that stops waiting for its standbys warns and then reports success. The write returns only after a later
/// synchronous commit is acknowledged.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn does_not_take_a_local_commit_for_a_durable_one() {
    // A separate server, because it is made to wait for a standby that does not exist.
    let server = Arc::new(Server::start());
    let catalog = gateway(server.migrated("local").await);
    let (bucket, session) = prepare(&catalog, Versioning::Unversioned).await;
    let observer = server.connect().await;
    server.set(&observer, "synchronous_standby_names", "ANY 1 (nobody)").await;
    let waiting = "SELECT pid FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND query LIKE '%put_version%'";
    let write = || {
        let writer = catalog.clone();
        tokio::spawn(async move { writer.commits().put_version(put(bucket, session, "a", 1, WriteCondition::None)).await })
    };
    let mut task = write();
    let mut early = 0;
    let pid = loop {
        if let Some(row) = observer.query_opt(waiting, &[]).await.expect("a response") {
            break row.get::<_, i32>(0);
        }
        if task.is_finished() {
            // The server's processes apply a new setting one by one.
            early += 1;
            assert!(early < 100, "writes do not wait for their standbys: {:?}", task.await);
            task = write();
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    };
    let write = task;
    observer.execute("SELECT pg_cancel_backend($1)", &[&pid]).await.expect("a response");
    // Only this server has the commit. The gateway drops the connection and waits for a server that acknowledges. On a busy
    // machine its lease may have lapsed first, and then it rolls the connection back instead.
    let in_use = "SELECT count(*) FROM pg_stat_activity WHERE pid = $1 AND query <> 'ROLLBACK'";
    loop {
        let left = observer.query_one(in_use, &[&pid]).await.expect("a response");
        assert!(!write.is_finished(), "an unreplicated write was acknowledged: {:?}", write.await);
        if left.get::<_, i64>(0) == 0 {
            break;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    server.set(&observer, "synchronous_standby_names", "").await;
    let written = write.await.expect("a task").expect("a write");
    let found = current(&catalog, bucket, "a").await.expect("a version").version.summary;
    assert_eq!(found.sequence, written.sequence);
    assert_eq!(catalog.usage(bucket).await.expect("usage").objects, 1);
}

/// The backend's connections override the defaults of roles and databases.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn overrides_the_defaults_of_the_role() {
    let server = Arc::new(Server::start());
    let observer = server.connect().await;
    for setting in [
        "default_transaction_isolation = 'serializable'",
        "default_transaction_read_only = on",
        "synchronous_commit = off",
        "client_min_messages = error",
        "statement_timeout = 1",
        "lock_timeout = 1",
        "search_path = pg_catalog",
    ] {
        observer.batch_execute(&format!("ALTER ROLE cairn SET {setting}")).await.expect("a default");
    }
    let settings = server.settings("defaults");
    // Several gateways start at once.
    for made in join_all((0..4).map(|_| migrate(&settings))).await {
        made.expect("a schema");
    }
    let catalog = gateway(settings.clone());
    let (bucket, session) = prepare(&catalog, Versioning::Enabled).await;
    catalog.commits().put_version(put(bucket, session, "a", 1, WriteCondition::None)).await.expect("a write");
    let strict = PostgresSettings { replication: cairn_catalog::postgres::Replication::Required, ..settings };
    let result = gateway(strict).commits().put_version(put(bucket, session, "a", 1, WriteCondition::None)).await;
    assert_unavailable(&result, "fsync", "a server without fsync serves");
}

/// P4, R1: a primary whose commits are not acknowledged still responds to queries, but no gateway uses it until it acknowledges
/// again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn uses_no_primary_that_cannot_commit() {
    let server = Arc::new(Server::start());
    let settings = PostgresSettings { wait_max: Duration::from_secs(1), ..server.migrated("isolated").await };
    let patient = gateway(PostgresSettings { wait_max: Duration::from_secs(120), ..settings.clone() });
    let impatient = gateway(settings);
    let (bucket, session) = prepare(&patient, Versioning::Unversioned).await;
    patient.commits().put_version(put(bucket, session, "a", 1, WriteCondition::None)).await.expect("a write");
    // Gives the gateway an open connection. On a busy machine that takes longer than one of its requests waits.
    let connect = async { while current(&impatient, bucket, "a").await.is_err() {} };
    tokio::time::timeout(Duration::from_secs(120), connect).await.expect("a version");
    let observer = server.connect().await;
    server.set(&observer, "synchronous_standby_names", "ANY 1 (nobody)").await;
    // The last lease lasts 3 s from a heartbeat that was sent before the first stuck one.
    let stuck = "SELECT EXISTS (SELECT FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND query LIKE '%beat(%' \
                 AND clock_timestamp() - query_start > '6 s')";
    until_true(&observer, stuck).await;
    assert_unavailable(&current(&impatient, bucket, "a").await, "", "a version from a server without a lease");
    let list = ListObjects { scope: ListScope { bucket, prefix: String::new(), delimiter: None, limit: 1 }, after: None };
    assert_unavailable(&impatient.list_objects(list).await, "", "a listing from a server without a lease");
    // The server still responds, so the gateway must do the refusing.
    observer.query_one("SELECT count(*) FROM isolated.current_versions", &[]).await.expect("a response from the server");
    server.set(&observer, "synchronous_standby_names", "").await;
    // A waiting request is served as soon as heartbeats succeed again.
    current(&patient, bucket, "a").await.expect("a version");
    patient.commits().put_version(put(bucket, session, "b", 1, WriteCondition::None)).await.expect("a write");
}

/// With a CA, a gateway connects only to a server whose certificate is trusted and matches the host name.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn verifies_the_server_certificate() {
    let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).expect("a certificate");
    let certificate = made.cert.pem();
    let key = made.signing_key.serialize_pem();
    let stranger = rcgen::generate_simple_self_signed(["localhost".to_owned()]).expect("a certificate").cert.pem();
    let (_server, port) = Server::start_with_tls(&certificate, &key);
    let at = |host: &str, trusted: Option<&str>| PostgresSettings {
        replication: cairn_catalog::postgres::Replication::Waived,
        tls: trusted.map(|pem| TlsSettings::trusting(pem.as_bytes()).expect("a CA certificate")),
        ..PostgresSettings::new(ConnectionString::new(format!("host={host} port={port} user=cairn dbname=postgres")))
    };
    let good = at("localhost", Some(&certificate));
    migrate(&good).await.expect("a schema");
    // The server accepts only TLS, so a gateway without a CA encrypts too.
    for host in ["localhost", "/nowhere hostaddr=127.0.0.1"] {
        migrate(&at(host, None)).await.expect(host);
    }
    let catalog = gateway(good);
    let (bucket, session) = prepare(&catalog, Versioning::Unversioned).await;
    catalog.commits().put_version(put(bucket, session, "a", 1, WriteCondition::None)).await.expect("a write");
    for (why, settings) in [
        ("the CA is not trusted", at("localhost", Some(&stranger))),
        ("the certificate is for another name", at("127.0.0.1", Some(&certificate))),
        ("the server requires TLS", at("localhost sslmode=disable", None)),
    ] {
        assert!(matches!(migrate(&settings).await, Err(CatalogError::Unavailable(_))), "connected although {why}");
    }
}

/// A gateway holds writes back for five seconds on a new primary. Reads do not wait for that, even if the writers want every
/// connection.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn writers_that_wait_for_a_new_primary_do_not_block_readers() {
    let server = server();
    let settings = PostgresSettings { connections_max: 1, ..server.migrated("new_primary").await };
    let before = gateway(settings.clone());
    let (bucket, session) = prepare(&before, Versioning::Unversioned).await;
    before.commits().put_version(put(bucket, session, "a", 1, WriteCondition::None)).await.expect("a write");
    // As if the server had just been promoted.
    let promote = "UPDATE new_primary.timelines SET seen_ms = (SELECT catalog_ms + 3600000 FROM new_primary.clock)";
    server.connect().await.batch_execute(promote).await.expect("a promotion");
    for _ in 0..5 {
        let fresh = gateway(settings.clone());
        let writer = tokio::spawn({
            let fresh = fresh.clone();
            let write = put(bucket, session, "b", 1, WriteCondition::None);
            async move { fresh.commits().put_version(write).await }
        });
        while fresh.machine().verified_timeline().is_none() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        let began = tokio::time::Instant::now();
        current(&fresh, bucket, "a").await.expect("a version");
        let waited = began.elapsed();
        let has_written = writer.is_finished();
        // A gateway that has already written to this server is not affected.
        before.commits().put_version(put(bucket, session, "c", 1, WriteCondition::None)).await.expect("a write");
        writer.await.expect("a task").expect("a write after five seconds");
        if waited < Duration::from_secs(4) {
            assert!(!has_written, "it has written after {waited:?}");
            return;
        }
    }
    panic!("reads wait for writes that are held back");
}

/// A caller that stopped waiting may have sent a newer write since. The abandoned command must not start later and overwrite it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn an_abandoned_command_is_not_started() {
    let server = Arc::new(Server::start());
    let settings = PostgresSettings { wait_max: Duration::from_secs(120), ..server.migrated("impatient").await };
    let catalog = gateway(settings);
    let (bucket, session) = prepare(&catalog, Versioning::Enabled).await;
    let observer = server.connect().await;
    server.set(&observer, "synchronous_standby_names", "ANY 1 (nobody)").await;
    WAIT.until("the end of the lease", async || catalog.machine().verified_timeline().is_none()).await;
    // There is no verified primary, so neither the fast path write nor the state machine's command is sent.
    let write = catalog.commits().put_version(put(bucket, session, "a", 1, WriteCondition::None));
    assert!(tokio::time::timeout(Duration::from_millis(300), write).await.is_err(), "the write returned");
    let deletion = catalog.commits().delete_versions(DeleteVersions { bucket, targets: vec![target("a", None)] });
    assert!(tokio::time::timeout(Duration::from_millis(300), deletion).await.is_err(), "the deletion returned");
    let patient = tokio::spawn({
        let catalog = catalog.clone();
        let write = put(bucket, session, "a", 2, WriteCondition::None);
        async move { catalog.commits().put_version(write).await }
    });
    server.set(&observer, "synchronous_standby_names", "").await;
    let written = patient.await.expect("a task").expect("the awaited write");
    // Gives any other waiting command time to run.
    for number in 0..40 {
        catalog.commits().put_version(put(bucket, session, "b", number, WriteCondition::None)).await.expect("a write");
    }
    assert_eq!(current(&catalog, bucket, "a").await.expect("a version").version.summary.sequence, written.sequence);
    let usage = catalog.usage(bucket).await.expect("usage");
    assert_eq!((usage.objects, usage.noncurrent_versions, usage.delete_markers), (2, 39, 0), "an abandoned command ran");
}
