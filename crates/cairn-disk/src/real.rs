//! [`Disk`] on the real file system.

mod direct;

use std::fs::{self, OpenOptions};
use std::io::{self, IoSlice};
use std::os::fd::OwnedFd;
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt};
use std::path::Path;
use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use futures::future::BoxFuture;
use rustix::fs::{FallocateFlags, FlockOperation, OFlags};

use crate::{Disk, EntryKind, File, LockGuard, Metadata, OpenMode, ReadBuffers};

/// Shared by all zones of the process.
static READ_BUFFERS: LazyLock<ReadBuffers> = LazyLock::new(ReadBuffers::default);

/// [`Disk`] on the real file system. Its futures block.
#[derive(Debug, Clone, Copy, Default)]
pub struct RealDisk;

impl RealDisk {
    /// Creates a stateless handle.
    #[must_use]
    pub fn new() -> Self {
        Self
    }
}

struct RealFile {
    file: fs::File,
}

struct RealLock {
    // The kernel releases the lock when the last descriptor closes, including when the process is killed (L10).
    _descriptor: OwnedFd,
}

impl LockGuard for RealLock {}

fn convert(metadata: &fs::Metadata) -> Metadata {
    let created = metadata.created().ok().and_then(|time| time.duration_since(std::time::UNIX_EPOCH).ok());
    let created = created.and_then(|created| u64::try_from(created.as_nanos()).ok());
    Metadata { length: metadata.len(), device: metadata.dev(), inode: metadata.ino(), created, links: metadata.nlink() }
}

impl Disk for RealDisk {
    fn open<'a>(&'a self, path: &'a Path, mode: OpenMode) -> BoxFuture<'a, io::Result<Arc<dyn File>>> {
        Box::pin(async move {
            let mut options = OpenOptions::new();
            options.read(true).mode(0o600);
            match mode {
                OpenMode::Read => {}
                OpenMode::Write => {
                    options.write(true);
                }
                OpenMode::CreateNew => {
                    options.write(true).create_new(true);
                }
            }
            Ok(Arc::new(RealFile { file: options.open(path)? }) as Arc<dyn File>)
        })
    }

    fn metadata<'a>(&'a self, path: &'a Path) -> BoxFuture<'a, io::Result<Metadata>> {
        Box::pin(async move { Ok(convert(&fs::metadata(path)?)) })
    }

    fn entry_kind<'a>(&'a self, path: &'a Path) -> BoxFuture<'a, io::Result<Option<EntryKind>>> {
        Box::pin(async move {
            match fs::symlink_metadata(path) {
                Ok(metadata) if metadata.is_file() => Ok(Some(EntryKind::File)),
                Ok(metadata) if metadata.is_dir() => Ok(Some(EntryKind::Directory)),
                Ok(_) => Ok(Some(EntryKind::Other)),
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
                Err(error) => Err(error),
            }
        })
    }

    fn read_directory<'a>(&'a self, path: &'a Path) -> BoxFuture<'a, io::Result<Vec<String>>> {
        Box::pin(async move {
            let mut names = Vec::new();
            for entry in fs::read_dir(path)? {
                // Cairn creates only UTF-8 names. Any other name still shows that the directory is not empty.
                names.push(entry?.file_name().to_string_lossy().into_owned());
            }
            names.sort();
            Ok(names)
        })
    }

    fn create_directory<'a>(&'a self, path: &'a Path) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move { fs::DirBuilder::new().recursive(true).mode(0o700).create(path) })
    }

    fn create_subdirectory<'a>(&'a self, path: &'a Path) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move {
            match fs::DirBuilder::new().mode(0o700).create(path) {
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists && path.is_dir() => Ok(()),
                made => made,
            }
        })
    }

    fn rename<'a>(&'a self, from: &'a Path, to: &'a Path) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move { fs::rename(from, to) })
    }

    fn remove_file<'a>(&'a self, path: &'a Path) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move { fs::remove_file(path) })
    }

    fn remove_directory<'a>(&'a self, path: &'a Path) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move { fs::remove_dir(path) })
    }

    fn sync_directory<'a>(&'a self, path: &'a Path) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move { fs::File::open(path)?.sync_all() })
    }

    fn lock<'a>(&'a self, path: &'a Path) -> BoxFuture<'a, io::Result<Box<dyn LockGuard>>> {
        Box::pin(async move {
            let file = OpenOptions::new().read(true).write(true).create(true).truncate(false).mode(0o600).open(path)?;
            let descriptor = OwnedFd::from(file);
            rustix::fs::flock(&descriptor, FlockOperation::NonBlockingLockExclusive)?;
            Ok(Box::new(RealLock { _descriptor: descriptor }) as Box<dyn LockGuard>)
        })
    }

    fn free_bytes<'a>(&'a self, path: &'a Path) -> BoxFuture<'a, io::Result<u64>> {
        Box::pin(async move {
            let statistics = rustix::fs::statvfs(path)?;
            Ok(statistics.f_bavail.saturating_mul(statistics.f_frsize))
        })
    }
}

impl File for RealFile {
    fn read_at(&self, offset: u64, length: usize) -> BoxFuture<'_, io::Result<Bytes>> {
        Box::pin(async move {
            READ_BUFFERS.read(length, |buffer| {
                let mut filled = 0;
                while filled < buffer.len() {
                    match self.file.read_at(&mut buffer[filled..], offset + filled as u64) {
                        Ok(0) => break,
                        Ok(count) => filled += count,
                        Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                        Err(error) => return Err(error),
                    }
                }
                Ok(filled)
            })
        })
    }

    fn read_direct_at(&self, offset: u64, length: usize) -> BoxFuture<'_, io::Result<Bytes>> {
        Box::pin(async move {
            match direct::reopen(&self.file, OFlags::RDONLY).map(|direct| direct::read(&direct, &READ_BUFFERS, offset, length)) {
                // The device's blocks are larger than the alignment, so the buffered read below is used.
                Some(Err(error)) if error.kind() == io::ErrorKind::InvalidInput => {}
                Some(result) => return result,
                None => {}
            }
            self.read_at(offset, length).await
        })
    }

    fn write_at<'a>(&'a self, offset: u64, pieces: &'a [Bytes]) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move {
            // The kernel accepts at most 1,024 pieces per call (`UIO_MAXIOV`).
            const PIECES_MAX: usize = 1024;
            let mut offset = offset;
            for group in pieces.chunks(PIECES_MAX) {
                let mut slices: Vec<IoSlice<'_>> = group.iter().map(|piece| IoSlice::new(piece)).collect();
                let mut remaining = slices.as_mut_slice();
                // Skips leading empty pieces, so that a write of 0 bytes always means a failure.
                IoSlice::advance_slices(&mut remaining, 0);
                while !remaining.is_empty() {
                    match rustix::io::pwritev(&self.file, remaining, offset) {
                        Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                        Ok(count) => {
                            offset += count as u64;
                            IoSlice::advance_slices(&mut remaining, count);
                        }
                        Err(rustix::io::Errno::INTR) => {}
                        Err(error) => return Err(error.into()),
                    }
                }
            }
            Ok(())
        })
    }

    fn write_direct_at<'a>(&'a self, offset: u64, pieces: &'a [Bytes]) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move {
            match direct::reopen(&self.file, OFlags::WRONLY).map(|direct| direct::write(&direct, offset, pieces)) {
                // The range is not aligned to the device's blocks, so the buffered write below is used.
                Some(Err(error)) if error.kind() == io::ErrorKind::InvalidInput => {}
                Some(result) => return result,
                None => {}
            }
            self.write_at(offset, pieces).await
        })
    }

    fn sync_data(&self) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(async move { self.file.sync_data() })
    }

    fn set_length(&self, length: u64) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(async move { self.file.set_len(length) })
    }

    fn allocate(&self, offset: u64, length: u64) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(async move { Ok(rustix::fs::fallocate(&self.file, FallocateFlags::empty(), offset, length)?) })
    }

    fn punch_hole(&self, offset: u64, length: u64) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(async move {
            let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
            Ok(rustix::fs::fallocate(&self.file, flags, offset, length)?)
        })
    }

    fn metadata(&self) -> BoxFuture<'_, io::Result<Metadata>> {
        Box::pin(async move { Ok(convert(&self.file.metadata()?)) })
    }
}
