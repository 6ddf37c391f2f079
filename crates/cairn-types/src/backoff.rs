//! Exponential backoff. It only computes delays: the caller sleeps, and adds jitter if it needs any.

use std::time::Duration;

/// A delay that starts at `min` and doubles up to `max`. If `min` exceeds `max`, every computed delay is `max`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Backoff {
    /// The first delay.
    pub min: Duration,
    /// The longest delay.
    pub max: Duration,
}

impl Backoff {
    /// The delay that follows `previous`. Pass zero if there was none.
    #[must_use]
    pub fn after(self, previous: Duration) -> Duration {
        previous.saturating_mul(2).max(self.min).min(self.max)
    }

    /// The delay before retry number `retry`, counted from zero. It stops growing after 32 doublings.
    #[must_use]
    pub fn nth(self, retry: u32) -> Duration {
        self.min.saturating_mul(2_u32.saturating_pow(retry)).min(self.max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BACKOFF: Backoff = Backoff { min: Duration::from_millis(50), max: Duration::from_millis(300) };

    #[test]
    fn delays_double_from_the_minimum_to_the_maximum() {
        let mut previous = Duration::ZERO;
        for (retry, milliseconds) in (0..).zip([50, 100, 200, 300, 300]) {
            previous = BACKOFF.after(previous);
            assert_eq!(previous, Duration::from_millis(milliseconds));
            assert_eq!(BACKOFF.nth(retry), previous);
        }
    }

    #[test]
    fn the_maximum_wins_over_a_larger_minimum() {
        let backoff = Backoff { min: Duration::from_secs(1), ..BACKOFF };
        assert_eq!(backoff.after(Duration::ZERO), BACKOFF.max);
        assert_eq!(backoff.nth(0), BACKOFF.max);
    }

    #[test]
    fn large_inputs_do_not_overflow() {
        assert_eq!(BACKOFF.after(Duration::MAX), BACKOFF.max);
        assert_eq!(BACKOFF.nth(u32::MAX), BACKOFF.max);
        assert_eq!(Backoff { min: Duration::MAX, max: Duration::MAX }.nth(1), Duration::MAX);
    }
}
