//! Where the files of a backup are kept: a directory, or a bucket of another S3 service.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use cairn_disk::{Disk, File, LockGuard, OpenMode};
use futures::future::BoxFuture;

/// The extension of a file that is being written to a directory.
pub(super) const UNFINISHED: &str = "new";
pub(super) const LOCK: &str = "lock";

/// The result of an operation on a [`Medium`].
pub type MediumFuture<'a, T> = BoxFuture<'a, io::Result<T>>;

/// Named files. A name is relative, and has slashes between its parts. The provided methods suit a bucket.
pub trait Medium: Send + Sync {
    /// The path or the URL of a file, for messages. The empty name stands for the medium itself.
    fn locate(&self, name: &str) -> PathBuf;

    /// Whether another service keeps the files. They are then encrypted, and transferred concurrently.
    fn is_remote(&self) -> bool {
        true
    }

    /// Starts a file. Its name refers to the previous file, or to none, until all of the new one is stored.
    fn create<'a>(&'a self, name: &'a str) -> MediumFuture<'a, Box<dyn NewFile>>;

    /// Reads `length` bytes, or fewer at the end of the file. Errors: `NotFound`.
    fn read<'a>(&'a self, name: &'a str, offset: u64, length: usize) -> MediumFuture<'a, Bytes>;

    /// The names in a directory, with the lengths of its files. A missing directory is empty.
    fn list<'a>(&'a self, directory: &'a str) -> MediumFuture<'a, Vec<(String, u64)>>;

    /// Removes a file if it exists.
    fn remove<'a>(&'a self, name: &'a str) -> MediumFuture<'a, ()>;

    /// Creates a directory whose parent exists.
    fn create_directory<'a>(&'a self, _directory: &'a str) -> MediumFuture<'a, ()> {
        Box::pin(async { Ok(()) })
    }

    /// Makes the names in a directory durable.
    fn sync<'a>(&'a self, _directory: &'a str) -> MediumFuture<'a, ()> {
        Box::pin(async { Ok(()) })
    }

    /// Keeps other processes out, if the medium can. Errors: `WouldBlock`.
    fn lock(&self) -> MediumFuture<'_, Option<Box<dyn LockGuard>>> {
        Box::pin(async { Ok(None) })
    }
}

/// A file that is being written.
pub trait NewFile: Send + Sync {
    /// Adds these pieces.
    fn append(&mut self, pieces: Vec<Bytes>) -> MediumFuture<'_, ()>;

    /// Makes the file durable, and then gives it its name.
    fn publish(&mut self) -> MediumFuture<'_, ()>;
}

/// A directory of the gateway's machine.
pub struct Directory {
    disk: Arc<dyn Disk>,
    path: PathBuf,
}

impl Directory {
    /// The directory at `path`, which need not exist.
    pub fn at(disk: Arc<dyn Disk>, path: impl Into<PathBuf>) -> Arc<dyn Medium> {
        Arc::new(Self { disk, path: path.into() })
    }
}

fn or_if_missing<T>(result: io::Result<T>, default: T) -> io::Result<T> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(default),
        result => result,
    }
}

impl Medium for Directory {
    fn locate(&self, name: &str) -> PathBuf {
        if name.is_empty() { self.path.clone() } else { self.path.join(name) }
    }

    fn is_remote(&self) -> bool {
        false
    }

    fn create<'a>(&'a self, name: &'a str) -> MediumFuture<'a, Box<dyn NewFile>> {
        Box::pin(async move {
            let unfinished = format!("{name}.{UNFINISHED}");
            self.remove(&unfinished).await?;
            let path = self.locate(&unfinished);
            let file = self.disk.open(&path, OpenMode::CreateNew).await?;
            Ok(Box::new(UnfinishedFile { disk: Arc::clone(&self.disk), file, path, length: 0 }) as _)
        })
    }

    fn read<'a>(&'a self, name: &'a str, offset: u64, length: usize) -> MediumFuture<'a, Bytes> {
        Box::pin(async move { self.disk.open(&self.locate(name), OpenMode::Read).await?.read_at(offset, length).await })
    }

    fn list<'a>(&'a self, directory: &'a str) -> MediumFuture<'a, Vec<(String, u64)>> {
        Box::pin(async move {
            let path = self.locate(directory);
            let mut files = Vec::new();
            for name in or_if_missing(self.disk.read_directory(&path).await, Vec::new())? {
                let length = self.disk.metadata(&path.join(&name)).await.map(|found| found.length);
                files.push((name, or_if_missing(length, 0)?));
            }
            Ok(files)
        })
    }

    fn remove<'a>(&'a self, name: &'a str) -> MediumFuture<'a, ()> {
        Box::pin(async move { or_if_missing(self.disk.remove_file(&self.locate(name)).await, ()) })
    }

    fn create_directory<'a>(&'a self, directory: &'a str) -> MediumFuture<'a, ()> {
        Box::pin(async move { self.disk.create_subdirectory(&self.locate(directory)).await })
    }

    fn sync<'a>(&'a self, directory: &'a str) -> MediumFuture<'a, ()> {
        Box::pin(async move { self.disk.sync_directory(&self.locate(directory)).await })
    }

    fn lock(&self) -> MediumFuture<'_, Option<Box<dyn LockGuard>>> {
        Box::pin(async { self.disk.lock(&self.locate(LOCK)).await.map(Some) })
    }
}

struct UnfinishedFile {
    disk: Arc<dyn Disk>,
    file: Arc<dyn File>,
    path: PathBuf,
    length: u64,
}

impl NewFile for UnfinishedFile {
    fn append(&mut self, pieces: Vec<Bytes>) -> MediumFuture<'_, ()> {
        Box::pin(async move {
            self.file.write_at(self.length, &pieces).await?;
            self.length += pieces.iter().map(|piece| piece.len() as u64).sum::<u64>();
            Ok(())
        })
    }

    fn publish(&mut self) -> MediumFuture<'_, ()> {
        Box::pin(async {
            self.file.sync_data().await?;
            self.disk.rename(&self.path, &self.path.with_extension("")).await
        })
    }
}
