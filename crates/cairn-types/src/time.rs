//! The catalog's two clocks.
//!
//! [`CatalogTime`] does not jump (T1), and measures how much of a period has passed. After a month of downtime it is a month
//! behind, and catches up by one hour per day, so it is never shown as a date.
//!
//! [`WallTime`] is the system clock. Every date that a client sees or sends is wall-clock time. Data is removed only when both
//! clocks allow it, and credentials expire by whichever clock reaches their deadline first.

use std::time::Duration;

/// Time that does not jump (T1), in milliseconds since 1970-01-01T00:00:00Z.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct CatalogTime(pub u64);

/// System time in milliseconds since 1970-01-01T00:00:00Z.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct WallTime(pub u64);

/// Both times at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct Now {
    /// The time that measures periods.
    pub catalog: CatalogTime,
    /// The time for dates.
    pub wall: WallTime,
}

/// While it catches up, catalog time runs faster than real time by at most 1/`SLEW`.
const SLEW: u32 = 24;

impl WallTime {
    /// Whether this stored time is too far after `now` to come from a correct clock. No job may wait for such a time (ADR 90).
    #[must_use]
    pub fn is_ahead_of(self, now: Self) -> bool {
        self.since(now) > Duration::from_mins(15)
    }
}

impl Now {
    /// A difference between the two clocks up to this is normal, for example after a restart.
    pub const TOLERANCE: Duration = Duration::from_secs(60);

    /// How far catalog time is behind the wall clock; zero if it is ahead.
    #[must_use]
    pub fn lag(self) -> Duration {
        Duration::from_millis(self.wall.0.saturating_sub(self.catalog.0))
    }

    /// How far catalog time is ahead of the wall clock; zero if it is behind.
    #[must_use]
    pub fn lead(self) -> Duration {
        Duration::from_millis(self.catalog.0.saturating_sub(self.wall.0))
    }

    /// How much catalog time gains on real time in `period` while it closes the present lag.
    #[must_use]
    pub fn gain(self, period: Duration) -> Duration {
        self.lag().min(period / SLEW)
    }

    /// The end, by each clock, of a period that starts now (T1).
    ///
    /// The catalog deadline allows for catalog time that catches up, so it does not come before the wall-clock deadline.
    #[must_use]
    pub fn deadline(self, period: Duration) -> Self {
        Self { catalog: self.catalog.after(period).after(self.gain(period)), wall: self.wall.after(period) }
    }

    /// The date on which catalog time will reach `deadline`, if the store keeps running. A deadline that has passed is returned
    /// as it is.
    #[must_use]
    pub fn date_of(self, deadline: CatalogTime) -> WallTime {
        let remaining = deadline.since(self.catalog);
        if remaining.is_zero() || self.lag().max(self.lead()) <= Self::TOLERANCE {
            return WallTime(deadline.0);
        }
        // Catalog time converges on the wall clock meanwhile. These are the differences that remain at the deadline.
        let lag_left = self.lag().saturating_sub(remaining / (SLEW + 1));
        let lead_left = self.lead().saturating_sub(remaining / (SLEW - 1));
        WallTime(deadline.0).after(lag_left).before(lead_left)
    }
}

crate::codec::fields!(Now { catalog, wall });

macro_rules! milliseconds {
    ($type:ident) => {
        impl $type {
            /// This time plus a duration.
            #[must_use]
            pub fn after(self, duration: Duration) -> Self {
                Self(self.0.saturating_add(u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)))
            }

            /// This time minus a duration.
            #[must_use]
            pub fn before(self, duration: Duration) -> Self {
                Self(self.0.saturating_sub(u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)))
            }

            /// The time elapsed since `earlier`, or zero if that is later.
            #[must_use]
            pub fn since(self, earlier: Self) -> Duration {
                Duration::from_millis(self.0.saturating_sub(earlier.0))
            }
        }
    };
}

milliseconds!(CatalogTime);
milliseconds!(WallTime);
crate::codec::transparent!(CatalogTime, WallTime);

#[cfg(test)]
mod tests {
    use super::*;

    /// T1: the catalog deadline allows for catching up, and for nothing else.
    #[test]
    fn a_deadline_allows_for_catalog_time_that_catches_up() {
        let deadline = |catalog, wall| {
            let ends = Now { catalog: CatalogTime(catalog), wall: WallTime(wall) }.deadline(Duration::from_millis(2400));
            (ends.catalog.0, ends.wall.0)
        };
        assert_eq!(deadline(1000, 1000), (3400, 3400));
        assert_eq!(deadline(1000, 1040), (3440, 3440));
        assert_eq!(deadline(1000, 9000), (3500, 11_400));
        assert_eq!(deadline(1000, 0), (3400, 2400));
    }

    #[test]
    fn a_catalog_deadline_is_shown_as_the_date_on_which_it_arrives() {
        const HOUR: u64 = 3_600_000;
        let date = |catalog: u64, wall: u64, deadline: u64| {
            Now { catalog: CatalogTime(catalog * HOUR), wall: WallTime(wall * HOUR) }.date_of(CatalogTime(deadline * HOUR)).0
                / HOUR
        };
        assert_eq!(date(100, 100, 125), 125);
        assert_eq!(date(100, 148, 125), 148 + 24, "25 hours of catalog time take a day while it catches up");
        assert_eq!(date(100, 101, 200), 200, "the lag is closed before the deadline");
        assert_eq!(date(100, 50, 123), 50 + 24);
        assert_eq!(date(100, 148, 90), 90);
    }
}
