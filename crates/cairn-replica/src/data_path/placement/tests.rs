use bytes::Bytes;
use cairn_types::{Incarnation, Locator};

use super::*;

fn placed() -> Response {
    Response::Placed(Placed { locator: Locator::new(Bytes::from_static(b"x")).unwrap(), incarnation: Incarnation(1) })
}

fn at(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

fn start(admissions: [Admission; 3]) -> (Placement, Step) {
    let mut placement = Placement::new(PlacementConfig::default(), 2, at(0), admissions);
    let step = placement.step(at(0));
    (placement, step)
}

const ALL_HEALTHY: [Admission; 3] = [Admission::Send; 3];

#[test]
fn sends_to_all_zones_and_is_safe_with_any_two() {
    for missing in ZoneIndex::ALL {
        let (mut placement, step) = start(ALL_HEALTHY);
        assert_eq!(step.send, ZoneIndex::ALL);
        let mut verdicts = Vec::new();
        for zone in ZoneIndex::ALL.into_iter().filter(|zone| *zone != missing) {
            placement.responded(zone, placed(), at(1));
            verdicts.push(placement.step(at(1)).verdict);
        }
        assert_eq!(verdicts, [Verdict::Open, Verdict::Safe]);
        assert_eq!(placement.pending().collect::<Vec<_>>(), [missing]);
    }
}

#[test]
fn a_skipped_zone_is_used_only_when_needed() {
    let admissions = [Admission::Send, Admission::Send, Admission::Skip];
    let (mut placement, step) = start(admissions);
    assert_eq!(step.send, [ZoneIndex(0), ZoneIndex(1)]);
    assert_eq!(step.wake_at, Some(at(1_000)));
    placement.responded(ZoneIndex(0), Response::Failed, at(5));
    assert_eq!(placement.step(at(5)).send, [ZoneIndex(2)], "the last resort, at once");

    let (mut placement, _) = start(admissions);
    assert_eq!(placement.step(at(999)).send, []);
    assert_eq!(placement.step(at(1_000)).send, [ZoneIndex(2)], "the two healthy zones hang");

    let (_, step) = start([Admission::Skip; 3]);
    assert_eq!(step.send, ZoneIndex::ALL, "without a healthy zone, all are tried");
}

#[test]
fn failed_zones_are_retried_with_backoff_until_the_deadline() {
    let (mut placement, _) = start(ALL_HEALTHY);
    placement.responded(ZoneIndex(0), placed(), at(0));
    let mut now = at(0);
    let mut attempts = 0;
    loop {
        let step = placement.step(now);
        if step.verdict == Verdict::TimedOut {
            break;
        }
        for zone in step.send {
            attempts += 1;
            placement.responded(zone, Response::Failed, now);
        }
        for zone in placement.pending().collect::<Vec<_>>() {
            placement.responded(zone, Response::Failed, now);
        }
        now = placement.step(now).wake_at.unwrap_or(now);
    }
    assert_eq!(now, at(30_000));
    assert!((20..60).contains(&attempts), "{attempts}");
}

#[test]
fn no_space_is_reported_immediately() {
    let (mut placement, _) = start(ALL_HEALTHY);
    placement.responded(ZoneIndex(0), Response::Full, at(1));
    assert_eq!(placement.step(at(1)).verdict, Verdict::Open);
    placement.responded(ZoneIndex(1), Response::Refused, at(1));
    assert_eq!(placement.step(at(1)).verdict, Verdict::NoSpace);
}

/// With one zone offline and one full, the write fails after seconds and not after the full deadline.
#[test]
fn one_full_and_one_failing_zone_time_out_early() {
    let (mut placement, _) = start(ALL_HEALTHY);
    placement.responded(ZoneIndex(0), placed(), at(0));
    placement.responded(ZoneIndex(1), Response::Full, at(0));
    let mut now = at(0);
    loop {
        for zone in placement.pending().collect::<Vec<_>>() {
            placement.responded(zone, Response::Failed, now);
        }
        let step = placement.step(now);
        if step.verdict != Verdict::Open {
            assert_eq!(step.verdict, Verdict::TimedOut);
            break;
        }
        if step.send.is_empty() {
            now = step.wake_at.unwrap();
        }
    }
    assert_eq!(now, at(5_000));

    let (mut placement, _) = start(ALL_HEALTHY);
    placement.responded(ZoneIndex(0), placed(), at(0));
    placement.responded(ZoneIndex(1), Response::Full, at(0));
    assert_eq!(placement.step(at(29_999)).verdict, Verdict::Open, "a slow pending write gets the full deadline");
}

/// For every combination and order of responses, the chunk is safe exactly when two zones have stored it, and nothing is sent
/// afterwards.
#[test]
fn exhaustive_over_responses_and_admissions() {
    let responses = [placed(), Response::Failed, Response::Full, Response::Refused];
    let admissions = [Admission::Send, Admission::Probe, Admission::Skip];
    let mut cases = 0;
    for code in 0..(3 * 3 * 3 * 4 * 4 * 4 * 6) {
        let mut code = code;
        let mut digit = |base: usize| {
            let digit = code % base;
            code /= base;
            digit
        };
        let admitted = [(); 3].map(|()| admissions[digit(3)]);
        let responded = [(); 3].map(|()| responses[digit(4)].clone());
        let order = [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]][digit(6)];
        let (mut placement, mut step) = start(admitted);
        let mut in_flight: Vec<ZoneIndex> = step.send.clone();
        let mut placed_count = 0;
        for zone in order.map(|zone| ZoneIndex::ALL[zone]) {
            if !in_flight.contains(&zone) {
                continue;
            }
            placed_count += usize::from(matches!(responded[zone.get()], Response::Placed(_)));
            placement.responded(zone, responded[zone.get()].clone(), at(1));
            step = placement.step(at(1));
            assert_eq!(step.verdict == Verdict::Safe, placed_count >= 2);
            if step.verdict != Verdict::Open {
                assert!(step.send.is_empty() && step.wake_at.is_none());
                break;
            }
            assert!(step.wake_at.is_some_and(|wake| wake > at(1)));
            in_flight.extend(step.send);
        }
        cases += 1;
    }
    assert_eq!(cases, 10_368);
}
