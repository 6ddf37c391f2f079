//! How far segments and log files are allocated ahead of their contents.
//!
//! A write into allocated space cannot fail for lack of space, and its sync is cheaper. But that space is not free for anything
//! else, so a small store and a store on a nearly full disk allocate little.

use std::io;

use crate::File;

/// Lengths are multiples of the file system's block size.
const BLOCK_BYTES: u64 = 4096;
/// A file reaches its full size in at most this many steps.
pub const STEPS: u64 = 16;
/// A disk is short of space if fewer full files than this fit on it.
const SHORT_FILES: u64 = 16;

/// The policy for files of one full size.
#[derive(Debug, Clone, Copy)]
pub struct Preallocation {
    /// The full size of a file.
    pub file_bytes: u64,
}

impl Preallocation {
    /// The least that is allocated ahead.
    #[must_use]
    pub fn step_bytes(self) -> u64 {
        self.file_bytes / STEPS
    }

    /// Whether a disk with this much free space is short of space, and needs all of it for data.
    #[must_use]
    pub fn is_short(self, free_bytes: u64) -> bool {
        free_bytes / SHORT_FILES < self.file_bytes
    }

    /// Whether spare files may be created. That needs twice the free space at which a disk is short, so that the spares of three
    /// zones together do not make it short.
    #[must_use]
    pub fn has_room_for_spares(self, free_bytes: u64) -> bool {
        !self.is_short(free_bytes / 2)
    }

    /// The length for a file that needs `needed_bytes` now. It allocates as much ahead as its owner already stores.
    #[must_use]
    pub fn length(self, needed_bytes: u64, stored_bytes: u64, free_bytes: u64) -> u64 {
        let ahead = if self.is_short(free_bytes) { 0 } else { stored_bytes.min(self.file_bytes) };
        let wanted = (needed_bytes + ahead.max(self.step_bytes())).next_multiple_of(BLOCK_BYTES);
        // A file exceeds its full size only if it needs more.
        wanted.min(self.file_bytes).max(needed_bytes)
    }
}

/// Allocates the range `from..to` at the end of a file. If the file system cannot, only sets the file's length.
pub async fn extend(file: &dyn File, from: u64, to: u64) -> io::Result<()> {
    match file.allocate(from, to - from).await {
        Err(error) if error.kind() == io::ErrorKind::Unsupported => file.set_length(to).await,
        response => response,
    }
}

#[test]
fn a_file_grows_with_the_store_unless_the_disk_is_short() {
    let policy = Preallocation { file_bytes: 64 << 20 };
    let mebibytes = |needed: u64, stored: u64, free: u64| policy.length(needed << 20, stored << 20, free << 20) >> 20;
    assert_eq!(mebibytes(1, 0, 9000), 5);
    assert_eq!(mebibytes(21, 20, 9000), 41);
    assert_eq!(mebibytes(1, 500, 1024), 64);
    assert_eq!(mebibytes(1, 500, 1023), 5);
    assert_eq!(mebibytes(70, 0, 9000), 70);
    assert!(policy.has_room_for_spares(2048 << 20) && !policy.has_room_for_spares(2047 << 20));
}
