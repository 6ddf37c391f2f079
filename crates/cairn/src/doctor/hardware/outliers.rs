//! Decides which disks are slow: compared with their peers, or by any standard.

use std::time::Duration;

use super::measure::{Measured, Operation, TestVerdict};
use super::report::milliseconds;

/// An outlier takes more than this many times as long as the median of its peers.
const FACTOR: u32 = 3;

struct Thresholds {
    /// A smaller difference from the peers is noise.
    margin: Duration,
    /// An absolute limit, which a healthy hard disk stays below. It detects a slow disk that has no peers, and a zone that is
    /// slow as a whole.
    ceiling: Duration,
    /// The network round trips that are added to the ceiling.
    round_trips: u32,
}

fn thresholds(operation: Operation) -> Thresholds {
    let ms = Duration::from_millis;
    match operation {
        Operation::SmallWrite | Operation::Commit | Operation::RoundTrip => {
            Thresholds { margin: ms(10), ceiling: ms(200), round_trips: 2 }
        }
        // The margin is wider, because one disk may need a seek where its peers have the data in a cache, or nothing to sync.
        Operation::SmallRead | Operation::StoredRead | Operation::StoredSync => {
            Thresholds { margin: ms(50), ceiling: ms(200), round_trips: 1 }
        }
        // TCP's slow start needs about ten round trips for a large transfer.
        Operation::LargeWrite | Operation::LargeRead => Thresholds { margin: ms(50), ceiling: ms(1000), round_trips: 10 },
    }
}

/// Why one member of a group is slow, or `None` if it is not.
fn slowness(group: &[Measured], index: usize) -> Option<String> {
    let own = &group[index].timings;
    let round_trip = own.get(&Operation::RoundTrip).map_or(Duration::ZERO, |timing| timing.median);
    own.iter().find_map(|(operation, timing)| {
        let Thresholds { margin, ceiling, round_trips } = thresholds(*operation);
        let peers = group[..index].iter().chain(&group[index + 1..]);
        let mut medians: Vec<_> = peers.filter_map(|peer| Some(peer.timings.get(operation)?.median)).collect();
        medians.sort_unstable();
        // The lower median, so that two slow disks of three are both found.
        let usual = medians.get(medians.len().saturating_sub(1) / 2).copied();
        let ceiling = ceiling + round_trip * round_trips;
        let comparison = match usual {
            Some(usual) if timing.median > (usual * FACTOR).max(usual + margin) => {
                format!("its peers take {}", milliseconds(usual))
            }
            _ if timing.median > ceiling => format!("the limit is {}", milliseconds(ceiling)),
            _ => return None,
        };
        Some(format!("a {} takes {}, and {comparison}", operation.name(), milliseconds(timing.median)))
    })
}

/// Marks the slow members of a group. It measures each suspect `again` and keeps the better times, because a burst of other work
/// can delay any disk once.
pub async fn mark(group: &mut [Measured], mut again: impl AsyncFnMut(usize) -> Measured) {
    for index in 0..group.len() {
        if group[index].state == TestVerdict::Failed || slowness(group, index).is_none() {
            continue;
        }
        let second = again(index).await;
        for (operation, timing) in second.timings {
            let kept = group[index].timings.entry(operation).or_insert(timing);
            if timing.median < kept.median {
                *kept = timing;
            }
        }
        if second.state == TestVerdict::Failed {
            group[index].mark(TestVerdict::Failed, second.reasons.join("; "));
        }
        if let Some(reason) = slowness(group, index) {
            group[index].mark(TestVerdict::Slow, reason);
        }
    }
}
