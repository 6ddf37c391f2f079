//! Background jobs that several gateways share. The others take over the work of one that dies or is slow.

use std::collections::BTreeSet;
use std::time::Duration;

use cairn_catalog::postgres::{PostgresCatalog, PostgresSettings, migrate};
use cairn_catalog::{
    AddLocatorsBatch, CatalogError, CloseSilentSessions, FoundContent, ListParts, ManifestParts, ManifestPosition, OpenSession,
    Reap, RetireIncarnation, TakeLease, WriteCondition,
};
use cairn_testkit::catalog_conformance::uploads::completion;
use cairn_types::records::Versioning;
use cairn_types::{BucketId, Incarnation, SessionId, ZoneIndex};

use crate::common::{assert_consistent, current, gateway, names, open_session, prepare, put, until_true, upload};
use crate::server::server;

/// Longer than any pause of the test machine.
const SILENT_FOR: Duration = Duration::from_mins(10);

fn take(name: &str, session: SessionId) -> TakeLease {
    TakeLease { name: name.to_owned(), session, silent_for: SILENT_FOR }
}

/// Exercises uploads: completes and reads two, aborts one and leaves one open.
pub async fn use_uploads(catalog: &PostgresCatalog, bucket: BucketId, session: SessionId) {
    for name in ["in parts", "in parts", "aborted", "open"] {
        let (upload, parts) = upload(catalog, bucket, session, name, 3).await;
        catalog.upload(upload.clone()).await.expect("an upload");
        if name == "open" {
            continue;
        }
        catalog.list_parts(ListParts { upload: upload.clone(), after: 1, limit: 1 }).await.expect("parts");
        if name == "aborted" {
            catalog.commits().abort_upload(upload).await.expect("an abort");
            continue;
        }
        catalog.upload_for_completion(upload.clone()).await.expect("parts");
        catalog.commits().complete_upload(completion(&upload, &parts, 2)).await.expect("a version");
        let found = current(catalog, bucket, name).await.expect("a version");
        let Some(FoundContent::Manifest(manifest, _)) = found.content else { panic!("{found:?}") };
        let request = ManifestParts { manifest, from: ManifestPosition::Offset(1, 0), limit: 10, with_content: true };
        assert_eq!(catalog.manifest_parts(request).await.expect("parts").parts.len(), 3);
    }
}

const UPLOADS: u64 = 30;
const PARTS: u32 = 5;

/// Reapers do not wait for each other and skip each other's rows. A dead reaper's rows go to the next one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn reapers_share_their_queue() {
    let server = server();
    // A reaper that waited for the locked row would fail with this timeout.
    let settings = PostgresSettings { lock_wait_max: Duration::from_secs(5), ..server.migrated("queue").await };
    let gateways = [gateway(settings.clone()), gateway(settings)];
    let (bucket, session) = prepare(&gateways[0], Versioning::Unversioned).await;
    for number in 0..UPLOADS {
        let (upload, _) = upload(&gateways[0], bucket, session, &number.to_string(), PARTS).await;
        gateways[0].commits().abort_upload(upload).await.expect("an abort");
    }
    // Another client locks the first row and later dies.
    let lock_holder = server.connect().await;
    lock_holder.batch_execute("BEGIN; SELECT FROM queue.abandoned ORDER BY key LIMIT 1 FOR UPDATE").await.expect("a row");
    let reapers = gateways.clone().map(|catalog| {
        tokio::spawn(async move {
            let mut parts = 0;
            loop {
                let reaped = catalog.reap(Reap { limit: 7, lead: Duration::ZERO }).await.expect("a round");
                parts += reaped.parts;
                if !reaped.more {
                    return parts;
                }
            }
        })
    });
    let mut taken = 0;
    for reaper in reapers {
        taken += reaper.await.expect("a reaper");
    }
    // A reaper may have stopped because it skipped the other one's rows.
    let mut rest = 0;
    while let reaped = gateways[0].reap(Reap { limit: 1000, lead: Duration::ZERO }).await.expect("a round")
        && reaped.parts > 0
    {
        rest += reaped.parts;
    }
    assert_eq!(taken + rest, u64::from(PARTS) * (UPLOADS - 1), "all but the locked upload");
    drop(lock_holder);
    let mut last = 0;
    while last == 0 {
        last = gateways[1].reap(Reap { limit: 1000, lead: Duration::ZERO }).await.expect("a round").parts;
    }
    assert_eq!(last, u64::from(PARTS), "the upload that the dead client had locked");
    assert_consistent(&gateways[0]).await;
    let usage = gateways[0].usage(bucket).await.expect("usage");
    assert_eq!((usage.uploads, usage.parts, usage.part_bytes), (0, 0, 0));
}

/// S2: a gateway with leases dies mid-work. The other gets its leases after the timeout and no sooner. The dead gateway's session
/// is closed and commits nothing afterwards.
#[test]
#[ignore = "suite: postgres"]
fn the_work_of_a_dead_gateway_is_taken_over() {
    let server = server();
    let settings = server.settings("leases_of_the_dead");
    let living = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().expect("a runtime");
    let dying = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().expect("a runtime");
    let (survivor, bucket, other) = living.block_on(async {
        migrate(&settings).await.expect("a schema");
        let survivor = gateway(settings.clone());
        let (bucket, session) = prepare(&survivor, Versioning::Unversioned).await;
        (survivor, bucket, session)
    });
    let jobs = ["repair of zone 0", "reap", "collect"];
    let victim = dying.block_on(async {
        let catalog = gateway(settings.clone());
        let session = catalog.open_session(OpenSession { gateway: "victim".to_owned() }).await.expect("a session");
        for job in jobs {
            assert_eq!(catalog.take_lease(take(job, session)).await.expect("a lease").session, session);
        }
        for writer in 0..8 {
            let catalog = catalog.clone();
            tokio::spawn(async move {
                for number in 0..u32::MAX {
                    let request = put(bucket, session, &format!("{writer}/{number}"), 1, WriteCondition::None);
                    let _ = catalog.commits().put_version(request).await;
                }
            });
        }
        while names(&catalog, bucket).await.len() < 20 {
            tokio::task::yield_now().await;
        }
        session
    });
    // Its tasks and connections end abruptly, without closing the session or releasing the leases.
    dying.shutdown_background();
    living.block_on(async {
        assert!(survivor.heartbeat_session(other).await.expect("a response"));
        for job in jobs {
            let lease = survivor.take_lease(take(job, other)).await.expect("a response");
            assert_eq!(lease.session, victim, "the lease has not timed out yet");
        }
        let advance = format!("UPDATE leases_of_the_dead.clock SET catalog_ms = catalog_ms + {}", SILENT_FOR.as_millis());
        server.connect().await.batch_execute(&advance).await.expect("a later time");
        assert!(survivor.heartbeat_session(other).await.expect("a response"));
        let mut tokens = BTreeSet::new();
        for job in jobs {
            let lease = survivor.take_lease(take(job, other)).await.expect("a response");
            assert_eq!(lease.session, other, "{job} was not taken over");
            assert!(tokens.insert(lease.token));
        }
        let view = survivor.close_silent_sessions(CloseSilentSessions { silent_for: SILENT_FOR }).await.expect("a view");
        assert!(view.is_closed(victim) && !view.is_closed(other));
        let at_close = names(&survivor, bucket).await;
        let late = put(bucket, victim, "late", 1, WriteCondition::None);
        assert_eq!(survivor.commits().put_version(late).await, Err(CatalogError::SessionClosed));
        assert_eq!(survivor.take_lease(take("reap", victim)).await, Err(CatalogError::SessionClosed));
        assert_eq!(names(&survivor, bucket).await, at_close);
        assert_consistent(&survivor).await;
    });
}

/// The lanes of closed connections expire. A gateway whose lanes expire while in use continues, and each write happens once.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn unused_lanes_expire() {
    let server = server();
    let settings = server.migrated("expired_lanes").await;
    let one = gateway(settings.clone());
    let other = gateway(settings);
    let (bucket, session) = prepare(&one, Versioning::Enabled).await;
    let write = async |catalog: &PostgresCatalog, name: &str| {
        catalog.commits().put_version(put(bucket, session, name, 1, WriteCondition::Absent)).await
    };
    write(&other, "first").await.expect("a write");
    let observer = server.connect().await;
    observer
        .batch_execute("INSERT INTO expired_lanes.lanes (used_ms) SELECT 0 FROM generate_series(1, 2500)")
        .await
        .expect("lanes of connections that are gone");
    let count = async || {
        let row = observer.query_one("SELECT count(*) FROM expired_lanes.lanes", &[]).await.expect("a number");
        row.get::<_, i64>(0)
    };
    let before = count().await;
    let mut expired = 0;
    loop {
        match one.machine().expire_lanes().await.expect("a round") {
            0 => break,
            some => expired += some,
        }
    }
    assert_eq!(expired, 2500, "only the unused lanes expire");
    assert!(count().await < before - 2500 + 100, "all but those of connections that were opened since");
    // As if all gateways had been idle for hours.
    observer.batch_execute("UPDATE expired_lanes.lanes SET used_ms = 0").await.expect("a change");
    // A lane with a commit in progress does not expire.
    let lock_holder = server.connect().await;
    let newest = "BEGIN; UPDATE expired_lanes.lanes SET fence = fence WHERE id = (SELECT max(id) FROM expired_lanes.lanes)";
    lock_holder.batch_execute(newest).await.expect("a lane in use");
    one.machine().expire_lanes().await.expect("a round");
    assert!(count().await >= 1);
    drop(lock_holder);
    for number in 0..20 {
        for (catalog, name) in [(&one, "one"), (&other, "other")] {
            write(catalog, &format!("{name} {number}")).await.expect("a write on a new lane");
        }
    }
    // The same for a multi-statement transaction.
    other.close_session(session).await.expect("a close");
    let usage = one.usage(bucket).await.expect("usage");
    assert_eq!((usage.objects, usage.noncurrent_versions), (41, 0));
}

/// S4: a session that opens while a view is taken does not count as closed. Otherwise its uncommitted chunks would be deleted.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn a_newly_opened_session_never_counts_as_closed() {
    let server = server();
    let settings = server.migrated("just_opened").await;
    // The latency leaves time to open a session between two reads of one command.
    let proxy = crate::proxy::Proxy::far(server.socket(), Duration::from_millis(20));
    let far = gateway(PostgresSettings { connection: proxy.connection(), ..settings.clone() });
    let opener = gateway(settings);
    let is_stopped = std::sync::Arc::new(std::sync::atomic::AtomicBool::new(false));
    let opened = tokio::spawn({
        let is_stopped = is_stopped.clone();
        async move {
            let mut opened = Vec::new();
            while !is_stopped.load(std::sync::atomic::Ordering::SeqCst) {
                opened.push(open_session(&opener).await);
            }
            opened
        }
    });
    let mut views = Vec::new();
    for _ in 0..5 {
        let close = CloseSilentSessions { silent_for: Duration::from_hours(10_000) };
        views.push(far.close_silent_sessions(close).await.expect("a view"));
        views.push(far.sessions().await.expect("a view"));
    }
    is_stopped.store(true, std::sync::atomic::Ordering::SeqCst);
    let opened = opened.await.expect("a task");
    assert!(views.last().expect("a view").newest > views.first().expect("a view").newest, "nothing was opened meanwhile");
    for view in &views {
        let closed: Vec<_> = opened.iter().filter(|session| view.is_closed(**session)).collect();
        assert!(closed.is_empty(), "{closed:?} are open, and closed by a view whose newest is {:?}", view.newest);
    }
}

/// Heartbeats of different gateways do not wait for each other. Each waits for the standbys, so in series they would outlast the
/// lease.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn heartbeats_do_not_wait_for_each_other() {
    let server = server();
    let catalog = gateway(server.migrated("heartbeats").await);
    let (bucket, session) = prepare(&catalog, Versioning::Unversioned).await;
    // Another gateway's heartbeat that is waiting for the standbys.
    let another = server.connect().await;
    another.batch_execute("BEGIN; UPDATE heartbeats.clock SET catalog_ms = catalog_ms + 1").await.expect("a heartbeat");
    // Waits until the lease of every earlier heartbeat has expired.
    tokio::time::sleep(Duration::from_millis(3500)).await;
    let write = put(bucket, session, "a", 1, WriteCondition::None);
    catalog.commits().put_version(write).await.expect("a write of a gateway whose heartbeats go on");
    another.batch_execute("COMMIT").await.expect("an end");
}

/// Retiring an incarnation locks out all writers of blobs. While it waits for a gateway that was paused mid-transaction, other
/// writers continue.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn writers_do_not_queue_behind_a_blocked_exclusive_lock() {
    // On the shared server, another test's wait could pass for that of the retirement.
    let server = crate::server::Server::start();
    let settings = PostgresSettings { lock_wait_max: Duration::from_secs(60), ..server.migrated("stopped").await };
    let catalog = gateway(PostgresSettings { wait_max: Duration::from_secs(120), ..settings });
    let (bucket, session) = prepare(&catalog, Versioning::Unversioned).await;
    // The lock on the zones (see `locks`).
    let zones = xxhash_rust::xxh3::xxh3_64_with_seed(&[], xxhash_rust::xxh3::xxh3_64(b"stopped").wrapping_add(8)).cast_signed();
    let stopped = server.connect().await;
    stopped.batch_execute(&format!("BEGIN; SELECT pg_advisory_xact_lock_shared({zones})")).await.expect("a lock");
    let retiring = tokio::spawn({
        let catalog = catalog.clone();
        let request = RetireIncarnation { zone: ZoneIndex::ALL[0], incarnation: Incarnation(2), spares_last_copies: false };
        async move { catalog.retire_incarnation(request).await }
    });
    let observer = server.connect().await;
    let waits = "SELECT EXISTS (SELECT FROM pg_stat_activity WHERE wait_event = 'advisory' AND query LIKE '%begin_commit%')";
    until_true(&observer, waits).await;
    for number in 0..20 {
        let write = put(bucket, session, &format!("{number}"), number, WriteCondition::None);
        let written = tokio::time::timeout(Duration::from_secs(30), catalog.commits().put_version(write)).await;
        written.expect("a write waits for a stopped gateway").expect("a write");
    }
    assert!(!retiring.is_finished(), "the test holds the wrong lock");
    stopped.batch_execute("COMMIT").await.expect("an end");
    let view = retiring.await.expect("a task").expect("a new incarnation");
    assert_eq!(view.incarnations()[0], Incarnation(2));
}

/// S1, P5: a catalog that has lost a session reuses its id. The first owner can neither commit under it, nor keep it open, nor
/// close it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn a_reused_session_id_is_a_different_session() {
    let server = server();
    let settings = server.migrated("reused_id").await;
    let first = gateway(settings.clone());
    let second = gateway(settings);
    let (bucket, session) = prepare(&first, Versioning::Enabled).await;
    first.commits().put_version(put(bucket, session, "a", 1, WriteCondition::None)).await.expect("a write");
    let observer = server.connect().await;
    let roll_back = "DELETE FROM reused_id.sessions; UPDATE reused_id.meta SET value = int8send(0) WHERE key = 'session'";
    observer.batch_execute(roll_back).await.expect("an earlier state");
    let again = second.open_session(OpenSession { gateway: "second".to_owned() }).await.expect("a session");
    assert_eq!(again, session, "the test needs the id to be reused");
    second.commits().put_version(put(bucket, session, "b", 1, WriteCondition::None)).await.expect("a write of the second");
    let closed = Err(CatalogError::SessionClosed);
    assert_eq!(first.commits().put_version(put(bucket, session, "c", 1, WriteCondition::None)).await.map(|_| ()), closed);
    // The same for a multi-statement transaction.
    let additions = AddLocatorsBatch { session, additions: Vec::new(), index_keys: Vec::new() };
    assert_eq!(first.add_locators(additions).await.map(|_| ()), closed);
    assert_eq!(first.take_lease(take("reap", session)).await.map(|_| ()), closed);
    assert_eq!(first.heartbeat_session(session).await, Ok(false));
    first.close_session(session).await.expect("nothing to close");
    assert_eq!(second.heartbeat_session(session).await, Ok(true), "the former owner closed the new session");
    assert_eq!(names(&second, bucket).await.into_iter().collect::<Vec<_>>(), ["a", "b"]);
    // No gateway may close all sessions.
    let all = CloseSilentSessions { silent_for: Duration::ZERO };
    assert!(matches!(first.close_silent_sessions(all).await, Err(CatalogError::Refused(_))));
    assert!(first.is_shared());
}
