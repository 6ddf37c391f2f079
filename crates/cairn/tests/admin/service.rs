//! Runs the real binary as a gateway in a temporary directory, and runs `cairn admin` against it.

use std::ffi::OsStr;
use std::io::{Read, Write};
use std::net::SocketAddr;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use cairn_testkit::exposition::Exposed;
use cairn_testkit::gateway::{Gateway, address_after};
use cairn_testkit::polling::Wait;
use cairn_testkit::s3_client::{S3Client, S3Request, TestResponse};
use serde_json::Value;

use crate::common::{Outcome, assert_contains, create_bucket, get, isolated, scrape};

/// The binary under test.
pub const CAIRN: &str = env!("CARGO_BIN_EXE_cairn");
pub const WAIT: Wait = Wait::up_to(Duration::from_secs(30)).with_backoff();

/// A running gateway. It is killed when dropped.
pub struct Service {
    pub data: PathBuf,
    pub health: SocketAddr,
    /// The address of the network API, if it is enabled.
    pub network: Option<SocketAddr>,
    /// The S3 address.
    pub address: SocketAddr,
    pub metrics: SocketAddr,
    /// The root key.
    pub root: S3Client,
    pub gateway: Gateway,
    directory: tempfile::TempDir,
}

impl Service {
    /// Starts a gateway in an empty directory and waits until it serves.
    pub fn start() -> Self {
        Self::start_with::<&str>(&[], &[])
    }

    /// Starts a gateway with one bucket.
    pub async fn with_bucket(bucket: &str) -> Self {
        let service = Self::start();
        create_bucket(&service.root, bucket).await;
        service
    }

    /// Like [`Service::start`], with additional arguments and environment variables.
    pub fn start_with<A: AsRef<OsStr>>(arguments: &[A], variables: &[(&str, &str)]) -> Self {
        Self::try_start(tempfile::tempdir().unwrap(), arguments, variables).unwrap()
    }

    /// Starts a gateway on `data` in this directory. The error has the log of a failed start.
    pub fn try_start<A: AsRef<OsStr>>(
        directory: tempfile::TempDir,
        arguments: &[A],
        variables: &[(&str, &str)],
    ) -> Result<Self, (String, Stopped)> {
        let data = directory.path().join("data");
        let mut serve = cairn(&data);
        serve
            .args(["serve", "--listen", "127.0.0.1:0", "--health-listen", "127.0.0.1:0"])
            .args(["--metrics-listen", "127.0.0.1:0", "--data"])
            .arg(&data)
            .args(arguments)
            .envs(variables.iter().copied());
        let gateway = match Gateway::start(&mut serve, directory.path()) {
            Ok(gateway) => gateway,
            Err(log) => return Err((log, Stopped(directory))),
        };
        let after = |text| address_after(&gateway.banner, text);
        let health = after("Health is at ").unwrap();
        let metrics = after("Metrics are at ").unwrap();
        let network = after("The administration API is at ");
        let root = gateway.root_client(&data);
        Ok(Self { data, health, network, address: root.address, metrics, root, gateway, directory })
    }

    /// Kills the gateway and starts it again.
    pub fn kill_and_restart(self) -> Self {
        self.gateway.kill();
        Stopped(self.directory).restart(|_| {}).unwrap()
    }

    /// Stops the gateway, lets `change` modify its files, and starts it again. The error has the log of a failed start.
    pub fn stop_and_restart(self, change: impl FnOnce(&Path)) -> Result<Self, (String, Stopped)> {
        self.gateway.stop();
        Stopped(self.directory).restart(change)
    }

    /// Stops the gateway, and starts it again with these arguments.
    pub fn stop_and_restart_with(self, arguments: &[&str]) -> Self {
        self.gateway.stop();
        Stopped(self.directory).restart_with(arguments)
    }

    /// Sends SIGTERM and asserts a clean shutdown.
    pub fn stop(self) {
        self.gateway.stop();
        let log = std::fs::read_to_string(self.directory.path().join("log")).unwrap();
        assert!(!log.contains("panicked"), "{log}");
    }

    /// The gateway's log so far.
    pub fn log(&self) -> String {
        std::fs::read_to_string(self.directory.path().join("log")).unwrap()
    }

    /// Returns the log once it has this text. A thread writes the log, so a line can follow the response to its request.
    pub fn wait_for_log(&self, text: &str) -> String {
        self.wait_for_log_count(text, 1)
    }

    /// Returns the log once it has this text at least `count` times.
    pub fn wait_for_log_count(&self, text: &str, count: usize) -> String {
        WAIT.until_blocking(&format!("{count} of {text:?} in the log"), || {
            let log = self.log();
            if log.ends_with('\n') && log.matches(text).count() >= count { Ok(log) } else { Err(log) }
        })
    }

    /// Builds a `cairn admin` command for this gateway from arguments separated by spaces.
    pub fn command(&self, line: &str) -> Command {
        let mut command = cairn(&self.data);
        command.args(["admin", "--data"]).arg(&self.data).args(line.split(' '));
        command
    }

    /// Runs `cairn admin`.
    pub fn run(&self, line: &str) -> Outcome {
        Outcome::of(&mut self.command(line))
    }

    /// Runs `cairn admin`, asserts success, and returns its output.
    pub fn text(&self, line: &str) -> String {
        let outcome = self.run(line);
        assert_eq!(outcome.code, 0, "{line}: {}", outcome.error);
        outcome.output
    }

    /// Runs `cairn admin`, and asserts its exit code and these parts of its error message.
    #[track_caller]
    pub fn assert_fails(&self, line: &str, code: i32, parts: &[&str]) {
        let outcome = self.run(line);
        assert_eq!(outcome.code, code, "{line}: {outcome:?}");
        assert_contains(&outcome.error, parts);
    }

    /// Sends a raw request to the admin socket, and returns the status and the body.
    pub fn exchange(&self, request: &str) -> (u16, String) {
        let mut stream = UnixStream::connect(self.data.join("admin.sock")).unwrap();
        // The server may respond and close before it has read everything.
        let _ = stream.write_all(request.as_bytes());
        let mut response = String::new();
        let _ = stream.read_to_string(&mut response);
        let status = response.split(' ').nth(1).and_then(|status| status.parse().ok());
        let body = response.split("\r\n\r\n").nth(1).unwrap_or_default();
        (status.unwrap_or_else(|| panic!("{response}")), body.to_owned())
    }

    /// Sends a `POST` request to the admin socket.
    pub fn post(&self, path: &str, body: &str) -> (u16, String) {
        let length = body.len();
        self.exchange(&format!("POST {path} HTTP/1.1\r\nhost: x\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{body}"))
    }

    /// Like [`Service::text`], with `--output json`.
    pub fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.text(&format!("{line} --output json"))).unwrap()
    }

    /// Runs `key create` with these arguments, and returns a client that uses the key.
    pub fn key(&self, permissions: &str) -> S3Client {
        let made = self.json(&format!("key create {permissions}"));
        self.root.with_key(made["accessKeyId"].as_str().unwrap(), made["secretAccessKey"].as_str().unwrap())
    }

    /// Puts a file in place of a zone's directory, so that the zone cannot be rebuilt, and waits until the gateway notices.
    pub async fn block_zone(&self, name: &str) {
        let directory = self.data.join(name);
        WAIT.until("the directory is replaced", async || {
            // The gateway may create the directory again between the two steps.
            let _ = std::fs::remove_dir_all(&directory);
            std::fs::write(&directory, "in the way").ok()
        })
        .await;
        let is_out = |zone: &Value| zone["name"] == name && zone["phase"] != "voting";
        WAIT.until(name, async || self.json("zone status")["zones"].as_array().unwrap().iter().any(is_out)).await;
    }

    /// Scrapes the metrics and asserts that they are well-formed.
    pub async fn metrics(&self) -> (String, Exposed) {
        scrape(self.metrics).await
    }

    /// Sends a `GET` request to the health address.
    pub async fn health(&self, path: &str) -> TestResponse {
        get(self.health, path).await
    }
}

/// The directory of a stopped gateway.
#[derive(Debug)]
pub struct Stopped(tempfile::TempDir);

impl Stopped {
    /// Lets `change` modify the files, and starts the gateway.
    pub fn restart(self, change: impl FnOnce(&Path)) -> Result<Service, (String, Stopped)> {
        change(&self.0.path().join("data"));
        Service::try_start::<&str>(self.0, &[], &[])
    }

    /// Starts the gateway with these arguments.
    pub fn restart_with(self, arguments: &[&str]) -> Service {
        Service::try_start(self.0, arguments, &[]).unwrap()
    }
}

/// The binary, without the `CAIRN_*` variables of the test's environment.
pub fn cairn(home: &Path) -> Command {
    isolated(CAIRN, home)
}

/// Sends a request and returns its status.
pub async fn status(client: &S3Client, request: &S3Request) -> u16 {
    client.send(request).await.unwrap().status
}

/// Sends a request and asserts that it succeeds.
pub async fn succeed(client: &S3Client, request: S3Request) -> TestResponse {
    let response = client.send(&request).await.unwrap();
    assert!(response.status < 300, "{} {} {:?}: {}", request.method, request.path, request.query, response.text());
    response
}
