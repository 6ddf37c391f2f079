//! What a running step gets: its settings, its log, and the file for the results of its tests.

use std::fs::File;
use std::io::Write as _;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::Context as _;

use crate::results::{Outcome, Test};
use crate::workspace::Workspace;
use crate::{clock, process};

/// Names the binary under test, instead of the one that the step `build` makes.
const BINARY: &str = "CAIRN_TEST_BINARY";

/// The settings and the log of a running step.
pub struct Context<'run> {
    /// The name of the step.
    pub name: &'static str,
    pub workspace: &'run Workspace,
    /// Whether to use full sizes and new seeds. It never decides whether a test or an assertion runs.
    pub long: bool,
    /// Whether to test the release binary. Otherwise tests use the debug binary, which needs no extra build.
    pub released: bool,
    /// The directory of the programs to use instead of those of a build.
    pub binaries: Option<PathBuf>,
    /// The CPU time of coverage-guided fuzzing for each target.
    pub fuzz_seconds: u32,
    pub deadline: Instant,
    /// Receives the step's output.
    pub log: File,
    failures: usize,
}

impl<'run> Context<'run> {
    /// A context that appends to the log of this name, at a small size and with the debug binary. Its time limit starts now.
    pub fn new(name: &'static str, workspace: &'run Workspace, minutes_max: u64) -> anyhow::Result<Self> {
        std::fs::create_dir_all(workspace.logs()).with_context(|| format!("cannot create {}", workspace.logs().display()))?;
        let path = workspace.log(name);
        let log = File::options().create(true).read(true).append(true).open(&path);
        let log = log.with_context(|| format!("cannot open {}", path.display()))?;
        let deadline = clock::now() + Duration::from_secs(minutes_max * 60);
        Ok(Self { name, workspace, long: false, released: false, binaries: None, fuzz_seconds: 0, deadline, log, failures: 0 })
    }

    /// The context of a command other than `test`, which uses the release binary. Also returns the path of its log.
    pub fn of_command(name: &'static str, workspace: &'run Workspace, minutes_max: u64) -> anyhow::Result<(Self, PathBuf)> {
        Ok((Self { released: true, ..Self::new(name, workspace, minutes_max)? }, workspace.log(name)))
    }
}

impl Context<'_> {
    /// The path of the `cairn` binary under test.
    pub fn cairn(&self) -> PathBuf {
        if self.binaries.is_none()
            && let Some(named) = std::env::var_os(BINARY)
            && let Ok(path) = std::path::absolute(named)
        {
            return path;
        }
        self.program("cairn")
    }

    /// The path of one of the workspace's programs.
    pub fn program(&self, name: &str) -> PathBuf {
        let built = || self.workspace.target().join(if self.released { "release" } else { "debug" });
        self.binaries.clone().unwrap_or_else(built).join(name)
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

    /// Adds a test to the report and to the log.
    pub fn record(&mut self, test: &Test) -> anyhow::Result<()> {
        let Test { name, outcome, seconds } = test;
        self.say(&match outcome {
            Outcome::Passed => format!("ok      {name} ({seconds:.1} s)"),
            Outcome::Failed(reason) => format!("FAILED  {name} ({seconds:.1} s): {reason}"),
            Outcome::Skipped(reason) => format!("SKIPPED {name}: {reason}"),
        })?;
        self.failures += usize::from(matches!(outcome, Outcome::Failed(_)));
        test.append_to(&self.workspace.results(self.name))
    }

    /// Runs a function and records it as a test. A failed test is no error, so the step continues.
    pub fn check(&mut self, name: &str, test: impl FnOnce(&mut Self) -> anyhow::Result<()>) -> anyhow::Result<()> {
        let started = clock::now();
        let outcome = Outcome::of(&test(self));
        self.record(&Test::new(name, outcome).timed(started.elapsed()))
    }

    /// Records the tests of a program that ended with `status`. A failure that no test explains, such as a crash, is an error. So
    /// is a program that ran no test.
    pub fn record_program(&mut self, status: anyhow::Result<()>, tests: &[Test]) -> anyhow::Result<()> {
        let before = self.failures;
        tests.iter().try_for_each(|test| self.record(test))?;
        if self.failures == before {
            status?;
        }
        anyhow::ensure!(!tests.is_empty(), "the program ran no test");
        Ok(())
    }

    /// The number of tests that have failed in this step so far.
    pub fn failures(&self) -> usize {
        self.failures
    }
}
