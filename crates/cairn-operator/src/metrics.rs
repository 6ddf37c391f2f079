//! The operator's metrics.

use std::collections::BTreeMap;
use std::time::Duration;

use cairn_metrics::{Counter, Gauge, Histogram, HistogramSnapshot};
use cairn_types::failover::ManagerReport;
use parking_lot::Mutex;

/// The outcome label of a successful reconcile.
pub const DONE: &str = "Done";

/// Metrics since the start of the process.
#[derive(Debug)]
pub struct Metrics {
    /// 1 for the leader, and 0 for a standby.
    pub is_leader: Gauge,
    /// Reconcile durations.
    durations: Histogram,
    /// Reconciles by outcome: [`DONE`] or a failure reason.
    outcomes: Mutex<BTreeMap<&'static str, u64>>,
    /// The number of resources whose last reconcile failed.
    pub failing: Gauge,
    /// Whether this replica could start an early failover. `None` if it is not configured to.
    pub is_failover_ready: Mutex<Option<bool>>,
    /// The primaries that this replica has fenced.
    pub failovers: Counter,
    /// The standbys that it has marked for replacement.
    pub clones: Counter,
    /// What this replica last found out about CloudNativePG.
    pub cloudnativepg: Mutex<ManagerReport>,
}

impl Default for Metrics {
    fn default() -> Self {
        Self {
            is_leader: Gauge::default(),
            durations: Histogram::of_times(),
            outcomes: Mutex::default(),
            failing: Gauge::default(),
            is_failover_ready: Mutex::default(),
            failovers: Counter::default(),
            clones: Counter::default(),
            cloudnativepg: Mutex::default(),
        }
    }
}

impl Metrics {
    /// Records a reconcile.
    pub fn record(&self, outcome: &'static str, took: Duration) {
        self.durations.observe_time(took);
        *self.outcomes.lock().entry(outcome).or_default() += 1;
    }

    /// Returns the number of reconciles by outcome.
    pub fn outcomes(&self) -> BTreeMap<&'static str, u64> {
        self.outcomes.lock().clone()
    }

    /// Returns the reconcile durations in microseconds.
    pub fn durations(&self) -> HistogramSnapshot {
        self.durations.snapshot()
    }
}
