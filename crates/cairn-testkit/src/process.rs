//! Signals for the processes that tests start.

use std::process::Command;

/// Sends a signal, such as `STOP`, and returns whether that succeeded. It uses the shell's `kill`, because a minimal system has
/// no program of that name.
#[must_use]
pub fn signal(process: u32, name: &str) -> bool {
    Command::new("sh").args(["-c", &format!("kill -s {name} {process}")]).status().is_ok_and(|status| status.success())
}
