//! The cluster record: what Cairn stores about a SeaweedFS cluster outside that cluster (L5, L7).
//!
//! A cluster cannot detect its own data loss. An emptied cluster, another cluster at the same address and one restored from a
//! backup all respond normally. The record therefore lists each volume with its *seals*: random marker needles that are written
//! once. A volume that contains its latest seal is the recorded volume and holds everything that was durable before that seal,
//! whatever has been vacuumed, moved or copied since.
//!
//! All gateways share one record per zone incarnation, stored in the catalog. It changes only through [`RecordCache::update`], a
//! compare-and-swap loop on its revision. A volume is recorded before the first write to it is acknowledged.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_types::{Incarnation, StoreId, ZoneIndex, crc};
use futures::future::BoxFuture;
use parking_lot::RwLock;
use serde::{Deserialize, Serialize};

use crate::ZoneError;

/// The format version that this build writes.
pub const FORMAT: u32 = 1;
/// Maximum compare-and-swap attempts for one update.
const ATTEMPTS_MAX: usize = 16;

/// Storage for the cluster record of one zone incarnation. It is kept with the chunks' locators, so that neither is restored
/// without the other.
pub trait ClusterRecordStore: Send + Sync + 'static {
    /// Returns the revision and the record, or `None` if none was ever saved. The result reflects every save that completed
    /// before the call.
    ///
    /// # Errors
    /// The reason that the record is unavailable.
    fn load(&self) -> BoxFuture<'_, Result<Option<(u64, Bytes)>, String>>;

    /// Durably and atomically saves the record as the next revision if the current one is `revision` (0 if there is no record
    /// yet). Otherwise returns `false` and changes nothing.
    ///
    /// # Errors
    /// The reason that the outcome is unknown.
    fn save(&self, revision: u64, record: Bytes) -> BoxFuture<'_, Result<bool, String>>;
}

/// Storage for read-only callers: it has no record and saves none.
pub struct NoRecordStore;

impl ClusterRecordStore for NoRecordStore {
    fn load(&self) -> BoxFuture<'_, Result<Option<(u64, Bytes)>, String>> {
        Box::pin(std::future::ready(Ok(None)))
    }

    fn save(&self, _: u64, _: Bytes) -> BoxFuture<'_, Result<bool, String>> {
        Box::pin(std::future::ready(Err("this zone is opened read-only".to_owned())))
    }
}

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
    /// The cluster record's revision at the time of writing, plus 1.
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
    pub servers: BTreeSet<String>,
    /// The required number of replicas.
    pub copies: usize,
    /// Why the volume is quarantined. It serves reads and deletions but takes no writes until its chunks have been verified
    /// against the catalog.
    #[serde(rename = "suspect")]
    pub quarantine: Option<String>,
}

impl VolumeRecord {
    /// The record of a volume that has only its first seal.
    #[must_use]
    pub fn new_volume(seal: Seal, mark: Mark, servers: BTreeSet<String>) -> Self {
        let copies = servers.len();
        Self { first_seal: seal, seal, previous: None, mark, servers, copies, quarantine: None }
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

/// The cluster record of one zone incarnation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClusterRecord {
    /// [`FORMAT`].
    pub format: u32,
    /// The store ID, as 32 hexadecimal digits.
    pub store: String,
    /// The zone's index.
    pub zone: u8,
    /// The zone's incarnation.
    pub incarnation: u64,
    /// Every volume that may hold an acknowledged chunk.
    pub volumes: BTreeMap<u32, VolumeRecord>,
    /// Volumes that an administrator has declared lost, whether recorded or not.
    #[serde(rename = "given_up")]
    pub declared_lost: BTreeSet<u32>,
}

impl ClusterRecord {
    /// The empty record of a new incarnation.
    #[must_use]
    pub fn new(store: StoreId, zone: ZoneIndex, incarnation: Incarnation) -> Self {
        Self {
            format: FORMAT,
            store: format!("{:032x}", store.0),
            zone: zone.0,
            incarnation: incarnation.0,
            volumes: BTreeMap::new(),
            declared_lost: BTreeSet::new(),
        }
    }

    /// The recorded volumes that were not declared lost.
    pub fn expected(&self) -> impl Iterator<Item = (u32, &VolumeRecord)> {
        self.volumes.iter().filter(|(volume, _)| !self.declared_lost.contains(volume)).map(|(volume, known)| (*volume, known))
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
        let (text, check) = (text.get(..end).unwrap_or_default(), text.get(end + 1..).unwrap_or_default());
        if check != format!("{:08x}", crc::of(text)).as_bytes() {
            return Err(corrupt());
        }
        let Format { format } = serde_json::from_slice(text).map_err(|error| format!("{}: {error}", corrupt()))?;
        if format != FORMAT {
            return Err(format!(
                "the cluster record has format {format}, but this version reads format {FORMAT}: another version of Cairn wrote it"
            ));
        }
        serde_json::from_slice(text).map_err(|error| format!("this version of Cairn cannot read the cluster record: {error}"))
    }
}

/// A cluster record with its revision.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VersionedRecord {
    /// The revision, or 0 if no record was ever saved.
    pub revision: u64,
    /// The record.
    pub record: ClusterRecord,
}

/// Caches and updates the cluster record of one incarnation.
pub struct RecordCache {
    store: Arc<dyn ClusterRecordStore>,
    blank: ClusterRecord,
    timeout: Duration,
    /// Serializes loads and updates, so that the cached revision never decreases.
    busy: tokio::sync::Mutex<()>,
    seen: RwLock<Arc<VersionedRecord>>,
}

impl RecordCache {
    /// Starts with the blank record, without loading.
    pub fn new(store: Arc<dyn ClusterRecordStore>, blank: ClusterRecord, timeout: Duration) -> Self {
        let seen = VersionedRecord { revision: 0, record: blank.clone() };
        Self { store, blank, timeout, busy: tokio::sync::Mutex::default(), seen: RwLock::new(Arc::new(seen)) }
    }

    /// The cached record.
    pub fn seen(&self) -> Arc<VersionedRecord> {
        self.seen.read().clone()
    }

    /// Reloads the record.
    ///
    /// # Errors
    /// [`ZoneError::Offline`] if the record is unavailable; [`ZoneError::Refused`] if this version cannot read it.
    pub async fn load(&self) -> Result<Arc<VersionedRecord>, ZoneError> {
        let _busy = self.busy.lock().await;
        self.fetch().await
    }

    async fn fetch(&self) -> Result<Arc<VersionedRecord>, ZoneError> {
        let loaded = self.timed(self.store.load()).await?;
        let recorded = match loaded {
            None => VersionedRecord { revision: 0, record: self.blank.clone() },
            Some((revision, record)) => VersionedRecord { revision, record: self.decoded(&record)? },
        };
        Ok(self.keep(recorded))
    }

    fn decoded(&self, encoded: &[u8]) -> Result<ClusterRecord, ZoneError> {
        let record = ClusterRecord::decode(encoded).map_err(ZoneError::Refused)?;
        let owner = |record: &ClusterRecord| (record.store.clone(), record.zone, record.incarnation);
        if owner(&record) == owner(&self.blank) {
            return Ok(record);
        }
        Err(ZoneError::Refused(format!(
            "the cluster record belongs to zone {} of store {}, incarnation {}, not to zone {} of store {}, incarnation {}",
            record.zone, record.store, record.incarnation, self.blank.zone, self.blank.store, self.blank.incarnation
        )))
    }

    fn keep(&self, recorded: VersionedRecord) -> Arc<VersionedRecord> {
        let recorded = Arc::new(recorded);
        *self.seen.write() = recorded.clone();
        recorded
    }

    /// Applies `change` to the current record and returns once the result is durable. If another gateway saves first, `change`
    /// runs again on the new record.
    ///
    /// # Errors
    /// As for [`RecordCache::load`]. The change may still have been saved.
    pub async fn update<T>(&self, mut change: impl FnMut(&mut ClusterRecord) -> T) -> Result<T, ZoneError> {
        let _busy = self.busy.lock().await;
        for _ in 0..ATTEMPTS_MAX {
            let before = self.fetch().await?;
            let mut record = before.record.clone();
            let result = change(&mut record);
            if record == before.record {
                return Ok(result);
            }
            let encoded = record.encode().map_err(|error| ZoneError::Refused(error.to_string()))?;
            if self.timed(self.store.save(before.revision, encoded)).await? {
                self.keep(VersionedRecord { revision: before.revision + 1, record });
                return Ok(result);
            }
        }
        Err(ZoneError::Offline("cannot update the cluster record: too many concurrent updates".to_owned()))
    }

    async fn timed<T>(&self, call: BoxFuture<'_, Result<T, String>>) -> Result<T, ZoneError> {
        let why = match tokio::time::timeout(self.timeout, call).await {
            Ok(Ok(response)) => return Ok(response),
            Ok(Err(why)) => why,
            Err(_) => format!("no response within {:?}", self.timeout),
        };
        Err(ZoneError::Offline(format!("the cluster record is unavailable: {why}")))
    }
}

#[cfg(test)]
mod tests;
