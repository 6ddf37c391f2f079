//! The on-disk engine: the LSM tree of the `lsm-tree` crate, without a write-ahead log.
//!
//! Batches go into a memtable. When it is full, or on `persist`, it is sealed between two batches and flushed to new files, which
//! one atomic manifest update adds to the store. A crash therefore leaves a prefix of the batches. The position of the last batch
//! is written as a separate row just before sealing, so it adds no cost to `apply`.
//!
//! | module | job |
//! |---|---|
//! | [`background`] | flushes and compacts in a background thread |
//! | [`tombstones`] | compacts tombstones away |
//! | [`idle_compaction`] | merges sorted runs while the store is idle |
//! | [`reclaiming`] | reclaims the space of deleted values while the store is idle |
//! | [`gaps`] | caches key ranges that are known to be empty |
//! | [`leftovers`] | deletes the files of failed flushes and compactions |
//! | [`scrub`] | verifies all files periodically, to find corruption early |
//! | [`free_space`] | limits how many large values a compaction rewrites on a full disk |
//! | [`view`] | opens a store without changing its files |
//!
//! Values of at least [`LsmTreeOptions::separation_bytes`] are stored in blob files, so compactions and scans of other tables do
//! not touch them.
//!
//! Two properties of the library shape this file:
//!
//! * This module assigns sequence numbers, but the library draws from the same counter whenever it changes its manifest. It then
//!   raises its own "visible" counter, even past a half-inserted batch. This module ignores that counter and uses
//!   [`Views::visible`], which advances only between batches.
//! * A read finds its manifest version by sequence number, and panics if that version was released. Every read therefore
//!   registers in [`Views::open`] first, and the lowest number there limits what is released.

use std::{
    collections::BTreeMap,
    fs::{File, TryLockError},
    io,
    ops::Bound,
    panic::{AssertUnwindSafe, catch_unwind},
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    thread::JoinHandle,
    time::Duration,
};

use ::lsm_tree::{
    AbstractTree, AnyTree, Cache, Config, DescriptorTable, Guard, InternalValue, KvSeparationOptions, Memtable, SeqNo,
    SequenceNumberCounter, Slice, ValueType,
};
use bytes::Bytes;
use free_space::CompactionLimit;
use gaps::{COPY_BELOW, Gaps};
use parking_lot::{Condvar, Mutex, MutexGuard};

use super::{
    ForwardRows, KeyValue, KeyValueEngine, KeyValueError, Position, Rows, Snapshot, Statistics, Table, Write, check_batch,
    is_empty_range, manifest,
};

mod background;
mod free_space;
mod gaps;
mod idle_compaction;
mod leftovers;
mod reclaiming;
mod scrub;
mod strays;
mod tombstones;
mod view;

/// The key of the row that holds the applied position. No table has this first byte.
const POSITION_KEY: [u8; 1] = [u8::MAX];

/// The key of a sentinel row that sorts first, as the position row sorts last. All later writes then overlap the last level,
/// which the library requires before it merges them down. No table has this first byte.
const FIRST_KEY: [u8; 1] = [u8::MIN];

/// How long a waiting thread sleeps before it checks again.
const WAIT: Duration = Duration::from_millis(50);

/// Bytes reserved for deletions on each zone's disk: enough to flush the memtables of three zones and do some compaction. Neither
/// client writes nor optional compactions may use them.
pub const DELETION_RESERVE_BYTES: u64 = 256 << 20;

/// The limits of an engine.
#[derive(Clone, Debug)]
pub struct LsmTreeOptions {
    /// Bytes of the cache for blocks and large values, shared by all stores of the engine.
    pub cache_bytes: u64,
    /// Bytes that a memtable holds before it is flushed. A store holds up to `1 + sealed_memtables` times this, plus one batch.
    pub memtable_bytes: u64,
    /// Deletions that a memtable holds before it is flushed, regardless of their size. Listings have to step over them.
    pub deletions_max: usize,
    /// Tombstones above the last level are compacted away once they exceed both this number and one per sixteen rows.
    pub tombstones_min: u64,
    /// How many sealed memtables may wait for a flush before `apply` blocks.
    pub sealed_memtables: usize,
    /// How many level-0 runs may exist before `apply` and `persist` wait for compaction.
    pub overlapping_runs: usize,
    /// Files that a store keeps open.
    pub open_files: usize,
    /// Values of at least this many bytes are stored in blob files.
    pub separation_bytes: u32,
    /// The size of a table file in bytes. Readers wait while the last file of a compaction is synced, so smaller files mean
    /// shorter waits.
    pub table_file_bytes: u64,
    /// A store is idle after this long without a flush. Its sorted runs are then merged.
    pub idle_after: Duration,
    /// The delay between opening a store and its first scrub.
    pub scrub_after: Duration,
    /// The interval between the end of one scrub and the start of the next.
    pub scrub_interval: Duration,
    /// The scrub rate of each store.
    pub scrub_bytes_per_second: u32,
    /// Returns the free bytes on the disk of a directory.
    pub free_bytes: fn(&Path) -> io::Result<u64>,
}

impl Default for LsmTreeOptions {
    fn default() -> Self {
        Self {
            cache_bytes: 256 << 20,
            memtable_bytes: 32 << 20,
            deletions_max: 32 << 10,
            tombstones_min: 64 << 10,
            sealed_memtables: 2,
            overlapping_runs: 20,
            open_files: 192,
            separation_bytes: 1024,
            table_file_bytes: 16 << 20,
            idle_after: Duration::from_secs(10),
            scrub_after: Duration::from_mins(5),
            scrub_interval: Duration::from_hours(24),
            scrub_bytes_per_second: 4 << 20,
            free_bytes: free_space::free_bytes,
        }
    }
}

/// Opens stores that share one cache.
pub struct LsmTreeEngine {
    options: LsmTreeOptions,
    cache: Arc<Cache>,
    /// Whether any of its stores has run out of disk space.
    met_full_disk: Arc<AtomicBool>,
}

impl LsmTreeEngine {
    /// An engine with these limits.
    pub fn new(options: LsmTreeOptions) -> Self {
        Self { cache: Arc::new(Cache::with_capacity_bytes(options.cache_bytes)), options, met_full_disk: Arc::default() }
    }
}

impl KeyValueEngine for LsmTreeEngine {
    fn open(&self, directory: &Path) -> Result<Arc<dyn KeyValue>, KeyValueError> {
        strays::move_all_aside(directory);
        Ok(Arc::new(LsmTreeStore::open(self, directory)?))
    }
}

/// What readers can see, and which versions they hold.
struct Views {
    /// Reads see the rows whose sequence number is below this.
    visible: u64,
    /// The position of the last batch below `visible`.
    applied: Option<Position>,
    /// How many readers there are at each sequence number.
    open: BTreeMap<u64, usize>,
}

/// State that only the holder of the apply lock, [`StoreInner::writer`], changes.
struct Writer {
    /// The tree's active memtable. Inserting through the tree would take its manifest lock for each row, and that lock is held
    /// during the syncs of a flush or compaction. Only [`StoreInner::seal`] replaces the memtable.
    memtable: Arc<Memtable>,
    /// The position of the last batch in the tree.
    applied: Option<Position>,
    /// Whether a batch was applied since the memtable was last sealed.
    dirty: bool,
    /// Deletions in the active memtable.
    deletions: usize,
}

/// Requests to the background thread, and its status.
#[derive(Default)]
struct Background {
    /// Whether the thread has been asked to check for work.
    wanted: bool,
    stop: bool,
    /// The last error, until the work succeeds again.
    failure: Option<background::Failure>,
}

struct StoreInner {
    /// The tree's directory, inside the store's directory.
    directory: PathBuf,
    options: LsmTreeOptions,
    tree: AnyTree,
    sequence: SequenceNumberCounter,
    writer: Mutex<Writer>,
    /// Held during compaction.
    merging: Mutex<()>,
    views: Mutex<Views>,
    /// No other lock is taken while this one is held.
    gaps: Mutex<Gaps>,
    /// The number of seeks across all runs.
    seeks: AtomicU64,
    /// Whether a flush or compaction has failed since unreferenced files were last deleted.
    has_leftovers: AtomicBool,
    /// The last corruption found. No other lock is taken while this one is held.
    corruption: Mutex<Option<scrub::Corruption>>,
    compaction_limit: CompactionLimit,
    background: Mutex<Background>,
    changed: Condvar,
    /// Locked for as long as the files are in use.
    _lock: File,
}

/// A store of this engine. Dropping it stops the background threads but persists nothing.
pub struct LsmTreeStore {
    inner: Arc<StoreInner>,
    threads: Vec<JoinHandle<()>>,
}

impl LsmTreeStore {
    fn open(engine: &LsmTreeEngine, directory: &Path) -> Result<Self, KeyValueError> {
        let mut store = Self::without_threads(engine, directory)?;
        for (name, work) in [("keyvalue-merge", StoreInner::work as fn(&StoreInner)), ("keyvalue-scrub", StoreInner::scrub)] {
            let inner = store.inner.clone();
            let thread = cairn_jobs::spawn_essential_thread(name, move || work(&inner));
            store.threads.push(thread.map_err(|source| KeyValueError::io(directory, source))?);
        }
        Ok(store)
    }

    fn without_threads(engine: &LsmTreeEngine, directory: &Path) -> Result<Self, KeyValueError> {
        let io_error = |source| KeyValueError::io(directory, source);
        // Never create the parents: a zone that was moved away must find its path free when it is moved back.
        match std::fs::create_dir(directory) {
            Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists => {}
            made => made.map_err(io_error)?,
        }
        let lock = lock(directory)?;
        let tree_directory = directory.join("tree");
        manifest::check(&tree_directory)?;

        let sequence = SequenceNumberCounter::new(0);
        let unused_visible = SequenceNumberCounter::new(0);
        let compaction_limit = CompactionLimit::new(engine, &tree_directory);
        // Any blob file that is a quarter garbage may be rewritten during compaction. The library's default rewrites only the
        // oldest files. For large values, that gave a space amplification of 3.4 instead of 1.9, and a write amplification of 1.0
        // instead of 1.26.
        let separation = KvSeparationOptions::default()
            .separation_threshold(engine.options.separation_bytes)
            .age_cutoff(compaction_limit.fraction());
        let config = Config::new(&tree_directory, sequence.clone(), unused_visible)
            .use_cache(engine.cache.clone())
            // Each store has its own descriptor table, because descriptors left open by a closed store would prevent unmounting
            // its disk.
            .use_descriptor_table(Some(Arc::new(DescriptorTable::new(engine.options.open_files))))
            .with_kv_separation(Some(separation));
        let (tree, visible, applied) = guarded(&tree_directory, || {
            let tree = config.open()?;
            // Sequence number 0 is never visible to any read, so the first batch gets 1.
            let visible = tree.get_highest_seqno().map_or(1, |highest| highest + 1);
            let position = tree.get(POSITION_KEY, visible)?;
            Ok((tree, visible, position))
        })?;
        let malformed = || KeyValueError::corrupt(&tree_directory, "the position row is malformed");
        let applied = applied.map(|position| Position::decode(&position).ok_or_else(malformed)).transpose()?;
        sequence.set(visible);
        // The library does not sync the blob directory when it creates it.
        sync_directory(&tree_directory)?;
        sync_directory(directory)?;

        let memtable = tree.active_memtable();
        let inner = Arc::new(StoreInner {
            directory: tree_directory,
            options: engine.options.clone(),
            tree,
            sequence,
            writer: Mutex::new(Writer { memtable, applied, dirty: false, deletions: 0 }),
            merging: Mutex::new(()),
            views: Mutex::new(Views { visible, applied, open: BTreeMap::new() }),
            gaps: Mutex::default(),
            seeks: AtomicU64::new(0),
            has_leftovers: AtomicBool::new(false),
            corruption: Mutex::new(None),
            compaction_limit,
            background: Mutex::new(Background { wanted: true, ..Background::default() }),
            changed: Condvar::new(),
            _lock: lock,
        });
        Ok(Self { inner, threads: Vec::new() })
    }
}

impl Drop for LsmTreeStore {
    fn drop(&mut self) {
        self.inner.background.lock().stop = true;
        self.inner.changed.notify_all();
        for thread in self.threads.drain(..) {
            // The thread catches the library's panics, so there is nothing to propagate.
            let _ = thread.join();
        }
    }
}

fn lock(directory: &Path) -> Result<File, KeyValueError> {
    let file = directory.join("lock");
    let io_error = |source| KeyValueError::io(&file, source);
    let opened = File::options().create(true).truncate(false).write(true).open(&file).map_err(io_error)?;
    match opened.try_lock() {
        Ok(()) => Ok(opened),
        Err(TryLockError::WouldBlock) => Err(KeyValueError::InUse { directory: directory.to_owned() }),
        Err(TryLockError::Error(source)) => Err(io_error(source)),
    }
}

fn sync_directory(directory: &Path) -> Result<(), KeyValueError> {
    File::open(directory).and_then(|opened| opened.sync_all()).map_err(|source| KeyValueError::io(directory, source))
}

/// Calls the library and converts its errors and panics to [`KeyValueError`].
///
/// The library panics in some states that only corrupt files can cause, such as a reference to a missing value. After a panic
/// under one of its locks, it panics on every further call.
fn guarded<Output>(directory: &Path, call: impl FnOnce() -> Result<Output, ::lsm_tree::Error>) -> Result<Output, KeyValueError> {
    caught(directory, call).map_err(|error| located(directory, error))
}

/// Like [`guarded`], but does not search for the corrupt file.
fn caught<Output>(directory: &Path, call: impl FnOnce() -> Result<Output, ::lsm_tree::Error>) -> Result<Output, KeyValueError> {
    match catch_unwind(AssertUnwindSafe(call)) {
        Ok(Ok(output)) => Ok(output),
        Ok(Err(error)) => Err(translate(directory, error)),
        Err(panic) => Err(KeyValueError::corrupt(directory, cairn_jobs::describe_panic(panic.as_ref()))),
    }
}

/// If the error is corruption, identifies the file. This may read the whole store.
fn located(directory: &Path, error: KeyValueError) -> KeyValueError {
    match error {
        KeyValueError::Corrupt { .. } => manifest::locate_corruption(directory).unwrap_or(error),
        other => other,
    }
}

fn translate(directory: &Path, error: ::lsm_tree::Error) -> KeyValueError {
    match error {
        ::lsm_tree::Error::Io(source) => match source.kind() {
            // A missing or truncated file, or a seek before its start, is corruption and not a system failure.
            io::ErrorKind::NotFound | io::ErrorKind::UnexpectedEof | io::ErrorKind::InvalidData | io::ErrorKind::InvalidInput => {
                KeyValueError::corrupt(directory, source.to_string())
            }
            _ => KeyValueError::Io { file: directory.to_owned(), source },
        },
        error => KeyValueError::corrupt(directory, error.to_string()),
    }
}

/// The smallest key that sorts after `key`.
fn key_after(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}

/// The key under which the library stores a row.
fn stored_key(table: Table, key: &[u8]) -> Vec<u8> {
    let mut stored = Vec::with_capacity(1 + key.len());
    stored.push(table.number());
    stored.extend_from_slice(key);
    stored
}

fn to_bytes(value: Slice) -> Bytes {
    if value.len() < COPY_BELOW { Bytes::copy_from_slice(&value) } else { Bytes::from_owner(value) }
}

impl StoreInner {
    /// Registers a reader at the current visible sequence number.
    fn open_view(&self) -> (u64, Option<Position>) {
        let mut views = self.views.lock();
        let visible = views.visible;
        *views.open.entry(visible).or_default() += 1;
        (visible, views.applied)
    }

    fn close_view(&self, visible: u64) {
        let mut views = self.views.lock();
        if let Some(count) = views.open.get_mut(&visible) {
            *count -= 1;
            if *count == 0 {
                views.open.remove(&visible);
            }
        }
    }

    /// The lowest sequence number that a current or future read can use. The library may release what was superseded before it.
    fn released(&self) -> u64 {
        let views = self.views.lock();
        views.open.keys().next().map_or(views.visible, |lowest| views.visible.min(*lowest))
    }

    /// Switches new readers to the newest manifest version, so that the older one can be released. The apply lock ensures that no
    /// batch is half inserted below the number that becomes visible.
    fn show_newest(&self) {
        let writer = self.writer.lock();
        self.views.lock().visible = self.sequence.get();
        drop(writer);
    }

    /// Seals the memtable between two batches, unless it is empty.
    fn seal(&self, writer: &mut MutexGuard<'_, Writer>) -> Result<(), KeyValueError> {
        if writer.dirty
            && let Some(applied) = writer.applied
        {
            guarded(&self.directory, || {
                let sequence = self.sequence.next();
                let row = |key, value: &[u8]| InternalValue::from_components(key, value, sequence, ValueType::Value);
                writer.memtable.insert(row(FIRST_KEY, &[]));
                writer.memtable.insert(row(POSITION_KEY, &applied.encode()));
                self.tree.rotate_memtable();
                writer.memtable = self.tree.active_memtable();
                Ok(())
            })?;
            writer.dirty = false;
            writer.deletions = 0;
        }
        Ok(())
    }

    /// Flushes all sealed memtables.
    fn flush(&self) -> Result<(), KeyValueError> {
        let flushed = self.writing_files(|| {
            let lock = self.tree.get_flush_lock();
            self.tree.flush(&lock, self.released())
        })?;
        if flushed.is_some() {
            // Cairn does not rely on the library to sync the directory of the blob files.
            sync_directory(&self.directory.join("blobs"))?;
            self.show_newest();
        }
        Ok(())
    }

    fn get(&self, table: Table, key: &[u8], visible: u64) -> Result<Option<Bytes>, KeyValueError> {
        Ok(self.reading(|| self.tree.get(stored_key(table, key), visible))?.map(to_bytes))
    }
}

impl KeyValue for LsmTreeStore {
    fn applied(&self) -> Option<Position> {
        self.inner.views.lock().applied
    }

    fn apply(&self, writes: &[Write], applied: Position) -> Result<(), KeyValueError> {
        let inner = &self.inner;
        let mut writer = inner.writer.lock();
        check_batch(writes, writer.applied, applied)?;
        let memtable_bytes = guarded(&inner.directory, || {
            let sequence = inner.sequence.next();
            // Invalidate first, so that a reader that sees the batch never gets a gap cached before it.
            inner.gaps.lock().written(writes, sequence);
            let mut memtable_bytes = 0;
            for write in writes {
                let row = match write {
                    Write::Put { table, key, value } => {
                        InternalValue::from_components(stored_key(*table, key), &value[..], sequence, ValueType::Value)
                    }
                    Write::Delete { table, key } => InternalValue::new_tombstone(stored_key(*table, key), sequence),
                };
                (_, memtable_bytes) = writer.memtable.insert(row);
            }
            let mut views = inner.views.lock();
            views.visible = sequence + 1;
            views.applied = Some(applied);
            Ok(memtable_bytes)
        })?;
        writer.applied = Some(applied);
        writer.dirty = true;
        writer.deletions += writes.iter().filter(|write| matches!(write, Write::Delete { .. })).count();
        if memtable_bytes >= inner.options.memtable_bytes || writer.deletions >= inner.options.deletions_max {
            inner.seal(&mut writer)?;
            drop(writer);
            inner.wake_background();
            inner.apply_backpressure()?;
        }
        Ok(())
    }

    fn persist(&self) -> Result<Option<Position>, KeyValueError> {
        let inner = &self.inner;
        let applied = {
            let mut writer = inner.writer.lock();
            inner.seal(&mut writer)?;
            writer.applied
        };
        let flushed = inner.flush();
        inner.wake_background();
        flushed?;
        // The batches are durable. If compaction has stalled, a later `apply` reports it.
        if let Err(error) = inner.apply_backpressure() {
            tracing::warn!(directory = %inner.directory.display(), %error, "compaction is behind");
        }
        Ok(applied)
    }

    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, KeyValueError> {
        let (visible, _) = self.inner.open_view();
        let value = self.inner.get(table, key, visible);
        self.inner.close_view(visible);
        value
    }

    fn snapshot(&self) -> Box<dyn Snapshot> {
        let (visible, applied) = self.inner.open_view();
        Box::new(LsmTreeSnapshot { inner: self.inner.clone(), visible, applied })
    }

    fn statistics(&self) -> Statistics {
        let inner = &self.inner;
        let row_counts = inner.row_counts().unwrap_or_default();
        guarded(&inner.directory, || {
            let tree = &inner.tree;
            Ok(Statistics {
                disk_bytes: tree.disk_space(),
                table_files: tree.table_count() as u64,
                rows: row_counts.rows,
                seeks: inner.seeks.load(Ordering::Relaxed),
            })
        })
        .unwrap_or_default()
    }

    fn trouble(&self) -> Option<KeyValueError> {
        if let Some(corruption) = self.inner.repairable_corruption() {
            return Some(corruption);
        }
        self.inner.compaction_limit.has_changed().then_some(KeyValueError::FreeSpaceChanged)
    }

    fn is_corrupt(&self) -> bool {
        self.inner.corruption.lock().is_some()
    }

    fn mark_corrupt(&self) {
        self.inner.record_corruption(&KeyValueError::corrupt(&self.inner.directory, "an earlier check of it has failed"));
    }
}

struct LsmTreeSnapshot {
    inner: Arc<StoreInner>,
    visible: u64,
    applied: Option<Position>,
}

impl Drop for LsmTreeSnapshot {
    fn drop(&mut self) {
        self.inner.close_view(self.visible);
    }
}

impl LsmTreeSnapshot {
    /// Iterates over the rows between these bounds. With `end`, it stops at a sentinel row inserted at that key.
    fn open(&self, bounds: (Bound<Vec<u8>>, Bound<Vec<u8>>), end: Option<Vec<u8>>) -> Result<RangeRows<'_>, KeyValueError> {
        let inner = &self.inner;
        inner.seeks.fetch_add(1, Ordering::Relaxed);
        let stop = end.as_ref().map(|end| {
            let stop = Memtable::new(0);
            stop.insert(InternalValue::from_components(&end[..], [], SeqNo::MAX - 1, ValueType::Value));
            (Arc::new(stop), SeqNo::MAX)
        });
        let rows = guarded(&inner.directory, || Ok(inner.tree.range::<Vec<u8>, _>(bounds, self.visible, stop)))?;
        Ok(RangeRows { inner, rows: Some(rows), end })
    }

    /// Iterates forwards from a key.
    ///
    /// The library seeks to both bounds of a range in every run, first in the index and then in a data block. Omitting the end
    /// bound saves that work, but the iterator would then step over all tombstones beyond the end until it finds a live row. To
    /// stop it, an extra memtable supplies one sentinel row at the end.
    fn forward(&self, table: Table, from: &[u8], to: Bound<&[u8]>) -> ForwardRows<'_> {
        if is_empty_range(Bound::Included(from), to) {
            return Box::new(std::iter::empty());
        }
        let end = match to {
            Bound::Unbounded => vec![table.number() + 1],
            Bound::Excluded(key) => stored_key(table, key),
            Bound::Included(key) => key_after(&stored_key(table, key)),
        };
        match self.open((Bound::Included(stored_key(table, from)), Bound::Unbounded), Some(end)) {
            Ok(rows) => Box::new(rows),
            Err(error) => Box::new(std::iter::once(Err(error))),
        }
    }

    /// Like [`Self::forward`], and caches the gap before the first row.
    fn forward_and_cache(&self, table: Table, from: &[u8], to: Bound<&[u8]>) -> ForwardRows<'_> {
        let search = self.inner.gaps.lock().begin(table, from, self.visible);
        let mut rows = self.forward(table, from, to);
        let Some(search) = search else { return rows };
        let first = rows.next();
        let found = match (&first, to) {
            (Some(Ok((key, value))), _) => Some((key.clone(), Some(value))),
            (Some(Err(_)), _) => None,
            (None, Bound::Included(to) | Bound::Excluded(to)) => Some((Bytes::copy_from_slice(to), None)),
            // The rest of the table is empty, so any key is a valid end for the gap. This one sorts after almost every real key.
            (None, Bound::Unbounded) => Some((Bytes::from_static(&[u8::MAX; 8]), None)),
        };
        self.inner.gaps.lock().end(search, found);
        Box::new(first.into_iter().chain(rows))
    }
}

impl Snapshot for LsmTreeSnapshot {
    fn applied(&self) -> Option<Position> {
        self.applied
    }

    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, KeyValueError> {
        self.inner.get(table, key, self.visible)
    }

    fn range(&self, table: Table, from: Bound<&[u8]>, to: Bound<&[u8]>) -> Rows<'_> {
        // This method skips a cached gap but caches no new one, because every lookup of a missing key would add one.
        let gap = match from {
            Bound::Included(from) => self.inner.gaps.lock().end_of(table, from, self.visible),
            Bound::Excluded(_) | Bound::Unbounded => None,
        };
        let from = gap.as_ref().map_or(from, |(end, _)| Bound::Included(end));
        if is_empty_range(from, to) {
            return Box::new(std::iter::empty());
        }
        let from = match from {
            Bound::Unbounded => Bound::Included(stored_key(table, &[])),
            bound => bound.map(|key| stored_key(table, key)),
        };
        let to = match to {
            Bound::Unbounded => Bound::Excluded(vec![table.number() + 1]),
            bound => bound.map(|key| stored_key(table, key)),
        };
        match self.open((from, to), None) {
            Ok(rows) => Box::new(rows),
            Err(error) => Box::new(std::iter::once(Err(error))),
        }
    }

    fn skip_to(&self, table: Table, from: &[u8], to: Bound<&[u8]>) -> ForwardRows<'_> {
        let known = self.inner.gaps.lock().end_of(table, from, self.visible);
        let (key, value) = match known {
            Some((key, Some(value))) => (key, value),
            Some((end, None)) => return self.forward_and_cache(table, &end, to),
            None => return self.forward_and_cache(table, from, to),
        };
        if is_empty_range(Bound::Included(&key), to) {
            return Box::new(std::iter::empty());
        }
        // The first row is cached. Most callers read only that row and then skip again, so the seek for the rest is lazy.
        let first_key = key.clone();
        let to = to.map(<[u8]>::to_vec);
        let rest = move || self.forward(table, &key_after(&first_key), to.as_ref().map(Vec::as_slice));
        Box::new(std::iter::once(Ok((key, value))).chain(std::iter::once_with(rest).flatten()))
    }
}

type LibraryRows = Box<dyn DoubleEndedIterator<Item = ::lsm_tree::IterGuardImpl> + Send>;

struct RangeRows<'a> {
    inner: &'a StoreInner,
    /// `None` after an error, because the library's iterator cannot continue.
    rows: Option<LibraryRows>,
    /// The key of the sentinel row that ends the iteration.
    end: Option<Vec<u8>>,
}

impl RangeRows<'_> {
    fn step(
        &mut self,
        step: impl FnOnce(&mut LibraryRows) -> Option<::lsm_tree::IterGuardImpl>,
    ) -> Option<Result<(Bytes, Bytes), KeyValueError>> {
        let rows = self.rows.as_mut()?;
        let row = self.inner.reading(|| step(rows).map(Guard::into_inner).transpose());
        match row {
            Ok(Some((key, _))) if self.end.as_deref().is_some_and(|end| *key == *end) => {
                self.rows = None;
                None
            }
            Ok(row) => row.map(|(key, value)| Ok((Bytes::copy_from_slice(&key[1..]), to_bytes(value)))),
            Err(error) => {
                self.rows = None;
                Some(Err(error))
            }
        }
    }
}

impl Iterator for RangeRows<'_> {
    type Item = Result<(Bytes, Bytes), KeyValueError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.step(Iterator::next)
    }
}

impl DoubleEndedIterator for RangeRows<'_> {
    fn next_back(&mut self) -> Option<Self::Item> {
        self.step(DoubleEndedIterator::next_back)
    }
}

#[cfg(test)]
mod tests;
