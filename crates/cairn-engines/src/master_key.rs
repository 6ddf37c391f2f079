//! The master key of an embedded store (K1). It is created once and split into three shares, one per zone directory. A zone with
//! a new incarnation triggers a new generation of shares.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cairn_catalog::ListAccessKeys;
use cairn_catalog::embedded::log::replicated::Replicated;
use cairn_catalog::embedded::machine::CatalogMachine;
use cairn_catalog::prelude::*;
use cairn_disk::Environment;
use cairn_disk::zone_directory::ZoneDirectory;
use cairn_store::key_shares::{KeyShare, read_shares, recover, removable, remove_share, split, write_share};
use cairn_store::secrets::{KeyRing, MasterKey};
use cairn_types::ZoneIndex;
use cairn_types::ids::ZONE_COUNT;
use cairn_types::records::ZoneSet;

use crate::ServeError;
use crate::embedded::Engines;

/// How long startup waits for the zones' directories.
const WAIT_MAX: Duration = Duration::from_secs(30);
/// How often the zones are checked for a missing share.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Reconstructs the master key from its shares, or creates it if the store has no secrets yet. Then keeps all three shares in
/// place.
///
/// Nothing is encrypted with a key before all three zones hold their share, just as nothing is acknowledged before all three
/// zones are formed (L8). If one zone had never had a share, losing another would lose the key.
pub async fn load_or_make(environment: &Environment, engines: &Engines) -> Result<KeyRing, ServeError> {
    let supervisor = ShareSupervisor { environment: environment.clone(), log: engines.log.clone() };
    let directories = supervisor.directories_when(2).await?;
    let found = supervisor.read(&directories).await?;
    let request = ListAccessKeys { account: None, after: None, limit: 1 };
    let sealed = engines.catalog.list_access_keys(request).await;
    let sealed = sealed.map_err(|error| ServeError(format!("cannot list the access keys in the catalog: {error}")))?;
    let key = match recover(&found) {
        Ok(recovered) if !sealed.entries.is_empty() || is_in_every_zone(&found) => recovered.key,
        Err(reason) if !sealed.entries.is_empty() => {
            return Err(ServeError(format!(
                "cannot reconstruct the master key, which encrypts the access keys: {reason}. Nothing was changed. Restore the \
                 key-share-N files of at least two zones (docs/operations/backup-and-restore.md)."
            )));
        }
        // This is a new store, or an earlier start ended before all three zones had their share.
        _ => {
            let key = MasterKey::generate(&*environment.random);
            let directories = supervisor.directories_when(ZONE_COUNT).await?;
            let generation = supervisor.read(&directories).await?.iter().map(|share| share.generation).max().unwrap_or(0) + 1;
            supervisor.issue(&key, generation, &directories, ZONE_COUNT).await?;
            key
        }
    };
    let ring = KeyRing::new(key.clone());
    environment.executor.spawn_worker("key shares", Box::pin(supervisor.run(key)));
    Ok(ring)
}

/// Whether every zone holds its share of the newest generation.
fn is_in_every_zone(found: &[KeyShare]) -> bool {
    let newest = found.iter().map(|share| share.generation).max();
    let zones: ZoneSet = found.iter().filter(|share| Some(share.generation) == newest).map(|share| share.zone).collect();
    zones == ZoneSet::ALL
}

struct ShareSupervisor {
    environment: Environment,
    log: Arc<Replicated<CatalogMachine>>,
}

type Directories = [Option<Arc<ZoneDirectory>>; ZONE_COUNT];

impl ShareSupervisor {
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

    async fn run(self, key: MasterKey) {
        loop {
            if let Err(error) = self.check(&key).await {
                tracing::warn!(%error, "cannot renew the master key shares");
            }
            tokio::select! {
                biased;
                () = self.log.stopped() => return,
                () = tokio::time::sleep(CHECK_INTERVAL) => {}
            }
        }
    }

    /// While all three zones are online: issues new shares if one is missing, and otherwise deletes obsolete generations.
    async fn check(&self, key: &MasterKey) -> Result<(), ServeError> {
        let directories = self.directories();
        if directories.iter().any(Option::is_none) {
            return Ok(());
        }
        let found = self.read(&directories).await?;
        let mut zones_by_generation: BTreeMap<u64, ZoneSet> = BTreeMap::new();
        for share in found.iter().filter(|share| share.key_id == key.id()) {
            let zones = zones_by_generation.entry(share.generation).or_default();
            *zones = zones.with(share.zone);
        }
        let newest = found.iter().map(|share| share.generation).max().unwrap_or(0);
        if zones_by_generation.get(&newest).is_none_or(|zones| zones.len() < ZONE_COUNT) {
            self.issue(key, newest + 1, &directories, 2).await?;
            tracing::info!(generation = newest + 1, "issued a new generation of master key shares");
            return Ok(());
        }
        for generation in removable(&found, key.id()) {
            for directory in directories.iter().flatten() {
                let removed = remove_share(&*self.environment.disk, directory.path(), generation).await;
                removed.map_err(|error| ServeError(error.to_string()))?;
            }
        }
        Ok(())
    }
}
