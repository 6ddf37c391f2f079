//! The cluster record: what Cairn stores about a SeaweedFS cluster outside that cluster (L5, L7).
//!
//! A cluster cannot detect its own data loss. An emptied cluster, another cluster at the same address and one restored from a
//! backup all respond normally. The record therefore lists each volume with its *seals*: random marker needles that are written
//! once. A volume that contains its latest seal is the recorded volume and holds everything that was durable before that seal,
//! whatever has been vacuumed, moved or copied since.
//!
//! All gateways share one record per zone incarnation, stored in the catalog. It changes only through [`RecordCache::update`], a
//! compare-and-swap loop on its revision. A volume is recorded before the first write to it is acknowledged.
//!
//! Format 1 is one text with all volumes. Format 2 is a head, and an entry for each volume (ADR 41).

mod announcements;
mod cache;
mod entries;
mod store;

use std::collections::BTreeSet;
use std::ops::Deref;

use bytes::Bytes;
use cairn_types::{Incarnation, StoreId, ZoneIndex, crc};
use rpds::{RedBlackTreeMapSync, RedBlackTreeSetSync};
use serde::{Deserialize, Serialize};

pub use cache::{RecordCache, VersionedRecord};
pub use store::{ClusterRecordStore, EntryChange, MemoryRecordStore, StoredPage};

/// The format that holds all volumes in one text. Stores of format 1 and 2 have it, until the next update converts it.
pub const FORMAT_WHOLE: u32 = 1;
/// The format with an entry for each volume.
pub const FORMAT_ENTRIES: u32 = 2;

/// A volume's write position, taken from the replica that is furthest behind.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Mark {
    /// The number of vacuums, modulo 65,536.
    pub revision: u32,
    /// Length of the data file, bytes. Only vacuum shortens it.
    pub bytes: u64,
}

impl Mark {
    /// Whether the length proves data loss. Lengths of different revisions are not comparable; seals cover that case.
    #[must_use]
    pub fn is_behind(self, known: Self) -> bool {
        self.revision == known.revision && self.bytes < known.bytes
    }
}

/// A marker needle that identifies a volume and proves how much of its data it holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Seal {
    /// The needle's key.
    pub key: u64,
    /// The needle's cookie.
    pub cookie: u32,
    /// [`VersionedRecord::next_seal_number`] at the time of writing.
    pub number: u64,
    /// Random bytes that make the seal unique.
    pub nonce: [u8; 16],
}

/// The record of one volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct VolumeRecord {
    /// The first seal, which is never deleted. A volume without it is another volume with the same number.
    #[serde(rename = "birth")]
    pub first_seal: Seal,
    /// The latest seal. A volume without it has lost data.
    pub seal: Seal,
    /// The seal before the latest. It is obsolete and is deleted before the next one is written.
    pub previous: Option<Seal>,
    /// The recorded write position.
    pub mark: Mark,
    /// HTTP addresses of the servers that held the volume. During a move there are more servers than replicas.
    pub servers: Vec<String>,
    /// The required number of replicas.
    pub copies: usize,
    /// Why the volume is quarantined. It serves reads and deletions but takes no writes until its chunks have been verified
    /// against the catalog.
    #[serde(rename = "suspect")]
    pub quarantine: Option<String>,
    /// The revision in which a gateway last announced changes to the volume, or 0. Format 1 has no announcements.
    #[serde(default, skip_serializing_if = "is_default")]
    pub announced: u64,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl VolumeRecord {
    /// The record of a volume that has only its first seal.
    #[must_use]
    pub fn new_volume(seal: Seal, mark: Mark, servers: Vec<String>) -> Self {
        let copies = servers.len();
        Self { first_seal: seal, seal, previous: None, mark, servers, copies, quarantine: None, announced: 0 }
    }

    /// The number of seal needles in the volume.
    #[must_use]
    pub fn seals(&self) -> u64 {
        1 + u64::from(self.seal != self.first_seal) + u64::from(self.previous.is_some())
    }

    /// Records a new latest seal.
    pub fn take_seal(&mut self, seal: Seal) {
        let before = std::mem::replace(&mut self.seal, seal);
        self.previous = (before != self.first_seal).then_some(before);
    }
}

/// The records of the volumes. Clones share their memory, and changes are tracked, so an update costs only what it changes.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct VolumeRecords {
    all: RedBlackTreeMapSync<u32, VolumeRecord>,
    /// The volumes that the current update may have changed.
    #[serde(skip)]
    changed: BTreeSet<u32>,
}

impl PartialEq for VolumeRecords {
    fn eq(&self, other: &Self) -> bool {
        self.all == other.all
    }
}

impl Eq for VolumeRecords {}

impl Deref for VolumeRecords {
    type Target = RedBlackTreeMapSync<u32, VolumeRecord>;

    fn deref(&self) -> &Self::Target {
        &self.all
    }
}

impl VolumeRecords {
    /// A volume's record, for changing it.
    pub fn edit(&mut self, volume: u32) -> Option<&mut VolumeRecord> {
        self.changed.insert(volume);
        self.all.get_mut(&volume)
    }

    /// Replaces or removes a volume's record.
    pub fn set(&mut self, volume: u32, known: Option<VolumeRecord>) {
        self.changed.insert(volume);
        match known {
            Some(known) => self.all.insert_mut(volume, known),
            None => drop(self.all.remove_mut(&volume)),
        }
    }
}

/// The cluster record of one zone incarnation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClusterRecord {
    /// [`FORMAT_WHOLE`] or [`FORMAT_ENTRIES`].
    pub format: u32,
    /// The store ID, as 32 hexadecimal digits.
    pub store: String,
    /// The zone's index.
    pub zone: u8,
    /// The zone's incarnation.
    pub incarnation: u64,
    /// Every volume that may hold an acknowledged chunk.
    pub volumes: VolumeRecords,
    /// Volumes that an administrator has declared lost, whether recorded or not.
    #[serde(rename = "given_up")]
    pub declared_lost: RedBlackTreeSetSync<u32>,
    /// The HTTP addresses of the servers that are being drained. Format 1 has none.
    #[serde(default, skip_serializing_if = "is_default")]
    pub draining: BTreeSet<String>,
    /// The number of revisions that changed nothing but announcements.
    #[serde(default, skip_serializing_if = "is_default")]
    announcing_revisions: u64,
    /// The sum of the entries' hashes. A gateway uses it to check that its cached entries match the stored ones.
    #[serde(default, skip_serializing_if = "is_default")]
    entries_hash: u64,
}

impl ClusterRecord {
    /// The empty record of a new incarnation.
    #[must_use]
    pub fn new(store: StoreId, zone: ZoneIndex, incarnation: Incarnation) -> Self {
        Self {
            format: FORMAT_WHOLE,
            store: format!("{:032x}", store.0),
            zone: zone.0,
            incarnation: incarnation.0,
            volumes: VolumeRecords::default(),
            declared_lost: RedBlackTreeSetSync::default(),
            draining: BTreeSet::new(),
            announcing_revisions: 0,
            entries_hash: 0,
        }
    }

    /// The recorded volumes that were not declared lost.
    pub fn expected(&self) -> impl Iterator<Item = (u32, &VolumeRecord)> {
        self.volumes.iter().filter(|(volume, _)| !self.declared_lost.contains(volume)).map(|(volume, known)| (*volume, known))
    }

    /// The record of a volume that was not declared lost.
    #[must_use]
    pub fn expected_volume(&self, volume: u32) -> Option<&VolumeRecord> {
        if self.declared_lost.contains(&volume) { None } else { self.volumes.get(&volume) }
    }

    /// Declares a volume lost, whether it is recorded or not. It stays quarantined until nothing references it.
    pub fn declare_lost(&mut self, volume: u32) {
        if let Some(known) = self.volumes.edit(volume) {
            known.quarantine = Some("it was declared lost".to_owned());
        }
        self.declared_lost.insert_mut(volume);
    }

    /// Whether one of the volume's servers is being drained.
    #[must_use]
    pub fn is_draining(&self, known: &VolumeRecord) -> bool {
        known.servers.iter().any(|server| self.draining.contains(server))
    }

    /// The record without its volumes.
    fn head(&self) -> Self {
        Self { volumes: VolumeRecords::default(), declared_lost: RedBlackTreeSetSync::default(), ..self.clone() }
    }

    /// Encodes the record with a checksum.
    ///
    /// # Errors
    /// Not expected: every record serializes.
    pub fn encode(&self) -> Result<Bytes, serde_json::Error> {
        let mut text = serde_json::to_vec(self)?;
        let check = crc::of(&text);
        text.extend_from_slice(format!("\n{check:08x}\n").as_bytes());
        Ok(text.into())
    }

    /// Decodes the output of [`ClusterRecord::encode`].
    ///
    /// # Errors
    /// If the record is corrupt or has another format version. Neither implies anything about the cluster.
    pub fn decode(bytes: &[u8]) -> Result<Self, String> {
        #[derive(Deserialize)]
        struct Format {
            format: u32,
        }
        let corrupt = || "the cluster record is corrupt".to_owned();
        let text = bytes.strip_suffix(b"\n").ok_or_else(corrupt)?;
        let end = text.iter().rposition(|byte| *byte == b'\n').ok_or_else(corrupt)?;
        let check = text.get(end + 1..).unwrap_or_default();
        let text = text.get(..end).unwrap_or_default();
        if check != format!("{:08x}", crc::of(text)).as_bytes() {
            return Err(corrupt());
        }
        let Format { format } = serde_json::from_slice(text).map_err(|error| format!("{}: {error}", corrupt()))?;
        if !(FORMAT_WHOLE..=FORMAT_ENTRIES).contains(&format) {
            return Err(format!(
                "the cluster record has format {format}, but this version reads up to {FORMAT_ENTRIES}: another version of Cairn wrote it"
            ));
        }
        serde_json::from_slice(text).map_err(|error| format!("this version of Cairn cannot read the cluster record: {error}"))
    }
}

#[cfg(test)]
mod tests;
