//! Detects a lab's leftovers independently of the code that removes them, and cleans up after earlier runs of the suite.

use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::path::Path;

use anyhow::{Context as _, ensure};
use rustix::process::Signal;

use crate::lab::life;
use crate::lab::plan::Name;
use crate::steps::Context;

/// The name prefixes of a run's labs. The run's number follows.
const KINDS: [&str; 12] = ["few", "flood", "gate", "hosts", "kill", "mixed", "roll", "saved", "seed", "six", "stock", "two"];

/// Limits on the leftovers listed in an error, and on the length of each command line.
const LISTED_MAX: usize = 12;
const COMMAND_CHARACTERS_MAX: usize = 80;

/// A run of the suite: its process ID, and an abstract socket that exists as long as the process does. The socket is in no file
/// system, so it cannot be left behind or inherited by a later process with the same ID.
pub struct Run {
    number: u32,
    _name: UnixDatagram,
}

impl Run {
    /// Registers this process's run.
    ///
    /// # Errors
    /// If the socket name is taken.
    pub fn begin() -> anyhow::Result<Self> {
        let number = std::process::id();
        let name = UnixDatagram::bind_addr(&name(number)?).context("the run cannot be named")?;
        Ok(Self { number, _name: name })
    }

    /// The name of one of this run's labs.
    ///
    /// # Errors
    /// If the kind is not in [`KINDS`].
    pub fn lab(&self, kind: &str) -> anyhow::Result<Name> {
        anyhow::ensure!(KINDS.contains(&kind), "add {kind:?} to KINDS, or an interrupted run leaves its lab behind");
        format!("{kind}{}", self.number).parse()
    }

    /// The names of all labs that this run may create.
    ///
    /// # Errors
    /// Never.
    pub fn labs(&self) -> anyhow::Result<Vec<Name>> {
        KINDS.iter().map(|kind| self.lab(kind)).collect()
    }

    /// Removes the labs of ended runs whose guard was killed too, or whose machine went down.
    ///
    /// # Errors
    /// If something cannot be removed.
    pub fn remove_of_others(&self, context: &mut Context<'_>) -> anyhow::Result<()> {
        for entry in names(Path::new("/var/tmp")).chain(names(Path::new("/run/netns"))) {
            for kind in KINDS {
                let rest = entry.strip_prefix("cairn-").and_then(|name| name.strip_prefix(kind));
                let Some(number) = rest.and_then(|rest| rest.split('-').next()?.parse::<u32>().ok()) else { continue };
                // A lab with this process's ID belongs to an earlier process, since this one has created none yet.
                if number == self.number || !is_there(number)? {
                    let lab = format!("{kind}{number}").parse::<Name>()?;
                    if life::remove(&lab).with_context(|| format!("{entry} cannot be removed"))? != life::Removed::default() {
                        context.say(&format!("removed the lab {lab}, left by an earlier run"))?;
                    }
                }
            }
        }
        Ok(())
    }
}

fn name(number: u32) -> anyhow::Result<SocketAddr> {
    Ok(SocketAddr::from_abstract_name(format!("cairn-lab-run-{number}"))?)
}

fn is_there(number: u32) -> anyhow::Result<bool> {
    Ok(UnixDatagram::unbound()?.connect_addr(&name(number)?).is_ok())
}

/// Checks that nothing is left of a lab.
///
/// # Errors
/// A list of the leftovers.
pub fn none(lab: &Name) -> anyhow::Result<()> {
    let mut left = Vec::new();
    for directory in ["/run/netns", "/var/tmp", "/tmp", "/dev/shm"] {
        left.extend(
            names(Path::new(directory)).filter(|name| mentions(name, &lab.prefix())).map(|name| format!("{directory}/{name}")),
        );
    }
    for process in names(Path::new("/proc")).filter(|name| name.bytes().all(|byte| byte.is_ascii_digit())) {
        let directory = Path::new("/proc").join(&process);
        let report = std::fs::read(directory.join("cmdline")).unwrap_or_default();
        let report = String::from_utf8_lossy(&report).replace('\0', " ");
        let working = std::fs::read_link(directory.join("cwd")).unwrap_or_default();
        if mentions(&report, &lab.prefix()) || working.starts_with(lab.directory()) {
            // PostgreSQL pads its process titles with spaces.
            let report: String = report.trim_end().chars().take(COMMAND_CHARACTERS_MAX).collect();
            left.push(format!("process {process} ({report})"));
        }
    }
    let count = left.len();
    left.truncate(LISTED_MAX);
    ensure!(left.is_empty(), "{count} left behind: {}", left.join(", "));
    Ok(())
}

/// Kills the guard of this lab's `up`.
///
/// # Errors
/// If there is no such guard.
pub fn kill_guard(lab: &Name) -> anyhow::Result<()> {
    let words = format!("lab\0guard\0{lab}\0");
    let is_it = |process: &i32| {
        std::fs::read(format!("/proc/{process}/cmdline")).is_ok_and(|report| String::from_utf8_lossy(&report).ends_with(&words))
    };
    let guard = names(Path::new("/proc")).filter_map(|name| name.parse::<i32>().ok()).find(is_it).context("there is no guard")?;
    life::signal(guard, Signal::KILL);
    Ok(())
}

/// Whether `text` contains `name` other than as the prefix of a longer name.
fn mentions(text: &str, name: &str) -> bool {
    text.match_indices(name).any(|(at, _)| !text[at + name.len()..].starts_with(|next: char| next.is_ascii_alphanumeric()))
}

fn names(directory: &Path) -> impl Iterator<Item = String> {
    let entries = std::fs::read_dir(directory).into_iter().flatten().filter_map(Result::ok);
    entries.map(|entry| entry.file_name().to_string_lossy().into_owned())
}

#[cfg(test)]
mod tests {
    use super::{Run, is_there, mentions};

    #[test]
    fn a_run_is_visible_until_it_ends() {
        let run = Run::begin().expect("a run");
        assert!(is_there(run.number).expect("a response"));
        assert!(Run::begin().is_err(), "one process runs this part once at a time");
        let number = run.number;
        drop(run);
        assert!(!is_there(number).expect("a response"));
    }

    #[test]
    fn a_name_does_not_match_a_longer_one() {
        assert!(mentions("/var/tmp/cairn-gate12/wire", "cairn-gate12") && mentions("cairn-gate12", "cairn-gate12"));
        assert!(mentions("cairn-gate123 cairn-gate12-border", "cairn-gate12"));
        assert!(!mentions("cairn-gate123", "cairn-gate12"));
    }
}
