//! Parses the test reports of Go, JUnit and Node.

use crate::results::{Outcome, Test};

/// Go prints `--- PASS: TestName (0.1s)`, indented for subtests. A test and its subtests all count.
pub fn of_go(report: &str) -> Vec<Test> {
    let test = |line: &str| {
        let (verdict, rest) = line.trim_start().strip_prefix("--- ")?.split_once(": ")?;
        let (name, seconds) = rest.strip_suffix("s)")?.rsplit_once(" (")?;
        // The last message of a test says why it was skipped or failed.
        let messages = report.lines().skip_while(|line| line.strip_prefix("=== RUN").is_none_or(|run| run.trim() != name));
        let messages = messages.skip(1).take_while(|line| line.starts_with(' '));
        let reason = messages.filter_map(|line| Some(line.split_once(".go:")?.1.split_once(": ")?.1)).last();
        let reason = reason.unwrap_or("the log has its output").to_owned();
        let outcome = match verdict {
            "PASS" => Outcome::Passed,
            "SKIP" => Outcome::Skipped(reason),
            _ => Outcome::Failed(reason),
        };
        Some(Test { name: name.to_owned(), outcome, seconds: seconds.parse().ok()? })
    };
    report.lines().filter_map(test).collect()
}

/// JUnit's console prints `JUnit Jupiter > Class > test() :: SUCCESSFUL` with `--details=testfeed`, and a reason below it.
pub fn of_junit(report: &str) -> Vec<Test> {
    let lines: Vec<&str> = report.lines().collect();
    let test = |(index, line): (usize, &&str)| {
        let (name, verdict) = line.strip_prefix("JUnit Jupiter > ")?.rsplit_once(" :: ")?;
        let reason = lines.get(index + 1).map_or("", |line| line.trim().trim_start_matches("Reason: ")).to_owned();
        let outcome = match verdict.trim() {
            "STARTED" => return None,
            "SUCCESSFUL" => Outcome::Passed,
            "SKIPPED" | "ABORTED" => {
                Outcome::Skipped(reason.split_once("Assumption failed: ").map_or(&*reason, |it| it.1).into())
            }
            _ => Outcome::Failed(reason),
        };
        Some(Test::new(name, outcome))
    };
    lines.iter().enumerate().filter_map(test).collect()
}

/// Node prints `ok 1 - name` or `not ok 1 - name # SKIP reason`, and then a YAML block with the duration.
pub fn of_tap(report: &str) -> Vec<Test> {
    let lines: Vec<&str> = report.lines().map(str::trim).collect();
    let test = |(index, line): (usize, &&str)| {
        if !line.starts_with("ok ") && !line.starts_with("not ok ") {
            return None;
        }
        let (verdict, name) = line.split_once(" - ")?;
        let field = |key: &str| lines[index..].iter().take_while(|line| **line != "...").find_map(|line| line.strip_prefix(key));
        let (name, outcome) = match name.split_once(" # SKIP").or_else(|| name.split_once(" # TODO")) {
            Some((name, reason)) => (name, Outcome::Skipped(reason.trim().to_owned())),
            None if verdict.starts_with("not ok") => (name, Outcome::Failed(field("error: ").unwrap_or_default().to_owned())),
            None if field("type: ") == Some("'suite'") => return None,
            None => (name, Outcome::Passed),
        };
        let milliseconds: f64 = field("duration_ms: ").and_then(|number| number.parse().ok()).unwrap_or(0.0);
        Some(Test { name: name.to_owned(), outcome, seconds: milliseconds / 1000.0 })
    };
    lines.iter().enumerate().filter_map(test).collect()
}

#[cfg(test)]
mod tests;
