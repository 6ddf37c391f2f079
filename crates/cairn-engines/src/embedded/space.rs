//! Stops catalog writes, except deletions, before the disks are full.
//!
//! A deletion writes a row too, and its space is reclaimed only by a compaction, which needs space itself. On a completely full
//! disk neither can proceed, so the disk would stay full. Chunks have a separate reserve, `keep_free_bytes`.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

pub use cairn_catalog::embedded::keyvalue::lsm_tree::DELETION_RESERVE_BYTES;
use cairn_catalog::embedded::log::replicated::ZoneLocation;
use cairn_catalog::embedded::log::supervisor::{ZonePhase, ZoneStatus};
use cairn_disk::Environment;
use cairn_jobs::{Job, Round};
use cairn_types::ZoneIndex;
use cairn_types::ids::ZONE_COUNT;
use cairn_types::records::ZoneSet;
use tokio::sync::watch;

use super::blocking;

/// How often free space is checked.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Whether writes are allowed, given the free bytes of each voting zone. If any zone is short of space, two must have enough.
/// Other code reports a missing quorum.
fn has_free_space(free_bytes: &[u64], free_bytes_min: u64) -> bool {
    let short = free_bytes.iter().filter(|free| **free < free_bytes_min).count();
    short == 0 || free_bytes.len() - short >= 2
}

/// The job that keeps `accepts_writes` and `full_zones` up to date.
#[derive(Clone)]
pub(super) struct SpaceCheck {
    pub environment: Environment,
    pub locations: [ZoneLocation; ZONE_COUNT],
    pub zones: [watch::Receiver<ZoneStatus>; ZONE_COUNT],
    pub free_bytes_min: u64,
    pub accepts_writes: Arc<AtomicBool>,
    pub full_zones: watch::Sender<ZoneSet>,
}

impl Job for SpaceCheck {
    fn round(&mut self) -> Round<'_> {
        Box::pin(async {
            self.check().await;
            Ok(false)
        })
    }
}

impl SpaceCheck {
    async fn check(&self) {
        let Self { environment, locations, zones, accepts_writes, full_zones, .. } = self;
        let free_bytes_min = self.free_bytes_min;
        let mut free_bytes = Vec::with_capacity(ZONE_COUNT);
        let mut short = Vec::new();
        for (index, (location, zone)) in ZoneIndex::ALL.into_iter().zip(locations.iter().zip(zones)) {
            if zone.borrow().phase != ZonePhase::Voting {
                continue;
            }
            let disk = environment.disk.clone();
            let path = location.path.clone();
            let free = blocking(environment, async move { disk.free_bytes(&path).await }).await;
            let Ok(free) = free else { continue };
            if free < free_bytes_min {
                short.push(index);
            }
            free_bytes.push(free);
        }
        let has_space = has_free_space(&free_bytes, free_bytes_min);
        full_zones.send_replace(if has_space { ZoneSet::EMPTY } else { short.into_iter().collect() });
        let had_space = accepts_writes.swap(has_space, Ordering::Relaxed);
        if had_space && !has_space {
            tracing::error!(
                free_bytes_min,
                "the zones' disks are nearly full: only deletions are accepted until there is more free space"
            );
        } else if has_space && !had_space {
            tracing::info!("the zones' disks have free space again: writes are accepted");
        }
    }
}

#[test]
fn two_zones_need_free_space_if_any_is_short() {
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
        assert_eq!(has_free_space(free_bytes, 5), has, "{free_bytes:?}");
    }
}
