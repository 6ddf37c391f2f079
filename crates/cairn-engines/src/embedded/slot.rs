//! A stable handle to a zone's chunk storage, which goes offline and is reopened over time.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use cairn_types::{ChunkId, Incarnation, Locator, SessionId};
use cairn_zone::disk_health::DiskHealth;
use cairn_zone::embedded::Progress;
use cairn_zone::{
    Capabilities, CopyState, OpeningProgress, Page, Placed, ReadSize, RetiredContents, Usage, VolumeFinder, VolumeTask, Zone,
    ZoneError,
};
use futures::future::BoxFuture;
use parking_lot::RwLock;

const OPENING: &str = "it is being opened";

/// A [`Zone`] that forwards to whichever incarnation is open.
pub struct ZoneSlot {
    state: RwLock<Result<Arc<dyn Zone>, String>>,
    /// Set while the slot is empty because its zone is being opened.
    opening: RwLock<Option<Arc<Progress>>>,
    chunk_bytes_max: usize,
    volume_finder: Option<VolumeFinder>,
    kept_aside: RwLock<Vec<String>>,
    retired: Option<Arc<dyn RetiredContents>>,
}

impl ZoneSlot {
    /// An empty slot. It reports `chunk_bytes_max` while it is empty.
    pub(crate) fn new(chunk_bytes_max: usize, volume_finder: Option<VolumeFinder>) -> Self {
        Self {
            state: RwLock::new(Err(OPENING.to_owned())),
            opening: RwLock::default(),
            chunk_bytes_max,
            volume_finder,
            kept_aside: RwLock::default(),
            retired: None,
        }
    }

    /// The same slot with the contents of the zone's earlier incarnations.
    pub(crate) fn with_retired(self, retired: Arc<dyn RetiredContents>) -> Self {
        Self { retired: Some(retired), ..self }
    }

    /// Reports the zone as opening, until the slot is filled or cleared.
    pub(crate) fn begin_opening(&self, progress: Arc<Progress>) {
        *self.opening.write() = Some(progress);
        *self.state.write() = Err(OPENING.to_owned());
    }

    /// Brings the zone online.
    pub(crate) fn fill(&self, zone: Arc<dyn Zone>) {
        *self.state.write() = Ok(zone);
        *self.opening.write() = None;
    }

    /// Takes the zone offline. Calls then fail with `reason`.
    pub(crate) fn clear(&self, reason: String) {
        *self.state.write() = Err(reason);
        *self.opening.write() = None;
    }

    /// Records the zone's retired directories.
    pub(super) fn set_kept_aside(&self, names: Vec<String>) {
        *self.kept_aside.write() = names;
    }

    /// The names of the subdirectories with the contents of earlier incarnations, oldest first.
    pub fn kept_aside(&self) -> Vec<String> {
        self.kept_aside.read().clone()
    }

    fn get(&self) -> Result<Arc<dyn Zone>, ZoneError> {
        self.state.read().clone().map_err(ZoneError::Offline)
    }
}

impl Zone for ZoneSlot {
    fn capabilities(&self) -> Capabilities {
        if let Ok(zone) = self.get() {
            return zone.capabilities();
        }
        let longest = self.chunk_bytes_max;
        Capabilities { chunk_bytes_max: longest, chunk_bytes_wanted: longest, durable: true }
    }

    fn incarnation(&self) -> Option<Incarnation> {
        self.get().ok().and_then(|zone| zone.incarnation())
    }

    fn write(&self, session: SessionId, id: ChunkId, pieces: Vec<Bytes>) -> BoxFuture<'_, Result<Placed, ZoneError>> {
        Box::pin(async move { self.get()?.write(session, id, pieces).await })
    }

    fn rewrite(&self, session: SessionId, id: ChunkId, pieces: Vec<Bytes>) -> BoxFuture<'_, Result<Placed, ZoneError>> {
        Box::pin(async move { self.get()?.rewrite(session, id, pieces).await })
    }

    fn disks(&self) -> Vec<String> {
        self.get().map_or_default(|zone| zone.disks())
    }

    fn disk_of(&self, locator: &Locator) -> Option<String> {
        self.get().ok()?.disk_of(locator)
    }

    fn disk_health(&self) -> Option<Arc<DiskHealth>> {
        self.get().ok()?.disk_health()
    }

    fn write_on<'a>(
        &'a self,
        disk: &'a str,
        session: SessionId,
        id: ChunkId,
        pieces: Vec<Bytes>,
    ) -> BoxFuture<'a, Result<Placed, ZoneError>> {
        Box::pin(async move { self.get()?.write_on(disk, session, id, pieces).await })
    }

    fn read<'a>(
        &'a self,
        locator: &'a Locator,
        id: ChunkId,
        offset: u64,
        length: usize,
    ) -> BoxFuture<'a, Result<Bytes, ZoneError>> {
        Box::pin(async move { self.get()?.read(locator, id, offset, length).await })
    }

    fn read_pieces<'a>(
        &'a self,
        locator: &'a Locator,
        id: ChunkId,
        offset: u64,
        length: usize,
    ) -> BoxFuture<'a, Result<Vec<Bytes>, ZoneError>> {
        Box::pin(async move { self.get()?.read_pieces(locator, id, offset, length).await })
    }

    fn delete<'a>(&'a self, chunks: &'a [(Locator, ChunkId)]) -> BoxFuture<'a, Vec<Result<(), ZoneError>>> {
        Box::pin(async move {
            match self.get() {
                Ok(zone) => zone.delete(chunks).await,
                Err(error) => chunks.iter().map(|_| Err(error.clone())).collect(),
            }
        })
    }

    fn enumerate(&self, since: SessionId, from: Option<Bytes>, count_max: usize) -> BoxFuture<'_, Result<Page, ZoneError>> {
        Box::pin(async move { self.get()?.enumerate(since, from, count_max).await })
    }

    fn sparse(&self, from: Option<Bytes>, count_max: usize) -> BoxFuture<'_, Result<Page, ZoneError>> {
        Box::pin(async move { self.get()?.sparse(from, count_max).await })
    }

    fn usage(&self) -> BoxFuture<'_, Result<Usage, ZoneError>> {
        Box::pin(async move { self.get()?.usage().await })
    }

    fn reclaim(&self) -> BoxFuture<'_, Result<(), ZoneError>> {
        Box::pin(async move { self.get()?.reclaim().await })
    }

    fn read_size(&self) -> ReadSize {
        self.get().map_or(ReadSize::Small, |zone| zone.read_size())
    }

    fn copy_state(&self, locator: &Locator) -> CopyState {
        self.get().map_or(CopyState::Unavailable, |zone| zone.copy_state(locator))
    }

    fn fault_signature(&self) -> Option<u64> {
        self.get().ok()?.fault_signature()
    }

    fn volume_faults(&self) -> Option<cairn_zone::VolumeFaults> {
        self.get().ok()?.volume_faults()
    }

    fn opening(&self) -> Option<OpeningProgress> {
        let before_serving = self.opening.read().as_ref().map(|progress| progress.get());
        before_serving.or_else(|| self.get().ok()?.opening())
    }

    fn is_read_only(&self) -> bool {
        self.get().is_ok_and(|zone| zone.is_read_only())
    }

    fn retired(&self) -> Option<&dyn RetiredContents> {
        self.retired.as_deref()
    }

    fn quarantined_volumes(&self) -> BTreeSet<u32> {
        self.get().map_or_default(|zone| zone.quarantined_volumes())
    }

    fn volume_finder(&self) -> Option<VolumeFinder> {
        self.volume_finder
    }

    fn volume_task(&self, volume: u32) -> VolumeTask {
        self.get().map_or(VolumeTask::Verify, |zone| zone.volume_task(volume))
    }

    fn retire_volume(&self, volume: u32) -> BoxFuture<'_, Result<(), ZoneError>> {
        Box::pin(async move { self.get()?.retire_volume(volume).await })
    }

    fn release_quarantine(&self, volume: u32) -> BoxFuture<'_, Result<(), ZoneError>> {
        Box::pin(async move { self.get()?.release_quarantine(volume).await })
    }
}
