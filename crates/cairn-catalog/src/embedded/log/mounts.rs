//! Keeps the store-wide facts in a zone's identity file current: which zones are mount points (L9), and the store format (U2).
//!
//! Each zone records the mount points of all three, because a zone whose mount is missing cannot report its own.

use std::time::Duration;

use cairn_disk::zone_directory::ZoneDirectory;
use cairn_types::StoreFormat;
use cairn_types::ids::ZONE_COUNT;
use tokio::sync::{oneshot, watch};

/// The backoff after a failed write.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// Whether each zone's path is a mount point.
pub type MountPoints = [bool; ZONE_COUNT];

/// Keeps a zone's record current while it is linked, because a zone that moves to its own disk may be unmounted at the next
/// startup.
///
/// A write in progress is not cancelled when `participation` ends. It could otherwise finish after a later write and undo it.
pub async fn recording<T>(
    directory: &ZoneDirectory,
    mut known: watch::Receiver<MountPoints>,
    mut format: watch::Receiver<StoreFormat>,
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
            }
            let stored = directory.identity();
            let wanted = (*known.borrow_and_update(), format.borrow_and_update().0.max(stored.format));
            if (stored.mount_points, stored.format) == wanted {
                continue;
            }
            if let Err(error) = directory.update(|identity| (identity.mount_points, identity.format) = wanted).await {
                tracing::warn!(%error, "could not update a zone's identity file; retrying");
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
