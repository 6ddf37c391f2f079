//! The output of the test command.
//!
//! The report has the elapsed and CPU time of each suite, the slowest tests, and every test that was skipped or failed. Its last
//! line is `N passed, N failed, N skipped`. Benchmarks have their own table. They add nothing to the passed tests, but one whose
//! assertion fails still fails the run.

use std::time::{Duration, Instant};

use crate::results::{Counts, Outcome, Test};
use crate::steps::{Load, Step};
use crate::workspace::Workspace;

/// The name under which a failure or a skip is recorded that belongs to no single test.
pub const WHOLE_SUITE: &str = "(the whole suite)";
/// The number of slow tests that the report names.
const SLOWEST: usize = 10;
/// The number of lines shown from the log of a failed step.
const TAIL_LINES_MAX: usize = 60;
/// The number of lines that all failures share. Some CI systems show only the last 25 lines of a run.
const FAILURE_LINES_MAX: usize = 22;
/// The length at which the reason of a failure is cut.
const CHARACTERS_MAX: usize = 800;

/// The results of one step.
pub struct Row {
    pub step: &'static Step,
    pub tests: Vec<Test>,
    pub elapsed: Duration,
    pub cpu: Duration,
}

impl Row {
    /// A step that could not start.
    pub fn not_run(step: &'static Step, outcome: Outcome) -> Self {
        Self { step, tests: vec![Test::new(WHOLE_SUITE, outcome)], elapsed: Duration::ZERO, cpu: Duration::ZERO }
    }

    /// What is printed when the step ends: its counts, and after a failure the end of its log.
    pub fn progress(&self, workspace: &Workspace) -> String {
        let counts = Counts::of(&self.tests);
        let verdict = match counts {
            Counts { failed: 1.., .. } => "FAILED",
            Counts { passed: 0, .. } => "SKIPPED",
            _ => "ok",
        };
        let line = format!("    {:<22} {verdict} in {}: {counts}", self.step.name, seconds(self.elapsed));
        // The log of a step that did not run is from an earlier run.
        if counts.failed == 0 || self.elapsed.is_zero() {
            return line;
        }
        let path = workspace.log(self.step.name);
        let log = String::from_utf8_lossy(&std::fs::read(&path).unwrap_or_default()).into_owned();
        let lines: Vec<&str> = log.lines().filter(|line| !line.starts_with("ok ")).collect();
        let tail = lines[lines.len().saturating_sub(TAIL_LINES_MAX)..].join("\n    | ");
        format!("{line}\n    ---- the end of {}\n    | {tail}\n    ----", path.display())
    }

    /// A line for each skipped or failed test whose outcome is selected.
    fn lines(&self, is_selected: fn(&Outcome) -> bool) -> Vec<String> {
        let line = |test: &Test| match &test.outcome {
            Outcome::Passed => None,
            Outcome::Failed(reason) => Some(format!("FAILED  {}: {}: {}", self.step.name, test.name, one_line(reason))),
            Outcome::Skipped(reason) => Some(format!("SKIPPED {}: {}: {}", self.step.name, test.name, one_line(reason))),
        };
        self.tests.iter().filter(|test| is_selected(&test.outcome)).filter_map(line).collect()
    }
}

/// The results of a run.
pub struct RunReport {
    pub rows: Vec<Row>,
    /// The suites that did not fit in `--minutes`.
    pub left_out: Vec<&'static Step>,
    pub started: Instant,
    /// When the build and the installation of tools ended.
    pub built: Option<Instant>,
}

impl RunReport {
    /// The counts of the last line.
    pub fn counts(&self) -> Counts {
        let counted = |row: &Row, test: &Test| !(row.step.is_benchmark && test.outcome == Outcome::Passed);
        Counts::of(self.rows.iter().flat_map(|row| row.tests.iter().filter(move |test| counted(row, test))))
    }

    /// The final report.
    pub fn text(&self) -> String {
        let (benchmarks, suites): (Vec<_>, Vec<_>) = self.rows.iter().partition(|row| row.step.is_benchmark);
        let mut lines = [table("suite", "passed", &suites), table("benchmark", "measured", &benchmarks)].concat();
        let cpu = self.rows.iter().map(|row| row.cpu).sum();
        lines.push(format!("{:<22} {:>9} {:>9}", "all", seconds(self.started.elapsed()), seconds(cpu)));
        lines.extend(self.built.map(|built| format!("{:<22} {:>9}", "after the build", seconds(built.elapsed()))));
        lines.extend(self.slowest());
        lines.push(String::new());
        let skipped = |outcome: &Outcome| matches!(outcome, Outcome::Skipped(_));
        lines.extend(self.rows.iter().flat_map(|row| row.lines(skipped)));
        lines.extend(self.failures());
        lines.extend(left_out(&self.left_out));
        lines.push(self.counts().to_string());
        lines.join("\n")
    }

    fn slowest(&self) -> Vec<String> {
        let mut tests: Vec<(&Row, &Test)> =
            self.rows.iter().flat_map(|row| row.tests.iter().map(move |test| (row, test))).collect();
        tests.retain(|(row, test)| row.step.load != Load::Static && test.seconds > 0.0);
        if tests.is_empty() {
            return Vec::new();
        }
        tests.sort_by(|(_, left), (_, right)| right.seconds.total_cmp(&left.seconds));
        let lines =
            tests.iter().take(SLOWEST).map(|(row, test)| format!("{:>8.1} s  {}: {}", test.seconds, row.step.name, test.name));
        std::iter::once("\nslowest tests".to_owned()).chain(lines).collect()
    }

    /// The failed tests. Each suite gets an equal share of the lines.
    fn failures(&self) -> Vec<String> {
        let mut rows: Vec<&Row> = self.rows.iter().filter(|row| Counts::of(&row.tests).failed > 0).collect();
        // A failed build fails every suite. It must come after those.
        rows.sort_by_key(|row| !row.elapsed.is_zero());
        let share = (FAILURE_LINES_MAX / rows.iter().filter(|row| !row.elapsed.is_zero()).count().max(1)).max(1);
        let failed = |outcome: &Outcome| matches!(outcome, Outcome::Failed(_));
        let shown = |row: &&Row| {
            let mut lines = row.lines(failed);
            let hidden = lines.len().saturating_sub(share);
            lines.truncate(share);
            if hidden > 0
                && let Some(last) = lines.last_mut()
            {
                *last = format!("{last} (the log has {hidden} more)");
            }
            lines
        };
        rows.iter().flat_map(shown).collect()
    }
}

/// Prints the steps for `--list`.
pub fn list(steps: &[&Step], not_fitting: &[&Step]) {
    for step in steps {
        let tier = format!("{:?}", step.tier).to_lowercase();
        println!("{:<22} {tier:<8} {:>5} s  {}", step.name, step.seconds, step.what);
    }
    if let Some(line) = left_out(not_fitting) {
        println!("{line}");
    }
}

/// The line that names the suites that did not fit.
fn left_out(steps: &[&Step]) -> Option<String> {
    let names = steps.iter().map(|step| step.name).collect::<Vec<_>>().join(",");
    (!steps.is_empty()).then(|| format!("NOT RUN for lack of time; to run them: cargo xtask test --only {names}"))
}

fn table(kind: &str, verb: &str, rows: &[&Row]) -> Vec<String> {
    if rows.is_empty() {
        return Vec::new();
    }
    let heading = format!("\n{kind:<22} {:>9} {:>9} {verb:>8} {:>7} {:>7}", "elapsed", "CPU", "failed", "skipped");
    let line = |row: &&Row| {
        let Counts { passed, failed, skipped } = Counts::of(&row.tests);
        format!("{:<22} {:>9} {:>9} {passed:>8} {failed:>7} {skipped:>7}", row.step.name, seconds(row.elapsed), seconds(row.cpu))
    };
    std::iter::once(heading).chain(rows.iter().map(line)).collect()
}

fn one_line(text: &str) -> String {
    let lines: Vec<&str> = text.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
    lines.join(" | ").chars().take(CHARACTERS_MAX).collect()
}

fn seconds(duration: Duration) -> String {
    format!("{:.1} s", duration.as_secs_f64())
}
