//! Selects the lines of a failed step's log that the final report repeats.

/// The limit for each failed test.
const LINES_OF_A_TEST_MAX: usize = 12;
/// The limit for a panic in uncaptured output.
const LINES_OF_A_PANIC_MAX: usize = 5;
/// The limit for the whole step.
const LINES_OF_A_PART_MAX: usize = 40;
/// The number of final lines to show from a log without recognizable failures.
const LAST_LINES: usize = 12;

/// The start of each failed test's output, or else the end of the log.
pub fn excerpt(log: &str) -> Vec<&str> {
    let mut lines: Vec<&str> = Vec::new();
    let mut left = 0;
    for line in log.lines() {
        if is_heading(line) {
            left = LINES_OF_A_TEST_MAX;
        } else if line == "failures:" {
            left = 0;
        } else if left == 0 && line.contains(" panicked at ") {
            left = LINES_OF_A_PANIC_MAX;
        }
        if left > 0 && !line.trim().is_empty() {
            lines.push(line);
            left -= 1;
        }
    }
    if lines.is_empty() {
        // The format of this tool's own scenarios and checks.
        lines = log.lines().filter(|line| line.starts_with("FAILED ")).collect();
    }
    if lines.is_empty() {
        lines = log.lines().filter(|line| !line.trim().is_empty()).collect();
        lines.drain(..lines.len().saturating_sub(LAST_LINES));
    }
    lines.truncate(LINES_OF_A_PART_MAX);
    lines
}

/// Whether this is libtest's heading above the output of a failed test.
fn is_heading(line: &str) -> bool {
    line.starts_with("---- ") && line.ends_with(" stdout ----")
}
