//! `--ignore-existing`: a script can run again, and the option hides no other failure.

use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::process::{Child, Stdio};
use std::time::Duration;

use cairn_testkit::s3_client::{S3Request, path};
use serde_json::{Value, json};

use crate::common::{Outcome, assert_contains, isolated};
use crate::service::{CAIRN, Service, cairn, succeed};

const GUIDE: &str = include_str!("../../../../docs/how-to/setup-scripts.md");
const SECRET: &str = "a-secret-of-the-application";

/// Saves a file beside the data directory, and returns its path.
pub fn save(service: &Service, name: &str, content: &impl ToString) -> String {
    let file = service.data.with_file_name(name);
    std::fs::write(&file, content.to_string()).unwrap();
    file.display().to_string()
}

/// A webhook that rejects its test event, which is only a warning.
pub fn webhook(service: &Service) -> String {
    format!("http://{}/events", service.health)
}

pub fn public_policy(bucket: &str) -> Value {
    let resource = format!("arn:aws:s3:::{bucket}/*");
    json!({ "Statement": [{ "Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": resource }] })
}

pub fn user_policy(action: &str) -> Value {
    json!({ "Statement": [{ "Effect": "Allow", "Action": action, "Resource": "arn:aws:s3:::uploads/*" }] })
}

fn cors(origin: &str) -> Value {
    json!({ "CORSRules": [{ "AllowedOrigins": [origin], "AllowedMethods": ["PUT"] }] })
}

fn start_script(service: &Service) -> Child {
    let script = GUIDE.split("```sh\n").nth(1).unwrap().split("```").next().unwrap();
    let mut shell = isolated("/bin/sh", &service.data);
    shell.args(["-c", script]).current_dir(service.data.parent().unwrap());
    shell.env("PATH", Path::new(CAIRN).parent().unwrap()).env("CAIRN_DATA", &service.data).env("WEBHOOK_URL", webhook(service));
    shell.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap()
}

/// Asserts success, and returns standard error.
fn finish(script: Child) -> String {
    let ended = script.wait_with_output().unwrap();
    let error = String::from_utf8(ended.stderr).unwrap();
    assert!(ended.status.success(), "{error}");
    error
}

#[test]
fn the_script_of_the_guide_runs_twice_at_once_and_again() {
    let service = Service::start();
    save(&service, "cors.json", &cors("https://app.example"));
    save(&service, "bucket-policy.json", &public_policy("uploads"));
    save(&service, "readers.json", &json!({ "PolicyVersion": { "Document": user_policy("s3:GetObject") } }));
    save(&service, "webhook-secret", &"whsec_MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=");
    save(&service, "app-secret", &SECRET);
    for script in [start_script(&service), start_script(&service)] {
        finish(script);
    }
    let state = || ["bucket show uploads", "key list", "user list", "policy list", "remote list"].map(|line| service.json(line));
    let before = state();
    let error = finish(start_script(&service));
    assert!(!error.contains("Warning"), "{error}");
    assert_eq!(state(), before);
    let [bucket, keys, ..] = before;
    assert_eq!(keys["items"].as_array().unwrap().len(), 3, "the root key and two others: {keys}");
    assert_eq!(bucket["quota"]["bytes"], 10_000_000_000_u64);
    assert_eq!(bucket["settings"]["documents"]["notification"].as_str().unwrap().matches("app-events").count(), 1);
    let saved = std::fs::read_to_string(service.data.with_file_name("reports.key")).unwrap();
    assert_eq!(saved.matches("aws_secret_access_key").count(), 1);
}

#[test]
fn a_second_creation_fails_only_without_the_option() {
    let service = Service::start_with(&["--oidc-issuer", "https://127.0.0.1:1", "--oidc-audience", "cairn"], &[]);
    let policy = save(&service, "policy.json", &user_policy("s3:GetObject"));
    for line in [
        "tenant create acme --buckets 1 --size 1TB --max-retention 30d",
        "account create billing --tenant acme",
        "bucket create uploads --tenant acme --account billing --requests 5",
        "kms create invoices --tenant acme",
        &format!("policy create readers {policy} --tenant acme"),
        "group create web --attach readers --tenant acme",
        "user create app --group web --tenant acme",
        &format!("role create job --subject a --bucket uploads --policy {policy} --account billing --tenant acme"),
        &format!("key import --bucket uploads --tenant acme --expires 9d --access-key-id APP --secret-access-key {SECRET}"),
    ] {
        service.text(line);
        assert_eq!(service.run(line).code, 1, "{line}");
        let again = service.run(&format!("{line} --ignore-existing --json"));
        assert!(again.code == 0 && again.error.is_empty(), "{line}: {again:?}");
        assert!(serde_json::from_str::<Value>(&again.output).unwrap()["created"].is_string(), "{line}: {again:?}");
    }
    service.assert_fails("tenant create acme", 1, &["--ignore-existing"]);
    service.text("kms disable invoices --tenant acme");
    service.text("user disable app --tenant acme");
    for (line, cause) in [
        ("bucket create uploads --tenant acme", "belongs to the account billing"),
        ("bucket create second --tenant acme", "bucket quota"),
        ("bucket create uploads --tenant missing", "no tenant"),
        ("tenant create acme --uid 1-2", "another --uid"),
        ("kms create invoices --tenant acme", "is disabled"),
        ("user create app --tenant acme", "is disabled"),
        ("role create job --subject b --bucket uploads --tenant acme", "trusts other tokens"),
        ("role create job --subject a --bucket uploads --tenant acme", "other permissions"),
        (&format!("policy create AmazonS3FullAccess {policy}"), "built"),
    ] {
        service.assert_fails(&format!("{line} --ignore-existing"), 1, &[cause]);
    }
    service.text("tenant suspend acme");
    service.assert_fails("tenant create acme --ignore-existing", 1, &["is suspended"]);
}

#[tokio::test]
async fn a_key_is_accepted_only_if_it_is_the_same_and_works() {
    let service = Service::with_bucket("uploads").await;
    service.text("tenant create acme");
    service.text("account create billing");
    let import = |rest: &str| format!("key import --ignore-existing --access-key-id APP --secret-access-key {SECRET}{rest}");
    service.text(&import(" --bucket uploads"));
    for (rest, cause) in [
        ("-2 --bucket uploads", "another secret"),
        (" --bucket uploads --read-only", "other permissions"),
        (" --bucket uploads --prefix a/", "other permissions"),
        (" --whole-tenant", "other permissions"),
        (" --bucket uploads --account billing", "another owner"),
        (" --bucket uploads --expires 1d", "another expiry"),
        (" --whole-tenant --tenant acme", "not a key of the tenant acme"),
    ] {
        service.assert_fails(&import(rest), 1, &[cause]);
    }
    service.text("key disable APP");
    service.assert_fails(&import(" --bucket uploads"), 1, &["is disabled"]);
    assert_eq!(service.json("key show APP")["enabled"], false);

    service.assert_fails("key create --bucket uploads --ignore-existing", 2, &["--description"]);
    service.assert_fails("key create --bucket uploads --ignore-existing --description=", 1, &["must not be empty"]);
    let create = "key create --whole-tenant --ignore-existing --expires 2099-01-31 --description web";
    let made = service.json(create);
    for other in ["-2", " --tenant acme"] {
        assert!(service.json(&format!("{create}{other}"))["secretAccessKey"].is_string());
    }
    let again = service.json(create);
    assert!(again["accessKeyId"] == made["accessKeyId"] && again.get("secretAccessKey").is_none(), "{again}");
    assert_eq!(service.text(create), "");
    service.assert_fails(&format!("{create} --read-only"), 1, &["other permissions"]);
}

#[tokio::test]
async fn a_difference_is_reported_and_widens_no_access() {
    let service = Service::start();
    let policy = save(&service, "public.json", &public_policy("uploads"));
    let rules = save(&service, "cors.json", &cors("https://a.example"));
    let create = format!("bucket create uploads --size 1GiB --cors {rules} --policy {policy}");
    let remote = format!("remote create events --webhook {}", webhook(&service));
    let readers = format!("policy create readers {}", save(&service, "readers.json", &user_policy("s3:GetObject")));
    for line in [create.as_str(), &remote, &readers, "user create app", "tenant create acme --size 1TB"] {
        service.text(line);
    }
    assert_eq!(service.run(&format!("{create} --ignore-existing")).error, "");
    service.text("bucket set uploads --policy none --size 2GiB");
    // A bucket that is in use was not left unfinished.
    succeed(&service.root, S3Request::new("PUT", path("uploads", "a")).body("a")).await;
    save(&service, "cors.json", &cors("*"));
    save(&service, "readers.json", &user_policy("s3:*"));
    let state = || ["bucket show uploads", "user list", "policy show readers", "remote list"].map(|line| service.json(line));
    let before = state();
    for (line, command) in [
        (create.as_str(), &*format!("bucket set uploads --size 1GiB --cors {rules} --policy {policy} --data")),
        ("bucket create uploads --notify events", "bucket set uploads --notify events"),
        ("tenant create acme --size none", "tenant set acme --size none"),
        ("user create app --attach readers", "user set app --attach readers"),
        (&format!("{remote} --tenant acme"), "remote set events --tenant acme"),
    ] {
        let outcome = service.run(&format!("{line} --ignore-existing"));
        assert!(outcome.code == 0 && outcome.error.contains(command), "{line}: {outcome:?}");
    }
    service.assert_fails(&format!("{remote}/other --ignore-existing"), 1, &["other connection settings"]);
    service.assert_fails(&format!("{readers} --ignore-existing"), 1, &["has another text", "policy set readers /"]);
    assert_eq!(state(), before);
    assert_contains(&service.run("bucket create uploads --objects 1 --ignore-existing").error, &["--objects 1"]);
    assert_eq!(service.json("bucket show uploads")["quota"].get("objects"), None);
}

/// Passes one request on to the gateway, unless it changes this path.
fn relay(service: &Service, stream: &UnixStream, failing: &str) {
    let mut reader = BufReader::new(stream);
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        assert_ne!(reader.read_line(&mut head).unwrap(), 0, "{head}");
    }
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")).map_or(0, |text| text.parse().unwrap());
    let mut body = String::new();
    reader.take(length).read_to_string(&mut body).unwrap();
    let (status, body) = if head.starts_with(&format!("POST /v1/buckets/uploads/{failing}")) {
        (503, json!({ "code": "Unavailable", "message": "the catalog is down" }).to_string())
    } else {
        service.exchange(&(head.replacen("\r\n", "\r\nconnection: close\r\n", 1) + &body))
    };
    let response = format!("HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    { stream }.write_all(response.as_bytes()).unwrap();
}

/// Runs a command of which one step fails.
fn interrupted(service: &Service, line: &str, failing: &str) -> Outcome {
    let data = tempfile::tempdir().unwrap();
    let listener = UnixListener::bind(data.path().join("admin.sock")).unwrap();
    listener.set_nonblocking(true).unwrap();
    let mut command = cairn(data.path());
    command.args(["admin", "--data"]).arg(data.path()).args(line.split(' '));
    let mut child = command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
    while child.try_wait().unwrap().is_none() {
        match listener.accept() {
            Ok((stream, _)) => relay(service, &stream, failing),
            Err(_) => std::thread::sleep(Duration::from_millis(5)),
        }
    }
    let ended = child.wait_with_output().unwrap();
    Outcome { code: ended.status.code().unwrap(), output: String::new(), error: String::from_utf8(ended.stderr).unwrap() }
}

#[test]
fn a_creation_that_fails_halfway_is_undone_or_completed() {
    let service = Service::start();
    let rules = save(&service, "cors.json", &cors("https://a.example"));
    let create = format!("bucket create uploads --size 1GiB --versioning on --cors {rules}");
    let policy = save(&service, "public.json", &public_policy("uploads"));
    for line in [&create, &format!("{create} --policy {policy}")] {
        let outcome = interrupted(&service, line, "config/cors");
        assert!(outcome.code == 1 && outcome.error.contains("was deleted again"), "{outcome:?}");
        assert_eq!(service.json("bucket list")["items"], json!([]));
    }
    let create = format!("{create} --ignore-existing");
    assert_contains(&interrupted(&service, &create, "quota").error, &["the catalog is down", "the new bucket"]);
    assert_contains(&service.text(&create), &["already exists", "--size 1GiB"]);
    let bucket = service.json("bucket show uploads");
    assert!(bucket["quota"]["bytes"] == 1 << 30 && bucket["versioning"] == "enabled", "{bucket}");
    assert!(bucket["settings"]["documents"]["cors"].is_string(), "{bucket}");

    // Another copy of the script may use the bucket, so it stays. The next run must not build on it.
    service.text("bucket delete uploads");
    let create = format!("{create} --policy {policy}");
    assert_eq!(interrupted(&service, &create, "config/policy").code, 1);
    service.assert_fails(&create, 1, &["has no policy", "bucket set uploads --policy FILE"]);
}

#[test]
fn an_import_can_be_started_again() {
    let source = Service::start();
    source.text("bucket create photos");
    let service = Service::start();
    let credentials = source.data.join("root-credentials");
    let remote = format!("remote create old --s3 http://{} --credentials {}", source.address, credentials.display());
    for _ in 0..2 {
        service.text(&format!("{remote} --ignore-existing"));
        assert_eq!(service.json("import start old --ignore-existing")["items"][0]["bucket"], "photos");
    }
    assert_contains(&service.run("import start old --bandwidth 1MiB --ignore-existing").error, &["old/photos --bandwidth 1MiB"]);
    source.text("bucket create taken");
    service.text("bucket create taken");
    service.assert_fails("import start old --ignore-existing", 1, &["taken"]);

    let users = |secret: &str| {
        let identity =
            json!({ "name": "app", "credentials": [{ "accessKey": "APP", "secretKey": secret }], "actions": ["Read"] });
        format!("import users {}", save(&service, "s3.json", &json!({ "identities": [identity] })))
    };
    for _ in 0..2 {
        service.text(&format!("{} --ignore-existing", users(SECRET)));
    }
    let changed = users("another-secret-of-the-application");
    service.text(&changed);
    service.assert_fails(&format!("{changed} --ignore-existing"), 1, &["conflicts"]);
}
