//! Checks that a suite runs each file of Python tests.

use super::sources::Sources;

/// The directories whose suites name each file. The other suites run a whole directory.
const SELECTED_BY_FILE: [&str; 3] = ["cluster/hosts/", "cluster/kubernetes/", "cluster/scale/"];

/// Reports the files in those directories that have tests, and that xtask does not name.
pub fn files_without_suite(sources: &Sources) -> Vec<String> {
    let is_named = |path: &str| {
        let quoted = format!("\"{path}\"");
        sources.rust().any(|file| file.path.starts_with("xtask/") && file.text.contains(&quoted))
    };
    sources
        .all()
        .filter(|file| file.is("py") && file.text.contains("def test_"))
        .filter_map(|file| file.path.strip_prefix("tests/"))
        .filter(|path| SELECTED_BY_FILE.iter().any(|directory| path.starts_with(directory)) && !is_named(path))
        .map(|path| format!("tests/{path}: no suite runs this file; name it in xtask/src/steps/table"))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_that_only_selects_a_suite_does_not_run_the_file() {
        let sources = Sources::of(&[
            ("tests/gateway/disk_faults/test_any.py", "def test_a(): ..."),
            ("tests/cluster/hosts/helpers.py", "def start(): ..."),
            ("tests/cluster/hosts/test_left.py", "def test_b(): ..."),
            ("tests/cluster/hosts/test_run.py", "def test_c(): ..."),
            ("xtask/src/table.rs", r#"paths: &["tests/cluster/hosts/test_left.py"], run: "cluster/hosts/test_run.py""#),
        ]);
        let expected = ["tests/cluster/hosts/test_left.py: no suite runs this file; name it in xtask/src/steps/table"];
        assert_eq!(files_without_suite(&sources), expected);
    }
}
