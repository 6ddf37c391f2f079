//! Starts a lab's processes and checks their state.
//!
//! A process outlives the command that started it. Later commands find it by the process ID and start time saved beside its log.
//! Its description is complete, so it can be restarted after a kill.

use std::fs::{File, OpenOptions};
use std::io::{Read as _, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::Context as _;
use serde::{Deserialize, Serialize};

use super::namespaces;
use super::plan::{Name, Place, Zone};

/// Bytes read from the end of a log.
const TAIL_BYTES: u64 = 64 * 1024;

/// An environment variable that identifies a lab's processes while they are outside its named namespaces.
const MARK: &str = "CAIRN_TEST_LAB_COMPONENT";

/// The network that a process runs in.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Home {
    /// A datacentre.
    Zone(Zone),
    /// The clients' network.
    Client,
    /// Between the networks: the proxy.
    Between,
}

impl Home {
    /// The name used in tables and directories.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Zone(zone) => zone.name(),
            Self::Client => Place::Client.name(),
            Self::Between => "between",
        }
    }

    fn namespace(self, lab: &Name) -> String {
        match self {
            Self::Zone(zone) => lab.namespace(Place::Zone(zone)),
            Self::Client => lab.namespace(Place::Client),
            // Any border works, because the proxy enters all of them.
            Self::Between => lab.border_namespace(Place::Client),
        }
    }
}

/// A process of a lab.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Component {
    /// Its network.
    pub home: Home,
    /// Its name, unique within its network.
    pub name: String,
    /// The program and its arguments.
    pub command: Vec<String>,
    /// Its environment, in addition to a default PATH and its own HOME.
    pub environment: Vec<(String, String)>,
    /// Runs it in separate user and IPC namespaces, in which root appears as `postgres`. PostgreSQL then agrees to start, can
    /// access the lab's files, and leaves no shared memory behind.
    pub as_postgres: bool,
    /// Lower phases start first.
    pub phase: u8,
}

/// The state of a process.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ProcessState {
    Running,
    /// Suspended by SIGSTOP.
    Hung,
    Down,
}

impl Component {
    /// Its working directory.
    pub fn directory(&self, lab: &Name) -> PathBuf {
        directory(lab, self.home, &self.name)
    }

    /// The path of its log.
    pub fn log(&self, lab: &Name) -> PathBuf {
        self.directory(lab).join("log")
    }

    /// Starts the process unless it exists.
    ///
    /// # Errors
    /// If it cannot be spawned. An exit shortly afterwards is not detected here.
    pub fn start(&self, lab: &Name) -> anyhow::Result<()> {
        if self.state(lab) != ProcessState::Down {
            return Ok(());
        }
        let directory = self.directory(lab);
        std::fs::create_dir_all(&directory).with_context(|| format!("{} cannot be created", directory.display()))?;
        let log = OpenOptions::new().create(true).append(true).open(self.log(lab)).context("its log cannot be written")?;
        // Each wrapper execs the next, so the process ID is the program's. A new session detaches it from the terminal.
        let mut command = Command::new("setsid");
        command.arg("nsenter").arg(format!("--net={}", namespaces::path(&self.home.namespace(lab)).display())).arg("--");
        if self.as_postgres {
            command.args(["unshare", "--user", "--ipc", "--map-user=postgres", "--map-group=postgres", "--"]);
        }
        command
            .args(&self.command)
            .env_clear()
            .env("PATH", "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin")
            .env("HOME", &directory)
            .env("TMPDIR", &directory)
            .env("LC_ALL", "C.UTF-8")
            .env(MARK, lab.to_string())
            .envs(self.environment.iter().map(|(name, value)| (name, value)))
            .current_dir(&directory)
            .stdin(Stdio::null())
            .stdout(log.try_clone().context("its log cannot be shared")?)
            .stderr(log);
        let mut child = command.spawn().context("setsid (util-linux) cannot be started")?;
        let started = start_time(child.id()).unwrap_or_default();
        std::fs::write(self.identity(lab), format!("{} {started}\n", child.id())).context("its process id cannot be kept")?;
        // Reap the child if it exits while this command is still running.
        std::thread::spawn(move || child.wait());
        Ok(())
    }

    /// The process's current state.
    pub fn state(&self, lab: &Name) -> ProcessState {
        let Some((process, started)) = self.process(lab) else {
            return ProcessState::Down;
        };
        match stat(process) {
            Some((_, now)) if now != started => ProcessState::Down,
            Some(('T' | 't', _)) => ProcessState::Hung,
            Some(('Z' | 'X', _)) | None => ProcessState::Down,
            Some(_) => ProcessState::Running,
        }
    }

    /// The saved process ID and start time.
    fn process(&self, lab: &Name) -> Option<(u32, u64)> {
        let text = std::fs::read_to_string(self.identity(lab)).ok()?;
        let (process, started) = text.trim().split_once(' ')?;
        Some((process.parse().ok()?, started.parse().ok()?))
    }

    /// The process ID, if the process exists.
    pub fn process_id(&self, lab: &Name) -> Option<u32> {
        if self.state(lab) == ProcessState::Down {
            return None;
        }
        self.process(lab).map(|(process, _)| process)
    }

    fn identity(&self, lab: &Name) -> PathBuf {
        self.directory(lab).join("process")
    }

    /// The last lines of its log.
    pub fn end_of_log(&self, lab: &Name) -> String {
        end_of(&self.log(lab), 15)
    }
}

/// The working directory of a component.
pub fn directory(lab: &Name, home: Home, name: &str) -> PathBuf {
    lab.directory().join(home.name()).join(name)
}

/// A lab's component processes, and those of their descendants that kept the environment.
pub fn marked(lab: &Name) -> Vec<i32> {
    let mark = format!("{MARK}={lab}");
    let entries = std::fs::read_dir("/proc").into_iter().flatten().filter_map(Result::ok);
    let processes = entries.filter_map(|entry| entry.file_name().to_str()?.parse::<i32>().ok());
    processes
        .filter(|process| {
            let environment = std::fs::read(format!("/proc/{process}/environ")).unwrap_or_default();
            environment.split(|byte| *byte == 0).any(|variable| variable == mark.as_bytes())
        })
        .collect()
}

/// A process's state and its start time in ticks since boot.
fn stat(process: u32) -> Option<(char, u64)> {
    let text = std::fs::read_to_string(format!("/proc/{process}/stat")).ok()?;
    // The name may contain any character, so count the fields after it.
    let (_, fields) = text.rsplit_once(") ")?;
    let mut fields = fields.split(' ');
    let state = fields.next()?.chars().next()?;
    Some((state, fields.nth(18)?.parse().ok()?))
}

fn start_time(process: u32) -> Option<u64> {
    stat(process).map(|(_, started)| started)
}

fn end_of(path: &Path, lines_max: usize) -> String {
    let read = || -> std::io::Result<Vec<u8>> {
        let mut file = File::open(path)?;
        let length = file.metadata()?.len();
        file.seek(SeekFrom::Start(length.saturating_sub(TAIL_BYTES)))?;
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes)?;
        Ok(bytes)
    };
    let bytes = read().unwrap_or_default();
    let text = String::from_utf8_lossy(&bytes);
    // A crashing Go program prints the cause first and then all goroutine stacks.
    let text = text.split("\n\ngoroutine ").next().unwrap_or_default();
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(lines_max)..].join("\n")
}
