//! The master keys of an embedded store (K1, C4, C5). Each is split into three shares, one per zone directory. A zone with a new
//! incarnation triggers a new generation of shares. A rotation adds a key, and retired keys stay until they are destroyed.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use cairn_catalog::embedded::log::replicated::{Replicated, ZoneLocation};
use cairn_catalog::embedded::machine::CatalogMachine;
use cairn_disk::Environment;
use cairn_disk::zone_directory::ZoneDirectory;
use cairn_replica::runner::{Job, Registration, Round};
use cairn_store::Store;
use cairn_store::encryption::master_keys_in_use;
use cairn_store::key_shares::{KeyShare, read_shares, recover, removable, remove_share, split, write_share};
use cairn_store::secrets::{KeyRing, MasterKey, MasterKeyId};
use cairn_types::ids::ZONE_COUNT;
use cairn_types::records::ZoneSet;
use cairn_types::{ZoneIndex, ZoneName};

use crate::ServeError;
use crate::embedded::{Engines, blocking};

/// How long startup waits for the zones' directories.
const WAIT_MAX: Duration = Duration::from_secs(30);
/// How often the zones are checked for a missing share.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Reconstructs the master keys from their shares, or creates one if the store has no secrets yet. Then keeps all shares in
/// place.
///
/// Nothing is encrypted with a key before all three zones hold their share, just as nothing is acknowledged before all three
/// zones are formed (L8, C4). If one zone had never had a share, losing another would lose the key. After a rotation,
/// [`Store::select_master_key`] decides which key of the ring is current.
pub async fn load_or_make(engines: &Engines) -> Result<KeyRing, ServeError> {
    let supervisor = Arc::clone(&engines.key_shares);
    let directories = supervisor.directories_when(2).await?;
    let found = supervisor.read(&directories).await?;
    let in_use = master_keys_in_use(&*engines.catalog).await;
    let in_use = in_use.map_err(|error| ServeError(format!("cannot list the keys in the catalog: {error}")))?;
    let (current, former) = match recover(&found) {
        Ok(newest) if !in_use.is_empty() || is_in_every_zone(&found) => {
            let mut keys = recover_all(&found);
            let used = keys.iter().position(|key| in_use.contains_key(&key.id()));
            let current = used.map_or(newest.key, |index| keys[index].clone());
            keys.retain(|key| key.id() != current.id());
            (current, keys)
        }
        Err(reason) if !in_use.is_empty() => {
            return Err(ServeError(format!(
                "cannot reconstruct the master key, which encrypts the access keys and the keys of encrypted objects: {reason}. \
                 Nothing was changed. Restore the key-share-N files of at least two zones (docs/operations/backup-and-restore.md)."
            )));
        }
        // This is a new store, or an earlier start ended before all three zones had their share.
        _ => (supervisor.generate(&supervisor.directories_when(ZONE_COUNT).await?).await?, Vec::new()),
    };
    *supervisor.keys.lock().await = [&current].into_iter().chain(&former).cloned().collect();
    engines.jobs.start(Registration::new("key-shares", CHECK_INTERVAL, move |_| ShareCheck(supervisor.clone())).cancellable());
    Ok(KeyRing::with_former(current, former))
}

fn shares_of(found: &[KeyShare], key: MasterKeyId) -> Vec<KeyShare> {
    found.iter().filter(|share| share.key_id == key).cloned().collect()
}

/// Every key that the shares yield.
fn recover_all(found: &[KeyShare]) -> Vec<MasterKey> {
    let ids: BTreeSet<MasterKeyId> = found.iter().map(|share| share.key_id).collect();
    ids.into_iter().filter_map(|id| recover(&shares_of(found, id)).ok()).map(|recovered| recovered.key).collect()
}

fn next_generation(found: &[KeyShare]) -> u64 {
    found.iter().map(|share| share.generation).max().unwrap_or(0) + 1
}

/// Whether every zone holds its share of the newest generation. Two histories of a store may each have issued that generation
/// (L12), so the shares must also fit together.
fn is_in_every_zone(found: &[KeyShare]) -> bool {
    recover(found).is_ok_and(|recovered| recovered.generation + 1 == next_generation(found) && recovered.zones == ZoneSet::ALL)
}

/// Checks that the shares in a stopped store's directories yield every master key that `zone` has a share of.
pub async fn check_recoverable(
    environment: &Environment,
    zones: &[ZoneLocation; ZONE_COUNT],
    zone: &ZoneName,
) -> Result<(), ServeError> {
    let mut found = Vec::new();
    for (index, location) in ZoneIndex::ALL.into_iter().zip(zones) {
        let shares = read_shares(&*environment.disk, &location.path).await.unwrap_or_default();
        found.extend(shares.into_iter().filter_map(|(_, share)| share.ok()).filter(|share| share.zone == index));
    }
    let mut own = found.iter().filter(|share| zones[share.zone.get()].name == *zone);
    let checked = own.try_for_each(|share| recover(&shares_of(&found, share.key_id)).map(drop)).and_then(|()| recover(&found));
    checked.map(drop).map_err(|reason| {
        ServeError(format!(
            "A master key of the history in zone {zone} cannot be reconstructed: {reason}. Copy another zone's key-share-N file \
             of that generation from a backup into that zone's directory, and run the command again. Nothing was changed."
        ))
    })
}

/// Keeps the shares of the current and the retired master keys in the zones.
pub struct ShareSupervisor {
    environment: Environment,
    log: Arc<Replicated<CatalogMachine>>,
    /// Locked while share files change.
    keys: tokio::sync::Mutex<Vec<MasterKey>>,
}

/// The job that keeps the shares in place.
struct ShareCheck(Arc<ShareSupervisor>);

impl Job for ShareCheck {
    fn round(&mut self) -> Round<'_> {
        Box::pin(async {
            let supervisor = Arc::clone(&self.0);
            blocking(&self.0.environment, async move { supervisor.check().await.map_err(std::io::Error::other) }).await?;
            Ok(false)
        })
    }
}

type Directories = [Option<Arc<ZoneDirectory>>; ZONE_COUNT];

impl ShareSupervisor {
    pub(crate) fn new(environment: Environment, log: Arc<Replicated<CatalogMachine>>) -> Arc<Self> {
        Arc::new(Self { environment, log, keys: tokio::sync::Mutex::default() })
    }

    /// Generates a master key and adds it to the store's ring once all three zones hold its shares (C4). It is not current yet.
    pub async fn add_key(&self, store: &Store) -> Result<MasterKeyId, ServeError> {
        let mut keys = self.keys.lock().await;
        let key = self.generate(&self.all_directories()?).await?;
        let id = key.id();
        keys.push(key.clone());
        store.add_master_key(key).await;
        Ok(id)
    }

    /// Gives all three zones of a new store their shares of these keys, before a restore adds the records that need them (C4).
    pub async fn install(&self, keys: &[MasterKey]) -> Result<(), ServeError> {
        let directories = self.directories_when(ZONE_COUNT).await?;
        for (generation, key) in (1..).zip(keys) {
            self.issue(key, generation, &directories, ZONE_COUNT).await?;
        }
        Ok(())
    }

    /// Removes an unused key from the store's ring, and its shares from all zones.
    pub async fn destroy_key(&self, store: &Store, id: MasterKeyId) -> Result<(), ServeError> {
        let mut keys = self.keys.lock().await;
        let directories = self.all_directories()?;
        let found = self.read(&directories).await?;
        store.forget_master_key(id).await.map_err(|error| ServeError(error.to_string()))?;
        keys.retain(|key| key.id() != id);
        self.remove(&directories, &shares_of(&found, id)).await
    }

    fn all_directories(&self) -> Result<Directories, ServeError> {
        let directories = self.directories();
        if directories.iter().any(Option::is_none) {
            return Err(ServeError("changing master keys needs all three zones online. Nothing was changed.".to_owned()));
        }
        Ok(directories)
    }

    async fn generate(&self, directories: &Directories) -> Result<MasterKey, ServeError> {
        let key = MasterKey::generate(&*self.environment.random);
        self.issue(&key, next_generation(&self.read(directories).await?), directories, ZONE_COUNT).await?;
        Ok(key)
    }

    fn directories(&self) -> Directories {
        self.log.zones().each_ref().map(|zone| zone.borrow().directory.clone())
    }

    /// Waits until at least `count` zone directories are available.
    async fn directories_when(&self, count: usize) -> Result<Directories, ServeError> {
        let started = self.environment.clock.monotonic();
        loop {
            let directories = self.directories();
            let present = directories.iter().flatten().count();
            let waited = self.environment.clock.monotonic().saturating_sub(started);
            // Wait a moment for the third zone, whose share may be the one that is needed.
            if present == ZONE_COUNT || (present >= count && waited > Duration::from_secs(1)) {
                return Ok(directories);
            }
            if waited > WAIT_MAX {
                return Err(ServeError(if count < ZONE_COUNT {
                    "cannot reconstruct the master key: fewer than two zones are readable".to_owned()
                } else {
                    "cannot create the master key: a new store needs all three zones to be writable".to_owned()
                }));
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Reads the shares that belong to this store and to the zone that holds them.
    async fn read(&self, directories: &Directories) -> Result<Vec<KeyShare>, ServeError> {
        let mut found = Vec::new();
        for (zone, directory) in ZoneIndex::ALL.into_iter().zip(directories) {
            let Some(directory) = directory else { continue };
            let shares = read_shares(&*self.environment.disk, directory.path()).await;
            let shares = shares.map_err(|error| ServeError(format!("{} cannot be read: {error}", directory.path().display())))?;
            for (generation, share) in shares {
                match share {
                    Ok(share) if share.store == self.log.store() && share.zone == zone => found.push(share),
                    Ok(_) => tracing::warn!(%zone, generation, "ignoring a master key share of another zone or store"),
                    Err(reason) => tracing::warn!(%zone, generation, %reason, "cannot read a master key share"),
                }
            }
        }
        Ok(found)
    }

    /// Writes a new generation of shares. Fails if fewer than `count_min` zones accept theirs.
    async fn issue(
        &self,
        key: &MasterKey,
        generation: u64,
        directories: &Directories,
        count_min: usize,
    ) -> Result<(), ServeError> {
        let shares = split(key, self.log.store(), generation, &*self.environment.random);
        let mut written = 0;
        let mut reasons = Vec::new();
        for (share, directory) in shares.iter().zip(directories) {
            let Some(directory) = directory else { continue };
            let result = match directory.check_present().await {
                Ok(()) => write_share(&*self.environment.disk, directory.path(), share).await,
                Err(error) => Err(error),
            };
            match result {
                Ok(()) => written += 1,
                Err(error) => reasons.push(error.to_string()),
            }
        }
        if written < count_min {
            let message = format!("cannot write master key shares to {count_min} zones: {}", reasons.join("; "));
            return Err(ServeError(message));
        }
        Ok(())
    }

    /// While all three zones are online: issues new shares of each key that lacks one, and otherwise deletes obsolete shares.
    async fn check(&self) -> Result<(), ServeError> {
        let keys = self.keys.lock().await;
        let Ok(directories) = self.all_directories() else { return Ok(()) };
        let mut found = self.read(&directories).await?;
        let incomplete: Vec<&MasterKey> = keys.iter().filter(|key| !is_in_every_zone(&shares_of(&found, key.id()))).collect();
        for (generation, key) in (next_generation(&found)..).zip(&incomplete) {
            self.issue(key, generation, &directories, 2).await?;
            tracing::info!(generation, "issued new master key shares");
        }
        if !incomplete.is_empty() {
            return Ok(());
        }
        // Shares of any other key stay. Even a single one may be what an administrator needs to restore that key (C5).
        let replaced: BTreeSet<(MasterKeyId, u64)> = keys
            .iter()
            .flat_map(|key| {
                removable(&shares_of(&found, key.id()), key.id()).into_iter().map(|generation| (key.id(), generation))
            })
            .collect();
        found.retain(|share| replaced.contains(&(share.key_id, share.generation)));
        self.remove(&directories, &found).await
    }

    /// Removes each share from its own zone only, because another key may have the same generation elsewhere.
    async fn remove(&self, directories: &Directories, shares: &[KeyShare]) -> Result<(), ServeError> {
        for share in shares {
            if let Some(directory) = &directories[share.zone.get()] {
                let removed = remove_share(&*self.environment.disk, directory.path(), share.generation).await;
                removed.map_err(|error| ServeError(error.to_string()))?;
            }
        }
        Ok(())
    }
}
