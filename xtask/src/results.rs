//! The result of each test. A suite appends one line of JSON per test to a file, so the results survive a suite that is killed.

use std::fs::File;
use std::io::Write as _;
use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;
use serde::{Deserialize, Serialize};

/// Starts the reason of a test that cannot apply to the configuration under test. CI accepts only these skips.
const NOT_APPLICABLE: &str = "not applicable:";

/// How a test ended.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(tag = "outcome", content = "reason", rename_all = "lowercase")]
pub enum Outcome {
    Passed,
    Failed(String),
    Skipped(String),
}

impl Outcome {
    /// The outcome of a test that returned this result.
    pub fn of<T>(result: &anyhow::Result<T>) -> Self {
        result.as_ref().map_or_else(|error| Self::Failed(format!("{error:#}")), |_| Self::Passed)
    }

    /// The outcome in CI, where an unexpected skip is a failure.
    pub fn strict(self) -> Self {
        match self {
            Self::Skipped(reason) if !reason.starts_with(NOT_APPLICABLE) => Self::Failed(format!("unexpected skip: {reason}")),
            other => other,
        }
    }
}

/// One test.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Test {
    pub name: String,
    #[serde(flatten)]
    pub outcome: Outcome,
    /// The elapsed time, or zero if the test was not timed.
    pub seconds: f64,
}

impl Test {
    /// A test that was not timed.
    pub fn new(name: impl Into<String>, outcome: Outcome) -> Self {
        Self { name: name.into(), outcome, seconds: 0.0 }
    }

    /// The same test with its elapsed time.
    pub fn timed(self, elapsed: Duration) -> Self {
        Self { seconds: elapsed.as_secs_f64(), ..self }
    }

    /// Appends the test to a file of results.
    pub fn append_to(&self, path: &Path) -> anyhow::Result<()> {
        let line = format!("{}\n", serde_json::to_string(self)?);
        let written = File::options().create(true).append(true).open(path).and_then(|mut file| file.write_all(line.as_bytes()));
        written.with_context(|| format!("cannot write {}", path.display()))
    }
}

/// Reads a file of results. A missing file has none.
pub fn read(path: &Path) -> anyhow::Result<Vec<Test>> {
    let text = match std::fs::read_to_string(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Vec::new()),
        text => text.with_context(|| format!("cannot read {}", path.display()))?,
    };
    text.lines()
        .map(|line| serde_json::from_str(line).with_context(|| format!("{} has the line {line}", path.display())))
        .collect()
}

/// The number of tests with each outcome.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Counts {
    pub passed: usize,
    pub failed: usize,
    pub skipped: usize,
}

impl Counts {
    /// Counts these tests.
    pub fn of<'tests>(tests: impl IntoIterator<Item = &'tests Test>) -> Self {
        let mut counts = Self::default();
        for test in tests {
            match test.outcome {
                Outcome::Passed => counts.passed += 1,
                Outcome::Failed(_) => counts.failed += 1,
                Outcome::Skipped(_) => counts.skipped += 1,
            }
        }
        counts
    }
}

impl std::fmt::Display for Counts {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{} passed, {} failed, {} skipped", self.passed, self.failed, self.skipped)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lines_of_pytest_and_of_this_tool_have_one_format() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("results");
        assert_eq!(read(&path).unwrap(), []);
        let lines = r#"{"name": "a", "outcome": "passed", "seconds": 1.5}
            {"name": "b", "outcome": "skipped", "reason": "needs root", "seconds": 0}
"#;
        std::fs::write(&path, lines).unwrap();
        let failed = Test::new("c", Outcome::Failed("two\nlines".to_owned()));
        failed.append_to(&path).unwrap();
        let passed = Test::new("a", Outcome::Passed).timed(Duration::from_millis(1500));
        assert_eq!(read(&path).unwrap(), [passed, Test::new("b", Outcome::Skipped("needs root".to_owned())), failed]);
    }

    #[test]
    fn ci_accepts_only_a_skip_that_is_not_applicable() {
        let expected = Outcome::Skipped("not applicable: the test needs plain HTTP".to_owned());
        assert_eq!(expected.clone().strict(), expected);
        assert_eq!(Outcome::Skipped("needs root".to_owned()).strict(), Outcome::Failed("unexpected skip: needs root".to_owned()));
        assert_eq!(Outcome::Passed.strict(), Outcome::Passed);
    }
}
