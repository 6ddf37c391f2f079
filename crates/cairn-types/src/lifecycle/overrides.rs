//! Finds the rules that promise to keep data which another rule deletes earlier.
//!
//! A second rule with a shorter expiry for a subset of a rule's objects is the usual way to write an exception, so it is not
//! reported.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::ops::Range;

use crate::records::{LifecycleRecord, LifecycleRule, NoncurrentSchedule, Schedule};

/// The most warnings that are reported. Without a limit, 1,000 rules could have 4,000 warnings of several kilobytes each.
const WARNINGS_MAX: usize = 100;

/// A rule's filter in a form that is cheap to compare, because each is compared with every other.
struct Filter<'a> {
    rule: &'a LifecycleRule,
    prefix: &'a [u8],
    sizes: Range<u64>,
    /// The numbers that stand for each tag's key and value, sorted. No key is repeated.
    tags: Vec<(usize, usize)>,
}

/// Another rule that applies to some of a rule's versions.
struct Rival<'a> {
    rule: &'a LifecycleRule,
    /// Whether it applies to all of them.
    covers: bool,
}

impl<'a> Filter<'a> {
    fn new(rule: &'a LifecycleRule, numbers: &mut BTreeMap<&'a str, usize>) -> Self {
        let mut number = |text: &'a str| {
            let next = numbers.len();
            *numbers.entry(text).or_insert(next)
        };
        let filter = &rule.filter;
        let mut tags: Vec<_> = filter.tags.iter().map(|(key, value)| (number(key), number(value))).collect();
        tags.sort_unstable();
        let sizes = filter.larger_than.map_or(0, |bound| bound.saturating_add(1))..filter.smaller_than.unwrap_or(u64::MAX);
        Self { rule, prefix: filter.key_prefix(), sizes, tags }
    }

    /// How many tags both filters have, or `None` if no version can match both.
    fn shared_tags(&self, other: &Self) -> Option<usize> {
        let mut own = self.tags.as_slice();
        let mut others = other.tags.as_slice();
        let mut shared = 0;
        while let ([(key, value), own_rest @ ..], [(other_key, other_value), others_rest @ ..]) = (own, others) {
            match key.cmp(other_key) {
                Ordering::Less => own = own_rest,
                Ordering::Greater => others = others_rest,
                Ordering::Equal if value == other_value => {
                    own = own_rest;
                    others = others_rest;
                    shared += 1;
                }
                Ordering::Equal => return None,
            }
        }
        let overlaps = self.sizes.start.max(other.sizes.start) < self.sizes.end.min(other.sizes.end)
            && (self.prefix.starts_with(other.prefix) || other.prefix.starts_with(self.prefix));
        if overlaps { Some(shared) } else { None }
    }

    /// Returns the other rule as a rival. `None` if it has no version in common with this rule, or is an exception to this rule.
    fn rival(&self, other: &Self) -> Option<Rival<'a>> {
        let shared = self.shared_tags(other)?;
        let covers = |wide: &Self, narrow: &Self| {
            wide.tags.len() == shared
                && wide.prefix.len() <= narrow.prefix.len()
                && wide.sizes.start <= narrow.sizes.start
                && wide.sizes.end >= narrow.sizes.end
        };
        let is_covered = covers(other, self);
        let is_exception = !is_covered && covers(self, other);
        if is_exception { None } else { Some(Rival { rule: other.rule, covers: is_covered }) }
    }
}

/// When an action is due.
#[derive(Clone, Copy)]
enum Due {
    Current(Schedule),
    Noncurrent(NoncurrentSchedule),
    Upload(u32),
}

impl Due {
    /// Whether this action is due before `other` for at least some versions.
    fn can_precede(self, other: Self) -> bool {
        match (self, other) {
            (Self::Current(Schedule::Days(own)), Self::Current(Schedule::Days(other)))
            | (Self::Upload(own), Self::Upload(other)) => own < other,
            (Self::Current(Schedule::Date(own)), Self::Current(Schedule::Date(other))) => own < other,
            (Self::Current(_), Self::Current(_)) => true,
            (Self::Noncurrent(own), Self::Noncurrent(other)) => {
                own.days < other.days || own.newer_versions < other.newer_versions
            }
            _ => false,
        }
    }

    /// When `rule` deletes the kind of data that this action applies to: current versions, noncurrent versions or uploads.
    fn deletion_in(self, rule: &LifecycleRule) -> Option<Self> {
        match self {
            Self::Current(_) => rule.expiration.map(Self::Current),
            Self::Noncurrent(_) => rule.noncurrent_expiration.map(Self::Noncurrent),
            Self::Upload(_) => rule.abort_after_days.map(Self::Upload),
        }
    }

    fn days(self) -> Option<u32> {
        match self {
            Self::Current(Schedule::Date(_)) => None,
            Self::Current(Schedule::Days(days)) | Self::Noncurrent(NoncurrentSchedule { days, .. }) | Self::Upload(days) => {
                Some(days)
            }
        }
    }

    fn when(self) -> String {
        let age = match self.days() {
            None => "from a fixed date on".to_owned(),
            Some(1) => "after 1 day".to_owned(),
            Some(days) => format!("after {days} days"),
        };
        match self {
            Self::Noncurrent(NoncurrentSchedule { newer_versions: Some(kept), .. }) => format!("{age} beyond the newest {kept}"),
            _ => age,
        }
    }
}

/// What an expiry deletes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExpiryTarget {
    /// Current versions.
    Objects,
    /// Noncurrent versions.
    NoncurrentVersions,
    /// Incomplete multipart uploads.
    Uploads,
}

/// A warning about an action that an earlier expiry of another rule overrides.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LifecycleOverride {
    /// The overridden rule. `None` for the warning that there are more.
    pub rule_id: Option<String>,
    /// Set if the action is an expiry that never has an effect.
    pub futile_expiry: Option<ExpiryTarget>,
    /// The warning.
    pub message: String,
}

impl LifecycleRecord {
    /// The messages of [`Self::overrides`].
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        self.overrides().into_iter().map(|found| found.message).collect()
    }

    /// The actions that an earlier expiry of another rule overrides, up to a limit.
    #[must_use]
    pub fn overrides(&self) -> Vec<LifecycleOverride> {
        let mut numbers = BTreeMap::new();
        let enabled = self.rules.iter().filter(|rule| rule.is_enabled);
        let filters: Vec<_> = enabled.map(|rule| Filter::new(rule, &mut numbers)).collect();
        let mut warnings = Vec::new();
        for filter in &filters {
            let rule = filter.rule;
            let others = filters.iter().filter(|other| !std::ptr::eq(other.rule, rule));
            let rivals: Vec<_> = others.filter_map(|other| filter.rival(other)).collect();
            let expiries = [
                rule.expiration.map(Due::Current),
                rule.noncurrent_expiration.map(Due::Noncurrent),
                rule.abort_after_days.map(Due::Upload),
            ];
            warnings.extend(expiries.into_iter().flatten().filter_map(|due| overridden(rule, due, false, &rivals)));
            let transitions = rule.transitions.iter().map(|(schedule, _)| Due::Current(*schedule));
            let mut transitions = transitions.chain(rule.noncurrent_transitions.iter().map(|(due, _)| Due::Noncurrent(*due)));
            warnings.extend(transitions.find_map(|due| overridden(rule, due, true, &rivals)));
            if warnings.len() > WARNINGS_MAX {
                warnings.truncate(WARNINGS_MAX);
                let message = format!("More lifecycle rules are overridden. Correct these {WARNINGS_MAX} to see the others.");
                warnings.push(LifecycleOverride { rule_id: None, futile_expiry: None, message });
                break;
            }
        }
        warnings
    }
}

/// Returns a warning if a rival's deletion overrides the action of `rule` that is `due`. Among several rivals, it prefers one
/// that overrides the action for all versions (`is_total`), and then the one that deletes earliest.
fn overridden(rule: &LifecycleRule, due: Due, is_transition: bool, rivals: &[Rival<'_>]) -> Option<LifecycleOverride> {
    let is_total = |other: &Rival<'_>, deletion| other.covers && !due.can_precede(deletion);
    let deletions = rivals.iter().filter_map(|other| Some((other, due.deletion_in(other.rule)?)));
    // A transition promises no lifetime, so it is reported only if it never happens.
    let (other, deletion) = deletions
        .filter(|&(other, deletion)| if is_transition { is_total(other, deletion) } else { deletion.can_precede(due) })
        .min_by_key(|&(other, deletion)| (!is_total(other, deletion), deletion.days()))?;
    let (target, data) = match due {
        Due::Current(_) => (ExpiryTarget::Objects, "objects"),
        Due::Noncurrent(_) => (ExpiryTarget::NoncurrentVersions, "noncurrent versions"),
        Due::Upload(_) => (ExpiryTarget::Uploads, "incomplete uploads"),
    };
    let action = if is_transition { "transition" } else { "expiry" };
    let effect = if is_total(other, deletion) {
        format!("its {data} expire {}, so its own {action} {} has no effect", deletion.when(), due.when())
    } else {
        format!("{data} that match both rules expire {}, even before its own expiry {}", deletion.when(), due.when())
    };
    let is_futile_expiry = !is_transition && is_total(other, deletion);
    Some(LifecycleOverride {
        rule_id: Some(rule.id.clone()),
        futile_expiry: if is_futile_expiry { Some(target) } else { None },
        message: format!("The lifecycle rule {} is overridden by the rule {}: {effect}.", name(rule), name(other.rule)),
    })
}

/// A rule's name in a warning. It includes the prefix, because clients often generate meaningless IDs.
fn name(rule: &LifecycleRule) -> String {
    match rule.filter.prefix.as_deref().filter(|prefix| !rule.id.contains(prefix)) {
        Some(prefix) => format!("{:?} (prefix {prefix:?})", rule.id),
        None => format!("{:?}", rule.id),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records::{LifecycleFilter, StorageClass};

    fn rule(prefix: &str, days: u32) -> LifecycleRule {
        let filter = LifecycleFilter { prefix: Some(prefix.to_owned()), ..LifecycleFilter::default() };
        let expiration = Some(Schedule::Days(days));
        LifecycleRule { id: format!("{days}d"), is_enabled: true, filter, expiration, ..LifecycleRule::default() }
    }

    fn warnings(rules: impl Into<Vec<LifecycleRule>>) -> String {
        LifecycleRecord { rules: rules.into(), minimum_size_varies: false }.warnings().join("\n")
    }

    #[test]
    fn an_override_names_its_rule_and_its_futile_expiry() {
        let found = LifecycleRecord { rules: [rule("a/", 365), rule("", 30)].into(), minimum_size_varies: false }.overrides();
        assert_eq!(found.len(), 1);
        assert_eq!(found[0].rule_id.as_deref(), Some("365d"));
        assert_eq!(found[0].futile_expiry, Some(ExpiryTarget::Objects));
    }

    #[test]
    fn a_wider_and_earlier_expiry_is_named() {
        let expected = "The lifecycle rule \"365d\" (prefix \"a/\") is overridden by the rule \"30d\": its objects expire after \
                        30 days, so its own expiry after 365 days has no effect.";
        assert_eq!(warnings([rule("a/", 365), rule("", 30)]), expected);
        assert!(warnings([rule("a/", 365), rule("a/", 90), rule("", 30)]).starts_with(expected));
        for harmless in [rule("a/tmp/", 1), rule("b/", 1), rule("", 365), LifecycleRule { is_enabled: false, ..rule("", 1) }] {
            assert_eq!(warnings([rule("a/", 365), harmless]), "");
        }
    }

    #[test]
    fn tags_and_sizes_decide_whether_rules_meet() {
        let tagged = |value: &str, days| {
            let mut rule = rule("", days);
            rule.filter.tags = vec![("keep".to_owned(), value.to_owned())];
            rule
        };
        assert!(warnings([tagged("yes", 365), rule("", 30)]).contains("no effect"));
        assert!(warnings([tagged("yes", 365), rule("a/", 30)]).contains("match both rules"));
        assert_eq!(warnings([tagged("yes", 365), tagged("no", 30)]), "");
        for (smaller_than, meet) in [(11, false), (12, true)] {
            let mut rules = [rule("", 365), rule("", 30)];
            rules[0].filter.larger_than = Some(10);
            rules[1].filter.smaller_than = Some(smaller_than);
            assert_eq!(warnings(rules).contains("match both rules"), meet);
        }
    }

    #[test]
    fn the_order_of_tags_does_not_matter_and_more_tags_make_an_exception() {
        let tagged = |tags: &str, days| {
            let mut rule = rule("", days);
            rule.filter.tags = tags.split(' ').map(|tag| (tag[..1].to_owned(), tag[1..].to_owned())).collect();
            rule
        };
        for (earlier, expected) in [("b2 a1", "no effect"), ("b2", "no effect"), ("c3 b2", "match both rules")] {
            assert!(warnings([tagged("a1 b2", 365), tagged(earlier, 30)]).contains(expected), "{earlier}");
        }
        for earlier in ["c3 b2 a1", "c3 b1", "a2 b1"] {
            assert_eq!(warnings([tagged("a1 b2", 365), tagged(earlier, 30)]), "", "{earlier}");
        }
    }

    #[test]
    fn the_warnings_are_limited_and_say_so() {
        for (rules, last) in [(101, "has no effect."), (1000, "Correct these 100 to see the others.")] {
            let text = warnings((1..=rules).map(|days| rule("", days)).collect::<Vec<_>>());
            assert_eq!(text.matches("has no effect").count(), WARNINGS_MAX);
            assert!(text.ends_with(last), "{rules}");
        }
    }

    #[test]
    fn every_kind_of_action_can_be_overridden() {
        let bare = |prefix| LifecycleRule { expiration: None, ..rule(prefix, 0) };
        let noncurrent = |prefix, newer_versions| LifecycleRule {
            noncurrent_expiration: Some(NoncurrentSchedule { days: 7, newer_versions }),
            ..bare(prefix)
        };
        assert!(warnings([noncurrent("a/", Some(5)), noncurrent("", None)]).contains("beyond the newest 5 has no effect"));
        assert_eq!(warnings([noncurrent("a/", None), rule("", 1)]), "");
        let abort = |prefix, days| LifecycleRule { abort_after_days: Some(days), ..bare(prefix) };
        assert!(warnings([abort("a/", 7), abort("", 1)]).contains("incomplete uploads expire after 1 day,"));
        let moved = |days| LifecycleRule { transitions: vec![(Schedule::Days(days), StorageClass::Glacier)], ..bare("a/") };
        assert!(warnings([moved(30), rule("", 30)]).contains("transition after 30 days has no effect"));
        assert_eq!(warnings([moved(29), rule("", 30)]), "");
        let dated = LifecycleRule { expiration: Some(Schedule::Date(1)), ..bare("a/") };
        assert!(warnings([dated, rule("", 30)]).contains("expire after 30 days"));
    }
}
