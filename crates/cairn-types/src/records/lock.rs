//! Object Lock: how long a version is protected, and which changes to that are allowed (AWS, "Locking objects with Object Lock";
//! K3; ADR 36).

use std::time::Duration;

use super::bucket_settings::Tags;
use crate::codec::{fields, numbered};
use crate::time::{CatalogTime, Now, WallTime};

const DAY: Duration = Duration::from_hours(24);

/// A wall clock that is further behind catalog time than this was probably reset, and no client shares it.
const RESET_CLOCK_LEAD: Duration = Duration::from_hours(30 * 24);

/// If catalog time lags further than this behind the wall clock, the cause is a wall clock that was ahead, and not downtime.
const DOWNTIME_MAX: Duration = Duration::from_hours(365 * 24);

/// How strictly a version is retained.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum RetentionMode {
    /// A caller that may bypass governance retention can shorten it.
    Governance,
    /// It cannot be shortened.
    Compliance,
}

impl RetentionMode {
    /// Both modes.
    pub const ALL: [Self; 2] = [Self::Governance, Self::Compliance];

    /// Its name in headers and XML.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Governance => "GOVERNANCE",
            Self::Compliance => "COMPLIANCE",
        }
    }

    /// The inverse of [`RetentionMode::name`].
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|mode| mode.name() == text)
    }
}

/// The retention of a version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention {
    /// The retention mode.
    pub mode: RetentionMode,
    /// The retain-until date. Read a stored one through [`super::VersionRecord::lock`].
    pub until: WallTime,
}

fn is_whole_days(period: Duration) -> bool {
    !period.is_zero() && period.as_millis().is_multiple_of(DAY.as_millis())
}

impl Retention {
    /// The catalog time at which the period from `start` to the retain-until date has passed. It does not allow for catalog time
    /// that catches up; [`Self::deadline`] does.
    fn period_end(self, start: Now) -> CatalogTime {
        let period = self.until.since(start.wall);
        // The wall clock was reset at `start`. Measured from it, a date that a client chose by a correct clock could lock the
        // version for decades, so the date itself is the end. A period of whole days is exempt, because a default retention is
        // a number of days, whatever the clock showed.
        if start.lead() > RESET_CLOCK_LEAD && self.until.0 > start.catalog.0 && !is_whole_days(period) {
            return CatalogTime(self.until.0);
        }
        // The wall clock was far ahead at `start`, and the date was chosen by a correct clock. Again the date itself is the end.
        if start.lag() > DOWNTIME_MAX && period.is_zero() {
            return CatalogTime(self.until.0);
        }
        start.catalog.after(period)
    }

    /// The catalog time at which the retention ends, for a version that was created at `written`.
    ///
    /// If catalog time was behind the wall clock at `written`, or is behind now, it may have run fast for the whole period in
    /// order to catch up. The deadline is later by the time that it can have gained.
    #[must_use]
    pub fn deadline(self, written: Now, now: Now) -> CatalogTime {
        let end = self.period_end(written);
        let period = end.since(written.catalog);
        end.after(written.gain(period).max(now.gain(period)))
    }

    /// Checks that the retention has ended by both clocks (K3), for a version that was created at `written`.
    fn check_ended(self, written: Now, now: Now) -> Result<(), LockRefusal> {
        if now.wall < self.until {
            return Err(LockRefusal::Locked { until: Some(self.until) });
        }
        match self.deadline(written, now).since(now.catalog) {
            Duration::ZERO => Ok(()),
            remaining => Err(LockRefusal::PeriodNotOver { remaining }),
        }
    }

    /// Checks that it may be replaced by `other`, or removed. Any caller may extend a retention or replace one that has ended. A
    /// caller that bypasses governance may change a governance retention freely.
    fn check_change(self, other: Option<Self>, written: Now, now: Now, bypasses_governance: bool) -> Result<(), LockRefusal> {
        let is_longer = other.is_some_and(|other| {
            other.mode == self.mode && other.until >= self.until && other.period_end(written) >= self.period_end(written)
        });
        if is_longer || (self.mode == RetentionMode::Governance && bypasses_governance) {
            return Ok(());
        }
        self.check_ended(written, now)
    }

    /// Releases 0.1.0 and 0.2.0 added a default period to catalog time. Returns the date that they should have stored, if the
    /// stored one has that form and is noticeably early.
    pub(super) fn corrected_date(self, written: Now) -> Option<WallTime> {
        let period = CatalogTime(self.until.0).since(written.catalog);
        let is_early = (Now::TOLERANCE..=DOWNTIME_MAX).contains(&written.lag());
        if is_early && is_whole_days(period) { Some(written.wall.after(period)) } else { None }
    }
}

/// A legal hold, which lasts until it is removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum LegalHold {
    /// No hold was ever set, which S3 distinguishes from a removed one.
    #[default]
    Never,
    /// The hold is on.
    On,
    /// The hold was removed.
    Off,
}

/// The Object Lock state of a version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct ObjectLock {
    /// Its retention.
    pub retention: Option<Retention>,
    /// Whether a legal hold is on.
    pub legal_hold: LegalHold,
}

/// A default retention period, in the unit in which it was set. A year is 365 days (AWS, "Object Lock considerations").
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RetentionPeriod {
    /// Days.
    Days(u32),
    /// Years.
    Years(u32),
}

impl RetentionPeriod {
    /// The longest period in days (AWS: 100 years).
    pub const DAYS_MAX: u32 = 36_500;

    /// The period in days.
    #[must_use]
    pub fn days(self) -> u32 {
        match self {
            Self::Days(days) => days,
            Self::Years(years) => years.saturating_mul(365),
        }
    }
}

/// The retention of a new version that specifies none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DefaultRetention {
    /// The retention mode.
    pub mode: RetentionMode,
    /// The period, starting when the version is written.
    pub period: RetentionPeriod,
}

/// A bucket's Object Lock configuration. Once it is enabled, neither it nor versioning can be disabled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct LockConfiguration {
    /// `None` if versions are locked only by their own headers.
    pub default_retention: Option<DefaultRetention>,
}

/// A change to an existing version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum VersionChange {
    /// Replaces its tags, sorted by name.
    Tags(Tags),
    /// Replaces its retention.
    Retention {
        /// The new retention, or `None` to remove it.
        retention: Option<Retention>,
        /// Whether a governance retention may be shortened.
        bypasses_governance: bool,
    },
    /// Whether a legal hold is on.
    LegalHold(bool),
    /// Sets or deletes an extended attribute.
    Attribute(super::AttributeChange),
}

/// Why Object Lock rejects a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LockRefusal {
    /// The bucket does not have Object Lock enabled.
    #[error("the bucket has no Object Lock")]
    NotEnabled,
    /// The retention date is in the past.
    #[error("the retention would end in the past")]
    InThePast,
    /// The retention is longer than a store administrator allows the tenant (M5).
    #[error("the tenant may set a retention of at most {days_max} days")]
    TooLong {
        /// The tenant's limit.
        days_max: u32,
    },
    /// The version is protected.
    #[error("the version is locked")]
    Locked {
        /// The end of its retention, or `None` for a legal hold.
        until: Option<WallTime>,
    },
    /// The retain-until date has passed by the wall clock, but catalog time has not measured the whole retention period.
    #[error("the version is locked until its whole retention period has passed")]
    PeriodNotOver {
        /// The catalog time that is left.
        remaining: Duration,
    },
}

impl ObjectLock {
    /// Checks that a version that was created at `written` may be deleted now (K3). Errors: [`LockRefusal::Locked`],
    /// [`LockRefusal::PeriodNotOver`].
    pub fn check_removal(self, written: Now, now: Now, bypasses_governance: bool) -> Result<(), LockRefusal> {
        if self.legal_hold == LegalHold::On {
            return Err(LockRefusal::Locked { until: None });
        }
        self.retention.map_or(Ok(()), |retention| retention.check_change(None, written, now, bypasses_governance))
    }

    /// Checks that the bucket accepts a new version with this lock.
    pub fn check_new(own: Option<Self>, bucket: Option<LockConfiguration>, now: WallTime) -> Result<(), LockRefusal> {
        match own {
            Some(_) if bucket.is_none() => Err(LockRefusal::NotEnabled),
            Some(Self { retention: Some(retention), .. }) if retention.until <= now => Err(LockRefusal::InThePast),
            _ => Ok(()),
        }
    }

    /// The lock of a new version: its own, with the bucket's default retention if it specifies none.
    #[must_use]
    pub fn of_new(own: Option<Self>, bucket: Option<LockConfiguration>, now: WallTime) -> Option<Self> {
        let default = bucket?.default_retention;
        let mut lock = own.unwrap_or_default();
        lock.retention = lock.retention.or_else(|| {
            let DefaultRetention { mode, period } = default?;
            Some(Retention { mode, until: now.after(DAY * period.days()) })
        });
        lock.if_any()
    }

    /// A version's lock after a change, if the change is allowed.
    pub fn changed(
        lock: Option<Self>,
        change: &VersionChange,
        bucket: Option<LockConfiguration>,
        written: Now,
        now: Now,
    ) -> Result<Option<Self>, LockRefusal> {
        let mut lock = lock.unwrap_or_default();
        match change {
            VersionChange::Tags(_) | VersionChange::Attribute(_) => {}
            VersionChange::LegalHold(is_on) => {
                // With an empty lock, this only checks that the bucket has Object Lock enabled.
                Self::check_new(Some(Self::default()), bucket, now.wall)?;
                lock.legal_hold = if *is_on { LegalHold::On } else { LegalHold::Off };
            }
            VersionChange::Retention { retention, bypasses_governance } => {
                Self::check_new(Some(Self { retention: *retention, ..Self::default() }), bucket, now.wall)?;
                if let Some(old) = lock.retention {
                    old.check_change(*retention, written, now, *bypasses_governance)?;
                }
                lock.retention = *retention;
            }
        }
        Ok(lock.if_any())
    }

    fn if_any(self) -> Option<Self> {
        (self != Self::default()).then_some(self)
    }
}

numbered!(RetentionMode, "a retention mode" { 1 => Governance, 2 => Compliance });
numbered!(LegalHold, "a legal hold" { 0 => Never, 1 => On, 2 => Off });
fields!(Retention { mode, until });
fields!(ObjectLock { retention, legal_hold });
fields!(DefaultRetention { mode, period });
fields!(LockConfiguration { default_retention });

numbered!(RetentionPeriod, "a retention's unit" { 0 => Days(days), 1 => Years(years) });

#[cfg(test)]
mod tests;
