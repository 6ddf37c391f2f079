//! Gateways behind a real PgBouncer, which comes from `CAIRN_PGBOUNCER_PROGRAM` or else from `PATH`.

use cairn_catalog::postgres::{ConnectionString, PostgresSettings, migrate};
use cairn_catalog::{CatalogError, CatalogResult};

use crate::common::WAIT;
use crate::patroni::{Process, tool};
use crate::server::{Server, unprivileged};

async fn start_behind(server: &Server, options: &str) -> CatalogResult<()> {
    let (_directory, home) = Server::home();
    let configuration = format!(
        "[databases]\npostgres = host={} user=cairn\n[pgbouncer]\nunix_socket_dir = {}\nauth_type = any\n{options}\n",
        server.host(),
        home.display()
    );
    std::fs::write(home.join("pgbouncer.ini"), configuration).expect("a configuration");
    let _pooler = Process::start(unprivileged(&home, &tool("CAIRN_PGBOUNCER_PROGRAM", "pgbouncer")).arg("pgbouncer.ini"), &home);
    WAIT.until("PgBouncer", async || tokio::net::UnixStream::connect(home.join(".s.PGSQL.6432")).await.is_ok()).await;
    let connection = ConnectionString::new(format!("host={} port=6432 user=cairn dbname=postgres", home.display()));
    migrate(&PostgresSettings { connection, ..server.settings("pooled") }).await
}

/// P3.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: pgbouncer"]
async fn a_pooler_that_shares_sessions_is_refused() {
    let server = crate::server::server();
    for mode in ["transaction", "transaction\nserver_round_robin = 1\nmin_pool_size = 4", "statement"] {
        let result = start_behind(&server, &format!("ignore_startup_parameters = options\npool_mode = {mode}")).await;
        assert!(
            matches!(&result, Err(CatalogError::Refused(reason)) if reason.contains("connection pooler")),
            "{mode}: {result:?}"
        );
    }
    let with_defaults = start_behind(&server, "pool_mode = transaction").await.expect_err("it rejects the options");
    assert!(with_defaults.to_string().contains("connection pooler"), "{with_defaults}");
    start_behind(&server, "ignore_startup_parameters = options\npool_mode = session").await.expect("a session of its own");
}
