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

/// Reports modules that do not start with a doc comment. Unit test files are exempt.
pub fn modules_without_docs(sources: &Sources) -> Vec<String> {
    sources
        .rust()
        .filter(|file| !is_unit_test(&file.path) && !opens_with_docs(&file.text))
        .map(|file| file.path.clone())
        .collect()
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
