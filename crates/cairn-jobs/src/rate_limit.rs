//! Token-bucket rate limiters. No I/O: the caller passes the time and gets the delay.

use std::time::Duration;

/// Enforces an average rate and allows a burst.
#[derive(Debug, Clone)]
pub struct RateLimiter {
    rate_per_second: u64,
    burst: u64,
    /// May be negative, which admits an operation that is larger than the burst.
    tokens: i128,
    updated: Duration,
}

impl RateLimiter {
    /// Creates a limiter that gains `rate_per_second` tokens per second (at least 1) and stores up to `burst`.
    #[must_use]
    pub fn new(rate_per_second: u64, burst: u64) -> Self {
        Self { rate_per_second: rate_per_second.max(1), burst, tokens: i128::from(burst), updated: Duration::ZERO }
    }

    /// Changes the rate, with a burst of one second.
    pub fn set_rate(&mut self, rate_per_second: u64) {
        self.rate_per_second = rate_per_second.max(1);
        self.burst = rate_per_second;
    }

    /// Changes the rate from now on, and keeps the burst and the tokens.
    pub(crate) fn continue_at(&mut self, now: Duration, rate_per_second: u64) {
        self.refill(now);
        self.rate_per_second = rate_per_second.max(1);
    }

    fn refill(&mut self, now: Duration) {
        let gained = now.saturating_sub(self.updated).as_nanos() * u128::from(self.rate_per_second) / 1_000_000_000;
        if gained > 0 {
            self.tokens = (self.tokens + i128::try_from(gained).unwrap_or(i128::MAX / 2)).min(i128::from(self.burst));
            self.updated = self.updated.max(now);
        }
    }

    /// Takes tokens and returns how long to wait before using them.
    pub fn take(&mut self, now: Duration, tokens: u64) -> Duration {
        self.refill(now);
        self.tokens -= i128::from(tokens);
        if self.tokens >= 0 {
            return Duration::ZERO;
        }
        let owed = u64::try_from(-self.tokens).unwrap_or(u64::MAX);
        let nanoseconds = u128::from(owed) * 1_000_000_000 / u128::from(self.rate_per_second);
        Duration::from_nanos(u64::try_from(nanoseconds).unwrap_or(u64::MAX))
    }

    /// Takes tokens only if they are available now.
    pub fn try_take(&mut self, now: Duration, tokens: u64) -> bool {
        self.refill(now);
        if self.tokens < i128::from(tokens) {
            return false;
        }
        self.tokens -= i128::from(tokens);
        true
    }
}

/// A rate limiter for a queue that clients fill. The rate rises with the age of the backlog, so no load can outrun it (ADR 22).
#[derive(Debug, Clone)]
pub struct RisingRateLimiter {
    initial_per_second: u64,
    /// Its tokens are nanoseconds. An item costs fewer of them as the rate rises.
    time: RateLimiter,
}

impl RisingRateLimiter {
    const DOUBLING_SECONDS: u64 = 7 * 60;
    const SECOND_NANOSECONDS: u64 = 1_000_000_000;

    /// Starts at this many items per second (at least 1), with a burst of one second.
    pub fn new(initial_per_second: u64) -> Self {
        let time = RateLimiter::new(Self::SECOND_NANOSECONDS, Self::SECOND_NANOSECONDS);
        Self { initial_per_second: initial_per_second.max(1), time }
    }

    /// Changes the rate for a new backlog.
    pub fn set_initial_rate(&mut self, per_second: u64) {
        self.initial_per_second = per_second.max(1);
    }

    /// The rate for a backlog of this age. It doubles every seven minutes and rises linearly in between.
    pub fn per_second(&self, waited: Duration) -> u64 {
        let doublings = u32::try_from(waited.as_secs() / Self::DOUBLING_SECONDS).unwrap_or(u32::MAX);
        let doubled = self.initial_per_second.saturating_mul(2_u64.saturating_pow(doublings));
        doubled.saturating_add(doubled.saturating_mul(waited.as_secs() % Self::DOUBLING_SECONDS) / Self::DOUBLING_SECONDS)
    }

    /// Returns how long to wait before processing `items` that have been queued for `waited`.
    pub fn take(&mut self, now: Duration, waited: Duration, items: u64) -> Duration {
        self.time.take(now, items.saturating_mul(Self::SECOND_NANOSECONDS) / self.per_second(waited))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_passes_and_the_rate_holds() {
        let mut limiter = RateLimiter::new(100, 50);
        assert_eq!(limiter.take(Duration::ZERO, 50), Duration::ZERO);
        assert_eq!(limiter.take(Duration::ZERO, 100), Duration::from_secs(1));
        assert_eq!(limiter.take(Duration::from_secs(1), 100), Duration::from_secs(1));
        assert!(!limiter.try_take(Duration::from_secs(2), 1));
        assert!(limiter.try_take(Duration::from_millis(2_010), 1));
    }

    #[test]
    fn a_rising_rate_doubles_every_seven_minutes() {
        let mut limiter = RisingRateLimiter::new(100);
        let rates = [0, 210, 420, 840].map(|seconds| limiter.per_second(Duration::from_secs(seconds)));
        assert_eq!(rates, [100, 150, 200, 400]);
        assert_eq!(limiter.take(Duration::ZERO, Duration::from_mins(7), 600), Duration::from_secs(2), "a second was saved");
        assert_eq!(limiter.take(Duration::from_secs(2), Duration::MAX, 1_000_000), Duration::ZERO);
    }

    #[test]
    fn under_steady_load_the_rate_settles_at_that_of_the_load() {
        const ARRIVING_PER_SECOND: u64 = 3200;
        let mut limiter = RisingRateLimiter::new(100);
        let mut now = Duration::from_secs(1);
        let mut done = 0;
        while now < Duration::from_hours(6) {
            let waited = now.saturating_sub(Duration::from_secs(done / ARRIVING_PER_SECOND));
            // Five doublings take 35 minutes.
            assert!(waited.as_secs() <= 35 * 60 + 2, "it has waited {waited:?} after {now:?}");
            assert!(
                now < Duration::from_hours(2) || limiter.per_second(waited).abs_diff(ARRIVING_PER_SECOND) < 32,
                "after {now:?}"
            );
            now += limiter.take(now, waited, 256);
            done += 256;
        }
    }

    #[test]
    fn the_burst_is_bounded_and_small_steps_lose_no_tokens() {
        let mut limiter = RateLimiter::new(100, 50);
        assert!(!limiter.try_take(Duration::from_secs(1_000), 51));
        assert!(limiter.try_take(Duration::from_secs(1_000), 50));
        let mut taken = 0;
        for step in 0..10_000 {
            taken += u32::from(limiter.try_take(Duration::from_secs(1_000) + Duration::from_micros(step * 100), 1));
        }
        assert!((99..=100).contains(&taken), "{taken} of 100 in a second of small steps");
    }
}
