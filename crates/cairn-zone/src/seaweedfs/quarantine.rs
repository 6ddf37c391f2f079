//! Quarantines volumes, releases them, and declares them lost (L7).

use std::collections::BTreeSet;

use futures::future::BoxFuture;

use super::SeaweedZone;
use super::core::Core;
use super::masters::{Server, too_few_replicas};
use super::record::{ClusterRecord, VolumeRecord};
use super::seal::Sealed;
use crate::ZoneError;

/// The reason for the quarantine of a volume that lacks its latest seal.
pub const SEAL_MISSING: &str = "its latest seal is missing";
/// Keeps an update far below the size limit of a commit.
const VOLUMES_PER_UPDATE: usize = 2_000;

impl SeaweedZone {
    /// Declares a volume permanently lost. Its chunks then read as missing and are repaired from other zones when they are next
    /// checked. If it returns while a blob references it, it is read again. The volume need not be in the cluster record.
    ///
    /// # Errors
    /// [`ZoneError::Offline`] if the record cannot be updated.
    pub fn decommission(&self, volume: u32) -> BoxFuture<'_, Result<(), ZoneError>> {
        Box::pin(async move {
            self.core.record_cache.update(|record| record.declare_lost(volume)).await?;
            self.core.trust.distrust(volume);
            self.core.avoid_volume(volume);
            Ok(())
        })
    }

    /// Quarantines volumes for a reason that the caller found. Skips volumes that are not in the cluster record.
    ///
    /// # Errors
    /// [`ZoneError::Offline`] if the record cannot be updated.
    pub fn quarantine<'a>(&'a self, volumes: &'a BTreeSet<u32>, why: &'a str) -> BoxFuture<'a, Result<(), ZoneError>> {
        Box::pin(async move {
            for some in Vec::from_iter(volumes).chunks(VOLUMES_PER_UPDATE) {
                let quarantine = |record: &mut ClusterRecord| {
                    for volume in some {
                        if let Some(known) = record.volumes.edit(**volume) {
                            known.quarantine.get_or_insert_with(|| why.to_owned());
                        }
                    }
                };
                self.core.record_cache.update(quarantine).await?;
            }
            Ok(())
        })
    }

    /// Releases a volume from quarantine, so that it takes writes again. The caller has verified that every chunk expected in it
    /// is either present or no longer referenced.
    ///
    /// # Errors
    /// [`ZoneError::Refused`] if the volume is not quarantined; [`ZoneError::Offline`] if it cannot be sealed or recorded.
    pub fn release_quarantine(&self, volume: u32) -> BoxFuture<'_, Result<(), ZoneError>> {
        Box::pin(async move {
            let core = &self.core;
            core.access().require_full_access()?;
            // The caller verified the copies according to the cached record, so note that state before the record is reloaded.
            let was_lost = core.volumes.is_declared_lost(volume);
            let recorded = core.record_cache.load().await?;
            let Some(known) = recorded.record.volumes.get(&volume).filter(|known| known.quarantine.is_some()) else {
                return Err(ZoneError::Refused(format!("volume {volume} is not quarantined")));
            };
            if recorded.record.declared_lost.contains(&volume) {
                if !was_lost {
                    return Err(ZoneError::Offline(format!("volume {volume} was declared lost after its copies were verified")));
                }
                // Nothing references the volume any more, so only its entry in the list of lost volumes stays.
                return core.record_cache.update(|record| record.volumes.set(volume, None)).await;
            }
            let servers = core.volumes.look_up(volume).await?;
            if servers.len() < known.copies {
                return Err(ZoneError::Offline(too_few_replicas(volume, &servers, known.copies)));
            }
            let first = core.sealed(volume, &servers, &known.first_seal).await;
            let latest = core.sealed(volume, &servers, &known.seal).await;
            if first != Sealed::Everywhere && latest != Sealed::Everywhere {
                return Err(ZoneError::Offline(format!("not all replicas of volume {volume} have its first seal")));
            }
            // A volume that a restored catalog knows only in part must stay listed, because its orphans may be needed (B12).
            let is_damaged = match latest {
                Sealed::Unreadable(_) => true,
                Sealed::Nowhere => known.quarantine.as_deref() == Some(SEAL_MISSING) && !core.has_newer_seals(volume).await?,
                Sealed::Everywhere | Sealed::Partly(..) => false,
            };
            if is_damaged && core.volumes.list_cluster().await?.volumes.get(&volume).is_some_and(|found| found.read_only) {
                // The volume will never accept a seal or a deletion again (trap 28).
                self.decommission(volume).await?;
                return Err(ZoneError::Offline(format!(
                    "volume {volume} is corrupt and read-only, so its chunks move to other volumes"
                )));
            }
            core.seal_and_release(volume, known, &servers).await
        })
    }
}

impl Core {
    /// Writes a new seal and ends the quarantine, unless the volume's seal or quarantine is no longer that of `known`.
    async fn seal_and_release(&self, volume: u32, known: &VolumeRecord, servers: &[Server]) -> Result<(), ZoneError> {
        let marks = self.marks(volume, servers).await?;
        // The other seals in the volume are deleted below, because a copy of the catalog that recorded one of them must not find
        // the volume unchanged (P8). They are listed before the new seal is recorded, so none of them can become this catalog's
        // latest seal.
        let mut unrecorded = self.seals_in(volume).await?;
        unrecorded.retain(|seal| *seal != known.first_seal && *seal != known.seal);
        let fresh = self.trust.fresh(volume);
        let seal = self.put_seal(volume, servers).await?;
        let release = |record: &mut ClusterRecord| {
            let Some(current) = record.volumes.edit(volume) else { return false };
            if current.seal != known.seal || current.quarantine != known.quarantine {
                return false;
            }
            current.take_seal(seal);
            current.mark = marks.iter().min().copied().unwrap_or(current.mark);
            current.quarantine = None;
            true
        };
        if !self.record_cache.update(release).await? {
            let _ = self.remove(&[seal.fid(volume)]).await;
            return Err(ZoneError::Offline(format!("the record of volume {volume} changed concurrently")));
        }
        self.trust.forget(&fresh);
        let _ = self.remove(&unrecorded.iter().map(|seal| seal.fid(volume)).collect::<Vec<_>>()).await;
        Ok(())
    }
}
