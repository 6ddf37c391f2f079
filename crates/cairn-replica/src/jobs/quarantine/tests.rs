//! Tests of when a quarantined volume is scanned and cleared.

use std::collections::BTreeSet;

use cairn_types::{BlobId, SessionId};

use super::*;
use crate::catalog_port::SessionView;

const RULES: Rules = Rules {
    places_max: 2,
    patience: Duration::from_secs(30),
    pause_min: Duration::from_secs(60),
    pause_max: Duration::from_secs(200),
};

fn view(open: &[u64], newest: u64) -> SessionView {
    SessionView { open: open.iter().copied().map(SessionId).collect(), newest: SessionId(newest), generation: 1 }
}

/// Updates the quarantined volumes and the sessions. Returns whether a scan is running.
fn look(cases: &mut Cases, places: &[u32], view: &SessionView, seconds: u64) -> bool {
    let places = places.iter().copied().collect();
    cases.keep(Incarnation(1), &places);
    cases.begin(&places, view, at(seconds), &RULES);
    cases.is_walking()
}

fn at(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

#[test]
fn a_place_is_cleared_by_a_walk_that_began_after_all_its_writers_were_closed() {
    let mut cases = Cases::default();
    assert!(look(&mut cases, &[7], &view(&[3, 5], 5), 0), "immediately, so that repair can start");
    assert!(cases.reads(7) && !cases.reads(8));
    assert_eq!(cases.end(1, at(1), &RULES), [0; 0]);
    assert!(!look(&mut cases, &[7], &view(&[5, 6], 6), 2), "all was read, and session 5 can still register a copy");
    assert!(look(&mut cases, &[7], &view(&[6, 8], 8), 3), "later ones have never written there");
    assert_eq!(cases.end(1, at(4), &RULES), [7]);
    // The release failed.
    cases.put_off(7, at(4), &RULES);
    assert!(!look(&mut cases, &[7], &view(&[8], 8), 63));
    assert!(look(&mut cases, &[7], &view(&[8], 8), 64));
}

#[test]
fn what_was_not_good_is_looked_through_again_after_pauses_that_double() {
    let mut cases = Cases::default();
    let mut now = 0;
    for (found, pause) in [(Seen::Unread, 60), (Seen::Damaged, 120), (Seen::Unread, 200), (Seen::Damaged, 200)] {
        assert!(look(&mut cases, &[7], &view(&[], 5), now));
        cases.found(7, found);
        cases.found(7, Seen::Good);
        assert_eq!(cases.end(1, at(now), &RULES), [0; 0], "{found:?}");
        assert!(!cases.ask_for_sessions(&BTreeSet::from([7]), at(now + pause - 1)));
        assert!(!look(&mut cases, &[7], &view(&[], 5), now + pause - 1));
        now += pause;
    }
    assert!(look(&mut cases, &[7], &view(&[], 5), now));
    assert_eq!(cases.end(1, at(now), &RULES), [7]);
}

#[test]
fn a_copy_is_asked_for_in_vain_for_so_long_and_others_do_not_wait_for_its_place() {
    let mut cases = Cases::default();
    assert!(look(&mut cases, &[7, 8, 9], &view(&[], 5), 0));
    assert!(cases.reads(7) && cases.reads(8) && !cases.reads(9), "two at a time");
    assert!(cases.unanswered(7, at(10), &RULES) && cases.unanswered(7, at(39), &RULES));
    cases.passed(BlobId { session: SessionId(1), counter: 1 });
    assert!(cases.unanswered(7, at(50), &RULES), "each blob has its own timeout");
    assert!(!cases.unanswered(7, at(80), &RULES));
    assert!(!cases.reads(7) && cases.reads(8) && cases.reads_any());
    assert_eq!(cases.end(1, at(81), &RULES), [8]);
    cases.acquitted(8);
    assert!(look(&mut cases, &[7, 9], &view(&[], 5), 82));
    assert!(cases.reads(9) && !cases.reads(7));
}

#[test]
fn what_was_learnt_counts_for_one_suspicion_one_life_and_one_generation_of_the_catalog() {
    let begun = || {
        let mut cases = Cases::default();
        assert!(look(&mut cases, &[7], &view(&[], 5), 0));
        cases
    };
    assert_eq!(begun().end(2, at(1), &RULES), [0; 0], "the catalog was rolled back during the scan");
    let mut cases = begun();
    cases.keep(Incarnation(1), &BTreeSet::from([8]));
    assert!(!cases.is_walking() && !cases.are_among(&BTreeSet::from([7])));
    cases.keep(Incarnation(1), &BTreeSet::from([7]));
    assert_eq!(cases.end(1, at(1), &RULES), [0; 0], "it was quarantined again");
    let mut cases = begun();
    cases.keep(Incarnation(2), &BTreeSet::from([7]));
    assert!(!cases.is_walking());
    // An unreviewed catalog that may have lost commits reports no newest session (P5).
    let mut cases = Cases::default();
    assert!(look(&mut cases, &[7], &view(&[], 0), 0));
    assert_eq!(cases.end(1, at(1), &RULES), [0; 0]);
    assert!(!look(&mut cases, &[7], &view(&[], 0), 2));
    assert!(!look(&mut cases, &[7], &view(&[5], 5), 3), "session 5 may have written there");
    assert!(look(&mut cases, &[7], &view(&[6], 6), 4));
    assert_eq!(cases.end(1, at(5), &RULES), [7]);
}
