//! Catalog time, which does not jump (T1).
//!
//! Catalog time follows the process's monotonic clock and slews towards wall time by at most one hour per day of uptime, in
//! either direction. It never decreases. A jump of the system clock therefore cannot make anything expire.

use std::time::Duration;

/// The maximum slew is uptime divided by this: one hour per day.
const SLEW: u32 = 24;

/// Catalog time as one process sees it.
#[derive(Debug, Clone, Copy)]
pub struct CatalogTime {
    now: Duration,
    monotonic: Duration,
}

impl CatalogTime {
    /// Resumes from the time of the last batch.
    #[must_use]
    pub fn resume(last_ms: u64, monotonic: Duration) -> Self {
        Self { now: Duration::from_millis(last_ms), monotonic }
    }

    /// Returns the current time in ms since 1970.
    pub fn advance(&mut self, monotonic: Duration, wall: Duration) -> u64 {
        let elapsed = monotonic.saturating_sub(self.monotonic);
        self.monotonic = self.monotonic.max(monotonic);
        let slew_max = elapsed / SLEW;
        let steady = self.now + elapsed;
        let forward_slew = wall.saturating_sub(steady).min(slew_max);
        let backward_slew = steady.saturating_sub(wall).min(slew_max);
        self.now = (steady + forward_slew).saturating_sub(backward_slew);
        u64::try_from(self.now.as_millis()).unwrap_or(u64::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_jump_of_the_wall_clock_is_closed_by_an_hour_a_day_only() {
        let day = Duration::from_secs(86_400);
        let mut time = CatalogTime::resume(0, Duration::ZERO);
        let year = 365 * day;
        assert_eq!(time.advance(day, day + year), 25 * 3_600_000);
        assert_eq!(time.advance(day, day + 2 * year), 25 * 3_600_000);
        // The wall clock goes back a year: catalog time slows down but never decreases.
        assert_eq!(time.advance(2 * day, Duration::ZERO), (25 + 23) * 3_600_000);
    }

    #[test]
    fn a_small_gap_is_closed_and_kept_closed() {
        let mut time = CatalogTime::resume(0, Duration::ZERO);
        let hour = Duration::from_secs(3600);
        time.advance(24 * hour, 24 * hour + hour / 2);
        assert_eq!(time.advance(25 * hour, 25 * hour + hour / 2), 25 * 3_600_000 + 1_800_000);
    }
}
