//! What the searches cannot reach: the record's encoding, the reasons for refusals, and servers that break the assumptions.

use cairn_catalog::postgres::gate::{
    Approval, Census, Decision, Observation, Obstacle, Permit, Record, Refusal, WalReport, decide, decide_first, decide_override,
};

use super::server::{Entry, RUNNING, Role, SYSTEM, Server};
use crate::servers::Name::{self, A, B, C};

const FIRST: Approval<Name> = Approval { server: A, timeline: 1, permit: Permit::Standing };
const SERVING: Record<Name> =
    Record { system: SYSTEM, first_timeline: 1, approved: FIRST, previous: None, excluded: [None; 2], is_proved: false };
const PENDING: Record<Name> =
    Record { approved: Approval { server: B, timeline: 2, permit: Permit::Only(RUNNING) }, previous: Some(FIRST), ..SERVING };

fn standby(name: Name) -> WalReport<Name> {
    Server::new(Role::Standby).report(name)
}

fn refusal(record: &Record<Name>, candidate: Name, reports: &[WalReport<Name>]) -> Refusal<Name> {
    match decide(record, &Observation { candidate: &candidate, is_fenced: true, has_standing_permits: false, reports }) {
        Decision::Refuse(refusal) => refusal,
        decision => panic!("not a refusal: {decision:?}"),
    }
}

#[test]
fn a_refusal_names_the_server_that_the_store_needs() {
    let mut ahead = Server::new(Role::Standby);
    ahead.append(Entry::Write(0));
    assert_eq!(refusal(&SERVING, B, &[standby(B), ahead.report(C)]), Refusal::Behind(C));
    assert_eq!(refusal(&SERVING, B, &[standby(A), standby(C)]), Refusal::Silent(B));
    assert_eq!(refusal(&PENDING, C, &[standby(A), standby(C)]), Refusal::Silent(B));
}

#[test]
fn a_wrong_timeline_names_a_server_to_propose() {
    let on_second = |name, replayed| WalReport { timeline: 2, newest_timeline: 2, replayed, ..standby(name) };
    let resumed = WalReport { is_primary: true, replayed: 9, ..standby(A) };
    assert_eq!(refusal(&PENDING, A, &[resumed, on_second(B, 1), on_second(C, 1)]), Refusal::WrongTimeline(B));
    assert_eq!(refusal(&PENDING, A, &[resumed, on_second(C, 1)]), Refusal::WrongTimeline(C));
    assert_eq!(refusal(&PENDING, A, &[resumed, WalReport { newest_timeline: 2, ..standby(C) }]), Refusal::Silent(B));

    let overridden = Record { previous: None, excluded: [Some(A), Some(C)], ..PENDING };
    assert_eq!(refusal(&overridden, C, &[standby(B), on_second(C, 9)]), Refusal::WrongTimeline(B));
    assert_eq!(refusal(&overridden, C, &[standby(A), on_second(C, 9)]), Refusal::Silent(B));
    assert_eq!(refusal(&overridden, B, &[WalReport { is_primary: true, ..standby(B) }]), Refusal::Unapproved(B));
}

#[test]
fn an_override_needs_a_fence_and_a_standby_that_responds() {
    let fenced = Observation { candidate: &C, is_fenced: true, has_standing_permits: false, reports: &[standby(C)] };
    let primary = [WalReport { is_primary: true, ..standby(C) }];
    let decision = |observation| decide_override(&observation, [A, B]);
    assert_eq!(decision(Observation { is_fenced: false, ..fenced }), Decision::Refuse(Refusal::NotFenced));
    assert_eq!(decision(Observation { reports: &[], ..fenced }), Decision::Refuse(Refusal::Silent(C)));
    assert_eq!(decision(Observation { reports: &primary, ..fenced }), Decision::Restart(C));
    let approved = Approval { server: C, timeline: 2, permit: Permit::Only(RUNNING) };
    let record = Record { system: SYSTEM, first_timeline: 2, approved, excluded: [Some(A), Some(B)], ..SERVING };
    assert_eq!(decision(fenced), Decision::Approve(record));
}

#[test]
fn two_reports_of_the_candidate_are_no_second_server() {
    assert_eq!(refusal(&SERVING, B, &[standby(B), standby(B)]), Refusal::NoSecondServer);
}

#[test]
fn another_cluster_is_refused() {
    assert_eq!(refusal(&SERVING, B, &[standby(B), WalReport { system: SYSTEM + 1, ..standby(C) }]), Refusal::Unapproved(C));
    assert!(SERVING.permits(SYSTEM, &A, 1));
    assert!(!SERVING.permits(SYSTEM + 1, &A, 1));
}

#[test]
fn a_promotion_that_bypassed_the_gate_stops_elections() {
    let promoted = WalReport { is_primary: true, timeline: 2, newest_timeline: 2, ..standby(C) };
    assert_eq!(refusal(&SERVING, B, &[standby(A), standby(B), promoted]), Refusal::Unapproved(C));
    assert!(!PENDING.permits(SYSTEM, &C, 2));
    assert!(!PENDING.permits(SYSTEM, &B, 3));
}

#[test]
fn a_second_primary_of_the_previous_timeline_keeps_its_approval() {
    let crashed = WalReport { is_primary: true, incarnation: RUNNING + 1, ..standby(B) };
    assert_eq!(refusal(&PENDING, C, &[crashed, standby(C)]), Refusal::Unapproved(B));
}

fn first(candidate: Name, reports: &[WalReport<Name>]) -> Result<Record<Name>, Obstacle<Name>> {
    let observation = Observation { candidate: &candidate, is_fenced: true, has_standing_permits: false, reports };
    decide_first(&Census { observation, servers: &[A, B, C], followers: &[], is_held: false })
}

#[test]
fn an_obstacle_to_a_first_record_names_its_server() {
    let promoted = WalReport { is_primary: true, timeline: 2, newest_timeline: 2, ..standby(A) };
    let ahead = WalReport { replayed: 1, ..standby(C) };
    assert_eq!(first(A, &[standby(B), ahead]), Err(Obstacle::Silent(A)));
    assert_eq!(first(B, &[standby(B), ahead]), Err(Obstacle::Prefer(C)));
    assert_eq!(first(A, &[promoted, standby(B), ahead]), Err(Obstacle::Prefer(C)));
    let twin = WalReport { timeline: 2, newest_timeline: 2, ..standby(B) };
    assert_eq!(first(A, &[promoted, twin]), Err(Obstacle::NoFollower(A)));
    assert_eq!(first(B, &[standby(B), WalReport { system: SYSTEM + 1, ..standby(C) }]), Err(Obstacle::NoSecondServer(B)));
}

#[test]
fn a_first_candidate_that_continues_the_old_timeline_keeps_its_approval() {
    let record = first(B, &[A, B, C].map(standby)).unwrap();
    let crashed = WalReport { is_primary: true, incarnation: RUNNING + 1, ..standby(B) };
    assert_eq!(refusal(&record, B, &[crashed, standby(C)]), Refusal::Unapproved(B));
}

#[test]
fn the_record_is_json() {
    let text = concat!(
        r#"{"system":7,"first_timeline":1,"approved":{"server":"gland","timeline":2,"permit":{"only":9}},"#,
        r#""previous":null,"excluded":[null,"nyon"]}"#
    );
    let record: Record<String> = serde_json::from_str(text).unwrap();
    assert!(record.permits(7, &"gland".to_owned(), 2));
    assert_eq!(serde_json::to_string(&record).unwrap(), text);
    assert_eq!(serde_json::to_string(&Permit::Standing).unwrap(), r#""standing""#);
}
