//! What the probes know of the copies in each volume (B16), including the volumes that were declared lost and have returned.

use std::collections::BTreeSet;

use cairn_types::Locator;
use futures::{StreamExt as _, stream};
use sha2::{Digest as _, Sha256};

use super::core::Core;
use super::format::NeedleAddress;
use super::record::{ClusterRecord, VersionedRecord};
use super::seal::Sealed;
use crate::{CopyState, VolumeFaults, VolumeTask};

/// The results of the latest probes.
#[derive(Debug, Default)]
pub struct Observed {
    /// Whether the last probe found the zone's cluster.
    pub is_online: bool,
    /// The recorded volumes that no responding server holds, whether they were declared lost or not.
    pub unavailable: BTreeSet<u32>,
    /// The volumes that may have lost data, and are not quarantined yet.
    pub unverified: BTreeSet<u32>,
    /// The volumes that were declared lost, and that the master lists.
    pub listed_lost: BTreeSet<u32>,
}

impl Observed {
    pub fn state(&self, record: &ClusterRecord, volume: u32) -> CopyState {
        let known = record.volumes.get(&volume);
        let is_reachable = self.is_online && !self.unavailable.contains(&volume);
        if record.declared_lost.contains(&volume) {
            // The record drops a lost volume's entry once only accepted losses reference the volume. For such a volume, only the
            // master's list shows whether it has returned.
            if is_reachable && (known.is_some() || self.listed_lost.contains(&volume)) {
                CopyState::Retired
            } else {
                CopyState::Missing
            }
        } else if !is_reachable {
            CopyState::Unavailable
        } else if self.unverified.contains(&volume) || known.is_some_and(|known| known.quarantine.is_some()) {
            CopyState::Unverified
        } else {
            CopyState::Present
        }
    }
}

/// A hash that all gateways and releases compute alike.
pub fn signature(values: impl IntoIterator<Item = u64>) -> u64 {
    let digest = values.into_iter().fold(Sha256::new(), |hash, value| hash.chain_update(value.to_be_bytes())).finalize();
    bytes::Buf::get_u64(&mut &digest[..])
}

impl Core {
    /// The state of the copies in a volume.
    pub fn volume_state(&self, volume: u32) -> CopyState {
        self.observed.read().state(&self.record_cache.seen().record, volume)
    }

    /// See [`crate::Zone::copy_state`].
    pub fn copy_state(&self, locator: &Locator) -> CopyState {
        let address = NeedleAddress::decode(locator).filter(|address| address.incarnation == self.incarnation);
        address.map_or(CopyState::Missing, |address| self.volume_state(address.fid.volume))
    }

    /// See [`crate::Zone::fault_signature`].
    pub fn fault_signature(&self) -> Option<u64> {
        // An offline zone lists no faults of single volumes, so its signature covers only the incarnation.
        let Some(faults) = self.volume_faults() else { return Some(signature([self.incarnation.0])) };
        if faults.is_empty() {
            return None;
        }
        // Each value has the volume's number above one byte for the state.
        let values = faults.iter().map(|(volume, state)| u64::from(*volume) << 8 | *state as u64);
        Some(signature(values.chain([self.incarnation.0])))
    }

    /// See [`crate::Zone::volume_faults`].
    pub fn volume_faults(&self) -> Option<VolumeFaults> {
        let seen = self.record_cache.seen();
        let observed = self.observed.read();
        if !observed.is_online {
            return None;
        }
        let suspects: BTreeSet<u32> =
            seen.closed_volumes.iter().chain(&observed.unavailable).chain(&observed.unverified).copied().collect();
        let recorded = suspects.into_iter().filter(|volume| seen.record.volumes.contains_key(volume));
        let states = recorded.map(|volume| (volume, observed.state(&seen.record, volume)));
        Some(states.filter(|(_, state)| *state != CopyState::Present).collect())
    }

    /// See [`crate::Zone::volume_task`].
    pub fn volume_task(&self, volume: u32) -> VolumeTask {
        let record = &self.record_cache.seen().record;
        let is_draining = record.volumes.get(&volume).is_some_and(|known| record.is_draining(known));
        match self.observed.read().state(record, volume) {
            CopyState::Retired => VolumeTask::Recover,
            CopyState::Missing => VolumeTask::Replace,
            _ if is_draining => VolumeTask::Drain,
            _ => VolumeTask::Verify,
        }
    }

    /// The volumes that were declared lost, may still be referenced, and have not returned. A volume that has the same number but
    /// lacks the first seal is a different volume. A volume whose first seal is only unreadable counts as returned, because each
    /// needle's key and cookie still identify that needle (B13).
    pub async fn absent_lost_volumes(&self, recorded: &VersionedRecord) -> BTreeSet<u32> {
        let record = &recorded.record;
        let lost: Vec<u32> =
            recorded.closed_volumes.iter().copied().filter(|volume| record.declared_lost.contains(volume)).collect();
        let mut absent: BTreeSet<u32> = lost.iter().copied().collect();
        let check = async {
            let mut located = self.volumes.look_up_all(&lost).await.unwrap_or_default();
            // A volume that has returned needs no further check while the master lists it.
            for volume in &lost {
                if self.volume_state(*volume) == CopyState::Retired && located.remove(volume).is_some() {
                    absent.remove(volume);
                }
            }
            let check_seal = |(volume, servers): (u32, Vec<_>)| async move {
                let sealed = self.sealed(volume, &servers, &record.volumes.get(&volume)?.first_seal).await;
                matches!(sealed, Sealed::Everywhere | Sealed::Partly(1.., _) | Sealed::Unreadable(_)).then_some(volume)
            };
            let mut checks = stream::iter(located).map(check_seal).buffer_unordered(self.settings.parallelism.max(1));
            while let Some(returned) = checks.next().await {
                if let Some(volume) = returned {
                    absent.remove(&volume);
                }
            }
        };
        // A server that was declared lost must not delay the probe of the others. The next probe checks the rest.
        let _ = tokio::time::timeout(self.settings.master_timeout, check).await;
        absent
    }
}
