//! The CloudNativePG witness (P4) and its votes (P9) on real servers. The test plays the API server; `pods-failover` runs
//! the real operator.

mod rejoin;

use std::net::SocketAddr;
use std::sync::Arc;

use cairn_catalog::postgres::{
    CloudNativePg, CloudNativePgSettings, ConnectionString, Endpoint, PostgresSettings, Primary, Replication, ServerInstance,
    Witness,
};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, UnixStream};
use tokio::task::JoinHandle;
use tokio::time::{Duration, sleep};

use crate::common::WAIT;
use crate::server::Server;

const FUNCTIONS: &str = include_str!("../../../../charts/cairn/files/cloudnativepg.sql");

/// Three instances, `db-1` to `db-3`, at the addresses `127.0.0.1` to `127.0.0.3`.
struct Cluster {
    servers: [Server; 3],
    listeners: Vec<JoinHandle<()>>,
    port: u16,
    instance: ServerInstance,
    response: Arc<Mutex<(u16, String)>>,
    /// How long the API server takes for each response.
    delay: Arc<Mutex<Duration>>,
    /// The ConfigMap with the votes.
    record: Arc<Mutex<Value>>,
    /// CloudNativePG's Lease, which does not exist while it is null.
    lease: Arc<Mutex<Value>>,
    witness: CloudNativePg,
    /// The witnesses of gateways that vote, in two zones.
    voters: [CloudNativePg; 2],
}

impl Cluster {
    async fn start() -> Self {
        let primary = Server::start();
        // Keepalives take the place of the gateways' heartbeats.
        primary.set(&primary.connect().await, "wal_receiver_timeout", "3s").await;
        primary.set(&primary.connect().await, "wal_retrieve_retry_interval", "500ms").await;
        let [second, third] = ["db-2", "db-3"].map(|name| primary.standby_named(name));
        let row = primary.connect().await.query_one("SELECT system_identifier FROM pg_control_system()", &[]).await;
        let instance = ServerInstance { system: row.expect("an identifier").get(0), timeline: 1, started_us: 0 };
        let servers = [primary, second, third];
        let mut port = 0;
        let mut listeners = Vec::new();
        for (host, server) in (1..).zip(&servers) {
            let listener = TcpListener::bind(SocketAddr::from(([127, 0, 0, host], port))).await.expect("a port");
            port = listener.local_addr().expect("an address").port();
            listeners.push(tokio::spawn(forward(listener, server.socket())));
        }
        let api = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let settings = settings(" Storage/db ", &format!("http://{}", api.local_addr().expect("an address")));
        let response = Arc::new(Mutex::new((403, String::new())));
        let record = Arc::new(Mutex::new(Value::Null));
        let delay = Arc::new(Mutex::new(Duration::ZERO));
        let lease = Arc::new(Mutex::new(Value::Null));
        tokio::spawn(serve_api(api, response.clone(), record.clone(), lease.clone(), delay.clone()));
        let witness = |zone: Option<&str>| {
            let connection = ConnectionString::new(format!("host=localhost port={port} user=cairn dbname=postgres"));
            let settings = CloudNativePgSettings { voting_zone: zone.map(str::to_owned), ..settings.clone() };
            // These servers run without fsync.
            let database = PostgresSettings { replication: Replication::Waived, ..PostgresSettings::new(connection) };
            CloudNativePg::new(&settings, database).expect("a witness")
        };
        Self {
            servers,
            listeners,
            port,
            instance,
            response,
            delay,
            record,
            lease,
            witness: witness(None),
            voters: [Some("gland"), Some("lucerne")].map(witness),
        }
    }

    fn report(&self, current: &str, target: &str) {
        let status = json!({
            "currentPrimary": current,
            "targetPrimary": target,
            "instanceNames": ["db-1", "db-2", "db-3"],
            "instancesReportedState": { "db-1": { "ip": "127.0.0.1" }, "db-2": { "ip": "127.0.0.2" }, "db-3": { "ip": "127.0.0.3" } },
        });
        let spec = json!({ "postgresql": { "synchronous": { "method": "any", "number": 1, "failoverQuorum": true } } });
        *self.response.lock() = (200, json!({ "spec": spec, "status": status }).to_string());
    }

    /// Reports a healthy Cluster with one change.
    fn report_with(&self, from: &str, to: &str) {
        self.report("db-1", "db-1");
        let body = &mut self.response.lock().1;
        *body = body.replace(from, to);
    }

    fn primary(&self) -> Primary {
        let address = Some(SocketAddr::from(([127, 0, 0, 1], self.port)));
        Primary { endpoint: Endpoint { host: "localhost".to_owned(), port: self.port, address }, instance: self.instance }
    }

    fn fail_api(&self) {
        *self.response.lock() = (503, String::new());
    }

    fn votes(&self) -> usize {
        self.record.lock()["data"].to_string().matches("vote.").count()
    }

    async fn vote(&self, voter: usize, has_no_leases: impl Future<Output = bool> + Send) {
        let failover = self.voters[voter].early_failover().expect("a voter");
        // A request can time out on a busy machine, and then adds no vote.
        let _ = failover.vote(&self.primary(), Box::pin(has_no_leases)).await;
    }

    async fn vote_until(&self, voter: usize, votes: usize) {
        WAIT.until("the votes", async || {
            self.vote(voter, async { true }).await;
            self.votes() == votes
        })
        .await;
    }

    /// Waits for this result of a gateway's attempt to take a new lease.
    async fn expect_readmission(&self, primary: &Primary, expected: &str) {
        WAIT.until(expected, async || format!("{:?}", self.witness.readmit(primary).await).contains(expected)).await;
    }

    /// Waits for this result about `db-1`. It retries, because a request can time out on a busy machine.
    async fn expect(&self, expected: &str) {
        WAIT.until(expected, async || {
            let lease = self.witness.leader_lease_remaining(self.primary()).await.map(|lock| lock.remaining);
            let result = format!("{lease:?}, consults all: {}", self.witness.next_election_consults(self.primary(), 2).await);
            if result.contains(expected) { Ok(()) } else { Err(result) }
        })
        .await;
    }
}

fn settings(cluster: &str, api_server: &str) -> CloudNativePgSettings {
    CloudNativePgSettings {
        cluster: cluster.to_owned(),
        api_server: api_server.to_owned(),
        credentials: "missing".into(),
        voting_zone: None,
    }
}

async fn forward(listener: TcpListener, socket: std::path::PathBuf) {
    while let Ok((mut client, _)) = listener.accept().await {
        if let Ok(mut server) = UnixStream::connect(&socket).await {
            tokio::spawn(async move { tokio::io::copy_bidirectional(&mut client, &mut server).await });
        }
    }
}

/// The ConfigMap is forbidden while it is null, and unavailable together with the Cluster.
async fn serve_api(
    listener: TcpListener,
    response: Arc<Mutex<(u16, String)>>,
    record: Arc<Mutex<Value>>,
    lease: Arc<Mutex<Value>>,
    delay: Arc<Mutex<Duration>>,
) {
    while let Ok((client, _)) = listener.accept().await {
        let mut client = BufReader::new(client);
        let mut head = String::new();
        while client.read_line(&mut head).await.is_ok_and(|length| length > 2) {}
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        let mut body = vec![0; length.unwrap_or(0)];
        if head.is_empty() || client.read_exact(&mut body).await.is_err() {
            continue;
        }
        let (status, body) = if head.starts_with("GET /apis/postgresql.cnpg.io/v1/namespaces/storage/clusters/db HTTP") {
            response.lock().clone()
        } else if head.starts_with("GET /apis/coordination.k8s.io/v1/namespaces/storage/leases/db HTTP") {
            let lease = lease.lock();
            if lease.is_null() { (404, String::new()) } else { (response.lock().0, lease.to_string()) }
        } else {
            assert!(head.contains(" /api/v1/namespaces/storage/configmaps/db-failover HTTP"), "{head}");
            let mut record = record.lock();
            match serde_json::from_slice::<Value>(&body) {
                _ if response.lock().0 == 503 => (503, String::new()),
                _ if record.is_null() => (403, String::new()),
                Err(_) => (200, record.to_string()),
                Ok(new) if new["metadata"]["resourceVersion"] == record["metadata"]["resourceVersion"] => {
                    let version = format!("{}1", new["metadata"]["resourceVersion"].as_str().expect("a version"));
                    *record = new;
                    record["metadata"]["resourceVersion"] = json!(version);
                    (200, record.to_string())
                }
                Ok(_) => (409, String::new()),
            }
        };
        let delay = *delay.lock();
        tokio::spawn(async move {
            sleep(delay).await;
            client.write_all(format!("HTTP/1.1 {status} \r\nconnection: close\r\n\r\n{body}").as_bytes()).await
        });
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn no_gateway_takes_a_lease_while_votes_or_a_fence_may_exist() {
    let cluster = Cluster::start().await;
    let primary = cluster.primary();
    // With the permissions of release 0.2.0, nothing changes.
    cluster.report("db-1", "db-1");
    cluster.expect("Ok(3s), consults all: true").await;
    cluster.fail_api();
    cluster.expect_readmission(&primary, "Ok(false)").await;

    *cluster.record.lock() = json!({ "metadata": { "resourceVersion": "1" } });
    cluster.report("db-1", "db-1");
    cluster.vote(0, async { true }).await;
    assert_eq!(cluster.votes(), 0, "the standbys stream");
    cluster.expect_readmission(&primary, "Ok(false)").await;
    cluster.fail_api();
    cluster.expect_readmission(&primary, "since the last check for a fence").await;
    WAIT.until("a readmission", async || {
        cluster.report("db-1", "db-1");
        cluster.witness.maintain(&primary).await;
        cluster.fail_api();
        cluster.witness.readmit(&primary).await == Ok(false)
    })
    .await;

    cluster.servers[0].crash();
    cluster.expect_readmission(&primary, "since the last check for a fence").await;
    cluster.report("db-1", "db-1");
    cluster.vote_until(0, 1).await;
    cluster.vote(0, async { true }).await;
    cluster.vote(1, async { false }).await;
    assert_eq!(cluster.votes(), 1, "a zone has one vote, and none while a lease may exist");
    // A gateway takes a lease after the second voter has queried the standbys.
    let overtaken = async { cluster.witness.readmit(&primary).await == Ok(false) };
    cluster.vote(1, overtaken).await;
    assert!(cluster.votes() < 2, "the late vote counts");

    cluster.expect_readmission(&primary, "Ok(false)").await;
    assert_eq!(cluster.votes(), 0);
    cluster.vote_until(0, 1).await;
    cluster.vote_until(1, 2).await;
    cluster.record.lock()["data"]["fence"] = json!("uid");
    cluster.expect_readmission(&primary, "delete the pod db-1").await;
    cluster.expect("consults all: false").await;
    for (timeline, expected) in [(2, "Ok(true)"), (3, "Ok(false)")] {
        let successor = Primary { instance: ServerInstance { timeline, ..primary.instance }, ..primary.clone() };
        cluster.expect_readmission(&successor, expected).await;
    }
    assert_eq!(cluster.votes(), 2, "a gateway changed the fence");
    *cluster.record.lock() = Value::Null;
    cluster.expect_readmission(&primary, "needs the verbs").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn a_primary_is_confirmed_only_while_it_has_no_successor() {
    let mut cluster = Cluster::start().await;
    cluster.expect("needs the verb `get`").await;
    for (from, to, expected) in [
        ("", "", "Ok(3s), consults all: true"),
        ("true", "false", "Ok(3s), consults all: false"),
        ("any", "first", "Ok(3s), consults all: false"),
        ("]", r#","db-4"]"#, "Ok(3s), consults all: false"),
        ("127.0.0.1", "127.0.0.4", "is not the address of its pod"),
    ] {
        cluster.report_with(from, to);
        cluster.expect(expected).await;
    }
    // While both standbys stream, an outage of the API server changes no result.
    for (current, target, expected) in [
        ("", "db-1", "has not started a primary"),
        ("db-1", "db-1", "Ok(3s)"),
        ("db-1", "db-2", "is promoting db-2"),
        ("db-2", "db-2", "the primary is db-2"),
        ("db-1", "pending", "Ok(3s), consults all: false"),
    ] {
        cluster.report(current, target);
        cluster.expect(expected).await;
        cluster.fail_api();
        cluster.expect(expected).await;
    }
    let own = cluster.instance;
    for other in [ServerInstance { timeline: 2, ..own }, ServerInstance { system: 1, ..own }] {
        cluster.instance = other;
        cluster.expect("only 0 of 2 standbys").await;
    }
    cluster.instance = own;
    // The old primary can still commit through db-3, so heartbeats alone would accept it.
    cluster.servers[1].promote();
    cluster.expect("only 1 of 2 standbys").await;
    cluster.servers[1].crash();
    cluster.report("db-1", "pending");
    cluster.expect("has started a failover, and only 1 of 2").await;
    cluster.report("db-1", "db-1");
    cluster.expect("Ok(3s)").await;
    cluster.fail_api();
    cluster.expect("Unavailable, and only 1 of 2").await;
    // Only the API server can confirm the primary now, so the witness waits for a slow one.
    *cluster.delay.lock() = Duration::from_millis(1200);
    cluster.report("db-1", "db-1");
    cluster.expect("Ok(3s)").await;
    cluster.report("db-1", "db-3");
    cluster.expect("is promoting db-3").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn receivers_that_wait_for_a_hung_primary_allow_a_vote_and_are_restarted() {
    const RECEIVER: &str = "SELECT (SELECT pid FROM pg_stat_activity WHERE backend_type = 'walreceiver')";
    let cluster = Cluster::start().await;
    let primary = cluster.primary();
    let standby = cluster.servers[2].connect().await;
    let receiver = async || standby.query_one(RECEIVER, &[]).await.expect("a row").get::<_, Option<i32>>(0);
    let has_functions = async || {
        let state = cluster.witness.cloudnativepg().await.expect("a state");
        [state.can_restart_receivers, state.can_repair_standbys]
    };
    assert_eq!(has_functions().await, [Some(false); 2]);
    let script = FUNCTIONS.replace("'7 s'", "'1 s'");
    cluster.servers[0].connect().await.batch_execute(&script).await.expect("the chart's function");
    assert_eq!(has_functions().await, [Some(true); 2]);
    WAIT.until("a restart of the WAL receiver", async || {
        standby.query_one("SELECT cloudnativepg.restart_wal_receiver()", &[]).await.is_ok()
    })
    .await;

    // A query can fail while the standby replays the replacement of the function.
    let has_space = async || standby.query_one("SELECT cloudnativepg.has_wal_space()", &[]).await.ok().map(|row| row.get(0));
    assert_eq!(has_space().await, Some(true));
    // No volume has room for this many segments.
    let insatiable = script.replace("2 * pg_size_bytes", "10000000000 * pg_size_bytes");
    cluster.servers[0].connect().await.batch_execute(&insatiable).await.expect("the chart's function");
    WAIT.until("a full volume", async || has_space().await == Some(false)).await;

    // Like the kernel of a hung node, it accepts connections and never responds.
    let hung = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = format!("host=127.0.0.1 port={}", hung.local_addr().expect("an address").port());
    cluster.report("db-1", "db-2");
    cluster.expect("is promoting db-2").await;
    sleep(Duration::from_secs(2)).await;
    let streaming = receiver().await;
    cluster.witness.recover(&primary).await;
    assert_eq!(receiver().await, streaming, "a streaming receiver was restarted");
    for server in &cluster.servers[1..] {
        server.set(&server.connect().await, "primary_conninfo", &address).await;
    }
    *cluster.record.lock() = json!({ "metadata": { "resourceVersion": "1" } });
    cluster.report("db-1", "db-1");
    cluster.vote_until(0, 1).await;
    WAIT.until("a new WAL receiver", async || receiver().await.is_some_and(|pid| Some(pid) != streaming)).await;
    let stuck = receiver().await;
    WAIT.until("the recovery of the WAL receiver", async || {
        cluster.witness.recover(&primary).await;
        receiver().await != stuck
    })
    .await;
}

#[test]
fn invalid_settings_are_explained() {
    for (cluster, api_server, expected) in [
        ("db", "http://127.0.0.1", "NAMESPACE/NAME"),
        ("storage/db?watch=1", "http://127.0.0.1", "NAMESPACE/NAME"),
        ("storage/db", "127.0.0.1:6443", "https://HOST:PORT"),
        ("storage/db", "https://127.0.0.1", "cannot read missing/ca.crt"),
    ] {
        let witness = CloudNativePg::new(&settings(cluster, api_server), PostgresSettings::new(ConnectionString::new("")));
        let error = witness.expect_err("invalid settings");
        assert!(error.contains(expected), "{error}");
    }
}

/// P14
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn no_gateway_takes_a_lease_behind_the_gates_fence_or_after_another_approval() {
    let cluster = Cluster::start().await;
    let gateway = &cluster.voters[0];
    let primary = cluster.primary();
    let approve = |server: &str, timeline: i64, fence: Option<&str>| {
        let approved = json!({ "server": server, "timeline": timeline, "permit": "standing" });
        let record =
            json!({ "system": primary.instance.system, "first_timeline": 1, "approved": approved, "excluded": [null, null] });
        let annotations = json!({ "cairn/approval": record.to_string(), "cairn/fence": fence });
        *cluster.lease.lock() = json!({ "metadata": { "annotations": annotations } });
    };
    let confirmation = async || gateway.leader_lease_remaining(primary.clone()).await;
    *cluster.record.lock() = json!({ "metadata": { "resourceVersion": "1" } });
    approve("db-1", 1, None);
    // Without the API server, the standbys confirm the primary under the last record.
    for code in [200, 503] {
        cluster.report("db-1", "db-1");
        cluster.response.lock().0 = code;
        WAIT.until("the approval", async || {
            confirmation().await.is_ok_and(|it| it.approvals.is_some_and(|it| it.check(&primary).is_ok()))
        })
        .await;
    }
    for (server, timeline, fence, reason) in [("db-1", 1, Some("5"), "has fenced"), ("db-2", 2, None, "not approved timeline 1")]
    {
        cluster.report("db-1", "db-1");
        approve(server, timeline, fence);
        WAIT.until(reason, async || confirmation().await.is_err_and(|error| error.contains(reason))).await;
        WAIT.until(reason, async || gateway.readmit(&primary).await.is_err_and(|error| error.contains(reason))).await;
        assert!(!gateway.next_election_consults(primary.clone(), 2).await);
        // WAL receivers that started behind the fence are no evidence against it.
        gateway.maintain(&primary).await;
        cluster.fail_api();
        assert!(gateway.readmit(&primary).await.is_err() && confirmation().await.is_err());
    }
}
