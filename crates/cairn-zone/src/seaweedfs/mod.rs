//! The SeaweedFS engine: each zone is a separate SeaweedFS cluster in its own datacentre.
//!
//! `docs/design/seaweedfs-zone.md` lists the SeaweedFS behaviours ("traps") that the engine works around. It guarantees:
//!
//! - An acknowledged write is durable, data and index, in every replica of its volume, and its checksum matches what was sent.
//! - An acknowledged deletion is equally durable and never affects another chunk (B7).
//! - Every needle identifies its store, zone, incarnation, session and chunk, and all needles can be listed (S1, S3).
//! - No file ID is used twice. The engine generates a new one for each attempt, and each incarnation has its own collection (B2).
//!
//! The engine keeps no state on the gateway. All gateways of a store share one cluster record ([`record::ClusterRecordStore`]),
//! and any number of them may open a zone at once. The engine does not probe by itself: the caller must probe the cluster
//! ([`SeaweedZone::watch`]), or writes stop.

mod access;
mod assignments;
mod balancer;
mod changeover;
mod connect;
mod copy_states;
mod core;
mod delete;
mod disks;
mod drain;
mod foreign;
pub mod format;
#[cfg(feature = "fuzz")]
pub mod fuzz;
mod grpc;
pub mod hardware;
mod http_client;
mod index;
mod inspect;
mod inventory;
mod listing;
mod masters;
mod probe;
mod quarantine;
mod read;
pub mod record;
mod retired;
mod schedule;
mod seal;
mod settings;
mod timed_read;
mod token;
mod topology;
mod trust;
mod unsupported;
mod usage;
mod vacuum_reserve;
mod verify;
mod versions;
mod volume_check;
mod volumes;
mod wire;
mod write;

#[cfg(test)]
mod scripted;

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use cairn_disk::Environment;
use cairn_types::{ChunkId, Incarnation, Locator, SessionId, StoreId, ZoneIndex};
use futures::future::{BoxFuture, FutureExt};

pub use self::core::collection;
pub use access::Access;
pub use changeover::Changeover;
pub use drain::{Drain, DrainPlan};
pub use inventory::{Evidence, RecordedVolume};
pub use probe::ProbeResult;
pub use quarantine::SEAL_MISSING;
pub use settings::{Cluster, IndexSync, Settings, SigningKeys, Tls};
pub use topology::{ListedServer, volume_servers};
pub use vacuum_reserve::VacuumReserve;
pub use write::AttemptFailure;

use self::core::Core;
use self::format::NeedleAddress;
use self::http_client::joined;
use self::record::ClusterRecordStore;
use crate::disk_health::DiskHealth;
use crate::{Capabilities, CopyState, Page, Placed, ReadSize, Usage, VolumeFinder, VolumeTask, Zone, ZoneError};

/// Parameters for opening a zone.
pub struct Opening {
    /// Time and randomness.
    pub environment: Environment,
    /// The cluster.
    pub cluster: Cluster,
    /// The store.
    pub store: StoreId,
    /// The zone's index.
    pub zone: ZoneIndex,
    /// The zone's current incarnation.
    pub incarnation: Incarnation,
    /// Storage for this incarnation's cluster record.
    pub memory: Arc<dyn ClusterRecordStore>,
    /// Limits.
    pub settings: Settings,
}

/// The stores that have collections in a cluster. Changes nothing.
///
/// # Errors
/// [`ZoneError::Offline`] if no master responds.
pub fn stores(environment: Environment, cluster: &Cluster) -> BoxFuture<'_, Result<BTreeSet<StoreId>, ZoneError>> {
    Box::pin(async move {
        let no_owner = format::Owner { store: StoreId(0), zone: ZoneIndex(0), incarnation: Incarnation(0) };
        let core = Core::new(environment, cluster, Settings::default(), Arc::new(record::MemoryRecordStore::default()), no_owner);
        let listing = core.volumes.list_cluster().await?;
        Ok(listing.collections.iter().filter_map(|name| self::core::store_of(&cluster.collection_prefix, name)).collect())
    })
}

/// The volume that a locator refers to.
#[must_use]
pub fn volume_of(locator: &Locator) -> Option<u32> {
    NeedleAddress::decode(locator).map(|address| address.fid.volume)
}

/// A zone on SeaweedFS. Clones share connections and caches.
#[derive(Clone)]
pub struct SeaweedZone {
    core: Arc<Core>,
}

impl SeaweedZone {
    /// Opens a zone. It serves reads at once, and writes after the first [`SeaweedZone::probe`].
    ///
    /// # Errors
    /// [`ZoneError::Offline`] if no master responds, a volume has a TTL, or the cluster record is unavailable.
    /// [`ZoneError::Refused`] for invalid settings or a record that this version cannot read.
    pub fn open(opening: Opening) -> BoxFuture<'static, Result<Self, ZoneError>> {
        Box::pin(async move {
            let Opening { environment, cluster, store, zone, incarnation, memory, settings } = opening;
            if cluster.masters.is_empty() {
                return Err(ZoneError::Refused("a SeaweedFS zone needs the address of a master".to_owned()));
            }
            if u32::try_from(settings.chunk_bytes_max).is_err() {
                return Err(ZoneError::Refused(format!(
                    "a chunk size of {} bytes exceeds the limit of 4 GiB",
                    settings.chunk_bytes_max
                )));
            }
            let core = Core::new(environment, &cluster, settings, memory, format::Owner { store, zone, incarnation });
            core.record_cache.load().await?;
            let listing = core.volumes.list_cluster().await?;
            if let Some((volume, _)) = listing.volumes.iter().find(|(_, volume)| volume.expires) {
                return Err(ZoneError::Offline(format!("volume {volume} has a TTL, so SeaweedFS would expire the chunks in it")));
            }
            Ok(Self { core: Arc::new(core) })
        })
    }

    /// Changes the access. A zone opens with [`Access::Full`].
    pub fn set_access(&self, access: Access) {
        *self.core.access.lock() = access;
    }

    /// Whether seals may be renewed.
    #[must_use]
    pub fn has_full_access(&self) -> bool {
        self.core.access().require_full_access().is_ok()
    }

    /// Whether the incarnation has no cluster record yet.
    #[must_use]
    pub fn is_new(&self) -> bool {
        self.core.record_cache.seen().revision == 0
    }

    /// Reports for each volume server whether it can still vacuum once it is full. Changes nothing.
    ///
    /// # Errors
    /// [`ZoneError::Offline`] if no master responds, or a volume server does not.
    pub async fn vacuum_reserves(&self) -> Result<Vec<VacuumReserve>, ZoneError> {
        self.core.vacuum_reserves().await
    }

    /// Whether some volume is [`CopyState::Unverified`]. Does no I/O.
    #[must_use]
    pub fn has_unverified_volumes(&self) -> bool {
        let seen = self.core.record_cache.seen();
        let observed = self.core.observed.read();
        seen.closed_volumes
            .iter()
            .chain(&observed.unverified)
            .any(|volume| observed.state(&seen.record, *volume) == CopyState::Unverified)
    }

    /// The cause and the remedy for each unsupported volume server that the zone has found. Does no I/O.
    #[must_use]
    pub fn unsupported_servers(&self) -> Vec<String> {
        self.core.unsupported.messages()
    }

    /// Whether the cluster has not changed over to TLS yet.
    #[must_use]
    pub fn awaits_tls(&self) -> bool {
        self.core.changeover.as_ref().is_some_and(|changeover| changeover.is_pending())
    }

    /// Like [`Zone::write`], but passes each failed attempt's cause and message to `should_retry`, which can end the write.
    ///
    /// # Errors
    ///
    /// Those of [`Zone::write`]. A write that ends early returns [`ZoneError::Offline`] with the last message.
    pub async fn write_while(
        &self,
        session: SessionId,
        id: ChunkId,
        pieces: Vec<Bytes>,
        should_retry: impl FnMut(AttemptFailure, &str) -> bool + Send,
    ) -> Result<Placed, ZoneError> {
        self.core.write(None, session, id, pieces, should_retry).await
    }
}

impl Zone for SeaweedZone {
    fn capabilities(&self) -> Capabilities {
        // SeaweedFS reads a needle of up to 1 MiB whole to verify its checksum. Only for larger ones does it read just the range.
        Capabilities {
            chunk_bytes_max: self.core.settings.chunk_bytes_max,
            chunk_bytes_wanted: self.core.settings.chunk_bytes_wanted,
            durable: true,
        }
    }

    fn incarnation(&self) -> Option<Incarnation> {
        Some(self.core.incarnation)
    }

    fn write(&self, session: SessionId, id: ChunkId, pieces: Vec<Bytes>) -> BoxFuture<'_, Result<Placed, ZoneError>> {
        let always_retry = |_: AttemptFailure, _: &str| true;
        self.write_while(session, id, pieces, always_retry).boxed()
    }

    fn disks(&self) -> Vec<String> {
        self.core.disks()
    }

    fn disk_of(&self, locator: &Locator) -> Option<String> {
        self.core.disk_of(locator)
    }

    fn disk_health(&self) -> Option<Arc<DiskHealth>> {
        Some(self.core.health.clone())
    }

    fn write_on<'a>(
        &'a self,
        disk: &'a str,
        session: SessionId,
        id: ChunkId,
        pieces: Vec<Bytes>,
    ) -> BoxFuture<'a, Result<Placed, ZoneError>> {
        let always_retry = |_: AttemptFailure, _: &str| true;
        self.core.write(Some(disk), session, id, pieces, always_retry).boxed()
    }

    fn read<'a>(
        &'a self,
        locator: &'a Locator,
        id: ChunkId,
        offset: u64,
        length: usize,
    ) -> BoxFuture<'a, Result<Bytes, ZoneError>> {
        async move { Ok(joined(self.read_pieces(locator, id, offset, length).await?)) }.boxed()
    }

    fn read_pieces<'a>(
        &'a self,
        locator: &'a Locator,
        id: ChunkId,
        offset: u64,
        length: usize,
    ) -> BoxFuture<'a, Result<Vec<Bytes>, ZoneError>> {
        async move { self.core.read(NeedleAddress::try_from(locator)?, id, offset, length).await }.boxed()
    }

    fn delete<'a>(&'a self, chunks: &'a [(Locator, ChunkId)]) -> BoxFuture<'a, Vec<Result<(), ZoneError>>> {
        self.core.delete(chunks).boxed()
    }

    fn enumerate(&self, since: SessionId, from: Option<Bytes>, count_max: usize) -> BoxFuture<'_, Result<Page, ZoneError>> {
        self.core.enumerate(since, from, count_max).boxed()
    }

    fn usage(&self) -> BoxFuture<'_, Result<Usage, ZoneError>> {
        self.core.usage().boxed()
    }

    fn reclaim(&self) -> BoxFuture<'_, Result<(), ZoneError>> {
        Box::pin(async {
            self.core.access().may_delete()?;
            Ok(self.core.assignments.masters.vacuum().await?)
        })
    }

    fn read_size(&self) -> ReadSize {
        if self.core.versions.any_is_recent() { ReadSize::Whole } else { ReadSize::Large }
    }

    fn copy_state(&self, locator: &Locator) -> CopyState {
        self.core.copy_state(locator)
    }

    fn fault_signature(&self) -> Option<u64> {
        self.core.fault_signature()
    }

    fn volume_faults(&self) -> Option<crate::VolumeFaults> {
        self.core.volume_faults()
    }

    fn volume_finder(&self) -> Option<VolumeFinder> {
        Some(volume_of)
    }

    fn quarantined_volumes(&self) -> BTreeSet<u32> {
        self.core.record_cache.seen().closed_volumes.iter().copied().collect()
    }

    fn volume_task(&self, volume: u32) -> VolumeTask {
        self.core.volume_task(volume)
    }

    fn retire_volume(&self, volume: u32) -> BoxFuture<'_, Result<(), ZoneError>> {
        self.core.retire_volume(volume).boxed()
    }

    fn release_quarantine(&self, volume: u32) -> BoxFuture<'_, Result<(), ZoneError>> {
        // Calls the inherent method, which takes precedence over the trait's.
        Self::release_quarantine(self, volume)
    }
}
