//! Evaluates lifecycle rules (ADR 28; AWS, "Lifecycle configuration elements").
//!
//! The scan, the commit that deletes, the preview and the response headers all decide here, so they cannot disagree.

mod overrides;

use std::time::Duration;

pub use self::overrides::{ExpiryTarget, LifecycleOverride};
use crate::records::{
    LifecycleFilter, LifecycleProgress, LifecycleRecord, LifecycleRule, NoncurrentSchedule, Schedule, StorageClass, VersionRow,
};
use crate::{CatalogTime, Now, WallTime};

/// Smaller versions get no transition, unless the rule has a size filter (AWS: 128 KiB).
pub const TRANSITION_BYTES_MIN: u64 = 128 << 10;

/// The classes to which a rule can lead, in the order of AWS's transitions. A version never moves back in this list.
pub const TRANSITION_CLASSES: [StorageClass; 6] = [
    StorageClass::StandardInfrequentAccess,
    StorageClass::IntelligentTiering,
    StorageClass::OneZoneInfrequentAccess,
    StorageClass::GlacierInstantRetrieval,
    StorageClass::Glacier,
    StorageClass::DeepArchive,
];

/// The length of a day in lifecycle rules. Tests shorten it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Day {
    milliseconds: u64,
}

impl Day {
    /// 24 hours.
    pub const REAL: Self = Self { milliseconds: 86_400_000 };

    /// A day of this length, clamped to between 1 ms and 24 hours.
    #[must_use]
    pub fn new(length: Duration) -> Self {
        Self { milliseconds: u64::try_from(length.as_millis()).unwrap_or(u64::MAX).clamp(1, Self::REAL.milliseconds) }
    }

    /// Its length.
    #[must_use]
    pub fn length(self) -> Duration {
        Duration::from_millis(self.milliseconds)
    }

    /// The end of a period of days, rounded up to midnight UTC. A shortened day has no midnight.
    fn after(self, start_ms: u64, days: u32) -> u64 {
        let end = start_ms.saturating_add(self.milliseconds * u64::from(days));
        if self == Self::REAL { end.checked_next_multiple_of(self.milliseconds).unwrap_or(u64::MAX) } else { end }
    }

    fn due(self, schedule: Schedule, start_ms: u64) -> u64 {
        match schedule {
            Schedule::Days(days) => self.after(start_ms, days),
            Schedule::Date(date) => date,
        }
    }
}

/// The time at which rules are evaluated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Moment {
    /// Both clocks.
    pub now: Now,
    /// The length of a day.
    pub day: Day,
}

impl Moment {
    /// Whether both clocks have reached the due time (E2).
    fn has_reached(self, schedule: Schedule, start: Now) -> bool {
        self.now.catalog.0 >= self.day.due(schedule, start.catalog.0) && self.now.wall.0 >= self.day.due(schedule, start.wall.0)
    }
}

/// Where a version or delete marker stands among the rows of its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// It is the newest row. A delete marker is evaluated as such only if it is also the only row (E3).
    Current,
    /// A newer row exists.
    Noncurrent {
        /// When the next newer row was created.
        since: Now,
        /// The number of newer noncurrent versions, without delete markers.
        newer_versions: u32,
    },
}

/// What is due for a version or delete marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Deletes the current version as a client would without a version id. A versioned bucket gets a delete marker.
    Expire,
    /// Deletes a noncurrent version or a delete marker permanently, unless Object Lock protects it.
    Remove,
    /// Changes the storage class.
    Transition(StorageClass),
}

impl LifecycleFilter {
    /// The prefix, which is empty if there is none.
    #[must_use]
    pub fn key_prefix(&self) -> &[u8] {
        self.prefix.as_deref().unwrap_or_default().as_bytes()
    }

    /// Whether it has a bound on the size.
    #[must_use]
    pub fn has_size(&self) -> bool {
        self.larger_than.is_some() || self.smaller_than.is_some()
    }

    fn accepts(&self, length: u64, tags: &[(String, String)]) -> bool {
        self.larger_than.is_none_or(|bound| length > bound)
            && self.smaller_than.is_none_or(|bound| length < bound)
            && self.tags.iter().all(|tag| tags.contains(tag))
    }
}

impl LifecycleRule {
    /// Whether it has an action on versions or delete markers.
    #[must_use]
    pub fn acts_on_versions(&self) -> bool {
        self.expiration.is_some()
            || self.removes_markers == Some(true)
            || self.noncurrent_expiration.is_some()
            || !self.transitions.is_empty()
            || !self.noncurrent_transitions.is_empty()
    }
}

/// The position of a class in the order of transitions. A class outside [`TRANSITION_CLASSES`] gets `None`, which sorts first.
fn rank(class: StorageClass) -> Option<usize> {
    TRANSITION_CLASSES.iter().position(|known| *known == class)
}

impl LifecycleRecord {
    /// The enabled rules whose prefix matches this key.
    pub fn rules_for<'a>(&'a self, key: &[u8]) -> impl Iterator<Item = &'a LifecycleRule> {
        self.rules.iter().filter(move |rule| rule.is_enabled && key.starts_with(rule.filter.key_prefix()))
    }

    /// The action that is due. A deletion takes precedence over a transition, as on AWS.
    #[must_use]
    pub fn action(&self, key: &[u8], row: &VersionRow, standing: Standing, moment: Moment) -> Option<Action> {
        // A delete marker has no size and no tags.
        let (length, tags, class) = match row {
            VersionRow::Version(version) => {
                (version.summary.length, version.details.tags.as_slice(), Some(version.summary.storage_class))
            }
            VersionRow::Marker(_) => (0, [].as_slice(), None),
        };
        let is_due = |schedule: Schedule| moment.has_reached(schedule, row.created());
        let is_marker = class.is_none();
        // The last class in the order of transitions that the version has, or to which a transition is due.
        let mut furthest = class;
        for rule in self.rules_for(key).filter(|rule| rule.filter.accepts(length, tags)) {
            let target = match standing {
                Standing::Current if is_marker => {
                    if rule.removes_markers == Some(true) || rule.expiration.is_some_and(is_due) {
                        return Some(Action::Remove);
                    }
                    None
                }
                Standing::Current if rule.expiration.is_some_and(is_due) => return Some(Action::Expire),
                Standing::Current => furthest_due(&rule.transitions, is_due),
                Standing::Noncurrent { since, newer_versions } => {
                    let is_due = |schedule: NoncurrentSchedule| {
                        newer_versions >= schedule.newer_versions.unwrap_or(0)
                            && moment.has_reached(Schedule::Days(schedule.days), since)
                    };
                    if rule.noncurrent_expiration.is_some_and(is_due) {
                        return Some(Action::Remove);
                    }
                    furthest_due(&rule.noncurrent_transitions, is_due)
                }
            };
            let Some(target) = target else { continue };
            let is_further = furthest.is_some_and(|present| rank(target) > rank(present));
            let allows_any_size = rule.filter.has_size() || (self.minimum_size_varies && target.is_archive());
            if is_further && (length >= TRANSITION_BYTES_MIN || allows_any_size) {
                furthest = Some(target);
            }
        }
        if furthest == class { None } else { furthest.map(Action::Transition) }
    }

    /// Whether an incomplete upload is due to be aborted.
    #[must_use]
    pub fn aborts(&self, key: &[u8], initiated: Now, moment: Moment) -> bool {
        self.abort_rule(key).is_some_and(|(days, _)| moment.has_reached(Schedule::Days(days), initiated))
    }

    /// The wall-clock time from which a current version expires, and the id of the rule that is first to expire it.
    #[must_use]
    pub fn expiry(&self, key: &[u8], length: u64, tags: &[(String, String)], created: WallTime) -> Option<(WallTime, &str)> {
        let rules = self.rules_for(key).filter(|rule| rule.filter.accepts(length, tags));
        let dates = rules.filter_map(|rule| Some((WallTime(Day::REAL.due(rule.expiration?, created.0)), rule.id.as_str())));
        dates.min_by_key(|(date, _)| *date)
    }

    /// The wall-clock time from which an incomplete upload is aborted, and the id of the rule that is first to abort it.
    #[must_use]
    pub fn abort_date(&self, key: &[u8], initiated: WallTime) -> Option<(WallTime, &str)> {
        self.abort_rule(key).map(|(days, id)| (WallTime(Day::REAL.after(initiated.0, days)), id))
    }

    fn abort_rule(&self, key: &[u8]) -> Option<(u32, &str)> {
        self.rules_for(key).filter_map(|rule| Some((rule.abort_after_days?, rule.id.as_str()))).min_by_key(|(days, _)| *days)
    }

    /// The number of newer noncurrent versions beyond which no decision about this key changes.
    #[must_use]
    pub fn newer_versions_max(&self, key: &[u8]) -> u32 {
        let of_rule = |rule: &LifecycleRule| {
            let transitions = rule.noncurrent_transitions.iter().map(|(schedule, _)| *schedule);
            transitions.chain(rule.noncurrent_expiration).filter_map(|schedule| schedule.newer_versions).max()
        };
        self.rules_for(key).filter_map(of_rule).max().unwrap_or(0)
    }

    /// The prefixes of the enabled rules that `wanted` selects: sorted, and without those that another one covers.
    pub fn prefixes(&self, wanted: impl Fn(&LifecycleRule) -> bool) -> Vec<&[u8]> {
        let rules = self.rules.iter().filter(|rule| rule.is_enabled && wanted(rule));
        let mut prefixes: Vec<&[u8]> = rules.map(|rule| rule.filter.key_prefix()).collect();
        prefixes.sort_unstable();
        prefixes.dedup_by(|later, earlier| later.starts_with(earlier));
        prefixes
    }
}

fn furthest_due<T: Copy>(transitions: &[(T, StorageClass)], is_due: impl Fn(T) -> bool) -> Option<StorageClass> {
    transitions.iter().filter(|(schedule, _)| is_due(*schedule)).map(|(_, class)| *class).max_by_key(|class| rank(*class))
}

impl VersionRow {
    /// The sequence number, which orders the rows of a key.
    #[must_use]
    pub fn position(&self) -> u64 {
        match self {
            Self::Version(version) => version.summary.sequence,
            Self::Marker(marker) => marker.sequence,
        }
    }

    /// When it was created.
    #[must_use]
    pub fn created(&self) -> Now {
        match self {
            Self::Version(version) => version.written(),
            Self::Marker(marker) => Now { catalog: marker.created, wall: marker.last_modified },
        }
    }
}

impl LifecycleProgress {
    /// When the running or next pass is due. Actions become due at midnight, so one pass a day is enough. A pass that skipped an
    /// action is repeated sooner, because the wall clock may have been just short of the due time.
    #[must_use]
    pub fn due(&self, day: Day) -> CatalogTime {
        let Some(last) = self.finished else { return self.configured };
        let started = last.started.catalog;
        if day != Day::REAL {
            return started.after(day.length() / 10);
        }
        // The first midnight after the start of the last pass.
        let midnight = CatalogTime(day.after(started.0.saturating_add(1), 0));
        if last.counts.skipped > 0 { midnight.min(started.after(day.length() / 4)) } else { midnight }
    }
}

#[cfg(test)]
mod tests;
