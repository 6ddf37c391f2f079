//! Checks that an operation which retries until a long deadline is refused, without waiting for that deadline.

use std::time::Duration;

use tokio::time::Instant;

/// The first attempt and a retry.
const ATTEMPTS_MIN: usize = 2;
/// Parts of the SeaweedFS engine's messages for a request that got no response in time.
const TIMEOUTS: [&str; 2] = ["timed out", " within "];

/// Returns a function that takes the cause of each failed attempt, and says whether to retry. It asks for retries until
/// several attempts were refused and `period` has passed, so a busy machine only makes the check take longer.
///
/// # Panics
///
/// The function panics if an attempt has timed out, because that attempt might still have succeeded.
pub fn expect_refusals_for(period: Duration) -> impl FnMut(&str) -> bool + Send {
    let started = Instant::now();
    let mut attempts = 0;
    move |cause: &str| {
        assert!(!TIMEOUTS.iter().any(|text| cause.contains(text)), "expected a refusal, but got a timeout: {cause}");
        attempts += 1;
        attempts < ATTEMPTS_MIN || started.elapsed() < period
    }
}
