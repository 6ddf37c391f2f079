//! A key-value engine for the simulated machine: [`ModelEngine`], tied to directories of a [`SimDisk`].
//!
//! A file in each store's directory holds the store's number, so the store is renamed, rolled back and deleted with its
//! directory. As with the real engine, opening makes the directory's contents durable but not its own entry, which is left to the
//! caller. Calls from a dead process fail.
//!
//! A test can corrupt single rows, or make a whole store unreadable. A store reports corruption once a read has met it, and
//! forgets it when it is opened again.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use cairn_catalog::embedded::keyvalue::model::ModelEngine;
use cairn_catalog::embedded::keyvalue::{
    KeyValue, KeyValueEngine, KeyValueError, Position, Rows, Snapshot, Statistics, Table, Write,
};
use parking_lot::Mutex;

use crate::sim_disk::SimDisk;

/// The file that ties a directory to a store. The real engine has such a file too, so a zone takes it for its own (L15).
pub const FILE: &str = "tree/current";

/// The stores of a simulated machine as one process sees them.
#[derive(Clone)]
pub struct SimEngine {
    disk: SimDisk,
    model: ModelEngine,
    number_next: Arc<AtomicU64>,
    damage: Arc<Mutex<BTreeMap<u64, Arc<Mutex<Damage>>>>>,
    scrubs: bool,
}

/// What is wrong with the files of one store.
#[derive(Default)]
pub struct Damage {
    /// The rows that fail their checksum.
    pub rows: BTreeSet<(Table, Bytes)>,
    /// Whether a read has met one of them since the store was opened.
    pub is_found: bool,
    /// Whether opening and reading fail with an I/O error.
    pub is_unreadable: bool,
}

impl Damage {
    fn check_readable(&self) -> Result<(), KeyValueError> {
        let error = || KeyValueError::Io { file: FILE.into(), source: io::Error::other("input/output error") };
        if self.is_unreadable { Err(error()) } else { Ok(()) }
    }

    /// Fails if this existing row cannot be read.
    fn check_row(&mut self, table: Table, key: &[u8]) -> Result<(), KeyValueError> {
        self.check_readable()?;
        let is_corrupt = self.rows.iter().any(|row| row.0 == table && row.1 == key);
        self.is_found |= is_corrupt;
        if is_corrupt { Err(corrupt()) } else { Ok(()) }
    }

    /// What a read of a key returns, if an intact store has this value.
    fn read(&mut self, table: Table, key: &[u8], value: Option<Bytes>) -> Result<Option<Bytes>, KeyValueError> {
        if value.is_some() { self.check_row(table, key) } else { self.check_readable() }.map(|()| value)
    }
}

impl SimEngine {
    /// An engine without stores for this process.
    #[must_use]
    pub fn new(disk: &SimDisk) -> Self {
        Self { disk: disk.clone(), model: ModelEngine::new(), number_next: Arc::default(), damage: Arc::default(), scrubs: false }
    }

    /// With `scrubs`, the stores that this handle opens report corrupt rows that nothing has read.
    #[must_use]
    pub fn scrubbing(self, scrubs: bool) -> Self {
        Self { scrubs, ..self }
    }

    /// The same stores as the next process sees them; see [`SimDisk::boot`].
    #[must_use]
    pub fn boot(&self, disk: &SimDisk) -> Self {
        Self { disk: disk.clone(), ..self.clone() }
    }

    /// Simulates a kill or power loss. Each store keeps a prefix of its unpersisted batches; `survivors` receives their number
    /// and chooses its length.
    pub fn crash(&self, mut survivors: impl FnMut(usize) -> usize) {
        for number in 0..self.number_next.load(Ordering::Relaxed) {
            let name = name(number);
            let pending = self.model.pending(&name);
            if pending > 0 {
                self.model.crash(&name, survivors(pending));
            }
        }
    }

    /// The number of the store in this directory. No other store ever has it.
    #[must_use]
    pub fn number(&self, directory: &Path) -> Option<u64> {
        std::str::from_utf8(self.disk.backup(directory).get(Path::new(FILE))?).ok()?.parse().ok()
    }

    /// The store in this directory, if there is one. Its reads ignore any damage.
    #[must_use]
    pub fn store(&self, directory: &Path) -> Option<Arc<dyn KeyValue>> {
        self.model.open(&name(self.number(directory)?)).ok()
    }

    /// The damage of the store with this number, for a test to inspect or to change.
    #[must_use]
    pub fn damage(&self, number: u64) -> Arc<Mutex<Damage>> {
        self.damage.lock().entry(number).or_default().clone()
    }

    /// Like [`SimDisk::backup`], but each store among the files is a copy with a future of its own.
    #[must_use]
    pub fn backup(&self, disk: &SimDisk, path: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
        let mut files = disk.backup(path);
        for (_, contents) in files.iter_mut().filter(|(file, _)| file.ends_with(FILE)) {
            let number = self.number_next.fetch_add(1, Ordering::Relaxed);
            self.model.copy(Path::new(&*String::from_utf8_lossy(contents)), &name(number));
            *contents = number.to_string().into_bytes();
        }
        files
    }

    /// The directories below `path` that hold a store.
    #[must_use]
    pub fn directories(&self, path: &Path) -> Vec<PathBuf> {
        let files = self.disk.files(path).into_iter().filter(|(file, _)| file.ends_with(FILE));
        files.filter_map(|(file, _)| file.ancestors().nth(2).map(Path::to_path_buf)).collect()
    }
}

fn name(number: u64) -> PathBuf {
    PathBuf::from(number.to_string())
}

fn dead(directory: &Path) -> KeyValueError {
    KeyValueError::Io { file: directory.to_owned(), source: io::Error::other("the simulated process is dead") }
}

fn corrupt() -> KeyValueError {
    KeyValueError::Corrupt { file: FILE.into(), detail: "checksum mismatch".to_owned() }
}

impl KeyValueEngine for SimEngine {
    fn open(&self, directory: &Path) -> Result<Arc<dyn KeyValue>, KeyValueError> {
        if !self.disk.is_alive() {
            return Err(dead(directory));
        }
        let number = self.number(directory).unwrap_or_else(|| {
            let number = self.number_next.fetch_add(1, Ordering::Relaxed);
            self.disk.write_inside(directory, &BTreeMap::from([(FILE.into(), number.to_string().into_bytes())]));
            number
        });
        let inner = self.model.open(&name(number))?;
        let damage = self.damage(number);
        damage.lock().check_readable()?;
        damage.lock().is_found = false;
        Ok(Arc::new(SimStore { inner, directory: directory.to_owned(), disk: self.disk.clone(), damage, scrubs: self.scrubs }))
    }
}

struct SimStore {
    inner: Arc<dyn KeyValue>,
    directory: PathBuf,
    disk: SimDisk,
    damage: Arc<Mutex<Damage>>,
    scrubs: bool,
}

impl SimStore {
    fn alive(&self) -> Result<(), KeyValueError> {
        if self.disk.is_alive() { Ok(()) } else { Err(dead(&self.directory)) }
    }
}

impl KeyValue for SimStore {
    fn applied(&self) -> Option<Position> {
        self.inner.applied()
    }

    fn apply(&self, writes: &[Write], applied: Position) -> Result<(), KeyValueError> {
        self.alive()?;
        self.inner.apply(writes, applied)
    }

    fn persist(&self) -> Result<Option<Position>, KeyValueError> {
        self.alive()?;
        self.inner.persist()
    }

    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, KeyValueError> {
        self.alive()?;
        self.damage.lock().read(table, key, self.inner.get(table, key)?)
    }

    fn snapshot(&self) -> Box<dyn Snapshot> {
        Box::new(SimSnapshot { inner: self.inner.snapshot(), damage: self.damage.clone() })
    }

    fn statistics(&self) -> Statistics {
        self.inner.statistics()
    }

    fn trouble(&self) -> Option<KeyValueError> {
        let damage = self.damage.lock();
        (damage.is_found || (self.scrubs && !damage.rows.is_empty())).then(corrupt)
    }

    fn mark_corrupt(&self) {
        self.damage.lock().is_found = true;
    }
}

struct SimSnapshot {
    inner: Box<dyn Snapshot>,
    damage: Arc<Mutex<Damage>>,
}

impl Snapshot for SimSnapshot {
    fn applied(&self) -> Option<Position> {
        self.inner.applied()
    }

    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, KeyValueError> {
        self.damage.lock().read(table, key, self.inner.get(table, key)?)
    }

    fn range(&self, table: Table, from: Bound<&[u8]>, to: Bound<&[u8]>) -> Rows<'_> {
        let damage = self.damage.clone();
        let mut has_failed = false;
        Box::new(self.inner.range(table, from, to).filter_map(move |row| {
            if has_failed {
                return None;
            }
            let row = row.and_then(|row| damage.lock().check_row(table, &row.0).map(|()| row));
            has_failed = row.is_err();
            Some(row)
        }))
    }
}
