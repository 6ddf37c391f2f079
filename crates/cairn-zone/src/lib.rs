//! A zone: one datacentre's independent chunk storage.
//!
//! A [`Zone`] stores immutable bytes under a [`ChunkId`] and returns a [`Locator`] that only this zone can interpret. It knows
//! nothing about objects or other zones and does not inspect the bytes: the replica layer splits, verifies and repairs them (rule
//! B1). Every engine passes the conformance suite in `cairn-testkit` and declares its limits in [`Capabilities`].

pub mod disk_health;
pub mod embedded;
#[cfg(feature = "test-support")]
pub mod memory;
pub mod seaweedfs;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use cairn_types::{ChunkId, Incarnation, Locator, SessionId};
use futures::future::BoxFuture;

use crate::disk_health::DiskHealth;

/// What an engine supports. Callers and tests check this instead of silently skipping features.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Capabilities {
    /// Maximum chunk size, in stored bytes.
    pub chunk_bytes_max: usize,
    /// Preferred maximum size of new chunks, in stored bytes. Repair and migration may still write larger chunks from other
    /// zones.
    pub chunk_bytes_wanted: usize,
    /// Whether an acknowledged write survives power loss of the whole zone.
    pub durable: bool,
}

/// An acknowledged write: the chunk's locator and the zone's incarnation (B2, B3).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Placed {
    /// Where the chunk is stored.
    pub locator: Locator,
    /// The incarnation that stored it. A locator of a retired incarnation is treated as absent.
    pub incarnation: Incarnation,
}

/// A chunk that [`Zone::enumerate`] found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Found {
    /// The session that wrote this copy (S1). Only a commit under this session can reference the copy. Once the session is
    /// closed, an unreferenced copy is garbage. A repaired copy has the repairer's session, not the one in the chunk's ID.
    pub session: SessionId,
    /// The chunk.
    pub id: ChunkId,
    /// Where the chunk is stored.
    pub locator: Locator,
    /// Stored bytes.
    pub length: u64,
}

/// One page of [`Zone::enumerate`].
#[derive(Debug, Clone, Default)]
pub struct Page {
    /// The chunks of this page, in the engine's own order.
    pub found: Vec<Found>,
    /// Where the next page starts; `None` when this was the last.
    pub next: Option<Bytes>,
}

/// A zone's used and free capacity.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Usage {
    /// Live chunks.
    pub chunks: u64,
    /// Stored bytes of live chunks.
    pub bytes: u64,
    /// Bytes that can still be written, or `None` if the engine cannot determine that.
    pub free_bytes: Option<u64>,
    /// Bytes that the engine has allocated for its next writes. They are not part of `free_bytes`.
    pub allocated_bytes: u64,
}

/// How many of its segment files an opening zone has checked. Both are 0 until it has listed them, or if it has none.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct OpeningProgress {
    /// The files that it has checked.
    pub checked: u64,
    /// All its files.
    pub total: u64,
}

/// Returns the volume that a locator refers to.
pub type VolumeFinder = fn(&Locator) -> Option<u32>;

/// The size of read requests that suits a zone, in ascending order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ReadSize {
    /// A request costs almost nothing, so pieces should fit the processor's cache.
    Small,
    /// Each request has a cost that larger pieces save.
    Large,
    /// Reading a chunk in parts costs much more than reading it at once.
    Whole,
}

/// What must happen to the copies in a quarantined volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum VolumeTask {
    /// The volume has lost some of its copies, so each copy is read.
    Verify,
    /// The volume was declared lost, so its copies are restored from the other zones.
    Replace,
    /// The volume was declared lost but can be read, so its copies move to other volumes.
    Recover,
    /// The volume's server is being drained, so the copies move to other volumes.
    Drain,
}

/// What is known of a copy without reading it (B16).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CopyState {
    /// The zone has no reason to doubt it.
    Present,
    /// It is in a volume that has lost data and has not been verified since, or in an unchecked segment (B17).
    Unverified,
    /// It can be read, but counts as missing: it is in retired contents, in a volume that was declared lost (B13), or on a
    /// read-only disk (L14).
    Retired,
    /// Its zone or its server is offline.
    Unavailable,
    /// It does not exist.
    Missing,
}

/// Maps a volume to the state of its copies. Volumes whose copies are [`CopyState::Present`] are left out.
pub type VolumeFaults = BTreeMap<u32, CopyState>;

/// A copy that [`RetiredContents::find`] found by a chunk's ID. It may hold another history's data (B13).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RetiredCopy {
    /// The name of the retired contents that hold the copy. All copies under one name belong to the same history.
    pub contents: String,
    /// Where the copy is stored.
    pub locator: Locator,
}

/// Why a zone operation failed. The caller decides whether to try another zone.
#[derive(Debug, Clone, thiserror::Error)]
pub enum ZoneError {
    /// The zone is unreachable, hung, missing its directory or not yet initialised.
    #[error("the zone is unavailable: {0}")]
    Offline(String),
    /// The zone is online, but the server or disk that holds this chunk is not. This implies nothing about other chunks, or about
    /// whether this chunk still exists. Only reads and deletions return it, because a write moves on to another server.
    #[error("the server or volume that holds the chunk is unavailable: {0}")]
    VolumeUnavailable(String),
    /// The zone has no space and stored nothing of this write. Reads and deletions still work.
    #[error("the zone is full: {0}")]
    Full(String),
    /// The chunk was deleted or never written.
    #[error("no such chunk")]
    NotFound,
    /// The locator refers to a different chunk than the one requested (B7). Nothing was read or deleted.
    #[error("the locator refers to another chunk: {0}")]
    Mismatch(String),
    /// The zone's record of this chunk is corrupt.
    #[error("corrupt: {0}")]
    Corrupt(String),
    /// The request is invalid, for example a chunk over the size limit.
    #[error("refused: {0}")]
    Refused(String),
}

/// One datacentre's chunk storage.
///
/// All futures are cancel safe. A dropped write may or may not have stored its chunk, and garbage collection finds it (S2).
pub trait Zone: Send + Sync + 'static {
    /// What the engine supports.
    fn capabilities(&self) -> Capabilities;

    /// The zone's current incarnation, or `None` while it is offline or has lost its data. Does no I/O.
    fn incarnation(&self) -> Option<Incarnation>;

    /// Stores the concatenation of `pieces` and returns once it is durable. `session` is the writer's open session (S1) and is
    /// stored with the chunk. The same ID may be written twice, by a retry or a repair. Each write gets a new locator that is
    /// never reused, not even after a deletion, a restart or a new incarnation.
    fn write(&self, session: SessionId, id: ChunkId, pieces: Vec<Bytes>) -> BoxFuture<'_, Result<Placed, ZoneError>>;

    /// Like [`Zone::write`], for compaction of a chunk listed by [`Zone::sparse`]. The engine may use part of its reserved space,
    /// because compaction frees more than it takes. Any other use would consume that reserve permanently.
    fn rewrite(&self, session: SessionId, id: ChunkId, pieces: Vec<Bytes>) -> BoxFuture<'_, Result<Placed, ZoneError>> {
        self.write(session, id, pieces)
    }

    /// The names of the independent disks that accept writes, the best for the next write first and slow ones last. An engine
    /// that cannot choose among disks reports a single disk with an empty name. Does no I/O.
    fn disks(&self) -> Vec<String> {
        vec![String::new()]
    }

    /// The disk whose loss would destroy this copy. `None` if the disk is unknown, or if the engine replicates the copy. Does no
    /// I/O.
    fn disk_of(&self, locator: &Locator) -> Option<String> {
        let _ = locator;
        Some(String::new())
    }

    /// The request times of the zone's disks. `None` if the engine does not compare its disks.
    fn disk_health(&self) -> Option<Arc<DiskHealth>> {
        None
    }

    /// Like [`Zone::write`], to one of [`Zone::disks`].
    fn write_on<'a>(
        &'a self,
        disk: &'a str,
        session: SessionId,
        id: ChunkId,
        pieces: Vec<Bytes>,
    ) -> BoxFuture<'a, Result<Placed, ZoneError>> {
        let _ = disk;
        self.write(session, id, pieces)
    }

    /// Reads `length` stored bytes at `offset`. Returns [`ZoneError::Refused`] if the range exceeds the chunk. Checks that the
    /// locator refers to this chunk, but leaves frame verification to the replica layer (B1).
    fn read<'a>(
        &'a self,
        locator: &'a Locator,
        id: ChunkId,
        offset: u64,
        length: usize,
    ) -> BoxFuture<'a, Result<Bytes, ZoneError>>;

    /// Like [`Zone::read`], but returns several buffers, so that an engine need not copy them into one.
    fn read_pieces<'a>(
        &'a self,
        locator: &'a Locator,
        id: ChunkId,
        offset: u64,
        length: usize,
    ) -> BoxFuture<'a, Result<Vec<Bytes>, ZoneError>> {
        let read = self.read(locator, id, offset, length);
        Box::pin(async move { Ok(vec![read.await?]) })
    }

    /// Durably deletes chunks and returns one result for each, in order. Deleting a missing chunk is `Ok`. A locator that refers
    /// to another chunk is refused (B7). A locator from another incarnation refers to nothing, even if the same chunk was stored
    /// again.
    fn delete<'a>(&'a self, chunks: &'a [(Locator, ChunkId)]) -> BoxFuture<'a, Vec<Result<(), ZoneError>>>;

    /// Lists the chunks stored under session `since` or later (0 lists all), from the start or from a page's `next`. A chunk that
    /// exists for the whole scan is listed exactly once per locator. One that is written or deleted during the scan may or may
    /// not be listed (S3). A page may be short or empty: the scan ends only when `next` is `None`. An invalid cursor returns
    /// [`ZoneError::Refused`].
    fn enumerate(&self, since: SessionId, from: Option<Bytes>, count_max: usize) -> BoxFuture<'_, Result<Page, ZoneError>>;

    /// Lists compaction candidates: the live chunks of segments that are mostly garbage. Rewriting and then deleting them frees
    /// more space than they take. Pages work as in [`Zone::enumerate`], with separate cursors. The caller must update the
    /// references to the chunks. An engine that reclaims space by itself lists nothing.
    fn sparse(&self, from: Option<Bytes>, count_max: usize) -> BoxFuture<'_, Result<Page, ZoneError>> {
        let _ = (from, count_max);
        Box::pin(async { Ok(Page::default()) })
    }

    /// The zone's used and free capacity. Cheap enough to call every few seconds.
    fn usage(&self) -> BoxFuture<'_, Result<Usage, ZoneError>>;

    /// Returns the space of deleted chunks now, if the engine would otherwise leave that for later (S12).
    fn reclaim(&self) -> BoxFuture<'_, Result<(), ZoneError>> {
        Box::pin(async { Ok(()) })
    }

    /// The size of the requests in which a long range is read most cheaply. Does no I/O.
    fn read_size(&self) -> ReadSize {
        ReadSize::Small
    }

    /// What the zone knows of a copy of its current incarnation. Does no I/O.
    fn copy_state(&self, locator: &Locator) -> CopyState {
        let _ = locator;
        CopyState::Present
    }

    /// `None` if every referenced copy is known to be [`CopyState::Present`]. Otherwise a value that changes whenever the state
    /// of such a copy may have changed. Gateways that see the same faults return the same value. Does no I/O.
    fn fault_signature(&self) -> Option<u64> {
        None
    }

    /// The faults behind [`Zone::fault_signature`]. `None` if the zone has no volumes, or is offline. Does no I/O.
    fn volume_faults(&self) -> Option<VolumeFaults> {
        None
    }

    /// The progress of a zone that is still opening. `None` once the zone knows which chunks it holds. The zone may serve
    /// requests before then (B17). Does no I/O.
    fn opening(&self) -> Option<OpeningProgress> {
        None
    }

    /// Whether the zone serves reads although it is offline, because its disk is read-only (L14). Does no I/O.
    fn is_read_only(&self) -> bool {
        false
    }

    /// The contents of the zone's earlier incarnations. They can be read while the zone is offline.
    fn retired(&self) -> Option<&dyn RetiredContents> {
        None
    }

    /// The quarantined volumes: those known to have lost durable writes (L7), for example after a restore, while the rest of the
    /// zone is intact. They serve reads and deletions but take no writes. Only a check of every referenced chunk shows what they
    /// lost. The volumes of a server that is being drained count too. Does no I/O. An engine without volumes returns none.
    fn quarantined_volumes(&self) -> BTreeSet<u32> {
        BTreeSet::new()
    }

    /// How to find a locator's volume, also while the zone is offline. `None` for an engine without volumes.
    fn volume_finder(&self) -> Option<VolumeFinder> {
        None
    }

    /// What must happen to the copies in a quarantined volume. Does no I/O.
    fn volume_task(&self, volume: u32) -> VolumeTask {
        let _ = volume;
        VolumeTask::Verify
    }

    /// Declares a drained volume lost, so that its server can be turned off. Any copy that is still referenced is then repaired.
    fn retire_volume(&self, volume: u32) -> BoxFuture<'_, Result<(), ZoneError>> {
        Box::pin(async move { Err(ZoneError::Refused(format!("volume {volume} is not being drained"))) })
    }

    /// Releases a volume from quarantine, so that it takes writes again. The caller must first have verified every chunk in it
    /// that any catalog database references. Returns [`ZoneError::Refused`] if the volume is not quarantined. After any other
    /// error the release may still have taken effect.
    fn release_quarantine(&self, volume: u32) -> BoxFuture<'_, Result<(), ZoneError>> {
        Box::pin(async move { Err(ZoneError::Refused(format!("volume {volume} is not quarantined"))) })
    }
}

/// Read-only access to the chunks of a zone's earlier incarnations and of other histories (B13).
pub trait RetiredContents: Send + Sync {
    /// [`CopyState::Retired`] if the retired contents hold this copy, [`CopyState::Missing`] if they do not, and
    /// [`CopyState::Unavailable`] if that is not known. Does no I/O.
    fn copy_state(&self, locator: &Locator) -> CopyState;

    /// Changes whenever contents are added or removed. `None` if there are none. Does no I/O.
    fn signature(&self) -> Option<u64>;

    /// Like [`Zone::read`]. Only the frames' checksums show that the bytes belong to a chunk (B1).
    fn read<'a>(&'a self, locator: &'a Locator, offset: u64, length: usize) -> BoxFuture<'a, Result<Bytes, ZoneError>>;

    /// The copies that may have this ID.
    fn find(&self, id: ChunkId) -> BoxFuture<'_, Result<Vec<RetiredCopy>, ZoneError>>;
}
