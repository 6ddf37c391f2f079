//! The bounded wait of the scenarios, the lab and the benchmarks.

use std::time::Duration;

use crate::clock;

const PAUSE_MIN: Duration = Duration::from_millis(20);
/// The pause after a cheap check grows to this. It limits the error of the times that the lab measures.
const PAUSE_WHEN_CHEAP: Duration = Duration::from_millis(200);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// Waiting takes at most about a fifth of a core, even if each check starts a program.
const PAUSE_PER_CHECK: u32 = 4;

/// An error that no later check can undo.
#[derive(Debug)]
struct Fatal(anyhow::Error);

impl std::fmt::Display for Fatal {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{:#}", self.0)
    }
}

impl std::error::Error for Fatal {}

/// Marks an error of a check, so that [`until`] returns it at once.
pub fn fatal(error: anyhow::Error) -> anyhow::Error {
    Fatal(error).into()
}

/// Polls until `check` succeeds, and returns the time that took. An error means "not yet", unless it is [`fatal`].
///
/// # Errors
/// A fatal error of `check`, or its last error after `seconds_max`.
pub fn until(what: &str, seconds_max: u64, mut check: impl FnMut() -> anyhow::Result<()>) -> anyhow::Result<Duration> {
    let started = clock::now();
    loop {
        let check_started = clock::now();
        let Err(error) = check() else {
            return Ok(started.elapsed());
        };
        let error = match error.downcast::<Fatal>() {
            Ok(Fatal(cause)) => return Err(cause),
            Err(error) => error,
        };
        if started.elapsed() >= Duration::from_secs(seconds_max) {
            return Err(error.context(format!("timed out after {seconds_max} s waiting until {what}")));
        }
        let least = (started.elapsed() / 4).clamp(PAUSE_MIN, PAUSE_WHEN_CHEAP);
        std::thread::sleep((check_started.elapsed() * PAUSE_PER_CHECK).clamp(least, PAUSE_MAX));
    }
}

#[cfg(test)]
mod tests {
    use anyhow::{anyhow, bail, ensure};

    use super::*;

    #[test]
    fn an_error_is_retried_until_the_time_is_up() {
        let mut checks = 0;
        let third = || {
            checks += 1;
            ensure!(checks == 3, "too early");
            Ok(())
        };
        until("the third check", 60, third).unwrap();
        let error = until("it works", 0, || bail!("refused")).unwrap_err();
        assert_eq!(format!("{error:#}"), "timed out after 0 s waiting until it works: refused");
    }

    #[test]
    fn a_fatal_error_ends_only_its_own_wait() {
        let inner = || until("it is ready", 60, || Err(fatal(anyhow!("it exited")))).map(drop);
        assert_eq!(format!("{:#}", inner().unwrap_err()), "it exited");
        let error = until("it has restarted", 0, inner).unwrap_err();
        assert_eq!(format!("{error:#}"), "timed out after 0 s waiting until it has restarted: it exited");
    }
}
