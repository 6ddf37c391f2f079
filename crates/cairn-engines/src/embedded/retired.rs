//! Keeps the contents of a zone's earlier incarnations for as long as they may hold the last copy of a chunk (B13, B14).
//!
//! When a zone starts a new incarnation, its old contents move to `retired-…` in its directory. Reads and repair use their
//! chunks. They are deleted when the store is healthy again, and the current copies of their chunks have passed a read.
//!
//! While the zone is short of space, the files that nothing needs are deleted earlier, oldest first. The directories of diverged
//! histories (L12) are read too, but never deleted.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

use cairn_catalog::embedded::log::supervisor::{ZonePhase, ZoneStatus};
use cairn_disk::zone_directory::{self, Inspection, Removal};
use cairn_disk::{Disk, Environment};
use cairn_jobs::{Context, Job, JobError, Round};
use cairn_mutation::{Rule, holds};
use cairn_replica::Replicator;
use cairn_types::ids::ZONE_COUNT;
use cairn_types::{StoreId, ZoneIndex, ZoneName};
use cairn_zone::embedded::Retired;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::blocking;
use super::slot::ZoneSlot;

/// How often the retired contents are checked.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// The rate at which all zones together read current copies, to verify them.
pub(super) const VERIFIED_BYTES_PER_SECOND: u64 = 128 << 20;
/// A zone that is short of space frees this multiple of what it needs to grow, so that repair can work until the next check.
const FREED_FACTOR: u64 = 8;

/// Loads one zone's retired contents, and deletes them when they are no longer needed.
#[derive(Clone)]
pub(super) struct RetiredContents {
    pub environment: Environment,
    pub zone: ZoneIndex,
    pub name: ZoneName,
    pub path: PathBuf,
    pub store: StoreId,
    pub statuses: [watch::Receiver<ZoneStatus>; ZONE_COUNT],
    pub slot: Arc<ZoneSlot>,
    pub chunks: Arc<Retired>,
    /// Unset until a store serves from the engines. Nothing is deleted before then.
    pub replicator: Arc<Mutex<Weak<Replicator>>>,
    /// The free bytes that the zone needs in order to grow.
    pub free_bytes_min: u64,
}

/// A `retired-…` directory. Names are used again, so the inode identifies it.
#[derive(Clone)]
pub(super) struct RetiredDirectory {
    name: String,
    inode: u64,
}

/// The job that checks one zone's retired contents.
pub(super) struct Check {
    pub contents: RetiredContents,
    pub context: Arc<Context>,
}

impl Job for Check {
    fn round(&mut self) -> Round<'_> {
        Box::pin(async {
            let Self { contents, context } = &*self;
            match contents.check(context).await {
                // An offline zone may have no directory, and is reported elsewhere.
                Err(error) if contents.statuses[contents.zone.get()].borrow().directory.is_some() => Err(error),
                _ => Ok(false),
            }
        })
    }
}

impl RetiredContents {
    /// Makes the chunks in the zone's retired and diverged directories readable. Returns the retired directories, oldest first.
    pub(super) async fn load(&self) -> io::Result<Vec<RetiredDirectory>> {
        let disk = self.environment.disk.clone();
        let path = self.path.clone();
        let store = self.store;
        let listing = async move {
            let mut retired = Vec::new();
            for name in zone_directory::retired(&*disk, &path).await? {
                let contents = path.join(&name);
                if !is_of_another_store(&*disk, &contents, store).await {
                    retired.push(RetiredDirectory { name, inode: disk.metadata(&contents).await?.inode });
                }
            }
            Ok((zone_directory::diverged(&*disk, &path).await?, retired))
        };
        let (mut names, retired) = blocking(&self.environment, listing).await?;
        names.extend(retired.iter().map(|directory| directory.name.clone()));
        self.chunks.load(names.iter().map(|name| self.path.join(name)).collect()).await?;
        self.slot.set_kept_aside(names);
        Ok(retired)
    }

    fn votes(&self, zone: ZoneIndex) -> bool {
        self.statuses[zone.get()].borrow().phase == ZonePhase::Voting
    }

    async fn free_bytes(&self) -> io::Result<u64> {
        let disk = self.environment.disk.clone();
        let path = self.path.clone();
        blocking(&self.environment, async move { disk.free_bytes(&path).await }).await
    }

    async fn check(&self, context: &Context) -> Result<(), JobError> {
        // A directory that was refused must not be modified (L9).
        if matches!(self.statuses[self.zone.get()].borrow().phase, ZonePhase::Refused(_)) {
            return Ok(());
        }
        // List the directories first, so that the health check below is later than their retirement.
        let retired = self.load().await?;
        if retired.is_empty() {
            return Ok(());
        }
        let Some(replicator) = self.replicator.lock().upgrade() else { return Ok(()) };
        if replicator.awaits_review().await {
            return Ok(());
        }
        let is_short = self.free_bytes().await? < self.free_bytes_min;
        let are_all_online = ZoneIndex::ALL.into_iter().all(|zone| self.votes(zone) && replicator.zones().serves_reads(zone));
        let is_healthy = are_all_online && replicator.needs_no_retired_copy().await;
        let is_nothing_needed = !holds(Rule::B14) || (is_healthy && self.remove_verified(&replicator, &retired, context).await?);
        if is_nothing_needed {
            for directory in &retired {
                tracing::info!(zone = %self.name, contents = directory.name, "the store is healthy again: deleting retired contents");
                self.remove(directory, Removal::Everything).await?;
            }
        } else if is_short {
            self.free_space(&replicator, &retired).await?;
        } else if !is_healthy {
            return Ok(());
        }
        // Files may have been deleted, so the list of readable contents is loaded again.
        Ok(self.load().await.map(drop)?)
    }

    /// Deletes each segment as soon as its chunks are verified, so that a restart repeats little. Returns whether none is left.
    async fn remove_verified(
        &self,
        replicator: &Replicator,
        retired: &[RetiredDirectory],
        context: &Context,
    ) -> Result<bool, JobError> {
        let mut has_unlisted = false;
        let to_verify = if holds(Rule::B14Verified) { retired } else { &[] };
        for directory in to_verify {
            for file in self.chunks.files(&self.path.join(&directory.name)) {
                // `None` means that the segment may hold chunks that cannot be listed. All chunks of the store are then verified.
                match self.chunks.chunks(&file).await {
                    None => has_unlisted = true,
                    Some(chunks) if replicator.are_intact(&chunks, context).await? => {
                        self.remove(directory, segment(&file)).await?;
                    }
                    Some(_) => return Ok(false),
                }
            }
        }
        if has_unlisted && !replicator.is_everything_intact(context).await? {
            return Ok(false);
        }
        Ok(replicator.needs_no_retired_copy().await)
    }

    async fn free_space(&self, replicator: &Replicator, retired: &[RetiredDirectory]) -> Result<(), JobError> {
        let do_others_vote = ZoneIndex::ALL.into_iter().all(|zone| zone == self.zone || self.votes(zone));
        if do_others_vote {
            for directory in retired {
                self.remove(directory, Removal::Catalog).await?;
            }
        }
        for directory in retired {
            for file in self.chunks.files(&self.path.join(&directory.name)) {
                if self.free_bytes().await? >= self.free_bytes_min.saturating_mul(FREED_FACTOR) {
                    return Ok(());
                }
                if !self.is_safe_elsewhere(replicator, &file).await? {
                    continue;
                }
                tracing::warn!(zone = %self.name, file = %file.display(), "low on space: deleting a retired segment that is safe elsewhere");
                self.remove(directory, segment(&file)).await?;
            }
        }
        Ok(())
    }

    /// Whether the store has every chunk of a retired segment elsewhere. False if the chunks cannot be listed.
    async fn is_safe_elsewhere(&self, replicator: &Replicator, file: &Path) -> Result<bool, JobError> {
        let Some(chunks) = self.chunks.chunks(file).await else { return Ok(false) };
        for id in chunks {
            if !replicator.is_safe_elsewhere(id).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    async fn remove(&self, directory: &RetiredDirectory, removal: Removal) -> io::Result<()> {
        let disk = self.environment.disk.clone();
        let path = self.path.clone();
        let directory = directory.clone();
        let store = self.store;
        let zone = self.name.clone();
        blocking(&self.environment, async move { remove(&*disk, &path, store, &zone, &directory, removal).await }).await
    }
}

fn segment(file: &Path) -> Removal {
    Removal::Segment(file.file_name().unwrap_or_default().to_string_lossy().into_owned())
}

async fn remove(
    disk: &dyn Disk,
    path: &Path,
    store: StoreId,
    zone: &ZoneName,
    directory: &RetiredDirectory,
    removal: Removal,
) -> io::Result<()> {
    // The path may lead to a different directory by now. If the zone has no identity file yet, the retired contents' own identity
    // decides.
    let RetiredDirectory { name, inode } = directory;
    let contents = path.join(name);
    let is_own = is_of(disk, path, store, zone).await? || is_of(disk, &contents, store, zone).await?;
    if !is_own || disk.metadata(&contents).await?.inode != *inode {
        return Err(io::Error::other(format!("{} is not this zone's retired directory", contents.display())));
    }
    zone_directory::remove_retired(disk, path, name, removal).await
}

async fn is_of_another_store(disk: &dyn Disk, contents: &Path, store: StoreId) -> bool {
    matches!(zone_directory::inspect(disk, contents).await, Ok(Inspection::Identity(identity)) if identity.store != store)
}

async fn is_of(disk: &dyn Disk, path: &Path, store: StoreId, zone: &ZoneName) -> io::Result<bool> {
    let inspection = zone_directory::inspect(disk, path).await?;
    Ok(matches!(inspection, Inspection::Identity(identity) if identity.store == store && identity.zone == *zone))
}

#[cfg(test)]
pub(super) mod tests;
