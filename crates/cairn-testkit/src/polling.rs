//! Waits for a condition by polling it.

use std::fmt::Display;
use std::time::Duration;

use tokio::time::Instant;

const DEFAULT_INTERVAL: Duration = Duration::from_millis(50);
/// With backoff, waiting takes at most about a fifth of a core.
const PAUSE_PER_CHECK: u32 = 4;
const BACKOFF_MAX: Duration = Duration::from_secs(1);

/// How long and how often a test polls.
///
/// Only the pauses count towards the timeout, so slow checks on a busy machine do not fail a test. An async wait pauses on
/// Tokio's clock, so it also works in simulated time.
#[derive(Debug, Clone, Copy)]
pub struct Wait {
    timeout: Duration,
    interval: Duration,
    has_backoff: bool,
}

impl Wait {
    /// Polls every 50 ms.
    #[must_use]
    pub const fn up_to(timeout: Duration) -> Self {
        Self { timeout, interval: DEFAULT_INTERVAL, has_backoff: false }
    }

    /// Sets the pause between two checks.
    #[must_use]
    pub const fn every(self, interval: Duration) -> Self {
        Self { interval, ..self }
    }

    /// Pauses longer after a slow check. Use it if each check starts a program.
    #[must_use]
    pub const fn with_backoff(self) -> Self {
        Self { has_backoff: true, ..self }
    }

    /// Repeats the check until it returns `true`, `Some` or `Ok`, and returns the value.
    ///
    /// # Panics
    /// On timeout, with `what` and the last error.
    pub async fn until<C: CheckResult>(self, what: &str, mut check: impl AsyncFnMut() -> C) -> C::Value {
        let mut waited = Duration::ZERO;
        loop {
            let began = Instant::now();
            let pause = match check().await.into_result() {
                Ok(value) => return value,
                Err(error) => self.next_pause(waited, began.elapsed(), what, &error),
            };
            tokio::time::sleep(pause).await;
            waited += pause;
        }
    }

    /// Like [`Wait::until`], but blocks the thread.
    pub fn until_blocking<C: CheckResult>(self, what: &str, mut check: impl FnMut() -> C) -> C::Value {
        let mut waited = Duration::ZERO;
        loop {
            let began = Instant::now();
            let pause = match check().into_result() {
                Ok(value) => return value,
                Err(error) => self.next_pause(waited, began.elapsed(), what, &error),
            };
            std::thread::sleep(pause);
            waited += pause;
        }
    }

    fn next_pause(self, waited: Duration, check_time: Duration, what: &str, error: &str) -> Duration {
        assert!(waited <= self.timeout, "not within {:?}: {what}\n{error}", self.timeout);
        if self.has_backoff { (check_time * PAUSE_PER_CHECK).min(BACKOFF_MAX).max(self.interval) } else { self.interval }
    }
}

/// What a polled check may return.
pub trait CheckResult {
    /// The result of the wait.
    type Value;

    /// The value, or why the wait continues.
    fn into_result(self) -> Result<Self::Value, String>;
}

impl CheckResult for bool {
    type Value = ();

    fn into_result(self) -> Result<(), String> {
        if self { Ok(()) } else { Err(String::new()) }
    }
}

impl<T> CheckResult for Option<T> {
    type Value = T;

    fn into_result(self) -> Result<T, String> {
        self.ok_or_else(String::new)
    }
}

impl<T, E: Display> CheckResult for Result<T, E> {
    type Value = T;

    fn into_result(self) -> Result<T, String> {
        self.map_err(|error| error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WAIT: Wait = Wait::up_to(Duration::from_secs(1));

    #[tokio::test(start_paused = true)]
    async fn slow_checks_do_not_count_towards_the_timeout() {
        let mut checks = 0;
        let check = async || {
            tokio::time::sleep(Duration::from_secs(10)).await;
            checks += 1;
            checks == 20
        };
        WAIT.until("20 checks", check).await;
    }

    #[tokio::test(start_paused = true)]
    #[should_panic(expected = "not within 1s: a lease\nno primary")]
    async fn a_timeout_reports_the_last_error() {
        WAIT.until("a lease", async || Err::<(), _>("no primary")).await;
    }
}
