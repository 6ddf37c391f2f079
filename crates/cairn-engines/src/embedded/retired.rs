//! Keeps the contents of a zone's earlier incarnations until the zone is fully replicated again (L7, B2).
//!
//! When a zone starts a new incarnation, its old contents move to `retired-…` in its directory. They may well be intact, for
//! example after an old backup was restored or the identity file was lost. During the rebuild the other two zones hold the only
//! valid copies, so the old contents stay until the rebuild cursor has finished and no blob lacks this zone. Cairn never reads
//! them. They are there for an administrator, in case another zone is lost in the meantime.
//!
//! They must not keep the rebuild from finishing. When space runs short, the oldest are deleted first, with a warning. The
//! directories of diverged histories (L12) are listed here too, but never deleted.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use cairn_catalog::ListIncomplete;
use cairn_catalog::embedded::log::supervisor::{ZonePhase, ZoneStatus};
use cairn_catalog::embedded::machine::LogCatalog;
use cairn_catalog::prelude::*;
use cairn_disk::zone_directory::{self, Inspection};
use cairn_disk::{Disk, Environment};
use cairn_replica::runner::{Job, Round};
use cairn_types::records::ZoneSet;
use cairn_types::{StoreId, ZoneIndex, ZoneName};
use cairn_zone::Zone;
use tokio::sync::watch;

use super::blocking;
use super::slot::ZoneSlot;

/// How often the retired contents are checked.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// The page size for listing the blobs that lack this zone.
const PAGE: u32 = 16;

/// Deletes one zone's retired contents when they are no longer needed.
#[derive(Clone)]
pub(super) struct RetiredContents {
    pub environment: Environment,
    pub zone: ZoneIndex,
    pub name: ZoneName,
    pub path: PathBuf,
    pub store: StoreId,
    pub status: watch::Receiver<ZoneStatus>,
    pub slot: Arc<ZoneSlot>,
    pub catalog: Arc<LogCatalog>,
    /// The free bytes that the zone needs in order to grow.
    pub free_bytes_min: u64,
}

/// Whether retired contents are deleted, and why.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Removal {
    /// They stay.
    Kept,
    /// The zone is fully replicated: delete all of them.
    Replicated,
    /// The zone is still rebuilding and cannot grow: delete the oldest.
    SpaceShort,
}

fn decide(is_replicated: bool, free_bytes: u64, free_bytes_min: u64) -> Removal {
    match (is_replicated, free_bytes < free_bytes_min) {
        (true, _) => Removal::Replicated,
        (false, true) => Removal::SpaceShort,
        (false, false) => Removal::Kept,
    }
}

impl Job for RetiredContents {
    fn round(&mut self) -> Round<'_> {
        Box::pin(async {
            match self.check().await {
                // An offline zone may have no directory, and is reported elsewhere.
                Err(error) if self.status.borrow().directory.is_some() => Err(error.into()),
                _ => Ok(false),
            }
        })
    }
}

impl RetiredContents {
    async fn check(&self) -> io::Result<()> {
        // A directory that was refused must not be modified (L9).
        if matches!(self.status.borrow().phase, ZonePhase::Refused(_)) {
            return Ok(());
        }
        let (disk, path) = (self.environment.disk.clone(), self.path.clone());
        let listing =
            async move { Ok((zone_directory::diverged(&*disk, &path).await?, zone_directory::retired(&*disk, &path).await?)) };
        let (diverged, kept) = blocking(&self.environment, listing).await?;
        self.slot.set_kept_aside([&diverged[..], &kept].concat());
        if kept.is_empty() {
            return Ok(());
        }
        let is_replicated = self.is_fully_replicated().await;
        let (disk, path, store, name) = (self.environment.disk.clone(), self.path.clone(), self.store, self.name.clone());
        let free_bytes_min = self.free_bytes_min;
        let kept = blocking(&self.environment, async move {
            prune(&*disk, &path, (store, &name), kept, is_replicated, free_bytes_min).await
        })
        .await?;
        self.slot.set_kept_aside([diverged, kept].concat());
        Ok(())
    }

    /// Whether the zone's current incarnation holds every chunk.
    async fn is_fully_replicated(&self) -> bool {
        let directory = self.status.borrow().directory.clone();
        let Some(incarnation) = directory.map(|directory| directory.identity().incarnation) else {
            return false;
        };
        if self.slot.incarnation() != Some(incarnation) {
            return false;
        }
        // Read the cursor before the index that it fills. In the other order, a blob could be missed between the two reads.
        match self.catalog.zones().await {
            Ok(view) => {
                let record = view.zones.get(self.zone.get());
                if !record.is_some_and(|record| record.incarnation == incarnation && record.rebuild.is_none()) {
                    return false;
                }
            }
            Err(_) => return false,
        }
        let mut from = None;
        loop {
            let zones = ZoneSet::EMPTY.with(self.zone);
            match self.catalog.incomplete_blobs(ListIncomplete { zones, from, limit: PAGE }).await {
                Ok(page) if !page.blobs.is_empty() => return false,
                Ok(page) if page.next.is_none() => return true,
                Ok(page) => from = page.next,
                Err(_) => return false,
            }
        }
    }
}

/// Deletes from `retired` as needed, oldest first, and returns the rest.
async fn prune(
    disk: &dyn Disk,
    path: &Path,
    owner: (StoreId, &ZoneName),
    retired: Vec<String>,
    is_replicated: bool,
    free_bytes_min: u64,
) -> io::Result<Vec<String>> {
    let mut left = retired.clone();
    for name in retired {
        let free_bytes = disk.free_bytes(path).await?;
        let removal = decide(is_replicated, free_bytes, free_bytes_min);
        if removal == Removal::Kept {
            break;
        }
        // The path may lead to a different directory by now. If the zone has no identity file yet, the retired contents' own
        // identity decides.
        if !is_of(disk, path, owner).await? && !is_of(disk, &path.join(&name), owner).await? {
            break;
        }
        let zone = owner.1;
        let contents = path.join(&name);
        if removal == Removal::SpaceShort {
            tracing::warn!(
                %zone, contents = %contents.display(), free_bytes,
                "low on space: deleting the zone's retired contents although the rebuild has not finished"
            );
        } else {
            tracing::info!(
                %zone, contents = %contents.display(),
                "the zone is fully replicated again: deleting its retired contents"
            );
        }
        zone_directory::remove_retired(disk, path, &name).await?;
        left.retain(|other| *other != name);
    }
    Ok(left)
}

async fn is_of(disk: &dyn Disk, path: &Path, (store, zone): (StoreId, &ZoneName)) -> io::Result<bool> {
    let inspection = zone_directory::inspect(disk, path).await?;
    Ok(matches!(inspection, Inspection::Identity(identity) if identity.store == store && identity.zone == *zone))
}

#[cfg(test)]
mod tests;
