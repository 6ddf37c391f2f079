//! Drains a volume server, so that an administrator can turn it off (ADR 41).
//!
//! The cluster record lists the server. Its volumes then take no writes, and the quarantine job moves their chunks to other
//! volumes (B4). A volume that holds no referenced chunk any more is declared lost. Nothing on the server is ever deleted.

use super::SeaweedZone;
use super::assignments::Assigned;
use super::core::Core;
use super::record::ClusterRecord;
use super::wire::{VolumeMarkReadonlyRequest, VolumeMarkWritableRequest};
use crate::ZoneError;

/// The progress of a drain.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Drain {
    /// The server's HTTP address.
    pub server: String,
    /// How many of its volumes are still in use.
    pub volumes_left: u64,
    /// Their size, including deleted and moved chunks.
    pub bytes_left: u64,
}

/// What a drain would move.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DrainPlan {
    /// The server's volumes that are in use.
    pub volumes: Vec<u32>,
    /// Their size.
    pub bytes: u64,
    /// How many of the zone's other servers take writes.
    pub servers_left: usize,
    /// Whether the drain has started already.
    pub is_running: bool,
}

/// Whether an assigned volume is on a server that is being drained.
pub fn is_draining(record: &ClusterRecord, assigned: &Assigned) -> bool {
    assigned.servers.iter().any(|server| record.draining.contains(&server.http))
}

impl SeaweedZone {
    /// The servers that are being drained, or have been. Does no I/O.
    #[must_use]
    pub fn drains(&self) -> Vec<Drain> {
        let seen = self.core.record_cache.seen();
        let progress = |server: &String| {
            // A retired volume counts until the scan for copies that were registered late has released it.
            let closed = seen.closed_volumes.iter().filter_map(|volume| seen.record.volumes.get(volume));
            let sizes: Vec<u64> = closed.filter(|known| known.servers.contains(server)).map(|known| known.mark.bytes).collect();
            Drain { server: server.clone(), volumes_left: sizes.len() as u64, bytes_left: sizes.iter().sum() }
        };
        seen.record.draining.iter().map(progress).collect()
    }

    /// The addresses of the servers in [`SeaweedZone::drains`], read from the catalog instead of the cache.
    ///
    /// # Errors
    /// [`ZoneError::Offline`] if the record is unavailable.
    pub async fn current_drains(&self) -> Result<Vec<String>, ZoneError> {
        Ok(self.core.record_cache.load().await?.record.draining.iter().cloned().collect())
    }

    /// Checks that the server with this HTTP address can be drained. Changes nothing.
    ///
    /// # Errors
    /// [`ZoneError::Refused`] with the cause and the next step; [`ZoneError::Offline`] if the cluster or the record is
    /// unavailable.
    pub async fn plan_drain(&self, address: &str) -> Result<DrainPlan, ZoneError> {
        let refuse = |why: String| Err(ZoneError::Refused(why));
        let recorded = self.core.record_cache.load().await?;
        let listing = self.core.volumes.list_cluster().await?;
        // The master's listing decides where a volume is, because the record can lag a `volume.move` by a cycle of probes.
        let is_here = |volume: &u32| {
            listing.volumes.get(volume).is_some_and(|found| found.servers.iter().any(|server| server.http == address))
        };
        let own = || recorded.record.expected().filter(|(volume, _)| is_here(volume));
        let plan = DrainPlan {
            volumes: own().map(|(volume, _)| volume).collect(),
            bytes: own().map(|(_, known)| known.mark.bytes).sum(),
            servers_left: self.core.disks().iter().filter(|disk| *disk != address).count(),
            is_running: recorded.record.draining.contains(address),
        };
        if plan.is_running {
            return Ok(plan);
        }
        if !listing.servers.iter().any(|server| server.http == address) {
            let known: Vec<&str> = listing.servers.iter().map(|server| server.http.as_str()).collect();
            return refuse(format!("the master knows no volume server {address}. It knows {}", known.join(", ")));
        }
        if let Some((volume, _)) = own().find(|(_, known)| known.copies > 1) {
            return refuse(format!(
                "volume {volume} has replicas on other servers, so {address} needs no drain. Stop it, and run SeaweedFS's \
                 volume.fix.replication"
            ));
        }
        let is_staying = |http: &String| http != address && !recorded.record.draining.contains(http);
        let mut room: u64 = 0;
        for (_, slots) in listing.slots.iter().filter(|(server, _)| is_staying(&server.http)) {
            let in_volumes: u64 = slots.volume_sizes.iter().map(|size| listing.volume_bytes_max.saturating_sub(*size)).sum();
            let in_free_slots = slots.free.saturating_mul(listing.volume_bytes_max);
            room = room.saturating_add(in_free_slots).saturating_add(in_volumes);
        }
        let needed = plan.bytes;
        if room <= needed {
            return refuse(format!(
                "the other volume servers have room for {room} bytes, and {address} holds {needed}. Add a server first"
            ));
        }
        Ok(plan)
    }

    /// Starts a drain that [`SeaweedZone::plan_drain`] has checked. Repeating the call changes nothing.
    ///
    /// # Errors
    /// [`ZoneError::Offline`] if the record is unavailable.
    pub async fn start_drain(&self, address: &str, plan: &DrainPlan) -> Result<(), ZoneError> {
        let start = |record: &mut ClusterRecord| {
            // The plan may include a volume that moved to this server after the probes last recorded its servers.
            for volume in &plan.volumes {
                if let Some(known) = record.volumes.edit(*volume)
                    && known.servers.iter().all(|server| server != address)
                {
                    known.servers.push(address.to_owned());
                }
            }
            record.draining.insert(address.to_owned());
        };
        self.core.record_cache.update(start).await
    }

    /// Lets the server take writes again. Volumes that were already drained stay unused. Returns `false` if there was no drain.
    ///
    /// # Errors
    /// [`ZoneError::Offline`] if the record is unavailable.
    pub async fn cancel_drain(&self, address: &str) -> Result<bool, ZoneError> {
        let core = &self.core;
        let was_draining = core.record_cache.update(|record| record.draining.remove(address)).await?;
        if was_draining && let Ok(listing) = core.volumes.list_cluster().await {
            for (volume, found) in &listing.volumes {
                let is_marked_read_only = found.read_only && found.size < listing.volume_bytes_max;
                if is_marked_read_only
                    && let Some(server) = found.servers.iter().find(|server| server.http == address)
                    && !core.volumes.is_declared_lost(*volume)
                {
                    // After a failure, the volume stays read-only until its server restarts.
                    let _ = core.call(server, &VolumeMarkWritableRequest { volume_id: *volume }).await;
                }
            }
        }
        Ok(was_draining)
    }
}

impl Core {
    /// Fails for a volume on a server that is being drained, and tells the master to assign others.
    pub async fn refuse_if_draining(&self, record: &ClusterRecord, assigned: &Assigned) -> Result<(), ZoneError> {
        let volume = assigned.volume;
        let is_draining = is_draining(record, assigned);
        // A volume that was fully drained is declared lost, and stays so if the drain is cancelled. The master must stop
        // assigning such a volume too.
        if (is_draining || record.declared_lost.contains(&volume)) && self.access().may_delete().is_ok() {
            for server in assigned.servers.iter() {
                let _ = self.call(server, &VolumeMarkReadonlyRequest { volume_id: volume }).await;
            }
        }
        if is_draining { Err(ZoneError::Offline(format!("the server of volume {volume} is being drained"))) } else { Ok(()) }
    }

    /// See [`crate::Zone::retire_volume`].
    pub async fn retire_volume(&self, volume: u32) -> Result<(), ZoneError> {
        self.access().may_delete()?;
        let retire = |record: &mut ClusterRecord| {
            let is_draining = record.expected_volume(volume).is_some_and(|known| record.is_draining(known));
            if is_draining {
                record.declare_lost(volume);
            }
            is_draining
        };
        let is_retired = self.record_cache.update(retire).await?;
        if is_retired { Ok(()) } else { Err(ZoneError::Refused(format!("volume {volume} is not being drained"))) }
    }
}
