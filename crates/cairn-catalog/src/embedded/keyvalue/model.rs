//! An in-memory store, for the simulation and as the reference in tests.
//!
//! It keeps every guarantee of [`super`]. Durable data is data that survives [`ModelEngine::crash`], which simulates a kill or
//! power loss.

use std::{
    collections::{BTreeMap, HashMap},
    ops::Bound,
    path::{Path, PathBuf},
    sync::Arc,
};

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};

use super::{
    KeyValue, KeyValueEngine, KeyValueError, Position, Rows, Snapshot, Statistics, Table, Write, check_batch, is_empty_range,
};

type Map = BTreeMap<(Table, Bytes), Bytes>;

/// Rows and the position they belong to.
#[derive(Clone, Debug, Default)]
struct ModelState {
    rows: Arc<Map>,
    applied: Option<Position>,
}

impl ModelState {
    fn apply(&mut self, writes: &[Write], applied: Position) {
        // Copies the rows only if a snapshot still holds them.
        let rows = Arc::make_mut(&mut self.rows);
        for write in writes {
            match write {
                Write::Put { table, key, value } => {
                    rows.insert((*table, key.clone()), value.clone());
                }
                Write::Delete { table, key } => {
                    rows.remove(&(*table, key.clone()));
                }
            }
        }
        self.applied = Some(applied);
    }
}

/// The persisted state, and the batches that a crash may lose.
#[derive(Debug, Default)]
struct Medium {
    persisted: ModelState,
    pending: Vec<(Vec<Write>, Position)>,
}

#[derive(Debug, Default)]
struct Contents {
    medium: Medium,
    current: ModelState,
}

/// The in-memory engine. Each engine has its own directories, which its clones share.
#[derive(Clone, Debug, Default)]
pub struct ModelEngine {
    directories: Arc<Mutex<HashMap<PathBuf, Arc<Model>>>>,
}

impl ModelEngine {
    /// An engine without any store.
    pub fn new() -> Self {
        Self::default()
    }

    /// Simulates a crash of the store in a directory. Only the first `survivors` batches since the last persist are kept.
    /// Existing handles must not be used afterwards; open the directory again.
    pub fn crash(&self, directory: &Path, survivors: usize) {
        let mut directories = self.directories.lock();
        let Some(model) = directories.get(directory) else { return };
        let mut contents = model.contents.write();
        let medium = std::mem::take(&mut contents.medium);
        let mut state = medium.persisted;
        for (writes, applied) in medium.pending.into_iter().take(survivors) {
            state.apply(&writes, applied);
        }
        drop(contents);
        directories.insert(directory.to_owned(), Model::persisted(state));
    }

    /// The number of batches in a directory that a crash could lose.
    pub fn pending(&self, directory: &Path) -> usize {
        self.directories.lock().get(directory).map_or(0, |model| model.contents.read().medium.pending.len())
    }

    /// Copies the store of a directory, with all batches that it has applied.
    pub fn copy(&self, from: &Path, to: &Path) {
        let mut directories = self.directories.lock();
        let Some(state) = directories.get(from).map(|model| model.contents.read().current.clone()) else { return };
        directories.insert(to.to_owned(), Model::persisted(state));
    }
}

impl KeyValueEngine for ModelEngine {
    fn open(&self, directory: &Path) -> Result<Arc<dyn KeyValue>, KeyValueError> {
        Ok(self.directories.lock().entry(directory.to_owned()).or_default().clone())
    }
}

/// One store of the model.
#[derive(Debug, Default)]
pub struct Model {
    contents: RwLock<Contents>,
}

impl Model {
    fn persisted(state: ModelState) -> Arc<Self> {
        let contents = Contents { medium: Medium { persisted: state.clone(), pending: Vec::new() }, current: state };
        Arc::new(Self { contents: RwLock::new(contents) })
    }
}

impl KeyValue for Model {
    fn applied(&self) -> Option<Position> {
        self.contents.read().current.applied
    }

    fn apply(&self, writes: &[Write], applied: Position) -> Result<(), KeyValueError> {
        let mut contents = self.contents.write();
        check_batch(writes, contents.current.applied, applied)?;
        contents.current.apply(writes, applied);
        contents.medium.pending.push((writes.to_vec(), applied));
        Ok(())
    }

    fn persist(&self) -> Result<Option<Position>, KeyValueError> {
        let mut contents = self.contents.write();
        let Contents { medium, .. } = &mut *contents;
        for (writes, applied) in medium.pending.drain(..) {
            medium.persisted.apply(&writes, applied);
        }
        Ok(medium.persisted.applied)
    }

    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, KeyValueError> {
        Ok(self.contents.read().current.get(table, key))
    }

    fn snapshot(&self) -> Box<dyn Snapshot> {
        Box::new(self.contents.read().current.clone())
    }

    fn statistics(&self) -> Statistics {
        Statistics::default()
    }
}

impl ModelState {
    fn get(&self, table: Table, key: &[u8]) -> Option<Bytes> {
        self.rows.get(&(table, Bytes::copy_from_slice(key))).cloned()
    }
}

impl Snapshot for ModelState {
    fn applied(&self) -> Option<Position> {
        self.applied
    }

    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, KeyValueError> {
        Ok(ModelState::get(self, table, key))
    }

    fn range(&self, table: Table, from: Bound<&[u8]>, to: Bound<&[u8]>) -> Rows<'_> {
        if is_empty_range(from, to) {
            return Box::new(std::iter::empty());
        }
        let from = match from {
            Bound::Unbounded => Bound::Included((table, Bytes::new())),
            bound => bound.map(|key| (table, Bytes::copy_from_slice(key))),
        };
        let to = match to {
            // No rows are stored above the highest table, so this bound is valid for any table.
            Bound::Unbounded => Bound::Excluded((Table(table.0 + 1), Bytes::new())),
            bound => bound.map(|key| (table, Bytes::copy_from_slice(key))),
        };
        Box::new(self.rows.range((from, to)).map(|((_, key), value)| Ok((key.clone(), value.clone()))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batch(index: u64) -> (Vec<Write>, Position) {
        let write = Write::Put { table: Table::new(1), key: Bytes::from(vec![index as u8]), value: Bytes::from_static(b"value") };
        (vec![write], Position { index, epoch: 1, checksum: 0 })
    }

    #[test]
    fn conforms() {
        super::super::conformance::conformance(|| Arc::new(Model::default()));
    }

    #[test]
    fn a_crash_keeps_a_prefix() {
        let engine = ModelEngine::new();
        let directory = Path::new("zone");
        let store = engine.open(directory).unwrap();
        for index in 1..=5 {
            let (writes, applied) = batch(index);
            store.apply(&writes, applied).unwrap();
            if index == 2 {
                store.persist().unwrap();
            }
        }
        assert_eq!(engine.pending(directory), 3);
        engine.crash(directory, 1);
        let store = engine.open(directory).unwrap();
        assert_eq!(store.applied().unwrap().index, 3);
        assert!(store.get(Table::new(1), &[3]).unwrap().is_some());
        assert!(store.get(Table::new(1), &[4]).unwrap().is_none());
        engine.crash(directory, 0);
        assert_eq!(engine.open(directory).unwrap().applied().unwrap().index, 3);
    }
}
