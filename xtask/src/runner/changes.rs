//! Reads the git history, for `--changed` and `--take-turns`.

use std::path::Path;
use std::process::Command;

use anyhow::Context as _;

use crate::process::capture;

/// Stands for the last 30 commits. A fresh clone has no base revision to compare with.
pub const RECENT: &str = "recent";

/// The paths that have changed since a commit, with the latest changes first. A renamed file has both paths.
pub fn since(root: &Path, commit: &str) -> anyhow::Result<Vec<String>> {
    let git = |arguments: &[&str]| capture(Command::new("git").current_dir(root).args(arguments));
    let range = format!("{commit}..HEAD");
    let commits: &[&str] = if commit == RECENT { &["--max-count=30"] } else { &["--end-of-options", &range, "--"] };
    let committed = git(&[&["log", "-z", "--no-renames", "--name-only", "--format="], commits].concat())
        .context("--changed needs a git checkout, and a commit or branch of it; HEAD selects only uncommitted changes")?;
    let modified = git(&["diff", "-z", "--no-renames", "--name-only", "HEAD"])?;
    let untracked = git(&["ls-files", "-z", "--others", "--exclude-standard"])?;
    let lists = [untracked, modified, committed];
    Ok(lists.iter().flat_map(|list| list.split('\0')).filter(|path| !path.is_empty()).map(str::to_owned).collect())
}

/// The number of commits in the history of `HEAD`.
pub fn commit_count(root: &Path) -> anyhow::Result<usize> {
    let count = capture(Command::new("git").current_dir(root).args(["rev-list", "--count", "HEAD"]))?;
    Ok(count.trim().parse()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_changes_come_first() {
        let directory = tempfile::tempdir().unwrap();
        let script = "git init --quiet; git config user.name test; git config user.email test@example.com
            commit() { git add --all; git -c commit.gpgsign=false commit --quiet --message=$1; }
            echo 1 > first; echo 2 > old; commit one; git mv old 'né e'; commit two; echo 3 > first; touch untracked";
        capture(Command::new("sh").args(["-ec", script]).current_dir(&directory)).unwrap();
        assert_eq!(since(directory.path(), "HEAD~1").unwrap(), ["untracked", "first", "né e", "old"]);
        assert_eq!(since(directory.path(), RECENT).unwrap(), ["untracked", "first", "né e", "old", "first", "old"]);
        assert_eq!(commit_count(directory.path()).unwrap(), 2);
        assert!(since(directory.path(), "typo").unwrap_err().to_string().starts_with("--changed needs"));
    }
}
