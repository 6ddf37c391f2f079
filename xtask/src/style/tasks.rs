//! Checks that the product starts its tasks and threads through `cairn-jobs` (ADR 38).
//!
//! Clippy's `disallowed-methods` cannot do this, because it would also apply to tests.

use super::rust::is_unit_test;
use super::sources::Sources;

const BARE_SPAWNS: [&str; 8] = [
    "tokio::spawn",
    "task::spawn(",
    "spawn_local(",
    "runtime.spawn(",
    "current().spawn(",
    "JoinSet",
    "thread::spawn",
    "thread::Builder",
];

/// Parts of the paths that may spawn directly.
const EXEMPT: [&str; 9] = [
    "crates/cairn-jobs/",
    // These are below `cairn-jobs`. The first spawns a task for each connection, and the second aborts after a panic.
    "crates/cairn-http/",
    "crates/cairn-digest/",
    // Only tests use these.
    "crates/cairn-testkit/",
    "crates/cairn-fuzz/",
    "crates/cairn-load/",
    "/src/simulation/",
    "/scripted/",
    "/conformance.rs",
];

/// Reports the lines that spawn a task or a thread without saying what its panic does.
pub fn bare_spawns(sources: &Sources) -> Vec<String> {
    let is_product = |path: &str| {
        path.starts_with("crates/")
            && path.contains("/src/")
            && !is_unit_test(path)
            && !EXEMPT.iter().any(|part| path.contains(part))
    };
    let mut findings = Vec::new();
    for file in sources.rust().filter(|file| is_product(&file.path)) {
        let lines = file.text.lines().take_while(|line| *line != "mod tests {").zip(1..);
        let bare = lines.filter(|(line, _)| BARE_SPAWNS.iter().any(|spawn| line.contains(spawn)));
        findings.extend(bare.map(|(_, number)| format!("{}:{number}: use a job, spawn_essential or spawn_bounded", file.path)));
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_bare_spawn_in_the_product_is_reported() {
        let text = "spawn_bounded(a);\ntokio::spawn(b);\n#[cfg(test)]\nmod tests {\n    tokio::spawn(c);\n}\n";
        let paths = ["crates/x/src/a.rs", "crates/x/src/tests.rs", "crates/x/tests/a.rs", "crates/cairn-jobs/src/a.rs"];
        let findings = bare_spawns(&Sources::of(&paths.map(|path| (path, text))));
        assert_eq!(findings, ["crates/x/src/a.rs:2: use a job, spawn_essential or spawn_bounded"]);
    }
}
