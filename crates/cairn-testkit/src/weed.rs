//! Runs SeaweedFS clusters of real processes on loopback, for tests.
//!
//! `CAIRN_WEED` names the program and `CAIRN_STRACE_PROGRAM` names strace. `cargo xtask test` sets both. The processes get only
//! `PATH` from the environment, and none of the machine's configuration. Dropping a cluster kills them.

use std::fmt::Write as _;
use std::fs::File;
use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use crate::polling::Wait;
use crate::ports::port;

/// The environment variable that names the program.
pub const PROGRAM_VARIABLE: &str = "CAIRN_WEED";
const WAIT: Wait = Wait::up_to(Duration::from_secs(60));
/// Lines of each log that are shown when a cluster does not start.
const LOG_LINES: usize = 15;
/// Newer volume servers need this flag to copy a volume from a loopback address. Older ones reject it.
const ALLOW_LOOPBACK: &str = "-volume.allowUntrustedRemoteEndpoints";

/// The configuration of a test cluster.
#[derive(Debug, Clone)]
pub struct Plan {
    /// Number of masters; must be odd.
    pub masters: usize,
    /// Number of volume servers, all on one rack.
    pub volume_servers: usize,
    /// The volume size limit, MiB.
    pub volume_mib: u32,
    /// Volume slots per server.
    pub volumes_max: u32,
    /// Contents of `security.toml`, which all processes read.
    pub security: String,
    /// Gives each volume server a file system of limited size.
    pub small_disk: Option<SmallDisk>,
    /// Runs the volume servers under strace, for [`Weed::syncs`]. Syncs are delayed, which exposes an early response.
    pub traces_syncs: bool,
}

/// A tmpfs that only the volume server sees, in a mount namespace of its own. Its contents end with the process.
#[derive(Debug, Clone)]
pub struct SmallDisk {
    /// Its size, MiB.
    pub mib: u32,
    /// A script that starts the server, called like the Helm chart's `files/volume-slots.sh`. It replaces `Plan::volumes_max`.
    pub start_script: Option<PathBuf>,
}

impl Default for Plan {
    fn default() -> Self {
        Self {
            masters: 1,
            volume_servers: 1,
            volume_mib: 30_000,
            volumes_max: 2_000,
            security: String::new(),
            small_disk: None,
            traces_syncs: false,
        }
    }
}

/// A process of a cluster.
struct Node {
    kind: &'static str,
    /// The log file's name, relative to the cluster's directory.
    log: String,
    port: u16,
    grpc: u16,
    /// The command that runs the program, if any.
    wrapper: Vec<String>,
    arguments: Vec<String>,
    child: Option<Child>,
}

/// A running cluster.
pub struct Weed {
    program: PathBuf,
    directory: PathBuf,
    masters: Vec<Node>,
    volume_servers: Vec<Node>,
}

impl Weed {
    /// Starts a cluster in an existing empty directory and waits until the master knows all volume servers.
    ///
    /// # Panics
    /// If the program is missing or the cluster does not start.
    #[must_use]
    pub fn start(directory: &Path, plan: &Plan) -> Self {
        let program =
            std::env::var_os(PROGRAM_VARIABLE).unwrap_or_else(|| panic!("{PROGRAM_VARIABLE} must name the weed program"));
        let program = std::path::absolute(program).expect("a path");
        std::fs::write(directory.join("security.toml"), &plan.security).expect("security.toml");
        let mut weed = Self { program, directory: directory.to_owned(), masters: Vec::new(), volume_servers: Vec::new() };
        let ports: Vec<(u16, u16)> = (0..plan.masters).map(|_| (port(), port())).collect();
        let addresses: Vec<String> = ports.iter().map(|(port, grpc)| format!("127.0.0.1:{port}.{grpc}")).collect();
        for (number, (port, grpc)) in ports.into_iter().enumerate() {
            let mut arguments = vec![
                format!("-mdir=master-{number}"),
                format!("-volumeSizeLimitMB={}", plan.volume_mib),
                "-telemetry=false".to_owned(),
            ];
            if plan.masters > 1 {
                arguments.push(format!("-peers={}", addresses.join(",")));
            }
            std::fs::create_dir_all(directory.join(format!("master-{number}"))).expect("a directory");
            weed.masters.push(Node {
                kind: "master",
                log: format!("master-{number}.log"),
                port,
                grpc,
                wrapper: Vec::new(),
                arguments,
                child: None,
            });
        }
        let allow_loopback = has_volume_flag(&weed.program, ALLOW_LOOPBACK);
        for number in 0..plan.volume_servers {
            let data = format!("volume-{number}");
            let mut arguments = vec![format!("-dir={data}"), format!("-master={}", addresses.join(","))];
            arguments.extend(allow_loopback.then(|| ALLOW_LOOPBACK.to_owned()));
            let mut wrapper = Vec::new();
            if plan.traces_syncs {
                let filter = "--trace=fsync,fdatasync --inject=fsync,fdatasync:delay_enter=20ms --successful-only";
                let options = format!("--daemonize --follow-forks --decode-fds {filter} --output={data}.syncs");
                wrapper.push(std::env::var("CAIRN_STRACE_PROGRAM").unwrap_or_else(|_| "strace".to_owned()));
                wrapper.extend(options.split(' ').map(str::to_owned));
            }
            if let Some(disk) = &plan.small_disk {
                let mount = format!("mount -t tmpfs -o size={}m tmpfs {data} && exec \"$@\"", disk.mib);
                wrapper.extend(["unshare", "--map-root-user", "--mount", "sh", "-c", &mount, "sh"].map(str::to_owned));
            }
            match plan.small_disk.as_ref().and_then(|disk| disk.start_script.as_ref()) {
                Some(script) => {
                    wrapper.extend(["sh".to_owned(), script.display().to_string(), data, plan.volume_mib.to_string()]);
                }
                None => arguments.push(format!("-max={}", plan.volumes_max)),
            }
            std::fs::create_dir_all(directory.join(format!("volume-{number}"))).expect("a directory");
            let log = format!("volume-{number}.log");
            weed.volume_servers.push(Node { kind: "volume", log, port: port(), grpc: port(), wrapper, arguments, child: None });
        }
        for number in 0..plan.masters {
            weed.start_master(number);
        }
        // Wait for a leader first: a volume server that finds none retries only after 5 s.
        weed.wait("no master is the leader", |weed| weed.leader().is_some());
        for number in 0..plan.volume_servers {
            weed.start_volume_server(number);
        }
        weed.wait_for_volume_servers();
        weed
    }

    /// The masters' gRPC addresses.
    #[must_use]
    pub fn masters(&self) -> Vec<String> {
        self.masters.iter().map(|master| format!("127.0.0.1:{}", master.grpc)).collect()
    }

    /// A volume server's data directory.
    #[must_use]
    pub fn volume_directory(&self, number: usize) -> PathBuf {
        self.directory.join(format!("volume-{number}"))
    }

    /// The sizes of a running volume server's data files, read through its own mount namespace.
    #[must_use]
    pub fn volume_file_sizes(&self, number: usize) -> Vec<u64> {
        let process = self.volume_servers[number].child.as_ref().expect("a running server").id();
        let files = std::fs::read_dir(format!("/proc/{process}/cwd/volume-{number}")).expect("its directory").flatten();
        let data = files.filter(|file| file.path().extension().is_some_and(|extension| extension == "dat"));
        data.filter_map(|file| file.metadata().ok()).map(|metadata| metadata.len()).collect()
    }

    /// A master's data directory.
    #[must_use]
    pub fn master_directory(&self, number: usize) -> PathBuf {
        self.directory.join(format!("master-{number}"))
    }

    /// Starts a stopped master.
    pub fn start_master(&mut self, number: usize) {
        spawn(&self.program, &self.directory, &mut self.masters[number]);
    }

    /// Starts a stopped volume server.
    pub fn start_volume_server(&mut self, number: usize) {
        spawn(&self.program, &self.directory, &mut self.volume_servers[number]);
    }

    /// Sets a volume server's `-index` for its next start.
    pub fn set_index(&mut self, number: usize, index: &str) {
        let arguments = &mut self.volume_servers[number].arguments;
        arguments.retain(|argument| !argument.starts_with("-index="));
        arguments.push(format!("-index={index}"));
    }

    /// Kills a master.
    pub fn kill_master(&mut self, number: usize) {
        kill(&mut self.masters[number]);
    }

    /// Kills a volume server.
    pub fn kill_volume_server(&mut self, number: usize) {
        kill(&mut self.volume_servers[number]);
    }

    /// Kills all processes.
    pub fn kill_all(&mut self) {
        self.volume_servers.iter_mut().chain(&mut self.masters).for_each(kill);
    }

    /// Restarts all processes and waits until the master knows all volume servers.
    pub fn start_all(&mut self) {
        for number in 0..self.masters.len() {
            self.start_master(number);
        }
        for number in 0..self.volume_servers.len() {
            self.start_volume_server(number);
        }
        self.wait_for_volume_servers();
    }

    /// Suspends a volume server with SIGSTOP. Its connections stay open, but it does not respond.
    ///
    /// # Panics
    /// If it is still running after a minute.
    pub fn hang_volume_server(&self, number: usize) {
        let node = &self.volume_servers[number];
        signal(node, "STOP");
        // The signal reaches one thread when that thread is next scheduled, and that thread then stops the others.
        WAIT.until_blocking(&format!("{} stops", node.log), || node.child.as_ref().is_some_and(|child| has_stopped(child.id())));
    }

    /// Resumes a suspended volume server.
    pub fn wake_volume_server(&self, number: usize) {
        signal(&self.volume_servers[number], "CONT");
    }

    /// How many syncs of files with this extension a volume server has completed.
    ///
    /// # Panics
    /// Without [`Plan::traces_syncs`].
    #[must_use]
    pub fn syncs(&self, number: usize, extension: &str) -> usize {
        let trace = std::fs::read_to_string(self.volume_directory(number).with_extension("syncs")).expect("strace's output");
        trace.matches(&format!(".{extension}>")).count()
    }

    /// A volume server's HTTP address.
    #[must_use]
    pub fn volume_server(&self, number: usize) -> String {
        format!("127.0.0.1:{}", self.volume_servers[number].port)
    }

    /// Converts a volume server's HTTP address to the form that `weed shell` expects.
    #[must_use]
    pub fn for_shell(&self, server: &str) -> String {
        let matching = self.volume_servers.iter().find(|node| server == format!("127.0.0.1:{}", node.port));
        matching.map_or_else(|| server.to_owned(), |node| format!("{server}.{}", node.grpc))
    }

    /// Runs commands in `weed shell` under the cluster lock and returns the output.
    #[must_use]
    pub fn shell(&self, commands: &[String]) -> String {
        let masters: Vec<String> =
            self.masters.iter().map(|master| format!("127.0.0.1:{}.{}", master.port, master.grpc)).collect();
        let mut command = Command::new(&self.program);
        command.args(["shell".to_owned(), format!("-master={}", masters.join(","))]);
        isolate(&mut command, &self.directory);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().expect("the shell");
        let script = format!("lock\n{}\nunlock\n", commands.join("\n"));
        child.stdin.take().expect("its input").write_all(script.as_bytes()).expect("writing to it");
        let output = child.wait_with_output().expect("its output");
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
    }

    /// The master that reports itself as the leader.
    #[must_use]
    pub fn leader(&self) -> Option<usize> {
        (0..self.masters.len()).find(|number| {
            let status = get(self.masters[*number].port, "/cluster/status").unwrap_or_default();
            status.contains("\"IsLeader\":true")
        })
    }

    /// Waits until a master knows all running volume servers.
    ///
    /// # Panics
    /// On timeout or if a process exits, with the last lines of all logs.
    pub fn wait_for_volume_servers(&mut self) {
        self.wait("no master knows all volume servers", |weed| {
            weed.masters.iter().filter(|master| master.child.is_some()).any(|master| {
                let status = get(master.port, "/dir/status").unwrap_or_default();
                let mut running = weed.volume_servers.iter().filter(|server| server.child.is_some());
                running.all(|server| status.contains(&format!("127.0.0.1:{}\"", server.port)))
            })
        });
    }

    /// Waits until the first master assigns volumes again. A new leader with volumes refuses for 15 s. SeaweedFS 4.18 also does
    /// so in a new cluster, once the first volume exists.
    ///
    /// # Panics
    /// On timeout or if a process exits.
    pub fn wait_for_warm_up(&mut self) {
        self.wait("the master is warming up", |weed| !weed.ask_master("/dir/lookup?volumeId=4000000000").contains("warming up"));
    }

    fn wait(&mut self, timeout_message: &str, condition: impl Fn(&Self) -> bool) {
        WAIT.until_blocking("the cluster starts", || {
            if condition(self) {
                return Ok(());
            }
            let mut nodes = self.masters.iter_mut().chain(&mut self.volume_servers);
            if let Some(ended) = nodes.find_map(exit_message) {
                panic!("{ended}{}", self.logs());
            }
            Err(format!("{timeout_message}{}", self.logs()))
        });
    }

    /// The last lines of all logs.
    fn logs(&self) -> String {
        let mut tails = String::new();
        for node in self.masters.iter().chain(&self.volume_servers) {
            let log = std::fs::read(self.directory.join(&node.log)).unwrap_or_default();
            let log = String::from_utf8_lossy(&log);
            let lines: Vec<&str> = log.lines().collect();
            let last = lines[lines.len().saturating_sub(LOG_LINES)..].join("\n  ");
            let _ = write!(tails, "\n{}, ports {} and {}:\n  {last}", node.log, node.port, node.grpc);
        }
        tails
    }

    /// Sends an HTTP GET to the first master and returns the response with its headers.
    #[must_use]
    pub fn ask_master(&self, path: &str) -> String {
        get(self.masters[0].port, path).unwrap_or_default()
    }
}

impl Drop for Weed {
    fn drop(&mut self) {
        for node in self.volume_servers.iter_mut().chain(&mut self.masters) {
            kill(node);
        }
    }
}

fn has_volume_flag(program: &Path, flag: &str) -> bool {
    let help = Command::new(program).args(["volume", "-h"]).env_clear().output().expect("weed volume -h");
    String::from_utf8_lossy(&[help.stdout, help.stderr].concat()).contains(flag)
}

fn isolate(command: &mut Command, directory: &Path) {
    let path = std::env::var_os("PATH").map(|path| ("PATH", path));
    command.env_clear().envs(path).env("HOME", directory).current_dir(directory);
}

fn spawn(program: &Path, directory: &Path, node: &mut Node) {
    assert!(node.child.is_none(), "{} is already running", node.log);
    let log = File::options().create(true).append(true).open(directory.join(&node.log)).expect("a log file");
    let mut words = node.wrapper.iter().map(Path::new).chain([program]);
    let mut command = Command::new(words.next().unwrap_or(program));
    isolate(&mut command, directory);
    command
        .args(words)
        .arg(node.kind)
        .args([format!("-port={}", node.port), format!("-port.grpc={}", node.grpc), "-ip=127.0.0.1".to_owned()])
        .args(&node.arguments)
        .stdin(Stdio::null())
        .stdout(log.try_clone().expect("a log file"))
        .stderr(log);
    node.child = Some(command.spawn().unwrap_or_else(|error| panic!("{} cannot be started: {error}", program.display())));
}

/// Describes a process that exited without being killed.
fn exit_message(node: &mut Node) -> Option<String> {
    let status = node.child.as_mut()?.try_wait().ok()??;
    Some(format!("{} of {} exited unexpectedly ({status})", node.kind, node.log))
}

fn kill(node: &mut Node) {
    if let Some(mut child) = node.child.take() {
        let _ = child.kill();
        let _ = child.wait();
    }
}

fn signal(node: &Node, signal: &str) {
    let child = node.child.as_ref().expect("a running process");
    assert!(crate::process::signal(child.id(), signal), "no signal could be sent");
}

/// Whether all threads of a process are stopped.
fn has_stopped(process: u32) -> bool {
    let Ok(threads) = std::fs::read_dir(format!("/proc/{process}/task")) else { return false };
    threads.flatten().all(|thread| {
        let status = std::fs::read_to_string(thread.path().join("stat")).unwrap_or_default();
        // The state follows the name, which is in parentheses and may contain some itself.
        status.rsplit_once(") ").is_some_and(|(_, state)| state.starts_with('T'))
    })
}

fn get(port: u16, path: &str) -> Option<String> {
    let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).ok()?;
    stream.set_read_timeout(Some(Duration::from_secs(10))).ok()?;
    stream.write_all(format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n").as_bytes()).ok()?;
    let mut response = String::new();
    stream.read_to_string(&mut response).ok()?;
    Some(response)
}
