//! What can make a copy unusable without a change to its blob's record, and what a gateway has seen of it over time (B16).

use std::collections::BTreeSet;
use std::time::Duration;

use cairn_types::ZoneIndex;
use cairn_zone::{CopyState, OpeningProgress, RetiredContents};
use serde::{Deserialize, Serialize};

use crate::catalog_port::{Incarnations, PerZone, PortResult, Replica};
use crate::replicator::Replicator;

/// At a start, the zones begin to open one after another. None of them counts as failed for this long.
const OPENING_GRACE: Duration = Duration::from_secs(10);
/// An opening without progress for this long counts as a failure of its zone.
const OPENING_STALL: Duration = Duration::from_secs(60);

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
}

impl Fault {
    pub fn is_outage(&self) -> bool {
        self.kind == FaultKind::Outage
    }
}

pub(crate) type FaultSet = BTreeSet<Fault>;

/// What the catalog records of the zones.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RecordedZones {
    pub generation: u64,
    pub incarnations: Incarnations,
    /// Whether a rebuild cursor exists, so that the index of incomplete blobs lacks some.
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
        let recorded = RecordedZones { generation: view.generation, incarnations: view.incarnations(), is_rebuilding };
        Ok(Faults { recorded, observed: self.observe_faults() })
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
        let now = self.zones.now();
        for (zone, opening) in ZoneIndex::ALL.into_iter().zip(&mut watch.openings) {
            *opening = self.zones.opening(zone).map(|progress| match *opening {
                Some(known) if known.progress == progress => known,
                known => Opening { began: known.map_or(now, |known| known.began), progress, advanced: now },
            });
        }
        faults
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
            let first = faults.range(Fault { zone, volume, kind: FaultKind::Outage }..).next();
            first.is_some_and(|fault| fault.zone == zone && fault.volume == volume)
        };
        !faults.is_empty() && (has(None) || has(self.catalog.volume_of(replica))) && !self.is_retired(zone, replica)
    }

    /// Whether the openings look like those of a normal start, which leave every copy unverified without a fault (B17).
    pub(super) fn is_starting_normally(&self) -> bool {
        let now = self.zones.now();
        let openings = self.fault_watch.lock().openings;
        let all = || openings.iter().flatten();
        let is_offline = |zone: ZoneIndex| openings[zone.get()].is_none() && self.zones.incarnation(zone).is_none();
        let has_failure = ZoneIndex::ALL.into_iter().any(is_offline) || all().any(|zone| now >= zone.advanced + OPENING_STALL);
        all().all(|zone| now < zone.began + OPENING_GRACE) || (all().count() > 1 && !has_failure)
    }
}
