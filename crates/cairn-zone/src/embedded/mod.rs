//! The embedded engine: stores chunks in the segment files under a zone directory's `segments/`.
//!
//! # Guarantees
//!
//! - An acknowledged write or deletion survives power loss. An unacknowledged write is either complete or absent.
//! - A write is acknowledged only if, after the sync, the zone's directory is still the one that a restart would find (L6). A
//!   failed sync is never retried: the zone goes offline until it is reopened.
//! - Corruption is distinguished from a torn tail (L5). Every record carries its file's generation and nonce and the position
//!   that was durable when it was written. Corruption affects only the chunks that it hits; see [`Corruption`].
//! - A directory that is behind the position recorded in the catalog serves what it has, and continues after that position (L7).
//!   One without segments, or of another store, zone or incarnation, is refused and left unchanged.
//! - A locator resolves to its own chunk or to nothing (B7), even after its file was reused or the incarnation changed.
//! - Corrupt bytes on disk never cause a panic.
//!
//! # Design
//!
//! Each chunk is one record, appended to a segment file at a multiple of 4,096 bytes. [`mod@format`] describes the bytes and
//! `docs/adr/0005-segments.md` the reasons. Three workers do the writing: `writer` appends with group commit, `maintenance`
//! deletes, seals and retires, and `reserve` prewrites spare files. Reads and listings run on blocking threads.
//!
//! # Memory
//!
//! About 200 bytes per segment, 56 bytes per record of the active segment, and two bounded caches (open files and verified
//! headers). There is no per-chunk state: the index of a sealed segment, 49 bytes per chunk, stays at the end of its file.
//!
//! # Space
//!
//! A chunk takes its payload plus 128 bytes, rounded up to 4,096. That wastes half a block on average: 3 % for 64 KiB chunks and
//! almost nothing for 8 MiB. A deletion immediately frees all but one block, which is freed once the whole segment is deleted.
//!
//! [`Zone::sparse`] lists the live chunks of segments that are at least a quarter overhead. Compaction rewrites and deletes those
//! chunks so that the segment can be reused. On a file system without hole punching, this is the only way to reclaim space.

mod changes;
mod error;
pub mod format;
mod index_file;
mod inspect;
mod listing;
mod lookup;
mod maintenance;
mod open;
mod progress;
mod read;
mod recent_reads;
mod recovery;
mod reserve;
mod retired;
mod scan;
mod segment;
mod settings;
mod shared;
mod summary;
mod writer;

use std::future::Future;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use cairn_disk::zone_directory::READ_ONLY;
use cairn_types::{ChunkId, Incarnation, Locator, SessionId};
use futures::future::{BoxFuture, FutureExt};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, mpsc, oneshot, watch};

use crate::{Capabilities, CopyState, Found, OpeningProgress, Page, Placed, Usage, Zone, ZoneError};
use format::RecordAddress;
use maintenance::{Deletion, Maintenance, Task};
use open::Start;
use segment::Check;
use shared::Shared;
use writer::{Purpose, Request, Writer};

pub use changes::ChangedFile;
pub use error::{Corruption, OpenError};
pub use open::Opening;
pub use progress::Progress;
pub use retired::Retired;
pub use settings::Settings;
pub use shared::Presence;

/// The result of opening a zone's segments.
pub enum Opened {
    /// Ready to serve.
    Ready {
        /// The zone.
        zone: EmbeddedZone,
        /// The corruption found. The zone serves everything else, and the affected chunks need repair from other zones. Corrupt
        /// records are reported at every open until the zone is rebuilt.
        corruption: Vec<Corruption>,
    },
    /// The zone has lost all its segments (L7). Nothing was changed.
    Behind {
        /// The position found.
        position: u64,
        /// The position that was recorded.
        recorded: u64,
    },
}

/// A zone in local files.
///
/// [`EmbeddedZone::close`] drains the queues and seals the active segment. Dropping the zone does so in the background. The
/// directory must not be reopened before the workers have stopped, and only `close` waits for that.
pub struct EmbeddedZone {
    shared: Arc<Shared>,
    /// The base of [`Zone::fault_signature`]. It is random, so that each opening counts as a new fault: any file may have
    /// vanished before this opening (B16).
    fault_signature: OnceLock<u64>,
    /// The generation at which the next search for changed files starts.
    next_compared: AtomicU64,
    is_read_only: AtomicBool,
    /// `None` once closed.
    senders: Mutex<Option<Senders>>,
    queue_permits: Arc<Semaphore>,
    deletion_permits: Arc<Semaphore>,
    workers: Mutex<Vec<oneshot::Receiver<()>>>,
}

#[derive(Clone)]
struct Senders {
    requests: mpsc::Sender<Request>,
    tasks: mpsc::UnboundedSender<Task>,
}

impl EmbeddedZone {
    /// Opens a zone's segments. Blocking I/O runs only on the executor's threads.
    pub fn open(opening: Opening) -> BoxFuture<'static, Result<Opened, OpenError>> {
        Self::open_with(opening, Arc::default())
    }

    /// Like [`EmbeddedZone::open`], and counts the checked files in `progress`.
    pub fn open_with(opening: Opening, progress: Arc<Progress>) -> BoxFuture<'static, Result<Opened, OpenError>> {
        Box::pin(async move {
            let recorded = opening.recorded_position;
            let environment = opening.environment.clone();
            let work = Box::pin(open::open(opening, progress));
            Ok(match shared::run_blocking(&environment, work).await?? {
                Ok(start) => {
                    let corruption = start.corruption.clone();
                    Opened::Ready { zone: Self::start(start), corruption }
                }
                Err(behind) => Opened::Behind { position: behind.position, recorded },
            })
        })
    }

    fn start(start: Start) -> Self {
        let Start { shared, generation_next, all_dead, unsealed, unpunched, unchecked, .. } = start;
        let shared = Arc::new(shared);
        let (requests, requests_received) = mpsc::channel(shared.settings.batch_count_max);
        let (tasks, tasks_received) = mpsc::unbounded_channel();
        let writer = Writer::new(shared.clone(), requests_received, tasks.clone(), generation_next);
        let maintenance = Maintenance::new(shared.clone(), tasks_received, unsealed, all_dead, unpunched, unchecked);
        let zone = Self {
            queue_permits: Arc::new(Semaphore::new(shared.settings.queue_bytes_max)),
            deletion_permits: Arc::new(Semaphore::new(shared.settings.delete_queue_max)),
            senders: Mutex::new(Some(Senders { requests, tasks })),
            workers: Mutex::default(),
            fault_signature: OnceLock::new(),
            next_compared: AtomicU64::new(0),
            is_read_only: AtomicBool::new(false),
            shared,
        };
        zone.spawn("seg-write", writer.run());
        zone.spawn("seg-maintain", maintenance.run());
        zone.spawn("seg-reserve", reserve::run(zone.shared.clone()));
        zone
    }

    fn spawn(&self, name: &str, work: impl Future<Output = ()> + Send + 'static) {
        let (ended, end) = oneshot::channel();
        self.workers.lock().push(end);
        let work = async move {
            work.await;
            let _ = ended.send(());
        };
        self.shared.environment.executor.spawn_worker(name, Box::pin(work));
    }

    /// Stops accepting requests, drains the queues and seals the active segment. Returns once no worker uses the directory.
    pub async fn close(&self) {
        self.stop();
        let workers = std::mem::take(&mut *self.workers.lock());
        for worker in workers {
            // An error means that the runtime dropped the worker, so it has stopped too.
            let _ = worker.await;
        }
    }

    /// Lets a closed zone serve reads, because its disk is read-only (L14). Drop it before the directory is opened again.
    pub fn serve_only_reads(&self) {
        self.is_read_only.store(true, Ordering::Release);
    }

    /// The durable position: the number of records that this incarnation has made durable (L7). It covers every acknowledged
    /// write. Does no I/O.
    #[must_use]
    pub fn position(&self) -> u64 {
        self.shared.position()
    }

    /// Subscribes to the durable position.
    #[must_use]
    pub fn watch_position(&self) -> watch::Receiver<u64> {
        self.shared.watch_position()
    }

    /// Returns the segment files that have vanished since the zone was opened. With `compares`, it also compares some files with
    /// their segments, and returns those that have changed. Each call compares the next sealed files. If any file is returned,
    /// the zone must be reopened.
    pub async fn changed_files(&self, compares: bool) -> Vec<ChangedFile> {
        let search = changes::find(self.shared.clone(), self.next_compared.load(Ordering::Relaxed), compares);
        let Ok(Ok((changed, next))) = self.shared.blocking(search).await else { return Vec::new() };
        self.next_compared.store(next, Ordering::Relaxed);
        // Mark the segments as failed, so that the summary does not hide them from the next opening (B17).
        for segment in changed.iter().filter_map(|file| self.shared.segment(file.generation)) {
            segment.inner.lock().check = Check::Failed;
        }
        changed
    }

    /// Verifies the chunks of a file that had changed before the zone was reopened, and returns the corrupt ones.
    pub async fn corrupt_chunks(&self, file: &ChangedFile) -> Result<Vec<Found>, ZoneError> {
        let found = self.shared.blocking(changes::corrupt_chunks(self.shared.clone(), file.generation)).await?;
        found.map_err(|error| ZoneError::Offline(format!("cannot verify {}: {error}", file.name)))
    }

    fn stop(&self) {
        self.shared.closing.store(true, Ordering::Release);
        *self.senders.lock() = None;
        self.shared.pool_changed.notify_one();
    }

    /// The workers' queues. Fails if the zone is read-only, offline or closed, so some callers use it only as that check.
    fn senders(&self) -> Result<Senders, ZoneError> {
        if self.is_read_only() {
            return Err(ZoneError::Offline(READ_ONLY.to_owned()));
        }
        self.shared.check_online()?;
        self.senders.lock().clone().ok_or_else(closed)
    }

    async fn write_chunk(
        &self,
        session: SessionId,
        id: ChunkId,
        pieces: Vec<Bytes>,
        purpose: Purpose,
    ) -> Result<Placed, ZoneError> {
        let senders = self.senders()?;
        let longest = self.shared.settings.chunk_bytes_max;
        let length: usize = pieces.iter().map(Bytes::len).sum();
        let payload_length = match u32::try_from(length) {
            Ok(fits) if length <= longest => fits,
            _ => return Err(ZoneError::Refused(format!("a chunk of {length} bytes exceeds the limit of {longest}"))),
        };
        let permit = self.queue_permits.clone().acquire_many_owned(payload_length).await.map_err(|_| closed())?;
        let payload_crc = cairn_types::crc::of_pieces(&pieces);
        let (response, receiver) = oneshot::channel();
        let request = Request { session, id, pieces, payload_length, payload_crc, purpose, response, _permit: permit };
        senders.requests.send(request).await.map_err(|_| closed())?;
        drop(senders);
        receiver.await.unwrap_or_else(|_| Err(closed()))
    }

    async fn delete_chunks(&self, chunks: &[(Locator, ChunkId)]) -> Vec<Result<(), ZoneError>> {
        let addresses: Vec<Option<RecordAddress>> = chunks.iter().map(|(locator, _)| RecordAddress::decode(locator)).collect();
        let targets: Vec<(RecordAddress, ChunkId)> =
            addresses.iter().zip(chunks).filter_map(|(address, (_, id))| address.map(|address| (address, *id))).collect();
        let deleted = if targets.is_empty() { Ok(Vec::new()) } else { self.delete_records(targets).await };
        let mut deleted = match deleted {
            Ok(responses) => responses.into_iter(),
            Err(error) => return chunks.iter().map(|_| Err(error.clone())).collect(),
        };
        addresses
            .iter()
            .map(|address| match address {
                Some(_) => deleted.next().unwrap_or_else(|| Err(closed())),
                None => Err(foreign()),
            })
            .collect()
    }

    async fn delete_records(&self, targets: Vec<(RecordAddress, ChunkId)>) -> Result<Vec<Result<(), ZoneError>>, ZoneError> {
        let senders = self.senders()?;
        let permit = self.deletion_permits.clone().acquire_owned().await.map_err(|_| closed())?;
        let (response, receiver) = oneshot::channel();
        let deletion = Deletion { targets, response, _permit: permit };
        senders.tasks.send(Task::Delete(deletion)).map_err(|_| closed())?;
        drop(senders);
        receiver.await.map_err(|_| closed())
    }

    /// The [`Check`] state of the segment that has this locator's record. `None` if no segment has it.
    fn check_of_holder(&self, locator: &Locator) -> Option<Check> {
        let address = RecordAddress::decode(locator)?;
        let segment = self.shared.segment(address.generation)?;
        let has_record = self.shared.may_be_in(&segment, &address) && segment.inner.lock().has_record(address.offset);
        if has_record { Some(segment.check()) } else { None }
    }

    async fn read_range(&self, locator: &Locator, id: ChunkId, offset: u64, length: usize) -> Result<Bytes, ZoneError> {
        if !self.is_read_only() {
            self.senders()?;
        }
        let address = RecordAddress::decode(locator).ok_or_else(foreign)?;
        self.shared.blocking(read::read(self.shared.clone(), address, id, offset, length)).await?
    }
}

impl Drop for EmbeddedZone {
    fn drop(&mut self) {
        self.stop();
    }
}

fn closed() -> ZoneError {
    ZoneError::Offline("the zone is closed".to_owned())
}

fn foreign() -> ZoneError {
    ZoneError::Refused("this is not a locator of the embedded engine".to_owned())
}

impl Zone for EmbeddedZone {
    fn capabilities(&self) -> Capabilities {
        let chunk_bytes_max = self.shared.settings.chunk_bytes_max;
        Capabilities { chunk_bytes_max, chunk_bytes_wanted: chunk_bytes_max, durable: true }
    }

    fn incarnation(&self) -> Option<Incarnation> {
        let present = !self.shared.is_closing() && self.shared.check_online().is_ok();
        present.then_some(self.shared.owner.incarnation)
    }

    fn write(&self, session: SessionId, id: ChunkId, pieces: Vec<Bytes>) -> BoxFuture<'_, Result<Placed, ZoneError>> {
        self.write_chunk(session, id, pieces, Purpose::Store).boxed()
    }

    fn rewrite(&self, session: SessionId, id: ChunkId, pieces: Vec<Bytes>) -> BoxFuture<'_, Result<Placed, ZoneError>> {
        self.write_chunk(session, id, pieces, Purpose::Compaction).boxed()
    }

    fn read<'a>(
        &'a self,
        locator: &'a Locator,
        id: ChunkId,
        offset: u64,
        length: usize,
    ) -> BoxFuture<'a, Result<Bytes, ZoneError>> {
        self.read_range(locator, id, offset, length).boxed()
    }

    fn delete<'a>(&'a self, chunks: &'a [(Locator, ChunkId)]) -> BoxFuture<'a, Vec<Result<(), ZoneError>>> {
        self.delete_chunks(chunks).boxed()
    }

    fn enumerate(&self, since: SessionId, from: Option<Bytes>, count_max: usize) -> BoxFuture<'_, Result<Page, ZoneError>> {
        async move {
            self.senders()?;
            self.shared.blocking_listing(listing::enumerate(self.shared.clone(), since, from, count_max)).await?
        }
        .boxed()
    }

    fn sparse(&self, from: Option<Bytes>, count_max: usize) -> BoxFuture<'_, Result<Page, ZoneError>> {
        async move {
            self.senders()?;
            self.shared.blocking(listing::sparse(self.shared.clone(), from, count_max)).await?
        }
        .boxed()
    }

    fn copy_state(&self, locator: &Locator) -> CopyState {
        let is_checked = self.shared.progress.is_complete();
        match self.check_of_holder(locator) {
            Some(Check::Passed) if self.is_read_only() => CopyState::Retired,
            Some(Check::Passed) => CopyState::Present,
            None if self.is_read_only() => CopyState::Unavailable,
            None if is_checked => CopyState::Missing,
            Some(Check::Pending | Check::Failed) | None => CopyState::Unverified,
        }
    }

    fn fault_signature(&self) -> Option<u64> {
        let random = *self.fault_signature.get_or_init(|| self.shared.environment.random.next_u64());
        // The states of the copies change when the opening ends or the disk turns read-only, so each flips one bit.
        let opening_bit = u64::from(self.opening().is_some());
        let read_only_bit = u64::from(self.is_read_only()) << 1;
        Some(random ^ opening_bit ^ read_only_bit)
    }

    fn opening(&self) -> Option<OpeningProgress> {
        let is_opening = !self.shared.progress.is_complete() && !self.is_read_only();
        is_opening.then(|| self.shared.progress.get())
    }

    fn is_read_only(&self) -> bool {
        self.is_read_only.load(Ordering::Acquire)
    }

    fn usage(&self) -> BoxFuture<'_, Result<Usage, ZoneError>> {
        async move {
            self.senders()?;
            let shared = self.shared.clone();
            let free = self.shared.blocking(async move { shared.free_bytes().await }).await??;
            let free_bytes = Some(free.saturating_sub(self.shared.settings.keep_free_bytes));
            let newest = self.shared.table.read().segments.values().next_back().cloned();
            let unused = newest.map_or(0, |segment| {
                let inner = segment.inner.lock();
                inner.capacity.saturating_sub(inner.data_end)
            });
            let spare: u64 = self.shared.pool.lock().ready.iter().map(|(_, length)| length).sum();
            Ok(Usage {
                chunks: self.shared.chunks.load(Ordering::Relaxed),
                bytes: self.shared.bytes.load(Ordering::Relaxed),
                free_bytes,
                allocated_bytes: unused + spare,
            })
        }
        .boxed()
    }
}
