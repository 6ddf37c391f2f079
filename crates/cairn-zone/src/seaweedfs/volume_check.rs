//! Checks that one volume still holds its recorded data, and renews its seal (L7).

use std::collections::BTreeSet;

use parking_lot::Mutex;

use super::core::Core;
use super::format::Fid;
use super::masters::{Server, Volume, too_few_replicas};
use super::quarantine::SEAL_MISSING;
use super::record::{ClusterRecord, Mark, Seal, VolumeRecord};
use super::seal::{Sealed, names};
use super::trust::FailureCounts;
use super::verify::Fresh;
use crate::ZoneError;

/// Which seals a probe renews.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Renewal {
    Nothing,
    /// The seals of the volumes that have changed.
    Changed,
    /// Like `Changed`, and also the seal of one volume even if it has not changed.
    AtLeastOne,
}

/// A probe's result for one recorded volume.
pub enum VolumeResult {
    Missing,
    /// Its server responds, but cannot read its seals.
    Unreadable,
    /// It holds at least the recorded data.
    Verified(Box<Verified>),
    /// It cannot be fully verified. Carries the reason and whether any replica returned a seal.
    Unknown(String, bool),
    /// It has lost data. Carries the reason and whether the evidence is conclusive.
    Behind(String, bool),
    /// It has seals that are newer than the cluster record (P8).
    Ahead,
}

pub fn quarantine_reason(volume: u32) -> String {
    format!("volume {volume} is quarantined")
}

impl VolumeResult {
    /// Whether a replica returned a recorded seal.
    pub fn has_seal(&self) -> bool {
        matches!(self, Self::Verified(_) | Self::Unknown(_, true) | Self::Behind(..) | Self::Ahead)
    }
}

pub struct Verified {
    known: VolumeRecord,
    servers: Vec<Server>,
    copies: usize,
    pub failures: FailureCounts,
    /// The write position to record. Growth is recorded only with a new seal, or if the volume is read-only.
    mark: Option<Mark>,
    /// The new seal, if the probe has written one.
    pub seal: Option<Seal>,
    /// This process's recent chunks that the new `seal` covers.
    pub covered: Vec<Fid>,
    /// Whether the volume has changes that neither the record nor `mark` covers.
    pub is_unsealed: bool,
    /// Whether the volume refused a seal although no new listing calls it read-only.
    pub has_refused_seal: bool,
}

impl Core {
    /// Probes one volume. `unresponsive` lists the servers that have already failed in this probe. They are skipped, so that the
    /// probe ends before the verification of the other servers expires. `is_current` says whether `found` is from a new listing.
    pub async fn probe_volume(
        &self,
        volume: u32,
        known: &VolumeRecord,
        found: Option<&Volume>,
        is_current: bool,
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
            return VolumeResult::Unknown(quarantine_reason(volume), true);
        }
        if marks.iter().all(|mark| mark.is_behind(known.mark)) {
            let length = marks.iter().max().map_or(0, |mark| mark.bytes);
            let recorded_length = known.mark.bytes;
            return VolumeResult::Behind(format!("it ends at byte {length}, but byte {recorded_length} was durable"), true);
        }
        match self.check_recent_writes(volume, servers, &failures).await {
            Fresh::There => {}
            Fresh::Lost(why) => return VolumeResult::Behind(why, true),
            Fresh::Unknown(why) => return VolumeResult::Unknown(why, true),
        }
        let has_changed = marks.iter().any(|mark| *mark != known.mark);
        // A missing seal normally reveals an outdated record (P8). First seals are never deleted, so if the record has only first
        // seals, the probe must look for newer seals instead.
        if has_changed && self.record_cache.seen().record.expected().all(|(_, known)| known.seal == known.first_seal) {
            match self.has_newer_seals(volume).await {
                Ok(true) => return VolumeResult::Ahead,
                Ok(false) => {}
                Err(error) => return VolumeResult::Unknown(error.to_string(), true),
            }
        }
        let verified = Box::new(Verified {
            known: known.clone(),
            servers: servers.clone(),
            copies,
            failures,
            mark: None,
            seal: None,
            covered: Vec::new(),
            is_unsealed: marks.iter().min() != Some(&known.mark),
            has_refused_seal: false,
        });
        let has_moved = names(servers) != known.servers;
        let needs_seal = has_changed || has_moved || renewal == Renewal::AtLeastOne;
        if !needs_seal {
            return VolumeResult::Verified(verified);
        }
        // A server does not sync a volume that it has copied. The replica counts only after a sync.
        if let Err(error) = self.sync(volume, servers).await {
            return VolumeResult::Unknown(error.to_string(), true);
        }
        if renewal == Renewal::Nothing {
            return VolumeResult::Verified(verified);
        }
        // An older listing may call a volume read-only that takes writes again.
        let is_read_only = found.read_only && is_current;
        self.record_changes(volume, verified, &marks, is_read_only).await
    }

    /// Covers a volume's changes with a new seal. A read-only volume takes none, so only its position is recorded.
    async fn record_changes(&self, volume: u32, mut verified: Box<Verified>, marks: &[Mark], is_read_only: bool) -> VolumeResult {
        if is_read_only {
            verified.mark = marks.iter().min().copied();
        } else {
            verified = match self.reseal_in_time(volume, verified).await {
                VolumeResult::Verified(verified) => verified,
                other => return other,
            };
            verified.has_refused_seal = verified.seal.is_none();
        }
        if verified.mark.is_some() {
            verified.is_unsealed = false;
        }
        VolumeResult::Verified(verified)
    }

    /// Like [`Core::reseal`], with a timeout if one of the servers is slow. A seal takes five syncs. On a very slow server they
    /// would delay the probe until the whole zone stops taking writes.
    async fn reseal_in_time(&self, volume: u32, verified: Box<Verified>) -> VolumeResult {
        let Some(slow) = verified.servers.iter().find(|server| self.health.is_avoided(&server.http)) else {
            return self.reseal(volume, verified).await;
        };
        let late = VolumeResult::Unknown(format!("{} is too slow to write a seal", slow.http), true);
        tokio::time::timeout(self.settings.request_timeout * 5 / 4, self.reseal(volume, verified)).await.unwrap_or(late)
    }

    /// Seals a volume that has grown. Checks the recorded seal again after writing the new one: a volume that lost data before
    /// the new seal would lack the old one.
    async fn reseal(&self, volume: u32, mut verified: Box<Verified>) -> VolumeResult {
        let known = verified.known.clone();
        let servers = verified.servers.clone();
        let covered = self.trust.fresh(volume);
        if let Some(previous) = known.previous {
            let _ = self.remove(&[previous.fid(volume)]).await;
        }
        // The volume is still verified without a new seal. The caller notes that the volume has refused the seal.
        let Ok(seal) = self.put_seal(volume, &servers).await else {
            return VolumeResult::Verified(verified);
        };
        match self.sealed(volume, &servers, &known.seal).await {
            Sealed::Everywhere => {}
            other => return self.without_seal(volume, &known, &servers, other).await,
        }
        match self.marks(volume, &servers).await {
            Ok(marks) => {
                verified.mark = marks.into_iter().min();
                verified.seal = Some(seal);
                verified.covered = covered;
                VolumeResult::Verified(verified)
            }
            Err(error) => VolumeResult::Unknown(error.to_string(), true),
        }
    }

    /// Classifies a volume whose latest seal is not in all replicas.
    async fn without_seal(&self, volume: u32, known: &VolumeRecord, servers: &[Server], sealed: Sealed) -> VolumeResult {
        if let Sealed::Partly(holders, why) = sealed {
            return VolumeResult::Unknown(why, holders > 0);
        }
        match self.sealed(volume, servers, &known.first_seal).await {
            // This is another volume with the same number, so the recorded one is missing.
            Sealed::Nowhere => return VolumeResult::Missing,
            Sealed::Partly(0, why) => return VolumeResult::Unknown(why, false),
            Sealed::Unreadable(_) => return VolumeResult::Unreadable,
            Sealed::Everywhere | Sealed::Partly(..) => {}
        }
        // An unreadable seal is conclusive evidence of data loss: another catalog deletes seals, but cannot corrupt one (P8).
        if let Sealed::Unreadable(why) = sealed {
            return match known.quarantine {
                Some(_) => VolumeResult::Unknown(quarantine_reason(volume), true),
                None => VolumeResult::Behind(format!("its latest seal is unreadable: {why}"), true),
            };
        }
        match self.has_newer_seals(volume).await {
            Ok(true) => VolumeResult::Ahead,
            Ok(false) => VolumeResult::Behind(SEAL_MISSING.to_owned(), false),
            Err(error) => VolumeResult::Unknown(error.to_string(), true),
        }
    }

    /// Whether a volume has a seal that no gateway of this catalog can have written yet.
    pub async fn has_newer_seals(&self, volume: u32) -> Result<bool, ZoneError> {
        let seals = self.seals_in(volume).await?;
        let next = self.record_cache.load().await?.next_seal_number();
        // Another gateway may be writing a seal for the next revision right now.
        Ok(seals.iter().any(|seal| seal.number > next))
    }
}

/// Applies a probe's result for a volume if its record has not changed since. Returns whether it did.
pub fn apply_result(record: &mut ClusterRecord, volume: u32, found: &Verified) -> bool {
    let is_lost = record.declared_lost.contains(&volume);
    let Some(known) = record.volumes.edit(volume) else { return false };
    if is_lost || known.seal != found.known.seal || known.quarantine.is_some() {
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
