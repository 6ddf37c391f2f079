//! Gives a stopped store new shares from a master key file, when too few zones have kept theirs (K1).

use std::collections::BTreeSet;
use std::io;

use cairn_catalog::embedded::log::replicated::ZoneLocation;
use cairn_disk::Environment;
use cairn_store::key_shares::{KeyShare, read_shares, recover, split, write_share};
use cairn_store::secrets::{MasterKey, MasterKeyId};
use cairn_types::ids::ZONE_COUNT;
use cairn_types::{StoreId, ZoneIndex, ZoneName};

use super::file_keys::{copy_has, read_copy};
use super::share_files::GENERATION_MAX;
use super::{FileKeys, shares_of};
use crate::ServeError;

/// The keys of a master key file that a history needs, and that the shares in the zones do not yield.
pub struct MissingShares {
    keys: Vec<MasterKey>,
    /// The first generation that no share file has.
    generation: u64,
}

/// The key files of all three zones.
struct KeyFiles {
    /// The valid shares.
    found: Vec<KeyShare>,
    /// The zones' copies of the wrapped keys, concatenated.
    wrapped: String,
    /// The first generation that no share file has.
    generation: u64,
}

/// Skips the directories and files that cannot be read.
async fn read_key_files(environment: &Environment, zones: &[ZoneLocation; ZONE_COUNT]) -> KeyFiles {
    let mut found = Vec::new();
    let mut wrapped = String::new();
    let mut generation: u64 = 1;
    for (index, location) in ZoneIndex::ALL.into_iter().zip(zones) {
        wrapped += &read_copy(&*environment.disk, &location.path).await.unwrap_or_default();
        for (number, share) in read_shares(&*environment.disk, &location.path).await.unwrap_or_default() {
            if number < GENERATION_MAX {
                generation = generation.max(number + 1);
            }
            if let Ok(share) = share
                && share.zone == index
            {
                found.push(share);
            }
        }
    }
    KeyFiles { found, wrapped, generation }
}

fn cannot_reconstruct(key: &str, file: &FileKeys) -> ServeError {
    let step = if file.keys().next().is_some() {
        "The master key file lacks it too. Use a file that was exported from this store after its last rotation"
    } else {
        "Repeat the command with --master-key-file and the file that you exported from this store"
    };
    ServeError(format!(
        "{key} cannot be reconstructed, because fewer than two zones have matching shares of it. {step}. Nothing was changed."
    ))
}

impl MissingShares {
    /// Checks that the zones and `file` together have the master keys of the history in the zones `chosen`. `in_use` has the keys
    /// that its catalog names, and is empty if that is unknown. A key in wrapped form needs no shares. Changes nothing.
    pub async fn find(
        environment: &Environment,
        zones: &[ZoneLocation; ZONE_COUNT],
        chosen: &[ZoneName],
        in_use: &BTreeSet<MasterKeyId>,
        file: &FileKeys,
    ) -> Result<Self, ServeError> {
        let KeyFiles { found, wrapped, generation } = read_key_files(environment, zones).await;
        let is_in_zones = |id: MasterKeyId| copy_has(&wrapped, id) || recover(&shares_of(&found, id)).is_ok();
        let chosen_shares = found.iter().filter(|share| chosen.contains(&zones[share.zone.get()].name));
        let with_share: BTreeSet<MasterKeyId> = chosen_shares.map(|share| share.key_id).collect();
        // A key is needed if the catalog names it and the chosen zones have a share of it. The store has already run without any
        // key of which it has no share, and it can start without a key that no record names. If no key meets both conditions, the
        // keys in use are needed, or else the keys with a share.
        let in_use_with_share: BTreeSet<MasterKeyId> = with_share.intersection(in_use).copied().collect();
        let needed = if !in_use_with_share.is_empty() {
            &in_use_with_share
        } else if !in_use.is_empty() {
            in_use
        } else {
            &with_share
        };
        if let Some(id) = needed.iter().find(|id| !is_in_zones(**id) && !file.contains(**id)) {
            return Err(cannot_reconstruct(&format!("Master key {id}"), file));
        }
        if needed.is_empty() && wrapped.is_empty() && recover(&found).is_err() {
            return Err(cannot_reconstruct("The master key", file));
        }
        let needs_shares = |id: MasterKeyId| {
            let is_of_history = with_share.contains(&id) || in_use.contains(&id);
            is_of_history && !is_in_zones(id) && !file.is_wrapped(id)
        };
        Ok(Self { keys: file.keys().filter(|key| needs_shares(key.id())).cloned().collect(), generation })
    }

    /// The IDs of the keys.
    pub fn ids(&self) -> impl Iterator<Item = MasterKeyId> {
        self.keys.iter().map(MasterKey::id)
    }

    /// Writes a new generation of each key's shares to all three zones. It replaces no share.
    pub async fn issue(&self, environment: &Environment, store: StoreId, zones: &[ZoneLocation; ZONE_COUNT]) -> io::Result<()> {
        for (key, generation) in self.keys.iter().zip(self.generation..) {
            for (share, zone) in split(key, store, generation, &*environment.random).iter().zip(zones) {
                let write = async {
                    environment.disk.create_directory(&zone.path).await?;
                    write_share(&*environment.disk, &zone.path, share).await
                };
                write.await.map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", zone.path.display())))?;
            }
        }
        Ok(())
    }
}
