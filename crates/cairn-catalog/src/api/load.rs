//! The figures that explain why a catalog is slow.

use std::collections::BTreeMap;

use cairn_metrics::{Histogram, HistogramSnapshot};
use cairn_types::TenantId;

/// The load of a gateway's catalogs. Histograms are in microseconds, and counts start with the process.
#[derive(Debug, Clone)]
pub struct CatalogLoad {
    /// The commits that are queued now, for each tenant that has any.
    pub waiting: BTreeMap<TenantId, usize>,
    /// How many commits of S3 clients may run at once now.
    pub running_max: usize,
    /// How long those commits were queued, including the rejected ones.
    pub queue_times: HistogramSnapshot,
    /// How long they took afterwards.
    pub commit_times: HistogramSnapshot,
    /// How long queries waited for a PostgreSQL connection.
    pub read_waits: HistogramSnapshot,
    /// The same for commits.
    pub write_waits: HistogramSnapshot,
    /// The attempts to connect to PostgreSQL, for the pool and for heartbeats.
    pub connection_attempts: u64,
    /// How often the lease on a primary had lapsed when the next one was taken (P4).
    pub lease_lapses: u64,
    /// `None` unless CloudNativePG manages a database.
    pub standby_repairs: Option<StandbyRepairs>,
}

/// A gateway's work on the standbys that cannot follow their primary (P13).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct StandbyRepairs {
    /// `None` if the last comparison failed.
    pub stuck: Option<StuckStandbys>,
    /// How often it has requested the rewind of a standby.
    pub rewinds: u64,
}

/// The standbys that make no progress, although their nodes respond.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct StuckStandbys {
    /// Their number.
    pub all: usize,
    /// Those that may have an acknowledged commit that the primary lacks.
    pub kept: usize,
}

impl Default for CatalogLoad {
    fn default() -> Self {
        let empty = Histogram::of_times().snapshot();
        Self {
            waiting: BTreeMap::new(),
            running_max: 0,
            queue_times: empty.clone(),
            commit_times: empty.clone(),
            read_waits: empty.clone(),
            write_waits: empty,
            connection_attempts: 0,
            lease_lapses: 0,
            standby_repairs: None,
        }
    }
}
