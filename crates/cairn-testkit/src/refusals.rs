//! Checks that an operation which retries until a long deadline is refused, without waiting for that deadline.

use std::fmt::Debug;
use std::time::Duration;

use tokio::time::Instant;

/// The first attempt and a retry.
const ATTEMPTS_MIN: usize = 2;

/// Returns a function that takes the cause and the message of each failed attempt, and says whether to retry. It asks for retries
/// until several attempts were refused and `period` has passed, so a busy machine only makes the check take longer.
///
/// The cause is generic, because the unit tests of a crate have their own copy of its types.
///
/// # Panics
///
/// The function panics on any cause but `refusal`. An attempt that has timed out might still have succeeded.
pub fn expect_refusals_for<Cause>(period: Duration, refusal: Cause) -> impl FnMut(Cause, &str) -> bool + Send
where
    Cause: PartialEq + Debug + Send,
{
    let started = Instant::now();
    let mut attempts = 0;
    move |cause: Cause, message: &str| {
        assert_eq!(cause, refusal, "{message}");
        attempts += 1;
        attempts < ATTEMPTS_MIN || started.elapsed() < period
    }
}
