//! Object Lock: how long a version is protected, and which changes to that are allowed (AWS, "Locking objects with Object Lock";
//! K3).

use std::time::Duration;

use bytes::Bytes;

use super::bucket_settings::Tags;
use crate::codec::{Field, Problem, fields, numbered, take_byte};
use crate::time::CatalogTime;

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
    /// The end of the retention, in catalog time (T1, K3).
    pub until: CatalogTime,
}

impl Retention {
    /// Whether it may be replaced by `other`, or removed, at this time. Any caller may extend a retention or replace an expired
    /// one. A caller that bypasses governance may change a governance retention freely.
    #[must_use]
    pub fn may_become(self, other: Option<Self>, now: CatalogTime, bypasses_governance: bool) -> bool {
        let is_longer = other.is_some_and(|other| other.mode == self.mode && other.until >= self.until);
        self.until <= now || is_longer || (self.mode == RetentionMode::Governance && bypasses_governance)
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
        until: Option<CatalogTime>,
    },
}

impl ObjectLock {
    /// Checks that a version may be deleted at this time (K3). Errors: [`LockRefusal::Locked`].
    pub fn check_removal(self, now: CatalogTime, bypasses_governance: bool) -> Result<(), LockRefusal> {
        if self.legal_hold == LegalHold::On {
            return Err(LockRefusal::Locked { until: None });
        }
        match self.retention {
            Some(retention) if !retention.may_become(None, now, bypasses_governance) => {
                Err(LockRefusal::Locked { until: Some(retention.until) })
            }
            _ => Ok(()),
        }
    }

    /// Checks that the bucket accepts a new version with this lock.
    pub fn check_new(own: Option<Self>, bucket: Option<LockConfiguration>, now: CatalogTime) -> Result<(), LockRefusal> {
        match own {
            Some(_) if bucket.is_none() => Err(LockRefusal::NotEnabled),
            Some(Self { retention: Some(retention), .. }) if retention.until <= now => Err(LockRefusal::InThePast),
            _ => Ok(()),
        }
    }

    /// The lock of a new version: its own, with the bucket's default retention if it specifies none.
    #[must_use]
    pub fn of_new(own: Option<Self>, bucket: Option<LockConfiguration>, now: CatalogTime) -> Option<Self> {
        let default = bucket?.default_retention;
        let mut lock = own.unwrap_or_default();
        lock.retention = lock.retention.or_else(|| {
            let DefaultRetention { mode, period } = default?;
            Some(Retention { mode, until: now.after(Duration::from_hours(24 * u64::from(period.days()))) })
        });
        lock.if_any()
    }

    /// A version's lock after a change, if the change is allowed.
    pub fn changed(
        lock: Option<Self>,
        change: &VersionChange,
        bucket: Option<LockConfiguration>,
        now: CatalogTime,
    ) -> Result<Option<Self>, LockRefusal> {
        let mut lock = lock.unwrap_or_default();
        match change {
            VersionChange::Tags(_) | VersionChange::Attribute(_) => {}
            VersionChange::LegalHold(is_on) => {
                Self::check_new(Some(Self::default()), bucket, now)?;
                lock.legal_hold = if *is_on { LegalHold::On } else { LegalHold::Off };
            }
            VersionChange::Retention { retention, bypasses_governance } => {
                Self::check_new(Some(Self { retention: *retention, ..Self::default() }), bucket, now)?;
                if let Some(old) = lock.retention.filter(|old| !old.may_become(*retention, now, *bypasses_governance)) {
                    return Err(LockRefusal::Locked { until: Some(old.until) });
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
mod tests {
    use super::*;

    const NOW: CatalogTime = CatalogTime(50);

    fn until(mode: RetentionMode, until: u64) -> Retention {
        Retention { mode, until: CatalogTime(until) }
    }

    #[test]
    fn retention_can_be_extended_or_bypassed_in_governance_mode() {
        let (governance, compliance) = (until(RetentionMode::Governance, 100), until(RetentionMode::Compliance, 100));
        for old in [governance, compliance] {
            assert!(old.may_become(Some(until(old.mode, 101)), NOW, false));
            assert!(!old.may_become(Some(until(old.mode, 99)), NOW, false));
            assert!(!old.may_become(None, CatalogTime(99), false));
            assert!(old.may_become(None, CatalogTime(100), false));
        }
        assert!(!governance.may_become(Some(until(RetentionMode::Compliance, 200)), NOW, false));
        assert!(governance.may_become(Some(compliance), NOW, true));
        assert!(!compliance.may_become(Some(until(RetentionMode::Governance, 200)), NOW, true));
        assert!(!compliance.may_become(None, NOW, true));
    }

    #[test]
    fn legal_hold_always_blocks_removal() {
        let lock = |legal_hold| ObjectLock { retention: Some(until(RetentionMode::Governance, 100)), legal_hold };
        assert_eq!(lock(LegalHold::On).check_removal(CatalogTime(1000), true), Err(LockRefusal::Locked { until: None }));
        assert_eq!(lock(LegalHold::Off).check_removal(NOW, true), Ok(()));
        let retained = LockRefusal::Locked { until: Some(CatalogTime(100)) };
        assert_eq!(lock(LegalHold::Never).check_removal(NOW, false), Err(retained));
    }

    #[test]
    fn requested_lock_overrides_the_default() {
        let day = 24 * 3600 * 1000;
        let default = DefaultRetention { mode: RetentionMode::Compliance, period: RetentionPeriod::Years(1) };
        let bucket = Some(LockConfiguration { default_retention: Some(default) });
        let by_default = until(RetentionMode::Compliance, 50 + 365 * day);
        let of_new = |own| ObjectLock::of_new(own, bucket, NOW);
        assert_eq!(of_new(None).unwrap().retention, Some(by_default));
        let held = ObjectLock { legal_hold: LegalHold::On, ..ObjectLock::default() };
        assert_eq!(of_new(Some(held)), Some(ObjectLock { retention: Some(by_default), ..held }));
        let own = ObjectLock { retention: Some(until(RetentionMode::Governance, 60)), ..ObjectLock::default() };
        assert_eq!(of_new(Some(own)), Some(own));
        assert_eq!(ObjectLock::of_new(None, Some(LockConfiguration::default()), NOW), None);
        assert_eq!(ObjectLock::check_new(Some(own), None, NOW), Err(LockRefusal::NotEnabled));
        assert_eq!(ObjectLock::check_new(Some(own), bucket, CatalogTime(60)), Err(LockRefusal::InThePast));
    }
}
