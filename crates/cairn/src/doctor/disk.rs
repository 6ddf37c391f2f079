//! Tests a disk: writes, syncs and reads back an unnamed file (`O_TMPFILE`), which no other process can see.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::Duration;

use rustix::fs::{Mode, OFlags};
use tokio::time::Instant;

/// Number of writes.
const ROUNDS: usize = 21;
/// Size of each write.
const BLOCK_BYTES: usize = 4096;

/// The measured sync latency.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SyncLatency {
    /// The median duration of `fdatasync`.
    pub sync_median: Duration,
    /// The maximum duration.
    pub sync_longest: Duration,
}

pub fn unnamed_file(directory: &Path) -> io::Result<File> {
    Ok(rustix::fs::open(directory, OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC, Mode::RUSR | Mode::WUSR)?.into())
}

/// Tests the disk under this directory. Fails with `Unsupported` if its file system has no unnamed files.
pub fn measure(directory: &Path) -> io::Result<SyncLatency> {
    let file = unnamed_file(directory)?;
    let mut times = Vec::with_capacity(ROUNDS);
    for round in 0..ROUNDS {
        let block = [round as u8 ^ 0x5a; BLOCK_BYTES];
        let offset = (round * BLOCK_BYTES) as u64;
        file.write_all_at(&block, offset)?;
        let before = Instant::now();
        file.sync_data()?;
        times.push(before.elapsed());
        let mut read = [0; BLOCK_BYTES];
        file.read_exact_at(&mut read, offset)?;
        if read != block {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "the data read differs from the data written"));
        }
    }
    times.sort_unstable();
    Ok(SyncLatency { sync_median: times[ROUNDS / 2], sync_longest: times[ROUNDS - 1] })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_disk_test_leaves_no_file() {
        let directory = tempfile::tempdir().unwrap();
        let latency = measure(directory.path()).unwrap();
        assert!(latency.sync_median <= latency.sync_longest);
        assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 0);
        assert_eq!(measure(&directory.path().join("missing")).unwrap_err().kind(), io::ErrorKind::NotFound);
    }
}
