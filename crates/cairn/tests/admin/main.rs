//! Tests of the real binary: the permissions of access keys, who may administer, and the errors of the admin API.

mod abandoned;
mod advice;
mod audit;
mod audit_log;
mod backup;
mod broken_log;
mod bucket_list;
mod certificates;
mod command_line;
#[path = "../common/mod.rs"]
mod common;
mod console;
mod containers;
mod copies;
mod doctor;
mod documents;
mod encryption;
mod everyday;
mod explain;
mod generations;
mod jobs;
mod metrics;
mod minio;
mod network;
mod operations;
mod public_access;
mod recovery;
mod refusals;
mod reload;
mod round_trips;
mod schema;
mod service;
mod setup_scripts;
mod shutdown;
mod upgrade;
mod usage;
mod zone_status;

use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use cairn_testkit::s3_client::{S3Client, S3Request, path};
use common::{Outcome, ZONES, create_bucket, expect, remove};
use operations::Fixture;
use service::{CAIRN, Service, WAIT, cairn, status};

async fn names_of_buckets(client: &S3Client) -> Vec<String> {
    expect(client, S3Request::new("GET", "/"), 200).await.elements("Name")
}

/// Asserts that every request is denied with the same error, whether or not its target exists.
async fn all_denied(client: &S3Client, requests: Vec<S3Request>, who: &str) {
    for request in requests {
        let response = client.send(&request).await.unwrap();
        assert_eq!(response.status, 403, "{who}: {request:?}: {}", response.text());
        if request.method != "HEAD" {
            assert_eq!(response.code(), "AccessDenied", "{who}: {request:?}");
        }
    }
}

#[tokio::test]
async fn a_bucket_key_can_access_only_its_bucket() {
    let service = Service::start();
    let theirs = Fixture::create(&service.root, "theirs").await;
    create_bucket(&service.root, "mine").await;
    let key = service.key("--bucket mine");

    assert_eq!(status(&key, &S3Request::new("PUT", path("mine", "source")).body("mine")).await, 200);
    assert_eq!(key.send(&S3Request::new("GET", path("mine", "source"))).await.unwrap().text(), "mine");
    assert_eq!(names_of_buckets(&key).await, ["mine"]);
    assert_eq!(names_of_buckets(&service.root).await, ["mine", "theirs"]);
    let upload = key.send(&S3Request::new("POST", path("mine", "upload")).query("uploads", "")).await.unwrap();
    let upload_id = upload.element("UploadId").unwrap();

    // Every S3 operation on another bucket.
    let before = theirs.state(&service.root).await;
    all_denied(&key, theirs.reads(), "another bucket's key").await;
    all_denied(&key, theirs.writes("mine"), "another bucket's key").await;
    all_denied(&key, theirs.bucket_changes(), "another bucket's key").await;
    all_denied(&key, theirs.missing_changes(), "another bucket's key").await;
    all_denied(&key, theirs.copies_out("mine", &upload_id), "another bucket's key").await;
    for missing in ["missing", "Not_A_Name"] {
        all_denied(&key, vec![S3Request::new("GET", path(missing, "")), S3Request::new("PUT", path(missing, ""))], "any key")
            .await;
    }
    assert_eq!(status(&key, &S3Request::new("GET", path("mine", "stolen"))).await, 404);

    // The key cannot reconfigure its own bucket.
    all_denied(&key, vec![S3Request::new("DELETE", path("mine", ""))], "a bucket's own key").await;
    let enabled = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    all_denied(&key, vec![S3Request::new("PUT", path("mine", "")).query("versioning", "").body(enabled)], "a bucket's own key")
        .await;

    // An anonymous client, a wrong secret, and an unknown key.
    for request in theirs.reads().into_iter().chain(theirs.writes("mine")).chain(theirs.bucket_changes()) {
        let is_head = request.method == "HEAD";
        let anonymous = key.send_raw(&key.anonymous(&request), is_head).await.unwrap();
        assert_eq!(anonymous.status, 403, "anonymous: {request:?}");
        for forged in
            [key.with_key(&service.root.access_key_id, &key.secret_access_key), key.with_key("CAIRNUNKNOWN", "whatever")]
        {
            assert_eq!(status(&forged, &request).await, 403, "forged: {request:?}");
        }
    }
    assert_eq!(theirs.state(&service.root).await, before);

    // The key has no access to a new bucket with the same name.
    let again = [
        S3Request::new("DELETE", path("mine", "upload")).query("uploadId", &upload_id),
        S3Request::new("DELETE", path("mine", "source")),
        S3Request::new("DELETE", path("mine", "")),
        S3Request::new("PUT", path("mine", "")),
    ];
    for request in &again {
        assert!(status(&service.root, request).await < 300, "{request:?}");
    }
    all_denied(&key, vec![S3Request::new("GET", path("mine", ""))], "a former bucket's key").await;
    assert_eq!(names_of_buckets(&key).await, Vec::<String>::new());
    // The former bucket is in the trash, because it has kept versions.
    let keys = service.text("key list");
    assert!(keys.contains("trash-") && !keys.contains("mine ("), "{keys}");
}

#[tokio::test]
async fn a_readonly_key_reads_everything_of_its_bucket_and_writes_nothing() {
    let service = Service::start();
    let fixture = Fixture::create(&service.root, "photos").await;
    assert_eq!(status(&service.root, &S3Request::new("PUT", path("photos", "source")).body("x")).await, 200);
    let key = service.key("--bucket photos --read-only");
    let tenant_key = service.key("--whole-tenant --read-only");

    let before = fixture.state(&service.root).await;
    for (key, who) in [(&key, "a readonly key"), (&tenant_key, "a readonly key of the tenant")] {
        assert_eq!(key.send(&S3Request::new("GET", path("photos", "object"))).await.unwrap().text(), "two");
        for request in fixture.reads() {
            // A request may get 404 or 501, but is never denied.
            assert_ne!(status(key, &request).await, 403, "{who}: {request:?}");
        }
        all_denied(key, fixture.writes("photos"), who).await;
        all_denied(key, fixture.bucket_changes(), who).await;
        all_denied(key, vec![S3Request::new("PUT", path("new-bucket", ""))], who).await;
        for request in fixture.missing_changes() {
            assert!(matches!(status(key, &request).await, 403 | 501), "{who}: {request:?}");
        }
    }
    assert_eq!(fixture.state(&service.root).await, before);
}

// R3: a revocation takes effect within a second.
#[tokio::test]
async fn a_revocation_takes_effect_within_a_second_and_survives_a_crash() {
    let service = Service::with_bucket("mine").await;
    let key = service.key("--bucket mine");
    let kept = service.key("--bucket mine");
    assert_eq!(status(&key, &S3Request::new("PUT", path("mine", "a")).body("a")).await, 200);

    let printed = service.text(&format!("key delete {}", key.access_key_id));
    assert_eq!(printed, format!("Revoked the key {}.\n", key.access_key_id));
    let revoked = tokio::time::Instant::now();
    // The time at which a request was sent counts, because a busy machine can delay its response.
    let mut sent_after = Duration::ZERO;
    while status(&key, &S3Request::new("GET", path("mine", "a"))).await != 403 {
        assert!(sent_after < Duration::from_secs(1), "a request was served {sent_after:?} after the revocation");
        sent_after = revoked.elapsed();
    }
    let response = key.send(&S3Request::new("PUT", path("mine", "b")).body("b")).await.unwrap();
    assert_eq!((response.status, response.code().as_str()), (403, "InvalidAccessKeyId"));

    let service = service.kill_and_restart();
    let moved = |key: &S3Client| service.root.with_key(&key.access_key_id, &key.secret_access_key);
    assert_eq!(status(&moved(&key), &S3Request::new("GET", path("mine", "a"))).await, 403);
    assert_eq!(status(&moved(&kept), &S3Request::new("GET", path("mine", "a"))).await, 200);

    let again = service.run(&format!("key delete {}", key.access_key_id));
    assert_eq!((again.code, again.output.as_str()), (1, ""));
    assert!(again.error.starts_with("cairn: there is no key") && again.error.contains("cairn admin key list"), "{}", again.error);
}

#[tokio::test]
async fn tenants_are_isolated() {
    let service = Service::start();
    let fixture = Fixture::create(&service.root, "photos").await;
    assert_eq!(service.text("tenant create acme --uid 1f2e"), "Created the tenant acme.\n");
    let theirs = service.key("--whole-tenant --tenant acme");

    let before = fixture.state(&service.root).await;
    assert_eq!(names_of_buckets(&theirs).await, Vec::<String>::new());
    for requests in [fixture.reads(), fixture.writes("photos"), fixture.bucket_changes()] {
        for request in requests {
            // Their tenant has no such bucket, and a key that can create buckets may learn that.
            assert_eq!(status(&theirs, &request).await, 404, "{request:?}");
        }
    }
    create_bucket(&theirs, "photos").await;
    assert_eq!(status(&theirs, &S3Request::new("PUT", path("photos", "object")).body("theirs")).await, 200);
    assert_eq!(fixture.state(&service.root).await, before);
    assert_eq!(names_of_buckets(&theirs).await, ["photos"]);

    // Their key for the same bucket name reaches their bucket.
    let key = service.key("--bucket photos --tenant acme");
    assert_eq!(key.send(&S3Request::new("GET", path("photos", "object"))).await.unwrap().text(), "theirs");
    assert_eq!(service.json("bucket list --tenant acme")["items"][0]["usage"]["objectBytes"], 6);
    assert_eq!(service.json("bucket list")["items"][0]["usage"]["noncurrentVersions"], 2);
    assert_eq!(service.json("key list --tenant acme")["items"].as_array().unwrap().len(), 2);
    assert_eq!(service.json("key list --tenant acme --bucket photos")["items"][0]["accessKeyId"], key.access_key_id.as_str());

    service.assert_fails("tenant delete acme", 1, &["still has the bucket photos"]);
    assert!(service.text("tenant list").contains("acme"));
    assert_eq!(service.run("tenant delete default").code, 1);
    assert_eq!(service.run("tenant create acme").code, 1);
    assert_eq!(service.run("tenant create Acme!").code, 1);
    assert_eq!(service.run("key create --bucket photos --tenant unknown").code, 1);
    assert_eq!(service.run("key create --bucket missing").code, 1);
}

#[tokio::test]
async fn keys_are_imported_shown_and_logged_without_their_secrets() {
    let service = Service::with_bucket("mine").await;
    service.text(&format!("key import --bucket mine --access-key-id OLD=ONE+1 --secret-access-key {}", SECRETS[0]));
    let by_variable = Outcome::of(
        service
            .command("key import --whole-tenant")
            .env("CAIRN_ACCESS_KEY_ID", "OLD2")
            .env("CAIRN_SECRET_ACCESS_KEY", SECRETS[1]),
    );
    assert_eq!(by_variable.code, 0, "{}", by_variable.error);
    assert_eq!(by_variable.output, "Imported. The key OLD2 has access to every bucket (full access) in the tenant default.\n");
    let mut command = service.command("key import --bucket mine --read-only --access-key-id OLD3 --secret-access-key -");
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    writeln!(child.stdin.take().unwrap(), "{}", SECRETS[2]).unwrap();
    assert!(child.wait_with_output().unwrap().status.success());

    let put = S3Request::new("PUT", path("mine", "a")).body("a");
    for (id, secret, expected) in [("OLD=ONE+1", SECRETS[0], 200), ("OLD2", SECRETS[1], 200), ("OLD3", SECRETS[2], 403)] {
        assert_eq!(status(&service.root.with_key(id, secret), &put).await, expected, "{id}");
    }
    assert_eq!(status(&service.root.with_key("OLD3", SECRETS[2]), &S3Request::new("GET", path("mine", "a"))).await, 200);

    service.assert_fails(
        "key import --whole-tenant --access-key-id OLD2 --secret-access-key another-secret",
        1,
        &["the key OLD2 already exists"],
    );
    assert_eq!(status(&service.root.with_key("OLD2", SECRETS[1]), &put).await, 200);
    assert_eq!(service.run("key import --whole-tenant --access-key-id OLD4 --secret-access-key short").code, 1);
    assert_eq!(service.run("key import --whole-tenant --access-key-id OLD/5 --secret-access-key long-enough").code, 1);

    let made = service.key("--bucket mine");
    let log = service.wait_for_log(&made.access_key_id);
    let shown = service.text("key list") + &service.text("key list --output json") + &log;
    for secret in SECRETS.into_iter().chain([&*made.secret_access_key, &*service.root.secret_access_key]) {
        assert!(!shown.contains(secret), "{secret} in {shown}");
    }
    let uid = rustix::process::geteuid().as_raw();
    assert!(
        log.contains(&format!("administration: done uid={uid} ")) && log.contains("import a key") && log.contains("OLD2"),
        "{log}"
    );

    assert_eq!(service.run("key delete OLD=ONE+1").code, 0);
    assert_eq!(status(&service.root.with_key("OLD=ONE+1", SECRETS[0]), &put).await, 403);
}

// K2: another user is rejected even if the file permissions let everyone in.
#[tokio::test]
#[ignore = "suite: other-user"]
async fn another_user_may_not_administer() {
    let service = Service::start();
    let socket = service.data.join("admin.sock");
    let outside = tempfile::tempdir().unwrap();
    let binary = outside.path().join("cairn");
    // `cp` does the copy. A file that this process writes cannot be executed while another thread forks (ETXTBSY).
    copy(Path::new(CAIRN), &binary);
    for open in [outside.path(), service.data.parent().unwrap(), &service.data, &socket] {
        std::fs::set_permissions(open, std::fs::Permissions::from_mode(0o777)).unwrap();
    }
    let mut command = common::isolated(binary, outside.path());
    command.args(["admin", "key", "create", "--root", "--data"]).arg(&service.data).uid(65534).gid(65534);
    let outcome = Outcome::of(&mut command);
    assert_eq!((outcome.code, outcome.output.as_str()), (1, ""));
    assert_eq!(outcome.error, "cairn: user 65534 may not administer this gateway: only user 0 and root may\n");
    assert_eq!(service.json("key list")["items"].as_array().unwrap().len(), 1);
    service.wait_for_log("refused uid=65534");
}

// K2: who may administer.
#[tokio::test]
async fn only_the_serving_user_and_root_reach_the_socket() {
    let service = Service::start();
    let socket = service.data.join("admin.sock");
    let mode = |path: &Path| std::fs::metadata(path).unwrap().permissions().mode() & 0o777;
    assert_eq!((mode(&service.data), mode(&socket)), (0o700, 0o600));

    // A stale socket is replaced, and a clean shutdown removes the socket.
    let service = service.kill_and_restart();
    assert!(service.text("zone status").contains("voting"));
    let socket = service.data.join("admin.sock");
    let data = service.data.clone();
    let copy = tempfile::tempdir().unwrap();
    drop(std::os::unix::net::UnixListener::bind(copy.path().join("admin.sock")).unwrap());
    service.stop();
    assert!(!socket.exists());

    // Without a gateway, the error says how to start one.
    for (data, expected_text) in [(data.as_path(), "There is no data directory"), (copy.path(), "admin.sock is stale")] {
        let outcome = Outcome::of(cairn(copy.path()).args(["admin", "zone", "status", "--data"]).arg(data));
        assert_eq!((outcome.code, outcome.output.as_str()), (1, ""));
        assert!(outcome.error.contains(expected_text) && outcome.error.contains("cairn serve"), "{}", outcome.error);
    }
    let json = Outcome::of(cairn(copy.path()).args(["admin", "key", "list", "--output", "json", "--data"]).arg(copy.path()));
    let failure: serde_json::Value = serde_json::from_str(&json.error).unwrap();
    assert_eq!((json.code, &failure["code"]), (1, &"Unavailable".into()));
    assert_eq!(Outcome::of(cairn(copy.path()).args(["admin", "key", "create"])).code, 2);
}

fn copy(from: &Path, to: &Path) {
    let outcome = std::process::Command::new("cp").arg("--archive").arg(from).arg(to).status().unwrap();
    assert!(outcome.success());
}

// K1: any two shares recover the master key, and without it nothing is changed.
#[tokio::test]
async fn two_shares_recover_the_master_key_and_a_backup_restores_the_store() {
    let service = Service::with_bucket("mine").await;
    let key = service.key("--bucket mine");
    let assert_serves = async |service: &Service, expected: u16, name: &str| {
        let key = service.root.with_key(&key.access_key_id, &key.secret_access_key);
        assert_eq!(status(&key, &S3Request::new("GET", path("mine", name))).await, expected, "{name}");
        assert_eq!(status(&key, &S3Request::new("PUT", path("mine", name)).body("x")).await, 200, "{name}");
    };
    assert_serves(&service, 404, "first").await;

    // No file holds the secret in plaintext.
    let holding =
        std::process::Command::new("grep").args(["-r", "-l", "-F", &key.secret_access_key]).arg(&service.data).output().unwrap();
    assert!(holding.stdout.is_empty(), "{holding:?}");

    // With two shares lost, the gateway refuses to start. With one of them restored, it starts.
    let kept = tempfile::tempdir().unwrap();
    let share = |data: &Path, zone: &str| data.join(zone).join("key-share-1");
    let refused = service.stop_and_restart(|data| {
        copy(data, &kept.path().join("backup"));
        for zone in &ZONES[..2] {
            std::fs::remove_file(share(data, zone)).unwrap();
        }
    });
    let Err((printed, stopped)) = refused else { panic!("it started with one share") };
    assert!(printed.contains("cannot reconstruct the master key") && printed.contains("Nothing was changed"), "{printed}");
    let backup = kept.path().join("backup");
    let service = stopped.restart(|data| copy(&share(&backup, "gland"), &share(data, "gland"))).unwrap();
    assert_serves(&service, 200, "first").await;
    assert_serves(&service, 404, "second").await;
    // New shares replace the lost one.
    WAIT.until("three new shares", async || ZONES.iter().all(|zone| service.data.join(zone).join("key-share-2").exists())).await;

    // Restoring the whole backup rolls the store back.
    let service = service
        .stop_and_restart(|data| {
            std::fs::remove_dir_all(data).unwrap();
            copy(&backup, data);
        })
        .unwrap();
    assert_serves(&service, 200, "first").await;
    assert_serves(&service, 404, "second").await;

    // After the root key is replaced, the old one is listed until it is revoked.
    let old = service.root.access_key_id.clone();
    let service = service.stop_and_restart(|data| std::fs::remove_file(data.join("root-credentials")).unwrap()).unwrap();
    assert_ne!(service.root.access_key_id, old);
    assert_eq!(names_of_buckets(&service.root).await, ["mine"]);
    assert!(service.text("key list").contains(&old));
    let outcome = service.run(&format!("key delete {old}"));
    assert!(outcome.code == 0 && outcome.error.is_empty(), "{outcome:?}");
    assert!(!service.text("key list").contains(&old));
}

#[tokio::test]
async fn zone_status_and_health_checks_explain_failures() {
    let service = Service::start();
    let healthy = service.health("/healthz").await;
    assert_eq!((healthy.status, healthy.text().as_str()), (200, "alive\n"));
    let ready =
        WAIT.until("ready", async || Some(service.health("/readyz").await).filter(|response| response.status == 200)).await;
    assert_eq!(ready.text(), "ready\n");
    // The health address does not serve the API.
    for path in ["/", "/v1/zones", "/v1/keys", "/metrics", "/healthz/x"] {
        assert_eq!(service.health(path).await.status, 404, "{path}");
    }

    let text = service.text("zone status");
    let line = text.lines().next().unwrap();
    assert!(line.starts_with("geneva   voting  incarnation 1  0 chunks, 0 B"), "{text}");
    assert!(line.ends_with(&service.data.join("geneva").display().to_string()), "{text}");
    assert!(text.contains("\nWrites are accepted.\nRepair: nothing to repair.\n"), "{text}");

    // A zone whose directory is removed starts a new incarnation, and its chunks are restored (L7, B2).
    create_bucket(&service.root, "mine").await;
    assert_eq!(status(&service.root, &S3Request::new("PUT", path("mine", "a")).body(vec![7; 1 << 20])).await, 200);
    remove(&service.data.join("gland"));
    let rebuilt = WAIT.until("gland is rebuilt", async || {
        let status = service.json("zone status");
        let zones = status["zones"].as_array().unwrap();
        assert!(zones.iter().all(|zone| zone["name"] == "gland" || zone["incarnation"] == 1), "{status}");
        (zones[1]["incarnation"] == 2
            && zones[1]["phase"] == "voting"
            && zones[1]["chunks"]["count"] == 1
            && zones[1]["rebuild"].is_null())
        .then_some(status)
    });
    assert_eq!(rebuilt.await["ready"], true);
    assert!(
        service.text("zone status").contains("gland    voting  incarnation 2  1 chunk, 1.00 MiB"),
        "{}",
        service.text("zone status")
    );

    // With two zones unusable, the readiness check fails and names them.
    for zone in ["gland", "lucerne"] {
        remove(&service.data.join(zone));
        std::fs::write(service.data.join(zone), "in the way").unwrap();
    }
    let unready =
        WAIT.until("not ready", async || Some(service.health("/readyz").await).filter(|response| response.status == 503)).await;
    let expected_text = unready.text();
    assert!(
        expected_text.starts_with("not ready: ") && expected_text.contains("gland is") && expected_text.contains("lucerne is"),
        "{expected_text}"
    );
    assert!(!expected_text.contains(&*service.data.display().to_string()), "{expected_text}");
    assert_eq!(service.health("/healthz").await.status, 200);
    let text = service.text("zone status");
    assert!(text.contains("Writes are REJECTED: "), "{text}");
}

/// Secrets to import, one for each way of passing them.
const SECRETS: [&str; 3] = ["on-the-line-of-commands", "in/the+environment", "from-standard-input"];

#[tokio::test]
async fn requests_to_the_api_are_bounded_and_checked() {
    let service = Service::start();
    let post = |path, body: &str| service.post(path, body);
    let get = |path: &str| service.exchange(&format!("GET {path} HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n"));

    assert_eq!(post("/v1/tenants", &format!(r#"{{"name":"{}"}}"#, "a".repeat(70_000))).0, 413);
    let many = "x: y\r\n".repeat(100);
    assert_eq!(service.exchange(&format!("GET /v1/zones HTTP/1.1\r\nhost: x\r\n{many}\r\n")).0, 431);
    for (body, expected_text) in [
        ("", "invalid request body"),
        ("{", "invalid request body"),
        (r#"{"name":"a","name":"b"}"#, "duplicate"),
        (r#"{"name":"a","quota":1}"#, "unknown field"),
        (r#"{"name":"A"}"#, "a tenant name must have"),
    ] {
        let (status, response) = post("/v1/tenants", body);
        assert!(
            status == 400 && response.contains(r#""code":"Invalid""#) && response.contains(expected_text),
            "{body}: {response}"
        );
    }
    assert_eq!(post("/v1/tenants?dry-run=true", r#"{"name":"a"}"#).0, 400);
    assert_eq!(get("/v1/tenants?limit=0").0, 400);
    assert_eq!(get("/v2/tenants").0, 404);
    assert_eq!(get("/v1/").0, 404);
    assert_eq!(post("/v1/zones", "").0, 405);
    assert_eq!(get("/v1/keys/%zz").0, 400);
    for grants in [
        "[]",
        r#"[{"scope":"bucket","access":"read"}]"#,
        r#"[{"scope":"tenant","bucket":"b","access":"read"}]"#,
        r#"[{"scope":"store","access":"read"}]"#,
        r#"[{"scope":"tenant","access":"read"},{"scope":"tenant","access":"write"}]"#,
    ] {
        let (status, response) = post("/v1/keys", &format!(r#"{{"grants":{grants}}}"#));
        assert_eq!(status, 400, "{grants}: {response}");
    }
    assert_eq!(service.json("tenant list")["items"].as_array().unwrap().len(), 1, "nothing was created");
    assert_eq!(service.json("key list")["items"].as_array().unwrap().len(), 1, "nothing was created");

    // Pagination.
    for index in 0..5 {
        service.text(&format!("account create team-{index}"));
    }
    let (_, page) = get("/v1/accounts?limit=4");
    let page: serde_json::Value = serde_json::from_str(&page).unwrap();
    assert_eq!(page["items"].as_array().unwrap().len(), 4);
    let (_, rest) = get(&format!("/v1/accounts?limit=4&after={}", page["next"].as_str().unwrap()));
    let rest: serde_json::Value = serde_json::from_str(&rest).unwrap();
    assert_eq!((rest["items"].as_array().unwrap().len(), &rest["next"]), (2, &serde_json::Value::Null));
    assert_eq!(service.run("account create team-1").code, 1);
    let all = service.json("account list");
    let id_of = |name: &str| {
        let found = all["items"].as_array().unwrap().iter().find(|account| account["name"] == name).unwrap();
        found["id"].as_str().unwrap().to_owned()
    };
    service.text(&format!("account delete {}", id_of("team-1")));
    service.assert_fails(&format!("account delete {}", id_of("root")), 1, &["has keys, buckets or users"]);
    assert_eq!(service.json("account list")["items"].as_array().unwrap().len(), 5);
}
