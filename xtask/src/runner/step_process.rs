//! Runs one step in a process of its own, so that it has its own priority and its CPU time is known.
//!
//! The runner starts a supervisor, which starts the step. The supervisor adopts and reaps the servers that detach from their
//! parents, and so the kernel adds their CPU time to its own.

use std::fs::File;
use std::io::Read as _;
use std::process::{Child, Command, ExitCode, Stdio};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use rustix::process::{Pid, Signal, WaitOptions};

use super::Options;
use super::report::{Row, WHOLE_SUITE};
use crate::provision::Unavailable;
use crate::results::{self, Outcome, Test};
use crate::steps::{self, Context, Load, Step};
use crate::workspace::Workspace;
use crate::{clock, process};

/// The niceness of a background step.
const LOWEST_PRIORITY: i32 = 19;

/// The arguments of the hidden command `cargo xtask step`.
#[derive(clap::Args)]
pub struct Arguments {
    name: String,
    #[arg(long)]
    long: bool,
    #[arg(long)]
    fuzz_seconds: u32,
    /// Run the step, and do not start a process for it.
    #[arg(long)]
    supervised: bool,
}

/// A running step.
pub struct StepProcess {
    pub step: &'static Step,
    supervisor: Child,
    started: Instant,
}

impl StepProcess {
    /// Empties the step's log and results, and starts it.
    pub fn start(workspace: &Workspace, step: &'static Step, options: &Options) -> anyhow::Result<Self> {
        let log = Context::new(step.name, workspace, step.minutes_max)?.log;
        log.set_len(0)?;
        File::create(workspace.results(step.name))?;
        let mut command = Command::new(process::own_program());
        command.args(["step", step.name, &format!("--fuzz-seconds={}", options.fuzz_seconds)]);
        if options.long {
            command.arg("--long");
        }
        let supervisor = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(log).spawn();
        Ok(Self { step, supervisor: supervisor.context("cannot start a step")?, started: clock::now() })
    }

    pub fn has_ended(&mut self) -> bool {
        !matches!(self.supervisor.try_wait(), Ok(None))
    }

    /// The results of a step that has ended.
    pub fn row(mut self, workspace: &Workspace) -> anyhow::Result<Row> {
        let mut tests = results::read(&workspace.results(self.step.name))?;
        if !self.supervisor.wait()?.success() {
            tests.push(Test::new(WHOLE_SUITE, Outcome::Failed("its process crashed".to_owned())));
        }
        let mut milliseconds = String::new();
        self.supervisor.stdout.take().context("the step has no output")?.read_to_string(&mut milliseconds)?;
        let cpu = Duration::from_millis(milliseconds.trim().parse().unwrap_or(0));
        Ok(Row { step: self.step, tests, elapsed: self.started.elapsed(), cpu })
    }
}

/// The hidden command `cargo xtask step`.
pub fn run(workspace: &Workspace, arguments: &Arguments) -> anyhow::Result<ExitCode> {
    // The handler of this signal stops the step's programs.
    rustix::process::set_parent_process_death_signal(Some(Signal::TERM))?;
    let step = steps::all().find(|step| step.name == arguments.name).context("there is no such step")?;
    if !arguments.supervised {
        return supervise(step, arguments);
    }
    let mut context = Context::new(step.name, workspace, step.minutes_max)?;
    context.long = arguments.long;
    context.released = arguments.long;
    context.fuzz_seconds = arguments.fuzz_seconds;
    if let Err(error) = (step.run)(&mut context) {
        let outcome = if error.is::<Unavailable>() { Outcome::Skipped } else { Outcome::Failed };
        context.record(&Test::new(WHOLE_SUITE, outcome(format!("{error:#}"))))?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Runs the step in a child process, and prints the CPU time of all descendants in milliseconds.
fn supervise(step: &Step, arguments: &Arguments) -> anyhow::Result<ExitCode> {
    rustix::process::set_child_subreaper(Some(rustix::process::getpid()))?;
    if step.load == Load::Background && !arguments.long {
        // Linux gives each thread its own priority. The child inherits that of this thread.
        rustix::process::setpriority_process(None, LOWEST_PRIORITY)?;
    }
    let mut command = Command::new(process::own_program());
    let child = command.args(std::env::args_os().skip(1)).arg("--supervised").stdout(std::io::stderr()).spawn()?;
    let status = loop {
        match rustix::io::retry_on_intr(|| rustix::process::wait(WaitOptions::empty()))? {
            Some((pid, status)) if pid == Pid::from_child(&child) => break status,
            _ => {}
        }
    };
    while let Ok(Some(_)) = rustix::process::wait(WaitOptions::NOHANG) {}
    let ticks = ticks_of_children(&std::fs::read_to_string("/proc/self/stat")?).context("cannot parse /proc/self/stat")?;
    println!("{}", ticks * 1000 / rustix::param::clock_ticks_per_second());
    Ok(if status.exit_status() == Some(0) { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// The sum of `cutime` and `cstime`, which are fields 16 and 17 of `/proc/PID/stat`. Field 2 is a name in parentheses.
pub(super) fn ticks_of_children(stat: &str) -> Option<u64> {
    stat.rsplit_once(')')?.1.split_whitespace().skip(13).take(2).map(|ticks| ticks.parse::<u64>().ok()).sum()
}
