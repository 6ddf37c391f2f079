//! Selects the volumes that a probe checks, and remembers the results of earlier checks (L13, ADR 41). No I/O.
//!
//! A probe checks the volumes that are in use, a *sample* volume of some servers, the suspect volumes, and the next volumes of a
//! *cycle* over all volumes. A *lapse* means that no probe has recently verified the cluster, so changes may have been missed.
//!
//! Only [`Schedule::take_listing`] visits every volume, and a healthy zone needs that once in a cycle over all volumes. The
//! average work of a probe therefore does not depend on the size of the zone.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;

use super::masters::{Listing, Server, Volume};
use super::probe::ProbeResult;
use super::record::{ClusterRecord, Mark, Seal, VersionedRecord, VolumeRecord};
use super::seal::names;
use super::trust::FailureCounts;

/// A probe takes this many times `Settings::volumes_per_probe` from each list of suspect volumes.
const SUSPECTS_FACTOR: usize = 4;
/// While a server is being drained, the zone is listed after this many probes, to find volumes that were moved to the server.
const DRAIN_LISTING_PROBES: usize = 6;
/// How many servers' samples a probe checks in full. Each other server gets one request, and a later probe checks its sample.
const SAMPLES_PER_PROBE: usize = 32;

/// Why a volume was not verified at its last check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Finding {
    Missing,
    /// Its seals cannot be read.
    Unreadable,
    /// None of its servers responds for it, for this reason.
    Unavailable(String),
    /// It could not be verified for this reason, but it can be read.
    Unknown(String),
    /// It lacks this seal, for this reason.
    Behind(Seal, String),
    /// It lacks this seal and has newer ones.
    Ahead(Seal),
}

#[derive(Default)]
pub struct Schedule {
    per_probe: usize,
    /// The last listing, with the locations that later lookups have found.
    pub listing: Listing,
    /// The volume whose seal is renewed even if it has not changed (P8).
    pub always_renewed: Option<u32>,
    /// One volume of each server.
    samples: BTreeMap<Server, u32>,
    /// The position of the first sample to check. `None` after a lapse, when all are checked.
    next_sample: Option<usize>,
    is_listing_requested: bool,
    /// See [`VersionedRecord::reloads`].
    reloads: u64,
    /// When the last probe began, if it verified the cluster.
    verified: Option<Instant>,
    /// The volume at which the cycle continues.
    next_in_cycle: u32,
    /// The number of volumes that the cycle has checked since the listing.
    checked_since_listing: usize,
    findings: BTreeMap<u32, Finding>,
    /// The finding from which the next probe continues.
    next_finding: u32,
    /// Volumes that have changed while this process was not probing.
    unchecked: BTreeSet<u32>,
    /// Other volumes that may have changed.
    backlog: BTreeSet<u32>,
    failures: FailureCounts,
    /// Whether the last probe verified a volume that had a finding.
    is_recovering: bool,
}

impl Schedule {
    /// The cycle starts at a `random` volume, so that gateways check different ones.
    pub fn new(per_probe: usize, random: u64) -> Self {
        Self { per_probe: per_probe.max(1), next_in_cycle: random as u32, ..Self::default() }
    }

    /// Starts a probe. Returns whether this process may have missed changes, because no probe has just verified the cluster.
    pub fn begin(&mut self, now: Instant, age_max: Duration) -> bool {
        self.is_recovering = false;
        let has_lapsed = self.verified.take().is_none_or(|verified| now - verified > age_max);
        let next_sample = (self.next_sample.unwrap_or(0) + SAMPLES_PER_PROBE) % self.samples.len().max(1);
        self.next_sample = if has_lapsed { None } else { Some(next_sample) };
        has_lapsed
    }

    /// Ends a probe that has verified the cluster.
    pub fn finish(&mut self, recorded: &VersionedRecord, began: Instant) {
        let last = self.in_turn(recorded).last();
        self.next_in_cycle = last.map_or(0, |volume| volume.wrapping_add(1));
        self.checked_since_listing += self.per_probe;
        let last = from_around(&self.findings, self.next_finding).take(self.suspects_max()).last();
        self.next_finding = last.map_or(0, |volume| volume.wrapping_add(1));
        let is_expected = |volume: &u32| recorded.record.expected_volume(*volume).is_some();
        self.findings.retain(|volume, _| is_expected(volume));
        self.unchecked.retain(is_expected);
        self.backlog.retain(is_expected);
        self.verified = Some(began);
    }

    pub fn request_listing(&mut self) {
        self.is_listing_requested = true;
    }

    pub fn needs_listing(&self, recorded: &VersionedRecord) -> bool {
        let record = &recorded.record;
        let is_closed = |volume| recorded.closed_volumes.contains(&volume) || record.expected_volume(volume).is_none();
        let is_draining = self.listing.servers.iter().any(|server| record.draining.contains(&server.http));
        let is_due_for_drain = is_draining && self.checked_since_listing >= DRAIN_LISTING_PROBES * self.per_probe;
        let has_cycle_ended = self.checked_since_listing >= record.volumes.size();
        let is_due = self.is_listing_requested || is_due_for_drain || has_cycle_ended;
        let is_outdated = recorded.reloads != self.reloads || self.always_renewed.is_some_and(is_closed);
        // Every probe lists a zone whose record has format 1, or has no volume yet.
        is_due || is_outdated || !recorded.has_entries() || record.expected().next().is_none()
    }

    /// Whether one probe is too little to check the volumes that have changed while this process was not probing.
    pub fn is_catching_up(&self) -> bool {
        self.unchecked.len() > self.suspects_max()
    }

    /// Whether the next probe should not wait for its interval.
    pub fn has_backlog(&self) -> bool {
        !self.unchecked.is_empty()
            || !self.backlog.is_empty()
            || (self.is_recovering && self.findings.len() > self.suspects_max())
    }

    /// Schedules all volumes of the servers that have failed since the last call. They may have returned with less data.
    pub fn note_failures(&mut self, failures: FailureCounts) {
        let has_failed = |server: &Server| {
            failures.get(&server.http).is_some_and(|count| count != self.failures.get(&server.http).unwrap_or(&0))
        };
        let failed: BTreeSet<&Server> = self.listing.servers.iter().filter(|server| has_failed(server)).collect();
        if !failed.is_empty() {
            let on_failed =
                self.listing.volumes.iter().filter(|(_, found)| found.servers.iter().any(|server| failed.contains(server)));
            // The volumes of a server that stays down have findings, and are checked in their turn.
            self.backlog.extend(on_failed.map(|(volume, _)| *volume).filter(|volume| !self.findings.contains_key(volume)));
        }
        self.failures.extend(failures);
    }

    /// Schedules the volumes that differ from the record. `has_lapsed` means that another catalog may have changed them (P8).
    pub fn take_listing(&mut self, listing: Listing, recorded: &VersionedRecord, has_lapsed: bool) {
        let is_reloaded = self.reloads != recorded.reloads;
        self.reloads = recorded.reloads;
        for (volume, known) in recorded.record.expected() {
            let earlier = if is_reloaded { None } else { self.listing.volumes.get(&volume) };
            let Some(found) = listing.volumes.get(&volume) else {
                self.findings.insert(volume, Finding::Missing);
                continue;
            };
            if earlier.is_none() && self.findings.get(&volume) == Some(&Finding::Missing) {
                self.findings.remove(&volume);
                self.backlog.insert(volume);
            }
            if differs(known, found, earlier) && !self.findings.contains_key(&volume) {
                let queue = if has_lapsed || is_reloaded { &mut self.unchecked } else { &mut self.backlog };
                queue.insert(volume);
            }
        }
        self.always_renewed = always_renewed(&recorded.record, &listing);
        self.samples = samples(&recorded.record, &listing);
        let end = recorded.record.volumes.last().map_or(1, |(last, _)| last.saturating_add(1));
        self.listing = listing;
        self.is_listing_requested = false;
        self.next_in_cycle %= end;
        self.checked_since_listing = 0;
    }

    /// Applies a lookup of the `due` volumes. Returns `false` if one has disappeared, which only a listing can explain.
    pub fn relocate(&mut self, record: &ClusterRecord, due: &[u32], mut located: BTreeMap<u32, Vec<Server>>) -> bool {
        for volume in due {
            let Some(servers) = located.remove(volume) else {
                // A lookup omits the erasure-coded volumes, and those that the listing lacked already.
                let is_explained = match self.listing.volumes.get(volume) {
                    Some(listed) => listed.erasure_coded,
                    None => self.findings.contains_key(volume),
                };
                if is_explained {
                    continue;
                }
                return false;
            };
            for server in &servers {
                if self.samples.contains_key(server) {
                    continue;
                }
                self.samples.insert(server.clone(), *volume);
                if !self.listing.servers.contains(server) {
                    // Only a listing shows how much room the server has.
                    self.is_listing_requested = true;
                    self.listing.servers.push(server.clone());
                }
            }
            let copies = record.volumes.get(volume).map_or(1, |known| known.copies as u64);
            if let Some(listed) = self.listing.volumes.get_mut(volume) {
                listed.servers = servers;
            } else {
                // The volume was adopted after the listing.
                self.always_renewed.get_or_insert(*volume);
                self.listing.volumes.insert(*volume, Volume { servers, copies, ..Volume::default() });
            }
        }
        true
    }

    /// The volumes to check now, in order.
    pub fn due(&self, recorded: &VersionedRecord, in_use: Vec<u32>) -> Vec<u32> {
        let most = self.suspects_max();
        let mut due = BTreeSet::from_iter(in_use);
        due.extend(self.always_renewed);
        match self.next_sample {
            Some(first) => {
                let count = SAMPLES_PER_PROBE.min(self.samples.len());
                due.extend(self.samples.values().cycle().skip(first).take(count));
            }
            None => due.extend(self.samples.values()),
        }
        due.extend(self.unchecked.iter().take(most));
        due.extend(self.backlog.iter().take(most));
        due.extend(from_around(&self.findings, self.next_finding).take(most));
        due.extend(self.in_turn(recorded));
        due.into_iter().filter(|volume| recorded.record.expected_volume(*volume).is_some()).collect()
    }

    /// The samples that are not `due` and have no finding.
    pub fn other_samples(&self, record: &ClusterRecord, due: &[u32]) -> BTreeMap<Server, u32> {
        let mut samples = self.samples.clone();
        samples.retain(|_, volume| {
            due.binary_search(volume).is_err() && !self.findings.contains_key(volume) && record.expected_volume(*volume).is_some()
        });
        samples
    }

    /// Schedules samples that were unavailable or shorter than recorded. They may have moved, so the zone is listed too.
    pub fn suspect_samples(&mut self, volumes: Vec<u32>) {
        self.is_listing_requested |= !volumes.is_empty();
        self.backlog.extend(volumes);
    }

    /// The next volumes of the cycle. With a record of format 1, gateways write without announcements, so this is every volume.
    fn in_turn<'a>(&self, recorded: &'a VersionedRecord) -> impl Iterator<Item = u32> + use<'a> {
        let volumes = &recorded.record.volumes;
        let first = self.next_in_cycle;
        let count = if recorded.has_entries() { self.per_probe } else { usize::MAX };
        volumes.range(first..).chain(volumes.range(..first)).map(|(volume, _)| *volume).take(count)
    }

    fn suspects_max(&self) -> usize {
        self.per_probe.saturating_mul(SUSPECTS_FACTOR)
    }

    /// Records the result of a check.
    pub fn record(&mut self, volume: u32, finding: Option<Finding>) {
        self.unchecked.remove(&volume);
        self.backlog.remove(&volume);
        if let Some(finding) = finding {
            let is_new = self.findings.insert(volume, finding).is_none();
            self.is_listing_requested |= is_new && self.always_renewed == Some(volume);
        } else {
            self.is_recovering |= self.findings.remove(&volume).is_some();
        }
    }

    /// The finding for a volume that could not be verified. The volume counts as readable if a server has returned one of its
    /// seals, or if only some of its replicas are offline.
    pub fn inconclusive(&self, volume: u32, why: String, has_seal: bool) -> Finding {
        let is_partly_online = |found: &Volume| !found.servers.is_empty() && (found.servers.len() as u64) < found.copies;
        if has_seal || self.listing.volumes.get(&volume).is_some_and(is_partly_online) {
            Finding::Unknown(why)
        } else {
            Finding::Unavailable(why)
        }
    }

    /// The volumes that could not be read at their last check.
    pub fn unavailable(&self) -> impl Iterator<Item = u32> {
        let findings = self.findings.iter();
        findings.filter(|(_, finding)| matches!(finding, Finding::Missing | Finding::Unavailable(_))).map(|(volume, _)| *volume)
    }

    /// The state of the zone according to the latest checks.
    pub fn report(&self, began: Instant, recorded: &VersionedRecord, is_listing_current: bool) -> ProbeResult {
        let record = &recorded.record;
        let mut probed = ProbeResult::empty(began);
        let is_quarantined = |volume: &u32| record.expected_volume(*volume).is_some_and(|known| known.quarantine.is_some());
        probed.quarantined_volumes = recorded.closed_volumes.iter().copied().filter(is_quarantined).collect();
        for (volume, finding) in &self.findings {
            let Some(known) = record.expected_volume(*volume) else { continue };
            match finding {
                Finding::Missing => drop(probed.missing.insert(*volume)),
                Finding::Unreadable => drop(probed.unreadable.insert(*volume)),
                Finding::Unavailable(why) | Finding::Unknown(why) | Finding::Behind(_, why) => {
                    probed.unknown.insert(*volume, why.clone());
                }
                Finding::Ahead(_) => drop(probed.ahead.insert(*volume)),
            }
            // The missing seal must still be the latest one, because another gateway may have replaced it since the check began.
            if matches!(finding, Finding::Behind(seal, _) | Finding::Ahead(seal) if *seal == known.seal)
                && known.quarantine.is_none()
            {
                probed.unsealed.insert(*volume);
            }
        }
        if is_listing_current {
            probed.sizes = self.listing.volumes.iter().map(|(volume, found)| (*volume, found.size)).collect();
        }
        ProbeResult { unchecked: self.unchecked.len(), ..probed }
    }
}

/// The keys from `first` on, and then those before it.
fn from_around(findings: &BTreeMap<u32, Finding>, first: u32) -> impl Iterator<Item = u32> {
    findings.range(first..).chain(findings.range(..first)).map(|(volume, _)| *volume)
}

/// Whether a listed volume needs a check: it is shorter than recorded, or it matches neither the record nor the `earlier`
/// listing.
fn differs(known: &VolumeRecord, found: &Volume, earlier: Option<&Volume>) -> bool {
    let mark_of = |volume: &Volume| Mark { revision: volume.revision, bytes: volume.size };
    let mark = mark_of(found);
    let servers = names(&found.servers);
    let is_recorded = mark == known.mark && servers == known.servers && !found.erasure_coded;
    let is_as_before = |earlier: &Volume| {
        mark_of(earlier) == mark && names(&earlier.servers) == servers && earlier.erasure_coded == found.erasure_coded
    };
    mark.is_behind(known.mark) || (!is_recorded && !earlier.is_some_and(is_as_before))
}

/// For each server, the volume that shows its kind of index best: the newest writable one.
fn samples(record: &ClusterRecord, listing: &Listing) -> BTreeMap<Server, u32> {
    let mut best: BTreeMap<&Server, (bool, u32)> = BTreeMap::new();
    for (volume, found) in listing.volumes.iter().filter(|(volume, _)| record.expected_volume(**volume).is_some()) {
        for server in &found.servers {
            let best = best.entry(server).or_default();
            *best = (!found.read_only, *volume).max(*best);
        }
    }
    best.into_iter().map(|(server, (_, volume))| (server.clone(), volume)).collect()
}

/// The volume whose seal is renewed even if it has not changed, so that a copy of the catalog finds its recorded seal missing.
/// The oldest writable volume is chosen, because most copies of the record list it. Volumes that have only their first seal come
/// last: a first seal is never deleted, so a copy would notice nothing.
fn always_renewed(recorded: &ClusterRecord, listing: &Listing) -> Option<u32> {
    let is_writable = |volume: &u32, known: &VolumeRecord| {
        let Some(found) = listing.volumes.get(volume) else { return false };
        let is_closed = known.quarantine.is_some() || recorded.is_draining(known);
        let takes_writes = !found.read_only && !found.erasure_coded && found.servers.len() >= known.copies;
        let has_room = listing.volume_bytes_max == 0 || found.size < listing.volume_bytes_max;
        !is_closed && takes_writes && has_room
    };
    let writable = recorded.expected().filter(|(volume, known)| is_writable(volume, known));
    writable
        .min_by_key(|(volume, known)| (known.seal == known.first_seal, known.first_seal.number, *volume))
        .map(|(volume, _)| volume)
}
