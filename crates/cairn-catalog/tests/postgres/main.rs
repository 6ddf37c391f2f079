//! The catalog on a real PostgreSQL: the conformance suite, and the cases that need several gateways on one database.
//!
//! The tests need PostgreSQL's programs. Run them with `cargo xtask test --only postgres`, or with `-- --ignored`.

mod background;
mod cloudnativepg;
mod downtime;
mod failover;
mod fence;
mod gateways;
mod inspect;
mod patroni;
mod plans;
mod pooler;
mod proxy;
#[path = "../log/quota.rs"]
mod quota;
mod schema;
mod server;
mod settings;
mod standby_reads;
mod stopped;
mod trips;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cairn_catalog::embedded::keyvalue::model::Model;
use cairn_catalog::embedded::keyvalue::{Applied, KeyValue, Write};
use cairn_catalog::postgres::{ConnectionString, PostgresCatalog, PostgresMachine, PostgresSettings, migrate};
use cairn_catalog::{Catalog, Limits};
use cairn_disk::{Clock, SystemClock};
use cairn_testkit::catalog_conformance::{self, Subject, World, objects};
use cairn_testkit::catalog_invariants;
use futures::FutureExt;
use futures::future::BoxFuture;

use self::quota::{WRITERS, concurrent_writes_respect_the_quota};
use self::server::{Server, server};

/// A catalog in a separate schema.
struct OnPostgres {
    server: Arc<Server>,
    schema: String,
    catalog: Arc<PostgresCatalog>,
    clock: Arc<LaterClock>,
}

/// A gateway's clock whose wall time can be moved ahead.
struct LaterClock {
    clock: SystemClock,
    by: parking_lot::Mutex<Duration>,
}

impl LaterClock {
    fn new() -> Arc<Self> {
        Arc::new(Self { clock: SystemClock::new(), by: parking_lot::Mutex::default() })
    }
}

impl Clock for LaterClock {
    fn monotonic(&self) -> Duration {
        self.clock.monotonic()
    }

    fn wall(&self) -> Duration {
        self.clock.wall() + *self.by.lock()
    }
}

static NEXT_SCHEMA: AtomicU64 = AtomicU64::new(1);

impl OnPostgres {
    async fn new() -> Self {
        let server = server();
        let schema = format!("catalog_{}", NEXT_SCHEMA.fetch_add(1, Ordering::SeqCst));
        let settings = server.settings(&schema);
        migrate(&settings).await.expect("a schema");
        let clock = LaterClock::new();
        let catalog = Arc::new(PostgresCatalog::new(PostgresMachine::new(settings, Limits::default(), clock.clone())));
        Self { server, schema, catalog, clock }
    }

    /// Moves catalog time, and the wall clocks of the gateway and the database.
    async fn advance(&self, catalog: Duration, wall: Duration) {
        *self.clock.by.lock() += wall;
        self.advance_database(catalog, wall).await;
    }

    /// The schema's functions are redefined to read a later wall clock.
    async fn advance_database(&self, catalog: Duration, wall: Duration) {
        let (schema, catalog_ms, wall_ms) = (&self.schema, catalog.as_millis(), wall.as_millis());
        let change = format!(
            "SET search_path = {schema};
             UPDATE clock SET catalog_ms = catalog_ms + {catalog_ms};
             DO $do$ DECLARE definition text; BEGIN
                 FOR definition IN SELECT pg_get_functiondef(oid) FROM pg_proc
                     WHERE pronamespace = '{schema}'::regnamespace AND prosrc LIKE '%wall_ms := %'
                 LOOP
                     EXECUTE replace(definition, 'wall_ms := ', 'wall_ms := {wall_ms} + ');
                 END LOOP;
             END $do$"
        );
        self.server.connect().await.batch_execute(&change).await.expect("a later time");
    }
}

/// The violations of the row invariants.
async fn violations(catalog: &PostgresCatalog) -> Vec<String> {
    let rows = catalog.machine().rows().await.expect("the rows");
    catalog_invariants::violations(model_of(&rows).snapshot().as_ref())
}

/// An in-memory state with these rows.
fn model_of(rows: &[Write]) -> Model {
    let model = Model::default();
    model.apply(rows, Applied { index: 1, epoch: 1, checksum: 0 }).expect("a state of these rows");
    model
}

impl Subject for OnPostgres {
    fn catalog(&self) -> Arc<dyn Catalog> {
        self.catalog.clone()
    }

    fn pass(&self, duration: Duration) -> BoxFuture<'_, ()> {
        self.advance(duration, duration).boxed()
    }

    fn close(&self) -> BoxFuture<'_, ()> {
        async move { assert_eq!(violations(&self.catalog).await, Vec::<String>::new()) }.boxed()
    }
}

/// R2: keys sort by their bytes even in a database with a linguistic collation.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL"]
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
    let make = || {
        async {
            let schema = format!("catalog_{}", NEXT_SCHEMA.fetch_add(1, Ordering::SeqCst));
            let connection = ConnectionString::new(connection.clone());
            let settings = PostgresSettings { connection, ..server.settings(&schema) };
            migrate(&settings).await.expect("a schema");
            let clock = LaterClock::new();
            let machine = PostgresMachine::new(settings, Limits::default(), clock.clone());
            OnPostgres { server: server.clone(), schema, catalog: Arc::new(PostgresCatalog::new(machine)), clock }
        }
        .boxed()
    };
    let subject = make().await;
    objects::rolls_folders_up(&World::new(&subject).await).await;
    let subject = make().await;
    let world = World::new(&subject).await;
    for name in ["b", "B", "a", "ä", "a b", "a-b", "ab", "Z", "z", "\u{10ffff}", "~"] {
        world.put(name, 1, "text").await;
    }
    let mut expected = vec!["b", "B", "a", "ä", "a b", "a-b", "ab", "Z", "z", "\u{10ffff}", "~"];
    expected.sort_unstable();
    assert_eq!(world.object_names("", None).await, expected);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL"]
async fn conforms() {
    // Keeps the server running until the end.
    let _server = server();
    catalog_conformance::run_all(&|| async { Box::new(OnPostgres::new().await) as Box<dyn Subject> }.boxed()).await;
}

/// A commit does not see concurrent commits, so a bucket may exceed its quota by at most those.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL"]
async fn concurrent_writers_exceed_a_quota_by_at_most_their_own_writes() {
    let subject = OnPostgres::new().await;
    concurrent_writes_respect_the_quota(&World::new(&subject).await, WRITERS).await;
    subject.close().await;
}
