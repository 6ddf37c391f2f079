//! Removes labs when the command that owns them ends. An unfinished `up` and the test suite must not leave a lab behind.
//!
//! The guard is a separate process that waits on a pipe. It sees the command end for any reason, including SIGKILL, and then
//! removes the labs. The command therefore needs no signal handler, which would race with the work that it interrupts.

use std::io::{Read as _, Write as _};
use std::process::{Child, Command, Stdio};
use std::thread::sleep;
use std::time::Duration;

use anyhow::Context as _;

use super::life::{self, Removed};
use super::plan::Name;

/// The message that tells the guard to keep the labs.
const STAY: &[u8] = b"stay";
/// Time for processes that the command was just spawning to appear.
const STRAGGLING: Duration = Duration::from_millis(500);
/// Retries of a failed removal, for example when another process is removing the same lab.
const ATTEMPTS_MORE: u32 = 5;

/// Removes its labs when it is dropped or this process exits.
pub struct Guard {
    process: Child,
}

impl Guard {
    /// Starts a guard for labs that need not exist yet.
    ///
    /// # Errors
    /// If the guard cannot be started.
    pub fn of(labs: &[Name]) -> anyhow::Result<Self> {
        let mut command = Command::new("setsid");
        command.arg(crate::process::own_program()).args(["lab", "guard"]);
        for lab in labs {
            command.arg(lab.to_string());
        }
        // It inherits only stderr, so a caller that reads the command's output to the end sees what was removed.
        let process = command
            .current_dir("/")
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .spawn()
            .context("setsid (util-linux) cannot be started")?;
        Ok(Self { process })
    }

    /// Stops the guard and keeps the labs.
    pub fn dismiss(mut self) {
        if let Some(mut word) = self.process.stdin.take() {
            // If the write fails, the guard is dead and removes nothing either.
            let _ = word.write_all(STAY);
        }
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        drop(self.process.stdin.take());
        let _ = self.process.wait();
    }
}

/// The guard's main function.
///
/// # Errors
/// If something cannot be removed.
pub fn run(labs: &[Name]) -> anyhow::Result<()> {
    let mut report = Vec::new();
    // An error also means that the command has ended.
    let _ = std::io::stdin().read_to_end(&mut report);
    if report == STAY {
        return Ok(());
    }
    sleep(STRAGGLING);
    // Retry only after a failure: once the labs are gone, a new lab may take the name.
    let mut result = remove_all(labs);
    for _ in 0..ATTEMPTS_MORE {
        if result.is_ok() {
            break;
        }
        sleep(STRAGGLING);
        result = remove_all(labs);
    }
    result
}

fn remove_all(labs: &[Name]) -> anyhow::Result<()> {
    for lab in labs {
        if life::remove(lab)? != Removed::default() {
            eprintln!("removed the lab {lab}, because the command that owned it has ended");
        }
    }
    Ok(())
}
