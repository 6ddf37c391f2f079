//! Runs the tests that are marked `#[ignore = "suite: NAME"]`. The mark selects them, so no filter can leave one out.

use std::process::Command;

use anyhow::{Context as _, ensure};
use serde::Deserialize;

use crate::process;
use crate::results::{self, Outcome, Test};
use crate::steps::{Context, libtest};

/// The suites that run their marked tests. A mark with any other name is an error, because its test would never run.
const SUITES: &[&str] = &[
    "catalog-costs",
    "container-full",
    "failover-model",
    "mutations",
    "other-user",
    "patroni",
    "pgbouncer",
    "postgres",
    "postgres-collation",
    "seaweedfs",
    "seaweedfs-vacuum",
    "soak-hour",
    "zone-benchmark",
];

/// A line of libtest's list of tests.
#[derive(Deserialize)]
struct Listed {
    name: String,
    ignore_message: String,
}

/// The names of some ignored tests.
pub struct Ignored(Vec<String>);

impl Ignored {
    /// Finds the tests of these suites in all test programs.
    pub fn of(context: &Context<'_>, suites: &[&str]) -> anyhow::Result<Self> {
        let mut command = super::tests(context, &["--lib", "--bins", "--test", "*"])?;
        command.args(["--", "--list", "--ignored", "-Zunstable-options", "--format=json"]);
        Self::parse(&process::capture(&mut command)?, suites)
    }

    /// The suite to which the reason of an ignored test leaves it, if any.
    pub fn suite_in(reason: &str) -> anyhow::Result<Option<&str>> {
        let Some(suite) = reason.strip_prefix("suite: ") else { return Ok(None) };
        ensure!(SUITES.contains(&suite), "it is left to the suite {suite}, which runs no ignored tests");
        Ok(Some(suite))
    }

    fn parse(list: &str, suites: &[&str]) -> anyhow::Result<Self> {
        let mut names = Vec::new();
        for Listed { name, ignore_message } in list.lines().filter_map(|line| serde_json::from_str(line).ok()) {
            let suite = Self::suite_in(&ignore_message).with_context(|| name.clone())?;
            if suite.is_some_and(|suite| suites.contains(&suite)) {
                names.push(name);
            }
        }
        ensure!(!names.is_empty(), "no test is left to {}", suites.join(" or "));
        Ok(Self(names))
    }

    /// Records the tests whose names contain `part` as skipped, and removes them.
    pub fn skip(&mut self, context: &mut Context<'_>, part: &str, reason: &str) -> anyhow::Result<()> {
        let mut skipped = self.0.extract_if(.., |name| name.contains(part));
        skipped.try_for_each(|name| context.record(&Test::new(name, Outcome::Skipped(reason.to_owned()))))
    }

    /// Runs the tests with a `cargo test` command, this many at a time. Fails if the command's programs lack one of them.
    pub fn run(&self, context: &mut Context<'_>, command: &mut Command, threads: usize) -> anyhow::Result<()> {
        // Without a name, libtest would run every ignored test.
        if self.0.is_empty() {
            return Ok(());
        }
        command.args(["--", "--ignored", "--show-output", &format!("--test-threads={threads}"), "--exact"]).args(&self.0);
        libtest::run(context, command)?;
        let recorded = results::read(&context.workspace.results(context.name))?;
        let count = |name: &String| recorded.iter().filter(|test| test.name == *name).count();
        // Several programs can have a test of the same name.
        let is_missing = |name: &&String| count(name) < self.0.iter().filter(|other| other == name).count();
        let missing: Vec<&String> = self.0.iter().filter(is_missing).collect();
        ensure!(missing.is_empty(), "the suite does not start the programs of its tests {missing:?}");
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_suite_gets_exactly_the_tests_that_name_it() {
        let list = r#"{ "type": "suite", "event": "discovery" }
{ "type": "test", "event": "discovered", "name": "a", "ignore": true, "ignore_message": "suite: seaweedfs" }
{ "type": "test", "event": "discovered", "name": "b", "ignore": true, "ignore_message": "suite: seaweedfs-vacuum" }
{ "type": "test", "event": "discovered", "name": "c", "ignore": true, "ignore_message": "not a test: a process" }"#;
        assert_eq!(Ignored::parse(list, &["seaweedfs"]).unwrap().0, ["a"]);
        let error = |list: &str, suite| format!("{:#}", Ignored::parse(list, &[suite]).err().unwrap());
        assert_eq!(error(list, "postgres"), "no test is left to postgres");
        let misplaced = list.replace("seaweedfs-vacuum", "lint");
        assert_eq!(error(&misplaced, "seaweedfs"), "b: it is left to the suite lint, which runs no ignored tests");
    }
}
