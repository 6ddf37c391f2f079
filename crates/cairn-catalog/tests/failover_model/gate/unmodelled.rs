//! What the searches cannot reach: the record's encoding, the reasons for refusals, and servers that break the assumptions.

use cairn_catalog::postgres::gate::{Approval, Decision, Observation, Permit, Record, Refusal, Report, decide};

use super::server::{Entry, RUNNING, Role, SYSTEM, Server};
use crate::servers::Name::{self, A, B, C};

const FIRST: Approval<Name> = Approval { server: A, timeline: 1, permit: Permit::Standing };
const SERVING: Record<Name> = Record { system: SYSTEM, first_timeline: 1, approved: FIRST, previous: None };
const PENDING: Record<Name> =
    Record { approved: Approval { server: B, timeline: 2, permit: Permit::Only(RUNNING) }, previous: Some(FIRST), ..SERVING };

fn standby(name: Name) -> Report<Name> {
    Server::new(Role::Standby).report(name)
}

fn refusal(record: &Record<Name>, candidate: Name, reports: &[Report<Name>]) -> Refusal<Name> {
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
fn two_reports_of_the_candidate_are_no_second_server() {
    assert_eq!(refusal(&SERVING, B, &[standby(B), standby(B)]), Refusal::NoSecondServer);
}

#[test]
fn another_cluster_is_refused() {
    assert_eq!(refusal(&SERVING, B, &[standby(B), Report { system: SYSTEM + 1, ..standby(C) }]), Refusal::Unapproved(C));
    assert!(SERVING.permits(SYSTEM, &A, 1));
    assert!(!SERVING.permits(SYSTEM + 1, &A, 1));
}

#[test]
fn a_promotion_that_bypassed_the_gate_stops_elections() {
    let promoted = Report { is_primary: true, timeline: 2, newest_timeline: 2, ..standby(C) };
    assert_eq!(refusal(&SERVING, B, &[standby(A), standby(B), promoted]), Refusal::Unapproved(C));
    assert!(!PENDING.permits(SYSTEM, &C, 2));
    assert!(!PENDING.permits(SYSTEM, &B, 3));
}

#[test]
fn a_second_primary_of_the_previous_timeline_keeps_its_approval() {
    let crashed = Report { is_primary: true, incarnation: RUNNING + 1, ..standby(B) };
    assert_eq!(refusal(&PENDING, C, &[crashed, standby(C)]), Refusal::Unapproved(B));
}

#[test]
fn the_record_is_json() {
    let text =
        r#"{"system":7,"first_timeline":1,"approved":{"server":"gland","timeline":2,"permit":{"only":9}},"previous":null}"#;
    let record: Record<String> = serde_json::from_str(text).unwrap();
    assert!(record.permits(7, &"gland".to_owned(), 2));
    assert_eq!(serde_json::to_string(&record).unwrap(), text);
    assert_eq!(serde_json::to_string(&[Permit::Standing, Permit::Revoked]).unwrap(), r#"["standing","revoked"]"#);
}
