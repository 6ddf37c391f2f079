//! A seeded, simulated machine whose file systems show the worst behaviour that [`cairn_disk`] allows.
//!
//! - Power loss ([`SimDisk::crash`]) loses, keeps or tears each unsynced write, sector by sector, and rolls each directory back
//!   to some state since its last sync.
//! - `kill -9` ([`SimDisk::kill`]) keeps everything, synced or not, as the page cache does.
//! - Faults apply by path: errors, full disks, hangs, ignored syncs (to prove that a test detects a missing one), flipped bits,
//!   removed or replaced directories, and unmounted file systems.
//!
//! After a crash or kill, existing handles fail, and [`SimDisk::boot`] returns the next process's handle. The same seed and calls
//! always produce the same bytes.

mod drive;
mod handle;
mod state;

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;

pub use drive::{Drive, DriveCounts};
use state::DiskState;

/// The kinds of call that a fault can affect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Operation {
    /// Opening, metadata, listing.
    Lookup,
    /// Creating, renaming, removing names.
    Name,
    /// Reading a file.
    Read,
    /// Writing a file, its length or its space.
    Write,
    /// Punching a hole. Faults on [`Operation::Write`] affect it too.
    Punch,
    /// Syncing a file or a directory.
    Sync,
}

/// A fault that affects calls under a path.
#[derive(Clone)]
struct Fault {
    prefix: PathBuf,
    operations: Vec<Operation>,
    /// Affects one call in this many.
    one_in: u32,
    kind: FaultKind,
}

impl Fault {
    /// Whether it applies to this call.
    fn applies_to(&self, path: &Path, operation: Operation) -> bool {
        let is_meant =
            self.operations.contains(&operation) || operation == Operation::Punch && self.operations.contains(&Operation::Write);
        is_meant && path.starts_with(&self.prefix)
    }
}

#[derive(Clone)]
enum FaultKind {
    Error(io::ErrorKind),
    /// The call takes a random time up to this.
    Slow(Duration),
    /// The call waits for its turn on this drive.
    Drive(Arc<Drive>),
    /// The call succeeds and nothing is made durable.
    IgnoreSync,
    /// Like `IgnoreSync`, for the syncs that the predicate selects.
    IgnoreSyncOf(IsIgnored),
    /// The call fails and unsynced data is marked clean. It stays readable until power loss, and no later sync writes it.
    LoseSync,
    Hang(Arc<Notify>),
}

/// Selects the syncs to ignore. It receives the path of the file (as opened) or directory and, for a directory, the added or
/// removed names that the sync would make durable.
pub type IsIgnored = Arc<dyn Fn(&Path, &[&str]) -> bool + Send + Sync>;

/// Identifies a fault for [`SimDisk::lift`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct FaultId(u64);

/// The machine's disks as one process sees them. Clones share the machine and the process.
#[derive(Clone)]
pub struct SimDisk {
    machine: Arc<Mutex<Machine>>,
    /// The process that this handle belongs to.
    process: u64,
}

type End = fn(&mut Machine);

struct Machine {
    state: DiskState,
    process: u64,
    faults: BTreeMap<FaultId, Fault>,
    fault_next: u64,
    locks: BTreeMap<PathBuf, u64>,
    lock_next: u64,
    /// Counts down with each write, sync or directory change. The function ends the process at 0.
    crash_countdown: Option<(u64, End)>,
    operations: u64,
    reads: u64,
    /// The longest delay of a call, in virtual time.
    delay_max: Duration,
}

impl SimDisk {
    /// A machine with one empty file system, and its first process.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self::with_state(DiskState::new(seed))
    }

    /// Another machine, whose disks are block snapshots of this one's frozen file systems. It has the same inodes, and none of
    /// the faults and locks.
    #[must_use]
    pub fn snapshot(&self, seed: u64) -> Self {
        Self::with_state(self.machine.lock().state.snapshot(seed))
    }

    fn with_state(state: DiskState) -> Self {
        Self {
            machine: Arc::new(Mutex::new(Machine {
                state,
                process: 0,
                faults: BTreeMap::new(),
                fault_next: 0,
                locks: BTreeMap::new(),
                lock_next: 0,
                crash_countdown: None,
                operations: 0,
                reads: 0,
                delay_max: Duration::ZERO,
            })),
            process: 0,
        }
    }

    /// The handle of the process that starts after a crash or kill. Older handles keep failing.
    #[must_use]
    pub fn boot(&self) -> Self {
        let process = self.machine.lock().process;
        Self { machine: self.machine.clone(), process }
    }

    /// Simulates power loss: the seed decides which unsynced writes and names are lost, kept or torn. Returns the next process's
    /// handle.
    #[allow(clippy::must_use_candidate, clippy::return_self_not_must_use, reason = "the new handle is optional")]
    pub fn crash(&self) -> Self {
        self.machine.lock().crash();
        self.boot()
    }

    /// Simulates `kill -9`: the process dies and the page cache survives. Returns the next process's handle.
    #[allow(clippy::must_use_candidate, clippy::return_self_not_must_use, reason = "the new handle is optional")]
    pub fn kill(&self) -> Self {
        self.machine.lock().end_process();
        self.boot()
    }

    /// Whether this handle's process is still alive.
    #[must_use]
    pub fn is_alive(&self) -> bool {
        self.machine.lock().process == self.process
    }

    /// Schedules a power loss at the `operations`-th write, sync or directory change from now (1 is the next).
    pub fn crash_after(&self, operations: u64) {
        self.machine.lock().crash_countdown = Some((operations.max(1), Machine::crash));
    }

    /// Like [`SimDisk::crash_after`], but for `kill -9`.
    pub fn kill_after(&self, operations: u64) {
        self.machine.lock().crash_countdown = Some((operations.max(1), Machine::end_process));
    }

    /// Cancels [`SimDisk::crash_after`].
    pub fn cancel_crash(&self) {
        self.machine.lock().crash_countdown = None;
    }

    /// The number of writes, syncs and directory changes so far.
    #[must_use]
    pub fn operations(&self) -> u64 {
        self.machine.lock().operations
    }

    /// Delays every call by a random virtual time up to this.
    pub fn set_delay_max(&self, delay_max: Duration) {
        self.machine.lock().delay_max = delay_max;
    }

    /// Fails one in `one_in` calls of these kinds under the path.
    pub fn fail(&self, prefix: &Path, operations: &[Operation], kind: io::ErrorKind, one_in: u32) -> FaultId {
        self.add_fault(prefix, operations, one_in, FaultKind::Error(kind))
    }

    /// Ignores one in `one_in` file and directory syncs under the path: they succeed and make nothing durable.
    pub fn ignore_sync(&self, prefix: &Path, one_in: u32) -> FaultId {
        self.add_fault(prefix, &[Operation::Sync], one_in, FaultKind::IgnoreSync)
    }

    /// Ignores the selected syncs, as if the code had omitted them.
    pub fn ignore_syncs_of(&self, is_ignored: IsIgnored) -> FaultId {
        self.add_fault(Path::new("/"), &[Operation::Sync], 1, FaultKind::IgnoreSyncOf(is_ignored))
    }

    /// Delays calls of these kinds under the path by a random virtual time up to this.
    pub fn slow(&self, prefix: &Path, operations: &[Operation], delay_max: Duration) -> FaultId {
        self.add_fault(prefix, operations, 1, FaultKind::Slow(delay_max))
    }

    /// Fails one in `one_in` file syncs under the path as Linux does: the unwritten pages stay in the page cache and are marked
    /// clean. They can be read until power loss, and a later sync succeeds without writing them unless they are rewritten.
    pub fn fail_sync_and_forget(&self, prefix: &Path, one_in: u32) -> FaultId {
        self.add_fault(prefix, &[Operation::Sync], one_in, FaultKind::LoseSync)
    }

    /// Blocks calls of these kinds under the path until the fault is lifted.
    pub fn hang(&self, prefix: &Path, operations: &[Operation]) -> FaultId {
        self.add_fault(prefix, operations, 1, FaultKind::Hang(Arc::new(Notify::new())))
    }

    /// Ends a fault and releases the calls that it blocked.
    pub fn lift(&self, fault: FaultId) {
        if let Some(Fault { kind: FaultKind::Hang(notify), .. }) = self.machine.lock().faults.remove(&fault) {
            notify.notify_waiters();
        }
    }

    /// Ends every fault.
    pub fn lift_all(&self) {
        let faults: Vec<FaultId> = self.machine.lock().faults.keys().copied().collect();
        for fault in faults {
            self.lift(fault);
        }
    }

    /// Makes the path a separate file system with this capacity. `None` is unlimited.
    pub fn set_capacity(&self, prefix: &Path, capacity_bytes: Option<u64>) {
        self.machine.lock().state.set_capacity(prefix, capacity_bytes);
    }

    /// Makes this directory the root of a separate file system. Existing contents stay.
    pub fn mount(&self, path: &Path) {
        self.machine.lock().state.mount(path);
    }

    /// Unmounts the file system, leaving an empty directory on the parent's file system.
    pub fn unmount(&self, path: &Path) {
        self.machine.lock().state.unmount(path);
    }

    /// Simulates an external, immediately durable `rm -rf`. Open files keep their contents and are unlinked.
    pub fn remove_tree(&self, path: &Path) {
        self.machine.lock().state.remove_tree(path);
    }

    /// Copies all files under the path, for [`SimDisk::restore`].
    #[must_use]
    pub fn backup(&self, path: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
        self.machine.lock().state.backup(path)
    }

    /// Writes files under the path synchronously, for engines with a blocking interface. The directory's contents become durable,
    /// but the path that leads to it does not.
    pub fn write_inside(&self, path: &Path, files: &BTreeMap<PathBuf, Vec<u8>>) {
        self.machine.lock().state.write_inside(path, files);
    }

    /// Durably replaces everything under the path with a copy, including the path that leads to it.
    pub fn restore(&self, path: &Path, files: &BTreeMap<PathBuf, Vec<u8>>) {
        self.machine.lock().state.restore(path, files);
    }

    /// Flips one bit of a file, in the cache and on the disk. Returns false if the file is too short.
    pub fn flip_bit(&self, path: &Path, bit: u64) -> bool {
        self.machine.lock().state.flip_bit(path, bit)
    }

    /// All files below the path with their lengths, sorted.
    #[must_use]
    pub fn files(&self, path: &Path) -> Vec<(PathBuf, u64)> {
        self.machine.lock().state.files(path)
    }

    /// How many reads and lookups have been made. Each can cost a seek.
    #[must_use]
    pub fn reads(&self) -> u64 {
        self.machine.lock().reads
    }

    /// Makes everything under a path read-only, including the files that are open.
    pub fn make_read_only(&self, prefix: &Path) -> FaultId {
        self.fail(prefix, &[Operation::Name, Operation::Write, Operation::Sync], io::ErrorKind::ReadOnlyFilesystem, 1)
    }

    fn add_fault(&self, prefix: &Path, operations: &[Operation], one_in: u32, kind: FaultKind) -> FaultId {
        let mut machine = self.machine.lock();
        let id = FaultId(machine.fault_next);
        machine.fault_next += 1;
        let fault = Fault { prefix: prefix.to_path_buf(), operations: operations.to_vec(), one_in: one_in.max(1), kind };
        machine.faults.insert(id, fault);
        id
    }
}

impl Machine {
    fn crash(&mut self) {
        self.state.lose_power();
        self.end_process();
    }

    fn is_read_only(&self, path: &Path) -> bool {
        let mut faults = self.faults.values().filter(|fault| fault.applies_to(path, Operation::Write));
        faults.any(|fault| matches!(fault.kind, FaultKind::Error(io::ErrorKind::ReadOnlyFilesystem)))
    }

    /// The longest delay of this call.
    fn slowest(&self, path: &Path, operation: Operation) -> Duration {
        let applies_to = |fault: &&Fault| fault.applies_to(path, operation);
        let slow = self.faults.values().filter(applies_to).filter_map(|fault| match fault.kind {
            FaultKind::Slow(delay_max) => Some(delay_max),
            _ => None,
        });
        slow.fold(self.delay_max, Duration::max)
    }

    fn end_process(&mut self) {
        self.process += 1;
        self.locks.clear();
        self.crash_countdown = None;
        // Wake the dead process's hung calls, so that their tasks see the failure.
        for fault in self.faults.values() {
            if let FaultKind::Hang(notify) = &fault.kind {
                notify.notify_waiters();
            }
        }
    }
}

/// The error that every call of a dead process returns.
fn dead() -> io::Error {
    io::Error::other("the simulated process is dead")
}

#[cfg(test)]
mod tests;
