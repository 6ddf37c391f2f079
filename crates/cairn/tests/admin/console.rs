//! A console session ends with its credential and never returns (K4). Pages and terminals show names with escapes (K5).

use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::time::Duration;

use cairn_config::escape::is_hidden;
use cairn_testkit::gateway::address_after;
use cairn_testkit::s3_client::{S3Request, TestResponse, exchange, path};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::certificates::{Ca, Kind};
use crate::common::{Outcome, assert_contains, create_bucket};
use crate::service::{Service, cairn, succeed};

const CONSOLE: &str = "--console-listen=127.0.0.1:0";
const TOKEN: &str = "0f1e2d3c4b5a69788796a5b4c3d2e1f00f1e2d3c4b5a69788796a5b4c3d2e1f0";
const OTHER_TOKEN: &str = "1f1e2d3c4b5a69788796a5b4c3d2e1f00f1e2d3c4b5a69788796a5b4c3d2e1f0";
const TENANT_TOKEN: &str = "2f1e2d3c4b5a69788796a5b4c3d2e1f00f1e2d3c4b5a69788796a5b4c3d2e1f0";

fn console(service: &Service) -> SocketAddr {
    address_after(&service.gateway.banner.replace("localhost", "127.0.0.1"), "The console is at ").unwrap()
}

#[derive(Default)]
struct Session {
    headers: String,
    /// A page that needs the session.
    page: &'static str,
}

impl Session {
    async fn start(service: &Service, path: &str, form: &str, page: &'static str) -> Self {
        let response = Self::default().send(service, "POST", path, form).await;
        assert_eq!(response.status, 200, "{}", response.text());
        let cookie = response.header("set-cookie").unwrap().split(';').next().unwrap();
        let body: Value = serde_json::from_slice(&response.body).unwrap();
        Self { headers: format!("cookie: {cookie}\r\nx-cairn-proof: {}\r\n", body["proof"].as_str().unwrap()), page }
    }

    async fn of_key(service: &Service, key: &Value) -> Self {
        let [id, secret] = ["accessKeyId", "secretAccessKey"].map(|field| cairn_admin_api::encode(key[field].as_str().unwrap()));
        Self::start(service, "/sign-in", &format!("key={id}&secret={secret}"), "/").await
    }

    async fn of_token(service: &Service, token: &str) -> Self {
        Self::start(service, "/admin/sign-in", &format!("token={token}"), "/admin/keys").await
    }

    async fn of_link(service: &Service, link: &Value) -> Self {
        Self::start(service, "/admin/sign-in", &link_form(link), "/admin/keys").await
    }

    fn request(&self, method: &str, path: &str, form: &str) -> String {
        let headers = format!("host: localhost\r\norigin: http://localhost\r\nconnection: close\r\n{}", self.headers);
        format!("{method} {path} HTTP/1.1\r\n{headers}content-length: {}\r\n\r\n{form}", form.len())
    }

    async fn send(&self, service: &Service, method: &str, path: &str, form: &str) -> TestResponse {
        exchange(console(service), self.request(method, path, form).as_bytes(), false).await.unwrap()
    }
}

fn link_form(link: &Value) -> String {
    format!("link={}", link["url"].as_str().unwrap().split_once('#').unwrap().1)
}

/// 200 for each session that works, and 303 for each that has ended.
async fn statuses(service: &Service, sessions: &[&Session]) -> Vec<u16> {
    let mut all = Vec::new();
    for session in sessions {
        all.push(session.send(service, "GET", session.page, "").await.status);
    }
    all
}

/// The files of an admin API with tokens and two CAs for clients.
struct Credentials {
    directory: tempfile::TempDir,
    cas: [Ca; 2],
    arguments: Vec<String>,
}

impl Credentials {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let cas = ["first", "second"].map(|name| Ca::new(directory.path(), name));
        let own = cas[0].issue("service", Kind::Service);
        let tokens = directory.path().join("tokens");
        let clients = directory.path().join("clients");
        let files = [("tls-cert", own.certificate), ("tls-key", own.key), ("token-file", tokens), ("client-ca", clients)];
        let files = files.map(|(name, file)| format!("--admin-api-{name}={}", file.display()));
        let arguments = [CONSOLE, "--admin-api-listen=127.0.0.1:0"].map(str::to_owned).into_iter().chain(files).collect();
        let credentials = Self { directory, cas, arguments };
        credentials.accept_all();
        credentials
    }

    fn write(&self, name: &str, text: &str) {
        let new = self.directory.path().join("new");
        std::fs::write(&new, text).unwrap();
        std::fs::set_permissions(&new, std::fs::Permissions::from_mode(0o600)).unwrap();
        std::fs::rename(new, self.directory.path().join(name)).unwrap();
    }

    fn accept_cas(&self, cas: &[Ca]) {
        self.write("clients", &cas.iter().map(|ca| std::fs::read_to_string(&ca.file).unwrap()).collect::<String>());
    }

    fn accept_all(&self) {
        self.write("tokens", &format!("one {TOKEN}\nother {OTHER_TOKEN}\nci@acme {TENANT_TOKEN}\n"));
        self.accept_cas(&self.cas);
    }

    /// Keeps only the token `other` and the first CA. The name `one` gets another secret.
    fn accept_fewer(&self) {
        self.write("tokens", &format!("one {}\nother {OTHER_TOKEN}\n", TOKEN.replace('0', "7")));
        self.accept_cas(&self.cas[..1]);
    }

    fn restart(&self, service: Service) -> Service {
        service.stop_and_restart_with(&self.arguments.iter().map(String::as_str).collect::<Vec<_>>())
    }

    fn link_command(&self, service: &Service, options: &[&str]) -> std::process::Command {
        let mut command = cairn(self.directory.path());
        command.args(["admin", "--json", "--admin-endpoint", &format!("https://{}", service.network.unwrap()), "console"]);
        command.args(options).arg("--ca-cert").arg(&self.cas[0].file);
        command
    }

    fn link(&self, service: &Service, ca: usize, options: &[&str]) -> Value {
        let client = self.cas[ca].issue("alice", Kind::Client);
        let mut command = self.link_command(service, options);
        printed(&Outcome::of(command.arg("--client-cert").arg(client.certificate).arg("--client-key").arg(client.key)))
    }

    fn link_of_token(&self, service: &Service, token: &str, tenant: &str) -> Outcome {
        self.write("own-token", token);
        let mut command = self.link_command(service, &["--tenant", tenant]);
        Outcome::of(command.arg("--token-file").arg(self.directory.path().join("own-token")))
    }
}

fn printed(outcome: &Outcome) -> Value {
    serde_json::from_str(&outcome.output).unwrap_or_else(|_| panic!("{outcome:?}"))
}

#[tokio::test]
async fn a_session_does_not_return_with_its_key_user_or_tenant() {
    let credentials = Credentials::new();
    let service = Service::start_with(&credentials.arguments, &[]);
    service.text("tenant create acme");
    service.text("user create ann --tenant acme --attach AmazonS3ReadOnlyAccess");
    let key = service.json("key create --tenant acme --whole-tenant");
    let of_user = service.json("key create --tenant acme --user ann");
    let id = key["accessKeyId"].as_str().unwrap();
    let bystander = Session::of_key(&service, &service.json("key create --whole-tenant")).await;
    let administrator = Session::of_token(&service, TENANT_TOKEN).await;

    // No request sees a credential while it does not work.
    for (commands, expected) in [
        ([&*format!("key enable {id}"), "user enable ann --tenant acme"], [200, 200, 200, 200]),
        ([&*format!("key disable {id}"), &*format!("key enable {id}")], [303, 200, 200, 200]),
        (["user disable ann --tenant acme", "user enable ann --tenant acme"], [200, 303, 200, 200]),
        (["tenant suspend acme --read-only", "tenant resume acme"], [200, 200, 200, 200]),
        (["tenant suspend acme", "tenant resume acme"], [303, 303, 303, 200]),
    ] {
        let first = Session::of_key(&service, &key).await;
        let second = Session::of_key(&service, &of_user).await;
        for command in commands {
            service.text(command);
        }
        assert_eq!(statuses(&service, &[&first, &second, &administrator, &bystander]).await, expected, "{commands:?}");
    }
}

#[tokio::test]
async fn a_session_does_not_return_with_its_token_or_ca() {
    let credentials = Credentials::new();
    let mut service = Service::start_with(&credentials.arguments, &[]);
    service.text("tenant create acme");
    let kept = [
        Session::of_token(&service, OTHER_TOKEN).await,
        Session::of_link(&service, &credentials.link(&service, 0, &[])).await,
        Session::of_link(&service, &service.json("console")).await,
        Session::of_link(&service, &service.json("console --tenant acme")).await,
        Session::of_link(&service, &printed(&credentials.link_of_token(&service, OTHER_TOKEN, "acme"))).await,
    ];
    for restarts in [false, true] {
        let ended = [
            Session::of_token(&service, TOKEN).await,
            Session::of_token(&service, TENANT_TOKEN).await,
            Session::of_link(&service, &credentials.link(&service, 1, &[])).await,
            Session::of_link(&service, &credentials.link(&service, 1, &["--tenant", "acme"])).await,
            Session::of_link(&service, &printed(&credentials.link_of_token(&service, TOKEN, "acme"))).await,
            Session::of_link(&service, &printed(&credentials.link_of_token(&service, TENANT_TOKEN, "acme"))).await,
        ];
        let unused = link_form(&credentials.link(&service, 1, &[]));
        assert_eq!(statuses(&service, &ended.each_ref()).await, [200; 6]);
        let change = |write: fn(&Credentials), service: Service| {
            write(&credentials);
            if restarts { credentials.restart(service) } else { service }
        };
        service = change(Credentials::accept_fewer, service);
        // This request makes the gateway notice the change. It then ends all these sessions, even if it is stopped at once.
        assert_eq!(statuses(&service, &[&ended[2]]).await, [303]);
        service = change(Credentials::accept_all, service);
        assert_eq!(statuses(&service, &ended.each_ref()).await, [303; 6], "restarts: {restarts}");
        assert_eq!(Session::default().send(&service, "POST", "/admin/sign-in", &unused).await.status, 403);
        assert_eq!(statuses(&service, &kept.each_ref()).await, [200; 5]);
    }
}

/// K4, ADR 110.
#[tokio::test]
async fn a_tenants_link_has_the_authority_of_its_administrators_token() {
    let credentials = Credentials::new();
    let service = Service::start_with(&credentials.arguments, &[]);
    for command in
        ["tenant create acme", "tenant create rival", "bucket create own --tenant acme", "bucket create far --tenant rival"]
    {
        service.text(command);
    }
    let sessions = [
        Session::of_token(&service, TENANT_TOKEN).await,
        Session::of_link(&service, &service.json("console --tenant acme")).await,
        Session::of_link(&service, &printed(&credentials.link_of_token(&service, TOKEN, "acme"))).await,
        Session::of_link(&service, &credentials.link(&service, 0, &["--tenant", "acme"])).await,
    ];
    for (method, page, form, status) in [
        ("GET", "/admin", "", 303),
        ("GET", "/admin/buckets/acme/own/access", "", 200),
        ("POST", "/admin/keys?tenant=acme", "buckets=own&access=write", 200),
        ("POST", "/admin/buckets/acme/own/open", "access=write", 200),
        ("POST", "/admin/buckets/acme/own/upload?key=new&replace=on", "data", 200),
        ("GET", "/admin/jobs", "", 403),
        ("GET", "/admin/tenants", "", 404),
        ("GET", "/admin/keys?tenant=default", "", 403),
        ("GET", "/admin/buckets/rival/far", "", 403),
        ("POST", "/admin/keys?tenant=rival", "buckets=*&access=read", 403),
        ("POST", "/admin/buckets/rival/far/open", "access=write", 403),
        ("POST", "/admin/buckets/rival/far/upload?key=new", "data", 403),
        ("POST", "/admin/buckets/quota?tenant=acme&id=own", "objects=9", 403),
        ("POST", "/admin/tenants", "name=more", 403),
    ] {
        for (number, session) in sessions.iter().enumerate() {
            assert_eq!(session.send(&service, method, page, form).await.status, status, "session {number}: {method} {page}");
        }
    }
    assert_contains(&service.wait_for_log("console:link of token one@acme"), &["console:link of uid ", "createConsoleLink"]);

    let refused = credentials.link_of_token(&service, TENANT_TOKEN, "rival");
    assert_contains(&(refused.output + &refused.error), &["you have access only to the tenant acme"]);
}

/// K4, ADR 110.
#[tokio::test]
async fn a_tenants_link_needs_no_admin_api_and_ends_with_its_tenant() {
    let service = Service::start_with(&[CONSOLE], &[]);
    // An unset variable in a script must not give a link to the whole store.
    for command in ["console --tenant acme", "console --tenant="] {
        let outcome = service.run(command);
        assert!(outcome.output.is_empty() && outcome.error.contains("tenant"), "{outcome:?}");
    }
    service.text("tenant create acme");
    for (commands, expected) in [
        (["tenant suspend acme --read-only", "tenant resume acme"], (200, 200)),
        (["tenant suspend acme", "tenant resume acme"], (303, 403)),
        (["tenant delete acme", "tenant create acme --reuse-name"], (303, 403)),
    ] {
        let session = Session::of_link(&service, &service.json("console --tenant acme")).await;
        let unused = link_form(&service.json("console --tenant acme"));
        for command in commands {
            service.text(command);
        }
        let sign_in = Session::default().send(&service, "POST", "/admin/sign-in", &unused).await.status;
        assert_eq!((statuses(&service, &[&session]).await[0], sign_in), expected, "{commands:?}");
        assert_eq!(Session::default().send(&service, "POST", "/admin/sign-in", &unused).await.status, 403);
    }
}

/// The form of a request can arrive long after its headers, and its turn later still.
#[tokio::test]
async fn a_request_that_has_waited_ends_with_its_session() {
    let credentials = Credentials::new();
    let service = Service::start_with(&credentials.arguments, &[]);
    let session = Session::of_token(&service, TOKEN).await;
    let form = "buckets=*&access=read&description=late";
    let request = session.request("POST", "/admin/keys?tenant=default", form).replacen("\r\n", "\r\nexpect: 100-continue\r\n", 1);
    let mut stream = tokio::net::TcpStream::connect(console(&service)).await.unwrap();
    stream.write_all(request.strip_suffix(form).unwrap().as_bytes()).await.unwrap();
    // The gateway asks for the form once it has verified the session.
    let mut received = vec![0; 25];
    stream.read_exact(&mut received).await.unwrap();
    assert_eq!(received, b"HTTP/1.1 100 Continue\r\n\r\n");

    credentials.accept_fewer();
    tokio::time::sleep(Duration::from_millis(100)).await;
    stream.write_all(form.as_bytes()).await.unwrap();
    stream.read_to_end(&mut received).await.unwrap();
    assert_contains(&String::from_utf8_lossy(&received), &["HTTP/1.1 401"]);
    assert!(!service.text("key list").contains("late"));
}

#[tokio::test]
async fn an_administrators_zip_download_stops_with_their_token() {
    let credentials = Credentials::new();
    let service = Service::start_with(&credentials.arguments, &[]);
    create_bucket(&service.root, "files").await;
    // The first object exceeds the buffers of the connection, so the download waits in it.
    succeed(&service.root, S3Request::new("PUT", path("files", "a")).body(vec![0; 12 << 20])).await;
    succeed(&service.root, S3Request::new("PUT", path("files", "b")).body("the second object")).await;
    let session = Session::of_token(&service, TOKEN).await;
    assert_eq!(session.send(&service, "POST", "/admin/buckets/default/files/open", "").await.status, 200);
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(64 << 10).unwrap();
    let mut download = socket.connect(console(&service)).await.unwrap();
    download.write_all(session.request("GET", "/admin/buckets/default/files/zip", "").as_bytes()).await.unwrap();
    let mut received = vec![0; 12];
    download.read_exact(&mut received).await.unwrap();
    assert_eq!(received, b"HTTP/1.1 200");

    credentials.accept_fewer();
    // The gateway may rely on its last check of the session for this long.
    tokio::time::sleep(Duration::from_secs(1)).await;
    let _ = download.read_to_end(&mut received).await;
    let end = String::from_utf8_lossy(&received[received.len().saturating_sub(2000)..]);
    assert!(!end.contains("the second object") && !end.ends_with("\r\n0\r\n\r\n"), "{end:?}");
}

const NAME: &str = "x\u{9b}2K\u{202e}y\nz";
const SHOWN: &str = r"x\u{9b}2K\u{202e}y\nz";

#[track_caller]
fn assert_nothing_hidden(what: &str, text: &str) {
    let found = text.lines().find(|line| line.contains(is_hidden) || line.starts_with('z'));
    assert_eq!(found, None, "{what}");
}

#[tokio::test]
async fn terminals_pages_and_logs_show_names_with_escapes() {
    let service = Service::start_with(&[CONSOLE], &[]);
    create_bucket(&service.root, "odd").await;
    let rule = json!({ "ID": NAME, "Status": "Enabled", "Filter": { "Prefix": NAME }, "Expiration": { "Days": 9 } });
    let rules = json!({ "document": json!({ "Rules": [rule] }).to_string() }).to_string();
    assert_eq!(service.post("/v1/buckets/odd/config/lifecycle", &rules).0, 200);
    assert_eq!(service.post("/v1/buckets/odd/public-prefixes", &json!({ "prefixes": [NAME] }).to_string()).0, 200);
    succeed(&service.root, S3Request::new("PUT", path("odd", NAME)).body("a\u{202e}b")).await;
    let key = service.json("key create --whole-tenant --description x\u{202e}y");
    assert_eq!(key["description"], "x\u{202e}y");

    let explain = format!("access explain odd/{NAME}");
    for command in ["bucket show odd", "lifecycle show odd", &explain] {
        assert_contains(&service.text(command), &[SHOWN]);
    }
    let id = key["accessKeyId"].as_str().unwrap();
    for command in
        ["bucket show odd", "lifecycle show odd", &explain, "key list", &format!("key show {id}"), "user show x\u{202e}"]
    {
        for format in ["text", "json"] {
            let outcome = service.run(&format!("{command} --output {format}"));
            assert_nothing_hidden(command, &(outcome.output + &outcome.error));
        }
    }

    // A printed document keeps its meaning.
    let stored = service.json("bucket show odd --document lifecycle");
    let file = service.data.with_file_name("rules");
    for format in ["xml", "json"] {
        let printed = service.text(&format!("bucket show odd --document lifecycle --format {format}"));
        assert!(!printed.contains(['\u{9b}', '\u{202e}']), "{printed}");
        std::fs::write(&file, printed).unwrap();
        service.text(&format!("lifecycle set odd --rules {} --apply", file.display()));
        assert_eq!(service.json("bucket show odd --document lifecycle"), stored);
    }

    let user = Session::of_key(&service, &key).await;
    let administrator = Session::of_link(&service, &service.json("console")).await;
    let object = format!("/buckets/odd/object?key={}", cairn_admin_api::encode(NAME));
    for (session, page, shown) in [
        (&user, "/buckets/odd", SHOWN),
        (&user, &object, r"a\u{202e}b"),
        (&user, "/buckets/odd/lifecycle", SHOWN),
        (&user, "/buckets/odd/access", SHOWN),
        (&administrator, "/admin/keys", r"x\u{202e}y"),
    ] {
        let html = session.send(&service, "GET", page, "").await.text();
        assert!(html.contains(shown) && !html.contains(['\u{9b}', '\u{202e}']), "{page}: {html}");
    }
    assert_nothing_hidden("the log", &service.log());
}
