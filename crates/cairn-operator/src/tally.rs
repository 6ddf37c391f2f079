//! The operator's metrics.

use std::collections::BTreeMap;
use std::time::Duration;

use cairn_metrics::{Gauge, Histogram, HistogramSnapshot};
use parking_lot::Mutex;

/// The outcome label of a successful reconcile.
pub const DONE: &str = "Done";

/// Metrics since the start of the process.
#[derive(Debug)]
pub struct Tally {
    /// 1 for the leader, and 0 for a standby.
    pub works: Gauge,
    /// Reconcile durations.
    times: Histogram,
    /// Reconciles by outcome: [`DONE`] or a failure reason.
    outcomes: Mutex<BTreeMap<&'static str, u64>>,
    /// The number of resources whose last reconcile failed.
    pub failing: Gauge,
}

impl Default for Tally {
    fn default() -> Self {
        Self { works: Gauge::default(), times: Histogram::of_times(), outcomes: Mutex::default(), failing: Gauge::default() }
    }
}

impl Tally {
    /// Records a reconcile.
    pub fn saw(&self, outcome: &'static str, took: Duration) {
        self.times.observe_time(took);
        *self.outcomes.lock().entry(outcome).or_default() += 1;
    }

    /// Returns the number of reconciles by outcome.
    pub fn outcomes(&self) -> BTreeMap<&'static str, u64> {
        self.outcomes.lock().clone()
    }

    /// Returns the reconcile durations in microseconds.
    pub fn times(&self) -> HistogramSnapshot {
        self.times.snapshot()
    }
}
