//! The file system interface of Cairn's embedded engines.
//!
//! All engine I/O goes through [`Disk`] and [`File`], so the whole store runs unchanged on a simulated disk that loses unsynced
//! writes, tears them, fills up, hangs and flips bits. Engines may rely only on these guarantees:
//!
//! - Data confirmed by [`File::sync_data`] survives power loss. Of any other write, any subset of its 512-byte sectors may
//!   survive.
//! - A created, renamed or removed name survives power loss only after [`Disk::sync_directory`] of its directory.
//! - After a failed sync, the state of all writes since the last successful one is unknown. Do not retry the sync: Linux marks
//!   the pages that it could not write as clean.
//!
//! The real implementation blocks inside its futures. Call it from workers started by [`Executor`], never from a task that serves
//! requests.

mod blocking_queue;
mod environment;
pub mod preallocation;
mod read_buffers;
mod real;
pub mod zone_directory;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;

pub use environment::{Clock, Environment, Executor, Random, SystemClock, SystemRandom, ThreadExecutor};
pub use read_buffers::ReadBuffers;
pub use real::RealDisk;

/// The granularity in bytes at which power loss may tear a write.
pub const SECTOR_BYTES: u64 = 512;

/// Whether the file system is read-only, or the file is immutable or lacks a permission.
#[must_use]
pub fn forbids_writes(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::ReadOnlyFilesystem | io::ErrorKind::PermissionDenied)
}

/// The metadata of a file or directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Metadata {
    /// Bytes in the file.
    pub length: u64,
    /// The file system (Linux: `st_dev`).
    pub device: u64,
    /// The file within its file system (Linux: `st_ino`).
    pub inode: u64,
    /// When the file was created, in nanoseconds since the Unix epoch, if the file system records that.
    pub created: Option<u64>,
    /// The number of hard links. 0 means that the open file was deleted.
    pub links: u64,
}

/// What a name in a directory is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EntryKind {
    /// A regular file.
    File,
    /// A directory.
    Directory,
    /// Anything else, such as a symbolic link.
    Other,
}

/// How [`Disk::open`] opens a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OpenMode {
    /// For reading; the file must exist.
    Read,
    /// For reading and writing; the file must exist.
    Write,
    /// For reading and writing; the file must not exist yet.
    CreateNew,
}

/// An exclusive lock, held until dropped or until the process dies (rule L10).
pub trait LockGuard: Send + Sync {}

/// File system operations on absolute paths, which may span several file systems.
pub trait Disk: Send + Sync + 'static {
    /// Opens a file.
    fn open<'a>(&'a self, path: &'a Path, mode: OpenMode) -> BoxFuture<'a, io::Result<Arc<dyn File>>>;
    /// The metadata of a path, or `NotFound`.
    fn metadata<'a>(&'a self, path: &'a Path) -> BoxFuture<'a, io::Result<Metadata>>;
    /// What a path is, without following a symbolic link at its end. `None` if it does not exist.
    fn entry_kind<'a>(&'a self, path: &'a Path) -> BoxFuture<'a, io::Result<Option<EntryKind>>>;
    /// The names in a directory, sorted.
    fn read_directory<'a>(&'a self, path: &'a Path) -> BoxFuture<'a, io::Result<Vec<String>>>;
    /// Creates a directory (mode 0700) and its parents, unless it exists. Parents are not synced.
    fn create_directory<'a>(&'a self, path: &'a Path) -> BoxFuture<'a, io::Result<()>>;
    /// Creates a directory whose parent must exist, else `NotFound`. Use it inside a zone, which may have been moved away.
    fn create_subdirectory<'a>(&'a self, path: &'a Path) -> BoxFuture<'a, io::Result<()>>;
    /// Renames atomically, replacing the target.
    fn rename<'a>(&'a self, from: &'a Path, to: &'a Path) -> BoxFuture<'a, io::Result<()>>;
    /// Unlinks a file.
    fn remove_file<'a>(&'a self, path: &'a Path) -> BoxFuture<'a, io::Result<()>>;
    /// Removes an empty directory, else `DirectoryNotEmpty`. There is no recursive form: a tree may hold foreign files (L15).
    fn remove_directory<'a>(&'a self, path: &'a Path) -> BoxFuture<'a, io::Result<()>>;
    /// Makes the entries of this directory durable.
    fn sync_directory<'a>(&'a self, path: &'a Path) -> BoxFuture<'a, io::Result<()>>;
    /// Locks a file exclusively, creating it if necessary. Fails with `WouldBlock` if another process holds it (L10).
    fn lock<'a>(&'a self, path: &'a Path) -> BoxFuture<'a, io::Result<Box<dyn LockGuard>>>;
    /// Bytes that can still be written on the file system that holds `path`.
    fn free_bytes<'a>(&'a self, path: &'a Path) -> BoxFuture<'a, io::Result<u64>>;
    /// Whether this directory is the root of a mounted file system (its device differs from its parent's).
    fn is_mount_point<'a>(&'a self, path: &'a Path) -> BoxFuture<'a, io::Result<bool>> {
        Box::pin(async move {
            let own = self.metadata(path).await?;
            let parent: PathBuf = path.parent().map_or_else(|| path.join(".."), Path::to_path_buf);
            let parent = self.metadata(&parent).await?;
            Ok(own.device != parent.device || own.inode == parent.inode)
        })
    }
}

/// An open file. Offsets and lengths are in bytes.
pub trait File: Send + Sync {
    /// Reads up to `length` bytes at `offset`; fewer only at the file's end.
    fn read_at(&self, offset: u64, length: usize) -> BoxFuture<'_, io::Result<Bytes>>;
    /// Like [`File::read_at`], but bypasses the page cache where that is possible.
    fn read_direct_at(&self, offset: u64, length: usize) -> BoxFuture<'_, io::Result<Bytes>> {
        self.read_at(offset, length)
    }
    /// Writes all pieces in order, starting at `offset`.
    fn write_at<'a>(&'a self, offset: u64, pieces: &'a [Bytes]) -> BoxFuture<'a, io::Result<()>>;
    /// Like [`File::write_at`], but bypasses the page cache where that is possible. The data still needs a sync.
    fn write_direct_at<'a>(&'a self, offset: u64, pieces: &'a [Bytes]) -> BoxFuture<'a, io::Result<()>> {
        self.write_at(offset, pieces)
    }
    /// Makes written data and the file's length durable (`fdatasync`).
    fn sync_data(&self) -> BoxFuture<'_, io::Result<()>>;
    /// Truncates the file or extends it with zeros.
    fn set_length(&self, length: u64) -> BoxFuture<'_, io::Result<()>>;
    /// Reserves space without writing it (`fallocate`); extends the length.
    fn allocate(&self, offset: u64, length: u64) -> BoxFuture<'_, io::Result<()>>;
    /// Frees the space of a range, which then reads as zeros. The length does not change.
    fn punch_hole(&self, offset: u64, length: u64) -> BoxFuture<'_, io::Result<()>>;
    /// The file's current metadata. `links` is 0 if it was deleted (L6).
    fn metadata(&self) -> BoxFuture<'_, io::Result<Metadata>>;
}

// `.cargo/config.toml` stops most builds for other systems sooner, but `cargo install --git` does not read that file.
#[cfg(not(target_os = "linux"))]
compile_error!("Cairn builds only for Linux. On this system, run it in a container. See docs/getting-started/compose-and-ci.md");
