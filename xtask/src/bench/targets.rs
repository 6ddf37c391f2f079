//! The ratios that a benchmark run must reach.

use super::cases::{KIB, Kind, MIB, Operation};
use super::peers::Peer;
use super::report::{Figure, Results};
use super::variants::Variant;

/// A limit on a ratio of [`Results::ratio`].
#[derive(Clone, Copy)]
pub enum Target {
    RateAtLeast(f64),
    P99AtMost(f64),
    CpuAtMost(f64),
}

const LARGE_PUT: Operation = Operation { kind: Kind::Put, bytes: 10 * MIB };

pub fn on_one_machine(peer: Peer, operation: Operation) -> Vec<Target> {
    let is_smallest_or_largest = [4 * KIB, 10 * MIB].contains(&operation.bytes);
    match (peer, operation.kind) {
        (Peer::MinIo, _) if operation == LARGE_PUT => vec![Target::CpuAtMost(1.25)],
        (Peer::Previous, _) => vec![Target::RateAtLeast(0.95)],
        (Peer::Variant(Variant::SseS3), Kind::Put | Kind::Get) if is_smallest_or_largest => vec![Target::RateAtLeast(0.85)],
        (Peer::Variant(Variant::Logging), Kind::Get) if operation.bytes == 4 * KIB => vec![Target::RateAtLeast(0.9)],
        _ => Vec::new(),
    }
}

pub fn in_the_lab(_: Peer, operation: Operation) -> Vec<Target> {
    let is_small_put = operation.kind == Kind::Put && operation.bytes <= 256 * KIB;
    vec![Target::RateAtLeast(if is_small_put { 2.0 } else { 1.5 }), Target::P99AtMost(1.0)]
}

pub fn through_the_balancer(_: Peer, _: Operation) -> Vec<Target> {
    vec![Target::RateAtLeast(1.2)]
}

/// Describes each missed target. A failed request to Cairn counts as one.
pub fn missed(results: &Results, targets: fn(Peer, Operation) -> Vec<Target>) -> Vec<String> {
    let failing = results.others().chain([Peer::Cairn]).filter(|peer| peer.is_current() && results.failed(*peer) > 0);
    let mut missed: Vec<_> =
        failing.map(|peer| format!("{} requests to {} failed", results.failed(peer), peer.title())).collect();
    for (case, peer) in results.cases().flat_map(|case| results.others().map(move |peer| (case, peer))) {
        for target in targets(peer, case.operation) {
            let (name, figure, limit, allowed): (_, Figure, _, _) = match target {
                Target::RateAtLeast(limit) => ("rate", |measured| measured.requests_per_second, limit, limit..=f64::MAX),
                Target::P99AtMost(limit) => ("p99", |measured| measured.p99_ms, limit, 0.0..=limit),
                Target::CpuAtMost(limit) => ("CPU", |measured| measured.cpu_ms, limit, 0.0..=limit),
            };
            if let Some(ratio) = results.ratio(case, figure, peer).filter(|ratio| !allowed.contains(ratio)) {
                missed.push(format!("{case}, {}: the {name} ratio is {ratio:.2}, and the target is {limit}", peer.title()));
            }
        }
    }
    missed
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::super::cases::select;
    use super::super::machine::Machine;
    use super::super::report::Measurement;
    use super::*;

    #[test]
    fn a_slow_case_and_a_failed_request_are_reported() {
        let missed_with = |requests: u64, p99_us: u64, failed: u64| {
            let mut results = Results::new(Machine::default(), vec![Peer::Cairn, Peer::SeaweedFs]);
            for case in select(&["put-256k".to_owned(), "PUT-1M".to_owned()], &[16]).unwrap() {
                for (peer, requests, p99_us) in [(Peer::Cairn, requests, p99_us), (Peer::SeaweedFs, 100, 1000)] {
                    let report = serde_json::json!({"requests": requests, "seconds": 1, "p99_us": p99_us, "failed": failed});
                    results.add(peer, case, Measurement::read(&report, Duration::ZERO).unwrap());
                }
            }
            missed(&results, in_the_lab)
        };
        assert!(missed_with(200, 1000, 0).is_empty());
        assert_eq!(missed_with(150, 1000, 0), ["put-256k@16, SeaweedFS: the rate ratio is 1.50, and the target is 2"]);
        assert_eq!(missed_with(200, 1100, 0).len(), 2);
        assert_eq!(missed_with(200, 1000, 1), ["2 requests to Cairn failed"]);
    }
}
