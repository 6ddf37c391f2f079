//! State shared by the workers and callers of one open zone.

use std::collections::{BTreeSet, VecDeque};
use std::future::Future;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use cairn_disk::zone_directory::ZoneDirectory;
use cairn_disk::{Disk, Environment, File, OpenMode};
use cairn_types::{Incarnation, StoreId, ZoneIndex};
use futures::future::{BoxFuture, FutureExt};
use parking_lot::{Mutex, RwLock};
use quick_cache::unsync::Cache;
use tokio::sync::{Notify, Semaphore, oneshot, watch};

use super::format::{BLOCK_BYTES, Entry, RecordAddress, SegmentHeader, SegmentState};
use super::progress::Progress;
use super::recent_reads::RecentReads;
use super::segment::{Record, Segment, Table};
use super::settings::Settings;
use crate::ZoneError;

/// The store, zone and incarnation that the segments belong to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Owner {
    pub(super) store: StoreId,
    pub(super) zone: ZoneIndex,
    pub(super) incarnation: Incarnation,
}

impl Owner {
    /// Whether a file with this header belongs to this owner.
    pub(super) fn owns(&self, header: &SegmentHeader) -> bool {
        (header.store, header.zone, header.incarnation) == (self.store, self.zone, self.incarnation)
    }

    pub(super) fn header(&self, state: SegmentState, generation: u64, nonce: u64, base_position: u64) -> SegmentHeader {
        SegmentHeader {
            store: self.store,
            zone: self.zone,
            incarnation: self.incarnation,
            state,
            generation,
            nonce,
            base_position,
        }
    }
}

/// A verified record header with its segment's epoch. It stays valid until that epoch changes.
type Verified = (u64, Record);

/// Files without a current generation.
#[derive(Default)]
pub(super) struct Pool {
    /// Prewritten spares, with their sizes.
    pub(super) ready: VecDeque<(u32, u64)>,
    /// Files that are durably marked as retired.
    pub(super) retired: VecDeque<u32>,
    /// Moving average of the bytes per sync. `None` until the first write after opening.
    pub(super) bytes_per_sync: Option<u64>,
}

pub(super) struct Shared {
    pub(super) environment: Environment,
    pub(super) directory: PathBuf,
    pub(super) owner: Owner,
    pub(super) settings: Settings,
    presence: Arc<dyn Presence>,
    opened: DirectoryId,
    pub(super) table: RwLock<Table>,
    pub(super) pool: Mutex<Pool>,
    pub(super) pool_changed: Notify,
    pub(super) closing: AtomicBool,
    /// Generations with a corrupt index, for the maintenance worker to rebuild.
    pub(super) corrupt_indexes: Mutex<BTreeSet<u64>>,
    pub(super) slot_next: AtomicU32,
    pub(super) progress: Arc<Progress>,
    /// Set once the zone may have a summary. No file is reused from then on (B17).
    pub(super) summary_guard: OnceLock<u32>,
    /// The number of live chunks. `bytes` is their total payload length.
    pub(super) chunks: AtomicU64,
    pub(super) bytes: AtomicU64,
    /// Whether the file system supports hole punching. Assumed until it refuses.
    pub(super) can_punch: AtomicBool,
    /// The verified record headers, by generation and offset.
    pub(super) headers: Mutex<Cache<(u64, u64), Verified>>,
    pub(super) recent_reads: RecentReads,
    files: Mutex<Cache<u32, Arc<dyn File>>>,
    position: watch::Sender<u64>,
    offline_reason: RwLock<Option<String>>,
    /// Permits for blocking threads, and for the listings among them.
    blocking_permits: Arc<Semaphore>,
    listing_permits: Arc<Semaphore>,
}

impl Shared {
    pub(super) fn new(
        environment: Environment,
        directory: PathBuf,
        owner: Owner,
        settings: Settings,
        presence: Arc<dyn Presence>,
        opened: DirectoryId,
        position: u64,
    ) -> Self {
        Self {
            environment,
            directory,
            owner,
            presence,
            opened,
            table: RwLock::default(),
            pool: Mutex::default(),
            pool_changed: Notify::new(),
            closing: AtomicBool::new(false),
            corrupt_indexes: Mutex::default(),
            slot_next: AtomicU32::new(0),
            progress: Arc::default(),
            summary_guard: OnceLock::new(),
            chunks: AtomicU64::new(0),
            bytes: AtomicU64::new(0),
            can_punch: AtomicBool::new(true),
            headers: Mutex::new(Cache::new(settings.header_cache_max.max(1))),
            recent_reads: RecentReads::new(),
            files: Mutex::new(Cache::new(settings.open_files_max.max(1))),
            position: watch::Sender::new(position),
            offline_reason: RwLock::new(None),
            blocking_permits: Arc::new(Semaphore::new(settings.blocking_max)),
            listing_permits: Arc::new(Semaphore::new(settings.listings_max)),
            settings,
        }
    }

    /// The durable position.
    pub(super) fn position(&self) -> u64 {
        *self.position.borrow()
    }

    pub(super) fn set_position(&self, position: u64) {
        self.position.send_replace(position);
    }

    pub(super) fn watch_position(&self) -> watch::Receiver<u64> {
        self.position.subscribe()
    }

    /// Takes the zone offline until it is reopened. Called after a failure that leaves its state unknown.
    pub(super) fn go_offline(&self, reason: String) -> ZoneError {
        let mut offline_reason = self.offline_reason.write();
        if offline_reason.is_none() {
            tracing::error!(directory = %self.directory.display(), %reason, "the zone's segments are offline until they are reopened");
        }
        ZoneError::Offline(offline_reason.get_or_insert(reason).clone())
    }

    pub(super) fn check_online(&self) -> Result<(), ZoneError> {
        match &*self.offline_reason.read() {
            Some(reason) => Err(ZoneError::Offline(reason.clone())),
            None => Ok(()),
        }
    }

    /// L6: checks that the paths still lead to the zone and to the segments directory that were opened. Both checks are needed,
    /// because the segments directory alone may have been swapped for one with the same file names.
    pub(super) async fn check_present(&self) -> io::Result<()> {
        self.presence.check().await?;
        let found = directory_id(&*self.environment.disk, &self.directory).await.map_err(|error| {
            io::Error::new(
                error.kind(),
                format!("the directory {} was removed or is unavailable: {error}", self.directory.display()),
            )
        })?;
        if found != self.opened {
            return Err(io::Error::other(format!("the directory {} was replaced by another", self.directory.display())));
        }
        Ok(())
    }

    /// L6 for a new file: checks that a restart would find it by name in the directory that was opened.
    async fn check_linked(&self, slot: u32, file: &dyn File) -> io::Result<()> {
        // Comparing the inodes is enough, because `check_present` compares the device.
        let found = self.environment.disk.metadata(&self.path(slot)).await?;
        let made = file.metadata().await?;
        if found.inode != made.inode {
            return Err(io::Error::other(format!("{} was created in another directory", file_name(slot))));
        }
        self.check_present().await
    }

    /// Creates an empty file for a slot.
    pub(super) async fn create_file(&self, slot: u32) -> io::Result<Arc<dyn File>> {
        self.check_present().await?;
        let file = self.environment.disk.open(&self.path(slot), OpenMode::CreateNew).await?;
        // Check before a header is written: a header of this zone in another zone's directory would keep that zone from opening.
        self.check_linked(slot, &*file).await?;
        Ok(file)
    }

    /// Gives a file a spare's header, and syncs the file and its name.
    pub(super) async fn make_spare(&self, slot: u32, file: &dyn File) -> io::Result<()> {
        // A spare has no generation, nonce or base position yet.
        let header = self.owner.header(SegmentState::Spare, 0, 0, 0);
        file.write_at(0, &[Bytes::from(header.encode_block())]).await?;
        self.sync(file).await?;
        self.environment.disk.sync_directory(&self.directory).await?;
        // Confirm that the sync went to the right directory.
        self.check_linked(slot, file).await
    }

    /// Free bytes on the zone's file system, including the reserve.
    pub(super) async fn free_bytes(&self) -> Result<u64, ZoneError> {
        let free = self.environment.disk.free_bytes(&self.directory).await;
        free.map_err(|error| ZoneError::Offline(format!("cannot read the free disk space: {error}")))
    }

    pub(super) fn path(&self, slot: u32) -> PathBuf {
        self.directory.join(file_name(slot))
    }

    /// Returns a segment's file from the cache, or opens it.
    pub(super) async fn file(&self, segment: &Segment) -> io::Result<Arc<dyn File>> {
        self.file_if(segment.slot, |header| segment.has_header(header)).await
    }

    /// Like [`Shared::file`], but also works on a read-only disk (L14).
    pub(super) async fn file_to_read(&self, segment: &Segment) -> io::Result<Arc<dyn File>> {
        match self.file(segment).await {
            // The workers write to the cached files, so this one is not cached.
            Err(error) if cairn_disk::forbids_writes(&error) => {
                self.open_if(segment.slot, OpenMode::Read, |header| segment.has_header(header)).await
            }
            file => file,
        }
    }

    /// Returns a slot's file if its header matches `expected`. All zones use the same file names. After an undetected directory
    /// swap, the name leads to a file of another zone or store, which must not be trusted and above all not be written (L6, L9).
    /// An unreadable header proves nothing, so in that case the directory must be the one that was opened.
    pub(super) async fn file_if(&self, slot: u32, expected: impl Fn(&SegmentHeader) -> bool) -> io::Result<Arc<dyn File>> {
        if let Some(file) = self.files.lock().get(&slot).cloned() {
            return Ok(file);
        }
        let file = self.open_if(slot, OpenMode::Write, expected).await?;
        self.files.lock().insert(slot, file.clone());
        Ok(file)
    }

    async fn open_if(&self, slot: u32, mode: OpenMode, expected: impl Fn(&SegmentHeader) -> bool) -> io::Result<Arc<dyn File>> {
        let file = self.environment.disk.open(&self.path(slot), mode).await?;
        let block = file.read_at(0, BLOCK_BYTES as usize).await?;
        match SegmentHeader::parse_block(&block) {
            Ok(header) if self.owner.owns(&header) && expected(&header) => {}
            Ok(header) => {
                return Err(io::Error::other(format!(
                    "{} was replaced: it now belongs to store {}, zone {}, incarnation {}, generation {}",
                    file_name(slot),
                    header.store,
                    header.zone,
                    header.incarnation,
                    header.generation
                )));
            }
            Err(_) => self.check_present().await?,
        }
        Ok(file)
    }

    /// Removes a file without valid records, after checking that the directory was not swapped.
    pub(super) async fn remove_file(&self, slot: u32) -> io::Result<()> {
        self.forget_file(slot);
        self.check_present().await?;
        self.environment.disk.remove_file(&self.path(slot)).await
    }

    /// A slot's file, if it is in the cache.
    pub(super) fn open_file(&self, slot: u32) -> Option<Arc<dyn File>> {
        self.files.lock().peek(&slot).cloned()
    }

    pub(super) fn remember_file(&self, slot: u32, file: Arc<dyn File>) {
        self.files.lock().insert(slot, file);
    }

    pub(super) fn forget_file(&self, slot: u32) {
        self.files.lock().remove(&slot);
    }

    /// Syncs the file and checks that a restart would still find it (L6). After an error, everything since the last successful
    /// sync is in an unknown state, and the sync must not be retried.
    pub(super) async fn sync(&self, file: &dyn File) -> io::Result<()> {
        file.sync_data().await?;
        self.check_present().await?;
        if file.metadata().await?.links == 0 {
            return Err(io::Error::other("the segment file was removed while it was in use"));
        }
        Ok(())
    }

    /// [`Shared::sync`] for a segment that both the writer and the maintenance worker may be changing. The kernel reports a
    /// writeback error only to the first sync and then marks the pages clean, so the other worker's sync would succeed without
    /// its data. One failure therefore fails all later syncs, and the lock keeps any from succeeding in between.
    pub(super) async fn sync_segment(&self, segment: &Segment, file: &dyn File) -> io::Result<()> {
        let mut failed = segment.sync_failed.lock().await;
        if *failed {
            return Err(io::Error::other("an earlier sync of this segment failed"));
        }
        // Set first, because the outcome is also unknown if this future is dropped.
        *failed = true;
        self.sync(file).await?;
        *failed = false;
        Ok(())
    }

    pub(super) fn segment(&self, generation: u64) -> Option<Arc<Segment>> {
        self.table.read().segments.get(&generation).cloned()
    }

    /// The address of a record.
    pub(super) fn address(&self, segment: &Segment, entry: &Entry) -> RecordAddress {
        RecordAddress {
            incarnation: self.owner.incarnation,
            tag: segment.tag(),
            generation: segment.generation,
            offset: entry.offset,
            sequence: entry.sequence,
        }
    }

    /// Whether an address can refer to this segment. One from another incarnation or a rolled-back history cannot, even though
    /// its numbers may match (B2, B7).
    pub(super) fn may_be_in(&self, segment: &Segment, address: &RecordAddress) -> bool {
        address.incarnation == self.owner.incarnation && address.tag == segment.tag()
    }

    /// Whether a segment is among the last that were written.
    pub(super) fn is_recent(&self, generation: u64) -> bool {
        const RECENT_BYTES: u64 = 1 << 30;
        let newest = self.table.read().segments.last_key_value().map_or(generation, |(newest, _)| *newest);
        newest.saturating_sub(generation) < RECENT_BYTES / self.settings.segment_bytes
    }

    /// The error for a generation that is not loaded. It never existed, was retired, or is in an unreadable file.
    pub(super) fn missing(&self, generation: u64) -> ZoneError {
        let table = self.table.read();
        match table.unreadable.first() {
            Some(name) if generation <= table.unreadable_generation_max => {
                ZoneError::Corrupt(format!("it may be in {name}, which cannot be read"))
            }
            _ if !self.progress.is_complete() => unchecked(),
            _ => ZoneError::NotFound,
        }
    }

    /// Runs disk work on a blocking thread. Hung work keeps its permit, which bounds the number of hung threads.
    pub(super) async fn blocking<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Result<T, ZoneError> {
        let work = with_permit(&self.blocking_permits, work).await?;
        run_blocking(&self.environment, work).await.map_err(|error| ZoneError::Offline(error.to_string()))
    }

    /// [`Shared::blocking`] for a page of a listing.
    pub(super) async fn blocking_listing<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Result<T, ZoneError> {
        self.blocking(with_permit(&self.listing_permits, work).await?).await
    }

    pub(super) fn is_closing(&self) -> bool {
        self.closing.load(Ordering::Acquire)
    }
}

/// The error for a chunk whose state is unknown until all segment files have been checked (B17).
pub(super) fn unchecked() -> ZoneError {
    ZoneError::VolumeUnavailable("the zone has not checked all its segments yet".to_owned())
}

/// Tells a directory from another one at the same path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct DirectoryId {
    device: u64,
    inode: u64,
}

/// A directory's identity: its device and inode.
pub(super) async fn directory_id(disk: &dyn Disk, path: &Path) -> io::Result<DirectoryId> {
    disk.metadata(path).await.map(|metadata| DirectoryId { device: metadata.device, inode: metadata.inode })
}

const SHUTTING_DOWN: &str = "the runtime is shutting down";

/// Acquires a permit, which the returned work releases when it ends.
async fn with_permit<T>(
    permits: &Arc<Semaphore>,
    work: impl Future<Output = T> + Send + 'static,
) -> Result<BoxFuture<'static, T>, ZoneError> {
    let permit = permits.clone().acquire_owned().await.map_err(|_| ZoneError::Offline(SHUTTING_DOWN.into()))?;
    Ok(Box::pin(async move {
        let done = work.await;
        drop(permit);
        done
    }))
}

/// Runs disk work on a blocking thread. Fails if the runtime dropped it.
pub(super) async fn run_blocking<T: Send + 'static>(environment: &Environment, work: BoxFuture<'static, T>) -> io::Result<T> {
    let (response, receiver) = oneshot::channel();
    environment.executor.spawn_blocking(Box::pin(async move {
        let _ = response.send(work.await);
    }));
    receiver.await.map_err(|_| io::Error::other(SHUTTING_DOWN))
}

/// The name of a slot's file.
pub(super) fn file_name(slot: u32) -> String {
    format!("segment-{slot:08x}")
}

/// The inverse of [`file_name`]; `None` for any other name.
pub(super) fn slot_of(name: &str) -> Option<u32> {
    let slot = u32::from_str_radix(name.strip_prefix("segment-")?, 16).ok()?;
    (file_name(slot) == name).then_some(slot)
}

/// Up to 4,096 zero bytes, without allocating.
pub(super) fn zeros(length: usize) -> Bytes {
    static ZEROS: [u8; 4096] = [0; 4096];
    Bytes::from_static(ZEROS.get(..length).unwrap_or(&ZEROS))
}

/// Whether an error means that the disk is full. Writing can resume once there is space.
pub(super) fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Checks that the zone's directory is still the one that a restart would find (L6).
pub trait Presence: Send + Sync + 'static {
    /// Returns an error with the reason if it is not.
    fn check(&self) -> BoxFuture<'_, io::Result<()>>;
}

impl Presence for ZoneDirectory {
    fn check(&self) -> BoxFuture<'_, io::Result<()>> {
        self.check_present().boxed()
    }
}
