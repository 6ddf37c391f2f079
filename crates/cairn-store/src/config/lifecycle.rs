//! The configuration of the lifecycle job.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use cairn_types::lifecycle::Day;

/// The schedule and the limits of the lifecycle job.
#[derive(Debug, Clone)]
pub struct LifecycleConfig {
    /// The length of a day in the rules.
    pub day: Day,
    /// The interval between checks for due passes, for each page of buckets with rules. Every gateway checks, so a fixed interval
    /// would make the catalog's load grow with the buckets.
    pub check_interval: Duration,
    /// How long the jobs wait after start-up before they apply rules that were stored earlier (E4), purge buckets in the trash
    /// (M6) or begin to delete terminated tenants (M7).
    pub start_delay: Duration,
    /// While it is set, the job applies no rule, because the starting gateway may yet withdraw some (K7).
    pub is_held: Arc<AtomicBool>,
    /// The rate limit.
    pub actions_per_second: u64,
    /// The most rows that one scan examines.
    pub rows_max: u32,
    /// The most actions in one commit. Clients' commits wait behind it, so it is small.
    pub actions_max: u32,
}

impl LifecycleConfig {
    /// The defaults for a day of this length. The intervals shrink with it.
    #[must_use]
    pub fn with_day(day: Day) -> Self {
        Self {
            day,
            check_interval: (day.length() / 10).clamp(Duration::from_millis(50), Duration::from_secs(10)),
            start_delay: day.length() / 96,
            is_held: Arc::default(),
            actions_per_second: 1000,
            rows_max: 600,
            actions_max: 32,
        }
    }
}

impl Default for LifecycleConfig {
    fn default() -> Self {
        Self::with_day(Day::REAL)
    }
}
