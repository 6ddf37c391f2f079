//! Reads and replaces the zones' share files. A file that cannot be read counts as a missing share, and is left alone (K1).

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::time::Duration;

use cairn_disk::{Disk, zone_directory};
use cairn_mutation::{Rule, holds};
use cairn_store::key_shares::{KeyShare, ShareError, read_shares, recover, remove_share};
use cairn_store::secrets::MasterKey;
use cairn_types::ZoneIndex;
use cairn_types::records::ZoneSet;

use super::{Directories, ShareSupervisor, is_held_by, online, shares_of};
use crate::ServeError;
use crate::embedded::with_timeout;

/// Startup continues without the shares of a zone that does not respond for this long.
pub(super) const READ_TIMEOUT: Duration = Duration::from_secs(10);
/// No store reaches this generation. Files with this or a higher generation are ignored when the next one is chosen, because
/// incrementing their number could overflow.
pub(super) const GENERATION_MAX: u64 = u64::MAX / 2;

/// The generation and the contents of each share file of a zone.
type ShareFiles = Vec<(u64, Result<KeyShare, ShareError>)>;

/// Where startup looks for shares.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Search {
    /// In the directories of these zones.
    Current(ZoneSet),
    /// Also in the zones that do not vote, and in their retired and diverged contents.
    Everywhere,
}

fn has_unreadable(files: &ShareFiles) -> bool {
    files.iter().any(|(_, share)| matches!(share, Err(ShareError::Unreadable(_))))
}

async fn search_zone(disk: &dyn Disk, path: &Path, search: Search) -> io::Result<ShareFiles> {
    let mut files = read_shares(disk, path).await?;
    if search == Search::Everywhere {
        // The retired and diverged directories are read second, because the zone's supervisor may be moving shares into them.
        let mut names = zone_directory::retired(disk, path).await.unwrap_or_default();
        names.extend(zone_directory::diverged(disk, path).await.unwrap_or_default());
        for name in names {
            files.extend(read_shares(disk, &path.join(name)).await.unwrap_or_default());
        }
    }
    Ok(files)
}

impl ShareSupervisor {
    /// Reads the shares that belong to this store and to the zone that holds them. Fails if a directory cannot be listed.
    pub(super) async fn read(&self, directories: &Directories) -> Result<Vec<KeyShare>, ServeError> {
        Ok(self.valid(self.list(directories).await?))
    }

    /// Like [`ShareSupervisor::read`], but continues without a zone that fails or hangs.
    pub(super) async fn read_at_startup(&self, search: Search) -> Vec<KeyShare> {
        let read = |zone: ZoneIndex| async move {
            if matches!(search, Search::Current(zones) if !zones.contains(zone)) {
                return ShareFiles::new();
            }
            let disk = self.environment.disk.clone();
            let path = self.paths[zone.get()].clone();
            let files = with_timeout(&self.environment, READ_TIMEOUT, async move { search_zone(&*disk, &path, search).await });
            files.await.unwrap_or_else(|error| {
                tracing::warn!(directory = %self.paths[zone.get()].display(), %error, "cannot read the zone's master key shares");
                ShareFiles::new()
            })
        };
        let files = futures::future::join_all(ZoneIndex::ALL.map(read)).await;
        if !holds(Rule::K1Unreadable) && files.iter().any(has_unreadable) {
            return Vec::new();
        }
        self.valid(files)
    }

    /// The share files of each zone, in the zones' order.
    async fn list(&self, directories: &Directories) -> Result<Vec<ShareFiles>, ServeError> {
        let mut files = Vec::new();
        for directory in directories {
            files.push(match directory {
                Some(directory) => read_shares(&*self.environment.disk, directory.path())
                    .await
                    .map_err(|error| ServeError(format!("{} cannot be read: {error}", directory.path().display())))?,
                None => ShareFiles::new(),
            });
        }
        Ok(files)
    }

    /// Returns the usable shares, and logs each of the others once.
    fn valid(&self, files: Vec<ShareFiles>) -> Vec<KeyShare> {
        let mut found = Vec::new();
        let mut problems = BTreeSet::new();
        for (zone, files) in ZoneIndex::ALL.into_iter().zip(files) {
            for (generation, share) in files {
                let reason = match share {
                    Ok(share) if share.store == self.log.store() && share.zone == zone => {
                        found.push(share);
                        continue;
                    }
                    Ok(_) => "it is a share of another zone or store".to_owned(),
                    Err(error) => error.to_string(),
                };
                problems.insert(format!(
                    "{}/{}{generation}: {reason}",
                    self.paths[zone.get()].display(),
                    zone_directory::KEY_SHARE
                ));
            }
        }
        let mut logged = self.problems.lock();
        for problem in problems.difference(&logged) {
            tracing::warn!(problem, "ignoring a master key share");
        }
        *logged = problems;
        let holders_of = |id| found.iter().filter(|share| share.key_id == id).map(|share| share.zone).collect();
        *self.holders.lock() = found.iter().map(|share| (share.key_id, holders_of(share.key_id))).collect();
        found
    }

    /// Adds the files that the last read ignored to an error.
    pub(super) fn with_problems(&self, error: ServeError) -> ServeError {
        ServeError(self.problems.lock().iter().fold(error.0, |message, problem| message + "\n  " + problem))
    }

    /// A generation that no file has. An unreadable file may be another key's share, and must not be overwritten (C5).
    pub(super) async fn unused_generation(&self, directories: &Directories) -> Result<u64, ServeError> {
        let generations = self.list(directories).await?.into_iter().flatten().map(|(generation, _)| generation);
        Ok(generations.filter(|generation| *generation < GENERATION_MAX).max().unwrap_or(0) + 1)
    }

    /// Like [`ShareSupervisor::read`], but fails if the unreadable files could yield a key.
    pub(super) async fn read_for_removal(&self, directories: &Directories) -> Result<Vec<KeyShare>, ServeError> {
        let files = self.list(directories).await?;
        let unreadable_zones = files.iter().filter(|files| has_unreadable(files)).count();
        let found = self.valid(files);
        if unreadable_zones >= 2 {
            let message =
                "several zones have shares that cannot be read. Nothing was changed. Make them readable, and try again.";
            return Err(self.with_problems(ServeError(message.to_owned())));
        }
        Ok(found)
    }

    /// Issues a new generation of a key's shares. After a failure, the new generation is removed again unless it has reached more
    /// zones than the earlier shares. A failing zone therefore does not make shares pile up.
    pub(super) async fn reissue(&self, key: &MasterKey, directories: &Directories) -> Result<(), ServeError> {
        let generation = self.unused_generation(directories).await?;
        let issued = self.issue(key, generation, directories).await;
        let shares = shares_of(&self.read(directories).await?, key.id());
        if issued.is_ok() && is_held_by(&shares, online(directories)) {
            tracing::info!(generation, "issued new master key shares");
            return Ok(());
        }
        let error = issued.err().unwrap_or_else(|| self.with_problems(ServeError("a new share cannot be read back".to_owned())));
        let (new, old): (Vec<_>, Vec<_>) = shares.into_iter().partition(|share| share.generation == generation);
        let holders = |shares: &[KeyShare]| recover(shares).map_or(0, |recovered| recovered.zones.len());
        if holders(&new) <= holders(&old) {
            for directory in directories.iter().flatten() {
                if directory.check_present().await.is_ok() {
                    // An error is ignored, because a share that remains becomes obsolete with the first complete generation.
                    let _ = remove_share(&*self.environment.disk, directory.path(), generation).await;
                }
            }
        }
        Err(error)
    }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;
    use std::sync::Arc;

    use cairn_catalog::embedded::log::replicated::ZoneLocation;
    use cairn_testkit::sim_disk::{Operation, SimDisk};
    use cairn_testkit::sim_engine::SimEngine;
    use cairn_testkit::sim_environment::{SimClock, environment, simulate};

    use super::*;
    use crate::embedded::{EngineSettings, Engines};
    use crate::master_key::load_or_make;

    /// K1, C5.
    #[test]
    fn a_failing_zone_makes_no_shares_pile_up_and_an_unreadable_file_is_kept() {
        simulate(async {
            let disk = SimDisk::new(1);
            let environment = environment(&disk, Arc::new(SimClock::new()), 1);
            let zones = ["a", "b", "c"].map(|name| ZoneLocation { name: name.parse().unwrap(), path: Path::new("/").join(name) });
            let settings = EngineSettings { key_value: Arc::new(SimEngine::new(&disk)), ..EngineSettings::default() };
            let engines = Engines::open(&environment, &zones, settings).await.unwrap();
            let key = load_or_make(&engines).await.unwrap().current().id();
            let fail = |path: &str, operation| disk.fail(Path::new(path), &[operation], io::ErrorKind::PermissionDenied, 1);
            let generations = async |zone: &str| -> Vec<u64> {
                let files = read_shares(&disk, Path::new(zone)).await.unwrap();
                files.into_iter().map(|(generation, _)| generation).collect()
            };
            disk.write_inside(Path::new("/b"), &[(PathBuf::from("key-share-2"), b"of another key".to_vec())].into());
            fail("/b/key-share-2", Operation::Read);
            fail("/a/key-share-1", Operation::Read);
            let rejects_its_share = fail("/a/key-share-3.new", Operation::Write);
            tokio::time::sleep(Duration::from_secs(20)).await;
            assert_eq!((generations("/c").await, engines.key_shares.share_count(key)), (vec![1], 2));

            disk.lift(rejects_its_share);
            tokio::time::sleep(Duration::from_secs(20)).await;
            assert_eq!(
                [generations("/a").await, generations("/b").await, generations("/c").await],
                [vec![1, 3], vec![2, 3], vec![3]]
            );
            assert_eq!(engines.key_shares.share_count(key), 3);

            // A restart would find one share, so the two online zones get new ones.
            fail("/c", Operation::Lookup);
            fail("/a/key-share-3", Operation::Read);
            tokio::time::sleep(Duration::from_secs(20)).await;
            assert_eq!([generations("/a").await, generations("/b").await], [vec![1, 3, 4], vec![2, 3, 4]]);
        });
    }
}
