//! What this process has [verified](super::verify) about the cluster and its volumes, and its latest writes to them.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::format::Fid;

/// How many of this process's latest chunks per volume are checked after a server failure. They include the volume's last write
/// unless more than this many were concurrent.
const RECENT_WRITES_MAX: usize = 16;

/// The last probe's verdict on the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Verdict {
    /// No probe has run yet.
    #[default]
    NotProbed,
    /// Verified as this zone's, by a probe that started at this time.
    Own(Instant),
    /// Must not be written to, for this reason.
    Not(String),
}

/// The failure count of each of a volume's servers at the time of a check.
pub type FailureCounts = BTreeMap<String, u64>;

struct Trusted {
    failures: FailureCounts,
    since: Instant,
    /// Writes are disabled, but the failure counts are kept.
    is_revoked: bool,
}

/// This process's verification state of the cluster and its volumes.
#[derive(Default)]
pub struct Trust {
    pub verdict: Mutex<Verdict>,
    volumes: Mutex<HashMap<u32, Trusted>>,
    /// For each volume, the last chunks that this process has written to it and that no seal covers yet.
    fresh: Mutex<HashMap<u32, VecDeque<Fid>>>,
    /// Volumes whose latest seal the last probe did not find.
    pub missed: Mutex<HashSet<u32>>,
    /// Serializes the verification of each volume.
    pub verifying: Mutex<HashMap<u32, Arc<tokio::sync::Mutex<()>>>>,
    /// The volumes in which this process has deleted chunks since its last probe.
    pub deleted_from: Mutex<BTreeSet<u32>>,
    /// Some volumes that had their seals in the last probe. They identify the cluster when a volume is adopted.
    pub proofs: Mutex<Vec<u32>>,
}

impl Trust {
    /// Records a probe's verdict.
    pub fn set_verdict(&self, verdict: Verdict) {
        if !matches!(verdict, Verdict::Own(_)) {
            self.volumes.lock().values_mut().for_each(|trusted| trusted.is_revoked = true);
        }
        *self.verdict.lock() = verdict;
    }

    /// Records a chunk that this process has written.
    pub fn confirmed(&self, fid: Fid) {
        let mut fresh = self.fresh.lock();
        let fids = fresh.entry(fid.volume).or_default();
        fids.push_back(fid);
        if fids.len() > RECENT_WRITES_MAX {
            fids.pop_front();
        }
    }

    /// This process's latest chunks in a volume since its latest seal.
    pub fn fresh(&self, volume: u32) -> Vec<Fid> {
        self.fresh.lock().get(&volume).map_or_default(|fids| fids.iter().copied().collect())
    }

    /// Stops tracking chunks that a seal covers or that were deleted.
    pub fn forget(&self, fids: &[Fid]) {
        let mut fresh = self.fresh.lock();
        for fid in fids {
            if let Some(known) = fresh.get_mut(&fid.volume) {
                known.retain(|known| known != fid);
                if known.is_empty() {
                    fresh.remove(&fid.volume);
                }
            }
        }
    }

    /// Marks a volume as verified. `failures` are its servers' failure counts from before the check.
    pub fn trust(&self, volume: u32, failures: FailureCounts) {
        self.volumes.lock().insert(volume, Trusted { failures, since: Instant::now(), is_revoked: false });
    }

    /// Disables writes to a volume.
    pub fn distrust(&self, volume: u32) {
        if let Some(trusted) = self.volumes.lock().get_mut(&volume) {
            trusted.is_revoked = true;
        }
    }

    /// The failure counts at a volume's verification, if that is recent and still valid.
    pub fn verified_within(&self, volume: u32, age_max: Duration) -> Option<FailureCounts> {
        let volumes = self.volumes.lock();
        volumes
            .get(&volume)
            .filter(|trusted| !trusted.is_revoked && trusted.since.elapsed() <= age_max)
            .map(|trusted| trusted.failures.clone())
    }

    /// Whether none of a volume's servers has failed since its last verification.
    pub fn has_no_new_failure(&self, volume: u32, failures: &FailureCounts) -> bool {
        self.volumes.lock().get(&volume).is_some_and(|trusted| trusted.failures == *failures)
    }
}
