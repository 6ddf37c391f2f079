//! Key-value stores with fault switches, and helpers that start, fail and inspect zones.

use std::io::ErrorKind;
use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use cairn_catalog::embedded::keyvalue::{
    Applied, KeyValue, KeyValueEngine, KeyValueError, Rows, Snapshot, Statistics, Table, Write,
};
use cairn_catalog::embedded::log::replicated::Replicated;
use cairn_catalog::embedded::log::sequencer::Machine;
use cairn_catalog::embedded::log::supervisor::ZonePhase;
use cairn_disk::zone_directory::Identity;
use cairn_testkit::sim_disk::{FaultId, Operation};
use parking_lot::Mutex;

use crate::world::{Process, World, append, path};

/// All disk operations.
pub const ALL: [Operation; 5] = [Operation::Lookup, Operation::Name, Operation::Read, Operation::Write, Operation::Sync];

/// Fails every operation of the zone until the fault is lifted.
pub fn away(world: &World, zone: usize) -> FaultId {
    world.disk.fail(&path(zone), &ALL, ErrorKind::TimedOut, 1)
}

pub async fn start(world: &mut World) -> Process {
    world.start().await.unwrap_or_else(|error| panic!("{error}"))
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
    fn applied(&self) -> Option<Applied> {
        let lie = u128::from(self.1.wrong_checksum.load(Ordering::Acquire));
        self.0.applied().map(|applied| Applied { checksum: applied.checksum ^ lie, ..applied })
    }
    fn apply(&self, writes: &[Write], applied: Applied) -> Result<(), KeyValueError> {
        wait_while(&self.1.applies_hang);
        if self.1.applies_fail.load(Ordering::Acquire) {
            return Err(corruption());
        }
        self.0.apply(writes, applied)
    }
    fn persist(&self) -> Result<Option<Applied>, KeyValueError> {
        self.0.persist()
    }
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, KeyValueError> {
        wait_while(&self.1.reads_hang);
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
    fn applied(&self) -> Option<Applied> {
        self.0.applied()
    }
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, KeyValueError> {
        wait_while(&self.1.reads_hang);
        self.0.get(table, key)
    }
    fn range(&self, table: Table, from: Bound<&[u8]>, to: Bound<&[u8]>) -> Rows<'_> {
        let faults = &self.1;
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
pub struct FaultyEngine<E>(pub E, pub Vec<(PathBuf, Arc<Faults>)>);

impl<E: KeyValueEngine> KeyValueEngine for FaultyEngine<E> {
    fn open(&self, directory: &Path) -> Result<Arc<dyn KeyValue>, KeyValueError> {
        let inner = self.0.open(directory)?;
        let place = self.1.iter().position(|(path, _)| directory.starts_with(path));
        Ok(match place {
            Some(number) => {
                let faults = self.1[number].1.clone();
                faults.found_corruption.store(false, Ordering::Release);
                Arc::new(FaultyStore(inner, faults, number as u64))
            }
            None => inner,
        })
    }
}
