//! Starts, kills and queries the real binary in a directory of its own.

use std::fs::File;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::Arc;
use std::time::Duration;

use cairn_disk::SystemClock;
use cairn_testkit::exposition;
use cairn_testkit::s3_client::{S3Client, TestResponse, exchange, read_response};
use serde_json::Value;
use tokio::io::{AsyncWriteExt, BufReader};
use tokio::net::UnixStream;

/// The zones in index order.
pub const ZONES: [&str; 3] = ["geneva", "gland", "lucerne"];
/// How long the gateway may take to print its banner.
const START_MAX: Duration = Duration::from_secs(90);
/// How long the store may take to become fully replicated again.
const REPLICATION_DEADLINE: Duration = Duration::from_secs(180);
/// The deadline for anything that must happen eventually.
pub const DEADLINE: Duration = Duration::from_secs(300);

/// The binary under test.
pub fn binary() -> PathBuf {
    std::env::var_os("CAIRN_TRIALS_BINARY").map_or_else(|| env!("CARGO_BIN_EXE_cairn").into(), PathBuf::from)
}

/// A test's directory, which outlives gateway restarts. It is deleted on drop, unless the test failed.
pub struct TestDirectory {
    path: PathBuf,
    /// Serializes concurrent runs of the same test.
    _lock: std::fs::File,
}

impl TestDirectory {
    /// Creates an empty directory, deleting what an earlier run of the test left.
    pub fn new(trial: &str) -> Self {
        let parent = std::env::var_os("CAIRN_TRIALS_DIRECTORY").map_or_else(|| env!("CARGO_TARGET_TMPDIR").into(), PathBuf::from);
        let path = parent.join(format!("trial-{trial}"));
        std::fs::create_dir_all(&parent).unwrap();
        let lock = std::fs::File::create(parent.join(format!("trial-{trial}.lock"))).unwrap();
        lock.lock().unwrap();
        let home = Self { path, _lock: lock };
        home.empty();
        home
    }

    /// Deletes the directory's contents.
    pub fn empty(&self) {
        let _ = std::fs::remove_dir_all(&self.path);
        std::fs::create_dir_all(&self.path).unwrap();
    }

    /// The gateway's data directory.
    pub fn data(&self) -> PathBuf {
        self.path.join("data")
    }

    /// A zone's directory.
    pub fn zone(&self, zone: usize) -> PathBuf {
        self.data().join(ZONES[zone])
    }

    /// A path for the test's own files.
    pub fn beside(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }

    /// The log of every gateway that ran here.
    pub fn log(&self) -> String {
        std::fs::read_to_string(self.beside("log")).unwrap_or_default()
    }

    /// Runs `cairn admin` with these arguments.
    pub fn run_admin(&self, line: &str) -> Output {
        cairn(&self.data()).args(["admin", "--data"]).arg(self.data()).args(line.split(' ')).output().unwrap()
    }

    /// Runs `cairn admin`, checks that it succeeds, and returns its output.
    pub fn admin(&self, line: &str) -> String {
        let Output { status, stdout, stderr } = self.run_admin(line);
        assert!(status.success(), "{line}: {}", String::from_utf8_lossy(&stderr));
        String::from_utf8(stdout).unwrap()
    }
}

impl Drop for TestDirectory {
    fn drop(&mut self) {
        if std::thread::panicking() {
            println!("the failed test's files are in {}", self.path.display());
        } else if std::env::var_os("CAIRN_TRIALS_KEEP").is_some() {
            println!("the test's files are in {}", self.path.display());
        } else {
            let _ = std::fs::remove_dir_all(&self.path);
        }
    }
}

/// A running gateway. It is killed on drop.
pub struct Service {
    /// A client with the root key.
    pub root: S3Client,
    /// The startup banner.
    pub output: String,
    data: PathBuf,
    child: Child,
}

impl Service {
    /// Starts a gateway. If that fails, returns its log.
    pub async fn try_start(home: &TestDirectory) -> Result<Self, String> {
        Self::try_start_with(home, &[]).await
    }

    /// Starts a gateway with extra arguments, and panics if that fails.
    pub async fn start_with(home: &TestDirectory, arguments: &[&str]) -> Self {
        Self::try_start_with(home, arguments).await.unwrap_or_else(|output| panic!("it does not start: {output}"))
    }

    async fn try_start_with(home: &TestDirectory, arguments: &[&str]) -> Result<Self, String> {
        let data = home.data();
        let log = File::options().append(true).create(true).open(home.beside("log")).unwrap();
        let logged_before = log.metadata().unwrap().len();
        let output = home.beside("output");
        let child = cairn(&data)
            .args(["serve", "--listen", "127.0.0.1:0", "--data"])
            .arg(&data)
            .args(arguments)
            .stdout(File::create(&output).unwrap())
            .stderr(log)
            .spawn()
            .unwrap();
        let mut service = Self { root: client("127.0.0.1:1".parse().unwrap(), "", ""), output: String::new(), data, child };
        let end = tokio::time::Instant::now() + START_MAX;
        while !service.output.contains("Ctrl-C") {
            if let Some(status) = service.child.try_wait().unwrap() {
                assert_eq!(status.code(), Some(1), "it ended badly");
                return Err(home.log().split_off(usize::try_from(logged_before).unwrap()));
            }
            assert!(tokio::time::Instant::now() < end, "not started within {START_MAX:?}");
            tokio::time::sleep(Duration::from_millis(5)).await;
            service.output = std::fs::read_to_string(&output).unwrap();
        }
        let rest = service.output.split("Cairn serves S3 at http://").nth(1).unwrap();
        let address: SocketAddr = rest.split(' ').next().unwrap().parse().unwrap();
        let credentials = std::fs::read_to_string(service.data.join("root-credentials")).unwrap();
        let half = |name: &str| {
            let line = credentials.lines().find(|line| line.starts_with(name)).unwrap();
            line.split('=').nth(1).unwrap().trim().to_owned()
        };
        service.root = client(address, &half("aws_access_key_id"), &half("aws_secret_access_key"));
        Ok(service)
    }

    /// Starts a gateway, and panics if that fails.
    pub async fn start(home: &TestDirectory) -> Self {
        Self::try_start(home).await.unwrap_or_else(|output| panic!("it does not start: {output}"))
    }

    /// The metrics address. Requires `--metrics-listen`.
    pub fn metrics(&self) -> SocketAddr {
        let rest = self.output.split("Metrics are at http://").nth(1).expect("the banner has no metrics address");
        rest.split('/').next().unwrap().parse().unwrap()
    }

    /// Sends SIGKILL and waits for the exit.
    pub fn kill(mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }

    /// Sends SIGTERM and checks for a clean exit.
    pub async fn stop(mut self) {
        rustix::process::kill_process(self.process(), rustix::process::Signal::TERM).unwrap();
        let end = tokio::time::Instant::now() + Duration::from_secs(60);
        loop {
            if let Some(status) = self.child.try_wait().unwrap() {
                assert!(status.success(), "{status}");
                return;
            }
            assert!(tokio::time::Instant::now() < end, "not stopped within a minute");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    pub fn process(&self) -> rustix::process::Pid {
        rustix::process::Pid::from_child(&self.child)
    }

    /// The address that follows this text in the banner.
    pub fn told(&self, message: &str) -> SocketAddr {
        let rest = self.output.split(message).nth(1).and_then(|rest| rest.split("http://").nth(1)).unwrap();
        rest.split(['/', ' ', '\n']).next().unwrap().parse().unwrap()
    }

    /// The exit status, if the process has exited. It never should by itself.
    pub fn ended(&mut self) -> Option<std::process::ExitStatus> {
        self.child.try_wait().unwrap()
    }

    /// A field of `/proc/PID/status` in KiB.
    pub fn kibibytes(&self, name: &str) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.child.id())).unwrap();
        let line = status.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')).unwrap();
        line.trim().trim_end_matches(" kB").parse().unwrap()
    }

    /// The JSON document behind `zone status`.
    pub async fn status(&self) -> Value {
        let mut stream = BufReader::new(UnixStream::connect(self.data.join("admin.sock")).await.unwrap());
        let request = b"GET /v1/zones HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n";
        stream.write_all(request).await.unwrap();
        let response = read_response(&mut stream, false).await.unwrap();
        assert_eq!(response.status, 200, "{}", response.text());
        serde_json::from_slice(&response.body).unwrap()
    }

    /// Waits for the state in which the documentation allows another zone to be lost: three zones voting and nothing to repair.
    /// Each zone must have at least the given incarnation. Returns the time taken.
    pub async fn until_replicated(&self, incarnations: [u64; 3]) -> Duration {
        let start = tokio::time::Instant::now();
        loop {
            let status = self.status().await;
            let is_alive = |zone: usize| status["zones"][zone]["incarnation"].as_u64() >= Some(incarnations[zone]);
            if is_whole(&status) && (0..3).all(is_alive) {
                return start.elapsed();
            }
            assert!(start.elapsed() < REPLICATION_DEADLINE, "not fully replicated within {REPLICATION_DEADLINE:?}: {status:#}");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
}

/// Whether `zone status` reports a fully replicated store.
pub fn is_whole(status: &Value) -> bool {
    let zones = status["zones"].as_array().unwrap();
    let is_in = |zone: &Value| zone["phase"] == "voting" && zone["chunks"].is_object() && zone["takesWrites"] == true;
    let repair = &status["repair"];
    zones.iter().all(is_in)
        && repair["known"] == true
        && repair["rebuilding"] == false
        && repair["incompleteBlobs"] == 0
        && repair["damageWaiting"] == 0
}

impl Drop for Service {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn client(address: SocketAddr, access_key_id: &str, secret_access_key: &str) -> S3Client {
    S3Client {
        address,
        host: address.to_string(),
        access_key_id: access_key_id.to_owned(),
        secret_access_key: secret_access_key.to_owned(),
        region: "us-east-1".to_owned(),
        clock: Arc::new(SystemClock::new()),
    }
}

/// A command for the binary, without the tests' `CAIRN_*` variables.
fn cairn(home: &Path) -> Command {
    let mut command = Command::new(binary());
    command.stdin(Stdio::null()).env("HOME", home);
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("CAIRN_")) {
        command.env_remove(name);
    }
    command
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

/// Sends an unsigned GET on a new connection.
pub async fn get(address: SocketAddr, target: &str) -> TestResponse {
    let request = format!("GET {target} HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n");
    exchange(address, request.as_bytes(), false).await.unwrap()
}

/// The value of one metric series.
pub async fn metric(service: &Service, name: &str, labels: &[(&str, &str)]) -> u64 {
    let response = get(service.told("Metrics are at"), "/metrics").await;
    assert_eq!(response.status, 200);
    #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "it is a count")]
    let value = exposition::parse(&response.text()).unwrap().value(name, labels) as u64;
    value
}

/// Waits until a condition holds.
pub async fn eventually(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let end = tokio::time::Instant::now() + DEADLINE;
    while !holds().await {
        assert!(tokio::time::Instant::now() < end, "{what}: not within {DEADLINE:?}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}
