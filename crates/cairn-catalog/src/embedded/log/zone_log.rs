//! One zone's replica of the log: files of frames that are appended, synced, read, truncated and trimmed.
//!
//! Guarantees:
//!
//! - A batch is accepted only after its predecessor (L1).
//! - What [`ZoneLog::sync`] confirmed survives power loss, and was then in a directory that a restart would find (L6).
//! - Opening distinguishes a torn tail from corruption (L5). Afterwards every frame is durable and no stale frame can reappear.
//! - Truncation is atomic: the retained part of the file is copied under a new generation and renamed into place.
//!
//! Files are named by their generation, which increases with each new or recycled file. The log rotates only after the current
//! file is fully synced, so a later file's base proves that every earlier frame was durable.

mod file_scan;

use std::collections::VecDeque;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use bytes::Bytes;
use cairn_disk::preallocation::{Preallocation, extend};
use cairn_disk::zone_directory::{self, ZoneDirectory};
use cairn_disk::{Disk, File, OpenMode};
use cairn_mutation::{Rule, holds};
use cairn_types::StoreId;

use self::file_scan::{FileScan, scan_file};
use super::batch::{Batch, FILE_HEADER_LENGTH, FRAME_ALIGNMENT, FRAME_HEADER_LENGTH, FileHeader, FrameHeader, Marks, Position};
use super::outline::{FindChange, Outline, any_write};
use super::spares::Spares;

/// The file system's block size in bytes.
const BLOCK_BYTES: u64 = 4096;
static ZEROS: [u8; BLOCK_BYTES as usize] = [0; BLOCK_BYTES as usize];
/// Bytes copied at a time when frames are written again.
const REWRITE_BYTES: usize = 1 << 20;

/// Sizes of a zone's log.
#[derive(Debug, Clone, Copy)]
pub struct LogSettings {
    /// Size of a full log file in bytes.
    pub file_bytes: u64,
    /// How many prewritten or recycled files are kept ready.
    pub spare_files: usize,
    /// Random for each process. File nonces are derived from it.
    pub nonce_seed: u64,
}

impl LogSettings {
    fn preallocation(&self) -> Preallocation {
        Preallocation { file_bytes: self.file_bytes }
    }

    /// The nonce of a file with this generation.
    fn nonce(&self, generation: u64) -> u64 {
        xxhash_rust::xxh3::xxh3_64_with_seed(&generation.to_le_bytes(), self.nonce_seed)
    }
}

impl Default for LogSettings {
    fn default() -> Self {
        Self { file_bytes: 32 << 20, spare_files: 2, nonce_seed: 0 }
    }
}

/// What a log needs to continue after a batch. Each log starts after a base, up to which the zone's checkpoint has all rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Base {
    /// The batch.
    pub position: Position,
    /// Catalog time at that batch, ms.
    pub time_ms: u64,
    /// The marks of that batch.
    pub marks: Marks,
}

impl Base {
    fn of_batch(batch: &Batch) -> Self {
        Self { position: batch.position, time_ms: batch.time_ms, marks: batch.marks }
    }

    fn of_file(header: &FileHeader) -> Self {
        Self { position: header.base, time_ms: header.base_time_ms, marks: header.base_marks }
    }
}

/// A corrupt log. The zone loses its vote and is rebuilt (L5).
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the log file {file} is corrupt at byte {offset}: {what}")]
pub struct Corruption {
    /// The file's name.
    pub file: String,
    /// The byte offset in the file.
    pub offset: u64,
    /// What is wrong.
    pub what: String,
}

/// Why a log could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// An I/O operation failed.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The log is corrupt.
    #[error(transparent)]
    Corruption(#[from] Corruption),
    /// There is no log at all.
    #[error("the zone has no log")]
    Missing,
    /// The requested batch has been trimmed.
    #[error("batch {from} has been trimmed; the log starts after batch {base}")]
    Trimmed {
        /// The requested index.
        from: u64,
        /// Where the log starts.
        base: u64,
    },
}

struct LogFile {
    name: String,
    header: FileHeader,
    file: Arc<dyn File>,
    /// Where each frame starts, in units of [`FRAME_ALIGNMENT`]; frame 0 is batch `header.base.index + 1`.
    starts: Vec<u32>,
    /// Where the next frame goes, bytes.
    end: u64,
    length: u64,
}

/// A log that has been scanned but not modified.
pub struct LogFound {
    path: PathBuf,
    files: VecDeque<LogFile>,
    end: Base,
    /// Whether frames follow the torn one.
    stale: bool,
    recorded_sync_index: u64,
    generation_next: u64,
    /// Files that are not part of the log because they are incomplete or superseded.
    obsolete: Vec<String>,
}

impl LogFound {
    /// The index of the last trimmed batch.
    pub fn base_index(&self) -> u64 {
        self.files.front().map_or(0, |file| file.header.base.index)
    }

    /// Like [`ZoneLog::read`].
    pub async fn read(&self, from: u64, bytes_max: u64) -> Result<Vec<Arc<Batch>>, OpenError> {
        read_batches(&self.files, from, bytes_max).await
    }

    /// The last batch, or the base if the log is empty.
    pub fn end(&self) -> Base {
        self.end
    }

    /// The epoch of the last truncation that the log records, or 0.
    pub fn cut_epoch(&self) -> u64 {
        self.files.iter().map(|file| file.header.cut_epoch).max().unwrap_or(0)
    }
}

/// One zone's log.
pub struct ZoneLog {
    directory: Arc<ZoneDirectory>,
    path: PathBuf,
    settings: LogSettings,
    spares: Arc<Spares>,
    /// Oldest first; never empty.
    files: VecDeque<LogFile>,
    end: Base,
    synced_index: u64,
    generation_next: u64,
}

fn file_name(generation: u64) -> String {
    format!("{generation:016x}.log")
}

/// The inverse of [`file_name`]; `None` for any other name.
pub(super) fn generation_of(name: &str) -> Option<u64> {
    let generation = u64::from_str_radix(name.strip_suffix(".log")?, 16).ok()?;
    (file_name(generation) == name).then_some(generation)
}

impl ZoneLog {
    /// Creates an empty log after `base` in a directory that is not in use yet, deleting any log that it holds.
    pub async fn create(
        directory: Arc<ZoneDirectory>,
        path: PathBuf,
        settings: LogSettings,
        base: Base,
        cut_epoch: u64,
    ) -> io::Result<Self> {
        let disk = directory.disk().clone();
        zone_directory::remove_log(&*disk, &path).await?;
        disk.create_subdirectory(&path).await?;
        disk.sync_directory(directory.path()).await?;
        let spares = Spares::find(disk.clone(), path.clone(), settings.file_bytes, settings.spare_files).await?;
        let header = FileHeader {
            store: directory.identity().store,
            incarnation: directory.identity().incarnation.0,
            generation: 1,
            nonce: settings.nonce(1),
            base: base.position,
            base_time_ms: base.time_ms,
            cut_epoch,
            base_marks: base.marks,
        };
        let length = settings.preallocation().length(FILE_HEADER_LENGTH, 0, 0);
        let file = new_file(&*disk, &path, &spares, length, header).await?;
        directory.check_linked(&*file.file).await?;
        Ok(Self {
            directory,
            path,
            settings,
            spares,
            files: VecDeque::from([file]),
            end: base,
            synced_index: base.position.index,
            generation_next: 2,
        })
    }

    /// Opens the zone's log: verifies every frame, truncates a torn tail and makes the rest durable.
    ///
    /// If this process has used the log before, `trusted_index` is the last index that it synced successfully. After a failed
    /// sync, the page cache may show frames that are not on the disk and that no later sync will write.
    pub async fn open(
        directory: Arc<ZoneDirectory>,
        settings: LogSettings,
        trusted_index: Option<u64>,
    ) -> Result<Self, OpenError> {
        let store = directory.identity().store;
        let progress = AtomicU64::new(0);
        let (found, _) = Self::scan(&**directory.disk(), directory.log_path(), store, any_write, &progress).await?;
        Self::take(directory, settings, trusted_index, found).await
    }

    /// Reads and verifies the log in this directory and changes nothing. `progress` increases while it reads.
    pub async fn scan(
        disk: &dyn Disk,
        path: PathBuf,
        store: StoreId,
        find_change: FindChange,
        progress: &AtomicU64,
    ) -> Result<(LogFound, Outline), OpenError> {
        let names = match disk.read_directory(&path).await {
            Ok(names) => names,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Err(OpenError::Missing),
            Err(error) => return Err(error.into()),
        };
        let mut generations: Vec<u64> = names.iter().filter_map(|name| generation_of(name)).collect();
        generations.sort_unstable();
        let mut obsolete: Vec<String> =
            names.into_iter().filter(|name| name.strip_suffix(".new").and_then(generation_of).is_some()).collect();
        let generation_next = generations.last().map_or(1, |generation| generation.saturating_add(1));
        let mut scans: Vec<FileScan> = Vec::new();
        for generation in generations.iter().copied() {
            let name = file_name(generation);
            let file = disk.open(&path.join(&name), OpenMode::Write).await?;
            let scan = scan_file(file, name.clone(), generation, find_change, progress).await?;
            // A crash during truncation can leave two files with the same base.
            if let Some(before) = scans.pop_if(|before| before.file.header.base.index >= scan.file.header.base.index) {
                obsolete.push(before.file.name);
            }
            // A frame is corrupt, or the file is shorter than the next file's base proves it was.
            if let Some(before) = scans.last()
                && before.end.position != scan.file.header.base
            {
                let what = format!(
                    "the next file starts after batch {}, this one ends with {}",
                    scan.file.header.base.index, before.end.position.index
                );
                return Err(corruption(&before.file.name, before.file.end, &what).into());
            }
            scans.push(scan);
        }
        let Some(last_scan) = scans.last() else {
            return Err(OpenError::Missing);
        };
        if last_scan.recorded_sync_index > last_scan.end.position.index && holds(Rule::L5) {
            let what = format!("batch {} was synced but cannot be read", last_scan.end.position.index + 1);
            return Err(corruption(&last_scan.file.name, last_scan.file.end, &what).into());
        }
        if let Some(foreign) = scans.iter().find(|scan| scan.file.header.store != store) {
            return Err(corruption(&foreign.file.name, 0, "the file belongs to another store").into());
        }
        let FileScan { end, stale_follows: stale, recorded_sync_index, .. } = *last_scan;
        let (files, outlines): (_, Vec<_>) = scans.into_iter().map(|scan| (scan.file, scan.outline)).unzip();
        let found = LogFound { path, files, end, stale, recorded_sync_index, generation_next, obsolete };
        Ok((found, outlines.into_iter().reduce(Outline::followed_by).unwrap_or_default()))
    }

    /// Opens a scanned log for writing: truncates a torn tail and makes the rest durable.
    pub async fn take(
        directory: Arc<ZoneDirectory>,
        settings: LogSettings,
        trusted_index: Option<u64>,
        found: LogFound,
    ) -> Result<Self, OpenError> {
        let disk = directory.disk().clone();
        let LogFound { path, files, end, stale, recorded_sync_index, generation_next, obsolete } = found;
        let last = end.position;
        for name in obsolete {
            disk.remove_file(&path.join(name)).await?;
        }
        let spares = Spares::find(disk.clone(), path.clone(), settings.file_bytes, settings.spare_files).await?;
        let generation_next = generation_next.max(spares.number_next());
        let mut log = Self { directory, path, settings, spares, files, end, synced_index: 0, generation_next };
        let trusted_index = trusted_index.map_or(last.index, |trusted| trusted.clamp(log.active().header.base.index, last.index));
        if trusted_index < last.index {
            let cut_epoch = log.cut_epoch();
            log.cut_after(trusted_index, cut_epoch).await?;
        } else if stale {
            // Frames after the torn one may be valid. They must never become part of the log again.
            let cut_epoch = log.cut_epoch();
            log.rewrite_last_file(last.index, cut_epoch).await?;
        }
        // After a kill or a failed sync, the page cache may hold frames and directory entries that were never synced. Rewriting
        // the frames marks their pages dirty, so that the sync below really writes them.
        log.write_again_above(recorded_sync_index).await?;
        disk.sync_directory(&log.path).await?;
        log.sync().await?;
        log.spares.record_length(log.active().length);
        tracing::debug!(log = %log.path.display(), last = log.last().index, scanned = last.index, stale, "opened a log");
        Ok(log)
    }

    /// The last batch, or the base if the log is empty.
    pub fn last(&self) -> Position {
        self.end.position
    }

    /// The last batch with its catalog time and marks (L7).
    pub fn end(&self) -> Base {
        self.end
    }

    /// The last trimmed batch.
    pub fn base(&self) -> Position {
        self.files.front().map_or_default(|file| file.header.base)
    }

    /// The index of the last trimmed batch.
    pub fn base_index(&self) -> u64 {
        self.base().index
    }

    /// The highest index that is durable here.
    pub fn synced_index(&self) -> u64 {
        self.synced_index
    }

    /// The epoch of the last truncation that the log records, or 0.
    pub fn cut_epoch(&self) -> u64 {
        self.files.iter().map(|file| file.header.cut_epoch).max().unwrap_or(0)
    }

    /// Appends batches. They are not durable before [`ZoneLog::sync`]. After an error the log must be reopened.
    pub async fn append(&mut self, batches: &[Arc<Batch>]) -> io::Result<()> {
        let mut pieces: Vec<Bytes> = Vec::with_capacity(batches.len() * 3);
        let mut pieces_start = self.active().end;
        for batch in batches {
            if !batch.follows(self.last()) && holds(Rule::L1) {
                let index = batch.position.index;
                let last = self.last().index;
                return Err(io::Error::other(format!("batch {index} does not follow batch {last} of this zone's log (L1)")));
            }
            let length = batch.frame_length();
            if self.needs_room(length) {
                self.write_pieces(pieces_start, &mut pieces).await?;
                self.make_room(length).await?;
                pieces_start = self.active().end;
            }
            let synced_index = self.synced_index;
            let active = self.active_mut();
            pieces.extend(batch.frame(&active.header, synced_index));
            active.starts.push((active.end / FRAME_ALIGNMENT) as u32);
            active.end += length;
            self.end = Base::of_batch(batch);
        }
        self.write_pieces(pieces_start, &mut pieces).await
    }

    /// Syncs the appended batches and returns the highest durable index. After an error, the state of everything written since
    /// the last sync is unknown, and the log must be reopened.
    pub async fn sync(&mut self) -> io::Result<u64> {
        let file = self.active().file.clone();
        if holds(Rule::Sync) {
            file.sync_data().await?;
        }
        if holds(Rule::L6) {
            self.directory.check_linked(&*file).await?;
        }
        self.synced_index = self.last().index;
        Ok(self.synced_index)
    }

    /// The position of the batch with this index, or `None` if the log does not cover it.
    pub async fn position_at(&self, index: u64) -> Result<Option<Position>, OpenError> {
        if index == self.last().index {
            return Ok(Some(self.last()));
        }
        if let Some(file) = self.files.iter().find(|file| file.header.base.index == index) {
            return Ok(Some(file.header.base));
        }
        if index <= self.base_index() {
            return Ok(None);
        }
        Ok(self.read(index, 1).await?.first().map(|batch| batch.position))
    }

    /// Reads about `bytes_max` of batches starting at `from`, and at least one if any exists. Fails with [`OpenError::Trimmed`]
    /// if the log starts later.
    pub async fn read(&self, from: u64, bytes_max: u64) -> Result<Vec<Arc<Batch>>, OpenError> {
        read_batches(&self.files, from, bytes_max).await
    }

    /// Durably truncates everything after `index`, because a divergent log won in `epoch` (L3).
    pub async fn cut_after(&mut self, index: u64, epoch: u64) -> Result<(), OpenError> {
        if index >= self.last().index {
            return Ok(());
        }
        let position =
            self.position_at(index).await?.ok_or_else(|| corruption("log", 0, "cannot truncate before the start of the log"))?;
        let kept_batch = match self.read(index, 1).await {
            Ok(batches) => batches.into_iter().next(),
            Err(OpenError::Trimmed { .. }) => None,
            Err(error) => return Err(error),
        };
        // Delete whole files first, newest first, so that a crash always leaves a valid log.
        while self.files.len() > 1 && self.active().header.base.index >= index {
            if let Some(file) = self.files.pop_back() {
                self.directory.disk().remove_file(&self.path.join(&file.name)).await?;
            }
        }
        self.directory.disk().sync_directory(&self.path).await?;
        let active = self.active_mut();
        let kept_frames = usize::try_from(index - active.header.base.index).unwrap_or(usize::MAX);
        active.end = active.starts.get(kept_frames).map_or(active.end, |start| u64::from(*start) * FRAME_ALIGNMENT);
        active.starts.truncate(kept_frames);
        let kept_end = kept_batch.map_or(Base::of_file(&self.active().header), |batch| Base::of_batch(&batch));
        self.end = Base { position, ..kept_end };
        self.rewrite_last_file(index, epoch.max(self.cut_epoch())).await?;
        self.sync().await?;
        Ok(())
    }

    /// Discards the files whose batches are all at or below `index`. The newest file always stays.
    pub async fn trim(&mut self, index: u64) -> io::Result<()> {
        let mut trimmed = false;
        while self.files.get(1).is_some_and(|next| next.header.base.index <= index) {
            if let Some(file) = self.files.pop_front() {
                let reusable = (file.length >= self.settings.file_bytes).then_some(file.header.generation);
                self.spares.recycle(&self.path.join(&file.name), reusable).await?;
                trimmed = true;
            }
        }
        if trimmed {
            self.directory.disk().sync_directory(&self.path).await?;
        }
        Ok(())
    }

    /// The spare files. The caller runs [`Spares::run`] alongside the log.
    pub fn spares(&self) -> Arc<Spares> {
        self.spares.clone()
    }

    async fn write_again_above(&self, index: u64) -> io::Result<()> {
        let active = self.active();
        let first = usize::try_from(index.saturating_sub(active.header.base.index)).unwrap_or(usize::MAX);
        let Some(start) = active.starts.get(first) else { return Ok(()) };
        let mut offset = u64::from(*start) * FRAME_ALIGNMENT;
        while offset < active.end {
            let length = usize::try_from(active.end - offset).unwrap_or(REWRITE_BYTES).min(REWRITE_BYTES);
            let bytes = active.file.read_at(offset, length).await?;
            if bytes.is_empty() {
                break;
            }
            let read_length = bytes.len() as u64;
            active.file.write_at(offset, &[bytes]).await?;
            offset += read_length;
        }
        Ok(())
    }

    fn active(&self) -> &LogFile {
        self.files.back().unwrap_or_else(|| unreachable!("a log has at least one file"))
    }

    fn active_mut(&mut self) -> &mut LogFile {
        self.files.back_mut().unwrap_or_else(|| unreachable!("a log has at least one file"))
    }

    /// Writes frames at the end of the active file, padded with zeros to a block boundary. A partial write to an uncached block,
    /// as in a recycled file, would make the append wait for a read from the disk.
    async fn write_pieces(&self, offset: u64, pieces: &mut Vec<Bytes>) -> io::Result<()> {
        if !pieces.is_empty() {
            let active = self.active();
            let block_end = active.end.next_multiple_of(BLOCK_BYTES).min(active.length);
            pieces.push(Bytes::from_static(&ZEROS[..block_end.saturating_sub(active.end) as usize]));
            active.file.write_at(offset, pieces).await?;
            pieces.clear();
        }
        Ok(())
    }

    /// Whether to make room for a frame. A file grows half a step early, so that deletions can still be logged on a full disk.
    fn needs_room(&self, frame_bytes: u64) -> bool {
        let end = self.active().end + frame_bytes;
        let wanted = (end + self.settings.preallocation().step_bytes() / 2).min(self.settings.file_bytes);
        wanted.max(end) > self.active().length
    }

    /// Extends the active file or starts the next one. Files stay small on a disk that is short of space, because only whole
    /// files are trimmed.
    async fn make_room(&mut self, frame_bytes: u64) -> io::Result<()> {
        let preallocation = self.settings.preallocation();
        let free = self.spares.free_bytes().await?;
        let active = self.active();
        let end = active.end + frame_bytes;
        let step = preallocation.step_bytes();
        let frame_fits = end <= active.length;
        if frame_fits && free < 2 * step {
            return Ok(());
        }
        let limit = if preallocation.is_short(free) { step } else { self.settings.file_bytes };
        if end > limit && !active.starts.is_empty() {
            let length = preallocation.length(FILE_HEADER_LENGTH + frame_bytes, active.length, free);
            self.sync().await?;
            self.rotate(length).await?;
        }
        // A spare file may be too short for the frame too.
        if self.needs_room(frame_bytes) {
            let active = self.active_mut();
            let length = preallocation.length(active.end + frame_bytes, active.length, free);
            match extend(&*active.file, active.length, length).await {
                Ok(()) => active.length = length,
                // A quota can fail the extension although the disk has free space. The frame still fits.
                Err(_) if active.end + frame_bytes <= active.length => {}
                Err(error) => return Err(error),
            }
        }
        self.spares.record_length(self.active().length);
        Ok(())
    }

    async fn rotate(&mut self, length: u64) -> io::Result<()> {
        let header = FileHeader {
            generation: self.generation_next,
            nonce: self.settings.nonce(self.generation_next),
            base: self.last(),
            base_time_ms: self.end.time_ms,
            base_marks: self.end.marks,
            ..self.active().header
        };
        self.generation_next += 1;
        let file = new_file(&**self.directory.disk(), &self.path, &self.spares, length, header).await?;
        self.files.push_back(file);
        Ok(())
    }

    /// Replaces the newest file with a copy of its frames up to `index`, under a new generation.
    async fn rewrite_last_file(&mut self, index: u64, cut_epoch: u64) -> Result<(), OpenError> {
        let base = self.active().header.base;
        let kept = if index > base.index { self.read(base.index + 1, u64::MAX).await? } else { Vec::new() };
        let old = self.active().name.clone();
        let generation = self.generation_next;
        let header = FileHeader { generation, nonce: self.settings.nonce(generation), cut_epoch, ..self.active().header };
        self.generation_next += 1;
        let disk = self.directory.disk().clone();
        let temporary = self.path.join(format!("{}.new", file_name(header.generation)));
        let file = disk.open(&temporary, OpenMode::CreateNew).await?;
        let mut copy = LogFile {
            name: file_name(header.generation),
            header,
            file,
            starts: Vec::new(),
            end: FILE_HEADER_LENGTH,
            length: self.active().length.min(self.settings.file_bytes).max(self.active().end),
        };
        extend(&*copy.file, 0, copy.length).await?;
        copy.file.write_at(0, &[header.encode()]).await?;
        for batch in &kept {
            copy.starts.push((copy.end / FRAME_ALIGNMENT) as u32);
            // The copy is synced before it is renamed, so every frame may record all of them as synced (L5).
            copy.file.write_at(copy.end, &batch.frame(&header, index)).await?;
            copy.end += batch.frame_length();
        }
        copy.file.sync_data().await?;
        // Both files are valid, so a crash may leave either or both. If both exist, the newer one is used.
        disk.rename(&temporary, &self.path.join(&copy.name)).await?;
        disk.sync_directory(&self.path).await?;
        disk.remove_file(&self.path.join(&old)).await?;
        disk.sync_directory(&self.path).await?;
        if let Some(active) = self.files.back_mut() {
            *active = copy;
        }
        Ok(())
    }
}

async fn read_batches(files: &VecDeque<LogFile>, from: u64, bytes_max: u64) -> Result<Vec<Arc<Batch>>, OpenError> {
    let mut batches = Vec::new();
    let base = files.front().map_or(0, |file| file.header.base.index);
    if from <= base {
        return Err(OpenError::Trimmed { from, base });
    }
    let mut bytes = 0;
    for file in files {
        let first = file.header.base.index + 1;
        let skip = usize::try_from(from.saturating_sub(first)).unwrap_or(usize::MAX);
        for (number, start) in file.starts.iter().enumerate().skip(skip) {
            if !batches.is_empty() && bytes >= bytes_max {
                return Ok(batches);
            }
            let offset = u64::from(*start) * FRAME_ALIGNMENT;
            let batch = read_frame(file, offset).await?;
            if batch.position.index != first + number as u64 {
                return Err(corruption(&file.name, offset, "the frame holds the wrong batch").into());
            }
            bytes += batch.frame_length();
            batches.push(Arc::new(batch));
        }
    }
    Ok(batches)
}

/// Reads and verifies the batch in the frame at `offset`.
async fn read_frame(file: &LogFile, offset: u64) -> Result<Batch, OpenError> {
    let header = file.file.read_at(offset, FRAME_HEADER_LENGTH).await?;
    let header = FrameHeader::decode(&header, file.header.nonce).filter(|header| header.generation == file.header.generation);
    let Some(header) = header else {
        return Err(corruption(&file.name, offset, "the frame's header cannot be read").into());
    };
    let encoded = file.file.read_at(offset + FRAME_HEADER_LENGTH as u64, header.batch_length as usize).await?;
    Batch::decode(&encoded).map_err(|error| corruption(&file.name, offset, &error.to_string()).into())
}

fn corruption(file: &str, offset: u64, what: &str) -> Corruption {
    Corruption { file: file.to_owned(), offset, what: what.to_owned() }
}

async fn new_file(
    disk: &dyn Disk,
    path: &std::path::Path,
    spares: &Spares,
    length: u64,
    header: FileHeader,
) -> io::Result<LogFile> {
    let name = file_name(header.generation);
    let target = path.join(&name);
    let (file, length) = if let Some(spare) = spares.take() {
        let file = disk.open(&spare, OpenMode::Write).await?;
        let length = file.metadata().await?.length;
        // Write the header first, so that the file never shows an older generation's contents under its new name.
        file.write_at(0, &[header.encode()]).await?;
        file.sync_data().await?;
        disk.rename(&spare, &target).await?;
        (file, length)
    } else {
        let temporary = path.join(format!("{name}.new"));
        let file = disk.open(&temporary, OpenMode::CreateNew).await?;
        extend(&*file, 0, length).await?;
        file.write_at(0, &[header.encode()]).await?;
        file.sync_data().await?;
        disk.rename(&temporary, &target).await?;
        (file, length)
    };
    if holds(Rule::SyncNames) {
        disk.sync_directory(path).await?;
    }
    Ok(LogFile { name, header, file, starts: Vec::new(), end: FILE_HEADER_LENGTH, length })
}

#[cfg(test)]
#[path = "zone_log_tests.rs"]
mod tests;
