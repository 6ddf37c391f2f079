//! The pause between two checks of a condition that a test waits for.

use std::time::Duration;

/// Waiting takes at most about a fifth of a core, even if each check starts a program.
const PAUSE_PER_CHECK: u32 = 4;
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The pause after a check that took this long. A cheap check is repeated after `least`.
#[must_use]
pub fn pause_after(check: Duration, least: Duration) -> Duration {
    (check * PAUSE_PER_CHECK).min(PAUSE_MAX).max(least)
}
