use super::*;
use crate::records::{Body, LifecycleCounts, LifecyclePass, MarkerRecord, VersionDetails, VersionRecord, VersionSummary};
use crate::{ETag, ObjectMetadata, VersionId};

const DAY: u64 = 86_400_000;
/// 10:30 UTC on day 100.
const CREATED: u64 = 100 * DAY + 37_800_000;

fn both(milliseconds: u64) -> Now {
    Now { catalog: CatalogTime(milliseconds), wall: WallTime(milliseconds) }
}

fn at(milliseconds: u64) -> Moment {
    Moment { now: both(milliseconds), day: Day::REAL }
}

fn version(length: u64, tags: &[(&str, &str)], storage_class: StorageClass) -> VersionRow {
    let summary = VersionSummary {
        sequence: 1,
        id: VersionId::Null,
        last_modified: WallTime(CREATED),
        created: CatalogTime(CREATED),
        length,
        etag: ETag::of_bytes([0; 16]),
        checksum: None,
        storage_class,
    };
    let tags = tags.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
    let details = VersionDetails { body: Body::Empty, metadata: ObjectMetadata::default(), tags, lock: None };
    VersionRow::Version(VersionRecord { summary, details })
}

fn plain() -> VersionRow {
    version(10, &[], StorageClass::Standard)
}

fn rules<const COUNT: usize>(rules: [LifecycleRule; COUNT]) -> LifecycleRecord {
    let rules = rules.into_iter().map(|rule| LifecycleRule { is_enabled: true, ..rule }).collect();
    LifecycleRecord { rules, minimum_size_varies: false }
}

fn expire(id: &str, schedule: Schedule) -> LifecycleRule {
    LifecycleRule { id: id.to_owned(), expiration: Some(schedule), ..LifecycleRule::default() }
}

#[test]
fn a_period_ends_at_the_midnight_that_the_header_announces() {
    let mut rules = rules([expire("late", Schedule::Days(9)), expire("early", Schedule::Days(3))]);
    assert_eq!(rules.expiry(b"k", 10, &[], WallTime(CREATED)), Some((WallTime(104 * DAY), "early")));
    assert_eq!(rules.action(b"k", &plain(), Standing::Current, at(104 * DAY - 1)), None);
    assert_eq!(rules.action(b"k", &plain(), Standing::Current, at(104 * DAY)), Some(Action::Expire));
    rules.rules[1].is_enabled = false;
    assert_eq!(rules.action(b"k", &plain(), Standing::Current, at(104 * DAY)), None);
}

/// E2: neither a wall clock that jumped ahead nor catalog time that is catching up is enough.
#[test]
fn one_clock_alone_expires_nothing() {
    for schedule in [Schedule::Days(3), Schedule::Date(104 * DAY)] {
        let rules = rules([expire("", schedule)]);
        for (catalog, wall, expected) in [(103, 4000, None), (4000, 103, None), (104, 104, Some(Action::Expire))] {
            let now = Now { catalog: CatalogTime(catalog * DAY), wall: WallTime(wall * DAY) };
            assert_eq!(rules.action(b"k", &plain(), Standing::Current, Moment { now, day: Day::REAL }), expected);
        }
    }
}

#[test]
fn every_condition_of_a_filter_must_hold() {
    let filter = LifecycleFilter {
        prefix: Some("logs/".to_owned()),
        tags: vec![("a".to_owned(), "1".to_owned()), ("b".to_owned(), String::new())],
        larger_than: Some(5),
        smaller_than: Some(7),
        ..LifecycleFilter::default()
    };
    let rules = rules([LifecycleRule { filter, ..expire("", Schedule::Days(1)) }]);
    let expires = |key: &str, length, tags: &[(&str, &str)]| {
        rules.action(key.as_bytes(), &version(length, tags, StorageClass::Standard), Standing::Current, at(999 * DAY)).is_some()
    };
    let all = [("a", "1"), ("b", ""), ("c", "3")];
    assert!(expires("logs/x", 6, &all));
    assert!(!expires("logs", 6, &all) && !expires("logs/x", 5, &all) && !expires("logs/x", 7, &all));
    assert!(!expires("logs/x", 6, &[("a", "1")]) && !expires("logs/x", 6, &[("a", "2"), ("b", "")]));
}

#[test]
fn a_noncurrent_version_needs_both_its_age_and_enough_newer_versions() {
    let schedule = NoncurrentSchedule { days: 3, newer_versions: Some(2) };
    let rules = rules([LifecycleRule { noncurrent_expiration: Some(schedule), ..expire("", Schedule::Days(1)) }]);
    let action = |newer_versions, day| {
        rules.action(b"k", &plain(), Standing::Noncurrent { since: both(200 * DAY + 1), newer_versions }, at(day * DAY))
    };
    assert_eq!([action(2, 203), action(1, 999), action(2, 204)], [None, None, Some(Action::Remove)]);
    assert_eq!(rules.newer_versions_max(b"k"), 2);
}

#[test]
fn a_lone_delete_marker_is_removed_at_once_or_by_age() {
    let marker =
        MarkerRecord { sequence: 1, id: VersionId::Null, last_modified: WallTime(CREATED), created: CatalogTime(CREATED) };
    let action = |rule, now| rules([rule]).action(b"k", &VersionRow::Marker(marker.clone()), Standing::Current, at(now));
    let explicit = |removes| LifecycleRule { removes_markers: Some(removes), ..LifecycleRule::default() };
    assert_eq!([action(explicit(true), CREATED), action(explicit(false), 999 * DAY)], [Some(Action::Remove), None]);
    assert_eq!(action(expire("", Schedule::Days(3)), 103 * DAY), None);
    assert_eq!(action(expire("", Schedule::Days(3)), 104 * DAY), Some(Action::Remove));
    assert_eq!(rules([explicit(true)]).action(b"k", &plain(), Standing::Current, at(999 * DAY)), None);
}

#[test]
fn small_objects_are_archived_only_if_the_minimum_size_varies() {
    let transitions = vec![(Schedule::Days(1), StorageClass::Glacier)];
    let mut rules = rules([LifecycleRule { transitions, ..expire("", Schedule::Days(365)) }]);
    for expected in [None, Some(Action::Transition(StorageClass::Glacier))] {
        rules.minimum_size_varies = expected.is_some();
        assert_eq!(rules.action(b"k", &version(1, &[], StorageClass::Standard), Standing::Current, at(110 * DAY)), expected);
    }
}

#[test]
fn transitions_go_one_way_and_spare_small_objects() {
    let [infrequent, _, _, instant, ..] = TRANSITION_CLASSES;
    let transitions = vec![(Schedule::Days(90), instant), (Schedule::Days(30), infrequent)];
    let mut rules = rules([LifecycleRule { transitions, ..expire("", Schedule::Days(365)) }]);
    let action = |rules: &LifecycleRecord, length, class, day: u64| {
        rules.action(b"k", &version(length, &[], class), Standing::Current, at((101 + day) * DAY))
    };
    let large = TRANSITION_BYTES_MIN;
    let standard = StorageClass::Standard;
    assert_eq!(action(&rules, large, standard, 29), None);
    assert_eq!(action(&rules, large, standard, 30), Some(Action::Transition(infrequent)));
    assert_eq!(action(&rules, large, standard, 90), Some(Action::Transition(instant)));
    assert_eq!([action(&rules, large, instant, 30), action(&rules, large, instant, 90)], [None, None]);
    assert_eq!(action(&rules, large, standard, 365), Some(Action::Expire));
    assert_eq!(action(&rules, large - 1, standard, 30), None);
    rules.rules[0].filter.larger_than = Some(0);
    assert_eq!(action(&rules, 1, standard, 30), Some(Action::Transition(infrequent)));
}

#[test]
fn nested_prefixes_are_scanned_once() {
    let under = |prefix: &str| LifecycleRule {
        filter: LifecycleFilter { prefix: Some(prefix.to_owned()), ..LifecycleFilter::default() },
        ..expire(prefix, Schedule::Days(1))
    };
    let rules = rules([under("b/1"), under("a/2"), under("a/"), under("a/1"), under("b/2")]);
    assert_eq!(rules.prefixes(|_| true), [&b"a/"[..], b"b/1", b"b/2"]);
}

#[test]
fn a_pass_is_due_after_new_rules_and_after_each_midnight() {
    let mut progress = LifecycleProgress { revision: 1, configured: CatalogTime(CREATED), running: None, finished: None };
    assert_eq!(progress.due(Day::REAL), CatalogTime(CREATED));
    for (started, skipped, due) in [(CREATED, 0, 101 * DAY), (101 * DAY, 0, 102 * DAY), (101 * DAY, 1, 101 * DAY + DAY / 4)] {
        let counts = LifecycleCounts { skipped, ..LifecycleCounts::default() };
        progress.finished = Some(LifecyclePass { started: both(started), updated: both(started + 5), counts });
        assert_eq!(progress.due(Day::REAL), CatalogTime(due));
    }
}
