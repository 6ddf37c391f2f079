//! Tracks a zone's quarantined volumes, and decides what a scan reads and which volumes it clears. No I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use cairn_types::{Backoff, BlobId, Incarnation, SessionId};
use cairn_zone::VolumeTask;

use crate::catalog_port::SessionView;
use crate::volume_index::Candidates;

/// The result of scanning a volume, from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ScanResult {
    /// Every copy that was read is good or no longer referenced.
    Good,
    /// A copy was corrupt or missing, and was reported.
    Corrupt,
    /// A copy could not be read.
    Unread,
}

/// The limits of a scan. See [`super::QuarantineConfig`].
#[derive(Debug, Clone, Copy)]
pub(super) struct ScanLimits {
    pub(super) volumes_max: usize,
    pub(super) read_timeout: Duration,
    pub(super) pause_min: Duration,
    pub(super) pause_max: Duration,
}

/// The state of one quarantined volume.
#[derive(Debug, Default)]
struct VolumeState {
    /// The newest session when the quarantine was first seen, or `None` while the catalog cannot report it (P5). Every lost copy
    /// was written under this session or an earlier one.
    newest: Option<SessionId>,
    /// What the scans do with its copies.
    task: Option<VolumeTask>,
    /// Whether the last scan read every referenced copy.
    is_read: bool,
    /// The earliest time of the next scan.
    not_before: Duration,
    /// The current backoff.
    pause: Duration,
}

#[derive(Debug)]
struct VolumeScan {
    /// The last blob that was checked.
    after: Option<BlobId>,
    /// `None` until the scan has read the index.
    candidates: Option<Arc<Candidates>>,
    /// When the current blob first failed to be read.
    failing_since: Option<Duration>,
    volumes: BTreeMap<u32, ScannedVolume>,
}

#[derive(Debug, Clone, Copy)]
struct ScannedVolume {
    /// Whether all its writers' sessions were closed when the scan began.
    writers_closed: bool,
    /// The result so far.
    seen: ScanResult,
}

/// The quarantine state of one zone.
#[derive(Debug, Default)]
pub(super) struct Tracker {
    incarnation: Incarnation,
    /// The catalog generation that this state is based on.
    generation: u64,
    known: BTreeMap<u32, VolumeState>,
    scan: Option<VolumeScan>,
}

impl Tracker {
    /// Updates the set of quarantined volumes. A volume that leaves the set, or a new incarnation, loses its state.
    pub(super) fn keep(&mut self, incarnation: Incarnation, quarantined_volumes: &BTreeSet<u32>) {
        if self.incarnation != incarnation {
            *self = Self { incarnation, ..Self::default() };
        }
        self.known.retain(|volume, _| quarantined_volumes.contains(volume));
        if let Some(scan) = &mut self.scan {
            scan.volumes.retain(|volume, _| quarantined_volumes.contains(volume));
        }
        self.scan.take_if(|scan| scan.volumes.is_empty());
    }

    /// Whether a view of the sessions is needed, for a newly quarantined volume or to start a scan.
    pub(super) fn needs_sessions(&self, quarantined_volumes: &BTreeSet<u32>, now: Duration) -> bool {
        let is_due = self.known.values().any(|state| now >= state.not_before);
        let has_new_volume = quarantined_volumes.iter().any(|volume| !self.known.contains_key(volume));
        has_new_volume || (is_due && self.scan.is_none())
    }

    /// Adds newly quarantined volumes and starts a scan if one is due. `view` must have been taken after they were quarantined.
    pub(super) fn begin(&mut self, quarantined_volumes: &BTreeSet<u32>, view: &SessionView, now: Duration, limits: &ScanLimits) {
        if self.generation != view.generation {
            *self = Self { incarnation: self.incarnation, generation: view.generation, ..Self::default() };
        }
        for volume in quarantined_volumes {
            let state = self.known.entry(*volume).or_default();
            if state.newest.is_none() && view.newest > SessionId(0) {
                state.newest = Some(view.newest);
            }
        }
        if self.scan.is_some() {
            return;
        }
        let due = self.known.iter().filter(|(_, state)| now >= state.not_before).filter_map(|(volume, state)| {
            let writers_closed = state.newest.is_some_and(|newest| are_closed(view, newest));
            // After a complete read, another one is useless until all sessions that could register a lost copy are closed.
            if state.is_read && !writers_closed {
                return None;
            }
            Some((*volume, ScannedVolume { writers_closed, seen: ScanResult::Good }))
        });
        let volumes: BTreeMap<u32, ScannedVolume> = due.take(limits.volumes_max.max(1)).collect();
        if !volumes.is_empty() {
            self.scan = Some(VolumeScan { after: None, candidates: None, failing_since: None, volumes });
        }
    }

    pub(super) fn is_scanning(&self) -> bool {
        self.scan.is_some()
    }

    /// The volumes of the scan.
    pub(super) fn volumes(&self) -> Vec<u32> {
        self.scan.iter().flat_map(|scan| scan.volumes.keys().copied()).collect()
    }

    pub(super) fn candidates(&self) -> Option<Arc<Candidates>> {
        self.scan.as_ref()?.candidates.clone()
    }

    pub(super) fn set_candidates(&mut self, candidates: Arc<Candidates>) {
        if let Some(scan) = &mut self.scan {
            scan.candidates = Some(candidates);
        }
    }

    /// Updates each volume's task. If the task has changed, the volume's scan results no longer count, and it is scanned again at
    /// once.
    pub(super) fn assign(&mut self, task_of: impl Fn(u32) -> VolumeTask) {
        for (volume, state) in &mut self.known {
            let task = task_of(*volume);
            let has_changed = state.task.is_some_and(|before| before != task);
            state.task = Some(task);
            if has_changed {
                *state = VolumeState { newest: state.newest, task: state.task, ..VolumeState::default() };
                if let Some(scan) = &mut self.scan {
                    scan.volumes.remove(volume);
                }
            }
        }
        self.scan.take_if(|scan| scan.volumes.is_empty());
    }

    /// The volume's task at the last [`Tracker::assign`].
    pub(super) fn task(&self, volume: u32) -> Option<VolumeTask> {
        self.known.get(&volume)?.task
    }

    /// The last blob that the scan has checked.
    pub(super) fn after(&self) -> Option<BlobId> {
        self.scan.as_ref()?.after
    }

    /// Whether the scan reads this volume. After a failed read it stops, because the volume needs another scan anyway.
    pub(super) fn reads(&self, volume: u32) -> bool {
        let found = self.scan.as_ref().and_then(|scan| scan.volumes.get(&volume));
        found.is_some_and(|scanned| scanned.seen != ScanResult::Unread)
    }

    /// Whether the scan still reads any volume.
    pub(super) fn reads_any(&self) -> bool {
        self.scan.as_ref().is_some_and(|scan| scan.volumes.values().any(|scanned| scanned.seen != ScanResult::Unread))
    }

    /// Whether all scanned volumes are in this set.
    pub(super) fn are_among(&self, quarantined_volumes: &BTreeSet<u32>) -> bool {
        self.scan.as_ref().is_some_and(|scan| scan.volumes.keys().all(|volume| quarantined_volumes.contains(volume)))
    }

    /// Records a result for a volume. The worst result is kept.
    pub(super) fn found(&mut self, volume: u32, what: ScanResult) {
        if let Some(ScannedVolume { seen, .. }) = self.scan.as_mut().and_then(|scan| scan.volumes.get_mut(&volume)) {
            *seen = what.max(*seen);
        }
    }

    /// Records a read without a response. Returns whether to retry it.
    pub(super) fn timed_out_should_retry(&mut self, volume: u32, now: Duration, limits: &ScanLimits) -> bool {
        let Some(scan) = &mut self.scan else { return true };
        let since = *scan.failing_since.get_or_insert(now);
        if now.saturating_sub(since) < limits.read_timeout {
            return true;
        }
        self.found(volume, ScanResult::Unread);
        false
    }

    /// Advances the scan past a blob.
    pub(super) fn passed(&mut self, blob: BlobId) {
        if let Some(scan) = &mut self.scan {
            scan.after = Some(blob);
            scan.failing_since = None;
        }
    }

    /// Ends the scan and returns the cleared volumes. `generation` is the catalog's current generation.
    pub(super) fn end(&mut self, generation: u64, now: Duration, limits: &ScanLimits) -> Vec<u32> {
        if self.generation != generation {
            // The catalog has lost commits and may reference missing copies again (P5).
            *self = Self::default();
        }
        let mut cleared = Vec::new();
        for (volume, ScannedVolume { writers_closed, seen }) in self.scan.take().map_or_default(|scan| scan.volumes) {
            if let Some(state) = self.known.get_mut(&volume) {
                state.is_read = seen != ScanResult::Unread;
            }
            match seen {
                ScanResult::Good if writers_closed => cleared.push(volume),
                // It is scanned again after the sessions have closed.
                ScanResult::Good => {}
                ScanResult::Corrupt | ScanResult::Unread => self.back_off(volume, now, limits),
            }
        }
        cleared
    }

    /// Schedules another scan of a volume, with backoff.
    pub(super) fn back_off(&mut self, volume: u32, now: Duration, limits: &ScanLimits) {
        if let Some(state) = self.known.get_mut(&volume) {
            state.pause = Backoff { min: limits.pause_min, max: limits.pause_max }.after(state.pause);
            state.not_before = now + state.pause;
        }
    }

    /// Forgets a released volume. A later quarantine starts with new state.
    pub(super) fn released(&mut self, volume: u32) {
        self.known.remove(&volume);
    }
}

/// Whether this session and all earlier ones are closed.
fn are_closed(view: &SessionView, newest: SessionId) -> bool {
    view.newest >= newest && view.open_ids().all(|session| session > newest)
}
