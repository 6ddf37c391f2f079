//! Runs the Python tests. `tests/pytest.ini` configures pytest, and `tests/conftest.py` reports the result of each test.

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::Command;

use anyhow::Context as _;

use crate::results::{self, Test};
use crate::steps::Context;

/// Selects tests and scenarios by parts of their names, separated by commas.
pub const ONLY: &str = "CAIRN_TEST_SCENARIOS";

/// Some of the Python tests.
#[derive(Clone, Copy)]
pub struct Selection<'a> {
    /// Directories, files or node IDs, relative to `tests`.
    pub paths: &'a [&'a str],
    /// An expression for pytest's `-m`, or nothing for all tests.
    pub markers: &'a str,
    /// How many tests run at once. With one, pytest does not start xdist.
    pub workers: usize,
}

impl<'a> Selection<'a> {
    /// All tests in these paths, one at a time.
    pub const fn of(paths: &'a [&'a str]) -> Self {
        Self { paths, markers: "", workers: 1 }
    }

    /// Appends pytest's arguments to `python`, which is a command that ends with a Python interpreter. Then runs it, and records
    /// each test.
    pub fn run(self, context: &mut Context<'_>, python: &mut Command) -> anyhow::Result<()> {
        self.run_labelled(context, python, "")
    }

    /// Like [`Self::run`], with a label in front of each test's name. It tells apart two runs of the same tests.
    pub fn run_labelled(self, context: &mut Context<'_>, python: &mut Command, label: &str) -> anyhow::Result<()> {
        let report = context.workspace.logs().join(format!("{}.pytest.jsonl", context.name));
        std::fs::write(&report, "")?;
        // The tests lock their ports in this directory.
        if python.get_envs().all(|(name, _)| name != "TMPDIR") {
            python.env("TMPDIR", std::env::temp_dir());
        }
        let status = context.run(python.args(self.arguments(context, report.clone())));
        let labelled = |test: Test| Test { name: format!("{label} {}", test.name).trim_start().to_owned(), ..test };
        let tests: Vec<Test> = results::read(&report)?.into_iter().map(labelled).collect();
        std::fs::remove_file(report)?;
        let chosen = chosen_names();
        if tests.is_empty() && !chosen.is_empty() {
            let cause = format!("no test matches {ONLY}={}; unset it, or name a test of {:?}", chosen.join(","), self.paths);
            return status.context(cause);
        }
        context.record_program(status, &tests)
    }

    fn arguments(self, context: &Context<'_>, report: PathBuf) -> Vec<OsString> {
        let tests = context.workspace.root().join("tests");
        let mut arguments: Vec<OsString> = ["-m", "pytest", "-m", self.markers].map(OsString::from).into();
        let mut results = OsString::from("--results=");
        results.push(report);
        arguments.extend(["-c".into(), tests.join("pytest.ini").into(), results]);
        if self.workers > 1 {
            arguments.push(format!("--numprocesses={}", self.workers).into());
        }
        arguments.extend(["-k".into(), chosen_names().join(" or ").into()]);
        arguments.extend(self.paths.iter().map(|path| tests.join(path).into()));
        arguments
    }
}

/// The names in [`ONLY`], each [normalized](normalize).
pub fn chosen_names() -> Vec<String> {
    names_in(&std::env::var(ONLY).unwrap_or_default())
}

fn names_in(list: &str) -> Vec<String> {
    list.split(',').map(normalize).filter(|name| !name.is_empty()).collect()
}

/// Spells a name as that of a Python test. pytest's `-k` ignores letter case.
pub fn normalize(name: &str) -> String {
    name.trim().to_lowercase().replace(['-', ' '], "_")
}

#[cfg(test)]
mod tests {
    #[test]
    fn names_are_accepted_with_hyphens_and_spaces() {
        assert_eq!(super::names_in("node-is killed, Drain,"), ["node_is_killed", "drain"]);
        assert!(super::names_in("").is_empty());
    }
}
