//! What can make a copy unusable without a change to its blob's record, and what a gateway has seen of it over time (B16).

use std::collections::BTreeSet;
use std::time::Duration;

use cairn_types::ZoneIndex;
use cairn_zone::{CopyState, OpeningProgress, RetiredContents};
use serde::{Deserialize, Serialize};

use crate::catalog_port::{Incarnations, PerZone, PortResult, Replica, ZoneSet};
use crate::replicator::Replicator;

/// At a start, the zones begin to open one after another. None of them counts as failed for this long.
const OPENING_GRACE: Duration = Duration::from_secs(10);
/// An opening without progress for this long counts as a failure of its zone.
const OPENING_STALL: Duration = Duration::from_secs(60);

/// While the index of incomplete blobs lacks some blobs, a preview treats that gap as a fault with this signature. An outage has
/// no signature, so an outage that begins during a rebuild is a new fault.
const INDEX_GAP_SIGNATURE: u64 = 0;

/// A fault of one zone or volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Fault {
    pub zone: ZoneIndex,
    /// `None` for the whole zone.
    pub volume: Option<u32>,
    pub kind: FaultKind,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum FaultKind {
    /// The copies are unreachable. No job changes their records because of that.
    Outage,
    /// Copies may be gone. The value changes whenever their states may have changed.
    Doubt(u64),
    /// The zone lacks its current incarnation, or is offline with retired contents. See [`cairn_zone::Zone::fault_signature`].
    Absent(Option<u64>),
    /// Any of the other kinds in a preview, whose note stores only the signature of a whole zone. See [`Faults::unusable`].
    #[serde(skip)]
    Unusable(Option<u64>),
}

impl Fault {
    pub fn is_outage(&self) -> bool {
        self.kind == FaultKind::Outage
    }

    /// Whether its copies may be missing or unavailable. Those of an unverified or a retired volume still count as readable.
    fn can_fail_reads(&self) -> bool {
        match (self.volume, self.kind) {
            (Some(_), FaultKind::Doubt(state)) => state == CopyState::Missing as u64,
            _ => true,
        }
    }

    fn zone_signature(&self) -> Option<u64> {
        match self.kind {
            _ if self.volume.is_some() => None,
            FaultKind::Outage => None,
            FaultKind::Doubt(signature) => Some(signature),
            FaultKind::Absent(signature) | FaultKind::Unusable(signature) => signature,
        }
    }
}

pub(crate) type FaultSet = BTreeSet<Fault>;

/// The encoding of the result of [`Faults::unusable`] in a preview's note.
pub(crate) mod in_preview {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    use super::{Fault, FaultKind, FaultSet, ZoneIndex};

    #[derive(Serialize, Deserialize)]
    struct StoredFault {
        zone: ZoneIndex,
        volume: Option<u32>,
        signature: Option<u64>,
    }

    pub fn serialize<S: Serializer>(faults: &FaultSet, serializer: S) -> Result<S::Ok, S::Error> {
        let encode = |fault: &Fault| StoredFault { zone: fault.zone, volume: fault.volume, signature: fault.zone_signature() };
        serializer.collect_seq(faults.iter().map(encode))
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<FaultSet, D::Error> {
        let decode = |StoredFault { zone, volume, signature }| Fault { zone, volume, kind: FaultKind::Unusable(signature) };
        Ok(Vec::<StoredFault>::deserialize(deserializer)?.into_iter().map(decode).collect())
    }
}

/// The catalog's generation and the zones' incarnations. The findings of a scan are void when it changes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Epoch {
    pub generation: u64,
    pub incarnations: Incarnations,
}

/// What the catalog records of the zones.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RecordedZones {
    #[serde(flatten)]
    pub epoch: Epoch,
    /// Whether a rebuild cursor exists, in which case the index of incomplete blobs lacks some blobs.
    pub is_rebuilding: bool,
}

/// All faults at one time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Faults {
    pub recorded: RecordedZones,
    pub observed: FaultSet,
}

impl Faults {
    pub fn is_empty(&self) -> bool {
        self.observed.is_empty() && !self.recorded.is_rebuilding
    }

    /// Whether a zone is offline, or its rebuild cursor exists.
    pub fn has_absent_zone(&self) -> bool {
        let is_absent = |fault: &Fault| fault.volume.is_none() && !matches!(fault.kind, FaultKind::Doubt(_));
        self.recorded.is_rebuilding || self.observed.iter().any(is_absent)
    }

    /// The faults in these zones that can make a chunk unreadable although its record is complete. `known` are the incarnations
    /// by which this gateway classifies copies.
    pub fn unusable(&self, zones: ZoneSet, known: Incarnations) -> FaultSet {
        let mut unusable = FaultSet::new();
        for fault in self.observed.iter().filter(|fault| zones.contains(fault.zone) && fault.can_fail_reads()) {
            unusable.insert(Fault { kind: FaultKind::Unusable(fault.zone_signature()), ..*fault });
        }
        if self.recorded.is_rebuilding || self.recorded.epoch.incarnations != known {
            let kind = FaultKind::Unusable(Some(INDEX_GAP_SIGNATURE));
            unusable.extend(zones.iter().map(|zone| Fault { zone, volume: None, kind }));
        }
        unusable
    }
}

/// What a gateway must apply to the stored survey before it uses it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Unreported {
    /// The gateway has started, and does not know what happened before.
    pub has_started: bool,
    pub ended: FaultSet,
    /// How often faults have ended. It distinguishes two ends of the same fault.
    pub ends: u64,
}

/// One gateway's observations.
#[derive(Debug)]
pub(crate) struct FaultWatch {
    last: FaultSet,
    pub unreported: Unreported,
    /// The faults that have ended since the previews last took them.
    pub ended_for_previews: FaultSet,
    openings: PerZone<Option<Opening>>,
}

#[derive(Debug, Clone, Copy)]
struct Opening {
    began: Duration,
    progress: OpeningProgress,
    /// When `progress` last changed.
    advanced: Duration,
}

impl Default for FaultWatch {
    fn default() -> Self {
        let unreported = Unreported { has_started: true, ..Unreported::default() };
        Self { last: FaultSet::new(), unreported, ended_for_previews: FaultSet::new(), openings: PerZone::default() }
    }
}

impl Replicator {
    pub(crate) async fn faults(&self) -> PortResult<Faults> {
        let view = self.catalog.call(self.catalog.catalog.zones()).await?;
        self.learn_incarnations(view.incarnations());
        let is_rebuilding = view.zones.iter().any(|record| record.rebuild.is_some());
        let epoch = Epoch { generation: view.generation, incarnations: view.incarnations() };
        Ok(Faults { recorded: RecordedZones { epoch, is_rebuilding }, observed: self.observe_faults() })
    }

    /// Like [`Replicator::faults`], but without those that a survey has cleared. An embedded zone is in doubt from its opening
    /// on, so every preview would otherwise read all blobs.
    pub(crate) async fn uncleared_faults(&self) -> PortResult<Faults> {
        if self.has_volumes() {
            return self.faults().await;
        }
        let evidence = self.evidence().await?;
        let is_cleared = !evidence.has_faults();
        let mut faults = evidence.faults;
        if is_cleared {
            faults.observed.retain(|fault| fault.volume.is_some() || !matches!(fault.kind, FaultKind::Doubt(_)));
        }
        Ok(faults)
    }

    /// Returns the current faults, and remembers those that have ended. Does no I/O.
    pub(crate) fn observe_faults(&self) -> FaultSet {
        let watch = &mut *self.fault_watch.lock();
        let faults: FaultSet = ZoneIndex::ALL.into_iter().flat_map(|zone| self.faults_of(zone)).collect();
        watch.unreported.ends += u64::from(!watch.last.is_subset(&faults));
        watch.unreported.ended.extend(watch.last.difference(&faults));
        // Without the signatures, the set stays small while the previews are paused.
        let unsigned = |fault: &Fault| if fault.is_outage() { *fault } else { Fault { kind: FaultKind::Doubt(0), ..*fault } };
        watch.ended_for_previews.extend(watch.last.difference(&faults).map(unsigned));
        watch.last.clone_from(&faults);
        self.observe_openings(&mut watch.openings);
        faults
    }

    /// Records when each running opening of a zone began, and when it last made progress.
    fn observe_openings(&self, openings: &mut PerZone<Option<Opening>>) {
        let now = self.zones.now();
        for (zone, opening) in ZoneIndex::ALL.into_iter().zip(openings) {
            let Some(progress) = self.zones.opening(zone) else {
                *opening = None;
                continue;
            };
            let known = opening.get_or_insert(Opening { began: now, progress, advanced: now });
            if known.progress != progress {
                known.progress = progress;
                known.advanced = now;
            }
        }
    }

    fn faults_of(&self, zone: ZoneIndex) -> Vec<Fault> {
        let open = self.zones.incarnation(zone);
        let is_current = open == Some(self.incarnations()[zone.get()]);
        if is_current && let Some(volumes) = self.zones.volume_faults(zone) {
            let kind = |state| if state == CopyState::Unavailable { FaultKind::Outage } else { FaultKind::Doubt(state as u64) };
            return volumes.into_iter().map(|(volume, state)| Fault { zone, volume: Some(volume), kind: kind(state) }).collect();
        }
        let has_retired = || self.zones.retired(zone).and_then(RetiredContents::signature).is_some();
        let kind = match self.zones.fault_signature(zone) {
            None if is_current => return Vec::new(),
            Some(signature) if is_current && !self.has_volumes() => FaultKind::Doubt(signature),
            _ if self.has_volumes() && (is_current || open.is_none()) && !has_retired() => FaultKind::Outage,
            signature => FaultKind::Absent(signature),
        };
        vec![Fault { zone, volume: None, kind }]
    }

    /// Whether one of these faults affects a copy of a current incarnation.
    pub(crate) fn is_affected(&self, faults: &FaultSet, zone: ZoneIndex, replica: &Replica) -> bool {
        let has = |volume| {
            // `Outage` is the lowest kind, so the range starts at the first fault of this volume.
            let first = faults.range(Fault { zone, volume, kind: FaultKind::Outage }..).next();
            first.is_some_and(|fault| fault.zone == zone && fault.volume == volume)
        };
        !faults.is_empty() && (has(None) || has(self.catalog.volume_of(replica))) && !self.is_retired(zone, replica)
    }

    /// Whether the openings look like those of a normal start, which leave every copy unverified without a fault (B17).
    pub(super) fn is_starting_normally(&self) -> bool {
        let now = self.zones.now();
        let openings = self.fault_watch.lock().openings;
        let running = || openings.iter().flatten();
        if running().all(|opening| now < opening.began + OPENING_GRACE) {
            return true;
        }
        let is_offline = |zone: ZoneIndex| openings[zone.get()].is_none() && self.zones.incarnation(zone).is_none();
        let is_stalled = running().any(|opening| now >= opening.advanced + OPENING_STALL);
        running().count() > 1 && !is_stalled && !ZoneIndex::ALL.into_iter().any(is_offline)
    }
}

#[cfg(test)]
mod tests {
    use cairn_types::Incarnation;

    use super::*;

    const INCARNATIONS: Incarnations = [Incarnation(1); 3];

    fn fault(volume: Option<u32>, kind: FaultKind) -> Fault {
        Fault { zone: ZoneIndex(1), volume, kind }
    }

    fn faults(is_rebuilding: bool, observed: &[Fault]) -> Faults {
        let epoch = Epoch { generation: 0, incarnations: INCARNATIONS };
        Faults { recorded: RecordedZones { epoch, is_rebuilding }, observed: observed.iter().copied().collect() }
    }

    #[test]
    fn b16_a_preview_counts_each_fault_that_can_fail_a_read() {
        use FaultKind::{Absent, Doubt, Outage, Unusable};
        for (volume, kind, expected) in [
            (Some(3), Outage, Some(Unusable(None))),
            (Some(3), Doubt(CopyState::Missing as u64), Some(Unusable(None))),
            (Some(3), Doubt(CopyState::Unverified as u64), None),
            (Some(3), Doubt(CopyState::Retired as u64), None),
            (None, Outage, Some(Unusable(None))),
            (None, Doubt(7), Some(Unusable(Some(7)))),
            (None, Absent(None), Some(Unusable(None))),
            (None, Absent(Some(7)), Some(Unusable(Some(7)))),
        ] {
            let faults = faults(false, &[fault(volume, kind)]);
            let expected: FaultSet = expected.into_iter().map(|kind| fault(volume, kind)).collect();
            assert_eq!(faults.unusable(ZoneSet::ALL, INCARNATIONS), expected, "{volume:?} {kind:?}");
            assert!(faults.unusable(ZoneSet::EMPTY.with(ZoneIndex(0)), INCARNATIONS).is_empty());
        }
    }

    #[test]
    fn b16_an_outage_during_a_rebuild_is_a_new_fault_for_a_preview() {
        let before = faults(true, &[]).unusable(ZoneSet::ALL, INCARNATIONS);
        let after = faults(true, &[fault(None, FaultKind::Outage)]).unusable(ZoneSet::ALL, INCARNATIONS);
        assert!(!before.is_empty() && !after.is_subset(&before));
        assert_eq!(faults(false, &[]).unusable(ZoneSet::ALL, [Incarnation(2); 3]), before, "the catalog is behind the gateway");
    }
}
