//! Parses the numbers of passed and failed tests from test reports. Skipped tests are not counted.

use crate::steps::Counts;

/// Go prints `--- PASS: TestName (0.1s)`, indented for subtests. A test and its subtests all count. The report ends with `PASS`
/// or `FAIL`.
pub fn of_go(report: &str) -> Option<Counts> {
    report.lines().rfind(|line| matches!(*line, "PASS" | "FAIL"))?;
    let of = |verdict: &str| report.lines().filter(|line| line.trim_start().starts_with(verdict)).count() as u64;
    Some(Counts { passed: of("--- PASS: "), failed: of("--- FAIL: ") })
}

/// JUnit's console: `[        12 tests successful      ]`.
pub fn of_junit(report: &str) -> Option<Counts> {
    let number = |what: &str| -> Option<u64> {
        report
            .lines()
            .find_map(|line| line.trim().strip_prefix('[')?.strip_suffix(']')?.trim().strip_suffix(what)?.trim().parse().ok())
    };
    // A container, such as a class, fails when its setup or teardown fails.
    Some(Counts { passed: number("tests successful")?, failed: number("tests failed")? + number("containers failed")? })
}

/// Node's TAP output ends with `# pass 12` and `# fail 0`.
pub fn of_tap(report: &str) -> Option<Counts> {
    let number =
        |what: &str| -> Option<u64> { report.lines().rev().find_map(|line| line.strip_prefix(what)?.trim().parse().ok()) };
    Some(Counts { passed: number("# pass ")?, failed: number("# fail ")? + number("# cancelled ")? })
}

#[cfg(test)]
mod tests;
