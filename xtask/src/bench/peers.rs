//! Starts the measured services with their default settings, and reads their resource use.
//!
//! All services verify signatures, because one without authentication would do less work. SeaweedFS gets the key through its
//! `-config` file, Garage through a command and the others through two variables. Cairn and MinIO sync before they respond. By
//! default the others do not.

pub mod garage;

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};

use super::bytes_below;
use super::cases::{Case, Kind};
use super::subject::Endpoint;
use super::variants::Variant;
use crate::e2e;
use crate::ports;
use crate::process::{self, Running, Streams};
use crate::steps::Context;
use crate::{clock, http, provision, wait};

/// The access key of all services, which listen only on loopback for one run. Garage 2.2 accepts no other key format.
pub const ACCESS_KEY_ID: &str = "GK000000000000000000000001";
pub const SECRET_ACCESS_KEY: &str = "00000000000000000000000000000000000000000000000000000000005ec2e7";

/// The number of attempts to start a service, so that one port conflict does not end a long run.
const STARTS_MAX: usize = 3;
/// The timeout for a service to become ready.
const READY_SECONDS_MAX: u64 = 60;
/// The interval at which CPU time is sampled to detect idleness.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The most CPU time that an idle service uses in [`POLL_INTERVAL`]. SeaweedFS's processes always exchange heartbeats.
const IDLE_CPU_MAX: Duration = Duration::from_millis(20);
/// The maximum wait for idleness, after which the measurement proceeds anyway.
const IDLE_SECONDS_MAX: u64 = 30;

/// A service that can be measured.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Peer {
    /// Cairn with three zone directories.
    Cairn,
    /// Another Cairn binary, usually the previous release.
    Previous,
    /// Cairn with a feature enabled on the bucket.
    Variant(Variant),
    /// SeaweedFS with a volume server in each of three data centers, replication 200.
    SeaweedFs,
    /// SeaweedFS 4.18, which runs only in a lab.
    OlderSeaweedFs,
    /// MinIO on four directories, with two data and two parity shards.
    MinIo,
    /// Garage with a node in each of three zones, replication factor 3.
    Garage,
}

impl Peer {
    /// Parses a peer's name.
    pub fn named(name: &str) -> anyhow::Result<Self> {
        match name {
            "cairn" => Ok(Self::Cairn),
            "previous" => Ok(Self::Previous),
            "policy" => Ok(Self::Variant(Variant::Policy)),
            "anonymous" => Ok(Self::Variant(Variant::Anonymous)),
            "sse-s3" => Ok(Self::Variant(Variant::SseS3)),
            "logging" => Ok(Self::Variant(Variant::Logging)),
            "seaweedfs" => Ok(Self::SeaweedFs),
            "minio" => Ok(Self::MinIo),
            "garage" => Ok(Self::Garage),
            _ => bail!(
                "unknown peer {name:?}; choose from cairn, seaweedfs, minio, garage, previous, policy, anonymous, sse-s3, logging"
            ),
        }
    }

    /// The name in options.
    pub fn name(self) -> &'static str {
        match self {
            Self::Cairn => "cairn",
            Self::Previous => "previous",
            Self::Variant(Variant::Policy) => "policy",
            Self::Variant(Variant::Anonymous) => "anonymous",
            Self::Variant(Variant::SseS3) => "sse-s3",
            Self::Variant(Variant::Logging) => "logging",
            Self::SeaweedFs => "seaweedfs",
            Self::OlderSeaweedFs => "seaweedfs-4.18",
            Self::MinIo => "minio",
            Self::Garage => "garage",
        }
    }

    /// The name in tables.
    pub fn title(self) -> &'static str {
        match self {
            Self::Cairn => "Cairn",
            Self::Previous => "Previous",
            Self::Variant(Variant::Policy) => "Policy",
            Self::Variant(Variant::Anonymous) => "Anonymous",
            Self::Variant(Variant::SseS3) => "SSE-S3",
            Self::Variant(Variant::Logging) => "Logging",
            Self::SeaweedFs => "SeaweedFS",
            Self::OlderSeaweedFs => "SeaweedFS 4.18",
            Self::MinIo => "MinIO",
            Self::Garage => "Garage",
        }
    }

    /// Whether the peer runs the binary under test.
    pub fn is_current(self) -> bool {
        matches!(self, Self::Cairn | Self::Variant(_))
    }

    /// Whether the case is measured on this peer.
    pub fn runs(self, case: Case) -> bool {
        self != Self::Variant(Variant::Anonymous) || matches!(case.operation.kind, Kind::Get | Kind::GetUncached)
    }
}

/// A running service.
pub struct Service {
    peer: Peer,
    endpoint: String,
    directory: PathBuf,
    /// The directories of the copies or shards.
    copies: Vec<PathBuf>,
    processes: Vec<Running>,
    /// The binary that replaces the one under test.
    binary: Option<PathBuf>,
}

/// The resident memory of a service.
pub struct ResidentBytes {
    pub current: u64,
    pub peak: u64,
}

impl Service {
    /// Starts a service on an empty directory and waits until it is ready. `previous` is the binary of [`Peer::Previous`].
    pub fn start(context: &mut Context<'_>, peer: Peer, directory: &Path, previous: Option<&Path>) -> anyhow::Result<Self> {
        let binary = if peer == Peer::Previous { previous } else { None };
        let mut attempts = 0;
        loop {
            e2e::fresh_directory(directory)?;
            attempts += 1;
            match Self::launch(context, peer, directory, &[], binary) {
                // Another process may have taken a port in the meantime. The next attempt has other ports.
                Err(error) if attempts < STARTS_MAX => context.say(&format!("retrying: {error:#}"))?,
                service => return service,
            }
        }
    }

    /// Starts a service on existing data and waits until it is ready. `options` are additional arguments for Cairn.
    pub fn start_on(context: &mut Context<'_>, peer: Peer, directory: &Path, options: &[&str]) -> anyhow::Result<Self> {
        Self::launch(context, peer, directory, options, None)
    }

    /// `binary` replaces the binary under test.
    fn launch(
        context: &mut Context<'_>,
        peer: Peer,
        directory: &Path,
        options: &[&str],
        binary: Option<&Path>,
    ) -> anyhow::Result<Self> {
        let port = ports::port();
        let names: &[&str] = match peer {
            Peer::Cairn | Peer::Previous | Peer::Variant(_) => &["data/geneva", "data/gland", "data/lucerne"],
            Peer::SeaweedFs | Peer::OlderSeaweedFs => &["volume-1", "volume-2", "volume-3"],
            Peer::MinIo => &["drive-1", "drive-2", "drive-3", "drive-4"],
            Peer::Garage => &["node-1", "node-2", "node-3"],
        };
        let mut service = Self {
            peer,
            endpoint: format!("127.0.0.1:{port}"),
            directory: directory.to_owned(),
            copies: names.iter().map(|name| directory.join(name)).collect(),
            processes: Vec::new(),
            binary: binary.map(Path::to_owned),
        };
        match peer {
            Peer::Cairn | Peer::Previous | Peer::Variant(_) => service.start_cairn(context, port, options, binary),
            Peer::SeaweedFs => service.start_seaweedfs(context, port),
            Peer::OlderSeaweedFs => bail!("{} runs only in a lab", peer.title()),
            Peer::MinIo => service.start_minio(context, port),
            Peer::Garage => garage::start(&mut service, context, port),
        }
        .with_context(|| format!("{} did not start; its logs are in {}", peer.title(), directory.display()))?;
        Ok(service)
    }

    fn start_cairn(
        &mut self,
        context: &mut Context<'_>,
        port: u16,
        options: &[&str],
        binary: Option<&Path>,
    ) -> anyhow::Result<()> {
        let admin = ports::port();
        let mut command = crate::process::without_cairn_variables(binary.map_or_else(|| context.cairn(), Path::to_owned));
        command
            .args([
                "serve",
                "--data",
                "data",
                "--listen",
                &format!("127.0.0.1:{port}"),
                "--health-listen",
                &format!("127.0.0.1:{admin}"),
            ])
            .args(options)
            .env("CAIRN_ROOT_ACCESS_KEY_ID", ACCESS_KEY_ID)
            .env("CAIRN_ROOT_SECRET_ACCESS_KEY", SECRET_ACCESS_KEY);
        self.spawn(context, "serve", &mut command)?;
        self.wait_for(|| e2e::is_ready(admin))
    }

    fn start_minio(&mut self, context: &mut Context<'_>, port: u16) -> anyhow::Result<()> {
        let mut command = Command::new(provision::MINIO.program(&context.workspace.tools()));
        // MinIO picks a port for its console even if the console is off.
        let console = format!("127.0.0.1:{}", ports::port());
        command.args(["server", "--address", &self.endpoint, "--console-address", &console]);
        command.arg(self.directory.join("drive-{1...4}"));
        command.envs([("MINIO_ROOT_USER", ACCESS_KEY_ID), ("MINIO_ROOT_PASSWORD", SECRET_ACCESS_KEY)]);
        // Without `MINIO_CI_CD`, MinIO refuses directories on the root file system.
        command.envs([("MINIO_UPDATE", "off"), ("MINIO_BROWSER", "off"), ("MINIO_CI_CD", "on")]);
        self.spawn(context, "server", &mut command)?;
        self.wait_for(|| http::ask(port, "/minio/health/cluster").is_some_and(|response| response.contains(" 200 ")))
    }

    fn start_seaweedfs(&mut self, context: &mut Context<'_>, port: u16) -> anyhow::Result<()> {
        let key = serde_json::json!({"accessKey": ACCESS_KEY_ID, "secretKey": SECRET_ACCESS_KEY});
        let actions = ["Admin", "Read", "List", "Tagging", "Write"];
        let identities = serde_json::json!({"identities": [{"name": "bench", "credentials": [key], "actions": actions}]});
        std::fs::write(self.directory.join("s3.json"), identities.to_string())?;
        let master = ports::port();
        let master_grpc = ports::port();
        let filer = ports::port();
        let filer_grpc = ports::port();
        let at_master = format!("-master=127.0.0.1:{master}.{master_grpc}");
        self.weed(
            context,
            "master",
            master,
            master_grpc,
            &["-ip=127.0.0.1", "-mdir=master", "-defaultReplication=200", "-telemetry=false"],
        )?;
        self.wait_for(|| accepts_connections(&format!("127.0.0.1:{master}")))?;
        for number in 1..=3 {
            let directory = format!("-dir=volume-{number}");
            let center = format!("-dataCenter=center-{number}");
            self.weed(context, "volume", ports::port(), ports::port(), &["-ip=127.0.0.1", &directory, &center, &at_master])?;
        }
        // The master must know all three volume servers before it creates the first volume.
        self.wait_for(|| {
            http::ask(master, "/dir/status")
                .is_some_and(|status| (1..=3).all(|number| status.contains(&format!("center-{number}"))))
        })?;
        self.weed(context, "filer", filer, filer_grpc, &["-ip=127.0.0.1", "-defaultStoreDir=filer", &at_master])?;
        self.wait_for(|| accepts_connections(&format!("127.0.0.1:{filer}")))?;
        let at_filer = format!("-filer=127.0.0.1:{filer}.{filer_grpc}");
        self.weed(context, "s3", port, ports::port(), &["-ip.bind=127.0.0.1", &at_filer, "-config=s3.json"])?;
        let endpoint = self.endpoint.clone();
        self.wait_for(|| accepts_connections(&endpoint))
    }

    fn weed(&mut self, context: &mut Context<'_>, part: &str, port: u16, grpc: u16, arguments: &[&str]) -> anyhow::Result<()> {
        for name in ["master", "volume-1", "volume-2", "volume-3", "filer"] {
            std::fs::create_dir_all(self.directory.join(name))?;
        }
        let mut command = Command::new(provision::SEAWEEDFS_LARGE_DISK.program(&context.workspace.tools()));
        command.arg(part).args([format!("-port={port}"), format!("-port.grpc={grpc}")]).args(arguments);
        let name = format!("{part}-{port}");
        self.spawn(context, &name, &mut command)
    }

    fn spawn(&mut self, context: &mut Context<'_>, name: &str, command: &mut Command) -> anyhow::Result<()> {
        // Isolate the service from the machine's environment.
        let keys: Vec<_> = command.get_envs().map(|(name, value)| (name.to_owned(), value.map(ToOwned::to_owned))).collect();
        command.env_clear().env("PATH", "/usr/bin:/bin").env("HOME", &self.directory).current_dir(&self.directory);
        for (name, value) in keys {
            if let Some(value) = value {
                command.env(name, value);
            }
        }
        context.say(&format!("$ {}", process::shown(command)))?;
        let log = File::create(self.directory.join(format!("{name}.log")))?;
        self.processes.push(Running::start(command, Streams::to_log(&log)?)?);
        Ok(())
    }

    fn wait_for(&mut self, mut ready: impl FnMut() -> bool) -> anyhow::Result<()> {
        wait::until("it is ready", READY_SECONDS_MAX, || {
            if ready() {
                return Ok(());
            }
            self.processes.iter_mut().try_for_each(Running::ensure_running)?;
            bail!("it does not respond")
        })
        .map(drop)
    }

    /// The URL of its S3 API.
    pub fn url(&self) -> String {
        format!("http://{}", self.endpoint)
    }

    /// Verifies that each copy or shard is at least as large as its part of the data. Garage deduplicates the load's many
    /// identical bodies, so its copies are compared with each other.
    pub fn is_redundant(&self, stored_bytes: u64) -> anyhow::Result<()> {
        let sizes = self.copies.iter().map(|copy| bytes_below(copy)).collect::<anyhow::Result<Vec<u64>>>()?;
        let least = match self.peer {
            Peer::Garage => sizes.iter().copied().max().unwrap_or_default().max(1) / 2,
            Peer::MinIo => stored_bytes / 2,
            _ => stored_bytes,
        };
        for (copy, bytes) in self.copies.iter().zip(sizes) {
            ensure!(bytes >= least, "{} has {bytes} bytes, and {stored_bytes} were stored", copy.display());
        }
        Ok(())
    }

    fn cpu(&self) -> anyhow::Result<Duration> {
        let ticks_per_second = rustix::param::clock_ticks_per_second();
        let mut total = 0;
        for process in &self.processes {
            let path = format!("/proc/{}/stat", process.id());
            let text = std::fs::read_to_string(&path).with_context(|| format!("a process of {} has ended", self.peer.title()))?;
            total += ticks(&text).with_context(|| format!("cannot read {path}"))?;
        }
        Ok(Duration::from_millis(total * 1000 / ticks_per_second))
    }

    /// The current and the peak resident memory of its processes.
    pub fn resident_bytes(&self) -> anyhow::Result<ResidentBytes> {
        let mut total = ResidentBytes { current: 0, peak: 0 };
        for process in &self.processes {
            let status = std::fs::read_to_string(format!("/proc/{}/status", process.id()))?;
            let field = |name: &str| -> Option<u64> {
                let rest = status.lines().find_map(|line| line.strip_prefix(name))?;
                rest.trim().strip_suffix(" kB")?.parse::<u64>().ok()
            };
            total.current += field("VmRSS:").context("no VmRSS")? * 1024;
            total.peak += field("VmHWM:").context("no VmHWM")? * 1024;
        }
        Ok(total)
    }

    /// The bytes that its processes have read from the disk, excluding page cache hits.
    pub fn disk_read_bytes(&self) -> anyhow::Result<u64> {
        let of = |process: &Running| {
            let counts = std::fs::read_to_string(format!("/proc/{}/io", process.id()))?;
            Ok(counts.lines().find_map(|line| line.strip_prefix("read_bytes: ")).context("no read_bytes")?.parse::<u64>()?)
        };
        self.processes.iter().map(of).sum()
    }

    /// Kills the service and keeps its data.
    pub fn kill(mut self) {
        self.kill_in_place();
    }

    /// Like [`Service::kill`], without consuming the service. It must not be used afterwards.
    pub fn kill_in_place(&mut self) {
        self.processes.clear();
    }

    /// Kills the service and removes its data.
    pub fn remove(self) -> anyhow::Result<()> {
        // The data is discarded anyway, and a clean shutdown takes SeaweedFS ten seconds.
        drop(self.processes);
        std::fs::remove_dir_all(&self.directory).with_context(|| format!("cannot remove {}", self.directory.display()))
    }
}

impl Endpoint for Service {
    const HAS_CHUNK_CACHE: bool = false;

    fn peer(&self) -> Peer {
        self.peer
    }

    fn load_command(&self, context: &Context<'_>) -> Command {
        let mut command = Command::new(super::load_generator(context));
        command.args(["--endpoint", &self.endpoint]);
        command.env("AWS_ACCESS_KEY_ID", ACCESS_KEY_ID).env("AWS_SECRET_ACCESS_KEY", SECRET_ACCESS_KEY);
        command
    }

    fn settled_cpu(&self) -> anyhow::Result<Duration> {
        let deadline = clock::now() + Duration::from_secs(IDLE_SECONDS_MAX);
        let mut before = self.cpu()?;
        loop {
            sleep(POLL_INTERVAL);
            let now = self.cpu()?;
            if now.saturating_sub(before) <= IDLE_CPU_MAX || clock::now() > deadline {
                return Ok(now);
            }
            before = now;
        }
    }

    fn directory(&self) -> PathBuf {
        self.directory.clone()
    }

    /// Restarts Cairn. A clean stop ends with a checkpoint, so the next start replays no small objects into memory.
    fn empty_memory(&mut self, context: &mut Context<'_>) -> anyhow::Result<()> {
        if self.peer.is_current() || self.peer == Peer::Previous {
            for process in &mut self.processes {
                process.stop()?.context("Cairn did not stop in time")?;
            }
            *self = Self::launch(context, self.peer, &self.directory, &[], self.binary.as_deref())?;
        }
        Ok(())
    }
}

/// The user and system time in `/proc/PID/stat`, in clock ticks. The process name may contain any character, so fields are
/// counted from its end.
fn ticks(stat: &str) -> Option<u64> {
    let (_, fields) = stat.rsplit_once(") ")?;
    let mut fields = fields.split(' ').skip(11);
    Some(fields.next()?.parse::<u64>().ok()? + fields.next()?.parse::<u64>().ok()?)
}

fn accepts_connections(address: &str) -> bool {
    std::net::TcpStream::connect(address).is_ok()
}

#[cfg(test)]
mod tests {
    use super::ticks;

    #[test]
    fn cpu_time_is_parsed_after_a_misleading_process_name() {
        let stat = "77 (a) R 1 2 (b) S 1 77 77 0 -1 4194560 1 2 3 4 11 22 33 44 20 0 9 0 1";
        assert_eq!(ticks(stat), Some(33));
        assert_eq!(ticks("77 (a) S 1"), None);
    }
}
