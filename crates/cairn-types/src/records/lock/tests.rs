//! K3: which changes a lock allows, and when it ends under each combination of the two clocks.

use super::*;
use crate::records::{Body, VersionDetails, VersionRecord, VersionSummary};
use crate::{ETag, ObjectMetadata, VersionId};

const HOUR: i64 = 3_600_000;
const YEAR: i64 = 365 * 24;
/// Hour 0 of these tests.
const START: u64 = 1_800_000_000_000;

fn date(hour: i64) -> WallTime {
    WallTime(START.saturating_add_signed(hour * HOUR))
}

fn at(catalog_hour: i64, wall_hour: i64) -> Now {
    Now { catalog: CatalogTime(date(catalog_hour).0), wall: date(wall_hour) }
}

fn until(mode: RetentionMode, hour: i64) -> Retention {
    Retention { mode, until: date(hour) }
}

fn compliance(hour: i64) -> ObjectLock {
    ObjectLock { retention: Some(until(RetentionMode::Compliance, hour)), ..ObjectLock::default() }
}

fn version(written: Now) -> VersionRecord {
    let summary = VersionSummary {
        sequence: 1,
        id: VersionId::Null,
        last_modified: written.wall,
        created: written.catalog,
        length: 0,
        etag: ETag::of_bytes([0; 16]),
        checksum: None,
        storage_class: crate::records::StorageClass::default(),
    };
    let details = VersionDetails { body: Body::Empty, metadata: ObjectMetadata::default(), tags: Vec::new(), lock: None };
    VersionRecord { summary, details }
}

/// A version that is locked at `locked` until this hour.
fn retained(written: Now, locked: Now, hour: i64) -> VersionRecord {
    let mut version = version(written);
    version.set_lock(Some(compliance(hour)), locked);
    version
}

fn is_released(version: &VersionRecord, now: Now) -> bool {
    version.check_removal(now, true).is_ok()
}

#[test]
fn retention_can_be_extended_or_bypassed_in_governance_mode() {
    let may_become = |old: Retention, new, hour, bypasses| old.check_change(new, at(0, 0), at(hour, hour), bypasses).is_ok();
    let governance = until(RetentionMode::Governance, 100);
    let compliance = until(RetentionMode::Compliance, 100);
    for old in [governance, compliance] {
        assert!(may_become(old, Some(until(old.mode, 101)), 50, false));
        assert!(!may_become(old, Some(until(old.mode, 99)), 50, false));
        assert!(!may_become(old, None, 99, false));
        assert!(may_become(old, None, 100, false));
    }
    assert!(!may_become(governance, Some(until(RetentionMode::Compliance, 200)), 50, false));
    assert!(may_become(governance, Some(compliance), 50, true));
    assert!(!may_become(compliance, Some(until(RetentionMode::Governance, 200)), 50, true));
    assert!(!may_become(compliance, None, 50, true));
}

#[test]
fn legal_hold_always_blocks_removal() {
    let lock = |legal_hold| ObjectLock { retention: Some(until(RetentionMode::Governance, 100)), legal_hold };
    assert_eq!(lock(LegalHold::On).check_removal(at(0, 0), at(1000, 1000), true), Err(LockRefusal::Locked { until: None }));
    assert_eq!(lock(LegalHold::Off).check_removal(at(0, 0), at(50, 50), true), Ok(()));
    let retained = LockRefusal::Locked { until: Some(date(100)) };
    assert_eq!(lock(LegalHold::Never).check_removal(at(0, 0), at(50, 50), false), Err(retained));
}

#[test]
fn requested_lock_overrides_the_default() {
    let default = DefaultRetention { mode: RetentionMode::Compliance, period: RetentionPeriod::Years(1) };
    let bucket = Some(LockConfiguration { default_retention: Some(default) });
    let by_default = until(RetentionMode::Compliance, 50 + YEAR);
    let of_new = |own| ObjectLock::of_new(own, bucket, date(50));
    assert_eq!(of_new(None).unwrap().retention, Some(by_default));
    let held = ObjectLock { legal_hold: LegalHold::On, ..ObjectLock::default() };
    assert_eq!(of_new(Some(held)), Some(ObjectLock { retention: Some(by_default), ..held }));
    let own = ObjectLock { retention: Some(until(RetentionMode::Governance, 60)), ..ObjectLock::default() };
    assert_eq!(of_new(Some(own)), Some(own));
    assert_eq!(ObjectLock::of_new(None, Some(LockConfiguration::default()), date(50)), None);
    assert_eq!(ObjectLock::check_new(Some(own), None, date(50)), Err(LockRefusal::NotEnabled));
    assert_eq!(ObjectLock::check_new(Some(own), bucket, date(60)), Err(LockRefusal::InThePast));
}

#[test]
fn a_version_written_after_downtime_is_released_on_its_date() {
    let version = retained(at(0, 50), at(0, 50), 74);
    // Catalog time catches up, so it has counted 24 hours after about 23.
    assert!(!is_released(&version, at(24, 73)));
    assert!(!is_released(&version, at(24, 10 * YEAR)));
    assert!(is_released(&version, at(25, 74)));
}

#[test]
fn downtime_or_a_clock_that_is_ahead_does_not_count_towards_the_period() {
    let version = retained(at(0, 0), at(0, 0), 24);
    let remaining = Duration::from_hours(24);
    assert_eq!(version.check_removal(at(1, 10 * YEAR), true), Err(LockRefusal::PeriodNotOver { remaining }));
    assert!(!is_released(&version, at(24, 10 * YEAR)), "catalog time has gained an hour on real time");
    assert!(is_released(&version, at(25, 10 * YEAR)));
    // An extension under the wrong clock does not restart the period.
    let mut extended = retained(at(0, 0), at(0, 0), 240);
    extended.set_lock(Some(compliance(YEAR + 1)), at(1, YEAR));
    assert!(!is_released(&extended, at(239, 2 * YEAR)));
}

#[test]
fn a_clock_that_was_wrong_at_the_write_or_the_lock_releases_nothing_early() {
    // Each lock is set at catalog hour 0 for 24 hours by the wall clock of that moment.
    for (written, locked) in [
        (at(0, -50), at(0, -50)),
        (at(0, -10 * YEAR), at(0, -10 * YEAR)),
        (at(-200, -200), at(0, -50)),
        (at(-1, -1), at(0, -10 * YEAR)),
        (at(-200, -100), at(0, 0)),
        (at(0, 10 * YEAR), at(0, 0)),
        (at(-200, 100), at(0, 0)),
    ] {
        let mut version = version(written);
        let retention = Retention { mode: RetentionMode::Compliance, until: locked.wall.after(DAY) };
        version.set_lock(Some(ObjectLock { retention: Some(retention), ..ObjectLock::default() }), locked);
        for wall in [23, 20 * YEAR] {
            assert!(!is_released(&version, at(23, wall)), "{written:?}, {locked:?}, {wall}");
        }
        assert!(is_released(&version, at(25, 25)), "{written:?}, {locked:?}");
    }
}

#[test]
fn a_reset_clock_does_not_lock_a_version_for_decades() {
    let reset = at(0, -50 * YEAR);
    for locked in [reset, at(0, 0)] {
        let version = retained(reset, locked, 30);
        assert!(!is_released(&version, at(29, YEAR)) && is_released(&version, at(30, 30)), "{locked:?}");
    }
}

#[test]
fn a_default_retention_of_an_earlier_release_gets_its_full_period() {
    let mut old = version(at(0, 50));
    old.details.lock = Some(compliance(24));
    assert_eq!(old.lock(), Some(compliance(74)));
    assert!(!is_released(&old, at(24, 73)) && is_released(&old, at(25, 74)));
    // The same numbers from a client are its own date.
    assert_eq!(retained(at(0, 50), at(0, 50), 72).lock(), Some(compliance(72)));
}

#[test]
fn a_lag_that_has_closed_since_the_write_does_not_count_towards_the_period() {
    let version = retained(at(-2000, -1952), at(0, 0), 12);
    assert!(!is_released(&version, at(0, 12)) && is_released(&version, at(12, 12)));
    let retention = version.lock().unwrap().retention.unwrap();
    assert_eq!(retention.deadline(version.written(), at(0, 0)), at(12, 12).catalog, "the trash relies on this");
}

#[test]
fn an_old_default_retention_under_a_clock_that_was_years_ahead_keeps_its_date() {
    let mut old = version(at(0, 10 * YEAR));
    old.details.lock = Some(compliance(24));
    assert_eq!(old.lock(), Some(compliance(24)));
    assert!(!is_released(&old, at(23, 100)) && is_released(&old, at(25, 25)));
}
