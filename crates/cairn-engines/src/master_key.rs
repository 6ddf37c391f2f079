//! The master keys of an embedded store (K1, C4, C5). Each is split into three shares, one per zone directory. A zone with a new
//! incarnation triggers a new generation of shares. A rotation adds a key, and retired keys stay until they are destroyed.
//!
//! A master key file adds its keys to the ring. A key that Vault wraps has no shares: the zones hold its ciphertext instead.

mod file_keys;
mod holders;
mod share_files;
mod stopped;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use cairn_catalog::embedded::log::replicated::{Replicated, ZoneLocation};
use cairn_catalog::embedded::machine::CatalogMachine;
use cairn_disk::Environment;
use cairn_disk::zone_directory::ZoneDirectory;
use cairn_jobs::{Job, Registration, Round};
use cairn_store::Store;
use cairn_store::encryption::master_keys_in_use;
use cairn_store::key_shares::{KeyShare, THRESHOLD, recover, removable, remove_share, split, write_share};
use cairn_store::secrets::{KeyRing, MasterKey, MasterKeyId};
use cairn_types::ZoneIndex;
use cairn_types::ids::ZONE_COUNT;
use cairn_types::records::ZoneSet;

pub use self::file_keys::{FileKey, FileKeys};
use self::file_keys::{WRAPPED_COPY, copy_has, read_copy};
pub use self::holders::{SharedKey, shared_keys};
use self::share_files::Search;
pub use self::stopped::MissingShares;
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
    load_with_file(engines, &FileKeys::default()).await
}

/// Like [`load_or_make`], with the keys of a master key file. A new store uses the first of them.
pub async fn load_with_file(engines: &Engines, file: &FileKeys) -> Result<KeyRing, ServeError> {
    let supervisor = Arc::clone(&engines.key_shares);
    let directories = supervisor.directories_when(2).await?;
    let mut found = supervisor.read_at_startup(Search::Current(online(&directories))).await;
    let in_use = master_keys_in_use(&*engines.catalog).await;
    let in_use = in_use.map_err(|error| ServeError(format!("cannot list the keys in the catalog: {error}")))?;
    let lacks_shares = |id: &MasterKeyId| !file.contains(*id) && recover(&shares_of(&found, *id)).is_err();
    if in_use.keys().any(lacks_shares) {
        // The second share may be in a zone that is still catching up.
        let mut more = supervisor.read_at_startup(Search::Everywhere).await;
        more.retain(|share| in_use.contains_key(&share.key_id) && !found.contains(share));
        found.extend(more);
    }

    let mut keys: Vec<MasterKey> = file.keys().cloned().collect();
    keys.extend(recover_all(&found).into_iter().filter(|key| !file.contains(key.id())));
    for id in in_use.keys() {
        if keys.iter().all(|key| key.id() != *id) {
            supervisor.check_missing(*id, file, &directories).await.map_err(|error| supervisor.with_problems(error))?;
        }
    }

    // The current key is the first of these that exists: a key that the catalog uses, the file's first key, the newest key that
    // the shares yield, or a new key. If the catalog uses no key, the newest key counts only if all three zones hold its share.
    let current = if let Some(used) = keys.iter().find(|key| in_use.contains_key(&key.id())) {
        used.clone()
    } else if let Some(first_in_file) = file.keys().next() {
        first_in_file.clone()
    } else if !in_use.is_empty() {
        recover(&found).map_err(|reason| supervisor.with_problems(cannot_reconstruct(reason)))?.key
    } else if let Ok(newest) = recover(&found)
        && is_held_by(&found, ZoneSet::ALL)
    {
        newest.key
    } else {
        // This is a new store, or an earlier start ended before all three zones had their share.
        keys.clear();
        supervisor.generate(&supervisor.directories_when(ZONE_COUNT).await?).await?
    };
    keys.retain(|key| key.id() != current.id());
    supervisor.file.get_or_init(|| file.clone());
    *supervisor.keys.lock().await = [&current].into_iter().chain(&keys).cloned().collect();
    engines.jobs.start(Registration::new("key-shares", CHECK_INTERVAL, move |_| ShareCheck(supervisor.clone())).cancellable());
    Ok(KeyRing::with_former(current, keys))
}

fn cannot_reconstruct(reason: impl std::fmt::Display) -> ServeError {
    ServeError(format!(
        "cannot reconstruct the master key, which encrypts the access keys and the keys of encrypted objects: {reason}. Nothing \
         was changed. Start once with --master-key-file and the exported key (docs/operations/backup-and-restore.md)."
    ))
}

fn shares_of(found: &[KeyShare], key: MasterKeyId) -> Vec<KeyShare> {
    found.iter().filter(|share| share.key_id == key).cloned().collect()
}

/// Every key that the shares yield.
pub(crate) fn recover_all(found: &[KeyShare]) -> Vec<MasterKey> {
    let ids: BTreeSet<MasterKeyId> = found.iter().map(|share| share.key_id).collect();
    ids.into_iter().filter_map(|id| recover(&shares_of(found, id)).ok()).map(|recovered| recovered.key).collect()
}

fn next_generation(found: &[KeyShare]) -> u64 {
    found.iter().map(|share| share.generation).max().unwrap_or(0) + 1
}

/// Whether these zones hold their share of the newest generation. Two histories of a store may each have issued that generation
/// (L12), so the shares must also fit together.
fn is_held_by(found: &[KeyShare], zones: ZoneSet) -> bool {
    let Ok(recovered) = recover(found) else { return false };
    let is_newest = recovered.generation + 1 == next_generation(found);
    is_newest && recovered.zones == zones
}

/// The generations of these keys' shares that may be removed. Shares of any other key stay. Even a single one may be what an
/// administrator needs to restore that key (C5).
fn replaced_generations(keys: &[MasterKey], found: &[KeyShare]) -> BTreeSet<(MasterKeyId, u64)> {
    let mut replaced = BTreeSet::new();
    for id in keys.iter().map(MasterKey::id) {
        for generation in removable(&shares_of(found, id), id) {
            replaced.insert((id, generation));
        }
    }
    replaced
}

/// Keeps the shares of the current and the retired master keys in the zones.
pub struct ShareSupervisor {
    environment: Environment,
    log: Arc<Replicated<CatalogMachine>>,
    paths: [PathBuf; ZONE_COUNT],
    /// The share files that the last read ignored, with the reasons.
    problems: parking_lot::Mutex<BTreeSet<String>>,
    /// Locked while share files change.
    keys: tokio::sync::Mutex<Vec<MasterKey>>,
    file: OnceLock<FileKeys>,
    /// Set once the store has started with these keys.
    store: OnceLock<Weak<Store>>,
    /// The zones that had a share of each key when they were last read.
    holders: parking_lot::Mutex<BTreeMap<MasterKeyId, ZoneSet>>,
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

fn online(directories: &Directories) -> ZoneSet {
    ZoneIndex::ALL.into_iter().filter(|zone| directories[zone.get()].is_some()).collect()
}

impl ShareSupervisor {
    pub(crate) fn new(
        environment: Environment,
        log: Arc<Replicated<CatalogMachine>>,
        zones: &[ZoneLocation; ZONE_COUNT],
    ) -> Arc<Self> {
        let paths = zones.each_ref().map(|zone| zone.path.clone());
        Arc::new(Self {
            environment,
            log,
            paths,
            problems: parking_lot::Mutex::default(),
            keys: tokio::sync::Mutex::default(),
            file: OnceLock::new(),
            store: OnceLock::new(),
            holders: parking_lot::Mutex::default(),
        })
    }

    /// Reports that the store has started, which proves that the ring has every key that it needs. Until then, no wrapped key
    /// loses its shares or its ciphertext in the zones.
    pub fn store_started(&self, store: &Arc<Store>) {
        self.store.get_or_init(|| Arc::downgrade(store));
    }

    /// The number of zones that are known to hold a share of this key.
    pub fn share_count(&self, id: MasterKeyId) -> usize {
        self.holders.lock().get(&id).map_or(0, |zones| zones.len())
    }

    fn is_wrapped(&self, id: MasterKeyId) -> bool {
        self.file.get().is_some_and(|file| file.is_wrapped(id))
    }

    /// Fails if a key that the catalog uses is missing because the master key file is absent or incomplete (C5).
    async fn check_missing(&self, id: MasterKeyId, file: &FileKeys, directories: &Directories) -> Result<(), ServeError> {
        for directory in directories.iter().flatten() {
            if self.has_copy(directory, id).await {
                return Err(ServeError(format!(
                    "the store needs master key {id}, which Vault wraps. Nothing was changed. Set the Vault options, and a \
                     --master-key-file that has this key. If that file is lost, use a copy of {} (docs/how-to/vault.md).",
                    directory.path().join(WRAPPED_COPY).display()
                )));
            }
        }
        if file.keys().next().is_some() {
            return Err(ServeError(format!(
                "the store needs master key {id}, which is neither in the master key file nor in the zones' shares. Nothing was \
                 changed. Add it to the file, or use a file that was exported after the last rotation \
                 (docs/operations/backup-and-restore.md)."
            )));
        }
        Ok(())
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

    /// Fails unless all three zones hold the ciphertext of this wrapped key, which a rotation is about to make current (C4).
    pub async fn ensure_copies(&self, id: MasterKeyId) -> Result<(), ServeError> {
        self.check().await?;
        for directory in self.all_directories()?.iter().flatten() {
            if !self.has_copy(directory, id).await {
                let path = directory.path().display();
                return Err(ServeError(format!("{path} does not hold the wrapped key yet. Nothing was changed. Try again.")));
            }
        }
        Ok(())
    }

    /// Whether the zone holds Vault's ciphertext of this key.
    async fn has_copy(&self, directory: &ZoneDirectory, id: MasterKeyId) -> bool {
        read_copy(&*self.environment.disk, directory.path()).await.is_ok_and(|copy| copy_has(&copy, id))
    }

    /// Gives all three zones of a new store their shares of these keys, before a restore adds the records that need them (C4).
    /// For the keys that `file` has in wrapped form, they get the ciphertext instead.
    pub async fn install(&self, keys: &[MasterKey], file: &FileKeys) -> Result<(), ServeError> {
        let directories = self.directories_when(ZONE_COUNT).await?;
        for (generation, key) in (1..).zip(keys.iter().filter(|key| !file.is_wrapped(key.id()))) {
            self.issue(key, generation, &directories).await?;
        }
        self.update_copies(file, &directories).await
    }

    /// Makes each zone's copy of the wrapped keys match the file. It tries all zones, and returns the first error.
    async fn update_copies(&self, file: &FileKeys, directories: &Directories) -> Result<(), ServeError> {
        let mut result = Ok(());
        for directory in directories.iter().flatten() {
            let path = directory.path();
            let failed = |error| ServeError(format!("cannot update {}: {error}", path.join(WRAPPED_COPY).display()));
            let updated = async {
                directory.check_present().await?;
                file.update_copy(&*self.environment.disk, path).await
            };
            result = result.and(updated.await.map_err(failed));
        }
        result
    }

    /// Removes an unused key from the store's ring, and its shares from all zones.
    pub async fn destroy_key(&self, store: &Store, id: MasterKeyId) -> Result<(), ServeError> {
        let mut keys = self.keys.lock().await;
        let directories = self.all_directories()?;
        let found = self.read_for_removal(&directories).await?;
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
        self.issue(&key, self.unused_generation(directories).await?, directories).await?;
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

    /// Writes a new generation of shares. Fails unless each of the directories accepts its share.
    async fn issue(&self, key: &MasterKey, generation: u64, directories: &Directories) -> Result<(), ServeError> {
        let shares = split(key, self.log.store(), generation, &*self.environment.random);
        let mut written = ZoneSet::EMPTY;
        let mut reasons = Vec::new();
        for (share, directory) in shares.iter().zip(directories) {
            let Some(directory) = directory else { continue };
            let result = match directory.check_present().await {
                Ok(()) => write_share(&*self.environment.disk, directory.path(), share).await,
                Err(error) => Err(error),
            };
            match result {
                Ok(()) => written = written.with(share.zone),
                Err(error) => reasons.push(error.to_string()),
            }
        }
        if !reasons.is_empty() {
            let message = format!("cannot write a master key share: {}", reasons.join("; "));
            return Err(ServeError(message));
        }
        self.holders.lock().insert(key.id(), written);
        Ok(())
    }

    /// Issues new shares of each key that an online zone lacks. If all three zones have theirs, deletes the obsolete ones.
    async fn check(&self) -> Result<(), ServeError> {
        let keys = self.keys.lock().await;
        let directories = self.directories();
        let online = online(&directories);
        if online.len() < THRESHOLD {
            return Ok(());
        }
        let found = self.read(&directories).await?;
        let lacks_share = |id| !self.is_wrapped(id) && !is_held_by(&shares_of(&found, id), online);
        let incomplete: Vec<&MasterKey> = keys.iter().filter(|key| lacks_share(key.id())).collect();
        if !incomplete.is_empty() || online != ZoneSet::ALL {
            let mut result = Ok(());
            for key in incomplete {
                result = result.and(self.reissue(key, &directories).await);
            }
            return result;
        }
        let replaced = replaced_generations(&keys, &found);
        let (obsolete, kept): (Vec<_>, Vec<_>) =
            found.into_iter().partition(|share| replaced.contains(&(share.key_id, share.generation)));
        self.remove(&directories, &obsolete).await?;
        self.replace_shares_of_wrapped_keys(&directories, kept).await
    }

    /// Gives every zone the ciphertexts of the wrapped keys, and only then removes their shares. The caller has checked that all
    /// other keys have their shares, so a ciphertext that is no longer in the file can go.
    async fn replace_shares_of_wrapped_keys(
        &self,
        directories: &Directories,
        mut found: Vec<KeyShare>,
    ) -> Result<(), ServeError> {
        let Some(file) = self.file.get() else { return Ok(()) };
        if self.store.get().and_then(Weak::upgrade).is_none() {
            return Ok(());
        }
        self.update_copies(file, directories).await?;
        found.retain(|share| file.is_wrapped(share.key_id));
        if !found.is_empty() && !file.is_doubted() {
            self.remove(directories, &found).await?;
            self.holders.lock().retain(|id, _| !file.is_wrapped(*id));
            tracing::info!("removed the shares of the master keys that Vault wraps");
        }
        Ok(())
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
