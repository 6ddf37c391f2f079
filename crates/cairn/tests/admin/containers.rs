//! What the binary does for a container (ADR 102): the health check, the console behind a published port, and the messages
//! for a setup that was MinIO's. The suite `image` runs the image itself.

use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::Path;

use cairn_testkit::gateway::address_after;
use cairn_testkit::s3_client::{TestResponse, exchange};

use crate::common::{Outcome, assert_contains};
use crate::service::{CAIRN, Service, WAIT, cairn};

fn run(directory: &Path, line: &str) -> Outcome {
    Outcome::of(cairn(directory).args(line.split(' ')).current_dir(directory))
}

fn add_minio_data(directory: &Path) {
    std::fs::create_dir_all(directory.join(".minio.sys")).unwrap();
    std::fs::create_dir_all(directory.join("photos")).unwrap();
}

#[tokio::test]
async fn the_health_check_agrees_with_readyz() {
    let service = Service::start();
    let check = || run(&service.data, "status --ready --data .");
    let until_code = async |code| WAIT.until("the check", async || Some(check()).filter(|outcome| outcome.code == code)).await;
    assert_eq!(until_code(0).await.output, "ready\n");

    service.block_zone("gland").await;
    until_code(0).await;
    assert_eq!(service.health("/readyz").await.status, 200);
    assert_ne!(run(&service.data, "status --data .").code, 0, "the store is degraded");

    service.block_zone("lucerne").await;
    assert_contains(&until_code(1).await.output, &["not ready: "]);
    assert_eq!(service.health("/readyz").await.status, 503);
    assert_contains(&run(&service.data, "status --ready --json --data .").output, &["\"ready\": false"]);
    assert_eq!(run(&service.data, "status --ready --data missing").code, 1);
}

async fn sign_in_page(service: &Service, headers: &str) -> TestResponse {
    let console = address_after(&service.gateway.banner.replace("localhost", "127.0.0.1"), "The console is at ").unwrap();
    let request = format!("GET /sign-in HTTP/1.1\r\n{headers}\r\nconnection: close\r\n\r\n");
    exchange(console, request.as_bytes(), false).await.unwrap()
}

// K4: the setting does not admit a rebound name, or a remote client whose proxy rewrites the host.
#[tokio::test]
async fn a_published_console_still_refuses_other_hosts_and_remote_clients() {
    let arguments = ["--console-listen", "127.0.0.1:0", "--trusted-proxy", "127.0.0.1"];
    let service = Service::start_with(&arguments, &[("CAIRN_CONSOLE_PUBLISHED_ON_LOCALHOST", "true")]);
    assert_eq!(sign_in_page(&service, "host: localhost:9002").await.status, 200);
    for headers in ["host: rebound.example:9002", "host: localhost:9002\r\nx-forwarded-for: 192.0.2.1"] {
        let refusal = sign_in_page(&service, headers).await;
        assert_eq!(refusal.status, 403, "{headers}");
        assert_contains(&refusal.text(), &["requires HTTPS", "CAIRN_CONSOLE_PUBLISHED_ON_LOCALHOST"]);
    }
    service.wait_for_log("a published port cannot reach");
}

#[test]
fn variables_of_minio_get_a_warning_without_their_values() {
    let variables = [
        ("MINIO_ROOT_USER", "the-user"),
        ("MINIO_ROOT_PASSWORD", "the-password"),
        ("MINIO_ACCESS_KEY_FILE", "the-file"),
        ("MINIO_DOMAIN", "s3.example"),
        ("CAIRN_DOMAIN", "s3.example"),
        ("MINIO_REGION", "eu"),
        ("MINIO_DEFAULT_BUCKETS", "the-bucket"),
        ("MINIO_API_CORS_ALLOW_ORIGIN", "*"),
        ("CAIRN_DATA", "elsewhere"),
    ];
    let service = Service::start_with::<&str>(&[], &variables);
    service.wait_for_log("--data overrides CAIRN_DATA");
    let log = service.wait_for_log("Cairn ignores MINIO_API_CORS_ALLOW_ORIGIN.");
    assert_contains(
        &log,
        &["Cairn ignores MINIO_REGION. Set CAIRN_REGION.", "MINIO_DEFAULT_BUCKETS. Set CAIRN_BUCKETS", "--cors FILE"],
    );
    assert_contains(&log, &["MINIO_ROOT_USER and MINIO_ROOT_PASSWORD and MINIO_ACCESS_KEY_FILE", "set CAIRN_ROOT_ACCESS_KEY_ID"]);
    assert!(!["the-user", "the-password", "MINIO_DOMAIN"].iter().any(|text| log.contains(text)), "{log}");
}

#[test]
fn no_store_is_created_among_the_files_of_minio() {
    let root = tempfile::tempdir().unwrap();
    add_minio_data(&root.path().join("old"));
    for (options, step) in [("--data old", "with --data"), ("--zone a=a --zone b=old --zone c=c", "with --zone")] {
        let refused = run(root.path(), &format!("serve --listen 127.0.0.1:0 {options}"));
        assert_eq!(refused.code, 1, "{refused:?}");
        assert_contains(&refused.error, &["old holds the data of a MinIO server", step, "import-from-minio.md"]);
    }
    assert_eq!(root.path().read_dir().unwrap().count(), 1);
    assert_eq!(root.path().join("old").read_dir().unwrap().count(), 2);
}

#[test]
fn a_store_beside_the_files_of_minio_still_starts() {
    let service = Service::start().stop_and_restart(add_minio_data).unwrap();
    service.wait_for_log("holds the data of a MinIO server");
    // The zones alone show that there is a store.
    let forget = |data: &Path| ["lock", "last-store"].iter().for_each(|name| std::fs::remove_file(data.join(name)).unwrap());
    service.stop_and_restart(forget).unwrap();
}

#[test]
fn the_command_line_of_minio_is_translated() {
    let root = tempfile::tempdir().unwrap();
    for (line, tip) in [
        ("server /data --console-address :9001", "cairn serve --data /data --listen :9000 --console-listen :9001\n"),
        ("minio server --address=:80 --quiet /mnt/a", "cairn serve --data /mnt/a --listen :80\n"),
        ("server http://user:secret@node{1...4}/data", "cairn serve --data DIR --listen :9000\n"),
        ("serve /data", "cairn serve --data /data\n"),
        ("serve --data d --console-address :9001", "--console-listen"),
        ("server --data d", "for example: cairn serve"),
    ] {
        let refused = run(root.path(), line);
        assert!(refused.code == 2 && refused.error.contains(tip) && !refused.error.contains("secret"), "{line}: {refused:?}");
    }
}

#[test]
fn a_directory_that_the_user_cannot_write_gets_the_command_that_corrects_it() {
    let root = tempfile::tempdir().unwrap();
    let set_mode = |path: &Path, mode| std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode)).unwrap();
    let data = root.path().join("data");
    std::fs::create_dir(&data).unwrap();
    set_mode(root.path(), 0o755);
    set_mode(&data, 0o555);
    let mut command = cairn(root.path());
    let mut step = "chmod u+rwx data";
    if rustix::process::geteuid().is_root() {
        // The build directory may be closed to other users.
        let binary = root.path().join("cairn");
        std::fs::hard_link(CAIRN, &binary).or_else(|_| std::fs::copy(CAIRN, &binary).map(drop)).unwrap();
        command = crate::common::isolated(binary, root.path());
        command.uid(65532).gid(65532);
        step = "sudo chown 65532:65532 data";
    }
    let refused = Outcome::of(command.args(["serve", "--data", "data"]).current_dir(root.path()));
    assert_eq!(refused.code, 1, "{refused:?}");
    assert_contains(&refused.error, &[step]);
}
