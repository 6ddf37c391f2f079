//! The timing of a hard disk: it serves one call at a time, in order, and has no cache.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::{FaultId, FaultKind, Operation, SimDisk};

/// A drive on which each read and each sync of a file costs a seek, and each byte its transfer.
pub struct Drive {
    seek: Duration,
    bytes_per_second: u32,
    free_at: Mutex<Instant>,
    counts: Mutex<DriveCounts>,
}

/// The work that a drive was given.
#[derive(Debug, Clone, Copy, Default)]
pub struct DriveCounts {
    /// Calls that read a file.
    pub reads: u64,
    /// Calls that synced a file.
    pub syncs: u64,
    /// Bytes written.
    pub written: u64,
}

impl Drive {
    /// An idle drive.
    #[must_use]
    pub fn new(seek: Duration, bytes_per_second: u32) -> Arc<Self> {
        Arc::new(Self { seek, bytes_per_second, free_at: Mutex::new(Instant::now()), counts: Mutex::default() })
    }

    /// Its work so far.
    pub fn counts(&self) -> DriveCounts {
        *self.counts.lock()
    }

    /// Queues a call, and returns when it will end.
    fn enqueue(&self, operation: Operation, bytes: u64) -> Instant {
        let mut counts = self.counts.lock();
        match operation {
            Operation::Read => counts.reads += 1,
            Operation::Sync => counts.syncs += 1,
            _ => counts.written += bytes,
        }
        let seek = if operation == Operation::Write { Duration::ZERO } else { self.seek };
        let mut free_at = self.free_at.lock();
        *free_at = Instant::now().max(*free_at) + seek + Duration::from_secs(bytes) / self.bytes_per_second;
        *free_at
    }
}

impl SimDisk {
    /// Gives the files under the path the timing of this drive.
    pub fn put_on_drive(&self, prefix: &Path, drive: Arc<Drive>) -> FaultId {
        self.add_fault(prefix, &[Operation::Read, Operation::Write, Operation::Sync], 1, FaultKind::Drive(drive))
    }

    /// Waits for the path's drive, if it has one.
    pub(super) async fn occupy_drive(&self, path: &Path, operation: Operation, bytes: usize) {
        let end = self.machine.lock().faults.values().find_map(|fault| match &fault.kind {
            FaultKind::Drive(drive) if fault.applies_to(path, operation) => Some(drive.enqueue(operation, bytes as u64)),
            _ => None,
        });
        if let Some(end) = end {
            tokio::time::sleep_until(end).await;
        }
    }
}
