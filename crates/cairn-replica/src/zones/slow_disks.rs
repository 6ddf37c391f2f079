//! The slow disks of the zones (ADR 91). A clustered zone compares its own disks, and local disks are compared with each other.

use std::sync::Arc;

use cairn_types::ZoneIndex;
use cairn_zone::disk_health::{DiskHealth, SlowDisk};

use super::Zones;
use crate::catalog_port::Replica;

impl Zones {
    pub(crate) fn name(&self, zone: ZoneIndex) -> &str {
        self.config.names.get(zone.get()).map_or("", String::as_str)
    }

    /// See [`cairn_zone::Zone::disk_health`].
    pub(crate) fn disk_health(&self, zone: ZoneIndex) -> Option<Arc<DiskHealth>> {
        self.member(zone).zone.disk_health()
    }

    /// The zone's disks that have stayed slow. A local disk has the name of its zone.
    #[must_use]
    pub fn slow_disks(&self, zone: ZoneIndex) -> Vec<SlowDisk> {
        match self.disk_health(zone) {
            Some(health) => health.slow_disks(),
            None => self.local_disks.slow_disks().into_iter().filter(|slow| slow.disk == self.name(zone)).collect(),
        }
    }

    /// Whether the copy's disk is much slower than the others of its zone.
    pub(crate) fn is_on_slow_disk(&self, zone: ZoneIndex, replica: &Replica) -> bool {
        self.disk_health(zone).is_some_and(|health| self.disk_of(zone, replica).is_some_and(|disk| health.is_avoided(&disk)))
    }

    /// See [`DiskHealth::claim_trial_read`].
    pub(crate) fn claim_trial_read(&self, zone: ZoneIndex, replica: &Replica) -> bool {
        let Some(health) = self.disk_health(zone) else { return false };
        self.disk_of(zone, replica).is_some_and(|disk| health.claim_trial_read(&disk))
    }

    /// Like [`Zones::overtaken`], but counts each disk only once until all the zone's disks have been overtaken. One slow disk
    /// among several therefore cannot trip the breaker.
    pub(crate) fn copy_overtaken(&self, zone: ZoneIndex, replica: &Replica) {
        if self.disk_health(zone).is_some()
            && let Some(disk) = self.disk_of(zone, replica)
        {
            let mut stats = self.member(zone).stats.lock();
            let is_repeated = !stats.read.overtaken_disks.insert(disk);
            let overtaken = stats.read.overtaken_disks.len();
            drop(stats);
            if is_repeated && overtaken < self.disks(zone).len() {
                return;
            }
        }
        self.overtaken(zone);
    }
}
