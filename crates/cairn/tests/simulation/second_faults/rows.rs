//! The copies of the inline object in the zones' key-value stores. The oracle finds them by their bytes, and knows which ones
//! were corrupted from the simulated engine, not from Cairn.

use std::ops::Bound::Unbounded;
use std::path::PathBuf;

use bytes::Bytes;
use cairn_catalog::state::tables;
use tokio::time::sleep;

use super::objects::{COPY, INLINE};
use super::oracle::Chunk;
use super::site::{CHECK_INTERVAL, Site};
use crate::settings::path;

const BODY: Chunk = (INLINE, 0);

/// The row with the body in one key-value store.
struct Row {
    store: u64,
    key: Bytes,
}

impl Site {
    /// The directories of a zone's key-value stores, apart from those that were set aside.
    fn stores(&self, zone: usize) -> Vec<PathBuf> {
        let mut directories = self.engine.directories(&path(zone));
        directories.retain(|directory| directory.parent() == Some(&path(zone)));
        directories
    }

    /// The body's rows in those stores that are complete and belong to the store's history.
    fn rows(&self, zone: usize) -> Vec<Row> {
        let Some(object) = self.objects.get(&INLINE) else { return Vec::new() };
        let row = |directory: PathBuf| {
            let store = self.engine.number(&directory).filter(|store| !self.abandoned.contains(store))?;
            let snapshot = self.engine.store(&directory)?.snapshot();
            snapshot.applied().filter(|applied| applied.index > 0)?;
            let found =
                snapshot.range(tables::INLINE, Unbounded, Unbounded).flatten().find(|row| row.1 == object.chunks[0][COPY]);
            found.map(|(key, _)| Row { store, key })
        };
        self.stores(zone).into_iter().filter_map(row).collect()
    }

    /// The body with each zone that has an intact copy of it.
    pub fn intact_rows(&self) -> Vec<(Chunk, usize)> {
        let is_intact = |row: Row| self.engine.damage(row.store).lock().rows.is_empty();
        (0..3).filter(|zone| self.rows(*zone).into_iter().any(is_intact)).map(|zone| (BODY, zone)).collect()
    }

    pub fn corrupt_row(&mut self, zone: usize) {
        for Row { store, key } in self.rows(zone) {
            self.engine.damage(store).lock().rows.insert((tables::INLINE, key));
            self.silent.insert((BODY, zone, COPY));
        }
    }

    /// Gives the gateway time to record the corrupt rows that its reads have met. From then on, the verdict must count them.
    pub async fn expect_found_rows(&mut self) {
        let is_found = |row: Row| self.engine.damage(row.store).lock().is_found;
        let found: Vec<usize> = (0..3).filter(|zone| self.rows(*zone).into_iter().any(is_found)).collect();
        sleep(CHECK_INTERVAL).await;
        if self.disk.is_alive() {
            self.silent.retain(|(chunk, zone, _)| *chunk != BODY || !found.contains(zone));
        }
    }

    /// Records that the zone's catalog no longer counts, and that Cairn must build another.
    pub fn abandon_catalog(&mut self, zone: usize) {
        self.zones[zone].has_catalog = false;
        let stores: Vec<u64> = self.stores(zone).iter().filter_map(|directory| self.engine.number(directory)).collect();
        self.abandoned.extend(stores);
    }

    /// Moves the rows into the stores' files, so that a crash does not take them back to the log.
    pub fn persist_catalogs(&self) -> Result<(), String> {
        let mut stores = (0..3).flat_map(|zone| self.stores(zone)).filter_map(|directory| self.engine.store(&directory));
        stores.try_for_each(|store| store.persist().map(drop)).map_err(|error| error.to_string())
    }
}
