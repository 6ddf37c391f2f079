//! The status that every job reports.

use std::collections::BTreeMap;
use std::ops::Index;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::JobRate;

/// The name of a number that a job reports. No two jobs share a name. It completes a phrase, as in "3 copies_repaired".
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Counter(pub &'static str);

/// The values of counters by name. A counter that was never used is 0.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Counts(pub BTreeMap<String, u64>);

impl Counts {
    /// Adds up the counters of these jobs.
    pub fn total<'a>(jobs: impl IntoIterator<Item = &'a JobStatus>) -> Self {
        let mut total = Self::default();
        for (name, value) in jobs.into_iter().flat_map(|job| &job.counts.0) {
            *total.0.entry(name.clone()).or_default() += value;
        }
        total
    }
}

impl Index<Counter> for Counts {
    type Output = u64;

    fn index(&self, counter: Counter) -> &u64 {
        self.0.get(counter.0).unwrap_or(&0)
    }
}

/// What a job is doing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum JobState {
    /// It has no work.
    #[default]
    Idle,
    /// It is in a round, or has more work.
    Running,
    /// Its last round failed or panicked, and it has made no progress since. Or one of its children waits for a restart.
    Failing,
    /// An administrator has paused it, and its last round has ended.
    Paused,
}

/// Why a job cannot do the work that it has. It continues by itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Wait {
    /// The index of the zone that the reason describes.
    pub zone: Option<usize>,
    /// The cause and the next step, for administrators.
    pub reason: String,
}

/// The status of a job on one gateway. Gateways exchange it through the catalog, so fields may only be added.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct JobStatus {
    /// The job's name.
    pub name: String,
    /// The zone's index, if the job has an instance for each zone.
    pub zone: Option<usize>,
    /// What it is doing.
    pub state: JobState,
    /// Whether administrators can pause it.
    pub is_pausable: bool,
    /// The name of its lease, if one gateway runs it for all.
    pub lease: Option<String>,
    /// Whether this gateway held the lease at the last check.
    pub has_lease: bool,
    /// The counter that summarizes its progress.
    pub progress: Option<String>,
    /// Its counters since the gateway started.
    pub counts: Counts,
    /// How long it has had work and made no progress.
    pub stalled_for: Duration,
    /// The number of errors, including panics.
    pub errors: u64,
    /// The number of panics.
    pub panics: u64,
    /// The last error and its age.
    pub last_error: Option<(String, Duration)>,
    /// What it waits for.
    pub wait: Option<Wait>,
    /// Its rate, if administrators can adjust it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rate: Option<JobRate>,
}
