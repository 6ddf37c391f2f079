//! The witness against a real etcd, in which the test writes Patroni's keys.

use std::process::Command;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use cairn_catalog::postgres::{
    EarlyFailover, Endpoint, EtcdUser, GateState, Patroni, PatroniSettings, Primary, ServerInstance, TlsSettings, Witness,
};
use cairn_http::{Client, Limits, Origin};
use cairn_testkit::ports;
use serde_json::{Value, json};
use tokio::sync::oneshot;

use super::{Process, tool};
use crate::common::WAIT;

/// One etcd member.
pub struct Server {
    pub port: u16,
    url: String,
    _process: Process,
    _directory: tempfile::TempDir,
}

impl Server {
    pub async fn start(scheme: &str, options: &[String]) -> Self {
        let directory = tempfile::Builder::new().prefix("cairn-etcd-").tempdir().expect("a directory");
        let port = ports::port();
        let url = format!("{scheme}://127.0.0.1:{port}");
        let peers = format!("http://127.0.0.1:{}", ports::port());
        let mut command = Command::new(tool("CAIRN_ETCD_PROGRAM", "etcd"));
        command.args(["--name=one", "--data-dir=data"]).args(options).args([
            format!("--listen-client-urls={url}"),
            format!("--advertise-client-urls={url}"),
            format!("--listen-peer-urls={peers}"),
            format!("--initial-advertise-peer-urls={peers}"),
            format!("--initial-cluster=one={peers}"),
        ]);
        let process = Process::start(&mut command, directory.path());
        // A connection proves nothing. Another test's child can hold the listener that has probed the port, until its `exec`.
        let log = directory.path().join("log");
        let is_ready = || std::fs::read_to_string(&log).is_ok_and(|text| text.contains("ready to serve client requests"));
        WAIT.until("etcd", async || is_ready()).await;
        Self { port, url, _process: process, _directory: directory }
    }

    pub fn settings(&self) -> PatroniSettings {
        let namespace = "service".to_owned();
        let scope = "cairn".to_owned();
        PatroniSettings { endpoints: vec![self.url.clone()], namespace, scope, ..PatroniSettings::default() }
    }

    fn voter(&self, zone: &str) -> Patroni {
        Patroni::new(PatroniSettings { voting_zone: Some(zone.to_owned()), ..self.settings() }).expect("a witness")
    }

    async fn post(&self, path: &str, body: Value) -> Value {
        let origin = Origin::with_default_port(&self.url.parse().expect("a URL"), self.port).expect("an origin");
        let client = Client::new(cairn_http::Server::tcp(&origin, None), Limits::new(Duration::from_mins(1), 1 << 20));
        let request = http::Request::post(format!("/v3/{path}")).body(body.to_string().into()).expect("a request");
        let response = client.send(request).await.expect("a response");
        assert!(response.status().is_success(), "{path}: {response:?}");
        serde_json::from_slice(response.body()).expect("JSON")
    }

    async fn put(&self, name: &str, value: &str) {
        let lease = self.post("lease/grant", json!({ "TTL": 600 })).await;
        self.post("kv/put", json!({ "key": key(name), "value": STANDARD.encode(value), "lease": lease["ID"] })).await;
    }

    async fn has(&self, name: &str) -> bool {
        self.post("kv/range", json!({ "key": key(name) })).await["count"] == "1"
    }

    async fn elect(&self) {
        self.put("config", r#"{"ttl":600}"#).await;
        self.put("members/one", r#"{"conn_url":"postgres://127.0.0.2:5432/postgres","api_url":"http://127.0.0.2:8008"}"#).await;
        self.put("sync", r#"{"leader":"one","quorum":1,"sync_standby":"two,three"}"#).await;
        self.put("leader", "one").await;
    }
}

fn key(name: &str) -> String {
    STANDARD.encode(format!("/service/cairn/{name}"))
}

fn primary() -> Primary {
    let endpoint = Endpoint { host: "127.0.0.2".to_owned(), port: 5432, address: "127.0.0.2:5432".parse().ok() };
    Primary { endpoint, instance: ServerInstance { system: 1, timeline: 1, started_us: 1 } }
}

/// Requests are retried throughout, because etcd can time out on a busy machine.
async fn assert_confirms(witness: &Patroni) {
    WAIT.until("a confirmation", async || witness.leader_lease_remaining(primary()).await.is_ok()).await;
}

async fn refuses(witness: &Patroni, text: &str) -> bool {
    witness
        .leader_lease_remaining(primary())
        .await
        .inspect_err(|reason| println!("{reason}"))
        .is_err_and(|reason| reason.contains(text))
}

async fn assert_refuses(witness: &Patroni, text: &str) {
    WAIT.until(text, async || refuses(witness, text).await).await;
}

/// Lets each gateway vote, and then act on the votes.
async fn vote(voters: &[&Patroni], has_no_leases: bool) {
    for voter in voters.repeat(2) {
        let _ = voter.vote(&primary(), Box::pin(async { has_no_leases })).await;
    }
}

/// P6, P14.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: patroni"]
async fn the_record_of_approvals_comes_with_the_lock() {
    let etcd = Server::start("http", &[]).await;
    etcd.elect().await;
    let witness = Patroni::new(etcd.settings()).expect("a witness");
    let record = r#"{"system":1,"first_timeline":1,"approved":{"server":"one","timeline":1,"permit":{"only":7}},"previous":null,
        "excluded":[null,null]}"#;
    for (from, to, is_permitted, allows_reads) in [
        ("", "", true, true),
        ("null]", r#""two"]"#, true, false),
        (r#""one""#, r#""two""#, false, false),
        (r#""timeline":1"#, r#""timeline":2"#, false, false),
        (r#""system":1"#, r#""system":2"#, false, false),
    ] {
        etcd.put("cairn-approval", &record.replace(from, to)).await;
        WAIT.until(to, async || {
            let approvals = witness.leader_lease_remaining(primary()).await.ok().and_then(|lock| lock.approvals);
            approvals.is_some_and(|approvals| approvals.check(&primary()).is_ok() == is_permitted)
                && witness.next_election_consults(primary(), 2).await == allows_reads
        })
        .await;
    }
    etcd.post("kv/deleterange", json!({ "key": key("leader") })).await;
    etcd.put("cairn-gate/two", r#"{"problem":"one is silent","waits_for":["one"]}"#).await;
    let waits = |state| matches!(state, GateState::On { blocked: Some(blocked), .. } if blocked.waits_for == ["one"]);
    WAIT.until("the refusal, without a leader", async || waits(witness.gate().await)).await;

    etcd.elect().await;
    etcd.put("cairn-approval", "{}").await;
    assert_refuses(&witness, "cannot parse the promotion gate's key").await;
    assert!(matches!(witness.gate().await, GateState::Unknown(_)));
}

/// P7.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: patroni"]
async fn the_lock_is_released_only_behind_an_unbroken_fence() {
    let etcd = Server::start("http", &[]).await;
    etcd.elect().await;
    let geneva = etcd.voter("geneva");
    let also_geneva = etcd.voter("geneva");
    let gland = etcd.voter("gland");
    let without_option = Patroni::new(etcd.settings()).expect("a witness");
    vote(&[&geneva, &also_geneva], true).await;
    assert!(etcd.has("leader").await && !refuses(&without_option, "have voted").await, "one zone is no fence");

    let fence = async || {
        WAIT.until("the fence", async || {
            vote(&[&geneva, &gland], false).await;
            refuses(&without_option, "have voted").await
        })
        .await;
    };
    fence().await;
    assert!(etcd.has("leader").await, "a gateway may still hold a lease");
    WAIT.until("the lock behind the fence", async || geneva.next_election_consults(primary(), 2).await).await;
    assert!(!geneva.next_election_consults(primary(), 3).await, "the third standby is no voter");

    // The gateway is paused after it has checked the standbys. Meanwhile the fence ends, and another gateway takes a lease.
    let (pause, is_paused) = oneshot::channel();
    let (resume, is_resumed) = oneshot::channel();
    let lost = primary();
    let paused = geneva.vote(&lost, Box::pin(async { pause.send(()).is_ok() && is_resumed.await.is_ok() }));
    let _ = tokio::join!(paused, async {
        let _ = is_paused.await;
        gland.withdraw().await;
        assert_confirms(&without_option).await;
        vote(&[&gland], false).await;
        resume.send(())
    });
    assert!(etcd.has("leader").await, "the fence was interrupted");

    let member = async || etcd.post("kv/range", json!({ "key": key("members/one") })).await["kvs"][0].take();
    let before = member().await;
    assert_eq!(before["version"], "1", "only a release changes the member");
    WAIT.until("the release", async || {
        vote(&[&geneva, &gland], true).await;
        !etcd.has("leader").await
    })
    .await;
    let after = member().await;
    let unlisted = STANDARD.encode(r#"{"conn_url":"postgres://127.0.0.2:5432/postgres"}"#);
    assert_eq!((&after["value"], &after["lease"]), (&json!(unlisted), &before["lease"]), "candidates skip it until it expires");
    assert!(!geneva.next_election_consults(primary(), 2).await, "the election has started");
    // The old primary returns and takes the lock again.
    etcd.put("leader", "one").await;
    assert!(!refuses(&without_option, "have voted").await, "the votes were against the previous lock");
    for voter in [&geneva, &also_geneva, &gland] {
        voter.withdraw().await;
    }
    vote(&[&geneva, &gland], true).await;
    assert!(etcd.has("leader").await, "the winner of the first election may still be trying to take the lock");
}

/// P4, P7.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: patroni"]
async fn a_pause_and_the_v2_api_are_explained() {
    let etcd = Server::start("http", &[]).await;
    let geneva = etcd.voter("geneva");
    let gland = etcd.voter("gland");
    // Keys that were written through the v2 API do not exist in v3.
    assert_refuses(&geneva, "change the section to `etcd3:`").await;
    etcd.elect().await;
    etcd.put("config", r#"{"pause":true}"#).await;
    assert_refuses(&geneva, "patronictl resume").await;
    vote(&[&geneva, &gland], true).await;
    assert!(geneva.outage_cause().is_some() && etcd.has("leader").await);
    etcd.put("config", "{}").await;
    assert_confirms(&geneva).await;
    assert_eq!(geneva.outage_cause(), None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: patroni"]
async fn a_user_with_a_password_reads_and_votes() {
    let etcd = Server::start("http", &["--auth-token-ttl=2".to_owned()]).await;
    etcd.elect().await;
    let signed_in = |zone: &str, password: &str| {
        let user = Some(EtcdUser { name: "cairn".to_owned(), password: password.to_owned() });
        Patroni::new(PatroniSettings { user, voting_zone: Some(zone.to_owned()), ..etcd.settings() }).expect("a witness")
    };
    let geneva = signed_in("geneva", "secret");
    let gland = signed_in("gland", "secret");
    assert_confirms(&geneva).await;
    for name in ["root", "cairn"] {
        etcd.post("auth/user/add", json!({ "name": name, "password": "secret" })).await;
        etcd.post("auth/role/add", json!({ "name": name })).await;
        etcd.post("auth/user/grant", json!({ "user": name, "role": name })).await;
    }
    let prefix = json!({ "permType": "READWRITE", "key": key(""), "range_end": STANDARD.encode("/service/cairn0") });
    etcd.post("auth/role/grant", json!({ "name": "cairn", "perm": prefix })).await;
    etcd.post("auth/enable", json!({})).await;
    assert_refuses(&etcd.voter("geneva"), "patroni.etcd_user").await;
    assert_refuses(&signed_in("geneva", "wrong"), "authentication failed").await;
    assert_confirms(&geneva).await;
    // The token expires.
    tokio::time::sleep(Duration::from_secs(4)).await;
    WAIT.until("the release", async || {
        vote(&[&geneva, &gland], true).await;
        refuses(&geneva, "no member holds the leader lock").await
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: patroni"]
async fn a_client_certificate_is_presented() {
    let directory = tempfile::tempdir().expect("a directory");
    let cert = directory.path().join("cert");
    let key = directory.path().join("key");
    let identity = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).expect("a certificate");
    std::fs::write(&cert, identity.cert.pem()).expect("a file");
    std::fs::write(&key, identity.signing_key.serialize_pem()).expect("a file");
    std::fs::set_permissions(&key, std::os::unix::fs::PermissionsExt::from_mode(0o600)).expect("permissions");
    let files =
        [("cert", &cert), ("key", &key), ("trusted-ca", &cert)].map(|(name, file)| format!("--{name}-file={}", file.display()));
    let etcd = Server::start("https", &[files.as_slice(), &["--client-cert-auth".to_owned()]].concat()).await;
    let witness = |identity| {
        let tls = TlsSettings::with_config(cairn_config::tls::client_config(Some(&cert), identity).expect("a configuration"));
        Patroni::new(PatroniSettings { tls: Some(tls), ..etcd.settings() }).expect("a witness")
    };
    assert_refuses(&witness(None), "patroni.etcd_cert").await;
    // etcd has served the query.
    assert_refuses(&witness(Some((&cert, &key))), "Patroni's configuration is missing").await;
}
