//! The catalog on a real PostgreSQL: the conformance suite, and the cases that need several gateways on one database.
//!
//! The tests need PostgreSQL's programs. Each names the suite of `cargo xtask test --only` that runs it.

mod background;
mod cloudnativepg;
mod common;
mod diverged;
mod downtime;
mod early_reads;
mod elections;
mod failover;
mod fast_path;
mod fence;
mod gate;
mod gateways;
mod housekeeping;
mod inspect;
mod patroni;
mod plans;
mod pool;
mod pooler;
mod proxy;
#[path = "../log/quota.rs"]
mod quota;
mod schema;
mod server;
mod settings;
mod slow_heartbeats;
mod standby_reads;
mod stopped;
mod trips;

use cairn_catalog::postgres::ConnectionString;
use cairn_testkit::catalog_conformance::{self, Subject, World, objects};
use futures::FutureExt;

use self::common::OnPostgres;
use self::quota::{WRITERS, concurrent_writes_respect_the_quota};
use self::server::server;

/// R2: keys sort by their bytes even in a database with a linguistic collation.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres-collation"]
async fn orders_keys_by_their_bytes_whatever_the_locale() {
    let server = server();
    let make =
        "CREATE DATABASE elsewhere TEMPLATE template0 ENCODING 'UTF8' LOCALE_PROVIDER icu ICU_LOCALE 'de-CH' LOCALE 'C.UTF-8'";
    let observer = server.connect().await;
    observer.batch_execute(make).await.expect("a database");
    let connection = server.connection_text().replace("dbname=postgres", "dbname=elsewhere");
    let ordered = "SELECT string_agg(letter, '' ORDER BY letter) FROM unnest(ARRAY['b', 'a', 'B', 'ä']) AS letter";
    let (there, driver) = tokio_postgres::connect(&connection, tokio_postgres::NoTls).await.expect("a connection");
    tokio::spawn(driver);
    let order: String = there.query_one(ordered, &[]).await.expect("an order").get(0);
    assert_eq!(order, "aäbB", "the test needs a linguistic collation");
    let make = || OnPostgres::at(server.clone(), ConnectionString::new(connection.clone()));
    let subject = make().await;
    objects::rolls_folders_up(&World::new(&subject).await).await;
    let subject = make().await;
    let world = World::new(&subject).await;
    let mut expected = ["b", "B", "a", "ä", "a b", "a-b", "ab", "Z", "z", "\u{10ffff}", "~"];
    for name in expected {
        world.put(name, 1, "text").await;
    }
    expected.sort_unstable();
    assert_eq!(world.object_names("", None).await, expected);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn conforms() {
    // Keeps the server running until the end.
    let _server = server();
    catalog_conformance::run_all(&|| async { Box::new(OnPostgres::new().await) as Box<dyn Subject> }.boxed()).await;
}

/// A commit does not see concurrent commits, so a bucket may exceed its quota by at most those.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn concurrent_writers_exceed_a_quota_by_at_most_their_own_writes() {
    let subject = OnPostgres::new().await;
    concurrent_writes_respect_the_quota(&World::new(&subject).await, WRITERS).await;
    subject.close().await;
}
