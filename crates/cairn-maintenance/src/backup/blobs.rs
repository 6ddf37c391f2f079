//! Copies the blobs of one catalog database that the destination lacks (S5, S6).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use cairn_catalog::state::tables;
use cairn_mutation::{Rule, holds};
use cairn_replica::redundancy::{KnownLoss, Losses};
use cairn_replica::transfer::{TransferError, read_current};
use cairn_store::Store;
use cairn_types::codec::Record;
use cairn_types::records::{BlobContent, BlobRecord};
use cairn_types::{BlobId, ChunkId};
use futures::{StreamExt, TryStreamExt, stream};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};

use super::catalog::CatalogReader;
use super::create::{BackupRun, Gap, Shortfall};
use super::destination::Destination;
use super::files::{BLOBS, Manifest, blob_directory, blob_name, blob_of, is_unfinished};
use super::needs::Data;
use super::records::{RecordWriter, Records, Unpublished, file_length};
use super::{BackupError, BackupResult};

/// Blob files are synced in groups, which file systems do faster than one by one. These are a group's limits.
const GROUP_FILES_MAX: usize = 256;
const GROUP_BYTES_MAX: u64 = 1 << 30;
/// The memory of the largest chunk, in MiB. A copy to a remote also holds the encrypted chunk, and a part of an upload.
const CHUNK_MIB: usize = 8;
const BUFFERS_OF_COPY: usize = 3;

/// Limits the memory of the blobs that are copied concurrently.
pub(super) struct CopyMemory {
    /// Has a permit for each MiB.
    free: Semaphore,
    mib: usize,
}

impl CopyMemory {
    pub fn of(store: &Store) -> Self {
        let mib = store.config().replicator.copies_at_once * CHUNK_MIB;
        Self { free: Semaphore::new(mib), mib }
    }

    /// Waits until a copy of this many bytes may start.
    pub async fn reserve(&self, length: u64) -> Option<SemaphorePermit<'_>> {
        let mib = ((length >> 20) as usize + 1).min(CHUNK_MIB) * BUFFERS_OF_COPY;
        self.free.acquire_many(mib.min(self.mib) as u32).await.ok()
    }
}

/// Calls `found` with the blob, the name and the length of each finished or unfinished blob file.
pub(super) async fn list_blobs(files: &Destination, mut found: impl FnMut(BlobId, String, u64)) -> BackupResult<()> {
    let list = |directory: String| async move { files.list(&directory).await.map(|listed| (directory, listed)) };
    let listings: Vec<_> = (0..=u8::MAX).map(blob_directory).map(list).collect();
    let mut listings = stream::iter(listings).buffer_unordered(files.files_at_once());
    while let Some((directory, listed)) = listings.try_next().await? {
        for (name, length) in listed {
            if let Some(id) = blob_of(&directory, &name) {
                found(id, format!("{directory}/{name}"), length);
            }
        }
    }
    Ok(())
}

/// The blobs whose files may have bytes that the store has since corrected.
pub(super) enum Outdated {
    Only(BTreeSet<BlobId>),
    /// The release that wrote the files recorded no corrections.
    All,
}

/// The file that an earlier run has written for a blob, if there is one.
#[derive(Default)]
struct EarlierFile {
    file: Option<Records>,
    /// The last I/O error. Unlike corruption, it may hide an intact chunk.
    io_error: Option<BackupError>,
}

impl EarlierFile {
    fn new(opened: BackupResult<Records>) -> Self {
        match opened {
            Ok(file) if holds(Rule::S6Kept) => Self { file: Some(file), io_error: None },
            Err(error @ BackupError::Io(..)) => Self { file: None, io_error: Some(error) },
            Ok(_) | Err(_) => Self::default(),
        }
    }

    /// The next chunk, if the file has it intact.
    async fn next_chunk(&mut self, length: u32) -> Option<Bytes> {
        match self.file.as_mut()?.next_chunk(length).await {
            Ok(data) => data,
            Err(error @ BackupError::Io(..)) => {
                self.io_error = Some(error);
                None
            }
            // The file is corrupt here.
            Err(_) => None,
        }
    }
}

/// Writes the files of blobs.
pub(super) struct Copier<'a> {
    run: &'a BackupRun,
    store: &'a Store,
    files: &'a Destination,
    losses: Losses,
    outdated: Outdated,
    /// The length of each blob file that the destination has.
    known: BTreeMap<BlobId, u64>,
    shortfall: Mutex<Shortfall>,
    /// Only the first chunk that stays unavailable is waited for, or a large outage would take days to fail the run.
    may_retry: AtomicBool,
    memory: CopyMemory,
}

impl<'a> Copier<'a> {
    /// Durably adds each blob of the manifest that the destination lacks. Returns `shortfall` with what the store could not give.
    pub async fn copy_all(
        run: &'a BackupRun,
        store: &'a Store,
        files: &'a Destination,
        manifest: &Manifest,
        outdated: Outdated,
        shortfall: Shortfall,
    ) -> BackupResult<Shortfall> {
        let losses = store.storage().replicator().losses().await?;
        let directories: Vec<String> = [BLOBS.to_owned()].into_iter().chain((0..=u8::MAX).map(blob_directory)).collect();
        for directory in &directories {
            files.create_directory(directory).await?;
        }
        let mut known = BTreeMap::new();
        list_blobs(files, |id, name, length| known.extend((!is_unfinished(&name)).then_some((id, length)))).await?;
        let (shortfall, may_retry, memory) = (Mutex::new(shortfall), AtomicBool::new(true), CopyMemory::of(store));
        let copier = Self { run, store, files, losses, outdated, known, shortfall, may_retry, memory };
        copier.copy_missing(manifest).await?;
        // This includes the names that an interrupted run did not sync.
        for directory in &directories {
            files.sync(directory).await?;
        }
        files.sync("").await?;
        Ok(copier.shortfall.into_inner())
    }

    async fn copy_missing(&self, manifest: &Manifest) -> BackupResult<()> {
        let mut catalog = CatalogReader::open(self.files, manifest, false).await?;
        let mut group = Vec::new();
        let mut group_bytes = 0;
        while let Some(page) = catalog.next_page_of(tables::BLOBS).await? {
            self.run.proceed().await?;
            for (key, value) in page.rows {
                let id = tables::read_blob_key(&key)?;
                let content = BlobRecord::decode(&value)?.content;
                // An existing file is reused unread if it has the full length and the store has lost none of the blob. A file
                // with a gap is shorter, so each run tries its chunks again. After a loss, the file may be the last copy, so it
                // is verified.
                let length = self.files.stored_length(file_length(content.length(), content.chunks.len()));
                if self.known.get(&id) == Some(&length) && !self.has_loss(id) && !self.is_outdated(id) {
                    self.run.progress.lock().bytes_reused += content.length();
                    continue;
                }
                group_bytes += content.length();
                group.push((id, content));
                // A remote needs no groups, and each one ends with a wait for its slowest copy.
                if group.len() >= GROUP_FILES_MAX || (group_bytes >= GROUP_BYTES_MAX && !self.files.medium.is_remote()) {
                    self.copy_group(std::mem::take(&mut group)).await?;
                    group_bytes = 0;
                }
            }
        }
        self.copy_group(group).await
    }

    async fn copy_group(&self, group: Vec<(BlobId, BlobContent)>) -> BackupResult<()> {
        let copies: Vec<_> = group.into_iter().map(|(id, content)| self.copy(id, content)).collect();
        let written: Vec<_> = stream::iter(copies).buffer_unordered(self.files.files_at_once()).try_collect().await?;
        for file in written {
            file.publish().await?;
        }
        Ok(())
    }

    fn has_loss(&self, blob: BlobId) -> bool {
        self.losses.range(ChunkId { blob, ordinal: 0 }..).next().is_some_and(|(id, _)| id.blob == blob)
    }

    fn is_outdated(&self, blob: BlobId) -> bool {
        match &self.outdated {
            Outdated::Only(blobs) => blobs.contains(&blob),
            Outdated::All => true,
        }
    }

    /// Writes a blob's file. It has every chunk that is intact in the file that it replaces (S6).
    async fn copy(&self, blob: BlobId, content: BlobContent) -> BackupResult<Unpublished> {
        let run = self.run;
        let _memory = self.memory.reserve(content.length()).await;
        let name = blob_name(blob);
        let mut writer = RecordWriter::create(self.files, run.store_id, &name).await?;
        let mut earlier = EarlierFile::default();
        if self.known.contains_key(&blob) {
            earlier = EarlierFile::new(Records::open(self.files, run.store_id, &name).await);
        }
        let mut is_copied = false;
        for (ordinal, chunk) in (0..).zip(&content.chunks) {
            run.proceed().await?;
            let id = ChunkId { blob, ordinal };
            let length = u64::from(chunk.data_length);
            let saved = earlier.next_chunk(chunk.data_length).await;
            let read = if saved.is_none() || self.is_outdated(blob) { Some(self.read(id).await?) } else { None };
            match (read, saved) {
                (Some(Ok(data)), _) => {
                    // The upload costs more than the read, and a pause may have begun meanwhile.
                    run.proceed().await?;
                    writer.append(data).await?;
                    run.progress.lock().bytes_copied += length;
                    is_copied = true;
                }
                // Only a chunk that the store has lost may keep bytes that are possibly wrong.
                (Some(Err(Gap::Unavailable)), Some(data)) => {
                    writer.append(vec![data]).await?;
                    self.shortfall.lock().gaps.insert(Data::Chunk(id), Gap::Unavailable);
                }
                (read, Some(data)) => {
                    writer.append(vec![data]).await?;
                    if read.is_some() || self.losses.contains_key(&id) {
                        self.shortfall.lock().kept.insert(Data::Chunk(id));
                    }
                    run.progress.lock().bytes_reused += length;
                }
                (read, None) => {
                    // If the earlier file could not be read, it may have the last copy. The run then fails instead of replacing
                    // it.
                    if let Some(error) = earlier.io_error.take() {
                        return Err(error);
                    }
                    // An empty record marks the gap.
                    writer.append(Vec::new()).await?;
                    self.shortfall.lock().gaps.extend(read.and_then(Result::err).map(|gap| (Data::Chunk(id), gap)));
                }
            }
        }
        run.progress.lock().blobs_copied += u64::from(is_copied);
        writer.finish().await
    }

    async fn read(&self, chunk: ChunkId) -> BackupResult<Result<Vec<Bytes>, Gap>> {
        let storage = self.store.storage();
        let mut retries = storage.retry_budget();
        loop {
            match read_current(storage.replicator(), chunk).await {
                Ok(data) => return Ok(Ok(data)),
                Err(TransferError::Lost(_, KnownLoss::Lost)) => return Ok(Err(Gap::Lost)),
                Err(TransferError::Lost(..)) => return Ok(Err(Gap::Accepted)),
                Err(_) => self.run.check_stop()?,
            }
            if !(self.may_retry.load(Ordering::Relaxed) && retries.pause().await) {
                self.may_retry.store(false, Ordering::Relaxed);
                // This query fails the run if the catalog is unavailable, because no other chunk could be read either.
                storage.query(|catalog| catalog.time()).await?;
                return Ok(Err(Gap::Unavailable));
            }
        }
    }
}
