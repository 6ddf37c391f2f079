//! Object Lock: how long a version is protected, and which changes to that are allowed (AWS, "Locking objects with Object Lock";
//! K3; ADR 36).

use std::time::Duration;

use bytes::Bytes;

use super::bucket_settings::Tags;
use super::version::VersionRecord;
use crate::codec::{Field, Problem, fields, numbered, take_byte};
use crate::time::{CatalogTime, Now, WallTime};

const DAY: Duration = Duration::from_hours(24);

/// A wall clock that is further behind catalog time than this was probably reset, and no client shares it.
const RESET_CLOCK_LEAD: Duration = Duration::from_hours(30 * 24);

/// A lag of more than this comes from a clock that was ahead, and not from downtime.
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
    /// The retain-until date. Read a stored one through [`VersionRecord::lock`].
    pub until: WallTime,
}

fn is_whole_days(period: Duration) -> bool {
    !period.is_zero() && period.as_millis().is_multiple_of(DAY.as_millis())
}

impl Retention {
    /// The catalog time at which the period from `start` to the retain-until date has passed, if catalog time gains nothing.
    fn period_end(self, start: Now) -> CatalogTime {
        let period = self.until.since(start.wall);
        // Measured from a reset clock, a date that a client chose by a correct clock could lock the version for decades. A
        // default retention is a number of days, whatever the clock showed.
        if start.lead() > RESET_CLOCK_LEAD && self.until.0 > start.catalog.0 && !is_whole_days(period) {
            return CatalogTime(self.until.0);
        }
        // The clock was far ahead at the write, and the date was chosen by a correct one.
        if start.lag() > DOWNTIME_MAX && period.is_zero() {
            return CatalogTime(self.until.0);
        }
        start.catalog.after(period)
    }

    /// The catalog time at which the retention of a version that was `written` then ends. Catalog time that was behind then, or
    /// is behind now, may have been catching up for the whole period.
    #[must_use]
    pub fn deadline(self, written: Now, now: Now) -> CatalogTime {
        let end = self.period_end(written);
        let period = end.since(written.catalog);
        end.after(written.gain(period).max(now.gain(period)))
    }

    /// Checks that the retention of a version that was `written` then has ended by both clocks (K3).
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
    fn corrected_date(self, written: Now) -> Option<WallTime> {
        let period = CatalogTime(self.until.0).since(written.catalog);
        ((Now::TOLERANCE..=DOWNTIME_MAX).contains(&written.lag()) && is_whole_days(period)).then(|| written.wall.after(period))
    }
}

impl VersionRecord {
    /// When the version was written.
    #[must_use]
    pub fn written(&self) -> Now {
        Now { catalog: self.summary.created, wall: self.summary.last_modified }
    }

    /// The lock that is in force and that clients see.
    #[must_use]
    pub fn lock(&self) -> Option<ObjectLock> {
        let mut lock = self.details.lock?;
        if let Some(retention) = &mut lock.retention {
            retention.until = retention.corrected_date(self.written()).unwrap_or(retention.until);
        }
        Some(lock)
    }

    /// Stores a lock that the caller has validated.
    ///
    /// A retention is measured from the version's creation. If the clock was ahead then or is behind now, that period would end
    /// too soon, so the creation moves to a later catalog time.
    pub fn set_lock(&mut self, lock: Option<ObjectLock>, now: Now) {
        let before = self.lock().and_then(|lock| lock.retention);
        self.details.lock = lock;
        let Some(retention) = lock.and_then(|lock| lock.retention) else { return };
        let with_gain = |start: Now| retention.deadline(start, start);
        if before != Some(retention) && with_gain(now).since(with_gain(self.written())) > Now::TOLERANCE {
            let created = with_gain(now).before(retention.until.since(self.summary.last_modified));
            self.summary.created = self.summary.created.max(created);
        }
        // A correct date must not have the form of a wrong one by chance.
        if retention.corrected_date(self.written()).is_some() {
            self.summary.created = self.summary.created.after(Duration::from_millis(1));
        }
    }

    /// Checks that the version may be deleted now (K3).
    pub fn check_removal(&self, now: Now, bypasses_governance: bool) -> Result<(), LockRefusal> {
        self.lock().unwrap_or_default().check_removal(self.written(), now, bypasses_governance)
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
    /// Checks that a version that was `written` then may be deleted now (K3). Errors: [`LockRefusal::Locked`],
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

impl Field for RetentionPeriod {
    fn write(&self, out: &mut Vec<u8>) {
        let (unit, count) = match self {
            Self::Days(days) => (0, days),
            Self::Years(years) => (1, years),
        };
        out.push(unit);
        count.write(out);
    }

    fn read(from: &mut Bytes) -> Result<Self, Problem> {
        match take_byte(from)? {
            0 => u32::read(from).map(Self::Days),
            1 => u32::read(from).map(Self::Years),
            _ => Err(Problem::Value("a retention's unit")),
        }
    }
}

#[cfg(test)]
mod tests;
