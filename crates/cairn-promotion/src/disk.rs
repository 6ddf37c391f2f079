//! Checks that this member's WAL disk can take a promotion (ADR 118).

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::Path;

use rustix::fs::{FallocateFlags, fallocate};

/// A promotion copies the last segment to the new timeline. The second segment leaves space for the history file, and for the
/// first commits.
const SEGMENTS: u64 = 2;
const DEFAULT_SEGMENT_BYTES: u64 = 16 << 20;
const SEGMENT_NAME_LENGTH: usize = 24;

/// The error is a clause for an administrator. A check that cannot run passes, as on a file system without `fallocate`.
pub fn check(name: &str, data_dir: &Path) -> Result<(), String> {
    let wal = data_dir.join("pg_wal");
    let bytes = SEGMENTS * segment_bytes(&wal).unwrap_or(DEFAULT_SEGMENT_BYTES);
    match allocate(&wal, bytes) {
        Err(error)
            if matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded | ErrorKind::ReadOnlyFilesystem) =>
        {
            Err(format!("{name} cannot write a new timeline: {error}. It needs {} MiB in {}", bytes >> 20, wal.display()))
        }
        _ => Ok(()),
    }
}

fn segment_bytes(wal: &Path) -> Option<u64> {
    let is_segment = |name: &str| name.len() == SEGMENT_NAME_LENGTH && name.bytes().all(|byte| byte.is_ascii_hexdigit());
    let segments = fs::read_dir(wal).ok()?.flatten().filter(|entry| entry.file_name().to_str().is_some_and(is_segment));
    segments.filter_map(|entry| entry.metadata().ok()).find(|file| file.is_file() && file.len() > 0).map(|file| file.len())
}

/// The file has no name while it has space, so a killed hook leaks none.
fn allocate(wal: &Path, bytes: u64) -> io::Result<()> {
    let path = wal.join("cairn-probe");
    let file = File::create(&path)?;
    fs::remove_file(&path)?;
    Ok(fallocate(&file, FallocateFlags::empty(), 0, bytes)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_check_uses_the_size_of_a_segment_and_leaves_no_file() {
        let data = tempfile::tempdir().unwrap();
        assert_eq!(check("a", data.path()), Ok(()), "a missing directory is no evidence");
        let wal = data.path().join("pg_wal");
        fs::create_dir(&wal).unwrap();
        fs::write(wal.join("00000002.history"), "1").unwrap();
        File::create(wal.join("00000002000000000000000A")).unwrap().set_len(1 << 20).unwrap();
        assert_eq!(segment_bytes(&wal), Some(1 << 20));
        assert_eq!(check("a", data.path()), Ok(()));
        assert_eq!(fs::read_dir(&wal).unwrap().count(), 2);
    }
}
