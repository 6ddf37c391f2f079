//! Decides from the probes whether this catalog is the one that may change a zone's cluster (P8, ADR 35). No I/O.
//!
//! A catalog that is in use keeps replacing a seal in each cluster. A volume that lacks its recorded seal therefore means that
//! either the volume or the catalog is a copy. The other two zones show which.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cairn_zone::seaweedfs::ProbeResult;
use tokio::time::Instant;

/// How long a cluster is observed before the gateway concludes that no other catalog uses it. Such a catalog renews a seal every
/// 10 s, and the second renewal deletes the seal that this catalog has recorded.
pub const OBSERVATION_PERIOD: Duration = Duration::from_secs(25);
/// The size of a volume without needles. A master can create such volumes long after the gateway that asked for them has stopped.
const EMPTY_VOLUME_BYTES: u64 = 8;

/// Whether a cluster has the seals that the catalog has recorded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Seals {
    /// The cluster is unreachable or unverified.
    #[default]
    Unknown,
    Match,
    Differ,
}

/// What the gateway may do with a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Decision {
    /// Use it without limits.
    Own,
    /// Add chunks, but delete nothing and renew no seal.
    Observe,
    /// Change nothing, and pause garbage collection.
    Refuse,
    /// The zone is an old or foreign copy that is not in use, so its volumes are verified and repaired (L7).
    Quarantine,
}

/// What a gateway knows about one cluster.
#[derive(Debug, Default)]
pub struct Ownership {
    seals: Seals,
    is_confirmed: bool,
    matches_since: Option<Instant>,
    mismatch: Option<Mismatch>,
}

#[derive(Debug)]
struct Mismatch {
    volumes: BTreeSet<u32>,
    /// Whether one of the volumes has newer seals than the catalog records, in this probe or an earlier one of the mismatch.
    is_ahead: bool,
    is_refused: bool,
    sizes: BTreeMap<u32, u64>,
    /// How many probes have found writes that are not this catalog's, and when the last one did.
    foreign_writes: u32,
    unchanged_since: Instant,
    is_idle: bool,
}

impl Mismatch {
    /// Whether a volume that this catalog does not write to has grown since the probe that found this mismatch.
    fn has_foreign_writes(&self, sizes: &BTreeMap<u32, u64>) -> bool {
        sizes.iter().any(|(volume, size)| {
            // This catalog's gateways write to the remaining volumes unless the cluster is refused.
            let is_watched = self.is_refused || self.volumes.contains(volume);
            let has_grown = self.sizes.get(volume).is_none_or(|earlier| size > earlier);
            is_watched && has_grown && *size > EMPTY_VOLUME_BYTES
        })
    }
}

impl Ownership {
    /// Skips the observation, because the catalog has just started the incarnation or taken the cluster over.
    pub fn confirm(&mut self) {
        self.is_confirmed = true;
        self.seals = Seals::Match;
        self.mismatch = None;
    }

    pub fn seals(&self) -> Seals {
        self.seals
    }

    /// The volumes that lack their recorded seal.
    pub fn unsealed(&self) -> BTreeSet<u32> {
        self.mismatch.as_ref().map_or_default(|mismatch| mismatch.volumes.clone())
    }

    /// Whether the seals differ and no other catalog has written to the cluster for [`OBSERVATION_PERIOD`].
    pub fn is_idle(&self) -> bool {
        self.mismatch.as_ref().is_some_and(|mismatch| mismatch.is_idle)
    }

    /// How many probes have found another catalog's writes.
    pub fn foreign_writes(&self) -> u32 {
        self.mismatch.as_ref().map_or(0, |mismatch| mismatch.foreign_writes)
    }

    /// Records a probe that could not verify the cluster.
    pub fn probe_failed(&mut self) {
        self.seals = Seals::Unknown;
        self.matches_since = None;
        self.mismatch = None;
    }

    /// Records a probe of a verified cluster. `others` are the results of the other zones.
    pub fn decide(&mut self, probe: &ProbeResult, others: &[Seals]) -> Decision {
        let before = self.mismatch.take();
        // A volume that lacked its seal and cannot be checked now still counts as lacking it.
        let unchecked = before.iter().flat_map(|before| &before.volumes).filter(|volume| probe.unknown.contains_key(volume));
        let volumes: BTreeSet<u32> =
            unchecked.chain(&probe.unsealed).filter(|volume| !probe.quarantined_volumes.contains(volume)).copied().collect();
        if volumes.is_empty() { self.record_match(probe, others) } else { self.record_mismatch(probe, others, before, volumes) }
    }

    fn record_match(&mut self, probe: &ProbeResult, others: &[Seals]) -> Decision {
        self.seals = Seals::Match;
        // Another zone, or a volume that is not checked yet, may be the first to show that this catalog is a copy.
        let is_undisputed = !others.contains(&Seals::Differ) && probe.unchecked == 0;
        let matches_since = *self.matches_since.get_or_insert(probe.began);
        if is_undisputed && probe.began - matches_since >= OBSERVATION_PERIOD {
            self.is_confirmed = true;
        }
        if self.is_confirmed && is_undisputed { Decision::Own } else { Decision::Observe }
    }

    /// `volumes` lack their recorded seal. `before` is the mismatch that the previous probe found.
    fn record_mismatch(
        &mut self,
        probe: &ProbeResult,
        others: &[Seals],
        before: Option<Mismatch>,
        volumes: BTreeSet<u32>,
    ) -> Decision {
        let now = probe.began;
        let another_differs = others.contains(&Seals::Differ);
        let is_ahead = !probe.ahead.is_disjoint(&volumes) || before.as_ref().is_some_and(|before| before.is_ahead);
        let is_ahead_unrefuted = is_ahead && others.iter().any(|other| *other != Seals::Match);
        // One missed seal can be transient, for example while a volume loads. A gateway that has just started does not wait for a
        // second, because it would commit locators of chunks in the wrong clusters meanwhile.
        let is_mismatch_trusted = before.is_some() || !self.is_confirmed;
        // The catalog is suspected to be the copy in two cases: this zone is ahead of it and the other zones do not both match
        // it, or another zone differs from it too.
        let is_disputed = is_ahead_unrefuted || (another_differs && is_mismatch_trusted);
        let has_grown = before.as_ref().is_some_and(|before| before.has_foreign_writes(&probe.sizes));
        let unchanged_since = match &before {
            Some(before) if !has_grown => before.unchanged_since,
            _ => now,
        };
        let foreign_writes = before.map_or(0, |before| before.foreign_writes) + u32::from(has_grown);
        let is_idle = now - unchanged_since >= OBSERVATION_PERIOD;
        let is_refused = is_ahead || is_disputed;
        let sizes = probe.sizes.clone();
        self.mismatch = Some(Mismatch { volumes, is_ahead, is_refused, sizes, foreign_writes, unchanged_since, is_idle });
        self.seals = Seals::Differ;
        self.matches_since = None;
        if is_refused {
            self.is_confirmed = false;
        }
        if is_idle && !is_disputed {
            Decision::Quarantine
        } else if is_refused {
            Decision::Refuse
        } else {
            Decision::Observe
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Decision::{Observe, Own, Quarantine, Refuse};
    use super::Seals::{Differ, Match, Unknown};
    use super::*;

    /// The state of volume 1.
    #[derive(Clone, Copy, PartialEq)]
    enum Volume {
        Sealed,
        Behind,
        Ahead,
        Unchecked,
        /// It has changed, and no probe has reached it yet.
        Waiting,
    }

    /// Probes every 10 s. Each step has the state of volume 1 and its size.
    fn decisions(ownership: &mut Ownership, others: [Seals; 2], steps: &[(Volume, u64)]) -> Vec<Decision> {
        let start = Instant::now();
        let one_if = |condition: bool| condition.then_some(1).into_iter().collect::<BTreeSet<u32>>();
        let probes = (0..).zip(steps).map(|(step, (volume, size))| ProbeResult {
            began: start + Duration::from_secs(10 * step),
            unverified: None,
            missing: BTreeSet::new(),
            unreadable: BTreeSet::new(),
            unknown: one_if(*volume == Volume::Unchecked).into_iter().map(|volume| (volume, String::new())).collect(),
            quarantined_volumes: BTreeSet::new(),
            ahead: one_if(*volume == Volume::Ahead),
            unsealed: one_if(matches!(volume, Volume::Behind | Volume::Ahead)),
            sizes: BTreeMap::from([(1, *size)]),
            unchecked: usize::from(*volume == Volume::Waiting),
        });
        probes.map(|probe| ownership.decide(&probe, &others)).collect()
    }

    fn at_startup(others: [Seals; 2], steps: &[(Volume, u64)]) -> Vec<Decision> {
        decisions(&mut Ownership::default(), others, steps)
    }

    /// P8.
    #[test]
    fn a_starting_gateway_observes_before_it_deletes() {
        let sealed = [(Volume::Sealed, 1); 4];
        assert_eq!(at_startup([Match, Unknown], &sealed), [Observe, Observe, Observe, Own]);
        assert_eq!(at_startup([Match, Differ], &sealed), [Observe; 4], "the original may not have renewed this seal yet");
        let mut running = Ownership::default();
        running.confirm();
        assert_eq!(decisions(&mut running, [Differ, Match], &sealed), [Observe; 4]);
        assert_eq!(at_startup([Match, Match], &[(Volume::Waiting, 1); 5]), [Observe; 5]);
        assert_eq!(decisions(&mut running, [Match, Match], &[(Volume::Waiting, 1), (Volume::Sealed, 1)]), [Observe, Own]);
        let fresh_copy = [(Volume::Sealed, 1), (Volume::Sealed, 2), (Volume::Ahead, 3), (Volume::Unchecked, 4)];
        assert_eq!(at_startup([Match, Match], &fresh_copy), [Observe, Observe, Refuse, Refuse]);
    }

    /// P8.
    #[test]
    fn a_catalog_that_differs_from_two_zones_never_takes_over_by_itself() {
        assert_eq!(at_startup([Differ, Differ], &[(Volume::Ahead, 1); 5]), [Refuse; 5]);
        assert_eq!(at_startup([Match, Unknown], &[(Volume::Ahead, 1); 5]), [Refuse; 5]);
        // A clone that ran for longer has the higher seal numbers.
        assert_eq!(at_startup([Differ, Unknown], &[(Volume::Behind, 1); 5]), [Refuse; 5]);
        let mut running = Ownership::default();
        running.confirm();
        assert_eq!(decisions(&mut running, [Differ, Match], &[(Volume::Behind, 1); 4]), [Observe, Refuse, Refuse, Refuse]);
        assert!(running.is_idle() && !running.is_confirmed);
    }

    /// L7, P8.
    #[test]
    fn one_differing_zone_is_repaired_unless_another_catalog_uses_it() {
        assert_eq!(at_startup([Match, Unknown], &[(Volume::Behind, 1); 4]), [Observe, Observe, Observe, Quarantine]);
        assert_eq!(at_startup([Match, Match], &[(Volume::Ahead, 1); 4]), [Refuse, Refuse, Refuse, Quarantine]);
        for volume in [Volume::Behind, Volume::Ahead] {
            let mut ownership = Ownership::default();
            let growing = [100, 200, 300, 400, 500].map(|size| (volume, size));
            assert!(!decisions(&mut ownership, [Match, Match], &growing).contains(&Quarantine));
            assert_eq!((ownership.foreign_writes(), ownership.is_idle()), (4, false));
        }
    }

    /// P8.
    #[test]
    fn a_new_volume_without_needles_is_no_write_of_another_catalog() {
        let mut ownership = Ownership::default();
        decisions(&mut ownership, [Differ, Differ], &[0, 0, 8, 8].map(|size| (Volume::Ahead, size)));
        assert_eq!((ownership.foreign_writes(), ownership.is_idle()), (0, true));
    }
}
