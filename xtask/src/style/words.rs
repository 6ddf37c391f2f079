//! Finds text that must not be committed: unfinished work and anything specific to one machine.

use super::sources::{SourceFile, Sources};

/// Macros that mark unfinished work.
const UNFINISHED: &[&str] = &[concat!("todo", "!"), concat!("unimplemented", "!"), concat!("dbg", "!")];

/// Prefixes of machine-specific paths.
const MACHINE_PATHS: &[&str] = &[concat!("/ho", "me/"), concat!("/ro", "ot/"), concat!("/wo", "rk/"), concat!("/Us", "ers/")];

/// Package registry hosts. Each machine configures its own.
const REGISTRY_HOSTS: &[&str] = &[
    concat!("index.", "crates.io"),
    concat!("static.", "crates.io"),
    concat!("py", "pi.org"),
    concat!("files.", "pythonhosted.org"),
    concat!("proxy.", "golang.org"),
    concat!("sum.", "golang.org"),
    concat!("deb.", "debian.org"),
    concat!("registry.", "npmjs.org"),
    concat!("repo1.", "maven.org"),
    concat!("repo.", "maven.apache.org"),
    concat!("conda.", "anaconda.org"),
    concat!("arti", "factory"),
];

/// Paths outside the repository, which readers do not have.
const OUTSIDE: &[&str] = &[concat!("../", "shared"), concat!("sha", "red/protocol"), concat!("sha", "red/design")];

/// Reports macros that mark unfinished work.
pub fn unfinished(sources: &Sources) -> Vec<String> {
    sources.rust().flat_map(|file| lines_with(file, UNFINISHED, starts_a_word)).collect()
}

/// Reports machine-specific absolute paths.
pub fn machine_paths(sources: &Sources) -> Vec<String> {
    sources.all().flat_map(|file| lines_with(file, MACHINE_PATHS, starts_a_path)).collect()
}

/// Reports package registry hosts.
pub fn registry_hosts(sources: &Sources) -> Vec<String> {
    sources.all().flat_map(|file| lines_with(file, REGISTRY_HOSTS, |_| true)).collect()
}

/// Reports references to files outside the repository.
pub fn outside(sources: &Sources) -> Vec<String> {
    sources.all().flat_map(|file| lines_with(file, OUTSIDE, |_| true)).collect()
}

/// The lines that contain one of `needles` after a prefix that `counts_after` accepts.
fn lines_with<'file>(
    file: &'file SourceFile,
    needles: &'static [&'static str],
    counts_after: fn(&str) -> bool,
) -> impl Iterator<Item = String> + 'file {
    file.text.lines().enumerate().filter_map(move |(number, line)| {
        let found = needles.iter().find(|needle| line.match_indices(**needle).any(|(at, _)| counts_after(&line[..at])))?;
        Some(format!("{}:{}: {found}", file.path, number + 1))
    })
}

fn starts_a_word(before: &str) -> bool {
    !before.ends_with(|character: char| character.is_alphanumeric() || character == '_')
}

/// Whether an absolute path can start after this prefix. It cannot in the middle of a relative path or a URL.
fn starts_a_path(before: &str) -> bool {
    !before.ends_with(|character: char| character.is_alphanumeric() || "_-./~}>".contains(character))
}

#[cfg(test)]
mod tests;
