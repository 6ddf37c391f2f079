//! Checks whether a volume server can still vacuum once all of its volume slots are full.
//!
//! Vacuum copies a volume and starts only if the volume's whole size is free on the disk. A server without that reserve never
//! gets space back after it has filled up. The Helm chart's `files/volume-slots.sh` sizes `-max` by the same rule.

use futures::future::try_join_all;

use super::core::Core;
use super::masters::Slots;
use super::usage::DiskStatus;
use crate::ZoneError;

/// The space that one volume server has for vacuum.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VacuumReserve {
    /// The server's HTTP address.
    pub server: String,
    /// Volume slots, used and free.
    pub slots: u64,
    /// Bytes that stay free when every slot holds a full volume.
    pub left_bytes: u64,
    /// Bytes that vacuum needs.
    pub needed_bytes: u64,
    /// The most slots that leave `needed_bytes` free.
    pub slots_max: u64,
}

impl VacuumReserve {
    /// Whether vacuum has room on a full server.
    pub fn is_sufficient(&self) -> bool {
        self.left_bytes >= self.needed_bytes
    }

    /// Assumes one file system per data directory, and slots spread in proportion to their sizes.
    fn new(server: String, slots: &Slots, disks: &[DiskStatus], volume_bytes_max: u64) -> Self {
        // A volume takes writes until the master sees that it is full, so it ends up somewhat above the limit.
        let slot_bytes = volume_bytes_max.saturating_add(volume_bytes_max / 10).max(1);
        let largest = slots.volume_sizes.iter().copied().fold(slot_bytes, u64::max);
        // Below 1 % of free space SeaweedFS turns all volumes read-only, and older masters do not vacuum those.
        let needed_bytes = sum(disks.iter().map(|disk| largest.max(disk.all / 100)));
        let free_bytes = sum(disks.iter().map(|disk| disk.free));
        let growth_bytes = sum(slots.volume_sizes.iter().map(|size| slot_bytes.saturating_sub(*size)));
        let left_bytes = free_bytes.saturating_sub(growth_bytes).saturating_sub(slots.free.saturating_mul(slot_bytes));
        // The space that existing volumes take counts towards `slots_max`, but only up to one slot's size for each volume. A
        // larger volume's excess is not available to other slots.
        let held_bytes = sum(slots.volume_sizes.iter().map(|size| slot_bytes.min(*size)));
        Self {
            server,
            slots: slots.free.saturating_add(slots.volume_sizes.len() as u64),
            left_bytes,
            needed_bytes,
            slots_max: free_bytes.saturating_add(held_bytes).saturating_sub(needed_bytes) / slot_bytes,
        }
    }
}

fn sum(bytes: impl Iterator<Item = u64>) -> u64 {
    bytes.fold(0, u64::saturating_add)
}

impl Core {
    /// The vacuum reserve of every volume server that the master knows.
    pub async fn vacuum_reserves(&self) -> Result<Vec<VacuumReserve>, ZoneError> {
        let listing = self.volumes.list_cluster().await?;
        let volume_bytes_max = listing.volume_bytes_max;
        try_join_all(listing.slots.iter().map(|(server, slots)| async move {
            let disks = self.status(server).await?.disk_statuses.unwrap_or_default();
            Ok(VacuumReserve::new(server.http.clone(), slots, &disks, volume_bytes_max))
        }))
        .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Volumes of 1,000 bytes, so slots of 1,100.
    fn reserve(free_slots: u64, volume_sizes: &[u64], disk_bytes: u64) -> VacuumReserve {
        let disk = DiskStatus { all: disk_bytes, free: disk_bytes - volume_sizes.iter().sum::<u64>() };
        VacuumReserve::new(String::new(), &Slots { free: free_slots, volume_sizes: volume_sizes.to_vec() }, &[disk], 1_000)
    }

    #[test]
    fn one_slot_of_the_disk_must_stay_unused() {
        for volumes in [&[][..], &[8, 500], &[1_100; 9]] {
            let used = volumes.len() as u64;
            let fits = reserve(9 - used, volumes, 11_000);
            let too_many = reserve(10 - used, volumes, 11_000);
            assert!(fits.is_sufficient() && !too_many.is_sufficient(), "{fits:?}, {too_many:?}");
            assert_eq!((fits.slots, fits.slots_max, too_many.slots_max), (9, 9, 9));
        }
    }

    #[test]
    fn an_oversized_volume_and_a_large_disk_need_more() {
        let oversized = reserve(8, &[3_000], 11_000);
        assert_eq!((oversized.is_sufficient(), oversized.needed_bytes, oversized.slots_max), (false, 3_000, 5));
        let large = reserve(995, &[], 1_100_000);
        assert_eq!((large.is_sufficient(), large.needed_bytes, large.slots_max), (false, 11_000, 990));
    }
}
