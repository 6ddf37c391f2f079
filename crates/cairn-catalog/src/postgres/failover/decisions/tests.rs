use super::*;

const HOUR_MS: i64 = 3_600_000;
const RECEIPT: Receipt = Receipt { lane: 7, number: 5, time_ms: 1000, format: 5 };

/// A server on which the receipt's lane has reached `committed`.
fn server(name: &str, position: Lsn, committed: Option<i64>) -> History {
    let lanes = committed.map(|number| (RECEIPT.lane, number)).into_iter().collect();
    History { server: name.to_owned(), position, lanes, time_ms: 1000, format: 5, ..History::default() }
}

fn is_held(primary: &History, other: &History, own: &[Receipt]) -> bool {
    !compare(primary, std::slice::from_ref(other), 2, own).holds.is_empty()
}

/// P11, P12.
#[test]
fn a_higher_position_or_an_unacknowledged_commit_is_only_overtaken() {
    let comparison = compare(&server("b", 10, Some(5)), &[server("a", 30, Some(6)), server("c", 20, Some(6))], 2, &[RECEIPT]);
    assert_eq!(comparison, Comparison { overtake: Some(30), ..Comparison::default() });
}

/// P11.
#[test]
fn a_primary_overtakes_neither_its_standbys_nor_without_limit() {
    let primary = server("b", 10, None);
    assert_eq!(compare(&primary, &[server("a", 10, None)], 2, &[]), Comparison::default());
    assert_eq!(compare(&primary, &[History { timeline: 1, ..server("a", 20, None) }], 2, &[]).overtake, Some(20));
    let foreign = History { opened_ms: 1, replayed: Some(9), ..server("a", 10, None) };
    assert_eq!(compare(&primary, &[foreign], 2, &[]).overtake, Some(9), "another history, which is just behind");
    let far = compare(&primary, &[server("a", 11 + OVERTAKE_MAX, None), server("c", 20, None)], 2, &[]);
    assert_eq!(far, Comparison { overtake: Some(20), too_far_ahead: vec!["a".to_owned()], ..Comparison::default() });
    assert_eq!(compare(&History { claimed: 15, ..primary }, &[], 2, &[]).overtake, Some(15), "an unreachable standby");
}

/// P12.
#[test]
fn evidence_needs_a_receipt_and_a_server_that_has_its_commit() {
    let holder = server("c", 20, Some(5));
    for primary in [server("b", 10, Some(4)), server("b", 99, None)] {
        assert!(is_held(&primary, &holder, &[RECEIPT]));
        assert!(is_held(&primary, &History { receipts: vec![RECEIPT], ..holder.clone() }, &[]), "a new gateway");
        assert!(!is_held(&primary, &holder, &[]), "no receipt");
        assert!(!is_held(&primary, &server("c", 20, Some(4)), &[RECEIPT]), "a restore, in which no server has the commit");
        assert_eq!(compare(&primary, std::slice::from_ref(&holder), 2, &[RECEIPT]).overtake, None);
    }
}

/// P12.
#[test]
fn a_server_that_is_still_replaying_counts_only_after_a_new_loss() {
    let primary = History { timeline: 2, ..server("b", 10, Some(4)) };
    let replaying = History { timeline: 1, is_incomplete: true, ..server("c", 20, Some(4)) };
    assert!(is_held(&primary, &replaying, &[RECEIPT]));
    assert!(!is_held(&primary, &replaying, &[]));
    assert!(!is_held(&primary, &History { timeline: 2, ..replaying.clone() }, &[RECEIPT]), "it follows the primary");
    assert!(!is_held(&History { time_ms: 60_000, ..primary }, &replaying, &[RECEIPT]), "the loss of an earlier failover");
}

/// P12.
#[test]
fn a_deleted_lane_is_no_loss() {
    let returned = History { receipts: vec![RECEIPT], ..server("a", 5, Some(5)) };
    assert!(!is_held(&History { time_ms: 2 * HOUR_MS, ..server("b", 10, None) }, &returned, &[RECEIPT]), "it has expired");
    assert!(!is_held(&History { format: 6, ..server("b", 10, None) }, &returned, &[RECEIPT]), "an upgrade was finalized");
    let idle = History { time_ms: 2 * HOUR_MS, receipts: vec![RECEIPT], ..server("c", 20, None) };
    assert!(is_held(&server("b", 10, Some(4)), &idle, &[]), "the winner is two hours behind");
}

/// P12.
#[test]
fn a_hold_lasts_until_its_server_follows_or_the_loss_is_accepted() {
    let holder = server("c", 20, Some(5));
    let holds = compare(&server("b", 10, Some(4)), std::slice::from_ref(&holder), 2, &[RECEIPT]).holds;
    let with_hold = |name| History { holds: holds.clone(), ..server(name, 10, Some(4)) };
    let mut primary = with_hold("b");
    assert_eq!(compare(&primary, &[with_hold("a")], 1, &[]).holds, holds, "c is down, and missing from DNS");
    assert_eq!(compare(&primary, &[server("c", 5, Some(3))], 2, &[]).holds, holds, "c replays its WAL after a restart");
    for others in [vec![with_hold("c")], vec![with_hold("a"), with_hold("new")]] {
        assert_eq!(compare(&primary, &others, 2, &[RECEIPT]), Comparison { void_holds: holds.clone(), ..Comparison::default() });
    }
    primary.holds[0].is_accepted = true;
    assert!(!is_held(&primary, &holder, &[RECEIPT]));
    assert!(is_held(&primary, &holder, &[Receipt { time_ms: 1001, ..RECEIPT }]), "a later loss");
}

/// P6.
#[test]
fn half_a_record_stops_reads_only_until_the_promotion() {
    let standby = Progress { received: 20, replayed: 18, is_promoted: false };
    let promoted = Progress { is_promoted: true, ..standby };
    assert_eq!(reader(&[standby, standby], None), None);
    assert_eq!(reader(&[standby, promoted], None), Some(1));
    assert_eq!(reader(&[Progress { replayed: 20, ..standby }, promoted], None), None, "the record was whole");
    assert_eq!(reader(&[standby, promoted].map(|server| Progress { replayed: 20, ..server }), None), Some(1));
}
