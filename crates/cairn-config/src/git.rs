//! Keeps git from picking up the secrets that Cairn writes inside a project.

use std::fs::OpenOptions;
use std::io::{self, Write as _};
use std::path::Path;

const IGNORE_FILE: &str = ".gitignore";
const EVERYTHING: &str = "*";

/// Makes git ignore the `entries` of a directory, whose names may contain one `*`. If the directory holds nothing else, git
/// ignores all of it. A failure is only a warning, because a store on a full disk must start.
pub fn ignore(directory: &Path, entries: &[&str]) {
    if let Err(error) = add_rules(directory, entries) {
        tracing::warn!(%error, directory = %directory.display(), "cannot write .gitignore, so keep the directory out of git");
    }
}

fn add_rules(directory: &Path, entries: &[&str]) -> io::Result<()> {
    let mut file = OpenOptions::new().read(true).append(true).create(true).open(directory.join(IGNORE_FILE))?;
    let rules = io::read_to_string(&file)?;
    let has = |rule: &str| rules.lines().any(|line| line == rule);
    if has(EVERYTHING) {
        return Ok(());
    }
    if rules.is_empty() && holds_only(directory, entries)? {
        return writeln!(file, "{EVERYTHING}");
    }
    let missing: Vec<String> = entries.iter().map(|entry| format!("/{entry}")).filter(|rule| !has(rule)).collect();
    if missing.is_empty() { Ok(()) } else { writeln!(file, "\n# Cairn's data and secrets\n{}", missing.join("\n")) }
}

fn holds_only(directory: &Path, entries: &[&str]) -> io::Result<bool> {
    let is_own = |name: &str| {
        let matches = |entry: &&str| match entry.split_once('*') {
            Some((start, end)) => name.starts_with(start) && name.ends_with(end),
            None => name == *entry,
        };
        name == IGNORE_FILE || entries.iter().any(matches)
    };
    directory.read_dir()?.try_fold(true, |so_far, entry| Ok(so_far && is_own(&entry?.file_name().to_string_lossy())))
}

/// Whether the directory, whose path is absolute, is in a git work tree.
pub fn is_in_work_tree(directory: &Path) -> bool {
    directory.ancestors().any(|ancestor| ancestor.join(".git").exists())
}
