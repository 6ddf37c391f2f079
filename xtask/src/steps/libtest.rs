//! Runs Rust test programs, and records each test from libtest's JSON output.

use std::fs::File;
use std::process::Command;

use serde::Deserialize;

use super::Context;
use super::cargo::Ignored;
use crate::process::{self, Streams};
use crate::results::{Outcome, Test};

/// Cargo's option that lets the test programs of a stable toolchain print JSON. The same variable in cargo's own environment
/// would rebuild the dependencies.
pub const RUNNER: &str = "--config=target.'cfg(unix)'.runner=['env','RUSTC_BOOTSTRAP=1']";
/// Starts the reason of an ignored function that a test starts as a process.
const NOT_A_TEST: &str = "not a test:";

/// A line of the JSON output about one test.
#[derive(Deserialize)]
struct Event {
    name: String,
    #[serde(rename = "event")]
    kind: String,
    #[serde(default)]
    exec_time: f64,
    #[serde(default)]
    stdout: String,
    /// The reason of an ignored test, or why a test that should panic has failed.
    #[serde(default)]
    message: String,
}

/// Runs a `cargo test` command that has [`RUNNER`], and records its tests.
pub fn run(context: &mut Context<'_>, command: &mut Command) -> anyhow::Result<()> {
    if !command.get_args().any(|argument| argument == "--") {
        command.arg("--");
    }
    command.args(["-Zunstable-options", "--format=json", "--report-time"]);
    if context.long {
        command.env("CAIRN_LONG", "1");
    }
    context.say(&format!("$ {}", process::shown(command)))?;
    let path = context.workspace.logs().join(format!("{}.libtest.jsonl", context.name));
    let streams = Streams { input: None, output: File::create(&path)?, errors: context.log.try_clone()? };
    let status = process::run_with(command.env("CARGO_TERM_COLOR", "never"), streams, context.deadline);
    let report = LibtestReport::parse(&String::from_utf8_lossy(&std::fs::read(&path)?));
    std::fs::remove_file(path)?;
    context.say(&report.output)?;
    context.record_program(status, &report.tests)
}

/// What the test programs printed.
struct LibtestReport {
    tests: Vec<Test>,
    /// The output of failed tests, and all output that libtest did not capture.
    output: String,
}

impl LibtestReport {
    fn parse(text: &str) -> Self {
        let mut report = Self { tests: Vec::new(), output: String::new() };
        let mut unfinished: Vec<String> = Vec::new();
        for line in text.lines() {
            // Uncaptured output without a line end precedes the event.
            let (output, json) = line.split_at(line.find(r#"{ "type": ""#).unwrap_or(line.len()));
            if !output.is_empty() {
                report.output.extend([output, "\n"]);
            }
            let Ok(event) = serde_json::from_str::<Event>(json) else { continue };
            let outcome = match event.kind.as_str() {
                "started" => {
                    unfinished.push(event.name);
                    continue;
                }
                "ok" => Some(Outcome::Passed),
                "failed" => Some(Outcome::Failed(event.failure())),
                "ignored" => ignored(&event.message),
                _ => continue,
            };
            if let Some(index) = unfinished.iter().rposition(|name| *name == event.name) {
                unfinished.remove(index);
            }
            report.output.push_str(&event.stdout);
            report.tests.extend(outcome.map(|outcome| Test { name: event.name, outcome, seconds: event.exec_time }));
        }
        let stopped = || Outcome::Failed("its program crashed or timed out".to_owned());
        report.tests.extend(unfinished.into_iter().map(|name| Test::new(name, stopped())));
        report
    }
}

impl Event {
    /// The output of a failed test, from its panic or its error.
    fn failure(&self) -> String {
        let lines = self.stdout.lines().skip_while(|line| !line.contains(" panicked at ") && !line.starts_with("Error: "));
        let lines: Vec<&str> = lines.take_while(|line| !line.starts_with("note: ")).chain(self.message.lines()).collect();
        if lines.is_empty() { "the log has its output".to_owned() } else { lines.join("\n") }
    }
}

/// The outcome of an ignored test. It has none if another suite runs it.
fn ignored(reason: &str) -> Option<Outcome> {
    match Ignored::suite_in(reason) {
        Ok(Some(_)) => None,
        Ok(None) if reason.starts_with(NOT_A_TEST) => None,
        Ok(None) => Some(Outcome::Skipped(format!("ignored: {reason}"))),
        Err(error) => Some(Outcome::Failed(error.to_string())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_test_has_its_outcome_and_time() {
        let report = LibtestReport::parse(
            r#"{ "type": "suite", "event": "started", "test_count": 7 }
{ "type": "test", "event": "started", "name": "a" }
{ "type": "test", "event": "started", "name": "hung" }
{ "type": "test", "event": "timeout", "name": "hung" }
seed 7{ "type": "test", "name": "a", "event": "ok", "exec_time": 1.5 }
{ "type": "test", "name": "b", "event": "failed", "stdout": "noise\nthread 'b' panicked at x.rs:1:\nboom\nnote: run with\n" }
{ "type": "test", "name": "c", "event": "ignored", "message": "suite: postgres" }
{ "type": "test", "name": "d", "event": "ignored", "message": "suite: missing" }
{ "type": "test", "name": "e", "event": "ignored", "message": "not a test: a process" }
{ "type": "test", "name": "f", "event": "ignored", "message": "too slow" }"#,
        );
        let failed = |name, reason: &str| Test::new(name, Outcome::Failed(reason.to_owned()));
        let expected = [
            Test { seconds: 1.5, ..Test::new("a", Outcome::Passed) },
            failed("b", "thread 'b' panicked at x.rs:1:\nboom"),
            failed("d", "it is left to the suite missing, which runs no ignored tests"),
            Test::new("f", Outcome::Skipped("ignored: too slow".to_owned())),
            failed("hung", "its program crashed or timed out"),
        ];
        assert_eq!(report.tests, expected);
        assert!(report.output.starts_with("seed 7\nnoise\n"), "{}", report.output);
    }
}
