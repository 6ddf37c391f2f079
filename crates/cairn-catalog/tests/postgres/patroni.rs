//! Tests the witness against three real PostgreSQL members under Patroni and etcd.
//!
//! The programs come from `CAIRN_ETCD_PROGRAM` and `CAIRN_PATRONI_PROGRAM`, or else from `PATH`.

mod etcd;

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use cairn_catalog::postgres::{Confirmation, ConnectionString, LeaderLockError, Patroni, PostgresSettings, Witness, migrate};
use cairn_testkit::{ports, process};
use cairn_types::records::Versioning;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::common::{WAIT, gateway, prepare};
use crate::failover::{Writers, verify};
use crate::server::programs;

/// The shortest lock TTL that Patroni accepts.
const LOCK_SECONDS: u64 = 20;

pub fn tool(variable: &str, name: &str) -> PathBuf {
    std::env::var_os(variable).map_or_else(|| PathBuf::from(name), PathBuf::from)
}

/// Sends a GET request to a member's REST API.
async fn http_get(host: &str, port: u16, path: &str) -> String {
    let mut response = String::new();
    if let Ok(mut connection) = tokio::net::TcpStream::connect((host, port)).await {
        let question = format!("GET {path} HTTP/1.0\r\n\r\n");
        let _ = connection.write_all(question.as_bytes()).await;
        let _ = connection.read_to_string(&mut response).await;
    }
    response
}

/// A process that is killed when it is dropped.
pub struct Process(Child);

impl Process {
    pub fn start(command: &mut Command, directory: &Path) -> Self {
        let log = std::fs::File::create(directory.join("log")).expect("a log");
        let output = log.try_clone().expect("a log");
        command.current_dir(directory).stdin(Stdio::null()).stdout(output).stderr(log);
        Self(command.spawn().unwrap_or_else(|error| panic!("{command:?}: {error}")))
    }

    fn signal(&self, name: &str) {
        assert!(process::signal(self.0.id(), name));
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// One PostgreSQL server with its Patroni.
struct Member {
    host: String,
    directory: PathBuf,
    manager: Process,
}

impl Member {
    fn start(home: &Path, host: &str, port: u16, api: u16, etcd: u16) -> Self {
        let directory = home.join(host);
        std::fs::create_dir(&directory).expect("a directory");
        let quick = "\"ttl\": 20, \"loop_wait\": 5, \"retry_timeout\": 5, \"synchronous_mode\": \"quorum\", \"synchronous_mode_strict\": true";
        // JSON is valid YAML.
        let configuration = format!(
            r#"{{
                "scope": "cairn", "name": "{host}",
                "restapi": {{"listen": "{host}:{api}", "connect_address": "{host}:{api}"}},
                "etcd3": {{"hosts": ["127.0.0.1:{etcd}"]}},
                "bootstrap": {{"dcs": {{{quick}}}, "initdb": [{{"encoding": "UTF8"}}, {{"locale": "C.UTF-8"}}, {{"auth": "trust"}}]}},
                "postgresql": {{
                    "listen": "{host}:{port}", "connect_address": "{host}:{port}",
                    "data_dir": "{data}", "bin_dir": "{programs}", "pgpass": "{pgpass}",
                    "authentication": {{"superuser": {{"username": "cairn"}}, "replication": {{"username": "replicator"}}}},
                    "basebackup": [{{"checkpoint": "fast"}}],
                    "pg_hba": ["host all all 127.0.0.0/8 trust", "host replication all 127.0.0.0/8 trust"],
                    "parameters": {{"unix_socket_directories": ""}}
                }}
            }}"#,
            data = directory.join("data").display(),
            programs = programs().display(),
            pgpass = directory.join("pgpass").display(),
        );
        std::fs::write(directory.join("patroni.yml"), configuration).expect("a configuration");
        let patroni = tool("CAIRN_PATRONI_PROGRAM", "patroni");
        let mut command = if crate::server::is_root(home) {
            // PostgreSQL refuses to run as root. A user namespace gives it another uid while Patroni's files stay readable.
            let mut command = Command::new("unshare");
            command.args(["--user", "--map-user=postgres", "--map-group=postgres", "--"]).arg(patroni);
            command
        } else {
            Command::new(patroni)
        };
        command.arg("patroni.yml").env("HOME", &directory);
        Self { host: host.to_owned(), manager: Process::start(&mut command, &directory), directory }
    }

    fn log(&self) -> String {
        std::fs::read_to_string(self.directory.join("log")).unwrap_or_default()
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        let _ = self.manager.0.kill();
        // The server outlives its Patroni.
        let file = self.directory.join("data/postmaster.pid");
        if let Some(server) = std::fs::read_to_string(file).ok().and_then(|text| text.lines().next()?.parse().ok()) {
            let _ = process::signal(server, "QUIT");
        }
    }
}

/// P4: the primary's Patroni is paused and the primary keeps running. Its lock expires and another server is promoted, while the
/// third keeps acknowledging the old primary's commits until it is repointed. No gateway uses the old primary once the lock has
/// expired, and no acknowledged write is lost.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: patroni"]
async fn a_primary_whose_patroni_hangs_is_abandoned_before_its_lock_expires() {
    let home = tempfile::Builder::new().prefix("cairn-patroni-").tempdir().expect("a directory");
    let server = etcd::Server::start("http", &[]).await;
    let etcd = server.port;
    let port = ports::port();
    let api = ports::port();
    let hosts = ["127.0.0.2", "127.0.0.3", "127.0.0.4"];
    let members = hosts.map(|host| Member::start(home.path(), host, port, api, etcd));
    let logs = || members.iter().map(|member| format!("{}: {}", member.host, member.log())).collect::<Vec<_>>().join("\n");
    let witness = Arc::new(Patroni::new(server.settings()).expect("a witness"));
    let connection = ConnectionString::new(format!("host={} port={port} user=cairn dbname=postgres", hosts.join(",")));
    let settings = PostgresSettings {
        witness: Some(witness.clone()),
        failover: cairn_catalog::postgres::Failover::External,
        wait_max: Duration::from_secs(120),
        ..PostgresSettings::new(connection)
    };
    for attempt in 0.. {
        match migrate(&settings).await {
            Ok(()) => break,
            Err(error) => assert!(attempt < 240, "{error}\n{}", logs()),
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    let catalog = gateway(settings);
    let (bucket, session) = prepare(&catalog, Versioning::Unversioned).await;
    let mut writers = Writers::start(&catalog, bucket, session);
    writers.more(200).await;
    // Waits until both standbys are eligible; Patroni adds new ones to the quorum gradually.
    for attempt in 0.. {
        if http_get(hosts[0], api, "/cluster").await.matches("quorum_standby").count() == 2 {
            break;
        }
        assert!(attempt < 240, "the standbys did not join the quorum: {}", logs());
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    let old = catalog.machine().verified_primary().expect("a primary");
    let leader = members.iter().find(|member| member.host == old.endpoint.host).expect("its member");
    // While Patroni renews the lock, its remaining time exceeds a heartbeat's lease.
    let mut remaining = Duration::ZERO;
    WAIT.until("the remaining time", async || {
        witness.leader_lease_remaining(old.clone()).await.map(|lock| remaining = lock.remaining).is_ok()
    })
    .await;
    assert!(remaining >= Duration::from_secs(8) && remaining < Duration::from_secs(LOCK_SECONDS), "{remaining:?}");
    let another = hosts.iter().find(|host| **host != old.endpoint.host).expect("another");
    let mut elsewhere = old.clone();
    elsewhere.endpoint.address = Some(format!("{another}:{port}").parse().expect("an address"));
    assert!(witness.leader_lease_remaining(elsewhere).await.is_err(), "that server has no lock");
    WAIT.until("strict mode", async || witness.is_strict().await == Some(true)).await;
    WAIT.until("the quorum in etcd", async || witness.next_election_consults(old.clone(), 2).await).await;
    leader.manager.signal("STOP");
    // The remaining time never grows again, and the gateway's lease ends before it runs out.
    let mut last = Duration::from_secs(LOCK_SECONDS);
    let mut responded = tokio::time::Instant::now();
    loop {
        match witness.lease_remaining(&old).await {
            Ok(Confirmation { remaining: left, .. }) => {
                assert!(left <= last, "{left:?} after {last:?}: the lock was renewed");
                (last, responded) = (left, tokio::time::Instant::now());
            }
            // This happens on a busy machine.
            Err(LeaderLockError::Unreachable(_)) => {}
            Err(_) => break,
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    let ago = responded.elapsed();
    assert!(last < Duration::from_secs(3) + ago, "{last:?} were left {ago:?} ago, but the lock has expired");
    for attempt in 0.. {
        let verified = catalog.machine().verified_primary();
        assert_ne!(verified, Some(old.clone()), "the gateway uses a primary whose lock has expired");
        if verified.is_some() {
            break;
        }
        assert!(attempt < 480, "no server was promoted, or the gateway does not use it: {}", logs());
        tokio::time::sleep(Duration::from_millis(250)).await;
    }
    writers.more(200).await;
    let written = writers.finish().await;
    verify(&catalog, bucket, &written).await;
    assert!(!catalog.machine().has_unreviewed_loss().await.expect("a response"), "the new primary has every acknowledged commit");
}
