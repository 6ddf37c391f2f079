//! The decisions of replication that need no destination.

use cairn_admin_api::DifferenceKind::{self, Current, Different, Missing, Pending};
use cairn_store::api::{DefaultRetention, LegalHold, ObjectLock, Retention, RetentionMode, RetentionPeriod};
use cairn_types::records::ReplicationStatus;
use cairn_types::{ETag, ObjectKey, VersionId, WallTime};

use super::adoption::Adoption;
use super::compare::{Check, Stored, differences, receipt};
use super::history::{Kind, Row, Version};
use super::locks::Required;
use super::plan::{Step, Steps};
use super::suspicion::{Looks, Queued, Waiting};

fn row(sequence: u8, kind: Kind) -> Row {
    Row { sequence: sequence.into(), id: VersionId::Id([sequence; 16]), time: WallTime(0), kind }
}

fn marker(sequence: u8) -> Row {
    row(sequence, Kind::Marker { is_covered: true })
}

/// Every version has the same data.
fn version(sequence: u8, replica: Option<&str>) -> Row {
    let version = Version {
        status: if replica.is_some() { ReplicationStatus::Completed } else { ReplicationStatus::Pending },
        length: 1,
        etag: ETag::of_bytes([1; 16]),
        has_md5: false,
        replica: replica.map(str::to_owned),
        earlier_replica: None,
        receipt: None,
        sealing: None,
        has_other_data: false,
        was_attempted: replica.is_some(),
        failure: None,
        lock: ObjectLock::default(),
        digest: 0,
    };
    row(sequence, Kind::Covered(version))
}

fn changed(mut row: Row, change: impl FnOnce(&mut Version)) -> Row {
    change(row.version_mut().unwrap());
    row
}

fn stored(id: &str, digest: u8) -> Stored {
    Stored {
        id: id.to_owned(),
        length: 1,
        etag: Some(ETag::of_bytes([digest; 16])),
        receipt: Some(digest.into()),
        ..Stored::default()
    }
}

fn steps(rows: &[Row], retries: bool) -> Vec<(u64, Step)> {
    let mut steps = Steps::reconciling(rows, retries);
    std::iter::from_fn(|| steps.next(rows)).map(|(index, step)| (rows[index].sequence, step)).collect()
}

// N2, N7
#[test]
fn steps_go_from_the_oldest_row_and_hide_no_newer_replica() {
    let rows = [marker(6), marker(5), version(4, None), version(3, Some("c")), marker(2), version(1, None)];
    assert_eq!(steps(&rows, false), [(1, Step::Upload), (4, Step::Upload), (5, Step::Hide)]);
    assert!(Steps::appending(&rows, 2).is_none(), "the destination may have the first version");

    let failed = changed(version(1, Some("a")), |version| version.status = ReplicationStatus::Failed);
    let altered = changed(failed.clone(), |version| version.has_other_data = true);
    assert_eq!(steps(std::slice::from_ref(&failed), false), []);
    assert_eq!([steps(&[failed], true), steps(&[altered], true)], [[(1, Step::Update)], [(1, Step::Upload)]]);
}

// N8
#[test]
fn only_a_replica_with_the_right_data_is_adopted() {
    let adopted = |mut rows: Vec<Row>, there: &[Stored]| {
        let mut adoption = Adoption::new(&mut rows, there, false, true);
        while let Some((index, found)) = adoption.next(&rows) {
            rows[index].version_mut().unwrap().adopt(found);
        }
        rows.iter().map(|row| row.replica().unwrap_or("-")).collect::<String>()
    };
    let there = [stored("c", 1), stored("b", 1), stored("a", 1)];
    assert_eq!(adopted(vec![version(3, None), version(2, None)], &there), "ba");
    assert_eq!(adopted(vec![version(4, None), version(3, None), version(2, Some("b"))], &there), "-cb");
    assert_eq!(adopted(vec![changed(version(1, None), |version| version.has_other_data = true)], &there), "-");

    let earlier = changed(version(1, None), |version| (version.earlier_replica, version.receipt) = (Some("a".into()), Some(7)));
    assert_eq!([7, 8].map(|digest| adopted(vec![earlier.clone()], &[stored("a", digest)])), ["a", "-"]);
}

// N8
#[test]
fn a_replica_is_compared_with_its_receipt() {
    let check = |receipt, digest| {
        let row = changed(version(1, Some("a")), |version| version.receipt = receipt);
        Check::of(row.version().unwrap(), &stored("a", digest), Some(digest.into()))
    };
    assert_eq!([check(Some(7), 7), check(Some(7), 8)], [Check::SameEtag, Check::OtherEtag]);
    assert_eq!([check(None, 1), check(None, 8)], [Check::SameEtag, Check::SameSize]);
    // Invariant 8: this is the XXH3 of "abc".
    assert_eq!(
        [receipt("\"ABC\""), receipt("abc"), receipt("\"\"")],
        [Some(0x78af_5f94_892f_3950), Some(0x78af_5f94_892f_3950), None]
    );
}

// N10
#[test]
fn a_replica_needs_its_own_lock_and_the_default_retention() {
    use RetentionMode::{Compliance, Governance};
    let day = |number: u64| WallTime(number * 86_400_000);
    let lock = |mode, until| ObjectLock { retention: Some(Retention { mode, until: day(until) }), ..ObjectLock::default() };
    let none = ObjectLock::default();
    let default = Some(DefaultRetention { mode: Compliance, period: RetentionPeriod::Days(30) });
    let required = |own, today| Required::new(own, default, day(100), day(today));
    assert_eq!(required(lock(Governance, 102), 101).lock(), lock(Compliance, 130));
    assert_eq!(required(lock(Governance, 200), 101).lock(), lock(Governance, 200));
    assert!(required(none, 131).is_none());

    let lacks = |own, found| required(own, 101).shortfall(found).map(|(subresource, _)| subresource);
    for found in [none, lock(Governance, 130), lock(Compliance, 129)] {
        assert_eq!(lacks(none, found), Some("retention"));
    }
    assert_eq!([lacks(none, lock(Compliance, 130)), lacks(none, lock(Governance, 200))], [None, None]);
    assert_eq!(lacks(ObjectLock { legal_hold: LegalHold::On, ..none }, lock(Compliance, 130)), Some("legal-hold"));
}

/// What a verification that started at the sequence number 10 reports for a key whose rows stay the same.
fn reported(rows: &[Row], there: &[Stored], waiting: &[Waiting]) -> Vec<DifferenceKind> {
    let key: ObjectKey = "key".parse().unwrap();
    let by_id = Stored::by_id(there);
    let changes = (!waiting.is_empty()).then(|| (key.clone(), waiting.to_vec()));
    let queued = Queued { last: 10, changes: changes.into_iter().collect(), ..Queued::default() };
    let check = |row: &Row| {
        Some(by_id.get(row.replica()?).map_or(Check::Missing, |found| Check::of(row.version().unwrap(), found, found.receipt)))
    };
    let findings = differences(rows, &rows.iter().map(check).collect::<Vec<_>>(), there);
    findings.iter().filter_map(|finding| queued.confirm(Looks { key: &key, first: rows, second: rows }, finding)).collect()
}

// N11
#[test]
fn a_later_change_excuses_only_itself() {
    let write = Waiting { is_earlier: false, attributes_of: None };
    let tagging = Waiting { attributes_of: Some(version(1, None).id), ..write };
    let tagged =
        [changed(version(1, Some("a")), |version| (version.status, version.receipt) = (ReplicationStatus::Pending, Some(1)))];
    let there = [stored("a", 1)];
    assert_eq!(reported(&[version(11, None), version(1, Some("a"))], &there, &[write]), []);
    assert_eq!(reported(&[version(11, None), version(1, Some("a"))], &[], &[write]), [Missing]);
    assert_eq!(reported(&[version(11, None), version(1, None)], &[], &[write]), [Pending]);
    assert_eq!(reported(&[version(1, None)], &[], &[tagging]), [Pending]);
    assert_eq!(reported(&tagged, &there, &[tagging]), []);
    assert_eq!(reported(&tagged, &there, &[Waiting { is_earlier: true, ..tagging }, tagging]), [Pending]);
    assert_eq!(reported(&tagged, &there, &[]), [Missing]);
    assert_eq!(reported(&tagged, &[stored("a", 2)], &[tagging]), [Different]);
    assert_eq!(reported(&tagged, &[stored("foreign", 2), stored("a", 1)], &[tagging]), [Current]);

    let deleted_twice = [marker(12), version(11, None), marker(2), version(1, Some("a"))];
    assert_eq!(reported(&deleted_twice, &there, &[Waiting { is_earlier: true, ..write }, write]), [Pending]);
}
