//! The entries of a cluster record of format 2.
//!
//! An entry's key is the revision that wrote it (8 bytes) and its volume (4 bytes), both big-endian. Its value is JSON. A change
//! deletes the volume's entry and writes a new one, so the entries after a revision are exactly the changes since. An entry is
//! never deleted otherwise.

use bytes::{Buf as _, Bytes};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::{ClusterRecord, VolumeRecord};

/// Everything that the cluster record says about one volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Entry {
    pub known: Option<VolumeRecord>,
    pub is_lost: bool,
}

impl Entry {
    pub fn of(record: &ClusterRecord, volume: u32) -> Self {
        Self { known: record.volumes.get(&volume).cloned(), is_lost: record.declared_lost.contains(&volume) }
    }

    pub fn apply(self, record: &mut ClusterRecord, volume: u32) {
        record.volumes.set(volume, self.known);
        if self.is_lost {
            record.declared_lost.insert_mut(volume);
        }
    }
}

/// Identifies a stored entry.
#[derive(Debug, Clone, Copy)]
pub struct Stored {
    pub revision: u64,
    pub hash: u64,
}

impl Stored {
    pub fn new(revision: u64, volume: u32, value: &[u8]) -> Self {
        let digest = Sha256::new().chain_update(key(revision, volume)).chain_update(value).finalize();
        Self { revision, hash: (&digest[..]).get_u64() }
    }
}

pub fn key(revision: u64, volume: u32) -> Bytes {
    [&revision.to_be_bytes()[..], &volume.to_be_bytes()].concat().into()
}

pub struct Decoded {
    pub volume: u32,
    pub stored: Stored,
    pub entry: Entry,
}

/// Returns the volume and its entry.
pub fn decode(mut key: &[u8], value: &[u8]) -> Result<Decoded, String> {
    let corrupt = |why: &dyn std::fmt::Display| format!("an entry of the cluster record is corrupt: {why}");
    let revision = key.try_get_u64().map_err(|error| corrupt(&error))?;
    let volume = key.try_get_u32().map_err(|error| corrupt(&error))?;
    let entry = serde_json::from_slice(value).map_err(|error| corrupt(&error))?;
    Ok(Decoded { volume, stored: Stored::new(revision, volume, value), entry })
}
