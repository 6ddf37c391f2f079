//! Tests of when a quarantined volume is scanned and cleared.

use std::collections::BTreeSet;

use cairn_types::{BlobId, SessionId};

use super::*;
use crate::catalog_port::SessionView;

const LIMITS: ScanLimits = ScanLimits {
    volumes_max: 2,
    read_timeout: Duration::from_secs(30),
    pause_min: Duration::from_secs(60),
    pause_max: Duration::from_secs(200),
};

fn view(open: &[u64], newest: u64) -> SessionView {
    SessionView { generation: 1, ..crate::simulation::session_view(open, newest) }
}

/// Updates the quarantined volumes and the sessions. Returns whether a scan is running.
fn update(tracker: &mut Tracker, volumes: &[u32], view: &SessionView, seconds: u64) -> bool {
    let volumes = volumes.iter().copied().collect();
    tracker.keep(Incarnation(1), &volumes);
    tracker.begin(&volumes, view, at(seconds), &LIMITS);
    tracker.is_scanning()
}

fn at(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

#[test]
fn a_volume_is_cleared_by_a_scan_that_began_after_its_writers_closed() {
    let mut tracker = Tracker::default();
    assert!(update(&mut tracker, &[7], &view(&[3, 5], 5), 0), "immediately, so that repair can start");
    assert!(tracker.reads(7) && !tracker.reads(8));
    assert_eq!(tracker.end(1, at(1), &LIMITS), [0; 0]);
    assert!(!update(&mut tracker, &[7], &view(&[5, 6], 6), 2), "all was read, and session 5 can still register a copy");
    assert!(update(&mut tracker, &[7], &view(&[6, 8], 8), 3), "later ones have never written there");
    assert_eq!(tracker.end(1, at(4), &LIMITS), [7]);
    // The release failed.
    tracker.back_off(7, at(4), &LIMITS);
    assert!(!update(&mut tracker, &[7], &view(&[8], 8), 63));
    assert!(update(&mut tracker, &[7], &view(&[8], 8), 64));
}

#[test]
fn a_failed_scan_is_repeated_with_backoff() {
    let mut tracker = Tracker::default();
    let mut now = 0;
    for (found, pause) in
        [(ScanResult::Unread, 60), (ScanResult::Corrupt, 120), (ScanResult::Unread, 200), (ScanResult::Corrupt, 200)]
    {
        assert!(update(&mut tracker, &[7], &view(&[], 5), now));
        tracker.found(7, found);
        tracker.found(7, ScanResult::Good);
        assert_eq!(tracker.end(1, at(now), &LIMITS), [0; 0], "{found:?}");
        assert!(!tracker.needs_sessions(&BTreeSet::from([7]), at(now + pause - 1)));
        assert!(!update(&mut tracker, &[7], &view(&[], 5), now + pause - 1));
        now += pause;
    }
    assert!(update(&mut tracker, &[7], &view(&[], 5), now));
    assert_eq!(tracker.end(1, at(now), &LIMITS), [7]);
}

#[test]
fn an_unreadable_volume_times_out_and_blocks_no_other() {
    let mut tracker = Tracker::default();
    assert!(update(&mut tracker, &[7, 8, 9], &view(&[], 5), 0));
    assert!(tracker.reads(7) && tracker.reads(8) && !tracker.reads(9), "two at a time");
    assert!(tracker.timed_out_should_retry(7, at(10), &LIMITS) && tracker.timed_out_should_retry(7, at(39), &LIMITS));
    tracker.passed(BlobId { session: SessionId(1), counter: 1 });
    assert!(tracker.timed_out_should_retry(7, at(50), &LIMITS), "each blob has its own timeout");
    assert!(!tracker.timed_out_should_retry(7, at(80), &LIMITS));
    assert!(!tracker.reads(7) && tracker.reads(8) && tracker.reads_any());
    assert_eq!(tracker.end(1, at(81), &LIMITS), [8]);
    tracker.released(8);
    assert!(update(&mut tracker, &[7, 9], &view(&[], 5), 82));
    assert!(tracker.reads(9) && !tracker.reads(7));
}

#[test]
fn state_is_reset_by_a_new_quarantine_incarnation_or_generation() {
    let begun = || {
        let mut tracker = Tracker::default();
        assert!(update(&mut tracker, &[7], &view(&[], 5), 0));
        tracker
    };
    assert_eq!(begun().end(2, at(1), &LIMITS), [0; 0], "the catalog was rolled back during the scan");
    let mut tracker = begun();
    tracker.keep(Incarnation(1), &BTreeSet::from([8]));
    assert!(!tracker.is_scanning() && !tracker.are_among(&BTreeSet::from([7])));
    tracker.keep(Incarnation(1), &BTreeSet::from([7]));
    assert_eq!(tracker.end(1, at(1), &LIMITS), [0; 0], "it was quarantined again");
    let mut tracker = begun();
    tracker.keep(Incarnation(2), &BTreeSet::from([7]));
    assert!(!tracker.is_scanning());
    // An unreviewed catalog that may have lost commits reports no newest session (P5).
    let mut tracker = Tracker::default();
    assert!(update(&mut tracker, &[7], &view(&[], 0), 0));
    assert_eq!(tracker.end(1, at(1), &LIMITS), [0; 0]);
    assert!(!update(&mut tracker, &[7], &view(&[], 0), 2));
    assert!(!update(&mut tracker, &[7], &view(&[5], 5), 3), "session 5 may have written there");
    assert!(update(&mut tracker, &[7], &view(&[6], 6), 4));
    assert_eq!(tracker.end(1, at(5), &LIMITS), [7]);
}

/// B14.
#[test]
fn a_scan_counts_only_for_the_task_that_it_began_with() {
    let mut tracker = Tracker::default();
    let closed = view(&[], 5);
    assert!(update(&mut tracker, &[7, 8], &closed, 0));
    tracker.assign(|_| VolumeTask::Verify);
    tracker.assign(|volume| if volume == 7 { VolumeTask::Replace } else { VolumeTask::Verify });
    assert_eq!(tracker.end(1, at(1), &LIMITS), [8], "the good copies of volume 7 are lost now");
    assert!(update(&mut tracker, &[7], &closed, 2));
    tracker.found(7, ScanResult::Corrupt);
    assert_eq!(tracker.end(1, at(3), &LIMITS), [0; 0]);
    assert!(!update(&mut tracker, &[7], &closed, 4));
    tracker.assign(|_| VolumeTask::Recover);
    assert!(update(&mut tracker, &[7], &closed, 5), "a volume that has returned does not wait for the backoff");
}
