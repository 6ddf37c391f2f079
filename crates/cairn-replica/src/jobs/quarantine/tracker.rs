//! Tracks a zone's quarantined volumes, and decides what a scan reads and which volumes it clears. No I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cairn_types::{BlobId, Incarnation, SessionId};

use crate::catalog_port::SessionView;

/// The result of scanning a volume, from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Seen {
    /// Every copy that was read is good or no longer referenced.
    Good,
    /// A copy was corrupt or missing, and was reported.
    Damaged,
    /// A copy could not be read.
    Unread,
}

/// The limits of a scan. See [`super::SuspectsConfig`].
#[derive(Debug, Clone, Copy)]
pub(super) struct Rules {
    pub(super) places_max: usize,
    pub(super) patience: Duration,
    pub(super) pause_min: Duration,
    pub(super) pause_max: Duration,
}

/// The state of one quarantined volume.
#[derive(Debug, Default)]
struct Case {
    /// The newest session when the quarantine was first seen, or `None` while the catalog cannot report it (P5). Every lost copy
    /// was written under this session or an earlier one.
    newest: Option<SessionId>,
    /// Whether the last scan read every referenced copy.
    is_read: bool,
    /// The earliest time of the next scan.
    not_before: Duration,
    /// The current backoff.
    pause: Duration,
}

#[derive(Debug)]
struct Walk {
    /// The last blob that was checked.
    after: Option<BlobId>,
    /// When the current blob first failed to be read.
    silent_since: Option<Duration>,
    /// For each volume: whether all its writers' sessions were closed when the scan began, and the result so far.
    places: BTreeMap<u32, (bool, Seen)>,
}

/// The quarantine state of one zone.
#[derive(Debug, Default)]
pub(super) struct Cases {
    life: Incarnation,
    /// The catalog generation that this state is based on.
    generation: u64,
    known: BTreeMap<u32, Case>,
    walk: Option<Walk>,
}

impl Cases {
    /// Updates the set of quarantined volumes. A volume that leaves the set, or a new incarnation, loses its state.
    pub(super) fn keep(&mut self, life: Incarnation, suspects: &BTreeSet<u32>) {
        if self.life != life {
            *self = Self { life, ..Self::default() };
        }
        self.known.retain(|place, _| suspects.contains(place));
        if let Some(walk) = &mut self.walk {
            walk.places.retain(|place, _| suspects.contains(place));
        }
        self.walk.take_if(|walk| walk.places.is_empty());
    }

    /// Whether a view of the sessions is needed, for a newly quarantined volume or to start a scan.
    pub(super) fn ask_for_sessions(&self, suspects: &BTreeSet<u32>, now: Duration) -> bool {
        let is_due = self.known.values().any(|case| now >= case.not_before);
        suspects.iter().any(|place| !self.known.contains_key(place)) || self.walk.is_none() && is_due
    }

    /// Adds newly quarantined volumes and starts a scan if one is due. `view` must have been taken after they were quarantined.
    pub(super) fn begin(&mut self, suspects: &BTreeSet<u32>, view: &SessionView, now: Duration, rules: &Rules) {
        if self.generation != view.generation {
            *self = Self { life: self.life, generation: view.generation, ..Self::default() };
        }
        for place in suspects {
            let case = self.known.entry(*place).or_default();
            if case.newest.is_none() && view.newest > SessionId(0) {
                case.newest = Some(view.newest);
            }
        }
        if self.walk.is_some() {
            return;
        }
        let due = self.known.iter().filter(|(_, case)| now >= case.not_before).filter_map(|(place, case)| {
            let is_over = case.newest.is_some_and(|newest| are_over(view, newest));
            // After a complete read, another one is useless until all sessions that could register a lost copy are closed.
            (is_over || !case.is_read).then_some((*place, (is_over, Seen::Good)))
        });
        let places: BTreeMap<u32, (bool, Seen)> = due.take(rules.places_max.max(1)).collect();
        if !places.is_empty() {
            self.walk = Some(Walk { after: None, silent_since: None, places });
        }
    }

    pub(super) fn is_walking(&self) -> bool {
        self.walk.is_some()
    }

    /// The last blob that the scan has checked.
    pub(super) fn after(&self) -> Option<BlobId> {
        self.walk.as_ref()?.after
    }

    /// Whether the scan reads this volume. After a failed read it stops, because the volume needs another scan anyway.
    pub(super) fn reads(&self, place: u32) -> bool {
        let found = self.walk.as_ref().and_then(|walk| walk.places.get(&place));
        found.is_some_and(|(_, seen)| *seen != Seen::Unread)
    }

    /// Whether the scan still reads any volume.
    pub(super) fn reads_any(&self) -> bool {
        self.walk.as_ref().is_some_and(|walk| walk.places.values().any(|(_, seen)| *seen != Seen::Unread))
    }

    /// Whether all scanned volumes are in this set.
    pub(super) fn are_among(&self, suspects: &BTreeSet<u32>) -> bool {
        self.walk.as_ref().is_some_and(|walk| walk.places.keys().all(|place| suspects.contains(place)))
    }

    /// Records a result for a volume. The worst result is kept.
    pub(super) fn found(&mut self, place: u32, what: Seen) {
        if let Some((_, seen)) = self.walk.as_mut().and_then(|walk| walk.places.get_mut(&place)) {
            *seen = what.max(*seen);
        }
    }

    /// Records a read without a response. Returns whether to retry it.
    pub(super) fn unanswered(&mut self, place: u32, now: Duration, rules: &Rules) -> bool {
        let Some(walk) = &mut self.walk else { return true };
        let since = *walk.silent_since.get_or_insert(now);
        if now.saturating_sub(since) < rules.patience {
            return true;
        }
        self.found(place, Seen::Unread);
        false
    }

    /// Advances the scan past a blob.
    pub(super) fn passed(&mut self, blob: BlobId) {
        if let Some(walk) = &mut self.walk {
            (walk.after, walk.silent_since) = (Some(blob), None);
        }
    }

    /// Ends the scan and returns the cleared volumes. `generation` is the catalog's current generation.
    pub(super) fn end(&mut self, generation: u64, now: Duration, rules: &Rules) -> Vec<u32> {
        if self.generation != generation {
            // The catalog has lost commits and may reference missing copies again (P5).
            *self = Self::default();
        }
        let mut cleared = Vec::new();
        for (place, (is_over, seen)) in self.walk.take().map(|walk| walk.places).unwrap_or_default() {
            if let Some(case) = self.known.get_mut(&place) {
                case.is_read = seen != Seen::Unread;
            }
            match seen {
                Seen::Good if is_over => cleared.push(place),
                // It is scanned again after the sessions have closed.
                Seen::Good => {}
                Seen::Damaged | Seen::Unread => self.put_off(place, now, rules),
            }
        }
        cleared
    }

    /// Schedules another scan of a volume, with backoff.
    pub(super) fn put_off(&mut self, place: u32, now: Duration, rules: &Rules) {
        if let Some(case) = self.known.get_mut(&place) {
            case.pause = (case.pause * 2).clamp(rules.pause_min.min(rules.pause_max), rules.pause_max);
            case.not_before = now + case.pause;
        }
    }

    /// Forgets a released volume. A later quarantine starts with new state.
    pub(super) fn acquitted(&mut self, place: u32) {
        self.known.remove(&place);
    }
}

/// Whether this session and all earlier ones are closed.
fn are_over(view: &SessionView, newest: SessionId) -> bool {
    view.newest >= newest && view.open.first().is_none_or(|oldest| *oldest > newest)
}
