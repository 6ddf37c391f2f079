//! Decides which volumes may be written to (L7).
//!
//! A volume takes a write only if all of these hold:
//!
//! - It is durably in the shared cluster record, and is neither quarantined nor declared lost.
//! - None of its servers is being drained, or is [unsupported](super::unsupported).
//! - In a large zone, it has been announced, so that the sealing gateway watches it.
//! - Each of its assigned servers has recently returned its latest seal, and has since neither failed a request nor closed a
//!   connection.
//! - If a server has failed, the chunks that this process wrote after that seal are still there.
//! - The last probe verified the cluster and is not older than [`super::Settings::probe_age_max`].
//!
//! Even between probes, this prevents writes to a server that returned with less data, to another cluster at the same address,
//! and to another volume with the same number.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::join_all;

use super::assignments::Assigned;
use super::core::Core;
use super::drain::is_draining;
use super::masters::{Server, Volume, too_few_replicas};
use super::record::{ClusterRecord, VolumeRecord};
use super::seal::{Checked, Sealed, names};
use super::trust::{FailureCounts, Verdict};
use crate::ZoneError;

/// How many recorded volumes are tried when verifying the cluster's identity. One seal is enough.
const PROOFS_MAX: usize = 3;
/// How often the ages of the verifications are checked between probes.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(1);

impl Core {
    /// The current failure counts of these servers.
    pub fn failures(&self, servers: &[Server]) -> FailureCounts {
        let count = |server: &Server| self.failures.count(&server.http) + self.failures.count(&server.grpc);
        servers.iter().map(|server| (server.http.clone(), count(server))).collect()
    }

    /// Checks that a volume may be written to, verifying it first if needed. Returns its servers' failure counts.
    ///
    /// # Errors
    /// [`ZoneError::Offline`] if another volume may work; [`ZoneError::Refused`] if none will.
    pub async fn may_write(&self, assigned: &Assigned) -> Result<FailureCounts, ZoneError> {
        self.verify_if_older(assigned, self.settings.trust_age_max).await
    }

    /// Verifies recently assigned volumes again before their verification expires, which saves the next write a round trip. A
    /// volume that has failed is left to the next probe or write. Never returns.
    pub async fn renew_verifications(&self) {
        loop {
            tokio::time::sleep(RENEWAL_INTERVAL).await;
            let recent = self.recent_assignments();
            let healthy = recent.iter().filter(|assigned| self.trusted(assigned, Duration::MAX).is_some());
            // A failed verification disables writes to its volume and requests a probe.
            join_all(healthy.map(|assigned| self.verify_if_older(assigned, self.settings.trust_age_max / 2))).await;
        }
    }

    async fn verify_if_older(&self, assigned: &Assigned, age_max: Duration) -> Result<FailureCounts, ZoneError> {
        self.may_write_anywhere()?;
        if let Some(failures) = self.trusted(assigned, age_max) {
            return Ok(failures);
        }
        let verifying = self.trust.verifying.lock().entry(assigned.volume).or_default().clone();
        let _guard = verifying.lock().await;
        // Another task may have verified the volume while this one waited for the lock.
        if let Some(failures) = self.trusted(assigned, age_max) {
            return Ok(failures);
        }
        let volume = assigned.volume;
        if let Some(why) = self.unsupported.first_among(&assigned.servers) {
            self.avoid_volume(volume);
            return Err(ZoneError::Offline(why));
        }
        let recorded = self.record_cache.seen();
        self.refuse_if_draining(&recorded.record, assigned).await?;
        if recorded.record.declared_lost.contains(&volume) {
            return Err(ZoneError::Offline(format!("volume {volume} was declared lost")));
        }
        let known = match recorded.record.volumes.get(&volume) {
            Some(known) => known.clone(),
            None => self.adopt(volume, &assigned.servers).await?,
        };
        let assigned_too: Vec<u32> = self.recent_assignments().iter().map(|assigned| assigned.volume).collect();
        let (found, announced) = futures::join!(
            self.verify_volume(volume, &assigned.servers, &known),
            self.record_cache.announce(volume, &assigned_too)
        );
        announced?;
        if found.is_ok() {
            return found;
        }
        // Another gateway may have replaced the seal since the record was cached. If so, verify the volume with the new seal.
        match self.record_cache.load().await?.record.volumes.get(&volume) {
            Some(current) if current.seal != known.seal => self.verify_volume(volume, &assigned.servers, current).await,
            _ => found,
        }
    }

    /// Checks that the cluster may be written to.
    pub fn may_write_anywhere(&self) -> Result<(), ZoneError> {
        if self.closed.load(Ordering::SeqCst) {
            return Err(ZoneError::Refused("the zone was closed".to_owned()));
        }
        if let Some(reason) = self.access().read_only_reason() {
            return Err(ZoneError::Refused(reason));
        }
        let age_max = self.settings.probe_age_max;
        match &*self.trust.verdict.lock() {
            Verdict::Own(since) if since.elapsed() <= age_max => Ok(()),
            Verdict::Own(_) => Err(ZoneError::Refused(format!("no probe of the cluster has succeeded for {age_max:?}"))),
            Verdict::NotProbed => Err(ZoneError::Refused("the cluster has not been probed yet".to_owned())),
            Verdict::Not(why) => Err(ZoneError::Refused(why.clone())),
        }
    }

    /// The failure counts of a volume's servers, if it may be written to without another verification.
    pub fn trusted(&self, assigned: &Assigned, age_max: Duration) -> Option<FailureCounts> {
        // The record is checked too, because a verification that was running when the volume was quarantined or declared lost may
        // have succeeded afterwards.
        let recorded = self.record_cache.seen();
        let known = recorded.record.volumes.get(&assigned.volume)?;
        if known.quarantine.is_some()
            || is_draining(&recorded.record, assigned)
            || self.unsupported.first_among(&assigned.servers).is_some()
            || !self.record_cache.is_announced(assigned.volume)
        {
            return None;
        }
        self.trust.verified_within(assigned.volume, age_max).filter(|failures| *failures == self.failures(&assigned.servers))
    }

    /// Verifies that a volume is the recorded one and holds all recorded data.
    async fn verify_volume(&self, volume: u32, servers: &[Server], known: &VolumeRecord) -> Result<FailureCounts, ZoneError> {
        let reject = |why: String| {
            self.trust.distrust(volume);
            self.probe_requested.notify_one();
            Err(ZoneError::Offline(why))
        };
        if let Some(why) = &known.quarantine {
            self.trust.distrust(volume);
            return Err(ZoneError::Offline(format!("volume {volume} is quarantined: {why}")));
        }
        if servers.len() < known.copies {
            return reject(too_few_replicas(volume, servers, known.copies));
        }
        let failures = self.failures(servers);
        match self.sealed(volume, servers, &known.seal).await {
            Sealed::Everywhere => {}
            Sealed::Nowhere => return reject(format!("the latest seal of volume {volume} is missing")),
            Sealed::Partly(_, why) | Sealed::Unreadable(why) => return reject(why),
        }
        match self.check_recent_writes(volume, servers, &failures).await {
            Fresh::There => {}
            Fresh::Lost(why) => {
                self.quarantine(volume, known, &why).await?;
                return reject(why);
            }
            Fresh::Unknown(why) => return reject(why),
        }
        // A server that has failed may have restarted as another kind, and the next probe would be too late.
        if !self.trust.has_no_new_failure(volume, &failures)
            && let Some(why) = self.refusal(volume, servers).await?
        {
            return reject(why);
        }
        self.trust.trust(volume, failures.clone());
        Ok(failures)
    }

    /// Checks that this process's writes since the volume's latest seal are still there. Skipped unless a server has failed since
    /// the last verification.
    pub async fn check_recent_writes(&self, volume: u32, servers: &[Server], failures: &FailureCounts) -> Fresh {
        if self.trust.has_no_new_failure(volume, failures) {
            return Fresh::There;
        }
        for fid in self.trust.fresh(volume) {
            let checks = servers.iter().map(|server| self.check(volume, server, fid, None));
            let checks = join_all(checks).await;
            if let Some(Checked::Unknown(why)) = checks.iter().find(|check| matches!(check, Checked::Unknown(_))) {
                return Fresh::Unknown(why.clone());
            }
            if !checks.contains(&Checked::There) {
                return Fresh::Lost(format!("acknowledged chunk {fid} is missing after a server failure"));
            }
        }
        Fresh::There
    }

    /// Quarantines a volume that has lost data recorded in `known`.
    pub async fn quarantine(&self, volume: u32, known: &VolumeRecord, why: &str) -> Result<(), ZoneError> {
        tracing::error!(
            volume,
            why,
            "a volume has lost durable data and is quarantined: it takes no writes until its chunks are verified"
        );
        self.trust.distrust(volume);
        self.record_cache.update(|record| mark_quarantined(record, volume, known, why)).await
    }

    /// Adopts an unrecorded volume before its first write: verifies the cluster's identity, seals the volume and records it.
    async fn adopt(&self, volume: u32, servers: &[Server]) -> Result<VolumeRecord, ZoneError> {
        let volumes = self.list_for_adoption(volume).await?;
        let listed = volumes.get(&volume).filter(|found| names(&found.servers) == names(servers));
        if listed.is_none() {
            return Err(ZoneError::Offline(format!(
                "the master assigned volume {volume} but does not list it on the same servers"
            )));
        }
        if let Some(why) = self.refusal(volume, servers).await? {
            return Err(ZoneError::Offline(why));
        }
        let recorded = self.record_cache.seen();
        let mut proofs = 0;
        for (other, found) in &volumes {
            let Some(known) = recorded.record.expected_volume(*other) else { continue };
            if self.has_first_seal(*other, known, found).await {
                return self.write_first_seal(volume, servers, false).await;
            }
            proofs += 1;
            if proofs >= PROOFS_MAX {
                break;
            }
        }
        self.probe_requested.notify_one();
        Err(ZoneError::Offline(format!("volume {volume} is in a cluster that cannot be verified as this zone's")))
    }

    /// Locates a new volume and some recorded ones in a single response of a master, which proves that they are in one cluster.
    async fn list_for_adoption(&self, volume: u32) -> Result<BTreeMap<u32, Volume>, ZoneError> {
        if !self.record_cache.is_large() {
            return Ok(self.volumes.list_cluster().await?.volumes);
        }
        let wanted = [&self.trust.proofs.lock()[..], &[volume]].concat();
        let located = self.volumes.look_up_all(&wanted).await?;
        Ok(located.into_iter().map(|(volume, servers)| (volume, Volume { servers, ..Volume::default() })).collect())
    }

    /// Writes a volume's first seal and records the volume. `begins` means that the caller is starting the incarnation, so the
    /// volume is recorded only if the incarnation has no recorded volume yet.
    pub async fn write_first_seal(&self, volume: u32, servers: &[Server], begins: bool) -> Result<VolumeRecord, ZoneError> {
        // This fails unless each server has loaded the volume in this zone's collection.
        self.marks(volume, servers).await?;
        let seal = self.put_seal(volume, servers).await?;
        match self.sealed(volume, servers, &seal).await {
            Sealed::Everywhere => {}
            Sealed::Nowhere => return Err(ZoneError::Offline(format!("volume {volume} lost its first seal"))),
            Sealed::Partly(_, why) | Sealed::Unreadable(why) => return Err(ZoneError::Offline(why)),
        }
        let marks = self.marks(volume, servers).await?;
        let mark = marks.into_iter().min().ok_or_else(|| ZoneError::Offline(format!("volume {volume} has no server")))?;
        let new_volume = VolumeRecord::new_volume(seal, mark, names(servers));
        // If the update fails, the seal is not deleted, because the update may still have been saved.
        let known = self
            .record_cache
            .update(|record| {
                if record.declared_lost.contains(&volume) || (begins && record.expected().next().is_some()) {
                    return None;
                }
                if !record.volumes.contains_key(&volume) && !record.is_draining(&new_volume) {
                    record.volumes.set(volume, Some(new_volume.clone()));
                }
                record.volumes.get(&volume).cloned()
            })
            .await?;
        if known.as_ref().is_none_or(|known| known.first_seal != seal) {
            // The record does not use this seal, for example because another gateway adopted the volume first.
            let _ = self.remove(&[seal.fid(volume)]).await;
        }
        known.ok_or_else(|| {
            ZoneError::Offline(format!("volume {volume} was not adopted: another gateway changed the cluster record"))
        })
    }
}

/// Marks a volume as quarantined in the record, unless it has been sealed since `known` was read.
pub fn mark_quarantined(record: &mut ClusterRecord, volume: u32, known: &VolumeRecord, why: &str) {
    if let Some(current) = record.volumes.edit(volume)
        && current.seal == known.seal
        && current.quarantine.is_none()
    {
        current.quarantine = Some(why.to_owned());
    }
}

/// The state of this process's writes that no seal covers yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Fresh {
    /// All checked chunks are present.
    There,
    /// A chunk is missing from all replicas.
    Lost(String),
    /// The state cannot be determined, for this reason.
    Unknown(String),
}
