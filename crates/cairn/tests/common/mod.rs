//! Helpers for the tests that run the real binary.

use std::ffi::OsStr;
use std::fmt::{Display, Write as _};
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use cairn_testkit::exposition::{self, Exposed};
use cairn_testkit::s3_client::{S3Client, S3Request, TestResponse, exchange, path};
use cairn_types::crc;

/// The zones in index order.
pub const ZONES: [&str; 3] = ["geneva", "gland", "lucerne"];

/// A command for a binary, without the `CAIRN_*` variables of the test's environment.
pub fn isolated(binary: impl AsRef<OsStr>, home: &Path) -> Command {
    let mut command = Command::new(binary);
    command.stdin(Stdio::null()).env("HOME", home);
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("CAIRN_")) {
        command.env_remove(name);
    }
    command
}

/// The result of a command.
#[derive(Debug)]
pub struct Outcome {
    pub code: i32,
    pub output: String,
    pub error: String,
}

impl Outcome {
    pub fn of(command: &mut Command) -> Self {
        let Output { status, stdout, stderr } = command.output().unwrap();
        let text = |bytes| String::from_utf8(bytes).unwrap();
        Self { code: status.code().unwrap(), output: text(stdout), error: text(stderr) }
    }
}

/// Asserts that a text contains all of these parts.
#[track_caller]
pub fn assert_contains(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part:?} is missing in:\n{text}");
    }
}

/// Sends a request on a new connection, and asserts the status of its response.
pub async fn expect(client: &S3Client, request: S3Request, status: u16) -> TestResponse {
    let response = client.send(&request).await.unwrap();
    assert_eq!(response.status, status, "{} {} {:?}: {}", request.method, request.path, request.query, response.text());
    response
}

pub async fn create_bucket(client: &S3Client, bucket: &str) {
    expect(client, S3Request::new("PUT", path(bucket, "")), 200).await;
}

pub async fn create_versioned_bucket(client: &S3Client, bucket: &str) {
    create_bucket(client, bucket).await;
    let enabled = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    expect(client, S3Request::new("PUT", path(bucket, "")).query("versioning", "").body(enabled), 200).await;
}

/// The body of a `CompleteMultipartUpload` request with these part numbers and ETags.
pub fn part_list(parts: impl IntoIterator<Item = (u32, impl Display)>) -> String {
    let mut document = "<CompleteMultipartUpload>".to_owned();
    for (number, etag) in parts {
        write!(document, "<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>").unwrap();
    }
    document + "</CompleteMultipartUpload>"
}

/// Sends an unsigned GET on a new connection.
pub async fn get(address: SocketAddr, target: &str) -> TestResponse {
    let request = format!("GET {target} HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n");
    exchange(address, request.as_bytes(), false).await.unwrap()
}

/// Scrapes the metrics and asserts that they are well-formed.
pub async fn scrape(address: SocketAddr) -> (String, Exposed) {
    let response = get(address, "/metrics").await;
    assert_eq!(response.status, 200, "{}", response.text());
    (response.text(), exposition::parse(&response.text()).unwrap())
}

/// Removes a directory, retrying while the gateway creates files in it.
pub fn remove(directory: &Path) {
    while let Err(error) = std::fs::remove_dir_all(directory) {
        match error.kind() {
            std::io::ErrorKind::DirectoryNotEmpty => {}
            std::io::ErrorKind::NotFound => return,
            _ => panic!("{}: {error}", directory.display()),
        }
    }
}

/// Changes a zone's identity file and keeps its checksum valid.
pub fn edit_identity(directory: &Path, edit: impl FnOnce(&mut serde_json::Value)) {
    let path = directory.join("identity");
    let text = std::fs::read_to_string(&path).unwrap();
    let (body, _) = text.rsplit_once("\ncrc32c ").unwrap();
    let mut identity: serde_json::Value = serde_json::from_str(body).unwrap();
    edit(&mut identity);
    let body = serde_json::to_string_pretty(&identity).unwrap();
    std::fs::write(&path, format!("{body}\ncrc32c {:08x}\n", crc::of(body.as_bytes()))).unwrap();
}
