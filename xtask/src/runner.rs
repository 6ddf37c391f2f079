//! Runs the steps of the test command, with one log for each, and prints a table of their times.
//!
//! The last line is `N passed, N failed`. A suite counts its tests, and any other step counts as one test. A suite whose tool is
//! unavailable is reported as skipped, or as failed if `CI=true`. Benchmarks have their own table. They add nothing to the
//! passed tests, but one whose assertion fails still fails the run.
//!
//! Tools are installed in the background during the build. Suites then start in the order of the table, as soon as their [`Load`]
//! fits beside the running ones.

mod failures;

use std::fs::{File, OpenOptions};
use std::path::Path;
use std::process::ExitCode;
use std::thread::ScopedJoinHandle;
use std::time::Duration;

use anyhow::{Context as _, bail};

use crate::clock;
use crate::e2e::service_is_there;
use crate::provision::{Tool, Unavailable};
use crate::steps::{Context, Counts, Load, STEPS, Step, When};
use crate::workspace::Workspace;

/// The number of lines shown from the log of a failed step.
const TAIL_LINES_MAX: usize = 60;
/// The time limit for downloading and building one tool.
const TOOL_MINUTES_MAX: u64 = 30;
/// The total weight of concurrent suites: two heavy ones, or three of which at most one is heavy. More would make the
/// timing-sensitive suites flaky on two cores.
const CAPACITY: u32 = 7;
/// The interval between checks for a finished suite.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The options of a run.
#[derive(Clone, Copy)]
pub struct Mode {
    pub when: When,
    /// Whether an unavailable tool is a failure.
    pub strict: bool,
    /// With `--long`, the CPU time of coverage-guided fuzzing for each target.
    pub fuzz_seconds: u32,
    /// Whether the binaries are already built, so that prerequisites are skipped.
    pub is_built: bool,
}

/// The result of a step or of a tool's installation.
#[derive(Clone, PartialEq, Eq, Debug)]
enum Outcome {
    Passed(Counts),
    /// With the reason.
    Failed(Counts, String),
    /// With the reason.
    Skipped(String),
}

impl Outcome {
    fn failed(reason: String) -> Self {
        Self::Failed(Counts::of(false), reason)
    }

    /// The outcome of a step that lacks a tool.
    fn unavailable(mode: Mode, reason: String) -> Self {
        if mode.strict { Self::failed(reason) } else { Self::Skipped(reason) }
    }
}

/// A row of the final table.
struct Row {
    name: String,
    outcome: Outcome,
    took: Duration,
    is_benchmark: bool,
}

/// A suite that runs on its own thread, with its weight.
type Running<'scope> = (u32, ScopedJoinHandle<'scope, anyhow::Result<Row>>);

/// Prints the steps.
pub fn list() {
    for step in STEPS {
        let when = match step.when {
            When::Quick => "--quick",
            When::Default => "default",
            When::Long => "--long",
        };
        let needs: Vec<&str> = step.needs.iter().map(|tool| tool.name).collect();
        let needs = if needs.is_empty() { String::new() } else { format!(" (needs {})", needs.join(", ")) };
        println!("{:<22} {when:<8} {}{needs}", step.name, step.what);
    }
}

/// Runs the steps in `only`, or all steps of the mode if it is empty.
pub fn run(workspace: &Workspace, mode: Mode, only: &[String]) -> anyhow::Result<ExitCode> {
    let steps = prepare(workspace, mode, only)?;
    let started = clock::now();
    let rows = run_all(workspace, mode, &steps)?;
    let counts = report(&rows, started.elapsed(), |row| log_of(workspace, row));
    Ok(if counts.failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Installs the tools that [`run`] would need.
pub fn install_tools(workspace: &Workspace, mode: Mode, only: &[String]) -> anyhow::Result<ExitCode> {
    let rows = install_all(workspace, mode, &prepare(workspace, mode, only)?)?;
    let installed = rows.iter().all(|row| matches!(row.outcome, Outcome::Passed(_)));
    Ok(if installed { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Selects the steps and creates the directory for their logs.
fn prepare(workspace: &Workspace, mode: Mode, only: &[String]) -> anyhow::Result<Vec<&'static Step>> {
    std::fs::create_dir_all(workspace.logs()).with_context(|| format!("cannot create {}", workspace.logs().display()))?;
    let mut steps = select(STEPS, mode.when, only)?;
    steps.retain(|step| !mode.is_built || only.iter().any(|name| name == step.name));
    Ok(steps)
}

fn run_all(workspace: &Workspace, mode: Mode, steps: &[&'static Step]) -> anyhow::Result<Vec<Row>> {
    // Suites that share an external service would see each other's buckets. At full size, one suite needs about 30 GiB of disk.
    let serial = service_is_there() || mode.when == When::Long;
    std::thread::scope(|scope| {
        let mut rows: Vec<Row> = Vec::new();
        let mut installation = Some(scope.spawn(|| install_all(workspace, mode, steps)));
        let mut running: Vec<Running<'_>> = Vec::new();
        for &step in steps {
            if let Some(thread) = installation.take_if(|_| step.load != Load::Static) {
                rows.extend(join(thread)?);
            }
            let weight = if serial { CAPACITY } else { weight(step.load) };
            while running.iter().map(|(weight, _)| weight).sum::<u32>() + weight > CAPACITY {
                rows.push(wait_for_any(&mut running)?);
            }
            match failed_prerequisite(step, &rows).or_else(|| missing_tool(step, mode, &rows)) {
                Some(outcome) => rows.push(not_run(step, outcome)),
                None if weight == CAPACITY => rows.push(run_step(workspace, mode, step)?),
                None => running.push((weight, scope.spawn(move || run_step(workspace, mode, step)))),
            }
        }
        while !running.is_empty() {
            rows.push(wait_for_any(&mut running)?);
        }
        Ok(rows)
    })
}

/// The share of [`CAPACITY`] that a step uses.
fn weight(load: Load) -> u32 {
    match load {
        Load::Static | Load::Exclusive => CAPACITY,
        Load::Heavy => 3,
        Load::Light => 2,
    }
}

fn wait_for_any(running: &mut Vec<Running<'_>>) -> anyhow::Result<Row> {
    loop {
        if let Some(finished) = running.iter().position(|(_, thread)| thread.is_finished()) {
            return join(running.remove(finished).1);
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

fn join<T>(thread: ScopedJoinHandle<'_, T>) -> T {
    thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// The steps to run and their prerequisites, in the order of the table.
fn select<'steps>(steps: &'steps [Step], when: When, only: &[String]) -> anyhow::Result<Vec<&'steps Step>> {
    let mut wanted: Vec<&str> = Vec::new();
    if only.is_empty() {
        wanted.extend(steps.iter().filter(|step| step.when <= when).map(|step| step.name));
    }
    for name in only {
        let Some(step) = steps.iter().find(|step| step.name == name) else {
            bail!("unknown suite {name:?}; choose from {}", steps.iter().map(|step| step.name).collect::<Vec<_>>().join(", "));
        };
        wanted.push(step.name);
    }
    // Prerequisites come earlier in the table, so one pass from the end finds all of them.
    for step in steps.iter().rev() {
        if wanted.contains(&step.name) {
            wanted.extend(step.after);
        }
    }
    Ok(steps.iter().filter(|step| wanted.contains(&step.name)).collect())
}

/// The outcome of a step whose prerequisite did not pass.
fn failed_prerequisite(step: &Step, rows: &[Row]) -> Option<Outcome> {
    step.after.iter().find_map(|name| match &rows.iter().find(|row| row.name == *name)?.outcome {
        Outcome::Passed(_) => None,
        Outcome::Failed(..) => Some(Outcome::failed(format!("not run, because {name} failed"))),
        Outcome::Skipped(_) => Some(Outcome::Skipped(format!("not run, because {name} was skipped"))),
    })
}

/// The outcome of a step whose tool could not be installed.
fn missing_tool(step: &Step, mode: Mode, rows: &[Row]) -> Option<Outcome> {
    step.needs.iter().find_map(|tool| match &rows.iter().find(|row| row.name == tool_row(tool))?.outcome {
        Outcome::Skipped(reason) => Some(Outcome::unavailable(mode, format!("{}: {reason}", Unavailable(tool.name)))),
        _ => None,
    })
}

fn tool_row(tool: &Tool) -> String {
    format!("+ {}", tool.name)
}

/// The context of a step or an installation. Its time limit starts now.
fn context<'run>(workspace: &'run Workspace, mode: Mode, name: &'static str, log: File, minutes_max: u64) -> Context<'run> {
    let long = mode.when == When::Long;
    let deadline = clock::now() + Duration::from_secs(minutes_max * 60);
    Context { name, workspace, long, released: long, fuzz_seconds: mode.fuzz_seconds, deadline, log }
}

/// Installs each tool of these steps once. They are installed one at a time, because `apt-get` holds a lock.
fn install_all(workspace: &Workspace, mode: Mode, steps: &[&Step]) -> anyhow::Result<Vec<Row>> {
    let mut rows: Vec<Row> = Vec::new();
    for tool in steps.iter().flat_map(|step| step.needs) {
        if !rows.iter().any(|row| row.name == tool_row(tool)) {
            rows.push(install(workspace, mode, tool)?);
        }
    }
    Ok(rows)
}

fn install(workspace: &Workspace, mode: Mode, tool: &Tool) -> anyhow::Result<Row> {
    let path = workspace.logs().join(format!("tool-{}.log", tool.name));
    let (name, started) = (tool_row(tool), clock::now());
    let result = tool.provide(&mut context(workspace, mode, tool.name, new_log(&path)?, TOOL_MINUTES_MAX));
    let took = started.elapsed();
    let outcome = match result {
        Ok(()) => {
            println!("    {name:<22} ready in {}", seconds(took));
            Outcome::Passed(Counts::default())
        }
        Err(error) => {
            println!("    {name:<22} UNAVAILABLE: {error:#}");
            show_tail(&path);
            Outcome::Skipped(format!("{error:#}"))
        }
    };
    Ok(Row { name, outcome, took, is_benchmark: false })
}

fn not_run(step: &Step, outcome: Outcome) -> Row {
    match &outcome {
        Outcome::Passed(_) => {}
        Outcome::Failed(_, reason) => println!("--> {:<22} FAILED: {reason}", step.name),
        Outcome::Skipped(reason) => println!("--> {:<22} SKIPPED: {reason}", step.name),
    }
    Row { name: step.name.to_owned(), outcome, took: Duration::ZERO, is_benchmark: step.is_benchmark }
}

fn run_step(workspace: &Workspace, mode: Mode, step: &'static Step) -> anyhow::Result<Row> {
    let path = workspace.logs().join(format!("{}.log", step.name));
    let started = clock::now();
    println!("--> {:<22} {}", step.name, step.what);
    let outcome = outcome_of(mode, (step.run)(&mut context(workspace, mode, step.name, new_log(&path)?, step.minutes_max)));
    let took = started.elapsed();
    match &outcome {
        Outcome::Passed(counts) => {
            let verb = if step.is_benchmark { "measured" } else { "passed" };
            println!("    {:<22} ok in {}, {} {verb}", step.name, seconds(took), counts.passed);
        }
        Outcome::Failed(_, reason) => {
            println!("    {:<22} FAILED in {}: {reason}", step.name, seconds(took));
            show_tail(&path);
        }
        Outcome::Skipped(reason) => println!("    {:<22} SKIPPED: {reason}", step.name),
    }
    Ok(Row { name: step.name.to_owned(), outcome, took, is_benchmark: step.is_benchmark })
}

fn outcome_of(mode: Mode, result: anyhow::Result<Counts>) -> Outcome {
    match result {
        Ok(counts) if counts.failed == 0 => Outcome::Passed(counts),
        Ok(counts) => Outcome::Failed(counts, format!("{} of {} failed", counts.failed, counts.failed + counts.passed)),
        Err(error) if error.is::<Unavailable>() => Outcome::unavailable(mode, format!("{error:#}")),
        Err(error) => Outcome::failed(format!("{error:#}")),
    }
}

/// Creates an empty log that several processes can append to.
fn new_log(path: &Path) -> anyhow::Result<File> {
    File::create(path).with_context(|| format!("cannot create {}", path.display()))?;
    OpenOptions::new().read(true).append(true).open(path).with_context(|| format!("cannot open {}", path.display()))
}

fn show_tail(path: &Path) {
    let Ok(bytes) = std::fs::read(path) else { return };
    let text = String::from_utf8_lossy(&bytes);
    let lines: Vec<&str> = text.lines().collect();
    let tail = &lines[lines.len().saturating_sub(TAIL_LINES_MAX)..];
    if !tail.is_empty() {
        // A single `println!` keeps the output of other threads out of the excerpt.
        println!("    ---- the last {} lines of {}\n    | {}\n    ----", tail.len(), path.display(), tail.join("\n    | "));
    }
}

fn log_of(workspace: &Workspace, row: &Row) -> String {
    let bytes = std::fs::read(workspace.logs().join(format!("{}.log", row.name))).unwrap_or_default();
    String::from_utf8_lossy(&bytes).into_owned()
}

/// Prints the rows, if there are any, and returns their sum.
fn table(kind: &str, verb: &str, rows: &[&Row]) -> Counts {
    if !rows.is_empty() {
        println!("\n{kind:<22} {:>9} {verb:>8} {:>7}", "took", "failed");
    }
    let mut all = Counts::default();
    for row in rows {
        let took = seconds(row.took);
        match &row.outcome {
            // A tool has a time and no tests.
            Outcome::Passed(counts) if *counts == Counts::default() => println!("{:<22} {took:>9}", row.name),
            Outcome::Passed(counts) | Outcome::Failed(counts, _) => {
                println!("{:<22} {took:>9} {:>8} {:>7}", row.name, counts.passed, counts.failed);
                all = all.and(*counts);
            }
            Outcome::Skipped(_) => println!("{:<22} {took:>9} SKIPPED", row.name),
        }
    }
    all
}

/// Prints the final tables. It then repeats the reasons for failures, because some CI systems keep only the end of a long output.
fn report(rows: &[Row], took: Duration, log_of: impl Fn(&Row) -> String) -> Counts {
    let (benchmarks, suites): (Vec<_>, Vec<_>) = rows.iter().partition(|row| row.is_benchmark);
    let mut all = table("suite", "passed", &suites);
    all.failed += table("benchmark", "measured", &benchmarks).failed;
    println!("{:<22} {:>9}\n", "all", seconds(took));
    let mut failed = Vec::new();
    for row in rows {
        match &row.outcome {
            Outcome::Passed(_) => {}
            Outcome::Failed(_, reason) => {
                // The log of a step that did not run is from an earlier run.
                let log = if row.took.is_zero() { String::new() } else { log_of(row) };
                failed.push(failures::FailedStep { name: &row.name, reason, log });
            }
            Outcome::Skipped(reason) => println!("SKIPPED {}: {reason}", row.name),
        }
    }
    for line in failures::summary(&failed) {
        println!("{line}");
    }
    println!("{} passed, {} failed", all.passed, all.failed);
    all
}

fn seconds(duration: Duration) -> String {
    format!("{:.1} s", duration.as_secs_f64())
}

#[cfg(test)]
mod tests;
