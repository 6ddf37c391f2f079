//! Reads the segments of a zone's earlier incarnations and of other histories, and never changes them (B13).
//!
//! A segment is identified by its generation and the half of its nonce that locators carry. Only one process ever appends to a
//! generation, so all files with that identity hold the same records, up to their ends.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_disk::{Environment, OpenMode};
use cairn_types::{ChunkId, Incarnation, Locator, StoreId, ZoneIndex};
use futures::future::BoxFuture;
use parking_lot::RwLock;

use super::format::record::RECORD_HEADER_BYTES;
use super::format::{BLOCK_BYTES, Entry, RecordAddress, RecordHeader, RecordState, SegmentHeader};
use super::inspect::{Content, Inspected, inspect};
use super::scan::{entry_of, read_intact, scan};
use super::shared::{Owner, run_blocking, slot_of};
use super::{OpenError, index_file};
use crate::{CopyState, RetiredContents, RetiredCopy, ZoneError};

/// The delay before a search lists a segment again after an error. A failing disk must not slow every search.
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// A set of directories with a zone's old contents. Each has its chunks in a subdirectory `segments`.
pub struct Retired {
    environment: Environment,
    store: StoreId,
    zone: ZoneIndex,
    /// `None` until the first [`Retired::load`].
    loaded: RwLock<Option<Arc<Loaded>>>,
    loading: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct Loaded {
    /// By path, with the inode of the directory.
    files: BTreeMap<PathBuf, (u64, RetiredFile)>,
    /// By generation and tag.
    segments: BTreeMap<(u64, u32), Vec<Arc<Segment>>>,
    signature: Option<u64>,
    index: tokio::sync::Mutex<Index>,
}

#[derive(Default)]
struct Index {
    /// Every live record, by chunk ID. It takes 48 bytes for each, so only a search builds it.
    records: Vec<Record>,
    /// The segments whose records are not in it yet.
    unlisted: Vec<Arc<Segment>>,
    /// When to list the `unlisted` segments, on the monotonic clock.
    due: Duration,
}

/// Where a chunk's record is.
struct Record {
    id: ChunkId,
    segment: Arc<Segment>,
    offset: u64,
    sequence: u64,
}

#[derive(Clone)]
enum RetiredFile {
    /// A spare or recycled file.
    Empty,
    Segment(Arc<Segment>),
    /// It may hold records, of this zone or of another.
    Unreadable,
}

struct Segment {
    path: PathBuf,
    header: SegmentHeader,
    data_end: u64,
}

impl Segment {
    fn tag(&self) -> u32 {
        (self.header.nonce >> 32) as u32
    }
}

impl Retired {
    /// Knows no contents until [`Retired::load`] is called.
    #[must_use]
    pub fn new(environment: Environment, store: StoreId, zone: ZoneIndex) -> Self {
        Self { environment, store, zone, loaded: RwLock::default(), loading: tokio::sync::Mutex::default() }
    }

    /// Replaces the set of directories with `directories`. It inspects only the files that it does not know yet.
    pub async fn load(&self, directories: Vec<PathBuf>) -> io::Result<()> {
        let _loading = self.loading.lock().await;
        let environment = self.environment.clone();
        let Self { store, zone, .. } = *self;
        let before = self.loaded.read().clone();
        if directories.is_empty() {
            *self.loaded.write() = Some(Arc::default());
            return Ok(());
        }
        let work = async move { load(&environment, store, zone, &directories, before.unwrap_or_default()).await };
        *self.loaded.write() = Some(run_blocking(&self.environment, Box::pin(work)).await??);
        Ok(())
    }

    /// The segment files below a directory, in the order of their names.
    #[must_use]
    pub fn files(&self, directory: &Path) -> Vec<PathBuf> {
        let loaded = self.loaded.read().clone().unwrap_or_default();
        loaded.files.keys().filter(|path| path.starts_with(directory)).cloned().collect()
    }

    /// The chunks in one of [`Retired::files`]. `None` if the file may hold others that cannot be listed.
    pub async fn chunks(&self, file: &Path) -> Option<Vec<ChunkId>> {
        let found = self.loaded.read().as_ref()?.files.get(file)?.1.clone();
        match found {
            RetiredFile::Empty => Some(Vec::new()),
            RetiredFile::Unreadable => None,
            RetiredFile::Segment(segment) => {
                let (entries, is_complete) = self.entries(&segment).await.ok()?;
                is_complete.then(|| entries.iter().map(|entry| entry.id).collect())
            }
        }
    }

    /// A segment's live records, and whether that list is complete.
    async fn entries(&self, segment: &Arc<Segment>) -> Result<(Vec<Entry>, bool), OpenError> {
        let disk = self.environment.disk.clone();
        let segment = Arc::clone(segment);
        let work = async move {
            let file = disk.open(&segment.path, OpenMode::Read).await?;
            let length = file.metadata().await?.length;
            let index = index_file::read_header(&*file, length).await?.filter(|index| index.nonce == segment.header.nonce);
            if let Some(index) = index
                && let Some(entries) = index_file::read_entries(&*file, &index).await?
            {
                return Ok((entries, true));
            }
            scan(&*file, &segment.header, length).await.map(|found| (found.entries, found.gaps.is_empty()))
        };
        let (mut entries, is_complete) = run_blocking(&self.environment, Box::pin(work)).await??;
        entries.retain(|entry| entry.state != RecordState::Dead);
        Ok((entries, is_complete))
    }

    /// The files that may hold this record. `None` until the contents are loaded.
    fn holders(&self, address: &RecordAddress) -> Option<Vec<Arc<Segment>>> {
        let loaded = self.loaded.read();
        let segments = loaded.as_ref()?.segments.get(&(address.generation, address.tag)).into_iter().flatten();
        Some(segments.filter(|segment| address.offset < segment.data_end).cloned().collect())
    }

    /// Adds the unlisted segments to the index. It changes the index only at the end, because the caller may drop the future.
    async fn complete(&self, index: &mut Index) {
        if index.unlisted.is_empty() || self.environment.clock.monotonic() < index.due {
            return;
        }
        let mut records = Vec::new();
        let mut unlisted = Vec::new();
        for segment in &index.unlisted {
            match self.entries(segment).await {
                Ok((entries, _)) => {
                    records.extend(entries.iter().map(|entry| Record {
                        id: entry.id,
                        segment: Arc::clone(segment),
                        offset: entry.offset,
                        sequence: entry.sequence,
                    }));
                }
                Err(error) => {
                    tracing::warn!(file = %segment.path.display(), %error, "cannot list a retired segment");
                    unlisted.push(Arc::clone(segment));
                }
            }
        }
        records.append(&mut index.records);
        records.sort_by_key(|record| record.id);
        *index = Index { records, unlisted, due: self.environment.clock.monotonic() + RETRY_DELAY };
    }
}

async fn load(
    environment: &Environment,
    store: StoreId,
    zone: ZoneIndex,
    directories: &[PathBuf],
    before: Arc<Loaded>,
) -> io::Result<Arc<Loaded>> {
    let disk = &environment.disk;
    let mut loaded = Loaded::default();
    let mut hasher = DefaultHasher::new();
    for directory in directories.iter().map(|directory| directory.join("segments")) {
        let names = match disk.read_directory(&directory).await {
            Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => continue,
            names => names?,
        };
        let inode = disk.metadata(&directory).await?.inode;
        for (slot, path) in names.iter().filter_map(|name| Some((slot_of(name)?, directory.join(name)))) {
            let file = match before.files.get(&path).filter(|(known, _)| *known == inode) {
                Some((_, file)) => file.clone(),
                None => inspect_file(environment, store, zone, slot, &path).await.unwrap_or_else(|error| {
                    tracing::warn!(file = %path.display(), %error, "cannot read a retired segment");
                    RetiredFile::Unreadable
                }),
            };
            loaded.files.insert(path, (inode, file));
        }
    }
    for (path, (inode, file)) in &loaded.files {
        (path, inode).hash(&mut hasher);
        if let RetiredFile::Segment(segment) = file {
            loaded.segments.entry((segment.header.generation, segment.tag())).or_default().push(Arc::clone(segment));
        }
    }
    loaded.index.get_mut().unlisted = loaded.segments.values().flatten().cloned().collect();
    loaded.signature = if loaded.files.is_empty() { None } else { Some(hasher.finish()) };
    Ok(if loaded.signature == before.signature { before } else { Arc::new(loaded) })
}

async fn inspect_file(
    environment: &Environment,
    store: StoreId,
    zone: ZoneIndex,
    slot: u32,
    path: &Path,
) -> Result<RetiredFile, OpenError> {
    let file = environment.disk.open(path, OpenMode::Read).await?;
    let header = SegmentHeader::parse_block(&file.read_at(0, BLOCK_BYTES as usize).await?);
    // A file of any incarnation is accepted, so the expected incarnation is the file's own.
    let owner = Owner { store, zone, incarnation: header.map_or(Incarnation(0), |header| header.incarnation) };
    Ok(match inspect(slot, file, owner).await? {
        Inspected::Leftover(_) | Inspected::Spare(..) | Inspected::Retired(..) => RetiredFile::Empty,
        Inspected::Unreadable(..) => RetiredFile::Unreadable,
        Inspected::Live(found) => {
            let data_end = match &found.content {
                Content::Indexed(index, _) => index.offset,
                Content::Scanned(scan, _) => scan.end,
            };
            RetiredFile::Segment(Arc::new(Segment { path: path.to_owned(), header: found.header, data_end }))
        }
    })
}

/// Reads a range of a record. Of several files, it takes the first in which the whole record is intact. It skips a file in which
/// the record is deleted.
async fn read(
    environment: Environment,
    holders: Vec<Arc<Segment>>,
    address: RecordAddress,
    offset: u64,
    length: usize,
) -> Result<Bytes, ZoneError> {
    // Verification only chooses among several files. If no file passes it, the last readable range is returned.
    let verifies = holders.len() > 1;
    let mut result = Err(ZoneError::NotFound);
    for segment in &holders {
        match read_copy(&environment, segment, address, offset, length, verifies).await {
            Ok(Some(CopyRange { bytes, is_verified: true })) => return Ok(bytes),
            Ok(Some(CopyRange { bytes, is_verified: false })) => result = Ok(bytes),
            Err(error) if result.is_err() => result = Err(ZoneError::Corrupt(format!("{}: {error}", segment.path.display()))),
            Ok(None) | Err(_) => {}
        }
    }
    result
}

/// A range of a record in one file.
struct CopyRange {
    bytes: Bytes,
    /// Whether the whole record was read and is intact.
    is_verified: bool,
}

/// Returns `None` if the record in this file is deleted, is another one, or ends before the range does.
async fn read_copy(
    environment: &Environment,
    segment: &Segment,
    address: RecordAddress,
    offset: u64,
    length: usize,
    verifies: bool,
) -> io::Result<Option<CopyRange>> {
    let file = environment.disk.open(&segment.path, OpenMode::Read).await?;
    let header = RecordHeader::parse(&file.read_at(address.offset, RECORD_HEADER_BYTES).await?);
    let mut is_verified = false;
    if let Ok((record, state)) = header {
        let is_other = record.nonce != segment.header.nonce || record.sequence != address.sequence;
        if state == RecordState::Dead || is_other {
            return Ok(None);
        }
        is_verified = verifies && read_intact(&*file, &entry_of(&record, state)).await?.is_some();
    }
    let payload_start = address.offset + RECORD_HEADER_BYTES as u64;
    let bytes = file.read_at(payload_start.saturating_add(offset), length).await?;
    Ok(if bytes.len() == length { Some(CopyRange { bytes, is_verified }) } else { None })
}

impl RetiredContents for Retired {
    fn copy_state(&self, locator: &Locator) -> CopyState {
        let Some(address) = RecordAddress::decode(locator) else { return CopyState::Missing };
        let Some(holders) = self.holders(&address) else { return CopyState::Unavailable };
        if holders.is_empty() { CopyState::Missing } else { CopyState::Retired }
    }

    fn signature(&self) -> Option<u64> {
        self.loaded.read().as_ref()?.signature
    }

    fn read<'a>(&'a self, locator: &'a Locator, offset: u64, length: usize) -> BoxFuture<'a, Result<Bytes, ZoneError>> {
        Box::pin(async move {
            let address = RecordAddress::decode(locator).ok_or(ZoneError::NotFound)?;
            let work = read(self.environment.clone(), self.holders(&address).unwrap_or_default(), address, offset, length);
            run_blocking(&self.environment, Box::pin(work)).await.map_err(|error| ZoneError::Offline(error.to_string()))?
        })
    }

    fn find(&self, id: ChunkId) -> BoxFuture<'_, Result<Vec<RetiredCopy>, ZoneError>> {
        Box::pin(async move {
            let loaded = self.loaded.read().clone().unwrap_or_default();
            let mut index = loaded.index.lock().await;
            self.complete(&mut index).await;
            let records = &index.records;
            let first = records.partition_point(|record| record.id < id);
            let found = records[first..].iter().take_while(|record| record.id == id);
            let copy = |Record { segment, offset, sequence, .. }: &Record| {
                let SegmentHeader { incarnation, generation, .. } = segment.header;
                let address = RecordAddress { incarnation, tag: segment.tag(), generation, offset: *offset, sequence: *sequence };
                // The path ends in `CONTENTS/segments/FILE`.
                let contents = segment.path.ancestors().nth(2).and_then(Path::file_name).unwrap_or_default();
                RetiredCopy { contents: contents.to_string_lossy().into_owned(), locator: address.encode() }
            };
            Ok(found.map(copy).collect())
        })
    }
}
