//! Tests of when the scrub retries skipped copies.

use super::*;

fn blob(counter: u64) -> BlobId {
    BlobId { session: SessionId(1), counter }
}

#[test]
fn skipped_blobs_are_retried_with_backoff_when_the_zone_returns() {
    let [one, two, _] = ZoneIndex::ALL;
    let only = |zone: ZoneIndex| [zone].into_iter().collect::<ZoneSet>();
    let at = Duration::from_secs;
    let day = at(24 * 3_600);
    let mut skipped = Skipped::default();
    skipped.skip(one, Some(blob(4)), blob(5));
    skipped.skip(one, Some(blob(8)), blob(9));
    assert_eq!(skipped.due(only(two), at(0)), None);
    let all = BlobRange { after: Some(blob(4)), last: blob(9) };
    assert_eq!(skipped.due(only(one), at(0)), Some((one, all)));
    let rest = BlobRange { after: Some(blob(6)), last: blob(9) };
    skipped.scanned(one, Some(rest), at(1), day);
    assert_eq!(skipped.due(only(one), at(1)), Some((one, rest)));
    // The zone goes offline again.
    skipped.skip(one, Some(blob(6)), blob(7));
    skipped.scanned(one, Some(BlobRange { after: Some(blob(7)), last: blob(9) }), at(2), day);
    assert_eq!(skipped.due(only(one), at(61)), None);
    assert_eq!(skipped.due(only(one), at(62)), Some((one, rest)));
    skipped.skip(one, None, blob(1));
    skipped.scanned(one, None, at(62), day);
    assert_eq!(skipped.due(only(one), at(181)), None, "the backoff doubles");
    assert_eq!(skipped.due(only(one), at(182)), Some((one, BlobRange { after: None, last: blob(1) })));
    skipped.scanned(one, None, at(183), day);
    assert_eq!(skipped.due(only(one), at(999)), None, "all is done");
}

#[test]
fn a_scan_that_falls_behind_raises_the_estimate() {
    let config = ScrubConfig::default();
    let day = |days: u64| cairn_types::CatalogTime(days * 86_400_000);
    let mut scan = ScrubScan::new(day(0), SessionId(1), 1_000);
    scan.claim(SessionId(1), ZoneSet::ALL, None, Some(blob(1)), false, 100);
    let plan = plan::ScrubPlan { scan: Some(scan), ..plan::ScrubPlan::default() };
    let estimate = |now| plan.estimate(day(now), &config, 1_000).as_secs() / 86_400;
    assert_eq!([1, 2, 5].map(estimate), [1, 21, 51], "a tenth is done, and the first day says nothing");
}
