//! Probes a cluster: checks that it belongs to this zone, which volumes are online, and whether each still holds its recorded
//! data.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::{StreamExt as _, stream};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::SeaweedZone;
use super::core::{Core, incarnation_of};
use super::format::Fid;
use super::masters::{AssignError, Listing, Server, Volume, too_few_replicas};
use super::record::{ClusterRecord, Mark, Seal, VolumeRecord};
use super::seal::{Sealed, names};
use super::trust::{FailureCounts, Verdict};
use super::verify::{Fresh, mark_quarantined};
use crate::ZoneError;

/// Delay between a failure and the early probe that it triggers.
const EARLY_PROBE_DELAY: Duration = Duration::from_secs(1);

/// The result of a probe.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProbeResult {
    /// When the probe started. All its observations are later than this.
    pub began: Instant,
    /// Why the cluster must not be written to, or `None` if it is verified as this zone's.
    pub unverified: Option<String>,
    /// Volumes that no server has, except those declared lost. Their chunks are unavailable.
    pub missing: BTreeSet<u32>,
    /// Volumes in an unknown state, with the reason: an unresponsive server, an offline replica or erasure coding.
    pub unknown: BTreeMap<u32, String>,
    /// Quarantined volumes.
    pub quarantined_volumes: BTreeSet<u32>,
    /// Volumes with newer seals than the record. The record, and the catalog with it, has been rolled back (P5).
    pub ahead: BTreeSet<u32>,
    /// Volumes that lack their latest seal and are not quarantined, including those that are ahead (P8).
    pub unsealed: BTreeSet<u32>,
    /// The size of each of the incarnation's volumes as the master reports it, whether recorded or not.
    pub sizes: BTreeMap<u32, u64>,
}

/// Which seals a probe renews.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Renewal {
    Nothing,
    /// Those of the volumes that have changed.
    Changed,
    /// Also that of one unchanged volume.
    AtLeastOne,
}

/// A probe's result for one recorded volume.
enum VolumeResult {
    Missing,
    /// It holds at least the recorded data.
    Verified(Box<Verified>),
    /// It cannot be fully verified. Carries the reason and whether any replica returned a seal.
    Unknown(String, bool),
    /// It has lost data. Carries the reason and whether the evidence is conclusive.
    Behind(String, bool),
    Ahead,
}

impl VolumeResult {
    /// Whether a replica returned a recorded seal.
    fn has_seal(&self) -> bool {
        matches!(self, Self::Verified(_) | Self::Unknown(_, true) | Self::Behind(..) | Self::Ahead)
    }
}

struct Verified {
    known: VolumeRecord,
    servers: Vec<Server>,
    copies: usize,
    failures: FailureCounts,
    /// The write position to record. Growth is recorded only with a new seal, or if the volume is read-only.
    mark: Option<Mark>,
    seal: Option<Seal>,
    covered: Vec<Fid>,
}

impl SeaweedZone {
    /// Probes the cluster and updates the cluster record. The result decides which volumes take writes. One gateway per store is
    /// enough to probe with `sealing`. The others record only data loss.
    ///
    /// # Errors
    /// [`ZoneError::Offline`] if no master responds or the record is unavailable. Nothing changes then, and writes stop after
    /// [`super::Settings::probe_age_max`]. [`ZoneError::Full`] if a new incarnation finds no free volume slot.
    pub async fn probe(&self, sealing: bool) -> Result<ProbeResult, ZoneError> {
        self.core.probe(if sealing { Renewal::Changed } else { Renewal::Nothing }).await
    }

    /// Probes with `sealing`, and renews one seal even if no volume has changed. Two such probes delete a seal that every earlier
    /// copy of the cluster record lists, so a gateway on such a copy notices that it is out of date (P8).
    ///
    /// # Errors
    /// As for [`SeaweedZone::probe`].
    pub async fn probe_and_renew(&self) -> Result<ProbeResult, ZoneError> {
        self.core.probe(Renewal::AtLeastOne).await
    }

    /// Waits for `interval`, or less after a server failure. Keeps the assigned volumes verified meanwhile.
    pub async fn wait_for_next_probe(&self, interval: Duration) {
        tokio::select! {
            () = tokio::time::sleep(interval) => {}
            () = async {
                self.core.probe_requested.notified().await;
                tokio::time::sleep(EARLY_PROBE_DELAY).await;
            } => {}
            () = self.core.renew_verifications() => {}
        }
    }

    /// Probes at this interval, and earlier after a server failure. Never returns.
    pub async fn watch(&self, every: Duration, sealing: bool) {
        loop {
            self.wait_for_next_probe(every).await;
            match self.probe(sealing).await {
                Ok(ProbeResult { unverified: Some(why), .. }) => {
                    tracing::warn!(zone = self.core.zone.0, why, "not writing to the zone's SeaweedFS cluster");
                }
                Ok(_) => {}
                Err(error) => tracing::warn!(zone = self.core.zone.0, %error, "cannot probe the zone's SeaweedFS cluster"),
            }
        }
    }

    /// Deletes the collection of the current incarnation. For callers that only tested the cluster.
    ///
    /// # Errors
    /// [`ZoneError::Offline`] if the deletion was incomplete.
    pub async fn remove_incarnation(self) -> Result<(), ZoneError> {
        self.core.volumes.delete_collection(self.core.collection.clone()).await
    }

    /// Stops all writes. Call this when probing ends.
    pub fn close(&self) {
        self.core.closed.store(true, Ordering::SeqCst);
    }

    /// Declares a volume permanently lost. Its chunks then read as missing and are repaired from other zones when they are next
    /// checked. The volume need not be in the cluster record.
    ///
    /// # Errors
    /// [`ZoneError::Offline`] if the record cannot be updated.
    pub async fn decommission(&self, volume: u32) -> Result<(), ZoneError> {
        let declare_lost = |record: &mut ClusterRecord| {
            if let Some(known) = record.volumes.get_mut(&volume) {
                known.quarantine = Some("it was declared lost".to_owned());
            }
            record.declared_lost.insert(volume)
        };
        self.core.record_cache.update(declare_lost).await?;
        self.core.trust.distrust(volume);
        self.core.assignments.avoid_volume(volume);
        Ok(())
    }

    /// Quarantines volumes for a reason that the caller found. Skips volumes that are not in the cluster record.
    ///
    /// # Errors
    /// [`ZoneError::Offline`] if the record cannot be updated.
    pub async fn quarantine(&self, volumes: &BTreeSet<u32>, why: &str) -> Result<(), ZoneError> {
        let quarantine = |record: &mut ClusterRecord| {
            for volume in volumes {
                if let Some(known) = record.volumes.get_mut(volume) {
                    known.quarantine.get_or_insert_with(|| why.to_owned());
                }
            }
        };
        self.core.record_cache.update(quarantine).await
    }

    /// Releases a volume from quarantine, so that it takes writes again. The caller has verified that every chunk expected in it
    /// is either present or no longer referenced.
    ///
    /// # Errors
    /// [`ZoneError::Refused`] if the volume is not quarantined; [`ZoneError::Offline`] if it cannot be sealed or recorded.
    pub async fn release_quarantine(&self, volume: u32) -> Result<(), ZoneError> {
        let core = &self.core;
        core.access().require_full_access()?;
        let recorded = core.record_cache.load().await?;
        let Some(known) = recorded.record.volumes.get(&volume).filter(|known| known.quarantine.is_some()) else {
            return Err(ZoneError::Refused(format!("volume {volume} is not quarantined")));
        };
        if recorded.record.declared_lost.contains(&volume) {
            // Nothing references the volume any more, so only its entry in the list of lost volumes stays.
            return core.record_cache.update(|record| drop(record.volumes.remove(&volume))).await;
        }
        let servers = core.volumes.look_up(volume).await?;
        if servers.len() < known.copies {
            return Err(ZoneError::Offline(too_few_replicas(volume, &servers, known.copies)));
        }
        if core.sealed(volume, &servers, &known.first_seal).await != Sealed::Everywhere {
            return Err(ZoneError::Offline(format!("not all replicas of volume {volume} have its first seal")));
        }
        let marks = core.marks(volume, &servers).await?;
        // A copy of the catalog that recorded one of these must not find the volume unchanged (P8). They are listed before the
        // new seal is recorded, so none of them can become this catalog's latest seal.
        let mut unrecorded = core.seals_in(volume).await?;
        unrecorded.retain(|seal| *seal != known.first_seal && *seal != known.seal);
        let fresh = core.trust.fresh(volume);
        let seal = core.put_seal(volume, &servers).await?;
        let released = core
            .record_cache
            .update(|record| {
                let now =
                    record.volumes.get_mut(&volume).filter(|now| now.seal == known.seal && now.quarantine == known.quarantine);
                now.map(|now| {
                    now.take_seal(seal);
                    now.mark = marks.iter().min().copied().unwrap_or(now.mark);
                    now.quarantine = None;
                })
            })
            .await?;
        if released.is_none() {
            let _ = core.remove(&[seal.fid(volume)]).await;
            return Err(ZoneError::Offline(format!("the record of volume {volume} changed concurrently")));
        }
        core.trust.forget(&fresh);
        let _ = core.remove(&unrecorded.iter().map(|seal| seal.fid(volume)).collect::<Vec<_>>()).await;
        Ok(())
    }
}

impl Core {
    async fn probe(&self, renewal: Renewal) -> Result<ProbeResult, ZoneError> {
        let _probing = self.trust.probing.lock().await;
        let renewal = if self.access().require_full_access().is_ok() { renewal } else { Renewal::Nothing };
        let began = Instant::now();
        let mut recorded = self.record_cache.load().await?;
        let mut listing = self.volumes.list_cluster().await?;
        let mut probed = ProbeResult {
            began,
            unverified: None,
            missing: BTreeSet::new(),
            unknown: BTreeMap::new(),
            quarantined_volumes: BTreeSet::new(),
            ahead: BTreeSet::new(),
            unsealed: BTreeSet::new(),
            sizes: listing.volumes.iter().map(|(volume, found)| (*volume, found.size)).collect(),
        };
        let begins = recorded.record.expected().next().is_none();
        if let Some(why) =
            self.ownership_conflict(&listing, begins).or_else(|| self.access().read_only_reason().filter(|_| begins))
        {
            return Ok(self.unverified(probed, why));
        }
        if begins {
            match self.begin().await? {
                Ok(now) => listing = now,
                Err(why) => return Ok(self.unverified(probed, why)),
            }
            recorded = self.record_cache.seen();
        }
        let unresponsive = Mutex::new(BTreeSet::new());
        let expected: Vec<(u32, VolumeRecord, Option<Volume>)> = recorded
            .record
            .expected()
            .map(|(volume, known)| (volume, known.clone(), listing.volumes.get(&volume).cloned()))
            .collect();
        let (unresponsive, always_renewed) = (&unresponsive, always_renewed(&recorded.record, &listing));
        let seen: Vec<(u32, VolumeResult)> = stream::iter(expected)
            .map(|(volume, known, found)| async move {
                let renewal = if always_renewed == Some(volume) { renewal } else { renewal.min(Renewal::Changed) };
                (volume, self.probe_volume(volume, &known, found.as_ref(), renewal, unresponsive).await)
            })
            .buffer_unordered(self.settings.parallelism.max(1))
            .collect()
            .await;
        if let Some(why) = unverified_reason(&seen, &listing) {
            for (volume, seen) in seen {
                match seen {
                    VolumeResult::Unknown(why, _) => drop(probed.unknown.insert(volume, why)),
                    _ => drop(probed.missing.insert(volume)),
                }
            }
            return Ok(self.unverified(probed, why));
        }
        let present: Vec<u32> = seen.iter().filter(|(_, seen)| seen.has_seal()).map(|(volume, _)| *volume).collect();
        self.inspect_servers(&listing, &present, |server| unresponsive.lock().contains(&server.http)).await;
        self.conclude(probed, &recorded.record, seen).await
    }

    fn unverified(&self, probed: ProbeResult, why: String) -> ProbeResult {
        self.trust.set_verdict(Verdict::Not(why.clone()));
        ProbeResult { unverified: Some(why), ..probed }
    }

    /// Checks the collection names for evidence that the cluster is not this zone's.
    fn ownership_conflict(&self, listing: &Listing, begins: bool) -> Option<String> {
        let incarnations: BTreeSet<_> = listing.collections.iter().filter_map(|name| incarnation_of(self.store, name)).collect();
        let (own, current) = (self.zone, self.incarnation);
        if let Some((_, later)) = incarnations.iter().find(|(zone, incarnation)| *zone == own && *incarnation > current) {
            return Some(format!(
                "the cluster holds chunks of the zone's incarnation {}, but the catalog records {}: the catalog is older than the cluster",
                later.0, current.0
            ));
        }
        // A new zone probes again after it has created its first volumes. Of two zones that start together, the later one sees
        // the other.
        let (other, incarnation) = incarnations.into_iter().find(|(zone, _)| *zone != own && (begins || *zone < own))?;
        Some(format!(
            "the cluster holds volumes of this store's zone number {} (incarnation {}), and two zones on one cluster fail together. \
             Give each zone its own cluster, or remove leftover volumes with SeaweedFS's collection.delete",
            u64::from(other.0) + 1,
            incarnation.0
        ))
    }

    /// Starts an incarnation: has a volume created, checks again for another zone, and only then records the volume.
    async fn begin(&self) -> Result<Result<Listing, String>, ZoneError> {
        let assigned = self.assignments.take(1).await.map_err(|error| match error {
            AssignError::Full(why) => ZoneError::Full(why),
            AssignError::Later(why) | AssignError::NoMaster(why) => ZoneError::Offline(why),
        })?;
        let listing = self.volumes.list_cluster().await?;
        if let Some(why) = self.ownership_conflict(&listing, true) {
            return Ok(Err(why));
        }
        if let Some(why) = self.refusal(assigned.volume, &assigned.servers).await? {
            return Ok(Err(why));
        }
        self.write_first_seal(assigned.volume, &assigned.servers, true).await?;
        Ok(Ok(listing))
    }

    /// Probes one volume. `unresponsive` lists the servers that have already failed in this probe. They are skipped, so that the
    /// probe ends before the verification of the other servers expires.
    async fn probe_volume(
        &self,
        volume: u32,
        known: &VolumeRecord,
        found: Option<&Volume>,
        renewal: Renewal,
        unresponsive: &Mutex<BTreeSet<String>>,
    ) -> VolumeResult {
        let Some(found) = found else { return VolumeResult::Missing };
        if found.erasure_coded {
            let has_seal = self.has_first_seal(volume, known, found).await;
            return VolumeResult::Unknown(format!("volume {volume} is erasure-coded (ec.encode)"), has_seal);
        }
        let servers = &found.servers;
        let copies = usize::try_from(found.copies).unwrap_or(usize::MAX).max(1);
        if servers.is_empty() || servers.len() < copies {
            return VolumeResult::Unknown(too_few_replicas(volume, servers, copies), false);
        }
        if let Some(server) = servers.iter().find(|server| unresponsive.lock().contains(&server.http)) {
            return VolumeResult::Unknown(format!("{} did not respond to this probe", server.http), false);
        }
        let failures = self.failures(servers);
        let marks = match self.marks(volume, servers).await {
            Ok(marks) => marks,
            Err(error) => {
                let failed = self.failures(servers).into_iter().filter(|(server, count)| failures.get(server) != Some(count));
                unresponsive.lock().extend(failed.map(|(server, _)| server));
                return VolumeResult::Unknown(error.to_string(), false);
            }
        };
        let before = self.sealed(volume, servers, &known.seal).await;
        if before != Sealed::Everywhere {
            return self.without_seal(volume, known, servers, before).await;
        }
        if known.quarantine.is_some() {
            return VolumeResult::Unknown(format!("volume {volume} is quarantined"), true);
        }
        if marks.iter().all(|mark| mark.is_behind(known.mark)) {
            let (now, then) = (marks.iter().max().map_or(0, |mark| mark.bytes), known.mark.bytes);
            return VolumeResult::Behind(format!("it ends at byte {now}, but byte {then} was durable"), true);
        }
        match self.check_recent_writes(volume, servers, &failures).await {
            Fresh::There => {}
            Fresh::Lost(why) => return VolumeResult::Behind(why, true),
            Fresh::Unknown(why) => return VolumeResult::Unknown(why, true),
        }
        // First seals are never deleted, so a record that has no others cannot be outdated by a missing seal (P8).
        if marks.iter().any(|mark| *mark != known.mark)
            && self.record_cache.seen().record.expected().all(|(_, known)| known.seal == known.first_seal)
        {
            match self.has_newer_seals(volume).await {
                Ok(true) => return VolumeResult::Ahead,
                Ok(false) => {}
                Err(error) => return VolumeResult::Unknown(error.to_string(), true),
            }
        }
        let mut verified = Box::new(Verified {
            known: known.clone(),
            servers: servers.clone(),
            copies,
            failures,
            mark: None,
            seal: None,
            covered: Vec::new(),
        });
        let moved = names(servers) != known.servers;
        let sealing = renewal != Renewal::Nothing;
        if moved || renewal == Renewal::AtLeastOne || marks.iter().any(|mark| *mark != known.mark) {
            // A server does not sync a volume that it has copied. The replica counts only after a sync.
            if let Err(error) = self.sync(volume, servers).await {
                return VolumeResult::Unknown(error.to_string(), true);
            }
            if sealing && found.read_only {
                verified.mark = marks.iter().min().copied();
            } else if sealing {
                return self.reseal(volume, verified).await;
            }
        }
        VolumeResult::Verified(verified)
    }

    /// Seals a volume that has grown. Checks the recorded seal again after writing the new one: a volume that lost data before
    /// the new seal would lack the old one.
    async fn reseal(&self, volume: u32, mut verified: Box<Verified>) -> VolumeResult {
        let (known, servers) = (verified.known.clone(), verified.servers.clone());
        let covered = self.trust.fresh(volume);
        if let Some(previous) = known.previous {
            let _ = self.remove(&[previous.fid(volume)]).await;
        }
        let Ok(seal) = self.put_seal(volume, &servers).await else {
            return VolumeResult::Verified(verified);
        };
        match self.sealed(volume, &servers, &known.seal).await {
            Sealed::Everywhere => {}
            other => return self.without_seal(volume, &known, &servers, other).await,
        }
        match self.marks(volume, &servers).await {
            Ok(marks) => {
                (verified.mark, verified.seal, verified.covered) = (marks.into_iter().min(), Some(seal), covered);
                VolumeResult::Verified(verified)
            }
            Err(error) => VolumeResult::Unknown(error.to_string(), true),
        }
    }

    /// Classifies a volume whose latest seal is not in all replicas.
    async fn without_seal(&self, volume: u32, known: &VolumeRecord, servers: &[Server], sealed: Sealed) -> VolumeResult {
        if let Sealed::Partly(there, why) = sealed {
            return VolumeResult::Unknown(why, there > 0);
        }
        match self.sealed(volume, servers, &known.first_seal).await {
            // This is another volume with the same number, so the recorded one is missing.
            Sealed::Nowhere => return VolumeResult::Missing,
            Sealed::Partly(0, why) => return VolumeResult::Unknown(why, false),
            Sealed::Everywhere | Sealed::Partly(..) => {}
        }
        match self.has_newer_seals(volume).await {
            Ok(true) => VolumeResult::Ahead,
            Ok(false) => VolumeResult::Behind("its latest seal is missing".to_owned(), false),
            Err(error) => VolumeResult::Unknown(error.to_string(), true),
        }
    }

    /// Whether a volume has a seal that no gateway of this catalog can have written yet.
    async fn has_newer_seals(&self, volume: u32) -> Result<bool, ZoneError> {
        let seals = self.seals_in(volume).await?;
        let revision = self.record_cache.load().await?.revision;
        // Another gateway may be writing a seal for the next revision right now.
        Ok(seals.iter().any(|seal| seal.number > revision + 1))
    }

    /// Saves a probe's results and enables writes to the verified volumes. The results refer to the record at the start of the
    /// probe. A volume that was sealed or released since is left to the next probe.
    async fn conclude(
        &self,
        mut probed: ProbeResult,
        recorded: &ClusterRecord,
        seen: Vec<(u32, VolumeResult)>,
    ) -> Result<ProbeResult, ZoneError> {
        let mut verified = Vec::new();
        let mut behind = Vec::new();
        let mut missed = self.trust.missed.lock().clone();
        let has_full_access = self.access().require_full_access().is_ok();
        for (volume, seen) in seen {
            match seen {
                VolumeResult::Verified(found) => {
                    missed.remove(&volume);
                    verified.push((volume, found));
                    continue;
                }
                VolumeResult::Missing => drop(probed.missing.insert(volume)),
                VolumeResult::Unknown(why, _) => drop(probed.unknown.insert(volume, why)),
                VolumeResult::Ahead => {
                    probed.ahead.insert(volume);
                    probed.unsealed.insert(volume);
                }
                // One miss can be transient, for example while a volume loads. Two in a row are not.
                VolumeResult::Behind(why, is_conclusive) if is_conclusive || (has_full_access && missed.contains(&volume)) => {
                    behind.push((volume, why));
                }
                VolumeResult::Behind(why, _) => {
                    if missed.insert(volume) || has_full_access {
                        self.probe_requested.notify_one();
                    }
                    probed.unsealed.insert(volume);
                    probed.unknown.insert(volume, why);
                }
            }
            self.trust.distrust(volume);
        }
        let applied = self
            .record_cache
            .update(|record| {
                for (volume, why) in &behind {
                    if let Some(known) = recorded.volumes.get(volume) {
                        mark_quarantined(record, *volume, known, why);
                    }
                }
                verified
                    .iter()
                    .filter(|(volume, found)| apply_result(record, *volume, found))
                    .map(|(volume, _)| *volume)
                    .collect::<BTreeSet<u32>>()
            })
            .await?;
        for (volume, found) in verified {
            if applied.contains(&volume) {
                self.trust.forget(&found.covered);
                self.trust.trust(volume, found.failures);
            } else if let Some(seal) = found.seal {
                // Another gateway sealed it in the meantime. The next write checks that seal first.
                self.trust.distrust(volume);
                let _ = self.remove(&[seal.fid(volume)]).await;
            }
        }
        for (volume, why) in behind {
            tracing::error!(
                volume,
                why,
                "a volume has lost durable data and is quarantined: it takes no writes until its chunks are verified"
            );
        }
        *self.trust.missed.lock() = missed;
        let now = self.record_cache.seen();
        probed.quarantined_volumes =
            now.record.expected().filter(|(_, known)| known.quarantine.is_some()).map(|(volume, _)| volume).collect();
        // A seal is also missing if another gateway has replaced it during this probe.
        let seal_of = |record: &ClusterRecord, volume: &u32| record.volumes.get(volume).map(|known| known.seal);
        probed.unsealed.retain(|volume| {
            !probed.quarantined_volumes.contains(volume) && seal_of(&now.record, volume) == seal_of(recorded, volume)
        });
        self.trust.set_verdict(Verdict::Own(probed.began));
        Ok(probed)
    }
}

/// The volume whose seal is renewed even if it has not changed. It is the oldest suitable one, which most copies of the record
/// list. A first seal is never deleted, so a volume that has no other reveals nothing to a copy.
fn always_renewed(recorded: &ClusterRecord, listing: &Listing) -> Option<u32> {
    let is_writable = |volume: &u32, known: &VolumeRecord| {
        let found = listing.volumes.get(volume);
        known.quarantine.is_none()
            && found.is_some_and(|found| {
                !found.read_only
                    && !found.erasure_coded
                    && found.servers.len() >= known.copies
                    && (listing.volume_bytes_max == 0 || found.size < listing.volume_bytes_max)
            })
    };
    let writable = recorded.expected().filter(|(volume, known)| is_writable(volume, known));
    writable
        .min_by_key(|(volume, known)| (known.seal == known.first_seal, known.first_seal.number, *volume))
        .map(|(volume, _)| volume)
}

/// Why the cluster cannot be verified as this zone's. One volume with a recorded seal is enough to verify it.
fn unverified_reason(seen: &[(u32, VolumeResult)], listing: &Listing) -> Option<String> {
    if seen.iter().any(|(_, seen)| seen.has_seal()) {
        return None;
    }
    if listing.servers.is_empty() {
        return Some("the cluster's master knows no volume server".to_owned());
    }
    if let Some(why) = seen.iter().find_map(|(_, seen)| if let VolumeResult::Unknown(why, _) = seen { Some(why) } else { None }) {
        return Some(format!("no volume of the cluster can be checked: {why}"));
    }
    Some(format!(
        "the cluster has none of its {} recorded volumes: all its volume servers are offline, or it is another cluster",
        seen.len()
    ))
}

/// Applies a probe's result for a volume if its record has not changed since. Returns whether it did.
fn apply_result(record: &mut ClusterRecord, volume: u32, found: &Verified) -> bool {
    let declared_lost = record.declared_lost.contains(&volume);
    let Some(known) =
        record.volumes.get_mut(&volume).filter(|known| known.seal == found.known.seal && known.quarantine.is_none())
    else {
        return false;
    };
    if declared_lost {
        return false;
    }
    if let Some(mark) = found.mark {
        known.servers = names(&found.servers);
        known.copies = found.copies;
        known.mark = mark;
    }
    if let Some(seal) = found.seal {
        known.take_seal(seal);
    }
    true
}
