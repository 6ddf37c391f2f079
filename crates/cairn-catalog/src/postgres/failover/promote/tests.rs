//! When an administrator's choice is refused.

use super::assessment::Sighting;
use super::gate::{Approval, Permit};
use super::*;
use crate::postgres::{Endpoint, ServerInstance};

/// `a` is approved for timeline 2.
fn record() -> Record<String> {
    let approved = Approval { server: "a".to_owned(), timeline: 2, permit: Permit::Only(1) };
    Record { system: 7, first_timeline: 1, approved, previous: None, excluded: [None, None], is_proved: false }
}

fn standby(name: &str, timeline: i64) -> WalReport<String> {
    WalReport {
        server: name.to_owned(),
        incarnation: 1,
        system: 7,
        is_primary: false,
        is_waiting_for_wal: true,
        received: Some(100),
        replayed: 100,
        timeline,
        newest_timeline: timeline,
    }
}

fn assessment(record: Option<Record<String>>, reports: &[WalReport<String>]) -> Assessment {
    let server = |name: &str| {
        let report = reports.iter().find(|report| report.server == name);
        let position = report.map(|report| Position { is_primary: report.is_primary, ..Position::default() });
        Server { name: name.to_owned(), is_running: report.is_some(), position, ..Server::default() }
    };
    let sighting = |report: &WalReport<String>| Sighting {
        endpoint: Endpoint { host: report.server.clone(), port: 5432, address: None },
        instance: ServerInstance { system: 7, timeline: if report.is_primary { report.timeline } else { 0 }, started_us: 1 },
        holders: Vec::new(),
    };
    let leader = reports.iter().find(|report| report.is_primary).map(|report| report.server.clone());
    let servers = ["a", "b", "c"].map(server).to_vec();
    let situation = Situation { record, leader, servers, reports: reports.to_vec(), ..Situation::default() };
    Assessment { situation, is_gated: true, sightings: reports.iter().map(sighting).collect(), ..Assessment::default() }
}

fn step(assessment: &Assessment, name: &str) -> Result<Step, String> {
    assessment.step(assessment.server(name).unwrap())
}

#[track_caller]
fn assert_refused<T: std::fmt::Debug>(outcome: Result<T, String>, words: &str) {
    let refusal = outcome.unwrap_err();
    assert!(refusal.contains(words), "{refusal}");
}

#[test]
fn a_server_is_promoted_only_if_it_runs_alone_and_nothing_else_helps() {
    let gated = |reports: &[WalReport<String>]| assessment(Some(record()), reports);
    let primary = WalReport { is_primary: true, ..standby("a", 2) };
    for name in ["a", "b"] {
        assert_refused(step(&gated(&[primary.clone(), standby("b", 2)]), name), "a is the primary");
    }
    assert_refused(step(&gated(&[standby("b", 2), standby("c", 2)]), "c"), "can approve b");
    assert_refused(step(&gated(&[standby("b", 1), standby("c", 1)]), "b"), "c must be stopped");
    assert_refused(step(&gated(&[standby("b", 1)]), "c"), "c does not respond");
    let mut alone = gated(&[standby("b", 1)]);
    assert_eq!(step(&alone, "b"), Ok(Step::Promote));
    // The cluster manager of `c` has stopped, and has left its PostgreSQL running.
    alone.sightings.extend(gated(&[standby("c", 1)]).sightings);
    assert_refused(step(&alone, "b"), "b:5432 and c:5432");
    assert_eq!(step(&gated(&[WalReport { is_primary: true, ..standby("b", 3) }]), "b"), Ok(Step::Promote));
}

#[test]
fn either_side_of_a_hold_can_be_chosen() {
    let reports = [WalReport { is_primary: true, ..standby("a", 2) }, standby("b", 1)];
    let held = Assessment { held: Some("a".to_owned()), ..assessment(None, &reports) };
    assert_eq!(step(&held, "a"), Ok(Step::EndHold));
    assert_refused(step(&held, "b"), "a must be stopped");
    assert_eq!(step(&assessment(None, &reports[1..]), "b"), Ok(Step::Promote));
    assert_eq!(step(&assessment(None, &reports[..1]), "a"), Ok(Step::Promote), "no record permits it");
    let external = Assessment { is_gated: false, ..held };
    assert_eq!(step(&external, "a"), Ok(Step::EndHold));
    assert_refused(step(&external, "b"), "failover is external");
}

#[test]
fn a_request_takes_effect_once_and_only_in_its_own_situation() {
    let reports = [standby("b", 1)];
    let name = "b".to_owned();
    let request = Request::new(&assessment(Some(record()), &reports).situation, "b").unwrap();
    let time = request.not_after;
    assert_eq!(request.check(Some(&record()), &reports, time), Ok(()));
    assert_refused(request.check(Some(&record()), &reports, time + 1), "expired");
    assert_refused(request.check(Some(&Record { first_timeline: 2, ..record() }), &reports, time), "has changed");
    assert_refused(request.check(Some(&record()), &[standby("b", 1), standby("c", 1)], time), "still runs on c");
    assert_refused(request.check(Some(&record()), &[standby("b", 2), standby("c", 2)], time), "without an override");
    assert_refused(Request { refusal: Some("no".to_owned()), ..request.clone() }.check(Some(&record()), &reports, time), "no");

    let observation = Observation { candidate: &name, is_fenced: true, has_standing_permits: false, reports: &reports };
    let Decision::Approve(overridden) = gate::decide_override(&observation, request.others.clone()) else { panic!("refused") };
    assert_refused(request.check(Some(&overridden), &reports, time), FULFILLED);
    let promoted = assessment(Some(overridden), &[WalReport { is_primary: true, ..standby("b", 2) }]);
    assert_eq!(step(&promoted, "b"), Ok(Step::Nothing));
}
