//! Checks the length and the module documentation of Rust files.

use super::sources::{SourceFile, Sources};

/// A longer file does more than one job.
const FILE_LINES_MAX: usize = 800;

/// Reports files that are too long.
pub fn long_files(sources: &Sources) -> Vec<String> {
    let lines = |file: &SourceFile| file.text.lines().count();
    sources
        .rust()
        .filter(|file| lines(file) > FILE_LINES_MAX)
        .map(|file| format!("{}: {} lines", file.path, lines(file)))
        .collect()
}

/// rustfmt's `max_width`, which it does not apply to comments.
const COMMENT_COLUMNS_MAX: usize = 130;

/// Reports comment lines that are too long. Table rows cannot be wrapped and are exempt.
pub fn long_comments(sources: &Sources) -> Vec<String> {
    let is_too_long =
        |line: &str| line.trim_start().starts_with("//") && !line.ends_with('|') && line.chars().count() > COMMENT_COLUMNS_MAX;
    let mut findings = Vec::new();
    for file in sources.rust() {
        let lines = file.text.lines().zip(1..).filter(|(line, _)| is_too_long(line));
        findings.extend(lines.map(|(_, number)| format!("{}:{number}", file.path)));
    }
    findings
}

/// Reports modules that do not start with a doc comment. Unit test files are exempt.
pub fn modules_without_docs(sources: &Sources) -> Vec<String> {
    sources
        .rust()
        .filter(|file| !is_unit_test(&file.path) && !opens_with_docs(&file.text))
        .map(|file| file.path.clone())
        .collect()
}

/// Reports `proptest!` blocks with proptest's own configuration, which takes a new seed in every run.
pub fn unseeded_properties(sources: &Sources) -> Vec<String> {
    let mut findings = Vec::new();
    for file in sources.rust() {
        let pairs = file.text.lines().zip(file.text.lines().skip(1)).zip(1..);
        let unseeded = pairs.filter(|((line, next), _)| line.trim() == "proptest! {" && !next.contains("seeds::"));
        findings.extend(unseeded.map(|(_, number)| format!("{}:{number}", file.path)));
    }
    findings
}

/// Whether a file holds unit tests: `tests.rs`, `…_tests.rs`, or a file below a `tests` directory in `src`.
pub fn is_unit_test(path: &str) -> bool {
    path.ends_with("/tests.rs") || path.ends_with("_tests.rs") || (path.contains("/src/") && path.contains("/tests/"))
}

fn opens_with_docs(text: &str) -> bool {
    text.lines()
        .map(str::trim)
        .find(|line| !line.is_empty() && !line.starts_with("#!"))
        .is_some_and(|line| line.starts_with("//!"))
}

#[cfg(test)]
mod tests;
