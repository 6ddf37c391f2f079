//! Runs the steps of the test command, each in its own process and with its own log.
//!
//! Tools are installed in the background during the build. The suites then start as [`schedule`] decides, and [`report`] prints
//! their results.

mod changes;
mod groups;
mod options;
mod report;
mod schedule;
mod selection;
pub mod step_process;

use std::collections::BTreeMap;
use std::fs::File;
use std::process::ExitCode;
use std::time::Duration;

use crate::clock;
use crate::e2e::service_is_there;
use crate::provision::{Tool, Unavailable};
use crate::results::{Counts, Outcome, Test};
use crate::steps::{BUILD, Context, Load, Step};
use crate::workspace::Workspace;
pub use options::Options;
use report::{Row, RunReport};
use schedule::Machine;
use selection::Selection;
use step_process::StepProcess;

/// The time limit for downloading and building one tool.
const TOOL_MINUTES_MAX: u64 = 30;
/// The interval between checks for a finished suite.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Why each unavailable tool could not be installed, by its name.
type MissingTools = BTreeMap<&'static str, String>;

/// The command `cargo xtask test`.
pub fn run(workspace: &Workspace, options: &Options) -> anyhow::Result<ExitCode> {
    let Selection { steps, left_out } = selection::select(workspace, options)?;
    let succeeded = if options.list {
        report::list(&steps, &left_out);
        true
    } else if steps.is_empty() {
        report::list(&steps, &left_out);
        println!("there is no suite to run");
        true
    } else if options.install_tools {
        install_all(workspace, &steps)?.is_empty()
    } else {
        let report = RunReport { rows: Vec::new(), left_out, started: clock::now(), built: None };
        let mut run = Run { workspace, options, missing_tools: MissingTools::new(), report };
        run.all(&steps)?;
        println!("{}", run.report.text());
        run.report.counts().failed == 0
    };
    Ok(if succeeded { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// The state of a run.
struct Run<'run> {
    workspace: &'run Workspace,
    options: &'run Options,
    missing_tools: MissingTools,
    report: RunReport,
}

impl Run<'_> {
    fn all(&mut self, steps: &[&'static Step]) -> anyhow::Result<()> {
        let workspace = self.workspace;
        let (checks, suites): (Vec<_>, Vec<_>) = steps.iter().partition(|step| step.load == Load::Static);
        self.missing_tools = std::thread::scope(|scope| {
            let installation = scope.spawn(|| install_all(workspace, steps));
            self.steps(checks)?;
            installation.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })?;
        self.report.built = Some(clock::now());
        self.steps(schedule::in_order(suites))
    }

    /// Runs steps until none is left.
    fn steps(&mut self, steps: Vec<&'static Step>) -> anyhow::Result<()> {
        let mut waiting = Vec::new();
        for step in steps {
            match obstacle(step, &self.missing_tools, &self.report.rows) {
                Some(outcome) => self.finish(Row::not_run(step, outcome)),
                None => waiting.push(step),
            }
        }
        // Suites on an external service would see each other's buckets. At full size, one suite needs about 30 GiB of disk.
        let machine = Machine::this(service_is_there() || self.options.long);
        let mut running: Vec<StepProcess> = Vec::new();
        while !(waiting.is_empty() && running.is_empty()) {
            let beside: Vec<&Step> = running.iter().map(|process| process.step).collect();
            if let Some(index) = waiting.iter().position(|step| machine.admits(step, &beside)) {
                let step = waiting.remove(index);
                let deadline = self.options.deadline(self.report.started);
                // Without the build, the suites that still fit would test an old binary.
                if step.name != BUILD && deadline.is_some_and(|end| clock::now() + schedule::elapsed(step) > end) {
                    self.report.left_out.push(step);
                } else {
                    println!("--> {:<22} {}", step.name, step.what);
                    running.push(StepProcess::start(self.workspace, step, self.options)?);
                }
            } else if let Some(index) = running.iter_mut().position(StepProcess::has_ended) {
                self.finish(running.remove(index).row(self.workspace)?);
            } else {
                std::thread::sleep(POLL_INTERVAL);
            }
        }
        Ok(())
    }

    fn finish(&mut self, row: Row) {
        let row = judged(row, std::env::var("CI").is_ok_and(|value| value == "true"));
        println!("{}", row.progress(self.workspace));
        self.report.rows.push(row);
    }
}

/// Why a step cannot run.
fn obstacle(step: &Step, missing_tools: &MissingTools, rows: &[Row]) -> Option<Outcome> {
    if step.needs_build && rows.iter().any(|row| row.step.name == BUILD && Counts::of(&row.tests).failed > 0) {
        return Some(Outcome::Failed("not run, because the build failed".to_owned()));
    }
    let missing = |tool: &&Tool| Some(format!("{}: {}", Unavailable(tool.name), missing_tools.get(tool.name)?));
    step.needs.iter().find_map(missing).map(Outcome::Skipped)
}

/// Fails a suite that ran no test, and in CI each unexpected skip.
fn judged(mut row: Row, is_ci: bool) -> Row {
    let is_unexpected = |test: &Test| test.outcome.clone().strict() != test.outcome;
    let counts = Counts::of(&row.tests);
    // A suite that lacks root or a tool has already said why it ran nothing.
    if counts.passed + counts.failed == 0 && !row.tests.iter().any(is_unexpected) {
        row.tests.push(Test::new(report::WHOLE_SUITE, Outcome::Failed("it ran no test".to_owned())));
    }
    if is_ci {
        row.tests = row.tests.into_iter().map(|test| Test { outcome: test.outcome.strict(), ..test }).collect();
    }
    row
}

/// Installs each tool of these steps once. They are installed one at a time, because `apt-get` holds a lock.
fn install_all(workspace: &Workspace, steps: &[&Step]) -> anyhow::Result<MissingTools> {
    let mut missing = MissingTools::new();
    let mut context = Context::new("tools", workspace, TOOL_MINUTES_MAX)?;
    File::create(workspace.log(context.name))?;
    for tool in selection::tools_of(steps) {
        let name = tool.name;
        let started = clock::now();
        context.deadline = started + Duration::from_secs(TOOL_MINUTES_MAX * 60);
        match tool.provide(&mut context) {
            Ok(()) if started.elapsed() < POLL_INTERVAL => {}
            Ok(()) => println!("  + {name:<22} ready in {:.1} s", started.elapsed().as_secs_f64()),
            Err(error) => {
                println!("  + {name:<22} UNAVAILABLE: {error:#}");
                missing.insert(name, format!("{error:#}"));
            }
        }
    }
    Ok(missing)
}

#[cfg(test)]
mod tests;
