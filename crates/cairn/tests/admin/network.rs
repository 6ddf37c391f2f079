//! The network API of the real binary: authentication, parity with the socket, limits and error messages (K2).

use std::io;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use cairn_testkit::s3_client::{TestResponse, read_response};
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;

use crate::certificates::{Ca, Files, Kind, connect, self_signed_client};
use crate::common::{Outcome, assert_contains, create_bucket};
use crate::schema;
use crate::service::{Service, WAIT, cairn};

const TOKEN: &str = "0f1e2d3c4b5a69788796a5b4c3d2e1f00f1e2d3c4b5a69788796a5b4c3d2e1f0";
const OTHER_TOKEN: &str = "1f1e2d3c4b5a69788796a5b4c3d2e1f00f1e2d3c4b5a69788796a5b4c3d2e1f0";

/// A gateway whose network API accepts a token and client certificates.
struct Fixture {
    service: Service,
    ca: Ca,
    clients: Ca,
    client: Files,
    tokens: PathBuf,
    directory: tempfile::TempDir,
}

fn write_tokens(file: &Path, text: &str) {
    let new = file.with_extension("new");
    std::fs::write(&new, text).unwrap();
    std::fs::set_permissions(&new, std::fs::Permissions::from_mode(0o600)).unwrap();
    std::fs::rename(new, file).unwrap();
}

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

impl Fixture {
    fn start() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let ca = Ca::new(directory.path(), "ca");
        let clients = Ca::new(directory.path(), "clients");
        let own = ca.issue("service", Kind::Service);
        let client = clients.issue("operator", Kind::Client);
        let tokens = directory.path().join("tokens");
        write_tokens(&tokens, &format!("operator {TOKEN}\n"));
        let options = [
            ("listen", "127.0.0.1:0"),
            ("tls-cert", text(&own.certificate)),
            ("tls-key", text(&own.key)),
            ("token-file", text(&tokens)),
            ("client-ca", text(&clients.file)),
        ];
        let arguments: Vec<String> = options.iter().map(|(name, value)| format!("--admin-api-{name}={value}")).collect();
        let service = Service::start_with(&arguments, &[]);
        Self { service, ca, clients, client, tokens, directory }
    }

    fn address(&self) -> SocketAddr {
        self.service.network.unwrap()
    }

    /// A `cairn admin` command for the network API, without credentials.
    fn command(&self, line: &str) -> Command {
        let mut command = cairn(self.directory.path());
        command.args(["admin", "--admin-endpoint", &format!("https://{}", self.address()), "--ca-cert"]);
        command.arg(&self.ca.file).args(line.split(' '));
        command
    }

    /// Runs a command with the token.
    fn run(&self, line: &str) -> Outcome {
        Outcome::of(self.command(line).arg("--token-file").arg(&self.tokens))
    }

    fn run_with_certificate(&self, line: &str, files: &Files) -> Outcome {
        Outcome::of(self.command(line).arg("--client-cert").arg(&files.certificate).arg("--client-key").arg(&files.key))
    }

    async fn connect(&self, client: Option<&Files>) -> io::Result<TlsStream<TcpStream>> {
        connect(self.address(), &self.ca.file, client, &[]).await
    }

    async fn send(&self, client: Option<&Files>, request: &str) -> io::Result<TestResponse> {
        let mut stream = BufReader::new(self.connect(client).await?);
        // The server may respond and close before it has read everything.
        let _ = stream.write_all(request.as_bytes()).await;
        let _ = stream.flush().await;
        read_response(&mut stream, false).await
    }
}

fn request(method: &str, path: &str, headers: &str, body: &str) -> String {
    format!("{method} {path} HTTP/1.1\r\nhost: localhost\r\ncontent-length: {}\r\n{headers}\r\n{body}", body.len())
}

fn bearer(token: &str) -> String {
    format!("authorization: Bearer {token}\r\n")
}

/// Every documented operation with a plausible body, and some unknown paths and methods.
fn all_routes(document: &Value) -> Vec<(String, String, &'static str)> {
    let mut routes = Vec::new();
    for (path, operations) in document["paths"].as_object().unwrap() {
        for method in operations.as_object().unwrap().keys() {
            let body = match (method.as_str(), path.as_str()) {
                ("post", "/v1/keys") => r#"{"grants":[{"scope":"store","access":"administer"}]}"#,
                ("post", _) => r#"{"name":"anonymous"}"#,
                _ => "",
            };
            routes.push((method.to_uppercase(), path.replace("{name}", "default").replace(['{', '}'], ""), body));
        }
    }
    assert!(routes.len() >= 13, "{routes:?}");
    for (method, path) in
        [("GET", "/"), ("GET", "/v2/zones"), ("GET", "/healthz"), ("OPTIONS", "*"), ("PUT", "/v1/keys"), ("GET", "/v1/%zz")]
    {
        routes.push((method.to_owned(), path.to_owned(), ""));
    }
    routes
}

fn state(fixture: &Fixture) -> String {
    ["tenant list", "account list", "key list", "bucket list"]
        .map(|line| fixture.service.text(&format!("{line} --output json")))
        .concat()
}

// K2: the network API requires TLS, and a token or a client certificate.
#[tokio::test]
async fn every_route_requires_credentials() {
    let fixture = Fixture::start();
    let before = state(&fixture);
    let document: Value = serde_json::from_str(&fixture.service.text("openapi")).unwrap();
    let bad_headers = [
        String::new(),
        bearer(OTHER_TOKEN),
        bearer(&TOKEN[..63]),
        bearer(&format!("{TOKEN}0")),
        bearer(""),
        format!("authorization: Basic {TOKEN}\r\n"),
        bearer(TOKEN) + &bearer(TOKEN),
        format!("x-token: {TOKEN}\r\ncookie: token={TOKEN}\r\n"),
    ];
    let mut statuses = Vec::new();
    for (method, path, body) in all_routes(&document) {
        for headers in &bad_headers {
            let response = fixture.send(None, &request(&method, &path, headers, body)).await.unwrap();
            // The rate limit sets in at some point, but no request gets through.
            assert!(matches!(response.status, 401 | 429), "{method} {path} {headers:?}: {}", response.text());
            assert_eq!(response.header("connection"), Some("close"), "{method} {path}");
            assert!(response.header("server").is_none() && !response.text().contains(&TOKEN[..8]), "{}", response.text());
            statuses.push(response.status);
        }
        // Even a valid token is rejected without TLS.
        let mut stream = BufReader::new(TcpStream::connect(fixture.address()).await.unwrap());
        stream.write_all(request(&method, &path, &bearer(TOKEN), body).as_bytes()).await.unwrap();
        let response = read_response(&mut stream, false).await.unwrap();
        assert_eq!(response.status, 400, "{method} {path}");
        assert!(response.text().contains("requires TLS: use https://"), "{}", response.text());
    }
    assert!(statuses[..10].iter().all(|status| *status == 401), "{statuses:?}");
    assert!(statuses.contains(&429), "{} failures in a row were not rate limited", statuses.len());

    // Invalid certificates: from another CA, self-signed, expired, for a server, and from the server's CA.
    let others = Ca::new(fixture.directory.path(), "others");
    let bad = [
        ("another CA's", others.issue("operator", Kind::Client), "was not issued by the CA"),
        ("self-signed", self_signed_client(fixture.directory.path()), "was not issued by the CA"),
        ("expired", fixture.clients.issue("former", Kind::ExpiredClient), "has expired"),
        ("a service's", fixture.clients.issue("server", Kind::Service), "not meant for client authentication"),
        ("the service's own", fixture.ca.issue("client", Kind::Client), "was not issued by the CA"),
    ];
    for (which, files, expected_text) in &bad {
        for (method, path, body) in all_routes(&document) {
            // A valid token does not make up for the certificate.
            let response = fixture.send(Some(files), &request(&method, &path, &bearer(TOKEN), body)).await;
            assert!(response.is_err(), "{which}: {method} {path}: {}", response.unwrap().text());
        }
        let outcome = fixture.run_with_certificate("zone status", files);
        assert_eq!((outcome.code, outcome.output.as_str()), (1, ""), "{which}");
        assert_contains(&outcome.error, &["rejected the client certificate", expected_text]);
    }

    // Valid credentials still work, and nothing was changed.
    assert_eq!(fixture.run("zone status").code, 0, "{}", fixture.run("zone status").error);
    assert_eq!(fixture.run_with_certificate("zone status", &fixture.client).code, 0);
    assert_eq!(state(&fixture), before);
    fixture.service.wait_for_log("the token is not valid");
    let log = fixture.service.wait_for_log_count("administration: refused", 10);
    let refused = log.matches("administration: refused").count();
    assert!((10..statuses.len()).contains(&refused), "{refused} of {} failures are in the log", statuses.len());
    assert!(log.contains("from=127.0.0.1:") && log.contains("the token is not valid"), "{log}");
    for secret in [&TOKEN[..16], &OTHER_TOKEN[..16]] {
        assert!(!log.contains(secret), "{log}");
    }
}

/// Asserts that a response matches the operation's schema.
fn assert_matches_schema(document: &Value, operation: &Value, response: &TestResponse) {
    let body: Value = serde_json::from_str(&response.text()).unwrap();
    let printed = &operation["responses"][response.status.to_string()];
    let printed = printed["$ref"].as_str().map_or(printed, |reference| document.pointer(&reference[1..]).unwrap());
    let schema = &printed["content"]["application/json"]["schema"];
    schema::check(document, schema, &body)
        .unwrap_or_else(|error| panic!("{} returned {}: {error}: {body}", operation["operationId"], response.status));
}

#[tokio::test]
async fn commands_behave_the_same_over_the_network_and_the_socket() {
    let fixture = Fixture::start();
    create_bucket(&fixture.service.root, "photos").await;
    let by_token = |line: &str| fixture.run(line);
    let by_certificate = |line: &str| fixture.run_with_certificate(line, &fixture.client);
    let by_socket = |line: &str| fixture.service.run(line);
    // Masks the values that differ between runs.
    let plain = |text: &str, values: &[String]| values.iter().fold(text.to_owned(), |text, value| text.replace(value, "…"));

    // Each transport runs the same commands with different names.
    let mut printed = Vec::new();
    for (transport, run) in [("s", &by_socket as &dyn Fn(&str) -> Outcome), ("t", &by_token), ("c", &by_certificate)] {
        let mut outcome = Vec::new();
        let mut done = |line: &str| {
            outcome.push(run(line));
            outcome[outcome.len() - 1].output.clone()
        };
        done(&format!("tenant create tenant-{transport} --uid 1"));
        done(&format!("tenant create tenant-{transport}"));
        let created = done(&format!("account create team-{transport} --tenant tenant-{transport}"));
        let account = created.lines().last().unwrap().to_owned();
        let number = cairn_types::AccountId::parse(&account).unwrap().number().to_string();
        let key = run(&format!("key create --whole-tenant --read-only --tenant tenant-{transport} --output json"));
        let key: Value = serde_json::from_str(&key.output).unwrap_or_else(|_| panic!("{}", key.error));
        let id = key["accessKeyId"].as_str().unwrap().to_owned();
        assert_eq!(key["secretAccessKey"].as_str().unwrap().len(), 40);
        done(&format!(
            "key import --whole-tenant --tenant tenant-{transport} --access-key-id OLD-{transport} --secret-access-key imported-secret"
        ));
        done("key create --bucket missing");
        done(&format!("key delete {id}"));
        done(&format!("key delete {id}"));
        done(&format!("tenant delete tenant-{transport}"));
        done(&format!("account delete {account}"));
        done(&format!("account delete {account}"));
        done("account delete 12");
        // A suggested command selects the store as the caller did.
        let suggested = outcome[outcome.len() - 1].error.split_once("`cairn admin account list").unwrap().1;
        let store = suggested.split_once('`').unwrap().0.to_owned();
        assert!(store.starts_with(if transport == "s" { " --data " } else { " --admin-endpoint " }), "{store}");
        let values =
            [store, format!("tenant-{transport}"), format!("team-{transport}"), format!("OLD-{transport}"), account, number, id];
        let lines = outcome.iter().map(|outcome| (outcome.code, plain(&outcome.output, &values), plain(&outcome.error, &values)));
        printed.push(lines.collect::<Vec<_>>());
    }
    assert!(printed[0].iter().any(|(code, ..)| *code == 0) && printed[0].iter().any(|(code, ..)| *code == 1));
    assert_eq!(printed[0], printed[1]);
    assert_eq!(printed[0], printed[2]);

    for form in ["text", "json"] {
        for line in [
            "tenant list",
            "account list",
            "account list --tenant tenant-t",
            "key list",
            "key list --tenant tenant-c",
            "bucket list",
        ] {
            let line = format!("{line} --output {form}");
            let socket = by_socket(&line);
            let token = by_token(&line);
            let certificate = by_certificate(&line);
            assert!(socket.code == 0 && !socket.output.is_empty(), "{line}: {}", socket.error);
            assert_eq!((&socket.output, socket.code), (&token.output, token.code), "{line}");
            assert_eq!((&socket.output, socket.code), (&certificate.output, certificate.code), "{line}");
        }
    }
    let store = |outcome: Outcome| {
        serde_json::from_str::<Value>(&outcome.output).unwrap_or_else(|_| panic!("{}", outcome.error))["store"].clone()
    };
    assert_eq!(store(by_token("zone status --output json")), store(by_socket("zone status --output json")));
    assert!(by_certificate("zone status").output.contains("voting"));

    // Responses match the OpenAPI document.
    let document: Value = serde_json::from_str(&by_socket("openapi").output).unwrap();
    for (path, operations) in document["paths"].as_object().unwrap() {
        let Some(operation) = operations.get("get") else { continue };
        let response = fixture.send(None, &request("GET", &path.replace("{name}", "photos"), &bearer(TOKEN), "")).await.unwrap();
        assert_matches_schema(&document, operation, &response);
    }
    for (path, body) in [
        ("/v1/tenants", r#"{"name":"one-more","uid":"1-2"}"#),
        ("/v1/tenants", r#"{"name":"one-more"}"#),
        ("/v1/accounts", r#"{"name":"one-more"}"#),
        ("/v1/keys", r#"{"grants":[{"scope":"bucket","bucket":"photos","access":"read"}],"description":"made"}"#),
        ("/v1/keys", r#"{"grants":[]}"#),
        ("/v1/audit", r#"{"bytesPerSecond":1000000,"settleSeconds":60}"#),
    ] {
        let response = fixture.send(None, &request("POST", path, &bearer(TOKEN), body)).await.unwrap();
        let operation = &document["paths"][path]["post"];
        assert_matches_schema(&document, operation, &response);
        if response.status == 200 {
            let schema = &operation["requestBody"]["content"]["application/json"]["schema"];
            schema::check(&document, schema, &serde_json::from_str(body).unwrap()).unwrap();
        }
    }

    // The served document is the printed one, and the audit log names each caller.
    let served = fixture.send(None, &request("GET", "/v1/openapi.json", &bearer(TOKEN), "")).await.unwrap();
    assert_eq!((served.status, served.header("content-type")), (200, Some("application/json")));
    assert_eq!(serde_json::from_str::<Value>(&served.text()).unwrap(), document);
    for (who, expected) in [("token=\"operator\"", 10), ("certificate=\"", 6), ("uid=", 6)] {
        let changes = |log: &str| log.lines().filter(|line| line.contains("administration: done") && line.contains(who)).count();
        let complete_log = async || Some(fixture.service.log()).filter(|log| changes(log) >= expected);
        let log = WAIT.until("the changes are logged", complete_log).await;
        assert_eq!(changes(&log), expected, "{who} in {log}");
    }
    let log = fixture.service.log();
    assert!(!log.contains("imported-secret") && !log.contains(&TOKEN[..16]), "{log}");
}

#[tokio::test]
async fn connection_errors_explain_the_cause() {
    let directory = tempfile::tempdir().unwrap();
    let ca = Ca::new(directory.path(), "ca");
    let others = Ca::new(directory.path(), "others");
    let own = ca.issue("service", Kind::Service);
    // The API uses the S3 certificate, and the tokens come from the environment.
    let arguments = ["--tls-cert", text(&own.certificate), "--tls-key", text(&own.key), "--admin-api-listen", "0.0.0.0:0"];
    let service = Service::start_with(&arguments, &[("CAIRN_ADMIN_API_TOKEN", &format!("first {TOKEN}\n{OTHER_TOKEN}"))]);
    let network = SocketAddr::from(([127, 0, 0, 1], service.network.unwrap().port()));
    let zone_status = |endpoint: &str, ca: Option<&Path>, token: &str| {
        let mut command = cairn(directory.path());
        command.args(["admin", "zone", "status", "--admin-endpoint", endpoint]).env("CAIRN_ADMIN_TOKEN", token);
        command.args(ca.into_iter().flat_map(|file| ["--ca-cert", text(file)]));
        Outcome::of(&mut command)
    };
    let endpoint = format!("https://{network}");
    for token in [TOKEN, OTHER_TOKEN] {
        let outcome = zone_status(&endpoint, Some(&ca.file), token);
        assert!(outcome.code == 0 && outcome.output.contains("voting"), "{}", outcome.error);
    }
    let wrong_token = TOKEN.replace('0', "5");
    let free = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    for (endpoint, ca, token, expected_text) in [
        (&endpoint, Some(&ca.file), wrong_token.as_str(), "the token is not valid. Send a token"),
        (&endpoint, Some(&others.file), TOKEN, "is not trusted: its certificate was not issued by a CA in --ca-cert"),
        (&endpoint, None, TOKEN, "not issued by a CA that this machine trusts. Pass the CA certificate with --ca-cert"),
        (
            &format!("https://127.0.0.2:{}", network.port()),
            Some(&ca.file),
            TOKEN,
            "its certificate is not valid for \"127.0.0.2\"",
        ),
        (&format!("https://{free}"), Some(&ca.file), TOKEN, "this is its --admin-api-listen address"),
        (&format!("https://{}", service.health), Some(&ca.file), TOKEN, "it does not use TLS"),
        (&format!("https://{}", service.address), Some(&ca.file), TOKEN, "not an admin API response"),
        (&format!("http://{network}"), Some(&ca.file), TOKEN, "must not be sent without TLS"),
        (&endpoint, Some(&ca.file), "short-secret", "a token needs at least 32 random bytes"),
    ] {
        let outcome = zone_status(endpoint, ca.map(PathBuf::as_path), token);
        assert_eq!((outcome.code, outcome.output.as_str()), (1, ""), "{endpoint} {expected_text}");
        assert!(outcome.error.starts_with("cairn: ") && outcome.error.contains(expected_text), "{expected_text}: {outcome:?}");
        assert!(!outcome.error.contains(&token[..12]), "{}", outcome.error);
    }
    // The certificate is valid for the host name too.
    let by_name = zone_status(&format!("https://localhost:{}", network.port()), Some(&ca.file), TOKEN);
    assert_eq!(by_name.code, 0, "{}", by_name.error);

    // A token file that others can read is rejected.
    let file = directory.path().join("token");
    std::fs::write(&file, TOKEN).unwrap();
    std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o644)).unwrap();
    let outcome = Outcome::of(
        cairn(directory.path()).args(["admin", "zone", "status", "--admin-endpoint", &endpoint, "--token-file"]).arg(&file),
    );
    assert!(outcome.code == 1 && outcome.error.contains("its mode is 0644"), "{}", outcome.error);
}

#[tokio::test]
async fn tokens_and_certificates_are_replaced_while_it_serves() {
    let fixture = Fixture::start();
    let status = async |token: &str| fixture.send(None, &request("GET", "/v1/tenants", &bearer(token), "")).await.unwrap().status;
    assert_eq!((status(TOKEN).await, status(OTHER_TOKEN).await), (200, 401));
    write_tokens(&fixture.tokens, &format!("old {TOKEN}\nnew {OTHER_TOKEN}\n"));
    assert_eq!((status(TOKEN).await, status(OTHER_TOKEN).await), (200, 200));
    // A removed token is rejected at once, even on an open connection.
    let mut stream = BufReader::new(fixture.connect(None).await.unwrap());
    let list = request("GET", "/v1/tenants", &bearer(TOKEN), "");
    stream.write_all(list.as_bytes()).await.unwrap();
    assert_eq!(read_response(&mut stream, false).await.unwrap().status, 200);
    write_tokens(&fixture.tokens, &format!("new {OTHER_TOKEN}\n"));
    stream.write_all(list.as_bytes()).await.unwrap();
    assert_eq!(read_response(&mut stream, false).await.unwrap().status, 401);
    assert_eq!((status(TOKEN).await, status(OTHER_TOKEN).await), (401, 200));

    // An unusable file rejects all tokens instead of keeping the old ones. Certificates still work.
    std::fs::set_permissions(&fixture.tokens, std::fs::Permissions::from_mode(0o644)).unwrap();
    assert_eq!((status(TOKEN).await, status(OTHER_TOKEN).await), (503, 503));
    WAIT.until("the cause is logged", async || fixture.service.log().contains("chmod 600")).await;
    assert_eq!(fixture.run_with_certificate("tenant list", &fixture.client).code, 0);
    write_tokens(&fixture.tokens, &format!("{TOKEN}\n"));
    assert_eq!(status(TOKEN).await, 200);

    // After the CA is replaced, its certificates are rejected, even on an open connection.
    let mut stream = BufReader::new(fixture.connect(Some(&fixture.client)).await.unwrap());
    let list = request("GET", "/v1/tenants", "", "");
    stream.write_all(list.as_bytes()).await.unwrap();
    assert_eq!(read_response(&mut stream, false).await.unwrap().status, 200);
    let old = std::fs::read(&fixture.clients.file).unwrap();
    let others = Ca::new(fixture.directory.path(), "others");
    let other_client = others.issue("operator", Kind::Client);
    std::fs::copy(&others.file, &fixture.clients.file).unwrap();
    stream.write_all(list.as_bytes()).await.unwrap();
    let response = read_response(&mut stream, false).await.unwrap();
    assert_eq!((response.status, response.header("connection")), (503, Some("close")), "{}", response.text());
    assert_eq!(fixture.run_with_certificate("tenant list", &fixture.client).code, 1);
    assert_eq!(fixture.run_with_certificate("tenant list", &other_client).code, 0);

    // An unusable CA file leaves the previous CA in effect.
    std::fs::write(&fixture.clients.file, "no certificate").unwrap();
    assert_eq!(fixture.run_with_certificate("tenant list", &other_client).code, 0);
    WAIT.until("the cause is logged", async || fixture.service.log().contains("cannot reload the TLS certificates")).await;
    std::fs::write(&fixture.clients.file, old).unwrap();
    assert_eq!(fixture.run_with_certificate("tenant list", &fixture.client).code, 0);
}

/// Rewrites a file as a Windows editor saves it.
fn add_bom_and_crlf(file: &Path) {
    let text = std::fs::read_to_string(file).unwrap();
    std::fs::write(file, format!("\u{feff}{}", text.replace('\n', "\r\n"))).unwrap();
}

#[test]
fn token_and_pem_files_may_have_a_bom_and_crlf() {
    let fixture = Fixture::start();
    // The gateway rereads the token file for every request, so this covers both sides.
    for file in [&fixture.tokens, &fixture.ca.file, &fixture.client.certificate, &fixture.client.key] {
        add_bom_and_crlf(file);
    }
    let by_variable = Outcome::of(fixture.command("tenant list").env("CAIRN_ADMIN_TOKEN", format!("\u{feff}{TOKEN}\r")));
    let blank_variable = Outcome::of(
        (fixture.command("tenant list").env("CAIRN_ADMIN_TOKEN", "").env("CAIRN_ADMIN_CLIENT_CERT", &fixture.client.certificate))
            .env("CAIRN_ADMIN_CLIENT_KEY", &fixture.client.key),
    );
    for outcome in
        [fixture.run("tenant list"), fixture.run_with_certificate("tenant list", &fixture.client), by_variable, blank_variable]
    {
        assert!(outcome.code == 0 && outcome.output.contains("default"), "{outcome:?}");
    }
}

#[test]
fn an_unusable_credential_is_reported_with_its_flag_and_variable() {
    let directory = tempfile::tempdir().unwrap();
    let ca = Ca::new(directory.path(), "ca");
    let client = ca.issue("client", Kind::Client);
    let other = ca.issue("other", Kind::Client);
    let missing = directory.path().join("missing");
    for (flag, variable, value, cause) in [
        ("--token-file", "CAIRN_ADMIN_TOKEN_FILE", text(&missing), "missing cannot be read"),
        ("--ca-cert", "CAIRN_ADMIN_CA_CERT", text(&client.key), "it holds no certificate"),
        ("--client-cert", "CAIRN_ADMIN_CLIENT_CERT", text(&missing), "missing cannot be read"),
        ("--client-key", "CAIRN_ADMIN_CLIENT_KEY", text(&client.certificate), "it holds no private key"),
        ("--client-key", "CAIRN_ADMIN_CLIENT_KEY", text(&other.key), "it is not the private key of"),
        ("--admin-endpoint", "CAIRN_ADMIN_ENDPOINT", "https://me:hunter2@localhost", "password"),
    ] {
        let mut command = cairn(directory.path());
        command.args(["admin", "zone", "status"]).env("CAIRN_ADMIN_ENDPOINT", "https://localhost:1");
        command.env("CAIRN_ADMIN_CLIENT_CERT", &client.certificate).env("CAIRN_ADMIN_CLIENT_KEY", &client.key);
        let outcome = Outcome::of(command.env(variable, value));
        assert_eq!(outcome.code, 1, "{outcome:?}");
        assert_contains(&outcome.error, &[&format!("{flag} ({variable})"), cause]);
        assert!(!outcome.error.contains("hunter2"), "{outcome:?}");
    }
}

/// Opens the maximum number of idle connections, and returns them with whether one more was closed unanswered. Idle connections
/// time out after 10 s, so a slow machine gets several attempts.
async fn one_too_many(fixture: &Fixture) -> (Vec<TcpStream>, bool) {
    let mut many = Vec::new();
    for _ in 0..5 {
        many.clear();
        for _ in 0..32 {
            many.push(TcpStream::connect(fixture.address()).await.unwrap());
        }
        let mut last = TcpStream::connect(fixture.address()).await.unwrap();
        let _ = last.write_all(b"GET / HTTP/1.1\r\n\r\n").await;
        let mut response = Vec::new();
        let _ = last.read_to_end(&mut response).await;
        if response.is_empty() {
            return (many, true);
        }
    }
    (many, false)
}

#[tokio::test]
async fn large_requests_and_slow_clients_are_bounded() {
    let fixture = Fixture::start();
    let post = |body: &str| request("POST", "/v1/tenants", &bearer(TOKEN), body);
    let large = fixture.send(None, &post(&format!(r#"{{"name":"{}"}}"#, "a".repeat(70_000)))).await.unwrap();
    assert_eq!(large.status, 413, "{}", large.text());
    for headers in ["x: y\r\n".repeat(100), format!("x: {}\r\n", "y".repeat(20 << 10))] {
        let response = fixture.send(None, &request("GET", "/v1/zones", &(bearer(TOKEN) + &headers), "")).await.unwrap();
        assert_eq!(response.status, 431, "{}", response.text());
    }
    // An unauthenticated request is rejected before its body is read.
    let mut stream = BufReader::new(fixture.connect(None).await.unwrap());
    stream.write_all(b"POST /v1/tenants HTTP/1.1\r\nhost: x\r\ncontent-length: 60000\r\n\r\n").await.unwrap();
    assert_eq!(read_response(&mut stream, false).await.unwrap().status, 401);

    // The gateway closes connections that stall before or in the handshake, the headers or the body.
    let mut silent = TcpStream::connect(fixture.address()).await.unwrap();
    let mut halting = TcpStream::connect(fixture.address()).await.unwrap();
    halting.write_all(&[22, 3, 1, 2, 0, 1]).await.unwrap();
    let mut idle = fixture.connect(None).await.unwrap();
    let mut in_head = fixture.connect(None).await.unwrap();
    in_head.write_all(b"GET /v1/zones HTTP/1.1\r\nhost:").await.unwrap();
    let mut in_body = fixture.connect(None).await.unwrap();
    let head = format!("POST /v1/tenants HTTP/1.1\r\nhost: x\r\ncontent-length: 100\r\n{}\r\n{{\"name\":", bearer(TOKEN));
    in_body.write_all(head.as_bytes()).await.unwrap();
    // Other clients are served meanwhile, up to the limit per source.
    assert_eq!(fixture.run("tenant list").code, 0);
    let (many, was_closed) = one_too_many(&fixture).await;
    assert!(was_closed, "more than 32 connections of one source are held");
    let ended = async {
        let mut rest = Vec::new();
        let _ = silent.read_to_end(&mut rest).await;
        let _ = halting.read_to_end(&mut rest).await;
        let _ = idle.read_to_end(&mut rest).await;
        let _ = in_head.read_to_end(&mut rest).await;
        let mut response = Vec::new();
        let _ = in_body.read_to_end(&mut response).await;
        let response = String::from_utf8_lossy(&response).into_owned();
        assert!(response.starts_with("HTTP/1.1 400 ") && response.contains("took too long to arrive"), "{response}");
        for mut stream in many {
            let _ = stream.read_to_end(&mut rest).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(120), ended).await.expect("slow connections are held for ever");
    WAIT.until("connections are accepted again", async || fixture.run("tenant list").code == 0).await;
    assert_eq!(fixture.service.json("tenant list")["items"].as_array().unwrap().len(), 1, "nothing was created");
}

#[tokio::test]
async fn shutdown_finishes_a_request_in_progress() {
    let fixture = Fixture::start();
    let mut stream = BufReader::new(fixture.connect(None).await.unwrap());
    let body = r#"{"name":"last"}"#;
    let post = request("POST", "/v1/tenants", &bearer(TOKEN), body);
    let (head, rest) = post.split_at(post.len() - 5);
    stream.write_all(head.as_bytes()).await.unwrap();
    let mut idle = fixture.connect(None).await.unwrap();
    let mut silent = TcpStream::connect(fixture.address()).await.unwrap();
    // Once a later request is served, the gateway has read the headers of the first.
    assert_eq!(fixture.run("tenant list").code, 0);
    fixture.service.gateway.begin_to_stop();
    // Idle connections close when the listener has seen the shutdown.
    let mut nothing = Vec::new();
    let _ = idle.read_to_end(&mut nothing).await;
    stream.write_all(rest.as_bytes()).await.unwrap();
    let response = read_response(&mut stream, false).await.unwrap();
    assert_eq!((response.status, response.header("connection")), (200, Some("close")), "{}", response.text());
    let _ = silent.read_to_end(&mut nothing).await;
    assert!(nothing.is_empty());
    fixture.service.stop();
}
