//! Room for the catalog: it takes no more of what clients send before its disks are full.
//!
//! A deletion is a row, too, and what is freed by it is found only when files are merged, which takes space of its own. On a disk that was filled to
//! the last byte neither goes on, and what nobody can delete stays full. (Chunks have a reserve of their own, `keep_free_bytes`.)

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

pub use cairn_catalog::embedded::keyvalue::lsm_tree::LEFT_FOR_DELETIONS_BYTES;
use cairn_catalog::embedded::log::keeper::{ZonePhase, ZoneStatus};
use cairn_catalog::embedded::log::replicated::ZonePlace;
use cairn_disk::Environment;
use cairn_types::ids::ZONE_COUNT;
use tokio::sync::watch;

use super::blocking;

/// How often it is looked.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// Whether more can be kept, by how much is free in each zone that takes part: two must have room. Where none is short of it, whatever else is wrong is
/// told by others. Pure.
fn has_room(free_bytes: &[u64], free_bytes_min: u64) -> bool {
    let short = free_bytes.iter().filter(|free| **free < free_bytes_min).count();
    short == 0 || free_bytes.len() - short >= 2
}

/// Says in `said` whether the disks have this much left, until `stop` holds true.
pub async fn watch(
    environment: Environment,
    places: [ZonePlace; ZONE_COUNT],
    zones: [watch::Receiver<ZoneStatus>; ZONE_COUNT],
    free_bytes_min: u64,
    said: Arc<AtomicBool>,
    mut stop: watch::Receiver<bool>,
) {
    loop {
        let mut free_bytes = Vec::with_capacity(ZONE_COUNT);
        for (place, zone) in places.iter().zip(&zones) {
            if zone.borrow().phase != ZonePhase::Voting {
                continue;
            }
            let (disk, path) = (environment.disk.clone(), place.path.clone());
            tokio::select! {
                _ = stop.wait_for(|stop| *stop) => return,
                free = blocking(&environment, async move { disk.free_bytes(&path).await }) => free_bytes.extend(free),
            }
        }
        let has = has_room(&free_bytes, free_bytes_min);
        match (said.swap(has, Ordering::Relaxed), has) {
            (true, false) => {
                tracing::error!(
                    free_bytes_min,
                    "the zones' disks are nearly full: only deletions are taken until there is more space"
                );
            }
            (false, true) => tracing::info!("there is space on the zones' disks again: objects are taken"),
            _ => {}
        }
        tokio::select! {
            _ = stop.wait_for(|stop| *stop) => return,
            () = tokio::time::sleep(LOOK_EVERY) => {}
        }
    }
}

#[test]
fn two_zones_must_have_room_where_any_is_short_of_it() {
    for (free_bytes, has) in [
        (&[9, 9, 9][..], true),
        (&[9, 9, 1], true),
        (&[9, 1, 1], false),
        (&[1, 1, 1], false),
        (&[9, 1], false),
        (&[9, 9], true),
        (&[9], true),
        (&[], true),
    ] {
        assert_eq!(has_room(free_bytes, 5), has, "{free_bytes:?}");
    }
}
