//! The only module of this tool that reads the real clock. `clippy.toml` forbids that elsewhere.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// The current time, for durations and deadlines.
#[allow(clippy::disallowed_methods, reason = "a test runner measures real time")]
pub fn now() -> Instant {
    Instant::now()
}

/// Paces the checks of a condition.
pub struct Poll {
    least: Duration,
    check_began: Instant,
}

impl Poll {
    /// Starts the first check. No pause is shorter than `least`.
    pub fn every(least: Duration) -> Self {
        Self { least, check_began: now() }
    }

    /// Sleeps until the next check.
    pub fn pause(&mut self) {
        std::thread::sleep(crate::polling::pause_after(self.check_began.elapsed(), self.least));
        self.check_began = now();
    }
}

/// The Unix time in seconds, for comparison with other programs on this machine.
#[allow(clippy::disallowed_methods, reason = "a test runner measures real time")]
pub fn seconds_since_1970() -> f64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64()
}
