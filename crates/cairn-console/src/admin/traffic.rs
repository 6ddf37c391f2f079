//! The last hour of this gateway's S3 traffic, sampled from its metrics and scaled for the overview's plots.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use cairn_admin_client::{bytes, number};
use cairn_s3::observe::RequestMetrics;
use parking_lot::Mutex;

use crate::Console;
use crate::values::{Values, values};

const INTERVAL_SECONDS: u64 = 10;
const INTERVALS_MAX: usize = 360;
/// A plot spans at least five minutes.
const INTERVALS_MIN: usize = 30;
/// The size of a plot's `viewBox`.
const WIDTH: usize = 720;
const HEIGHT: u64 = 100;

/// The counters at one moment.
#[derive(Default)]
struct Totals {
    bytes: u64,
    errors: u64,
    latencies: Vec<LatencyBucket>,
}

#[derive(Clone, Copy, Default)]
struct LatencyBucket {
    /// The upper bound, in microseconds.
    bound: u64,
    requests: u64,
}

impl Totals {
    fn of(metrics: &RequestMetrics) -> Self {
        let mut totals = Self::default();
        for (name, operation) in metrics.operations() {
            totals.bytes += operation.received_bytes.get() + operation.sent_bytes.get();
            // The 503 of a tenant's rate limit is not a failure of the server.
            if name != cairn_s3::observe::OperationLabel::RateLimited.name() {
                totals.errors += operation.outcomes.each().find(|(label, _)| *label == "5xx").map_or(0, |(_, count)| count);
            }
            let times = operation.times.snapshot();
            totals.latencies.resize(times.counts.len(), LatencyBucket::default());
            // The overflow bucket is plotted at the last bound.
            let bounds = times.bounds.iter().chain(times.bounds.last());
            for ((total, count), bound) in totals.latencies.iter_mut().zip(&times.counts).zip(bounds) {
                total.bound = *bound;
                total.requests += count;
            }
        }
        totals
    }

    /// The value of each of [`PLOTS`] in the interval since `earlier`.
    fn since(&self, earlier: &Self) -> [u64; 4] {
        let counts =
            self.latencies.iter().zip(&earlier.latencies).map(|(now, before)| (now.bound, now.requests - before.requests));
        let requests: u64 = counts.clone().map(|(_, count)| count).sum();
        [requests, self.bytes - earlier.bytes, percentile_99(counts, requests), self.errors - earlier.errors]
    }
}

/// The bound of the bucket that holds the 99th percentile, or 0 without requests. `counts` has each bucket's bound and count.
fn percentile_99(counts: impl Iterator<Item = (u64, u64)>, requests: u64) -> u64 {
    let mut seen = 0;
    for (bound, count) in counts {
        seen += count;
        if count > 0 && seen * 100 >= requests * 99 {
            return bound;
        }
    }
    0
}

type Format = fn(u64) -> String;

const PLOTS: [(&str, Format); 4] = [
    ("Requests", per_second),
    ("Throughput", |total| format!("{}/s", bytes(total / INTERVAL_SECONDS))),
    (
        "Latency, 99th percentile",
        |micros| if micros == 0 { "idle".to_owned() } else { format!("{} ms", number(micros.div_ceil(1000))) },
    ),
    ("Server errors", per_second),
];

fn per_second(count: u64) -> String {
    format!("{}.{}/s", number(count / INTERVAL_SECONDS), count * 10 / INTERVAL_SECONDS % 10)
}

/// The values of each interval, newest first.
#[derive(Default)]
pub struct History(Mutex<VecDeque<[u64; 4]>>);

/// Samples the metrics until the task is aborted.
pub async fn record(console: Arc<Console>) {
    let mut earlier = Totals::of(console.settings.s3.metrics());
    loop {
        tokio::time::sleep(Duration::from_secs(INTERVAL_SECONDS)).await;
        let totals = Totals::of(console.settings.s3.metrics());
        let mut history = console.traffic.0.lock();
        history.truncate(INTERVALS_MAX);
        history.push_front(totals.since(&earlier));
        earlier = totals;
    }
}

impl History {
    pub fn plots(&self) -> impl Values {
        let history = self.0.lock().clone();
        let span = history.len().saturating_sub(1).max(INTERVALS_MIN);
        let x = |age: usize| WIDTH - age * WIDTH / span;
        let plots = PLOTS.iter().enumerate().map(|(index, (title, format))| {
            let values: Vec<u64> = history.iter().map(|interval| interval[index]).collect();
            let peak = values.iter().copied().max().unwrap_or(0);
            let point = |(age, value): (usize, &u64)| format!("{},{}", x(age), HEIGHT - value * HEIGHT / peak.max(1));
            let points = values.iter().enumerate().map(point).collect::<Vec<_>>().join(" ");
            values! { title: *title, now: format(values.first().copied().unwrap_or(0)), peak: format(peak), points }
        });
        let start = x(history.len().saturating_sub(1));
        values! { plots: plots.collect::<Vec<_>>(), seconds: span as u64 * INTERVAL_SECONDS, start }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interval_counts_only_its_own_requests() {
        let latencies = |counts: [u64; 3]| {
            [250, 500, 1000].into_iter().zip(counts).map(|(bound, requests)| LatencyBucket { bound, requests }).collect()
        };
        let earlier = Totals { bytes: 10, errors: 1, latencies: latencies([0, 0, 900]) };
        let later = Totals { bytes: 50, errors: 3, latencies: latencies([98, 1, 901]) };
        assert_eq!(later.since(&earlier), [100, 40, 500, 2]);
        assert_eq!(later.since(&later), [0; 4]);
    }
}
