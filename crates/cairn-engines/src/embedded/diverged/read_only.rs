//! A disk and a catalog backend that refuse every change.

use std::future::ready;
use std::io;
use std::path::Path;
use std::sync::Arc;

use cairn_catalog::embedded::keyvalue::KeyValue;
use cairn_catalog::state::{Command, Outcome, Query, QueryResult, run_query};
use cairn_catalog::{Backend, CatalogError, CatalogFuture, Fence, Limits, SharedRequester};
use cairn_disk::{Disk, EntryKind, File, LockGuard, Metadata, OpenMode};
use cairn_types::{CatalogTime, StoreFormat};
use futures::future::BoxFuture;

/// Opens every file for reading only, so it also works on a read-only file system.
pub struct ReadOnlyDisk(pub Arc<dyn Disk>);

fn forbidden<'a, T: Send + 'a>() -> BoxFuture<'a, io::Result<T>> {
    Box::pin(ready(Err(io::ErrorKind::ReadOnlyFilesystem.into())))
}

impl Disk for ReadOnlyDisk {
    fn open<'a>(&'a self, path: &'a Path, mode: OpenMode) -> BoxFuture<'a, io::Result<Arc<dyn File>>> {
        if mode == OpenMode::CreateNew { forbidden() } else { self.0.open(path, OpenMode::Read) }
    }

    fn metadata<'a>(&'a self, path: &'a Path) -> BoxFuture<'a, io::Result<Metadata>> {
        self.0.metadata(path)
    }

    fn entry_kind<'a>(&'a self, path: &'a Path) -> BoxFuture<'a, io::Result<Option<EntryKind>>> {
        self.0.entry_kind(path)
    }

    fn read_directory<'a>(&'a self, path: &'a Path) -> BoxFuture<'a, io::Result<Vec<String>>> {
        self.0.read_directory(path)
    }

    fn free_bytes<'a>(&'a self, path: &'a Path) -> BoxFuture<'a, io::Result<u64>> {
        self.0.free_bytes(path)
    }

    fn create_directory<'a>(&'a self, _: &'a Path) -> BoxFuture<'a, io::Result<()>> {
        forbidden()
    }

    fn create_subdirectory<'a>(&'a self, _: &'a Path) -> BoxFuture<'a, io::Result<()>> {
        forbidden()
    }

    fn rename<'a>(&'a self, _: &'a Path, _: &'a Path) -> BoxFuture<'a, io::Result<()>> {
        forbidden()
    }

    fn remove_file<'a>(&'a self, _: &'a Path) -> BoxFuture<'a, io::Result<()>> {
        forbidden()
    }

    fn remove_directory<'a>(&'a self, _: &'a Path) -> BoxFuture<'a, io::Result<()>> {
        forbidden()
    }

    fn sync_directory<'a>(&'a self, _: &'a Path) -> BoxFuture<'a, io::Result<()>> {
        forbidden()
    }

    fn lock<'a>(&'a self, _: &'a Path) -> BoxFuture<'a, io::Result<Box<dyn LockGuard>>> {
        forbidden()
    }
}

/// Runs queries on rows that never change.
pub struct ReadOnlyRows {
    pub rows: Arc<dyn KeyValue>,
    pub limits: Limits,
}

fn refused<'a, T: Send + 'a>() -> CatalogFuture<'a, T> {
    Box::pin(ready(Err(CatalogError::Refused("this catalog is read-only".to_owned()))))
}

impl Backend for ReadOnlyRows {
    fn limits(&self) -> &Limits {
        &self.limits
    }

    fn submit(&self, _: Command, _: SharedRequester) -> CatalogFuture<'_, Outcome> {
        refused()
    }

    fn query(&self, query: Query) -> CatalogFuture<'_, QueryResult> {
        // Catalog time stays at that of the last commit.
        Box::pin(ready(run_query(&self.rows.snapshot(), &self.limits, CatalogTime(0), query)))
    }

    fn fence(&self) -> CatalogFuture<'_, Fence> {
        refused()
    }

    fn raise_fence(&self, _: StoreFormat) -> CatalogFuture<'_, ()> {
        refused()
    }
}
