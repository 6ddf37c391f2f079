//! Makes a restored catalog the one that uses the clusters, unless another catalog still does (P8).

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::ownership::Seals;
use super::supervisor::{ClusterState, Phase};

/// It covers the observation of the clusters and one more probe, and ends before the admin API's deadline.
const TIMEOUT: Duration = Duration::from_secs(55);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How many probes may find another catalog's writes before the takeover is refused. The master reports sizes a few seconds late,
/// so one such finding can come from a gateway that has just stopped.
const FOREIGN_WRITES_MAX: u32 = 1;

/// What happens to the volumes that lack their recorded seal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Takeover {
    /// Only this zone differs from the catalog, so it may lack chunks that the others have.
    Quarantine,
    /// The catalog is the one that differs. A quarantine would block writes to all active volumes until the review.
    Reseal,
}

/// Takes over the clusters of one catalog database, and returns when they accept this gateway's writes. Returns at once if they
/// match the catalog.
pub async fn take_over(states: &[Arc<ClusterState>]) -> Result<(), String> {
    if states.iter().any(|state| state.observation.read().is_backup_test) {
        return Err("this gateway runs with --test-backup and never changes the SeaweedFS clusters. To restore the store from \
                    this backup, stop all gateways and start one without that option"
            .to_owned());
    }
    let foreign_writes = |state: &Arc<ClusterState>| state.observation.read().ownership.foreign_writes();
    let deadline = Instant::now() + TIMEOUT;
    let before: Vec<u32> = states.iter().map(foreign_writes).collect();
    let mut is_requested = false;
    while Instant::now() < deadline {
        if states.iter().zip(&before).any(|(state, before)| foreign_writes(state) > before + FOREIGN_WRITES_MAX) {
            return Err(
                "gateways with another copy of the catalog are writing to the SeaweedFS clusters, so this catalog stays \
                        read-only. To test a backup, no takeover is needed. To restore the store, stop those gateways first"
                    .to_owned(),
            );
        }
        let differing: Vec<_> =
            states.iter().filter(|state| state.observation.read().ownership.seals() == Seals::Differ).collect();
        let is_busy = states.iter().any(|state| {
            let is_opening = state.phase() == Phase::Opening;
            let seen = state.observation.read();
            is_opening || seen.takeover.is_some() || seen.unchecked > 0
        });
        if differing.is_empty() && !is_busy {
            return Ok(());
        }
        if !is_requested && !is_busy && differing.iter().all(|state| state.observation.read().ownership.is_idle()) {
            is_requested = true;
            let takeover = if differing.len() > 1 { Takeover::Reseal } else { Takeover::Quarantine };
            for state in differing {
                state.request(takeover);
            }
        }
        sleep(POLL_INTERVAL).await;
    }
    Err("the takeover of the SeaweedFS clusters has not finished. Check `cairn admin zone status`, and run the command again"
        .to_owned())
}
