//! The catalog's two clocks.
//!
//! [`CatalogTime`] does not jump (T1), and measures grace periods, retention, lifecycle and expiry. After a month of downtime it
//! is a month behind, and catches up by one hour per day.
//!
//! [`WallTime`] is the system clock. Clients see it as `Last-Modified`, and no decision in the store depends on it. If clients
//! saw catalog time, tools that compare it with local files (`aws s3 sync`) would keep uploading the same files until it had
//! caught up.

use std::time::Duration;

/// Time that does not jump (T1), in milliseconds since 1970-01-01T00:00:00Z.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct CatalogTime(pub u64);

/// System time in milliseconds since 1970-01-01T00:00:00Z, for display only.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct WallTime(pub u64);

/// Both times at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct Now {
    /// The time for decisions.
    pub catalog: CatalogTime,
    /// The time for display.
    pub wall: WallTime,
}

impl CatalogTime {
    /// This time plus a duration.
    #[must_use]
    pub fn after(self, duration: Duration) -> Self {
        Self(self.0.saturating_add(u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)))
    }

    /// The time elapsed since `earlier`, or zero if that is later.
    #[must_use]
    pub fn since(self, earlier: Self) -> Duration {
        Duration::from_millis(self.0.saturating_sub(earlier.0))
    }
}

crate::codec::fields!(Now { catalog, wall });

macro_rules! milliseconds {
    ($type:ident) => {
        impl crate::codec::Field for $type {
            fn write(&self, out: &mut Vec<u8>) {
                crate::codec::Field::write(&self.0, out);
            }

            fn read(from: &mut bytes::Bytes) -> Result<Self, crate::codec::Problem> {
                crate::codec::Field::read(from).map(Self)
            }
        }
    };
}

milliseconds!(CatalogTime);
milliseconds!(WallTime);
