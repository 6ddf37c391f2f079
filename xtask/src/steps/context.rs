//! What a running step gets, and what it returns.

use std::fs::File;
use std::io::Write as _;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::Context as _;

use crate::workspace::Workspace;
use crate::{clock, process};

/// The number of tests that passed and failed.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Counts {
    pub passed: u64,
    pub failed: u64,
}

impl Counts {
    /// The result of a successful step that is a single check.
    pub const ONE_PASSED: Self = Self { passed: 1, failed: 0 };

    /// The result of a single check.
    pub fn of(passed: bool) -> Self {
        Self { passed: u64::from(passed), failed: u64::from(!passed) }
    }

    /// The sum of both counts.
    pub fn and(self, other: Self) -> Self {
        Self { passed: self.passed + other.passed, failed: self.failed + other.failed }
    }
}

/// The settings and the log of a running step.
pub struct Context<'run> {
    /// The name of the step.
    pub name: &'static str,
    pub workspace: &'run Workspace,
    /// Whether to run at full size.
    pub long: bool,
    /// Whether to test the release binary. Otherwise tests use the debug binary, which needs no extra build.
    pub released: bool,
    /// With `--long`, the CPU time of coverage-guided fuzzing for each target.
    pub fuzz_seconds: u32,
    pub deadline: Instant,
    /// Receives the step's output.
    pub log: File,
}

impl<'run> Context<'run> {
    /// The context of a command other than `test`, which uses the release binary. Also returns the path of the log that it
    /// appends to.
    pub fn of_command(name: &'static str, workspace: &'run Workspace, minutes_max: u64) -> anyhow::Result<(Self, PathBuf)> {
        std::fs::create_dir_all(workspace.logs())?;
        let path = workspace.logs().join(format!("{name}.log"));
        let log = File::options().create(true).append(true).open(&path).context("cannot open the log")?;
        let deadline = clock::now() + Duration::from_secs(minutes_max * 60);
        Ok((Self { name, workspace, long: false, released: true, fuzz_seconds: 0, deadline, log }, path))
    }
}

impl Context<'_> {
    /// The path of the `cairn` binary under test.
    pub fn cairn(&self) -> PathBuf {
        self.workspace.target().join(if self.released { "release" } else { "debug" }).join("cairn")
    }

    /// Writes a line to the step's log.
    pub fn say(&mut self, line: &str) -> anyhow::Result<()> {
        writeln!(self.log, "{line}")?;
        Ok(())
    }

    /// Runs a program with its output in the step's log. Fails on a non-zero exit status and at the step's deadline.
    pub fn run(&mut self, command: &mut Command) -> anyhow::Result<()> {
        // The output goes to a file.
        command.env("CARGO_TERM_COLOR", "never").env("NO_COLOR", "1").env("TERM", "dumb");
        if self.long {
            command.env("CAIRN_LONG", "1");
        }
        self.say(&format!("$ {}", process::shown(command)))?;
        process::run(command, &self.log, self.deadline)
    }
}
