//! Keeps the store-wide facts in a zone's identity file current: which zones are mount points (L9), whether the store is in
//! place (L12), and the store format (U2).
//!
//! Each zone records the mount points of all three, because a zone whose mount is missing cannot report its own.

use std::time::Duration;

use cairn_disk::zone_directory::{Identity, ZoneDirectory};
use cairn_types::StoreFormat;
use cairn_types::ids::ZONE_COUNT;
use tokio::sync::{oneshot, watch};

/// The backoff after a failed write.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// Whether each zone's path is a mount point.
pub type MountPoints = [bool; ZONE_COUNT];

/// Runs `participation`, and keeps the zone's identity file current until it ends. The update cannot wait for the next startup,
/// because a zone that has moved to its own disk may be unmounted by then.
///
/// A write in progress is not cancelled when `participation` ends. It could otherwise finish after a later write and undo it.
pub async fn recording<T>(
    directory: &ZoneDirectory,
    mut known: watch::Receiver<MountPoints>,
    mut format: watch::Receiver<StoreFormat>,
    mut is_in_place: watch::Receiver<bool>,
    participation: impl Future<Output = T>,
) -> T {
    let (ending, mut ended) = oneshot::channel::<()>();
    let participation = async {
        let outcome = participation.await;
        drop(ending);
        outcome
    };
    let recording = async {
        // The format may have been raised while the zone was offline.
        format.mark_changed();
        loop {
            tokio::select! {
                biased;
                _ = &mut ended => return,
                changed = known.changed() => if changed.is_err() { return },
                changed = format.changed() => if changed.is_err() { return },
                changed = is_in_place.changed() => if changed.is_err() { return },
            }
            let stored = directory.identity();
            let wanted = Identity {
                mount_points: *known.borrow_and_update(),
                format: format.borrow_and_update().0.max(stored.format),
                origin: if *is_in_place.borrow_and_update() { Some(directory.origin()) } else { stored.origin.clone() },
                ..stored.clone()
            };
            if stored == wanted {
                continue;
            }
            if let Err(error) = directory.update(|identity| *identity = wanted).await {
                tracing::warn!(%error, "could not update a zone's identity file; retrying");
                // Make the next iteration run even if nothing changes.
                known.mark_changed();
                tokio::select! {
                    biased;
                    _ = &mut ended => return,
                    () = tokio::time::sleep(RETRY_AFTER) => {}
                }
            }
        }
    };
    futures::join!(participation, recording).0
}
