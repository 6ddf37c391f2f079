//! The only module of this tool that reads the real clock. `clippy.toml` forbids that elsewhere.

use std::time::{Instant, SystemTime, UNIX_EPOCH};

/// The current time, for durations and deadlines.
#[allow(clippy::disallowed_methods, reason = "a test runner measures real time")]
pub fn now() -> Instant {
    Instant::now()
}

/// The Unix time in seconds, for comparison with other programs on this machine.
#[allow(clippy::disallowed_methods, reason = "a test runner measures real time")]
pub fn seconds_since_1970() -> f64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64()
}
