//! Key-value stores with fault switches, and helpers that start, fail and inspect zones.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use cairn_catalog::embedded::keyvalue::model::ModelEngine;
use cairn_catalog::embedded::keyvalue::{
    KeyValue, KeyValueEngine, KeyValueError, Position, Rows, Snapshot, Statistics, Table, Write,
};
use cairn_catalog::embedded::log::replicated::{Replicated, Settings};
use cairn_catalog::embedded::log::sequencer::Machine;
use cairn_catalog::embedded::log::supervisor::ZonePhase;
use cairn_catalog::state::tables::CURRENT;
use cairn_disk::Environment;
use cairn_disk::zone_directory::Identity;
use cairn_testkit::sim_disk::Operation;
use parking_lot::Mutex;

use crate::world::{Process, World, append, locations_in, path, settings};

pub async fn start(world: &mut World) -> Process {
    world.start().await.unwrap_or_else(|error| panic!("{error}"))
}

/// Starts the store and waits until all zones vote.
pub async fn start_voting(world: &mut World) -> Process {
    let process = start(world).await;
    all_vote(&process.store).await;
    process
}

/// A new store whose zones all vote, after this many appends.
pub async fn new_store(seed: u64, appends: u32) -> (World, Process) {
    let mut world = World::new(seed);
    let process = start_voting(&mut world).await;
    some_appends(&world, &process, appends).await;
    (world, process)
}

/// Starts the store, and checks that it has every acknowledged append and that all zones end up with the same rows.
pub async fn recovers(world: &mut World) -> Result<(), String> {
    let process = world.start().await.map_err(|error| error.to_string())?;
    world.check(&process).await?;
    world.converge(&process).await?;
    world.end(process, true).await;
    Ok(())
}

/// Cuts the power while only Geneva has the last, unacknowledged batch.
pub async fn crash_with_geneva_ahead(world: &mut World, process: Process) {
    tokio::time::sleep(Duration::from_secs(1)).await;
    for zone in [1, 2] {
        world.disk.hang(&path(zone), &[Operation::Write]);
    }
    append(&process.store, &world.responses, 0).await;
    world.end(process, true).await;
}

/// Three voting zones on real files and threads, with their fault switches.
pub async fn open_with_faults<M: Machine>(
    directory: &Path,
    settings: Settings,
    model: ModelEngine,
    machine: M,
) -> (Arc<Replicated<M>>, [Arc<Faults>; 3]) {
    let zone_faults = <[Arc<Faults>; 3]>::default();
    let engine = Arc::new(FaultyEngine::in_zones(model, directory, &zone_faults));
    let store = Replicated::open(Environment::real(), locations_in(directory), settings, engine, machine).await.unwrap();
    all_vote(&store).await;
    (Arc::new(store), zone_faults)
}

/// The simulation's settings with the production timeouts.
pub fn real_timeouts() -> Settings {
    Settings { sequencer: Settings::default().sequencer, ..settings() }
}

pub async fn some_appends(world: &World, process: &Process, count: u32) {
    for number in 0..count {
        append(&process.store, &world.responses, (number % 3) as u8).await;
    }
}

pub async fn all_vote<M: Machine>(store: &Replicated<M>) {
    for zone in store.zones() {
        let mut zone = zone.clone();
        let voting = zone.wait_for(|status| status.phase == ZonePhase::Voting);
        tokio::time::timeout(Duration::from_secs(60), voting).await.expect("a zone does not vote within a minute").unwrap();
    }
}

pub fn identity_of(world: &World, zone: usize) -> Identity {
    Identity::decode(&world.disk.backup(&path(zone))[Path::new("identity")]).unwrap()
}

/// The zone that serves reads. Its store must have fault switches.
pub fn zone_read_from<M: Machine>(store: &Replicated<M>) -> usize {
    usize::try_from(store.reader().unwrap().statistics().table_files).unwrap()
}

/// The fault switches of a store.
#[derive(Default)]
pub struct Faults {
    pub reads_hang: AtomicBool,
    /// Scans hang after reading a row.
    pub scans_hang: AtomicBool,
    /// The number of hung scans. Each blocks a thread.
    pub scans_blocked: AtomicUsize,
    /// Rows returned by scans.
    pub rows_scanned: AtomicUsize,
    /// Scans use CPU without returning a row.
    pub scans_spin: AtomicBool,
    pub applies_hang: AtomicBool,
    pub applies_fail: AtomicBool,
    /// The store reports a wrong checksum for its last batch.
    pub wrong_checksum: AtomicBool,
    /// The store reports corruption until it is reopened.
    pub found_corruption: AtomicBool,
    /// Scans fail at the rows with these keys.
    pub corrupt_keys: Mutex<Vec<u8>>,
    /// Reads of the catalog's current versions report corruption.
    pub versions_are_corrupt: AtomicBool,
    /// Reads of the catalog's current versions fail with an I/O error.
    pub versions_time_out: AtomicBool,
    /// The store reports corruption when it is opened.
    pub opens_fail: AtomicBool,
}

impl Faults {
    fn check(&self, table: Table) -> Result<(), KeyValueError> {
        if table == CURRENT && self.versions_are_corrupt.load(Ordering::Acquire) {
            return Err(corruption());
        }
        if table == CURRENT && self.versions_time_out.load(Ordering::Acquire) {
            return Err(KeyValueError::Io { file: "table".into(), source: ErrorKind::TimedOut.into() });
        }
        Ok(())
    }
}

struct FaultyStore(Arc<dyn KeyValue>, Arc<Faults>, u64);

fn corruption() -> KeyValueError {
    KeyValueError::Corrupt { file: "table".into(), detail: "a bit".to_owned() }
}

fn wait_while(switch: &AtomicBool) {
    while switch.load(Ordering::Acquire) {
        // Poll rarely, because a thread that waits for a disk uses no CPU.
        std::thread::sleep(Duration::from_millis(100));
    }
}

impl KeyValue for FaultyStore {
    fn applied(&self) -> Option<Position> {
        let lie = u128::from(self.1.wrong_checksum.load(Ordering::Acquire));
        self.0.applied().map(|applied| Position { checksum: applied.checksum ^ lie, ..applied })
    }
    fn apply(&self, writes: &[Write], applied: Position) -> Result<(), KeyValueError> {
        wait_while(&self.1.applies_hang);
        if self.1.applies_fail.load(Ordering::Acquire) {
            return Err(corruption());
        }
        self.0.apply(writes, applied)
    }
    fn persist(&self) -> Result<Option<Position>, KeyValueError> {
        self.0.persist()
    }
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, KeyValueError> {
        wait_while(&self.1.reads_hang);
        self.1.check(table)?;
        self.0.get(table, key)
    }
    fn snapshot(&self) -> Box<dyn Snapshot> {
        Box::new(FaultySnapshot(self.0.snapshot(), self.1.clone()))
    }
    fn trouble(&self) -> Option<KeyValueError> {
        self.1.found_corruption.load(Ordering::Acquire).then(corruption)
    }
    /// Reports the zone's number as `table_files`.
    fn statistics(&self) -> Statistics {
        Statistics { table_files: self.2, ..Statistics::default() }
    }
}

struct FaultySnapshot(Box<dyn Snapshot>, Arc<Faults>);

impl Snapshot for FaultySnapshot {
    fn applied(&self) -> Option<Position> {
        self.0.applied()
    }
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, KeyValueError> {
        wait_while(&self.1.reads_hang);
        self.1.check(table)?;
        self.0.get(table, key)
    }
    fn range(&self, table: Table, from: Bound<&[u8]>, to: Bound<&[u8]>) -> Rows<'_> {
        let faults = &self.1;
        if let Err(error) = faults.check(table) {
            return Box::new(std::iter::once(Err(error)));
        }
        while faults.scans_spin.load(Ordering::Acquire) {
            std::hint::spin_loop();
        }
        let rows = self.0.range(table, from, to).map(|row| match row {
            Ok((key, _)) if faults.corrupt_keys.lock().iter().any(|corrupt| *key == [*corrupt]) => Err(corruption()),
            row => row,
        });
        Box::new(rows.inspect(move |_| {
            faults.rows_scanned.fetch_add(1, Ordering::SeqCst);
            faults.scans_blocked.fetch_add(1, Ordering::SeqCst);
            wait_while(&faults.scans_hang);
            faults.scans_blocked.fetch_sub(1, Ordering::SeqCst);
        }))
    }
}

/// An engine with separate fault switches for the stores under each directory.
pub struct FaultyEngine<E>(E, Vec<(PathBuf, Arc<Faults>)>);

impl<E> FaultyEngine<E> {
    pub fn in_zones(engine: E, directory: &Path, zone_faults: &[Arc<Faults>; 3]) -> Self {
        Self(engine, locations_in(directory).into_iter().map(|zone| zone.path).zip(zone_faults.clone()).collect())
    }

    /// Only the zone's first catalog has the faults, so a copy is healthy.
    pub fn in_first_catalog(engine: E, zone: usize, faults: Arc<Faults>) -> Self {
        Self(engine, vec![(path(zone).join("checkpoint-0"), faults)])
    }
}

impl<E: KeyValueEngine> KeyValueEngine for FaultyEngine<E> {
    fn open(&self, directory: &Path) -> Result<Arc<dyn KeyValue>, KeyValueError> {
        let Some(number) = self.1.iter().position(|(path, _)| directory.starts_with(path)) else { return self.0.open(directory) };
        let faults = self.1[number].1.clone();
        if faults.opens_fail.load(Ordering::Acquire) {
            return Err(corruption());
        }
        faults.found_corruption.store(false, Ordering::Release);
        Ok(Arc::new(FaultyStore(self.0.open(directory)?, faults, number as u64)))
    }
}

/// An engine that returns `InUse` for as long as anything holds a directory's store or one of its snapshots.
pub struct LockingEngine<E>(pub E, pub Mutex<BTreeMap<PathBuf, Weak<Faults>>>);

impl<E: KeyValueEngine> KeyValueEngine for LockingEngine<E> {
    fn open(&self, directory: &Path) -> Result<Arc<dyn KeyValue>, KeyValueError> {
        let mut open = self.1.lock();
        if open.get(directory).is_some_and(|holders| holders.strong_count() > 0) {
            return Err(KeyValueError::InUse { directory: directory.to_owned() });
        }
        let faults = Arc::default();
        open.insert(directory.to_owned(), Arc::downgrade(&faults));
        Ok(Arc::new(FaultyStore(self.0.open(directory)?, faults, 0)))
    }
}
