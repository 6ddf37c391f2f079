//! Starts, kills and queries the real binary in a directory of its own.

use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use cairn_testkit::exposition::Exposed;
use cairn_testkit::gateway::{Gateway, address_after};
use cairn_testkit::polling::Wait;
use cairn_testkit::s3_client::{S3Client, read_response};
use serde_json::Value;
use tokio::io::{AsyncWriteExt, BufReader};
use tokio::net::UnixStream;
use tokio::task::spawn_blocking;

use crate::common::{Outcome, ZONES, isolated, scrape};

/// How long the store may take to become fully replicated again.
const REPLICATION_DEADLINE: Duration = Duration::from_secs(180);
/// The deadline for anything that must happen eventually.
pub const DEADLINE: Duration = Duration::from_secs(300);
pub const WAIT: Wait = Wait::up_to(DEADLINE).every(Duration::from_millis(100)).with_backoff();

/// The binary under test.
fn binary() -> PathBuf {
    std::env::var_os("CAIRN_TRIALS_BINARY").map_or_else(|| env!("CARGO_BIN_EXE_cairn").into(), PathBuf::from)
}

/// A test's directory, which outlives gateway restarts. It is deleted on drop, unless the test failed.
pub struct TestDirectory {
    path: PathBuf,
    /// The cgroup in which its gateways start.
    pub cgroup: Option<PathBuf>,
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
        let home = Self { path, cgroup: None, _lock: lock };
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
    pub fn run_admin(&self, line: &str) -> Outcome {
        Outcome::of(isolated(binary(), &self.data()).args(["admin", "--data"]).arg(self.data()).args(line.split(' ')))
    }

    /// Runs `cairn admin`, checks that it succeeds, and returns its output.
    pub fn admin(&self, line: &str) -> String {
        let outcome = self.run_admin(line);
        assert_eq!(outcome.code, 0, "{line}: {}", outcome.error);
        outcome.output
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
    pub gateway: Gateway,
    data: PathBuf,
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
        let mut command = isolated(binary(), &data);
        if let Some(cgroup) = &home.cgroup {
            command = isolated("sh", &data);
            command.args(["-c", r#"echo $$ >"$0/cgroup.procs" && exec "$@""#]).arg(cgroup).arg(binary());
        }
        command.args(["serve", "--listen", "127.0.0.1:0", "--data"]).arg(&data).args(arguments);
        let directory = home.path.clone();
        // The test's clients keep running while the gateway starts or stops.
        let gateway = spawn_blocking(move || Gateway::start(&mut command, &directory)).await.unwrap()?;
        Ok(Self { root: gateway.root_client(&data), gateway, data })
    }

    /// Starts a gateway, and panics if that fails.
    pub async fn start(home: &TestDirectory) -> Self {
        Self::start_with(home, &[]).await
    }

    /// Scrapes the metrics. Requires `--metrics-listen`.
    pub async fn metrics(&self) -> Exposed {
        scrape(self.address_after("Metrics are at")).await.1
    }

    /// The value of one metric series.
    #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "it is a count")]
    pub async fn metric(&self, name: &str, labels: &[(&str, &str)]) -> u64 {
        self.metrics().await.value(name, labels) as u64
    }

    /// Sends SIGKILL and waits for the exit.
    pub fn kill(self) {
        self.gateway.kill();
    }

    /// Sends SIGTERM and checks for a clean exit.
    pub async fn stop(self) {
        let gateway = self.gateway;
        spawn_blocking(move || gateway.stop()).await.unwrap();
    }

    /// The address that follows this text in the banner.
    pub fn address_after(&self, message: &str) -> SocketAddr {
        address_after(&self.gateway.banner, message).unwrap()
    }

    /// A field of `/proc/PID/status` in KiB.
    pub fn kibibytes(&self, name: &str) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.gateway.process.id())).unwrap();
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
        Wait::up_to(REPLICATION_DEADLINE)
            .with_backoff()
            .until("the store is fully replicated", async || {
                let status = self.status().await;
                let has_incarnation = |zone: usize| status["zones"][zone]["incarnation"].as_u64() >= Some(incarnations[zone]);
                if is_replicated(&status) && (0..3).all(has_incarnation) { Ok(()) } else { Err(format!("{status:#}")) }
            })
            .await;
        start.elapsed()
    }
}

/// Whether `zone status` reports a fully replicated store.
fn is_replicated(status: &Value) -> bool {
    let zones = status["zones"].as_array().unwrap();
    let is_voting = |zone: &Value| zone["phase"] == "voting" && zone["chunks"].is_object() && zone["takesWrites"] == true;
    let repair = &status["repair"];
    zones.iter().all(is_voting)
        && repair["known"] == true
        && repair["rebuilding"] == false
        && repair["incompleteBlobs"] == 0
        && repair["damageWaiting"] == 0
}

/// The disk space that the files under a directory occupy, by allocated blocks.
pub fn bytes_below(directory: &Path) -> u64 {
    let Ok(entries) = std::fs::read_dir(directory) else { return 0 };
    let of = |entry: std::fs::DirEntry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => bytes_below(&entry.path()),
        Ok(metadata) => metadata.blocks() * 512,
        Err(_) => 0,
    };
    entries.flatten().map(of).sum()
}
