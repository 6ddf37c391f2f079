//! Runs other programs. Each gets its own process group. An interrupt or a time limit stops the whole group, so no descendant
//! outlives this tool.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use rustix::process::{Pid, Signal, kill_process_group};

use crate::{clock, wait};

/// The time between SIGTERM and SIGKILL.
const STOPPING_SECONDS_MAX: u64 = 10;
/// The interval between checks for a program's exit.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The number of characters of a failed command that its error shows.
const COMMAND_SHOWN_MAX: usize = 120;
/// The number of lines of a failed program's standard error that its error shows.
const ERROR_LINES_MAX: usize = 4;

/// The IDs of the running process groups.
static GROUPS: Mutex<BTreeSet<u32>> = Mutex::new(BTreeSet::new());

/// A command without this tool's `CAIRN_*` variables, which a `cairn` binary would refuse as unknown.
pub fn without_cairn_variables(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("CAIRN_")) {
        command.env_remove(name);
    }
    command
}

fn groups() -> MutexGuard<'static, BTreeSet<u32>> {
    GROUPS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Installs a handler that kills all started programs on SIGINT or SIGTERM.
pub fn stop_children_with_us() -> anyhow::Result<()> {
    ctrlc::set_handler(|| {
        for &group in groups().iter() {
            signal(group, Signal::KILL);
        }
        eprintln!("\ninterrupted");
        std::process::exit(130);
    })
    .context("cannot install the interrupt handler")
}

/// Sends a signal to a process group, if it still exists.
pub fn signal(group: u32, signal: Signal) {
    if let Some(pid) = i32::try_from(group).ok().and_then(Pid::from_raw) {
        // The group may have exited already.
        let _ = kill_process_group(pid, signal);
    }
}

/// A path for starting this program again. It stays valid while this process runs, even if the binary is rebuilt.
pub fn own_program() -> PathBuf {
    PathBuf::from(format!("/proc/{}/exe", std::process::id()))
}

/// A program in its own process group, which is killed on drop.
pub struct Running {
    child: Child,
    name: String,
}

/// A program's standard streams.
pub struct Streams {
    /// `None` means no input.
    pub input: Option<File>,
    pub output: File,
    pub errors: File,
}

impl Streams {
    /// No input, and both outputs appended to a log.
    pub fn to_log(log: &File) -> anyhow::Result<Self> {
        Ok(Self { input: None, output: log.try_clone()?, errors: log.try_clone()? })
    }
}

impl Running {
    /// Starts a program.
    pub fn start(command: &mut Command, streams: Streams) -> anyhow::Result<Self> {
        let name = command.get_program().to_string_lossy().into_owned();
        let mut running = groups();
        let child = command
            .process_group(0)
            .stdin(streams.input.map_or_else(Stdio::null, Stdio::from))
            .stdout(streams.output)
            .stderr(streams.errors)
            .spawn()
            .with_context(|| format!("cannot start {name}"))?;
        running.insert(child.id());
        Ok(Self { child, name })
    }

    /// The process ID.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// The exit status, if the program has exited.
    pub fn ended(&mut self) -> anyhow::Result<Option<ExitStatus>> {
        self.child.try_wait().with_context(|| format!("cannot wait for {}", self.name))
    }

    /// For a check of [`wait::until`] that needs the program: ends the wait if it has exited.
    pub fn ensure_running(&mut self) -> anyhow::Result<()> {
        match self.ended().map_err(wait::fatal)? {
            Some(status) => Err(wait::fatal(anyhow::anyhow!("{} exited with {status}", self.name))),
            None => Ok(()),
        }
    }

    /// Waits for the exit. At `deadline` it stops the program and fails.
    pub fn wait(&mut self, deadline: Instant) -> anyhow::Result<ExitStatus> {
        loop {
            if let Some(status) = self.ended()? {
                return Ok(status);
            }
            if clock::now() >= deadline {
                self.stop()?;
                bail!("{} timed out and was stopped", self.name);
            }
            sleep(POLL_INTERVAL);
        }
    }

    /// Sends SIGTERM, and SIGKILL after a timeout. Returns the exit status, or `None` if the program had to be killed.
    pub fn stop(&mut self) -> anyhow::Result<Option<ExitStatus>> {
        signal(self.child.id(), Signal::TERM);
        let deadline = clock::now() + Duration::from_secs(STOPPING_SECONDS_MAX);
        let mut ended = self.ended()?;
        while ended.is_none() && clock::now() < deadline {
            sleep(POLL_INTERVAL);
            ended = self.ended()?;
        }
        signal(self.child.id(), Signal::KILL);
        Ok(ended)
    }
}

impl Running {
    /// Sends SIGKILL and waits for the exit.
    pub fn kill(&mut self) {
        signal(self.child.id(), Signal::KILL);
        // Reap the child. Its status is irrelevant.
        let _ = self.child.wait();
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.kill();
        groups().remove(&self.child.id());
    }
}

/// Runs a program with both outputs in `log`. Fails on a non-zero exit status and at `deadline`.
pub fn run(command: &mut Command, log: &File, deadline: Instant) -> anyhow::Result<()> {
    run_with(command, Streams::to_log(log)?, deadline)
}

/// Like [`run`], with these streams. If the file for standard error is readable, the error quotes the program's last lines.
pub fn run_with(command: &mut Command, streams: Streams, deadline: Instant) -> anyhow::Result<()> {
    let errors = streams.errors.try_clone()?;
    let start = errors.metadata()?.len();
    let status = Running::start(command, streams)?.wait(deadline)?;
    if !status.success() {
        // The log has the whole command, which can be a long script.
        let name: String = shown(command).chars().take_while(|character| *character != '\n').take(COMMAND_SHOWN_MAX).collect();
        bail!("{name} exited with {status}{}", last_lines(&errors, start).unwrap_or_default());
    }
    Ok(())
}

/// The last lines that a file has after the offset `start`, each after a separator.
fn last_lines(file: &File, start: u64) -> Option<String> {
    let mut bytes = [0; 500];
    let start = start.max(file.metadata().ok()?.len().saturating_sub(bytes.len() as u64));
    let length = file.read_at(&mut bytes, start).ok()?;
    let text = String::from_utf8_lossy(&bytes[..length]);
    let lines: Vec<&str> = text.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
    Some(lines[lines.len().saturating_sub(ERROR_LINES_MAX)..].iter().flat_map(|line| [" | ", line]).collect())
}

/// Runs a program and returns its standard output. The error for a non-zero exit status includes its standard error.
pub fn capture(command: &mut Command) -> anyhow::Result<String> {
    output_of(command.stdin(Stdio::null()))
}

/// Like [`capture`], with `input` on standard input. The input must fit in a pipe's buffer.
pub fn capture_with_input(command: &mut Command, input: &str) -> anyhow::Result<String> {
    let (reader, mut writer) = std::io::pipe()?;
    std::io::Write::write_all(&mut writer, input.as_bytes())?;
    drop(writer);
    output_of(command.stdin(reader))
}

fn output_of(command: &mut Command) -> anyhow::Result<String> {
    let output = command.output().with_context(|| format!("cannot start {}", shown(command)))?;
    if !output.status.success() {
        bail!("{} exited with {}: {}", shown(command), output.status, String::from_utf8_lossy(&output.stderr).trim());
    }
    String::from_utf8(output.stdout).with_context(|| format!("the output of {} is not UTF-8", shown(command)))
}

/// Formats a command for logs, without quoting. Environment variables are omitted because they may hold secrets.
pub fn shown(command: &Command) -> String {
    let program = Path::new(command.get_program());
    let mut words = vec![program.file_name().unwrap_or(command.get_program()).to_string_lossy()];
    words.extend(command.get_args().map(std::ffi::OsStr::to_string_lossy));
    words.join(" ")
}
